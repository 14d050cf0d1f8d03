//! What has led to the first violation of a run: events of the plan, and what nodes listed, in the order of their times.

use gossipd::record::Status;

use super::{events, units};
use crate::results::outcome::{CheckResult, Outcome, StatusChange};

/// The latest events that are shown, and as many changes of status. Faults that still last are shown, too.
const LATEST_MAX: usize = 12;
/// Nodes that list a member in the same way within this time share a row.
const TOGETHER_US: u64 = 1_000_000;

/// A time, and what has happened then.
type Row = (u64, String);

/// The examples of a check, each with its time.
pub(super) fn examples(check: &CheckResult) -> impl Iterator<Item = String> {
    check.examples.iter().enumerate().map(|(n, example)| match check.examples_us.get(n) {
        Some(at_us) => format!("{}  {example}", units::clock(*at_us)),
        None => example.clone(),
    })
}

/// A time and an event in each row. The violation is the last row. Empty: no violation has a time.
pub(super) fn rows(outcome: &Outcome) -> Vec<Vec<String>> {
    let broken = outcome.checks.iter().filter(|check| check.failed > 0);
    let firsts = broken.filter_map(|check| Some((*check.examples_us.first()?, &check.name, check.examples.first()?)));
    let Some((at_us, rule, example)) = firsts.min_by_key(|(at_us, ..)| *at_us) else { return Vec::new() };

    let (events, older_events) = of_plan(outcome, at_us);
    let mut changes = of_members(outcome, at_us, example);
    let older_changes = changes.drain(..changes.len().saturating_sub(LATEST_MAX)).count();
    let mut rows = [events, changes].concat();
    rows.sort_by_key(|(at_us, _)| *at_us);
    rows.push((at_us, format!("✗ {rule}: {example}")));

    let older = older_events + older_changes;
    let left_out = format!("{} left out", units::counted(older as u64, "earlier row"));
    let head = (older > 0).then(|| vec![String::new(), left_out]);
    head.into_iter().chain(rows.into_iter().map(|(at_us, what)| vec![units::clock(at_us), what])).collect()
}

/// The begins and ends of events up to a time, and the number of those that are left out.
fn of_plan(outcome: &Outcome, until_us: u64) -> (Vec<Row>, usize) {
    let mut lasting = Vec::new();
    let mut past = Vec::new();
    for lane in outcome.faults.iter().filter(|lane| lane.from_us <= until_us) {
        let event = units::fault(lane);
        match lane.to_us.filter(|to_us| *to_us <= until_us) {
            None => lasting.push((lane.from_us, event)),
            Some(to_us) if to_us == lane.from_us => past.push((to_us, event)),
            Some(to_us) => past.extend([(lane.from_us, event.clone()), (to_us, format!("end of {event}"))]),
        }
    }

    past.sort_by_key(|(at_us, _)| *at_us);
    let older = past.drain(..past.len().saturating_sub(LATEST_MAX)).count();
    ([past, lasting].concat(), older)
}

/// The changes of status up to a time. If the violation names hosts, only changes of these hosts count.
fn of_members(outcome: &Outcome, until_us: u64, violation: &str) -> Vec<Row> {
    let name = |host: usize| events::hosts(&outcome.regions, &[host]);
    let words = Vec::from_iter(violation.split(|letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter)));
    let named = Vec::from_iter((0..outcome.nodes).filter(|host| words.contains(&name(*host).as_str())));
    let counts = |change: &&StatusChange| {
        let is_first = change.old.is_none() && change.new == Some(Status::Ready);
        change.at_us <= until_us && !is_first && (named.is_empty() || named.contains(&change.subject))
    };

    let mut groups: Vec<(&StatusChange, Vec<usize>)> = Vec::new();
    for change in outcome.changes.iter().filter(counts) {
        let mut recent = groups.iter_mut().rev().take_while(|(first, _)| change.at_us <= first.at_us + TOGETHER_US);
        match recent.find(|(first, _)| first.subject == change.subject) {
            Some((first, observers)) if first.new == change.new => observers.push(change.observer),
            _ => groups.push((change, vec![change.observer])),
        }
    }

    let row = |(first, mut observers): (&StatusChange, Vec<usize>)| {
        observers.sort_unstable();
        observers.dedup();
        let verb = if observers.len() == 1 { "lists" } else { "list" };
        let status = first.new.map_or("gone", Status::word);
        let observers = events::hosts(&outcome.regions, &observers);
        (first.at_us, format!("  {observers} {verb} {} as {status}", name(first.subject)))
    };
    groups.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;
    use crate::results::outcome::FaultLane;

    #[test]
    fn long_history_keeps_a_fault_that_lasts_and_has_nothing_after_the_violation() {
        let lane = |kind: &str, from_s: u64, to_s: u64| FaultLane {
            kind: kind.to_owned(),
            hosts: vec![1],
            target: String::new(),
            from_us: from_s * 1_000_000,
            to_us: Some(to_s * 1_000_000),
            hits: 1,
            refused: 0,
        };
        let faults = (2..40).map(|s| lane("drain", s, s)).chain([lane("cut", 1, 50)]).collect();
        let check = CheckResult {
            name: "M2".to_owned(),
            what: String::new(),
            checked: 1,
            failed: 1,
            examples: vec!["n1".to_owned()],
            examples_us: vec![30_500_000],
        };

        let rows = rows(&Outcome { faults, checks: vec![check], changes: Vec::new(), ..sample::grid() });
        assert_eq!(rows[..3], [["", "17 earlier rows left out"], ["1.000 s", "cut n1"], ["19.000 s", "drain n1"]]);
        assert_eq!(rows[13..], [["30.000 s", "drain n1"], ["30.500 s", "✗ M2: n1"]]);
    }
}
