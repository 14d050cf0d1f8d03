//! The volumes of this machine: what its engine lists, and which slots use them. The other nodes learn that from an
//! [announcement](crate::model::volumes::announcement), and the next process from the [agent's disk](crate::tasks::volumes_file).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gossipd::api::{EndpointsRequest, REMOVAL_LABEL_PREFIX};
use gossipd::record::{ClusterId, NodeId};

use tokio::time::Instant;

use super::own_tasks::OwnTasks;
use super::steps::Steps;
use crate::cluster::{SharedTables, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::problem::Problem;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::model::volumes::announcement::{Announcement, Ending};
use crate::model::volumes::known::{Presence, pages};
use crate::model::volumes::machine::{Machine, Usage};
use crate::planner::advice;
use crate::planner::service::Version;
use crate::tasks::volumes_file::Memory;

/// Interval of listing the volumes while the engine tells of no change.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The same while a task is about to create one, or the engine does not answer. Also that of writing the file again after an error.
const RETRY: Duration = Duration::from_secs(1);
/// Nodes for whose removal an announcement has a warning, at most.
const WARNINGS_MAX: usize = 12;

/// Whether the engine has chosen the name of a volume.
fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// What the tasks of a slot do with the volumes that they can write.
fn usage(document: &Document, slot: u32) -> Usage<'_> {
    match document.spec.mode {
        _ if document.spec.has_caches() => Usage::Blank,
        Mode::Global => Usage::Global,
        Mode::Replicated(slots) => Usage::Slot { service: &document.name, slot, slots },
    }
}

#[derive(Debug)]
pub(super) struct OwnVolumes {
    file: PathBuf,
    /// The cluster of this machine, and its id there. None: it is in no cluster.
    member: Option<(ClusterId, NodeId)>,
    machine: Machine,
    /// The same, as it was when it got its version.
    versioned: Machine,
    /// When the engine is asked again. None: it has not answered yet.
    list_due: Option<Instant>,
    /// Something has happened to a volume since the last question.
    is_old: bool,
    /// The engine has listed its volumes to this process.
    is_listed: bool,
    /// The volumes of tasks that have begun since the last list, by task.
    mounted: BTreeMap<String, Vec<String>>,
    /// What gossipd has: the announcement, and the warnings for the removal of nodes.
    published: Option<(Announcement, BTreeMap<String, String>)>,
    /// What the file has.
    stored: Option<Memory>,
    /// Why the file could not be written, and when.
    store_error: Option<(String, Instant)>,
    /// Why the engine has not listed the volumes, and why they cannot be announced.
    list_error: Option<String>,
    size_error: Option<String>,
}

impl OwnVolumes {
    pub(super) fn new(file: PathBuf) -> Self {
        let stored = Memory::read(&file).unwrap_or_else(|error| {
            tracing::warn!("{error:#}: the other agents tell which machines have volumes");
            None
        });
        let machine = stored.as_ref().and_then(|memory| memory.machines.get(&memory.node)).cloned().unwrap_or_default();
        Self {
            file,
            member: stored.as_ref().map(|memory| (memory.cluster, memory.node)),
            machine,
            versioned: Machine::default(),
            list_due: Some(Instant::now()),
            is_old: true,
            is_listed: false,
            mounted: BTreeMap::new(),
            published: None,
            stored,
            store_error: None,
            list_error: None,
            size_error: None,
        }
    }

    /// This process begins to work for a node of a cluster.
    pub(super) fn adopt(&mut self, shared: &SharedTables, cluster: ClusterId, me: NodeId) {
        let tables = shared.snapshot();
        let mut remembered = self
            .stored
            .take()
            .filter(|memory| memory.cluster == cluster)
            .map(|memory| memory.machines)
            .unwrap_or_default();
        match self.member.replace((cluster, me)) {
            Some((before, _)) if before != cluster => self.machine.former.clear(),
            before => {
                self.machine.former.retain(|former| *former != me);
                before
                    .filter(|(_, node)| *node != me)
                    .into_iter()
                    .for_each(|(_, node)| self.machine.joined_again(node));
                // The file lacks what could not be written.
                remembered.extend(tables.volumes.machines.iter().map(|(node, machine)| (node, machine.clone())));
            }
        }
        if let Some(told) =
            tables.volumes.announcements.get(&me).filter(|told| told.machine.version > self.machine.version)
        {
            self.machine = told.machine.clone();
        }
        shared.remember(&remembered);
        self.published = None;
    }

