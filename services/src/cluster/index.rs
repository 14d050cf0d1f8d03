//! Finds endpoints without a walk through all endpoints, most of which are ended tasks of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::{NetworkTable, Update};
use gossipd::record::NodeId;
use gossipd::record::network::{EndpointId, EndpointState, NetworkId};
use gossipd_core::reserved::{CONTAINER_LABEL, GATEWAY, LEAVING, NEEDS, WORKER};

use super::stamps::{Recent, Stamp};
use crate::model::net::PublishedPort;

pub(super) type Key = (NetworkId, NodeId, EndpointId);

pub(super) const fn key(endpoint: &Endpoint) -> Key {
    (endpoint.network, endpoint.node, endpoint.id)
}

/// Endpoints that a reader needs together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// The endpoints with the task [`GATEWAY`], [`WORKER`], [`NEEDS`] or [`LEAVING`].
    Named(&'static str),
    /// The containers that users have started.
    Attached,
    Node(NodeId),
    /// The enabled endpoints of the service with this id.
    Service(String),
    /// The enabled endpoints that publish a port.
    Port(PublishedPort),
}

fn groups_of(endpoint: &Endpoint) -> Vec<Group> {
    let mut groups = vec![Group::Node(endpoint.node)];
    let name = [GATEWAY, WORKER, NEEDS, LEAVING].into_iter().find(|name| endpoint.task.as_deref() == Some(name));
    groups.extend(name.map(Group::Named));
    if endpoint.labels.contains_key(CONTAINER_LABEL) {
        groups.push(Group::Attached);
    }
    if endpoint.state == EndpointState::Enabled {
        groups.extend(endpoint.service.as_ref().and_then(|service| service.id.clone()).map(Group::Service));
        groups.extend(endpoint.ports.iter().map(|port| Group::Port((port.protocol, port.published))));
    }
    groups
}

#[derive(Debug, Clone, Default)]
struct Keys {
    all: Arc<BTreeSet<Key>>,
    changed: Stamp,
}

/// The groups that have endpoints. It follows the same updates as its [`NetworkTable`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    groups: BTreeMap<Group, Keys>,
    recent: Recent<Group>,
}

impl Index {
    /// `before`: the table without this update.
    pub(crate) fn apply(&mut self, update: &Update, before: &NetworkTable, now: Stamp) {
        match update {
            Update::Snapshot { endpoints, .. } => {
                self.groups.clear();
                for endpoint in endpoints {
                    self.insert(endpoint, now);
                }
                self.recent = Recent::after(now);
            }
            Update::Change(change) => {
                let Values::Endpoints { old, new } = &change.values else { return };
                if let Some(named) = old.as_ref().or(new.as_ref())
                    && let Some(old) = before.endpoint(named.network, named.node, named.id)
                {
                    self.remove(old, now);
                }
                if let Some(new) = new {
                    self.insert(new, now);
                }
            }
            Update::Resumed { .. } | Update::Resync { .. } => {}
        }
    }

    fn insert(&mut self, endpoint: &Endpoint, now: Stamp) {
        for group in groups_of(endpoint) {
            self.recent.note(now, group.clone());
            let keys = self.groups.entry(group).or_default();
            Arc::make_mut(&mut keys.all).insert(key(endpoint));
            keys.changed = now;
        }
    }

    fn remove(&mut self, endpoint: &Endpoint, now: Stamp) {
        for group in groups_of(endpoint) {
            self.recent.note(now, group.clone());
            let Some(keys) = self.groups.get_mut(&group) else { continue };
            Arc::make_mut(&mut keys.all).remove(&key(endpoint));
            keys.changed = now;
            if keys.all.is_empty() {
                self.groups.remove(&group);
            }
        }
    }

    /// When an endpoint of a group has changed last. None: the group is empty.
    pub(crate) fn changed(&self, group: &Group) -> Option<Stamp> {
        self.groups.get(group).map(|keys| keys.changed)
    }

    /// The groups that have changed after a look, also those that are empty now. None: the look is too long ago.
    pub(crate) fn changed_since(&self, read: Stamp) -> Option<BTreeSet<&Group>> {
        self.recent.since(read)
    }

    /// The ports that enabled endpoints publish.
    pub(crate) fn ports(&self) -> impl Iterator<Item = PublishedPort> {
        self.groups.keys().filter_map(|group| if let Group::Port(port) = group { Some(*port) } else { None })
    }

    pub(super) fn keys<'a>(&'a self, group: &Group) -> impl Iterator<Item = &'a Key> + use<'a> {
        self.groups.get(group).into_iter().flat_map(|keys| keys.all.iter())
    }

    /// The endpoints of a group, in the order of the table.
    pub(crate) fn endpoints<'a>(
        &'a self,
        table: &'a NetworkTable,
        group: &Group,
    ) -> impl Iterator<Item = &'a Endpoint> + use<'a> {
        self.keys(group).filter_map(|(network, node, id)| table.endpoint(*network, *node, *id))
    }

    /// The endpoints [`GATEWAY`] of one node.
    pub(crate) fn gateways_of<'a>(
        &'a self,
        table: &'a NetworkTable,
        node: NodeId,
    ) -> impl Iterator<Item = &'a Endpoint> {
        let own = self.keys(&Group::Named(GATEWAY)).filter(move |(_, owner, _)| *owner == node);
        own.filter_map(|(network, node, id)| table.endpoint(*network, *node, *id))
    }
}
