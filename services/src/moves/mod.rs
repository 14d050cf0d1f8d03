//! An agent as the source or the target of `gossipctl service volume move`. It carries out [orders](crate::model::volumes::orders), and
//! decides nothing. Its hold ends with the connection of the command.
//!
//! | module | part |
//! |---|---|
//! | [`source`] | sends volumes, and seals them |
//! | [`target`] | receives them |
//! | [`staging`] | where the target keeps data until all of it is there |
//! | [`stream`] | an archive as frames, with its checksum |
//!
//! Moves prepare and stop as drains do. The target claims the slots first, so a missing image costs no downtime. The stopped tasks keep
//! their slots, so if the move fails, their successors start on the source, even if it is drained. A running container protects each volume
//! from a prune, as Docker spares nothing else. The hold is not in a register, where it would outlast a killed command.

mod source;
mod staging;
mod stream;
mod target;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::timeout;

use self::staging::Staging;
use crate::cluster::{SharedTables, Tables};
use crate::engine::Docker;
use crate::engine::pins::VolumePin;
use crate::host::holds::{Hold, Holds};
use crate::host::link::{Frame, Link};
use crate::model::problem::printable;
use crate::model::volumes::orders::{Order, Report};

/// How long a home stays pinned after a move, unless a task uses it earlier.
const START_WAIT: Duration = Duration::from_secs(10);

/// What an agent knows of one move.
struct Session {
    docker: Docker,
    tables: SharedTables,
    holds: Holds,
    state_dir: PathBuf,
    /// A thread that writes to the disk keeps it until that thread has ended.
    hold: Option<Arc<Hold>>,
    /// The fingerprints of the volumes that were sent.
    sent: BTreeMap<String, u64>,
    received: BTreeMap<String, Staging>,
    pins: BTreeMap<String, VolumePin>,
}

/// Serves one command until it ends the connection.
pub(crate) async fn serve(mut link: Link, docker: Docker, tables: SharedTables, holds: Holds, state_dir: PathBuf) {
    let (hold, sent, received, pins) = Default::default();
    let mut session = Session { docker, tables, holds, state_dir, hold, sent, received, pins };
    let outgoing = link.outgoing.clone();
    let error = tokio::select! {
        () = outgoing.closed() => None,
        done = session.follow_orders(&mut link) => done.err(),
    };
    tokio::spawn(keep_pins(session.tables.clone(), std::mem::take(&mut session.pins)));
    drop(session);
    if let Some(error) = error {
        tracing::warn!("move of volumes: {}", printable(&format!("{error:#}"), usize::MAX));
        let _ = outgoing.send(Frame::message(&Report::Refused(format!("{error:#}")))).await;
        // The end of the connection could overtake the reason.
        while link.incoming.recv().await.is_some() {}
    }
}

/// Ends pins when their move is decided, and tasks use the volumes that are homes.
pub(crate) async fn keep_pins<P>(tables: SharedTables, pins: BTreeMap<String, P>) {
    let (mut changes, Some(me)) = (tables.changes(), tables.snapshot().own().map(|own| own.id)) else { return };
    let is_safe = |tables: &Tables, name: &String| {
        let mut running = tables.tasks_on(me).filter(|task| task.is_enabled);
        tables.volumes.machines.slots_at_home(me, name).is_empty()
            || running.any(|task| task.record.data.volumes.contains(name))
    };
    let _ = changes.wait_for(|tables| !pins.keys().any(|name| tables.volumes.machines.awaits_decision(me, name))).await;
    let _ = timeout(START_WAIT, changes.wait_for(|tables| pins.keys().all(|name| is_safe(tables, name)))).await;
}

impl Session {
    /// Keeps a volume from a prune. Returns why that has failed. The move goes on all the same, as a full disk may be its reason.
    async fn pin(&mut self, name: &str) -> Option<String> {
        let pinned = self.docker.pin_volume(name).await.map(|pin| self.pins.insert(name.to_owned(), pin));
        let error = pinned.err()?;
        let warning = format!("volume {name} is not safe from 'docker system prune' during its move: {error:#}");
        tracing::warn!("{warning}");
        Some(warning)
    }

    async fn follow_orders(&mut self, link: &mut Link) -> Result<()> {
        while let Some(frame) = link.incoming.recv().await {
            let Frame::Message(order) = frame else { bail!("data has arrived without an order") };
            let order = serde_json::from_slice(&order).context("the command is of a later version than this agent")?;
            let report = self.carry_out(order, link).await?;
            link.outgoing.send(Frame::message(&report)).await?;
        }
        Ok(())
    }

    async fn carry_out(&mut self, order: Order, link: &mut Link) -> Result<Report> {
        match order {
            Order::Measure(volumes) => return self.measure(volumes).await,
            Order::Check(volumes) => return self.check(volumes).await,
            Order::Send(volume) => return self.send(volume, link).await,
            Order::Hold { volumes, limit_s, arriving } => {
                tracing::info!("a move holds volume {}", volumes.join(", "));
                self.hold = Some(Arc::new(self.holds.take(volumes, arriving, Duration::from_secs(limit_s)).await?));
            }
            Order::Receive { volume, labels } => self.receive(volume, &labels, link).await?,
            Order::End(_) => bail!("the end of an archive has arrived without its beginning"),
            Order::Seal(seals) => self.seal(seals).await?,
            Order::Commit(stamps) => self.commit(stamps).await?,
            Order::Release(volumes) => self.release(volumes).await?,
        }
        Ok(Report::Done)
    }

    fn hold(&self) -> Result<Arc<Hold>> {
        self.hold.clone().context("the move has no hold")
    }
}
