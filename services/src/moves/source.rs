//! The source of a move.
//!
//! It seals its copy before the new copy is chosen. It may not hear of the choice, and a task that started here would lose its writes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::task::spawn_blocking;

use super::{Session, keep_pins, stream};
use crate::engine::api::Engine as _;
use crate::engine::volumes::PlainVolume;
use crate::host::archive::pack::{Survey, survey};
use crate::host::link::Link;
use crate::model::volumes::move_seal::MoveSeal;
use crate::model::volumes::orders::{Measure, Report};

/// Enough for the seal, and for the records of the tasks.
const STATE_BYTES: u64 = 2_000_000;

async fn survey_of(folder: PathBuf) -> Result<Survey> {
    spawn_blocking(move || survey(&folder)).await?
}

impl Session {
    /// A volume to which no container can write. `but_tasks`: the hold will stop tasks.
    async fn unwritten(&self, name: &str, but_tasks: bool) -> Result<PlainVolume> {
        let mounters = self.docker.mounters(name).await?;
        if let Some(writer) = mounters.iter().find(|mounter| mounter.may_write && !(but_tasks && mounter.is_task)) {
            bail!("container {0} can write to volume {name}: stop it first with 'docker stop {0}'", writer.name);
        }
        self.docker.plain_volume(name).await?.with_context(|| format!("the Docker Engine has no volume {name}"))
    }

    pub(super) async fn measure(&mut self, names: Vec<String>) -> Result<Report> {
        let disk = rustix::fs::statvfs(&self.state_dir)?;
        let (free_bytes, folder) = (disk.f_bfree.saturating_mul(disk.f_frsize), self.state_dir.display());
        ensure!(
            free_bytes >= STATE_BYTES,
            "the disk with {folder} is full: free 2 MB there, for the state of the move"
        );
        let mut volumes = BTreeMap::new();
        for name in names {
            let PlainVolume { data, labels } = self.unwritten(&name, true).await?;
            let (Survey { bytes, archive_bytes, .. }, warning) = (survey_of(data).await?, self.pin(&name).await);
            volumes.insert(name, Measure { bytes, archive_bytes: Some(archive_bytes), labels, warning });
        }
        Ok(Report::Measured { volumes, root: self.docker.root_of_containers().await? })
    }

    pub(super) async fn send(&mut self, name: String, link: &Link) -> Result<Report> {
        self.hold()?;
        let (data, frames) = (self.unwritten(&name, false).await?.data, link.outgoing.clone());
        self.sent.insert(name, survey_of(data.clone()).await?.fingerprint);
        Ok(Report::Sent(spawn_blocking(move || stream::send(&data, frames)).await??))
    }

    pub(super) async fn seal(&self, seals: BTreeMap<String, MoveSeal>) -> Result<()> {
        for (name, fingerprint) in &self.sent {
            let now = survey_of(self.unwritten(name, false).await?.data).await?;
            ensure!(
                now.fingerprint == *fingerprint,
                "a program has changed volume {name} during the copy: stop that program"
            );
        }
        self.hold()?.seal(seals).await
    }

    pub(super) async fn release(&mut self, names: Vec<String>) -> Result<()> {
        self.hold = None;
        keep_pins(self.tables.clone(), std::mem::take(&mut self.pins)).await;
        for name in names {
            self.docker.wait_until_unpinned(&name).await?;
        }
        Ok(())
    }
}
