//! Which clients have not read a change yet. `endpoint disable` and `node drain` wait for them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::answers::Answers;
use super::query::Query;

/// A client counts so long after its last request. Traefik polls every 15 s.
pub(super) const RECENT: Duration = Duration::from_secs(20);
/// The time for a client to act on what it has read. Traefik applies one configuration in 2 s.
const REACTION: Duration = Duration::from_secs(2);
/// Pairs of a client and a query, at most.
const READS_MAX: usize = 16_384;

/// The address of a client, and its `User-Agent`.
pub(super) type Reader = (Option<IpAddr>, Vec<u8>);

struct Read {
    at: Instant,
    /// The index of the answer, and of the whole catalog at that time.
    answer: u64,
    catalog: u64,
    /// A request that waits for a change has a copy.
    waiting: Arc<()>,
}

impl Read {
    fn is_recent(&self, now: Instant) -> bool {
        now < self.at + RECENT || Arc::strong_count(&self.waiting) > 1
    }
}

#[derive(Default)]
pub(super) struct Readers {
    reads: BTreeMap<(Reader, Query), Read>,
    /// When the last client that has read a change has acted on it.
    pub settled: Option<Instant>,
}

impl Readers {
    /// A client has the answer with this index. It counts while the result lives, and [`RECENT`] after the last call.
    pub(super) fn note(&mut self, key: (Reader, Query), answer: u64, answers: &Answers) -> Arc<()> {
        let at = Instant::now();
        let before = self.reads.remove(&key);
        if before.as_ref().is_some_and(|before| before.answer != answer) {
            self.settled = Some(at + REACTION);
        }
        let waiting = before.map(|before| before.waiting).unwrap_or_default();
        if self.reads.len() < READS_MAX {
            self.reads.insert(key, Read { at, answer, catalog: answers.index(), waiting: Arc::clone(&waiting) });
        }
        waiting
    }

    /// Whether a client has an outdated answer from before the catalog with this index.
    pub(super) fn are_behind(&mut self, index: u64, answers: &mut Answers) -> bool {
        let now = Instant::now();
        self.reads.retain(|_, read| read.is_recent(now));
        let mut earlier = self.reads.iter().filter(|(_, read)| read.catalog < index);
        earlier.any(|((_, query), read)| answers.get(query).is_some_and(|answer| answer.borrow().0 != read.answer))
    }
}
