//! One service under constant observation, for the stories about its slots. Beside the rules of a life, these rules hold at each tick:
//!
//! - Two tasks of a slot that has to run alone never run on nodes that see each other, except for a moment after a partition.
//! - A job runs no more tasks than it allows, and no node completes a slot of whose completion it has heard.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gossipd::record::Availability;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::engine::{BROKEN_IMAGE, Program};
use super::life::Fault;
use super::operator::{Operator, spec};
use super::story::wait;
use super::{Shape, Shared, TICK, World, run};
use crate::model::mutants::{MUTANT, Mutant};
use crate::random::numbers;

pub(super) const SEEDS: Range<u64> = 1..3;
/// The version whose program fails.
pub(super) const BROKEN: u32 = 0;
pub(super) const DRAIN: Fault = Fault::Availability(Availability::Drain);
/// Tasks of the job that may run at once.
pub(super) const CONCURRENT_MAX: usize = 4;
/// How long two nodes have to see each other until each has acted on the news of the other. A task with data takes 2 s of that to stop.
const NOTICE: Duration = Duration::from_secs(4);
/// Longer than a broken program lives, so such a program never serves.
const WARM_UP: Duration = Duration::from_millis(500);

pub(super) fn image(version: u32) -> String {
    if version == BROKEN { BROKEN_IMAGE.to_owned() } else { format!("life:{version}") }
}

impl World {
    fn containers(&self) -> impl Iterator<Item = (usize, &Program)> {
        self.all().flat_map(|machine| self.machines[machine].dockerd.running().map(move |program| (machine, program)))
    }

    /// The machine and the image of each container that serves, by slot.
    fn served(&self) -> BTreeMap<u32, Vec<(usize, String)>> {
        let mut served = BTreeMap::<_, Vec<_>>::new();
        for (machine, program) in self.containers().filter(|(_, program)| program.is_warm()) {
            let (image, slot) = program.work();
            served.entry(slot).or_default().push((machine, image));
        }
        served
    }

    fn sees(&self, observer: usize, other: usize) -> bool {
        let [observer, subject] = [observer, other].map(|machine| &self.machines[machine]);
        observer.gossipd.is_running && observer.side == subject.side && observer.gossipd.lists_as_ready(other)
    }
}

struct Completion {
    /// The image and the slot.
    work: (String, u32),
    machine: usize,
    at: Instant,
    /// The machines that have seen its machine since.
    known_by: BTreeSet<usize>,
}

#[derive(Default)]
struct Observer {
    /// The fewest slots that were served.
    fewest: usize,
    /// The most containers that a machine had.
    most: usize,
    /// Since when two machines see each other.
    links: BTreeMap<(usize, usize), Instant>,
    completions: Vec<Completion>,
}

impl Observer {
    /// Returns the rule that is broken.
    fn look(&mut self, world: &World) -> Option<String> {
        self.fewest = self.fewest.min(world.served().len());
        self.most = world.machines.iter().map(|machine| machine.dockerd.running().count()).fold(self.most, usize::max);
        for (a, b) in world.all().flat_map(|a| world.all().map(move |b| (a, b))) {
            if world.sees(a, b) && world.sees(b, a) {
                self.links.entry((a, b)).or_insert_with(Instant::now);
            } else {
                self.links.remove(&(a, b));
            }
        }
        self.second_task(world).or_else(|| self.second_completion(world)).or_else(|| self.crowded_job(world))
    }

    fn have_heard(&self, a: usize, b: usize) -> bool {
        a == b || self.links.get(&(a, b)).is_some_and(|since| since.elapsed() > NOTICE)
    }

    fn second_task(&self, world: &World) -> Option<String> {
        let runs_alone = |task: &Program| task.spec.is_job() || task.spec.mounts.iter().any(|mount| mount.is_written);
        let tasks = Vec::from_iter(world.containers().filter(|(_, task)| runs_alone(task)));
        tasks.iter().enumerate().find_map(|(n, (a, task))| {
            let is_rival = |(b, other): &&(usize, &Program)| other.work().1 == task.work().1 && self.have_heard(*a, *b);
            Some(format!("two tasks: {} runs beside {}", task.name, tasks[..n].iter().find(is_rival)?.1.name))
        })
    }

    fn second_completion(&mut self, world: &World) -> Option<String> {
        for machine in world.all() {
            let has_heard = Vec::from_iter(world.all().map(|other| self.have_heard(machine, other)));
            for old in self.completions.iter_mut().filter(|old| has_heard[old.machine] && old.at.elapsed() > NOTICE) {
                old.known_by.insert(machine);
            }
            let noted = self.completions.iter().filter(|old| old.machine == machine).count();
            for work in world.machines[machine].dockerd.done[noted..].iter().cloned() {
                if self.completions.iter().any(|old| old.work == work && old.known_by.contains(&machine)) {
                    return Some(format!("second completion: {work:?} on node{machine}"));
                }
                self.completions.push(Completion { work, machine, at: Instant::now(), known_by: [machine].into() });
            }
        }
        None
    }

