//! Draws faults that outlast the deadlines of `world::promises`, and the stories that need them.
//!
//! Most faults of a storm end before any deadline has passed. A node that never decides looks healthy in such a run.

use std::iter::once;
use std::ops::Range;

use gossipd::node::micros;
use rand::seq::{IndexedRandom, SliceRandom};

use super::faults::FaultKind;
use super::parts::{Call, CallKind};
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Disk, Effect, Fault, Path, SpecSetting, What};
use crate::world::promises::deadlines::Deadlines;
use crate::world::promises::reach::BROKEN_LINK_US;

/// Faults with which a node still answers in some way. Blocked UDP is the most frequent of them in real clusters.
const ILLNESSES: [FaultKind; 9] = [
    FaultKind::UdpBlocked,
    FaultKind::UdpBlocked,
    FaultKind::UdpBlocked,
    FaultKind::Loss,
    FaultKind::Delay,
    FaultKind::Overload,
    FaultKind::Link,
    FaultKind::Disk,
    FaultKind::Clock,
];
/// Faults with which it may not.
const SILENCES: [FaultKind; 5] =
    [FaultKind::Pause, FaultKind::Freeze, FaultKind::OneWay, FaultKind::Split, FaultKind::NoRoute];

/// The first hosts know each other by this time, also across regions.
const JOINED_US: u64 = 3 * SECOND_US;

pub(super) const KILL: What = What::Kill { disk: Disk::Intact, new_address: false, announce_s: None };
pub(super) const CRASH: What = What::Crash { disk: Disk::Intact, new_address: false };

impl Draft {
    /// Whether `host` starts again at another address. Nodes that do so together cannot find each other.
    fn moves(&self, host: usize) -> bool {
        let mut faults = self.plan.faults.iter().filter(|fault| fault.hosts.contains(&host));
        faults.any(|fault| matches!(fault.what, What::Crash { new_address: true, .. }))
    }

    /// The hosts that are members at that time and have their ids for themselves, in a random order. Those that others may not know come last.
    fn lasting_members(&mut self, at_us: u64) -> Vec<usize> {
        let plan = &self.plan;
        let is_lost = |host: &usize| {
            let removals = plan.operator_actions.iter().filter(|action| action.setting == SpecSetting::Remove);
            removals.flat_map(|action| &action.subjects).any(|subject| subject == host)
                || plan.faults.iter().any(|fault| fault.until_us.is_none() && fault.hosts.contains(host))
                || plan.hosts.iter().any(|other| other.clone_of == Some(*host))
                || plan.hosts.get(*host).is_some_and(|host| host.start_us + SECOND_US > at_us)
        };
        let mut hosts: Vec<_> = (0..self.nodes).filter(|host| !is_lost(host)).collect();
        hosts.shuffle(&mut self.rng);
        hosts.sort_by_key(|host| (self.moves(*host), self.is_newcomer(*host)));
        hosts
    }

    /// Whether a new node starts on `host` during the run. It may miss a CA rotation.
    fn is_newcomer(&self, host: usize) -> bool {
        let mut faults = self.plan.faults.iter().filter(|fault| fault.hosts.contains(&host));
        faults.any(|fault| {
            matches!(fault.what, What::Kill { disk: Disk::Wiped, .. } | What::Crash { disk: Disk::Wiped, .. })
        }) || self.plan.hosts.get(host).is_some_and(|host| host.start_us > SECOND_US)
    }

    /// Whether the node on `host` and the other first members can find each other, and no fault so far ends its process within `time`.
    fn is_steady(&self, host: usize, time: Range<u64>) -> bool {
        let mut faults = self.plan.faults.iter().filter(|fault| fault.hosts.contains(&host));
        let is_upset = faults.any(|fault| {
            let is_within = fault.at_us < time.end && fault.until_us.is_none_or(|us| us > time.start);
            let loses_peers =
                matches!(fault.what, What::Kill { disk: Disk::NoPeers, .. } | What::Crash { disk: Disk::NoPeers, .. });
            loses_peers || is_within && fault.what.ends_process()
        });
        !is_upset && !self.moves(host) && !self.is_newcomer(host)
    }

    /// The length of a death that outlasts all deadlines.
    fn death_us(&self, deadlines: Deadlines) -> u64 {
        deadlines.unheard_us.max(deadlines.settle_us + micros(self.plan.config().alone_timeout)) + SECOND_US
    }

    /// The second host, which no plan starts late, dies in the new cluster before anything else happens. Returns how much later the rest comes.
    pub(super) fn open_with_death(&mut self, deadlines: Deadlines) -> u64 {
        let death = JOINED_US..JOINED_US + self.death_us(deadlines);
        let by_us = death.end + SECOND_US;
        self.postpone(by_us);
        let what = if self.chance(60) { CRASH } else { KILL };
        self.add(what, vec![1], death);
        by_us
    }

