//! The process around each driver: up to 128 waiting inputs, then timers, and after each input all actions in order.
//! Inputs for a slow or stopped process wait in the receive buffer of its host.

use std::net::SocketAddr;

use gossipd::driver::{Action, Outgoing};
use gossipd::node::{Event, Now, Peer, RpcError, RpcId};

use super::connections::Segment;
use super::costs::{HANDSHAKE_NS, INPUT_NS, SEND_NS};
use super::disk_messages::DiskWrite;
use super::host::{Admission, HostFault, HostId, Input};
use super::messages::Content;
use super::node_under_test::{NodeUnderTest, Waiters};
use super::promises::Awaited;
use super::rare_states::Rare;
use super::sim_event::SimEvent;
use super::{HEADER_BYTES, World};
use crate::scenario::hunt::parts::Moment;

/// Least number of inputs between two comparisons of a node's member list with foca's.
const MIRROR_INPUTS_MIN: u64 = 64;

impl World {
    pub(super) fn schedule(&mut self, at_us: u64, event: SimEvent) {
        self.events.push(at_us, event);
    }

    pub(super) fn handle(&mut self, event: SimEvent) {
        match event {
            SimEvent::Timer { host } => self.wake(host),
            SimEvent::Turn { host, process } => self.turn(host, process),
            SimEvent::Datagram { from, to, bytes, is_altered } => self.deliver(from, to, bytes, is_altered),
            SimEvent::Refused { host, process, to } => self.arrive_for(host, process, Input::Refused { to }),
            SimEvent::Segment { connection, segment, attempt, sent_us } => {
                self.receive_segment(connection, segment, attempt, sent_us);
            }
            SimEvent::Retransmit { connection, segment, attempt } => self.send_segment(connection, segment, attempt),
            SimEvent::ConnectTimeout { connection } => self.stop_connecting(connection),
            SimEvent::NotSent { connection } => self.finish_rpc(connection, Err(RpcError::NotSent)),
            SimEvent::Store { host, process, write } => self.reach_disk(host, process, *write),
            SimEvent::Input { host, process, input } => self.arrive_for(host, process, *input),
            SimEvent::RpcTimeout { connection } => self.time_out(connection),
            SimEvent::RenewCertificate { host, process } => self.renew_certificate(host, process),
            SimEvent::EndMaintenance { host, process } => {
                if self.host(host).process() == process {
                    self.kill(host);
                }
            }
        }
    }

    // ---- inputs --------------------------------------------------------------------------------------------------

    fn wake(&mut self, host: HostId) {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        if !target.take_wake_up(now_us) {
            return;
        }
        if target.is_paused() {
            self.hit(host, &[HostFault::Paused]);
        } else if target.is_busy() {
            self.hit(host, &[HostFault::Slow]);
        } else {
            self.run_timers(host);
        }
    }

    fn run_timers(&mut self, host: HostId) {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        target.reset_turn();
        let is_due = |node: &NodeUnderTest| node.next_timeout_us().is_some_and(|at_us| at_us <= now_us);
        if target.node().is_some_and(is_due) {
            self.with_node(host, |node, now| node.handle_timeout(now));
        }
        self.schedule_timer(host);
    }

    /// The present process of `host` gets an input after this time.
    pub(super) fn schedule_input(&mut self, host: HostId, after_us: u64, input: Input) {
        let process = self.host(host).process();
        self.schedule(self.now_us() + after_us, SimEvent::Input { host, process, input: Box::new(input) });
    }

    /// Delivers an input that is meant for one process only.
    pub(super) fn arrive_for(&mut self, host: HostId, process: u64, input: Input) {
        if self.host(host).process() == process && self.is_running(host) {
            self.arrive(host, input);
        }
    }

