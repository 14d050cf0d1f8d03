//! What the daemon and the services agent share to be monitored. The protocol core does not use it, and it is not part of the API.

pub mod journal;
pub mod recorder;
