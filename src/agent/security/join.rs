//! Join, certificate renewal, and the exchange of secrets between managers: both sides of `wire::join_rpc`.
//!
//! A joiner has no certificate. It authenticates the manager by the CA digest in its token, and only then sends the
//! token's secret. Members renew their certificates over mutual TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use gossipd_client::api::{DEFAULT_PORT, NodeOptions, Problem};
use gossipd_core::ca::{IssuedCertificate, NodeKey};
use gossipd_core::node::{Command, Node, Peer, RpcError, SpecChange};
use gossipd_core::record::spec::{SpecField, SpecKey, SpecValue, Subject, TokenLimits};
use gossipd_core::record::{NodeId, Role};
use gossipd_core::wire::certificate::{Certified, Credential, ca_digest};
use gossipd_core::wire::join_rpc::{FormerMember, Joiner, ManagerSecrets, Reply, Request, key_proof_text, rejoin_text};
use gossipd_core::wire::rpc::Liveness;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{timeout, timeout_at};

use super::join_token::{Refusal, Token};
use super::restored::settings;
use super::standing::Surroundings;
use super::{NewMembership, RenewalRequest, Trust, TrustError, admissions, admitted};
use crate::agent::metrics;
use crate::agent::net::tcp::{Connection, Stage, StreamError, TIMEOUT_MAX, Topic};
use crate::agent::net::tls;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::time::unix_ms;

/// Managers that a worker names to a joiner.
const MANAGERS_NAMED: usize = 8;
/// Managers asked at once for their tokens.
const MANAGERS_ASKED_AT_ONCE: usize = 8;
/// Time limit for a connection to a joining node.
const REACH_DEADLINE: Duration = Duration::from_secs(3);
/// How long a joining node tries to get an answer of a member whose machine accepts connections.
const BUSY_PATIENCE: Duration = Duration::from_secs(12);
/// Addresses that a joiner tries, including those that workers name.
const REMOTES_MAX: usize = 64;

// ---- server side ----------------------------------------------------------------------------------------------------

/// Answers a request. `peer` is the authenticated member; `None` for a client without a certificate. `is_locked`: it is a
/// locked manager. `me` is this node's advertised address.
pub(crate) async fn answer(
    trust: &Arc<Trust>,
    core: &CoreHandle,
    surroundings: &Surroundings,
    me: SocketAddr,
    (peer, is_locked): (Option<Peer>, bool),
    body: &[u8],
) -> Vec<u8> {
    let reply = match Request::from_bytes(body) {
        Err(error) => Reply::Refused(format!("{error}; do both nodes run compatible versions of gossipd?")),
        Ok(Request::Managers) => managers(trust, core, me).await,
        Ok(Request::Join(joiner)) => join(trust, core, &joiner).await,
        Ok(Request::Reach { secret, addr }) => match trust.check_token_secret(&secret, SystemTime::now()) {
            Ok(_) => Reply::Reached(reach(me, addr).await.err()),
            Err(error) => Reply::Refused(error.to_string()),
        },
        Ok(Request::Diagnose(node)) => {
            let is_removed = core.query(move |known| known.removal(node).is_some()).await.unwrap_or_default();
            Reply::Diagnosed { now_ms: unix_ms(SystemTime::now()), is_removed }
        }
        Ok(Request::Standing) => Reply::Standing(surroundings.standing(trust, core, peer.is_some())),
        Ok(Request::Settings { ca, specs }) => match peer {
            Some(_) => settings(trust, core, &ca, specs).await,
            None => Reply::Refused("only a member can compare settings".to_owned()),
        },
        Ok(Request::Renew { public_key, proof, ca }) => match peer {
            None => Reply::Refused("only a member can renew a certificate".to_owned()),
            Some(peer) => {
                let request = RenewalRequest { member: peer.id, ca: &ca, public_key, proof: &proof };
                renew_for(trust, core, &request, peer.role, is_locked).await
            }
        },
        Ok(Request::ManagerSync { tokens }) => match peer {
            Some(peer) if !is_locked && is_manager(core, peer).await && may_get_keys(core, peer.id).await => {
                match trust.merge_tokens(tokens).await {
                    Ok(tokens) => Reply::Secrets { tokens, cas: trust.ca_secrets() },
                    Err(error) => Reply::Refused(error.to_string()),
                }
            }
            _ => Reply::Refused("only a manager may ask for tokens".to_owned()),
        },
    };
    reply.answer_to(body)
}

