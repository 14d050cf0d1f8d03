//! Where slot 1 starts if it has written to a local folder of the host: the section "Folders of the host" of
//! `docs/volume-rules.md`.
//!
//! Unlike a named volume, a folder exists only where an operator has made it, and may have any files. So only a task makes it a home.
//! [`first_start`] has the slots without a home.

mod first_start;

use std::collections::BTreeSet;

use gossipd::record::NodeId;

pub(crate) use self::first_start::{FirstStart, Surroundings};
use super::{Cause, Home, Nodes, Place, Volumes, Wait, obstacle};
use crate::model::fields::{CACHE, named_caches};
use crate::model::mutants::Mutant;
use crate::model::service::ServiceSpec;
use crate::model::task::ServiceRef;
use crate::model::volumes::folders::{FolderUse, HostFolder, Kind, SLOT, normal_path};
use crate::model::volumes::known::Machines;
use crate::model::volumes::last_folders::LastUse;
use crate::model::volumes::machine::Machine;
use crate::planner::plan::{Service, View};

/// What the folders of a service mean for its first slot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Folders {
    pub(crate) home: Option<FolderHome>,
    /// The slot has no home, and a machine may have its files.
    pub(crate) first: Option<FirstStart>,
    /// The service is a job that would follow a singleton with one of its paths.
    pub(crate) may_follow: bool,
    /// Without a home: the nodes that may have its files.
    pub(crate) preferred: BTreeSet<NodeId>,
    /// No other machine reaches any path that its last task has written.
    pub(crate) are_local: bool,
    /// Its last task has found a local folder with files, where earlier tasks had a network drive.
    pub(crate) off_drive: Option<Place>,
}

/// The machine on which the slot has written to local folders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FolderHome {
    pub(crate) node: NodeId,
    pub(crate) paths: Vec<String>,
    /// The constraints rule the node out.
    pub(crate) is_excluded: bool,
    /// The other nodes that have current files in all these folders.
    pub(crate) filled: BTreeSet<NodeId>,
    /// A node that meets the constraints, and whose files are from before a move.
    pub(crate) outdated: Option<NodeId>,
    /// The value of the label `gossipd.volumes` with which the task does without these folders, and keeps its volumes.
    pub(crate) cache_label: String,
}

/// The writable paths of one service, on all machines.
pub(crate) struct Paths<'a> {
    machines: &'a Machines,
    spec: &'a ServiceSpec,
    /// Their sources are its written volumes.
    names: Volumes,
    /// All agents have the rules of this one.
    is_current: bool,
}

impl<'a> Paths<'a> {
    /// None: the service has no such path, or no slot that could stay with it.
    pub(crate) fn new(machines: &'a Machines, id: &str, spec: &'a ServiceSpec, is_current: bool) -> Option<Self> {
        let written: Vec<_> = spec.paths_of_first_slot().map(str::to_owned).collect();
        if written.is_empty() {
            return None;
        }
        let service = ServiceRef { id: id.to_owned(), name: spec.name.clone() };
        Some(Self {
            machines,
            spec,
            is_current,
            names: Volumes { service, labels: spec.labels.clone(), written, ..Volumes::default() },
        })
    }

    fn path(&self, source: &str, node: NodeId, machine: &Machine) -> String {
        normal_path(&self.names.name(source, SLOT, node, machine))
    }

    /// Its paths on a machine, each with its source in the spec, and with the last use on any machine.
    pub(crate) fn on(&self, node: NodeId, machine: &Machine) -> Vec<(&str, String, Option<LastUse<'a>>)> {
        let sources = self.names.written.iter();
        sources.map(|source| (source.as_str(), self.path(source, node, machine), self.last(source))).collect()
    }

    /// What each machine has at a path.
    fn everywhere(&self, source: &str) -> impl Iterator<Item = (NodeId, &'a String, &'a HostFolder)> {
        self.machines.iter().filter(|(_, machine)| !machine.folders.is_empty()).filter_map(move |(node, machine)| {
            let (path, folder) = machine.folders.get_key_value(&self.path(source, node, machine))?;
            Some((node, path, folder))
        })
    }

