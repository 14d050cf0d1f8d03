//! What was deleted stays deleted, for as long as a node has to remember it.
//!
//! A node is a *keeper* of a deletion if it has had the entry. So is a manager that has started later than another manager became a
//! keeper, and has then run undisturbed beside it. This follows from the course of the run alone, not from what the nodes store.
//!
//! A deletion whose keepers are all gone may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::spec::{Hlc, SpecEntry, SpecKey, Timestamp};
use gossipd::record::{NodeId, Role, Status};

use super::specs::AcceptedSpec;
use crate::world::World;
use crate::world::host::HostId;

/// Seconds in which a new manager gets the deletions of another one: longer than the time between two attempts.
const HANDOVER_S: u32 = 15;

/// The keepers of all deletions.
#[derive(Debug, Default)]
pub(in crate::world) struct DeletionOracle {
    /// Since when each keeper has a deletion, in virtual microseconds.
    keepers: BTreeMap<(Timestamp, NodeId), u64>,
    /// For how many seconds two managers have run undisturbed.
    undisturbed_s: BTreeMap<(HostId, HostId), u32>,
}

impl DeletionOracle {
    /// A node has lost what it had stored.
    pub(in crate::world) fn forget_keeper(&mut self, node: NodeId) {
        self.keepers.retain(|(_, keeper), _| *keeper != node);
    }
}

impl World {
    /// The running managers that no operator has demoted or removed.
    fn lasting_managers(&self) -> Vec<HostId> {
        let is_lasting = |host: &HostId| {
            self.host(*host).role() == Role::Manager && !self.oracle.specs.was_demoted(self.node_id(*host))
        };
        self.running().filter(is_lasting).collect()
    }

    fn keeper_since_us(&self, deletion: &SpecEntry, host: HostId) -> Option<u64> {
        self.oracle.deletions.keepers.get(&(deletion.timestamp, self.node_id(host))).copied()
    }

    /// Notes the new keepers. Call it once a second.
    pub(crate) fn follow_deletions(&mut self) {
        let deletions = self.oracle.specs.final_deletions();
        if deletions.is_empty() {
            return self.oracle.deletions.undisturbed_s.clear();
        }
        let (now_us, managers) = (self.now_us(), self.lasting_managers());
        let is_undisturbed = |(manager, other): &(HostId, HostId)| {
            self.is_healthy(*manager)
                && self.is_healthy(*other)
                && self.status(*manager, *other) == Some(Status::Ready)
                && self.net.is_sound_since(*manager, *other, now_us.saturating_sub(1_000_000))
        };
        let pairs = managers.iter().flat_map(|manager| managers.iter().map(|other| (*manager, *other)));
        let before = |pair| self.oracle.deletions.undisturbed_s.get(&pair).copied().unwrap_or_default();
        let undisturbed_s: BTreeMap<_, _> = pairs.filter(is_undisturbed).map(|pair| (pair, before(pair) + 1)).collect();
        for (deletion, host) in deletions.iter().flat_map(|deletion| managers.iter().map(move |host| (deletion, *host)))
        {
            let hands_over = |keeper: &HostId| {
                undisturbed_s.get(&(host, *keeper)).is_some_and(|seconds| *seconds >= HANDOVER_S)
                    && self.keeper_since_us(deletion, *keeper).is_some_and(|us| us <= self.host(host).started_us())
            };
            let node = self.node_id(host);
            if self.oracle.specs.has_had((host, node), deletion) || managers.iter().any(hands_over) {
                self.oracle.deletions.keepers.entry((deletion.timestamp, node)).or_insert(now_us);
            }
        }
        self.oracle.deletions.undisturbed_s = undisturbed_s;
    }

