//! What handlers answer: JSON, or an error for the client.

use gossipd::client::ClientError;
use serde_json::Value;

use crate::host::http;
use crate::writes::{Cause, Refused};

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

impl From<Refused> for Refusal {
    fn from(Refused { cause, message }: Refused) -> Self {
        let status = match cause {
            Cause::Invalid => 400,
            Cause::Missing => 404,
            Cause::Exists => 409,
            Cause::Failed => 500,
            Cause::Unsupported => 501,
            Cause::Unavailable => 503,
            Cause::OfDaemon(status) => status,
        };
        Self { status, message }
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        Refused::from(error).into()
    }
}

impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        Refused::from(error).into()
    }
}

/// Why a request was not read.
impl From<http::Error> for Refusal {
    fn from(error: http::Error) -> Self {
        let status = match error {
            http::Error::HeadTooLong => 431,
            http::Error::BodyTooLong => 413,
            http::Error::Io(_) | http::Error::Invalid(_) => 400,
        };
        refuse(status, error.to_string())
    }
}
