//! Lives of a single replica whose user edits a stack file, while machines fail. Its clients write all the time: to a volume, a folder of
//! the host, a network drive, or its memory.
//!
//! 1. No task starts on older files than the latest confirmed write, unless the operator chose so, or several copies are ambiguous. A
//!    container with the writes in its memory stays, unless a majority has replaced it.
//! 2. Two databases never write the same files, except as `docs/volume-rules.md` allows.
//! 3. In a calm, each service runs, or a finding names a remedy that works.

mod promises;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub(super) use self::promises::Writes;
use self::promises::{BACKUP, NAMES, ROLE, Store, version};
use super::advice::command_in;
use super::data::Folder;
use super::folders::PATH;
use super::life::Fault;
use super::operator::VOLUME;
use super::story::wait;
use super::trial::DRAIN;
use super::{Shape, Shared, assert_lives, run};
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::protocol::Rules;
use crate::model::service::Mode;
use crate::model::volumes::folders::Kind;
use crate::random::numbers;

const ROUND_STEPS: u32 = 4;
const CALM_MAX: Duration = Duration::from_secs(300);
/// How long a finding lasts until the operator follows it.
const PATIENCE: Duration = Duration::from_secs(16);

#[derive(Debug, Clone, Copy, Default)]
struct StackFile {
    name: usize,
    tag: u32,
    is_resting: bool,
    node: Option<usize>,
    has_role: bool,
    has_backup: bool,
}

impl StackFile {
    fn services(self, store: Store) -> Vec<Value> {
        let service = |name: &str, image: String| {
            let (kind, source) = if store == Store::Volume { ("volume", VOLUME) } else { ("bind", PATH) };
            let mount = json!({ "Type": kind, "Source": source, "Target": "/data", "ReadOnly": name == BACKUP });
            let mounts = Vec::from_iter((store != Store::Memory).then_some(mount));
            json!({ "Name": name, "Labels": { "com.docker.stack.namespace": "shop" }, "TaskTemplate": {
                "ContainerSpec": { "Image": image, "Env": [format!("ROLE={name}")], "Mounts": mounts } } })
        };
        let mut database = service(NAMES[self.name], format!("life:{}", self.tag));
        database["Mode"] = json!({ "Replicated": { "Replicas": u32::from(!self.is_resting) } });
        let constraints = Vec::from_iter(self.node.map(|node| format!("node.hostname==node{node}")));
        database["TaskTemplate"]["Placement"] = json!({ "Constraints": constraints });
        let mut backup = service(BACKUP, "tar:1".to_owned());
        backup["Mode"] = json!({ "ReplicatedJob": {} });
        let role = self.has_role.then(|| service(ROLE, "life:0".to_owned()));
        [database].into_iter().chain(role).chain(self.has_backup.then_some(backup)).collect()
    }
}

struct User {
    world: Shared,
    store: Store,
    /// The manager that gets all commands.
    manager: usize,
    /// The versions of the stack file, the present one last.
    files: Vec<StackFile>,
}

impl User {
    fn below(&self, limit: usize) -> usize {
        self.world.lock().below(limit)
    }

    fn is_over(&self) -> bool {
        let mut world = self.world.lock();
        world.writes().has_forked || world.broken.is_some()
    }

    fn file(&self) -> StackFile {
        *self.files.last().unwrap()
    }

    /// The user wants another task, or none, so the memory of the present task may go.
    fn release_memory(&self) {
        self.world.lock().writes().released.fill(Some(Writes::until_calm()));
    }

    /// `docker stack deploy`. The client sends the services in any order, and ends at the first error.
    async fn deploy(&mut self, file: StackFile, prunes: bool) -> bool {
        self.world.lock().note(&format!("deploy {file:?}, prune {prunes}"));
        self.files.push(file);
        self.note_edit();
        let Some(operator) = self.world.operator(self.manager) else { return false };
        let mut services = file.services(self.store);
        let present = Vec::from_iter(operator.api.tables.snapshot().services.all().map(|service| service.name.clone()));
        let has_other = present.iter().any(|name| NAMES.contains(&name.as_str()) && name != NAMES[file.name]);
        let is_role_new = file.has_role && self.world.places(ROLE).is_empty();
        self.world.lock().writes().has_shared |= file.has_role || has_other && !prunes;
        self.world.lock().writes().is_role_new |= is_role_new;
        for name in present.iter().filter(|name| prunes && services.iter().all(|spec| spec["Name"] != **name)) {
            if operator.remove(name).await.is_err() {
                return false;
            }
        }
        if !operator.list_stack(false).await {
            return false;
        }
        while !services.is_empty() {
            if operator.deploy(&services.swap_remove(self.below(services.len()))).await.is_err() {
                return false;
            }
            sleep(Duration::from_millis(self.below(600) as u64)).await;
        }
        true
    }

