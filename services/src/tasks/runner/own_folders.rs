//! Records in the description of this machine which services have run on its [folders](crate::model::volumes::folders).

use std::collections::BTreeMap;

use gossipd::record::NodeId;

use super::own_tasks::{OwnTask, OwnTasks};
use crate::cluster::{ListedTask, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::record::TaskRecord;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::model::volumes::folders::{FolderUse, HostFolder, Kind, SLOT};
use crate::model::volumes::last_folders::LastUse;
use crate::model::volumes::machine::Machine;
use crate::tasks::expected_folders::{Expectation, ExpectedFolders};

/// A program that fails within this time has not served, in milliseconds. Without a health check, its task counts as running at once.
const SERVING_MS: u64 = 1_000;

fn has_served(record: &TaskRecord, now_ms: u64) -> bool {
    let running_ms = (record.state == State::Running).then(|| now_ms.saturating_sub(record.at_ms));
    running_ms.or(record.served_ms).is_some_and(|served_ms| served_ms >= SERVING_MS || record.is_stopping)
}

/// Whether a service is scaled to 0, and has had one replica as far as its records tell.
pub(super) fn is_resting(tables: &Tables, document: &Document) -> bool {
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
        let is_first = self.own.get(id).is_some_and(|task| task.record.slot == SLOT) || document.spec.is_job();
        let paths = tables.paths(&document.id, &document.spec);
        let Some(paths) = paths.filter(|paths| is_first && (paths.are_followed() || document.spec.is_job())) else {
            return expected;
        };

        let folders = tables.recorded_folders(document, &paths);
        let drawn = folders.first.and_then(|first| first.source).filter(|source| source.node == self.me);
        let home = folders.home.or(drawn);
        for (source, path, last) in paths.on(self.me, self.machine) {
            let at_home = last.as_ref().map_or(path.as_str(), |last| last.path);
            let home = home.as_ref().filter(|home| home.paths.iter().any(|other| other == at_home));
            let expectation = match (home, self.machine.folders.get(&path).filter(|own| own.is_kept())) {
                (Some(home), Some(own)) if home.node == self.me => Expectation::Home(Box::new(own.clone())),
                (Some(_), _) => Expectation::Files,
                (None, _) if document.spec.is_job() => continue,
                (None, _) => Expectation::Anything,
            };
            let is_own = |last: &LastUse<'_>| last.node == self.me && last.used.service == document.name;
            let is_given_up = machines.is_folder_given_up(self.me, &path);
            if !document.spec.is_job() && (is_given_up || !last.as_ref().is_some_and(is_own)) {
                let is_on_drive = paths.drive(source, |node| tables.excludes(document, node)).is_some();
                self.record(&path, is_on_drive, &document.name, machines.next_folder_stamp(now_unix_ms()), true);
            }
            expected.0.insert(path, expectation);
        }
        expected
    }

    fn record(&mut self, path: &str, is_on_drive: bool, service: &str, stamp: u64, is_pending: bool) {
        let is_given_up = self.tables.volumes.machines.is_folder_given_up(self.me, path);
        let folder = self.machine.folders.entry(path.to_owned()).or_default();
        // This machine may never have had the file server mounted. Otherwise the look before the start tells.
        if is_on_drive {
            folder.set_kind(Kind::Network);
        } else if folder.kind == Kind::Network && is_pending && (is_given_up || folder.uses.is_empty()) {
            folder.set_kind(Kind::Unknown);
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
        let (machines, now_ms) = (&self.tables.volumes.machines, now_unix_ms());
        for (path, folder) in &mut self.machine.folders {
            // A former home stays on record, so that its old files do not count.
            let is_local = folder.kind == Kind::Local;
            folder.uses.retain_mut(|used| {
                let task = newest.get(used.service.as_str()).map(|(_, task)| &task.record);
                let runs = task.is_some_and(|task| task.state.is_live());
                used.is_pending &= task.is_none_or(|task| task.container.is_none());
                if runs || used.ended == 0 {
                    used.is_unproven &= task.is_some_and(|task| !has_served(task, now_ms));
                    (used.ended, used.is_changed) = (if runs { 0 } else { now_ms }, false);
                }
                // A start that has failed leaves no data, and the next task may try another node.
                runs || !used.is_pending && (is_local || !has_moved_on(self.tables, path, used))
            });
            let is_left = |used: &FolderUse| used.ended > 0 && has_moved_on(self.tables, path, used);
            let is_given_up = machines.folder(self.me, path).map(HostFolder::stamp) == Some(folder.stamp())
                && machines.is_folder_given_up(self.me, path);
            if folder.uses.iter().all(is_left) || is_given_up {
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
        let Some(paths) = tables.paths(&document.id, &document.spec) else { return };
        if !present.spec.is_singleton() && !paths.are_followed() && !is_resting(tables, present) {
            return;
        }
        let is_later = |other: &ListedTask| {
            let has_run = other.record.container.is_some() && other.record.created_ms > record.created_ms;
            other.record.slot == SLOT && other.name != id && (other.record.state.is_live() || has_run)
        };

        for (_, path, last) in paths.on(self.me, self.machine) {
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
            let is_on_drive = last.is_some_and(|last| last.folder.kind == Kind::Network);
            self.record(&path, is_on_drive, &present.name, stamp, record.container.is_none());
        }
    }
}

/// Whether a service has run on that path of another machine since a use.
fn has_moved_on(tables: &Tables, path: &str, used: &FolderUse) -> bool {
    let last = tables.volumes.machines.last_folder(&used.service, |_, _| path.to_owned());
    last.is_some_and(|last| last.used.stamp > used.stamp && !last.used.is_pending)
}
