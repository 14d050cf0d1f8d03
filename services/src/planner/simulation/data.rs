//! Volumes and folders in the simulation, and the two rules about them:
//!
//! 1. A task starts where its data is ([`Cluster::mount`]).
//! 2. While the network is whole, a slot has one writer ([`Cluster::check_writers`]).

use super::*;
use crate::model::data::Data;
use crate::model::task::ServiceRef;
use crate::model::volumes::inventory::Inventory;
use crate::model::volumes::known::{Machines, Presence, register_name};
use crate::model::volumes::machine::{Machine, Usage, Writing};
use crate::planner::departures::Departures;
use crate::planner::homes::{Cause, Storage, Volumes, Wait};
use crate::planner::plan::Obstacle;

const VOLUME: &str = "data";
/// How long a task with data takes to stop, in seconds.
const GRACE_S: u64 = 8;
/// How long a removed node takes to stop its tasks, beside that.
const LEAVE_MS: u64 = 11_000;

/// Where the tasks keep their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Volume,
    /// They only read the volume.
    ReadVolume,
    Folder,
}

/// What outlasts a crash of a host.
#[derive(Debug, Default)]
struct Disk {
    machine: Machine,
    known: Machines,
}

/// The data of a cluster.
#[derive(Debug)]
pub(super) struct DataRun {
    kind: Kind,
    disks: BTreeMap<HostId, Disk>,
    /// Where each slot has written last.
    written: BTreeMap<u32, HostId>,
    /// The network has been cut.
    pub(super) was_cut: bool,
    /// Hosts whose agents do nothing.
    pub(super) asleep: BTreeSet<HostId>,
    /// The registers of volumes that are given up. All hosts have them at once.
    given_up: Vec<(String, String)>,
}

/// What one process of an agent knows about data.
#[derive(Debug, Default)]
pub(super) struct Process {
    departures: Departures,
    informed_since_ms: u64,
    published: Option<Announcement>,
    /// What `service ps` would show.
    pub(super) obstacles: BTreeMap<u32, Obstacle>,
}

/// The id of the service with this version. Each hundredth version is that of a new service, which has replaced the last one.
pub(super) fn service_id(version: u64) -> String {
    if version < 100 { "web".to_owned() } else { format!("web{}", version / 100) }
}

impl DataRun {
    pub(super) fn stop_ms(&self) -> u64 {
        if self.kind == Kind::ReadVolume { 0 } else { GRACE_S * 1_000 }
    }

    /// Where a task writes.
    pub(super) fn data(&self) -> Data {
        let volumes = Vec::from_iter((self.kind == Kind::Volume).then(|| VOLUME.to_owned()));
        let folders = Vec::from_iter((self.kind == Kind::Folder).then(|| "/srv".to_owned()));
        Data { volumes, folders, grace_s: GRACE_S, signal: None }
    }

    pub(super) fn service(&self, service: Service) -> Service {
        let volumes = (self.kind != Kind::Folder).then(|| Volumes {
            service: ServiceRef { id: service.id.clone(), name: "web".to_owned() },
            labels: BTreeMap::new(),
            written: self.data().volumes,
            read: Vec::from_iter((self.kind == Kind::ReadVolume).then(|| VOLUME.to_owned())),
            may_read_apart: false,
        });
        Service { is_pinned: volumes.is_some(), shares_data: volumes.is_none(), volumes, ..service }
    }

