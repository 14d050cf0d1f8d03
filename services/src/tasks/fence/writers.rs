//! The tasks of this node that the fence may have to stop. They are stored in the file `fence.json` of the state directory, as the next
//! process of the agent may find no gossipd. The modification time of the file is that of the last contact.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use gossipd::api::Member;
use gossipd::client::Standing;
use gossipd::record::{Availability, NodeId, Role, Status};
use serde::{Deserialize, Serialize};

use super::contact::STEADY_MS;
use crate::cluster::{ListedTask, Tables};
use crate::host::files::{if_found, write_file};
use crate::planner::plan::Side;

/// A new field needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writer {
    pub(super) container: Option<String>,
    /// These three are those of its [record](crate::model::data::Data), on which the other nodes rely.
    pub(super) fence_s: u64,
    pub(super) grace_s: u64,
    pub(super) signal: Option<String>,
    /// The other nodes that could start its slot.
    pub(super) successors: BTreeSet<NodeId>,
    /// When it got its stop signal, in milliseconds since the Unix epoch.
    pub(super) fenced_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Writers {
    file: PathBuf,
    /// By the names of their tasks.
    pub(super) all: BTreeMap<String, Writer>,
    /// What the file contains.
    stored: BTreeMap<String, Writer>,
    /// Since when each [idle](is_idle) node has been listed as ready without a pause, by the clock of the fence.
    idle_since_ms: BTreeMap<NodeId, u64>,
}

/// The writers in a file, and the time of the last contact.
fn read(file: &Path) -> Result<Option<(BTreeMap<String, Writer>, u64)>> {
    let Some(text) = if_found(fs::read(file))? else { return Ok(None) };
    let contact = fs::metadata(file)?.modified()?.duration_since(UNIX_EPOCH)?;
    Ok(Some((serde_json::from_slice(&text)?, contact.as_millis().try_into()?)))
}

/// Whether a node takes no task until this node allows it, as this node is the only manager.
fn is_idle(tables: &Tables, member: &Member) -> bool {
    let is_worker = |other: &Member| other.is_self || other.status == Status::Left || other.role == Some(Role::Worker);
    member.availability == Some(Availability::Drain) && tables.members.iter().all(is_worker)
}

/// See [`Writer::successors`].
fn successors(tables: &Tables, task: &ListedTask) -> BTreeSet<NodeId> {
    let members = || tables.members.iter().filter(|member| member.status != Status::Left);
    let is_other = |member: &Member| member.id != task.node;
    let side = Side::of(members().map(|member| (is_other(member), member.role == Some(Role::Manager))));
    if !(side.has_half() && side.has_majority()) {
        return BTreeSet::new();
    }

    let others = || members().filter(|member| is_other(member));
    match tables.services.with_id(&task.service_id) {
        Some(document) => {
            // While its update has not ended, the slot can go on with the previous spec.
            let former = tables.former(document).map(|(former, _)| tables.planned(&former, others()).eligible);
            &tables.planned(document, others()).eligible | &former.unwrap_or_default()
        }
        // A new service may have the same data.
        None => others().map(|member| member.id).collect(),
    }
}

impl Writers {
    /// Also returns the time of the last contact, in milliseconds since the Unix epoch.
    pub(super) fn load(state_dir: &Path) -> (Self, Option<u64>) {
        let file = state_dir.join("fence.json");
        let found = read(&file).unwrap_or_else(|error| {
            tracing::warn!("cannot read {}: {error:#}; no task is fenced until gossipd answers", file.display());
            None
        });
        let (stored, contact_ms) = found.unzip();
        let stored = stored.unwrap_or_default();
        (Self { file, all: stored.clone(), stored, idle_since_ms: BTreeMap::new() }, contact_ms)
    }

    /// Takes the tasks of this node from complete tables.
    pub(super) fn update(&mut self, tables: &Tables, now_ms: u64) {
        let idle = Vec::from_iter(tables.members.iter().filter(|member| is_idle(tables, member)));
        // A node that is cut off does not learn of its drain.
        let has_heard = |member: &Member| {
            let has_lasted = |since_ms: &u64| member.is_shutting_down() || now_ms >= since_ms + STEADY_MS;
            self.idle_since_ms.get(&member.id).is_some_and(has_lasted)
        };
        let ready = idle.iter().filter(|it| it.status == Status::Ready && tables.standing() == Standing::Current);
        let informed = BTreeSet::from_iter(ready.clone().filter(|member| has_heard(member)).map(|member| member.id));
        self.idle_since_ms =
            ready.map(|member| (member.id, self.idle_since_ms.get(&member.id).copied().unwrap_or(now_ms))).collect();

        let own = tables.own().into_iter().flat_map(|own| tables.tasks_on(own.id));
        let writer = |task: &ListedTask| {
            // The runner still has to learn why the container has ended.
            if let Some(fenced) = self.all.get(&task.name).filter(|writer| writer.fenced_ms.is_some()) {
                return Some(Writer { container: task.record.container.clone(), ..fenced.clone() });
            }
            let data = &task.record.data;
            let fence_s = data.fence_s?;
            let mut successors = successors(tables, task);
            let was_successor = |node| self.all.values().any(|writer| writer.successors.contains(node));
            for member in idle.iter().filter(|member| informed.contains(&member.id) || !was_successor(&member.id)) {
                successors.remove(&member.id);
            }
            let writer = Writer {
                fence_s,
                container: task.record.container.clone(),
                grace_s: data.grace_s,
                signal: data.signal.clone(),
                successors,
                fenced_ms: None,
            };
            (!writer.successors.is_empty()).then_some(writer)
        };
        let begun = own.filter(|task| task.record.state.has_begun());
        self.all = begun.filter_map(|task| Some((task.name.clone(), writer(task)?))).collect();
    }

    /// Brings the file up to date. `contact_ms`: see [`Self::load`].
    pub(super) fn store(&mut self, contact_ms: u64) -> Result<()> {
        let shown = || format!("cannot write {}: a restart of the agent may keep it from fencing", self.file.display());
        if self.all != self.stored {
            if self.all.is_empty() {
                if_found(fs::remove_file(&self.file)).with_context(shown)?;
            } else {
                write_file(&self.file, &serde_json::to_vec(&self.all)?).with_context(shown)?;
            }
            self.stored = self.all.clone();
        }
        if !self.all.is_empty() {
            let time = UNIX_EPOCH + Duration::from_millis(contact_ms);
            File::open(&self.file).and_then(|file| file.set_modified(time)).with_context(shown)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_of_a_released_version_is_read() {
        let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released/0.11.0/third/agent");
        let (writers, contact_ms) = Writers::load(recorded.as_ref());
        let read =
            writers.all.iter().map(|(task, it)| (task.starts_with("shared.1."), it.fence_s, it.successors.len()));
        assert_eq!(Vec::from_iter(read), [(true, 12, 2)]);
        assert!(contact_ms.is_some());
    }
}
