//! The network configuration that this machine should have. A pure function of what gossipd tells.
//!
//! Inputs: attachments, endpoints, conflicts and members. Output: the [`NetworkConfig`].
//!
//! # Which tasks take traffic
//! Enabled endpoints of the first [`Traffic`] class that has any. So tasks on nodes that are down get the connections if no other task is left:
//! gossipd may have failed there, and not the tasks. A task whose node has no agent is a last resort, as its container may have ended.
//! So is a task of a node that has returned with a new start, until its new endpoints arrive.
//!
//! Of these, the nearest ones get the connections, if the service prefers them ([`Nearness`]).
//!
//! A virtual address without any enabled task leads to the tasks that this node has withdrawn before a stop of its engine or machine.
//!
//! # Which addresses are reachable
//! * addresses in the overlay subnet of the task's node;
//! * the data-path address of the task's node (network `host`);
//! * any address of a task on this node.
//!
//! The mesh is IPv4 only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use gossipd::api::{
    Endpoint, Nearness, PREFER_LABEL, PUBLISH_ADDRESS_LABEL, Port, Preference, nearness, publish_subnets, weight,
};
use gossipd::client::{MemberTable, NetworkTable};
use gossipd::record::network::{NetworkId, Protocol, PublishMode};
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::{
    ADDRESSES_LABEL, CAN_ENCRYPT_LABEL, GATEWAY, INNER_KEY_LABEL, KEY_LABEL, LOCAL_LABEL, OFFER_LABEL, SEALED_LABEL,
    STICKY_LABEL, Sealed, TASK_LABEL, TunnelOffer,
};
use gossipd_core::traffic::{Announced, Machine, Observed, Traffic};

use super::config::{Backends, Encryption, NetworkConfig, Place, Remote, Unpublished};
use super::keys;
use super::pair::Side;
use super::port_owners::Excluded;
use super::targets::{Basis, Target, Targets};
use crate::cluster::index::{Group, Index};
use crate::cluster::stamps::Stamp;
use crate::host::listeners::Listening;
use crate::model::net::{Pool, PublishedPort, RESERVED, Subnet, only_v4};
use crate::model::placement;
use crate::model::protocol::NETWORK;

/// The ports on which the agent answers queries for names, on the address of the bridge.
const NAME_SERVER: [PublishedPort; 2] = [(Protocol::Tcp, 53), (Protocol::Udp, 53)];

/// A task behind a published port.
struct Candidate<'a> {
    endpoint: &'a Endpoint,
    sockets: Vec<SocketAddr>,
}

/// The tasks behind a published port on the node `me`, from those that take traffic.
fn backends(candidates: &[Candidate<'_>], me: NodeId, nearness: &Nearness) -> Backends {
    let is_any_set = |label| candidates.iter().any(|candidate| is_set(candidate.endpoint, label));
    let local = [(PREFER_LABEL.to_owned(), Preference::Node.word().to_owned())].into();
    let prefers_local = is_any_set(LOCAL_LABEL);
    let settings = candidates
        .iter()
        .map(|Candidate { endpoint, .. }| (endpoint.node, if prefers_local { &local } else { &endpoint.labels }));
    let priorities = nearness.priorities(settings);
    // A stored label may be invalid. It then allows no address.
    let subnets = candidates.iter().filter_map(|candidate| candidate.endpoint.labels.get(PUBLISH_ADDRESS_LABEL));
    let subnets = subnets.map(|value| publish_subnets(value).unwrap_or_default()).collect();
    let mut backends = Backends { is_sticky: is_any_set(STICKY_LABEL), subnets, ..Backends::default() };
    for (Candidate { endpoint, sockets }, priority) in candidates.iter().zip(priorities) {
        backends.all.extend(sockets);
        if priority == 0 {
            backends.near.extend(sockets.iter().map(|socket| (*socket, weight(&endpoint.labels))));
        }
        if endpoint.node == me {
            backends.local.extend(sockets);
        }
    }
    backends
}

/// Tasks by their class. The first class counts.
type Tiers<'a> = BTreeMap<Traffic, Vec<Candidate<'a>>>;

/// The parts of the [`NetworkConfig`] that do not follow from endpoints and members. The fields are described there.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    pub(crate) data_path_port: u16,
    pub(crate) vxlan_id: u32,
    /// See [`Sources`](super::admission::Sources).
    pub(crate) sources: BTreeMap<NodeId, IpAddr>,
    pub(crate) has_containers: bool,
    pub(crate) keeps_former_names_address: bool,
    pub(crate) mtu_max: Option<u64>,
    pub(crate) secured: BTreeSet<Subnet>,
    pub(crate) encryption: Encryption,
    /// Subnets whose tasks are left out: without a route into the tunnel, their packets would take the default route.
    pub(crate) unrouted: BTreeSet<Subnet>,
    /// Ports that are left out: another process may listen on them.
    pub(crate) unchecked: BTreeSet<PublishedPort>,
}