    /// What a host knows after a look at its tables, and its announcement if that has changed. `view`: without the storage.
    pub(super) fn look(
        &mut self,
        (host, process): (HostId, &mut Process),
        view: View<'_>,
        (heard, service): (&BTreeMap<NodeId, Announcement>, &str),
    ) -> (Storage, Option<Announcement>) {
        let presence = |node| match view.nodes.get(&node) {
            Some(node) if node.down_since_ms.is_none() => Presence::Up,
            Some(_) => Presence::Down,
            None => Presence::Gone,
        };
        let Disk { machine, known } = self.disks.entry(host).or_default();
        self.given_up.iter().for_each(|(name, value)| _ = known.read_register(name, Some(value)));
        known.hear(heard, presence);
        process.departures.update(view.now_ms, view.nodes, view.tasks, view.silence_ms);
        if !view.is_complete {
            process.informed_since_ms = view.now_ms;
        }
        let own: Vec<_> = process.departures.ending().cloned().collect();
        let told = heard.iter().filter(|(node, _)| presence(**node) == Presence::Up).flat_map(|(_, one)| &one.ending);
        let ending: Vec<_> = own.iter().chain(told).cloned().collect();
        let removed = view.tasks.iter().map(|task| &task.service).chain(ending.iter().map(|one| &one.service));
        let removed = removed.filter(|id| *id != service).cloned().collect();
        let announcement = Announcement {
            machine: machine.clone(),
            absent: known.absent(presence),
            ending: own,
            ..Announcement::default()
        };
        let news =
            (process.published.replace(announcement.clone()) != Some(announcement.clone())).then_some(announcement);
        let (machines, informed_since_ms) = (known.clone(), process.informed_since_ms);
        (Storage { machines, ending, removed, informed_since_ms, ..Storage::default() }, news)
    }
}

impl Cluster {
    fn data(&mut self) -> &mut DataRun {
        self.data.as_mut().unwrap()
    }

    /// A container of a slot starts on a host: rule 1.
    pub(super) fn mount(&mut self, host: HostId, slot: u32) {
        let now_ms = self.clock_ms(host);
        let Some(run) = self.data.as_mut().filter(|run| run.kind != Kind::Folder) else { return };
        let Disk { machine, known } = run.disks.entry(host).or_default();
        let writing = Writing { service: "web", slot, ..Writing::default() };
        let usage = if run.kind == Kind::Volume { Usage::Slot(writing) } else { Usage::Blank };
        if run.kind == Kind::Volume
            && let Some(before) = run.written.insert(slot, host)
        {
            assert!(
                machine.volumes.contains_key(VOLUME),
                "slot {slot} gets an empty volume on {host:?}; {before:?} has its data"
            );
            assert!(before == host, "slot {slot} gets the volume of {host:?}; {before:?} has its data");
        }
        machine.mount(VOLUME, usage, known.next_stamp(VOLUME, now_ms));
        machine.set_listed(&Inventory::of(0, [VOLUME]), |_| false, now_ms);
        machine.version += 1;
    }

    /// Rule 2.
    pub(super) fn check_writers(&self) {
        if self.data.as_ref().is_none_or(|run| run.was_cut || run.kind == Kind::ReadVolume) {
            return;
        }
        let now_ms = self.now_ms();
        let writes = |one: &&Container| one.begins_ms <= now_ms && one.ends_ms.is_none_or(|at| at > now_ms);
        let mut slots = BTreeSet::new();
        for one in self.agents.values().flat_map(|agent| agent.containers.values()).filter(writes) {
            assert!(slots.insert(one.slot), "slot {} has two writers at {now_ms}: {:?}", one.slot, self.served());
        }
    }

    /// The number of the host that serves a slot.
    #[track_caller]
    fn host_of(&self, slot: u32) -> usize {
        let [(host, _)] = self.served().get(&slot).cloned().unwrap_or_default()[..] else {
            panic!("slot {slot}: {:?}", self.served())
        };
        self.hosts.iter().position(|one| *one == host).unwrap()
    }

    /// The programs of a host's tasks crash.
    pub(super) fn fail(&mut self, host: usize) {
        let host = self.hosts[host];
        let containers = &self.agents[&host].containers;
        let running: Vec<_> =
            containers.iter().filter(|(_, one)| one.begins_ms <= self.now_ms()).map(|(id, _)| id.clone()).collect();
        for id in running {
            self.agents.get_mut(&host).unwrap().containers.remove(&id);
            self.set_state(host, &id, State::Failed);
        }
    }

