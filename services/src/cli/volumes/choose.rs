//! `gossipctl service volume use`: an operator says which copy has the data of a slot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use gossipd::record::NodeId;

use super::{SLOTS_MAX, becomes, check_no_folder, choice, find, is_of, what_follows, write};
use crate::args::UseArgs;
use crate::cluster::daemon::Daemon;
use crate::cluster::{ListedTask, SharedTables, Tables};
use crate::model::document::Document;
use crate::model::fields::check_name;
use crate::model::service::Mode;
use crate::model::volumes::known::{Presence, register_name};
use crate::model::volumes::lines::{Fate, Record};
use crate::model::volumes::machine::{Use, Volume};
use crate::model::volumes::move_seal::Slot;
use crate::model::volumes::state::OnDisk;
use crate::planner::homes::Volumes;
use crate::planner::service::{Version, slots, volumes};

/// How long the announcement of a volume may take that was created a moment ago.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(3);
/// How long `--stop` waits for the end of a task, beside its grace period.
const STOP_WAIT: Duration = Duration::from_secs(30);
/// Slots that an error names, at most.
const NAMED_MAX: usize = 8;

/// The volumes that an operator has named.
struct Chosen<'a> {
    tables: &'a Tables,
    node: NodeId,
    names: &'a [String],
}

impl<'a> Chosen<'a> {
    fn find(tables: &'a Tables, UseArgs { node: reference, volumes: names, .. }: &'a UseArgs) -> Result<Self> {
        let (machines, mut nodes) = (&tables.volumes.machines, BTreeSet::new());
        for name in names {
            let node = find(machines, reference, name)?;
            let is_there = |volume: &Volume| {
                !matches!(volume.on_disk(), OnDisk::Planned | OnDisk::Missing { has_namesake: false, .. })
            };
            ensure!(
                machines.volume(node, name).is_some_and(is_there),
                "the Docker Engine of {reference} has no volume {name} at present: mount its disk, or create the volume there"
            );
            nodes.insert(node);
        }
        let node = nodes.pop_first().filter(|_| nodes.is_empty());
        let node = node.with_context(|| {
            format!("several nodes are {reference:?}: use an id from 'gossipctl service volume ls'")
        })?;
        Ok(Self { tables, node, names })
    }

