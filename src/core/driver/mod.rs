//! The decisions of the daemon around its [`Node`], without I/O. The daemon and the simulator both run a [`Driver`].
//!
//! | module | decides |
//! |---|---|
//! | `view` | whether programs can trust the lists |
//! | `write_queue`, `generation` | the order of storing, applying and sending, with a disk that is slow, full or gone |
//! | `boot`, `leases` | the life of own endpoints |
//! | `ca_rotation` | the next step of a CA rotation. The caller has the keys, so it asks [`Rotation`] itself |
//! | [`turn`] | when a command may take endpoints out of use. The caller has one [`turn::Turn`] for each command |
//!
//! # How to drive it
//! Pass inputs to the driver, or to [`Driver::node_mut`] if the driver has no method for them. Then carry out all that
//! [`Driver::poll_action`] returns, and wait for the next input or [`Driver::next_timeout`]. While [`Driver::paused_until`] has a
//! time, leave datagrams in the socket.
//!
//! # Making a change
//! To change what waits for the disk, or what a check, a lease or a boot writes, see also `node/endpoints/draft`. The simulator checks it
//! in `sim/src/checks/answers`.
#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod actions;
mod admissions;
mod boot;
mod ca_rotation;
mod generation;
mod leases;
#[cfg(test)]
mod tests;
pub mod turn;
mod view;
mod write_queue;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use self::actions::{Action, Batch, InSlot, Notice, Outgoing, Requesters, StoreError};
pub use self::admissions::{Witness, end_of_rolls};
pub use self::boot::Boot;
pub use self::ca_rotation::{OwnCertificates, Rotation, RotationStep, phase_change, rotates_with_demotion};
use self::generation::{GenerationGate, Opened};
use self::leases::Leases;
pub use self::leases::{LeaseId, OwnEndpoint, Terms};
use self::view::Judge;
pub use self::view::{Company, View};
use self::write_queue::{Changes, PendingSpecs, PendingWrite, WriteQueue};
use crate::node::endpoints::store::WriteError;
use crate::node::{Command, Degraded, Effect, Event, Instant, Node, Now, Peer, RpcError, Start, Write};
use crate::wire::endpoint_delta::VersionRef;
use crate::wire::signed_spec::SignedSpec;

/// What a start knows of its machine, beside the [`Start`] of the node.
#[derive(Debug, Clone, Default)]
pub struct Machine {
    /// Its boot; `None`: the system does not tell boots apart.
    pub boot: Option<Boot>,
    /// The stored endpoints that have a lease, with its grace time.
    pub leases: BTreeMap<OwnEndpoint, Duration>,
    /// What it knows of other members.
    pub company: Company,
}

/// A write was refused at once. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The write breaks a limit.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The write cannot be stored.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Something to do when the effects of the node so far are carried out. So listeners learn of one change before the next is made.
enum Step<R: Requesters> {
    Command(Command),
    Send(Outgoing<R::Peer>),
    Tell(Action<R>),
    /// What this write waited for is in force.
    Confirm(PendingWrite<R>),
    /// The batch has ended.
    Stored(Result<(), String>),
}

/// See the module.
pub struct Driver<R: Requesters> {
    node: Node,
    judge: Judge,
    leases: Leases,
    queue: WriteQueue<R>,
    gate: GenerationGate<Outgoing<R::Peer>>,
    is_boot_stored: bool,
    /// Each input adds a few, and a batch one for each of its changes. The caller takes all before it waits.
    steps: VecDeque<Step<R>>,
    actions: VecDeque<Action<R>>,
}

impl<R: Requesters> Driver<R> {
    /// Starts a node. What has died with the machine is withdrawn from the first moment, even if that cannot be stored.
    pub fn start(start: Start, machine: Machine, now: Now) -> Self {
        let Machine { boot, leases, company } = machine;
        let judge = Judge::new(now.mono, company, !start.contacts.is_empty());
        let actions = RefCell::new(VecDeque::new());
        let node = Node::withdrawing(start, now, |name, endpoint| {
            let state = boot.as_ref()?.new_state(endpoint, leases.contains_key(&(name.network, name.id)))?;
            actions.borrow_mut().push_back(Action::Log(Notice::Withdrawn(name, state)));
            Some(state)
        });
        Self {
            node,
            judge,
            leases: Leases::resume(now.mono, leases),
            queue: WriteQueue::new(),
            gate: GenerationGate::new(),
            is_boot_stored: false,
            steps: VecDeque::new(),
            actions: actions.into_inner(),
        }
    }

