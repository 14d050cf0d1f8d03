//! Stories about the end of a task, and about the start of the next task. The program is not charged for the platform.

use gossipd::api::ManagerStatus;
use gossipd::record::Availability;
use serde_json::{Value, json};

use super::Shared;
use super::engine::{BROKEN_IMAGE, Condition};
use super::gossip::node_id;
use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};
use crate::blobs::{Blobs, Kind, Reference};
use crate::cluster::documents::Change;
use crate::docker_api::http::Request;

fn failing(policy: &Value) -> Value {
    let mut web = spec("canary", 1, 1);
    web["TaskTemplate"] = json!({ "ContainerSpec": { "Image": BROKEN_IMAGE }, "RestartPolicy": policy });
    web
}

#[test]
#[ignore = "long"]
fn program_that_ran_and_failed_starts_again_after_its_delay_unless_its_attempts_are_counted() {
    for (policy, starts) in
        [(json!({}), 11..=12), (json!({ "Delay": 0 }), 30..=60), (json!({ "MaxAttempts": 99 }), 4..=4)]
    {
        tell([2, 1], async |world, first| {
            first.deploy(&failing(&policy)).await.unwrap();
            wait(65).await;
            assert!(starts.contains(&world.starts()), "{policy}: {}", world.starts());
        });
    }
}

#[test]
fn task_that_cannot_start_has_growing_pauses() {
    tell([2, 1], async |world, first| {
        (0..2).for_each(|machine| world.begin(machine, Fault::FullEngineDisk));
        first.deploy(&spec("canary", 1, 1)).await.unwrap();
        wait(65).await;
        assert_eq!(first.ps("canary").await.iter().filter(|task| task.starts_with("failed: no space")).count(), 4);
    });
}

#[test]
#[ignore = "long"]
fn wait_for_a_locked_manager_uses_up_no_attempt_and_leaves_no_finding() {
    tell([3, 1], async |world, first| {
        let (writes, data) = (&first.api.writes, b"text");
        let config = json!({ "Name": "text", "Data": Reference::of(data).to_string() });
        let (writer, configs) = (writes.writer().await.unwrap(), writes.tables.snapshot().configs.clone());
        configs.write(&writer, ("text", "c1"), (&config, 0), Change::new(1)).await.unwrap();
        drop(writer);
        let set_status = |status| {
            for machine in &mut world.lock().machines {
                machine.gossipd.change_member(0, |manager| manager.manager_status = status);
            }
        };
        let mut web = spec("canary", 1, 1);
        web["TaskTemplate"]["RestartPolicy"] = json!({ "MaxAttempts": 1 });
        web["TaskTemplate"]["ContainerSpec"]["Configs"] =
            json!([{ "ConfigID": "c1", "ConfigName": "text", "File": { "Name": "/text" } }]);
        set_status(None);
        first.deploy(&web).await.unwrap();
        wait(100).await;
        let findings = || (0..3).filter_map(|machine| world.finding_with(machine, "waits for a manager")).count();
        assert!(findings() > 0 && world.starts() == 0);
        set_status(Some(ManagerStatus::Reachable));
        for machine in 0..3 {
            Blobs::new(&world.state_dir(machine)).write(Kind::Config, false, data).unwrap();
        }
        assert!(world.within(35, |world| world.starts() == 1 && findings() == 0).await);
    });
}

#[test]
fn task_that_ends_on_a_full_disk_starts_again_and_a_finding_names_the_disk_until_it_has_room() {
    for is_agent_away in [false, true] {
        tell([2, 1], async |world, first| {
            first.deploy(&spec("volume", 1, 1)).await.unwrap();
            let home = world.place("volume").await;
            wait(2).await;
            world.begin(home, Fault::FullEngineDisk);
            let crash = async { world.crash(home, "volume") };
            tokio::join!(biased; async { if is_agent_away { world.have(home, Fault::Agent, 3).await } }, crash);
            wait(12).await;
            let (_, remedy) = world.finding_with(home, "/var/lib/docker").unwrap();
            assert!(remedy.starts_with("make room"), "{remedy}");
            world.end(home, Fault::FullEngineDisk);
            assert_eq!(world.place("volume").await, home);
            assert!(world.within(5, |world| world.finding_with(home, "").is_none()).await);
        });
    }
}

/// The tasks of a machine that have an address in the tables of the first machine, for traffic or for a name.
fn reachable_on(world: &Shared, machine: usize) -> usize {
    let tables = world.lock().tables(0);
    let tasks = tables.tasks_on(node_id(machine));
    tasks.filter(|task| task.is_enabled || !task.addresses.is_empty() || task.record.leaving.is_some()).count()
}

#[test]
#[ignore = "long"]
fn task_whose_process_ends_without_its_engine_loses_its_address_at_once_and_its_slot_later() {
    let conditions = [Condition::IsDead, Condition::Hangs];
    for (name, condition) in ["web", "folder"].into_iter().flat_map(|name| conditions.map(|one| (name, one))) {
        tell([2, 1], async |world, first| {
            let mut service = spec(name, 1, 1);
            first.deploy(&spec("global", 1, 0)).await.unwrap();
            service["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.hostname==node1"] });
            first.deploy(&service).await.unwrap();
            wait(5).await;
            first.update(name, |spec| spec["TaskTemplate"]["Placement"] = Value::Null).await.unwrap();
            wait(3).await;

            world.begin(1, Fault::Engine(condition));
            assert!(!world.within(3, |world| reachable_on(world, 1) < 2).await, "the processes run on");
            world.crash(1, name);
            assert!(world.within(1, |world| reachable_on(world, 1) == 1).await, "{name} {condition:?}");
            assert!(!world.within(4, |world| world.places(name) == [0] || reachable_on(world, 1) == 0).await);
            assert!(world.within(20, |world| world.places(name) == [0]).await, "{name} {condition:?}");
        });
    }
}