    /// A manager removes a node that runs. Its containers end later, and no other node sees that.
    fn remove(&mut self, host: usize) {
        let (manager, host) = (self.hosts[(host + 1) % self.hosts.len()], self.hosts[host]);
        self.world.set_spec(manager, &[host], &SpecSetting::Remove, None).unwrap();
        self.data().asleep.insert(host);
        let ends_ms = self.now_ms() + LEAVE_MS + GRACE_S * 1_000;
        self.agents.get_mut(&host).unwrap().containers.values_mut().for_each(|one| one.ends_ms = Some(ends_ms));
        self.world.run_for(TICK_MS * MS);
        self.world.crash(host);
    }

    /// `gossipctl service volume forget`.
    fn give_up(&mut self, host: usize) {
        let (host, node) = (self.hosts[host], self.world.node_id(self.hosts[host]));
        let run = self.data();
        run.given_up.push((register_name(node, VOLUME), run.disks[&host].machine.volumes[VOLUME].stamp.to_string()));
        run.written.retain(|_, at| *at != host);
    }

    /// A volume that is there before the service, with the data of a slot.
    fn add_volume(&mut self, host: usize, slot: Option<u32>) {
        let host = self.hosts[host];
        let run = self.data();
        let machine = &mut run.disks.entry(host).or_default().machine;
        machine.set_listed(&Inventory::of(0, [VOLUME]), |_| false, 1);
        machine.version += 1;
        run.written.extend(slot.map(|slot| (slot, host)));
    }

    /// Why slot 1 waits, as a host sees it.
    fn cause(&self, host: usize) -> Option<Cause> {
        let obstacle = self.agents[&self.hosts[host]].process.obstacles.get(&1)?;
        if let Obstacle::Home(Wait::Home { cause, .. }) = obstacle { Some(*cause) } else { None }
    }

    fn count_running(&self) -> usize {
        self.agents.values().map(|agent| agent.containers.len()).sum()
    }
}

/// Hosts without a service yet.
fn hosts(seed: u64, count: usize, kind: Kind) -> Cluster {
    let mut cluster = Cluster::new(seed, count);
    cluster.is_exclusive = kind != Kind::ReadVolume;
    let (disks, written, asleep) = Default::default();
    cluster.data = Some(DataRun { kind, disks, written, was_cut: false, asleep, given_up: Vec::new() });
    cluster
}

/// Hosts with a service that runs. Returns also the host of slot 1.
fn with_service(seed: u64, count: usize, kind: Kind, replicas: u32) -> (Cluster, usize) {
    let mut cluster = hosts(seed, count, kind);
    cluster.want(1, replicas);
    cluster.run_for(8_000);
    assert_each_slot_has_one_task(&cluster);
    let host = cluster.host_of(1);
    (cluster, host)
}

pub(super) fn task_ends_in_each_way(seed: u64) {
    for replicas in [1, 3] {
        let (mut cluster, home) = with_service(seed, 3, Kind::Volume, replicas);
        let events: [fn(&mut Cluster, usize, u32); 5] = [
            |cluster, home, _| cluster.fail(home),
            // An update fails, and is rolled back.
            |cluster, _, replicas| {
                cluster.broken.insert(2);
                cluster.want(2, replicas);
                cluster.run_for(15_000);
                cluster.want(3, replicas);
                cluster.run_for(20_000);
            },
            |cluster, _, replicas| {
                cluster.want(4, 0);
                cluster.run_for(10_000);
                cluster.want(5, replicas);
            },
            // The service is removed, and created again at once.
            |cluster, _, replicas| cluster.want(100, replicas),
            |cluster, home, _| {
                cluster.crash(home);
                cluster.run_for(20_000);
                cluster.boot(home);
            },
        ];
        for event in events {
            event(&mut cluster, home, replicas);
            cluster.run_for(12_000);
            assert_each_slot_has_one_task(&cluster);
        }
    }
}

#[test]
#[ignore = "long"]
fn task_starts_on_its_own_volume_however_the_last_one_has_ended() {
    SEEDS.for_each(task_ends_in_each_way);
}

