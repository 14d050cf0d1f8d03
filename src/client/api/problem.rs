//! Error responses of the API: problem details (RFC 9457).

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;

/// Media type of [`Problem`].
pub const PROBLEM_JSON: &str = "application/problem+json";

/// Longest message that is not shortened, in bytes.
const MESSAGE_BYTES_MAX: usize = 2_000;
/// Bytes of a longer message that are kept at its start and at its end.
const MESSAGE_END_BYTES: usize = 300;

/// Cuts the middle out of a long message. Messages quote the bad value, which may have megabytes. The error comes
/// before the value and the way out after it, so both are kept.
pub fn shorten(message: String) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message;
    }
    let is_boundary = |at: &usize| message.is_char_boundary(*at);
    let head = (0..=MESSAGE_END_BYTES).rev().find(is_boundary).unwrap_or(0);
    let tail = (message.len() - MESSAGE_END_BYTES..=message.len()).find(is_boundary).unwrap_or(message.len());
    let (first, last) = (message.get(..head).unwrap_or_default(), message.get(tail..).unwrap_or_default());
    format!("{first} [… {} bytes left out …] {last}", tail - head)
}

/// Error response (RFC 9457). Unless `detail` says otherwise, the request has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Problem {
    /// Type of the problem, `urn:gossipd:problem:CODE`.
    #[serde(rename = "type")]
    #[cfg_attr(feature = "schema", schema(value_type = schema::ProblemType))]
    pub kind: String,
    /// HTTP status code.
    pub status: u16,
    /// Short description of the type.
    pub title: String,
    /// What is wrong, with the bad value, and how to fix it.
    pub detail: String,
    /// Possible matches: nodes that match an ambiguous name, or existing paths.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub candidates: Vec<String>,
    /// A finer cause than the type. Only some problems of `init`, `join`, `leave` and `unlock`, and those of a locked manager, have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ProblemCause>,
}

/// The cause of a [`Problem`], for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ProblemCause {
    /// The request has no join token.
    TokenMissing,
    /// The text is no join token.
    TokenMalformed,
    /// The cluster never issued the join token, or it was rotated or revoked.
    TokenUnknown,
    /// A remote has another CA than the join token.
    OtherCluster,
    /// Another process uses the address to listen on.
    AddressInUse,
    /// The address to advertise is the unspecified one, such as `0.0.0.0`.
    AddressUnspecified,
    /// This manager is locked.
    Locked,
    /// This node is not locked.
    NotLocked,
    /// The text is no unlock key, or not that of this manager.
    WrongKey,
    /// A cause of a newer daemon.
    #[serde(other)]
    Other,
}

/// Types of [`Problem`], each with a code, an HTTP status and a title.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The request is not valid.
    BadRequest,
    /// The caller lacks the permission.
    Forbidden,
    /// The referenced object does not exist.
    NotFound,
    /// A name matches several nodes.
    Ambiguous,
    /// This node is not in a cluster.
    NotInCluster,
    /// This node is already in a cluster.
    AlreadyInCluster,
    /// The request needs a manager, and this node is a worker.
    NotManager,
    /// The current state does not allow the request.
    Conflict,
    /// The cluster refused the request, for example because of an invalid join token.
    Refused,
    /// No member of the cluster could be reached.
    Unreachable,
    /// The requested part of the change history is no longer stored. The client must start from a snapshot.
    Gone,
    /// Too many requests at once. The client may try again.
    Busy,
    /// Internal error of the daemon.
    Internal,
}

impl ProblemKind {
    /// All types.
    pub const ALL: [Self; 13] = [
        Self::BadRequest,
        Self::Forbidden,
        Self::NotFound,
        Self::Ambiguous,
        Self::NotInCluster,
        Self::AlreadyInCluster,
        Self::NotManager,
        Self::Conflict,
        Self::Refused,
        Self::Unreachable,
        Self::Gone,
        Self::Busy,
        Self::Internal,
    ];

    const fn row(self) -> (&'static str, u16, &'static str) {
        match self {
            Self::BadRequest => ("bad-request", 400, "bad request"),
            Self::Forbidden => ("forbidden", 403, "not permitted"),
            Self::NotFound => ("not-found", 404, "not found"),
            Self::Ambiguous => ("ambiguous", 409, "ambiguous name"),
            Self::NotInCluster => ("not-in-cluster", 409, "not in a cluster"),
            Self::AlreadyInCluster => ("already-in-cluster", 409, "already in a cluster"),
            Self::NotManager => ("not-manager", 409, "not a manager"),
            Self::Conflict => ("conflict", 409, "not possible now"),
            Self::Refused => ("refused", 422, "refused by the cluster"),
            Self::Unreachable => ("unreachable", 502, "no member reached"),
            Self::Gone => ("gone", 410, "history not there"),
            Self::Busy => ("busy", 503, "too busy"),
            Self::Internal => ("internal", 500, "internal error"),
        }
    }

    /// Code: the last part of [`Problem::kind`].
    pub const fn code(self) -> &'static str {
        self.row().0
    }

    /// HTTP status code.
    pub const fn status(self) -> u16 {
        self.row().1
    }

    /// Creates a problem of this type.
    pub fn problem(self, detail: impl Into<String>) -> Problem {
        let (code, status, title) = self.row();
        Problem {
            kind: format!("urn:gossipd:problem:{code}"),
            status,
            title: title.to_owned(),
            detail: shorten(detail.into()),
            candidates: Vec::new(),
            cause: None,
        }
    }
}

impl Problem {
    /// An internal error of the daemon.
    pub fn internal(error: impl std::fmt::Display) -> Self {
        ProblemKind::Internal.problem(error.to_string())
    }

    /// Type of the problem. `None` for a type that this version does not know.
    pub fn known_kind(&self) -> Option<ProblemKind> {
        let code = self.kind.strip_prefix("urn:gossipd:problem:")?;
        ProblemKind::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// Sets the cause.
    #[must_use]
    pub fn with_cause(self, cause: impl Into<Option<ProblemCause>>) -> Self {
        Self { cause: cause.into(), ..self }
    }

    /// Sets the possible matches.
    #[must_use]
    pub fn with_candidates(self, candidates: Vec<String>) -> Self {
        Self { candidates, ..self }
    }
}

#[cfg(feature = "server")]
impl axum_core::response::IntoResponse for Problem {
    fn into_response(self) -> axum_core::response::Response {
        let status = http::StatusCode::from_u16(self.status).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).unwrap_or_default();
        (status, [(http::header::CONTENT_TYPE, PROBLEM_JSON)], body).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_value_is_cut_and_the_rest_of_the_message_stays() {
        let detail = |value: &str| ProblemKind::NotFound.problem(format!("there is no {value:?}; see the list")).detail;
        assert_eq!(detail("x"), "there is no \"x\"; see the list");
        for value in ["x", "é", "日", "🦀"].map(|character| character.repeat(1_000_000)) {
            let detail = detail(&value);
            assert!(detail.len() < 700, "{} bytes", detail.len());
            assert!(detail.starts_with("there is no \"") && detail.ends_with("\"; see the list"), "{detail}");
            assert!(detail.contains("bytes left out"), "{detail}");
        }
    }
}
