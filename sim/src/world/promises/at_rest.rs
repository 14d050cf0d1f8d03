//! A settled cluster in which no list changes: its nodes have the same lists, their disks have what is in force, and they send little.
//!
//! At the end of a run, lists and disks are compared even if the lists still change: nodes that never come to rest must not escape.

use gossipd::node::{Node, PacketKind, micros};
use gossipd::record::Status;

use super::calm::{Harm, Look};
use super::deadlines::REAP_US;
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::rare_states::Rare;

/// A cluster is at rest after this time without a change, beside the time in which a change spreads. A failed write is tried again within it.
const STILL_US: u64 = 2_000_000;
/// Nodes repeat each spec entry a dozen times, some tens of entries in a round of gossip.
const REPEATS_US: u64 = 50_000;
/// Traffic is counted for this time.
const COUNTED_US: u64 = 3_000_000;

/// The present time without changes.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// The sum of all revisions.
    revisions: u64,
    since_us: u64,
    /// When a daemon was last called, or has changed its own tables.
    pub(super) written_us: u64,
    /// When the lists were compared, and the traffic until then.
    audit: Option<(u64, Traffic)>,
}

/// What all running nodes have done.
#[derive(Debug, Clone, Copy, Default)]
struct Traffic {
    /// Datagrams with news about members, spec entries or metadata.
    news: u64,
    datagrams: u64,
    answers: u64,
}

impl World {
    /// A daemon is called, which may change nothing that is listed.
    pub(in crate::world) fn end_rest(&mut self) {
        self.promises.rest = Rest { since_us: self.now_us(), audit: None, ..self.promises.rest };
        self.note_written();
    }

    /// Something has changed that all nodes have to get.
    pub(super) const fn note_written(&mut self) {
        self.promises.rest.written_us = self.now_us();
    }

    pub(super) fn judge_rest(&mut self, look: &Look) {
        let now_us = self.now_us();
        let revisions =
            self.running().filter_map(|host| self.node(host)).map(Node::revision).fold(0, u64::wrapping_add);
        let is_still = look.is_settled
            && self
                .promises
                .calm
                .disturbances
                .iter()
                .all(|fault| fault.harm == Harm::Process || !fault.lasts_after(now_us - 1))
            && self.running().all(|host| !self.shuts_down(host))
            && !self.has_open_calls();
        if !is_still || revisions != self.promises.rest.revisions {
            self.promises.rest = Rest { revisions, since_us: now_us, audit: None, ..self.promises.rest };
        }

        let repeats_us = self.oracle.specs.all().len() as u64 * REPEATS_US;
        match self.promises.rest.audit {
            None if now_us >= self.promises.rest.since_us + look.deadlines.spread_us + STILL_US + repeats_us => {
                self.audit(&self.running().collect::<Vec<_>>());
                self.promises.rest.audit = Some((now_us, self.traffic()));
            }
            Some((at_us, before)) if now_us >= at_us + COUNTED_US => {
                self.judge_traffic(before);
                self.promises.rest.audit = Some((now_us, self.traffic()));
            }
            _ => {}
        }
    }

    /// Compares the lists and disks of all members, if the run has ended with a calm that is long enough.
    pub(crate) fn audit_at_end(&mut self) {
        if !self.promises.are_judged {
            return;
        }
        self.reach_if(Rare::PacketLoss, !self.net.is_lossless());
        let look = self.look();
        let members: Vec<_> = look.quiet.keys().copied().collect();
        let calm = &self.promises.calm;
        let over_us = Self::over_since(calm.disturbances.iter().filter(|fault| fault.harm != Harm::Process));
        let calm_us = over_us.map(|over_us| calm.turnover_us.values().copied().fold(over_us, u64::max));
        let met_us = look.connected.values().copied().max().unwrap_or_default();
        let has_passed = |since_us: u64, for_us: u64| since_us + for_us + STILL_US <= self.now_us();

        let (settle_us, spread_us) = (look.deadlines.settle_us, look.deadlines.spread_us + look.queue_us);
        let have_met = look.connected.len() == members.len() * members.len().saturating_sub(1);
        if self.excuses([
            (Excuse::NoLastCalm, calm_us.is_none_or(|calm_us| !has_passed(calm_us, settle_us))),
            (Excuse::LateWrite, !has_passed(self.promises.rest.written_us, spread_us)),
            (Excuse::SplitForGood, !have_met || !has_passed(met_us, settle_us)),
        ]) {
            return;
        }

        for host in self.running().filter(|host| !members.contains(host)) {
            self.excuse_strangers(host, host);
        }
        self.audit(&members);
        self.reach(Rare::LastAudit);
        self.reach_if(Rare::LastAuditWithLoss, !self.net.is_lossless());
    }