pub(super) fn home_boots_last(seed: u64) {
    let (mut cluster, home) = with_service(seed, 3, Kind::Volume, 1);
    let others = [(home + 1) % 3, (home + 2) % 3];
    (0..3).for_each(|host| cluster.crash(host));
    others.into_iter().for_each(|host| cluster.boot(host));
    cluster.want(1, 1);
    cluster.run_for(30_000);
    assert!(matches!(cluster.cause(others[0]), Some(Cause::Down | Cause::Gone)) && cluster.count_running() == 0);
    cluster.boot(home);
    cluster.run_for(15_000);
    assert_eq!(cluster.host_of(1), home);
}

#[test]
#[ignore = "long"]
fn task_waits_for_the_machine_that_boots_last() {
    SEEDS.for_each(home_boots_last);
}

#[test]
fn task_waits_for_a_removed_machine_until_its_volume_is_given_up() {
    let (mut cluster, home) = with_service(1, 3, Kind::Volume, 1);
    let other = (home + 1) % 3;
    cluster.want_at(cluster.hosts[other], 1, 1);
    cluster.crash(home);
    cluster.remove(home);
    // The others tell an agent that has lost its disk.
    let host = cluster.hosts[other];
    cluster.run_for(1_000);
    cluster.data().disks.remove(&host);
    cluster.run_for(40_000);
    assert_eq!((cluster.cause(other), cluster.count_running()), (Some(Cause::Gone), 0));
    cluster.give_up(home);
    cluster.run_for(5_000);
    assert_each_slot_has_one_task(&cluster);
}

#[test]
#[ignore = "long"]
fn task_on_a_volume_that_was_given_up_ends_when_its_node_is_back() {
    SEEDS.for_each(|seed| {
        let (mut cluster, home) = with_service(seed, 3, Kind::Volume, 1);
        let (alone, others): (Vec<_>, Vec<_>) = cluster.hosts.iter().partition(|host| **host == cluster.hosts[home]);
        cluster.want_at(others[0], 1, 1);
        cluster.data().was_cut = true;
        let cut = cluster.world.split(&alone, &others);
        cluster.run_for(20_000);
        cluster.give_up(home);
        cluster.run_for(5_000);
        cluster.world.heal(cut);
        cluster.run_for(15_000);
        let new = cluster.host_of(1);
        cluster.fail(new);
        cluster.run_for(5_000);
        assert!(new != home && cluster.host_of(1) == new);
    });
}

#[test]
#[ignore = "long"]
fn task_stays_on_an_excluded_home_and_the_next_one_waits_for_that_home() {
    for (availability, cause) in [(Availability::Drain, Cause::Drained), (Availability::Pause, Cause::Paused)] {
        let (mut cluster, home) = with_service(1, 3, Kind::Volume, 1);
        cluster.reset();
        cluster.set(home, availability);
        cluster.run_for(1_000);
        cluster.want(2, 1);
        cluster.run_for(15_000);
        assert_eq!((cluster.fewest, cluster.starts, cluster.cause(0)), (1, 0, Some(cause)), "the update waits");
        cluster.fail(home);
        cluster.run_for(15_000);
        assert_eq!((cluster.count_running(), cluster.cause(0)), (0, Some(cause)));
        cluster.add_volume((home + 1) % 3, None);
        cluster.run_for(5_000);
        cluster.set(home, Availability::Active);
        cluster.run_for(5_000);
        assert_eq!(cluster.host_of(1), home);
    }
}

#[test]
fn first_task_goes_to_a_volume_that_was_there_before_and_further_ones_spread() {
    for (kind, host) in [(Kind::Volume, 0), (Kind::Volume, 2), (Kind::ReadVolume, 1), (Kind::ReadVolume, 2)] {
        let mut cluster = hosts(1, 3, kind);
        cluster.add_volume(host, Some(1));
        cluster.want(1, 3);
        cluster.run_for(8_000);
        cluster.assert_settled();
        assert_eq!(cluster.host_of(1), host);
    }
}

#[test]
fn task_waits_for_its_own_volume_although_another_node_has_one_of_that_name() {
    let (mut cluster, home) = with_service(1, 3, Kind::Volume, 1);
    cluster.add_volume((home + 1) % 3, None);
    cluster.want_at(cluster.hosts[(home + 1) % 3], 1, 1);
    cluster.crash(home);
    cluster.run_for(30_000);
    assert_eq!((cluster.count_running(), cluster.cause((home + 1) % 3)), (0, Some(Cause::Down)));
}

