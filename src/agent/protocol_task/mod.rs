//! The task that owns the [`Node`]: it feeds inputs to the protocol core and carries out the effects.
//!
//! Other tasks use it through a bounded channel ([`CoreHandle`]). Each turn does, in this order:
//! 1. stop, if requested;
//! 2. receive up to [`DATAGRAMS_PER_TURN`] datagrams, then ICMP refusals: news that has arrived counts before timeouts
//!    do;
//! 3. take up to [`INPUTS_PER_TURN`] inputs from other tasks;
//! 4. fire due timers, unless more datagrams wait ([`TimerDeferral`]);
//! 5. carry out effects.
//!
//! Steps 2 and 4 pause while a new generation waits for the disk ([`generation`]).
//!
//! Datagrams may be lost (and are counted); inputs and timers never are. The task may be dropped at any await: state
//! that must survive is on the disk before it is used.

pub(super) mod acks;
pub(super) mod callers;
pub(super) mod clock;
pub(super) mod errors;
mod events;
mod generation;
pub(super) mod handle;
mod isolation;
pub(super) mod messages;
pub(super) mod rpc_client;
pub(super) mod write_behind;

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use gossipd_core::node::{Command, Effect, Node, Now, RpcError, RpcId, Write};
use gossipd_core::record::ClusterId;
use gossipd_core::record::spec::SpecEntry;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep_until;

use self::clock::Clock;
use self::errors::WriteRefused;
use self::generation::{GenerationGate, Outgoing};
use self::handle::CoreHandle;
use self::isolation::Isolation;
use self::messages::{AckTarget, CoreProgress, Input, WriteReceipt};
use self::rpc_client::{RpcClient, Untrusted};
use self::write_behind::{Finished, PendingSpecs, PendingWrite, StoreError, WriteBehind, WriteOutcome};
use super::directory::{Directory, SharedDirectory};
use super::event_log::EventLog;
use super::metrics;
use super::net::tls::Configs;
use super::net::udp::Udp;
use super::storage::database::InSlot;
use super::storage::shared::SharedState;
use super::storage::state_dir::StateDir;

/// Inputs that may wait: a few for each connection that may be open.
const INPUTS_MAX: usize = 1_024;
/// Datagrams received before timers get their turn.
const DATAGRAMS_PER_TURN: usize = 128;
/// Turns in a row in which waiting datagrams defer timers. With [`DATAGRAMS_PER_TURN`] each, this is about the content
/// of a receive buffer of the system's usual size. So a node that was stopped for seconds reads all of it before a
/// probe times out, and a flood cannot defer timers for ever.
const TURNS_DEFERRED_MAX: u32 = 4;
/// ICMP refusals read before timers get their turn.
const REFUSALS_PER_TURN: usize = 64;
/// Inputs taken before timers get their turn.
const INPUTS_PER_TURN: usize = 64;

/// What the task needs beside the [`Node`].
pub(super) struct TaskEnv {
    /// The cluster.
    pub cluster: ClusterId,
    /// Both clocks.
    pub clock: Clock,
    /// The socket for gossip.
    pub udp: Udp,
    /// TLS configurations with this node's current certificate.
    pub tls: watch::Receiver<Arc<Configs>>,
    /// The state directory.
    pub state: SharedState,
    /// Receives every visible change.
    pub event_log: Arc<EventLog>,
    /// Receives the spec entry that removes this node from the cluster.
    pub removed: mpsc::Sender<Arc<SpecEntry>>,
}

/// Starts the task with the progress `first`. It ends when `stop` becomes true or its sender is dropped.
pub(super) fn spawn(
    node: Node,
    env: TaskEnv,
    first: CoreProgress,
    stop: watch::Receiver<bool>,
) -> (CoreHandle, tokio::task::JoinHandle<()>) {
    let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
    let (progress_sender, progress) = watch::channel(first);
    env.event_log.change_view(|view| view.joined = first.is_complete);
    let clock = env.clock;
    let untrusted = Untrusted::default();
    let task = Task::new(node, env, receiver, inputs.downgrade(), progress_sender, untrusted.clone());
    let directory = Arc::clone(&task.directory);
    let handle = tokio::spawn(task.run(stop));
    (CoreHandle { clock, directory, inputs, progress, untrusted, callers: callers::Callers::default() }, handle)
}

