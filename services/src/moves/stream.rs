//! An archive as frames, with its checksum. Both functions block their thread.

use std::io::{self, BufRead, BufWriter, Read, Write};
use std::path::Path;

use anyhow::{Result, ensure};
use ring::digest::{Context, SHA256};
use tokio::sync::mpsc;

use crate::host::archive::pack::pack;
use crate::host::archive::unpack::unpack;
use crate::host::link::{DATA_BYTES, Frame};

struct Sending {
    frames: mpsc::Sender<Frame>,
    sum: Context,
}

impl Write for Sending {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = bytes.get(..DATA_BYTES).unwrap_or(bytes);
        self.sum.update(bytes);
        self.frames
            .blocking_send(Frame::Data(bytes.to_vec()))
            .map_err(|_| io::Error::other("the command has ended"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends the archive of a folder. Returns its checksum.
pub(super) fn send(folder: &Path, frames: mpsc::Sender<Frame>) -> Result<String> {
    let mut to = BufWriter::with_capacity(DATA_BYTES, Sending { frames, sum: Context::new(&SHA256) });
    pack(folder, &mut to)?;
    Ok(hex::encode(to.into_inner().map_err(io::IntoInnerError::into_error)?.sum.finish()))
}

struct Receiving {
    frames: mpsc::Receiver<Vec<u8>>,
    present: io::Cursor<Vec<u8>>,
    sum: Context,
}

impl BufRead for Receiving {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.present.fill_buf()?.is_empty()
            && let Some(bytes) = self.frames.blocking_recv()
        {
            self.sum.update(&bytes);
            self.present = io::Cursor::new(bytes);
        }
        self.present.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.present.consume(bytes);
    }
}

impl Read for Receiving {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.present.read(into)
    }
}

/// Creates a folder from an archive that ends with the channel. Returns its checksum.
pub(super) fn receive(frames: mpsc::Receiver<Vec<u8>>, folder: &Path) -> Result<String> {
    let mut from = Receiving { frames, present: io::Cursor::default(), sum: Context::new(&SHA256) };
    unpack(&mut from, folder)?;
    ensure!(from.fill_buf()?.is_empty(), "the archive goes on after its end");
    Ok(hex::encode(from.sum.finish()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests")]

    use super::*;

    #[test]
    fn changed_byte_changes_the_checksum_and_a_missing_frame_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        std::fs::create_dir(&source)
            .and_then(|()| std::fs::write(source.join("file"), vec![7; 2 * DATA_BYTES]))
            .unwrap();
        let (frames, mut sent) = mpsc::channel(9);
        let sum = send(&source, frames).unwrap();
        let sent = std::iter::from_fn(|| sent.try_recv().ok());
        let sent = Vec::from_iter(sent.map(|frame| if let Frame::Data(bytes) = frame { bytes } else { panic!() }));
        let arrives = |name: &str, all: &[Vec<u8>]| {
            let (frames, arriving) = mpsc::channel(9);
            all.iter().for_each(|bytes| frames.try_send(bytes.clone()).unwrap());
            drop(frames);
            receive(arriving, &dir.path().join(name)).map(|found| found == sum).ok()
        };
        let mut changed = sent.clone();
        changed.iter_mut().find(|bytes| bytes.len() > 2_000).unwrap()[1_999] ^= 1;
        let found = [arrives("a", &sent), arrives("b", &changed), arrives("c", &sent[..sent.len() - 1])];
        assert_eq!(found, [Some(true), Some(false), None]);
    }
}