    fn audit(&mut self, members: &[HostId]) {
        self.reach(Rare::Audit);
        self.check_all();
        let are_all = self.running().all(|host| members.contains(&host));
        self.check_specs_agree(members, are_all);
        self.check_endpoints_agree(members);
        for host in members.iter().copied() {
            self.judge_stored_specs(host);
            self.judge_stored_tables(host);
            self.judge_retention(host);
        }
    }

    /// Notes the nodes whose retention may stand still: they are isolated, alone or in a minority.
    pub(super) fn note_minorities(&mut self) {
        for host in self.running().collect::<Vec<_>>() {
            let rows = || self.oracle.view(host).iter().map(|(_, row)| row.status);
            let ready = 1 + rows().filter(|status| *status == Status::Ready).count();
            let lost = rows().filter(|status| matches!(status, Status::Down | Status::Suspect)).count();
            let is_isolated = self.host(host).driver().is_some_and(|driver| driver.view().is_isolated);
            if is_isolated || lost > ready || ready == 1 && lost > 0 {
                self.promises.minority_us.insert(host, self.now_us());
            }
        }
    }

    /// Members that are down or have left do not outstay their retention time.
    fn judge_retention(&mut self, observer: HostId) {
        let (config, host) = (self.cluster.config(), self.host(observer));
        let limit_us = micros(config.down_retention.max(config.left_retention)) + REAP_US + STILL_US;
        // The retention of a member that is down goes on with the first whole interval of clean-up in contact with others.
        let contact_us = self.promises.minority_us.get(&observer).map_or(0, |last_us| last_us + REAP_US);
        let stops =
            self.disturbances(Harm::Silence).filter(|fault| matches!(fault.fault.what, What::Pause | What::Freeze));
        let awake_us = Self::over_since(stops.filter(|fault| fault.hits(observer))).unwrap_or(self.now_us());
        let counts_from_us =
            |status| host.started_us().max(awake_us).max(if status == Status::Down { contact_us } else { 0 });
        let ran_us = |status| self.now_us().saturating_sub(counts_from_us(status));
        // A row has the time of the wall clock, but retention does not follow its steps. A wrong clock steps ahead once, at its start or its end.
        let steps_ms = self.disturbances(Harm::Nothing).map(|fault| match fault.fault.what {
            What::Clock { step_ms, .. } if fault.hits(observer) => step_ms.unsigned_abs(),
            _ => 0,
        });
        let now_ms = host.now(self.now_us()).unix_ms.saturating_sub(steps_ms.sum());
        let listed_us = |since_ms: u64| now_ms.saturating_sub(since_ms) * 1_000;
        let old = self.oracle.view(observer).iter().find(|(_, row)| {
            matches!(row.status, Status::Down | Status::Left)
                && row.identity.generation > 0
                && listed_us(row.since_ms).min(ran_us(row.status)) > limit_us
        });
        let old = old.and_then(|(member, _)| self.oracle.members.host(member));
        self.promise(Rule::Rest, old.is_none(), |_| {
            format!("{observer} lists {} beyond its retention time", old.unwrap_or(observer))
        });
    }

    fn traffic(&self) -> Traffic {
        let mut all = Traffic::default();
        for stats in self.running().filter_map(|host| self.node(host)).map(Node::stats) {
            for (kind, sent) in stats.sent() {
                all.datagrams += sent.datagrams;
                all.news += if matches!(kind, PacketKind::Specs | PacketKind::Metadata | PacketKind::TurnUndead) {
                    sent.datagrams
                } else {
                    0
                };
            }
            all.answers += stats.rpcs_answered;
        }
        all
    }

    fn judge_traffic(&mut self, before: Traffic) {
        let (after, nodes, config) = (self.traffic(), self.running_count(), self.cluster.config());
        let (news, datagrams, answers) =
            (after.news - before.news, after.datagrams - before.datagrams, after.answers - before.answers);
        // A heartbeat and a ping of foca's, each with its ack, and as much again for digests and for members that are down.
        let datagrams_max = nodes * 4 * (COUNTED_US / micros(config.probe_period) + COUNTED_US / 1_000_000);
        // Syncs are a second apart at least.
        let answers_max = nodes * COUNTED_US / 1_000_000;
        let may_announce_key = self.now_us() >= micros(config.session_key_ttl) * 3 / 4;
        // A node may ask whether a member that is down has left, and gets an answer.
        let may_ask = |host: &HostId| self.oracle.view(*host).iter().any(|(_, row)| row.status == Status::Down);
        let news_max = nodes.max(2 * self.running().filter(may_ask).count() as u64);
        let is_bounded = datagrams <= datagrams_max && answers <= answers_max;
        let holds =
            is_bounded && news <= news_max || self.excuse(Excuse::KeyAnnouncements, is_bounded && may_announce_key);
        self.promise(Rule::Rest, holds, |_| {
            format!("{nodes} nodes at rest have sent {datagrams} datagrams, {news} of them news, and answered {answers} requests in {}", span(COUNTED_US))
        });
    }
}
