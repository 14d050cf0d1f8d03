//! The section of `status` about services.

use std::fmt::Write as _;

use gossipd::cli::table::printable;

use crate::api::{ContainerState, GoneService, RegisteredService, RegisteredState, ServiceRow, ServicesStatus};
use crate::client::Client;
use crate::sentences::on_lines;

/// A longer name does not widen the other rows.
const NAME_WIDTH_MAX: usize = 30;
/// Rows of one state in the text. The JSON has all rows.
const ROWS_MAX: usize = 10;

/// Asks the daemon. No error ends `status`, whose findings matter more.
pub(crate) async fn ask(client: &Client) -> ServicesStatus {
    client.services_status().await.unwrap_or_else(|error| ServicesStatus::unknown(error.to_string()))
}

/// The registered services in this state.
pub(crate) fn in_state(report: &ServicesStatus, state: RegisteredState) -> impl Iterator<Item = &RegisteredService> {
    report.registered.iter().flatten().filter(move |service| service.state == state)
}

/// A row, or a service that waits, is disabled, is not back or is gone.
struct Listed<'a> {
    state: &'static str,
    name: String,
    what: &'a str,
    remedy: String,
}

fn listed(report: &ServicesStatus) -> Vec<Listed<'_>> {
    let rows = report.rows.iter().map(|row @ ServiceRow { state, what, remedy, finding, .. }| {
        let remedy = finding.map_or_else(|| printable(remedy), |code| format!("see the finding {}", code.word()));
        Listed { state: state.word(), name: row.full_name(), what, remedy }
    });
    let mut all: Vec<_> = rows.collect();

    for service in report.containers.iter().flatten() {
        // After a minute, the row of the service gives the reason.
        let has_row = matches!(service.state, ContainerState::Down | ContainerState::Short);
        if let Some(waiting) = &service.waiting
            && !has_row
        {
            let remedy = printable(&waiting.remedy);
            all.push(Listed { state: "waiting", name: service.name.clone(), what: &waiting.what, remedy });
        }
    }
    for service in in_state(report, RegisteredState::Disabled) {
        let remedy = format!("run 'gossipctl endpoint enable --service {}' on its nodes", printable(&service.name));
        all.push(Listed {
            state: "disabled",
            name: service.name.clone(),
            what: "all its endpoints are disabled",
            remedy,
        });
    }
    for (state, ended) in [("not back", &report.not_back), ("gone", &report.gone)] {
        for GoneService { name, what, remedy, .. } in ended {
            all.push(Listed { state, name: name.clone(), what, remedy: printable(remedy) });
        }
    }
    all
}

/// The summary and the rows. Empty in a cluster without services. `is_apart`: an empty line comes first.
pub(crate) fn section(report: &ServicesStatus, is_apart: bool) -> String {
    let all = listed(report);
    let summary =
        report.unknown.as_ref().map_or_else(|| counts(report, &all), |why| format!("unknown: {}", printable(why)));
    if summary.is_empty() {
        return summary;
    }
    let gap = |is_wanted| if is_wanted { "\n" } else { "" };
    let mut out = format!("{}Services:   {summary}\n{}", gap(is_apart), gap(!all.is_empty()));
    let states = all.iter().map(|row| row.state.len()).fold("problem".len(), usize::max);
    let names = all.iter().map(|row| row.name.len()).max().unwrap_or(0).min(NAME_WIDTH_MAX);
    let indent = format!("{:states$}   {:names$}   ", "", "");
    for rows in all.chunk_by(|a, b| a.state == b.state) {
        for Listed { state, name, what, remedy } in rows.iter().take(ROWS_MAX) {
            let _ = writeln!(out, "{state:states$}   {:names$}   {}", printable(name), printable(what));
            let _ = writeln!(out, "{indent}{}", on_lines(remedy, indent.len()));
        }
        if let Some(Listed { state, .. }) = rows.get(ROWS_MAX) {
            let further = rows.len() - ROWS_MAX;
            let _ = writeln!(out, "{state:states$}   and {further} more: 'gossipctl status --format json' lists all");
        }
    }
    out
}

fn counts(report: &ServicesStatus, listed: &[Listed<'_>]) -> String {
    let listed = listed.chunk_by(|a, b| a.state == b.state).filter_map(|rows| Some((rows.len(), rows.first()?.state)));
    let all = [(report.as_wanted, "as wanted")].into_iter().chain(listed).chain([
        (in_state(report, RegisteredState::Degraded).count(), "degraded"),
        (in_state(report, RegisteredState::Drained).count(), "drained"),
        (report.not_judged, "not judged yet"),
        (report.exempt, "exempt"),
    ]);
    all.filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")).collect::<Vec<_>>().join(", ")
}
