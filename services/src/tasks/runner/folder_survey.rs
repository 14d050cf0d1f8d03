//! When the agent looks at the [folders](crate::model::volumes::folders) of this machine. No event tells of a copy or a mount.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd::record::NodeId;
use tokio::time::Instant;

use super::fresh_looks::Indexes;
use super::own_folders::is_resting;
use crate::cluster::Tables;
use crate::cluster::stamps::Stamp;
use crate::model::volumes::folders::{HostFolder, Interest, Kind, Seen};
use crate::model::volumes::machine::Machine;

/// Interval of looks at all paths.
const CALM_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of looks at a folder that is empty, missing or outdated while that matters.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Folders that a machine remembers although no service mounts them, at most.
const FORMER_MAX: usize = 256;

/// What the services that mount a path want to know of it.
#[derive(Debug, Clone, Copy, Default)]
struct Want {
    /// A slot has its files on some machine.
    has_home: bool,
    /// A slot waits for a machine, so an operator may be copying its files.
    is_awaited: bool,
    /// The files here are from before a move.
    is_former: bool,
    /// A service was written since the last look. A script may have filled the folder a moment before.
    is_fresh: bool,
}

/// Whether a folder has uses, and whether one of them goes on. A change of that is a reason for a look.
fn phase(folder: Option<&HostFolder>) -> [bool; 2] {
    let uses = folder.map_or(&[][..], |folder| &folder.uses);
    [!uses.is_empty(), uses.iter().any(|used| used.ended == 0)]
}

#[derive(Debug, Default)]
pub(super) struct FolderSurvey {
    wanted: BTreeMap<String, Want>,
    /// The services that have these paths, and those of them that wait for a look.
    services: Indexes,
    waiting: Indexes,
    /// The tables from which they are.
    read: Option<Stamp>,
    /// The last look at each path, with the [`phase`] of its folder.
    looked: BTreeMap<String, (Instant, [bool; 2])>,
    /// While a look is under way: the services that it is for.
    asked: Option<Indexes>,
    /// See [`Announcement::surveyed_folders`](crate::model::volumes::announcement::Announcement::surveyed_folders).
    pub(super) surveyed: Indexes,
}

impl FolderSurvey {
    fn read_services(&mut self, tables: &Tables, me: NodeId, machine: &Machine) {
        let (before, known) = (std::mem::take(&mut self.wanted), std::mem::take(&mut self.services));
        self.waiting.clear();
        for document in tables.services.all() {
            let Some(paths) = tables.paths(&document.id, &document.spec) else { continue };
            let folders = tables.recorded_folders(document, &paths);
            if folders.first.is_some() {
                self.waiting.insert(document.id.clone(), document.index);
            } else if !paths.are_followed() && !is_resting(tables, document) && !document.spec.is_job() {
                continue;
            }
            self.services.insert(document.id.clone(), document.index);
            let has_source = folders.first.as_ref().is_some_and(|first| first.source.is_some());
            for (source, path, last) in paths.on(me, machine) {
                let is_former = machine.folders.get(&path).is_some_and(|own| paths.moved_to(source, own).is_some());
                let was_fresh = before.get(&path).is_some_and(|want| want.is_fresh);
                let want = self.wanted.entry(path).or_default();
                want.has_home |= last.is_some_and(|last| last.folder.kind == Kind::Local);
                want.is_awaited |=
                    has_source && !document.spec.is_job() || folders.home.as_ref().is_some_and(|home| home.is_excluded);
                want.is_former |= is_former;
                want.is_fresh |= was_fresh || known.get(&document.id) != Some(&document.index);
            }
        }
        self.looked.retain(|path, _| self.wanted.contains_key(path) || machine.folders.contains_key(path));
    }

    /// The paths to look at now.
    pub(super) fn due(&mut self, tables: &Tables, me: NodeId, machine: &Machine) -> BTreeMap<String, Interest> {
        if self.read.replace(tables.stamps.all_services) != self.read {
            self.read_services(tables, me, machine);
        }
        let mut due = BTreeMap::new();
        if self.asked.is_some() {
            return due;
        }

        for path in BTreeSet::from_iter(self.wanted.keys().chain(machine.folders.keys())) {
            let (folder, want) = (machine.folders.get(path), self.wanted.get(path).copied().unwrap_or_default());
            let now @ [is_used, _] = phase(folder);
            // A look would mount an idle automount, and hang if its file server is dead. The look before a start mounts it.
            let was_seen_in_use = self.looked.get(path).is_some_and(|(_, [was_used, _])| *was_used);
            let is_shared = folder.is_some_and(|folder| match folder.kind {
                Kind::Network => is_used,
                Kind::Foreign => is_used && was_seen_in_use && self.wanted.contains_key(path),
                Kind::Local | Kind::NoFolder | Kind::Unknown => false,
            });
            let may_fill =
                folder.is_none_or(|folder| matches!(folder.kind, Kind::Local | Kind::Unknown) && !folder.has_files);
            let is_watched = may_fill && want.has_home || want.is_awaited && (may_fill || want.is_former);
            let interval = if is_watched { WATCH_INTERVAL } else { CALM_INTERVAL };
            let is_known = self.looked.get(path).is_some_and(|(at, before)| at.elapsed() < interval && *before == now);
            if is_shared || is_known && !want.is_fresh {
                continue;
            }

            let interest = match self.looked.insert(path.clone(), (Instant::now(), now)) {
                _ if want.is_former => Interest::Former,
                _ if is_used => Interest::Used,
                Some(_) if is_watched && (want.has_home || !want.is_fresh) => Interest::Awaited,
                _ => Interest::Other,
            };
            due.insert(path.clone(), interest);
        }
        self.wanted.values_mut().for_each(|want| want.is_fresh = false);
        if !due.is_empty() {
            self.asked = Some(self.waiting.clone());
        } else if self.surveyed != self.waiting {
            self.surveyed = self.waiting.clone();
        }
        due
    }

    /// Takes the result of a look. `asked`: what [`Self::due`] has returned.
    pub(super) fn seen(
        &mut self,
        machine: &mut Machine,
        asked: &BTreeMap<String, Interest>,
        all: &BTreeMap<String, Seen>,
    ) {
        self.surveyed = self.asked.take().unwrap_or_default();
        for (path, seen) in all {
            let folder = machine.folders.entry(path.clone()).or_default();
            // A task has started meanwhile, and this look has not identified the disk.
            if !matches!(asked.get(path), Some(Interest::Used | Interest::Former)) && !folder.uses.is_empty() {
                continue;
            }
            folder.see(seen);

            let is_wanted = self.wanted.contains_key(path);
            let is_deleted = seen.kind == Kind::Unknown && !folder.is_missing;
            let is_needed = match folder.kind {
                Kind::Network => is_wanted || !folder.uses.is_empty(),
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
            survey.wanted.insert(path.to_owned(), Want::default());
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
