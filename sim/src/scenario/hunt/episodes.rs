//! Draws the short runs of a hunt: a small cluster, a few episodes of one kind, and the last calm.
//!
//! A long run spends most of its time in calms, and its storms seldom meet a node in the middle of something. An episode first brings nodes
//! into a state that is short or rare, and then adds random faults and work at that time.

use std::ops::Range;

use gossipd::record::Role;

use super::faults::FaultKind;
use super::lasting::KILL;
use super::parts::{Aim, CallKind, Moment};
use super::work::WorkKind;
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Disk, DiskTrouble, Profile, SpecSetting, What};
use crate::scenario::write_workload::{NETWORK, WriteKind};
use crate::world::promises::deadlines::{DEPLOY_US, Deadlines};

/// The state that the episodes of a run are about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Episode {
    /// Any few faults, close together.
    #[default]
    Storm,
    /// A process begins or ends, and something else happens to its machine.
    Transition,
    /// A node has begun to leave or to restart, and something happens before its members have answered.
    Goodbye,
    /// Changes wait for a disk.
    Backlog,
    /// A node loses its rights while it and others make changes.
    Rights,
    /// A manager that is cut off is removed, and admits a new manager. Some of the runs of `Rights` are of this kind.
    Stranger,
    /// The CA changes.
    Rotation,
    /// Nodes attach to a network, and write at once.
    Attach,
    /// New nodes start while the members restart.
    Turnover,
    /// A node is down so often that it may not return at once.
    Flapping,
    /// A service ends or starts while its daemon restarts.
    Outage,
    /// A disk misses deletions: it is restored from a backup, takes no writes, or is off until its node is forgotten.
    OldDisk,
    /// Deploys of one service begin together, and take turns. Some of the runs of `Attach` are of this kind.
    Deploys,
    /// New managers start apart from each other, as founders do.
    Founders,
    /// All machines are replaced one by one, and then an old disk returns.
    Renewal,
    /// A cluster is calm for long enough that each answer about a service has to be right, and then meets a trouble.
    Answers,
    /// The link between two regions breaks, and a third region reaches both.
    Bridge,
    /// A fault outlasts the times of the profile, often right after another fault.
    Outlast,
}

/// Kinds with more ways to go wrong are in it more often.
const EPISODES: [Episode; 25] = [
    Episode::Storm,
    Episode::Transition,
    Episode::Transition,
    Episode::Goodbye,
    Episode::Goodbye,
    Episode::Backlog,
    Episode::Rights,
    Episode::Rights,
    Episode::Rotation,
    Episode::Attach,
    Episode::Attach,
    Episode::Turnover,
    Episode::Turnover,
    Episode::Flapping,
    Episode::Outage,
    Episode::OldDisk,
    Episode::OldDisk,
    Episode::OldDisk,
    Episode::Founders,
    Episode::Renewal,
    Episode::Answers,
    Episode::Bridge,
    Episode::Outlast,
    Episode::Outlast,
    Episode::Outlast,
];

/// Faults that end a process or take its identity.
const TRANSITIONS: [FaultKind; 5] =
    [FaultKind::Kill, FaultKind::AnnouncedRestart, FaultKind::Reboot, FaultKind::Leave, FaultKind::NewAddress];
/// Faults that delay or reorder messages.
const DELAYS: [FaultKind; 6] =
    [FaultKind::Loss, FaultKind::Loss, FaultKind::Delay, FaultKind::OneWay, FaultKind::BrokenLink, FaultKind::Pause];
/// What can reach a process that is about to end. Only a new address makes it sign something.
const INTERRUPTIONS: [FaultKind; 6] = [
    FaultKind::NewAddress,
    FaultKind::NewAddress,
    FaultKind::NewAddress,
    FaultKind::Kill,
    FaultKind::Freeze,
    FaultKind::Disk,
];
/// Each false alarm makes the members more patient. After some alarms, a node is down only if it is silent for this long.
const FLAP_US: Range<u64> = 3 * SECOND_US..3_800 * MS;
/// The services of a new cluster have registered by this time.
const REGISTERED_US: u64 = 5 * SECOND_US;
/// A daemon has withdrawn the endpoint of an ended service after this time: the grace of a lease, and some turns.
const WITHDRAWN_US: u64 = 5 * SECOND_US;
/// Nodes have collected a deletion after two rounds of their clean-up.
const COLLECTED_US: u64 = 22 * SECOND_US;

pub(super) const REPLACEMENT: What = What::Crash { disk: Disk::Wiped, new_address: false };