/// The spec entry about the join token of a role.
pub(crate) fn token_spec(node: &Node, role: Role) -> Option<TokenLimits> {
    let key = SpecKey { subject: Subject::Cluster, field: SpecField::Token(role) };
    match node.spec(&key)?.value {
        SpecValue::Token(_, limits) => Some(limits),
        _ => None,
    }
}

/// Whether the peer is a manager by the spec entries. Its certificate may be out of date.
pub(crate) async fn is_manager(core: &CoreHandle, Peer { id, role }: Peer) -> bool {
    let known =
        core.query(move |node| (node.removal(id).is_none() && node.is_admitted(id), node.node_spec(id).role())).await;
    known.is_ok_and(|(counts, decided)| counts && decided.unwrap_or(role) == Role::Manager)
}

async fn may_get_keys(core: &CoreHandle, member: NodeId) -> bool {
    core.query(move |node| node.may_get_keys(member)).await.unwrap_or_default()
}

/// Issues a new certificate for a member, with the role in its spec. Without one, the member keeps its `present` role.
/// A locked manager gets a standby certificate again.
async fn renew_for(
    trust: &Trust,
    core: &CoreHandle,
    request: &RenewalRequest<'_>,
    present: Role,
    is_locked: bool,
) -> Reply {
    let member = request.member;
    let asked = core.query(move |node| (node.removal(member).is_some(), node.node_spec(member)));
    let Ok((is_removed, decided)) = asked.await else {
        return Reply::Refused("the manager is shutting down; try another one".to_owned());
    };
    if is_removed {
        return Reply::Refused(format!("node {member} was removed from the cluster"));
    }
    if !may_get_keys(core, member).await {
        return Reply::Refused(format!("no remaining manager has admitted node {member} yet; see 'gossipctl status'"));
    }
    let decided_at = decided.role.as_ref().map(|spec| spec.timestamp.at).unwrap_or_default();
    let role = decided.role().unwrap_or(present);
    let stays_locked = is_locked && decided.role() != Some(Role::Worker);
    let (role, decided_at) = if stays_locked { (Role::Worker, Certified::STANDBY) } else { (role, decided_at) };
    match trust.renew(request, role, decided_at, SystemTime::now()) {
        Ok((IssuedCertificate { certificate, expires_at_ms }, manager)) => {
            Reply::Renewed { certificate, expires_at_ms, manager }
        }
        Err(error) => Reply::Refused(error.to_string()),
    }
}

async fn managers(trust: &Trust, core: &CoreHandle, me: SocketAddr) -> Reply {
    let mut managers = core.query(|node| node.managers()).await.unwrap_or_default();
    if trust.role() == Role::Manager {
        managers.insert(0, (trust.me, me));
    }
    managers.truncate(MANAGERS_NAMED);
    Reply::Managers(managers)
}

/// Connects to the address that a joining node will advertise. The node listens there already.
async fn reach(me: SocketAddr, addr: SocketAddr) -> Result<(), String> {
    if me.is_ipv4() != addr.is_ipv4() {
        let family = |addr: SocketAddr| if addr.is_ipv4() { "IPv4" } else { "IPv6" };
        return Err(format!("the cluster uses {}, and that is an {} address", family(me), family(addr)));
    }
    match timeout(REACH_DEADLINE, TcpStream::connect(addr)).await {
        Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {} s", REACH_DEADLINE.as_secs())),
    }
}

