//! The events of a plan in words, for the log.

use serde::Serialize;

use super::units;
use crate::results::outcome::{Region, names};
use crate::scenario::plan::{Fault, OperatorAction, Path, Plan, What};
use crate::scenario::write_workload::WriteLoad;

/// `link fra-4: download = true, kilobits_per_s = 500`, or `end of link fra-4`.
pub(crate) fn fault(plan: &Plan, fault: &Fault, on: bool) -> String {
    let regions = plan.named_regions();
    let target = match &fault.what {
        What::Net { path, .. } => ends(&regions, path),
        _ => hosts(&regions, &fault.hosts),
    };
    let event = format!("{} {target}", fault.what.word());
    match &fault.what {
        _ if !on => format!("end of {event}"),
        What::Net { effect, .. } => event + &values(effect),
        what => event + &values(what),
    }
}

/// `label fra-2, by fra-1: key = "rack", value = "7"`. `by`: the hosts whose operators do it.
pub(crate) fn action(plan: &Plan, action: &OperatorAction, by: &[usize]) -> String {
    let regions = plan.named_regions();
    let by = if by.is_empty() { "but no manager runs".to_owned() } else { format!("by {}", hosts(&regions, by)) };
    format!("{} {}, {by}{}", action.setting.word(), hosts(&regions, &action.subjects), values(&action.setting))
}

/// `scale fra-2: count = 0`.
pub(crate) fn write(plan: &Plan, load: &WriteLoad, turn: u64) -> String {
    format!("{} {}{}", load.what.word(), hosts(&plan.named_regions(), &load.writers(turn)), values(&load.what))
}

/// Hosts by their names, or else by their numbers.
pub(super) fn hosts(regions: &[Region], hosts: &[usize]) -> String {
    if regions.is_empty() { units::hosts(hosts) } else { names(regions, hosts) }
}

fn ends(regions: &[Region], path: &Path) -> String {
    let between =
        |from: &[usize], arrow: &str, to: &[usize]| format!("{} {arrow} {}", hosts(regions, from), hosts(regions, to));
    let ends = if path.pairs.is_empty() {
        between(&path.from, if path.both { "–" } else { "→" }, &path.to)
    } else {
        Vec::from_iter(path.pairs.iter().map(|(from, to)| between(&[*from], "–", &[*to]))).join(", ")
    };
    if path.udp_only { format!("{ends} (UDP only)") } else { ends }
}

/// The fields of an event that are set, as a plan has them.
fn values(event: &impl Serialize) -> String {
    let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(event) else { return String::new() };
    let set = fields.iter().filter(|(key, value)| *key != "kind" && !value.is_null() && **value != false);
    let set = Vec::from_iter(set.map(|(key, value)| format!("{key} = {value}")));
    if set.is_empty() { String::new() } else { format!(": {}", set.join(", ")) }
}
