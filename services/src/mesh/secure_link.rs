//! Encryption without `--encrypted`: a WireGuard device inside the tunnel, and for packets with the address of a client a VXLAN inside that.
//!
//! This module creates the device, gathers the facts of each [pair](super::pair), and says what this node publishes. Only `--cleanup` and
//! a reboot remove the device. While the path to a node is plain, containers of a network that demands encryption send nothing to it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::path::PathBuf;

use anyhow::Result;
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::{
    BLOCKED_LABEL, CAN_ENCRYPT_LABEL, ENCRYPTS_LABEL, INNER_KEY_LABEL, OFFER_LABEL, SEALED_LABEL, Sealed, TunnelOffer,
};

use super::config::{CLIENTS, Encryption, NetworkConfig, SECURE};
use super::kernel::Kernel;
use super::keys::Keys;
use super::links::Mtus;
use super::pair::{Pair, Path, Paths, Side};
use super::trials::{Packet, Trials};
use super::wanted::Inputs;
use super::{narrow_rules, told, veths, wireguard};
use crate::args::AgentArgs;
use crate::cluster::SharedTables;
use crate::host::files::write_file;
use crate::host::routes;
use crate::host::tools::LastError;
use crate::model::net::Subnet;

/// In the state directory: the ids of the nodes to which both paths are encrypted. So nothing is plain after a boot, not even until a probe.
pub(super) const FILE: &str = "encrypted-peers.json";
/// After a boot, gossipd may not list a node for a long time. Such nodes are remembered up to this number.
const PEERS_MAX: usize = 4_096;

pub(super) struct SecureLink {
    /// None: the agent has `--encrypted`.
    offer: Option<TunnelOffer>,
    /// Why this machine cannot have the device.
    obstacle: Option<TunnelOffer>,
    is_off: bool,
    is_demanded: bool,
    /// The public key of the device, if it is there.
    key: Option<String>,
    /// The paths through which a probe has passed.
    passed: BTreeMap<NodeId, Paths>,
    /// Where the last process has routes through the device, until the first decision takes them.
    routed: Option<BTreeSet<Ipv4Addr>>,
    trials: Trials,
    /// It knows the ports.
    ports: NetworkConfig,
    file: PathBuf,
    /// What the file contains.
    stored: BTreeSet<NodeId>,
    device_error: LastError,
    store_error: LastError,
}

/// Why this machine cannot have the devices. `ports`: a configuration with the port of the tunnels.
fn obstacle(ports: &NetworkConfig) -> Option<TunnelOffer> {
    let is_taken = |(link, port): (&str, u16)| {
        !veths::interfaces().contains(link) && UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).is_err()
    };
    if !wireguard::is_possible() {
        return Some(TunnelOffer::Unavailable);
    }
    let needed = [(SECURE, ports.secure_port()), (CLIENTS, ports.clients_port())];
    needed.into_iter().any(is_taken).then_some(TunnelOffer::PortInUse)
}

impl SecureLink {
    pub(super) fn new(args: &AgentArgs) -> Self {
        let ports = NetworkConfig { data_path_port: args.data_path_port, ..NetworkConfig::default() };
        let file = args.state_dir.join(FILE);
        // Without the file, each path needs another probe.
        let stored = fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self {
            offer: (!args.encrypted).then_some(TunnelOffer::Off),
            obstacle: if args.encrypted { None } else { obstacle(&ports) },
            is_off: args.plain_tunnels,
            is_demanded: false,
            key: None,
            passed: BTreeMap::new(),
            routed: Some(routes::destinations(SECURE)),
            trials: Trials::default(),
            ports,
            file,
            stored,
            device_error: LastError::default(),
            store_error: LastError::default(),
        }
    }

    pub(super) const fn exists(&self) -> bool {
        self.key.is_some()
    }

    /// Creates the device if it is wanted, and again if it was deleted.
    pub(super) fn update(&mut self, tables: &SharedTables, me: NodeId, keys: &mut Keys, kernel: &Kernel) {
        if self.offer.is_none() {
            return;
        }
        let told_offer = told(tables, OFFER_LABEL).as_deref().map(TunnelOffer::of_word);
        if self.routed.is_some() && told_offer.is_none() {
            // Version 0.11.0 has run in between, or the node is new.
            self.stored.clear();
        }
        self.is_demanded = {
            let tables = tables.snapshot();
            let of_services = tables.services.all().flat_map(|service| service.spec.membership.networks());
            tables.are_encrypted(tables.overlays.all().map(|network| network.id.as_str()).chain(of_services))
        };

        // An earlier process may have created the device.
        let is_wanted = !self.is_off || self.is_demanded || self.exists() || veths::interfaces().contains(SECURE);
        if self.obstacle.is_none() && is_wanted {
            let created = keys.ensure(SECURE, me, || told(tables, INNER_KEY_LABEL)).map(|key| self.key = Some(key));
            // Published ports do not depend on it.
            self.device_error.record(&created);
        }

        // A node that encrypts already goes on: a change of its firewall must not expose its traffic.
        let is_held = kernel.narrow_table().is_some() && !told_offer.is_some_and(TunnelOffer::is_on);
        let is_small = kernel.mtus().map_or(told_offer == Some(TunnelOffer::SmallMtu), |mtus| !mtus.fit_clients());
        self.offer = Some(match self.obstacle {
            _ if self.is_off => TunnelOffer::Off,
            Some(obstacle) => obstacle,
            None if !self.exists() => TunnelOffer::Unavailable,
            None if is_small => TunnelOffer::SmallMtu,
            None if is_held => TunnelOffer::Unavailable,
            None if wireguard::is_in_userspace(SECURE).unwrap_or(false) => TunnelOffer::Userspace,
            None => TunnelOffer::Kernel,
        });
    }

