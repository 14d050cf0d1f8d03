//! Rule 11: no outage is silent. The checker looks at the containers, as a client would, and compares that with what the managers say.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::api::{ServiceState, ServicesStatus};
use gossipd::record::Availability;
use serde_json::json;
use tokio::task::{AbortHandle, Id};
use tokio::time::Instant;

use super::engine::{BROKEN_IMAGE, Condition, is_server, version_of};
use super::life::Fault;
use super::operator::spec;
use super::story::wait;
use super::{Shared, World, assert_found};
use crate::model::document::Document;
use crate::model::mutants::Mutant;
use crate::model::service::Mode;
use crate::status::outages::Judge;

/// How long a service may be without an answer until it is named.
const SILENCE: Duration = Duration::from_secs(90);
/// How long a service may be listed as down although it answers.
const RECOVERY: Duration = Duration::from_secs(30);

/// The judge of one process of an agent.
struct Manager {
    agent: Id,
    judge: Judge,
    following: AbortHandle,
    /// Since when it has reached the other nodes that run.
    informed: Instant,
}

#[derive(Default)]
struct Checker {
    managers: BTreeMap<usize, Manager>,
    /// By id: when a service has last answered or had an excuse, and when it has last failed to answer.
    services: BTreeMap<String, (Instant, Instant)>,
}

impl World {
    fn is_reached(&self, machine: usize) -> bool {
        self.machines[machine].gossipd.is_running && !self.machines[machine].is_cut_off
    }

    /// The machines on which a container of a service would answer a client.
    fn answering<'a>(&'a self, service: &'a Document) -> impl Iterator<Item = usize> {
        let own = self.programs(&service.name).filter(|(_, program)| program.run().0 == service.id);
        let well = own.filter(|(_, program)| !program.is_unhealthy && program.spec.image != BROKEN_IMAGE);
        well.map(|(machine, _)| machine).filter(|machine| self.is_reached(*machine))
    }

    /// Whether a service wants no task, or all its slots have done their work.
    fn is_excused(&self, service: &Document) -> bool {
        let Mode::Replicated(replicas) = service.spec.mode else { return false };
        let (version, completed) =
            (version_of(&service.content), self.machines.iter().flat_map(|machine| &machine.dockerd.completed));
        completed.filter(|run| run.0 == service.id && run.1 == version).count() >= replicas as usize
    }
}

impl Checker {
    /// A judge begins and ends with its agent.
    fn follow_agents(&mut self, world: &World) {
        for (machine, own) in world.machines.iter().enumerate().take(world.managers) {
            if self.managers.get(&machine).map(|manager| manager.agent) == own.agent.as_ref().map(|agent| agent.0.id())
            {
                continue;
            }
            self.managers.remove(&machine).into_iter().for_each(|manager| manager.following.abort());
            if let Some((agent, tables)) = own.agent.clone() {
                let judge = Judge::default();
                let following = tokio::spawn(judge.clone().follow(tables)).abort_handle();
                self.managers
                    .insert(machine, Manager { agent: agent.id(), judge, following, informed: Instant::now() });
            }
        }
    }

    fn check(&mut self, world: &World) -> Option<String> {
        let (now, mut seen) = (Instant::now(), BTreeMap::new());
        for (machine, manager) in &mut self.managers {
            let (status, tables) = (manager.judge.status(), world.tables(*machine));
            let is_alone = !world.all().any(|other| other != *machine && world.is_reached(other));
            if !world.is_reached(*machine)
                || world.machines[*machine].gossipd.is_slow
                || is_alone && status.unknown.is_some()
            {
                manager.informed = now;
            }
            for service in tables.services.all() {
                let known = self.services.get(&service.id).copied().unwrap_or((now, now));
                let (well, silent) = seen.entry(service.id.clone()).or_insert(known);
                if world.answering(service).next().is_some() || world.is_excused(service) {
                    *well = now;
                }
                // The container may lack its place in the mesh while its machine has a fault.
                let is_sound = |machine: usize| {
                    let own = &world.machines[machine];
                    own.agent.is_some()
                        && own.dockerd.condition == Condition::Works
                        && !own.gossipd.is_full
                        && !own.gossipd.is_slow
                };
                if !world.answering(service).any(is_sound) || !is_server(&service.spec) {
                    *silent = now;
                }
                let lasts = |since: Instant| now - since.max(manager.informed);
                let (name, state) = (&service.name, state_of(&status, &service.name));
                if state.is_none() && lasts(*well) >= SILENCE {
                    return Some(format!("silent outage: node{machine} does not name {name}: {status:?}"));
                } else if state == Some(ServiceState::Down) && lasts(*silent) >= RECOVERY {
                    return Some(format!("false outage: {name} answers, and node{machine} says {status:?}"));
                }
            }
        }
        self.services = seen;
        None
    }
}

