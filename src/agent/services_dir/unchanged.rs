//! An entry that has not changed keeps the state of its endpoint: a reload or a restart must not undo `endpoint disable`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use gossipd_client::api::FILE_LABEL;
use gossipd_core::node::Node;
use gossipd_core::record::network::{Cidr, Endpoint, EndpointId, EndpointState, NetworkId};
use gossipd_core::reserved::Failure;

use super::files::Registration;
use crate::agent::convert::{parse_endpoint, strip_check_login};
use crate::agent::endpoints::writes::keep_state;
use crate::agent::membership::Membership;

/// Returns what gives the endpoints of the unchanged entries among `services` their stored states.
pub(super) fn keeper(
    membership: &Membership,
    services: Vec<Registration>,
) -> impl FnOnce(&Node, NetworkId, &mut BTreeMap<EndpointId, Endpoint>) + use<> {
    // After a boot with a new address, the endpoints have the former address for a moment.
    let own = [Some(membership.addresses().data_path), membership.trust.stored().data_path];
    move |node, network, endpoints| {
        let stored = out_of_use(node, network);
        let unchanged = services.iter().filter_map(|service| {
            let tasks = service.possible_tasks();
            let mut candidates = tasks.iter().filter_map(|task| stored.get(task));
            Some((&service.spec.task, candidates.find(|endpoint| defines(service, endpoint, &own))?))
        });
        let unchanged: BTreeMap<_, _> = unchanged.collect();
        for endpoint in endpoints.values_mut() {
            if let Some(stored) = unchanged.get(&endpoint.task) {
                keep_state(stored, endpoint);
            }
        }
    }
}

/// This node's endpoints from files that are not enabled, by task.
fn out_of_use(node: &Node, network: NetworkId) -> BTreeMap<String, Endpoint> {
    let own = node.drafted().endpoints_of(node.identity().id).filter(|(name, _)| name.network == network);
    own.filter_map(|(_, body)| body.endpoint().ok())
        .filter(|endpoint| endpoint.state != EndpointState::Enabled && endpoint.labels.contains_key(FILE_LABEL))
        .filter_map(|endpoint| Some((endpoint.task.clone()?, endpoint)))
        .collect()
}

/// Whether an entry has made this endpoint. What the daemon has added does not count, such as an address of this node (`own`).
fn defines(service: &Registration, stored: &Endpoint, own: &[Option<IpAddr>]) -> bool {
    let as_in_file = |mut endpoint: Endpoint| {
        endpoint.labels.remove(FILE_LABEL);
        Failure::set(&mut endpoint.labels, None);
        strip_check_login(&mut endpoint.labels);
        endpoint.addresses.retain(|cidr| !own.iter().flatten().any(|addr| *cidr == Cidr::host(*addr)));
        Endpoint { task: None, state: EndpointState::Enabled, ..endpoint }
    };
    parse_endpoint(service.spec.clone()).is_ok_and(|(_, entry)| as_in_file(entry) == as_in_file(stored.clone()))
}
