//! `/v1/ca`: the cluster's CA and its rotation.

use axum::extract::State;
use gossipd_client::api::{CaChange, CaPhase, CaResponse, Problem, ProblemKind, RotateCaRequest};
use gossipd_core::node::Authorities;
use gossipd_core::record::{base36_encode, spec};
use gossipd_core::wire::certificate::ca_digest;

use super::extract::{Answer, App, Body, Json, MayWrite, uncancelled};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::membership::Membership;
use crate::agent::security::admissions;
use crate::agent::security::ca_rotation::new_ca;
use crate::agent::time::rfc3339;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/ca", get(get_ca))).routes(routes!("/v1/ca/rotate", post(rotate_ca)))
}

/// The cluster's CA, and the progress of its rotation.
#[cfg_attr(test, utoipa::path(get, path = "/v1/ca",
    responses((status = 200, description = "The CA.", body = CaResponse), openapi::OfCa)))]
async fn get_ca(State(daemon): App) -> Answer<CaResponse> {
    show(&*daemon.member()?).await.map(Json)
}

/// Rotate the CA: every member gets a certificate of a new CA, join tokens change, and then the old CA is not trusted
/// any more. Managers only.
#[cfg_attr(test, utoipa::path(post, path = "/v1/ca/rotate", request_body = RotateCaRequest,
    responses((status = 200, description = "Started; `change` has the progress.", body = CaResponse), openapi::OfCaRotation)))]
async fn rotate_ca(State(daemon): App, _: MayWrite, Body(request): Body<RotateCaRequest>) -> Answer<CaResponse> {
    uncancelled(async move { start_rotation(&*daemon.member()?, request).await }).await
}

async fn show(membership: &Membership) -> Result<CaResponse, Problem> {
    let Authorities { trusted, change } = membership.core.query(|node| node.authorities()).await?;
    let certificate = membership.trust.stored().ca_certificate;
    let change = change.map(|change| CaChange {
        digest: trusted.last().map(|latest| base36_encode(&ca_digest(latest), 50)).unwrap_or_default(),
        phase: match change.phase {
            spec::CaPhase::Trust => CaPhase::Trust,
            spec::CaPhase::Use | spec::CaPhase::Only => CaPhase::Use,
        },
        by: change.spec.timestamp.signer,
        since: rfc3339(change.spec.timestamp.at.ms()),
        waiting: change.waiting,
    });
    Ok(CaResponse { digest: base36_encode(&ca_digest(&certificate), 50), certificate: pem(&certificate), change })
}

async fn start_rotation(membership: &Membership, request: RotateCaRequest) -> Result<CaResponse, Problem> {
    let RotateCaRequest { restart, reason } = request;
    let Authorities { change, .. } = membership.core.query(|node| node.authorities()).await?;
    if change.is_some() && !restart {
        return Err(ProblemKind::Conflict.problem(
            "the CA is being changed already ('gossipctl ca' shows how far); --restart starts over with a new CA",
        ));
    }
    {
        let _held = membership.trust.ca_change_lock.lock().await;
        let change = new_ca(&membership.trust, &membership.core, None, reason).await?;
        membership.core.change_specs(vec![change]).await?;
    }
    admissions::sign(&membership.trust, &membership.core).await;
    show(membership).await
}

/// A certificate as PEM (RFC 7468).
fn pem(der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", der), config)
}
