//! The tasks of all nodes. The record of a task is parsed once, when its endpoint changes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::Update;
use gossipd::record::NodeId;
use gossipd::record::network::{Cidr, EndpointId, EndpointState, NetworkId};

use crate::model::record::TaskRecord;

/// A task of any node.
#[derive(Debug, Clone)]
pub(crate) struct ListedTask {
    pub(crate) node: NodeId,
    /// `SERVICE.SLOT.ID`
    pub(crate) name: String,
    pub(crate) service_id: String,
    pub(crate) service_name: String,
    pub(crate) addresses: Vec<Cidr>,
    /// The state of its endpoint.
    pub(crate) is_enabled: bool,
    pub(crate) record: TaskRecord,
}

impl ListedTask {
    fn read(endpoint: &Endpoint) -> Option<Self> {
        let (name, service) = (endpoint.task.clone()?, endpoint.service.as_ref()?);
        let is_enabled = endpoint.state == EndpointState::Enabled;
        let record = TaskRecord::read(&endpoint.labels, &name, is_enabled)?;
        Some(Self {
            node: endpoint.node,
            name,
            service_id: service.id.clone().unwrap_or_else(|| service.name.clone()),
            service_name: service.name.clone(),
            addresses: endpoint.cidrs().collect(),
            is_enabled,
            record,
        })
    }

    /// Its addresses, without prefix length.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|cidr| cidr.addr)
    }
}

/// Copies of the tables share the tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListedTasks(BTreeMap<(NetworkId, NodeId, EndpointId), Arc<ListedTask>>);

impl ListedTasks {
    pub(super) fn apply(&mut self, update: &Update) {
        let key = |endpoint: &Endpoint| (endpoint.network, endpoint.node, endpoint.id);
        let listed = |endpoint: &Endpoint| Some((key(endpoint), Arc::new(ListedTask::read(endpoint)?)));
        match update {
            Update::Snapshot { endpoints, .. } => self.0 = endpoints.iter().filter_map(listed).collect(),
            Update::Change(change) => {
                if let Values::Endpoints { old, new } = &change.values {
                    old.as_deref().and_then(|old| self.0.remove(&key(old)));
                    self.0.extend(new.as_deref().and_then(listed));
                }
            }
            Update::Resumed { .. } | Update::Resync { .. } => {}
        }
    }

    /// The tasks of each service, by its id.
    pub(crate) fn by_service(&self) -> BTreeMap<String, Vec<Arc<ListedTask>>> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        self.0.values().for_each(|task| services.entry(task.service_id.clone()).or_default().push(Arc::clone(task)));
        services
    }

    /// By network, node and endpoint.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ListedTask> + Clone {
        self.0.values().map(AsRef::as_ref)
    }
}
