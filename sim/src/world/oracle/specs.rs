//! The true specs: every entry that a node signed, and which of them should be in force everywhere.
//!
//! The result is computed from the set of all entries in the order of their timestamps, independently of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::spec::{CaStep, Hlc, SpecEntry, SpecField, SpecKey, SpecValue, Subject, Timestamp};
use gossipd::record::{Availability, NodeId, Role};
use gossipd::wire::certificate::Certified;
use gossipd::wire::signed_spec::SignedSpec;

use super::observed_members::spec_hash;
use crate::world::host::HostId;

/// A spec entry that the signer's own node has accepted.
#[derive(Debug)]
pub struct AcceptedSpec {
    at_us: u64,
    spec: Arc<SpecEntry>,
    signed: SignedSpec,
    certified: Certified,
    /// Nodes that should have it soon and have not: running ones that the signer reaches.
    waiting: BTreeSet<HostId>,
    seen: Vec<(HostId, u64)>,
    /// The nodes that have had it, the signer first, and their hosts.
    holders: Vec<(HostId, NodeId)>,
    /// The hosts of holders whose process has ended before their disk had the entry.
    unstored: BTreeSet<HostId>,
}

impl AcceptedSpec {
    /// Whether one of its holders runs with its disk.
    fn is_known(&self, has: impl Fn(HostId, NodeId) -> bool) -> bool {
        self.holders.iter().any(|(host, node)| has(*host, *node) && !self.unstored.contains(host))
    }

    pub(in crate::world) const fn spec(&self) -> &Arc<SpecEntry> {
        &self.spec
    }

    pub(in crate::world) const fn signed(&self) -> &SignedSpec {
        &self.signed
    }

    /// The nodes that received it, and after which time.
    pub fn seen(&self) -> &[(HostId, u64)] {
        &self.seen
    }

    /// Time until all nodes had it; none: a running node does not have it.
    pub fn all_us(&self) -> Option<u64> {
        let last_us = self.seen.iter().map(|(_, us)| *us).max().unwrap_or_default();
        self.waiting.is_empty().then_some(last_us)
    }

    /// The number of nodes that should have it and have not.
    pub fn missed(&self) -> usize {
        self.waiting.len()
    }
}

/// A host that loses its disk has another node afterwards.
type AskedMembers = Vec<(HostId, NodeId)>;

/// A signer waits until all members have its entries.
#[derive(Debug)]
pub struct AckRequest {
    pub(in crate::world) by: HostId,
    pub(in crate::world) process: u64,
    pub(in crate::world) nonce: u32,
    pub(in crate::world) at_us: u64,
    pub(in crate::world) timestamps: Vec<Timestamp>,
    /// The members that the signer listed as active.
    pub(in crate::world) members: AskedMembers,
    pub(in crate::world) acked_us: Option<u64>,
}

impl AckRequest {
    /// Time until the signer knew that all members have them; none: it does not know it yet.
    pub const fn acked_us(&self) -> Option<u64> {
        self.acked_us
    }
}

/// All spec entries.
#[derive(Debug, Default)]
pub struct SpecOracle {
    all: Vec<AcceptedSpec>,
    by_timestamp: BTreeMap<Timestamp, usize>,
    by_key: BTreeMap<SpecKey, Vec<usize>>,
    /// When nodes were demoted or removed, by valid and invalid entries.
    demotions: BTreeMap<NodeId, Vec<Hlc>>,
    removed: BTreeSet<NodeId>,
    /// Nodes that may be missing on the roll of a rotation.
    doubted: BTreeSet<NodeId>,
    /// The hash of the expected specs, if it is known.
    expected_hash: Option<u128>,
    ack_requests: Vec<AckRequest>,
    refused: u64,
}

