//! A stand-in for the Docker Engine of each machine. It can hang, die, and answer late. Its containers run on meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::data::{Disk, Files, Folder};
use super::operator::VOLUME;
use super::{Shared, World};
use crate::engine::Unanswered;
use crate::engine::api::{Engine, Image};
use crate::engine::bare::BareContainer;
use crate::engine::containers::{Connection, Container, Health, Listed, Phase};
use crate::engine::request::NewContainer;
use crate::engine::watcher::Happened;
use crate::host::Pending;
use crate::host::clock::now_unix_ms;
use crate::model::net::{PublishedPort, Subnet};
use crate::model::network::DOCKER_NETWORK;
use crate::model::resources::Offer;
use crate::model::service::{Mount, MountKind, ServiceSpec};
use crate::model::task::TaskName;
use crate::model::volumes::folders::{Interest, Seen};
use crate::model::volumes::inventory::{Found, Inventory, Known, Questions};

/// How long a container with a mount writes on after its stop signal, as a database that flushes.
const FLUSH: Duration = Duration::from_secs(2);
/// Its program fails soon after each start.
pub(super) const BROKEN_IMAGE: &str = "life:broken";
/// Only some machines have the images with this prefix, and no registry has them.
pub(super) const LOCAL_IMAGE: &str = "local";
/// With these variables, the engine refuses to create a container, or the container stays in its start period.
pub(super) const NO_CONTAINER: &str = "NO_CONTAINER=1";
pub(super) const NEVER_HEALTHY: &str = "NEVER_HEALTHY=1";
/// How long the task of a job works.
const WORK: Duration = Duration::from_secs(2);
/// How long the task of a service works whose tasks do not start again after a success.
const LONG_WORK: Duration = Duration::from_secs(8);
/// That of the real client.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Works,
    IsLate,
    Hangs,
    IsDead,
}

/// A kind of request about containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    List,
    Stop,
    Remove,
}

#[derive(Debug)]
pub(super) struct Program {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) spec: ServiceSpec,
    labels: BTreeMap<String, String>,
    address: Option<IpAddr>,
    pub(super) phase: Phase,
    pub(super) is_unhealthy: bool,
    /// When its health check passes for the first time.
    warm_at: Instant,
    /// The port that it opens then, from its variable `PORT`; 0 for no port. None: it has a health check, and the agent cannot read its sockets.
    port: Option<u16>,
    /// It fails soon after its start.
    is_broken: bool,
    exit_code: i64,
    /// The container has got its stop signal.
    ends_at: Option<Instant>,
    /// The container is the task of a job, and has started.
    done_at: Option<Instant>,
    /// The present process of the engine has seen its end.
    is_end_seen: bool,
    ended_at: Option<Instant>,
    /// The container has ended on a full disk, so the engine's list has it as running.
    is_end_unlisted: bool,
    /// Its service, and what tells the versions of that service apart.
    version: (String, String),
}

/// The id of a service, what its tasks run, and a slot. The slot of a global service is the id of its node.
pub(super) type Run = (String, String, String);

/// Whether the program of a service runs until it is stopped. A database does that with each restart policy.
pub(super) fn is_server(spec: &ServiceSpec) -> bool {
    spec.restart.after_success || spec.name == VOLUME
}

fn has_variable(spec: &ServiceSpec, variable: &str) -> bool {
    spec.env.iter().any(|own| own == variable)
}

/// What tells the versions of a service apart.
pub(super) fn version_of(spec: &Value) -> String {
    let template = &spec["TaskTemplate"];
    format!("{} {}", template["ContainerSpec"]["Image"], template["ForceUpdate"].as_u64().unwrap_or(0))
}

impl Program {
    pub(super) fn has_ended(&self) -> bool {
        self.phase == Phase::Exited
    }

