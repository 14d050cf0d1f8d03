//! The node that runs on a host: gossipd, or plain foca for comparison. Both have the same interface.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use gossipd::driver::{Action, Driver, Machine, Outgoing, Requesters, StoreError};
use gossipd::node::{
    Command, Effect, Identity, Instant, KnownMember, Member, Node, Now, Peer, RpcError, RpcId, SharedCache, Start,
    Stats,
};
use gossipd::record::spec::SpecEntry;

use super::foca_baseline::Baseline;
use super::service_state::Registration;
use crate::results::outcome::Protocol;

/// Who writes endpoints.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Writer {
    /// The write load with this id.
    Load(u64),
    /// A write load whose answers are judged, and when it has sent this write.
    Program {
        load: u64,
        number: u64,
        at_us: u64,
        waits: bool,
    },
    Service(Registration),
    /// The health check of a service.
    Check,
    /// A deploy. It leases its mark.
    Deploy {
        is_mark: bool,
    },
}

/// How the world names those who wait for a node.
pub(crate) struct Waiters;

impl Requesters for Waiters {
    /// The connection; none: the request was injected, and its answer goes nowhere.
    type Peer = Option<u64>;
    type Writer = Writer;
    type Operator = Arc<OnceLock<Result<(), StoreError>>>;
}

/// A node of either protocol.
pub(crate) enum NodeUnderTest {
    /// gossipd.
    Gossipd(Box<Driver<Waiters>>),
    /// Plain foca.
    Foca(Box<Baseline>),
}

/// Calls the same method of either node.
macro_rules! either {
    ($node_under_test:expr, $access:ident, $node:ident => $call:expr) => {
        match $node_under_test {
            NodeUnderTest::Gossipd(driver) => {
                let $node = driver.$access();
                $call
            }
            NodeUnderTest::Foca($node) => $call,
        }
    };
}

impl NodeUnderTest {
    /// Creates a node. Plain foca needs the size of the cluster.
    pub(crate) fn new(
        protocol: Protocol,
        start: Start,
        machine: Machine,
        cluster_size: usize,
        cache: &SharedCache,
        now: Now,
    ) -> Self {
        match protocol {
            Protocol::Gossipd => {
                let mut driver = Driver::start(start, machine, now);
                driver.node_mut().use_cache(cache);
                Self::Gossipd(Box::new(driver))
            }
            Protocol::Foca => Self::Foca(Box::new(Baseline::new(start, cluster_size, now))),
        }
    }

    /// The driver of a gossipd node.
    pub(crate) fn driver(&self) -> Option<&Driver<Waiters>> {
        match self {
            Self::Gossipd(driver) => Some(driver),
            Self::Foca(_) => None,
        }
    }

    /// The driver of a gossipd node.
    pub(crate) fn driver_mut(&mut self) -> Option<&mut Driver<Waiters>> {
        match self {
            Self::Gossipd(driver) => Some(driver),
            Self::Foca(_) => None,
        }
    }

    /// The gossipd node, if it is one.
    pub(crate) fn gossipd(&self) -> Option<&Node> {
        self.driver().map(Driver::node)
    }

    /// The gossipd node, if it is one.
    pub(crate) fn gossipd_mut(&mut self) -> Option<&mut Node> {
        self.driver_mut().map(Driver::node_mut)
    }

    /// Its specs; plain foca has none.
    pub(crate) fn specs(&self) -> Vec<Arc<SpecEntry>> {
        self.gossipd().map(Node::specs).unwrap_or_default()
    }

    pub(crate) fn identity(&self) -> Identity {
        either!(self, node, node => node.identity())
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        either!(self, node, node => node.members())
    }

    pub(crate) const fn revision(&self) -> u64 {
        either!(self, node, node => node.revision())
    }

    pub(crate) fn next_timeout_us(&self) -> Option<u64> {
        let due = match self {
            Self::Gossipd(driver) => driver.next_timeout(),
            Self::Foca(node) => node.next_timeout(),
        };
        due.map(Instant::as_micros)
    }

    pub(crate) const fn stats(&self) -> &Stats {
        either!(self, node, node => node.stats())
    }

    pub(crate) fn member_list_errors(&self) -> Vec<String> {
        either!(self, node, node => node.member_list_errors())
    }

    /// Addresses to persist; plain foca has none.
    pub(crate) fn contacts(&self) -> Vec<SocketAddr> {
        self.gossipd().map(Node::contacts).unwrap_or_default()
    }

    /// Members to persist; plain foca has none.
    pub(crate) fn known_members(&self) -> Vec<KnownMember> {
        self.gossipd().map(Node::known_members).unwrap_or_default()
    }

    /// The lengths of its queues; plain foca has none.
    pub(crate) fn queue_depths(&self) -> Vec<(&'static str, usize)> {
        self.gossipd().map(|node| node.queue_depths().to_vec()).unwrap_or_default()
    }

    pub(crate) fn handle_datagram(&mut self, now: Now, datagram: &mut [u8]) {
        either!(self, node_mut, node => { node.handle_datagram(now, datagram); });
    }

    pub(crate) fn handle_refused(&mut self, now: Now, to: SocketAddr) {
        either!(self, node_mut, node => node.handle_icmp_refusal(now, to));
    }

    pub(crate) fn handle_command(&mut self, now: Now, command: Command) {
        either!(self, node_mut, node => node.handle_command(now, command));
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        match self {
            Self::Gossipd(driver) => driver.handle_timeout(now),
            Self::Foca(node) => node.handle_timeout(now),
        }
    }

    /// Plain foca has no RPCs.
    pub(crate) fn handle_request(&mut self, now: Now, peer: Peer, request: &[u8], connection: Option<u64>) {
        if let Self::Gossipd(driver) = self {
            driver.handle_request(now, peer, request, connection);
        }
    }

    pub(crate) fn handle_reply(&mut self, now: Now, id: RpcId, result: Result<(Peer, &[u8]), RpcError>) {
        if let Some(node) = self.gossipd_mut() {
            node.handle_reply(now, id, result);
        }
    }

    pub(crate) fn poll_action(&mut self, now: Now) -> Option<Action<Waiters>> {
        match self {
            Self::Gossipd(driver) => driver.poll_action(now),
            Self::Foca(node) => std::iter::from_fn(|| node.poll_effect()).find_map(action_of_foca),
        }
    }
}

/// Plain foca has no RPCs, and stores only its generation.
fn action_of_foca(effect: Effect) -> Option<Action<Waiters>> {
    match effect {
        Effect::PersistGeneration(generation) => Some(Action::StoreGeneration(generation)),
        Effect::Send { to, bytes } => Some(Action::Send(Outgoing::Datagram { to, bytes })),
        Effect::Event(event) => Some(Action::Event(event)),
        Effect::Rpc { .. } | Effect::StoreSpec { .. } | Effect::DeleteSpec { .. } | Effect::StoreDelta { .. } => None,
    }
}
