//! Stories about the slots of a service without data: crashes, partitions, drains, updates and scales.

use gossipd::api::Capacity;
use gossipd::record::Role;
use serde_json::json;

use super::gossip::protocol;
use super::life::Fault;
use super::operator::spec;
use super::story::{tell, wait};
use super::trial::{BROKEN, DRAIN, SEEDS, Trial, assert_fails_with, image, trial};
use crate::docker_api::http::Request;
use crate::model::mutants::Mutant;

/// Five machines with six tasks.
fn with_six_tasks(seed: u64, story: impl AsyncFnOnce(Trial)) {
    trial(seed, [5, 5], "web", async |mut web| {
        web.start(6).await;
        web.assert_spread(0..5);
        story(web).await;
    });
}

impl Trial {
    /// Each machine has two processors, and each task reserves so many thousandths of a processor.
    pub(super) fn reserve(&mut self, milli_cpus: u64) {
        self.spec["TaskTemplate"]["Resources"] = json!({ "Reservations": { "NanoCPUs": milli_cpus * 1_000_000 } });
        self.world.change_members(|_, member| member.capacity = Some(Capacity { cpus: 2, memory_bytes: 4 << 30 }));
    }

    /// Ends a partition. Each of the six slots keeps a task, and loses its second task.
    async fn reunite(&self, machines: usize) {
        self.world.heal();
        wait(30).await;
        assert_eq!(self.fewest(), 6, "fewest served slots");
        self.assert_spread(0..machines);
    }
}

fn crash_and_return(seed: u64) {
    with_six_tasks(seed, async |web| {
        let lost = web.load([2]);
        web.world.begin(2, Fault::PowerCut);
        wait(6).await;
        web.assert_spread([0, 1, 3, 4]);
        assert_eq!(web.starts() as usize, lost);
        web.world.end(2, Fault::PowerCut);
        wait(30).await;
        web.assert_spread(0..5);
    });
}

#[test]
#[ignore = "long"]
fn tasks_of_a_crashed_machine_start_elsewhere_and_spread_again_when_it_is_back() {
    SEEDS.for_each(crash_and_return);
}

#[test]
fn survivor_of_two_machines_runs_all_tasks() {
    trial(1, [2, 2], "web", async |mut web| {
        web.start(4).await;
        web.world.begin(1, Fault::PowerCut);
        wait(20).await;
        web.assert_spread([0]);
    });
}

/// The larger side replaces the tasks of so many machines, which start nothing.
async fn lose_minority(web: Trial, count: usize) {
    let lost = web.load(0..count);
    web.world.split(0..count);
    wait(20).await;
    assert_eq!(web.load(0..count), lost, "tasks in the minority");
    assert_eq!((web.starts() as usize, web.load(count..5)), (lost, 6));
    web.reunite(5).await;
}

fn cut_off(seed: u64) {
    with_six_tasks(seed, async |web| lose_minority(web, 1).await);
    // Slots without a task are no reason either.
    with_six_tasks(seed, async |mut web| {
        let before = web.load([0]);
        // Only the last manager takes a deploy while it is cut off.
        web.world.change_members(|machine, member| {
            member.role = Some(if machine == 0 { Role::Manager } else { Role::Worker })
        });
        web.world.split(0..1);
        wait(2).await;
        web.deploy(1, 12).await;
        wait(20).await;
        assert_eq!(web.load([0]), before, "tasks in the minority");
    });
}

#[test]
#[ignore = "long"]
fn node_that_is_cut_off_starts_nothing() {
    SEEDS.for_each(cut_off);
    assert_fails_with(Mutant::FillsInMinority, "tasks in the minority", cut_off);
}

#[test]
#[ignore = "long"]
fn smaller_side_of_a_partition_starts_nothing_with_the_real_protocol() {
    let story = |seed| {
        with_six_tasks(seed, async |web| protocol::connect(&web.world.clone(), seed, lose_minority(web, 2)).await);
    };
    SEEDS.for_each(story);
    assert_fails_with(Mutant::FillsInMinority, "tasks in the minority", story);
}

