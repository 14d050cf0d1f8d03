//! Where the latest confirmed write of a single replica is, and the promises about it. Nothing here knows the planner's rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::host::clock::now_unix_ms;
use crate::model::service::ServiceSpec;
use crate::simulation::engine::Program;
use crate::simulation::folders::PATH;
use crate::simulation::operator::VOLUME;
use crate::simulation::{Machine, World};

/// The names that the database has in stack files.
pub(super) const NAMES: [&str; 3] = ["db", "postgres", "main"];
/// A second program of the image on the same files. Only a variable tells it from the database.
pub(super) const ROLE: &str = "queue";
pub(super) const BACKUP: &str = "backup";
/// How long a singleton keeps its slot on a node without an agent.
const AGENT_LIMIT: Duration = Duration::from_secs(300);
/// How long a decision may take until its container starts or ends.
const LAG: Duration = Duration::from_secs(8);
/// A machine that has been away for so long may count as failed.
const FAILED: Duration = Duration::from_secs(55);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    Volume,
    Folder,
    Drive,
    Memory,
}

#[derive(Debug)]
pub(in crate::simulation) struct Writes {
    pub(super) store: Store,
    /// The number of the latest confirmed write.
    pub(super) latest: u64,
    drive: BTreeSet<String>,
    /// The running containers of the database, each with whether it has the files of the drive.
    on_drive: BTreeMap<String, bool>,
    /// The services that have confirmed a write.
    pub(super) served: BTreeSet<String>,
    /// A database has started on older files, as it may. No single write is the latest one any more.
    pub(super) has_forked: bool,
    /// The role has not run beside a database yet, so no agent can tell which of two new names should get the files.
    pub(super) is_role_new: bool,
    /// A stack file has had a second writer, or two databases have existed.
    pub(super) has_shared: bool,
    /// The machine of the latest write.
    pub(super) holder: Option<usize>,
    /// Machines with a copy of the folder on which no task has served.
    pub(super) copies: BTreeSet<usize>,
    /// A machine has been silent before the first write, so its files from before the cluster may be unknown.
    pub(super) was_silent: bool,
    /// The containers of which one has to stay, as they have the writes in their memory. Each with its machine.
    pub(super) originals: BTreeMap<String, usize>,
    /// When each machine has last reached each other machine, has last had an agent, and has last been drained or edited away.
    reached: Vec<Vec<Instant>>,
    had_agent: Vec<Instant>,
    pub(super) released: Vec<Option<Instant>>,
    /// Machines whose agents could not fence in time, as the manual describes.
    pub(super) unfenced: BTreeSet<usize>,
    /// When each machine has last been in a majority that could replace the task of each other machine.
    could_replace: Vec<Vec<Option<Instant>>>,
}

/// The number of the latest write among some files.
pub(super) fn version(rows: &BTreeSet<String>) -> u64 {
    rows.iter().filter_map(|row| row.strip_prefix("write ")?.parse().ok()).max().unwrap_or(0)
}

fn is_database(spec: &ServiceSpec) -> bool {
    NAMES.contains(&spec.name.as_str())
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < LAG)
}

impl Writes {
    pub(super) fn new(store: Store, machines: usize) -> Self {
        let now = Instant::now();
        Self {
            store,
            latest: 0,
            drive: BTreeSet::new(),
            on_drive: BTreeMap::new(),
            served: BTreeSet::new(),
            has_forked: false,
            is_role_new: false,
            has_shared: false,
            holder: None,
            copies: BTreeSet::new(),
            was_silent: false,
            originals: BTreeMap::new(),
            reached: vec![vec![now; machines]; machines],
            had_agent: vec![now; machines],
            released: vec![None; machines],
            unfenced: BTreeSet::new(),
            could_replace: vec![vec![None; machines]; machines],
        }
    }

    /// For [`Self::released`].
    pub(super) fn until_calm() -> Instant {
        Instant::now() + Duration::from_secs(3_600)
    }

    /// The files that a container finds. `on_drive`: the drive was mounted at its start.
    pub(super) fn files<'a>(&'a mut self, machine: &'a mut Machine, on_drive: bool) -> &'a mut BTreeSet<String> {
        match (self.store, machine.dockerd.folders.get_mut(PATH).filter(|_| !on_drive)) {
            (Store::Volume, _) => &mut machine.dockerd.disk.volumes.entry(VOLUME.to_owned()).or_default().rows,
            (_, Some(folder)) => &mut folder.rows,
            (_, None) => &mut self.drive,
        }
    }

    pub(super) fn write(&mut self, machine: &mut Machine, on_drive: bool) {
        self.latest += 1;
        *self.files(machine, on_drive) = [format!("write {}", self.latest)].into();
        machine.dockerd.folders.values_mut().for_each(|folder| folder.written_ms = now_unix_ms());
        machine.dockerd.disk.volumes.values_mut().for_each(|files| files.changed = now_unix_ms());
    }

    /// Whether a machine is in a majority now, for which another machine is down, or has lacked its agent for too long.
    fn can_replace(&self, machine: usize, lost: usize) -> bool {
        let away = |other: usize| self.reached[machine][other].elapsed();
        let members = (0..self.reached.len()).filter(|other| away(*other) < FAILED.max(away(lost) + LAG));
        let is_majority = 2 * members.clone().filter(|other| away(*other).is_zero()).count() > members.count();
        is_majority && (!away(lost).is_zero() || self.had_agent[lost].elapsed() >= AGENT_LIMIT)
    }
}

impl World {
    pub(super) fn writes(&mut self) -> &mut Writes {
        self.writes.as_mut().unwrap()
    }

