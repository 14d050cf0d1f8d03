//! Stories about updates that fail, the commands that follow, and the end of an update.

use serde_json::{Value, json};

use super::Shared;
use super::engine::{BROKEN_IMAGE, LOCAL_IMAGE};
use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};
use crate::docker_api::http::Request;

/// The service `careful` with three replicas, whose update pauses.
fn pausing(stamp: u32) -> Value {
    let mut spec = spec("careful", stamp, 3);
    spec["UpdateConfig"]["FailureAction"] = "pause".into();
    spec
}

/// The image of the service `careful`, and the state of its update.
async fn state(world: &Shared) -> [String; 2] {
    let service = world.operator(0).unwrap().inspect("careful").await;
    [&service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], &service["UpdateStatus"]["State"]]
        .map(|text| text.as_str().unwrap_or_default().to_owned())
}

#[test]
#[ignore = "long"]
fn update_that_has_ended_is_not_rolled_back_after_a_crash_and_the_return_of_a_machine() {
    for (count, is_manager_away) in [(4, false), (0, false), (4, true), (0, true)] {
        tell([4, 1], async |world, first| {
            first.deploy(&spec("careful", 1, count)).await.unwrap();
            world.calm().await;
            world.begin(3, Fault::PowerCut);
            wait(3).await;
            first.deploy(&spec("careful", 2, count)).await.unwrap();
            if is_manager_away {
                world.begin(0, Fault::PowerCut);
            }
            wait(20).await;
            world.crash(1, "careful");
            wait(2).await;
            if is_manager_away {
                world.end(0, Fault::PowerCut);
            } else {
                assert_eq!(state(world).await, ["life:2", "completed"]);
            }
            world.end(3, Fault::PowerCut);
            world.calm().await;
            assert_eq!(state(world).await, ["life:2", "completed"], "{count} {is_manager_away}");
        });
    }
}

/// Docker's client stops waiting when it reads that an update is complete.
#[test]
#[ignore = "slow"]
fn scale_after_the_end_of_an_update_is_not_shown_as_complete_before_its_tasks_run() {
    tell([2, 1], async |world, first| {
        for stamp in 1..=2 {
            first.deploy(&spec("careful", stamp, 1)).await.unwrap();
            wait(10).await;
        }
        first.scale("careful", 3).await.unwrap();
        assert_eq!(state(world).await, ["life:2", ""]);
        wait(5).await;
        assert_eq!(state(world).await, ["life:2", "completed"]);
    });
}

