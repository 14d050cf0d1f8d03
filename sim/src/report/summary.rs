//! The three sentences at the top of a report: what happened, who noticed it when, and when the nodes agreed again.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::Status;

use super::outage::stops;
use super::units::{self, counted, moment};
use crate::results::outcome::{CHANGES_MAX, FaultLane, Outcome, StatusChange, Verdict};
use crate::scenario::hunt::parts::CallKind;
use crate::world::rare_states::FIGURE_PREFIX;

pub(super) fn sentences(outcome: &Outcome) -> [String; 3] {
    [what_happened(outcome), who_noticed(outcome), agreement(outcome)]
}

/// Tells of the first fault, or else of the first write. Other events are counted.
fn what_happened(outcome: &Outcome) -> String {
    let Some(first) = outcome.faults.iter().min_by_key(|lane| (is_write(lane), lane.from_us)) else {
        return format!("{} started, and no event followed.", counted(outcome.nodes as u64, "node"));
    };

    let length = match first.to_us {
        Some(to_us) if to_us > first.from_us => format!(" for {}", units::round_span(to_us - first.from_us)),
        _ => String::new(),
    };
    let others = match outcome.faults.len() - 1 {
        0 => String::new(),
        count => format!("; the run had {}", counted(count as u64, "more event")),
    };
    format!("At {}, {}{length}{others}.", moment(first.from_us), event(first, outcome.nodes))
}

/// An operator or a program writes something. `pause` is also a fault, but then it has a length.
fn is_write(lane: &FaultLane) -> bool {
    match lane.kind.as_str() {
        "pause" => lane.to_us == Some(lane.from_us),
        "active" | "drain" | "promote" | "demote" | "label" | "remove" | "attach" | "detach" | "scale"
        | "endpoints" | "register" | "token" => true,
        kind => CallKind::ALL.iter().any(|call| call.word() == kind),
    }
}

fn event(lane: &FaultLane, nodes: usize) -> String {
    let who = match lane.hosts.len() {
        _ if !lane.target.is_empty() => lane.target.clone(),
        0 => "a link between regions".to_owned(),
        count if count == nodes => "all nodes".to_owned(),
        count => format!("{} of {}", units::thousands(count as u64), counted(nodes as u64, "node")),
    };
    match lane.kind.as_str() {
        "drain" => format!("an operator drained {who}"),
        kind if is_write(lane) => format!("the change `{kind}` was made for {who}"),
        "crash" => format!("{who} lost power"),
        "reboot" => format!("{who} began to reboot, and stayed away"),
        "crash-service" => format!("{who} crashed"),
        "kill" if lane.to_us.is_none() => format!("gossipd was killed on {who}"),
        "kill" => format!("gossipd was killed on {who}, and stayed away"),
        "restart-announced" => format!("{who} announced a restart, and stayed away"),
        "leave" => format!("{who} left the cluster"),
        "pause" => format!("gossipd stood still on {who}"),
        "freeze" => format!("{who} stood still"),
        "cut" if lane.hosts.len() == nodes => format!("a network cut divided the {}", counted(nodes as u64, "node")),
        "cut" => format!("a network cut hit {who}"),
        "loss" | "burst" => format!("packet loss hit {who}"),
        kind => format!("the fault `{kind}` hit {who}"),
    }
}

fn who_noticed(outcome: &Outcome) -> String {
    let changes_to = |status| -> Vec<&StatusChange> {
        outcome.changes.iter().filter(|change| change.new == Some(status) && change.old != change.new).collect()
    };
    let suspicion = changes_to(Status::Suspect).first().map(|change| moment(change.at_us));
    let down = marks(&changes_to(Status::Down), "down");
    let left = marks(&changes_to(Status::Left), "as left");

    let marks = Vec::from_iter(down.into_iter().chain(left)).join(", and ");
    let sentence = match suspicion {
        None if marks.is_empty() => "No node was suspected or marked down".to_owned(),
        None => marks,
        Some(at) if marks.is_empty() => format!("Suspicion began at {at}, but no node was marked down"),
        Some(at) => format!("Suspicion began at {at}, and {marks}"),
    };
    let limit = if outcome.changes.len() < CHANGES_MAX { "" } else { " (later changes are not recorded)" };
    format!("{sentence}{limit}.")
}

