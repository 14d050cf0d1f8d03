//! The probes of a simulated daemon. They run the daemon's own [`health::next`], and their results come from the plan.

use std::time::Duration;

use gossipd::node::micros;
use gossipd::record::network::Endpoint;
use gossipd_core::health::{self, Event, Health, Rhythm, SilentPort, Source, State};

/// A server has listened on each watched port.
pub(super) const SILENT: SilentPort = SilentPort { port: 80, is_elsewhere: false };

/// The probe of one endpoint, in one process of its daemon.
#[derive(Debug)]
pub(super) struct Probe {
    source: Source,
    state: State,
    /// When it wants its next result.
    pub(super) due_us: u64,
}

impl Probe {
    pub(super) fn new(endpoint: &Endpoint, rhythm: Rhythm, first: Event, now_us: u64) -> Self {
        let source = Source::of(&endpoint.labels);
        let stored = State::new(Health::of(endpoint), rhythm);
        Self {
            source,
            state: health::next(source, &stored, first, Duration::from_micros(now_us)).state,
            due_us: now_us,
        }
    }

    /// Takes whether the server runs. Returns the verdict, if there is one. `stored`: the health that the endpoint has now.
    pub(super) fn look(&mut self, stored: Health, runs: bool, now_us: u64) -> Option<&Health> {
        let event = if self.source == Source::Port {
            self.state.health = stored;
            Event::Looked((!runs).then_some(SILENT))
        } else {
            Event::Checked(if runs { Ok(()) } else { Err("refused".to_owned()) })
        };
        let step = health::next(self.source, &self.state, event, Duration::from_micros(now_us));
        self.state = step.state;
        self.due_us = now_us + micros(step.look_in);
        step.has_verdict.then_some(&self.state.health)
    }
}
