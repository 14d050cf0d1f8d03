//! The node that runs on a host: gossipd, or plain foca for comparison. Both have the same interface.

use std::net::SocketAddr;
use std::sync::Arc;

use gossipd::node::{
    Command, Effect, Identity, Instant, KnownMember, Member, Node, Now, Peer, RpcError, RpcId, SharedCache, Start,
    Stats,
};
use gossipd::record::network::{Endpoint, EndpointState};
use gossipd::record::spec::SpecEntry;

use super::foca_baseline::Baseline;
use crate::results::outcome::Protocol;

/// Endpoints of a service count as having a health check.
pub(super) const fn is_watched(endpoint: &Endpoint) -> bool {
    endpoint.service.is_some()
}

/// The new state of a stored endpoint at the start of its node, as the daemon decides it.
pub(super) fn withdrawn(has_booted: bool, endpoint: &Endpoint) -> Option<EndpointState> {
    (has_booted && is_watched(endpoint) && endpoint.state == EndpointState::Enabled).then_some(EndpointState::Unhealthy)
}

/// A node of either protocol.
pub(crate) enum NodeUnderTest {
    /// gossipd.
    Gossipd(Box<Node>),
    /// Plain foca.
    Foca(Box<Baseline>),
}

/// Calls the same method of either node.
macro_rules! either {
    ($node_under_test:expr, $node:ident => $call:expr) => {
        match $node_under_test {
            NodeUnderTest::Gossipd($node) => $call,
            NodeUnderTest::Foca($node) => $call,
        }
    };
}

impl NodeUnderTest {
    /// Creates a node. Plain foca needs the size of the cluster.
    pub(crate) fn new(
        protocol: Protocol,
        start: Start,
        has_booted: bool,
        cluster_size: usize,
        cache: &SharedCache,
        now: Now,
    ) -> Self {
        match protocol {
            Protocol::Gossipd => {
                let mut node = Node::withdrawing(start, now, |_, endpoint| withdrawn(has_booted, endpoint));
                node.use_cache(cache);
                Self::Gossipd(Box::new(node))
            }
            Protocol::Foca => Self::Foca(Box::new(Baseline::new(start, cluster_size, now))),
        }
    }

    /// The gossipd node, if it is one.
    pub(crate) fn gossipd(&self) -> Option<&Node> {
        match self {
            Self::Gossipd(node) => Some(node),
            Self::Foca(_) => None,
        }
    }

    /// The gossipd node, if it is one.
    pub(crate) fn gossipd_mut(&mut self) -> Option<&mut Node> {
        match self {
            Self::Gossipd(node) => Some(node),
            Self::Foca(_) => None,
        }
    }

    /// Its specs; plain foca has none.
    pub(crate) fn specs(&self) -> Vec<Arc<SpecEntry>> {
        self.gossipd().map(Node::specs).unwrap_or_default()
    }

    pub(crate) fn identity(&self) -> Identity {
        either!(self, node => node.identity())
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        either!(self, node => node.members())
    }

    pub(crate) const fn revision(&self) -> u64 {
        either!(self, node => node.revision())
    }

    pub(crate) fn next_timeout_us(&self) -> Option<u64> {
        either!(self, node => node.next_timeout()).map(Instant::as_micros)
    }

    pub(crate) const fn stats(&self) -> &Stats {
        either!(self, node => node.stats())
    }

    pub(crate) fn member_list_errors(&self) -> Vec<String> {
        either!(self, node => node.member_list_errors())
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
        either!(self, node => node.handle_datagram(now, datagram));
    }

    pub(crate) fn handle_refused(&mut self, now: Now, to: SocketAddr) {
        either!(self, node => node.handle_icmp_refusal(now, to));
    }

    pub(crate) fn handle_command(&mut self, now: Now, command: Command) {
        either!(self, node => node.handle_command(now, command));
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        either!(self, node => node.handle_timeout(now));
    }

    /// The reply; none: the request is refused. Plain foca has no RPCs.
    pub(crate) fn handle_request(&mut self, now: Now, peer: Peer, request: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Gossipd(node) => node.handle_request(now, peer, request).ok(),
            Self::Foca(_) => None,
        }
    }

    pub(crate) fn handle_reply(&mut self, now: Now, id: RpcId, result: Result<(Peer, &[u8]), RpcError>) {
        if let Self::Gossipd(node) = self {
            node.handle_reply(now, id, result);
        }
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        either!(self, node => node.poll_effect())
    }
}
