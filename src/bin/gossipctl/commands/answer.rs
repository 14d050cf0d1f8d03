//! `gossipctl answer`: offers one fixed command to `gossipctl ask`.
//!
//! It leases a disabled endpoint that names its socket, and accepts only the daemon's user there. The input of a question reaches
//! the command on stdin, and in no other way.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy, sink};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::api::{EndpointSpec, LeaseRequest, SOCKET_LABEL};
use crate::client::{Client, EndpointLease};
use crate::output::{Exit, Failure, Outcome, warn};
use crate::question::{self, LINE_BYTES_MAX, OUTPUT_BYTES_MAX, Question, Reply, Verdict};
use crate::record::network::{EndpointState, HOST_NETWORK};

/// Time from SIGTERM to SIGKILL.
const GRACE: Duration = Duration::from_secs(2);
/// How long output is read after the end of the command. A child in the background may keep the pipes open.
const LAST_OUTPUT: Duration = Duration::from_millis(500);
/// Time limit for the daemon to send a question, and to take the reply.
const TRANSFER: Duration = Duration::from_secs(30);
const LEASE_PAUSE: Duration = Duration::from_millis(500);
const CONNECTIONS_MAX: usize = 64;

/// Held while the command runs.
static TURN: Semaphore = Semaphore::const_new(1);

/// Arguments of `answer`.
#[derive(Debug, Args)]
pub(crate) struct AnswerArgs {
    /// Folder for the socket of this program. The daemon has to reach it [default: the folder of the daemon's socket]
    #[arg(long, value_name = "DIR")]
    socket_dir: Option<PathBuf>,
    /// Name that managers pass to 'gossipctl ask'
    #[arg(value_parser = question::name)]
    name: String,
    /// The command, with its arguments. It runs as this user, and gets the input of a question on stdin
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

struct Offer {
    listener: UnixListener,
    lease: EndpointLease,
    daemon_uid: u32,
}

fn failed(error: io::Error) -> Failure {
    Failure::new(Exit::Failed, error.to_string())
}

/// Runs `answer` until SIGTERM or SIGINT.
pub(crate) async fn run(socket: &Path, args: AnswerArgs) -> Result<Outcome, Failure> {
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let (client, task) = (Client::connect(socket).await?, question::task(&args.name));
    let path = args.socket_dir.map_or_else(|| socket.with_file_name(&task), |folder| folder.join(&task));
    let path = std::path::absolute(path).map_err(failed)?;
    let (mut running, (stop, stopped)) = (JoinSet::new(), watch::channel(()));
    let serve = async {
        let mut offer = Offer::make(&client, &task, &path).await?;
        while let Err(error) = offer.serve(&mut running, &args.command, &stopped).await {
            warn(&format!("connection to the daemon lost; offering the command again: {error}"));
            offer = loop {
                match Offer::make(&client, &task, &path).await {
                    Ok(offer) => break offer,
                    Err(_) => sleep(LEASE_PAUSE).await,
                }
            };
        }
        Err(Failure::new(Exit::Failed, format!("another program of this node answers {} now", args.name)))
    };
    let result = tokio::select! {
        result = serve => result,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    drop(stop);
    running.join_all().await;
    result?;
    let _ = fs::remove_file(&path);
    Ok(Outcome::default())
}

impl Offer {
    /// The socket is made each time: systemd removes the daemon's folder when it stops the daemon.
    async fn make(client: &Client, task: &str, path: &Path) -> Result<Self, Failure> {
        let daemon = UnixStream::connect(client.path()).await.and_then(|stream| stream.peer_cred()).map_err(failed)?;
        let _ = fs::remove_file(path);
        let open = |listener| fs::set_permissions(path, Permissions::from_mode(0o666)).map(|()| listener);
        let listener = UnixListener::bind(path).and_then(open).map_err(|error| {
            Failure::new(
                Exit::Failed,
                format!("cannot create {}: {error}; name another folder with --socket-dir", path.display()),
            )
        })?;
        let endpoint = EndpointSpec {
            task: Some(task.to_owned()),
            state: EndpointState::Disabled,
            labels: [(SOCKET_LABEL.to_owned(), path.display().to_string())].into(),
            ..EndpointSpec::default()
        };
        let request = LeaseRequest { network: HOST_NETWORK.to_owned(), endpoints: vec![endpoint], grace: None };
        Ok(Self { listener, lease: client.lease(&request).await?, daemon_uid: daemon.uid() })
    }

    /// Takes questions until another program has the endpoint, or until the connection to the daemon is lost.
    async fn serve(
        &mut self,
        running: &mut JoinSet<()>,
        command: &[OsString],
        stop: &watch::Receiver<()>,
    ) -> Result<(), String> {
        let mut lost = std::pin::pin!(self.lease.lost());
        loop {
            tokio::select! {
                lost = &mut lost => return lost.map_err(|error| error.to_string()),
                Some(_) = running.join_next() => {}
                accepted = self.listener.accept(), if running.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) if stream.peer_cred().is_ok_and(|peer| peer.uid() == self.daemon_uid) => {
                        running.spawn(reply_to(stream, command.to_vec(), stop.clone()));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(LEASE_PAUSE).await,
                }
            }
        }
    }
}

async fn reply_to(mut stream: UnixStream, command: Vec<OsString>, mut stop: watch::Receiver<()>) {
    let mut line = Vec::new();
    let _ = timeout(TRANSFER, BufReader::new((&mut stream).take(LINE_BYTES_MAX)).read_until(b'\n', &mut line)).await;
    let reply = match (serde_json::from_slice::<Question>(&line), TURN.try_acquire()) {
        (Err(_), _) => Reply::without_output(Verdict::NotAsked, "the question cannot be read"),
        (_, Err(_)) => Reply::without_output(Verdict::NotAsked, "busy with another question"),
        (Ok(Question { input, timeout_ms }), Ok(_turn)) => {
            let cancelled = async {
                tokio::select! {
                    () = sleep(Duration::from_millis(timeout_ms)) => "stopped at the end of --timeout",
                    _ = stream.read_u8() => "the manager has hung up",
                    _ = stop.changed() => "stopped, because 'gossipctl answer' ends",
                }
            };
            match start(&command) {
                Ok(child) => finish(child, &input, cancelled).await,
                Err(error) => Reply::without_output(Verdict::Failed, format!("cannot run the command: {error}")),
            }
        }
    };
    let line = serde_json::to_string(&reply).unwrap_or_default() + "\n";
    let _ = timeout(TRANSFER, stream.write_all(line.as_bytes())).await;
}

fn start(command: &[OsString]) -> io::Result<Child> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn()
}

