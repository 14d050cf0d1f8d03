//! When this node has the tables of a network that it has attached to. Until then, the network is *awaited*.
//!
//! | the tables have come | because |
//! |---|---|
//! | after a comparison with a member that has them | it *vouches*, and this node has each version that it has listed |
//! | after a comparison with each attached member that is up | each member is the source of its own table |
//! | for an attachment from the disk, when the lists are complete | `membership::completeness` has waited for them, unless the node has joined without a comparison for each network |
//!
//! A member that awaits the network itself, or does not hold it, says so with a listing without buckets.
//! The network `host` is never awaited: it belongs to the lists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::store::{EndpointStore, TableId};
use crate::node::context::{Context, RpcPurpose};
use crate::node::generation::is_credible;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::mutants::Mutant;
use crate::node::timer_table::Alarm;
use crate::node::{Instant, Now};
use crate::record::network::NetworkId;
use crate::record::{NodeId, Status, Version};
use crate::wire::endpoint_delta::{BucketDigests, DifferingBuckets, EndpointRequest, SCOPES_MAX, Scope};
use crate::wire::rpc::Request;

/// Time-out of one comparison.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time before a further member is asked. The member before may be dead, and not suspect yet.
const ASK_INTERVAL: Duration = Duration::from_millis(300);
/// The interval doubles after each so many tries. The table of an owner that is not ready is given up after as many.
const TRIES: u32 = 4;
const DOUBLINGS_MAX: u32 = 5;

/// What is known of the tables of one awaited network.
#[derive(Debug, Default)]
struct Arrival {
    /// Tells the answers for this attachment from those for an earlier one.
    number: u32,
    is_restored: bool,
    is_vouched: bool,
    asked: BTreeSet<NodeId>,
    /// Members that have answered without vouching.
    heard: BTreeSet<NodeId>,
    /// Versions that members have listed, and that this node lacks.
    wanted: BTreeMap<TableId, Version>,
    /// The member that has answered last.
    source: Option<NodeId>,
    tries: u32,
    next_try: Instant,
}

/// The awaited networks. [`Context::awaited_networks`] has the same ones, as far as listeners know.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    awaited: BTreeMap<NetworkId, Arrival>,
    attaches: u32,
}

/// The other members of a network that are ready or suspect.
fn peers<'a>(
    store: &'a EndpointStore,
    members: &'a MemberList,
    network: NetworkId,
) -> impl Iterator<Item = MemberRef<'a>> {
    store.attached(network).filter_map(|id| members.get(id)).filter(|member| member.status.is_up())
}

fn is_ready(members: &MemberList, id: NodeId) -> bool {
    members.get(id).is_some_and(|member| member.status == Status::Ready)
}

impl Arrivals {
    /// This node starts with its stored attachments.
    pub(super) fn restore(&mut self, core: &mut Context, store: &EndpointStore) {
        for network in store.networks().filter(|network| *network != NetworkId::HOST) {
            self.awaited.insert(network, Arrival { is_restored: true, ..Arrival::default() });
            core.awaited_networks.insert(network);
        }
    }

    /// The start has not compared each network, so the stored attachments count as new attachments.
    pub(super) fn distrust_start(&mut self) {
        self.awaited.values_mut().for_each(|arrival| arrival.is_restored = false);
    }

    /// This node has attached to a network, and listeners are told next. The first node of a network awaits nothing.
    pub(super) fn begin(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        network: NetworkId,
    ) {
        let is_first = core.is_complete && peers(store, members, network).next().is_none();
        if network != NetworkId::HOST && !is_first && !core.config.has(Mutant::TrustEmptyNetwork) {
            self.attaches = self.attaches.wrapping_add(1);
            self.awaited.insert(network, Arrival { number: self.attaches, ..Arrival::default() });
            core.awaited_networks.insert(network);
        }
    }

    /// The network is no longer awaited.
    pub(super) fn end(&mut self, core: &mut Context, network: NetworkId) {
        self.awaited.remove(&network);
        core.awaited_networks.remove(&network);
    }

