//! `gossipctl node`: shows nodes, and changes what operators decide about them.

mod availability;
mod inspect;
mod rm;
mod update;

use std::path::Path;

use clap::Subcommand;

use super::members::{self, MembersArgs};
use crate::output::{Failure, Outcome};

/// Commands of `gossipctl node`.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes in the cluster, like 'gossipctl members'
    #[command(visible_alias = "list")]
    Ls(MembersArgs),
    /// Display detailed information on one or more nodes
    Inspect(inspect::InspectArgs),
    /// Update the availability, role or labels of one or more nodes
    Update(update::UpdateArgs),
    /// Drain one or more nodes, and wait until their traffic and their tasks have gone
    Drain(availability::DrainArgs),
    /// Pause one or more nodes: they keep their tasks and take no new ones
    Pause(update::NodesArgs),
    /// Activate one or more nodes, and wait until they and their registered services are back
    Activate(availability::AvailabilityArgs),
    /// Promote one or more nodes to manager, and wait until they are
    Promote(update::NodesArgs),
    /// Demote one or more managers to worker, and rotate the CA, as they have held its key. The last manager that has the
    /// data of a secret is refused
    Demote(update::NodesArgs),
    /// Remove one or more nodes from the cluster permanently. Rotates the CA if one is a manager, as it has held the
    /// CA's key
    #[command(visible_alias = "remove")]
    Rm(rm::RmArgs),
}

/// Runs a `node` command.
pub(crate) async fn run(socket: &Path, command: NodeCommand) -> Result<Outcome, Failure> {
    match command {
        NodeCommand::Ls(args) => members::run(socket, &args).await,
        NodeCommand::Inspect(args) => inspect::run(socket, &args).await,
        NodeCommand::Update(args) => update::run(socket, args).await,
        NodeCommand::Drain(args) => availability::drain(socket, args).await,
        NodeCommand::Pause(args) => update::pause(socket, args).await,
        NodeCommand::Activate(args) => availability::activate(socket, args).await,
        NodeCommand::Promote(args) => update::promote(socket, args).await,
        NodeCommand::Demote(args) => update::demote(socket, args).await,
        NodeCommand::Rm(args) => rm::run(socket, args).await,
    }
}
