//! Acknowledgements of members behind a broken link. They get a change through a third member, and their
//! [answer](crate::wire::relayed_ack) takes such a path, too.
//!
//! A member that this node does not reach is asked through two relays in each round: the last one that has worked, and a random one. So is
//! one that is late, as the link may just have broken.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;

use super::{AckSubject, Acks, RETRY_MAX};
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::members::member::Identity;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::parts::Parts;
use crate::node::time::Now;
use crate::record::{NodeId, Status};
use crate::wire::evidence::Signature;
use crate::wire::relayed_ack::{Question, RelayedAck, SPECS_MAX, Subject, Ticket};

/// If more members are late, the cause is not their links.
const LATE_MAX: usize = 8;

/// The state of one wait.
#[derive(Debug)]
pub(super) struct Relayed {
    challenge: u64,
    /// The parts of the subject that each member has confirmed.
    confirmed: BTreeMap<NodeId, BTreeSet<u16>>,
}

impl Relayed {
    /// One question for each part of the subject.
    fn questions(&self, nonce: u32, subject: &AckSubject) -> Vec<Question> {
        let parts = match subject {
            AckSubject::Specs(versions) => {
                versions.chunks(SPECS_MAX).map(|part| Subject::Specs(part.to_vec())).collect()
            }
            AckSubject::Endpoints(version) => vec![Subject::Endpoints(*version)],
        };
        let question =
            |(part, subject)| Question { ticket: Ticket { nonce, part }, challenge: self.challenge, subject };
        (0..=u16::MAX).zip(parts).map(question).collect()
    }
}

fn send(core: &mut Context, members: &MemberList, to: NodeId, message: &RelayedAck) {
    let Some(member) = members.get(to) else { return };
    let mut writer = core.writer();
    writer.relayed_ack(message);
    core.send(member.swim.identity, PacketKind::Acks, writer);
}

/// Acknowledges through the relay that has brought the question.
pub(super) fn answer(core: &mut Context, members: &MemberList, relay: NodeId, asker: NodeId, question: &Question) {
    let signature = core.signer.sign_ack(question);
    send(core, members, relay, &RelayedAck::Answer { asker, ticket: question.ticket, signature });
}

impl Acks {
    /// Asks some of the members of a round through relays. `missing`: all members that have not answered.
    pub(super) fn ask_through_relays(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        nonce: u32,
        round: &[NodeId],
        missing: usize,
    ) {
        let Some(wait) = self.waits.get_mut(&nonce) else { return };
        let is_late = wait.retry == RETRY_MAX && missing <= LATE_MAX;
        let is_target = |id: &NodeId| {
            (is_late || members.is_unreached(*id))
                && members.get(*id).is_some_and(|member| member.status == Status::Ready)
        };
        let targets: Vec<_> = round.iter().copied().filter(is_target).collect();
        if targets.is_empty() {
            return;
        }

        let can_relay = |member: &MemberRef<'_>| {
            let id = member.swim.identity.id;
            member.status == Status::Ready && !member.tcp_only && !members.is_unreached(id) && !targets.contains(&id)
        };
        let candidates: Vec<Identity> = members.iter().filter(can_relay).map(|member| member.swim.identity).collect();
        let proven = self.last_relay.filter(|last| candidates.iter().any(|relay| relay.id == *last));
        let relays: BTreeSet<_> =
            core.choose_of(candidates, 1).into_iter().map(|relay| relay.id).chain(proven).collect();

        let relayed =
            wait.relayed.get_or_insert_with(|| Relayed { challenge: core.rng.random(), confirmed: BTreeMap::new() });
        for question in relayed.questions(nonce, &wait.subject) {
            let lacks = |target: &NodeId| {
                relayed.confirmed.get(target).is_none_or(|parts| !parts.contains(&question.ticket.part))
            };
            for target in targets.iter().copied().filter(lacks) {
                for relay in &relays {
                    send(core, members, *relay, &RelayedAck::Ask { target, question: question.clone() });
                }
            }
        }
    }

    /// One step of a relayed question or answer. It causes two datagrams at most: a request for what this node lacks, and the answer.
    pub(in crate::node) fn handle_relayed(
        &mut self,
        parts: &mut Parts<'_>,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        message: RelayedAck,
    ) {
        match message {
            RelayedAck::Ask { target, question } => {
                send(parts.core, members, target, &RelayedAck::Question { asker: sender, question });
            }
            RelayedAck::Question { asker, question } => {
                if has_or_wants(parts, now, sender, &question.subject) {
                    answer(parts.core, members, sender, asker, &question);
                } else if let Some(to) = members.identity(sender) {
                    let Ticket { nonce, part } = question.ticket;
                    let subject = match &question.subject {
                        Subject::Specs(versions) => AckSubject::Specs(versions.clone()),
                        Subject::Endpoints(version) => AckSubject::Endpoints(*version),
                    };
                    self.owe(now, (sender, nonce, Some((asker, part))), to, subject, Some(question));
                }
            }
            RelayedAck::Answer { asker, ticket, signature } => {
                send(parts.core, members, asker, &RelayedAck::Confirmed { target: sender, ticket, signature });
            }
            RelayedAck::Confirmed { target, ticket, signature } => {
                if self.confirm_part(parts.core, members, target, ticket, &signature) {
                    self.last_relay = Some(sender);
                    self.acked(parts, members, target, ticket.nonce);
                }
            }
        }
    }

    /// Gives a wait its challenge, as its first relayed question does.
    #[cfg(test)]
    pub(in crate::node) fn begin_relay(&mut self, nonce: u32, challenge: u64) {
        if let Some(wait) = self.waits.get_mut(&nonce) {
            wait.relayed = Some(Relayed { challenge, confirmed: BTreeMap::new() });
        }
    }

    /// Returns whether the member has now confirmed all parts.
    fn confirm_part(
        &mut self,
        core: &Context,
        members: &MemberList,
        by: NodeId,
        ticket: Ticket,
        signature: &Signature,
    ) -> bool {
        let Some(wait) = self.waits.get_mut(&ticket.nonce).filter(|wait| wait.pending.contains(&by)) else {
            return false;
        };
        let Some(relayed) = &mut wait.relayed else { return false };
        let questions = relayed.questions(ticket.nonce, &wait.subject);
        let question = questions.get(usize::from(ticket.part));
        if !question.is_some_and(|question| core.signer.is_acked_by(members, by, question, signature)) {
            return false;
        }
        let confirmed = relayed.confirmed.entry(by).or_default();
        confirmed.insert(ticket.part);
        confirmed.len() == questions.len()
    }
}

/// Whether this node can acknowledge. Otherwise it asks the relay for what it lacks. For spec entries it does so at once, as the
/// tree of their writer may lead over the broken link.
fn has_or_wants(parts: &mut Parts<'_>, now: Now, relay: NodeId, subject: &Subject) -> bool {
    match subject {
        Subject::Specs(versions) => {
            for version in versions.iter().take(SPECS_MAX) {
                parts.spec.want_now(parts.core, now, relay, version);
            }
            parts.spec.has_stored(parts.core, versions)
        }
        Subject::Endpoints(version) => {
            parts.endpoints.want(parts.core, now, relay, *version, false);
            parts.endpoints.has_applied(parts.core, *version)
        }
    }
}
