//! Membership: who is there, what each node says about itself, and the state of this node as a member.
//!
//! foca (SWIM) probes members, keeps its own member list and gossips changes of it. Everything that goes in or out passes
//! here. The member list gets the same updates as foca.
//!
//! Membership is above the other parts: it tells them of changed members, and its packets carry their broadcasts and
//! digests. So its functions get [`Parts`](super::parts::Parts), or only the core if they need no more. The other parts know
//! only the member list: the files in the first row.
//!
//! | module | part |
//! |---|---|
//! | `updates` | which updates of others are accepted, and what follows from a change |
//! | `gossip` | packets to other members |
//! | `probes` | how foca's pings, the failure detector and the member list work together |
//! | `foca_adapter`, `foca_config` | foca with its timers; its constants |
//! | `node_meta`, `meta_exchange` | what each node says about itself, and how it spreads |
//! | `push_pull`, `sync_schedule` | join, full-state sync, search for lost members; when and where |
//! | `first_sync` | patience with the first list, on a slow link |
//! | `completeness` | when the lists of a node that starts are complete |
//! | `buckets`, `list_merge` | how two lists find their differences; how the requester of a sync gets and merges them |
//! | `refutation`, `leave_reap` | this node's identity; leaving, and removing old members |
//! | `retention`, `departed` | how long old members stay listed; members that the others have forgotten meanwhile |
//! | `forgotten` | members that have left the list |
//! | `known_members` | members of the last process, from the disk |
//! | `cut_off` | whether this node has heard no other node for long |
//! | `clocks` | members whose wall clocks differ |
//! | `suspicion_limit` | how often one member may suspect another |
//! | `preformed_cluster` | clusters that are formed at their start, for the simulator |

mod buckets;
mod clocks;
mod completeness;
mod cut_off;
mod departed;
mod first_sync;
mod foca_adapter;
mod foca_config;
mod forgotten;
#[cfg(test)]
mod golden;
mod gossip;
mod known_members;
mod leave_reap;
pub(in crate::node) mod list_merge;
mod meta_exchange;
pub(in crate::node) mod node_meta;
pub(in crate::node) mod preformed_cluster;
mod probes;
pub(in crate::node) mod push_pull;
mod refutation;
mod retention;
mod suspicion_limit;
mod sync_schedule;
mod updates;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use rand::rngs::ChaCha12Rng;

use self::clocks::Clocks;
use self::completeness::Completeness;
use self::departed::Question;
use self::first_sync::FirstSync;
use self::foca_adapter::FocaAdapter;
use self::forgotten::Forgotten;
use self::list_merge::ListMerge;
use self::meta_exchange::MetaExchange;
use self::refutation::OwnGenerations;
use self::retention::Retention;
use self::suspicion_limit::SuspicionLimit;
use self::sync_schedule::SyncSchedule;
use super::config::Config;
use super::members::member::{Identity, KnownMember, SwimState};
use super::members::member_list::{Change, MemberList};
use super::time::{Instant, Now};
use crate::record::spec::NodeSpec;
use crate::record::{NodeId, NodeMeta};
use crate::wire::signed_meta::SignedMeta;

/// State of membership.
pub(in crate::node) struct Members {
    list: MemberList,
    foca: FocaAdapter,
    suspicion_limit: SuspicionLimit,
    /// When old wrong failure reports were forgotten last.
    reports_halved: Instant,

    /// What this node says about itself, and its signed form.
    meta: Arc<NodeMeta>,
    signed_meta: SignedMeta,
    started_ms: u64,
    /// See [`Member::is_cut_off`](super::Member::is_cut_off).
    is_cut_off: bool,
    generations: OwnGenerations,
    /// Members told of the leave so far.
    leave_pushes: Vec<NodeId>,

    metas: MetaExchange,
    sync: SyncSchedule,
    lists: ListMerge,
    first_sync: FirstSync,
    completeness: Completeness,
    forgotten: Forgotten,
    /// Members that the last process of this node knew.
    known: Vec<KnownMember>,
    question: Question,
    retention: Retention,
    clocks: Clocks,
}

impl Members {
    pub(in crate::node) fn new(
        config: &Config,
        now: Now,
        me: Identity,
        meta: NodeMeta,
        signed_meta: SignedMeta,
        contacts: Vec<SocketAddr>,
        rng: ChaCha12Rng,
    ) -> Self {
        Self {
            list: MemberList::default(),
            foca: FocaAdapter::new(config, me, rng),
            suspicion_limit: SuspicionLimit::default(),
            reports_halved: now.mono,
            meta: Arc::new(meta),
            signed_meta,
            started_ms: now.unix_ms,
            is_cut_off: false,
            generations: OwnGenerations::new(me.generation),
            leave_pushes: Vec::new(),
            metas: MetaExchange::default(),
            sync: SyncSchedule::new(config, now, me.addr, contacts),
            lists: ListMerge::default(),
            first_sync: FirstSync::default(),
            completeness: Completeness::default(),
            forgotten: Forgotten::default(),
            known: Vec::new(),
            question: Question::default(),
            retention: Retention::default(),
            clocks: Clocks::default(),
        }
    }

    /// The member list, without this node.
    pub(in crate::node) const fn list(&self) -> &MemberList {
        &self.list
    }

    /// What this node says about itself.
    pub(in crate::node) const fn meta(&self) -> &Arc<NodeMeta> {
        &self.meta
    }

    /// Members that have wrongly suspected others lately, and how often.
    pub(in crate::node) fn wrong_reporters(&self) -> impl Iterator<Item = (NodeId, u32)> {
        self.list.wrong_reports.iter().map(|(reporter, count)| (*reporter, *count))
    }

    /// A datagram of a member has arrived.
    pub(in crate::node) fn heard(&mut self, id: NodeId, now: Now) {
        self.list.heard(id, now.mono);
        self.forgotten.heard(id);
        self.generations.reached();
    }

    /// A member has made a request.
    pub(in crate::node) fn reached(&mut self) {
        self.generations.reached();
    }

    /// Sets the spec of a node. Returns the change if the node is listed.
    pub(in crate::node) fn set_spec(&mut self, node: NodeId, spec: NodeSpec) -> Option<Change> {
        self.list.set_spec(node, spec)
    }

    /// Sets the nodes that count, without telling listeners.
    pub(in crate::node) fn set_admitted(&mut self, admitted: Option<Arc<BTreeSet<NodeId>>>) {
        self.list.set_admitted(admitted);
    }

    /// Lengths of the queues: foca's updates, node metadata to send, missing node metadata.
    pub(in crate::node) fn queue_lengths(&self) -> [usize; 3] {
        let [metadata, missing_metadata] = self.metas.queue_lengths();
        [self.foca.backlog(), metadata, missing_metadata]
    }

    /// Every member as foca holds it.
    pub(in crate::node) fn foca_members(&self) -> impl Iterator<Item = SwimState> {
        self.foca.members()
    }
}

#[cfg(test)]
impl Members {
    /// Stores what proves a state.
    pub(in crate::node) fn set_evidence(&mut self, swim: SwimState, evidence: crate::wire::evidence::Evidence) {
        self.list.set_evidence(swim, evidence);
    }
}
