//! The commands of `gossip-sim`.

pub(crate) mod bench;
pub(crate) mod export;
#[cfg(feature = "mutants")]
pub(crate) mod mutants;
pub(crate) mod plan_text;
pub(crate) mod real;
pub(crate) mod report;
pub(crate) mod sweep;
pub(crate) mod what_if;

use std::io::Write as _;

/// Tells the progress, or a warning.
fn note(text: &str) {
    // A broken standard error must not end the run.
    let _ = writeln!(std::io::stderr(), "{text}");
}