    fn service(&self, name: &str) -> Option<&'a Document> {
        self.tables.services.find(name).filter(|document| document.name == name).map(AsRef::as_ref)
    }

    /// The volumes of a service, and the source with which a slot writes one of the chosen volumes.
    fn source(&self, document: &Document, slot: u32, name: &str) -> Option<(Volumes, String)> {
        let all = volumes(&document.id, &document.spec, Version::of(document))?;
        let machine = self.tables.volumes.machines.get(self.node)?;
        let source = all.written.iter().find(|source| all.name(source, slot, self.node, machine) == name)?.clone();
        Some((all, source))
    }

    fn writes_all(&self, document: &Document, slot: u32) -> bool {
        self.names.iter().all(|name| self.source(document, slot, name).is_some())
    }

    /// The slots that have these volumes. A service that is gone or scaled to 0 has the slots that have run.
    fn slots(&self) -> BTreeSet<Slot> {
        let (machines, mut found) = (&self.tables.volumes.machines, BTreeSet::new());
        for document in self.tables.services.all() {
            let all = slots(&document.spec).all().take(SLOTS_MAX);
            found.extend(all.filter(|slot| self.writes_all(document, *slot)).map(|slot| (document.name.clone(), slot)));
        }
        let has_service = !found.is_empty();
        let is_open = |used: &&Use| match self.service(&used.service) {
            Some(document) => document.spec.mode == Mode::Replicated(0) && self.writes_all(document, used.slot),
            None => !has_service,
        };
        let uses =
            machines.iter().flat_map(|(node, _)| self.names.iter().flat_map(move |name| machines.uses(node, name)));
        found.extend(uses.filter(is_open).map(|used| (used.service.clone(), used.slot)));
        found
    }

    /// The slot that `--slot` names, or else the only slot that has these volumes.
    fn slot(&self, text: Option<&str>) -> Result<Slot> {
        let (all, names) = (self.slots(), self.names.join(", "));
        let listed =
            Vec::from_iter(all.iter().take(NAMED_MAX).map(|(service, slot)| format!("{service}.{slot}"))).join(", ");
        let Some(text) = text else {
            return match all.first() {
                Some(only) if all.len() == 1 => Ok(only.clone()),
                Some(_) => self
                    .stranded(&all)
                    .with_context(|| format!("several slots have volume {names}: choose with --slot among {listed}")),
                None => {
                    bail!("no service writes volume {names}: name the slot of the future service, such as --slot db.1")
                }
            };
        };
        let parsed = text.rsplit_once('.').and_then(|(service, slot)| Some((service, slot.parse().ok()?)));
        let parsed = parsed.filter(|(service, _)| check_name("service", service, 63).is_ok());
        let (service, slot) = parsed.with_context(|| format!("--slot {text}: expected SERVICE.N, such as db.1"))?;
        let exists = |document: &Document| {
            let is_wanted =
                slots(&document.spec).all().contains(&slot) || document.spec.mode == Mode::Replicated(0) && slot > 0;
            is_wanted && self.writes_all(document, slot)
        };
        // The name of a service that does not exist is a mistake if another service waits for the choice.
        let is_known = |(other, _): &Slot| self.service(other).is_some();
        // The seal of a move waits for each of its slots, also if the slot is gone.
        let (machines, named) = (&self.tables.volumes.machines, (service.to_owned(), slot));
        let is_sealed = |name: &String| machines.seal(self.node, name).is_some_and(|seal| seal.slots.contains(&named));
        if !self.names.iter().all(is_sealed) && !self.service(service).map_or_else(|| !all.iter().any(is_known), exists)
        {
            let hint = if all.is_empty() {
                "'gossipctl service inspect' shows the mounts".to_owned()
            } else {
                format!("these do: {listed}")
            };
            bail!("--slot {text}: no such slot writes volume {names} on this node; {hint}");
        }
        Ok(named)
    }

    /// The copy of one of the volumes that a slot has used last.
    fn last(&self, (service, slot): (&str, u32), name: &str) -> Option<Record<'a>> {
        let machines = &self.tables.volumes.machines;
        match self.service(service).and_then(|document| self.source(document, slot, name)) {
            Some((volumes, source)) => volumes.last(machines, &source, slot),
            None => machines.last((service, slot), |_, _| name.to_owned()),
        }
    }

    fn is_home_of(&self, (service, slot): &Slot) -> bool {
        let mut copies = self.names.iter().filter_map(|name| self.last((service, *slot), name));
        copies.any(|last| last.node == self.node && last.fate != Fate::GivenUp)
    }

    /// The home of a slot, if it is on another machine that is down or removed.
    fn lost_home(&self, (service, slot): &Slot, name: &str) -> Option<Record<'a>> {
        let is_away = |node| node != self.node && Presence::of(&self.tables.members, node) != Presence::Up;
        self.last((service, *slot), name).filter(|last| last.fate == Fate::Kept && is_away(last.node))
    }

    /// The first of these slots, if all of them have shared a lost home.
    fn stranded(&self, slots: &BTreeSet<Slot>) -> Option<Slot> {
        let homes = slots.iter().flat_map(|slot| self.names.iter().map(|name| Some(self.lost_home(slot, name)?.node)));
        homes.collect::<Option<BTreeSet<_>>>().filter(|nodes| nodes.len() == 1).and(slots.first().cloned())
    }

    /// The slot for each volume. The volumes of several services have no common slot.
    fn slot_of_each(&self, text: Option<&str>) -> Result<Vec<(&'a String, Slot)>> {
        let alone = |name| Self { names: std::slice::from_ref(name), ..*self };
        let slot =
            |name| self.slot(text).or_else(|error| if text.is_some() { Err(error) } else { alone(name).slot(None) });
        self.names.iter().map(|name| Ok((name, slot(name)?))).collect()
    }

    /// The task of a slot that writes another copy, on a node that is up.
    fn writer(&self, chosen @ (service, slot): &Slot) -> Option<&'a ListedTask> {
        let former: Vec<_> =
            self.names.iter().filter_map(|name| Some(self.last((service, *slot), name)?.name)).collect();
        self.tables.tasks().iter().find(|task| {
            let is_of_slot = is_of(task, chosen) && task.record.state.has_begun();
            let writes = task.record.data.volumes.iter().any(|name| self.names.contains(name) || former.contains(name));
            is_of_slot
                && writes
                && task.node != self.node
                && Presence::of(&self.tables.members, task.node) == Presence::Up
        })
    }

    /// The other slots that keep their data in a copy.
    fn neighbours(&self, copy: &Record<'_>) -> BTreeSet<(&'a String, u32)> {
        let uses = self.tables.volumes.machines.uses(copy.node, &copy.name).filter(|used| {
            let is_wanted =
                self.service(&used.service).is_some_and(|document| slots(&document.spec).all().contains(&used.slot));
            let is_there =
                || self.last((&used.service, used.slot), &copy.name).is_some_and(|last| last.node == copy.node);
            !used.is_of(&copy.used.service, copy.used.slot) && is_wanted && is_there()
        });
        uses.map(|used| (&used.service, used.slot)).collect()
    }

    /// The registers that make these volumes the copies of their slots, and what the command says of them. The choices come first: they decide.
    /// The other registers give up the former copies.
    fn registers(&self, slots: &[(&String, Slot)]) -> (Vec<(String, String)>, Vec<String>) {
        let (machines, node) = (&self.tables.volumes.machines, self.node);
        let (mut choices, mut others, mut lines) = (Vec::new(), Vec::new(), Vec::new());
        for (name, chosen @ (service, slot)) in slots {
            // A backup job that stayed with a dead machine would wait, and later save the old data.
            let sharers = self.lost_home(chosen, name).map(|lost| machines.slots_at_home(lost.node, &lost.name));
            for decided @ (service, slot) in BTreeSet::from_iter(sharers.iter().flatten().chain([chosen])) {
                choices.push(choice(machines, (node, name), decided));
                lines.push(format!("Slot {service}.{slot} has its data in volume {name} on {}.", machines.name(node)));
            }

            let former = self.last((service, *slot), name).filter(|last| last.fate == Fate::Kept && last.node != node);
            let Some(former) = former else { continue };
            let place = machines.name(former.node);
            let staying = if sharers.is_none() { self.neighbours(&former) } else { BTreeSet::new() };
            lines.extend(
                staying.iter().map(|(service, slot)| format!("Slot {service}.{slot} keeps the copy on {place}.")),
            );
            if staying.is_empty() {
                let until = machines.stamp(former.node, &former.name);
                others.push((register_name(former.node, &former.name), until.to_string()));
                lines.push(format!("The copy on {place} is given up. It is not deleted."));
            }
        }
        choices.append(&mut others);
        (choices, lines)
    }
}

