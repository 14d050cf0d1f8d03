//! What other tasks send to the protocol task ([`Input`]), and what they can wait for ([`CoreProgress`]).

use std::net::SocketAddr;

use gossipd_core::driver::{Driver, Requesters, StoreError};
use gossipd_core::node::{Command, Node, Now, Peer, RpcError, RpcId, SpecChange, SpecChangeError};
use gossipd_core::wire::DecodeError;
use gossipd_core::wire::certificate::Credential;
use gossipd_core::wire::endpoint_delta::VersionRef;
use gossipd_core::wire::signed_spec::{SignedSpec, SpecVersion};
use tokio::sync::oneshot;

use crate::agent::net::udp::Udp;

/// Requesters wait on channels.
pub(in crate::agent) struct Channels;

impl Requesters for Channels {
    type Peer = oneshot::Sender<Result<Vec<u8>, DecodeError>>;
    type Writer = oneshot::Sender<Result<Option<VersionRef>, StoreError>>;
    type Operator = oneshot::Sender<Result<Vec<SignedSpec>, StoreError>>;
}

/// Something to do with the driver.
pub(super) type Work = Box<dyn FnOnce(&mut Driver<Channels>, Now) + Send>;

/// A message to the task.
pub(super) enum Input {
    Query(Box<dyn FnOnce(&Node) + Send>),
    Drive(Work),
    Request {
        peer: Peer,
        body: Vec<u8>,
        reply: oneshot::Sender<Result<Vec<u8>, DecodeError>>,
    },
    Reply {
        id: RpcId,
        outcome: Result<(Peer, Vec<u8>), RpcError>,
    },
    Command(Command),
    ChangeSpecs {
        changes: Vec<SpecChange>,
        reply: oneshot::Sender<Result<SpecReceipt, SpecChangeError>>,
    },
    StoreSpecs {
        specs: Vec<SignedSpec>,
        reply: oneshot::Sender<Result<Vec<SignedSpec>, StoreError>>,
    },
    Sign {
        credential: Credential,
        changes: Vec<SpecChange>,
        reply: oneshot::Sender<Result<Vec<SignedSpec>, SpecChangeError>>,
    },
    AwaitAcks {
        target: AckTarget,
        reply: oneshot::Sender<Option<u32>>,
    },
    EndAckWait(u32),
    Rebind(Udp),
}

/// What members are asked to acknowledge.
#[derive(Debug, Clone)]
pub(crate) enum AckTarget {
    /// Spec entries.
    Specs(Vec<SpecVersion>),
    /// A version of a node's endpoints or attachments.
    Table(VersionRef),
}

/// Resolves to the signed entries once they are stored.
pub(super) type SpecReceipt = oneshot::Receiver<Result<Vec<SignedSpec>, StoreError>>;

/// Counters and flags that other tasks wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CoreProgress {
    /// A full-state sync has succeeded.
    pub has_synced: bool,
    /// The lists are complete: `joined` in the API.
    pub is_complete: bool,
    /// This node is in a new group that waits for its seeds, so a sync does not complete its lists.
    pub is_forming: bool,
    /// Members list this node as down, and it cannot return yet.
    pub is_held_down: bool,
    /// The node has announced that it leaves or restarts; `true` if another member acknowledged it.
    pub left: Option<bool>,
    /// How often a member's status or identity has changed.
    pub changes: u64,
    /// How often a spec entry has changed.
    pub specs: u64,
    /// How often an acknowledgement wait, a reachability test or the wait for the tables of a network has ended.
    pub confirmations: u64,
    /// How often a lease has lost its last endpoint to another write.
    pub superseded_leases: u64,
    /// The last report that another machine has this node's identity.
    pub conflict: Option<IdentityConflict>,
}

/// Another machine runs with a copy of this node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IdentityConflict {
    /// Its address, if it differs.
    pub addr: Option<SocketAddr>,
    /// Whether this machine started later, and takes no part in the cluster.
    pub yields: bool,
    /// When it was reported, in milliseconds since the Unix epoch. While it goes on, that happens every five minutes.
    pub at_ms: u64,
}
