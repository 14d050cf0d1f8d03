//! `gossipctl notify`: runs a command when the alerts of the cluster change.
//!
//! | module | job |
//! |---|---|
//! | `classes` | which findings and states are outages, warnings, or ignored (a table) |
//! | `snapshot` | the answers of the daemon |
//! | `alerts` | which alerts those answers show (pure) |
//! | `absence` | whether an alert is over (pure) |
//! | `silences` | which alerts a reboot silences (pure) |
//! | `decide` | when to send which message (pure) |
//! | `message` | its words (pure) |
//! | `post` | what notifiers of one name tell each other |
//! | `command` | runs the command and the heartbeat |
//!
//! This file asks the daemon, and connects these parts.

mod absence;
mod alerts;
mod classes;
mod command;
mod decide;
mod message;
mod post;
mod silences;
mod snapshot;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::num::NonZeroU32;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::Args;
use clap::builder::BoolishValueParser;
use gossipd_core::reserved::SERVICES;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::command::{Pulse, beat, send};
use self::decide::{Memory, Settings, decide};
use self::message::Message;
use self::post::{Board, Post};
use self::snapshot::{Snapshot, Standing};
use crate::api::{Endpoint, EndpointFilter, MemberFilter, ProgramReport, ReportKind};
use crate::client::{Client, ClientError};
use crate::output::{Exit, Failure, Outcome, warn};
use crate::question;
use crate::record::network::HOST_NETWORK;

/// The pause between two snapshots grows with the time of a snapshot, so that a large cluster keeps its daemon.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(3);
const PAUSE_FACTOR: u32 = 10;
/// A daemon that takes longer counts as away. It may wait 2 s for its services agent.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(5);
/// A finding outlasts its notifier by so many seconds. It is renewed with each snapshot, also after a command that hangs.
const FINDING_S: u32 = 60;
/// Longest `--for` and `--repeat`.
const PERIOD_MAX: Duration = Duration::from_secs(365 * 86_400);

const EXAMPLES: &str = "\
The command gets the subject in GOSSIPD_SUBJECT, the text in GOSSIPD_TEXT, and the whole message as JSON on stdin.
It has 30 s, and is repeated unless it ends with 0.

Examples:
  Send a mail. Run the same on two or three nodes, and one of them sends:
    gossipctl notify ops -- sh -c 'printf \"%s\\n\" \"$GOSSIPD_TEXT\" | mail -s \"$GOSSIPD_SUBJECT\" root'

  Try the program of the unit gossipd-notify@ops:
    gossipctl notify --test ops -- /etc/gossipd/notify/ops";

/// Arguments of `notify`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct NotifyArgs {
    /// Send an alert, and its resolution, when the change has lasted this long
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = period)]
    patience: Duration,
    /// Repeat open alerts after this time
    #[arg(long, value_name = "DURATION", default_value = "4h", value_parser = period)]
    repeat: Duration,
    /// Also send warnings, such as a service that is short of replicas, a failed update, or an expiring certificate
    #[arg(long, env = "GOSSIPD_NOTIFY_WARNINGS", hide_env_values = true, value_parser = BoolishValueParser::new())]
    warnings: bool,
    /// Shell command that runs every five minutes while the daemon answers and COMMAND works, for a watchdog outside the cluster. Put a
    /// secret URL into a script: all users can read this option in the process list
    #[arg(long, value_name = "COMMAND")]
    heartbeat_command: Option<String>,
    /// Send one message now, and end
    #[arg(long)]
    test: bool,
    /// Of all notifiers with this name, one sends. Each subject begins with it
    #[arg(value_parser = question::name)]
    name: String,
    /// The command that sends a message, with its arguments. It runs as this user
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn period(text: &str) -> Result<Duration, String> {
    let period = humantime::parse_duration(text).map_err(|error| format!("{error} (examples: 30s, 4h)"))?;
    if (PAUSE_MIN..=PERIOD_MAX).contains(&period) { Ok(period) } else { Err("expected 1s to 365days".to_owned()) }
}

fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Runs `notify` until SIGTERM or SIGINT.
pub(crate) async fn run(socket: &Path, args: &NotifyArgs) -> Result<Outcome, Failure> {
    // The daemon may be away from the start.
    let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    if args.test {
        let host = ask(socket, false).await.map_or(host, |answers| answers.snapshot.host);
        let sent = send(&args.command, &Message::test(&args.name, &host)).await;
        return sent
            .map(|()| Outcome::default())
            .map_err(|error| Failure::new(Exit::Failed, format!("the command has failed: {error}")));
    }

    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("cannot wait for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    if args.heartbeat_command.as_ref().is_some_and(|command| command.contains("://")) {
        warn(
            "all users can read the URL of --heartbeat-command in the process list; move it into a script, as docs/notify.md shows",
        );
    }
    let pulse = watch::Sender::new(Pulse::default());
    // Only tests set this variable.
    let speedup =
        std::env::var("GOSSIPD_TEST_SPEEDUP").ok().and_then(|text| text.parse().ok()).map_or(1, NonZeroU32::get);
    let started_unix = unix_time();
    let notifier = Notifier {
        args,
        settings: Settings { patience: args.patience, repeat: args.repeat, wants_warnings: args.warnings, speedup },
        started_unix,
        pulse: &pulse,
        started: Instant::now(),
        instance: RandomState::new().hash_one(std::process::id()),
        board: Board::new(&args.name),
        memory: Memory::new(started_unix),
        error: None,
        obstacle: None,
        is_obstacle_wrong: false,
        has_finding: true,
    };
    tokio::select! {
        failure = notifier.follow(socket, host) => return Err(failure),
        () = beat(args.heartbeat_command.as_deref(), &pulse, speedup) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(Outcome::default())
}

struct Answers {
    client: Client,
    snapshot: Snapshot,
    /// The posts of notifiers are among them.
    disabled: Vec<Endpoint>,
}

async fn ask(socket: &Path, with_names: bool) -> Result<Answers, String> {
    let asked = async {
        let client = Client::connect(socket).await?;
        let status = client.status().await?;
        let standing = Standing::of(&status.findings, status.cluster.is_some());
        let mut snapshot = Snapshot {
            host: status.hostname,
            me: Some(status.id),
            standing,
            findings: status.findings,
            ..Snapshot::default()
        };
        let mut disabled = Vec::new();
        if snapshot.standing.is_in_cluster() {
            let members = client.members(&MemberFilter::default()).await?.members;
            snapshot.members = members.into_iter().map(|member| (member.id, member)).collect();
            snapshot.services = client.services_status().await?;
            if with_names {
                snapshot.stored_services = stored_services(&client).await?;
            }
            // Last, so that the posts are as new as can be.
            let filter = EndpointFilter {
                network: Some(HOST_NETWORK.to_owned()),
                state: Some("disabled".to_owned()),
                ..EndpointFilter::default()
            };
            disabled = client.endpoints(&filter).await?.endpoints;
        }
        Ok::<_, ClientError>(Answers { client, snapshot, disabled })
    };
    match timeout(SNAPSHOT_DEADLINE, Box::pin(asked)).await {
        Ok(answers) => answers.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", SNAPSHOT_DEADLINE.as_secs())),
    }
}

/// The names of the services of containers.
async fn stored_services(client: &Client) -> Result<Vec<String>, ClientError> {
    let specs = client.specs().await?.specs;
    let registers = specs.iter().filter(|spec| spec.field == "register" && spec.value.is_some());
    let names = registers.filter_map(|spec| spec.key.as_ref()?.strip_prefix(SERVICES));
    // The registers below a name hold the pieces of its spec.
    Ok(names.filter(|name| !name.contains('/')).map(str::to_owned).collect())
}

struct Notifier<'a> {
    args: &'a NotifyArgs,
    settings: Settings,
    pulse: &'a watch::Sender<Pulse>,
    started: Instant,
    started_unix: Duration,
    instance: u64,
    board: Board,
    memory: Memory,
    /// Why the last run of the command has failed.
    error: Option<String>,
    /// Why the command cannot be executed.
    obstacle: Option<String>,
    /// The command has worked in spite of an obstacle, so its file says nothing.
    is_obstacle_wrong: bool,
    /// The daemon may have a finding of this notifier, or of the process before it.
    has_finding: bool,
}

/// Adds to a snapshot what only the snapshot before it can tell.
fn continue_from(last: &Snapshot, snapshot: &mut Snapshot, was_member: bool) {
    let has_left = match snapshot.standing {
        Standing::NoCluster => was_member,
        Standing::Away(_) => last.standing == Standing::Left,
        _ => false,
    };
    if has_left {
        snapshot.standing = Standing::Left;
    }
    if snapshot.standing == Standing::Well && last.standing == Standing::Well {
        snapshot.well_for = last.well_for + snapshot.at.saturating_sub(last.at);
    }
}