async fn join(trust: &Arc<Trust>, core: &CoreHandle, request: &Joiner) -> Reply {
    let joiner = request.node_id;
    // The secret first: a client without a valid one causes no further work.
    let (role, digest) = match trust.check_token_secret(&request.secret, SystemTime::now()) {
        Ok(known) => known,
        Err(error) => return refused(joiner, error),
    };
    if let Some(deadline) = trust.admits_from {
        let _ = timeout_at(deadline, core.wait(|progress| progress.has_synced)).await;
    }
    let (now, random) = (core.clock.now(), joiner.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes));
    let asked = core.query(move |node| {
        // The certificate that a removed manager has issued stays valid for now.
        let certified =
            node.member(joiner).filter(|member| !member.is_admitted).and_then(|member| Some(member.meta?.role));
        let is_managers_id = node.node_spec(joiner).role().or(certified) == Some(Role::Manager);
        let known = (node.member_entry(now, joiner), node.join_contacts(now, random));
        (known, node.removal(joiner), token_spec(node, role), is_managers_id)
    });
    let Ok(((member, contacts), removed, decided, is_managers_id)) = asked.await else {
        return Reply::Refused("the manager is shutting down; try another one".to_owned());
    };
    // Another manager has rotated the token, and this one does not have the new secret yet.
    if decided.is_some_and(|limits| limits.secret_digest != digest) {
        return refused(joiner, Refusal::Unknown.into());
    }
    if removed.is_some() {
        let reason = format!(
            "node {joiner} was removed from the cluster: run 'gossipctl leave --force' on it, and then the same command again, to join as a new node"
        );
        return refused(joiner, TrustError::Refused(reason));
    }
    let is_running = match member {
        Some(member) if member.liveness != Liveness::Down => answers_as(trust, member.meta.head.addr, joiner).await,
        _ => false,
    };
    match trust.admit(request, contacts, is_running, SystemTime::now()).await {
        Ok(admission) => {
            if role == Role::Worker && is_managers_id {
                // The token decides. Otherwise the node would get the CA's key with its next certificate.
                let value = SpecValue::Role(Role::Worker);
                let reason = Some("joined again with a worker's token".to_owned());
                let demotion = SpecChange { subject: Subject::Node(joiner), value, reason, deadline_ms: None };
                if let Err(error) = core.change_specs(vec![demotion]).await {
                    return refused(joiner, TrustError::Refused(error.to_string()));
                }
            }
            admissions::admit(trust, core, joiner).await;
            // The other managers must count this use before the next join.
            if trust.is_limited(admission.role) {
                sync_managers(trust, core).await;
            }
            metrics::join_request("admitted");
            tracing::info!(node = %joiner, role = %admission.role, "node admitted");
            Reply::Admitted(Box::new(admission))
        }
        Err(error) => refused(joiner, error),
    }
}

/// Whether the member runs. Others may say so of a member that has a newer CA than this manager, which was restored from a
/// backup: then it does not count.
async fn answers_as(trust: &Trust, addr: SocketAddr, member: NodeId) -> bool {
    match Connection::open(addr, Arc::clone(&trust.configs().client), REACH_DEADLINE).await {
        Ok(connection) => connection.peer.id == member,
        Err(error) => error.outcome() != RpcError::Untrusted,
    }
}

fn refused(joiner: NodeId, error: TrustError) -> Reply {
    metrics::join_request("refused");
    match error {
        TrustError::Refused(reason) => {
            // Any client can cause this line, so it stays at DEBUG.
            tracing::debug!(node = %joiner, reason, "join refused");
            Reply::Refused(reason)
        }
        TrustError::NotManager => Reply::Refused("this node is a worker: only managers admit nodes".to_owned()),
        // An error of this manager: details are in its log only.
        other => {
            tracing::error!(error = %other, "admission failed");
            Reply::Refused("the manager cannot admit nodes at the moment; see its log".to_owned())
        }
    }
}

// ---- client side ----------------------------------------------------------------------------------------------------

/// A join failed. Nothing was changed on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    /// A manager refused.
    #[error("{addr} refused: {reason}")]
    Refused {
        /// The manager.
        addr: SocketAddr,
        /// Its reason.
        reason: String,
    },
    /// The manager cannot connect to this node.
    #[error(
        "{by} cannot reach this node at {addr}: {reason}. If NAT translates this machine's address, name the one that the other nodes see with --advertise-addr ADDR[:PORT], and its own with --listen-addr; if a firewall is in the way, open port {port} for tcp and udp",
        port = .addr.port()
    )]
    NoWayBack {
        /// The manager.
        by: SocketAddr,
        /// The address that this node would advertise.
        addr: SocketAddr,
        /// The manager's reason.
        reason: String,
    },
    /// All addresses failed.
    #[error("no manager of the cluster was reached; tried {}{}", .tried.join("; "), .unanswered.map(firewall_hint).unwrap_or_default())]
    Unreachable {
        /// Each address, with the reason.
        tried: Vec<String>,
        /// The first address that did not answer at all.
        unanswered: Option<SocketAddr>,
        /// One of them has another CA than the token.
        has_other_cluster: bool,
    },
    /// This node cannot use the local address of the connection to the manager. The manager has not seen the secret.
    #[error(transparent)]
    Address(Problem),
    /// An error on this node.
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// The remedy for a manager that does not answer at all.
fn firewall_hint(addr: SocketAddr) -> String {
    let (ip, port) = (addr.ip(), addr.port());
    let host = if port == DEFAULT_PORT { ip.to_string() } else { addr.to_string() };
    format!(
        ". If {ip} is up, its firewall drops {port}/tcp: open the port there with 'sh deploy/ufw/setup.sh --interface INTERFACE' or 'ufw allow in on INTERFACE to any port {port}'; 'gossipctl doctor {host}' tests the connection from here"
    )
}

