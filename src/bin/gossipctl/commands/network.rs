//! `gossipctl network`: lists networks, and attaches this node to them.

use std::path::Path;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::{or_dash, printable, table};

use crate::api::{AttachRequest, Network};
use crate::client::Client;
use crate::complete;
use crate::names::unconfirmed;
use crate::options::{ListArgs, WaitArgs, reject_duration_as_name};
use crate::output::{Failure, Outcome, json};

/// Commands of `gossipctl network`.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// List networks
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Attach this node to a network. An unknown name creates the network
    Attach(AttachArgs),
    /// Detach this node from one or more networks, and remove its endpoints there
    Detach(DetachArgs),
    /// Display detailed information on one or more networks: attached nodes and duplicate addresses
    Inspect(ReferencesArgs),
}

/// Arguments of `network attach`.
#[derive(Debug, Args)]
pub(crate) struct AttachArgs {
    /// Name of the network, if it is given by its id
    #[arg(long)]
    name: Option<String>,
    /// Address or interface of this node's tunnel endpoint [default: its data-path address, also after a change]
    #[arg(long, value_name = "IP|INTERFACE")]
    data_path_addr: Option<String>,
    /// Hardware address of the tunnel device
    #[arg(long, value_name = "MAC")]
    mac: Option<String>,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Name or id of the network
    network: String,
}

/// Arguments of `network detach`.
#[derive(Debug, Args)]
pub(crate) struct DetachArgs {
    #[command(flatten)]
    waiting: WaitArgs,
    /// Networks, by name or id
    #[arg(required = true, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    networks: Vec<String>,
}

/// Arguments of `network inspect`.
#[derive(Debug, Args)]
pub(crate) struct ReferencesArgs {
    /// Networks, by name or id
    #[arg(required = true, value_name = "NAME", add = ArgValueCandidates::new(complete::networks))]
    references: Vec<String>,
}

/// Runs a `network` command.
pub(crate) async fn run(socket: &Path, command: NetworkCommand) -> Result<Outcome, Failure> {
    match command {
        NetworkCommand::Ls(list) => {
            let networks = Client::connect(socket).await?.networks().await?.networks;
            let ids = |networks: &[Network]| networks.iter().map(|network| format!("{}\n", network.id)).collect();
            let text = list.text(&networks, ids)?;
            Ok(Outcome::data(text.unwrap_or_else(|| networks_table(&networks))))
        }
        NetworkCommand::Attach(AttachArgs { name, data_path_addr, mac, waiting, network }) => {
            let request = AttachRequest { name, data_path_addr, mac, wait: None };
            let client = Client::connect(socket).await?;
            let answer = client.attach(&network, &request, waiting.wait).await?;
            let mut outcome = Outcome::data(format!("{}\n", answer.network.id));
            if !answer.complete {
                outcome.warnings.push(format!(
                    "this node is attached to {network}, but does not have all of its endpoints yet; repeat the command to wait for them"
                ));
            }
            outcome.failures.extend(unconfirmed(&client, &network, &answer.seen.unconfirmed).await);
            Ok(outcome)
        }
        NetworkCommand::Detach(DetachArgs { waiting, networks }) => {
            reject_duration_as_name(&networks, waiting.wait)?;
            let client = Client::connect(socket).await?;
            let mut outcome = Outcome::default();
            for network in &networks {
                match client.detach(network, waiting.wait).await {
                    Ok(seen) => {
                        outcome.out.push_str(&format!("{network}\n"));
                        outcome.failures.extend(unconfirmed(&client, network, &seen.unconfirmed).await);
                    }
                    Err(error) => outcome.record(error)?,
                }
            }
            Ok(outcome)
        }
        NetworkCommand::Inspect(ReferencesArgs { references }) => {
            let client = Client::connect(socket).await?;
            let (mut found, mut outcome) = (Vec::new(), Outcome::default());
            for reference in &references {
                match client.network(reference).await {
                    Ok(network) => found.push(network),
                    Err(error) => outcome.record(error)?,
                }
            }
            outcome.out = if found.is_empty() { String::new() } else { json(&found)? };
            Ok(outcome)
        }
    }
}

fn networks_table(networks: &[Network]) -> String {
    let rows = networks.iter().map(|Network { id, name, attached, nodes, endpoints, conflicts }| {
        vec![
            id.to_string(),
            printable(name),
            if *attached { "yes" } else { "no" }.to_owned(),
            nodes.len().to_string(),
            or_dash(endpoints.as_ref()),
            conflicts.len().to_string(),
        ]
    });
    table(&["NETWORK ID", "NAME", "ATTACHED", "NODES", "ENDPOINTS", "CONFLICTS"], rows)
}
