//! This node's own identity: refuting suspicions, taking new generations, two nodes with one id, and a new address.
//!
//! This node takes a new generation here, never through foca: above all that the cluster may remember, at a bounded
//! rate, and stored before a datagram carries it ([`Effect::PersistGeneration`]).

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use super::Members;
use super::foca_adapter::update_of;
use super::gossip::watch_suspicion;
use super::sync_schedule::is_usable;
use crate::node::context::{Context, Phase};
use crate::node::events::{Effect, Event};
use crate::node::members::member::{Identity, SwimState};
use crate::node::members::stored_meta::StoredMeta;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Version};
use crate::wire::evidence::Evidence;
use crate::wire::rpc::Liveness;
use crate::wire::signed_meta::{Head, SignedMeta};

/// New generations allowed in [`WINDOW`].
const NEW_GENERATIONS_MAX: usize = 8;
const WINDOW: Duration = Duration::from_secs(60);
/// Beyond that number, a node may take a new generation once in so long. Else it would stay down for most of the window after its link is
/// good again, or after a change of its address, and a copy of its disk would speak under its id for as long.
const SLOW_INTERVAL: Duration = Duration::from_millis(4_500);
/// How long one member is not believed again without proof that it lists this node as down. So a member that lies cannot use up
/// [`NEW_GENERATIONS_MAX`], and a second mistake of an honest member is soon over.
const TOLD_INTERVAL: Duration = Duration::from_secs(8);
/// Such members remembered, at most.
const TELLERS_MAX: usize = 1_024;
/// The first pause of a node that no member has reached since its last new generation. It doubles each time.
const UNREACHED_PAUSE: Duration = Duration::from_secs(60);
/// It doubles so many times: then it is an hour.
const UNREACHED_DOUBLINGS_MAX: u32 = 6;
/// How long a refutation is in each packet of the member that has made it.
const REFUTATION_REPEATED: Duration = Duration::from_secs(2);
/// How long a muted node sends nothing. Then it looks whether the other node is still there.
const MUTED: Duration = Duration::from_secs(300);

/// Another process that writes metadata under this node's id.
#[derive(Debug, Clone, Copy)]
struct Duplicate {
    /// The generation that it started with.
    started: u64,
    /// This node's generation after it was first heard of.
    answered: u64,
    /// When the conflict was reported last.
    reported: Option<Instant>,
}

/// Why this node takes a new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// Members list it as down.
    Return,
    /// Another process has its id, it has a new address, or it has no incarnation left.
    Other,
}

/// This node's generations and address.
#[derive(Debug)]
pub(super) struct OwnGenerations {
    /// The generation that this node started with at its address; none if it moved there while it was running.
    started_here: Option<u64>,
    /// When it took new generations lately.
    taken: VecDeque<Instant>,
    /// The last other address at which a node with this id was seen.
    duplicate_addr: Option<SocketAddr>,
    duplicate: Option<Duplicate>,
    /// Members that have told this node lately, without proof, that they list it as down: when, and how long they are not believed again.
    told: BTreeMap<NodeId, (Instant, Duration)>,
    /// The new address, until it may be announced.
    next_addr: Option<SocketAddr>,
    /// A member has sent something to this node since its last new generation.
    is_reached: bool,
    /// New generations in a row after which no member has.
    unreached: u32,
    /// Before that time, such a node takes no new generation because it is listed as down.
    rests_until: Instant,
    /// When this node refuted a suspicion last.
    refuted: Instant,
    /// When it last learned that it is listed as down, if it has taken no new generation since.
    held_down: Option<Instant>,
}

impl OwnGenerations {
    pub(super) const fn new(generation: u64) -> Self {
        Self {
            started_here: Some(generation),
            taken: VecDeque::new(),
            duplicate_addr: None,
            duplicate: None,
            told: BTreeMap::new(),
            next_addr: None,
            is_reached: false,
            unreached: 0,
            rests_until: Instant::ZERO,
            refuted: Instant::ZERO,
            held_down: None,
        }
    }

    /// A member has sent something to this node: not an answer, but of its own accord.
    pub(super) fn reached(&mut self) {
        self.is_reached = true;
    }

    /// Whether a node with that generation was at this node's address before this node started there.
    fn is_older_here(&self, generation: u64) -> bool {
        self.started_here.is_some_and(|started| generation < started)
    }

