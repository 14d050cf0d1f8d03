//! Stories about the rule that a slot has one writer. Most services here write to a folder that all machines reach.

use std::time::Duration;

use super::life::Fault;
use super::story::wait;
use super::trial::{DRAIN, SEEDS, assert_fails_with, trial};
use crate::model::mutants::Mutant;

fn drain_each_node(seed: u64) {
    trial(seed, [5, 5], "folder", async |mut db| {
        db.start(4).await;
        for machine in [2, 3, 0, 1] {
            db.world.begin(machine, DRAIN);
            wait(6).await;
            db.assert_whole();
            assert_eq!(db.load([machine]), 0);
            db.world.end(machine, DRAIN);
            wait(1).await;
        }
        db.reset();
        wait(30).await;
        assert_eq!(db.starts(), 0, "such tasks do not move to balance the nodes");
        db.deploy(2, 4).await;
        wait(30).await;
        db.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_move_without_running_twice() {
    SEEDS.for_each(drain_each_node);
    assert_fails_with(Mutant::StartsBesideWriter, "two writers", drain_each_node);
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_run_once_soon_after_a_partition() {
    for (seed, machines, seconds) in [(1, 1, 10), (2, 1, 25), (3, 3, 25)] {
        trial(seed, [5, 5], "folder", async |mut db| {
            db.start(5).await;
            db.world.split(0..machines);
            wait(seconds).await;
            assert_eq!(db.starts() > 0, seconds > 15, "a short fault of the network starts nothing");
            db.world.heal();
            wait(10).await;
            db.assert_whole();
            assert_eq!(db.fewest(), 5);
        });
    }
}

fn split_in_half(seed: u64) {
    trial(seed, [4, 3], "folder", async |mut db| {
        db.start(4).await;
        db.world.split(0..2);
        wait(25).await;
        assert_eq!([db.load(0..2), db.load(2..4)], [4, 2], "tasks in each half");
    });
}

#[test]
#[ignore = "long"]
fn cluster_that_is_split_in_half_starts_tasks_that_share_data_only_beside_most_managers() {
    SEEDS.for_each(split_in_half);
    assert_fails_with(Mutant::BothHalvesWrite, "tasks in each half", split_in_half);
}

#[test]
fn task_that_shares_data_stops_only_if_another_node_has_room() {
    trial(1, [3, 3], "folder", async |mut db| {
        db.reserve(1_500);
        db.start(3).await;
        let drained = db.place();
        db.world.begin(drained, DRAIN);
        wait(20).await;
        assert_eq!((db.fewest(), db.starts()), (3, 0));
        db.deploy(1, 2).await;
        wait(10).await;
        db.assert_whole();
        assert_eq!(db.load([drained]), 0);
    });
}

#[test]
#[ignore = "slow"]
fn drain_moves_a_task_that_never_becomes_ready() {
    trial(1, [3, 3], "folder", async |mut db| {
        let world = db.world.clone();
        let set_warm_up = |time| world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.warm_up = time);
        set_warm_up(Duration::from_secs(3_600));
        wait(2).await;
        db.deploy(1, 1).await;
        let first = world.place(db.name).await;
        set_warm_up(Duration::ZERO);
        world.begin(first, DRAIN);
        wait(12).await;
        assert_ne!(db.place(), first);
    });
}

fn create_again(seed: u64) {
    for kind in ["folder", "volume"] {
        trial(seed, [3, 3], kind, async |mut db| {
            db.start(2).await;
            db.operator().remove(kind).await.unwrap();
            db.deploy(2, 2).await;
            wait(15).await;
            db.assert_whole();
        });
    }
}

#[test]
#[ignore = "long"]
fn new_service_waits_for_the_tasks_of_a_removed_service_on_its_data() {
    SEEDS.for_each(create_again);
    assert_fails_with(Mutant::IgnoresRemovedWriters, "two writers", create_again);
}

fn remove_running_node(seed: u64) {
    trial(seed, [3, 3], "folder", async |mut db| {
        db.start(1).await;
        let removed = db.place();
        db.world.begin(removed, Fault::Agent);
        db.world.begin(removed, Fault::Gossipd);
        db.world.destroy(removed);
        wait(1).await;
        // This agent starts again, and has never seen the task.
        db.world.have((removed + 1 + usize::from(seed.is_multiple_of(2))) % 3, Fault::Agent, 0).await;
        // A removed node begins to stop its tasks after 10 s, and they have a grace period of 10 s.
        wait(20).await;
        db.world.crash(removed, db.name);
        wait(10).await;
        db.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn slot_of_a_removed_node_is_held_until_its_task_has_had_time_to_end() {
    SEEDS.for_each(remove_running_node);
    assert_fails_with(Mutant::IgnoresDepartedWriters, "two writers", remove_running_node);
}

fn random_events(seed: u64) {
    for kind in ["folder", "volume"] {
        trial(seed, [5, 5], kind, async |mut db| {
            db.start(4).await;
            db.suffer_random_events(seed).await;
            db.assert_whole();
        });
    }
}

#[test]
#[ignore = "long"]
fn tasks_that_share_data_never_run_twice_during_random_events() {
    // These seeds have long partitions.
    [3, 5].into_iter().for_each(random_events);
    assert_fails_with(Mutant::StartsBesideWriter, "two writers", random_events);
}
