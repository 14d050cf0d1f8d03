//! How far the news about some nodes has come.

use std::collections::BTreeSet;
use std::ops::Range;

use gossip_sim::stepped::SteppedRun;
use serde_json::{Value, json};

/// - `known_us`: for each host, the first time in `during` at which it listed all `subjects` with `status`.
/// - `avoided_us`: the same for `suspect` or `down`: it sends them no traffic.
/// - `blamed`: the number of running nodes without a fault that were listed as down in that time.
/// - `drained`: for each host, whether it lists all `subjects` as drained now.
pub(crate) fn spread(run: &SteppedRun, subjects: &[usize], status: &str, during: &Range<u64>) -> Value {
    let world = run.world();
    let changes = world.observations().changes().iter().filter(|change| during.contains(&change.at_us));
    let downs = changes.filter(|change| change.new.is_some_and(|new| new.word() == "down"));
    let blamed: BTreeSet<_> =
        downs.filter(|change| change.subject_runs && change.subject_is_healthy).map(|change| change.subject).collect();
    let lists_as_drained = |observer| {
        let mut rows =
            world.hosts().filter(|host| subjects.contains(&host.index())).map(|host| world.row(observer, host));
        rows.all(|row| row.is_some_and(|row| json!(row.specs.availability()) == "drain"))
    };
    json!({
        "known_us": listed_us(run, subjects, &[status], during),
        "avoided_us": listed_us(run, subjects, &["suspect", "down"], during),
        "blamed": blamed.len(),
        "drained": world.hosts().map(lists_as_drained).collect::<Vec<_>>(),
    })
}

/// For each host, the first time in `during` at which it listed each of the `subjects` with one of these statuses.
fn listed_us(run: &SteppedRun, subjects: &[usize], statuses: &[&str], during: &Range<u64>) -> Vec<Option<u64>> {
    let mut hosts = vec![(BTreeSet::new(), None); run.plan().hosts.len()];
    for change in run.world().observations().changes().iter().take_while(|change| change.at_us < during.end) {
        let host = hosts.get_mut(change.observer).filter(|_| subjects.contains(&change.subject));
        let Some((listed, known_us)) = host else { continue };
        if change.new.is_some_and(|new| statuses.contains(&new.word())) {
            listed.insert(change.subject);
        } else {
            listed.remove(&change.subject);
        }
        if change.at_us < during.start || known_us.is_none() {
            *known_us = (listed.len() == subjects.len()).then_some(change.at_us.max(during.start));
        }
    }
    hosts.into_iter().map(|(_, known_us)| known_us).collect()
}
