//! The health of an endpoint: one state machine for the daemon, `gossipctl endpoint add --check-command` and the simulator.
//!
//! [`next`] has all rules, and its table test states them. A *probe* runs a check or looks at a port, reports the result as an
//! [`Event`], and stores the [`Health`] if the step has a verdict. A write of an endpoint is an event, too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::record::near::tags;
use crate::record::network::{Endpoint, EndpointState};
use crate::reserved::{CHECK_LABEL, FILE_LABEL, Failure, Registered, Silence, WATCH_LABEL, WATCH_PORT};

type Labels = BTreeMap<String, String>;

/// Default time between two checks, and the time between two looks at a port.
pub const CHECK_INTERVAL_DEFAULT: Duration = Duration::from_secs(2);
/// Default number of failures in a row.
pub const CHECK_FALL_DEFAULT: u32 = 2;
/// Default number of passes in a row.
pub const CHECK_RISE_DEFAULT: u32 = 1;

/// How long a port may lack its server: as long as the failures in a row of a default check take.
pub const PORT_PATIENCE: Duration = CHECK_INTERVAL_DEFAULT.saturating_mul(CHECK_FALL_DEFAULT - 1);
/// Time between two looks at a server that is expected to start. It is what `endpoint enable` adds to that start.
const STARTING_INTERVAL: Duration = Duration::from_millis(250);
/// After this time, a server that has not started gets the usual interval.
const STARTING_MAX: Duration = Duration::from_secs(60);
/// Shortest time between two writes that change only the reason, as all nodes get each write.
const REASON_INTERVAL: Duration = Duration::from_secs(60);

/// What tells whether an endpoint is healthy. A program may also report that, whatever the source is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// Only such reports.
    None,
    /// Whether a server listens on its TCP ports. An entry of the services directory may turn that off, which no label tells.
    Port,
    /// A check that the daemon runs.
    Url,
    /// A check that `gossipctl endpoint add` runs.
    Command,
}

impl Source {
    /// The source of an endpoint with these labels.
    pub fn of(labels: &Labels) -> Self {
        if labels.contains_key(CHECK_LABEL) {
            Self::Url
        } else if Registered::of(labels) == Some(Registered::CheckCommand) {
            Self::Command
        } else if labels.contains_key(FILE_LABEL) || labels.get(WATCH_LABEL).is_some_and(|value| value == WATCH_PORT) {
            Self::Port
        } else {
            Self::None
        }
    }

    const fn is_check(self) -> bool {
        matches!(self, Self::Url | Self::Command)
    }
}

/// How often a check runs, and how many results in a row count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rhythm {
    /// `None`: the default, and a starting server is checked more often.
    pub interval: Option<Duration>,
    /// Failures in a row that make the endpoint unhealthy.
    pub fall: u32,
    /// Passes in a row that enable it again.
    pub rise: u32,
}

impl Default for Rhythm {
    fn default() -> Self {
        Self { interval: None, fall: CHECK_FALL_DEFAULT, rise: CHECK_RISE_DEFAULT }
    }
}

/// What an endpoint stores of its health, and all nodes see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// Its state.
    pub state: EndpointState,
    /// Why it is unhealthy. `None`: no check has failed yet, or the table of its node has no room for the reason.
    pub failure: Option<Failure>,
}

impl Health {
    /// It takes traffic.
    pub const ENABLED: Self = Self { state: EndpointState::Enabled, failure: None };
    /// It waits for a result.
    pub const UNCHECKED: Self = Self { state: EndpointState::Unhealthy, failure: None };

    const fn failed(failure: Failure) -> Self {
        Self { state: EndpointState::Unhealthy, failure: Some(failure) }
    }

    /// The health of an endpoint.
    pub fn of(endpoint: &Endpoint) -> Self {
        Self { state: endpoint.state, failure: Failure::of(&endpoint.labels) }
    }

    /// Gives an endpoint this health.
    pub fn store_in(&self, endpoint: &mut Endpoint) {
        endpoint.state = self.state;
        Failure::set(&mut endpoint.labels, self.failure.as_ref());
    }

    /// This health after some events at one moment, such as a write and a look at the port.
    #[must_use]
    pub fn after(self, source: Source, events: impl IntoIterator<Item = Event>) -> Self {
        let first = State::new(self, Rhythm::default());
        events.into_iter().fold(first, |state, event| next(source, &state, event, Duration::ZERO).state).health
    }

    fn is_silent(&self) -> bool {
        self.state == EndpointState::Unhealthy && self.failure.as_ref().is_some_and(|it| it.silence.is_some())
    }
}

/// A watched port on which a server has listened, and none does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SilentPort {
    /// Its number.
    pub port: u16,
    /// A server listens on it, but not at an address of the endpoint.
    pub is_elsewhere: bool,
}

