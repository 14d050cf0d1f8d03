//! Stories about an engine that is late with the list of its volumes, as each engine with a dead volume plugin is.

use std::time::Duration;

use super::Shared;
use super::advice::command_in;
use super::life::Fault;
use super::operator::{VOLUME, spec};
use super::story::{tell, wait};

/// What a slot says while it waits.
const WAITS: &str = "waits up to 60 s for node1, which may have volume volume";
/// What the node says.
const IS_LATE: &str = "late with the list of its volumes";

/// Gives node1 so many tasks that a new task would start on node0, and then a dead plugin.
async fn slow_down(world: &Shared) {
    let mut busy = spec("canary", 1, 3);
    busy["TaskTemplate"]["Placement"] = serde_json::json!({ "Constraints": ["node.hostname==node1"] });
    world.operator(0).unwrap().deploy(&busy).await.unwrap();
    wait(3).await;
    world.lock().machines[1].dockerd.list_delay = Duration::from_secs(15);
}

fn restore(world: &Shared) {
    world.lock().write_by_hand(1, VOLUME, ["row".to_owned()]);
}

#[test]
#[ignore = "slow"]
fn new_database_waits_for_a_late_list_and_starts_on_the_restored_volume() {
    for moment in ["at rest", "during a list", "without the agent"] {
        tell([2, 1], async |world, first| {
            slow_down(world).await;
            if moment == "during a list" {
                world.lock().write_by_hand(1, "other", []);
                wait(1).await;
            }
            if moment == "without the agent" {
                world.begin(1, Fault::Agent);
                restore(world);
                world.end(1, Fault::Agent);
                wait(2).await;
            } else {
                restore(world);
            }
            first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
            wait(5).await;
            let tasks = first.ps(VOLUME).await;
            assert!(tasks.len() == 1 && tasks[0].starts_with(&format!("pending: {WAITS}")), "{moment}: {tasks:?}");
            assert!(world.finding_with(0, WAITS).is_some(), "{moment}");
            assert_eq!(world.place(VOLUME).await, 1, "{moment}");
        });
    }
}

#[test]
fn late_list_holds_up_no_other_volume_and_is_a_finding_until_the_repair() {
    tell([2, 1], async |world, first| {
        slow_down(world).await;
        world.lock().write_by_hand(1, "other", []);
        first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
        assert!(world.within(3, |world| world.places(VOLUME) == [0]).await);
        wait(40).await;
        assert!(world.finding_with(1, IS_LATE).unwrap().1.contains("plugin"));

        world.lock().machines[1].dockerd.list_delay = Duration::ZERO;
        assert!(world.within(80, |world| world.finding_with(1, IS_LATE).is_none()).await);
    });
}

#[test]
#[ignore = "slow"]
fn wait_for_a_list_that_never_comes_ends_after_a_minute_or_by_the_command_of_its_finding() {
    for chooses in [false, true] {
        tell([2, 1], async |world, first| {
            slow_down(world).await;
            world.lock().machines[1].dockerd.has_broken_plugin = true;
            restore(world);
            first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
            wait(5).await;
            if chooses {
                let (_, remedy) = world.finding_with(0, WAITS).unwrap();
                world.lock().write_by_hand(0, VOLUME, []);
                let command = command_in(&remedy, "use").unwrap().replace("NODE", "node0");
                world.run_command(0, &command).await.unwrap();
            } else {
                // Further events do not prolong the wait.
                for _ in 0..5 {
                    restore(world);
                    wait(10).await;
                }
                assert_eq!(world.places(VOLUME), [0; 0]);
            }
            assert!(world.within(10, |world| world.places(VOLUME) == [0]).await, "{chooses}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn new_database_starts_on_the_empty_volume_that_was_filled_a_moment_ago() {
    for (filled, list_delay_s) in [(0, 0), (1, 0), (2, 0), (1, 15), (2, 15)] {
        tell([3, 1], async |world, first| {
            (0..3).for_each(|machine| world.lock().write_by_hand(machine, VOLUME, []));
            wait(5).await;
            world.lock().machines[filled].dockerd.list_delay = Duration::from_secs(list_delay_s);
            wait(3).await;
            // The engine has no event for `tar` or `rsync` on the host.
            world.lock().disk_of(filled).write(VOLUME, ["row".to_owned()]);
            first.deploy(&spec(VOLUME, 1, 1)).await.unwrap();
            assert_eq!(world.place(VOLUME).await, filled);
        });
    }
}
