//! Runs the [checks](Check) of this node's endpoints, each in a task of its own, so that no two runs of a check overlap.
//!
//! - [`health`] decides what the results mean, and when a check runs again. A disabled endpoint is not checked.
//! - Checks take turns, so that many of them do not flood one server. One that hangs gives its turn to the next: see [`Slots`].

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::shorten;
use gossipd_core::driver::OwnEndpoint;
use gossipd_core::health::{self, Event, Health, Source, State};
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

use super::health_checks::Check;
use crate::agent::own_endpoints::{self, Updates};
use crate::agent::protocol_task::errors::{Stopped, WriteRefused};
use crate::agent::protocol_task::handle::CoreHandle;

/// Checks that run at the same time, at most. Each needs a descriptor.
pub(in crate::agent) const CONCURRENT_MAX: usize = 512;
/// Checks that have begun within the last [`PROMPT`], at most.
const PROMPT_MAX: usize = 32;
const PROMPT: Duration = Duration::from_millis(50);
/// Requests that wait for the checker, at most. Further writers wait for a place.
const REQUESTS_MAX: usize = 64;

/// An event that no change of the endpoints shows, or whose result a writer awaits.
#[derive(Debug)]
pub(in crate::agent) struct Request {
    keys: Vec<OwnEndpoint>,
    event: Event,
    doubts: oneshot::Sender<Doubts>,
}

/// For some endpoints, whether each is [usable only until its next result](State::is_in_doubt).
#[derive(Debug, Default)]
pub(crate) struct Doubts(Vec<watch::Receiver<bool>>);

impl Doubts {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until these results are stored, or their checks have ended.
    pub(crate) async fn settled(self) {
        for mut is_in_doubt in self.0 {
            let _ = is_in_doubt.wait_for(|is_in_doubt| !is_in_doubt).await;
        }
    }
}

/// The way to [`follow`].
#[derive(Debug, Clone)]
pub(in crate::agent) struct Checker(mpsc::Sender<Request>);

impl Checker {
    pub(in crate::agent) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        (Self(sender), requests)
    }

    /// Tells the checks of these endpoints of an event. Endpoints without a check are skipped.
    pub(in crate::agent) async fn tell(&self, keys: Vec<OwnEndpoint>, event: Event) -> Doubts {
        let (doubts, answer) = oneshot::channel();
        if keys.is_empty() || self.0.send(Request { keys, event, doubts }).await.is_err() {
            return Doubts::default();
        }
        answer.await.unwrap_or_default()
    }
}

/// Limits the checks that run at the same time.
#[derive(Debug)]
struct Slots {
    all: Semaphore,
    /// Checks whose last run has failed leave half of the descriptors to the others.
    failing: Semaphore,
    prompt: Semaphore,
}

impl Slots {
    fn new() -> Self {
        Self {
            all: Semaphore::new(CONCURRENT_MAX),
            failing: Semaphore::new(CONCURRENT_MAX / 2),
            prompt: Semaphore::new(PROMPT_MAX),
        }
    }

    async fn run<T>(&self, check: impl Future<Output = T>, has_failed: bool) -> T {
        // No semaphore is ever closed.
        let _failing = if has_failed { self.failing.acquire().await.ok() } else { None };
        let _descriptor = self.all.acquire().await;
        let turn = self.prompt.acquire().await;
        let mut check = pin!(check);
        if let Ok(result) = timeout(PROMPT, check.as_mut()).await {
            return result;
        }
        drop(turn);
        check.await
    }
}

/// The task of one check.
struct Running {
    check: Check,
    task: AbortHandle,
    events: mpsc::Sender<Event>,
    is_in_doubt: watch::Receiver<bool>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Tasks {
    core: CoreHandle,
    slots: Arc<Slots>,
    set: JoinSet<()>,
    running: BTreeMap<OwnEndpoint, Running>,
}

impl Tasks {
    /// Lets the check of an endpoint run, and no earlier one. `first`: the event with which a new task begins.
    fn ensure(&mut self, key: OwnEndpoint, endpoint: &Endpoint, first: &Event) {
        let check = Check::stored(&endpoint.labels).ok().flatten();
        let Some(check) = check.filter(|_| endpoint.state != EndpointState::Disabled) else {
            self.running.remove(&key);
            return;
        };
        if self.running.get(&key).is_some_and(|running| running.check == check) {
            return;
        }

        self.running.remove(&key);
        let stored = State::new(Health::of(endpoint), check.rhythm);
        let state = health::next(Source::Url, &stored, first.clone(), Duration::ZERO).state;
        let (doubt, is_in_doubt) = watch::channel(state.is_in_doubt());
        let (events, told) = mpsc::channel(1);
        let probe = Probe { core: self.core.clone(), key, check: check.clone(), state, doubt, told };
        let task = self.set.spawn(probe.repeat(Arc::clone(&self.slots)));
        self.running.insert(key, Running { check, task, events, is_in_doubt });
    }