/// The specs that should be in force.
#[derive(Debug, Default)]
pub(in crate::world) struct ExpectedSpecs {
    pub(in crate::world) in_force: BTreeMap<SpecKey, Arc<SpecEntry>>,
    /// Entries whose signers were not authorized at that time.
    pub(in crate::world) invalid: BTreeSet<Timestamp>,
    /// Keys whose value is not certain. A node may have dropped it for an entry of a signer that was demoted, or for a
    /// removal that was accepted before the demotion of its signer was known.
    pub(in crate::world) uncertain: BTreeSet<SpecKey>,
}

/// Whether the signer was authorized. `demotions`: the earlier valid ones, with the time and whether it was a removal.
fn is_authorized(demotions: &BTreeMap<NodeId, Vec<(Hlc, bool)>>, certified: Certified, spec: &SpecEntry) -> bool {
    let Timestamp { at, signer } = spec.timestamp;
    let earlier: Vec<_> = demotions.get(&signer).into_iter().flatten().filter(|(then, _)| *then < at).collect();
    if earlier.iter().any(|(_, is_removal)| *is_removal) {
        return false;
    }
    let was_demoted = earlier.iter().any(|(then, _)| certified.role_assigned_at < *then);
    let is_own_drain = spec.subject == Subject::Node(signer)
        && matches!(spec.value, SpecValue::Availability(Availability::Pause | Availability::Drain));
    certified.role == Role::Manager && !was_demoted || is_own_drain
}

impl SpecOracle {
    /// All entries, in the order in which they were signed.
    pub fn all(&self) -> &[AcceptedSpec] {
        &self.all
    }

    /// Spec changes that the signer's own node refused.
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    pub(in crate::world) const fn count_refused(&mut self) {
        self.refused += 1;
    }

    pub(in crate::world) fn get(&self, timestamp: Timestamp) -> Option<&AcceptedSpec> {
        self.all.get(*self.by_timestamp.get(&timestamp)?)
    }

    /// Whether this entry was signed as it is, or is a deletion that another manager has signed again.
    pub(in crate::world) fn is_genuine(&self, spec: &Arc<SpecEntry>) -> bool {
        let is_same = self.get(spec.timestamp).is_some_and(|accepted| accepted.spec == *spec);
        is_same || self.is_repeated(spec)
    }

    fn is_repeated(&self, spec: &SpecEntry) -> bool {
        let mut others = self.by_key.get(&spec.key()).into_iter().flatten().filter_map(|number| self.all.get(*number));
        spec.is_deletion()
            && others.any(|write| write.spec.is_deletion() && write.spec.timestamp.at == spec.timestamp.at)
    }

    /// The entry `back` places before the latest one.
    pub(in crate::world) fn recent(&self, back: usize) -> Option<&AcceptedSpec> {
        self.all.iter().rev().nth(back)
    }

    pub(in crate::world) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    pub(in crate::world) fn doubt(&mut self, node: NodeId) {
        self.doubted.insert(node);
        self.expected_hash = None;
    }

    /// Whether an entry may have been void for a while, as its signer was not on a roll.
    fn is_doubted(&self, spec: &SpecEntry) -> bool {
        self.doubted.contains(&spec.timestamp.signer)
            && self.ca_steps().any(|(step, _)| step.deadline_ms.is_some() && step.timestamp < spec.timestamp)
    }

    /// The steps of all CA rotations, in the order in which they were signed.
    pub(in crate::world) fn ca_steps(&self) -> impl Iterator<Item = (&SpecEntry, &CaStep)> + Clone {
        self.all.iter().filter_map(|accepted| match &accepted.spec.value {
            SpecValue::Ca(step) => Some((&*accepted.spec, step)),
            _ => None,
        })
    }

