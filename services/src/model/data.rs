//! Where a task writes. Its record has that, so other nodes know it also when the service is gone.

use std::path::Path;

use serde::{Deserialize, Serialize};

/// The daemon's default of `restart_grace`, in seconds.
pub(crate) const RESTART_GRACE_S_DEFAULT: u64 = 10;
/// What a writer's node waits for contact beyond its `restart_grace`, in seconds: a gossipd that has restarted has to sync first.
pub(crate) const FENCE_DELAY_S: u64 = 2;
/// What other nodes wait beyond the end of a fenced task, in seconds: its node may notice a cut later than they do.
const TAKEOVER_DELAY_S: u64 = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Data {
    /// The writable named volumes of its node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) volumes: Vec<String>,
    /// What other nodes may reach, too: paths of the host, and `volume:NAME` for volumes of file servers and other drivers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) folders: Vec<String>,
    /// How long the task may write on after its stop signal, in seconds.
    pub(crate) grace_s: u64,
    /// That signal; none: `SIGTERM`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) signal: Option<String>,
    /// The task is the only writer of shared data, so it gets that signal when its node has been without contact for so many seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fence_s: Option<u64>,
}

impl Data {
    pub(crate) const fn is_none(&self) -> bool {
        self.volumes.is_empty() && self.folders.is_empty()
    }

    pub(crate) fn add_folders(&mut self, folders: Vec<String>) {
        for folder in folders {
            if !self.folders.contains(&folder) {
                self.folders.push(folder);
            }
        }
    }

    /// How long its node has to be down until a fenced task has surely ended, in milliseconds. 0: the task is not fenced.
    pub(crate) fn fenced_within_ms(&self) -> u64 {
        let within_s = |fence_s: u64| fence_s.saturating_add(self.grace_s).saturating_add(TAKEOVER_DELAY_S);
        self.fence_s.map_or(0, within_s).saturating_mul(1_000)
    }

    /// Whether the task writes to one of these folders, or to one that has it, or is in it.
    pub(crate) fn shares_folder(&self, others: &[String]) -> bool {
        let is_within = |inner: &String, outer: &String| Path::new(inner).starts_with(outer);
        self.folders.iter().any(|own| others.iter().any(|other| is_within(own, other) || is_within(other, own)))
    }

    /// Whether it shares a volume with another task of its node.
    pub(crate) fn shares_volume(&self, other: &Self) -> bool {
        self.volumes.iter().any(|name| other.volumes.contains(name))
    }
}
