//! HTTP/1 server for the API and the metrics, with limits on connections and on the time for a request to arrive.
//!
//! A connection that does not send a complete request in time is closed. An answer may take any time: event streams,
//! leases and leader publications last as long as their connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::serve::Listener;
use gossipd_client::api::ProblemKind;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::extract::Caller;
use crate::agent::protocol_task::callers;

/// Time limit for the header of a request, also of the first one on a connection. Local programs need microseconds, and
/// a scraper one round trip.
const HEADER_DEADLINE: Duration = Duration::from_secs(10);
/// Connections beyond the limit that get a `busy` answer; further ones are closed without an answer.
const REFUSED_MAX: usize = 32;

/// Serves until `stop`. `admit` returns the caller of a connection, and the semaphore that limits such connections.
pub(super) async fn serve<L: Listener>(
    mut listener: L,
    router: Router,
    admit: impl Fn(&L::Io) -> (Caller, Arc<Semaphore>),
    mut stop: watch::Receiver<bool>,
) {
    let refused = Arc::new(Semaphore::new(REFUSED_MAX));
    let busy = Router::new().fallback(|| async {
        ProblemKind::Busy.problem("gossipd serves as many connections as it can; close some, or try again in a moment")
    });
    let mut connections = JoinSet::new();
    loop {
        let io = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            // After an error, such as no descriptors left, axum pauses and tries again.
            (io, _) = listener.accept() => io,
        };
        let (caller, slots) = admit(&io);
        let (router, slot) = match slots.try_acquire_owned() {
            Ok(slot) => (router.clone(), slot),
            Err(_) => match Arc::clone(&refused).try_acquire_owned() {
                Ok(slot) => (busy.clone(), slot),
                Err(_) => continue,
            },
        };
        let stop = stop.clone();
        connections.spawn(async move {
            let _slot = slot;
            connection(io, router, caller, stop).await;
        });
    }
    while connections.join_next().await.is_some() {}
}

async fn connection(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    caller: Caller,
    mut stop: watch::Receiver<bool>,
) {
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(caller));
        callers::scope(TowerToHyperService::new(router.clone()).call(request))
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_DEADLINE);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service).with_upgrades());
    let outcome = tokio::select! {
        outcome = connection.as_mut() => outcome,
        () = async { drop(stop.wait_for(|stop| *stop).await) } => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "HTTP connection failed");
    }
}
