//! Recovery of a cluster that has lost all managers, like `docker swarm init --force-new-cluster`.
//!
//! One member creates a new CA and becomes the only manager. Under the new CA it writes spec entries that make it a
//! manager, remove all other managers, and start a rotation to the new CA; join tokens are replaced too. From then on
//! this is a normal CA rotation (`security::ca_rotation`), with one difference: other members cannot verify these
//! entries, because they do not know the new CA. They get it with `gossipctl join` and a new token (`join_again`), and
//! keep their ids, attachments and endpoints. When all members have the new CA, the old one is not trusted any more.
//!
//! The operation takes effect with the write of `cluster.json`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gossipd_client::api::{
    ForceClusterRequest, ForceClusterResponse, Member, NamedNode, Problem, ProblemCause, ProblemKind,
};
use gossipd_core::driver::InSlot;
use gossipd_core::node::{Command, Node, SpecChange};
use gossipd_core::record::spec::{CaPhase, CaStep, SpecValue, Subject};
use gossipd_core::record::{Role, Status};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::join_again::replace_membership;
use super::{Daemon, parse_cert_expiry};
use crate::agent::membership::Membership;
use crate::agent::net::refused::{Cause, Refused, Side, rejoin_here};
use crate::agent::net::tcp::{Connection, StreamError, TIMEOUT_MAX};
use crate::agent::security::Trust;
use crate::agent::security::autolock::LOCKED;
use crate::agent::security::settings::{Registers, autolock_off, cert_expiry_change};
use crate::agent::security::token_rotation::{TokenTerms, rotate_token};
use crate::agent::storage::database::DatabaseWrite;

/// Addresses asked at once whether a manager answers there.
const ASKED_AT_ONCE: usize = 256;
/// What `--force` does despite the refusal.
const FORCE: &str =
    "With --force this node makes a new CA all the same, and removes all other managers from the cluster";

impl Daemon {
    /// Makes this member the only manager of its cluster, under a new CA.
    ///
    /// # Errors
    /// A problem; nothing was changed, unless the text says otherwise.
    pub(crate) async fn force_new_cluster(
        &self,
        request: ForceClusterRequest,
    ) -> Result<ForceClusterResponse, Problem> {
        let _held = self.membership_lock.lock().await;
        let membership = &*self.member()?;
        let ForceClusterRequest { cert_expiry, force } = request;
        let cert_expiry = cert_expiry.as_deref().map(parse_cert_expiry).transpose()?;
        let listed = membership.members().await?.members;
        let is_manager = |member: &&Member| member.role == Some(Role::Manager) && member.status != Status::Left;
        let (own, others): (Vec<_>, Vec<_>) = listed.iter().filter(is_manager).partition(|member| member.is_self);
        if !force {
            if membership.trust.is_locked() {
                let lost = "its sealed secrets are lost for ever";
                return Err(ProblemKind::Conflict
                    .problem(format!("{LOCKED}. {FORCE}; {lost}"))
                    .with_cause(ProblemCause::Locked));
            }
            refuse_if_managed(!own.is_empty(), &others)?;
            refuse_if_answered(membership, &listed).await?;
        }
        self.take_over(membership, &others, cert_expiry).await?;
        let (trust, core) = (&membership.trust, &membership.core);
        // Autolock ends if this node lacks the unlock key: no other manager is left to pass the key on.
        let has_lost_key = trust.unlock_key().is_none() && core.query(Registers::of).await?.key_id().is_some();
        let changes: Vec<_> =
            has_lost_key.then(autolock_off).into_iter().chain(cert_expiry.map(cert_expiry_change)).collect();
        if !changes.is_empty() {
            core.change_specs(changes).await?;
        }
        for role in Role::ALL {
            rotate_token(trust, core, *role, TokenTerms::default()).await.map_err(|problem| {
                Problem::internal(format!(
                    "this node is the cluster's manager now, but has no {role} join token: {}; run 'gossipctl join-token {role} --rotate'",
                    problem.detail
                ))
            })?;
        }
        let change = core.query(|node| node.authorities().change).await?;
        let must_join = |member: &&Member| {
            !member.is_self && change.as_ref().is_some_and(|change| change.waiting.contains(&member.id))
        };
        tracing::warn!(managers_removed = others.len(), "new cluster forced: this node is its manager");
        Ok(ForceClusterResponse {
            node_id: trust.me,
            cluster_id: trust.stored().cluster_id,
            advertise_addr: membership.addresses().advertise,
            worker_token: trust.token_text(Role::Worker)?.ok_or_else(|| Problem::internal("there is no join token"))?,
            removed: others.into_iter().map(named).collect(),
            to_join: listed.iter().filter(must_join).map(named).collect(),
        })
    }

