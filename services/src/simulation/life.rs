//! A random life: writes through the Docker API, faults that end by themselves, and times of calm after which all services have to run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gossipd::record::Availability;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::data::Disk;
use super::engine::{self, Condition, Program};
use super::operator::{NETWORK, VOLUME, spec};
use super::{Shared, gossip};
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::host::clock::{SIMULATED, now_unix_ms};
use crate::host::local::Local;
use crate::status::{conflicts, slots};
use crate::tasks::access::Access;
use crate::tasks::fence::Fence;
use crate::tasks::runner;

const OBJECTS: [&str; 9] = ["web", "web2", "inner", "global", "volume", "folder", "folder2", "job", NETWORK];
/// The kinds of services in a life with volumes only. Its faults meet a writer more often.
pub(super) const WITH_VOLUMES: [&str; 5] = ["volume", "volume", "volume", "sharer", "reader"];
/// The kinds of services in a life whose tasks end by themselves, and whose updates are rolled back.
const WITH_ENDS: [&str; 6] = ["once", "once", "retry", "job", "careful", "web"];
/// How long faults last, in seconds.
const FAULTS_S: [u64; 7] = [0, 1, 3, 7, 13, 20, 40];
/// The other nodes start the tasks of a node that they have not heard for about so long, in seconds.
const TAKEOVER_S: u64 = 12;
/// Steps between two times of calm.
const ROUND_STEPS: u32 = 10;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    Agent,
    Gossipd,
    Engine(Condition),
    Partition,
    PowerCut,
    Availability(Availability),
    Crash,
    Unhealthy,
    /// The machine boots without the disk of its engine. An operator mounts the disk later, and restarts the engine.
    DiskIsLate,
    /// An operator runs a container with a volume, which writes to it or does not.
    StrayVolume(bool),
    VolumeIsRemoved,
    /// The disk of gossipd refuses writes.
    FullDisk,
    /// The disk with the containers is full.
    FullEngineDisk,
    /// gossipd answers probes, and takes no news.
    Deaf,
    /// `systemctl restart docker`: requests wait in its socket, and the next process answers them.
    EngineRestarts,
}

const FAULTS: [Fault; 20] = [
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
    Fault::Availability(Availability::Drain),
    Fault::DiskIsLate,
    Fault::StrayVolume(true),
    Fault::StrayVolume(false),
    Fault::VolumeIsRemoved,
    Fault::FullDisk,
    Fault::FullEngineDisk,
    Fault::EngineRestarts,
];

impl Shared {
    /// The state directory of an agent.
    pub(super) fn state_dir(&self, machine: usize) -> PathBuf {
        self.lock().disk.path().join(machine.to_string())
    }

