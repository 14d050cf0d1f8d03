//! Tasks as endpoints. Each node writes those of its own tasks, and reads those of all.
//!
//! The endpoint's task is `SERVICE.SLOT.ID`, which is also the name of the container. What the scheduler needs beyond that is JSON
//! in the label [`TASK_LABEL`].
//!
//! # Other versions
//! Nodes of the version before read what this one writes, during an upgrade and after the way back. So a new field has a default,
//! and `state` keeps its six words: an agent cannot read a record with another one. For a new state, write the nearest of the
//! six, and the new one into a field of its own.
//!
//! A record that this version cannot read, or only in part, belongs to a task all the same ([`TaskRecord::is_unreadable`]): its slot
//! is taken, and its container runs until it ends by itself.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gossipd_core::reserved::TASK_LABEL;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::data::Data;
use super::json::is_zero;
use super::net::PublishedPort;
use super::network::TaskNetworks;
use super::resources::{Resources, Units};
use super::task::{State, TaskName};

/// How long a task has to run until its earlier failures are forgotten, in milliseconds, unless its service says something else.
pub(crate) const STABLE_RUN_MS: u64 = 60_000;

/// A node keeps the history of so many slots of a service. It keeps the last task of each slot in any case, and the last that has ended by
/// itself: restarts and updates depend on failures.
const HISTORY_SLOTS: usize = 2;

/// In the stored records of gossipd 0.2.0, the exit code is only in the error: between this text and `)`.
const STORED_EXIT_ERROR: &str = "task: non-zero exit (";

/// What is read of a record that this version cannot read as a whole.
const FIELDS: [&str; 13] = [
    "slot",
    "version",
    "state",
    "rank",
    "at_ms",
    "created_ms",
    "failures",
    "reserved",
    "host_ports",
    "units",
    "data",
    "image",
    "container",
];

/// What people see of a task whose record this version cannot read.
const UNREADABLE: &str =
    "left as it is: its record is damaged, or of a later version of gossipd-services; install that version here";

/// The value of [`TASK_LABEL`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    pub(crate) slot: u32,
    /// The service's version that it runs.
    pub(crate) version: u64,
    pub(crate) state: State,
    #[serde(default)]
    pub(crate) rank: i32,
    /// When the state began, by the owner's clock, in milliseconds since the Unix epoch. For people, and for the owner.
    #[serde(default)]
    pub(crate) at_ms: u64,
    #[serde(default)]
    pub(crate) created_ms: u64,
    /// The [last cut](super::cuts::Cuts::last) of its service when it was created.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) cut: u64,
    /// See [`Task::failures`].
    #[serde(default)]
    pub(crate) failures: u32,
    /// See [`Task::is_move`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_move: bool,
    /// See [`Task::is_ready`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_ready: bool,
    /// See [`Task::is_deferred`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deferred: bool,
    /// See [`Task::may_return`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_return: bool,
    /// See [`Task::is_fallback`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_fallback: bool,
    /// See [`Task::runs`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) runs: Option<u64>,
    #[serde(default, skip_serializing_if = "Resources::is_none")]
    pub(crate) reserved: Resources,
    /// The ports of its node that it has while it is live. gossipd 0.7.0 does not write them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) host_ports: BTreeSet<PublishedPort>,
    /// It keeps them whatever later specs say. None: they are those of the present spec, as in records of gossipd 0.10.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) networks: Option<TaskNetworks>,
    /// The generic resources with names that belong to it.
    #[serde(default, skip_serializing_if = "Units::is_empty")]
    pub(crate) units: Units,
    /// The one that its spec gives it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) hostname: String,
    /// Its address, from the moment when it takes no more traffic until its container has ended. Its peers still reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leaving: Option<IpAddr>,
    /// Agents of 0.3.0 do not write it.
    #[serde(default, skip_serializing_if = "Data::is_none")]
    pub(crate) data: Data,
    #[serde(default)]
    pub(crate) image: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) container: Option<String>,
    /// The process of the engine that starts its container, if the task can complete. While that process runs, the engine has ended no container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) engine: Option<u64>,
    /// Its agent has begun to stop it, so its exit code is no result of its work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stopping: bool,
    /// A move of its volume has stopped its container, and a new task takes its place if the volume stays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_held: bool,
    /// The task takes traffic, but all its published ports are TCP, and none has accepted a connection yet. gossipd 0.6.0 does not write it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_closed: bool,
    /// The TCP ports on which other machines could reach its program. None: they are unknown, as in records of gossipd 0.10.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listens: Option<BTreeSet<u16>>,
    /// Why it has ended, or what it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// That of its program, once it has ended. See [`TaskRecord::exit_code`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) exit_code: Option<i64>,
    /// Its exit code is why it has failed, and not a health check or an error of the engine. gossipd 0.10.0 does not write it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_crashed: bool,
    /// How long it had served when it ended by itself, in milliseconds. None: it is unknown, as in records of gossipd 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) served_ms: Option<u64>,
    /// This version has not understood all of it, and leaves the task as it is.
    #[serde(skip)]
    pub(crate) is_unreadable: bool,
}