#[test]
#[ignore = "slow"]
fn update_that_fails_is_rolled_back_by_the_next_manager_if_the_first_manager_does_not_act() {
    tell([3, 3], async |world, _| {
        let (mut careful, last) = (spec("careful", 1, 1), world.operator(2).unwrap());
        // The update of a singleton would wait for its node, which may be that manager.
        careful["UpdateConfig"]["Order"] = "start-first".into();
        last.deploy(&careful).await.unwrap();
        world.calm().await;
        world.begin(0, Fault::Deaf);
        careful["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        last.deploy(&careful).await.unwrap();
        assert!(world.within(40, |_| last.api.writes.service("careful").unwrap().is_rollback).await);
    });
}

#[test]
#[ignore = "long"]
fn update_that_fails_while_a_machine_is_down_is_rolled_back() {
    for count in [0, 1, 3] {
        tell([3, 1], async |world, first| {
            let mut careful = spec("careful", 1, count);
            first.deploy(&careful).await.unwrap();
            world.calm().await;
            world.begin(2, Fault::PowerCut);
            wait(10).await;
            careful["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
            first.deploy(&careful).await.unwrap();
            wait(20).await;
            assert_eq!(state(world).await, ["life:1", "rollback_completed"]);
        });
    }
}

#[test]
#[ignore = "long"]
fn task_that_ends_during_an_update_fails_it_only_while_it_is_watched() {
    // The update watches each task for its delay of 4 s. The third task is new after some 8 s.
    for (action, after_s, code, expected) in [
        ("pause", 3, 0, ["life:2", "paused"]),
        ("pause", 6, 0, ["life:2", "completed"]),
        ("rollback", 3, 1, ["life:1", "rollback_completed"]),
        ("rollback", 6, 1, ["life:2", "completed"]),
    ] {
        tell([1, 1], async |world, first| {
            first.deploy(&pausing(1)).await.unwrap();
            world.calm().await;
            let mut next = pausing(2);
            next["UpdateConfig"] =
                json!({ "FailureAction": action, "Monitor": 1_000_000_000, "Delay": 4_000_000_000_u64 });
            first.deploy(&next).await.unwrap();
            wait(after_s).await;
            world.lock().machines[0].dockerd.end(code, |program| program.work() == ("life:2".to_owned(), 1));
            wait(10).await;
            assert_eq!(state(world).await, expected, "{action} {after_s}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn early_end_of_a_task_fails_an_update_although_its_agent_learns_of_it_late() {
    for (action, expected) in [("pause", ["life:2", "paused"]), ("rollback", ["life:1", "rollback_completed"])] {
        tell([1, 1], async |world, first| {
            first.deploy(&pausing(1)).await.unwrap();
            world.calm().await;
            let mut next = pausing(2);
            next["UpdateConfig"] = json!({ "FailureAction": action, "Monitor": 5_000_000_000_u64 });
            first.deploy(&next).await.unwrap();
            wait(3).await;
            world.begin(0, Fault::Agent);
            world.lock().machines[0].dockerd.end(1, |program| program.work() == ("life:2".to_owned(), 1));
            wait(8).await;
            world.end(0, Fault::Agent);
            wait(30).await;
            assert_eq!(state(world).await, expected, "{action}");
        });
    }
}

/// While this holds, each program that starts fails, as if its database were away.
fn fail_programs(world: &Shared, fails: bool) {
    for machine in &mut world.lock().machines {
        machine.dockerd.fails_programs = fails;
    }
}

/// The names of the running containers with an image.
fn containers(world: &Shared, image: &str) -> Vec<String> {
    let world = world.lock();
    let own = world.programs("careful").filter(|(_, program)| program.spec.image == image);
    own.map(|(_, program)| program.name.clone()).collect()
}

#[test]
#[ignore = "long"]
fn paused_update_goes_on_with_the_next_command_and_keeps_its_good_tasks_and_its_previous_spec() {
    // With a delay, each batch is watched, so the third slot keeps its old task.
    let pausing = |stamp| {
        let mut spec = pausing(stamp);
        spec["UpdateConfig"]["Delay"] = 1_000_000_000.into();
        spec
    };
    for (command, replicas) in [("deploy", 3), ("update", 3), ("scale", 4)] {
        tell([2, 1], async |world, first| {
            first.deploy(&pausing(1)).await.unwrap();
            world.calm().await;
            first.deploy(&pausing(2)).await.unwrap();
            assert!(world.within(5, |world| containers(world, "life:2").len() == 1).await);
            let good = containers(world, "life:2").remove(0);
            fail_programs(world, true);
            wait(3).await;
            // An attempt that fails again pauses again.
            first.deploy(&pausing(2)).await.unwrap();
            assert_eq!(state(world).await, ["life:2", "updating"]);
            wait(3).await;
            fail_programs(world, false);
            world.have(0, Fault::Agent, 1).await;
            wait(15).await;
            assert_eq!(state(world).await, ["life:2", "paused"], "nothing but a command resumes it");
            assert!(!containers(world, "life:1").is_empty());

            let first = world.operator(0).unwrap();
            match command {
                "deploy" => first.deploy(&pausing(2)).await.unwrap(),
                "update" => first.update("careful", |_| {}).await.unwrap(),
                _ => first.scale("careful", 4).await.unwrap(),
            }
            wait(10).await;
            assert_eq!(state(world).await, ["life:2", "completed"], "{command}");
            let new = containers(world, "life:2");
            assert!(new.len() == replicas && new.contains(&good), "{command}: {new:?}");
            let previous = &first.inspect("careful").await["PreviousSpec"];
            assert_eq!(previous["TaskTemplate"]["ContainerSpec"]["Image"], "life:1");
        });
    }
}

#[test]
#[ignore = "long"]
fn repeated_deploy_runs_a_one_shot_task_again_only_if_it_has_had_no_container() {
    for (image, starts, end) in [(BROKEN_IMAGE, 0, "paused"), (LOCAL_IMAGE, 1, "completed")] {
        tell([1, 1], async |world, first| {
            let mut once = spec("once", 1, 1);
            once["UpdateConfig"]["FailureAction"] = "pause".into();
            first.deploy(&once).await.unwrap();
            wait(15).await;
            once["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
            first.deploy(&once).await.unwrap();
            wait(5).await;
            assert_eq!(first.inspect("once").await["UpdateStatus"]["State"], "paused");
            world.lock().machines[0].dockerd.has_local_images = true;
            let before = world.starts();
            for _ in 0..2 {
                first.deploy(&once).await.unwrap();
                wait(15).await;
            }
            assert_eq!(world.starts() - before, starts, "{image}");
            assert_eq!(first.inspect("once").await["UpdateStatus"]["State"], end);
        });
    }
}

#[test]
#[ignore = "slow"]
fn repeated_deploy_runs_no_completed_task_of_a_paused_update_again() {
    tell([1, 1], async |world, first| {
        let mut retry = spec("retry", 1, 2);
        retry["UpdateConfig"]["FailureAction"] = "pause".into();
        retry["TaskTemplate"]["RestartPolicy"]["Delay"] = 3_600_000_000_000_u64.into();
        first.deploy(&retry).await.unwrap();
        wait(12).await;
        retry["UpdateConfig"]["Monitor"] = 20_000_000_000_u64.into();
        retry["TaskTemplate"]["ContainerSpec"]["Image"] = "life:2".into();
        first.deploy(&retry).await.unwrap();
        wait(2).await;
        world.lock().machines[0].dockerd.end(1, |program| program.work().1 == 2);
        wait(10).await;
        let mut request =
            Request::with_parameters(&[("version", &first.inspect("retry").await["Version"]["Index"].to_string())]);
        request.body = retry;
        let answer = first.api.update_service("retry", &request).await.ok().unwrap();
        assert!(answer["Warnings"][0].as_str().unwrap().ends_with("'docker service update --force retry'"), "{answer}");
        wait(3).await;
        assert_eq!(world.starts(), 4);
        first.force("retry").await.unwrap();
        wait(12).await;
        assert_eq!(first.inspect("retry").await["UpdateStatus"]["State"], "completed");
    });
}

#[test]
fn deploy_that_is_repeated_before_its_failure_is_rolled_back_to_the_good_spec() {
    tell([1, 1], async |world, first| {
        let mut careful = spec("careful", 1, 2);
        first.deploy(&careful).await.unwrap();
        world.calm().await;
        careful["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        first.deploy(&careful).await.unwrap();
        first.deploy(&careful).await.unwrap();
        wait(10).await;
        assert_eq!(state(world).await, ["life:1", "rollback_completed"]);
    });
}

#[test]
#[ignore = "slow"]
fn rollback_is_refused_after_an_automatic_rollback_and_undoes_a_manual_rollback() {
    tell([1, 1], async |world, first| {
        let mut careful = spec("careful", 1, 1);
        first.deploy(&careful).await.unwrap();
        world.calm().await;
        careful["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        first.deploy(&careful).await.unwrap();
        wait(5).await;
        assert!(first.roll_back("careful").await.unwrap_err().contains("does not have a previous spec"));
        assert_eq!(first.inspect("careful").await["PreviousSpec"], Value::Null);
        assert_eq!(state(world).await, ["life:1", "rollback_completed"]);

        first.deploy(&spec("careful", 2, 1)).await.unwrap();
        for image in ["life:1", "life:2"] {
            wait(4).await;
            first.roll_back("careful").await.unwrap();
            wait(4).await;
            assert_eq!(state(world).await, [image, "rollback_completed"]);
        }
    });
}

/// So does `docker stack deploy --resolve-image changed`.
#[test]
fn deploy_of_the_same_image_without_its_platforms_restarts_no_task() {
    tell([1, 1], async |world, first| {
        let platforms = json!([{ "Architecture": "", "OS": "" }, { "Architecture": "amd64", "OS": "linux" }]);
        let mut resolved = spec("careful", 1, 1);
        resolved["TaskTemplate"]["Placement"]["Platforms"] = platforms.clone();
        first.deploy(&resolved).await.unwrap();
        world.calm().await;
        for (stamp, starts, expected) in [(1, 1, platforms), (2, 2, Value::Null)] {
            first.deploy(&spec("careful", stamp, 1)).await.unwrap();
            wait(3).await;
            assert_eq!(world.starts(), starts);
            assert_eq!(first.inspect("careful").await["Spec"]["TaskTemplate"]["Placement"]["Platforms"], expected);
        }
    });
}

#[test]
#[ignore = "slow"]
fn task_that_ends_before_its_port_opens_leaves_all_3_old_tasks_running() {
    tell([1, 1], async |world, first| {
        let mut web = pausing(1);
        web["EndpointSpec"] = spec("web", 1, 3)["EndpointSpec"].take();
        first.deploy(&web).await.unwrap();
        world.calm().await;
        let old = containers(world, "life:1");
        world.lock().machines[0].dockerd.has_closed_ports = true;
        web["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        first.deploy(&web).await.unwrap();
        wait(2).await;
        assert_eq!(state(world).await, [BROKEN_IMAGE, "paused"]);
        wait(15).await;
        assert_eq!((old.len(), containers(world, "life:1")), (3, old));
    });
}
