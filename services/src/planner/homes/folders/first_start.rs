//! Where a slot without a home finds its files: a new or renamed singleton, or a job with one slot, such as a backup.
//!
//! Any program may have written a folder, so the slot goes only where the choice is clear, and waits only if all other nodes would start
//! it empty.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{FolderHome, Folders, Paths};
use crate::model::mutants::Mutant;
use crate::model::volumes::folders::{FolderUse, HostFolder, SLOT};
use crate::planner::homes::{Home, Nodes, Wait};
use crate::planner::plan::{Service, View};

/// How long a first start waits for a node to look at its folders, in milliseconds. Its disk may hang.
const SURVEY_WAIT_MS: u64 = 15_000;
/// Each machine has its own files there, although it may have none at present.
const OF_SYSTEM: [&str; 3] = ["/tmp", "/var/tmp", "/var/log"];

/// What a service has to know of the nodes and of other services.
pub(crate) trait Surroundings {
    /// Whether the constraints rule a node out.
    fn excludes(&self, node: NodeId) -> bool;
    fn is_listed(&self, node: NodeId) -> bool;
    /// Whether a node is up and active.
    fn is_ready(&self, node: NodeId) -> bool;
    /// Whether the service with this name wants a task on a path.
    fn wants(&self, service: &str, path: &str) -> bool;
    /// Whether a live task of another service that wants it writes to a folder.
    fn is_written(&self, node: NodeId, path: &str) -> bool;
    /// The older singletons that want a path, have no home, and could start on one of these nodes. For a job, all with that path count, even if they rest.
    fn earlier_singletons(&self, path: &str, nodes: &[NodeId]) -> usize;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FirstStart {
    pub(super) slot: u32,
    /// A path at which the agents have to look first.
    path: String,
    /// The machine with the files, if the path is empty on all other nodes. Otherwise the slot only prefers it.
    pub(crate) source: Option<FolderHome>,
}

/// A local folder that may have the files of a slot.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    node: NodeId,
    path: &'a String,
    folder: &'a HostFolder,
}

/// What one path says.
struct Draw<'a> {
    source: &'a String,
    chosen: Option<Candidate<'a>>,
    /// The folders that the slot may take, and whether no other folder has files.
    open: Vec<Candidate<'a>>,
    is_alone: bool,
}

