//! An entry that has not changed keeps the state of its endpoint: a reload or a restart must not undo `endpoint disable`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use gossipd_client::api::{CHECK_FAILURE_LABEL, FILE_LABEL};
use gossipd_core::node::Node;
use gossipd_core::record::network::{Cidr, Endpoint, EndpointState};

use super::files::Registration;
use crate::agent::convert::parse_endpoint;
use crate::agent::endpoints::references::find_network;
use crate::agent::endpoints::writes::keep_state;
use crate::agent::membership::Membership;

/// Gives the unchanged entries of a network their stored states. The caller holds `state_lock`.
pub(super) async fn keep_states(membership: &Membership, network: String, services: &mut [Registration]) {
    // After a boot with a new address, the endpoints have the former address for a moment.
    let own = [Some(membership.addresses().data_path), membership.trust.stored().data_path];
    // If the query fails, the write fails, too, and reports that.
    let stored = membership.core.query(move |node| out_of_use(node, &network)).await.unwrap_or_default();
    for service in services {
        let tasks = service.possible_tasks();
        let mut candidates = tasks.iter().filter_map(|task| stored.get(task));
        if let Some(endpoint) = candidates.find(|endpoint| defines(service, endpoint, &own)) {
            keep_state(endpoint, &mut service.spec.state, &mut service.spec.labels);
        }
    }
}

/// This node's endpoints from files that are not enabled, by task.
fn out_of_use(node: &Node, network: &str) -> BTreeMap<String, Endpoint> {
    let network = find_network(node, network).ok();
    let own = node.endpoints().endpoints_of(node.identity().id).filter(|(name, _)| Some(name.network) == network);
    own.filter_map(|(_, body)| body.endpoint().ok())
        .filter(|endpoint| endpoint.state != EndpointState::Enabled && endpoint.labels.contains_key(FILE_LABEL))
        .filter_map(|endpoint| Some((endpoint.task.clone()?, endpoint)))
        .collect()
}

/// Whether an entry has made this endpoint. What the daemon has added does not count, such as an address of this node (`own`).
fn defines(service: &Registration, stored: &Endpoint, own: &[Option<IpAddr>]) -> bool {
    let as_in_file = |mut endpoint: Endpoint| {
        endpoint.labels.retain(|key, _| key != FILE_LABEL && key != CHECK_FAILURE_LABEL);
        endpoint.addresses.retain(|cidr| !own.iter().flatten().any(|addr| *cidr == Cidr::host(*addr)));
        Endpoint { task: None, state: EndpointState::Enabled, ..endpoint }
    };
    parse_endpoint(service.spec.clone()).is_ok_and(|(_, entry)| as_in_file(entry) == as_in_file(stored.clone()))
}
