//! The tasks of all nodes, found by service and by node. A change replaces the tasks of one service, and leaves the other services alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use gossipd::record::NodeId;

use super::Task;

/// The tasks of one service.
#[derive(Debug, Default)]
pub(crate) struct OfService {
    all: Vec<Task>,
    /// The node of each live task.
    live: Vec<NodeId>,
    has_data: bool,
    has_reservations: bool,
}

impl FromIterator<Task> for OfService {
    fn from_iter<I: IntoIterator<Item = Task>>(all: I) -> Self {
        let mut all = Vec::from_iter(all);
        all.shrink_to_fit();
        Self {
            live: all.iter().filter(|task| task.state.is_live()).map(|task| task.node).collect(),
            has_data: all.iter().any(|task| !task.data.is_none()),
            has_reservations: all.iter().any(reserves),
            all,
        }
    }
}

fn reserves(task: &Task) -> bool {
    task.state.is_live() && !(task.reserved.is_none() && task.host_ports.is_empty())
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Tasks {
    /// By their ids. Each has a task.
    services: BTreeMap<String, Arc<OfService>>,
    /// The services with tasks that have data.
    with_data: BTreeMap<String, Arc<OfService>>,
    /// The number of live tasks on each node that has any.
    live_on: BTreeMap<NodeId, usize>,
    /// The live tasks with reservations on each node, as places in their services.
    reserving: BTreeMap<NodeId, Vec<(Arc<OfService>, usize)>>,
}

impl Tasks {
    /// Replaces the tasks of a service.
    pub(crate) fn set(&mut self, service: &str, tasks: Arc<OfService>) {
        self.remove(service);
        for node in &tasks.live {
            *self.live_on.entry(*node).or_default() += 1;
        }
        if tasks.has_reservations {
            for (place, task) in tasks.all.iter().enumerate().filter(|(_, task)| reserves(task)) {
                self.reserving.entry(task.node).or_default().push((Arc::clone(&tasks), place));
            }
        }
        if tasks.has_data {
            self.with_data.insert(service.to_owned(), Arc::clone(&tasks));
        }
        if !tasks.all.is_empty() {
            self.services.insert(service.to_owned(), tasks);
        }
    }

    fn remove(&mut self, service: &str) {
        let Some(old) = self.services.remove(service) else { return };
        self.with_data.remove(service);
        for node in &old.live {
            self.live_on.entry(*node).and_modify(|count| *count -= 1);
            self.reserving.entry(*node).and_modify(|places| places.retain(|(of, _)| !Arc::ptr_eq(of, &old)));
        }
        self.live_on.retain(|_, count| *count > 0);
        self.reserving.retain(|_, places| !places.is_empty());
    }

    /// The ids of the services with tasks.
    pub(crate) fn services(&self) -> impl Iterator<Item = &String> {
        self.services.keys()
    }

    pub(crate) fn of_service<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Task> + Clone + use<'a> {
        self.services.get(id).map_or(&[][..], |service| &service.all).iter()
    }

    /// The tasks that write somewhere, or have done so.
    pub(crate) fn with_data(&self) -> impl Iterator<Item = &Task> {
        self.with_data.values().flat_map(|service| &service.all).filter(|task| !task.data.is_none())
    }

    /// The live tasks that reserve resources or ports of a node.
    pub(crate) fn reserving_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        self.reserving.get(&node).into_iter().flatten().filter_map(|(service, place)| service.all.get(*place))
    }

    pub(crate) fn count_live_on(&self, node: NodeId) -> usize {
        self.live_on.get(&node).copied().unwrap_or(0)
    }

    pub(crate) fn nodes_with_live_tasks(&self) -> impl Iterator<Item = NodeId> {
        self.live_on.keys().copied()
    }
}

#[cfg(test)]
impl FromIterator<Task> for Tasks {
    fn from_iter<I: IntoIterator<Item = Task>>(all: I) -> Self {
        let mut services = BTreeMap::<String, Vec<Task>>::new();
        for task in all {
            services.entry(task.service.clone()).or_default().push(task);
        }
        let mut tasks = Self::default();
        for (service, own) in services {
            tasks.set(&service, Arc::new(own.into_iter().collect()));
        }
        tasks
    }
}
