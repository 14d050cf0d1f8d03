//! The last look at the folders of a task before its container starts. The planner has decided by a look that may be a minute old, or from
//! before a reboot.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use gossipd::record::NodeId;
use tokio::time::timeout;

use super::access::Interrupted;
use crate::cluster::Tables;
use crate::engine::api::Engine;
use crate::model::document::Document;
use crate::model::mutants::Mutant;
use crate::model::volumes::folders::{HostFolder, Interest, Kind, Seen};
use crate::planner::advice::of_bare_mount_point;

/// A disk that answers later hangs.
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// What a task has to find at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Expectation {
    /// The slot has no data there yet.
    Anything,
    /// The disk on which the last task has written.
    Home(Box<HostFolder>),
    /// The files that an operator has copied from the last home.
    Files,
    /// A network drive, or files as on its server. With the error otherwise.
    Drive(String),
}

/// The folders of a task, by their paths.
#[derive(Debug, Default)]
pub(crate) struct ExpectedFolders(pub(crate) BTreeMap<String, Expectation>);

impl ExpectedFolders {
    /// The paths of a singleton or a job on this node that were on network drives.
    pub(crate) fn on_drives(tables: &Tables, me: NodeId, document: &Document) -> Self {
        let machines = &tables.volumes.machines;
        let paths = tables.paths(&document.id, &document.spec);
        let paths = paths.filter(|paths| paths.are_followed() || document.spec.is_job());
        let (Some(paths), Some(machine)) = (paths, machines.get(me)) else { return Self::default() };
        let on_drive = |(source, path, _): (&str, String, _)| {
            let drive = paths.drive(source, |node| tables.excludes(document, node))?;
            let is_needed = !document.spec.is_cache(source) && !Mutant::StartsInMountPoint.is_active();
            let error = of_bare_mount_point(machines, &path, &drive);
            is_needed.then_some((path, Expectation::Drive(error)))
        };
        Self(paths.on(me, machine).into_iter().filter_map(on_drive).collect())
    }

    /// Empty: the task has no folders, or a disk hangs.
    pub(crate) async fn look(&self, engine: &dyn Engine) -> BTreeMap<String, Seen> {
        if self.0.is_empty() {
            return BTreeMap::new();
        }
        let paths = self.0.keys().map(|path| (path.clone(), Interest::Used)).collect();
        timeout(LOOK_TIMEOUT, engine.folders(paths)).await.unwrap_or_default()
    }

    /// # Errors
    /// A folder lacks the data of the slot.
    pub(crate) fn check(&self, seen: &BTreeMap<String, Seen>) -> Result<()> {
        for (path, expectation) in &self.0 {
            let is_met = match expectation {
                Expectation::Anything => true,
                Expectation::Home(recorded) => seen.get(path).is_some_and(|seen| !recorded.lacks_disk(seen)),
                Expectation::Files => seen.get(path).is_some_and(|seen| seen.root.has_files),
                Expectation::Drive(error) => {
                    let is_bare =
                        |seen: &Seen| matches!(seen.kind, Kind::Local | Kind::Unknown) && !seen.root.has_files;
                    ensure!(!seen.get(path).is_none_or(is_bare), "{error}");
                    true
                }
            };
            if !is_met {
                return Err(anyhow!("the folder {path} lacks the files of the last task").context(Interrupted));
            }
        }
        Ok(())
    }
}
