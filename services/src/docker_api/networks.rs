//! `/networks`: overlay networks. They group services that find each other by name ([`crate::dns`]). The traffic of all of them goes
//! through the one network of the agents, which spans the cluster as well.

use std::sync::Arc;
use std::time::Duration;

use gossipd_core::reserved::{CAN_ENCRYPT_LABEL, ENCRYPTS_LABEL, KEY_LABEL, WITHOUT_EFFECT_OPTION};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::api::Api;
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::documents::{Change, Documents};
use crate::engine::escape;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::{Document, Spec as _};
use crate::model::fields::check_name;
use crate::model::json::{entry, field, field_mut, is_blank, labels, list, path, text};
use crate::model::net::Pool;
use crate::model::network::{
    DOCKER_NETWORK, HOST_NETWORK, ID_FIELD, MTU_OPTION, MTUS, Membership, NetworkSpec, TaskNetworks, parse_mtu,
};
use crate::model::schema::NETWORK;
use crate::model::stored::typed;
use crate::model::task::State;
use crate::status::{Listing, time};

/// The option of the driver that has an effect.
const ENCRYPTED: &str = "encrypted";
/// How long a new network waits until traffic is encrypted on all nodes.
const ENCRYPTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a network waits for tasks that end, beyond their grace period.
const STOP_MARGIN: Duration = Duration::from_secs(10);
/// How long an answer about the cluster waits for the engine.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses of a network: first the pool, from which its containers have theirs. What the request has asked for follows, and an option
/// says that it has no effect. Ansible would replace a network that lacks it.
fn addresses(content: &Value, pool: Pool) -> Value {
    let (pool, asked) = (json!({ "Subnet": pool.to_string() }), list(path(content, "IPAM.Config")));
    let subnets = asked
        .iter()
        .map(|config| text(field(config, "Subnet")))
        .filter(|subnet| !subnet.is_empty() && *field(&pool, "Subnet") != *subnet);
    let unused: Vec<_> = subnets.chain((*field(content, "EnableIPv6") == true).then_some("IPv6")).collect();
    let options = (!unused.is_empty()).then(|| json!({ WITHOUT_EFFECT_OPTION: unused.join(", ") }));
    let all: Vec<_> = std::iter::once(&pool).chain(asked.iter().filter(|config| **config != pool)).collect();
    json!({ "Driver": "default", "Options": options, "Config": all })
}

fn network(document: &Document<NetworkSpec>, pool: Pool) -> Value {
    // Earlier versions have stored requests as they came.
    let (content, _) = typed(&document.content, &NETWORK);
    let NetworkSpec { protections, is_attachable, .. } = document.spec;
    let mut options =
        Some(field(&content, "Options")).filter(|options| !is_blank(options)).cloned().unwrap_or_default();
    if protections.is_encrypted
        && let Some(option) = entry(&mut options, ENCRYPTED).filter(|option| option.is_null())
    {
        *option = "".into();
    }
    json!({
        "Name": document.name, "Id": document.id, "Created": time(document.created_ms), "Scope": "swarm", "Driver": "overlay",
        "EnableIPv6": *field(&content, "EnableIPv6") == true, "IPAM": addresses(&content, pool),
        "Internal": protections.is_internal, "Attachable": is_attachable, "Ingress": false, "ConfigFrom": { "Network": "" },
        "ConfigOnly": false, "Containers": null, "Options": options, "Labels": labels(&content),
    })
}

/// What a request asks for, and networks of the agents do not have.
fn warnings(body: &Value) -> impl Iterator<Item = &'static str> {
    let options = field(body, "Options")
        .as_object()
        .into_iter()
        .flatten()
        .any(|(name, _)| name != ENCRYPTED && name != MTU_OPTION);
    let ipam = path(body, "IPAM.Config");
    let has_ipam_driver =
        !matches!(text(path(body, "IPAM.Driver")), "" | "default") || !is_blank(path(body, "IPAM.Options"));
    [
        (!list(ipam).is_empty(), "the subnet has no effect: tasks have addresses of --default-addr-pool of the agents"),
        (*field(body, "EnableIPv6") == true, "IPv6 has no effect: tasks have IPv4 addresses"),
        (*field(body, "EnableIPv4") == false, "--ipv4=false has no effect: tasks have IPv4 addresses"),
        (has_ipam_driver, "the IPAM driver and its options have no effect: the agents assign the addresses"),
        (*field(body, "ConfigOnly") == true, "--config-only has no effect: this is an ordinary overlay network"),
        (options, "options of the driver have no effect, other than encrypted and the MTU"),
    ]
    .into_iter()
    .filter_map(|(is_asked, warning)| is_asked.then_some(warning))
}

