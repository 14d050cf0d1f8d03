//! The real runner and the real Docker API on two to seven simulated machines, with paused time. The same seed gives the same life.
//!
//! | module | part |
//! |---|---|
//! | [`life`] | random writes and faults |
//! | [`operator`] | requests to the Docker API |
//! | [`advice`] | commands that findings about volumes name |
//! | [`data`] | what volumes contain; rules 2 and 7 |
//! | [`checks`] | rules 3 to 6, 8 and 9 |
//! | [`enduring`] | rule 10 |
//! | [`outages`], [`verdicts`] | rule 11; stories about what `gossipctl status` says of services |
//! | [`copies`] | chosen stories about volumes |
//! | [`folders`] | stories about a singleton with a local folder |
//! | [`twins`] | stories about a new singleton on the files of another |
//! | [`moves`] | moves of volumes, in lives and in stories |
//! | [`databases`] | lives of a database, in which each option meets each operation |
//! | [`latest_write`] | lives of a single replica whose stack file changes, with promises of their own |
//! | [`bad_days`] | chosen stories of that kind, with what the operator reads |
//! | [`meetings`] | chosen writes that meet |
//! | [`minority`] | writes through a manager that reaches few nodes |
//! | [`story`] | what the further stories need |
//! | [`restarts`] | stories about the end of a task, and the start of the next task |
//! | [`spread`] | lives and stories about the number of tasks on each node; rule 12 |
//! | [`port_owners`] | stories about a port that moves to another service |
//! | [`ports`] | stories about services that want the same host port |
//! | [`history`] | stories about the ended tasks that stay |
//! | [`turns`] | stories about nodes that cannot act, and the nodes that are left |
//! | [`suspects`] | stories about nodes that are silent, and not down yet |
//! | [`once`] | stories about tasks that run once, or until their first success |
//! | [`updates`] | stories about updates that fail or end |
//! | [`fallbacks`] | stories about old tasks that end while their update is held up |
//! | [`listening`] | stories about tasks without a health check that need time to open their ports |
//! | [`client`] | how Docker's client waits for a global service, and stories about its exit code |
//! | [`sequences`] | commands that were recorded on a Docker Swarm |
//! | [`trial`] | one service under constant observation, with partitions and wrong clocks |
//! | [`slots`], [`writers`], [`homes`], [`jobs`] | trials of services without data, with a folder, with a volume, and of jobs |
//! | [`singletons`] | trials of services with one replica; rule 14 |
//! | [`fences`] | trials of a writer whose node loses contact |
//! | [`containers`] | stories about one machine: records of other versions, an engine that answers in part |
//! | [`passes`] | how often agents plan; rule 13 |
//! | [`costs`] | the work that one spec, record or announcement can cause |
//! | [`late_lists`] | engines that are late with the list of their volumes |
//! | [`machines`] | machines with lasting defects |
//! | [`gossip`], [`engine`] | the stand-ins for gossipd and for the Docker Engine |
//!
//! A silent machine is down after 0.3 s, as with the profile `lan`. In trials and in the general lives, it is suspect then, and
//! [down after 4 s](Shared::choose_profile).
//!
//! # Rules
//! 1. No task starts while another one writes to its volume or folder. As the manual says, a node that the others have not heard for some time
//!    may write to a folder beside the task that has replaced its own, unless that is a singleton.
//! 2. Each task reads what the last task of its slot has written, unless an operator has said otherwise.
//! 3. When all faults have ended and an operator has followed the findings, each service gets its tasks with its present spec, and no other container runs.
//! 4. Then all nodes have the same services, and can read them. Each has a virtual address, and the protections of its network.
//! 5. Then each slot of a job has done its work.
//! 6. Then each node has a finding for a port that two services have, or for a network that is gone. Otherwise it has no such finding.
//! 7. Then each task that only reads a volume finds what a writer of that volume has written last.
//! 8. The slot of a one-shot task starts one container for each change of its spec. A slot that had completed at a time of calm starts no further one.
//! 9. At a time of calm, each such slot has done its work, or its program has failed. An operator has followed the findings about lost runs.
//! 10. While one machine has a fault, the others run a new service, and complete or roll back an update. A completed update stays.
//! 11. When no task of a service has answered for 90 s, each manager that has reached the other nodes meanwhile names the service, unless it wants no
//!     task. When a task has answered for 30 s, no such manager says that the service is down.
//! 12. Whatever has crashed before, no step makes the tasks of a service less even than new tasks have to.
//! 13. A full pass at a random moment decides nothing new ([`audit`]).
//! 14. A singleton has one task while all nodes and agents reach each other, and all engines answer.
//!
//! `GOSSIPD_LIVES=100..200 cargo test --release -p gossipd-services --lib lives_keep -- --ignored` runs other seeds, with 100 steps each. Such a life takes
//! some seconds on one core. `100..200:25` asks for 25 steps. `databases_keep` and `keeps_its_latest_write` take the same variable.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::large_futures, reason = "tests")]

