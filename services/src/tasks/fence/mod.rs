//! Stops the only writer of shared data before another node may start it.
//!
//! The record of such a task says [when it gets its stop signal](crate::model::data::Data::fence_s). The other nodes wait for that time and
//! for the grace period. The fence is not a part of the runner, which may be waiting for a gossipd that hangs.
//!
//! | module | part |
//! |---|---|
//! | [`writers`] | which tasks may have to stop |
//! | [`contact`] | since when other nodes may be taking over |

mod contact;
mod writers;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gossipd::api::{Degraded, Member};
use gossipd::client::Standing;
use gossipd::record::{Role, Status};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::contact::{Contact, Peer, Sight};
use self::writers::{Writer, Writers};
use crate::cluster::SharedTables;
use crate::cluster::daemon::Daemon;
use crate::engine::api::Engine;
use crate::host::clock::now_unix_ms;
use crate::host::local::Local;
use crate::host::tools::LastError;
use crate::model::mutants::Mutant;

/// What `service ps` says of a task that the fence has stopped.
pub(super) const FENCED: &str = "fenced: its node had lost contact, and another node could take over its data";

/// Interval of asking gossipd, while this node has a writer.
const INTERVAL: Duration = Duration::from_millis(400);
/// How long a new process of the agent waits for gossipd in any case, in milliseconds: both may have been started together.
const START_GRACE_MS: u64 = 3_000;
/// For how long a fenced task is stopped again and again, in milliseconds. The engine may have been starting its container.
const REPEAT_MS: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct Fence {
    engine: Arc<dyn Engine>,
    writers: Writers,
    contact: Contact,
    /// The start of this process, on the monotonic clock and on the wall clock. All times of [`Self::contact`] count on from the latter.
    begun: (Instant, u64),
    /// No task is stopped before this time.
    earliest_ms: u64,
    /// Each returns the name of its task.
    stops: JoinSet<String>,
    /// The tasks that need no further stop at present.
    stopping: BTreeSet<String>,
    /// This node is in no cluster, so the tables get no news of its tasks.
    has_left: bool,
    last_error: LastError,
}

impl Fence {
    /// Goes on where the last process of the agent has ended.
    pub(crate) fn load(state_dir: &Path, engine: Arc<dyn Engine>) -> Self {
        let (writers, contact_ms) = Writers::load(state_dir);
        let now_ms = now_unix_ms();
        Self {
            engine,
            writers,
            contact: Contact::at(contact_ms.unwrap_or(now_ms).min(now_ms)),
            begun: (Instant::now(), now_ms),
            earliest_ms: now_ms + START_GRACE_MS,
            stops: JoinSet::new(),
            stopping: BTreeSet::new(),
            has_left: false,
            last_error: LastError::default(),
        }
    }

    pub(crate) fn has_writers(&self) -> bool {
        !self.writers.all.is_empty()
    }

    /// Guards the writers until the agent has connected to gossipd.
    pub(crate) async fn guard_without_daemon(&mut self) -> ! {
        loop {
            self.act(&Sight::None);
            sleep(INTERVAL).await;
        }
    }

