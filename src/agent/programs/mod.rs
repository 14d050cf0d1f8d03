//! The programs beside the daemon: [`calls`] between those of different nodes, their [`reports`] of problems, and the data that only the
//! services agent has ([`services_data`]). [`services_status`] asks that agent which services are down.

pub(super) mod calls;
pub(super) mod reports;
pub(super) mod services_data;
pub(super) mod services_status;
