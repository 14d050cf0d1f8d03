//! `gossipctl service agent`: starts the parts of the agent, and wires them.

mod engine_stop;
pub(crate) mod shutdown;
mod watchdog;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use gossipd::client::Client;
use gossipd_core::open_files;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::args::AgentArgs;
use crate::blobs::{self, Blobs};
use crate::cluster::SharedTables;
use crate::docker_api::api::Api;
use crate::docker_api::sockets::{self, TaskSocket};
use crate::docker_api::{self, events};
use crate::engine::{Docker, watcher};
use crate::host::local::Local;
use crate::host::{logging, metrics};
use crate::status::outages::Judge;
use crate::status::{conflicts, slots};
use crate::tasks::access::Access;
use crate::tasks::fence::Fence;
use crate::tasks::{hidden_names, runner, volumes_file};
use crate::writes::Writes;
use crate::{dns, mesh};

/// Interval of looking whether gossipd answers.
const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long an agent without the socket from systemd waits for gossipd: a script may start both at once.
const START_GRACE: Duration = Duration::from_secs(5);

/// Connects to gossipd. Containers that have a socket of this agent reach their engine until then. An agent that may have to
/// fence a task does not give up.
async fn connect(socket: &Path, docker: &Docker, tasks: Option<&TaskSocket>, fence: &mut Fence) -> Result<Client> {
    let connected = Client::connect(socket).await;
    let Err(error) = connected else { return Ok(connected?) };
    tracing::warn!("{error}");
    let answers = async {
        loop {
            sleep(CONNECT_INTERVAL).await;
            if let Ok(client) = Client::connect(socket).await {
                return client;
            }
        }
    };
    if tasks.is_none() && !fence.has_writers() {
        return Ok(timeout(START_GRACE, answers).await.map_err(|_| error)?);
    }
    let forward = async {
        match tasks {
            Some(tasks) => tasks.forward_all(docker).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        client = answers => Ok(client),
        never = forward => never,
        never = fence.guard_without_daemon() => never,
    }
}

/// Runs a part of the agent on a thread of its own, beside the one on which all others run. It ends when the part does.
///
/// # Errors
/// The part fails. There is no thread.
async fn on_own_thread<F: Future<Output = Result<()>>>(
    name: &str,
    part: impl FnOnce() -> F + Send + 'static,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (end, ended) = oneshot::channel();
    thread::Builder::new().name(name.to_owned()).spawn(move || end.send(runtime.block_on(part())))?;
    ended.await?
}

/// Gives the Docker API the options of the agent.
fn api_of(args: &AgentArgs, api: Api) -> Api {
    let writes = Writes { vip_pool: args.vip_pool, ..api.writes.clone() };
    Api { writes, pool: args.default_addr_pool, data_path_port: args.data_path_port, ..api }
}

/// The mesh has its own runtime, so it cannot use the connections that the client of the Docker API keeps.
fn shared_with_mesh(api: &Api, client: Client) -> mesh::Shared {
    mesh::Shared { client, tables: api.tables.clone(), local: api.local.clone(), docker: Some(api.docker.clone()) }
}

/// The agent of a node without an engine.
async fn run_mesh_only(client: Client, tables: SharedTables, args: AgentArgs) -> Result<()> {
    let shared = mesh::Shared { client: client.clone(), tables: tables.clone(), local: Local::default(), docker: None };
    tokio::select! {
        ended = tables.follow(&client) => ended,
        done = mesh::run_agent(shared, args, shutdown::wait(&client, &tables)) => done,
    }
}

/// Runs the agent.
pub(crate) async fn run(socket: &Path, args: AgentArgs) -> Result<()> {
    logging::start(args.log_level, args.log_format);
    open_files::raise_limit().unwrap_or_else(|error| tracing::warn!("cannot raise the limit of open files: {error}"));
    let state_dir = args.state_dir.clone();
    Box::pin(run_parts(socket, args)).await?;
    volumes_file::note_files(&state_dir).unwrap_or_else(|error| tracing::warn!("{error:#}"));
    Ok(())
}

/// The socket of the Docker Engine. None: the agent runs no containers.
fn engine_socket(args: &AgentArgs) -> Option<PathBuf> {
    args.docker.clone().or_else(|| args.docker_api.as_ref().map(|_| PathBuf::from("/var/run/docker.sock")))
}

/// Runs the parts of the agent. It ends when one of them does.
async fn run_parts(socket: &Path, args: AgentArgs) -> Result<()> {
    // First, and also without an engine: until then, the signal would kill the agent.
    let engine_stops = signal(SignalKind::user_defined1())?;
    tokio::spawn(watchdog::notify());
    let (tables, judge) = (SharedTables::new(), Judge::default());
    tokio::spawn(judge.clone().follow(tables.clone()));
    if let Some(address) = args.metrics_listen {
        let judge = judge.clone();
        metrics::start(address, move || judge.metrics()).await?;
    }
    let Some(engine) = engine_socket(&args) else {
        return run_mesh_only(Client::connect(socket).await?, tables, args).await;
    };
    let tasks = TaskSocket::inherited(&engine);
    let mut docker = Docker::new(engine);
    docker.task_socket = tasks.as_ref().map(|socket| socket.path.clone());
    let mut fence = Fence::load(&args.state_dir, Arc::new(docker.clone()));
    let client = connect(socket, &docker, tasks.as_ref(), &mut fence).await?;
    let (blobs, state_dir) = (Blobs::new(&args.state_dir), args.state_dir.clone());
    let api = Api::new(client.keeping_connections(), docker.clone(), tables.clone(), blobs.clone());
    let api = api_of(&args, Api { judge, ..api });
    let _preparing = args.docker_api.is_some().then(|| tokio::spawn(api.attached.clone().prepare_network()));
    let tasks = sockets::serve_tasks(tasks, api.clone());
    let serve = |path: Option<PathBuf>, is_readonly| {
        let api = Api { is_readonly, ..api.clone() };
        let group = args.docker_api_group.clone();
        async move {
            match path {
                Some(path) => sockets::serve(&path, group.as_deref(), api).await,
                None => std::future::pending().await,
            }
        }
    };
    let exchange = blobs::exchange::run(client.clone(), tables.clone(), blobs.clone());
    let (served, readonly) = (serve(args.docker_api.clone(), false), serve(args.docker_api_readonly.clone(), true));
    let pools = [args.default_addr_pool, args.vip_pool];
    // Its commands change the kernel's configuration, and hold up their thread meanwhile.
    let shared = shared_with_mesh(&api, client.clone());
    let (end, ended) = oneshot::channel();
    let mesh = on_own_thread("mesh", || mesh::run_agent(shared, args, async { ended.await? }));
    // All parts go on meanwhile. The mesh ends first, after its present pass.
    let until_end = async {
        let _ = end.send(shutdown::wait(&client, &tables).await);
        std::future::pending::<!>().await
    };
    let names = (client.clone(), tables.clone(), api.local.clone());
    let access =
        Access::new(Arc::new(client.clone()), Arc::new(docker.clone()), tables.clone(), api.local.clone(), blobs);
    tokio::select! {
        ended = tables.follow(&client) => ended,
        done = mesh => done,
        done = on_own_thread("dns", || async { match dns::serve(names.0, names.1, names.2).await {} }) => done,
        never = runner::run(access, &state_dir) => never,
        never = fence.guard(&client, &tables, &api.local) => never,
        never = hidden_names::keep_hidden(&client, &docker, &tables) => never,
        never = watcher::follow(&docker) => never,
        never = engine_stop::follow(engine_stops, &docker, &api.local) => never,
        never = until_end => never,
        never = events::record(api.clone()) => never,
        never = api.attached.keep_endpoints(pools) => never,
        never = api.writes.keep_objects_whole() => never,
        never = conflicts::report(&client, &tables) => never,
        never = slots::report(&client, &tables) => never,
        never = api.blobs.keep_sealed(&client) => never,
        never = blobs::keepers::watch(client.clone(), tables.clone(), api.blobs.clone()) => never,
        never = blobs::leaving::confirm(&client, &tables, &api.blobs, &api.local) => never,
        done = exchange => done,
        done = served => done,
        done = readonly => done,
        done = docker_api::agents::serve(socket, api.clone()) => done,
        done = tasks => done,
    }
}
