//! Which nodes count while the CA rotation after the removal or demotion of a manager waits. Pure.
//!
//! Until that rotation ends, the former manager can issue certificates that all members accept. If it is cut off, it does so in good
//! faith. So a certificate is not enough: a node counts if a remaining manager has put it on the rotation's [`Roll`], with a signature
//! under the new CA. `driver::admissions` decides whom a manager signs for.
//!
//! | a node that is not on the roll | from when |
//! |---|---|
//! | gets no key, token or certificate ([`Rolls::may_get_keys`]) | the first step of the rotation |
//! | is listed as a worker ([`Rolls::admitted`]), and its later entries are void ([`Rolls::voids`]) | the roll is complete |
//!
//! A refused request is repeated, so the first row can act on an incomplete roll. The second row would take rights from true managers.
//! The rotation waits for such a node as for any member, so it keeps running until an operator admits or removes it.
//!
//! # Stored form
//! The first step of such a rotation has a deadline: the wall clock of its signer. The roll is in registers below [`ADMITTED`], which earlier
//! versions store and ignore. The last step deletes them.
//!
//! | name | value |
//! |---|---|
//! | `CA/SIGNER/ID` | node ids with spaces between them, the first of which is `ID` |
//! | `CA` | the number of ids that the step's signer has written first, or `all`: every node counts |

use std::collections::BTreeSet;
use std::sync::Arc;

use super::store::StoredSpec;
use crate::record::NodeId;
use crate::record::spec::{CaStep, SpecEntry, SpecValue, Subject, Timestamp};
use crate::reserved::ADMITTED;
use crate::wire::certificate::ca_tag;

/// So many ids fit into a register.
const IDS_PER_REGISTER: usize = 19;
const ALL: &str = "all";

/// The nodes that count in one rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roll {
    /// The first step of the rotation. Its signer counts.
    pub since: Timestamp,
    /// The wall clock of that signer, in milliseconds since the Unix epoch.
    pub deadline_ms: u64,
    /// The tags of the rotation's CA, and of later CAs. The former manager has none of their keys.
    cas: Vec<u32>,
    nodes: Arc<BTreeSet<NodeId>>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Incomplete,
    Complete,
    /// Every node counts.
    Open,
}

impl Roll {
    /// `registers`: those below [`ADMITTED`].
    fn read(since: Timestamp, deadline_ms: u64, cas: Vec<u32>, registers: &[&StoredSpec]) -> Self {
        let mut roll = Self { since, deadline_ms, cas, nodes: Arc::default(), state: State::Incomplete };
        let own_name = roll.name();
        let mut nodes = BTreeSet::from([since.signer]);
        let mut first = nodes.clone();
        let mut head = None;
        for held in registers.iter().filter(|held| roll.is_new_ca(held.ca)) {
            let SpecValue::Register(name, Some(value)) = &held.spec.value else { continue };
            match name.strip_prefix(&own_name) {
                Some("") => head = Some(value.as_str()),
                Some(_) => {
                    let ids = value.split(' ').filter_map(|id| id.parse::<NodeId>().ok());
                    first.extend(ids.clone().filter(|_| held.spec.timestamp.signer == since.signer));
                    nodes.extend(ids);
                }
                None => {}
            }
        }

        roll.nodes = Arc::new(nodes);
        roll.state = match head {
            Some(ALL) => State::Open,
            Some(count) if count.parse().is_ok_and(|count: usize| count <= first.len()) => State::Complete,
            _ => State::Incomplete,
        };
        roll
    }

    fn name(&self) -> String {
        format!("{ADMITTED}{:08x}", self.cas.first().copied().unwrap_or_default())
    }

    /// Whether a node is on this roll.
    pub fn counts(&self, node: NodeId) -> bool {
        self.is_open() || self.nodes.contains(&node)
    }

    /// The nodes for which a manager has signed.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// Whether all that the step's signer has written first is here.
    pub fn is_complete(&self) -> bool {
        self.state != State::Incomplete
    }

    /// Whether every node counts.
    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// Whether a signature under the CA with this tag can put nodes on the roll.
    pub fn is_new_ca(&self, tag: u32) -> bool {
        self.cas.contains(&tag)
    }

