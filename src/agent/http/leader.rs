//! `POST /v1/leader`: a scheduler on this node publishes that it leads, for as long as its connection lasts.
//!
//! The term is part of this node's metadata, so all nodes learn it by gossip. If two nodes publish a term, the later
//! one wins. The term of a node that is down does not count.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{LeaderLine, LeaderRequest, ManagerStatus, Problem, ProblemKind};
use gossipd_core::record::Role;
use tokio::sync::watch;

use super::extract::{App, Body, MayWrite};
use super::nodes::check_unlocked;
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::stream_body::{Source, line};
use crate::agent::membership::{Leadership, Membership};
use crate::agent::protocol_task::handle::CoreHandle;

/// Time between two heartbeats to the scheduler. A failed write shows that its connection is closed.
const HEARTBEAT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/leader", post(lead)))
}

/// Publish that the scheduler on this node leads, for as long as this connection lasts.
#[cfg_attr(test, utoipa::path(post, path = "/v1/leader", request_body = LeaderRequest,
    responses((status = 200, description = "One of these on each line, until the connection ends or this node publishes a later term.",
            body = LeaderLine, content_type = "application/x-ndjson"),
        openapi::OfLeader)))]
async fn lead(State(daemon): App, _: MayWrite, Body(request): Body<LeaderRequest>) -> Result<Response, Problem> {
    publish(&*daemon.member()?, request.term).await
}

async fn publish(membership: &Membership, term: u64) -> Result<Response, Problem> {
    check_unlocked(membership)?;
    if membership.trust.role() != Role::Manager {
        return Err(ProblemKind::NotManager.problem("this node is a worker: only a manager's scheduler leads"));
    }
    let listed = membership.members().await?.members;
    let other = listed.iter().find(|member| {
        let leads = member.manager_status == Some(ManagerStatus::Leader) && !member.is_self;
        leads && member.leader_term >= Some(term)
    });
    if let Some(other) = other {
        let (name, current) = (other.hostname.as_deref().unwrap_or("-"), other.leader_term.unwrap_or_default());
        let what = format!("term {term} is not later than term {current}, in which {name} ({}) leads", other.id);
        return Err(ProblemKind::Conflict.problem(what));
    }
    let (leadership, core) = (Arc::clone(&membership.leadership), membership.core.clone());
    let id = leadership.publish(term).map_err(|current| {
        let what = format!("term {term} is not later than term {current}, which is published from this node already");
        ProblemKind::Conflict.problem(what)
    })?;
    let (latest, stopped) = (leadership.latest(), membership.stop.subscribe());
    let publication = Publication { term, id, leadership, latest, stopped, core, is_confirmed: false, is_over: false };
    publication.leadership.announce(&publication.core).await?;
    Ok(publication.into_answer())
}

/// The scheduler's connection. When it ends, the term is withdrawn.
struct Publication {
    term: u64,
    id: u64,
    leadership: Arc<Leadership>,
    latest: watch::Receiver<u64>,
    /// Whether this node has left the cluster that it leads.
    stopped: watch::Receiver<bool>,
    core: CoreHandle,
    /// The first line was sent.
    is_confirmed: bool,
    /// The last line was sent.
    is_over: bool,
}

impl Source for Publication {
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        if !self.is_confirmed {
            self.is_confirmed = true;
            return line(&LeaderLine::Leading { term: self.term });
        }
        let id = self.id;
        tokio::select! {
            biased;
            // Without a sender, the membership has ended, too.
            _ = self.stopped.wait_for(|stopped| *stopped) => None,
            // The sender lives as long as `self`.
            _ = self.latest.wait_for(|latest| *latest != id) => {
                self.is_over = true;
                line(&LeaderLine::Superseded { term: self.term })
            }
            () = tokio::time::sleep(HEARTBEAT) => line(&LeaderLine::Heartbeat { term: self.term }),
        }
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if !self.leadership.withdraw(self.id) {
            return;
        }
        let (leadership, core) = (Arc::clone(&self.leadership), self.core.clone());
        // Without a runtime the daemon is ending.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            // The protocol task may have stopped.
            runtime.spawn(async move { leadership.announce(&core).await });
        }
    }
}
