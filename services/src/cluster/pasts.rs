//! The [`Past`] of each service, as a manager has noted it in gossipd's registers. The registers of [`completions`](super::completions) have the
//! completed slots of jobs.
//!
//! ```text
//! gossipd/past/SERVICE/2   the slots from 800 on: `VERSION CUT UPDATED RUNS`. `UPDATED` is 0 until the update has ended
//! ```
//! A manager may overwrite what it has not heard. Each agent has the facts on its disk, and announces those that no register has.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::client::Update;
use gossipd_core::reserved::PAST;

use super::Tables;
use crate::model::document::Document;
use crate::model::past::{Past, Run, Runs};
use crate::model::registers::{each_register, is_snapshot};

/// Slots in one register.
const SLOTS: u32 = 400;

/// The registers, by the id of their service and by their number.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pasts(BTreeMap<(String, u32), Past>);

/// Later versions may append words.
pub(crate) fn parse(value: &str, number: u32) -> Option<Past> {
    let mut words = value.split(' ');
    let mut next = || words.next()?.parse::<u64>().ok();
    let (version, cut, updated_ms) = (next()?, next()?, Some(next()?).filter(|ms| *ms > 0));
    Some(Past {
        version,
        cut,
        updated_ms,
        runs: Runs::parse(words.next().unwrap_or_default(), number.checked_mul(SLOTS)?),
    })
}

/// The registers that have what is `lacking`, with their values. `whole`: all that is known.
pub(crate) fn registers(service: &str, whole: &Past, lacking: &Past) -> Vec<(String, String)> {
    let numbers = lacking.runs.0.keys().map(|slot| slot / SLOTS).chain(lacking.updated_ms.map(|_| 0));
    let register = |number: u32| {
        let Past { version, cut, updated_ms, runs } = whole;
        let letters = runs.letters(number * SLOTS..(number + 1) * SLOTS);
        let value = format!("{version} {cut} {} {letters}", updated_ms.unwrap_or(0));
        (format!("{PAST}{service}/{number}"), value.trim_end().to_owned())
    };
    numbers.collect::<BTreeSet<_>>().into_iter().map(register).collect()
}

impl Pasts {
    pub(super) fn apply(&mut self, update: &Update) {
        if is_snapshot(update) {
            self.0.clear();
        }
        each_register(update, |name, value| {
            let Some((service, number)) = name.strip_prefix(PAST).and_then(|rest| rest.split_once('/')) else { return };
            let Ok(number) = number.parse() else { return };
            match value.and_then(|value| parse(value, number)) {
                Some(past) => _ = self.0.insert((service.to_owned(), number), past),
                None => _ = self.0.remove(&(service.to_owned(), number)),
            }
        });
    }

    /// The registers of services that are gone, each with its service.
    pub(crate) fn orphans(&self, exists: impl Fn(&str) -> bool) -> impl Iterator<Item = (String, Vec<String>)> {
        let gone = self.0.keys().filter(move |(service, _)| !exists(service));
        gone.map(|(service, number)| (service.clone(), vec![format!("{PAST}{service}/{number}")]))
    }
}

impl Tables {
    /// What the registers say about a service.
    pub(crate) fn noted_past(&self, document: &Document) -> Past {
        let (mut past, id) = (Past::of(document.version, &document.cuts), &document.id);
        self.pasts
            .0
            .range((id.clone(), 0)..=(id.clone(), u32::MAX))
            .for_each(|(_, noted)| past.merge(noted, &document.cuts));
        if document.spec.is_job() {
            self.completions.done(id, document.version).into_iter().for_each(|slot| past.runs.add(slot, Run::Complete));
        }
        past
    }

    /// What the registers and the other agents say about a service.
    pub(crate) fn past(&self, document: &Document) -> Past {
        let mut past = self.noted_past(document);
        let told = self.volumes.announcements.values().filter_map(|told| told.hearsay.pasts.get(document.id.as_str()));
        told.for_each(|told| past.merge(told, &document.cuts));
        past
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::model::cuts::Cuts;
    use crate::random::numbers;

    #[test]
    fn past_comes_back_from_its_registers() {
        let mut random = numbers(1);
        for _ in 0..200 {
            let updated_ms = (random(2) == 0).then_some(u64::MAX);
            let mut past = Past { version: u64::MAX, cut: u64::MAX, updated_ms, runs: Runs::default() };
            (0..random(40)).for_each(|_| {
                past.runs.add(random(10_001), [Run::Begun, Run::Failed, Run::Complete][random(3) as usize])
            });
            let mut read = Past { updated_ms: None, runs: Runs::default(), ..past };
            for (name, value) in registers("s1", &past, &past) {
                assert!(value.len() <= 512, "{value}");
                read.merge(
                    &parse(&value, name.rsplit('/').next().unwrap().parse().unwrap()).unwrap(),
                    &Cuts::default(),
                );
            }
            assert_eq!(read, past);
        }
    }

    /// Agents of later versions read this register.
    #[test]
    fn register_has_the_released_form() {
        let past = Past { version: 7, cut: 3, updated_ms: Some(9), runs: Runs::parse("-cb", 400) };
        let lacking = Past { updated_ms: None, ..past.clone() };
        assert_eq!(registers("s1", &past, &lacking), [("gossipd/past/s1/1".to_owned(), "7 3 9 -cb".to_owned())]);
    }
}