/// Makes volumes of a node the copies of a slot. Returns what the command prints.
///
/// # Errors
/// Nothing is changed if an agent has earlier rules, the node lacks a volume, the slot is not clear, a task writes another copy, or this
/// node is no manager. With `--stop`, the choice holds also if the task has not ended in time; and another command may replace it meanwhile.
pub(crate) async fn run(daemon: &dyn Daemon, shared: &SharedTables, args: &UseArgs) -> Result<Vec<String>> {
    check_no_folder(&args.volumes)?;
    becomes(shared, ANNOUNCEMENT_WAIT, |tables| Chosen::find(tables, args).is_ok()).await;
    let tables = shared.snapshot();
    let chosen = Chosen::find(&tables, args)?;
    let slots = chosen.slot_of_each(args.slot.as_deref())?;
    let writers = BTreeMap::from_iter(slots.iter().filter_map(|(_, slot)| Some((slot, chosen.writer(slot)?))));
    if let Some(task) = writers.values().next().filter(|_| !args.stop) {
        let (name, node) = (&task.name, tables.host_name(task.node));
        bail!("task {name} still writes to the copy on {node}: wait for its end, or end it with --stop");
    }
    let is = |wanted, node, name| tables.volumes.machines.home(node, name).is_some_and(|copy| copy.on_disk() == wanted);
    for name in args.volumes.iter().filter(|name| is(OnDisk::Empty, chosen.node, name)) {
        if let Some((_, other)) = tables.volumes.machines.iter().find(|(node, _)| is(OnDisk::Data, *node, name)) {
            eprintln!("Warning: volume {name} is empty on {}, and has data on {}.", args.node, other.hostname);
        }
    }
    let (registers, mut lines) = chosen.registers(&slots);
    write(daemon, &registers).await?;
    for (slot, ListedTask { name, node, record, .. }) in writers {
        // During an update, the slot has two tasks there.
        let is_left = |task: &ListedTask| task.node == *node && is_of(task, slot) && task.record.state.has_begun();
        let has_ended = |tables: &Tables| !tables.tasks().iter().any(is_left);
        ensure!(
            becomes(shared, STOP_WAIT.saturating_add(Duration::from_secs(record.data.grace_s)), has_ended).await,
            "the choice is stored, but task {name} has not ended yet: the next task waits for it; see 'gossipctl status' on {}",
            tables.host_name(*node)
        );
        lines.push(format!("Task {name} has ended."));
        let holds = |tables: &Tables| Chosen { tables, node: chosen.node, names: chosen.names }.is_home_of(slot);
        ensure!(
            becomes(shared, ANNOUNCEMENT_WAIT, holds).await,
            "task {name} has ended, but another command has changed the choice meanwhile: 'gossipctl service volume ls' shows the home"
        );
    }
    lines.extend(what_follows(&tables, &registers));
    Ok(lines)
}
