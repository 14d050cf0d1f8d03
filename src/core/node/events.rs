//! Inputs and outputs of a [`Node`](super::Node): [`Start`], [`Now`](super::Now), [`Command`] and [`Write`] go in,
//! [`Effect`] and [`Event`] come out.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::cause::Cause;
use super::config::Config;
use super::endpoints::store::{Conflict, RecordChange};
use super::members::member::{KnownMember, Member};
use crate::record::network::{Endpoint, EndpointId, EndpointState, Mac, NetworkId};
use crate::record::spec::{Hlc, SpecEntry};
use crate::record::{ClusterId, NodeId, NodeMeta, Role, Version};
use crate::reserved::Failure;
use crate::wire::certificate::{Anchors, Credential};
use crate::wire::endpoint_delta::{Body, Delta, Key, Scope};
use crate::wire::signed_spec::SignedSpec;

/// Parameters of [`Node::new`](super::Node::new).
#[derive(Debug, Clone)]
pub struct Start {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub id: NodeId,
    /// The node's generation. It is higher than all earlier ones, and already on the disk.
    pub generation: u64,
    /// The address at which other nodes reach this one.
    pub addr: SocketAddr,
    /// The node's metadata.
    pub meta: NodeMeta,
    /// The trusted CAs of the cluster: one, except during a CA rotation.
    pub anchors: Anchors,
    /// The node's certificate and private key.
    pub credential: Credential,
    /// The stored spec entries ([`Effect::StoreSpec`]).
    pub specs: Vec<LoadedSpec>,
    /// The stored times of deletions, by the hashes of their slots ([`Effect::DeleteSpec`]).
    pub collected: Vec<(u64, Hlc)>,
    /// The signed deletions that were stored with these times.
    pub proofs: Vec<SignedSpec>,
    /// The stored tables of this node ([`Effect::StoreDelta`]), the table of attachments first.
    pub tables: Vec<StoredTable>,
    /// Seed of the random numbers: 32 random bytes of the operating system, new at each start.
    pub seed: [u8; 32],
    /// Addresses of other nodes, for joining.
    pub contacts: Vec<SocketAddr>,
    /// The members that the last process of this node knew ([`Node::known_members`](super::Node::known_members)).
    pub known_members: Vec<KnownMember>,
    /// The protocol's constants.
    pub config: Config,
}

/// A spec entry from the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedSpec {
    /// The entry.
    pub signed: SignedSpec,
    /// This node has stored the entry in this form, so it has verified the signature.
    pub is_verified: bool,
}

/// One of this node's endpoint tables, as stored on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredTable {
    /// The table's scope.
    pub scope: Scope,
    /// The version history: the last version of each generation, oldest first.
    pub history: Vec<Version>,
    /// All records.
    pub records: Vec<(Key, Body)>,
}

/// Identifies an RPC until its reply or failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RpcId(pub(super) u64);

