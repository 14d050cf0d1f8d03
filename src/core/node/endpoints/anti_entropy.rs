//! Anti-entropy for endpoint tables: finds differences by digests, and fetches only what differs.
//!
//! 1. Digest messages carry one hash over all tables that both nodes hold. While it is equal, nothing else is sent.
//! 2. When a difference lasts, the requester sends digests of buckets for each scope. The responder lists the versions in
//!    the buckets that differ.
//! 3. The requester fetches what is newer there, and sends what is newer here, in one RPC.
//!
//! So the traffic grows with the differences (and with the square root of the number of owners), and two round trips
//! are enough.
//!
//! A joining node compares with one member of each of its networks before it reports that it has joined. If that fails, it joins after
//! [`JOIN_PATIENCE`]: the only other member of a network may answer pings, and refuse connections. A node that
//! attaches to a network compares at once, and again after [`ATTACHED_AGAIN`], because deltas on their way were not
//! sent to it yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::audience::{audience, down_since_ms};
use super::store::{Differences, EndpointStore, TableId};
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::sync_backoff::SyncBackoff;
use crate::node::timer_table::Alarm;
use crate::node::{Identity, Instant, Now, Peer, SwimState};
use crate::record::network::NetworkId;
use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::{Delta, EndpointRequest, IWant, Scope};
use crate::wire::readiness::Readiness;
use crate::wire::rpc::{Digest, Request};

/// Time-out of one RPC.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time from the first failed comparison of a joining node until it joins without the tables of that network.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);
/// Time from the attachment to a network to the second comparison. All members know of it by then.
const ATTACHED_AGAIN: Duration = Duration::from_millis(300);
/// How long digests may differ before tables are compared. Deltas arrive sooner.
const DIFFERENCE_MAX: Duration = Duration::from_millis(800);
/// For how long others may lack the tables of an owner that is down. News of the failure takes less.
const DOWN_SETTLED: Duration = Duration::from_secs(10);
/// Longest time between two comparisons that repair nothing. Another member may have what is missing.
const FUTILE_INTERVAL_MAX: Duration = Duration::from_secs(8);
/// Owners that are asked for their tables after one message with refused deltas.
const OWNERS_ASKED_MAX: usize = 4;

/// A difference between the digests of this node and another one.
#[derive(Debug, Clone, Copy)]
struct DigestDifference {
    peer: NodeId,
    since: Instant,
    /// This node's digest at that time.
    own: Digest,
}

/// When tables are compared, and with whom.
#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    backoff: SyncBackoff,
    difference: Option<DigestDifference>,
    /// Networks that still have to be compared before the first sync of this node has ended.
    uncompared: BTreeSet<NetworkId>,
    /// The node whose members and spec entries this joining node has. Other members may give it the tables of networks.
    joining_with: Option<Peer>,
    /// Such a node whose tables this node has, too.
    synced_with: Option<Peer>,
    /// While the lists of this node are incomplete: the responders of syncs whose tables are still to come, with what they have said.
    responders: BTreeMap<NodeId, Readiness>,
}

impl AntiEntropy {
    // ---- when to compare -----------------------------------------------------------------------------------------

    /// A digest of another node has arrived. Returns whether it equals this node's.
    ///
    /// A difference is compared after [`DIFFERENCE_MAX`], unless an equal digest arrives meanwhile. That digest has
    /// to come from the same node, or from one that holds all scopes in question.
    pub(super) fn handle_digest(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        from: NodeId,
        theirs: [u8; 8],
    ) -> bool {
        if core.config.has(Mutant::NoEndpointSync) {
            return true;
        }
        let is_equal = digest(store, from).starts_with(&theirs);
        if is_equal {
            self.backoff.equal(now);
            let covers =
                |peer: NodeId| store.scopes_with(peer).all(|scope| store.scopes_with(from).any(|s| s == scope));
            if self.difference.is_some_and(|DigestDifference { peer, .. }| peer == from || covers(peer)) {
                self.difference = None;
            }
        } else {
            self.backoff.count_difference();
            if self.difference.is_none() {
                self.difference = Some(DigestDifference { peer: from, since: now.mono, own: digest(store, from) });
                core.timers.set(now.mono + DIFFERENCE_MAX, Alarm::DigestDifference);
            }
        }
        self.compare_if_lasting(core, store, members, now);
        is_equal
    }