    pub(super) fn reaches(&self, one: usize, other: usize) -> bool {
        let [first, second] = [one, other].map(|machine| &self.machines[machine]);
        let is_heard = |machine: &Machine| machine.gossipd.is_running && !machine.is_cut_off;
        one == other || is_heard(first) && is_heard(second) && first.side == second.side
    }

    pub(super) fn databases(&self) -> impl Iterator<Item = (usize, &Program)> {
        NAMES.iter().flat_map(|name| self.programs(name))
    }

    /// Clients write to each database that takes traffic.
    pub(in crate::simulation) fn follow_writes(&mut self) {
        let Some(mut writes) = self.writes.take() else { return };
        let now = Instant::now();
        for (one, other) in self.all().flat_map(|one| (0..self.machines.len()).map(move |other| (one, other))) {
            if self.reaches(one, other) {
                writes.reached[one][other] = now;
            } else if self.machines[one].agent.is_none() {
                writes.unfenced.insert(one);
            }
        }
        for one in self.all() {
            if self.machines[one].agent.is_some() {
                writes.had_agent[one] = now;
            }
            for lost in self.all().filter(|lost| writes.can_replace(one, *lost)).collect::<Vec<_>>() {
                writes.could_replace[one][lost] = Some(now);
            }
            if self.machines[one].gossipd.is_drained() {
                writes.released[one] = writes.released[one].max(Some(now));
            }
        }

        let serving = self.databases().filter(|(machine, one)| self.machines[*machine].gossipd.routes_to(&one.name));
        let serving = Vec::from_iter(serving.map(|(machine, one)| (machine, one.id.clone(), one.spec.name.clone())));
        if writes.store == Store::Memory {
            self.check_originals(&mut writes);
            if writes.originals.is_empty() {
                writes.originals.extend(serving.iter().map(|(machine, id, _)| (id.clone(), *machine)));
            }
        }
        for (machine, id, name) in serving {
            let on_drive = writes.on_drive[&id];
            writes.write(&mut self.machines[machine], on_drive);
            // No agent can tell that a new name with a constraint has got a copy of the folder.
            let before = writes.holder.replace(machine).filter(|_| writes.store == Store::Folder);
            if writes.served.insert(name) {
                writes.copies.extend(before);
            }
            writes.copies.remove(&machine);
            writes.is_role_new &= self.programs(ROLE).next().is_none();
        }
        self.writes = Some(writes);
    }

    /// Promise 1 for memory: no agent stops the last container that has the writes, unless an operator has asked for that.
    fn check_originals(&mut self, writes: &mut Writes) {
        let running = BTreeSet::from_iter(self.databases().map(|(_, program)| program.id.clone()));
        let ended = Vec::from_iter(writes.originals.extract_if(.., |id, _| !running.contains(id)));
        if let [(id, machine), ..] = &ended[..]
            && writes.originals.is_empty()
            && !is_recent(writes.released[*machine])
        {
            self.report(format!("lost memory: the {id} was stopped"));
        }
    }

    /// Promises 1 and 2, for a container that starts. Returns false in a life without such writes.
    pub(in crate::simulation) fn check_latest_write(&mut self, machine: usize, task: &str, spec: &ServiceSpec) -> bool {
        let Some(mut writes) = self.writes.take() else { return false };
        let (id, on_drive) = (format!("id of {task}"), self.machines[machine].dockerd.folders.is_empty());
        writes.on_drive.insert(id.clone(), on_drive);
        if writes.store == Store::Memory {
            let may_replace =
                |lost: &usize| is_recent(writes.could_replace[machine][*lost]) || is_recent(writes.released[*lost]);
            if writes.originals.values().any(may_replace) {
                writes.originals.values().for_each(|lost| writes.released[*lost] = Some(Writes::until_calm()));
                writes.originals.insert(id, machine);
            }
        } else if is_database(spec) || spec.name == BACKUP {
            self.check_files(&mut writes, machine, task, spec);
        }
        self.writes = Some(writes);
        true
    }

    fn check_files(&mut self, writes: &mut Writes, machine: usize, task: &str, spec: &ServiceSpec) {
        let on_drive = writes.store == Store::Drive && writes.on_drive[&format!("id of {task}")];
        let shares_files = |(other, program): &(usize, &Program)| {
            *other == machine || on_drive && writes.on_drive[&program.id] && !writes.unfenced.contains(other)
        };
        let rival = self.databases().find(shares_files).map(|(_, program)| program.name.clone());
        if let Some(other) = rival.filter(|_| is_database(spec)) {
            self.report(format!("two writers: {task} starts beside {other}"));
        }

        let (found, latest) = (version(writes.files(&mut self.machines[machine], on_drive)), writes.latest);
        if found == latest || writes.has_forked {
            return;
        }
        let is_first = !writes.served.contains(&spec.name);
        // A first constraint can keep a service apart from the volume of another service.
        let may_choose = writes.store == Store::Folder || writes.store == Store::Volume && writes.has_shared;
        let is_chosen = is_first && may_choose && spec.placement.has_constraints();
        let is_unseen = writes.served.is_empty() && writes.store != Store::Volume;
        let is_unknown = is_unseen && (writes.was_silent || spec.placement.has_constraints());
        let has_rival = writes.is_role_new && writes.store == Store::Folder && is_database(spec);
        // A constraint has kept the database apart from the role, so each has a copy.
        let follows_role = spec.name == BACKUP && self.programs(ROLE).any(|(other, _)| other == machine);
        let is_ambiguous =
            follows_role || writes.copies.contains(&machine) || is_first && (!writes.copies.is_empty() || has_rival);
        if !(is_chosen || is_unknown || is_ambiguous) {
            self.report(format!("older files: {task} starts on node{machine} with write {found} of {latest}"));
        } else if is_database(spec) {
            self.note(&format!("{task} goes on with write {found} of {latest}"));
            writes.has_forked = true;
        }
    }
}
