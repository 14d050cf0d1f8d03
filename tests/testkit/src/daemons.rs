//! Runs `gossipd` as child processes, and talks to them through `gossipctl`, the API socket and signals.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;

use crate::http::{Response, http};
use crate::launch::{Launch, wait_for_api};

/// The gossipd under test. Only its own package knows where cargo has built it, and the types of its API.
pub trait Build: 'static {
    /// The daemon's program. `gossipctl` is beside it.
    const GOSSIPD: &'static str;
    /// The response of `GET /v1/self`.
    type SelfInfo: DeserializeOwned;
    /// An entry of the member list.
    type Member: DeserializeOwned;
}

/// Longest wait for an expected event. Generous, because the host may be busy.
const DEADLINE: Duration = Duration::from_secs(180);
/// Pause between two polls of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(15);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Log lines printed per daemon when a test fails.
const LOG_LINES_SHOWN: usize = 80;

/// Polls until `poll` returns `Ok`. After [`DEADLINE`], fails with the last error.
#[track_caller]
pub fn wait_for<T>(what: &str, poll: impl FnMut() -> Result<T, String>) -> T {
    wait(what, POLL_INTERVAL_MAX, poll)
}

/// The same with pauses that do not grow, for a wait whose time is measured.
#[track_caller]
pub fn wait_closely_for<T>(what: &str, poll: impl FnMut() -> Result<T, String>) -> T {
    wait(what, POLL_INTERVAL, poll)
}

#[track_caller]
fn wait<T>(what: &str, pause_max: Duration, mut poll: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    let end = begun + DEADLINE;
    loop {
        let asked = Instant::now();
        match poll() {
            Ok(found) => return found,
            Err(last) => {
                assert!(Instant::now() < end, "timeout after {DEADLINE:?} while waiting for {what}; last state: {last}")
            }
        }
        // Polls take the processors from what they wait for, above all polls that start a program. So the pause grows with the cost
        // of a poll, and stays a small part of the whole wait.
        let waited = begun.elapsed();
        let pause = (asked.elapsed() * 16).clamp(waited / 16, waited / 4);
        thread::sleep(pause.clamp(POLL_INTERVAL, pause_max));
    }
}

/// The tests of a program share its limit, and some hold hundreds of connections. A login shell allows 1,024 files, until a program asks for more.
pub fn raise_limit_of_open_files() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
}

/// A loopback address that no other test uses.
pub fn unique_ip() -> Ipv4Addr {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    // 127.1.0.0 to 127.254.255.255. 127.0.0.0/16 stays free for manual use and `gossipd dev`.
    let second = 1 + (u32::from(high) + 16 * (count / 254)) % 254;
    Ipv4Addr::new(127, u8::try_from(second).unwrap(), low, u8::try_from(1 + count % 254).unwrap())
}

/// A port of `ip` that is free for UDP and TCP. It stays free, because no other process uses the address.
pub fn free_port(ip: Ipv4Addr) -> u16 {
    wait_for("a port that is free for UDP and TCP", || {
        let udp = UdpSocket::bind((ip, 0)).map_err(|e| e.to_string())?;
        let port = udp.local_addr().map_err(|e| e.to_string())?.port();
        TcpListener::bind((ip, port)).map(|_| port).map_err(|e| e.to_string())
    })
}

/// Gives the node a fixed port, so that it has the same address after a restart.
pub fn with_fixed_port<B: Build>(node: Node<B>) -> Node<B> {
    let port = free_port(node.ip);
    node.on_port(port)
}

/// A command whose environment has no `GOSSIPD_*` variables. It also finds programs that Debian installs for root only.
pub fn command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("GOSSIPD_") {
            command.env_remove(variable);
        }
    }
    command
}