    async fn answer(&mut self, Request { keys, event, doubts }: Request) -> Result<(), Stopped> {
        let read = move |node: &Node| {
            let owner = node.identity().id;
            let endpoint = |(network, id)| node.endpoints().endpoint(EndpointName { network, owner, id });
            Vec::from_iter(keys.into_iter().filter_map(|key| Some((key, endpoint(key)?))))
        };
        let mut found = Vec::new();
        for (key, endpoint) in self.core.query(read).await? {
            if event == Event::Undrained {
                // A run that has begun before says too little.
                self.running.remove(&key);
                self.ensure(key, &endpoint, &event);
            } else {
                self.ensure(key, &endpoint, &Event::Changed);
            }
            let Some(running) = self.running.get(&key) else { continue };
            if endpoint.state == EndpointState::Unhealthy {
                // An event that still waits makes the check run soon, too.
                let _ = running.events.try_send(event.clone());
            }
            found.push(running.is_in_doubt.clone());
        }
        let _ = doubts.send(Doubts(found));
        Ok(())
    }
}

/// Starts and stops checks as this node's endpoints change.
pub(super) async fn follow(
    core: &CoreHandle,
    mut updates: Updates,
    mut requests: mpsc::Receiver<Request>,
) -> Result<(), Stopped> {
    let slots = Arc::new(Slots::new());
    let mut tasks = Tasks { core: core.clone(), slots, set: JoinSet::new(), running: BTreeMap::new() };
    let mut first = Event::Restarted;
    loop {
        tokio::select! {
            biased;
            own = own_endpoints::next(&mut updates) => {
                let own = own?;
                tasks.running.retain(|key, _| own.endpoints.contains_key(key));
                for (key, endpoint) in &own.endpoints {
                    tasks.ensure(*key, endpoint, &first);
                }
                first = Event::Changed;
            }
            Some(request) = requests.recv(), if first == Event::Changed => tasks.answer(request).await?,
        }
        while tasks.set.try_join_next().is_some() {}
    }
}

struct Probe {
    core: CoreHandle,
    key: OwnEndpoint,
    check: Check,
    state: State,
    doubt: watch::Sender<bool>,
    told: mpsc::Receiver<Event>,
}

impl Probe {
    /// Runs the check for ever, and writes the health of its endpoint.
    async fn repeat(self, slots: Arc<Slots>) {
        let Self { core, key: (network, id), check, mut state, doubt, mut told } = self;
        // A new endpoint is unhealthy already when its first checks fail. That is logged, too.
        let mut logged = None;
        let mut has_failed = false;
        let began = Instant::now();
        loop {
            let result = slots.run(check.run(), has_failed).await.map_err(shorten);
            has_failed = result.is_err();
            let step = health::next(Source::Url, &state, Event::Checked(result.clone()), began.elapsed());
            state = step.state;
            if step.has_verdict {
                match core.write(Write::SetHealth { network, id, failure: state.health.failure.clone() }).await {
                    Ok(_) if logged.replace(has_failed) == Some(has_failed) => {}
                    Ok(_) => match result {
                        Ok(()) => tracing::info!(endpoint = %id, %check, "endpoint is healthy"),
                        Err(reason) => tracing::warn!(endpoint = %id, %check, reason, "endpoint is unhealthy"),
                    },
                    Err(WriteRefused::Stopped(_)) => return,
                    // The endpoint is gone. If it comes back before this task is ended, the check has to go on.
                    Err(WriteRefused::Write(_) | WriteRefused::Store(_)) => {}
                }
            }
            doubt.send_replace(state.is_in_doubt());

            let mut due = Instant::now() + step.look_in;
            while let Ok(event) = timeout_at(due, told.recv()).await {
                let Some(event) = event else { return };
                let step = health::next(Source::Url, &state, event, began.elapsed());
                state = step.state;
                due = due.min(Instant::now() + step.look_in);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn check_runs_beside_many_that_hang() {
        let slots = Arc::new(Slots::new());
        let mut hanging = JoinSet::new();
        // The first ones have just begun to hang, and the others do so again and again.
        for n in 0..2 * CONCURRENT_MAX {
            let slots = Arc::clone(&slots);
            hanging.spawn(async move { slots.run(std::future::pending::<()>(), n >= 3 * PROMPT_MAX).await });
        }
        tokio::task::yield_now().await;
        assert_eq!(timeout(Duration::from_secs(180), slots.run(async { 7 }, false)).await, Ok(7));
    }
}
