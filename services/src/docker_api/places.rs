//! How many connections one socket of the Docker API takes. Its clients must use up neither the open files of the agent, nor the room of
//! other clients.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::http::Request;
use super::refusal::{Refusal, refuse};

/// Streams of a socket, at most. As many connections stay open between requests.
const STREAMS_MAX: usize = 4_096;
/// Open files that stay for the agent's own work.
const OWN_FILES: u64 = 256;
/// A socket has streams, idle connections, and room for as many short requests.
const KINDS: usize = 3;
/// Three sockets, each with these kinds, and each connection with a second connection to the engine.
const FILES_PER_STREAM: u64 = 3 * KINDS as u64 * 2;

/// Whether the answer lasts until the client or a container ends it.
fn is_stream(request: &Request) -> bool {
    match Vec::from_iter(request.path.trim_matches('/').split('/'))[..] {
        ["events" | "session" | "grpc"] | ["exec", _, "start"] | ["containers", _, "attach" | "wait", ..] => true,
        ["containers" | "services" | "tasks", _, "logs"] => request.is_set("follow"),
        ["containers", _, "stats"] => request.parameter("stream").is_none() || request.is_set("stream"),
        _ => false,
    }
}

#[derive(Debug)]
pub(super) struct Places {
    streams_max: usize,
    connections: Arc<Semaphore>,
    kept: Semaphore,
    streams: Semaphore,
}

impl Places {
    /// `open_files`: the limit of the agent.
    pub(super) fn for_files(open_files: u64) -> Self {
        let share = open_files.saturating_sub(OWN_FILES) / FILES_PER_STREAM;
        Self::new(usize::try_from(share).unwrap_or(STREAMS_MAX).clamp(1, STREAMS_MAX))
    }

    pub(super) fn new(streams_max: usize) -> Self {
        let [kept, streams] = [streams_max; 2].map(Semaphore::new);
        Self { streams_max, connections: Arc::new(Semaphore::new(KINDS * streams_max)), kept, streams }
    }

    /// Waits for room. Further connections wait in the kernel meanwhile.
    pub(super) async fn connection(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.connections).acquire_owned().await.ok()
    }

    /// The right of a connection to stay open without a request.
    pub(super) fn keep(&self) -> Option<SemaphorePermit<'_>> {
        self.kept.try_acquire().ok()
    }

    /// The place of a request that is a stream.
    pub(super) fn stream(&self, request: &Request) -> Result<Option<SemaphorePermit<'_>>, Refusal> {
        let place = is_stream(request).then(|| self.streams.try_acquire()).transpose();
        place.map_err(|_| {
            let count = self.streams_max;
            refuse(
                503,
                format!(
                    "this socket has its limit of {count} open streams: end some, such as those of a log collector"
                ),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_takes_4096_streams_under_systemd_and_fewer_with_a_low_hard_limit() {
        let streams = [524_288, u64::MAX, 1_024, 0].map(|open_files| Places::for_files(open_files).streams_max);
        assert_eq!(streams, [4_096, 4_096, 42, 1]);
    }
}
