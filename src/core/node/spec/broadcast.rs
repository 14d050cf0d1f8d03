//! Spec entries on their way to all members, in the same way as endpoints: see [`spread`](crate::node::spread).
//!
//! An entry travels without its certificate. The receiver has that from the metadata of the signer, or from an earlier entry. Otherwise it
//! fetches the entry with the certificate over TLS. A node forwards only what it has verified.
//!
//! Inputs: new entries, datagrams, alarms. Outputs: datagrams, RPCs, entries to be accepted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::store::StoredSpec;
use super::{SPECS_AT_ONCE, Spec};
use crate::node::context::{Context, RpcPurpose};
use crate::node::counters::PacketKind;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::spread::announcements::{Announcements, FANOUT, Rounds};
use crate::node::spread::tree::{self, ANSWERS_MAX, Budget, QUEUE_MAX};
use crate::node::spread::wants::{FETCH_TIMEOUT, Wanted, Wants};
use crate::node::suspects;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::record::spec::{SpecValue, Timestamp};
use crate::wire::endpoint_delta::RingRange;
use crate::wire::packet::Writer;
use crate::wire::rpc::{Reply, Request};
use crate::wire::signed_spec::{Batch, SignedSpec, SpecVersion, slot_hash};
use crate::wire::spec_broadcast::{SpecBroadcast, SpecHave};

/// Certificates of the last entries that are kept. A few managers sign almost all entries.
const CERTIFICATES_MAX: usize = 8;

/// Who else has an entry that is new here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum News {
    /// No member: this node has made it.
    Own,
    /// Some members may lack it.
    Heard,
    /// All members.
    Old,
}

/// What is to be sent, and what is missing. Slots are named by their hashes.
#[derive(Debug)]
pub(super) struct Broadcasts {
    /// New entries, in order of their arrival.
    news: Vec<(u64, News, Rounds)>,
    /// The ranges that this node has to cover.
    queue: VecDeque<(u64, RingRange)>,
    sent: Instant,
    budget: Budget,
    announcements: Announcements<u64>,
    wants: Wants<u64, Timestamp>,
    certificates: VecDeque<Arc<[u8]>>,
}

impl Broadcasts {
    pub(super) fn new() -> Self {
        Self {
            news: Vec::new(),
            queue: VecDeque::new(),
            sent: Instant::ZERO,
            budget: Budget::default(),
            announcements: Announcements::new(Alarm::SpecHave),
            wants: Wants::new(Alarm::SpecWant),
            certificates: VecDeque::new(),
        }
    }

    /// An entry with this certificate was verified.
    pub(super) fn note_certificate(&mut self, certificate: &Arc<[u8]>) {
        if !self.certificates.contains(certificate) {
            self.certificates.truncate(CERTIFICATES_MAX - 1);
            self.certificates.push_front(Arc::clone(certificate));
        }
    }

    /// The first entry is sent at once. Those right after it wait, and share datagrams.
    fn schedule(&self, core: &mut Context, now: Now) {
        core.timers.set_by(now.mono.max(self.sent + core.config.coalesce), Alarm::SpecBroadcasts);
    }

    fn cover(&mut self, core: &mut Context, now: Now, slot: u64, range: RingRange) {
        self.enqueue(slot, range);
        self.schedule(core, now);
    }

    fn enqueue(&mut self, slot: u64, range: RingRange) {
        if self.queue.len() < QUEUE_MAX {
            self.queue.push_back((slot, range));
        }
    }
}

/// Entries and announcements for one member.
#[derive(Default)]
struct Parcel {
    entries: Vec<SpecBroadcast>,
    announced: Vec<SpecHave>,
}

impl Parcel {
    /// Returns the bytes that the entry adds.
    fn add(&mut self, core: &Context, held: &StoredSpec, range: Option<RingRange>) -> usize {
        let entry = SpecBroadcast::new(&held.signed, range);
        let bytes = entry.encoded_len();
        if bytes <= core.config.section_bytes_max() {
            self.entries.push(entry);
        } else {
            self.announced.push(SpecHave { is_large: true, range, ..announcement(held) });
        }
        bytes
    }

    fn send(&self, core: &mut Context, to: Identity, datagrams_max: usize) {
        send_all(core, to, &self.entries, datagrams_max, Writer::spec_broadcasts);
        send_all(core, to, &self.announced, datagrams_max, Writer::spec_have);
    }
}

