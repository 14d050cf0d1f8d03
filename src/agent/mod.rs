//! The daemon: runs the protocol core ([`Node`](gossipd_core::node::Node)) on real sockets and disks, and serves the local
//! API.
//!
//! Modules use only modules above them in this table (`tests/tidy` checks it):
//!
//! | module | content |
//! |---|---|
//! | `mutex`, `blocking`, `time`, `logging` | locks; calls on other threads; times and durations as text; log output |
//! | `net` | sockets between nodes, TLS, addresses of this machine |
//! | `config` | configuration file and command line |
//! | `metrics` | Prometheus metrics |
//! | `storage` | the state directory and the database in it |
//! | `convert` | protocol core's types to API types |
//! | `event_log` | recent changes, for the event stream |
//! | `symptoms` | members that flap, and services without a usable endpoint |
//! | `protocol_task` | the task that runs the `Driver` with its `Node`, on the sockets and the disk |
//! | `security` | keys, certificates, join tokens, CA rotation; join and renewal between nodes |
//! | `directory` | endpoints and nodes by name |
//! | `own_endpoints`, `port_watch` | the endpoints that this node looks after; whether a server listens on their ports |
//! | `health_checks`, `checker` | the check that an endpoint's labels define; the tasks that run them |
//! | `membership` | handles of a running membership |
//! | `endpoints` | which endpoints can take traffic; writes to those of this node, and their health checks |
//! | `programs` | calls between programs, their reports, and the data and the status that the services agent has |
//! | `member_tasks` | the other tasks of a membership: TCP server, addresses, periodic jobs |
//! | `history` | the files with what this node has seen |
//! | `machine` | the place of this machine at a provider |
//! | `daemon` | joins and leaves clusters |
//! | `findings` | what is wrong with this node and its cluster |
//! | `http` | the local API |
//! | `daemon_tasks` | feeds the history; addresses for DNS and metrics; systemd's watchdog |
//! | `dns` | DNS server |
//! | `services_dir` | services that files register |
//! | `obstacles` | what would stop a start on this machine |
//! | `fuzzing` | bodies of the fuzz targets |
//!
//! All tasks run on one thread, and share the protocol core through a bounded channel ([`protocol_task::handle::CoreHandle`]).
//! That thread waits for no disk and no log: such calls run on other threads, and hold no lock that it takes. A task may be stopped at any await: state that must survive is on the disk
//! before it is used.

mod blocking;
mod checker;
pub mod config;
mod convert;
mod daemon;
mod daemon_tasks;
mod directory;
mod dns;
mod endpoints;
mod event_log;
mod findings;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod health_checks;
mod hiding;
mod history;
mod http;
pub mod logging;
mod machine;
mod member_tasks;
mod membership;
pub mod metrics;
mod mutex;
mod net;
mod obstacles;
mod own_endpoints;
mod port_watch;
mod programs;
mod protocol_task;
mod security;
mod services_dir;
mod storage;
mod symptoms;
mod time;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gossipd_core::ca::CERT_EXPIRY_DEFAULT;
use gossipd_core::open_files;
use gossipd_core::record::{NodeId, Role, dns_problem};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use self::blocking::off_thread;
use self::config::{ChosenProfile, ConfigError, OnTerminate, Overrides, Settings};
use self::daemon::{Daemon, ResumeError};
use self::daemon_tasks::listeners::FirstTry;
use self::daemon_tasks::systemd;
use self::http::unix_socket::{ApiSocket, SocketError};
use self::machine::instance_data;
use self::member_tasks::rpc_server;
use self::security::founder::FounderToken;
use self::storage::files::StateError;
use self::storage::state_dir::StateDir;

/// The daemon cannot start.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The state directory.
    #[error(transparent)]
    State(#[from] StateError),
    /// The API's socket.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The stored membership.
    #[error(transparent)]
    Resume(#[from] ResumeError),
    /// The socket for metrics.
    #[error("metrics.listen: cannot listen on {addr}: {source}")]
    Metrics {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The sockets of the DNS server.
    #[error("dns.listen: cannot listen on {addr}: {source}")]
    Dns {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A bug, or an error of the system.
    #[error("{0}")]
    Internal(String),
}

impl RunError {
    /// The exit code (`sysexits.h`): 65 damaged state; 69 an address, socket or directory is in use; 70 internal error;
    /// 73 a file cannot be created or written, or belongs to another user; 78 configuration.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_) | Self::Socket(SocketError::Group(_)) => 78,
            Self::Resume(ResumeError::Membership { .. }) => 65,
            Self::State(error) | Self::Resume(ResumeError::State(error)) => match error {
                StateError::Damaged { .. } | StateError::Later { .. } => 65,
                StateError::InUse(_) => 69,
                StateError::Io { .. } | StateError::Foreign { .. } => 73,
            },
            Self::Socket(SocketError::InUse(_)) | Self::Metrics { .. } | Self::Dns { .. } => 69,
            Self::Resume(ResumeError::Address(_) | ResumeError::Bind(_)) => 69,
            Self::Socket(SocketError::Io { .. } | SocketError::NotASocket(_)) => 73,
            Self::Resume(ResumeError::Randomness(_)) | Self::Internal(_) => 70,
        }
    }
}

/// File descriptors that the daemon may need: for incoming connections, for as many outgoing ones, and for files and
/// sockets.
const DESCRIPTORS_MAX: usize = 2 * rpc_server::CONNECTIONS_MAX
    + 2 * net::kept::KEPT_MAX
    + 2 * http::API_CONNECTIONS_MAX
    + http::METRICS_CONNECTIONS_MAX
    + dns::CONNECTIONS_MAX
    + checker::CONCURRENT_MAX
    + 128;

/// Raises the limit of open files to the hard limit. The usual soft limit of 1,024 is too low for all connections.
fn raise_descriptor_limit() {
    match open_files::raise_limit().map(|()| open_files::limit()) {
        Ok(limit) if usize::try_from(limit).is_ok_and(|limit| limit < DESCRIPTORS_MAX) => tracing::warn!(
            limit,
            needed = DESCRIPTORS_MAX,
            "the limit of open files is low, so connections may be refused under load; raise it (ulimit -n, LimitNOFILE)"
        ),
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "cannot raise the limit of open files"),
    }
}

