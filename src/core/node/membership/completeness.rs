//! When the lists of a node that starts are complete. A sync alone does not show that: the other node may have just started, too.
//!
//! | the lists are complete | because |
//! |---|---|
//! | after a sync with a node whose lists are complete | it *vouches* for the members, and for the networks that it is attached to |
//! | when this node has the present tables of each member, and has heard of each that was up before the start | each member is the source of its own tables |
//! | some time after the first sync: see [`patience`] | the members that are still unheard count as down |
//!
//! In each case, the node first lists the members that it remembers and has not heard of. Programs count majorities in a complete list.
//! Before that, it asks the node that vouches which of the old members have [`departed`](super::departed).
//!
//! The first two rows work together. If no responder of a sync has vouched for a network, this node needs the table of each member of that network.
//! If it has no table of a member, the member may have no endpoints, or the table may be missing. Only a sync with that member tells, so this node starts one.
//!
//! A node that remembers no member cannot miss any. It relies on other nodes, unless these wait themselves. A node that is new, too, is no
//! source for the tables of members that have started before this node. So new nodes can be complete among themselves while all other members
//! restart. For that reason, a new node does not vouch to a node that remembers members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Members;
use super::known_members::is_known_only;
use crate::node::config::Config;
use crate::node::context::{Context, RpcPurpose};
use crate::node::endpoints::store::EndpointStore;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberRef;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::Scope;
use crate::wire::readiness::Readiness;
use crate::wire::signed_meta::SignedMeta;

/// How long a node waits for members at least. It equals the default window of an announced restart.
const PATIENCE_MIN: Duration = Duration::from_secs(10);
/// After a power cut, a member that stays off keeps all others from starting tasks for so long at most.
const PATIENCE_MAX: Duration = Duration::from_secs(60);
/// Time between two looks at what is missing, if no sync ends meanwhile.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Time before the same member is asked again.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// Syncs that one start adds, at most. If all nodes of a larger cluster asked each other, the deadline would pass all the same.
const ASKS_MAX: usize = 64;
/// Syncs under way above which no further member is asked.
const AT_ONCE: usize = 4;

/// What the syncs since the start have shown.
#[derive(Debug, Default)]
pub(super) struct Completeness {
    /// When the first sync has brought a member list. Until then the network may have been away, so that no member could answer.
    pub(super) first_sync: Option<Instant>,
    vouched: BTreeSet<Scope>,
    /// What only other new nodes have vouched for.
    presumed: BTreeSet<Scope>,
    /// Members whose own tables this node has from themselves.
    compared: BTreeSet<NodeId>,
    asked: BTreeMap<NodeId, Instant>,
    asks: usize,
    /// This node has listed unheard members as down by itself.
    pub(super) has_given_up: bool,
}

/// How long a node waits for members. They may need as long for a restart as this node announces for its own restarts.
fn patience(config: &Config) -> Duration {
    config.restart_grace.clamp(PATIENCE_MIN, PATIENCE_MAX)
}

impl Members {
    /// What this node tells the requester of a sync.
    pub(super) fn readiness(&self, parts: &Parts<'_>, requester: NodeId) -> Readiness {
        let (core, store) = (&*parts.core, parts.endpoints.store());
        if core.is_complete {
            // With equal digests, no comparison follows that could tell of an awaited network.
            let awaits_tables = core.awaited_networks.iter().any(|network| store.is_attached(*network, requester));
            if awaits_tables { Readiness::Waiting } else { Readiness::Complete }
        } else if self.known.is_empty() && !core.phase.has_synced() {
            Readiness::New
        } else {
            Readiness::Waiting
        }
    }

    /// The caller or this module has found that the lists are complete.
    pub(in crate::node) fn set_complete(&mut self, core: &mut Context) {
        core.is_complete = true;
        core.timers.stop(Alarm::Completeness);
        self.completeness = Completeness::default();
    }

    /// Takes the syncs that have ended, decides whether the lists are complete, and asks for what is missing.
    pub(in crate::node) fn follow_completeness(&mut self, parts: &mut Parts<'_>, now: Now) {
        let synced = std::mem::take(&mut parts.core.synced);
        if parts.core.is_complete {
            return;
        }
        for (peer, readiness) in synced {
            self.completeness.compared.insert(peer);
            if self.vouches(peer, readiness) {
                let Completeness { vouched, presumed, .. } = &mut self.completeness;
                let scopes = if readiness == Readiness::New { presumed } else { vouched };
                scopes.extend(parts.endpoints.store().scopes_with(peer));
                self.ask_for_departed(parts, now, peer);
            }
        }
        if !parts.core.phase.has_synced() {
            return;
        }

        let has_members = self.completeness.vouched.contains(&Scope::Attachments)
            || self.completeness.presumed.contains(&Scope::Attachments)
            || !self.known.is_empty() && self.awaited(parts).all(|id| self.is_heard_of(id));
        let store = parts.endpoints.store();
        let lacking = self.list.iter_active().filter(|member| !self.has_tables_of(store, member)).count();
        let deadline = *self.completeness.first_sync.get_or_insert(now.mono) + patience(&parts.core.config);
        let has_all = has_members && lacking == 0 && !self.awaits_departed(parts.core, now);
        if has_all || now.mono >= deadline || parts.core.config.has(Mutant::TrustFirstSync) {
            self.list_known_members(parts, now);
            return self.set_complete(parts.core);
        }

        self.ask_members(parts, now, has_members && lacking <= ASKS_MAX);
        parts.core.timers.set(deadline.min(now.mono + LOOK_INTERVAL), Alarm::Completeness);
    }

