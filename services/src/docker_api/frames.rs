//! The output of a program without a terminal, as Docker sends it: 4 bytes with its kind, 4 bytes with its length, then the output.

use anyhow::{Result, bail};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The kinds of output of a frame.
pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
/// Length of a frame without its output.
pub(super) const HEAD_BYTES: usize = 8;

pub(super) type Frame = Vec<u8>;

pub(super) fn frame(kind: u8, body: &[u8]) -> Frame {
    let length = u32::try_from(body.len()).unwrap_or_default();
    [&[kind, 0, 0, 0][..], &length.to_be_bytes(), body].concat()
}

/// The next frame; none: the stream ends between two frames.
pub(super) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    length_max: usize,
) -> Result<Option<(u8, Vec<u8>)>> {
    let mut head = [0; HEAD_BYTES];
    if stream.read(&mut head[..1]).await? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut head[1..]).await?;
    let [kind, _, _, _, length @ ..] = head;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > length_max {
        bail!("a line of {length} bytes");
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(Some((kind, body)))
}
