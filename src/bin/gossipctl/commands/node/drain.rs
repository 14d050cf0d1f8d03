//! `gossipctl node drain`: waits for a turn, drains nodes, and waits until their traffic and their tasks have gone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use gossipd_core::reserved::{TASK_LABEL, is_registered};
use tokio::time::Instant;

use super::availability::{AvailabilityArgs, Targets};
use super::update::unserved_warning;
use crate::api::{Endpoint, EndpointFilter, STAYS_LABEL};
use crate::client::{Client, ClientError};
use crate::maintenance::confirm::{self, Subject};
use crate::maintenance::notes::endpoints_on;
use crate::maintenance::patience::{LONG, Patience};
use crate::maintenance::{Leaving, turn};
use crate::names::{NAMED_MAX, first_names};
use crate::options::wait;
use crate::output::{Exit, Failure, Outcome};
use crate::record::network::{EndpointId, EndpointState};
use crate::record::{Availability, NodeId, Role};

/// Another node claims a task within seconds. If none has after this time, none can take it.
const CLAIM_TIME: Duration = Duration::from_secs(20);

const EXAMPLES: &str = "\
Examples:
  Drain a node for a kernel update, and bring it back:
    gossipctl node drain --reason 'kernel update' swarm2
    gossipctl node activate swarm2

  Delete a machine only if no task stays there with its data:
    gossipctl node drain --wait-empty swarm2 && delete-machine swarm2

The command first waits for its turn if it would take the last usable endpoint of a registered service that another node has, too.
It returns when no node or proxy uses the endpoints any more, and the tasks that can move have moved.";

/// Arguments of `node drain`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DrainArgs {
    /// Also wait for the tasks of your own scheduler, and fail if a task stays on the nodes
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with = "detach")]
    wait_empty: Option<Option<Duration>>,
    /// Do not wait for a turn, even if a service loses its last usable endpoint
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    common: AvailabilityArgs,
}

/// Runs `node drain`.
pub(super) async fn run(socket: &Path, args: DrainArgs) -> Result<Outcome, Failure> {
    let DrainArgs { wait_empty, force, common } = args;
    let mut patience = common.start(wait_empty.flatten())?;
    let client = Client::connect(socket).await?;
    let mut outcome = Outcome::default();
    let mut targets = Targets::find(&client, &common, &mut outcome).await?;
    if targets.ids().is_empty() {
        return Ok(outcome);
    }

    // A worker is refused for other nodes, and need not wait for that.
    let me = client.member("self").await?;
    let allowed = targets.ids().into_iter().filter(|id| *id == me.id || me.role == Some(Role::Manager));
    let present = endpoints_on(&client, &targets.filter()).await?;
    let mut turn = turn::take(&client, &Leaving::Nodes(allowed.collect()), &present, force, &mut patience).await?;
    patience.after_change(LONG);

    let is_known = targets.set(&client, &common, Availability::Drain, &mut patience, &mut outcome).await?;
    if !targets.ids().is_empty() {
        outcome.warnings.extend(unserved_warning(&client, &targets.ids()).await.into_iter().chain(turn.tag_warning()));
    }
    if common.patience.detach || !is_known {
        return Ok(outcome);
    }
    turn.end(&client).await;
    if targets.ids().is_empty() {
        return Ok(outcome);
    }

    let mut tasks =
        Tasks { client: &client, nodes: targets.filter(), must_empty: wait_empty.is_some(), seen: BTreeMap::new() };
    if let Err(error) = tasks.wait(&mut patience, &mut outcome).await {
        outcome.record(error)?;
    }
    // After the tasks, so that the mesh of each node has followed them.
    let late = confirm::wait(&client, &Subject::of_services(&present), &mut patience).await;
    outcome.failures.extend(late.map(|message| Failure::new(Exit::Failed, message)));
    Ok(outcome)
}

/// The states of a service's tasks, and since when they have been so.
type Seen = (BTreeSet<(NodeId, EndpointId, EndpointState)>, Instant);

