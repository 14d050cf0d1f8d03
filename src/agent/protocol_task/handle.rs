//! [`CoreHandle`]: the handle through which other tasks use the protocol task.

use std::time::Duration;

use gossipd_core::driver::{Driver, LeaseId, Terms};
use gossipd_core::node::{Command, Node, Now, Peer, SpecChange, Write};
use gossipd_core::wire::DecodeError;
use gossipd_core::wire::certificate::Credential;
use gossipd_core::wire::endpoint_delta::VersionRef;
use gossipd_core::wire::signed_spec::SignedSpec;
use tokio::sync::{mpsc, oneshot, watch};

use super::callers::Callers;
use super::clock::Clock;
use super::errors::{SpecError, Stopped, WriteRefused};
use super::messages::{AckTarget, Channels, CoreProgress, Input, SpecReceipt};
use super::rpc_client::Untrusted;
use crate::agent::directory::SharedDirectory;
use crate::agent::net::udp::Udp;
use crate::agent::symptoms::SharedSymptoms;

/// Handle to the protocol task. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CoreHandle {
    /// The clock that drives the node.
    pub clock: Clock,
    /// In a [query](Self::query), it has the state of the node.
    pub(in crate::agent) directory: SharedDirectory,
    /// In a query, they have the state of the node, too.
    pub(in crate::agent) symptoms: SharedSymptoms,
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) progress: watch::Receiver<CoreProgress>,
    /// Changes with each removal and each change of a role.
    pub rights: watch::Receiver<()>,
    /// Addresses whose nodes and this one refuse each other's certificates.
    pub untrusted: Untrusted,
    /// The users who have asked for the last spec entries.
    pub callers: Callers,
}