/// The result of a join.
pub(crate) struct Joined {
    /// The membership, to be stored.
    pub membership: NewMembership,
    /// This node's role.
    pub role: Role,
    /// The manager that admitted this node.
    pub by: SocketAddr,
    /// Addresses of the members.
    pub contacts: Vec<SocketAddr>,
}

/// Asks the members at `remotes` in turn to admit this node. A worker names the managers, which are tried next. The
/// secret is sent only to a manager of the cluster in the token, and only if `accept` agrees to the connection. `accept`
/// returns the address that this node will advertise, for the manager to connect to before it admits the node. `former` is
/// the current certificate of a member that joins again.
///
/// # Errors
/// [`JoinError`]: the first refusal by a manager, or the errors of all addresses.
pub(crate) async fn ask_to_join(
    me: NodeId,
    token: Token,
    remotes: Vec<SocketAddr>,
    options: NodeOptions,
    former: Option<&Credential>,
    mut accept: impl FnMut(&Connection) -> Result<Option<SocketAddr>, Problem>,
) -> Result<Joined, JoinError> {
    let key = NodeKey::generate().map_err(TrustError::from)?;
    let config = tls::joiner(token.ca_digest).map_err(TrustError::from)?;
    let mut queue = remotes;
    let (mut failures, mut unanswered) = (Vec::new(), None);
    let mut has_other_cluster = false;
    let mut at = 0;
    while let Some(addr) = queue.get(at).copied() {
        at += 1;
        let connection = match open_patiently(addr, &config).await {
            Ok(connection) => connection,
            Err(error) => {
                if error.outcome() == RpcError::Unreachable {
                    unanswered = unanswered.or(Some(addr));
                }
                has_other_cluster |= matches!(error, StreamError::WrongCluster);
                failures.push(format!("{addr} ({error})"));
                continue;
            }
        };
        if connection.peer.role != Role::Manager {
            match ask_worker(connection).await {
                Ok(managers) if managers.is_empty() => {
                    failures.push(format!("{addr} (a worker that knows no manager)"));
                }
                Ok(managers) => {
                    failures.push(format!("{addr} (a worker)"));
                    for manager in managers {
                        if !queue.contains(&manager) && queue.len() < REMOTES_MAX {
                            queue.push(manager);
                        }
                    }
                }
                Err(error) => failures.push(format!("{addr} ({error})")),
            }
            continue;
        }
        let advertised = accept(&connection).map_err(JoinError::Address)?;
        let connection = match advertised {
            None => Ok(connection),
            Some(own) => match ask_way_back(connection, &token, own).await {
                Ok(Some(reason)) => return Err(JoinError::NoWayBack { by: addr, addr: own, reason }),
                Ok(None) => open_patiently(addr, &config).await,
                Err(error) => Err(error),
            },
        };
        let asked = match connection {
            Ok(connection) => ask_manager(me, &token, &key, former, connection).await,
            Err(error) => Err(error),
        };
        match asked {
            Ok((Reply::Admitted(admission), ca_certificate)) => {
                let contacts = admission.contacts.clone();
                let role = admission.role;
                let membership = admitted(&admission, ca_certificate, &key, options, SystemTime::now());
                return Ok(Joined { membership, role, by: addr, contacts });
            }
            Ok((Reply::Refused(reason), _)) => return Err(JoinError::Refused { addr, reason }),
            Ok(_) => failures.push(format!("{addr} (an unexpected answer)")),
            Err(error) => failures.push(format!("{addr} ({error})")),
        }
    }
    Err(JoinError::Unreachable { tried: failures, unanswered, has_other_cluster })
}

/// Connects to a member, which may be busy: until the end of the handshake, it has seen no request.
async fn open_patiently(addr: SocketAddr, config: &Arc<ClientConfig>) -> Result<Connection, StreamError> {
    let started = Instant::now();
    loop {
        match Connection::open(addr, Arc::clone(config), TIMEOUT_MAX).await {
            Err(StreamError::Deadline { stage: Stage::Handshake, .. }) if started.elapsed() < BUSY_PATIENCE => {}
            opened => return opened,
        }
    }
}