    /// What the endpoint of this node's subnet says about encryption. It signs only what the kernel has.
    pub(super) fn labels(&self, tables: &SharedTables, kernel: &Kernel) -> BTreeMap<String, String> {
        let Some(offer) = self.offer else { return BTreeMap::new() };
        let signed = told(tables, SEALED_LABEL).as_deref().map(Sealed::parse).unwrap_or_default();
        let sealed = match kernel.applied() {
            Some(config) => {
                let subnets = config.encryption.sealed.iter().map(|subnet| subnet.gateway());
                subnets.filter(|subnet| kernel.has_all_links() || signed.has(*subnet)).collect()
            }
            None => signed,
        };
        let has_all = kernel.applied().is_some_and(|config| config.has_secure_link && !config.waits_for_answers());
        let stays = (offer.is_on() || self.is_demanded) && told(tables, ENCRYPTS_LABEL).is_some();
        let is_held = offer == TunnelOffer::Unavailable && self.exists();
        let blockage = if is_held { kernel.narrow_table().map(narrow_rules::blockage) } else { kernel.blockage() };
        let flag = |is_set: bool| is_set.then(|| true.to_string());
        let labels = [
            (OFFER_LABEL, Some(offer.word().to_owned())),
            (CAN_ENCRYPT_LABEL, flag(self.obstacle.is_none())),
            (INNER_KEY_LABEL, self.key.clone()),
            (ENCRYPTS_LABEL, flag(self.exists() && (has_all || stays))),
            (SEALED_LABEL, Some(sealed.to_string()).filter(|text| !text.is_empty())),
            (BLOCKED_LABEL, blockage),
        ];
        labels.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?))).collect()
    }

    /// Decides each pair. Returns the subnets whose routes lead into the device, and all else.
    pub(super) fn decide(
        &mut self,
        inputs: &Inputs<'_>,
        subnets: &BTreeMap<NodeId, Subnet>,
        mtus: Option<Mtus>,
    ) -> (BTreeSet<Subnet>, Encryption) {
        let is_offered = self.offer.is_some_and(TunnelOffer::is_on);
        let mut encryption = Encryption { is_offered, is_demanded: self.is_demanded, ..Encryption::default() };
        let mut secured = BTreeSet::new();
        let Some(own_subnet) = subnets.get(&inputs.me) else { return (secured, encryption) };
        let routed = self.routed.take();
        if routed.is_some() {
            self.passed = self.stored.iter().map(|node| (*node, Paths::BOTH)).collect();
        }

        let mut trials = BTreeMap::new();
        let (own, own_sealed) = inputs.side(inputs.me);
        for (node, subnet) in inputs.peers(subnets) {
            let own = Side { has_signed: own_sealed.has(subnet.gateway()), ..own };
            let (peer, sealed) = inputs.side(node);
            let peer = Side { has_signed: sealed.has(own_subnet.gateway()), ..peer };
            let mut passed = self.passed.get(&node).copied().unwrap_or_default();
            if let Some(routed) = &routed {
                passed.containers |= own.has_signed || routed.contains(&subnet.tunnel());
                passed.clients |= own.has_signed;
            }

            let decision = Pair { own, peer, is_demanded: self.is_demanded, passed }.decide();
            self.passed.insert(node, decision.encrypts);
            secured.extend(decision.encrypts.containers.then_some(subnet));
            encryption.clients.extend(decision.encrypts.clients.then_some(subnet));
            encryption.sealed.extend(decision.signs.then_some(subnet));
            encryption.refused.extend(decision.refuses_plain.then_some(subnet));
            let Some(mtus) = mtus else { continue };
            let probed = [(Path::Containers, decision.probes.containers), (Path::Clients, decision.probes.clients)];
            for (path, _) in probed.into_iter().filter(|(_, is_probed)| *is_probed) {
                trials.insert((node, path), self.packet(path, *own_subnet, subnet, mtus));
            }
        }
        self.trials.set(trials);

        let has_room = self.passed.len() <= PEERS_MAX;
        self.passed
            .retain(|node, _| inputs.members.get(*node).map_or(has_room, |member| member.status != Status::Left));
        let stored = self.store();
        self.store_error.record(&stored);
        (secured, encryption)
    }

    /// Sends the probes that are due. Returns whether a further one has passed.
    pub(super) fn probe(&mut self) -> bool {
        let passed = self.trials.take_passed();
        for (node, path) in &passed {
            let paths = self.passed.entry(*node).or_default();
            match path {
                Path::Containers => paths.containers = true,
                Path::Clients => paths.clients = true,
            }
        }
        self.trials.send();
        !passed.is_empty()
    }

    fn packet(&self, path: Path, own: Subnet, peer: Subnet, mtus: Mtus) -> Packet {
        let (link, to, bytes) = match path {
            // Such a network has no other way, so a path that loses large packets is better than none.
            Path::Containers if self.is_demanded => (SECURE, peer.gateway(), 0),
            Path::Containers => (SECURE, peer.gateway(), mtus.containers()),
            // The device has a neighbour for this address only.
            Path::Clients => (CLIENTS, peer.tunnel(), mtus.clients()),
        };
        let to = SocketAddrV4::new(to, self.ports.probe_port());
        Packet { link, from: own.gateway(), to, bytes: usize::try_from(bytes).unwrap_or_default() }
    }

    fn store(&mut self) -> Result<()> {
        let encrypted = self.passed.iter().filter(|(_, paths)| **paths == Paths::BOTH).map(|(node, _)| *node).collect();
        if self.stored != encrypted {
            write_file(&self.file, &serde_json::to_vec(&encrypted)?)?;
            self.stored = encrypted;
        }
        Ok(())
    }
}
