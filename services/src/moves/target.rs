//! The target of a move.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::staging::{Staging, content, free_bytes, room};
use super::{Session, stream};
use crate::cluster::Tables;
use crate::engine::api::Engine as _;
use crate::host::link::{Frame, Link};
use crate::model::volumes::orders::{Content, Order, Report};

/// How long the seal of the source may take to arrive.
const SEAL_WAIT: Duration = Duration::from_secs(15);
/// Frames that wait for the disk, at most.
const FRAMES_MAX: usize = 4;

impl Session {
    /// A running container would keep the empty folder that the data replaces. `but_tasks`: the hold will stop tasks.
    async fn check_unused(&self, name: &str, but_tasks: bool) -> Result<()> {
        match self.docker.mounters(name).await?.iter().find(|mounter| !(but_tasks && mounter.is_task)) {
            Some(user) => bail!("container {} uses the volume {name} of this machine: stop it first", user.name),
            None => Ok(()),
        }
    }

    pub(super) async fn check(&self, stamps: BTreeMap<String, Option<u64>>) -> Result<Report> {
        let (mut volumes, mut free, folder) = (BTreeMap::new(), u64::MAX, self.docker.volumes_folder().await?);
        for (name, stamp) in stamps {
            let volume = self.docker.plain_volume(&name).await?;
            let found = volume.as_ref().map_or(Ok(Content::Nothing), |volume| content(&volume.data, stamp))?;
            if found == Content::Nothing {
                self.check_unused(&name, true).await?;
                free = free.min(match volume {
                    Some(volume) => spawn_blocking(move || room(&volume.data)).await??,
                    None => free_bytes(&folder)?,
                });
            }
            volumes.insert(name, found);
        }
        Ok(Report::Checked { volumes, free_bytes: free, root: self.docker.root_of_containers().await? })
    }

    pub(super) async fn receive(
        &mut self,
        name: String,
        labels: &BTreeMap<String, String>,
        link: &mut Link,
    ) -> Result<()> {
        let (hold, data) = (self.hold()?, self.docker.create_volume(&name, labels).await?.data);
        self.pin(&name).await;
        let staging = stage(&name, data, hold, &mut link.incoming).await?;
        self.received.insert(name, staging);
        Ok(())
    }

    pub(super) async fn commit(&mut self, stamps: BTreeMap<String, Option<u64>>) -> Result<()> {
        // The seal keeps tasks from the data, also when the hold has ended.
        let is_sealed = |tables: &Tables| {
            let is_sealed =
                |name| tables.own().is_some_and(|own| tables.volumes.machines.awaits_decision(own.id, name));
            stamps.iter().all(|(name, stamp)| stamp.is_none() || is_sealed(name))
        };
        let has_heard = timeout(SEAL_WAIT, self.tables.changes().wait_for(|tables| is_sealed(tables))).await.is_ok();
        ensure!(has_heard, "this node does not hear the source");
        for (name, stamp) in stamps {
            self.check_unused(&name, false).await?;
            let (staging, hold) = (self.received.remove(&name).context("a volume has not arrived")?, self.hold()?);
            let committed = spawn_blocking(move || (staging.commit(stamp), hold).0).await?;
            committed.with_context(|| format!("volume {name}"))?;
        }
        Ok(())
    }
}

/// Unpacks an archive beside the volume with the folder `data`, and compares its checksum. `hold` lasts as long as a thread writes.
async fn stage(
    name: &str,
    data: PathBuf,
    hold: impl Send + 'static,
    incoming: &mut mpsc::Receiver<Frame>,
) -> Result<Staging> {
    let (frames, arriving) = mpsc::channel(FRAMES_MAX);
    let unpacked = spawn_blocking(move || {
        let _hold = hold;
        let staging = Staging::begin(data)?;
        let sum = stream::receive(arriving, &staging.tree())?;
        staging.sync()?;
        anyhow::Ok((staging, sum))
    });
    let last = loop {
        match incoming.recv().await.context("the command has ended")? {
            Frame::Message(order) => break serde_json::from_slice(&order).ok(),
            Frame::Data(bytes) => {
                if frames.send(bytes).await.is_err() {
                    break None;
                }
            }
        }
    };
    drop(frames);
    let (mut staging, sum) = unpacked.await?.with_context(|| format!("volume {name}"))?;
    ensure!(last == Some(Order::End(sum)), "the data of volume {name} has changed on its way");
    staging.is_complete = true;
    Ok(staging)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::fs;

    use super::*;

    #[tokio::test]
    async fn tree_outlasts_a_failed_move_only_if_it_has_arrived_unchanged() {
        for (row, stays) in [(b"balance 100", true), (b"balance 900", false)] {
            let dir = tempfile::tempdir().unwrap();
            let [source, data] = ["source", "_data"].map(|name| dir.path().join(name));
            fs::create_dir(&source).and_then(|()| fs::create_dir(&data)).unwrap();
            fs::write(source.join("row"), "balance 100").unwrap();
            let (frames, mut incoming) = mpsc::channel(FRAMES_MAX);
            let of_source = frames.clone();
            let sum = spawn_blocking(move || stream::send(&source, of_source)).await.unwrap().unwrap();
            let mut archive = Vec::new();
            while let Ok(Frame::Data(bytes)) = incoming.try_recv() {
                archive.extend(bytes);
            }
            let at = archive.windows(row.len()).position(|bytes| bytes == b"balance 100").unwrap();
            archive.splice(at..at + row.len(), *row);
            frames.send(Frame::Data(archive)).await.unwrap();
            frames.send(Frame::message(&Order::End(sum))).await.unwrap();

            let error = stage("db", data.clone(), (), &mut incoming).await.err().map(|error| error.to_string());
            assert_eq!(error.as_deref(), (!stays).then_some("the data of volume db has changed on its way"));
            assert_eq!(dir.path().join("gossipd-move/tree/row").exists(), stays);
            assert_eq!(content(&data, None).unwrap(), Content::Nothing);
        }
    }
}
