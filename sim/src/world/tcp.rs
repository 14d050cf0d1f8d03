//! RPCs over simulated TCP connections: connect, TLS handshake, request. Each is a round trip whose segments may be lost
//! and are retransmitted.
//!
//! The kernel of a host accepts and refuses connections; handshakes and replies need its process. Windows and slow start
//! are not modelled, but on `links` with a limit. Elsewhere, long replies take longer only in a world with `costs`.

use std::net::SocketAddr;
use std::time::Duration;

use gossipd::node::{Peer, RpcError, RpcId, micros};
use gossipd::record::NodeId;

use super::World;
use super::connections::{Connection, Segment};
use super::costs::HANDSHAKE_NS;
use super::host::{HostFault, HostId, Input};
use super::links::Crossing;
use super::sim_event::SimEvent;
use crate::scenario::hunt::parts::Moment;

/// The daemon gives up a connection that no kernel has accepted by then, whatever the time-out of its RPC.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

impl World {
    /// Starts an RPC.
    pub(super) fn connect(
        &mut self,
        client: HostId,
        id: RpcId,
        to: SocketAddr,
        peer: Option<NodeId>,
        request: Vec<u8>,
        timeout: Duration,
    ) {
        self.counters.count_rpc();
        self.count_rpc_bytes(client, request.len());
        self.note_request(client, Moment::Asking, &request);
        let deadline_us = self.now_us().saturating_add(micros(timeout));
        let client_process = self.host(client).process();
        let state = Connection {
            client,
            client_process,
            id,
            to,
            peer,
            request,
            opened_us: self.now_us(),
            deadline_us,
            server: None,
            is_established: false,
            reply: None,
            uncrossed_bytes: None,
        };
        self.connections.opened += 1;
        let connection = self.connections.opened;
        self.connections.open.insert(connection, state);
        if self.host(client).fault(HostFault::NoDescriptors).is_some() {
            self.hit(client, &[HostFault::NoDescriptors]);
            return self.schedule(self.now_us(), SimEvent::NotSent { connection });
        }
        if self.hosts.at(to).is_some_and(|server| self.net.lacks_route(client, server)) {
            return self.schedule(self.now_us(), SimEvent::ConnectTimeout { connection });
        }
        self.schedule(deadline_us, SimEvent::RpcTimeout { connection });
        if timeout > CONNECT_DEADLINE {
            self.schedule(self.now_us() + micros(CONNECT_DEADLINE), SimEvent::ConnectTimeout { connection });
        }
        self.send_segment(connection, Segment::Syn, 0);
    }

    pub(super) fn count_rpc_bytes(&mut self, host: HostId, bytes: usize) {
        self.counters.count_rpc_bytes(bytes);
        self.host_mut(host).count_rpc_bytes(bytes);
    }

    /// Sender and receiver of a segment.
    fn ends(&self, connection: u64, segment: Segment) -> Option<(HostId, HostId)> {
        let state = self.connections.open.get(&connection)?;
        let server = match state.server {
            Some((host, _)) => host,
            None => self.hosts.at(state.to)?,
        };
        Some(if segment.is_from_client() { (state.client, server) } else { (server, state.client) })
    }

    /// Sends a segment, for the first time or again.
    pub(super) fn send_segment(&mut self, connection: u64, segment: Segment, attempt: u32) {
        let Some(state) = self.connections.open.get(&connection) else { return };
        let payload = match segment {
            Segment::Request => state.request.len(),
            Segment::Reply => state.reply.as_ref().map_or(0, |(_, reply)| reply.len()),
            _ => 0,
        };
        let now_us = self.now_us();
        let Some((from, to)) = self.ends(connection, segment) else {
            // No host has this address yet.
            return self.retransmit(connection, segment, attempt, now_us);
        };
        if !self.host(from).is_up() {
            return;
        }
        let queued_us = match self.cross_links_with(connection, [from, to], segment, payload) {
            Crossing::Whole(delay_us) => delay_us,
            Crossing::Part(delay_us) => {
                let acked_us = now_us + delay_us + 2 * self.net.base_us(from, to);
                return self.schedule(acked_us, SimEvent::Retransmit { connection, segment, attempt: 0 });
            }
            Crossing::Lost => return self.retransmit(connection, segment, attempt, now_us),
        };
        let left_us = self.transmit_segment([from, to], segment, payload) + queued_us;
        match self.net.segment_us(from, to) {
            Some(delay_us) => {
                let event = SimEvent::Segment { connection, segment, attempt, sent_us: now_us };
                self.schedule(left_us + delay_us, event);
            }
            None => self.retransmit(connection, segment, attempt, now_us),
        }
    }

    /// Schedules the retransmission of a lost segment, unless the RPC times out before.
    fn retransmit(&mut self, connection: u64, segment: Segment, attempt: u32, sent_us: u64) {
        let Some(state) = self.connections.open.get(&connection) else { return };
        let at_us = sent_us + segment.retry_us(attempt);
        if at_us < state.deadline_us && segment != Segment::Reset {
            let event = SimEvent::Retransmit { connection, segment, attempt: attempt + 1 };
            self.schedule(at_us.max(self.now_us()), event);
        }
    }

