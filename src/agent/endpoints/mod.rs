//! The endpoints of the cluster, for all parts of the daemon that need them: the API, DNS, targets for Prometheus, and the
//! services directory.
//!
//! [`listing`] knows which endpoints can take traffic. [`writes`] changes those of this node, and [`references`] finds what a request
//! names. [`upkeep`] runs what looks after this node's endpoints: the checks, the watch of ports, and the [`notes`] of maintenance.

mod check_logins;
pub(super) mod listing;
mod notes;
pub(super) mod references;
pub(super) mod upkeep;
pub(super) mod writes;
