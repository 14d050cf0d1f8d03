//! Acknowledgements: waits until all members have certain spec entries, or a version of an endpoint table (`--wait`).
//!
//! Each member is asked by datagram, in rounds, until it answers that it has them or something later. Members that are
//! reached over TCP only are asked over TLS, and those behind a broken link through a [`relay`]. A member that goes down, leaves or is removed meanwhile no longer counts,
//! nor does a member that is not attached to the network of the endpoints.
//!
//! A node acknowledges a spec entry when it is on its disk. Endpoints of other nodes are held in memory only, so a node
//! acknowledges them as soon as it has them, and a program on it that reports so has applied them
//! ([`Command::Applied`](super::Command::Applied)). That also holds for the node that asks. A node remembers a question that comes
//! too early, so the later rounds only make up for lost datagrams.
//!
//! A member that cannot store will not confirm a spec entry. It is asked, and stays among the missing ones, but no wait lasts for it.
//!
//! Inputs: [`Acks::wait`], answers, reports of the program that applies endpoints. Output: [`Event::Acked`].

mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::relay::Relayed;
use super::context::{Context, RpcPurpose};
use super::counters::PacketKind;
use super::endpoints::Endpoints;
use super::events::Event;
use super::members::member::Identity;
use super::members::member_list::MemberList;
use super::mutants::Mutant;
use super::parts::Parts;
use super::spec::Spec;
use super::time::{Instant, Now};
use super::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::endpoint_delta::{EndpointAck, EndpointRequest, Scope, VersionRef};
use crate::wire::packet::SpecAck;
use crate::wire::relayed_ack::Question;
use crate::wire::rpc::Request;
use crate::wire::signed_spec::SpecVersion;

/// Questions that may be open at once. One more is refused.
pub const WAITS_MAX: usize = 64;
/// Members asked in one round.
const ASKED_AT_ONCE: usize = 128;
/// Time between two rounds while some members have not been asked yet.
const ROUND: Duration = Duration::from_millis(20);
/// Time before the second round.
const FIRST: Duration = Duration::from_millis(5);
/// Longest time between two rounds when all members have been asked. It starts with [`FIRST`] and doubles.
const RETRY_MAX: Duration = Duration::from_millis(320);
/// Time-out of a question over TLS.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a report of [`Command::Applied`](super::Command::Applied) counts.
pub const APPLIED_REPORT_TTL: Duration = Duration::from_secs(60);
/// Questions of other members that wait for their answer, at most. Further ones are asked again.
const OWED_MAX: usize = 256;
/// Spec entries in one datagram, at most. A question about more goes over TLS.
const SPECS_MAX: usize = 24;

/// What members are asked for.
#[derive(Debug, Clone)]
pub(super) enum AckSubject {
    /// All of these spec entries, or later ones.
    Specs(Vec<SpecVersion>),
    /// This version of an endpoint table. Only members that hold the table are asked.
    Endpoints(VersionRef),
}

/// An open question.
#[derive(Debug)]
struct Wait {
    subject: AckSubject,
    pending: BTreeSet<NodeId>,
    acked: BTreeSet<NodeId>,
    asked_up_to: Option<NodeId>,
    retry: Duration,
    relayed: Option<Relayed>,
    /// The question about its [prerequisite](Endpoints::prerequisite). A member is asked only when it has answered that one.
    earlier: Option<u32>,
}

/// The question of another member that this node cannot confirm yet.
#[derive(Debug)]
struct Owed {
    /// The sender of the question. A later process of the member uses the same nonces.
    to: Identity,
    subject: AckSubject,
    /// The question, if the sender has relayed it.
    relayed: Option<Question>,
    /// The member has asked again by then, if it still waits.
    until: Instant,
}

/// The sender of a question and its nonce. For a relayed question, also its asker and its part.
type OwedKey = (NodeId, u32, Option<(NodeId, u16)>);

/// Open questions by nonce.
#[derive(Debug, Default)]
pub(super) struct Acks {
    waits: BTreeMap<u32, Wait>,
    owed: BTreeMap<OwedKey, Owed>,
    /// The member that has last brought an acknowledgement of another one.
    last_relay: Option<NodeId>,
}

