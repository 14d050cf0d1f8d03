//! A member keeps its seeds up to date, and looks at the seeds that are outside its group.
//!
//! | at such a seed | this node |
//! |---|---|
//! | a member under another address | counts the seed as that member |
//! | another machine with this node's id | reports the copy |
//! | a node with a newer CA | reports that, and joins again if its token has that CA |
//!
//! A newer CA is only a claim until a token confirms it. So the claim alone stops nothing that a member does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::node::{Command, Member, Node};
use gossipd_core::record::Role;
use gossipd_core::wire::certificate::{ca_digest, ca_tag};
use tokio::time::{Instant, sleep, timeout};

use super::token_source::read_token;
use super::{Daemon, join_problem};
use crate::agent::config::TokenSource;
use crate::agent::membership::Membership;
use crate::agent::mutex::lock;
use crate::agent::net::addresses::Addresses;
use crate::agent::net::seeds::{self, Answer};
use crate::agent::security::autolock::LOCKED;
use crate::agent::security::join_token::Token;
use crate::agent::security::standing::{self, Seeds};
use crate::agent::storage::state_dir::{StateDir, StoredCluster};
use crate::agent::time::unix_ms;

/// Time between two look-ups of the seeds while this member reaches no other manager, or has something to report.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The same otherwise.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);
/// The first look waits so long for the first sync, after which most seeds need no look.
const FIRST_LOOK_DELAY: Duration = Duration::from_secs(1);
/// Shortest time between two checks whether the group is still alone.
const ALONE_PAUSE: Duration = Duration::from_millis(50);
/// Founders that start within this time may miss each other. A member that is older belongs to an earlier cluster.
const OLDER_MS: u64 = 10_000;

/// What one look leaves for the next.
#[derive(Default)]
struct Memory {
    /// The advertised addresses of members that have answered at other addresses.
    aliases: BTreeMap<SocketAddr, SocketAddr>,
    /// This token has given a higher role than this node has. Another try would only count as a use of the token.
    refused_token: Option<Token>,
}

