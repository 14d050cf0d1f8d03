//! `POST /v1/lease`: endpoints of this node for as long as the connection lasts, and a grace time after it (see
//! `gossipd_core::driver`).

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{Endpoint, LeaseLine, LeaseRequest, PING_LABEL, Problem};
use gossipd_core::driver::{LeaseId, Terms};
use gossipd_core::health::Event;
use gossipd_core::node::{Node, Write};
use gossipd_core::wire::program_call::ProgramCall;
use tokio::sync::watch;

use super::endpoint_writes::BODY_BYTES_MAX;
use super::endpoints::api_endpoints;
use super::extract::{App, Body, MayWrite};
use super::routes::{Routes, routes};
use super::stream_body::{Source, line};
use crate::agent::endpoints::references::find_network;
use crate::agent::endpoints::writes::{drafted, keep_state, parse_endpoints};
use crate::agent::membership::Membership;
use crate::agent::programs::calls;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::time::parse_duration;

#[cfg(test)]
use super::openapi;

/// Time between two heartbeats to the program. A failed write shows that its connection is closed.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Default grace time.
const GRACE_DEFAULT: Duration = Duration::from_secs(10);
/// Longest grace time.
const GRACE_MAX: Duration = Duration::from_secs(3_600);

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/lease", post(take_lease)))
        .routes(routes!("/v1/lease/renew", post(renew_lease)))
        .with_bodies_up_to(BODY_BYTES_MAX)
}

/// Endpoints of this node for as long as this connection lasts, and a grace time after it.
#[cfg_attr(test, utoipa::path(post, path = "/v1/lease", request_body = LeaseRequest,
    responses((status = 200, description = "One of these on each line, until the connection ends or the endpoints are taken over.",
            body = LeaseLine, content_type = "application/x-ndjson"), openapi::OfLease)))]
async fn take_lease(State(daemon): App, _: MayWrite, Body(request): Body<LeaseRequest>) -> Result<Response, Problem> {
    lease(&*daemon.member()?, request, false).await
}

/// Take a lease again after its connection was lost. Endpoints that still exist keep their states, such as `disabled`.
#[cfg_attr(test, utoipa::path(post, path = "/v1/lease/renew", request_body = LeaseRequest,
    responses((status = 200, description = "The lines of `POST /v1/lease`.",
            body = LeaseLine, content_type = "application/x-ndjson"), openapi::OfLease)))]
async fn renew_lease(State(daemon): App, _: MayWrite, Body(request): Body<LeaseRequest>) -> Result<Response, Problem> {
    lease(&*daemon.member()?, request, true).await
}

async fn lease(membership: &Membership, request: LeaseRequest, keeps_states: bool) -> Result<Response, Problem> {
    let LeaseRequest { network: reference, endpoints, grace } = request;
    let parse = |text: &str| parse_duration("grace", text, Duration::ZERO..=GRACE_MAX, "up to 1h, such as 10s");
    let grace = grace.as_deref().map_or(Ok(GRACE_DEFAULT), parse)?;
    let network = membership.core.query(move |node| find_network(node, &reference)).await??;
    let parsed = parse_endpoints(membership, network, endpoints).await?;
    let ping = parsed.endpoints.values().find_map(|endpoint| {
        Some(ProgramCall { request: format!("{}\n", endpoint.labels.get(PING_LABEL)?), task: endpoint.task.clone()? })
    });
    let ids: Vec<_> = parsed.endpoints.keys().copied().collect();
    let checked = parsed.checked();
    let write = move |node: &Node| {
        let mut endpoints = Vec::new();
        for (id, mut endpoint) in parsed.with_health(node) {
            if keeps_states && let Some(stored) = drafted(node, network, id) {
                keep_state(&stored, &mut endpoint);
            }
            endpoints.push((id, Some(endpoint)));
        }
        Write::Set { network, endpoints }
    };

    // In a task of its own, which also ends if the client hangs up: dropping `LeaseConnection` then ends the lease.
    let (core, stopped) = (membership.core.clone(), membership.stop.subscribe());
    let acquired = tokio::spawn(async move {
        let lease = core.new_lease().await?;
        core.write_with(Terms::Leased(lease, grace), write).await?;
        Ok::<_, Problem>(LeaseConnection { lease, grace, stopped, core, ping, first: None, is_over: false })
    });
    let mut connection = acquired.await.map_err(Problem::internal)??;
    membership.checker.tell(checked, Event::Repeated).await;
    connection.first = Some(membership.core.query(move |node| api_endpoints(node, network, &ids)).await?);
    Ok(connection.into_answer())
}

/// The program's connection. When it ends, the grace time begins.
struct LeaseConnection {
    lease: LeaseId,
    grace: Duration,
    /// Whether this node has left the cluster of the endpoints.
    stopped: watch::Receiver<bool>,
    core: CoreHandle,
    /// How to ask whether the program hangs.
    ping: Option<ProgramCall>,
    /// The endpoints for the first line, until it is sent.
    first: Option<Vec<Endpoint>>,
    /// The last line was sent.
    is_over: bool,
}

impl Source for LeaseConnection {
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        if let Some(endpoints) = self.first.take() {
            return line(&LeaseLine::Leased { endpoints });
        }
        let hangs = async {
            tokio::time::sleep(HEARTBEAT).await;
            let Some(call) = &self.ping else { return false };
            calls::hangs(&self.core, call.clone()).await
        };
        tokio::select! {
            biased;
            // The program then takes its lease in the next cluster. Without a sender, the membership has ended, too.
            _ = self.stopped.wait_for(|stopped| *stopped) => None,
            Ok(()) = self.core.superseded(self.lease) => {
                self.is_over = true;
                line(&LeaseLine::Superseded)
            }
            hangs = hangs => {
                if hangs {
                    tracing::warn!("a program does not answer: its lease ends");
                    self.grace = Duration::ZERO;
                }
                line(&LeaseLine::Heartbeat).filter(|_| !hangs)
            }
        }
    }
}

impl Drop for LeaseConnection {
    fn drop(&mut self) {
        let (core, lease, grace) = (self.core.clone(), self.lease, self.grace);
        // Without a runtime or a protocol task the daemon is ending. Its next start begins the grace time again.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { core.release(lease, grace).await });
        }
    }
}