/// Defers due timers while datagrams wait: an answer that a timer waits for may be among them.
#[derive(Debug, Default)]
struct TimerDeferral {
    turns: u32,
}

impl TimerDeferral {
    /// Whether due timers may fire in this turn.
    fn allows(&mut self, datagrams_wait: bool) -> bool {
        let may_fire = !datagrams_wait || self.turns >= TURNS_DEFERRED_MAX;
        self.turns = if may_fire { 0 } else { self.turns + 1 };
        may_fire
    }
}

struct Task {
    node: Node,
    clock: Clock,
    udp: Udp,
    rpc_client: Arc<RpcClient>,
    state: SharedState,
    event_log: Arc<EventLog>,
    directory: SharedDirectory,
    inputs: mpsc::Receiver<Input>,
    /// For replies to RPCs. Weak, so that the channel closes when the last [`CoreHandle`] is dropped.
    sender: mpsc::WeakSender<Input>,
    progress: watch::Sender<CoreProgress>,
    timer_deferral: TimerDeferral,
    isolation: Isolation,
    write_behind: WriteBehind,
    removed: mpsc::Sender<Arc<SpecEntry>>,
    gate: GenerationGate,
    is_boot_noted: bool,
    /// RPCs that could not be started.
    unsent_rpcs: VecDeque<RpcId>,
}

impl Task {
    fn new(
        node: Node,
        env: TaskEnv,
        inputs: mpsc::Receiver<Input>,
        sender: mpsc::WeakSender<Input>,
        progress: watch::Sender<CoreProgress>,
        untrusted: Untrusted,
    ) -> Self {
        let TaskEnv { cluster, clock, udp, tls, state, event_log, removed } = env;
        let database = state.read().database();
        Self {
            rpc_client: Arc::new(RpcClient::new(cluster, node.identity().id, tls, untrusted)),
            directory: Arc::new(Mutex::new(Directory::of(&node))),
            write_behind: WriteBehind::new(database),
            timer_deferral: TimerDeferral::default(),
            isolation: Isolation::default(),
            gate: GenerationGate::new(state.clone()),
            is_boot_noted: false,
            unsent_rpcs: VecDeque::new(),
            node,
            clock,
            udp,
            state,
            event_log,
            inputs,
            sender,
            progress,
            removed,
        }
    }

    /// Puts the attachment to the network `host` in force before the first input, so that programs can write endpoints at once.
    async fn finish_start(&mut self) {
        self.flush();
        if self.write_behind.is_writing() {
            let outcome = self.write_behind.written().await;
            self.stored(outcome);
        }
        self.flush();
    }

    /// Stores the boot of the machine, once the disk has what the start has withdrawn. Until then, each start withdraws it again.
    fn note_boot(&mut self) {
        if self.is_boot_noted || self.node.unstored_deltas().next().is_some() {
            return;
        }
        self.is_boot_noted = true;
        let state = self.state.clone();
        tokio::spawn(async move {
            if let Err(error) = state.write(StateDir::note_boot).await {
                tracing::warn!(%error, "the next start of gossipd will check the endpoints as after a boot");
            }
        });
    }

    async fn run(mut self, mut stop: watch::Receiver<bool>) {
        self.finish_start().await;
        // One byte more than the maximum: a datagram that fills the buffer was too long.
        let mut buffer = vec![0_u8; gossipd_core::node::DATAGRAM_BYTES_CEILING + 1];
        loop {
            let is_paused = self.gate.is_closed();
            let due = if is_paused {
                self.gate.overdue_at()
            } else {
                self.node.next_timeout().map(|at| self.clock.instant(at))
            };
            let due = due.into_iter().chain(self.write_behind.due()).min();
            let first = tokio::select! {
                biased;
                () = stopped(&mut stop) => return self.write_behind.close().await,
                held = self.gate.opened() => {
                    for message in held {
                        self.send(message);
                    }
                    None
                }
                () = self.udp.ready(), if !is_paused => None,
                input = self.inputs.recv() => match input {
                    Some(input) => Some(input),
                    None => return self.write_behind.close().await,
                },
                outcome = self.write_behind.written() => {
                    self.stored(outcome);
                    None
                }
                () = wait_until(due) => None,
            };
            let begun = Instant::now();
            let mut datagrams_wait = false;
            if !self.gate.is_closed() {
                datagrams_wait = self.receive(&mut buffer);
                self.read_refusals();
            }
            if let Some(input) = first {
                self.handle_input(input);
            }
            for _ in 0..INPUTS_PER_TURN {
                match self.inputs.try_recv() {
                    Ok(input) => self.handle_input(input),
                    Err(_) => break,
                }
            }
            let now = self.clock.now();
            let is_due = self.node.next_timeout().is_some_and(|due| due <= now.mono);
            if is_due && !self.gate.is_closed() && self.timer_deferral.allows(datagrams_wait) {
                self.node.handle_timeout(now);
            }
            self.flush();
            self.show_isolation();
            metrics::protocol_step(begun.elapsed());
            // All tasks share one thread. The API, TCP and signals get their turn however many datagrams wait.
            tokio::task::yield_now().await;
        }
    }

