//! Stories about what `gossipctl status` and the metrics say of services.

use gossipd::api::{ContainerService, ContainerState, FindingCode, ServiceCause, ServiceState, ServicesStatus};
use gossipd::record::Availability;
use serde_json::{Value, json};

use super::Shared;
use super::engine::{BROKEN_IMAGE, LOCAL_IMAGE};
use super::life::Fault;
use super::operator::{Operator, VOLUME, spec};
use super::story::{tell, wait};
use crate::status::outages::Judge;

fn judge_of(world: &Shared, machine: usize) -> Judge {
    let judge = Judge::default();
    tokio::spawn(judge.clone().follow(world.operator(machine).unwrap().api.tables));
    judge
}

/// A story with the judge of the only manager.
fn judged(machines: usize, story: impl AsyncFnOnce(&Shared, Operator, Judge)) {
    tell([machines, 1], async |world, first| {
        let judge = judge_of(world, 0);
        wait(1).await;
        story(world, first, judge).await;
    });
}

/// A spec with another value at a path.
fn with(mut spec: Value, path: &str, value: impl Into<Value>) -> Value {
    *path.split('.').fold(&mut spec, |object, key| &mut object[key]) = value.into();
    spec
}

fn broken(spec: Value) -> Value {
    with(spec, "TaskTemplate.ContainerSpec.Image", BROKEN_IMAGE)
}

fn on(node: &str, spec: Value) -> Value {
    with(spec, "TaskTemplate.Placement.Constraints", json!([format!("node.hostname=={node}")]))
}

/// Asserts the rows, each as `STATE NAME WHAT`. A `*` stands for any text.
#[track_caller]
fn assert_rows(judge: &Judge, expected: &[&str]) {
    let status = judge.status();
    let rows: Vec<_> =
        status.rows.iter().map(|row| format!("{} {} {}", row.state.word(), row.name, row.what)).collect();
    let fits = |(row, pattern): (&String, &&str)| {
        pattern.split_once('*').map_or(row == pattern, |(start, end)| row.starts_with(start) && row.ends_with(end))
    };
    assert!(
        status.unknown.is_none() && rows.len() == expected.len() && rows.iter().zip(expected).all(fits),
        "{rows:#?}\n{expected:#?}"
    );

    // Programs read the cause, and people the words, so both have to agree.
    for row in &status.rows {
        let causes = [
            ("no suitable node", &[ServiceCause::NoSuitableNode][..]),
            ("ended with exit code", &[ServiceCause::TaskFailed]),
            ("the node is down", &[ServiceCause::NodeDown, ServiceCause::WaitsForData]),
            ("all have ended with 0", &[ServiceCause::TaskComplete]),
        ];
        let expected = causes.iter().find(|(words, _)| row.what.contains(words));
        assert!(expected.is_none_or(|(_, causes)| causes.contains(&row.cause)), "{row:?}");
        assert!(row.cause != ServiceCause::NodeDown || !row.nodes.is_empty(), "{row:?}");
    }
}

async fn assert_rows_for(seconds: u64, judge: &Judge, expected: &[&str]) {
    for _ in 0..seconds {
        wait(1).await;
        assert_rows(judge, expected);
    }
}

#[track_caller]
fn assert_series(judge: &Judge, series: &str) {
    assert!(judge.metrics().contains(&format!("\ngossipd_services_{series}\n")), "{series}\n{}", judge.metrics());
}

