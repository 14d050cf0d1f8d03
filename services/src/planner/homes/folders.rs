//! Where slot 1 starts if it has written to a local folder of the host: the section "Folders of the host" of
//! `docs/volume-rules.md`.
//!
//! Unlike a named volume, a folder exists only where an operator has made it, and may have any files. So only a task makes it a home. The
//! first start never waits, and no other service follows it.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Cause, Home, Nodes, Volumes, Wait, obstacle};
use crate::model::fields::{CACHE, named_caches};
use crate::model::service::ServiceSpec;
use crate::model::task::ServiceRef;
use crate::model::volumes::folders::{Kind, SLOT, normal_path};
use crate::model::volumes::known::Machines;
use crate::model::volumes::last_folders::LastUse;
use crate::model::volumes::machine::Machine;
use crate::planner::plan::{Service, View};

/// What the folders of a service mean for its first slot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Folders {
    pub(crate) home: Option<FolderHome>,
    /// Without a home: the nodes that may have its files.
    pub(crate) preferred: BTreeSet<NodeId>,
    /// No other machine reaches any path that its last task has written.
    pub(crate) are_local: bool,
}

/// The machine on which the slot has written to local folders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FolderHome {
    pub(crate) node: NodeId,
    pub(crate) paths: Vec<String>,
    /// The constraints rule the node out.
    pub(crate) is_excluded: bool,
    /// The other nodes that have files in all these folders.
    pub(crate) filled: BTreeSet<NodeId>,
    /// The value of the label `gossipd.volumes` with which the task does without these folders, and keeps its volumes.
    pub(crate) cache_label: String,
}

/// The writable paths of one service, on all machines.
pub(crate) struct Paths<'a> {
    machines: &'a Machines,
    spec: &'a ServiceSpec,
    /// Their sources are its written volumes.
    names: Volumes,
}

impl<'a> Paths<'a> {
    /// None: the service has no such path, or no slot that could stay with it.
    pub(crate) fn new(machines: &'a Machines, id: &str, spec: &'a ServiceSpec) -> Option<Self> {
        let written: Vec<_> = spec.paths_of_first_slot().map(str::to_owned).collect();
        if written.is_empty() {
            return None;
        }
        let service = ServiceRef { id: id.to_owned(), name: spec.name.clone() };
        Some(Self {
            machines,
            spec,
            names: Volumes { service, labels: spec.labels.clone(), written, ..Volumes::default() },
        })
    }

    fn path(&self, source: &str, node: NodeId, machine: &Machine) -> String {
        normal_path(&self.names.name(source, SLOT, node, machine))
    }

    /// Its paths on a machine, each with the last use on any machine.
    pub(crate) fn on(&self, node: NodeId, machine: &Machine) -> Vec<(String, Option<LastUse<'a>>)> {
        self.names.written.iter().map(|source| (self.path(source, node, machine), self.last(source))).collect()
    }

