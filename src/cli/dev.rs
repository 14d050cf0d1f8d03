//! `gossipd dev`: runs a test cluster on loopback addresses, with one child process per node. Ctrl-C stops the nodes
//! and removes their data.

use std::fs::{self, DirBuilder};
use std::io::{self, IsTerminal as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use gossipd_client::api::{DEFAULT_PORT, InitRequest, JoinRequest, MemberFilter, Members, NodeOptions, ProblemCause};
use gossipd_client::client::{Client, ClientError};
use gossipd_core::record::Status;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::{sleep, timeout};

use super::table::{TableStyle, members_table, terminal_width};
use super::ui::{DevRequest, NodeAction, ProcessState, Ui};

/// How long a daemon may take to open its socket.
const START_DEADLINE: Duration = Duration::from_secs(20);
/// How long the nodes may take to list each other as ready.
const FORM_DEADLINE: Duration = Duration::from_secs(30);
/// How long a daemon may take to stop before it is killed.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
/// Poll interval while waiting for daemons.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time between two checks whether all nodes run.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// Port of the web page, as for `gossipctl ui`.
const UI_PORT: u16 = 7947;
/// Ports for DNS. The system gives none of them to a connection, so the port of a killed node stays free.
const DNS_PORTS: std::ops::Range<u16> = 20_000..30_000;

const DEFAULT_LOG: &str = "info";
/// How long after the cluster has formed the nodes still log their start.
const START_LOG: Duration = Duration::from_secs(2);
/// The start is over. Its log would push the address of the page off the screen.
static HAS_STARTED: AtomicBool = AtomicBool::new(false);

/// Prefix of directory names. The process id follows.
const PREFIX: &str = "gossipd-dev-";

/// Arguments of `gossipd dev`.
#[derive(Debug, Args)]
pub(super) struct DevArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=50))]
    nodes: u8,
    /// Port of all nodes; 0: chosen by the system for each
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Log filter of the nodes. With the default, only warnings are shown until the cluster has formed
    #[arg(long, value_name = "FILTER", default_value = DEFAULT_LOG)]
    log: String,
}

/// A temporary directory, removed on drop.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new() -> anyhow::Result<Self> {
        let parent = std::env::temp_dir();
        remove_stale_dirs(&parent);
        let path = parent.join(format!("{PREFIX}{}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }
}

/// Removes the directories of killed runs of the same user.
fn remove_stale_dirs(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if is_stale(&entry) && fs::remove_dir_all(entry.path()).is_ok() {
            print(&format!("Removed {} of a killed run.", entry.path().display()));
        }
    }
}

fn is_stale(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    let pid = name.to_str().and_then(|name| name.strip_prefix(PREFIX)).and_then(|digits| digits.parse().ok());
    let Some(pid) = pid.filter(|pid: &i32| *pid > 0) else { return false };
    // Does not follow symbolic links: they are not from this program.
    let is_own = entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw());
    let is_dead = Pid::from_raw(pid) == Pid::this() || kill(Pid::from_raw(pid), None) == Err(Errno::ESRCH);
    is_own && is_dead && !has_live_daemon(&entry.path())
}

/// Whether a daemon listens on a socket in the directory. Its parent process may run in another container, where
/// process ids have another meaning.
fn has_live_daemon(scratch: &Path) -> bool {
    let mut entries = fs::read_dir(scratch).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.any(|path| path.extension().is_some_and(|kind| kind == "sock") && UnixStream::connect(path).is_ok())
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            print(&format!("Could not remove {}: {error}", self.0.display()));
        }
    }
}

struct DevNode {
    number: u8,
    name: String,
    socket: PathBuf,
    dns_port: u16,
    child: Child,
    /// The end of the process was reported.
    is_gone: bool,
    is_paused: bool,
}

impl DevNode {
    fn state(&self) -> ProcessState {
        match self {
            Self { is_gone: true, .. } => ProcessState::Ended,
            Self { is_paused: true, .. } => ProcessState::Paused,
            _ => ProcessState::Running,
        }
    }
}

/// The socket of a node that answers, for the web page.
type LiveSocket = Arc<Mutex<PathBuf>>;

