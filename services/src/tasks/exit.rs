//! How the container of a task has ended. Its exit code is a result of its work only if nothing else has ended it: nginx ends with 0 after its
//! stop signal, and Docker 20.10 gives a container the code 0 after a power cut.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, bail};
use gossipd_core::reserved::CONFIGS_LABEL;
use tokio::time::timeout;

use crate::engine::api::Engine;
use crate::engine::containers::{Container, Health};
use crate::host::clock::now_unix_ms;
use crate::model::fields::COPY;
use crate::model::mutants::Mutant;
use crate::model::record::TaskRecord;
use crate::model::task::State;

/// How long the engine may take to say how a container has ended.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The value of [`CONFIGS_LABEL`] for a container.
pub(super) const MOUNTED: &str = "mounted";
/// Exit codes above this one tell of a signal.
const OWN_CODE_MAX: i64 = 128;

/// What the error of a task is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// Its program has exited with another code than 0.
    Crashed,
    /// Its health check has failed.
    Unhealthy,
    /// Anything else. The error may quote the engine.
    Other,
}

/// How a task has ended.
#[derive(Debug)]
pub(crate) struct Exit {
    /// [`State::Running`]: it has not.
    pub(crate) state: State,
    pub(crate) error: Option<String>,
    pub(crate) kind: ErrorKind,
    pub(crate) code: Option<i64>,
    /// When it has ended, in milliseconds since the Unix epoch. A busy or restarted agent learns of that much later. None: it is unknown.
    pub(crate) at_ms: Option<u64>,
}

impl Exit {
    /// An end of which the engine has told nothing.
    pub(crate) const fn untold(state: State, error: Option<String>) -> Self {
        Self { state, error, kind: ErrorKind::Other, code: None, at_ms: None }
    }
}

/// How a container has ended, as the engine describes it.
pub(super) fn exit_of(container: &Container) -> Exit {
    let (code, error) = (container.state.exit_code, Some(&container.state.error).filter(|text| !text.is_empty()));
    let (state, error, kind) = match (code, error) {
        (Some(0), None) => (State::Complete, None, ErrorKind::Other),
        (_, Some(error)) => (State::Failed, Some(error.clone()), ErrorKind::Other),
        (code, None) => {
            let advice = advice(container).unwrap_or_default();
            // These are Docker's words.
            let error = format!("task: non-zero exit ({}){advice}", code.unwrap_or(-1));
            (State::Failed, Some(error), ErrorKind::Crashed)
        }
    };
    let ended = humantime::parse_rfc3339(&container.state.finished_at).ok();
    let at_ms = ended.and_then(|at| u64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok());
    Exit { state, error, kind, code, at_ms }
}

/// What follows the exit code of a program that may have tried to replace a mounted config, as `sed -i` does.
fn advice(container: &Container) -> Option<String> {
    let labels = &container.config.labels;
    if labels.get(CONFIGS_LABEL)? != MOUNTED || container.state.exit_code? > OWN_CODE_MAX {
        return None;
    }
    let service = labels.get("com.docker.swarm.service.name")?;
    Some(format!(
        "; if it replaces a config in its volume, run 'docker service update --force --label-add {CONFIGS_LABEL}={COPY} {service}'"
    ))
}

pub(super) fn unhealthy() -> Exit {
    let error = Some("task: unhealthy container".to_owned());
    Exit { kind: ErrorKind::Unhealthy, at_ms: Some(now_unix_ms()), ..Exit::untold(State::Failed, error) }
}

/// What tells how the container of a task has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Witness<'a> {
    pub(super) engine: &'a dyn Engine,
    pub(super) name: &'a str,
    pub(super) record: &'a TaskRecord,
    /// The engine did not answer before, so the container may have ended with it, or with the machine.
    pub(super) was_away: bool,
}

impl Witness<'_> {
    /// Whether a container has ended by itself. The events of the engine tell only the recent past.
    pub(super) async fn has_ended_alone(self) -> Result<bool> {
        let is_same_engine = self.record.engine.and_then(|before| Some(before == self.engine.process()?));
        let is_certain = is_same_engine.unwrap_or(!self.was_away) || Mutant::TrustsUnseenEnd.is_active();
        Ok(!self.record.is_stopping && (is_certain || self.engine.has_seen_end(self.name).await?))
    }

    /// The end of a container that does not run.
    pub(super) async fn exit(self, container: &Container) -> Result<Exit> {
        let exit = exit_of(container);
        Ok(if self.has_ended_alone().await? { exit } else { Exit { state: State::Shutdown, error: None, ..exit } })
    }

    /// Asks the engine.
    pub(super) async fn read_exit(self) -> Result<Exit> {
        let asked = timeout(EXIT_TIMEOUT, async {
            let container = self.engine.inspect(self.name).await?;
            match (container.state.running, container.state.health.status) {
                (false, _) => self.exit(&container).await,
                // The next comparison stops it.
                (true, Health::Unhealthy) => Ok(unhealthy()),
                // A user has restarted the container.
                (true, _) => Ok(Exit::untold(State::Running, None)),
            }
        });
        asked.await.unwrap_or_else(|_| bail!("the Docker Engine does not say how"))
    }
}
