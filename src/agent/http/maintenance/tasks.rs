//! Waits until the tasks of drained nodes have moved, or cannot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_client::api::Problem;
use gossipd_core::record::NodeId;
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};
use gossipd_core::reserved::{STAYS_LABEL, TASK_LABEL, is_registered};
use tokio::time::Instant;

use super::endpoints::{Endpoints, endpoints_of};
use super::job::Job;
use super::words::first_names;
use crate::agent::endpoints::listing::{Selection, list};

/// Another node claims a task within seconds. If none has after this time, none can take it.
const CLAIM_TIME: Duration = Duration::from_secs(20);

/// The slots of a service that have been on the drained nodes. Its other replicas may fail for their own reasons.
struct Slots {
    names: BTreeSet<String>,
    /// The states of their tasks, and since when they have been so.
    states: BTreeSet<(EndpointName, EndpointState)>,
    since: Instant,
}

/// A task is named `SERVICE.SLOT.ID`.
fn slot(endpoint: &Endpoint) -> &str {
    let task = endpoint.task.as_deref().unwrap_or_default();
    task.rsplit_once('.').map_or(task, |(slot, _)| slot)
}

/// `must_empty`: `--wait-empty`.
pub(super) async fn wait(job: &mut Job, nodes: Vec<NodeId>, must_empty: bool) -> Result<(), Problem> {
    let mut services = BTreeMap::new();
    loop {
        let left = left_on(job, nodes.clone(), must_empty).await?;
        let (pinned, unpinned): (Endpoints, Endpoints) =
            left.clone().into_iter().partition(|(_, endpoint)| endpoint.labels.contains_key(STAYS_LABEL));
        let is_moving = !unpinned.is_empty() && (must_empty || may_move(job, &nodes, &unpinned, &mut services).await?);
        if is_moving && job.pause(&format!("tasks to move: {}", names(&unpinned))).await {
            continue;
        }

        if is_moving || must_empty && !left.is_empty() {
            let is_foreign = must_empty && unpinned.values().any(|endpoint| !endpoint.labels.contains_key(TASK_LABEL));
            let advice = if is_foreign { "; if no scheduler moves them, leave out --wait-empty" } else { "" };
            job.fail(format!(
                "drained, but {} endpoints are still enabled there: {}{advice}",
                left.len(),
                names(&left)
            ));
            return Ok(());
        }
        if !pinned.is_empty() {
            job.warnings.push(format!(
                "these tasks stay with their data: {}; 'gossipctl service volume move' takes a named volume to another node; \
                 for a folder, scale to 0, copy it, and name the new node in a constraint",
                names(&pinned)
            ));
        }
        if !unpinned.is_empty() {
            job.warnings.push(format!(
                "these tasks keep running, as no other node has taken them: {}; 'docker service ps SERVICE' tells why",
                names(&unpinned)
            ));
        }
        return Ok(());
    }
}

/// No scheduler moves a registered endpoint. A plain drain cannot tell whether one looks after the endpoints of other programs.
async fn left_on(job: &Job, mut nodes: Vec<NodeId>, must_empty: bool) -> Result<Endpoints, Problem> {
    let counts = move |(_, endpoint): &(EndpointName, Endpoint)| {
        let is_task =
            if must_empty { !is_registered(&endpoint.labels) } else { endpoint.labels.contains_key(TASK_LABEL) };
        is_task && endpoint.state == EndpointState::Enabled
    };
    job.query(move |node| {
        nodes.retain(|id| must_empty || node.owner_down_since_ms(*id).is_none());
        nodes.iter().flat_map(|id| endpoints_of(node.endpoints(), *id)).filter(counts).collect()
    })
    .await
}

/// Whether another node starts the successor of a task, or these slots have changed lately. A task that no node can take keeps running.
async fn may_move(
    job: &Job,
    nodes: &[NodeId],
    tasks: &Endpoints,
    services: &mut BTreeMap<String, Slots>,
) -> Result<bool, Problem> {
    let mut awaited = BTreeSet::new();
    for task in tasks.values() {
        let Some(service) = &task.service else { return Ok(true) };
        let new = || Slots { names: BTreeSet::new(), states: BTreeSet::new(), since: Instant::now() };
        services.entry(service.name.clone()).or_insert_with(new).names.insert(slot(task).to_owned());
        awaited.insert(service.name.clone());
    }

    let selection = Selection { services: awaited.iter().cloned().collect(), ..Selection::default() };
    let all = list(&job.membership, selection).await?.endpoints;
    let mut may_move = false;
    for (_, slots) in services.iter_mut().filter(|(name, _)| awaited.contains(*name)) {
        let of_slots = || all.iter().filter(|listed| slots.names.contains(slot(&listed.endpoint)));
        let is_starting = of_slots().any(|other| {
            !nodes.contains(&other.name.owner)
                && other.endpoint.state != EndpointState::Enabled
                && other.owner_down_since_ms.is_none()
        });
        let states = of_slots().map(|listed| (listed.name, listed.endpoint.state)).collect();
        if slots.states != states {
            (slots.states, slots.since) = (states, Instant::now());
        }
        may_move |= is_starting || slots.since.elapsed() < CLAIM_TIME;
    }
    Ok(may_move)
}

fn names(endpoints: &Endpoints) -> String {
    let name = |(name, endpoint): (&EndpointName, &Endpoint)| {
        let reason = endpoint.labels.get(STAYS_LABEL).map_or_else(String::new, |reason| format!(" ({reason})"));
        endpoint.task.clone().unwrap_or_else(|| name.id.to_string()) + &reason
    };
    first_names(endpoints.iter().map(name).collect::<BTreeSet<_>>())
}