mod advice;
mod bad_days;
mod checks;
mod client;
mod containers;
mod copies;
mod costs;
mod data;
mod databases;
mod enduring;
mod engine;
mod fallbacks;
mod fences;
mod folders;
mod gossip;
mod history;
mod homes;
mod interruptions;
mod jobs;
mod late_lists;
mod latest_write;
mod life;
mod listening;
mod machines;
mod meetings;
mod minority;
mod moves;
mod once;
mod operator;
mod outages;
mod passes;
mod port_owners;
mod ports;
mod restarts;
mod scale_down;
mod sequences;
mod singletons;
mod slots;
mod spread;
mod story;
mod suspects;
mod trial;
mod turns;
mod twins;
mod updates;
mod verdicts;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::os::unix::net::UnixListener;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use gossipd::client::Client;
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use self::data::{Disk, Writer};
use self::engine::{Dockerd, Program, Run};
pub(crate) use self::gossip::http::serve_gossipd;
use self::gossip::{Gossipd, node_id};
use crate::cluster::SharedTables;
use crate::host::clock::{SIMULATED, now_unix_ms};
use crate::host::holds::Holds;
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::protocol::Rules;
use crate::model::service::{MountKind, ServiceSpec};
use crate::model::task::TaskName;
use crate::random::numbers;
use crate::tasks::runner::audit;

/// The machines of most stories.
const MACHINES: usize = 3;
/// Time between two exchanges of the daemons.
const TICK: Duration = Duration::from_millis(40);
/// Lines of its trace that a broken life shows.
const TRACE_LINES: usize = 240;

/// How many machines a cluster has. The first ones are its managers.
#[derive(Debug, Clone, Copy)]
struct Shape {
    machines: usize,
    managers: usize,
}

struct Machine {
    gossipd: Gossipd,
    dockerd: Dockerd,
    /// While it runs: its runner and its tables.
    agent: Option<(AbortHandle, SharedTables)>,
    /// Those of its last agent.
    holds: Holds,
    is_cut_off: bool,
    /// It reaches only the machines on its side of a partition.
    side: u8,
    /// The machine has a fault.
    is_busy: bool,
    /// Until when it may write without the others knowing.
    hidden_until: Option<Instant>,
}

struct World {
    machines: Vec<Machine>,
    managers: usize,
    random: Box<dyn FnMut(u32) -> u32 + Send>,
    disk: TempDir,
    /// The Docker API has a client for the requests about nodes, which no life makes.
    client: Client,
    begun: Instant,
    /// The last row of each slot in each of its volumes.
    rows: BTreeMap<Writer, String>,
    /// In the lives of [`latest_write`], these take the place of rules 1 and 2.
    writes: Option<latest_write::Writes>,
    /// So many commands `volume use` run. Until they return, a task may start on the former copy, or on the chosen copy.
    choosing: u32,
    /// The copies that an operator has given up with `volume forget`, in that order.
    forgotten: Vec<(usize, String)>,
    /// How often a container has started for each slot and version.
    starts: BTreeMap<Run, u32>,
    /// The version that each service has got last, and how often an operator has changed a service to each version.
    deployed: (BTreeMap<String, String>, BTreeMap<(String, String), u32>),
    /// The runs that had completed at a time of calm.
    settled: BTreeSet<Run>,
    /// A story scales one-shot tasks down and up.
    may_repeat: bool,
    /// [`gossip::protocol`] connects the daemons.
    has_real_protocol: bool,
    /// Since when no machine has a fault that hides its tasks from the others.
    well_since: Instant,
    trace: Vec<String>,
    /// The first rule that was broken.
    broken: Option<String>,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<World>>);

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the world")
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the daemons the times of the default profile. Each third seed keeps those of `lan`.
    fn choose_profile(&self, seed: u64) {
        if !seed.is_multiple_of(3) {
            for machine in &mut self.lock().machines {
                machine.gossipd.down_after = gossip::LATE_DETECTION;
            }
        }
    }
}

