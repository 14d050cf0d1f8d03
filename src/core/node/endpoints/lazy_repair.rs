//! Lazy repair of lost deltas: IHAVE and IWANT, as in Plumtree (Leitão, Pereira, Rodrigues 2007) and GossipSub.
//!
//! After a node has applied a delta it announces the new version (IHAVE) to a few random members: 20, 60 and 140 ms
//! later, because the delta itself is faster. A member that lacks the version asks the announcer for it (IWANT), unless
//! the delta arrives meanwhile. A member that gets a delta without its predecessor asks for the predecessor in the same
//! way. A delta that does not fit into a datagram is fetched over TLS, and then forwarded to the range that came with
//! its announcement.
//!
//! A member that had to ask for a delta knows that datagrams get lost. It announces the version three more times, up to 1.3 s later.
//!
//! An announcement has some 50 bytes, and only the newest version of each table is announced. `anti_entropy` finds what
//! all announcements have missed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::audience::Audience;
use super::store::{EndpointStore, TableId};
use crate::node::context::{Context, RpcPurpose};
use crate::node::counters::PacketKind;
use crate::node::failure_detector::local_health::LATE;
use crate::node::members::member_list::MemberList;
use crate::node::timer_table::Alarm;
use crate::node::{Instant, Now};
use crate::record::NodeId;
use crate::wire::endpoint_delta::{EndpointRequest, IHave, IWant, RingRange, Scope, VersionRef};
use crate::wire::rpc::Request;

/// Time before the first announcement. It doubles with each round.
const ROUND: Duration = Duration::from_millis(20);
/// Rounds of announcements for one version.
const ROUNDS: u32 = 3;
/// The same after a loss. Nine announcements by each member miss one member in 5,000, whom only anti-entropy would reach.
const ROUNDS_AFTER_LOSS: u32 = 6;
/// Members that get the announcements of one round.
const FANOUT: usize = 3;
/// Tables with announcements due, at most.
const ANNOUNCED_MAX: usize = 16_384;
/// Announcements to one member in one round, at most: one datagram. The rest follows in the next round.
const ANNOUNCED_AT_ONCE: usize = 20;
/// Time before an announced version is asked for. The delta may be on its way.
const WANT_DELAY: Duration = Duration::from_millis(4);
/// Time before an owner is asked for the version of its new start. Mostly its first sync has brought the version to an announcer by then.
const OWNER_DELAY: Duration = Duration::from_millis(100);
/// Time before a version is asked for again.
const RETRY: Duration = Duration::from_millis(25);
/// Requests for one announced version.
const TRIES: u32 = 4;
/// Tables with missing deltas, at most.
const MISSING_MAX: usize = 4_096;
/// Ranges that wait for one delta, at most.
const RANGES_MAX: usize = 8;
/// How long a process needs for its receive buffer after it was stopped.
const STALE: Duration = Duration::from_millis(50);
/// Time-out of the request for a large delta.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Announcements that are due for one table.
#[derive(Debug)]
struct Announcement {
    round: u32,
    rounds: u32,
    due: Instant,
}

/// A table that misses a delta.
#[derive(Debug)]
struct Missing {
    version: VersionRef,
    /// A member that has it.
    from: NodeId,
    is_large: bool,
    /// The member that is being asked for it over TLS.
    asked: Option<NodeId>,
    due: Instant,
    tries: u32,
    /// No member has announced it: `from` is its owner, which has started again.
    is_expected: bool,
    /// Ranges that this node has to cover when the delta is here.
    ranges: Vec<RingRange>,
}

impl Missing {
    const fn new(version: VersionRef, from: NodeId, due: Instant) -> Self {
        Self { version, from, is_large: false, asked: None, due, tries: 0, is_expected: false, ranges: Vec::new() }
    }
}

/// Announcements that are due, and missing deltas.
#[derive(Debug, Default)]
pub(super) struct LazyRepair {
    announced: BTreeMap<TableId, Announcement>,
    missing: BTreeMap<TableId, Missing>,
    /// Until then, datagrams may have waited in the receive buffer while this process was stopped.
    stale_until: Instant,
}

impl LazyRepair {
    pub(super) fn announced(&self) -> usize {
        self.announced.len()
    }

