//! The data that nodes replicate: ids, node metadata, spec entries, networks and endpoints, with the limits that every
//! node checks.
//!
//! All types are plain data with validation. `wire` encodes them, `node` replicates them, and `api` and `cli` display
//! them. This file defines nothing: its modules do.

pub mod format;
mod id;
#[cfg(feature = "node")]
pub mod id_map;
mod limits;
pub mod near;
pub mod network;
mod node_meta;
pub mod publish;
pub mod spec;
mod text;
mod typed;
pub mod wanted;
mod words;

pub use self::id::{ClusterId, NodeId, Version, base36_decode, base36_encode};
pub use self::limits::{
    HOSTNAME_BYTES_MAX, LABEL_BYTES_MAX, MAINTENANCE_S_MAX, METADATA_BYTES_MAX, METADATA_ENTRIES_MAX,
    NODE_META_BYTES_MAX, RecordError,
};
#[cfg(feature = "node")]
pub use self::node_meta::META_FORMAT;
pub use self::node_meta::{Details, NodeMeta, Protocols};
pub use self::text::{dns_problem, is_hidden, validate_hostname};
pub use self::typed::{decode_start, decode_text, mistyped, mistyped_in_line};
pub use self::words::{Availability, Role, Status};
