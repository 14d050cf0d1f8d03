//! `--task-history-limit`: how many ended tasks stay, and that no decision depends on the others.

use serde_json::{Value, json};

use super::Shared;
use super::life::Fault;
use super::operator::spec;
use super::spread::unbalanced;
use super::story::{tell, wait};
use crate::model::mutants::{MUTANT, Mutant};

impl Shared {
    fn fail_programs(&self, fails: bool) {
        for machine in &mut self.lock().machines {
            machine.dockerd.fails_programs = fails;
        }
    }

    /// Agents forget all that neither a record nor their disk has.
    async fn restart_all_agents(&self) {
        let machines = self.lock().all();
        for machine in machines {
            self.begin(machine, Fault::Agent);
            self.end(machine, Fault::Agent);
        }
        wait(40).await;
    }
}

fn quick(replicas: usize, attempts: Option<u32>) -> Value {
    let mut service = unbalanced("canary", replicas);
    service["TaskTemplate"]["RestartPolicy"] = json!({ "Delay": 1_000_000_000, "MaxAttempts": attempts });
    service
}

#[test]
#[ignore = "long"]
fn crash_loop_leaves_the_limit_of_each_slot() {
    for limit in [5, 2] {
        tell([5, 1], async |world, first| {
            first.set_history_limit(limit).await;
            world.fail_programs(true);
            first.deploy(&quick(2, None)).await.unwrap();
            assert!(world.within(300, |world| world.starts() > 30).await);
            world.fail_programs(false);
            wait(15).await;

            let kept: usize = world.lock().machines.iter().map(|machine| machine.dockerd.programs.len()).sum();
            assert_eq!(first.ps("canary").await.len(), kept);
            assert_eq!(kept, 2 * limit);
        });
    }
}

#[test]
#[ignore = "long"]
fn attempts_and_finished_runs_are_the_same_with_each_limit() {
    for limit in [0, 1, 5] {
        for (service, fails, starts) in
            [(quick(2, Some(3)), true, 8), (spec("once", 1, 2), true, 2), (spec("job", 1, 2), false, 3)]
        {
            tell([4, 1], async |world, first| {
                first.set_history_limit(limit).await;
                world.fail_programs(fails);
                first.deploy(&service).await.unwrap();
                wait(60).await;
                world.restart_all_agents().await;
                assert_eq!(world.starts(), starts, "limit {limit}: {service}");
            });
        }
    }
}

#[test]
#[ignore = "long"]
fn paused_update_stays_paused_with_each_limit_while_its_slot_crashes_again() {
    for (limit, mutant) in [(0, None), (1, None), (5, None), (1, Some(Mutant::HistoryDropsFacts))] {
        MUTANT.set(mutant);
        tell([3, 1], async |world, first| {
            first.set_history_limit(limit).await;
            let mut service = quick(3, None);
            service["UpdateConfig"] = json!({ "Monitor": 5_000_000_000_u64, "Order": "stop-first" });
            first.deploy(&service).await.unwrap();
            world.calm().await;
            service["TaskTemplate"]["ContainerSpec"]["Image"] = "life:2".into();
            first.deploy(&service).await.unwrap();
            let updated = |world: &Shared| {
                let world = world.lock();
                let new = world.programs("canary").filter(|(_, program)| program.spec.image == "life:2");
                Vec::from_iter(new.map(|(machine, _)| machine))
            };

            // Only the first crash is within the monitor time.
            for _ in 0..7 {
                assert!(world.within(20, |world| !updated(world).is_empty()).await);
                let machine = updated(world)[0];
                world.lock().machines[machine].dockerd.end(1, |program| program.spec.image == "life:2");
                wait(10).await;
            }
            world.restart_all_agents().await;
            let is_paused = world.operator(0).unwrap().inspect("canary").await["UpdateStatus"]["State"] == "paused";
            assert_eq!(is_paused && updated(world).len() == 1, mutant.is_none(), "limit {limit}");
        });
    }
}
