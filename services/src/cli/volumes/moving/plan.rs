//! Which volumes a move takes, and why it is refused, as far as the tables tell. Pure.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use gossipd::record::{NodeId, Status};

use crate::args::MoveArgs;
use crate::cli::volumes::{SLOTS_MAX, check_no_folder, choice, is_of};
use crate::cluster::view::ViewData;
use crate::cluster::{ListedTask, Tables};
use crate::model::service::Mode;
use crate::model::template::reads_node;
use crate::model::volumes::known::{Machines, Presence, register_name};
use crate::model::volumes::move_seal::Slot;
use crate::model::volumes::state::{Backing, CopyState};
use crate::planner::plan::{Refusal, Service, refusal_of};
use crate::planner::service::slots;

/// A slot that has a task or data on the source.
struct User {
    slot: Slot,
    service: Service,
    /// The names of all its volumes on the source.
    volumes: BTreeSet<String>,
    has_node_in_name: bool,
    /// The service is scaled to 0.
    is_idle: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// Each with the slots that have their data in it. A volume without slots is only read: it is copied if the target lacks it.
    pub(super) volumes: BTreeMap<String, Vec<Slot>>,
}

/// A member, by its host name or the beginning of its id.
fn find_node(tables: &Tables, reference: &str) -> Result<NodeId> {
    let is_named = |id: NodeId| {
        tables.host_name(id) == reference || !reference.is_empty() && id.to_string().starts_with(reference)
    };
    let named =
        Vec::from_iter(tables.members.iter().filter(|member| member.status != Status::Left && is_named(member.id)));
    match named[..] {
        [member] => Ok(member.id),
        [] => bail!("no node is {reference:?}: 'gossipctl members' lists them"),
        _ => bail!("several nodes are {reference:?}: use an id from 'gossipctl members'"),
    }
}

fn users(tables: &Tables, data: &ViewData, from: NodeId) -> Vec<User> {
    let (machines, mut found) = (&tables.volumes.machines, Vec::new());
    let Some(machine) = machines.get(from) else { return found };
    for document in tables.services.all().filter(|document| !document.spec.mounts.is_empty()) {
        let service = data.planned(tables, document);
        let Some(volumes) = &service.volumes else { continue };
        let sources = || volumes.written.iter().chain(&volumes.read);
        for number in slots(&document.spec).all().take(SLOTS_MAX) {
            let (slot, name) =
                ((document.name.clone(), number), |source: &String| volumes.name(source, number, from, machine));
            let has_data =
                volumes.written.iter().any(|source| machines.slots_at_home(from, &name(source)).contains(&slot));
            if has_data || live_tasks(tables, from).any(|task| is_of(task, &slot)) {
                found.push(User {
                    slot,
                    service: service.clone(),
                    volumes: sources().map(name).collect(),
                    has_node_in_name: sources().any(|source| reads_node(source)),
                    is_idle: document.spec.mode == Mode::Replicated(0),
                });
            }
        }
    }
    found
}

fn live_tasks(tables: &Tables, node: NodeId) -> impl Iterator<Item = &ListedTask> {
    tables.tasks_on(node).filter(|task| task.record.state.has_begun())
}

/// Whether a slot gets a task when its volumes are there. A job, and a task that runs once, may have done their work.
pub(super) fn should_run(tables: &Tables, slot @ (service, number): &Slot) -> bool {
    tables.services.find(service).is_some_and(|document| {
        let (spec, mut own) = (&document.spec, tables.tasks().iter().filter(|task| is_of(task, slot)));
        let is_wanted = matches!(spec.mode, Mode::Replicated(replicas) if *number <= replicas);
        let is_due = own.any(|task| task.record.state.is_live()) || tables.past(document).run(*number).is_none();
        is_wanted && is_due && !spec.is_job() && spec.restart.after_failure
    })
}

pub(super) fn slot_names<'a>(slots: impl IntoIterator<Item = &'a Slot>) -> String {
    Vec::from_iter(slots.into_iter().map(|(service, slot)| format!("{service}.{slot}"))).join(", ")
}

