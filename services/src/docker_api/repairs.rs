//! What follows after writes have met. Each node reports the [conflicts](crate::status::conflicts) that people have to resolve. One manager
//! makes the objects whole that need no decision:
//!
//! * a separated service gets a virtual address again;
//! * the removal of a document whose text is [lost](crate::cluster::documents) is completed.
//!
//! Each manager deletes the pieces that its own writes have left behind. One manager does so for nodes that are no managers any more.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use gossipd::api::Member;
use gossipd::client::Standing;
use gossipd::record::{Role, Status};
use tokio::time::sleep;

use super::api::Api;
use super::refusal::Refusal;
use crate::cluster::Tables;
use crate::cluster::documents::{Documents, writer_name};
use crate::cluster::report::Reporter;
use crate::cluster::writer::Writer;
use crate::host::tools::LastError;
use crate::model::document::Spec;
use crate::model::problem::Kind;
use crate::status::conflicts;

/// Interval of passes.
const INTERVAL: Duration = Duration::from_secs(3);
/// Passes in a row that have to find a damage: the registers of one write arrive one by one.
const PASSES: u32 = 2;
/// Passes in a row that have to find a piece of another node. Its head arrives within a minute, at the latest by a full-state sync.
const FOREIGN_PASSES: u32 = 21;

/// The ids of the services without an address, and the names of the documents without a text.
fn damaged(tables: &Tables) -> BTreeSet<String> {
    let lost =
        tables.services.lost().chain(tables.overlays.lost()).chain(tables.configs.lost()).chain(tables.secrets.lost());
    tables.services_without_address().map(|service| &service.id).chain(lost).cloned().collect()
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
        let may_have_head = |one: &&Member| {
            one.status != Status::Left && (one.role != Some(Role::Worker) || one.status != Status::Ready)
        };
        let writers: BTreeSet<_> = tables.members.iter().filter(may_have_head).map(|one| writer_name(one.id)).collect();
        pieces.extend(of(&|writer| !writers.contains(writer), FOREIGN_PASSES));
    }
    pieces
}

async fn remove_lost<T: Spec>(documents: &Documents<T>, writer: &Writer<'_>) -> Result<(), Refusal> {
    for name in documents.lost().collect::<Vec<_>>() {
        tracing::info!("{name} is removed: a removal has met another write");
        documents.remove(writer, name).await?;
    }
    Ok(())
}

impl Api {
    /// Runs until the future is dropped.
    pub(crate) async fn keep_objects_whole(&self) -> Infallible {
        let (mut reports, mut last_error) = (Reporter::new(&[Kind::Open, Kind::Conflicts]), LastError::default());
        let (mut found, mut passes) = (Vec::new(), BTreeMap::<String, u32>::new());
        loop {
            sleep(INTERVAL).await;
            let (findings, damaged) = {
                let tables = self.tables.snapshot();
                let decides = tables.own().is_some_and(|own| tables.decides(own.id));
                let mut all = stray_pieces(&tables);
                if decides {
                    all.extend(damaged(&tables).into_iter().map(|name| (name, PASSES)));
                }
                (conflicts::findings(&tables), all)
            };
            reports.tell(&*self.daemon, findings.iter().filter(|one| found.contains(*one)).cloned().collect()).await;
            let count = |name: &String| (name.clone(), passes.get(name).map_or(1, |count| count.saturating_add(1)));
            passes = damaged.keys().map(count).collect();
            let is_due = |name: &String| passes.get(name) >= damaged.get(name);
            let due: BTreeSet<_> = damaged.keys().filter(|name| is_due(name)).cloned().collect();
            if !due.is_empty() {
                last_error.record(&self.repair(&due).await.map_err(anyhow::Error::from));
            }
            found = findings;
        }
    }

    async fn repair(&self, due: &BTreeSet<String>) -> Result<(), Refusal> {
        if self.tables.snapshot().standing() != Standing::Current {
            return Ok(());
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
        for service in tables.services_without_address().filter(|one| due.contains(&one.id)).collect::<Vec<_>>() {
            self.assign_address(&writer, &service.id, &service.spec).await?;
        }
        Ok(())
    }
}
