//! What this node sends with foca: packets with proven updates, and in the room that is left digests, node metadata and
//! spec entries.
//!
//! Changes are gossiped at once, not at foca's next round. What the failure detector of this node has found out is also
//! told to some members directly.

use foca::{Header, Message};
use rand::seq::SliceRandom as _;

use super::Members;
use super::foca_adapter::{Foca, Outbox, kind_of};
use super::updates::should_be_known;
use crate::node::cause::Cause;
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::failure_detector::{Trigger, late_answer};
use crate::node::members::foca_codec::{Packet, carries_updates};
use crate::node::members::member::{Identity, Member, SwimState};
use crate::node::members::member_list::MemberList;
use crate::node::parts::Parts;
use crate::node::suspects;
use crate::node::time::Now;
use crate::node::timer_table::Timer;
use crate::wire::evidence::Evidence;
use crate::wire::packet::{ProbeMessage, Writer};
use crate::wire::rpc::Liveness;

/// A gossiped suspicion may stand for this many `suspect_timeout`. Then this node probes the suspect itself.
const SUSPICION_ROUNDS: u32 = 4;
/// Members that learn at once that this node suspects a member, or has declared it down, at most. The others learn it by
/// gossip.
pub(super) const TOLD_AT_ONCE_MAX: usize = 32;

/// The member that raised a suspicion decides about it. If that member goes down meanwhile, another one has to.
pub(super) fn watch_suspicion(core: &mut Context, members: &MemberList, now: Now, identity: Identity) {
    let after = core.config.suspect_timeout.saturating_mul(SUSPICION_ROUNDS) + late_answer(core, members, identity.id);
    let jitter = core.random_up_to(after);
    core.timers.add(now.mono + after + jitter, Timer::GossipedSuspicion(identity));
}

impl Members {
    /// Calls foca, then carries out what it asked for. Returns the members that foca declared down.
    pub(super) fn drive_foca(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        call: impl FnOnce(&mut Foca, &mut Outbox) -> Result<(), foca::Error>,
    ) -> Vec<Identity> {
        let Outbox { sends, timers, downs } = self.foca.call(parts.core, call);
        for (timer, after) in timers {
            if let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer {
                // foca is told that all its probes were acked, so this does not happen. If it did, the failure detector
                // would decide about the suspicion.
                let suspect = SwimState { identity: member_id.identity(), incarnation, liveness: Liveness::Suspect };
                self.apply_to_list(parts, now, suspect, Cause::ProbeTimeout);
            } else {
                self.foca.set_timer(parts.core, now, timer, after);
            }
        }
        for (to, packet) in sends {
            self.send_swim_packet(parts, now, to, &packet);
        }
        self.foca.resume_gossip(parts.core, now);
        downs
    }

    // ---- changes of members --------------------------------------------------------------------------------------

    /// A member has changed: gossips that at once, and makes sure that no suspicion stands for ever.
    pub(super) fn spread_update(&self, parts: &mut Parts<'_>, now: Now, old: Option<&Member>, new: SwimState) {
        if old.is_some_and(|old| (old.swim.identity, old.swim.liveness) == (new.identity, new.liveness)) {
            return;
        }
        if let Some(old) = old.filter(|old| old.swim.liveness != Liveness::Alive && new.liveness == Liveness::Alive) {
            let is_starting = old.swim.identity == new.identity && !should_be_known(now, new.identity.generation);
            parts.detector.false_suspicion(parts.core, &self.list, now, old, is_starting);
        }
        self.foca.gossip_soon(parts.core, now);
        if new.liveness == Liveness::Suspect {
            parts.detector.tell_suspect(parts.core, &self.list, now, new.identity);
            watch_suspicion(parts.core, &self.list, now, new.identity);
        }
    }

    /// It is time to gossip the updates that wait.
    pub(in crate::node) fn gossip_timer(&mut self, parts: &mut Parts<'_>, now: Now) {
        if self.foca.backlog() > 0 && !parts.core.phase.is_muted() {
            self.foca.gossips(now);
            self.drive_foca(parts, now, |foca, out| foca.gossip(out));
        }
    }

    /// A suspicion that another member raised should have ended. If it stands, this node probes the suspect.
    pub(in crate::node) fn check_gossiped_suspicion(&self, parts: &mut Parts<'_>, now: Now, identity: Identity) {
        if self.list.suspicion(identity).is_some() {
            parts.detector.start(parts.core, &self.list, now, identity.id, Trigger::Doubt);
            watch_suspicion(parts.core, &self.list, now, identity);
        }
    }

    /// Tells members what the failure detector of this node has found out. Gossip alone takes several rounds, and more of them
    /// while some members are out of reach.
    pub(super) fn tell_members(&self, core: &mut Context, swim: SwimState) {
        let chosen = if self.list.has_far() {
            // Suspects may be out of reach with their region.
            let mut others = self.list.choose(&mut core.rng, self.list.active_count());
            others.retain(|other| self.list.suspicion(*other).is_none());
            others.partial_shuffle(&mut core.rng, TOLD_AT_ONCE_MAX).0.to_vec()
        } else {
            suspects::choose(core, &self.list, TOLD_AT_ONCE_MAX)
        };
        self.tell(core, swim, chosen.into_iter().filter(|to| to.id != swim.identity.id));
    }

