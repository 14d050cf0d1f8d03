//! Mutation testing of the checks: each mutant, a node with a mistake on purpose, must be detected by a given check or bound
//! of a given scenario.
//!
//! The mutants are defined in `gossipd::node::Mutant`.

use std::collections::BTreeSet;

use gossipd::node::Mutant;

use crate::results::outcome::Outcome;
use crate::run::run_mutant;
use crate::scenario::catalogue;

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
        Mutant::Resurrect => ("S10@16", "M1"),
        Mutant::OlderIncarnation => ("S8", "M2"),
        Mutant::SkipEvent => ("S2@25", "Events"),
        Mutant::SelfDown => ("S8", "M4"),
        Mutant::LongDatagram => ("S32@100", "Q1"),
        Mutant::NoIndirectProbes => ("S9b", "suspicions"),
        Mutant::NoDetours => ("S46@16", "D8"),
        Mutant::FalsePause => ("S2@25", "D1"),
        Mutant::NoRefutation => ("S8", "downs_per_pair_max"),
        Mutant::NeverIsolated => ("S5@16", "D7"),
        Mutant::NoPatience => ("S20@5s", "false_downs"),
        Mutant::NeedlessGossip => ("S1@16-2min", "wire_bytes_per_node_s"),
        Mutant::IgnoreLeave => ("S3@25", "M10"),
        Mutant::NoLostMemberSearch => ("S4@16", "Recovery"),
        Mutant::SkipBucket => ("S32@200-one", "formed_us"),
        Mutant::TrustForged => ("S39", "M8"),
        Mutant::NoSuspicion => ("S2@25", "D1"),
        Mutant::TrustUnsigned => ("S43b", "A3"),
        Mutant::NoSpecBroadcast => ("S45b@25", "spec_all_median_us"),
        Mutant::OlderSpec => ("S43b", "A1"),
        Mutant::SkipStore => ("S45@all-die", "A1"),
        Mutant::EarlyJoin => ("S45@target-down", "Joined"),
        Mutant::NoSpecSync => ("S4b", "A2"),
        Mutant::NoDeletionHandover => ("S46@5", "A5"),
        Mutant::FalseAcks => ("S45b@25", "Acks"),
        Mutant::HideSpecEvents => ("S45b@25", "Events"),
        Mutant::WallClock => ("S28b", "A4"),
        Mutant::TrustDemoted => ("S45@demoted", "A3"),
        Mutant::StaleMemberSpec => ("S45b@25", "Specs"),
        Mutant::TamperDeltas => ("S41@25", "E1"),
        Mutant::Gap => ("S41@25-clogged", "E2"),
        Mutant::OlderDelta => ("S41@25-clogged", "E3"),
        Mutant::Unmarked => ("S23b", "E4"),
        Mutant::LoseOwnEndpoints => ("S24c", "E5"),
        Mutant::KeepOldGenerations => ("S26@tables", "E6"),
        Mutant::OwnersOnlyDigest => ("S41@25-clogged", "E7"),
        Mutant::NoEndpointSync => ("S4c", "E8"),
        Mutant::KeepNetwork => ("S4c", "E10"),
        Mutant::HideEndpointEvents => ("S41@25", "Tables"),
        Mutant::NoDeltaForwarding => ("S41@25", "write_p99_us"),
        Mutant::ShortSnapshot => ("S44", "P1"),
        Mutant::RepeatChange => ("S44", "P2"),
        Mutant::SilentLag => ("S44", "P3"),
        Mutant::ResumeTooOld => ("S44", "P4"),
        Mutant::KeepAllChanges => ("S44", "Q3"),
        Mutant::ReadyBeforeTable => ("S23b", "P5"),
        Mutant::ResultsWaitForDisk | Mutant::TrustFirstSync | Mutant::HearingEndsIsolation => ("S46@5", "Answers"),
        Mutant::TrustEmptyNetwork | Mutant::IgnoreClaims => ("hunt", "Told"),
        Mutant::AcceptRemoved => ("S37@cut-off", "Removed"),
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
    let (scenario, variant) = catalogue::find(scenario)?;
    let variant = variant.unwrap_or_else(|| scenario.default_variant());
    let mut also = BTreeSet::new();
    for seed in 1..=seeds {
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