    /// No digest has arrived since the difference was seen. If this node's digest has changed, the missing deltas may
    /// have arrived: then the next digest decides.
    pub(super) fn difference_timer(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
    ) {
        if self.difference.is_some_and(|DigestDifference { peer, own, .. }| digest(store, peer) == own) {
            self.compare_if_lasting(core, store, members, now);
        }
    }

    fn compare_if_lasting(&mut self, core: &mut Context, store: &EndpointStore, members: &MemberList, now: Now) {
        if let Some(DigestDifference { peer, since, .. }) = self.difference
            && now.mono >= since + DIFFERENCE_MAX
            && self.backoff.take_turn(now)
        {
            self.difference = None;
            compare(core, store, members, peer);
        }
    }

    /// A member is back, or deltas have arrived by a comparison: there may be more differences.
    pub(super) const fn repaired(&mut self) {
        self.backoff.repaired();
    }

    /// A comparison has repaired nothing.
    pub(super) fn futile(&mut self) {
        self.backoff.futile(FUTILE_INTERVAL_MAX);
    }

    // ---- requester -----------------------------------------------------------------------------------------------

    /// A comparison has found these differences: fetches what is newer at the peer, and sends what is newer here.
    pub(super) fn resolve(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        peer: Peer,
        scopes: usize,
        differences: Differences,
    ) {
        let Differences { wants, deltas, foreign: _ } = differences;
        let is_nothing = wants.is_empty() && deltas.is_empty();
        if is_nothing {
            self.futile();
        }
        let to = members.identity(peer.id).filter(|_| !is_nothing);
        if !to.is_some_and(|to| fetch(core, to, scopes, wants, deltas)) {
            if !is_nothing {
                self.responders.remove(&peer.id);
            }
            self.compared(core, store, members, peer, scopes);
        }
    }

    // ---- joining -------------------------------------------------------------------------------------------------

    /// Members and spec entries are equal with `peer`, whose endpoint digest was `theirs`: compares the tables.
    pub(super) fn state_synced(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        peer: Peer,
        theirs: Digest,
    ) {
        let differs = !Readiness::is_same(digest(store, peer.id), theirs) && !core.config.has(Mutant::NoEndpointSync);
        if core.phase.has_synced() && core.is_complete {
            self.responders.clear();
            if !differs {
                self.backoff.equal(now);
            } else if self.backoff.take_turn(now) {
                compare(core, store, members, peer.id);
            }
            return;
        }

        self.await_networks(core, store, peer);
        let has_earlier = core.rpcs_to(peer.id).any(|purpose| matches!(purpose, RpcPurpose::CompareEndpoints(_)));
        let is_comparing = differs && compare(core, store, members, peer.id);
        if is_comparing || !differs {
            // An earlier comparison may end first, and the peer may have had less when that comparison began.
            let told = Readiness::of(theirs);
            let first = if has_earlier && differs { Readiness::Waiting } else { told };
            self.responders.entry(peer.id).and_modify(|earlier| *earlier = told.min(*earlier)).or_insert(first);
        }
        if !is_comparing {
            self.compared(core, store, members, peer, usize::MAX);
        }
    }

    /// A comparison has got no answer.
    pub(super) fn failed(&self, core: &mut Context, now: Now) {
        if !core.phase.has_synced() && self.synced_with.is_some() {
            core.timers.set_by(now.mono + JOIN_PATIENCE, Alarm::JoinWithoutTables);
        }
    }

    /// A node from which this joining node has all that both nodes hold.
    pub(super) const fn synced_with(&self) -> Option<Peer> {
        self.synced_with
    }

    /// This node could not take all tables that `peer` has sent, so the comparison does not complete its lists.
    pub(super) fn has_lacked_tables(&mut self, peer: NodeId) {
        self.responders.remove(&peer);
    }

    /// `peer` awaits the tables of a network itself, so it is the source of its own tables only.
    pub(super) fn has_reservations(&mut self, peer: NodeId) {
        self.responders.entry(peer).and_modify(|told| *told = Readiness::Waiting);
    }

    /// A joining node has the members and spec entries of `peer`, and has to compare each of its networks.
    pub(super) fn await_networks(&mut self, core: &Context, store: &EndpointStore, peer: Peer) {
        if !core.phase.has_synced() {
            (self.uncompared, self.joining_with) = (store.networks().collect(), Some(peer));
        }
    }

