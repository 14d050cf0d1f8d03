//! Anti-entropy of spec entries: what broadcasts have missed.
//!
//! 1. Two nodes compare digests of 64 ranges of slots (*buckets*), if there are many entries.
//! 2. Buckets that differ are compared in pieces: each request lists the versions of one range, and each reply says how far
//!    it has compared. So a node lists each entry once, and no message grows with the number of entries.
//! 3. Received entries are handled some at a time. Each costs a signature verification, and datagrams wait meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use super::store::StoredSpec;
use super::{SPECS_AT_ONCE, Spec, TIMEOUT, push};
use crate::node::context::{Context, RpcPurpose, SpecComparison};
use crate::node::events::Peer;
use crate::node::time::Now;
use crate::record::spec::{CaPhase, CaStep, SpecValue};
use crate::wire::rpc::{Digest, Reply, Request};
use crate::wire::signed_spec::{Batch, SignedSpec, SpecVersion, buckets};

/// Versions listed in one request, at most. A reply without room for all differences halves the number for the next
/// request, down to [`SPECS_AT_ONCE`], because the peer did not get to the last ones. Any other reply doubles it.
const LISTED_AT_ONCE: usize = 2_048;
/// With fewer entries, a list of all versions costs less than a request for the buckets that differ.
const BUCKETS_FROM: usize = 512;
/// A comparison whose last reply is older than this may have lost its peer: another one may begin.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// Messages whose entries may wait. The entries of further ones are handled at once.
const WAITING_MAX: usize = 64;

/// The reply to a comparison of one range of slots.
#[derive(Debug)]
pub(in crate::node) struct ComparedPiece {
    pub(in crate::node) peer: Peer,
    comparison: SpecComparison,
    /// Slots whose entries the peer wants.
    wanted: BTreeSet<u64>,
    /// The last slot that was compared.
    until: u64,
}

/// Entries from one message over TLS.
#[derive(Debug)]
struct Message {
    specs: VecDeque<SignedSpec>,
    /// They are the reply to a comparison.
    reply: Option<ComparedPiece>,
    /// Other members may need them, too.
    is_news: bool,
}

/// Entries that wait to be handled, in order of arrival.
#[derive(Debug, Default)]
pub(super) struct ReceivedSpecs(VecDeque<Message>);

impl ReceivedSpecs {
    /// Adds entries that are not to be broadcast.
    pub(super) fn add_known_to_others(&mut self, specs: VecDeque<SignedSpec>) {
        self.0.push_back(Message { specs, reply: None, is_news: false });
    }
}

/// What is next among the received entries.
#[derive(Debug)]
pub(in crate::node) enum Received {
    /// `is_news`: other members may need it, too.
    Entry { signed: SignedSpec, is_news: bool },
    /// All entries of a message are handled. If it was the reply to a comparison, that goes on.
    End(Option<ComparedPiece>),
}

/// The entries of a message, which are grouped by signer, with the steps of CA rotations first: they decide which signatures count.
/// A step that introduces a CA comes before the end of an earlier rotation, which would end the trust in that CA.
fn in_order_of_proof(batches: Vec<Batch>) -> VecDeque<SignedSpec> {
    let mut specs: Vec<_> = batches.into_iter().flat_map(Batch::into_specs).collect();
    specs.sort_by_cached_key(|signed| match signed.entry().map(|entry| entry.value) {
        Ok(SpecValue::Ca(CaStep { phase: CaPhase::Trust, .. })) => 0,
        Ok(SpecValue::Ca(_)) => 1,
        _ => 2,
    });
    specs.into()
}

impl Spec {
    // ---- received entries ----------------------------------------------------------------------------------------

    /// Another node has pushed entries. They wait until [`Spec::next_received`] returns them.
    pub(in crate::node) fn pushed(&mut self, specs: Vec<Batch>) {
        let specs = in_order_of_proof(specs);
        self.received.0.push_back(Message { specs, reply: None, is_news: true });
    }

    /// Takes what is next among the received entries.
    pub(in crate::node) fn next_received(&mut self) -> Option<Received> {
        let message = self.received.0.front_mut()?;
        match message.specs.pop_front() {
            Some(signed) => Some(Received::Entry { signed, is_news: message.is_news }),
            None => self.received.0.pop_front().map(|message| Received::End(message.reply)),
        }
    }

