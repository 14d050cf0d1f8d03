//! What takes time with the container of one task: pulling its image, starting it, waiting until it is healthy, stopping it.
//!
//! The [`runner`](super::runner) starts a job for each of these, and gets the result when it is done. Order, so that no connection fails:
//! * A task is ready when its container is healthy, and its published TCP ports accept connections. Then it enters the mesh. It
//!   counts as running when the agents of all nodes have that.
//! * A task that stops leaves the mesh first. Its container stops when the agents of all nodes have that.
//! * A task with data counts as ended only when its container is known to have ended. Without the engine, its [`processes`] tell.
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

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use gossipd::api::{BOOT_LABEL, EndpointSpec, EndpointsRequest, Port, STAYS_LABEL, Service as ServiceName, boot_id};
use gossipd::client::Client;
use gossipd::record::network::{EndpointState, Protocol};
use gossipd::record::{NodeId, Status};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::addresses::Held;
use super::docker_network::{self, DOCKER_NETWORK};
use super::plan::State;
use super::record::{EXIT_ERROR, LABEL, TaskRecord};
use super::task_files::ReadyFiles;
use super::template::Names;
use super::{addresses, mounted_files, processes, spec};
use crate::blobs::{Blobs, Reference, SALT_BYTES};
use crate::dns::{find_services_with_any_option, name_servers};
use crate::docker::{Docker, escape};
use crate::json_fields::{list, text};
use crate::protocol::NETWORK;
use crate::tables::SharedTables;
use crate::tar::archive;

/// How long a job waits for the agents of all nodes.
const MESH_WAIT: Duration = Duration::from_secs(5);
/// How long a task may take until its published ports accept connections.
const PORT_WAIT: Duration = Duration::from_secs(10);
/// How long a task waits for its login at the registry.
const LOGIN_WAIT: Duration = Duration::from_secs(10);
/// Interval of looking whether a container is ready.
const READY_INTERVAL: Duration = Duration::from_millis(100);

/// When the Docker Engine is told again to stop a container that it has not stopped.
pub(super) const STOP_RETRY: Duration = Duration::from_secs(5);

/// Label of a container: the id of its service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// How long the engine may take to say how a container has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A container that has been started.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) container: String,
    /// Its stop signal, which may be that of its image.
    pub(super) signal: Option<String>,
    /// None: it has that of the node.
    pub(super) address: Option<Held>,
    pub(super) now: Now,
}

/// What has become of a container that has been started.
#[derive(Debug)]
pub(super) enum Now {
    /// It takes traffic there.
    Serves(IpAddr),
    Ended(Exit),
}

/// How a task has ended.
#[derive(Debug)]
pub(super) struct Exit {
    /// [`State::Running`]: it has not.
    pub(super) state: State,
    pub(super) error: Option<String>,
    pub(super) code: Option<i64>,
}

/// How a container has been stopped.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Stopped {
    /// Its exit code, if it is known.
    pub(super) code: Option<i64>,
    /// It had ended by itself before.
    pub(super) had_ended: bool,
}

/// What the container of a task needs to know of its node.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) node: NodeId,
    /// The first three numbers of the node's subnet.
    pub(super) subnet: String,
    /// The address of the node.
    pub(super) host: Option<IpAddr>,
    pub(super) names: Names,
    /// A task that mounts the engine's socket gets the agent's, which also answers for the cluster.
    pub(super) has_cluster_api: bool,
}

/// A task, and what is needed to start or stop it.
pub(super) struct Job {
    pub(super) client: Client,
    pub(super) docker: Docker,
    pub(super) tables: SharedTables,
    pub(super) name: String,
    pub(super) service: (String, String),
    pub(super) record: TaskRecord,
    /// It keeps data on this node.
    pub(super) is_pinned: bool,
    /// It writes data that a second task could harm.
    pub(super) has_data: bool,
    /// No second task of its slot may run on this node.
    pub(super) is_alone: bool,
    /// The login at the registry that came with the service.
    pub(super) login: Option<(Blobs, Reference)>,
    /// See [`spec::traffic_labels`].
    pub(super) traffic_labels: BTreeMap<String, String>,
    /// Tells that the task is no longer wanted, while it starts.
    pub(super) cancelled: Arc<Notify>,
}

