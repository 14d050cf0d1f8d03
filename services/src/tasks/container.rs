//! What takes time with the container of one task: pulling its image, starting it, waiting until it is healthy, stopping it.
//!
//! The [`runner`](crate::tasks::runner) starts a step for each of these, and gets the result when it is done. Order, so that no connection fails:
//! * A task is ready when its container is healthy, and its published TCP ports accept connections. Without a health check, it also has to
//!   [listen](super::listening) as the other tasks do. Then it enters the mesh. It counts as running when the agents of all nodes have that.
//! * A task that stops leaves the mesh first. Its container stops when the agents of all nodes have that.
//! * A task that stops keeps its networks and its host name until its container has ended: clusters hand their data over.
//! * A task with data, or a singleton, counts as ended only when its container is known to have ended. Without the engine, its processes tell.
//!
//! # Endpoint of a task that starts
//! Each write travels to all nodes, so each one has a purpose there:
//!
//! | state | why other nodes need it |
//! |---|---|
//! | claimed | the claims of a slot are compared |
//! | starting | later claims give way |
//! | starting, with its address | `tasks.NAME` leads to it, and the containers of its networks reach it |
//! | starting, enabled | published ports lead to it |
//! | running | all nodes have the address and the ports, so other tasks may give way to it |

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use gossipd::api::{BOOT_LABEL, EndpointSpec, EndpointsRequest, Port, STAYS_LABEL, Service as ServiceName, boot_id};
use gossipd::record::NodeId;
use gossipd::record::network::{EndpointState, PORTS_MAX, Protocol};
use gossipd_core::reserved::{CONFIGS_LABEL, TASK_LABEL};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::access::{Access, Deferred, Interrupted};
use super::config_places::Configs;
use super::exit::{EXIT_TIMEOUT, Exit, MOUNTED, Witness, exit_of, unhealthy};
use super::expected_volumes::{Expected, check_volumes};
use super::fence::FENCED;
use super::files::ReadyFiles;
use super::listening::Listening;
use super::mounted_files;
use crate::blobs::exchange::has_sender;
use crate::blobs::{Reference, secret_text};
use crate::dns::hidden_names;
use crate::engine::api::Image;
use crate::engine::containers::{Container, Health, Phase};
use crate::engine::logins::is_refusal;
use crate::engine::request::NewContainer;
use crate::host::addresses::Held;
use crate::model::document::Document;
use crate::model::mutants::Mutant;
use crate::model::net::Subnet;
use crate::model::record::TaskRecord;
use crate::model::resources::variables;
use crate::model::tar::{File, archive};
use crate::model::task::{ServiceRef, State, TaskName};
use crate::model::template::{Expanded, Names};

/// Twice the interval in which Traefik reads the tasks of a Swarm.
const LINGER: Duration = Duration::from_secs(30);
/// How long a step waits for the agents of all nodes.
pub(super) const MESH_WAIT: Duration = Duration::from_secs(5);
/// How long a task may take until its published ports accept connections.
const PORT_WAIT: Duration = Duration::from_secs(10);
/// How long a task waits for its login at the registry.
const LOGIN_WAIT: Duration = Duration::from_secs(10);
/// Pause before another task of a one-shot slot, after a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);
/// Interval of looking whether a container is ready.
const READY_INTERVAL: Duration = Duration::from_millis(100);

/// When the Docker Engine is told again to stop a container that it has not stopped.
pub(crate) const STOP_RETRY: Duration = Duration::from_secs(5);

/// Label of a container: the id of its service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// A container that has been started.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) container: String,
    /// Its stop signal, which may be that of its image.
    pub(crate) signal: Option<String>,
    /// None: it has that of the node.
    pub(crate) address: Option<Held>,
    pub(crate) now: Outcome,
}

/// What has become of a container that has been started.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The task takes traffic at this address. See [`TaskRecord::is_closed`] and [`TaskRecord::listens`].
    Serves {
        address: IpAddr,
        is_closed: bool,
        listens: Option<BTreeSet<u16>>,
    },
    Ended(Exit),
}

/// How a container has been stopped.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stopped {
    /// Its exit code, if it is known.
    pub(crate) code: Option<i64>,
    /// The task can complete, and its container had ended by itself before.
    pub(crate) had_ended: bool,
    /// The engine was away, so the agent has stopped its processes.
    pub(crate) is_without_engine: bool,
}

