//! The tasks of all nodes. The record of a task is parsed once, when its endpoint changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use gossipd::api::watch::Values;
use gossipd::api::{Endpoint, Port};
use gossipd::client::Update;
use gossipd::record::NodeId;
use gossipd::record::network::{Cidr, EndpointState};

use super::index::{Key, key};
use super::names::Names;
use super::stamps::{Recent, Stamp, Stamps};
use crate::model::network::TaskNetworks;
use crate::model::record::TaskRecord;
use crate::planner::plan::{OfService, Task, Tasks};

/// A task of any node.
#[derive(Debug, Clone)]
pub(crate) struct ListedTask {
    pub(crate) node: NodeId,
    /// `SERVICE.SLOT.ID`
    pub(crate) name: String,
    pub(crate) service_id: String,
    pub(crate) service_name: String,
    pub(crate) addresses: Vec<Cidr>,
    /// Its published ports, while it takes traffic.
    pub(crate) ports: Vec<Port>,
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
            ports: endpoint.ports.clone(),
            is_enabled,
            record,
        })
    }

    /// Its aliases, each with the id of its service.
    fn aliases(&self) -> impl Iterator<Item = (&str, &str)> {
        self.record.networks.iter().flat_map(TaskNetworks::aliases).map(|(_, alias)| (alias, self.service_id.as_str()))
    }

    /// Its addresses, without prefix length.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|cidr| cidr.addr)
    }

    /// The same, and the address that it keeps while it stops.
    fn all_addresses(&self) -> impl Iterator<Item = TaskAddress> {
        let node = self.node;
        let leaving = self.record.leaving.map(|address| TaskAddress { node, address, is_leaving: true });
        leaving.into_iter().chain(self.addresses().map(move |address| TaskAddress { node, address, is_leaving: false }))
    }
}

/// An address that a task has, or keeps until its container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskAddress {
    pub(crate) node: NodeId,
    pub(crate) address: IpAddr,
    /// See [`TaskRecord::leaving`].
    pub(crate) is_leaving: bool,
}

/// The tasks of one service, and what readers derive from them after each change.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceTasks {
    tasks: BTreeMap<Key, Arc<ListedTask>>,
    pub(crate) changed: Stamp,
    /// How many tasks [concern other services](TaskRecord::concerns_others).
    concerning_others: usize,
    planned: OnceLock<Arc<OfService>>,
    addresses: OnceLock<Vec<TaskAddress>>,
    networks: OnceLock<Vec<NetworksInUse>>,
}

/// The networks of those tasks of one version that have addresses.
#[derive(Debug, Clone)]
pub(crate) struct NetworksInUse {
    pub(crate) version: u64,
    pub(crate) networks: TaskNetworks,
    pub(crate) tasks: Vec<TaskAddress>,
}

impl ServiceTasks {
    fn set(&mut self, key: Key, task: Option<Arc<ListedTask>>, stamps: &mut Stamps) {
        let weight = |task: &Option<Arc<ListedTask>>| {
            usize::from(task.as_ref().is_some_and(|task| task.record.concerns_others()))
        };
        let added = weight(&task);
        let removed = weight(&match task {
            Some(task) => self.tasks.insert(key, task),
            None => self.tasks.remove(&key),
        });
        self.concerning_others = self.concerning_others + added - removed;
        if added + removed > 0 {
            stamps.all_services = stamps.latest;
        }

        self.changed = stamps.latest;
        self.planned = OnceLock::new();
        self.addresses = OnceLock::new();
        self.networks = OnceLock::new();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ListedTask> {
        self.tasks.values().map(Arc::as_ref)
    }

    /// The tasks for a planner without times.
    fn planned(&self) -> Arc<OfService> {
        let planned = |task: &ListedTask| Task::of(task.node, &task.name, &task.service_id, &task.record);
        Arc::clone(self.planned.get_or_init(|| Arc::new(self.iter().map(planned).collect())))
    }

    pub(crate) fn addresses(&self) -> &[TaskAddress] {
        self.addresses.get_or_init(|| self.iter().flat_map(ListedTask::all_addresses).collect())
    }

    pub(super) fn networks(&self) -> &[NetworksInUse] {
        self.networks.get_or_init(|| {
            let mut all = BTreeMap::<_, Vec<_>>::new();
            for task in self.iter() {
                if let Some(networks) = &task.record.networks {
                    all.entry((task.record.version, networks)).or_default().extend(task.all_addresses());
                }
            }
            let used = all.into_iter().filter(|(_, tasks)| !tasks.is_empty());
            used.map(|((version, networks), tasks)| NetworksInUse { version, networks: networks.clone(), tasks })
                .collect()
        })
    }
}

/// Copies of the tables share the tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListedTasks {
    all: BTreeMap<Key, Arc<ListedTask>>,
    /// By their ids. Each has a task.
    services: BTreeMap<String, Arc<ServiceTasks>>,
    /// The ids of the services, by the aliases with which their tasks have started.
    pub(super) aliases: Names,
    /// The ids of the services whose tasks have changed.
    recent: Recent<String>,
    /// The last result of [`Self::planned`], in any copy, and the stamp of that copy.
    planned: Arc<Mutex<(Stamp, Arc<Tasks>)>>,
}

