//! What the daemon and its programs agree on, beside the types of the API: each name and each form is defined here, once.
//!
//! The daemon knows no services, so their features travel in labels, registers and lines of JSON. The bytes of such a form
//! stay as they are. This module is not part of the API: `gossipd-client` exports only the constants that programs need.
//!
//! | module | content |
//! |---|---|
//! | `names` | the table of all labels, task names and registers of gossipd |
//! | `values` | the values of the daemon's registers |
//! | `calls` | the requests on the socket of a services agent, and their answers |
//! | `reports` | the kinds of problems that the services agent reports |
//! | `links` | the network devices of the services agent |
//! | `tunnels` | what a services agent says about the encryption of its tunnels |
//! | `maintenance` | how an endpoint was registered; the notes and marks of endpoints that are out for maintenance |
//! | `failures` | why an endpoint is unhealthy |
//! | `times` | the grace period of a reboot |
//! | `hidden` | what users without write access do not see of specs |
//! | `hashes` | the hash functions of stored and shared forms |
//! | `features` | which members know a feature |

mod calls;
mod failures;
mod features;
mod hashes;
#[cfg(feature = "hidden")]
pub mod hidden;
mod links;
mod maintenance;
mod names;
mod reports;
mod times;
mod tunnels;
mod values;

pub use self::calls::{AgentRequest, Kept, Offer, Piece, Verdict};
pub use self::failures::{Failure, Silence};
pub use self::features::{Feature, Programs};
pub use self::hashes::{fnv1a, fnv1a_32};
pub use self::links::{AGENT_LINKS, BRIDGE_LINK, CLIENTS_LINK, SECURE_LINK, TUNNEL_LINK};
pub use self::maintenance::{
    Mark, NO_CHECK, Note, NoteReason, Registered, WATCH_PORT, exported_labels, is_bookkeeping, is_covered_by_all,
    is_held, is_monitored, is_registered, is_replaced,
};
pub use self::names::*;
pub use self::reports::ReportKind;
pub use self::times::{Grace, RebootTimes};
pub use self::tunnels::{Sealed, TunnelOffer};
pub use self::values::{Autolock, CertExpiry, LostManager, LostManagers, Register, WrappedKey, prints_what_it_parses};
