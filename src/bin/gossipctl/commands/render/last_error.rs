//! Reports the error with which `render` exits, so that `gossipctl status` shows it.
//!
//! Its unit restarts it each second and never counts as failed, so only the journal would tell that the file is out of date.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use gossipd::cli::table::printable;

use super::job::{report_name, shortened};
use crate::api::{ProgramReport, ReportKind};
use crate::client::Client;

/// How long the daemon lists the error, in seconds. Each restart renews it, and a start that succeeds ends it.
const REPORT_S: u32 = 30;

/// Tells the daemon why the `render` of this file exits. A user at a terminal sees the error anyway, and `-` is no file.
pub(crate) async fn report(socket: &Path, output: &Path, error: &str) {
    if io::stderr().is_terminal() || output == Path::new("-") {
        return;
    }
    let path = output.display().to_string();
    let what =
        format!("'gossipctl render --output {path}' cannot run, so the file is out of date: {}", printable(error));
    let remedy = "correct its template or its options; the unit gossipd-render@ starts it again by itself".to_owned();
    let report = ProgramReport::new(Some(shortened(what)), remedy, REPORT_S).of_kind(ReportKind::Render);

    // Without a daemon or write access, the error is in the log only.
    if let Ok(client) = Client::connect(socket).await {
        let _ = client.report_problem(&report_name(&path), &report).await;
    }
}