    /// Whether the other nodes have been told the volumes of this machine.
    pub(super) const fn is_published(&self) -> bool {
        self.published.is_some()
    }

    // ---- the engine's list -------------------------------------------------------------------------------------------

    /// A volume was created or removed, perhaps.
    pub(super) const fn set_old(&mut self) {
        self.is_old = true;
    }

    /// Asks the engine for its volumes, if the last list is old.
    pub(super) fn refresh(&mut self, steps: &Steps) {
        if self.list_due.is_some_and(|due| self.is_old || due <= Instant::now()) {
            (self.list_due, self.is_old) = (None, false);
            steps.list_volumes();
        }
    }

    /// Takes a list. `asked`: what tasks have created since is not in it.
    pub(super) fn listed(&mut self, own: &OwnTasks, asked: Instant, listed: Result<Vec<String>>) {
        self.list_due = Some(Instant::now() + RETRY);
        self.list_error = listed.as_ref().err().map(|error| format!("{error:#}"));
        let Ok(listed) = listed else { return };
        let names: BTreeSet<_> = listed.into_iter().filter(|name| !is_anonymous(name)).collect();
        self.mounted.retain(|task, volumes| {
            let may_create = own.get(task).is_some_and(|own| own.record.state.is_live() || own.changed >= asked);
            may_create && volumes.iter().any(|name| !names.contains(name))
        });
        let is_coming = |name: &str| self.mounted.values().flatten().any(|other| other == name);
        self.machine.set_listed(&names, is_coming, now_unix_ms());
        if self.mounted.is_empty() {
            self.list_due = Some(Instant::now() + LIST_INTERVAL);
        }
        self.is_listed = true;
    }

    // ---- tasks -------------------------------------------------------------------------------------------------------

    /// A task is about to start. Returns whether its slot gets a new home by that.
    pub(super) fn mount(&mut self, own: &OwnTasks, id: &str, document: &Document) -> bool {
        let (Some(task), tables) = (own.get(id), own.access.tables.snapshot()) else { return false };
        let Some(names) = own.names(&tables, id, document) else { return false };
        let rules = Version::of(document, tables.common_rules()).rules;
        let read = document.spec.volumes_of_node(rules, false).filter_map(|source| names.expand(source).ok());
        let written = task.record.data.volumes.iter().map(|name| (name.clone(), usage(document, task.record.slot)));
        let mut is_new = false;
        for (name, usage) in read.map(|name| (name, Usage::Blank)).chain(written) {
            is_new |= self.machine.mount(&name, usage, tables.volumes.machines.next_stamp(&name, now_unix_ms()));
            self.mounted.entry(id.to_owned()).or_default().push(name);
            self.is_old = true;
        }
        is_new
    }

    /// Registers the volumes of tasks that an earlier version has started. The copy on which a task runs is the last one of its slot.
    fn note_tasks(&mut self, own: &OwnTasks, tables: &Tables, me: NodeId) {
        let machines = &tables.volumes.machines;
        for (_, task) in own.iter().filter(|(_, task)| !task.record.data.volumes.is_empty()) {
            let Some(document) = tables.services.find(&task.service.id) else { continue };
            let (usage, slot) = (usage(document, task.record.slot), task.record.slot);
            for name in task.record.data.volumes.iter().filter(|name| !machines.is_given_up(me, name)) {
                let Some(volume) = self.machine.volumes.get(name) else { continue };
                let copies =
                    machines.iter().filter(|(node, _)| *node != me).filter_map(|(_, other)| other.volumes.get(name));
                let elsewhere = copies.map(|copy| copy.used_by(&document.name, slot)).max().unwrap_or(0);
                let stamp = match (usage, task.record.state) {
                    (Usage::Slot { .. }, State::Running) if volume.used_by(&document.name, slot) <= elsewhere => {
                        machines.next_stamp(name, now_unix_ms())
                    }
                    (Usage::Slot { .. }, _) if volume.uses.is_empty() && task.record.container.is_some() => {
                        task.record.at_ms
                    }
                    _ => continue,
                };
                self.machine.mount(name, usage, stamp);
            }
        }
    }

    // ---- others ------------------------------------------------------------------------------------------------------