async fn ask_worker(connection: Connection) -> Result<Vec<SocketAddr>, StreamError> {
    let reply = connection.ask(Topic::Join, &Request::Managers.to_bytes()).await?;
    Ok(match Reply::from_bytes(&reply) {
        Ok(Reply::Managers(managers)) => managers.into_iter().map(|(_, addr)| addr).collect(),
        _ => Vec::new(),
    })
}

/// Asks a manager to connect to the address that this node will advertise. Returns why it cannot. A manager of protocol 1 does
/// not know the request: then nothing is known against the address.
async fn ask_way_back(connection: Connection, token: &Token, own: SocketAddr) -> Result<Option<String>, StreamError> {
    let request = Request::Reach { secret: token.secret, addr: own };
    let reply = connection.ask(Topic::Join, &request.to_bytes()).await?;
    Ok(match Reply::from_bytes(&reply) {
        Ok(Reply::Reached(reason)) => reason,
        _ => None,
    })
}

/// Asks the member at `addr` for the managers that it knows. Returns its id, and their addresses.
///
/// # Errors
/// [`StreamError`], also if one of the two nodes refuses the other's certificate.
pub(crate) async fn ask_for_managers(
    trust: &Trust,
    addr: SocketAddr,
) -> Result<(NodeId, Vec<SocketAddr>), StreamError> {
    let connection = Connection::open(addr, Arc::clone(&trust.configs().client), TIMEOUT_MAX).await?;
    let id = connection.peer.id;
    Ok((id, ask_worker(connection).await?))
}

async fn ask_manager(
    me: NodeId,
    token: &Token,
    key: &NodeKey,
    former: Option<&Credential>,
    connection: Connection,
) -> Result<(Reply, Vec<u8>), StreamError> {
    let failed = |error: String| StreamError::Message(std::io::Error::other(error));
    let ca_certificate = connection.certificate(&token.ca_digest).ok_or(StreamError::WrongCluster)?;
    let public_key = key.public();
    let proof = key.sign(&key_proof_text(&token.ca_digest, me));
    let former = former.map(|credential| FormerMember {
        certificate: credential.certificate().to_vec(),
        signature: credential.sign(&rejoin_text(&token.ca_digest, &public_key)),
    });
    let request = Request::Join(Joiner { node_id: me, secret: token.secret, public_key, proof, former_member: former });
    let reply = connection.ask(Topic::Join, &request.to_bytes()).await?;
    let reply = Reply::from_bytes(&reply).map_err(|error| failed(error.to_string()))?;
    Ok((reply, ca_certificate))
}

pub(super) async fn ask_member(
    trust: &Trust,
    addr: SocketAddr,
    request: &Request,
) -> Result<(Peer, Reply), StreamError> {
    let connection = Connection::open(addr, Arc::clone(&trust.configs().client), TIMEOUT_MAX).await?;
    let peer = connection.peer;
    // These requests contain secrets for managers.
    if peer.role != Role::Manager || peer.id == trust.me {
        return Err(StreamError::NoPeer);
    }
    let reply = connection.ask(Topic::Join, &request.to_bytes()).await?;
    let reply = Reply::from_bytes(&reply).map_err(|error| StreamError::Message(std::io::Error::other(error)))?;
    Ok((peer, reply))
}

/// A new certificate, its key, and for managers the managers' secrets.
type Certificate = (NodeKey, IssuedCertificate, Option<ManagerSecrets>);

/// Renews this node's certificate, with the role in its spec.
///
/// # Errors
/// A text for the log; the old certificate stays in use.
pub(crate) async fn renew(trust: &Trust, core: &CoreHandle) -> Result<(), String> {
    let ca_certificate = trust.stored().ca_certificate;
    let (key, issued, secrets) = get_certificate(trust, core, &ca_certificate).await?;
    trust.install(&ca_certificate, &key, issued, secrets, SystemTime::now()).await.map_err(|e| e.to_string())?;
    announce_certificate(trust, core).await
}

/// Gets and stores a reserve certificate of another CA.
///
/// # Errors
/// A text for the log; nothing was changed.
pub(crate) async fn prepare_reserve(trust: &Trust, core: &CoreHandle, ca_certificate: &[u8]) -> Result<(), String> {
    let (key, issued, _) = get_certificate(trust, core, ca_certificate).await?;
    trust.store_reserve(ca_certificate.to_vec(), &key, issued, SystemTime::now()).await.map_err(|e| e.to_string())?;
    announce_certificate(trust, core).await
}

