//! The scenario `hunt`: what it draws, what a sweep says about it, and the faults that it has found.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use gossip_sim::checks::EXCUSES;
use gossip_sim::results::known_faults::KnownFaults;
use gossip_sim::results::outcome::{Outcome, Verdict};
use gossip_sim::scenario::catalogue;
use gossip_sim::scenario::hunt::FULL_EVERY;
use gossip_sim::scenario::hunt::parts::{CallKind, Moment};
use gossip_sim::scenario::kinds::{EventClass, KINDS};
use gossip_sim::stepped::SteppedRun;
use gossip_sim::world::rare_states::STATES;
use gossip_sim::{Plan, report, run_plan};
use rayon::prelude::*;

use crate::files::sim;

const EVENTS: &str = include_str!("../../../src/core/node/events.rs");
const SPEC: &str = include_str!("../../../src/core/record/spec.rs");
const NODE: &str = include_str!("../../../src/core/node/mod.rs");
const CORNER_CASES: &str = include_str!("../../corner-cases.md");
const DRIVER: &str = include_str!("../../../src/core/driver/mod.rs");

/// The variants of an enum, such as `Command::Leave`.
fn variants(source: &str, name: &str) -> Vec<String> {
    let body = source.split(&format!("pub enum {name} {{\n")).nth(1).unwrap().split("\n}").next().unwrap();
    let lines = body.lines().filter_map(|line| line.strip_prefix("    "));
    let words = lines.filter_map(|line| line.split(|letter: char| !letter.is_alphanumeric()).next());
    let all: Vec<_> = words.filter(|word| !word.is_empty()).map(|word| format!("{name}::{word}")).collect();
    assert!(all.len() > 3, "{all:?}");
    all
}

/// All Rust files in a folder of the repository.
fn sources(folder: &str) -> String {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder)).unwrap();
    let paths = files.map(|file| file.unwrap().path()).filter(|path| path.is_file() && !path.ends_with("tests.rs"));
    paths.map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

/// The plan of the full run with this number.
fn full_plan(number: u64) -> Plan {
    catalogue::plan("hunt", number * FULL_EVERY).unwrap()
}

#[test]
#[ignore = "slow"]
fn seeds_draw_each_kind_of_fault_and_of_call_and_each_moment() {
    let plans: Vec<_> = (1..300).flat_map(|seed| [full_plan(seed), catalogue::plan("hunt", seed).unwrap()]).collect();
    let drawn: BTreeSet<_> = plans.iter().flat_map(Plan::lanes).map(|lane| lane.kind).collect();
    let faults = KINDS.iter().filter(|(_, class, _)| matches!(class, EventClass::HostFault | EventClass::NetworkFault));
    let kinds = faults.map(|(kind, ..)| *kind).chain(CallKind::ALL.map(CallKind::word));
    assert_eq!(kinds.filter(|kind| !drawn.contains(*kind)).collect::<Vec<_>>(), [""; 0]);

    let aims: Vec<_> = plans.iter().flat_map(|plan| &plan.hunt.as_ref().unwrap().aims).collect();
    assert!(Moment::ALL.iter().all(|moment| aims.iter().any(|aim| aim.moment == *moment)));
    assert!(plans.iter().any(|plan| plan.hosts.iter().any(|host| host.clone_of.is_some())));
}

#[test]
fn simulator_or_driver_calls_each_input_method_of_a_node() {
    let callers = sources("sim/src/world") + &sources("src/core/driver");
    let methods = NODE.split("pub fn handle_").skip(1).map(|rest| rest.split('(').next().unwrap());
    let unused: Vec<_> = methods.filter(|name| !callers.contains(&format!(".handle_{name}("))).collect();
    assert_eq!(unused, [""; 0]);
}

#[test]
#[ignore = "long"]
fn nodes_get_each_command_write_spec_value_and_error() {
    let mut lacking: BTreeSet<_> =
        ["Command", "Write", "RpcError"].iter().flat_map(|name| variants(EVENTS, name)).collect();
    lacking.extend(variants(SPEC, "SpecValue"));
    // The driver gives some commands itself, and only a later version signs a field that this version does not know.
    lacking.retain(|input| {
        !(input.starts_with("Command") && DRIVER.contains(input.as_str())) && input != "SpecValue::Other"
    });
    let inputs_of = |seed| {
        let mut run = SteppedRun::new(full_plan(seed));
        run.run_to(u64::MAX);
        run.world().inputs_given().map(str::to_owned).collect::<Vec<_>>()
    };
    for first in (1..400).step_by(20) {
        for input in (first..first + 20).into_par_iter().flat_map(inputs_of).collect::<Vec<_>>() {
            lacking.remove(&input);
        }
        if lacking.is_empty() {
            return;
        }
    }
    panic!("no seed has {lacking:?}: draw it in sim/src/scenario/hunt");
}

