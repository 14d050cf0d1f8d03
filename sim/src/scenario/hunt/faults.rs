//! Draws the faults of a storm.

use std::num::NonZeroU64;
use std::ops::Range;

use gossipd::node::micros;
use rand::seq::SliceRandom;

use super::parts::{Aim, Call, CallKind, Moment};
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Disk, DiskTrouble, Effect, Fault, Flap, HostPlan, Link, PPM, Path, What};
use crate::scenario::write_workload::WriteKind;

/// One fault is repeated so many times at most.
const REPETITIONS_MAX: usize = 20;

/// A family of faults that a seed has or lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum FaultKind {
    #[default]
    Crash,
    Kill,
    AnnouncedRestart,
    Reboot,
    Replacement,
    LostDisk,
    NewAddress,
    Leave,
    Clone,
    Pause,
    Freeze,
    Overload,
    Disk,
    Clock,
    Split,
    OneWay,
    BrokenLink,
    NoRoute,
    UdpBlocked,
    Loss,
    Delay,
    Link,
    Tampering,
    ForgedSpecs,
    Lies,
}

impl FaultKind {
    /// The kinds that real clusters have most often are in it twice.
    pub(super) const ALL: [Self; 31] = [
        Self::Loss,
        Self::Kill,
        Self::AnnouncedRestart,
        Self::Pause,
        Self::Split,
        Self::OneWay,
        Self::Crash,
        Self::Kill,
        Self::AnnouncedRestart,
        Self::Reboot,
        Self::Replacement,
        Self::LostDisk,
        Self::NewAddress,
        Self::Leave,
        Self::Clone,
        Self::Pause,
        Self::Freeze,
        Self::Overload,
        Self::Disk,
        Self::Clock,
        Self::Split,
        Self::OneWay,
        Self::BrokenLink,
        Self::NoRoute,
        Self::UdpBlocked,
        Self::Loss,
        Self::Delay,
        Self::Link,
        Self::Tampering,
        Self::ForgedSpecs,
        Self::Lies,
    ];
}

impl Draft {
    /// Adds faults within `time`. So many percent of the first faults last until `calm_until_us`.
    pub(super) fn storm(&mut self, time: &Range<u64>, lasting_percent: u32, calm_until_us: u64) {
        let mut kinds = self.fault_kinds.clone();
        kinds.shuffle(&mut self.rng);
        kinds.truncate(self.one_of(&[1, 2, usize::MAX]));
        // The deadlines for a single fault are the tightest.
        let count = if self.chance(30) { 1 } else { self.around(2..12) };
        let mut hosts = Vec::new();
        for number in 0..count {
            let at_us = if number == 0 { time.start } else { self.moment_in(time) };
            let until_us = match self.below(10) {
                _ if number < 3 && self.chance(lasting_percent) => calm_until_us,
                0..6 => self.within(at_us + 1..time.end),
                _ => (at_us + self.around(20 * MS..8 * SECOND_US)).min(time.end),
            };
            // The recovery from one fault meets another fault only on the same machine.
            if number == 0 || self.chance(70) {
                hosts = self.some_hosts();
            }
            let kind = self.one_of(&kinds);
            self.fault_of_kind(kind, hosts.clone(), at_us..until_us);
        }
    }

    /// Adds one fault again and again from `at_us` on, as a crash loop or a loose cable does. Returns when the last fault ends.
    pub(super) fn repetition(&mut self, mut at_us: u64) -> u64 {
        let (kinds, hosts) = match self.below(3) {
            0 => (self.fault_kinds.clone(), self.some_hosts()),
            1 => (vec![FaultKind::Freeze, FaultKind::Split], self.some_hosts()),
            // A bad release has reached all machines but one.
            _ => {
                let spared = self.any_host();
                (
                    vec![FaultKind::Kill, FaultKind::AnnouncedRestart],
                    (0..self.nodes).filter(|host| *host != spared).collect(),
                )
            }
        };
        let kind = self.one_of(&kinds);
        // Mostly about as long as the nodes need for a verdict.
        let verdict_us = micros(self.plan.config().late_answer) + 500 * MS;
        let on_us = if self.chance(60) {
            self.within(verdict_us * 3 / 4..verdict_us + SECOND_US)
        } else {
            self.around(50 * MS..2 * SECOND_US)
        };
        let off_us = self.around(300 * MS..3 * SECOND_US);
        // Limits of rates count for a minute.
        let until_us = at_us + self.within(10 * SECOND_US..60 * SECOND_US);
        for _ in 0..REPETITIONS_MAX {
            self.fault_of_kind(kind, hosts.clone(), at_us..at_us + on_us);
            at_us += on_us + self.within(off_us..2 * off_us);
            if at_us > until_us {
                break;
            }
        }
        at_us
    }

