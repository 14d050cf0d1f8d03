//! Keeps the [folders](crate::model::volumes::folders) in the description of this machine up to date: which services have run on them, and
//! what is at their paths.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd::record::NodeId;
use tokio::time::Instant;

use super::own_tasks::{OwnTask, OwnTasks};
use crate::cluster::stamps::Stamp;
use crate::cluster::{ListedTask, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::model::volumes::folders::{FolderUse, HostFolder, Interest, Kind, SLOT, Seen};
use crate::model::volumes::last_folders::LastUse;
use crate::model::volumes::machine::Machine;
use crate::planner::homes::folders::Paths;
use crate::tasks::expected_folders::{Expectation, ExpectedFolders};

/// Interval of looks at all paths.
const CALM_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of looks at a folder that is empty or missing while that matters. No event tells of a copy or a mount.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Folders that a machine remembers although no service mounts them, at most.
const FORMER_MAX: usize = 256;

/// When the agent looks at which paths.
#[derive(Debug, Default)]
pub(super) struct FolderSurvey {
    /// The paths that services mount, and whether a slot has used each of them on any machine.
    wanted: BTreeMap<String, bool>,
    /// The tables from which they are.
    read: Option<Stamp>,
    /// The last look at each path, and whether the folder had uses then.
    looked: BTreeMap<String, (Instant, bool)>,
    is_looking: bool,
}

impl FolderSurvey {
    /// The paths to look at now.
    pub(super) fn due(&mut self, tables: &Tables, me: NodeId, machine: &Machine) -> BTreeMap<String, Interest> {
        if self.read.replace(tables.stamps.all_services) != self.read {
            self.wanted = wanted_paths(tables, me, machine);
            self.looked.retain(|path, _| self.wanted.contains_key(path) || machine.folders.contains_key(path));
        }
        let mut due = BTreeMap::new();
        if self.is_looking {
            return due;
        }

        for path in self.wanted.keys().chain(machine.folders.keys()) {
            let folder = machine.folders.get(path);
            let is_used = folder.is_some_and(|folder| !folder.uses.is_empty());
            // A look would mount an idle automount, and hang if its file server is dead. The look before a start mounts it.
            let was_seen_in_use = self.looked.get(path).is_some_and(|(_, was_used)| *was_used);
            let is_shared = folder.is_some_and(|folder| match folder.kind {
                Kind::Network => true,
                Kind::Foreign => is_used && was_seen_in_use && self.wanted.contains_key(path),
                Kind::Local | Kind::NoFolder | Kind::Unknown => false,
            });
            if is_shared {
                continue;
            }

            let may_fill =
                folder.is_none_or(|folder| matches!(folder.kind, Kind::Local | Kind::Unknown) && !folder.has_files);
            let is_watched = may_fill && self.wanted.get(path) == Some(&true);
            let interval = if is_watched { WATCH_INTERVAL } else { CALM_INTERVAL };
            if self.looked.get(path).is_some_and(|(at, was_used)| at.elapsed() < interval && *was_used == is_used) {
                continue;
            }

            let interest = match self.looked.insert(path.clone(), (Instant::now(), is_used)) {
                _ if is_used => Interest::Used,
                Some(_) if is_watched => Interest::Awaited,
                _ => Interest::Other,
            };
            due.insert(path.clone(), interest);
        }
        self.is_looking = !due.is_empty();
        due
    }

    /// Takes the result of a look. `asked`: what [`Self::due`] has returned.
    pub(super) fn seen(
        &mut self,
        machine: &mut Machine,
        asked: &BTreeMap<String, Interest>,
        all: &BTreeMap<String, Seen>,
    ) {
        self.is_looking = false;
        for (path, seen) in all {
            let folder = machine.folders.entry(path.clone()).or_default();
            // A task has started meanwhile, and this look has not identified the disk.
            if asked.get(path) != Some(&Interest::Used) && !folder.uses.is_empty() {
                continue;
            }
            folder.see(seen);

            let is_wanted = self.wanted.contains_key(path);
            let is_deleted = seen.kind == Kind::Unknown && !folder.is_missing;
            let is_needed = match folder.kind {
                Kind::Network => true,
                _ if folder.uses.is_empty() => is_wanted && folder.has_files,
                kind => is_wanted || kind == Kind::Local && !is_deleted,
            };
            if !is_needed {
                machine.folders.remove(path);
            }
        }

        let former = machine.folders.iter().filter(|(path, _)| !self.wanted.contains_key(*path));
        let former = BTreeSet::from_iter(former.map(|(path, folder)| (folder.stamp(), path.clone())));
        for (_, path) in former.iter().rev().skip(FORMER_MAX) {
            machine.folders.remove(path);
        }
    }
}

fn wanted_paths(tables: &Tables, me: NodeId, machine: &Machine) -> BTreeMap<String, bool> {
    let mut wanted = BTreeMap::new();
    for document in tables.services.all() {
        let paths = Paths::new(&tables.volumes.machines, &document.id, &document.spec);
        let Some(paths) = paths.filter(|paths| paths.are_followed() || is_resting(tables, document)) else { continue };
        for (path, last) in paths.on(me, machine) {
            *wanted.entry(path).or_default() |= last.is_some_and(|last| last.folder.kind == Kind::Local);
        }
    }
    wanted
}

/// Whether a service is scaled to 0, and has had one replica as far as its records tell.
fn is_resting(tables: &Tables, document: &Document) -> bool {
    document.spec.mode == Mode::Replicated(0)
        && tables.tasks().of_service(&document.id).all(|task| task.record.slot == SLOT)
}

/// Records which services run on the folders of this machine. Labels play no part here, so a task whose label is removed stays where it is.
pub(super) struct FolderRecorder<'a> {
    pub(super) machine: &'a mut Machine,
    pub(super) own: &'a OwnTasks,
    pub(super) tables: &'a Tables,
    pub(super) me: NodeId,
}

