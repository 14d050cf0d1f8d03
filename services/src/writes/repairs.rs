//! What follows after writes have met. One manager makes the objects whole that need no decision:
//!
//! * a separated service gets a virtual address again;
//! * a service no longer waits for a [twin](super::twins) that has gone;
//! * the removal of a document whose text is [lost](crate::cluster::documents) is completed.
//!
//! Each manager deletes the pieces that its own writes have left behind. One manager does so for nodes that are no managers any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd::api::Member;
use gossipd::client::Standing;
use gossipd::record::{Role, Status};
use tokio::time::sleep;

use super::{Refused, Writes, twins};
use crate::cluster::Tables;
use crate::cluster::documents::{Documents, writer_name};
use crate::cluster::writer::Writer;
use crate::host::tools::LastError;
use crate::model::document::Spec;

/// Interval of passes.
const INTERVAL: Duration = Duration::from_secs(3);
/// Passes in a row that have to find a damage: the registers of one write arrive one by one.
const PASSES: u32 = 2;
/// Passes in a row that have to find a piece of another node. Its head arrives within a minute, at the latest by a full-state sync.
const FOREIGN_PASSES: u32 = 21;

/// The ids of the services that lack an address or wait in vain, and the names of the documents without a text.
fn damaged(tables: &Tables) -> BTreeSet<String> {
    let lost =
        tables.services.lost().chain(tables.overlays.lost()).chain(tables.configs.lost()).chain(tables.secrets.lost());
    let waiting = tables.services.all().filter(|service| twins::waits_in_vain(tables, service));
    tables.services_without_address().chain(waiting).map(|service| &service.id).chain(lost).cloned().collect()
}

/// The stray pieces that this node deletes, with the number of passes that have to find them.
fn stray_pieces(tables: &Tables) -> BTreeMap<String, u32> {
    let Some(me) = tables.own().filter(|own| own.role == Some(Role::Manager)).map(|own| own.id) else {
        return BTreeMap::new();
    };
    let Tables { services, overlays, configs, secrets, .. } = tables;
    let of = |is_meant: &dyn Fn(&str) -> bool, passes| {
        let pieces = [
            services.stray_pieces(is_meant),
            overlays.stray_pieces(is_meant),
            configs.stray_pieces(is_meant),
            secrets.stray_pieces(is_meant),
        ];
        pieces.into_iter().flatten().map(move |piece| (piece, passes))
    };
    let own = writer_name(me);
    let mut pieces: BTreeMap<_, _> = of(&|writer| writer == own, PASSES).collect();
    if tables.decides(me) {
        let may_have_head = |member: &&Member| {
            member.status != Status::Left && (member.role != Some(Role::Worker) || member.status != Status::Ready)
        };
        let writers: BTreeSet<_> =
            tables.members.iter().filter(may_have_head).map(|member| writer_name(member.id)).collect();
        pieces.extend(of(&|writer| !writers.contains(writer), FOREIGN_PASSES));
    }
    pieces
}

async fn remove_lost<T: Spec>(documents: &Documents<T>, writer: &Writer<'_>) -> Result<(), Refused> {
    for name in documents.lost().collect::<Vec<_>>() {
        tracing::info!("{name} is removed: a removal has met another write");
        documents.remove(writer, name).await?;
    }
    Ok(())
}

impl Writes {
    /// Runs until the future is dropped.
    pub(crate) async fn keep_objects_whole(&self) -> ! {
        let (mut passes, mut last_error) = (BTreeMap::<String, u32>::new(), LastError::default());
        loop {
            sleep(INTERVAL).await;
            let damaged = {
                let tables = self.tables.snapshot();
                let mut all = stray_pieces(&tables);
                if tables.own().is_some_and(|own| tables.decides(own.id)) {
                    all.extend(damaged(&tables).into_iter().map(|name| (name, PASSES)));
                }
                all
            };
            let count = |name: &String| (name.clone(), passes.get(name).map_or(1, |count| count.saturating_add(1)));
            passes = damaged.keys().map(count).collect();
            let is_due = |name: &String| passes.get(name) >= damaged.get(name);
            let due: BTreeSet<_> = damaged.keys().filter(|name| is_due(name)).cloned().collect();
            if !due.is_empty() {
                last_error.record(&self.repair(&due).await.map_err(anyhow::Error::from));
            }
        }
    }

    async fn repair(&self, due: &BTreeSet<String>) -> Result<(), Refused> {
        if self.tables.snapshot().standing() != Standing::Current {
            return Ok(());
        }
        for id in due {
            let service = self.tables.snapshot().services.with_id(id).cloned();
            if service.is_some_and(|service| twins::waits_in_vain(&self.tables.snapshot(), &service)) {
                self.review_twins(id, None).await?;
            }
        }
        let writer = self.writer().await?;
        let tables = self.tables.snapshot();
        for piece in stray_pieces(&tables).keys().filter(|piece| due.contains(*piece)) {
            writer.set(piece, None).await?;
        }
        if !tables.decides(writer.me) {
            return Ok(());
        }
        remove_lost(&tables.services, &writer).await?;
        remove_lost(&tables.overlays, &writer).await?;
        remove_lost(&tables.configs, &writer).await?;
        remove_lost(&tables.secrets, &writer).await?;
        for service in tables.services_without_address().filter(|service| due.contains(&service.id)).collect::<Vec<_>>()
        {
            self.assign_address(&writer, &service.id, &service.spec).await?;
        }
        Ok(())
    }
}
