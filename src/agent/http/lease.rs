//! `POST /v1/lease`: endpoints of this node for as long as the connection lasts, and a grace time after it (see
//! `leases`).

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{Endpoint, LeaseLine, LeaseRequest, PING_LABEL, Problem};
use gossipd_core::node::Node;
use gossipd_core::record::network::EndpointName;
use gossipd_core::wire::program_call::ProgramCall;
use tokio::sync::watch;

use super::endpoint_writes::BODY_BYTES_MAX;
use super::endpoints::api_endpoints;
use super::extract::{App, Body, MayWrite};
use super::routes::{Routes, routes};
use super::stream_body::{Source, line};
use crate::agent::endpoints::references::find_network;
use crate::agent::endpoints::writes::{keep_state, parse_endpoints};
use crate::agent::leases::{LeaseId, Leases};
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
    let membership = daemon.member()?;
    let _held = membership.state_lock.write().await;
    lease(&membership, request, true).await
}

async fn lease(membership: &Membership, request: LeaseRequest, keeps_states: bool) -> Result<Response, Problem> {
    let LeaseRequest { network: reference, endpoints, grace } = request;
    let parse = |text: &str| parse_duration("grace", text, Duration::ZERO..=GRACE_MAX, "up to 1h, such as 10s");
    let grace = grace.as_deref().map_or(Ok(GRACE_DEFAULT), parse)?;
    let network = membership.core.query(move |node| find_network(node, &reference)).await??;
    let mut endpoints = parse_endpoints(membership, network, endpoints).await?;
    if keeps_states {
        let with_states = move |node: &Node| {
            for (&id, endpoint) in &mut endpoints {
                if let Some(stored) = node.endpoints().endpoint(EndpointName { network, owner: node.identity().id, id })
                {
                    keep_state(&stored, &mut endpoint.state, &mut endpoint.labels);
                }
            }
            endpoints
        };
        endpoints = membership.core.query(with_states).await?;
    }
    let ping = endpoints.values().find_map(|endpoint| {
        let call =
            ProgramCall { request: format!("{}\n", endpoint.labels.get(PING_LABEL)?), task: endpoint.task.clone()? };
        Some((membership.core.clone(), call))
    });
    let ids: Vec<_> = endpoints.keys().copied().collect();
    let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
    // In a task of its own, which also ends if the client hangs up: dropping `LeaseConnection` then ends the lease.
    let (leases, stopped) = (Arc::clone(&membership.leases), membership.stop.subscribe());
    let acquired = tokio::spawn(async move {
        let lease = leases.acquire(network, endpoints, grace_ms).await?;
        let changes = leases.changes();
        Ok::<_, Problem>(LeaseConnection { lease, grace, changes, stopped, leases, ping, first: None, is_over: false })
    });
    let mut connection = acquired.await.map_err(Problem::internal)??;
    connection.first = Some(membership.core.query(move |node| api_endpoints(node, network, &ids)).await?);
    Ok(connection.into_answer())
}

/// The program's connection. When it ends, the grace time begins.
struct LeaseConnection {
    lease: LeaseId,
    grace: Duration,
    changes: watch::Receiver<u64>,
    /// Whether this node has left the cluster of the endpoints.
    stopped: watch::Receiver<bool>,
    leases: Arc<Leases>,
    /// How to ask whether the program hangs.
    ping: Option<(CoreHandle, ProgramCall)>,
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
        let (leases, lease) = (Arc::clone(&self.leases), self.lease);
        let hangs = async {
            tokio::time::sleep(HEARTBEAT).await;
            let Some((core, call)) = &self.ping else { return false };
            calls::hangs(core, call.clone()).await
        };
        tokio::select! {
            biased;
            // The program then takes its lease in the next cluster. Without a sender, the membership has ended, too.
            _ = self.stopped.wait_for(|stopped| *stopped) => None,
            // The sender lives as long as `self`.
            _ = self.changes.wait_for(|_| leases.endpoints_of(lease).is_empty()) => {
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
        self.leases.expire_after(self.grace, self.lease);
    }
}
