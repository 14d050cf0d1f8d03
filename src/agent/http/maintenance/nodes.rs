//! `drain` and `activate`.
//!
//! A drained node keeps a note for each registered endpoint that was usable, and removes it when that endpoint is back.

use gossipd_client::api::{MaintenanceRequest, Problem};
use gossipd_core::driver::turn::Leaving;
use gossipd_core::node::{Node, SpecChange};
use gossipd_core::record::network::EndpointState;
use gossipd_core::record::spec::{self, SpecValue};
use gossipd_core::record::{Availability, NodeId, Role, Status};
use gossipd_core::reserved::{NoteReason, is_replaced};
use gossipd_core::wire::signed_spec::SignedSpec;

use super::confirm::{self, Subject, node_names};
use super::endpoints::{Endpoints, endpoints_of, notes_of};
use super::job::{Job, LONG};
use super::words::{self, why_out};
use super::{tasks, turn};
use crate::agent::http::members::find;
use crate::agent::http::nodes::{ack_target, acks_unknown, change_specs, check_unlocked, parse_deadline};

/// A node as it was typed, and its id.
type Target = (String, NodeId);

/// If a name fails, the request goes on with the others.
async fn find_targets(job: &mut Job, request: &MaintenanceRequest) -> Result<Vec<Target>, Problem> {
    let mut targets = Vec::new();
    for name in &request.nodes {
        match find(job.membership.candidates(name).await?, name) {
            Ok(member) => targets.push((name.clone(), member.id)),
            Err(problem) => job.problems.push(problem),
        }
    }
    Ok(targets)
}

/// Sets the availability, and keeps the nodes that have got it.
async fn set(
    job: &mut Job,
    targets: &mut Vec<Target>,
    availability: Availability,
    request: &MaintenanceRequest,
) -> Result<Vec<SignedSpec>, Problem> {
    let deadline_ms = request.deadline.as_deref().map(parse_deadline).transpose()?;
    let mut signed = Vec::new();
    for (name, id) in std::mem::take(targets) {
        let value = SpecValue::Availability(availability);
        let change =
            SpecChange { subject: spec::Subject::Node(id), value, reason: request.reason.clone(), deadline_ms };
        let changed = async {
            if id != job.membership.trust.me {
                check_unlocked(&job.membership)?;
            }
            change_specs(&job.membership, vec![change]).await
        };
        match changed.await {
            Ok(made) => {
                signed.extend(made);
                targets.push((name, id));
            }
            Err(problem) => job.problems.push(problem),
        }
    }
    Ok(signed)
}

/// Waits until all nodes have the availabilities. Returns `false` if one has not confirmed.
async fn await_acks(job: &mut Job, targets: &[Target], signed: &[SignedSpec]) -> Result<bool, Problem> {
    job.tell("all nodes to store the change");
    let late = confirm::ask(job, ack_target(signed), job.for_question()).await.map_err(acks_unknown)?;
    // Another manager may have superseded them meanwhile.
    job.membership.core.check_in_force(signed).await?;

    // A node that cannot store follows the change in memory, and a full disk is a common reason for a drain.
    let is_full =
        |node: &Node, id| node.member(id).and_then(|member| member.meta).is_some_and(|meta| *meta.cannot_store);
    let (full, late): (Vec<_>, Vec<_>) =
        job.query(move |node| late.into_iter().partition(|id| is_full(node, *id))).await?;
    let names = words::first_names(names(targets));
    if !full.is_empty() {
        let full = node_names(job, full).await?;
        job.warnings.push(format!(
            "these nodes cannot write to their disks, so they have not confirmed the change of {names}: {full}"
        ));
    }
    if late.is_empty() {
        return Ok(true);
    }
    let late = node_names(job, late).await?;
    job.fail(format!("the change of {names} is in force, but these nodes have not confirmed it yet: {late}"));
    Ok(false)
}

fn names(targets: &[Target]) -> Vec<String> {
    targets.iter().map(|(name, _)| name.clone()).collect()
}