impl Draft {
    /// Returns the length of the run.
    pub(super) fn draw_short_run(&mut self) -> u64 {
        let episode = self.one_of(&EPISODES);
        let episode = if episode == Episode::Rights && self.chance(30) { Episode::Stranger } else { episode };
        let episode = if episode == Episode::Attach && self.chance(40) { Episode::Deploys } else { episode };
        self.draw_cluster_for(episode);
        self.work_kinds = self.some_of(&WorkKind::ALL);
        self.work_kinds.retain(|kind| *kind != WorkKind::RegisterBurst);
        self.fault_kinds = self.some_of(&FaultKind::ALL);
        match episode {
            Episode::Rights | Episode::Stranger | Episode::Rotation => {
                self.work_kinds.extend([WorkKind::Roles, WorkKind::CaRotation])
            }
            // A backup from before a rotation is of no use.
            Episode::OldDisk | Episode::Renewal => {
                self.work_kinds = vec![WorkKind::Labels, WorkKind::Registers, WorkKind::Endpoints];
            }
            _ => {}
        }
        self.keep_compatible_kinds();
        self.aimed_percent = self.one_of(&[0, 50, 90]);
        self.first_work();

        let mut at_us = self.within(1_500 * MS..3 * SECOND_US);
        if episode == Episode::Outage {
            at_us += REGISTERED_US;
        }
        let is_slow = matches!(episode, Episode::Flapping | Episode::OldDisk | Episode::Stranger | Episode::Deploys)
            || matches!(episode, Episode::Founders | Episode::Renewal | Episode::Answers | Episode::Bridge);
        for _ in 0..if is_slow { 1 } else { self.within(1..7) } {
            at_us = self.episode(episode, at_us) + self.around(100 * MS..2 * SECOND_US);
        }
        // A conflict changes whenever one of its owners goes down or returns.
        if matches!(episode, Episode::Flapping | Episode::Storm) {
            self.contest_addresses();
        }
        self.last_calm(at_us, Deadlines::new(&self.plan.config(), &self.plan.network))
    }

    fn draw_cluster_for(&mut self, episode: Episode) {
        self.nodes = self.one_of(&[2, 3, 3, 3, 3, 4, 4, 5]);
        self.nodes +=
            usize::from(matches!(episode, Episode::Turnover | Episode::Attach | Episode::Flapping) && self.nodes < 4);
        match episode {
            Episode::Stranger => self.nodes = self.nodes.max(4) + self.below(2),
            Episode::Founders | Episode::Renewal | Episode::Answers => self.nodes = self.nodes.max(3),
            Episode::Bridge => self.nodes = 5 + self.below(2),
            Episode::Outlast => self.nodes = self.one_of(&[2, 2, 3, 3, 4, 5]),
            _ => {}
        }
        self.managers = match episode {
            Episode::Backlog | Episode::Rights | Episode::Stranger | Episode::Rotation | Episode::Founders => {
                self.nodes.min(2 + self.below(2))
            }
            Episode::Renewal => (self.nodes - 1).min(2 + self.below(2)),
            Episode::OldDisk if self.chance(60) => 1,
            _ => 1 + self.below(self.nodes.min(3)),
        };
        self.draw_small_cluster();
        // With longer times, no node is down often enough.
        if episode == Episode::Flapping {
            (self.plan.profile, self.plan.down_after_ms) = (Profile::Lan, None);
        }
    }

    /// Returns when its last fault ends.
    fn episode(&mut self, episode: Episode, at_us: u64) -> u64 {
        let time = at_us..at_us + self.around(500 * MS..4 * SECOND_US);
        match episode {
            Episode::Storm => self.short_storm(&time),
            Episode::Transition => self.transition(&time),
            Episode::Goodbye => self.interrupted_goodbye(&time),
            Episode::Backlog => self.backlog(&time),
            Episode::Rights => self.lose_rights(&time),
            Episode::Rotation => self.disturbed_rotation(&time),
            Episode::Attach => self.attach_at_once(&time),
            Episode::Turnover => self.turnover(&time),
            Episode::Outage => return self.outage_beside_restart(&time),
            Episode::Stranger => return self.stranger(at_us),
            Episode::Flapping => return self.flapping(at_us),
            Episode::OldDisk => return self.old_disk(at_us),
            Episode::Deploys => return self.deploys(at_us),
            Episode::Founders => return self.founders(at_us),
            Episode::Renewal => return self.renewal(at_us),
            Episode::Answers => return self.doubtful_answers(at_us + REGISTERED_US),
            Episode::Bridge => return self.bridge(at_us),
            Episode::Outlast => return self.outlast(at_us),
        }
        time.end
    }

