//! Calls to programs that carry data both ways.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Client, ClientError, percent_encode, transport};
use crate::api::CallRequest;

impl Client {
    /// [`Client::call`] with input: the program gets [`TWO_WAY_MARK`](crate::api::TWO_WAY_MARK), the request, and then all that is written
    /// to the connection. Only managers can make such calls.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_two_way(&self, node: &str, request: &CallRequest) -> Result<ProgramConnection, ClientError> {
        let target = format!("/v1/members/{}/two-way-call", percent_encode(node));
        let body = serde_json::to_vec(request).map_err(|error| ClientError::InvalidRequest(error.to_string()))?;
        let upgraded = transport::upgrade(&self.server, &target, body, self.limits.body_bytes);
        self.within(self.limits.cluster, upgraded).await.map(ProgramConnection)
    }
}

/// The connection of [`Client::call_two_way`]. `shutdown` ends the program's input. A lost connection looks like the end of its output.
#[derive(Debug)]
pub struct ProgramConnection(TokioIo<Upgraded>);

impl AsyncRead for ProgramConnection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, out)
    }
}

impl AsyncWrite for ProgramConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
