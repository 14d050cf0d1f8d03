//! Steps: what takes time runs in a task of its own, and its result comes back through a channel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::FutureExt as _;
use gossipd::api::{REGISTERS_AT_ONCE_MAX, RegisterChange, RegistersRequest};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::fresh_looks::Indexes;
use super::listing::Doubts;
use super::own_tasks::OwnTasks;
use crate::blobs::NotArrived;
use crate::blobs::exchange::has_sender;
use crate::engine::Unanswered;
use crate::engine::api::Engine;
use crate::engine::containers::Listed;
use crate::model::document::Document;
use crate::model::net::PublishedPort;
use crate::model::protocol::Rules;
use crate::model::service::{ENGINE_SOCKETS, MountKind, ServiceSpec};
use crate::model::task::State;
use crate::model::template::Expanded;
use crate::model::volumes::folders::{Interest, Seen};
use crate::model::volumes::inventory::{Inventory, Known, Questions};
use crate::model::volumes::root::Root;
use crate::tasks::access::{Access, Deferred, Interrupted};
use crate::tasks::container::{Outcome, Place, STOP_RETRY, Started, Stopped, TaskContainer};
use crate::tasks::exit::{ErrorKind, Exit};
use crate::tasks::expected_folders::ExpectedFolders;
use crate::tasks::expected_volumes::Expected;
use crate::tasks::files::{ReadyFiles, TaskFiles};
use crate::tasks::mounted_files;
use crate::writes::Writes;

/// How long the Docker Engine may be silent until this node's tasks count as ended.
pub(super) const ENGINE_GRACE: Duration = Duration::from_secs(10);
/// Interval of looking for the processes of containers while the Docker Engine does not list them.
const PROCESSES_INTERVAL: Duration = Duration::from_millis(400);
/// Interval of looking into the engine's folder of volumes while it does not list them. A script creates its database right after the restore.
const FOLDER_INTERVAL: Duration = Duration::from_millis(200);
/// How long such a look may hold up the list.
const FOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one round of probes of a task's ports may take. Each poll starts a round.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a rollback that was not written.
const ROLLBACK_RETRY: Duration = Duration::from_secs(1);

/// How the step of a task has ended. The task is idle then.
pub(super) enum TaskEvent {
    /// This node has all that the claimed task needs.
    Prepared,
    Started(Started),
    Stopped(Stopped),
    /// The task cannot be prepared or started.
    Failed(Exit),
    /// See [`Deferred`].
    Deferred(String),
    /// The task still runs: the engine has not stopped it, or the new task that should follow it lacks an image, a config or a port.
    Kept,
    /// The container has ended by itself, or its start was interrupted.
    Ended(Exit),
}

impl TaskEvent {
    /// The error, if it may quote the engine. Those about the end of a program do not.
    pub(super) fn error(&mut self) -> Option<&mut String> {
        match self {
            Self::Failed(exit) | Self::Ended(exit) | Self::Started(Started { now: Outcome::Ended(exit), .. }) => {
                if exit.kind == ErrorKind::Other { exit.error.as_mut() } else { None }
            }
            Self::Deferred(reason) => Some(reason),
            Self::Prepared | Self::Started(_) | Self::Stopped(_) | Self::Kept => None,
        }
    }
}