/// What a manager says about the tasks of a service.
fn state_of(status: &ServicesStatus, name: &str) -> Option<ServiceState> {
    let mut states = status.rows.iter().filter(|row| row.name == name).map(|row| row.state);
    states.find(|state| matches!(state, ServiceState::Down | ServiceState::Short | ServiceState::Complete))
}

impl Shared {
    /// From now on, the managers judge, and rule 11 is checked each second.
    pub(super) fn check_outages(&self) {
        let (world, mut checker) = (self.clone(), Checker::default());
        tokio::spawn(async move {
            loop {
                checker.follow_agents(&world.lock());
                let broken = checker.check(&world.lock());
                match broken {
                    Some(rule) => return world.lock().report(rule),
                    None => wait(1).await,
                }
            }
        });
    }

    /// A life that ends with an outage.
    pub(super) async fn live_until_outage(&self, steps: u32) {
        self.check_outages();
        self.live(steps).await;
        if self.lock().broken.is_none() {
            self.have_outage().await;
        }
    }

    /// A new service does not run for one of several reasons, and a fault lasts for longer than [`SILENCE`]. Other faults end before that.
    async fn have_outage(&self) {
        const FAULTS: [Fault; 10] = [
            Fault::Agent,
            Fault::Gossipd,
            Fault::Engine(Condition::Hangs),
            Fault::Engine(Condition::IsDead),
            Fault::Partition,
            Fault::PowerCut,
            Fault::FullDisk,
            Fault::FullEngineDisk,
            Fault::Availability(Availability::Drain),
            Fault::Availability(Availability::Pause),
        ];
        let machines = self.lock().machines.len();
        let [sick, fault, cause, count] = [machines, FAULTS.len(), 5, 3].map(|below| self.lock().below(below));
        // A global service wants no task on a drained node.
        let count = count.max(usize::from(matches!(FAULTS[fault], Fault::Availability(Availability::Drain))));
        let mut victim = spec("careful3", 1, count);
        let task = &mut victim["TaskTemplate"];
        match cause {
            0 => task["ContainerSpec"]["Image"] = BROKEN_IMAGE.into(),
            1 => {
                task["Resources"] = json!({ "Reservations": { "GenericResources": [{ "DiscreteResourceSpec": { "Kind": "gpu", "Value": 1 } }] } })
            }
            _ => task["Placement"] = json!({ "Constraints": [format!("node.hostname==node{sick}")] }),
        }
        self.operator(0).unwrap().deploy(&victim).await.unwrap();
        wait(if cause == 2 { 0 } else { 15 }).await;
        let crash = async {
            wait(1).await;
            self.lock().machines[sick].dockerd.end(137, |_| true);
        };
        tokio::join!(biased; self.have(sick, FAULTS[fault], SILENCE.as_secs() + 10), crash);
        wait(RECOVERY.as_secs() + 15).await;
    }
}

#[test]
#[ignore = "long"]
fn lives_find_a_judge_that_hides_slots_without_a_suitable_node() {
    assert_found(Mutant::HidesUnplacedSlots, "silent outage", 1, async |world| world.live_until_outage(1).await);
}
