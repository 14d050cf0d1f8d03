//! `gossipctl service`: runs services on the nodes of a gossipd cluster. It uses gossipd's local API only.
//!
//! This library exists for the program and its fuzz target, and promises no API. `contributing/services-agent.md` describes its rooms;
//! `tests/tidy` checks that they import one way.
#![forbid(unsafe_code)]

mod agent;
mod args;
mod attached;
mod blobs;
mod cli;
mod cluster;
mod dns;
mod docker_api;
mod engine;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
#[cfg(test)]
mod golden;
mod host;
mod mesh;
mod model;
mod moves;
mod planner;
#[cfg(test)]
mod random;
#[cfg(test)]
mod released;
#[cfg(test)]
mod simulation;
mod status;
mod tasks;
mod writes;

pub use crate::cli::run;
#[cfg(feature = "bench")]
pub use crate::status::outages::bench::Judging;
#[cfg(feature = "bench")]
pub use crate::tasks::runner::bench::Planning;
