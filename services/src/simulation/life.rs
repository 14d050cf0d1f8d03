//! A random life: writes through the Docker API, faults that end by themselves, and times of calm after which all services have to run.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gossipd::client::Client;
use gossipd::record::Availability;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::engine::Condition;
use super::{MACHINES, Shared, engine, gossip};
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::docker_api::api::Api;
use crate::docker_api::http::Request;
use crate::engine::Docker;
use crate::host::clock::now_unix_ms;
use crate::host::local::Local;
use crate::model::service::Mode;
use crate::tasks::access::Access;
use crate::tasks::runner;

const SERVICES: [&str; 5] = ["web", "global", "volume", "folder", "folder2"];
/// How long faults last, in seconds.
const FAULTS_S: [u64; 7] = [0, 1, 3, 7, 13, 20, 40];
/// The other nodes start the tasks of a node that they have not heard for about so long, in seconds.
const TAKEOVER_S: u64 = 12;
/// Steps between two times of calm.
const ROUND_STEPS: u32 = 10;
/// The longest delay of a restart is 160 s.
const CALM_MAX: Duration = Duration::from_secs(400);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Agent,
    Gossipd,
    Engine(Condition),
    Partition,
    PowerCut,
    Availability(Availability),
    Crash,
    Unhealthy,
}

const FAULTS: [Fault; 12] = [
    Fault::Agent,
    Fault::Agent,
    Fault::Gossipd,
    Fault::Engine(Condition::IsLate),
    Fault::Engine(Condition::Hangs),
    Fault::Engine(Condition::IsDead),
    Fault::Partition,
    Fault::PowerCut,
    Fault::Availability(Availability::Drain),
    Fault::Availability(Availability::Pause),
    Fault::Crash,
    Fault::Unhealthy,
];

impl Shared {
    fn start_agent(&self, machine: usize) {
        let (tables, happened) = (SharedTables::new(), Arc::default());
        let daemon = Arc::new(gossip::Socket { world: self.clone(), machine });
        let engine = Arc::new(engine::Socket { world: self.clone(), machine, happened: Arc::clone(&happened) });
        let mut world = self.lock();
        let file = world.disk.path().join(machine.to_string());
        let access = Access::new(daemon, engine, tables.clone(), Local::default(), Blobs::new(&file));
        let own = &mut world.machines[machine];
        own.gossipd.subscribe(Some(tables.clone()));
        own.dockerd.happened = happened;
        own.agent = Some((tokio::spawn(runner::run(access, file)).abort_handle(), tables));
    }

    /// The agent ends at whatever it awaits.
    fn kill_agent(&self, machine: usize) {
        let own = &mut self.lock().machines[machine];
        own.gossipd.subscribe(None);
        own.agent.take().unwrap().0.abort();
    }

    fn set_availability(&self, machine: usize, availability: Availability) {
        for other in &mut self.lock().machines {
            other.gossipd.set_availability(machine, (now_unix_ms(), availability));
        }
    }

    /// Lets a fault begin, last and end.
    async fn suffer(self, machine: usize, fault: Fault, seconds: u64) {
        self.lock().note(&format!("node{machine}: {fault:?} for {seconds} s"));
        if matches!(fault, Fault::Agent | Fault::PowerCut) {
            self.kill_agent(machine);
        }
        {
            let mut world = self.lock();
            let chosen = world.below(4);
            let own = &mut world.machines[machine];
            let victim =
                own.dockerd.running().nth(chosen % own.dockerd.running().count().max(1)).map(|one| one.id.clone());
            match fault {
                Fault::Gossipd => own.gossipd.stop(),
                Fault::Engine(condition) => own.dockerd.condition = condition,
                Fault::Partition => own.is_cut_off = true,
                Fault::PowerCut => {
                    own.gossipd.stop();
                    own.dockerd.restart();
                }
                Fault::Crash => own.dockerd.end(137, |one| Some(&one.id) == victim.as_ref()),
                Fault::Unhealthy => {
                    own.dockerd.programs.iter_mut().for_each(|one| one.is_unhealthy |= Some(&one.id) == victim.as_ref())
                }
                Fault::Agent | Fault::Availability(_) => {}
            }
            if matches!(fault, Fault::Gossipd | Fault::Partition) && seconds > TAKEOVER_S {
                own.hidden_until = Some(Instant::now() + Duration::from_secs(seconds + 15));
            }
        }
        if let Fault::Availability(availability) = fault {
            self.set_availability(machine, availability);
        }
        sleep(Duration::from_secs(seconds) + Duration::from_millis(10)).await;
        match (fault, &mut self.lock().machines[machine]) {
            (Fault::Gossipd | Fault::PowerCut, own) => own.gossipd.start(matches!(fault, Fault::PowerCut)),
            (Fault::Engine(Condition::IsDead), own) => own.dockerd.restart(),
            (Fault::Engine(_), own) => own.dockerd.condition = Condition::Works,
            (_, own) => own.is_cut_off = false,
        }
        match fault {
            Fault::Agent | Fault::PowerCut => self.start_agent(machine),
            Fault::Availability(_) => self.set_availability(machine, Availability::Active),
            _ => {}
        }
        self.lock().machines[machine].is_busy = false;
    }

