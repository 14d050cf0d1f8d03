//! What people read about volumes: in `service ps`, in findings, and when they remove a node.
//!
//! A remedy names the commands that keep data before the command that gives data up.

mod folders;

use std::time::{Duration, UNIX_EPOCH};

use gossipd::record::NodeId;

pub(crate) use self::folders::{of_bare_mount_point, of_folder_off_drive};
use super::homes::remarks::{Remark, SlotRemark};
use super::homes::{Cause, Place, Unread, Wait};
use super::plan::{Delay, Obstacle};
use crate::model::problem::{Kind, Problem, printable};
use crate::model::volumes::announcement::UNLISTED_WAIT;
use crate::model::volumes::disks::Absence;
use crate::model::volumes::known::Machines;
use crate::model::volumes::machine::Volume;
use crate::model::volumes::root_stamp::Doubt;
use crate::model::volumes::state::{Backing, OnDisk};

/// Volumes or copies that one sentence names, at most.
const NAMED_MAX: usize = 5;
/// Longest text. Other nodes have chosen the names in it.
const CHARS_MAX: usize = 1_000;
/// What an operator replaces in a command.
const NODE: &str = "NODE";
/// The last second that RFC 3339 can write.
const TIME_S_MAX: u64 = 253_402_300_799;

fn time(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs((unix_ms / 1_000).min(TIME_S_MAX))).to_string()
}

/// When the files of a volume have changed last, if its agent has looked.
pub(crate) fn last_change(volume: &Volume) -> Option<String> {
    volume.changed_ms().map(time)
}

pub(crate) fn use_command(node: &str, volumes: &[String]) -> String {
    format!("gossipctl service volume use --node {node} {}", volumes.join(" "))
}

/// The only candidate for a command, or else [`NODE`].
fn only(machines: &Machines, candidates: impl Iterator<Item = NodeId>) -> String {
    if let [node] = Vec::from_iter(candidates)[..] { machines.name(node) } else { NODE.to_owned() }
}

/// The machine with another copy of these volumes, for a command.
fn other_copy(machines: &Machines, node: NodeId, volumes: &[String]) -> String {
    let others = machines.iter().map(|(other, _)| other).filter(|other| *other != node);
    only(machines, others.filter(|other| volumes.iter().all(|name| machines.is_filled_by_hand(*other, name))))
}

/// The volumes of a machine in which slots have kept data.
fn homes(machines: &Machines, node: NodeId) -> Vec<String> {
    let is_used = |volume: &Volume| !volume.uses.is_empty() && volume.backing().export().is_none();
    let names = machines.get(node).into_iter().flat_map(|machine| machine.volumes.keys());
    names.filter(|name| machines.home(node, name).is_some_and(is_used)).cloned().collect()
}

pub(crate) fn move_command(from: &str, to: &str, volumes: &[String]) -> String {
    format!("gossipctl service volume move --from {from} --to {to} {}", volumes.join(" "))
}

/// The command that gives up volumes of a machine.
fn forget_command(machines: &Machines, node: NodeId, volumes: &[String]) -> String {
    format!("gossipctl service volume forget --node {} {}", machines.name(node), volumes.join(" "))
}

const fn of_doubt(doubt: Doubt) -> &'static str {
    match doubt {
        Doubt::Empty => "a new, empty folder",
        Doubt::Older => "an older state of the data",
    }
}

/// The words about one slot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Advice<'a> {
    pub(crate) machines: &'a Machines,
    pub(crate) service: &'a str,
    pub(crate) slot: u32,
}

