//! What all handlers share: the caller's rights, extractors for requests, and JSON answers. Every refusal is a
//! [`Problem`].

use std::ffi::CString;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use gossipd_client::api::{CALLER_HEADER, Problem, ProblemKind, WAIT_MAX};
use nix::unistd::{Gid, Uid, User, getgrouplist};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

use crate::agent::config::Settings;
use crate::agent::daemon::Daemon;
use crate::agent::hiding::Sight;
use crate::agent::protocol_task::callers;
use crate::agent::time::parse_duration;

/// Gives a handler the daemon.
pub(super) type App = State<Arc<Daemon>>;
/// A JSON answer or a problem.
pub(super) type Answer<T> = Result<Json<T>, Problem>;

/// Time limit of a request's body. 32 MiB need less than a second on a Unix socket.
const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// Bodies of this size are parsed on another thread: 32 MiB take a third of a second, and the protocol task runs on
/// this one.
const LARGE_BODY_BYTES: usize = 64 * 1024;

/// The process at the other end of the Unix socket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    uid: u32,
    gid: u32,
}

impl Caller {
    /// A caller without known credentials: it may read only.
    pub(super) const UNKNOWN: Self = Self { uid: u32::MAX, gid: u32::MAX };

    pub(super) fn of(stream: &UnixStream) -> Self {
        let credentials = stream.peer_cred();
        credentials.map_or(Self::UNKNOWN, |found| Self { uid: found.uid(), gid: found.gid() })
    }

    /// The caller in the header [`CALLER_HEADER`].
    fn parse(text: &str) -> Option<Self> {
        let (uid, gid) = text.split_once(':')?;
        Some(Self { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
    }

    pub(super) fn may_write(self, settings: &Settings) -> bool {
        let Self { uid, gid } = self;
        let own = nix::unistd::geteuid().as_raw();
        uid == 0 || uid == own || settings.write_uids.contains(&uid) || settings.write_gids.contains(&gid)
    }
}

/// The groups of a user, by this machine's user database. The process at the other end may have other ones, which only an unsafe
/// system call would tell.
fn groups_of(Caller { uid, gid }: Caller) -> Vec<u32> {
    let Ok(Some(user)) = User::from_uid(Uid::from_raw(uid)) else { return Vec::new() };
    let Ok(name) = CString::new(user.name) else { return Vec::new() };
    getgrouplist(&name, Gid::from_raw(gid)).unwrap_or_default().into_iter().map(Gid::as_raw).collect()
}

/// Whether the caller may write, also because of its further groups.
async fn is_writer(caller: Caller, settings: &Settings) -> bool {
    if caller.may_write(settings) {
        return true;
    }
    if settings.write_gids.is_empty() {
        return false;
    }
    // The database may be on another machine.
    let groups = tokio::task::spawn_blocking(move || groups_of(caller)).await.unwrap_or_default();
    groups.iter().any(|gid| settings.write_gids.contains(gid))
}

/// Refuses callers that may only read. A caller that may write can act for another user, and then has no more rights than that one.
pub(super) struct MayWrite;

impl FromRequestParts<Arc<Daemon>> for MayWrite {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, daemon: &Arc<Daemon>) -> Result<Self, Problem> {
        let caller = ConnectInfo::<Caller>::from_request_parts(parts, daemon).await;
        let ConnectInfo(mut caller) = caller.map_err(Problem::internal)?;
        if is_writer(caller, &daemon.settings).await {
            callers::set_user(caller.uid);
            let Some(other) = parts.headers.get(CALLER_HEADER) else { return Ok(Self) };
            caller = other.to_str().ok().and_then(Caller::parse).ok_or_else(|| {
                ProblemKind::BadRequest.problem(format!("header {CALLER_HEADER}: expected UID:GID, such as 1000:1000"))
            })?;
            if is_writer(caller, &daemon.settings).await {
                callers::set_user(caller.uid);
                return Ok(Self);
            }
        }
        let Caller { uid, gid } = caller;
        Err(ProblemKind::Forbidden.problem(format!(
            "uid {uid} (gid {gid}) may read, but not change anything or see keys and join tokens; use root, or add the user to api.write_uids or its group to api.write_gids in the daemon's configuration"
        )))
    }
}

impl FromRequestParts<Arc<Daemon>> for Sight {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, daemon: &Arc<Daemon>) -> Result<Self, Problem> {
        Ok(if MayWrite::from_request_parts(parts, daemon).await.is_ok() { Self::All } else { Self::Public })
    }
}

/// A refusal by axum, with axum's status.
fn rejected(status: StatusCode, text: String) -> Problem {
    Problem { status: status.as_u16(), ..ProblemKind::BadRequest.problem(text) }
}