    pub(super) fn run(&self) -> Run {
        (self.version.0.clone(), self.version.1.clone(), TaskName::parse(&self.name).slot.to_owned())
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    pub(super) fn is_warm(&self) -> bool {
        self.warm_at <= Instant::now()
    }

    /// Its image and its slot. The name of a task in slot 0 has the id of its node.
    pub(super) fn work(&self) -> (String, u32) {
        (self.spec.image.clone(), TaskName::parse(&self.name).slot.parse().unwrap_or(0))
    }
}

#[derive(Debug, Default)]
pub(super) struct Dockerd {
    pub(super) condition: Condition,
    /// The engine never answers such requests.
    pub(super) ignored: Option<Call>,
    pub(super) programs: Vec<Program>,
    pub(super) disk: Disk,
    /// The paths of its machine that are on no file server.
    pub(super) folders: BTreeMap<String, Folder>,
    /// The rows on a disk that is not mounted. `forget` gives them up, too.
    pub(super) unmounted: BTreeSet<String>,
    /// How long a new container takes to become healthy.
    pub(super) warm_up: Duration,
    /// All programs fail here, as that of [`BROKEN_IMAGE`] does.
    pub(super) fails_programs: bool,
    /// No program listens on its ports.
    pub(super) has_closed_ports: bool,
    /// The engine lists no volumes.
    pub(super) has_broken_plugin: bool,
    /// How long the engine calls a dead plugin for each list of volumes.
    pub(super) list_delay: Duration,
    /// The image and the slot of each task of a job that has done its work.
    pub(super) done: Vec<(String, u32)>,
    /// The runs that have done their work, and those whose programs have failed.
    pub(super) completed: BTreeSet<Run>,
    pub(super) failed: BTreeSet<Run>,
    /// The disk with its containers is full.
    pub(super) is_full: bool,
    /// While these hold, no image arrives, and containers stay in their start periods.
    pub(super) is_pulling: bool,
    pub(super) is_warming: bool,
    /// See [`LOCAL_IMAGE`].
    pub(super) has_local_images: bool,
    /// The volumes that moves keep in use, each until its value is dropped.
    pub(super) pins: Vec<Weak<String>>,
    /// The engine runs with `userns-remap`.
    pub(super) is_remapped: bool,
    /// Grows with each start of the engine.
    pub(super) process: u64,
    /// That of the agent.
    pub(super) happened: Arc<Happened>,
}

impl Dockerd {
    fn find(&mut self, reference: &str) -> Result<&mut Program> {
        self.programs
            .iter_mut()
            .find(|program| program.name == reference || program.id == reference)
            .context("no such container")
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Program> {
        self.programs.iter().filter(|program| program.phase.lives())
    }

    /// Ends the containers for which a condition holds.
    pub(super) fn end(&mut self, exit_code: i64, ends: impl Fn(&Program) -> bool) {
        for one in self.programs.iter_mut().filter(|program| program.phase.lives() && ends(program)) {
            (one.phase, one.exit_code, one.is_end_seen) = (Phase::Exited, exit_code, true);
            (one.is_end_unlisted, one.ended_at) = (self.is_full, Some(Instant::now()));
            self.failed.extend((exit_code != 0).then(|| one.run()));
            self.happened.end_task(&one.id);
        }
    }

    /// The health checks of some containers fail from now on.
    pub(super) fn sicken(&mut self, is_meant: impl Fn(&Program) -> bool) {
        for one in self.programs.iter_mut().filter(|program| is_meant(program)) {
            one.is_unhealthy = true;
            self.failed.insert(one.run());
        }
    }

    pub(super) fn tick(&mut self) {
        let is_done = |program: &Program| program.done_at.is_some_and(|at| at <= Instant::now());
        self.done.extend(
            self.programs.iter().filter(|program| program.phase.lives() && is_done(program)).map(Program::work),
        );
        self.completed
            .extend(self.programs.iter().filter(|program| program.phase.lives() && is_done(program)).map(Program::run));
        self.end(0, is_done);
        let is_over = |program: &Program| program.ends_at.is_some_and(|at| at <= Instant::now());
        self.end(1, |program| is_over(program) && program.is_broken);
        // As nginx does after its stop signal.
        self.end(0, is_over);
    }

    /// A new process kills the containers of the last one. Docker 20.10 gives them the exit code 0.
    pub(super) fn restart(&mut self) {
        self.end(0, |_| true);
        self.forget_events();
        self.programs.iter_mut().for_each(|program| program.is_end_unlisted = false);
        (self.condition, self.process) = (Condition::Works, self.process + 1);
        self.happened.anything();
    }

    /// The engine keeps only its last events.
    pub(super) fn forget_events(&mut self) {
        self.programs.iter_mut().for_each(|program| program.is_end_seen = false);
    }

    /// Sends the stop signal. Returns whether the container had ended.
    fn signal(&mut self, reference: &str) -> bool {
        let Some(one) = self.find(reference).ok().filter(|program| program.phase.lives()) else { return true };
        one.ends_at.get_or_insert(Instant::now() + if one.spec.mounts.is_empty() { INTERVAL } else { FLUSH });
        // The program gives up its work. No agent could tell a success in the grace period from a clean stop.
        one.done_at = None;
        false
    }
}

/// The socket of one machine's engine.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) world: Shared,
    pub(super) machine: usize,
    pub(super) happened: Arc<Happened>,
}

impl Socket {
    fn with<T>(&self, work: impl FnOnce(&mut Dockerd) -> T) -> T {
        work(&mut self.world.lock().machines[self.machine].dockerd)
    }

