//! What follows after writes have met. Each node reports the [conflicts](crate::status::conflicts) that people have to resolve. One manager
//! makes the objects whole that need no decision:
//!
//! * a separated service gets a virtual address again;
//! * the removal of a document whose text is [lost](crate::cluster::documents) is completed.
//!
//! Each manager deletes the pieces that its own writes have left behind.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use gossipd::api::Degraded;
use gossipd::record::Role;
use tokio::time::sleep;

use super::api::Api;
use super::refusal::Refusal;
use crate::cluster::Tables;
use crate::cluster::documents::Documents;
use crate::cluster::report::Reports;
use crate::cluster::writer::Writer;
use crate::host::tools::LastError;
use crate::model::document::Spec;
use crate::status::conflicts;

/// Interval of passes. Only what two passes in a row find counts: the registers of one write arrive one by one.
const INTERVAL: Duration = Duration::from_secs(3);
const REPORTS: [&str; 4] = ["conflicts-1", "conflicts-2", "conflicts-3", "conflicts-4"];

/// The ids of the services without an address, and the names of the documents without a text.
fn damaged(tables: &Tables) -> BTreeSet<String> {
    let lost =
        tables.services.lost().chain(tables.overlays.lost()).chain(tables.configs.lost()).chain(tables.secrets.lost());
    tables.services_without_address().map(|service| &service.id).chain(lost).cloned().collect()
}

fn stray_pieces(tables: &Tables) -> Vec<String> {
    let Some(me) = tables.own().filter(|own| own.role == Some(Role::Manager)).map(|own| own.id) else {
        return Vec::new();
    };
    let Tables { services, overlays, configs, secrets, .. } = tables;
    [services.stray_pieces(me), overlays.stray_pieces(me), configs.stray_pieces(me), secrets.stray_pieces(me)].concat()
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
        let (mut reports, mut last_error) = (Reports::new(REPORTS), LastError::default());
        let (mut found, mut were_damaged) = (Vec::new(), BTreeSet::new());
        loop {
            sleep(INTERVAL).await;
            let (findings, damaged) = {
                let tables = self.tables.snapshot();
                let decides = tables.own().is_some_and(|own| tables.decides(own.id));
                let mut damaged = if decides { damaged(&tables) } else { BTreeSet::new() };
                damaged.extend(stray_pieces(&tables));
                (conflicts::findings(&tables), damaged)
            };
            reports.tell(&*self.daemon, findings.iter().filter(|one| found.contains(*one)).cloned().collect()).await;
            let due = &damaged & &were_damaged;
            if !due.is_empty() {
                last_error.record(&self.repair(&due).await.map_err(anyhow::Error::from));
            }
            (found, were_damaged) = (findings, damaged);
        }
    }

    async fn repair(&self, due: &BTreeSet<String>) -> Result<(), Refusal> {
        let cluster = self.manager().await?.cluster;
        if cluster.is_none_or(|cluster| !cluster.joined || cluster.degraded.contains(&Degraded::Isolated)) {
            return Ok(());
        }
        let writer = self.writer().await?;
        let tables = self.tables.snapshot();
        for piece in stray_pieces(&tables).iter().filter(|piece| due.contains(*piece)) {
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
