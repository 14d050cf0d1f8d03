//! The times in which faults were on, and what they do to the instances of services.
//!
//! Simulated runs and runs on real daemons both take the state of an instance from here.

use std::ops::Range;

use super::instances::{Check, Instance};
use super::plan::{Fault, REBOOT_STOP_US, What};
use super::write_workload::{WriteKind, WriteLoad};

/// A time in which a fault was on. It ends with `u64::MAX` while the fault lasts.
#[derive(Debug, Clone)]
pub struct Period<'a> {
    /// The fault.
    pub fault: &'a Fault,
    /// The time, in microseconds.
    pub time: Range<u64>,
}

impl Period<'_> {
    /// Whether it is a reboot of `host` that has begun at this time, and has not ended. Such a machine has no clients.
    pub fn reboots(&self, host: usize, at_us: u64) -> bool {
        self.fault.what == What::Reboot && self.fault.hosts.contains(&host) && self.time.contains(&at_us)
    }
}

/// Whether the last fault that has ended the daemon on `host` is an announced restart, which its tasks outlive.
pub fn is_restarting(periods: &[Period<'_>], host: usize) -> bool {
    let last = periods.iter().rfind(|period| period.fault.what.ends_process() && period.fault.hosts.contains(&host));
    last.is_some_and(|period| matches!(period.fault.what, What::Kill { announce_s: Some(_), .. }))
}

/// Whether a `scale` has ended the task in a slot, whether or not its daemon has taken the write. `begun`: the writes so far, with their times.
pub fn is_scaled_away<'a>(begun: impl Iterator<Item = (u64, &'a WriteLoad)>, host: usize, slot: u32) -> bool {
    let last = begun.filter(|(_, load)| load.by.contains(&host)).max_by_key(|(at_us, _)| *at_us);
    last.is_some_and(|(_, load)| matches!(load.what, WriteKind::Scale { count } if slot >= count))
}

impl Instance {
    /// Whether this fault ends its process.
    fn is_ended_by(&self, fault: &Fault) -> bool {
        fault.hosts.contains(&self.host)
            && match &fault.what {
                What::Crash { .. } | What::Reboot => true,
                What::CrashService { service } => *service == self.service,
                _ => false,
            }
    }

    /// Whether its process exists and is ready at this time.
    pub fn runs(&self, periods: &[Period<'_>], at_us: u64) -> bool {
        !periods.iter().filter(|period| self.is_ended_by(period.fault)).any(|Period { fault, time }| {
            let started_us = time.end.saturating_add(self.start_us);
            let absence = match fault.what {
                What::Crash { .. } => time.start..started_us,
                What::Reboot => time.start + REBOOT_STOP_US..started_us,
                _ => time.clone(),
            };
            absence.contains(&at_us)
        })
    }

    /// Whether it answers the requests that reach it at this time.
    pub fn answers(&self, periods: &[Period<'_>], at_us: u64) -> bool {
        let freezes = |Period { fault, time }: &Period<'_>| {
            fault.what == What::Freeze && fault.hosts.contains(&self.host) && time.contains(&at_us)
        };
        self.runs(periods, at_us) && !periods.iter().any(freezes)
    }

    /// The longest time after the last of these faults until its daemon knows whether it runs.
    pub fn settle_us(&self, faults: &[Fault]) -> u64 {
        let checks_us =
            |count: fn(Check) -> u32| self.check.map_or(0, |check| check.interval_us * u64::from(count(check)));
        let needed_us = |fault: &Fault| match fault.what {
            What::CrashService { .. } => checks_us(|check| check.fall.max(check.rise)),
            _ => self.start_us + checks_us(|check| check.rise),
        };
        faults.iter().filter(|fault| self.is_ended_by(fault)).map(needed_us).max().unwrap_or_default()
    }
}