/// Members whose answer counts.
fn concerned(members: &MemberList, endpoints: &Endpoints, subject: &AckSubject) -> impl Iterator<Item = NodeId> {
    let network = match subject {
        AckSubject::Endpoints(VersionRef { scope: Scope::Network(network), .. }) => Some(*network),
        AckSubject::Endpoints(_) | AckSubject::Specs(_) => None,
    };
    let store = endpoints.store();
    members
        .iter()
        .filter(|member| member.status.is_up())
        .map(|member| member.swim.identity.id)
        .filter(move |id| network.is_none_or(|network| store.is_attached(network, *id)))
}

impl Wait {
    /// Members that have not acknowledged yet. This node is among them if a program on it has not applied the change.
    fn unacked(&self, me: NodeId, members: &MemberList, endpoints: &Endpoints) -> impl Iterator<Item = NodeId> {
        let me = self.pending.get(&me).copied();
        concerned(members, endpoints, &self.subject).filter(|id| self.pending.contains(id)).chain(me)
    }

    /// Whether no member is left whose answer can come.
    fn is_over(&self, me: NodeId, members: &MemberList, endpoints: &Endpoints) -> bool {
        let cannot_store = |id| members.get(id).and_then(|member| member.meta).is_some_and(|meta| *meta.cannot_store);
        self.unacked(me, members, endpoints).all(|id| matches!(self.subject, AckSubject::Specs(_)) && cannot_store(id))
    }

    /// Asks a member.
    fn ask(&self, parts: &mut Parts<'_>, members: &MemberList, id: NodeId, nonce: u32) {
        let Some(member) = members.get(id) else { return };
        let (to, tcp_only) = (member.swim.identity, member.tcp_only);
        // Anti-entropy brings no deletion to a member without the deleted value. In the early rounds, the deletion may still be on its way.
        if let AckSubject::Specs(versions) = &self.subject
            && self.retry == RETRY_MAX
        {
            parts.spec.send_deletions(parts.core, to, tcp_only, versions);
        }
        let request = match &self.subject {
            AckSubject::Specs(versions) if tcp_only || versions.len() > SPECS_MAX => {
                Request::HasSpecs { have: versions.clone() }
            }
            AckSubject::Specs(versions) => {
                return send_spec_ack(parts.core, to, &SpecAck::Request { nonce, versions: versions.clone() });
            }
            AckSubject::Endpoints(version) if tcp_only => Request::Endpoints(EndpointRequest::HasVersion(*version)),
            AckSubject::Endpoints(version) => {
                return send_endpoint_ack(parts.core, to, &EndpointAck::Request { nonce, version: *version });
            }
        };
        parts.core.rpc(to.addr, Some(id), RpcPurpose::AwaitAck(nonce), &request, TIMEOUT);
    }
}

impl Acks {
    /// Open questions.
    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    /// Asks all members. Returns the nonce of the question; none: too many questions are open.
    pub(super) fn wait(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        endpoints: &Endpoints,
        now: Now,
        subject: AckSubject,
    ) -> Option<u32> {
        let prerequisite = match subject {
            AckSubject::Endpoints(version) => endpoints.prerequisite(core.me.id, version),
            AckSubject::Specs(_) => None,
        };
        if self.waits.len() + usize::from(prerequisite.is_some()) >= WAITS_MAX {
            return None;
        }
        let earlier =
            prerequisite.and_then(|version| self.wait(core, members, endpoints, now, AckSubject::Endpoints(version)));
        let nonce = core.next_nonce();
        let mut pending: BTreeSet<_> = concerned(members, endpoints, &subject).collect();
        if matches!(subject, AckSubject::Endpoints(_)) && endpoints.is_applied_reported() {
            pending.insert(core.me.id);
        }
        let retry = FIRST / 2;
        self.waits.insert(
            nonce,
            Wait { subject, pending, acked: BTreeSet::new(), asked_up_to: None, retry, relayed: None, earlier },
        );
        core.timers.set(now.mono, Alarm::Acks(nonce));
        Some(nonce)
    }

    /// Drops a question.
    pub(super) fn stop(&mut self, core: &mut Context, nonce: u32) {
        if let Some(earlier) = self.waits.remove(&nonce).and_then(|wait| wait.earlier) {
            self.stop(core, earlier);
        }
        core.timers.stop(Alarm::Acks(nonce));
    }

    /// Members that have not acknowledged yet; none: there is no such question.
    pub(super) fn missing(
        &self,
        core: &Context,
        members: &MemberList,
        endpoints: &Endpoints,
        nonce: u32,
    ) -> Option<Vec<NodeId>> {
        let wait = self.waits.get(&nonce)?;
        Some(wait.unacked(core.me.id, members, endpoints).collect())
    }

