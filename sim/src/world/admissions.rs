//! Stands in for the daemon's `agent::security::admissions`, and for the operator who admits the nodes that `gossipctl status` names.
//!
//! A *stranger* has joined through a manager that was removed before. The world knows strangers from its own events, and checks that they
//! get nothing until the operator has admitted them.

use std::collections::BTreeMap;

use gossipd::driver::Witness;
use gossipd::node::{Node, Roll};
use gossipd::record::spec::{SpecValue, Subject};
use gossipd::record::{NodeId, Role};
use gossipd::wire::certificate::ca_tag;

use super::World;
use super::host::HostId;
use super::rare_states::Rare;
use crate::checks::{Rule, maybe_entry};

/// The operator admits a node so long after a manager has begun to name it.
const OPERATOR_US: u64 = 3_000_000;

/// The removal of a manager.
#[derive(Debug, Clone, Copy)]
struct Removal {
    by: NodeId,
    /// The CA of the rotation that it has begun.
    ca: usize,
    /// The wall clock of its signer.
    unix_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Admissions {
    /// The next new node reaches only this manager, and joins as a manager.
    next_through: Option<HostId>,
    removals: BTreeMap<NodeId, Removal>,
    /// With the removal of the manager that has admitted them.
    strangers: BTreeMap<NodeId, Removal>,
    /// Since when a manager names these nodes.
    named_us: BTreeMap<NodeId, u64>,
}

impl World {
    fn with_witness<T>(
        &mut self,
        host: HostId,
        work: impl FnOnce(&mut Witness, &Node, gossipd::node::Now) -> T,
    ) -> Option<T> {
        let mut witness = std::mem::take(&mut self.host_mut(host).trust.witness);
        let now = self.host(host).now(self.now_us());
        let result = self.node(host).map(|node| work(&mut witness, node, now));
        self.host_mut(host).trust.witness = witness;
        result
    }

    pub(super) fn start_witness(&mut self, host: HostId) {
        if self.promises.are_judged() {
            self.with_witness(host, |witness, node, _| *witness = Witness::at_start(node));
        }
    }

    pub(super) const fn admit_next_through(&mut self, host: HostId) {
        self.admissions.next_through = Some(host);
    }

    /// The manager through which a new node joins.
    pub(super) fn choose_issuer(&mut self, joiner: HostId) -> Option<HostId> {
        let chosen =
            self.admissions.next_through.take().filter(|host| self.is_running(*host) && self.host(*host).is_manager());
        if chosen.is_some() {
            self.set_manager(joiner);
        }
        chosen.or_else(|| self.running().find(|other| self.host(*other).is_manager()))
    }

    /// A new node has got its certificate, from `issuer` or from the plan.
    pub(super) fn note_new_node(&mut self, joiner: HostId, issuer: Option<HostId>) {
        let id = self.node_id(joiner);
        if self.cluster.has_several_cas() {
            self.oracle.specs.doubt(id);
        }
        let Some(issuer) = issuer.filter(|_| self.promises.are_judged()) else { return };
        // Until the removal is on the disk of its signer, it has not happened.
        let is_made = self.oracle.specs.is_removed(self.node_id(issuer));
        let removal = self.admissions.removals.get(&self.node_id(issuer)).copied().filter(|_| is_made);
        // A manager that has not heard of the removal cannot tell a node whose clock is behind from one that has joined before.
        let joined_ms = self.host(joiner).now(self.now_us()).unix_ms;
        if let Some(removal) = removal
            .filter(|removal| joined_ms > removal.unix_ms && !self.host(joiner).trust.trusted.contains(&removal.ca))
        {
            self.admissions.strangers.insert(id, removal);
            self.reach(Rare::Stranger);
        }
        self.with_witness(issuer, |witness, _, now| witness.admit(id, now));
        self.sign_admissions(issuer);
    }

    /// The deadline of the first step of a rotation to `ca`. `former`: the change that takes the rights of a manager with it.
    pub(super) fn begin_roll(&mut self, host: HostId, ca: usize, former: Option<(Subject, &SpecValue)>) -> Option<u64> {
        let former =
            former.and_then(|(subject, value)| if let Subject::Node(id) = subject { Some((id, value)) } else { None });
        if let Some((id, SpecValue::Removed)) = former {
            let removal = Removal { by: self.node_id(host), ca, unix_ms: self.host(host).now(self.now_us()).unix_ms };
            self.admissions.removals.entry(id).or_insert(removal);
        }

        let (known, has_roll) =
            self.node(host).map(|node| (node.possible_members(), node.rolls().iter().any(Roll::is_complete)))?;
        for id in self.hosts().filter(|other| *other != host).map(|other| self.node_id(other)).collect::<Vec<_>>() {
            if !known.contains(&id) {
                self.oracle.specs.doubt(id);
            } else if !has_roll && self.admissions.strangers.get(&id).is_some_and(|removal| removal.ca != ca) {
                // This manager has not heard of the first removal, and knew the node before its own.
                self.admissions.strangers.remove(&id);
            }
        }
        self.with_witness(host, |witness, node, now| witness.begin_rotation(node, now, former.map(|(id, _)| id)))?
    }