/// Forbids core dumps: they would contain private keys. Other processes of the same user cannot read this one's memory
/// any more, either.
fn forbid_core_dumps() {
    if let Err(error) = prctl::set_dumpable(false) {
        tracing::warn!(%error, "cannot forbid core dumps, which would contain private keys");
    }
}

fn internal(error: impl std::fmt::Display) -> RunError {
    RunError::Internal(error.to_string())
}

/// Runs the daemon until SIGTERM or SIGINT.
///
/// # Errors
/// [`RunError`]; nothing is left running.
pub fn run(overrides: &Overrides) -> Result<(), RunError> {
    let (mut settings, profile) = Settings::load_with_profile(overrides)?;
    let reload = logging::start(&settings.log_filter, settings.log_format).map_err(internal)?;
    for doubt in settings.doubts(overrides) {
        tracing::warn!("{doubt}");
    }
    instance_data::add_place(&settings.instance_data, &mut settings.labels);
    raise_descriptor_limit();
    forbid_core_dumps();
    // One thread: the protocol core has one owner anyway, and the daemon should be small.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.map_err(internal).and_then(|runtime| {
        let outcome = runtime.block_on(serve(settings, profile, overrides.clone(), reload));
        runtime.shutdown_timeout(Duration::from_secs(1));
        outcome
    });
    logging::flush();
    outcome
}

/// What is wrong with the configuration and the services directory.
#[derive(Debug, Default)]
pub(crate) struct Validation {
    /// The daemon would not start, or not register a service.
    pub(crate) errors: Vec<String>,
    /// Valid, but probably not what the writer has meant, or not possible on this machine.
    pub(crate) warnings: Vec<String>,
}

/// Reads the configuration and the services directory as [`run`] does. It starts and changes nothing.
pub(crate) fn validate(overrides: &Overrides) -> Validation {
    let settings = match Settings::load(overrides) {
        Ok(settings) => settings,
        Err(error) => return Validation { errors: vec![error.to_string()], warnings: Vec::new() },
    };
    let services_dir::Review { errors, warnings } = services_dir::review(&settings.services_dir);
    // A file may be meant for another machine, so these are no errors.
    let obstacles = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(obstacles::find(&settings, overrides.config.as_deref())),
        Err(error) => vec![format!("this machine cannot be checked: {error}")],
    };
    Validation { errors, warnings: [settings.doubts(overrides), warnings, obstacles].concat() }
}

/// Makes the founder's token and the worker's token of a new cluster, without a daemon.
///
/// # Errors
/// `cert_expiry` is not valid, or the system has no randomness.
pub fn prepare(cert_expiry: Option<&str>) -> Result<[String; 2], String> {
    let validity =
        cert_expiry.map_or(Ok(CERT_EXPIRY_DEFAULT), daemon::parse_cert_expiry).map_err(|error| error.detail)?;
    let founder = FounderToken::generate(validity, SystemTime::now()).map_err(|error| error.to_string())?;
    Ok([founder.text(), founder.join_token(Role::Worker).ok_or("a new cluster has no token")?.to_string()])
}

/// Logs why users and programs will not find this node by its name.
fn warn_of_name(hostname: &str) {
    if let Some(why) = dns_problem(hostname) {
        tracing::warn!("DNS cannot have this node's name {hostname:?}, because {why}: set another 'hostname'");
    } else if hostname == "self" {
        tracing::warn!("in commands, \"self\" means the machine where they run: set another 'hostname'");
    }
}

