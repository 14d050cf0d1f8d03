//! Response bodies of streams, mostly newline-delimited JSON. They are produced when the connection can take them.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use gossipd_client::api::watch::NDJSON;
use hyper::body::Frame;
use serde::Serialize;

/// Produces a stream. It is dropped when the connection ends.
pub(super) trait Source: Sized + Send + 'static {
    /// The media type.
    const MEDIA_TYPE: &'static str = NDJSON;

    /// The next lines or bytes; `None` ends the stream.
    fn next(&mut self) -> impl Future<Output = Option<Bytes>> + Send;

    /// The stream as a response.
    fn into_answer(self) -> Response {
        let kind = HeaderValue::from_static(Self::MEDIA_TYPE);
        ([(header::CONTENT_TYPE, kind)], Body::new(Lines(Some(next(self))))).into_response()
    }
}

/// A value as one line.
pub(super) fn line(value: &impl Serialize) -> Option<Bytes> {
    let mut text = serde_json::to_vec(value).ok()?;
    text.push(b'\n');
    Some(text.into())
}

type Next<S> = Pin<Box<dyn Future<Output = (S, Option<Bytes>)> + Send>>;

fn next<S: Source>(mut source: S) -> Next<S> {
    Box::pin(async move {
        let bytes = source.next().await;
        (source, bytes)
    })
}

struct Lines<S>(Option<Next<S>>);

impl<S: Source> HttpBody for Lines<S> {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some(ready) = &mut self.0 else { return Poll::Ready(None) };
        match ready.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready((source, Some(bytes))) => {
                self.0 = Some(next(source));
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Poll::Ready((_, None)) => {
                self.0 = None;
                Poll::Ready(None)
            }
        }
    }
}
