//! Waits until all nodes have a change, and the programs there that follow its services have applied it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::patience::Patience;
use crate::api::{Endpoint, MemberFilter};
use crate::client::{Client, ClientError};
use crate::names::node_names;
use crate::record::NodeId;
use crate::record::network::NetworkId;

const WAITING_FOR: &str = "all nodes and their proxies to apply the change";
const FIRST_SLICE: Duration = Duration::from_millis(500);

/// What a change is about.
#[derive(Debug, Default)]
pub(crate) struct Subject {
    tables: BTreeSet<(NodeId, NetworkId)>,
    services: BTreeSet<String>,
}

impl Subject {
    /// A change of these endpoints.
    pub(crate) fn of<'a>(endpoints: impl IntoIterator<Item = &'a Endpoint>) -> Self {
        let mut subject = Self::default();
        for endpoint in endpoints {
            subject.tables.insert((endpoint.node, endpoint.network));
            subject.services.extend(endpoint.service.as_ref().map(|service| service.name.clone()));
        }
        subject
    }

    /// A change of the nodes of these endpoints, which all nodes have already.
    pub(crate) fn of_services<'a>(endpoints: impl IntoIterator<Item = &'a Endpoint>) -> Self {
        Self { tables: BTreeSet::new(), ..Self::of(endpoints) }
    }
}

/// Returns a message if some nodes are late.
pub(crate) async fn wait(client: &Client, subject: &Subject, patience: &mut Patience) -> Option<String> {
    let reason = match late_nodes(client, subject, patience).await {
        Ok(late) if late.is_empty() => return None,
        Ok(late) => format!(
            "these nodes or their proxies have not confirmed it yet: {}; 'gossipctl status' there shows a failed command of render, \
             and a render that was killed counts for a minute",
            node_names(client, &late).await
        ),
        Err(error) => format!("it is unknown which nodes have applied it: {error}"),
    };
    Some(format!("the change is in force, but {reason}"))
}

async fn late_nodes(client: &Client, subject: &Subject, patience: &mut Patience) -> Result<Vec<NodeId>, ClientError> {
    for (node, network) in &subject.tables {
        let (node, network) = (node.to_string(), network.to_string());
        let request = async |wait| Ok(client.endpoint_acks(&network, Some(&node), None, wait).await?.unconfirmed);
        let late = ask(client, patience, request).await?;
        if !late.is_empty() {
            return Ok(late);
        }
    }

    // A table's latest version may be about another service. Without a service, the mesh still has to follow a drain.
    let services = subject.services.iter().map(String::as_str);
    let is_about_nodes_only = subject.services.is_empty() && subject.tables.is_empty();
    for service in services.chain(is_about_nodes_only.then_some("")) {
        let request = async |wait| Ok(client.wait_applied_for(service, wait).await?.unconfirmed);
        let late = ask(client, patience, request).await?;
        if !late.is_empty() {
            return Ok(late);
        }
    }
    Ok(Vec::new())
}

/// Runs a request that waits for all nodes at most for the given time, and returns those that are late.
///
/// A machine that reboots stays suspect for a minute or more, and sends no traffic. It must not hold up the machines that work beside it.
/// So while there is one, the request gets a short time, and is repeated if others are late.
pub(crate) async fn ask(
    client: &Client,
    patience: &mut Patience,
    request: impl AsyncFn(Duration) -> Result<Vec<NodeId>, ClientError>,
) -> Result<Vec<NodeId>, ClientError> {
    let mut slice = FIRST_SLICE;
    loop {
        let whole = patience.for_request();
        let wait = if rebooting(client).await?.is_empty() { whole } else { slice.min(whole) };
        let mut late = patience.during(WAITING_FOR, request(wait)).await?;
        if !late.is_empty() {
            let rebooting = rebooting(client).await?;
            late.retain(|node| !rebooting.contains(node));
        }
        if late.is_empty() || wait == whole {
            return Ok(late);
        }
        slice *= 2;
    }
}

async fn rebooting(client: &Client) -> Result<Vec<NodeId>, ClientError> {
    let members = client.members(&MemberFilter::default()).await?.members;
    let away = members.iter().filter(|member| member.is_shutting_down() && member.status.is_up());
    Ok(away.map(|member| member.id).collect())
}