/// What a step has done.
pub(super) enum Done {
    /// With the id of the task.
    Task(String, TaskEvent),
    /// This node lacks something that the claim of a move needs.
    Unprepared { id: String, reason: String },
    /// The other nodes know that a task is about to write. Its step goes on.
    Accepted { id: String },
    /// A published port of a task has accepted its first connection.
    Opened { id: String },
    /// A running task listens on these TCP ports.
    Listens { id: String, ports: BTreeSet<u16> },
    /// A task is about to start on this folder of its home. Its step goes on.
    AtHome { volume: String, root: Root },
    /// A task is about to start on these folders of the host. Its step goes on.
    AtFolders { seen: BTreeMap<String, Seen> },
    /// The answer of [`Engine::folders`], with its question.
    SawFolders { asked: BTreeMap<String, Interest>, seen: BTreeMap<String, Seen> },
    /// The homes that have got files, among those that were empty.
    Filled { volumes: Vec<String> },
    /// The Docker Engine has removed a container, or not.
    Removed { id: String, result: Result<()> },
    /// The earlier spec of a service was not written.
    NotRolledBack { service: String },
    /// The containers, as the Docker Engine has listed them.
    Listed { asked: Instant, containers: Result<(Vec<Listed>, Doubts)> },
    /// The ids of containers that have lost their processes while the Docker Engine does not list them. The list goes on.
    Vanished { containers: BTreeSet<String> },
    /// The engine's list of its volumes.
    ListedVolumes { asked: Instant, volumes: Result<Inventory> },
    /// See [`Engine::unlisted_volumes`]. The list goes on.
    Unlisted { volumes: BTreeSet<String> },
    /// The same after a write of these services. None: the agent cannot tell.
    Surveyed { services: Indexes, filled: Option<BTreeSet<String>> },
}

/// What the start of a task has to check about its data.
#[derive(Debug, Default)]
pub(super) struct Mounting {
    /// See [`TaskContainer::is_accepted`].
    pub(super) asks: bool,
    pub(super) volumes: Vec<Expected>,
    pub(super) folders: ExpectedFolders,
}

/// Starts steps. They end with the runner.
#[derive(Debug, Clone)]
pub(super) struct Steps {
    pub(super) access: Arc<Access>,
    pub(super) results: mpsc::Sender<Done>,
}

