//! Stories about jobs: each slot does its work once.

use super::life::Fault;
use super::story::wait;
use super::trial::{CONCURRENT_MAX, DRAIN, SEEDS, Trial, assert_fails_with, image, trial};
use crate::model::mutants::Mutant;

const SLOTS: usize = 12;

/// Five machines with a job that has just been deployed.
fn with_job(seed: u64, story: impl AsyncFnOnce(Trial)) {
    trial(seed, [5, 5], "job", async |mut job| {
        wait(3).await;
        job.deploy(1, SLOTS.try_into().unwrap()).await;
        story(job).await;
    });
}

impl Trial {
    /// How often each slot of a version has done its work.
    fn completions(&self, version: u32) -> [usize; SLOTS] {
        let (world, mut counts) = (self.world.lock(), [0; SLOTS]);
        let done = world.machines.iter().flat_map(|machine| &machine.dockerd.done);
        done.filter(|(ran, _)| *ran == image(version)).for_each(|(_, slot)| counts[*slot as usize] += 1);
        counts
    }

    async fn assert_stays_done(&mut self) {
        self.reset();
        wait(30).await;
        assert_eq!(self.starts(), 0, "starts after the end");
    }
}

/// Three machines vanish for good, with the records of their tasks.
fn lose_machines(seed: u64) {
    with_job(seed, async |job| {
        for machine in [4, 3, 1] {
            wait(4).await;
            job.world.begin(machine, Fault::PowerCut);
            wait(2).await;
            job.world.destroy(machine);
        }
        wait(60).await;
        assert_eq!(job.completions(1), [1; SLOTS], "completions of each slot");
    });
}

#[test]
#[ignore = "long"]
fn slots_of_a_job_are_completed_once_although_their_nodes_vanish() {
    SEEDS.for_each(lose_machines);
    assert_fails_with(Mutant::IgnoresCompletions, "completions of each slot", lose_machines);
}

#[test]
#[ignore = "long"]
fn update_runs_a_job_again_and_stops_the_tasks_of_the_run_before() {
    with_job(1, async |mut job| {
        wait(4).await;
        job.deploy(2, job.wanted.1).await;
        wait(1).await;
        let earlier = job.completions(1);
        assert!(earlier.contains(&0) && earlier.contains(&1), "{earlier:?}");
        wait(20).await;
        assert_eq!([job.completions(1), job.completions(2)], [earlier, [1; SLOTS]]);
        job.assert_stays_done().await;
    });
}

#[test]
#[ignore = "long"]
fn partition_completes_only_those_slots_twice_whose_task_was_on_the_other_side() {
    for (seed, machines) in [(1, 1), (2, 2), (3, 2)] {
        with_job(seed, async |mut job| {
            wait(4).await;
            job.world.split(0..machines);
            wait(30).await;
            job.world.heal();
            wait(30).await;
            let counts = job.completions(1);
            assert!(!counts.contains(&0) && counts.iter().sum::<usize>() <= SLOTS + CONCURRENT_MAX, "{counts:?}");
            job.assert_stays_done().await;
        });
    }
}

#[test]
#[ignore = "long"]
fn drain_runs_the_work_again_only_if_it_was_not_done() {
    with_job(1, async |job| {
        for machine in [1, 2, 3] {
            wait(2).await;
            job.world.begin(machine, DRAIN);
        }
        wait(30).await;
        assert_eq!(job.completions(1), [1; SLOTS]);
    });
}

fn random_events(seed: u64) {
    with_job(seed, async |mut job| {
        job.suffer_random_events(seed).await;
        job.world.destroy(4);
        job.assert_stays_done().await;
        assert_eq!(job.completions(job.wanted.0), [1; SLOTS], "completions of each slot");
    });
}

#[test]
#[ignore = "long"]
fn jobs_complete_no_slot_twice_during_random_events() {
    SEEDS.for_each(random_events);
    assert_fails_with(Mutant::IgnoresCompletions, "starts after the end", random_events);
}
