//! `gossipctl node drain` and `node activate`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;

use super::update::ReasonArgs;
use crate::api::{MaintenanceAction, MaintenanceRequest};
use crate::complete;
use crate::maintenance::PatienceArgs;
use crate::options::wait;
use crate::output::{Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  Drain a node for a kernel update, and bring it back:
    gossipctl node drain --reason 'kernel update' swarm2
    gossipctl node activate swarm2

  Delete a machine only if no task stays there with its data:
    gossipctl node drain --wait-empty swarm2 && delete-machine swarm2

The command first waits for its turn, so that half of each registered service's nodes keep serving, and each tag that another node has too.
It returns when no node or proxy uses the endpoints any more, and the tasks that can move have moved.";

/// Arguments of `node drain`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DrainArgs {
    /// Also wait for the tasks of your own scheduler, and fail if a task stays on the nodes
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with = "detach")]
    wait_empty: Option<Option<Duration>>,
    /// Do not wait for a turn, even if that causes an outage
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    common: AvailabilityArgs,
}

/// Arguments of `node drain` and `node activate`.
#[derive(Debug, Args)]
pub(crate) struct AvailabilityArgs {
    #[command(flatten)]
    why: ReasonArgs,
    #[command(flatten)]
    patience: PatienceArgs,
    /// Nodes, by id, unique prefix of an id, host name, or 'self'
    #[arg(required = true, value_name = "NODE", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCandidates::new(complete::nodes))]
    nodes: Vec<String>,
}

fn request(action: MaintenanceAction, nodes: Vec<String>, why: ReasonArgs) -> MaintenanceRequest {
    MaintenanceRequest { nodes, reason: why.reason, deadline: why.deadline, ..MaintenanceRequest::new(action) }
}

/// Runs `node drain`.
pub(super) async fn drain(socket: &Path, args: DrainArgs) -> Result<Outcome, Failure> {
    let DrainArgs { wait_empty, force, common: AvailabilityArgs { why, patience, nodes } } = args;
    let request =
        MaintenanceRequest { force, wait_empty: wait_empty.is_some(), ..request(MaintenanceAction::Drain, nodes, why) };
    patience.run(socket, request, wait_empty.flatten()).await
}

/// Runs `node activate`.
pub(super) async fn activate(socket: &Path, args: AvailabilityArgs) -> Result<Outcome, Failure> {
    let AvailabilityArgs { why, patience, nodes } = args;
    patience.run(socket, request(MaintenanceAction::Activate, nodes, why), None).await
}
