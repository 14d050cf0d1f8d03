//! `gossipctl endpoint ls`: lists the endpoints in the networks that this node is attached to.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use gossipd::cli::table::{or_dash, printable, table};

use crate::api::{CHECK_FAILURE_LABEL, CHECK_LABEL, Endpoint, EndpointFilter, Endpoints, Network, Port};
use crate::client::Client;
use crate::complete;
use crate::names::Names;
use crate::options::ListArgs;
use crate::output::{Failure, Outcome, isolation_warning};
use crate::record::network::{EndpointState, NetworkId, Protocol, PublishMode};
use crate::record::{Availability, NodeId};
use gossipd_core::reserved::NOTIFY_LABEL;

/// Arguments of `endpoint ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    /// Filter by network; comma-separated names or ids
    #[arg(long, value_name = "NETWORK", add = ArgValueCandidates::new(complete::networks))]
    network: Option<String>,
    /// Filter by service; comma-separated names, ids or TAG.SERVICE
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Filter by node; comma-separated ids, host names or 'self'
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Filter by state; comma-separated
    #[arg(long, value_name = "STATE", value_parser = comma_separated::<EndpointState>)]
    state: Option<String>,
    /// Filter by published port; comma-separated, such as 8080 or 53/udp
    #[arg(long, value_name = "PORT", value_parser = comma_separated::<PublishedFilter>)]
    port: Option<String>,
    /// Only list endpoints that can take traffic: enabled, on a node that is ready and not drained
    #[arg(long)]
    usable: bool,
    /// Only list endpoints that take the traffic of this node: the nearest ones, if the service prefers them
    #[arg(long)]
    near: bool,
    #[command(flatten)]
    list: ListArgs,
}

/// Checks a comma-separated list of values of type `T`. Returns it as text, as the API expects it.
fn comma_separated<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<String, String> {
    text.split(',').try_for_each(|word| word.parse::<T>().map(drop).map_err(|error| error.to_string()))?;
    Ok(text.to_owned())
}

/// Filter for a published port, such as `8080` or `53/udp`.
struct PublishedFilter;

impl std::str::FromStr for PublishedFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (port, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let port = port.parse::<u16>().map_err(|_| format!("{text:?} is not a port; expected 8080 or 53/udp"));
        port.and_then(|_| protocol.parse::<Protocol>().map(|_| Self).map_err(|error| error.to_string()))
    }
}

/// Runs `endpoint ls`.
pub(crate) async fn run(socket: &Path, args: LsArgs) -> Result<Outcome, Failure> {
    let LsArgs { network, service, node, state, port, usable, near, list } = args;
    let client = Client::connect(socket).await?;
    let filter = EndpointFilter { network, service, node, state, port, usable, near, ..EndpointFilter::default() };
    let Endpoints { mut endpoints, isolated_ms, .. } = client.endpoints(&filter).await?;
    endpoints.retain(|endpoint| endpoint.service.is_some() || !endpoint.labels.contains_key(NOTIFY_LABEL));
    let mut warnings: Vec<_> = isolated_ms.map(isolation_warning).into_iter().collect();
    if endpoints.is_empty() {
        warnings.extend(unattached_warning(&client.networks().await?.networks));
    }
    let ids = |endpoints: &[Endpoint]| endpoints.iter().map(|endpoint| format!("{}\n", endpoint.id)).collect();
    let out = match list.text(&endpoints, ids)? {
        Some(text) => text,
        None => {
            let members = client.members(&Default::default()).await?.members;
            let drained = members.iter().filter(|member| member.availability == Some(Availability::Drain));
            let drained = drained.map(|member| member.id).collect();
            endpoints_table(&endpoints, &Names::new(members, &client.networks().await?.networks), &drained)
        }
    };
    Ok(Outcome { out, warnings, ..Outcome::default() })
}

/// Warning that this node lists only endpoints of the network `host`, although there are other networks.
fn unattached_warning(networks: &[Network]) -> Option<String> {
    let mut others = networks.iter().filter(|network| network.id != NetworkId::HOST).peekable();
    others.peek()?;
    if others.clone().any(|network| network.attached) {
        return None;
    }
    let names: Vec<_> = others.map(|network| network.name.as_str()).collect();
    Some(format!(
        "this node is attached to network host only, so it has no endpoints of other networks; run 'gossipctl network attach NETWORK' (networks: {})",
        names.join(", ")
    ))
}

fn endpoints_table(endpoints: &[Endpoint], names: &Names, drained: &BTreeSet<NodeId>) -> String {
    let port = |Port { protocol, published, target, mode }: &Port| {
        let host = if *mode == PublishMode::Host { " (host)" } else { "" };
        format!("{published}->{target}/{protocol}{host}")
    };
    let why = |endpoint: &Endpoint| {
        let drain = drained.contains(&endpoint.node).then_some("its node is drained");
        Vec::from_iter(drain.into_iter().chain(why_unhealthy(endpoint))).join("; ")
    };
    // The last column exists only if it has something to say.
    let has_reasons = endpoints.iter().any(|endpoint| !why(endpoint).is_empty());
    let rows = endpoints.iter().map(|endpoint| {
        let down = if endpoint.owner_down_since.is_some() { " (node down)" } else { "" };
        let mut row = vec![
            endpoint.id.to_string(),
            names.network(endpoint.network),
            or_dash(endpoint.service.as_ref().map(|service| printable(&service.name))),
            or_dash(endpoint.task.as_ref().map(|task| printable(task))),
            names.host(endpoint.node),
            format!("{}{down}", endpoint.state.title()),
            endpoint.addresses.join(", "),
            endpoint.ports.iter().map(port).collect::<Vec<_>>().join(", "),
        ];
        row.extend(has_reasons.then(|| printable(&why(endpoint))));
        row
    });
    let mut header = vec!["ENDPOINT ID", "NETWORK", "SERVICE", "TASK", "NODE", "STATE", "ADDRESSES", "PORTS"];
    header.extend(has_reasons.then_some("WHY"));
    table(&header, rows)
}

fn why_unhealthy(endpoint: &Endpoint) -> Option<&str> {
    if endpoint.state != EndpointState::Unhealthy {
        return None;
    }
    let pending = endpoint.labels.contains_key(CHECK_LABEL).then_some("no check has passed yet");
    endpoint.labels.get(CHECK_FAILURE_LABEL).map(String::as_str).or(pending)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_without_attachments_names_the_attach_command() {
        let network = |name: &str, attached| Network {
            id: if name == "host" { NetworkId::HOST } else { NetworkId::from_bytes([1; 16]) },
            name: name.to_owned(),
            attached,
            nodes: Vec::new(),
            endpoints: None,
            conflicts: Vec::new(),
        };
        assert_eq!(unattached_warning(&[network("host", true)]), None);
        let warning = unattached_warning(&[network("back", false), network("host", true), network("web", false)]);
        let warning = warning.unwrap();
        assert!(warning.ends_with("'gossipctl network attach NETWORK' (networks: back, web)"), "{warning}");
        assert_eq!(unattached_warning(&[network("back", false), network("web", true)]), None);
    }
}