impl Advice<'_> {
    fn choose(&self, node: &str, volumes: &[String]) -> String {
        format!("{} --slot {}.{}", use_command(node, volumes), self.service, self.slot)
    }

    fn label(&self, value: &str) -> String {
        format!("docker service update --label-add gossipd.volumes={value} {}", self.service)
    }

    /// What is wrong with a machine, and what mends that.
    fn state(&self, node: NodeId, cause: Cause) -> (&'static str, String) {
        let name = self.machines.name(node);
        match cause {
            Cause::Down => ("is down", format!("start {name}")),
            Cause::Gone => ("is no member", format!("let {name} join again")),
            Cause::Silent => ("has no agent or Docker Engine that answers", format!("start both on {name}")),
            Cause::Missing => (
                "no longer has that copy in its Docker Engine",
                format!("mount the disk or start the volume plugin on {name}, and restart Docker there"),
            ),
            Cause::Drained => ("is drained", format!("run 'gossipctl node activate {name}'")),
            Cause::Paused => ("is paused", format!("run 'gossipctl node activate {name}'")),
            Cause::Excluded => ("does not meet the constraints", format!("let {name} meet them")),
            Cause::Unreached => ("does not reach a shared volume of the task", format!("create or mount it on {name}")),
            Cause::Full => ("has no room for the task", format!("make room on {name}")),
            Cause::PortTaken => ("has a host port of the task in use", format!("free that port on {name}")),
        }
    }

    /// The machine of a copy, with what helps to judge the copy.
    fn describe(&self, (node, name): &Place) -> String {
        let volume = self.machines.volume(*node, name);
        let changed =
            volume.and_then(last_change).map_or("last change unknown".to_owned(), |at| format!("changed {at}"));
        let last = volume.and_then(|volume| volume.uses.iter().max_by_key(|used| used.stamp));
        let used = last.map(|used| format!(", last used by {}.{}", used.service, used.slot)).unwrap_or_default();
        let given_up = if self.machines.is_given_up(*node, name) { ", given up" } else { "" };
        format!("{} ({changed}{used}{given_up})", self.machines.name(*node))
    }

    /// The remedy for copies that may be one volume of a file server.
    fn if_shared<'b>(&self, mut copies: impl Iterator<Item = (NodeId, &'b String)>) -> String {
        let may_be = copies.any(|(node, name)| {
            self.machines.volume(node, name).is_some_and(|volume| volume.backing() != Backing::Plain)
        });
        if may_be { format!(" If all machines reach the volume: '{}'.", self.label("shared")) } else { String::new() }
    }

    /// The engine lists these volumes, but their folders are not those of the home. `absence` is about the first volume.
    fn of_absence(&self, node: NodeId, volumes: &[String], absence: Absence) -> Problem {
        let (name, all) = (self.machines.name(node), volumes.join(", "));
        let folder = volumes.first().and_then(|first| self.machines.volume(node, first)?.disks.folder.as_ref());
        let what = match absence {
            Absence::NotMounted => format!("the disk of volume {all} is not mounted"),
            Absence::Doubtful(doubt) => format!("volume {all} is {}: its disk is not mounted", of_doubt(doubt)),
            Absence::Left { since_ms } => {
                format!("volume {all} is on a former disk: the task has run on another disk since {}", time(since_ms))
            }
        };
        let cure = match folder.map(|folder| &folder.disk) {
            Some(disk) if disk.point == "/" => format!("unmount the other disk from the volume on {name}"),
            Some(disk) => format!("mount {disk} at {} on {name}", disk.point),
            None => format!("mount the disk on {name}"),
        };
        // The engine keeps the files open that it has found at its start.
        let restart = if folder.is_some_and(|folder| folder.disk.has_engine) { ", and restart Docker" } else { "" };
        let choose = self.choose(&name, volumes);
        problem(
            format!("waits for {name}, where {what}"),
            format!("{cure}{restart}. To start on the volume as it is: '{choose}'"),
        )
    }

    fn of_home(&self, node: NodeId, volumes: &[String], cause: Cause) -> Problem {
        let is_missing = |name: &String| self.machines.is_missing(node, name);
        let volumes =
            &Vec::from_iter(volumes.iter().filter(|name| cause != Cause::Missing || is_missing(name)).cloned());
        let (name, all, (state, cure)) = (self.machines.name(node), volumes.join(", "), self.state(node, cause));
        let disk = volumes.first().and_then(|name| self.machines.volume(node, name)).map(Volume::on_disk);
        if let (Cause::Missing, Some(OnDisk::Missing { absence: Some(absence), .. })) = (cause, disk) {
            return self.of_absence(node, volumes, absence);
        }
        let (machines, is_away) = (self.machines, matches!(cause, Cause::Down | Cause::Gone));
        let is_rebuilt = is_away && machines.namesakes(node).next().is_some();
        let what = match cause {
            Cause::Missing => format!("waits for {name}, whose Docker Engine no longer has the copy of volume {all}"),
            _ if is_rebuilt => format!("waits for the former {name}, which {state}, and has volume {all}"),
            _ => format!("waits for {name}, which {state}, and has volume {all}"),
        };
        let shared = self.if_shared(volumes.iter().map(|name| (node, name)));
        // On a node that is up, the task may still run.
        let choose = self.choose(&other_copy(machines, node, volumes), volumes) + if is_away { "" } else { " --stop" };
        let mut remedy = format!("{cure}.{shared} If the data is in another copy: '{choose}'");
        let can_move = shared.is_empty() && volumes.iter().all(|name| !machines.slots_at_home(node, name).is_empty());
        if can_move && matches!(cause, Cause::Drained | Cause::Excluded) {
            let to = only(machines, machines.iter().map(|(other, _)| other).filter(|other| *other != node));
            remedy = format!("move the data with '{}'. Or {remedy}", move_command(&name, &to, volumes));
        }
        if is_away || matches!(cause, Cause::Missing | Cause::Excluded) {
            // A rebuild has taken all volumes of the machine.
            let mut lost = volumes.clone();
            lost.extend(homes(machines, node).into_iter().filter(|name| is_rebuilt && !volumes.contains(name)));
            remedy += &format!(". To give the data up: '{}'", forget_command(machines, node, &lost));
        }
        problem(what, remedy)
    }

    fn of_reader(&self, writer: &str, volume: &str, label: &str, why: Unread) -> Problem {
        let name = |node| self.machines.name(node);
        let (what, cure) = match why {
            Unread::Unplaced => {
                ("has not started yet".to_owned(), format!("see why with 'gossipctl service ps {writer}'"))
            }
            Unread::At(node, cause) => {
                let (state, cure) = self.state(node, cause);
                (format!("has it on {}, which {state}", name(node)), cure)
            }
            Unread::Apart(node, own) => {
                let (written, own) = (name(node), name(own));
                let what = format!("has it on {written}, while the other volumes of the task are on {own}");
                let command = move_command(&written, &own, &[volume.to_owned()]);
                (what, format!("bring the volumes together with '{command}'"))
            }
        };
        problem(
            format!("waits for volume {volume}: its writer {writer} {what}"),
            format!("{cure}. If the task can do without that data: '{}'", self.label(label)),
        )
    }

    /// Why a task waits for its volumes, and the ways out.
    pub(crate) fn of_wait(&self, wait: &Wait) -> Problem {
        let machines = self.machines;
        let volume = |copies: &[Place]| copies.first().map(|(_, name)| name.clone()).unwrap_or_default();
        let choose_among =
            |copies: &[Place]| self.choose(&only(machines, copies.iter().map(|(node, _)| *node)), &[volume(copies)]);
        match wait {
            Wait::Home { node, volumes, cause } => self.of_home(*node, volumes, *cause),
            Wait::Apart { node, volumes, other: (other, volume) } => {
                let (name, other, all) = (machines.name(*node), machines.name(*other), volumes.join(", "));
                let choose = self.choose(&name, std::slice::from_ref(volume));
                problem(
                    format!("waits for volume {volume}, which is on {other}, while {name} has {all}"),
                    format!("copy the volume to {name}, or create it there empty. Then run '{choose}'"),
                )
            }
            Wait::Moved((node, volume)) => {
                let (name, volumes) = (machines.name(*node), std::slice::from_ref(volume));
                let (choose, forget) = (self.choose(&name, volumes), forget_command(machines, *node, volumes));
                problem(
                    format!("waits for the machine to which volume {volume} has moved: {name} has only the old copy"),
                    format!("let that machine join. To start on the old copy: '{choose}'. To start empty: '{forget}'"),
                )
            }
            Wait::Unclear(copies) => {
                let named: Vec<_> = copies.iter().take(NAMED_MAX).map(|copy| self.describe(copy)).collect();
                let (volume, shared) =
                    (volume(copies), self.if_shared(copies.iter().map(|(node, name)| (*node, name))));
                let choose = choose_among(copies);
                problem(
                    format!(
                        "waits until you say which volume {volume} has its data; there are copies on {}",
                        named.join(", ")
                    ),
                    format!(
                        "run '{choose}'.{shared} To start empty, create the volume on a machine without a copy, and name that machine"
                    ),
                )
            }
            Wait::Occupied(copies) => {
                let named: Vec<_> = copies.iter().take(NAMED_MAX).map(|(node, _)| machines.name(*node)).collect();
                let volume = volume(copies);
                let choose = choose_among(copies);
                problem(
                    format!(
                        "waits for a node on which volume {volume} would be empty: other data of that name is on {}",
                        named.join(", ")
                    ),
                    format!("add or activate a node. To start on that data: '{choose}'"),
                )
            }
            Wait::Unlisted((node, volume)) => {
                let (name, choose) = (machines.name(*node), self.choose(NODE, std::slice::from_ref(volume)));
                let seconds = UNLISTED_WAIT.as_secs();
                problem(
                    format!(
                        "waits up to {seconds} s for {name}, which may have volume {volume}: its Docker Engine is late with the list of its volumes"
                    ),
                    format!(
                        "start or remove the volume plugin that does not answer on {name}. To start at once, create the volume on another machine, and run '{choose}'"
                    ),
                )
            }
            Wait::Unsurveyed((node, volume)) => problem(
                format!("waits until {} has checked whether {volume} has files there", machines.name(*node)),
                "if that lasts, see 'gossipctl status' there".to_owned(),
            ),
            Wait::Folder { home, cause } => self.of_folder(home, *cause),
            Wait::Reader { writer, volume, label, why } => self.of_reader(writer, volume, label, *why),
        }
    }

    /// What `service ps` says of a slot.
    pub(crate) fn of_obstacle(&self, obstacle: &Obstacle) -> String {
        let text = match obstacle {
            Obstacle::Home(wait) => {
                let Problem { what, remedy, .. } = self.of_wait(wait);
                format!("{what}: {remedy}")
            }
            Obstacle::Writer(node) => {
                format!("waits for an earlier task on {}, which may still write to its data", self.machines.name(*node))
            }
        };
        printable(&text, CHARS_MAX)
    }
}