/// What the container of a task needs to know of its node.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) node: NodeId,
    pub(crate) subnet: Subnet,
    /// The address of the node.
    pub(crate) host: Option<IpAddr>,
    pub(crate) names: Names,
    /// A task that mounts the engine's socket gets the agent's, which also answers for the cluster.
    pub(crate) has_agent_socket: bool,
}

/// A task, and what is needed to start or stop it.
#[derive(Clone)]
pub(crate) struct TaskContainer {
    pub(crate) access: Arc<Access>,
    pub(crate) name: String,
    pub(crate) service: ServiceRef,
    pub(crate) record: TaskRecord,
    /// That of its container in the subnet of this node, until the container has ended.
    pub(crate) address: Option<IpAddr>,
    /// Why the task stays on a drained node.
    pub(crate) stays: Option<&'static str>,
    /// The task keeps its slot until its container is known to have ended: it has data, or is a singleton.
    pub(crate) holds_slot: bool,
    /// Its slot starts no other container, on any node.
    pub(crate) is_only_run: bool,
    /// Its work is done when its program ends without an error.
    pub(crate) can_complete: bool,
    /// No second task of its slot may run on this node.
    pub(crate) is_alone: bool,
    /// The login at the registry that came with the service.
    pub(crate) login: Option<Reference>,
    /// The labels of the task's service that say how traffic reaches it.
    pub(crate) traffic_labels: BTreeMap<String, String>,
    /// Tells that the task is no longer wanted, while it starts.
    pub(crate) cancelled: Arc<Notify>,
    /// The named volumes that the planner has counted on.
    pub(crate) volumes: Vec<Expected>,
}

impl TaskContainer {
    /// Writes the task as an endpoint. `is_enabled`: it takes traffic. Returns the nodes that have not confirmed the write within `wait`.
    pub(crate) async fn publish(
        &self,
        address: Option<IpAddr>,
        is_enabled: bool,
        mut ports: Vec<Port>,
        wait: Option<Duration>,
    ) -> Result<Vec<NodeId>> {
        // A stored spec may have more, which is a finding.
        ports.truncate(PORTS_MAX);
        // As a task that stops.
        let is_withdrawn = is_enabled && self.access.tables.snapshot().is_shutting_down();
        let (address, is_enabled) = if is_withdrawn { (None, false) } else { (address, is_enabled) };
        let ServiceRef { id, name } = self.service.clone();
        let stays = self.stays.map(|reason| (STAYS_LABEL.to_owned(), reason.to_owned()));
        let boot = boot_id().filter(|_| is_enabled).map(|boot| (BOOT_LABEL.to_owned(), boot.to_owned()));
        let record = TaskRecord { leaving: self.address.filter(|_| address.is_none()), ..self.record.clone() };
        let labels = self.traffic_labels.clone().into_iter().chain([record.label()]).chain(stays).chain(boot);
        let endpoint = EndpointSpec {
            service: Some(ServiceName { id: Some(id), name, vip_v4: None, vip_v6: None }),
            task: Some(self.name.clone()),
            state: if is_enabled { EndpointState::Enabled } else { EndpointState::Disabled },
            addresses: address.map(|address| format!("{address}/24")).into_iter().collect(),
            ports: if address.is_some() { ports } else { Vec::new() },
            labels: labels.collect(),
            ..EndpointSpec::default()
        };
        let request = EndpointsRequest { set: vec![endpoint], ..EndpointsRequest::default() };
        Ok(self.access.daemon.write_endpoints(request, wait).await?)
    }

    /// Tells all nodes the address of a container that is about to start, if only those of its networks reach it.
    async fn announce(&self, task: &Expanded, address: IpAddr) {
        let tables = self.access.tables.snapshot();
        if !tables.services.find(&self.service.id).is_some_and(|service| tables.is_separated(service)) {
            return;
        }
        // Without an overlay network, the container has the rights of an unknown address. So it needs no new rule on any node.
        let wait = task.spec.membership.networks().next().map(|_| MESH_WAIT);
        if let Err(error) = self.publish(Some(address), false, Vec::new(), wait).await {
            tracing::warn!("task {}: {error:#}", self.name);
        }
    }

    /// Takes the task out of the mesh of all nodes, then stops its container.
    ///
    /// # Errors
    /// The engine has not stopped it.
    pub(crate) async fn stop(&self) -> Result<Stopped> {
        self.leave_mesh().await;
        self.stop_container().await
    }