impl TaskRecord {
    pub(crate) fn new(slot: u32, (version, rank): (u64, i32), state: State) -> Self {
        Self { slot, version, state, rank, ..Self::default() }
    }

    /// This task in another state, at this time. `stable_run_ms`: how long it has to run until its earlier failures are forgotten.
    pub(crate) fn with_state(self, state: State, error: Option<String>, at_ms: u64, stable_run_ms: u64) -> Self {
        let running_ms = if self.state == State::Running { at_ms.saturating_sub(self.at_ms) } else { 0 };
        let has_run = running_ms > stable_run_ms;
        let served_ms = self.served_ms.or(matches!(state, State::Complete | State::Failed).then_some(running_ms));
        let failures = if has_run { 0 } else { self.failures } + u32::from(state == State::Failed);
        let is_held = self.is_held && state == State::Starting;
        Self {
            state,
            error,
            at_ms,
            failures,
            served_ms,
            is_held,
            host_ports: if state.is_live() { self.host_ports } else { BTreeSet::new() },
            is_move: self.is_move && state != State::Running,
            ..self
        }
    }

    /// Whether its program may have run. An interrupted start can leave a container that the record does not name.
    pub(crate) fn may_have_run(&self) -> bool {
        let is_interrupted = self.state == State::Shutdown && self.error.is_some() && !self.is_deferred;
        self.container.is_some() || self.state.has_begun() || is_interrupted && self.runs.is_some()
    }

    /// Whether the task can keep a task of another service from a node, or draw it there.
    pub(crate) fn concerns_others(&self) -> bool {
        self.state.is_live() && !(self.data.is_none() && self.reserved.is_none() && self.host_ports.is_empty())
    }

    /// The exit code of its program, 0 while it runs; none: it is unknown. gossipd 0.2.0 writes it into the error only.
    pub(crate) fn exit_code(&self) -> Option<i64> {
        let of_error = || self.error.as_deref()?.strip_prefix(STORED_EXIT_ERROR)?.strip_suffix(')')?.parse().ok();
        match self.state {
            State::Claimed | State::Starting | State::Running | State::Complete => Some(0),
            State::Shutdown | State::Failed => self.exit_code.or_else(of_error),
        }
    }

    /// Counts the failures in a row before this new task. `earlier`: the tasks of its service, and whether they are of its node.
    pub(crate) fn count_failures<'a>(&mut self, earlier: impl Iterator<Item = (bool, &'a Self)>) {
        let precedes = |(is_here, record): &(bool, &Self)| {
            let is_same_place = if self.is_move {
                *is_here
            } else {
                record.slot == self.slot && !record.is_move && (*is_here || self.slot > 0)
            };
            is_same_place && record.version == self.version && !record.state.is_live()
        };
        let last = earlier.filter(precedes).map(|(_, record)| record).max_by_key(|record| record.at_ms);
        self.failures = last.filter(|record| record.state == State::Failed).map_or(0, |record| record.failures);
    }

    /// The record of an endpoint with these labels and this task; none: it is no task of the scheduler. `is_enabled`: it takes traffic.
    pub(crate) fn read(labels: &BTreeMap<String, String>, task: &str, is_enabled: bool) -> Option<Self> {
        let text = labels.get(TASK_LABEL)?;
        Some(serde_json::from_str(text).unwrap_or_else(|_| Self::read_in_part(text, task, is_enabled)))
    }

    /// The fields that this version can read. The others follow from the endpoint.
    fn read_in_part(text: &str, task: &str, is_enabled: bool) -> Self {
        let slot = TaskName::parse(task).slot.parse().unwrap_or(0);
        let mut record = Self::new(slot, (0, 0), if is_enabled { State::Running } else { State::Starting });
        let found: BTreeMap<String, Value> = serde_json::from_str(text).unwrap_or_default();
        for (name, value) in found.into_iter().filter(|(name, _)| FIELDS.contains(&name.as_str())) {
            let Ok(Value::Object(mut fields)) = serde_json::to_value(&record) else { continue };
            fields.insert(name, value);
            record = serde_json::from_value(Value::Object(fields)).unwrap_or(record);
        }
        Self { is_unreadable: true, error: Some(UNREADABLE.to_owned()), ..record }
    }

    /// The label for an endpoint.
    pub(crate) fn label(&self) -> (String, String) {
        (TASK_LABEL.to_owned(), serde_json::to_string(self).unwrap_or_default())
    }
}