    /// Whether the received entries may wait while other messages are handled.
    pub(in crate::node) fn may_received_wait(&self) -> bool {
        self.received.0.len() <= WAITING_MAX
    }

    /// Whether received entries wait.
    pub(in crate::node) fn has_received(&self) -> bool {
        !self.received.0.is_empty()
    }

    /// Whether received entries wait, or a comparison goes on.
    pub(super) fn is_receiving(&self, now: Now) -> bool {
        self.has_received() || self.is_comparing(now)
    }

    fn is_comparing(&self, now: Now) -> bool {
        self.compared_at.is_some_and(|at| now.mono < at + STALLED_AFTER)
    }

    // ---- responder -----------------------------------------------------------------------------------------------

    /// Serves [`Request::CompareSpecBuckets`].
    pub(in crate::node) fn compare_buckets(&self, theirs: &[u64]) -> Reply {
        let ours = self.store.buckets().iter().enumerate();
        let differing = ours.filter(|(bucket, ours)| theirs.get(*bucket) != Some(*ours));
        Reply::SpecBuckets { differing: differing.fold(0, |all, (bucket, _)| all | 1 << bucket) }
    }

    /// Serves [`Request::CompareSpecs`]: compares the slots from `from` to `to`, where the requester has `theirs`.
    ///
    /// While received entries wait, this node asks for none: they may be the same ones. What it still lacks comes with the next
    /// comparison.
    ///
    /// The requester does not list deletions. It gets those that it needs: for values that it lists.
    pub(in crate::node) fn compare(&self, from: u64, to: u64, theirs: &[SpecVersion]) -> Reply {
        let listed = theirs.iter().filter(|version| (from..=to).contains(&version.slot));
        let theirs: BTreeMap<_, _> = listed.map(|version| (version.slot, *version)).collect();
        let is_news = |ours: &&StoredSpec| match theirs.get(&ours.version().slot) {
            Some(theirs) => self.is_older(theirs, &ours.version()),
            None => !ours.is_deletion(),
        };
        let is_wanted = |version: &&SpecVersion| {
            self.store.by_hash(version.slot).is_none_or(|held| self.is_older(&held.version(), version))
        };
        let proofs =
            theirs.iter().filter_map(|(slot, theirs)| Some((*slot, self.proof_against(*slot, theirs.timestamp)?)));
        let held = self.store.in_slots(from, to).filter(is_news).map(|held| (held.version().slot, &*held.signed));
        let mut news: BTreeMap<_, _> = held.take(SPECS_AT_ONCE).chain(proofs.take(SPECS_AT_ONCE)).collect();
        let wanted =
            theirs.values().filter(is_wanted).map(|version| version.slot).filter(|slot| !news.contains_key(slot));
        let wanted_max = if self.received.0.is_empty() { SPECS_AT_ONCE } else { 0 };
        let mut wanted: Vec<_> = wanted.take(wanted_max).collect();
        // Both lists end where the first of them is full.
        let last = SPECS_AT_ONCE - 1;
        let until = news.keys().nth(last).copied().unwrap_or(to);
        let until = until.min(wanted.get(last).copied().unwrap_or(to));
        news.retain(|slot, _| *slot <= until);
        wanted.retain(|slot| *slot <= until);
        Reply::SpecDifferences { specs: Batch::by_signer(news.into_values()), wanted, until }
    }

    // ---- requester -----------------------------------------------------------------------------------------------

    /// Begins a comparison of all entries, unless one with any peer goes on: both would fetch the same entries.
    /// `endpoints` is the peer's endpoint digest, for the step after it.
    pub(in crate::node) fn start_comparison(
        &self,
        core: &mut Context,
        now: Now,
        peer: Peer,
        to: SocketAddr,
        endpoints: Digest,
    ) {
        if self.is_comparing(now) {
            return;
        }
        let comparison = SpecComparison { to, endpoints, from: 0, buckets: u64::MAX, listed_max: LISTED_AT_ONCE };
        if self.store.len() < BUCKETS_FROM {
            _ = self.compare_next(core, peer, comparison);
            return;
        }
        let request = Request::CompareSpecBuckets { digests: self.store.buckets().to_vec() };
        core.rpc(to, Some(peer.id), RpcPurpose::CompareSpecs(comparison), &request, TIMEOUT);
    }

