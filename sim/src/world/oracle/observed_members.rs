//! What one node reports: its event stream folded into a listing of members, specs and endpoints, as a subscriber does it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gossipd::node::{Identity, Member};
use gossipd::record::spec::{NodeSpec, SpecEntry, SpecKey, Timestamp};
use gossipd::record::{NodeMeta, Status};

use super::observed_endpoints::ObservedEndpoints;
use crate::run_hash::RunHash;

/// One member, with all fields of [`Member`] whose changes cause an event.
#[derive(Debug, Clone)]
pub struct Row {
    /// Node id, generation and address.
    pub identity: Identity,
    /// Status.
    pub status: Status,
    /// Time of the last status change, in milliseconds since the Unix epoch by the observer's clock.
    pub since_ms: u64,
    /// SWIM incarnation at the time of the event. A new incarnation alone causes no event.
    pub incarnation: u16,
    /// Node metadata.
    pub meta: Option<Arc<NodeMeta>>,
    /// The observer does not reach it itself.
    pub is_unreached: bool,
    /// The observer lets it have the role of its certificate.
    pub is_admitted: bool,
    /// The specs set for this node.
    pub specs: Arc<NodeSpec>,
}

impl Row {
    /// All fields whose changes cause an event.
    pub(crate) fn reported(&self) -> (Identity, Status, u64, Option<&NodeMeta>, [bool; 2], &NodeSpec) {
        let Self { identity, status, since_ms, incarnation: _, meta, is_unreached, is_admitted, specs } = self;
        (*identity, *status, *since_ms, meta.as_deref(), [*is_unreached, *is_admitted], specs)
    }

    /// Whether both are equal and share their allocations.
    fn is_same(&self, other: &Self) -> bool {
        let plain =
            |row: &Self| (row.identity, row.status, row.since_ms, row.incarnation, row.is_unreached, row.is_admitted);
        let meta = |row: &Self| row.meta.as_ref().map(Arc::as_ptr);
        plain(self) == plain(other) && meta(self) == meta(other) && Arc::ptr_eq(&self.specs, &other.specs)
    }

    /// Identity and status.
    pub(crate) const fn seen(&self) -> (Identity, Status) {
        (self.identity, self.status)
    }
}

impl From<&Member> for Row {
    fn from(member: &Member) -> Self {
        let Member {
            swim,
            status,
            since_ms,
            meta: record,
            spec: decided,
            heard: _,
            rtt: _,
            distance: _,
            tcp_only: _,
            is_unreached,
            is_admitted,
            // Only of the observer itself, which has no row.
            is_cut_off: _,
        } = member;
        Self {
            identity: swim.identity,
            status: *status,
            since_ms: *since_ms,
            incarnation: swim.incarnation,
            meta: record.clone(),
            is_unreached: *is_unreached,
            is_admitted: *is_admitted,
            specs: Arc::clone(decided),
        }
    }
}

/// The latest rows of one member. Most observers hold equal rows, so they share them to save memory.
#[derive(Debug, Default)]
pub(crate) struct SharedRows(VecDeque<Arc<Row>>);

/// Rows remembered for sharing.
const SHARED_MAX: usize = 4;

impl SharedRows {
    /// An equal row that is shared already, or this one.
    pub(crate) fn share(&mut self, row: Row) -> Arc<Row> {
        if let Some(known) = self.0.iter().rev().find(|known| known.is_same(&row)) {
            return Arc::clone(known);
        }
        let row = Arc::new(row);
        if self.0.len() >= SHARED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Arc::clone(&row));
        row
    }
}

/// A spec entry in force at an observer.
#[derive(Debug, Clone)]
pub(crate) struct ObservedSpec {
    pub(crate) spec: Arc<SpecEntry>,
    /// Since when, in virtual microseconds.
    pub(crate) since_us: u64,
}