impl Notifier<'_> {
    /// The notifier's clock.
    fn now(&self) -> Duration {
        self.started_unix + self.started.elapsed()
    }

    /// Looks and sends. Returns when another notifier of this node has taken the name.
    async fn follow(mut self, socket: &Path, host: String) -> Failure {
        let mut last = Snapshot { host, at: self.now(), ..Snapshot::default() };
        let mut was_member = false;
        while !self.board.is_superseded().await {
            let asked = Instant::now();
            let (client, mut snapshot, disabled) = match ask(socket, self.memory.lacks_names()).await {
                Ok(Answers { client, snapshot, disabled }) => (Some(client), snapshot, disabled),
                Err(error) => {
                    if !matches!(last.standing, Standing::Away(_) | Standing::Left) {
                        warn(&format!("{error}; trying again"));
                    }
                    let standing = Standing::Away(error);
                    (
                        None,
                        Snapshot { host: last.host.clone(), me: last.me, standing, ..Snapshot::default() },
                        Vec::new(),
                    )
                }
            };
            let pause = asked.elapsed().saturating_mul(PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            snapshot.at = self.now();
            snapshot.wall = unix_time();
            snapshot.notifier.clone_from(&self.args.name);
            continue_from(&last, &mut snapshot, was_member);
            if snapshot.standing.is_in_cluster() && !std::mem::replace(&mut was_member, true) {
                self.memory.inherit(self.board.former(&disabled, snapshot.me).unwrap_or_default());
            }

            self.check_command();
            self.step(client.as_ref(), &snapshot, &disabled).await;
            let is_failing = self.why_failing().is_some();
            self.pulse.send_modify(|pulse| {
                pulse.does_daemon_answer = client.is_some();
                pulse.failing_since = is_failing.then(|| pulse.failing_since.unwrap_or(asked));
            });
            if let Some(client) = &client {
                self.report(client).await;
            }
            last = snapshot;
            sleep(pause).await;
        }
        Failure::new(Exit::Failed, format!("another notifier of this node has the name {} now", self.args.name))
    }

    /// Finds a command that cannot be executed before an outage needs it.
    fn check_command(&mut self) {
        let obstacle = if self.is_obstacle_wrong { None } else { command::obstacle(&self.args.command) };
        if let Some(obstacle) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            warn(&format!("the command will fail: {obstacle}"));
        }
        self.obstacle = obstacle;
    }

    fn why_failing(&self) -> Option<&String> {
        self.obstacle.as_ref().or(self.error.as_ref())
    }

    async fn step(&mut self, client: Option<&Client>, snapshot: &Snapshot, disabled: &[Endpoint]) {
        let own = self.post(snapshot);
        let peers = self.board.peers(disabled, snapshot, &own);
        if let Some(news) = decide(&mut self.memory, self.settings, snapshot.at, snapshot, &peers) {
            let message = Message::of(&news, &self.args.name, &snapshot.host);
            // A notifier that keeps failing holds no other notifier up.
            let sending = Post { is_sending: self.why_failing().is_none(), ..self.post(snapshot) };
            let announced = async {
                if let Some(client) = client {
                    self.board.publish(client, sending).await;
                }
            };
            let ((), sent) = tokio::join!(announced, send(&self.args.command, &message));
            match &sent {
                // A closed stdout does not matter to the messages.
                Ok(()) => _ = writeln!(io::stdout(), "{}", message.subject),
                Err(error) => warn(&format!("the command has failed, and is repeated: {error}")),
            }
            self.memory.sent(self.now(), &news, sent.is_ok(), &peers);
            if sent.is_ok() && self.obstacle.take().is_some() {
                self.is_obstacle_wrong = command::obstacle(&self.args.command).is_some();
            }
            self.error = sent.err();
        }
        if let Some(client) = client {
            let post = self.post(snapshot);
            self.board.publish(client, post).await;
        }
    }

    fn post(&self, snapshot: &Snapshot) -> Post {
        let is_failing = self.why_failing().is_some();
        Post { instance: self.instance, is_manager: snapshot.is_manager(), is_failing, ..self.memory.post() }
    }

    /// Makes a finding of a command or a heartbeat that fails.
    async fn report(&mut self, client: &Client) {
        let name = &self.args.name;
        let of_command =
            self.why_failing().map(|error| format!("the command of 'gossipctl notify {name}' fails ({error})"));
        let heartbeat_error = self.pulse.borrow().heartbeat_error.clone();
        let of_heartbeat =
            heartbeat_error.map(|error| format!("the heartbeat command of 'gossipctl notify {name}' fails ({error})"));
        let has_failure = of_command.is_some() || of_heartbeat.is_some();
        if !std::mem::replace(&mut self.has_finding, has_failure) && !has_failure {
            return;
        }

        let remedy = format!(
            "repair it, and it is tried again within five minutes: 'journalctl -u gossipd-notify@{name}' has its output"
        );
        for (key, what) in [(alerts::command_report(name), of_command), (format!("heartbeat-{name}"), of_heartbeat)] {
            let report = ProgramReport::new(what, remedy.clone(), FINDING_S).of_kind(ReportKind::Notify);
            // A notifier that may not write has warned of that.
            let _ = timeout(SNAPSHOT_DEADLINE, client.report_problem(&key, &report)).await;
        }
    }
}
