//! The result of a run with a program, as data and as text.

use std::collections::BTreeMap;
use std::path::PathBuf;

use gossip_sim::report::round_span;
use gossip_sim::results::outcome::FaultLane;
use serde::Serialize;

use super::bounds::{Count, Failure, Worst};
use super::timeline::{FILE, Row};

const FAILURES_MAX: usize = 5;
const ROWS_MAX: usize = 60;

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    Passed,
    NotJudged,
    Failed,
}

impl Verdict {
    pub(super) fn of(failures: &[Failure]) -> Self {
        let each = failures.iter().map(|failure| if failure.is_certain { Self::Failed } else { Self::NotJudged });
        each.max().unwrap_or(Self::Passed)
    }

    pub(super) const fn exit_code(self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Failed => 1,
            Self::NotJudged => 5,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Service {
    pub(super) worst: Worst,
    /// No task has started or ended after the start, and the file does not allow that.
    pub(super) is_idle: bool,
    /// Each surplus without a reason, if the file neither allows nor forbids it.
    pub(super) warnings: Vec<String>,
    pub(super) counts: Vec<Count>,
}

#[derive(Serialize)]
pub(super) struct LastOutput {
    pub(super) host: String,
    pub(super) lines: Vec<String>,
}

/// What `--json` writes.
#[derive(Serialize)]
pub(super) struct Trial {
    pub(super) scenario: String,
    pub(super) seed: u64,
    pub(super) verdict: Verdict,
    /// The certain failures come first.
    pub(super) failures: Vec<Failure>,
    /// The bounds of `[expect]` that the run has not measured.
    pub(super) not_judged: Vec<String>,
    pub(super) hosts: Vec<String>,
    pub(super) faults: Vec<FaultLane>,
    pub(super) services: BTreeMap<String, Service>,
    /// When a daemon reported itself as slow.
    pub(super) late_us: Vec<u64>,
    /// Of the first host whose program or check has failed.
    pub(super) last_output: Option<LastOutput>,
    pub(super) out: PathBuf,
}

impl Trial {
    /// Whether the run has passed without showing that the program reacts to anything.
    pub(super) fn is_idle(&self) -> bool {
        self.failures.is_empty() && !self.services.is_empty() && self.services.values().all(|service| service.is_idle)
    }

    /// The first surplus without a reason, if the run has passed.
    pub(super) fn warning(&self) -> Option<&String> {
        if !self.failures.is_empty() {
            return None;
        }
        self.services.values().find_map(|service| service.warnings.first())
    }

    /// The first line, which calls the run `name`.
    pub(super) fn headline(&self, name: &str) -> String {
        if let Some(warning) = self.warning() {
            return format!(
                "! {name}: passed, but {warning}; set `allow_surplus_without_fault` to true, or to false to fail such a run"
            );
        }
        match self.failures.first() {
            None if self.is_idle() => {
                format!(
                    "! {name}: passed, but no task started or ended; let an event hit `hosts = {{ with_task = \"NAME\" }}`, or set `allow_idle`"
                )
            }
            None if !self.not_judged.is_empty() => {
                format!("✓ {name}: passed; not judged: {}", self.not_judged.join(", "))
            }
            None => format!("✓ {name}: passed"),
            Some(Failure { what, is_certain: true, .. }) => format!("✗ {name}: {what}"),
            Some(Failure { what, .. }) => {
                format!("? {name}: not judged, as daemons were late on this busy machine: {what}")
            }
        }
    }

    /// Events and changes of tasks, by time.
    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for FaultLane { kind, target, from_us, to_us, .. } in &self.faults {
            let is_action = *to_us == Some(*from_us);
            rows.push((*from_us, format!("{kind}: {target}")));
            rows.extend(to_us.filter(|_| !is_action).map(|to_us| (to_us, format!("end of the {kind}: {target}"))));
        }
        for (name, service) in &self.services {
            for Count { at_us, all, usable, host, tasks } in &service.counts {
                let host = self.hosts.get(*host).map_or("", String::as_str);
                let tasks = if tasks.is_empty() { "no task".to_owned() } else { tasks.join(", ") };
                let drained =
                    if all == usable { String::new() } else { format!(", {} on drained nodes", all - usable) };
                rows.push((*at_us, format!("  {host} has {tasks}; {name} has {all}{drained}")));
            }
        }
        rows.sort_by_key(|(at_us, _)| *at_us);
        rows
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![self.headline(&self.scenario)];
        lines.extend(self.failures.iter().take(FAILURES_MAX).skip(1).map(|failure| format!("and {}", failure.what)));
        if !self.not_judged.is_empty() {
            lines.push(format!("this run has measured nothing for {}", self.not_judged.join(", ")));
        }
        let rows = self.rows();
        let earlier = self.failures.first().map_or(0, |failure| rows_to_skip(&rows, failure.at_us));
        let later = rows.len().saturating_sub(earlier + ROWS_MAX);
        lines.extend((earlier > 0).then(|| format!("{earlier} earlier rows, which --json has")));
        let shown = rows.iter().skip(earlier).take(ROWS_MAX);
        lines.extend(shown.map(|(at_us, what)| format!("{:5.1} s  {what}", *at_us as f64 / 1e6)));
        lines.extend((later > 0).then(|| format!("and {later} more rows, which --json has")));
        for (name, Service { worst, .. }) in self.services.iter().filter(|_| self.failures.is_empty()) {
            let [missing, healed] = [worst.missing_us, worst.surplus_after_heal_us].map(round_span);
            lines.push(format!(
                "{name} at worst: tasks missing for {missing}, a surplus of {}, a surplus after healing for {healed}",
                worst.surplus
            ));
        }
        if let Some(LastOutput { host, lines: output }) = &self.last_output {
            lines.push(format!("the last lines of {host}.log:"));
            lines.extend(output.iter().map(|line| format!("  {line}")));
        }
        let out = self.out.display();
        lines.push(format!(
            "what each host listed and printed, on this clock: {out}/{FILE}; whole: HOST.log, HOST.ndjson"
        ));
        lines.push(format!("seed {} fixes the faults only: node ids and timing differ in each run", self.seed));
        lines.join("\n  ")
    }
}

/// How many rows have to give way, so that those before a failure are shown. Without a time, the failure is at the end.
fn rows_to_skip(rows: &[Row], failure_us: Option<u64>) -> usize {
    let until_failure = rows.partition_point(|(at_us, _)| failure_us.is_none_or(|failure_us| *at_us <= failure_us));
    until_failure.saturating_sub(ROWS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_failure_of_a_long_run_is_shown_with_the_rows_before_it() {
        let drain = |s: u64| FaultLane {
            kind: "drain".to_owned(),
            hosts: vec![0],
            target: format!("a-{s}"),
            from_us: s * 1_000_000,
            to_us: Some(s * 1_000_000),
            hits: 1,
            refused: 0,
        };
        let trial = Trial {
            scenario: "mine.toml".to_owned(),
            seed: 1,
            verdict: Verdict::Failed,
            failures: vec![Failure { what: String::new(), is_certain: true, at_us: Some(80_500_000) }],
            not_judged: Vec::new(),
            hosts: Vec::new(),
            faults: (1..=100).map(drain).collect(),
            services: BTreeMap::new(),
            late_us: Vec::new(),
            last_output: None,
            out: PathBuf::new(),
        };

        let text = trial.text();
        assert!(text.contains("20 earlier rows") && text.contains("drain: a-80\n  and 20 more rows"), "{text}");
    }
}
