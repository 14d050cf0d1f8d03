//! Joins or founds the configured cluster without an operator. `seed_watch` goes on from there.
//!
//! With a [founder's token](FounderToken), the answers of the seeds decide:
//!
//! | answer | this node |
//! |---|---|
//! | a member of this cluster with a newer CA | waits: the token is outdated |
//! | a manager of the token's CA | joins as a manager, and waits if it is refused |
//! | only workers of that CA that know no running manager, or no node | issues its own certificate, unless a file of seeds is unreadable |
//!
//! The first row holds for all tokens. Managers that have started apart are the sides of a partition. It heals as soon as a seed leads to the other side.
//!
//! The other parts are `completion` and `meetings` here, `agent/net/seeds`, `agent/security/founder` and `standing`, and the findings in
//! `agent/findings/autoscaling`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gossipd_client::api::{JoinRequest, NodeOptions, Problem, ProblemKind};
use gossipd_core::node::RpcError;
use gossipd_core::record::Role;
use gossipd_core::wire::certificate::{Anchor, ca_digest, ca_tag};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::exclusion::Exclusion;
use super::token_source::read_token;
use super::{BoundSockets, Daemon, FIRST_SYNC_DEADLINE, join_problem, new_id};
use crate::agent::config::TokenSource;
use crate::agent::mutex::lock;
use crate::agent::net::seeds::{self, Answer};
use crate::agent::net::tcp::StreamError;
use crate::agent::security::founder::FounderToken;
use crate::agent::security::join::JoinError;
use crate::agent::security::join_token::Token;
use crate::agent::security::standing;
use crate::agent::storage::state_dir::Mark;

/// Pause between two joins, for so many tries. Then it doubles, up to [`JOIN_PAUSE_MAX`].
const JOIN_PAUSE: (Duration, u32) = (Duration::from_secs(1), 120);
const JOIN_PAUSE_MAX: Duration = Duration::from_secs(30);

/// What the last look at the seeds has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::agent) struct SeedState {
    /// Why this node has not joined yet, or not joined again.
    pub join_error: Option<String>,
    /// Why this machine does not try to join.
    pub exclusion: Option<Exclusion>,
    /// The member at this address has a newer CA than this node, or than its token.
    pub newer_ca: Option<SocketAddr>,
    /// A manager among the seeds has a newer CA than this member.
    pub has_newer_manager: bool,
    /// In a group that is alone: the seeds behind which the cluster may be.
    pub unmet: Vec<String>,
    /// Another machine answers at this seed with the identity of this node.
    pub copy: Option<SocketAddr>,
}

impl SeedState {
    /// Whether there is anything to report.
    pub(super) fn has_news(&self) -> bool {
        *self != Self::default()
    }
}

impl Daemon {
    pub(in crate::agent) fn seed_state(&self) -> SeedState {
        lock(&self.seed_state).clone()
    }

    /// Whether this node has issued its own certificate, and has not met its cluster since.
    pub(in crate::agent) fn is_lone_founder(&self) -> bool {
        self.state.read().mark() == Some(Mark::LoneFounder)
    }

