//! How many connections the sockets of the Docker API take. Their clients must use up neither the open files of the agent, nor the room of
//! other clients.
//!
//! Each connection has one [`Place`]. It begins on a place of its socket. If it stays open or becomes a stream, it moves to the places that
//! all sockets share, and makes room for the next short request.

use std::sync::{Arc, LazyLock};

use gossipd_core::open_files;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::http::Request;
use super::refusal::{Refusal, refuse};

/// Streams of a socket, at most. As many connections stay open between requests, and as many have short requests.
const STREAMS_MAX: usize = 4_096;
/// Open files that stay for the agent's own work.
const OWN_FILES: u64 = 256;
/// A connection may have a second connection to the engine.
const FILES_PER_PLACE: u64 = 2;
/// For clients, for tasks, and the one that only reads.
const SOCKETS: usize = 3;
/// Each socket has one of so many places for itself.
const OWN_PART: usize = 16;

/// Whether the answer lasts until the client or a container ends it.
fn is_stream(request: &Request) -> bool {
    match Vec::from_iter(request.path.trim_matches('/').split('/'))[..] {
        ["events" | "session" | "grpc"] | ["exec", _, "start"] | ["containers", _, "attach" | "wait", ..] => true,
        ["containers" | "services" | "tasks", _, "logs"] => request.is_set("follow"),
        ["containers", _, "stats"] => request.parameter("stream").is_none() || request.is_set("stream"),
        _ => false,
    }
}

/// How the open files of the agent are divided.
#[derive(Debug, Clone)]
struct Budget {
    /// The places of each socket.
    own: usize,
    /// Connections of a socket that stay open, at most.
    kept: usize,
    /// Streams of a socket, at most.
    streams: usize,
    shared: Arc<Semaphore>,
}

impl Budget {
    fn of(open_files: u64) -> Self {
        let all = open_files.saturating_sub(OWN_FILES) / FILES_PER_PLACE;
        let all = usize::try_from(all).unwrap_or(usize::MAX).clamp(OWN_PART, OWN_PART * STREAMS_MAX);
        let own = all / OWN_PART;
        let shared = all - SOCKETS * own;
        Self {
            own,
            // Idle connections take half of the shared places at most.
            kept: (shared / (2 * SOCKETS)).min(STREAMS_MAX),
            // A log collector on one socket leaves room for a shell on another socket.
            streams: (shared - own).min(STREAMS_MAX),
            shared: Arc::new(Semaphore::new(shared)),
        }
    }
}

/// The open files of one connection.
#[derive(Debug)]
pub(super) struct Place(OwnedSemaphorePermit);

/// The places of one socket.
#[derive(Debug)]
pub(super) struct Places {
    streams_max: usize,
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    kept: Semaphore,
    streams: Semaphore,
}

impl Places {
    pub(super) fn of_socket() -> Self {
        /// The limit of open files holds for the whole process.
        static BUDGET: LazyLock<Budget> = LazyLock::new(|| Budget::of(open_files::limit()));
        Self::within(BUDGET.clone())
    }

    /// A socket with so many streams, and so many connections that stay open.
    #[cfg(test)]
    pub(super) fn new(count: usize) -> Self {
        Self::within(Budget { kept: count, streams: count, ..Budget::of(u64::MAX) })
    }

    fn within(Budget { own, kept, streams, shared }: Budget) -> Self {
        Self {
            streams_max: streams,
            own: Arc::new(Semaphore::new(own)),
            shared,
            kept: Semaphore::new(kept),
            streams: Semaphore::new(streams),
        }
    }

    /// Waits for room. Further connections wait in the kernel meanwhile.
    pub(super) async fn connection(&self) -> Option<Place> {
        Arc::clone(&self.own).acquire_owned().await.ok().map(Place)
    }

    /// Moves a connection to a shared place, unless all are taken. Returns whether it has such a place.
    pub(super) fn share(&self, place: &mut Place) -> bool {
        if Arc::ptr_eq(place.0.semaphore(), &self.shared) {
            return true;
        }
        let Ok(shared) = Arc::clone(&self.shared).try_acquire_owned() else { return false };
        *place = Place(shared);
        true
    }