    pub(super) fn fault_of_kind(&mut self, kind: FaultKind, hosts: Vec<usize>, time: Range<u64>) {
        let first = hosts.first().copied().unwrap_or_default();
        let restart = |disk, announce_s| What::Kill { disk, new_address: false, announce_s };
        let what = match kind {
            FaultKind::Crash => What::Crash { disk: Disk::Intact, new_address: false },
            FaultKind::Kill => restart(Disk::Intact, None),
            FaultKind::AnnouncedRestart => restart(Disk::Intact, Some(self.one_of(&[3, 10]))),
            FaultKind::Reboot => return self.reboot(first, time),
            FaultKind::Replacement => What::Crash { disk: Disk::Wiped, new_address: self.chance(20) },
            FaultKind::LostDisk => {
                let disk = self.one_of(&[Disk::NoPeers, Disk::OldGeneration, Disk::NoTables]);
                if self.chance(50) { restart(disk, None) } else { What::Crash { disk, new_address: self.chance(20) } }
            }
            FaultKind::NewAddress if self.chance(50) => What::Crash { disk: Disk::Intact, new_address: true },
            FaultKind::NewAddress => return self.add(What::ChangeAddress, vec![first], time.start..time.start + MS),
            FaultKind::Leave => return self.leave(first, time),
            FaultKind::Clone => return self.clone_host(first, time.start),
            FaultKind::Pause => What::Pause,
            FaultKind::Freeze => What::Freeze,
            FaultKind::Overload => self.overload(),
            FaultKind::Disk => self.troubled_disk(first, &time),
            FaultKind::Clock => self.wrong_clock(),
            FaultKind::Link => What::Link(self.link()),
            FaultKind::ForgedSpecs => What::ForgedSpecs { every_us: self.around(50 * MS..SECOND_US) },
            // The protocol bears one liar. Two can prove a failure.
            FaultKind::Lies => {
                let every_us = self.around(50 * MS..SECOND_US);
                return self.add(What::Lies { every_us }, vec![self.nodes - 1], time);
            }
            FaultKind::Tampering if self.chance(20) => {
                What::HostilePackets { every_us: self.around(20 * MS..SECOND_US) }
            }
            _ => return self.network_fault(kind, hosts, time),
        };

        if what.ends_process() && hosts.len() > 1 && self.chance(50) {
            // Each host has its own times, as in a rolling restart.
            let spread_us = self.around(100..SECOND_US);
            for host in hosts {
                let at_us = self.within(time.start..time.end.min(time.start + spread_us));
                let until_us = self.within(at_us..time.end);
                self.add_varied(what.clone(), vec![host], at_us..until_us);
            }
            return;
        }
        self.add_varied(what, hosts, time);
    }