/// An action for the caller. Effects have to be carried out in order: those after [`Effect::PersistGeneration`] must
/// wait until the generation is on the disk. If the disk fails, they wait until the clock has passed the generation: a process starts
/// with the time in seconds, at least.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Store this generation. No later process of this node may start with it, or with a lower one.
    PersistGeneration(u64),
    /// Send a datagram.
    Send {
        /// The destination.
        to: SocketAddr,
        /// The encrypted datagram.
        bytes: Vec<u8>,
    },
    /// Send a request over TLS, and pass the reply to [`Node::handle_reply`](super::Node::handle_reply).
    Rpc {
        /// Identifies the reply.
        id: RpcId,
        /// The destination.
        to: SocketAddr,
        /// The node that has to answer; `None`: any node with a certificate of this cluster.
        peer: Option<NodeId>,
        /// The encoded [`Request`](crate::wire::rpc::Request).
        request: Vec<u8>,
        /// Time-out of the whole RPC.
        timeout: Duration,
    },
    /// Store a spec entry, then report it with [`Command::SpecStored`]. It replaces the entry in the same slot. Until
    /// it is reported, this node does not confirm to others that it has the entry.
    StoreSpec {
        /// The hash of the entry's slot.
        slot: u64,
        /// The entry.
        spec: Arc<SignedSpec>,
    },
    /// Delete the stored spec entry in a slot.
    DeleteSpec {
        /// The hash of the slot.
        slot: u64,
        /// Store this time in its place, for [`Start::collected`]. `None`: delete the time, too.
        deleted_at: Option<Hlc>,
        /// Store this signed deletion with the time, for [`Start::proofs`]. `None`: delete the one that is stored.
        proof: Option<Arc<SignedSpec>>,
    },
    /// Store a delta of one of this node's tables, then report it with [`Command::DeltaStored`]. Until then it is not
    /// broadcast. Deltas have to be stored and reported in order. A snapshot ([`Delta::is_snapshot`]) replaces the
    /// table. If the table of attachments loses a network, the network's table is deleted, too. Some deltas
    /// ([`Node::unstored_deltas`](super::Node::unstored_deltas)) are in force already, and come again after a failure.
    StoreDelta {
        /// The delta.
        delta: Arc<Delta>,
        /// The new version history of the table, oldest first.
        history: Vec<Version>,
    },
    /// Pass an event to the listeners.
    Event(Event),
}

impl From<Event> for Effect {
    fn from(event: Event) -> Self {
        Self::Event(event)
    }
}

/// A change that listeners see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member was added (`old` is `None`), changed, or removed (`new` is `None`).
    Member {
        /// The number of this change. Each change has the next number.
        revision: u64,
        /// The cause.
        cause: Cause,
        /// The state before.
        old: Option<Box<Member>>,
        /// The state after.
        new: Option<Box<Member>>,
    },
    /// Another spec entry is in force for a key.
    Spec {
        /// The number of this change.
        revision: u64,
        /// The cause.
        cause: Cause,
        /// The state before.
        old: Option<Arc<SpecEntry>>,
        /// The state after.
        new: Option<Arc<SpecEntry>>,
    },
    /// An operator has removed this node from the cluster. It sends nothing any more.
    Removed(Arc<SpecEntry>),
    /// An attachment or an endpoint was added, changed or removed.
    Endpoints {
        /// The number of this change.
        revision: u64,
        /// The cause.
        cause: Cause,
        /// The change.
        change: RecordChange,
        /// When the owner went down, before and after the change, in milliseconds since the Unix epoch. When an owner
        /// goes down or returns, there is one event for each of its records, in which only this changes. After a new start, the records
        /// keep the mark until the owner's new tables are here.
        down_since_ms: (Option<u64>, Option<u64>),
        /// For an attachment of this node: [whether the tables have come](super::Node::has_tables), before and after the change.
        has_tables: (Option<bool>, Option<bool>),
    },
    /// A note or a mark has changed. That has no revision, so no program has to apply it.
    Bookkeeping {
        /// The change of its endpoint.
        change: RecordChange,
        /// As in [`Event::Endpoints`].
        down_since_ms: (Option<u64>, Option<u64>),
    },
    /// Several endpoints claim the same address, or the conflict has changed or ended.
    AddressConflict {
        /// The number of this change.
        revision: u64,
        /// The network.
        network: NetworkId,
        /// The address.
        addr: IpAddr,
        /// The conflict before; `None`: there was none.
        old: Option<Conflict>,
        /// The conflict after; `None`: it has ended.
        new: Option<Conflict>,
    },
    /// All members have the change that [`Node::handle_await_spec_acks`](super::Node::handle_await_spec_acks)
    /// or [`Node::handle_await_endpoint_acks`](super::Node::handle_await_endpoint_acks) waits for. Members that cannot
    /// store may lack a spec entry.
    Acked {
        /// The number that the call returned.
        nonce: u32,
    },
    /// A reachability test has ended.
    ReachabilityTested {
        /// The number in [`Command::TestReachability`].
        nonce: u32,
    },
    /// This node has synced its state with the cluster for the first time since its start.
    Joined {
        /// The node whose members and spec entries this node has.
        with: NodeId,
    },
    /// A member knows of this node's leave or maintenance window, or none has acknowledged it in time.
    LeaveDone {
        /// A member has acknowledged it.
        acknowledged: bool,
    },
    /// The local health of this node has changed.
    Health(Health),
    /// Another running node has this node's id.
    IdentityConflict {
        /// The other node's address, if known.
        addr: Option<SocketAddr>,
        /// The other node's generation.
        generation: u64,
        /// This node stops sending for a while. If `false`, the other node does.
        yields: bool,
    },
}

