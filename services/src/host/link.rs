//! Messages and data on one connection. A side that has nothing to send says so, so the other side notices within seconds that it is gone.
//!
//! A frame is `kind u8 | length u32 | bytes`.

use std::io;
use std::time::Duration;

use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The usual length of a frame with data.
pub(crate) const DATA_BYTES: usize = 256 * 1024;
const FRAME_BYTES_MAX: usize = 4 * DATA_BYTES;
/// Frames that wait in each direction, at most.
const FRAMES_MAX: usize = 4;
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// How long the other side may be silent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(15);

const PING: u8 = 0;
const MESSAGE: u8 = 1;
const DATA: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    /// JSON.
    Message(Vec<u8>),
    Data(Vec<u8>),
}

impl Frame {
    pub(crate) fn message(message: &impl Serialize) -> Self {
        Self::Message(serde_json::to_vec(message).unwrap_or_default())
    }

    /// Reads the next frame that is no ping.
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        loop {
            let mut head = [0; 5];
            timeout(SILENCE_MAX, from.read_exact(&mut head)).await??;
            let [kind, length @ ..] = head;
            let length = usize::try_from(u32::from_be_bytes(length)).ok().filter(|length| *length <= FRAME_BYTES_MAX);
            let length = length.ok_or(io::ErrorKind::InvalidData)?;
            let (mut bytes, mut rest) = (Vec::with_capacity(length), from.take(length as u64));
            while bytes.len() < length {
                if timeout(SILENCE_MAX, rest.read_buf(&mut bytes)).await?? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            match kind {
                PING => {}
                MESSAGE => return Ok(Self::Message(bytes)),
                DATA => return Ok(Self::Data(bytes)),
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }
}

/// Both channels close when the connection is lost. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) outgoing: mpsc::Sender<Frame>,
    pub(crate) incoming: mpsc::Receiver<Frame>,
    _task: JoinSet<()>,
}

impl Link {
    pub(crate) fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let ((outgoing, to_send), (received, incoming)) = (mpsc::channel(FRAMES_MAX), mpsc::channel(FRAMES_MAX));
        let ((mut from, to), mut task) = (split(stream), JoinSet::new());
        task.spawn(async move {
            let read = async {
                while let Ok(frame) = Frame::read(&mut from).await
                    && received.send(frame).await.is_ok()
                {}
            };
            // After an error, the last frames of the other side may say why.
            let write = async {
                let _ = write_all(to, to_send).await;
                std::future::pending().await
            };
            tokio::select! {
                () = read => {}
                () = write => {}
            }
        });
        Self { outgoing, incoming, _task: task }
    }
}

async fn write_all(mut to: impl AsyncWrite + Unpin, mut frames: mpsc::Receiver<Frame>) -> io::Result<()> {
    loop {
        let (kind, bytes) = match timeout(PING_INTERVAL, frames.recv()).await {
            Err(_) => (PING, Vec::new()),
            Ok(Some(Frame::Message(bytes))) => (MESSAGE, bytes),
            Ok(Some(Frame::Data(bytes))) => (DATA, bytes),
            Ok(None) => return Ok(()),
        };
        let [a, b, c, d] = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes();
        to.write_all(&[kind, a, b, c, d]).await?;
        to.write_all(&bytes).await?;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use tokio::io::duplex;
    use tokio::time::sleep;

    use super::*;
    use crate::random::numbers;

    #[tokio::test(start_paused = true)]
    async fn link_outlasts_a_pause_and_a_slow_reader_but_not_a_silent_side() {
        let (near, far) = duplex(1_000);
        let (near, mut far) = (Link::new(near), Link::new(far));
        sleep(4 * SILENCE_MAX).await;
        let frames = Vec::from_iter((0..20).map(|n| Frame::Data(vec![n; 5_000])));
        let send = async {
            for frame in frames.clone() {
                near.outgoing.send(frame).await.unwrap();
            }
        };
        let receive = async {
            sleep(4 * SILENCE_MAX).await;
            for frame in &frames {
                assert_eq!(far.incoming.recv().await.as_ref(), Some(frame));
            }
        };
        tokio::join!(send, receive);

        let (near, _silent) = duplex(1_000);
        assert_eq!(Link::new(near).incoming.recv().await, None);
    }

    #[tokio::test]
    async fn any_bytes_give_frames_that_they_contain_or_an_error() {
        let (mut below, mut read) = (numbers(5), 0);
        for _ in 0..3_000 {
            let bytes = Vec::from_iter((0..below(14)).map(|_| u8::try_from(below(9).saturating_sub(6)).unwrap()));
            if let Ok(Frame::Message(found) | Frame::Data(found)) = Frame::read(&mut bytes.as_slice()).await {
                assert!(found.len() + 5 <= bytes.len());
                read += 1;
            }
        }
        assert!(read > 100, "{read}");
    }
}
