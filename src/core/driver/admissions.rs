//! Whom a manager puts on the [`Roll`] of a CA rotation. `node::spec::admissions` has what follows from a roll.
//!
//! The manager that removes or demotes another one signs for all members that it knows. Each other manager adds the members that it
//! knew before, and each manager adds the nodes that it admits itself. The caller signs under the new CA.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::node::{Instant, Member, Node, Now, Roll, SpecChange};
use crate::record::spec::{SpecValue, Subject, Timestamp};
use crate::record::{NodeId, Role};
use crate::reserved::{ADMITTED, Feature, Programs};

/// The news of a node that has joined just before the removal may take this long.
const NEWS_MS: u64 = 2_000;
/// How long a manager remembers a node that it has admitted, and does not list.
const UNLISTED_TIME: Duration = Duration::from_secs(600);
/// Admitted nodes that a manager remembers, at most.
const ADMITTED_MAX: usize = 16_384;

/// What the process of a manager knows at first hand. A node for which no manager can sign any more needs `gossipctl join`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Witness {
    /// The members from before the removal.
    known: BTreeSet<NodeId>,
    /// The nodes that have joined here, and when.
    admitted: BTreeMap<NodeId, Instant>,
    /// The latest roll at the last review.
    followed: Option<Timestamp>,
    /// At the last review, this node had synced, and there was no roll.
    was_current: bool,
    /// Until then, members that have joined before the removal are added to `known`.
    news_until: Instant,
}

impl Witness {
    /// For a node that has not synced yet: it knows the members on its disk.
    pub fn at_start(node: &Node) -> Self {
        Self {
            known: admitted_members(node).collect(),
            followed: node.rolls().last().map(|roll| roll.since),
            ..Self::default()
        }
    }

    /// This manager has accepted the token of a node.
    pub fn admit(&mut self, joiner: NodeId, now: Now) {
        if self.admitted.len() < ADMITTED_MAX {
            self.admitted.insert(joiner, now.mono);
        }
    }

    /// The deadline for the first step of a rotation that this manager begins; `None`: the rotation has no roll. `former`: the
    /// manager that it demotes or removes with that step. A rotation that replaces one with a roll has a roll, too.
    pub fn begin_rotation(&mut self, node: &Node, now: Now, former: Option<NodeId>) -> Option<u64> {
        let is_needed = former.is_some() || node.rolls().last().is_some_and(|roll| !roll.is_open());
        let is_possible = node.keeps_rolls() && earlier_managers(node).all(|manager| Some(manager) == former);
        self.known.extend(admitted_members(node));
        (is_needed && is_possible).then_some(now.unix_ms)
    }

    /// Follows the member list of a manager. Returns the changes that it has to sign under the CA of the latest roll.
    pub fn review(&mut self, node: &Node, now: Now) -> Vec<SpecChange> {
        let me = node.identity().id;
        let present: BTreeSet<_> = node.possible_members().into_iter().collect();
        self.admitted.retain(|id, at| present.contains(id) || now.mono < *at + UNLISTED_TIME);
        let Some(roll) = node.rolls().last() else {
            // The first sync brings the members before it brings a removal.
            if node.has_synced() {
                self.known = present;
            }
            (self.followed, self.was_current) = (None, node.has_synced());
            return Vec::new();
        };
        // Also on a node that such a manager has admitted with the new key: all other managers may have been downgraded.
        if !roll.is_open() && earlier_managers(node).any(|manager| roll.counts(manager)) {
            return vec![of_cluster(roll.open())];
        }
        if !node.is_admitted(me) {
            // Once it is admitted, this node must not bring the others of its kind along.
            *self = Self { followed: Some(roll.since), ..Self::default() };
            return Vec::new();
        }

        self.follow(node, now, roll, &present);
        let nodes = self.known.iter().chain(self.admitted.keys()).copied().chain([me]);
        let nodes: BTreeSet<_> = nodes.filter(|id| node.removal(*id).is_none()).collect();
        let values = if roll.is_complete() {
            roll.add(me, &Vec::from_iter(nodes.into_iter().filter(|id| !roll.counts(*id))))
        } else if roll.since.signer == me {
            roll.begin(&Vec::from_iter(nodes))
        } else {
            Vec::new()
        };
        values.into_iter().map(of_cluster).collect()
    }

    /// Updates `known` while a rotation waits.
    fn follow(&mut self, node: &Node, now: Now, roll: &Roll, present: &BTreeSet<NodeId>) {
        let has_joined_before = |id: &NodeId, roll: &Roll| {
            node.member(*id).and_then(|member| member.meta).is_some_and(|meta| meta.joined_at_ms <= roll.deadline_ms)
        };
        // This manager may have been cut off with the former manager, and have heard of the removal late.
        let new = node.rolls().iter().find(|roll| Some(roll.since) > self.followed);
        if let Some(new) = new.filter(|new| new.since.signer != node.identity().id) {
            self.known.retain(|id| has_joined_before(id, new));
        }
        self.followed = Some(roll.since);

        // Either clock may be wrong, so both have to agree.
        if std::mem::take(&mut self.was_current) {
            self.news_until = now.mono + Duration::from_millis(NEWS_MS);
        }
        if let [first] = node.rolls()
            && now.mono < self.news_until
            && now.unix_ms < first.deadline_ms.saturating_add(NEWS_MS)
        {
            self.known.extend(present.iter().filter(|id| has_joined_before(id, first)));
        }
        // For the roll of a further removal.
        self.known.extend(present.iter().filter(|id| roll.counts(**id)));
        self.known.retain(|id| present.contains(id));
    }
}

fn admitted_members(node: &Node) -> impl Iterator<Item = NodeId> {
    node.possible_members().into_iter().filter(|id| node.is_admitted(*id))
}

/// The running managers whose version keeps no roll. The nodes that they admit have to count, and they give the new key to any manager.
fn earlier_managers(node: &Node) -> impl Iterator<Item = NodeId> {
    let is_earlier = |member: &Member| member.meta.as_ref().is_some_and(|meta| Programs::of(meta).lack(Feature::Rolls));
    let managers =
        node.members().into_iter().filter(|member| member.status.is_up() && member.role() == Some(Role::Manager));
    managers.filter(is_earlier).map(|member| member.swim.identity.id)
}

const fn of_cluster(value: SpecValue) -> SpecChange {
    SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None }
}

/// The deletions of all rolls. They go with the last step of a rotation.
pub fn end_of_rolls(node: &Node) -> Vec<SpecChange> {
    node.register_names(ADMITTED).map(|name| of_cluster(SpecValue::Register(name.to_owned(), None))).collect()
}
