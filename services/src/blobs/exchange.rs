//! How blobs get to the nodes that need them.
//!
//! 1. A node publishes the endpoint [`NEEDS`] with the hashes of the blobs that it lacks.
//! 2. A manager that has one calls the node's agent through gossipd, and sends it in pieces. Each node has an order of the managers: the first
//!    one sends at once, the others only if the need stays.
//!
//! A worker gets a secret if it has a live task of a service that uses it, and meets the service's constraints by what managers have signed. It can
//! claim tasks, so a worker with a modified program can get the secrets of the services that may run there. In Docker Swarm it is the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gossipd::api::{EndpointSpec, EndpointsRequest, Member};
use gossipd::client::{Client, Standing};
use gossipd::record::network::EndpointState;
use gossipd::record::{NodeId, Role};
use gossipd_core::reserved::{AgentRequest, HASHES_LABEL, NEEDS, Piece};
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Blobs, Kind, Reference, reference};
use crate::cluster::daemon::Daemon;
use crate::cluster::documents::Documents;
use crate::cluster::index::Group;
use crate::cluster::{SharedTables, Tables};
use crate::host::clock::new_id;
use crate::model::document::{Document, FileSpec, login_name};
use crate::model::ids::fnv1a;
use crate::model::placement;
use crate::model::protocol::{NETWORK, Rules};

/// Hashes in the label, at most. The others follow when these have arrived, or after [`NEEDS_TURN`].
const NEEDS_MAX: usize = 16;
const NEEDS_TURN: Duration = Duration::from_secs(5);
/// Bytes of a blob in one call.
const PIECE_BYTES: usize = 256 * 1024;
/// Longest blob. Docker has configs of up to 1,000 KB.
pub(crate) const BLOB_BYTES_MAX: usize = 1_100_000;
/// How much longer the next manager in the order of a node waits.
const TURN: Duration = Duration::from_millis(500);
/// Interval of looking again while a node lacks a blob, and otherwise.
const INTERVAL: Duration = Duration::from_millis(500);
const CALM_INTERVAL: Duration = Duration::from_secs(60);
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Time limit of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Blobs that arrive at the same time, at most.
const ARRIVING_MAX: usize = 32;

/// Blobs of which some pieces have arrived.
#[derive(Debug, Default)]
pub(crate) struct Arriving(BTreeMap<(String, String), zeroize::Zeroizing<Vec<u8>>>);

impl Arriving {
    /// Adds a piece. Returns the blob if it is whole.
    fn add(&mut self, piece: &Piece) -> Result<Option<zeroize::Zeroizing<Vec<u8>>>> {
        let Piece { hash, bytes, from, data, by, .. } = piece;
        let key = (hash.clone(), by.clone());
        ensure!(*bytes <= BLOB_BYTES_MAX, "a blob of {bytes} bytes");
        if *from == 0 {
            // One whose manager has gone does not stand in the way.
            if self.0.len() >= ARRIVING_MAX {
                self.0.pop_first();
            }
            self.0.insert(key.clone(), zeroize::Zeroizing::new(Vec::with_capacity(*bytes)));
        }
        let blob = self.0.get_mut(&key).filter(|blob| blob.len() == *from).context("another piece comes first")?;
        blob.extend(STANDARD.decode(data)?);
        if blob.len() < *bytes {
            return Ok(None);
        }
        let blob = self.0.remove(&key).filter(|blob| Reference::of(blob).hash == *hash);
        blob.map(Some).context("the blob has another hash")
    }
}

/// Takes a piece from the agent of a manager. gossipd passes on calls of managers only.
///
/// # Errors
/// The piece does not fit, or the blob cannot be stored.
pub(crate) fn receive(piece: &Piece, arriving: &mut Arriving, blobs: &Blobs, is_manager: bool) -> Result<()> {
    if let Some(blob) = arriving.add(piece)? {
        blobs.write(if piece.is_secret { Kind::Secret } else { Kind::Config }, is_manager, &blob)?;
    }
    Ok(())
}