    /// Tells the other nodes, and the next process, what has changed. `ending`: see [`departures`](crate::planner::departures).
    ///
    /// # Errors
    /// gossipd has not taken the announcement.
    pub(super) async fn publish(&mut self, own: &OwnTasks, ending: Vec<Ending>) -> Result<()> {
        let Some((cluster, me)) = self.member.filter(|_| self.is_listed) else { return Ok(()) };
        let (told, before) = {
            let tables = own.access.tables.snapshot();
            self.describe(own, &tables, me);
            let told = self.announcement(&tables, me, ending);
            self.store(&tables, cluster, me);
            if self.published.as_ref() == Some(&told) {
                return Ok(());
            }
            (told, pages(&tables.network, me).into_iter().map(|(number, page)| (number, page.id)).collect::<Vec<_>>())
        };
        let set = told.0.endpoints();
        self.size_error = set.as_ref().err().map(ToString::to_string);
        let mut set = set?;
        set.iter_mut().take(1).for_each(|first| first.labels.extend(told.1.clone()));
        let remove = before.into_iter().filter(|(number, _)| *number >= set.len()).map(|(_, id)| id).collect();
        own.access.daemon.write_endpoints(EndpointsRequest { set, remove, wait: None }, None).await?;
        self.published = Some(told);
        Ok(())
    }

    /// Brings the description of this machine up to date.
    fn describe(&mut self, own: &OwnTasks, tables: &Tables, me: NodeId) {
        if self.machine.former.iter().any(|former| Presence::of(&tables.members, *former) == Presence::Up) {
            self.machine.disown();
        }
        self.note_tasks(own, tables, me);
        if let Some(member) = tables.members.get(me) {
            self.machine.hostname = member.hostname.clone().unwrap_or_default();
            let platform = member.platform.clone().map(|platform| (platform.os, platform.arch));
            (self.machine.os, self.machine.arch) = platform.unwrap_or_default();
        }
        if self.versioned != self.machine {
            self.machine.version = now_unix_ms().max(self.machine.version.saturating_add(1));
            self.versioned = self.machine.clone();
        }
    }

    /// The announcement, and the labels with the warnings of `gossipctl node rm`.
    fn announcement(
        &self,
        tables: &Tables,
        me: NodeId,
        ending: Vec<Ending>,
    ) -> (Announcement, BTreeMap<String, String>) {
        let machines = &tables.volumes.machines;
        let absent = machines.absent(|node| Presence::of(&tables.members, node));
        let listed = std::iter::once(&me).chain(absent.keys()).filter(|node| tables.members.get(**node).is_some());
        let warning =
            |node: &NodeId| Some((format!("{REMOVAL_LABEL_PREFIX}{node}"), advice::of_removal(machines, *node)?));
        let warnings = listed.filter_map(warning).take(WARNINGS_MAX).collect();
        (Announcement { machine: self.machine.clone(), absent, ending }, warnings)
    }

    fn store(&mut self, tables: &Tables, cluster: ClusterId, node: NodeId) {
        let others =
            tables.volumes.machines.iter().filter(|(other, machine)| *other != node && !machine.volumes.is_empty());
        let machines = || others.chain([(node, &self.machine)]);
        let machines: BTreeMap<_, _> = machines().collect();
        let is_stored = |memory: &Memory| {
            let versions = memory.machines.iter().map(|(node, machine)| (*node, machine.version));
            memory.node == node && versions.eq(machines.iter().map(|(node, machine)| (*node, machine.version)))
        };
        if self.stored.as_ref().is_some_and(is_stored) {
            self.store_error = None;
        } else if self.store_error.as_ref().is_none_or(|(_, at)| at.elapsed() >= RETRY) {
            let machines = machines.into_iter().map(|(node, machine)| (node, machine.clone())).collect();
            let memory = Memory { cluster, node, machines };
            self.store_error = memory.write(&self.file).err().map(|error| (format!("{error:#}"), Instant::now()));
            if self.store_error.is_none() {
                self.stored = Some(memory);
            }
        }
    }

    /// What keeps this node from telling or remembering volumes. `has_engine`: its engine lists containers.
    pub(super) fn problem(&self, has_engine: bool) -> Option<Problem> {
        let list = self.list_error.as_ref().filter(|_| has_engine && !self.is_listed);
        let list = list.map(|error| (error, "repair the Docker Engine, or its volume plugins"));
        if let Some((error, remedy)) =
            list.or(self.size_error.as_ref().map(|error| (error, "remove volumes that you do not need")))
        {
            return Some((
                format!("no task with data starts here, as the volumes are not announced: {error}"),
                remedy.to_owned(),
            ));
        }
        let (error, _) = self.store_error.as_ref()?;
        let what = format!("after a restart, this node may not know which machines have volumes: {error}");
        Some((what, "make room on that disk, or repair it".to_owned()))
    }
}
