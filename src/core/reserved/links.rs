//! The network devices that the services agent creates on its machine.

/// The bridge for the tasks of a node.
pub const BRIDGE_LINK: &str = "gossipd0";
/// The tunnel to other nodes.
pub const TUNNEL_LINK: &str = "gossipdtun0";
/// The encrypted device inside a plain tunnel.
pub const SECURE_LINK: &str = "gossipdwg0";
/// The plain device inside an encrypted tunnel.
pub const CLIENTS_LINK: &str = "gossipdvx0";
/// All of them. The agent sets `route_localnet` on each.
pub const AGENT_LINKS: [&str; 4] = [BRIDGE_LINK, TUNNEL_LINK, SECURE_LINK, CLIENTS_LINK];
