//! Where a task writes. Its record has that, so other nodes know it also when the service is gone.

use std::path::Path;

use serde::{Deserialize, Serialize};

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
}

impl Data {
    pub(crate) const fn is_none(&self) -> bool {
        self.volumes.is_empty() && self.folders.is_empty()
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