/// Runs the test cluster until Ctrl-C.
pub(super) fn dev(args: &DevArgs) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.into()),
    };
    match runtime.block_on(run(args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn fail(error: &anyhow::Error) -> ExitCode {
    let _ = writeln!(io::stderr(), "Error: {error:#}");
    ExitCode::FAILURE
}

/// Prints to stdout. A closed stdout is ignored.
fn print(text: &str) {
    let _ = writeln!(io::stdout().lock(), "{text}");
}

async fn run(args: &DevArgs) -> anyhow::Result<()> {
    // Installed first, so that Ctrl-C during the start also removes all data.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let scratch = ScratchDir::new()?;
    let mut nodes = Vec::new();
    let live = LiveSocket::new(Mutex::new(scratch.0.join("node1.sock")));
    let (url, mut requests) = serve_page(&live).await?;
    let outcome = tokio::select! {
        outcome = start(args, &scratch.0, &mut nodes) => outcome,
        _ = interrupt.recv() => Ok(false),
        _ = terminate.recv() => Ok(false),
    };
    if let Ok(true) = outcome {
        print(&format!("\nWatch the cluster, and kill nodes, in a browser:\n\n  {url}\n"));
        print("Ctrl-C stops all nodes and removes everything.");
        tokio::spawn(async {
            sleep(START_LOG).await;
            HAS_STARTED.store(true, Ordering::Relaxed);
        });
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            () = supervise(args, &scratch.0, &mut nodes, &live, &mut requests) => {}
        }
    }
    stop(nodes).await;
    let place = scratch.0.display().to_string();
    drop(scratch);
    print(&format!("All nodes stopped, {place} removed."));
    outcome.map(|_| ())
}

/// Serves the web page. Returns its address, and what it asks for.
async fn serve_page(live: &LiveSocket) -> anyhow::Result<(String, Receiver<DevRequest>)> {
    let (sender, requests) = mpsc::channel(1);
    let bind = |port: u16| {
        let live = Arc::clone(live);
        Ui::bind((Ipv4Addr::LOCALHOST, port).into(), move || lock(&live).clone(), Some(sender.clone()))
    };
    // Another test cluster may have the usual port.
    let ui = match bind(UI_PORT).await {
        Ok(ui) => ui,
        Err(_) => bind(0).await.context("cannot serve the web page")?,
    };
    let url = ui.url();
    tokio::spawn(ui.serve());
    Ok((url, requests))
}

fn lock(live: &LiveSocket) -> MutexGuard<'_, PathBuf> {
    live.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn start(args: &DevArgs, scratch: &Path, nodes: &mut Vec<DevNode>) -> anyhow::Result<bool> {
    let dns_port = free_port(args.nodes).context("no port is free for DNS")?;
    for number in 1..=args.nodes {
        nodes.push(spawn(args, scratch, number, dns_port)?);
    }
    let mut token_and_remote = None;
    for node in nodes.iter_mut() {
        let client = wait_for_socket(node).await?;
        let options = NodeOptions::default();
        match &token_and_remote {
            None => {
                let request = InitRequest { node: options, cert_expiry: None };
                let answer = client
                    .init(&request)
                    .await
                    .map_err(with_own_option)
                    .with_context(|| format!("init on {}", node.name))?;
                token_and_remote = Some((answer.worker_token, answer.advertise_addr.to_string()));
            }
            Some((token, remote)) => {
                let request = JoinRequest { token: token.clone(), remotes: vec![remote.clone()], node: options };
                client
                    .join(&request)
                    .await
                    .map_err(with_own_option)
                    .with_context(|| format!("join of {}", node.name))?;
            }
        }
    }
    let members = wait_until_formed(nodes).await?;
    print(&format!("{} nodes, joined by token over TLS, with encrypted gossip:\n", nodes.len()));
    print(&members_table(
        &members.members,
        TableStyle { colour: io::stdout().is_terminal(), width: terminal_width(), ..TableStyle::default() },
    ));
    print(&usage_hints(nodes));
    Ok(true)
}

/// A daemon whose port is taken advises an option that this command does not have.
fn with_own_option(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Problem(problem) if problem.cause == Some(ProblemCause::AddressInUse) => {
            // The remedies of a message follow its first semicolon.
            let what = problem.detail.split(';').next().unwrap_or_default();
            anyhow::anyhow!("{what}; 'gossipd dev --port 0' takes free ports")
        }
        error => error.into(),
    }
}

