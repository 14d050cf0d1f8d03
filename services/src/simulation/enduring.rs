//! Rule 10: a step of a life that looks at the cluster while a fault lasts. The healthy machines have to do their work.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::Shared;
use super::engine::{BROKEN_IMAGE, Condition};
use super::life::Fault;
use super::operator::spec;
use super::story::wait;

const FAULTS: [Fault; 9] = [
    Fault::Agent,
    Fault::Gossipd,
    Fault::Engine(Condition::Hangs),
    Fault::Engine(Condition::IsDead),
    Fault::Partition,
    Fault::PowerCut,
    Fault::FullDisk,
    Fault::FullDisk,
    Fault::Deaf,
];
/// How long the healthy machines may take for each piece of work, in seconds. Each step of a task waits 5 s for a deaf node.
const PATIENCE_S: u64 = 160;
/// The service whose updates are rolled back. Other steps have a service of that kind, too.
const UPDATED: &str = "careful2";

/// One machine with a fault, and a manager without.
struct Trial<'a> {
    world: &'a Shared,
    sick: usize,
    manager: usize,
    fault: Fault,
}

impl Trial<'_> {
    /// Waits until the healthy machines run so many containers of a service with this image, and none with another image.
    async fn expect(&self, service: &str, image: &str, count: usize) {
        let holds = |world: &Shared| {
            let world = world.lock();
            let healthy: Vec<_> = world.programs(service).filter(|(machine, _)| *machine != self.sick).collect();
            healthy.len() == count && healthy.iter().all(|(_, program)| program.spec.image == image)
        };
        if !self.world.within(PATIENCE_S, holds).await {
            let Self { sick, fault, .. } = self;
            let places = self.world.places(service);
            self.world.lock().report(format!(
                "starved: {service} wants {count} of {image} and runs on {places:?}, beside {fault:?} of node{sick}"
            ));
        }
    }

    async fn deploy(&self, spec: &Value) {
        self.world.operator(self.manager).unwrap().deploy(spec).await.unwrap();
    }

    /// An update, which fails or which a crash follows. Returns the image that the service has to keep.
    async fn update(&self, replicas: usize, count: usize, is_broken: bool) -> &'static str {
        let mut next = spec(UPDATED, 2, replicas);
        if is_broken {
            next["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        }
        self.deploy(&next).await;
        if is_broken {
            let is_back =
                |world: &Shared| world.lock().tables(self.manager).services.find(UPDATED).unwrap().is_rollback;
            if !self.world.within(PATIENCE_S, is_back).await {
                self.world.lock().report(format!("no rollback: beside {:?} of node{}", self.fault, self.sick));
            }
            self.expect(UPDATED, "life:1", count).await;
            return "life:1";
        }
        self.expect(UPDATED, "life:2", count).await;
        wait(25).await;
        self.world.crash(self.manager, UPDATED);
        "life:2"
    }
}

impl Shared {
    /// One machine has a fault, while an operator updates a service, and creates a service.
    pub(super) async fn endure(&self) {
        let machines = self.lock().machines.len();
        let managers = self.lock().managers;
        let [manager, other, fault, is_global, is_broken, restarted] =
            [managers, machines - 1, FAULTS.len(), 2, 3, 2 * machines].map(|below| self.lock().below(below));
        let trial = Trial { world: self, sick: (manager + 1 + other) % machines, manager, fault: FAULTS[fault] };
        let Trial { sick, fault, .. } = trial;
        let (replicas, count) = if is_global == 0 { (0, machines - 1) } else { (machines, machines) };
        trial.deploy(&spec(UPDATED, 1, replicas)).await;
        self.calm().await;
        self.lock().note(&format!("node{sick}: {fault:?} until the others have done their work"));
        self.lock().machines[sick].hidden_until = Some(Instant::now() + Duration::from_secs(3_600));
        self.begin(sick, fault);
        wait(1).await;
        let image = trial.update(replicas, count, is_broken == 0).await;
        trial.deploy(&spec("canary", 1, 2 * machines)).await;
        if restarted < machines && restarted != sick {
            self.have(restarted, Fault::Gossipd, 1).await;
        }
        trial.expect("canary", "life:1", 2 * machines).await;
        self.lock().machines[sick].hidden_until = Some(Instant::now() + Duration::from_secs(15));
        self.lock().note(&format!("node{sick}: the fault ends"));
        self.end(sick, fault);
        self.calm().await;
        let operator = self.operator(manager).unwrap();
        if operator.api.writes.service(UPDATED).unwrap().spec.image != image {
            self.lock().report(format!("late rollback: {UPDATED} has lost {image}"));
        }
        for service in [UPDATED, "canary"] {
            operator.remove(service).await.unwrap();
        }
    }
}

/// Otherwise it would complete an update with a short monitor time.
#[test]
#[ignore = "long"]
fn task_that_has_ended_while_its_start_waited_for_a_deaf_node_does_not_count_as_running() {
    super::story::tell([2, 1], async |world, first| {
        let mut broken = spec("global", 1, 0);
        broken["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        world.begin(1, Fault::Deaf);
        first.deploy(&broken).await.unwrap();
        let mut running = 0;
        for _ in 0..400 {
            running += first.ps("global").await.iter().filter(|task| task.starts_with("running")).count();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(first.ps("global").await.iter().any(|task| task.starts_with("failed")));
        assert!(running <= world.starts() as usize, "{running} tenths of a second");
    });
}

#[test]
#[ignore = "long"]
fn claim_that_is_being_stopped_starts_no_container_if_its_slot_is_wanted_again() {
    for pause_ms in (500..10_000).step_by(500) {
        super::story::tell([2, 1], async |world, first| {
            (0..2).for_each(|machine| world.begin(machine, Fault::Engine(Condition::IsLate)));
            first.deploy(&spec("volume", 1, 2)).await.unwrap();
            // Both claims are being prepared then.
            tokio::time::sleep(Duration::from_millis(700)).await;
            first.scale("volume", 1).await.unwrap();
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            first.scale("volume", 2).await.unwrap();
            wait(5).await;
            (0..2).for_each(|machine| world.end(machine, Fault::Engine(Condition::IsLate)));
            wait(15).await;
            assert_eq!((world.places("volume").len(), world.starts()), (2, 2), "{pause_ms}");
        });
    }
}
