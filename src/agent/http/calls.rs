//! `POST /v1/members/{reference}/call`: calls a program on any node, and passes its answer on.

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::{CallRequest, Problem};
use gossipd_core::wire::program_call::ProgramCall;
use tokio::io::AsyncReadExt as _;

use super::extract::{App, Body, MayWrite, Reference};
use super::members::find;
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
    Routes::new().routes(routes!("/v1/members/{reference}/call", post(call)))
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
    let member = find(membership.members().await?.members, &reference)?;
    let request = ProgramCall { task, request };
    let answer = calls::call(&membership.trust, &membership.core, member.id, member.address, request).await?;
    Ok(ProgramAnswer(answer).into_answer())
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