    fn last(&self, source: &str) -> Option<LastUse<'a>> {
        self.machines.last_folder(&self.spec.name, |node, machine| self.path(source, node, machine))
    }

    /// Whether the agents record where the first slot runs. A service that was a singleton keeps its home at any scale.
    pub(crate) fn are_followed(&self) -> bool {
        self.spec.is_singleton() || self.names.written.iter().any(|source| self.last(source).is_some())
    }

    /// Whether a machine has recorded that the service uses any of its paths.
    pub(crate) fn are_recorded_on(&self, node: NodeId) -> bool {
        let mut folders = self.machines.get(node).into_iter().flat_map(|machine| machine.folders.values());
        folders.any(|folder| folder.used_by(&self.spec.name).is_some())
    }

    /// The nodes that have files at all these paths.
    fn filled(&self, sources: &[&String]) -> BTreeSet<NodeId> {
        let is_filled = |(node, machine): &(NodeId, &Machine)| {
            let folder = |source: &str| machine.folders.get(&self.path(source, *node, machine));
            sources.iter().all(|source| folder(source).is_some_and(|folder| folder.has_files))
        };
        self.machines.iter().filter(is_filled).map(|(node, _)| node).collect()
    }

    /// The node on which a service that no longer runs has written to one of these folders last. A renamed database finds its rows there.
    fn inherited(&self, sources: &[&String], has_ended: impl Fn(&str) -> bool) -> Option<NodeId> {
        let mut former = Vec::new();
        for (node, machine) in self.machines.iter() {
            for path in sources.iter().map(|source| self.path(source, node, machine)) {
                let Some(folder) = machine.folders.get(&path).filter(|folder| folder.is_kept()) else { continue };
                if !self.machines.is_folder_given_up(node, &path) {
                    former.extend(
                        folder.uses.iter().filter(|used| has_ended(&used.service)).map(|used| (used.stamp, node)),
                    );
                }
            }
        }
        former.into_iter().max().map(|(_, node)| node)
    }

    fn cache_label(&self, sources: &[&String]) -> String {
        if !self.spec.has_named_volumes() {
            return CACHE.to_owned();
        }
        let caches = named_caches(&self.spec.labels).chain(sources.iter().map(|source| source.as_str()));
        format!("{CACHE}:{}", Vec::from_iter(caches).join(","))
    }

    /// `is_excluded`: whether the constraints rule a node out. `has_ended`: whether the service with this name wants no task.
    pub(crate) fn folders(&self, is_excluded: impl Fn(NodeId) -> bool, has_ended: impl Fn(&str) -> bool) -> Folders {
        if self.spec.has_shared_volumes() {
            return Folders::default();
        }
        let is_local = |last: LastUse<'_>| matches!(last.folder.kind, Kind::Local | Kind::NoFolder);
        let are_local = self.names.written.iter().all(|source| self.last(source).is_some_and(is_local));

        let sources: Vec<_> = self.names.written.iter().filter(|source| !self.spec.is_cache(source)).collect();
        let (given_up, mut kept): (Vec<_>, Vec<_>) = (sources.iter())
            .filter_map(|source| Some((*source, self.last(source).filter(|last| last.folder.kind == Kind::Local)?)))
            .partition(|(_, last)| self.machines.is_folder_given_up(last.node, last.path));
        let Some(node) = kept.iter().max_by_key(|(_, last)| last.used.stamp).map(|(_, last)| last.node) else {
            let preferred = if !given_up.is_empty() {
                // An operator may have restored the files.
                self.filled(&Vec::from_iter(given_up.iter().map(|(source, _)| *source)))
            } else if self.spec.is_singleton() {
                self.inherited(&sources, has_ended).into_iter().collect()
            } else {
                BTreeSet::new()
            };
            return Folders { home: None, preferred, are_local };
        };

        kept.retain(|(_, last)| last.node == node);
        let sources: Vec<_> = kept.iter().map(|(source, _)| *source).collect();
        let mut filled = self.filled(&sources);
        filled.remove(&node);
        let home = FolderHome {
            node,
            paths: kept.iter().map(|(_, last)| last.path.to_owned()).collect(),
            is_excluded: is_excluded(node),
            filled,
            cache_label: self.cache_label(&sources),
        };
        Folders { home: Some(home), preferred: BTreeSet::new(), are_local }
    }
}

impl Folders {
    /// Where the next task of the first slot starts. `of_volumes`: what its named volumes demand.
    pub(crate) fn narrow(&self, view: View<'_>, service: &Service, of_volumes: Option<Home>) -> Option<Home> {
        match (&self.home, of_volumes) {
            (_, Some(waits @ Home::Waits(_))) => Some(waits),
            (Some(home), of_volumes) => Some(home.narrow(view, service, of_volumes.as_ref())),
            (None, of_volumes) if self.preferred.is_empty() => of_volumes,
            (None, None) => Some(Home::Anywhere(Nodes { preferred: self.preferred.clone(), ..Nodes::default() })),
            (None, Some(Home::Anywhere(nodes))) => {
                Some(Home::Anywhere(Nodes { preferred: self.preferred.clone(), ..nodes }))
            }
            (None, of_volumes) => of_volumes,
        }
    }
}

impl FolderHome {
    fn narrow(&self, view: View<'_>, service: &Service, of_volumes: Option<&Home>) -> Home {
        // Volumes that no service writes only attract their readers.
        let of_volumes = of_volumes.filter(|home| service.has_homes() || matches!(home, Home::Reading(_)));
        let has_volumes = |node: NodeId| of_volumes.is_none_or(|home| home.allows(node));
        let waits = |cause| Home::Waits(Wait::Folder { home: self.clone(), cause });

        // Only `volume move` and `volume use` give the slot a home on another node.
        let has_moved = matches!(of_volumes, Some(Home::Own(_))) && !has_volumes(self.node);
        if self.is_excluded || has_moved {
            let is_open = |node: &NodeId| has_volumes(*node) && view.may_start(service, *node);
            let open: BTreeSet<_> = self.filled.iter().copied().filter(is_open).collect();
            return match open.first() {
                // The task would start empty.
                None => waits(self.is_excluded.then_some(Cause::Excluded)),
                Some(node) if open.len() == 1 => Home::Found(*node),
                Some(_) => Home::Reading(open),
            };
        }
        if !has_volumes(self.node) {
            return waits(None);
        }

        let is_missing =
            |path: &String| view.storage.machines.folder(self.node, path).is_some_and(|folder| folder.is_missing);
        let cause = obstacle(view, service, self.node, self.paths.iter().any(is_missing));
        cause.map_or(Home::Own(self.node), |cause| waits(Some(cause)))
    }
}
