//! The socket on which an agent answers those of other nodes. They call through gossipd, which encrypts the connections, and lets only managers
//! call. A request is an [`AgentRequest`], a [`TwoWayCall`], or a request for [logs](crate::docker_api::logs).

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use gossipd::api::{EndpointsRequest, ServicesStatus, TWO_WAY_MARK, VolumesStatus};
use gossipd::record::Role;
use gossipd_core::reserved::{AgentRequest, Kept, Offer, Verdict};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::api::Api;
use super::logs;
use super::sockets::{accept, bind};
use crate::blobs::exchange::{self, Arriving};
use crate::blobs::{backup, inventory, keepers, leaving, names};
use crate::host::link::Link;
use crate::model::protocol::{self, NETWORK, SOCKETS_DIR, TwoWayCall, socket_path};
use crate::moves;

/// Longest request in bytes.
const REQUEST_BYTES_MAX: u64 = 512 * 1024;
/// Time limit for a request to arrive: gossipd has all of it when it connects.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the archive of a backup to arrive or leave.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Characters of the list of what a backup lacks.
const NAMES_CHARS_MAX: usize = 2_000;
/// How long this node takes no tasks after gossipd has stopped waiting for their end. It has left by then.
const LEAVE_TIME: Duration = Duration::from_secs(8);
/// Interval of looking whether they have ended.
const LEAVE_INTERVAL: Duration = Duration::from_millis(100);

/// The answer to [`AgentRequest::Services`].
#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    services: ServicesStatus,
    #[serde(flatten)]
    volumes: VolumesStatus,
}

/// Answers other agents until the program ends. Only gossipd's user can connect.
///
/// # Errors
/// The socket cannot be created.
pub(crate) async fn serve(gossipd: &Path, api: Api) -> Result<()> {
    let path = socket_path(gossipd);
    let refused = || format!("cannot create the socket {}", path.display());
    fs::create_dir_all(SOCKETS_DIR).with_context(refused)?;
    // systemd creates the folder for the socket of tasks, and another part of the agent may do so. What is inside has rights of its own.
    fs::set_permissions(SOCKETS_DIR, Permissions::from_mode(0o711)).with_context(refused)?;
    let gossipd_uid = fs::metadata(gossipd).with_context(refused)?.uid();
    let listener = bind(&path, (Some(gossipd_uid), None), 0o600).with_context(refused)?;
    let arriving = Arc::new(Mutex::new(Arriving::default()));
    loop {
        let stream = accept(&listener).await;
        let (api, arriving) = (api.clone(), Arc::clone(&arriving));
        tokio::spawn(async move {
            if let Err(error) = answer(BufReader::new(stream), api, &arriving).await {
                tracing::warn!("request of another agent: {error:#}");
            }
        });
    }
}

/// This node is about to leave. Returns when all nodes know that its tasks have ended, or when gossipd closes the connection.
async fn end_tasks(mut stream: BufReader<UnixStream>, api: &Api) -> Result<()> {
    // The tasks have to end all the same.
    if let Err(error) = leaving::publish(&api.client, None).await {
        tracing::warn!("the secrets and configs of this node will stay: {error:#}");
    }
    loop {
        let has_tasks = {
            api.local.set_leaving(Instant::now() + LEAVE_TIME);
            let tables = api.tables.snapshot();
            let me = tables.own().map(|own| own.id);
            tables.tasks().iter().any(|task| Some(task.node) == me && task.record.state.is_live())
        };
        if !has_tasks {
            api.client.set_endpoints(NETWORK, &EndpointsRequest::default(), Some(Duration::from_secs(2))).await?;
            return Ok(());
        }
        if timeout(LEAVE_INTERVAL, stream.read_u8()).await.is_ok() {
            return Ok(());
        }
    }
}

