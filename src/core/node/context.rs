//! What every part of a node needs to act: configuration, timers, random numbers, output, counters.
//!
//! [`Context`] has no protocol state. Each machine (failure detector, endpoints, …) owns its state and gets the core as a
//! parameter, so it can send, arm timers and count without access to another machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::ChaCha12Rng;

use super::cause::Cause;
use super::config::Config;
use super::counters::{PacketKind, Stats};
use super::events::{Effect, Event, Peer, RpcId};
use super::members::member::{Identity, Member};
use super::mutants::Mutant;
use super::signer::Signer;
use super::time::{Now, micros};
use super::timer_table::TimerTable;
use crate::record::network::NetworkId;
use crate::record::{NodeId, Version};
use crate::wire::Channel;
use crate::wire::endpoint_delta::{Scope, VersionRef};
use crate::wire::evidence::Incarnation;
use crate::wire::packet::Writer;
use crate::wire::readiness::Readiness;
use crate::wire::rpc::{Digest, Request};
use crate::wire::signed_meta::Head;

/// Effects that wait to be drained, at most. A caller that drains after each input never comes near.
const EFFECTS_MAX: usize = 262_144;
/// Capacity that is kept when all effects are drained.
const EFFECTS_KEPT: usize = 64;
/// RPCs under way at once, at most: each is a TLS connection. The failure detector leaves some of them free for state.
const RPCS_MAX: usize = 48;
/// A process whose timers are overdue for so long has stood still. One that is only busy is late for less, and needs its replies.
pub(super) const INTERRUPTION: Duration = Duration::from_secs(3);

/// How far the spec entries of this node and a peer are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SpecComparison {
    /// The peer's address.
    pub(super) to: SocketAddr,
    /// The peer's endpoint digest, for the step after this one.
    pub(super) endpoints: Digest,
    /// The first slot that has not been compared yet.
    pub(super) from: u64,
    /// The buckets that differ, one bit for each.
    pub(super) buckets: u64,
    /// Versions that the next request lists, at most.
    pub(super) listed_max: usize,
}

/// Why an RPC was sent: which part of the node gets the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RpcPurpose {
    /// Full-state sync.
    Sync,
    /// The sync that asks for the whole member list, at the start of a node.
    FirstSync,
    /// A page of the comparison of member lists with this number.
    CompareMembers(u32),
    /// Members that the peer lacked.
    PushState,
    /// This node's own leave.
    Leave,
    /// Anti-entropy of spec entries.
    CompareSpecs(SpecComparison),
    /// The deletions of this manager, from this slot on.
    FetchDeletions(Identity, u64),
    /// Spec entries that are too large for a datagram, or whose certificates are unknown, of this peer.
    FetchSpecs(NodeId),
    /// Node metadata that is too large for a datagram.
    FetchMeta,
    /// Anti-entropy of endpoint tables; how many scopes both nodes were known to hold.
    CompareEndpoints(usize),
    /// The same for an awaited network, and the number of this node's attachment to it.
    FirstTables { network: NetworkId, number: u32, scopes: usize },
    /// Which of the members that are down here the peer still knows.
    FindForgotten,
    /// Deltas that are too large for a datagram, of this peer.
    FetchDeltas(NodeId),
    /// An acknowledgement that could not be asked for by datagram.
    AwaitAck(u32),
    /// A probe of this target.
    Probe(NodeId),
    /// An indirect probe: target and requester.
    IndirectProbe(NodeId, NodeId),
    /// A check of the direct path to this member.
    DirectPath(NodeId),
    /// The same for a near member.
    NearPath(NodeId),
    /// A reachability test of this node's, of that member.
    TestReachability(NodeId),
    /// The way back to a member that tests this node.
    Callback(NodeId),
}

impl RpcPurpose {
    /// Whether the RPC tests a path or a process, so that its failure is a result.
    pub(super) const fn is_probe(self) -> bool {
        matches!(
            self,
            Self::Probe(_)
                | Self::IndirectProbe(..)
                | Self::DirectPath(_)
                | Self::NearPath(_)
                | Self::TestReachability(_)
                | Self::Callback(_)
        )
    }
}

