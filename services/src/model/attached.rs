//! Containers that users start in overlay networks: `docker run --network NAME`, `docker network connect NAME CONTAINER`.
//!
//! All of them are in the one network of the local engine that tasks have, too. A text of JSON names their overlay networks, with the aliases in each.
//! The engine keeps it with the container, as the option [`CONTAINER_LABEL`] of that network's driver. While the container runs, its node publishes an
//! endpoint with the same text ([`crate::attached`]).
//!
//! The text has the form of a service's spec, so it gives a [`Membership`], and such a container finds names as a task does.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use gossipd::api::{Endpoint, EndpointSpec};
use gossipd::record::NodeId;
use gossipd_core::reserved::CONTAINER_LABEL;
use serde_json::Value;

use super::document::Spec as _;
use super::json::{field, list, text};
use super::network::Membership;

/// The field of a network in that text with the hardware address that the user wants there.
pub(crate) const MAC_ADDRESS: &str = "MacAddress";

/// How many characters of its id are a name of a container, as in Docker.
pub(crate) const SHORT_ID_CHARS: usize = 12;
/// Longest name of an endpoint's task, in bytes.
const TASK_BYTES_MAX: usize = 128;

/// The text about the overlay networks of a container, and its typed view.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Overlays {
    text: Value,
    pub(crate) membership: Arc<Membership>,
}

impl Overlays {
    pub(crate) fn new(text: Value) -> Self {
        Self { membership: Arc::new(Membership::parse(&text)), text }
    }

    pub(crate) const fn text(&self) -> &Value {
        &self.text
    }

    /// The hardware address that the user wants. The container has one interface for all overlay networks, so the first address counts.
    pub(crate) fn mac_address(&self) -> Option<&str> {
        list(field(&self.text, "Networks")).iter().find_map(|network| field(network, MAC_ADDRESS).as_str())
    }
}

/// A running container in overlay networks, on any node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Attached {
    pub(crate) node: NodeId,
    pub(crate) id: String,
    pub(crate) name: String,
    /// Empty if the endpoint lacks it.
    pub(crate) hostname: String,
    pub(crate) address: IpAddr,
    pub(crate) overlays: Overlays,
}

impl Attached {
    /// The container of an endpoint.
    pub(crate) fn read(endpoint: &Endpoint) -> Option<Self> {
        let mut spec: Value = serde_json::from_str(endpoint.labels.get(CONTAINER_LABEL)?).ok()?;
        let fields = spec.as_object_mut()?;
        let mut word = |name| Some(text(&fields.remove(name)?).to_owned());
        let (id, name) = (word("ID")?, word("Name")?);
        let hostname = word("Hostname").unwrap_or_default();
        Some(Self {
            node: endpoint.node,
            id,
            name,
            hostname,
            address: endpoint.cidrs().next()?.addr,
            overlays: Overlays::new(spec),
        })
    }

    /// Its endpoint.
    pub(crate) fn endpoint(&self) -> EndpointSpec {
        let mut text = self.overlays.text.clone();
        if let Some(fields) = text.as_object_mut() {
            fields.extend(
                [("ID", &self.id), ("Name", &self.name), ("Hostname", &self.hostname)]
                    .map(|(key, value)| (key.to_owned(), value.as_str().into())),
            );
        }
        EndpointSpec {
            task: Some(self.task()),
            addresses: vec![format!("{}/24", self.address)],
            labels: [(CONTAINER_LABEL.to_owned(), text.to_string())].into(),
            ..EndpointSpec::default()
        }
    }

    /// The name of its endpoint: that of no task, and of none that agents write about their nodes.
    pub(crate) fn task(&self) -> String {
        let (id, name) = (self.short_id(), &self.name);
        format!("{}.{id}", name.get(..TASK_BYTES_MAX - SHORT_ID_CHARS - 1).unwrap_or(name))
    }

    fn short_id(&self) -> &str {
        self.id.get(..SHORT_ID_CHARS).unwrap_or(&self.id)
    }

    /// Whether it is found by this name in one of these networks. An alias counts in its own one only.
    pub(crate) fn has_name(&self, name: &str, networks: &BTreeSet<&str>) -> bool {
        let is_own = |candidate: &str| candidate.eq_ignore_ascii_case(name);
        let is_alias = |(network, alias)| networks.contains(network) && is_own(alias);
        let has_fixed_name = is_own(&self.name) || is_own(&self.hostname) || is_own(self.short_id());
        self.overlays.membership.aliases().any(is_alias) || has_fixed_name && self.is_in(networks)
    }

    /// Whether it is in one of these networks.
    pub(crate) fn is_in(&self, networks: &BTreeSet<&str>) -> bool {
        self.overlays.membership.networks().any(|network| networks.contains(network))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::record::network::{EndpointId, NetworkId};
    use serde_json::json;

    use super::*;

    #[test]
    fn endpoint_tells_all_of_a_container() {
        for name in ["shell", &"long".repeat(100)] {
            let spec =
                json!({ "Networks": [{ "Target": "n1", "Aliases": ["tool"] }, { "Target": "n2", "Aliases": [] }] });
            let (node, id, address) =
                (NodeId::from_bytes([1; 16]), "0123456789abcdef".to_owned(), IpAddr::from([10, 210, 1, 5]));
            let container = Attached {
                node,
                id,
                name: name.to_owned(),
                hostname: "box".to_owned(),
                address,
                overlays: Overlays::new(spec),
            };
            let mut written = serde_json::to_value(container.endpoint()).unwrap();
            let more = json!({ "id": EndpointId::from_bytes([1; 16]), "network": NetworkId::from_bytes([2; 16]), "node": node });
            written.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let endpoint: Endpoint = serde_json::from_value(written).unwrap();
            assert!(endpoint.task.as_ref().unwrap().len() <= TASK_BYTES_MAX);
            assert_eq!(Attached::read(&endpoint), Some(container));
        }
    }
}
