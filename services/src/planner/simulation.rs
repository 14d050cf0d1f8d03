//! The planner on gossipd's protocol core, in virtual time: crashes, partitions, drains, updates and scalings.
//!
//! Each host has an agent that looks every 50 ms, and containers that take a while to start. Services and tasks travel as endpoints,
//! so they arrive late, and not at all during a partition. The clocks of the hosts differ by hours, and run at different rates.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]

mod data;
mod jobs;

use std::collections::{BTreeMap, BTreeSet};

use gossip_sim::scenario::plan::SpecSetting;
use gossip_sim::scenario::write_workload::{NETWORK, network_id};
use gossip_sim::{HostId, Setup, World};
use gossipd::record::network::{Endpoint, EndpointId};
use gossipd::record::{Availability, NodeId, Role, Status};
use gossipd_core::node::{Degraded, Node as Core, Write};
use gossipd_core::wire::endpoint_delta::Body;

use self::data::service_id;
use super::arrivals::{Arrivals, Nodes};
use super::homes::Storage;
use super::plan::{Action, Node, Service, Task, View, obstacles, orphans, plan};
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::protocol::AGENT_NUMBER;
use crate::model::record::{STABLE_RUN_MS, TaskRecord};
use crate::model::resources::Resources;
use crate::model::service::{Mode, Restart};
use crate::model::task::State;
use crate::model::volumes::announcement::Announcement;

const MS: u64 = 1_000;
/// Time between two looks of an agent.
const TICK_MS: u64 = 50;
/// Difference between the clocks of two hosts.
const CLOCK_OFFSET_MS: u64 = 3_600_000;
/// What each machine has.
const CAPACITY: Resources = Resources { nano_cpus: 2_000_000_000, memory_bytes: 4 << 30, generic: BTreeMap::new() };
/// Label of the endpoint with the service: version and replicas.
const SERVICE_LABEL: &str = "service";

/// How long a container takes to stop.
const STOP_MS: u64 = 400;
/// How long two nodes have to see each other until one of their two tasks of an exclusive slot has ended.
const NOTICE_MS: u64 = 2_000;

/// A container, and when it begins, is ready, and has ended.
#[derive(Debug, Clone)]
struct Container {
    slot: u32,
    version: u64,
    begins_ms: u64,
    ready_ms: u64,
    ends_ms: Option<u64>,
}

/// The agent of a host, and its containers.
#[derive(Debug, Default)]
struct Agent {
    records: BTreeMap<String, TaskRecord>,
    containers: BTreeMap<String, Container>,
    arrivals: Arrivals,
    nodes: Nodes,
    process: data::Process,
}

/// What the versions of the service run.
#[derive(Debug, Default)]
struct Contents {
    /// Versions that run the same as an earlier one.
    same: BTreeMap<u64, u64>,
    /// Hosts whose agents compare versions only, as those of gossipd 0.2.0 do.
    second: BTreeSet<HostId>,
}

impl Contents {
    fn of(&self, host: HostId, version: u64) -> Option<u64> {
        let runs = self.same.get(&version).copied().unwrap_or(version);
        (!self.second.contains(&host)).then_some(runs)
    }
}

/// What an endpoint says.
#[derive(Debug)]
enum Said {
    /// Version and replicas that a manager wants.
    Wanted((u64, u32)),
    Task(String, TaskRecord),
    Volumes(Announcement),
}

impl Said {
    fn read(body: &Body) -> Option<Self> {
        let endpoint = body.endpoint().ok()?;
        if let Some(text) = endpoint.labels.get(SERVICE_LABEL) {
            let (version, replicas) = text.split_once(' ').unwrap();
            return Some(Self::Wanted((version.parse().unwrap(), replicas.parse().unwrap())));
        }
        if let Some(announcement) = Announcement::read([&endpoint.labels].into_iter()) {
            return Some(Self::Volumes(announcement));
        }
        let task = endpoint.task.unwrap_or_default();
        let record = TaskRecord::read(&endpoint.labels, &task, true)?;
        Some(Self::Task(task, record))
    }
}

/// What a host has been told: the tasks of the others, the wanted version with its replicas, and announcements.
type Told = (Vec<(NodeId, String, TaskRecord)>, (u64, u32), BTreeMap<NodeId, Announcement>);

struct Cluster {
    world: World,
    /// What endpoints say, by their encoding: agents look often, and little changes.
    read: BTreeMap<Vec<u8>, Option<Said>>,
    hosts: Vec<HostId>,
    agents: BTreeMap<HostId, Agent>,
    /// Version and replicas that the managers want.
    wanted: (u64, u32),
    next_id: u32,
    starts: u32,
    /// The fewest slots that were served since the last call of [`Cluster::reset`].
    fewest: usize,
    /// Versions whose containers fail.
    broken: BTreeSet<u64>,
    /// Hosts where all containers fail.
    failing: BTreeSet<HostId>,
    /// The groups among which tasks spread.
    groups: BTreeMap<NodeId, Vec<String>>,
    /// What each task reserves. A machine has [`CAPACITY`].
    reserved: Resources,
    /// Tasks share data: no two of one slot may run on nodes that see each other.
    is_exclusive: bool,
    /// Since when two hosts see each other.
    seen: BTreeMap<(HostId, HostId), u64>,
    contents: Contents,
    /// The service is a job.
    job: Option<jobs::JobRun>,
    /// Its tasks have a volume or a folder.
    data: Option<data::DataRun>,
}