impl Steps {
    fn spawn(&self, step: impl Future<Output = Option<Done>> + Send + 'static) {
        let results = self.results.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = results.closed() => {}
                done = step => if let Some(done) = done {
                    let _ = results.send(done).await;
                }
            }
        });
    }

    /// Takes a task out of the mesh, then stops its container.
    pub(super) fn stop(&self, own: &mut OwnTasks, id: &str) {
        self.stop_after(own, id, false);
    }

    /// The same. `lingers`: the task [serves on](TaskContainer::linger) for a while.
    pub(super) fn stop_after(&self, own: &mut OwnTasks, id: &str, lingers: bool) {
        own.set_busy(id);
        let (task, id) = (own.container(id), id.to_owned());
        own.set_stopping(&id);
        self.spawn(async move {
            if lingers {
                task.linger().await;
            }
            match task.stop().await {
                Ok(how) => Some(Done::Task(id, TaskEvent::Stopped(how))),
                Err(error) => {
                    tracing::warn!("task {id}: {error:#}");
                    sleep(STOP_RETRY).await;
                    Some(Done::Task(id, TaskEvent::Kept))
                }
            }
        });
    }

    /// Gets all that a claimed task needs to start.
    pub(super) fn prepare(&self, own: &mut OwnTasks, id: &str, document: &Arc<Document>) {
        let Some(needs) = Needs::of(own, id, document) else { return };
        own.set_busy(id);
        let (task, id) = (own.container(id), id.to_owned());
        self.spawn(async move {
            let ready = needs.get(&task).await;
            if !task.record.is_move {
                return Some(conclude(&task, ready.map(|_| TaskEvent::Prepared)).await);
            }
            Some(match ready.and_then(|(expanded, _)| check_paths(&expanded.spec)) {
                Ok(()) => Done::Task(id, TaskEvent::Prepared),
                Err(error) => Done::Unprepared { id, reason: format!("{error:#}") },
            })
        });
    }

    /// Starts the container of a task. `first_stops`: the task in whose place it comes.
    pub(super) fn start(
        &self,
        own: &mut OwnTasks,
        id: &str,
        document: &Arc<Document>,
        first_stops: Option<String>,
        Mounting { asks, volumes, folders }: Mounting,
    ) {
        let Some(needs) = Needs::of(own, id, document) else { return };
        let first_stops = first_stops.map(|old| {
            own.set_busy(&old);
            own.container(&old)
        });
        if own.get(id).is_none() {
            return;
        }
        own.set_busy(id);
        let (mut task, results, id) = (own.container(id), self.results.clone(), id.to_owned());
        task.volumes = volumes;
        self.spawn(async move {
            // The old task stops only if the new one has what it needs.
            let prepared = async {
                let ready = tokio::select! {
                    biased;
                    () = task.cancelled.notified() => return Ok(None),
                    ready = needs.get(&task) => ready?,
                };
                let seen = folders.look(&*task.access.engine).await;
                let checked = folders.check(&seen);
                if !seen.is_empty() {
                    let _ = results.send(Done::AtFolders { seen }).await;
                }
                checked?;
                if asks {
                    if !task.is_accepted(needs.place.node).await {
                        return Ok(None);
                    }
                    let _ = results.send(Done::Accepted { id: id.clone() }).await;
                }
                for volume in &task.volumes {
                    if let Some(root) = volume.home(&*task.access.engine).await {
                        let _ = results.send(Done::AtHome { volume: volume.name.clone(), root }).await;
                    }
                }
                let how = match &first_stops {
                    Some(old) => old.stop().await?,
                    None => Stopped::default(),
                };
                Ok::<_, anyhow::Error>(Some((ready, how)))
            };
            let prepared = prepared.await;
            if let Some(TaskContainer { name: id, .. }) = first_stops {
                let done = match &prepared {
                    Ok(Some((_, how))) => Done::Task(id, TaskEvent::Stopped(*how)),
                    Ok(None) | Err(_) => Done::Task(id, TaskEvent::Kept),
                };
                let _ = results.send(done).await;
            }
            let is_wanted = task.cancelled.notified().now_or_never().is_none();
            let container = match prepared {
                // During the grace period of the old task, an operator may have chosen another copy.
                Ok(Some(((spec, files), _))) if is_wanted => task.start(&spec, files, &needs.place).await,
                Ok(_) => return Some(Done::Task(id, TaskEvent::Stopped(Stopped::default()))),
                Err(error) => Err(error),
            };
            Some(conclude(&task, container.map(TaskEvent::Started)).await)
        });
    }

    /// Goes on with a container that the last process has started, and that does not take traffic yet.
    pub(super) fn resume(&self, own: &mut OwnTasks, id: &str, container: String, address: IpAddr) {
        own.set_busy(id);
        let (held, ports) = own.resume(id, &container, address);
        let task = own.container(id);
        self.spawn(async move {
            let container = task.follow(container, (address, held), ports, Ok(())).await;
            Some(conclude(&task, container.map(TaskEvent::Started)).await)
        });
    }

    /// Asks how the container of a task has ended. `was_away`: the Docker Engine may have ended it.
    pub(super) fn read_exit(&self, own: &mut OwnTasks, id: &str, was_away: bool) {
        own.set_busy(id);
        let (task, id) = (own.container(id), id.to_owned());
        self.spawn(async move {
            let mut exit = task.witness(was_away).read_exit().await.unwrap_or_else(|error| {
                // Whether work is done must not be guessed. The next comparison asks again.
                let state = if task.can_complete { State::Running } else { State::Failed };
                Exit::untold(state, Some(format!("the container has ended; {error:#}")))
            });
            // The container is unhealthy, or the engine has not answered.
            if task.holds_slot && exit.state == State::Failed && exit.code.is_none() {
                exit.code = task.end().await.ok().and_then(|stopped| stopped.code);
            }
            Some(Done::Task(id, TaskEvent::Ended(exit)))
        });
    }

    /// Removes a container, with its files in memory. One that runs gets its stop signal and its grace period.
    pub(super) fn remove(&self, container: &str, is_running: bool) {
        let (engine, id) = (Arc::clone(&self.access.engine), container.to_owned());
        let state_dir = self.access.blobs.disk.clone();
        self.spawn(async move {
            if is_running && let Err(error) = engine.stop(&id).await {
                tracing::warn!("task {id}: {error:#}");
            }
            let result = engine.remove(&id).await;
            if result.is_ok() {
                mounted_files::remove(&state_dir, &id);
            }
            Some(Done::Removed { id, result })
        });
    }

    /// Tries the published ports of the tasks that [are closed](crate::model::record::TaskRecord::is_closed).
    pub(super) fn probe_ports(&self, own: &OwnTasks) {
        for (id, task) in own.iter().filter(|(_, task)| task.record.is_closed && !task.is_busy) {
            let Some(address) = task.address else { continue };
            let ports: Vec<_> = task.ports.iter().map(|port| SocketAddr::new(address, port.target)).collect();
            let engine = Arc::clone(&self.access.engine);
            let id = id.clone();
            let probe = async move {
                for port in ports {
                    if engine.accepts(port).await {
                        return Some(Done::Opened { id });
                    }
                }
                None
            };
            self.spawn(async move { timeout(PROBE_TIMEOUT, probe).await.ok()? });
        }
    }

    /// Reads the sockets of running tasks, one after the other. `containers`: by the ids of the tasks.
    pub(super) fn look_at_sockets(&self, containers: BTreeMap<String, String>) {
        if containers.is_empty() {
            return;
        }
        let (engine, results) = (Arc::clone(&self.access.engine), self.results.clone());
        self.spawn(async move {
            for (id, container) in containers {
                // The container may have ended.
                if let Ok(ports) = engine.tcp_ports(&container).await {
                    let _ = results.send(Done::Listens { id, ports }).await;
                }
            }
            None
        });
    }

    /// Looks into homes, each with its name and its path.
    pub(super) fn look_for_files(&self, homes: Vec<(String, String)>) {
        let engine = Arc::clone(&self.access.engine);
        self.spawn(async move {
            let mut volumes = Vec::new();
            for (name, path) in homes {
                volumes.extend(engine.has_files(path.into()).await.then_some(name));
            }
            Some(Done::Filled { volumes })
        });
    }

    /// See [`Engine::folders`].
    pub(super) fn look_at_folders(&self, asked: BTreeMap<String, Interest>) {
        let engine = Arc::clone(&self.access.engine);
        self.spawn(async move { Some(Done::SawFolders { seen: engine.folders(asked.clone()).await, asked }) });
    }

    /// Removes the stamp of gossipd 0.6.0 from a folder. After a failure, the next list finds the stamp again.
    pub(super) fn remove_stamp(&self, root: &Root) {
        let (engine, path, mount) = (Arc::clone(&self.access.engine), root.path.clone(), root.disk.mount);
        self.spawn(async move {
            let error = engine.remove_stamp(path.as_str().into(), mount).await.err()?;
            tracing::debug!("{path} keeps its stamp: {error:#}");
            None
        });
    }

    /// Asks for all volumes. As long as there is no list, the engine's folder tells what differs from the `known` volumes.
    pub(super) fn list_volumes(&self, questions: Questions, known: Known) {
        let (engine, results, asked) = (Arc::clone(&self.access.engine), self.results.clone(), Instant::now());
        self.spawn(async move {
            let (mut listing, known, mut told) = (engine.volumes(questions), Arc::new(known), None);
            loop {
                let listed = timeout(FOLDER_INTERVAL, &mut listing).await.ok();
                if !matches!(listed, Some(Ok(_)))
                    && let Ok(Some(volumes)) =
                        timeout(FOLDER_TIMEOUT, engine.unlisted_volumes(Arc::clone(&known))).await
                    && told.replace(volumes.clone()) != told
                {
                    let _ = results.send(Done::Unlisted { volumes }).await;
                }
                if let Some(volumes) = listed {
                    return Some(Done::ListedVolumes { asked, volumes });
                }
            }
        });
    }

    /// Asks the engine's folder what differs from the `known` volumes. Unlike a list, that waits for no plugin.
    pub(super) fn survey(&self, services: Indexes, known: Known) {
        let engine = Arc::clone(&self.access.engine);
        self.spawn(async move {
            let filled = timeout(FOLDER_TIMEOUT, engine.unlisted_volumes(Arc::new(known))).await.ok().flatten();
            Some(Done::Surveyed { services, filled })
        });
    }

    /// Asks for the containers of all tasks. As long as there is no list, the kernel tells which of the `serving` containers have ended:
    /// an engine that stops closes its socket first. `waits`: the request follows a pause, as the last request has just failed.
    pub(super) fn list(&self, doubts: Doubts, mut serving: BTreeSet<String>, waits: bool) {
        let (engine, results) = (Arc::clone(&self.access.engine), self.results.clone());
        self.spawn(async move {
            if waits {
                sleep(PROCESSES_INTERVAL).await;
            }
            let asked = Instant::now();
            let mut listing = pin!(doubts.list(&*engine));
            loop {
                let listed = timeout(PROCESSES_INTERVAL, &mut listing).await.ok();
                if !serving.is_empty() && !matches!(listed, Some(Ok(_))) {
                    let containers = engine.without_process(serving.clone()).await;
                    serving.retain(|id| !containers.contains(id));
                    if !containers.is_empty() {
                        let _ = results.send(Done::Vanished { containers }).await;
                    }
                }
                if let Some(containers) = listed {
                    return Some(Done::Listed { asked, containers });
                }
            }
        });
    }

    /// Writes registers, many in one write to the disk.
    pub(super) fn write_registers(&self, registers: Vec<(String, Option<String>)>) {
        let daemon = Arc::clone(&self.access.daemon);
        // A request names each register once.
        let registers: BTreeMap<_, _> = registers.into_iter().collect();
        let change = |(name, value)| RegisterChange { name, value, ..RegisterChange::default() };
        let changes: Vec<_> = registers.into_iter().map(change).collect();
        self.spawn(async move {
            for some in changes.chunks(REGISTERS_AT_ONCE_MAX) {
                if let Err(error) =
                    daemon.write_registers(RegistersRequest { registers: some.to_vec(), wait: None }).await
                {
                    tracing::warn!("{} registers are written later: {error:#}", some.len());
                }
            }
            None
        });
    }

    /// Brings the earlier spec of a service back.
    pub(super) fn roll_back(&self, document: Arc<Document>) {
        let writes = Writes::new(Arc::clone(&self.access.daemon), self.access.tables.clone());
        self.spawn(async move {
            let error = writes.roll_back(&document).await.err()?;
            tracing::warn!("service {}: {error}", document.name);
            sleep(ROLLBACK_RETRY).await;
            Some(Done::NotRolledBack { service: document.id.clone() })
        });
    }
}

