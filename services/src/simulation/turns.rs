//! Stories about nodes that cannot act, and about the nodes that are left. The agents of the other nodes take over when a node misses its turn.

use std::time::Duration;

use serde_json::{Value, json};

use super::Shared;
use super::engine::BROKEN_IMAGE;
use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};

fn on(machine: usize, mut spec: Value) -> Value {
    spec["TaskTemplate"]["Placement"] = json!({ "Constraints": [format!("node.hostname==node{machine}")] });
    spec
}

/// The containers of a service with this stamp, on the first two machines.
fn healthy(world: &Shared, service: &str, stamp: u32) -> usize {
    world
        .lock()
        .programs(service)
        .filter(|(machine, program)| *machine < 2 && program.spec.image == format!("life:{stamp}"))
        .count()
}

#[test]
#[ignore = "slow"]
fn node_that_does_not_claim_is_passed_over_until_it_claims_again() {
    tell([3, 1], async |world, first| {
        world.begin(2, Fault::Deaf);
        first.deploy(&spec("canary", 1, 3)).await.unwrap();
        assert!(world.within(6, |world| healthy(world, "canary", 1) == 3).await);
        first.deploy(&spec("canary2", 1, 3)).await.unwrap();
        assert!(world.within(1, |world| healthy(world, "canary2", 1) == 3).await);
        world.end(2, Fault::Deaf);
        first.deploy(&on(2, spec("canary3", 1, 1))).await.unwrap();
        assert!(world.within(20, |world| world.places("canary") == [0, 1, 2]).await);
    });
}

#[test]
#[ignore = "long"]
fn update_goes_on_beside_a_node_that_does_not_act() {
    for (fault, count, wanted) in
        [(Fault::Deaf, 3, 3), (Fault::Deaf, 0, 2), (Fault::FullDisk, 3, 3), (Fault::FullDisk, 0, 2)]
    {
        for sick in [0, 1] {
            tell([3, 3], async |world, _| {
                let last = world.operator(2).unwrap();
                last.deploy(&spec("careful", 1, count)).await.unwrap();
                world.calm().await;
                world.begin(sick, fault);
                last.deploy(&spec("careful", 2, count)).await.unwrap();
                let new = |world: &Shared| {
                    world.lock().programs("careful").filter(|(_, program)| program.spec.image == "life:2").count()
                };
                assert!(world.within(45, |world| new(world) == wanted).await, "{fault:?} {count}");
                world.end(sick, fault);
                world.calm().await;
            });
        }
    }
}

#[test]
#[ignore = "long"]
fn ended_task_of_a_node_that_cannot_store_is_replaced_unless_it_has_data() {
    tell([3, 1], async |world, first| {
        first.deploy(&spec("canary", 1, 3)).await.unwrap();
        first.deploy(&on(2, spec("folder", 1, 1))).await.unwrap();
        world.calm().await;
        first.deploy(&spec("folder", 1, 1)).await.unwrap();
        world.calm().await;
        world.begin(2, Fault::FullDisk);
        ["canary", "folder"].into_iter().for_each(|service| world.crash(2, service));
        first.deploy(&spec("canary2", 1, 3)).await.unwrap();
        assert!(world.within(2, |world| healthy(world, "canary2", 1) == 3).await);
        assert!(world.within(15, |world| healthy(world, "canary", 1) == 3).await);
        wait(30).await;
        assert_eq!(world.places("folder"), [0; 0]);
        let (_, remedy) = world.finding_with(0, "node2").unwrap();
        assert!(remedy.contains("make room"), "{remedy}");
        world.end(2, Fault::FullDisk);
        world.calm().await;
    });
}

#[test]
#[ignore = "long"]
fn members_that_have_failed_one_by_one_do_not_count_after_restarts_of_gossipd() {
    tell([7, 1], async |world, first| {
        for machine in 3..7 {
            world.begin(machine, Fault::PowerCut);
            wait(12).await;
        }
        wait(60).await;
        (0..3).for_each(|machine| world.begin(machine, Fault::PowerCut));
        (0..3).for_each(|machine| world.end(machine, Fault::PowerCut));
        drop(first);
        wait(3).await;
        world.operator(0).unwrap().deploy(&on(2, spec("canary", 1, 1))).await.unwrap();
        assert_eq!(world.place("canary").await, 2);
    });
}

/// Which of these services run: without data; with a copy on the survivor; with a shared folder.
fn running(world: &Shared) -> [usize; 3] {
    ["canary", "volume", "folder"].map(|service| world.places(service).len())
}