fn service((version, replicas): (u64, u32), core: &Core) -> Service {
    let ids = core.members().into_iter().map(|member| member.swim.identity.id);
    let eligible = ids.chain([core.identity().id]).collect();
    let service = Service::sample(&service_id(version), version, Mode::Replicated(replicas), eligible);
    Service {
        update_pause_ms: 1_000,
        later_pause_ms: 1_000,
        restart: Restart { delay_ms: 1_000, ..service.restart },
        ..service
    }
}

impl Cluster {
    fn new(seed: u64, count: usize) -> Self {
        let mut world = World::new(Setup::new(seed));
        let hosts: Vec<_> = (0..count).map(|_| world.add(0)).collect();
        for host in &hosts {
            world.set_contacts(*host, &hosts);
            world.set_manager(*host);
            world.attach_before_start(*host);
            world.start(*host);
            world.run_for(MS);
        }
        world.run_until(60_000 * MS, World::has_converged).expect("all know all");
        let agents = hosts.iter().map(|host| (*host, Agent::default())).collect();
        let (wanted, broken) = ((0, 0), BTreeSet::new());
        Self {
            world,
            read: BTreeMap::new(),
            hosts,
            agents,
            wanted,
            next_id: 0,
            starts: 0,
            fewest: 0,
            broken,
            failing: BTreeSet::new(),
            groups: BTreeMap::new(),
            reserved: Resources::default(),
            is_exclusive: false,
            seen: BTreeMap::new(),
            contents: Contents::default(),
            job: None,
            data: None,
        }
    }

    fn now_ms(&self) -> u64 {
        self.world.now_us() / MS
    }

    /// The clock of a host.
    fn clock_ms(&self, host: HostId) -> u64 {
        let number = self.hosts.iter().position(|one| *one == host).unwrap() as u64;
        self.now_ms() * (1_000 + number) / 1_000 + number * CLOCK_OFFSET_MS
    }

    /// A manager wants another version, or other replicas.
    fn want(&mut self, version: u64, replicas: u32) {
        let host = self.hosts.iter().copied().find(|host| self.world.is_running(*host)).unwrap();
        self.want_at(host, version, replicas);
    }

    fn want_at(&mut self, host: HostId, version: u64, replicas: u32) {
        self.wanted = (version, replicas);
        let labels = [(SERVICE_LABEL.to_owned(), format!("{version} {replicas}"))].into();
        self.write(host, "service", Some(Endpoint { labels, ..Endpoint::default() }));
    }

    fn write(&mut self, host: HostId, id: &str, endpoint: Option<Endpoint>) {
        let mut bytes = [0; 16];
        bytes.iter_mut().zip(id.bytes()).for_each(|(place, byte)| *place = byte);
        let endpoints = vec![(EndpointId::from_bytes(bytes), endpoint)];
        self.world.write(host, 0, Write::Set { network: network_id(NETWORK), endpoints });
    }

    fn publish(&mut self, host: HostId, id: &str) {
        let record = self.agents[&host].records.get(id).cloned();
        let endpoint = record.map(|record| Endpoint {
            task: Some(id.to_owned()),
            labels: [record.label()].into(),
            ..Endpoint::default()
        });
        self.write(host, id, endpoint);
    }

    fn set_state(&mut self, host: HostId, id: &str, state: State) {
        let at_ms = self.now_ms();
        let record = self.agents.get_mut(&host).unwrap().records.get_mut(id).unwrap();
        *record = record.clone().with_state(state, None, at_ms, STABLE_RUN_MS);
        self.publish(host, id);
    }

    fn begin(&mut self, host: HostId, mut record: TaskRecord) -> String {
        record.runs = self.contents.of(host, record.version);
        record.data = self.data.as_ref().map(data::DataRun::data).unwrap_or_default();
        self.next_id += 1;
        // Ids of different nodes have no order.
        let id = format!("{:08x}", self.next_id.wrapping_mul(0x9e37_79b1));
        let records =
            self.agents.iter().flat_map(|(of, agent)| agent.records.values().map(move |one| (*of == host, one)));
        record.count_failures(records);
        record.at_ms = self.now_ms();
        self.agents.get_mut(&host).unwrap().records.insert(id.clone(), record);
        self.publish(host, &id);
        id
    }

    fn start_container(&mut self, host: HostId, id: &str, begins_ms: u64) {
        self.starts += 1;
        let ready_ms = begins_ms + 300 + u64::from(self.starts % 7) * 100;
        let agent = self.agents.get_mut(&host).unwrap();
        let TaskRecord { slot, version, .. } = agent.records[id];
        agent.containers.insert(id.to_owned(), Container { slot, version, begins_ms, ready_ms, ends_ms: None });
        self.mount(host, slot);
    }

