//! All endpoint tables that a node holds: the attachments of all members, and the endpoints of the networks that this
//! node is attached to. Pure: no clock, no I/O.
//!
//! Each table has one owner and one [`Scope`](crate::wire::endpoint_delta::Scope).
//!
//! | module | owns |
//! |---|---|
//! | `endpoint_store` | [`EndpointStore`], which accepts or refuses deltas and passes changes on |
//! | `owner_table`, `tables` | one versioned table; the tables of all owners, and their digests |
//! | `dropped_tables` | the versions of dropped tables |
//! | `epochs` | which nodes are attached to which networks |
//! | `addresses` | the owners of addresses, and all rules about conflicts |
//! | `owners`, `quotas` | whose tables are accepted; number and size of records |
//! | `pending` | deltas that wait for their predecessors |
//!
//! Without state of their own: `own_writes` has the writes of this node, `claims` their claims to addresses, `readers` what readers see, `digests` the
//! comparison of two stores, `outcome` the results.
//!
//! # Which deltas are accepted
//! * Only the owner writes a table, and signs the content of each version. So a delta counts the same from the owner and
//!   from another member that forwards it.
//! * If two contents appear under one version, the owner has signed both. Then the content with the greater hash counts.
//! * Deltas of this node's own tables are refused. If one has a version that this node never wrote, this node writes
//!   its table again under a later version ([`EndpointStore::reassert`]).
//! * A delta without its predecessor is *pending* until the predecessor arrives.
//!
//! # Which tables are held
//! * Attachments of all known owners. Endpoints of a network only while this node is attached to it.
//! * When a table is dropped, its version remains as the *lowest accepted version*. Older deltas are ignored.
//!
//! # What readers see
//! * The endpoints of an owner are visible while the owner is attached to their network. Endpoints that arrive before
//!   the attachment are held, but neither visible nor compared.
//! * Each attachment has an *epoch*, which is a version. Endpoint versions up to the epoch belong to an earlier
//!   attachment, or to a generation whose disk was lost. They are dropped when the attachment arrives.
//! * An owner that restarts with its disk continues its tables, and their epochs stay. An owner that restarts without
//!   its disk starts at (generation, 1), and deletes its former attachments when it hears of them.
//!
//! The store does not know which owners are down. Readers get that from the member list.

mod addresses;
mod claims;
mod digests;
mod dropped_tables;
mod endpoint_store;
mod epochs;
#[cfg(test)]
mod golden;
mod outcome;
mod own_writes;
mod owner_table;
mod owners;
mod pending;
mod quotas;
mod readers;
#[cfg(test)]
mod scenarios;
mod tables;
#[cfg(test)]
mod tests;

pub use self::addresses::Conflict;
pub(in crate::node) use self::claims::Outlook;
pub use self::digests::{DELTAS_BYTES_MAX, Differences};
pub use self::endpoint_store::EndpointStore;
pub use self::outcome::{DeltaRefused, Outcome, RecordChange};
pub use self::own_writes::WriteError;
pub(in crate::node) use self::own_writes::with_health;
pub(in crate::node) use self::owner_table::TableId;
pub use self::owner_table::Usage;
pub use self::owners::OWNERS_MAX;
pub use self::quotas::{BYTES_MAX, OWNER_BYTES_MAX, OWNER_RECORDS_MAX, RECORDS_MAX};
