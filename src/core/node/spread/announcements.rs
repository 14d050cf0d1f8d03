//! When a node announces a change that it has applied (IHAVE): to a few random members, 20, 60 and 140 ms later, because the tree is faster.
//!
//! A member that had to ask for the change knows that datagrams get lost. It announces the change three more times, up to 1.3 s later.
//! An announcement has some 50 bytes, and only the newest version under each key is announced.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::node::context::Context;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;

/// Members that get the announcements of one round.
pub(in crate::node) const FANOUT: usize = 3;
/// Keys with announcements due, at most.
const ANNOUNCED_MAX: usize = 16_384;

/// How often a change is announced.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Rounds {
    /// Time before the first round. It doubles with each round.
    pause: Duration,
    count: u32,
}

impl Rounds {
    const USUAL: Self = Self { pause: Duration::from_millis(20), count: 3 };

    /// For a rare change that operators wait for, such as a drain: from 4 ms on, for a quarter of a second.
    pub(in crate::node) const URGENT: Self = Self { pause: Duration::from_millis(4), count: 6 };

    /// A node that had to ask for a change announces the change in more rounds. The usual nine announcements of each node miss one
    /// member in 5,000, and only anti-entropy would reach such a member.
    pub(in crate::node) const fn after(was_lost: bool) -> Self {
        if was_lost { Self { count: 6, ..Self::USUAL } } else { Self::USUAL }
    }
}

#[derive(Debug)]
struct Announcement {
    rounds: Rounds,
    done: u32,
    due: Instant,
}

/// The announcements that are due, by the key of their change.
#[derive(Debug)]
pub(in crate::node) struct Announcements<K> {
    alarm: Alarm,
    by_key: BTreeMap<K, Announcement>,
}

impl<K: Ord + Copy> Announcements<K> {
    pub(in crate::node) const fn new(alarm: Alarm) -> Self {
        Self { alarm, by_key: BTreeMap::new() }
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Schedules the announcements of a new version.
    pub(in crate::node) fn add(&mut self, core: &mut Context, now: Now, key: K, rounds: Rounds) {
        if !core.phase.has_synced() {
            return;
        }
        let is_full = self.by_key.len() >= ANNOUNCED_MAX;
        let due = now.mono + core.jittered(rounds.pause);
        match self.by_key.get_mut(&key) {
            Some(known) => *known = Announcement { rounds, done: 0, due: due.min(known.due) },
            None if !is_full => _ = self.by_key.insert(key, Announcement { rounds, done: 0, due }),
            None => {}
        }
        core.timers.set_by(due, self.alarm);
    }

    /// Offers each key that is due to `take`. A key that is not taken stays for the next round.
    pub(in crate::node) fn take_due(&mut self, core: &mut Context, now: Now, mut take: impl FnMut(K) -> bool) {
        self.by_key.retain(|key, announcement| {
            if announcement.due <= now.mono && take(*key) {
                announcement.done += 1;
                announcement.due = now.mono + announcement.rounds.pause * (1 << announcement.done);
            }
            announcement.done < announcement.rounds.count
        });
        if let Some(next) = self.by_key.values().map(|next| next.due.max(now.mono + next.rounds.pause)).min() {
            core.timers.set_by(next, self.alarm);
        }
    }
}
