//! This node and its membership: `/v1/self` and `/v1/cluster`.

use axum::extract::State;
use gossipd_client::api::{
    AppliedReport, ClusterInfo, ClusterState, ForceClusterRequest, ForceClusterResponse, InitRequest, InitResponse,
    JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, Metadata, Problem, ProblemKind, ProgramReport, SelfInfo,
};
use gossipd_core::node::Node;
use gossipd_core::record::{Role, base36_encode};

use super::extract::{Answer, App, Body, Json, MayWrite, Params, Reference, uncancelled};
use crate::agent::protocol_task::handle::CoreHandle;

#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::convert::degraded;
use crate::agent::membership::{Membership, node_count};
use crate::agent::time::rfc3339;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/self", get(get_self)))
        .routes(routes!("/v1/self/metadata", put(set_metadata)))
        .routes(routes!("/v1/self/applied", put(report_applied)))
        .routes(routes!("/v1/self/read", put(report_read)))
        .routes(routes!("/v1/self/reports/{reference}", put(set_program_report)))
        .routes(routes!("/v1/cluster/init", post(init)))
        .routes(routes!("/v1/cluster/join", post(join)))
        .routes(routes!("/v1/cluster/leave", post(leave)))
        .routes(routes!("/v1/cluster/force", post(force_cluster)))
}

/// This daemon and its cluster.
#[cfg_attr(test, utoipa::path(get, path = "/v1/self", responses((status = 200, description = "This daemon.", body = SelfInfo), openapi::OfSelf)))]
async fn get_self(State(daemon): App) -> Answer<SelfInfo> {
    let cluster = match daemon.membership() {
        Some(membership) => Some(cluster_info(&membership).await?),
        None => None,
    };
    Ok(Json(SelfInfo {
        id: daemon.me(),
        hostname: daemon.settings.hostname.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state: if cluster.is_some() { ClusterState::Active } else { ClusterState::Inactive },
        cluster,
        dns_domain: Some(daemon.settings.dns_domain.clone()),
        restart_grace_s: Some(daemon.settings.restart_grace_s),
    }))
}

async fn cluster_info(membership: &Membership) -> Result<ClusterInfo, Problem> {
    let stored = membership.trust.stored();
    let addresses = membership.addresses();
    let (generation, revision, managers, nodes, health) = membership
        .core
        .query(|node| {
            (node.identity().generation, node.revision(), node.managers().len(), node_count(node), node.health())
        })
        .await?;
    Ok(ClusterInfo {
        id: stored.cluster_id,
        ca_digest: base36_encode(&membership.trust.ca_digest(), 50),
        role: stored.role,
        generation,
        listen_addr: addresses.listen,
        advertise_addr: addresses.advertise,
        data_path_addr: addresses.data_path,
        certificate_expires_at: rfc3339(stored.certificate_expires_at_ms),
        joined: membership.is_complete(),
        managers: managers + usize::from(stored.role == Role::Manager),
        nodes,
        revision,
        health_score: health.score,
        degraded: degraded(&health.reasons),
    })
}

/// Replace the metadata that local programs attach to this node. All nodes list it.
#[cfg_attr(test, utoipa::path(put, path = "/v1/self/metadata", request_body = Metadata,
    responses((status = 200, description = "Stored. The other nodes get it by gossip.", body = Metadata), openapi::OfOwn)))]
async fn set_metadata(State(daemon): App, _: MayWrite, Body(request): Body<Metadata>) -> Answer<Metadata> {
    uncancelled(async move {
        daemon.set_metadata(request.metadata.clone()).await?;
        Ok(request)
    })
    .await
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
struct ReportQuery {
    /// Number of the rules by which the program plans, if it is a services agent. All nodes list it.
    services_agent: Option<u16>,
    /// Only changes of these services wait for the program: names with commas between them, or `*` for all services. Default: all
    /// changes of endpoints wait for it.
    services: Option<String>,
}

/// Report that a program on this node has applied all changes of the event stream up to a revision.
///
/// From then on, requests with `wait` on any node return only when the program has applied the change of the endpoints.
/// Report at least every 30 s: after 60 s without a report, nothing waits for the program. Each program reports under its
/// own `name`. It has to watch all topics without a filter, or it misses revisions.
#[cfg_attr(test, utoipa::path(put, path = "/v1/self/applied", params(ReportQuery), request_body = AppliedReport,
    responses((status = 200, description = "Requests that wait for this revision return.", body = AppliedReport), openapi::OfApplied)))]
