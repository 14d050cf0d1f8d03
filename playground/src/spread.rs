//! How far the news about some nodes has come.

use std::collections::BTreeSet;
use std::ops::Range;

use gossip_sim::stepped::SteppedRun;
use serde_json::{Value, json};

/// - `known_us`: for each host, the first time in `during` at which it listed all `subjects` with `status`.
/// - `blamed`: the number of running nodes without a fault that were listed as down in that time.
/// - `drained`: for each host, whether it lists all `subjects` as drained now.
pub(crate) fn spread(run: &SteppedRun, subjects: &[usize], status: &str, during: &Range<u64>) -> Value {
    let world = run.world();
    let mut hosts = vec![(BTreeSet::new(), None); run.plan().hosts.len()];
    let mut blamed = BTreeSet::new();
    for change in world.observations().changes().iter().take_while(|change| change.at_us < during.end) {
        let (new, has_begun) = (change.new.map(|new| new.word()), change.at_us >= during.start);
        if has_begun && new == Some("down") && change.subject_runs && change.subject_is_healthy {
            blamed.insert(change.subject);
        }
        let host = hosts.get_mut(change.observer).filter(|_| subjects.contains(&change.subject));
        let Some((listed, known_us)) = host else { continue };
        if new == Some(status) {
            listed.insert(change.subject);
        } else {
            listed.remove(&change.subject);
        }
        if !has_begun || known_us.is_none() {
            *known_us = (listed.len() == subjects.len()).then_some(change.at_us.max(during.start));
        }
    }
    let lists_as_drained = |observer| {
        let mut rows =
            world.hosts().filter(|host| subjects.contains(&host.index())).map(|host| world.row(observer, host));
        rows.all(|row| row.is_some_and(|row| json!(row.specs.availability()) == "drain"))
    };
    json!({
        "known_us": hosts.iter().map(|(_, known_us)| known_us).collect::<Vec<_>>(),
        "blamed": blamed.len(),
        "drained": world.hosts().map(lists_as_drained).collect::<Vec<_>>(),
    })
}
