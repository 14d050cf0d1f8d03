//! `gossipctl endpoint`: lists endpoints, and changes those of this node.

mod add;
mod change;
mod inspect;
mod ls;
mod retire;
mod set;

use std::path::Path;

use clap::Subcommand;

use crate::client::EndpointAction;
use crate::output::{Failure, Outcome};

/// Commands of `gossipctl endpoint`.
#[derive(Debug, Subcommand)]
pub(crate) enum EndpointCommand {
    /// List endpoints in the networks that this node is attached to
    #[command(visible_alias = "list")]
    Ls(ls::LsArgs),
    /// Register a service of this machine
    Add(add::AddArgs),
    /// Create or update endpoints of this node, with all details
    Set(set::SetArgs),
    /// Disable one or more endpoints of this node: they take no traffic
    Disable(change::ChangeArgs),
    /// Enable one or more endpoints of this node: they take traffic
    Enable(change::ChangeArgs),
    /// Remove one or more endpoints of this node
    #[command(visible_alias = "remove")]
    Rm(change::ChangeArgs),
    /// Display detailed information on one or more endpoints
    Inspect(inspect::InspectArgs),
}

/// Runs an `endpoint` command.
pub(crate) async fn run(socket: &Path, command: EndpointCommand) -> Result<Outcome, Failure> {
    match command {
        EndpointCommand::Ls(args) => ls::run(socket, args).await,
        EndpointCommand::Add(args) => add::run(socket, args).await,
        EndpointCommand::Set(args) => set::run(socket, args).await,
        EndpointCommand::Disable(args) => change::run(socket, EndpointAction::Disable, args).await,
        EndpointCommand::Enable(args) => change::run(socket, EndpointAction::Enable, args).await,
        EndpointCommand::Rm(args) => change::run(socket, EndpointAction::Remove, args).await,
        EndpointCommand::Inspect(args) => inspect::run(socket, args).await,
    }
}
