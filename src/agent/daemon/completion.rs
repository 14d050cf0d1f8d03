//! Decides when the lists of this node are complete (`joined` in the API), if the first sync does not show that.
//!
//! | node | its lists are complete |
//! |---|---|
//! | a new founder | when it has the state of a member with complete lists; when most of its seeds are in its group; or after [`FORMING`] |
//! | a new member of such a group | when it has the state of a member with complete lists; or after [`FORMING`] and a sync |
//! | a node whose other members have all left or were removed | without a sync |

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
/// A node without members tries its former contacts for this time.
const CONTACTS_PATIENCE: Duration = Duration::from_secs(3);

/// The task of one membership.
pub(super) struct Completion {
    trust: Arc<Trust>,
    core: CoreHandle,
    surroundings: Arc<Surroundings>,
    /// What is left of [`FORMING`], if the group is new.
    forming: Option<Duration>,
    /// No other node has admitted this node.
    is_founder: bool,
    /// An empty member list means that the other members are gone, and not that they are unknown.
    knows_members: bool,
}

impl Completion {
    pub(super) fn new(of: &Service, forming: Option<Duration>, is_founder: bool, knows_members: bool) -> Self {
        let (trust, core, surroundings) = (Arc::clone(&of.trust), of.core.clone(), Arc::clone(&of.surroundings));
        Self { trust, core, surroundings, forming, is_founder, knows_members }
    }

    /// Runs until the lists are complete, or until `stop`.
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            _ = self.core.wait(|progress| progress.is_complete) => {}
            _ = async { self.core.complete(self.reason().await?).await } => {}
        }
    }

    /// Returns why the lists are complete, as soon as they are.
    async fn reason(&self) -> Result<&'static str, Stopped> {
        if let Some(left) = self.forming {
            match timeout(left, self.formed()).await {
                Ok(reason) => return reason,
                Err(_) if self.is_founder => return Ok("most seeds have not answered in time"),
                Err(_) => {}
            }
        }
        tokio::select! {
            synced = self.core.wait(|progress| progress.joined) => synced.map(|_| "this node has synced"),
            alone = self.only_member() => alone.map(|()| "this node is the only member"),
        }
    }

    async fn only_member(&self) -> Result<(), Stopped> {
        if !self.core.query(Node::contacts).await?.is_empty() {
            sleep(CONTACTS_PATIENCE).await;
        }
        let mut knows_members = self.knows_members;
        loop {
            let before = self.core.progress();
            let has_members = !self.core.query(Node::known_members).await?.is_empty();
            if knows_members && !has_members {
                return Ok(());
            }
            knows_members |= has_members;
            self.core.wait(|now| now.changes + now.specs > before.changes + before.specs).await?;
            sleep(PAUSE).await;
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

    /// A member of an earlier version does not tell, and counts as complete.
    async fn is_complete_at(&self, member: &Identity) -> bool {
        let Ok(connection) = standing::connect(&self.trust, member.addr).await else { return false };
        connection.peer.id == member.id
            && standing::ask(connection).await.is_ok_and(|told| told.is_none_or(|told| told.is_joined))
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