    /// The peer has named the buckets that differ. Returns the same as [`Spec::piece_compared`].
    pub(in crate::node) fn buckets_compared(
        &self,
        core: &mut Context,
        peer: Peer,
        comparison: SpecComparison,
        buckets: u64,
    ) -> Option<Digest> {
        self.compare_next(core, peer, SpecComparison { buckets, ..comparison })
    }

    /// Compares the next piece. After the last one, returns the peer's endpoint digest.
    fn compare_next(&self, core: &mut Context, peer: Peer, comparison: SpecComparison) -> Option<Digest> {
        let Some((from, last)) = buckets::next_range(comparison.buckets, comparison.from) else {
            return Some(comparison.endpoints);
        };
        let comparison = SpecComparison { from, ..comparison };
        let listed = self.store.in_slots(from, last).filter(|held| !held.is_deletion());
        let versions: Vec<_> = listed.map(StoredSpec::version).take(comparison.listed_max).collect();
        let to = versions.last().filter(|_| versions.len() == comparison.listed_max).map_or(last, |last| last.slot);
        let request = Request::CompareSpecs { from, to, versions };
        core.rpc(comparison.to, Some(peer.id), RpcPurpose::CompareSpecs(comparison), &request, TIMEOUT);
        None
    }

    /// The reply to a comparison has arrived. Its entries wait until [`Spec::next_received`] returns them.
    pub(in crate::node) fn compared(
        &mut self,
        now: Now,
        peer: Peer,
        comparison: SpecComparison,
        specs: Vec<Batch>,
        wanted: Vec<u64>,
        until: u64,
    ) {
        self.compared_at = Some(now.mono);
        let specs = in_order_of_proof(specs);
        let is_full = specs.len().max(wanted.len()) >= SPECS_AT_ONCE;
        let listed_max = if is_full { comparison.listed_max / 2 } else { comparison.listed_max * 2 };
        let listed_max = listed_max.clamp(SPECS_AT_ONCE, LISTED_AT_ONCE);
        let comparison = SpecComparison { listed_max, ..comparison };
        // The peer may have values that were deleted here: the request has not listed deletions.
        let has_deletions = self.store.deletions().next().is_some() || self.store.collected_from(0).next().is_some();
        let offered = specs.iter().filter(|_| has_deletions).filter_map(SignedSpec::slot);
        let is_deleted =
            |slot: &u64| self.store.by_hash(*slot).is_some_and(StoredSpec::is_deletion) || self.proof(*slot).is_some();
        let outdated = offered.filter(is_deleted);
        let wanted = outdated.chain(wanted).collect();
        let reply = Some(ComparedPiece { peer, comparison, wanted, until });
        self.received.0.push_back(Message { specs, reply, is_news: true });
    }

    /// The entries of a reply are handled: sends what the peer wants, and compares the next piece. When all entries are
    /// compared, returns the peer's endpoint digest: endpoint tables are next.
    ///
    /// A demotion or removal can void entries in slots that were compared already. The peer may have the entries that they had
    /// replaced, so the comparison goes back to the first of these slots.
    pub(in crate::node) fn piece_compared(&mut self, core: &mut Context, piece: &ComparedPiece) -> Option<Digest> {
        let ComparedPiece { peer, comparison, wanted, until } = piece;
        let signed = |slot: &u64| self.store.by_hash(*slot).map(|held| &held.signed).or_else(|| self.proof(*slot));
        let signed = wanted.iter().filter_map(signed).take(SPECS_AT_ONCE);
        push(core, comparison.to, peer.id, Batch::by_signer(signed.map(|signed| &**signed)));
        let next = until.checked_add(1).filter(|next| *next > comparison.from);
        let comparison = match (self.emptied.take(), next) {
            (Some(emptied), next) if next.is_none_or(|next| emptied < next) => {
                SpecComparison { from: emptied, buckets: u64::MAX, ..*comparison }
            }
            (_, Some(from)) => SpecComparison { from, ..*comparison },
            // The last slot, or a peer that does not go on.
            (_, None) => SpecComparison { buckets: 0, ..*comparison },
        };
        let endpoints = self.compare_next(core, *peer, comparison);
        if endpoints.is_some() {
            self.compared_at = None;
        }
        endpoints
    }
}