    /// Delivers an input to the process on `host`, or to its receive buffer.
    pub(super) fn arrive(&mut self, host: HostId, input: Input) {
        let now_us = self.now_us();
        match self.host_mut(host).admit(now_us, input) {
            Admission::Handle(input) => self.process(host, input),
            Admission::Wake => {
                self.hit(host, &[HostFault::Slow]);
                self.schedule_turn(host);
            }
            Admission::Wait => {}
            Admission::WaitPaused => self.hit(host, &[HostFault::Paused]),
            Admission::Drop => {
                self.counters.count_buffer_drop();
                self.reach(Rare::BufferOverflow);
                self.hit(host, &[HostFault::SmallBuffer, HostFault::Paused, HostFault::Slow]);
            }
        }
    }

    fn schedule_turn(&mut self, host: HostId) {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        let (at_us, process) = (target.begin_turn(now_us), target.process());
        self.schedule(at_us, SimEvent::Turn { host, process });
    }

    /// A busy process takes one waiting input, and looks at its timers if it is time to.
    pub(super) fn turn(&mut self, host: HostId, process: u64) {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        if !target.may_take_turn(process) {
            return;
        }
        if let Some(input) = target.next_input(now_us) {
            self.hit(host, &[HostFault::Slow]);
            self.process(host, input);
        }
        if self.host(host).is_timer_turn() {
            self.run_timers(host);
        }
        if self.host_mut(host).end_turn() {
            self.schedule_turn(host);
        } else {
            self.schedule_timer(host);
        }
    }

    fn process(&mut self, host: HostId, input: Input) {
        match input {
            Input::Datagram { from, mut bytes, is_altered } => {
                self.trace_delivery(from, host, &bytes);
                let copy = self.host(host).is_tapped().then(|| (bytes.clone(), self.drops(host)));
                if is_altered {
                    self.handle_hostile_datagram(host, bytes);
                } else {
                    self.with_node(host, |node, now| node.handle_datagram(now, &mut bytes));
                }
                // The copy of a datagram that the node could not read would be a late datagram, and no replay.
                if let Some((bytes, _)) = copy.filter(|(_, drops)| *drops == self.drops(host)) {
                    self.host_mut(host).record_datagram(&bytes);
                }
            }
            Input::Handshake { connection } => {
                self.host_mut(host).begin_step();
                self.work(host, HANDSHAKE_NS);
                self.send_segment(connection, Segment::ServerHello, 0);
            }
            Input::Request { connection } => self.answer(host, connection),
            Input::Write { writer, write } => self.handle_write(host, writer, write),
            Input::Call(call) => self.handle_call(host, call),
            Input::Deploy => self.deploy_step(host),
            Input::Wait(Awaited::Specs(specs)) => self.wait_for_acks(host, &specs),
            Input::Wait(Awaited::Table(version, written_us)) => self.wait_for_table(host, version, written_us),
            Input::Stored(confirmation) => {
                self.confirm_write(host, confirmation);
                self.with_node(host, |_, _| ());
            }
            Input::RpcResult { id, result } => self.handle_rpc_result(host, id, &result),
            Input::Refused { to } => {
                self.with_node(host, |node, now| node.handle_refused(now, to));
            }
        }
    }

    fn handle_rpc_result(&mut self, host: HostId, id: RpcId, result: &Result<(Peer, Vec<u8>), RpcError>) {
        match result {
            Ok((_, reply)) => self.trace_delivery(host, host, reply),
            Err(error) => self.note_input("RpcError", error),
        }
        self.with_node(host, |node, now| match result {
            Ok((peer, reply)) => node.handle_reply(now, id, Ok((*peer, reply))),
            Err(error) => node.handle_reply(now, id, Err(*error)),
        });
        if let Ok((_, reply)) = result {
            self.work_on_message(host, reply.len());
        }
    }

    /// How many datagrams the node on `host` has dropped.
    fn drops(&self, host: HostId) -> u64 {
        self.host(host).node().map_or(0, |node| node.stats().drops().map(|(_, count)| count).sum())
    }

