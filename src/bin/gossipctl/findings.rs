//! Findings of the daemon, as `status` and `doctor` print them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use gossipd::cli::table::printable;

use crate::api::{Finding, FindingCode, FindingPart, Severity};
use crate::output::Exit;
use crate::sentences::on_lines;

/// The column in which the texts of a finding begin.
const INDENT: usize = 28;

/// The end of the help of `status` or `doctor`: the findings that it reports, exit codes and examples.
pub(crate) fn help(command: &str, examples: &str) -> String {
    let mut out = String::from("Findings:\n");
    for code in FindingCode::ALL.into_iter().filter(|code| code.command() == command) {
        let _ = writeln!(out, "  {:18} {}", code.word(), code.meaning());
    }
    out += "\nExit codes: 0 no findings, 10 warnings, 11 problems. For other codes see 'gossipctl --help'.\n\n";
    out + examples
}

/// Exit code for the most severe finding. `None` without findings.
pub(crate) fn exit(findings: &[Finding]) -> Option<Exit> {
    exit_for(findings.iter().map(|finding| finding.severity))
}

/// Exit code for the worst severity.
pub(crate) fn exit_for(severities: impl Iterator<Item = Severity>) -> Option<Exit> {
    severities.max().map(|severity| if severity == Severity::Warning { Exit::Warnings } else { Exit::Problems })
}

/// Number of findings by severity.
pub(crate) fn count(findings: &[Finding]) -> String {
    let findings = without_repetitions(findings);
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    format!("{}, {}", counted(count(Severity::Problem), "problem"), counted(count(Severity::Warning), "warning"))
}

/// List of findings, with the remedies below each.
pub(crate) fn list(findings: &[Finding]) -> String {
    let (mut out, findings) = (String::new(), without_repetitions(findings));
    for (at, Finding { code, severity, what, remedy, .. }) in findings.iter().enumerate() {
        let _ = writeln!(out, "{}   {:15}   {}", severity.word(), code.word(), printable(what));
        // A remedy for several findings in a row is printed once.
        let next = findings.get(at + 1);
        if next.is_none_or(|next| (next.code, &next.remedy) != (*code, remedy)) {
            let _ = writeln!(out, "{:INDENT$}{}", "", on_lines(&printable(remedy), INDENT));
        }
    }
    out
}

/// `program-report` repeats the findings about the services agent. People read each text once, and the other findings name `program-report`.
fn without_repetitions(findings: &[Finding]) -> Vec<Finding> {
    let reports = findings.iter().filter(|finding| finding.code == FindingCode::ProgramReport);
    let repeated: BTreeSet<_> = reports.flat_map(|finding| &finding.parts).map(|part| part.code).collect();
    let once = |finding: &Finding| match finding.code {
        code if repeated.contains(&code) && code != FindingCode::ProgramReport => {
            Some(Finding { what: format!("{} (program-report)", finding.what), ..finding.clone() })
        }
        _ => with_parts(finding, |part| part.code == finding.code),
    };
    findings.iter().filter_map(once).collect()
}

/// A finding with only some of its parts. `None`: it has parts, and none is left.
pub(crate) fn with_parts(finding: &Finding, is_kept: impl Fn(&FindingPart) -> bool) -> Option<Finding> {
    if finding.parts.is_empty() {
        return Some(finding.clone());
    }
    let parts: Vec<_> = finding.parts.iter().filter(|part| is_kept(part)).cloned().collect();
    (!parts.is_empty()).then(|| Finding::of_parts(finding.code, finding.severity, parts))
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_the_agent_is_listed_once_beside_the_reports_of_other_programs() {
        let part = |code, what: &str| FindingPart::new(code, what.to_owned(), what.to_uppercase());
        let lost = part(FindingCode::DataLost, "a is lost");
        let with = |others: &[&str]| {
            let others = others.iter().map(|what| part(FindingCode::ProgramReport, what));
            [
                Finding::of_parts(FindingCode::DataLost, Severity::Problem, vec![lost.clone()]),
                Finding::of_parts(
                    FindingCode::ProgramReport,
                    Severity::Warning,
                    others.chain([lost.clone()]).collect(),
                ),
            ]
        };
        insta::assert_snapshot!(list(&with(&["render fails"])), @"
        problem   data-lost         a is lost (program-report)
                                    A IS LOST
        warning   program-report    render fails
                                    RENDER FAILS
        ");
        assert_eq!((count(&with(&[])).as_str(), exit(&with(&[]))), ("1 problem, 0 warnings", Some(Exit::Problems)));
    }

    #[test]
    fn help_of_status_or_doctor_explains_every_finding() {
        let helps = ["status", "doctor"].map(|command| help(command, "")).concat();
        for code in FindingCode::ALL {
            assert!(helps.contains(&format!("  {} ", code.word())), "{code:?}");
        }
    }
}