    /// Most hosts deploy within milliseconds. In one run of three, no fault disturbs them.
    fn deploys(&mut self, at_us: u64) -> u64 {
        for host in 0..self.nodes {
            self.call(host, at_us, CallKind::Register);
        }
        let begin_us = at_us + REGISTERED_US;
        for host in 0..self.nodes {
            let called_us = begin_us + self.around(100..200 * MS);
            if self.chance(90) {
                self.call(host, called_us, CallKind::Deploy);
            }
        }

        let time = begin_us - 200 * MS..begin_us + self.around(500 * MS..4 * SECOND_US);
        match self.below(3) {
            0 => self.short_storm(&time),
            1 => {
                let host = self.any_host();
                self.hit(&DELAYS, host, &time);
            }
            _ => {}
        }
        begin_us + self.nodes as u64 * DEPLOY_US + SECOND_US
    }

    /// What is left of `time` a moment after it has begun.
    fn just_within(&mut self, time: &Range<u64>) -> Range<u64> {
        (time.start + self.around(100..300 * MS)).min(time.end - 1)..time.end
    }

    /// A fault of one of these kinds hits `host` early in `time`, and ends within it.
    fn hit(&mut self, kinds: &[FaultKind], host: usize, time: &Range<u64>) {
        let (kind, from_us) = (self.one_of(kinds), self.just_within(time).start);
        let until_us = self.within(from_us + 1..time.end);
        self.fault_of_kind(kind, vec![host], from_us..until_us);
    }

    fn short_storm(&mut self, time: &Range<u64>) {
        self.storm(time, 0, time.end);
        for _ in 0..self.within(2..10) {
            self.work(time);
        }
    }

    fn transition(&mut self, time: &Range<u64>) {
        let (host, other) = (self.any_host(), self.any_host());
        let first = self.one_of(&TRANSITIONS);
        let middle_us = self.within(time.start + MS..time.end);
        self.fault_of_kind(first, vec![host], time.start..middle_us);

        let kinds = if self.chance(60) { TRANSITIONS.to_vec() } else { self.fault_kinds.clone() };
        let edge = self.one_of(&[time.start, time.start, middle_us])..time.end + MS;
        self.hit(&kinds, host, &edge);
        if self.chance(40) {
            self.hit(&[FaultKind::Pause, FaultKind::Freeze, FaultKind::Kill], other, &edge);
        }
        for _ in 0..self.below(4) {
            self.work(&edge);
        }
    }

    fn interrupted_goodbye(&mut self, time: &Range<u64>) {
        let host = self.any_host();
        // On a sound network, a goodbye is over after one round trip.
        if self.chance(70) {
            let kind = self.one_of(&[FaultKind::Delay, FaultKind::Delay, FaultKind::Loss, FaultKind::OneWay]);
            self.fault_of_kind(kind, vec![host], time.start - MS..time.end);
        }
        let goodbye = self.one_of(&[FaultKind::Leave, FaultKind::Leave, FaultKind::AnnouncedRestart]);
        self.fault_of_kind(goodbye, vec![host], time.clone());

        let soon = time.start..time.start + self.around(MS..100 * MS);
        for _ in 0..self.within(1..4) {
            let kind = self.one_of(&INTERRUPTIONS);
            let at_us = self.within(soon.clone());
            self.fault_of_kind(kind, vec![host], at_us..time.end);
        }
        for _ in 0..self.below(3) {
            self.work(&soon);
        }
    }

    fn backlog(&mut self, time: &Range<u64>) {
        let (host, subject) = (self.below(self.managers), self.any_host());
        let trouble = if self.chance(60) { DiskTrouble::Stalled } else { DiskTrouble::Full };
        let mended_us = self.within(time.start + 100 * MS..time.end);
        self.add(What::Disk { trouble }, vec![host], time.start..mended_us);
        self.write_on(host, time.start);

        let kind = self.one_of(&[WorkKind::Availability, WorkKind::Labels, WorkKind::Registers]);
        for _ in 0..self.within(2..6) {
            let (by, setting) = (self.below(self.managers), self.setting(kind));
            let at_us = self.within(time.start..mended_us);
            self.set(by, subject, at_us, setting);
        }
        if self.chance(30) {
            self.kill_beside_write(host, mended_us..time.end + MS);
        }
    }