    /// Whether a node can have a reason to stop trusting this CA: a step to another CA has followed its introduction, or its manager has
    /// lost its rights.
    pub(in crate::world) fn may_distrust(&self, certificate: &[u8]) -> bool {
        let steps = self.ca_steps().map(|(entry, step)| (entry.timestamp, step.certificate == certificate));
        let introduced = steps.clone().filter(|(_, is_own)| *is_own).map(|(timestamp, _)| timestamp).min();
        introduced.is_some_and(|introduced| self.demotions.contains_key(&introduced.signer))
            || steps.clone().any(|(timestamp, is_own)| !is_own && Some(timestamp) > introduced)
            // A manager that has never had the introduction may have an earlier clock.
            || steps.skip_while(|(_, is_own)| !is_own).any(|(_, is_own)| !is_own)
    }

    // ---- entries -------------------------------------------------------------------------------------------------

    /// Notes an entry, which the nodes in `waiting` should receive.
    pub(in crate::world) fn accept(
        &mut self,
        (at_us, by): (u64, HostId),
        signed: SignedSpec,
        spec: SpecEntry,
        certified: Certified,
        waiting: BTreeSet<HostId>,
    ) {
        let Timestamp { at, signer } = spec.timestamp;
        let (key, number) = (spec.key(), self.all.len());
        if let Subject::Node(node) = spec.subject {
            let is_removal = spec.value == SpecValue::Removed;
            if is_removal || spec.value == SpecValue::Role(Role::Worker) {
                self.demotions.entry(node).or_default().push(at);
            }
            if is_removal {
                self.removed.insert(node);
            }
        }
        self.by_timestamp.insert(spec.timestamp, number);
        self.by_key.entry(key).or_default().push(number);
        let (spec, holders, unstored) = (Arc::new(spec), vec![(by, signer)], BTreeSet::new());
        self.all.push(AcceptedSpec { at_us, spec, signed, certified, waiting, seen: Vec::new(), holders, unstored });
        self.expected_hash = None;
    }

    /// The entries of the same signer with this timestamp or a later timestamp, with the time and the role that each was made with.
    pub(in crate::world) fn signed_from(&self, from: Timestamp) -> impl Iterator<Item = (u64, Role, &SpecEntry)> {
        let later = self.by_timestamp.range(from..).filter(move |(stamp, _)| stamp.signer == from.signer);
        let later = later.filter_map(|(_, number)| self.all.get(*number));
        later.map(|accepted| (accepted.at_us, accepted.certified.role, &*accepted.spec))
    }

    /// How many entries a node has made since that time.
    pub(in crate::world) fn signed_since(&self, signer: NodeId, since_us: u64) -> usize {
        let recent = self.all.iter().rev().take_while(|accepted| accepted.at_us >= since_us);
        recent.filter(|accepted| accepted.spec.timestamp.signer == signer).count()
    }

    /// `observer` has this entry, and does not need earlier ones with its key.
    pub(in crate::world) fn note_seen(&mut self, (observer, node): (HostId, NodeId), spec: &SpecEntry, now_us: u64) {
        for number in self.by_key.get(&spec.key()).into_iter().flatten() {
            let Some(accepted) = self.all.get_mut(*number) else { continue };
            if accepted.spec.timestamp == spec.timestamp && !accepted.holders.contains(&(observer, node)) {
                accepted.holders.push((observer, node));
                self.expected_hash = None;
            }
            if accepted.spec.timestamp == spec.timestamp && accepted.unstored.remove(&observer) {
                self.expected_hash = None;
            }
            if accepted.spec.timestamp <= spec.timestamp && accepted.waiting.remove(&observer) {
                accepted.seen.push((observer, now_us - accepted.at_us));
            }
        }
        // A removal replaces all other entries about the node.
        if spec.value == SpecValue::Removed {
            for accepted in self.all.iter_mut().filter(|accepted| accepted.spec.subject == spec.subject) {
                if accepted.spec.timestamp != spec.timestamp {
                    accepted.waiting.remove(&observer);
                }
            }
        }
    }

