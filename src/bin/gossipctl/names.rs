//! Names of nodes and networks in messages.

use std::collections::BTreeMap;

use gossipd::cli::table::printable;

use crate::api::{Member, MemberFilter, Network};
use crate::client::Client;
use crate::output::{Exit, Failure};
use crate::record::NodeId;
use crate::record::network::NetworkId;

/// Names in one line of a message, at most.
pub(crate) const NAMED_MAX: usize = 10;

/// Known names of nodes and networks.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub(crate) hosts: BTreeMap<NodeId, String>,
    pub(crate) networks: BTreeMap<NetworkId, String>,
}

impl Names {
    pub(crate) fn new(members: Vec<Member>, networks: &[Network]) -> Self {
        let hosts = members.into_iter().filter_map(|member| Some((member.id, member.hostname?)));
        let networks = networks.iter().map(|network| (network.id, network.name.clone()));
        Self { hosts: hosts.collect(), networks: networks.collect() }
    }

    /// Host name and id of a node.
    pub(crate) fn node(&self, id: NodeId) -> String {
        format!("{}  {id}", self.hosts.get(&id).map_or_else(|| "-".to_owned(), |name| printable(name)))
    }

    /// Host name of a node, or its id if the name is unknown.
    pub(crate) fn host(&self, id: NodeId) -> String {
        self.hosts.get(&id).map_or_else(|| id.to_string(), |name| printable(name))
    }

    /// Name of a network, or its id if the name is unknown.
    pub(crate) fn network(&self, id: NetworkId) -> String {
        self.networks.get(&id).map_or_else(|| id.to_string(), |name| printable(name))
    }
}

/// Host names, ids and statuses of nodes, for messages.
pub(crate) async fn node_names(client: &Client, nodes: &[NodeId]) -> String {
    // If the list fails, the message has the ids only.
    let members = client.members(&MemberFilter::default()).await.map(|listed| listed.members).unwrap_or_default();
    let name = |id: &NodeId| {
        let member = members.iter().find(|member| member.id == *id);
        match member.and_then(|member| member.hostname.as_ref().map(|name| (name, member.status))) {
            Some((hostname, status)) => format!("{} ({id}, {status})", printable(hostname)),
            None => id.to_string(),
        }
    };
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Error for nodes that have not confirmed a change in time.
pub(crate) async fn unconfirmed(client: &Client, what: &str, missing: &[NodeId]) -> Option<Failure> {
    if missing.is_empty() {
        return None;
    }
    let names = node_names(client, missing).await;
    let message = format!("the change of {what} is in force, but these nodes have not confirmed it yet: {names}");
    Some(Failure::new(Exit::Failed, message))
}

/// The first `max` names, and the number of further names.
pub(crate) fn first_names(names: &[impl AsRef<str>], max: usize) -> String {
    let named = names.iter().take(max).map(AsRef::as_ref).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(max) {
        0 => named,
        further => format!("{named} and {further} more"),
    }
}
