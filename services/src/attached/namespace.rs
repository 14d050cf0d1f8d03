//! What the engine sets up in the network namespace of a container for one network only, and does not change for another one:
//!
//! * **The name servers** of a container that was created without an overlay network, and connected later. It does not ask the agent, so it gets
//!   a server [inside](crate::dns::inside).
//! * **The default route** of a container in several networks. Routes lead to the tasks of all nodes, with the MTU of the tunnels.
//! * **The hardware address** of a container that had to be connected anew.
//!
//! The MTU is on the default route of a container, not on its interface: a smaller interface silently drops the large packets of earlier
//! containers.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use tokio::task::spawn_blocking;

use super::local_names::LocalNames;
use crate::cluster::SharedTables;
use crate::dns::inside::{self, Inside};
use crate::engine::Docker;
use crate::engine::containers::Container;
use crate::host::local::Local;
use crate::host::netns;
use crate::host::tools::field;
use crate::host::tools::{rows, run};
use crate::model::attached::Attached;
use crate::model::net::Subnet;

/// When all of this is set up again.
pub(super) const INTERVAL: Duration = Duration::from_secs(20);

/// Whether a container asks the agent of its node for names by itself.
fn asks_agent(container: &Container, subnet: Subnet) -> bool {
    container.host_config.dns.contains(&subnet.gateway().to_string())
}

/// Where the namespace of a container is mounted. None: it has ended meanwhile.
fn namespace(container: &Container) -> Option<&Path> {
    Some(container.network_settings.sandbox_key.as_path()).filter(|mounted| mounted.exists())
}

/// The routes for `ip`. `destinations`: where tasks and services have their addresses.
fn routes(container: &Container, (subnet, mtu): (Subnet, Option<u64>), destinations: &[String]) -> String {
    let routes = destinations.iter().filter(|_| container.network_settings.networks.len() > 1 || mtu.is_some());
    let mtu = mtu.map(|mtu| format!(" mtu {mtu}")).unwrap_or_default();
    routes.map(|destination| format!("route replace {destination} via {}{mtu}\n", subnet.gateway())).collect()
}

/// Gives the interface with an IP address this hardware address, in the namespace of this thread.
fn set_mac_address(address: IpAddr, wanted: &str) -> Result<()> {
    let links = rows(&format!("ip -j address show to {address}"))?;
    let Some(link) = links.iter().find_map(|link| field(link, "ifname")) else { return Ok(()) };
    let present = rows(&format!("ip -j link show dev {link}"))?;
    if present.iter().filter_map(|link| field(link, "address")).any(|present| present.eq_ignore_ascii_case(wanted)) {
        return Ok(());
    }
    // So its neighbours learn it at once.
    fs::write(format!("/proc/sys/net/ipv4/conf/{link}/arp_notify"), "1")?;
    run("ip", &["link", "set", "dev", link, "address", wanted], "").map(drop)
}

/// Gives a running container its routes and its hardware address, as far as it is necessary.
///
/// # Errors
/// `ip` fails.
pub(super) async fn set_up(
    container: &Container,
    attached: &Attached,
    place: (Subnet, Option<u64>),
    destinations: &[String],
) -> Result<()> {
    let routes = Some(routes(container, place, destinations)).filter(|routes| !routes.is_empty());
    let (address, hardware) = (attached.address, attached.overlays.mac_address().map(str::to_owned));
    let namespace = namespace(container).filter(|_| routes.is_some() || hardware.is_some());
    let Some(namespace) = namespace.map(Path::to_owned) else { return Ok(()) };
    let work = move || {
        let routed = routes.map_or(Ok(()), |routes| run("ip", &["-batch", "-"], &routes).map(drop));
        routed.and(hardware.map_or(Ok(()), |wanted| set_mac_address(address, &wanted)))
    };
    spawn_blocking(move || netns::inside(&namespace, work)).await?
}

/// The name servers inside containers.
#[derive(Debug, Default)]
pub(super) struct NameServers {
    /// By [`key`].
    running: BTreeMap<(String, PathBuf), Arc<Inside>>,
    local_names: LocalNames,
}

/// When a container has started, and its namespace: each start has another one, perhaps at the same path. None: it has ended.
fn key(container: &Container) -> Option<(String, PathBuf)> {
    Some((container.state.started_at.clone(), namespace(container)?.to_owned()))
}

impl NameServers {
    /// Ends the servers of all other containers.
    pub(super) async fn retain(&mut self, containers: &[&Container]) {
        let keys: Vec<_> = containers.iter().copied().filter_map(key).collect();
        let (kept, ended): (_, BTreeMap<_, _>) =
            std::mem::take(&mut self.running).into_iter().partition(|(key, _)| keys.contains(key));
        self.running = kept;
        self.local_names.forget();
        if !ended.is_empty() {
            // The end of a server runs programs, and this thread follows gossipd.
            let _ = spawn_blocking(move || drop(ended)).await;
        }
    }

    /// Gives a container its server, if it needs one, and tells the server the present names. `renews`: [`INTERVAL`] is over.
    ///
    /// # Errors
    /// The engine does not answer, or `nft` fails.
    pub(super) async fn keep(
        &mut self,
        (docker, tables, local): (&Docker, &SharedTables, &Local),
        (container, address): (&Container, IpAddr),
        subnet: Subnet,
        renews: bool,
    ) -> Result<()> {
        let Some(key) = key(container).filter(|_| !asks_agent(container, subnet)) else { return Ok(()) };
        let known = inside::Container { address, local_names: self.local_names.of(docker, container).await? };
        if let Some(server) = self.running.get(&key).cloned() {
            server.update(known);
            return if renews { spawn_blocking(move || server.renew()).await? } else { Ok(()) };
        }
        let (tables, local, namespace) = (tables.clone(), local.clone(), key.1.clone());
        let server = spawn_blocking(move || Inside::start(tables, local, &namespace, known)).await??;
        self.running.insert(key, Arc::new(server));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn container_asks_the_agent_if_it_was_created_in_an_overlay_network() {
        let asks = |servers: Value| {
            asks_agent(&Container::parse(&json!({ "HostConfig": { "Dns": servers } })).unwrap(), Subnet::EXAMPLE)
        };
        assert!(asks(json!(["10.210.1.1", "10.9.9.9"])));
        assert!(!asks(json!(["10.210.7.1", "10.9.9.9"])), "another subnet");
        assert!(!asks(Value::Null));
    }

    #[test]
    fn containers_in_several_networks_have_routes_to_all_tasks() {
        let routes = |networks: Value| {
            let container = Container::parse(&json!({ "NetworkSettings": { "Networks": networks } })).unwrap();
            routes(&container, (Subnet::EXAMPLE, None), &["10.210.0.0/16".to_owned()])
        };
        assert_eq!(routes(json!({ "gossipd": {}, "bridge": {} })), "route replace 10.210.0.0/16 via 10.210.1.1\n");
        assert_eq!(routes(json!({ "gossipd": {} })), "");
    }
}
