//! `/v1/cluster/settings` and the routes of autolock.

use std::time::Duration;

use axum::extract::State;
use gossipd_client::api::{ClusterSettings, DataKey, Problem, ProblemKind, SettingsRequest, UnlockKey, UnlockRequest};
use gossipd_core::node::{Member, SpecChange};
use gossipd_core::record::{Role, Status};

use super::extract::{Answer, App, Body, Json, MayWrite, uncancelled};
use super::nodes::wait_for_acks;
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::daemon::parse_cert_expiry;
use crate::agent::membership::Membership;
use crate::agent::security::autolock::LOCKED;
use crate::agent::security::settings::{self, Registers};

/// How long a change waits for the other nodes.
const WAIT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/cluster/settings", get(get_settings), post(change_settings)))
        .routes(routes!("/v1/cluster/unlock", post(unlock)))
        .routes(routes!("/v1/cluster/unlock-key", get(get_unlock_key)))
        .routes(routes!("/v1/cluster/unlock-key/rotate", post(rotate_unlock_key)))
        .routes(routes!("/v1/self/data-key", get(get_data_key)))
}

/// The settings of the cluster, and whether this node is locked.
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster/settings",
    responses((status = 200, description = "The settings.", body = ClusterSettings), openapi::OfMember)))]
async fn get_settings(State(daemon): App) -> Answer<ClusterSettings> {
    show(&*daemon.member()?).await.map(Json)
}

/// Change settings of the cluster. Managers only.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/settings", request_body = SettingsRequest,
    responses((status = 200, description = "The new settings.", body = ClusterSettings), openapi::OfCaRotation)))]
async fn change_settings(
    State(daemon): App,
    _: MayWrite,
    Body(request): Body<SettingsRequest>,
) -> Answer<ClusterSettings> {
    uncancelled(async move { change(&*daemon.member()?, request).await }).await
}

/// Unlock this manager.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/unlock", request_body = UnlockRequest,
    responses((status = 200, description = "This node is a manager again.", body = ClusterSettings), openapi::OfLeave)))]
async fn unlock(State(daemon): App, _: MayWrite, Body(request): Body<UnlockRequest>) -> Answer<ClusterSettings> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        settings::unlock(&membership.trust, &membership.core, &request.key).await?;
        show(membership).await
    })
    .await
}

/// The key that unlocks managers. Managers only.
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster/unlock-key",
    responses((status = 200, description = "The key.", body = UnlockKey), openapi::OfTokens)))]
async fn get_unlock_key(State(daemon): App, _: MayWrite) -> Answer<UnlockKey> {
    uncancelled(async move { key(&*daemon.member()?).await }).await
}

/// Replace the key that unlocks managers. Managers only.
#[cfg_attr(test, utoipa::path(post, path = "/v1/cluster/unlock-key/rotate",
    responses((status = 200, description = "The new key.", body = UnlockKey), openapi::OfTokens)))]
async fn rotate_unlock_key(State(daemon): App, _: MayWrite) -> Answer<UnlockKey> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        check_manager(membership)?;
        if !show(membership).await?.autolock {
            return Err(
                ProblemKind::Conflict.problem("there is no unlock key: 'gossipctl update --autolock' makes one")
            );
        }
        write(membership, settings::new_key(&membership.trust)?.into()).await?;
        key(membership).await
    })
    .await
}

/// A key with which programs of this manager seal their own data while autolock is on.
#[cfg_attr(test, utoipa::path(get, path = "/v1/self/data-key",
    responses((status = 200, description = "The key, or why there is none.", body = DataKey), openapi::OfTokens)))]
async fn get_data_key(State(daemon): App, _: MayWrite) -> Answer<DataKey> {
    Ok(Json(daemon.member()?.trust.data_key()))
}

async fn show(Membership { trust, core, .. }: &Membership) -> Result<ClusterSettings, Problem> {
    let mut shown = ClusterSettings::default();
    (shown.cert_expiry_s, shown.locked) = (trust.cert_expiry_s(), trust.is_locked());
    shown.autolock = core.query(Registers::of).await?.key_id().is_some();
    Ok(shown)
}

fn check_manager(Membership { trust, .. }: &Membership) -> Result<(), Problem> {
    let reason = if trust.is_locked() { LOCKED } else { "this node is a worker: run the command on a manager" };
    if trust.role() == Role::Manager { Ok(()) } else { Err(ProblemKind::NotManager.problem(reason)) }
}

/// Writes registers, and applies them to this node.
async fn write(membership: &Membership, changes: Vec<SpecChange>) -> Result<(), Problem> {
    let signed = membership.core.change_specs(changes).await?;
    settings::follow(&membership.trust, &membership.core).await?;
    wait_for_acks(membership, &signed, Some(WAIT)).await.map(drop)
}

async fn change(membership: &Membership, request: SettingsRequest) -> Result<ClusterSettings, Problem> {
    let validity = request.cert_expiry.as_deref().map(parse_cert_expiry).transpose()?;
    check_manager(membership)?;
    let before = show(membership).await?;
    let validity = validity.filter(|validity| Some(validity.as_secs()) != before.cert_expiry_s);
    let autolock = request.autolock.filter(|autolock| *autolock != before.autolock);
    let mut changes = Vec::from_iter(validity.map(settings::cert_expiry_change));
    match autolock {
        Some(true) => changes.extend(settings::new_key(&membership.trust)?),
        Some(false) => changes.push(settings::autolock_off()),
        None => {}
    }
    if !changes.is_empty() {
        write(membership, changes).await?;
    }
    show(membership).await
}

async fn key(membership: &Membership) -> Result<UnlockKey, Problem> {
    check_manager(membership)?;
    let Membership { trust, core, .. } = membership;
    settings::follow(trust, core).await?;
    let (registers, members) = core.query(|node| (Registers::of(node), node.members())).await?;
    let (mut shown, key) = (UnlockKey::default(), trust.unlock_key());
    if registers.key_id().is_some_and(|id| key.as_ref().is_none_or(|key| key.id() != id)) {
        return Err(ProblemKind::Conflict.problem("this manager does not have the unlock key yet: ask another manager"));
    }
    let is_away = |member: &&Member| {
        member.role() == Some(Role::Manager) && member.status == Status::Down || registers.is_locked(member)
    };
    shown.away = members.iter().filter(is_away).map(|member| member.swim.identity.id).collect();
    shown.key = key.map(|key| key.text());
    Ok(shown)
}
