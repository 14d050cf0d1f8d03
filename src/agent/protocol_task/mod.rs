//! The task that owns the [`Driver`] with its node: it feeds them inputs, and carries out their actions.
//!
//! Other tasks use it through a bounded channel ([`CoreHandle`]). Each turn does, in this order:
//! 1. stop, if requested;
//! 2. receive up to [`DATAGRAMS_PER_TURN`] datagrams, then ICMP refusals: news that has arrived counts before timeouts
//!    do;
//! 3. take up to [`INPUTS_PER_TURN`] inputs from other tasks;
//! 4. fire due timers, unless more datagrams wait ([`TimerDeferral`]);
//! 5. carry out actions.
//!
//! Steps 2 and 4 pause while a new generation waits for the disk ([`Driver::paused_until`]).
//!
//! Datagrams may be lost (and are counted); inputs and timers never are. The task may be dropped at any await: state
//! that must survive is on the disk before it is used.

pub(super) mod acks;
pub(super) mod callers;
pub(super) mod clock;
mod disk;
pub(super) mod errors;
mod events;
pub(super) mod handle;
pub(super) mod messages;
pub(super) mod rpc_client;

use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use gossipd_core::driver::{Action, Driver, Outgoing, Requesters};
use gossipd_core::node::RpcError;
use gossipd_core::node::Write;
use gossipd_core::record::ClusterId;
use gossipd_core::record::spec::SpecEntry;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep_until;

use self::clock::Clock;
use self::disk::{Disk, Ended};
use self::handle::CoreHandle;
use self::messages::{AckTarget, Channels, CoreProgress, Input};
use self::rpc_client::{RpcClient, Untrusted};
use super::directory::{Directory, SharedDirectory};
use super::event_log::EventLog;
use super::metrics;
use super::mutex::lock;
use super::net::kept::Revocations;
use super::net::tls::Configs;
use super::net::udp::Udp;
use super::storage::shared::SharedState;
use super::symptoms::{SharedSymptoms, Symptoms};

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

/// What the task needs beside the [`Driver`].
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
    /// Writes that come before the first reader or member is served.
    pub first_writes: Vec<Write>,
}

/// Starts the task. `is_forming`: see [`CoreProgress::is_forming`]. The task ends when `stop` becomes true or its sender is dropped.
pub(super) fn spawn(
    driver: Driver<Channels>,
    env: TaskEnv,
    is_forming: bool,
    stop: watch::Receiver<bool>,
) -> (CoreHandle, tokio::task::JoinHandle<()>) {
    let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
    let first = CoreProgress { is_complete: driver.view().is_joined, is_forming, ..CoreProgress::default() };
    let (progress_sender, progress) = watch::channel(first);
    env.event_log.change_view(|view| view.joined = first.is_complete);
    let clock = env.clock;
    let untrusted = Untrusted::default();
    let task = Task::new(driver, env, receiver, inputs.downgrade(), progress_sender, untrusted.clone());
    let directory = Arc::clone(&task.directory);
    let symptoms = Arc::clone(&task.symptoms);
    let rights = task.rights.subscribe();
    let handle = tokio::spawn(task.run(stop));
    (
        CoreHandle {
            clock,
            directory,
            symptoms,
            inputs,
            progress,
            rights,
            untrusted,
            callers: callers::Callers::default(),
        },
        handle,
    )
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
    driver: Driver<Channels>,
    clock: Clock,
    udp: Udp,
    rpc_client: Arc<RpcClient>,
    disk: Disk,
    event_log: Arc<EventLog>,
    directory: SharedDirectory,
    symptoms: SharedSymptoms,
    inputs: mpsc::Receiver<Input>,
    /// For replies to RPCs. Weak, so that the channel closes when the last [`CoreHandle`] is dropped.
    sender: mpsc::WeakSender<Input>,
    progress: watch::Sender<CoreProgress>,
    /// See [`Revocations::rights`].
    rights: watch::Sender<()>,
    timer_deferral: TimerDeferral,
    removed: mpsc::Sender<Arc<SpecEntry>>,
    first_writes: Vec<Write>,
}