    /// Whether a question has got all answers that can come.
    pub(super) fn is_over(&self, core: &Context, members: &MemberList, endpoints: &Endpoints, nonce: u32) -> bool {
        self.waits.get(&nonce).is_none_or(|wait| wait.is_over(core.me.id, members, endpoints))
    }

    /// Members that have acknowledged; none: there is no such question.
    pub(super) fn acked_by(&self, nonce: u32) -> Option<Vec<NodeId>> {
        Some(self.waits.get(&nonce)?.acked.iter().copied().collect())
    }

    // ---- this node's own acknowledgement -------------------------------------------------------------------------

    /// A program on this node has applied all changes up to a revision; `None`: it reports no longer.
    pub(super) fn applied_reported(
        &mut self,
        parts: &mut Parts<'_>,
        members: &MemberList,
        now: Now,
        revision: Option<u64>,
    ) {
        parts.endpoints.report_applied(revision);
        match revision {
            Some(_) => parts.core.timers.set(now.mono + APPLIED_REPORT_TTL, Alarm::AppliedReport),
            None => parts.core.timers.stop(Alarm::AppliedReport),
        }
        let open: Vec<_> = self.waits.keys().copied().collect();
        open.into_iter().for_each(|nonce| self.check_own_ack(parts, members, nonce));
        self.follow_endpoints(parts, members);
    }

    /// Acknowledges in the name of this node, if it can.
    fn check_own_ack(&mut self, parts: &mut Parts<'_>, members: &MemberList, nonce: u32) {
        let me = parts.core.me.id;
        if let Some(Wait { subject: AckSubject::Endpoints(version), pending, .. }) = self.waits.get(&nonce)
            && pending.contains(&me)
            && parts.endpoints.has_applied(parts.core, *version)
        {
            self.acked(parts, members, me, nonce);
        }
    }

    // ---- questions -----------------------------------------------------------------------------------------------

    /// The next round of a question.
    pub(super) fn handle_timer(&mut self, parts: &mut Parts<'_>, members: &MemberList, now: Now, nonce: u32) {
        self.check_own_ack(parts, members, nonce);
        let Some(pending) = self.missing(parts.core, members, parts.endpoints, nonce) else { return };
        let earlier = self.waits.get(&nonce).and_then(|wait| self.waits.get(&wait.earlier?));
        let unready = earlier.map(|earlier| earlier.pending.clone()).unwrap_or_default();
        let Some(wait) = self.waits.get_mut(&nonce) else { return };
        if wait.is_over(parts.core.me.id, members, parts.endpoints) {
            return parts.core.effect(Event::Acked { nonce });
        }
        let from = wait.asked_up_to;
        let rest = pending.iter().copied().filter(|id| from.is_none_or(|from| *id > from) && !unready.contains(id));
        let batch: Vec<_> = rest.take(ASKED_AT_ONCE).collect();
        wait.asked_up_to = batch.last().copied();
        let after = if batch.len() < ASKED_AT_ONCE {
            wait.asked_up_to = None;
            wait.retry = (wait.retry * 2).min(RETRY_MAX);
            wait.retry
        } else {
            ROUND
        };
        for id in &batch {
            wait.ask(parts, members, *id, nonce);
        }
        self.ask_through_relays(parts.core, members, nonce, &batch, pending.len());
        parts.core.timers.set(now.mono + after, Alarm::Acks(nonce));
    }

    // ---- answers -------------------------------------------------------------------------------------------------

    /// A question about spec entries, or an answer.
    pub(super) fn handle_spec_ack(
        &mut self,
        parts: &mut Parts<'_>,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        message: SpecAck,
    ) {
        match message {
            SpecAck::Request { nonce, versions } => {
                let Some(to) = members.identity(sender) else { return };
                if parts.spec.has_stored(parts.core, &versions) {
                    return send_spec_ack(parts.core, to, &SpecAck::Ack { nonce });
                }
                self.owe(now, (sender, nonce, None), to, AckSubject::Specs(versions), None);
            }
            SpecAck::Ack { nonce } => self.acked(parts, members, sender, nonce),
        }
    }