fn problem(what: String, remedy: String) -> Problem {
    Problem::new(Kind::Volumes, what, remedy)
}

/// What the record of a task says of a delay. None: the other nodes see the cause themselves, and `service ps` names it.
pub(crate) const fn of_delay(delay: Delay) -> Option<&'static str> {
    match delay {
        Delay::Unannounced => Some("waits until its node has announced its volumes: see 'gossipctl status' there"),
        Delay::Strays => Some("waits for the end of a container of a former task on its node, which may still write"),
        Delay::Move => Some("waits for the move of its volume: if that was interrupted, see 'gossipctl status'"),
        Delay::Unreadable | Delay::Engine | Delay::FullDisk | Delay::Busy => None,
    }
}

/// The finding for a remark about a service.
pub(crate) fn of_remark(machines: &Machines, service: &str, (slot, copy, remark): &SlotRemark) -> Problem {
    let (advice, (node, volume)) = (Advice { machines, service, slot: *slot }, copy);
    let (name, volumes) = (machines.name(*node), std::slice::from_ref(volume));
    let choose = advice.choose(&name, volumes);
    match remark {
        Remark::OtherCopy { home } => problem(
            format!(
                "service {service} keeps its data on {}, but there is another volume {volume} on {}",
                machines.name(*home),
                advice.describe(copy)
            ),
            format!(
                "if that copy has the right data: '{choose} --stop'.{} Otherwise end this finding with '{}', which deletes nothing",
                advice.if_shared([(*node, volume)].into_iter()),
                forget_command(machines, *node, volumes)
            ),
        ),
        Remark::NotOwn => problem(
            format!(
                "task {service}.{slot} runs on volume {volume} on {name}, but its data was given up: the next task does not start there"
            ),
            format!("to keep that copy: '{choose}'"),
        ),
        Remark::Doubtful(doubt) => problem(
            format!("task {service}.{slot} has started on {name}, where volume {volume} was {}", of_doubt(*doubt)),
            format!("if that is intended: '{choose}'. Otherwise scale the service to 0, and restore its data"),
        ),
        Remark::OtherDisk { now, before } => problem(
            format!(
                "task {service}.{slot} has started on {name}, where volume {volume} is on {now}, and was on {before}"
            ),
            format!(
                "if that is intended: '{choose}'. Otherwise scale the service to 0, mount the former disk, and run the same command"
            ),
        ),
        Remark::Twin(disk) => problem(
            format!(
                "task {service}.{slot} has volume {volume} on {disk}, but {name} has a second disk with that UUID, such as a snapshot: the task may run on older data"
            ),
            "check that the right disk is mounted, and detach the other disk; in /etc/fstab, name disks by their paths in /dev/disk/by-id".to_owned(),
        ),
        Remark::ReadsApart { node, writer, label } => problem(
            format!(
                "task {service}.{slot} reads volume {volume} on {}, but service {writer} writes it on {name}",
                machines.name(*node)
            ),
            format!(
                "run '{}', so that the task starts on {name}. If it can do without that data: '{}'",
                if machines.is_filled_by_hand(*node, volume) {
                    forget_command(machines, *node, volumes)
                } else {
                    format!("docker service update --force {service}")
                },
                advice.label(label)
            ),
        ),
    }
}