impl SilentPort {
    fn failure(self, silence: Silence) -> Failure {
        let yet = if silence == Silence::Starting { " yet" } else { "" };
        let place = if self.is_elsewhere { " at the address of the endpoint" } else { "" };
        let reason = format!("no server listens{yet} on port {}{place} (--check none turns this watch off)", self.port);
        Failure { reason, silence: Some(silence) }
    }
}

/// What happens to an endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// It is written, and its earlier health says nothing about it.
    Registered,
    /// It gets a new or another check, and keeps its addresses, ports and tags.
    Changed,
    /// It is written again with the same check.
    Repeated,
    /// An operator or a program enables it.
    Enabled,
    /// Its node is no longer drained. The server may have been restarted a moment ago.
    Undrained,
    /// The daemon starts after a boot of the machine.
    Booted,
    /// The daemon starts again, and the servers have kept running.
    Restarted,
    /// Its check has passed, or why it has failed.
    Checked(Result<(), String>),
    /// A look at its ports. `None`: each has its server, or is not watched.
    Looked(Option<SilentPort>),
    /// A program says that it is healthy, or why it is not.
    Reported(Result<(), String>),
}

impl Event {
    /// What a write of `new` is, if it replaces `old`.
    pub fn of_write(old: Option<&Endpoint>, new: &Endpoint) -> Self {
        let source = Source::of(&new.labels);
        let Some(old) = old.filter(|_| source.is_check()) else { return Self::Registered };
        let is_same_server = old.service == new.service
            && old.addresses == new.addresses
            && old.ports == new.ports
            && tags(&old.labels).eq(tags(&new.labels));
        if source == Source::Url && check(old).eq(check(new)) {
            Self::Repeated
        } else if is_same_server {
            Self::Changed
        } else {
            Self::Registered
        }
    }
}

/// The labels that define the check of an endpoint.
fn check(endpoint: &Endpoint) -> impl Iterator<Item = (&String, &String)> {
    endpoint.labels.iter().filter(|(key, _)| key.starts_with(CHECK_LABEL) && !Failure::is_label(key))
}

/// The health of an endpoint, with what only its probe remembers. Times count from any fixed moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// A probe may replace it with what the endpoint has now.
    pub health: Health,
    rhythm: Rhythm,
    /// Results in a row.
    passes: u32,
    failures: u32,
    has_passed: bool,
    /// The health is from before a change, so one failure is enough. A silent port then gets this word.
    doubt: Option<Silence>,
    /// Until then the server is expected to start. A pass ends that.
    starting_until: Duration,
    /// Until then an endpoint that is unhealthy, or has no pass yet, is checked at least as often as by default.
    awaited_until: Duration,
    /// Since when the reason in `health` is the stored one.
    reason_since: Option<Duration>,
    silent_since: Option<Duration>,
    /// A look has taken the endpoint out. A full table has no room for the label that tells so.
    is_taken_out: bool,
}

impl State {
    /// Before the first result. One pass is enough then.
    pub const fn new(health: Health, rhythm: Rhythm) -> Self {
        Self {
            health,
            rhythm,
            passes: rhythm.rise.saturating_sub(1),
            failures: 0,
            has_passed: false,
            doubt: None,
            starting_until: Duration::ZERO,
            awaited_until: Duration::ZERO,
            reason_since: None,
            silent_since: None,
            is_taken_out: false,
        }
    }

    /// Whether the endpoint is usable only until its next result.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.is_some() && self.health.state == EndpointState::Enabled
    }
}

/// The outcome of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The next state.
    pub state: State,
    /// A result has decided the health, so the probe stores it. A check repeats its verdict, which corrects the reports of programs.
    pub has_verdict: bool,
    /// The time until the probe should look again, at most.
    pub look_in: Duration,
}

/// The state of an endpoint after an event.
pub fn next(source: Source, state: &State, event: Event, now: Duration) -> Step {
    let mut state = state.clone();
    let is_due = !matches!(event, Event::Repeated | Event::Checked(_) | Event::Looked(_) | Event::Reported(_));
    let mut has_verdict = false;
    match event {
        Event::Registered => state.register(source, now),
        Event::Changed => state.change(source, now),
        Event::Repeated => state.repeat(now),
        Event::Enabled => state.enable(source, now),
        // No other event undoes the decision of an operator.
        _ if state.health.state == EndpointState::Disabled => {}
        Event::Undrained => state.doubt = Some(Silence::Starting),
        Event::Booted => state.boot(source, now),
        Event::Restarted => state.restart(source, now),
        Event::Checked(result) => has_verdict = state.count(result, now),
        Event::Looked(_) if source.is_check() => {}
        Event::Looked(silent) => has_verdict = state.look(silent, now),
        Event::Reported(result) => {
            state.report(result);
            has_verdict = true;
        }
    }
    let look_in = if is_due { Duration::ZERO } else { state.pause(source, now) };
    Step { state, has_verdict, look_in }
}

impl State {
    fn register(&mut self, source: Source, now: Duration) {
        self.health = if source.is_check() { Health::UNCHECKED } else { Health::ENABLED };
        self.expect_start(now);
    }