/// The result of a step that prepares or starts a task.
async fn conclude(task: &TaskContainer, done: Result<TaskEvent>) -> Done {
    let (id, error) = match done {
        Ok(event) => return Done::Task(task.name.clone(), event),
        Err(error) => (task.name.clone(), task.access.classify(error).await),
    };
    let exit = |state| Exit::untold(state, Some(format!("{error:#}")));
    // An engine that has hung may answer again by now. A failure would be the result of the run.
    let has_hung = task.is_only_run && error.is::<Unanswered>() && !error.is::<Interrupted>();
    if error.is::<Deferred>() || has_hung {
        Done::Task(id, TaskEvent::Deferred(format!("{error:#}")))
    } else if error.is::<Interrupted>() {
        Done::Task(id, TaskEvent::Ended(exit(State::Shutdown)))
    } else {
        Done::Task(id, TaskEvent::Failed(exit(State::Failed)))
    }
}

/// What a task needs before its container starts.
struct Needs {
    place: Place,
    document: Arc<Document>,
    files: Result<TaskFiles, String>,
    /// The host ports on which no process may listen. The old task of the service frees its ports when it stops.
    free_ports: BTreeSet<PublishedPort>,
    /// The containers of the service in the network `host`. They may also listen on ports that their specs do not name.
    host_containers: BTreeSet<String>,
    drives: ExpectedFolders,
}