fn split_in_half(seed: u64, machines: usize) {
    trial(seed, [machines; 2], "web", async |mut web| {
        web.start(6).await;
        web.world.split(0..machines / 2);
        wait(20).await;
        assert_eq!([web.load(0..machines / 2), web.load(machines / 2..machines)], [6, 6]);
        web.reunite(machines).await;
    });
}

#[test]
#[ignore = "long"]
fn both_halves_of_a_split_cluster_run_all_tasks_and_agree_afterwards() {
    SEEDS.for_each(|seed| split_in_half(seed, 4));
    assert_fails_with(Mutant::NeitherGivesWay, "not whole", |seed| split_in_half(seed, 4));
}

#[test]
#[ignore = "long"]
fn two_machines_that_lost_each_other_agree_afterwards() {
    split_in_half(1, 2);
}

/// No task is the original of its slot.
fn start_in_both_halves(seed: u64) {
    trial(seed, [4, 4], "web", async |mut web| {
        (0..4).for_each(|machine| web.world.begin(machine, DRAIN));
        wait(2).await;
        web.deploy(1, 6).await;
        wait(1).await;
        web.world.split(0..2);
        wait(5).await;
        (0..4).for_each(|machine| web.world.end(machine, DRAIN));
        wait(10).await;
        assert_eq!([web.load(0..2), web.load(2..4)], [6, 6]);
        web.reset();
        web.reunite(4).await;
    });
}

#[test]
#[ignore = "long"]
fn service_that_both_halves_have_started_keeps_one_task_for_each_slot() {
    SEEDS.for_each(start_in_both_halves);
    assert_fails_with(Mutant::BothGiveWay, "fewest served slots", start_in_both_halves);
}

fn drain_and_activate(seed: u64) {
    with_six_tasks(seed, async |web| {
        web.world.begin(3, DRAIN);
        wait(10).await;
        web.assert_spread([0, 1, 2, 4]);
        web.world.end(3, DRAIN);
        wait(50).await;
        web.assert_spread(0..5);
        assert_eq!(web.fewest(), 6, "fewest served slots");
    });
}

#[test]
#[ignore = "long"]
fn drain_never_leaves_a_slot_unserved() {
    SEEDS.for_each(drain_and_activate);
    assert_fails_with(Mutant::DrainsAtOnce, "fewest served slots", drain_and_activate);
}

fn update_and_crash(seed: u64) {
    with_six_tasks(seed, async |mut web| {
        web.spec["UpdateConfig"]["Delay"] = 1_000_000_000.into();
        web.deploy(2, 6).await;
        wait(4).await;
        let new = web.served().values().flatten().filter(|(_, runs)| *runs == image(2)).count();
        assert!(new <= 3, "too fast: {new} tasks were replaced within 4 s");
        wait(21).await;
        web.assert_spread(0..5);
        assert_eq!((web.fewest(), web.starts()), (6, 6));
        web.deploy(3, 6).await;
        wait(3).await;
        web.world.begin(1, Fault::PowerCut);
        wait(40).await;
        web.assert_spread([0, 2, 3, 4]);
    });
}

#[test]
#[ignore = "long"]
fn rolling_update_never_leaves_a_slot_unserved_and_passes_a_crash() {
    SEEDS.for_each(update_and_crash);
    assert_fails_with(Mutant::UpdatesAllAtOnce, "too fast", update_and_crash);
}

#[test]
#[ignore = "long"]
fn update_to_a_broken_version_stops_at_the_first_task_and_the_next_update_restarts_only_what_differs() {
    for (next, starts) in [(1, 0), (3, 6)] {
        with_six_tasks(1, async |mut web| {
            web.deploy(BROKEN, 6).await;
            wait(30).await;
            assert_eq!(web.starts(), 1);
            web.deploy(next, 6).await;
            wait(30).await;
            web.assert_spread(0..5);
            assert_eq!((web.fewest(), web.starts()), (6, 1 + starts));
        });
    }
}

