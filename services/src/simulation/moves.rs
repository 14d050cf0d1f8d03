//! Moves of volumes. The command, the holds and the runners are the real ones; the agents' work on the disks is simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use gossipd::record::{Availability, NodeId};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::advice::command_in;
use super::engine::Condition;
use super::gossip::node_id;
use super::life::Fault;
use super::operator::{VOLUME, spec};
use super::story::{tell, wait};
use super::{Shape, Shared, run};
use crate::args::MoveArgs;
use crate::cli::volumes::moving::{self, Agents, Node};
use crate::host::holds::Hold;
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::volumes::orders::{Content, Measure, Order, Report};
use crate::moves::keep_pins;

/// The time of an order, and of the copy of a volume.
const ORDER: Duration = Duration::from_millis(100);
const COPY: Duration = Duration::from_secs(2);

struct Links {
    world: Shared,
    /// The machine of the command.
    here: usize,
    /// The process of each agent that has answered, and its hold.
    agents: BTreeMap<usize, (AbortHandle, Option<Hold>)>,
    sent: BTreeMap<String, BTreeSet<String>>,
    pins: BTreeMap<usize, BTreeMap<String, Arc<String>>>,
    /// The command is killed before this step.
    steps_left: usize,
}

fn machine_of((node, _): Node<'_>) -> usize {
    usize::from(node.as_bytes()[0] - 1)
}

impl Links {
    /// The way to an agent, or back.
    async fn reach(&mut self, machine: usize) -> Result<()> {
        sleep(ORDER).await;
        self.steps_left = self.steps_left.checked_sub(1).context("the command is killed")?;
        let world = self.world.lock();
        let is_cut = |end: usize| {
            !world.machines[end].gossipd.is_running || world.machines[end].is_cut_off && machine != self.here
        };
        // The command has the tables of the agent on its machine.
        for end in [self.here, machine] {
            let (agent, _) = world.machines[end].agent.as_ref().context("no agent answers")?;
            let (first, _) = self.agents.entry(end).or_insert_with(|| (agent.clone(), None));
            ensure!(!is_cut(end) && first.id() == agent.id(), "the connection is lost");
        }
        ensure!(world.machines[machine].dockerd.condition == Condition::Works, "the engine does not answer");
        Ok(())
    }

    fn pin(&mut self, machine: usize, volume: &str) {
        let pin = Arc::new(volume.to_owned());
        self.world.lock().machines[machine].dockerd.pins.push(Arc::downgrade(&pin));
        self.pins.entry(machine).or_default().insert(volume.to_owned(), pin);
    }

    fn rows(&self, machine: usize, volume: &str) -> Option<BTreeSet<String>> {
        self.world.lock().disk_of(machine).volumes.get(volume).map(|files| files.rows.clone())
    }

    fn check_unused(&self, machine: usize, volume: &str, is_meant: impl Fn(bool) -> bool) -> Result<()> {
        let world = self.world.lock();
        let mut mounts = world.machines[machine].dockerd.running().flat_map(|program| &program.spec.mounts);
        ensure!(!mounts.any(|mount| mount.source == volume && is_meant(mount.is_written)), "a container uses {volume}");
        Ok(())
    }

    fn content(&self, machine: usize, volume: &str, stamp: Option<u64>) -> Content {
        let files = self.world.lock().disk_of(machine).volumes.get(volume).cloned().unwrap_or_default();
        match files.rows.is_empty() {
            _ if stamp.is_some() && files.committed == stamp => Content::Copy,
            true => Content::Nothing,
            false => Content::Other,
        }
    }

