//! Why a write is refused.

use gossipd::client::ClientError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The request is wrong.
    Invalid,
    /// The request names an object that does not exist.
    Missing,
    /// Its name is taken.
    Exists,
    /// This version, or an agent of the cluster, cannot do that.
    Unsupported,
    /// The request can succeed later, or on another node.
    Unavailable,
    Failed,
    /// gossipd has refused it, with this status.
    OfDaemon(u16),
}

#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) cause: Cause,
    /// For the user. Programs look for the words of Docker in some messages.
    pub(crate) message: String,
}

impl Cause {
    pub(crate) fn refuse(self, message: impl Into<String>) -> Refused {
        Refused { cause: self, message: message.into() }
    }
}

impl Refused {
    /// The same when the write has been sent.
    pub(super) fn after_write(self) -> Self {
        self.cause.refuse(format!("the change may be stored, so check before you repeat it: {}", self.message))
    }
}

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refused {}

impl From<ClientError> for Refused {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Problem(problem) => Cause::OfDaemon(problem.status).refuse(problem.to_string()),
            // To Docker's users, "the daemon" is the Docker Engine.
            error => Cause::Unavailable.refuse(format!("gossipd does not answer: {error}")),
        }
    }
}

impl From<anyhow::Error> for Refused {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast::<ClientError>() {
            Ok(error) => error.into(),
            Err(error) => Cause::Failed.refuse(format!("{error:#}")),
        }
    }
}