#[test]
#[ignore = "long"]
fn node_where_tasks_fail_gets_fewer_and_fewer_of_them() {
    trial(1, [3, 3], "web", async |mut web| {
        web.world.lock().machines[0].dockerd.fails_programs = true;
        wait(2).await;
        web.deploy(1, 3).await;
        wait(30).await;
        web.reset();
        wait(300).await;
        assert_eq!(web.fewest(), 3, "the others serve all slots");
        assert!(web.starts() <= 8, "{} starts in five minutes", web.starts());

        // The failures there delay no task elsewhere.
        web.world.begin(1, Fault::PowerCut);
        wait(6).await;
        web.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn tasks_spread_among_groups_and_then_stay() {
    trial(1, [5, 5], "web", async |mut web| {
        let zone = |machine| ("zone".to_owned(), if machine == 0 { "small" } else { "large" }.to_owned());
        web.world.change_members(|machine, member| member.labels = [zone(machine)].into());
        web.spec["TaskTemplate"]["Placement"] =
            json!({ "Preferences": [{ "Spread": { "SpreadDescriptor": "node.labels.zone" } }] });
        web.start(6).await;
        assert_eq!(web.load([0]), 3);
        web.world.begin(0, Fault::PowerCut);
        wait(10).await;
        web.assert_spread(1..5);
        web.world.end(0, Fault::PowerCut);
        wait(60).await;
        web.assert_whole();
        web.reset();
        wait(60).await;
        assert_eq!((web.load([0]), web.fewest(), web.starts()), (3, 6, 0));
    });
}

#[test]
#[ignore = "long"]
fn machine_gets_no_more_tasks_than_it_has_room_for() {
    trial(1, [5, 5], "web", async |mut web| {
        web.reserve(900);
        wait(2).await;
        web.deploy(1, 12).await;
        wait(20).await;
        assert_eq!(web.served().len(), 10);
        web.world.begin(3, Fault::PowerCut);
        wait(10).await;
        assert_eq!((web.served().len(), web.highest_load()), (8, 2));
        web.deploy(2, 7).await;
        wait(30).await;
        web.assert_whole();
    });
}

#[test]
#[ignore = "long"]
fn scaling_starts_and_stops_only_the_difference() {
    trial(1, [3, 3], "web", async |mut web| {
        web.start(3).await;
        web.deploy(1, 6).await;
        wait(5).await;
        web.assert_spread(0..3);
        web.deploy(1, 3).await;
        wait(5).await;
        web.assert_spread(0..3);
        assert_eq!((web.fewest(), web.starts()), (3, 3));
    });
}

#[test]
#[ignore = "long"]
fn cluster_settles_after_random_events() {
    for seed in SEEDS {
        with_six_tasks(seed, async |mut web| {
            web.suffer_random_events(seed).await;
            wait(30).await;
            web.assert_spread(0..5);
        });
    }
}

#[test]
#[ignore = "slow"]
fn id_of_a_pending_task_keeps_leading_to_the_task_that_took_its_slot() {
    tell([3, 2], async |world, first| {
        let list = async |filters: serde_json::Value| {
            let request = Request::with_parameters(&[("filters", &filters.to_string())]);
            first.api.tasks(&request).await.unwrap()[0].clone()
        };
        let pending = async || {
            let task = list(json!({ "desired-state": ["running"] })).await;
            assert_eq!(task["Status"]["State"], "pending");
            task["ID"].as_str().unwrap().to_owned()
        };
        let state = async |id: &str| {
            let task = world.operator(1).unwrap().api.task(id).await.unwrap();
            assert_eq!(list(json!({ "id": [id] })).await["ID"], task["ID"]);
            task["Status"]["State"].clone()
        };
        let mut nowhere = spec("web", 1, 1);
        nowhere["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.labels.ready==yes"] });
        first.deploy(&nowhere).await.unwrap();
        let old = pending().await;
        first.deploy(&spec("web", 1, 1)).await.unwrap();
        for _ in 0..200 {
            let status = &first.api.task(&old).await.unwrap()["Status"];
            let has_container = status.get("ContainerStatus").map(|container| container["ContainerID"] != "");
            assert_eq!(has_container, (status["State"] == "starting" || status["State"] == "running").then_some(true));
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        world.calm().await;
        assert_eq!([state(&old).await, state(&old[..12]).await], ["running"; 2]);

        world.crash(world.place("web").await, "web");
        wait(3).await;
        let new = pending().await;
        assert_eq!([state(&old).await, state(&new).await], ["failed", "pending"]);
        wait(20).await;
        assert_eq!([state(&old).await, state(&new).await, state(&new[..12]).await], ["failed", "running", "running"]);
    });
}