#[test]
fn task_that_crashes_during_a_late_list_of_its_engine_has_failed() {
    tell([1, 1], async |world, first| {
        let mut service = spec("canary", 1, 10);
        service["TaskTemplate"]["RestartPolicy"] = json!({ "Delay": 3_600_000_000_000_u64 });
        first.deploy(&service).await.unwrap();
        wait(3).await;
        world.begin(0, Fault::Engine(Condition::IsLate));
        for slot in 1..=10 {
            world.lock().machines[0].dockerd.end(1, |program| program.work().1 == slot);
            wait(1).await;
        }
        world.end(0, Fault::Engine(Condition::IsLate));
        wait(10).await;
        let tasks = first.ps("canary").await;
        assert_eq!(
            (tasks.iter().filter(|task| task.starts_with("failed")).count(), world.starts()),
            (10, 10),
            "{tasks:?}"
        );
    });
}

#[test]
fn tasks_run_again_on_their_node_after_a_short_restart_of_its_engine() {
    tell([2, 1], async |world, first| {
        first.deploy(&spec("global", 1, 0)).await.unwrap();
        wait(3).await;
        world.begin(1, Fault::EngineRestarts);
        assert!(world.within(2, |world| reachable_on(world, 1) == 0).await);
        world.end(1, Fault::EngineRestarts);
        assert!(world.within(8, |world| world.places("global") == [0, 1] && reachable_on(world, 1) == 1).await);
    });
}

#[test]
fn job_that_ends_while_its_agent_is_away_runs_once_also_if_the_engine_has_forgotten_the_event() {
    tell([2, 1], async |world, first| {
        first.deploy(&spec("job", 1, 0)).await.unwrap();
        let worker = world.place("job").await;
        world.begin(worker, Fault::Agent);
        wait(4).await;
        world.lock().machines[worker].dockerd.forget_events();
        world.end(worker, Fault::Agent);
        wait(20).await;
        assert_eq!(world.starts(), 1);
    });
}

/// The program ends with 0 after its stop signal.
#[test]
#[ignore = "long"]
fn task_that_the_platform_has_stopped_has_not_completed() {
    let faults = [Fault::PowerCut, Fault::EngineRestarts, Fault::Agent];
    for (fault, has_folder) in faults.into_iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        tell([3, 3], async |world, first| {
            let mut retry = spec("retry", 1, 1);
            if has_folder {
                retry["TaskTemplate"]["ContainerSpec"]["Mounts"] =
                    json!([{ "Type": "bind", "Source": "/srv", "Target": "/data" }]);
            }
            first.deploy(&retry).await.unwrap();
            let worker = world.place("retry").await;
            if matches!(fault, Fault::Agent) {
                // The agent ends while it stops the task.
                world.begin(worker, Fault::Availability(Availability::Drain));
            }
            wait(1).await;
            world.have(worker, fault, 3).await;
            let is_done =
                |world: &Shared| world.lock().machines.iter().any(|machine| !machine.dockerd.completed.is_empty());
            assert!(world.within(40, is_done).await, "{fault:?} {has_folder}");
        });
    }
}

#[test]
#[ignore = "long"]
fn stored_spec_above_the_budget_holds_up_only_its_service() {
    tell([2, 1], async |world, first| {
        for name in ["canary", "canary2"] {
            first.deploy(&spec(name, 1, 1)).await.unwrap();
        }
        world.calm().await;
        let mut costly = spec("canary", 2, 1);
        costly["TaskTemplate"]["ContainerSpec"]["Env"] = json!(vec!["A={{range 300000}}{{end}}"; 200]);
        assert!(first.deploy(&costly).await.unwrap_err().contains("compute too much"));
        let writes = &first.api.writes;
        for name in ["canary", "canary2"] {
            let (writer, services) = (writes.writer().await.unwrap(), writes.tables.snapshot().services.only(name));
            let stored = writes.service(name).unwrap();
            costly["Name"] = name.into();
            services.write(&writer, (name, &stored.id), (&costly, stored.index), Change::new(1)).await.unwrap();
        }
        first.deploy(&spec("web", 1, 2)).await.unwrap();
        wait(10).await;
        assert_eq!((world.starts(), world.places("canary").len()), (4, 1));
        let (_, remedy) = world.finding_with(1, "service canary gets no new tasks").unwrap();
        assert!(remedy.contains("docker service update canary") && remedy.contains("docker service rm canary"));
        first.deploy(&spec("canary", 3, 1)).await.unwrap();
        first.remove("canary2").await.unwrap();
        world.calm().await;
    });
}

#[test]
fn pending_task_is_found_by_its_id() {
    tell([2, 1], async |_, first| {
        let mut nowhere = spec("canary", 1, 2);
        nowhere["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.hostname==none"] });
        first.deploy(&nowhere).await.unwrap();
        let request = Request::with_parameters(&[]);
        let listed = first.api.tasks(&request).await.ok().unwrap();
        let id = listed[1]["ID"].as_str().unwrap();
        for reference in [id, &id[..12]] {
            assert_eq!(first.api.task(reference).await.ok().as_ref(), Some(&listed[1]));
        }
    });
}