/// A command from the caller.
#[derive(Debug, Clone)]
pub enum Command {
    /// Leave the cluster. [`Event::LeaveDone`] follows.
    Leave,
    /// Add addresses of other nodes, for joining.
    AddContacts(Vec<SocketAddr>),
    /// Replace the addresses that the configuration names. Unlike contacts, they are not among those to be stored.
    Seeds(Vec<SocketAddr>),
    /// Announce a maintenance window of so many seconds: this node stops and will return. Until then, other nodes
    /// suspect it only if its machine is silent, and do not declare it down. [`Event::LeaveDone`] follows.
    Maintenance(u16),
    /// Announce that the machine shuts down. All nodes list this node as suspect until its process ends. It stays a member.
    Shutdown,
    /// Announce whether the disk refuses writes.
    CannotStore(bool),
    /// A spec entry is on the disk ([`Effect::StoreSpec`]).
    SpecStored {
        /// The hash of the entry's slot.
        slot: u64,
        /// The entry.
        spec: Arc<SignedSpec>,
    },
    /// Apply spec entries that [`Node::handle_spec_changes`](super::Node::handle_spec_changes) has signed. They are on
    /// the disk.
    OwnSpecsStored(Vec<SignedSpec>),
    /// A delta of one of this node's tables is on the disk ([`Effect::StoreDelta`]). It is applied and broadcast.
    DeltaStored(Arc<Delta>),
    /// A delta could not be stored. All deltas that were not reported as stored are discarded.
    DeltaStoreFailed,
    /// The scheduler on this node is the leader in this term; `None`: it is not the leader.
    LeaderTerm(Option<u64>),
    /// A program on this node has applied all visible changes up to this revision; `None`: it reports no longer. Until
    /// [`APPLIED_REPORT_TTL`](super::APPLIED_REPORT_TTL) after its last report, this node acknowledges only
    /// versions of endpoint tables that the program has applied.
    Applied(Option<u64>),
    /// The same for the programs that follow only some services, with the lowest revision of each service. These reports do not expire.
    /// They count for this node's own questions from the next [`Command::Applied`].
    AppliedOfServices(BTreeMap<super::ServiceTag, u64>),
    /// Announce the number of the rules by which the services agent of this node plans; `None`: it has none.
    ServicesAgent(Option<u16>),
    /// Replace the key-value pairs that local programs attach to this node. Ignored if a limit is exceeded.
    Metadata(BTreeMap<String, String>),
    /// Update what the node metadata contains about this node's certificates.
    Certificates {
        /// When the present certificate expires, in milliseconds since the Unix epoch.
        expires_at_ms: u64,
        /// The tag of the CA that issued it.
        ca: u32,
        /// The tag of the CA that issued the reserve certificate; 0: there is none.
        reserve_ca: u32,
    },
    /// Use a new certificate. Its role may be another one.
    Credential(Credential),
    /// Trust these CAs. One of them has issued this node's new certificate.
    TrustAnchors(Anchors),
    /// A manager with an earlier CA has admitted this node again. These are its entries for the settings of
    /// [`Node::unproven_specs`](super::Node::unproven_specs): what it does not have is dropped.
    FollowRestoredManager(Vec<SignedSpec>),
    /// This node has a new address.
    ChangeAddress(SocketAddr),
    /// This node has a new address for overlay traffic.
    DataPath(IpAddr),
    /// Test whether these members and this node reach each other. Ignored while another test runs
    /// ([`Node::reachability_results`](super::Node::reachability_results)). [`Event::ReachabilityTested`] follows.
    TestReachability {
        /// Identifies the test.
        nonce: u32,
        /// The members.
        nodes: Vec<NodeId>,
        /// The time-out for each member.
        window: Duration,
    },
}