/// "16 nodes each marked 8 nodes down between 23.5 s and 24 s"; none: there is no change.
fn marks(changes: &[&StatusChange], status: &str) -> Option<String> {
    let first = moment(changes.first()?.at_us);
    let last = moment(changes.last()?.at_us);
    let when = if first == last { format!("at {first}") } else { format!("between {first} and {last}") };

    let mut by_observer: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
    for change in changes {
        by_observer.entry(change.observer).or_default().insert(change.subject);
    }
    let most = by_observer.values().map(BTreeSet::len).max()?;
    let up_to = if by_observer.values().all(|subjects| subjects.len() == most) { "" } else { "up to " };
    let each = if by_observer.len() > 1 { " each" } else { "" };

    let observers = counted(by_observer.len() as u64, "node");
    Some(format!("{observers}{each} marked {up_to}{} {status} {when}", counted(most as u64, "node")))
}

fn agreement(outcome: &Outcome) -> String {
    if outcome.figures.keys().any(|figure| figure.starts_with(FIGURE_PREFIX)) {
        return "The nodes were judged in each calm between the faults.".to_owned();
    }
    // A violated check hides the missing agreement in the verdict.
    let has_failed = outcome.checks.iter().any(|check| check.name == "Recovery" && check.failed > 0);
    if has_failed || outcome.verdict == Verdict::NotConverged {
        return "The nodes did not reach a lasting agreement in time.".to_owned();
    }

    let figure = match outcome.faults.as_slice() {
        // A node still runs when it begins to leave, so `heal_us` is 0.
        [lane] if lane.kind == "leave" => "leave_max_us",
        _ => "heal_us",
    };
    let when = match outcome.figures.get(figure) {
        None => "by the end of the run".to_owned(),
        Some(0) => "at once".to_owned(),
        Some(us) => format!("within {}", units::round_span(*us)),
    };
    let stays = |lane: &FaultLane| {
        lane.to_us.is_none() && !stops(&lane.kind) && !matches!(lane.kind.as_str(), "change-address" | "crash-service")
    };
    match outcome.faults.as_slice() {
        [] => format!("Once started, the nodes agreed {when}."),
        faults if faults.iter().any(stays) => "A fault stayed, and the healthy nodes agreed in time.".to_owned(),
        [FaultLane { to_us: None, .. }] => format!("All running nodes agreed {when}."),
        [_] => format!("Once it was over, all running nodes agreed {when}."),
        _ => format!("Once the last event was over, all running nodes agreed {when}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::run_plan;
    use crate::scenario::Scenario;

    /// A run of four nodes, in which the last node has an event at 5 s.
    fn run(event: &str) -> Outcome {
        let file =
            format!("profile = 'patient'\nnodes = 4\nseconds = 16\n[[event]]\nhosts = [3]\nat_ms = 5_000\n{event}");
        run_plan(&Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap())
    }

    #[test]
    fn crash_is_told_with_its_observers_and_the_time_of_their_agreement() {
        let outcome = run("kind = 'crash'");
        let [what, who, agreed] = sentences(&outcome);
        let last = moment(5_000_000 + outcome.figures["detect_max_us"]);
        assert_eq!(what, "At 5 s, 1 of 4 nodes lost power.");
        assert!(who.contains("3 nodes each marked 1 node down") && who.ends_with(&format!(" {last}.")), "{who}");
        assert_eq!(
            agreed,
            format!("All running nodes agreed within {}.", units::round_span(outcome.figures["heal_us"]))
        );
    }

    #[test]
    fn event_without_a_down_is_told_without_a_down() {
        let cases = [
            ("kind = 'freeze'\nfor_ms = 2_000", "1 of 4 nodes stood still for 2 s", "but no node was marked down"),
            ("kind = 'leave'", "1 of 4 nodes left the cluster", "marked 1 node as left"),
            (
                "kind = 'set-spec'\navailability = 'pause'",
                "the change `pause` was made for 1 of 4 nodes",
                "No node was suspected",
            ),
        ];
        for (event, happened, noticed) in cases {
            let [what, who, _] = sentences(&run(event));
            assert_eq!(what, format!("At 5 s, {happened}."));
            assert!(who.contains(noticed), "{who}");
        }
    }

    #[test]
    fn late_agreement_is_told_as_a_failure_also_beside_a_violated_check() {
        let late = run("kind = 'crash'\n[recovery]\nwithin_ms = 100");
        for verdict in [late.verdict, Verdict::Violated] {
            let sentence = agreement(&Outcome { verdict, ..late.clone() });
            assert_eq!(sentence, "The nodes did not reach a lasting agreement in time.");
        }
    }
}
