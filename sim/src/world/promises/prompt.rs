//! How late: each wait of a node ends within its own time, which follows from the profile.
//!
//! The other rules allow any wait the time to settle, which has room for a request that times out, and for a node that may not return yet.
//! This rule sees whether such a thing has happened. It counts from the last moment at which a fault began or ended, or a request of
//! the two nodes was stuck. So it also holds beside the lasting faults of other nodes.

use std::collections::BTreeMap;

use gossipd::node::{Degraded, micros};
use gossipd::record::Status;

use super::LOOK_US;
use super::calm::{Disturbance, Harm, Look};
use super::failures::{Failure, PROBERS, window_us};
use crate::checks::Rule;
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;

/// What a node waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// A member that runs is down. A search finds it.
    Return,
    /// A member that runs is suspect, or the node itself is isolated. Its next heartbeat is answered.
    Answer,
    /// The node lacks a member, its metadata, its spec entries or its table. Digests show that.
    Repair,
    /// All members that the node knows are there, and it is not joined.
    Join,
    /// The node that had the address of a running member before it is ready.
    Replacement,
    /// A member that has failed is ready.
    Suspicion,
    /// It is suspect.
    Verdict,
}

/// An observer, a subject and a wait.
type Key = (HostId, HostId, Wait);

#[derive(Debug, Default)]
pub(super) struct Prompt {
    since_us: BTreeMap<Key, u64>,
    /// When a request of each host was last stuck.
    stuck_us: BTreeMap<HostId, u64>,
}

impl World {
    pub(super) fn judge_promptness(&mut self, look: &Look) {
        let (now_us, before) = (self.now_us(), std::mem::take(&mut self.promises.prompt.since_us));
        // Other rules have the excuses for liars and clones. A node that has been late judges no member for a while.
        let has_liar = self.disturbances(Harm::Silence).any(|fault| matches!(fault.fault.what, What::Lies { .. }));
        let is_slow = |host: &HostId| self.node(*host).is_some_and(|it| it.health().reasons.contains(&Degraded::Slow));
        if has_liar || look.quiet.keys().any(is_slow) || self.oracle.endpoints.has_ambiguous() {
            return;
        }
        self.note_stuck_requests(look);
        let upset_us = self.last_upset_us();

        for observer in look.quiet.keys().copied() {
            for subject in self.hosts().filter(|subject| *subject != observer) {
                let found = match look.connected.get(&(observer, subject)) {
                    Some(connected_us) => self.wait_for_running(look, observer, subject, *connected_us),
                    None => self.wait_for_failed(look, observer, subject),
                };
                let Some((wait, from_us, limit_us)) = found else { continue };
                let key = (observer, subject, wait);
                let since_us = before.get(&key).copied().unwrap_or(now_us).max(from_us).max(upset_us);
                self.promises.prompt.since_us.insert(key, since_us);
                let limit_us = limit_us + look.deadlines.far_us;
                self.promise(Rule::Late, now_us <= since_us + limit_us, |_| {
                    format!("{observer} waits for more than {} about {subject}: {wait:?}", span(limit_us))
                });
            }
        }
    }

    /// A request to a node that is gone holds up nothing.
    fn note_stuck_requests(&mut self, look: &Look) {
        let now_us = self.now_us();
        for request in self.connections.open.values() {
            let is_old = request.opened_us + LOOK_US + look.deadlines.far_us < now_us;
            let is_reachable = |server| look.connected.contains_key(&(request.client, server));
            if is_old && (request.is_established || self.hosts.at(request.to).is_some_and(is_reachable)) {
                self.promises.prompt.stuck_us.insert(request.client, now_us);
            }
        }
    }

    /// When a fault or a process has last begun or ended, or a node has last returned.
    fn last_upset_us(&self) -> u64 {
        let calm = &self.promises.calm;
        let faults = calm.disturbances.iter().filter(|fault| fault.harm != Harm::Nothing);
        let edges =
            faults.map(|it| it.to_us.unwrap_or(if it.fault.flap.is_some() { self.now_us() } else { it.from_us }));
        edges.chain(calm.turnover_us.values().chain(self.promises.renewals.values()).copied()).fold(0, u64::max)
    }