    fn crowded_job(&self, world: &World) -> Option<String> {
        let running = world.containers().filter(|(_, task)| task.spec.is_job()).count();
        (running > CONCURRENT_MAX && world.all().all(|a| world.all().all(|b| self.have_heard(a, b))))
            .then(|| format!("crowded job: {running} tasks run"))
    }
}

pub(super) struct Trial {
    pub(super) world: Shared,
    /// It tells the [kind](spec) of the service.
    pub(super) name: &'static str,
    /// What [`Trial::deploy`] sends, with another image and number of slots.
    pub(super) spec: Value,
    /// The version and the number of slots that were deployed last.
    pub(super) wanted: (u32, u32),
    earlier_starts: u32,
    observer: Arc<Mutex<Observer>>,
}

/// Runs a story about a service that is not deployed yet.
#[track_caller]
pub(super) fn trial(seed: u64, [machines, managers]: [usize; 2], name: &'static str, story: impl AsyncFnOnce(Trial)) {
    let (trace, broken) = run(seed, Shape { machines, managers }, async |world| {
        world.choose_profile(seed);
        story(Trial::new(world, name)).await;
    });
    if let Some(rule) = broken {
        panic!("{rule}\nseed {seed}:\n{}", trace.join("\n"));
    }
}

/// Asserts that a checker finds a mutant in a story. `checker`: the name of a rule, or the message of an assertion. Another panic
/// would prove nothing about that checker.
#[track_caller]
pub(super) fn assert_fails_with(mutant: Mutant, checker: &str, story: fn(u64)) {
    MUTANT.set(Some(mutant));
    let mut others = Vec::new();
    let is_found = SEEDS.filter_map(|seed| failure_of(story, seed)).any(|failure| {
        let is_meant = failure.starts_with(checker);
        others.push(failure);
        is_meant
    });
    MUTANT.set(None);
    assert!(is_found, "{checker:?} does not find the mutant {mutant:?}; other failures: {others:?}");
}

/// The first line of the message with which a story fails.
fn failure_of(story: fn(u64), seed: u64) -> Option<String> {
    let cause = std::panic::catch_unwind(|| story(seed)).err()?;
    let message = cause.downcast_ref::<String>().map(String::as_str).or(cause.downcast_ref::<&str>().copied());
    let line = message.unwrap_or_default().lines().next().unwrap_or_default();
    Some(line.trim_start_matches("assertion `left == right` failed: ").to_owned())
}

#[test]
#[should_panic(expected = "\"two writers\" does not find the mutant")]
fn panic_of_another_cause_is_no_detection_of_a_mutant() {
    assert_fails_with(Mutant::StartsBesideWriter, "two writers", |_| panic!("index out of bounds"));
}

impl Trial {
    fn new(world: &Shared, name: &'static str) -> Self {
        for (number, machine) in (0..).zip(&mut world.lock().machines) {
            (machine.dockerd.warm_up, machine.gossipd.clock_ahead_ms) = (WARM_UP, 3_600_000 * number);
        }
        let mut spec = spec(name, 1, 1);
        spec["TaskTemplate"]["RestartPolicy"]["Delay"] = 1_000_000_000.into();
        if name != "job" {
            spec["UpdateConfig"]["FailureAction"] = "pause".into();
        }
        let observer = Arc::<Mutex<Observer>>::default();
        let (seen, observed) = (Arc::clone(&observer), world.clone());
        tokio::spawn(async move {
            loop {
                let broken = seen.lock().unwrap().look(&observed.lock());
                match broken {
                    Some(rule) => return observed.lock().report(rule),
                    None => sleep(TICK).await,
                }
            }
        });
        Self { world: world.clone(), name, spec, wanted: (1, 0), earlier_starts: 0, observer }
    }

    /// The first machine whose agent runs.
    fn first_machine(&self) -> usize {
        self.world.lock().machines.iter().position(|machine| machine.agent.is_some()).unwrap()
    }

    pub(super) fn operator(&self) -> Operator {
        self.world.operator(self.first_machine()).unwrap()
    }

    pub(super) async fn deploy_at(&mut self, machine: usize, version: u32, slots: u32) -> Result<(), String> {
        self.wanted = (version, slots);
        self.spec["TaskTemplate"]["ContainerSpec"]["Image"] = image(version).into();
        self.spec["Mode"] = match self.name {
            "job" => json!({ "ReplicatedJob": { "TotalCompletions": slots, "MaxConcurrent": CONCURRENT_MAX } }),
            _ => json!({ "Replicated": { "Replicas": slots } }),
        };
        self.world.operator(machine).unwrap().deploy(&self.spec).await
    }