/// Exit code and output of a program.
#[derive(Debug, Clone)]
pub struct Output {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// Runs `command` and waits until it exits. If the program is not installed, the exit code is 127, as in a shell.
    pub fn of(command: &mut Command) -> Self {
        let output = match command.stdin(Stdio::null()).output() {
            Ok(output) => output,
            Err(error) => return Self { code: 127, stdout: String::new(), stderr: format!("{command:?}: {error}") },
        };
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// The lines of stderr, without those that say what a command waits for, which a busy machine causes, or what it has changed.
    pub fn messages(&self) -> Vec<&str> {
        let is_note = |line: &str| line.ends_with(": unchanged") || line.ends_with(": enabled, as it was disabled");
        self.stderr.lines().filter(|line| !line.starts_with("Waiting for ") && !is_note(line)).collect()
    }

    /// Stdout. Fails unless the exit code is 0 and stderr has no message.
    #[track_caller]
    pub fn ok(self) -> String {
        assert!(self.code == 0 && self.messages().is_empty(), "expected success: {self:#?}");
        self.stdout
    }

    /// Stderr. Fails unless the exit code is `code`, stderr contains all of `texts`, and stdout is empty.
    #[track_caller]
    pub fn fails(self, code: i32, texts: &[&str]) -> String {
        assert!(self.code == code && self.stdout.is_empty(), "expected exit code {code} and empty stdout: {self:#?}");
        for text in texts {
            assert!(self.stderr.contains(text), "expected {text:?} on stderr: {self:#?}");
        }
        self.stderr
    }
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("invalid JSON ({error}): {self:#?}"))
    }
}

/// A daemon with its directory, configuration and log. It may be running or stopped.
pub struct Node<B: Build> {
    pub name: String,
    pub ip: Ipv4Addr,
    /// Value of `--listen-addr` if it is not `ip`. Empty: the flag is not given.
    listen: Option<String>,
    profile: &'static str,
    /// Folder with `gossipd` and `gossipctl`.
    programs: PathBuf,
    dir: TempDir,
    port: u16,
    state_dir: Option<PathBuf>,
    socket: Option<PathBuf>,
    log_filter: String,
    config: String,
    flags: Vec<String>,
    /// Program and arguments that start the daemon.
    wrapper: Vec<String>,
    running: Option<(Child, JoinHandle<()>)>,
    log: Arc<Mutex<String>>,
    build: PhantomData<fn() -> B>,
}

impl<B: Build> Node<B> {
    // ---- configuration ----------------------------------------------------------------------------------------------

    /// A daemon that is not running yet.
    pub fn new(name: &str) -> Self {
        crate::turn::enter();
        raise_limit_of_open_files();
        Self {
            name: name.to_owned(),
            ip: unique_ip(),
            listen: None,
            profile: "patient",
            programs: Path::new(B::GOSSIPD).parent().unwrap().to_owned(),
            dir: tempfile::tempdir().unwrap(),
            port: 0,
            state_dir: None,
            socket: None,
            log_filter: "gossipd=debug,info".to_owned(),
            config: String::new(),
            flags: Vec::new(),
            wrapper: Vec::new(),
            running: None,
            log: Arc::default(),
            build: PhantomData,
        }
    }

    /// A running daemon in no cluster.
    pub fn started(name: &str) -> Self {
        let mut node = Self::new(name);
        node.start();
        node
    }

    /// Adds these lines to the configuration file.
    pub fn with_config(mut self, config: &str) -> Self {
        self.set_config(config);
        self
    }

    /// Adds arguments to `gossipd run`.
    pub fn with_flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Uses this port, also after restarts.
    pub fn on_port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Uses this address.
    pub fn with_ip(mut self, ip: Ipv4Addr) -> Self {
        self.ip = ip;
        self
    }

    /// Sets `--listen-addr`: an IPv4 or IPv6 address, or an interface.
    pub fn with_listen_addr(mut self, addr: &str) -> Self {
        self.listen = Some(addr.to_owned());
        self
    }

    /// Starts the daemon without `--listen-addr`.
    pub fn without_listen_addr(mut self) -> Self {
        self.listen = Some(String::new());
        self
    }

    /// Changes `--listen-addr` for the next start.
    pub fn set_listen_addr(&mut self, addr: &str) {
        self.listen = Some(addr.to_owned());
    }

    /// Uses this profile instead of the default, `patient`.
    pub fn with_profile(mut self, profile: &'static str) -> Self {
        self.profile = profile;
        self
    }

    /// Runs the programs in this folder instead of those under test.
    pub fn with_programs(mut self, folder: &Path) -> Self {
        self.set_programs(folder);
        self
    }

