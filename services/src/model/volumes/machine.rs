//! The named volumes of one machine, and which slots have used them. Pure.
//!
//! Stamps order the events of one volume name across machines. A stamp is the wall clock in milliseconds, or else higher than all known
//! stamps of that name: a wrong clock changes no order.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;
use serde::{Deserialize, Serialize};

/// Slots that a volume remembers, at most. A job can have thousands.
const USES_MAX: usize = 64;
/// Earlier node ids that a machine remembers, at most.
const FORMER_MAX: usize = 16;

/// The last start of a slot's task on a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Use {
    /// By name: the home outlives the service.
    pub(crate) service: String,
    pub(crate) slot: u32,
    pub(crate) stamp: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Volume {
    /// When it appeared, or a task last began to write to it.
    pub(crate) stamp: u64,
    /// The oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) uses: Vec<Use>,
    /// The engine has created it for a task that only reads it, or keeps a cache there. It is no home.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_blank: bool,
}

impl Volume {
    /// The stamp of the last use by a slot; 0: there was none.
    pub(crate) fn used_by(&self, service: &str, slot: u32) -> u64 {
        self.uses.iter().find(|one| one.service == service && one.slot == slot).map_or(0, |one| one.stamp)
    }

    /// The same for any slot.
    pub(crate) fn used(&self) -> u64 {
        self.uses.iter().map(|one| one.stamp).max().unwrap_or(0)
    }
}

/// What a task does with a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage<'a> {
    /// It reads, or keeps a cache there.
    Blank,
    /// It writes, and belongs to a global service.
    Global,
    /// It writes. `slots`: the highest slot that its service has now.
    Slot { service: &'a str, slot: u32, slots: u32 },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    /// A later description of the machine has a higher version.
    pub(crate) version: u64,
    /// With `os` and `arch`: what templates in the names of volumes can name.
    pub(crate) hostname: String,
    pub(crate) os: String,
    pub(crate) arch: String,
    /// The ids that its node had before it left and joined again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) former: Vec<NodeId>,
    pub(crate) volumes: BTreeMap<String, Volume>,
}

impl Machine {
    /// Takes the list of the engine. `is_coming`: whether a task is about to create a volume that the list lacks.
    pub(crate) fn set_listed(&mut self, listed: &BTreeSet<String>, is_coming: impl Fn(&str) -> bool, stamp: u64) {
        self.volumes.retain(|name, _| listed.contains(name) || is_coming(name));
        for name in listed {
            self.volumes.entry(name.clone()).or_insert_with(|| Volume { stamp, ..Volume::default() });
        }
    }

    /// A task mounts a volume, which the engine creates if it has none. Returns whether that makes this machine a new home.
    pub(crate) fn mount(&mut self, name: &str, usage: Usage<'_>, stamp: u64) -> bool {
        let blank = || Volume { stamp, is_blank: true, ..Volume::default() };
        let volume = self.volumes.entry(name.to_owned()).or_insert_with(blank);
        if usage == Usage::Blank {
            return false;
        }
        volume.stamp = volume.stamp.max(stamp);
        let mut is_new = std::mem::take(&mut volume.is_blank);
        if let Usage::Slot { service, slot, slots } = usage {
            is_new |= volume.used_by(service, slot) == 0;
            // The task takes the data over from slots that the service no longer has.
            volume.uses.retain(|one| one.service != service || one.slot != slot && one.slot <= slots);
            volume.uses.push(Use { service: service.to_owned(), slot, stamp });
            volume.uses.drain(..volume.uses.len().saturating_sub(USES_MAX));
        }
        is_new
    }

    /// The node of this machine has a new id.
    pub(crate) fn joined_again(&mut self, former: NodeId) {
        self.former.push(former);
        self.former.drain(..self.former.len().saturating_sub(FORMER_MAX));
    }

    /// The disk of this machine is a copy of that of another member. The volumes of the other one are the homes.
    pub(crate) fn disown(&mut self) {
        self.former.clear();
        self.volumes.values_mut().for_each(|volume| volume.uses.clear());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "tests")]

    use super::*;

    const fn slot(slot: u32, slots: u32) -> Usage<'static> {
        Usage::Slot { service: "db", slot, slots }
    }

    #[test]
    fn volume_that_a_reader_has_created_is_blank_until_a_task_writes() {
        let mut machine = Machine::default();
        machine.set_listed(&["old".to_owned()].into(), |_| false, 1);
        for name in ["old", "new"] {
            assert!(!machine.mount(name, Usage::Blank, 2));
        }
        assert_eq!((machine.volumes["old"].is_blank, machine.volumes["new"].is_blank), (false, true));
        assert!(machine.mount("new", slot(1, 1), 3) && !machine.volumes["new"].is_blank);
        assert!(!machine.mount("new", slot(1, 1), 4), "it is the home already");
    }

    #[test]
    fn slot_takes_a_volume_over_from_slots_that_are_gone_and_shares_it_with_others() {
        let mut machine = Machine::default();
        for (stamp, usage) in [(1, slot(2, 3)), (2, slot(3, 3)), (3, slot(1, 2))] {
            machine.mount("data", usage, stamp);
        }
        assert_eq!([1, 2, 3].map(|slot| machine.volumes["data"].used_by("db", slot)), [3, 1, 0]);
        (0..1_000).for_each(|n| _ = machine.mount("data", slot(n, 1_000), 5));
        assert_eq!(machine.volumes["data"].uses.len(), USES_MAX);
    }

    #[test]
    fn volume_ends_when_the_engine_lacks_it_and_no_task_is_about_to_create_it() {
        let mut machine = Machine::default();
        machine.mount("data", slot(1, 1), 1);
        machine.set_listed(&BTreeSet::new(), |_| true, 2);
        assert_eq!(machine.volumes["data"].used(), 1);
        machine.set_listed(&BTreeSet::new(), |_| false, 3);
        assert!(machine.volumes.is_empty());
    }
}