    fn stop_ms(&self) -> u64 {
        self.data.as_ref().map_or(if self.is_exclusive { STOP_MS } else { 0 }, data::DataRun::stop_ms)
    }

    /// Begins to stop a container. Returns when it has ended. Until then, its task keeps the slot if no other one may run.
    fn stop_container(&mut self, host: HostId, id: &str) -> u64 {
        let ends_ms = self.now_ms() + self.stop_ms();
        let container = self.agents.get_mut(&host).unwrap().containers.get_mut(id);
        container.map_or(ends_ms, |one| *one.ends_ms.get_or_insert(ends_ms))
    }

    fn remove_task(&mut self, host: HostId, id: &str) {
        let agent = self.agents.get_mut(&host).unwrap();
        agent.records.remove(id);
        agent.containers.remove(id);
        self.publish(host, id);
    }

    /// Two tasks of an exclusive slot never run on nodes that see each other, but for a moment after they were apart.
    fn check_exclusive(&mut self) {
        let now_ms = self.now_ms();
        let sees = |host: HostId, other: HostId| {
            let node = self.agents[&host].nodes.all.get(&self.world.node_id(other));
            self.world.is_running(host) && node.is_some_and(|node| node.down_since_ms.is_none())
        };
        let hosts = self.hosts.iter().flat_map(|one| self.hosts.iter().map(move |other| (*one, *other)));
        let seen = hosts.filter(|(one, other)| sees(*one, *other) && sees(*other, *one));
        let seen: BTreeMap<_, _> = seen.map(|pair| (pair, self.seen.get(&pair).copied().unwrap_or(now_ms))).collect();
        self.seen = seen;
        let notice_ms = NOTICE_MS - STOP_MS + self.stop_ms();
        let runs = |one: &&Container| one.begins_ms <= now_ms;
        let all =
            self.agents.iter().flat_map(|(host, agent)| agent.containers.values().filter(runs).map(|one| (*host, one)));
        let all: Vec<_> = all.collect();
        for (n, (host, one)) in all.iter().enumerate() {
            for (other_host, other) in all[..n].iter().filter(|(_, other)| other.slot == one.slot) {
                let since = self.seen.get(&(*host, *other_host));
                let is_wrong = host == other_host || since.is_some_and(|since| now_ms - since > notice_ms);
                assert!(!is_wrong, "two tasks run in slot {}: {one:?}, {other:?}", one.slot);
            }
        }
    }

    /// Containers of a host become ready, fail, or end.
    fn follow_containers(&mut self, host: HostId) {
        self.end_work(host);
        let now_ms = self.now_ms();
        let has_ended = |one: &Container| one.ends_ms.is_some_and(|at| at <= now_ms);
        let ended = self.agents[&host].containers.iter().filter(|(_, one)| has_ended(one));
        let ended: Vec<_> = ended.map(|(id, _)| id.clone()).collect();
        ended.iter().for_each(|id| self.remove_task(host, id));
        let ready: Vec<_> = self.agents[&host].containers.iter().filter(|(_, one)| one.ready_ms <= now_ms).collect();
        let ready: Vec<_> = ready.into_iter().map(|(id, one)| (id.clone(), one.version)).collect();
        for (id, version) in ready {
            if self.agents[&host].records[&id].state == State::Starting {
                let is_broken = self.broken.contains(&version) || self.failing.contains(&host);
                self.set_state(host, &id, if is_broken { State::Failed } else { State::Running });
                if is_broken {
                    self.agents.get_mut(&host).unwrap().containers.remove(&id);
                }
            }
        }
    }

    fn told(&mut self, host: HostId) -> Told {
        let core = self.world.node(host).unwrap();
        let (mut records, mut wanted, mut heard) = (Vec::new(), (0, 0), BTreeMap::new());
        for (name, body) in core.endpoints().endpoints(network_id(NETWORK)) {
            if !self.read.contains_key(body.as_bytes()) {
                self.read.insert(body.as_bytes().to_vec(), Said::read(body));
            }
            match &self.read[body.as_bytes()] {
                Some(Said::Wanted(newer)) => wanted = wanted.max(*newer),
                // Its own tasks are those that it has decided on, not those that are on the disk.
                Some(Said::Task(id, record)) if name.owner != core.identity().id => {
                    records.push((name.owner, id.clone(), record.clone()));
                }
                Some(Said::Volumes(announcement)) => _ = heard.insert(name.owner, announcement.clone()),
                _ => {}
            }
        }
        (records, wanted, heard)
    }

