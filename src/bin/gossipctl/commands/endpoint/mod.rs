//! `gossipctl endpoint`: lists endpoints, and changes those of this node.

mod add;
mod change;
mod command_check;
mod inspect;
mod ls;
mod retire;
mod services;
mod set;
mod switch;

use std::path::Path;

use clap::Subcommand;

use crate::output::{Failure, Outcome};

/// Commands of `gossipctl endpoint`.
#[derive(Debug, Subcommand)]
pub(crate) enum EndpointCommand {
    /// List endpoints in the networks that this node is attached to
    #[command(visible_alias = "list")]
    Ls(ls::LsArgs),
    /// List all services, with their usable and total endpoints
    Services(services::ServicesArgs),
    /// Register a service of this machine
    Add(add::AddArgs),
    /// Create or update endpoints of this node, with all details
    Set(set::SetArgs),
    /// Disable one or more endpoints of this node, and wait until they get no traffic
    Disable(switch::DisableArgs),
    /// Enable one or more endpoints of this node, and wait until they take traffic
    Enable(switch::EnableArgs),
    /// Remove one or more endpoints of this node
    #[command(visible_alias = "remove")]
    Rm(change::RmArgs),
    /// Display detailed information on one or more endpoints
    Inspect(inspect::InspectArgs),
}

/// Runs an `endpoint` command.
pub(crate) async fn run(socket: &Path, command: EndpointCommand) -> Result<Outcome, Failure> {
    match command {
        EndpointCommand::Ls(args) => ls::run(socket, args).await,
        EndpointCommand::Services(args) => services::run(socket, args).await,
        EndpointCommand::Add(args) => add::run(socket, args).await,
        EndpointCommand::Set(args) => set::run(socket, args).await,
        EndpointCommand::Disable(args) => switch::disable(socket, args).await,
        EndpointCommand::Enable(args) => switch::enable(socket, args).await,
        EndpointCommand::Rm(args) => change::remove(socket, args).await,
        EndpointCommand::Inspect(args) => inspect::run(socket, args).await,
    }
}
