//! One request: how long it waits, and what it has to tell.

use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{MaintenanceLine, Problem, ProblemKind};
use gossipd_core::node::Node;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::agent::membership::Membership;

/// The default limit for a turn, a drain and `activate`: enough for the reboot of another machine.
pub(super) const LONG: Duration = Duration::from_secs(600);
/// The default limit of the other waits.
pub(super) const SHORT: Duration = Duration::from_secs(120);
/// The shortest and the longest time between two looks without an event. Single acknowledgements and the clock cause none.
const LOOK_INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// After an event, further ones gather this many times as long as the last look took.
const PAUSE_FACTOR: u32 = 8;

/// What the client should know by now.
#[derive(Debug, Default)]
pub(super) struct Told {
    pub waiting: Option<String>,
    pub changed: Option<MaintenanceLine>,
}

/// See the module.
pub(super) struct Job {
    pub membership: Arc<Membership>,
    pub warnings: Vec<String>,
    pub problems: Vec<Problem>,
    /// The limit of the whole request, if it has one.
    given: Option<Duration>,
    began: Instant,
    end: Instant,
    told: watch::Sender<Told>,
    events: watch::Receiver<u64>,
    /// The number of answered questions at the last look.
    confirmations: u64,
    /// When the present wait has begun, and when its last pause has ended.
    waits_since: Instant,
    woken: Instant,
}

impl Job {
    pub(super) fn new(membership: Arc<Membership>, given: Option<Duration>) -> (Self, watch::Receiver<Told>) {
        let (told, receiver) = watch::channel(Told::default());
        let began = Instant::now();
        let job = Self {
            events: membership.event_log.changes(),
            confirmations: membership.core.progress().confirmations,
            membership,
            warnings: Vec::new(),
            problems: Vec::new(),
            given,
            began,
            end: began + given.unwrap_or(LONG),
            told,
            waits_since: began,
            woken: began,
        };
        (job, receiver)
    }

    pub(super) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        Ok(self.membership.core.query(read).await?)
    }

    /// Tells of the change, and begins the wait after it. A default limit starts anew, as a turn may have taken most of it.
    pub(super) fn changed(&mut self, names: Vec<String>, default: Duration) {
        if !names.is_empty() {
            let changed = MaintenanceLine::Changed { names, warnings: std::mem::take(&mut self.warnings) };
            self.told.send_replace(Told { waiting: None, changed: Some(changed) });
        }
        if self.given.is_none() {
            self.began = Instant::now();
            self.end = self.began + default;
        }
    }

    /// Notes a failure that does not end the request.
    pub(super) fn fail(&mut self, detail: String) {
        self.problems.push(ProblemKind::Conflict.problem(detail));
    }

    /// The limit, for messages.
    pub(super) fn limit(&self) -> String {
        humantime::format_duration(self.end - self.began).to_string()
    }

    pub(super) fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    /// The time for a question to all nodes. An earlier step may have used up the time, which makes no node late.
    pub(super) fn for_question(&self) -> Duration {
        self.left().max(LOOK_INTERVAL.1.min(self.end - self.began))
    }

    pub(super) fn tell(&mut self, waiting_for: &str) {
        if self.told.borrow().waiting.as_deref() != Some(waiting_for) {
            self.told.send_modify(|told| told.waiting = Some(waiting_for.to_owned()));
            self.waits_since = Instant::now();
        }
    }

    /// Pauses before the next look. Returns `false` if the time is over.
    pub(super) async fn pause(&mut self, waiting_for: &str) -> bool {
        if self.left().is_zero() {
            return false;
        }
        self.tell(waiting_for);
        let (shortest, longest) = LOOK_INTERVAL;
        let look = self.woken.max(self.waits_since).elapsed();
        let interval = (self.waits_since.elapsed() / 4).clamp(shortest, longest);
        let (left, confirmations) = (self.left(), self.confirmations);
        tokio::select! {
            // The event log lives as long as the membership.
            _ = timeout(interval.min(left), self.events.changed()) => {}
            Ok(_) = self.membership.core.wait(|progress| progress.confirmations != confirmations) => {}
        }
        // The timer would round the pause of a small cluster up to whole milliseconds.
        let pause = (look * PAUSE_FACTOR).min(longest).min(self.left());
        if pause >= Duration::from_millis(1) {
            sleep(pause).await;
        }
        self.events.mark_unchanged();
        self.confirmations = self.membership.core.progress().confirmations;
        self.woken = Instant::now();
        true
    }

    pub(super) fn into_last_line(mut self, outcome: Result<(), Problem>) -> MaintenanceLine {
        self.problems.extend(outcome.err());
        MaintenanceLine::Done { warnings: self.warnings, problems: self.problems }
    }
}
