//! A finding of `gossipctl status` on this node.

use std::time::Duration;

use gossipd::api::ProgramReport;

use tokio::time::Instant;

use super::daemon::Daemon;
use crate::model::problem::{Problem, printable};

/// How long a report holds, if this program ends, in seconds.
const HOLDS_S: u32 = 3_600;
/// Interval of repeating a problem: the daemon forgets it when it is restarted.
const INTERVAL: Duration = Duration::from_secs(10);
/// Longest text that the daemon takes.
pub(crate) const TEXT_CHARS_MAX: usize = 500;

#[derive(Debug)]
pub(crate) struct Report {
    /// Its name at the daemon.
    name: &'static str,
    /// What the daemon knows, and since when. None: that of an earlier process, perhaps.
    told: Option<(Option<Problem>, Instant)>,
}

impl Report {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, told: None }
    }

    /// Tells the daemon of a problem, or that there is none any more.
    pub(crate) async fn tell(&mut self, daemon: &dyn Daemon, problem: Option<Problem>) {
        if self
            .told
            .as_ref()
            .is_some_and(|(known, at)| *known == problem && (problem.is_none() || at.elapsed() < INTERVAL))
        {
            return;
        }
        let what = problem.as_ref().map(|(what, _)| printable(what, TEXT_CHARS_MAX));
        let remedy = problem.as_ref().map(|(_, remedy)| printable(remedy, TEXT_CHARS_MAX)).unwrap_or_default();
        if daemon.report(self.name, ProgramReport { what, remedy, for_s: HOLDS_S }).await.is_ok() {
            self.told = Some((problem, Instant::now()));
        }
    }
}

/// Findings of one kind, with a name for each.
#[derive(Debug)]
pub(crate) struct Reports<const N: usize>([Report; N]);

impl<const N: usize> Reports<N> {
    pub(crate) fn new(names: [&'static str; N]) -> Self {
        Self(names.map(Report::new))
    }

    /// Tells the daemon of the first problems. The last finding says how many more there are.
    pub(crate) async fn tell(&mut self, daemon: &dyn Daemon, mut problems: Vec<Problem>) {
        let more = problems.len().saturating_sub(N);
        if let Some((what, _)) = problems.get_mut(N - 1).filter(|_| more > 0) {
            what.push_str(&format!(" (and {more} more)"));
        }
        let mut problems = problems.into_iter();
        for report in &mut self.0 {
            report.tell(daemon, problems.next()).await;
        }
    }
}
