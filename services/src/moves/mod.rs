//! An agent as the source or the target of `gossipctl service volume move`. It carries out [orders](crate::model::volumes::orders), and
//! decides nothing. Its hold ends with the connection of the command.
//!
//! | module | part |
//! |---|---|
//! | [`source`] | sends volumes, and seals them |
//! | [`target`] | receives them |
//! | [`staging`] | where the target keeps data until all of it is there |
//! | [`stream`] | an archive as frames, with its checksum |

mod source;
mod staging;
mod stream;
mod target;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use self::staging::Staging;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::host::holds::{Hold, Holds};
use crate::host::link::{Frame, Link};
use crate::model::volumes::orders::{Order, Report};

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
}

/// Serves one command until it ends the connection.
pub(crate) async fn serve(mut link: Link, docker: Docker, tables: SharedTables, holds: Holds, state_dir: PathBuf) {
    let (hold, sent, received) = Default::default();
    let mut session = Session { docker, tables, holds, state_dir, hold, sent, received };
    let outgoing = link.outgoing.clone();
    let error = tokio::select! {
        () = outgoing.closed() => None,
        done = session.follow_orders(&mut link) => done.err(),
    };
    // To delete unfinished data takes time.
    let _ = tokio::task::spawn_blocking(move || {
        session.received.clear();
        drop(session);
    })
    .await;
    if let Some(error) = error {
        tracing::warn!("move of volumes: {error:#}");
        let _ = outgoing.send(Frame::message(&Report::Refused(format!("{error:#}")))).await;
        // The end of the connection could overtake the reason.
        while link.incoming.recv().await.is_some() {}
    }
}

impl Session {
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
        }
        Ok(Report::Done)
    }

    fn hold(&self) -> Result<Arc<Hold>> {
        self.hold.clone().context("the move has no hold")
    }
}
