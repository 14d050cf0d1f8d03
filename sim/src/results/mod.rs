//! Results of runs: outcomes, figures over many runs, and comparisons.

pub mod aggregate;
pub mod compare;
pub mod known_faults;
pub mod metrics;
pub mod outcome;
pub(crate) mod percentile;
pub mod requests;
pub mod services;