    /// The members that were up before the start, and that are still members as far as this node knows.
    fn awaited<'a>(&'a self, parts: &'a Parts<'_>) -> impl Iterator<Item = NodeId> + 'a {
        let was_up = self.known.iter().filter(|member| member.down_since_ms.is_none());
        was_up.map(|member| member.id()).filter(|id| !parts.spec.is_removed(parts.core, *id))
    }

    /// Whether another node has told this one of a member, whatever its status.
    fn is_heard_of(&self, id: NodeId) -> bool {
        self.list.swim(id).is_some_and(|swim| !(self.completeness.has_given_up && is_known_only(&swim.identity)))
    }

    fn vouches(&self, peer: NodeId, readiness: Readiness) -> bool {
        let meta = self.list.get(peer).and_then(|member| member.meta);
        match readiness {
            Readiness::Waiting => false,
            Readiness::New => self.known.is_empty(),
            Readiness::Complete => meta.is_some_and(|meta| !self.is_newcomer(peer, meta.started_generation)),
        }
    }

    /// Whether this node remembers members, and `peer` is none of them and has started at about the same time as this node.
    fn is_newcomer(&self, peer: NodeId, started: u64) -> bool {
        let is_young = started.saturating_add(PATIENCE_MIN.as_secs()) > self.meta.started_generation;
        is_young && !self.known.is_empty() && self.known.iter().all(|member| member.id() != peer)
    }

    fn has_tables_of(&self, store: &EndpointStore, member: &MemberRef<'_>) -> bool {
        let id = member.swim.identity.id;
        let started = member.meta.map_or(u64::MAX, |meta| meta.started_generation);
        // Each start takes a table with endpoints to a new version.
        let is_present = |scope| match scope {
            Scope::Attachments => store.version(scope, id) != Version::NONE,
            Scope::Network(_) => store.version(scope, id).generation >= started,
        };
        let Completeness { vouched, presumed, compared, .. } = &self.completeness;
        let is_earlier = started < self.meta.started_generation;
        let is_vouched = |scope| vouched.contains(&scope) || !is_earlier && presumed.contains(&scope);
        compared.contains(&id) || store.scopes_with(id).all(|scope| is_vouched(scope) || is_present(scope))
    }

    /// Whether a member runs in another process than before the start of this node. Then it probably waits, too.
    fn has_restarted(&self, member: &MemberRef<'_>) -> bool {
        self.remembered(member.swim.identity.id).is_some_and(|known| self.has_restarted_since(&known.meta))
    }

    /// Whether the owner of this metadata is listed with a later process.
    pub(super) fn has_restarted_since(&self, earlier: &SignedMeta) -> bool {
        let present = self.list.get(earlier.head.owner).and_then(|member| member.meta);
        earlier
            .meta()
            .ok()
            .zip(present)
            .is_some_and(|(earlier, present)| earlier.started_generation < present.started_generation)
    }

    /// Syncs with members that may vouch. `needs_only_tables`: it is enough if the others give their own tables.
    fn ask_members(&mut self, parts: &mut Parts<'_>, now: Now, needs_only_tables: bool) {
        let is_sync = |purpose: &&RpcPurpose| {
            use RpcPurpose::{CompareEndpoints, CompareMembers, CompareSpecs, Sync};
            matches!(purpose, Sync | CompareMembers(_) | CompareSpecs(_) | CompareEndpoints(_))
        };
        let under_way = parts.core.rpcs().filter(is_sync).count();
        let room = AT_ONCE.saturating_sub(under_way).min(ASKS_MAX - self.completeness.asks);
        if room == 0 {
            return;
        }

        let is_useful = |member: &MemberRef<'_>| {
            let asked = self.completeness.asked.get(&member.swim.identity.id);
            asked.is_none_or(|at| now.mono >= *at + ASK_INTERVAL)
                && if needs_only_tables {
                    !self.has_tables_of(parts.endpoints.store(), member)
                } else {
                    !self.has_restarted(member)
                }
        };
        let useful = self.list.iter_active().filter(is_useful).map(|member| member.swim.identity).collect();
        for Identity { id, addr, .. } in parts.core.choose_of(useful, room) {
            self.completeness.asked.insert(id, now.mono);
            self.completeness.asks += 1;
            self.start_sync(parts, now, addr, Some(id));
        }
    }
}
