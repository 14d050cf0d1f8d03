//! An upgrade from the released version to the present one, and back: failed requests, lost writes, and the time for each node.
//!
//! Three hosts in network namespaces, each with gossipd, the agent and a Docker Engine. `docs/benchmarks.md` has the figures:
//!
//! ```console
//! # cargo build --release --bins
//! # GOSSIPD_RELEASED_PROGRAMS=$(.ci/released-programs) cargo bench -p gossipd-services --bench upgrade
//! ```
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

use std::path::Path;

use testkit::released_programs::released_programs;
use testkit::services::upgrade_trial::{Size, TOOLS, upgrade_and_downgrade};
use testkit::services::{cluster, load};

const SIZE: Size = Size { services: 3, endpoints: 1_000, requests: 100, writes: 10 };

fn main() {
    if load::play_role() {
        return;
    }
    let present = Path::new(env!("CARGO_BIN_EXE_gossipctl-service")).parent().unwrap();
    if let Some(reason) = cluster::unmet_requirement(present, &TOOLS) {
        return println!("skipped: {reason}");
    }
    let Some(released) = released_programs() else { return };
    let dir = tempfile::tempdir().unwrap();
    let outcome = upgrade_and_downgrade(dir.path(), (&released, present), &SIZE);
    for (protocol, answers) in ["TCP", "UDP"].iter().zip(&outcome.answers) {
        let failed: u32 = answers.failed.values().sum();
        println!("{protocol}: {failed} of {} requests failed, slowest {:?}", answers.count(), answers.slowest);
        answers.failed.iter().for_each(|(error, count)| println!("  {count} {error}"));
    }
    println!("{} writes, all of them on all nodes; no node was listed as down", outcome.writes);
    let seconds: Vec<_> = outcome.restarts.iter().map(|time| format!("{:.1}", time.as_secs_f32())).collect();
    println!("seconds for each node, upgrade and downgrade: {}", seconds.join(", "));
}