    pub(super) fn missing(&self) -> usize {
        self.missing.len()
    }

    // ---- IHAVE ---------------------------------------------------------------------------------------------------

    /// A version was applied: nothing up to it is missing any more. Returns the ranges that this node has to cover now.
    pub(super) fn found(&mut self, version: VersionRef) -> Vec<RingRange> {
        let table = TableId::from(version);
        if self.missing.get(&table).is_none_or(|missing| missing.version.version > version.version) {
            return Vec::new();
        }
        self.missing.remove(&table).map(|missing| missing.ranges).unwrap_or_default()
    }

    /// Whether this node has asked for a delta of the table that should have come in a datagram.
    pub(super) fn is_lost(&self, table: TableId) -> bool {
        self.missing.get(&table).is_some_and(|missing| missing.tries > 0 && !missing.is_large)
    }

    /// Schedules the announcements of a new version.
    pub(super) fn announce(&mut self, core: &mut Context, now: Now, table: TableId, was_lost: bool) {
        if !core.phase.is_joined() {
            return;
        }
        let announced = &mut self.announced;
        let is_full = announced.len() >= ANNOUNCED_MAX;
        let due = now.mono + core.jittered(ROUND);
        let rounds = if was_lost { ROUNDS_AFTER_LOSS } else { ROUNDS };
        match announced.get_mut(&table) {
            Some(known) => *known = Announcement { round: 0, rounds, due: due.min(known.due) },
            None if !is_full => {
                announced.insert(table, Announcement { round: 0, rounds, due });
            }
            None => {}
        }
        core.timers.set_by(due, Alarm::IHave);
    }

    /// Sends the announcements that are due.
    pub(super) fn send_ihave(&mut self, core: &mut Context, audience: &mut Audience<'_>, now: Now) {
        let announced = &mut self.announced;
        let mut by_scope: BTreeMap<Scope, Vec<NodeId>> = BTreeMap::new();
        for (TableId { scope, owner }, announcement) in announced.iter_mut() {
            let due = by_scope.entry(*scope).or_default();
            if announcement.due <= now.mono && due.len() < ANNOUNCED_AT_ONCE {
                due.push(*owner);
                announcement.round += 1;
                announcement.due = now.mono + ROUND * (1 << announcement.round);
            }
        }
        announced.retain(|_, announcement| announcement.round < announcement.rounds);
        if let Some(next) = announced.values().map(|announcement| announcement.due).min() {
            core.timers.set_by(next.max(now.mono + ROUND), Alarm::IHave);
        }
        for (scope, owners) in by_scope.into_iter().filter(|(_, owners)| !owners.is_empty()) {
            let announce = |owner: &NodeId| {
                let version = audience.store.version(scope, *owner);
                IHave { scope, owner: *owner, version, is_large: false, range: None }
            };
            let announcements: Vec<_> = owners.iter().map(announce).collect();
            for to in audience.choose(core, scope, FANOUT) {
                let mut writer = core.writer();
                writer.ihave(&announcements);
                core.send(to, PacketKind::Endpoints, writer);
            }
        }
    }

    // ---- a process that was stopped ------------------------------------------------------------------------------

    /// This process was stopped: datagrams in its receive buffer are old.
    pub(super) fn distrust_buffer(&mut self, now: Now) {
        self.stale_until = now.mono + STALE;
    }

    /// May a datagram that arrives now be old? The caller handles waiting datagrams before overdue timers.
    pub(super) fn was_stopped(&mut self, core: &Context, now: Now) -> bool {
        if core.timers.overdue(now.mono) > LATE {
            self.distrust_buffer(now);
        }
        now.mono < self.stale_until
    }

    // ---- IWANT ---------------------------------------------------------------------------------------------------

