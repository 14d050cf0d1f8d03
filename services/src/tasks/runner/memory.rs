//! The [`Past`] of each service, as this node has heard it. The agent stores it in the file `past.json` of its state directory, as the node of a
//! task may boot last, or never. One manager notes it in registers ([`pasts`]), and each agent announces what they lack.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use gossipd::record::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::cluster::{Tables, pasts};
use crate::host::files::{if_found, write_file};
use crate::model::document::Document;
use crate::model::ids::ServiceId;
use crate::model::mutants::Mutant;
use crate::model::past::{Past, Run};
use crate::model::problem::{Kind, Problem};

/// Time between two writes of the registers of one service, and between two attempts to write the file.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two writes of the file.
const STORE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a manager has to note a fact until this node announces it.
const NOTE_GRACE: Duration = Duration::from_secs(3);

/// A new field needs a default.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    /// By their ids.
    services: BTreeMap<String, Past>,
}

/// What the registers lack of one service.
#[derive(Debug)]
struct Unnoted {
    /// What they have lacked for the longest time, and since when.
    oldest: (Past, Instant),
    /// When this node has last written them.
    written: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Memory {
    file: PathBuf,
    known: Stored,
    /// The file lacks some of it.
    is_unstored: bool,
    next_store: Option<Instant>,
    /// When this process has first looked at a service.
    begun: Option<Instant>,
    store_error: Option<String>,
    unnoted: BTreeMap<String, Unnoted>,
    /// What this node announces.
    pub(super) announced: BTreeMap<ServiceId, Past>,
}

fn read(file: &Path) -> Result<Stored> {
    Ok(if_found(fs::read(file))?.map(|text| serde_json::from_slice(&text)).transpose()?.unwrap_or_default())
}

impl Memory {
    pub(super) fn new(state_dir: &Path) -> Self {
        let file = state_dir.join("past.json");
        let known = read(&file).with_context(|| format!("cannot read {}", file.display())).unwrap_or_else(|error| {
            tracing::warn!("{error:#}: the other nodes tell which tasks have run");
            Stored::default()
        });
        Self { file, known, ..Self::default() }
    }

    /// Adds what this node has heard earlier.
    pub(super) fn recall(&self, document: &Document, past: &mut Past) {
        if let Some(known) = self.known.services.get(&document.id) {
            past.merge(known, &document.cuts);
        }
    }

    /// Keeps all that is known of a service. `writer`: this node, if it writes the registers. Returns those that are due, with their values.
    pub(super) fn keep(
        &mut self,
        tables: &Tables,
        document: &Document,
        past: &Past,
        writer: Option<NodeId>,
    ) -> Vec<(String, String)> {
        let (id, is_new_process) = (&document.id, self.begun.get_or_insert_with(Instant::now).elapsed() < NOTE_GRACE);
        let has_facts = !past.is_empty() && !Mutant::ForgetsThePast.is_active();
        if has_facts && self.known.services.get(id) != Some(past) {
            self.known.services.insert(id.clone(), past.clone());
            self.is_unstored = true;
        }
        let noted = if has_facts { tables.noted_past(document) } else { past.clone() };
        let mut lacking = past.beyond(&noted);
        let new = || Unnoted { oldest: (lacking.clone(), Instant::now()), written: None };
        if lacking.is_empty() {
            self.unnoted.remove(id);
            self.announced.remove(id.as_str());
            return Vec::new();
        }
        let Unnoted { oldest, written } = self.unnoted.entry(id.clone()).or_insert_with(new);
        if oldest.0.version != past.version || oldest.0.beyond(&noted).is_empty() {
            *oldest = (lacking.clone(), Instant::now());
        }
        // What the last process has announced must not vanish for a moment: other nodes may start now, too.
        if oldest.1.elapsed() >= NOTE_GRACE || is_new_process {
            self.announced.insert(ServiceId(id.clone()), lacking.clone());
        }
        let Some(writer) = writer.filter(|_| written.is_none_or(|at| at.elapsed() >= INTERVAL)) else {
            return Vec::new();
        };
        *written = Some(Instant::now());
        let is_done = |run: &Run| *run == Run::Complete && document.spec.is_job();
        let done: BTreeSet<_> = past.runs.0.iter().filter(|(_, run)| is_done(run)).map(|(slot, _)| *slot).collect();
        lacking.runs.0.retain(|_, run| !is_done(run));
        let of_job = tables.completions.missing(writer, (id, past.version), &done);
        pasts::registers(id, past, &lacking).into_iter().chain(of_job).collect()
    }

    #[cfg(test)]
    pub(super) const fn known(&self) -> &BTreeMap<String, Past> {
        &self.known.services
    }

    /// Whether the registers lack something of a service.
    pub(super) fn is_unnoted(&self, service: &str) -> bool {
        self.unnoted.contains_key(service)
    }

    /// When [`Self::keep`] or [`Self::store`] has further work.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let store = if self.is_unstored { self.next_store } else { None };
        let announce = self.unnoted.values().map(|unnoted| unnoted.oldest.1 + NOTE_GRACE);
        let write = self.unnoted.values().filter_map(|unnoted| Some(unnoted.written? + INTERVAL));
        announce.chain(write).chain(store).filter(|at| *at > Instant::now()).min()
    }

    /// Forgets the services that are gone.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.known.services.retain(|id, _| exists(id));
        self.unnoted.retain(|id, _| exists(id));
        self.announced.retain(|id, _| exists(&id.0));
    }

    /// Writes the file, if it lacks something.
    pub(super) fn store(&mut self) {
        if self.is_unstored && Some(Instant::now()) >= self.next_store {
            let stored =
                serde_json::to_vec(&self.known).map_err(Into::into).and_then(|text| write_file(&self.file, &text));
            self.store_error = stored.err().map(|error| format!("{error:#}"));
            self.is_unstored = self.store_error.is_some();
            self.next_store = Some(Instant::now() + if self.is_unstored { INTERVAL } else { STORE_INTERVAL });
        }
    }

    pub(super) fn problem(&self) -> Option<Problem> {
        let what =
            format!("after a restart, this node may not know which tasks have run: {}", self.store_error.as_ref()?);
        Some(Problem::new(Kind::Tasks, what, "make room on that disk, or repair it"))
    }
}

#[cfg(test)]
mod tests {
    use testkit::released::recorded::lost;

    use super::*;
    use crate::released::group::groups_with_moves;

    #[test]
    fn file_of_released_agents_keeps_its_fields_and_its_completed_task() -> Result<()> {
        for state_dir in groups_with_moves().iter().map(|group| group.join("agent")) {
            let Memory { file, known, .. } = Memory::new(&state_dir);
            assert_eq!(lost(&serde_json::from_slice(&fs::read(file)?)?, &serde_json::to_value(&known)?, &[]), [""; 0]);
            assert_eq!(Vec::from_iter(known.services.values().filter_map(|service| service.run(1))), [Run::Complete]);
        }
        Ok(())
    }
}
