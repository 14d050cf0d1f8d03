//! Spec changes by operators, and what daemons do about specs: a new certificate for a new role, and the end of a removed
//! node.
//!
//! Which specs should be in force is computed by `oracle::specs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use gossipd::driver::StoreError;
use gossipd::node::{Command, SpecChange};
use gossipd::record::spec::{SpecEntry, SpecField, SpecKey, Subject};
use gossipd::record::{NodeId, Role, Status};
use gossipd::wire::certificate::{Certified, Credential};
use gossipd::wire::signed_spec::{SignedSpec, SpecVersion, slot_hash};

use super::World;
use super::host::{HostId, Input};
use super::node_under_test::NodeUnderTest;
use super::oracle::observed_members::{ObservedNode, spec_hash};
use super::oracle::specs::AckRequest;
use super::promises::Awaited;
use super::rare_states::Rare;
use super::sim_event::SimEvent;
use crate::checks::Excuse;
use crate::scenario::plan::SpecSetting;

/// Time from a role change until the daemon requests a new certificate, in microseconds.
pub(super) const RENEW_US: u64 = 200_000;
/// Time between two requests, in microseconds.
const RENEW_RETRY_US: u64 = 1_000_000;

impl World {
    // ---- spec changes --------------------------------------------------------------------------------------------

    /// The operator of `host` changes a spec of each of `subjects`. The daemon signs, persists and publishes it.
    ///
    /// # Errors
    /// Why the node refuses it, or that it is not in force yet.
    pub fn set_spec(
        &mut self,
        host: HostId,
        subjects: &[HostId],
        setting: &SpecSetting,
        reason: Option<&str>,
    ) -> Result<Vec<Arc<SpecEntry>>, String> {
        self.set_spec_and_wait(host, subjects, setting, reason, false)
    }

    /// The same. `waits`: the daemon then waits until all members have the change.
    pub(crate) fn set_spec_and_wait(
        &mut self,
        host: HostId,
        subjects: &[HostId],
        setting: &SpecSetting,
        reason: Option<&str>,
        waits: bool,
    ) -> Result<Vec<Arc<SpecEntry>>, String> {
        let change = |subject: &HostId| SpecChange {
            subject: if setting.is_of_cluster() { Subject::Cluster } else { Subject::Node(self.node_id(*subject)) },
            value: setting.value(),
            reason: reason.map(str::to_owned),
            deadline_ms: None,
        };
        let mut changes: Vec<_> = subjects.iter().map(change).collect();
        changes.extend(self.rotation_with(host, &changes));
        self.change_specs(host, changes, waits)
    }

    pub(super) fn change_specs(
        &mut self,
        host: HostId,
        changes: Vec<SpecChange>,
        waits: bool,
    ) -> Result<Vec<Arc<SpecEntry>>, String> {
        self.change_specs_as(host, None, changes, waits)
    }

    /// The same with another certificate than the one in use.
    pub(super) fn change_specs_as(
        &mut self,
        host: HostId,
        credential: Option<Credential>,
        changes: Vec<SpecChange>,
        waits: bool,
    ) -> Result<Vec<Arc<SpecEntry>>, String> {
        if self.host(host).is_paused() {
            self.log(host, || "stands still, and cannot take the change".to_owned());
            return Err("the process is stopped".to_owned());
        }
        self.end_rest();
        let answer = self.with_node(host, |node, now| {
            let node = node.gossipd_mut()?;
            Some(match credential {
                Some(credential) => node.handle_spec_changes_as(now, credential, changes.clone()),
                None => node.handle_spec_changes(now, changes.clone()),
            })
        });
        let answer = answer.flatten().ok_or("no gossipd node runs on this host")?;
        self.judge_signing(host, &changes, &answer);
        let signed = answer.map_err(|error| {
            self.oracle.specs.count_refused();
            self.log(host, || format!("refuses the change: {error}"));
            error.to_string()
        })?;
        let specs: Vec<_> = signed.iter().filter_map(|signed| signed.entry().ok()).map(Arc::new).collect();
        self.reach_by_demotion(host, &specs);
        let signer = self.host_mut(host);
        let certified = Certified { id: signer.node_id(), role: signer.role(), role_assigned_at: signer.role_set_at() };
        signer.own_writes.signed.extend(signed.iter().map(|signed| (signed.clone(), certified)));

        let outcome = Arc::default();
        self.with_node(host, |node, _| {
            node.driver_mut().map(|driver| driver.store_specs(signed, Arc::clone(&outcome)))
        });
        match outcome.get() {
            Some(Ok(())) if waits => self.wait_for_acks(host, &specs),
            Some(Ok(())) => {}
            Some(Err(error)) => return Err(error.to_string()),
            None => {
                let awaited = specs.iter().map(|spec| spec.timestamp).filter(|_| waits);
                self.host_mut(host).own_writes.awaited.extend(awaited);
                return Err("the change waits for the disk".to_owned());
            }
        }
        Ok(specs)
    }

