//! How late a failure shows (`docs/failure-detection.md`).
//!
//! | failure | deadline |
//! |---|---|
//! | the only fault of a calm cluster | the times of the profile |
//! | any other, if the observer has probers | `down` when the cluster has settled |
//! | any member of which the observer can have no sign, whatever else happens | no longer `ready` after the longest silence |

use std::collections::{BTreeMap, BTreeSet};

use gossipd::driver::Driver;
use gossipd::node::micros;
use gossipd::record::Status;

use super::calm::{Disturbance, Harm, Look};
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;
use crate::world::rare_states::Rare;

/// With so many healthy peers, a node gets the reports that a verdict needs, whichever other members are sick.
pub(super) const PROBERS: usize = 2;

/// How a host has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// Its kernel refuses connections.
    Killed,
    /// Its kernel accepts connections, and its process stands still.
    Paused,
    Silent,
}

/// The time for which a member has announced its absence.
pub(super) fn window_us(row: &Row) -> u64 {
    row.meta.as_ref().map_or(0, |meta| u64::from(meta.maintenance_s) * 1_000_000)
}

impl World {
    pub(super) fn judge_failures(&mut self, look: &Look) {
        for observer in look.quiet.keys().copied() {
            for subject in self.hosts().filter(|subject| *subject != observer) {
                self.judge_failed(look, observer, subject);
            }
        }

        let now_us = self.now_us();
        let before = std::mem::take(&mut self.promises.unheard_us);
        for observer in self.hosts() {
            for member in self.unheard_members(observer) {
                let since_us = before.get(&(observer, member)).copied().unwrap_or(now_us);
                self.promises.unheard_us.insert((observer, member), since_us);
                self.judge_unheard(look, observer, member, since_us);
            }
        }
    }

    /// How `host` has failed without a break, and since when.
    pub(super) fn failure_of(&self, host: HostId) -> Option<(Failure, u64)> {
        let target = self.host(host);
        if !target.is_running() {
            let has_been_off = self.disturbances(Harm::Process).any(|fault| {
                fault.hits(host)
                    && fault.lasts_after(self.turnover_us(host))
                    && matches!(fault.fault.what, What::Crash { .. })
            });
            return Some((if has_been_off { Failure::Silent } else { Failure::Killed }, self.turnover_us(host)));
        }
        let mut lasting = self.disturbances(Harm::Silence).filter(|fault| fault.hits(host) && fault.to_us.is_none());
        let fault = lasting.find(|fault| {
            matches!(fault.fault.what, What::Pause | What::Freeze)
                && fault.fault.flap.is_none()
                && fault.from_us > target.started_us()
        })?;
        let failure = if fault.fault.what == What::Pause { Failure::Paused } else { Failure::Silent };
        target.is_paused().then_some((failure, fault.from_us))
    }

    /// For how long nodes wait for the process of a host with this failure.
    fn patience_us(&self, failure: Option<Failure>) -> u64 {
        if failure == Some(Failure::Paused) { micros(self.cluster.config().unresponsive_timeout) } else { 0 }
    }

    // ---- a quiet observer ----------------------------------------------------------------------------------------

    /// A failed node is not listed as up.
    fn judge_failed(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let Some((failure, failed_us)) = self.failure_of(subject) else { return };
        let deadlines = look.deadlines;
        let is_young =
            self.now_us() < failed_us + deadlines.down_us + self.patience_us(Some(failure)) + deadlines.settle_us;
        let is_sudden = self.goodbye_of(subject).is_none() && !self.shuts_down(subject) && !self.is_cloned(subject);

        if is_young && is_sudden && self.is_single_failure(look, subject, failed_us) {
            self.judge_single_failure(look, observer, subject, (failure, failed_us));
        } else {
            self.judge_lasting_failure(look, observer, subject, (failure, failed_us));
        }
    }

    /// Whether nothing else has happened since the time to settle before the failure of `subject`, and three nodes are left.
    fn is_single_failure(&self, look: &Look, subject: HostId, at_us: u64) -> bool {
        let Some(calm_us) = at_us.checked_sub(look.deadlines.settle_us) else { return false };
        let others = self.promises.calm.turnover_us.iter().filter(|(host, _)| **host != subject);
        // A member that has been gone for long is down, and takes no part.
        let is_long_gone = |fault: &Disturbance| fault.harm == Harm::Process && fault.from_us <= calm_us;
        let all = self.promises.calm.disturbances.iter();
        let faults: Vec<_> = all
            .filter(|fault| fault.harm != Harm::Nothing && fault.lasts_after(calm_us) && !is_long_gone(fault))
            .collect();
        let survivors = look.quiet.len();
        others.into_iter().all(|(_, us)| *us <= calm_us)
            && self.host(subject).started_us() <= calm_us
            && faults.len() <= 1
            && faults.into_iter().all(|fault| fault.from_us == at_us && fault.fault.hosts == [subject.index()])
            && self.running().all(|host| host == subject || look.quiet.contains_key(&host))
            && look.connected.len() == survivors * survivors.saturating_sub(1)
            && survivors >= 2
            && self.net.is_lossless()
    }

