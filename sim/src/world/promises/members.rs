//! How late: what quiet nodes have to show about members.

use gossipd::driver::Driver;
use gossipd::node::{Node, micros};
use gossipd::record::network::{Cidr, Endpoint};
use gossipd::record::{Availability, Status};
use gossipd_core::traffic::Offer;

use super::Topic;
use super::calm::{Harm, Look};
use super::deadlines::{REAP_US, RPC_US};
use crate::checks::Rule;
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_members::Row;
use crate::world::rare_states::Rare;

/// Gossip of metadata can miss a node. Then two digests in a row differ, a second apart, and lead to a sync.
const REPAIR_US: u64 = 3_000_000;
/// A node believes the same member again that it is down after this time for each third node, and after a minute at most.
const DISBELIEF_SHARE_US: u64 = 8_000_000;
const DISBELIEF_MAX_US: u64 = 60_000_000;

/// How a host has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// Its kernel refuses connections.
    Killed,
    /// Its kernel accepts connections, and its process stands still.
    Paused,
    Silent,
}

fn word(row: Option<&Row>) -> &'static str {
    row.map_or("not listed", |row| row.status.word())
}

impl World {
    pub(super) fn judge_members(&mut self, look: &Look) {
        if self.running().any(|host| self.node(host).is_some_and(Node::is_muted)) {
            self.promises.calm.muted_us = self.now_us();
        }
        for (observer, subject) in look.connected.keys().copied() {
            self.judge_peer(look, observer, subject);
            self.judge_departures(look, observer, subject);
            self.judge_predecessors(look, observer, subject);
        }
        for observer in look.quiet.keys().copied() {
            self.judge_offers(observer);
            for subject in self.hosts().filter(|subject| *subject != observer) {
                self.judge_failed(look, observer, subject);
            }
        }
    }

    /// Counts a check of something that `observer` may get wrong for a while.
    pub(super) fn promise_in_time(
        &mut self,
        look: &Look,
        key: (HostId, HostId, Topic),
        is_right: bool,
        what: impl FnOnce(&Self) -> String,
    ) {
        let (observer, other, topic) = key;
        let repaired_us = self.wrong_since(key, is_right).map(|since_us| match topic {
            Topic::Status => self.believed_us(observer, other).map_or(since_us, |us| since_us.max(us + RPC_US)),
            Topic::Metadata => since_us + REPAIR_US,
            // If generations do not tell which node came last, the observer has to see the new node stay for this time.
            Topic::Predecessor => {
                let connected_us = look.connected.get(&(observer, other)).copied().unwrap_or_default();
                since_us.max(connected_us) + 2 * micros(self.cluster.config().unresponsive_timeout) + REAP_US
            }
            _ => since_us,
        });
        let due_us = repaired_us.and_then(|repaired_us| look.due_us(observer, other, repaired_us));
        self.promise(Rule::Calm, due_us.is_none_or(|due_us| self.now_us() < due_us), what);
    }

    /// If `observer` alone lists `subject` as down, and not for the first time: when `subject` believes that (`docs/failure-detection.md`).
    fn believed_us(&self, observer: HostId, subject: HostId) -> Option<u64> {
        let returned_us = self.promises.returned_us.get(&(observer, self.host(subject).member()))?;
        let tellers = self.running().filter(|host| self.status(*host, subject) == Some(Status::Down));
        let third_nodes = self.running_count().saturating_sub(2);
        (third_nodes > 0 && tellers.eq([observer]))
            .then(|| returned_us + (third_nodes * DISBELIEF_SHARE_US).min(DISBELIEF_MAX_US))
    }

    /// Connected nodes list each other as they are.
    fn judge_peer(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let Some(own) = self.node(subject).and_then(|node| node.member(node.identity().id)) else { return };
        let status = if self.shuts_down(subject) { Status::Suspect } else { Status::Ready };
        let row = self.row(observer, subject);
        let is_listed = row.is_some_and(|row| {
            row.seen() == (own.swim.identity, status) && row.identity.addr == self.addr(subject) && !row.is_unreached
        });
        let has_meta = row.is_some_and(|row| row.meta == own.meta);

        self.promise_in_time(look, (observer, subject, Topic::Status), is_listed, |world| {
            let row = world.row(observer, subject);
            let (identity, is_unreached) = (row.map(|row| row.identity), row.is_some_and(|row| row.is_unreached));
            format!(
                "{observer} still shows the running {subject} as {}: {identity:?}, unreached: {is_unreached}",
                word(row)
            )
        });
        self.promise_in_time(look, (observer, subject, Topic::Metadata), has_meta || !is_listed, |_| {
            format!("{observer} still has old metadata of {subject}")
        });
        let is_due = look.due_us(observer, subject, 0).is_some_and(|due_us| due_us <= self.now_us());
        let has_fault = self.disturbances(Harm::Silence).any(|fault| fault.to_us.is_none());
        self.reach_if(Rare::CalmBesideFault, is_due && has_fault);
    }