/// Sends a blob to the agent of a node.
///
/// # Errors
/// The node does not answer, or refuses it.
pub(crate) async fn send(daemon: &dyn Daemon, node: NodeId, kind: Kind, blob: &[u8]) -> Result<()> {
    let Reference { hash, bytes } = Reference::of(blob);
    let by = new_id()?;
    for (n, data) in blob.chunks(PIECE_BYTES).enumerate() {
        let (hash, data, from) = (hash.clone(), STANDARD.encode(data), n * PIECE_BYTES);
        let piece = Piece { hash, is_secret: kind == Kind::Secret, bytes, from, data, by: by.clone() };
        let request = AgentRequest::Piece(piece);
        let answer = timeout(CALL_TIMEOUT, daemon.call(node, request)).await.context("the agent does not answer")??;
        if answer != Piece::TAKEN {
            bail!("{}", if answer.is_empty() { "the agent has ended" } else { answer.trim() });
        }
    }
    Ok(())
}

/// Answers the agent of a manager.
pub(crate) async fn answer(stream: &mut (impl tokio::io::AsyncWrite + Unpin), done: Result<()>) -> Result<()> {
    let answer = done.map_or_else(|error| format!("{error:#}\n"), |()| Piece::TAKEN.to_owned());
    stream.write_all(answer.as_bytes()).await?;
    Ok(())
}

/// Whether a service's tasks need the blob of a secret.
fn uses(service: &Document, secret: &Document<FileSpec>) -> bool {
    let is_named = service.spec.secrets.iter().any(|mounted| mounted.id == secret.id);
    is_named || secret.name == login_name(&service.id)
}

/// The blobs that this node has to have.
fn wanted(tables: &Tables) -> BTreeMap<String, Kind> {
    let Some(own) = tables.own() else { return BTreeMap::new() };
    let blobs = |documents: &Documents<FileSpec>, kind, is_wanted: &dyn Fn(&Document<FileSpec>) -> bool| {
        let wanted = documents.all().filter(|document| is_wanted(document)).filter_map(|document| reference(document));
        wanted.map(|reference| (reference.hash, kind)).collect::<Vec<_>>()
    };
    let configs = blobs(&tables.configs, Kind::Config, &|_| true);
    let is_needed = |secret: &Document<FileSpec>| own.role == Some(Role::Manager) || may_have(tables, own.id, secret);
    configs.into_iter().chain(blobs(&tables.secrets, Kind::Secret, &is_needed)).collect()
}

/// Whether a worker has a live task that uses a secret, on a node that the service may use. While an update is held up, that can
/// be a secret of the previous spec.
fn may_have(tables: &Tables, node: NodeId, secret: &Document<FileSpec>) -> bool {
    let Some(member) = tables.members.get(node) else { return false };
    let mut live = tables.tasks_on(node).filter(|task| task.record.state.is_live());
    let allows = |service: &Document| uses(service, secret) && service.spec.placement.allows(member, Rules::V2);
    live.any(|task| {
        let Some(service) = tables.services.find(&task.service_id) else { return false };
        allows(service) || task.record.is_fallback && tables.former(service).is_some_and(|(former, _)| allows(&former))
    })
}

/// What the other nodes lack: the node, the hash and the kind.
pub(super) fn needs_of_others(tables: &Tables) -> Vec<(NodeId, String, Kind)> {
    let me = tables.own().map(|own| own.id);
    let needs = tables.endpoints(&Group::Named(NEEDS)).filter(|endpoint| Some(endpoint.node) != me);
    let mut found = Vec::new();
    // gossipd sends nothing to a locked manager.
    for endpoint in needs.filter(|endpoint| !tables.members.get(endpoint.node).is_some_and(placement::awaits_rights)) {
        let hashes = endpoint.labels.get(HASHES_LABEL).map(String::as_str).unwrap_or_default();
        for hash in hashes.split(',').take(NEEDS_MAX) {
            let has_hash = |document: &&Arc<Document<FileSpec>>| {
                reference(document).is_some_and(|reference| reference.hash == hash)
            };
            let is_manager = tables.members.get(endpoint.node).is_some_and(|member| member.role == Some(Role::Manager));
            if tables.configs.all().any(|config| has_hash(&config)) {
                found.push((endpoint.node, hash.to_owned(), Kind::Config));
            } else if let Some(secret) = tables.secrets.all().find(has_hash)
                && (is_manager || may_have(tables, endpoint.node, secret))
            {
                found.push((endpoint.node, hash.to_owned(), Kind::Secret));
            }
        }
    }
    found
}