    /// A disk has taken this entry. A demotion that arrives together with a later promotion appears in no view, but still makes
    /// the entries of the demoted node void.
    pub(in crate::world) fn note_stored(&mut self, holder: (HostId, NodeId), signed: &SignedSpec) {
        let demotion = signed.entry().ok().filter(|entry| entry.value == SpecValue::Role(Role::Worker));
        let accepted = demotion.and_then(|entry| self.all.get_mut(*self.by_timestamp.get(&entry.timestamp)?));
        if let Some(accepted) = accepted.filter(|accepted| !accepted.holders.contains(&holder)) {
            accepted.holders.push(holder);
            self.expected_hash = None;
        }
    }

    /// The node on `host` has stopped, and does not have to receive anything. `unstored`: its entries that were on their way to the disk.
    pub(in crate::world) fn stop(&mut self, host: HostId, unstored: &[Timestamp]) {
        self.all.iter_mut().for_each(|accepted| {
            accepted.waiting.remove(&host);
            accepted.unstored.extend(unstored.contains(&accepted.spec.timestamp).then_some(host));
        });
        self.expected_hash = None;
    }

    // ---- acknowledgements ----------------------------------------------------------------------------------------

    /// Requests for acknowledgements, in order.
    pub fn ack_requests(&self) -> &[AckRequest] {
        &self.ack_requests
    }

    pub(in crate::world) fn request_acks(&mut self, request: AckRequest) {
        self.ack_requests.push(request);
    }

    /// A node has got all acknowledgements. Returns the entries, and the members that the signer listed.
    pub(in crate::world) fn note_acked(
        &mut self,
        (by, process): (HostId, u64),
        nonce: u32,
        now_us: u64,
    ) -> Option<(Vec<Arc<SpecEntry>>, AskedMembers)> {
        let is_meant =
            |request: &&mut AckRequest| request.by == by && request.process == process && request.nonce == nonce;
        let mut requests = self.ack_requests.iter_mut().rev().filter(is_meant);
        let request = requests.find(|request| request.acked_us.is_none())?;
        request.acked_us = Some(now_us - request.at_us);
        let (timestamps, members) = (request.timestamps.clone(), request.members.clone());
        let specs = timestamps.iter().filter_map(|timestamp| self.get(*timestamp)).map(|write| Arc::clone(&write.spec));
        Some((specs.collect(), members))
    }

    /// Whether the node on `host` has had a later entry with the same key, of a signer that was demoted before. The node may not
    /// have known that when it acknowledged this entry.
    pub(in crate::world) fn had_invalid_later(&self, host: HostId, spec: &SpecEntry) -> bool {
        let entries = self.by_key.get(&spec.key()).into_iter().flatten().filter_map(|number| self.all.get(*number));
        let mut later = entries.filter(|accepted| accepted.spec.timestamp > spec.timestamp);
        later.any(|accepted| {
            self.may_be_dropped(&accepted.spec) && accepted.holders.iter().any(|(holder, _)| *holder == host)
        })
    }

    // ---- deletions -----------------------------------------------------------------------------------------------

    /// The last entry with a key, if it is a deletion, and if no entry with that key may be void.
    pub(in crate::world) fn final_deletion(&self, key: &SpecKey) -> Option<&Arc<SpecEntry>> {
        let entries = self.by_key.get(key)?.iter().filter_map(|number| self.all.get(*number)).map(AcceptedSpec::spec);
        let last = entries.clone().max_by_key(|spec| spec.timestamp).filter(|last| last.is_deletion())?;
        entries.into_iter().all(|spec| !self.may_be_dropped(spec)).then_some(last)
    }

    /// These deletions of all keys.
    pub(in crate::world) fn final_deletions(&self) -> Vec<Arc<SpecEntry>> {
        self.by_key.keys().filter_map(|key| self.final_deletion(key)).cloned().collect()
    }

    /// Whether a node has had this entry, and has not stopped while the entry was on its way to the disk.
    pub(in crate::world) fn has_had(&self, holder: (HostId, NodeId), spec: &SpecEntry) -> bool {
        let has =
            |accepted: &AcceptedSpec| accepted.holders.contains(&holder) && !accepted.unstored.contains(&holder.0);
        self.get(spec.timestamp).is_some_and(has)
    }

