//! Stories about the only writer of shared data, whose node loses contact.

use gossipd_core::reserved::SHUTDOWN_KEY;
use serde_json::json;

use super::engine::Condition;
use super::life::Fault;
use super::story::wait;
use super::trial::{DRAIN, Trial, assert_fails_with, trial};
use crate::model::mutants::Mutant;

impl Trial {
    /// Starts one task on a machine. Each machine may run the next task.
    async fn start_on(&mut self, machine: usize) {
        let others = Vec::from_iter(self.world.lock().all().filter(|other| *other != machine));
        others.iter().for_each(|other| self.world.begin(*other, DRAIN));
        self.start(1).await;
        others.iter().for_each(|other| self.world.end(*other, DRAIN));
        wait(1).await;
    }

    fn assert_undisturbed(&self, what: &str) {
        assert_eq!((self.fewest(), self.starts()), (self.wanted.1 as usize, 0), "{what}");
    }
}

fn lose_contact(seed: u64, fault: Fault, order: &str) {
    trial(seed, [3, 3], "folder", async |mut db| {
        db.spec["UpdateConfig"]["Order"] = order.into();
        db.start_on(2).await;
        db.world.begin(2, fault);
        wait(11).await;
        db.assert_undisturbed("before the limit");
        wait(13).await;
        assert_eq!(db.starts(), 0, "the other nodes wait for the grace period");
        wait(10).await;
        assert_ne!(db.place(), 2);

        db.world.end(2, fault);
        wait(10).await;
        db.assert_whole();
        assert_eq!(db.starts(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn writer_ends_before_its_replacement_starts_whatever_its_order_is() {
    for (seed, fault, order) in
        [(1, Fault::Partition, ""), (3, Fault::Partition, "start-first"), (1, Fault::Gossipd, "")]
    {
        lose_contact(seed, fault, order);
    }
    assert_fails_with(Mutant::NeverFences, "no single task", |seed| lose_contact(seed, Fault::Gossipd, ""));
}

#[test]
fn writer_is_fenced_in_time_by_an_agent_that_starts_without_gossipd_and_without_an_engine() {
    trial(3, [3, 3], "folder", async |mut db| {
        db.start_on(2).await;
        db.world.begin(2, Fault::Gossipd);
        db.world.begin(2, Fault::Engine(Condition::Hangs));
        db.world.have(2, Fault::Agent, 8).await;
        wait(3).await;
        db.assert_undisturbed("before the limit");
        wait(4).await;
        assert_eq!(db.load([2]), 0);
        wait(15).await;
        db.assert_whole();
    });
}

#[test]
#[ignore = "slow"]
fn fenced_task_restarts_when_contact_returns_and_uses_no_attempt() {
    trial(1, [2, 1], "folder", async |mut db| {
        db.spec["TaskTemplate"]["RestartPolicy"]["MaxAttempts"] = 1.into();
        db.start_on(1).await;
        db.world.begin(0, Fault::Agent);
        for round in 1..=3 {
            db.world.begin(0, Fault::Gossipd);
            wait(20).await;
            assert_eq!(db.load([1]), 0);
            db.world.have(1, Fault::Agent, 1).await;
            db.world.end(0, Fault::Gossipd);
            wait(20).await;
            assert_eq!((db.place(), db.starts()), (1, round));
        }
        db.world.end(0, Fault::Agent);
        wait(2).await;
        let tasks = db.operator().ps(db.name).await;
        assert_eq!(tasks.iter().filter(|task| task.starts_with("shutdown: fenced: ")).count(), 3, "{tasks:?}");
    });
}

#[test]
#[ignore = "slow"]
fn writer_runs_on_if_no_other_node_could_take_over() {
    for (shape, constraint) in [([2, 2], "node.role==manager"), ([3, 3], "node.hostname==node1")] {
        trial(1, shape, "folder", async |mut db| {
            db.spec["TaskTemplate"]["Placement"] = json!({ "Constraints": [constraint] });
            db.start_on(1).await;
            for fault in [Fault::Partition, Fault::Gossipd] {
                db.world.have(1, fault, 35).await;
                wait(5).await;
            }
            db.assert_undisturbed(constraint);
        });
    }
}

#[test]
#[ignore = "slow"]
fn restarts_and_the_announced_reboot_of_the_only_manager_stop_no_writer() {
    trial(1, [2, 1], "folder", async |mut db| {
        db.start_on(1).await;
        for (machine, fault, seconds) in [(1, Fault::Gossipd, 9), (0, Fault::Gossipd, 9), (1, Fault::Agent, 30)] {
            db.world.have(machine, fault, seconds).await;
            wait(5).await;
        }
        db.world.begin(1, Fault::Agent);
        db.world.begin(1, Fault::Gossipd);
        db.world.end(1, Fault::Agent);
        wait(4).await;
        db.world.end(1, Fault::Gossipd);
        wait(15).await;
        db.assert_undisturbed("restarts");

        db.world.begin(0, Fault::PowerCut);
        let announcement = [(SHUTDOWN_KEY.to_owned(), "announced".to_owned())].into();
        db.world.lock().machines[1].gossipd.change_member(0, |member| member.metadata = announcement);
        wait(60).await;
        db.assert_undisturbed("reboot");
    });
}

#[test]
#[ignore = "slow"]
fn only_slots_that_write_shared_data_alone_are_fenced() {
    for (source, slots, is_fenced) in [
        ("/srv/db-{{.Task.Slot}}", 3, true),
        ("/srv/uploads", 3, false),
        ("/srv/{{.Node.Hostname}}", 1, false),
        ("/run/app.sock", 1, false),
    ] {
        trial(1, [3, 3], "folder", async |mut db| {
            db.spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] = source.into();
            db.start(slots).await;
            let place = db.place();
            db.world.begin(place, Fault::Partition);
            wait(16).await;
            assert_eq!(db.load([place]) == 0, is_fenced, "{source}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn both_sides_follow_the_restart_grace_of_the_node_with_the_writer() {
    trial(1, [3, 3], "folder", async |mut db| {
        db.start_on(2).await;
        db.world.lock().machines[2].gossipd.restart_grace_s = 40;
        db.world.have(2, Fault::Gossipd, 1).await;
        wait(5).await;

        db.world.begin(2, Fault::Gossipd);
        wait(41).await;
        db.assert_undisturbed("before the limit");
        wait(13).await;
        assert_eq!((db.load([2]), db.starts()), (0, 0));
        wait(6).await;
        db.assert_whole();
    });
}

#[test]
#[ignore = "slow"]
fn nodes_that_have_forgotten_the_writer_in_a_reboot_still_wait_for_it() {
    trial(1, [3, 3], "folder", async |mut db| {
        db.start_on(2).await;
        db.world.split(2..3);
        (0..2).for_each(|machine| db.world.begin(machine, Fault::PowerCut));
        wait(1).await;
        (0..2).for_each(|machine| db.world.end(machine, Fault::PowerCut));
        wait(22).await;
        assert_eq!(db.starts(), 0);
        wait(12).await;
        assert_ne!(db.place(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn only_manager_keeps_its_writer_beside_workers_that_have_heard_of_their_drain() {
    for (managers, drains_first, is_fenced) in [(1, true, false), (1, false, true), (2, true, true)] {
        trial(1, [3, managers], "folder", async |mut db| {
            db.start_on(0).await;
            let drain = || (1..3).for_each(|machine| db.world.begin(machine, DRAIN));
            drains_first.then(drain);
            wait(5).await;
            (1..3).for_each(|machine| db.world.begin(machine, Fault::PowerCut));
            drain();
            wait(40).await;
            assert_eq!(db.load([0]), usize::from(!is_fenced), "{managers} {drains_first}");
        });
    }
}
