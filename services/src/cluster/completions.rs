//! Which slots of a job are done. The record of a task says so, too, but it vanishes with its node. So managers note it in gossipd's
//! registers.
//!
//! ```text
//! jobs/SERVICE/WRITER/2   the slots from 3,200 on that this manager has seen done: `REVISION BITS`
//! ```
//! Each manager writes registers of its own, and all of them count together. So managers that write at the same time lose nothing.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::client::Update;
use gossipd::record::NodeId;
use gossipd_core::reserved::JOBS;

use crate::model::registers::{each_register, is_snapshot};

/// Slots in one register: 400 hexadecimal digits.
const SLOTS: u32 = 1_600;

/// The value of a register.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Noted {
    /// Of the service, as of a document's.
    version: u64,
    slots: BTreeSet<u32>,
}

impl Noted {
    /// `first`: the first slot of the register.
    fn parse(text: &str, first: u32) -> Option<Self> {
        let (version, digits) = text.split_once(' ')?;
        if !digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
            return None;
        }
        let bits = digits.chars().flat_map(|digit| {
            let bits = digit.to_digit(16).unwrap_or(0);
            (0..4).map(move |bit| bits >> bit & 1 == 1)
        });
        let slots = (first..=u32::MAX).zip(bits).filter(|(_, is_done)| *is_done).map(|(slot, _)| slot);
        Some(Self { version: version.parse().ok()?, slots: slots.collect() })
    }

    fn text(&self, first: u32) -> String {
        let digit = |n: u32| {
            let bits = (0..4).filter(|bit| self.slots.contains(&(first + 4 * n + bit))).map(|bit| 1 << bit);
            char::from_digit(bits.sum(), 16)
        };
        let digits: String = (0..SLOTS / 4).filter_map(digit).collect();
        format!("{} {}", self.version, digits.trim_end_matches('0'))
    }
}

/// The registers of all jobs, built from the updates of a subscription.
#[derive(Debug, Clone, Default)]
pub(crate) struct Completions {
    /// By the name of the register without [`JOBS`].
    registers: BTreeMap<String, Noted>,
}

/// The service of a register, and its first slot. `name`: without [`JOBS`].
fn parts(name: &str) -> Option<(&str, u32)> {
    let (service, rest) = name.split_once('/')?;
    let number: u32 = rest.rsplit_once('/')?.1.parse().ok()?;
    Some((service, number.checked_mul(SLOTS)?))
}

/// Whether a register has the name of an agent's: with the ids of a service and of a node. Users may have others below [`JOBS`].
fn is_of_agent(name: &str) -> bool {
    let [service, writer, _] = name.split('/').collect::<Vec<_>>()[..] else { return false };
    // Both kinds of ids have 25 digits of base 36.
    let is_id = |id: &str| id.len() == 25 && id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'z'));
    is_id(service) && is_id(writer)
}

impl Completions {
    pub(crate) fn apply(&mut self, update: &Update) {
        if is_snapshot(update) {
            self.registers.clear();
        }
        each_register(update, |name, value| self.read(name, value));
    }

    /// Takes the value of a register, if it is one of a job.
    pub(crate) fn read(&mut self, name: &str, value: Option<&str>) {
        let Some(name) = name.strip_prefix(JOBS) else { return };
        match parts(name).and_then(|(_, first)| Noted::parse(value?, first)) {
            Some(noted) => _ = self.registers.insert(name.to_owned(), noted),
            None => _ = self.registers.remove(name),
        }
    }

    /// The slots that are done since the service has this version.
    pub(crate) fn done(&self, service: &str, version: u64) -> BTreeSet<u32> {
        let own = self.registers.iter().filter(|(name, _)| parts(name).is_some_and(|(of, _)| of == service));
        own.filter(|(_, noted)| noted.version == version).flat_map(|(_, noted)| &noted.slots).copied().collect()
    }

    /// The registers that a manager has to write, with their values, as it knows of more slots that are done.
    pub(crate) fn missing(
        &self,
        writer: NodeId,
        (service, version): (&str, u64),
        done: &BTreeSet<u32>,
    ) -> Vec<(String, String)> {
        let known = self.done(service, version);
        let numbers: BTreeSet<_> = done.difference(&known).map(|slot| slot / SLOTS).collect();
        let register = |number: u32| {
            let name = format!("{service}/{writer}/{number}");
            let first = number * SLOTS;
            let own = self.registers.get(&name).filter(|noted| noted.version == version);
            let mut slots: BTreeSet<_> = done.range(first..first + SLOTS).copied().collect();
            slots.extend(own.iter().flat_map(|noted| &noted.slots));
            (format!("{JOBS}{name}"), Noted { version, slots }.text(first))
        };
        numbers.into_iter().map(register).collect()
    }