    /// What an agent does in one look.
    fn look(&mut self, host: HostId) {
        if self.world.node(host).is_none() || self.data.as_ref().is_some_and(|run| run.asleep.contains(&host)) {
            return;
        }
        self.follow_containers(host);
        let (now_ms, (records, wanted, heard)) = (self.clock_ms(host), self.told(host));
        let (core, agent) = (self.world.node(host).unwrap(), self.agents.get_mut(&host).unwrap());
        let me = core.identity().id;
        let own = agent.records.iter().map(|(id, record)| (me, id.clone(), record.clone()));
        let records =
            records.into_iter().chain(own).map(|(node, id, record)| (node, id, service_id(record.version), record));
        let tasks = agent.arrivals.update(now_ms, records);
        let members = core.members().into_iter().filter(|member| member.status != Status::Left).map(|member| {
            let (id, is_down) = (member.swim.identity.id, member.status == Status::Down);
            let is_worker = self.data.is_none() || heard.contains_key(&id);
            let node = Node {
                down_since_ms: is_down.then_some(now_ms),
                availability: member.availability().unwrap_or(Availability::Active),
                is_manager: member.role() == Some(Role::Manager),
                is_worker,
                has_announced: is_worker,
                has_failed_alone: false,
                is_passed_over: false,
                is_shutting_down: false,
                awaited_since_ms: (!is_down && !is_worker).then_some(now_ms),
                capacity: CAPACITY,
                agent: AGENT_NUMBER,
            };
            (id, node)
        });
        agent.nodes.update(now_ms, members);
        let view = View {
            me,
            now_ms,
            nodes: &agent.nodes.all,
            membership_changed_ms: agent.nodes.changed_ms,
            is_complete: core.is_joined() && !core.health().reasons.contains(&Degraded::Isolated),
            has_never_synced: !core.is_joined(),
            tasks: &tasks,
            storage: &Storage::default(),
            silence_ms: None,
        };
        let present = service_id(wanted.0);
        let looked = self.data.as_mut().map(|run| run.look((host, &mut agent.process), view, (&heard, &present)));
        let (storage, announcement) = looked.unwrap_or_default();
        let view = View { storage: &storage, ..view };
        let mut actions = orphans(view, &(wanted.0 > 0).then_some(present).into_iter().collect());
        let mut notes = Vec::new();
        if wanted.0 > 0 {
            let (groups, reserved, is_exclusive) = (self.groups.clone(), self.reserved.clone(), self.is_exclusive);
            let runs = self.contents.of(host, wanted.0);
            let service = Service { groups, reserved, is_exclusive, runs, ..service(wanted, core) };
            let service = jobs::service(self.job.as_ref(), core, service);
            let service = self.data.iter().fold(service, |service, run| run.service(service));
            actions.extend(plan(view, &service));
            (notes, agent.process.obstacles) = (jobs::notes(core, view, &service), obstacles(view, &service));
        }
        if let Some(announcement) = announcement {
            let labels = announcement.endpoints().unwrap().remove(0).labels;
            self.write(host, "volumes", Some(Endpoint { labels, ..Endpoint::default() }));
        }
        self.note(host, notes);
        actions.into_iter().for_each(|action| self.act(host, wanted.0, &tasks, action));
    }

    fn act(&mut self, host: HostId, version: u64, tasks: &[Task], action: Action) {
        let is_stopping = |id: &str| self.agents[&host].containers.get(id).is_some_and(|one| one.ends_ms.is_some());
        if action.task().is_some_and(is_stopping) {
            return;
        }
        match action {
            Action::Claim { slot, rank, is_move } => {
                let record = TaskRecord::new(slot, (version, rank), State::Claimed);
                self.begin(host, TaskRecord { is_move, reserved: self.reserved.clone(), ..record });
            }
            Action::Prepare { task } => {
                self.agents.get_mut(&host).unwrap().records.get_mut(&task).unwrap().is_ready = true;
                self.publish(host, &task);
            }
            Action::Keep { task } => {
                let agent = self.agents.get_mut(&host).unwrap();
                agent.records.get_mut(&task).unwrap().version = version;
                agent.containers.get_mut(&task).unwrap().version = version;
                self.publish(host, &task);
            }
            Action::Start { task } => {
                self.set_state(host, &task, State::Starting);
                self.start_container(host, &task, self.now_ms());
            }
            Action::Update { task } => {
                let old = tasks.iter().find(|one| one.id == task).unwrap();
                let record = TaskRecord::new(old.slot, (version, old.rank), State::Starting);
                let id = self.begin(host, TaskRecord { reserved: self.reserved.clone(), ..record });
                let begins_ms = if self.is_exclusive { self.stop_container(host, &task) } else { self.now_ms() };
                self.start_container(host, &id, begins_ms);
            }
            Action::Stop { task, reason: _ } => {
                self.stop_container(host, &task);
                if !self.is_exclusive || !self.agents[&host].containers.contains_key(&task) {
                    self.remove_task(host, &task);
                }
            }
        }
    }

    fn run_for(&mut self, span_ms: u64) {
        for _ in 0..span_ms / TICK_MS {
            self.world.run_for(TICK_MS * MS);
            for host in self.hosts.clone() {
                if self.world.is_running(host) {
                    self.look(host);
                }
            }
            if self.is_exclusive {
                self.check_exclusive();
                self.check_job();
                self.check_writers();
            }
            self.fewest = self.fewest.min(self.served().len());
        }
    }

    /// The machine fails: its containers are gone.
    fn crash(&mut self, host: usize) {
        let host = self.hosts[host];
        self.world.crash(host);
        self.agents.insert(host, Agent::default());
    }