    /// The disk of `host` takes an entry that its node has signed. From now on, the entry counts.
    pub(super) fn store_own_spec(&mut self, host: HostId, signed: &SignedSpec) {
        let waiting = &self.host(host).own_writes.signed;
        let Some(&(_, certified)) = waiting.iter().find(|(waiting, _)| waiting == signed) else { return };
        let Ok(spec) = signed.entry() else { return };
        self.trace.bytes(&signed.to_bytes());
        let grows = self.follows_own_entries(host, &spec);
        self.host_mut(host).store_spec(slot_hash(&spec.slot()), Arc::new(signed.clone()));

        let (made, waiting) = ((self.now_us(), host), self.reachable_without(host, &spec));
        self.oracle.specs.accept(made, signed.clone(), spec.clone(), certified, waiting);
        self.checks.signed(host, grows, &spec);
    }

    /// Whether a new entry is later than all entries of its signer that the node on `host` can know of. After a restart, it does not know
    /// the entries that others have replaced. It then follows an entry that it made as a worker only to replace that entry, as the clock
    /// of a worker must not move the times of managers.
    fn follows_own_entries(&self, host: HostId, new: &SpecEntry) -> bool {
        let host = self.host(host);
        let is_stored = |old: &SpecEntry| {
            let stored = host.stored_spec(slot_hash(&old.slot())).and_then(|signed| signed.entry().ok());
            stored.is_some_and(|stored| stored.timestamp == old.timestamp)
        };
        let is_followed = |role, old: &SpecEntry| (role == Role::Manager || old.key() == new.key()) && is_stored(old);
        let mut later = self.oracle.specs.signed_from(new.timestamp);
        later.all(|(at_us, role, old)| at_us < host.started_us() && !is_followed(role, old))
    }

    /// The node on `host` tells its operator the end of a change.
    pub(super) fn specs_ended(
        &mut self,
        host: HostId,
        outcome: Result<Vec<SignedSpec>, StoreError>,
    ) -> Result<(), StoreError> {
        self.reach_if(Rare::WriteQueueFull, matches!(outcome, Err(StoreError::Busy)));
        let made = outcome?;
        self.host_mut(host).own_writes.signed.retain(|(signed, _)| !made.contains(signed));
        self.judge_confirmation(host, &made);
        let mut awaited = Vec::new();
        for spec in made.iter().filter_map(|signed| signed.entry().ok()) {
            // A node that has missed a rotation cannot sign, and tells its operator so.
            let trust = &self.host(host).trust;
            let holds = self.holds(host, &spec) || self.excuse(Excuse::OtherCa, !trust.trusted.contains(&trust.in_use));
            self.checks.accepted(host, holds, &spec);
            if self.host_mut(host).own_writes.awaited.remove(&spec.timestamp) {
                awaited.push(Arc::new(spec));
            }
        }
        if !awaited.is_empty() {
            self.schedule_input(host, 0, Input::Wait(Awaited::Specs(awaited)));
        }
        Ok(())
    }