impl FolderRecorder<'_> {
    /// A task is about to start. Returns what it has to find.
    pub(super) fn mount(&mut self, id: &str, document: &Document) -> ExpectedFolders {
        let (tables, mut expected) = (self.tables, ExpectedFolders::default());
        let machines = &tables.volumes.machines;
        let is_first = self.own.get(id).is_some_and(|task| task.record.slot == SLOT);
        let paths = Paths::new(machines, &document.id, &document.spec);
        let Some(paths) = paths.filter(|paths| is_first && paths.are_followed()) else { return expected };

        let home = tables.recorded_folders(document, &paths).home;
        for (path, last) in paths.on(self.me, self.machine) {
            let is_home = |last: &LastUse<'_>| {
                home.as_ref()
                    .is_some_and(|home| home.node == last.node && home.paths.iter().any(|path| path == last.path))
            };
            let expectation = match (&last, self.machine.folders.get(&path)) {
                (Some(last), Some(own)) if is_home(last) && last.node == self.me => {
                    Expectation::Home(Box::new(own.clone()))
                }
                (Some(last), _) if is_home(last) => Expectation::Files,
                _ => Expectation::Anything,
            };
            let is_recorded =
                last.as_ref().is_some_and(|last| last.node == self.me && !machines.is_folder_given_up(self.me, &path));
            if !is_recorded {
                self.record(&path, last.as_ref(), &document.name, machines.next_folder_stamp(now_unix_ms()), true);
            }
            expected.0.insert(path, expectation);
        }
        expected
    }

    fn record(&mut self, path: &str, last: Option<&LastUse<'_>>, service: &str, stamp: u64, is_pending: bool) {
        let folder = self.machine.folders.entry(path.to_owned()).or_default();
        // This machine may never have had the file server mounted.
        if last.is_some_and(|last| last.folder.kind == Kind::Network) {
            folder.set_kind(Kind::Network);
        }
        folder.record(service, stamp, is_pending);
    }

    /// Records what has happened since the last call.
    pub(super) fn note_all(mut self) {
        let mut newest = BTreeMap::<&str, (&String, &OwnTask)>::new();
        for (id, task) in
            self.own.iter().filter(|(_, task)| task.record.slot == SLOT && task.record.state != State::Claimed)
        {
            let order = |task: &OwnTask| (task.record.state.is_live(), task.record.created_ms);
            let known = newest.entry(&task.service.name).or_insert((id, task));
            if order(task) > order(known.1) {
                *known = (id, task);
            }
        }

        for (id, task) in newest.values() {
            self.adopt(id, task);
        }
        let machines = &self.tables.volumes.machines;
        for (path, folder) in &mut self.machine.folders {
            folder.uses.retain_mut(|used| {
                let task = newest.get(used.service.as_str()).map(|(_, task)| &task.record);
                used.is_pending &= task.is_none_or(|task| task.container.is_none());
                // A start that has failed leaves no data, and the next task may try another node.
                task.is_some_and(|task| task.state.is_live())
                    || !used.is_pending && !has_moved_on(self.tables, path, used)
            });
            let is_given_up = machines.folder(self.me, path).map(HostFolder::stamp) == Some(folder.stamp())
                && machines.is_folder_given_up(self.me, path);
            if folder.uses.is_empty() || is_given_up {
                folder.forget_disk();
            }
        }
    }

    /// Records a task that an earlier version has started, or whose service has become a singleton since.
    fn adopt(&mut self, id: &str, task: &OwnTask) {
        let (tables, record) = (self.tables, &task.record);
        let machines = &tables.volumes.machines;
        let Some(present) = tables.services.with_id(&task.service.id) else { return };
        let document = task.document.as_ref().unwrap_or(present);
        let Some(paths) = Paths::new(machines, &document.id, &document.spec) else { return };
        if !present.spec.is_singleton() && !paths.are_followed() && !is_resting(tables, present) {
            return;
        }
        let is_later = |other: &ListedTask| {
            let has_run = other.record.container.is_some() && other.record.created_ms > record.created_ms;
            other.record.slot == SLOT && other.name != id && (other.record.state.is_live() || has_run)
        };

        for (path, last) in paths.on(self.me, self.machine) {
            if self.machine.folders.get(&path).is_some_and(|folder| folder.used_by(&present.name).is_some()) {
                continue;
            }
            let stamp = if record.state.is_live() {
                machines.next_folder_stamp(now_unix_ms())
            } else if last.is_none()
                && record.container.is_some()
                && !tables.tasks().of_service(&present.id).any(is_later)
            {
                // Each running task counts more.
                2
            } else {
                continue;
            };
            self.record(&path, last.as_ref(), &present.name, stamp, record.container.is_none());
        }
    }
}

