//! Stories about nodes that are silent, and not down yet.

use std::time::Duration;

use tokio::time::sleep;

use super::life::Fault;
use super::story::wait;
use super::trial::{assert_fails_with, trial};
use crate::model::mutants::Mutant;

#[test]
fn machine_that_is_silent_for_three_seconds_keeps_its_task() {
    for machines in [2, 3] {
        trial(1, [machines; 2], "web", async |mut web| {
            web.spec["UpdateConfig"]["Order"] = "start-first".into();
            web.start(1).await;
            let place = web.place();
            web.world.have(place, Fault::Partition, 3).await;
            wait(8).await;
            assert_eq!((web.place(), web.starts()), (place, 0));
        });
    }
}

#[test]
#[ignore = "slow"]
fn task_leaves_a_silent_machine_when_it_is_down_and_a_machine_without_gossipd_at_once() {
    // The third seed has the profile `lan`.
    for (seed, fault, is_early) in [(1, Fault::PowerCut, false), (1, Fault::Gossipd, true), (3, Fault::PowerCut, true)]
    {
        trial(seed, [3, 3], "web", async |mut web| {
            web.spec["UpdateConfig"]["Order"] = "start-first".into();
            web.start(1).await;
            web.world.begin(web.place(), fault);
            wait(3).await;
            assert_eq!(web.starts(), u32::from(is_early), "{seed}, {fault:?}");
            wait(3).await;
            assert_eq!(web.starts(), 1, "{seed}, {fault:?}");
        });
    }
}

/// The tasks of two machines crash while the other three machines are suspect to them.
fn crash_in_minority(seed: u64) {
    trial(seed, [5, 5], "web", async |mut web| {
        let elsewhere = Vec::from_iter((2..5).map(|machine| format!("node.hostname!=node{machine}")));
        web.spec["TaskTemplate"]["Placement"]["Constraints"] = elsewhere.into();
        web.start(2).await;
        web.world.split(0..2);
        sleep(Duration::from_millis(500)).await;
        (0..2).for_each(|machine| web.world.crash(machine, web.name));
        wait(8).await;
        assert_eq!(web.load(0..2), 0, "tasks in the minority");
        web.world.heal();
        wait(5).await;
        web.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn minority_starts_no_task_while_the_other_side_is_only_suspect() {
    crash_in_minority(1);
    assert_fails_with(Mutant::CountsSuspects, "tasks in the minority", crash_in_minority);
}