/// Keeps one byte more than a reply has, and reads the rest so that the command goes on.
async fn collect(pipe: Option<impl AsyncRead + Unpin>, bytes: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else { return };
    let _ = (&mut pipe).take(OUTPUT_BYTES_MAX + 1).read_to_end(bytes).await;
    let _ = copy(&mut pipe, &mut sink()).await;
}

async fn finish(mut child: Child, input: &[u8], cancelled: impl Future<Output = &'static str>) -> Reply {
    let (stdin, out, err) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let (has_ended, mut end) = watch::channel(());
    let pipes = async {
        let feed = async { stdin?.write_all(input).await.ok() };
        tokio::select! {
            _ = async { tokio::join!(feed, collect(out, &mut stdout), collect(err, &mut stderr)) } => {}
            () = async { let _ = end.changed().await; sleep(LAST_OUTPUT).await } => {}
        }
    };
    let process = async {
        let _until_its_end = has_ended;
        let reason = tokio::select! {
            status = child.wait() => return status.map_err(|_| "cannot wait for the command"),
            reason = cancelled => reason,
        };
        // The command is reaped after both signals, so that no other group can have its number.
        if let Some(group) = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw) {
            let _ = killpg(group, Signal::SIGTERM);
            sleep(GRACE).await;
            let _ = killpg(group, Signal::SIGKILL);
        }
        let _ = child.wait().await;
        Err(reason)
    };
    let (status, ()) = tokio::join!(process, pipes);
    let mut cut = false;
    let [stdout, stderr] = [stdout, stderr].map(|mut bytes| {
        cut |= bytes.len() as u64 > OUTPUT_BYTES_MAX && bytes.pop().is_some();
        String::from_utf8_lossy(&bytes).into_owned()
    });
    let exit_code = status.ok().and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal)));
    let result = exit_code.map_or(Verdict::Unknown, |code| if code == 0 { Verdict::Ok } else { Verdict::Failed });
    Reply { result, exit_code, reason: status.err().map(str::to_owned), stdout, stderr, cut }
}
