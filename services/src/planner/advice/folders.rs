//! What people read about [local folders](crate::planner::homes::folders).

use gossipd::record::NodeId;

use super::{Advice, NAMED_MAX, forget_command, problem};
use crate::model::fields::{CACHE, SHARED};
use crate::model::problem::Problem;
use crate::model::volumes::folders::SLOT;
use crate::model::volumes::known::Machines;
use crate::planner::homes::folders::FolderHome;
use crate::planner::homes::{Cause, Place};

impl Advice<'_> {
    /// `cause`: why the node takes no task; none: the volumes of the task are on another node.
    pub(super) fn of_folder(&self, home: &FolderHome, cause: Option<Cause>) -> Problem {
        let (name, all) = (self.machines.name(home.node), home.paths.join(", "));
        let forget = forget_command(self.machines, home.node, &home.paths);
        let (what, cure) = match cause {
            Some(cause) if self.slot != SLOT => {
                let (state, cure) = self.state(home.node, cause);
                let cure = if cause == Cause::Missing { format!("mount its disk on {name}") } else { cure };
                let state = if cause == Cause::Missing { "lacks the disk" } else { state };
                return problem(
                    format!("waits for {name}, which {state}, and has the files in {all}"),
                    format!("{cure}. If the job can do without them: '{}'", self.label(&home.cache_label)),
                );
            }
            Some(Cause::Missing) => return self.of_missing_folder(home),
            None => (
                format!("waits for the files of its folder {all}, which are on {name}, apart from its volumes"),
                "scale the service to 0, and copy the folder to the node of the volumes".to_owned(),
            ),
            Some(Cause::Excluded) if home.is_excluded => (
                format!("waits for {name}, which does not meet the constraints, and has its folder {all}")
                    + &home.outdated.map_or_else(String::new, |node| {
                        format!(
                            "; the files on {} are from before its move; touch one of them if they are current",
                            self.machines.name(node)
                        )
                    }),
                "scale the service to 0, and copy the folder to a node that meets them".to_owned(),
            ),
            Some(cause) => {
                let (state, cure) = self.state(home.node, cause);
                (
                    format!("waits for {name}, which {state}, and has its folder {all}"),
                    format!(
                        "{cure}, or scale the service to 0, copy the folder to another node, and name that node in a constraint"
                    ),
                )
            }
        };
        // The label `shared` is about all mounts, and would release the named volumes, too.
        let shared =
            if home.cache_label == CACHE { " If all machines reach them: gossipd.volumes=shared." } else { "" };
        let cache = self.label(&home.cache_label);
        problem(
            what,
            format!(
                "{cure}. If the task only reads the folder, mount it with :ro. If it can start without the files: '{cache}'.{shared} To give them up: '{forget}'"
            ),
        )
    }

    fn of_missing_folder(&self, FolderHome { node, paths, .. }: &FolderHome) -> Problem {
        let (name, folder) = (self.machines.name(*node), |path: &String| self.machines.folder(*node, path));
        let missing =
            Vec::from_iter(paths.iter().filter(|path| folder(path).is_some_and(|folder| folder.is_missing)).cloned());
        let cure = match missing.first().and_then(folder).and_then(|folder| folder.disks.folder.as_ref()) {
            Some(recorded) if recorded.disk.point != "/" => {
                format!("mount {} at {} on {name}", recorded.disk, recorded.disk.point)
            }
            _ => format!("unmount the other disk from the folder on {name}"),
        };
        problem(
            format!("waits for {name}, where the disk of its folder {} is not mounted", missing.join(", ")),
            format!("{cure}. To start without that disk: '{}'", forget_command(self.machines, *node, &missing)),
        )
    }
}

/// Why a task does not start. `drive`: where its path was on a network drive.
pub(crate) fn of_bare_mount_point(machines: &Machines, path: &str, (node, drive): &Place) -> String {
    let forget = forget_command(machines, *node, std::slice::from_ref(drive));
    format!("the network drive of {path} is not mounted: mount it, or start without it after '{forget}'")
}

/// See [`Folders::off_drive`](crate::planner::homes::folders::Folders::off_drive).
pub(crate) fn of_folder_off_drive(machines: &Machines, service: &str, (node, path): &Place) -> Problem {
    let (name, forget) = (machines.name(*node), forget_command(machines, *node, std::slice::from_ref(path)));
    let shared = Advice { machines, service, slot: SLOT }.label(SHARED);
    problem(
        format!(
            "task {service}.{SLOT} has started on local files in {path} on {name}, but that path was on a network drive"
        ),
        format!(
            "mount the drive, and restart the task. If {name} is the file server: '{shared}'. If the data has moved there for good, scale the service to 0, and run '{forget}'"
        ),
    )
}

/// The warning for the removal of a node; none: no service has data in its folders.
pub(super) fn of_removal(machines: &Machines, node: NodeId) -> Option<String> {
    let is_home = |path: &&String| machines.is_last_folder(node, path) && !machines.is_folder_given_up(node, path);
    let paths = Vec::from_iter(machines.get(node)?.folders.keys().filter(is_home).take(NAMED_MAX).cloned());
    (!paths.is_empty()).then(|| {
        format!(
            "{} has the data in the folder {}: tasks that need it wait until the machine joins again. To give the data up: '{}'",
            machines.name(node),
            paths.join(", "),
            forget_command(machines, node, &paths)
        )
    })
}