#[test]
#[ignore = "long"]
fn survivor_of_two_starts_what_is_safe_after_its_reboot_and_the_rest_after_node_rm() {
    for (managers, early, late) in [(1, [2, 1, 0], [2, 1, 0]), (2, [0, 0, 0], [2, 0, 0])] {
        tell([2, managers], async |world, first| {
            for service in [spec("canary", 1, 2), on(0, spec("volume", 1, 1)), spec("folder", 1, 1)] {
                first.deploy(&service).await.unwrap();
            }
            world.calm().await;
            world.begin(1, Fault::PowerCut);
            first.deploy(&spec("once", 1, 1)).await.unwrap();
            first.deploy(&spec("job", 1, 3)).await.unwrap();
            world.have(0, Fault::PowerCut, 1).await;
            let starts = world.starts() as usize;
            wait(10).await;
            assert_eq!(running(world), early);
            wait(60).await;
            assert_eq!((running(world), world.starts() as usize - starts), (late, late.iter().sum()));
            let waiting = world.operator(0).unwrap().ps("folder").await;
            assert!(waiting.iter().any(|task| task.starts_with("pending: waits for node1")), "{waiting:?}");
            let (_, remedy) = world.finding_with(0, "wait for node1").unwrap();
            assert!(remedy.contains("gossipctl node rm node1"), "{remedy}");
            world.destroy(1);
            assert!(
                world.within(40, |world| running(world) == [2, 1, 1] && world.finding_with(0, "node1").is_none()).await
            );
        });
    }
}

#[test]
#[ignore = "long"]
fn node_that_boots_cut_off_from_two_others_starts_nothing() {
    tell([3, 1], async |world, first| {
        first.deploy(&spec("canary", 1, 3)).await.unwrap();
        world.calm().await;
        world.begin(2, Fault::PowerCut);
        wait(80).await;
        world.begin(0, Fault::Partition);
        world.have(0, Fault::PowerCut, 1).await;
        wait(100).await;
        assert!(!world.places("canary").contains(&0));
    });
}

#[test]
#[ignore = "long"]
fn slot_that_is_pending_for_a_minute_without_a_reason_is_a_finding_until_its_node_acts() {
    for service in [on(1, spec("canary", 1, 1)), on(1, spec("global", 1, 1))] {
        tell([2, 1], async |world, first| {
            world.begin(1, Fault::Deaf);
            first.deploy(&service).await.unwrap();
            wait(40).await;
            assert_eq!(world.finding_with(0, ""), None);
            wait(35).await;
            let (_, remedy) = world.finding_with(0, "for a minute").unwrap();
            assert!(
                remedy.contains("on node1") && remedy.contains("systemctl restart gossipd gossipd-services"),
                "{remedy}"
            );
            world.end(1, Fault::Deaf);
            assert!(world.within(15, |world| world.starts() == 1 && world.finding_with(0, "").is_none()).await);
        });
    }
}

/// A task on one machine that fails at once, and starts again after 70 s.
fn periodic(machine: usize) -> Value {
    let mut spec = on(machine, spec("canary", 1, 1));
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
    spec["TaskTemplate"]["RestartPolicy"] = json!({ "Delay": 70_000_000_000_u64 });
    spec
}

#[test]
#[ignore = "long"]
fn restart_of_an_agent_does_not_begin_the_delay_of_its_task_anew_whatever_its_clock_is() {
    for (fault, ahead_ms) in [(Fault::Agent, 0), (Fault::PowerCut, 0), (Fault::Agent, 600_000)] {
        tell([3, 1], async |world, first| {
            world.lock().machines[1].gossipd.clock_ahead_ms = ahead_ms;
            first.deploy(&periodic(1)).await.unwrap();
            wait(50).await;
            world.have(1, fault, 1).await;
            wait(17).await;
            assert_eq!(world.starts(), 1, "{fault:?} {ahead_ms}");
            wait(6).await;
            assert_eq!(world.starts(), 2, "{fault:?} {ahead_ms}");
        });
    }
}

#[test]
#[ignore = "long"]
fn node_that_is_late_for_one_service_keeps_its_place_in_the_update_of_another() {
    for count in [0, 3] {
        tell([3, 3], async |world, _| {
            let last = world.operator(2).unwrap();
            let careful = |stamp| {
                let mut spec = spec("careful", stamp, count);
                spec["UpdateConfig"]["Order"] = "stop-first".into();
                spec
            };
            last.deploy(&careful(1)).await.unwrap();
            wait(2).await;
            world.lock().machines[0].gossipd.clock_ahead_ms = 600_000;
            last.deploy(&periodic(0)).await.unwrap();
            wait(60).await;
            // Its clock is set back, so its next agent cannot tell that the delay is nearly over.
            world.lock().machines[0].gossipd.clock_ahead_ms = 0;
            world.have(0, Fault::Agent, 1).await;
            wait(20).await;
            let starts = world.starts();
            world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.warm_up = Duration::from_secs(3));

            last.deploy(&careful(2)).await.unwrap();
            let serving = |world: &Shared| world.lock().programs("careful").filter(|(_, one)| one.is_warm()).count();
            assert!(!world.within(20, |world| serving(world) < 2).await, "{count}");
            assert_eq!((world.places("careful"), world.starts()), (vec![0, 1, 2], starts + 3), "{count}");
        });
    }
}
