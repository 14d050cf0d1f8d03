//! The network configuration of this machine, as plain data.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use gossipd::record::NodeId;
use gossipd::record::network::Cidr;
use gossipd_core::reserved;

use super::addresses::Addresses;
use crate::model::net::{PublishedPort, Subnet};

/// The name of the nftables tables for containers.
pub(crate) const TABLE: &str = "gossipd_services";
/// The bridge for the tasks of this node.
pub(crate) const BRIDGE: &str = reserved::BRIDGE_LINK;
/// The tunnel device.
pub(crate) const TUNNEL: &str = reserved::TUNNEL_LINK;
/// The device for packets between containers, without `--encrypted`: WireGuard inside the tunnel.
pub(crate) const SECURE: &str = reserved::SECURE_LINK;
/// The device for packets with the address of a client, inside the WireGuard device: that one refuses them.
pub(crate) const CLIENTS: &str = reserved::CLIENTS_LINK;
/// The devices of this agent, as a list of nftables.
pub(super) const OWN_LINKS: &str = "{ \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" }";
/// The devices through which packets go to containers of other nodes.
pub(super) const TUNNELS: &str = "{ \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" }";

/// The tasks behind a published port, or behind a virtual address: then the port is 0, and stands for each one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Backends {
    /// Tasks that take traffic.
    pub(crate) all: BTreeSet<SocketAddr>,
    /// The tasks that get new connections to this node, each with its share: the nearest ones, if the service prefers them.
    pub(crate) near: BTreeMap<SocketAddr, u16>,
    /// The tasks that take traffic and run on this node.
    pub(crate) local: BTreeSet<SocketAddr>,
    pub(crate) is_sticky: bool,
    /// An address of this node has the published port only if it is in a subnet of each of these lists.
    pub(crate) subnets: BTreeSet<Vec<Cidr>>,
}

impl Backends {
    /// Whether an address of this node has the published port.
    pub(crate) fn answer_at(&self, address: IpAddr) -> bool {
        self.subnets.iter().all(|subnets| subnets.iter().any(|subnet| subnet.contains(address)))
    }
}

/// Why a published port does not lead to its tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpublished {
    /// The node could no longer be reached.
    Reserved,
    /// Another process of this machine listens on it, on all addresses.
    InUse,
}

/// The place of a node in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) subnet: Subnet,
    /// The address of its end of the tunnels.
    pub(crate) address: IpAddr,
}

/// The other end of a tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remote {
    pub(crate) address: IpAddr,
    /// The public key of its WireGuard device; none: the tunnel is not encrypted.
    pub(crate) key: Option<String>,
    /// The public key of its device [`SECURE`].
    pub(crate) inner_key: Option<String>,
    /// Its agent sends replies to a client's address back through the node that the client has asked ([`return_path`](crate::mesh::return_path)).
    pub(crate) keeps_clients: bool,
}

/// The overlay networks of a container of this node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(super) networks: BTreeSet<String>,
    /// Only containers that share one with it reach it.
    pub(super) is_separated: bool,
    /// The container reaches nothing outside of its networks.
    pub(super) is_internal: bool,
    /// One of its networks wants encryption.
    pub(super) is_encrypted: bool,
}

/// The containers of the cluster, as far as this node has to know them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Separation {
    /// The containers of this node.
    pub(super) own: BTreeMap<Ipv4Addr, Group>,
    /// The containers of all nodes, in each network that a container of this node is in.
    pub(super) networks: BTreeMap<String, Addresses>,
    /// The containers of all nodes that only containers of their networks reach.
    pub(super) separated: Addresses,
}

impl Separation {
    /// The separated containers of this node.
    pub(super) fn guarded(&self) -> impl Iterator<Item = (&Ipv4Addr, &Group)> {
        self.own.iter().filter(|(_, group)| group.is_separated)
    }
}

/// What follows from the decisions for all [pairs](super::pair), beside [`NetworkConfig::secured`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Encryption {
    /// This node encrypts by default.
    pub(super) is_offered: bool,
    /// An overlay network has the option `encrypted`.
    pub(super) is_demanded: bool,
    /// The subnets of the nodes to which packets of clients go through [`CLIENTS`].
    pub(super) clients: BTreeSet<Subnet>,
    /// Those to which this node sends no plain traffic.
    pub(super) sealed: BTreeSet<Subnet>,
    /// Those from which it takes none.
    pub(super) refused: BTreeSet<Subnet>,
}