/// Gets a new certificate. A manager that stays a manager and has the CA's key issues it itself; other nodes ask the
/// managers in turn.
async fn get_certificate(trust: &Trust, core: &CoreHandle, ca_certificate: &[u8]) -> Result<Certificate, String> {
    let ca = ca_digest(ca_certificate);
    let key = NodeKey::generate().map_err(|e| e.to_string())?;
    let public_key = key.public();
    let proof = key.sign(&key_proof_text(&ca, trust.me));
    let now = SystemTime::now();
    let me = trust.me;
    let decided = core.query(move |node| node.node_spec(me)).await.map_err(|e| e.to_string())?;
    if trust.role() == Role::Manager && decided.role() != Some(Role::Worker) && trust.has_ca_key(ca_certificate) {
        let decided_at = decided.role.as_ref().map(|spec| spec.timestamp.at).unwrap_or_default();
        let request = RenewalRequest { member: me, ca: &ca, public_key, proof: &proof };
        let (issued, _) = trust.renew(&request, Role::Manager, decided_at, now).map_err(|e| e.to_string())?;
        return Ok((key, issued, None));
    }
    let request = Request::Renew { public_key, proof, ca };
    let managers = core.query(|node| node.managers()).await.map_err(|e| e.to_string())?;
    let mut last = "no manager is known".to_owned();
    for (_, addr) in managers {
        match ask_member(trust, addr, &request).await {
            Ok((_, Reply::Renewed { certificate, expires_at_ms, manager })) if expires_at_ms > unix_ms(now) => {
                return Ok((key, IssuedCertificate { certificate, expires_at_ms }, manager));
            }
            Ok((_, Reply::Refused(reason))) => last = format!("{addr} refused: {reason}"),
            Ok(_) => last = format!("{addr} gave an unexpected answer"),
            Err(error) => last = format!("{addr}: {error}"),
        }
    }
    Err(last)
}

/// Gives the current certificate to the protocol core, which signs with it and announces it in the node metadata.
///
/// # Errors
/// The daemon is stopping.
pub(crate) async fn announce_certificate(trust: &Trust, core: &CoreHandle) -> Result<(), String> {
    let expires_at_ms = trust.stored().certificate_expires_at_ms;
    let (ca, reserve_ca) = trust.ca_tags();
    let described = Command::Certificates { expires_at_ms, ca, reserve_ca };
    for command in [Command::Credential(trust.credential()), described] {
        core.command(command).await.map_err(|e| e.to_string())?;
    }
    Ok(())
}

/// Exchanges join tokens and CA keys with all other managers. Returns the managers that did not answer.
pub(crate) async fn sync_managers(trust: &Arc<Trust>, core: &CoreHandle) -> Vec<NodeId> {
    let Ok(mut managers) = core.query(|node| node.managers()).await else { return Vec::new() };
    let ids: Vec<_> = managers.iter().map(|(id, _)| *id).collect();
    // The request has the tokens.
    let refused = move |node: &Node| Vec::from_iter(ids.into_iter().filter(|id| !node.may_get_keys(*id)));
    let Ok(mut unconfirmed) = core.query(refused).await else { return Vec::new() };
    managers.retain(|(id, _)| !unconfirmed.contains(id));
    let Ok(tokens) = trust.tokens() else { return Vec::new() };
    let request = Request::ManagerSync { tokens: tokens.records().to_vec() };
    let mut asked = JoinSet::new();
    let at_once = Arc::new(Semaphore::new(MANAGERS_ASKED_AT_ONCE));
    for (id, addr) in managers {
        let (trust, request, at_once) = (Arc::clone(trust), request.clone(), Arc::clone(&at_once));
        asked.spawn(async move {
            // The semaphore is never closed.
            let _permit = at_once.acquire().await;
            let confirmed = match timeout(Duration::from_secs(5), ask_member(&trust, addr, &request)).await {
                Ok(Ok((peer, Reply::Secrets { tokens, cas }))) => {
                    let merged = async {
                        trust.merge_tokens(tokens).await?;
                        trust.merge_cas(cas, SystemTime::now()).await
                    };
                    if let Err(error) = merged.await {
                        tracing::warn!(%error, "cannot store the secrets of another manager");
                    }
                    peer.id == id
                }
                _ => false,
            };
            (!confirmed).then_some(id)
        });
    }
    unconfirmed.extend(asked.join_all().await.into_iter().flatten());
    unconfirmed.sort_unstable();
    unconfirmed
}
