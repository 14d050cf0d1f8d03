//! `/v1/join-tokens`: shows and rotates join tokens. Managers only, and only for callers that may write.

use std::time::{Duration, SystemTime};

use axum::extract::State;
use gossipd_client::api::{FounderToken, JoinToken, Problem, ProblemKind, RotateRequest};
use gossipd_core::record::{NodeId, RecordError, Role};

use super::extract::{Answer, App, Body, Json, MayWrite, Reference};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::membership::Membership;
use crate::agent::security::join::{sync_managers, token_spec};
use crate::agent::security::join_token::{TOKEN_EXPIRY_MAX, secret_digest, uses_left};
use crate::agent::security::token_rotation::{TokenTerms, rotate_token as rotate};
use crate::agent::time::{parse_duration, rfc3339, unix_ms};

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/join-tokens", get(list_tokens)))
        .routes(routes!("/v1/join-tokens/{role}", get(get_token)))
        .routes(routes!("/v1/join-tokens/{role}/rotate", post(rotate_token)))
        .routes(routes!("/v1/cluster/founder-token", get(get_founder_token)))
}

/// Both join tokens. Managers only, and only for callers that may write.
#[cfg_attr(test, utoipa::path(get, path = "/v1/join-tokens",
    responses((status = 200, description = "Both tokens.", body = Vec<JoinToken>), openapi::OfTokens)))]
async fn list_tokens(State(daemon): App, _: MayWrite) -> Answer<Vec<JoinToken>> {
    let membership = daemon.member()?;
    let mut tokens = Vec::new();
    for role in Role::ALL {
        tokens.push(api_token(&membership, *role, Vec::new()).await?);
    }
    Ok(Json(tokens))
}

/// One join token. Managers only, and only for callers that may write.
#[cfg_attr(test, utoipa::path(get, path = "/v1/join-tokens/{role}", params(("role" = Role, Path)),
    responses((status = 200, description = "The token.", body = JoinToken), openapi::OfToken)))]
async fn get_token(State(daemon): App, _: MayWrite, Reference(role): Reference) -> Answer<JoinToken> {
    api_token(&*daemon.member()?, parse_role(&role)?, Vec::new()).await.map(Json)
}

/// The founder's token. It contains the key of the CA. Managers only, and only for callers that may write.
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster/founder-token",
    responses((status = 200, description = "The token.", body = FounderToken), openapi::OfTokens)))]
async fn get_founder_token(State(daemon): App, _: MayWrite) -> Answer<FounderToken> {
    let membership = daemon.member()?;
    let JoinToken { token, expires_at, uses_left, .. } = api_token(&membership, Role::Manager, Vec::new()).await?;
    if token.is_none() || expires_at.is_some() || uses_left.is_some() {
        return Err(ProblemKind::Conflict.problem(
            "founders join with the manager join token, which is revoked or limited: run 'gossipctl join-token --rotate manager' first",
        ));
    }
    Ok(Json(FounderToken { token: membership.trust.founder_token()?.text() }))
}

/// Replace or revoke a join token. Members are not affected.
#[cfg_attr(test, utoipa::path(post, path = "/v1/join-tokens/{role}/rotate", params(("role" = Role, Path)),
    request_body = RotateRequest, responses((status = 200, description = "The token.", body = JoinToken), openapi::OfRotation)))]
async fn rotate_token(
    State(daemon): App,
    _: MayWrite,
    Reference(role): Reference,
    Body(request): Body<RotateRequest>,
) -> Answer<JoinToken> {
    let role = parse_role(&role)?;
    let RotateRequest { expires, max_uses, revoke } = request;
    let expires_at_ms = expires.as_deref().map(parse_expiry).transpose()?;
    if max_uses == Some(0) {
        return Err(ProblemKind::BadRequest.problem("max_uses 0: no node could join; use revoke for that"));
    }
    let membership = daemon.member()?;
    let terms = TokenTerms { revoke, expires_at_ms, max_uses };
    rotate(&membership.trust, &membership.core, role, terms).await?;
    let unconfirmed = sync_managers(&membership.trust, &membership.core).await;
    api_token(&membership, role, unconfirmed).await.map(Json)
}

fn parse_role(text: &str) -> Result<Role, Problem> {
    text.parse().map_err(|error: RecordError| ProblemKind::NotFound.problem(error.to_string()))
}

/// The end of a validity that begins now, in milliseconds since the Unix epoch.
fn parse_expiry(text: &str) -> Result<u64, Problem> {
    let expected = "up to 20 years, such as 24h";
    let after = parse_duration("expires", text, Duration::from_nanos(1)..=TOKEN_EXPIRY_MAX, expected)?;
    let at = SystemTime::now().checked_add(after);
    at.map(unix_ms).ok_or_else(|| {
        ProblemKind::BadRequest.problem(format!("expires {text:?}: this is beyond the range of the system clock"))
    })
}

/// A join token. `unconfirmed` are the managers that do not know it yet.
async fn api_token(membership: &Membership, role: Role, unconfirmed: Vec<NodeId>) -> Result<JoinToken, Problem> {
    let tokens = membership.trust.tokens()?;
    let record = tokens.get(role);
    let spec = membership.core.query(move |node| token_spec(node, role)).await?;
    let digest = record.and_then(|record| record.secret.as_ref()).map(secret_digest);
    if spec.is_some_and(|limits| limits.secret_digest != digest) {
        return Err(ProblemKind::Conflict.problem(format!(
            "the {role} join token was replaced on another manager, and this manager does not have the new one yet; try again soon, or make another one with 'gossipctl join-token {role} --rotate'"
        )));
    }
    Ok(JoinToken {
        role,
        token: membership.trust.token_text(role)?,
        expires_at: record.and_then(|record| record.expires_at_ms).map(rfc3339),
        uses_left: record.and_then(uses_left),
        remote: membership.addresses().advertise,
        unconfirmed,
    })
}