async fn answer(mut stream: BufReader<UnixStream>, api: Api, arriving: &Mutex<Arriving>) -> Result<()> {
    let mut line = Vec::new();
    timeout(TIMEOUT, (&mut stream).take(REQUEST_BYTES_MAX).read_until(b'\n', &mut line)).await??;
    if let Some(call) = line.strip_prefix(&[TWO_WAY_MARK]) {
        match serde_json::from_slice(call)? {
            // A client that hangs up ends its request.
            TwoWayCall::Container { id, user } => _ = api.serve_container(stream, &id, &user).await,
            TwoWayCall::Move(()) => {
                moves::serve(Link::new(stream), api.docker, api.tables, api.local.holds, api.blobs.disk).await
            }
        }
        return Ok(());
    }
    let line = String::from_utf8(line)?;
    let Ok(request) = serde_json::from_str(&line) else {
        return logs::answer(stream, &line, api.docker, api.tables).await;
    };
    match request {
        AgentRequest::Leave(_) => end_tasks(stream, &api).await,
        AgentRequest::Erase(()) => {
            api.local.set_leaving(Instant::now() + leaving::WAIT + LEAVE_TIME);
            let erased = leaving::erase(&api.client, &api.tables.snapshot(), &api.blobs).await;
            api.local.set_leaving(Instant::now() + LEAVE_TIME);
            write_verdict(&mut stream, erased).await
        }
        AgentRequest::Held(hashes) => {
            api.blobs.note_held(&hashes);
            Ok(())
        }
        AgentRequest::Ping(_) => Ok(()),
        AgentRequest::Services(()) => {
            let volumes = VolumesStatus { volume_troubles: api.local.volume_troubles.borrow().clone() };
            write_line(&mut stream, &Status { services: api.judge.report(), volumes }).await
        }
        AgentRequest::Networks(()) => write_line(&mut stream, &api.attached.needed_networks().await?).await,
        AgentRequest::Kept(asked) => {
            if api.blobs.follow_lock(&api.client).await.is_err() || api.blobs.is_locked() {
                return write_line(&mut stream, &Kept::Locked).await;
            }
            let kept = spawn_blocking(move || keepers::kept(&api.blobs, asked)).await?;
            write_line(&mut stream, &Kept::Hashes(kept)).await
        }
        AgentRequest::Handover(node) => {
            api.writes.manager().await?;
            let checked = keepers::check_handover(&api.client, &api.tables, node).await;
            write_verdict(&mut stream, checked).await
        }
        AgentRequest::Backup(()) => timeout(ARCHIVE_TIMEOUT, back_up(&mut stream, api)).await?,
        AgentRequest::Restore(bytes) => {
            let restored = timeout(ARCHIVE_TIMEOUT, restore(&mut stream, api, bytes)).await?;
            write_verdict(&mut stream, restored).await
        }
        // The blob may have just been erased.
        AgentRequest::Piece(_) if api.local.is_leaving() => {
            exchange::answer(&mut stream, Err(anyhow!("the node is leaving its cluster"))).await
        }
        AgentRequest::Piece(piece) => {
            let is_manager = api.tables.snapshot().own().and_then(|own| own.role) == Some(Role::Manager);
            let taken = exchange::receive(
                &piece,
                &mut arriving.lock().unwrap_or_else(PoisonError::into_inner),
                &api.blobs,
                is_manager,
            );
            exchange::answer(&mut stream, taken).await
        }
    }
}

async fn write_line(stream: &mut BufReader<UnixStream>, answer: &(impl Serialize + Sync)) -> Result<()> {
    Ok(stream.write_all((protocol::line(answer) + "\n").as_bytes()).await?)
}

async fn write_verdict(stream: &mut BufReader<UnixStream>, done: Result<()>) -> Result<()> {
    write_line(stream, &Verdict { refusal: done.err().map(|error| format!("{error:#}")) }).await
}

/// Sends the blobs of this manager, and says which ones it lacks.
async fn back_up(stream: &mut BufReader<UnixStream>, api: Api) -> Result<()> {
    let packed = async {
        api.writes.manager().await?;
        api.blobs.follow_lock(&api.client).await?;
        let (blobs, all) = (api.blobs.clone(), inventory(&api.tables.snapshot()));
        spawn_blocking(move || backup::pack(&blobs, all)).await?
    };
    let (archive, lacks) = match packed.await {
        Ok((archive, lacking)) if lacking.is_empty() => (archive, None),
        Ok((archive, lacking)) => {
            let names = names(&lacking, NAMES_CHARS_MAX);
            (
                archive,
                Some(format!("the data of {names}: this manager does not have it; 'gossipctl status' says what to do")),
            )
        }
        Err(error) => (Zeroizing::default(), Some(format!("the data of all secrets and large configs: {error:#}"))),
    };
    write_line(stream, &Offer { bytes: archive.len() as u64, lacks }).await?;
    Ok(stream.write_all(&archive).await?)
}

/// Stores the blobs of a backup, whose archive has so many bytes.
async fn restore(stream: &mut BufReader<UnixStream>, api: Api, bytes: u64) -> Result<()> {
    ensure!(bytes <= backup::BYTES_MAX, "the archive has more than {} bytes", backup::BYTES_MAX);
    let mut archive = Zeroizing::new(vec![0; usize::try_from(bytes)?]);
    stream.read_exact(&mut archive).await?;
    spawn_blocking(move || backup::unpack(&api.blobs, &archive)).await?
}
