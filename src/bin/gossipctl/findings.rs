//! Findings of the daemon, as `status` and `doctor` print them.

use std::fmt::Write as _;

use gossipd::cli::table::printable;

use crate::api::{Finding, FindingCode, Severity};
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
    for (at, Finding { code, severity, node: _, what, remedy }) in findings.iter().enumerate() {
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
    let (general, mut others): (Vec<_>, Vec<_>) =
        findings.iter().cloned().partition(|finding| finding.code == FindingCode::ProgramReport);
    let without = |all: &str, part: &str| {
        let rest = format!("; {all}; ").replacen(&format!("; {part}; "), "; ", 1);
        rest.trim_matches([';', ' ']).to_owned()
    };
    for mut general in general {
        for other in &mut others {
            let rest = without(&general.what, &other.what);
            if rest.len() < general.what.len() {
                (general.what, general.remedy) = (rest, without(&general.remedy, &other.remedy));
                other.what += " (program-report)";
            }
        }
        others.extend((!general.what.is_empty()).then_some(general));
    }
    others.sort_by_key(|finding| {
        findings.iter().position(|first| (first.code, first.severity) == (finding.code, finding.severity))
    });
    others
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_the_agent_is_listed_once_beside_the_reports_of_other_programs() {
        let finding = |code, severity, what: &str| Finding {
            code,
            severity,
            node: None,
            what: what.to_owned(),
            remedy: what.to_uppercase(),
        };
        let lost = finding(FindingCode::DataLost, Severity::Problem, "a is lost");
        let with = |what| [lost.clone(), finding(FindingCode::ProgramReport, Severity::Warning, what)];
        insta::assert_snapshot!(list(&with("render fails; a is lost")), @"
        problem   data-lost         a is lost (program-report)
                                    A IS LOST
        warning   program-report    render fails
                                    RENDER FAILS
        ");
        assert_eq!(
            (count(&with("a is lost")).as_str(), exit(&with("a is lost"))),
            ("1 problem, 0 warnings", Some(Exit::Problems))
        );
    }

    #[test]
    fn help_of_status_or_doctor_explains_every_finding() {
        let helps = ["status", "doctor"].map(|command| help(command, "")).concat();
        for code in FindingCode::ALL {
            assert!(helps.contains(&format!("  {} ", code.word())), "{code:?}");
        }
    }
}
