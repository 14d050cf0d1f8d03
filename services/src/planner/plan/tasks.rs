//! The tasks of all nodes, found by service and by node. A pass sorts them once, so the plan of a service costs only as much as that service has tasks.

use std::collections::BTreeMap;
use std::ops::{Deref, Range};

use gossipd::record::NodeId;

use super::Task;

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    /// Service by service: the plan of a service reads its tasks many times.
    all: Vec<Task>,
    /// Places in `all`.
    of_service: BTreeMap<String, Range<usize>>,
    /// The same for the live tasks.
    live_on: BTreeMap<NodeId, Vec<usize>>,
}

impl Tasks {
    pub(crate) fn of_service<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.of_service.get(id).and_then(|places| self.all.get(places.clone())).unwrap_or_default().iter()
    }

    pub(crate) fn live_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        self.live_on.get(&node).into_iter().flatten().filter_map(|place| self.all.get(*place))
    }

    pub(crate) fn count_live_on(&self, node: NodeId) -> usize {
        self.live_on.get(&node).map_or(0, Vec::len)
    }

    pub(crate) fn nodes_with_live_tasks(&self) -> impl Iterator<Item = NodeId> {
        self.live_on.keys().copied()
    }
}

impl Deref for Tasks {
    type Target = [Task];

    fn deref(&self) -> &[Task] {
        &self.all
    }
}

impl FromIterator<Task> for Tasks {
    fn from_iter<I: IntoIterator<Item = Task>>(all: I) -> Self {
        let mut services = BTreeMap::<String, Vec<Task>>::new();
        for task in all {
            match services.get_mut(&task.service) {
                Some(tasks) => tasks.push(task),
                None => _ = services.insert(task.service.clone(), vec![task]),
            }
        }
        let mut tasks = Self { all: Vec::with_capacity(services.values().map(Vec::len).sum()), ..Self::default() };
        for (service, mut own) in services {
            tasks.of_service.insert(service, tasks.all.len()..tasks.all.len() + own.len());
            tasks.all.append(&mut own);
        }
        for (place, task) in tasks.all.iter().enumerate().filter(|(_, task)| task.state.is_live()) {
            tasks.live_on.entry(task.node).or_default().push(place);
        }
        tasks
    }
}
