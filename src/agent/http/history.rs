//! `GET /v1/history`: the changes that this node has recorded. It answers outside a cluster, too.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
#[cfg(test)]
use gossipd_client::api::HistoryEntry;
use gossipd_client::api::{HistoryQuery, Problem, ProblemKind, parse_time};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::extract::{App, Params};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::stream_body::{self, Source};
use crate::agent::history::{FOLDER, reading};
use crate::agent::mutex::lock;
use crate::agent::time::{rfc3339, unix_ms};

/// How long a request waits for the latest changes to be written, and for its turn.
const WAIT: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/history", get(get_history)))
}

/// The recorded changes, the oldest first, as newline-delimited JSON.
#[cfg_attr(test, utoipa::path(get, path = "/v1/history", params(HistoryQuery),
    responses((status = 200, description = "One of these on each line.", body = HistoryEntry, content_type = "application/x-ndjson"),
        openapi::OfHistory)))]
async fn get_history(State(daemon): App, Params(mut query): Params<HistoryQuery>) -> Result<Response, Problem> {
    query.since = query.since.map(|text| parse_bound("since", &text)).transpose()?;
    query.until = query.until.map(|text| parse_bound("until", &text)).transpose()?;
    if query.until.is_some() && query.until < query.since {
        return Err(ProblemKind::BadRequest.problem("until is before since: exchange them"));
    }
    if daemon.settings.history_bytes == 0 {
        return Err(ProblemKind::Conflict.problem("this node keeps no history: history.size is 0 in its configuration"));
    }
    let shared = &daemon.history;
    let slot = timeout(WAIT, Arc::clone(&shared.readers).acquire_owned()).await.ok().and_then(Result::ok);
    let slot =
        slot.ok_or_else(|| ProblemKind::Busy.problem("other clients read the history; try again in a moment"))?;
    if daemon.membership().is_some() {
        shared.wanted.send_modify(|count| *count += 1);
        let wanted = *shared.wanted.borrow();
        let _ = timeout(WAIT, shared.written.subscribe().wait_for(|written| *written >= wanted)).await;
    }
    let folder = daemon.settings.state_dir.join(FOLDER);
    let gap = lock(&shared.unwritten).as_ref().and_then(stream_body::line);
    let answer = tokio::task::spawn_blocking(move || {
        let text = reading::read(&folder)
            .map_err(|error| Problem::internal(format!("cannot read {}: {error}", folder.display())))?;
        Ok(Lines { recorded: Some(reading::select(&text, &query).into()), gap, _slot: slot }.into_answer())
    });
    answer.await.map_err(Problem::internal)?
}

/// A duration before now, a date or a time, in the form of the entries.
fn parse_bound(key: &str, text: &str) -> Result<String, Problem> {
    let ago = humantime::parse_duration(text).ok().and_then(|ago| SystemTime::now().checked_sub(ago));
    ago.or_else(|| parse_time(text)).map(|time| rfc3339(unix_ms(time))).ok_or_else(|| {
        ProblemKind::BadRequest.problem(format!(
            "{key} {text:?}: expected a duration such as 12h, or a time such as '2026-11-23 03:00' (UTC) or 2026-11-23T04:00:00+01:00"
        ))
    })
}

struct Lines {
    recorded: Option<Bytes>,
    gap: Option<Bytes>,
    _slot: OwnedSemaphorePermit,
}

impl Source for Lines {
    async fn next(&mut self) -> Option<Bytes> {
        self.recorded.take().or_else(|| self.gap.take())
    }
}