    /// A node must not take a value whose deletion it has had.
    pub(in crate::world) fn check_not_deleted(&mut self, host: HostId, value: &Arc<SpecEntry>) {
        let deletion = self.oracle.specs.final_deletion(&value.key());
        let unconfirmed = self.host(host).own_writes.signed.iter().filter_map(|(signed, _)| signed.entry().ok());
        let is_pending = |deletion: &SpecEntry| unconfirmed.into_iter().any(|own| own.timestamp == deletion.timestamp);
        if deletion.is_some_and(|deletion| {
            self.oracle.specs.has_had((host, self.node_id(host)), deletion) && !is_pending(deletion)
        }) {
            self.checks.stays_deleted(host, Some(&**value).filter(|value| !value.is_deletion()));
        }
    }

    /// Whether the node on `host` has had a deletion, and still trusts the CA under which it was signed.
    fn can_prove(&self, host: HostId, deletion: &SpecEntry) -> bool {
        let signed = self.oracle.specs.get(deletion.timestamp).map(AcceptedSpec::signed);
        self.oracle.specs.has_had((host, self.node_id(host)), deletion)
            && signed
                .zip(self.anchors(host))
                .is_some_and(|(signed, cas)| signed.proof(&cas, deletion.timestamp.signer).is_ok())
    }

    /// The node on `host` has joined with `peer`. A services agent acts from now on, so no value of the node's disk may be one
    /// whose deletion the peer has collected.
    pub(in crate::world) fn check_deletions_at_join(&mut self, host: HostId, peer: HostId) {
        for deletion in self.oracle.specs.final_deletions() {
            let (key, started_us) = (deletion.key(), self.host(host).started_us());
            if self.oracle.view(peer).spec(&key).is_some() || !self.can_prove(peer, &deletion) || self.is_cloned(peer) {
                continue;
            }
            let loaded = self.oracle.view(host).spec(&key).filter(|shown| shown.since_us <= started_us);
            self.checks.stays_deleted(host, loaded.map(|shown| &*shown.spec).filter(|value| !value.is_deletion()));
        }
    }

    /// After recovery, none of `hosts` has a value whose deletion one of them keeps.
    pub(in crate::world) fn check_deletions(&mut self, hosts: &[HostId]) {
        let managers: Vec<_> = self.lasting_managers().into_iter().filter(|host| hosts.contains(host)).collect();
        for deletion in self.oracle.specs.final_deletions() {
            let is_kept = managers.iter().any(|manager| self.keeper_since_us(&deletion, *manager).is_some())
                || hosts.iter().any(|host| self.can_prove(*host, &deletion));
            if !is_kept {
                continue;
            }
            for host in hosts {
                let held = self.oracle.view(*host).spec(&deletion.key()).map(|observed| &*observed.spec);
                self.checks.stays_deleted(*host, held.filter(|held| !held.is_deletion()));
            }
        }
    }

    /// When the node on `host` has seen the last change under a key, even if it remembers no more than that.
    pub(in crate::world) fn changed_at(&self, host: HostId, key: &SpecKey) -> Option<Hlc> {
        self.node(host)?.spec_changed_at(key)
    }

    /// The keys about which `hosts` cannot agree: a node has collected a deletion before it could hear of a value with the same time,
    /// which wins by its signer.
    pub(in crate::world) fn disputed_keys(&self, hosts: &[HostId]) -> BTreeSet<SpecKey> {
        let is_disputed = |key: &SpecKey| {
            let without_entry = hosts.iter().filter(|host| self.oracle.view(**host).spec(key).is_none());
            let is_tied = |at: Option<Hlc>| {
                let mut shown = hosts.iter().filter_map(|host| self.oracle.view(*host).spec(key));
                shown.any(|shown| !shown.spec.is_deletion() && Some(shown.spec.timestamp.at) == at)
            };
            without_entry.map(|host| self.changed_at(*host, key)).any(is_tied)
        };
        let deletions =
            self.oracle.specs.all().iter().map(|accepted| accepted.spec()).filter(|spec| spec.is_deletion());
        deletions.map(|deletion| deletion.key()).filter(is_disputed).collect()
    }
}
