//! Jobs in the simulation: their tasks end by themselves. Managers note what is done in labels of the first host, which travel as registers do.

use gossipd_core::record::spec::SpecValue;

use super::*;
use crate::cluster::completions::Completions;
use crate::model::past::Run;
use crate::planner::plan::{Job, past};

/// How long a task works.
const WORK_MS: u64 = 1_500;

/// A task that has ended without an error.
#[derive(Debug)]
struct Completion {
    version: u64,
    slot: u32,
    host: HostId,
    at_ms: u64,
    /// Hosts that have seen its host since.
    known: BTreeSet<HostId>,
}

/// The only job of a cluster.
#[derive(Debug, Default)]
pub(super) struct JobRun {
    concurrent_max: u32,
    completions: Vec<Completion>,
}

/// What the managers have noted, as this host knows it.
fn noted(core: &Core) -> Completions {
    let mut noted = Completions::default();
    for entry in core.specs() {
        if let SpecValue::Label(name, value) = &entry.value {
            noted.read(name, value.as_deref());
        }
    }
    noted
}

/// The service as a job, if it is one.
pub(super) fn service(run: Option<&JobRun>, core: &Core, service: Service) -> Service {
    let Some(run) = run else { return service };
    let job = Some(Job { concurrent_max: run.concurrent_max });
    let restart = Restart { after_success: false, ..service.restart };
    let mut service = Service { job, restart, ..service };
    noted(core)
        .done(&service.id, service.version)
        .into_iter()
        .for_each(|slot| service.past.runs.add(slot, Run::Complete));
    service
}

/// What this host notes as a manager: names and values. Up to two do it at the same time.
pub(super) fn notes(core: &Core, view: View<'_>, service: &Service) -> Vec<(String, String)> {
    let up = view.nodes.iter().filter(|(_, node)| node.down_since_ms.is_none());
    if service.job.is_none() || !up.take(2).any(|(id, _)| *id == view.me) {
        return Vec::new();
    }
    noted(core).missing(view.me, (&service.id, service.version), &past(view, service).runs.0.into_keys().collect())
}

impl Cluster {
    pub(super) fn note(&mut self, host: HostId, notes: Vec<(String, String)>) {
        for (key, value) in notes {
            let label = SpecSetting::Label { key, value: Some(value) };
            self.world.set_spec(host, &self.hosts[..1], &label, None).unwrap();
        }
    }

    /// The tasks of a job on this host that have done their work end.
    pub(super) fn end_work(&mut self, host: HostId) {
        let now_ms = self.now_ms();
        if self.job.is_none() {
            return;
        }
        let agent = &self.agents[&host];
        let is_done = |id: &String, one: &Container| {
            agent.records[id].state == State::Running && one.ready_ms + WORK_MS <= now_ms && one.ends_ms.is_none()
        };
        let ended = agent.containers.iter().filter(|(id, one)| is_done(id, one));
        let ended: Vec<_> = ended.map(|(id, one)| (id.clone(), one.slot, one.version)).collect();
        for (id, slot, version) in ended {
            self.agents.get_mut(&host).unwrap().containers.remove(&id);
            self.set_state(host, &id, State::Complete);
            let run = self.job.as_mut().unwrap();
            let is_same = |one: &&Completion| (one.version, one.slot) == (version, slot);
            let earlier = run.completions.iter().filter(is_same).find(|one| one.known.contains(&host));
            assert!(earlier.is_none(), "{host:?} has completed slot {slot} again at {now_ms}: {earlier:?}");
            run.completions.push(Completion { version, slot, host, at_ms: now_ms, known: [host].into() });
        }
    }

    /// Hosts that see each other know after a moment what has ended. No more tasks run at once than the job allows.
    pub(super) fn check_job(&mut self) {
        let (now_ms, has_cut) = (self.now_ms(), self.seen.len() < self.hosts.len() * self.hosts.len());
        let Some(run) = &mut self.job else { return };
        for one in &mut run.completions {
            let is_told = |host: &&HostId| {
                self.seen.get(&(one.host, **host)).is_some_and(|since| now_ms - one.at_ms.max(*since) > NOTICE_MS)
            };
            one.known.extend(self.hosts.iter().filter(is_told));
        }
        let running = self.agents.values().map(|agent| agent.containers.len()).sum::<usize>();
        assert!(has_cut || running <= run.concurrent_max as usize, "{running} tasks run");
    }