    /// A node that is cut off does not learn of an edit.
    fn note_edit(&self) {
        self.release_memory();
        let mut world = self.world.lock();
        let unreached = Vec::from_iter(world.all().filter(|machine| !world.reaches(self.manager, *machine)));
        world.writes().unfenced.extend(unreached);
    }

    async fn scale(&self, name: &str, count: u32) {
        self.note_edit();
        if let Some(operator) = self.world.operator(self.manager) {
            let _ = operator.scale(name, count).await;
        }
    }

    /// Scales to 0, and copies the folder with the latest write once no database runs. Returns whether that has worked.
    async fn copy_folder(&self, name: &str, to: usize) -> bool {
        self.scale(name, 0).await;
        if !self.world.within(20, |world| world.lock().databases().next().is_none()).await {
            return false;
        }
        let mut world = self.world.lock();
        let folder = |machine: usize| world.machines[machine].dockerd.folders[PATH].clone();
        let latest = world.all().map(folder).max_by_key(|folder| version(&folder.rows)).unwrap();
        if latest.rows != folder(to).rows {
            world.note(&format!("node{to} gets a copy of {:?}", latest.rows));
            world.machines[to].dockerd.folders.insert(PATH.to_owned(), latest);
            world.writes().copies.insert(to);
        }
        true
    }

    async fn edit(&mut self) {
        let (mut file, machines) = (self.file(), self.world.lock().machines.len());
        let (name, mut prunes) = (NAMES[file.name], self.below(2) == 0);
        match self.below(12) {
            0..3 => file.name = (file.name + 1 + self.below(2)) % NAMES.len(),
            3 => file.has_role ^= true,
            4 => file.has_backup = true,
            5 => file.tag += 1,
            6 => return self.scale(name, u32::from(self.below(2) == 0)).await,
            7 => file.is_resting ^= true,
            8 | 9 => {
                let node = self.below(machines + 1);
                file.node = (node < machines).then_some(node);
                if self.store == Store::Folder && node < machines && self.below(4) > 0 {
                    prunes |= self.copy_folder(name, node).await;
                }
            }
            10 => file = self.files[self.files.len().saturating_sub(2 + self.below(2))],
            _ => {
                self.note_edit();
                let Some(operator) = self.world.operator(self.manager) else { return };
                return drop(operator.roll_back(name).await);
            }
        }
        self.deploy(file, prunes).await;
    }

    /// Begins a fault. Returns its end.
    fn strike(&self) -> Option<impl Future<Output = ()> + use<>> {
        let (world, machines) = (self.world.clone(), self.world.lock().machines.len());
        let [kind, aim, length, mount] = [9, 2 * machines, 12, 2].map(|below| self.below(below));
        let database = world.lock().databases().next().map(|(machine, _)| machine);
        let machine = database.filter(|_| aim >= machines).unwrap_or(aim % machines);
        let seconds = [1, 3, 7, 13, 20, 20, 30, 40, 40, 70, 70, if kind == 0 { 320 } else { 90 }][length];
        let fault = [Fault::Agent, Fault::Gossipd, Fault::PowerCut, Fault::PowerCut, Fault::Crash, DRAIN, DRAIN];
        let fault = fault.get(kind).copied().unwrap_or(Fault::Partition);
        let is_split = kind == 8 && machines > 2;
        {
            let mut world = world.lock();
            // As the manual says, both halves of a cluster can start a slot for the first time.
            let is_first = world.writes().served.is_empty();
            let has_split = world.machines.iter().any(|machine| machine.side != 0);
            if kind >= 7 && is_first || is_split && has_split || world.machines[machine].is_busy {
                return None;
            }
            world.machines[machine].is_busy = true;
            world.writes().was_silent |= !matches!(fault, Fault::Availability(_));
            if matches!(fault, Fault::PowerCut | Fault::Crash) {
                let released = &mut world.writes().released[machine];
                *released = Some(Instant::now()).max(*released);
            }
        }
        let loses_drive = self.store == Store::Drive && matches!(fault, Fault::PowerCut) && mount == 0;
        Some(async move {
            if is_split {
                world.split((machine..machine + machines / 2).map(|machine| machine % machines));
                wait(seconds).await;
                world.heal();
            } else {
                if loses_drive {
                    world.unmount(machine);
                }
                world.have(machine, fault, seconds).await;
            }
            world.lock().machines[machine].is_busy = false;
        })
    }

