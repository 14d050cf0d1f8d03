//! `join` on a member brings it back into its cluster. The node keeps its id, addresses, attachments and endpoints.
//!
//! Usually the node only has to learn where a member is: all machines may have got new addresses. With a join token, a
//! manager also admits it again if its certificate has expired, if the cluster's CA was replaced without it, or if it has joined
//! through a manager that was removed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use gossipd_client::api::{JoinRequest, JoinResponse, NodeOptions, Problem, ProblemCause, ProblemKind};
use gossipd_core::node::{Command, Node, RpcError};
use gossipd_core::record::{ClusterId, NodeId, Role};
use gossipd_core::wire::certificate::{Anchor, ca_digest};
use tokio::time::timeout;

use super::{
    Daemon, FIRST_SYNC_DEADLINE, RESTART_NOTICE_DEADLINE, already_in_cluster, announce, check_remotes, join_problem,
    parse_token,
};
use crate::agent::member_tasks::address_watch::AddressConfig;
use crate::agent::membership::{Membership, count_nodes};
use crate::agent::metrics;
use crate::agent::net::addresses::{Addresses, interface_addrs};
use crate::agent::net::refused::{
    Cause, RESTORED_MANAGER, Refused, Side, WRONG_CLOCK, difference, leave_or_follow, rejoin_here,
};
use crate::agent::net::sockets::Sockets;
use crate::agent::net::tcp::{Connection, StreamError};
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::autolock::LOCKED;
use crate::agent::security::join::{self, JoinError, Joined, announce_certificate};
use crate::agent::security::join_token::Token;
use crate::agent::security::restored::take_settings;
use crate::agent::security::{NewMembership, Trust};
use crate::agent::storage::state_dir::StoredCluster;
use crate::agent::time::unix_ms;

/// How long this node may be away while it changes its addresses, in seconds.
const ADDRESS_CHANGE_S: u16 = 10;

