//! The table of `what-if`: a row for each group of failures with the same result.

use std::collections::BTreeMap;

use super::grid::grid;
use super::services::{NO_RESCHEDULING, disturbance, scope};
use super::units;
use crate::what_if::{FailureKind, Finding, Impact, Minority, State};

/// Results are the same if their times and shares differ by no more than this. The phases of checks and probes cause such differences.
const SAME_MS: u64 = 1_000;
const SAME_PPM: u64 = 20_000;
/// A list of names continues in the next line after so many characters.
const LIST_WIDTH: usize = 36;
/// Marks a container service.
const CONTAINER: &str = "*";

/// The table and its notes. `findings` has the worst first.
pub fn single_failures(findings: &[Finding]) -> String {
    let mut groups: Vec<Vec<&Finding>> = Vec::new();
    for finding in findings {
        match groups.iter_mut().find(|group| group.first().is_some_and(|first| is_same(first, finding))) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }

    let mut rows = vec![["FAILURE", "DOWN", "DISTURBED"].map(str::to_owned).to_vec()];
    for group in &groups {
        let columns = columns(group);
        let height = columns.iter().map(Vec::len).max().unwrap_or_default();
        rows.extend(
            (0..height).map(|line| columns.iter().map(|cell| cell.get(line).cloned().unwrap_or_default()).collect()),
        );
        rows.push(Vec::new());
    }
    grid(&rows, &[], 0) + &notes(findings)
}

fn is_same(one: &Finding, other: &Finding) -> bool {
    let is_near =
        |one: Option<u64>, other: Option<u64>| one.unwrap_or_default().abs_diff(other.unwrap_or_default()) <= SAME_MS;
    let is_same_impact = |(one, other): (&Impact, &Impact)| {
        (&one.name, one.state, one.still_down, &one.only_for)
            == (&other.name, other.state, other.still_down, &other.only_for)
            && is_near(one.disturbed_ms, other.disturbed_ms)
            && is_near(one.down_ms, other.down_ms)
            && one.failed_ppm.abs_diff(other.failed_ppm) <= SAME_PPM
    };
    (one.no_manager_left, &one.minorities) == (other.no_manager_left, &other.minorities)
        && one.services.len() == other.services.len()
        && one.services.iter().zip(&other.services).all(is_same_impact)
}

/// The lines of the three cells of a group. Its figures are those of its worst failure.
fn columns(group: &[&Finding]) -> [Vec<String>; 3] {
    let mut targets: BTreeMap<FailureKind, Vec<String>> = BTreeMap::new();
    for finding in group {
        targets.entry(finding.kind).or_default().push(finding.target.clone());
    }
    let failures = targets.into_iter().enumerate().flat_map(|(index, (kind, mut targets))| {
        targets.sort_by(|one, other| (one.len(), one).cmp(&(other.len(), other)));
        // The cells beside a further kind are often empty, so alone it would look harmless.
        let or = if index == 0 { "" } else { "or " };
        wrapped(&format!("{or}{}: ", kind_words(kind)), &targets, "")
    });

    let Some(worst) = group.first() else { return Default::default() };
    let named = |it: &Impact| (format!("{}{}", it.name, if it.container { CONTAINER } else { "" }), words(it));
    let mut down = lines(worst.down().map(named).chain(worst.minorities.iter().map(remark)));
    down.extend(worst.no_manager_left.then(|| "no manager is left".to_owned()));
    let disturbed = lines(worst.services.iter().filter(|impact| impact.state == State::Disturbed).map(named));
    let or_dash = |lines: Vec<String>| if lines.is_empty() { vec!["–".to_owned()] } else { lines };
    [failures.collect(), or_dash(down), or_dash(disturbed)]
}

const fn kind_words(kind: FailureKind) -> &'static str {
    match kind {
        FailureKind::RegionLost => "region lost",
        FailureKind::ZoneLost => "zone lost",
        FailureKind::LinkBroken => "link broken",
        FailureKind::PowerLoss => "power loss",
        FailureKind::Reboot => "reboot",
    }
}

/// The name of a service, and the words about it.
fn remark(Minority { name, left, nodes, only_for }: &Minority) -> (String, String) {
    let scope = scope(&Vec::from_iter(only_for.iter().map(String::as_str)));
    (name.clone(), format!("{left} of {nodes} left{scope}: down if it needs a quorum"))
}

/// Services with the same words share a line.
fn lines(all: impl Iterator<Item = (String, String)>) -> Vec<String> {
    let mut by_words: Vec<(String, Vec<String>)> = Vec::new();
    for (name, words) in all {
        match by_words.iter_mut().find(|(known, _)| *known == words) {
            Some((_, names)) => names.push(name),
            None => by_words.push((words, vec![name])),
        }
    }
    by_words.iter().flat_map(|(words, names)| wrapped("", names, &format!(": {words}"))).collect()
}

fn words(impact: &Impact) -> String {
    let scope = scope(&Vec::from_iter(impact.only_for.iter().map(String::as_str)));
    let down_s = (impact.down_ms.unwrap_or_default() + 500) / 1_000;
    match impact.state {
        State::Down if impact.still_down => format!("over {down_s} s{scope}"),
        State::Down => format!("{down_s} s{scope}"),
        State::EndpointsLost => format!("endpoints lost{scope}"),
        State::Disturbed => disturbance(impact.failed_ppm, impact.disturbed_ms.unwrap_or_default() * 1_000),
    }
}

/// A list between two texts, on as many lines as it needs.
fn wrapped(before: &str, names: &[String], after: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = before.to_owned();
    for (n, name) in names.iter().enumerate() {
        if n > 0 && line.chars().count() + name.chars().count() + 2 > LIST_WIDTH {
            lines.push(std::mem::replace(&mut line, "  ".to_owned()) + ",");
        } else if n > 0 {
            line.push_str(", ");
        }
        line.push_str(name);
    }
    lines.push(line + after);
    lines
}

fn notes(findings: &[Finding]) -> String {
    let mut text = String::new();
    if findings.iter().flat_map(|finding| &finding.services).any(|impact| impact.container) {
        text.push_str(&format!(
            "{CONTAINER} A container service: its endpoints on the failed machines are lost, and {NO_RESCHEDULING}.\n"
        ));
    }
    let fatal = findings.iter().filter(|finding| finding.down().next().is_some()).count();
    let all = units::counted(findings.len() as u64, "single failure");
    match fatal {
        0 => text.push_str(&format!("None of {all} takes a service down.\n")),
        _ => {
            let verb = if fatal == 1 { "takes" } else { "take" };
            text.push_str(&format!("{fatal} of {all} {verb} a service down.\n"));
        }
    }
    if findings.iter().any(|finding| !finding.minorities.is_empty()) {
        text.push_str("That count leaves out quorums. Set `min_usable` to the number of nodes that a service needs.\n");
    }
    text.push_str("Dependencies between services and a database's own failover are not simulated.\n");
    for finding in findings {
        for rule in &finding.violated {
            text.push_str(&format!(
                "✗ The run \"{}: {}\" has violated the check {rule}\n",
                kind_words(finding.kind),
                finding.target
            ));
        }
    }
    text
}