impl Needs {
    fn of(own: &OwnTasks, id: &str, document: &Arc<Document>) -> Option<Self> {
        let files = check_tasks_with_ports(own, document)
            .and_then(|()| TaskFiles::of(&own.access.tables.snapshot(), &document.spec));

        let on_host = own.in_host_network(&document.id);
        let named: BTreeSet<_> =
            on_host.iter().flat_map(|task| &task.ports).map(|port| (port.protocol, port.target)).collect();
        Some(Self {
            place: place(own, id, document)?,
            document: Arc::clone(document),
            drives: ExpectedFolders::on_drives(&own.access.tables.snapshot(), own.me()?, document),
            files: files.map_err(|error| format!("{error:#}")),
            free_ports: &document.spec.host_ports() - &named,
            host_containers: on_host.iter().filter_map(|task| task.record.container.clone()).collect(),
        })
    }

    /// Gets the image and the files. Returns the spec with the values of the task, and the files.
    async fn get(&self, task: &TaskContainer) -> Result<(Expanded, ReadyFiles)> {
        let has_sender = || has_sender(&task.access.tables.snapshot());
        let had_sender = has_sender();
        self.fetch(task).await.map_err(|error| match error.downcast::<NotArrived>() {
            Ok(error) if had_sender && has_sender() => error.into(),
            Ok(error) => anyhow::Error::msg(Deferred(error.to_string())),
            Err(error) => error,
        })
    }