    /// Moves all faults, all work and all late starts.
    fn postpone(&mut self, by_us: u64) {
        let plan = &mut self.plan;
        let faults = plan.faults.iter_mut().flat_map(|fault| once(&mut fault.at_us).chain(&mut fault.until_us));
        let loads = plan.write_loads.iter_mut().flat_map(|load| once(&mut load.at_us).chain(&mut load.until_us));
        let outages = plan.services.iter_mut().flat_map(|services| &mut services.outages);
        let outages = outages.flat_map(|outage| [&mut outage.at_us, &mut outage.until_us]);
        let actions = plan.operator_actions.iter_mut().map(|action| &mut action.at_us);
        let calls = self.hunt.calls.iter_mut().map(|call| &mut call.at_us);
        let late_hosts = plan.hosts.iter_mut().filter(|host| host.start_us > SECOND_US || host.clone_of.is_some());
        let starts = late_hosts.map(|host| &mut host.start_us);
        faults.chain(loads).chain(outages).chain(actions).chain(calls).chain(starts).for_each(|us| *us += by_us);
    }

    /// A node dies as `storm` ends, and other nodes may be sick for the whole round. Returns when the round ends, which is no earlier than
    /// `end_us`; none: no node could watch the death.
    pub(super) fn death(&mut self, storm: &Range<u64>, end_us: u64, deadlines: Deadlines) -> Option<u64> {
        let members = self.lasting_members(storm.end);
        let [witness, victim, third @ ..] = members.as_slice() else { return None };
        if self.moves(*witness) {
            return None;
        }
        // The nodes that the storm has stopped have to hear of the victim first.
        let at_us = storm.end + self.within(SECOND_US..3 * SECOND_US);
        let end_us = end_us.max(at_us + self.death_us(deadlines));

        let (round, illness) = (storm.start..end_us, self.below(10));
        // Without UDP, or with a sick node as its last peer, the witness may call itself isolated. That lifts the deadline.
        let may_be_isolated = illness == 0 || third.len() == 1 && illness < 7;
        let are_steady = [witness, victim].into_iter().all(|host| self.is_steady(*host, storm.end..end_us));
        self.has_witness |= are_steady && !may_be_isolated;
        match (third, illness) {
            // The firewall of each machine lets in only TCP.
            (_, 0) => self.cut(&members, &members, Effect::Cut, true, round),
            ([sick, _, ..], 1..3) => self.one_fault_of(&SILENCES, *sick, round),
            ([sick, ..], 1..7) => self.one_fault_of(&ILLNESSES, *sick, round),
            _ => {}
        }

        let is_for_good = third.len() > 1 && self.chance(30);
        let what = if self.chance(60) { CRASH } else { KILL };
        let until_us = (!is_for_good).then_some(end_us);
        let fault = Fault { id: self.next_id(), at_us, until_us, hosts: vec![*victim], flap: None, what };
        self.plan.faults.push(fault);
        Some(end_us)
    }

    fn one_fault_of(&mut self, kinds: &[FaultKind], host: usize, time: Range<u64>) {
        let kind = self.one_of(kinds);
        self.fault_of_kind(kind, vec![host], time);
    }

    /// The only failure of a settled cluster begins at `at_us`, and outlasts the times of the profile. Returns when it ends.
    pub(super) fn single_failure(&mut self, at_us: u64, deadlines: Deadlines) -> u64 {
        let members = self.lasting_members(at_us);
        let [victim, _, _, ..] = members.as_slice() else { return at_us };
        let (what, limit_us) = match self.below(8) {
            0..3 => (CRASH, deadlines.down_us),
            3..5 => (KILL, deadlines.suspect_us),
            5..7 => (What::Freeze, deadlines.down_us),
            _ => (What::Pause, deadlines.down_us + micros(self.plan.config().unresponsive_timeout)),
        };
        let until_us = at_us + limit_us + 300 * MS;
        self.add(what, vec![*victim], at_us..until_us);
        until_us
    }

    /// Drops the packets between two sets of hosts. Those of `one` count as sick.
    pub(super) fn cut(&mut self, one: &[usize], other: &[usize], effect: Effect, udp_only: bool, time: Range<u64>) {
        let path = Path { from: one.to_vec(), to: other.to_vec(), both: true, udp_only, ..Path::default() };
        self.add(What::Net { path, effect }, one.to_vec(), time);
    }

    /// A cut that is silent, or that each connection notices at once.
    fn any_cut(&mut self) -> Effect {
        if self.chance(50) { Effect::Cut } else { Effect::NoRoute }
    }

    /// Two sites lose each other for `time`. The smaller site may restart at the end of `storm`, when it has given up the larger site.
    pub(super) fn partition(&mut self, storm: &Range<u64>, end_us: u64) {
        let mut hosts: Vec<_> = (0..self.nodes).collect();
        hosts.shuffle(&mut self.rng);
        let size = (self.nodes / 2).min(self.one_of(&[1, 2, 2, usize::MAX]));
        let (minority, majority) = hosts.split_at(size);
        let effect = self.any_cut();
        self.cut(minority, majority, effect, false, storm.start..end_us);

        if self.chance(60) {
            let what = if self.chance(70) { KILL } else { CRASH };
            let off_us = self.around(20 * MS..SECOND_US);
            self.add(what, minority.to_vec(), storm.end - off_us..storm.end);
        }
    }

