//! What callers can ask a node. Nothing here has an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Node;
use super::counters::Stats;
use super::endpoints::Endpoints;
use super::endpoints::store::{Conflict, EndpointStore};
use super::events::Health;
use super::events::RpcId;
use super::generation::first_revision;
use super::members::member::{Identity, KnownMember, Member};
use super::mutants::Mutant;
use super::reachability::{self, PathReport};
use super::spec::Superseded;
use super::spec::admissions::Roll;
use super::spec::ca_rotation::Authorities;
use super::spec::store::SPECS_MAX;
use super::time::{Instant, Now};
use crate::record::network::{Endpoint, EndpointId, NetworkId};
use crate::record::spec::{Hlc, NodeSpec, SpecEntry, SpecKey, SpecValue};
use crate::record::{NodeId, Role, Status};
use crate::traffic::{Announced, Observed, Offer};
use crate::wire::endpoint_delta::Delta;
use crate::wire::protocol::Protocol;
use crate::wire::readiness::Readiness;
use crate::wire::rpc::{MemberEntry, Reply, Request};
use crate::wire::signed_spec::SignedSpec;

impl Node {
    // ---- this node -----------------------------------------------------------------------------------------------

    /// This node's present identity.
    pub const fn identity(&self) -> Identity {
        self.core.me
    }

    /// The number of the last visible change. Each change has the next number. A later process of this node starts at a
    /// higher [`Node::first_revision`], so no number is used twice.
    pub const fn revision(&self) -> u64 {
        self.core.revision
    }

    /// The revision that this process started with, before its first change. Lower ones belong to earlier processes.
    pub fn first_revision(&self) -> u64 {
        first_revision(self.members.meta().started_generation)
    }

    /// Whether this node has synced its state with a member since its start. Its lists may still lack members.
    pub const fn has_synced(&self) -> bool {
        self.core.phase.has_synced()
    }

    /// The former name of [`Node::has_synced`]. It is not `joined` of the API: see [`Node::is_complete`].
    pub const fn is_joined(&self) -> bool {
        self.has_synced()
    }

    /// Whether this node has all members and their tables: `joined` in the API. After a start of several nodes at once, that takes more
    /// than a sync.
    pub const fn is_complete(&self) -> bool {
        self.core.is_complete
    }

    /// The members that stay suspect, because too few other members confirm their failure.
    pub fn unconfirmed_suspects(&self, now: Now) -> Vec<NodeId> {
        self.detector.unconfirmed_suspects(&self.core, self.members.list(), now)
    }

    /// The tables that this node has not received for 10 s.
    pub fn missing_tables(&self, now: Now) -> super::MissingTables {
        self.endpoints.missing_tables(&self.core, self.members.list(), now)
    }