/// Whether any manager could send a blob now: it is reachable, unlocked, and has its agent.
pub(crate) fn has_sender(tables: &Tables) -> bool {
    let workers = tables.agents();
    let sends =
        |member: &Member| placement::acts_as_manager(member) && member.status.is_up() && workers.contains(&member.id);
    tables.members.iter().any(|member| sends(member) && (member.is_self || tables.standing() == Standing::Current))
}

/// The place of this manager in the order of those that serve a node; none: it is no manager.
fn turn(tables: &Tables, node: NodeId) -> Option<u32> {
    let (own, workers) = (tables.own()?, tables.agents());
    let is_manager = |member: &&Member| placement::acts_as_manager(member) && member.status.is_up();
    let managers = tables.members.iter().filter(is_manager).map(|member| member.id);
    let managers: Vec<_> = managers.filter(|id| *id == own.id || workers.contains(id)).collect();
    let order = |id: NodeId| fnv1a(id.as_bytes().iter().chain(node.as_bytes()).copied());
    let before = managers.iter().filter(|id| order(**id) < order(own.id)).count();
    managers.contains(&own.id).then(|| u32::try_from(before).unwrap_or(u32::MAX))
}

/// The hashes that a node asks for at a time. They take turns, or lost blobs would keep all others out of the label for ever.
fn asked(missing: &[&str], after: Duration) -> String {
    let turn = usize::try_from(after.as_secs() / NEEDS_TURN.as_secs()).unwrap_or(0);
    let turn = turn.checked_rem(missing.len().div_ceil(NEEDS_MAX)).unwrap_or(0);
    missing.chunks(NEEDS_MAX).nth(turn).unwrap_or_default().join(",")
}

/// Gets the blobs that this node lacks, and sends those that others lack, until the program ends.
///
/// # Errors
/// None: what fails is tried again.
pub(crate) async fn run(client: Client, tables: SharedTables, blobs: Blobs) -> Result<()> {
    let mut changes = tables.changes();
    let mut seen = BTreeMap::<(NodeId, String), Instant>::new();
    let (started, mut cleaned) = (Instant::now(), Instant::now());
    let (mut sending, mut busy) = (JoinSet::new(), BTreeSet::new());
    loop {
        let (latest, read) = (tables.snapshot().stamps.latest, tables.snapshot().stamps_here());
        let (missing, needs) = {
            let tables = tables.snapshot();
            let (wanted, is_manager) = (wanted(&tables), tables.own().and_then(|own| own.role) == Some(Role::Manager));
            if cleaned.elapsed() >= CALM_INTERVAL {
                cleaned = Instant::now();
                blobs.forget(|hash| wanted.contains_key(hash));
            }
            let missing = wanted.iter().filter(|(hash, kind)| !blobs.has(**kind, is_manager, hash));
            let missing: Vec<_> = missing.map(|(hash, _)| hash.as_str()).collect();
            let needs = needs_of_others(&tables).into_iter();
            let needs = needs.filter_map(|need| Some((turn(&tables, need.0)?, need))).collect::<Vec<_>>();
            (asked(&missing, started.elapsed()), needs)
        };
        let is_published = publish(&client, &tables, &missing).await.is_ok();
        seen.retain(|key, _| needs.iter().any(|(_, (node, hash, _))| *key == (*node, hash.clone())));
        for (turn, (node, hash, kind)) in &needs {
            let since = *seen.entry((*node, hash.clone())).or_insert_with(Instant::now);
            if since.elapsed() < TURN * *turn || busy.contains(node) {
                continue;
            }
            // Another manager may have it.
            let Ok(Some(blob)) = blobs.read(hash) else { continue };
            busy.insert(*node);
            let (client, node, hash, kind) = (client.clone(), *node, hash.clone(), *kind);
            sending.spawn(async move {
                if let Err(error) = send(&client, node, kind, &blob).await {
                    tracing::warn!("blob {hash} for node {node}: {error:#}");
                    sleep(TURN).await;
                }
                node
            });
        }
        // A new task of a node that asks may allow it to have a secret.
        let is_news = |tables: &Arc<Tables>| {
            tables.stamps_here() != read
                || tables.stamps.latest > latest && tables.index.changed(&Group::Named(NEEDS)).is_some()
        };
        let is_calm = is_published && missing.is_empty() && needs.is_empty();
        tokio::select! {
            () = async { drop(changes.wait_for(is_news).await) } => {}
            () = blobs.new_damage.notified() => {}
            Some(Ok(node)) = sending.join_next() => {
                busy.remove(&node);
            }
            () = sleep(if is_calm { CALM_INTERVAL } else { INTERVAL }) => {}
        }
        // Changes that come together need one look.
        sleep(BATCH_DELAY).await;
    }
}

