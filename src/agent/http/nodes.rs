//! Changes to nodes by operators, as spec entries: availability, role, labels, removal.

use std::time::{Duration, SystemTime};

use axum::extract::State;
use gossipd_client::api::{
    Member, Problem, ProblemCause, ProblemKind, RemoveRequest, RemoveResponse, Specs, UpdateRequest, UpdateResponse,
    parse_time,
};
use gossipd_core::driver::rotates_with_demotion;
use gossipd_core::node::{self as core_node, SpecChange};
use gossipd_core::record::spec::{SpecValue, Subject};
use gossipd_core::record::{NodeId, Role, Status};
use gossipd_core::wire::signed_spec::{SignedSpec, SpecVersion};
use tokio::time::timeout;

use super::extract::{Answer, App, Body, Json, MayWrite, Reference, parse_wait, uncancelled};
use super::members::{find, find_to_remove, is_gone};
use super::routes::{Routes, routes};
use super::unlisted;
use crate::agent::convert::api_spec;
use crate::agent::daemon::Daemon;
use crate::agent::hiding::Sight;
use crate::agent::membership::Membership;
use crate::agent::programs::services_data::check_handover;
use crate::agent::protocol_task::messages::AckTarget;
use crate::agent::security::admissions;
use crate::agent::security::autolock::LOCKED;
use crate::agent::security::ca_rotation::new_ca;
use crate::agent::security::join::sync_managers;
use crate::agent::security::token_rotation::NewToken;
use crate::agent::time::unix_ms;

#[cfg(test)]
use super::openapi;

/// Longest host name in the reason for a CA rotation, in bytes. A longer one is replaced by the node id.
const NAME_BYTES_MAX: usize = 64;
/// How long a removal waits while its node is suspect. All profiles decide sooner, unless the node has announced a restart.
const VERDICT_DEADLINE: Duration = Duration::from_secs(20);

/// A node to demote or to remove.
pub(super) struct Target {
    pub id: NodeId,
    pub hostname: Option<String>,
    pub role: Option<Role>,
    pub is_self: bool,
}

impl Target {
    fn of(member: &Member) -> Self {
        Self { id: member.id, hostname: member.hostname.clone(), role: member.role, is_self: member.is_self }
    }
}

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/specs", get(list_specs)))
        .routes(routes!("/v1/members/{reference}/update", post(update_member)))
        .routes(routes!("/v1/members/{reference}/remove", post(remove_member)))
}

/// All spec entries in force.
#[cfg_attr(test, utoipa::path(get, path = "/v1/specs",
    responses((status = 200, description = "The spec entries.", body = Specs), openapi::OfMember)))]
async fn list_specs(State(daemon): App, sight: Sight) -> Answer<Specs> {
    let membership = daemon.member()?;
    let (revision, specs) = membership.core.query(|node| (node.revision(), node.specs())).await?;
    let mut public = sight.registers(specs.iter()).await?;
    Ok(Json(Specs { revision, specs: specs.iter().map(|spec| public.apply(api_spec(spec))).collect() }))
}

/// Change the spec of a node: availability, role, labels. All changes or none.
#[cfg_attr(test, utoipa::path(post, path = "/v1/members/{reference}/update", params(("reference" = String, Path, example = "self")),
    request_body = UpdateRequest, responses((status = 200, description = "Changed.", body = UpdateResponse), openapi::OfSpec)))]
async fn update_member(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(request): Body<UpdateRequest>,
) -> Answer<UpdateResponse> {
    uncancelled(async move { update(&*daemon.member()?, &reference, request).await }).await
}

/// Remove a node from the cluster for ever.
#[cfg_attr(test, utoipa::path(post, path = "/v1/members/{reference}/remove", params(("reference" = String, Path, example = "self")),
    request_body = RemoveRequest, responses((status = 200, description = "Removed.", body = RemoveResponse), openapi::OfSpec)))]
async fn remove_member(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(request): Body<RemoveRequest>,
) -> Answer<RemoveResponse> {
    if !request.force {
        let membership = daemon.member()?;
        // A client that gives up during this wait has removed nothing.
        tokio::select! {
            _ = timeout(VERDICT_DEADLINE, await_verdict(&membership, &reference)) => {}
            () = daemon.stopping() => {}
        }
    }
    uncancelled(async move { remove(&daemon, &reference, request).await }).await
}

