//! One node as another node knows it.
//!
//! [`Identity`] is what foca calls an identity: one generation of a node at one address. Everything else about a node
//! is in its metadata, so a changed label does not change the identity.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};

use crate::node::cause::Cause;
use crate::node::time::Instant;
use crate::record::near::{Place, REGION_LABEL, ZONE_LABEL};
use crate::record::spec::NodeSpec;
use crate::record::{Availability, NodeId, NodeMeta, Role, Status};
use crate::wire::evidence::Incarnation;
use crate::wire::rpc::Liveness;
use crate::wire::signed_meta::{Head, SignedMeta};

/// A generation begins as the time in seconds, and each restart adds one at least. So after restarts within one second,
/// a node is ahead of the time by so many generations at most.
const GENERATIONS_AHEAD_MAX: u64 = 60;

/// One generation of a node. A node gets a higher generation when it restarts, changes its address, or was declared
/// down while it was running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Identity {
    /// The node.
    pub id: NodeId,
    /// Its generation.
    pub generation: u64,
    /// The address at which this generation listens, over UDP and TCP.
    pub addr: SocketAddr,
}

impl From<&Head> for Identity {
    fn from(head: &Head) -> Self {
        Self { id: head.owner, generation: head.version.generation, addr: head.addr }
    }
}

impl Identity {
    fn rank(&self) -> (u64, SocketAddr) {
        (self.generation, self.addr)
    }

    /// Whether this identity replaces another one of the same node. The order is strict and total, so all nodes choose
    /// the same identity.
    pub(in crate::node) fn supersedes(&self, other: &Self) -> bool {
        self.rank() > other.rank()
    }

    /// Whether this node runs at the address that the other one had before, for example because the machine was
    /// installed again.
    pub(in crate::node) fn took_over_from(&self, other: &Self) -> bool {
        let is_later = self.generation.saturating_add(GENERATIONS_AHEAD_MAX) >= other.generation;
        self.id != other.id && self.addr == other.addr && is_later
    }
}

/// SWIM's state of one node. An update about a member has this form on the wire, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SwimState {
    /// Its identity.
    pub identity: Identity,
    /// SWIM's incarnation number within the generation. The node increments it to refute a suspicion.
    pub incarnation: u16,
    /// Alive, suspect or down.
    pub liveness: Liveness,
}

impl SwimState {
    /// Whether `update` replaces this state. A higher identity wins; otherwise the order is that of SWIM, section 4.2.
    pub(in crate::node) fn is_superseded_by(&self, update: &Self) -> bool {
        if self.identity != update.identity {
            return !self.identity.supersedes(&update.identity);
        }
        match (self.liveness, update.liveness) {
            (Liveness::Down, _) => false,
            // A failure of an incarnation that the node has refuted since is no news.
            (_, Liveness::Down) => update.incarnation >= self.incarnation,
            (Liveness::Alive, Liveness::Suspect) => update.incarnation >= self.incarnation,
            (Liveness::Alive | Liveness::Suspect, Liveness::Alive) | (Liveness::Suspect, Liveness::Suspect) => {
                update.incarnation > self.incarnation
            }
        }
    }

    /// The node in this incarnation.
    pub(in crate::node) const fn incarnation(&self) -> Incarnation {
        let Identity { id: node, generation, .. } = self.identity;
        Incarnation { node, generation, number: self.incarnation }
    }

    /// Whether the node is alive or suspect.
    pub fn is_active(&self) -> bool {
        self.liveness != Liveness::Down
    }
}

/// One member of the cluster, as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// SWIM's state of the member.
    pub swim: SwimState,
    /// The status, from SWIM's state and the metadata.
    pub status: Status,
    /// When the member got this status, in milliseconds since the Unix epoch by this node's clock.
    pub since_ms: u64,
    /// The node metadata; `None` if it has not arrived yet, or if this version cannot decode it.
    pub meta: Option<Arc<NodeMeta>>,
    /// The time of the last datagram from the member; zero: there was none.
    pub heard: Instant,
    /// The round-trip time of the last acked direct probe.
    pub rtt: Option<Duration>,
    /// The round trip that time-outs for the member follow: as measured, or as the member has told.
    pub distance: Option<Duration>,
    /// The member answers over TCP, but not over UDP.
    pub tcp_only: bool,
    /// The member is up, but this node does not reach it itself: the path between both is broken.
    pub is_unreached: bool,
    /// The member is this node, which is isolated and has heard no other node for 10 s.
    pub is_cut_off: bool,
    /// False: no remaining manager has signed for it, while the CA rotation after the removal of a manager waits.
    pub is_admitted: bool,
    /// The spec of the node: what operators have set.
    pub spec: Arc<NodeSpec>,
}

impl Member {
    /// The status, and when the member got it.
    pub(in crate::node) const fn state(&self) -> (Status, u64) {
        (self.status, self.since_ms)
    }

    /// Since when the member is down; `None`: it is not.
    pub(in crate::node) fn down_since_ms(&self) -> Option<u64> {
        (self.status == Status::Down).then_some(self.since_ms)
    }

    /// The role in the spec, else the one in the metadata; `None` if neither is known. A member that is not admitted is a worker.
    pub fn role(&self) -> Option<Role> {
        if !self.is_admitted {
            return Some(Role::Worker);
        }
        self.spec.role().or(self.meta.as_ref().map(|meta| meta.role))
    }

    /// The availability in the spec, else the one in the metadata; `None` if neither is known.
    pub fn availability(&self) -> Option<Availability> {
        self.spec.availability().or(self.meta.as_ref().map(|meta| meta.availability))
    }