async fn report_applied(
    State(daemon): App,
    _: MayWrite,
    Params(ReportQuery { services_agent, services }): Params<ReportQuery>,
    Body(request): Body<AppliedReport>,
) -> Answer<AppliedReport> {
    let core = &daemon.member()?.core;
    check_revision(core, request.revision).await?;
    let name = request.name.clone().unwrap_or_default();
    daemon.appliers.report(core, name, services_agent, request.revision, services.as_deref()).await?;
    Ok(Json(request))
}

async fn check_revision(core: &CoreHandle, revision: Option<u64>) -> Result<(), Problem> {
    let present = core.query(Node::revision).await?;
    let Some(revision) = revision.filter(|revision| *revision > present) else { return Ok(()) };
    let what = format!("revision {revision}: this node has made no such change yet; the last one is {present}");
    Err(ProblemKind::BadRequest.problem(what))
}

/// Report that the clients of a program have read all changes up to a revision. It needs no write access.
///
/// `POST /v1/maintenance` on any node waits up to 20 s for that after a `disable` or a `drain`, and never fails for it.
#[cfg_attr(test, utoipa::path(put, path = "/v1/self/read", request_body = AppliedReport,
    responses((status = 200, description = "Noted.", body = AppliedReport), openapi::OfApplied)))]
async fn report_read(State(daemon): App, Body(request): Body<AppliedReport>) -> Answer<AppliedReport> {
    let core = &daemon.member()?.core;
    check_revision(core, request.revision).await?;
    daemon.appliers.report_read(core, request.name.clone().unwrap_or_default(), request.revision).await?;
    Ok(Json(request))
}

/// Report a problem of a program on this machine, under a name that the program chooses. `GET /v1/status` lists it.
#[cfg_attr(test, utoipa::path(put, path = "/v1/self/reports/{reference}", params(("reference" = String, Path)), request_body = ProgramReport,
    responses((status = 200, description = "Noted.", body = ProgramReport), openapi::OfOwn)))]
async fn set_program_report(
    State(daemon): App,
    _: MayWrite,
    Reference(name): Reference,
    Body(report): Body<ProgramReport>,
) -> Answer<ProgramReport> {
    daemon.program_reports.set(&name, report.clone())?;
    Ok(Json(report))
}

/// Create a cluster with this node as its first manager.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/init", request_body = InitRequest,
    responses((status = 200, description = "The cluster exists.", body = InitResponse), openapi::OfInit)))]
async fn init(State(daemon): App, _: MayWrite, Body(request): Body<InitRequest>) -> Answer<InitResponse> {
    uncancelled(async move { daemon.init(request).await }).await
}

/// Join a cluster.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/join", request_body = JoinRequest,
    responses((status = 200, description = "This node is a member.", body = JoinResponse), openapi::OfJoin)))]
async fn join(State(daemon): App, _: MayWrite, Body(request): Body<JoinRequest>) -> Answer<JoinResponse> {
    uncancelled(async move { daemon.join(request).await }).await
}

/// Leave the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/leave", request_body = LeaveRequest,
    responses((status = 200, description = "This node is not a member any more.", body = LeaveResponse), openapi::OfLeave)))]
async fn leave(State(daemon): App, _: MayWrite, Body(request): Body<LeaveRequest>) -> Answer<LeaveResponse> {
    uncancelled(async move { daemon.leave(request).await }).await
}

/// Make this member the only manager of its cluster, under a new CA, after all managers were lost. The other members
/// join again with the token in the answer, and keep their ids, attachments and endpoints.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/force", request_body = ForceClusterRequest,
    responses((status = 200, description = "This node is the manager.", body = ForceClusterResponse), openapi::OfForce)))]
async fn force_cluster(
    State(daemon): App,
    _: MayWrite,
    Body(request): Body<ForceClusterRequest>,
) -> Answer<ForceClusterResponse> {
    uncancelled(async move { daemon.force_new_cluster(request).await }).await
}
