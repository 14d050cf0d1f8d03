//! Faults that hit the same part of a host at the same time. Faults of the network need no rule: each of them affects each packet.
//!
//! * A process stays away, or stands still, until the last of its faults has ended.
//! * Of faults with a value, such as the rate of a link, the latest one counts. When it ends, the one before it counts again.

use std::collections::BTreeMap;

use crate::scenario::plan::{Fault, REBOOT_OFF_US, What};
use crate::world::host::HostId;

/// The part of a host that a fault changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Whether the process exists.
    Process,
    /// Whether the process stands still.
    Progress,
    Speed,
    Link,
    Bandwidth,
    Buffer,
    Disk,
    Clock,
    Descriptors,
}

impl Part {
    /// None: faults of this kind do not undo each other.
    const fn of(what: &What) -> Option<Self> {
        Some(match what {
            What::Kill { .. } | What::Crash { .. } | What::Reboot | What::Leave => Self::Process,
            What::Pause | What::Freeze => Self::Progress,
            What::Slow { .. } => Self::Speed,
            What::Link(_) => Self::Link,
            What::Throttle { .. } => Self::Bandwidth,
            What::Starve { .. } => Self::Buffer,
            What::Disk { .. } => Self::Disk,
            What::Clock { .. } => Self::Clock,
            What::NoDescriptors => Self::Descriptors,
            What::ChangeAddress
            | What::CrashService { .. }
            | What::Net { .. }
            | What::HostilePackets { .. }
            | What::ForgedSpecs { .. }
            | What::Lies { .. } => return None,
        })
    }
}

/// A fault that is on.
#[derive(Debug, Clone)]
pub(crate) struct Lasting {
    pub(crate) id: u64,
    pub(crate) what: What,
    since_us: u64,
}

/// The faults of each host.
#[derive(Debug, Default)]
pub(crate) struct Overlaps {
    /// In the order of their beginnings.
    lasting: BTreeMap<HostId, Vec<Lasting>>,
    /// Faults that have ended while another fault kept the process away. They change its disk and address at its start.
    awaiting_start: BTreeMap<HostId, Vec<Fault>>,
}

impl Overlaps {
    /// Notes that a fault is on or off from now on.
    pub(crate) fn switch(&mut self, fault: &Fault, on: bool, now_us: u64) {
        if Part::of(&fault.what).is_none() {
            return;
        }
        for host in &fault.hosts {
            let lasting = self.lasting.entry(HostId::new(*host)).or_default();
            lasting.retain(|other| other.id != fault.id);
            if on {
                lasting.push(Lasting { id: fault.id, what: fault.what.clone(), since_us: now_us });
            }
        }
    }

    /// The faults of a part, the latest one first.
    pub(crate) fn of(&self, host: HostId, part: Part) -> impl Iterator<Item = &Lasting> {
        let all = self.lasting.get(&host).into_iter().flatten().rev();
        all.filter(move |lasting| Part::of(&lasting.what) == Some(part))
    }

    /// Whether a fault keeps the machine off.
    pub(crate) fn is_off(&self, host: HostId, now_us: u64) -> bool {
        self.of(host, Part::Process).any(|fault| match fault.what {
            What::Crash { .. } => true,
            What::Reboot => now_us >= fault.since_us + REBOOT_OFF_US,
            _ => false,
        })
    }

    /// The fault that counts on `host` in the place of one that has ended, as if it began now.
    pub(crate) fn successor(&self, ended: &Fault, host: HostId, now_us: u64) -> Option<Fault> {
        let Lasting { id, mut what, since_us } = self.of(host, Part::of(&ended.what)?).next()?.clone();
        if let What::Clock { step_ms, drift_ppm } = &mut what {
            let drifted_ms = i128::from(now_us - since_us) * i128::from(*drift_ppm) / 1_000_000_000;
            *step_ms = step_ms.saturating_add(i64::try_from(drifted_ms).unwrap_or_default());
        }
        Some(Fault { id, at_us: now_us, until_us: None, hosts: vec![host.index()], flap: None, what })
    }

    /// A fault of the process has ended. Returns all faults that the start on `host` ends; none: the process stays away.
    pub(crate) fn end_absence(&mut self, ended: &Fault, host: HostId) -> Option<Vec<Fault>> {
        self.awaiting_start.entry(host).or_default().push(ended.clone());
        if self.of(host, Part::Process).next().is_some() {
            return None;
        }
        self.awaiting_start.remove(&host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_returns_to_the_earlier_fault_with_its_drift_so_far() {
        let clock = |id, step_ms, drift_ppm| {
            let what = What::Clock { step_ms, drift_ppm };
            Fault { id, at_us: 0, until_us: None, hosts: vec![0], flap: None, what }
        };
        let mut overlaps = Overlaps::default();
        let inner = clock(2, -5_000, 0);
        overlaps.switch(&clock(1, 1_000, 200), true, 0);
        overlaps.switch(&inner, true, 5_000_000);
        overlaps.switch(&inner, false, 10_000_000);

        let successor = overlaps.successor(&inner, HostId::new(0), 10_000_000).unwrap();
        assert_eq!((successor.id, successor.what), (1, What::Clock { step_ms: 1_002, drift_ppm: 200 }));
    }
}
