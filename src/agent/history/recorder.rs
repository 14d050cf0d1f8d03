//! Writes the entries of one membership. After a gap, it compares what the files know with a snapshot. All methods block.
//!
//! So the history keeps no copy of the cluster in memory: it replays its files for that comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::PathBuf;
use std::time::Instant;

use gossipd_client::api::HistoryEntry as Entry;
use gossipd_client::api::watch::{Change, Object};

use gossipd_core::record::NodeId;

use super::entries::{Cluster, down_node, ended, gap, owner, standing};
use super::files::Folder;
use super::noise::{Noise, WINDOW};

/// The gaps with which a recorder ends in order.
pub(crate) const NOT_RUNNING: &str = "gossipd did not run";
pub(crate) const NO_CLUSTER: &str = "in no cluster";
/// The differences of a snapshot are written in portions of so many entries.
const QUEUED_MAX: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Recorder {
    folder: Folder,
    cluster: Cluster,
    noise: Noise,
    /// The number of the last entry; `None`: the files have not been read yet.
    seq: Option<u64>,
    /// The present gaps and findings.
    conditions: BTreeMap<String, Entry>,
    /// Since when changes of nodes and endpoints are missed. Until the first sync, they would all look new.
    missed_since: Option<String>,
    queued: Vec<Entry>,
    /// Nodes that were down at the last snapshot, which therefore lacked their endpoints.
    awaited: BTreeSet<NodeId>,
}

impl Recorder {
    pub(crate) fn new(path: PathBuf, bytes_max: u64) -> Self {
        let (cluster, noise, seq, conditions, missed_since, queued, awaited) = Default::default();
        Self { folder: Folder { path, bytes_max }, cluster, noise, seq, conditions, missed_since, queued, awaited }
    }

    /// Ends a gap: the time without a recorder, or `missed`. Records how the snapshot differs from the files, if it `is_whole`.
    pub(crate) fn resume(
        &mut self,
        (objects, is_whole): (impl Iterator<Item = Object>, bool),
        missed: Option<Entry>,
        time: &str,
    ) -> io::Result<()> {
        self.folder.prepare()?;
        self.write(Instant::now() + WINDOW)?;
        // Hashes stand for the objects, of which a large cluster has 200,000.
        let (mut conditions, mut known, hasher) = (BTreeMap::new(), BTreeMap::new(), RandomState::new());
        let last = self.folder.known(|entry| match entry.kind.as_str() {
            "gap" | "finding" => _ = conditions.insert(entry.id.clone(), entry),
            _ => _ = known.insert(hasher.hash_one(&entry.id), hasher.hash_one(standing(&entry))),
        })?;
        let has_ended = conditions.values().any(|entry| [NOT_RUNNING, NO_CLUSTER].contains(&entry.state.as_str()));
        let (seq, last_time) = last.unzip();
        let last_time = last_time.filter(|_| self.seq.is_none());
        let why = Some("a crash or a power cut, unless the disk was full; counted from the last entry");
        let crash = last_time.as_ref().filter(|_| !has_ended).map(|at| gap(NOT_RUNNING, why, at));
        let after = self.missed_since.take().or(last_time).or(missed.as_ref().map(|gap| gap.time.clone()));
        (self.seq, self.conditions) = (seq.or(Some(0)), conditions);
        self.queued.extend(crash.into_iter().chain(missed).flat_map(|gap| [gap.clone(), ended(gap, time)]));

        let mut cluster = Cluster::default();
        let present = cluster.start(objects);
        if !is_whole {
            present.for_each(drop);
            self.missed_since = after.or(Some(time.to_owned()));
        } else if self.folder.has_begun() {
            let dated = |mut entry: Entry| {
                (entry.time, entry.after) = (time.to_owned(), after.clone());
                entry
            };
            // A sync may bring no endpoints of a node that is down. They are unknown, and have not ended.
            let mut silent = BTreeSet::new();
            for entry in present {
                silent.extend(down_node(&entry));
                if let Some(owner) = owner(&entry) {
                    silent.remove(&owner);
                }
                if known.remove(&hasher.hash_one(&entry.id)) != Some(hasher.hash_one(standing(&entry))) {
                    self.queued.push(dated(entry));
                }
                if self.queued.len() >= QUEUED_MAX {
                    self.write(Instant::now())?;
                }
            }
            self.awaited.clear();
            if !known.is_empty() {
                self.folder.known(|last| {
                    if !known.contains_key(&hasher.hash_one(&last.id)) {
                        return;
                    }
                    match owner(&last).filter(|owner| silent.contains(owner)) {
                        Some(owner) => _ = self.awaited.insert(owner),
                        None => self.queued.push(dated(ended(last, time))),
                    }
                })?;
            }
        } else {
            self.folder.begin(present, time)?;
        }
        self.cluster = cluster;
        Ok(())
    }

    /// When one of these nodes is no longer down, [`Self::resume`] finds out which of its endpoints have ended.
    pub(crate) fn awaited(&self) -> Vec<NodeId> {
        self.awaited.iter().copied().collect()
    }

    /// `user_of` gives the local user who has asked for a version of a setting.
    pub(crate) fn change(&mut self, change: &Change, user_of: impl Fn(u64) -> Option<u32>) {
        for mut entry in self.cluster.apply(change) {
            entry.uid = entry.version.and_then(&user_of);
            if self.missed_since.is_none() || entry.uid.is_some() {
                self.add(entry);
            }
        }
    }

    pub(crate) fn add(&mut self, entry: Entry) {
        self.queued.extend(self.noise.admit(entry, Instant::now()));
    }

    /// Records the begin and the end of the gaps, or of the findings.
    pub(crate) fn set_conditions(&mut self, kind: &str, present: Vec<Entry>, time: &str) {
        let is_over = |entry: &&Entry| entry.kind == kind && present.iter().all(|other| other.id != entry.id);
        for over in Vec::from_iter(self.conditions.values().filter(is_over).cloned()) {
            self.conditions.remove(&over.id);
            self.add(ended(over, time));
        }
        for entry in present {
            if self.conditions.insert(entry.id.clone(), entry.clone()).is_none() {
                self.add(entry);
            }
        }
    }

    pub(crate) fn has_news(&self, now: Instant) -> bool {
        !self.queued.is_empty() || self.noise.has_due(now)
    }

    /// Writes what is due. After an error, those entries are lost, and [`Self::resume`] has to follow.
    pub(crate) fn write(&mut self, now: Instant) -> io::Result<()> {
        let mut entries = std::mem::take(&mut self.queued);
        entries.extend(self.noise.due(now));
        let Some(seq) = &mut self.seq else { return Ok(()) };
        for entry in &mut entries {
            *seq = seq.saturating_add(1);
            entry.seq = *seq;
        }
        self.folder.append(&entries)
    }

    /// Writes all that is held back, and begins the gap that the next recorder ends.
    pub(crate) fn close(&mut self, gap: Entry) -> io::Result<()> {
        self.queued.extend(self.noise.due(Instant::now() + WINDOW));
        let time = gap.time.clone();
        self.set_conditions("gap", vec![gap], &time);
        self.write(Instant::now())
    }
}