    /// The registers with which `signer` adds nodes.
    pub fn add(&self, signer: NodeId, nodes: &[NodeId]) -> Vec<SpecValue> {
        let register = |ids: &[NodeId]| {
            let ids: Vec<_> = ids.iter().map(NodeId::to_string).collect();
            Some(SpecValue::Register(format!("{}/{signer}/{}", self.name(), ids.first()?), Some(ids.join(" "))))
        };
        nodes.chunks(IDS_PER_REGISTER).filter_map(register).collect()
    }

    /// The registers with which the step's signer writes the roll. It is among the `nodes`.
    pub fn begin(&self, nodes: &[NodeId]) -> Vec<SpecValue> {
        let mut registers = self.add(self.since.signer, nodes);
        registers.push(SpecValue::Register(self.name(), Some(nodes.len().to_string())));
        registers
    }

    /// The register with which every node counts.
    pub fn open(&self) -> SpecValue {
        SpecValue::Register(self.name(), Some(ALL.to_owned()))
    }
}

/// The rolls of the rotations that wait, the oldest first. A second removal begins a second rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct Rolls(Vec<Roll>);

impl Rolls {
    /// `steps`: the first steps of the rotations since the last one has ended, in order of time.
    pub(super) fn read(steps: &[StoredSpec], registers: &[&StoredSpec]) -> Self {
        let tag = |step: &StoredSpec| match &step.spec.value {
            SpecValue::Ca(CaStep { certificate, .. }) => Some(ca_tag(certificate)),
            _ => None,
        };
        // Only the CAs of steps that count are new CAs. Otherwise a stranger would admit itself under a CA of its own.
        let mut rolls = Self::default();
        let mut founders: Vec<Timestamp> = Vec::new();
        for step in steps {
            // `init --force-new-cluster` signs its step under the new CA. A node trusts that CA only if an operator has told it to.
            let is_forced = tag(step) == Some(step.ca);
            let Some(ca) = tag(step).filter(|_| is_forced || !rolls.voids(step)) else { continue };
            founders.extend(is_forced.then_some(step.spec.timestamp));
            for roll in &mut rolls.0 {
                *roll = Roll::read(roll.since, roll.deadline_ms, [roll.cas.as_slice(), &[ca]].concat(), registers);
                let later = founders.iter().filter(|founder| **founder > roll.since);
                Arc::make_mut(&mut roll.nodes).extend(later.map(|founder| founder.signer));
            }
            let SpecEntry { timestamp, deadline_ms, .. } = *step.spec;
            rolls.0.extend(deadline_ms.map(|deadline_ms| Roll::read(timestamp, deadline_ms, vec![ca], registers)));
        }
        rolls
    }

    pub(in crate::node) fn all(&self) -> &[Roll] {
        &self.0
    }

    /// Whether a manager may give a node keys, tokens or a certificate.
    pub(in crate::node) fn may_get_keys(&self, node: NodeId) -> bool {
        self.0.last().is_none_or(|roll| roll.counts(node))
    }

    /// The nodes that have the role of their certificate. `None`: all nodes.
    pub(in crate::node) fn admitted(&self) -> Option<&Arc<BTreeSet<NodeId>>> {
        let roll = self.0.iter().rfind(|roll| roll.is_complete())?;
        (!roll.is_open()).then_some(&roll.nodes)
    }

    /// Whether an entry is void, because its signer is neither on the roll of that time nor on a later one. Any node may pause or drain itself.
    pub(super) fn voids(&self, held: &StoredSpec) -> bool {
        self.refuses(&held.spec, held.ca)
    }

    /// The same for an entry with a signature under the CA with this tag.
    pub(super) fn refuses(&self, entry: &SpecEntry, ca: u32) -> bool {
        let signer = entry.timestamp.signer;
        let applying = self.0.iter().rposition(|roll| roll.is_complete() && roll.since < entry.timestamp);
        let Some(rolls @ [roll, ..]) = applying.and_then(|first| self.0.get(first..)) else { return false };
        !roll.is_new_ca(ca) && !entry.is_own_pause() && !rolls.iter().any(|roll| roll.counts(signer))
    }
}

/// Whether an entry is a register of a roll.
pub(super) fn is_of_roll(entry: &SpecEntry) -> bool {
    entry.subject == Subject::Cluster
        && matches!(&entry.value, SpecValue::Register(name, _) if name.starts_with(ADMITTED))
}
