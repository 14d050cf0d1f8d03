//! What a request says about its turn.

use std::collections::BTreeSet;

use gossipd_core::driver::turn::{Away, Losses, Need, Obstacle, Shortage};
use gossipd_core::node::Node;
use gossipd_core::record::NodeId;
use gossipd_core::record::network::{CHECK_FAILURE_LABEL, Endpoint, EndpointState};

use crate::agent::endpoints::references::hostname;

/// Names in one message, at most.
const NAMED_MAX: usize = 10;

/// The first names, and the number of further ones.
pub(super) fn first_names(names: impl IntoIterator<Item = String>) -> String {
    let mut names = names.into_iter();
    let named = names.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => named,
        further => format!("{named} and {further} more"),
    }
}

fn hostnames(node: &Node, ids: &[NodeId]) -> String {
    first_names(ids.iter().map(|id| hostname(node, *id)).collect::<BTreeSet<_>>())
}

const fn state(away: Away) -> &'static str {
    match away {
        Away::Marked => "about to go",
        Away::Down => "down",
        Away::ShuttingDown => "shutting down",
        Away::Unreachable => "unreachable",
        Away::Drained => "drained",
        Away::Idle => "never listened",
        Away::Unhealthy => "unhealthy",
        Away::Disabled => "disabled",
        Away::Missing => "not registered",
    }
}

fn remedy(service: &str, need: &Need, host: &str, away: Away) -> String {
    // A node that lacks a port or a tag may serve with its other endpoints.
    let which = if matches!(need, Need::Nodes { .. }) { format!("--service {service}") } else { "ENDPOINT".to_owned() };
    let give_up = format!("or give it up there with 'gossipctl endpoint rm {which}'");
    match away {
        Away::Marked => format!("try again when the maintenance of {host} is over"),
        Away::Down => format!("start {host}, or remove it for good with 'gossipctl node rm {host}' on a manager"),
        Away::ShuttingDown => format!("try again when {host} is back"),
        Away::Unreachable => format!("'gossipctl doctor' tests the network to {host}"),
        Away::Drained => format!("run 'gossipctl node activate {host}' on a manager"),
        Away::Idle => format!("start its server on {host}, or register it there with --check none"),
        Away::Unhealthy if matches!(need, Need::Tag(_)) => format!("switch over to {host}, or repair its server there"),
        Away::Unhealthy => format!("repair its server on {host}, {give_up}"),
        Away::Disabled => format!("run 'gossipctl endpoint enable --service {service}' on {host}, {give_up}"),
        Away::Missing => format!("start its server on {host}, {give_up}"),
    }
}

/// The other nodes of a shortage with their states, by name.
fn others(node: &Node, shortage: &Shortage) -> BTreeSet<(String, Away)> {
    shortage.others.iter().map(|(id, away)| (hostname(node, *id), *away)).collect()
}

fn with_states(others: &BTreeSet<(String, Away)>) -> String {
    first_names(others.iter().map(|(host, away)| format!("{host} ({})", state(*away))))
}

/// The name that would stop resolving.
fn subject(service: &str, need: &Need) -> String {
    match need {
        Need::Nodes { .. } => service.to_owned(),
        Need::Port(port) => format!("port {port} of {service}"),
        Need::Tag(tag) => format!("{tag}.{service}"),
    }
}

/// `None`: one usable endpoint is enough.
fn capacity(service: &str, need: &Need) -> Option<String> {
    match *need {
        Need::Nodes { count: count @ 2.., of: Some(of) } => {
            Some(format!("{service} has to stay on {count} of {of} nodes"))
        }
        Need::Nodes { count: count @ 2.., of: None } => {
            Some(format!("{service} has to stay on {count} nodes (--min-usable)"))
        }
        _ => None,
    }
}

