//! Records in the description of this machine which slots use its volumes: when a task starts, when it has ended, and when an operator has
//! chosen a volume for a slot.

use gossipd::record::NodeId;

use super::own_tasks::{OwnTask, OwnTasks};
use super::steps::Mounting;
use crate::cluster::Tables;
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::service::{Mode, MountKind};
use crate::model::task::State;
use crate::model::volumes::known::Choice;
use crate::model::volumes::line::Line;
use crate::model::volumes::machine::{Machine, Usage, Use, Volume, Writing};
use crate::model::volumes::state::OnDisk;
use crate::planner::service::Version;
use crate::planner::sharing::Sharing;
use crate::tasks::expected_volumes::Expected;

/// Whether the planner chooses the nodes of a service by its named volumes.
pub(super) fn depends_on_volumes(document: &Document) -> bool {
    let spec = &document.spec;
    spec.mode != Mode::Global && !spec.has_caches() && spec.mounts.iter().any(|mount| mount.kind == MountKind::Volume)
}

/// What a task has to find behind the name of a volume.
fn expected(machine: &Machine, task: &OwnTask, name: String) -> Expected {
    let volume = machine.volumes.get(&name).filter(|volume| !volume.on_disk().is_missing());
    let exists = volume.is_some_and(|volume| volume.on_disk() != OnDisk::Planned);
    let export = volume.and_then(|volume| volume.backing().export());
    let is_home =
        |volume: &Volume| volume.is_watched() && volume.used_by(&task.service.name, task.record.slot).is_some();
    let is_home = exists && volume.is_some_and(is_home);
    Expected { name, exists, folder: machine.folder, export, recorded: volume.cloned(), is_home }
}

pub(super) struct Recorder<'a> {
    pub(super) machine: &'a mut Machine,
    pub(super) own: &'a OwnTasks,
    pub(super) tables: &'a Tables,
    pub(super) me: NodeId,
}