    /// A leave that one node knows reaches the nodes that list the member as down.
    fn judge_departures(&mut self, look: &Look, observer: HostId, other: HostId) {
        let missed = self.oracle.view(other).iter().find(|(member, left)| {
            let row = self.oracle.view(observer).get(*member).filter(|_| left.status == Status::Left);
            row.is_some_and(|row| row.identity == left.identity && row.status != Status::Left)
        });
        let missed = missed.and_then(|(member, _)| self.oracle.members.host(member));
        self.promise_in_time(look, (observer, other, Topic::Departure), missed.is_none(), |_| {
            format!("{observer} has still not learned from {other} that {} has left", missed.unwrap_or(other))
        });
    }

    /// A node that has run at the address of `subject` before it is no longer listed (`docs/limits.md`, "Nodes").
    fn judge_predecessors(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let (addr, id) = (self.addr(subject), self.node_id(subject));
        let is_former = |row: &Row| row.identity.addr == addr && row.identity.id != id && row.status != Status::Left;
        let is_gone = !self
            .oracle
            .view(observer)
            .iter()
            .any(|(_, row)| is_former(row) && row.meta.as_ref().is_none_or(|meta| meta.maintenance_s == 0));
        // Only a ready node replaces another node, and a node that has announced a shutdown stays suspect.
        let shuts_down =
            self.row(observer, subject).and_then(|row| row.meta.as_ref()).is_some_and(|meta| *meta.shuts_down);
        self.promise_in_time(look, (observer, subject, Topic::Predecessor), is_gone || shuts_down, |_| {
            format!("{observer} still lists the former node at the address of {subject}")
        });
    }

    /// The table "Which nodes get traffic" in `docs/concepts.md`.
    fn judge_offers(&mut self, observer: HostId) {
        let Some(node) = self.node(observer) else { return };
        let endpoint =
            Endpoint { addresses: vec![Cidr { addr: [10, 0, 0, 1].into(), prefix: 8 }], ..Endpoint::default() };
        let wrong = self.oracle.view(observer).iter().find_map(|(member, row)| {
            let has_announced = row.meta.as_ref().is_some_and(|meta| *meta.shuts_down || meta.maintenance_s > 0);
            let expected = match row.status {
                _ if row.specs.availability() == Some(Availability::Drain) => None,
                Status::Ready => Some(Offer::Usable),
                Status::Suspect if !has_announced => Some(Offer::LastResort),
                Status::Suspect | Status::Down | Status::Left => None,
            };
            let offer = node.offer(row.identity.id, &endpoint);
            let awaits_tables = offer.is_none() && node.owner_down_since_ms(row.identity.id).is_some();
            (offer != expected && !awaits_tables).then(|| (self.oracle.members.host(member), row.status, offer))
        });
        self.promise(Rule::Calm, wrong.is_none(), |_| {
            format!("{observer} offers the endpoints of a node wrongly: {wrong:?}")
        });
    }

    // ---- failures ------------------------------------------------------------------------------------------------

