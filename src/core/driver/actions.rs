//! What a [`Driver`](super::Driver) asks its caller to do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::leases::OwnEndpoint;
use super::view::View;
use crate::node::{Event, RpcId};
use crate::record::network::{EndpointName, EndpointState};
use crate::record::spec::Hlc;
use crate::record::{NodeId, Version};
use crate::wire::DecodeError;
use crate::wire::endpoint_delta::{Delta, VersionRef};
use crate::wire::signed_spec::SignedSpec;

/// How the caller names those who wait for a result: channels in the daemon, numbers in the simulator.
pub trait Requesters {
    /// Another node that has made a request.
    type Peer;
    /// A local program that writes endpoints.
    type Writer;
    /// An operator who changes spec entries.
    type Operator;
}

/// A message to another node. It may contain this node's generation.
#[derive(Debug)]
pub enum Outgoing<Peer> {
    /// A datagram.
    Datagram {
        /// The destination.
        to: SocketAddr,
        /// The encrypted datagram.
        bytes: Vec<u8>,
    },
    /// A request over TLS, as in [`Effect::Rpc`](crate::node::Effect::Rpc).
    Request {
        /// Identifies the reply.
        id: RpcId,
        /// The destination.
        to: SocketAddr,
        /// The node that has to answer; `None`: any node of this cluster.
        peer: Option<NodeId>,
        /// The encoded request.
        request: Vec<u8>,
        /// Time-out of the whole RPC.
        timeout: Duration,
    },
    /// The answer to the request of another node.
    Answer {
        /// That node.
        to: Peer,
        /// The encoded reply, or what is wrong with the request.
        answer: Result<Vec<u8>, DecodeError>,
    },
}

/// One thing to do. Actions have to be carried out in order.
pub enum Action<R: Requesters> {
    /// Send a message.
    Send(Outgoing<R::Peer>),
    /// Store all of this in one transaction, then call [`Driver::stored`](super::Driver::stored). No other batch comes before that.
    Store(Batch),
    /// Store this generation, then call [`Driver::generation_stored`](super::Driver::generation_stored).
    StoreGeneration(u64),
    /// Store that the endpoints on the disk are of this boot. Until then, each start withdraws them again.
    StoreBoot,
    /// Pass an event to the listeners.
    Event(Event),
    /// Tell the listeners how far they can trust the lists from now on.
    View(View),
    /// A write of endpoints or attachments has ended.
    Written {
        /// Who waits for it.
        writer: R::Writer,
        /// A version that has the write; `None`: it has changed nothing.
        outcome: Result<Option<VersionRef>, StoreError>,
    },
    /// A change of spec entries has ended.
    SpecsStored {
        /// Who waits for it.
        operator: R::Operator,
        /// The entries, which are on the disk and in force, unless they are void or a later entry has replaced them.
        outcome: Result<Vec<SignedSpec>, StoreError>,
    },
    /// A lease whose connection is open has lost its last endpoint: see [`Driver::holds`](super::Driver::holds).
    LeaseSuperseded,
    /// Write a line into the log.
    Log(Notice),
}

/// Something that an operator may want to find in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// An endpoint of an earlier boot has got this state.
    Withdrawn(EndpointName, EndpointState),
    /// A lease has ended with so many endpoints.
    LeaseEnded(usize),
    /// This generation is sent although the disk does not have it.
    UnstoredGeneration(u64),
}

/// Own spec entries or endpoints were not stored. They are not in force anywhere.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The disk refused the write.
    #[error("it was not stored, and is not in force: {0}")]
    Disk(String),
    /// Too many changes wait for the disk.
    #[error("too many writes are waiting for the disk; try again")]
    Busy,
}

/// What is in the slot of a spec entry.
#[derive(Debug, Clone)]
pub enum InSlot<T> {
    /// An entry.
    Entry(T),
    /// Only the time of a deletion.
    Deleted(Hlc),
    /// The time of a deletion, and the signed deletion as its proof.
    Proven(Hlc, T),
    /// Nothing.
    Nothing,
}

/// One transaction, in the order of its fields. An empty batch tests whether the disk takes writes again.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// Spec entries of other nodes, by slot.
    pub specs: BTreeMap<u64, InSlot<Arc<SignedSpec>>>,
    /// Spec entries that this node has signed.
    pub own_specs: Vec<SignedSpec>,
    /// Deltas of own tables, each with the version history after it: see [`Effect::StoreDelta`](crate::node::Effect::StoreDelta).
    pub deltas: Vec<(Arc<Delta>, Vec<Version>)>,
    /// Leased endpoints with their grace times; `None`: the endpoint has no lease.
    pub leases: BTreeMap<OwnEndpoint, Option<Duration>>,
}