/// Where this node is in its life as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// This node has not synced its state with the cluster yet.
    Joining,
    Active,
    /// This node has announced that it leaves, and waits until a member knows.
    Leaving,
    Left,
    /// Another node has this node's id: it sends nothing for a while. Whether it had synced before.
    Muted {
        has_synced: bool,
    },
    /// This node was removed from the cluster: it sends nothing any more.
    Removed,
}

impl Phase {
    /// This node has synced its state with the cluster.
    pub(super) const fn has_synced(self) -> bool {
        !matches!(self, Self::Joining | Self::Muted { has_synced: false })
    }

    /// This node takes part in the protocol: it is neither leaving nor muted.
    pub(super) const fn is_member(self) -> bool {
        matches!(self, Self::Joining | Self::Active)
    }

    pub(super) const fn is_leaving(self) -> bool {
        matches!(self, Self::Leaving | Self::Left)
    }

    /// This node sends nothing.
    pub(super) const fn is_muted(self) -> bool {
        matches!(self, Self::Muted { .. } | Self::Removed)
    }
}

/// What listeners have of a member that is back with a new start or with other tables, until its new tables are here. See `endpoints::returns`.
#[derive(Debug)]
pub(super) struct Return {
    /// The member as it was; `None`: listeners have it as it is.
    pub(super) shown: Option<Member>,
    /// The mark of its records.
    pub(super) down_since_ms: Option<u64>,
    /// The generation of its start is above those of its earlier tables.
    pub(super) is_renewed: bool,
    /// It is back without a new start, and has told of these newer tables.
    pub(super) newer: Vec<VersionRef>,
    /// When the member came back.
    pub(super) since: super::Instant,
}

/// Shared context of all machines of a node.
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) rng: ChaCha12Rng,
    pub(super) timers: TimerTable,
    pub(super) stats: Stats,
    pub(super) channel: Channel,
    pub(super) signer: Signer,
    /// This node's present identity, and SWIM's incarnation within it.
    pub(super) me: Identity,
    pub(super) incarnation: u16,
    /// The number of the last visible change.
    pub(super) revision: u64,
    pub(super) phase: Phase,
    /// The lists of this node are complete: see `membership::completeness`.
    pub(super) is_complete: bool,
    /// Until then: the responders of the syncs that have ended in the present input, each with what it has said.
    pub(super) synced: Vec<(NodeId, Readiness)>,
    /// The first sync has ended in the present input.
    pub(super) has_just_synced: bool,
    /// This node has heard of a longer member list than it has, so it cannot join yet.
    pub(super) lacks_members: bool,
    /// The last member that does not speak this node's protocol, and what it says.
    pub(super) refusal: Option<(NodeId, String)>,
    /// Listed members whose changes reach listeners later.
    pub(super) returns: BTreeMap<NodeId, Return>,
    /// The own tables that this process has changed last, the latest first. The metadata tells them: see `endpoints::returns`.
    pub(super) changed_tables: Vec<(Scope, Version)>,
    /// Networks of this node whose tables have not come yet: see `endpoints::arrivals`.
    pub(super) awaited_networks: BTreeSet<NetworkId>,
    effects: VecDeque<Effect>,
    rpcs: BTreeMap<RpcId, (RpcPurpose, Option<NodeId>)>,
    rpc_count: u64,
    /// The last RPC that began before this process stood still.
    last_interrupted: RpcId,
    nonce: u32,
}