/// What gossipd tells.
#[derive(Debug)]
pub(crate) struct Inputs<'a> {
    pub(crate) me: NodeId,
    pub(crate) pool: Pool,
    /// Whether tunnels are encrypted.
    pub(crate) is_encrypted: bool,
    /// See [`NetworkConfig::has_secure_link`].
    pub(crate) has_secure_link: bool,
    /// Whether this node hears no other node.
    pub(crate) is_isolated: bool,
    /// Where processes of this machine listen.
    pub(crate) listening: &'a Listening,
    pub(crate) table: &'a NetworkTable,
    pub(crate) index: &'a Index,
    /// See [`Stamps::all_traffic`](crate::cluster::stamps::Stamps::all_traffic).
    pub(crate) all_traffic: Stamp,
    pub(crate) members: &'a MemberTable,
    /// The machines of silent nodes, as far as they are known.
    pub(crate) machines: BTreeMap<NodeId, Machine>,
    /// Virtual addresses, each with the id of its service.
    pub(crate) services: BTreeMap<Ipv4Addr, String>,
    /// See [`Tables::withdrawn_own_tasks`](crate::cluster::Tables::withdrawn_own_tasks).
    pub(crate) withdrawn: Vec<(&'a str, IpAddr)>,
    /// Nodes whose agents run tasks.
    pub(crate) workers: BTreeSet<NodeId>,
    pub(crate) excluded: Excluded,
}

