//! On which machine a service has used a [folder of the host](super::folders) last. The highest stamp counts. Pure.

use gossipd::record::NodeId;

use super::folders::{FolderUse, HostFolder, Kind};
use super::known::Machines;
use super::machine::Machine;

/// Where a service has used a folder last.
#[derive(Debug, Clone)]
pub(crate) struct LastUse<'a> {
    pub(crate) node: NodeId,
    pub(crate) path: &'a str,
    pub(crate) folder: &'a HostFolder,
    pub(crate) used: &'a FolderUse,
}

impl Machines {
    pub(crate) fn folder(&self, node: NodeId, path: &str) -> Option<&HostFolder> {
        self.get(node)?.folders.get(path)
    }

    /// Where a service has used a folder last. `path_on`: its path on a machine.
    pub(crate) fn last_folder(
        &self,
        service: &str,
        path_on: impl Fn(NodeId, &Machine) -> String,
    ) -> Option<LastUse<'_>> {
        let with_folders = self.iter().filter(|(_, machine)| !machine.folders.is_empty());
        let uses = with_folders.filter_map(|(node, machine)| {
            let (path, folder) = machine.folders.get_key_value(&path_on(node, machine))?;
            // A start on a node that lacks the path will fail.
            let used = folder.used_by(service).filter(|used| !used.is_pending || folder.kind == Kind::Local)?;
            Some(LastUse { node, path, folder, used })
        });
        uses.max_by_key(|found| (found.used.stamp, found.node))
    }

    /// Where the service of a use has served since, in that order, except in folders that an operator has given up.
    pub(crate) fn later_folders(
        &self,
        earlier: &FolderUse,
        path_on: impl Fn(NodeId, &Machine) -> String,
    ) -> Vec<LastUse<'_>> {
        let uses = self.iter().filter(|(_, machine)| !machine.folders.is_empty()).filter_map(|(node, machine)| {
            let (path, folder) = machine.folders.get_key_value(&path_on(node, machine))?;
            let used = folder.used_by(&earlier.service).filter(|used| used.stamp > earlier.stamp)?;
            let counts = used.may_have_served() && folder.is_kept() && !self.is_folder_given_up(node, path);
            counts.then_some(LastUse { node, path, folder, used })
        });
        let mut uses = Vec::from_iter(uses);
        uses.sort_by_key(|found| (found.used.stamp, found.node));
        uses
    }

    /// Whether an operator has given up a folder, and no task has started on it since.
    pub(crate) fn is_folder_given_up(&self, node: NodeId, path: &str) -> bool {
        self.folder(node, path).is_some_and(|folder| self.is_given_up_since(node, path, folder.stamp()))
    }

    /// Whether a service has used a local folder last.
    pub(crate) fn is_last_folder(&self, node: NodeId, path: &str) -> bool {
        let is_last = |used: &FolderUse| {
            self.last_folder(&used.service, |_, _| path.to_owned()).is_some_and(|last| last.node == node)
        };
        self.folder(node, path).is_some_and(|folder| folder.is_kept() && folder.uses.iter().any(is_last))
    }

    /// The stamp for a start on a folder. It is above all known stamps, whatever the clocks say.
    pub(crate) fn next_folder_stamp(&self, now_ms: u64) -> u64 {
        let folders = self.iter().flat_map(|(_, machine)| machine.folders.values());
        folders.map(|folder| folder.stamp().saturating_add(1)).fold(now_ms, u64::max)
    }
}