    /// No member reaches this node, for example behind NAT: it takes no new generation because it is listed as down. Others
    /// would list it so again at once.
    fn is_resting(&self, now: Now) -> bool {
        !self.is_reached && now.mono < self.rests_until
    }

    /// This node refutes a suspicion now.
    pub(super) const fn refuted(&mut self, now: Now) {
        self.refuted = now.mono;
    }

    /// Whether other members may not know the last refutation yet.
    pub(super) fn has_refuted_lately(&self, now: Now) -> bool {
        now.mono < self.refuted + REFUTATION_REPEATED
    }

    /// A member has gone down here. If it was cut off, it may rightly hold this node to be down, too.
    pub(super) fn lost_contact(&mut self, id: NodeId) {
        self.told.remove(&id);
    }

    /// Returns whether this node may take a new generation, and counts it as taken.
    fn take(&mut self, now: Now, reason: Reason, is_muted: bool) -> bool {
        while self.taken.front().is_some_and(|at| now.mono - *at > WINDOW) {
            self.taken.pop_front();
        }
        let has_paused = self.taken.back().is_none_or(|at| now.mono - *at >= SLOW_INTERVAL);
        let may_exceed = has_paused && (reason == Reason::Other || self.is_reached);
        if is_muted || self.taken.len() >= NEW_GENERATIONS_MAX && !may_exceed {
            return false;
        }
        self.taken.push_back(now.mono);
        self.unreached = if self.is_reached { 0 } else { self.unreached.saturating_add(1) };
        self.is_reached = false;
        self.rests_until = now.mono + UNREACHED_PAUSE * (1 << self.unreached.min(UNREACHED_DOUBLINGS_MAX));
        true
    }
}

impl Members {
    /// Whether `other` was at this node's address before this node started there. Then it is gone. If this node has
    /// moved, it cannot tell: it may be faster than the news of a member that has moved away.
    pub(super) fn is_predecessor(&self, core: &Context, other: &Identity) -> bool {
        let Identity { id, addr, .. } = core.me;
        other.addr == addr && other.id != id && self.generations.is_older_here(other.generation)
    }

    /// Another node holds `swim` about this node's present identity.
    pub(in crate::node) fn heard_of_self(&mut self, parts: &mut Parts<'_>, now: Now, swim: SwimState) {
        let me = parts.core.me;
        if !parts.core.phase.is_member() || parts.core.config.has(Mutant::NoRefutation) || swim.identity != me {
            return;
        }
        match swim.liveness {
            Liveness::Alive => {}
            // Refuted already, or false: this node has not reached that incarnation.
            Liveness::Suspect if swim.incarnation != parts.core.incarnation => {}
            // There is no higher incarnation to refute with.
            Liveness::Suspect if parts.core.incarnation == u16::MAX => {
                self.take_new_generation(parts, now, me, Reason::Other);
            }
            // foca refutes with a higher incarnation, and sends it to a few members at once.
            Liveness::Suspect => {
                let suspicion = update_of(swim.identity.into(), &swim);
                self.drive_foca(parts, now, |foca, out| foca.apply_many(std::iter::once(suspicion), true, out));
            }
            Liveness::Down => {
                self.generations.held_down = Some(now.mono);
                if !self.generations.is_resting(now) {
                    self.take_new_generation(parts, now, me, Reason::Return);
                }
            }
        }
    }

    /// Whether members list this node as down, and it may not take a new generation yet. Members that go on listing it so tell it again.
    pub(in crate::node) fn is_held_down(&self, now: Now) -> bool {
        self.generations.held_down.is_some_and(|at| now.mono - at <= WINDOW)
    }

    /// Takes the generation that this node could not take when it was told. A member that has restarted since does not tell it again.
    pub(super) fn return_if_held_down(&mut self, parts: &mut Parts<'_>, now: Now) {
        if parts.core.phase.is_member() && self.is_held_down(now) && self.generations.is_reached {
            let me = parts.core.me;
            self.take_new_generation(parts, now, me, Reason::Return);
        }
    }

    /// Whether another process has written metadata under this node's id that members may hold to be newer than this node's own, or
    /// that gives a second address to its generation.
    pub(super) fn is_foreign(&self, theirs: &SignedMeta) -> bool {
        let own = &self.signed_meta;
        let (version, own_version) = (theirs.head.version, own.head.version);
        version > own_version
            || (version == own_version && theirs.signature != own.signature)
            || (version.generation == own_version.generation && theirs.head.addr != own.head.addr)
    }

