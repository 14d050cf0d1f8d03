//! When this node syncs its whole state with another one, and where it looks for members that it does not reach.
//!
//! Syncs are frequent while they find differences, and ever rarer while they find none. A node that has lost members tries
//! to reach them, ever more rarely, and never stops: that heals partitions.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::node::config::Config;
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::sync_backoff::{SYNC_INTERVAL_MIN, SyncBackoff};
use crate::node::time::{Instant, Now, micros, times};
use crate::node::timer_table::Alarm;
use crate::record::Status;

/// Addresses kept to find members at, at most.
pub(super) const CONTACTS_MAX: usize = 1_024;
/// Longest time between two tries to reach any member while there is none.
const REJOIN_INTERVAL_MAX: Duration = Duration::from_millis(700);
/// For each active member, this much more time between two tries to reach a lost one.
const SEARCH_INTERVAL_SHARE: Duration = Duration::from_millis(100);
/// After so many tries that time doubles, up to four times its first length. A lost member may stay away.
const TRIES_PER_DOUBLING: u32 = 8;
/// After a member has gone down or come back, the first search and all searches within this time come with a question for missed leaves.
const LEAVE_QUESTIONS_FOR: Duration = Duration::from_secs(3);
/// Time between two digest messages.
const DIGEST_INTERVAL: Duration = Duration::from_secs(1);
/// A sync that changes more members than this makes a node catch up.
const MANY_CHANGES: u64 = 32;
/// How long it does so at most. The limit is for clusters that change so often that digests are rarely equal.
const CATCH_UP: Duration = Duration::from_secs(2);
/// Time from one of its syncs to the next.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(250);

/// Whether anything can be sent to that address.
pub(super) fn is_usable(addr: SocketAddr) -> bool {
    addr.port() != 0 && !addr.ip().is_unspecified() && !addr.ip().is_multicast()
}

/// First time between two tries to reach a lost member. All members together try some ten times a second, whatever the
/// size of the cluster.
fn search_interval(members: &MemberList) -> Duration {
    times(SEARCH_INTERVAL_SHARE, members.active_count()).max(REJOIN_INTERVAL_MAX)
}

/// Times of syncs and searches, and the addresses for them.
#[derive(Debug)]
pub(super) struct SyncSchedule {
    /// Addresses to find members at.
    contacts: BTreeSet<SocketAddr>,
    /// Further such addresses, for as long as the configuration names them.
    seeds: BTreeSet<SocketAddr>,
    rejoin_interval: Duration,
    /// Tries to reach a lost member since the last one went down.
    search_tries: u32,
    /// Questions for missed leaves that are still to be asked.
    leave_questions: u64,
    /// Time to the next full-state sync; short while syncs find differences.
    sync_interval: Duration,
    /// Until then, a sync that finds a difference is followed by another one soon.
    catch_up_until: Instant,
    backoff: SyncBackoff,
    digest_due: Instant,
    /// No earlier than this, a member that answers over TCP only is asked for session keys.
    key_sync_due: Instant,
}

impl SyncSchedule {
    pub(super) fn new(config: &Config, now: Now, me: SocketAddr, contacts: Vec<SocketAddr>) -> Self {
        Self {
            contacts: contacts.into_iter().filter(|contact| *contact != me).take(CONTACTS_MAX).collect(),
            seeds: BTreeSet::new(),
            rejoin_interval: config.rejoin_interval,
            search_tries: 0,
            leave_questions: 0,
            sync_interval: SYNC_INTERVAL_MIN,
            catch_up_until: Instant::ZERO,
            backoff: SyncBackoff::default(),
            digest_due: now.mono,
            key_sync_due: Instant::ZERO,
        }
    }

    // ---- addresses -----------------------------------------------------------------------------------------------

    /// Addresses to find members at.
    pub(super) const fn contacts(&self) -> &BTreeSet<SocketAddr> {
        &self.contacts
    }

    /// Adds addresses to find members at.
    pub(super) fn add_contacts(&mut self, me: SocketAddr, addresses: Vec<SocketAddr>) {
        self.contacts.extend(addresses.into_iter().filter(|addr| *addr != me));
        while self.contacts.len() > CONTACTS_MAX {
            self.contacts.pop_last();
        }
    }

    /// The machine at this address is gone for good.
    pub(super) fn remove_contact(&mut self, addr: SocketAddr) {
        self.contacts.remove(&addr);
    }

    /// Replaces the seeds. Returns whether there is a new address.
    pub(super) fn set_seeds(&mut self, addresses: Vec<SocketAddr>) -> bool {
        let seeds = addresses.into_iter().filter(|addr| is_usable(*addr)).take(CONTACTS_MAX).collect();
        let former = std::mem::replace(&mut self.seeds, seeds);
        let has_new = !self.seeds.is_subset(&former);
        if has_new {
            self.search_tries = 0;
        }
        has_new
    }

    /// Addresses of nodes that should be there and are not reached.
    pub(super) fn unreached(&self, members: &MemberList, me: SocketAddr, is_alone: bool) -> Vec<SocketAddr> {
        let mut wanted = &self.contacts | &self.seeds;
        for member in members.iter() {
            let addr = member.swim.identity.addr;
            if member.status == Status::Down || (is_alone && member.status != Status::Left) {
                wanted.insert(addr);
            } else {
                wanted.remove(&addr);
            }
        }
        wanted.remove(&me);
        wanted.into_iter().collect()
    }

    // ---- searches ------------------------------------------------------------------------------------------------