    /// A firewall blocks the datagrams of a node, whose cable is then out until it is down. The firewall stays beyond the time for its return.
    /// Returns when it goes.
    pub(super) fn cut_without_datagrams(&mut self, at_us: u64, deadlines: Deadlines) -> u64 {
        let all: Vec<_> = (0..self.nodes).collect();
        let host = [self.any_host()];
        let out_us = at_us + self.within(0..5 * SECOND_US);
        let back_us = out_us + deadlines.down_us + micros(self.plan.config().alone_timeout) + 2 * SECOND_US;
        let end_us = back_us + deadlines.settle_us + 10 * SECOND_US;

        let blocked = if self.chance(50) { all.as_slice() } else { host.as_slice() };
        self.cut(blocked, &all, Effect::Cut, true, at_us..end_us);
        let effect = self.any_cut();
        self.cut(&host, &all, effect, false, out_us..back_us);
        end_us
    }

    /// All machines start at about `at_us`, as after a power cut, and their switch starts much later. Returns when the last port is up.
    pub(super) fn late_network(&mut self, at_us: u64) -> u64 {
        let all: Vec<_> = (0..self.nodes).collect();
        let started_us = at_us + self.around(20 * MS..2 * SECOND_US);
        let what = if self.chance(50) { KILL } else { CRASH };
        self.add(what, all.clone(), at_us..started_us);

        let up_us = started_us + self.within(6 * SECOND_US..18 * SECOND_US);
        let effect = self.any_cut();
        self.cut(&all, &all, effect, false, at_us..up_us);
        let last_us = up_us + self.around(200 * MS..8 * SECOND_US);
        let last: Vec<_> = all.choose(&mut self.rng).copied().into_iter().collect();
        self.cut(&last, &all, effect, false, at_us..last_us);
        last_us
    }

    /// The link between two nodes fails, and another node loses all its links. Both faults outlast the time in which answers have
    /// to avoid the endpoints behind them. Returns when they end.
    pub(super) fn lose_links(&mut self, at_us: u64, deadlines: Deadlines) -> u64 {
        let members = self.lasting_members(at_us);
        let [one, other, third, rest @ ..] = members.as_slice() else { return at_us };
        // The nodes that have just returned have to list each other first.
        let from_us = at_us + 5 * SECOND_US;
        let length_us = BROKEN_LINK_US + deadlines.far_us + 3 * SECOND_US;
        let effect = self.any_cut();
        let path = Path { from: vec![*one], to: vec![*other], both: self.chance(70), ..Path::default() };
        self.add(What::Net { path, effect }, Vec::new(), from_us..from_us + length_us);

        // The broken link needs a third node that reaches both ends.
        let (lone, lost_us) = rest.first().map_or((*third, from_us + length_us), |fourth| (*fourth, from_us));
        let others: Vec<_> = (0..self.nodes).filter(|host| *host != lone).collect();
        self.cut(&[lone], &others, effect, false, lost_us..lost_us + length_us);
        lost_us + length_us
    }

    /// Ends all work and all faults that can end, and returns when the lists can be compared.
    pub(super) fn last_calm(&mut self, at_us: u64, deadlines: Deadlines) -> u64 {
        let plan = &mut self.plan;
        let faults = plan.faults.iter().map(|fault| fault.until_us.unwrap_or(fault.at_us));
        let loads = plan.write_loads.iter().map(|load| load.until_us.unwrap_or(load.at_us));
        let actions = plan.operator_actions.iter().map(|action| action.at_us);
        let calls = self.hunt.calls.iter().map(|call| call.at_us);
        let starts = plan.hosts.iter().map(|host| host.start_us);
        let calm_us = faults.chain(loads).chain(actions).chain(calls).chain(starts).fold(at_us, u64::max);
        for outage in plan.services.iter_mut().flat_map(|services| &mut services.outages) {
            outage.until_us = outage.until_us.min(calm_us).max(outage.at_us);
        }

        // Programs register again, and a rotation goes on. Then their changes have to spread.
        let queue_us = plan.operator_actions.len() as u64 * 10 * MS;
        let length_us = (deadlines.settle_us + 4 * SECOND_US).max(deadlines.spread_us + 11 * SECOND_US);
        self.reunite(calm_us) + queue_us + length_us + deadlines.longer_start_us
    }

    /// If nodes may have lost each other's addresses, operators run `gossipctl join` on all of them. Returns when the nodes should have met.
    fn reunite(&mut self, at_us: u64) -> u64 {
        let movers: Vec<_> = (0..self.nodes).filter(|host| self.moves(*host)).collect();
        // The first host is the contact of all others.
        if movers.len() < 2 && movers != [0] {
            return at_us;
        }
        let calls = (0..self.nodes).map(|host| Call { at_us: at_us + SECOND_US, host, what: CallKind::JoinAgain });
        self.hunt.calls.extend(calls);
        at_us + 10 * SECOND_US
    }
}
