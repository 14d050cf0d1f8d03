//! How late: connected nodes have each other's spec entries and tables.

use gossipd::record::Status;
use gossipd::record::spec::{SpecField, SpecKey, Subject};

use super::calm::{Harm, Look};
use super::{LOOK_US, Topic};
use crate::checks::{Excuse, Rule, maybe_entry};
use crate::report::units::span;
use crate::scenario::write_workload::{self, ATTACHMENTS};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::ObservedSpec;

impl World {
    pub(super) fn judge_data(&mut self, look: &Look) {
        self.promises.owed.retain(|(observer, _), _| look.quiet.contains_key(observer));
        for (observer, other) in look.connected.keys().copied() {
            self.judge_specs_of(look, observer, other);
            self.judge_tables_of(look, observer, other);
        }
        for host in self.running().collect::<Vec<_>>() {
            let removal = SpecKey { subject: Subject::Node(self.node_id(host)), field: SpecField::Removed };
            let has_run = self.unhindered_since(host).is_some_and(|since_us| since_us + LOOK_US < self.now_us());
            self.promise(Rule::Calm, !has_run || self.oracle.view(host).spec(&removal).is_none(), |_| {
                format!("{host} knows that it was removed, and still runs")
            });
        }
        for (&observer, &quiet_us) in &look.quiet {
            self.judge_new_specs_on_disk(observer, quiet_us);
            self.judge_shown_specs(observer);
            self.judge_introduced_cas(observer);
            self.judge_rotation(look, observer);
            self.judge_removals(look, observer);
        }
    }

    /// A node that has not joined compares no digests. It syncs with random members, which a fault may keep from answering. `claims` bounds
    /// that time.
    fn excuse_late_join(&self, look: &Look, host: HostId) -> bool {
        let is_joining = self.node(host).is_some_and(|node| !node.has_synced());
        self.excuse(Excuse::JoinBesideFault, is_joining && self.has_recent_silence(host, look.deadlines.settle_us))
    }

    fn judge_specs_of(&mut self, look: &Look, observer: HostId, other: HostId) {
        let (mine, theirs) = (self.oracle.view(observer), self.oracle.view(other));
        let is_due = |since_us| look.due_us(observer, other, since_us).is_some_and(|due_us| due_us <= self.now_us());
        let is_missing = |observed: &&ObservedSpec| {
            !observed.spec.is_deletion()
                && is_due(observed.since_us + look.queue_us)
                && !self.holds(observer, &observed.spec)
                && !self.excuse_late_join(look, observer)
                && !self.excuse(Excuse::LastCaStepMissing, self.lacks_last_ca_step(other, observer))
                && !self.excuse(Excuse::UnprovenEntry, self.is_unproven(other, &observed.spec))
        };
        let may_differ = mine.specs_hash() != theirs.specs_hash() && is_due(0);
        let missing = may_differ.then(|| theirs.specs().map(|(_, observed)| observed).find(is_missing)).flatten();
        let missing = missing.map(|observed| observed.spec.clone());
        self.promise(Rule::Calm, missing.is_none(), |_| {
            format!("{observer} still lacks {}, which {other} has", maybe_entry(missing.as_deref()))
        });
    }

