//! The protocol core of gossipd: data that nodes share, wire format, certificate authority, and the state machines. No
//! clock, no socket, no tokio. ARCHITECTURE.md describes it; `gossipd` re-exports it.
//!
//! A package of its own, so that it compiles while the daemon's other dependencies do.
//!
//! ```text
//! record <- wire <- node, ca
//! node, health <- driver
//! record <- reserved <- health, traffic
//! record <- listeners
//! dns, open_files, telemetry
//! ```
//!
//! To add a command or a write to the core, also draw it in `sim/src/scenario/hunt`, and judge its answer in `sim/src/world/promises`.
#![forbid(unsafe_code)]

#[cfg(feature = "ca")]
pub mod ca;
pub mod dns;
#[cfg(feature = "node")]
pub mod driver;
pub mod health;
#[cfg(feature = "listeners")]
pub mod listeners;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "open-files")]
pub mod open_files;
pub mod record;
pub mod reserved;
#[cfg(feature = "telemetry")]
pub mod telemetry;
pub mod traffic;
#[cfg(feature = "node")]
pub mod wire;

/// Whether a broken invariant is a panic: in debug builds, in tests, and in the simulator of the checks, but never in a release.
#[cfg(feature = "node")]
const CHECKS_INVARIANTS: bool = cfg!(any(debug_assertions, test, feature = "mutants"));
