//! Stories about the rule that a task starts where its data is. Rule 2 of a life checks each start.

use std::fs;

use gossipd::record::Availability;

use super::life::Fault;
use super::operator::VOLUME;
use super::story::wait;
use super::trial::{BROKEN, DRAIN, SEEDS, Trial, assert_fails_with, trial};
use crate::model::mutants::Mutant;

/// Three machines with one task. The story gets its home, and then the other machines.
fn with_home(seed: u64, story: impl AsyncFnOnce(Trial, [usize; 3])) {
    trial(seed, [3, 3], VOLUME, async |mut db| {
        db.start(1).await;
        let machines = [0, 1, 2].map(|distance| (db.place() + distance) % 3);
        story(db, machines).await;
    });
}

impl Trial {
    fn add_volume(&self, machine: usize) {
        self.world.lock().write_by_hand(machine, VOLUME, ["earlier".to_owned()]);
    }

    async fn give_up(&self, manager: usize, home: usize) {
        let command = format!("gossipctl service volume forget --node node{home} {VOLUME}");
        self.world.run_command(manager, &command).await.unwrap();
    }

    /// No task runs, and `docker service ps` on a manager has this reason.
    async fn assert_waits(&self, manager: usize, reason: &str) {
        let tasks = self.world.operator(manager).unwrap().ps(VOLUME).await;
        assert!(self.load(0..3) == 0 && tasks.iter().any(|task| task.contains(reason)), "does not wait: {tasks:?}");
    }
}

fn end_in_each_way(seed: u64) {
    trial(seed, [3, 3], VOLUME, async |mut db| {
        let slots = if seed.is_multiple_of(2) { 1 } else { 3 };
        db.start(slots).await;
        let home = db.place();
        for event in ["crash", "failed update", "scale to 0", "new service", "power cut"] {
            match event {
                "crash" => db.world.crash(home, VOLUME),
                "failed update" => db.deploy(BROKEN, slots).await,
                "scale to 0" => db.deploy(1, 0).await,
                "new service" => db.operator().remove(VOLUME).await.unwrap(),
                _ => db.world.have(home, Fault::PowerCut, 20).await,
            }
            wait(8).await;
            db.deploy(1, slots).await;
            wait(12).await;
            db.assert_whole();
            assert_eq!(db.place(), home, "{event}");
        }
    });
}

#[test]
#[ignore = "long"]
fn task_starts_on_its_own_volume_however_the_last_one_has_ended() {
    SEEDS.for_each(end_in_each_way);
    assert_fails_with(Mutant::NoHomes, "not whole", end_in_each_way);
}

/// No record of a task tells the copies apart.
fn create_again_with_fewer_slots(seed: u64) {
    trial(seed, [3, 3], VOLUME, async |mut db| {
        db.start(3).await;
        let home = db.place();
        db.operator().remove(VOLUME).await.unwrap();
        wait(8).await;
        db.deploy(1, 1).await;
        wait(8).await;
        assert_eq!(db.world.places(VOLUME), [home], "home of the new service");
    });
}

#[test]
#[ignore = "long"]
fn slot_of_a_service_that_is_created_again_finds_its_copy_among_those_of_other_slots() {
    create_again_with_fewer_slots(1);
    assert_fails_with(Mutant::ForgetsSlots, "home of the new service", create_again_with_fewer_slots);
}

fn boot_home_last(seed: u64) {
    with_home(seed, async |db, [home, second, third]| {
        (0..3).for_each(|machine| db.world.begin(machine, Fault::PowerCut));
        wait(1).await;
        [second, third].into_iter().for_each(|machine| db.world.end(machine, Fault::PowerCut));
        wait(30).await;
        db.assert_waits(second, "which is down").await;
        db.world.end(home, Fault::PowerCut);
        wait(15).await;
        assert_eq!(db.place(), home);
    });
}

#[test]
#[ignore = "long"]
fn task_waits_for_the_machine_that_boots_last() {
    SEEDS.for_each(boot_home_last);
    assert_fails_with(Mutant::NeverWaits, "does not wait", boot_home_last);
}