    /// What a node still lacks of a member that it can reach, from when that counts, and for how long it may last.
    fn wait_for_running(
        &self,
        look: &Look,
        observer: HostId,
        subject: HostId,
        connected_us: u64,
    ) -> Option<(Wait, u64, u64)> {
        let own = self.node(subject).and_then(|node| node.member(node.identity().id))?;
        let [mine, theirs] = [self.host(observer).driver()?.view(), self.host(subject).driver()?.view()];
        let is_hindered = |host| {
            self.shuts_down(host)
                || self.disturbances(Harm::Disk).any(|fault| fault.hits(host) && fault.to_us.is_none())
        };
        if mine.is_held_down || theirs.is_held_down || is_hindered(observer) || is_hindered(subject) {
            return None;
        }
        let (deadlines, view) = (look.deadlines, self.oracle.view(observer));
        let stuck_us = [observer, subject].into_iter().filter_map(|host| self.promises.prompt.stuck_us.get(&host));
        let from_us = stuck_us.copied().fold(connected_us, u64::max);
        // A node tries one address at a time.
        let lost = self.hosts().filter(|host| self.status(observer, *host).is_none_or(|status| !status.is_up()));
        let search_us = deadlines.search_us * (lost.count() as u64).saturating_sub(1).max(1);
        let repair = (Wait::Repair, from_us.max(self.promises.rest.written_us + look.queue_us), deadlines.repair_us);
        let is_former = |row: &Row| {
            row.status == Status::Ready
                && row.identity.addr == self.addr(subject)
                && row.identity.id != self.node_id(subject)
        };
        let owes_table = || self.promises.owed.keys().any(|it| (it.0, it.1.0) == (observer, self.owner(subject)));

        Some(match self.row(observer, subject) {
            Some(row) if row.status == Status::Down => (Wait::Return, from_us, search_us),
            // During a rotation, a node may have to refuse what it gets.
            _ if self.cluster.has_several_cas() => return None,
            None => (Wait::Repair, from_us, search_us + deadlines.repair_us),
            Some(row) if row.identity != own.swim.identity || row.meta != own.meta => repair,
            Some(row) if row.status != Status::Ready || mine.is_isolated => {
                (Wait::Answer, from_us, self.turn_us(observer))
            }
            // New nodes without a founder wait for older members.
            Some(_) if !mine.is_joined && !theirs.is_joined && self.host(observer).stored_members().is_empty() => {
                return None;
            }
            Some(_) if !mine.is_joined => {
                self.has_all_members(look, observer).then_some((Wait::Join, from_us, deadlines.repair_us))?
            }
            Some(_) if !theirs.is_joined => return None,
            Some(_) if view.iter().any(|(_, row)| is_former(row)) => {
                (Wait::Replacement, from_us, self.turn_us(observer) + micros(self.cluster.config().alone_timeout))
            }
            Some(_) if owes_table() => repair,
            Some(_) => {
                let mut entries = self.oracle.view(subject).specs().map(|(_, observed)| &observed.spec);
                let differs = view.specs_hash() != self.oracle.view(subject).specs_hash();
                (differs && entries.any(|spec| !spec.is_deletion() && !self.holds(observer, spec))).then_some(repair)?
            }
        })
    }

    /// The time in which a node has exchanged a heartbeat with each member, and has acted on it.
    fn turn_us(&self, observer: HostId) -> u64 {
        let members = self.oracle.view(observer).iter().count() as u64;
        self.deadlines().round_us + members * micros(self.cluster.config().probe_period)
    }

    /// Whether no node that `observer` could wait for is away.
    fn has_all_members(&self, look: &Look, observer: HostId) -> bool {
        let is_there = |id| self.hosts().any(|host| self.node_id(host) == id);
        let mut stored = self.hosts().flat_map(|host| self.host(host).stored_members());
        self.hosts().all(|host| host == observer || look.connected.contains_key(&(observer, host)))
            && self.disturbances(Harm::Disk).all(|fault| fault.to_us.is_some())
            && stored.all(|member| is_there(member.meta.head.owner))
            && self.oracle.view(observer).iter().all(|(_, row)| is_there(row.identity.id))
    }

    /// The same for a member that is listed as up, and whose process or machine is gone.
    fn wait_for_failed(&self, look: &Look, observer: HostId, subject: HostId) -> Option<(Wait, u64, u64)> {
        let (failure, failed_us) = self.failure_of(subject).filter(|(failure, _)| *failure != Failure::Paused)?;
        let row =
            self.row(observer, subject).filter(|row| row.status.is_up() && row.identity.addr == self.addr(subject))?;
        let view = self.host(observer).driver()?.view();
        let has_announced = window_us(row) > 0 || self.shuts_down(subject);
        if view.is_isolated
            || !view.is_joined
            || has_announced
                && (failure == Failure::Killed
                    || self.host(subject).is_up() && !self.is_running(subject)
                    || row.status != Status::Ready)
        {
            return None;
        }

        let member = self.host(subject).member();
        let news = [&self.promises.listed_us, &self.promises.refuted_us, &self.promises.returned_us];
        let from_us = news.into_iter().filter_map(|times| times.get(&(observer, member))).copied().fold(0, u64::max);
        let is_peer = |host: &HostId| {
            look.connected.contains_key(&(observer, *host)) && self.status(observer, *host) == Some(Status::Ready)
        };
        let peers = self.hosts().filter(is_peer).count();
        let others = self.oracle.view(observer).iter().filter(|(_, row)| row.status.is_up()).count().saturating_sub(1);
        let is_second =
            |fault: &Disturbance| fault.to_us.is_none() && (fault.fault.what != What::Freeze || !fault.hits(subject));
        let has_sick = others > peers || self.disturbances(Harm::Silence).any(is_second);
        // Without the reports of probers, only a refusal proves a failure soon. After false alarms, nodes are as patient.
        let has_false_alarms = self.has_false_alarms(subject, failed_us);
        let is_alone = has_false_alarms || has_sick || peers == 0 && failure == Failure::Silent;
        let config = self.cluster.config();
        let limit_us = self.turn_us(observer) + if is_alone { micros(config.alone_timeout) } else { 0 };

        if has_sick && peers < PROBERS {
            None
        } else if row.status == Status::Ready {
            Some((Wait::Suspicion, from_us, limit_us))
        } else {
            (!has_false_alarms).then_some((Wait::Verdict, from_us, limit_us + micros(config.late_answer)))
        }
    }
}
