//! How often the agents wake, and what they plan then.

use super::operator::spec;
use super::story::{tell, wait};
use super::{Shared, assert_found};
use crate::model::mutants::Mutant;
use crate::tasks::runner::audit::{PASSES, PLANS};

impl Shared {
    async fn rest_with_services(&self) {
        self.calm().await;
        for name in ["canary1", "canary2", "volume"] {
            self.operator(0).unwrap().deploy(&spec(name, 1, 1)).await.unwrap();
        }
        wait(20).await;
        PASSES.take();
        PLANS.take();
    }
}

#[test]
fn agents_at_rest_plan_nothing_and_wake_only_for_their_polls() {
    tell([3, 1], async |world, _| {
        world.rest_with_services().await;
        wait(20).await;
        assert_eq!(PLANS.take(), [].into());
        // Each poll has a pass, and so has the list that it asks for. Lists of volumes are rare.
        assert!((3 * 20..=3 * (2 * 20 + 3)).contains(&PASSES.get()), "{} passes", PASSES.get());
    });
}

#[test]
fn restart_of_a_task_plans_no_other_service() {
    tell([3, 1], async |world, first| {
        world.rest_with_services().await;
        let starts = world.starts();
        world.crash(world.place("canary1").await, "canary1");
        wait(15).await;
        assert_eq!(world.starts(), starts + 1);
        assert_eq!(Vec::from_iter(PLANS.take().into_keys()), [first.inspect("canary1").await["ID"].as_str().unwrap()]);
    });
}

#[test]
#[ignore = "slow"]
fn audit_finds_a_missed_deadline_and_a_missed_change() {
    for mutant in [Mutant::ForgetsDeadlines, Mutant::KeepsOldPlans] {
        assert_found(mutant, "missed wake-up", 1, async |world| {
            world.rest_with_services().await;
            world.crash(world.place("canary1").await, "canary1");
            wait(15).await;
        });
    }
}

#[test]
fn write_of_a_service_without_data_plans_no_other_service() {
    tell([3, 1], async |world, first| {
        world.rest_with_services().await;
        first.deploy(&spec("canary3", 1, 1)).await.unwrap();
        first.deploy(&spec("canary3", 2, 1)).await.unwrap();
        let written = first.inspect("canary3").await;
        wait(2).await;
        first.api.writes.remove("canary3").await.unwrap();
        wait(10).await;
        assert_eq!(Vec::from_iter(PLANS.take().into_keys()), [written["ID"].as_str().unwrap()]);
    });
}
