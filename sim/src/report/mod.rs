//! Reports of runs: as text, and as an HTML page with charts.
//!
//! * [`text`]: one run in full; [`table`]: the summary of a sweep;
//! * [`html`]: several runs, with their counterparts. The page needs no scripts and no other files.
//!
//! Their only input are [`Outcome`]s. [`single_failures`] is the table of `what-if`. `events` words the events of a plan for the log.

mod charts;
pub(crate) mod events;
pub(crate) mod figures;
pub(crate) mod grid;
mod history;
mod judged;
mod matrix;
mod outage;
mod page;
mod rare_states;
#[cfg(test)]
pub(crate) mod sample;
mod services;
mod single_failures;
mod spreads;
mod style;
mod summary;
mod svg;
mod text;
pub(crate) mod units;

pub use self::figures::argument;
pub use self::judged::judged;
pub use self::outage::{DownReport, down_reports};
pub use self::page::html;
pub use self::rare_states::rare_states;
pub use self::services::{service_rows, worst_first};
pub use self::single_failures::single_failures;
pub use self::text::{brief_text, down_rows, idle_checks, request_rows, table, text};
pub use self::units::{counted, round_span};
use crate::results::outcome::Outcome;

/// A run, and the run to compare it with.
#[derive(Clone, Copy)]
struct Pair<'a> {
    ours: &'a Outcome,
    before: Option<&'a Outcome>,
}

impl<'a> Pair<'a> {
    /// Number, name and outcome of each series, ours first.
    fn each(self) -> impl DoubleEndedIterator<Item = (usize, &'static str, &'a Outcome)> {
        let Self { ours, before } = self;
        let is_same = before.is_some_and(|before| before.protocol == ours.protocol);
        let names = if before.is_some_and(|before| before.is_real) {
            ("simulated", "real daemons")
        } else if is_same {
            ("after", "before")
        } else {
            (units::protocol(ours.protocol), before.map_or("", |before| units::protocol(before.protocol)))
        };
        [(0, names.0, ours)]
            .into_iter()
            .chain(before.map(|before| (1, names.1, before)))
            .collect::<Vec<_>>()
            .into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_round_trip_keeps_the_outcome() {
        let (ours, _) = sample::split();
        let text = serde_json::to_string_pretty(&ours).unwrap();
        assert_eq!(serde_json::from_str::<Outcome>(&text).unwrap(), ours);
        assert!(text.contains("\n  \"verdict\": \"out-of-bounds\""));
    }

    #[test]
    fn two_builds_are_named_before_and_after() {
        let (ours, foca) = sample::deaf();
        let names = |before| Pair { ours: &ours, before }.each().map(|(_, name, _)| name).collect::<Vec<_>>();
        assert_eq!(names(None), ["gossipd"]);
        assert_eq!(names(Some(&foca)), ["gossipd", "plain foca"]);
        assert_eq!(names(Some(&ours)), ["after", "before"]);
    }
}
