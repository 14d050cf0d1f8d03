//! What the daemon of one host has of its deploys. `deploys` changes it.

use gossipd::driver::turn::{Served, Turn};

/// How far a deploy has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Turn,
    /// It has made its change.
    Disabled,
    /// It waits for this question about its change.
    Confirming(u32),
    /// It has removed its mark, and works until then.
    Working(u64),
}

#[derive(Debug)]
pub(super) struct Deploy {
    pub(super) turn: Turn,
    pub(super) phase: Phase,
    pub(super) since_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct Deploys {
    pub(super) served: Served,
    pub(super) running: Option<Deploy>,
    /// A write has no answer yet.
    pub(super) is_writing: bool,
    /// A write of the running deploy has failed.
    pub(super) has_failed: bool,
}