/// The tasks on the drained nodes.
struct Tasks<'a> {
    client: &'a Client,
    nodes: String,
    /// `--wait-empty`.
    must_empty: bool,
    seen: BTreeMap<String, Seen>,
}

impl Tasks<'_> {
    async fn wait(&mut self, patience: &mut Patience, outcome: &mut Outcome) -> Result<(), ClientError> {
        loop {
            let mut left = endpoints_on(self.client, &self.nodes).await?;
            left.retain(|endpoint| self.counts(endpoint));
            let unpinned = left.iter().filter(|endpoint| !endpoint.labels.contains_key(STAYS_LABEL));
            let mut is_moving = false;
            for endpoint in unpinned.clone() {
                is_moving |= self.must_empty || self.may_move(endpoint).await?;
            }
            if is_moving && patience.pause(&format!("tasks to move: {}", names(unpinned.clone()))).await {
                continue;
            }

            if is_moving || self.must_empty && !left.is_empty() {
                outcome.failures.push(self.failure(&left));
                return Ok(());
            }
            let pinned = names(left.iter().filter(|endpoint| endpoint.labels.contains_key(STAYS_LABEL)));
            if !pinned.is_empty() {
                outcome.warnings.push(format!(
                    "these tasks stay with their data: {pinned}; 'gossipctl service volume move' takes a named volume to another node; \
                     for a folder, scale to 0, copy it, and name the new node in a constraint"
                ));
            }
            if unpinned.clone().next().is_some() {
                outcome.warnings.push(format!(
                    "these tasks keep running, as no other node has taken them: {}; 'docker service ps SERVICE' tells why",
                    names(unpinned)
                ));
            }
            return Ok(());
        }
    }

    /// No scheduler moves a registered endpoint. A plain drain cannot tell whether one looks after the endpoints of other programs.
    fn counts(&self, endpoint: &Endpoint) -> bool {
        let is_task = if self.must_empty {
            !is_registered(&endpoint.labels)
        } else {
            endpoint.labels.contains_key(TASK_LABEL) && endpoint.owner_down_since.is_none()
        };
        is_task && endpoint.state == EndpointState::Enabled
    }

    /// Whether another node starts a task of this service, or its tasks have changed lately. A task that no node can take keeps running.
    async fn may_move(&mut self, task: &Endpoint) -> Result<bool, ClientError> {
        let Some(service) = &task.service else { return Ok(true) };
        let filter = EndpointFilter { service: Some(service.name.clone()), ..EndpointFilter::default() };
        let all = self.client.endpoints(&filter).await?.endpoints;
        let is_starting = all.iter().any(|other| {
            other.node != task.node && other.state != EndpointState::Enabled && other.owner_down_since.is_none()
        });

        let states: BTreeSet<_> = all.iter().map(|other| (other.node, other.id, other.state)).collect();
        let seen = self.seen.entry(service.name.clone()).or_insert_with(|| (states.clone(), Instant::now()));
        if seen.0 != states {
            *seen = (states, Instant::now());
        }
        Ok(is_starting || seen.1.elapsed() < CLAIM_TIME)
    }

    fn failure(&self, left: &[Endpoint]) -> Failure {
        let mut message =
            format!("drained, but {} endpoints are still enabled there: {}", left.len(), names(left.iter()));
        let is_foreign =
            |endpoint: &Endpoint| ![STAYS_LABEL, TASK_LABEL].iter().any(|key| endpoint.labels.contains_key(*key));
        if self.must_empty && left.iter().any(is_foreign) {
            message.push_str("; if no scheduler moves them, leave out --wait-empty");
        }
        Failure::new(Exit::Failed, message)
    }
}

fn names<'a>(endpoints: impl Iterator<Item = &'a Endpoint>) -> String {
    let name = |endpoint: &Endpoint| {
        let reason = endpoint.labels.get(STAYS_LABEL).map_or_else(String::new, |reason| format!(" ({reason})"));
        endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string()) + &reason
    };
    first_names(&endpoints.map(name).collect::<Vec<_>>(), NAMED_MAX)
}