/// The network configuration of this machine.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NetworkConfig {
    /// None: this node has no subnet yet.
    pub(crate) own: Option<Place>,
    pub(crate) is_encrypted: bool,
    /// Whether this node has the devices [`SECURE`] and [`CLIENTS`] inside its tunnel.
    pub(crate) has_secure_link: bool,
    /// The subnets of running nodes that could have such a link, too.
    pub(crate) securable: BTreeSet<Subnet>,
    /// The subnets to which [`SECURE`] leads: their nodes have answered there.
    pub(crate) secured: BTreeSet<Subnet>,
    pub(crate) encryption: Encryption,
    /// UDP port of the tunnels.
    pub(crate) data_path_port: u16,
    /// The network identifier of the tunnels.
    pub(crate) vxlan_id: u32,
    /// The addresses from which the tunnel takes packets.
    pub(crate) members: BTreeSet<IpAddr>,
    /// The smallest MTU that an overlay network has as its option. It says what the network between the nodes carries, so it holds for all.
    pub(crate) mtu_max: Option<u64>,
    /// The other nodes' subnets, and their tunnel endpoints.
    pub(crate) remotes: BTreeMap<Subnet, Remote>,
    /// Nodes without a tunnel to this one: only one of both encrypts.
    pub(crate) mismatched: BTreeSet<NodeId>,
    /// The data-path addresses of all nodes.
    pub(crate) nodes: BTreeSet<IpAddr>,
    /// All IPv4 addresses of all nodes.
    pub(crate) hosts: BTreeSet<Ipv4Addr>,
    /// The tasks behind each published port. Configurations share those that stay, which makes copies and comparisons cheap.
    pub(crate) published: BTreeMap<PublishedPort, Arc<Backends>>,
    /// The tasks behind each virtual address. There may be none.
    pub(crate) services: BTreeMap<Ipv4Addr, Arc<Backends>>,
    /// Which containers reach each other.
    pub(crate) separation: Separation,
    /// Whether a Docker Engine has tasks of this node.
    pub(crate) has_containers: bool,
    /// This machine, and the containers of its other bridges, get names at the address of the bridge: no other name server listens there.
    pub(crate) has_names_for_host: bool,
    /// The firewall of the operator names the former address of the name server, so the queries still go there.
    pub(crate) keeps_former_names_address: bool,
    /// Docker leaves all ports of containers open, so they depend on [the rules of the agent](super::unpublished).
    pub(crate) guards_ports: bool,
    /// Tasks on nodes that are down.
    pub(crate) lost: BTreeSet<SocketAddr>,
    /// Tasks on silent machines that are not down yet.
    pub(crate) silent: BTreeSet<SocketAddr>,
    /// Published ports that do not lead to their tasks on this node.
    pub(crate) unpublished: BTreeMap<PublishedPort, Unpublished>,
    /// Addresses of this node whose published ports stay with other processes.
    pub(crate) kept: BTreeSet<(Ipv4Addr, PublishedPort)>,
}

impl NetworkConfig {
    /// UDP port inside the encrypted tunnel, for packets with the address of a client.
    pub(super) const fn clients_port(&self) -> u16 {
        self.data_path_port ^ 1
    }

    /// UDP port of [`SECURE`], inside the tunnel.
    pub(super) const fn secure_port(&self) -> u16 {
        self.data_path_port ^ 2
    }

    /// UDP port of the bridge that refuses [probes](crate::mesh::probes).
    pub(super) const fn probe_port(&self) -> u16 {
        self.data_path_port ^ 3
    }

    /// The devices inside the tunnel, from the outermost on: each as the device through which its packets come, and their UDP port.
    pub(super) fn inner_ports(&self) -> Vec<(&'static str, u16)> {
        match (self.is_encrypted, self.has_secure_link) {
            (true, _) => vec![(TUNNEL, self.clients_port())],
            (false, true) => vec![(TUNNEL, self.secure_port()), (SECURE, self.clients_port())],
            (false, false) => Vec::new(),
        }
    }

    /// Whether the devices of this node stay as they are, and with them its rules among those of `iptables`.
    pub(super) fn has_devices_of(&self, other: &Self) -> bool {
        self.own == other.own && self.tunnels() == other.tunnels()
    }

    /// Whether links and routes stay as they are. A task that starts or stops changes none.
    pub(super) fn has_links_of(&self, other: &Self) -> bool {
        self.own == other.own
            && self.remotes == other.remotes
            && self.has_secure_link == other.has_secure_link
            && self.secured == other.secured
            && self.encryption.clients == other.encryption.clients
            && self.encryption.is_offered == other.encryption.is_offered
            && self.encryption.is_demanded == other.encryption.is_demanded
            && self.mtu_max == other.mtu_max
    }

