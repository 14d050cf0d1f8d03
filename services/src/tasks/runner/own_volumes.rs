//! The volumes of this machine: what its engine lists, and which slots use them. The other nodes learn that from an
//! [announcement](crate::model::volumes::announcement), and the next process from the [agent's disk](crate::tasks::volumes_file).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gossipd::api::{EndpointsRequest, REMOVAL_LABEL_PREFIX};
use gossipd::record::{ClusterId, NodeId, Status};
use gossipd_core::reserved::NO_REMOVAL_WARNING_LABEL_PREFIX;
use tokio::time::Instant;

use super::decisions::News;
use super::empty_homes::EmptyHomes;
use super::folder_survey::FolderSurvey;
use super::fresh_looks::{FreshLooks, Indexes};
use super::late_list::LateList;
use super::own_folders::FolderRecorder;
use super::own_tasks::OwnTasks;
use super::steps::{Mounting, Steps};
use super::survey::Survey;
use super::uses::{Recorder, depends_on_volumes};
use crate::cluster::{SharedTables, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::mutants::Mutant;
use crate::model::problem::{Kind, Problem};
use crate::model::task::State;
use crate::model::volumes::announcement::Announcement;
use crate::model::volumes::folders::{Interest, Seen};
use crate::model::volumes::inventory::{Inventory, Known};
use crate::model::volumes::known::{Presence, pages};
use crate::model::volumes::machine::Machine;
use crate::model::volumes::move_seal::MoveSeal;
use crate::model::volumes::root::Root;
use crate::model::volumes::state::OnDisk;
use crate::planner::advice;
use crate::tasks::volumes_file::Memory;

/// Interval of writing the file again after an error.
const RETRY: Duration = Duration::from_secs(1);
/// Nodes for whose removal an announcement has a warning, at most.
const WARNINGS_MAX: usize = 12;

/// The announcement, and the labels with the warnings of `gossipctl node rm`.
type Told = (Announcement, BTreeMap<String, String>);

#[derive(Debug, Default)]
pub(super) struct OwnVolumes {
    file: PathBuf,
    /// The cluster of this machine, and its id there. None: it is in no cluster.
    member: Option<(ClusterId, NodeId)>,
    machine: Machine,
    /// The same, as it was when it got its version.
    versioned: Machine,
    survey: Survey,
    late_list: LateList,
    fresh_looks: FreshLooks,
    empty_homes: EmptyHomes,
    folders: FolderSurvey,
    /// The engine has listed its volumes to this process.
    is_listed: bool,
    /// The volumes of tasks that have begun since the last list, by task.
    mounted: BTreeMap<String, Vec<String>>,
    /// What gossipd has.
    published: Option<Told>,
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
        let member = stored.as_ref().map(|memory| (memory.cluster, memory.node));
        Self { file, member, machine, stored, ..Self::default() }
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
            Some((before, _)) if before != cluster => self.machine.changed_cluster(),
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
        self.is_listed && self.published.is_some()
    }

    /// Whether the planner sees the volumes of this machine as they are.
    pub(super) fn is_heard(&self, tables: &Tables, me: NodeId) -> bool {
        !self.is_listed || tables.volumes.machines.get(me) == Some(&self.machine)
    }

    // ---- the engine's list -------------------------------------------------------------------------------------------

    /// Something has happened to a volume, perhaps.
    pub(super) const fn set_old(&mut self) {
        self.survey.set_old();
    }

    /// Asks the engine for its volumes, if the last list is old, and looks into empty homes and at folders of the host.
    pub(super) fn refresh(&mut self, own: &OwnTasks, steps: &Steps) {
        let Some(me) = own.me() else { return };
        if let Some(questions) = self.survey.due(&own.access.tables.snapshot(), me, &self.machine) {
            own.access.engine.happened().take_removed_volumes().iter().for_each(|name| self.machine.remove(name));
            steps.list_volumes(questions, self.known());
            self.late_list.asked();
        }
        if let Some(services) = self.fresh_looks.due(&own.access.tables.snapshot(), me) {
            steps.survey(services, self.known());
        }
        let homes = self.empty_homes.due(&self.machine);
        if !homes.is_empty() {
            steps.look_for_files(homes);
        }
        // Templates in paths need the description of this machine.
        if self.is_published() {
            let paths = self.folders.due(&own.access.tables.snapshot(), me, &self.machine);
            if !paths.is_empty() {
                steps.look_at_folders(paths);
            }
        }
    }

    fn known(&self) -> Known {
        self.machine.volumes.iter().map(|(name, volume)| (name.clone(), volume.on_disk() == OnDisk::Empty)).collect()
    }

    /// Takes the result of a [fresh look](super::fresh_looks). Slots wait for the volumes that have got files until the next list.
    pub(super) fn surveyed(&mut self, services: Indexes, filled: Option<BTreeSet<String>>) {
        self.fresh_looks.looked(services);
        if let Some(names) = filled.filter(|names| !names.is_empty()) {
            self.found_unlisted(names);
            self.survey.set_old();
        }
    }

    /// Takes a list. `asked`: what tasks have created since is not in it.
    pub(super) fn listed(&mut self, own: &OwnTasks, steps: &Steps, asked: Instant, listed: Result<Inventory>) {
        self.survey.answered(false);
        self.list_error = listed.as_ref().err().map(|error| format!("{error:#}"));
        let Ok(mut inventory) = listed else { return };
        let may_write =
            |task: &str| own.get(task).is_some_and(|own| own.record.state.is_live() || own.changed >= asked);
        // What a task writes is neither empty, nor does the time of its last change last.
        for name in own
            .iter()
            .filter(|(id, task)| may_write(id) && task.record.state != State::Claimed)
            .flat_map(|(_, task)| &task.record.data.volumes)
        {
            inventory
                .volumes
                .get_mut(name)
                .into_iter()
                .for_each(|listed| (listed.is_empty, listed.changed) = (false, Some(0)));
        }
        self.mounted.retain(|task, volumes| {
            may_write(task) && volumes.iter().any(|name| !inventory.volumes.contains_key(name))
        });
        let is_coming = |name: &str| self.mounted.values().flatten().any(|other| other == name);
        if Mutant::IgnoresDiskMark.is_active() {
            self.machine.folder = inventory.folder;
        }
        self.machine.set_listed(&inventory, is_coming, now_unix_ms());
        self.late_list.listed(asked, &self.machine);
        self.survey.answered(self.mounted.is_empty() && self.late_list.announced().is_empty());
        if !std::mem::replace(&mut self.is_listed, true) {
            self.published = None;
        }
        // A move would take the removal for a change.
        if own.access.local.holds.all().is_empty() {
            for (name, root) in inventory.roots.iter().filter(|(_, root)| root.stamp.is_some()) {
                let volume = self.machine.volumes.get(name).filter(|volume| !volume.on_disk().is_missing());
                if volume
                    .and_then(|volume| volume.disks.folder.as_ref())
                    .is_some_and(|folder| folder.disk.is(&root.disk))
                {
                    steps.remove_stamp(root);
                }
            }
        }
    }

    /// Takes the volumes that a late list may bring.
    pub(super) fn found_unlisted(&mut self, names: BTreeSet<String>) {
        self.late_list.found(names, &self.machine);
    }

    /// Takes the result of a look into the empty homes.
    pub(super) fn filled(&mut self, names: &[String]) {
        self.empty_homes.is_looking = false;
        names.iter().for_each(|name| self.machine.note_files(name));
    }

    /// A task is about to start on this folder of its home.
    pub(super) fn start_on(&mut self, name: &str, root: &Root) {
        self.machine.start_on(name, root, now_unix_ms());
        if root.stamp.is_some() {
            self.survey.set_old();
        }
    }

    /// Takes a look at folders of the host.
    pub(super) fn saw_folders(&mut self, asked: &BTreeMap<String, Interest>, seen: &BTreeMap<String, Seen>) {
        self.folders.seen(&mut self.machine, asked, seen);
    }

    /// A task is about to start on these folders of the host.
    pub(super) fn start_on_folders(&mut self, all: &BTreeMap<String, Seen>) {
        for (path, seen) in all {
            if let Some(folder) = self.machine.folders.get_mut(path) {
                folder.start_on(seen, now_unix_ms());
            }
        }
    }

    // ---- tasks -------------------------------------------------------------------------------------------------------

    /// A task is about to start.
    pub(super) fn mount(&mut self, own: &OwnTasks, id: &str, document: &Document) -> Mounting {
        let (Some(me), tables) = (own.me(), &own.access.tables.snapshot()) else { return Mounting::default() };
        let mut mounting = Recorder { machine: &mut self.machine, own, tables, me }.mount(id, document);
        if !mounting.volumes.is_empty() {
            self.mounted.insert(id.to_owned(), mounting.volumes.iter().map(|volume| volume.name.clone()).collect());
            self.survey.set_old();
        }
        mounting.volumes.retain(|_| self.is_listed && depends_on_volumes(document));
        mounting.folders = FolderRecorder { machine: &mut self.machine, own, tables, me }.mount(id, document);
        mounting
    }

    /// The other nodes know that a task is about to write.
    pub(super) fn confirm(&mut self, own: &OwnTasks, id: &str) {
        if let Some(task) = own.get(id) {
            self.machine.confirm(&task.record.data.volumes, &task.service.name, task.record.slot);
        }
    }

    /// Seals volumes. Returns whether the file has the seals: the next pass stores them.
    pub(super) fn seal(&mut self, seals: &BTreeMap<String, MoveSeal>) -> bool {
        seals.iter().for_each(|(name, seal)| self.machine.set_seal(name, seal.clone()));
        let stored = self.stored.as_ref().and_then(|memory| memory.machines.get(&memory.node));
        seals.iter().all(|seal| stored.into_iter().flat_map(Machine::seals).any(|stored| stored == seal))
    }

    // ---- others ------------------------------------------------------------------------------------------------------

    /// Tells the other nodes, and the next process, what has changed.
    ///
    /// # Errors
    /// gossipd has not taken the announcement.
    pub(super) async fn publish(&mut self, own: &OwnTasks, news: News) -> Result<()> {
        let Some((cluster, me)) = self.member else { return Ok(()) };
        let (told, before) = {
            let tables = own.access.tables.snapshot();
            let told = if self.is_listed {
                self.describe(own, &tables, me);
                self.store(&tables, cluster, me);
                Some(self.announcement(&tables, me, news))
            } else {
                self.amended_announcement(&tables, me, news)
            };
            let Some(told) = told.filter(|told| self.published.as_ref() != Some(told)) else { return Ok(()) };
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
        let repeated = tables.volumes.announcements.values().filter_map(|told| told.absent.get(&me));
        for remembered in repeated.chain(tables.volumes.machines.get(me)) {
            if self.machine.recall(remembered) {
                self.survey.set_old();
            }
        }
        if (Recorder { machine: &mut self.machine, own, tables, me }).note_all() {
            self.empty_homes.has_ended = true;
            self.survey.set_old();
        }
        tables.volumes.machines.note_given_up(me, &mut self.machine);
        self.machine.remove_seals(|name, seal| tables.volumes.machines.undecided(me, name, seal).is_none());
        if let Some(member) = tables.members.get(me) {
            self.machine.hostname = member.hostname.clone().unwrap_or_default();
            let platform = member.platform.clone().map(|platform| (platform.os, platform.arch));
            (self.machine.os, self.machine.arch) = platform.unwrap_or_default();
        }
        FolderRecorder { machine: &mut self.machine, own, tables, me }.note_all();
        if self.versioned != self.machine {
            self.machine.version = now_unix_ms().max(self.machine.version.saturating_add(1));
            self.versioned = self.machine.clone();
        }
    }

    fn announcement(&self, tables: &Tables, me: NodeId, News { ending, hearsay }: News) -> Told {
        let machines = &tables.volumes.machines;
        let absent = machines.absent(|node| Presence::of(&tables.members, node));
        let warnings = removal_labels(tables, me, &absent);
        let unlisted = self.late_list.announced();
        let surveyed = self.fresh_looks.surveyed.clone();
        let (machine, surveyed_folders) = (self.machine.clone(), self.folders.surveyed.clone());
        (Announcement { machine, absent, ending, hearsay, unlisted, surveyed, surveyed_folders }, warnings)
    }

    /// Until the first list, the announcement of the last process stays. Returns it with what the engine's folder has told since, if that differs.
    fn amended_announcement(&self, tables: &Tables, me: NodeId, news: News) -> Option<Told> {
        let unlisted = self.late_list.announced();
        let surveyed = self.fresh_looks.surveyed.clone();
        let last = tables
            .volumes
            .announcements
            .get(&me)
            .filter(|last| last.unlisted != unlisted || last.surveyed != surveyed)?;
        Some((Announcement { unlisted, surveyed, ..last.clone() }, self.announcement(tables, me, news).1))
    }

    fn store(&mut self, tables: &Tables, cluster: ClusterId, node: NodeId) {
        let others = tables.volumes.machines.iter().filter(|(other, machine)| *other != node && machine.has_records());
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
    pub(super) fn problem(&mut self, has_engine: bool) -> Option<Problem> {
        let late = self.late_list.problem(has_engine);
        let list = self.list_error.as_ref().filter(|_| has_engine && !self.is_listed);
        let list = list.map(|error| (error, "repair the Docker Engine, or its volume plugins"));
        if let Some((error, remedy)) =
            list.or(self.size_error.as_ref().map(|error| (error, "remove volumes that you do not need")))
        {
            return Some(Problem::new(
                Kind::Volumes,
                format!("no task with data starts here, as the volumes are not announced: {error}"),
                remedy,
            ));
        }
        let Some((error, _)) = &self.store_error else { return late };
        let what = format!("after a restart, this node may not know which machines have volumes: {error}");
        Some(Problem::new(Kind::Volumes, what, "make room on that disk, or repair it"))
    }
}

/// The labels from which `gossipctl node rm` learns whether this node or an absent one has a home.
fn removal_labels(tables: &Tables, me: NodeId, absent: &BTreeMap<NodeId, Machine>) -> BTreeMap<String, String> {
    let mut warnings = Vec::new();
    let mut withdrawals = Vec::new();
    for node in std::iter::once(&me).chain(absent.keys()) {
        if warnings.len() == WARNINGS_MAX {
            break;
        }
        let Some(member) = tables.members.get(*node) else { continue };
        if let Some(warning) = advice::of_removal(&tables.volumes.machines, *node) {
            warnings.push((format!("{REMOVAL_LABEL_PREFIX}{node}"), warning));
        } else if member.status == Status::Down {
            // The endpoints of a down node keep its last warning, even after an operator has given up its volumes.
            withdrawals.push((format!("{NO_REMOVAL_WARNING_LABEL_PREFIX}{node}"), "true".to_owned()));
        }
    }
    warnings.into_iter().chain(withdrawals).take(WARNINGS_MAX).collect()
}