impl ListedTasks {
    /// Returns the id of the service whose last task has gone. Its stamp goes with that task.
    pub(super) fn apply(&mut self, update: &Update, stamps: &mut Stamps) -> Option<String> {
        match update {
            Update::Snapshot { endpoints, .. } => {
                *self = Self::default();
                for endpoint in endpoints {
                    self.set(key(endpoint), ListedTask::read(endpoint), stamps);
                }
                self.recent = Recent::after(stamps.latest);
            }
            Update::Change(change) => {
                if let Values::Endpoints { old, new } = &change.values
                    && let Some(endpoint) = new.as_ref().or(old.as_ref())
                {
                    return self.set(key(endpoint), new.as_deref().and_then(ListedTask::read), stamps);
                }
            }
            Update::Resumed { .. } | Update::Resync { .. } => {}
        }
        None
    }

    fn set(&mut self, key: Key, new: Option<ListedTask>, stamps: &mut Stamps) -> Option<String> {
        let old = self.all.remove(&key);
        for task in old.as_deref().into_iter().chain(&new) {
            self.recent.note(stamps.latest, task.service_id.clone());
        }
        let [before, after] =
            [old.as_deref(), new.as_ref()].map(|task| Vec::from_iter(task.into_iter().flat_map(ListedTask::aliases)));
        self.aliases.replace(&before, &after);
        if old.as_ref().and_then(|old| old.record.leaving) != new.as_ref().and_then(|new| new.record.leaving) {
            stamps.mesh = stamps.latest;
        }
        if let Some(service) = old.as_ref().and_then(|old| self.services.get_mut(&old.service_id)) {
            Arc::make_mut(service).set(key, None, stamps);
        }
        if let Some(new) = new.map(|new| Arc::new(self.sharing_networks(new))) {
            self.all.insert(key, Arc::clone(&new));
            Arc::make_mut(self.services.entry(new.service_id.clone()).or_default()).set(key, Some(new), stamps);
        }
        let last = old.filter(|old| self.of_service(&old.service_id).next().is_none())?;
        self.services.remove_entry(&last.service_id).map(|(id, _)| id)
    }

    /// Most tasks of a service have the same networks, which take more memory than the rest of a record.
    fn sharing_networks(&self, mut task: ListedTask) -> ListedTask {
        let same = self.of_service(&task.service_id).find(|other| other.record.networks == task.record.networks);
        if let Some(same) = same {
            task.record.networks.clone_from(&same.record.networks);
        }
        task
    }

    pub(super) fn get(&self, key: &Key) -> Option<&ListedTask> {
        self.all.get(key).map(Arc::as_ref)
    }

    /// The services with tasks, by their ids.
    pub(crate) const fn services(&self) -> &BTreeMap<String, Arc<ServiceTasks>> {
        &self.services
    }

    /// The ids of the services whose tasks have changed after a look, also of those without tasks now. None: the look is too long ago.
    pub(crate) fn changed_since(&self, read: Stamp) -> Option<BTreeSet<&String>> {
        self.recent.since(read)
    }

    /// All tasks for a planner without times. `latest`: the stamp of these tables.
    pub(super) fn planned(&self, latest: Stamp) -> Arc<Tasks> {
        let mut known = self.planned.lock().unwrap_or_else(PoisonError::into_inner);
        let (read, tasks) = &mut *known;
        let changed = self.changed_since(*read).filter(|_| *read <= latest).unwrap_or_else(|| {
            *tasks = Arc::default();
            self.services.keys().collect()
        });
        for id in changed {
            Arc::make_mut(tasks).set(id, self.services.get(id).map(|listed| listed.planned()).unwrap_or_default());
        }
        *read = latest;
        Arc::clone(tasks)
    }

    pub(crate) fn of_service<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a ListedTask> + use<'a> {
        self.services.get(id).into_iter().flat_map(|service| service.iter())
    }

    /// The live tasks with data.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &ListedTask> {
        let services = self.services.values().filter(|service| service.concerning_others > 0);
        services
            .flat_map(|service| service.iter())
            .filter(|task| task.record.state.is_live() && !task.record.data.is_none())
    }

    /// By network, node and endpoint.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &ListedTask> + Clone {
        self.all.values().map(AsRef::as_ref)
    }
}