    async fn fetch(&self, task: &TaskContainer) -> Result<(Expanded, ReadyFiles)> {
        task.ensure_image(&self.document.spec.image).await?;
        let expanded = Expanded::of(&self.document.content, &self.place.names).map_err(anyhow::Error::msg)?;
        let files = self.files.clone().map_err(anyhow::Error::msg)?;
        check_listeners(&*task.access.engine, &self.free_ports, &self.host_containers).await?;
        self.drives.check(&self.drives.look(&*task.access.engine).await)?;
        let files = files.read(&task.access.blobs, &expanded.spec, &self.place.names).await?;
        Ok((expanded, files))
    }
}

/// What a task needs to know of this node.
fn place(own: &OwnTasks, id: &str, document: &Document) -> Option<Place> {
    let (me, tables) = (own.me()?, own.access.tables.snapshot());
    Some(Place {
        node: me,
        subnet: tables.subnet(me)?,
        host: tables.host_address(me),
        names: own.names(&tables, id, document)?,
        has_agent_socket: Rules::of(document.rules).replace_engine_socket()
            && document.spec.mounts_engine_socket()
            && !document.spec.wants_engine_socket(),
    })
}

/// The engine checks the paths of the host only when it creates the container, which would fill the empty volume from the image.
fn check_paths(spec: &ServiceSpec) -> Result<()> {
    let needed = spec.mounts.iter().filter(|mount| mount.kind == MountKind::Bind && !mount.creates_path);
    let mut paths = needed.map(|mount| mount.source.as_str());
    let lacking = paths.find(|path| !ENGINE_SOCKETS.contains(path) && !Path::new(path).exists());
    lacking.map_or(Ok(()), |path| bail!("bind source path does not exist: {path}. Create it there"))
}

/// A port with the mode `host` belongs to one service of the node. The planner sees to that; this is the last check before a start.
fn check_tasks_with_ports(own: &OwnTasks, document: &Document) -> Result<()> {
    if let Some(((protocol, number), other)) =
        own.taken_ports(document).into_iter().find(|(_, other)| other.record.state.has_begun())
    {
        bail!("port {number}/{protocol} of this node is used by service {}", other.service.name);
    }
    Ok(())
}

/// Nor does a task take the port of another program. `own_containers`: those of its service, which are no other program.
async fn check_listeners(
    engine: &dyn Engine,
    ports: &BTreeSet<PublishedPort>,
    own_containers: &BTreeSet<String>,
) -> Result<()> {
    if ports.is_empty() {
        return Ok(());
    }

    let mut taken = &engine.listening_ports().await & ports;
    if !taken.is_empty() && !own_containers.is_empty() {
        taken = &taken - &engine.listening_ports_of(own_containers.clone()).await;
    }
    if let Some((protocol, number)) = taken.first() {
        bail!("port {number}/{protocol} of this node is used by another process");
    }
    Ok(())
}
