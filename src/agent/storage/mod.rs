//! What the daemon stores in its state directory.
//!
//! [`state_dir`] holds small files that are replaced as a whole: identity, membership, contacts. [`database`] holds
//! what grows and changes record by record: spec entries, own endpoints, leases. [`backup`] archives both. Tasks reach the files through
//! [`shared`].

pub(super) mod backup;
pub(super) mod database;
pub(super) mod files;
pub(super) mod listened;
pub(super) mod outages;
pub(super) mod shared;
pub(super) mod state_dir;