    /// Whether its machine has announced that it shuts down.
    pub fn is_shutting_down(&self) -> bool {
        self.meta.as_ref().is_some_and(|meta| *meta.shuts_down)
    }

    /// The region and the zone: as a manager has labelled the node, else as it says itself.
    pub fn place(&self) -> Place<'_> {
        let label = |label: &str| {
            let labelled = self.spec.labels.get(label).map(|(value, _)| value);
            let own = || self.meta.as_ref()?.details.labels.get(label);
            labelled.or_else(own).map(String::as_str).filter(|name| !name.is_empty())
        };
        Place { region: label(REGION_LABEL), zone: label(ZONE_LABEL) }
    }
}

/// A member as this node knows it, to be stored for its next process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownMember {
    /// Its metadata.
    pub meta: SignedMeta,
    /// Since when it is down, in milliseconds since the Unix epoch; none: it is not down.
    pub down_since_ms: Option<u64>,
    /// Until when this node knew it to be alive, in the same unit. None: it still does, and the caller stores the present time.
    pub alive_ms: Option<u64>,
}

impl KnownMember {
    pub(in crate::node) const fn id(&self) -> NodeId {
        self.meta.head.owner
    }
}

/// A member was added, changed or removed. `old` and `new` are its status and when it got it; `None`: not listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) struct StatusChange {
    pub(in crate::node) id: NodeId,
    pub(in crate::node) cause: Cause,
    pub(in crate::node) old: Option<(Status, u64)>,
    pub(in crate::node) new: Option<(Status, u64)>,
    /// The mark that listeners had on its records.
    pub(in crate::node) was_marked: Option<u64>,
}

impl Cause {
    /// The cause that listeners see. What has happened to the member matters more than how this node learned of it.
    pub(in crate::node) fn of_change(self, old: Option<&Member>, new: &Member) -> Self {
        if new.status == Status::Left {
            return Self::Left;
        }
        let Some((was, status)) = old.map(|old| (old.swim, old.status)) else { return self };
        let is = new.swim;
        match (was.liveness, is.liveness) {
            (Liveness::Suspect, Liveness::Alive) if was.identity == is.identity => Self::Refuted,
            (Liveness::Suspect | Liveness::Down, Liveness::Alive) => Self::Returned,
            // Its machine had announced a shutdown.
            _ if (status, new.status) == (Status::Suspect, Status::Ready) => Self::Returned,
            _ => self,
        }
    }
}

/// An identity as foca stores it. foca compares ids often, so the id is inline; the rest is shared with the member
/// list.
#[derive(Debug, Clone)]
pub(in crate::node) struct FocaIdentity {
    id: NodeId,
    identity: Arc<Identity>,
}

impl FocaIdentity {
    pub(in crate::node) fn new(identity: Arc<Identity>) -> Self {
        Self { id: identity.id, identity }
    }

    pub(in crate::node) fn identity(&self) -> Identity {
        *self.identity
    }
}

impl From<Identity> for FocaIdentity {
    fn from(identity: Identity) -> Self {
        Self::new(Arc::new(identity))
    }
}

impl PartialEq for FocaIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && (Arc::ptr_eq(&self.identity, &other.identity) || self.identity == other.identity)
    }
}

impl Eq for FocaIdentity {}

impl foca::Identity for FocaIdentity {
    type Addr = NodeId;

    /// foca must not choose a new identity: `Node` does, and stores the new generation first.
    fn renew(&self) -> Option<Self> {
        None
    }

    #[inline]
    fn addr(&self) -> NodeId {
        self.id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.identity.supersedes(&adversary.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(generation: u64, liveness: Liveness, status: Status) -> Member {
        let identity = Identity { id: NodeId::from_bytes([1; 16]), generation, addr: ([127, 0, 0, 1], 1).into() };
        let swim = SwimState { identity, incarnation: 0, liveness };
        Member {
            swim,
            status,
            since_ms: 0,
            meta: None,
            heard: Instant::ZERO,
            rtt: None,
            distance: None,
            tcp_only: false,
            is_unreached: false,
            is_cut_off: false,
            is_admitted: true,
            spec: Arc::default(),
        }
    }

    #[test]
    fn cause_of_change_follows_from_old_and_new_state() {
        use Liveness::{Alive, Down, Suspect};
        let rows = [
            (None, (1, Alive, Status::Ready), Cause::Gossip),
            (Some((1, Alive, Status::Ready)), (1, Suspect, Status::Suspect), Cause::Gossip),
            (Some((1, Suspect, Status::Suspect)), (1, Down, Status::Down), Cause::Gossip),
            (Some((1, Suspect, Status::Suspect)), (1, Alive, Status::Ready), Cause::Refuted),
            (Some((1, Suspect, Status::Suspect)), (2, Alive, Status::Ready), Cause::Returned),
            (Some((1, Down, Status::Down)), (2, Alive, Status::Ready), Cause::Returned),
            (Some((1, Down, Status::Left)), (2, Alive, Status::Ready), Cause::Returned),
            (Some((1, Down, Status::Down)), (2, Suspect, Status::Suspect), Cause::Gossip),
            (Some((1, Alive, Status::Ready)), (2, Alive, Status::Ready), Cause::Gossip),
            (Some((1, Alive, Status::Ready)), (1, Down, Status::Left), Cause::Left),
        ];
        for (old, new, expected) in rows {
            let member = |(generation, liveness, status)| member(generation, liveness, status);
            let cause = Cause::Gossip.of_change(old.map(member).as_ref(), &member(new));
            assert_eq!(cause, expected, "{old:?} -> {new:?}");
        }
    }
}