#[test]
fn first_start_and_task_that_only_reads_wait_for_no_node_that_is_away() {
    let mut cluster = hosts(1, 3, Kind::Volume);
    cluster.run_for(1_000);
    cluster.crash(2);
    cluster.want(1, 1);
    cluster.run_for(8_000);
    assert_each_slot_has_one_task(&cluster);

    let mut cluster = hosts(1, 3, Kind::ReadVolume);
    cluster.add_volume(2, None);
    cluster.want(1, 1);
    cluster.run_for(8_000);
    assert_eq!(cluster.host_of(1), 2);
    cluster.crash(2);
    cluster.run_for(8_000);
    assert_each_slot_has_one_task(&cluster);
}

pub(super) fn agents_start_late(seed: u64) {
    let mut cluster = hosts(seed, 3, Kind::Volume);
    cluster.data().asleep = cluster.hosts[1..].iter().copied().collect();
    cluster.want(1, 3);
    cluster.run_for(6_000);
    cluster.data().asleep.clear();
    cluster.run_for(8_000);
    cluster.assert_settled();
}

#[test]
fn first_placement_waits_for_the_agents_of_new_members() {
    SEEDS.for_each(agents_start_late);
}

pub(super) fn service_is_created_again(seed: u64) {
    for kind in [Kind::Folder, Kind::Volume] {
        let (mut cluster, _) = with_service(seed, 3, kind, 2);
        cluster.want(100, 2);
        cluster.run_for(15_000);
        assert_each_slot_has_one_task(&cluster);
    }
}

#[test]
#[ignore = "long"]
fn new_service_waits_for_the_tasks_of_a_removed_one_on_its_data() {
    SEEDS.for_each(service_is_created_again);
}

pub(super) fn node_is_removed(seed: u64) {
    let (mut cluster, host) = with_service(seed, 3, Kind::Folder, 1);
    let others = [(host + 1) % 3, (host + 2) % 3].map(|n| cluster.hosts[n]);
    cluster.want_at(others[0], 1, 1);
    cluster.remove(host);
    cluster.run_for(1_000);
    // One agent starts again, and has never seen the task.
    *cluster.agents.get_mut(&others[usize::from(seed.is_multiple_of(2))]).unwrap() = Agent::default();
    cluster.run_for(30_000);
    cluster.agents.remove(&cluster.hosts[host]);
    assert_each_slot_has_one_task(&cluster);
}

#[test]
fn slot_of_a_removed_node_is_held_until_its_task_has_had_time_to_end() {
    SEEDS.for_each(node_is_removed);
}

#[test]
fn drain_moves_a_task_that_never_becomes_ready() {
    let mut cluster = hosts(1, 3, Kind::Folder);
    cluster.want(1, 1);
    let has_task =
        |cluster: &Cluster| cluster.hosts.iter().position(|host| !cluster.agents[host].containers.is_empty());
    while has_task(&cluster).is_none() {
        cluster.run_for(TICK_MS);
    }
    let host = has_task(&cluster).unwrap();
    cluster
        .agents
        .get_mut(&cluster.hosts[host])
        .unwrap()
        .containers
        .values_mut()
        .for_each(|one| one.ready_ms = u64::MAX);
    cluster.set(host, Availability::Drain);
    cluster.run_for(12_000);
    assert_ne!(cluster.host_of(1), host);
}

#[test]
#[ignore = "long"]
fn rules_about_data_hold_during_random_events() {
    for (seed, kind) in SEEDS.flat_map(|seed| [(seed, Kind::Volume), (seed, Kind::Folder)]) {
        let (cluster, _) = with_service(seed, 5, kind, 4);
        let mut cluster = random_events(cluster, seed);
        // Each update takes the grace period.
        cluster.run_for(40_000);
        assert_each_slot_has_one_task(&cluster);
    }
}
