//! A deterministic simulator of gossipd: real [`gossipd::node::Node`]s and real packets in virtual time.
//!
//! All random choices depend on one seed. The same seed and the same commit give the same run, bit for bit. The hash of
//! a run ([`World::trace`]) proves it.
//!
//! * [`scenario`]: scenario files, and how a scenario and a seed make a [`Plan`];
//! * [`run`]: carries out a plan; [`stepped`]: the same with pauses, for the playground;
//! * [`world`]: hosts, network, virtual time, and the oracle that knows the true state;
//! * [`checks`]: rules that must hold at every step;
//! * [`results`]: outcomes, figures, comparisons; [`report`]: their presentation;
//! * [`what_if`]: a run for each single failure of a cluster;
//! * [`fuzzing`]: bodies of fuzz targets;
//! * [`run_hash`]: the hash of a run; [`shrink`]: reduces a plan that fails.
//!
//! The simulator contains no protocol code, except plain foca for comparison.
#![forbid(unsafe_code)]
#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod checks;
pub mod fuzzing;
#[cfg(feature = "mutants")]
pub mod mutants;
mod overlaps;
pub mod report;
pub mod results;
pub mod run;
pub mod run_hash;
pub mod scenario;
pub mod shrink;
pub mod stepped;
pub mod what_if;
pub mod world;

pub use crate::checks::Checks;
pub use crate::run::run_plan;
pub use crate::scenario::plan::Plan;
pub use crate::world::host::HostId;
pub use crate::world::{Setup, World};

/// The version of gossipd that is simulated.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
