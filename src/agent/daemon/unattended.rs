//! Joins or founds the configured cluster without an operator, and then keeps the seeds of the member up to date.
//!
//! With a [founder's token](FounderToken), the answers of the seeds decide:
//!
//! | answer | this node |
//! |---|---|
//! | a member of this cluster with a newer CA | waits: the token is outdated |
//! | a manager of the token's CA | joins as a manager, and waits if it is refused |
//! | only workers of that CA that know no running manager, or no node | issues its own certificate |
//!
//! Managers that have started apart are the sides of a partition. It heals as soon as a seed leads to the other side.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gossipd_client::api::{JoinRequest, NodeOptions, Problem, ProblemKind};
use gossipd_core::node::{Command, Node, RpcError};
use gossipd_core::record::{Role, decode_text};
use gossipd_core::wire::certificate::{ca_digest, ca_tag};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{BoundSockets, Daemon, FIRST_SYNC_DEADLINE, join_problem, new_id, parse_token};
use crate::agent::config::TokenSource;
use crate::agent::membership::Membership;
use crate::agent::mutex::lock;
use crate::agent::net::seeds::{self, Answer};
use crate::agent::net::tcp::StreamError;
use crate::agent::protocol_task::messages::CoreProgress;
use crate::agent::security::founder::{self, Damaged, FounderToken};
use crate::agent::security::join::JoinError;
use crate::agent::security::join_token::Token;
use crate::agent::storage::state_dir::Mark;

/// Pause between two joins, for so many tries. Then it doubles, up to [`JOIN_PAUSE_MAX`].
const JOIN_PAUSE: (Duration, u32) = (Duration::from_secs(1), 120);
const JOIN_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Time between two look-ups of the seeds while this member reaches no other manager.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The same otherwise.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);

/// What the last look at the seeds has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::agent) struct SeedState {
    /// Why this node has not joined yet.
    pub join_error: Option<String>,
    /// The member at this address has a newer CA than the founder's token of this node.
    pub newer_ca: Option<SocketAddr>,
    /// On a founder that has met no other manager: the seeds behind which another manager may be.
    pub unmet: Vec<String>,
}

