//! Stories about tasks that run once, or until their first success. "No record" is not "it never happened".

use std::time::Duration;

use gossipd::record::Availability;
use serde_json::json;
use tokio::time::sleep;

use super::Shared;
use super::engine::Condition;
use super::life::Fault;
use super::operator::{Operator, spec};
use super::story::{tell, wait};

fn completed(world: &Shared) -> usize {
    world.lock().machines.iter().map(|machine| machine.dockerd.completed.len()).sum()
}

/// Starts the only task of a service on a worker. Returns its machine.
async fn start_on_worker(world: &Shared, first: &Operator, name: &str) -> usize {
    let mut service = spec(name, 1, 1);
    service["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.role==worker"] });
    first.deploy(&service).await.unwrap();
    world.place(name).await
}

#[test]
#[ignore = "long"]
fn one_shot_task_runs_to_its_end_once_whatever_its_node_suffers() {
    for (fault, seconds) in [
        (Fault::Partition, 3),
        (Fault::Partition, 40),
        (Fault::Availability(Availability::Drain), 40),
        (Fault::Agent, 40),
        (Fault::Gossipd, 40),
        (Fault::FullDisk, 40),
    ] {
        tell([3, 1], async |world, first| {
            let worker = start_on_worker(world, &first, "once").await;
            world.have(worker, fault, seconds).await;
            wait(15).await;
            assert_eq!((world.starts(), completed(world), world.finding_with(0, "")), (1, 1, None), "{fault:?}");
            assert_eq!(first.ps("once").await, ["complete: "]);
        });
    }
}

#[test]
#[ignore = "long"]
fn one_shot_task_runs_once_if_its_node_is_cut_off_at_any_moment_of_its_start() {
    for (delay_ms, seconds) in (0..240).step_by(20).zip([8, 40].into_iter().cycle()) {
        tell([3, 1], async |world, first| {
            first.deploy(&spec("once", 1, 1)).await.unwrap();
            let claimant =
                || world.lock().tables(0).tasks().iter().next().map(|task| usize::from(task.node.as_bytes()[0] - 1));
            while claimant().is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(Duration::from_millis(100 + delay_ms)).await;
            world.have(claimant().unwrap(), Fault::Partition, seconds).await;
            wait(20).await;
            assert_eq!((world.starts(), completed(world)), (1, 1), "{delay_ms} ms, {seconds} s");
        });
    }
}

#[test]
fn one_shot_task_whose_container_cannot_be_created_on_a_full_disk_runs_on_another_node() {
    for full in 0..2 {
        tell([2, 1], async |world, first| {
            world.begin(full, Fault::FullEngineDisk);
            first.deploy(&spec("once", 1, 2)).await.unwrap();
            assert!(world.within(20, |world| completed(world) == 2).await);
        });
    }
}

#[test]
fn one_shot_task_runs_if_its_engine_hangs_for_longer_than_a_request_may_take() {
    tell([1, 1], async |world, first| {
        world.begin(0, Fault::Engine(Condition::Hangs));
        first.deploy(&spec("once", 1, 1)).await.unwrap();
        wait(22).await;
        world.end(0, Fault::Engine(Condition::Hangs));
        assert!(world.within(90, |world| completed(world) == 1).await, "{:?}", first.ps("once").await);
    });
}

#[test]
#[ignore = "long"]
fn completed_task_stays_complete_when_its_machine_is_replaced_or_boots_last() {
    for (name, is_manager_away) in [("once", false), ("retry", false), ("once", true), ("retry", true)] {
        tell([5, 1], async |world, first| {
            // This machine hears nothing of the run.
            world.begin(4, Fault::PowerCut);
            let worker = start_on_worker(world, &first, name).await;
            if is_manager_away {
                world.begin(0, Fault::PowerCut);
            }
            wait(15).await;
            (usize::from(is_manager_away)..4).for_each(|machine| world.begin(machine, Fault::PowerCut));
            (1..5).filter(|machine| *machine != worker).for_each(|machine| world.end(machine, Fault::PowerCut));
            wait(30).await;
            world.destroy(worker);
            world.end(0, Fault::PowerCut);
            wait(30).await;
            assert_eq!((world.starts(), world.finding_with(0, "")), (1, None), "{name} {is_manager_away}");
            assert_eq!(world.operator(0).unwrap().ps(name).await, ["complete: "]);
        });
    }
}