/// Refuses a network whose containers would not get what it asks for.
fn check_driver(body: &Value) -> Result<(), Refusal> {
    let driver = text(field(body, "Driver"));
    if !matches!(driver, "" | "overlay" | "bridge") || !is_blank(field(body, "ConfigFrom")) {
        let what = if driver.is_empty() { "--config-from".to_owned() } else { format!("the driver {driver}") };
        let instead = "use --driver overlay; a task has the addresses of its node with --network host";
        return Err(refuse(501, format!("{what} is not supported with --scope swarm: {instead}")));
    }
    match field(body, "Options").get(MTU_OPTION).map(text) {
        Some(mtu) if parse_mtu(mtu).is_none() => {
            Err(refuse(400, format!("{MTU_OPTION}={mtu}: expected a number from {} to {}", MTUS.start(), MTUS.end())))
        }
        _ => Ok(()),
    }
}

fn name_taken(name: &str, owner: &str) -> Refusal {
    refuse(409, format!("network with name {name} already exists: it is {owner}; choose another name"))
}

impl Document<NetworkSpec> {
    /// Whether a spec or a container means this network: by its name, its id, or the id of a network that was merged into it.
    pub(super) fn is_meant_by(&self, reference: &str) -> bool {
        reference == self.name || reference == self.id || self.spec.has_merged(reference)
    }
}

impl Api {
    /// A field of a network of the local engine, by its name or id.
    async fn local_network_field(&self, reference: &str, name: &str) -> Option<String> {
        let found = timeout(ENGINE_TIMEOUT, self.docker.get(&format!("/networks/{}", escape(reference)))).await;
        field(&found.ok()?.ok()?, name).as_str().map(str::to_owned)
    }

    /// The name of a network of the local engine.
    pub(super) async fn local_network(&self, reference: &str) -> Option<String> {
        self.local_network_field(reference, "Name").await
    }

    /// The id of the network `host`. Clients find it in the list of networks, and compare it with those of services.
    pub(super) async fn host_network(&self) -> Option<String> {
        self.local_network_field(HOST_NETWORK, "Id").await
    }

    /// The present overlay networks. Without gossipd, those that are known.
    pub(super) async fn overlays(&self) -> Documents<NetworkSpec> {
        match self.writes.daemon.self_info().await.map(|daemon| daemon.cluster) {
            Ok(None) => return Documents::new(""),
            Ok(Some(cluster)) => _ = self.writes.catch_up(cluster.revision).await,
            Err(_) => {}
        }
        self.tables.snapshot().overlays.clone()
    }

    /// The networks of the local engine, and the overlay networks.
    pub(super) async fn networks(&self, request: &Request) -> Reply {
        let mut listed = self.docker.get(&format!("/networks?{}", request.raw_query)).await?;
        let (filters, documents) = (request.filters(), self.overlays().await);
        let overlays = documents.all().filter(|document| {
            filters.matches("name", |wanted| document.name.contains(wanted))
                && filters.match_start("id", &document.id)
                && filters.matches("driver", |wanted| wanted == "overlay")
                && filters.matches("scope", |wanted| wanted == "swarm")
                && filters.matches("type", |wanted| wanted == "custom")
                && filters.match_labels("label", &labels(&document.content))
        });
        if let Some(rows) = listed.as_array_mut() {
            rows.extend(overlays.map(|overlay| network(overlay, self.pool)));
        }
        Ok(listed)
    }

