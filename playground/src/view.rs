//! What the page shows, as JSON. Figures are the rows of the command line's report.

use std::collections::BTreeSet;

use gossip_sim::results::outcome::{Outcome, Requests};
use gossip_sim::scenario::plan::{Fault, IDS_PER_EVENT, SpecSetting, What};
use gossip_sim::stepped::SteppedRun;
use gossip_sim::{HostId, Plan, report};
use serde_json::{Value, json};

use crate::edit;

/// As many as the command line prints.
const DOWNS_MAX: usize = 12;

fn hosts_of(plan: &Plan, region: usize) -> Vec<usize> {
    plan.hosts.iter().enumerate().filter(|(_, host)| host.region == region).map(|(number, _)| number).collect()
}

fn as_json(value: &toml_edit::Value) -> Value {
    match value {
        toml_edit::Value::String(text) => json!(text.value()),
        toml_edit::Value::Integer(number) => json!(number.value()),
        toml_edit::Value::Boolean(is_set) => json!(is_set.value()),
        toml_edit::Value::Array(list) => list.iter().map(as_json).collect(),
        toml_edit::Value::InlineTable(table) => table.iter().map(|(key, value)| (key, as_json(value))).collect(),
        _ => Value::Null,
    }
}

/// The text, the events, and what does not change in a run. A `selector` is the TOML that names a node or a region in an event.
pub(crate) fn file(text: &str, variant: &str, plan: &Plan) -> Value {
    let node = |host: usize| match plan.hosts.get(host).filter(|host| !host.name.is_empty()) {
        Some(named) => json!({"host": host, "name": named.name, "selector": format!("\"{}\"", named.name)}),
        None => json!({"host": host, "name": format!("n{host}"), "selector": host.to_string()}),
    };
    let region = |(number, one_way_us): (usize, &Vec<u64>)| {
        let (name, selector) = match plan.regions.get(number) {
            Some(name) => (name.clone(), format!("\"{name}\"")),
            None => (format!("region {number}"), format!("{{ region = {number} }}")),
        };
        let nodes: Vec<_> = hosts_of(plan, number).into_iter().map(node).collect();
        let rtt_ms: Vec<_> = one_way_us.iter().map(|us| us / 500).collect();
        json!({"name": name, "selector": selector, "nodes": nodes, "rtt_ms": rtt_ms})
    };
    let event = |event: &toml_edit::Table| -> Value {
        event.iter().filter_map(|(key, item)| Some((key, as_json(item.as_value()?)))).collect()
    };
    json!({
        "text": text,
        "variant": variant,
        "about": plan.about,
        "faults": plan.faults,
        "actions": plan.operator_actions,
        "recovery": plan.recovery,
        "regions": plan.network.latency_us.iter().take(plan.hosts.len()).enumerate().map(region).collect::<Vec<_>>(),
        "events": edit::events(text).iter().map(event).collect::<Vec<_>>(),
    })
}

/// Whether the last availability that an operator has set for a node is `drain`.
fn is_drained(run: &SteppedRun, host: usize) -> bool {
    let done = run.plan().operator_actions.iter().filter(|action| action.at_us <= run.now_us());
    let set = done
        .filter(|action| action.subjects.contains(&host) && matches!(action.setting, SpecSetting::Availability { .. }));
    set.max_by_key(|action| action.at_us).is_some_and(|action| action.setting.word() == "drain")
}

pub(crate) fn picture(run: &SteppedRun, observer: HostId) -> Value {
    let (plan, world) = (run.plan(), run.world());
    let node = |host: HostId| {
        let row = world.row(observer, host).filter(|_| world.is_running(observer));
        let listed = row.map(|row| {
            json!({"status": row.status, "availability": row.specs.availability(), "is_unreached": row.is_unreached})
        });
        json!({"runs": world.is_running(host), "is_drained": is_drained(run, host.index()), "listed": listed})
    };
    let regions: Vec<_> = (0..plan.network.latency_us.len().min(plan.hosts.len())).map(|n| hosts_of(plan, n)).collect();
    let fault = |fault: &Fault| {
        // The directions between two regions in which the fault affects all packets.
        let mut ways = Vec::new();
        if let What::Net { path, .. } = &fault.what {
            for (from, senders) in regions.iter().enumerate() {
                let is_hit = |(to, receivers): &(usize, &Vec<usize>)| {
                    *to != from
                        && senders.iter().all(|sender| receivers.iter().all(|other| path.affects(*sender, *other)))
                };
                ways.extend(regions.iter().enumerate().filter(is_hit).map(|(to, _)| [from, to]));
            }
        }
        json!({"id": fault.id, "event": fault.id / IDS_PER_EVENT, "kind": fault.what.word(), "hosts": fault.hosts, "ways": ways})
    };
    json!({
        "nodes": world.hosts().map(node).collect::<Vec<_>>(),
        "faults": run.active_faults().map(fault).collect::<Vec<_>>(),
    })
}

fn downs(outcome: &Outcome) -> Value {
    let reports = if outcome.regions.is_empty() { Vec::new() } else { report::down_reports(outcome) };
    let (shown, more) = reports.split_at(reports.len().min(DOWNS_MAX));
    json!({"reports": shown, "more": more.len(), "faults": outcome.faults})
}

/// The rows about requests, and their shares over time: for each named service its worst region, or else for each region.
fn requests(outcome: &Outcome) -> (Vec<Vec<String>>, Vec<Requests>) {
    if outcome.services.is_empty() {
        return (report::request_rows(outcome), outcome.requests.clone());
    }
    let services = report::worst_first(outcome);
    let times: BTreeSet<_> =
        outcome.services.iter().flat_map(|service| &service.requests).map(|sample| sample.at_us).collect();
    let sample = |at_us: u64| {
        let worst = |samples: &[Requests]| {
            samples.iter().rfind(|sample| sample.at_us <= at_us)?.ppm.iter().flatten().copied().min()
        };
        Requests { at_us, ppm: services.iter().map(|(service, _)| worst(&service.requests)).collect() }
    };
    (report::service_rows(outcome), times.into_iter().map(sample).collect())
}

pub(crate) fn report(ours: &SteppedRun, foca: Option<&SteppedRun>) -> Value {
    let outcome = ours.outcome();
    let (requests, shares) = requests(&outcome);

    let broken = ours.world().checks().results().into_iter().filter(|check| check.failed > 0 && !check.is_measure());
    json!({
        "requests": requests,
        "shares": shares,
        "downs": downs(&outcome),
        "foca": foca.map(|run| downs(&run.outcome())),
        "broken": broken.map(|check| format!("{}: {}", check.name, check.what)).collect::<Vec<_>>(),
        "end": ours.has_ended().then(|| json!({"trace": outcome.trace, "text": report::text(&outcome)})),
    })
}