impl CoreHandle {
    /// Reads something from the node.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (sender, receiver) = oneshot::channel();
        let query = Input::Query(Box::new(move |node| {
            // The requester may have gone.
            let _ = sender.send(read(node));
        }));
        self.inputs.send(query).await.map_err(|_| Stopped)?;
        receiver.await.map_err(|_| Stopped)
    }

    /// Does something with the driver.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(in crate::agent) async fn drive<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver<Channels>, Now) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (sender, receiver) = oneshot::channel();
        // The requester may have gone.
        let input = Input::Drive(Box::new(move |driver, now| drop(sender.send(work(driver, now)))));
        self.inputs.send(input).await.map_err(|_| Stopped)?;
        receiver.await.map_err(|_| Stopped)
    }

    /// Lets the node answer a member's RPC.
    ///
    /// # Errors
    /// [`Stopped`], or inside: what is wrong with the request.
    pub(crate) async fn request(&self, peer: Peer, body: Vec<u8>) -> Result<Result<Vec<u8>, DecodeError>, Stopped> {
        let (reply, receiver) = oneshot::channel();
        self.inputs.send(Input::Request { peer, body, reply }).await.map_err(|_| Stopped)?;
        receiver.await.map_err(|_| Stopped)
    }

    /// Gives the node a command.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn command(&self, command: Command) -> Result<(), Stopped> {
        self.inputs.send(Input::Command(command)).await.map_err(|_| Stopped)
    }

    /// Changes spec entries: signs them, stores them, puts them in force here, and then broadcasts them.
    ///
    /// # Errors
    /// [`SpecError`]. Except for [`SpecError::Superseded`], no entry was changed.
    pub(crate) async fn change_specs(&self, changes: Vec<SpecChange>) -> Result<Vec<SignedSpec>, SpecError> {
        let (reply, receiver) = oneshot::channel();
        self.inputs.send(Input::ChangeSpecs { changes, reply }).await.map_err(|_| Stopped)?;
        self.stored(receiver.await.map_err(|_| Stopped)??).await
    }

    /// The same for entries that this node has signed already.
    ///
    /// # Errors
    /// [`SpecError`].
    pub(crate) async fn store_specs(&self, specs: Vec<SignedSpec>) -> Result<Vec<SignedSpec>, SpecError> {
        let (reply, receipt) = oneshot::channel();
        self.inputs.send(Input::StoreSpecs { specs, reply }).await.map_err(|_| Stopped)?;
        self.stored(receipt).await
    }

    async fn stored(&self, receipt: SpecReceipt) -> Result<Vec<SignedSpec>, SpecError> {
        let made = receipt.await.map_err(|_| Stopped)??;
        self.callers.note(&made);
        self.check_in_force(&made).await?;
        Ok(made)
    }

    /// Checks that no other entry has superseded these.
    ///
    /// # Errors
    /// [`SpecError::Superseded`], [`SpecError::Stopped`].
    pub(crate) async fn check_in_force(&self, made: &[SignedSpec]) -> Result<(), SpecError> {
        let made = made.to_vec();
        self.query(move |node| node.first_superseded(&made)).await?.map_or(Ok(()), |superseded| Err(superseded.into()))
    }

    /// Signs spec entries with a certificate that is not in force yet. They are neither stored nor broadcast.
    ///
    /// # Errors
    /// [`SpecError`].
    pub(crate) async fn sign(
        &self,
        credential: Credential,
        changes: Vec<SpecChange>,
    ) -> Result<Vec<SignedSpec>, SpecError> {
        let (reply, receiver) = oneshot::channel();
        self.inputs.send(Input::Sign { credential, changes, reply }).await.map_err(|_| Stopped)?;
        Ok(receiver.await.map_err(|_| Stopped)??)
    }

    /// Writes this node's own endpoints or attachments: stores them, puts them in force here, and then broadcasts them.
    /// That ends their leases. Returns the new version; `None` if the write changed nothing.
    ///
    /// # Errors
    /// [`WriteRefused`]; nothing was written.
    pub(crate) async fn write(&self, write: Write) -> Result<Option<VersionRef>, WriteRefused> {
        self.write_with(Terms::Plain, |_| write).await
    }

    /// The same for a write that depends on [the own endpoints](Node::drafted). No other write, and no result of a check, gets between
    /// `make` and its write.
    ///
    /// # Errors
    /// [`WriteRefused`]; nothing was written.
    pub(crate) async fn write_with(
        &self,
        terms: Terms,
        make: impl FnOnce(&Node) -> Write + Send + 'static,
    ) -> Result<Option<VersionRef>, WriteRefused> {
        let (writer, receipt) = oneshot::channel();
        self.drive(move |driver, now| driver.write(now, make(driver.node()), terms, writer)).await??;
        Ok(receipt.await.map_err(|_| Stopped)??)
    }

    /// The same for writes in several networks, which keep all leases. They go to the disk together.
    ///
    /// # Errors
    /// [`WriteRefused`] for the first write that fails. The later ones were not made.
    pub(crate) async fn write_all<T: Send + 'static>(
        &self,
        make: impl FnOnce(&Node) -> (Vec<Write>, T) + Send + 'static,
    ) -> Result<T, WriteRefused> {
        let work = move |driver: &mut Driver<Channels>, now| {
            let (writes, made) = make(driver.node());
            let begin = |write| {
                let (writer, receipt) = oneshot::channel();
                driver.write(now, write, Terms::Unchanged, writer).map(|()| receipt)
            };
            writes.into_iter().map(begin).collect::<Result<Vec<_>, _>>().map(|receipts| (receipts, made))
        };
        let (receipts, made) = self.drive(work).await??;
        for receipt in receipts {
            receipt.await.map_err(|_| Stopped)??;
        }
        Ok(made)
    }

    /// The id for a lease that a write is going to take.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn new_lease(&self) -> Result<LeaseId, Stopped> {
        self.drive(|driver, _| driver.new_lease()).await
    }

    /// Waits until other writes have taken all endpoints of a lease.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn superseded(&self, lease: LeaseId) -> Result<(), Stopped> {
        loop {
            let before = self.progress().superseded_leases;
            if !self.drive(move |driver, _| driver.holds(lease)).await? {
                return Ok(());
            }
            self.wait(|progress| progress.superseded_leases != before).await?;
        }
    }

    /// Removes the endpoints of a lease after `grace`, unless another lease takes them over.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn release(&self, lease: LeaseId, grace: Duration) -> Result<(), Stopped> {
        self.drive(move |driver, now| driver.release(now, lease, grace)).await
    }

    /// Replaces the UDP socket. Datagrams that wait in the old one are lost.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn rebind(&self, udp: Udp) -> Result<(), Stopped> {
        self.inputs.send(Input::Rebind(udp)).await.map_err(|_| Stopped)
    }

    /// Declares the lists complete.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn complete(&self, reason: &str) -> Result<(), Stopped> {
        tracing::info!(reason, "this node no longer waits for its seeds");
        self.drive(|driver, _| driver.set_joined()).await
    }

    /// From now on, the lists are complete as those of any member.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn stop_waiting_for_seeds(&self) -> Result<(), Stopped> {
        self.drive(|driver, _| driver.stop_waiting_for_seeds()).await
    }

    /// The current progress.
    pub(crate) fn progress(&self) -> CoreProgress {
        *self.progress.borrow()
    }

    /// Waits until `done` accepts the progress.
    ///
    /// # Errors
    /// [`Stopped`].
    pub(crate) async fn wait(&self, done: impl FnMut(&CoreProgress) -> bool) -> Result<CoreProgress, Stopped> {
        let mut progress = self.progress.clone();
        let reached = progress.wait_for(done).await.map_err(|_| Stopped)?;
        Ok(*reached)
    }

    /// Asks the members for acknowledgements of `target`; returns the number of the wait, `None` if too many wait.
    pub(super) async fn begin_ack_wait(&self, target: AckTarget) -> Result<Option<u32>, Stopped> {
        let (reply, receiver) = oneshot::channel();
        self.inputs.send(Input::AwaitAcks { target, reply }).await.map_err(|_| Stopped)?;
        receiver.await.map_err(|_| Stopped)
    }
}