    /// Creates the new CA and the spec entries under it, and puts them in force.
    async fn take_over(
        &self,
        membership: &Membership,
        managers: &[&Member],
        cert_expiry: Option<Duration>,
    ) -> Result<(), Problem> {
        let (trust, core) = (&membership.trust, &membership.core);
        let _held = trust.ca_change_lock.lock().await;
        let me = trust.me;
        let decided = core.query(move |node| node.node_spec(me)).await?;
        // Later than a spec entry that made this node a worker.
        let decided_at = decided.role.as_ref().and_then(|spec| spec.timestamp.at.next()).unwrap_or_default();
        let new = trust.under_new_ca(cert_expiry, SystemTime::now(), decided_at)?;
        let step = CaStep { certificate: new.ca_certificate().to_vec(), phase: CaPhase::Trust };
        let removals = managers.iter().map(|manager| (Subject::Node(manager.id), SpecValue::Removed));
        let values = std::iter::once((Subject::Node(me), SpecValue::Role(Role::Manager)))
            .chain(removals)
            .chain([(Subject::Cluster, SpecValue::Ca(step))]);
        let reason = Some(format!("new cluster forced on node {me}"));
        let change = |(subject, value)| SpecChange { subject, value, reason: reason.clone(), deadline_ms: None };
        let specs = core.sign(new.credential()?, values.map(change).collect()).await?;
        // Before the membership: until the new CA is trusted, these entries are not valid and have no effect.
        let writes: Vec<_> = specs
            .iter()
            .filter_map(|spec| Some(DatabaseWrite::Spec(spec.slot()?, InSlot::Entry(spec.to_bytes()))))
            .collect();
        let database = self.state.read().database();
        tokio::task::spawn_blocking(move || database.write(&writes))
            .await
            .map_err(Problem::internal)?
            .map_err(Problem::internal)?;
        replace_membership(membership, new).await?;
        core.command(Command::OwnSpecsStored(specs)).await?;
        Ok(())
    }
}

fn named(member: &Member) -> NamedNode {
    NamedNode { id: member.id, hostname: member.hostname.clone() }
}

/// Refuses if a manager of this cluster answers at any address that this node knows, or a member with a newer CA: only a
/// manager can have made that. Other workers do not matter, as they may have missed the same changes.
async fn refuse_if_answered(membership: &Membership, members: &[Member]) -> Result<(), Problem> {
    let own = membership.addresses().advertise;
    let mut names: BTreeMap<_, _> =
        membership.core.query(Node::contacts).await?.into_iter().map(|at| (at, None)).collect();
    names.extend(members.iter().map(|member| (member.address, Some(shown_name(member)))));
    names.remove(&own);
    let at_once = Arc::new(Semaphore::new(ASKED_AT_ONCE));
    let mut asked = JoinSet::new();
    for (addr, name) in names {
        let (trust, at_once) = (Arc::clone(&membership.trust), Arc::clone(&at_once));
        asked.spawn(async move {
            // The semaphore is never closed.
            let _permit = at_once.acquire().await;
            way_back(&trust, addr, &name.unwrap_or_else(|| addr.to_string())).await
        });
    }
    // What a manager can do comes first.
    match asked.join_all().await.into_iter().flatten().max_by_key(|(role, _)| *role == Role::Manager) {
        Some((_, reason)) => Err(ProblemKind::Conflict.problem(format!("{reason}. {FORCE}"))),
        None => Ok(()),
    }
}

/// Who answers at an address and makes a new cluster unnecessary, with the command that leads back.
async fn way_back(trust: &Trust, addr: SocketAddr, name: &str) -> Option<(Role, String)> {
    let config = Arc::clone(&trust.configs().client);
    match Connection::open(addr, config, TIMEOUT_MAX).await {
        Ok(connection) if connection.peer.role == Role::Manager && connection.peer.id != trust.me => {
            let way = format!("run 'gossipctl join {addr}' here: it brings this node back");
            Some((Role::Manager, format!("manager {name} answers at {addr}: {way}")))
        }
        Err(StreamError::UnknownCa | StreamError::Certificate(_)) => {
            let found = Refused::at(addr, trust.stored().cluster_id, trust.me).await?;
            let manager = (found.peer.role == Role::Manager).then_some(name);
            let way = rejoin_here(trust.role(), manager, found.is_removal);
            let why = match (found.peer.role, trust.why_refused(&found)) {
                (Role::Manager, Cause::Ca(Side::There)) => {
                    "it was restored from a backup which is older than this node's CA: to keep all settings, stop gossipd there, and try again; to follow it"
                }
                (Role::Manager, _) => "it and this node do not accept each other's certificates",
                (Role::Worker, Cause::Ca(Side::Here)) => "it has a newer CA, which a manager has made",
                (Role::Worker, _) => return None,
            };
            Some((found.peer.role, format!("{} {name} answers at {addr}: {why}: {way}", found.peer.role)))
        }
        _ => None,
    }
}

fn shown_name(member: &Member) -> String {
    member.hostname.clone().unwrap_or_else(|| member.id.to_string())
}

/// Refuses if an existing manager can do what the operator needs.
fn refuse_if_managed(is_manager: bool, others: &[&Member]) -> Result<(), Problem> {
    if is_manager {
        return Err(ProblemKind::Conflict.problem(format!(
            "this node is a manager, and the cluster needs no new manager; to remove managers that are lost, run 'gossipctl node rm NODE'. {FORCE}"
        )));
    }
    let answers = |member: &&&Member| member.status.is_up();
    others.iter().find(answers).map_or(Ok(()), |manager| {
        let name = shown_name(manager);
        let remedy = match manager.status {
            Status::Suspect => "it may only be late; try again when it is down",
            _ => "to have another manager, run 'gossipctl node promote NODE' on it",
        };
        Err(ProblemKind::Conflict
            .problem(format!("manager {name} ({}) is {}: {remedy}. {FORCE}", manager.address, manager.status)))
    })
}
