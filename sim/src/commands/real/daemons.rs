//! Real daemons on hosts in namespaces, in one cluster. Their event streams are recorded.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use gossip_sim::Plan;
use gossip_sim::scenario::nodes::Location;
use gossipd::api::watch::Line;
use gossipd::api::{Degraded, InitResponse, JoinResponse, Member, Members};
use gossipd::record::near::{REGION_LABEL, ZONE_LABEL};
use gossipd::record::{NodeId, Status};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use testkit::hosts::{self, Namespace};
use testkit::http::http;
use testkit::launch::{Launch, wait_for_api};

use super::program::host::{CONFIG, NEW_BOOT_ID, ProgramHost, Setup};
use super::program::supervisor::{MOUNT_BOOT_ID, Order, SOCKET};

const PORT: u16 = 7946;
/// Longest wait for an expected state.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A daemon reports itself as slow for two seconds after a late timer.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// A line of a daemon's event stream, and when it arrived. None: the stream has ended.
pub(super) struct Record {
    pub(super) at: Instant,
    pub(super) observer: usize,
    pub(super) line: Option<Line>,
}

/// The lines of all streams, in the order of their arrival.
pub(super) type Records = Arc<Mutex<Vec<Record>>>;

/// When the daemon of a host has reported itself as slow, in order.
type SlowReports = Arc<Mutex<Vec<(Instant, usize)>>>;

/// The time from `began` to `at`, in microseconds.
pub(super) fn micros(began: Instant, at: Instant) -> u64 {
    u64::try_from(at.saturating_duration_since(began).as_micros()).unwrap_or(u64::MAX)
}

/// The name of a host. Only plans with regions have names of their own.
pub(super) fn host_name(plan: &Plan, host: usize) -> String {
    let named = plan.hosts.get(host).filter(|host| !host.name.is_empty());
    named.map_or_else(|| format!("n{host}"), |host| host.name.clone())
}

/// A host with its daemon.
pub(super) struct Daemon {
    pub(super) host: usize,
    name: String,
    profile: &'static str,
    program: PathBuf,
    user_program: Option<ProgramHost>,
    pub(super) namespace: Namespace,
    /// The hardware address of the host.
    pub(super) mac: String,
    process: Option<Child>,
    /// While the process is stopped: a shell that continues it as soon as its standard input ends.
    pause: Option<Child>,
    pub(super) id: Option<NodeId>,
    records: Records,
    slow: SlowReports,
}

impl Daemon {
    /// The daemon's address.
    pub(super) fn ip(&self) -> String {
        hosts::v4(self.host + 1)
    }

    fn socket(&self) -> PathBuf {
        format!("/proc/{}/root{SOCKET}", self.namespace.pid()).into()
    }

    /// Starts the daemon, and waits until its API answers.
    fn start(&mut self) -> anyhow::Result<()> {
        let [program, arguments @ ..] = self.namespace.entry();
        let mut command = Command::new(program);
        command.args(arguments).arg(&self.program);
        let launch = Launch {
            hostname: &self.name,
            profile: self.profile,
            config: CONFIG.as_ref(),
            state_dir: "/run/state".as_ref(),
            socket: SOCKET.as_ref(),
            listen_addr: &self.ip(),
            port: PORT,
        };
        let (process, socket) = (launch.command(command).spawn().context("cannot run nsenter")?, self.socket());
        wait_for_api(self.process.insert(process), &socket).with_context(|| format!("node {}", self.name))
    }

    /// Brings the daemon into a state. After a start, it returns to its cluster.
    pub(super) fn set_state(&mut self, wanted: Order) -> anyhow::Result<()> {
        if wanted == Order::Kill {
            self.kill();
        } else if self.process.is_none() {
            self.start()?;
            self.record()?;
        }
        if wanted == Order::Pause { self.pause() } else { self.resume() }
    }

    /// Passes an order to the supervisor of the user's program, if there is a program.
    pub(super) fn order(&mut self, order: Order) -> anyhow::Result<()> {
        self.user_program.as_mut().map_or(Ok(()), |program| program.order(&self.namespace, order))
    }

    /// Ends all processes of the host. The daemon ends first, so it does not see the program end.
    pub(super) fn power_off(&mut self) -> anyhow::Result<()> {
        self.set_state(Order::Kill)?;
        match &mut self.user_program {
            Some(program) => program.power_off(&self.namespace),
            None => self.namespace.sh(NEW_BOOT_ID).map(drop).map_err(|error| anyhow!(error)),
        }
    }

    /// Sends a signal to the daemon, such as `TERM`. Returns the number of daemons that got it.
    pub(super) fn signal(&self, signal: &str) -> anyhow::Result<u64> {
        let Some(process) = &self.process else { return Ok(0) };
        self.namespace.sh(&format!("kill -{signal} {}", process.id())).map(|_| 1).map_err(|error| anyhow!(error))
    }