    /// Changes the folder of the programs: for `gossipctl` at once, for the daemon at the next start.
    pub fn set_programs(&mut self, folder: &Path) {
        self.programs = folder.to_owned();
    }

    /// Uses this state directory.
    pub fn with_state_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.state_dir = Some(path.into());
        self
    }

    /// Uses this API socket.
    pub fn with_socket(mut self, path: impl Into<PathBuf>) -> Self {
        self.socket = Some(path.into());
        self
    }

    /// Starts the daemon through this program, which must `exec` it.
    pub fn wrapped_in(mut self, words: &[&str]) -> Self {
        self.wrapper = words.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Changes the configuration file.
    pub fn set_config(&mut self, config: &str) {
        self.config = config.to_owned();
        self.write_config();
    }

    /// Changes the log filter in the configuration file.
    pub fn set_log_filter(&mut self, filter: &str) {
        self.log_filter = filter.to_owned();
        self.write_config();
    }

    fn write_config(&self) {
        // In TOML, top-level keys come before tables.
        let text = format!("{}\n[log]\nfilter = {:?}\n", self.config, self.log_filter);
        fs::write(self.config_path(), text).unwrap();
    }

    pub fn config_path(&self) -> PathBuf {
        self.dir.path().join("gossipd.toml")
    }

    /// The node's temporary directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn state_dir(&self) -> PathBuf {
        self.state_dir.clone().unwrap_or_else(|| self.dir.path().join("state"))
    }

    pub fn socket(&self) -> PathBuf {
        self.socket.clone().unwrap_or_else(|| self.dir.path().join("sock"))
    }

    /// Whether the state directory has a cluster membership.
    pub fn is_member_on_disk(&self) -> bool {
        self.state_dir().join("cluster.json").exists()
    }

    // ---- process ----------------------------------------------------------------------------------------------------

    /// Starts the daemon and waits until the API answers.
    #[track_caller]
    pub fn start(&mut self) {
        self.spawn();
        let socket = self.socket();
        let (child, _) = self.running.as_mut().unwrap();
        if let Err(error) = wait_for_api(child, &socket) {
            panic!("{}: {error}\n{}", self.name, self.log());
        }
    }

    /// Starts the daemon and waits until it exits, for starts that must fail. Stderr is the log of this run.
    #[track_caller]
    pub fn run_to_exit(&mut self) -> Output {
        let before = self.log().len();
        self.spawn();
        let code = self.wait_exit();
        Output { code, stdout: String::new(), stderr: self.log().split_off(before) }
    }

    fn spawn(&mut self) {
        assert!(self.running.is_none(), "{} is already running", self.name);
        self.write_config();
        let program = self.programs.join("gossipd").display().to_string();
        let words: Vec<_> = self.wrapper.iter().chain([&program]).collect();
        let listen = self.listen.clone().unwrap_or_else(|| self.ip.to_string());
        let mut command = command(words[0]);
        command.args(&words[1..]);
        let launch = Launch {
            hostname: &self.name,
            profile: self.profile,
            config: &self.config_path(),
            state_dir: &self.state_dir(),
            socket: &self.socket(),
            listen_addr: &listen,
            port: self.port,
        };
        let mut child = launch.command(command).args(&self.flags).stderr(Stdio::piped()).spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let log = Arc::clone(&self.log);
        let reader = thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                let _ = writeln!(log.lock().unwrap(), "{line}");
            }
        });
        self.running = Some((child, reader));
    }

    /// The process id.
    pub fn pid(&self) -> i32 {
        let (child, _) = self.running.as_ref().unwrap();
        i32::try_from(child.id()).unwrap()
    }

    /// Sends a signal to the daemon.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid()), signal).unwrap();
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.wait_exit();
    }

    /// Sends SIGTERM and returns the exit code.
    #[track_caller]
    pub fn terminate(&mut self) -> i32 {
        self.signal(Signal::SIGTERM);
        self.wait_exit()
    }

    /// `kill -9`, then a start.
    #[track_caller]
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.start();
    }

    /// SIGTERM, then a start.
    #[track_caller]
    pub fn terminate_and_restart(&mut self) {
        self.terminate();
        self.start();
    }

    /// Waits until the daemon exits. Returns the exit code, or -1 after a signal.
    #[track_caller]
    fn wait_exit(&mut self) -> i32 {
        self.wait_status().code().unwrap_or(-1)
    }

    #[track_caller]
    fn wait_status(&mut self) -> ExitStatus {
        let (mut child, reader) = self.running.take().unwrap();
        let status = wait_for(&format!("{} to exit", self.name), || match child.try_wait().unwrap() {
            Some(status) => Ok(status),
            None => Err("it is running".to_owned()),
        });
        reader.join().unwrap();
        status
    }

    /// Aborts the daemon. Returns whether the kernel wrote a core dump.
    pub fn abort(&mut self) -> bool {
        self.signal(Signal::SIGABRT);
        self.wait_status().core_dumped()
    }

    /// The log of all runs.
    pub fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits for a line of the log with all of these parts. A line arrives some time after the daemon has written it.
    #[track_caller]
    pub fn wait_for_log(&self, parts: &[&str]) {
        wait_for(&format!("{parts:?} in the log of {}", self.name), || {
            let log = self.log();
            if log.lines().any(|line| parts.iter().all(|part| line.contains(part))) { Ok(()) } else { Err(log) }
        });
    }

    // ---- requests ---------------------------------------------------------------------------------------------------

    /// A `gossipctl` command for this node.
    pub fn ctl_command(&self, args: &[&str]) -> Command {
        let mut command = command(self.programs.join("gossipctl"));
        command.arg("--socket").arg(self.socket()).args(args);
        command
    }

    /// Runs `gossipctl` for this node.
    pub fn ctl(&self, args: &[&str]) -> Output {
        Output::of(&mut self.ctl_command(args))
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        http(&self.socket(), "GET", path, "").unwrap()
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: &str) -> Response {
        http(&self.socket(), "POST", path, body).unwrap()
    }

    #[track_caller]
    pub fn put(&self, path: &str, body: &str) -> Response {
        http(&self.socket(), "PUT", path, body).unwrap()
    }

    #[track_caller]
    pub fn self_info(&self) -> B::SelfInfo {
        serde_json::from_str(&self.get("/v1/self").body).unwrap()
    }

    #[track_caller]
    pub fn id(&self) -> String {
        self.get("/v1/self").json()["id"].as_str().unwrap().to_owned()
    }

    /// The advertised address.
    #[track_caller]
    pub fn addr(&self) -> SocketAddr {
        let cluster = &self.get("/v1/self").json()["cluster"];
        cluster["advertise_addr"].as_str().expect("it is in a cluster").parse().unwrap()
    }

    #[track_caller]
    pub fn generation(&self) -> u64 {
        self.get("/v1/self").json()["cluster"]["generation"].as_u64().expect("it is in a cluster")
    }

    /// The member list of this node, sorted by id.
    fn listed(&self) -> Result<Vec<Value>, String> {
        let response = http(&self.socket(), "GET", "/v1/members", "")?;
        let mut answer: Value =
            serde_json::from_str(&response.body).map_err(|error| format!("{error}: {}", response.body))?;
        let Value::Array(mut members) = answer["members"].take() else { return Err(response.body) };
        members.sort_by(|left, right| left["id"].as_str().cmp(&right["id"].as_str()));
        Ok(members)
    }

    /// The member list of this node, sorted by id.
    pub fn members(&self) -> Result<Vec<B::Member>, String> {
        self.listed()?.into_iter().map(|member| serde_json::from_value(member).map_err(|e| e.to_string())).collect()
    }

    /// The entry of node `id` in the member list of this node.
    pub fn member(&self, id: &str) -> Result<B::Member, String> {
        let members = self.listed()?;
        let found = members.iter().find(|member| member["id"] == id);
        let found = found.ok_or_else(|| format!("{} does not list {id}: {}", self.name, format_members(&members)))?;
        serde_json::from_value(found.clone()).map_err(|error| error.to_string())
    }

    /// The value of a metric. `series` is the name with its labels, as in the exposition format.
    #[track_caller]
    pub fn metric(&self, series: &str) -> Option<f64> {
        let text = self.get("/metrics").body;
        let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ').map(str::to_owned));
        line.map(|value| value.parse().unwrap())
    }

    // ---- cluster commands -------------------------------------------------------------------------------------------

    /// `gossipctl init`.
    #[track_caller]
    pub fn init(&self) {
        self.ctl(&["init"]).ok();
    }

    /// The join token for `role`.
    #[track_caller]
    pub fn token(&self, role: &str) -> String {
        let mut output = self.ctl(&["join-token", "-q", role]);
        output.stderr = output.stderr.lines().filter(|line| !line.contains("the CA is being changed")).collect();
        output.ok().trim_end().to_owned()
    }

    /// `gossipctl join` with `token` through `remotes`.
    pub fn try_join(&self, token: &str, remotes: &[&str]) -> Output {
        self.ctl(&[&["join", "--token", token], remotes].concat())
    }

    /// Joins through `manager`.
    #[track_caller]
    pub fn join(&self, manager: &Self, role: &str) {
        let text = self.try_join(&manager.token(role), &[&manager.addr().to_string()]).ok();
        assert_eq!(text, format!("This node joined a cluster as a {role}.\n"));
    }
}