    /// Whether `subject` was suspected before that time. It may then be down later.
    pub(super) fn has_false_alarms(&self, subject: HostId, at_us: u64) -> bool {
        let mut changes = self.oracle.observations.changes().iter().take_while(|change| change.at_us < at_us);
        changes.any(|change| change.subject == subject.index() && change.new.is_some_and(|new| new != Status::Ready))
    }

    fn judge_single_failure(
        &mut self,
        look: &Look,
        observer: HostId,
        subject: HostId,
        (failure, failed_us): (Failure, u64),
    ) {
        let Some(status) = self.status(observer, subject).filter(|status| *status != Status::Left) else { return };
        let (deadlines, waits_us) = (look.deadlines, self.patience_us(Some(failure)));
        let suspect_us = waits_us + deadlines.suspect_us;
        let down_us = if failure == Failure::Killed { suspect_us } else { waits_us + deadlines.down_us };
        let limit_us = if status == Status::Ready { suspect_us } else { down_us };
        if self.now_us() <= failed_us + limit_us {
            return;
        }

        self.reach(Rare::SingleFailure);
        self.reach(Rare::FailureDeadline);
        let holds = !status.is_up()
            || self.excuse(Excuse::FalseAlarms, status == Status::Suspect && self.has_false_alarms(subject, failed_us));
        self.promise(Rule::Late, holds, |_| {
            format!(
                "{observer} lists {subject} as {} more than {} after it failed: {failure:?}",
                status.word(),
                span(limit_us)
            )
        });
    }

    fn judge_lasting_failure(
        &mut self,
        look: &Look,
        observer: HostId,
        subject: HostId,
        (failure, failed_us): (Failure, u64),
    ) {
        let (Some(row), Some(quiet_us)) = (self.row(observer, subject), look.quiet.get(&observer)) else { return };
        let (status, now_us) = (row.status, self.now_us());
        let limit_us = window_us(row)
            + self.patience_us(Some(failure))
            + micros(self.cluster.config().alone_timeout)
            + look.deadlines.settle_us;
        if status == Status::Left || now_us < failed_us.max(*quiet_us) + limit_us {
            return;
        }

        // Each change of the hosts or the network may take away the probers of a round.
        let faults = self.disturbances(Harm::Silence).map(|fault| fault.to_us.unwrap_or(fault.from_us));
        let changed_us = faults.chain(self.promises.calm.turnover_us.values().copied()).fold(0, u64::max);
        let peers = look.connected.keys().filter(|(one, _)| *one == observer).count();
        let sick = || self.running().filter(|other| ![observer, subject].contains(other));
        let has_sick_prober = peers < PROBERS && sick().any(|other| self.has_lasting_fault(observer, other));
        // A muted node answers connections, and probes for no other node, like a node whose UDP port is blocked.
        let has_muted_prober =
            peers < PROBERS && self.promises.claims.muted_us.is_some_and(|muted_us| now_us < muted_us + limit_us);
        let excuses = [
            (Excuse::Cloned, self.is_cloned(subject)),
            (Excuse::Isolated, self.may_be_isolated(observer, subject, failure)),
            (Excuse::SickProber, has_sick_prober),
            (Excuse::MutedProber, has_muted_prober),
            (Excuse::LaterFault, now_us < changed_us + limit_us),
        ];
        self.reach_if(Rare::FailureDeadline, excuses.iter().all(|(_, applies)| !applies));
        self.promise(Rule::Late, !status.is_up() || self.excuses(excuses), |_| {
            format!(
                "{observer} still lists {subject} as {}, which failed at {}: {failure:?}",
                status.word(),
                span(failed_us)
            )
        });
    }

    /// Whether a fault slows or silences `other`, or its path to `observer`.
    fn has_lasting_fault(&self, observer: HostId, other: HostId) -> bool {
        let mut lasting = self.disturbances(Harm::Silence).filter(|fault| fault.to_us.is_none());
        lasting.any(|fault| fault.hits(other) || fault.is_between(observer, other))
    }

    /// Whether `observer` says that it is isolated, and this failure has not shown it otherwise.
    fn may_be_isolated(&self, observer: HostId, subject: HostId, failure: Failure) -> bool {
        let Some(view) = self.host(observer).driver().map(Driver::view).filter(|view| view.is_isolated) else {
            return false;
        };
        // A refused connection keeps a node from calling itself isolated, and ends no isolation. A node that joins may see no refusal: it
        // does not know yet how far the members are.
        let has_had_silence = self.promises.calm.disturbances.iter().any(|fault| {
            fault.harm != Harm::Nothing
                && !matches!(fault.fault.what, What::Kill { new_address: false, announce_s: None, .. })
        });
        let has_moved = self.row(observer, subject).is_some_and(|row| row.identity.addr != self.addr(subject));
        has_had_silence
            || failure != Failure::Killed
            || has_moved
            || !view.is_joined
            || self.may_miss_refusals(observer)
    }