impl Inputs<'_> {
    /// The network for overlay subnets, if this node is attached.
    pub(crate) fn ingress(&self) -> Option<NetworkId> {
        self.table
            .attachments()
            .find(|attachment| attachment.name == NETWORK && attachment.node == self.me)
            .map(|attachment| attachment.network)
    }

    /// The endpoints that claim subnets.
    fn gateways(&self) -> impl Iterator<Item = &Endpoint> {
        let ingress = self.ingress();
        self.index
            .endpoints(self.table, &Group::Named(GATEWAY))
            .filter(move |endpoint| Some(endpoint.network) == ingress)
    }

    /// The endpoint that claims the subnet of a node.
    pub(crate) fn gateway(&self, node: NodeId) -> Option<&Endpoint> {
        let is_ingress = |network| self.table.attachment(network, self.me).is_some_and(|own| own.name == NETWORK);
        self.index.gateways_of(self.table, node).find(|gateway| is_ingress(gateway.network))
    }

    /// The public key of a node's WireGuard device.
    fn key(&self, node: NodeId) -> Option<&String> {
        self.gateway(node)?.labels.get(KEY_LABEL).filter(|key| keys::parse(key).is_some())
    }

    /// The public key of the device inside a node's tunnel.
    fn inner_key(&self, node: NodeId) -> Option<&String> {
        self.gateway(node)?.labels.get(INNER_KEY_LABEL).filter(|key| keys::parse(key).is_some())
    }

    /// What a node has published about encryption: that for all of its pairs, and the nodes for which it has signed.
    pub(super) fn side(&self, node: NodeId) -> (Side, Sealed) {
        let label = |name| self.gateway(node)?.labels.get(name).map(String::as_str);
        let offer = label(OFFER_LABEL).map(TunnelOffer::of_word);
        let side = Side { has_key: self.inner_key(node).is_some(), offer, has_signed: false };
        (side, label(SEALED_LABEL).map(Sealed::parse).unwrap_or_default())
    }

    /// The nodes to which this node has a tunnel, with their subnets.
    pub(super) fn peers(&self, subnets: &BTreeMap<NodeId, Subnet>) -> impl Iterator<Item = (NodeId, Subnet)> {
        let others = self.places(subnets).1.into_iter();
        others.filter(|(node, _)| self.is_matched(*node)).map(|(node, place)| (node, place.subnet))
    }

    /// All IPv4 addresses of all nodes, as far as they tell them.
    fn hosts(&self) -> BTreeSet<Ipv4Addr> {
        let told =
            self.gateways().filter_map(|gateway| gateway.labels.get(ADDRESSES_LABEL)).flat_map(|all| all.split(','));
        let known = self.table.attachments().map(|attachment| attachment.data_path_addr);
        let known = known.chain(self.members.iter().map(|member| member.address.ip())).filter_map(only_v4);
        told.filter_map(|address| address.parse().ok()).chain(known).collect()
    }

    /// The subnet of each node. If several claim one, only its owner has it.
    pub(crate) fn subnets(&self) -> BTreeMap<NodeId, Subnet> {
        let gateways = self.gateways();
        let subnet = |gateway: &Endpoint| {
            let mut subnets = self
                .table
                .addresses(gateway)
                .filter_map(only_v4)
                .filter_map(|addr| self.pool.subnet_of(addr).filter(|subnet| subnet.gateway() == addr));
            Some((gateway.node, subnets.next()?))
        };
        gateways.filter_map(subnet).collect()
    }

    /// What this node knows of a node.
    fn observed(&self, node: NodeId) -> Observed {
        let listed = self.members.get(node).map_or(Observed::new(Status::Left, None), placement::observed);
        let machine = self.machines.get(&node).copied().unwrap_or(Machine::Unknown);
        Observed { machine, is_cut_off: self.is_isolated && node != self.me, ..listed }
    }

    /// The addresses of an endpoint that this machine can reach.
    fn reachable(&self, endpoint: &Endpoint, subnets: &BTreeMap<NodeId, Subnet>) -> Vec<IpAddr> {
        let host = self.table.attachment(endpoint.network, endpoint.node).map(|attachment| attachment.data_path_addr);
        let subnet = subnets.get(&endpoint.node);
        let is_reachable = |addr: &IpAddr| {
            let IpAddr::V4(v4) = addr else { return false };
            subnet.is_some_and(|subnet| subnet.contains(*v4)) || host == Some(*addr) || endpoint.node == self.me
        };
        self.table.addresses(endpoint).filter(is_reachable).collect()
    }

    /// Whether a task gets new connections.
    fn traffic(&self, endpoint: &Endpoint) -> Traffic {
        let owner = self.observed(endpoint.node);
        let is_unknown = endpoint.labels.contains_key(TASK_LABEL) && !self.workers.contains(&endpoint.node);
        let is_outdated = endpoint.owner_down_since.is_some() && owner.status == Status::Ready;
        owner.traffic().max(if is_unknown || is_outdated { Traffic::LastResort } else { Traffic::Takes })
    }

    /// Whether a machine has vanished with its tasks.
    fn is_lost(&self, node: NodeId) -> bool {
        !self.observed(node).keeps_connections()
    }

    /// Whether a machine may have vanished. A machine that shuts down is suspect, too, but answers.
    fn is_silent(&self, node: NodeId) -> bool {
        let Observed { status, announced, machine, .. } = self.observed(node);
        status == Status::Suspect && machine == Machine::Unknown && announced != Announced::Shutdown
    }

    /// The ports of an endpoint to which a published port leads from this node. `addresses`: those that this node reaches.
    fn target_ports(&self, endpoint: &Endpoint, published: PublishedPort, addresses: &[IpAddr]) -> Vec<u16> {
        let service = endpoint.service.as_ref().and_then(|service| service.id.as_deref());
        let is_excluded = endpoint.labels.contains_key(TASK_LABEL)
            && service.zip(self.excluded.get(&published)).is_some_and(|(own, excluded)| excluded.contains(own));

        let host = self.table.attachment(endpoint.network, endpoint.node).map(|attachment| attachment.data_path_addr);
        let has_nodes_address = addresses.iter().all(|address| Some(*address) == host);
        let is_led = |port: &&Port| {
            // A process with the address of its node listens on the published port itself.
            let is_direct = port.target == port.published && has_nodes_address;
            if port.mode == PublishMode::Ingress { !is_excluded } else { endpoint.node == self.me && !is_direct }
        };
        let ports = endpoint.ports.iter().filter(|port| (port.protocol, port.published) == published);
        ports.filter(is_led).map(|port| port.target).collect()
    }

    /// The tasks behind a published port, or behind the virtual address of a service.
    fn target(&self, group: &Group, subnets: &BTreeMap<NodeId, Subnet>, nearness: &Nearness) -> Target {
        let mut target = Target::default();
        let mut tiers = Tiers::new();
        for endpoint in self.index.endpoints(self.table, group) {
            let addresses = self.reachable(endpoint, subnets);
            let ports = match group {
                _ if addresses.is_empty() => continue,
                Group::Port(published) => self.target_ports(endpoint, *published, &addresses),
                _ => vec![0],
            };
            for port in ports {
                let sockets: Vec<_> = addresses.iter().map(|address| SocketAddr::new(*address, port)).collect();
                if self.is_lost(endpoint.node) {
                    target.lost.extend(&sockets);
                } else if self.is_silent(endpoint.node) {
                    target.silent.extend(&sockets);
                }
                tiers.entry(self.traffic(endpoint)).or_default().push(Candidate { endpoint, sockets });
            }
        }
        target.backends = tiers.into_values().next().map(|tier| Arc::new(backends(&tier, self.me, nearness)));
        target
    }

    /// Adds the tasks behind each virtual address.
    fn add_services(
        &self,
        config: &mut NetworkConfig,
        targets: &mut Targets,
        find: &impl Fn(&Group) -> Target,
        subnets: &BTreeMap<NodeId, Subnet>,
    ) {
        for (address, id) in &self.services {
            let target = targets.get(Group::Service(id.clone()), self.index, find);
            config.lost.extend(&target.lost);
            config.silent.extend(&target.silent);
            // A node may have claimed its subnet later.
            if !subnets.values().any(|subnet| subnet.contains(*address)) {
                config.services.insert(*address, target.backends.clone().unwrap_or_else(|| self.fallback(id)));
            }
        }
    }

    /// The tasks behind the virtual address of a service that has no enabled task.
    fn fallback(&self, service: &str) -> Arc<Backends> {
        let withdrawn = self.withdrawn.iter().filter(|(id, _)| *id == service);
        let all: BTreeSet<_> = withdrawn.map(|(_, address)| SocketAddr::new(*address, 0)).collect();
        let near = all.iter().map(|socket| (*socket, 1)).collect();
        Arc::new(Backends { local: all.clone(), near, all, ..Backends::default() })
    }

    /// Adds the tasks behind these published ports.
    fn add_ports(
        &self,
        config: &mut NetworkConfig,
        ports: impl Iterator<Item = PublishedPort>,
        targets: &mut Targets,
        find: &impl Fn(&Group) -> Target,
    ) {
        // Tasks ask the agent for names, also while it starts.
        let gateway = config.subnet().map(Subnet::gateway);
        let name_servers = gateway.into_iter().flat_map(|own| NAME_SERVER.map(|port| (own, port)));
        let listening: BTreeSet<_> = self.listening.addresses.iter().copied().chain(name_servers).collect();

        for port in ports {
            let Target { backends: Some(backends), lost, silent } = targets.get(Group::Port(port), self.index, find)
            else {
                continue;
            };
            if RESERVED.contains(&port) {
                config.unpublished.insert(port, Unpublished::Reserved);
                continue;
            }
            config.lost.extend(lost);
            config.silent.extend(silent);
            if self.listening.ports.contains(&port) && !self.is_own_process(port) {
                config.unpublished.insert(port, Unpublished::InUse);
            } else {
                config.published.insert(port, Arc::clone(backends));
                config.kept.extend(listening.iter().filter(|(_, other)| *other == port && !self.is_own_process(port)));
            }
        }
    }

    /// Whether the process that listens on a published port is a task itself, enabled or not, in the network `host`.
    fn is_own_process(&self, (protocol, port): PublishedPort) -> bool {
        let mut own = self.index.endpoints(self.table, &Group::Node(self.me));
        own.any(|endpoint| {
            let host = self.table.attachment(endpoint.network, self.me).map(|attachment| attachment.data_path_addr);
            endpoint
                .ports
                .iter()
                .any(|offered| (offered.protocol, offered.published, offered.target) == (protocol, port, port))
                && self.table.addresses(endpoint).any(|addr| Some(addr) == host)
        })
    }

    /// The place of this node, and the subnets and addresses of the other nodes that a tunnel can reach.
    fn places(&self, subnets: &BTreeMap<NodeId, Subnet>) -> (Option<Place>, BTreeMap<NodeId, Place>) {
        let ingress = self.ingress();
        let place = |(node, subnet): (&NodeId, &Subnet)| {
            Some((*node, Place { subnet: *subnet, address: self.table.attachment(ingress?, *node)?.data_path_addr }))
        };
        let mut others: BTreeMap<_, _> = subnets.iter().filter_map(place).collect();
        let own = others.remove(&self.me);
        // Both ends of a tunnel need the same address family.
        others.retain(|_, other| own.is_some_and(|own| own.address.is_ipv4() == other.address.is_ipv4()));
        (own, others)
    }

    /// Whether a process of this machine answers queries at an address.
    fn has_name_server_at(&self, address: Ipv4Addr) -> bool {
        let Listening { ports, addresses } = self.listening;
        NAME_SERVER.into_iter().any(|port| ports.contains(&port) || addresses.contains(&(address, port)))
    }

    /// Whether a node encrypts its tunnels if this node does.
    fn is_matched(&self, node: NodeId) -> bool {
        self.key(node).is_some() == self.is_encrypted
    }

    /// All addresses of the nodes that have a route, whatever their status is.
    fn senders(&self, others: &BTreeMap<NodeId, Place>, sources: &BTreeMap<NodeId, IpAddr>) -> BTreeSet<IpAddr> {
        let mut senders = BTreeSet::new();
        for (node, place) in others.iter().filter(|(node, _)| self.is_matched(**node)) {
            let told = self.gateway(*node).and_then(|gateway| gateway.labels.get(ADDRESSES_LABEL));
            senders
                .extend(told.into_iter().flat_map(|all| all.split(',')).filter_map(|one| one.parse::<IpAddr>().ok()));
            senders.extend(self.members.get(*node).map(|member| member.address.ip()));
            senders.extend(sources.get(node));
            senders.insert(place.address);
        }
        senders
    }

    /// The other ends of this node's tunnels.
    pub(crate) fn remotes(&self, subnets: &BTreeMap<NodeId, Subnet>) -> BTreeMap<Subnet, Remote> {
        let keeps_clients = |node| self.members.get(node).is_some_and(|member| member.services_agent.is_some());
        let remote = |(node, Place { subnet, address })| {
            let keeps_clients = keeps_clients(node);
            let inner_key = self.inner_key(node).filter(|_| self.has_secure_link).cloned();
            (subnet, Remote { address, key: self.key(node).cloned(), inner_key, keeps_clients })
        };
        self.places(subnets).1.into_iter().filter(|(node, _)| self.is_matched(*node)).map(remote).collect()
    }

    /// The network configuration of this machine, without its separation. `targets`: those of the last call, which only save work.
    pub(super) fn config(&self, settings: Settings, targets: &mut Targets) -> NetworkConfig {
        let Settings {
            data_path_port,
            vxlan_id,
            sources,
            has_containers,
            keeps_former_names_address,
            mtu_max,
            secured,
            encryption,
            unrouted,
            unchecked,
        } = settings;
        let subnets = self.subnets();
        let (own, others) = self.places(&subnets);
        let can_encrypt =
            |node| self.gateway(node).is_some_and(|gateway| gateway.labels.contains_key(CAN_ENCRYPT_LABEL));
        let runs = |node| self.observed(node).traffic() != Traffic::None;
        let securable = others.iter().filter(|(node, _)| self.has_secure_link && runs(**node) && can_encrypt(**node));
        let mut config = NetworkConfig {
            own,
            data_path_port,
            vxlan_id,
            members: self.senders(&others, &sources),
            has_containers,
            keeps_former_names_address,
            has_names_for_host: own.is_some_and(|own| !self.has_name_server_at(own.subnet.gateway())),
            mtu_max,
            secured,
            encryption,
            securable: securable.map(|(_, place)| place.subnet).collect(),
            is_encrypted: self.is_encrypted,
            has_secure_link: self.has_secure_link,
            remotes: self.remotes(&subnets),
            mismatched: others.keys().copied().filter(|node| !self.is_matched(*node)).collect(),
            hosts: self.hosts(),
            nodes: self.table.attachments().map(|attachment| attachment.data_path_addr).collect(),
            ..NetworkConfig::default()
        };
        let nearness = nearness(self.members.iter());
        let excluded = Arc::clone(&self.excluded);
        let mut routed = subnets.clone();
        routed.retain(|_, subnet| !unrouted.contains(subnet));
        let machines = self.machines.clone();
        let basis = Basis { me: self.me, all_traffic: self.all_traffic, machines, excluded, unrouted };
        targets.refresh(basis, self.index);
        let find = |group: &Group| self.target(group, &routed, &nearness);
        self.add_ports(&mut config, self.index.ports().filter(|port| !unchecked.contains(port)), targets, &find);
        self.add_services(&mut config, targets, &find, &subnets);
        config
    }

    /// Computes the tasks behind these ports and behind [`Self::services`] again. `targets` has forgotten them.
    pub(super) fn update(
        &self,
        config: &mut NetworkConfig,
        ports: &BTreeSet<PublishedPort>,
        targets: &mut Targets,
        subnets: &BTreeMap<NodeId, Subnet>,
    ) {
        for port in ports {
            config.published.remove(port);
            config.unpublished.remove(port);
        }
        config.kept.retain(|(_, port)| !ports.contains(port));

        let nearness = nearness(self.members.iter());
        let find = |group: &Group| self.target(group, subnets, &nearness);
        self.add_ports(config, ports.iter().copied(), targets, &find);
        self.add_services(config, targets, &find, subnets);
    }
}

