//! `POST /v1/members/{reference}/call`: calls a program on any node, and passes its answer on. `…/two-way-call` also passes on the
//! caller's input.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use gossipd_client::api::{CallRequest, Problem, ProblemKind, TWO_WAY_UPGRADE};
use gossipd_core::record::Role;
use gossipd_core::wire::program_call::ProgramCall;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt as _;

use super::extract::{App, Body, MayWrite, Reference};
use super::members::find;
use super::nodes::check_unlocked;
use super::routes::{Routes, routes};
use super::stream_body::Source;
use crate::agent::programs::calls;

#[cfg(test)]
use super::openapi;

/// The media type of a program's answer.
const BYTES: &str = "application/octet-stream";
/// Bytes of an answer that are passed on at once, at most.
const CHUNK_BYTES_MAX: usize = 16 * 1024;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/members/{reference}/call", post(call)))
        .routes(routes!("/v1/members/{reference}/two-way-call", post(call_two_way)))
}

/// Call a program on a node: an id, a unique prefix of one, a unique host name, or `self`. Only managers can call programs of other
/// nodes.
#[cfg_attr(test, utoipa::path(post, path = "/v1/members/{reference}/call", params(("reference" = String, Path, example = "self")),
    request_body = CallRequest,
    responses((status = 200, description = "The program's answer, until it closes the connection.",
            body = Vec<u8>, content_type = BYTES), openapi::OfCall)))]
async fn call(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(CallRequest { task, request }): Body<CallRequest>,
) -> Result<Response, Problem> {
    let membership = daemon.member()?;
    let member = find(membership.candidates(&reference).await?, &reference)?;
    let request = ProgramCall { task, request };
    let answer = calls::call(&membership.trust, &membership.core, member.id, member.address, request).await?;
    Ok(ProgramAnswer(answer).into_answer())
}

/// Call a program on a node, and take the connection over: bytes go both ways until each side has closed its half. The request needs the
/// header `Upgrade: gossipd-call`. Only managers can make such calls.
#[cfg_attr(test, utoipa::path(post, path = "/v1/members/{reference}/two-way-call", params(("reference" = String, Path, example = "self")),
    request_body = CallRequest,
    responses((status = 101, description = "The connection now leads to the program."), openapi::OfTwoWayCall)))]
async fn call_two_way(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    upgrade: Option<Extension<OnUpgrade>>,
    Body(CallRequest { task, request }): Body<CallRequest>,
) -> Result<Response, Problem> {
    let membership = daemon.member()?;
    check_unlocked(&membership)?;
    let members = membership.members().await?.members;
    // Also for this node's own programs: they give such a caller what only managers may have.
    if !members.iter().any(|member| member.id == membership.trust.me && member.role == Some(Role::Manager)) {
        return Err(ProblemKind::NotManager.problem("this node is a worker: only managers make two-way calls"));
    }
    let member = find(members, &reference)?;
    let Some(Extension(upgrade)) = upgrade else {
        return Err(ProblemKind::Conflict
            .problem(format!("this call takes the connection over: send the header 'Upgrade: {TWO_WAY_UPGRADE}'")));
    };
    if member.protocol.is_none_or(|spoken| spoken.latest < ProgramCall::TWO_WAY.0) {
        let (name, needed) = (member.hostname.unwrap_or(reference), ProgramCall::TWO_WAY.release().unwrap_or_default());
        return Err(
            ProblemKind::Refused.problem(format!("node {name} needs gossipd {needed} or later for this: upgrade it"))
        );
    }
    let call = ProgramCall { task, request };
    let program = calls::call_two_way(&membership.trust, &membership.core, (member.id, member.address), call).await?;
    // The slots of the called nodes limit these tasks, and for this node the open files of its program.
    tokio::spawn(async move {
        if let Ok(caller) = upgrade.await {
            // Both sides see the end.
            let _ = calls::relay(TokioIo::new(caller), program).await;
        }
    });
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, TWO_WAY_UPGRADE)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

struct ProgramAnswer(calls::Answer);

impl Source for ProgramAnswer {
    const MEDIA_TYPE: &'static str = BYTES;

    async fn next(&mut self) -> Option<Bytes> {
        let mut chunk = vec![0; CHUNK_BYTES_MAX];
        // An error means the same as the end.
        let length = self.0.read(&mut chunk).await.ok().filter(|length| *length > 0)?;
        chunk.truncate(length);
        Some(chunk.into())
    }
}