    pub(super) fn receive_segment(&mut self, connection: u64, segment: Segment, attempt: u32, sent_us: u64) {
        let Some((from, to)) = self.ends(connection, segment) else { return };
        let (is_cut, is_up) = (self.net.is_cut(from, to, false), self.host(to).is_up());
        if is_cut || !is_up {
            if !is_up {
                self.hit(to, &[HostFault::Dead]);
            }
            return self.retransmit(connection, segment, attempt, sent_us);
        }
        match segment {
            Segment::Syn if self.is_running(to) => {
                let process = self.host(to).process();
                if let Some(state) = self.connections.open.get_mut(&connection) {
                    state.server.get_or_insert((to, process));
                }
                self.send_segment(connection, Segment::SynAck, 0);
            }
            Segment::Syn => {
                self.hit(to, &[HostFault::Dead]);
                self.send_segment(connection, Segment::Reset, 0);
            }
            Segment::Reset => self.finish_rpc(connection, Err(RpcError::Refused)),
            Segment::SynAck => {
                self.connections.open.entry(connection).and_modify(|state| state.is_established = true);
                self.send_segment(connection, Segment::ClientHello, 0);
            }
            Segment::ClientHello => self.arrive_at_server(to, connection, Input::Handshake { connection }),
            Segment::ServerHello => {
                self.host_mut(to).begin_step();
                self.work(to, HANDSHAKE_NS);
                self.verify_server(connection, [to, from]);
            }
            Segment::Request => self.arrive_at_server(to, connection, Input::Request { connection }),
            Segment::Reply => {
                let reply = self.connections.open.get_mut(&connection).and_then(|state| state.reply.take());
                self.finish_rpc(connection, reply.ok_or(RpcError::Broken));
            }
        }
    }

    /// Delivers an input to the process that accepted the connection.
    fn arrive_at_server(&mut self, host: HostId, connection: u64, input: Input) {
        let process = self.connections.open.get(&connection).and_then(|state| state.server).map(|(_, process)| process);
        if process == Some(self.host(host).process()) && self.is_running(host) {
            self.arrive(host, input);
        } else {
            self.finish_rpc(connection, Err(RpcError::Broken));
        }
    }

    fn verify_server(&mut self, connection: u64, [client, server]: [HostId; 2]) {
        if !self.trust_each_other(client, server) {
            return self.finish_rpc(connection, Err(RpcError::Untrusted));
        }
        let expected = self.connections.open.get(&connection).and_then(|state| state.peer);
        if expected.is_some_and(|peer| peer != self.node_id(server)) {
            return self.finish_rpc(connection, Err(RpcError::WrongPeer));
        }
        self.send_segment(connection, Segment::Request, 0);
    }

    /// The node on `host` handles a request.
    pub(super) fn answer(&mut self, host: HostId, connection: u64) {
        let Some(state) = self.connections.open.get_mut(&connection) else { return };
        let (client, request) = (state.client, state.request.clone());
        self.trace_delivery(client, host, &request);
        let peer = self.host(client).peer();
        self.with_node(host, |node, now| node.handle_request(now, peer, &request, Some(connection)));
        self.note_request(host, Moment::Answering, &request);
    }

    /// The node on `host` has answered the request on a connection; none: it has refused the request.
    pub(super) fn send_answer(&mut self, host: HostId, connection: u64, answer: Option<Vec<u8>>) {
        let Some(bytes) = answer else { return self.finish_rpc(connection, Err(RpcError::Broken)) };
        self.count_rpc_bytes(host, bytes.len());
        let server = self.host(host).peer();
        let Some(state) = self.connections.open.get_mut(&connection) else { return };
        let work_bytes = std::mem::take(&mut state.request).len() + bytes.len();
        state.reply = Some((server, bytes));
        self.work_on_message(host, work_bytes);
        self.send_segment(connection, Segment::Reply, 0);
    }

    pub(super) fn time_out(&mut self, connection: u64) {
        let Some(state) = self.connections.open.get(&connection) else { return };
        let error = if state.is_established { RpcError::Unresponsive } else { RpcError::Unreachable };
        self.finish_rpc(connection, Err(error));
    }

    pub(super) fn stop_connecting(&mut self, connection: u64) {
        if self.connections.open.get(&connection).is_some_and(|state| !state.is_established) {
            self.finish_rpc(connection, Err(RpcError::Unreachable));
        }
    }

    pub(super) fn finish_rpc(&mut self, connection: u64, result: Result<(Peer, Vec<u8>), RpcError>) {
        let Some(state) = self.connections.open.remove(&connection) else { return };
        if result.is_err() {
            self.counters.count_rpc_failure();
        }
        self.arrive_for(state.client, state.client_process, Input::RpcResult { id: state.id, result });
    }

    /// Ends the connections of a process that has ended. The kernel of its host resets those that it served, unless the
    /// host went down too.
    pub(super) fn reset_connections(&mut self, host: HostId, is_host_down: bool) {
        self.connections.open.retain(|_, state| state.client != host);
        if is_host_down {
            return;
        }
        let is_server = |state: &Connection| state.server.is_some_and(|(server, _)| server == host);
        let served = self.connections.open.iter().filter(|(_, state)| is_server(state));
        let served: Vec<_> = served.map(|(connection, state)| (*connection, state.client)).collect();
        for (connection, client) in served {
            if !self.net.is_cut(host, client, false) {
                self.finish_rpc(connection, Err(RpcError::Broken));
            }
        }
    }
}
