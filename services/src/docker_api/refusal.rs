//! What handlers answer: JSON, or an error for the client.

use gossipd::client::ClientError;
use serde_json::Value;

/// An error for the client: it prints the message after "Error response from daemon:".
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(super) status: u16,
    pub(super) message: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

/// What a handler answers.
pub(super) type Reply = Result<Value, Refusal>;

pub(super) fn refuse(status: u16, message: impl Into<String>) -> Refusal {
    Refusal { status, message: message.into() }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Problem(problem) => refuse(problem.status, problem.to_string()),
            // To Docker's users, "the daemon" is the Docker Engine.
            error => refuse(503, format!("gossipd does not answer: {error}")),
        }
    }
}

impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast::<ClientError>() {
            Ok(error) => error.into(),
            Err(error) => refuse(500, format!("{error:#}")),
        }
    }
}