    /// When [`Node::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Instant> {
        self.core.timers.next_due()
    }

    /// The address for overlay traffic to this node.
    pub fn data_path_addr(&self) -> IpAddr {
        self.members.meta().data_path_addr
    }

    /// The largest datagram, in bytes.
    pub fn datagram_bytes_max(&self) -> u16 {
        reachability::datagram_bytes_max(&self.core)
    }

    /// Local health of this node.
    pub fn health(&self) -> Health {
        self.detector.health().report()
    }

    /// Whether a demotion or removal has made an entry void since this node has signed it.
    pub(crate) fn is_void(&self, signed: &SignedSpec) -> bool {
        self.spec.is_void(signed)
    }

    /// Whether this node is silent, because another process has its id.
    pub const fn is_muted(&self) -> bool {
        self.core.phase.is_muted()
    }

    /// Whether members list this node as down, and a limit on new generations keeps it from returning. They ignore it meanwhile, so
    /// its lists grow old.
    pub fn is_held_down(&self, now: Now) -> bool {
        self.members.is_held_down(now)
    }

    /// Counters since the start.
    pub const fn stats(&self) -> &Stats {
        &self.core.stats
    }

    /// Lengths of all queues, with their names in metrics.
    pub fn queue_depths(&self) -> [(&'static str, usize); 14] {
        let [swim_updates, metadata, missing_metadata] = self.members.queue_lengths();
        let [probes, indirect_probes] = self.detector.queue_lengths();
        let [deltas, ihave, missing_deltas, pending_deltas] = self.endpoints.queue_lengths();
        [
            ("timers", self.core.timers.len()),
            ("swim-updates", swim_updates),
            ("metadata-broadcasts", metadata),
            ("spec-broadcasts", self.spec.broadcasts()),
            ("specs", self.spec.len()),
            ("ack-waits", self.acks.len()),
            ("metadata-missing", missing_metadata),
            ("rpcs", self.core.rpcs().len()),
            ("probes", probes),
            ("indirect-probes", indirect_probes),
            ("deltas", deltas),
            ("ihave", ihave),
            ("deltas-missing", missing_deltas),
            ("deltas-pending", pending_deltas),
        ]
    }

    // ---- members -------------------------------------------------------------------------------------------------

    /// All members, this node among them, by id. A member that returns with a new start is listed as it was until its new
    /// endpoint tables are here, for a second at most.
    pub fn members(&self) -> Vec<Member> {
        let mut members: Vec<_> = self.members.list().iter().map(|member| self.core.shown(member.into())).collect();
        members.push(self.members.own_member(&self.core));
        members.sort_by_cached_key(|member| member.swim.identity.id);
        members
    }

    /// One member, which may be this node.
    pub fn member(&self, id: NodeId) -> Option<Member> {
        if id == self.core.me.id {
            Some(self.members.own_member(&self.core))
        } else {
            self.members.list().get(id).map(|member| self.core.shown(member.into()))
        }
    }

    /// Whether a member waits for spec entries to be on this node's disk.
    pub fn owes_acks(&self, now: Now) -> bool {
        self.acks.are_owed(now)
    }

    /// Whether an RPC to a member may use a connection of an earlier RPC. A probe needs the kernel's answer to a new connection.
    pub fn may_reuse_connection(&self, id: RpcId, peer: NodeId) -> bool {
        self.core.purpose_of(id).is_some_and(|purpose| !purpose.is_probe())
            && self.members.list().get(peer).is_some_and(|member| member.status == Status::Ready)
    }

    /// How many members have each status, this node among them.
    pub fn count_by_status(&self) -> BTreeMap<Status, usize> {
        let mut counts: BTreeMap<_, _> = Status::ALL.iter().map(|status| (*status, 0)).collect();
        let own = self.members.own_member(&self.core).status;
        let held = |id| Some(self.core.returns.get(&id)?.shown.as_ref()?.status);
        let others = self.members.list().iter().map(|member| held(member.swim.identity.id).unwrap_or(member.status));
        for status in others.chain([own]) {
            *counts.entry(status).or_default() += 1;
        }
        counts
    }

    /// Whether machines of this cluster come and go: [`Config::forget_after`](super::Config::forget_after) is set.
    pub const fn forgets_early(&self) -> bool {
        self.core.config.forget_after.is_some()
    }

    /// Whether `forget_after` is set and has no effect, because this node may be on the smaller side of a partition.
    pub fn keeps_lost_members(&self) -> bool {
        self.forgets_early() && self.members.may_be_cut_off(self.detector.health().is_isolated())
    }

    /// Managers other than this node that can be asked: their ids and addresses.
    pub fn managers(&self) -> Vec<(NodeId, SocketAddr)> {
        self.members
            .list()
            .iter_active()
            .filter(|member| member.meta.is_some_and(|meta| meta.role == Role::Manager))
            .filter(|member| member.role() == Some(Role::Manager))
            .map(|member| (member.swim.identity.id, member.swim.identity.addr))
            .collect()
    }

    /// Managers that have not left, this node included.
    pub(super) fn manager_ids(&self) -> Vec<NodeId> {
        let is_manager = |status, role| status != Status::Left && role == Some(Role::Manager);
        let others = self.members.list().iter().filter(|member| is_manager(member.status, member.role()));
        let own = self.members.own_member(&self.core);
        let own = (own.role() == Some(Role::Manager)).then_some(own.swim.identity.id);
        others.map(|member| member.swim.identity.id).chain(own).collect()
    }

    /// Whether any listed member, whatever its status, has an address that fits.
    pub fn is_any_at(&self, fits: impl Fn(IpAddr) -> bool) -> bool {
        self.members.list().iter().any(|member| fits(member.swim.identity.addr.ip()))
    }

    /// Members that have reported others as failed which then refuted it, and how often in the last ten minutes or so.
    pub fn wrong_reporters(&self) -> Vec<(NodeId, u32)> {
        self.members.wrong_reporters().collect()
    }

    /// Reachable members whose wall clocks are 10 s or more ahead of this node's, or behind it (negative): by how many seconds.
    pub fn differing_clocks(&self) -> Vec<(NodeId, i64)> {
        self.members.differing_clocks().collect()
    }

    /// Addresses to be stored for the next start: of all members that have not left, and configured ones.
    pub fn contacts(&self) -> Vec<SocketAddr> {
        self.members.contacts(self.core.me.addr)
    }

    /// Members to be stored for the next start, by id: those that have not left, 1,024 at most.
    pub fn known_members(&self) -> Vec<KnownMember> {
        self.members.known_members(&self.core, &self.spec)
    }

    /// See [`Config::shortest_retention`](super::Config::shortest_retention). The caller stores [`Node::known_members`] several times within it.
    pub fn shortest_retention(&self) -> std::time::Duration {
        self.core.config.shortest_retention()
    }

    /// The other nodes that are listed, or that the last process knew.
    pub fn possible_members(&self) -> Vec<NodeId> {
        self.members.possible_members(&self.core, &self.spec)
    }

    /// Whether [`Node::known_members`] has any.
    pub fn knows_other_members(&self) -> bool {
        self.members.knows_other_members(&self.core, &self.spec)
    }

    /// Everything that this node tells a joining node about members.
    pub fn member_entries(&self, now: Now) -> Vec<MemberEntry> {
        self.members.member_entries(&self.core, now)
    }

    /// What this node tells others about one member.
    pub fn member_entry(&self, now: Now, id: NodeId) -> Option<MemberEntry> {
        self.members.member_entry(&self.core, now, id)
    }

    /// The addresses that a manager gives to a new node. `random` chooses them.
    pub fn join_contacts(&self, now: Now, random: u64) -> Vec<SocketAddr> {
        self.members.join_contacts(&self.core, now, random)
    }

    /// A request whose reply tells [`Node::has_state_of`] whether another node knows the same.
    pub fn comparison(&self) -> Request {
        self.members.comparison(&self.core, &self.spec)
    }

    /// Whether the reply of `peer` to [`Node::comparison`] shows the members, spec entries and endpoints of this node.
    pub fn has_state_of(&self, peer: NodeId, reply: &Reply) -> bool {
        let specs = self.spec.digest().to_be_bytes();
        let Reply::State { members: None, specs: their_specs, endpoints } = reply else { return false };
        specs == *their_specs && Readiness::is_same(self.endpoints.digest(peer), *endpoints)
    }

    /// What this node tells others about itself.
    pub fn own_entry(&self) -> MemberEntry {
        self.members.own_entry(&self.core)
    }

    /// The latest protocol that all members know which have not left, also those that are down: data that all nodes store may
    /// have it. Before this node has synced with the others, it is the oldest one.
    pub fn lowest_protocol(&self) -> Protocol {
        self.members.lowest_protocol(&self.core, &self.spec)
    }

    /// What a member says that refuses this node's requests because of their protocol. It names the version that is needed.
    pub fn refusal(&self) -> Option<&str> {
        self.core.refusal.as_ref().map(|(_, why)| why.as_str())
    }

    /// Differences between the member list and foca's own list. There must be none; tests and the simulator check it.
    pub fn member_list_errors(&self) -> Vec<String> {
        let me = self.core.me.id;
        let theirs: BTreeMap<_, _> = self.members.foca_members().map(|swim| (swim.identity.id, swim)).collect();
        let ours = self.members.list().iter().map(|member| (member.swim.identity.id, member.swim));
        let ours: BTreeMap<_, _> = ours.collect();
        let ids: BTreeSet<_> = ours.keys().chain(theirs.keys()).copied().filter(|id| *id != me).collect();
        ids.into_iter()
            .filter(|id| ours.get(id) != theirs.get(id))
            .map(|id| format!("{id}: member list {:?}, foca {:?}", ours.get(&id), theirs.get(&id)))
            .collect()
    }

    // ---- spec ----------------------------------------------------------------------------------------------------

    /// Number of spec entries, those of removed nodes included.
    pub fn spec_count(&self) -> usize {
        self.spec.len()
    }

    /// Entries that no trusted CA proves any more, see [`Command::FollowRestoredManager`](super::Command::FollowRestoredManager).
    pub fn unproven_specs(&self) -> Vec<SignedSpec> {
        self.spec.unproven().map(|held| (*held.signed).clone()).collect()
    }

    /// This manager's own entries for the settings that others have, and the settings of others that it does not have, or has
    /// in an earlier version. Nothing proves those.
    pub fn compare_unproven(&self, theirs: &[SignedSpec]) -> (Vec<SignedSpec>, Vec<SpecEntry>) {
        let (mut own, mut lost) = (Vec::new(), Vec::new());
        for entry in theirs.iter().filter_map(|signed| signed.entry().ok()) {
            let known = self.spec.held(&entry.slot());
            if known.is_none_or(|known| known.spec.timestamp < entry.timestamp) {
                lost.push(entry);
            }
            own.extend(known.map(|known| (*known.signed).clone()));
        }
        (own, lost)
    }

    /// How full the store for spec entries is, in percent. At 100 it takes no new label or register.
    pub fn spec_store_percent(&self) -> usize {
        self.spec.len() * 100 / SPECS_MAX
    }

    /// All spec entries in force.
    pub fn specs(&self) -> Vec<Arc<SpecEntry>> {
        self.spec.in_force().cloned().collect()
    }

    /// The entries of the registers whose names begin with `prefix`, with deletions. Other registers cost no time.
    pub fn registers<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Arc<SpecEntry>> {
        self.spec.registers(prefix)
    }

    /// The names of those that have a value.
    pub fn register_names<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a str> {
        self.registers(prefix).filter_map(|entry| match &entry.value {
            SpecValue::Register(name, Some(_)) => Some(name.as_str()),
            _ => None,
        })
    }

    /// The spec entry in force under a key.
    pub fn spec(&self, key: &SpecKey) -> Option<Arc<SpecEntry>> {
        self.spec.get(key)
    }

    /// When the setting with this key was made, changed or deleted last.
    pub fn spec_changed_at(&self, key: &SpecKey) -> Option<Hlc> {
        self.spec.changed_at(key)
    }

    /// The spec of a node.
    pub fn node_spec(&self, node: NodeId) -> Arc<NodeSpec> {
        self.members.list().spec(node)
    }

    /// The entry that removed a node from the cluster.
    pub fn removal(&self, node: NodeId) -> Option<Arc<SignedSpec>> {
        self.spec.removal(node).map(|held| Arc::clone(&held.signed))
    }

    /// The rolls of the rotations that wait, the oldest first.
    pub fn rolls(&self) -> &[Roll] {
        self.spec.rolls().all()
    }

    /// False only for a mutant.
    pub(crate) fn keeps_rolls(&self) -> bool {
        !self.core.config.has(Mutant::AdmitStrangers)
    }

    /// [`Member::is_admitted`] for any node.
    pub fn is_admitted(&self, node: NodeId) -> bool {
        self.members.list().is_admitted(node)
    }

    /// Whether a manager may give a node keys, tokens or a certificate, as far as its role allows that.
    pub fn may_get_keys(&self, node: NodeId) -> bool {
        // A manager that has just joined has the new key before it has the roll.
        let may_lack_roll = !self.core.is_complete && self.spec.lacks_steps();
        !may_lack_roll && self.spec.rolls().may_get_keys(node)
    }

    /// The first of these entries, all made here, that is not in force. An entry counts as in force if another manager
    /// has set the same value, or if it is a step of a CA rotation that later steps have followed.
    pub fn first_superseded(&self, made: &[SignedSpec]) -> Option<Superseded> {
        self.spec.first_superseded(made)
    }

    /// Which CAs are trusted, and how far a rotation has come.
    pub fn authorities(&self) -> Authorities {
        let (own, mut all) =
            (self.core.me.id, self.spec.authorities(&self.members.own_member(&self.core), self.members.list()));
        // A node with incomplete lists may not list a member that lacks the step. So the node names itself as waiting, which holds the rotation.
        let may_lack_members = !self.core.is_complete || self.members.will_list_known(&self.core, &self.spec);
        if let Some(change) = all.change.as_mut().filter(|change| may_lack_members && !change.waiting.contains(&own)) {
            change.waiting.push(own);
        }
        all
    }

    // ---- endpoints, questions and tests --------------------------------------------------------------------------

    /// The endpoint tables that this node holds.
    pub const fn endpoints(&self) -> &EndpointStore {
        self.endpoints.store()
    }

    /// The addresses that more than one service or endpoint has had in use for 10 s: neither disabled, nor on a node that is down.
    /// The endpoints of one node count once, unless their MACs differ.
    pub fn lasting_conflicts(&self, now: Now) -> Vec<Conflict> {
        self.endpoints.lasting_conflicts(now)
    }

    /// For an attachment of this node: whether the tables of the network have come since the attach, or since the start. `None` for
    /// the attachments of other nodes, and for the network `host`.
    pub fn has_tables(&self, owner: NodeId, network: NetworkId) -> Option<bool> {
        self.core.has_tables(owner, network)
    }

    /// Whether the tables of a network are worth waiting for: they have not come, and a member that is ready may give them.
    pub fn are_tables_coming(&self, network: NetworkId) -> bool {
        self.endpoints.are_tables_coming(&self.core, self.members.list(), network)
    }

    /// Since when the records of a member count as those of a node that is down, in milliseconds since the Unix epoch. After a new
    /// start of the member, they do until its new tables are here.
    pub fn owner_down_since_ms(&self, id: NodeId) -> Option<u64> {
        Endpoints::owner_down_since_ms(&self.core, self.members.list(), id)
    }

    /// Whether an endpoint of this owner is usable, or the last resort of its service.
    pub fn offer(&self, owner: NodeId, endpoint: &Endpoint) -> Option<Offer> {
        let best = Offer::of_endpoint(endpoint.state, &endpoint.labels)?;
        if endpoint.addresses.is_empty() || self.owner_down_since_ms(owner).is_some() {
            return None;
        }
        let owner = self.member(owner)?;
        let announced = owner.meta.as_ref().map_or(Announced::Nothing, |meta| {
            Announced::of(*meta.shuts_down, meta.maintenance_s > 0, *meta.cannot_store)
        });
        Observed { announced, ..Observed::new(owner.status, owner.availability()) }.offer().map(|offer| offer.max(best))
    }

    /// The deltas that were passed to the caller with changes that are in force already, such as those of this node's start, and that are
    /// not on the disk yet.
    pub fn unstored_deltas(&self) -> impl Iterator<Item = &Delta> {
        self.endpoints.draft().repairs()
    }

    /// Whether the disk lacks a change of the own tables that is in force.
    pub fn is_disk_behind(&self) -> bool {
        self.endpoints.draft().is_disk_behind()
    }

    /// The own tables as they will be when all writes so far are stored. A write that depends on an endpoint reads it here.
    pub const fn drafted(&self) -> &EndpointStore {
        self.endpoints.draft().tables()
    }

    /// Whether a write of this own endpoint waits for the disk.
    pub fn has_pending_write(&self, network: NetworkId, id: EndpointId) -> bool {
        self.endpoints.draft().is_pending(network, id)
    }

    /// Members that have not acknowledged yet; none: there is no such question.
    pub fn awaited_acks(&self, nonce: u32) -> Option<Vec<NodeId>> {
        self.acks.missing(&self.core, self.members.list(), &self.endpoints, nonce)
    }

    /// Members that have acknowledged; none: there is no such question.
    pub fn acked_by(&self, nonce: u32) -> Option<Vec<NodeId>> {
        self.acks.acked_by(nonce)
    }

    /// Whether a question has got all answers that can come: the [awaited members](Self::awaited_acks) cannot store, or there is none.
    pub fn has_all_possible_acks(&self, nonce: u32) -> bool {
        self.acks.is_over(&self.core, self.members.list(), &self.endpoints, nonce)
    }

    /// The members that a question about spec entries has not waited for, as they cannot store.
    pub fn skipped_acks(&self, nonce: u32) -> Vec<NodeId> {
        let cannot_store = |id: &NodeId| {
            self.members.list().get(*id).and_then(|member| member.meta).is_some_and(|meta| *meta.cannot_store)
        };
        self.awaited_acks(nonce).into_iter().flatten().filter(cannot_store).collect()
    }

    /// Results of a reachability test, and whether they are complete; none: there is no such test.
    pub fn reachability_results(&self, nonce: u32) -> Option<(BTreeMap<NodeId, PathReport>, bool)> {
        self.reachability.results(nonce)
    }
}