    /// Guards the writers until the future is dropped.
    pub(crate) async fn guard(mut self, daemon: &dyn Daemon, tables: &SharedTables, local: &Local) -> ! {
        local.set_fenced(self.fenced());
        let (mut changes, mut was_complete) = (tables.changes(), false);
        loop {
            let had_writers = self.has_writers();
            changes.mark_unchanged();
            let standing = tables.snapshot().standing();
            // A task may have started between the last look and the end of gossipd. The tables keep what they had.
            let is_last_look = was_complete && standing == Standing::Disconnected;
            was_complete = matches!(standing, Standing::Current | Standing::Isolated);
            if was_complete || is_last_look {
                self.writers.update(&tables.snapshot(), self.now_ms());
            }

            if self.has_writers() {
                if !had_writers {
                    // A writer starts only on a node that has contact.
                    self.contact = Contact::at(self.now_ms());
                }
                let sight = timeout(self.patience(), self.look(daemon, tables)).await.unwrap_or(Sight::None);
                self.act(&sight);
                local.set_fenced(self.fenced());
            } else {
                self.act(&Sight::None);
                // The sender lives as long as the tables.
                let _ = changes.changed().await;
            }
            sleep(INTERVAL).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.begun.1.saturating_add(self.begun.0.elapsed().as_millis().try_into().unwrap_or(u64::MAX))
    }

    /// How long gossipd may take to answer: until the next writer is due.
    fn patience(&self) -> Duration {
        let waiting = self.writers.all.values().filter(|writer| writer.fenced_ms.is_none());
        let fence_ms = waiting.map(|writer| writer.fence_s.saturating_mul(1_000)).min().unwrap_or(0);
        let due_ms = self.contact.last_ms.saturating_add(fence_ms).max(self.earliest_ms);
        Duration::from_millis(due_ms.saturating_sub(self.now_ms())).max(INTERVAL)
    }

    /// Which members this node reaches. The tables alone would not show that gossipd hangs.
    async fn look(&mut self, daemon: &dyn Daemon, shared: &SharedTables) -> Sight {
        let Ok(info) = daemon.self_info().await else { return Sight::None };
        self.has_left = info.cluster.is_none();
        let Some(cluster) = info.cluster else { return Sight::None };
        let is_isolated = cluster.degraded.contains(&Degraded::Isolated);
        let tables = shared.snapshot();
        if tables.standing() == Standing::Disconnected {
            if tables.is_interrupted() {
                shared.reconnect();
            }
            if !tables.is_synced() && !is_isolated {
                // The first tables of this process are on their way.
                self.earliest_ms = self.now_ms() + START_GRACE_MS;
            }
            return Sight::None;
        }

        let peer = |member: &Member| Peer {
            id: member.id,
            is_manager: member.role == Some(Role::Manager),
            // An isolated node keeps its list as it is.
            is_reached: member.is_self || member.status == Status::Ready && !is_isolated,
            is_shutting_down: member.is_shutting_down(),
        };
        let all = tables.members.iter().filter(|member| member.status != Status::Left).map(peer).collect();
        Sight::Members { all, is_joined: cluster.joined }
    }

    /// Stops the writers that are due.
    fn act(&mut self, sight: &Sight) {
        let now_ms = self.now_ms();
        let lost_ms = self.contact.update(now_ms, sight);
        if let Some(lost_ms) = lost_ms.filter(|_| now_ms >= self.earliest_ms && !Mutant::NeverFences.is_active()) {
            for (name, writer) in &mut self.writers.all {
                let is_due = writer.fenced_ms.is_none() && lost_ms >= writer.fence_s.saturating_mul(1_000);
                if is_due && writer.successors.iter().any(|node| !sight.reaches(*node)) {
                    tracing::warn!("task {name}: {FENCED}");
                    writer.fenced_ms = Some(now_unix_ms());
                }
            }
        }
        self.stop_fenced();

        let contact_ms = now_unix_ms().saturating_sub(now_ms.saturating_sub(self.contact.last_ms));
        self.last_error.record(&self.writers.store(contact_ms));
    }

    fn stop_fenced(&mut self) {
        while let Some(Ok(name)) = self.stops.try_join_next() {
            let fenced_ms = self.writers.all.get(&name).and_then(|writer| writer.fenced_ms);
            if self.has_left {
                self.writers.all.remove(&name);
            } else if fenced_ms.is_some_and(|at_ms| now_unix_ms().saturating_sub(at_ms) < REPEAT_MS) {
                self.stopping.remove(&name);
            }
        }
        self.stopping.retain(|name| self.writers.all.contains_key(name));

        for (name, writer) in &self.writers.all {
            if writer.fenced_ms.is_some() && self.stopping.insert(name.clone()) {
                self.stops.spawn(stop(Arc::clone(&self.engine), name.clone(), writer.clone()));
            }
        }
    }

    fn fenced(&self) -> BTreeSet<String> {
        let fenced = self.writers.all.iter().filter(|(_, writer)| writer.fenced_ms.is_some());
        fenced.map(|(name, _)| name.clone()).collect()
    }
}

/// Stops a writer. The signals do not pass through the engine, as the other nodes would not wait for an engine that hangs.
async fn stop(engine: Arc<dyn Engine>, name: String, writer: Writer) -> String {
    let used = Duration::from_millis(writer.fenced_ms.map_or(0, |at_ms| now_unix_ms().saturating_sub(at_ms)));
    let grace = Duration::from_secs(writer.grace_s).saturating_sub(used);
    if let Some(container) = &writer.container
        && let Err(error) = engine.stop_processes(container, writer.signal.as_deref(), grace).await
    {
        tracing::warn!("task {name}: {error:#}");
    }
    // An agent in a container of its own does not see the processes of tasks.
    if let Err(error) = engine.stop(&name).await {
        tracing::debug!("task {name}: {error:#}");
    }
    name
}