/// A write to this node's endpoint tables. Each write is one version, whatever its size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Attach this node to a network, or change its attachment.
    Attach {
        /// The network.
        network: NetworkId,
        /// The network's name.
        name: String,
        /// The node's data-path address in the network.
        vtep: IpAddr,
        /// The hardware address of the data path.
        mac: Option<Mac>,
    },
    /// Detach this node from a network. This deletes the node's endpoints there.
    Detach(NetworkId),
    /// Set endpoints of this node, and delete those with `None`.
    Set {
        /// The network.
        network: NetworkId,
        /// The endpoints.
        endpoints: Vec<(EndpointId, Option<Endpoint>)>,
    },
    /// Change only the state of one of this node's endpoints.
    SetState {
        /// The network.
        network: NetworkId,
        /// The endpoint.
        id: EndpointId,
        /// The new state.
        state: EndpointState,
    },
    /// Record the result of a health check: changes an enabled endpoint to unhealthy, and back. A disabled endpoint
    /// stays disabled. It takes effect without waiting for the disk.
    SetHealth {
        /// The network.
        network: NetworkId,
        /// The endpoint.
        id: EndpointId,
        /// Why the check fails; `None` if it passes.
        failure: Option<Failure>,
    },
    /// Replace all endpoints of this node in a network.
    Replace {
        /// The network.
        network: NetworkId,
        /// The new endpoints.
        endpoints: BTreeMap<EndpointId, Endpoint>,
    },
}

/// Local health: whether this node works well enough for its member list to be reliable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Health {
    /// The health score. 0 is healthy; problems of this node increase it up to
    /// [`Health::SCORE_MAX`].
    pub score: u32,
    /// The problems, in the order of [`Degraded::ALL`].
    pub reasons: Vec<Degraded>,
}

impl Health {
    /// The highest score.
    pub const SCORE_MAX: u32 = 8;
}

/// A problem of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Degraded {
    /// No member answers the node. It keeps its member list as it is, and suspects no member.
    Isolated,
    /// The node reaches other members over TCP only.
    UdpBlocked,
    /// The node runs late, or reads datagrams late. It suspects no member until it has caught up.
    Slow,
    /// The node's wall clock differs from those of most members.
    ClockSkew,
}

impl Degraded {
    /// All problems.
    pub const ALL: [Self; 4] = [Self::Isolated, Self::UdpBlocked, Self::Slow, Self::ClockSkew];

    /// The name in the API, in logs and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Isolated => "isolated",
            Self::UdpBlocked => "udp-blocked",
            Self::Slow => "slow",
            Self::ClockSkew => "clock-skew",
        }
    }
}

/// The other end of an RPC, as proven by its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub id: NodeId,
    /// Its role.
    pub role: Role,
}

/// An RPC has no reply. This node has changed nothing, but the peer may have handled the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The connection attempt timed out, so the machine or the path to it is down.
    #[error("unreachable")]
    Unreachable,
    /// The peer's kernel refused the connection: the machine runs, and no process listens.
    #[error("refused")]
    Refused,
    /// The peer's kernel accepted the connection, and the process did not answer in time: it is stopped or overloaded.
    #[error("no answer")]
    Unresponsive,
    /// Another node answered, or a program without a certificate of this cluster.
    #[error("not the expected peer")]
    WrongPeer,
    /// One side refused the other's certificate.
    #[error("certificate refused")]
    Untrusted,
    /// The connection was interrupted.
    #[error("broken off")]
    Broken,
    /// This machine could not open a connection, for example because it had no file descriptor left. That says nothing
    /// about the peer.
    #[error("not sent")]
    NotSent,
}