    /// A machine starts again. The agent deletes the records of the containers that are gone.
    fn boot(&mut self, host: usize) {
        let host = self.hosts[host];
        self.world.restart(host);
        let core = self.world.node(host).unwrap();
        let me = core.identity().id;
        let own = core.endpoints().endpoints(network_id(NETWORK)).filter(|(name, _)| name.owner == me);
        let old: Vec<_> = own.filter_map(|(_, body)| body.endpoint().ok()?.task.clone()).collect();
        old.into_iter().for_each(|id| self.write(host, &id, None));
    }

    fn set(&mut self, host: usize, to: Availability) {
        let (host, subject) = (self.hosts[(host + 1) % self.hosts.len()], self.hosts[host]);
        self.world.set_spec(host, &[subject], &SpecSetting::Availability { to }, None).unwrap();
    }

    /// The containers that run, by slot.
    fn served(&self) -> BTreeMap<u32, Vec<(HostId, u64)>> {
        let mut served = BTreeMap::<u32, Vec<_>>::new();
        let now_ms = self.now_ms();
        for (host, agent) in &self.agents {
            let is_broken = |one: &Container| self.broken.contains(&one.version) || self.failing.contains(host);
            let ready = agent.containers.values().filter(|one| one.ready_ms <= now_ms && !is_broken(one));
            ready.for_each(|one| served.entry(one.slot).or_default().push((*host, one.version)));
        }
        served
    }

    fn reset(&mut self) {
        (self.fewest, self.starts) = (self.served().len(), 0);
    }

    /// One task for each slot, of the wanted version, and nodes that differ by one at most.
    fn problem(&self) -> Option<String> {
        let (served, (version, replicas)) = (self.served(), self.wanted);
        let is_right = |tasks: &Vec<(HostId, u64)>| tasks.len() == 1 && tasks[0].1 == version;
        let is_whole = served.keys().copied().eq(1..=replicas) && served.values().all(is_right);
        let load = |host: HostId| served.values().flatten().filter(|(on, _)| *on == host).count();
        let active = self.hosts.iter().copied().filter(|host| {
            let id = self.world.node_id(*host);
            let nodes = self.agents.values().filter_map(|agent| agent.nodes.all.get(&id));
            self.world.is_running(*host) && nodes.into_iter().all(|node| node.availability == Availability::Active)
        });
        let loads: Vec<_> = active.map(load).collect();
        let is_even = loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1;
        (!is_whole || !is_even).then(|| format!("wanted {:?}, runs {served:?}, loads {loads:?}", self.wanted))
    }

    #[track_caller]
    fn assert_settled(&self) {
        assert_eq!(self.problem(), None);
    }
}

/// Five nodes with six tasks.
fn cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, 5);
    cluster.want(1, 6);
    cluster.run_for(10_000);
    cluster.assert_settled();
    assert_eq!(cluster.starts, 6);
    cluster.reset();
    cluster
}

const SEEDS: std::ops::Range<u64> = 1..3;

fn crash_and_return(seed: u64) {
    let mut cluster = cluster(seed);
    cluster.crash(2);
    cluster.run_for(6_000);
    cluster.assert_settled();
    assert!(cluster.starts <= 2, "{} starts", cluster.starts);
    cluster.boot(2);
    cluster.run_for(30_000);
    cluster.assert_settled();
}

fn cut_off(seed: u64) {
    let mut cluster = cluster(seed);
    let hosts = cluster.hosts.clone();
    let cut = cluster.world.split(&hosts[..1], &hosts[1..]);
    cluster.run_for(20_000);
    assert!(cluster.starts <= 2, "{} starts", cluster.starts);
    cluster.world.heal(cut);
    cluster.run_for(30_000);
    cluster.assert_settled();
    assert_eq!(cluster.fewest, 6);
}

fn minority(seed: u64) {
    let mut cluster = cluster(seed);
    let hosts = cluster.hosts.clone();
    let cut = cluster.world.split(&hosts[..2], &hosts[2..]);
    cluster.run_for(20_000);
    // The larger side replaces the tasks of two nodes. Each has two at most.
    assert!(cluster.starts <= 4, "{} starts", cluster.starts);
    cluster.world.heal(cut);
    cluster.run_for(30_000);
    cluster.assert_settled();
    assert_eq!(cluster.fewest, 6);
}

fn split_in_half(seed: u64) {
    split_with(seed, 4);
}

fn split_with(seed: u64, count: usize) {
    let mut cluster = Cluster::new(seed, count);
    cluster.want(1, 6);
    cluster.run_for(10_000);
    let hosts = cluster.hosts.clone();
    let cut = cluster.world.split(&hosts[..count / 2], &hosts[count / 2..]);
    cluster.run_for(20_000);
    let served = cluster.served();
    assert!(served.len() == 6 && served.values().all(|tasks| tasks.len() == 2), "{served:?}");
    cluster.reset();
    cluster.world.heal(cut);
    cluster.run_for(30_000);
    cluster.assert_settled();
    assert_eq!(cluster.fewest, 6);
}

