//! The oracle: the true state of the simulated cluster, beside what each node reports of it.
//!
//! | module | content |
//! |---|---|
//! | `members`, `specs`, `endpoints` | the true state: which nodes run, which specs were set, what owners wrote |
//! | `observed_members`, `observed_endpoints` | what one node reports: its event stream, folded into a listing |
//! | `lives` | when each endpoint is usable at one node |
//! | `observations` | counts and times of status changes, over all nodes |
//! | `member_events` | compares each event with the true state |
//! | `answers` | whether what nodes say about services agrees with what runs |
//! | `deletions` | which managers have to remember a deletion |
//! | `bridges` | whether a third region reaches both ends of a broken link |
//! | `audit_members`, `audit_endpoints` | compare the whole state of nodes from time to time |
//!
//! `checks` decides whether a difference is an error.

mod answers;
pub mod audit_endpoints;
pub mod audit_members;
mod bridges;
mod deletions;
pub mod endpoints;
pub(crate) mod lives;
pub mod member_events;
pub mod members;
pub mod observations;
pub mod observed_endpoints;
pub mod observed_members;
pub mod specs;

use std::sync::Arc;

use self::answers::AnswerOracle;
use self::deletions::DeletionOracle;
use self::endpoints::EndpointOracle;
use self::members::MemberOracle;
use self::observations::Observations;
use self::observed_members::{ObservedNode, Row};
use self::specs::SpecOracle;
use crate::world::host::HostId;

/// The true state, and one view for each host.
#[derive(Debug, Default)]
pub(in crate::world) struct Oracle {
    pub(in crate::world) members: MemberOracle,
    pub(in crate::world) specs: SpecOracle,
    pub(in crate::world) endpoints: EndpointOracle,
    pub(in crate::world) observations: Observations,
    answers: AnswerOracle,
    pub(in crate::world) deletions: DeletionOracle,
    views: Vec<ObservedNode>,
}

impl Oracle {
    /// A host was added.
    pub(in crate::world) fn add_view(&mut self) {
        self.views.push(ObservedNode::default());
    }

    #[expect(clippy::indexing_slicing, reason = "each host has a view")]
    pub(in crate::world) fn view(&self, observer: HostId) -> &ObservedNode {
        &self.views[observer.index()]
    }

    #[expect(clippy::indexing_slicing, reason = "each host has a view")]
    pub(in crate::world) fn view_mut(&mut self, observer: HostId) -> &mut ObservedNode {
        &mut self.views[observer.index()]
    }

    /// `observer` lists a member differently. Returns the row before.
    pub(in crate::world) fn replace_row(
        &mut self,
        observer: HostId,
        member: usize,
        row: Option<Arc<Row>>,
    ) -> Option<Arc<Row>> {
        let is_correct = self.members.is_correct(member, row.as_deref());
        let before = self.view_mut(observer).put(member, row);
        let was_correct = self.members.is_correct(member, before.as_deref());
        self.members.count_correct(member, was_correct, is_correct);
        before
    }

    /// The node of `observer` has stopped: its rows no longer count.
    pub(in crate::world) fn stop_view(&mut self, observer: HostId) {
        let Some(view) = self.views.get(observer.index()) else { return };
        for (member, row) in view.iter() {
            let was_correct = self.members.is_correct(member, Some(row));
            self.members.count_correct(member, was_correct, false);
        }
    }

    /// The true state of a member has changed: counts again which of the running `observers` list it correctly.
    pub(in crate::world) fn recount(&mut self, member: usize, observers: impl Iterator<Item = HostId>) {
        let is_correct = |observer: &HostId| self.members.is_correct(member, self.view(*observer).get(member));
        let correct = observers.filter(is_correct).count();
        self.members.set_correct(member, correct);
    }
}