impl Plan {
    /// Also returns the slots that have to run afterwards.
    ///
    /// # Errors
    /// Why the move is refused, with the way out.
    pub(super) fn new(tables: &Tables, args: &MoveArgs) -> Result<(Self, Vec<Slot>)> {
        check_no_folder(&args.volumes)?;
        let (machines, data) = (&tables.volumes.machines, ViewData::of(tables));
        let (from, to) = (find_node(tables, &args.from)?, find_node(tables, &args.to)?);
        ensure!(from != to, "--from and --to are the same node");
        let mut names = Self { from, to, volumes: BTreeMap::new() }.wanted(machines, args)?;
        // All volumes of a task move together, and other tasks may have some of them.
        let (mut others, mut moved) = (users(tables, &data, from), Vec::new());
        while let Some(at) = others.iter().position(|user| !user.volumes.is_disjoint(&names)) {
            let user = others.remove(at);
            names.extend(user.volumes.iter().cloned());
            moved.push(user);
        }
        let with_slots = |name: String| {
            let (slots, volume) = (machines.slots_at_home(from, &name), machines.volume(from, &name)?);
            let is_there =
                matches!(machines.classify(from, &name, volume), CopyState::Kept { disk, .. } if !disk.is_missing());
            let is_read = is_there && volume.uses.is_empty() && volume.backing() == Backing::Plain;
            (!slots.is_empty() || is_read).then_some((name, slots))
        };
        let plan = Self { from, to, volumes: names.into_iter().filter_map(with_slots).collect() };
        if !plan.volumes.is_empty() {
            plan.check_nodes(tables)?;
            plan.held().iter().try_for_each(|name| plan.check_volume(tables, name))?;
            moved.iter().try_for_each(|user| plan.check_user(tables, &data, user))?;
        }
        let running = moved.into_iter().map(|user| user.slot);
        Ok((plan, running.filter(|slot| should_run(tables, slot)).collect()))
    }

    /// The volumes that the command names, or all homes. A volume that has moved already is left out.
    fn wanted(&self, machines: &Machines, args: &MoveArgs) -> Result<BTreeSet<String>> {
        let is_home = |node, name: &str| !machines.slots_at_home(node, name).is_empty();
        if args.volumes.is_empty() {
            let all = machines
                .get(self.from)
                .with_context(|| format!("{} has not told its volumes: does its agent run?", args.from))?;
            let homes = all
                .volumes
                .iter()
                .filter(|(name, volume)| volume.backing().export().is_none() && is_home(self.from, name));
            return Ok(homes.map(|(name, _)| name.clone()).collect());
        }
        for name in &args.volumes {
            ensure!(
                is_home(self.from, name) || is_home(self.to, name),
                "no slot has its data in a volume {name:?} on {}: 'gossipctl service volume ls' lists the homes",
                args.from
            );
        }
        Ok(args.volumes.iter().filter(|name| is_home(self.from, name)).cloned().collect())
    }

    /// The volumes whose tasks stop.
    pub(super) fn held(&self) -> Vec<String> {
        self.volumes.iter().filter(|(_, slots)| !slots.is_empty()).map(|(name, _)| name.clone()).collect()
    }

    fn check_nodes(&self, tables: &Tables) -> Result<()> {
        for node in [self.from, self.to] {
            let name = tables.host_name(node);
            ensure!(Presence::of(&tables.members, node) == Presence::Up, "{name} is down: start it");
            ensure!(
                !tables.is_mute(node),
                "the disk of gossipd on {name} is full: free 2 MB there, for the state of the move"
            );
            ensure!(
                tables.workers().contains(&node),
                "{name} has no agent or Docker Engine that answers: start both there"
            );
        }
        Ok(())
    }