impl World {
    fn new(seed: u64, shape: Shape, disk: TempDir, client: Client) -> Self {
        let machine = |n| Machine {
            gossipd: Gossipd::new(n, shape),
            dockerd: Dockerd { disk: Disk { mark: 1, ..Disk::default() }, ..Dockerd::default() },
            agent: None,
            holds: Holds::default(),
            is_cut_off: false,
            side: 0,
            is_busy: false,
            hidden_until: None,
        };
        let (machines, random) = ((0..shape.machines).map(machine).collect(), Box::new(numbers(seed)));
        Self {
            machines,
            managers: shape.managers,
            random,
            disk,
            client,
            begun: Instant::now(),
            rows: BTreeMap::new(),
            writes: None,
            choosing: 0,
            forgotten: Vec::new(),
            starts: BTreeMap::new(),
            deployed: Default::default(),
            settled: BTreeSet::new(),
            may_repeat: false,
            has_real_protocol: false,
            well_since: Instant::now(),
            trace: Vec::new(),
            broken: None,
        }
    }

    /// The numbers of all machines.
    fn all(&self) -> Range<usize> {
        0..self.machines.len()
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.random)(u32::try_from(limit).unwrap()) as usize
    }

    fn note(&mut self, what: &str) {
        self.trace.push(format!("{:8.3} {what}", self.begun.elapsed().as_secs_f64()));
    }

    fn report(&mut self, rule: String) {
        self.note(&format!("BROKEN {rule}"));
        self.broken.get_or_insert(rule);
    }

    fn tick(&mut self) {
        if let Some(decision) = audit::MISSED.take() {
            self.report(format!("missed wake-up: {decision}"));
        }
        if let Some(twin) = self.second_task_of_singleton().filter(|_| self.broken.is_none()) {
            self.report(twin);
        }
        self.follow_writes();
        let all = self.all();
        for (sender, to) in self.all().flat_map(|from| all.clone().map(move |to| (from, to))) {
            if let Ok([from, to]) = self.machines.get_disjoint_mut([sender, to])
                && to.gossipd.is_running
                && !from.is_cut_off
                && !to.is_cut_off
                && from.side == to.side
                && !self.has_real_protocol
            {
                if from.gossipd.is_running {
                    to.gossipd.hear(&from.gossipd);
                } else if from.gossipd.refuses {
                    to.gossipd.refused_by.insert(sender);
                }
            }
        }
        for machine in &mut self.machines {
            machine.dockerd.tick();
            if machine.gossipd.is_running && !self.has_real_protocol {
                machine.gossipd.tick();
            }
        }
    }

    /// Rules 1 and 2, for a container that starts. `service`: its id.
    fn check_start(&mut self, machine: usize, (service, task): (&str, &str), spec: &ServiceSpec) {
        self.note(&format!("node{machine} starts {task}"));
        if self.check_latest_write(machine, task, spec) {
            return;
        }
        self.open_service().into_iter().for_each(|rule| self.report(rule));
        for mount in spec.mounts.iter().filter(|mount| mount.is_written) {
            let folder = self.machines[machine].dockerd.folders.get_mut(&mount.source);
            let is_volume = mount.kind == MountKind::Volume || folder.as_ref().is_some_and(|folder| folder.is_local());
            if let Some(folder) = folder {
                folder.rows.insert(task.to_owned());
                folder.written_ms = now_unix_ms();
            }
            let is_hidden = |other: usize| {
                self.machines[other].side != self.machines[machine].side
                    || self.machines[other].hidden_until.is_some_and(|until| Instant::now() < until)
            };
            let is_fenced = |other: &Program| {
                let is_sole = |spec: &ServiceSpec| spec.is_singleton() && spec.sole_mounts(Rules::LATEST).count() > 0;
                is_sole(spec) && is_sole(&other.spec) && other.run().0 == service
            };
            let counts = |other: usize, program: &Program| {
                other == machine || !is_volume && (!is_hidden(other) && !is_hidden(machine) || is_fenced(program))
            };
            let running = self
                .all()
                .flat_map(|other| self.machines[other].dockerd.running().filter(move |program| counts(other, program)));
            // The slots of a service may share a folder. A volume may also have several services.
            let is_rival = |own: TaskName<'_>, other: TaskName<'_>| {
                own.shares_slot(other) || !is_volume && own.service != other.service
            };
            let rivals = running.filter(|other| is_rival(TaskName::parse(task), TaskName::parse(&other.name)));
            let writers: Vec<_> = rivals
                .filter(|program| program.spec.mounts.contains(mount))
                .map(|program| program.name.clone())
                .collect();
            if let Some(other) = writers.first() {
                self.report(format!("two writers: {task} starts beside {other}"));
            }
        }
        self.check_rows(machine, task, spec);
    }
}

