//! Draws the episodes that take minutes, as their promises begin late. Each function returns when its last fault ends.

use gossipd::node::micros;
use rand::seq::SliceRandom;

use super::episodes::REPLACEMENT;
use super::lasting::{CRASH, KILL};
use super::parts::CallKind;
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Disk, DiskTrouble, Effect, Path, SpecSetting, What};
use crate::scenario::service_workload::{Outage, ServiceKind};

/// A new manager counts as healthy, and has the deletions of the others after this time.
const HANDOVER_US: u64 = 28 * SECOND_US;
/// Answers are judged after so long without a fault.
const CALM_US: u64 = 31 * SECOND_US;
const ANNOUNCED_RESTART: What = What::Kill { disk: Disk::Intact, new_address: false, announce_s: Some(10) };

impl Draft {
    fn shuffled_hosts(&mut self) -> Vec<usize> {
        let mut hosts = Vec::from_iter(0..self.nodes);
        hosts.shuffle(&mut self.rng);
        hosts
    }

    /// Two or more managers are replaced at once. Each reaches no other node for a while, so it issues its own certificate.
    pub(super) fn founders(&mut self, at_us: u64) -> u64 {
        let (all, mut end_us) = (Vec::from_iter(0..self.nodes), at_us);
        for host in 0..2 + self.below(self.managers - 1) {
            let start_us = at_us + self.around(100 * MS..4 * SECOND_US);
            let met_us = start_us + self.around(200 * MS..20 * SECOND_US);
            self.add(REPLACEMENT, vec![host], at_us..start_us);
            self.cut(&[host], &all, Effect::Cut, false, at_us..met_us);
            end_us = end_us.max(met_us);
        }
        for _ in 0..self.below(6) {
            self.work(&(at_us..end_us));
        }
        end_us
    }

    /// A machine gets a label and loses power. An operator deletes the label, and replaces all other machines. Then the first one returns.
    pub(super) fn renewal(&mut self, at_us: u64) -> u64 {
        let (by, away) = (self.below(self.managers), self.managers + self.below(self.nodes - self.managers));
        let label = |value: Option<&str>| SpecSetting::Label { key: "old".to_owned(), value: value.map(str::to_owned) };
        let away_us = at_us + SECOND_US;
        let deleted_us = away_us + self.around(10 * MS..4 * SECOND_US);
        self.set(by, away, at_us, label(Some("1")));
        self.set(by, away, deleted_us, label(None));
        // The longer pauses are enough to forget the machine, and to collect the deletion.
        self.plan.forget_after_us = self.chance(50).then(|| self.within(10 * SECOND_US..20 * SECOND_US));
        let mut next_us = deleted_us + self.around(2 * SECOND_US..50 * SECOND_US);

        for host in self.shuffled_hosts().into_iter().filter(|host| *host != away) {
            let started_us = next_us + self.around(20 * MS..3 * SECOND_US);
            self.add(REPLACEMENT, vec![host], next_us..started_us);
            next_us = started_us + if host < self.managers { HANDOVER_US } else { 3 * SECOND_US };
        }
        self.add(CRASH, vec![away], away_us..next_us);
        for _ in 0..self.below(6) {
            self.work(&(deleted_us..next_us));
        }
        next_us
    }

    /// A node hears and cannot send while a service ends; or services end beside a disk that takes no write; or several daemons restart.
    pub(super) fn doubtful_answers(&mut self, registered_us: u64) -> u64 {
        let (hosts, at_us) = (self.shuffled_hosts(), registered_us + CALM_US);
        let [first, second, ..] = *hosts else { return at_us };
        let mut end_services = |host, at_us, until_us| {
            let outages = ServiceKind::ALL.map(|kind| Outage { host, kind, at_us, until_us });
            self.plan.services.get_or_insert_default().outages.extend(outages);
        };
        match first % 3 {
            0 => {
                let until_us = at_us + CALM_US + 40 * SECOND_US;
                end_services(second, at_us + 15 * SECOND_US, until_us);
                let path = Path { from: vec![first], to: hosts.iter().skip(1).copied().collect(), ..Path::default() };
                self.add(What::Net { path, effect: Effect::Cut }, vec![first], at_us..until_us);
                until_us
            }
            1 => {
                let until_us = at_us + 26 * SECOND_US;
                end_services(second, at_us + SECOND_US, until_us);
                let trouble = if self.chance(50) { DiskTrouble::Full } else { DiskTrouble::Stalled };
                self.add(What::Disk { trouble }, vec![second], at_us..until_us);
                self.write_on(second, at_us);
                until_us
            }
            _ => self.restart_together(hosts, at_us),
        }
    }