    fn judge_tables_of(&mut self, look: &Look, observer: HostId, other: HostId) {
        let (now_us, oracle, owner) = (self.now_us(), &self.oracle.endpoints, self.owner(other));
        let is_shared = |scope: &u8| *scope == ATTACHMENTS || oracle.is_attached(self.owner(observer), *scope);
        let scopes = std::iter::once(ATTACHMENTS).chain(oracle.networks(owner)).filter(is_shared);
        let tables: Vec<_> = scopes.map(|scope| (owner, scope)).collect();
        self.promises.owed.retain(|(host, table), _| *host != observer || table.0 != owner || tables.contains(table));

        // A node that has lost its tables replaces the copies of other nodes by a write.
        let calm_us = now_us.saturating_sub(look.deadlines.settle_us);
        let cannot_store = self.disturbances(Harm::Disk).any(|fault| fault.hits(other) && fault.lasts_after(calm_us));

        for table in tables {
            let Some(node) = self.node(observer) else { return };
            let held = node.endpoints().version(write_workload::scope(table.1), self.node_id(other));
            let written = self.oracle.endpoints.version(table);
            if self.oracle.view(observer).endpoints().content(table) == self.oracle.endpoints.content(table) {
                self.promises.owed.remove(&(observer, table));
                continue;
            }
            // An owner that keeps writing is always ahead, so each version has its own deadline.
            let owed = self.promises.owed.entry((observer, table)).or_insert((written, now_us));
            if held >= owed.0 && written > owed.0 {
                *owed = (written, now_us);
            }
            let (version, since_us) = *owed;
            let is_in_time = look.due_us(observer, other, since_us).is_none_or(|due_us| now_us < due_us);
            let is_excused = !is_in_time
                && (self.excuse_late_join(look, observer)
                    || self.excuse(Excuse::LostTablesOnFullDisk, cannot_store && self.has_lost_disk(other)));
            if is_excused {
                // The deadline begins when the excuse ends.
                self.promises.owed.insert((observer, table), (version, now_us));
            }
            self.promise(Rule::Calm, is_in_time || is_excused, |world| {
                format!(
                    "{observer} still has {held:?} of {}, and not {version:?} of {}",
                    world.checks.name(table),
                    span(since_us)
                )
            });
        }
    }

    /// A rotation ends if a manager runs, and all members can follow.
    fn judge_rotation(&mut self, look: &Look, observer: HostId) {
        let Some(node) = self.node(observer).filter(|_| self.cluster.has_several_cas()) else { return };
        let can_follow = |host: HostId| {
            self.is_joined(host)
                && self.oracle.view(host).iter().all(|(_, row)| row.status != Status::Down)
                && self.hosts().all(|other| {
                    self.is_running(other) || self.row(host, other).is_none_or(|row| row.status == Status::Left)
                })
        };
        let is_manager =
            |host: HostId| self.host(host).is_manager() && !self.oracle.specs.was_demoted(self.node_id(host));
        let can_store = self.disturbances(Harm::Disk).all(|fault| fault.to_us.is_some());
        let can_end = look.is_settled && can_store && self.running().all(can_follow) && self.running().any(is_manager);
        let change = node.authorities().change.filter(|_| can_end).map(|change| (change.phase, change.waiting));

        let since_us = self.wrong_since((observer, observer, Topic::Rotation), change.is_none());
        let signed_us = self
            .oracle
            .view(observer)
            .spec(&SpecKey { subject: Subject::Cluster, field: SpecField::Ca })
            .map(|step| step.since_us);
        // Members get the new signatures by anti-entropy.
        let due_us = since_us.max(signed_us).map(|since_us| since_us + look.deadlines.settle_us);
        let holds = change.is_none()
            || due_us.is_none_or(|due_us| self.now_us() < due_us)
            || self.excuse(Excuse::LostCaKey, self.is_new_key_lost(observer));
        self.promise(Rule::Calm, holds, |_| format!("the CA rotation still waits on {observer}: {change:?}"));
    }

    /// A node that knows of a removal does not list the removed node, and tells that node when it calls.
    fn judge_removals(&mut self, look: &Look, observer: HostId) {
        for removed in self.hosts().filter(|host| *host != observer) {
            let id = self.node_id(removed);
            if !self.oracle.specs.is_removed(id) {
                continue;
            }
            let is_known = self
                .oracle
                .view(observer)
                .spec(&SpecKey { subject: Subject::Node(id), field: SpecField::Removed })
                .is_some();
            self.promise(Rule::Calm, !is_known || self.row(observer, removed).is_none(), |_| {
                format!("{observer} knows that {removed} was removed, and lists it")
            });

            let calls = self
                .row(removed, observer)
                .is_some_and(|row| row.identity.addr == self.addr(observer) && row.status != Status::Left);
            let sound_us = self.sound_since(observer, removed).filter(|_| is_known && calls);
            let since_us = self.wrong_since((observer, removed, Topic::Removal), sound_us.is_none()).max(sound_us);
            self.promise(
                Rule::Calm,
                since_us.is_none_or(|since_us| self.now_us() < since_us + look.deadlines.settle_us)
                    || self.excuse(Excuse::Cloned, self.is_cloned(removed)),
                |_| format!("{removed} reaches {observer}, and has still not learned that it was removed"),
            );
        }
    }
}