    /// `kill -9`.
    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Both fail only if the process has ended.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Whether a daemon runs here, and is not paused.
    pub(super) const fn answers(&self) -> bool {
        self.process.is_some() && self.pause.is_none()
    }

    /// Stops the process with SIGSTOP. It continues when this program ends: a stopped process could not end itself.
    fn pause(&mut self) -> anyhow::Result<()> {
        let (Some(process), None) = (&self.process, &self.pause) else { return Ok(()) };
        let script = format!("trap '' INT TERM HUP; kill -STOP {0}; read line; kill -CONT {0}", process.id());
        let mut command = Command::new("sh");
        let command = command.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        self.pause = Some(command.spawn().context("cannot run sh")?);
        Ok(())
    }

    /// Continues the process after [`Self::pause`].
    fn resume(&mut self) -> anyhow::Result<()> {
        // `wait` closes the standard input first.
        self.pause.take().map(|mut pause| pause.wait()).transpose().context("cannot wait for sh")?;
        Ok(())
    }

    /// Sends a request to the daemon.
    pub(super) fn request<T: DeserializeOwned>(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<T> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = http(&self.socket(), method, path, &body).map_err(|error| anyhow!("{}: {error}", self.name))?;
        if response.status != 200 {
            bail!("{}: {method} {path}: {}", self.name, response.body);
        }
        serde_json::from_str(&response.body).with_context(|| format!("{}: {method} {path}", self.name))
    }

    /// Records the event stream until the daemon ends.
    fn record(&self) -> anyhow::Result<()> {
        let mut stream = UnixStream::connect(self.socket()).with_context(|| format!("the API of {}", self.name))?;
        let mut copy = self.user_program.as_ref().map(|program| program.stream.try_clone()).transpose()?;
        let topics = if copy.is_some() { "" } else { "?topics=members,endpoints" };
        write!(stream, "GET /v1/watch{topics} HTTP/1.0\r\nHost: gossipd\r\n\r\n")?;
        let (records, observer) = (Arc::clone(&self.records), self.host);
        // The thread ends with the stream.
        let reader = thread::spawn(move || {
            let push = |line| {
                let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
                records.push(Record { at: Instant::now(), observer, line });
            };
            for text in BufReader::new(stream).lines().map_while(Result::ok) {
                // The header of the response is no JSON.
                if let Ok(line) = serde_json::from_str(&text) {
                    push(Some(line));
                    // The verdict does not depend on the copy.
                    let _ = copy.as_mut().map(|copy| writeln!(copy, "{text}"));
                }
            }
            push(None);
        });
        if self.user_program.is_some() {
            self.watch_lateness(reader);
        }
        Ok(())
    }

    /// Asks the daemon whether it is slow, as long as `reader` runs.
    fn watch_lateness(&self, reader: thread::JoinHandle<()>) {
        let (socket, slow, host) = (self.socket(), Arc::clone(&self.slow), self.host);
        thread::spawn(move || {
            while !reader.is_finished() {
                let answer = http(&socket, "GET", "/v1/members/self", "").ok();
                let own = answer.and_then(|answer| serde_json::from_str::<Member>(&answer.body).ok());
                if own.is_some_and(|own| own.degraded.contains(&Degraded::Slow)) {
                    slow.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), host));
                }
                thread::sleep(SLOW_INTERVAL);
            }
        });
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.user_program = None;
        self.kill();
    }
}

/// The script that completes the configuration of a host. Without a program, it also gives the host a boot id of its own.
fn configuration(plan: &Plan, host: usize) -> String {
    let general = plan.restart_grace_s.map(|s| format!("restart_grace = \"{s}s\"\n")).unwrap_or_default();
    let protocol = plan.down_after_ms.map(|ms| format!("[protocol]\ndown_after_ms = {ms}\n")).unwrap_or_default();
    let Location { region, zone } = plan.location(host);
    let labels = [(REGION_LABEL, region), (ZONE_LABEL, zone)].into_iter();
    let labels: String = labels.filter_map(|(label, name)| Some(format!("{label} = \"{}\"\n", name?))).collect();
    let location = if labels.is_empty() { labels } else { format!("[labels]\n{labels}") };
    format!(
        "umask 022
        [ -e /run/boot_id ] || {{ {NEW_BOOT_ID}; {MOUNT_BOOT_ID}; }}
        sections=$(cat {CONFIG} 2>/dev/null || true)
        printf '%s%s\\n' '{general}' \"$sections\" >{CONFIG}
        cat >>{CONFIG} <<'end'\n{location}{protocol}end"
    )
}

/// Runs `work` for all items in parallel.
pub(super) fn in_parallel<I: Send, R: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    thread::scope(|scope| {
        let running: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        running.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a thread has failed"))?).collect()
    })
}