impl<B: Build> Drop for Node<B> {
    fn drop(&mut self) {
        if let Some((mut child, reader)) = self.running.take() {
            let _ = child.kill();
            let _ = child.wait();
            let _ = reader.join();
        }
        if thread::panicking() {
            show_log(&format!("{} ({})", self.name, self.ip), &self.log(), LOG_LINES_SHOWN);
        }
    }
}

/// Adds the end of a log to the output of a test that has failed.
pub(crate) fn show_log(whose: &str, log: &str, count: usize) {
    let lines: Vec<_> = log.lines().collect();
    let first_shown = lines.len().saturating_sub(count);
    eprintln!("---- log of {whose}, last lines\n{}", lines[first_shown..].join("\n"));
}

/// Runs `work` for all `items` in parallel threads. Results are in the order of the items.
#[track_caller]
pub fn in_parallel<I: Send, R: Send>(items: impl IntoIterator<Item = I>, work: impl Fn(I) -> R + Sync) -> Vec<R> {
    crate::turn::enter();
    thread::scope(|scope| {
        let running: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        running.into_iter().map(|thread| thread.join().expect("a parallel step failed")).collect()
    })
}

/// Forms a cluster of running daemons. The first runs `init`, the others join as workers, in parallel.
#[track_caller]
pub fn form_cluster<B: Build>(nodes: &[Node<B>]) {
    nodes[0].init();
    let (token, remote) = (nodes[0].token("worker"), nodes[0].addr().to_string());
    in_parallel(&nodes[1..], |node| drop(node.try_join(&token, &[&remote]).ok()));
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

/// Members on one line, for failure messages.
pub fn format_members(members: &[impl Serialize]) -> String {
    let row = |member: &_| {
        let member = serde_json::to_value(member).unwrap();
        let [name, id, status, address] =
            ["hostname", "id", "status", "address"].map(|field| member[field].as_str().unwrap_or("-"));
        format!("{name} {id} {status} generation {} at {address}", member["generation"])
    };
    members.iter().map(row).collect::<Vec<_>>().join("; ")
}

/// Waits until each of `nodes` lists all of them as ready, with host name and current address. All other listed members
/// must be down or left.
#[track_caller]
pub fn wait_all_ready<B: Build>(nodes: &[&Node<B>]) {
    let expected: Vec<_> = nodes.iter().map(|node| node.get("/v1/self").json()).collect();
    for node in nodes {
        wait_for(&format!("{} to list all {} nodes as ready", node.name, nodes.len()), || {
            let members = node.listed()?;
            let is_ready = |own: &Value| {
                members.iter().any(|member| {
                    member["id"] == own["id"]
                        && member["status"] == "ready"
                        && member["hostname"] == own["hostname"]
                        && member["address"] == own["cluster"]["advertise_addr"]
                })
            };
            let mut others = members.iter().filter(|member| !expected.iter().any(|own| own["id"] == member["id"]));
            let gone = others.all(|member| member["status"] == "down" || member["status"] == "left");
            if expected.iter().all(is_ready) && gone { Ok(()) } else { Err(format_members(&members)) }
        });
    }
}