    /// Whether the tables of a network are still to come from a member that is ready.
    pub(super) fn are_coming(
        &self,
        core: &Context,
        store: &EndpointStore,
        members: &MemberList,
        network: NetworkId,
    ) -> bool {
        let Some(arrival) = self.awaited.get(&network) else { return false };
        let may_give = |member: MemberRef<'_>| {
            let is_spent = arrival.wanted.is_empty() && arrival.heard.contains(&member.swim.identity.id);
            member.status == Status::Ready && !is_spent
        };
        if core.is_complete {
            return peers(store, members, network).any(may_give);
        }
        // The attachments may still be missing, and so may the members.
        members.len() == 0 || members.iter_active().any(|member| member.status == Status::Ready)
    }

    /// Adds to the answer to a comparison for which of the requested networks this node does not vouch.
    pub(super) fn with_reservations(
        &self,
        store: &EndpointStore,
        requested: &[BucketDigests],
        listings: Vec<DifferingBuckets>,
    ) -> Vec<DifferingBuckets> {
        let is_awaited = |scope| matches!(scope, Scope::Network(network) if self.awaited.contains_key(&network));
        let scopes = requested.iter().map(|digests| digests.scope);
        let reserved = scopes.filter(|scope| is_awaited(*scope) || !store.holds(*scope));
        let empty = |scope| DifferingBuckets { scope, bucket_count: 1, buckets: Vec::new(), versions: Vec::new() };
        reserved.map(empty).take(SCOPES_MAX.saturating_sub(listings.len())).chain(listings).collect()
    }

    /// A member has answered the comparison for the attachment with this network and number.
    pub(super) fn answered(
        &mut self,
        store: &EndpointStore,
        now: Now,
        peer: NodeId,
        (network, number): (NetworkId, u32),
        listings: &[DifferingBuckets],
    ) {
        let Some(arrival) = self.awaited.get_mut(&network).filter(|arrival| arrival.number == number) else { return };
        let scope = Scope::Network(network);
        arrival.source = Some(peer);
        if !listings.iter().any(|listing| listing.scope == scope && listing.buckets.is_empty()) {
            arrival.is_vouched = true;
            arrival.wanted.clear();
        } else if arrival.heard.insert(peer) {
            arrival.next_try = now.mono;
        }

        for listing in listings.iter().filter(|listing| [Scope::Attachments, scope].contains(&listing.scope)) {
            for listed in &listing.versions {
                if is_credible(now, listed.version) && store.lacks(listing.scope, listed.owner, listed.version) {
                    arrival.wanted.insert(TableId { scope: listing.scope, owner: listed.owner }, listed.version);
                }
            }
        }
    }

    /// Asks for what is missing. Returns the networks whose tables have come. `is_applying`: fetched deltas wait to be applied.
    pub(super) fn follow(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        is_applying: bool,
    ) -> Vec<NetworkId> {
        let mut arrived = Vec::new();
        if self.awaited.is_empty() || !core.is_complete {
            return arrived;
        }
        let is_fetching = is_applying || core.rpcs().any(|purpose| matches!(purpose, RpcPurpose::CompareEndpoints(_)));

        for (&network, arrival) in &mut self.awaited {
            let lacks_tables = arrival.lacks_tables(store, members, network, is_fetching);
            let is_heard = |member: MemberRef<'_>| arrival.heard.contains(&member.swim.identity.id);
            if arrival.is_restored
                || !lacks_tables && (arrival.is_vouched || peers(store, members, network).all(is_heard))
            {
                arrived.push(network);
                continue;
            }

            if now.mono >= arrival.next_try {
                // A second comparison would fetch the same tables over the same link.
                let is_under_way =
                    lacks_tables && is_fetching && arrival.source.is_some_and(|id| is_ready(members, id));
                if !is_under_way {
                    arrival.ask(core, store, members, network);
                }
                arrival.next_try = now.mono + ASK_INTERVAL * (1 << (arrival.tries / TRIES).min(DOUBLINGS_MAX));
            }
            core.timers.set_by(arrival.next_try, Alarm::Arrivals);
        }
        arrived
    }
}

impl Arrival {
    fn lacks_tables(
        &mut self,
        store: &EndpointStore,
        members: &MemberList,
        network: NetworkId,
        is_fetching: bool,
    ) -> bool {
        self.wanted.retain(|table, version| store.lacks(table.scope, table.owner, *version));
        self.wanted.keys().any(|TableId { scope, owner }| {
            let is_shown = *scope == Scope::Attachments || store.is_attached(network, *owner);
            is_shown && (is_fetching || self.tries < TRIES || is_ready(members, *owner))
        })
    }

    /// Compares with one of the members that are most likely to vouch.
    fn ask(&mut self, core: &mut Context, store: &EndpointStore, members: &MemberList, network: NetworkId) {
        self.tries = self.tries.saturating_add(1);
        let rank = |member: &MemberRef<'_>| {
            let id = member.swim.identity.id;
            (self.heard.contains(&id), member.status != Status::Ready, self.asked.contains(&id))
        };
        let best = peers(store, members, network).map(|member| rank(&member)).min();
        let likeliest = peers(store, members, network).filter(|member| Some(rank(member)) == best);
        let likeliest = likeliest.map(|member| member.swim.identity).collect();

        for peer in core.choose_of(likeliest, 1) {
            self.asked.insert(peer.id);
            let request = Request::Endpoints(EndpointRequest::Compare(store.bucket_digests(peer.id)));
            let scopes = store.scopes_with(peer.id).count();
            let purpose = RpcPurpose::FirstTables { network, number: self.number, scopes };
            core.rpc(peer.addr, Some(peer.id), purpose, &request, TIMEOUT);
        }
    }
}