    /// Whether the tables of nftables differ at most in the tasks behind ports and services, and in the members of networks.
    pub(super) fn differs_only_in_tasks(&self, other: &Self) -> bool {
        let Self {
            published: _,
            services: _,
            lost: _,
            silent: _,
            unpublished: _,
            separation: Separation { own: containers, networks, separated: _ },
            own,
            is_encrypted,
            has_secure_link,
            securable,
            secured,
            encryption,
            data_path_port,
            vxlan_id,
            members,
            mtu_max,
            remotes,
            mismatched,
            nodes,
            hosts,
            has_containers,
            has_names_for_host,
            keeps_former_names_address,
            guards_ports,
            kept,
        } = self;
        (*containers == other.separation.own && networks.keys().eq(other.separation.networks.keys()))
            && (*own, *data_path_port, *mtu_max) == (other.own, other.data_path_port, other.mtu_max)
            && (*vxlan_id, members, encryption) == (other.vxlan_id, &other.members, &other.encryption)
            && (*is_encrypted, *has_secure_link) == (other.is_encrypted, other.has_secure_link)
            && (securable, secured, remotes) == (&other.securable, &other.secured, &other.remotes)
            && (mismatched, nodes, hosts, kept) == (&other.mismatched, &other.nodes, &other.hosts, &other.kept)
            && (*has_containers, *has_names_for_host) == (other.has_containers, other.has_names_for_host)
            && (*keeps_former_names_address, *guards_ports) == (other.keeps_former_names_address, other.guards_ports)
    }

    /// This configuration without the ports, services and addresses of tasks that another configuration has, too.
    pub(super) fn without_tasks_of(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        rest.published = differing(&self.published, &other.published);
        rest.services = differing(&self.services, &other.services);
        rest.separation.separated = self.separation.separated.without(&other.separation.separated);
        for (network, members) in &mut rest.separation.networks {
            if let Some(others) = other.separation.networks.get(network) {
                *members = members.without(others);
            }
        }
        rest
    }

    /// The devices through which packets of other nodes come.
    pub(super) const fn tunnels(&self) -> &'static [&'static str] {
        match (self.is_encrypted, self.has_secure_link) {
            (true, _) => &[TUNNEL, CLIENTS],
            (false, true) => &[SECURE, CLIENTS, TUNNEL],
            (false, false) => &[TUNNEL],
        }
    }

    /// Whether a node has not answered on [`SECURE`] yet.
    pub(super) fn waits_for_answers(&self) -> bool {
        !self.securable.is_subset(&self.secured)
    }

    /// Whether packets with the address of a client need marks, as they have another way to a node than those of containers. With
    /// [`SECURE`], they get them before the first route moves.
    pub(super) const fn separates_clients(&self) -> bool {
        self.is_encrypted || self.has_secure_link
    }

    /// The devices that carry packets with the address of a client. All are VXLANs.
    pub(super) const fn clients_links(&self) -> &'static [&'static str] {
        match (self.is_encrypted, self.has_secure_link) {
            (true, _) => &[CLIENTS],
            (false, true) => &[TUNNEL, CLIENTS],
            (false, false) => &[TUNNEL],
        }
    }

    /// The one of them that leads to the node with a subnet.
    pub(super) fn clients_link(&self, subnet: Subnet) -> &'static str {
        if self.is_encrypted || self.encryption.clients.contains(&subnet) { CLIENTS } else { TUNNEL }
    }

    /// The subnets of all nodes.
    pub(super) fn subnets(&self) -> impl Iterator<Item = Subnet> {
        self.remotes.keys().copied().chain(self.subnet())
    }

    /// The subnet of this node.
    pub(super) fn subnet(&self) -> Option<Subnet> {
        self.own.map(|own| own.subnet)
    }
}

/// The entries of a map that another map lacks, or has with another value.
pub(super) fn differing<K: Ord + Copy, V: Eq + Clone>(map: &BTreeMap<K, V>, other: &BTreeMap<K, V>) -> BTreeMap<K, V> {
    let mut others = other.iter().peekable();
    let differs = |entry: &(&K, &V)| {
        while others.next_if(|(key, _)| *key < entry.0).is_some() {}
        others.peek() != Some(entry)
    };
    map.iter().filter(differs).map(|(key, value)| (*key, value.clone())).collect()
}