    /// The way of a request to the engine, or of its answer back.
    async fn pass(&self) -> Result<()> {
        let is_late = self.with(|engine| engine.condition == Condition::IsLate);
        let delay_ms = self.world.lock().below(if is_late { 3_000 } else { 20 });
        sleep(Duration::from_millis(delay_ms as u64 + 1)).await;
        loop {
            match self.with(|engine| engine.condition) {
                Condition::Works | Condition::IsLate => return Ok(()),
                Condition::IsDead => bail!("the Docker Engine does not answer"),
                Condition::Hangs => sleep(INTERVAL).await,
            }
        }
    }

    async fn change<T>(&self, change: impl FnOnce(&mut World) -> Result<T>) -> Result<T> {
        self.pass().await?;
        let answer = change(&mut self.world.lock());
        self.pass().await.and(answer)
    }

    fn ask<'a, T: Send + 'a>(
        &'a self,
        ask: impl FnOnce(&mut Dockerd) -> Result<T> + Send + 'a,
    ) -> Pending<'a, Result<T>> {
        Box::pin(async move {
            let answer = self.change(|world| ask(&mut world.machines[self.machine].dockerd));
            timeout(QUESTION_TIMEOUT, answer).await.context(Unanswered(QUESTION_TIMEOUT))?
        })
    }

    fn ignores(&self, call: Call) -> bool {
        self.with(|engine| engine.ignored == Some(call))
    }

    fn has_no_process(&self, id: &str) -> bool {
        self.with(|engine| !engine.find(id).is_ok_and(|program| program.phase.lives()))
    }

    async fn wait_for_end(&self, container: &str) {
        while !self.has_no_process(container) {
            sleep(INTERVAL).await;
        }
    }
}

impl Engine for Socket {
    fn socket(&self) -> &Path {
        Path::new("docker.sock")
    }

    fn happened(&self) -> &Happened {
        &self.happened
    }