impl Daemon {
    pub(in crate::agent) fn seed_state(&self) -> SeedState {
        lock(&self.seed_state).clone()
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
                    Some(()) = async { self.keep_seeds(&*membership?).await } => {}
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
            let Err(problem) = self.try_seeds(source, &mut state.newer_ca).await else { return };
            state.join_error = Some(problem.detail);
            if logged != state.join_error || quick_tries == 0 {
                tracing::warn!(error = state.join_error, retry_in = ?pause, "unattended join failed");
                logged.clone_from(&state.join_error);
            }
        }
    }

    async fn try_seeds(&self, source: &TokenSource, newer_ca: &mut Option<SocketAddr>) -> Result<(), Problem> {
        let (token, founder) = read_token(source)?;
        let mark = lock(&self.state).mark();
        // The removal of a manager changes the CA. Until that is complete, its token would get it the key of the new CA.
        if founder.as_ref().is_some_and(|own| mark == Some(Mark::Removed(ca_tag(own.ca())))) {
            return Err(ProblemKind::Refused.problem(
                "this machine was removed from its cluster, so it does not use its founder's token again; \
                 when the CA has changed, 'gossipctl join-token founder' on a manager prints a new token",
            ));
        }
        let (found, mut tried) = seeds::look_up(&self.settings.join_remotes, self.settings.remote_port()).await;
        let is_ours = |answer: &Answer| ca_digest(&answer.ca) == token.ca_digest;
        let (answers, failed) = seeds::survey(&found, |one| is_ours(one) && one.role == Role::Manager).await;
        let (mut members, others): (Vec<_>, Vec<_>) = answers.into_iter().partition(is_ours);
        let is_newer = |one: &&Answer| founder.as_ref().is_some_and(|own| one.has_newer_ca(own.cluster, own.ca()));
        *newer_ca = others.iter().filter(is_newer).map(|one| one.addr).min();
        if let Some(addr) = newer_ca {
            return Err(ProblemKind::Refused.problem(format!("{addr} has a newer CA than the founder's token")));
        }
        if self.membership().is_some() {
            return Ok(());
        }
        members.sort_by_key(|one| one.role != Role::Manager);
        let problem = if members.is_empty() {
            tried.extend(others.iter().map(|one| format!("{} ({})", one.addr, StreamError::WrongCluster)));
            tried.extend(failed.iter().map(|(addr, error)| format!("{addr} ({error})")));
            if tried.is_empty() {
                tried.push(format!("{} (no address yet)", self.settings.join_remotes.join(", ")));
            }
            let unanswered = failed.iter().find(|(_, error)| error.outcome() == RpcError::Unreachable);
            join_problem(JoinError::Unreachable { tried, unanswered: unanswered.map(|(addr, _)| *addr) }, Vec::new())
        } else {
            let remotes = members.iter().map(|one| one.addr.to_string()).collect();
            let request = JoinRequest { token: token.to_string(), remotes, node: NodeOptions::default() };
            let Err(problem) = Box::pin(self.join(request)).await else { return Ok(()) };
            problem
        };
        let has_no_manager = problem.known_kind() == Some(ProblemKind::Unreachable)
            && members.iter().all(|one| one.role != Role::Manager);
        let Some(founder) = founder.filter(|_| has_no_manager) else { return Err(problem) };
        if matches!(mark, Some(Mark::Removed(_))) {
            let why = format!("this machine was removed from its cluster, so it founds none; {}", problem.detail);
            return Err(ProblemKind::Refused.problem(why));
        }
        let local = members.first().map(|one| one.local).or_else(|| found.iter().find_map(source_address));
        self.found(&founder, local, members.iter().map(|one| one.addr).collect()).await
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
        let start = self.load_start_state().map_err(Problem::internal)?;
        lock(&self.state).set_mark(me, Mark::LoneFounder).map_err(Problem::internal)?;
        if !workers.is_empty() {
            lock(&self.state).save_contacts(workers.clone(), Vec::new()).map_err(Problem::internal)?;
        }
        let mut trust = self.commit(me, new)?;
        trust.admits_from = (!workers.is_empty()).then(|| Instant::now() + FIRST_SYNC_DEADLINE);
        tracing::info!(cluster = %token.cluster, workers = workers.len(), "no manager answers: this node is a founder");
        self.start(trust, sockets, addresses, workers, start);
        Ok(())
    }

    /// Gives the protocol core the present addresses of the seeds, until it stops.
    async fn keep_seeds(&self, membership: &Membership) -> Option<()> {
        let (mut due, mut logged) = (Instant::now(), Vec::new());
        loop {
            let has_manager = self.note_managers(membership).await?;
            if !has_manager || Instant::now() >= due || self.seed_state() != SeedState::default() {
                due = Instant::now() + LOOK_UP_INTERVAL;
                let (found, failures) = seeds::look_up(&self.settings.join_remotes, self.settings.remote_port()).await;
                if failures != logged && !failures.is_empty() {
                    tracing::warn!(seeds = failures.join("; "), "seeds cannot be looked up");
                }
                logged.clone_from(&failures);
                membership.core.command(Command::Seeds(found.clone())).await.ok()?;
                let state = self.founder_state(membership, found, failures).await?;
                *lock(&self.seed_state) = state;
            }
            // A manager may be gone again before the next look.
            let _ = timeout(SEARCH_INTERVAL, self.meet_manager(membership)).await;
        }
    }

    /// Whether another manager runs. A founder notes on its disk that it has met a manager.
    async fn note_managers(&self, of: &Membership) -> Option<bool> {
        let has_manager = !of.core.query(Node::managers).await.ok()?.is_empty();
        let mut state = lock(&self.state);
        if has_manager && state.mark() == Some(Mark::LoneFounder) {
            // If the write fails, the next look tries again.
            let _ = state.set_mark(of.trust.me, Mark::Founder);
        }
        Some(has_manager)
    }

    /// Never ends. Until a founder has met a manager, it looks at each change of the members.
    async fn meet_manager(&self, of: &Membership) {
        let count = |progress: &CoreProgress| progress.changes + progress.specs;
        while lock(&self.state).mark() == Some(Mark::LoneFounder) {
            let seen = count(&of.core.progress());
            if self.note_managers(of).await != Some(false) || of.core.wait(|now| count(now) > seen).await.is_err() {
                break;
            }
        }
        pending().await
    }

    /// Whether this node has founded a cluster beside the one that it was meant for.
    async fn founder_state(&self, of: &Membership, found: Vec<SocketAddr>, failures: Vec<String>) -> Option<SeedState> {
        let (mut state, mark) = (SeedState::default(), lock(&self.state).mark());
        if !matches!(mark, Some(Mark::LoneFounder | Mark::Founder)) {
            return Some(state);
        }
        let members = of.core.query(Node::members).await.ok()?;
        let is_unknown = |addr: &SocketAddr| members.iter().all(|one| one.swim.identity.addr != *addr);
        let unknown: Vec<_> = found.iter().copied().filter(is_unknown).collect();
        let (answers, _) = seeds::survey(&unknown, |_| false).await;
        let stored = of.trust.stored();
        let is_newer =
            |one: &&Answer| stored.trusted.iter().all(|ca| one.has_newer_ca(stored.cluster_id, &ca.certificate));
        state.newer_ca = answers.iter().filter(is_newer).map(|one| one.addr).min();
        match mark {
            Some(Mark::LoneFounder) if found.is_empty() && failures.is_empty() => {
                state.unmet.clone_from(&self.settings.join_remotes);
            }
            Some(Mark::LoneFounder) => state.unmet = unknown.iter().map(ToString::to_string).chain(failures).collect(),
            _ => {}
        }
        Some(state)
    }
}

/// The token to join with, and the founder's token that it is part of.
fn read_token(source: &TokenSource) -> Result<(Token, Option<FounderToken>), Problem> {
    let text = match source {
        TokenSource::Variable(text) => text.0.clone(),
        TokenSource::File(path) => {
            let text = std::fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| decode_text(&bytes));
            text.map_err(|error| Problem::internal(format!("cannot read join.token_file {}: {error}", path.display())))?
        }
    };
    if !text.trim().starts_with(founder::PREFIX) {
        return Ok((parse_token(text.trim())?, None));
    }
    let founder = text.parse::<FounderToken>().ok();
    let token = founder.as_ref().and_then(|founder| founder.join_token(Role::Manager));
    Ok((token.ok_or_else(|| ProblemKind::BadRequest.problem(Damaged.to_string()))?, founder))
}

/// The address from which this machine would send to a seed. Sends nothing. A machine's own name often resolves to loopback.
fn source_address(seed: &SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if seed.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(seed).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_loopback())
}
