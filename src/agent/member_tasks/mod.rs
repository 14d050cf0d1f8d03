//! The tasks that run beside the protocol task while this node is a member.

pub(super) mod address_watch;
mod lost_addresses;
pub(super) mod maintenance;
pub(super) mod rpc_server;
