//! The endpoints of the cluster, for all parts of the daemon that need them: the API, DNS, targets for Prometheus, and the
//! services directory.
//!
//! [`listing`] knows which endpoints can take traffic. [`writes`] changes those of this node, and [`health_checks`] checks them.
//! [`references`] finds what a request names.

mod check_logins;
pub(super) mod health_checks;
pub(super) mod listing;
pub(super) mod references;
pub(super) mod writes;
