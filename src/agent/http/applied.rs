//! `GET /v1/applied`: waits until the programs that confirm changes have applied all that their nodes know, such as a drain.
//!
//! A node confirms a spec entry when it has stored it, and a version of a table when its programs have applied all changes up to the
//! first question about that version. So this route asks for a version that each node has, and that no question has named before: a
//! random version of this node's attachments, from before its first generation. Nodes of all versions answer that question.

use axum::extract::State;
use gossipd_client::api::{EndpointAcks, Problem};
use gossipd_core::ca::random;
use gossipd_core::node::ServiceTag;
use gossipd_core::wire::endpoint_delta::{Scope, VersionRef};
use serde::Deserialize;

use super::extract::{Answer, App, Json, Params, parse_wait};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::seen::ACKS_WAIT;
use crate::agent::membership::Membership;
use crate::agent::protocol_task::acks::Acks;
use crate::agent::protocol_task::messages::AckTarget;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
struct AppliedQuery {
    /// Wait for confirmations, at most this long. Default: "2s".
    wait: Option<String>,
    /// Of the programs that follow only some services, wait for those with this service. Empty: for none of them. Default: for all.
    service: Option<String>,
}

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/applied", get(get_applied)))
}

/// Which nodes have programs that have not applied all changes that their node knows now. After a drain with `wait`, this
/// waits for the proxies that confirm changes.
#[cfg_attr(test, utoipa::path(get, path = "/v1/applied", params(AppliedQuery),
    responses((status = 200, description = "The nodes, by whether their programs are done. `version` is null.", body = EndpointAcks), openapi::OfUsable)))]
async fn get_applied(State(daemon): App, Params(query): Params<AppliedQuery>) -> Answer<EndpointAcks> {
    let AppliedQuery { wait, service } = query;
    let membership = &*daemon.member()?;
    let wait = parse_wait(wait.as_deref())?.unwrap_or(ACKS_WAIT);

    let tag = match service.as_deref() {
        None => ServiceTag::ALL,
        Some("") => ServiceTag::NONE,
        Some(name) => ServiceTag::of(name),
    };
    let Acks { confirmed, unconfirmed } = membership.core.wait_for_acks(question(membership, tag)?, wait).await?;
    Ok(Json(EndpointAcks { version: None, confirmed, unconfirmed }))
}

/// A new question for the programs that follow this service.
pub(super) fn question(membership: &Membership, tag: ServiceTag) -> Result<AckTarget, Problem> {
    let version = tag.question(u64::from_le_bytes(random().map_err(Problem::internal)?));
    Ok(AckTarget::Table(VersionRef { scope: Scope::Attachments, owner: membership.trust.me, version }))
}