    /// `from` has a version that this node lacks and accepts: schedules a request for it.
    pub(super) fn want(&mut self, core: &mut Context, now: Now, from: NodeId, version: VersionRef, is_large: bool) {
        let table = TableId::from(version);
        let is_full = self.missing.len() >= MISSING_MAX;
        let due = now.mono + if is_large { Duration::ZERO } else { WANT_DELAY };
        let due = match self.missing.get_mut(&table) {
            // A fetch is under way. Its end schedules the request for the rest.
            Some(missing) if missing.asked.is_some() => {
                if version > missing.version {
                    (missing.version, missing.from, missing.tries) = (version, from, 0);
                }
                return;
            }
            Some(missing) => {
                let is_late = missing.due > due && (is_large || missing.tries == 0);
                *missing = Missing {
                    version: missing.version.max(version),
                    from,
                    is_large,
                    asked: None,
                    due: if is_late { due } else { missing.due },
                    tries: if is_large { 0 } else { missing.tries.min(TRIES - 1) },
                    is_expected: false,
                    ranges: std::mem::take(&mut missing.ranges),
                };
                missing.due
            }
            None if !is_full => {
                self.missing.insert(table, Missing { is_large, ..Missing::new(version, from, due) });
                due
            }
            None => return,
        };
        core.timers.set_by(due, Alarm::IWant);
    }

    /// An owner has started again, or is back from a cut, so it has that version. All members learn that together, and the owner cannot open their datagrams before
    /// its first sync. So it is asked late, and once.
    pub(super) fn expect(&mut self, core: &mut Context, now: Now, version: VersionRef) {
        let (table, due) = (TableId::from(version), now.mono + OWNER_DELAY);
        if self.missing.len() < MISSING_MAX && self.missing.get(&table).is_none_or(|known| known.version < version) {
            self.missing.insert(table, Missing { is_expected: true, ..Missing::new(version, version.owner, due) });
            core.timers.set_by(due, Alarm::IWant);
        }
    }

    /// This node has to cover a range when the missing delta is here.
    pub(super) fn cover(&mut self, table: TableId, range: RingRange) {
        if let Some(missing) = self.missing.get_mut(&table)
            && missing.ranges.len() < RANGES_MAX
        {
            missing.ranges.push(range);
        }
    }

    /// Asks for missing deltas that are due.
    pub(super) fn send_iwant(&mut self, core: &mut Context, store: &EndpointStore, members: &MemberList, now: Now) {
        let missing = &mut self.missing;
        missing.retain(|table, repair| {
            repair.tries < TRIES && store.lacks(table.scope, table.owner, repair.version.version)
        });
        let (mut small, mut large): (BTreeMap<NodeId, Vec<IWant>>, BTreeMap<NodeId, Vec<IWant>>) = Default::default();
        for (TableId { scope, owner }, one) in missing.iter_mut().filter(|(_, repair)| repair.due <= now.mono) {
            one.tries = if one.is_expected { TRIES } else { one.tries + 1 };
            one.asked = one.is_large.then_some(one.from);
            one.due = now.mono + if one.is_large { FETCH_TIMEOUT } else { RETRY };
            let wants = if one.is_large { &mut large } else { &mut small };
            let since = store.version(*scope, *owner);
            wants.entry(one.from).or_default().push(IWant { scope: *scope, owner: *owner, since });
        }
        if let Some(next) = missing.values().map(|repair| repair.due).min() {
            core.timers.set_by(next, Alarm::IWant);
        }
        let known: BTreeSet<_> = small.keys().chain(large.keys()).copied().collect();
        for id in known {
            let Some(to) = members.identity(id) else {
                self.fetch_ended(core, now, id);
                continue;
            };
            if let Some(wants) = small.get(&id) {
                let mut writer = core.writer();
                writer.iwant(wants);
                core.send(to, PacketKind::Endpoints, writer);
            }
            if let Some(wants) = large.remove(&id) {
                let request = Request::Endpoints(EndpointRequest::Fetch { wants, deltas: Vec::new() });
                if !core.rpc(to.addr, Some(id), RpcPurpose::FetchDeltas(id), &request, FETCH_TIMEOUT) {
                    self.fetch_ended(core, now, id);
                }
            }
        }
    }

    /// A fetch from `peer` has ended, with or without a result. What is still missing is asked for again: at once if
    /// another member has it, else after a pause.
    pub(super) fn fetch_ended(&mut self, core: &mut Context, now: Now, peer: NodeId) {
        for missing in self.missing.values_mut().filter(|missing| missing.asked == Some(peer)) {
            missing.asked = None;
            missing.due = now.mono + if missing.from == peer { RETRY } else { Duration::ZERO };
            core.timers.set_by(missing.due, Alarm::IWant);
        }
    }
}