    /// The Docker API of a manager that has the present specs. Writes that meet are no subject of these lives.
    fn api(&self, client: &Client) -> Option<Api> {
        let mut world = self.lock();
        let machine = world.below(MACHINES);
        let is_heard = |other: &super::Machine| other.gossipd.is_running && !other.is_cut_off;
        let has_majority = world.machines.iter().filter(|other| is_heard(other)).count() * 2 > MACHINES;
        let own = &world.machines[machine];
        let (_, tables) =
            own.agent.as_ref().filter(|_| has_majority && is_heard(own) && own.gossipd.has_registers_of(&world))?;
        let api = Api::new(client.clone(), Docker::new("/nowhere".into()), tables.clone(), Blobs::new(Path::new("")));
        Some(Api { daemon: Arc::new(gossip::Socket { world: self.clone(), machine }), ..api })
    }

    /// Creates, changes or removes a service. A write may fail: its manager has faults, too.
    async fn write(&self, api: &Api, name: &str, stamp: u32) {
        let [verb, count] = [4, 4].map(|below| self.lock().below(below));
        let (mode, mounts) = match name {
            "web" => (json!({ "Replicated": { "Replicas": count } }), json!([])),
            "global" => (json!({ "Global": {} }), json!([])),
            "volume" => (json!({}), json!([{ "Type": "volume", "Source": name, "Target": "/data" }])),
            _ => (json!({}), json!([{ "Type": "bind", "Source": format!("/srv/{name}"), "Target": "/data" }])),
        };
        let present = api.tables.snapshot().services.find(name).filter(|one| one.name == name).map(|one| one.index);
        let mut request = Request::with_parameters(&[("version", &present.unwrap_or(0).to_string())]);
        request.body = json!({ "Name": name, "Mode": mode, "UpdateConfig": { "Monitor": 1_000_000_000, "FailureAction": "continue" },
            "TaskTemplate": { "ContainerSpec": { "Image": format!("life:{stamp}"), "Mounts": mounts } } });
        let (verb, done) = match (present, verb) {
            (None, _) => ("create", api.create_service(&request).await.map(drop)),
            (_, 0) => ("rm", api.remove_service(name).await.map(drop)),
            (_, 1) if name != "global" => ("scale", api.scale_service(name, u32::from(count > 0)).await),
            _ => ("update", api.update_service(name, &request).await.map(drop)),
        };
        self.lock().note(&format!("{verb} {name}: {done:?}"));
    }

    /// How the containers differ from the services.
    fn difference(&self) -> Option<String> {
        let world = self.lock();
        let (mut wanted, mut running) = (BTreeMap::new(), BTreeMap::new());
        for service in world.machines[0].agent.as_ref()?.1.snapshot().services.all() {
            let count = if let Mode::Replicated(replicas) = service.spec.mode { replicas as usize } else { MACHINES };
            wanted.extend((count > 0).then(|| ((service.name.clone(), service.spec.image.clone(), false), count)));
        }
        for one in world.machines.iter().flat_map(|machine| machine.dockerd.running()) {
            *running.entry((one.spec.name.clone(), one.spec.image.clone(), one.is_unhealthy)).or_default() += 1;
        }
        (wanted != running).then(|| format!("wrong tasks: {running:?} run, and {wanted:?} should"))
    }

    /// Waits until all services run as they should.
    async fn calm(&self) {
        let end = Instant::now() + CALM_MAX;
        loop {
            sleep(Duration::from_secs(2)).await;
            match self.difference() {
                Some(difference) if Instant::now() > end => return self.lock().report(difference),
                Some(_) => {}
                None => return self.lock().note("calm"),
            }
        }
    }

    /// Returns after so many steps, or when a rule was broken.
    pub(super) async fn live(&self, steps: u32, client: &Client) {
        (0..MACHINES).for_each(|machine| self.start_agent(machine));
        let mut faults = JoinSet::new();
        for step in 1..=steps {
            let [pause_ms, kind, machine, length] =
                [4_000, 2 * FAULTS.len(), MACHINES, FAULTS_S.len()].map(|below| self.lock().below(below));
            sleep(Duration::from_millis(if pause_ms < 1_000 { pause_ms / 5 } else { pause_ms } as u64)).await;
            if let Some(fault) = FAULTS.get(kind) {
                if !std::mem::replace(&mut self.lock().machines[machine].is_busy, true) {
                    faults.spawn(self.clone().suffer(machine, *fault, FAULTS_S[length]));
                }
            } else if let Some(api) = self.api(client) {
                let name = SERVICES[self.lock().below(SERVICES.len())];
                // Some writes follow each other at once, as `stack rm` and `stack deploy` in a script.
                for _ in 0..=length % 3 {
                    self.write(&api, name, step).await;
                    sleep(Duration::from_millis(100)).await;
                }
            }
            if step % ROUND_STEPS == 0 || step == steps {
                std::mem::take(&mut faults).join_all().await;
                self.calm().await;
            }
            if self.lock().broken.is_some() {
                return;
            }
        }
    }
}