    /// Runs until `stop`.
    pub(in crate::agent) async fn follow_seeds(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let Some(source) = &self.settings.join_token else {
            if self.membership().is_none() {
                tracing::info!("this node is in no cluster, and waits for 'gossipctl init' or 'gossipctl join'");
            }
            return;
        };
        let follow = async {
            Box::pin(self.join_unattended(source)).await;
            let mut memberships = self.memberships();
            loop {
                let membership = self.membership();
                tokio::select! {
                    biased;
                    _ = memberships.changed() => {}
                    Some(()) = async {
                        let of = &*membership?;
                        // They end when the protocol core stops, and a change of the membership follows that.
                        tokio::join!(self.keep_seeds(of, source), self.end_solitude(of), self.watch_meetings(of)).0
                    } => {}
                }
            }
        };
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = follow => {}
        }
    }

    /// Tries until it succeeds, or until an operator has created or joined a cluster.
    async fn join_unattended(&self, source: &TokenSource) {
        let ((mut pause, mut quick_tries), mut logged) = (JOIN_PAUSE, None);
        let mut state = SeedState { join_error: Some("no seed has answered yet".to_owned()), ..SeedState::default() };
        let memberships = self.memberships();
        while self.membership().is_none() && !memberships.has_changed().unwrap_or(true) {
            *lock(&self.seed_state) = std::mem::take(&mut state);
            if logged.is_some() {
                sleep(pause).await;
                quick_tries = quick_tries.saturating_sub(1);
                pause = if quick_tries > 0 { pause } else { (pause * 2).min(JOIN_PAUSE_MAX) };
            }
            let Err(problem) = self.try_seeds(source, &mut state).await else { return };
            state.join_error = Some(problem.detail);
            if logged != state.join_error || quick_tries == 0 && state.exclusion.is_none() {
                tracing::warn!(error = state.join_error, retry_in = ?pause, "unattended join failed");
                logged.clone_from(&state.join_error);
            }
        }
    }

    async fn try_seeds(&self, source: &TokenSource, state: &mut SeedState) -> Result<(), Problem> {
        let SeedState { newer_ca, exclusion, .. } = state;
        let (token, founder) = read_token(source).await?;
        let mark = self.state.read().mark();
        *exclusion = self.exclusion(&token, founder.is_some());
        if let Some(exclusion) = exclusion {
            return Err(ProblemKind::Refused.problem(exclusion.text()));
        }
        let (found, mut tried) = seeds::look_up(&self.settings.join_remotes, self.settings.remote_port()).await;
        let is_ours = |answer: &Answer| ca_digest(&answer.ca) == token.ca_digest;
        let (answers, failed) = seeds::survey(&found, |answer| is_ours(answer) && answer.role == Role::Manager).await;
        let (mut members, others): (Vec<_>, Vec<_>) = answers.into_iter().partition(is_ours);
        members.sort_by_key(|answer| answer.role != Role::Manager);
        *newer_ca = newer_ca_than((&token, founder.as_ref()), &members, &others).await;
        if let Some(addr) = newer_ca {
            return Err(ProblemKind::Refused.problem(format!("{addr} has a newer CA than the token of this node")));
        }
        if self.membership().is_some() {
            return Ok(());
        }
        let problem = if members.is_empty() {
            tried.extend(others.iter().map(|answer| format!("{} ({})", answer.addr, StreamError::WrongCluster)));
            tried.extend(failed.iter().map(|(addr, error)| format!("{addr} ({error})")));
            if tried.is_empty() {
                tried.push(format!("{} (no address yet)", self.settings.join_remotes.join(", ")));
            }
            let unanswered = failed.iter().find(|(_, error)| error.outcome() == RpcError::Unreachable);
            let unanswered = unanswered.map(|(addr, _)| *addr);
            join_problem(
                JoinError::Unreachable { tried, unanswered, has_other_cluster: !others.is_empty() },
                Vec::new(),
            )
        } else {
            let remotes = members.iter().map(|answer| answer.addr.to_string()).collect();
            let request = JoinRequest { token: token.to_string(), remotes, node: NodeOptions::default() };
            let Err(problem) = Box::pin(self.join(request)).await else { return Ok(()) };
            problem
        };
        let has_no_manager = problem.known_kind() == Some(ProblemKind::Unreachable)
            && members.iter().all(|answer| answer.role != Role::Manager);
        let Some(founder) = founder.filter(|_| has_no_manager) else { return Err(problem) };
        if matches!(mark, Some(Mark::Removed(_))) {
            let why = format!("this machine was removed from its cluster, so it founds none; {}", problem.detail);
            return Err(ProblemKind::Refused.problem(why));
        }
        if members.is_empty()
            && let Some(failure) = self.unreadable_seeds().await
        {
            let why = format!("this founder starts no cluster while it cannot read its seeds: {failure}");
            return Err(ProblemKind::Refused.problem(why));
        }
        let local = members.first().map(|answer| answer.local).or_else(|| found.iter().find_map(source_address));
        self.found(&founder, local, members.iter().map(|answer| answer.addr).collect()).await
    }

    /// Makes this node a manager. It writes no spec entry: the settings come from the `workers`, or from nodes that it meets later.
    async fn found(
        &self,
        token: &FounderToken,
        local: Option<IpAddr>,
        workers: Vec<SocketAddr>,
    ) -> Result<(), Problem> {
        let _held = self.membership_lock.lock().await;
        if self.membership().is_some() {
            return Ok(());
        }
        let BoundSockets { sockets, addresses, chosen } =
            Self::bind(self.address_config(&NodeOptions::default())?, local)?;
        let me = new_id()?;
        let new = token.membership(me, SystemTime::now())?.with_chosen_addr(chosen);
        let start = self.load_start_state().await.map_err(Problem::internal)?;
        self.state.write(move |dir| dir.set_mark(me, Mark::LoneFounder)).await.map_err(Problem::internal)?;
        if !workers.is_empty() {
            self.save_first_contacts(workers.clone()).await?;
        }
        let mut trust = self.commit(me, new).await?;
        trust.admits_from = (!workers.is_empty()).then(|| Instant::now() + FIRST_SYNC_DEADLINE);
        tracing::info!(cluster = %token.cluster, workers = workers.len(), "no manager answers: this node is a founder");
        self.start(trust, sockets, addresses, workers, start);
        Ok(())
    }

    /// Why a file of seeds gives no address although it is not empty.
    async fn unreadable_seeds(&self) -> Option<String> {
        for seed in self.settings.join_remotes.iter().filter(|seed| seeds::file_of(seed).is_some()) {
            let (hosts, failures) = seeds::hosts_of(std::slice::from_ref(seed)).await;
            if let Some(failure) = failures.into_iter().next()
                && seeds::resolve(&hosts, self.settings.remote_port()).await.0.is_empty()
            {
                return Some(failure);
            }
        }
        None
    }
}

/// A node that claims a newer CA than the token has. `members` have the token's CA, managers first.
async fn newer_ca_than(
    (token, founder): (&Token, Option<&FounderToken>),
    members: &[Answer],
    others: &[Answer],
) -> Option<SocketAddr> {
    let (told, ca) = match members.first() {
        Some(one) => (standing::ask_as_joiner(token.ca_digest, one.addr).await.ok().flatten(), one.ca.as_slice()),
        None => (None, founder?.ca()),
    };
    let cluster = Anchor::new(ca).ok()?.cluster()?;
    // During a change of the CA, the members trust the new CA already.
    let is_trusted = |answer: &Answer| told.as_ref().is_some_and(|told| told.trusted.contains(&ca_tag(&answer.ca)));
    let newer = others.iter().filter(|answer| answer.has_newer_ca(cluster, ca) && !is_trusted(answer));
    newer.map(|answer| answer.addr).min().or(told.and_then(|told| told.newer_ca))
}

/// The address from which this machine would send to a seed. Sends nothing. A machine's own name often resolves to loopback.
fn source_address(seed: &SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if seed.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(seed).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_loopback())
}