/// Whether a service has run on that path of another machine since a use.
fn has_moved_on(tables: &Tables, path: &str, used: &FolderUse) -> bool {
    let last = tables.volumes.machines.last_folder(&used.service, |_, _| path.to_owned());
    last.is_some_and(|last| last.used.stamp > used.stamp && !last.used.is_pending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SharedTables;

    #[tokio::test(start_paused = true)]
    async fn periodic_survey_skips_paths_that_are_known_as_shared() {
        let tables = SharedTables::new().snapshot();
        let mut survey = FolderSurvey { read: Some(tables.stamps.all_services), ..FolderSurvey::default() };
        let mut machine = Machine::default();
        for (path, kind) in [("/disk", Kind::Local), ("/nfs", Kind::Network), ("/sshfs", Kind::Foreign)] {
            let folder = machine.folders.entry(path.to_owned()).or_default();
            folder.set_kind(kind);
            folder.record("db", 1, false);
            survey.wanted.insert(path.to_owned(), false);
        }

        // An idle automount is foreign until the first look in use has mounted it.
        for expected in [&["/disk", "/sshfs"][..], &["/disk"]] {
            let due = survey.due(&tables, NodeId::from_bytes([1; 16]), &machine);
            assert_eq!(Vec::from_iter(due.keys()), expected);
            survey.seen(&mut machine, &due, &BTreeMap::new());
            tokio::time::advance(CALM_INTERVAL).await;
        }
    }
}
