//! `GET /v1/history`: the changes that this node has recorded. It answers outside a cluster, too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{HistoryQuery, Problem, ProblemKind, parse_time};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::extract::{App, Params};
use super::routes::{Routes, routes};
use super::stream_body::{self, Source};
use crate::agent::endpoints::references::{Kind, only};
use crate::agent::history::{FOLDER, reading};
use crate::agent::mutex::lock;
use crate::agent::time::{rfc3339, unix_ms};

#[cfg(test)]
use gossipd_client::api::HistoryEntry;

#[cfg(test)]
use super::openapi;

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
    let membership = daemon.membership().filter(|_| query.node.is_some());
    if query.node.as_deref() == Some("self") {
        query.node =
            Some(membership.as_ref().map_or_else(|| daemon.settings.hostname.clone(), |own| own.trust.me.to_string()));
    }
    let members = match membership {
        Some(membership) => membership.members().await?.members,
        None => Vec::new(),
    };
    let folder = daemon.settings.state_dir.join(FOLDER);
    let gap = lock(&shared.unwritten).as_ref().and_then(stream_body::line);
    let answer = tokio::task::spawn_blocking(move || {
        let text = reading::read(&folder, query.initial && query.since.is_some())
            .map_err(|error| Problem::internal(format!("cannot read {}: {error}", folder.display())))?;
        if let Some(node) = &mut query.node {
            let members =
                members.into_iter().map(|member| (member.id.to_string(), member.hostname.unwrap_or_default()));
            *node = name_or_id(node, members.collect(), || reading::nodes(&text))?;
        }
        Ok(Lines { recorded: Some(reading::select(&text, &query).into()), gap, _slot: slot }.into_answer())
    });
    answer.await.map_err(Problem::internal)?
}

/// Completes the prefix of an id. A host name comes first, as in other requests, and means all nodes that have had it.
/// Nodes are pairs of id and host name.
fn name_or_id(
    reference: &str,
    mut nodes: BTreeSet<(String, String)>,
    recorded: impl FnOnce() -> BTreeSet<(String, String)>,
) -> Result<String, Problem> {
    let is_named = |(id, name): &(String, String)| id == reference || name == reference;
    if !nodes.iter().any(is_named) {
        nodes.extend(recorded());
    }
    if reference.is_empty() || nodes.iter().any(is_named) {
        return Ok(reference.to_owned());
    }
    let mut matches: Vec<_> = nodes.into_iter().filter(|(id, _)| id.starts_with(reference)).collect();
    matches.dedup_by(|left, right| left.0 == right.0);
    let found =
        only(matches, reference, Kind { plural: "nodes", remedy: "use an id" }, |(id, name)| format!("{id} {name}"))?;
    Ok(found.map_or_else(|| reference.to_owned(), |(id, _)| id))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_comes_before_a_prefix_and_a_prefix_of_two_ids_is_refused() {
        let nodes =
            |all: &[(&str, &str)]| all.iter().map(|(id, name)| ((*id).to_owned(), (*name).to_owned())).collect();
        let find = |reference| {
            name_or_id(reference, nodes(&[("db12", "web")]), || nodes(&[("db12", "renamed"), ("dx34", "db")]))
        };
        for (reference, expected) in [("db", "db"), ("db1", "db12"), ("dx", "dx34"), ("other", "other")] {
            assert_eq!(find(reference).unwrap(), expected);
        }
        assert_eq!(find("d").unwrap_err().known_kind(), Some(ProblemKind::Ambiguous));
    }
}