impl Daemon {
    /// Brings a member back into its cluster.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(super) async fn join_again(
        &self,
        membership: &Membership,
        request: JoinRequest,
    ) -> Result<JoinResponse, Problem> {
        let JoinRequest { token, remotes, node: options } = request;
        if membership.trust.is_locked() {
            let otherwise = "Without the unlock key, run 'gossipctl leave --force', and join as a new node";
            return Err(ProblemKind::Conflict
                .problem(format!("{LOCKED}. {otherwise}"))
                .with_cause(ProblemCause::Locked));
        }
        let stored = membership.trust.stored();
        let (before, options) = (stored.options.known(), with_addresses(&stored, options)?);
        if options != before && token.is_empty() && self.names_only_itself(membership, &remotes).await {
            let moved = self.change_addresses(membership, before, options).await?;
            let (cluster_id, role, me) = (stored.cluster_id, stored.role, membership.trust.me);
            let admitted_by = moved.addresses().advertise;
            let nodes = count_nodes(&moved.core).await;
            return Ok(JoinResponse { node_id: me, cluster_id, role, former_role: Some(role), admitted_by, nodes });
        }
        let joined = self.find_cluster(membership, token, &remotes).await?;
        if options != before {
            self.change_addresses(membership, before, options).await?;
        }
        Ok(joined)
    }

    /// Whether `remotes` are addresses of this node. The only node of a cluster can name no other member.
    async fn names_only_itself(&self, membership: &Membership, remotes: &[String]) -> bool {
        let Addresses { listen, advertise, .. } = membership.addresses();
        let (found, failures) = self.resolve(remotes).await;
        !found.is_empty() && failures.is_empty() && found.iter().all(|addr| [listen, advertise].contains(addr))
    }

    async fn find_cluster(
        &self,
        membership: &Membership,
        token: String,
        remotes: &[String],
    ) -> Result<JoinResponse, Problem> {
        let stored = membership.trust.stored();
        let token = if token.is_empty() { None } else { Some(parse_token(&token)?) };
        check_remotes(remotes)?;
        let (found, failures) = self.resolve(remotes).await;
        let is_expired = unix_ms(SystemTime::now()) >= stored.certificate_expires_at_ms;
        let is_known =
            |token: &Token| stored.trusted.iter().any(|anchor| ca_digest(&anchor.certificate) == token.ca_digest);
        let is_admitted = membership.core.query(|node| node.is_admitted(node.identity().id)).await?;
        // A node that the rotation has not waited for may have followed its steps all the same.
        let has_trusted_ca = stored.trusted.iter().any(|anchor| anchor.certificate == stored.ca_certificate);
        match token {
            Some(token) if is_expired || !is_admitted || !has_trusted_ca || !is_known(&token) => {
                let joined = self.ask_to_return(membership, token, found).await;
                self.finish_return(membership, joined.map_err(|error| join_problem(error, failures))?).await
            }
            None if is_expired => Err(ProblemKind::Refused.problem(format!(
                "the certificate of this node has expired, so a join token is needed: {}",
                rejoin_here(stored.role, None, false)
            ))),
            _ => self.join_with_certificate(membership, found, failures).await,
        }
    }

    /// Starts the membership again with other addresses. If that fails, it goes on with those of `before`.
    async fn change_addresses(
        &self,
        membership: &Membership,
        before: NodeOptions,
        options: NodeOptions,
    ) -> Result<Arc<Membership>, Problem> {
        let trust = &membership.trust;
        let kept = |error: String| ProblemKind::Conflict.problem(format!("{error}; this node keeps its addresses"));
        let stored = StoredCluster { options: options.clone().into(), ..trust.stored() };
        let config = AddressConfig::of_member(&stored, &self.settings).map_err(|error| kept(error.to_string()))?;
        let found = config.resolve().map_err(|error| kept(error.to_string()))?;
        let Addresses { listen, advertise, .. } = found;
        if advertise != membership.addresses().advertise && found.advertises_unheard(&interface_addrs()) {
            let (ip, other) = (listen.ip(), advertise.ip());
            return Err(kept(format!(
                "this node listens on {ip} only, so other nodes cannot reach it at {other}; add '--listen-addr {other}'"
            )));
        }
        if listen != membership.addresses().listen {
            // The sockets are closed again at once: they are bound when the membership starts.
            Sockets::bind(listen).map_err(|error| kept(error.to_string()))?;
        }
        trust.note_options(options).await?;
        announce(membership, Command::Maintenance(ADDRESS_CHANGE_S), RESTART_NOTICE_DEADLINE).await;
        self.stop_membership(membership).await;
        if let Err(error) = self.resume_locked(trust.unlock_key()).await {
            trust.note_options(before).await?;
            self.resume_locked(trust.unlock_key()).await.map_err(Problem::internal)?;
            return Err(kept(error.to_string()));
        }
        self.member()
    }

    /// Looks for members at these addresses, and syncs with the first one that answers.
    async fn join_with_certificate(
        &self,
        membership: &Membership,
        found: Vec<SocketAddr>,
        mut failures: Vec<String>,
    ) -> Result<JoinResponse, Problem> {
        let (trust, core) = (&membership.trust, &membership.core);
        let cluster_id = trust.stored().cluster_id;
        let mut unanswered = None;
        for addr in found {
            match join::ask_for_managers(trust, addr).await {
                Ok((id, _)) if id == trust.me => failures.push(format!("{addr} (this node itself)")),
                Ok((id, mut contacts)) => {
                    contacts.push(addr);
                    core.command(Command::AddContacts(contacts)).await?;
                    // The protocol core goes on trying after that time.
                    let _ = timeout(FIRST_SYNC_DEADLINE, heard(core, id)).await;
                    tracing::info!(%addr, "told where a member is");
                    let (role, nodes) = (trust.role(), count_nodes(core).await);
                    return Ok(JoinResponse {
                        node_id: trust.me,
                        cluster_id,
                        role,
                        former_role: Some(role),
                        admitted_by: addr,
                        nodes,
                    });
                }
                Err(StreamError::UnknownCa | StreamError::Certificate(_)) => {
                    return Err(untrusted(trust, addr, cluster_id).await);
                }
                Err(error) => {
                    if error.outcome() == RpcError::Unreachable {
                        unanswered = unanswered.or(Some(addr));
                    }
                    failures.push(format!("{addr} ({error})"));
                }
            }
        }
        Err(join_problem(JoinError::Unreachable { tried: Vec::new(), unanswered, has_other_cluster: false }, failures))
    }

    /// Asks a manager for a new certificate. Changes nothing on this node.
    pub(super) async fn ask_to_return(
        &self,
        membership: &Membership,
        token: Token,
        found: Vec<SocketAddr>,
    ) -> Result<Joined, JoinError> {
        let trust = &membership.trust;
        let cluster_id = trust.stored().cluster_id;
        // Runs before the token's secret is sent.
        let check_cluster = |connection: &Connection| {
            let ca = connection.certificate(&token.ca_digest).and_then(|ca| Anchor::new(&ca).ok());
            if ca.is_some_and(|ca| ca.belongs_to(cluster_id)) { Ok(None) } else { Err(already_in_cluster(cluster_id)) }
        };
        let former = trust.credential();
        let options = NodeOptions::default();
        let asked = Box::pin(join::ask_to_join(trust.me, token, found, options, Some(&former), check_cluster));
        self.within_join_deadline(asked).await
    }

    /// Puts the new certificate in force. The caller holds `membership_lock`.
    pub(super) async fn finish_return(&self, membership: &Membership, joined: Joined) -> Result<JoinResponse, Problem> {
        let (trust, core) = (&membership.trust, &membership.core);
        let Joined { membership: new, role, by, mut contacts } = joined;
        let before = trust.stored();
        {
            let _held = trust.ca_change_lock.lock().await;
            replace_membership(membership, new).await?;
        }
        take_settings(trust, core, by, &before.ca_certificate).await;
        contacts.push(by);
        core.command(Command::AddContacts(contacts)).await?;
        tracing::info!(%role, %by, "joined the cluster again, with a new certificate");
        let nodes = count_nodes(core).await;
        let (cluster_id, former_role) = (before.cluster_id, Some(before.role));
        Ok(JoinResponse { node_id: trust.me, cluster_id, role, former_role, admitted_by: by, nodes })
    }
}