    /// The process on `host` ends just before or just after its next write, and starts again as `time` ends.
    fn kill_beside_write(&mut self, host: usize, time: Range<u64>) {
        self.add(KILL, vec![host], time);
        let moment = if self.chance(70) { Moment::Stored } else { Moment::Storing };
        let skipped = self.one_of(&[0, 0, 1]);
        self.hunt.aims.push(Aim { fault: self.last_id, moment, skipped });
    }

    fn lose_rights(&mut self, time: &Range<u64>) {
        let by = self.below(self.managers);
        let others = if self.chance(70) { self.managers } else { self.nodes };
        let subject = (by + 1 + self.below(others - 1)) % others;
        if self.chance(50) {
            let kind = self.one_of(&[FaultKind::Split, FaultKind::OneWay, FaultKind::BrokenLink, FaultKind::Delay]);
            let host = self.one_of(&[by, subject]);
            self.fault_of_kind(kind, vec![host], time.clone());
        }

        let at_us = self.just_within(time).start;
        let setting = if self.chance(50) { SpecSetting::Remove } else { SpecSetting::Role { to: Role::Worker } };
        self.set(by, subject, at_us, setting);
        for _ in 0..3 {
            self.act_unaware(by, subject, at_us);
        }
        let setting = self.setting(WorkKind::Availability);
        self.set(by, subject, time.start.saturating_sub(500 * MS), setting);
        if self.chance(50) {
            let host = if self.chance(60) { by } else { self.any_host() };
            self.kill_beside_write(host, at_us - 1..time.end + MS);
        }
    }

    /// Returns when the node whose absence holds up the rotation is back.
    fn stranger(&mut self, at_us: u64) -> u64 {
        let by = self.below(self.managers);
        let removed = (by + 1 + self.below(self.managers - 1)) % self.managers;
        self.aimed_percent = 0;
        let (new, away) = (self.nodes - 1, self.nodes - 2);
        let removed_us = at_us + self.around(10 * MS..SECOND_US);
        let joined_us = removed_us + self.around(10 * MS..2 * SECOND_US);
        let end_us = joined_us + self.within(SECOND_US..6 * SECOND_US);
        if away != by && away != removed {
            self.add(KILL, vec![away], at_us..end_us);
        }

        // A further manager may be cut off, too, and hear of the new node before it hears of the removal.
        let mut cut_off = vec![removed];
        cut_off.extend((0..self.managers).find(|other| ![by, removed].contains(other) && self.chance(50)));
        cut_off.extend(self.chance(70).then_some(new));
        let healed_us = self.within(joined_us + MS..end_us);
        self.fault_of_kind(FaultKind::Split, cut_off, at_us..healed_us);
        self.set(by, removed, removed_us, SpecSetting::Remove);
        self.call(removed, removed_us, CallKind::AdmitNext);
        self.add(REPLACEMENT, vec![new], joined_us - MS..joined_us);

        for _ in 0..self.within(1..5) {
            let kind = self.one_of(&[WorkKind::Availability, WorkKind::Labels, WorkKind::Registers]);
            let (subject, setting) = (self.any_host(), self.setting(kind));
            let at_us = self.within(joined_us..end_us);
            self.set(new, subject, at_us, setting);
        }
        if self.chance(30) {
            self.short_storm(&(at_us..end_us));
        }
        end_us
    }

    fn disturbed_rotation(&mut self, time: &Range<u64>) {
        let manager = self.below(self.managers);
        self.call(manager, time.start, CallKind::RotateCa);
        let (host, from_us) = (self.any_host(), self.within(time.clone()));
        let kinds = [FaultKind::Replacement, FaultKind::Kill, FaultKind::Split, FaultKind::OneWay, FaultKind::Disk];
        self.hit(&kinds, host, &(from_us..time.end + MS));

        // The second operator may not know of the first rotation.
        let (rival, edge_us) = (self.below(self.managers), self.one_of(&[time.start, from_us, time.end]));
        let at_us = edge_us + self.around(100..SECOND_US);
        self.call(rival, at_us, CallKind::RotateCa);
    }

    fn attach_at_once(&mut self, time: &Range<u64>) {
        // A network that earlier episodes may not have used.
        let network = self.one_of(&[NETWORK + 1, NETWORK + 5, NETWORK + 6]);
        for host in 0..self.nodes {
            let (from_us, every_us) = (self.within(time.clone()), self.around(MS..50 * MS));
            let what = WriteKind::Mixed { slots: 2, bytes: 0, waits: self.chance(80) };
            let until_us = from_us + every_us * self.within(1..4);
            self.add_load_in(network, what, vec![host], from_us..until_us, every_us);
        }

        // Beside restarts alone, the promises about complete tables have no excuse.
        let is_delayed = self.chance(70);
        if is_delayed {
            let (kind, hosts) = (self.one_of(&DELAYS), self.some_hosts());
            self.fault_of_kind(kind, hosts, time.clone());
        }
        if !is_delayed || self.chance(30) {
            let (host, from_us) = (self.any_host(), self.within(time.clone()));
            self.hit(&[FaultKind::Kill, FaultKind::AnnouncedRestart], host, &(from_us..time.end + MS));
        }
    }

