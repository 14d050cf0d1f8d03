//! gossipd: cluster membership and service discovery.
//!
//! The crate consists of layers, most of them behind a feature. Each arrow points from a layer to the one that it uses.
//! `record`, `wire`, `node` and `ca` are in a package of their own, `gossipd-core` (`src/core`); `api` and `client` in
//! `gossipd-client` (`src/client`), which is all that a program needs.
//!
//! ```text
//! record, wire <- node, ca <- session <- agent    the daemon      features `node`, `ca`, `agent`
//! record <- api <- client <- cli                  its clients     features `client`, `cli`
//! ```
#![forbid(unsafe_code)]

#[cfg(feature = "agent")]
pub mod agent;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "node")]
pub mod session;

#[cfg(feature = "client")]
pub use gossipd_client::client;
pub use gossipd_client::{api, record};
#[cfg(feature = "ca")]
pub use gossipd_core::ca;
#[cfg(feature = "node")]
pub use gossipd_core::{driver, node, wire};
