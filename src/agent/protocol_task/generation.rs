//! A new generation of this node, until other nodes may see it. No later start of the daemon may repeat it.
//!
//! | the disk | the generation is sent |
//! |---|---|
//! | takes it | at once after the write |
//! | is full, or hangs | when the clock has passed it: a start takes the time in seconds, at least |
//! | the same, and the clock is far behind | after [`DISK_DEADLINE`]. A start that repeats it is like one from a restored disk: it learns of the generation from the members, and goes above it |
//!
//! Meanwhile the protocol core gets no datagram and no timer, as if the process stood still, and what it wants to send waits here.
//! The attempts to store the generation go on until one succeeds.

use std::future::pending;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use gossipd_core::node::RpcId;
use gossipd_core::record::NodeId;
use gossipd_core::wire::DecodeError;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, sleep_until};

use crate::agent::storage::shared::SharedState;

/// Time between two attempts to store a generation on a disk that refuses.
const RETRY: Duration = Duration::from_secs(1);
/// The longest wait for the clock. A generation is a second ahead of it, and one more for each that was taken just before.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the disk has for a generation that the clock will not pass soon.
const DISK_DEADLINE: Duration = Duration::from_secs(2);
/// Messages that may wait: a new generation is announced to a few members, and then only local commands send anything.
const HELD_MAX: usize = 1_024;
/// A healthy disk has the generation sooner. After this time, programs are told that the node is cut off.
const USUAL_WAIT: Duration = Duration::from_millis(500);

/// A message to another node. It may contain this node's generation.
pub(super) enum Outgoing {
    Datagram { to: SocketAddr, bytes: Vec<u8> },
    Request { id: RpcId, to: SocketAddr, peer: Option<NodeId>, request: Vec<u8>, timeout: Duration },
    Answer { answer: Result<Vec<u8>, DecodeError>, reply: oneshot::Sender<Result<Vec<u8>, DecodeError>> },
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    generation: u64,
    since: Instant,
    until: Instant,
}

/// See the module.
pub(super) struct GenerationGate {
    wanted: watch::Sender<u64>,
    stored: watch::Receiver<u64>,
    wait: Option<Wait>,
    held: Vec<Outgoing>,
}

impl GenerationGate {
    /// An open gate. The task that stores generations ends after it.
    pub(super) fn new(state: SharedState) -> Self {
        let (wanted, to_store) = watch::channel(0);
        let (report, stored) = watch::channel(0);
        tokio::spawn(store(state, to_store, report));
        Self { wanted, stored, wait: None, held: Vec::new() }
    }

    /// The node has taken a generation at `unix_ms`.
    pub(super) fn close(&mut self, generation: u64, unix_ms: u64) {
        let now = Instant::now();
        let since = self.wait.map_or(now, |wait| wait.since);
        self.wait = Some(Wait { generation, since, until: now + longest_wait(generation, unix_ms) });
        self.wanted.send_replace(generation);
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether the gate has been closed for longer than a healthy disk needs.
    pub(super) fn is_overdue(&self) -> bool {
        self.wait.is_some_and(|wait| wait.since.elapsed() >= USUAL_WAIT)
    }

    /// When [`Self::is_overdue`] changes, if it is still to come.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.wait.map(|wait| wait.since + USUAL_WAIT).filter(|at| *at > Instant::now())
    }

    /// Keeps a message until the gate opens. Gives it back if too many wait.
    pub(super) fn hold(&mut self, message: Outgoing) -> Option<Outgoing> {
        if self.held.len() >= HELD_MAX {
            return Some(message);
        }
        self.held.push(message);
        None
    }

    /// Waits until the gate opens, and returns the messages that have waited. Waits for ever if it is open.
    pub(super) async fn opened(&mut self) -> Vec<Outgoing> {
        let Some(Wait { generation, until, .. }) = self.wait else { return pending().await };
        let is_stored = async { self.stored.wait_for(|stored| *stored >= generation).await.is_ok() };
        tokio::select! {
            biased;
            true = is_stored => {}
            () = sleep_until(until.into()) => tracing::warn!(generation, "this node uses a generation that is not stored yet"),
        }
        self.wait = None;
        std::mem::take(&mut self.held)
    }
}

/// How long a generation waits for the disk, at most.
fn longest_wait(generation: u64, unix_ms: u64) -> Duration {
    let passed_ms = generation.saturating_add(1).saturating_mul(1_000);
    let wait = Duration::from_millis(passed_ms.saturating_sub(unix_ms));
    if wait <= CLOCK_WAIT_MAX { wait } else { DISK_DEADLINE }
}

/// Stores the latest generation that is wanted, and reports it.
async fn store(state: SharedState, mut wanted: watch::Receiver<u64>, stored: watch::Sender<u64>) {
    let mut is_logged = false;
    while wanted.changed().await.is_ok() {
        let generation = *wanted.borrow_and_update();
        match state.write(move |dir| dir.persist_generation(generation)).await {
            Ok(()) => {
                is_logged = false;
                stored.send_replace(generation);
            }
            Err(_) if stored.is_closed() => return,
            Err(error) => {
                if !is_logged {
                    tracing::error!(%error, generation, retry_in = ?RETRY, "cannot store this node's generation");
                }
                is_logged = true;
                sleep(RETRY).await;
                wanted.mark_changed();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::agent::storage::state_dir::StateDir;
    use crate::agent::time::unix_ms;

    #[test]
    fn generation_waits_until_the_clock_has_passed_it_unless_the_clock_is_far_behind() {
        let now_ms = 1_700_000_000_250;
        let rows = [
            (1_699_999_999, 0),
            (1_700_000_001, 1_750),
            (1_700_000_009, 9_750),
            (1_700_003_600, 2_000),
            (u64::MAX, 2_000),
        ];
        for (generation, wait_ms) in rows {
            assert_eq!(longest_wait(generation, now_ms), Duration::from_millis(wait_ms), "{generation}");
        }
    }

    #[tokio::test]
    async fn next_start_is_above_each_generation_that_was_sent_whether_the_disk_takes_it_or_not() {
        for is_refused in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let state = SharedState::new(StateDir::open(dir.path(), NodeId::from_bytes([1; 16])).unwrap());
            if is_refused {
                std::fs::create_dir(dir.path().join("node.json.new")).unwrap();
            }
            let (mut gate, now_ms) = (GenerationGate::new(state.clone()), unix_ms(SystemTime::now()));
            let generation = now_ms / 1_000;
            gate.close(generation, now_ms);
            assert!(gate.hold(Outgoing::Datagram { to: ([127, 0, 0, 1], 1).into(), bytes: Vec::new() }).is_none());
            assert_eq!((gate.opened().await.len(), gate.is_closed()), (1, false));
            assert!(state.read().unstored_generation(unix_ms(SystemTime::now()) / 1_000) > generation);
        }
    }
}