/// A port that is free for TCP and UDP at the addresses of all nodes. The machine's own gossipd may have the usual port.
fn free_port(nodes: u8) -> Option<u16> {
    let is_free = |port: &u16| {
        let mut addresses = (1..=nodes).map(|number| (Ipv4Addr::new(127, 0, 0, number), *port));
        addresses.all(|addr| TcpListener::bind(addr).is_ok() && UdpSocket::bind(addr).is_ok())
    };
    // Two test clusters that start together begin at different ports.
    DNS_PORTS.cycle().skip(std::process::id() as usize % DNS_PORTS.len()).take(DNS_PORTS.len()).find(is_free)
}

fn spawn(args: &DevArgs, scratch: &Path, number: u8, dns_port: u16) -> anyhow::Result<DevNode> {
    let name = format!("node{number}");
    let socket = scratch.join(format!("{name}.sock"));
    let config = scratch.join(format!("{name}.toml"));
    let ip = Ipv4Addr::new(127, 0, 0, number);
    // A separate configuration file, so that the machine's own one is not read. It has the address, so that a node that
    // has left can rejoin without arguments. The nodes do not return after Ctrl-C, so they announce no restart.
    let settings = format!(
        "hostname = \"{name}\"\nlisten_addr = \"{ip}\"\nport = {}\nrestart_grace = \"0s\"\ndns.listen = \"{ip}:{dns_port}\"\n",
        args.port
    );
    fs::write(&config, settings)?;
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's file")?);
    command
        .arg("run")
        .arg("--config")
        .arg(&config)
        .arg("--state-dir")
        .arg(scratch.join(&name))
        .arg("--socket")
        .arg(&socket)
        .args(["--log", &args.log, "--stop-at-end-of-stdin"])
        // Ctrl-C reaches only the parent, which then stops the children.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("GOSSIPD_") {
            command.env_remove(variable);
        }
    }
    let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
    if let Some(stderr) = child.stderr.take() {
        let (prefix, shows_all) = (name.clone(), args.log != DEFAULT_LOG);
        tokio::spawn(async move {
            let mut lines = BufReader::new(stderr).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if shows_all || HAS_STARTED.load(Ordering::Relaxed) || !line.contains(" INFO ") {
                    print(&format!("{prefix} | {line}"));
                }
            }
        });
    }
    Ok(DevNode { number, name, socket, dns_port, child, is_gone: false, is_paused: false })
}

