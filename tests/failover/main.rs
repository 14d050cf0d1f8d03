//! The pages for people who leave Consul, typed as printed into machines with systemd and the real package.
//!
//! With `--nocapture`, the tests print the figures of `docs/benchmarks.md`.
#![cfg(all(feature = "agent", feature = "cli"))]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a panic fails the test")]

mod guides;

use testkit::hosts;
use testkit::services::{cluster, engine};
