//! Generates services for a run with random faults, and what makes the answers about them hard.
//!
//! Among the other faults, services end and return, and several or all daemons restart at once. But few of the answers can be judged
//! while anything may be cut off. So a calm cluster has three more troubles after its recovery:
//!
//! | seconds after the recovery | trouble |
//! |---|---|
//! | 40 to 110 | a node hears, but cannot send, and misses the end of a service |
//! | 45 to 90 | the disk of another node is full or stalled, its services end and return meanwhile, and other writes wait |
//! | 150 | several or all daemons restart at once |

use std::ops::Range;

use rand::RngExt;
use rand::rngs::ChaCha12Rng;
use rand::seq::SliceRandom;

use super::plan::{Disk, DiskTrouble, Effect, Fault, Path, Plan, What};
use super::random_faults::{FROM_US, TO_US};
use super::service_workload::{Outage, ServiceKind, ServicesPlan, network_of};
use super::write_workload::{WriteKind, WriteLoad};
use crate::world::rng::{Purpose, RngStreams};

const SECOND_US: u64 = 1_000_000;
/// The id of the first fault, above all ids of other faults and write loads.
const FIRST_ID: u64 = 1 << 37;
const LOAD_ID: u64 = 1 << 38;
/// Restarts of several daemons among the other faults.
const RESTARTS: std::ops::RangeInclusive<u32> = 0..=2;
/// Outages of each service among the other faults.
const OUTAGES: std::ops::RangeInclusive<u32> = 0..=2;
const OUTAGE_US: Range<u64> = SECOND_US..90 * SECOND_US;
/// How long a restart takes, and how long the slowest of several.
const RESTART_US: Range<u64> = SECOND_US / 10..SECOND_US / 2;
const LATE_RESTART_US: Range<u64> = SECOND_US..5 * SECOND_US;
/// The daemons of one restart get their signals within this time.
const SIGNALS_US: Range<u64> = 0..SECOND_US / 20;

struct Generator {
    rng: ChaCha12Rng,
    /// The hosts that no other fault ends for good.
    hosts: Vec<usize>,
    faults: Vec<Fault>,
    outages: Vec<Outage>,
    loads: Vec<WriteLoad>,
}

/// Adds all of this to a plan.
pub(super) fn add(plan: &mut Plan, rng: RngStreams) {
    let is_final =
        |fault: &&Fault| matches!(fault.what, What::Kill { .. } | What::Crash { .. }) && fault.until_us.is_none();
    let stays = |host: &usize| !plan.faults.iter().filter(is_final).any(|fault| fault.hosts.contains(host));
    let mut generator = Generator {
        rng: rng.named(Purpose::RandomFaults, "services"),
        hosts: (0..plan.hosts.len()).filter(stays).collect(),
        faults: Vec::new(),
        outages: Vec::new(),
        loads: Vec::new(),
    };
    generator.among_other_faults(plan.hosts.len());
    generator.after_recovery(plan.recovery.at_us, plan.hosts.len());

    // A file may be too short for some of them.
    plan.faults.extend(generator.faults.into_iter().filter(|fault| fault.until_us < Some(plan.span_us)));
    plan.write_loads.extend(generator.loads.into_iter().filter(|load| load.until_us < Some(plan.span_us)));
    plan.services = Some(ServicesPlan { outages: generator.outages, ..ServicesPlan::default() });
}

impl Generator {
    fn among_other_faults(&mut self, nodes: usize) {
        for host in 0..nodes {
            for kind in ServiceKind::ALL {
                for _ in 0..self.rng.random_range(OUTAGES) {
                    let at_us = self.rng.random_range(FROM_US..TO_US);
                    let until_us = (at_us + self.rng.random_range(OUTAGE_US)).min(TO_US);
                    self.outages.push(Outage { host, kind, at_us, until_us });
                }
            }
        }
        for _ in 0..self.rng.random_range(RESTARTS) {
            let at_us = self.rng.random_range(FROM_US..TO_US - 10 * SECOND_US);
            self.restart_together(at_us);
        }
    }

    fn after_recovery(&mut self, recovery_us: u64, nodes: usize) {
        let at = |seconds: u64| recovery_us + seconds * SECOND_US;
        self.hosts.shuffle(&mut self.rng);
        if let [mute, sick, third, ..] = *self.hosts {
            let to = (0..nodes).filter(|other| *other != mute).collect();
            let path = Path { from: vec![mute], to, ..Path::default() };
            self.fault(mute, at(40)..at(110), What::Net { path, effect: Effect::Cut });
            self.outages.push(Outage { host: third, kind: ServiceKind::Checked, at_us: at(55), until_us: at(115) });

            let trouble = if self.rng.random() { DiskTrouble::Full } else { DiskTrouble::Stalled };
            self.fault(sick, at(45)..at(90), What::Disk { trouble });
            for kind in ServiceKind::ALL {
                let until_us = at(self.rng.random_range(65..105));
                self.outages.push(Outage { host: sick, kind, at_us: at(47), until_us });
            }
            self.loads.push(WriteLoad {
                id: LOAD_ID,
                at_us: at(44),
                until_us: Some(at(95)),
                every_us: self.rng.random_range(SECOND_US..10 * SECOND_US),
                by: vec![sick],
                network: network_of(sick),
                what: WriteKind::Endpoints { count: 1, slots: 4, gone_percent: 30, bytes: 0 },
            });
            if self.rng.random_range(0..4_u32) == 0 {
                let stop_us = at(self.rng.random_range(50..85));
                let what = What::Kill { disk: Disk::Intact, new_address: false, announce_s: None };
                self.fault(sick, stop_us..stop_us + SECOND_US, what);
            }
        }
        self.restart_together(at(150));
    }

    /// Several or all daemons restart, one of them late.
    fn restart_together(&mut self, at_us: u64) {
        let mut hosts = self.hosts.clone();
        hosts.shuffle(&mut self.rng);
        if self.rng.random() {
            hosts.truncate(self.rng.random_range(2..=hosts.len().max(2)));
        }

        let announce_s = (self.rng.random_range(0..4_u32) > 0).then_some(10);
        for (n, host) in hosts.into_iter().enumerate() {
            let stop_us = at_us + self.rng.random_range(SIGNALS_US);
            let start_us = stop_us + self.rng.random_range(if n == 0 { LATE_RESTART_US } else { RESTART_US });
            self.fault(host, stop_us..start_us, What::Kill { disk: Disk::Intact, new_address: false, announce_s });
        }
    }

    fn fault(&mut self, host: usize, time_us: Range<u64>, what: What) {
        let id = FIRST_ID + self.faults.len() as u64;
        self.faults.push(Fault {
            id,
            at_us: time_us.start,
            until_us: Some(time_us.end),
            hosts: vec![host],
            flap: None,
            what,
        });
    }
}