    // ---- any observer --------------------------------------------------------------------------------------------

    /// The working hosts whose packets can reach `observer`, directly or through each other.
    pub(super) fn audible_hosts(&self, observer: HostId) -> BTreeSet<HostId> {
        let cuts: Vec<_> = self.disturbances(Harm::Silence).filter_map(Disturbance::lasting_cut).collect();
        let mut others: Vec<_> =
            self.running().filter(|other| *other != observer && self.failure_of(*other).is_none()).collect();
        // The simulator hands the packets of a liar to their receivers, past each cut.
        let lies = |host: HostId| {
            self.disturbances(Harm::Silence)
                .any(|fault| fault.hits(host) && fault.to_us.is_none() && matches!(fault.fault.what, What::Lies { .. }))
        };
        let mut audible = BTreeSet::from([observer]);
        let mut receivers = vec![observer];
        while let Some(to) = receivers.pop() {
            let is_open =
                |from: &mut HostId| lies(*from) || cuts.iter().all(|path| !path.affects(from.index(), to.index()));
            receivers.extend(others.extract_if(.., is_open).inspect(|from| _ = audible.insert(*from)));
        }
        audible
    }

    /// The members of which the node on `observer` can have no sign. A short retention time may end before the deadline, so the members that
    /// the node has forgotten count, too.
    fn unheard_members(&self, observer: HostId) -> Vec<usize> {
        if !self.is_running(observer) || self.goodbye_of(observer).is_some() {
            return Vec::new();
        }
        let audible: BTreeSet<_> = self.audible_hosts(observer).iter().map(|host| self.host(*host).member()).collect();
        let (view, process) = (self.oracle.view(observer), self.host(observer).process());
        let listed = view.iter().filter(|(_, row)| row.status != Status::Left).map(|(member, _)| member);
        let forgotten = self.promises.forgotten.range((observer, process, 0)..(observer, process + 1, 0));
        let forgotten = forgotten.map(|(.., member)| *member).filter(|member| view.get(*member).is_none());
        listed.chain(forgotten).filter(|member| !audible.contains(member)).collect()
    }

    /// No member stays ready without a sign of it, also if no verdict is possible.
    fn judge_unheard(&mut self, look: &Look, observer: HostId, member: usize, unheard_us: u64) {
        let Some(subject) = self.oracle.members.host(member) else { return };
        let row = self.oracle.view(observer).get(member);
        let (is_ready, now_us) = (row.is_some_and(|row| row.status == Status::Ready), self.now_us());
        let failure = self.failure_of(subject).filter(|_| self.host(subject).member() == member);
        // One fault may follow another between two looks.
        let silent_us = match failure {
            Some((_, failed_us)) => failed_us,
            None => self.disturbances(Harm::Silence).filter_map(|fault| fault.to_us).fold(0, u64::max),
        };
        // Late news of the member is a sign, too.
        let promises = &self.promises;
        let told = [&promises.listed_us, &promises.refuted_us, &promises.returned_us];
        let told_us = told.into_iter().filter_map(|times| times.get(&(observer, member)).copied());
        let since_us = told_us.chain([unheard_us, self.turnover_us(observer)]).fold(silent_us, u64::max);
        let limit_us = row.map_or(0, window_us)
            + self.patience_us(failure.map(|(failure, _)| failure))
            + look.deadlines.unheard_us;
        if now_us < since_us + limit_us {
            return;
        }

        let is_stalled = self.promises.calm.disturbances.iter().any(|fault| {
            matches!(fault.fault.what, What::Pause | What::Freeze | What::Slow { .. } | What::NoDescriptors)
                && fault.hits(observer)
                && fault.lasts_after(now_us - limit_us)
        });
        let isolated_us = self.promises.claims.isolated_us.get(&observer);
        let excuses = [
            (Excuse::StalledObserver, is_stalled),
            (Excuse::Isolated, isolated_us.is_some_and(|isolated_us| now_us < isolated_us + limit_us)),
            (Excuse::Cloned, self.is_cloned(subject)),
        ];
        let is_held = excuses.iter().all(|(_, applies)| !applies);
        let has_sick_member =
            self.disturbances(Harm::Silence).any(|fault| fault.to_us.is_none() && !fault.hits(subject));
        self.reach_if(Rare::FailureDeadline, is_held && failure.is_some());
        self.reach_if(Rare::FailureBesideFault, is_held && failure.is_some() && has_sick_member);
        self.promise(Rule::Late, !is_ready || self.excuses(excuses), |_| {
            let state = failure.map_or("cut off or replaced".to_owned(), |(failure, _)| format!("{failure:?}"));
            format!("{observer} lists {subject} as ready without any sign of it since {}: {state}", span(since_us))
        });
    }
}

/// Since when each observer can have had no sign of a member.
pub(super) type Unheard = BTreeMap<(HostId, usize), u64>;