async fn update(membership: &Membership, reference: &str, request: UpdateRequest) -> Result<UpdateResponse, Problem> {
    let UpdateRequest { availability, role, labels_add, labels_rm, reason, deadline, wait } = request;
    let listed = find(membership.candidates(reference).await?, reference)?;
    let node = listed.id;
    let wait = parse_wait(wait.as_deref())?;
    let deadline_ms = deadline.as_deref().map(parse_deadline).transpose()?;
    if let Some(key) = labels_rm.iter().find(|key| labels_add.contains_key(*key)) {
        return Err(ProblemKind::BadRequest.problem(format!("label {key} is to be both set and removed")));
    }
    let values: Vec<_> = availability
        .map(SpecValue::Availability)
        .into_iter()
        .chain(role.map(SpecValue::Role))
        .chain(labels_add.into_iter().map(|(key, value)| SpecValue::Label(key, Some(value))))
        .chain(labels_rm.into_iter().map(|key| SpecValue::Label(key, None)))
        .collect();
    if values.is_empty() {
        return Err(
            ProblemKind::BadRequest.problem("nothing to change: give availability, role, labels_add or labels_rm")
        );
    }
    if role.is_some() || !listed.is_self {
        check_unlocked(membership)?;
    }
    let change = |value| SpecChange { subject: Subject::Node(node), value, reason: reason.clone(), deadline_ms };
    let changes = values.into_iter().map(change).collect();
    let (signed, rotates_ca) = if role == Some(Role::Worker) {
        let otherwise = if is_gone(&listed) {
            "If the node is gone for good, remove it with 'gossipctl node rm NODE'"
        } else {
            "The node stays a manager"
        };
        let _handover = check_handover(membership, node, otherwise).await?;
        change_and_rotate_ca(membership, &Target::of(&listed), changes, "demoted").await?
    } else {
        (change_specs(membership, changes).await?, false)
    };
    let unconfirmed = wait_for_acks(membership, &signed, wait).await?;
    let member = find(membership.members().await?.members, &node.to_string())?;
    Ok(UpdateResponse { member, changes_ca: rotates_ca, unconfirmed })
}

/// Refuses a locked manager, which other checks would call a worker.
pub(super) fn check_unlocked(membership: &Membership) -> Result<(), Problem> {
    if membership.trust.is_locked() {
        Err(ProblemKind::NotManager.problem(LOCKED).with_cause(ProblemCause::Locked))
    } else {
        Ok(())
    }
}

/// A locked manager may make the changes of a worker. For other changes, it is told to unlock.
pub(super) async fn change_specs(
    membership: &Membership,
    changes: Vec<SpecChange>,
) -> Result<Vec<SignedSpec>, Problem> {
    let changed = membership.core.change_specs(changes).await.map_err(Problem::from);
    if changed.as_ref().is_err_and(|problem| problem.known_kind() == Some(ProblemKind::NotManager)) {
        check_unlocked(membership)?;
    }
    changed
}

/// Demotes or removes a node with `changes`. If the node is a manager, its machine has had the CA's key, so a CA
/// rotation starts with the same write to the disk. Returns whether it did.
///
/// That write also replaces the join tokens. The rotation would do so only once all members have followed it.
async fn change_and_rotate_ca(
    membership: &Membership,
    node: &Target,
    mut changes: Vec<SpecChange>,
    action: &str,
) -> Result<(Vec<SignedSpec>, bool), Problem> {
    let trust = &membership.trust;
    let rotates_ca = rotates_with_demotion(trust.role(), node.role, node.is_self);
    let held = trust.ca_change_lock.lock().await;
    if !rotates_ca {
        return Ok((change_specs(membership, changes).await?, false));
    }

    let name = node.hostname.as_ref().filter(|name| name.len() <= NAME_BYTES_MAX);
    let reason = format!("manager {} was {action}", name.unwrap_or(&node.id.to_string()));
    changes.push(new_ca(trust, &membership.core, Some(node.id), Some(reason)).await?);
    let tokens = NewToken::successors(trust, &membership.core).await?;
    changes.extend(tokens.iter().map(NewToken::change));
    let signed = change_specs(membership, changes).await?;
    drop(held);

    admissions::sign(trust, &membership.core).await;
    for token in tokens {
        token.store(trust, &signed).await?;
    }
    sync_managers(trust, &membership.core).await;
    Ok((signed, true))
}