impl Daemon {
    /// Gives the protocol core the present addresses of the seeds, until it stops.
    pub(super) async fn keep_seeds(&self, of: &Membership, source: &TokenSource) -> Option<()> {
        let (mut due, mut memory) = (Instant::now(), Memory::default());
        loop {
            let has_manager = !of.core.query(Node::managers).await.ok()?.is_empty();
            let has_news = self.seed_state().has_news() || has_expired(&of.trust.stored());
            if !has_manager || has_news || Instant::now() >= due {
                due = Instant::now() + LOOK_UP_INTERVAL;
                let (found, failures) = seeds::look_up(&self.settings.join_remotes, self.settings.remote_port()).await;
                if !failures.is_empty() && failures != of.surroundings.seeds.borrow().failures {
                    tracing::warn!(seeds = failures.join("; "), "seeds cannot be looked up");
                }
                of.core.command(Command::Seeds(found.clone())).await.ok()?;
                publish_seeds(of, &found, &failures, &memory);
                let left = FIRST_LOOK_DELAY.saturating_sub(of.started.elapsed());
                let _ = timeout(left, of.core.wait(|progress| progress.has_synced)).await;
                let answers = self.look_outside(of, &found, &mut memory).await?;
                publish_seeds(of, &found, &failures, &memory);
                let error = Box::pin(self.return_with_token(of, source, &answers, &mut memory)).await.err();
                let error = error.map(|problem| problem.detail);
                if error.is_some() && error != self.seed_state().join_error {
                    tracing::warn!(error, "this member cannot join its cluster again");
                }
                lock(&self.seed_state).join_error = error;
            }
            sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Asks the seeds at which this node reaches no member, and notes what they show.
    async fn look_outside(&self, of: &Membership, found: &[SocketAddr], memory: &mut Memory) -> Option<Vec<Answer>> {
        let (members, stored) = (of.core.query(Node::members).await.ok()?, of.trust.stored());
        let is_trusted = |tag| stored.trusted.iter().any(|ca| ca_tag(&ca.certificate) == tag);
        let is_reached = |member: &&Member| {
            let ca = member.meta.as_ref().map(|meta| meta.details.certificate_ca);
            member.status.is_up() && ca.is_some_and(is_trusted) && !has_expired(&stored)
        };
        let reached = || members.iter().filter(is_reached);
        let is_outside = |addr: &SocketAddr| reached().all(|member| member.swim.identity.addr != *addr);
        // A member that has got the newer CA may relay the probes of this node. Then all seeds look reached, with their former metadata.
        let has_seen_newer_ca = self.seed_state().newer_ca.is_some();
        let outside: Vec<_> = found.iter().copied().filter(|addr| has_seen_newer_ca || is_outside(addr)).collect();
        let (answers, _) = seeds::survey(&outside, |_| false).await;
        let (mut aliases, mut copy) = (BTreeMap::new(), None);
        for addr in answers.iter().filter(|answer| is_trusted(ca_tag(&answer.ca))).map(|answer| answer.addr) {
            let Ok(connection) = standing::connect(&of.trust, addr).await else { continue };
            let id = connection.peer.id;
            if id == of.trust.me {
                let Ok(told) = standing::ask(connection).await else { continue };
                if told.is_none_or(|told| told.process != of.surroundings.process) {
                    copy = copy.into_iter().chain([addr]).min();
                    continue;
                }
            }
            let member = reached().find(|member| member.swim.identity.id == id);
            aliases.extend(member.map(|member| (addr, member.swim.identity.addr)));
        }
        memory.aliases = aliases;
        let newer = || answers.iter().filter(|answer| has_newer_ca(answer, &stored));
        let newer_ca = newer().map(|answer| answer.addr).min();
        let other_managers =
            reached().filter(|member| member.swim.identity.id != of.trust.me && member.role() == Some(Role::Manager));
        // A worker always reaches the manager that it would name to a joiner, so that manager does not count.
        let is_stray = other_managers.count() <= usize::from(stored.role == Role::Worker);
        of.surroundings.newer_ca.send_replace(newer_ca.filter(|_| is_stray));
        let mut state = lock(&self.seed_state);
        (state.newer_ca, state.copy) = (newer_ca, copy);
        state.has_newer_manager = newer().any(|answer| answer.role == Role::Manager);
        Some(answers)
    }

    /// Joins again as an operator would, if the certificate has expired or a seed has a newer CA.
    async fn return_with_token(
        &self,
        of: &Membership,
        source: &TokenSource,
        answers: &[Answer],
        memory: &mut Memory,
    ) -> Result<(), Problem> {
        let stored = of.trust.stored();
        // A manager renews its own certificate.
        let is_expired = stored.role == Role::Worker && has_expired(&stored);
        let is_trusted = |answer: &Answer| stored.trusted.iter().any(|ca| ca.certificate == answer.ca);
        let useful: Vec<_> =
            answers.iter().filter(|answer| has_newer_ca(answer, &stored) || is_expired && is_trusted(answer)).collect();
        // Such a founder has never been in that cluster.
        if useful.is_empty() || self.is_lone_founder() {
            return Ok(());
        }
        let refused = |why: &str| Err(ProblemKind::Refused.problem(why));
        if of.trust.is_locked() {
            return refused(LOCKED);
        }
        let (token, founder) = read_token(source).await?;
        let Some(token) = founder.map_or(Some(token), |founder| founder.join_token(stored.role)) else {
            return refused("its founder's token has no join token for workers");
        };
        let remotes: Vec<_> =
            useful.iter().filter(|answer| ca_digest(&answer.ca) == token.ca_digest).map(|answer| answer.addr).collect();
        if remotes.is_empty() {
            return refused("its token is outdated");
        }
        if memory.refused_token != Some(token) {
            let _held = self.membership_lock.lock().await;
            let joined =
                self.ask_to_return(of, token, remotes).await.map_err(|error| join_problem(error, Vec::new()))?;
            if joined.role == Role::Worker || stored.role == Role::Manager {
                self.finish_return(of, joined).await?;
                of.surroundings.newer_ca.send_replace(None);
                lock(&self.seed_state).newer_ca = None;
                return Ok(());
            }
            memory.refused_token = Some(token);
        }
        refused("its token is for managers, and this node is a worker")
    }

    /// Returns when the group of this node is no longer alone: most seeds have been in it, it has met an older cluster, or its
    /// time is over. `None`: the protocol core has stopped.
    pub(super) async fn end_solitude(&self, of: &Membership) -> Option<()> {
        let (mut seeds, mut met) = (of.surroundings.seeds.subscribe(), BTreeSet::new());
        while let Some(since_ms) = of.surroundings.alone_since_ms(SystemTime::now()) {
            let changes = of.core.progress().changes;
            let mut up = of.core.query(Node::members).await.ok()?;
            up.retain(|member| member.status.is_up());
            let present = seeds.borrow_and_update().clone();
            met.extend(up.iter().map(|member| member.swim.identity.addr));
            met.retain(|addr| present.addresses.contains(addr));
            let others = up.iter().filter(|member| member.swim.identity.id != of.trust.me);
            let mut joined_ms = others.filter_map(|member| Some(member.meta.as_ref()?.joined_at_ms));
            if present.most_are(|addr| met.contains(addr)) || joined_ms.any(|at| at.saturating_add(OLDER_MS) < since_ms)
            {
                break;
            }
            let silent = present.addresses.iter().filter(|addr| !met.contains(*addr)).map(ToString::to_string);
            let unmet: Vec<_> = silent.chain(present.failures).collect();
            let unmet = if unmet.is_empty() { self.settings.join_remotes.clone() } else { unmet };
            lock(&self.seed_state).unmet = unmet;
            tokio::select! {
                _ = seeds.changed() => {}
                _ = timeout(SEARCH_INTERVAL, of.core.wait(|progress| progress.changes > changes)) => sleep(ALONE_PAUSE).await,
            }
        }
        of.surroundings.alone_since_ms.send_replace(None);
        lock(&self.seed_state).unmet.clear();
        if let Err(error) = self.state.write(StateDir::end_solitude).await {
            tracing::warn!(%error, "this node may report founder-alone again after its next start");
        }
        Some(())
    }
}

fn publish_seeds(of: &Membership, found: &[SocketAddr], failures: &[String], memory: &Memory) {
    let Addresses { listen, advertise, .. } = of.addresses();
    // Debian resolves a machine's own name to 127.0.1.1, where this node need not listen. In a cluster on loopback, such an address is another node.
    let is_own =
        |addr: &SocketAddr| addr.ip().is_loopback() && !advertise.ip().is_loopback() && addr.port() == listen.port();
    let advertised = |addr| *memory.aliases.get(addr).unwrap_or(if is_own(addr) { &advertise } else { addr });
    // A name may have addresses of both families, and a cluster uses one.
    let usable = found.iter().map(advertised).filter(|addr| addr.is_ipv4() == advertise.is_ipv4());
    let addresses = Vec::from_iter(usable.collect::<BTreeSet<_>>());
    of.surroundings.seeds.send_replace(Seeds { addresses, failures: failures.to_vec() });
}

fn has_expired(stored: &StoredCluster) -> bool {
    unix_ms(SystemTime::now()) >= stored.certificate_expires_at_ms
}

/// During a change of the CA, this node trusts the new CA already.
fn has_newer_ca(answer: &Answer, stored: &StoredCluster) -> bool {
    stored.trusted.iter().all(|ca| answer.has_newer_ca(stored.cluster_id, &ca.certificate))
}