/// Both halves start all tasks of a new service. No task is the original of its slot.
fn create_in_both_halves(seed: u64) {
    let mut cluster = Cluster::new(seed, 4);
    let hosts = cluster.hosts.clone();
    let cut = cluster.world.split(&hosts[..2], &hosts[2..]);
    cluster.run_for(10_000);
    cluster.want_at(hosts[0], 1, 6);
    cluster.want_at(hosts[2], 1, 6);
    cluster.run_for(10_000);
    assert!(cluster.served().values().all(|tasks| tasks.len() == 2));
    cluster.reset();
    cluster.world.heal(cut);
    cluster.run_for(30_000);
    cluster.assert_settled();
    assert_eq!(cluster.fewest, 6);
}

fn drain_and_activate(seed: u64) {
    let mut cluster = cluster(seed);
    cluster.set(3, Availability::Drain);
    cluster.run_for(10_000);
    cluster.assert_settled();
    cluster.set(3, Availability::Active);
    cluster.run_for(30_000);
    cluster.assert_settled();
    assert_eq!(cluster.fewest, 6);
}

fn update_and_crash(seed: u64) {
    let mut cluster = cluster(seed);
    cluster.want(2, 6);
    cluster.run_for(4_000);
    let new = cluster.served().values().flatten().filter(|(_, version)| *version == 2).count();
    assert!(new <= 3, "{new} tasks were replaced within 4 s");
    cluster.run_for(21_000);
    cluster.assert_settled();
    assert_eq!((cluster.fewest, cluster.starts), (6, 6));
    cluster.want(3, 6);
    cluster.run_for(3_000);
    cluster.crash(1);
    cluster.run_for(40_000);
    cluster.assert_settled();
}

#[test]
#[ignore = "long"]
fn tasks_of_a_crashed_machine_start_elsewhere_and_spread_again_when_it_is_back() {
    SEEDS.for_each(crash_and_return);
}

#[test]
fn survivor_of_two_machines_runs_all_tasks() {
    let mut cluster = Cluster::new(1, 2);
    cluster.want(1, 4);
    cluster.run_for(10_000);
    cluster.assert_settled();
    cluster.crash(1);
    cluster.run_for(20_000);
    cluster.assert_settled();
}

#[test]
#[ignore = "long"]
fn node_that_is_cut_off_starts_nothing() {
    SEEDS.for_each(cut_off);
}

#[test]
#[ignore = "long"]
fn smaller_side_of_a_partition_starts_nothing() {
    SEEDS.for_each(minority);
}

#[test]
#[ignore = "long"]
fn both_halves_of_a_split_cluster_run_all_tasks_and_agree_afterwards() {
    SEEDS.for_each(split_in_half);
}

#[test]
#[ignore = "long"]
fn service_that_both_halves_have_created_settles() {
    SEEDS.for_each(create_in_both_halves);
}

#[test]
fn two_machines_that_lost_each_other_agree_afterwards() {
    SEEDS.for_each(|seed| split_with(seed, 2));
}

#[test]
#[ignore = "long"]
fn drain_never_leaves_a_slot_unserved() {
    SEEDS.for_each(drain_and_activate);
}

#[test]
#[ignore = "long"]
fn rolling_update_never_leaves_a_slot_unserved_and_passes_a_crash() {
    SEEDS.for_each(update_and_crash);
}

#[test]
#[ignore = "long"]
fn update_to_a_broken_version_stops_at_the_first_task() {
    let mut cluster = cluster(1);
    cluster.broken.insert(2);
    cluster.want(2, 6);
    cluster.run_for(30_000);
    assert_eq!((cluster.fewest, cluster.starts), (6, 1));
    cluster.want(3, 6);
    cluster.run_for(30_000);
    cluster.assert_settled();
}

#[test]
#[ignore = "long"]
fn node_where_tasks_fail_gets_fewer_and_fewer_of_them() {
    SEEDS.for_each(|seed| {
        let mut cluster = Cluster::new(seed, 3);
        cluster.failing.insert(cluster.hosts[0]);
        cluster.want(1, 3);
        cluster.run_for(30_000);
        cluster.reset();
        cluster.run_for(300_000);
        assert_eq!((cluster.fewest, cluster.served().len()), (3, 3), "the others serve all slots");
        assert!(cluster.starts <= 8, "{} starts in five minutes", cluster.starts);

        // The failures there delay no task elsewhere.
        cluster.crash(1);
        cluster.run_for(6_000);
        assert_eq!(cluster.served().len(), 3);
    });
}

#[test]
#[ignore = "long"]
fn tasks_spread_among_groups_and_then_stay() {
    let mut cluster = Cluster::new(1, 5);
    let zone = |n: usize| vec![if n == 0 { "small" } else { "large" }.to_owned()];
    cluster.groups = (0..5).map(|n| (cluster.world.node_id(cluster.hosts[n]), zone(n))).collect();
    cluster.want(1, 6);
    cluster.run_for(10_000);
    let in_small = |cluster: &Cluster| {
        let served = cluster.served();
        assert!(served.len() == 6 && served.values().all(|tasks| tasks.len() == 1), "{served:?}");
        served.values().flatten().filter(|(host, _)| *host == cluster.hosts[0]).count()
    };
    assert_eq!(in_small(&cluster), 3);
    cluster.crash(0);
    cluster.run_for(10_000);
    assert_eq!(in_small(&cluster), 0);
    cluster.boot(0);
    cluster.run_for(40_000);
    assert_eq!(in_small(&cluster), 3);
    cluster.reset();
    cluster.run_for(60_000);
    assert_eq!((cluster.fewest, cluster.starts), (6, 0));
}

