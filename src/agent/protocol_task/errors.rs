//! Why the protocol task did not do what another task asked it for.

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::driver::{Refusal, StoreError};
use gossipd_core::node::endpoints::store::WriteError;
use gossipd_core::node::{SpecChangeError, Superseded, WAITS_MAX};

/// The protocol task has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the protocol task has stopped")]
pub struct Stopped;

impl From<Stopped> for Problem {
    fn from(error: Stopped) -> Self {
        Problem::internal(error)
    }
}

/// Endpoints or attachments were not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteRefused {
    /// The write breaks a limit.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The write was not stored.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The protocol task has ended.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<Refusal> for WriteRefused {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Write(error) => error.into(),
            Refusal::Store(error) => error.into(),
        }
    }
}

impl From<WriteRefused> for Problem {
    fn from(error: WriteRefused) -> Self {
        let detail = error.to_string();
        let kind = match error {
            WriteRefused::Write(WriteError::Record(_)) => ProblemKind::BadRequest,
            WriteRefused::Write(WriteError::NotAttached(_) | WriteError::NoEndpoint(_)) => ProblemKind::NotFound,
            WriteRefused::Write(_) | WriteRefused::Store(StoreError::Busy) => ProblemKind::Conflict,
            WriteRefused::Store(StoreError::Disk(_)) | WriteRefused::Stopped(_) => ProblemKind::Internal,
        };
        kind.problem(detail)
    }
}

/// Spec entries were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpecError {
    /// The protocol core refused the change.
    #[error(transparent)]
    Refused(#[from] SpecChangeError),
    /// The new entries were not stored.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another spec entry for the same key wins.
    #[error(transparent)]
    Superseded(#[from] Superseded),
    /// The protocol task has ended.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<SpecError> for Problem {
    fn from(error: SpecError) -> Self {
        use SpecChangeError as Refused;
        let detail = error.to_string();
        let kind = match error {
            SpecError::Refused(Refused::NotManager | Refused::NotAdmitted | Refused::WorkerMayOnlyPause) => {
                ProblemKind::NotManager
            }
            SpecError::Refused(Refused::Invalid(_)) => ProblemKind::BadRequest,
            SpecError::Refused(Refused::Unknown(_) | Refused::Removed(_)) => ProblemKind::NotFound,
            SpecError::Refused(
                Refused::LastManager(_) | Refused::Labels(_) | Refused::Blocked(_) | Refused::Full | Refused::Muted,
            )
            | SpecError::Superseded(_)
            | SpecError::Store(StoreError::Busy) => ProblemKind::Conflict,
            SpecError::Store(StoreError::Disk(_)) | SpecError::Stopped(_) => ProblemKind::Internal,
        };
        kind.problem(detail)
    }
}

/// Members cannot be asked for acknowledgements.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AckError {
    /// The protocol task has ended.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// Too many requests wait already.
    #[error("{WAITS_MAX} requests wait for confirmations already, which is the limit; try again in a moment")]
    Busy,
}

impl From<AckError> for Problem {
    fn from(error: AckError) -> Self {
        match error {
            AckError::Stopped(stopped) => stopped.into(),
            AckError::Busy => ProblemKind::Busy.problem(error.to_string()),
        }
    }
}