/// Shows the trace of a story whose assertion has failed.
struct Witness(Shared);

impl Drop for Witness {
    fn drop(&mut self) {
        if thread::panicking() {
            let world = self.0.lock();
            eprintln!("{}", world.trace.join("\n"));
            for (n, machine) in world.machines.iter().enumerate() {
                let tables = machine.agent.as_ref().map(|(_, tables)| tables.snapshot());
                let tasks =
                    tables.iter().flat_map(|tables| tables.tasks().iter()).filter(|task| task.node == node_id(n));
                tasks.for_each(|task| eprintln!("node{n}: {} {}", task.name, task.record.label().1));
                eprintln!(
                    "node{n}: {:?}\n{:?}",
                    tables.as_ref().map(|tables| tables.volumes.machines.get(node_id(n))),
                    machine.gossipd.reports
                );
            }
        }
    }
}

/// Runs one life. Returns its trace, and the rule that it has broken.
fn live(seed: u64, steps: u32) -> (Vec<String>, Option<String>) {
    run(seed, shape_of(seed), async |world| world.live(steps).await)
}

fn shape_of(seed: u64) -> Shape {
    let mut random = numbers(!seed);
    let machines = [2, 2, 3, 3, 3, 3, 4, 4, 5, 6, 7][random(11) as usize];
    Shape { machines: machines as usize, managers: 1 + random(machines) as usize }
}

/// Runs a story. Returns its trace, and the rule that it has broken.
fn run(seed: u64, shape: Shape, story: impl AsyncFnOnce(&Shared)) -> (Vec<String>, Option<String>) {
    run_boxed(seed, shape, Box::new(|world| Box::pin(async move { story(&world).await })))
}

type Story<'a> = Box<dyn FnOnce(Shared) -> Pin<Box<dyn Future<Output = ()> + 'a>> + 'a>;

/// The compiler makes one copy of this function, not one for each story.
fn run_boxed(seed: u64, shape: Shape, story: Story<'_>) -> (Vec<String>, Option<String>) {
    // The agents sync their files, which takes no time in memory.
    let disk = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let (path, unused) = (disk.path().join("unused"), Builder::new_current_thread().enable_all().build().unwrap());
    let _listener = UnixListener::bind(&path).unwrap();
    let client = unused.block_on(Client::connect(&path)).unwrap();
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let world = runtime.block_on(async {
        SIMULATED.set(Some((Instant::now(), seed.into())));
        audit::MISSED.take();
        audit::PASSES.take();
        audit::PLANS.take();
        let world = Shared(Arc::new(Mutex::new(World::new(seed, shape, disk, client))));
        let network = world.clone();
        tokio::spawn(async move {
            loop {
                network.lock().tick();
                sleep(TICK).await;
            }
        });
        (0..shape.machines).for_each(|machine| world.start_agent(machine));
        let _witness = Witness(world.clone());
        story(world.clone()).await;
        world
    });
    drop(runtime);
    SIMULATED.set(None);
    let mut world = world.lock();
    (std::mem::take(&mut world.trace), world.broken.take())
}