    /// The registers that agents have written for services that are gone, by service.
    pub(crate) fn orphans(&self, exists: impl Fn(&str) -> bool) -> BTreeMap<String, Vec<String>> {
        let mut orphans = BTreeMap::<_, Vec<_>>::new();
        for name in self.registers.keys().filter(|name| is_of_agent(name)) {
            let service = name.split('/').next().unwrap_or_default();
            if !exists(service) {
                orphans.entry(service.to_owned()).or_default().push(format!("{JOBS}{name}"));
            }
        }
        orphans
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    fn snapshot(registers: &[(String, String)]) -> Update {
        let entry = |(key, value): &(String, String)| {
            serde_json::from_value(json!({ "node": null, "field": "register", "key": key, "value": value,
                "by": NodeId::from_bytes([1; 16]), "at": "2026-03-12T15:00:00.000Z", "version": 1, "reason": null, "deadline": null }))
            .unwrap()
        };
        Update::Snapshot {
            revision: 1,
            specs: registers.iter().map(entry).collect(),
            members: Vec::new(),
            networks: Vec::new(),
            endpoints: Vec::new(),
            conflicts: Vec::new(),
        }
    }

    #[test]
    fn slots_that_two_managers_have_noted_count_together_until_the_job_runs_again() {
        let (first, second) = (NodeId::from_bytes([1; 16]), NodeId::from_bytes([2; 16]));
        let (one, other) = (BTreeSet::from([0, 5, 1_599, 1_600, 9_999]), BTreeSet::from([1, 5]));
        let none = Completions::default();
        let mut registers = none.missing(first, ("s1", 7), &one);
        assert_eq!(registers.len(), 3, "{registers:?}");
        registers.extend(none.missing(second, ("s1", 7), &other));
        registers.extend(none.missing(first, ("s2", 7), &BTreeSet::from([3])));
        assert!(registers.iter().all(|(name, value)| name.len() <= 128 && value.len() <= 512), "{registers:?}");
        let mut all = Completions::default();
        all.apply(&snapshot(&registers));
        assert_eq!(all.done("s1", 7), &one | &other);
        assert_eq!((all.done("s1", 8), all.done("s2", 7)), (BTreeSet::new(), [3].into()));
        all.read("jobs/s3/x/2684354", Some(&format!("7 {}", "f".repeat(500))));
        assert_eq!(all.done("s3", 7).last(), Some(&u32::MAX));
        all.read("jobs/s3/x/2684354", None);

        // What any manager has noted is not written again. A register keeps what its manager knew before.
        assert_eq!(all.missing(second, ("s1", 7), &one), []);
        let more = all.missing(second, ("s1", 7), &[2].into());
        let mut later = Completions::default();
        later.apply(&snapshot(&more));
        assert_eq!(later.done("s1", 7), [1, 2, 5].into());
    }

    #[test]
    fn register_is_an_orphan_only_with_the_name_and_the_value_that_an_agent_writes() {
        let (writer, gone, runs) =
            (NodeId::from_bytes([1; 16]), crate::host::clock::new_id().unwrap(), crate::host::clock::new_id().unwrap());
        let own = |service| Completions::default().missing(writer, (service, 7), &[0, 1_600].into());
        let of_users = [
            ("jobs/backup/db/1".to_owned(), "1766739600 1"),
            (format!("jobs/backup/{writer}/1"), "1766739600 1"),
            (format!("jobs/{gone}/db/1"), "1766739600 1"),
            (format!("jobs/{gone}/{writer}/db/1"), "1766739600 1"),
            (format!("jobs/{gone}/{writer}/2"), "1766739600 ok"),
        ];
        let of_users = of_users.map(|(name, value)| (name, value.to_owned())).into();
        let mut all = Completions::default();
        all.apply(&snapshot(&[own(&gone), own(&runs), of_users].concat()));
        let names = own(&gone).into_iter().map(|(name, _)| name).collect();
        assert_eq!(all.orphans(|service| service == runs), [(gone.clone(), names)].into());
    }
}