    /// Does what a finding says.
    async fn follow(&mut self, (what, remedy): &(String, String)) {
        self.world.lock().note(&format!("finding: {what}: {remedy}"));
        let quoted = |start: &str| remedy.split('\'').find_map(|part| part.strip_prefix(start));
        let service = what.strip_prefix("task ").and_then(|task| task.split('.').next()).unwrap_or_default();
        let operator = self.world.operator(self.manager).unwrap();
        let tables = operator.api.tables.snapshot();
        let allows = |machine: &usize| {
            let member = tables.members.get(super::node_id(*machine)).unwrap();
            tables.services.named(service).is_some_and(|it| it.spec.placement.allows(member, Rules::LATEST))
        };
        let allowed = self.world.lock().all().find(allows).unwrap_or(0);
        let node = format!("node{allowed}");
        if let Some(other) = quoted("docker service rm ") {
            self.note_edit();
            let _ = operator.remove(other).await;
        } else if remedy.contains("copy the folder") && self.world.lock().writes().latest == 0 {
            let _ = self.world.run_command(self.manager, command_in(remedy, "forget").unwrap()).await;
        } else if remedy.contains("copy the folder") {
            // The user removes what the stack file no longer has.
            for other in NAMES.iter().filter(|other| **other != service) {
                let _ = operator.remove(other).await;
            }
            if self.copy_folder(service, allowed).await {
                self.scale(service, 1).await;
            }
        } else if let Some(line) = command_in(remedy, "move") {
            let run = async |line: &str| self.world.run_command(self.manager, &line.replace("NODE", &node)).await;
            let refusal = run(line).await.err().unwrap_or_default();
            if refusal.contains("docker volume rm") {
                self.world.lock().remove_volume(allowed, VOLUME);
            } else if refusal.contains("choose another node") {
                self.world.lock().writes().copies.insert(allowed);
                let _ = run(command_in(remedy, "use").unwrap()).await;
            }
        } else if what.contains("would be empty") {
            self.world.lock().writes().copies.insert(allowed);
            let _ = self.world.run_command(self.manager, command_in(remedy, "use").unwrap()).await;
        } else if remedy.contains("meet them") {
            let _ = operator.update(service, |spec| spec["TaskTemplate"]["Placement"] = json!({})).await;
        } else if what.contains("is not mounted: mount it") {
            self.world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.folders.clear());
        }
    }

    /// A service that should run, and does not.
    fn lacking(&self) -> Option<String> {
        let (world, mut wanted) = (self.world.lock(), BTreeSet::new());
        for service in world.tables(self.manager).services.all() {
            let done = world.machines.iter().flat_map(|machine| &machine.dockerd.completed);
            let is_done = done.into_iter().any(|(id, ..)| *id == service.id);
            let count = world.programs(&service.name).count();
            let is_right = if service.spec.is_job() {
                is_done
            } else {
                service.spec.mode == Mode::Replicated(u32::try_from(count).unwrap())
            };
            wanted.extend((!is_right).then(|| service.name.clone()));
        }
        // The job waits for a database that has never run.
        if wanted.len() == 1 && world.databases().next().is_none() {
            wanted.remove(BACKUP);
        }
        wanted.pop_first()
    }

    /// Promise 3.
    async fn calm(&mut self) {
        let (end, mut seen) = (Instant::now() + CALM_MAX, (None, Instant::now()));
        let mut good_looks = 0;
        while good_looks < 5 && !self.is_over() {
            wait(2).await;
            let reports = self.world.lock().machines[self.manager].gossipd.reports.clone();
            let waits = |(what, _): &&(String, String)| what.contains(" waits") && !what.contains("its writer");
            let lacking = self.lacking();
            // `gossipctl status` has these words for a service that is down.
            let mut tasks = Vec::new();
            if let Some(name) = &lacking {
                tasks = self.world.operator(self.manager).unwrap().ps(name).await;
            }
            let of_drive = tasks.iter().find(|task| task.starts_with("pending") && task.contains("network drive"));
            let finding = reports.values().find(waits).cloned().or(of_drive.map(|task| (task.clone(), String::new())));
            if finding != seen.0 {
                seen = (finding.clone(), Instant::now());
            } else if let Some(finding) = finding.as_ref().filter(|_| seen.1.elapsed() >= PATIENCE) {
                self.follow(finding).await;
                seen.1 = Instant::now();
            }
            good_looks = if lacking.is_none() { good_looks + 1 } else { 0 };
            if let Some(name) = lacking.filter(|_| Instant::now() > end) {
                self.world.lock().report(format!("no remedy: {name} has {tasks:?}, and status has {reports:?}"));
            }
        }
        let mut world = self.world.lock();
        world.note("calm");
        world.writes().released.fill(None);
        world.writes().unfenced.clear();
    }
}

impl Shared {
    /// The machine has an empty folder where its drive should be.
    fn unmount(&self, machine: usize) {
        self.lock().note(&format!("node{machine} lacks its drive"));
        let bare = Folder { kind: Kind::Local, is_mounted: true, ..Folder::default() };
        self.lock().machines[machine].dockerd.folders.entry(PATH.to_owned()).or_insert(bare);
    }
}