/// Tells the managers what this node lacks, unless gossipd has that already. A node that joins again has lost its endpoints.
async fn publish(client: &Client, tables: &SharedTables, hashes: &str) -> Result<()> {
    let known = {
        let tables = tables.snapshot();
        let own = tables.own().map(|own| own.id);
        let known = tables.endpoints(&Group::Named(NEEDS)).find(|endpoint| Some(endpoint.node) == own);
        if known.and_then(|endpoint| endpoint.labels.get(HASHES_LABEL)).map_or("", String::as_str) == hashes {
            return Ok(());
        }
        known.map(|endpoint| endpoint.id)
    };
    let needs = EndpointSpec {
        task: Some(NEEDS.to_owned()),
        state: EndpointState::Disabled,
        labels: [(HASHES_LABEL.to_owned(), hashes.to_owned())].into(),
        ..EndpointSpec::default()
    };
    let request = if hashes.is_empty() {
        EndpointsRequest { remove: known.into_iter().collect(), ..EndpointsRequest::default() }
    } else {
        EndpointsRequest { set: vec![needs], ..EndpointsRequest::default() }
    };
    client.set_endpoints(NETWORK, &request, None).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn node_that_lacks_many_lost_blobs_also_asks_for_the_others() {
        let missing = [vec!["lost"; 2 * NEEDS_MAX], vec!["new"]].concat();
        let turns = [0, 1, 2, 3].map(|turn| asked(&missing, NEEDS_TURN * turn).contains("new"));
        assert_eq!(turns, [false, false, true, false]);
        assert_eq!((asked(&["a", "b"], NEEDS_TURN), asked(&[], NEEDS_TURN)), ("a,b".to_owned(), String::new()));
    }

    #[test]
    fn blob_is_taken_when_all_pieces_have_arrived_in_their_order() {
        let blob = vec![b'x'; 100];
        let hash = Reference::of(&blob).hash;
        let piece = |hash: &str, from: usize, to: usize| {
            let data = STANDARD.encode(&blob[from..to]);
            Piece { hash: hash.to_owned(), is_secret: false, bytes: blob.len(), from, data, by: "m1".to_owned() }
        };
        let mut arriving = Arriving::default();
        assert!(arriving.add(&piece(&hash, 60, 100)).is_err());
        assert_eq!(arriving.add(&piece(&hash, 0, 60)).unwrap(), None);
        assert!(arriving.add(&piece(&hash, 0, 60)).unwrap().is_none(), "the manager begins again");
        let of_other = Piece { by: "m2".to_owned(), ..piece(&hash, 0, 100) };
        assert_eq!(arriving.add(&of_other).unwrap().unwrap().as_slice(), blob);
        assert_eq!(arriving.add(&piece(&hash, 60, 100)).unwrap().unwrap().as_slice(), blob);
        assert!(arriving.0.is_empty());
        assert!(arriving.add(&piece("other", 0, 100)).is_err());
        assert!(arriving.add(&Piece { bytes: BLOB_BYTES_MAX + 1, ..piece(&hash, 0, 1) }).is_err());
        for n in 0..100 {
            arriving.add(&piece(&n.to_string(), 0, 1)).unwrap();
        }
        assert_eq!(arriving.0.len(), ARRIVING_MAX);
    }
}
