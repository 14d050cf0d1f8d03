//! Rule 14, and stories about services with one replica and no data.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::record::Availability;
use serde_json::json;
use tokio::time::Instant;

use super::engine::Condition;
use super::life::Fault;
use super::story::wait;
use super::trial::{BROKEN, DRAIN, Trial, assert_fails_with, trial};
use super::{Machine, Shared, World};
use crate::docker_api::http::Request;
use crate::model::mutants::Mutant;
use crate::model::protocol::AGENT_NUMBER;

/// How long all machines have to be well until a second task has been noticed and stopped.
const NOTICE: Duration = Duration::from_secs(6);

impl World {
    /// Rule 14.
    pub(super) fn second_task_of_singleton(&mut self) -> Option<String> {
        let is_well = |Machine { gossipd, dockerd, agent, is_cut_off, side, .. }: &Machine| {
            let is_heard = gossipd.is_running && !gossipd.is_full && !gossipd.is_slow && !is_cut_off && *side == 0;
            is_heard && agent.is_some() && dockerd.condition == Condition::Works
        };
        if !self.machines.iter().all(is_well) {
            self.well_since = Instant::now();
        }
        if self.well_since.elapsed() < NOTICE {
            return None;
        }

        let running = self.machines.iter().flat_map(|machine| machine.dockerd.running());
        let mut slots = BTreeMap::new();
        running.filter(|program| program.spec.runs_alone() && program.spec.is_updated_alone(true)).find_map(|program| {
            let (service, _, slot) = program.run();
            let other = slots.insert((service, slot), &program.name)?;
            Some(format!("twin: {} runs beside {other}", program.name))
        })
    }
}

impl Trial {
    /// Lets the programs take two seconds to stop.
    fn stop_slowly(&mut self) {
        let mounts = json!([{ "Type": "bind", "Source": "/etc/app", "Target": "/etc/app", "ReadOnly": true }]);
        self.spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts;
    }

    fn set_pulling(&self, is_pulling: bool) {
        self.world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.is_pulling = is_pulling);
    }

    /// The most containers of the service that run at once in the next seconds.
    async fn most_within(&self, seconds: u64) -> usize {
        let most = Cell::new(0);
        let look = |world: &Shared| {
            most.set(most.get().max(world.places(self.name).len()));
            false
        };
        self.world.within(seconds, look).await;
        most.get()
    }

    /// The most containers during an update, during its rollback, and during a drain.
    async fn overlaps(&mut self) -> [usize; 3] {
        self.deploy(2, self.wanted.1).await;
        let in_update = self.most_within(15).await;
        self.assert_whole();

        self.operator().roll_back(self.name).await.unwrap();
        self.wanted.0 = 1;
        let in_rollback = self.most_within(15).await;
        self.assert_whole();

        let drained = self.place();
        self.world.begin(drained, DRAIN);
        let in_drain = self.most_within(8).await;
        self.assert_whole();
        assert_eq!(self.load([drained]), 0);
        [in_update, in_rollback, in_drain]
    }
}

