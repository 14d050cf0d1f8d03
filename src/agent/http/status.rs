//! `GET /v1/status`, `/v1/health` and `/metrics`: the state of this daemon.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use gossipd_client::api::{
    ClusterState, GossipSource, GossipSources, Health, HealthQuery, Problem, ProfileStatus, ServicesStatus,
    StatusReport, VolumesStatus,
};

use super::extract::{Answer, App, Json, Params};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::findings::{self, Facts};
use crate::agent::logging;
use crate::agent::metrics;
use crate::agent::mutex::lock;
use crate::agent::programs::services_status;

/// How long the protocol task may take to answer a health check.
const HEALTH_DEADLINE: Duration = Duration::from_secs(2);

/// Media type of Prometheus' text format.
pub(super) const METRICS_TEXT: &str = "text/plain; version=0.0.4";

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/status", get(get_status)))
        .routes(routes!("/v1/status/profile", get(get_profile)))
        .routes(routes!("/v1/status/services", get(get_services_status)))
        .routes(routes!("/v1/status/sources", get(get_sources)))
        .routes(routes!("/v1/status/volumes", get(get_volumes_status)))
        .routes(routes!("/v1/health", get(health)))
        .routes(routes!("/metrics", get(metrics_text)))
}

/// Summary of this node and its cluster, with all findings.
#[cfg_attr(test, utoipa::path(get, path = "/v1/status",
    responses((status = 200, description = "The status. Without findings all is well.", body = StatusReport), openapi::OfSelf)))]
async fn get_status(State(daemon): App) -> Answer<StatusReport> {
    Ok(Json(findings::status(&daemon).await?))
}

/// The profile of this node's protocol constants.
#[cfg_attr(test, utoipa::path(get, path = "/v1/status/profile",
    responses((status = 200, description = "The profile.", body = ProfileStatus), openapi::OfSelf)))]
async fn get_profile(State(daemon): App) -> Json<ProfileStatus> {
    Json(daemon.profile.status())
}

/// The services that do not run as wanted. They are no findings: a broken service does not make this node unhealthy.
#[cfg_attr(test, utoipa::path(get, path = "/v1/status/services",
    responses((status = 200, description = "What the services agent of this node says, and the state of the services that endpoints register.", body = ServicesStatus), openapi::OfSelf)))]
async fn get_services_status(State(daemon): App) -> Answer<ServicesStatus> {
    let Some(membership) = daemon.membership() else { return Ok(Json(ServicesStatus::default())) };
    let of_agent = services_status::ask(&membership).await?;
    let mut status = findings::services::report(&membership, of_agent).await?;
    if status.rows.iter().any(|row| row.finding.is_some()) {
        // A row names the finding that would explain it. This node may not have that finding.
        let findings = findings::gather(&daemon).await?.findings();
        for row in &mut status.rows {
            row.finding = row.finding.filter(|code| findings.iter().any(|finding| finding.code == *code));
        }
    }
    Ok(Json(status))
}

/// The addresses from which the gossip of other nodes arrives.
#[cfg_attr(test, utoipa::path(get, path = "/v1/status/sources",
    responses((status = 200, description = "The addresses.", body = GossipSources), openapi::OfSelf)))]
async fn get_sources(State(daemon): App) -> Json<GossipSources> {
    let Some(membership) = daemon.membership() else { return Json(GossipSources::default()) };
    let directory = lock(&membership.core.directory);
    let sources = directory.sources.iter().map(|(node, address)| GossipSource { node: *node, address: *address });
    Json(GossipSources { sources: sources.collect() })
}

/// All troubles of volumes. The finding `volume-trouble` names only the first four.
#[cfg_attr(test, utoipa::path(get, path = "/v1/status/volumes",
    responses((status = 200, description = "The troubles.", body = VolumesStatus), openapi::OfSelf)))]
async fn get_volumes_status(State(daemon): App) -> Json<VolumesStatus> {
    let Some(membership) = daemon.membership() else { return Json(VolumesStatus::default()) };
    Json(services_status::ask_about_volumes(&membership).await)
}

/// Whether the daemon works.
#[cfg_attr(test, utoipa::path(get, path = "/v1/health", params(HealthQuery),
    responses((status = 200, description = "It works, or waits for init or join.", body = Health),
        (status = 503, description = "Its protocol task does not answer, or it is degraded and `strict` is set.", body = Health),
        openapi::OfQuery)))]
async fn health(State(daemon): App, Params(HealthQuery { strict }): Params<HealthQuery>) -> Result<Response, Problem> {
    let facts = tokio::time::timeout(HEALTH_DEADLINE, findings::gather(&daemon)).await.ok().and_then(Result::ok);
    let findings: Vec<_> = facts.iter().flat_map(Facts::findings).map(|finding| finding.code).collect();
    let degraded = findings.iter().copied().filter(|code| findings::degrades(*code)).collect();
    let (state, joined, score) = match &facts {
        Some(Facts::Outside { .. }) => (ClusterState::Inactive, false, 0),
        Some(Facts::Inside(known)) => (ClusterState::Active, known.is_complete, known.health.score),
        None => (ClusterState::Active, false, 0),
    };
    let health = Health { state, alive: facts.is_some(), joined, score, degraded, findings };
    let is_well = health.alive && (!strict || health.degraded.is_empty());
    let status = if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Ok((status, Json(health)).into_response())
}

/// Metrics for Prometheus.
#[cfg_attr(test, utoipa::path(get, path = "/metrics", responses((status = 200, description = "Prometheus' text format.",
        body = String, content_type = "text/plain; version=0.0.4"))))]
pub(super) async fn metrics_text(State(daemon): App) -> Response {
    let mut services = metrics::ServiceSeries::default();
    if let Some(membership) = daemon.membership() {
        services = findings::services::series(&membership).await.unwrap_or_default();
        // If the protocol task does not answer, the last values stay.
        let _ = membership.core.query(metrics::copy_from).await;
        metrics::endpoints(|state| lock(&membership.core.directory).states.get(&state).copied().unwrap_or(0));
    }
    if let Ok(facts) = findings::gather(&daemon).await {
        metrics::findings(facts.table());
        metrics::address_conflicts(match &facts {
            Facts::Inside(known) => known.address_conflicts.count,
            Facts::Outside { .. } => 0,
        });
    }
    metrics::log_lines_dropped(logging::dropped_lines());
    let cluster = daemon.membership().map(|membership| membership.trust.stored().cluster_id);
    let kind = HeaderValue::from_static(METRICS_TEXT);
    ([(header::CONTENT_TYPE, kind)], metrics::render(&daemon.recorder, cluster, services)).into_response()
}