/// The ended tasks of a node that it no longer keeps: of each one the service, the record and the id. `exists`: whether there still is a
/// service with this id. `history`: the tasks that a slot keeps, with its live task.
pub(crate) fn outdated<'a>(
    tasks: impl Iterator<Item = (&'a str, &'a TaskRecord, &'a str)>,
    exists: impl Fn(&str) -> bool,
    history: usize,
) -> Vec<String> {
    let (mut ended, mut live) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (service, record, id) in tasks {
        if record.state.is_live() {
            live.insert((service, record.slot));
        } else {
            ended.entry((service, record.slot)).or_default().push((Reverse(record.at_ms), id, record.state));
        }
    }
    let (mut services, mut outdated) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (place @ (service, _), mut tasks) in ended {
        tasks.sort_unstable_by_key(|(at, id, _)| (*at, *id));
        let kept = history.saturating_sub(live.contains(&place).into());
        if kept == 0 && live.contains(&place) && tasks.first().is_some_and(|(.., state)| *state == State::Shutdown) {
            outdated.extend(tasks.into_iter().map(|(_, id, _)| id.to_owned()));
            continue;
        }
        let aged = tasks.into_iter().enumerate().map(|(age, (at, id, _))| (age, at, age < kept, id));
        services.entry(service).or_default().extend(aged);
    }
    for (service, mut tasks) in services {
        tasks.sort_unstable();
        let is_kept = |(n, (age, _, has_room, _)): &(usize, (usize, Reverse<u64>, bool, &str))| {
            exists(service) && (*age == 0 || *has_room && *n < HISTORY_SLOTS * history)
        };
        outdated.extend(tasks.into_iter().enumerate().filter(|task| !is_kept(task)).map(|(_, (.., id))| id.to_owned()));
    }
    outdated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_of_a_task_is_read_from_the_record_of_each_version() {
        let record = |state| {
            serde_json::from_str::<TaskRecord>(&format!(r#"{{"slot":1,"version":5,"state":{state}}}"#)).unwrap()
        };
        for (more, code) in [
            (r#""running""#, Some(0)),
            (r#""complete""#, Some(0)),
            (r#""failed","exit_code":3"#, Some(3)),
            (r#""failed","error":"task: non-zero exit (3)""#, Some(3)),
            (r#""failed","error":"No such image: nginx:1.99""#, None),
            (r#""shutdown""#, None),
            (r#""shutdown","exit_code":0"#, Some(0)),
        ] {
            assert_eq!(record(more).exit_code(), code, "{more}");
        }
    }

    #[test]
    fn damaged_record_still_takes_the_slot_of_its_name() {
        let record = TaskRecord { image: "nginx".to_owned(), ..TaskRecord::new(2, (5, 0), State::Running) };
        let (_, text) = record.label();
        let cut = (0..text.len()).filter_map(|end| text.get(..end).map(str::to_owned));
        let changed = (0..text.len()).flat_map(|at| {
            let letters = ['"', '9', '}', 'x'].into_iter();
            letters
                .map(|letter| text.chars().enumerate().map(|(n, old)| if n == at { letter } else { old }).collect())
                .collect::<Vec<_>>()
        });
        let mut unreadable = 0;
        for text in cut.chain(changed) {
            let labels = [(TASK_LABEL.to_owned(), text.clone())].into();
            let found = TaskRecord::read(&labels, "my.web.2.k94o", true);
            let is_kept =
                |record: &TaskRecord| !record.is_unreadable || record.slot == 2 && record.state == State::Running;
            assert!(found.as_ref().is_some_and(is_kept), "{text}: {found:?}");
            unreadable += usize::from(found.is_some_and(|record| record.is_unreadable));
        }
        assert!(unreadable > text.len(), "{unreadable}");
        assert_eq!(TaskRecord::read(&BTreeMap::new(), "my.web.2.k94o", true), None);
    }
}