impl Job {
    /// Writes the task as an endpoint. `is_enabled`: it takes traffic.
    pub(super) async fn publish(
        &self,
        address: Option<IpAddr>,
        is_enabled: bool,
        ports: Vec<Port>,
        wait: Option<Duration>,
    ) -> Result<()> {
        // As a task that stops.
        let is_withdrawn = is_enabled && self.tables.lock().is_shutting_down();
        let (address, is_enabled) = if is_withdrawn { (None, false) } else { (address, is_enabled) };
        let (id, name) = self.service.clone();
        let stays = self.is_pinned.then(|| (STAYS_LABEL.to_owned(), "its volume is on this node".to_owned()));
        let boot = boot_id().filter(|_| is_enabled).map(|boot| (BOOT_LABEL.to_owned(), boot.to_owned()));
        let labels = self.traffic_labels.clone().into_iter().chain([self.record.label()]).chain(stays).chain(boot);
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
        self.client.set_endpoints(NETWORK, &request, wait).await?;
        Ok(())
    }

    /// Tells all nodes the address of a container that is about to start, if only those of its networks reach it.
    async fn announce(&self, address: IpAddr) {
        let is_separated = self.tables.lock().virtual_addresses.of(&self.service.0).is_some();
        if is_separated && let Err(error) = self.publish(Some(address), false, Vec::new(), Some(MESH_WAIT)).await {
            eprintln!("task {}: {error:#}", self.name);
        }
    }

    /// Takes the task out of the mesh of all nodes, then stops its container.
    ///
    /// # Errors
    /// The engine has not stopped it.
    pub(super) async fn stop(&self) -> Result<Stopped> {
        if let Err(error) = self.publish(None, false, Vec::new(), Some(MESH_WAIT)).await {
            eprintln!("task {}: {error:#}", self.name);
        }
        self.stop_container().await
    }

    async fn stop_container(&self) -> Result<Stopped> {
        let by_engine = async {
            let had_ended = self.docker.stop(&self.name).await?;
            Ok(Stopped { code: self.exit_code(&self.name).await, had_ended })
        };
        let Some(container) = self.record.container.as_ref().filter(|_| self.has_data) else { return by_engine.await };
        let mut is_away = self.docker.is_away.subscribe();
        tokio::select! {
            biased;
            Ok(()) = async { is_away.wait_for(|is_away| *is_away).await.map(drop) } => {}
            stopped = by_engine => return stopped,
        }
        let data = &self.record.data;
        processes::stop(container, data.signal.as_deref(), Duration::from_secs(data.grace_s)).await?;
        Ok(Stopped::default())
    }

    /// Stops the container of a task that has failed, or is no longer wanted. If it has data, this returns only when it has ended.
    pub(super) async fn end(&self) -> Result<Stopped> {
        loop {
            match self.stop().await {
                Err(error) if self.has_data => eprintln!("task {}: {error:#}", self.name),
                stopped => return stopped,
            }
            sleep(STOP_RETRY).await;
        }
    }

    /// Whether this task may begin to write. The other nodes have to know of it: this node may just have been cut off, or back with old
    /// news. Otherwise they start another task, perhaps with another volume.
    pub(super) async fn is_accepted(&self, me: NodeId) -> bool {
        let is_told = self.publish(None, false, Vec::new(), Some(MESH_WAIT)).await.is_ok();
        let tables = self.tables.lock();
        let count =
            |is_meant: fn(Status) -> bool| tables.members.iter().filter(|member| is_meant(member.status)).count();
        let is_up = |node| tables.members.get(node).is_some_and(|member| member.status.is_up());
        let mut others = tables.tasks().iter().filter(|task| task.node != me && task.service_id == self.service.0);
        let has_rival = others
            .any(|task| task.record.slot == self.record.slot && task.record.state.has_begun() && is_up(task.node));
        is_told && !has_rival && 2 * count(|status| status == Status::Ready) >= count(|status| status != Status::Left)
    }