    fn network_fault(&mut self, kind: FaultKind, hosts: Vec<usize>, time: Range<u64>) {
        let others: Vec<_> = (0..self.nodes).filter(|host| !hosts.contains(host)).collect();
        let others = if others.is_empty() { hosts.clone() } else { others };
        let both = kind == FaultKind::Split || kind != FaultKind::OneWay && self.chance(60);
        let (from, to) = if self.chance(50) { (hosts.clone(), others) } else { (others, hosts.clone()) };
        let path = Path { from, to, both, udp_only: kind == FaultKind::UdpBlocked, ..Path::default() };
        let ppm = u32::try_from(self.within(50_000..800_000)).unwrap_or(PPM);
        let effect = match (kind, self.below(6)) {
            (FaultKind::BrokenLink, _) => return self.broken_link(both, time),
            (FaultKind::NoRoute, _) => Effect::NoRoute,
            (FaultKind::Loss, 0..4) => Effect::Loss { ppm },
            (FaultKind::Loss, _) => Effect::Burst { enter_ppm: 50_000, leave_ppm: 100_000, bad_ppm: ppm },
            (FaultKind::Delay, 0..4) => Effect::Delay { delay_us: self.around(MS..SECOND_US), jitter_us: 20 * MS },
            (FaultKind::Delay, _) => Effect::Reorder { ppm, delay_us: self.around(5 * MS..SECOND_US) },
            (FaultKind::Tampering, 0) => Effect::Corrupt { ppm: ppm / 4 },
            (FaultKind::Tampering, 1) => Effect::Truncate { ppm: ppm / 4 },
            (FaultKind::Tampering, 2) => Effect::Duplicate { ppm },
            (FaultKind::Tampering, 3) => {
                Effect::Mtu { bytes: self.hunt.constants.over(self.plan.config()).datagram_bytes_max }
            }
            (FaultKind::Tampering, _) => Effect::Replay { ppm: ppm / 4 },
            _ => Effect::Cut,
        };
        self.add_varied(What::Net { path, effect }, hosts, time);
    }

    /// Two hosts, or their regions, do not reach each other. No host is sick.
    fn broken_link(&mut self, both: bool, time: Range<u64>) {
        let one = self.any_host();
        let other = (one + 1 + self.below(self.nodes - 1)) % self.nodes;
        let region_of = |host: usize| self.plan.hosts.get(host).map(|host| host.region);
        let side = |host: usize| {
            let is_with = |next: &usize| region_of(*next) == region_of(host) && region_of(one) != region_of(other);
            (0..self.nodes).filter(|next| *next == host || is_with(next)).collect()
        };
        let path = Path { from: side(one), to: side(other), both, ..Path::default() };
        let effect = if self.fault_kinds.contains(&FaultKind::NoRoute) { Effect::NoRoute } else { Effect::Cut };
        self.add_varied(What::Net { path, effect }, Vec::new(), time);
    }

    /// A disk that takes no write does no harm. So the node on `host` often has to store something: endpoints or spec entries as the trouble
    /// ends, or a generation while it lasts.
    fn troubled_disk(&mut self, host: usize, time: &Range<u64>) -> What {
        let every_us = (self.hunt.disk_us / 3).max(MS);
        let around_end = time.end.saturating_sub(10 * every_us)..time.end + 5 * every_us;
        let early_us = time.start + self.around(MS..SECOND_US);
        match self.below(5) {
            0 | 1 => {
                self.add_load(WriteKind::Mixed { slots: 4, bytes: 0, waits: false }, vec![host], around_end, every_us)
            }
            2 => self.contention(host, around_end.start),
            3 => {
                let verdict_us = micros(self.plan.config().late_answer) + SECOND_US;
                self.add(What::Freeze, vec![host], early_us..early_us + verdict_us);
            }
            _ => {}
        }
        What::Disk { trouble: if self.chance(50) { DiskTrouble::Full } else { DiskTrouble::Stalled } }
    }

    fn overload(&mut self) -> What {
        match self.below(4) {
            0 => What::Slow { service_us: self.around(MS..400 * MS) },
            1 => What::Starve { buffer_bytes: self.one_of(&[1_000, 4_000]) },
            2 => What::Throttle { bytes_per_s: self.around(2_000..50_000) },
            _ => What::NoDescriptors,
        }
    }

    fn wrong_clock(&mut self) -> What {
        let step_ms = i64::try_from(self.around(100..600_000)).unwrap_or_default();
        What::Clock {
            step_ms: if self.chance(50) { step_ms } else { -step_ms },
            drift_ppm: self.one_of(&[0, 200, -200]),
        }
    }

    fn link(&mut self) -> Link {
        Link {
            kilobits_per_s: NonZeroU64::new(self.around(128..32_000)).unwrap_or(NonZeroU64::MIN),
            queue_us: self.around(50 * MS..SECOND_US),
            download: self.chance(50),
        }
    }

