//! An operator who follows the findings about volumes, with the commands that they name.

use clap::Parser as _;

use super::Shared;
use super::data::Writer;
use super::gossip::Finding;
use crate::args::{Cli, Command, VolumeCommand};
use crate::cli::volumes::{choose, forget};

/// The command in a remedy that begins with `gossipctl service volume` and this word.
pub(super) fn command_in<'a>(remedy: &'a str, verb: &str) -> Option<&'a str> {
    remedy.split('\'').find(|part| part.starts_with(&format!("gossipctl service volume {verb} ")))
}

fn parse(line: &str) -> VolumeCommand {
    let Command::Volume(command) = Cli::parse_from(line.split(' ').skip(1)).command else { panic!("{line}") };
    command
}

fn machine_of(node: &str) -> usize {
    node.strip_prefix("node").unwrap().parse().unwrap()
}

impl Shared {
    /// The findings about volumes on a machine.
    pub(super) fn volume_findings(&self, machine: usize) -> Vec<Finding> {
        let world = self.lock();
        let reports = world.machines[machine].gossipd.reports.iter();
        reports.filter(|(name, _)| name.starts_with("volumes")).map(|(_, report)| report.clone()).collect()
    }

    /// Runs `gossipctl service volume use`, `move` or `forget` on a machine. Returns what it prints, or its error.
    pub(super) async fn run_command(&self, machine: usize, line: &str) -> Result<String, String> {
        let api = self.operator(machine).unwrap().api;
        let (before, chosen) = {
            let mut world = self.lock();
            world.note(line);
            let (before, row) = (world.rows.clone(), format!("chosen in step {}", world.trace.len()));
            match parse(line) {
                VolumeCommand::Forget { node, volumes } => {
                    volumes.iter().for_each(|volume| world.release(machine_of(&node), volume, |_| true));
                }
                // The next task has to start on the chosen copy. The row does not count as a change of the copy.
                VolumeCommand::Use(args) => {
                    let (service, slot) = args.slot.as_deref().unwrap_or("volume.1").rsplit_once('.').unwrap();
                    for volume in args.volumes {
                        let files = world.disk_of(machine_of(&args.node)).volumes.get_mut(&volume);
                        files.into_iter().for_each(|files| _ = files.rows.insert(row.clone()));
                        world.rows.insert(
                            Writer { service: service.to_owned(), slot: slot.parse().unwrap(), volume },
                            row.clone(),
                        );
                    }
                }
                VolumeCommand::Ls | VolumeCommand::Move(_) => {}
            }
            (before, row)
        };
        let printed = match parse(line) {
            VolumeCommand::Move(args) => return self.move_volumes(machine, &args, usize::MAX).await,
            VolumeCommand::Use(args) => choose::run(&*api.writes.daemon, &api.tables, &args).await,
            VolumeCommand::Forget { node, volumes } => {
                forget::run(&*api.writes.daemon, &api.tables.snapshot(), &node, &volumes).await
            }
            VolumeCommand::Ls => Ok(Vec::new()),
        };
        let printed = printed.map(|lines| lines.join("\n")).map_err(|error| format!("{error:#}"));
        let mut world = self.lock();
        world.note(&format!("{printed:?}"));
        if printed.is_err() {
            world.rows = before;
            let all = world.machines.iter_mut().flat_map(|machine| machine.dockerd.disk.volumes.values_mut());
            all.for_each(|files| _ = files.rows.remove(&chosen));
        }
        printed
    }

    /// Follows the finding about a task that waits. The operator knows where the last row of the slot is.
    pub(super) async fn end_wait(&self, (what, remedy): &Finding) {
        // The disk is gone for good, and the writer wants no task.
        if what.contains("its writer") && remedy.contains("gossipd.volumes=cache reader") {
            let operator = self.operator(0).unwrap();
            let mut reader = operator.api.tables.snapshot().services.find("reader").unwrap().content.clone();
            reader["Labels"]["gossipd.volumes"] = "cache".into();
            return operator.deploy(&reader).await.unwrap();
        }
        // The move may be refused by now, for example because its target has other data.
        if let Some(line) = command_in(remedy, "move").filter(|_| what.contains("sealed") && self.lock().below(2) == 0)
            && self.run_command(0, line).await.is_ok()
        {
            return;
        }
        let Some(line) =
            command_in(remedy, "use").filter(|_| what.starts_with("task ") && !what.contains("its writer"))
        else {
            return;
        };
        let VolumeCommand::Use(args) = parse(line) else { return };
        let (service, slot) = args.slot.as_deref().unwrap().rsplit_once('.').unwrap();
        let writer =
            Writer { service: service.to_owned(), slot: slot.parse().unwrap(), volume: args.volumes[0].clone() };
        let line = {
            let mut world = self.lock();
            world.note(&format!("finding: {what}: {remedy}"));
            let with_row = world.machine_with_row(&writer);
            if what.contains("sealed") {
                world.write_by_hand(machine_of(&args.node), &writer.volume, []);
                line.to_owned()
            } else if remedy.starts_with("copy the volume") {
                // The volumes of the task are on two machines.
                let to = machine_of(&args.node);
                match with_row {
                    Some(from) => world.copy(&writer.volume, from, to),
                    None => world.write_by_hand(to, &writer.volume, []),
                }
                line.to_owned()
            } else if let Some(forget) = command_in(remedy, "forget").filter(|_| with_row.is_none()) {
                // The disk is gone for good, and so are the rows of all slots on it.
                let lost: Vec<_> =
                    world.rows.keys().filter(|writer| world.machine_with_row(writer).is_none()).cloned().collect();
                lost.iter().for_each(|writer| _ = world.rows.remove(writer));
                forget.to_owned()
            } else {
                let count = world.machines.len();
                let machine = with_row.unwrap_or_else(|| world.below(count));
                args.volumes.iter().for_each(|volume| world.write_by_hand(machine, volume, []));
                line.replace(&args.node, &format!("node{machine}"))
            }
        };
        if let Err(error) = self.run_command(0, &line).await {
            self.lock().report(format!("refused advice: {line}: {error}"));
        }
    }

    /// Follows a finding about another copy in one of its two ways, or lets it be.
    pub(super) async fn review_copies(&self) {
        let verb = ["use", "forget", "none", "none"][self.lock().below(4)];
        let findings = self.volume_findings(0);
        let Some((what, remedy)) = findings.iter().find(|(what, _)| what.contains("another volume")) else { return };
        let Some(line) = command_in(remedy, verb) else { return };
        self.lock().note(&format!("finding: {what}"));
        // The finding may be a second old.
        if self.run_command(0, line).await.is_ok() {
            self.calm().await;
        }
    }
}