#[test]
#[ignore = "long"]
fn task_waits_for_a_removed_machine_until_its_volume_is_given_up() {
    with_home(1, async |db, [home, other, _]| {
        db.world.destroy(home);
        wait(1).await;
        // The third machine tells an agent that has lost its state.
        fs::remove_dir_all(db.world.state_dir(other)).unwrap();
        db.world.have(other, Fault::Agent, 0).await;
        wait(40).await;
        db.assert_waits(other, "which is no member").await;
        db.give_up(other, home).await;
        wait(5).await;
        db.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn task_on_a_volume_that_was_given_up_ends_when_its_node_is_back() {
    for seed in SEEDS {
        with_home(seed, async |db, [home, other, _]| {
            db.world.split(home..home + 1);
            wait(20).await;
            db.give_up(other, home).await;
            wait(5).await;
            db.world.heal();
            wait(15).await;
            let new = db.place();
            db.world.crash(new, VOLUME);
            wait(5).await;
            assert!(new != home && db.place() == new);
        });
    }
}

#[test]
#[ignore = "long"]
fn task_stays_on_an_excluded_home_and_the_next_task_waits_for_that_home() {
    for (fault, reason) in [(DRAIN, "which is drained"), (Fault::Availability(Availability::Pause), "which is paused")]
    {
        with_home(1, async |mut db, [home, other, _]| {
            db.world.begin(home, fault);
            wait(1).await;
            db.deploy(2, 1).await;
            wait(15).await;
            assert_eq!((db.fewest(), db.starts()), (1, 0), "the update waits");
            db.world.crash(home, VOLUME);
            db.add_volume(other);
            wait(15).await;
            db.assert_waits(other, reason).await;
            db.world.end(home, fault);
            wait(5).await;
            assert_eq!(db.place(), home);
        });
    }
}

#[test]
#[ignore = "long"]
fn first_task_goes_to_a_volume_that_was_there_before_and_further_tasks_spread() {
    for (kind, machine) in [(VOLUME, 0), (VOLUME, 2), ("reader", 1), ("reader", 2)] {
        trial(1, [3, 3], kind, async |mut db| {
            db.add_volume(machine);
            db.start(3).await;
            db.assert_spread(0..3);
            assert_eq!(db.place(), machine);
        });
    }
}

#[test]
#[ignore = "long"]
fn task_waits_for_its_own_volume_although_another_node_has_a_volume_of_that_name() {
    with_home(1, async |db, [home, other, _]| {
        db.add_volume(other);
        db.world.begin(home, Fault::PowerCut);
        wait(30).await;
        db.assert_waits(other, "which is down").await;
    });
}

#[test]
#[ignore = "slow"]
fn first_start_and_task_that_only_reads_wait_for_no_node_that_is_away() {
    trial(1, [3, 3], VOLUME, async |mut db| {
        wait(1).await;
        db.world.begin(2, Fault::PowerCut);
        db.start(1).await;
    });
    trial(1, [3, 3], "reader", async |mut reader| {
        reader.add_volume(2);
        reader.start(1).await;
        assert_eq!(reader.place(), 2);
        reader.world.begin(2, Fault::PowerCut);
        wait(23).await;
        reader.assert_whole();
    });
}

fn start_agents_late(seed: u64) {
    trial(seed, [3, 3], VOLUME, async |mut db| {
        (1..3).for_each(|machine| db.world.begin(machine, Fault::Agent));
        wait(1).await;
        db.deploy(1, 3).await;
        wait(5).await;
        (1..3).for_each(|machine| db.world.end(machine, Fault::Agent));
        wait(10).await;
        db.assert_spread(0..3);
    });
}

#[test]
#[ignore = "long"]
fn first_placement_waits_for_the_agents_of_new_members() {
    SEEDS.for_each(start_agents_late);
    assert_fails_with(Mutant::IgnoresAwaitedAgents, "not spread", start_agents_late);
}
