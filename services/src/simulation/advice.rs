//! An operator who follows the findings about volumes, with the commands that they name.

use anyhow::Result;
use clap::Parser as _;

use super::Shared;
use super::data::{Files, Writer};
use super::gossip::{Finding, node_id};
use super::operator::VOLUME;
use crate::args::{Cli, Command, UseArgs, VolumeCommand};
use crate::cli::volumes::{choose, forget};
use crate::model::volumes::known::Choice;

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
        self.lock().note(line);
        let printed = match parse(line) {
            VolumeCommand::Move(args) => return self.move_volumes(machine, &args, usize::MAX).await,
            VolumeCommand::Use(args) => self.choose(machine, &args).await,
            VolumeCommand::Forget { node, volumes } => self.forget(machine, &node, &volumes).await,
            VolumeCommand::Ls => Ok(Vec::new()),
        };
        let printed = printed.map(|lines| lines.join("\n")).map_err(|error| format!("{error:#}"));
        self.lock().note(&format!("{printed:?}"));
        printed
    }

    /// Afterwards, the next task of each slot that the command has decided has to start on the chosen copy.
    async fn choose(&self, machine: usize, args: &UseArgs) -> Result<Vec<String>> {
        let (api, target) = (self.operator(machine).unwrap().api, machine_of(&args.node));
        let row = format!("chosen in step {}", self.lock().trace.len());
        let before = self.lock().machines[machine].gossipd.choices();
        // The row does not count as a change of the copy.
        let change = |change: &dyn Fn(&mut Files)| {
            let mut world = self.lock();
            let chosen = world.disk_of(target).volumes.iter_mut().filter(|(name, _)| args.volumes.contains(name));
            chosen.for_each(|(_, files)| change(files));
        };
        change(&|files| _ = files.rows.insert(row.clone()));
        let forgotten_before = self.lock().forgotten.len();
        let rows_before = self.lock().rows.clone();
        self.lock().choosing += 1;
        self.lock().disk_of(target).marker = Some(row.clone());
        let printed = choose::run(&*api.writes.daemon, &api.tables, args).await;
        self.lock().choosing -= 1;
        self.lock().disk_of(target).marker = None;
        // A command that fails may have stored its choices, too.
        let mut stored = self.lock().machines[machine].gossipd.choices();
        stored.retain(|choice| choice.node == node_id(target) && !before.contains(choice));
        let has_written = printed.as_ref().err().is_none_or(|error| error.to_string().contains("another command"));
        if stored.is_empty() && has_written {
            // Another command has decided for the slot in the same moment. Either command may win.
            let is_meant = |Writer { service, slot, volume }: &Writer| {
                args.volumes.contains(volume)
                    && args.slot.as_ref().is_none_or(|named| *named == format!("{service}.{slot}"))
            };
            // The overtaken command returns late: a task that has started meanwhile keeps its row.
            let mut world = self.lock();
            let running = world.machines.iter().flat_map(|machine| machine.dockerd.running());
            let running: Vec<_> = running.map(|program| program.name.clone()).collect();
            world.rows.retain(|writer, row| {
                !is_meant(writer) || running.contains(row) && rows_before.get(writer) != Some(row)
            });
        } else if stored.is_empty() {
            change(&|files| _ = files.rows.remove(&row));
        }
        for Choice { volume, used, .. } in stored {
            self.lock().rows.insert(Writer { service: used.service, slot: used.slot, volume }, row.clone());
        }
        // The operator may have given up the chosen copy while the command waited for the old task.
        let forgotten = self.lock().forgotten[forgotten_before..].to_vec();
        forgotten.iter().for_each(|(machine, volume)| self.lock().release(*machine, volume, |_| true));
        printed
    }

    async fn forget(&self, machine: usize, node: &str, volumes: &[String]) -> Result<Vec<String>> {
        let (api, before) = (self.operator(machine).unwrap().api, self.lock().rows.clone());
        volumes.iter().for_each(|volume| self.lock().release(machine_of(node), volume, |_| true));
        let printed = forget::run(&*api.writes.daemon, &api.tables.snapshot(), node, volumes).await;
        if printed.is_err() {
            before.into_iter().for_each(|(writer, row)| _ = self.lock().rows.entry(writer).or_insert(row));
        } else {
            self.lock().forgotten.extend(volumes.iter().map(|volume| (machine_of(node), volume.clone())));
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
        if let Some(line) = command_in(remedy, "forget").filter(|_| what.contains(" reads volume ")) {
            return drop(self.run_command(0, line).await);
        }
        if what.contains("does not meet the constraints") && what.starts_with("task volume.") {
            let freed = |spec: &mut serde_json::Value| spec["TaskTemplate"]["Placement"] = serde_json::json!({});
            return self.operator(0).unwrap().update(VOLUME, freed).await.unwrap();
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