#[test]
#[ignore = "long"]
fn machine_gets_no_more_tasks_than_it_has_room_for() {
    let mut cluster = Cluster::new(1, 5);
    cluster.reserved = Resources { nano_cpus: 900_000_000, ..Resources::default() };
    cluster.want(1, 12);
    let most = |cluster: &Cluster| cluster.agents.values().map(|agent| agent.containers.len()).max().unwrap();
    for _ in 0..100 {
        cluster.run_for(200);
        assert!(most(&cluster) <= 2);
    }
    assert_eq!(cluster.served().len(), 10);
    cluster.crash(3);
    cluster.run_for(10_000);
    assert_eq!((cluster.served().len(), most(&cluster)), (8, 2));
    cluster.want(2, 7);
    cluster.run_for(30_000);
    assert_eq!(cluster.served().len(), 7);
}

/// Five nodes with four tasks that share data.
fn exclusive_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, 5);
    cluster.is_exclusive = true;
    cluster.want(1, 4);
    cluster.run_for(10_000);
    assert_eq!((cluster.served().len(), cluster.starts), (4, 4));
    cluster.reset();
    cluster
}

/// Each slot has one task, of the wanted version.
#[track_caller]
fn assert_each_slot_has_one_task(cluster: &Cluster) {
    let (served, (version, replicas)) = (cluster.served(), cluster.wanted);
    let is_right = |tasks: &Vec<(HostId, u64)>| tasks.len() == 1 && tasks[0].1 == version;
    assert!(
        served.keys().copied().eq(1..=replicas) && served.values().all(is_right),
        "{:?}: {served:?}",
        cluster.wanted
    );
}