    /// An overlay network, or that of the agents. None: the local engine has to know it. Clients ask for the one of the host in the scope
    /// of the cluster.
    pub(super) async fn network(&self, reference: &str, request: &Request) -> Option<Reply> {
        if request.parameter("scope") == Some("local") {
            return None;
        }
        if request.parameter("scope") == Some("swarm") {
            let host = self.host_network().await;
            if reference == HOST_NETWORK || host.as_deref() == Some(reference) {
                let id = host.as_deref().unwrap_or(HOST_NETWORK);
                let network =
                    json!({ "Name": HOST_NETWORK, "Id": id, "Scope": "swarm", "Driver": "host", "Labels": {} });
                return Some(Ok(network));
            }
        }
        if let Some(document) = self.overlays().await.find(reference) {
            let mut shown = network(document, self.pool);
            if let Some(containers) = field_mut(&mut shown, "Containers") {
                *containers = self.containers_in(&document.id);
            }
            return Some(Ok(shown));
        }
        // Agents of other programs look among the networks of their own container for one that reaches the other nodes.
        let mut own = self.docker.get(&format!("/networks/{}", escape(reference))).await.ok()?;
        let is_own = text(field(&own, "Name")) == DOCKER_NETWORK;
        let scope = field_mut(&mut own, "Scope").filter(|_| is_own)?;
        *scope = "swarm".into();
        Some(Ok(own))
    }

    /// The running containers of this node in an overlay network, by id.
    fn containers_in(&self, network: &str) -> Value {
        let tables = self.tables.snapshot();
        let me = tables.own().map(|own| own.id);
        let is_in = |membership: &Membership| tables.networks(membership).contains(network);
        let attached = tables
            .attached()
            .iter()
            .filter(|container| Some(container.node) == me && is_in(&container.overlays.membership));
        let attached = attached
            .map(|container| (container.id.clone(), container.name.clone(), format!("{}/24", container.address)));
        let tasks = tables.tasks().iter().filter(|task| Some(task.node) == me && task.record.state == State::Running);
        let tasks = tasks.filter(|task| {
            tables.services.find(&task.service_id).is_some_and(|service| is_in(&tables.membership_of(task, service)))
        });
        let tasks = tasks.filter_map(|task| {
            Some((task.record.container.clone()?, task.name.clone(), task.addresses.first()?.to_string()))
        });
        let shown = attached.chain(tasks).map(|(id, name, address)| {
            let shown =
                json!({ "Name": name, "EndpointID": "", "MacAddress": "", "IPv4Address": address, "IPv6Address": "" });
            (id, shown)
        });
        shown.collect::<Map<_, _>>().into()
    }

    /// The nodes that have none of these labels for their tunnels. `are_up`: only those that run.
    fn nodes_without(&self, labels: [&str; 2], are_up: bool) -> Vec<String> {
        let tables = self.tables.snapshot();
        let is_up = |node| tables.members.get(node).is_some_and(|member| member.status.is_up());
        let with = tables.nodes_with(&labels);
        let others = tables.gateways().map(|gateway| gateway.node).filter(|node| !with.contains(node));
        others.filter(|node| !are_up || is_up(*node)).map(|node| tables.host_name(node)).collect()
    }

    /// Waits until traffic between containers on all running nodes is encrypted. Returns those where it is not.
    async fn wait_for_encryption(&self) -> Vec<String> {
        let mut changes = self.tables.changes();
        let plain = || self.nodes_without([KEY_LABEL, ENCRYPTS_LABEL], true);
        let encrypted = async {
            while !plain().is_empty() {
                // The sender lives as long as the tables.
                let _ = changes.changed().await;
            }
        };
        let _ = timeout(ENCRYPTION_TIMEOUT, encrypted).await;
        plain()
    }

    /// Refuses a new overlay network if a local network has its name. Before version 1.44 of the API, the client has to ask for that.
    pub(super) async fn refuse_name_of_local(&self, request: &Request) -> Option<Refusal> {
        let name = text(field(&request.body, "Name"));
        let is_checked =
            request.version().is_none_or(|version| version >= 44) || *field(&request.body, "CheckDuplicate") == true;
        let is_taken = is_checked && name != DOCKER_NETWORK && self.local_network(name).await? == name;
        is_taken.then(|| name_taken(name, "a local network of this node"))
    }

    /// Refuses a new local network if an overlay network has its name. As in a Swarm, only a manager does.
    pub(super) async fn refuse_name_of_overlay(&self, request: &Request) -> Option<Refusal> {
        let name = text(field(&request.body, "Name"));
        timeout(ENGINE_TIMEOUT, self.writes.manager()).await.ok()?.ok()?;
        self.tables.snapshot().overlays.has_name(name).then(|| name_taken(name, "an overlay network"))
    }