    /// One of the daemons is late.
    fn restart_together(&mut self, mut hosts: Vec<usize>, at_us: u64) -> u64 {
        self.plan.services.get_or_insert_default();
        hosts.truncate(2 + self.below(self.nodes));
        let what = if self.chance(75) { ANNOUNCED_RESTART } else { KILL };
        for (n, host) in hosts.into_iter().enumerate() {
            let stop_us = at_us + self.within(0..50 * MS);
            let away_us = self.within(if n == 0 { SECOND_US..5 * SECOND_US } else { 100 * MS..500 * MS });
            self.add(what.clone(), vec![host], stop_us..stop_us + away_us);
        }
        at_us + 6 * SECOND_US
    }

    /// A node fails or is cut off for longer than a verdict takes. It may hang or restart first, or another node may be dead.
    pub(super) fn outlast(&mut self, at_us: u64) -> u64 {
        let hosts = self.shuffled_hosts();
        let [victim, other, ..] = *hosts else { return at_us };
        if self.chance(30) {
            return self.brief_fault(&hosts, at_us);
        }
        let config = self.plan.config();
        let from_us = at_us + self.around(500 * MS..2 * SECOND_US);
        let until_us = from_us + micros(config.late_answer + config.alone_timeout) + 3 * SECOND_US;
        match self.below(5) {
            0 => self.add(What::Pause, vec![victim], at_us..from_us + MS),
            1 => self.add(ANNOUNCED_RESTART, vec![victim], at_us..from_us + MS),
            2 if self.nodes > 3 => self.add(CRASH, vec![other], at_us..until_us),
            _ => {}
        }
        match self.below(5) {
            0 | 1 => self.add(CRASH, vec![victim], from_us..until_us),
            2 => self.add(KILL, vec![victim], from_us..until_us),
            _ => {
                let (one, other) = hosts.split_at(1 + self.below(self.nodes / 2));
                self.cut(one, other, Effect::Cut, false, from_us..until_us);
                self.work(&(from_us..until_us));
            }
        }
        until_us + 5 * SECOND_US
    }

    /// A fault that ends before any verdict, and leaves something that nodes repair soon or only much later.
    fn brief_fault(&mut self, hosts: &[usize], at_us: u64) -> u64 {
        let Some((victim, others @ [other, ..])) = hosts.split_first() else { return at_us };
        if self.chance(35) {
            let wiped = What::Kill { disk: Disk::Wiped, new_address: false, announce_s: None };
            self.add(ANNOUNCED_RESTART, vec![*victim], at_us..at_us + SECOND_US);
            self.add(wiped, vec![*victim], at_us + 500 * MS..at_us + SECOND_US);
            return at_us + 8 * SECOND_US;
        }
        // By then, periodic syncs are rare.
        let from_us = at_us + self.within(30 * SECOND_US..50 * SECOND_US);
        let until_us = from_us + self.within(500 * MS..1_400 * MS);
        self.cut(&[*victim], others, Effect::Cut, false, from_us..until_us);
        self.call(*other, from_us + MS, CallKind::Metadata { bytes: 10 });
        self.write_on(*other, from_us + MS);
        until_us + 8 * SECOND_US
    }

    /// The first region has enough nodes for a verdict of its own.
    pub(super) fn bridge(&mut self, at_us: u64) -> u64 {
        self.draw_distances(3, &[0, 0, 0, 1, 2, 1].into_iter().take(self.nodes).collect::<Vec<_>>());
        let of_region = |region| {
            let hosts = self.plan.hosts.iter().enumerate().filter(|(_, host)| host.region == region);
            hosts.map(|(n, _)| n).collect()
        };
        let (from, to) = (of_region(0), of_region(1));
        let path = Path { from, to, both: self.chance(75), ..Path::default() };
        // The nodes have measured their distances by then.
        let from_us = at_us + 10 * SECOND_US;
        let until_us = from_us + self.around(2 * SECOND_US..20 * SECOND_US);
        self.add(What::Net { path, effect: Effect::Cut }, Vec::new(), from_us..until_us);
        for _ in 0..self.below(6) {
            self.work(&(from_us..until_us));
        }
        until_us
    }
}
