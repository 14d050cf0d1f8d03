//! The HTTP server of `gossipctl ui` and `gossipctl consul`.

use std::collections::BTreeMap;
use std::error::Error;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};

/// Time limit for the first byte of a connection.
pub const FIRST_BYTE_DEADLINE: Duration = Duration::from_secs(10);
/// Pause until the next try, while there is no room or no descriptor for a connection.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a connection that has to make room may take to send the rest of its answer.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// The connections without a request, by their numbers. Each has the time of its last answer, and the signal that ends it.
#[derive(Debug, Default)]
struct Idle(Mutex<BTreeMap<u64, (Instant, Arc<Notify>)>>);

impl Idle {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Instant, Arc<Notify>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end_oldest(&self) {
        let mut idle = self.lock();
        let oldest = idle.iter().min_by_key(|(_, (since, _))| *since).map(|(number, _)| *number);
        if let Some((_, end)) = oldest.and_then(|number| idle.remove(&number)) {
            end.notify_one();
        }
    }
}

/// Serves for ever. Connections beyond the limit wait in the kernel. A connection is closed if the header of its next request
/// takes longer than `idle_max`. With [`Duration::MAX`], it is closed only if a new connection needs its place.
pub async fn serve<B, F>(
    listener: &TcpListener,
    connections_max: usize,
    idle_max: Duration,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
{
    let (slots, idle) = (Arc::new(Semaphore::new(connections_max)), Arc::new(Idle::default()));
    let idle_max = Some(idle_max).filter(|limit| *limit != Duration::MAX);
    let make_room = || idle_max.is_none().then(|| idle.end_oldest());
    for number in 0..=u64::MAX {
        let Ok((stream, _)) = listener.accept().await else {
            // No descriptors are left.
            make_room();
            sleep(PAUSE).await;
            continue;
        };
        let slot = loop {
            if slots.available_permits() == 0 {
                make_room();
            }
            if let Ok(slot) = timeout(PAUSE, Arc::clone(&slots).acquire_owned()).await {
                break slot;
            }
        };

        let (answer, idle) = (answer.clone(), Arc::clone(&idle));
        tokio::spawn(async move {
            if timeout(FIRST_BYTE_DEADLINE, stream.peek(&mut [0])).await.is_ok() {
                serve_connection(stream, (&idle, number), idle_max, answer).await;
                idle.lock().remove(&number);
            }
            drop(slot);
        });
    }
}

async fn serve_connection<B, F>(
    stream: TcpStream,
    (idle, number): (&Arc<Idle>, u64),
    idle_max: Option<Duration>,
    answer: impl Fn(Request<Incoming>) -> F + Send + 'static,
) where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
{
    let end = Arc::new(Notify::new());
    idle.lock().insert(number, (Instant::now(), Arc::clone(&end)));
    let shared = (Arc::clone(idle), Arc::clone(&end));
    let peer = stream.peer_addr().ok();
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(peer) = peer {
            request.extensions_mut().insert(peer);
        }
        let ((idle, end), response) = (shared.clone(), answer(request));
        idle.lock().remove(&number);
        async move {
            let response = response.await;
            idle.lock().insert(number, (Instant::now(), end));
            Ok::<_, !>(response)
        }
    });

    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_max);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    // An error means that the client has gone.
    tokio::select! {
        biased;
        _ = &mut connection => return,
        () = end.notified() => connection.as_mut().graceful_shutdown(),
    }
    let _ = timeout(CLOSE_WAIT, connection).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn is_answered(client: &mut TcpStream) -> bool {
        let _ = client.write_all(b"GET / HTTP/1.1\r\n\r\n").await;
        client.read(&mut [0; 512]).await.is_ok_and(|length| length > 0)
    }

    #[tokio::test]
    async fn new_connection_takes_the_place_of_the_connection_that_has_been_idle_longest() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(
            async move { serve(&listener, 2, Duration::MAX, |_| async { Response::new(String::new()) }).await },
        );
        let connect = async || TcpStream::connect(address).await.unwrap();

        let (mut first, mut second) = (connect().await, connect().await);
        assert!(is_answered(&mut second).await && is_answered(&mut first).await);
        let mut third = connect().await;
        assert!(is_answered(&mut third).await);
        assert_eq!((is_answered(&mut first).await, is_answered(&mut second).await), (true, false));
    }
}