#[test]
#[ignore = "long"]
fn program_that_keeps_ending_is_down_until_its_spec_is_corrected_and_its_series_end_with_it() {
    judged(1, async |_, first, judge| {
        first.deploy(&broken(spec("web", 1, 2))).await.unwrap();
        wait(65).await;
        assert_rows_for(15, &judge, &["down web 0 of 2 tasks for 1 min: * tasks have ended with exit code 1"]).await;
        assert_series(&judge, r#"state{service="web",state="down"} 1"#);
        assert_series(&judge, r#"replicas_wanted{service="web"} 2"#);
        assert_series(&judge, r#"replicas_serving{service="web"} 0"#);
        first.deploy(&spec("web", 2, 2)).await.unwrap();
        wait(20).await;
        assert_eq!(judge.status(), ServicesStatus { as_wanted: 1, ..ServicesStatus::default() });
        first.remove("web").await.unwrap();
        wait(3).await;
        assert!(!judge.metrics().contains("web"));
    });
}

#[test]
fn slot_without_room_is_short_after_a_minute_unless_a_label_exempts_its_service() {
    judged(1, async |world, first, judge| {
        let web = with(spec("web", 1, 2), "TaskTemplate.Placement.MaxReplicas", 1);
        first.deploy(&web).await.unwrap();
        assert_rows_for(58, &judge, &[]).await;
        let late = judge_of(world, 0);
        wait(6).await;
        assert_rows(
            &judge,
            &["short web 1 of 2 tasks for 1 min: no suitable node (max replicas per node reached on 1 node)"],
        );
        assert_eq!(late.status(), ServicesStatus { not_judged: 1, ..ServicesStatus::default() });
        let labelled = |value| with(web.clone(), "Labels", json!({ "gossipd.monitor": value }));
        assert!(first.deploy(&labelled("no")).await.unwrap_err().contains("gossipd.monitor=no: expected false"));
        first.deploy(&labelled("false")).await.unwrap();
        wait(3).await;
        assert_eq!(judge.status(), ServicesStatus { exempt: 1, ..ServicesStatus::default() });
    });
}

#[test]
#[ignore = "long"]
fn third_failure_in_ten_minutes_makes_a_served_slot_short() {
    judged(1, async |world, first, judge| {
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        for _ in 0..3 {
            assert_rows_for(100, &judge, &[]).await;
            world.crash(0, "web");
        }
        wait(25).await;
        assert_rows_for(
            370,
            &judge,
            &["short web 1 of 1 tasks, with failures for *: 3 tasks have ended with exit code 137"],
        )
        .await;
        wait(12).await;
        assert_rows(&judge, &[]);
        assert_series(&judge, r#"task_failures_total{service="web"} 3"#);
    });
}

#[test]
#[ignore = "long"]
fn finished_work_is_as_wanted_and_failed_work_is_down() {
    judged(1, async |_, first, judge| {
        let idle = [spec("web", 1, 0), on("none", spec("global", 1, 0))];
        for spec in [spec("job", 1, 3), spec("once", 1, 2), spec("retry", 1, 2), broken(spec("once2", 1, 1))]
            .iter()
            .chain(&idle)
        {
            first.deploy(spec).await.unwrap();
        }
        wait(80).await;
        let failed = "down once2 0 of 1 tasks for 1 min: 1 task has ended with exit code 1";
        assert_rows(&judge, &[failed, "complete retry 0 of 2 tasks for 1 min: all have ended with 0*"]);
        assert_series(&judge, r#"state{service="retry",state="complete"} 1"#);
        first.deploy(&with(spec("retry", 1, 2), "TaskTemplate.RestartPolicy.Condition", "any")).await.unwrap();
        wait(20).await;
        assert_rows(&judge, &[failed]);
        assert_series(&judge, r#"replicas_serving{service="retry"} 2"#);
    });
}

#[test]
#[ignore = "long"]
fn program_that_ends_with_0_and_restarts_is_as_wanted_only_without_a_port_and_a_health_check() {
    judged(1, async |world, first, judge| {
        let slow = |name, stamp| with(spec(name, stamp, 1), "TaskTemplate.RestartPolicy.Delay", 100_000_000_000_u64);
        let checked = with(slow("canary3", 1), "TaskTemplate.ContainerSpec.Healthcheck.Test", json!(["CMD", "true"]));
        for spec in
            [slow("canary", 1), slow("canary", 2), spec("canary2", 1, 1), slow("global", 1), slow("web", 1), checked]
        {
            first.deploy(&spec).await.unwrap();
        }
        for round in 0..120 {
            wait(2).await;
            world.lock().machines[0].dockerd.end(0, |_| true);
            if round > 35 {
                assert_rows(&judge, &["down canary3 *the program has ended", "down web *the program has ended"]);
            }
        }
    });
}

#[test]
#[ignore = "long"]
fn update_drain_scale_and_reboot_get_no_row() {
    judged(3, async |world, first, judge| {
        let changes = async {
            for stamp in 1..=5 {
                for name in ["web", "global", "folder"] {
                    first.deploy(&spec(name, stamp, 3)).await.unwrap();
                }
                wait(20).await;
            }
            first.scale("web", 6).await.unwrap();
            world.have(1, Fault::Availability(Availability::Drain), 80).await;
            for _ in 0..3 {
                world.have(2, Fault::PowerCut, 30).await;
                wait(30).await;
            }
        };
        tokio::join!(biased; changes, assert_rows_for(400, &judge, &[]));
        assert_eq!(judge.status().as_wanted, 3);
    });
}

#[test]
#[ignore = "long"]
fn pull_and_start_period_get_ten_minutes_each_and_none_after_a_failed_attempt() {
    judged(1, async |world, first, judge| {
        let set = |is_pulling, is_warming| {
            let engine = &mut world.lock().machines[0].dockerd;
            (engine.is_pulling, engine.is_warming) = (is_pulling, is_warming);
        };
        set(true, true);
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        for (seconds, is_warming) in [(400, true), (400, false), (30, true)] {
            assert_rows_for(seconds, &judge, &[]).await;
            set(false, is_warming);
        }
        world.crash(0, "web");
        assert_rows_for(100, &judge, &[]).await;
        world.crash(0, "web");
        wait(4).await;
        assert_rows_for(30, &judge, &["down web *2 tasks have ended with exit code 137"]).await;
        first.remove("web").await.unwrap();
        set(true, false);
        first.deploy(&spec("canary", 1, 1)).await.unwrap();
        wait(630).await;
        assert_rows(
            &judge,
            &["down canary 0 of 1 tasks for 10 min: on node0, the task is starting, and takes no traffic"],
        );
    });
}

#[test]
#[ignore = "long"]
fn long_move_of_a_volume_gets_no_row() {
    judged(1, async |world, first, judge| {
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        wait(30).await;
        let holds = world.lock().machines[0].holds.clone();
        let hold = holds.take(vec![VOLUME.to_owned()], Vec::new(), std::time::Duration::from_secs(60)).await.unwrap();
        assert_rows_for(700, &judge, &[]).await;
        assert!(world.places(VOLUME).is_empty());
        drop(hold);
        assert_rows_for(40, &judge, &[]).await;
    });
}

#[test]
#[ignore = "long"]
fn paused_stuck_and_rolled_back_updates_are_listed_until_the_next_spec() {
    judged(1, async |world, first, judge| {
        let pausing = |name, stamp| with(spec(name, stamp, 2), "UpdateConfig.FailureAction", "pause");
        let slow = |stamp| with(spec("canary2", stamp, 2), "UpdateConfig.Delay", 900_000_000_000_u64);
        for spec in [pausing("web", 1), pausing("canary", 1), spec("careful", 1, 2), spec("careful2", 1, 1), slow(1)] {
            first.deploy(&spec).await.unwrap();
        }
        wait(20).await;
        let updates = [broken(pausing("web", 2)), on("none", pausing("canary", 2)), broken(spec("careful", 2, 2))];
        for spec in updates.iter().chain(&[spec("careful2", 2, 1), slow(2)]) {
            first.deploy(spec).await.unwrap();
        }
        wait(30).await;
        let roll_back = async |name| first.roll_back(name).await.unwrap();
        // No task of this service has failed, so an operator has asked for it.
        roll_back("careful2").await;
        let listed = |judge: &Judge| {
            let rows =
                judge.status().rows.into_iter().filter(|row| (row.state, &*row.name) != (ServiceState::Short, "web"));
            Vec::from_iter(rows.map(|row| format!("{} {}", row.state.word(), row.name)))
        };
        for _ in 0..560 {
            wait(1).await;
            assert_eq!(listed(&judge), ["paused web", "rolled-back careful"]);
        }
        let late = judge_of(world, 0);
        wait(60).await;
        assert_eq!(listed(&judge), ["paused web", "stuck canary", "rolled-back careful"]);
        assert_eq!(listed(&late), ["paused web", "rolled-back careful"]);
        assert_series(&judge, r#"update_state{service="canary2",state="updating"} 1"#);
        roll_back("web").await;
        roll_back("canary").await;
        first.deploy(&spec("careful", 3, 2)).await.unwrap();
        wait(30).await;
        assert_rows(&judge, &[]);
    });
}

#[test]
#[ignore = "long"]
fn services_of_a_failed_node_are_down_and_refer_to_the_findings() {
    judged(2, async |world, first, judge| {
        for name in ["global", VOLUME] {
            first.deploy(&on("node1", spec(name, 1, 1))).await.unwrap();
        }
        wait(30).await;
        world.begin(1, Fault::PowerCut);
        wait(70).await;
        assert_rows(
            &judge,
            &["down global 0 of 1 tasks for 1 min: on node1, the node is down", "down volume 0 of 1 tasks *"],
        );
        let findings = Vec::from_iter(judge.status().rows.iter().map(|row| row.finding));
        assert_eq!(findings, [FindingCode::MembersDown, FindingCode::VolumeTrouble].map(Some));
    });
}

#[test]
fn isolated_or_unsynced_manager_and_a_worker_do_not_know() {
    judged(3, async |world, first, judge| {
        let of_worker = judge_of(world, 1);
        first.deploy(&spec("web", 1, 0)).await.unwrap();
        world.begin(0, Fault::Partition);
        wait(3).await;
        assert!(of_worker.status().unknown.unwrap().contains("worker") && of_worker.metrics().is_empty());
        assert!(judge.status().unknown.unwrap().contains("isolated") && !judge.metrics().contains("web"));
        world.have(0, Fault::Gossipd, 1).await;
        wait(3).await;
        assert!(judge.status().unknown.unwrap().contains("not synced"));
        assert_series(&judge, "known 0");
        world.end(0, Fault::Partition);
        wait(3).await;
        assert_eq!(judge.status().as_wanted, 1);
    });
}

#[test]
#[ignore = "slow"]
fn row_of_a_paused_update_names_a_removed_port_while_it_leads_to_old_tasks() {
    judged(1, async |_, first, judge| {
        let old = with(spec("web", 1, 1), "UpdateConfig.FailureAction", "pause");
        first.deploy(&old).await.unwrap();
        wait(12).await;
        let failing = with(old, "TaskTemplate.ContainerSpec.Image", LOCAL_IMAGE);
        let what = || judge.status().rows.into_iter().find(|row| row.state == ServiceState::Paused).unwrap().what;
        first.deploy(&failing).await.unwrap();
        wait(5).await;
        assert!(!what().contains("still open"), "{}", what());

        first.deploy(&with(failing, "EndpointSpec.Ports", json!([]))).await.unwrap();
        wait(5).await;
        assert!(what().contains(", and the removed port 8080/tcp is still open on its old tasks: "), "{}", what());

        first.deploy(&spec("web2", 1, 1)).await.unwrap();
        wait(5).await;
        assert!(!what().contains("still open"), "{}", what());
    });
}

#[test]
fn row_of_an_automatic_rollback_outlasts_a_refused_rollback_and_ends_with_a_deploy_of_the_good_spec() {
    judged(1, async |world, first, judge| {
        first.deploy(&spec("careful", 1, 1)).await.unwrap();
        wait(3).await;
        first.deploy(&broken(spec("careful", 2, 1))).await.unwrap();
        wait(5).await;
        first.roll_back("careful").await.unwrap_err();
        let late = judge_of(world, 0);
        wait(3).await;
        for judge in [&judge, &late] {
            assert_rows(judge, &["rolled-back careful its update was rolled back *: task: non-zero exit (1)"]);
        }
        first.deploy(&spec("careful", 1, 1)).await.unwrap();
        wait(3).await;
        assert_rows(&judge, &[]);
        assert_series(&judge, r#"update_state{service="careful",state="none"} 1"#);
    });
}

#[test]
#[ignore = "long"]
fn service_whose_ports_stay_closed_is_down_until_a_port_opens_unless_it_has_a_udp_port() {
    judged(1, async |world, first, _| {
        world.lock().machines[0].dockerd.has_closed_ports = true;
        let ports = json!([{ "PublishedPort": 53, "TargetPort": 53 }, { "PublishedPort": 53, "TargetPort": 53, "Protocol": "udp" }]);
        first.deploy(&spec("web", 1, 2)).await.unwrap();
        first.deploy(&with(spec("web2", 1, 1), "EndpointSpec.Ports", ports)).await.unwrap();
        wait(15).await;
        // The next process of the agent goes on probing.
        world.have(0, Fault::Agent, 0).await;
        let judge = judge_of(world, 0);
        wait(70).await;
        let reason =
            "no published port accepts connections; the program has to listen on the target port, on all addresses";
        assert_rows(&judge, &[&format!("down web 0 of 2 tasks for 1 min: on node0, {reason}")]);
        assert!(world.lock().tables(0).tasks().iter().all(|task| task.is_enabled), "they get traffic");
        world.lock().machines[0].dockerd.has_closed_ports = false;
        wait(16).await;
        assert_eq!((judge.status().as_wanted, world.starts()), (2, 3));
    });
}

#[test]
#[ignore = "long"]
fn global_service_with_a_port_is_listed_while_no_node_meets_its_constraints() {
    judged(2, async |world, first, judge| {
        let label = |node| {
            world.change_members(|machine, member| {
                member.hostname =
                    Some(if Some(machine) == node { "edge".to_owned() } else { format!("node{machine}") });
            });
        };
        let edge = with(on("edge", spec("global", 1, 0)), "EndpointSpec", spec("web", 1, 0)["EndpointSpec"].take());
        label(Some(1));
        first.deploy(&edge).await.unwrap();
        wait(15).await;
        label(None);
        assert_rows_for(55, &judge, &[]).await;
        wait(15).await;
        let row = "down global 0 of 0 tasks for 1 min: no suitable node: *is not met on 2 nodes";
        assert_rows(&judge, &[row]);
        label(Some(0));
        wait(5).await;
        assert_rows(&judge, &[]);
        label(None);
        wait(75).await;
        assert_rows(&judge, &[row]);
        first.remove("global").await.unwrap();
        wait(3).await;
        assert_rows(&judge, &[]);
    });
}

fn summary(judge: &Judge, name: &str) -> ContainerService {
    judge.report().containers.unwrap().into_iter().find(|service| service.name == name).unwrap()
}

/// Lets the tasks on the first machine run for so many seconds, and ends them with this exit code.
async fn end_after(world: &Shared, service: &str, seconds: u64, exit_code: i64) {
    assert!(world.within(120, |world| world.places(service).contains(&0)).await);
    wait(seconds).await;
    world.lock().machines[0].dockerd.end(exit_code, |_| true);
    wait(3).await;
}

#[test]
#[ignore = "long"]
fn third_early_failure_is_a_crash_loop_until_a_task_has_been_up_for_a_minute() {
    judged(1, async |world, first, judge| {
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        wait(3).await;
        // The run of 65 s starts the count again.
        for seconds in [15, 15, 65, 15, 50, 15] {
            assert_eq!(summary(&judge, "web").crash_loop, None);
            end_after(world, "web", seconds, 1).await;
        }
        let web = summary(&judge, "web");
        assert_eq!((web.state, web.is_stable), (ContainerState::Short, false));
        let crash_loop = web.crash_loop.unwrap();
        assert!(crash_loop.what.ends_with("each within a minute of its start: exit code 1"), "{crash_loop:?}");
        assert!((65..120).contains(&crash_loop.for_s), "{crash_loop:?}");
        assert_series(&judge, r#"crash_loop{service="web"} 1"#);

        // Neither a longer run nor a deploy proves anything, and a new judge does not take the service for stable.
        end_after(world, "web", 50, 1).await;
        first.deploy(&spec("web", 2, 1)).await.unwrap();
        let late = judge_of(world, 0);
        for _ in 0..55 {
            wait(1).await;
            assert!(summary(&judge, "web").crash_loop.is_some() && !summary(&late, "web").is_stable);
        }
        wait(20).await;
        for judge in [&judge, &late] {
            assert!(summary(judge, "web").is_stable && summary(judge, "web").crash_loop.is_none());
            assert!(!judge.metrics().contains("crash_loop{"));
        }
        end_after(world, "web", 0, 1).await;
        assert_eq!(summary(&judge, "web").crash_loop, None);
    });
}

#[test]
#[ignore = "long"]
fn crash_loop_clears_when_the_service_is_scaled_to_0_exempted_or_removed() {
    judged(1, async |world, first, judge| {
        for name in ["canary1", "canary2", "canary3"] {
            first.deploy(&spec(name, 1, 1)).await.unwrap();
        }
        for _ in 0..3 {
            end_after(world, "canary1", 15, 1).await;
        }
        let looping = || {
            let all = judge.report().containers.unwrap();
            Vec::from_iter(all.iter().map(|service| service.crash_loop.is_some()))
        };
        assert_eq!(looping(), [true; 3]);
        first.scale("canary1", 0).await.unwrap();
        first.deploy(&with(spec("canary2", 1, 1), "Labels", json!({ "gossipd.monitor": "false" }))).await.unwrap();
        first.remove("canary3").await.unwrap();
        wait(3).await;
        assert_eq!(looping(), [false; 2]);
    });
}

#[test]
#[ignore = "long"]
fn exit_with_0_is_a_crash_loop_only_for_a_server_and_a_replica_on_a_dead_node_does_not_hide_it() {
    judged(2, async |world, first, judge| {
        first.deploy(&on("node0", spec("canary", 1, 1))).await.unwrap();
        let server = with(spec("global", 1, 0), "EndpointSpec", spec("web", 1, 0)["EndpointSpec"].take());
        first.deploy(&server).await.unwrap();
        wait(5).await;
        world.begin(1, Fault::PowerCut);
        for _ in 0..5 {
            end_after(world, "global", 15, 0).await;
        }
        assert!(summary(&judge, "global").crash_loop.is_some());
        assert!(summary(&judge, "canary").crash_loop.is_none() && summary(&judge, "canary").is_stable);
    });
}

#[test]
#[ignore = "long"]
fn crashes_beside_a_sound_replica_or_in_the_first_seconds_of_a_deploy_are_no_crash_loop() {
    judged(2, async |world, first, judge| {
        first.deploy(&on("node0", spec("canary", 1, 1))).await.unwrap();
        for _ in 0..3 {
            end_after(world, "canary", 1, 1).await;
        }
        assert_eq!(summary(&judge, "canary").crash_loop, None);

        first.deploy(&spec("global", 1, 0)).await.unwrap();
        for _ in 0..5 {
            end_after(world, "global", 12, 1).await;
            assert_eq!(summary(&judge, "global").crash_loop, None);
        }
        assert_eq!(summary(&judge, "global").state, ContainerState::Short);
    });
}

#[test]
#[ignore = "long"]
fn slot_that_no_live_node_can_take_waits_at_once_and_its_state_keeps_the_minute() {
    judged(3, async |world, first, judge| {
        first.deploy(&on("node1", spec(VOLUME, 1, 1))).await.unwrap();
        wait(15).await;
        let exempt = with(on("node1", spec("canary2", 1, 1)), "Labels", json!({ "gossipd.monitor": "false" }));
        let spread = with(spec("canary3", 1, 3), "TaskTemplate.Placement.MaxReplicas", 1);
        let nowhere = on("none", spec("canary4", 1, 1));
        // Only its volume binds the first service now.
        for spec in [spec(VOLUME, 1, 1), on("node1", spec("canary", 1, 1)), exempt, spread, nowhere] {
            first.deploy(&spec).await.unwrap();
        }
        first.deploy(&spec("global", 1, 0)).await.unwrap();
        first.deploy(&spec("web", 1, 3)).await.unwrap();
        wait(70).await;
        let waiting = || {
            let all = judge.report().containers.unwrap().into_iter();
            Vec::from_iter(all.filter_map(|service| Some(format!("{} {}", service.name, service.waiting?.is_outage))))
        };
        assert_eq!((waiting().len(), judge.status().as_wanted), (0, 5));

        world.begin(1, Fault::PowerCut);
        wait(10).await;
        let expected = ["canary true", "canary3 false", "global false", "volume true"];
        assert_eq!(waiting(), expected);
        assert_eq!(judge.status().as_wanted, 1);
        let what = summary(&judge, VOLUME).waiting.unwrap().what;
        assert!(
            what.starts_with("0 of 1 tasks for ") && what.ends_with("1 task waits for node1, which is down"),
            "{what}"
        );
        assert_series(&judge, r#"state{service="volume",state="as-wanted"} 1"#);
        assert!(judge.status().rows.iter().all(|row| row.name == "canary4"));

        wait(60).await;
        assert_eq!(waiting(), expected);
        assert_eq!(summary(&judge, VOLUME).state, ContainerState::Down);
        world.end(1, Fault::PowerCut);
        wait(40).await;
        assert_eq!((waiting().len(), judge.status().as_wanted), (0, 5));
    });
}