    /// Handles metadata under this node's id that another process has written, of this node's generation or a higher one.
    ///
    /// An older disk may have been restored: this node takes a generation above the unknown one, and that is the end.
    /// If the same process then goes above this node again, it is running: two nodes have one id, for example after a
    /// disk was cloned. The one that started later is muted, so a copy takes over nothing from a node that runs. If both started in
    /// the same second, the addresses decide. Both report the conflict, and again after [`MUTED`] if it goes on.
    pub(super) fn check_duplicate_id(&mut self, parts: &mut Parts<'_>, now: Now, theirs: &StoredMeta) {
        let Head { version: Version { generation, .. }, addr, .. } = theirs.signed.head;
        let Some(other_start) = theirs.decoded.as_ref().map(|meta| meta.started_generation) else { return };
        if !parts.core.phase.is_member() {
            return;
        }
        let me = parts.core.me;
        if addr != me.addr {
            self.generations.duplicate_addr = Some(addr);
        }
        let known = self.generations.duplicate.filter(|duplicate| duplicate.started == other_start);
        let is_running = known.is_some_and(|duplicate| generation > duplicate.answered);
        let yields = is_running && (other_start, addr) < (self.meta.started_generation, me.addr);
        if !yields {
            self.take_new_generation(parts, now, Identity { generation, ..me }, Reason::Other);
        }
        let generations = &mut self.generations;
        let first = Duplicate { started: other_start, answered: parts.core.me.generation, reported: None };
        let duplicate = generations.duplicate.insert(known.unwrap_or(first));
        let is_reported = duplicate.reported.is_some_and(|at| now.mono < at + MUTED);
        if is_running && !is_reported {
            duplicate.reported = Some(now.mono);
            parts.core.effect(Event::IdentityConflict { addr: generations.duplicate_addr, generation, yields });
        }
        if yields {
            generations.duplicate = None;
            parts.core.phase = Phase::Muted { has_synced: parts.core.phase.has_synced() };
            parts.detector.clear();
            parts.core.timers.set(now.mono + MUTED, Alarm::Unmute);
        }
    }

    /// Ends the muting after an id conflict.
    pub(in crate::node) fn unmute(&mut self, parts: &mut Parts<'_>, now: Now) {
        let Phase::Muted { has_synced } = parts.core.phase else { return };
        parts.core.phase = if has_synced { Phase::Active } else { Phase::Joining };
        let suspects = self.list.iter_active().filter(|member| member.swim.liveness == Liveness::Suspect);
        for identity in suspects.map(|member| member.swim.identity).collect::<Vec<_>>() {
            watch_suspicion(parts.core, &self.list, now, identity);
        }
        parts.core.timers.set(now.mono, Alarm::Rejoin);
        self.announce_address(parts, now);
    }

    /// Two members have reported that they cannot reach this node, so others list it as down.
    ///
    /// If this node has refuted the suspicion since, only few still list it so, and those perhaps cannot reach it. They stay with
    /// that, so it takes a new generation for them, but only as the first one in a while: a later failure may need one, too.
    pub(in crate::node) fn handle_declared_down(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        generation: u64,
        incarnation: u16,
        evidence: &Evidence,
    ) {
        let swim = SwimState { identity: parts.core.me, incarnation, liveness: Liveness::Down };
        let is_present = (generation, incarnation) == (parts.core.me.generation, parts.core.incarnation);
        let last = self.generations.taken.back();
        let is_refuted = generation == parts.core.me.generation && incarnation < parts.core.incarnation;
        let is_first = last.is_none_or(|at| now.mono - *at > WINDOW);
        if (is_present || (is_refuted && is_first)) && parts.core.signer.proves(&self.list, &swim, evidence) {
            self.heard_of_self(parts, now, swim);
        }
    }

