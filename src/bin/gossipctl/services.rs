//! The section of `status` about services.

use std::fmt::Write as _;

use gossipd::cli::table::printable;

use crate::api::{ServiceRow, ServicesStatus};
use crate::client::{Client, ClientError};
use crate::sentences::on_lines;

/// A longer name does not widen the other rows.
const NAME_WIDTH_MAX: usize = 30;
/// Rows of one state in the text. The JSON has all rows.
const ROWS_MAX: usize = 10;

/// Asks the daemon. No error ends `status`, whose findings matter more. None: the daemon is of an earlier version, and the user has not
/// asked for the services (`is_required`).
pub(crate) async fn ask(client: &Client, is_required: bool) -> Option<ServicesStatus> {
    match client.services_status().await {
        Ok(status) => Some(status),
        Err(ClientError::Problem(problem)) if problem.status == 404 => is_required
            .then(|| ServicesStatus::unknown("this daemon has an earlier version; upgrade it, and restart it")),
        Err(error) => Some(ServicesStatus::unknown(error.to_string())),
    }
}

/// The summary and the rows. Empty in a cluster without services. `is_apart`: an empty line comes first.
pub(crate) fn section(status: &ServicesStatus, is_apart: bool) -> String {
    let summary = status.unknown.as_ref().map_or_else(|| counts(status), |why| format!("unknown: {}", printable(why)));
    if summary.is_empty() {
        return summary;
    }
    let gap = |is_wanted| if is_wanted { "\n" } else { "" };
    let mut out = format!("{}Services:   {summary}\n{}", gap(is_apart), gap(!status.rows.is_empty()));
    let states = status.rows.iter().map(|row| row.state.word().len()).fold("problem".len(), usize::max);
    let names = status.rows.iter().map(|row| row.name.len()).max().unwrap_or(0).min(NAME_WIDTH_MAX);
    let indent = format!("{:states$}   {:names$}   ", "", "");
    for rows in status.rows.chunk_by(|a, b| a.state == b.state) {
        for ServiceRow { name, state, what, remedy, finding, .. } in rows.iter().take(ROWS_MAX) {
            let remedy = finding.map_or_else(|| printable(remedy), |code| format!("see the finding {}", code.word()));
            let _ = writeln!(out, "{:states$}   {:names$}   {}", state.word(), printable(name), printable(what));
            let _ = writeln!(out, "{indent}{}", on_lines(&remedy, indent.len()));
        }
        if let Some(next) = rows.get(ROWS_MAX) {
            let (state, further) = (next.state.word(), rows.len() - ROWS_MAX);
            let _ = writeln!(out, "{state:states$}   and {further} more: 'gossipctl status --format json' lists all");
        }
    }
    out
}

fn counts(status: &ServicesStatus) -> String {
    let listed = status.rows.chunk_by(|a, b| a.state == b.state);
    let listed = listed.filter_map(|rows| Some((rows.len(), rows.first()?.state.word())));
    let all = [(status.as_wanted, "as wanted")].into_iter().chain(listed);
    let all = all.chain([(status.not_judged, "not judged yet"), (status.exempt, "exempt")]);
    all.filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")).collect::<Vec<_>>().join(", ")
}