    fn check_volume(&self, tables: &Tables, name: &str) -> Result<()> {
        let (machines, [from, to]) =
            (&tables.volumes.machines, [self.from, self.to].map(|node| tables.host_name(node)));
        let is_missing = |node| machines.home(node, name).is_some_and(|volume| volume.on_disk().is_missing());
        for (node, shown) in [(self.from, &from), (self.to, &to)] {
            ensure!(
                !is_missing(node),
                "the Docker Engine of {shown} lacks its volume {name}: mount its disk, and restart Docker"
            );
        }
        ensure!(
            machines.volume(self.from, name).is_some_and(|volume| volume.backing() == Backing::Plain),
            "volume {name} has a driver or options, and only plain volumes move: name the other volumes, and copy its data by hand"
        );
        match machines.seal(self.from, name) {
            Some(seal) if machines.ids(self.to).any(|id| id == seal.to) => {}
            _ if [self.from, self.to].iter().any(|node| machines.awaits_decision(*node, name)) => {
                bail!("another move of volume {name} waits for its decision: 'gossipctl status' says how to end it")
            }
            _ => {
                let slots = slot_names(&machines.slots_at_home(self.to, name));
                ensure!(slots.is_empty(), "the volume {name} on {to} has the data of {slots}: choose another node");
            }
        }
        let stays = |task: &&ListedTask| {
            let service = tables
                .services
                .with_id(&task.service_id)
                .map(|document| (document, tables.planned(document, std::iter::empty())));
            service.is_some_and(|(document, service)| {
                service.job.is_some() || service.runs_once || document.spec.mode == Mode::Global
            })
        };
        let mut writers =
            live_tasks(tables, self.from).filter(|task| task.record.data.volumes.iter().any(|volume| volume == name));
        writers.find(stays).map_or(Ok(()), |task| Err(unmovable(&task.name, name)))
    }

    fn check_user(
        &self,
        tables: &Tables,
        data: &ViewData,
        User { slot, service, volumes, has_node_in_name, is_idle }: &User,
    ) -> Result<()> {
        let (name, to) = (slot_names([slot]), tables.host_name(self.to));
        ensure!(
            !has_node_in_name,
            "the name of a volume of {name} depends on its node, so that volume cannot move: name the other volumes"
        );
        if let Some(task) = live_tasks(tables, self.from).find(|task| is_of(task, slot))
            && (service.job.is_some() || service.runs_once)
        {
            return Err(unmovable(&task.name, volumes.first().map_or("", String::as_str)));
        }
        if let Some(home) =
            service.folder_home(slot.1).filter(|home| home.node != self.to && !home.filled.contains(&self.to))
        {
            bail!(
                "{name} also writes to the folder {}, which has no current files on {to}, and a move copies no folder; copy it, and try again after 5 s, or after a minute on a former home; if the task only reads it, mount it with :ro; if the task can start without its files, run 'docker service update --label-add gossipd.volumes={} {}'",
                home.paths.join(", "),
                home.cache_label,
                slot.0
            );
        }
        // The claim of this move has its room already.
        let is_claim = |task: &ListedTask| task.node == self.to && is_of(task, slot) && task.record.state.is_live();
        let needs_room = !is_idle && !tables.tasks().iter().any(is_claim);
        let why = match refusal_of(data.view(), service, self.to) {
            Some(Refusal::Excluded) => "is not active, or does not meet the constraints",
            Some(Refusal::EarlierAgent) => "has an agent that does not know all of the spec",
            Some(Refusal::Unreached) => "does not reach a shared volume of the service",
            Some(Refusal::Full) if needs_room => "has as many tasks of the service as a node may have",
            Some(Refusal::NoRoom) if needs_room => "has no room for what the task reserves",
            _ => return Ok(()),
        };
        bail!("{to} would not start {name}: the node {why}. Change that, or choose another node")
    }

    /// The registers that decide the move.
    pub(super) fn choices(&self, machines: &Machines) -> Vec<(String, String)> {
        let all = self.volumes.iter().flat_map(|(name, slots)| slots.iter().map(move |slot| (name, slot)));
        all.map(|(name, slot)| choice(machines, (self.to, name), slot)).collect()
    }

    /// The registers that give up the copies on the source which all slots have left for the target.
    pub(super) fn left_copies(&self, machines: &Machines) -> Vec<(String, String)> {
        let has_moved = |name: &&String| {
            let is_chosen = machines.choices().any(|choice| {
                choice.volume == **name
                    && choice.node == self.to
                    && machines.uses(self.from, name).any(|used| used.is_of(&choice.used.service, choice.used.slot))
                    && machines.stamp(self.from, name) < choice.used.stamp
            });
            is_chosen && machines.is_left(self.from, name) && !machines.is_given_up(self.from, name)
        };
        let names = machines.get(self.from).into_iter().flat_map(|machine| machine.volumes.keys()).filter(has_moved);
        names.map(|name| (register_name(self.from, name), machines.stamp(self.from, name).to_string())).collect()
    }
}

fn unmovable(task: &str, volume: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "task {task} uses volume {volume}, and is a job, runs only once or is global: wait for its end, or remove its service"
    )
}
