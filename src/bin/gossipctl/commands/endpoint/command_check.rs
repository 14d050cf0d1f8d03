//! The probe of `endpoint add --check-command`. [`health`] decides what its results mean.

use std::cell::Cell;
use std::process::Stdio;
use std::time::Duration;

use gossipd_core::health::{self, Event, Health, Rhythm, Source, State};
use tokio::time::{Instant, sleep, timeout};

use crate::api::{CHECK_FAILURE_LABEL, EndpointsResponse};
use crate::client::{Client, ClientError, EndpointAction};
use crate::output::warn;
use crate::record::network::{EndpointId, EndpointState};
use crate::shell;

/// Pause between two looks at whether `endpoint enable` waits for a result.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Periodic check by a command.
pub(super) struct CommandCheck {
    pub(super) command: String,
    pub(super) timeout: Duration,
    pub(super) rhythm: Rhythm,
}

/// Tells the daemon the result of a check.
async fn report(client: &Client, id: EndpointId, result: Result<(), String>) -> Result<EndpointsResponse, ClientError> {
    let id = id.to_string();
    let Err(reason) = result else { return client.change_endpoint(&id, None, EndpointAction::Pass, None).await };
    client.fail_endpoint(&id, &reason).await
}

/// Returns when the endpoint has lost the verdict `told`: `endpoint enable` has made it wait for a new result.
async fn awaits_check(client: &Client, id: &Cell<EndpointId>, told: &Health) {
    loop {
        sleep(LOOK_PAUSE).await;
        let Ok(endpoint) = client.endpoint(&id.get().to_string(), None).await else { continue };
        let has_lost_reason = told.failure.is_some() && !endpoint.labels.contains_key(CHECK_FAILURE_LABEL);
        if endpoint.state == EndpointState::Unhealthy && (*told == Health::ENABLED || has_lost_reason) {
            return;
        }
    }
}

impl CommandCheck {
    /// Runs the command for ever, and reports the health. A report that fails is a warning, and is repeated with the next result.
    ///
    /// `first`: the state that the registration has given to the endpoint.
    pub(super) async fn repeat(&self, client: &Client, id: &Cell<EndpointId>, first: EndpointState) {
        let began = Instant::now();
        let next = |state: &State, event| health::next(Source::Command, state, event, began.elapsed());
        let mut state = next(&State::new(Health { state: first, failure: None }, self.rhythm), Event::Changed).state;
        let mut warned = None;
        loop {
            let result = self.run().await;
            let step = next(&state, Event::Checked(result.clone()));
            state = step.state;
            if step.has_verdict {
                let error = report(client, id.get(), result).await.err().map(|error| error.to_string());
                if let Some(error) = error.as_ref().filter(|_| error != warned) {
                    warn(&format!("the result of the check cannot be reported; trying again: {error}"));
                }
                warned = error;
            }

            if timeout(step.look_in, awaits_check(client, id, &state.health)).await.is_ok() {
                state.health = Health::UNCHECKED;
                state = next(&state, Event::Enabled).state;
            }
        }
    }

    /// Runs the command once.
    ///
    /// # Errors
    /// Why the check fails.
    async fn run(&self) -> Result<(), String> {
        match shell::run(&self.command, Stdio::null(), self.timeout).await {
            Ok(Some(status)) if status.success() => Ok(()),
            Ok(Some(status)) => Err(format!("the check command ended with {status}")),
            Ok(None) => Err(format!("no result within {:?}", self.timeout)),
            Err(error) => Err(format!("cannot run sh: {error}")),
        }
    }
}
