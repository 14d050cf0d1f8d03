//! Wire format: encoding, encryption and signatures of all messages between nodes. Pure functions, without sockets or
//! clocks.
//!
//! UDP:
//! * [`sealed_packet`]: encryption and replay protection of datagrams;
//! * [`packet`]: the decrypted payload, a sequence of sections;
//! * [`spec_broadcast`]: spec entries in a tree broadcast, and their announcements;
//! * [`reachability`]: datagrams of the reachability test (`gossipctl doctor`).
//!
//! TLS:
//! * [`protocol`]: protocol numbers, and what each one added;
//! * [`rpc`]: requests and replies between members;
//! * [`join_rpc`]: joining, certificate renewal, and sync between managers;
//! * [`program_call`]: requests to programs of other nodes.
//!
//! Data in both:
//! * [`endpoint_delta`]: tables of attachments and endpoints, their deltas and digests;
//! * [`claim`]: the order of endpoints with one address;
//! * [`signed_meta`]: node metadata, signed by the node;
//! * [`evidence`]: signed statements about the state of members;
//! * [`signed_spec`]: signed spec entries;
//! * [`certificate`]: certificates and signatures;
//! * [`private_key`]: private keys, overwritten in memory when they are dropped;
//! * [`codec`]: bincode with limits and versions.
//!
//! `node` interprets the messages; `agent` reads and writes the TLS streams. Decoding any input gives a value or a
//! typed error, and claims no more memory than its limit.
#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod certificate;
pub mod claim;
pub mod codec;
pub mod endpoint_delta;
pub mod evidence;
#[cfg(test)]
pub(crate) mod golden;
pub mod join_rpc;
pub mod packet;
pub mod private_key;
pub mod program_call;
pub mod protocol;
pub mod reachability;
pub mod readiness;
pub mod relayed_ack;
pub mod rpc;
pub mod sealed_packet;
pub mod signed_meta;
pub mod signed_spec;
pub mod spec_broadcast;

pub use self::codec::DecodeError;
pub use self::sealed_packet::{Channel, DropCause, KeyAgreement};