    /// The daemon on `host` waits until all members have these specs.
    pub fn wait_for_acks(&mut self, host: HostId, specs: &[Arc<SpecEntry>]) {
        let version =
            |spec: &Arc<SpecEntry>| SpecVersion { slot: slot_hash(&spec.slot()), timestamp: spec.timestamp, ca: 0 };
        let versions: Vec<_> = specs.iter().map(version).collect();
        let now_us = self.now_us();
        let target = self.host_mut(host);
        let (now, process) = (target.now(now_us), target.process());
        let node = target.node_mut().and_then(NodeUnderTest::gossipd_mut);
        let nonce = node.and_then(|node| node.handle_await_spec_acks(now, versions));
        self.note_wait(host, nonce, Awaited::Specs(specs.to_vec()));
        let request = AckRequest {
            by: host,
            process,
            nonce: nonce.unwrap_or_default(),
            at_us: now_us,
            timestamps: specs.iter().map(|spec| spec.timestamp).collect(),
            members: self.listed_active(host).into_iter().map(|member| (member, self.node_id(member))).collect(),
            acked_us: None,
        };
        self.oracle.specs.request_acks(request);
        // Carries out the effects.
        self.with_node(host, |_, _| ());
    }

    fn listed_active(&self, host: HostId) -> Vec<HostId> {
        let others = self.running().filter(|other| *other != host && !self.is_cloned(*other));
        others.filter(|other| self.status(host, *other).is_some_and(Status::is_up)).collect()
    }

    /// The nodes that should receive a spec from `host` at once: they run, the path is not cut, and they have nothing
    /// later.
    fn reachable_without(&self, host: HostId, spec: &SpecEntry) -> BTreeSet<HostId> {
        let is_reachable = |other: &HostId| {
            let target = self.host(*other);
            *other != host
                && !target.is_paused()
                && !self.oracle.specs.is_removed(target.node_id())
                && self.net.is_open(host, *other, true)
                && !self.holds(*other, spec)
        };
        self.running().filter(is_reachable).collect()
    }

    /// Whether `host` has this spec or a later one, or may have dropped it.
    pub(super) fn holds(&self, host: HostId, spec: &SpecEntry) -> bool {
        self.has_seen(host, spec) || self.excuse(Excuse::VoidEntry, self.oracle.specs.may_be_dropped(spec))
    }

    /// Whether the node on `host` has this entry, or a change that has replaced it. This is a fact, without any excuse.
    pub(super) fn has_seen(&self, host: HostId, spec: &SpecEntry) -> bool {
        let held = self.node(host).and_then(|node| node.spec(&spec.key()));
        held.as_ref().is_some_and(|held| held.timestamp >= spec.timestamp || spec.key().field == SpecField::Removed)
            || self.has_collected(host, spec)
            || held.is_none() && self.changed_at(host, &spec.key()) >= Some(spec.timestamp.at)
    }

    /// Whether the node on `host` does not need this deletion: it has no value that was deleted.
    fn has_collected(&self, host: HostId, deletion: &SpecEntry) -> bool {
        let held = self.node(host).map(|node| node.spec(&deletion.key()));
        deletion.is_deletion() && held.is_some_and(|held| held.is_none_or(|held| held.is_deletion()))
    }

    // ---- events --------------------------------------------------------------------------------------------------

    pub(super) fn note_revision(&mut self, observer: HostId, revision: u64) {
        let follows = self.oracle.view_mut(observer).follow(revision);
        self.checks.revision(observer, follows, revision);
    }

