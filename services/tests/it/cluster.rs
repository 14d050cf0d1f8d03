//! The programs that cargo has built, for the hosts of `testkit::services::cluster`.

use std::path::Path;

use testkit::services::cluster;
pub(crate) use testkit::services::cluster::{Cluster, Host, Running, wait_for};

pub(crate) const AGENT: &str = env!("CARGO_BIN_EXE_gossipctl-service");

/// The folder of the programs under test. `cargo test --workspace --test it` builds those of gossipd beside the agent.
pub(crate) fn present_programs() -> &'static Path {
    Path::new(AGENT).parent().unwrap()
}

/// Why these tests cannot run here; none: they can. `more`: further commands that have to work.
pub(crate) fn unmet_requirement(more: &[&str]) -> Option<String> {
    cluster::unmet_requirement(present_programs(), more)
}