impl Context {
    pub(super) fn new(
        config: Config,
        me: Identity,
        revision: u64,
        rng: ChaCha12Rng,
        channel: Channel,
        signer: Signer,
    ) -> Self {
        Self {
            config,
            rng,
            timers: TimerTable::default(),
            stats: Stats::default(),
            channel,
            signer,
            me,
            incarnation: 0,
            revision,
            phase: Phase::Joining,
            is_complete: false,
            synced: Vec::new(),
            has_just_synced: false,
            lacks_members: false,
            refusal: None,
            returns: BTreeMap::new(),
            changed_tables: Vec::new(),
            awaited_networks: BTreeSet::new(),
            effects: VecDeque::new(),
            rpcs: BTreeMap::new(),
            rpc_count: 0,
            last_interrupted: RpcId(0),
            nonce: 0,
        }
    }

    // ---- output --------------------------------------------------------------------------------------------------

    /// Queues an effect for the caller.
    pub(super) fn effect(&mut self, effect: impl Into<Effect>) {
        // Only a caller that never takes effects gets here. The oldest effect is lost, whatever it is.
        if self.effects.len() >= EFFECTS_MAX {
            self.effects.pop_front();
        }
        self.effects.push_back(effect.into());
    }

    /// The oldest effect that the caller has not taken.
    pub(super) fn next_effect(&mut self) -> Option<Effect> {
        let effect = self.effects.pop_front();
        if effect.is_none() && self.effects.capacity() > EFFECTS_KEPT {
            // Joining a large cluster needs much more capacity than anything later.
            self.effects = VecDeque::new();
        }
        effect
    }

    /// A listed member as listeners have it.
    pub(super) fn shown(&self, member: Member) -> Member {
        let held = self.returns.get(&member.swim.identity.id).and_then(|held| held.shown.clone());
        held.unwrap_or(member)
    }

    /// The mark that listeners have on the records of a member. `down_since_ms`: the mark by its status.
    pub(super) fn shown_down_since_ms(&self, id: NodeId, down_since_ms: Option<u64>) -> Option<u64> {
        self.returns.get(&id).map_or(down_since_ms, |held| held.down_since_ms)
    }

    /// Whether the tables of a network have come, if the attachment is one of this node that tells that.
    pub(super) fn has_tables(&self, owner: NodeId, network: NetworkId) -> Option<bool> {
        (owner == self.me.id && network != NetworkId::HOST).then(|| !self.awaited_networks.contains(&network))
    }

    /// Tells listeners about a visible change of a member. Of a member whose return is held back, they get only a new spec.
    pub(super) fn member_event(&mut self, cause: Cause, mut old: Option<Box<Member>>, mut new: Option<Box<Member>>) {
        if let Some(member) = &new
            && let Some(shown) = self.returns.get_mut(&member.swim.identity.id).and_then(|held| held.shown.as_mut())
        {
            if shown.spec == member.spec && shown.is_admitted == member.is_admitted {
                return;
            }
            old = Some(Box::new(shown.clone()));
            shown.spec = Arc::clone(&member.spec);
            shown.is_admitted = member.is_admitted;
            new = Some(Box::new(shown.clone()));
        }
        self.revision += 1;
        if self.config.has(Mutant::SkipEvent) && self.revision.is_multiple_of(16) {
            return;
        }
        self.effect(Event::Member { revision: self.revision, cause, old, new });
    }

    /// Seals a payload and sends it as one datagram.
    pub(super) fn send(&mut self, to: Identity, kind: PacketKind, writer: Writer) {
        if writer.is_empty() || self.phase.is_muted() {
            return;
        }
        if let Ok(mut bytes) = self.channel.seal(to.id, &writer.finish()) {
            if self.config.has(Mutant::LongDatagram) && bytes.len() > self.config.datagram_bytes_max / 2 {
                bytes.resize(self.config.datagram_bytes_max + 1, 0);
            }
            self.stats.count_sent(kind, bytes.len());
            self.effect(Effect::Send { to: to.addr, bytes });
        }
    }

    /// An empty payload of the largest size.
    pub(super) fn writer(&self) -> Writer {
        Writer::new(self.config.payload_bytes_max())
    }

    /// This node in its present incarnation.
    pub(super) const fn incarnation(&self) -> Incarnation {
        Incarnation { node: self.me.id, generation: self.me.generation, number: self.incarnation }
    }

