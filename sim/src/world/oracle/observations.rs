//! What nodes reported about each other, over all of them: counts, status changes, and times until a status was seen.

use std::collections::BTreeMap;

use gossipd::node::Degraded;
use gossipd::record::Status;

use crate::results::outcome::{CHANGES_MAX, StatusChange};
use crate::world::host::{HostId, RECOVERY_US};

/// Counts of status changes and health reports since the last reset.
///
/// A node is healthy if no fault affects it. *Collateral*: subject and observer are healthy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Changes to `suspect`.
    pub suspicions: u64,
    /// Of these: the subject runs and is healthy.
    pub healthy_suspected: u64,
    /// Of these: the observer is healthy too.
    pub collateral_suspicions: u64,
    /// Changes to `down` of a running node.
    pub false_downs: u64,
    /// Of these: the subject is healthy.
    pub healthy_downs: u64,
    /// Of these: the observer is healthy too.
    pub collateral_downs: u64,
    /// Changes of running healthy nodes to `suspect` or `down` at observers with a fault.
    pub suspicions_by_faulty: u64,
    /// Changes from `down` to `ready` within ten seconds, while the subject runs and is healthy.
    pub flaps: u64,
    /// New generations that running nodes took at an unchanged address.
    pub new_generations: u64,
    /// Of these: by healthy nodes.
    pub collateral_new_generations: u64,
    /// Changes of status, identity or address, without first appearances.
    pub changes: u64,
    /// Changes to `suspect` or `down` of nodes that were leaving or had announced maintenance.
    pub suspected_while_leaving: u64,
    /// Reports of a member that the observer does not reach itself.
    pub unreached: u64,
    /// Health reports with the reason `isolated`.
    pub isolated_reports: u64,
    /// Health reports with the reason `slow`.
    pub slow_reports: u64,
    /// Health reports with the reason `udp-blocked`.
    pub udp_blocked_reports: u64,
    /// Most changes of one subject to `down` at one observer.
    pub downs_per_pair_max: u64,
}

/// Measures when observers list a member with a given status.
#[derive(Debug, Clone)]
pub struct StatusWatch {
    subject: HostId,
    member: usize,
    generation: u64,
    status: Status,
    at_us: u64,
    waiting: Vec<bool>,
    seen: Vec<(HostId, u64)>,
    is_open: bool,
    is_crash: bool,
}

impl StatusWatch {
    /// Watches for `status` of a generation of `subject`, or of a later one. `waiting`: the observers, by host.
    pub(in crate::world) const fn new(
        (subject, member, generation): (HostId, usize, u64),
        status: Status,
        at_us: u64,
        waiting: Vec<bool>,
        is_crash: bool,
    ) -> Self {
        Self { subject, member, generation, status, at_us, waiting, seen: Vec::new(), is_open: true, is_crash }
    }

    /// The host of the member.
    pub const fn subject(&self) -> HostId {
        self.subject
    }

    /// When it began.
    pub const fn at_us(&self) -> u64 {
        self.at_us
    }

    /// The observers that saw the status, and after which time.
    pub fn seen(&self) -> &[(HostId, u64)] {
        &self.seen
    }

    /// The process ended without a leave.
    pub const fn is_crash(&self) -> bool {
        self.is_crash
    }

    /// Whether `observer` should have seen the status and has not.
    pub(in crate::world) fn is_waiting(&self, observer: HostId) -> bool {
        self.waiting.get(observer.index()).copied().unwrap_or_default()
    }
}

/// All observations.
#[derive(Debug, Default)]
pub struct Observations {
    changes: Vec<StatusChange>,
    counts: Counts,
    watches: Vec<StatusWatch>,
    /// How often an observer listed a member as down, and when it did so last.
    downs: BTreeMap<(HostId, usize), (u64, u64)>,
    id_conflicts: Vec<(HostId, bool)>,
}

impl Observations {
    /// Sets all counts to zero.
    pub(crate) fn reset(&mut self) {
        self.counts = Counts::default();
        self.downs.clear();
    }

    /// Counts since the last reset.
    pub const fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Status changes, in order. Of large worlds the first appearances of members are left out.
    pub fn changes(&self) -> &[StatusChange] {
        &self.changes
    }

