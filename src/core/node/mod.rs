//! The protocol core of gossipd, sans-IO: one [`Node`] is one member of a cluster, without clock, socket or thread.
//!
//! # How to drive it
//! [`Node`]'s methods are of three kinds:
//! * getters ([`Node::members`], [`Node::next_timeout`], [`Node::stats`], …), free of effects;
//! * `handle_*`, which take one input each together with the time: [`Node::handle_datagram`], [`Node::handle_request`],
//!   [`Node::handle_reply`], [`Node::handle_command`], [`Node::handle_timeout`];
//! * [`Node::poll_effect`], which returns what the caller has to do, in the order in which it has to be done.
//!
//! After each `handle_*` the caller drains the effects, then waits until [`Node::next_timeout`] or the next input.
//! Bytes come in and go out as they are on the wire, so a simulator that moves them runs what production runs.
//!
//! # Parts
//! `Node` is a facade: it decodes inputs, passes them to the part that owns the state, and passes results on.
//!
//! | part | owns |
//! |---|---|
//! | [`membership`] | foca (SWIM), the member list, node metadata, join, full-state sync, leave |
//! | [`failure_detector`] | probes after a time-out, indirect probes, local health |
//! | [`endpoints`] | endpoint tables of all members, and their replication |
//! | [`spec`] | operators' settings (spec entries), signatures, trusted CAs |
//! | [`spread`] | the tree and the announcements, by which both spread their changes |
//! | [`acks`] | waiting until all members have a change |
//! | [`session_key`] | changes of this node's key for datagrams |
//! | [`reachability`] | reachability tests for `gossipctl doctor` |
//!
//! Each file imports only from those to the left of it:
//!
//! ```text
//! data (events, config, …) <- Context, member list <- failure_detector, endpoints, spec, reachability <- membership, acks <- Node
//! ```
//!
//! All parts get [`Context`]: configuration, random numbers, timers, output. Membership and acks also get the parts to their left
//! ([`Parts`]).
//!
//! This file has the inputs of `Node`. Its getters are in `getters`, what follows from a spec entry is in `spec_entries`, and
//! what only simulations need is in `simulation`.
//!
//! # Invariants
//! * The core reads no clock, no environment and no random numbers from outside, and does not depend on the order of a
//!   hash map. Same seed and inputs, same outputs.
//! * A part never reads the fields of another part.
//! * Endpoints and listeners learn of a member's status only in `Members::member_changed` and `Members::forget_member`.
#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod acks;
mod cause;
mod config;
mod context;
mod counters;
pub mod endpoints;
mod events;
mod failure_detector;
mod generation;
mod getters;
mod members;
mod membership;
mod mutants;
mod parts;
pub mod reachability;
mod session_key;
mod signer;
mod simulation;
mod spec;
mod spec_entries;
mod spec_refused;
mod spread;
mod suspects;
mod sync_backoff;
mod time;
mod timer_table;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};

pub use self::acks::{APPLIED_REPORT_TTL, WAITS_MAX};
use self::acks::{AckSubject, Acks};
pub use self::cause::Cause;
pub use self::config::{Config, DATAGRAM_BYTES_CEILING, DATAGRAM_BYTES_FLOOR};
use self::context::{Context, RpcPurpose};
pub use self::counters::{PacketKind, Stats, Traffic};
use self::endpoints::Endpoints;
pub use self::endpoints::applied::ServiceTag;
pub use self::endpoints::lag::MissingTables;
pub use self::endpoints::persisted::PersistedTables;
use self::endpoints::store::WriteError;
pub use self::events::{
    Command, Degraded, Effect, Event, Health, LoadedSpec, Peer, RpcError, RpcId, Start, StoredTable, Write,
};
use self::failure_detector::{Answer, Detector};
pub use self::members::member::{Identity, KnownMember, Member, SwimState};
pub use self::members::shared_cache::SharedCache;
use self::membership::Members;
use self::membership::list_merge::Responder;
pub use self::membership::preformed_cluster::PreformedCluster;
use self::membership::push_pull::Digests;
pub use self::mutants::Mutant;
use self::parts::Parts;
use self::reachability::Reachability;
use self::session_key::SessionKeys;
use self::signer::Signer;
pub use self::spec::admissions::Roll;
pub use self::spec::ca_rotation::{Authorities, CaChange};
use self::spec::{News, Spec};
pub use self::spec::{SpecChange, SpecChangeError, Superseded};
pub use self::spec_refused::SpecRefused;
use self::sync_backoff::SYNC_INTERVAL_MIN;
pub use self::time::{Instant, Now, micros};
use self::timer_table::{Alarm, Timer};
use crate::record::format::Since;
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::record::{NodeId, NodeMeta, Version};
use crate::wire::certificate::Credential;
use crate::wire::endpoint_delta::{EndpointReply, VersionRef};
use crate::wire::packet::{self, Section};
use crate::wire::protocol::Protocol;
use crate::wire::rpc::{Reply, Request};
use crate::wire::signed_spec::{SignedSpec, SpecVersion};
use crate::wire::{Channel, DecodeError, DropCause};