pub(super) async fn drain(job: &mut Job, request: &MaintenanceRequest) -> Result<(), Problem> {
    let mut targets = find_targets(job, request).await?;
    // A worker is refused for other nodes, and need not wait for that.
    let me = job.membership.trust.me;
    let is_manager = job.query(move |node| node.member(me).and_then(|own| own.role()) == Some(Role::Manager)).await?;
    let allowed = targets.iter().map(|(_, id)| *id).filter(|id| *id == me || is_manager).collect();
    let Some(mut turn) = turn::take(job, Leaving::Nodes(allowed), request).await? else { return Ok(()) };

    // The tasks may be gone a moment after the change.
    let ids: Vec<_> = targets.iter().map(|(_, id)| *id).collect();
    let present: Endpoints =
        job.query(move |node| ids.iter().flat_map(|id| endpoints_of(node.endpoints(), *id)).collect()).await?;
    let signed = set(job, &mut targets, Availability::Drain, request).await?;
    if targets.is_empty() {
        turn.end().await;
        return Ok(());
    }
    job.warnings.extend(words::warnings(&turn.losses, true));
    job.changed(names(&targets), LONG);
    if request.detach || !await_acks(job, &targets, &signed).await? {
        return Ok(());
    }
    turn.end().await;

    tasks::wait(job, targets.iter().map(|(_, id)| *id).collect(), request.wait_empty).await?;
    // After the tasks, so that the mesh of each node has followed them.
    let mut subject = Subject::of(&present);
    subject.tables.clear();
    match confirm::wait(job, &subject).await {
        Some(late) => job.fail(late),
        None => confirm::wait_for_readers(job, &subject).await,
    }
    Ok(())
}

pub(super) async fn activate(job: &mut Job, request: &MaintenanceRequest) -> Result<(), Problem> {
    let mut targets = find_targets(job, request).await?;
    let signed = set(job, &mut targets, Availability::Active, request).await?;
    job.changed(names(&targets), LONG);
    if targets.is_empty() || request.detach || !await_acks(job, &targets, &signed).await? {
        return Ok(());
    }

    let mut returned = Endpoints::new();
    for (name, id) in targets {
        loop {
            let shown = name.clone();
            let Missing { what, why, remedy } = match job.query(move |node| back(node, &shown, id)).await? {
                Ok(endpoints) => break returned.extend(endpoints),
                Err(missing) => missing,
            };
            if !job.pause(&format!("{what} to be back: {why}")).await {
                break job.fail(format!("activated, but {what} is not back after {}: {why}; {remedy}", job.limit()));
            }
        }
    }
    if !job.problems.is_empty() {
        return Ok(());
    }

    match confirm::wait(job, &Subject::of(returned.iter().filter(|(_, endpoint)| endpoint.service.is_some()))).await {
        Some(late) if request.wait_applied => job.fail(late),
        late => job.warnings.extend(late),
    }
    Ok(())
}

/// What is not back yet.
struct Missing {
    what: String,
    why: String,
    remedy: String,
}

/// Returns the endpoints of a node that is back with its services, or has left.
fn back(node: &Node, name: &str, id: NodeId) -> Result<Endpoints, Missing> {
    let Some(member) = node.member(id).filter(|member| member.status != Status::Left) else {
        return Ok(Endpoints::new());
    };
    let endpoints = endpoints_of(node.endpoints(), id);
    let why = match member.status {
        _ if member.is_shutting_down() => "it shuts down".to_owned(),
        Status::Ready if node.owner_down_since_ms(id).is_some() => "its endpoints have not arrived".to_owned(),
        Status::Ready => return missing_service(name, &endpoints).map_or(Ok(endpoints), Err),
        status => format!("it is {status}"),
    };
    let remedy = "to activate a node without waiting for it, add --detach".to_owned();
    Err(Missing { what: format!("node {name}"), why, remedy })
}

fn missing_service(node: &str, endpoints: &Endpoints) -> Option<Missing> {
    let mut noted = notes_of(endpoints).into_iter().filter(|(_, note)| note.reason == NoteReason::Drain);
    noted.find_map(|(name, note)| {
        let endpoint = endpoints.get(&name);
        if endpoint.is_some_and(|it| it.state == EndpointState::Disabled || is_replaced(it, endpoints.values())) {
            return None;
        }
        let service = note.service;
        Some(Missing {
            what: format!("{service} on {node}"),
            why: why_out(endpoint).to_owned(),
            remedy: format!(
                "repair its server, and it takes traffic by itself; to give it up, run 'gossipctl endpoint rm --service {service}' there"
            ),
        })
    })
}