    async fn carry_out(&mut self, machine: usize, order: Order) -> Result<Report> {
        let root = if self.world.lock().machines[machine].dockerd.is_remapped { (100_000, 100_000) } else { (0, 0) };
        match order {
            Order::Measure(names) => {
                names.iter().for_each(|name| self.pin(machine, name));
                let volumes = names.into_iter().map(|name| (name, Measure::default())).collect();
                return Ok(Report::Measured { volumes, root });
            }
            Order::Check(stamps) => {
                let found = stamps.into_iter().map(|(name, stamp)| (name.clone(), self.content(machine, &name, stamp)));
                return Ok(Report::Checked { volumes: found.collect(), free_bytes: 1, root });
            }
            Order::Hold { volumes, arriving, .. } => {
                let holds = self.world.lock().machines[machine].holds.clone();
                self.agents.get_mut(&machine).unwrap().1 =
                    Some(holds.take(volumes, arriving, Duration::from_secs(60)).await?);
            }
            Order::Seal(seals) => {
                for (name, rows) in &self.sent {
                    self.check_unused(machine, name, |is_written| is_written)?;
                    ensure!(self.rows(machine, name).as_ref() == Some(rows), "a program has changed {name}");
                }
                self.agents[&machine].1.as_ref().unwrap().seal(seals).await?;
            }
            Order::Commit(stamps) => {
                for (name, stamp) in stamps {
                    let tables = self.world.lock().tables(machine);
                    let is_sealed = tables.volumes.machines.awaits_decision(tables.own().unwrap().id, &name);
                    ensure!(stamp.is_none() || is_sealed, "this node does not hear the source");
                    self.check_unused(machine, &name, |_| true)?;
                    ensure!(self.content(machine, &name, None) == Content::Nothing, "{name} has data");
                    let mut world = self.world.lock();
                    let files = world.disk_of(machine).volumes.get_mut(&name).context("the volume is gone")?;
                    files.committed = stamp;
                    world.disk_of(machine).write(&name, self.sent[&name].clone());
                }
            }
            Order::Release(_) => {
                self.agents.get_mut(&machine).unwrap().1 = None;
                let (_, tables) = self.world.lock().machines[machine].agent.clone().context("no agent answers")?;
                keep_pins(tables, self.pins.remove(&machine).unwrap_or_default()).await;
                while self.world.is_pinned(machine) {
                    sleep(ORDER).await;
                }
            }
            other => bail!("{other:?} belongs to a copy"),
        }
        Ok(Report::Done)
    }
}

impl Agents for Links {
    async fn ask(&mut self, node: Node<'_>, order: Order) -> Result<Report> {
        self.reach(machine_of(node)).await?;
        let report = self.carry_out(machine_of(node), order).await?;
        self.reach(machine_of(node)).await.map(|()| report)
    }

    async fn copy(&mut self, nodes: [Node<'_>; 2], volume: &str, _: Measure) -> Result<()> {
        let [from, to] = nodes.map(machine_of);
        self.reach(to).await?;
        self.world.lock().write_by_hand(to, volume, []);
        self.pin(to, volume);
        self.reach(from).await?;
        self.check_unused(from, volume, |is_written| is_written)?;
        self.sent.insert(volume.to_owned(), self.rows(from, volume).context("the volume is gone")?);
        sleep(COPY).await;
        self.reach(to).await
    }

    fn close(&mut self, node: NodeId) {
        let machine = machine_of((node, ""));
        self.agents.remove(&machine);
        if let Some((pins, (_, tables))) =
            self.pins.remove(&machine).zip(self.world.lock().machines[machine].agent.clone())
        {
            tokio::spawn(keep_pins(tables, pins));
        }
    }

    fn tell(&mut self, what: &str) {
        self.world.lock().note(what);
    }
}

impl Shared {
    fn is_pinned(&self, machine: usize) -> bool {
        self.lock().machines[machine].dockerd.pins.iter().any(|pin| pin.strong_count() > 0)
    }