/// The body of a request: a JSON object. An empty body counts as `{}`.
pub(super) struct Body<T>(pub T);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Arc<Daemon>> for Body<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, daemon: &Arc<Daemon>) -> Result<Self, Problem> {
        let arrived = tokio::time::timeout(BODY_DEADLINE, Bytes::from_request(request, daemon)).await;
        let arrived = arrived.map_err(|_| {
            let after = BODY_DEADLINE.as_secs();
            ProblemKind::BadRequest.problem(format!("the request's body did not arrive within {after} s"))
        })?;
        let bytes = arrived.map_err(|e| match e.status() {
            StatusCode::PAYLOAD_TOO_LARGE => {
                rejected(e.status(), "the request is too large: write it in several requests".to_owned())
            }
            status => rejected(status, e.body_text()),
        })?;
        let is_large = bytes.len() >= LARGE_BODY_BYTES;
        let bad = |error: String| ProblemKind::BadRequest.problem(format!("request body: {error}"));
        let bytes = if bytes.is_empty() { Bytes::from_static(b"{}") } else { bytes };
        // serde would accept an array with the fields in order.
        if !bytes.trim_ascii_start().starts_with(b"{") {
            return Err(bad("expected a JSON object".to_owned()));
        }
        let parse = move || serde_json::from_slice(&bytes).map(Self).map_err(|error| bad(error.to_string()));
        if is_large {
            let parsed = tokio::task::spawn_blocking(parse).await;
            return parsed.map_err(Problem::internal)?;
        }
        parse()
    }
}

/// The query string. Unknown and repeated keys are refused by the types.
pub(super) struct Params<T>(pub T);

impl<T: DeserializeOwned> FromRequestParts<Arc<Daemon>> for Params<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, daemon: &Arc<Daemon>) -> Result<Self, Problem> {
        let query = Query::<T>::from_request_parts(parts, daemon).await;
        query.map(|Query(query)| Self(query)).map_err(|error| {
            let text = error.body_text();
            let text = text.strip_prefix("Failed to deserialize query string: ").unwrap_or(&text);
            ProblemKind::BadRequest.problem(format!("query: {text}"))
        })
    }
}

/// The variable part of a path.
pub(super) struct Reference(pub String);

impl FromRequestParts<Arc<Daemon>> for Reference {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, daemon: &Arc<Daemon>) -> Result<Self, Problem> {
        let path = Path::<String>::from_request_parts(parts, daemon).await;
        path.map(|Path(name)| Self(name)).map_err(|e| rejected(e.status(), e.body_text()))
    }
}

/// A JSON answer that ends with a newline.
pub(super) struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(mut body) => {
                body.push(b'\n');
                ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response()
            }
            Err(error) => Problem::internal(error).into_response(),
        }
    }
}

/// Runs a change to its end even if the client hangs up, so that no change stays half done.
pub(super) async fn uncancelled<T: Send + 'static>(
    change: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Answer<T> {
    let outcome = tokio::spawn(callers::scope(change)).await;
    outcome.map_err(Problem::internal)?.map(Json)
}

/// Parses how long a request waits for acknowledgements.
///
/// # Errors
/// `bad-request` if it is not a duration up to [`WAIT_MAX`].
pub(super) fn parse_wait(text: Option<&str>) -> Result<Option<Duration>, Problem> {
    text.map(|text| parse_duration("wait", text, Duration::ZERO..=WAIT_MAX, "up to 10m, such as 30s")).transpose()
}

/// Parses the comma-separated values of a filter; without the filter there are none.
///
/// # Errors
/// `bad-request` for an invalid or empty value. An empty filter must not select everything.
pub(super) fn parse_list<T: std::str::FromStr<Err: ToString>>(
    key: &str,
    text: Option<&String>,
) -> Result<Vec<T>, Problem> {
    let bad = |reason: String| ProblemKind::BadRequest.problem(format!("filter {key}: {reason}"));
    let parse = |word: &str| match word {
        "" => Err(bad("a value is empty; leave the filter out to have all".to_owned())),
        word => word.parse().map_err(|error: T::Err| bad(error.to_string())),
    };
    text.into_iter().flat_map(|text| text.split(',')).map(parse).collect()
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::Status;

    use super::*;

    #[test]
    fn empty_value_in_a_filter_is_refused() {
        let parse =
            |text: &str| parse_list::<Status>("status", Some(&text.to_owned())).map_err(|problem| problem.detail);
        assert_eq!(parse("ready,down"), Ok(vec![Status::Ready, Status::Down]));
        assert_eq!(parse_list::<Status>("status", None), Ok(Vec::new()));
        for text in ["", ",", "ready,", ",ready"] {
            let expected = "filter status: a value is empty; leave the filter out to have all";
            assert_eq!(parse(text), Err(expected.to_owned()));
        }
    }
}
