//! Code that the tests and benchmarks of several packages share.
//!
//! | module | content |
//! |---|---|
//! | `hosts`, `http`, `launch` | hosts in network namespaces; requests to an API socket; the start of a daemon. The simulator's `--real` uses them |
//! | `skip`, `released_programs` | skips tests that cannot run on this machine; programs of the released version |
//! | `daemons`, `web` | gossipd as a child process, and clusters of it; web servers and proxies |
//! | `fake` | the HTTP server of all fake daemons |
//! | `contract` | the bytes between the daemon and the services agent |
//! | `released` | what released versions stored, answered and printed |
//! | `packages` | the Debian packages of the programs under test, and of the released version |
//! | `turn` | which tests run at the same time |
//! | `services` | hosts with the agent of services, Docker Engines, and load |
//!
//! The package does not depend on gossipd. Callers pass in the paths of programs under test, and types of the API.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a panic fails the test, and names say enough there"
)]

#[cfg(feature = "tests")]
pub mod consul;
pub mod contract;
#[cfg(feature = "tests")]
pub mod daemons;
#[cfg(feature = "tests")]
pub mod fake;
pub mod hosts;
pub mod http;
pub mod launch;
#[cfg(feature = "tests")]
pub mod packages;
#[cfg(feature = "tests")]
pub mod released;
pub mod released_programs;
#[cfg(feature = "tests")]
pub mod services;
pub mod skip;
pub mod turn;
#[cfg(feature = "tests")]
pub mod web;
