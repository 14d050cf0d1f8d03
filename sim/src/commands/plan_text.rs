//! A short description of a plan.

use std::fmt::Write;

use gossip_sim::Plan;
use gossip_sim::results::outcome::FaultLane;
use gossip_sim::scenario::plan::Bound;

const EVENTS_MAX: usize = 12;

fn number(value: u64, unit: &str) -> String {
    match unit {
        "us" => format!("{}.{:03} s", value / 1_000_000, value % 1_000_000 / 1_000),
        unit => format!("{value} {unit}"),
    }
}

fn bound(at_least: Option<u64>, at_most: Option<u64>, unit: &str) -> String {
    let least = at_least.map(|least| format!("at least {}", number(least, unit)));
    let most = at_most.map(|most| format!("at most {}", number(most, unit)));
    [least, most].into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Faults, operator actions and writes, by their times.
fn events(plan: &Plan) -> Vec<(u64, String)> {
    let faults = plan.faults.iter().map(|fault| (fault.at_us, fault.until_us));
    let actions = plan.operator_actions.iter().map(|action| (action.at_us, Some(action.at_us)));
    let writes = plan.write_loads.iter().map(|load| (load.at_us, load.until_us.or(Some(load.at_us))));
    let calls = plan.calls().map(|call| (call.at_us, Some(call.at_us)));
    let lanes = plan.lanes().into_iter().zip(faults.chain(actions).chain(writes).chain(calls));
    let lanes = plan.shown(lanes.map(|(lane, (from_us, to_us))| FaultLane { from_us, to_us, ..lane }));

    let words = |FaultLane { kind, hosts, target, from_us, to_us, .. }| {
        let target = match target {
            target if target.is_empty() && hosts.is_empty() => "between regions".to_owned(),
            target if target.is_empty() => format!("of {} host(s)", hosts.len()),
            target => target,
        };
        let from = number(from_us, "us");
        let time = match to_us {
            Some(to_us) if to_us == from_us => format!("at {from}"),
            Some(to_us) => format!("from {from} to {}", number(to_us, "us")),
            None => format!("from {from} to the end"),
        };
        (from_us, format!("{kind} {target} {time}"))
    };
    let mut events: Vec<_> = lanes.into_iter().map(words).collect();
    events.sort_by_key(|(at_us, _)| *at_us);
    events
}

/// What a plan does and expects.
pub(crate) fn plan(plan: &Plan) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "{}\n{}", plan.scenario, plan.about);
    let profile = plan.profile.word();
    let _ = writeln!(text, "{} nodes, {} s, profile {profile}", plan.hosts.len(), plan.span_us / 1_000_000);
    if let Some(program) = &plan.program {
        let _ = writeln!(text, "  each host runs {:?}, and the check {:?}", program.run.command, program.run.check);
    }
    let events = events(plan);
    for (_, event) in events.iter().take(EVENTS_MAX) {
        let _ = writeln!(text, "  {event}");
    }
    if events.len() > EVENTS_MAX {
        let _ = writeln!(text, "  and {} more", events.len() - EVENTS_MAX);
    }
    let recovery = &plan.recovery;
    if plan.hunt.is_none() {
        let (at, within) = (number(recovery.at_us, "us"), number(recovery.within_us, "us"));
        let _ = writeln!(text, "  faults end at {at}, agreement within {within}");
    }
    for Bound { name, at_least, at_most } in &plan.bounds {
        let unit = if name.ends_with("_us") { "us" } else { "" };
        let _ = writeln!(text, "  {name}: {}", bound(*at_least, *at_most, unit));
    }
    text
}