fn drain_exclusive(seed: u64) {
    let mut cluster = exclusive_cluster(seed);
    for host in [2, 3, 0, 1] {
        cluster.set(host, Availability::Drain);
        cluster.run_for(5_000);
        assert_each_slot_has_one_task(&cluster);
        assert!(cluster.agents[&cluster.hosts[host]].containers.is_empty(), "the node is drained");
        cluster.set(host, Availability::Active);
        cluster.run_for(1_000);
    }
    cluster.reset();
    cluster.run_for(30_000);
    assert_eq!(cluster.starts, 0, "it is never rebalanced");
    cluster.want(2, 4);
    cluster.run_for(30_000);
    assert_each_slot_has_one_task(&cluster);
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_move_without_running_twice() {
    SEEDS.for_each(drain_exclusive);
}

/// The original stops as soon as its node sees the substitute. [`Cluster::check_exclusive`] measures that.
fn split_exclusive(seed: u64) {
    for (count, span_ms) in [(1, 10_000), (1, 25_000), (3, 25_000)] {
        let mut cluster = exclusive_cluster(seed);
        let hosts = cluster.hosts.clone();
        let cut = cluster.world.split(&hosts[..count], &hosts[count..]);
        cluster.run_for(span_ms);
        assert_eq!(cluster.starts > 0, span_ms > 15_000, "a short fault of the network starts nothing");
        cluster.world.heal(cut);
        cluster.run_for(10_000);
        assert_each_slot_has_one_task(&cluster);
        assert_eq!(cluster.fewest, 4);
    }
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_run_once_soon_after_a_partition() {
    SEEDS.for_each(split_exclusive);
}

#[test]
fn cluster_that_is_split_in_half_starts_tasks_that_share_data_only_beside_most_managers() {
    let mut cluster = Cluster::new(1, 4);
    cluster.is_exclusive = true;
    cluster.want(1, 4);
    cluster.run_for(10_000);
    assert_each_slot_has_one_task(&cluster);
    let hosts = cluster.hosts.clone();
    cluster.world.set_spec(hosts[0], &hosts[3..], &SpecSetting::Role { to: Role::Worker }, None).unwrap();
    cluster.run_for(1_000);
    let (with_most, with_few) = hosts.split_at(2);
    cluster.world.split(with_most, with_few);
    cluster.run_for(25_000);
    let running = |half: &[HostId]| half.iter().map(|host| cluster.agents[host].containers.len()).sum::<usize>();
    assert_eq!((running(with_most), running(with_few)), (4, 2));
}

#[test]
fn task_that_shares_data_stops_only_if_another_node_has_room() {
    let mut cluster = Cluster::new(1, 3);
    cluster.is_exclusive = true;
    cluster.reserved = Resources { nano_cpus: 1_500_000_000, ..Resources::default() };
    cluster.want(1, 3);
    cluster.run_for(10_000);
    assert_each_slot_has_one_task(&cluster);
    cluster.reset();
    cluster.set(2, Availability::Drain);
    cluster.run_for(20_000);
    assert_eq!((cluster.fewest, cluster.starts), (3, 0));
    cluster.want(1, 2);
    cluster.run_for(10_000);
    assert_each_slot_has_one_task(&cluster);
    assert!(cluster.agents[&cluster.hosts[2]].containers.is_empty());
}

#[test]
fn rollback_restarts_only_the_tasks_that_have_changed() {
    // The third version runs what the first one does. One agent may be of gossipd 0.2.0, which compares versions.
    for second in [None, Some(1)] {
        let mut cluster = cluster(1);
        let second_host = second.map(|host| cluster.hosts[host]);
        cluster.contents = Contents { same: [(3, 1)].into(), second: second_host.into_iter().collect() };
        cluster.broken.insert(2);
        let own = |cluster: &Cluster| second.map_or(0, |host| cluster.agents[&cluster.hosts[host]].containers.len());
        cluster.want(2, 6);
        cluster.run_for(10_000);
        assert_eq!(cluster.starts, 1, "the update stops at the first task");
        cluster.want(3, 6);
        cluster.run_for(10_000);
        cluster.assert_settled();
        assert_eq!((cluster.fewest, cluster.starts as usize), (6, 1 + own(&cluster)));
    }
}

#[test]
fn scaling_starts_and_stops_only_the_difference() {
    let mut cluster = cluster(1);
    cluster.want(1, 12);
    cluster.run_for(10_000);
    cluster.assert_settled();
    assert_eq!(cluster.starts, 6);
    cluster.want(2, 3);
    cluster.run_for(30_000);
    cluster.assert_settled();
}

/// Random crashes, restarts, partitions, drains, updates and scalings for a minute. After 30 s of calm all is in order.
fn random_events(mut cluster: Cluster, seed: u64) -> Cluster {
    let (mut number, mut cut, mut version) = (seed, None, 1);
    // A slot that begins during a partition may get two volumes. The runner prevents that, not the planner.
    let (fewest, replicas) = if cluster.data.is_some() { (1, cluster.wanted.1) } else { (3, 6) };
    let mut random = |below: u64| {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (number >> 33) % below
    };
    for _ in 0..15 {
        let host = usize::try_from(random(4)).unwrap() + 1;
        match random(if cluster.data.is_some() { 8 } else { 6 }) {
            0 if cluster.world.is_running(cluster.hosts[host]) => cluster.crash(host),
            0 => cluster.boot(host),
            1 => match cut.take() {
                Some(cut) => cluster.world.heal(cut),
                None => {
                    cluster.data.iter_mut().for_each(|run| run.was_cut = true);
                    let hosts = cluster.hosts.clone();
                    cut = Some(cluster.world.split(&hosts[..host], &hosts[host..]));
                }
            },
            2 if cluster.world.is_running(cluster.hosts[(host + 1) % 5]) => {
                cluster.set(host, if random(2) == 0 { Availability::Drain } else { Availability::Active });
            }
            3 => {
                version += 1;
                cluster.want(version, replicas);
            }
            4 => cluster.want(version, fewest + u32::try_from(random(u64::from(replicas))).unwrap()),
            6 if cluster.world.is_running(cluster.hosts[host]) => cluster.fail(host),
            7 => {
                version += 100;
                cluster.want(version, replicas);
            }
            _ => {}
        }
        cluster.run_for(4_000);
    }
    cut.into_iter().for_each(|cut| cluster.world.heal(cut));
    for host in 0..5 {
        if !cluster.world.is_running(cluster.hosts[host]) {
            cluster.boot(host);
        }
    }
    cluster.run_for(2_000);
    (0..5).for_each(|host| cluster.set(host, Availability::Active));
    cluster.want(version + 1, replicas);
    cluster.run_for(45_000);
    cluster
}

#[test]
#[ignore = "long"]
fn cluster_settles_after_random_events() {
    SEEDS.for_each(|seed| random_events(cluster(seed), seed).assert_settled());
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_never_run_twice_during_random_events() {
    SEEDS.for_each(|seed| assert_each_slot_has_one_task(&random_events(exclusive_cluster(seed), seed)));
}

#[test]
#[ignore = "long"]
fn simulation_finds_each_mutant() {
    type Scenario = fn(u64);
    let cases: [(Mutant, Scenario); 12] = [
        (Mutant::FillsInMinority, minority),
        (Mutant::BothGiveWay, create_in_both_halves),
        (Mutant::DrainsAtOnce, drain_and_activate),
        (Mutant::UpdatesAllAtOnce, update_and_crash),
        (Mutant::StartsBesideWriter, drain_exclusive),
        (Mutant::IgnoresCompletions, jobs::vanishing_nodes),
        (Mutant::NoHomes, data::task_ends_in_each_way),
        (Mutant::ForgetsSlots, data::task_ends_in_each_way),
        (Mutant::NeverWaits, data::home_boots_last),
        (Mutant::IgnoresAwaitedAgents, data::agents_start_late),
        (Mutant::IgnoresRemovedWriters, data::service_is_created_again),
        (Mutant::IgnoresDepartedWriters, data::node_is_removed),
    ];
    for (rule, scenario) in cases {
        MUTANT.set(Some(rule));
        let is_found = SEEDS.clone().any(|seed| std::panic::catch_unwind(|| scenario(seed)).is_err());
        MUTANT.set(None);
        assert!(is_found, "{rule:?}");
    }
}