    /// The latest CA under which the daemon on `host` can sign for nodes.
    fn ca_of_roll(&self, host: HostId) -> Option<usize> {
        let roll = self.node(host)?.rolls().last()?;
        let is_new = |ca: &usize| roll.is_new_ca(ca_tag(self.cluster.ca_numbered(*ca).certificate()));
        let trust = &self.host(host).trust;
        trust.ca_keys.iter().copied().rfind(is_new).filter(|_| self.host(host).is_manager())
    }

    /// A manager follows its member list, and signs what the roll lacks.
    pub(super) fn sign_admissions(&mut self, host: HostId) {
        if !self.host(host).is_manager() || self.host(host).is_paused() {
            return;
        }
        let changes = self.with_witness(host, |witness, node, now| witness.review(node, now)).unwrap_or_default();
        // The daemon waits until its last entries are stored.
        let can_store = !self.disks.is_troubled(host) && !self.disks.is_behind(host);
        let Some(ca) = self.ca_of_roll(host).filter(|_| can_store && !changes.is_empty()) else { return };
        let signer = self.host(host);
        let credential = self.cluster.ca_numbered(ca).credential(signer.node_id(), Role::Manager, signer.role_set_at());
        // One at a time: registers of one call share their timestamp, by which the oracle knows an entry.
        for change in changes {
            // The next look tries again.
            let _ = self.change_specs_as(host, Some(credential.clone()), vec![change], false);
        }
    }

    /// The operator runs `gossipctl join` with a token on each node that a manager has named for a while.
    pub(super) fn admit_named_nodes(&mut self) {
        let can_admit = |host: &HostId| {
            self.ca_of_roll(*host).is_some()
                && !self.host(*host).is_paused()
                && !self.oracle.specs.is_removed(self.node_id(*host))
        };
        let mut named = BTreeMap::new();
        for (manager, node) in self.running().filter(can_admit).filter_map(|host| Some((host, self.node(host)?))) {
            let ids = self.running().map(|host| self.node_id(host));
            for id in ids.filter(|id| !node.is_admitted(*id) && node.removal(*id).is_none()) {
                named.entry(id).or_insert_with(Vec::new).push(manager);
            }
        }

        let now_us = self.now_us();
        self.admissions.named_us.retain(|id, _| named.contains_key(id));
        for (id, managers) in named {
            if now_us >= *self.admissions.named_us.entry(id).or_insert(now_us) + OPERATOR_US {
                self.reach(Rare::OperatorAdmits);
                self.admissions.strangers.remove(&id);
                for manager in managers {
                    self.with_witness(manager, |witness, _, now| witness.admit(id, now));
                }
            }
        }
    }

    /// A stranger has no key and no certificate of the new CA, and the manager that has made the removal obeys none of its entries.
    pub(super) fn judge_strangers(&mut self) {
        for host in self.hosts() {
            let id = self.node_id(host);
            let Some(&Removal { by, ca, .. }) = self.admissions.strangers.get(&id) else { continue };
            // The removal may be void.
            if self.oracle.specs.was_demoted(by) {
                continue;
            }
            let trust = &self.host(host).trust;
            let has_new_ca = trust.in_use == ca
                || trust.ca_keys.contains(&ca)
                || trust.reserve.is_some_and(|reserve| reserve.ca == ca);
            self.checks.check(Rule::Told, !has_new_ca, || {
                format!("{host} has joined through a removed manager, and has a key or a certificate of CA {ca}")
            });

            let remover =
                self.running().find(|other| self.node_id(*other) == by).and_then(|remover| self.node(remover));
            let is_waiting = |node: &&Node| {
                node.authorities().change.is_some()
                    && self.cluster.latest_ca() == ca
                    && node.rolls().iter().all(Roll::is_complete)
                    && node.authorities().trusted.last().and_then(|latest| self.cluster.number_of(latest)) == Some(ca)
            };
            let entries = remover.filter(is_waiting).map(Node::specs).unwrap_or_default();
            let since = entries.iter().find(|entry| matches!(entry.value, SpecValue::Ca(_))).map(|step| step.timestamp);
            let obeyed = entries
                .iter()
                .find(|entry| entry.timestamp.signer == id && Some(entry.timestamp) > since && !entry.is_own_pause());
            self.checks.check(Rule::Told, obeyed.is_none(), || {
                format!(
                    "{host} has joined through a removed manager, and {} is in force",
                    maybe_entry(obeyed.map(|entry| &**entry))
                )
            });
        }
    }
}