    /// A machine announces its shutdown, and boots.
    fn reboot(&mut self, host: usize, time: Range<u64>) {
        self.hunt.calls.push(Call { at_us: time.start, host, what: CallKind::Shutdown });
        let off_us = self.within(time.start..time.end);
        self.add(What::Crash { disk: Disk::Intact, new_address: false }, vec![host], off_us..time.end);
    }

    /// A node leaves. Its machine may join again as a new node.
    fn leave(&mut self, host: usize, time: Range<u64>) {
        if self.chance(40) {
            let id = self.next_id();
            return self.plan.faults.push(Fault {
                id,
                at_us: time.start,
                until_us: None,
                hosts: vec![host],
                flap: None,
                what: What::Leave,
            });
        }
        self.add(What::Leave, vec![host], time.start..time.end + 1);
        self.add(
            What::Kill { disk: Disk::Wiped, new_address: false, announce_s: None },
            vec![host],
            time.end..time.end + 1,
        );
    }

    /// Another machine starts with a copy of the disk of `host`, once in a run.
    fn clone_host(&mut self, host: usize, at_us: u64) {
        let Some(original) = self.plan.hosts.get(host).filter(|original| original.start_us < at_us) else { return };
        if self.plan.hosts.len() == self.nodes {
            let clone =
                HostPlan { start_us: at_us, clone_of: Some(host), region: original.region, ..HostPlan::default() };
            self.plan.hosts.push(clone);
        }
    }

    /// Adds a fault that may flap, or be aimed.
    fn add_varied(&mut self, what: What, hosts: Vec<usize>, time: Range<u64>) {
        let may_flap = matches!(what, What::Net { .. } | What::Pause | What::Freeze | What::Disk { .. });
        let target = hosts.first().copied();
        self.add(what, hosts, time.clone());
        let id = self.last_id;
        if may_flap && self.chance(12) {
            let flap =
                Flap { on_us: self.around(100 * MS..6 * SECOND_US), off_us: self.around(100 * MS..3 * SECOND_US) };
            self.plan.faults.iter_mut().filter(|fault| fault.id == id).for_each(|fault| fault.flap = Some(flap));
        } else if let Some(host) = target.filter(|_| self.chance(self.aimed_percent)) {
            let moment = Moment::ALL.get(self.below(Moment::ALL.len() + 3)).copied().unwrap_or(Moment::Asking);
            // A sync is a row of requests.
            let skipped = if matches!(moment, Moment::Asking | Moment::Answering) {
                self.one_of(&[0, 1, 2, 3, 4, 6])
            } else {
                self.one_of(&[0, 0, 1])
            };
            self.hunt.aims.push(Aim { fault: id, moment, skipped });
            self.provoke(moment, host, time);
        }
    }

    /// Makes it likely that `host` has this moment early in `time`.
    fn provoke(&mut self, moment: Moment, host: usize, time: Range<u64>) {
        let soon_us = self.within(time.start..u64::midpoint(time.start, time.end));
        let restart = What::Kill { disk: Disk::Intact, new_address: false, announce_s: None };
        let other = (host + 1 + self.below(self.nodes - 1)) % self.nodes;
        match moment {
            Moment::Storing | Moment::Stored => self.write_on(host, soon_us),
            // Nodes fetch large endpoints over TLS.
            Moment::Asking if self.chance(50) => {
                let what = WriteKind::Mixed { slots: 2, bytes: 10_000, waits: false };
                self.add_load(what, vec![other], time.start..time.end.min(time.start + 2 * SECOND_US), 100 * MS);
            }
            Moment::Asking | Moment::Started | Moment::Joined => self.add(restart, vec![host], time.start..soon_us),
            Moment::Answering => self.add(restart, vec![other], time.start..soon_us),
            Moment::Suspected | Moment::Returning => self.add(What::Freeze, vec![host], time.start..soon_us),
            Moment::Suspecting => self.add(What::Freeze, vec![other], time.start..soon_us),
        }
    }

    pub(super) fn add(&mut self, what: What, hosts: Vec<usize>, time: Range<u64>) {
        let id = self.next_id();
        self.plan.faults.push(Fault { id, at_us: time.start, until_us: Some(time.end), hosts, flap: None, what });
    }
}