/// Characters that are kept of a member's reason to refuse requests.
const REFUSAL_CHARS_MAX: usize = 300;
/// Time between two rounds of clean-up.
const REAP_INTERVAL: Duration = Duration::from_secs(10);

/// One member of a cluster.
pub struct Node {
    core: Context,
    members: Members,
    detector: Detector,
    spec: Spec,
    endpoints: Endpoints,
    acks: Acks,
    session_keys: SessionKeys,
    reachability: Reachability,
    /// The tags of the CAs that have issued this node's certificate and its reserve.
    own_cas: (u32, u32),
}

/// What is known of a datagram when its sections are handled.
#[derive(Debug, Clone, Copy)]
struct Datagram {
    sender: NodeId,
    len: usize,
    endpoints_digest: Option<[u8; 8]>,
    /// A digest beside a SWIM packet asks for an answer. An answer comes alone.
    is_question: bool,
}

fn set_first_timers(core: &mut Context, now: Now) {
    let jitter = core.random_up_to(SYNC_INTERVAL_MIN);
    let heartbeat = core.random_up_to(core.config.probe_period);
    core.timers.set(now.mono, Alarm::Rejoin);
    core.timers.set(now.mono + heartbeat, Alarm::Heartbeat);
    core.timers.set(now.mono + SYNC_INTERVAL_MIN / 2 + jitter, Alarm::Sync);
    core.timers.set(now.mono + REAP_INTERVAL, Alarm::Reap);
    SessionKeys::schedule(core, now);
}

impl Node {
    /// Starts a node. It does nothing until the first `handle_*`; [`Node::next_timeout`] is due at once.
    pub fn new(start: Start, now: Now) -> Self {
        Self::withdrawing(start, now, |_, _| None)
    }

    /// Starts a node whose machine may have booted. `new_state` is asked about each stored endpoint. Its answers are in force from
    /// the first moment, even if they cannot be stored, so this node vouches for no endpoint that has died with the machine.
    pub fn withdrawing(
        start: Start,
        now: Now,
        new_state: impl Fn(EndpointName, &Endpoint) -> Option<EndpointState>,
    ) -> Self {
        let Start { cluster, id, generation, addr, meta, anchors, credential, .. } = start;
        let me = Identity { id, generation, addr };
        let role = credential.certified().role;
        let meta = NodeMeta { started_generation: generation, role, protocols: Since(Protocol::SPOKEN), ..meta };
        let mut rng = ChaCha12Rng::from_seed(start.seed);
        let mut channel_seed = [0; 32];
        rng.fill_bytes(&mut channel_seed);
        let channel = Channel::new(cluster, id, channel_seed);
        let foca_rng = ChaCha12Rng::from_rng(&mut rng);
        let revision = generation::first_revision(generation);
        let signer = Signer::new(cluster, credential.clone());
        let spec = Spec::new(cluster, anchors, credential);
        let mut core = Context::new(start.config, me, revision, rng, channel, signer);
        set_first_timers(&mut core, now);
        let signed = core.signer.sign_meta(core.head(Version { generation, seq: 1 }, now.unix_ms / 1_000), &meta, &[]);
        let own_cas = (meta.details.certificate_ca, meta.details.reserve_ca);
        let members = Members::new(&core.config, now, me, meta, signed, start.contacts, foca_rng);
        let mut node = Self {
            core,
            members,
            detector: Detector::default(),
            spec,
            endpoints: Endpoints::new(id),
            acks: Acks::default(),
            session_keys: SessionKeys::default(),
            reachability: Reachability::default(),
            own_cas,
        };
        node.endpoints.follow_mutant(&node.core.config);
        node.load_specs(start.specs, start.collected, start.proofs);
        node.continue_rotation(now);
        if own_cas.1 != 0 {
            // The disk may lack the step that the reserve belongs to.
            node.core.timers.set_by(now.mono, Alarm::Resign);
        }
        node.endpoints.restore(&mut node.core, start.tables, new_state);
        node.members.load_known_members(&mut node.core, now, start.known_members);
        node
    }

    /// Membership, and the parts that it works with.
    const fn split(&mut self) -> (&mut Members, Parts<'_>) {
        let Self { core, members, detector, spec, endpoints, .. } = self;
        (members, Parts { core, detector, spec, endpoints })
    }

    // ---- datagrams -----------------------------------------------------------------------------------------------