    /// `observer` reports another spec in force.
    pub(super) fn note_spec(
        &mut self,
        observer: HostId,
        revision: u64,
        old: Option<Arc<SpecEntry>>,
        new: Option<Arc<SpecEntry>>,
    ) {
        self.note_revision(observer, revision);
        let Some(key) = new.as_ref().or(old.as_ref()).map(|spec| spec.key()) else { return };
        self.log(observer, || match &new {
            Some(new) => format!("has spec {:?} {:?} of {:?}", key.subject, new.value, new.timestamp.at),
            None => format!("has no spec {key:?}"),
        });
        let before = self.oracle.view(observer).spec(&key).map(|observed| Arc::clone(&observed.spec));
        self.checks.spec_before(observer, before == old, &key);
        if let Some(new) = &new {
            self.checks.genuine(observer, self.oracle.specs.is_genuine(new), new);
            self.check_not_deleted(observer, new);
        }
        if let Some(old) = &old {
            let is_older = new.as_ref().is_none_or(|new| new.timestamp < old.timestamp);
            let is_collected = old.is_deletion() && new.is_none();
            let is_allowed =
                !is_older || is_collected || key.field == SpecField::Removed || self.oracle.specs.may_be_dropped(old);
            self.checks.spec_replaced(observer, is_allowed, old, new.as_deref());
        }
        let now_us = self.now_us();
        self.oracle.view_mut(observer).put_spec(key.clone(), new.clone(), now_us);
        if let Some(new) = &new {
            let node = self.node_id(observer);
            self.oracle.specs.note_seen((observer, node), new, now_us);
        }
        if key == self.role_key(observer) {
            self.schedule_renewal(observer, RENEW_US);
        }
    }

    /// A node reports that it was removed.
    pub(super) fn note_removal(&mut self, host: HostId) {
        self.log(host, || "learns that it was removed".to_owned());
        let is_removed = self.oracle.specs.is_removed(self.node_id(host));
        self.checks.removal(host, is_removed);
    }

    /// An observer must not list a removed member again.
    pub(super) fn check_not_removed(&mut self, observer: HostId, member: usize, id: NodeId) {
        if !self.oracle.specs.is_removed(id) {
            return;
        }
        let key = SpecKey { subject: Subject::Node(id), field: SpecField::Removed };
        let view = self.oracle.view(observer);
        let is_again = view.spec(&key).is_some() && view.get(member).is_none();
        let subject = self.oracle.members.host(member).unwrap_or(observer);
        self.checks.lists_removed(observer, subject, is_again);
    }

    /// The view of a node that has just started. Specs and endpoints from its disk cause no events.
    pub(super) fn first_view(&mut self, host: HostId, node: &NodeUnderTest) -> ObservedNode {
        let specs = node.specs();
        for spec in &specs {
            self.checks.genuine(host, self.oracle.specs.is_genuine(spec), spec);
        }
        ObservedNode::new(node.revision(), specs, self.first_endpoints(host, node), self.now_us())
    }

    /// A node has joined: it has all specs that the other node had when it started.
    pub(super) fn note_joined(&mut self, host: HostId, with: NodeId) {
        self.log(host, || "has joined".to_owned());
        let members = &self.oracle.members;
        // A clone may have kept the id of a machine that has lost its disk since.
        let peer = members.find(with).and_then(|member| members.host(member));
        let Some(peer) = peer.filter(|peer| self.node_id(*peer) == with) else { return };
        let started_us = self.host(host).started_us();
        let view = self.oracle.view(peer);
        let known = view.specs().map(|(_, observed)| observed).filter(|observed| observed.since_us <= started_us);
        // A sync with a third node may have brought a value after the peer has looked for values to delete.
        let is_contested = |spec: &SpecEntry| {
            let value = self.oracle.view(host).spec(&spec.key());
            spec.is_deletion() && value.is_some_and(|value| value.since_us > started_us)
        };
        let is_missing = |spec: &SpecEntry| {
            !self.holds(host, spec)
                && !self.excuses([
                    (Excuse::Cloned, self.is_cloned(peer)),
                    (Excuse::MissedRotation, self.has_missed_rotation(host, peer)),
                    (Excuse::LastCaStepMissing, self.lacks_last_ca_step(peer, host)),
                    (Excuse::UnprovenEntry, self.is_unproven(peer, spec)),
                    (Excuse::ValueDuringSync, is_contested(spec)),
                ])
        };
        let missing = known.into_iter().find(|observed| is_missing(&observed.spec));
        let missing = missing.map(|observed| Arc::clone(&observed.spec));
        if view.specs().next().is_some() {
            self.checks.joined(host, missing.as_deref());
        }
        self.check_deletions_at_join(host, peer);
    }