/// The words after "Waiting for".
pub(super) fn waiting_for(node: &Node, obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::Short(_, shortage) if shortage.is_hopeless => {
            format!("a turn that cannot come: {}", cause(node, obstacle))
        }
        Obstacle::Short(service, shortage) => {
            let name = capacity(service, &shortage.need)
                .map_or_else(|| subject(service, &shortage.need), |capacity| format!("{capacity}, and"));
            let others = others(node, shortage);
            let others = if others.is_empty() { "another node".to_owned() } else { with_states(&others) };
            format!("a turn: {name} first needs a usable endpoint on {others}")
        }
        Obstacle::Unconfirmed(late) if late.is_empty() => "a turn: the proxies do not have all servers yet".to_owned(),
        Obstacle::Unconfirmed(late) => format!("a turn: no answer from {}", hostnames(node, late)),
        Obstacle::NotSynced => "a turn: this node has not synced with the other nodes".to_owned(),
    }
}

/// Why a request has failed, with a remedy for each state of the other nodes.
pub(super) fn cause(node: &Node, obstacle: &Obstacle) -> String {
    let (service, shortage) = match obstacle {
        Obstacle::Short(service, shortage) => (service, shortage),
        Obstacle::Unconfirmed(late) => {
            let late = if late.is_empty() { "the other nodes".to_owned() } else { hostnames(node, late) };
            return format!("it is unknown whether {late} can take the traffic; 'gossipctl doctor' tests the network");
        }
        Obstacle::NotSynced => return "this node has not synced, so it does not know the other endpoints".to_owned(),
    };

    let (name, capacity) = (subject(service, &shortage.need), capacity(service, &shortage.need));
    if shortage.is_hopeless {
        return match (capacity, &shortage.need) {
            (Some(capacity), Need::Nodes { of: None, .. }) => {
                format!("{capacity}, and too few others have it; register it on more nodes, or lower that number")
            }
            (Some(capacity), _) => format!("{capacity}, so drain fewer of them at a time"),
            (None, _) => format!("only these nodes have {name}, so drain fewer of them at a time"),
        };
    }

    let others = others(node, shortage);
    let lead = capacity
        .map_or_else(|| format!("this would take the last usable endpoint of {name}, which"), |it| it + ", and");
    let mut text = format!("{lead} is out of use on {}", with_states(&others));
    let mut states = BTreeSet::new();
    for (host, away) in others.iter().filter(|(_, away)| states.insert(*away)) {
        text = format!("{text}; {}", remedy(service, &shortage.need, host, *away));
    }
    if states.contains(&Away::Disabled) || states.contains(&Away::Drained) {
        text += "; if a tool such as Ansible runs each step on all hosts first, let it work in batches, as with 'serial: 1'";
    }
    text
}

pub(super) fn warnings(losses: &Losses, is_drain: bool) -> Vec<String> {
    let (services, tags) = (first_names(losses.services.clone()), first_names(losses.tags.clone()));
    let mut warnings = Vec::new();
    if !services.is_empty() {
        warnings.push(if is_drain {
            format!(
                "these services have no usable endpoint during the drain: {services}; register them on another node, or end the drain with 'gossipctl node activate NODE'"
            )
        } else {
            format!("these services have no usable endpoint now: {services}; register them on a second node to keep them available")
        });
    }
    if !tags.is_empty() {
        let when = if is_drain { "during the drain" } else { "now" };
        warnings.push(format!(
            "these tags have no usable endpoint {when}: {tags}; give the tag to another endpoint if clients need it"
        ));
    }
    warnings
}

/// Why an endpoint that is expected back takes no traffic. `None`: it is missing.
pub(super) fn why_out(endpoint: Option<&Endpoint>) -> &str {
    match endpoint {
        None => "it has not been registered again",
        Some(endpoint) if endpoint.state == EndpointState::Disabled => "it is disabled",
        Some(endpoint) => endpoint.labels.get(CHECK_FAILURE_LABEL).map_or("no check has passed yet", String::as_str),
    }
}
