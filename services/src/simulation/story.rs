//! What stories need that have their own number of machines, or look at the cluster while a fault lasts.

use std::time::Duration;

use gossipd::api::Member;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::engine::Program;
use super::gossip::Finding;
use super::life::Fault;
use super::operator::Operator;
use super::{Shape, Shared, World, run};
use crate::docker_api::http::Request;

/// Runs a story with the operator of the first machine. Its faults need not end.
#[track_caller]
pub(super) fn tell([machines, managers]: [usize; 2], story: impl AsyncFnOnce(&Shared, Operator)) {
    let (trace, broken) = run(1, Shape { machines, managers }, async |world| {
        world.calm().await;
        story(world, world.operator(0).unwrap()).await;
    });
    assert_eq!(broken, None, "{}", trace.join("\n"));
}

pub(super) async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl World {
    /// The running containers of a service, each with its machine.
    pub(super) fn programs<'a>(&'a self, service: &'a str) -> impl Iterator<Item = (usize, &'a Program)> {
        let all = self
            .all()
            .flat_map(|machine| self.machines[machine].dockerd.running().map(move |program| (machine, program)));
        all.filter(move |(_, program)| program.spec.name == service)
    }
}

impl Shared {
    /// The machine of each running container of a service.
    pub(super) fn places(&self, service: &str) -> Vec<usize> {
        self.lock().programs(service).map(|(machine, _)| machine).collect()
    }

    /// How many containers have started.
    pub(super) fn starts(&self) -> u32 {
        self.lock().starts.values().sum()
    }

    /// Whether a condition comes true within so many seconds.
    pub(super) async fn within(&self, seconds: u64, holds: impl Fn(&Self) -> bool) -> bool {
        for _ in 0..seconds * 4 {
            if holds(self) {
                return true;
            }
            sleep(Duration::from_millis(250)).await;
        }
        holds(self)
    }

    /// The machine of the only container of a service, as soon as it runs.
    pub(super) async fn place(&self, service: &str) -> usize {
        assert!(self.within(30, |world| world.places(service).len() == 1).await, "{service} does not start");
        self.places(service)[0]
    }

    /// Kills the containers of a service on a machine.
    pub(super) fn crash(&self, machine: usize, service: &str) {
        self.lock().note(&format!("node{machine}: {service} crashes"));
        self.lock().machines[machine].dockerd.end(137, |program| program.spec.name == service);
    }

    /// Changes the member of each machine, in the lists of all machines.
    pub(super) fn change_members(&self, change: impl Fn(usize, &mut Member)) {
        let mut world = self.lock();
        for machine in world.all() {
            world
                .machines
                .iter_mut()
                .for_each(|other| other.gossipd.change_member(machine, |member| change(machine, member)));
        }
    }

    /// Destroys a machine, and removes its node.
    pub(super) fn destroy(&self, machine: usize) {
        if self.lock().machines[machine].agent.is_some() {
            self.begin(machine, Fault::PowerCut);
        }
        self.lock().machines.iter_mut().for_each(|other| other.gossipd.remove_member(machine));
    }

    /// The finding of a machine that has these words.
    pub(super) fn finding_with(&self, machine: usize, words: &str) -> Option<Finding> {
        self.lock().machines[machine].gossipd.reports.values().find(|(what, _)| what.contains(words)).cloned()
    }
}

impl Operator {
    /// `docker service inspect`
    pub(super) async fn inspect(&self, service: &str) -> Value {
        self.api.service(service, &Request::with_parameters(&[])).await.ok().unwrap()
    }

    /// The state and the reason of each task of a service, as `docker service ps` has them.
    pub(super) async fn ps(&self, service: &str) -> Vec<String> {
        let filters = json!({ "service": [service] }).to_string();
        let request = Request::with_parameters(&[("filters", &filters)]);
        let tasks = self.api.tasks(&request).await.ok().unwrap();
        let line = |task: &Value| ["State", "Err"].map(|key| task["Status"][key].as_str().unwrap()).join(": ");
        tasks.as_array().unwrap().iter().map(line).collect()
    }
}