impl<'a> Paths<'a> {
    fn candidates(&self, source: &str, around: &dyn Surroundings) -> Vec<Candidate<'a>> {
        let counts = |(node, path, folder): &(NodeId, &String, &HostFolder)| {
            (folder.is_kept() || folder.is_filled())
                && around.is_listed(*node)
                && !around.excludes(*node)
                && !self.machines.is_folder_given_up(*node, path)
                && self.moved_to(source, folder).is_none()
        };
        let mut all = Vec::from_iter(self.everywhere(source).filter(counts));
        // Of two services with one path, only one may write files.
        if all.iter().any(|(.., folder)| folder.has_files) {
            all.retain(|(.., folder)| folder.has_files || folder.is_missing);
        }
        all.sort_by_key(|(.., folder)| Reverse(folder.stamp()));
        all.into_iter().map(|(node, path, folder)| Candidate { node, path, folder }).collect()
    }

    /// A singleton takes the home of a service that has ended, or else the only folder with files.
    fn draw_singleton(
        &self,
        all: &[Candidate<'a>],
        around: &dyn Surroundings,
    ) -> (Option<Candidate<'a>>, Vec<Candidate<'a>>) {
        // A folder has room for as many services as have shared it last. So the folder of a running writer is its own.
        let room = |Candidate { node, path, folder }: &Candidate<'_>| {
            let (running, ended): (Vec<&FolderUse>, Vec<_>) =
                folder.uses.iter().partition(|used| around.wants(&used.service, path));
            let Some(last) = ended.iter().max_by_key(|used| used.stamp) else {
                return usize::from(running.is_empty() && !around.is_written(*node, path));
            };
            let heirs = running.iter().filter(|used| used.stamp >= last.until_ms()).count();
            ended.iter().filter(|used| used.until_ms() > last.stamp || *used == last).count().saturating_sub(heirs)
        };
        let open = Vec::from_iter(all.iter().flat_map(|it| std::iter::repeat_n(*it, room(it))));
        let clear = Vec::from_iter(open.iter().filter(|it| it.folder.is_kept() || open.len() == 1).copied());
        // Two new services with one path must not both take the same files.
        let nodes = Vec::from_iter(clear.iter().map(|it| it.node));
        let taken = clear.first().map_or(0, |first| around.earlier_singletons(first.path, &nodes));
        (clear.get(taken).copied(), open.into_iter().skip(taken).collect())
    }

    /// A job follows the only singleton that runs on a path, or else goes where such a singleton would.
    fn draw_job(
        &self,
        all: &[Candidate<'a>],
        around: &dyn Surroundings,
    ) -> (Option<Candidate<'a>>, Vec<Candidate<'a>>) {
        let runs = |it: &&Candidate<'_>| it.folder.uses.iter().any(|used| around.wants(&used.service, it.path));
        let running = Vec::from_iter(all.iter().filter(runs).copied());
        match running[..] {
            [] => (all.first().filter(|it| it.folder.is_kept() || all.len() == 1).copied(), all.to_vec()),
            [only] => (Some(only), running),
            _ => (None, running),
        }
    }

    /// Whether a path can decide where the slot starts. A job follows only the paths of singletons.
    fn draws(&self, source: &str, around: &dyn Surroundings) -> bool {
        let is_of_singleton = || {
            self.everywhere(source).any(|(.., folder)| folder.is_kept()) || around.earlier_singletons(source, &[]) > 0
        };
        self.spec.is_singleton() || self.spec.is_job() && is_of_singleton()
    }

    /// `sources`: the paths at which the slot has no files of its own.
    pub(super) fn without_home(&self, sources: &[&'a String], around: &dyn Surroundings) -> Folders {
        let draw = |source: &&'a String| {
            let all = self.candidates(source, around);
            let (chosen, open) =
                if self.spec.is_job() { self.draw_job(&all, around) } else { self.draw_singleton(&all, around) };
            let is_other = |it: &Candidate<'_>| it.folder.has_files && chosen.is_none_or(|own| own.node != it.node);
            Draw { source, chosen, open, is_alone: !all.iter().any(is_other) }
        };
        let draws = sources.iter().filter(|source| self.draws(source, around)).map(draw);
        let rank = |draw: &Draw<'_>| (draw.chosen.map(|it| (draw.is_alone, it.folder.stamp())), !draw.open.is_empty());
        let Some(Draw { source, chosen, open, is_alone }) = draws.max_by_key(rank) else { return Folders::default() };
        if !self.is_current || Mutant::FirstStartAnywhere.is_active() {
            let was_given_up = self.last(source).is_some();
            let known = open.iter().filter(|it| self.spec.is_singleton() && (was_given_up || it.folder.is_kept()));
            let preferred = known.take(if was_given_up { usize::MAX } else { 1 }).map(|it| it.node).collect();
            return Folders { preferred, ..Folders::default() };
        }

        let home = |Candidate { node, path, .. }: Candidate<'_>| FolderHome {
            node,
            paths: vec![path.clone()],
            is_excluded: false,
            filled: BTreeSet::new(),
            outdated: None,
            cache_label: self.cache_label(&[source]),
        };
        let is_worth_a_wait = |Candidate { path, folder, .. }: &Candidate<'_>| {
            let may_have_files =
                folder.has_files || folder.is_missing || folder.uses.iter().any(|used| used.ended == 0);
            is_alone && may_have_files && !OF_SYSTEM.contains(&path.as_str())
        };
        let first = FirstStart {
            slot: if self.spec.is_job() { 0 } else { SLOT },
            path: source.clone(),
            source: chosen.filter(is_worth_a_wait).map(home),
        };
        let preferred =
            chosen.filter(|it| around.is_ready(it.node) && !it.folder.is_missing).map_or(open, |it| vec![it]);
        Folders { first: Some(first), preferred: preferred.iter().map(|it| it.node).collect(), ..Folders::default() }
    }
}

impl FirstStart {
    /// None: the task starts on any of these nodes, which its named volumes allow.
    pub(super) fn home(&self, view: View<'_>, service: &Service, nodes: &Nodes) -> Option<Home> {
        let storage = view.storage;
        let is_late = |(node, services): &(&NodeId, &BTreeSet<String>)| {
            service.eligible.len() > 1 && service.eligible.contains(node) && !services.contains(&service.id)
        };
        let is_new =
            || storage.written_ms.get(&service.id).is_none_or(|(_, ms)| !view.clock.is_over(*ms, SURVEY_WAIT_MS));
        if let Some((node, _)) = storage.surveyed_folders.iter().find(is_late).filter(|_| is_new()) {
            return Some(Home::Waits(Wait::Unsurveyed((*node, self.path.clone()))));
        }

        let source = self.source.as_ref()?;
        match (source.obstacle(view, service), nodes.excluded.contains(&source.node)) {
            (None, false) => Some(Home::Found(source.node)),
            (cause, _) => Some(Home::Waits(Wait::Folder { home: source.clone(), cause })),
        }
    }
}
