//! When the engine is asked for its volumes, and what is asked. A list is cheap; the time of a volume's last change takes a walk through its
//! files, and matters only if another machine has a volume of that name.

use std::collections::BTreeSet;
use std::time::Duration;

use gossipd::record::NodeId;
use tokio::time::Instant;

use crate::cluster::Tables;
use crate::model::volumes::inventory::Questions;
use crate::model::volumes::machine::Machine;
use crate::model::volumes::state::{Backing, OnDisk};

/// Interval of lists and walks while the engine tells of no change.
const CALM_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of lists while a decision may depend on a volume that is empty, missing or not mounted, or while a disk has a twin. No event tells when that ends.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// Interval of lists while a task is about to create a volume, or the engine does not answer. Also that of looking for new questions, and
/// the least time between two walks.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Survey {
    /// When the engine has answered last, and whether that answer was complete. None: a question is open.
    answered: Option<(Instant, bool)>,
    /// Something has happened to a volume since the last list, and since the last walk.
    is_list_old: bool,
    is_walk_old: bool,
    /// The last questions with a walk, and their time.
    walked: Option<(Questions, Instant)>,
    looked: Instant,
}

impl Default for Survey {
    fn default() -> Self {
        let now = Instant::now();
        Self { answered: Some((now, false)), is_list_old: true, is_walk_old: true, walked: None, looked: now }
    }
}

impl Survey {
    pub(super) const fn set_old(&mut self) {
        (self.is_list_old, self.is_walk_old) = (true, true);
    }

    pub(super) fn answered(&mut self, is_complete: bool) {
        self.answered = Some((Instant::now(), is_complete));
    }

    /// What the engine is asked now, if anything.
    pub(super) fn due(&mut self, tables: &Tables, me: NodeId, machine: &Machine) -> Option<Questions> {
        let (answered, is_complete) = self.answered.filter(|_| self.is_list_old || self.looked.elapsed() >= RETRY)?;
        self.looked = Instant::now();
        let questions = questions(tables, me, machine);
        let walks = self.walked.as_ref().is_none_or(|(before, at)| {
            at.elapsed() >= if self.is_walk_old || *before != questions { RETRY } else { CALM_INTERVAL }
        });
        let is_watched = !questions.devices.is_empty()
            || machine.volumes.iter().any(|(name, volume)| match volume.on_disk() {
                OnDisk::Missing { folder, .. } => folder == machine.folder,
                OnDisk::Unmounted => true,
                _ if volume.has_twin() => true,
                OnDisk::Empty => {
                    questions.changes.contains(name) && !tables.volumes.machines.classify(me, name, volume).is_blank()
                }
                OnDisk::Data | OnDisk::Planned => false,
            });
        let is_due = !is_complete || is_watched && answered.elapsed() >= WATCH_INTERVAL;
        if !self.is_list_old && !walks && !is_due {
            return None;
        }
        (self.answered, self.is_list_old) = (None, false);
        if !walks {
            return Some(Questions { changes: BTreeSet::new(), ..questions });
        }
        (self.walked, self.is_walk_old) = (Some((questions.clone(), Instant::now())), false);
        Some(questions)
    }
}

fn questions(tables: &Tables, me: NodeId, machine: &Machine) -> Questions {
    let others = || tables.volumes.machines.iter().filter(|(node, _)| *node != me).map(|(_, other)| other);
    let is_contested = |name: &String| {
        machine.removed.contains_key(name)
            || others().any(|machine| machine.volumes.contains_key(name) || machine.removed.contains_key(name))
    };
    let idle = machine.volumes.iter().filter(|(_, volume)| volume.uses.iter().all(|used| used.ended_ms().is_some()));
    let changes = idle
        .filter(|(name, volume)| volume.backing() == Backing::Plain && is_contested(name))
        .map(|(name, _)| name.clone());
    let mounts = tables.services.all().flat_map(|service| &service.spec.mounts);
    let devices = mounts.filter_map(|mount| mount.device.clone()).collect();
    let watched = machine.volumes.iter().filter(|(_, volume)| volume.is_watched());
    let roots =
        watched.map(|(name, volume)| (name.clone(), volume.disks.folder.as_ref().map(|folder| folder.path.clone())));
    Questions { changes: changes.collect(), roots: roots.collect(), devices }
}