    /// How `host` has failed without a break, and since when.
    fn failure_of(&self, host: HostId) -> Option<(Failure, u64)> {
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

    /// Whether nothing else has happened since the time to settle before the failure of `subject`, and three nodes are left.
    fn is_single_failure(&self, look: &Look, subject: HostId, at_us: u64) -> bool {
        let Some(calm_us) = at_us.checked_sub(look.deadlines.settle_us) else { return false };
        let others = self.promises.calm.turnover_us.iter().filter(|(host, _)| **host != subject);
        let faults = self
            .promises
            .calm
            .disturbances
            .iter()
            .filter(|fault| fault.harm != Harm::Nothing && fault.lasts_after(calm_us));
        let survivors = look.quiet.len();
        others.into_iter().all(|(_, us)| *us <= calm_us)
            && self.host(subject).started_us() <= calm_us
            && faults.into_iter().all(|fault| fault.from_us == at_us && fault.fault.hosts == [subject.index()])
            && self.running().all(|host| host == subject || look.quiet.contains_key(&host))
            && look.connected.len() == survivors * survivors.saturating_sub(1)
            && survivors >= 2
            && self.net.is_lossless()
    }

    /// Whether `subject` was suspected before that time. It may then be down later.
    fn has_false_alarms(&self, subject: HostId, at_us: u64) -> bool {
        let mut changes = self.oracle.observations.changes().iter().take_while(|change| change.at_us < at_us);
        changes.any(|change| change.subject == subject.index() && change.new.is_some_and(|new| new != Status::Ready))
    }

    /// A failed node is not listed as up, unless the observer says that it is isolated.
    fn judge_failed(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let Some((failure, failed_us)) = self.failure_of(subject).filter(|_| !self.is_cloned(subject)) else { return };
        let (Some(row), Some(quiet_us)) = (self.row(observer, subject), look.quiet.get(&observer)) else { return };
        let (status, now_us, config) = (row.status, self.now_us(), self.cluster.config());
        let (deadlines, goodbye) = (look.deadlines, self.goodbye_of(subject));
        let waits_us = if failure == Failure::Paused { micros(config.unresponsive_timeout) } else { 0 };
        let is_young = now_us < failed_us + deadlines.down_us + waits_us + deadlines.settle_us;

        if is_young
            && goodbye.is_none()
            && !self.shuts_down(subject)
            && self.is_single_failure(look, subject, failed_us)
        {
            let (suspect_us, down_us) = match failure {
                Failure::Killed => (deadlines.suspect_us, deadlines.suspect_us),
                Failure::Paused => (waits_us + deadlines.suspect_us, waits_us + deadlines.down_us),
                Failure::Silent => (deadlines.suspect_us, deadlines.down_us),
            };
            let limit_us = if status == Status::Ready { suspect_us } else { down_us };
            let has_time = status == Status::Suspect && self.has_false_alarms(subject, failed_us);
            self.reach(Rare::SingleFailure);
            return self.promise(Rule::Late, !status.is_up() || has_time || now_us <= failed_us + limit_us, |_| {
                format!(
                    "{observer} lists {subject} as {} more than {} after it failed: {failure:?}",
                    status.word(),
                    span(limit_us)
                )
            });
        }

        // Each change of the hosts or the network may take away the probers of a round.
        let faults = self.disturbances(Harm::Silence).map(|fault| fault.to_us.unwrap_or(fault.from_us));
        let changed_us = faults.chain(self.promises.calm.turnover_us.values().copied()).fold(*quiet_us, u64::max);
        // A muted node answers connections, and probes for no other node, like a node whose UDP port is blocked.
        let changed_us = changed_us.max(self.promises.calm.muted_us);
        let window_us = row.meta.as_ref().map_or(0, |meta| u64::from(meta.maintenance_s) * 1_000_000);
        let due_us = changed_us + window_us + waits_us + micros(config.alone_timeout) + deadlines.settle_us;
        // A refused connection keeps a node from calling itself isolated, and ends no isolation. A node that joins may see no refusal: it
        // does not know yet how far the members are.
        let has_had_silence = self.promises.calm.disturbances.iter().any(|fault| {
            fault.harm != Harm::Nothing
                && !matches!(fault.fault.what, What::Kill { new_address: false, announce_s: None, .. })
        });
        let may_be_isolated = has_had_silence || failure != Failure::Killed || row.identity.addr != self.addr(subject);
        let view = self.host(observer).driver().map(Driver::view);
        let is_isolated = view.is_some_and(|view| {
            view.is_isolated && (may_be_isolated || !view.is_joined || self.may_miss_refusals(observer))
        });
        let is_any_sick = self
            .disturbances(Harm::Silence)
            .any(|fault| fault.to_us.is_none() && fault.fault.hosts != [subject.index()]);
        self.promise(Rule::Late, !status.is_up() || now_us < due_us || is_isolated || is_any_sick, |_| {
            format!(
                "{observer} still lists {subject} as {}, which failed at {}: {failure:?}",
                status.word(),
                span(failed_us)
            )
        });
    }
}
