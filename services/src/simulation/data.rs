//! The data in volumes. Each task writes a row, and the next task of its slot has to read that row, unless an operator has said otherwise.
//! The checks know nothing of the planner's rules.

use std::collections::{BTreeMap, BTreeSet};

use super::World;
use super::engine::{Dockerd, Program};
use crate::host::clock::now_unix_ms;
use crate::model::service::{Mode, Mount, MountKind, ServiceSpec};
use crate::model::task::TaskName;
use crate::model::volumes::folders::{Interest, Kind, Seen};
use crate::model::volumes::inventory::{Inventory, Listed, Mark, Questions};
use crate::model::volumes::root::{self, Root};

#[derive(Debug, Clone, Default)]
pub(super) struct Files {
    /// The names of the tasks that have written, or other words.
    pub(super) rows: BTreeSet<String>,
    pub(super) changed: u64,
    /// The stamp of the move that has brought them.
    pub(super) committed: Option<u64>,
    /// The data is on a volume of a plugin that all machines reach. Its rows are not compared.
    pub(super) is_global: bool,
    /// The number of the disk that is mounted at its folder. 0: it is on the disk of the engine.
    pub(super) mount: u64,
}

/// The disk of an engine.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) mark: Mark,
    pub(super) volumes: BTreeMap<String, Files>,
    /// How often the devices of the machine have got other names.
    pub(super) renamings: u64,
    /// The row with which the checker marks a copy while `volume use` runs. It must not look like a restore.
    pub(super) marker: Option<String>,
}

impl Disk {
    /// The folder of a volume is `/NAME`.
    pub(super) fn root(&self, name: &str) -> Option<Root> {
        let absent = Files::default();
        let Files { rows, mount, is_global, .. } = self.volumes.get(name).unwrap_or(&absent);
        let path = format!("/{name}");
        let disk = root::Disk {
            point: if *mount == 0 { "/".to_owned() } else { path.clone() },
            source: format!("/dev/disk{}", mount + self.renamings),
            id: Some(format!("{}-{mount}", self.mark)),
            uuid: None,
            mount: mount * 1_000 + self.renamings,
            has_engine: *mount == 0,
        };
        let has_files = rows.iter().any(|row| Some(row) != self.marker.as_ref());
        (!is_global).then_some(Root { path, disk, has_files, ..Root::default() })
    }

    /// Adds rows to a volume, which is created if it does not exist.
    pub(super) fn write(&mut self, volume: &str, rows: impl IntoIterator<Item = String>) {
        let files = self.volumes.entry(volume.to_owned()).or_default();
        for row in rows {
            files.rows.insert(row);
            files.changed = now_unix_ms();
        }
    }

    pub(super) fn has(&self, volume: &str, row: &str) -> bool {
        self.volumes.get(volume).is_some_and(|files| files.rows.contains(row))
    }

    pub(super) fn inventory(&self, questions: &Questions) -> Inventory {
        let listed = |name: &String, files: &Files| match files.is_global {
            true => Listed { setup: 1, export: 1, is_of_plugin: true, ..Listed::default() },
            false => Listed {
                is_empty: files.rows.is_empty(),
                changed: questions.changes.contains(name).then_some(files.changed),
                ..Listed::default()
            },
        };
        let volumes = self.volumes.iter().map(|(name, files)| (name.clone(), listed(name, files))).collect();
        let roots = questions.roots.keys().filter_map(|name| Some((name.clone(), self.root(name)?))).collect();
        Inventory { folder: self.mark, volumes, roots, ..Inventory::default() }
    }
}

/// What is at a path of one machine. A path without such an entry is on a file server.
#[derive(Debug, Clone, Default)]
pub(super) struct Folder {
    pub(super) kind: Kind,
    /// The names of the tasks that have written, or other words.
    pub(super) rows: BTreeSet<String>,
    /// The latest `mtime` of its files.
    pub(super) written_ms: u64,
    /// Its disk is mounted at `/srv`.
    pub(super) is_mounted: bool,
}

impl Folder {
    pub(super) const fn is_local(&self) -> bool {
        matches!(self.kind, Kind::Local | Kind::NoFolder)
    }

    pub(super) fn seen(folder: Option<&Self>, path: &str, interest: Interest) -> Seen {
        let Some(folder) = folder else { return Seen { kind: Kind::Network, ..Seen::default() } };
        let point = if folder.is_mounted { "/srv" } else { "/" };
        let disk = root::Disk { point: point.to_owned(), id: Some(point.to_owned()), ..root::Disk::default() };
        let has_files = folder.kind == Kind::Local && folder.is_mounted && !folder.rows.is_empty();
        let root = Root { path: path.to_owned(), disk, has_files, ..Root::default() };
        Seen { kind: folder.kind, root, written_ms: (interest == Interest::Former).then_some(folder.written_ms) }
    }
}

/// A slot, and one of the volumes that it writes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    pub(super) service: String,
    pub(super) slot: u32,
    pub(super) volume: String,
}

fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.mounts.iter().filter(|mount| mount.kind == MountKind::Volume)
}