    // ---- getters -------------------------------------------------------------------------------------------------

    /// The node.
    pub const fn node(&self) -> &Node {
        &self.node
    }

    /// The node, for datagrams, replies and commands.
    pub const fn node_mut(&mut self) -> &mut Node {
        &mut self.node
    }

    /// What the last [`Action::View`] has told.
    pub const fn view(&self) -> View {
        self.judge.shown()
    }

    /// A new generation waits for the disk, until then at most. The node must get no datagram meanwhile.
    pub fn paused_until(&self) -> Option<Instant> {
        self.gate.closed_until()
    }

    /// Whether a lease has any endpoint left.
    pub fn holds(&self, lease: LeaseId) -> bool {
        self.leases.holds(lease)
    }

    /// When [`Driver::handle_timeout`] and [`Driver::poll_action`] are due.
    pub fn next_timeout(&self) -> Option<Instant> {
        [self.node_timeout(), self.gate.due(), self.queue.due(), self.leases.due()].into_iter().flatten().min()
    }

    /// When a timer of the node is due.
    pub fn node_timeout(&self) -> Option<Instant> {
        self.node.next_timeout().filter(|_| self.paused_until().is_none())
    }

    // ---- inputs --------------------------------------------------------------------------------------------------

    /// Fires the timers of the node that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        if self.node_timeout().is_some_and(|due| due <= now.mono) {
            self.node.handle_timeout(now);
        }
    }

    /// Answers a request that `peer` has made over TLS.
    pub fn handle_request(&mut self, now: Now, peer: Peer, request: &[u8], to: R::Peer) {
        let answer = self.node.handle_request(now, peer, request);
        // The answer may contain a new generation, whose effect closes the gate.
        self.steps.push_back(Step::Send(Outgoing::Answer { to, answer }));
    }

    /// Writes into this node's own tables. [`Action::Written`] follows.
    ///
    /// # Errors
    /// [`Refusal`]; then no action follows.
    pub fn write(&mut self, now: Now, write: Write, terms: Terms, writer: R::Writer) -> Result<(), Refusal> {
        let needs_disk = !matches!(write, Write::SetHealth { .. });
        if needs_disk && !self.queue.has_room() {
            return Err(StoreError::Busy.into());
        }
        let claim = self.leases.claim_of(&write, terms);
        let version = self.node.handle_write(now, write)?;

        let is_takeover =
            version.is_none() && claim.as_ref().is_some_and(|claim| self.leases.is_stored(claim, &self.node));
        if let Some(claim) = &claim {
            self.leases.begin(claim);
        }
        let write = PendingWrite { writer, version, claim };
        let done = if needs_disk && !is_takeover { self.queue.await_write(write) } else { Some(write) };
        self.steps.extend(done.map(Step::Confirm));
        Ok(())
    }

    /// The id for a lease that a write is going to take.
    pub const fn new_lease(&mut self) -> LeaseId {
        self.leases.new_id()
    }

    /// The connection of a lease is closed. Its endpoints are removed after `grace`, unless another lease takes them over.
    pub fn release(&mut self, now: Now, lease: LeaseId, grace: Duration) {
        self.leases.release(lease, now.mono + grace);
    }

    /// Stores spec entries that this node has signed, and then puts them in force. [`Action::SpecsStored`] follows.
    pub fn store_specs(&mut self, specs: Vec<SignedSpec>, operator: R::Operator) {
        if let Some(PendingSpecs { operator, .. }) = self.queue.store_own_specs(PendingSpecs { operator, specs }) {
            self.actions.push_back(Action::SpecsStored { operator, outcome: Err(StoreError::Busy) });
        }
    }

    /// The batch of [`Action::Store`] is on the disk, or why it is not.
    pub fn stored(&mut self, outcome: Result<(), String>) {
        self.steps.push_back(Step::Stored(outcome));
    }

    /// The write of [`Action::StoreGeneration`] has ended.
    pub fn generation_stored(&mut self, now: Now, is_stored: bool) {
        self.gate.written(now.mono, is_stored);
    }

    /// The caller has a reason of its own to call the lists complete: see [`Company::waits_for_seeds`].
    pub const fn set_joined(&mut self) {
        self.judge.set_joined();
    }

    /// The seeds have not answered in time. From now on, this node is joined as any other.
    pub const fn stop_waiting_for_seeds(&mut self) {
        self.judge.stop_waiting_for_seeds();
    }

    /// The process ends. Returns what still has to be stored. The caller has reported the end of the last batch.
    pub fn into_last_batch(mut self, now: Now) -> Option<Batch> {
        while self.take_step(now) {}
        self.queue.into_last_batch()
    }

    // ---- outputs -------------------------------------------------------------------------------------------------

    /// The next thing that the caller has to do; `None` when there is nothing left.
    pub fn poll_action(&mut self, now: Now) -> Option<Action<R>> {
        loop {
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            if !self.take_step(now) && !self.follow_up(now) {
                return None;
            }
        }
    }

    /// Takes the next effect of the node, or else the next step. Returns whether there was any.
    fn take_step(&mut self, now: Now) -> bool {
        if let Some(effect) = self.node.poll_effect() {
            self.take_effect(now, effect);
            return true;
        }
        match self.steps.pop_front() {
            Some(Step::Command(command)) => self.node.handle_command(now, command),
            Some(Step::Send(message)) => self.send(now, message),
            Some(Step::Tell(action)) => self.actions.push_back(action),
            Some(Step::Confirm(write)) => self.confirm(write),
            Some(Step::Stored(Ok(()))) => self.batch_succeeded(),
            Some(Step::Stored(Err(error))) => self.batch_failed(now, &StoreError::Disk(error)),
            None => return false,
        }
        true
    }

    fn take_effect(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::PersistGeneration(generation) => self.gate.close(now, generation),
            Effect::Send { to, bytes } => self.send(now, Outgoing::Datagram { to, bytes }),
            Effect::Rpc { id, to, peer, request, timeout } => {
                self.send(now, Outgoing::Request { id, to, peer, request, timeout });
            }
            Effect::StoreSpec { slot, spec } if self.queue.keep_spec(slot, &spec) => {
                self.steps.push_front(Step::Command(Command::SpecStored { slot, spec }));
            }
            Effect::StoreSpec { slot, spec } => self.queue.store_spec(now.mono, slot, InSlot::Entry(spec)),
            Effect::DeleteSpec { slot, deleted_at, proof } => {
                let new = match (deleted_at, proof) {
                    (Some(at), Some(proof)) => InSlot::Proven(at, proof),
                    (Some(at), None) => InSlot::Deleted(at),
                    (None, _) => InSlot::Nothing,
                };
                self.queue.store_spec(now.mono, slot, new);
            }
            Effect::StoreDelta { delta, history } => self.queue.store_delta(delta, history),
            Effect::Event(Event::Health(health)) => {
                self.judge.set_hears_nobody(health.reasons.contains(&Degraded::Isolated));
                self.actions.push_back(Action::Event(Event::Health(health)));
                self.show_view(now);
            }
            Effect::Event(event) => self.actions.push_back(Action::Event(event)),
        }
    }

    fn send(&mut self, now: Now, message: Outgoing<R::Peer>) {
        if self.paused_until().is_none() {
            return self.actions.push_back(Action::Send(message));
        }
        // A datagram may be lost, and a requester without an answer retries.
        if let Some(Outgoing::Request { id, .. }) = self.gate.hold(message) {
            self.node.handle_reply(now, id, Err(RpcError::NotSent));
        }
    }

    /// Puts in force what is on the disk by now, and then tells those who wait.
    fn batch_succeeded(&mut self) {
        let Changes { specs, own_specs, deltas, leases, writes } = self.queue.succeeded();
        self.leases.rows_stored(leases.keys());
        self.leases.retry_overdue();
        for (slot, new) in specs {
            // An own entry of the same batch has overwritten it. The node stores the later of both again.
            if let (InSlot::Entry(spec), false) = (new, self.queue.has_own_spec(slot)) {
                self.steps.push_back(Step::Command(Command::SpecStored { slot, spec }));
            }
        }
        for PendingSpecs { operator, specs } in own_specs {
            self.steps.push_back(Step::Command(Command::OwnSpecsStored(specs.clone())));
            self.steps.push_back(Step::Tell(Action::SpecsStored { operator, outcome: Ok(specs) }));
        }
        for (delta, _) in deltas {
            self.steps.push_back(Step::Command(Command::DeltaStored(delta)));
        }
        self.steps.extend(writes.into_iter().map(Step::Confirm));
    }

    fn confirm(&mut self, PendingWrite { writer, version, claim }: PendingWrite<R>) {
        if let Some(claim) = claim {
            self.leases.finish(&claim);
            self.leases.grant(claim);
        }
        // A write that was overtaken has taken effect under a later version.
        let in_force = |drafted: VersionRef| {
            let version = drafted.version.max(self.node.endpoints().version(drafted.scope, drafted.owner));
            VersionRef { version, ..drafted }
        };
        self.actions.push_back(Action::Written { writer, outcome: Ok(version.map(in_force)) });
    }

    fn batch_failed(&mut self, now: Now, error: &StoreError) {
        let lost = self.queue.failed(now.mono);
        if !lost.deltas.is_empty() {
            self.node.handle_command(now, Command::DeltaStoreFailed);
        }
        for PendingSpecs { operator, .. } in lost.own_specs {
            self.actions.push_back(Action::SpecsStored { operator, outcome: Err(error.clone()) });
        }
        self.leases.retry_overdue();
        for PendingWrite { writer, claim, .. } in lost.writes {
            if let Some(claim) = claim {
                self.leases.finish(&claim);
            }
            self.actions.push_back(Action::Written { writer, outcome: Err(error.clone()) });
        }
    }

    /// Does what follows from the time and from the state so far. Returns whether there was anything.
    fn follow_up(&mut self, now: Now) -> bool {
        if let Some(is_failing) = self.queue.take_news(now.mono) {
            self.node.handle_command(now, Command::CannotStore(is_failing));
            return true;
        }
        if let Some(removed) = self.leases.end_next(now, &mut self.node) {
            self.steps.extend((removed > 0).then_some(Step::Tell(Action::Log(Notice::LeaseEnded(removed)))));
            return true;
        }
        self.actions.extend(self.leases.take_superseded().then_some(Action::LeaseSuperseded));
        if self.queue.is_idle() && !self.node.is_disk_behind() {
            self.queue.store_leases(self.leases.stale_rows());
        }

        if let Some(Opened { held, unstored }) = self.gate.open(now.mono) {
            self.actions.extend(unstored.map(|generation| Action::Log(Notice::UnstoredGeneration(generation))));
            self.actions.extend(held.into_iter().map(Action::Send));
        }

        self.actions.extend(self.gate.next_write(now.mono).map(Action::StoreGeneration));
        for PendingSpecs { operator, specs } in self.queue.take_void_specs(|signed| self.node.is_void(signed)) {
            // The caller asks the node whether they are in force.
            self.actions.push_back(Action::SpecsStored { operator, outcome: Ok(specs) });
        }
        self.actions.extend(self.queue.next_batch(now.mono, self.node.owes_acks(now)).map(Action::Store));
        if !self.is_boot_stored && !self.node.is_disk_behind() {
            self.is_boot_stored = true;
            self.actions.push_back(Action::StoreBoot);
        }

        self.judge.follow_lists(now.mono, &self.node);
        self.show_view(now);
        // Other nodes may rely on this node from now on.
        if self.view().is_joined && !self.node.is_complete() {
            self.node.set_complete(now);
            return true;
        }
        !self.actions.is_empty()
    }

    fn show_view(&mut self, now: Now) {
        self.actions.extend(self.judge.change(now, &self.node, self.gate.is_overdue()).map(Action::View));
    }
}
