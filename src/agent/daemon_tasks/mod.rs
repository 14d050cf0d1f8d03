//! The tasks that run as long as the daemon does, in a cluster or not.

pub(super) mod history;
pub(super) mod listeners;
pub(super) mod systemd;
