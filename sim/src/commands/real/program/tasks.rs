//! Counts the tasks of a service in the recorded event streams. A task is an enabled endpoint in the table of its own, running daemon.

use std::collections::BTreeMap;
use std::time::Instant;

use gossipd::api::watch::{Item, Line, Object, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::network::{EndpointId, EndpointState, NetworkId};
use gossipd::record::{Availability, NodeId};

use super::bounds::Count;
use crate::commands::real::daemons::{Record, micros};

/// What a daemon lists about its own node.
#[derive(Default)]
struct Table {
    node: Option<NodeId>,
    is_drained: bool,
    tasks: BTreeMap<(NetworkId, EndpointId), String>,
}

impl Table {
    fn apply(&mut self, line: Option<&Line>, service: &str) {
        match line {
            None => *self = Self::default(),
            Some(Line::Hello(hello)) => *self = Self { node: Some(hello.node), ..Self::default() },
            Some(Line::Item(Item { object: Object::Members { value } })) => self.put_member(value),
            Some(Line::Item(Item { object: Object::Endpoints { value } })) => self.put_endpoint(value, service),
            Some(Line::Change(change)) => match &change.values {
                Values::Members { new: Some(member), .. } => self.put_member(member),
                Values::Endpoints { old, new } => {
                    if let Some(old) = old.as_ref().filter(|old| Some(old.node) == self.node) {
                        self.tasks.remove(&(old.network, old.id));
                    }
                    new.iter().for_each(|new| self.put_endpoint(new, service));
                }
                _ => {}
            },
            Some(_) => {}
        }
    }

    fn put_member(&mut self, member: &Member) {
        if Some(member.id) == self.node {
            self.is_drained = member.availability == Some(Availability::Drain);
        }
    }

    fn put_endpoint(&mut self, endpoint: &Endpoint, service: &str) {
        let is_of_service = endpoint.service.as_ref().is_some_and(|of| of.name == service);
        if is_of_service && Some(endpoint.node) == self.node && endpoint.state == EndpointState::Enabled {
            let name = endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string());
            self.tasks.insert((endpoint.network, endpoint.id), name);
        }
    }
}

/// The count after each change of the tasks. Times count from `began`.
pub(super) fn counts(records: &[Record], service: &str, began: Instant) -> Vec<Count> {
    let (mut tables, mut counts) = (BTreeMap::<usize, Table>::new(), Vec::new());
    for Record { at, observer: host, line } in records {
        let table = tables.entry(*host).or_default();
        let (was_drained, before) = (table.is_drained, table.tasks.clone());
        table.apply(line.as_ref(), service);
        if table.tasks == before && (table.is_drained == was_drained || before.is_empty()) {
            continue;
        }
        let mut tasks: Vec<_> = table.tasks.values().cloned().collect();
        tasks.sort();
        let all = tables.values().map(|table| table.tasks.len()).sum();
        let usable = tables.values().filter(|table| !table.is_drained).map(|table| table.tasks.len()).sum();
        counts.push(Count { at_us: micros(began, *at), all, usable, host: *host, tasks });
    }
    counts
}
