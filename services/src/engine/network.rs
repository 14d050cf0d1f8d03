//! The one network of the local Docker Engine that all tasks have, on the bridge of the network agent. Containers that users have
//! [attached](crate::model::attached) to overlay networks are in it, too.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Result;
use gossipd_core::reserved::CONTAINER_LABEL;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::containers::{Connection, Container};
use super::{Docker, escape, typed};
use crate::model::attached::Overlays;
use crate::model::json::{field, path, text};
use crate::model::net::Subnet;
use crate::model::network::DOCKER_NETWORK;

/// How long the network may take to become free, after this node has got another subnet.
const FREE_WAIT: Duration = Duration::from_secs(20);
const FREE_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a question that the engine has not answered.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
/// The option, and its value, with which Docker lets all packets through to the containers of a network.
const UNPROTECTED: (&str, &str) = ("com.docker.network.bridge.gateway_mode_ipv4", "nat-unprotected");

/// A container in a network.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Participant {
    pub(crate) name: String,
    /// That of its [`Connection`].
    #[serde(rename = "EndpointID")]
    pub(crate) connection: String,
    #[serde(rename = "IPv4Address")]
    address: String,
}

/// A network of the engine.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Network {
    /// By id.
    pub(crate) containers: BTreeMap<String, Participant>,
}

impl Network {
    /// The ids of the containers that have addresses, with these.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&String, IpAddr)> {
        self.containers
            .iter()
            .filter_map(|(id, container)| Some((id, container.address.split('/').next()?.parse().ok()?)))
    }
}

impl Docker {
    /// A network, by name or id.
    ///
    /// # Errors
    /// The engine does not answer, or has no such network.
    pub(crate) async fn network(&self, reference: &str) -> Result<Network> {
        self.read(&format!("/networks/{}", escape(reference))).await
    }

    /// Creates the network, or replaces it if this node has another subnet now. Fails while a container has an address of the old subnet.
    pub(super) async fn own_network(&self, subnet: Subnet) -> Result<Network> {
        let path = format!("/networks/{DOCKER_NETWORK}");
        let _held = self.network_lock.lock().await;
        let found = self.send("GET", &path, None).await?;
        if found.status == 200 {
            let found = found.json()?;
            if found.pointer("/IPAM/Config/0/Subnet").and_then(Value::as_str) == Some(&subnet.to_string()) {
                self.guard.require(is_unprotected(&found)).await?;
                return typed(&found);
            }
            // Docker keeps it as long as a container of the old subnet runs.
            let end = Instant::now() + FREE_WAIT;
            while let Err(error) = self.send("DELETE", &path, None).await?.json() {
                if Instant::now() > end {
                    return Err(error);
                }
                sleep(FREE_INTERVAL).await;
            }
        }
        let request = request(subnet, &self.get("/info").await?);
        self.guard.require(is_unprotected(&request)).await?;
        self.post("/networks/create", &request).await.map(|_| Network::default())
    }

    /// Asks until the engine has said whether its network needs the [guard](super::guard). Its containers may run already.
    pub(crate) async fn find_guard(self) {
        let ask = async || {
            let _held = self.network_lock.lock().await;
            let found = self.send("GET", &format!("/networks/{DOCKER_NETWORK}"), None).await?;
            self.guard.set_needed(found.status != 404 && is_unprotected(&found.json()?));
            anyhow::Ok(())
        };
        while ask().await.is_err() {
            sleep(ASK_INTERVAL).await;
        }
    }

    /// Connects a container to the network, anew if it is there already. Its aliases stay with the agent: for the engine, they would count in
    /// all overlay networks.
    ///
    /// # Errors
    /// The engine refuses. The container has its earlier connection then.
    pub(crate) async fn attach(
        &self,
        container: &Container,
        overlays: &Overlays,
        address: Option<IpAddr>,
    ) -> Result<()> {
        let before = container.network_settings.own();
        let connect = |settings: Value| async move {
            let request = json!({ "Container": container.id, "EndpointConfig": settings });
            self.post(&format!("/networks/{DOCKER_NETWORK}/connect"), &request).await
        };
        if before.is_some() {
            // If it fails, so does the next request.
            let _ = self.detach(container).await;
        }
        let address = address.map(|address| json!({ "IPv4Address": address }));
        let links = before.map(|before| &before.links).filter(|links| !links.is_empty());
        let options = json!({ CONTAINER_LABEL: overlays.text().to_string() });
        let settings = json!({ "IPAMConfig": address, "Links": links, "MacAddress": overlays.mac_address(), "DriverOpts": options });
        let done = connect(settings).await;
        if let (Err(_), Some(Connection { driver_opts, .. })) = (&done, before) {
            let _ = connect(json!({ "Links": links, "DriverOpts": driver_opts })).await;
        }
        done.map(drop)
    }

    /// Takes a container out of the network.
    ///
    /// # Errors
    /// The engine refuses.
    pub(crate) async fn detach(&self, container: &Container) -> Result<()> {
        let request = json!({ "Container": container.id });
        self.post(&format!("/networks/{DOCKER_NETWORK}/disconnect"), &request).await.map(drop)
    }
}

/// `network`: the engine's description, or the request.
fn is_unprotected(network: &Value) -> bool {
    text(field(field(network, "Options"), UNPROTECTED.0)) == UNPROTECTED.1
}

/// The request for the network. `engine`: its `/info`.
fn request(subnet: Subnet, engine: &Value) -> Value {
    let backend = text(path(engine, "FirewallBackend.Driver"));
    let mut options = json!({
        "com.docker.network.bridge.name": "gossipd0",
        // From Docker 28 on, it drops packets from other interfaces.
        "com.docker.network.bridge.trusted_host_interfaces": "gossipdtun0",
    });
    // There, no rule of another program comes before those of Docker, which drop all that it has not published itself. Earlier
    // engines refuse the value.
    if let (true, Some(options)) = (backend.starts_with("nftables"), options.as_object_mut()) {
        options.insert(UNPROTECTED.0.to_owned(), UNPROTECTED.1.into());
    }
    json!({
        "Name": DOCKER_NETWORK, "Driver": "bridge", "Options": options,
        "IPAM": { "Config": [{ "Subnet": subnet.to_string(), "Gateway": subnet.gateway() }] },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_with_nftables_lets_published_ports_through() {
        let mode = |engine: Value| {
            let request = request(Subnet::EXAMPLE, &engine);
            request.pointer("/Options/com.docker.network.bridge.gateway_mode_ipv4").cloned()
        };
        assert_eq!(mode(json!({ "FirewallBackend": { "Driver": "nftables" } })), Some("nat-unprotected".into()));
        assert_eq!(mode(json!({ "FirewallBackend": { "Driver": "iptables" } })), None);
        assert_eq!(mode(json!({ "ServerVersion": "20.10.24" })), None);
    }
}