/// The options of a member with the addresses that `named` changes.
fn with_addresses(stored: &StoredCluster, named: NodeOptions) -> Result<NodeOptions, Problem> {
    let known = stored.options.known();
    let NodeOptions { listen_addr, advertise_addr, data_path_addr, availability } = named;
    if availability.is_some() && availability != known.availability {
        return Err(ProblemKind::AlreadyInCluster.problem(format!(
            "this node is already in cluster {}, and keeps its availability: 'gossipctl node drain', 'pause' and 'activate' change it",
            stored.cluster_id
        )));
    }
    Ok(NodeOptions {
        listen_addr: listen_addr.or(known.listen_addr),
        advertise_addr: advertise_addr.or(known.advertise_addr),
        data_path_addr: data_path_addr.or(known.data_path_addr),
        availability: known.availability,
    })
}

async fn untrusted(trust: &Trust, addr: SocketAddr, cluster: ClusterId) -> Problem {
    let role = trust.role();
    let refused = format!("{addr} and this node do not accept each other's certificates");
    let Some(found) = Refused::at(addr, cluster, trust.me).await else {
        return ProblemKind::Refused.problem(format!(
            "{refused}: it is not in this node's cluster {cluster}. To join another cluster, run 'gossipctl leave' here first"
        ));
    };
    let is_only_manager = role == Role::Manager && found.peer.role == Role::Worker;
    let here = || rejoin_here(role, None, found.is_removal);
    let there = "run 'gossipctl join-token worker' on a manager, and there the command that it prints";
    ProblemKind::Refused.problem(match trust.why_refused(&found) {
        Cause::Ca(Side::Here) if found.is_removal => format!("{refused}: {}", here()),
        Cause::Ca(Side::Here) if is_only_manager => {
            format!("{refused}: the CA was changed after the backup of this manager was made; {RESTORED_MANAGER}")
        }
        Cause::Ca(Side::Here) => format!("{refused}: the CA was changed meanwhile. To get its certificate, {}", here()),
        Cause::Expired(Side::Here) => {
            format!("{refused}: the certificate of this node has expired. To renew it, {}", here())
        }
        Cause::Ca(Side::There) if role == Role::Worker && found.peer.role == Role::Manager => {
            format!(
                "{refused}: that manager was restored from a backup which is older than this node's CA; {}",
                leave_or_follow(&addr.to_string())
            )
        }
        Cause::Ca(Side::There) => format!("{refused}: it has a former CA. To bring it back, {there}"),
        Cause::Expired(Side::There) => format!("{refused}: its certificate has expired. For a new one, {there}"),
        Cause::Clock(ahead_ms) => {
            format!("{refused}, because their clocks differ by {}: {WRONG_CLOCK}", difference(ahead_ms))
        }
    })
}

/// Waits until this node lists `member` as reachable.
async fn heard(core: &CoreHandle, member: NodeId) -> Result<(), Stopped> {
    loop {
        let changes = core.progress().changes;
        let is_up = move |node: &Node| node.member(member).is_some_and(|listed| listed.status.is_up());
        if core.query(is_up).await? {
            return Ok(());
        }
        core.wait(|progress| progress.changes > changes).await?;
    }
}

/// Stores another membership of the same cluster, and puts it in force. The caller holds `ca_change_lock`.
pub(super) async fn replace_membership(membership: &Membership, new: NewMembership) -> Result<(), Problem> {
    let (trust, core) = (&membership.trust, &membership.core);
    trust.replace(new, SystemTime::now()).await?;
    core.command(Command::TrustAnchors(trust.anchors())).await?;
    announce_certificate(trust, core).await.map_err(Problem::internal)?;
    metrics::certificate_expiry(trust.stored().certificate_expires_at_ms);
    Ok(())
}
