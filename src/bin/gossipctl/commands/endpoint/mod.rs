//! `gossipctl endpoint`: lists endpoints, and changes those of this node.

mod add;
mod change;
mod ls;
mod set;

use std::path::Path;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;

use crate::api::{EndpointSpec, MemberFilter, PUBLISH_ADDRESS_LABEL, check_publish_agents};
use crate::client::{Client, EndpointAction};
use crate::complete;
use crate::output::{Exit, Failure, Outcome, json};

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
    Inspect(EndpointReferencesArgs),
}

/// Arguments of `endpoint inspect`.
#[derive(Debug, Args)]
pub(crate) struct EndpointReferencesArgs {
    /// Network of the endpoints, by name or id. Needed if a task is in several networks
    #[arg(long, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    network: Option<String>,
    /// Endpoints, by id, unique prefix of an id, or task
    #[arg(required = true, value_name = "ENDPOINT", add = ArgValueCandidates::new(complete::endpoints))]
    references: Vec<String>,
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
        EndpointCommand::Inspect(EndpointReferencesArgs { network, references }) => {
            let client = Client::connect(socket).await?;
            let (mut found, mut outcome) = (Vec::new(), Outcome::default());
            for reference in &references {
                match client.endpoint(reference, network.as_deref()).await {
                    Ok(endpoint) => found.push(endpoint),
                    Err(error) => outcome.record(error)?,
                }
            }
            outcome.out = if found.is_empty() { String::new() } else { json(&found)? };
            Ok(outcome)
        }
    }
}

/// Refuses endpoints whose published ports would have more addresses on some nodes than they say.
async fn check_agents(client: &Client, endpoints: &[EndpointSpec]) -> Result<(), Failure> {
    if !endpoints.iter().any(|endpoint| endpoint.labels.contains_key(PUBLISH_ADDRESS_LABEL)) {
        return Ok(());
    }
    let listed = client.members(&MemberFilter::default()).await?;
    check_publish_agents(listed.members.iter()).map_err(|message| Failure::new(Exit::Failed, message))
}