    /// The exit code of a container that has stopped.
    async fn exit_code(&self, container: &str) -> Option<i64> {
        let found = timeout(EXIT_TIMEOUT, self.docker.get(&format!("/containers/{container}/json"))).await;
        exit_of(&found.ok()?.ok()?).code
    }

    /// Stops what is left of earlier tasks of the slot: the engine or the agent may have been away when they had to stop.
    async fn stop_earlier(&self) -> Result<()> {
        let Some((slot, _)) = self.name.rsplit_once('.') else { return Ok(()) };
        let filters = escape(&format!(r#"{{"label":["{SERVICE_LABEL}={}"]}}"#, self.service.0));
        let listed = self.docker.get(&format!("/containers/json?filters={filters}")).await?;
        let names = list(&listed).iter().map(|one| text(one.pointer("/Names/0").unwrap_or(&Value::Null)));
        let names = names.map(|name| name.trim_start_matches('/'));
        let is_earlier = |name: &&str| *name != self.name && name.rsplit_once('.').is_some_and(|(of, _)| of == slot);
        for name in names.filter(is_earlier) {
            self.docker.stop(name).await.with_context(|| format!("the earlier task {name} does not stop"))?;
        }
        Ok(())
    }

    /// Fetches the image, unless it is here.
    pub(super) async fn ensure_image(&self, content: &Value) -> Result<()> {
        let login = match &self.login {
            Some((blobs, reference)) => {
                let text = blobs.wait_for("the login at the registry", reference, LOGIN_WAIT).await?;
                text.get(SALT_BYTES..).and_then(|text| std::str::from_utf8(text).ok()).map(str::to_owned)
            }
            None => None,
        };
        self.docker.ensure_image(spec::image(content), (&self.service.0, self.record.version), login).await
    }

    /// Starts the container. Returns when it takes traffic on all nodes, or has ended. `content`: with the values of this task.
    pub(super) async fn start(&mut self, content: &Value, files: ReadyFiles, place: &Place) -> Result<Started> {
        let host = if spec::uses_host_network(content) {
            Some(place.host.context("this node has no address for its tasks")?)
        } else {
            None
        };
        let chosen = if host.is_none() {
            let network = docker_network::ensure(&self.docker, &place.subnet).await?;
            let service = self.tables.lock().services.find(&self.service.0).cloned().context("the service is gone")?;
            Some(addresses::choose(&self.tables, &place.subnet, &network, &service.content)?)
        } else {
            None
        };
        // The network of the host has the host's name servers.
        let (network, servers) =
            if host.is_some() { ("host", Vec::new()) } else { (DOCKER_NETWORK, name_servers(&place.subnet, content)) };
        let mut body = spec::container(content, network, &servers, &self.labels(place.node));
        if let (Some(chosen), Some(fields)) = (&chosen, body.as_object_mut()) {
            let endpoint = json!({ "IPAMConfig": { "IPv4Address": chosen.address } });
            let networks = json!({ "EndpointsConfig": { DOCKER_NETWORK: endpoint } });
            fields.insert("NetworkingConfig".to_owned(), networks);
            find_services_with_any_option(&mut body);
        }
        if place.has_cluster_api && spec::mounts_engine_socket(content) {
            match &self.docker.task_socket {
                Some(socket) => spec::replace_engine_socket(&mut body, socket),
                None => eprintln!("task {}: it gets the engine's socket, as this agent has none for tasks", self.name),
            }
        }
        let ReadyFiles { mut plain, mut secret } = files;
        if !secret.is_empty() {
            mounted_files::check_in_memory()?;
        }
        // The engine copies nothing into a read-only file system.
        if body.pointer("/HostConfig/ReadonlyRootfs") == Some(&Value::Bool(true)) {
            secret.append(&mut plain);
        }
        if let Some(mounts) = body.pointer_mut("/HostConfig/Mounts").filter(|_| !secret.is_empty()) {
            let own = mounts.as_array().cloned().unwrap_or_default();
            *mounts = [own, mounted_files::write(&self.name, &secret)?].concat().into();
        }
        let address = host.or_else(|| Some(chosen.as_ref()?.address)).context("the task has no address")?;
        let path = format!("/containers/create?name={}", self.name);
        let (created, ()) = tokio::join!(self.docker.post(&path, &body), self.announce(address));
        let created = created?;
        let container = created.get("Id").and_then(Value::as_str).context("Docker names no container")?.to_owned();
        if !plain.is_empty() {
            self.docker.copy_files(&container, &archive(&plain).context("files for a container")?).await?;
        }
        if self.is_alone {
            self.stop_earlier().await?;
        }
        if self.has_data {
            let found = self.docker.get(&format!("/containers/{container}/json")).await?;
            self.record.data.signal = found.pointer("/Config/StopSignal").and_then(Value::as_str).map(str::to_owned);
            // The next process of the agent may have to find it without the engine.
            self.record.container = Some(container.clone());
            self.publish(Some(address), false, Vec::new(), None).await?;
        }
        let started = self.docker.post(&format!("/containers/{container}/start"), &Value::Null).await;
        self.follow(container, (address, chosen), spec::ports(content), started.map(drop)).await
    }

    /// Returns when a container takes traffic on all nodes, or has ended. `started`: what the engine has said to its start.
    pub(super) async fn follow(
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
        if now.is_err() && self.has_data {
            self.end().await?;
        }
        Ok(Started { container, signal: self.record.data.signal.clone(), address: held, now: now? })
    }

    async fn wait_until_ready(&self, container: &str, address: IpAddr, ports: Vec<Port>) -> Result<Now> {
        if let Some(exit) = self.wait_until_healthy(container, address).await? {
            return Ok(Now::Ended(exit));
        }
        let tcp = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        let tcp: Vec<_> = tcp.map(|port| SocketAddr::new(address, port.target)).collect();
        if !tcp.is_empty() {
            // Until its ports accept connections, its peers already need its address.
            self.publish_address(address).await;
            tcp.into_iter().map(wait_for_port).collect::<JoinSet<_>>().join_all().await;
        }
        if let Err(error) = self.publish(Some(address), true, ports, Some(MESH_WAIT)).await {
            // The runner publishes it again.
            eprintln!("task {}: {error:#}", self.name);
        }
        Ok(Now::Serves(address))
    }

    /// Tells the address of a task that takes no traffic yet. Returns whether gossipd has it: the task goes on while gossipd restarts.
    async fn publish_address(&self, address: IpAddr) -> bool {
        self.publish(Some(address), false, Vec::new(), None).await.is_ok()
    }

    /// The labels of the container: the scheduler's, and those that Docker Swarm sets.
    fn labels(&self, node: NodeId) -> BTreeMap<String, String> {
        let (id, name) = &self.service;
        let swarm = |name: &str, value: &str| (format!("com.docker.swarm.{name}"), value.to_owned());
        [
            (LABEL.to_owned(), self.name.clone()),
            swarm("node.id", &node.to_string()),
            (SERVICE_LABEL.to_owned(), id.clone()),
            swarm("service.name", name),
            swarm("task", ""),
            swarm("task.id", self.name.rsplit('.').next().unwrap_or_default()),
            swarm("task.name", &self.name),
        ]
        .into()
    }

    /// Returns when the container is healthy, or how it has ended.
    async fn wait_until_healthy(&self, container: &str, address: IpAddr) -> Result<Option<Exit>> {
        let mut is_published = false;
        loop {
            let found = tokio::select! {
                found = self.inspect(container) => found?,
                () = self.cancelled.notified() => {
                    return Ok(Some(Exit { state: State::Shutdown, error: None, code: self.end().await?.code }));
                }
            };
            if found.pointer("/State/Running") != Some(&Value::Bool(true)) {
                return Ok(Some(exit_of(&found)));
            }
            match found.pointer("/State/Health/Status").and_then(Value::as_str).unwrap_or_default() {
                // Tasks that form a cluster find each other before they are healthy.
                "starting" => is_published = is_published || self.publish_address(address).await,
                "unhealthy" => return Ok(Some(Exit { code: self.end().await?.code, ..unhealthy() })),
                _ => return Ok(None),
            }
            sleep(READY_INTERVAL).await;
        }
    }

    /// What the engine says of a container. A task with data may be recovering it: while it runs, this waits for the engine.
    async fn inspect(&self, container: &str) -> Result<Value> {
        loop {
            match self.docker.get(&format!("/containers/{container}/json")).await {
                Err(_) if self.has_data && !processes::have_ended(container) => sleep(EXIT_TIMEOUT).await,
                found => return found,
            }
        }
    }
}

/// How a container has ended, as the engine describes it.
fn exit_of(container: &Value) -> Exit {
    let code = container.pointer("/State/ExitCode").and_then(Value::as_i64);
    let error = container.pointer("/State/Error").and_then(Value::as_str).filter(|text| !text.is_empty());
    let (state, error) = match (code, error) {
        (Some(0), None) => (State::Complete, None),
        (_, Some(error)) => (State::Failed, Some(error.to_owned())),
        (code, None) => (State::Failed, Some(format!("{EXIT_ERROR}{})", code.unwrap_or(-1)))),
    };
    Exit { state, error, code }
}

fn unhealthy() -> Exit {
    Exit { state: State::Failed, error: Some("task: unhealthy container".to_owned()), code: None }
}

/// Asks how a container has ended. `was_away`: the engine did not answer before, so the container may have ended with it, or with the
/// machine. That is no result of the task, unless it is one of a job that has ended without an error.
pub(super) async fn read_exit(docker: &Docker, name: &str, was_away: bool, is_job: bool) -> Exit {
    let asked = timeout(EXIT_TIMEOUT, async {
        let container = docker.get(&format!("/containers/{name}/json")).await?;
        if container.pointer("/State/Running") == Some(&Value::Bool(true)) {
            let is_unhealthy = container.pointer("/State/Health/Status") == Some(&"unhealthy".into());
            // The next comparison stops it. Otherwise a user has restarted the container.
            return Ok(if is_unhealthy {
                unhealthy()
            } else {
                Exit { state: State::Running, error: None, code: None }
            });
        }
        let exit = exit_of(&container);
        let is_done = is_job && exit.state == State::Complete;
        let has_ended_alone = !was_away || is_done || docker.has_seen_end(name).await?;
        Ok(if has_ended_alone { exit } else { Exit { state: State::Shutdown, error: None, ..exit } })
    });
    let unknown =
        |error| Exit { state: State::Failed, error: Some(format!("the container has ended; {error:#}")), code: None };
    let asked = asked.await.unwrap_or_else(|_| bail!("the Docker Engine does not say how"));
    asked.unwrap_or_else(unknown)
}

/// Waits until a port accepts connections, at most [`PORT_WAIT`].
async fn wait_for_port(address: SocketAddr) {
    let end = Instant::now() + PORT_WAIT;
    while Instant::now() < end {
        if let Ok(Ok(_)) = timeout(Duration::from_secs(1), TcpStream::connect(address)).await {
            return;
        }
        sleep(READY_INTERVAL).await;
    }
}
