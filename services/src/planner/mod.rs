//! What this node does for a service, and why a slot waits. Pure.
//!
//! | module | part |
//! |---|---|
//! | [`plan`] | the rules |
//! | [`service`], [`arrivals`] | its inputs: a spec by the rules in force; when this node has learned what |
//! | [`clock`] | the time, and the next deadline of the rules |
//! | [`homes`], [`departures`] | where the data of a slot is; writers on nodes that have left |
//! | [`turns`], [`failures`] | nodes that do not act; members that no longer count |
//! | [`sharing`] | which named volumes all machines reach |
//! | [`advice`] | what people read about volumes |

pub(crate) mod advice;
pub(crate) mod arrivals;
pub(crate) mod clock;
pub(crate) mod departures;
#[cfg(test)]
mod failing_services_tests;
pub(crate) mod failures;
pub(crate) mod homes;
pub(crate) mod plan;
pub(crate) mod service;
pub(crate) mod sharing;
pub(crate) mod turns;
