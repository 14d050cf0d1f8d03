//! How many tasks each node gets. No service here is rebalanced, as that would hide a bad placement.

use gossipd::record::Availability;
use serde_json::{Value, json};

use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};
use super::{Shape, Shared, assert_found, assert_lives, run};
use crate::model::mutants::Mutant;

const DRAIN: Fault = Fault::Availability(Availability::Drain);
const SERVICES: [&str; 4] = ["canary1", "canary2", "canary3", "canary4"];

pub(super) fn unbalanced(name: &str, count: usize) -> Value {
    let mut service = spec(name, 1, count);
    service["Labels"] = json!({ "gossipd.rebalance": "false" });
    service
}

impl Shared {
    /// The running containers of these services on each machine.
    fn spread(&self, services: &[&str]) -> Vec<usize> {
        let places: Vec<_> = services.iter().flat_map(|service| self.places(service)).collect();
        self.lock().all().map(|machine| places.iter().filter(|place| **place == machine).count()).collect()
    }

    /// Rule 12 for one service. A machine that has got a task has at most one more than any other active machine.
    fn check_spread(&self, service: &str, before: &[usize], drained: Option<usize>) {
        let now = self.spread(&[service]);
        let least = (0..now.len()).filter(|machine| Some(*machine) != drained).map(|machine| now[machine]).min();
        if now.iter().zip(before).any(|(now, before)| now > before && Some(now - 1) > least) {
            self.lock().report(format!("uneven: {service} had {before:?}, and has {now:?}"));
        }
    }

    /// Crashes, scales and drains, each with time to settle.
    async fn live_with_crashes(&self, steps: u32) {
        let (operator, machines) = (self.operator(0).unwrap(), self.lock().machines.len());
        let (mut counts, mut drained) = ([0; SERVICES.len()], None);
        self.calm().await;
        for _ in 0..steps {
            let [kind, n, machine, more] = [5, SERVICES.len(), machines, 4].map(|below| self.lock().below(below));
            let before = SERVICES.map(|service| self.spread(&[service]));
            match (kind, drained) {
                // After a minute, a crash is the first in a row again.
                (0 | 1, _) => {
                    self.crash(machine, SERVICES[n]);
                    wait(65).await;
                }
                (2, Some(machine)) => {
                    self.end(machine, DRAIN);
                    drained = None;
                }
                (2, None) => {
                    self.begin(machine, DRAIN);
                    drained = Some(machine);
                }
                _ => {
                    counts[n] += more + 1;
                    operator.deploy(&unbalanced(SERVICES[n], counts[n])).await.unwrap();
                }
            }
            wait(3).await;
            self.calm().await;
            SERVICES.iter().zip(&before).for_each(|(service, before)| self.check_spread(service, before, drained));
        }
    }
}

#[test]
#[ignore = "long"]
fn lives_with_crashes_keep_the_tasks_spread_after_each_step() {
    assert_lives((1..9, 20), |seed, steps| {
        let shape = Shape { machines: 2 + (seed % 6) as usize, managers: 1 };
        run(seed, shape, async |world| world.live_with_crashes(steps).await)
    });
    assert_found(Mutant::FailuresOutrankSpread, "uneven", 1, async |world| world.live_with_crashes(20).await);
}

#[test]
fn service_that_has_crashed_on_two_nodes_scales_evenly() {
    tell([3, 1], async |world, first| {
        first.deploy(&unbalanced("canary", 3)).await.unwrap();
        world.calm().await;
        (0..2).for_each(|machine| world.crash(machine, "canary"));
        wait(8).await;
        first.scale("canary", 9).await.unwrap();
        world.calm().await;
        assert_eq!(world.spread(&["canary"]), [3, 3, 3]);
    });
}

#[test]
#[ignore = "slow"]
fn single_replicas_of_a_drained_node_go_to_all_other_nodes() {
    tell([3, 1], async |world, first| {
        let names = Vec::from_iter((0..12).map(|n| format!("canary{n}")));
        for name in &names {
            first.deploy(&unbalanced(name, 1)).await.unwrap();
            world.place(name).await;
        }
        let names = Vec::from_iter(names.iter().map(String::as_str));
        // With two tasks more on the second machine, each service alone would choose the third.
        world.begin(0, Fault::Availability(Availability::Pause));
        world.begin(2, Fault::Availability(Availability::Pause));
        first.deploy(&unbalanced("canary", 2)).await.unwrap();
        world.calm().await;
        world.end(2, DRAIN);
        world.begin(0, DRAIN);
        wait(5).await;
        assert_eq!((world.spread(&names), world.spread(&["canary"])), (vec![0, 5, 7], vec![0, 2, 0]));
    });
}

#[test]
#[ignore = "long"]
fn slots_find_the_only_node_on_which_they_run_with_any_history_limit() {
    for (replicas, limit, attempts, starts) in
        [(1, 1, None, false), (3, 1, None, true), (3, 5, None, false), (1, 5, Some(4), true)]
    {
        tell([5, 1], async |world, first| {
            first.set_history_limit(limit).await;
            for machine in 0..4 {
                let engine = &mut world.lock().machines[machine].dockerd;
                (engine.fails_programs, engine.is_full) = (starts, !starts);
            }
            let mut service = unbalanced("canary", replicas);
            service["TaskTemplate"]["RestartPolicy"] = json!({ "Delay": 1_000_000_000, "MaxAttempts": attempts });
            first.deploy(&service).await.unwrap();
            let is_found = |world: &Shared| world.places("canary") == vec![4; replicas];
            assert!(world.within(300, is_found).await, "{replicas} replicas, limit {limit}, {attempts:?}, {starts}");
        });
    }
}