    /// `by` holds this node to be down, and ignores it until it has a new generation. It may have found out alone, so there
    /// is no proof. Then this node believes it once in a while, so that a single member cannot make it change its generation
    /// again and again. It always believes the last other member, as there never is a
    /// proof. It also believes a member again that was down here meanwhile ([`OwnGenerations::lost_contact`]).
    pub(super) fn told_down(&mut self, parts: &mut Parts<'_>, now: Now, by: Identity) {
        // A message of a generation that has been replaced does not count.
        let is_replaced = self.list.swim(by.id).is_some_and(|known| known.identity.supersedes(&by));
        let interval = if self.list.active_count() > 1 { TOLD_INTERVAL } else { Duration::ZERO };
        let told = &mut self.generations.told;
        // Others may have rightly listed an isolated node as down.
        let isolation_changed = parts.detector.health().isolation_changed();
        told.retain(|_, (at, interval_then)| now.mono - *at < interval.min(*interval_then) && *at >= isolation_changed);
        let (was_told, is_full) = (told.contains_key(&by.id), told.len() >= TELLERS_MAX);
        if !parts.core.phase.is_member() || is_replaced || is_full || was_told {
            return;
        }
        self.generations.told.insert(by.id, (now.mono, interval));
        self.generations.held_down = Some(now.mono);
        let me = parts.core.me;
        self.take_new_generation(parts, now, me, Reason::Return);
        // The other node may remember a generation above this node's: a full-state sync tells. Only with a new
        // generation, because the sync ends in an announcement, which the other node would reject again, as fast as
        // packets travel.
        if parts.core.me != me {
            self.start_sync(parts, now, by.addr, Some(by.id));
        } else {
            // There were too many lately. It is believed as soon as one is allowed.
            self.generations.told.remove(&by.id);
        }
    }

    /// The list of `by` has this node as down, without proof. If datagrams are blocked, no other message tells it so.
    ///
    /// An answer to this node's own request does not show that any member can reach it, so the pauses of an unreached node apply.
    pub(super) fn listed_as_down(&mut self, parts: &mut Parts<'_>, now: Now, by: NodeId) {
        if let Some(by) = self.list.identity(by)
            && !self.generations.is_resting(now)
            && !parts.core.config.has(Mutant::ReturnNeedsUdp)
        {
            self.told_down(parts, now, by);
        }
    }

    /// This node has another address. It announces the address with a new generation, as soon as it may take one.
    pub(in crate::node) fn change_address(&mut self, parts: &mut Parts<'_>, now: Now, addr: SocketAddr) {
        if is_usable(addr) {
            self.generations.next_addr = Some(addr);
            self.announce_address(parts, now);
        }
    }

    pub(in crate::node) fn announce_address(&mut self, parts: &mut Parts<'_>, now: Now) {
        // A new generation would look like a return.
        if parts.core.phase.is_leaving() {
            return;
        }
        let me = parts.core.me;
        let generations = &mut self.generations;
        if generations.next_addr.take_if(|addr| *addr == me.addr).is_some() || generations.next_addr.is_none() {
            return;
        }
        generations.started_here = None;
        self.take_new_generation(parts, now, me, Reason::Other);
        let generations = &self.generations;
        // The end of a muting announces the address, too.
        if generations.next_addr.is_some()
            && !parts.core.phase.is_muted()
            && let Some(last) = generations.taken.back()
        {
            parts.core.timers.set(*last + SLOW_INTERVAL, Alarm::ChangeAddress);
        }
    }

    /// Takes a generation above `seen` and tells all members.
    fn take_new_generation(&mut self, parts: &mut Parts<'_>, now: Now, seen: Identity, reason: Reason) {
        if !self.generations.take(now, reason, parts.core.phase.is_muted()) {
            return;
        }
        let me = parts.core.me;
        self.generations.held_down = None;
        let addr = self.generations.next_addr.take().unwrap_or(me.addr);
        let generation = me.generation.max(seen.generation).max(now.unix_ms / 1_000).saturating_add(1);
        let before = self.own_member(parts.core);
        parts.core.stats.new_generations += 1;
        parts.core.effect(Effect::PersistGeneration(generation));
        parts.core.me = Identity { generation, addr, ..me };
        parts.core.incarnation = 0;
        // First the metadata, because foca's packets carry it as a proof of the new generation.
        self.update_own_meta_from(parts.core, now, before, |meta| {
            if meta.data_path_addr == me.addr.ip() {
                meta.data_path_addr = addr.ip();
            }
        });
        let identity = parts.core.me;
        self.drive_foca(parts, now, |foca, out| {
            foca.change_identity(identity.into(), &mut *out)?;
            // foca would stop its probes until a member answers. All of them may be dead.
            foca.apply_many(std::iter::empty(), false, out)
        });
        let retry = now.mono + parts.core.config.rejoin_interval;
        parts.core.timers.set(retry, Alarm::Rejoin);
        self.sync.restart();
        parts.core.timers.set_by(retry, Alarm::Sync);
    }
}