    fn owe(&mut self, now: Now, key: OwedKey, to: Identity, subject: AckSubject, relayed: Option<Question>) {
        self.owed.retain(|_, owed| now.mono < owed.until);
        if self.owed.len() < OWED_MAX {
            self.owed.insert(key, Owed { to, subject, relayed, until: now.mono + RETRY_MAX });
        }
    }

    /// Whether a member waits for entries to be on this node's disk.
    pub(super) fn are_owed(&self, now: Now) -> bool {
        self.owed.values().any(|owed| now.mono < owed.until && matches!(owed.subject, AckSubject::Specs(_)))
    }

    /// The entry in a slot is on the disk: answers the questions that have waited for it.
    pub(super) fn spec_stored(&mut self, core: &mut Context, members: &MemberList, spec: &Spec, slot: u64) {
        self.answer_owed(core, members, |core, subject| {
            let AckSubject::Specs(versions) = subject else { return false };
            versions.iter().any(|version| version.slot == slot) && spec.has_stored(core, versions)
        });
    }

    /// Deltas have arrived, or a program has applied them: answers the questions that have waited for that.
    pub(super) fn follow_endpoints(&mut self, parts: &mut Parts<'_>, members: &MemberList) {
        self.answer_owed(parts.core, members, |core, subject| {
            matches!(subject, AckSubject::Endpoints(version) if parts.endpoints.has_applied(core, *version))
        });
    }

    fn answer_owed(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        mut is_due: impl FnMut(&Context, &AckSubject) -> bool,
    ) {
        self.owed.retain(|&(id, nonce, asker), Owed { to, subject, relayed, .. }| {
            let is_due = is_due(core, subject);
            if is_due && members.identity(id) == Some(*to) {
                match (asker.zip(relayed.as_ref()), subject) {
                    (Some(((asker, _), question)), _) => relay::answer(core, members, id, asker, question),
                    (None, AckSubject::Specs(_)) => send_spec_ack(core, *to, &SpecAck::Ack { nonce }),
                    (None, AckSubject::Endpoints(_)) => send_endpoint_ack(core, *to, &EndpointAck::Ack { nonce }),
                }
            }
            !is_due
        });
    }

    /// A question about a version of an endpoint table, or an answer.
    pub(super) fn handle_endpoint_ack(
        &mut self,
        parts: &mut Parts<'_>,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        message: EndpointAck,
    ) {
        match message {
            EndpointAck::Request { nonce, version } => {
                let Parts { core, endpoints, .. } = parts;
                let answer = if !endpoints.store().holds(version.scope) {
                    Some(EndpointAck::NotAttached { nonce })
                } else if core.config.has(Mutant::FalseAcks) || endpoints.has_applied(core, version) {
                    Some(EndpointAck::Ack { nonce })
                } else {
                    endpoints.want(core, now, sender, version, false);
                    None
                };

                let Some(to) = members.identity(sender) else { return };
                match answer {
                    Some(answer) => send_endpoint_ack(core, to, &answer),
                    None => self.owe(now, (sender, nonce, None), to, AckSubject::Endpoints(version), None),
                }
            }
            EndpointAck::Ack { nonce } => self.acked(parts, members, sender, nonce),
            EndpointAck::NotAttached { nonce } => self.stop_waiting_for(parts, members, sender, nonce),
        }
    }

    /// A member has acknowledged.
    pub(super) fn acked(&mut self, parts: &mut Parts<'_>, members: &MemberList, by: NodeId, nonce: u32) {
        if let Some(wait) = self.waits.get_mut(&nonce)
            && wait.pending.contains(&by)
        {
            wait.acked.insert(by);
            self.stop_waiting_for(parts, members, by, nonce);
        }
    }

    fn stop_waiting_for(&mut self, parts: &mut Parts<'_>, members: &MemberList, member: NodeId, nonce: u32) {
        let Some(wait) = self.waits.get_mut(&nonce) else { return };
        if wait.pending.remove(&member) && wait.is_over(parts.core.me.id, members, parts.endpoints) {
            parts.core.effect(Event::Acked { nonce });
        }
    }
}

fn send_endpoint_ack(core: &mut Context, to: Identity, message: &EndpointAck) {
    let mut writer = core.writer();
    writer.endpoint_ack(message);
    core.send(to, PacketKind::Acks, writer);
}

fn send_spec_ack(core: &mut Context, to: Identity, message: &SpecAck) {
    let mut writer = core.writer();
    writer.spec_ack(message);
    core.send(to, PacketKind::Acks, writer);
}