    async fn leave_mesh(&self) {
        let stopping = Self { record: TaskRecord { is_stopping: true, ..self.record.clone() }, ..self.clone() };
        if let Err(error) = stopping.publish(None, false, Vec::new(), Some(MESH_WAIT)).await {
            tracing::warn!("task {}: {error:#}", self.name);
        }
    }

    /// Takes the task out of the mesh and of the list of running tasks, and lets it serve on for [`LINGER`]: proxies that poll that list
    /// still send it requests. Returns earlier when its service changes or its node ends its tasks.
    pub(crate) async fn linger(&self) {
        self.leave_mesh().await;
        let is_wanted = || {
            let tables = self.access.tables.snapshot();
            let is_present =
                tables.services.find(&self.service.id).is_some_and(|service| service.version == self.record.version);
            is_present && !tables.is_shutting_down() && !self.access.local.is_leaving()
        };
        let end = Instant::now() + LINGER;
        while Instant::now() < end && is_wanted() {
            sleep(READY_INTERVAL).await;
        }
    }

    async fn stop_container(&self) -> Result<Stopped> {
        let by_engine = async {
            let had_ended = self.access.engine.stop(&self.name).await?
                && self.can_complete
                && self.witness(true).has_ended_alone().await.unwrap_or(false);
            Ok(Stopped { code: self.exit_code(&self.name).await, had_ended, is_without_engine: false })
        };
        let Some(container) = self.record.container.as_ref().filter(|_| self.holds_slot) else {
            return by_engine.await;
        };

        tokio::select! {
            biased;
            () = self.access.wait_until_engine_is_away() => {}
            stopped = by_engine => return stopped,
        }
        let data = &self.record.data;
        self.access.engine.stop_processes(container, data.signal.as_deref(), Duration::from_secs(data.grace_s)).await?;
        Ok(Stopped { is_without_engine: true, ..Stopped::default() })
    }

    /// Stops the container of a task that has failed, or is no longer wanted. If it holds its slot, this returns only when it has ended.
    pub(crate) async fn end(&self) -> Result<Stopped> {
        loop {
            match self.stop().await {
                Err(error) if self.holds_slot => tracing::warn!("task {}: {error:#}", self.name),
                stopped => return stopped,
            }
            sleep(STOP_RETRY).await;
        }
    }

