//! Notices that tables do not arrive. Nothing depends on the result but a finding.
//!
//! A comparison shows which tables are newer elsewhere. If even the comparison fails, only the digests show that some table is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::store::{EndpointStore, TableId};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::{Instant, Now};
use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::{IWant, Scope};

/// How long a table may be missing. A transfer that works takes a round trip or two.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long the result of a comparison counts. While a difference lasts, the next comparison comes sooner.
const MEMORY: Duration = Duration::from_secs(30);
/// Tables that are followed. A few are enough for a finding.
const TABLES_MAX: usize = 64;

/// What a node has not received for 10 s.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingTables {
    /// Members that are up, and of which another node has a newer table.
    pub owners: BTreeSet<NodeId>,
    /// Members that are back with a new start. Their endpoints are still marked as those of a node that is down.
    pub returned: BTreeSet<NodeId>,
    /// The tables differ from those of other members, and comparisons fail.
    pub comparisons_fail: bool,
}

/// The first and the last time at which something was seen.
#[derive(Debug, Clone, Copy)]
struct Span {
    first: Instant,
    last: Instant,
}

impl Span {
    const fn at(now: Now) -> Self {
        Self { first: now.mono, last: now.mono }
    }

    fn is_current(self, now: Now) -> bool {
        now.mono <= self.last + MEMORY
    }
}

/// What comparisons have shown to be missing.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Each table with the version that this node has.
    wanted: BTreeMap<TableId, (Version, Span)>,
    /// Comparisons that have failed in a row.
    failures: Option<Span>,
}

impl Lag {
    /// A comparison has found these newer tables at another node.
    pub(super) fn wanted(&mut self, store: &EndpointStore, now: Now, wants: &[IWant]) {
        self.wanted
            .retain(|table, (held, span)| span.is_current(now) && store.version(table.scope, table.owner) == *held);
        for &IWant { scope, owner, .. } in wants {
            let table = TableId { scope, owner };
            if let Some((_, span)) = self.wanted.get_mut(&table) {
                span.last = now.mono;
            } else if self.wanted.len() < TABLES_MAX {
                self.wanted.insert(table, (store.version(scope, owner), Span::at(now)));
            }
        }
    }

    /// A comparison, or the fetch that followed it, got no answer.
    pub(super) fn failed(&mut self, now: Now) {
        let first = self.failures.filter(|span| span.is_current(now)).map_or(now.mono, |span| span.first);
        self.failures = Some(Span { first, last: now.mono });
    }

    /// A comparison has got an answer, or another node has the same tables.
    pub(super) const fn succeeded(&mut self) {
        self.failures = None;
    }

    pub(super) fn missing(
        &self,
        core: &Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
    ) -> MissingTables {
        let is_held = |TableId { scope, owner }| match scope {
            Scope::Attachments => true,
            Scope::Network(network) => store.is_attached(network, owner) && store.is_attached(network, core.me.id),
        };
        let late = self.wanted.iter().filter(|(table, (held, span))| {
            let is_up = members.swim(table.owner).is_some_and(|swim| swim.is_active());
            let is_missing = is_held(**table) && store.version(table.scope, table.owner) == *held;
            is_up && is_missing && span.is_current(now) && now.mono >= span.first + PATIENCE
        });
        let returned = core.returns.iter().filter(|(_, held)| now.mono >= held.since + PATIENCE);
        MissingTables {
            owners: late.map(|(table, _)| table.owner).collect(),
            returned: returned.map(|(id, _)| *id).collect(),
            comparisons_fail: self
                .failures
                .is_some_and(|span| span.is_current(now) && span.last >= span.first + PATIENCE),
        }
    }
}