/// Waits until the node's daemon accepts connections.
async fn wait_for_socket(node: &mut DevNode) -> anyhow::Result<Client> {
    let wait = async {
        loop {
            if let Ok(client) = Client::connect(&node.socket).await {
                return Ok(client);
            }
            if let Ok(Some(status)) = node.child.try_wait() {
                bail!("{} has exited: {status}; see its log above", node.name);
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(START_DEADLINE, wait).await.unwrap_or_else(|_| bail!("{} did not open its socket in time", node.name))
}

/// Waits until each node lists all nodes as ready. Returns the list of the first node.
async fn wait_until_formed(nodes: &[DevNode]) -> anyhow::Result<Members> {
    let all = MemberFilter::default();
    let wait = async {
        'poll: loop {
            sleep(POLL_INTERVAL).await;
            let mut first = None;
            for node in nodes {
                let members = Client::connect(&node.socket).await?.members(&all).await?;
                let ready =
                    |member: &gossipd_client::api::Member| member.status == Status::Ready && member.hostname.is_some();
                if members.members.iter().filter(|member| ready(member)).count() < nodes.len() {
                    continue 'poll;
                }
                first.get_or_insert(members);
            }
            if let Some(members) = first {
                return Ok(members);
            }
        }
    };
    timeout(FORM_DEADLINE, wait).await.unwrap_or_else(|_| bail!("the nodes did not find each other in time"))
}

fn usage_hints(nodes: &[DevNode]) -> String {
    let beside = std::env::current_exe().ok().map(|exe| exe.with_file_name("gossipctl")).filter(|ctl| ctl.exists());
    // The same profile as this program, so that the dependencies are already built.
    let is_release = std::env::current_exe().is_ok_and(|exe| exe.ends_with("release/gossipd"));
    let profile = if is_release { " --release" } else { "" };
    let ctl = beside
        .map_or_else(|| format!("cargo run --quiet{profile} --bin gossipctl --"), |ctl| ctl.display().to_string());
    let mut lines = vec!["Try, in another terminal:\n".to_owned()];
    if let Some(node) = nodes.first() {
        lines.push(format!("  export GOSSIPD_SOCKET={}", node.socket.display()));
        let on = format!("{ctl} --socket {}", node.socket.display());
        lines.push(format!("  {on} members"));
        lines.push(format!("  {on} endpoint add web --port 80"));
        // The name keeps an address when the second node is killed.
        if let Some(second) = nodes.get(1) {
            lines.push(format!("  {ctl} --socket {} endpoint add web --port 80", second.socket.display()));
        }
        // The last node answers, which has learnt the endpoints by gossip.
        lines.push(format!("  dig +short -p {} @127.0.0.{} web.service.gossip.internal", node.dns_port, nodes.len()));
        lines.push(format!("  curl --unix-socket {} http://gossipd/v1/members", node.socket.display()));
    }
    if let Some((node, pid)) = nodes.get(1).and_then(|node| Some((node, node.child.id()?))) {
        lines.push(format!("  kill -9 {pid}    # and see {} go down in members", node.name));
    }
    if let Some(node) = nodes.last().filter(|_| nodes.len() > 1) {
        lines.push(format!("  {ctl} --socket {} leave", node.socket.display()));
    }
    lines.join("\n")
}

/// Reports nodes that end, and answers the web page, for ever.
async fn supervise(
    args: &DevArgs,
    scratch: &Path,
    nodes: &mut [DevNode],
    live: &LiveSocket,
    requests: &mut Receiver<DevRequest>,
) {
    loop {
        // If the browser has gone, the answer is lost.
        match timeout(WATCH_INTERVAL, requests.recv()).await {
            Ok(Some(DevRequest::Act(name, action, reply))) => {
                let done = match nodes.iter_mut().find(|node| node.name == name) {
                    Some(node) => act(args, scratch, node, action).await,
                    None => Err(format!("there is no node {name}")),
                };
                let _ = reply.send(done);
            }
            Ok(Some(DevRequest::List(reply))) => {
                let _ = reply.send(nodes.iter().map(|node| (node.name.clone(), node.state())).collect());
            }
            Ok(Some(DevRequest::Socket(name, reply))) => {
                let node = nodes.iter().find(|node| node.name == name && node.state() == ProcessState::Running);
                let _ = reply.send(node.map(|node| node.socket.clone()));
            }
            Ok(None) | Err(_) => {}
        }
        for node in nodes.iter_mut().filter(|node| !node.is_gone) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.is_gone = true;
                print(&format!("{} has ended: {status}", node.name));
            }
        }
        if let Some(node) = nodes.iter().find(|node| !node.is_gone && !node.is_paused) {
            lock(live).clone_from(&node.socket);
        }
    }
}

/// Carries out an action on a node.
async fn act(args: &DevArgs, scratch: &Path, node: &mut DevNode, action: NodeAction) -> Result<(), String> {
    let signal = match action {
        NodeAction::Start if node.is_gone => {
            *node = spawn(args, scratch, node.number, node.dns_port).map_err(|error| format!("{error:#}"))?;
            return Ok(());
        }
        NodeAction::Start => return Err(format!("{} runs already", node.name)),
        NodeAction::Kill => Signal::SIGKILL,
        NodeAction::Pause => Signal::SIGSTOP,
        NodeAction::Resume => Signal::SIGCONT,
    };
    let pid =
        node.child.id().and_then(|pid| i32::try_from(pid).ok()).ok_or_else(|| format!("{} has ended", node.name))?;
    kill(Pid::from_raw(pid), signal).map_err(|error| error.to_string())?;
    node.is_paused = action == NodeAction::Pause;
    if action == NodeAction::Kill {
        // Then the next click can start it.
        let _ = node.child.wait().await;
    }
    Ok(())
}

async fn stop(mut nodes: Vec<DevNode>) {
    for node in &nodes {
        if let Some(pid) = node.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            // A paused process handles the signal only when it continues.
            let _ = kill(Pid::from_raw(pid), Signal::SIGCONT);
        }
    }
    for node in &mut nodes {
        if timeout(STOP_DEADLINE, node.child.wait()).await.is_err() {
            let _ = node.child.kill().await;
        }
    }
}
