//! Encryption between containers, as soon as an overlay network wants it and the tunnels have none: a WireGuard device inside the tunnel.
//!
//! Each node creates the device, and publishes its key. The route to another node moves there when that one has answered through it, so no
//! packet is lost. Until then, containers of a network that wants encryption send nothing to that node. A route never moves back: only
//! `--cleanup` removes the device.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use gossipd::record::NodeId;
use gossipd_core::reserved::{CAN_ENCRYPT_LABEL, ENCRYPTS_LABEL, INNER_KEY_LABEL};

use super::config::{Remote, SECURE};
use super::worker::Worker;
use super::{told, veths, wireguard};
use crate::cluster::SharedTables;
use crate::host::routes;
use crate::host::tools::LastError;
use crate::model::net::Subnet;

pub(super) struct SecureLink {
    /// This machine could have the device.
    is_possible: bool,
    /// The public key of the device, if it is there.
    key: Option<String>,
    /// The subnets of nodes that have answered through it.
    pub(super) answered: BTreeSet<Subnet>,
    /// Where the last process has routes through it, until the first pass takes them. Those nodes have answered.
    routed: BTreeSet<Ipv4Addr>,
    /// The keys of the nodes that have not answered.
    awaited: BTreeSet<String>,
    /// Lists the keys that have answered.
    handshakes: Worker<(), BTreeSet<String>>,
    /// Its result, until a pass takes it.
    heard: BTreeSet<String>,
    last_error: LastError,
}

impl SecureLink {
    /// `is_encrypted`: the tunnels are.
    pub(super) fn new(is_encrypted: bool) -> Self {
        let is_possible = !is_encrypted && wireguard::is_possible();
        let mut of_answers = LastError::default();
        Self {
            is_possible,
            key: None,
            routed: routes::destinations(SECURE),
            answered: BTreeSet::new(),
            awaited: BTreeSet::new(),
            handshakes: Worker::new(move |()| of_answers.take(wireguard::answered()).unwrap_or_default()),
            heard: BTreeSet::new(),
            last_error: LastError::default(),
        }
    }

    pub(super) const fn exists(&self) -> bool {
        self.key.is_some()
    }

    /// Creates the device if a network wants encryption, and again if it was deleted.
    pub(super) fn update(&mut self, tables: &SharedTables, keys: &mut wireguard::Keys) {
        let is_wanted = || {
            let tables = tables.snapshot();
            let of_services = tables.services.all().flat_map(|service| service.spec.membership.networks());
            tables.are_encrypted(tables.overlays.all().map(|network| network.id.as_str()).chain(of_services))
        };
        // An earlier process may have created the device.
        let is_left = || veths::interfaces().contains(SECURE);
        if self.is_possible && (self.exists() || is_wanted() || is_left()) {
            let created = keys.ensure(SECURE, || told(tables, INNER_KEY_LABEL)).map(|key| self.key = Some(key));
            // Published ports do not depend on it.
            self.last_error.record(&created);
        }
    }

    /// What the endpoint of this node's subnet says about it. `has_all`: all running nodes have answered.
    pub(super) fn labels(&self, tables: &SharedTables, me: NodeId, has_all: bool) -> BTreeMap<String, String> {
        let is_told = || tables.snapshot().nodes_with(&[ENCRYPTS_LABEL]).contains(&me);
        let encrypts = self.exists() && (has_all || is_told());
        let flags = [(CAN_ENCRYPT_LABEL, self.is_possible), (ENCRYPTS_LABEL, encrypts)];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(label, _)| (label, true.to_string()));
        flags.chain(self.key.clone().map(|key| (INNER_KEY_LABEL, key))).map(|(a, b)| (a.to_owned(), b)).collect()
    }

    /// Returns when a list of the answers is there: whether a further node has answered. The future may be dropped.
    pub(super) async fn next(&mut self) -> bool {
        self.heard = self.handshakes.next().await;
        !self.heard.is_disjoint(&self.awaited)
    }

    /// Notes which nodes have answered, and orders another list while one has not.
    pub(super) fn find_answers(&mut self, remotes: &BTreeMap<Subnet, Remote>) {
        let keys: Vec<_> =
            remotes.iter().filter_map(|(subnet, remote)| Some((*subnet, remote.inner_key.as_ref()?))).collect();
        self.answered.retain(|subnet| keys.iter().any(|(other, _)| other == subnet));
        let (heard, routed) = (std::mem::take(&mut self.heard), std::mem::take(&mut self.routed));
        let answered = keys.iter().filter(|(subnet, key)| heard.contains(*key) || routed.contains(&subnet.tunnel()));
        self.answered.extend(answered.map(|(subnet, _)| *subnet));
        let silent = keys.into_iter().filter(|(subnet, _)| !self.answered.contains(subnet));
        self.awaited = silent.map(|(_, key)| key.clone()).collect();
        if !self.awaited.is_empty() {
            self.handshakes.order(());
        }
    }
}
