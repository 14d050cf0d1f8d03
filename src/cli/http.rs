//! The HTTP server of `gossipctl ui` and `gossipctl consul`.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Time limit for the first byte of a connection.
pub const FIRST_BYTE_DEADLINE: Duration = Duration::from_secs(10);

/// Serves for ever. Connections beyond the limit wait in the kernel. A connection is closed if the header of its next request
/// takes longer than `idle_max`.
pub async fn serve<B, F>(
    listener: &TcpListener,
    connections_max: usize,
    idle_max: Duration,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(connections_max));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // No descriptors left: wait until some are free.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let answer = answer.clone();
        let service = service_fn(move |request| {
            let response = answer(request);
            async move { Ok::<_, Infallible>(response.await) }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(idle_max);
        tokio::spawn(async move {
            if tokio::time::timeout(FIRST_BYTE_DEADLINE, stream.peek(&mut [0])).await.is_ok() {
                // An error means that the client has gone.
                let _ = builder.serve_connection(TokioIo::new(stream), service).await;
            }
            drop(slot);
        });
    }
}
