//! Mutation testing of the checks: each mutant, a node with a mistake on purpose, must be detected by a given check or bound
//! of a given scenario.
//!
//! The mutants are defined in `gossipd::node::Mutant`.

use std::collections::BTreeSet;

use gossipd::node::Mutant;

use crate::results::outcome::Outcome;
use crate::run::run_mutant;
use crate::scenario::catalogue;
use crate::scenario::hunt::FULL_EVERY;

/// What must detect a mutant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detector {
    /// The scenario.
    pub scenario: &'static str,
    /// The name of a check, or of a figure with a bound.
    pub by: &'static str,
}

/// The detector of each mutant.
pub const fn detector(mutant: Mutant) -> Detector {
    let (scenario, by) = match mutant {
        Mutant::Resurrect => ("S10@16-patient", "M1"),
        Mutant::OlderIncarnation => ("S8@patient", "M2"),
        Mutant::SkipEvent => ("S2@25-patient", "Events"),
        Mutant::SelfDown => ("S8@patient", "M4"),
        Mutant::LongDatagram => ("S32@100-patient", "Q1"),
        Mutant::NoIndirectProbes => ("S9b@patient", "suspicions"),
        Mutant::NoDetours => ("hunt", "D8"),
        Mutant::FalsePause => ("S2@25-patient", "D1"),
        Mutant::NoRefutation => ("S8@patient", "downs_per_pair_max"),
        Mutant::NeverIsolated => ("S5@16-patient", "D7"),
        Mutant::NoPatience => ("S20@5s-patient", "false_downs"),
        Mutant::NeedlessGossip => ("S1@16-2min-patient", "wire_bytes_per_node_s"),
        Mutant::IgnoreLeave => ("S3@25-patient", "M10"),
        Mutant::NoLostMemberSearch => ("S4@16-patient", "Recovery"),
        Mutant::SkipBucket => ("S32@200-one-patient", "formed_us"),
        Mutant::TrustForged => ("S39@patient", "M8"),
        Mutant::NoSuspicion => ("S2@25-patient", "D1"),
        Mutant::TrustUnsigned => ("S43b@patient", "A3"),
        Mutant::NoSpecBroadcast => ("S45b@25-patient", "spec_all_median_us"),
        Mutant::OlderSpec => ("S43b@patient", "A1"),
        Mutant::SkipStore => ("S45@all-die-patient", "A1"),
        Mutant::EarlyJoin => ("S45@target-down-patient", "Joined"),
        Mutant::NoSpecSync => ("S4b@patient", "A2"),
        Mutant::NoDeletionHandover => ("hunt", "A5"),
        Mutant::FalseAcks => ("S45b@25-patient", "Acks"),
        Mutant::HideSpecEvents => ("S45b@25-patient", "Events"),
        Mutant::WallClock => ("S28b@patient", "A4"),
        Mutant::TrustDemoted => ("S45@demoted-patient", "A3"),
        Mutant::StaleMemberSpec => ("S45b@25-patient", "Specs"),
        Mutant::TamperDeltas => ("S41@25-patient", "E1"),
        Mutant::Gap => ("S41@25-clogged-patient", "E2"),
        Mutant::OlderDelta => ("S41@25-clogged-patient", "E3"),
        Mutant::Unmarked => ("S23b@patient", "E4"),
        Mutant::LoseOwnEndpoints => ("S24c@patient", "E5"),
        Mutant::KeepOldGenerations => ("S26@tables-patient", "E6"),
        Mutant::OwnersOnlyDigest => ("S41@25-clogged-patient", "E7"),
        Mutant::NoEndpointSync => ("S4c@patient", "E8"),
        Mutant::KeepNetwork => ("S4c@patient", "E10"),
        Mutant::HideEndpointEvents => ("S41@25-patient", "Tables"),
        Mutant::NoDeltaForwarding => ("S41@25-patient", "write_p99_us"),
        Mutant::ShortSnapshot => ("S44@16-patient", "P1"),
        Mutant::RepeatChange => ("S44@16-patient", "P2"),
        Mutant::SilentLag => ("S44@16-patient", "P3"),
        Mutant::ResumeTooOld => ("S44@16-patient", "P4"),
        Mutant::KeepAllChanges => ("S44@16-patient", "Q3"),
        Mutant::ReadyBeforeTable => ("S23b@patient", "P5"),
        Mutant::ResultsWaitForDisk | Mutant::TrustFirstSync | Mutant::HearingEndsIsolation => ("hunt", "Answers"),
        Mutant::TrustEmptyNetwork | Mutant::IgnoreClaims | Mutant::AdmitStrangers | Mutant::SkipMark => {
            ("hunt", "Told")
        }
        Mutant::NeverCutOff | Mutant::NoNearChecks => ("hunt", "Answers"),
        Mutant::ReturnNeedsUdp => ("S9c@patient", "new_generations"),
        Mutant::AcceptRemoved => ("S37@cut-off-patient", "Removed"),
    };
    Detector { scenario, by }
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchResult {
    /// The first seed that detects the mutant, and the message.
    pub caught: Option<(u64, String)>,
    /// Other checks and bounds that were violated on the way.
    pub also: BTreeSet<String>,
}

/// Runs the scenario of the detector with one seed after another, until it detects the mutant.
///
/// # Errors
/// The scenario does not exist.
pub fn search(mutant: Mutant, seeds: u64) -> Result<SearchResult, String> {
    let Detector { scenario, by } = detector(mutant);
    let is_hunt = scenario == "hunt";
    let (scenario, variant) = catalogue::find(scenario)?;
    let variant = variant.unwrap_or_else(|| scenario.default_variant());
    let mut also = BTreeSet::new();
    // Nine seeds in ten of a hunt are short runs, which cost a tenth.
    for seed in 1..=if is_hunt { seeds * FULL_EVERY } else { seeds } {
        let outcome = run_mutant(&scenario.plan(&variant, seed)?, mutant);
        let checks = outcome.checks.iter().filter(|check| check.failed > 0).map(|check| &check.name);
        let bounds =
            outcome.expectations.iter().filter(|expectation| !expectation.holds).map(|expectation| &expectation.name);
        also.extend(checks.chain(bounds).filter(|name| *name != by).cloned());
        if let Some(words) = violation(&outcome, by) {
            return Ok(SearchResult { caught: Some((seed, words)), also });
        }
    }
    Ok(SearchResult { caught: None, also })
}

/// The message of a violated check or bound.
fn violation(outcome: &Outcome, by: &str) -> Option<String> {
    let check = outcome.checks.iter().find(|check| check.name == by && check.failed > 0);
    let figure = outcome.expectations.iter().find(|expectation| expectation.name == by && !expectation.holds);
    let of_check = check.map(|check| check.examples.first().cloned().unwrap_or_else(|| check.what.clone()));
    of_check.or_else(|| {
        figure.map(|expectation| expectation.actual.map_or("not measured".to_owned(), |actual| actual.to_string()))
    })
}