    /// Delivers a datagram that no member sent in this form, and checks that it changes nothing but a drop counter.
    pub(super) fn handle_hostile_datagram(&mut self, host: HostId, mut bytes: Vec<u8>) {
        let Some(node) = self.host(host).node() else { return };
        let (members, revision, dropped) = (node.members(), node.revision(), self.drops(host));
        self.with_node(host, |node, now| node.handle_datagram(now, &mut bytes));
        let Some(node) = self.host(host).node() else { return };
        let is_unchanged = members == node.members() && revision == node.revision();
        let is_counted = self.drops(host) == dropped + 1;
        self.checks.hostile_datagram(host, is_unchanged, is_counted);
    }

    // ---- actions -------------------------------------------------------------------------------------------------

    /// Gives the node on `host` one input, carries out all actions, and schedules its next timer.
    pub(super) fn with_node<T>(&mut self, host: HostId, input: impl FnOnce(&mut NodeUnderTest, Now) -> T) -> Option<T> {
        let (now_us, deltas) = (self.now_us(), self.deltas_applied(host));
        let before = self.record_before_step(host);
        let target = self.host_mut(host);
        let now = target.now(now_us);
        let result = input(target.node_mut()?, now);
        target.begin_step();
        self.work(host, INPUT_NS);
        self.work_on_deltas(host, deltas);
        self.counters.count_input();
        self.hit(host, &[HostFault::Clock]);
        while let Some(action) = self.host_mut(host).node_mut().and_then(|node| node.poll_action(now)) {
            self.carry_out(host, action);
        }
        self.follow_own_tables(host);
        if self.host_mut(host).follow_pause() {
            self.judge_generation(host);
            if self.host(host).needs_turn() {
                self.schedule_turn(host);
            }
        }
        if let Some(before) = before {
            self.record_after_step(host, &before);
        }
        self.follow_identity(host);
        self.follow_tables(host);
        self.judge_acknowledgements(host);
        if self.host(host).has_left() {
            self.kill(host);
            return Some(result);
        }
        if self.host(host).is_removed() {
            self.obey_removal(host);
            return Some(result);
        }
        if self.counters.inputs().is_multiple_of(MIRROR_INPUTS_MIN.max(4 * self.hosts.count() as u64)) {
            self.check_mirror(host);
        }
        self.schedule_timer(host);
        Some(result)
    }

    pub(super) fn schedule_timer(&mut self, host: HostId) {
        let now_us = self.now_us();
        if let Some(due_us) = self.host_mut(host).next_wake_up(now_us) {
            self.schedule(due_us, SimEvent::Timer { host });
        }
    }

    fn carry_out(&mut self, host: HostId, action: Action<Waiters>) {
        match action {
            Action::Send(Outgoing::Datagram { to, bytes }) => self.send(host, to, bytes),
            Action::Send(Outgoing::Request { id, to, peer, request, timeout }) => {
                self.connect(host, id, to, peer, request, timeout);
            }
            Action::Send(Outgoing::Answer { to: Some(connection), answer }) => {
                self.send_answer(host, connection, answer.ok());
            }
            Action::Store(batch) => self.write_to_disk(host, DiskWrite::Batch(batch)),
            Action::StoreGeneration(generation) => self.write_to_disk(host, DiskWrite::Generation(generation)),
            Action::StoreBoot => self.write_to_disk(host, DiskWrite::Boot),
            Action::Event(event) => self.take_event(host, event),
            Action::View(view) => {
                self.log(host, || format!("tells its programs {view:?}"));
                self.judge_new_view(host, view);
                // A view may be wrong for less than a turn of the services.
                if self.host(host).services.are_played() {
                    self.judge_answers(host);
                }
            }
            Action::Written { writer, outcome } => self.write_ended(host, writer, outcome.map_err(Into::into)),
            Action::SpecsStored { operator, outcome } => _ = operator.set(self.specs_ended(host, outcome)),
            Action::Log(notice) => self.reach_by_notice(&notice),
            Action::Send(Outgoing::Answer { to: None, .. }) | Action::LeaseSuperseded => {}
        }
    }

