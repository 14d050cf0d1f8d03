//! What the operator learns of a configuration: lines of the log, and findings of `gossipctl status`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::config::{NetworkConfig, Unpublished, differing};
use crate::model::net::PublishedPort;
use crate::model::problem::{Kind, Problem};

/// What keeps clients from tasks although the configuration is in force, and how to fix it.
pub(super) fn finding(config: &NetworkConfig) -> Option<Problem> {
    if let Some(node) = config.mismatched.first() {
        return Some(Problem::new(
            Kind::Mesh,
            format!("this node has no tunnel to node {node}: only one of the two agents has --encrypted"),
            "start the services agents of all nodes with --encrypted, or all without (/etc/default/gossipd-services)",
        ));
    }
    let ((protocol, port), _) = config.unpublished.iter().find(|(_, cause)| **cause == Unpublished::InUse)?;
    Some(Problem::new(
        Kind::Mesh,
        format!("port {port}/{protocol} is not published on this node: another process listens on it"),
        format!("end the process that 'ss -lnp --{protocol} sport = {port}' shows, or publish another port"),
    ))
}

/// Logs what has changed.
pub(super) fn log(before: Option<&NetworkConfig>, after: &NetworkConfig) {
    let none = BTreeMap::new();
    let published = before.map_or(&none, |config| &config.published);
    for (port, backends) in differing(&after.published, published) {
        let tasks: Vec<_> = backends.near.keys().map(ToString::to_string).collect();
        tracing::info!("port {}/{} goes to {}", port.1, port.0, tasks.join(", "));
    }
    for ((protocol, port), cause) in &after.unpublished {
        if before.is_none_or(|config| config.unpublished.get(&(*protocol, *port)) != Some(cause)) {
            let reason = match cause {
                Unpublished::Reserved => "it is needed to reach the node",
                Unpublished::InUse => "another process listens on it",
            };
            tracing::warn!("port {port}/{protocol} is not published on this node: {reason}");
        }
    }
    // This machine's own name server does not bother those who publish another one.
    let is_told = |(address, _): &&(Ipv4Addr, PublishedPort)| {
        !address.is_loopback() && after.subnet().is_none_or(|subnet| subnet.gateway() != *address)
    };
    for (address, (protocol, port)) in after.kept.iter().filter(is_told) {
        if before.is_none_or(|config| !config.kept.contains(&(*address, (*protocol, *port)))) {
            tracing::warn!(
                "port {port}/{protocol} of the address {address} is not published: another process listens on it"
            );
        }
    }
    for node in after.mismatched.iter().filter(|node| before.is_none_or(|config| !config.mismatched.contains(*node))) {
        tracing::warn!("no tunnel to node {node}: only one of both nodes has --encrypted");
    }
    let gone = differing(published, &after.published).into_keys().filter(|port| !after.published.contains_key(port));
    gone.for_each(|(protocol, port)| tracing::info!("port {port}/{protocol} is not published any more"));
}