/// Waits while the node to remove is suspect. A late node answers meanwhile, and a vanished node is down.
async fn await_verdict(membership: &Membership, reference: &str) -> Result<(), Problem> {
    let mut seen = membership.core.progress().changes;
    let listed = membership.members().await?.members;
    let candidates = match find_to_remove(listed.clone(), reference) {
        Ok(member) => vec![member.id],
        // The successor of a machine may have its name already.
        Err(_) => listed
            .iter()
            .filter(|member| member.hostname.as_deref() == Some(reference))
            .map(|member| member.id)
            .collect(),
    };

    for id in candidates {
        let is_suspect =
            move |node: &core_node::Node| node.member(id).is_some_and(|member| member.status == Status::Suspect);
        while membership.core.query(is_suspect).await? {
            seen = membership.core.wait(|progress| progress.changes != seen).await?.changes;
        }
    }
    Ok(())
}

/// Refuses the removal of this node, and without `force` that of a member that may still run.
fn check_removal(member: &Member, force: bool) -> Result<(), Problem> {
    let Member { id, hostname, is_self, .. } = member;
    let name = hostname.as_ref().map_or_else(|| id.to_string(), |hostname| format!("{hostname} ({id})"));
    if *is_self {
        return Err(ProblemKind::Conflict
            .problem(format!("{name} is this node: use 'gossipctl leave' here, or remove it on another manager")));
    }
    if !force && member.status == Status::Suspect {
        return Err(ProblemKind::Conflict.problem(format!(
            "node {name} is not down and cannot be removed: it is suspect, and may only be late; try again when it is down. With --force it is expelled for ever, and can only join again as a new node, with a token"
        )));
    }
    if !force && !is_gone(member) {
        return Err(ProblemKind::Conflict.problem(format!(
            "node {name} is not down and cannot be removed: run 'gossipctl leave' on it first. With --force this live node is expelled for ever, and can only join again as a new node, with a token"
        )));
    }
    Ok(())
}

async fn remove(daemon: &Daemon, reference: &str, request: RemoveRequest) -> Result<RemoveResponse, Problem> {
    let RemoveRequest { force, reason, wait } = request;
    let wait = parse_wait(wait.as_deref())?;
    let membership = &*daemon.member()?;
    let listed = membership.members().await?.members;
    let target = match find_to_remove(listed.clone(), reference) {
        Ok(member) => {
            check_removal(&member, force)?;
            Target::of(&member)
        }
        Err(problem) => unlisted::find(daemon, reference).await?.ok_or(problem)?,
    };

    let (id, hostname) = (target.id, &target.hostname);
    let change = SpecChange { subject: Subject::Node(id), value: SpecValue::Removed, reason, deadline_ms: None };
    let (signed, changes_ca) = change_and_rotate_ca(membership, &target, vec![change], "removed").await?;
    let unconfirmed = wait_for_acks(membership, &signed, wait).await?;
    let has_its_name = |other: &&Member| other.id != id && hostname.is_some() && other.hostname == *hostname;
    let same_name = listed.iter().filter(has_its_name).map(|other| other.id).collect();
    Ok(RemoveResponse { node_id: id, hostname: hostname.clone(), same_name, changes_ca, unconfirmed })
}

/// Waits until all members have acknowledged the entries. Returns those that have not; none without a `wait`.
pub(super) async fn wait_for_acks(
    membership: &Membership,
    signed: &[SignedSpec],
    wait: Option<Duration>,
) -> Result<Vec<NodeId>, Problem> {
    let Some(wait) = wait else { return Ok(Vec::new()) };
    let acks = membership.core.wait_for_acks(ack_target(signed), wait).await.map_err(acks_unknown)?;
    // Another manager may have superseded them meanwhile.
    membership.core.check_in_force(signed).await?;
    Ok(acks.unconfirmed)
}

pub(super) fn ack_target(signed: &[SignedSpec]) -> AckTarget {
    let versions = signed.iter().filter_map(|signed| {
        let spec = signed.entry().ok()?;
        Some(SpecVersion { slot: signed.slot()?, timestamp: spec.timestamp, ca: 0 })
    });
    AckTarget::Specs(versions.collect())
}

/// The problem when a change succeeded, and the wait for acknowledgements failed.
pub(super) fn acks_unknown(error: impl Into<Problem>) -> Problem {
    let problem = error.into();
    let detail = format!("the change is in force, but it is unknown which nodes have it: {}", problem.detail);
    Problem { detail, ..problem }
}

pub(super) fn parse_deadline(text: &str) -> Result<u64, Problem> {
    let after = humantime::parse_duration(text).ok().and_then(|after| SystemTime::now().checked_add(after));
    let at = after.or_else(|| parse_time(text));
    at.map(unix_ms).ok_or_else(|| {
        ProblemKind::BadRequest.problem(format!(
            "deadline {text:?}: expected a duration such as 10m, or a time such as 2026-03-13T14:11:26Z"
        ))
    })
}