async fn serve(
    settings: Settings,
    profile: ChosenProfile,
    overrides: Overrides,
    reload: logging::Reload,
) -> Result<(), RunError> {
    // Signals first, so that none is lost during the start.
    let mut terminate = signal(SignalKind::terminate()).map_err(internal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(internal)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(internal)?;
    let mut power_off = signal(SignalKind::from_raw(Signal::SIGPWR as i32)).map_err(internal)?;
    let state = StateDir::open(&settings.state_dir, NodeId::from_bytes(gossipd_core::ca::random().map_err(internal)?))?;
    let is_member = state.cluster_path().exists();
    let (socket, listener) = ApiSocket::bind(&settings.socket, settings.socket_group.as_deref(), settings.socket_mode)?;
    let recorder = metrics::install().map_err(internal)?;
    let metrics_listener = FirstTry::new("metrics.listen", settings.metrics_listen, is_member, TcpListener::bind)
        .await
        .map_err(|(addr, source)| RunError::Metrics { addr, source })?;
    let dns_sockets = FirstTry::new("dns.listen", settings.dns_listen, is_member, dns::Sockets::bind)
        .await
        .map_err(|(addr, source)| RunError::Dns { addr, source })?;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        node = %state.node_id(),
        hostname = settings.hostname,
        state_dir = %settings.state_dir.display(),
        socket = %settings.socket.display(),
        "gossipd starts"
    );
    warn_of_name(&settings.hostname);
    let on_terminate = settings.on_terminate;
    let (removed, mut removals) = mpsc::channel(1);
    let daemon = Arc::new(Daemon::new(settings, profile, state, recorder, removed));
    daemon.resume().await?;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let api = after_first_sync(&daemon, http::serve(listener, Arc::clone(&daemon), stopped.clone()));
    if let Some(listener) = metrics_listener {
        let (this, stopped) = (Arc::clone(&daemon), stopped.clone());
        after_first_sync(&daemon, async move {
            http::serve_metrics(listener.bound(&this, TcpListener::bind).await, this, stopped).await;
        });
    }
    if let Some(sockets) = dns_sockets {
        // Another daemon of this machine may have it.
        if let Ok(sockets) = dns::Sockets::bind(dns::LINK_ADDR).await {
            after_first_sync(&daemon, dns::serve(sockets, Arc::clone(&daemon), stopped.clone()));
        }
        let (this, stopped) = (Arc::clone(&daemon), stopped.clone());
        after_first_sync(&daemon, async move {
            dns::serve(sockets.bound(&this, dns::Sockets::bind).await, this, stopped).await;
        });
    }
    let reloads = tokio::sync::watch::Sender::new(0_u64);
    tokio::spawn(services_dir::run(Arc::clone(&daemon), reloads.subscribe(), stopped.clone()));
    tokio::spawn(Arc::clone(&daemon).follow_seeds(stopped.clone()));
    let history = tokio::spawn(daemon_tasks::history::run(Arc::clone(&daemon), stopped.clone()));
    after_first_sync(&daemon, systemd::run(Arc::clone(&daemon), stopped));
    let reason = loop {
        tokio::select! {
            _ = terminate.recv() => break "SIGTERM",
            _ = interrupt.recv() => break "SIGINT",
            _ = hangup.recv() => {
                reload_config(&daemon, overrides.clone(), &reload).await;
                reloads.send_modify(|count| *count += 1);
            }
            _ = power_off.recv() => daemon.announce_shutdown().await,
            Some(spec) = removals.recv() => daemon.handle_removal(&spec).await,
        }
    };
    systemd::stopping();
    tracing::info!(reason, leave = on_terminate == OnTerminate::Leave, "gossipd stops");
    stop.send_replace(true);
    daemon.shut_down().await;
    // Requests in progress may end, and the history gets its last entry.
    let _ = tokio::time::timeout(Duration::from_secs(1), async { tokio::join!(api, history) }).await;
    drop(socket);
    Ok(())
}

/// Serves programs of this machine as soon as this node knows what the others know.
fn after_first_sync(daemon: &Arc<Daemon>, serve: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let daemon = Arc::clone(daemon);
    tokio::spawn(async move {
        daemon.first_sync().await;
        serve.await;
    })
}

/// Takes the log filter from the configuration. The other keys wait for the next start, so a mistake in them becomes a finding.
async fn reload_config(daemon: &Daemon, overrides: Overrides, reload: &logging::Reload) {
    let stored = daemon.membership().map(|membership| membership.trust.stored());
    let loaded = off_thread(move || {
        let settings = Settings::load(&overrides).map_err(|error| error.to_string())?;
        let obstacle = obstacles::find_unknown_name(&settings, stored.as_ref());
        Ok((settings.log_filter, obstacle))
    });
    let reloaded = loaded.await.and_then(|(filter, obstacle)| reload.set(&filter).map(|()| (filter, obstacle)));
    match reloaded {
        Ok((filter, obstacle)) => {
            tracing::info!(filter, "log filter reloaded");
            if let Some(error) = &obstacle {
                tracing::warn!(error, "gossipd would not start with this configuration");
            }
            daemon.note_config_error(obstacle);
        }
        Err(error) => {
            tracing::warn!(error, "log filter not reloaded; the old one stays");
            daemon.note_config_error(Some(error));
        }
    }
}