    /// Where the slot has left its files. Another service may have taken them to a further machine since, as after a rename.
    fn last(&self, source: &str) -> Option<LastUse<'a>> {
        let own = self.machines.last_folder(&self.spec.name, |node, machine| self.path(source, node, machine));
        let places = std::iter::successors(own, |last| self.moved_to(source, last.folder));
        places.take(self.machines.iter().count()).last()
    }

    /// Where the files of a folder have gone: a service that has written here has served on another machine since, and this service had
    /// ended here by then. None: that has not happened, or a file here has changed since.
    pub(crate) fn moved_to(&self, source: &str, folder: &HostFolder) -> Option<LastUse<'a>> {
        if !self.is_current || !folder.is_kept() || Mutant::FormerHomeCounts.is_active() {
            return None;
        }
        let target = |mover: &FolderUse| {
            let mut later = self.machines.later_folders(mover, |node, machine| self.path(source, node, machine));
            let moved_ms = later.first()?.used.stamp;
            let had_ended = |used: &&FolderUse| *used == mover || used.until_ms() < mover.until_ms().max(moved_ms);
            let last = folder.uses.iter().filter(had_ended).max_by_key(|used| used.until_ms())?;
            later.pop().filter(|_| !last.is_changed && folder.used_by(&self.spec.name).as_ref().is_none_or(had_ended))
        };
        folder.uses.iter().filter_map(target).max_by_key(|found| found.used.stamp)
    }

    /// A machine that shows a path to be on a network drive: that of its last use, or else one that meets the constraints.
    pub(crate) fn drive(&self, source: &str, is_excluded: impl Fn(NodeId) -> bool) -> Option<Place> {
        let on_drive = |(node, path, folder): (NodeId, &String, &HostFolder)| {
            let counts = folder.kind == Kind::Network && !self.machines.is_folder_given_up(node, path);
            counts.then(|| (node, path.clone()))
        };
        let all = || self.everywhere(source);
        let has_run = |folder: &HostFolder| folder.uses.iter().any(|used| !used.is_pending);
        let own = self.last(source).and_then(|last| all().find(|(node, ..)| *node == last.node));
        match own.or_else(|| all().filter(|(.., folder)| has_run(folder)).max_by_key(|(.., folder)| folder.stamp())) {
            Some(last) => on_drive(last),
            None => all().filter(|(node, ..)| !is_excluded(*node)).find_map(on_drive),
        }
    }

    /// Whether the agents record where the first slot runs. A service that was a singleton keeps its home at any scale.
    pub(crate) fn are_followed(&self) -> bool {
        self.spec.is_singleton() || !self.spec.is_job() && self.has_run()
    }

    pub(crate) fn has_run(&self) -> bool {
        self.names.written.iter().any(|source| self.last(source).is_some())
    }

    /// Its paths that are no caches, each with the folder in which the slot has its files.
    fn own(&self) -> Vec<(&String, Option<LastUse<'a>>)> {
        let counts =
            |last: &LastUse<'_>| !self.spec.is_job() && !self.machines.is_folder_given_up(last.node, last.path);
        let sources = self.names.written.iter().filter(|source| !self.spec.is_cache(source));
        sources.map(|source| (source, self.last(source).filter(counts))).collect()
    }

    /// Whether the slot has ended without a file in these folders, and a later task has written files on another machine.
    fn is_overtaken(&self, kept: &[(&String, LastUse<'a>)]) -> bool {
        let is_empty = |last: &LastUse<'_>| !last.folder.has_files && !last.folder.is_missing;
        let has_successor = |(source, last): &(&String, LastUse<'_>)| {
            self.everywhere(source).any(|(.., folder)| folder.is_filled() && folder.stamp() > last.used.until_ms())
        };
        self.is_current && kept.iter().all(|(_, last)| is_empty(last)) && kept.iter().any(has_successor)
    }

    /// The machine with its local folders, whatever the constraints say.
    pub(crate) fn home(&self) -> Option<NodeId> {
        let kept = on_home(self.own());
        kept.first().filter(|_| !self.is_overtaken(&kept)).map(|(_, last)| last.node)
    }

    /// Whether a machine has recorded that the service uses any of its paths.
    pub(crate) fn are_recorded_on(&self, node: NodeId) -> bool {
        let mut folders = self.machines.get(node).into_iter().flat_map(|machine| machine.folders.values());
        folders.any(|folder| folder.used_by(&self.spec.name).is_some())
    }

    /// The nodes that have files at all these paths, each with whether these files are current.
    fn filled(&self, sources: &[&String]) -> Vec<(NodeId, bool)> {
        let judge = |(node, machine): (NodeId, &Machine)| {
            let is_current = |source: &&String| {
                let folder = machine.folders.get(&self.path(source, node, machine)).filter(|it| it.is_filled())?;
                Some(self.moved_to(source, folder).is_none())
            };
            Some((node, sources.iter().map(is_current).collect::<Option<Vec<_>>>()?.into_iter().all(|is| is)))
        };
        self.machines.iter().filter_map(judge).collect()
    }

    fn cache_label(&self, sources: &[&String]) -> String {
        if !self.spec.has_named_volumes() {
            return CACHE.to_owned();
        }
        let caches = named_caches(&self.spec.labels).chain(sources.iter().map(|source| source.as_str()));
        format!("{CACHE}:{}", Vec::from_iter(caches).join(","))
    }

    pub(crate) fn folders(&self, around: &dyn Surroundings) -> Folders {
        if self.spec.has_shared_volumes() {
            return Folders::default();
        }
        let is_local = |last: LastUse<'_>| matches!(last.folder.kind, Kind::Local | Kind::NoFolder);
        let are_local = self.names.written.iter().all(|source| self.last(source).is_some_and(is_local));

        let own = self.own();
        let mut lasts = own.iter().filter_map(|(_, last)| last.as_ref());
        let off_drive = lasts.rfind(|last| last.folder.kind != Kind::Local && last.folder.has_files);
        let off_drive = off_drive.map(|last| (last.node, last.path.to_owned()));
        let open = Vec::from_iter(own.iter().filter(|(_, last)| last.is_none()).map(|(source, _)| *source));
        let kept = on_home(own);
        let Some(node) = kept.first().map(|(_, last)| last.node) else {
            let may_follow = self.spec.is_job() && !open.is_empty();
            return Folders { are_local, off_drive, may_follow, ..self.without_home(&open, around) };
        };

        let sources: Vec<_> = kept.iter().map(|(source, _)| *source).collect();
        // An empty home gives way only to a folder that a new service would take.
        let anew = self.is_overtaken(&kept).then(|| self.without_home(&sources, around));
        if let Some(anew) = anew.filter(|anew| !anew.preferred.is_empty()) {
            return Folders { are_local, off_drive, ..anew };
        }
        let others = Vec::from_iter(self.filled(&sources).into_iter().filter(|(other, _)| *other != node));
        let home = FolderHome {
            node,
            paths: kept.iter().map(|(_, last)| last.path.to_owned()).collect(),
            is_excluded: around.excludes(node),
            filled: others.iter().filter(|(_, is_current)| *is_current).map(|(other, _)| *other).collect(),
            outdated: others.iter().find(|(other, is_current)| !is_current && !around.excludes(*other)).map(|it| it.0),
            cache_label: self.cache_label(&sources),
        };
        Folders { home: Some(home), are_local, off_drive, ..Folders::default() }
    }
}

/// Of the folders of a slot, the local ones on the machine where it has run last.
fn on_home<'s, 'a>(own: Vec<(&'s String, Option<LastUse<'a>>)>) -> Vec<(&'s String, LastUse<'a>)> {
    let mut kept = Vec::from_iter(own.into_iter().filter_map(|(source, last)| Some((source, last?))));
    kept.retain(|(_, last)| last.folder.kind == Kind::Local);
    let node = kept.iter().max_by_key(|(_, last)| last.used.stamp).map(|(_, last)| last.node);
    kept.retain(|(_, last)| Some(last.node) == node);
    kept
}

impl Folders {
    /// The slot that they are about.
    pub(crate) fn slot(&self) -> u32 {
        self.first.as_ref().map_or(SLOT, |first| first.slot)
    }

    /// Where the next task of that slot starts. `of_volumes`: what its named volumes demand.
    pub(crate) fn narrow(&self, view: View<'_>, service: &Service, of_volumes: Option<Home>) -> Option<Home> {
        let preferring = |nodes| Home::Anywhere(Nodes { preferred: self.preferred.clone(), ..nodes });
        let first = |nodes: &Nodes| self.first.as_ref()?.home(view, service, nodes);
        match (&self.home, of_volumes) {
            (_, Some(waits @ Home::Waits(_))) => Some(waits),
            (Some(home), of_volumes) => Some(home.narrow(view, service, of_volumes.as_ref())),
            (None, None) => {
                first(&Nodes::default()).or((!self.preferred.is_empty()).then(|| preferring(Nodes::default())))
            }
            (None, Some(Home::Anywhere(nodes))) => first(&nodes)
                .or_else(|| Some(if self.preferred.is_empty() { Home::Anywhere(nodes) } else { preferring(nodes) })),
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

        self.obstacle(view, service).map_or(Home::Own(self.node), |cause| waits(Some(cause)))
    }

    fn obstacle(&self, view: View<'_>, service: &Service) -> Option<Cause> {
        let is_missing =
            |path: &String| view.storage.machines.folder(self.node, path).is_some_and(|folder| folder.is_missing);
        obstacle(view, service, self.node, self.paths.iter().any(is_missing))
    }
}