    /// `was_away`: see [`Witness::was_away`].
    pub(super) fn witness(&self, was_away: bool) -> Witness<'_> {
        Witness { engine: &*self.access.engine, name: &self.name, record: &self.record, was_away }
    }

    /// The exit code of a container that has stopped. The engine gives the code 0 to a container that has never started.
    async fn exit_code(&self, container: &str) -> Option<i64> {
        let found = timeout(EXIT_TIMEOUT, self.access.engine.inspect(container)).await.ok()?.ok()?;
        let has_started = found.state.status != Phase::Created || Mutant::CreatedHasEnded.is_active();
        exit_of(&found).code.filter(|_| has_started)
    }

    /// Stops what is left of earlier tasks of the slot: the engine or the agent may have been away when they had to stop.
    async fn stop_earlier(&self) -> Result<()> {
        let listed = self.access.engine.list(&format!("{SERVICE_LABEL}={}", self.service.id), false).await?;
        let names = listed.iter().filter_map(|container| container.names().next());
        for name in names.filter(|name| TaskName::parse(name).shares_slot(TaskName::parse(&self.name))) {
            self.access.engine.stop(name).await.with_context(|| format!("the earlier task {name} does not stop"))?;
        }
        Ok(())
    }

    /// Fetches the image, unless it is here.
    pub(crate) async fn ensure_image(&self, name: &str) -> Result<()> {
        let fetch = |login| {
            self.access.engine.ensure_image(Image { name, service: (&self.service.id, self.record.version), login })
        };
        let Some(reference) = &self.login else { return fetch(None).await };
        let wait_for_login = |limit| self.access.blobs.wait_for("the login at the registry", reference, limit);

        if !self.updates_tag(name) {
            let limit = if has_sender(&self.access.tables.snapshot()) { LOGIN_WAIT } else { Duration::ZERO };
            if let Ok(login) = wait_for_login(limit).await {
                return fetch(secret_text(&login)).await.map_err(|error| self.with_remedy(error));
            }
            // No manager has sent the login. The image may be here, or public, or this node may have a login of its own.
            match fetch(None).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!("task {}: without the login of its service: {error:#}", self.name),
            }
        }
        let login = wait_for_login(LOGIN_WAIT).await?;
        fetch(secret_text(&login)).await.map_err(|error| self.with_remedy(error))
    }

    /// The error of a pull with the login of the service. The remedy comes first, as long errors are cut.
    fn with_remedy(&self, error: anyhow::Error) -> anyhow::Error {
        if !is_refusal(&format!("{error:#}")) {
            return error;
        }
        let name = &self.service.name;
        error.context(format!(
            "the registry refuses the login ('docker service update --with-registry-auth {name}' renews it)"
        ))
    }

    /// Whether this task is part of an update to an image without a digest. The image with that tag on this node may be the old release.
    fn updates_tag(&self, image: &str) -> bool {
        let tables = self.access.tables.snapshot();
        let service = tables.services.with_id(&self.service.id);
        let is_updating = |service: &Document| {
            service.version == self.record.version
                && service.version > service.created_ms
                && tables.past(service).updated_ms.is_none()
        };
        !image.contains('@') && service.is_some_and(|service| is_updating(service))
    }

    /// Chooses the address of the container in the subnet of this node. None: it has that of the node.
    async fn choose_address(&self, task: &Expanded, subnet: Subnet) -> Result<Option<Held>> {
        if task.spec.membership.uses_host_network() {
            return Ok(None);
        }
        let of_engine = self.access.engine.ensure_network(subnet).await?;
        let tables = self.access.tables.snapshot();
        tables.services.find(&self.service.id).context("the service is gone")?;
        let used = tables.used_addresses(of_engine);
        self.access.local.addresses.choose(subnet, &used, &task.spec.membership).map(Some)
    }

    /// Creates the container, with its files. Returns its id.
    async fn create(&self, task: &Expanded, files: ReadyFiles, place: &Place, address: IpAddr) -> Result<String> {
        let ReadyFiles { mut plain, mut secret } = files;
        if !secret.is_empty() {
            mounted_files::check_in_memory()?;
        }
        // The engine copies nothing into a read-only file system.
        if task.spec.is_read_only {
            secret.append(&mut plain);
        }
        let mut configs = Configs::new(task, plain);
        let followed = configs.follow_links_of_image(&*self.access.engine, &task.spec.image).await;
        self.mount_unless(followed, &mut configs);
        let creating = self.create_with(task, &secret, &configs, place, address);
        let (created, ()) = tokio::join!(creating, self.announce(task, address));
        let mut container = created?;

        let mounted_before = configs.mounted.len();
        let followed = configs.follow_links_of_container(&*self.access.engine, &container).await;
        self.mount_unless(followed, &mut configs);
        if configs.mounted.len() > mounted_before {
            // The mounts of a container are fixed.
            self.access.engine.remove(&container).await?;
            container = self.create_with(task, &secret, &configs, place, address).await?;
        }
        if !configs.copied.is_empty() {
            let archive = archive(&configs.copied).context("files for a container")?;
            self.access.engine.copy_files(&container, &archive).await?;
        }
        Ok(container)
    }

    /// Mounts all configs if their links are not known. A mount harms no other file. And the start fails with the reason that the engine
    /// has not told, such as a volume that is away.
    fn mount_unless(&self, followed: Result<()>, configs: &mut Configs) {
        if let Err(error) = followed {
            tracing::warn!("task {}: its configs are mounted: {error:#}", self.name);
            configs.mounted.append(&mut configs.copied);
        }
    }

    /// Creates the container, with the files that are mounted. Returns its id.
    async fn create_with(
        &self,
        task: &Expanded,
        secret: &[File],
        configs: &Configs,
        place: &Place,
        address: IpAddr,
    ) -> Result<String> {
        let mut secret = secret.to_vec();
        let mut own = configs.mounted.clone();
        if !secret.is_empty() || !own.is_empty() {
            // The engine shifts the owners of the files that it copies, but not those of mounted files.
            let (user, group) = self.access.engine.root_of_containers().await?;
            for File { owner, .. } in secret.iter_mut().chain(&mut own) {
                *owner = (owner.0.saturating_add(user), owner.1.saturating_add(group));
            }
        }
        let mut labels = self.labels(place.node);
        if configs.is_mounted_in_volume {
            labels.insert(CONFIGS_LABEL.to_owned(), MOUNTED.to_owned());
        }
        let new = NewContainer {
            name: &self.name,
            task,
            labels,
            variables: variables(&task.spec.reserved.generic, &self.record.units),
            hidden_names: hidden_names(&self.access.tables.snapshot(), place.node, &task.spec.membership),
            address: (!task.spec.membership.uses_host_network()).then_some((address, place.subnet)),
            has_agent_socket: place.has_agent_socket,
            files: if secret.is_empty() { Vec::new() } else { mounted_files::write(&self.name, &secret)? },
            own_files: mounted_files::write_own(&self.access.blobs.disk, &self.name, &own)?,
        };
        self.access.engine.create(new).await
    }

    /// Starts the container. Returns when it takes traffic on all nodes, or has ended.
    pub(crate) async fn start(&mut self, task: &Expanded, files: ReadyFiles, place: &Place) -> Result<Started> {
        let chosen = self.choose_address(task, place.subnet).await?;
        let address = chosen.as_ref().map(|held| held.address).or(place.host);
        let address = address.context("this node has no address for its tasks")?;
        check_volumes(&*self.access.engine, self.volumes.iter().filter(|volume| volume.exists)).await?;
        let created = self.create(task, files, place, address).await;
        if let (true, Err(error)) = (self.is_only_run, &created)
            // The disk may have room again by now.
            && (format!("{error:#}").contains("no space left on device")
                || matches!(self.access.engine.full_disk().await, Ok(Some(_))))
        {
            // A failure would be the result of the run.
            sleep(FULL_DISK_PAUSE).await;
            return Err(anyhow::Error::msg(Deferred(format!("{error:#}"))));
        }
        let container = created?;
        // The engine may have started again with another disk in between.
        check_volumes(&*self.access.engine, self.volumes.iter()).await?;
        if self.is_alone {
            self.stop_earlier().await?;
        }
        self.record.container = Some(container.clone());
        if self.holds_slot {
            self.record.data.signal = self.access.engine.inspect(&container).await?.config.stop_signal;
            // The next process of the agent may have to find the container without the engine. And the other nodes have to know of an only
            // run before it begins.
            if !self.is_only_run {
                self.publish(Some(address), false, Vec::new(), None).await?;
            } else if !self.wait_until_accepted(place.node, address).await {
                return Err(anyhow!("another task has come first").context(Interrupted));
            }
        }
        if self.access.local.is_fenced(&self.name) {
            return Err(anyhow!(FENCED).context(Interrupted));
        }
        let started = self.start_container(&container, task, place.subnet).await;
        self.follow(container, (address, chosen), task.spec.ports.clone(), started).await
    }

    /// Starts a container that exists, and fits its packets to the tunnels of this subnet.
    async fn start_container(&self, container: &str, task: &Expanded, subnet: Subnet) -> Result<()> {
        self.access.engine.start(container).await?;
        let mtu = self.access.tables.snapshot().mtu(&task.spec.membership, &self.access.local);
        if let Some(mtu) = mtu
            && let Err(error) = self.access.engine.limit_packets(container, subnet.gateway(), mtu).await
        {
            tracing::warn!("task {}: its packets may be too large for the tunnels: {error:#}", self.name);
        }
        Ok(())
    }

    /// Returns when a container takes traffic on all nodes, or has ended. `started`: what the engine has said to its start.
    pub(crate) async fn follow(
        &self,
        container: String,
        (address, held): (IpAddr, Option<Held>),
        ports: Vec<Port>,
        started: Result<()>,
    ) -> Result<Started> {
        let now = match started {
            Ok(()) => self.wait_until_ready(&container, address, ports).await,
            Err(error) => Err(error),
        };
        match now {
            Err(error) if self.holds_slot => {
                // The engine may be back by the end of the container.
                let error = self.access.classify(error).await;
                self.end().await?;
                let tables = self.access.tables.snapshot();
                if tables.services.find(&self.service.id).is_none_or(|service| service.spec.restart.after_failure) {
                    return Err(error);
                }
                // The record keeps the container, which may have run.
                let state = if error.is::<Interrupted>() { State::Shutdown } else { State::Failed };
                let now = Outcome::Ended(Exit::untold(state, Some(format!("{error:#}"))));
                Ok(Started { container, signal: self.record.data.signal.clone(), address: held, now })
            }
            now => Ok(Started { container, signal: self.record.data.signal.clone(), address: held, now: now? }),
        }
    }

    async fn wait_until_ready(&self, container: &str, address: IpAddr, ports: Vec<Port>) -> Result<Outcome> {
        let tcp = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        let mut closed: Vec<_> = tcp.map(|port| SocketAddr::new(address, port.target)).collect();
        let mut listening = Listening::new();
        if let Some(exit) = self.watch_start(container, address, &mut closed, &mut listening).await? {
            return Ok(Outcome::Ended(exit));
        }
        let is_closed = !ports.is_empty() && closed.len() == ports.len();
        if let Err(error) = self.publish(Some(address), true, ports, Some(MESH_WAIT)).await {
            // The runner publishes it again.
            tracing::warn!("task {}: {error:#}", self.name);
        }
        Ok(Outcome::Serves { address, is_closed, listens: listening.ports })
    }

    /// Tells the address of a task that takes no traffic yet. Returns whether gossipd has it: the task goes on while gossipd restarts.
    async fn publish_address(&self, address: IpAddr) -> bool {
        self.publish(Some(address), false, Vec::new(), None).await.is_ok()
    }

    /// The same, with the port for which the task waits.
    async fn publish_wait(&self, address: IpAddr, port: u16) -> bool {
        let error = Some(format!("waits up to a minute until it listens on port {port}, as the other tasks do"));
        Self { record: TaskRecord { error, ..self.record.clone() }, ..self.clone() }.publish_address(address).await
    }

    /// The labels of the container: the scheduler's, and those that Docker Swarm sets.
    fn labels(&self, node: NodeId) -> BTreeMap<String, String> {
        let ServiceRef { id, name } = &self.service;
        let swarm = |name: &str, value: &str| (format!("com.docker.swarm.{name}"), value.to_owned());
        [
            (TASK_LABEL.to_owned(), self.name.clone()),
            swarm("node.id", &node.to_string()),
            (SERVICE_LABEL.to_owned(), id.clone()),
            swarm("service.name", name),
            swarm("task", ""),
            swarm("task.id", TaskName::parse(&self.name).id),
            swarm("task.name", &self.name),
        ]
        .into()
    }

    /// Returns when the container is healthy and its ports are open, or how it has ended. The published ports get [`PORT_WAIT`], and
    /// leave `closed` as they open. One loop watches all three: a container that has ended meanwhile must not take the place of another task.
    async fn watch_start(
        &self,
        container: &str,
        address: IpAddr,
        closed: &mut Vec<SocketAddr>,
        listening: &mut Listening,
    ) -> Result<Option<Exit>> {
        let mut is_published = false;
        let mut is_explained = false;
        let mut healthy_since: Option<Instant> = None;
        loop {
            let (found, was_away) = tokio::select! {
                biased;
                () = self.cancelled.notified() => {
                    return Ok(Some(Exit { code: self.end().await?.code, ..Exit::untold(State::Shutdown, None) }));
                }
                found = self.inspect(container) => found?,
            };
            if !found.state.running {
                return self.witness(was_away).exit(&found).await.map(Some);
            }
            match found.state.health.status {
                // Tasks that form a cluster find each other before they are healthy.
                Health::Starting => is_published = is_published || self.publish_address(address).await,
                Health::Unhealthy => return Ok(Some(Exit { code: self.end().await?.code, ..unhealthy() })),
                health @ (Health::Healthy | Health::Unchecked) => {
                    let waited = healthy_since.get_or_insert_with(Instant::now).elapsed();
                    let lacking = if health == Health::Unchecked {
                        listening.lacking(self, container, waited).await
                    } else {
                        None
                    };
                    match lacking {
                        None if self.probe(closed).await || waited >= PORT_WAIT => return Ok(None),
                        Some(port) if waited >= PORT_WAIT && !is_explained => {
                            is_explained = self.publish_wait(address, port).await;
                            is_published |= is_explained;
                        }
                        _ => {}
                    }
                    // Until its ports accept connections, its peers already need its address.
                    is_published = is_published || self.publish_address(address).await;
                }
            }
            sleep(READY_INTERVAL).await;
        }
    }

    /// Removes ports that accept connections. Returns whether none is left.
    async fn probe(&self, closed: &mut Vec<SocketAddr>) -> bool {
        while let Some(port) = closed.last()
            && self.access.engine.accepts(*port).await
        {
            closed.pop();
        }
        closed.is_empty()
    }

    /// What the engine says of a container. A task with data may be recovering it: while it runs, this waits for the engine.
    /// Also returns whether it had to wait.
    async fn inspect(&self, container: &str) -> Result<(Container, bool)> {
        let mut was_away = false;
        loop {
            let engine = &self.access.engine;
            let found = engine.inspect(container).await;
            if found.is_ok()
                || !self.holds_slot
                || !engine.without_process([container.to_owned()].into()).await.is_empty()
            {
                return Ok((found?, was_away));
            }
            sleep(EXIT_TIMEOUT).await;
            was_away = true;
        }
    }
}