    /// Sets the time of the next search. A node that reaches no member (`is_alone`) searches in a short interval. Other
    /// nodes search less often the longer no member goes down. `has_found`: there is nothing to search for.
    pub(super) fn schedule_search(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        is_alone: bool,
        has_found: bool,
    ) {
        let longest = core.config.sync_interval / 2;
        let interval = match (is_alone, has_found) {
            (true, false) => self.rejoin_interval,
            (false, false) => {
                let doublings = (self.search_tries / TRIES_PER_DOUBLING).min(2);
                search_interval(members).saturating_mul(1 << doublings).min(longest)
            }
            (_, true) => longest,
        };
        self.rejoin_interval = if is_alone {
            self.rejoin_interval.saturating_mul(2).min(REJOIN_INTERVAL_MAX)
        } else {
            core.config.rejoin_interval
        };
        self.search_tries = if is_alone { 0 } else { self.search_tries.saturating_add(1) };
        // All nodes lose the other side of a partition at the same time. With the usual jitter, they would search in waves, with gaps of seconds.
        // A few nodes cannot fill the gaps, and a wider range would only make their longest wait longer.
        let is_shared = !is_alone && !has_found && search_interval(members) > REJOIN_INTERVAL_MAX;
        let interval = if is_shared { interval / 8 + core.random_up_to(interval * 2) } else { core.jittered(interval) };
        core.timers.set(now.mono + interval, Alarm::Rejoin);
    }

    /// A member has gone down or come back. So lost members may be reached soon, and this node may have been cut off during a leave.
    pub(super) fn search_soon(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.search_tries = 0;
        self.leave_questions = (micros(LEAVE_QUESTIONS_FOR) / micros(search_interval(members))).max(1);
        let interval = core.jittered(search_interval(members));
        core.timers.set_by(now.mono + interval, Alarm::Rejoin);
    }

    /// Returns whether this search comes with a question for missed leaves, and counts it as asked.
    pub(super) const fn takes_leave_question(&mut self) -> bool {
        let is_due = self.leave_questions > 0;
        self.leave_questions = self.leave_questions.saturating_sub(1);
        is_due
    }

    // ---- syncs ---------------------------------------------------------------------------------------------------

    /// Sets the time of the next sync. Returns whether one is needed now: equal digests by datagram may have shown that
    /// others know the same. A node with a slow link relies on digests from the start, as each sync fills its link.
    pub(super) fn schedule_sync(
        &mut self,
        core: &mut Context,
        now: Now,
        is_udp_blocked: bool,
        has_slow_link: bool,
    ) -> bool {
        let interval = core.jittered(self.sync_interval);
        core.timers.set(now.mono + interval, Alarm::Sync);
        let longest = core.config.sync_interval;
        let relies_on_digests = self.sync_interval >= longest || has_slow_link && core.phase.has_synced();
        let is_compared = relies_on_digests && self.backoff.last_equal() + self.sync_interval.min(longest) > now.mono;
        // A node that has not synced sends no digests, so only this timer ends its wait.
        let limit = if core.phase.has_synced() { longest } else { longest / 4 };
        self.sync_interval =
            if is_udp_blocked { SYNC_INTERVAL_MIN } else { self.sync_interval.saturating_mul(2).min(limit) };
        !is_compared
    }

    /// A member is there, and this node has not synced with any yet, or could not verify all that it got.
    pub(super) fn first_member(&mut self, core: &mut Context, now: Now) {
        self.restart();
        let soon = core.jittered(core.config.rejoin_interval);
        core.timers.set_by(now.mono + soon, Alarm::Sync);
    }

    /// This node has a new generation, which others have to learn: syncs are frequent again.
    pub(super) const fn restart(&mut self) {
        self.sync_interval = SYNC_INTERVAL_MIN;
    }

    /// This node lacked something. Others may lack it too, and this node may lack more.
    pub(super) fn repaired(&mut self) {
        self.restart();
        self.backoff.repaired();
    }

    /// A sync with a node whose digest differed has changed so many members. After many changes, such syncs follow each other
    /// closely: many nodes have started together, and gossip needs long for so much metadata.
    pub(super) fn synced(&mut self, core: &mut Context, now: Now, changes: u64) {
        if changes > 0 || !core.phase.has_synced() {
            self.repaired();
        } else {
            self.backoff.futile(core.config.sync_interval);
        }
        if changes > MANY_CHANGES {
            self.catch_up_until = now.mono + CATCH_UP;
        }
        if now.mono < self.catch_up_until {
            let soon = core.jittered(CATCH_UP_INTERVAL);
            core.timers.set_by(now.mono + soon, Alarm::Sync);
        }
    }

    /// Another node's digest has arrived. Returns whether it leads to a sync.
    pub(super) fn compared(&mut self, now: Now, is_equal: bool) -> bool {
        if is_equal {
            self.backoff.equal(now);
        }
        !is_equal && self.backoff.differs(now)
    }

    /// Returns whether the next ping may carry a digest, and counts it as sent.
    pub(super) fn takes_digest(&mut self, now: Now) -> bool {
        let is_due = now.mono >= self.digest_due;
        if is_due {
            self.digest_due = now.mono + DIGEST_INTERVAL;
        }
        is_due
    }

    /// Returns whether a sync of session keys may start now, and counts it as started.
    pub(super) fn takes_key_sync(&mut self, now: Now) -> bool {
        let is_due = now.mono >= self.key_sync_due;
        if is_due {
            self.key_sync_due = now.mono + SYNC_INTERVAL_MIN;
        }
        is_due
    }
}