/// All daemons of a plan.
pub(super) struct Fleet {
    pub(super) daemons: Vec<Daemon>,
    records: Records,
    pub(super) slow: SlowReports,
    pub(super) switch: Namespace,
    /// The join tokens of workers and of managers.
    tokens: [Value; 2],
}

impl Fleet {
    /// The lines of all streams so far.
    pub(super) fn records(&self) -> MutexGuard<'_, Vec<Record>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the daemons of a plan, and forms a cluster of them.
    pub(super) fn start(plan: &Plan, program: &Path, setup: Option<&Setup>) -> anyhow::Result<Self> {
        let switch = hosts::switch().map_err(|error| anyhow!(error))?;
        let (records, slow, count) = (Records::default(), SlowReports::default(), plan.hosts.len());
        let profile = plan.profile.word();
        let new = |host| {
            let name = host_name(plan, host);
            let address = format!("ip addr add {}/16 dev eth1", hosts::v4(host + 1));
            let namespace = hosts::connected(&switch, host + 1, &name, &address);
            let namespace = namespace.map_err(|error| anyhow!("{name}: {error}"))?;
            hosts::add_neighbours(&namespace, host + 1, count).map_err(|error| anyhow!("{name}: {error}"))?;
            let link = namespace.sh("ip -brief link show eth1").map_err(|error| anyhow!("{name}: {error}"))?;
            let mac = link.split_whitespace().nth(2).context("eth1 has no hardware address")?.to_owned();
            let user_program = setup.map(|setup| ProgramHost::new(setup, &namespace, host, &name)).transpose()?;
            namespace.sh(&configuration(plan, host)).map_err(|error| anyhow!("{name}: {error}"))?;
            let (program, records, slow) = (program.to_owned(), Arc::clone(&records), Arc::clone(&slow));
            let (process, pause, id) = (None, None, None);
            let mut daemon = Daemon {
                host,
                name,
                profile,
                program,
                user_program,
                namespace,
                mac,
                process,
                pause,
                id,
                records,
                slow,
            };
            daemon.start()?;
            Ok(daemon)
        };
        let daemons = in_parallel(0..count, new)?;
        let mut fleet = Self { daemons, records, slow, switch, tokens: Default::default() };
        fleet.form_cluster(plan)?;
        in_parallel(&fleet.daemons, Daemon::record)?;
        Ok(fleet)
    }

    fn form_cluster(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let Some((first, others)) = self.daemons.split_first_mut() else { return Ok(()) };
        let InitResponse { node_id, worker_token, manager_token, .. } =
            first.request("POST", "/v1/cluster/init", &json!({}))?;
        first.id = Some(node_id);
        self.tokens = [json!(worker_token), json!(manager_token)];
        let remote = first.ip();
        in_parallel(others.iter_mut().zip(plan.hosts.iter().skip(1)), |(daemon, host)| {
            let token = if host.manager { &manager_token } else { &worker_token };
            let joined = daemon.request("POST", "/v1/cluster/join", &json!({ "token": token, "remotes": [remote] }));
            let JoinResponse { node_id, .. } = joined?;
            daemon.id = Some(node_id);
            Ok(())
        })?;
        let end = Instant::now() + TIMEOUT;
        // One after the other: requests to all daemons at once would take the processors that they need to join.
        self.daemons.iter().try_for_each(|daemon| self.wait_for_members(daemon, end))
    }

    /// Lets a host that has left join again. A host without a daemon stays outside.
    pub(super) fn join_again(&mut self, plan: &Plan, host: usize) -> anyhow::Result<()> {
        // The first host has made the cluster.
        let is_manager = |host: usize| host == 0 || plan.hosts.get(host).is_some_and(|host| host.manager);
        let managers = self.daemons.iter().filter(|other| other.host != host && is_manager(other.host));
        let remotes: Vec<_> = managers.map(Daemon::ip).collect();
        let body = json!({ "token": self.tokens.get(usize::from(is_manager(host))), "remotes": remotes });

        let Some(daemon) = self.daemons.get_mut(host).filter(|daemon| daemon.answers()) else { return Ok(()) };
        let JoinResponse { node_id, .. } = daemon.request("POST", "/v1/cluster/join", &body)?;
        daemon.id = Some(node_id);
        daemon.record()
    }

    /// Waits until `observer` lists all daemons as ready.
    fn wait_for_members(&self, observer: &Daemon, end: Instant) -> anyhow::Result<()> {
        loop {
            let Members { members, .. } = observer.request("GET", "/v1/members", &Value::Null)?;
            let is_ready = |id| members.iter().any(|member| Some(member.id) == id && member.status == Status::Ready);
            let Some(missing) = self.daemons.iter().find(|daemon| !is_ready(daemon.id)) else { return Ok(()) };
            if Instant::now() > end {
                bail!("{} does not list {} as ready after {} s", observer.name, missing.name, TIMEOUT.as_secs());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}
