//! `docker exec`, `cp`, `top`, `stats` and `inspect` for the container of a task on any node.
//!
//! | module | part |
//! |---|---|
//! | [`manager`] | the agent that the client asks: finds the task, and calls its node |
//! | [`names`] | which task a client means |
//! | [`owner`] | the agent of that node: checks the request, and passes it on to its engine |
//!
//! The client's request and input go to the owner as they are. The engine's answer comes back in pieces, each with its length as `u32`. An
//! empty piece is the end: without it, the connection was lost. A silent answer has a [`PING`] from time to time, so that each
//! side notices when the other side is gone.

pub(super) mod manager;
mod names;
pub(super) mod owner;

/// Longest piece of an answer, in bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// The length that stands for no piece.
const PING: u32 = u32::MAX;

/// What a request is about, if it may go to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject<'a> {
    /// The reference to a container, and the last part of the path.
    Container(&'a str, &'a str),
    /// The same for an exec.
    Exec(&'a str, &'a str),
}

impl<'a> Subject<'a> {
    fn of(method: &str, path: &'a str) -> Option<Self> {
        let [kind, reference, verb] = path.trim_matches('/').split('/').collect::<Vec<_>>().try_into().ok()?;
        match (method, kind, verb) {
            ("GET", "containers", "json" | "top" | "stats")
            | ("GET" | "HEAD" | "PUT", "containers", "archive")
            | ("POST", "containers", "exec") => Some(Self::Container(reference, verb)),
            ("POST", "exec", "start" | "resize") | ("GET", "exec", "json") => Some(Self::Exec(reference, verb)),
            _ => None,
        }
    }
}