    fn version(&self) -> Pending<'_, Result<String>> {
        self.ask(|_| Ok("28.0.0".to_owned()))
    }

    fn generic_resources(&self) -> Pending<'_, Result<Offer>> {
        Box::pin(async { Ok(Offer::default()) })
    }

    fn limit_packets<'a>(&'a self, _: &'a str, _: Ipv4Addr, _: u64) -> Pending<'a, Result<()>> {
        Box::pin(self.pass())
    }

    fn list<'a>(&'a self, label: &'a str, all: bool) -> Pending<'a, Result<Vec<Listed>>> {
        if self.ignores(Call::List) {
            return Box::pin(pending());
        }
        let has_label = move |program: &&Program| {
            program.labels.iter().any(|(key, value)| label == key || label == format!("{key}={value}"))
        };
        let listed = |program: &Program| {
            let status = if program.is_unhealthy && program.phase.lives() { "Up (unhealthy)" } else { "" }.to_owned();
            let mut listed = Listed {
                id: program.id.clone(),
                names: vec![format!("/{}", program.name)],
                state: if program.is_end_unlisted { Phase::Running } else { program.phase },
                status,
                ..Listed::default()
            };
            let address = program
                .address
                .filter(|_| program.phase.lives())
                .map(|address| address.to_string())
                .unwrap_or_default();
            listed
                .network_settings
                .networks
                .insert(DOCKER_NETWORK.to_owned(), Connection { address, ..Connection::default() });
            listed
        };
        self.ask(move |engine| {
            Ok(engine
                .programs
                .iter()
                .filter(has_label)
                .filter(|program| all || program.phase.lives())
                .map(listed)
                .collect())
        })
    }

    fn inspect<'a>(&'a self, container: &'a str) -> Pending<'a, Result<Container>> {
        self.ask(|engine| {
            let (one, mut found) = (engine.find(container)?, Container::default());
            (found.state.running, found.state.exit_code) = (one.phase.lives(), Some(one.exit_code));
            found.state.status = one.phase;
            if let Some(ended_at) = one.ended_at {
                let at = UNIX_EPOCH + Duration::from_millis(now_unix_ms()) - ended_at.elapsed();
                found.state.finished_at = humantime::format_rfc3339_nanos(at).to_string();
            }
            found.state.health.status = if one.is_unhealthy {
                Health::Unhealthy
            } else if has_variable(&one.spec, NEVER_HEALTHY) {
                Health::Starting
            } else if one.port.is_some() {
                Health::Unchecked
            } else if one.is_warm() && !engine.is_warming {
                Health::Healthy
            } else {
                Health::Starting
            };
            Ok(found)
        })
    }

    fn has_seen_end<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>> {
        self.ask(|engine| Ok(engine.find(container)?.is_end_seen))
    }

    fn full_disk(&self) -> Pending<'_, Result<Option<PathBuf>>> {
        self.ask(|engine| Ok(engine.is_full.then(|| "/var/lib/docker/containers".into())))
    }

    fn root_of_containers(&self) -> Pending<'_, Result<(u32, u32)>> {
        self.ask(|_| Ok((0, 0)))
    }

    fn process(&self) -> Option<u64> {
        Some(self.with(|engine| engine.process))
    }

    fn volumes(&self, questions: Questions) -> Pending<'_, Result<Inventory>> {
        let delay = self.with(|engine| engine.list_delay);
        let listed = self.ask(move |engine| {
            anyhow::ensure!(!engine.has_broken_plugin, "a volume plugin does not answer");
            Ok(engine.disk.inventory(&questions))
        });
        Box::pin(async move {
            let listed = listed.await;
            if !delay.is_zero() {
                sleep(delay).await;
            }
            listed
        })
    }

    fn unlisted_volumes(&self, known: Arc<Known>) -> Pending<'_, Option<BTreeSet<String>>> {
        let names = self.with(|engine| {
            let local = engine.disk.volumes.iter().filter(|(_, files)| !files.is_global);
            let new = local
                .filter(|(name, files)| known.get(*name).is_none_or(|is_empty| *is_empty && !files.rows.is_empty()));
            new.map(|(name, _)| name.clone()).collect()
        });
        Box::pin(async { Some(names) })
    }

    fn find_volume<'a>(&'a self, name: &'a str) -> Pending<'a, Result<Option<Found>>> {
        self.ask(move |Dockerd { disk, .. }| {
            let found = |files: &Files| Found {
                folder: (!files.is_global).then_some(disk.mark),
                export: files.is_global.into(),
                root: disk.root(name),
            };
            Ok(disk.volumes.get(name).map(found))
        })
    }

    fn has_files(&self, folder: PathBuf) -> Pending<'_, bool> {
        let root = self.with(|engine| engine.disk.root(folder.to_str().unwrap().trim_start_matches('/')));
        Box::pin(async move { root.is_none_or(|root| root.has_files) })
    }

    fn folders(&self, paths: BTreeMap<String, Interest>) -> Pending<'_, BTreeMap<String, Seen>> {
        let look = |(path, interest): (String, Interest)| {
            (path.clone(), self.with(|engine| Folder::seen(engine.folders.get(&path), &path, interest)))
        };
        let seen = paths.into_iter().map(look).collect();
        Box::pin(async { seen })
    }

    fn remove_stamp(&self, _: PathBuf, _: u64) -> Pending<'_, Result<()>> {
        Box::pin(async { bail!("these disks have no stamps") })
    }

    fn ensure_image<'a>(&'a self, image: Image<'a>) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            while self.with(|engine| engine.is_pulling) {
                sleep(INTERVAL).await;
            }
            let is_local = image.name.starts_with(LOCAL_IMAGE);
            self.ask(|engine| if is_local && !engine.has_local_images { bail!("no such image") } else { Ok(()) }).await
        })
    }

    fn ensure_network(&self, _: Subnet) -> Pending<'_, Result<BTreeSet<IpAddr>>> {
        self.ask(|engine| Ok(engine.running().filter_map(|program| program.address).collect()))
    }

    fn create<'a>(
        &'a self,
        NewContainer { name, task, labels, address, .. }: NewContainer<'a>,
    ) -> Pending<'a, Result<String>> {
        Box::pin(self.change(move |world| {
            let engine = &mut world.machines[self.machine].dockerd;
            anyhow::ensure!(!engine.is_full, "no space left on device");
            anyhow::ensure!(!has_variable(&task.spec, NO_CONTAINER), "bind source path does not exist");
            let version = (labels["com.docker.swarm.service.id"].clone(), version_of(&task.content));
            let is_volume = |mount: &&Mount| mount.kind == MountKind::Volume;
            task.spec.mounts.iter().filter(is_volume).for_each(|mount| engine.disk.write(&mount.source, []));
            engine.programs.push(Program {
                id: format!("id of {name}"),
                name: name.to_owned(),
                spec: task.spec.clone(),
                labels,
                address: address.map(|(address, _)| address),
                phase: Phase::Created,
                is_unhealthy: false,
                warm_at: Instant::now(),
                port: task.spec.env.iter().find_map(|variable| variable.strip_prefix("PORT=")?.parse().ok()),
                is_broken: engine.fails_programs || task.spec.image == BROKEN_IMAGE,
                exit_code: 0,
                ends_at: None,
                done_at: None,
                is_end_seen: false,
                ended_at: None,
                is_end_unlisted: false,
                version,
            });
            engine.happened.tasks.notify_one();
            engine.happened.volumes.notify_one();
            Ok(format!("id of {name}"))
        }))
    }

    fn create_bare<'a>(&'a self, _: &'a str) -> Pending<'a, Result<BareContainer>> {
        Box::pin(async { Ok(BareContainer::simulated()) })
    }

    fn link_target<'a>(&'a self, _: &'a str, _: &'a Path) -> Pending<'a, Result<Option<String>>> {
        Box::pin(async { Ok(None) })
    }

    fn copy_files<'a>(&'a self, _: &'a str, _: &'a [u8]) -> Pending<'a, Result<()>> {
        Box::pin(self.pass())
    }

    fn start<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>> {
        Box::pin(self.change(|world| {
            let one = world.machines[self.machine].dockerd.find(container)?;
            let (name, spec) = (one.name.clone(), one.spec.clone());
            let (service, ..) = one.run();
            world.check_start(self.machine, (&service, &name), &spec);
            let warm_at = Instant::now() + world.machines[self.machine].dockerd.warm_up;
            let one = world.machines[self.machine].dockerd.find(container)?;
            one.warm_at = warm_at;
            let work = if spec.is_job() { Some(WORK) } else { (!is_server(&spec)).then_some(LONG_WORK) };
            (one.phase, one.done_at) = (Phase::Running, work.map(|work| Instant::now() + work));
            one.ends_at = one.is_broken.then(|| Instant::now() + Duration::from_millis(300));
            let run = one.run();
            world.check_run(run, &spec);
            self.happened.tasks.notify_one();
            Ok(())
        }))
    }

    fn stop<'a>(&'a self, container: &'a str) -> Pending<'a, Result<bool>> {
        if self.ignores(Call::Stop) {
            return Box::pin(pending());
        }
        Box::pin(async move {
            self.pass().await?;
            let had_ended = self.with(|engine| engine.signal(container));
            self.wait_for_end(container).await;
            self.pass().await.map(|()| had_ended)
        })
    }

    fn remove<'a>(&'a self, container: &'a str) -> Pending<'a, Result<()>> {
        if self.ignores(Call::Remove) {
            return Box::pin(pending());
        }
        self.ask(move |engine| {
            engine.programs.retain(|program| program.name != container);
            Ok(())
        })
    }

    fn listening_ports(&self) -> Pending<'_, BTreeSet<PublishedPort>> {
        Box::pin(async { BTreeSet::new() })
    }

    fn listening_ports_of(&self, _: BTreeSet<String>) -> Pending<'_, BTreeSet<PublishedPort>> {
        Box::pin(async { BTreeSet::new() })
    }

    fn tcp_ports<'a>(&'a self, container: &'a str) -> Pending<'a, Result<BTreeSet<u16>>> {
        let ports = self.with(|engine| {
            let one = engine.find(container)?;
            let port = one.port.context("no such network namespace")?;
            Ok(BTreeSet::from_iter((one.is_warm() && port > 0).then_some(port)))
        });
        Box::pin(async { ports })
    }

    fn accepts(&self, _: SocketAddr) -> Pending<'_, bool> {
        Box::pin(async { self.with(|engine| !engine.has_closed_ports) })
    }

    fn without_process(&self, mut ids: BTreeSet<String>) -> Pending<'_, BTreeSet<String>> {
        ids.retain(|id| self.has_no_process(id));
        Box::pin(async { ids })
    }

    fn stop_processes<'a>(&'a self, id: &'a str, _: Option<&'a str>, _: Duration) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            self.with(|engine| engine.signal(id));
            self.wait_for_end(id).await;
            Ok(())
        })
    }
}
