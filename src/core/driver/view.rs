//! How far programs can trust the lists of this node: `joined` and `isolated` in the API.
//!
//! | node | it is joined |
//! |---|---|
//! | without any other member at its start | at once |
//! | in a new group that waits for its seeds | when the caller says so, as only the caller knows the seeds |
//! | whose other members have all left or were removed | without a sync |
//! | any other | when its lists are [complete](Node::is_complete) |
//!
//! A node is isolated while no other member answers, while members list it as down and it cannot return, and while another machine
//! has its id. Schedulers take over no work on such a node.

use std::time::Duration;

use crate::node::{Instant, Node, Now};

/// A muted node looks from time to time whether its id is still in use. This long, it may be muted again.
const DOUBT: Duration = Duration::from_secs(30);
/// A node without members tries its former contacts for this time.
const CONTACTS_PATIENCE: Duration = Duration::from_secs(3);

/// See the module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct View {
    /// The lists are complete. This does not end.
    pub is_joined: bool,
    /// The lists grow old.
    pub is_isolated: bool,
    /// Members list this node as down, and it cannot return yet.
    pub is_held_down: bool,
}

/// What a node knows of other members when it starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Company {
    /// It has a reason to believe that there are any, although it may have lost their addresses.
    pub has_had_members: bool,
    /// Its stored member list is complete: an empty one means that the other members are gone, and not that they are unknown.
    pub knows_members: bool,
    /// It is in a new group that waits for its seeds, so a sync proves nothing.
    pub waits_for_seeds: bool,
}

/// Decides the [`View`].
#[derive(Debug)]
pub(super) struct Judge {
    shown: View,
    is_joined: bool,
    company: Company,
    /// From then on, a node without members is the only one.
    alone_from: Instant,
    hears_nobody: bool,
    last_muted: Option<Instant>,
}

impl Judge {
    pub(super) fn new(now: Instant, company: Company, has_contacts: bool) -> Self {
        let is_joined = !has_contacts && !company.has_had_members && !company.waits_for_seeds;
        Self {
            shown: View { is_joined, ..View::default() },
            is_joined,
            company,
            alone_from: if has_contacts { now + CONTACTS_PATIENCE } else { now },
            hears_nobody: false,
            last_muted: None,
        }
    }

    /// What listeners were told last.
    pub(super) const fn shown(&self) -> View {
        self.shown
    }

    pub(super) const fn set_joined(&mut self) {
        self.is_joined = true;
    }

    pub(super) const fn stop_waiting_for_seeds(&mut self) {
        self.company.waits_for_seeds = false;
    }

    pub(super) const fn set_hears_nobody(&mut self, hears_nobody: bool) {
        self.hears_nobody = hears_nobody;
    }

    /// Looks whether the lists are complete. Listeners must have all changes of `node` by now.
    pub(super) fn follow_lists(&mut self, now: Instant, node: &Node) {
        if self.is_joined || self.company.waits_for_seeds {
            return;
        }
        let has_members = node.knows_other_members();
        self.company.knows_members |= has_members;
        let is_only_member = self.company.knows_members && !has_members && now >= self.alone_from;
        self.is_joined = is_only_member || node.is_complete();
    }

    /// The new view, if it has changed. `waits_for_disk`: a new generation cannot be announced yet.
    pub(super) fn change(&mut self, now: Now, node: &Node, waits_for_disk: bool) -> Option<View> {
        let is_held_down = waits_for_disk || node.is_held_down(now);
        let is_in_doubt = self.is_id_in_doubt(now.mono, node.is_muted());
        let is_isolated = self.hears_nobody || is_held_down || is_in_doubt;
        let view = View { is_joined: self.is_joined, is_isolated, is_held_down };
        (std::mem::replace(&mut self.shown, view) != view).then_some(view)
    }

    fn is_id_in_doubt(&mut self, now: Instant, is_muted: bool) -> bool {
        self.last_muted = if is_muted { Some(now) } else { self.last_muted.filter(|at| now < *at + DOUBT) };
        self.last_muted.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn muted_node_stays_isolated_while_it_looks_for_the_other_machine() {
        let mut judge = Judge::new(Instant::ZERO, Company::default(), true);
        let steps = [(0, false), (1, true), (300, true), (301, false), (303, true), (304, false), (333, false)];
        let in_doubt =
            steps.map(|(s, is_muted)| judge.is_id_in_doubt(Instant::ZERO + Duration::from_secs(s), is_muted));
        assert_eq!(in_doubt, [false, true, true, true, true, true, false]);
    }
}