    /// `host` reports that all members have the specs of a request.
    pub(super) fn note_acked(&mut self, host: HostId, nonce: u32) {
        self.log(host, || format!("has all acknowledgements of request {nonce}"));
        let (now_us, process) = (self.now_us(), self.host(host).process());
        let Some((specs, members)) = self.oracle.specs.note_acked((host, process), nonce, now_us) else { return };
        let listed = self.listed_active(host);
        // The wait names them as unconfirmed.
        let skipped = self.node(host).map(|node| node.skipped_acks(nonce)).unwrap_or_default();
        for spec in specs {
            let stayed = members.iter().filter(|(member, id)| {
                listed.contains(member) && self.node_id(*member) == *id && !skipped.contains(id)
            });
            let mut members = stayed.map(|(member, _)| *member);
            let has = |member| {
                self.holds(member, &spec)
                    || self.excuse(Excuse::HiddenByVoidEntry, self.oracle.specs.had_invalid_later(member, &spec))
            };
            let without = members.find(|member| !has(*member));
            self.checks.acked(host, without, &spec);
        }
    }

    // ---- daemons -------------------------------------------------------------------------------------------------

    fn role_key(&self, host: HostId) -> SpecKey {
        SpecKey { subject: Subject::Node(self.node_id(host)), field: SpecField::Role }
    }

    /// The role that the node on `host` should have, by its own specs, if its certificate has another role or is older.
    fn new_role(&self, host: HostId) -> Option<Role> {
        let spec = self.node(host)?.node_spec(self.node_id(host));
        let (role, set_at) = (spec.role()?, spec.role.as_ref()?.timestamp.at);
        (role != self.host(host).role() || self.host(host).role_set_at() < set_at).then_some(role)
    }

    /// Schedules the request of a certificate, if the node needs one for a new role.
    pub(super) fn schedule_renewal(&mut self, host: HostId, after_us: u64) {
        if self.new_role(host).is_some() {
            let process = self.host(host).process();
            self.schedule(self.now_us() + after_us, SimEvent::RenewCertificate { host, process });
        }
    }

    /// Requests a certificate from a manager that is reachable and has the new role in its specs.
    pub(super) fn renew_certificate(&mut self, host: HostId, process: u64) {
        let Some(role) = self.new_role(host).filter(|_| self.host(host).process() == process) else { return };
        let node_id = self.node_id(host);
        let can_issue = |other: &HostId| {
            *other != host
                && self.can_issue(*other, host, self.host(host).trust.in_use)
                && self.node(*other).is_some_and(|node| node.node_spec(node_id).role() == Some(role))
        };
        let Some(issuer) = self.running().find(can_issue).filter(|_| !self.host(host).is_paused()) else {
            return self.schedule_renewal(host, RENEW_RETRY_US);
        };
        let spec = self.node(host).and_then(|node| node.spec(&self.role_key(host)));
        let set_at = spec.map(|spec| spec.timestamp.at).unwrap_or_default();
        self.log(host, || format!("gets a certificate as {role} from {issuer}"));
        self.host_mut(host).set_role(role, set_at);
        self.take_keys(host, issuer);
        let credential = self.host(host).credential(&self.cluster);
        self.command(host, Command::Credential(credential));
    }

    /// The node on `host` has learned that it was removed: its process ends, and its disk is cleared.
    pub(super) fn obey_removal(&mut self, host: HostId) {
        self.log(host, || "deletes the state of the cluster, as it was removed".to_owned());
        self.kill(host);
        self.host_mut(host).forget_cluster();
        self.forget_told_writes(host);
    }

    // ---- agreement -----------------------------------------------------------------------------------------------