    /// A playbook may give all machines a check in the same second, so a server that serves stays in use until the first result.
    fn change(&mut self, source: Source, now: Duration) {
        if self.health.state == EndpointState::Enabled {
            self.health = Health::ENABLED;
            self.expect_start(now);
        } else {
            self.register(source, now);
        }
    }

    fn repeat(&mut self, now: Duration) {
        if self.health.state != EndpointState::Enabled {
            self.health.state = EndpointState::Unhealthy;
            self.awaited_until = now + STARTING_MAX;
        }
    }

    fn enable(&mut self, source: Source, now: Duration) {
        match source {
            Source::Url | Source::Command if self.health.state == EndpointState::Enabled => return,
            Source::Url => self.health.state = EndpointState::Unhealthy,
            // The missing reason tells `gossipctl` that its check is awaited.
            Source::Command => self.health = Health::UNCHECKED,
            Source::Port => self.health = Health::ENABLED,
            Source::None => self.health.state = EndpointState::Enabled,
        }
        self.expect_start(now);
    }

    fn boot(&mut self, source: Source, now: Duration) {
        if source.is_check() {
            self.health.state = EndpointState::Unhealthy;
        }
        self.expect_start(now);
    }

    fn restart(&mut self, source: Source, now: Duration) {
        if self.health.state == EndpointState::Unhealthy {
            self.expect_start(now);
        } else if source == Source::Port {
            self.doubt = Some(Silence::Lost);
        } else {
            // The last process may have ended before the first result of a new check.
            self.awaited_until = now + STARTING_MAX;
        }
    }

    fn expect_start(&mut self, now: Duration) {
        self.starting_until = now + STARTING_MAX;
        self.awaited_until = now + STARTING_MAX;
        self.doubt = Some(Silence::Starting);
    }

    /// Adds the result of a check. Returns whether it is a verdict.
    fn count(&mut self, result: Result<(), String>, now: Duration) -> bool {
        let is_first = self.is_in_doubt();
        self.doubt = None;
        let Err(reason) = result else {
            self.passes = self.passes.saturating_add(1);
            self.failures = 0;
            self.has_passed = true;
            self.starting_until = Duration::ZERO;
            if self.passes < self.rhythm.rise {
                return false;
            }
            self.health = Health::ENABLED;
            self.reason_since = None;
            return true;
        };

        self.passes = 0;
        self.failures = self.failures.saturating_add(1);
        if self.failures < self.rhythm.fall && !is_first {
            return false;
        }
        let is_recent = self.reason_since.is_some_and(|since| now < since + REASON_INTERVAL);
        if !is_recent || self.health.failure.is_none() {
            self.health.failure = Some(Failure::reported(reason));
            self.reason_since = Some(now);
        }
        self.health.state = EndpointState::Unhealthy;
        true
    }

    /// Takes a look at the ports. It enables only an endpoint that a look has taken out. Returns whether the health changes.
    fn look(&mut self, silent: Option<SilentPort>, now: Duration) -> bool {
        let doubt = self.doubt.take();
        self.is_taken_out &= self.health == Health::UNCHECKED || self.health.is_silent();
        let Some(silent) = silent else {
            self.silent_since = None;
            let is_back = std::mem::take(&mut self.is_taken_out) || self.health.is_silent();
            if is_back {
                self.health = Health::ENABLED;
            }
            return is_back;
        };

        let since = *self.silent_since.get_or_insert(now);
        let silence = doubt.or((now >= since + PORT_PATIENCE).then_some(Silence::Lost));
        let Some(silence) = silence.filter(|_| self.health.state == EndpointState::Enabled) else { return false };
        self.health = Health::failed(silent.failure(silence));
        self.is_taken_out = true;
        true
    }

    /// A program may report each result, and each time another reason, so the first one stays.
    fn report(&mut self, result: Result<(), String>) {
        let is_explained = self.health.state == EndpointState::Unhealthy && self.health.failure.is_some();
        match result {
            Ok(()) => self.health = Health::ENABLED,
            Err(_) if is_explained && !self.health.is_silent() => {}
            Err(reason) => self.health = Health::failed(Failure::reported(reason)),
        }
    }

    fn pause(&self, source: Source, now: Duration) -> Duration {
        let is_starting = if source.is_check() {
            self.rhythm.interval.is_none() && now < self.starting_until
        } else {
            self.silent_since.is_some_and(|since| now < since + STARTING_MAX)
        };
        let interval = self.rhythm.interval.unwrap_or(CHECK_INTERVAL_DEFAULT);
        if is_starting {
            STARTING_INTERVAL
        } else if (self.health.state == EndpointState::Unhealthy || !self.has_passed) && now < self.awaited_until {
            interval.min(CHECK_INTERVAL_DEFAULT)
        } else {
            interval
        }
    }
}

#[cfg(test)]
mod tests;
