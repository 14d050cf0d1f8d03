//! Reference hashes: a refactoring that keeps the behaviour of a node keeps the hash of every run.
//!
//! A change of behaviour or of the wire format changes the hashes. Accept the new ones in the same commit:
//! `INSTA_UPDATE=always cargo test --workspace --test it reference -- --ignored`.

use gossip_sim::results::metrics::FIGURES;
use gossip_sim::run_plan;
use gossip_sim::scenario::catalogue;
use rayon::prelude::*;

/// Short runs that together cover all parts of a node, with the default profile.
const SCENARIOS: [&str; 16] = [
    "S2@25-patient",
    "S3@25-patient",
    "S9b@patient",
    "S20@5s-patient",
    "S22b@5-3-patient",
    "S25@newcomer-patient",
    "S26@tables-patient",
    "S29@at-once-patient",
    "S30@patient",
    "S31@running-patient",
    "S34@patient",
    "S37@copy-patient",
    "S39@patient",
    "S43@patient",
    "S43c@few-patient",
    "S45@roles-patient",
];

#[test]
#[ignore = "long"]
fn runs_have_their_reference_traces() {
    let traces = SCENARIOS.par_iter().map(|name| {
        let outcome = run_plan(&catalogue::plan(name, 1).unwrap());
        let unlisted = outcome.figures.keys().find(|figure| !FIGURES.contains(&figure.as_str()));
        assert_eq!(unlisted, None, "scenario files can set bounds on each figure of this list");
        format!("{name} {}", outcome.trace)
    });
    insta::assert_snapshot!(traces.collect::<Vec<_>>().join("\n"));
}