    /// Whether that node runs on `host`: its disk was not wiped.
    fn runs(&self, host: HostId, node: NodeId) -> bool {
        self.is_running(host) && self.node_id(host) == node
    }

    /// Whether all running nodes of `hosts` have the same specs in force. With `are_all` they must also be the expected
    /// ones.
    pub fn specs_agree(&mut self, hosts: &[HostId], are_all: bool) -> bool {
        if self.oracle.specs.all().is_empty() {
            return true;
        }
        let mut specs = std::mem::take(&mut self.oracle.specs);
        let expected = if are_all { specs.expected_hash(|host, node| self.runs(host, node)) } else { None };
        self.oracle.specs = specs;
        let running: Vec<_> = hosts.iter().copied().filter(|host| self.is_running(*host)).collect();
        let disputed = self.disputed_keys(&running);
        let mut hashes = running.iter().map(|host| {
            let view = self.oracle.view(*host);
            let left_out = disputed.iter().filter_map(|key| view.spec(key)).map(|observed| spec_hash(&observed.spec));
            left_out.fold(view.specs_hash(), u128::wrapping_sub)
        });
        let Some(first) = hashes.next() else { return true };
        expected.is_none_or(|expected| expected == first || !disputed.is_empty()) && hashes.all(|hash| hash == first)
    }

    /// The checks after recovery: `hosts` should have the same specs. Deletions may have been collected.
    pub(crate) fn check_specs_agree(&mut self, hosts: &[HostId], are_all: bool) {
        let hosts: Vec<_> = hosts.iter().copied().filter(|host| self.is_running(*host)).collect();
        let Some(&first) = hosts.first().filter(|_| !self.oracle.specs.all().is_empty()) else { return };
        let expected = self.oracle.specs.expected(|host, node| self.runs(host, node));
        // A removed node that runs from a backup tells no other node what it knows.
        let tells =
            |host, node| self.runs(host, node) && (hosts.contains(&host) || !self.oracle.specs.is_removed(node));
        let invalid = self.oracle.specs.expected(tells).invalid;
        let is_certain = are_all && self.oracle.specs.are_all_known(|host, node| self.runs(host, node));
        self.check_deletions(&hosts);
        let disputed = self.disputed_keys(&hosts);
        let shown = |host: &HostId, key| {
            self.oracle.view(*host).spec(key).map(|observed| &observed.spec).filter(|spec| !spec.is_deletion())
        };
        let differs = |key| hosts.iter().any(|host| shown(host, key) != shown(&first, key));
        self.excuse(Excuse::DisputedDeletion, disputed.iter().any(differs));
        let specs_of = |world: &Self, host: HostId| -> Vec<Arc<SpecEntry>> {
            let specs = world.oracle.view(host).specs().map(|(_, observed)| Arc::clone(&observed.spec));
            specs.filter(|spec| !spec.is_deletion() && !disputed.contains(&spec.key())).collect()
        };
        let reference = specs_of(self, first);
        for host in hosts {
            let held = specs_of(self, host);
            let additional = held.iter().find(|spec| !reference.contains(spec));
            let odd = additional.or_else(|| reference.iter().find(|spec| !held.contains(spec)));
            self.checks.same_specs([first, host], odd.map(|spec| &**spec));
            for spec in &held {
                self.checks.authorized(host, !invalid.contains(&spec.timestamp), spec);
            }
            for (key, spec) in expected.in_force.iter().filter(|(key, _)| are_all && !disputed.contains(key)) {
                let held = held.iter().find(|held| held.key() == *key).map(|held| &**held);
                let is_excused = || {
                    self.excuses([
                        (Excuse::VoidEntry, expected.uncertain.contains(key)),
                        (Excuse::EntryLostWithDisks, !is_certain),
                    ])
                };
                if (!spec.is_deletion() || held.is_some()) && (held == Some(&**spec) || !is_excused()) {
                    self.checks.in_force(host, held, spec);
                }
            }
        }
    }
}