impl Recorder<'_> {
    /// A task is about to start.
    pub(super) fn mount(&mut self, id: &str, document: &Document) -> Mounting {
        let (tables, mut mounting) = (self.tables, Mounting::default());
        let (Some(task), Some(names)) = (self.own.get(id), self.own.names(tables, id, document)) else {
            return mounting;
        };
        let (version, slot) = (Version::of(document), task.record.slot);
        let sharing = Sharing::new(&tables.volumes.machines, &document.id, &document.spec, version);
        let sources = |is_written| {
            document.spec.volumes_of_node(version.rules, is_written).map(move |source| (source, is_written))
        };
        for (source, is_written) in sources(false).chain(sources(true)) {
            let Ok(name) = names.expand(source) else { continue };
            let stamp = tables.volumes.machines.next_stamp(&name, now_unix_ms());
            let usage = match document.spec.mode {
                _ if !is_written || document.spec.is_cache(source) => Usage::Blank,
                Mode::Global => Usage::Global,
                Mode::Replicated(slots) => {
                    let (writing, is_new) = self.writing((&document.name, slot), slots, (&name, stamp));
                    mounting.asks |= is_new;
                    Usage::Slot(writing)
                }
            };
            self.machine.mount(&name, usage, stamp);
            if let Some(original) = sharing.as_ref().and_then(|sharing| sharing.original(source, slot))
                && let Some(volume) = self.machine.volumes.get_mut(&name)
            {
                volume.expect(original);
            }
            mounting.volumes.push(expected(self.machine, task, name));
        }
        mounting
    }

    /// The use of a volume by a slot of a service with so many slots, and whether the other nodes have to confirm it.
    fn writing<'b>(
        &self,
        (service, slot): (&'b str, u32),
        slots: u32,
        (name, stamp): (&str, u64),
    ) -> (Writing<'b>, bool) {
        let machines = &self.tables.volumes.machines;
        let mut uses = self.machine.volumes.get(name).into_iter().flat_map(|volume| &volume.uses);
        let before = uses.find(|used| used.is_of(service, slot) && !used.is_pending);
        let is_new = before.is_none() || machines.is_given_up(self.me, name);
        let is_chosen = before.is_some_and(|used| self.choices().any(|choice| choice.used.stamp == used.stamp));
        let writing = Writing {
            service,
            slot,
            line: machines.line((service, slot), stamp),
            is_pending: is_new,
            replaces_above: (is_new || is_chosen).then_some(slots),
        };
        (writing, is_new)
    }

    /// What operators have chosen on this machine.
    fn choices(&self) -> impl Iterator<Item = &Choice> {
        let is_here = |choice: &&Choice| choice.node == self.me || self.machine.former.contains(&choice.node);
        self.tables.volumes.machines.choices().filter(is_here)
    }

    /// Records what has happened since the last call. Returns whether a task has ended.
    pub(super) fn note_all(mut self) -> bool {
        self.note_choices();
        self.note_tasks();
        let own = self.own;
        let runs = |name: &str, used: &Use| {
            own.iter().any(|(_, task)| {
                let is_meant = used.is_of(&task.service.name, task.record.slot) && task.record.state.has_begun();
                is_meant && task.record.data.volumes.iter().any(|volume| volume == name)
            })
        };
        self.machine.note_ends(runs, now_unix_ms())
    }

    /// A choice becomes a use, so the machine keeps it without the register, for example in a new cluster.
    fn note_choices(&mut self) {
        let is_open = |Choice { volume: name, used, .. }: &&Choice| {
            let mut removed = self.machine.removed.get(name).into_iter().flatten();
            let is_due = self.machine.volumes.get(name).is_some_and(|volume| {
                volume.is_listed()
                    && volume.stamp <= used.stamp
                    && volume.used_by(&used.service, used.slot) < Some(used.stamp)
            });
            is_due
                && !self.tables.volumes.machines.is_given_up(self.me, name)
                && removed.all(|removal| removal.stamp < used.stamp)
        };
        let mut open: Vec<_> = self.choices().filter(is_open).cloned().collect();
        open.sort_by_key(|choice| choice.used.stamp);
        for Choice { volume, used: Use { service, slot, stamp, line, .. }, .. } in open {
            self.machine.mount(
                &volume,
                Usage::Slot(Writing { service: &service, slot, line, ..Writing::default() }),
                stamp,
            );
        }
    }

    /// Records the volumes of tasks that an earlier version has started.
    fn note_tasks(&mut self) {
        let (own, tables, me) = (self.own, self.tables, self.me);
        let machines = &tables.volumes.machines;
        for (_, task) in own.iter().filter(|(_, task)| !task.record.data.volumes.is_empty()) {
            let Some(document) = tables.services.find(&task.service.id).filter(|document| depends_on_volumes(document))
            else {
                continue;
            };
            let (service, slot) = (document.name.as_str(), task.record.slot);
            if task.record.state == State::Running {
                self.machine.confirm(&task.record.data.volumes, service, slot);
            }
            for name in task.record.data.volumes.iter().filter(|name| !machines.is_given_up(me, name)) {
                let Some(volume) = self.machine.volumes.get(name).filter(|volume| !volume.on_disk().is_missing())
                else {
                    continue;
                };
                let is_unknown = volume.uses.is_empty() && !self.machine.removed.contains_key(name);
                let stamp = match task.record.state {
                    State::Running if volume.used_by(service, slot).is_none() && !volume.is_full() => {
                        machines.next_stamp(name, now_unix_ms())
                    }
                    _ if is_unknown && task.record.container.is_some() => task.record.at_ms,
                    _ => continue,
                };
                // Such a use neither begins a line, nor counts as older than the line that the slot has.
                let line = machines.lowest_line((service, slot)).map_or(Line::Unknown, Line::Number);
                self.machine.mount(name, Usage::Slot(Writing { service, slot, line, ..Writing::default() }), stamp);
            }
        }
    }
}
