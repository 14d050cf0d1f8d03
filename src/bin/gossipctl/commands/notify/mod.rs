//! `gossipctl notify`: runs a command when the troubles of the cluster change.
//!
//! | module | job |
//! |---|---|
//! | `look` | what the answers of the daemon prove (pure) |
//! | `decide` | when to send which message (pure) |
//! | `message` | its words (pure) |
//! | `post` | what notifiers of one name tell each other |
//!
//! This file asks the daemon, and runs the commands. Their arguments and their output may hold a secret address: a finding has
//! only their exit status.

mod decide;
mod look;
mod message;
mod post;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use gossipd_core::reserved::SERVICES;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::decide::{Memory, Settings, decide};
use self::look::{Look, Standing};
use self::message::Message;
use self::post::{Board, Post};
use crate::api::{Endpoint, EndpointFilter, MemberFilter, ProgramReport};
use crate::client::{Client, ClientError};
use crate::output::{Exit, Failure, Outcome, warn};
use crate::record::network::HOST_NETWORK;
use crate::{question, shell};

/// The pause between two looks grows with the time of a look, so that a large cluster keeps its daemon.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(3);
const PAUSE_FACTOR: u32 = 10;
/// A daemon that takes longer counts as away. It may wait 2 s for its services agent.
const LOOK_DEADLINE: Duration = Duration::from_secs(5);
/// After its start, a daemon lists the members that only its disk knows within this time.
const SETTLED: Duration = Duration::from_secs(15);
const COMMAND_DEADLINE: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5 * 60);
const HEARTBEAT_RETRY: Duration = Duration::from_secs(30);
/// A finding outlasts its notifier by so many seconds. It is renewed with each look, also after a command that hangs.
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
    /// Tell a trouble, and its end, when it has lasted this long
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = period)]
    patience: Duration,
    /// Tell open troubles again after this time
    #[arg(long, value_name = "DURATION", default_value = "4h", value_parser = period)]
    repeat: Duration,
    /// Shell command that runs every five minutes while the daemon answers, for a watchdog outside the cluster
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

/// What the loops of the messages and of the heartbeat tell each other.
#[derive(Debug, Default)]
struct Pulse {
    does_daemon_answer: bool,
    heartbeat_error: Option<String>,
}