    /// Handles a datagram as it was received; it is opened in place. Anything that is not authentic is counted and
    /// dropped. Returns the sender of an authentic datagram.
    pub fn handle_datagram(&mut self, now: Now, datagram: &mut [u8]) -> Option<NodeId> {
        let len = datagram.len();
        if len > self.core.config.datagram_bytes_max {
            self.core.stats.count_drop(DropCause::Oversized);
            return None;
        }
        let outcome = match self.core.channel.open(datagram) {
            Ok(opened) => self.handle_payload(now, opened.sender, opened.payload, len).map(|()| opened.sender),
            Err(cause) => Err(cause),
        };
        if let Err(cause) = outcome {
            self.core.stats.count_drop(cause);
            if self.core.config.has(Mutant::TrustForged) && cause == DropCause::Forged {
                let (members, mut parts) = self.split();
                members.trust_forged(&mut parts, now);
            }
        }
        self.members.schedule_missing_meta(&mut self.core, now);
        outcome.ok()
    }

    fn handle_payload(&mut self, now: Now, sender: NodeId, payload: &[u8], len: usize) -> Result<(), DropCause> {
        let sections = packet::sections(payload).map_err(|_| DropCause::Malformed)?;
        self.members.heard(sender, now);
        self.detector.health_mut().heard(now);
        if self.core.config.has(Mutant::HearingEndsIsolation) {
            self.answered(now);
        }
        let endpoints_digest = sections.iter().find_map(|section| match section {
            Section::EndpointsDigest(digest) => Some(*digest),
            _ => None,
        });
        let is_question = sections.iter().any(|section| matches!(section, Section::Swim(_)));
        // Metadata first: a leave has to be known before the failure that it explains.
        let (members, mut parts) = self.split();
        for section in &sections {
            if let Section::Meta(metas) = section {
                metas.iter().for_each(|meta| members.handle_announced_meta(&mut parts, now, sender, meta));
            }
        }
        let datagram = Datagram { sender, len, endpoints_digest, is_question };
        let mut kind = PacketKind::Metadata;
        for section in sections {
            kind = self.handle_section(now, datagram, section)?.unwrap_or(kind);
        }
        self.core.stats.count_received(kind, len);
        Ok(())
    }