/// Whether an entry is of a rare kind that operators wait for, such as a drain or a removal. The entry itself takes the place of its
/// announcements: it is hardly larger, and spares a request that may be lost.
fn is_urgent(held: &StoredSpec) -> bool {
    !matches!(held.spec.value, SpecValue::Label(..) | SpecValue::Register(..) | SpecValue::Other(..))
}

fn announcement(held: &StoredSpec) -> SpecHave {
    let SpecVersion { slot, timestamp, .. } = held.version();
    SpecHave { slot, timestamp, is_large: false, range: None }
}

/// Sends items in as few datagrams as possible.
fn send_all<T>(
    core: &mut Context,
    to: Identity,
    mut items: &[T],
    datagrams_max: usize,
    write: impl Fn(&mut Writer, &[T]) -> usize,
) {
    for _ in 0..datagrams_max.min(items.len()) {
        let mut writer = core.writer();
        items = items.get(write(&mut writer, items)..).unwrap_or_default();
        core.send(to, PacketKind::Specs, writer);
        if items.is_empty() {
            return;
        }
    }
}

impl Spec {
    /// Number of entries that are still to be sent or announced.
    pub(in crate::node) fn broadcasts(&self) -> usize {
        let Broadcasts { news, queue, announcements, .. } = &self.broadcasts;
        news.len().max(queue.len()).max(announcements.len()) + self.gossiped()
    }

    // ---- the tree ------------------------------------------------------------------------------------------------

    /// The entry in a slot is new: passes it on.
    pub(in crate::node) fn spread(&mut self, core: &mut Context, now: Now, slot: u64, news: News) {
        let Some(held) = self.store.by_hash(slot).filter(|_| !core.config.has(Mutant::NoSpecBroadcast)) else { return };
        let broadcasts = &mut self.broadcasts;
        let rounds = if is_urgent(held) { Rounds::URGENT } else { Rounds::after(broadcasts.wants.is_lost(slot)) };
        for range in broadcasts.wants.found(slot, held.spec.timestamp) {
            broadcasts.cover(core, now, slot, range);
        }
        if news != News::Old && broadcasts.news.len() < QUEUE_MAX {
            broadcasts.news.push((slot, news, rounds));
            broadcasts.schedule(core, now);
        }
    }

    /// Sends queued entries, as far as the budget goes. A node that awaits its first sync does not know the tree, so it gossips.
    pub(in crate::node) fn send_broadcasts(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        awaits_sync: bool,
    ) {
        for (slot, news, rounds) in std::mem::take(&mut self.broadcasts.news) {
            if awaits_sync {
                self.gossip(slot, members.active_count() + 1);
                continue;
            }
            self.broadcasts.announcements.add(core, now, slot, rounds);
            if news == News::Own {
                self.broadcasts.enqueue(slot, RingRange::up_to(core.me.id));
            }
        }

        let Broadcasts { queue, sent, budget, .. } = &mut self.broadcasts;
        *sent = now.mono;
        budget.refill(now);
        let (mut parcels, mut covered) = (BTreeMap::<NodeId, Parcel>::new(), BTreeSet::new());
        while !budget.is_spent()
            && let Some((slot, range)) = queue.pop_front()
        {
            let Some(held) = self.store.by_hash(slot).filter(|_| covered.insert((slot, range))) else { continue };
            for (to, rest) in tree::branches(members, members.ring(), [core.me.id; 2], range) {
                budget.spend(parcels.entry(to.id).or_default().add(core, held, rest));
            }
        }
        for (to, parcel) in parcels.iter().filter_map(|(id, parcel)| Some((members.identity(*id)?, parcel))) {
            parcel.send(core, to, usize::MAX);
        }
        if !queue.is_empty() {
            self.broadcasts.schedule(core, now);
        }
    }

