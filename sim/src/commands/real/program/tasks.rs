//! Follows the tasks of a service in the recorded event streams. A task is an enabled endpoint in the table of its own, running daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Instant;

use gossipd::api::watch::{Item, Line, Object, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::network::{EndpointId, EndpointState, NetworkId};
use gossipd::record::{Availability, NodeId};

use super::bounds::{Count, Start};
use crate::commands::real::daemons::{Record, micros};

/// What has happened to the tasks of a service.
#[derive(Default)]
pub(super) struct Tasks {
    /// The count after each change.
    pub(super) counts: Vec<Count>,
    /// The tasks that have started on a paused or drained node.
    pub(super) starts: Vec<Start>,
    /// When a task has last started or ended, other than with its daemon.
    pub(super) last_change_us: Option<u64>,
}

type Key = (NetworkId, EndpointId);

/// What a daemon lists about its own node.
#[derive(Default)]
struct Table {
    node: Option<NodeId>,
    tasks: BTreeMap<Key, String>,
    /// The endpoints of the service, in any state.
    endpoints: BTreeSet<Key>,
    /// Those at the end of the last stream, until the snapshot of the next stream is complete.
    former: BTreeSet<Key>,
    availability: Availability,
    /// When the node has last been listed as active, or as not active for the first time.
    active_until_us: u64,
}

impl Table {
    const fn is_drained(&self) -> bool {
        matches!(self.availability, Availability::Drain)
    }

    /// Returns the name of an endpoint that is new.
    fn apply(&mut self, line: Option<&Line>, service: &str, at_us: u64) -> Option<String> {
        match line {
            None => self.end_stream(),
            Some(Line::Hello(hello)) => {
                self.end_stream();
                self.node = Some(hello.node);
            }
            Some(Line::Synced(_)) => self.former.clear(),
            Some(Line::Item(Item { object: Object::Members { value }, .. })) => self.put_member(value, at_us),
            Some(Line::Item(Item { object: Object::Endpoints { value }, .. })) => {
                return self.put_endpoint(value, service);
            }
            Some(Line::Change(change)) => match &change.values {
                Values::Members { new: Some(member), .. } => self.put_member(member, at_us),
                Values::Endpoints { new: Some(new), .. } => return self.put_endpoint(new, service),
                Values::Endpoints { old: Some(old), new: None } if Some(old.node) == self.node => self.remove(old),
                _ => {}
            },
            Some(_) => {}
        }
        None
    }

    fn end_stream(&mut self) {
        self.tasks.clear();
        self.former.append(&mut self.endpoints);
    }

    fn put_member(&mut self, member: &Member, at_us: u64) {
        if Some(member.id) != self.node {
            return;
        }
        if mem::replace(&mut self.availability, member.availability.unwrap_or_default()) == Availability::Active {
            self.active_until_us = at_us;
        }
    }

    fn remove(&mut self, endpoint: &Endpoint) {
        self.tasks.remove(&(endpoint.network, endpoint.id));
        self.endpoints.remove(&(endpoint.network, endpoint.id));
    }

    /// Returns the name of the endpoint if it is new.
    fn put_endpoint(&mut self, endpoint: &Endpoint, service: &str) -> Option<String> {
        if Some(endpoint.node) != self.node {
            return None;
        }
        let key = (endpoint.network, endpoint.id);
        let is_new = !self.endpoints.contains(&key) && !self.former.contains(&key);
        self.remove(endpoint);
        if endpoint.service.as_ref().is_none_or(|of| of.name != service) {
            return None;
        }

        let name = endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string());
        self.endpoints.insert(key);
        if endpoint.state == EndpointState::Enabled {
            self.tasks.insert(key, name.clone());
        }
        is_new.then_some(name)
    }
}

impl Tasks {
    /// Times count from `began`.
    pub(super) fn of(records: &[Record], service: &str, began: Instant) -> Self {
        let mut tables = BTreeMap::<usize, Table>::new();
        let mut found = Self::default();
        for &Record { at, observer: host, ref line } in records {
            let at_us = micros(began, at);
            let table = tables.entry(host).or_default();
            let was_drained = table.is_drained();
            let before = table.tasks.clone();

            if let Some(task) = table.apply(line.as_ref(), service, at_us)
                && table.availability != Availability::Active
            {
                let (availability, since_us) = (table.availability, table.active_until_us);
                found.starts.push(Start { at_us, host, task, availability, since_us });
            }
            if table.tasks != before && matches!(line, Some(Line::Change(_))) {
                found.last_change_us = Some(at_us);
            }
            if table.tasks == before && (table.is_drained() == was_drained || before.is_empty()) {
                continue;
            }

            let mut tasks: Vec<_> = table.tasks.values().cloned().collect();
            tasks.sort();
            let all = tables.values().map(|table| table.tasks.len()).sum();
            let usable = tables.values().filter(|table| !table.is_drained()).map(|table| table.tasks.len()).sum();
            found.counts.push(Count { at_us, all, usable, host, tasks });
        }
        found
    }

    /// The hosts that have a task at the end, in order.
    pub(super) fn hosts(&self) -> Vec<usize> {
        let last: BTreeMap<_, _> = self.counts.iter().map(|count| (count.host, count)).collect();
        last.into_values().filter(|count| !count.tasks.is_empty()).map(|count| count.host).collect()
    }
}