    /// Receives datagrams. Returns whether more may wait.
    fn receive(&mut self, buffer: &mut [u8]) -> bool {
        for _ in 0..DATAGRAMS_PER_TURN {
            match self.udp.try_recv_from(buffer) {
                Ok((len, _from)) => {
                    if let Some(datagram) = buffer.get_mut(..len) {
                        metrics::with_round_trips(&mut self.node, |node| {
                            node.handle_datagram(self.clock.now(), datagram)
                        });
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                // A host refused an earlier datagram; `read_refusals` finds out which one.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                // Another ICMP error for an earlier datagram; the socket stays usable.
                Err(error) => metrics::udp_error("receive", &error),
            }
        }
        true
    }

    fn read_refusals(&mut self) {
        for _ in 0..REFUSALS_PER_TURN {
            match self.udp.try_refusal() {
                Ok(Some(to)) => {
                    metrics::datagram_refused();
                    self.node.handle_icmp_refusal(self.clock.now(), to);
                }
                // Another error, such as an unreachable host.
                Ok(None) => {}
                Err(_) => return,
            }
        }
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.clock.now();
        // A requester may have gone: replies that cannot be delivered are dropped.
        match input {
            Input::Query(read) => {
                // The directory follows the events.
                self.carry_out_effects();
                read(&self.node);
            }
            Input::Request { peer, body, reply } => {
                let answer = self.node.handle_request(now, peer, &body);
                // The answer may contain a new generation, whose effect closes the gate.
                self.flush();
                self.send(Outgoing::Answer { answer, reply });
            }
            Input::Reply { id, outcome } => {
                let outcome = outcome.as_ref().map(|(peer, body)| (*peer, body.as_slice())).map_err(|error| *error);
                self.node.handle_reply(now, id, outcome);
            }
            Input::Command(command) => self.node.handle_command(now, command),
            Input::ChangeSpecs { changes, reply } => {
                let receipt = self.node.handle_spec_changes(now, changes).map(|specs| {
                    let (reply, receipt) = oneshot::channel();
                    self.write_behind.store_own_specs(PendingSpecs { specs, reply });
                    receipt
                });
                let _ = reply.send(receipt);
            }
            Input::StoreSpecs { specs, reply } => self.write_behind.store_own_specs(PendingSpecs { specs, reply }),
            Input::Sign { credential, changes, reply } => {
                let _ = reply.send(self.node.handle_spec_changes_as(now, credential, changes));
            }
            Input::Write { write, reply } => {
                let receipt = self.write(now, write);
                let _ = reply.send(receipt);
            }
            Input::AwaitAcks { target, reply } => {
                let nonce = match target {
                    AckTarget::Specs(specs) => self.node.handle_await_spec_acks(now, specs),
                    AckTarget::Table(version) => self.node.handle_await_endpoint_acks(now, version),
                };
                if let Err(Some(nonce)) = reply.send(nonce) {
                    self.node.stop_awaiting_acks(nonce);
                }
            }
            Input::EndAckWait(nonce) => self.node.stop_awaiting_acks(nonce),
            Input::Rebind(udp) => self.udp = udp,
            Input::Complete => {
                // Readers get the changes so far before the new view.
                self.flush();
                self.complete();
            }
        }
    }

    fn write(&mut self, now: Now, write: Write) -> Result<WriteReceipt, WriteRefused> {
        if !self.write_behind.has_room() {
            return Err(StoreError::Busy.into());
        }
        let version = self.node.handle_write(now, write)?;
        let (reply, receipt) = oneshot::channel();
        self.write_behind.await_write(version, reply);
        Ok(receipt)
    }

    /// Puts entries and writes in force that are on the disk by now.
    fn stored(&mut self, outcome: WriteOutcome) {
        let Finished { own_specs, deltas, writes, specs, deltas_lost } = self.write_behind.finish(outcome);
        let now = self.clock.now();
        for (slot, spec) in specs {
            self.node.handle_command(now, Command::SpecStored { slot, spec });
        }
        for PendingSpecs { specs, reply } in own_specs {
            self.node.handle_command(now, Command::OwnSpecsStored(specs.clone()));
            let _ = reply.send(Ok(specs));
        }
        for delta in deltas {
            self.node.handle_command(now, Command::DeltaStored(delta));
        }
        for PendingWrite { after: _, version, reply } in writes {
            let _ = reply.send(Ok(version));
        }
        if deltas_lost {
            self.node.handle_command(now, Command::DeltaStoreFailed);
        }
    }

    fn flush(&mut self) {
        self.note_boot();
        if let Some(is_failing) = self.write_behind.take_news() {
            self.node.handle_command(self.clock.now(), Command::CannotStore(is_failing));
        }
        loop {
            self.carry_out_effects();
            let Some(id) = self.unsent_rpcs.pop_front() else { return self.write_behind.start_write() };
            self.node.handle_reply(self.clock.now(), id, Err(RpcError::NotSent));
        }
    }

    fn carry_out_effects(&mut self) {
        while let Some(effect) = self.node.poll_effect() {
            self.carry_out(effect);
        }
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::PersistGeneration(generation) => self.gate.close(generation, self.clock.now().unix_ms),
            Effect::Send { to, bytes } => self.send(Outgoing::Datagram { to, bytes }),
            Effect::Rpc { id, to, peer, request, timeout } => {
                self.send(Outgoing::Request { id, to, peer, request, timeout });
            }
            Effect::StoreSpec { slot, spec } => self.write_behind.store_spec(slot, InSlot::Entry(spec)),
            Effect::DeleteSpec { slot, deleted_at } => {
                self.write_behind.store_spec(slot, deleted_at.map_or(InSlot::Nothing, InSlot::Deleted));
            }
            Effect::StoreDelta { delta, history } => self.write_behind.store_delta((delta, history)),
            Effect::Event(event) => self.handle_event(event),
        }
    }

    fn send(&mut self, message: Outgoing) {
        if self.gate.is_closed() {
            // A datagram may be lost, and a requester without an answer retries.
            if let Some(Outgoing::Request { id, .. }) = self.gate.hold(message) {
                self.unsent_rpcs.push_back(id);
            }
            return;
        }
        match message {
            Outgoing::Datagram { to, bytes } => {
                if let Err(error) = self.udp.try_send_to(&bytes, to) {
                    metrics::udp_error("send", &error);
                }
            }
            Outgoing::Request { id, to, peer, request, timeout } => {
                let Some(sender) = self.sender.upgrade() else { return self.unsent_rpcs.push_back(id) };
                let client = Arc::clone(&self.rpc_client);
                tokio::spawn(async move {
                    let outcome = client.call(to, peer, &request, timeout).await;
                    // The protocol task may have stopped meanwhile.
                    let _ = sender.send(Input::Reply { id, outcome }).await;
                });
            }
            // The requester may have gone.
            Outgoing::Answer { answer, reply } => drop(reply.send(answer)),
        }
    }
}

/// Returns when `stop` becomes true or its sender is dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due.into()).await,
        None => pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_datagrams_defer_timers_for_a_limited_number_of_turns() {
        let mut deferral = TimerDeferral::default();
        let mut turns = |datagrams_wait: &[bool]| -> Vec<bool> {
            datagrams_wait.iter().map(|wait| deferral.allows(*wait)).collect()
        };
        assert_eq!(turns(&[false, false]), [true, true]);
        assert_eq!(turns(&[true, true, false]), [false, false, true]);
        // A flood.
        assert_eq!(turns(&[true; 6]), [false, false, false, false, true, false]);
    }
}
