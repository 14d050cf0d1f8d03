//! How Docker's client waits for a service, and stories about its exit code for a global one. The client does not know which nodes should have a task:
//! it counts the nodes of the tasks that it is shown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd::record::Availability;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::life::Fault;
use super::operator::{Operator, spec};
use super::story::{tell, wait};
use crate::docker_api::http::Request;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SECOND: u64 = 1_000_000_000;

/// The order of a task's states, as far as it matters here.
fn rank(state: &Value) -> u8 {
    match state.as_str().unwrap() {
        "pending" | "assigned" | "preparing" | "starting" => 0,
        "running" => 1,
        _ => 2,
    }
}

impl Operator {
    /// Whether as many slots run the present spec as the service has replicas. Of a global service: whether each node with a task of
    /// that spec is up, and runs that task.
    async fn has_converged(&self, service: &str) -> bool {
        let filters = json!({ "service": [service], "_up-to-date": ["true"] }).to_string();
        let tasks = self.api.tasks(&Request::with_parameters(&[("filters", &filters)])).await.ok().unwrap();
        if let Some(replicas) = self.inspect(service).await["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64() {
            let runs = |task: &&Value| task["DesiredState"] == "running" && task["Status"]["State"] == "running";
            let running = tasks.as_array().unwrap().iter().filter(runs);
            let slots: BTreeSet<_> = running.map(|task| task["Slot"].as_u64()).collect();
            return slots.len() as u64 == replicas;
        }

        let mut nodes = BTreeMap::new();
        for task in tasks.as_array().unwrap() {
            let ranks = [rank(&task["DesiredState"]), rank(&task["Status"]["State"])];
            let least = nodes.entry(task["NodeID"].as_str().unwrap()).or_insert(ranks);
            *least = ranks.min(*least);
        }
        let tables = self.api.tables.snapshot();
        let is_up = |node| tables.members.iter().any(|member| member.id.to_string() == node && member.status.is_up());
        !nodes.is_empty() && nodes.into_iter().all(|(node, ranks)| ranks == [1, 1] && is_up(node))
    }

    /// Waits as the client does after a write. Returns its exit code.
    pub(super) async fn wait_as_client(&self, name: &str) -> u8 {
        let mut converged_at: Option<Instant> = None;
        loop {
            let service = self.inspect(name).await;
            match service["UpdateStatus"]["State"].as_str() {
                Some("paused" | "rollback_paused") => return 1,
                Some("completed") if converged_at.is_none() => return 0,
                _ => {}
            }
            let monitor = Duration::from_nanos(service["Spec"]["UpdateConfig"]["Monitor"].as_u64().unwrap());
            if converged_at.is_some_and(|at| at.elapsed() >= monitor) {
                return 0;
            }

            converged_at = self.has_converged(name).await.then(|| converged_at.unwrap_or_else(Instant::now));
            sleep(POLL_INTERVAL).await;
        }
    }

    /// `docker stack deploy --detach=false`. None: the client still waits after a minute.
    async fn deploy_and_wait(&self, spec: &Value) -> Option<u8> {
        self.deploy(spec).await.unwrap();
        timeout(Duration::from_secs(60), self.wait_as_client("global")).await.ok()
    }
}

/// A global service whose delay is longer than the client watches its tasks.
fn global(stamp: u32) -> Value {
    let mut spec = spec("global", stamp, 0);
    spec["UpdateConfig"] = json!({ "Parallelism": 1, "Monitor": SECOND, "Delay": 3 * SECOND });
    spec
}

fn updated(world: &Shared, stamp: u32) -> usize {
    world.lock().programs("global").filter(|(_, program)| program.spec.image == format!("life:{stamp}")).count()
}

#[test]
#[ignore = "slow"]
fn client_returns_when_each_node_has_the_new_version_of_a_global_service() {
    tell([3, 1], async |world, first| {
        let options = [("Parallelism", json!(1)), ("Parallelism", json!(2)), ("Order", json!("start-first"))];
        assert_eq!((first.deploy_and_wait(&global(1)).await, updated(world, 1)), (Some(0), 3));
        for (stamp, (option, value)) in (2..).zip(options) {
            let mut spec = global(stamp);
            spec["UpdateConfig"][option] = value;
            assert_eq!((first.deploy_and_wait(&spec).await, updated(world, stamp)), (Some(0), 3), "{spec}");
        }
    });
}

#[test]
fn client_fails_with_a_release_that_fails_on_the_last_node_only() {
    tell([3, 1], async |world, first| {
        first.deploy_and_wait(&global(1)).await.unwrap();
        world.lock().machines[2].dockerd.fails_programs = true;
        assert_eq!(first.deploy_and_wait(&global(2)).await, Some(1));
        assert_eq!(updated(world, 2), 2);
    });
}

#[test]
fn nodes_that_an_update_has_not_reached_have_no_pending_task_in_other_lists() {
    tell([3, 1], async |_, first| {
        first.deploy_and_wait(&global(1)).await.unwrap();
        first.deploy(&global(2)).await.unwrap();
        wait(1).await;
        assert!(!first.has_converged("global").await);
        let tasks = first.ps("global").await;
        assert!(tasks.iter().all(|task| !task.starts_with("pending")), "{tasks:?}");
    });
}

#[test]
#[ignore = "long"]
fn client_does_not_wait_for_a_node_that_takes_no_part_in_the_update() {
    let faults = [Fault::PowerCut, Fault::Availability(Availability::Drain), Fault::Agent, Fault::Deaf];
    for (fault, machine) in faults.into_iter().flat_map(|fault| [(fault, 1), (fault, 2)]) {
        tell([3, 1], async |world, first| {
            first.deploy_and_wait(&global(1)).await.unwrap();
            world.begin(machine, fault);
            wait(8).await;
            // Each deploy but the second repeats the spec before it.
            for stamp in [1, 2, 2] {
                assert_eq!(first.deploy_and_wait(&global(stamp)).await, Some(0), "{fault:?} {machine} {stamp}");
            }
            assert_eq!(updated(world, 2), 2, "{fault:?} {machine}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn client_does_not_wait_for_a_last_node_that_has_no_task_and_does_not_act() {
    tell([3, 1], async |world, first| {
        world.begin(2, Fault::Deaf);
        first.deploy(&global(1)).await.unwrap();
        wait(3).await;
        assert_eq!((first.deploy_and_wait(&global(2)).await, updated(world, 2)), (Some(0), 2));
    });
}
