//! Overlay networks, and the place of a container in them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::document::Spec;
use super::json::{field, list, path, text};
use super::protections::Protections;

/// The network of the machine itself.
pub(crate) const HOST_NETWORK: &str = "host";
/// The label in which Docker's client names the stack of a service.
pub(crate) const STACK_LABEL: &str = "com.docker.stack.namespace";
/// The one network of the local Docker Engine that all tasks and attached containers are in.
pub(crate) const DOCKER_NETWORK: &str = "gossipd";

/// The field of a network's stored text with its id. The text stays if the head of another network replaces its head.
pub(crate) const ID_FIELD: &str = "Id";

/// The option of a network's driver for [`NetworkSpec::mtu`], and its values.
pub(crate) const MTU_OPTION: &str = "com.docker.network.driver.mtu";
pub(crate) const MTUS: RangeInclusive<u64> = 576..=65_535;

pub(crate) fn parse_mtu(text: &str) -> Option<u64> {
    text.parse().ok().filter(|mtu| MTUS.contains(mtu))
}

/// An overlay network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NetworkSpec {
    pub(crate) protections: Protections,
    /// Users may start containers in it.
    pub(crate) is_attachable: bool,
    /// The largest packet that its containers send to other nodes.
    pub(crate) mtu: Option<u64>,
    /// The ids of other networks that were created with its name at the same time.
    merged: Vec<String>,
}

impl Spec for NetworkSpec {
    const MERGES: bool = true;

    fn parse(content: &Value) -> Self {
        let protections = Protections {
            is_internal: *field(content, "Internal") == true,
            is_encrypted: !path(content, "Options.encrypted").is_null(),
        };
        let mtu = field(content, "Options").get(MTU_OPTION).and_then(|mtu| parse_mtu(text(mtu)));
        Self { protections, is_attachable: *field(content, "Attachable") == true, mtu, merged: Vec::new() }
    }

    /// The stricter options count.
    fn merge(&mut self, other: &Value) {
        let Self { protections, is_attachable, mtu, .. } = Self::parse(other);
        self.mtu = self.mtu.into_iter().chain(mtu).min();
        self.protections = self.protections.or(protections);
        self.is_attachable &= is_attachable;
        self.merged.extend(field(other, ID_FIELD).as_str().map(str::to_owned));
    }

    fn has_merged(&self, id: &str) -> bool {
        self.merged.iter().any(|merged| merged == id)
    }
}

/// Bytes of the names in [`TaskNetworks`], at most. The record of a task has to fit into a label.
const TASK_NETWORKS_BYTES_MAX: usize = 4_096;

/// The overlay networks with which a task has started, by name or id, each with the aliases there. Copies share them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Aliases", into = "Aliases")]
pub(crate) struct TaskNetworks(Arc<Aliases>);

type Aliases = BTreeMap<String, Vec<String>>;

impl From<Aliases> for TaskNetworks {
    fn from(aliases: Aliases) -> Self {
        Self(Arc::new(aliases))
    }
}

impl From<TaskNetworks> for Aliases {
    fn from(networks: TaskNetworks) -> Self {
        Arc::unwrap_or_clone(networks.0)
    }
}

impl TaskNetworks {
    /// None: they have no room in a record.
    pub(crate) fn of(membership: &Membership) -> Option<Self> {
        let overlays = membership.networks.iter().filter(|(network, _)| network != HOST_NETWORK);
        let names = overlays.clone().flat_map(|(network, aliases)| aliases.iter().chain([network]));
        let bytes: usize = names.map(|name| name.len() + 1).sum();
        (bytes <= TASK_NETWORKS_BYTES_MAX).then(|| Self(Arc::new(overlays.cloned().collect())))
    }

    pub(crate) fn networks(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// See [`Membership::aliases`].
    pub(crate) fn aliases(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(network, aliases)| aliases.iter().map(|alias| (network.as_str(), alias.as_str())))
    }
}

/// A container's membership in overlay networks. The mesh takes its peers from this, and the name server its names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Membership {
    /// The name of its service. None: a user has started it.
    pub(crate) service: Option<String>,
    /// Services of one stack find each other first.
    pub(crate) stack: Option<String>,
    /// By name or id, each with the aliases there.
    networks: Vec<(String, Vec<String>)>,
    /// The name servers that the container wants instead of the servers of the host (`--dns`).
    pub(crate) name_servers: Vec<IpAddr>,
}

impl Spec for Membership {
    /// From the spec of a service, or from the text about an attached container.
    fn parse(content: &Value) -> Self {
        // Older clients have the networks in another place.
        let networks = list(path(content, "TaskTemplate.Networks")).iter().chain(list(field(content, "Networks")));
        let network = |network| {
            let aliases = list(field(network, "Aliases")).iter().map(|alias| text(alias).to_owned());
            (text(field(network, "Target")).to_owned(), aliases.collect())
        };
        let servers = list(path(content, "TaskTemplate.ContainerSpec.DNSConfig.Nameservers")).iter();
        let stack = field(content, "Labels").get(STACK_LABEL);
        Self {
            service: field(content, "Name").as_str().map(str::to_owned),
            stack: stack.and_then(Value::as_str).map(str::to_owned),
            networks: networks.map(network).collect(),
            name_servers: servers.filter_map(|server| text(server).parse().ok()).collect(),
        }
    }
}

impl Membership {
    /// The overlay networks, by name or id.
    pub(crate) fn networks(&self) -> impl Iterator<Item = &str> {
        self.networks.iter().map(|(network, _)| network.as_str()).filter(|network| *network != HOST_NETWORK)
    }

    /// The same membership in other networks.
    pub(crate) fn within(&self, networks: &TaskNetworks) -> Self {
        Self { networks: Aliases::from(networks.clone()).into_iter().collect(), ..self.clone() }
    }

    /// Whether the container has the addresses of its node.
    pub(crate) fn uses_host_network(&self) -> bool {
        self.networks.iter().any(|(network, _)| network == HOST_NETWORK)
    }

    /// Further names, each after the network in which it counts.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = (&str, &str)> {
        self.networks
            .iter()
            .flat_map(|(network, aliases)| aliases.iter().map(|alias| (network.as_str(), alias.as_str())))
    }
}