    fn take_event(&mut self, host: HostId, event: Event) {
        self.work_on_event(host, &event);
        match event {
            Event::LeaveDone { .. } => self.host_mut(host).set_left(),
            Event::Removed(_) => self.host_mut(host).set_removed(),
            Event::Endpoints { .. } | Event::Bookkeeping { .. } => {
                self.follow_own_tables(host);
                self.note_served(host, &event);
            }
            Event::Joined { .. } => self.note_moment(host, Moment::Joined),
            // Needs the members that the wait has skipped, and `judge_event` ends the wait.
            Event::Acked { nonce } => self.note_acked(host, nonce),
            _ => {}
        }
        self.judge_event(host, &event);
        self.note_event(host, event);
    }

    fn send(&mut self, from: HostId, to: SocketAddr, mut bytes: Vec<u8>) {
        let wire_bytes = bytes.len() as u64 + HEADER_BYTES;
        self.checks.datagram(from, bytes.len());
        self.counters.count_datagram(wire_bytes);
        let now_us = self.now_us();
        let (leaves_us, is_throttled) = self.host_mut(from).send(now_us, wire_bytes);
        self.work(from, SEND_NS);
        let leaves_us = leaves_us.max(self.transmit(from, wire_bytes).unwrap_or(0));
        if is_throttled {
            self.hit(from, &[HostFault::Throttled]);
        }
        let Some(host) = self.hosts.at(to) else { return };
        let Some(queued_us) = self.cross_links([from, host], wire_bytes) else {
            return self.record_message(from, host, Content::Datagram { takes_us: None, is_news: false });
        };
        let leaves_us = leaves_us + queued_us;
        let passage = self.net.datagram(from, host, &mut bytes);
        self.record_message(from, host, Content::Datagram { takes_us: passage.delay_us, is_news: false });
        let Some(delay_us) = passage.delay_us else { return };
        if let Some(older) = passage.replayed {
            let older = SimEvent::Datagram { from, to, bytes: older, is_altered: false };
            self.schedule(leaves_us + delay_us, older);
        }
        if let Some(copy_us) = passage.copy_us {
            let copy = SimEvent::Datagram { from, to, bytes: bytes.clone(), is_altered: false };
            self.schedule(leaves_us + copy_us, copy);
        }
        let is_altered = passage.is_altered;
        self.schedule(leaves_us + delay_us, SimEvent::Datagram { from, to, bytes, is_altered });
    }

    fn deliver(&mut self, from: HostId, to: SocketAddr, bytes: Vec<u8>, is_altered: bool) {
        let Some(host) = self.hosts.at(to) else { return };
        if self.net.is_cut(from, host, true) {
            return;
        }
        if self.is_running(host) {
            self.host_mut(host).spent.received_bytes += bytes.len() as u64 + HEADER_BYTES;
            return self.arrive(host, Input::Datagram { from, bytes, is_altered });
        }
        self.hit(host, &[HostFault::Dead]);
        if !self.host(host).is_up() {
            return;
        }
        // ICMP port unreachable: the kernel of the sender reports it to the process.
        if let Some(delay_us) = self.net.segment_us(host, from) {
            let process = self.host(from).process();
            self.schedule(self.now_us() + delay_us, SimEvent::Refused { host: from, process, to });
        }
    }

    pub(super) fn trace_delivery(&mut self, from: HostId, to: HostId, bytes: &[u8]) {
        self.trace.number(self.now_us());
        self.trace.number(((from.index() as u64) << 32) | to.index() as u64);
        self.trace.digest(bytes);
        if let Some(recorder) = &mut self.recorder {
            recorder.sender = Some(from);
        }
    }
}