    /// Runs `gossipctl service volume move` on a manager. The command is killed after so many steps.
    pub(super) async fn move_volumes(&self, here: usize, args: &MoveArgs, steps_left: usize) -> Result<String, String> {
        let api = self.operator(here).ok_or("no agent")?.api;
        let mut links = Links {
            world: self.clone(),
            here,
            agents: BTreeMap::new(),
            sent: BTreeMap::new(),
            pins: BTreeMap::new(),
            steps_left,
        };
        self.lock().note(&format!("node{here}: {args:?}"));
        let moved =
            timeout(Duration::from_secs(400), moving::run((&*api.writes.daemon, &api.tables), &mut links, args)).await;
        let machines = self.lock().all();
        machines.for_each(|machine| links.close(node_id(machine)));
        let printed = moved.unwrap().map(|lines| lines.join("\n")).map_err(|error| format!("{error:#}"));
        self.lock().note(&format!("{printed:?}"));
        printed
    }

    /// A step of a life: the data of a machine moves, unless the command is refused or killed.
    pub(super) async fn move_at_random(self, here: usize) {
        let count = self.lock().machines.len();
        let [first, distance, steps] = [count, count - 1, 30].map(|below| self.lock().below(below));
        let is_home = |machine: &usize| self.places(VOLUME).contains(machine);
        let from = (first..count).chain(0..first).find(is_home).unwrap_or(first);
        let to = (from + 1 + distance) % count;
        let _ = self.move_volumes(here, &between(from, to), steps).await;
    }
}

pub(super) fn between(from: usize, to: usize) -> MoveArgs {
    MoveArgs { from: format!("node{from}"), to: format!("node{to}"), volumes: Vec::new() }
}

#[test]
#[ignore = "long"]
fn writers_and_readers_move_together_from_a_drained_node_and_other_slots_run_on() {
    tell([3, 1], async |world, first| {
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        let from = world.place(VOLUME).await;
        for name in ["sharer", "reader"] {
            let mut other = spec(name, 1, 1);
            other["TaskTemplate"]["ContainerSpec"]["Args"] = serde_json::json!([name]);
            first.deploy(&other).await.unwrap();
            assert_eq!(world.place(name).await, from);
        }
        first.scale(VOLUME, 2).await.unwrap();
        world.calm().await;
        let other = world.places(VOLUME).into_iter().find(|machine| *machine != from).unwrap();
        let (to, starts) = (3 - from - other, world.starts());
        let refusal = world.move_volumes(0, &between(from, other), usize::MAX).await.unwrap_err();
        assert!(refusal.contains("has the data of volume.2") && world.starts() == starts, "{refusal}");

        world.lock().machines[to].dockerd.is_remapped = true;
        let refusal = world.move_volumes(0, &between(from, to), usize::MAX).await.unwrap_err();
        assert!(refusal.contains("userns-remap") && world.starts() == starts, "{refusal}");
        world.lock().machines[to].dockerd.is_remapped = false;

        world.begin(from, Fault::Availability(Availability::Drain));
        let args = MoveArgs { volumes: vec!["own".to_owned()], ..between(from, to) };
        let printed = world.move_volumes(0, &args, usize::MAX).await.unwrap();
        assert!(printed.contains("volume is on node") && printed.matches(".1 runs ").count() == 3, "{printed}");
        assert_eq!((world.places("sharer"), world.starts()), (vec![to], starts + 3));
        assert!(world.move_volumes(0, &args, usize::MAX).await.unwrap().contains("already"));
        world.end(from, Fault::Availability(Availability::Drain));
        world.calm().await;
        assert_eq!(world.volume_findings(0), []);
        let refusal = world.move_volumes(0, &between(to, from), usize::MAX).await.unwrap_err();
        assert!(refusal.contains("docker volume rm"), "{refusal}");
    });
}

#[test]
#[ignore = "long"]
fn killed_move_leaves_the_task_on_its_drained_node_or_sealed_and_the_finding_ends_that_in_both_ways() {
    // Before the copy, during the copy, after the seal, and after the commit.
    for (steps, verb) in
        [(8, None), (10, None), (13, Some("move")), (13, Some("use")), (14, Some("move")), (14, Some("use"))]
    {
        tell([3, 1], async |world, first| {
            let mut service = spec(VOLUME, 1, 1);
            service["TaskTemplate"]["Placement"] = serde_json::json!({ "Constraints": ["node.role==worker"] });
            first.deploy(&service).await.unwrap();
            let from = world.place(VOLUME).await;
            let to = 3 - from;
            world.begin(from, Fault::Availability(Availability::Drain));
            wait(2).await;
            world.move_volumes(0, &between(from, to), steps).await.unwrap_err();
            world.have(from, if verb.is_some() { Fault::PowerCut } else { Fault::Agent }, 1).await;
            wait(20).await;
            if let Some(verb) = verb {
                assert_eq!(world.places(VOLUME), [0; 0], "{steps}");
                let (_, remedy) = world.finding_with(0, "both copies are sealed").unwrap();
                world.run_command(0, command_in(&remedy, verb).unwrap()).await.unwrap();
            }
            assert_eq!(world.place(VOLUME).await, if verb == Some("move") { to } else { from }, "{steps}");
            wait(5).await;
            assert_eq!(world.finding_with(0, "sealed"), None);
            assert!(first.ps(VOLUME).await.iter().all(|task| !task.starts_with("failed")));
        });
    }
}

#[test]
fn advice_ends_a_seal_whose_slot_no_longer_exists() {
    tell([3, 1], async |world, first| {
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        let from = world.place(VOLUME).await;
        wait(2).await;
        world.move_volumes(0, &between(from, (from + 1) % 3), 13).await.unwrap_err();
        first.remove(VOLUME).await.unwrap();
        first.deploy(&spec("sharer", 1, 1)).await.unwrap();
        wait(20).await;
        let tasks = first.ps("sharer").await;
        assert!(tasks[0].starts_with("assigned: waits for the move of its volume"), "{tasks:?}");
        let (_, remedy) = world.finding_with(0, "both copies are sealed").unwrap();
        world.run_command(0, command_in(&remedy, "use").unwrap()).await.unwrap();
        wait(5).await;
        assert_eq!((world.place("sharer").await, world.finding_with(0, "sealed")), (from, None));
        assert_eq!(first.ps("sharer").await, ["running: "]);
    });
}

#[test]
fn old_copy_is_free_when_the_command_returns_also_right_after_the_move_that_has_brought_it() {
    tell([2, 1], async |world, first| {
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        let home = world.place(VOLUME).await;
        first.scale(VOLUME, 0).await.unwrap();
        wait(5).await;
        for from in [home, 1 - home] {
            world.move_volumes(0, &between(from, 1 - from), usize::MAX).await.unwrap();
            assert!(!world.is_pinned(from));
            world.lock().disk_of(from).volumes.remove(VOLUME);
            world.lock().machines[from].dockerd.happened.remove_volume(VOLUME);
            wait(1).await;
        }
    });
}

#[test]
fn of_two_moves_at_once_one_takes_the_data() {
    tell([3, 2], async |world, first| {
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        let from = world.place(VOLUME).await;
        wait(2).await;
        let [one, other] = [1, 2].map(|distance| between(from, (from + distance) % 3));
        let (one, other) =
            tokio::join!(world.move_volumes(0, &one, usize::MAX), world.move_volumes(1, &other, usize::MAX));
        assert_eq!(world.place(VOLUME).await, (from + if one.is_ok() { 1 } else { 2 }) % 3);
        assert_ne!(one.is_ok(), other.is_ok(), "{one:?} {other:?}");
    });
}

#[test]
fn rows_are_lost_if_a_sealed_copy_starts_a_task() {
    MUTANT.set(Some(Mutant::IgnoresSeal));
    let (_, broken) = run(1, Shape { machines: 3, managers: 1 }, async |world| {
        world.calm().await;
        world.operator(0).unwrap().deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        let from = world.place(VOLUME).await;
        wait(2).await;
        world.move_volumes(0, &between(from, (from + 1) % 3), 14).await.unwrap_err();
        wait(5).await;
        world.crash(from, VOLUME);
        wait(15).await;
        let _ = world.move_volumes(0, &between(from, (from + 1) % 3), usize::MAX).await;
    });
    assert!(broken.as_ref().is_some_and(|rule| rule.starts_with("lost data")), "{broken:?}");
}