fn is_set(endpoint: &Endpoint, label: &str) -> bool {
    endpoint.labels.get(label).is_some_and(|value| value == "true")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use gossipd::api::{Conflict, EndpointRef};
    use gossipd::client::{Update, WatchOptions};
    use gossipd::record::network::EndpointState;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn parse<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    /// Three nodes, 10.130.0.1 to 3. Node N has the subnet 10.210.N.0/24.
    struct Cluster {
        statuses: [&'static str; 3],
        availabilities: [&'static str; 3],
        /// The key that the daemon has added to the metadata of node 2, and its maintenance window.
        second: (Option<&'static str>, Option<u16>),
        endpoints: Vec<Endpoint>,
        conflicts: Vec<Conflict>,
        machines: BTreeMap<NodeId, Machine>,
        is_isolated: bool,
        listening: Listening,
        services: BTreeMap<Ipv4Addr, String>,
        workers: BTreeSet<NodeId>,
        excluded: Excluded,
    }

    impl Cluster {
        fn new() -> Self {
            let endpoints = (1..=3).map(|n| endpoint(n, "gateway", &format!("10.210.{n}.1/24"), json!([]))).collect();
            Self {
                statuses: ["ready"; 3],
                availabilities: ["active"; 3],
                second: (None, None),
                endpoints,
                conflicts: Vec::new(),
                machines: BTreeMap::new(),
                is_isolated: false,
                listening: Listening::default(),
                services: BTreeMap::new(),
                workers: BTreeSet::new(),
                excluded: Excluded::default(),
            }
        }

        /// The configuration of node 1.
        fn config(&self) -> NetworkConfig {
            let network = NetworkId::from_bytes([9; 16]);
            let member = |n: u8| {
                let at = usize::from(n - 1);
                let (status, availability) = (self.statuses.get(at), self.availabilities.get(at));
                let (key, maintenance_s) = if n == 2 { self.second } else { (None, None) };
                let metadata: BTreeMap<_, _> = key.map(|key| (key, "")).into_iter().collect();
                parse(
                    json!({ "id": id(n), "address": format!("10.130.0.{n}:7946"), "status": status, "since": "", "incarnation": 0, "self": n == 1,
                    "metadata": metadata, "maintenance_s": maintenance_s, "generation": 0, "availability": availability, "labels": { "zone": if n < 3 { "a" } else { "b" } }, "degraded": [] }),
                )
            };
            let attachment = |n: u8| {
                parse(
                    json!({ "network": network, "name": NETWORK, "node": id(n), "data_path_addr": format!("10.130.0.{n}") }),
                )
            };
            let snapshot = Update::Snapshot {
                revision: 1,
                members: (1..=3).map(member).collect(),
                specs: Vec::new(),
                networks: (1..=3).map(attachment).collect(),
                endpoints: self.endpoints.clone(),
                conflicts: self.conflicts.clone(),
            };
            let (mut table, mut members) = (NetworkTable::default(), MemberTable::of(&WatchOptions::default()));
            let mut index = Index::default();
            index.apply(&snapshot, &table, Stamp::default());
            table.apply(&snapshot);
            members.apply(&snapshot);
            let pool = "10.210.0.0/16".parse().unwrap();
            let (is_encrypted, has_secure_link) = (false, false);
            let (is_isolated, listening) = (self.is_isolated, &self.listening);
            let (table, members, machines) = (&table, &members, self.machines.clone());
            let services = self.services.clone();
            Inputs {
                me: id(1),
                pool,
                is_encrypted,
                has_secure_link,
                is_isolated,
                listening,
                table,
                index: &index,
                all_traffic: Stamp::default(),
                members,
                machines,
                services,
                withdrawn: Vec::new(),
                workers: self.workers.clone(),
                excluded: Arc::clone(&self.excluded),
            }
            .config(Settings::default(), &mut Targets::default())
        }

        /// The tasks behind port 8080 in the configuration of node 1.
        fn tasks(&self) -> Vec<String> {
            let config = self.config();
            let backends = config.published.get(&(Protocol::Tcp, 8080));
            backends.into_iter().flat_map(|backends| &backends.all).map(ToString::to_string).collect()
        }
    }

    fn endpoint(node: u8, task: &str, address: &str, ports: Value) -> Endpoint {
        let id: String =
            gossipd::record::network::EndpointId::from_bytes([u8::try_from(task.len()).unwrap(); 16]).to_string();
        parse(
            json!({ "id": id, "network": NetworkId::from_bytes([9; 16]), "node": self::id(node), "task": task, "state": "enabled",
            "addresses": [address], "ports": ports, "aliases": [], "task_aliases": [], "labels": {} }),
        )
    }

    fn web(node: u8, address: &str) -> Endpoint {
        endpoint(node, "web", address, json!([{ "published": 8080, "target": 80 }]))
    }

    #[test]
    fn virtual_address_leads_to_the_tasks_that_take_traffic_wherever_they_run() {
        let mut cluster = Cluster::new();
        let [used, idle] = [7, 8].map(|n| Ipv4Addr::new(10, 211, 0, n));
        let of_tasks = Ipv4Addr::new(10, 210, 3, 9);
        cluster.services = [(used, "s1".to_owned()), (idle, "s2".to_owned()), (of_tasks, "s1".to_owned())].into();
        for n in 1..=3 {
            let mut task = endpoint(n, &"t".repeat(n.into()), &format!("10.210.{n}.2/24"), json!([]));
            task.service = Some(parse(json!({ "id": "s1", "name": "web" })));
            cluster.endpoints.push(task);
        }
        let tasks = |cluster: &Cluster| {
            let services = cluster.config().services;
            assert_eq!((&*services[&idle], services.len()), (&Backends::default(), 2));
            services[&used].near.keys().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(tasks(&cluster), ["10.210.1.2:0", "10.210.2.2:0", "10.210.3.2:0"]);
        cluster.availabilities[1] = "drain";
        cluster.statuses[2] = "down";
        assert_eq!(tasks(&cluster), ["10.210.1.2:0"]);
        assert_eq!(cluster.config().lost, ["10.210.3.2:0".parse().unwrap()].into());
        cluster.endpoints.retain(|endpoint| endpoint.node != id(1) || endpoint.task.as_deref() == Some(GATEWAY));
        assert_eq!(tasks(&cluster), ["10.210.2.2:0"], "better than none");
    }

    #[test]
    fn port_of_two_services_leads_to_its_owner_only() {
        let mut cluster = Cluster::new();
        for (n, id) in [(2, "older"), (3, "newer")] {
            let service = Some(parse(json!({ "id": id, "name": id })));
            let labels = [(TASK_LABEL.to_owned(), String::new())].into();
            cluster.endpoints.push(Endpoint { service, labels, ..web(n, &format!("10.210.{n}.2/24")) });
        }
        cluster.excluded = Arc::new([((Protocol::Tcp, 8080), ["newer".to_owned()].into())].into());
        assert_eq!(cluster.tasks(), ["10.210.2.2:80"]);
        cluster.endpoints[4].labels.clear();
        cluster.workers.insert(id(2));
        assert_eq!(
            cluster.tasks(),
            ["10.210.2.2:80", "10.210.3.2:80"],
            "an endpoint without a container shares the port"
        );
    }

    #[test]
    fn task_of_a_node_without_its_agent_gets_connections_only_if_there_is_no_other_task() {
        let mut cluster = Cluster::new();
        for n in [2, 3] {
            let labels = [(TASK_LABEL.to_owned(), String::new())].into();
            cluster.endpoints.push(Endpoint { labels, ..web(n, &format!("10.210.{n}.2/24")) });
        }
        assert_eq!(cluster.tasks(), ["10.210.2.2:80", "10.210.3.2:80"]);
        cluster.workers.insert(id(3));
        assert_eq!(cluster.tasks(), ["10.210.3.2:80"]);
    }

    #[test]
    fn task_of_a_returned_node_gets_connections_before_its_new_endpoints_only_if_there_is_no_other_task() {
        let mut cluster = Cluster::new();
        let owner_down_since = Some("2027-01-01T00:00:00.000Z".to_owned());
        cluster.endpoints.push(Endpoint { owner_down_since, ..web(2, "10.210.2.2/24") });
        assert_eq!(cluster.tasks(), ["10.210.2.2:80"]);
        cluster.endpoints.push(web(3, "10.210.3.2/24"));
        assert_eq!(cluster.tasks(), ["10.210.3.2:80"]);
    }

    #[test]
    fn node_gets_a_tunnel_to_each_other_node() {
        let config = Cluster::new().config();
        let remotes: Vec<_> = config.remotes.iter().map(|(subnet, to)| format!("{subnet} {}", to.address)).collect();
        assert_eq!(config.subnet().map(|subnet| subnet.to_string()).as_deref(), Some("10.210.1.0/24"));
        assert_eq!(remotes, ["10.210.2.0/24 10.130.0.2", "10.210.3.0/24 10.130.0.3"]);
    }

    #[test]
    fn tunnel_admits_all_addresses_of_nodes_with_a_route_also_while_they_are_down() {
        let mut cluster = Cluster { statuses: ["ready", "ready", "down"], ..Cluster::new() };
        cluster.endpoints[1].labels.insert(ADDRESSES_LABEL.to_owned(), "192.168.7.2,nonsense".to_owned());
        let admitted = |cluster: &Cluster| Vec::from_iter(cluster.config().members.iter().map(ToString::to_string));
        assert_eq!(admitted(&cluster), ["10.130.0.2", "10.130.0.3", "192.168.7.2"]);
        cluster.endpoints.remove(1);
        assert_eq!(admitted(&cluster), ["10.130.0.3"]);
    }

    #[test]
    fn node_that_encrypts_gets_no_tunnel_to_one_that_does_not() {
        let mut cluster = Cluster::new();
        cluster.endpoints[1].labels.insert(KEY_LABEL.to_owned(), "k".repeat(43) + "=");
        let config = cluster.config();
        assert_eq!((config.remotes.len(), config.mismatched), (1, [id(2)].into()));
    }

    #[test]
    fn subnet_that_two_nodes_claim_belongs_to_the_owner_of_the_address() {
        let mut cluster = Cluster::new();
        let claim = endpoint(3, "gateway", "10.210.2.1/24", json!([]));
        let owners =
            [&cluster.endpoints[1], &claim].map(|endpoint| EndpointRef { node: endpoint.node, id: endpoint.id });
        let address = [10, 210, 2, 1].into();
        cluster.conflicts =
            vec![Conflict { network: claim.network, address, endpoints: owners.into(), services: Vec::new() }];
        cluster.endpoints[2] = claim;
        let remotes: Vec<_> = cluster.config().remotes.into_values().map(|remote| remote.address).collect();
        assert_eq!(remotes, [IpAddr::from([10, 130, 0, 2])]);
    }

    #[test]
    fn new_connections_go_to_reachable_tasks_on_running_nodes() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(1, "10.210.1.2/24"), web(2, "10.130.0.2/24"), web(3, "10.210.3.2/24")]);
        assert_eq!(cluster.tasks(), ["10.130.0.2:80", "10.210.1.2:80", "10.210.3.2:80"]);
        cluster.statuses = ["ready", "ready", "suspect"];
        assert_eq!(cluster.tasks(), ["10.130.0.2:80", "10.210.1.2:80"]);
        assert_eq!(cluster.config().silent, ["10.210.3.2:80".parse().unwrap()].into());
        cluster.statuses = ["ready", "ready", "down"];
        assert_eq!(cluster.tasks(), ["10.130.0.2:80", "10.210.1.2:80"]);
        assert_eq!(cluster.config().lost, ["10.210.3.2:80".parse().unwrap()].into());
        cluster.machines.insert(id(3), Machine::LostDaemon);
        assert_eq!(cluster.tasks().len(), 3, "only its gossipd has ended");
        cluster.machines.insert(id(3), Machine::WithoutDaemon);
        assert_eq!((cluster.tasks().len(), cluster.config().lost.len()), (2, 0), "connections go on");
        cluster.machines.insert(id(3), Machine::LostDaemon);
        cluster.availabilities = ["drain", "active", "active"];
        assert_eq!(cluster.tasks(), ["10.130.0.2:80", "10.210.3.2:80"]);
    }

    #[test]
    fn new_connections_go_to_the_nearest_tasks_with_their_weights() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(1, "10.210.1.2/24"), web(2, "10.210.2.2/24"), web(3, "10.210.3.2/24")]);
        let near = |cluster: &Cluster| {
            let config = cluster.config();
            let found = config.published.get(&(Protocol::Tcp, 8080)).unwrap().near.clone();
            found.iter().map(|(task, share)| format!("{task} {share}")).collect::<Vec<_>>()
        };
        assert_eq!(near(&cluster), ["10.210.1.2:80 1", "10.210.2.2:80 1", "10.210.3.2:80 1"]);
        cluster.endpoints[5].labels.insert(LOCAL_LABEL.to_owned(), "true".to_owned());
        assert_eq!(near(&cluster), ["10.210.1.2:80 1"], "one task is enough, as in 0.2.0");
        assert_eq!(cluster.tasks().len(), 3);
        cluster.endpoints[5].labels.clear();
        for endpoint in &mut cluster.endpoints {
            let labels = [("gossipd.prefer", "zone"), ("gossipd.weight", "5")];
            endpoint.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        }
        // Nodes 1 and 2 are in one zone.
        assert_eq!(near(&cluster), ["10.210.1.2:80 5", "10.210.2.2:80 5"]);
        cluster.statuses = ["down", "down", "ready"];
        assert_eq!(near(&cluster), ["10.210.3.2:80 5"]);
    }

    #[test]
    fn address_has_a_port_only_if_all_tasks_with_the_label_allow_it() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(1, "10.210.1.2/24"), web(2, "10.210.2.2/24"), web(3, "10.210.3.2/24")]);
        for (values, expected) in [
            (&[][..], &["10.130.0.1", "10.131.0.1", "127.0.0.1"][..]),
            (&["10.130.0.0/16"], &["10.130.0.1"]),
            (&["10.130.0.0/16,127.0.0.1"], &["10.130.0.1", "127.0.0.1"]),
            (&["10.130.0.0/15", "10.131.0.1"], &["10.131.0.1"]),
            (&["10.130.0.0/16", "eth1"], &[]),
        ] {
            for (endpoint, value) in cluster.endpoints[3..].iter_mut().zip(values) {
                endpoint.labels = [(PUBLISH_ADDRESS_LABEL.to_owned(), (*value).to_owned())].into();
            }
            let backends = cluster.config().published.remove(&(Protocol::Tcp, 8080)).unwrap();
            let mut found = vec!["10.130.0.1", "10.131.0.1", "127.0.0.1"];
            found.retain(|address| backends.answer_at(address.parse().unwrap()));
            assert_eq!((found.as_slice(), backends.all.len()), (expected, 3), "{values:?}");
        }
    }

    #[test]
    fn last_tasks_of_a_port_stay_when_all_nodes_seem_to_be_gone() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(2, "10.210.2.2/24"), web(3, "10.210.3.2/24")]);
        cluster.statuses = ["ready", "down", "down"];
        assert_eq!(cluster.tasks(), ["10.210.2.2:80", "10.210.3.2:80"]);
    }

    #[test]
    fn drained_node_takes_traffic_before_one_that_is_down() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(2, "10.210.2.2/24"), web(3, "10.210.3.2/24")]);
        (cluster.statuses, cluster.availabilities) = (["ready", "ready", "down"], ["active", "drain", "active"]);
        assert_eq!(cluster.tasks(), ["10.210.2.2:80"]);
    }

    #[test]
    fn task_of_a_suspect_or_behind_a_broken_link_gets_connections_only_if_it_is_the_last() {
        use gossipd::api::{REACH_KEY, SHUTDOWN_KEY};
        let used = |cluster: &Cluster| {
            let published = cluster.config().published.into_values();
            published
                .flat_map(|backends| backends.near.clone())
                .map(|(socket, _)| socket.to_string())
                .collect::<Vec<_>>()
        };
        for (case, status, second, is_used) in [
            ("restarts", "ready", (None, Some(10)), true),
            ("may refute", "suspect", (None, None), false),
            ("broken link", "ready", (Some(REACH_KEY), None), false),
            ("shuts down", "suspect", (Some(SHUTDOWN_KEY), None), false),
            ("silent after its goodbye", "suspect", (None, Some(10)), false),
        ] {
            let mut cluster = Cluster { statuses: ["ready", status, "ready"], second, ..Cluster::new() };
            cluster.endpoints.push(web(2, "10.210.2.2/24"));
            assert_eq!(used(&cluster), ["10.210.2.2:80"], "{case}");
            cluster.endpoints.push(web(3, "10.210.3.2/24"));
            assert_eq!(used(&cluster), ["10.210.2.2:80", "10.210.3.2:80"][usize::from(!is_used)..], "{case}");
        }
    }

    #[test]
    fn isolated_node_uses_its_own_tasks_if_it_has_any() {
        let mut cluster = Cluster { is_isolated: true, ..Cluster::new() };
        cluster.endpoints.push(web(2, "10.210.2.2/24"));
        assert_eq!(cluster.tasks(), ["10.210.2.2:80"]);
        cluster.endpoints.push(web(1, "10.210.1.2/24"));
        assert_eq!(cluster.tasks(), ["10.210.1.2:80"]);
    }

    #[test]
    fn address_outside_the_nodes_subnet_is_not_reachable() {
        let mut cluster = Cluster::new();
        cluster.endpoints.extend([web(2, "10.210.3.2/24"), web(3, "172.17.0.2/16")]);
        assert_eq!(cluster.tasks(), [""; 0]);
    }

    #[test]
    fn port_of_the_own_node_with_one_number_on_both_sides_leads_to_a_container() {
        let mut cluster = Cluster::new();
        let ports = |mode: &str| json!([{ "published": 8080, "target": 8080, "mode": mode }]);
        for (address, mode, expected) in [
            ("10.210.1.2/24", "host", &["10.210.1.2:8080"][..]),
            ("10.210.1.2/24", "ingress", &["10.210.1.2:8080"]),
            ("10.130.0.1/24", "host", &[]),
            ("10.130.0.1/24", "ingress", &["10.130.0.1:8080"]),
        ] {
            cluster.endpoints.truncate(3);
            cluster.endpoints.push(endpoint(1, "proxy", address, ports(mode)));
            assert_eq!(cluster.tasks(), expected, "{address} {mode}");
        }
        cluster.endpoints[3] = endpoint(2, "proxy", "10.210.2.2/24", ports("host"));
        assert_eq!(cluster.tasks(), [""; 0], "it is another node's");
    }

    #[test]
    fn ports_that_are_needed_to_reach_the_node_are_refused() {
        let mut cluster = Cluster::new();
        cluster.endpoints.push(endpoint(2, "ssh", "10.210.2.2/24", json!([{ "published": 22, "target": 22 }])));
        let config = cluster.config();
        assert_eq!(
            (config.published.len(), config.unpublished),
            (0, [((Protocol::Tcp, 22), Unpublished::Reserved)].into())
        );
    }

    #[test]
    fn process_that_listens_on_one_address_keeps_that_address_only() {
        let mut cluster = Cluster::new();
        let (resolved, dns) = (Ipv4Addr::new(127, 0, 0, 53), (Protocol::Udp, 53));
        cluster.listening.addresses = [(resolved, dns), (resolved, (Protocol::Udp, 5353))].into();
        let ports = json!([{ "published": 53, "target": 53, "protocol": "udp" }]);
        cluster.endpoints.push(endpoint(2, "dns", "10.210.2.2/24", ports));
        let config = cluster.config();
        assert!(config.published.contains_key(&dns) && config.unpublished.is_empty(), "{config:?}");
        assert_eq!(config.kept, [(resolved, dns), (Ipv4Addr::new(10, 210, 1, 1), dns)].into());
    }

    #[test]
    fn port_of_another_process_is_refused_unless_it_is_the_task() {
        let mut cluster = Cluster::new();
        cluster.listening.ports.insert((Protocol::Tcp, 8080));
        cluster.endpoints.push(web(2, "10.210.2.2/24"));
        assert_eq!(cluster.config().unpublished, [((Protocol::Tcp, 8080), Unpublished::InUse)].into());
        let ports = json!([{ "published": 8080, "target": 8080 }]);
        cluster.endpoints.push(endpoint(1, "own", "10.130.0.1/24", ports));
        assert_eq!(cluster.tasks(), ["10.130.0.1:8080", "10.210.2.2:80"]);
        cluster.endpoints.last_mut().unwrap().state = EndpointState::Disabled;
        assert_eq!(cluster.tasks(), ["10.210.2.2:80"], "it is about to stop");
    }
}