/// Runs `notify` until SIGTERM or SIGINT.
pub(crate) async fn run(socket: &Path, args: &NotifyArgs) -> Result<Outcome, Failure> {
    // The daemon may be away from the start.
    let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    if args.test {
        let host = ask(socket, false).await.map_or(host, |answers| answers.look.host);
        let sent = send(&args.command, &Message::test(&args.name, &host)).await;
        return sent
            .map(|()| Outcome::default())
            .map_err(|error| Failure::new(Exit::Failed, format!("the command has failed: {error}")));
    }

    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("cannot wait for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let pulse = watch::Sender::new(Pulse::default());
    let notifier = Notifier {
        args,
        pulse: &pulse,
        started: Instant::now(),
        instance: RandomState::new().hash_one(std::process::id()),
        board: Board::new(&args.name),
        memory: Memory::default(),
        error: None,
        has_finding: true,
    };
    tokio::select! {
        failure = notifier.follow(socket, host) => return Err(failure),
        () = beat(args.heartbeat_command.as_deref(), &pulse) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(Outcome::default())
}

struct Answers {
    client: Client,
    look: Look,
    /// The posts of notifiers are among them.
    disabled: Vec<Endpoint>,
}

async fn ask(socket: &Path, with_containers: bool) -> Result<Answers, String> {
    let asked = async {
        let client = Client::connect(socket).await?;
        let status = client.status().await?;
        let standing = Standing::of(&status.findings, status.cluster.is_some());
        let mut look =
            Look { host: status.hostname, me: Some(status.id), standing, findings: status.findings, ..Look::default() };
        let mut disabled = Vec::new();
        if look.standing != Standing::NoCluster {
            let members = client.members(&MemberFilter::default()).await?.members;
            look.members = members.into_iter().map(|member| (member.id, member)).collect();
            look.services = client.services_report().await?;
            if with_containers {
                look.containers = containers(&client).await?;
            }
            // Last, so that the posts are as new as can be.
            let filter = EndpointFilter {
                network: Some(HOST_NETWORK.to_owned()),
                state: Some("disabled".to_owned()),
                ..EndpointFilter::default()
            };
            disabled = client.endpoints(&filter).await?.endpoints;
        }
        Ok::<_, ClientError>(Answers { client, look, disabled })
    };
    match timeout(LOOK_DEADLINE, Box::pin(asked)).await {
        Ok(answers) => answers.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", LOOK_DEADLINE.as_secs())),
    }
}

/// The names of the services of containers.
async fn containers(client: &Client) -> Result<Vec<String>, ClientError> {
    let specs = client.specs().await?.specs;
    let registers = specs.iter().filter(|spec| spec.field == "register" && spec.value.is_some());
    let names = registers.filter_map(|spec| spec.key.as_ref()?.strip_prefix(SERVICES));
    // The registers below a name hold the pieces of its spec.
    Ok(names.filter(|name| !name.contains('/')).map(str::to_owned).collect())
}

struct Notifier<'a> {
    args: &'a NotifyArgs,
    pulse: &'a watch::Sender<Pulse>,
    started: Instant,
    instance: u64,
    board: Board,
    memory: Memory,
    /// Why the last run of the command has failed.
    error: Option<String>,
    /// The daemon may have a finding of this notifier, or of the process before it.
    has_finding: bool,
}

impl Notifier<'_> {
    /// Looks and sends. Returns when another notifier of this node has taken the name.
    async fn follow(mut self, socket: &Path, host: String) -> Failure {
        let mut last = Look { host, ..Look::default() };
        let mut well_since = None;
        let mut has_inherited = false;
        while !self.board.is_superseded().await {
            let asked = Instant::now();
            let (client, mut look, disabled) = match ask(socket, self.memory.lacks_names()).await {
                Ok(Answers { client, look, disabled }) => (Some(client), look, disabled),
                Err(error) => {
                    if !matches!(last.standing, Standing::Away(_)) {
                        warn(&format!("{error}; trying again"));
                    }
                    (
                        None,
                        Look { host: last.host, me: last.me, standing: Standing::Away(error), ..Look::default() },
                        Vec::new(),
                    )
                }
            };
            let pause = asked.elapsed().saturating_mul(PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            well_since = if look.standing == Standing::Well { well_since.or(Some(asked)) } else { None };
            look.is_settled = well_since.is_some_and(|since| since.elapsed() >= SETTLED);
            self.pulse.send_modify(|pulse| pulse.does_daemon_answer = client.is_some());

            if client.is_some() && !std::mem::replace(&mut has_inherited, true) {
                self.memory.inherit(&self.board.former(&disabled, look.me).unwrap_or_default());
            }
            self.step(client.as_ref(), &look, &disabled).await;
            if let Some(client) = &client {
                self.report(client).await;
            }
            last = look;
            sleep(pause).await;
        }
        Failure::new(Exit::Failed, format!("another notifier of this node has the name {} now", self.args.name))
    }

    async fn step(&mut self, client: Option<&Client>, look: &Look, disabled: &[Endpoint]) {
        let own = self.post(look);
        let peers = self.board.peers(disabled, look, &own);
        let settings = Settings { patience: self.args.patience, repeat: self.args.repeat };
        if let Some(news) = decide(&mut self.memory, settings, self.started.elapsed(), look, &peers) {
            let message = Message::of(&news, &self.args.name, &look.host);
            // A notifier that keeps failing holds no other notifier up.
            let sending = Post { is_sending: self.error.is_none(), ..self.post(look) };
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
            self.memory.sent(self.started.elapsed(), &news, sent.is_ok(), &peers);
            self.error = sent.err();
        }
        if let Some(client) = client {
            let post = self.post(look);
            self.board.publish(client, post).await;
        }
    }

    fn post(&self, look: &Look) -> Post {
        let own = look.me.and_then(|me| look.members.get(&me));
        let is_manager = own.is_some_and(|own| own.manager_status.is_some());
        Post { instance: self.instance, is_manager, ..self.memory.post() }
    }

    /// Makes a finding of a command that fails.
    async fn report(&mut self, client: &Client) {
        let name = &self.args.name;
        let of_command =
            self.error.as_ref().map(|error| format!("the command of 'gossipctl notify {name}' fails ({error})"));
        let heartbeat_error = self.pulse.borrow().heartbeat_error.clone();
        let of_heartbeat =
            heartbeat_error.map(|error| format!("the heartbeat command of 'gossipctl notify {name}' fails ({error})"));
        let what =
            Some(Vec::from_iter(of_command.into_iter().chain(of_heartbeat)).join("; ")).filter(|what| !what.is_empty());
        if what.is_none() && !self.has_finding {
            return;
        }

        self.has_finding = what.is_some();
        let remedy = format!(
            "repair it, and it is tried again within five minutes: 'journalctl -u gossipd-notify@{name}' has its output"
        );
        let report = ProgramReport { what, remedy, for_s: FINDING_S };
        // A notifier that may not write has warned of that.
        let _ = timeout(LOOK_DEADLINE, client.report_problem(&format!("notify-{name}"), &report)).await;
    }
}

/// Runs the heartbeat command, if there is one. Does not return.
async fn beat(command: Option<&str>, pulse: &watch::Sender<Pulse>) {
    let Some(command) = command else { return std::future::pending().await };
    loop {
        let _ = pulse.subscribe().wait_for(|pulse| pulse.does_daemon_answer).await;
        let error = failure(shell::run(command, Stdio::inherit(), COMMAND_DEADLINE).await).err();
        if let Some(error) = &error {
            warn(&format!("the heartbeat command has failed: {error}"));
        }
        let pause = if error.is_some() { HEARTBEAT_RETRY } else { HEARTBEAT_INTERVAL };
        pulse.send_modify(|pulse| pulse.heartbeat_error = error);
        sleep(pause).await;
    }
}

async fn send(command: &[OsString], message: &Message) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or("there is no command")?;
    let mut process = Command::new(program);
    process.args(arguments).env("GOSSIPD_SUBJECT", &message.subject).env("GOSSIPD_TEXT", &message.text);
    let input = serde_json::to_string(message).map_err(|error| error.to_string())? + "\n";
    failure(shell::run_with_input(process, Some(input.as_bytes()), COMMAND_DEADLINE).await)
}

/// Why a command has failed, without a word of the command.
fn failure(ended: io::Result<Option<ExitStatus>>) -> Result<(), String> {
    match ended {
        Ok(Some(status)) if status.success() => Ok(()),
        Ok(Some(status)) => Err(status.to_string()),
        Ok(None) => Err(format!("no end within {} s", COMMAND_DEADLINE.as_secs())),
        Err(error) => Err(format!("it cannot be started: {error}")),
    }
}
