//! The tasks of all nodes, found by service and by node. A pass sorts them once, so the plan of a service costs only as much as that service has tasks.

use std::collections::BTreeMap;
use std::ops::Deref;

use gossipd::record::NodeId;

use super::Task;

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    all: Vec<Task>,
    /// Places in `all`.
    of_service: BTreeMap<String, Vec<usize>>,
    /// The same for the live tasks.
    live_on: BTreeMap<NodeId, Vec<usize>>,
}

impl Tasks {
    fn at<'a>(&'a self, places: Option<&'a Vec<usize>>) -> impl Iterator<Item = &'a Task> + use<'a> {
        places.into_iter().flatten().filter_map(|place| self.all.get(*place))
    }

    pub(crate) fn of_service<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.at(self.of_service.get(id))
    }

    pub(crate) fn live_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        self.at(self.live_on.get(&node))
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
        let mut tasks = Self { all: all.into_iter().collect(), ..Self::default() };
        for (place, task) in tasks.all.iter().enumerate() {
            match tasks.of_service.get_mut(&task.service) {
                Some(places) => places.push(place),
                None => _ = tasks.of_service.insert(task.service.clone(), vec![place]),
            }
            if task.state.is_live() {
                tasks.live_on.entry(task.node).or_default().push(place);
            }
        }
        tasks
    }
}