    /// Sends the state of a member to others, beside gossip.
    pub(super) fn tell(&self, core: &mut Context, swim: SwimState, receivers: impl IntoIterator<Item = Identity>) {
        let Some(evidence) = self.evidence(core, &swim) else { return };
        for dst in receivers {
            let (src, src_incarnation) = (core.me, core.incarnation);
            let header = Header { src, src_incarnation, dst, message: Message::Gossip };
            let mut packet = Packet { header, updates: vec![(swim, evidence)] };
            let mut writer = core.writer();
            writer.swim(&packet.encode_next(core.config.section_bytes_max()));
            core.send(dst, PacketKind::Gossip, writer);
        }
    }

    // ---- foca's packets ------------------------------------------------------------------------------------------

    /// Sends a packet of foca's, with other sections in the room that is left. For a ping, sets the time-out after which
    /// the failure detector takes over.
    fn send_swim_packet(&mut self, parts: &mut Parts<'_>, now: Now, to: Identity, packet: &[u8]) {
        let Ok(mut packet) = Packet::from_local(packet) else { return };
        let to = self.receiver(parts.core, to, &mut packet);
        let Header { src_incarnation, message, .. } = &packet.header;
        if *src_incarnation > parts.core.incarnation {
            parts.core.stats.refutations += 1;
            parts.detector.suspected(&self.list, now);
            self.generations.refuted(now);
        }
        parts.core.incarnation = *src_incarnation;
        let mut has_digest = false;
        if let Message::Ping(number) = message {
            let timeout = parts.detector.health().probe_timeout(&parts.core.config) + self.list.trip(to.id);
            self.foca.pings(parts.core, now, to.id, *number, timeout);
            has_digest = parts.core.phase.has_synced() && self.sync.takes_digest(now);
        }
        let kind = kind_of(message);
        if carries_updates(message) {
            self.add_evidence(parts.core, now, to, &mut packet.updates);
        }
        let mut writer = parts.core.writer();
        writer.swim(&packet.encode_next(parts.core.config.swim_bytes_max()));
        if has_digest {
            self.write_digest(parts, now, to, &mut writer);
        }
        if kind == PacketKind::TurnUndead {
            self.write_cause_of_down(parts.core, to, &mut writer);
        } else if packet.header.message == Message::Announce {
            // The receiver of an announcement may not know this node's present generation.
            Self::write_metas(parts.core, &mut writer, std::iter::once(self.signed_meta.clone()));
        } else {
            self.piggyback(parts, to.id, &mut writer);
        }
        parts.core.send(to, kind, writer);
        // With their evidence, not all updates of foca's may fit into one datagram.
        packet.header.message = Message::Gossip;
        while !packet.updates.is_empty() {
            let before = packet.updates.len();
            let mut writer = parts.core.writer();
            writer.swim(&packet.encode_next(parts.core.config.section_bytes_max()));
            parts.core.send(to, PacketKind::Gossip, writer);
            if packet.updates.len() == before {
                return;
            }
        }
    }

    /// foca gossips to suspects as to any member. Such a packet goes to a member that can pass it on.
    fn receiver(&self, core: &mut Context, to: Identity, packet: &mut Packet) -> Identity {
        if packet.header.message != Message::Gossip || !suspects::is_suspect(&self.list, to.id) {
            return to;
        }
        packet.header.dst = suspects::choose(core, &self.list, 1).first().copied().unwrap_or(to);
        packet.header.dst
    }

    /// Adds to foca's updates what proves them. Those that this node cannot prove are left out.
    ///
    /// A suspect can refute only what it knows, so the suspicion goes first in every packet to it (Lifeguard's "buddy").
    fn add_evidence(&self, core: &Context, now: Now, to: Identity, updates: &mut Vec<(SwimState, Evidence)>) {
        // Members that learn of a refutation from this node's packets can prove it to others then.
        let own = SwimState { identity: core.me, incarnation: core.incarnation, liveness: Liveness::Alive };
        let is_recent = own.incarnation > 0 && self.generations.has_refuted_lately(now);
        updates.retain(|(swim, _)| !is_recent || swim.identity != own.identity);
        let first = is_recent.then_some(own).into_iter().chain(self.list.suspicion(to));
        updates.splice(0..0, first.map(|swim| (swim, Evidence::Metadata)));
        updates.retain_mut(|(swim, evidence)| {
            let known = self.evidence(core, swim);
            *evidence = known.unwrap_or_default();
            known.is_some()
        });
    }

    /// A member that is held to be down gets the metadata that is held against it: of a later generation, or of another
    /// node with its id.
    fn write_cause_of_down(&self, core: &Context, to: Identity, writer: &mut Writer) {
        Self::write_metas(core, writer, self.list.signed_meta(to.id).cloned().into_iter());
        if let Some(swim) = self.list.swim(to.id).filter(|swim| swim.liveness == Liveness::Down)
            && let Some(evidence) = self.list.evidence(&swim)
        {
            let (generation, incarnation) = (swim.identity.generation, swim.incarnation);
            writer.probe(&ProbeMessage::DeclaredDown { generation, incarnation, evidence });
        }
    }

    /// What proves an update to others; `None` if this node cannot prove it.
    pub(super) fn evidence(&self, core: &Context, swim: &SwimState) -> Option<Evidence> {
        if swim.identity.id != core.me.id {
            return self.list.evidence(swim);
        }
        let is_present = (swim.identity, swim.incarnation) == (core.me, core.incarnation);
        Some(if !is_present || swim.incarnation == 0 {
            Evidence::Metadata
        } else {
            Evidence::Refutation(core.signer.sign_alive(core.incarnation(), None))
        })
    }
}
