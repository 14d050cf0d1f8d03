//! The file `volumes.json` in the agent's state directory: the machines that this agent has heard of, and its own one. A machine that boots
//! last after a power cut is known only from here.
//!
//! A new field needs a default. 0.3.0 does not know the file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use gossipd::record::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::host::files::{if_found, write_file};
use crate::model::volumes::machine::Machine;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    pub(crate) cluster: ClusterId,
    /// The node of this machine.
    pub(crate) node: NodeId,
    pub(crate) machines: BTreeMap<NodeId, Machine>,
}

pub(crate) fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("volumes.json")
}

impl Memory {
    /// # Errors
    /// There is a file that cannot be read.
    pub(crate) fn read(path: &Path) -> Result<Option<Self>> {
        let shown = || format!("cannot read {}", path.display());
        let Some(text) = if_found(fs::read(path)).with_context(shown)? else { return Ok(None) };
        serde_json::from_slice(&text).map(Some).with_context(shown)
    }

    /// # Errors
    /// The file cannot be written. It stays as it was.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        write_file(path, &serde_json::to_vec(self)?)
    }
}