    /// All watches, closed ones too.
    pub fn watches(&self) -> &[StatusWatch] {
        &self.watches
    }

    /// Reports of a second node with the reporter's id, in order, and whether the reporter then yielded the id.
    pub fn id_conflicts(&self) -> &[(HostId, bool)] {
        &self.id_conflicts
    }

    pub(in crate::world) fn note_id_conflict(&mut self, reporter: HostId, yields: bool) {
        self.id_conflicts.push((reporter, yields));
    }

    pub(in crate::world) fn note_health(&mut self, reasons: &[Degraded]) {
        self.counts.isolated_reports += u64::from(reasons.contains(&Degraded::Isolated));
        self.counts.slow_reports += u64::from(reasons.contains(&Degraded::Slow));
        self.counts.udp_blocked_reports += u64::from(reasons.contains(&Degraded::UdpBlocked));
    }

    pub(in crate::world) fn note_unreached(&mut self, is_news: bool) {
        self.counts.unreached += u64::from(is_news);
    }

    pub(in crate::world) fn note_new_generation(&mut self, is_healthy: bool) {
        self.counts.new_generations += 1;
        self.counts.collateral_new_generations += u64::from(is_healthy);
    }

    // ---- watches -------------------------------------------------------------------------------------------------

    pub(in crate::world) fn watch(&mut self, watch: StatusWatch) {
        self.watches.push(watch);
    }

    /// A new generation of the member runs: its earlier watches end.
    pub(in crate::world) fn close_watches(&mut self, member: usize) {
        self.watches.iter_mut().filter(|watch| watch.member == member).for_each(|watch| watch.is_open = false);
    }

    /// `observer` lists a generation of the member with this status.
    pub(in crate::world) fn note_status(
        &mut self,
        observer: HostId,
        member: usize,
        (generation, status): (u64, Status),
        now_us: u64,
    ) {
        for watch in self.watches.iter_mut().filter(|watch| watch.is_open && watch.member == member) {
            let is_meant = watch.status == status && watch.generation <= generation;
            if let Some(waits) = watch.waiting.get_mut(observer.index()).filter(|waits| is_meant && **waits) {
                *waits = false;
                watch.seen.push((observer, now_us - watch.at_us));
            }
        }
    }

    // ---- changes -------------------------------------------------------------------------------------------------

    /// Counts a status change, and keeps it if `is_kept`. `is_away`: the member was leaving or in maintenance.
    pub(crate) fn note_change(
        &mut self,
        observer: HostId,
        member: usize,
        change: StatusChange,
        is_away: bool,
        is_kept: bool,
    ) {
        let StatusChange { at_us, old, new, subject_runs, subject_is_healthy, observer_is_healthy, .. } = change;
        let Self { counts, downs, .. } = self;
        counts.changes += u64::from(old.is_some());
        let is_false = subject_runs && subject_is_healthy;
        match new {
            Some(Status::Suspect) => {
                counts.suspicions += 1;
                counts.healthy_suspected += u64::from(is_false);
                counts.collateral_suspicions += u64::from(is_false && observer_is_healthy);
                counts.suspicions_by_faulty += u64::from(is_false && !observer_is_healthy);
                counts.suspected_while_leaving += u64::from(is_away);
            }
            Some(Status::Down) if old != Some(Status::Down) => {
                counts.false_downs += u64::from(subject_runs);
                counts.healthy_downs += u64::from(is_false);
                counts.collateral_downs += u64::from(is_false && observer_is_healthy);
                counts.suspicions_by_faulty += u64::from(is_false && !observer_is_healthy);
                counts.suspected_while_leaving += u64::from(is_away);
                let (count, last_us) = downs.entry((observer, member)).or_default();
                (*count, *last_us) = (*count + 1, at_us);
                counts.downs_per_pair_max = counts.downs_per_pair_max.max(*count);
            }
            Some(Status::Ready) if old == Some(Status::Down) => {
                let last_us = downs.get(&(observer, member)).map_or(0, |(_, last_us)| *last_us);
                counts.flaps += u64::from(is_false && at_us - last_us < RECOVERY_US);
            }
            _ => {}
        }
        if is_kept && self.changes.len() < CHANGES_MAX {
            self.changes.push(change);
        }
    }
}