fn store_of(seed: u64) -> Store {
    [Store::Folder, Store::Memory, Store::Volume, Store::Folder, Store::Drive][(seed % 5) as usize]
}

fn live(seed: u64, steps: u32) -> (Vec<String>, Option<String>) {
    let mut random = numbers(!seed);
    let machines = 2 + random(4);
    let shape = Shape { machines: machines as usize, managers: 1 + random(machines) as usize };
    let store = store_of(seed);
    run(seed, shape, async |world| {
        world.choose_profile(seed);
        world.lock().note(&format!("{store:?} {shape:?}"));
        let manager = world.lock().below(shape.managers);
        let mut user = User { world: world.clone(), store, manager, files: Vec::new() };
        let mut writes = Writes::new(store, shape.machines);
        let [holder, bare] = [shape.machines; 2].map(|below| user.below(below));
        match store {
            Store::Folder => world.make_folders(Kind::Local),
            Store::Drive if bare != holder && user.below(2) == 0 => world.unmount(bare),
            _ => {}
        }
        // Data from before the cluster.
        if user.below(2) == 0 {
            writes.holder = Some(holder);
            writes.write(&mut world.lock().machines[holder], store == Store::Drive);
            world.lock().machines[holder].dockerd.happened.volumes.notify_one();
        }
        world.lock().writes = Some(writes);
        wait(4).await;

        let mut faults = JoinSet::new();
        faults.extend(user.strike().filter(|_| user.below(3) == 0));
        let first = StackFile { has_backup: user.below(4) == 0, ..StackFile::default() };
        user.deploy(first, false).await;
        for step in 1..=steps {
            let pause_ms = [100, 1_000, 4_000, 8_000, 20_000][user.below(5)];
            sleep(Duration::from_millis(user.below(pause_ms) as u64)).await;
            // An edit replaces a task anyway.
            if user.below(if store == Store::Memory { 8 } else { 2 }) == 0 {
                user.edit().await;
            } else {
                faults.extend(user.strike());
            }
            if step % ROUND_STEPS == 0 || step == steps {
                std::mem::take(&mut faults).join_all().await;
                user.calm().await;
            }
            if user.is_over() {
                return;
            }
        }
    })
}

#[test]
#[ignore = "long"]
fn single_replica_keeps_its_latest_write() {
    assert_lives((0..200, 12), live);
}

#[test]
#[ignore = "long"]
fn lives_that_were_red_keep_the_latest_write() {
    for (seed, steps, story) in [
        (450, 12, "another name has moved the folder"),
        (2_701_283, 12, "a job starts beside a resting database"),
        (2_701_449, 12, "the previous spec of a writer could start elsewhere"),
        (2_704_693, 8, "a job starts beside an empty home"),
        (2_704_573, 8, "a name returns to its empty home, and the next name has written elsewhere"),
        (2_707_212, 8, "a job reads a volume that no service writes while the machine with the data is away"),
        (2_708_650, 8, "a job waits for a folder, and its database is renamed before its first start"),
        (2_710_762, 12, "a constraint names the node that a volume has left"),
        (2_711_964, 12, "gossipd stops a moment after a writer has started on a network drive"),
        (2_712_071, 12, "a drain moves a task in an even split, and the other half has the older claim"),
        (2_712_933, 12, "a constraint excludes a home without files"),
    ] {
        assert_eq!(live(seed, steps).1, None, "{story}");
    }
}

/// The fault that is left, as the manual describes it. A fix moves its seed to the test above.
#[test]
#[ignore = "long"]
fn known_faults_are_still_red() {
    let fault = "a job reads a volume that no service has written while its node is drained";
    assert!(live(2_712_302, 12).1.is_some_and(|broken| broken.starts_with("older files")), "{fault}");
}

/// Each of these faults was in gossipd 0.11.0.
#[test]
#[ignore = "long"]
fn lives_find_the_former_ways_to_lose_a_write() {
    for (mutant, store, rule) in [
        (Mutant::AnySubstituteStays, Store::Memory, "lost memory"),
        (Mutant::ReplacesWithoutAgent, Store::Memory, "lost memory"),
        (Mutant::FirstStartAnywhere, Store::Folder, "older files"),
        (Mutant::FormerHomeCounts, Store::Folder, "older files"),
        (Mutant::StartsInMountPoint, Store::Drive, "older files"),
        (Mutant::TwinsOnlyWhileRunning, Store::Volume, "two writers"),
    ] {
        MUTANT.set(Some(mutant));
        let mut seeds = (0..500).filter(|seed| store_of(*seed) == store);
        let found = seeds.find(|seed| live(*seed, 12).1.is_some_and(|broken| broken.starts_with(rule)));
        println!("{mutant:?}: seed {found:?}");
        assert!(found.is_some(), "no life finds the mutant {mutant:?}");
    }
}