    pub(super) fn start_agent(&self, machine: usize) {
        let (tables, happened, local) = (SharedTables::new(), Arc::default(), Local::default());
        let daemon = Arc::new(gossip::Socket { world: self.clone(), machine });
        let engine = Arc::new(engine::Socket { world: self.clone(), machine, happened: Arc::clone(&happened) });
        let writes = self.api(machine, tables.clone()).writes;
        let state_dir = self.state_dir(machine);
        let mut world = self.lock();
        let access = Access::new(daemon, engine.clone(), tables.clone(), local.clone(), Blobs::new(&state_dir));
        let own = &mut world.machines[machine];
        own.holds = local.holds.clone();
        own.gossipd.subscribe(Some(tables.clone()));
        own.dockerd.happened = happened;
        own.dockerd.happened.anything();
        let agent = async move {
            let fence = Fence::load(&state_dir, engine).guard(&*writes.daemon, &writes.tables, &local);
            tokio::join!(biased; runner::run(access, &state_dir), fence, writes.keep_objects_whole(), conflicts::report(&*writes.daemon, &writes.tables),
                slots::report(&*writes.daemon, &writes.tables))
        };
        let (mut agent, shared) = (Box::pin(agent), self.clone());
        let agent = std::future::poll_fn(move |context| {
            let ahead = Duration::from_millis(shared.lock().machines[machine].gossipd.clock_ahead_ms);
            SIMULATED.set(SIMULATED.get().map(|(start, ids)| (start - ahead, ids)));
            let polled = agent.as_mut().poll(context);
            SIMULATED.set(SIMULATED.get().map(|(start, ids)| (start + ahead, ids)));
            polled
        });
        own.agent = Some((tokio::spawn(agent).abort_handle(), tables));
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

    /// Restarts the engine of a machine with another disk; none: with a new disk. Returns the disk that it had, with its containers.
    pub(super) fn change_disk(&self, machine: usize, other: Option<(Disk, Vec<Program>)>) -> (Disk, Vec<Program>) {
        let mut world = self.lock();
        let new = Disk { mark: world.trace.len() as u64 + 2, ..Disk::default() };
        let ((disk, programs), engine) = (other.unwrap_or((new, Vec::new())), &mut world.machines[machine].dockerd);
        engine.restart();
        (std::mem::replace(&mut engine.disk, disk), std::mem::replace(&mut engine.programs, programs))
    }

    /// Separates these machines from the others.
    pub(super) fn split(&self, machines: impl Iterator<Item = usize>) {
        let mut world = self.lock();
        for machine in machines {
            world.note(&format!("node{machine} is split off"));
            world.machines[machine].side = 1;
        }
    }

    pub(super) fn heal(&self) {
        let mut world = self.lock();
        world.note("the network is whole");
        for machine in &mut world.machines {
            (machine.side, machine.gossipd.generation) = (0, machine.gossipd.generation + 1);
        }
    }

    /// Lets a fault begin, last and end.
    pub(super) async fn suffer(self, machine: usize, fault: Fault, seconds: u64) {
        match fault {
            Fault::DiskIsLate => {
                self.lock().note(&format!("node{machine}: {fault:?} for {seconds} s"));
                let disk = self.change_disk(machine, None);
                self.have(machine, Fault::PowerCut, 1).await;
                sleep(Duration::from_secs(seconds)).await;
                self.have(machine, Fault::Engine(Condition::IsDead), 0).await;
                self.change_disk(machine, Some(disk));
            }
            Fault::StrayVolume(writes) => {
                self.lock().write_by_hand(machine, VOLUME, writes.then(|| "stray".to_owned()))
            }
            Fault::VolumeIsRemoved => self.lock().remove_volume(machine, VOLUME),
            _ => self.have(machine, fault, seconds).await,
        }
        self.lock().machines[machine].is_busy = false;
    }

    /// A fault of a program, of a disk, of the network or of the power.
    pub(super) async fn have(&self, machine: usize, fault: Fault, seconds: u64) {
        // The start of an engine takes some time.
        let seconds = if matches!(fault, Fault::Engine(Condition::IsDead)) { seconds.max(2) } else { seconds };
        self.lock().note(&format!("node{machine}: {fault:?} for {seconds} s"));
        self.begin(machine, fault);
        if matches!(fault, Fault::Gossipd | Fault::Partition) && seconds > TAKEOVER_S {
            self.lock().machines[machine].hidden_until = Some(Instant::now() + Duration::from_secs(seconds + 15));
        }
        sleep(Duration::from_secs(seconds) + Duration::from_millis(10)).await;
        self.end(machine, fault);
    }

    pub(super) fn begin(&self, machine: usize, fault: Fault) {
        if matches!(fault, Fault::Agent | Fault::PowerCut) {
            self.kill_agent(machine);
        }
        {
            let mut world = self.lock();
            let chosen = world.below(4);
            let own = &mut world.machines[machine];
            let victim = own
                .dockerd
                .running()
                .nth(chosen % own.dockerd.running().count().max(1))
                .map(|program| program.id.clone());
            match fault {
                Fault::Gossipd => {
                    own.gossipd.stop();
                    own.gossipd.refuses = true;
                }
                Fault::Engine(condition) => own.dockerd.condition = condition,
                Fault::Partition => own.is_cut_off = true,
                Fault::PowerCut => {
                    own.gossipd.stop();
                    own.gossipd.refuses = false;
                    own.dockerd.restart();
                }
                Fault::Crash => own.dockerd.end(137, |program| Some(&program.id) == victim.as_ref()),
                Fault::Unhealthy => own.dockerd.sicken(|program| Some(&program.id) == victim.as_ref()),
                Fault::FullDisk => own.gossipd.is_full = true,
                Fault::FullEngineDisk => own.dockerd.is_full = true,
                Fault::Deaf => own.gossipd.is_slow = true,
                Fault::EngineRestarts => {
                    own.dockerd.end(0, |_| true);
                    own.dockerd.condition = Condition::Hangs;
                }
                _ => {}
            }
        }
        if let Fault::Availability(availability) = fault {
            self.set_availability(machine, availability);
        }
    }

    pub(super) fn end(&self, machine: usize, fault: Fault) {
        match (fault, &mut self.lock().machines[machine]) {
            (Fault::Gossipd | Fault::PowerCut, own) => own.gossipd.start(matches!(fault, Fault::PowerCut)),
            (Fault::Engine(Condition::IsDead) | Fault::EngineRestarts, own) => own.dockerd.restart(),
            (Fault::Engine(_), own) => own.dockerd.condition = Condition::Works,
            (Fault::FullDisk, own) => own.gossipd.is_full = false,
            (Fault::FullEngineDisk, own) => own.dockerd.is_full = false,
            (Fault::Deaf, own) => own.gossipd.is_slow = false,
            (Fault::Partition, own) => (own.is_cut_off, own.gossipd.generation) = (false, own.gossipd.generation + 1),
            _ => {}
        }
        match fault {
            Fault::Agent | Fault::PowerCut => self.start_agent(machine),
            Fault::Availability(_) => self.set_availability(machine, Availability::Active),
            _ => {}
        }
    }

    /// Creates, changes or removes a service or a network, through any manager. A write may fail: its manager has faults, too.
    async fn write(self, machine: usize, name: &'static str, stamp: u32, times: usize) {
        // Some writes follow each other at once, as `stack rm` and `stack deploy` in a script.
        for _ in 0..times {
            let [verb, count] = [4, 4].map(|below| self.lock().below(below));
            let Some(operator) = self.operator(machine) else { return };
            let exists = operator.api.tables.snapshot().services.has_name(name);
            let _ = match (name, exists, verb) {
                (NETWORK, _, 0 | 1) => operator.remove_network().await,
                (NETWORK, ..) => operator.create_network(true).await,
                (_, true, 0) => operator.remove(name).await,
                ("once" | "retry" | "careful", ..) => operator.deploy(&spec(name, stamp, 2)).await,
                (VOLUME, true, 1 | 2) => operator.scale(name, u32::try_from(count).unwrap()).await,
                (_, true, 1) if name != "global" => operator.scale(name, u32::from(count > 0)).await,
                _ => operator.deploy(&spec(name, stamp, count)).await,
            };
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns after so many steps, or when a rule was broken.
    pub(super) async fn live(&self, steps: u32) {
        let objects = [&OBJECTS[..], &WITH_ENDS, &WITH_ENDS, &WITH_VOLUMES, &WITH_VOLUMES][self.lock().below(5)];
        self.live_with(objects, steps, true).await;
    }

    /// The same with these kinds of services. `may_endure`: some rounds end with a [lasting fault](Self::endure).
    pub(super) async fn live_with(&self, objects: &[&'static str], steps: u32, may_endure: bool) {
        let mut faults = JoinSet::new();
        let machines = self.lock().machines.len();
        let managers = self.lock().managers;
        for step in 1..=steps {
            let [pause_ms, kind, machine, length] =
                [4_000, 2 * FAULTS.len(), machines, FAULTS_S.len()].map(|below| self.lock().below(below));
            sleep(Duration::from_millis(if pause_ms < 1_000 { pause_ms / 5 } else { pause_ms } as u64)).await;
            if let Some(fault) = FAULTS.get(kind) {
                // As the manual says, both halves of a cluster can start a slot for the first time, each with its own volume.
                let is_split = matches!(fault, Fault::Partition) && machines == 2 && objects.contains(&VOLUME);
                let fault = if is_split { &Fault::Gossipd } else { fault };
                if !std::mem::replace(&mut self.lock().machines[machine].is_busy, true) {
                    faults.spawn(self.clone().suffer(machine, *fault, FAULTS_S[length]));
                }
            } else if objects == WITH_VOLUMES && kind % 4 == 0 {
                faults.spawn(self.clone().move_at_random(machine % managers));
            } else {
                let [name, other] = [objects.len(), 4 * managers].map(|below| self.lock().below(below));
                faults.spawn(self.clone().write(machine % managers, objects[name], step, 1 + length % 3));
                if other < managers {
                    faults.spawn(self.clone().write(other, objects[name], step + 1_000, 1));
                }
            }
            if step % ROUND_STEPS == 0 || step == steps {
                std::mem::take(&mut faults).join_all().await;
                self.calm().await;
                self.review_copies().await;
                self.settle().await;
                let endures = may_endure && self.lock().below(3) == 0;
                if endures && self.lock().broken.is_none() {
                    self.endure().await;
                }
            }
            if self.lock().broken.is_some() {
                return;
            }
        }
    }
}
