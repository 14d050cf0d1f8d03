//! Every mutant is detected by its check.
#![cfg(feature = "mutants")]
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use gossip_sim::Plan;
use gossip_sim::mutants::{detector, search};
use gossip_sim::run::run_mutant;
use gossip_sim::scenario::catalogue;
use gossipd::node::Mutant;
use rayon::prelude::*;

/// Seeds to try for each mutant. Most are detected by the first.
const SEEDS: u64 = 20;

#[test]
fn every_mutant_is_detected_by_its_check() {
    let survivors: Vec<_> = Mutant::ALL
        .par_iter()
        .filter(|mutant| search(**mutant, SEEDS).unwrap().caught.is_none())
        .map(|mutant| (mutant.word(), detector(*mutant)))
        .collect();
    assert!(survivors.is_empty(), "{survivors:?}");
}

#[test]
fn each_rule_of_the_hunt_detects_a_mutant() {
    let pairs = [
        (Mutant::FalseAcks, "Told"),
        (Mutant::NoSpecSync, "Calm"),
        (Mutant::FalsePause, "Late"),
        (Mutant::NoPatience, "Early"),
        (Mutant::SkipStore, "Rest"),
    ];
    let detects = |mutant: Mutant, rule: &str, seed| {
        let outcome = run_mutant(&catalogue::plan("hunt", seed).unwrap(), mutant);
        outcome.checks.iter().any(|check| check.name == rule && check.failed > 0)
    };
    let survivors: Vec<_> =
        pairs.par_iter().filter(|(mutant, rule)| !(1..200).any(|seed| detects(*mutant, rule, seed))).collect();
    assert!(survivors.is_empty(), "{survivors:?}");
}

#[test]
fn hunt_detects_a_member_that_stays_down_while_only_datagrams_are_blocked() {
    let plan = Plan::from_toml(include_str!("found/two-nodes-without-udp-stay-down.toml")).unwrap();
    let outcome = run_mutant(&plan, Mutant::ReturnNeedsUdp);
    let late = outcome.checks.iter().find(|check| check.name == "Late").unwrap();
    assert!(late.examples.iter().any(|text| text.contains("although they can connect")), "{:?}", late.examples);
}
