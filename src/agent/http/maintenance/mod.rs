//! `POST /v1/maintenance`: `endpoint disable`, `endpoint enable`, `node drain` and `node activate`, which end when it is safe to go on.
//!
//! | module | content |
//! |---|---|
//! | `job` | the time limit of a request, and what it has to tell |
//! | `turn` | runs a [`Turn`](gossipd_core::driver::turn::Turn); `words` says what it waits for |
//! | `endpoints`, `nodes` | the four actions; `tasks` is the wait of a drain for Docker's tasks |
//! | `confirm` | waits until all nodes and their proxies have a change |
//!
//! A request runs in a task of its own, so a client that is suspended holds up no other node. The task ends with the connection.

mod confirm;
mod endpoints;
mod job;
mod nodes;
mod tasks;
mod turn;
mod words;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{
    MAINTENANCE_TIMEOUT_MAX, MaintenanceAction as Action, MaintenanceLine, MaintenanceRequest, Problem, ProblemKind,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::job::{Job, Told};
use super::extract::{App, Body, MayWrite};
use super::nodes::parse_deadline;
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::stream_body::{Source, line};
use crate::agent::daemon::Daemon;
use crate::agent::protocol_task::callers;
use crate::agent::time::parse_duration;

const HEARTBEAT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/maintenance", post(maintain)))
}

/// Disable or enable endpoints of this node, or drain or activate nodes, and wait until it is safe to go on.
///
/// `disable` and `drain` first wait for their turn, so that half of each service's nodes keep serving.
#[cfg_attr(test, utoipa::path(post, path = "/v1/maintenance", request_body = MaintenanceRequest,
    responses((status = 200, description = "One of these on each line, until `done`.",
            body = MaintenanceLine, content_type = "application/x-ndjson"), openapi::OfMaintenance)))]
async fn maintain(
    State(daemon): App,
    _: MayWrite,
    Body(request): Body<MaintenanceRequest>,
) -> Result<Response, Problem> {
    check(&request)?;
    let range = Duration::ZERO..=MAINTENANCE_TIMEOUT_MAX;
    let parse = |text: &str| parse_duration("timeout", text, range, "up to 24h, such as 15m");
    let timeout = request.timeout.as_deref().map(parse).transpose()?;
    let membership = daemon.member()?;

    let stopped = membership.stop.subscribe();
    let (mut job, told) = Job::new(membership, timeout);
    let starting = Arc::clone(&daemon);
    let work = async move {
        // The names of other nodes may be unknown before that.
        if !request.nodes.is_empty() {
            starting.first_sync().await;
        }
        let outcome = match request.action {
            Action::Disable => endpoints::disable(&mut job, &request).await,
            Action::Enable => endpoints::enable(&mut job, &request).await,
            Action::Drain => nodes::drain(&mut job, &request).await,
            Action::Activate => nodes::activate(&mut job, &request).await,
        };
        job.into_last_line(outcome)
    };
    let work = tokio::spawn(callers::scope(Box::pin(work)));
    Ok(Connection { daemon, stopped, told, sent: Told::default(), work, last: None, is_over: false }.into_answer())
}

/// Refuses a request that names nothing, or has a field without effect.
fn check(request: &MaintenanceRequest) -> Result<(), Problem> {
    let MaintenanceRequest { action, endpoints, services, network, all, nodes, reason, deadline, .. } = request;
    let selections = [!endpoints.is_empty(), !services.is_empty(), *all].into_iter().filter(|is_set| *is_set).count();
    let has_node_fields = !nodes.is_empty() || reason.is_some() || deadline.is_some();
    let mistake = match action {
        Action::Disable | Action::Enable if selections != 1 => "give one of endpoints, services and all",
        Action::Disable | Action::Enable if has_node_fields => "nodes, reason and deadline are for drain and activate",
        Action::Disable | Action::Enable if *all && network.is_some() => "all covers each network",
        Action::Drain | Action::Activate if nodes.is_empty() => "give the nodes",
        Action::Drain | Action::Activate if selections > 0 || network.is_some() => {
            "endpoints, services, network and all are for disable and enable"
        }
        Action::Enable | Action::Activate if request.dry_run => "dry_run is for disable and drain",
        _ => return deadline.as_deref().map(parse_deadline).transpose().map(drop),
    };
    Err(ProblemKind::BadRequest.problem(mistake))
}

/// The lines of a request.
struct Connection {
    daemon: Arc<Daemon>,
    /// Whether this node has left its cluster.
    stopped: watch::Receiver<bool>,
    told: watch::Receiver<Told>,
    sent: Told,
    work: JoinHandle<MaintenanceLine>,
    /// The line `done`, once the work has ended.
    last: Option<MaintenanceLine>,
    is_over: bool,
}

impl Connection {
    /// The next line that the client lacks. A slow client gets only the latest `waiting`.
    fn news(&mut self) -> Option<MaintenanceLine> {
        let told = self.told.borrow_and_update();
        if told.changed != self.sent.changed {
            self.sent.changed.clone_from(&told.changed);
            return told.changed.clone();
        }
        if told.waiting != self.sent.waiting {
            self.sent.waiting.clone_from(&told.waiting);
            if let Some(what) = told.waiting.clone() {
                return Some(MaintenanceLine::Waiting { what });
            }
        }
        self.is_over = self.last.is_some();
        self.last.take()
    }
}

impl Source for Connection {
    async fn next(&mut self) -> Option<Bytes> {
        while !self.is_over {
            if let Some(news) = self.news() {
                return line(&news);
            }
            tokio::select! {
                biased;
                // The work fails then, but the client can repeat the request.
                () = self.daemon.stopping() => return None,
                _ = self.stopped.wait_for(|stopped| *stopped) => return None,
                last = &mut self.work => self.last = Some(last.ok()?),
                Ok(()) = self.told.changed() => {}
                () = sleep(HEARTBEAT) => return line(&MaintenanceLine::Heartbeat),
            }
        }
        None
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.work.abort();
    }
}
