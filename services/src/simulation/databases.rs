//! Lives of a database. Its options and the operations are drawn independently, and two operations at a time overlap: faults hide where a
//! command meets an ordinary option, or another command.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gossipd::record::Availability;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::copies::{service, with};
use super::data::{Files, Writer};
use super::engine::LOCAL_IMAGE;
use super::life::Fault;
use super::moves::between;
use super::operator::{VOLUME, spec};
use super::story::wait;
use super::{MACHINES, Shape, Shared, assert_lives, run};
use crate::model::mutants::{MUTANT, Mutant};
use crate::random::numbers;

/// The seeds of the test, and the rounds of each life.
const USUAL: (Range<u64>, u32) = (0..61, 2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    OnFailure,
    TwoReplicas,
    StartFirst,
    /// It excludes one machine.
    Constraint,
    Reader,
    GlobalReader,
    SecondWriter,
    /// It mounts the volume without `:ro`.
    BackupJob,
    /// Only the first home has the image.
    LocalImage,
    OwnDisk,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operation {
    Move,
    Use,
    Forget,
    Update,
    Scale,
    Drain,
    Prune,
    Reboot,
    MissingDisk,
    OldDisk,
    FullDisk,
}

const SETTINGS: [Setting; 10] = {
    use Setting::*;
    [OnFailure, TwoReplicas, StartFirst, Constraint, Reader, GlobalReader, SecondWriter, BackupJob, LocalImage, OwnDisk]
};

const OPERATIONS: [Operation; 11] = {
    use Operation::*;
    [Move, Use, Forget, Update, Scale, Drain, Prune, Reboot, MissingDisk, OldDisk, FullDisk]
};

/// The options of a life, and the operations of each round. Consecutive seeds go through all pairs in their first two rounds.
fn draw(seed: u64, rounds: u32) -> (Vec<Setting>, Vec<[Operation; 2]>) {
    let (mut random, count) = (numbers(!seed), OPERATIONS.len());
    let settings = SETTINGS.into_iter().filter(|_| random(5) < 2).collect();
    let first = usize::try_from(seed).unwrap();
    let round = |n| match n {
        0 => first,
        1 => count * count - 1 - first % (count * count) + first / (count * count),
        _ => random(121) as usize,
    };
    (settings, (0..rounds).map(round).map(|pair| [pair / count, pair].map(|n| OPERATIONS[n % count])).collect())
}

impl Shared {
    /// Deploys the service `volume` and its companions. Its first home is the machine with this number.
    pub(super) async fn deploy_database(&self, home: usize, settings: &[Setting]) {
        let (mut database, mut others) = (spec(VOLUME, 1, 1), Vec::new());
        self.lock().write_by_hand(home, VOLUME, ["initdb".to_owned()]);
        self.lock().machines[home].dockerd.has_local_images = true;
        for setting in settings {
            let with_mode = |mut spec: Value, mode| {
                (spec["Mode"], spec["UpdateConfig"]) = (mode, Value::Null);
                spec
            };
            let task = &mut database["TaskTemplate"];
            match setting {
                Setting::OnFailure => task["RestartPolicy"]["Condition"] = "on-failure".into(),
                Setting::TwoReplicas => database["Mode"]["Replicated"]["Replicas"] = 2.into(),
                Setting::StartFirst => database = with(database, ["UpdateConfig", "Order"], "start-first".into()),
                Setting::Constraint => {
                    task["Placement"]["Constraints"] = json!([format!("node.hostname!=node{}", (home + 2) % MACHINES)])
                }
                Setting::Reader => others.push(spec("reader", 1, 1)),
                Setting::GlobalReader => {
                    others.push(with_mode(service("agent", 1, &["volume:ro"]), json!({ "Global": {} })))
                }
                Setting::SecondWriter => {
                    others.push(with(spec("sharer", 1, 1), ["Labels", "gossipd.allow-twin"], "true".into()))
                }
                Setting::BackupJob => {
                    others.push(with_mode(service("backup", 1, &[VOLUME]), json!({ "ReplicatedJob": {} })))
                }
                Setting::LocalImage => task["ContainerSpec"]["Image"] = LOCAL_IMAGE.into(),
                Setting::OwnDisk => self.lock().disk_of(home).volumes.get_mut(VOLUME).unwrap().mount = 1,
            }
        }
        wait(2).await;
        for spec in [database].iter().chain(&others) {
            self.operator(0).unwrap().deploy(spec).await.unwrap();
        }
        self.calm().await;
    }

    /// A machine boots with other files behind the name of the volume, and with other names for its devices. Returns the files that it had.
    pub(super) async fn boot_with(&self, machine: usize, files: Files) -> Files {
        self.lock().note(&format!("node{machine} boots with {files:?}"));
        self.begin(machine, Fault::PowerCut);
        let before = self.lock().disk_of(machine).volumes.insert(VOLUME.to_owned(), files);
        self.lock().disk_of(machine).renamings += 1;
        wait(1).await;
        self.end(machine, Fault::PowerCut);
        before.unwrap_or_default()
    }

    /// The volume is copied to a new disk, which is mounted over the old files. Returns those files.
    pub(super) async fn enlarge_disk(&self, machine: usize) -> Files {
        let old = self.lock().disk_of(machine).volumes.get(VOLUME).cloned().unwrap_or_default();
        self.boot_with(machine, Files { mount: old.mount + 1, ..old }).await
    }

    /// `docker system prune --volumes`. The data of a slot that neither runs nor moves is lost on purpose.
    fn prune(&self, machine: usize) {
        let mut world = self.lock();
        let engine = &mut world.machines[machine].dockerd;
        engine.programs.retain(|program| !program.has_ended());
        let pinned = Vec::from_iter(engine.pins.iter().filter_map(std::sync::Weak::upgrade));
        for volume in [VOLUME, "own"].into_iter().filter(|volume| pinned.iter().all(|pin| **pin != *volume)) {
            world.remove_volume(machine, volume);
        }
    }

    /// Operations on the disks and the power of one machine follow each other.
    async fn take_turn(&self, machine: usize) {
        while std::mem::replace(&mut self.lock().machines[machine].is_busy, true) {
            wait(1).await;
        }
    }

    async fn strike(&self, machine: usize, operation: Operation, seconds: u64) {
        self.take_turn(machine).await;
        let note_unmounted = || {
            let engine = &mut self.lock().machines[machine].dockerd;
            engine.unmounted = engine.disk.volumes.get(VOLUME).cloned().unwrap_or_default().rows;
        };
        let has_own_disk = self.lock().disk_of(machine).volumes.get(VOLUME).is_some_and(|files| files.mount > 0);
        let show = async |wrong| {
            note_unmounted();
            let right = self.boot_with(machine, wrong).await;
            wait(seconds).await;
            self.boot_with(machine, right).await;
        };
        match operation {
            Operation::Prune => self.prune(machine),
            Operation::Reboot => self.have(machine, Fault::PowerCut, seconds).await,
            Operation::MissingDisk if has_own_disk => {
                // A cron job may have written below the mount point.
                let is_stray = self.lock().below(2) == 0;
                show(Files { rows: is_stray.then(|| "stray".to_owned()).into_iter().collect(), ..Files::default() })
                    .await;
            }
            Operation::MissingDisk => {
                note_unmounted();
                self.clone().suffer(machine, Fault::DiskIsLate, seconds).await;
            }
            Operation::OldDisk => {
                let old = self.enlarge_disk(machine).await;
                wait(8).await;
                show(old).await;
            }
            _ => self.have(machine, [Fault::FullDisk, Fault::FullEngineDisk][usize::from(seconds < 7)], seconds).await,
        }
        self.lock().machines[machine].dockerd.unmounted.clear();
        self.lock().machines[machine].is_busy = false;
    }

    /// Commands go through the first machine, and may be refused.
    async fn operate(&self, operation: Operation, home: usize, pause_ms: usize) {
        sleep(Duration::from_millis(pause_ms as u64)).await;
        let [distance, place, length, count] = [MACHINES - 1, 4, 4, 3].map(|below| self.lock().below(below));
        let other = (home + 1 + distance) % MACHINES;
        let (machine, seconds) = (if place == 0 { other } else { home }, [1, 6, 9, 18][length]);
        if operation == Operation::Use {
            self.take_turn(other).await;
        }
        self.within(30, |world| world.operator(0).is_some()).await;
        self.lock().note(&format!("{operation:?}"));
        let (operator, stamp) = (self.operator(0).unwrap(), self.lock().trace.len());
        match operation {
            Operation::Move => {
                let steps = if count == 0 { 6 + self.lock().below(12) } else { usize::MAX };
                let _ = self.move_volumes(0, &between(home, other), steps).await;
            }
            Operation::Use => {
                self.lock().write_by_hand(other, VOLUME, ["restored".to_owned()]);
                self.lock().machines[other].dockerd.has_local_images = true;
                let line = format!("gossipctl service volume use --node node{other} volume --slot volume.1 --stop");
                let _ = self.run_command(0, &line).await;
                self.lock().machines[other].is_busy = false;
            }
            Operation::Forget => {
                _ = self.run_command(0, &format!("gossipctl service volume forget --node node{machine} volume")).await
            }
            Operation::Update => {
                let tag = |image: &mut Value| *image = format!("{}-{stamp}", image.as_str().unwrap()).into();
                let _ = operator.update(VOLUME, |spec| tag(&mut spec["TaskTemplate"]["ContainerSpec"]["Image"])).await;
            }
            Operation::Scale => _ = operator.scale(VOLUME, u32::try_from(count).unwrap()).await,
            Operation::Drain => self.have(machine, Fault::Availability(Availability::Drain), seconds).await,
            _ => self.strike(machine, operation, seconds).await,
        }
    }
}

fn live(seed: u64, rounds: u32) -> (Vec<String>, Option<String>) {
    let (settings, rounds) = draw(seed, rounds);
    run(seed, Shape { machines: MACHINES, managers: 1 }, async |world| {
        let first = world.lock().below(MACHINES);
        world.lock().note(&format!("{settings:?}"));
        world.check_outages();
        world.deploy_database(first, &settings).await;
        for [earlier, later] in rounds {
            if world.lock().broken.is_some() {
                return;
            }
            let writer = Writer { service: VOLUME.to_owned(), slot: 1, volume: VOLUME.to_owned() };
            let home = world.lock().machine_with_row(&writer).unwrap_or(first);
            let pause_ms = world.lock().below(7_000);
            tokio::join!(biased; world.operate(earlier, home, 0), world.operate(later, home, pause_ms));
            world.calm().await;
        }
    })
}

#[test]
#[ignore = "long"]
fn databases_keep_the_rules() {
    assert_lives(USUAL, live);
}

#[test]
#[ignore = "long"]
fn use_that_a_forget_or_another_use_overtakes_says_so() {
    let choose = |node| format!("gossipctl service volume use --node node{node} volume --slot volume.1 --stop");
    let says_so = |later: &str, settings: &[Setting]| {
        let (trace, broken) = run(1, Shape { machines: MACHINES, managers: 1 }, async |world| {
            world.check_outages();
            world.deploy_database(1, settings).await;
            for machine in [0, 2] {
                world.lock().write_by_hand(machine, VOLUME, ["restored".to_owned()]);
            }
            wait(2).await;
            // The first command waits for the end of the task meanwhile.
            let overtake = async {
                wait(1).await;
                world.run_command(0, later).await
            };
            let first = choose(0);
            let _ = tokio::join!(biased; world.run_command(0, &first), overtake);
            world.calm().await;
        });
        assert_eq!(broken, None, "{trace:#?}");
        trace.iter().any(|line| line.contains("another command has changed"))
    };
    assert!(says_so(&choose(2), &[]));
    // `forget` refuses a copy that the next task has claimed. The constraint keeps that task away.
    assert!(says_so("gossipctl service volume forget --node node0 volume", &[Setting::Constraint]));
}

#[test]
#[ignore = "long"]
fn reader_that_runs_on_beside_its_writer_after_a_forget_keeps_the_rules() {
    assert_eq!(live(13_100_760, 1).1, None);
}

#[test]
fn in_the_usual_lives_each_operation_meets_each_option_and_each_operation() {
    let (mut with_setting, mut with_operation) = (BTreeSet::new(), BTreeSet::new());
    for (settings, rounds) in USUAL.0.map(|seed| draw(seed, USUAL.1)) {
        with_setting.extend(
            settings.iter().flat_map(|setting| rounds.iter().flatten().map(|operation| (*setting, *operation))),
        );
        with_operation.extend(rounds);
    }
    assert_eq!(
        (with_setting.len(), with_operation.len()),
        (SETTINGS.len() * OPERATIONS.len(), OPERATIONS.len().pow(2))
    );
}

#[test]
#[ignore = "long"]
fn rows_are_lost_if_tasks_start_whatever_is_mounted() {
    MUTANT.set(Some(Mutant::IgnoresMounts));
    assert!(USUAL.0.into_iter().any(|seed| live(seed, USUAL.1).1.is_some_and(|rule| rule.starts_with("lost data"))));
}