    /// This node has all tables that `peer` has, in the `scopes` that both nodes were known to hold. A joining node still
    /// has to compare the networks that `peer` is not attached to, with other members.
    pub(super) fn compared(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        peer: Peer,
        scopes: usize,
    ) {
        // A new attachment may have added scopes to compare.
        let has_more = store.scopes_with(peer.id).count() > scopes;
        if has_more && compare(core, store, members, peer.id) {
            return;
        }
        if let Some(readiness) = self.responders.remove(&peer.id).filter(|_| !has_more) {
            core.synced.push((peer.id, readiness));
        }
        if core.phase.has_synced() {
            return;
        }
        self.synced_with = self.joining_with.filter(|with| with.id == peer.id).or(self.synced_with);
        self.uncompared.retain(|network| !store.is_attached(*network, peer.id));
        while let Some(network) = self.uncompared.pop_first() {
            if compare_network(core, store, members, network) {
                return;
            }
        }
        if let Some(peer) = self.joining_with {
            core.joined_with(peer);
        }
    }
}

/// The digest over all tables that this node and `peer` hold.
pub(super) fn digest(store: &EndpointStore, peer: NodeId) -> Digest {
    store.digest_with(peer).to_be_bytes()
}

/// One random member of each network that less than half of the members are attached to. Probes rarely carry
/// digests between these members, so they get one in a datagram of its own.
pub(super) fn digest_peers(core: &mut Context, store: &EndpointStore, members: &MemberList) -> Vec<NodeId> {
    let all = members.active_count();
    let networks = store.networks().map(|network| audience(store, members, Scope::Network(network)));
    let small = networks.filter(|audience| audience.len() * 2 <= all);
    small.flat_map(|audience| core.choose_of(audience, 1)).map(|peer| peer.id).collect()
}

/// This node has attached itself to a network.
pub(super) fn network_attached(
    core: &mut Context,
    store: &EndpointStore,
    members: &MemberList,
    now: Now,
    network: NetworkId,
) {
    if core.phase.has_synced() {
        // Otherwise `arrivals` makes the first comparison.
        if !(core.is_complete && core.awaited_networks.contains(&network)) {
            compare_network(core, store, members, network);
        }
        core.timers.set(now.mono + ATTACHED_AGAIN, Alarm::CompareNetwork(network));
    }
}

/// Compares with a random member that is attached to a network; `false` if there is none.
pub(super) fn compare_network(
    core: &mut Context,
    store: &EndpointStore,
    members: &MemberList,
    network: NetworkId,
) -> bool {
    let chosen = core.choose_of(audience(store, members, Scope::Network(network)), 1);
    chosen.first().is_some_and(|peer| compare(core, store, members, peer.id))
}

/// Starts a comparison; `false` when that is not possible now.
pub(super) fn compare(core: &mut Context, store: &EndpointStore, members: &MemberList, peer: NodeId) -> bool {
    let Some(to) = members.identity(peer) else { return false };
    let request = Request::Endpoints(EndpointRequest::Compare(store.bucket_digests(peer)));
    let scopes = store.scopes_with(peer).count();
    core.rpc(to.addr, Some(peer), RpcPurpose::CompareEndpoints(scopes), &request, TIMEOUT)
}

/// Asks the owners of some tables for snapshots.
pub(super) fn ask_owners(core: &mut Context, store: &EndpointStore, members: &MemberList, tables: Vec<TableId>) {
    for TableId { scope, owner } in tables.into_iter().take(OWNERS_ASKED_MAX) {
        if let Some(to) = members.swim(owner).filter(SwimState::is_active) {
            let everything = IWant { scope, owner, since: Version::NONE };
            // While the lists are incomplete, a comparison follows: this fetch must not count as one.
            let scopes = if core.is_complete { store.scopes_with(owner).count() } else { 0 };
            fetch(core, to.identity, scopes, vec![everything], Vec::new());
        }
    }
}

/// Asks a member for deltas, and sends it others. `scopes`: how many were compared. Attachments may have added others since.
fn fetch(core: &mut Context, to: Identity, scopes: usize, wants: Vec<IWant>, deltas: Vec<Delta>) -> bool {
    let request = Request::Endpoints(EndpointRequest::Fetch { wants, deltas });
    core.rpc(to.addr, Some(to.id), RpcPurpose::CompareEndpoints(scopes), &request, TIMEOUT)
}

/// A peer no longer compares the tables of these owners. If they are down, this node stops too, or the digests would differ
/// for ever.
pub(super) fn stop_comparing(store: &mut EndpointStore, members: &MemberList, now: Now, owners: Vec<NodeId>) {
    for owner in owners {
        if down_since_ms(members, owner).is_some_and(|since_ms| now.since(since_ms) >= DOWN_SETTLED) {
            store.set_compared(owner, false);
        }
    }
}