    /// The head of this node's metadata with that version and date.
    pub(super) const fn head(&self, version: Version, signed_at_s: u64) -> Head {
        let Identity { id: owner, addr, .. } = self.me;
        Head { owner, version, addr, session_key: self.channel.session_key(), signed_at_s }
    }

    // ---- RPCs ----------------------------------------------------------------------------------------------------

    /// Sends a request over TLS; `false` when too many are under way. The reply goes to the part that `purpose` names.
    pub(super) fn rpc(
        &mut self,
        to: SocketAddr,
        peer: Option<NodeId>,
        purpose: RpcPurpose,
        request: &Request,
        timeout: Duration,
    ) -> bool {
        if self.phase.is_muted() || self.rpcs.len() >= RPCS_MAX && purpose != RpcPurpose::Leave {
            return false;
        }
        self.rpc_count += 1;
        let id = RpcId(self.rpc_count);
        self.rpcs.insert(id, (purpose, peer));
        self.stats.rpcs_started += 1;
        self.effect(Effect::Rpc { id, to, peer, request: request.to_bytes(), timeout });
        true
    }

    /// What an RPC that is under way is for.
    pub(super) fn purpose_of(&self, id: RpcId) -> Option<RpcPurpose> {
        self.rpcs.get(&id).map(|(purpose, _)| *purpose)
    }

    /// An RPC has ended: what it was for.
    pub(super) fn rpc_ended(&mut self, id: RpcId) -> Option<RpcPurpose> {
        self.rpcs.remove(&id).map(|(purpose, _)| purpose)
    }

    /// Notes whether this process has stood still for long, which overdue timers show. Call it before they are handled.
    pub(super) fn note_interruption(&mut self, now: Now) {
        if self.timers.overdue(now.mono) > INTERRUPTION {
            self.last_interrupted = RpcId(self.rpc_count);
        }
    }

    /// Whether the reply to an RPC may have waited while this process stood still.
    pub(super) fn was_interrupted(&self, id: RpcId) -> bool {
        id <= self.last_interrupted
    }

    /// RPCs under way.
    pub(super) fn rpcs(&self) -> impl ExactSizeIterator<Item = &RpcPurpose> {
        self.rpcs.values().map(|(purpose, _)| purpose)
    }

    /// What the RPCs to this member that are under way are for.
    pub(super) fn rpcs_to(&self, member: NodeId) -> impl Iterator<Item = &RpcPurpose> {
        self.rpcs.values().filter(move |(_, peer)| *peer == Some(member)).map(|(purpose, _)| purpose)
    }

    // ---- shared decisions ----------------------------------------------------------------------------------------

    /// This node has everything that `peer` had.
    pub(super) fn joined_with(&mut self, peer: Peer) {
        if self.phase == Phase::Joining && !self.lacks_members {
            self.phase = Phase::Active;
            self.effect(Event::Joined { with: peer.id });
            self.has_just_synced = true;
        }
    }

    /// A number that names a question until its answer.
    pub(super) const fn next_nonce(&mut self) -> u32 {
        self.nonce = self.nonce.wrapping_add(1);
        self.nonce
    }

    /// The last number that [`Context::next_nonce`] gave.
    pub(super) const fn last_nonce(&self) -> u32 {
        self.nonce
    }

    /// `base` plus a random part of up to a quarter, so that nodes do not act in step.
    pub(super) fn jittered(&mut self, base: Duration) -> Duration {
        base.saturating_add(self.random_up_to(base / 4))
    }

    /// A random length of time, in whole microseconds.
    pub(super) fn random_up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.rng.random_range(0..=micros(longest)))
    }

    /// `count` random ones of these, without this node.
    pub(super) fn choose_of(&mut self, mut from: Vec<Identity>, count: usize) -> Vec<Identity> {
        from.retain(|peer| peer.id != self.me.id);
        let (chosen, _) = rand::seq::SliceRandom::partial_shuffle(from.as_mut_slice(), &mut self.rng, count);
        chosen.to_vec()
    }
}