impl Task {
    fn new(
        driver: Driver<Channels>,
        env: TaskEnv,
        inputs: mpsc::Receiver<Input>,
        sender: mpsc::WeakSender<Input>,
        progress: watch::Sender<CoreProgress>,
        untrusted: Untrusted,
    ) -> Self {
        let TaskEnv { cluster, clock, udp, tls, state, event_log, removed, first_writes } = env;
        let rights = watch::Sender::new(());
        let revocations = Revocations { configs: tls, rights: rights.subscribe() };
        Self {
            rpc_client: Arc::new(RpcClient::new(cluster, driver.node().identity().id, revocations, untrusted)),
            rights,
            directory: Arc::new(Mutex::new(Directory::of(driver.node()))),
            symptoms: Arc::new(Mutex::new(Symptoms::of(driver.node(), clock.now().mono, state.read().outages()))),
            disk: Disk::new(state),
            timer_deferral: TimerDeferral::default(),
            driver,
            clock,
            udp,
            event_log,
            inputs,
            sender,
            progress,
            removed,
            first_writes,
        }
    }

    /// Puts the attachment to the network `host` in force before the first input, so that programs can write endpoints at once.
    async fn finish_start(&mut self) {
        for write in std::mem::take(&mut self.first_writes) {
            if let Err(error) = self.driver.node_mut().handle_write(self.clock.now(), write) {
                tracing::warn!(%error, "an endpoint keeps its stored state");
            }
        }
        self.flush();
        self.await_batch().await;
        self.flush();
    }

    /// Waits until the disk has ended the batch that it has, if any.
    async fn await_batch(&mut self) {
        while self.disk.has_batch() {
            let ended = self.disk.ended().await;
            self.report(ended);
        }
    }

    /// Writes what still waits, before the task ends.
    async fn close(mut self) {
        self.await_batch().await;
        let Self { driver, mut disk, clock, .. } = self;
        if let Some(batch) = driver.into_last_batch(clock.now()) {
            disk.store(batch);
        }
        while disk.has_batch() {
            disk.ended().await;
        }
    }

    fn report(&mut self, ended: Ended) {
        match ended {
            Ended::Batch(outcome) => self.driver.stored(outcome),
            Ended::Generation(outcome) => self.driver.generation_stored(self.clock.now(), outcome.is_ok()),
        }
    }

    async fn run(mut self, stop: watch::Receiver<bool>) {
        self.finish_start().await;
        self.serve(stop).await;
        // On the heap: the task would have the size of this future throughout its life.
        Box::pin(self.close()).await;
    }

