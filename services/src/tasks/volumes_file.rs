//! The file `volumes.json` in the agent's state directory: the machines that this agent has heard of, and its own one. A machine that boots
//! last after a power cut is known only from here.
//!
//! A new field needs a default.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use gossipd::record::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::engine::roots::has_files;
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

/// The last look into the empty homes of this machine, when the agent ends. Their tasks may have written a moment ago.
///
/// # Errors
/// The file cannot be read or written.
pub(crate) fn note_files(state_dir: &Path) -> Result<()> {
    let path = path(state_dir);
    let Some(mut memory) = Memory::read(&path)? else { return Ok(()) };
    let Some(machine) = memory.machines.get_mut(&memory.node) else { return Ok(()) };
    let mut filled = machine.empty_homes(|_| true);
    filled.retain(|(_, folder)| has_files(Path::new(folder)));
    if filled.is_empty() {
        return Ok(());
    }

    filled.iter().for_each(|(name, _)| machine.note_files(name));
    machine.version = machine.version.saturating_add(1);
    memory.write(&path)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn last_look_notes_the_homes_that_have_got_files() {
        let dir = tempfile::tempdir().unwrap();
        let home = |name: &str| {
            fs::create_dir(dir.path().join(name)).unwrap();
            json!({ "disks": { "folder": { "path": dir.path().join(name) } } })
        };
        let machine = json!({ "version": 5, "volumes": { "conf": home("conf"), "data": home("data") } });
        let node = NodeId::from_bytes([1; 16]);
        let machines = [(node, serde_json::from_value(machine).unwrap())].into();
        Memory { cluster: ClusterId::from_bytes([2; 16]), node, machines }.write(&path(dir.path())).unwrap();
        fs::write(dir.path().join("data/row"), "").unwrap();

        note_files(dir.path()).unwrap();
        let machine = Memory::read(&path(dir.path())).unwrap().unwrap().machines.remove(&node).unwrap();
        let empty = Vec::from_iter(machine.empty_homes(|_| true).into_iter().map(|(name, _)| name));
        assert_eq!((machine.version, empty), (6, vec!["conf".to_owned()]));
    }
}