/// Runs a life for each seed, on all cores. `GOSSIPD_LIVES` replaces the usual seeds and steps.
fn assert_lives(usual: (Range<u64>, u32), life: fn(u64, u32) -> (Vec<String>, Option<String>)) {
    let asked = std::env::var("GOSSIPD_LIVES").ok().map(|range| {
        let (range, steps) = range.split_once(':').unwrap_or((&range, "100"));
        let (first, end) = range.split_once("..").unwrap();
        (first.parse().unwrap()..end.parse().unwrap(), steps.parse().unwrap())
    });
    let (seeds, steps) = asked.unwrap_or(usual);
    let broken_by = |seed| {
        let (trace, broken) = life(seed, steps);
        let end = trace.iter().position(|line| line.contains("BROKEN"))?;
        eprintln!("seed {seed}: {}\n{}\n", broken?, trace[end.saturating_sub(TRACE_LINES)..=end].join("\n"));
        Some(seed)
    };
    let (seeds, broken) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || seeds.lock().unwrap().next();
    let work = || std::iter::from_fn(next).filter_map(broken_by).for_each(|seed| broken.lock().unwrap().push(seed));
    thread::scope(|scope| (0..thread::available_parallelism().unwrap().get()).for_each(|_| _ = scope.spawn(work)));
    let broken = broken.into_inner().unwrap();
    assert!(broken.is_empty(), "lives that break a rule: {broken:?}");
}

#[test]
#[ignore = "long"]
fn lives_keep_the_rules() {
    assert_lives((1..9, 30), |seed, steps| {
        run(seed, shape_of(seed), async |world| {
            world.choose_profile(seed);
            world.live_until_outage(steps).await;
        })
    });
}

#[test]
#[ignore = "long"]
fn same_seed_gives_the_same_life() {
    let (trace, _) = live(1, 10);
    assert!(trace.iter().filter(|line| line.contains(" starts ")).count() > 1, "{trace:#?}");
    assert_eq!(live(1, 10).0, trace);
    assert_ne!(live(2, 10).0, trace);
}

/// Asserts that a mutant breaks a rule. The search begins with a seed that has found it.
fn assert_found(mutant: Mutant, rule: &str, first: u64, story: impl AsyncFn(&Shared)) {
    MUTANT.set(Some(mutant));
    let shape = Shape { machines: MACHINES, managers: MACHINES };
    let found =
        (first..first + 400).find(|seed| run(*seed, shape, &story).1.is_some_and(|broken| broken.starts_with(rule)));
    println!("{mutant:?}: seed {found:?}");
    assert!(found.is_some(), "no life finds the mutant {mutant:?}");
}

/// Each of these faults was in a release.
#[test]
#[ignore = "long"]
fn lives_find_the_former_faults_about_data() {
    for (mutant, rule, first) in [
        (Mutant::NoHomes, "lost data", 6),
        (Mutant::SilentEngineEndsWriters, "two writers", 45),
        (Mutant::IgnoresRemovedWriters, "two writers", 5),
        (Mutant::NeverWaits, "lost data", 3),
        (Mutant::IgnoresDiskMark, "lost data", 62),
        (Mutant::ReadsAnywhere, "unread data", 7),
    ] {
        let objects: &[&str] =
            if rule == "two writers" { &["folder", "folder2", "volume"] } else { &life::WITH_VOLUMES };
        assert_found(mutant, rule, first, async |world| world.live_with(objects, 30, false).await);
    }
}

/// Each of these faults was in a release.
#[test]
#[ignore = "long"]
fn lives_find_the_former_faults_about_turns_and_the_past() {
    assert_found(Mutant::WaitsForItsTurn, "starved", 1, async |world| world.endure().await);
    assert_found(Mutant::ForgetsThePast, "late rollback", 2, async |world| world.endure().await);
    assert_found(Mutant::ReplacesOnlyRun, "second run", 2, async |world| world.live_with(&["once"], 30, false).await);
}