/// The listing of one node. Members are named by their index in the member oracle.
#[derive(Debug, Default)]
pub(crate) struct ObservedNode {
    rows: Vec<Option<Arc<Row>>>,
    specs: BTreeMap<SpecKey, ObservedSpec>,
    /// A sum of hashes over the specs: equal specs have equal sums.
    specs_hash: u128,
    revision: u64,
    endpoints: ObservedEndpoints,
}

impl ObservedNode {
    /// The view of a node that starts with these specs and endpoints.
    pub(crate) fn new(revision: u64, specs: Vec<Arc<SpecEntry>>, endpoints: ObservedEndpoints, now_us: u64) -> Self {
        let mut view = Self { revision, endpoints, ..Self::default() };
        for spec in specs {
            view.put_spec(spec.key(), Some(spec), now_us);
        }
        view
    }

    // ---- members -------------------------------------------------------------------------------------------------

    pub(crate) fn get(&self, member: usize) -> Option<&Row> {
        self.rows.get(member)?.as_deref()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &Row)> {
        self.rows.iter().enumerate().filter_map(|(member, row)| Some((member, row.as_deref()?)))
    }

    /// Reserves memory for exactly this number of rows.
    pub(crate) fn reserve_exact(&mut self, rows: usize) {
        self.rows.reserve_exact(rows);
    }

    /// Replaces a row. Returns the previous one.
    pub(crate) fn put(&mut self, member: usize, row: Option<Arc<Row>>) -> Option<Arc<Row>> {
        if self.rows.len() <= member {
            self.rows.resize_with(member + 1, || None);
        }
        std::mem::replace(self.rows.get_mut(member)?, row)
    }

    /// Notes the revision of an event. Returns whether it follows the previous one without a gap.
    pub(crate) const fn follow(&mut self, revision: u64) -> bool {
        let follows = revision == self.revision + 1;
        self.revision = revision;
        follows
    }

    // ---- specs ---------------------------------------------------------------------------------------------------

    pub(crate) fn spec(&self, key: &SpecKey) -> Option<&ObservedSpec> {
        self.specs.get(key)
    }

    /// All specs in force.
    pub(crate) fn specs(&self) -> impl Iterator<Item = (&SpecKey, &ObservedSpec)> {
        self.specs.iter()
    }

    /// Whether exactly these specs are in force.
    pub(crate) fn has_specs(&self, specs: &[Arc<SpecEntry>]) -> bool {
        let is_known = |spec: &Arc<SpecEntry>| self.specs.get(&spec.key()).is_some_and(|known| known.spec == *spec);
        specs.len() == self.specs.len() && specs.iter().all(is_known)
    }

    pub(crate) const fn specs_hash(&self) -> u128 {
        self.specs_hash
    }

    /// Replaces the spec with this key.
    pub(crate) fn put_spec(&mut self, key: SpecKey, new: Option<Arc<SpecEntry>>, now_us: u64) {
        let new = new.map(|spec| ObservedSpec { spec, since_us: now_us });
        self.specs_hash = self.specs_hash.wrapping_add(new.as_ref().map_or(0, |new| spec_hash(&new.spec)));
        let old = match new {
            Some(new) => self.specs.insert(key, new),
            None => self.specs.remove(&key),
        };
        self.specs_hash = self.specs_hash.wrapping_sub(old.map_or(0, |old| spec_hash(&old.spec)));
    }

    // ---- endpoints -----------------------------------------------------------------------------------------------

    pub(crate) const fn endpoints(&self) -> &ObservedEndpoints {
        &self.endpoints
    }

    pub(crate) const fn endpoints_mut(&mut self) -> &mut ObservedEndpoints {
        &mut self.endpoints
    }
}

/// The hash of a spec, which its timestamp identifies. Deletions do not count: each node collects them at another time.
pub(crate) fn spec_hash(spec: &SpecEntry) -> u128 {
    if spec.is_deletion() {
        return 0;
    }
    let Timestamp { at, signer } = spec.timestamp;
    let mut hash = RunHash::default();
    hash.number(at.bits());
    hash.bytes(signer.as_bytes());
    hash.value()
}