    async fn serve(&mut self, mut stop: watch::Receiver<bool>) {
        // One byte more than the maximum: a datagram that fills the buffer was too long.
        let mut buffer = vec![0_u8; gossipd_core::node::DATAGRAM_BYTES_CEILING + 1];
        loop {
            let is_paused = self.driver.paused_until().is_some();
            let due = self.driver.next_timeout().map(|at| self.clock.instant(at));
            let first = tokio::select! {
                biased;
                () = stopped(&mut stop) => return,
                // First, so that a flood of datagrams cannot keep a stored write out of force.
                ended = self.disk.ended() => {
                    self.report(ended);
                    self.flush();
                    None
                }
                () = self.udp.ready(), if !is_paused => None,
                input = self.inputs.recv() => match input {
                    Some(input) => Some(input),
                    None => return,
                },
                () = wait_until(due) => None,
            };
            let begun = Instant::now();
            let mut datagrams_wait = false;
            if self.driver.paused_until().is_none() {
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
            let is_due = self.driver.node_timeout().is_some_and(|due| due <= now.mono);
            if is_due && self.timer_deferral.allows(datagrams_wait) {
                self.driver.handle_timeout(now);
            }
            self.flush();
            metrics::protocol_step(begun.elapsed());
            // All tasks share one thread. The API, TCP and signals get their turn however many datagrams wait.
            tokio::task::yield_now().await;
        }
    }

    /// Receives datagrams. Returns whether more may wait.
    fn receive(&mut self, buffer: &mut [u8]) -> bool {
        for _ in 0..DATAGRAMS_PER_TURN {
            match self.udp.try_recv_from(buffer) {
                Ok((len, from)) => {
                    if let Some(datagram) = buffer.get_mut(..len) {
                        metrics::with_round_trips(self.driver.node_mut(), |node| {
                            if let Some(sender) = node.handle_datagram(self.clock.now(), datagram) {
                                lock(&self.directory).note_source(node, sender, from.ip().to_canonical());
                            }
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
                    self.driver.node_mut().handle_icmp_refusal(self.clock.now(), to);
                }
                // Another error, such as an unreachable host.
                Ok(None) => {}
                Err(_) => return,
            }
        }
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.clock.now();
        let node = self.driver.node_mut();
        // A requester may have gone: replies that cannot be delivered are dropped.
        match input {
            Input::Query(read) => {
                // The directory follows the events.
                self.flush();
                read(self.driver.node());
            }
            Input::Drive(work) => {
                // Readers get the changes so far before a new view.
                self.flush();
                work(&mut self.driver, now);
            }
            Input::Request { peer, body, reply } => {
                self.driver.handle_request(now, peer, &body, reply);
                self.flush();
            }
            Input::Reply { id, outcome } => {
                let outcome = outcome.as_ref().map(|(peer, body)| (*peer, body.as_slice())).map_err(|error| *error);
                node.handle_reply(now, id, outcome);
            }
            Input::Command(command) => node.handle_command(now, command),
            Input::ChangeSpecs { changes, reply } => {
                let receipt = node.handle_spec_changes(now, changes).map(|specs| {
                    let (operator, receipt) = oneshot::channel();
                    self.driver.store_specs(specs, operator);
                    receipt
                });
                let _ = reply.send(receipt);
            }
            Input::StoreSpecs { specs, reply } => self.driver.store_specs(specs, reply),
            Input::Sign { credential, changes, reply } => {
                let _ = reply.send(node.handle_spec_changes_as(now, credential, changes));
            }
            Input::AwaitAcks { target, reply } => {
                let nonce = match target {
                    AckTarget::Specs(specs) => node.handle_await_spec_acks(now, specs),
                    AckTarget::Table(version) => node.handle_await_endpoint_acks(now, version),
                };
                if let Err(Some(nonce)) = reply.send(nonce) {
                    node.stop_awaiting_acks(nonce);
                }
            }
            Input::EndAckWait(nonce) => node.stop_awaiting_acks(nonce),
            Input::Rebind(udp) => self.udp = udp,
        }
    }

    /// Carries out all actions of the driver.
    fn flush(&mut self) {
        let now = self.clock.now();
        // A requester may have gone.
        while let Some(action) = self.driver.poll_action(now) {
            match action {
                Action::Send(message) => self.send(message),
                Action::Store(batch) => self.disk.store(batch),
                Action::StoreGeneration(generation) => self.disk.store_generation(generation),
                Action::StoreBoot => self.disk.store_boot(),
                Action::Event(event) => self.handle_event(event),
                Action::View(view) => self.show_view(view),
                Action::Written { writer, outcome } => drop(writer.send(outcome)),
                Action::SpecsStored { operator, outcome } => drop(operator.send(outcome)),
                Action::LeaseSuperseded => self.progress.send_modify(|progress| progress.superseded_leases += 1),
                Action::Log(notice) => events::log(notice),
            }
        }
    }

    fn send(&mut self, message: Outgoing<<Channels as Requesters>::Peer>) {
        match message {
            Outgoing::Datagram { to, bytes } => {
                if let Err(error) = self.udp.try_send_to(&bytes, to) {
                    metrics::udp_error("send", &error);
                }
            }
            Outgoing::Request { id, to, peer, request, timeout } => {
                let Some(sender) = self.sender.upgrade() else {
                    return self.driver.node_mut().handle_reply(self.clock.now(), id, Err(RpcError::NotSent));
                };
                let client = Arc::clone(&self.rpc_client);
                let may_reuse = peer.is_some_and(|peer| self.driver.node().may_reuse_connection(id, peer));
                tokio::spawn(async move {
                    let outcome = client.call((to, peer), may_reuse, &request, timeout).await;
                    // The protocol task may have stopped meanwhile.
                    let _ = sender.send(Input::Reply { id, outcome }).await;
                });
            }
            // The requester may have gone.
            Outgoing::Answer { to, answer } => drop(to.send(answer)),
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
