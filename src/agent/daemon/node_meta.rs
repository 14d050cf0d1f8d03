//! This node's metadata: what it announces about itself, including metadata that local programs attach.

use std::collections::BTreeMap;
use std::fs;

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::node::Command;
use gossipd_core::record::format::Since;
use gossipd_core::record::{Details, NodeMeta};
use gossipd_core::wire::certificate::ca_tag;

use super::Daemon;
use crate::agent::net::addresses::Addresses;
use crate::agent::storage::state_dir::StoredCluster;

impl Daemon {
    /// The machine shuts down: all nodes list this node as suspect from now on, so that they stop using its services.
    pub(in crate::agent) async fn announce_shutdown(&self) {
        let Some(membership) = self.membership() else { return };
        if membership.core.command(Command::Shutdown).await.is_ok() {
            tracing::info!(
                "shutdown of this machine announced: its endpoints get no traffic until gossipd starts again"
            );
        }
    }

    /// The part of the metadata that the protocol itself does not use.
    fn details(&self, stored: &StoredCluster, metadata: BTreeMap<String, String>) -> Details {
        let (cpus, memory_bytes) = capacity();
        Details {
            certificate_expires_at_ms: stored.certificate_expires_at_ms,
            leader_term: None,
            cpus,
            memory_bytes,
            labels: self.settings.labels.clone(),
            metadata,
            certificate_ca: ca_tag(&stored.ca_certificate),
            reserve_ca: stored.reserve.as_ref().map_or(0, |reserve| ca_tag(&reserve.ca_certificate)),
        }
    }

    /// Replaces the metadata from local programs: stores it, then announces it.
    ///
    /// # Errors
    /// A problem; the old metadata stays.
    pub(crate) async fn set_metadata(&self, metadata: BTreeMap<String, String>) -> Result<(), Problem> {
        let _held = self.membership_lock.lock().await;
        let details = Details { labels: self.settings.labels.clone(), metadata, ..Details::default() };
        details.validate().map_err(|error| ProblemKind::BadRequest.problem(error.to_string()))?;
        let stored = details.metadata.clone();
        self.state.write(|dir| dir.save_metadata(stored)).await.map_err(Problem::internal)?;
        if let Some(membership) = self.membership() {
            membership.core.command(Command::Metadata(details.metadata)).await?;
        }
        Ok(())
    }

    /// This node's metadata at the start of a generation.
    pub(super) fn node_meta(
        &self,
        stored: &StoredCluster,
        addresses: Addresses,
        generation: u64,
        metadata: BTreeMap<String, String>,
    ) -> NodeMeta {
        NodeMeta {
            hostname: self.settings.hostname.clone(),
            role: stored.role,
            availability: stored.options.known().availability.unwrap_or(self.settings.availability),
            data_path_addr: addresses.data_path,
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            os: std::env::consts::OS.to_owned(),
            arch: std::env::consts::ARCH.to_owned(),
            joined_at_ms: stored.joined_at_ms,
            started_generation: generation,
            left: false,
            maintenance_s: 0,
            details: self.details(stored, metadata),
            protocols: Since::default(),
            services_agent: Since(self.state.read().services_agent()),
            shuts_down: Since::default(),
            cannot_store: Since::default(),
        }
    }
}

/// Number of processors that this process may use, and the machine's memory in bytes; 0 if unknown.
fn capacity() -> (u32, u64) {
    let cpus = std::thread::available_parallelism().map_or(0, |cpus| u32::try_from(cpus.get()).unwrap_or(u32::MAX));
    let memory = fs::read_to_string("/proc/meminfo").ok().and_then(|text| memory_bytes(&text));
    (cpus, memory.unwrap_or(0))
}

fn memory_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_memory_is_read_from_meminfo() {
        assert_eq!(memory_bytes("MemTotal:       24632412 kB\nMemFree: 1 kB\n"), Some(24_632_412 * 1_024));
        assert_eq!(memory_bytes("MemTotal: lots\n"), None);
        assert!(capacity().0 > 0);
    }
}