    fn turnover(&mut self, time: &Range<u64>) {
        for host in 0..self.nodes {
            let what = match self.below(10) {
                0 => continue,
                1..5 => REPLACEMENT,
                _ => KILL,
            };
            let from_us = self.just_within(time).start;
            let until_us = self.within(from_us + 1..time.end);
            self.add(what, vec![host], from_us..until_us);
        }
    }

    /// Returns when the daemon should have noticed the outage.
    fn outage_beside_restart(&mut self, time: &Range<u64>) -> u64 {
        let host = self.any_host();
        let at_us = self.within(time.start - SECOND_US..time.end);
        self.outage(host, at_us);
        self.hit(&[FaultKind::Kill, FaultKind::AnnouncedRestart, FaultKind::Reboot, FaultKind::Disk], host, time);
        time.end + WITHDRAWN_US
    }

    fn flapping(&mut self, mut at_us: u64) -> u64 {
        let (host, kind) = (self.any_host(), self.one_of(&[FaultKind::Split, FaultKind::Freeze]));
        let on_us = self.within(FLAP_US);
        let off_us = self.within(200 * MS..600 * MS);
        self.aimed_percent = 0;
        for _ in 0..self.within(9..14) {
            self.fault_of_kind(kind, vec![host], at_us..at_us + on_us);
            at_us += on_us + off_us;
        }

        let others: Vec<_> = (0..self.nodes).filter(|other| *other != host).collect();
        let hosts = if self.chance(70) { others } else { vec![host] };
        let kind = self.one_of(&[FaultKind::Kill, FaultKind::AnnouncedRestart, FaultKind::Crash]);
        at_us -= self.within(0..off_us);
        let until_us = at_us + self.around(20 * MS..SECOND_US);
        self.fault_of_kind(kind, hosts, at_us..until_us);
        until_us
    }

    /// Values are deleted, and a disk misses that until the deletions may be collected.
    fn old_disk(&mut self, at_us: u64) -> u64 {
        let host = if self.chance(70) { self.below(self.managers) } else { self.any_host() };
        let manager = self.below(self.managers);
        let label = |value| SpecSetting::Label { key: "old".to_owned(), value };
        let register = |name: &str, value| SpecSetting::Register { name: name.to_owned(), value };
        for setting in [label(Some("1".to_owned())), register("old", Some("1".to_owned()))] {
            self.set(manager, host, at_us, setting);
        }
        let saved_us = at_us + SECOND_US;
        for setting in [label(None), register("old", None)] {
            self.set(manager, host, saved_us + 100 * MS, setting);
        }
        // The latest entry is never collected.
        self.set(manager, host, saved_us + SECOND_US, register("later", Some("1".to_owned())));

        let back_us =
            saved_us + if self.chance(80) { COLLECTED_US } else { 0 } + self.within(2 * SECOND_US..12 * SECOND_US);
        for _ in 0..self.below(6) {
            self.work(&(saved_us..back_us));
        }
        match self.below(5) {
            0 if host != manager => {
                self.hunt.constants.retention_s = Some(10);
                self.add(KILL, vec![host], saved_us..back_us);
            }
            0 | 1 if self.nodes > 2 => {
                let other = (manager + 1 + self.below(self.nodes - 1)) % self.nodes;
                let trouble = if self.chance(50) { DiskTrouble::Stalled } else { DiskTrouble::Full };
                self.add(What::Disk { trouble }, vec![other], saved_us..back_us);
            }
            _ => {
                self.call(host, saved_us, CallKind::Backup);
                let lost_us = back_us - self.around(20 * MS..2 * SECOND_US);
                let restore = What::Crash { disk: Disk::Restored, new_address: self.chance(10) };
                self.add(restore, vec![host], lost_us..back_us);
            }
        }

        let around = back_us - self.around(MS..2 * SECOND_US)..back_us + self.around(20 * MS..4 * SECOND_US);
        if self.chance(60) {
            self.storm(&around, 0, around.end);
        }
        around.end
    }
}