#[test]
#[ignore = "slow"]
fn singleton_stops_first_unless_its_order_says_otherwise() {
    for (update, rollback, expected) in [
        ("", "", [1, 1, 1]),
        ("start-first", "", [2, 2, 2]),
        ("start-first", "stop-first", [2, 1, 2]),
        ("", "start-first", [1, 2, 1]),
    ] {
        trial(1, [3, 3], "web", async |mut web| {
            web.stop_slowly();
            web.spec["UpdateConfig"]["Order"] = update.into();
            web.spec["RollbackConfig"] = json!({ "Order": rollback });
            web.start(1).await;
            assert_eq!(web.overlaps().await, expected, "{update:?} {rollback:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn explicit_stop_first_governs_drains_but_neither_failover_nor_rebalancing() {
    trial(1, [3, 3], "web", async |mut web| {
        web.stop_slowly();
        web.spec["UpdateConfig"]["Order"] = "stop-first".into();
        web.start(3).await;
        web.world.begin(0, DRAIN);
        assert_eq!((web.most_within(8).await, web.load([0])), (3, 0));
        web.assert_whole();

        web.reset();
        web.world.end(0, DRAIN);
        wait(15).await;
        web.assert_spread(0..3);
        assert_eq!(web.fewest(), 3);

        web.world.begin(2, Fault::PowerCut);
        wait(7).await;
        web.assert_whole();
    });
}

#[test]
fn singleton_runs_on_until_its_successor_has_a_node_and_an_image() {
    trial(1, [2, 2], "web", async |mut web| {
        web.start(1).await;
        let first = web.place();
        web.set_pulling(true);
        web.deploy(2, 1).await;
        wait(10).await;
        assert_eq!((web.fewest(), web.starts()), (1, 0), "in an update");
        web.set_pulling(false);
        wait(5).await;

        web.reset();
        web.world.begin(1 - first, Fault::Availability(Availability::Pause));
        web.world.begin(first, DRAIN);
        wait(10).await;
        web.set_pulling(true);
        web.world.end(1 - first, DRAIN);
        wait(10).await;
        assert_eq!((web.fewest(), web.starts()), (1, 0), "in a drain");
        web.set_pulling(false);
        wait(5).await;
        assert_eq!(web.place(), 1 - first);
    });
}

#[test]
fn singleton_has_one_task_after_a_scale_to_zero_a_failed_health_check_or_a_hanging_engine() {
    trial(1, [3, 3], "web", async |mut web| {
        web.stop_slowly();
        web.start(1).await;
        web.deploy(1, 0).await;
        wait(1).await;
        web.deploy(1, 1).await;
        assert_eq!(web.most_within(8).await, 1);

        web.world.begin(web.place(), Fault::Unhealthy);
        assert_eq!(web.most_within(8).await, 1);

        let first = web.place();
        web.world.begin(first, Fault::Engine(Condition::Hangs));
        assert_eq!(web.most_within(45).await, 1);
        assert_ne!(web.place(), first);
    });
}

#[test]
fn broken_release_of_a_singleton_is_rolled_back_if_its_spec_asks_for_that() {
    trial(1, [2, 2], "web", async |mut web| {
        web.spec["UpdateConfig"]["FailureAction"] = "rollback".into();
        web.start(1).await;
        web.deploy(BROKEN, 1).await;
        wait(15).await;
        web.wanted.0 = 1;
        web.assert_whole();
    });
}

#[test]
#[ignore = "slow"]
fn singleton_survives_a_short_cut_and_its_replacement_stays_after_a_long_one() {
    trial(1, [3, 3], "web", async |mut web| {
        web.start(1).await;
        let first = web.place();
        web.world.have(first, Fault::Partition, 17).await;
        wait(5).await;
        assert_eq!((web.place(), web.starts()), (first, 0));

        // From the second cut on, the lost task is a replacement itself.
        for _ in 0..4 {
            let lost = web.place();
            web.world.begin(lost, Fault::Partition);
            wait(10).await;
            let tasks = web.world.operator((lost + 1) % 3).unwrap().ps("web").await;
            assert!(
                tasks.iter().any(|task| task.contains("waits 15 s for its node, which may still run")),
                "{tasks:?}"
            );
            wait(12).await;
            web.world.end(lost, Fault::Partition);
            wait(3).await;
            assert_ne!(web.place(), lost);
        }
        assert_eq!(web.starts(), 4);
    });
}

#[test]
#[ignore = "slow"]
fn singleton_without_data_fails_over_to_the_survivor_of_two_managers_and_sooner_with_start_first() {
    for (order, is_early) in [("", false), ("start-first", true)] {
        trial(1, [2, 2], "web", async |mut web| {
            web.spec["UpdateConfig"]["Order"] = order.into();
            web.start(1).await;
            web.world.begin(web.place(), Fault::PowerCut);
            wait(7).await;
            assert_eq!(web.starts(), u32::from(is_early), "{order:?}");
            wait(15).await;
            web.assert_whole();
        });
    }
}

#[test]
fn unset_order_is_not_shown_among_the_defaults() {
    trial(1, [2, 2], "web", async |mut web| {
        web.spec["RollbackConfig"] = json!({ "Parallelism": 1 });
        web.start(1).await;
        let request = Request::with_parameters(&[("insertDefaults", "true")]);
        let shown = web.operator().api.service("web", &request).await.ok().unwrap();
        for config in ["UpdateConfig", "RollbackConfig"] {
            assert_eq!(shown["Spec"][config]["Order"].as_str().unwrap_or_default(), "", "{shown}");
        }
    });
}

#[test]
fn rule_about_singletons_finds_a_task_that_starts_beside_its_predecessor() {
    assert_fails_with(Mutant::StartsBesideWriter, "twin", |seed| {
        trial(seed, [3, 3], "web", async |mut web| {
            web.stop_slowly();
            web.start(1).await;
            web.world.begin(web.place(), DRAIN);
            wait(5).await;
        });
    });
}

#[test]
#[ignore = "slow"]
fn slot_shows_why_its_replacement_fails_instead_of_the_wait_for_its_node() {
    trial(1, [3, 3], "web", async |web| {
        wait(2).await;
        let mut spec = web.spec.clone();
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = super::engine::LOCAL_IMAGE.into();
        web.world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.has_local_images = true);
        web.operator().deploy(&spec).await.unwrap();
        wait(8).await;

        let lost = web.place();
        web.world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.has_local_images = false);
        web.world.begin(lost, Fault::PowerCut);
        wait(40).await;
        let mut shown = Vec::new();
        for _ in 0..10 {
            shown.extend(web.world.operator((lost + 1) % 3).unwrap().ps("web").await);
            wait(1).await;
        }
        assert!(shown.iter().any(|task| task.contains("no such image; waits for its restart")), "{shown:?}");
        assert!(!shown.iter().any(|task| task.contains("for its node")), "{shown:?}");
    });
}

#[test]
#[ignore = "slow"]
fn original_stays_after_an_even_split_unless_it_has_ended() {
    for (shape, ends) in [([2, 1], false), ([2, 2], true), ([4, 4], false)] {
        trial(1, shape, "web", async |mut web| {
            web.start(1).await;
            let first = web.place();
            let half = Vec::from_iter((first..first + shape[0] / 2).map(|machine| machine % shape[0]));
            web.world.split(half.iter().copied());
            wait(90).await;
            // By now, each half takes the other half for failed.
            let substitute = *web.world.places("web").iter().find(|machine| **machine != first).unwrap();
            web.world.crash(substitute, "web");
            wait(10).await;
            if ends {
                web.world.have(first, Fault::PowerCut, 1).await;
            }
            web.reset();
            web.world.heal();
            wait(10).await;
            assert_eq!((web.place() == first, web.starts()), (!ends, 0), "{shape:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn singleton_keeps_its_slot_for_five_minutes_without_its_agent() {
    for (further, seconds) in [(None, 290), (Some(DRAIN), 0), (Some(Fault::FullDisk), 0)] {
        trial(1, [3, 3], "web", async |mut web| {
            web.start(1).await;
            let (first, other) = (web.place(), (web.place() + 1) % 3);
            web.world.begin(first, Fault::Agent);
            further.into_iter().for_each(|fault| web.world.begin(first, fault));
            wait(seconds).await;
            assert_eq!(web.starts(), 0);
            if further.is_none() {
                assert!(web.world.finding_with(other, &format!("the tasks on node{first} is unknown")).is_some());
                let tasks = web.world.operator(other).unwrap().ps("web").await;
                assert!(matches!(&tasks[..], [task] if task.ends_with("replaced after five minutes")), "{tasks:?}");
            }
            wait(25).await;
            assert_eq!(web.starts(), 1, "{further:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn singleton_follows_the_former_rules_beside_an_earlier_agent() {
    trial(1, [3, 3], "web", async |mut web| {
        web.start(1).await;
        web.world
            .change_members(|machine, member| member.services_agent = Some(AGENT_NUMBER - u16::from(machine == 0)));
        web.world.begin(web.place(), Fault::Agent);
        wait(25).await;
        assert_eq!(web.starts(), 1);
    });
}
