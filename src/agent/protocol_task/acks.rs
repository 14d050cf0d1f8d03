//! Waits until members have acknowledged that they have a spec entry or a version of a table.
//!
//! The protocol core allows few waits at a time. A wait ends with the request that needs it: a client that hangs up
//! frees its place.

use std::time::Duration;

use gossipd_core::node::Node;
use gossipd_core::record::NodeId;
use tokio::sync::mpsc::error::TrySendError;

use super::errors::{AckError, Stopped};
use super::handle::CoreHandle;
use super::messages::{AckTarget, Input};

/// The members concerned, by whether they have acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Acks {
    /// Members that have it.
    pub confirmed: Vec<NodeId>,
    /// Members that are not down and have not acknowledged.
    pub unconfirmed: Vec<NodeId>,
}

/// A wait in the protocol core; ends when dropped.
struct AckWait {
    core: CoreHandle,
    nonce: u32,
}

impl Drop for AckWait {
    fn drop(&mut self) {
        let Err(TrySendError::Full(input)) = self.core.inputs.try_send(Input::EndAckWait(self.nonce)) else {
            return;
        };
        let inputs = self.core.inputs.clone();
        // Without a runtime the daemon is ending.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                // The protocol task may have stopped.
                let _ = inputs.send(input).await;
            });
        }
    }
}

impl CoreHandle {
    /// Waits until all members concerned have acknowledged `target`, at most `timeout`. It does not wait for the disk of a member
    /// that cannot store.
    ///
    /// # Errors
    /// [`AckError`]: it is unknown which members have it.
    pub(crate) async fn wait_for_acks(&self, target: AckTarget, timeout: Duration) -> Result<Acks, AckError> {
        let nonce = self.begin_ack_wait(target).await?.ok_or(AckError::Busy)?;
        let _wait = AckWait { core: self.clone(), nonce };
        let deadline = tokio::time::Instant::now() + timeout;
        let mut progress = self.progress.clone();
        loop {
            let read = move |node: &Node| {
                let (confirmed, unconfirmed) = (node.acked_by(nonce)?, node.awaited_acks(nonce)?);
                Some((Acks { confirmed, unconfirmed }, node.has_all_possible_acks(nonce)))
            };
            let (acks, is_over) = self.query(read).await?.ok_or(AckError::Busy)?;
            // Progress changes only when all have acknowledged. At the deadline the partial result is read.
            if is_over || tokio::time::Instant::now() >= deadline {
                return Ok(acks);
            }
            if let Ok(changed) = tokio::time::timeout_at(deadline, progress.changed()).await {
                changed.map_err(|_| Stopped)?;
            }
        }
    }
}