#[test]
#[ignore = "long"]
fn sweep_counts_the_rare_states_and_fails_for_an_unreached_state_only_on_request() {
    let (code, text, _) = sim(Path::new("."), &["sweep", "hunt"]);
    assert_eq!(code, 0, "{text}");
    assert!(
        STATES.iter().all(|(name, what)| text.lines().any(|line| line.contains(name) && line.ends_with(what))),
        "{text}"
    );
    let (code, text, _) = sim(Path::new("."), &["sweep", "hunt", "--all-states"]);
    assert!(code == 1 && text.contains("states that no run has reached: "), "{text}");
}

#[test]
#[ignore = "long"]
fn sweep_counts_the_checks_of_each_rule_and_each_excuse() {
    let (_, text, _) = sim(Path::new("."), &["sweep", "hunt", "--seeds", "8..12"]);
    // The runs and the checks in the row with this name.
    let counts = |name: &str| -> Vec<u64> {
        let row = text.lines().find(|line| line.split_whitespace().next() == Some(name)).expect(name);
        row.split_whitespace().skip(1).take(2).map(|count| count.parse().unwrap()).collect()
    };
    for rule in ["Told", "Calm", "Late", "Early", "Rest", "Claims"] {
        assert!(matches!(counts(rule)[..], [runs @ 1..=4, checks] if checks > runs), "{rule}: {text}");
    }
    assert!(EXCUSES.iter().all(|(name, _)| counts(name).len() == 2));
    assert!(counts("faulty_pair")[1] > 0, "{text}");
}

#[test]
#[ignore = "long"]
fn full_runs_hold_a_failure_to_a_deadline_and_end_with_the_full_comparison() {
    let outcomes: Vec<_> = (1..41).into_par_iter().map(|seed| run_plan(&full_plan(seed))).collect();
    let runs = |state: &str| outcomes.iter().filter(|outcome| outcome.figures[&format!("reached_{state}")] > 0).count();
    assert_eq!(runs("failure_deadline"), 40);
    assert!(runs("last_audit") >= 38, "{}", runs("last_audit"));
    assert!(runs("last_audit_with_loss") + 1 >= runs("packet_loss").max(5));
}

#[test]
#[ignore = "long"]
fn runs_without_a_sure_witness_or_with_a_short_retention_hold_a_failure_to_a_deadline() {
    // The witness is wiped; it has no UDP; its last peer is sick; all others move; all lose their peers;
    // the retention time ends before the deadline.
    for seed in [2_452_100, 2_451_173, 2_705_972, 2_453_164, 2_716_625, 2_453_461] {
        let outcome = run_plan(&full_plan(seed));
        assert!(outcome.figures["reached_failure_deadline"] > 0, "{seed}");
    }
}

#[test]
#[ignore = "long"]
fn short_runs_end_with_the_full_comparison_and_restore_deleted_values() {
    let seeds = (1..200_u64).into_par_iter().filter(|seed| !seed.is_multiple_of(FULL_EVERY));
    let outcomes: Vec<_> = seeds.map(|seed| run_plan(&catalogue::plan("hunt", seed).unwrap())).collect();
    let runs = |state: &str| outcomes.iter().filter(|outcome| outcome.figures[&format!("reached_{state}")] > 0).count();
    assert!(runs("last_audit") * 10 >= outcomes.len() * 9, "{}", runs("last_audit"));
    assert!(runs("restored_value") >= 10, "{}", runs("restored_value"));
}

#[test]
fn removal_of_a_manager_rotates_the_ca_with_a_key_that_the_third_manager_has_to_fetch() {
    let mut plan = Plan::from_toml(include_str!("../found/member-goes-on-to-a-rival-rotation.toml")).unwrap();
    plan.faults.clear();
    plan.hunt.as_mut().unwrap().calls.clear();
    let outcome = run_plan(&plan);
    assert_eq!(outcome.verdict, Verdict::Passed, "{}", report::text(&outcome));
    assert!(outcome.figures["reached_ca_key_missing"] > 0);
    assert_eq!(outcome.figures["reached_ca_rotated"], 2, "each of the two remaining managers ends it");
}