    /// The right of a connection to stay open without a request.
    pub(super) fn keep(&self, place: &mut Place) -> Option<SemaphorePermit<'_>> {
        let right = self.kept.try_acquire().ok()?;
        self.share(place).then_some(right)
    }

    /// The right of a request that is a stream.
    pub(super) fn stream(&self, request: &Request, place: &mut Place) -> Result<Option<SemaphorePermit<'_>>, Refusal> {
        is_stream(request).then(|| self.begin_stream(place)).transpose()
    }

    fn begin_stream(&self, place: &mut Place) -> Result<SemaphorePermit<'_>, Refusal> {
        let refusal = |reason: &str| refuse(503, format!("{reason}: end some, such as those of a log collector"));
        let Ok(right) = self.streams.try_acquire() else {
            return Err(refusal(&format!("this socket has its limit of {} open streams", self.streams_max)));
        };
        if !self.share(place) {
            return Err(refusal("the agent's limit of open files allows no further streams"));
        }
        Ok(right)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Connections that a socket has taken, with their rights.
    type Held<'a> = Vec<(Place, [Option<SemaphorePermit<'a>>; 2])>;

    /// Opens connections as long as `begin` says that they stay.
    fn fill<'a>(
        places: &'a Places,
        begin: impl Fn(&mut Place) -> Option<[Option<SemaphorePermit<'a>>; 2]>,
    ) -> Held<'a> {
        let next = || {
            let mut place = places.connection().now_or_never()??;
            let rights = begin(&mut place)?;
            Some((place, rights))
        };
        std::iter::from_fn(next).collect()
    }

    fn streams(places: &Places) -> Held<'_> {
        fill(places, |place| Some([places.keep(place), Some(places.begin_stream(place).ok()?)]))
    }

    fn idle(places: &Places) -> Held<'_> {
        fill(places, |place| Some([Some(places.keep(place)?), None]))
    }

    fn short(places: &Places) -> Held<'_> {
        fill(places, |_| Some([None, None]))
    }

    #[test]
    fn socket_takes_4096_streams_under_systemd_and_fewer_with_a_low_hard_limit() {
        let count = |open_files| streams(&Places::within(Budget::of(open_files))).len();
        assert_eq!([524_288, u64::MAX, 4_096, 1_024, 0].map(count), [4_096, 4_096, 1_440, 288, 12]);
    }

    #[test]
    fn full_sockets_leave_files_for_the_agent_and_room_for_short_requests() {
        for open_files in [1_024, 4_096, 20_000, 524_288] {
            let budget = Budget::of(open_files);
            let sockets = [(); SOCKETS].map(|()| Places::within(budget.clone()));
            let kinds = [streams, idle, short];
            let [streams, idle, short] = kinds.map(|kind| sockets.each_ref().map(kind));
            assert!(!streams[1].is_empty(), "{open_files}: the first socket has taken all streams");
            assert!(short.iter().all(|held| held.len() == budget.own), "{open_files}");

            let connections: usize = [streams, idle, short].iter().flatten().map(Vec::len).sum();
            assert!(connections as u64 * FILES_PER_PLACE + OWN_FILES <= open_files, "{open_files}: {connections}");
        }
    }

    #[test]
    fn idle_connections_on_all_sockets_leave_500_streams_with_4096_files_and_ended_streams_make_room() {
        let budget = Budget::of(4_096);
        let sockets = [(); SOCKETS].map(|()| Places::within(budget.clone()));
        let idle = sockets.each_ref().map(idle);
        assert_eq!(idle.each_ref().map(Vec::len), [260; SOCKETS]);

        let held = streams(&sockets[0]);
        assert_eq!((held.len(), streams(&sockets[1]).len()), (780, 0));
        drop(held);
        assert_eq!(streams(&sockets[1]).len(), 780);
    }
}
