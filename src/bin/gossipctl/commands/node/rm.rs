//! `gossipctl node rm`: removes nodes from the cluster.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::printable;

use crate::api::{EndpointFilter, REMOVAL_LABEL_PREFIX, RemoveRequest, RemoveResponse};
use crate::client::Client;
use crate::commands::ca;
use crate::complete;
use crate::names::{node_names, unconfirmed};
use crate::options::{reject_duration_as_name, wait};
use crate::output::{Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  Remove a node that has left or is down:
    gossipctl node rm swarm3

  Remove a compromised machine that still answers:
    gossipctl node rm --force --reason 'compromised' swarm3";

/// Arguments of `node rm`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RmArgs {
    /// Remove a node even if it is not down. It can join again only as a new node, with a token
    #[arg(short, long)]
    force: bool,

    /// Reason, shown on the removed node
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,

    /// Wait until all live nodes have the change, at most this long
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "30s", value_parser = wait)]
    wait: Option<Duration>,

    /// Nodes, by id, unique prefix of an id, or host name. If several nodes have the name, the one that has left or is
    /// down
    #[arg(required = true, value_name = "NODE", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCandidates::new(complete::nodes))]
    nodes: Vec<String>,
}

/// Runs `node rm`.
pub(crate) async fn run(socket: &Path, args: RmArgs) -> Result<Outcome, Failure> {
    let RmArgs { force, reason, wait, nodes } = args;
    reject_duration_as_name(&nodes, wait)?;
    let client = Client::connect(socket).await?;
    let mut outcome = Outcome::default();
    // The endpoints of a node vanish with it.
    let filter = EndpointFilter { state: Some("disabled".to_owned()), ..EndpointFilter::default() };
    let endpoints = client.endpoints(&filter).await.map(|listed| listed.endpoints).unwrap_or_default();
    for node in &nodes {
        let request = RemoveRequest { force, reason: reason.clone(), wait: None };
        match client.remove_member(node, &request, wait).await {
            Ok(RemoveResponse { node_id, hostname, same_name, changes_ca, unconfirmed: missing }) => {
                let name = hostname.map_or_else(String::new, |hostname| format!(" ({})", printable(&hostname)));
                outcome.out.push_str(&format!("Node {node_id}{name} removed from the cluster.\n"));
                if !same_name.is_empty() {
                    let others = node_names(&client, &same_name).await;
                    outcome.warnings.push(format!("other nodes with this host name are still listed: {others}"));
                }
                let label = format!("{REMOVAL_LABEL_PREFIX}{node_id}");
                outcome.warnings.extend(
                    endpoints
                        .iter()
                        .find_map(|endpoint| endpoint.labels.get(&label))
                        .map(|text| printable(text).to_string()),
                );
                outcome.warnings.extend(changes_ca.then(|| ca::rotation_warning(node)));
                outcome.failures.extend(unconfirmed(&client, node, &missing).await);
            }
            Err(error) => outcome.record(error)?,
        }
    }
    Ok(outcome)
}