    /// How many times each slot has been completed, in this version.
    fn completions(&self, version: u64) -> BTreeMap<u32, usize> {
        let mut slots = BTreeMap::new();
        let completions = self.job.iter().flat_map(|run| &run.completions).filter(|one| one.version == version);
        completions.for_each(|one| *slots.entry(one.slot).or_default() += 1);
        slots
    }
}

/// Five nodes with a job of 12 completions, four at once.
fn job_cluster(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed, 5);
    cluster.is_exclusive = true;
    cluster.job = Some(JobRun { concurrent_max: 4, completions: Vec::new() });
    cluster.want(1, 12);
    cluster
}

/// Each slot has been completed, and none twice.
#[track_caller]
fn assert_completed_once(cluster: &Cluster, version: u64) {
    let completions = cluster.completions(version);
    assert!(completions.keys().copied().eq(0..12) && completions.values().all(|count| *count == 1), "{completions:?}");
}

/// Three of five nodes vanish for good, one after the other, with the records of their tasks.
pub(super) fn vanishing_nodes(seed: u64) {
    let mut cluster = job_cluster(seed);
    for host in [4, 3, 1] {
        cluster.run_for(3_500);
        cluster.crash(host);
        cluster.run_for(2_000);
        let (first, gone) = (cluster.hosts[0], cluster.hosts[host]);
        cluster.world.set_spec(first, &[gone], &SpecSetting::Remove, None).unwrap();
    }
    cluster.run_for(60_000);
    assert_completed_once(&cluster, 1);
}

#[test]
#[ignore = "long"]
fn slots_of_a_job_are_completed_once_although_their_nodes_vanish() {
    SEEDS.for_each(vanishing_nodes);
}

#[test]
#[ignore = "long"]
fn update_runs_a_job_again_and_stops_the_tasks_of_the_run_before() {
    let mut cluster = job_cluster(1);
    cluster.run_for(4_000);
    assert!((1..12).contains(&cluster.completions(1).len()));
    cluster.want(2, 12);
    cluster.run_for(2_000);
    let earlier = cluster.completions(1).len();
    cluster.run_for(20_000);
    assert_completed_once(&cluster, 2);
    assert_eq!(cluster.completions(1).len(), earlier, "its tasks have been stopped");
    cluster.reset();
    cluster.run_for(60_000);
    assert_eq!(cluster.starts, 0, "the job is done");
}

/// Both sides may complete a slot while they are apart. [`Cluster::end_work`] checks that it does not happen later.
#[test]
#[ignore = "long"]
fn partition_completes_only_those_slots_twice_whose_task_was_on_the_other_side() {
    for (seed, count) in [(1, 1), (2, 2), (3, 2)] {
        let mut cluster = job_cluster(seed);
        cluster.run_for(3_000);
        let hosts = cluster.hosts.clone();
        let cut = cluster.world.split(&hosts[..count], &hosts[count..]);
        cluster.run_for(30_000);
        cluster.world.heal(cut);
        cluster.run_for(30_000);
        let completions = cluster.completions(1);
        let twice = completions.values().filter(|count| **count > 1).count();
        assert!(completions.len() == 12 && twice <= 4, "{completions:?}");
        cluster.reset();
        cluster.run_for(20_000);
        assert_eq!(cluster.starts, 0, "the job is done");
    }
}

#[test]
#[ignore = "long"]
fn drain_runs_the_work_again_only_if_it_was_not_done() {
    let mut cluster = job_cluster(1);
    for host in [1, 2, 3] {
        cluster.run_for(2_000);
        cluster.set(host, Availability::Drain);
    }
    cluster.run_for(30_000);
    assert_completed_once(&cluster, 1);
}

#[test]
#[ignore = "long"]
fn jobs_complete_no_slot_twice_during_random_events() {
    for seed in SEEDS {
        let cluster = random_events(job_cluster(seed), seed);
        let (version, replicas) = cluster.wanted;
        assert!(cluster.completions(version).into_keys().eq(0..replicas), "{:?}", cluster.completions(version));
    }
}
