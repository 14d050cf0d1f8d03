//! Problems that programs on this machine report to its daemon, such as `gossipctl render`. `GET /v1/status` lists them. They are
//! not stored: a program reports again.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use gossipd_client::api::{Problem, ProblemKind, ProgramReport};
use gossipd_core::record::{NodeId, is_hidden};
use gossipd_core::reserved::ReportKind;

use crate::agent::mutex::lock;

/// Reports at once, at most.
const REPORTS_MAX: usize = 32;
/// Longest name of a report and longest text, in bytes.
const TEXT_BYTES_MAX: usize = 500;
/// Nodes of one report, at most, and its services. Further ones are dropped.
const SUBJECTS_MAX: usize = 100;
/// Longest time that a report holds, in seconds.
const FOR_S_MAX: u32 = 86_400;

/// A problem that a program has reported.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::agent) struct Reported {
    /// None: the daemon reports it for a program.
    pub name: Option<String>,
    /// None: it is from a user's own program.
    pub kind: Option<ReportKind>,
    pub what: String,
    pub remedy: String,
    pub nodes: Vec<NodeId>,
    pub services: Vec<String>,
}

/// The reports, by their names.
#[derive(Debug, Default)]
pub(in crate::agent) struct ProgramReports(Mutex<BTreeMap<String, (ProgramReport, Instant)>>);

impl ProgramReports {
    /// Replaces the report with this name.
    ///
    /// # Errors
    /// `bad-request` if a text is too long or has control characters, `conflict` if there are too many reports.
    pub(in crate::agent) fn set(&self, name: &str, mut report: ProgramReport) -> Result<(), Problem> {
        report.nodes.truncate(SUBJECTS_MAX);
        report.services.truncate(SUBJECTS_MAX);
        let is_good = |text: &str| text.len() <= TEXT_BYTES_MAX && !text.contains(is_hidden);
        let texts = [Some(name), report.what.as_deref(), Some(&report.remedy)];
        if !texts.into_iter().flatten().chain(report.services.iter().map(String::as_str)).all(is_good)
            || !(1..=FOR_S_MAX).contains(&report.for_s)
        {
            return Err(ProblemKind::BadRequest.problem(format!(
                "a report has texts of up to {TEXT_BYTES_MAX} bytes without control characters, and holds for 1 to {FOR_S_MAX} s"
            )));
        }
        let mut reports = lock(&self.0);
        let now = Instant::now();
        reports.retain(|known, (_, until)| known != name && *until > now);
        if report.what.is_some() && reports.len() >= REPORTS_MAX {
            return Err(ProblemKind::Conflict.problem(format!("there are {REPORTS_MAX} reports: no more are kept")));
        }
        if report.what.is_some() {
            let until = now + Duration::from_secs(report.for_s.into());
            reports.insert(name.to_owned(), (report, until));
        }
        Ok(())
    }

    /// What is wrong, and how to fix it.
    pub(in crate::agent) fn current(&self) -> Vec<Reported> {
        let now = Instant::now();
        let reports = lock(&self.0);
        let current = reports.iter().filter(|(_, (_, until))| *until > now);
        let reported = |(name, (report, _)): (&String, &(ProgramReport, _))| {
            Some(Reported {
                name: Some(name.clone()),
                kind: report.kind.or_else(|| ReportKind::of(name)),
                what: report.what.clone()?,
                remedy: report.remedy.clone(),
                nodes: report.nodes.clone(),
                services: report.services.clone(),
            })
        };
        current.filter_map(reported).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(what: Option<&str>) -> ProgramReport {
        ProgramReport::new(what.map(str::to_owned), "repair it".to_owned(), 60)
    }

    #[test]
    fn report_holds_until_the_program_reports_again() {
        let reports = ProgramReports::default();
        reports.set("a", report(Some("one"))).unwrap();
        reports.set("a", report(Some("two"))).unwrap();
        assert_eq!(
            reports.current(),
            [Reported {
                name: Some("a".to_owned()),
                what: "two".to_owned(),
                remedy: "repair it".to_owned(),
                ..Reported::default()
            }]
        );
        reports.set("a", report(None)).unwrap();
        assert_eq!(reports.current(), []);
    }

    #[test]
    fn too_many_reports_and_bad_texts_are_refused() {
        let reports = ProgramReports::default();
        for number in 0..REPORTS_MAX {
            reports.set(&number.to_string(), report(Some("x"))).unwrap();
        }
        assert_eq!(reports.set("more", report(Some("x"))).unwrap_err().known_kind(), Some(ProblemKind::Conflict));
        reports.set("0", report(Some("y"))).unwrap();
        for what in ["\u{1b}[2J", "\u{202e}", &"x".repeat(TEXT_BYTES_MAX + 1)] {
            let refused = reports.set("0", report(Some(what))).unwrap_err();
            assert_eq!(refused.known_kind(), Some(ProblemKind::BadRequest), "{what:?}");
        }
        assert!(reports.set("0", ProgramReport { for_s: 0, ..report(None) }).is_err());
    }
}
