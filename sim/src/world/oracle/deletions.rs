//! What was deleted stays deleted, for as long as a manager has to remember it.
//!
//! A manager is a *keeper* of a deletion if it has had the entry, or if it has started later than a keeper got it, and has
//! then run undisturbed beside that keeper. This follows from the course of the run alone, not from what the nodes store.
//!
//! A deletion whose keepers are all gone may be lost. If workers still remember it, they refuse the value that all other
//! nodes have, until an operator deletes it again (docs/limits.md).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::spec::{Hlc, SpecEntry, SpecKey, Timestamp};
use gossipd::record::{NodeId, Role, Status};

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

    /// After recovery, none of `hosts` has a value whose deletion one of them keeps.
    pub(in crate::world) fn check_deletions(&mut self, hosts: &[HostId]) {
        let managers: Vec<_> = self.lasting_managers().into_iter().filter(|host| hosts.contains(host)).collect();
        for deletion in self.oracle.specs.final_deletions() {
            if managers.iter().all(|manager| self.keeper_since_us(&deletion, *manager).is_none()) {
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

    /// The keys about which `hosts` cannot agree: a worker remembers a collected deletion that no manager knows. Or a node has
    /// collected a deletion before it could hear of a value with the same time, which wins by its signer.
    pub(in crate::world) fn disputed_keys(&self, hosts: &[HostId]) -> BTreeSet<SpecKey> {
        let is_disputed = |key: &SpecKey| {
            let managers = hosts.iter().filter(|host| self.host(**host).role() == Role::Manager);
            let known = managers.filter_map(|host| self.changed_at(*host, key)).max();
            let without_entry = hosts.iter().filter(|host| self.oracle.view(**host).spec(key).is_none());
            let is_tied = |at: Option<Hlc>| {
                let mut shown = hosts.iter().filter_map(|host| self.oracle.view(*host).spec(key));
                shown.any(|shown| !shown.spec.is_deletion() && Some(shown.spec.timestamp.at) == at)
            };
            without_entry.map(|host| self.changed_at(*host, key)).any(|at| at > known || is_tied(at))
        };
        let deletions =
            self.oracle.specs.all().iter().map(|accepted| accepted.spec()).filter(|spec| spec.is_deletion());
        deletions.map(|deletion| deletion.key()).filter(is_disputed).collect()
    }
}