impl World {
    pub(super) fn disk_of(&mut self, machine: usize) -> &mut Disk {
        &mut self.machines[machine].dockerd.disk
    }

    /// `docker run -v VOLUME:/data`, which writes these rows.
    pub(super) fn write_by_hand(&mut self, machine: usize, volume: &str, rows: impl IntoIterator<Item = String>) {
        self.note(&format!("node{machine}: an operator writes to volume {volume}"));
        self.disk_of(machine).write(volume, rows);
        self.machines[machine].dockerd.happened.volumes.notify_one();
    }

    /// Copies a volume to another machine.
    pub(super) fn copy(&mut self, volume: &str, from: usize, to: usize) {
        let rows = self.disk_of(from).volumes[volume].rows.clone();
        self.write_by_hand(to, volume, rows);
    }

    /// An operator does without the rows in a copy.
    pub(super) fn release(&mut self, machine: usize, volume: &str, is_meant: impl Fn(&Writer) -> bool) {
        let Dockerd { disk, unmounted, .. } = &self.machines[machine].dockerd;
        // The copy of an interrupted move has the rows of tasks that run on at its source.
        let others = self.machines.iter().enumerate().filter(|(other, _)| *other != machine);
        let running =
            Vec::from_iter(others.flat_map(|(_, other)| other.dockerd.running()).map(|program| &program.name));
        self.rows.retain(|writer, row| {
            writer.volume != volume
                || !(disk.has(volume, row) || unmounted.contains(row))
                || !is_meant(writer)
                || running.contains(&&*row)
        });
    }

    /// `docker volume rm`, which the engine refuses while a container needs the volume.
    pub(super) fn remove_volume(&mut self, machine: usize, volume: &str) {
        let has_it =
            |program: &Program| !program.has_ended() && volumes(&program.spec).any(|mount| mount.source == volume);
        if !self.machines[machine].dockerd.programs.iter().any(has_it) {
            self.note(&format!("node{machine}: an operator removes volume {volume}"));
            let unmounted = std::mem::take(&mut self.machines[machine].dockerd.unmounted);
            self.release(machine, volume, |_| true);
            self.machines[machine].dockerd.unmounted = unmounted;
            if self.disk_of(machine).volumes.remove(volume).is_some() {
                self.machines[machine].dockerd.happened.remove_volume(volume);
            }
        }
    }

    /// The machine whose disk has the last row of a slot.
    pub(super) fn machine_with_row(&self, writer: &Writer) -> Option<usize> {
        let row = self.rows.get(writer)?;
        self.all().find(|machine| self.machines[*machine].dockerd.disk.has(&writer.volume, row))
    }

    /// Rule 2, for a container that starts. Then it writes its row.
    pub(super) fn check_rows(&mut self, machine: usize, task: &str, spec: &ServiceSpec) {
        let (Mode::Replicated(slots), false) = (spec.mode, spec.has_caches()) else { return };
        let slot = TaskName::parse(task).slot.parse().unwrap_or(0);
        for volume in volumes(spec).filter(|mount| mount.is_written).map(|mount| &mount.source) {
            if self.disk_of(machine).volumes.get(volume).is_some_and(|files| files.is_global) {
                continue;
            }
            let writer = Writer { service: spec.name.clone(), slot, volume: volume.clone() };
            match self.rows.insert(writer, task.to_owned()) {
                Some(row) if !self.disk_of(machine).has(volume, &row) && self.choosing == 0 => {
                    self.report(format!(
                        "lost data: {task} starts on node{machine}, where {volume} lacks the row {row}"
                    ));
                }
                Some(row) if !row.starts_with("chosen") => {}
                // The operator has scaled the service down, and a slot without data goes on with that of a former slot.
                _ => self.release(machine, volume, |other| other.service == spec.name && other.slot > slots),
            }
            self.disk_of(machine).write(volume, [task.to_owned()]);
        }
    }

    /// Rule 7.
    pub(super) fn reader_without_rows(&self) -> Option<String> {
        let running = || self.all().flat_map(|n| self.machines[n].dockerd.running().map(move |program| (n, program)));
        running().filter(|(_, program)| program.spec.mode != Mode::Global).find_map(|(machine, reader)| {
            let unread = volumes(&reader.spec)
                .filter(|mount| !mount.is_written && !reader.spec.is_cache(&mount.source))
                .find(|read| {
                    let writes = |program: &Program| {
                        volumes(&program.spec).any(|mount| mount.is_written && mount.source == read.source)
                    };
                    let mut writers = running().filter(|(_, program)| writes(program)).peekable();
                    // An operator has given up all rows, and their tasks run on.
                    if self.rows.keys().all(|writer| writer.volume != read.source) {
                        return writers.peek().is_some() && writers.all(|(other, _)| other != machine);
                    }
                    writers.peek().is_some()
                        && !self.rows.iter().any(|(writer, row)| {
                            writer.volume == read.source && self.machines[machine].dockerd.disk.has(&read.source, row)
                        })
                })?;
            Some(format!("unread data: {} on node{machine} finds no last row in {}", reader.name, unread.source))
        })
    }
}
