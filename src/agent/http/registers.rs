//! Registers: small values that programs on managers set for the whole cluster, as signed spec entries.
//!
//! A write may name the version that it replaces. The manager compares that with its own view, and makes one write after the
//! other. Two managers do not ask each other: if both write at the same time, the later write wins everywhere.

use axum::extract::State;
use gossipd_client::api::{Problem, ProblemKind, RegisterRequest, RegisterResponse, SpecEntry};
use gossipd_core::node::SpecChange;
use gossipd_core::record::spec::{self, SpecField, SpecKey, SpecValue, Subject};

use super::extract::{Answer, App, Body, Json, MayWrite, Reference, parse_wait, uncancelled};
use super::nodes::{check_unlocked, wait_for_acks};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::convert::api_spec;
use crate::agent::membership::Membership;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/registers/{reference}", get(get_register), put(set_register)))
}

/// The entry that sets a register, or has deleted it.
async fn entry(membership: &Membership, name: &str) -> Result<Option<SpecEntry>, Problem> {
    let key = SpecKey { subject: Subject::Cluster, field: SpecField::Register(name.to_owned()) };
    let entry = membership.core.query(move |node| node.spec(&key)).await?;
    Ok(entry.map(|entry| api_spec(&entry)))
}

/// A register.
#[cfg_attr(test, utoipa::path(get, path = "/v1/registers/{reference}", params(("reference" = String, Path, example = "scheduler")),
    responses((status = 200, description = "The register.", body = SpecEntry), openapi::OfNetwork)))]
async fn get_register(State(daemon): App, Reference(name): Reference) -> Answer<SpecEntry> {
    let found = entry(&*daemon.member()?, &name).await?.filter(|entry| entry.value.is_some());
    let missing = || ProblemKind::NotFound.problem(format!("there is no register {name:?}"));
    found.map(Json).ok_or_else(missing)
}

/// Set or delete a register. Only on managers.
///
/// This is no lock: of two managers that write at the same time, both may succeed, and the later write stays.
#[cfg_attr(test, utoipa::path(put, path = "/v1/registers/{reference}", params(("reference" = String, Path, example = "scheduler")),
    request_body = RegisterRequest, responses((status = 200, description = "Set.", body = RegisterResponse), openapi::OfSpec)))]
async fn set_register(
    State(daemon): App,
    _: MayWrite,
    Reference(name): Reference,
    Body(request): Body<RegisterRequest>,
) -> Answer<RegisterResponse> {
    uncancelled(async move { set(&*daemon.member()?, name, request).await }).await
}

async fn set(membership: &Membership, name: String, request: RegisterRequest) -> Result<RegisterResponse, Problem> {
    let RegisterRequest { value, if_version, reason, wait } = request;
    let wait = parse_wait(wait.as_deref())?;
    check_unlocked(membership)?;
    let lock = &membership.register_lock;
    let held = if if_version.is_some() { (Some(lock.write().await), None) } else { (None, Some(lock.read().await)) };
    if let Some(expected) = if_version {
        let present = entry(membership, &name).await?.filter(|entry| entry.value.is_some());
        let found = present.as_ref().map_or(0, |entry| entry.version);
        if found != expected {
            let what = match present {
                Some(entry) => format!("node {} has set it to version {found} at {}", entry.by, entry.at),
                None => "it does not exist".to_owned(),
            };
            return Err(ProblemKind::Conflict
                .problem(format!("register {name} has not version {expected}: {what}; read it again")));
        }
    }
    let value = SpecValue::Register(name, value);
    let change = SpecChange { subject: Subject::Cluster, value, reason, deadline_ms: None };
    let signed = membership.core.change_specs(vec![change]).await?;
    drop(held);
    let unconfirmed = wait_for_acks(membership, &signed, wait).await?;
    let entry: Option<spec::SpecEntry> = signed.first().and_then(|signed| signed.entry().ok());
    let register = entry.map(|entry| api_spec(&entry)).ok_or_else(|| Problem::internal("no entry was signed"))?;
    Ok(RegisterResponse { register, unconfirmed })
}