    pub(crate) async fn create_network(&self, body: &Value) -> Reply {
        let writer = self.writes.writer().await?;
        let (body, findings) = typed(body, &NETWORK);
        findings.check().map_err(|message| refuse(400, message))?;
        let (name, body) = (text(field(&body, "Name")), &body);
        check_name("network name", name, 63).map_err(|message| refuse(400, message))?;
        check_driver(body)?;
        if self.tables.snapshot().overlays.has_name(name) {
            return Err(refuse(409, format!("network with name {name} already exists")));
        }
        if *field(body, "Ingress") == true {
            return Err(refuse(501, "--ingress is not supported: published ports need no network of their own"));
        }
        let is_encrypted = !path(body, "Options.encrypted").is_null();
        let unable = if is_encrypted { self.nodes_without([KEY_LABEL, CAN_ENCRYPT_LABEL], false) } else { Vec::new() };
        if !unable.is_empty() {
            let message = format!(
                "--opt encrypted needs WireGuard on all nodes: without WireGuard in the kernel, install \
                 wireguard-go, and restart gossipd-services on {}",
                unable.join(", ")
            );
            return Err(refuse(501, message));
        }
        let (id, mut content) = (NetworkSpec::parse(body).protections.mark(&new_id()?), body.clone());
        if let Some(stored) = entry(&mut content, ID_FIELD) {
            *stored = id.as_str().into();
        }
        self.tables.snapshot().overlays.write(&writer, (name, &id), (&content, 0), Change::new(now_unix_ms())).await?;
        drop(writer);
        let plain = if is_encrypted { self.wait_for_encryption().await.join(", ") } else { String::new() };
        let late = (!plain.is_empty()).then(|| {
            format!("its containers do not reach those on {plain} yet: there is no encrypted tunnel to that node")
        });
        let warnings = warnings(body).map(str::to_owned).chain(late).collect::<Vec<_>>();
        Ok(json!({ "Id": id, "Warning": warnings.join("; ") }))
    }

    /// Waits until the tasks of removed services in a network have ended: scripts wait for the end of a network before they deploy again.
    /// `is_meant`: whether a name or id is that of the network.
    async fn wait_for_removed_tasks(&self, is_meant: impl Fn(&str) -> bool) {
        let mut changes = self.tables.changes();
        // The longest grace period of those tasks.
        let grace = || {
            let listing = Listing::new(self.tables.snapshot());
            let is_ending = |document: &&Arc<Document>| listing.recorded(document).any(|task| listing.is_ending(task));
            let inside = listing
                .tables
                .removed_services
                .iter()
                .filter(|service| service.spec.membership.networks().any(&is_meant));
            inside.filter(is_ending).map(|service| Duration::from_secs(service.spec.stop_grace_s)).max()
        };
        let Some(limit) = grace() else { return };
        let ended = async {
            while grace().is_some() {
                // The sender lives as long as the tables.
                let _ = changes.changed().await;
            }
        };
        let _ = timeout(limit.saturating_add(STOP_MARGIN), ended).await;
    }

    /// Deletes an overlay network. None: the local engine has to know it.
    pub(crate) async fn remove_network(&self, reference: &str) -> Option<Reply> {
        let networks = self.overlays().await;
        let document = networks.find(reference).cloned()?;
        let is_own = |reference: &str| document.is_meant_by(reference);
        let what = format!("network {}", document.name);
        let uses = |service: &Document| {
            let is_kept = |kept: &TaskNetworks| kept.networks().any(is_own);
            service.spec.membership.networks().any(is_own) || self.tables.snapshot().kept_networks(service).any(is_kept)
        };
        if let Err(refusal) = self.check_unused(&what, uses) {
            return Some(Err(refusal));
        }
        let user = {
            let tables = self.tables.snapshot();
            let user = tables.attached().iter().find(|container| container.is_in(&[document.id.as_str()].into()));
            user.map(|container| format!("{} on node {}", container.name, tables.host_name(container.node)))
        };
        if let Some(user) = user {
            return Some(Err(refuse(400, format!("{what} is in use by container {user}"))));
        }
        self.wait_for_removed_tasks(is_own).await;
        let removed = async {
            let writer = self.writes.writer().await?;
            // A service may have been created in it meanwhile, or another network with its name.
            self.check_unused(&what, uses)?;
            let tables = self.tables.snapshot();
            if tables.overlays.find(&document.id).is_some() {
                tables.overlays.remove(&writer, &document.name).await?;
            }
            Ok(Value::Null)
        };
        Some(removed.await)
    }
}