/// The warning for a new service whose constraints exclude the copy of another service.
pub(crate) fn of_own_volume(machines: &Machines, (node, volume): &Place, other: &str) -> String {
    let name = machines.name(*node);
    let text = format!(
        "service {other} has volume {volume} on {name}, which the constraints exclude: the new service gets an empty volume of that name on another node"
    );
    printable(&text, CHARS_MAX)
}

/// The moves that were interrupted shortly before their decision.
pub(crate) fn of_seals(machines: &Machines, now_ms: u64) -> Vec<Problem> {
    /// A move that goes on decides within this time, in milliseconds.
    const DECISION_MS: u64 = 5_000;
    let of_copy = |node: NodeId, name: &String| {
        let seal = machines.seal(node, name).filter(|seal| seal.stamp.abs_diff(now_ms) > DECISION_MS)?;
        let ((service, slot), from, to) =
            (machines.undecided(node, name, seal)?, machines.name(node), machines.name(seal.to));
        let finish = move_command(&from, &to, std::slice::from_ref(name));
        let stay = Advice { machines, service, slot: *slot }.choose(&from, std::slice::from_ref(name));
        Some(problem(
            format!(
                "task {service}.{slot} waits: the move of volume {name} from {from} to {to} was interrupted, and both copies are sealed"
            ),
            format!("to finish it: '{finish}'. To keep the data on {from}: '{stay}'"),
        ).of_nodes([node, seal.to]).of_service(service))
    };
    let sealed = machines.iter().flat_map(|(node, machine)| machine.seals().map(move |(name, _)| (node, name)));
    sealed.filter_map(|(node, name)| of_copy(node, name)).take(NAMED_MAX).collect()
}

/// The warning for the removal of a node; none: no service has data there.
pub(crate) fn of_removal(machines: &Machines, node: NodeId) -> Option<String> {
    let used = homes(machines, node);
    let of_folders = folders::of_removal(machines, node);
    let Some(named) = used.get(..used.len().min(NAMED_MAX)).filter(|named| !named.is_empty()) else {
        return of_folders.map(|text| printable(&text, CHARS_MAX));
    };
    let more = if named.len() < used.len() { " 'gossipctl service volume ls' lists further volumes." } else { "" };
    let text = format!(
        "{} has the data of volume {}: tasks that need it wait until the machine joins again.{more} If the data is in another copy: '{}'. To give the data up: '{}'",
        machines.name(node),
        named.join(", "),
        use_command(&other_copy(machines, node, named), named),
        forget_command(machines, node, named)
    );
    let text = [text].into_iter().chain(of_folders).collect::<Vec<_>>().join(". ");
    Some(printable(&text, CHARS_MAX))
}