    /// Passes one section to the part that it is for. Returns what the datagram is counted as, if the section decides
    /// it.
    fn handle_section(
        &mut self,
        now: Now,
        datagram: Datagram,
        section: Section<'_>,
    ) -> Result<Option<PacketKind>, DropCause> {
        let Datagram { sender, len, endpoints_digest, is_question } = datagram;
        let Self { core, members, detector, spec, endpoints, acks, reachability, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        let kind = match section {
            Section::Swim(packet) => members.handle_swim_packet(parts, now, sender, packet)?,
            Section::Probe(message) => {
                members.handle_probe_message(parts, now, sender, message);
                PacketKind::IndirectProbe
            }
            Section::Digest(state) => {
                let digests = Digests { state, endpoints: endpoints_digest, is_question };
                members.handle_digests(parts, now, sender, digests);
                return Ok((!is_question).then_some(PacketKind::Endpoints));
            }
            Section::SpecAck(message) => {
                acks.handle_spec_ack(parts, members.list(), now, sender, message);
                PacketKind::Acks
            }
            Section::EndpointAck(message) => {
                acks.handle_endpoint_ack(parts, members.list(), now, sender, message);
                PacketKind::Acks
            }
            Section::RelayedAck(message) => {
                acks.handle_relayed(parts, members.list(), now, sender, message);
                PacketKind::Acks
            }
            Section::Deltas(deltas) => {
                parts.endpoints.handle_deltas(parts.core, members.list(), now, sender, deltas);
                acks.follow_endpoints(parts, members.list());
                PacketKind::Endpoints
            }
            Section::IHave(announced) => {
                parts.endpoints.handle_ihave(parts.core, now, sender, &announced);
                PacketKind::Endpoints
            }
            Section::IWant(wants) => {
                parts.endpoints.handle_iwant(parts.core, members.list(), sender, &wants);
                PacketKind::Endpoints
            }
            Section::Reachability(message) => {
                reachability.handle_message(parts.core, members.list(), now, sender, len, &message);
                PacketKind::IndirectProbe
            }
            Section::Specs(batch) => {
                batch.into_specs().for_each(|signed| _ = self.handle_spec(now, signed, News::Heard));
                return Ok(None);
            }
            Section::SpecBroadcasts(broadcasts) => {
                self.handle_spec_broadcasts(now, sender, broadcasts);
                PacketKind::Specs
            }
            Section::SpecHave(announced) => {
                announced.into_iter().for_each(|have| parts.spec.handle_have(parts.core, now, sender, have));
                PacketKind::Specs
            }
            Section::SpecWant(slots) => {
                parts.spec.handle_want(parts.core, members.list(), sender, &slots);
                PacketKind::Specs
            }
            section => {
                members.handle_meta_section(parts.core, now, sender, section);
                return Ok(None);
            }
        };
        Ok(Some(kind))
    }

    /// The kernel reports that `to` refuses datagrams (ICMP port unreachable). Such messages can be forged, so they
    /// only make the failure detector look sooner.
    pub fn handle_icmp_refusal(&mut self, now: Now, to: SocketAddr) {
        let (members, mut parts) = self.split();
        members.handle_icmp_refusal(&mut parts, now, to);
    }

    // ---- RPCs ----------------------------------------------------------------------------------------------------

    /// Answers a request that `peer` made over TLS.
    ///
    /// # Errors
    /// [`DecodeError`] when the request is malformed, or when its sender may not make it; then nothing was changed.
    pub fn handle_request(&mut self, now: Now, peer: Peer, request: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let reply = match Request::from_bytes(request) {
            Err(error @ DecodeError::Protocol(_)) => Reply::Refused(error.to_string()),
            request => self.serve(now, peer, request?)?,
        };
        self.core.stats.rpcs_answered += 1;
        Ok(reply.answer_to(request))
    }

    fn serve(&mut self, now: Now, peer: Peer, request: Request) -> Result<Reply, DecodeError> {
        // A requester relies on the answer, so it has to come from a node that stays.
        if !self.core.phase.is_member() {
            return Ok(Reply::Leaving);
        }
        if let Some(reply) = self.spec.answer_removed(&self.core, peer) {
            return Ok(reply);
        }
        // The peer has answered the handshake of this node.
        self.answered(now);
        let Self { core, members, detector, spec, endpoints, reachability, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        members.reached();
        Ok(match request {
            Request::Alive { suspicion, challenge } => {
                let answer = members.answer_probe(parts, now, suspicion, challenge);
                let Answer { generation, incarnation, signature } = answer;
                Reply::Alive { generation, incarnation, signature }
            }
            Request::Sync { sender, members: digest, specs: _ } => {
                parts.spec.fetch_deletions_soon(parts.core, now);
                return members.serve_sync(parts, now, peer, *sender, digest);
            }
            Request::PushMembers { members: entries } => {
                members.members_pushed(parts, now, peer.id, entries);
                Reply::Done
            }
            Request::CompareMembers { bucket_count, buckets, versions } => {
                Reply::MemberDifferences(members.compare_members(parts.core, now, (bucket_count, &buckets), &versions))
            }
            Request::FetchMeta { owners } => Reply::Meta(members.fetch_known_metas(parts, &owners)),
            Request::CompareSpecs { from, to, versions } => parts.spec.compare(from, to, &versions),
            Request::CompareSpecBuckets { digests } => parts.spec.compare_buckets(&digests),
            Request::FetchDeletions { from } => Reply::Deletions(parts.spec.deletions_from(from)),
            Request::PushSpecs { specs } => {
                parts.spec.pushed(specs);
                self.handle_received_specs(now);
                Reply::Done
            }
            Request::FetchSpecs { slots } => parts.spec.fetch(&slots),
            Request::HasSpecs { have } => Reply::HasSpecs(parts.spec.has_stored(parts.core, &have)),
            Request::Endpoints(request) => {
                Reply::Endpoints(parts.endpoints.serve(parts.core, members.list(), now, peer, request))
            }
            Request::TestReachability { nonce, timeout_ms } => {
                let timeout = Duration::from_millis(timeout_ms.into());
                Reply::Reachability(reachability.serve(parts.core, members.list(), now, peer.id, nonce, timeout))
            }
        })
    }

    /// Handles the result of an [`Effect::Rpc`].
    pub fn handle_reply(&mut self, now: Now, id: RpcId, outcome: Result<(Peer, &[u8]), RpcError>) {
        let Some(purpose) = self.core.rpc_ended(id) else { return };
        self.core.note_interruption(now);
        let outcome = outcome.and_then(|(peer, bytes)| {
            let reply = Reply::from_bytes(bytes).ok();
            // The only thing that a removed node can tell is that this node was removed, too.
            let is_valid = !self.spec.is_removed(&self.core, peer.id) || matches!(reply, Some(Reply::Removed(_)));
            if is_valid { Ok((peer, reply)) } else { Err(RpcError::WrongPeer) }
        });
        let is_probe = purpose.is_probe();
        if matches!(&outcome, Ok((_, reply)) if is_probe || reply.is_some()) {
            self.answered(now);
        }
        match outcome {
            // This node was removed, and gets the entry.
            Ok((_, Some(Reply::Removed(batch)))) => {
                batch.into_specs().take(1).for_each(|signed| _ = self.handle_spec(now, signed, News::Old));
            }
            Ok((peer, Some(Reply::Refused(why)))) if !is_probe => {
                self.core.refusal = Some((peer.id, why.chars().take(REFUSAL_CHARS_MAX).collect()));
                self.handle_failed_rpc(now, purpose);
            }
            // These deltas have waited while this process stood still. Their records may be deleted by now.
            Ok((_, Some(Reply::Endpoints(EndpointReply::Deltas { .. }))))
                if !is_probe && self.core.was_interrupted(id) =>
            {
                self.handle_failed_rpc(now, purpose);
            }
            outcome if is_probe => self.handle_probe_reply(now, purpose, outcome.map(|(_, reply)| reply)),
            Ok((peer, Some(reply))) => {
                self.core.refusal.take_if(|(by, _)| *by == peer.id);
                self.handle_state_reply(now, purpose, peer, reply);
            }
            Ok((_, None)) | Err(_) => self.handle_failed_rpc(now, purpose),
        }
        self.follow_syncs(now);
    }

    /// A sync that has just ended may complete the lists, or the tables of a network.
    fn follow_syncs(&mut self, now: Now) {
        if std::mem::take(&mut self.core.has_just_synced) || !self.core.synced.is_empty() {
            let (members, mut parts) = self.split();
            members.follow_completeness(&mut parts, now);
        }
        self.endpoints.follow_arrivals(&mut self.core, self.members.list(), now);
    }

    fn handle_probe_reply(&mut self, now: Now, purpose: RpcPurpose, outcome: Result<Option<Reply>, RpcError>) {
        let Self { core, members, detector, spec, endpoints, reachability, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        let answer = |reply| match reply {
            Some(Reply::Alive { generation, incarnation, signature }) => {
                Some(Answer { generation, incarnation, signature })
            }
            _ => None,
        };
        match purpose {
            RpcPurpose::Probe(target) => members.handle_connection(parts, now, target, outcome.map(answer)),
            RpcPurpose::IndirectProbe(target, requester) => {
                parts.detector.handle_indirect_connection(parts.core, now, (target, requester), outcome.map(answer));
            }
            RpcPurpose::DirectPath(id) => parts.detector.path_connected(parts.core, now, id, &outcome),
            RpcPurpose::NearPath(id) => parts.detector.near_path_connected(id, &outcome),
            RpcPurpose::TestReachability(id) => {
                reachability.handle_reply(parts.core, members.list(), now, id, outcome);
            }
            RpcPurpose::Callback(id) => {
                reachability.called_back(parts.core, members.list(), now, id, outcome.map(|_| ()));
            }
            _ => {}
        }
    }

    fn handle_state_reply(&mut self, now: Now, purpose: RpcPurpose, peer: Peer, reply: Reply) {
        let Self { core, members, detector, spec, endpoints, acks, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        if purpose == RpcPurpose::FirstSync {
            members.first_sync_answered(now);
        }
        match (purpose, reply) {
            (RpcPurpose::Sync | RpcPurpose::FirstSync, Reply::State { members: entries, specs, endpoints }) => {
                members.list_received(parts, now, Responder { peer, specs, endpoints }, entries);
                parts.spec.fetch_deletions_soon(parts.core, now);
            }
            (
                RpcPurpose::Sync | RpcPurpose::FirstSync,
                Reply::MemberBuckets { members: entries, buckets, specs, endpoints },
            ) => {
                members.buckets_received(parts, now, Responder { peer, specs, endpoints }, (entries, buckets));
                parts.spec.fetch_deletions_soon(parts.core, now);
            }
            (RpcPurpose::CompareMembers(number), Reply::MemberDifferences(page)) => {
                members.page_received(parts, now, number, Some((peer.id, page)));
                parts.spec.fetch_deletions_soon(parts.core, now);
            }
            (RpcPurpose::CompareMembers(number), _) => members.page_received(parts, now, number, None),
            (RpcPurpose::FetchDeletions(manager, from), Reply::Deletions(deletions)) => {
                let outcome =
                    parts.spec.deletions_fetched(parts.core, members.list(), now, peer, (manager, from), deletions);
                self.deletions_remembered(now, outcome);
            }
            (RpcPurpose::CompareSpecs(comparison), Reply::SpecDifferences { specs, wanted, until }) => {
                parts.spec.compared(now, peer, comparison, specs, wanted, until);
                self.handle_received_specs(now);
            }
            (RpcPurpose::CompareSpecs(comparison), Reply::SpecBuckets { differing }) => {
                let list = members.list();
                if let Some(digest) = parts.spec.buckets_compared(parts.core, peer, comparison, differing) {
                    parts.endpoints.state_synced(parts.core, list, now, peer, digest);
                }
            }
            (RpcPurpose::FetchSpecs(from), reply) => self.specs_fetched(now, from, Some(reply)),
            (RpcPurpose::CompareEndpoints(scopes), Reply::Endpoints(reply)) => {
                parts.endpoints.handle_reply(parts.core, members.list(), now, peer, scopes, reply);
            }
            (RpcPurpose::FirstTables { network, number, scopes }, Reply::Endpoints(reply)) => {
                parts.endpoints.arrival_answered(now, peer.id, (network, number), &reply);
                parts.endpoints.handle_reply(parts.core, members.list(), now, peer, scopes, reply);
            }
            (RpcPurpose::FetchDeltas(from), reply) => {
                if let Reply::Endpoints(EndpointReply::Deltas { deltas, .. }) = reply {
                    parts.endpoints.receive(parts.core, members.list(), now, peer, deltas);
                }
                parts.endpoints.fetch_ended(parts.core, now, from);
            }
            (RpcPurpose::FetchMeta, Reply::Meta(metas)) => {
                metas.iter().for_each(|meta| members.handle_announced_meta(parts, now, peer.id, meta));
            }
            (RpcPurpose::FindForgotten, Reply::Meta(metas)) => members.forget_departed(parts, now, peer.id, &metas),
            (
                RpcPurpose::AwaitAck(nonce),
                Reply::HasSpecs(true) | Reply::Endpoints(EndpointReply::HasVersion(true)),
            ) => {
                acks.acked(parts, members.list(), peer.id, nonce);
            }
            (RpcPurpose::Leave, Reply::Done) => members.leave_ended(parts.core, true),
            (RpcPurpose::Leave, Reply::Leaving) => members.push_leave_again(parts.core),
            _ => {}
        }
    }

    fn handle_failed_rpc(&mut self, now: Now, purpose: RpcPurpose) {
        self.core.stats.rpcs_failed += 1;
        match purpose {
            RpcPurpose::Leave => self.members.push_leave_again(&mut self.core),
            RpcPurpose::CompareMembers(number) => {
                let (members, mut parts) = self.split();
                members.page_received(&mut parts, now, number, None);
            }
            RpcPurpose::FirstSync => {
                let (members, mut parts) = self.split();
                members.merge_lists(&mut parts, now);
            }
            RpcPurpose::FetchSpecs(peer) => self.specs_fetched(now, peer, None),
            RpcPurpose::FetchDeltas(peer) => self.endpoints.fetch_ended(&mut self.core, now, peer),
            RpcPurpose::CompareEndpoints(_) | RpcPurpose::FirstTables { .. } => {
                self.endpoints.comparison_failed(&mut self.core, now);
            }
            _ => {}
        }
    }

    // ---- the local program ---------------------------------------------------------------------------------------

    /// Carries out a command of the local program.
    pub fn handle_command(&mut self, now: Now, command: Command) {
        let Self { core, members, detector, spec, endpoints, acks, reachability, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        match command {
            Command::Leave => members.leave(parts, now, |meta| meta.left = true),
            Command::Maintenance(seconds) => members.leave(parts, now, |meta| meta.maintenance_s = seconds),
            Command::Shutdown => members.update_own_meta(parts.core, now, |meta| meta.shuts_down = Since(true)),
            Command::CannotStore(is_so) => {
                members.update_own_meta(parts.core, now, |meta| meta.cannot_store = Since(is_so));
            }
            Command::AddContacts(addresses) => {
                members.add_contacts(parts.core.me.addr, addresses);
                parts.core.timers.set(now.mono, Alarm::Rejoin);
            }
            Command::Seeds(addresses) => members.set_seeds(parts.core, now, addresses),
            Command::OwnSpecsStored(specs) => self.own_specs_stored(now, specs),
            Command::SpecStored { slot, spec } => self.spec_stored(now, slot, &spec),
            Command::DeltaStored(delta) => parts.endpoints.delta_stored(parts.core, members.list(), now, delta),
            Command::DeltaStoreFailed => parts.endpoints.delta_store_failed(parts.core, now),
            Command::LeaderTerm(term) => {
                members.update_details(parts.core, now, |details| details.leader_term = term);
            }
            Command::Applied(revision) => acks.applied_reported(parts, members.list(), now, revision),
            Command::AppliedOfServices(revisions) => parts.endpoints.report_applied_services(revisions),
            Command::ServicesAgent(number) if Since(number) != members.meta().services_agent => {
                members.update_own_meta(parts.core, now, |meta| meta.services_agent = Since(number));
            }
            Command::ServicesAgent(_) => {}
            Command::Metadata(metadata) => {
                members.update_details(parts.core, now, |details| details.metadata = metadata);
            }
            Command::Certificates { expires_at_ms, ca, reserve_ca } => {
                self.own_cas = (ca, reserve_ca);
                self.announce_cas(now, Some(expires_at_ms));
            }
            Command::TrustAnchors(anchors) => {
                parts.spec.set_anchors(anchors);
                members.sync_again(parts.core, now);
                self.renew_signer(now);
            }
            Command::FollowRestoredManager(theirs) => self.follow_restored_manager(now, theirs),
            Command::Credential(credential) => {
                parts.spec.set_credential(credential);
                parts.core.timers.set(now.mono, Alarm::Resign);
                self.renew_signer(now);
            }
            Command::ChangeAddress(addr) => members.change_address(parts, now, addr),
            Command::DataPath(addr) if addr != members.meta().data_path_addr => {
                members.update_own_meta(parts.core, now, |meta| meta.data_path_addr = addr);
            }
            Command::DataPath(_) => {}
            Command::TestReachability { nonce, nodes, window } => {
                reachability.start(parts.core, members.list(), now, nonce, nodes, window);
            }
        }
    }

    /// Writes into this node's own endpoint tables. The write takes effect when the caller has stored the delta of
    /// [`Effect::StoreDelta`], but [`Write::SetHealth`] at once. Returns the version that it leads to; none: it changes nothing. If such
    /// a result overtakes a write, the write takes effect under a later version.
    ///
    /// # Errors
    /// [`WriteError`] when a limit is exceeded; then nothing was changed.
    pub fn handle_write(&mut self, now: Now, write: Write) -> Result<Option<VersionRef>, WriteError> {
        self.endpoints.write(&mut self.core, self.members.list(), now, write)
    }

    /// Deletes own endpoints at once, as their lease has ended. Returns whether any was there. A
    /// [pending write](Node::has_pending_write) of such an endpoint brings it back.
    pub fn handle_withdrawal(&mut self, now: Now, network: NetworkId, ids: &BTreeSet<EndpointId>) -> bool {
        self.endpoints.withdraw(&mut self.core, self.members.list(), now, (network, ids))
    }

    /// Signs spec entries. They are not in force yet: store them, then pass them to [`Command::OwnSpecsStored`].
    ///
    /// # Errors
    /// [`SpecChangeError`] for the first change that is refused; then no entry is signed.
    pub fn handle_spec_changes(
        &mut self,
        now: Now,
        changes: Vec<SpecChange>,
    ) -> Result<Vec<SignedSpec>, SpecChangeError> {
        let managers = self.manager_ids();
        self.spec.sign_changes(&self.core, self.members.list(), now, managers, changes)
    }

    /// [`Node::handle_spec_changes`] with a certificate that is not in force yet: for `init --force-new-cluster`, under
    /// a CA that this node does not trust yet.
    ///
    /// # Errors
    /// [`SpecChangeError`] for the first change that is refused; then no entry is signed.
    pub fn handle_spec_changes_as(
        &mut self,
        now: Now,
        credential: Credential,
        changes: Vec<SpecChange>,
    ) -> Result<Vec<SignedSpec>, SpecChangeError> {
        let own = self.spec.set_credential(credential);
        let signed = self.handle_spec_changes(now, changes);
        self.spec.set_credential(own);
        signed
    }

    /// Asks all members whether they have these spec entries, or later ones. Returns the nonce of the question; none:
    /// too many questions are open.
    pub fn handle_await_spec_acks(&mut self, now: Now, versions: Vec<SpecVersion>) -> Option<u32> {
        let Self { core, members, endpoints, acks, .. } = self;
        acks.wait(core, members.list(), endpoints, now, AckSubject::Specs(versions))
    }

    /// The same for a version of an endpoint table: asks all members that hold the table.
    pub fn handle_await_endpoint_acks(&mut self, now: Now, version: VersionRef) -> Option<u32> {
        let Self { core, members, endpoints, acks, .. } = self;
        acks.wait(core, members.list(), endpoints, now, AckSubject::Endpoints(version))
    }

    /// The caller knows that the lists are complete, for example because this node is the only member.
    pub fn set_complete(&mut self, now: Now) {
        self.members.set_complete(&mut self.core);
        self.follow_syncs(now);
    }

    /// Drops a question.
    pub fn stop_awaiting_acks(&mut self, nonce: u32) {
        self.acks.stop(&mut self.core, nonce);
    }

    /// The next thing that the caller has to do; none when there is nothing left.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.core.next_effect()
    }

    // ---- timers --------------------------------------------------------------------------------------------------

    /// Does what is due. Call it at [`Node::next_timeout`]; late calls are fine.
    pub fn handle_timeout(&mut self, now: Now) {
        self.core.note_interruption(now);
        let late = self.core.timers.overdue(now.mono);
        if self.detector.health_mut().woken(now, late) {
            self.process_was_stopped(now, late);
        }
        while let Some(timer) = self.core.timers.pop_due(now.mono) {
            let (members, mut parts) = self.split();
            match timer {
                Timer::Alarm(alarm) => self.handle_alarm(now, alarm),
                Timer::Foca(timer) => members.handle_foca_timer(&mut parts, now, timer),
                Timer::ProbeTimeout(probe, target) => members.probe_timed_out(&mut parts, now, probe, target),
                Timer::GossipedSuspicion(identity) => members.check_gossiped_suspicion(&mut parts, now, identity),
            }
        }
        self.follow_syncs(now);
    }

    fn handle_alarm(&mut self, now: Now, alarm: Alarm) {
        let Self { core, members, detector, spec, endpoints, acks, session_keys, reachability, .. } = self;
        let parts = &mut Parts { core, detector, spec, endpoints };
        match alarm {
            Alarm::Sync => members.sync_timer(parts, now),
            Alarm::Rejoin => members.rejoin_timer(parts, now),
            Alarm::Broadcast => members.broadcast_timer(parts, now),
            Alarm::SessionKey => {
                if session_keys.handle_timer(parts.core, now) {
                    members.update_own_meta(parts.core, now, |_| {});
                }
            }
            Alarm::MergeLists => members.merge_lists(parts, now),
            Alarm::SpecBroadcasts => self.send_spec_broadcasts(now),
            Alarm::SpecHave => parts.spec.send_have(parts.core, members.list(), now),
            Alarm::SpecWant => parts.spec.send_want(parts.core, members.list(), now),
            Alarm::ReceivedSpecs => self.handle_received_specs(now),
            Alarm::FetchDeletions => parts.spec.fetch_deletions(parts.core, members.list(), now),
            Alarm::ReturnedValues => parts.spec.report_returned_values(parts.core, members.list()),
            Alarm::Resign => {
                parts.spec.resign_entries(parts.core, now);
                self.announce_cas(now, None);
            }
            Alarm::SignTables => parts.endpoints.renew_signatures(parts.core),
            Alarm::MissingMeta => members.request_missing_meta(parts.core, now),
            Alarm::KnownMembers => members.list_known_members(parts, now),
            Alarm::Completeness => members.follow_completeness(parts, now),
            Alarm::Reap => self.reap(now),
            Alarm::LeaveDeadline => members.leave_ended(parts.core, false),
            Alarm::Unmute => members.unmute(parts, now),
            Alarm::ChangeAddress => members.announce_address(parts, now),
            Alarm::Gossip => members.gossip_timer(parts, now),
            Alarm::Acks(nonce) => acks.handle_timer(parts, members.list(), now, nonce),
            Alarm::AppliedReport => acks.applied_reported(parts, members.list(), now, None),
            Alarm::Heartbeat => {
                parts.detector.send_heartbeat(parts.core, members.list(), now);
                parts.detector.end_lone_isolation(parts.core, members.list(), now);
                members.follow_cut_off(parts, now);
            }
            Alarm::HeartbeatAck(target) => {
                parts.detector.heartbeat_timed_out(parts.core, members.list(), now, target);
            }
            Alarm::HeartbeatMissing(from) => parts.detector.heartbeat_missing(parts.core, members.list(), now, from),
            Alarm::Probe(target) => {
                let verdict = parts.detector.handle_timer(parts.core, members.list(), now, target);
                members.apply_verdict(parts, now, verdict);
            }
            Alarm::IndirectProbe(target, requester) => {
                parts.detector.handle_indirect_timer(parts.core, members.list(), now, (target, requester));
            }
            Alarm::DirectPaths => members.check_paths(parts, now),
            Alarm::NearPaths => members.check_near_paths(parts, now),
            Alarm::Reachability(nonce) => reachability.handle_timer(parts.core, members.list(), now, nonce),
            Alarm::Deltas => parts.endpoints.send_queued(parts.core, members.list(), now),
            Alarm::ReceivedDeltas => parts.endpoints.apply_received(parts.core, members.list(), now),
            Alarm::IHave => parts.endpoints.send_ihave(parts.core, members.list(), now),
            Alarm::IWant => parts.endpoints.send_iwant(parts.core, members.list(), now),
            Alarm::CompareNetwork(network) => {
                _ = parts.endpoints.compare_network(parts.core, members.list(), network);
            }
            Alarm::Arrivals => parts.endpoints.follow_arrivals(parts.core, members.list(), now),
            Alarm::JoinWithoutTables => parts.endpoints.join_without_tables(parts.core),
            Alarm::Return(id) => parts.endpoints.hold_ended(parts.core, members.list(), now, id),
            Alarm::RepairDisk => parts.endpoints.repair_disk(parts.core),
            Alarm::DigestDifference => parts.endpoints.difference_timer(parts.core, members.list(), now),
        }
    }

    /// Periodic clean-up of everything that depends on members.
    fn reap(&mut self, now: Now) {
        self.core.timers.set(now.mono + REAP_INTERVAL, Alarm::Reap);
        self.detector.report_health(&mut self.core, self.members.list(), now);
        let (members, mut parts) = self.split();
        members.reap(&mut parts, now);
        self.collect_deletions(now);
        self.spec.fetch_deletions_soon(&mut self.core, now);
        let (members, mut parts) = self.split();
        parts.endpoints.tidy();
        if parts.core.phase.has_synced() {
            for peer in parts.endpoints.digest_peers(parts.core, members.list()) {
                members.send_digest(&mut parts, now, peer);
            }
        }
        parts.endpoints.retire_down(members.list(), now);
    }

    /// A member has answered a message of this node.
    fn answered(&mut self, now: Now) {
        self.detector.reached(&mut self.core, self.members.list(), now);
    }

    /// This process was stopped for a while: its clocks and receive buffer do not show what happened meanwhile.
    fn process_was_stopped(&mut self, now: Now, stopped: Duration) {
        let (members, mut parts) = self.split();
        members.restart_probes(&mut parts, now);
        parts.endpoints.distrust_buffer(now, stopped);
        parts.detector.report_health(parts.core, members.list(), now);
    }
}

#[cfg(test)]
pub(crate) mod tests;