    /// Whether any entry, valid or not, has demoted or removed a node.
    pub(in crate::world) fn was_demoted(&self, node: NodeId) -> bool {
        self.demotions.contains_key(&node)
    }

    // ---- expected specs ------------------------------------------------------------------------------------------

    /// Whether a node may have dropped this entry, or may never have received it.
    pub(in crate::world) fn may_be_dropped(&self, spec: &SpecEntry) -> bool {
        let Timestamp { at, signer } = spec.timestamp;
        let was_demoted = self.demotions.get(&signer).is_some_and(|all| all.iter().any(|then| *then < at));
        was_demoted || self.is_doubted(spec) || matches!(spec.subject, Subject::Node(node) if self.is_removed(node))
    }

    /// The specs that should be in force, from all entries in the order of their timestamps. An entry that was lost with
    /// the disks of all its holders has no effect, not even on the rights of others. `has`: whether a node runs with its disk.
    pub(in crate::world) fn expected(&self, has: impl Fn(HostId, NodeId) -> bool) -> ExpectedSpecs {
        let mut expected = ExpectedSpecs::default();
        let mut demotions: BTreeMap<NodeId, Vec<(Hlc, bool)>> = BTreeMap::new();
        let in_order = self.by_timestamp.values().filter_map(|number| self.all.get(*number));
        for accepted in in_order.filter(|accepted| accepted.is_known(&has)) {
            let AcceptedSpec { spec, certified, .. } = accepted;
            let key = spec.key();
            let is_permanent = matches!(key.field, SpecField::Role | SpecField::Removed);
            // A step of a rotation may lose its proof with the last step of a rival rotation.
            if key.field == SpecField::Ca || !is_permanent && self.may_be_dropped(spec) {
                expected.uncertain.insert(key.clone());
            }
            if !is_authorized(&demotions, *certified, spec) {
                expected.invalid.insert(spec.timestamp);
                continue;
            }
            let is_removal = spec.value == SpecValue::Removed;
            if let Subject::Node(node) = spec.subject
                && (is_removal || spec.value == SpecValue::Role(Role::Worker))
            {
                demotions.entry(node).or_default().push((spec.timestamp.at, is_removal));
            }
            if !is_removal || !expected.in_force.contains_key(&key) {
                expected.in_force.insert(key, Arc::clone(spec));
            }
        }
        let is_removed = |node| demotions.get(&node).is_some_and(|all| all.iter().any(|(_, is_removal)| *is_removal));
        expected.in_force.retain(|key, _| match (key.subject, &key.field) {
            (_, SpecField::Role | SpecField::Removed) | (Subject::Cluster, _) => true,
            (Subject::Node(node), _) => !is_removed(node),
        });
        expected
    }

    /// The hash that all views should have; none: it is not certain. `has`: whether a node runs with its disk.
    pub(in crate::world) fn expected_hash(&mut self, has: impl Fn(HostId, NodeId) -> bool) -> Option<u128> {
        if self.expected_hash.is_none() && self.are_all_known(&has) {
            let expected = self.expected(has);
            if expected.uncertain.is_empty() {
                let hashes = expected.in_force.values().map(|spec| spec_hash(spec));
                self.expected_hash = Some(hashes.fold(0, u128::wrapping_add));
            }
        }
        self.expected_hash
    }

    /// Whether a running node knows the last entry with each key.
    pub(in crate::world) fn are_all_known(&self, has: impl Fn(HostId, NodeId) -> bool) -> bool {
        self.by_key.values().all(|numbers| {
            let entries = numbers.iter().filter_map(|number| self.all.get(*number));
            entries.max_by_key(|accepted| accepted.spec.timestamp).is_none_or(|last| last.is_known(&has))
        })
    }
}