#[test]
fn page_of_corner_cases_has_each_excuse_and_no_other() {
    let rows = CORNER_CASES.lines().filter(|line| line.starts_with("| `"));
    let expected: Vec<_> = EXCUSES.iter().map(|(name, what)| format!("| `{name}` | {what} |")).collect();
    assert_eq!(rows.collect::<Vec<_>>(), expected);
}

#[test]
fn page_of_corner_cases_has_each_known_fault_and_no_other() {
    let rows = CORNER_CASES.lines().filter(|line| line.contains("](tests/known/"));
    let row = |path: &PathBuf| {
        let text = std::fs::read_to_string(path).unwrap();
        let what = text.lines().next().and_then(|line| line.strip_prefix("# ")).expect("a comment in the first line");
        format!("| [{0}](tests/known/{0}.toml) | {what} |", path.file_stem().unwrap().display())
    };
    assert_eq!(rows.collect::<Vec<_>>(), plan_files("known").iter().map(row).collect::<Vec<_>>());
}

#[test]
fn failed_run_is_like_a_known_fault_only_if_each_violation_has_its_rule_and_words() {
    let passed = run_plan(&Plan::from_toml(include_str!("../found/killed-as-its-machine-freezes.toml")).unwrap());
    let failed = |violations: &[(&str, &str)]| {
        let mut outcome = Outcome { verdict: Verdict::Violated, ..passed.clone() };
        for (rule, text) in violations {
            let check = outcome.checks.iter_mut().find(|check| check.name == *rule).unwrap();
            check.failed += 1;
            check.examples.push((*text).to_owned());
        }
        outcome
    };
    let mut known = KnownFaults::default();
    known.add("forgets", &failed(&[("Told", "n0 lists 3 of 4 members")]));

    let same = ("Told", "n12 lists 2 of 15 members");
    let mut with_remark = failed(&[same]);
    with_remark.checks.iter_mut().find(|check| check.failed == 0).unwrap().examples.push("no effect".to_owned());
    assert_eq!(known.like(&with_remark), Some("forgets"));
    assert_eq!(known.like(&failed(&[same, ("Told", "n0 has lost an entry")])), None);
    assert_eq!(known.like(&failed(&[("Calm", same.1)])), None);
    assert_eq!(known.like(&failed(&[])), None);
    assert_eq!(known.like(&passed), None);
    assert_eq!([1, 100, 3_000].map(KnownFaults::most_of), [1, 1, 30]);
}

#[test]
fn sweep_refuses_a_known_fault_that_is_no_plan() {
    let (code, _, error) = sim(Path::new("."), &["sweep", "hunt", "--known", "Cargo.toml"]);
    assert!(code == 2 && error.contains("Cargo.toml is no plan"), "{error}");
}

/// The plans in a folder of `sim/tests`, by name. Git keeps no empty folder.
pub(crate) fn plan_files(folder: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder));
    let mut paths: Vec<_> = files.into_iter().flatten().map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}

pub(crate) fn run_file(path: &Path) -> Outcome {
    run_plan(&Plan::from_toml(&std::fs::read_to_string(path).unwrap()).unwrap())
}

/// Each file is a shrunk run that has failed for a fault of the core, or of a check.
#[test]
#[ignore = "long"]
fn plans_that_have_found_faults_pass() {
    let paths = plan_files("found");
    assert!(!paths.is_empty());
    paths.par_iter().for_each(|path| {
        let outcome = run_file(path);
        assert_eq!(outcome.verdict, Verdict::Passed, "{}\n{}", path.display(), report::text(&outcome));
    });
}

/// Each file is a shrunk run that fails for a fault that is not mended.
#[test]
#[ignore = "long"]
fn plans_of_known_faults_still_fail() {
    let passing: Vec<_> =
        plan_files("known").into_par_iter().filter(|path| run_file(path).verdict == Verdict::Passed).collect();
    assert!(
        passing.is_empty(),
        "{passing:#?}: if the fault is mended, move its plan to sim/tests/found; otherwise give the plan a seed that shows the fault"
    );
}
