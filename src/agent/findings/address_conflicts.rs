//! The finding `address-conflict`: addresses that several endpoints have had in use for some time.

use std::collections::BTreeSet;

use gossipd_core::node::endpoints::store::Conflict;
use gossipd_core::node::{Node, Now};
use gossipd_core::record::NodeId;
use gossipd_core::record::network::EndpointName;

use super::refusals::name;

/// Conflicts that the finding names, and claimants of each.
const NAMED_MAX: usize = 3;

/// The lasting conflicts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::agent) struct AddressConflicts {
    pub count: usize,
    /// The first ones, in words.
    pub(super) named: Vec<String>,
    /// The nodes and the services of the endpoints in those.
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) services: BTreeSet<String>,
}

impl AddressConflicts {
    pub(super) fn of(node: &Node, now: Now) -> Self {
        let lasting = node.lasting_conflicts(now);
        let named = lasting.iter().take(NAMED_MAX).map(|conflict| describe(node, conflict)).collect();
        let mut found = Self { count: lasting.len(), named, ..Self::default() };
        let tables = node.endpoints();
        for conflict in lasting.iter().take(NAMED_MAX) {
            for (owner, id) in tables.one_per_interface(conflict, |_, _| true) {
                let endpoint = tables.endpoint(EndpointName { network: conflict.network, owner, id });
                found.nodes.insert(owner);
                found.services.extend(endpoint.and_then(|endpoint| Some(endpoint.service?.name)));
            }
        }
        found
    }

    /// What is wrong, and the remedy; `None` if no conflict lasts.
    pub(super) fn report(&self) -> Option<(String, String)> {
        let further = self.count.saturating_sub(self.named.len());
        let further = if further > 0 { format!(", and {further} more") } else { String::new() };
        let what = format!("for more than 10 s, an address is in use twice: {}{further}", self.named.join(", "));
        let remedy = "the first one owns the address: give the others another one, or run 'gossipctl endpoint rm' on their nodes; \
                      'gossipctl network inspect' lists all conflicts";
        (self.count > 0).then(|| (what, remedy.to_owned()))
    }
}

/// `10.0.9.5 in network web (db on m1, shop.2 on w3)`
fn describe(node: &Node, conflict: &Conflict) -> String {
    let (tables, network) = (node.endpoints(), conflict.network);
    let own = tables.attachment(network, node.identity().id);
    let title = own.map_or_else(|| network.to_string(), |own| own.name);

    let services = conflict.services.iter().map(|service| format!("service {service}"));
    // The remedy removes all but the first, so it must not name a further service of the owner.
    let endpoints = tables.one_per_interface(conflict, |_, _| true).into_iter().map(|(owner, id)| {
        let task = tables.endpoint(EndpointName { network, owner, id }).and_then(|endpoint| endpoint.task);
        let host = node.member(owner).map_or_else(|| owner.to_string(), |member| name(&member));
        format!("{} on {host}", task.unwrap_or_else(|| id.to_string()))
    });
    let claimants: Vec<_> = services.chain(endpoints).take(NAMED_MAX).collect();
    format!("{} in network {title} ({})", conflict.addr, claimants.join(", "))
}
