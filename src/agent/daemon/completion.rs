//! Decides when the lists of a node in a new group are complete (`joined` in the API). For all other nodes, the driver decides.
//!
//! | node | its lists are complete |
//! |---|---|
//! | a new founder | when it has the state of a member with complete lists; when most of its seeds are in its group; or after [`FORMING`] |
//! | a new member of such a group | when it has the state of a member with complete lists; or after [`FORMING`] and a sync |

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gossipd_core::node::{Identity, Member, Node};
use gossipd_core::wire::rpc::Reply;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::agent::member_tasks::rpc_server::Service;
use crate::agent::net::tcp::Topic;
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::Trust;
use crate::agent::security::standing::{self, Surroundings};

/// How long a new group waits for its seeds.
pub(in crate::agent) const FORMING: Duration = Duration::from_secs(60);
/// Pause between two looks at the members. It doubles after each round of questions.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// So many of the oldest members are asked.
const ASKED_MAX: usize = 3;

/// The task of one membership.
pub(super) struct Completion {
    trust: Arc<Trust>,
    core: CoreHandle,
    surroundings: Arc<Surroundings>,
    /// What is left of [`FORMING`].
    left: Duration,
    /// No other node has admitted this node.
    is_founder: bool,
}

impl Completion {
    pub(super) fn new(of: &Service, left: Duration, is_founder: bool) -> Self {
        let (trust, core, surroundings) = (Arc::clone(&of.trust), of.core.clone(), Arc::clone(&of.surroundings));
        Self { trust, core, surroundings, left, is_founder }
    }

    /// Runs until the group no longer waits for its seeds, or until `stop`.
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            _ = self.decide() => {}
        }
    }

    async fn decide(&self) -> Result<(), Stopped> {
        match timeout(self.left, self.formed()).await {
            Ok(reason) => self.core.complete(reason?).await,
            Err(_) if self.is_founder => self.core.complete("most seeds have not answered in time").await,
            Err(_) => self.core.stop_waiting_for_seeds().await,
        }
    }

    async fn formed(&self) -> Result<&'static str, Stopped> {
        let (mut pause, mut round) = (PAUSE, 0_usize);
        loop {
            let mut up = self.core.query(Node::members).await?;
            up.retain(|member| member.status.is_up());
            let is_in_group = |addr: &SocketAddr| up.iter().any(|member| member.swim.identity.addr == *addr);
            let has_most_seeds = self.is_founder && self.surroundings.seeds.borrow().most_are(is_in_group);
            let oldest = oldest_others(up, &self.trust);
            if has_most_seeds && self.has_state_of_all(&oldest).await {
                return Ok("most seeds are in the group of this node");
            }
            if let Some(member) = round.checked_rem(oldest.len()).and_then(|at| oldest.get(at)) {
                if self.is_complete_at(member).await && self.has_state_of(member).await == Some(true) {
                    return Ok("this node has the state of a member that has joined");
                }
                (pause, round) = ((pause * 2).min(PAUSE_MAX), round + 1);
            }
            sleep(pause).await;
        }
    }

    async fn is_complete_at(&self, member: &Identity) -> bool {
        let Ok(connection) = standing::connect(&self.trust, member.addr).await else { return false };
        connection.peer.id == member.id
            && standing::ask(connection).await.is_ok_and(|told| told.is_some_and(|told| told.is_joined))
    }

    async fn has_state_of_all(&self, members: &[Identity]) -> bool {
        for member in members {
            if self.has_state_of(member).await != Some(true) {
                return false;
            }
        }
        true
    }

    /// Compares the digests of both nodes. `None`: the member does not answer.
    async fn has_state_of(&self, &Identity { id, addr, .. }: &Identity) -> Option<bool> {
        let connection = standing::connect(&self.trust, addr).await.ok().filter(|open| open.peer.id == id)?;
        let request = self.core.query(Node::comparison).await.ok()?;
        let reply = Reply::from_bytes(&connection.ask(Topic::Rpc, &request.to_bytes()).await.ok()?).ok()?;
        self.core.query(move |node| node.has_state_of(id, &reply)).await.ok()
    }
}

/// The other members that have been in the cluster for the longest time.
fn oldest_others(mut members: Vec<Member>, trust: &Trust) -> Vec<Identity> {
    members.sort_by_key(|member| member.meta.as_ref().map_or(u64::MAX, |meta| meta.joined_at_ms));
    members
        .iter()
        .map(|member| member.swim.identity)
        .filter(|identity| identity.id != trust.me)
        .take(ASKED_MAX)
        .collect()
}
