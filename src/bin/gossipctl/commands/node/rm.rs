//! `gossipctl node rm`: removes nodes from the cluster.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::printable;
use gossipd_core::reserved::NO_REMOVAL_WARNING_LABEL_PREFIX;

use crate::api::{Endpoint, EndpointFilter, REMOVAL_LABEL_PREFIX, RemoveRequest, RemoveResponse};
use crate::client::Client;
use crate::commands::ca;
use crate::complete;
use crate::names::{node_names, unconfirmed};
use crate::options::{reject_duration_as_name, wait};
use crate::output::{Failure, Outcome};
use crate::record::NodeId;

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
    /// down. A node that is no longer listed needs its whole id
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
                outcome.warnings.extend(removal_warning(&endpoints, node_id).map(|text| printable(text).to_string()));
                outcome.warnings.extend(changes_ca.then(|| ca::rotation_warning(node)));
                outcome.failures.extend(unconfirmed(&client, node, &missing).await);
            }
            Err(error) => outcome.record(error)?,
        }
    }
    Ok(outcome)
}

/// The warning that a program has left for the removal of a node.
///
/// A down node cannot update its labels. So its warning is skipped if the same program on a live node, that is an endpoint with the same
/// task, has a warning of its own, or says that none applies.
fn removal_warning(endpoints: &[Endpoint], node: NodeId) -> Option<&str> {
    let warning = format!("{REMOVAL_LABEL_PREFIX}{node}");
    let withdrawal = format!("{NO_REMOVAL_WARNING_LABEL_PREFIX}{node}");

    let is_live = |endpoint: &Endpoint| endpoint.owner_down_since.is_none();
    let has_label =
        |endpoint: &Endpoint| endpoint.labels.contains_key(&warning) || endpoint.labels.contains_key(&withdrawal);
    let is_outdated = |old: &Endpoint| {
        let replaces = |other: &Endpoint| is_live(other) && other.task == old.task && has_label(other);
        !is_live(old) && old.task.is_some() && endpoints.iter().any(replaces)
    };

    let mut warners = endpoints.iter().filter(|endpoint| endpoint.labels.contains_key(&warning));
    warners.find(|endpoint| !is_outdated(endpoint))?.labels.get(&warning).map(String::as_str)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 16]);

    /// An endpoint with a label about [`NODE`].
    fn endpoint(is_down: bool, task: &str, prefix: &str, text: &str) -> Endpoint {
        let endpoint = json!({
            "id": NODE, "network": NODE, "node": NODE, "service": null, "task": task, "state": "disabled", "addresses": [],
            "mac": null, "ports": [], "aliases": [], "task_aliases": [], "labels": { format!("{prefix}{NODE}"): text },
            "owner_down_since": is_down.then_some("2026-01-01T00:00:00Z"),
        });
        serde_json::from_value(endpoint).unwrap()
    }

    #[test]
    fn warning_of_a_down_node_is_printed_unless_the_same_program_on_a_live_node_replaces_it() {
        let old = || endpoint(true, "disks", REMOVAL_LABEL_PREFIX, "old");
        let new = || endpoint(false, "disks", REMOVAL_LABEL_PREFIX, "new");
        let withdrawal = |is_down, task| endpoint(is_down, task, NO_REMOVAL_WARNING_LABEL_PREFIX, "true");
        for (endpoints, expected) in [
            (vec![old()], Some("old")),
            (vec![old(), endpoint(false, "disks", "unrelated.", "")], Some("old")),
            (vec![old(), new()], Some("new")),
            (vec![old(), withdrawal(false, "disks")], None),
            (vec![old(), withdrawal(true, "disks")], Some("old")),
            (vec![old(), withdrawal(false, "backups")], Some("old")),
            (vec![old(), withdrawal(false, "disks"), new()], Some("new")),
        ] {
            assert_eq!(removal_warning(&endpoints, NODE), expected, "{endpoints:?}");
        }
    }
}