#[test]
#[ignore = "long"]
fn run_that_was_lost_is_a_finding_until_the_operator_repeats_it_or_does_without_it() {
    for (is_destroyed, repeats) in [(true, true), (false, true), (false, false)] {
        tell([3, 1], async |world, first| {
            let worker = start_on_worker(world, &first, "once").await;
            if is_destroyed {
                world.destroy(worker)
            } else {
                world.have(worker, Fault::PowerCut, 1).await
            }
            wait(35).await;
            let (_, remedy) = world.finding_with(0, "task once.1 runs only once").unwrap();
            assert!(
                remedy.contains("docker service update --force once") && remedy.contains("docker service scale once=0")
            );
            assert!(
                matches!(&first.ps("once").await[..], [task] if task.starts_with("shutdown: ")) && world.starts() == 1
            );
            if repeats { first.force("once").await } else { first.scale("once", 0).await }.unwrap();
            wait(20).await;
            assert_eq!((completed(world), world.finding_with(0, "")), (usize::from(repeats), None));
        });
    }
}

#[test]
#[ignore = "long"]
fn slots_run_again_after_force_a_new_spec_or_a_scale_down_and_up_and_after_nothing_else() {
    for name in ["once", "retry"] {
        tell([2, 1], async |world, first| {
            world.lock().may_repeat = true;
            let starts = async || {
                let before = world.starts();
                wait(15).await;
                world.starts() - before
            };
            first.deploy(&spec(name, 1, 3)).await.unwrap();
            wait(15).await;
            let mut labelled = spec(name, 1, 3);
            labelled["Labels"] = json!({ "team": "blue" });
            first.deploy(&labelled).await.unwrap();
            assert_eq!(starts().await, 0);
            for (kept, again) in [(0, 3), (2, 1), (1, 2), (2, 1)] {
                let before = world.starts();
                first.scale(name, kept).await.unwrap();
                first.scale(name, 3).await.unwrap();
                wait(15).await;
                assert_eq!(world.starts() - before, again, "{name}={kept}");
            }
            let before = world.starts();
            first.force(name).await.unwrap();
            wait(15).await;
            first.deploy(&spec(name, 2, 3)).await.unwrap();
            wait(15).await;
            assert_eq!(world.starts() - before, 6);
        });
    }
}

#[test]
fn global_one_shot_task_runs_to_its_end_in_a_drain_and_not_again_after_a_reboot() {
    tell([3, 1], async |world, first| {
        let mut once = spec("once", 1, 1);
        once["Mode"] = json!({ "Global": {} });
        first.deploy(&once).await.unwrap();
        wait(2).await;
        tokio::join!(world.have(1, Fault::Availability(Availability::Drain), 20), world.have(2, Fault::PowerCut, 1));
        wait(15).await;
        assert_eq!((world.starts(), completed(world)), (3, 2));
        assert!(world.finding_with(0, "task once on node2 runs only once").is_some());
    });
}

#[test]
#[ignore = "long"]
fn one_shot_task_runs_if_its_disk_gets_room_just_after_the_engine_has_refused_it() {
    for delay_ms in (0..600).step_by(10) {
        tell([1, 1], async |world, first| {
            world.begin(0, Fault::FullEngineDisk);
            first.deploy(&spec("once", 1, 1)).await.unwrap();
            sleep(Duration::from_millis(delay_ms)).await;
            world.end(0, Fault::FullEngineDisk);
            assert!(world.within(30, |world| world.starts() == 1).await, "{delay_ms}: {:?}", first.ps("once").await);
        });
    }
}