    /// An entry has arrived without its certificate. Returns the whole entry if it is to be accepted.
    pub(in crate::node) fn handle_broadcast(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        broadcast: SpecBroadcast,
    ) -> Option<SignedSpec> {
        let (entry, range) = (broadcast.entry().ok()?, broadcast.range);
        let (slot, timestamp) = (slot_hash(&entry.slot()), entry.timestamp);
        // An entry that has replaced this entry goes to the range in its place.
        if self.store.by_hash(slot).is_some_and(|held| held.spec.timestamp >= timestamp) {
            range.into_iter().for_each(|range| self.broadcasts.cover(core, now, slot, range));
            return None;
        }

        // The sender may have signed the entry again.
        let listed = [timestamp.signer, sender].into_iter().filter_map(|id| members.signed_meta(id));
        let known = self.broadcasts.certificates.iter().chain(listed.map(|meta| &meta.certificate));
        let signed = broadcast.complete(known.chain([self.credential.certificate()]));
        match signed {
            // The caller accepts the entry before the queue is sent.
            Some(_) => range.into_iter().for_each(|range| self.broadcasts.cover(core, now, slot, range)),
            None => self.handle_have(core, now, sender, SpecHave { slot, timestamp, is_large: true, range }),
        }
        signed
    }

    // ---- repair --------------------------------------------------------------------------------------------------

    /// Sends the announcements that are due.
    pub(in crate::node) fn send_have(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let mut due = Vec::new();
        self.broadcasts.announcements.take_due(core, now, |slot| {
            let has_room = due.len() < SPECS_AT_ONCE;
            due.extend(self.store.by_hash(slot).filter(|_| has_room));
            has_room
        });
        if due.is_empty() {
            return;
        }

        let mut parcel = Parcel::default();
        for held in due {
            if is_urgent(held) {
                parcel.add(core, held, None);
            } else {
                parcel.announced.push(announcement(held));
            }
        }
        for to in suspects::choose(core, members, FANOUT).into_iter().filter_map(|to| members.identity(to.id)) {
            parcel.send(core, to, usize::MAX);
        }
    }

    /// A member announces an entry.
    pub(in crate::node) fn handle_have(&mut self, core: &mut Context, now: Now, sender: NodeId, have: SpecHave) {
        let SpecHave { slot, timestamp, is_large, range } = have;
        if self.store.knows(slot, timestamp) {
            range.into_iter().for_each(|range| self.broadcasts.cover(core, now, slot, range));
        } else {
            self.broadcasts.wants.add(core, now, sender, (slot, timestamp), is_large);
            range.into_iter().for_each(|range| self.broadcasts.wants.cover(slot, range));
        }
    }

    /// Asks a member for an entry without a delay, if this node lacks it.
    pub(in crate::node) fn want_now(&mut self, core: &mut Context, now: Now, from: NodeId, wanted: &SpecVersion) {
        if !self.store.knows(wanted.slot, wanted.timestamp) {
            self.broadcasts.wants.add(core, now, from, (wanted.slot, wanted.timestamp), false);
            self.broadcasts.wants.hurry(core, now, wanted.slot);
        }
    }

    /// Asks for missing entries that are due.
    pub(in crate::node) fn send_want(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let wants = &mut self.broadcasts.wants;
        for (id, Wanted { by_datagram, over_tls }) in wants.take_due(core, now, |slot, at| !self.store.knows(slot, at))
        {
            let Some(to) = members.identity(id) else {
                wants.fetch_ended(core, now, id);
                continue;
            };
            send_all(core, to, &by_datagram, ANSWERS_MAX, Writer::spec_want);
            if !over_tls.is_empty() {
                let request = Request::FetchSpecs { slots: over_tls };
                if !core.rpc(to.addr, Some(id), RpcPurpose::FetchSpecs(id), &request, FETCH_TIMEOUT) {
                    wants.fetch_ended(core, now, id);
                }
            }
        }
    }

    /// A member asks for entries.
    pub(in crate::node) fn handle_want(&self, core: &mut Context, members: &MemberList, sender: NodeId, slots: &[u64]) {
        let Some(to) = members.identity(sender) else { return };
        let mut parcel = Parcel::default();
        for held in slots.iter().filter_map(|slot| self.store.by_hash(*slot)) {
            parcel.add(core, held, None);
        }
        parcel.send(core, to, ANSWERS_MAX);
    }

    /// Serves [`Request::FetchSpecs`].
    pub(in crate::node) fn fetch(&self, slots: &[u64]) -> Reply {
        let held = slots.iter().take(SPECS_AT_ONCE).filter_map(|slot| self.store.by_hash(*slot));
        Reply::Specs(Batch::by_signer(held.map(|held| &*held.signed)))
    }

    /// A fetch from `peer` has ended, with or without a result.
    pub(in crate::node) fn fetch_ended(&mut self, core: &mut Context, now: Now, peer: NodeId) {
        self.broadcasts.wants.fetch_ended(core, now, peer);
    }
}