    pub(super) async fn deploy(&mut self, version: u32, slots: u32) {
        self.deploy_at(self.first_machine(), version, slots).await.unwrap();
    }

    /// Deploys the first version, which starts one task for each slot.
    pub(super) async fn start(&mut self, slots: u32) {
        wait(2).await;
        self.deploy(1, slots).await;
        wait(8).await;
        self.assert_whole();
        assert_eq!(self.starts(), slots);
        self.reset();
    }

    /// [`Trial::starts`] and [`Trial::fewest`] count from now on.
    pub(super) fn reset(&mut self) {
        (self.earlier_starts, self.observer.lock().unwrap().fewest) = (self.world.starts(), self.served().len());
    }

    pub(super) fn starts(&self) -> u32 {
        self.world.starts() - self.earlier_starts
    }

    pub(super) fn fewest(&self) -> usize {
        self.observer.lock().unwrap().fewest
    }

    pub(super) fn highest_load(&self) -> usize {
        self.observer.lock().unwrap().most
    }

    pub(super) fn served(&self) -> BTreeMap<u32, Vec<(usize, String)>> {
        self.world.lock().served()
    }

    /// The containers that run on these machines.
    pub(super) fn load(&self, machines: impl IntoIterator<Item = usize>) -> usize {
        machines.into_iter().map(|machine| self.world.lock().machines[machine].dockerd.running().count()).sum()
    }

    /// The machine of the only task of slot 1.
    #[track_caller]
    pub(super) fn place(&self) -> usize {
        let served = self.served();
        let Some([(machine, _)]) = served.get(&1).map(Vec::as_slice) else { panic!("no single task: {served:?}") };
        *machine
    }

    /// Each slot has one task, of the wanted version.
    #[track_caller]
    pub(super) fn assert_whole(&self) {
        let (served, (version, slots)) = (self.served(), self.wanted);
        let is_right = |tasks: &Vec<(usize, String)>| tasks.len() == 1 && tasks[0].1 == image(version);
        assert!(
            served.keys().copied().eq(1..=slots) && served.values().all(is_right),
            "not whole: {:?}: {served:?}",
            self.wanted
        );
    }

    /// The same, and the tasks are spread evenly over these machines.
    #[track_caller]
    pub(super) fn assert_spread(&self, machines: impl IntoIterator<Item = usize>) {
        self.assert_whole();
        let loads = Vec::from_iter(machines.into_iter().map(|machine| self.load([machine])));
        let is_even = loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1;
        assert!(is_even && loads.iter().sum::<usize>() == self.served().len(), "not spread: {:?}", self.served());
    }

    /// Random faults and writes on five machines for a minute. Then all faults end, and an operator deploys a last version.
    pub(super) async fn suffer_random_events(&mut self, seed: u64) {
        let (mut random, (mut version, slots), mut is_split) = (numbers(seed), self.wanted, false);
        let is_off = |world: &Shared, machine: usize| world.lock().machines[machine].agent.is_none();
        // Few seeds drain a node while it has a task and another node can take that task.
        self.world.have(self.world.places(self.name).first().copied().unwrap_or(1), DRAIN, 6).await;
        for _ in 0..15 {
            let (machine, event) = (1 + random(4) as usize, random(8));
            self.world.lock().note(&format!("node{machine}: event {event}"));
            match event {
                0 if is_off(&self.world, machine) => self.world.end(machine, Fault::PowerCut),
                0 => self.world.begin(machine, Fault::PowerCut),
                1 => {
                    is_split = !is_split;
                    if is_split { self.world.split(0..machine) } else { self.world.heal() }
                }
                2 => self.world.begin(machine, DRAIN),
                3 => self.world.end(machine, DRAIN),
                4 => self.world.crash(machine, self.name),
                // A manager that is alone may refuse these writes.
                5 if self.name != "job" => _ = self.deploy_at(0, version, 1 + random(slots)).await,
                _ => {
                    if event == 7 && self.name != "job" {
                        let _ = self.operator().remove(self.name).await;
                    }
                    version += 1;
                    let _ = self.deploy_at(0, version, slots).await;
                }
            }
            wait(4).await;
        }
        self.world.heal();
        for machine in 0..5 {
            self.world.end(machine, DRAIN);
            if is_off(&self.world, machine) {
                self.world.end(machine, Fault::PowerCut);
            }
        }
        wait(2).await;
        self.deploy(version + 1, slots).await;
        wait(45).await;
    }
}
