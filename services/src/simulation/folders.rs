//! Stories about a singleton that writes to a folder on the disk of its machine. Each machine has a folder at that path.

use serde_json::{Value, json};

use super::advice::command_in;
use super::data::Folder;
use super::life::Fault;
use super::operator::{Operator, VOLUME, spec};
use super::story::{tell, wait};
use super::trial::DRAIN;
use super::{Shared, World};
use crate::cli::volumes::table;
use crate::host::clock::now_unix_ms;
use crate::model::volumes::folders::Kind;

pub(super) const PATH: &str = "/srv/db";
pub(super) const DB: &str = "db";

impl World {
    fn folder(&mut self, machine: usize) -> &mut Folder {
        self.machines[machine].dockerd.folders.get_mut(PATH).unwrap()
    }
}

impl Shared {
    /// Puts something of this kind at [`PATH`] on each machine.
    pub(super) fn make_folders(&self, kind: Kind) {
        for machine in &mut self.lock().machines {
            machine.dockerd.folders.insert(PATH.to_owned(), Folder { kind, is_mounted: true, ..Folder::default() });
        }
    }

    fn copy_folder(&self, from: usize, to: usize) {
        let folder = self.lock().folder(from).clone();
        *self.lock().folder(to) = folder;
    }

    /// Starts a database on local folders. Returns its machine, and another machine with its operator.
    async fn start_db(&self, service: &Value) -> (usize, usize, Operator) {
        self.make_folders(Kind::Local);
        self.operator(0).unwrap().deploy(service).await.unwrap();
        let home = self.place(DB).await;
        wait(3).await;
        let other = (home + 1) % 3;
        (home, other, self.operator(other).unwrap())
    }

    /// Asserts that the database has never started on another machine.
    #[track_caller]
    fn assert_only_on(&self, home: usize) {
        let mut world = self.lock();
        assert_eq!(Vec::from_iter(world.all().filter(|machine| !world.folder(*machine).rows.is_empty())), [home]);
    }

    async fn assert_runs_on(&self, machine: usize) {
        assert!(self.within(45, |world| world.places(DB) == [machine]).await, "{:?}", self.places(DB));
    }

    fn remedy(&self, machine: usize, words: &str) -> String {
        self.finding_with(machine, words).unwrap_or_else(|| panic!("{:?}", self.volume_findings(machine))).1
    }
}

fn db() -> Value {
    spec(DB, 1, 1)
}

async fn constrain(operator: &Operator, machine: usize) {
    let placement = json!({ "Constraints": [format!("node.hostname==node{machine}")] });
    operator.update(DB, |spec| spec["TaskTemplate"]["Placement"] = placement).await.unwrap();
}

#[test]
#[ignore = "slow"]
fn singleton_waits_for_the_machine_with_its_local_folder() {
    for (fault, order) in
        [(Fault::PowerCut, ""), (Fault::PowerCut, "start-first"), (Fault::Partition, ""), (Fault::Gossipd, "")]
    {
        tell([3, 3], async |world, _| {
            let mut service = db();
            service["UpdateConfig"]["Order"] = order.into();
            let (home, other, operator) = world.start_db(&service).await;
            world.begin(home, fault);
            wait(45).await;
            let remedy = world
                .remedy(other, &format!("task db.1 waits for node{home}, which is down, and has its folder {PATH}"));
            let places =
                [":ro", "gossipd.volumes=cache db", "gossipd.volumes=shared"].map(|words| remedy.find(words).unwrap());
            assert!(places.is_sorted(), "{remedy}");
            let listed = [PATH, &format!("node{home}"), "down", "home", "db.1", ""];
            assert_eq!(table(&operator.api.tables.snapshot())[1..], [listed]);

            world.end(home, fault);
            world.assert_runs_on(home).await;
            world.assert_only_on(home);
            assert_eq!(
                world.starts() == 1,
                !matches!(fault, Fault::PowerCut),
                "a task on a local folder is not fenced"
            );
        });
    }
}

#[test]
fn singleton_stays_on_its_drained_node_and_keeps_its_folder_through_scaling_and_removal() {
    tell([3, 3], async |world, _| {
        let (home, _, operator) = world.start_db(&db()).await;
        world.begin(home, DRAIN);
        wait(10).await;
        assert_eq!(operator.ps(DB).await, ["running: not moved off the drained node, as its folder is there"]);
        operator.scale(DB, 0).await.unwrap();
        wait(5).await;
        operator.remove(DB).await.unwrap();
        operator.deploy(&db()).await.unwrap();
        wait(10).await;
        world.assert_only_on(home);

        operator.scale(DB, 2).await.unwrap();
        wait(10).await;
        let names = Vec::from_iter(world.lock().programs(DB).map(|(_, program)| program.name.clone()));
        assert!(names.len() == 1 && names[0].starts_with("db.2."), "{names:?}");
        world.end(home, DRAIN);
        assert!(world.within(10, |world| world.places(DB).contains(&home)).await);
    });
}

#[test]
#[ignore = "slow"]
fn singleton_waits_until_the_disk_of_its_folder_is_mounted_or_given_up() {
    for gives_up in [false, true] {
        tell([3, 3], async |world, _| {
            let (home, other, _) = world.start_db(&db()).await;
            world.lock().folder(home).is_mounted = false;
            world.crash(home, DB);
            wait(20).await;
            assert_eq!(world.starts(), 1);
            let remedy = world.remedy(other, "the disk of its folder /srv/db is not mounted");
            if gives_up {
                world.run_command(other, command_in(&remedy, "forget").unwrap()).await.unwrap();
                world.place(DB).await;
            } else {
                world.lock().folder(home).is_mounted = true;
                world.assert_runs_on(home).await;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn singleton_follows_a_new_constraint_once_the_folder_there_has_files() {
    for fault in [None, Some(Fault::Partition)] {
        tell([3, 3], async |world, _| {
            let (home, other, operator) = world.start_db(&db()).await;
            fault.into_iter().for_each(|fault| world.begin(home, fault));
            constrain(&operator, other).await;
            wait(30).await;
            let tasks = operator.ps(DB).await.concat();
            let hint = if fault.is_some() {
                "to 0, and copy the folder to a node that meets"
            } else {
                "has files in that folder"
            };
            assert!(tasks.contains(hint), "{tasks}");
            assert_eq!(world.places(DB), [home]);

            world.copy_folder(home, other);
            assert!(world.within(10, |world| world.places(DB).contains(&other)).await);
            fault.into_iter().for_each(|fault| world.end(home, fault));
            world.assert_runs_on(other).await;

            // The former home has files, too.
            operator.update(DB, |spec| spec["TaskTemplate"]["Placement"] = json!({})).await.unwrap();
            wait(10).await;
            world.begin(other, Fault::PowerCut);
            wait(45).await;
            assert_eq!(world.places(DB), [0; 0]);
        });
    }
}

#[test]
fn task_does_not_move_to_a_folder_that_was_emptied_since_the_last_look() {
    tell([3, 3], async |world, _| {
        let (home, other, operator) = world.start_db(&db()).await;
        world.copy_folder(home, other);
        wait(5).await;
        world.lock().folder(other).rows.clear();
        constrain(&operator, other).await;
        wait(20).await;
        world.assert_only_on(home);
    });
}

#[test]
#[ignore = "slow"]
fn each_remedy_ends_the_wait_for_a_removed_machine() {
    for remedy in [":ro", "cache", "shared", "constraint", "forget"] {
        tell([3, 3], async |world, _| {
            let (home, other, operator) = world.start_db(&db()).await;
            world.destroy(home);
            wait(45).await;
            let advice = world.remedy(other, "which is no member, and has its folder");
            assert!(advice.contains(remedy) && world.places(DB).is_empty(), "{advice}");
            match remedy {
                ":ro" => {
                    let change =
                        |spec: &mut Value| spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = true.into();
                    operator.update(DB, change).await.unwrap();
                }
                "constraint" => {
                    world.copy_folder(home, other);
                    constrain(&operator, other).await;
                }
                "forget" => _ = world.run_command(other, command_in(&advice, "forget").unwrap()).await.unwrap(),
                label => operator.update(DB, |spec| spec["Labels"]["gossipd.volumes"] = label.into()).await.unwrap(),
            }
            world.place(DB).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn other_paths_and_replicas_pin_nothing() {
    for (kind, replicas) in [(Kind::NoFolder, 1), (Kind::Foreign, 1), (Kind::Network, 1), (Kind::Local, 2)] {
        tell([3, 3], async |world, first| {
            world.make_folders(kind);
            let mut service = db();
            service["Mode"] = json!({ "Replicated": { "Replicas": replicas } });
            first.deploy(&service).await.unwrap();
            wait(8).await;
            // The machines are file servers now, and have the files.
            if kind == Kind::Network {
                world.make_folders(Kind::Local);
                (0..3).for_each(|machine| _ = world.lock().folder(machine).rows.insert("row".to_owned()));
            }
            for machine in 0..3 {
                world.begin(machine, DRAIN);
                wait(10).await;
                let places = world.places(DB);
                assert!(places.len() == replicas && !places.contains(&machine), "{kind:?}: {places:?}");
                world.end(machine, DRAIN);
            }
        });
    }
}

#[test]
fn renamed_singleton_starts_on_the_folder_of_the_removed_service() {
    for order in ["", "start-first"] {
        tell([3, 3], async |world, _| {
            let mut service = db();
            service["UpdateConfig"]["Order"] = order.into();
            let (home, _, operator) = world.start_db(&service).await;
            let mut busy = spec("canary", 1, 3);
            busy["TaskTemplate"]["Placement"] = json!({ "Constraints": [format!("node.hostname==node{home}")] });
            operator.deploy(&busy).await.unwrap();
            // The next task has a home from its start.
            world.crash(home, DB);
            wait(10).await;
            assert_eq!(world.places(DB), [home]);

            operator.remove(DB).await.unwrap();
            service["Name"] = "postgres".into();
            operator.deploy(&service).await.unwrap();
            assert_eq!(world.place("postgres").await, home);
            assert_eq!(world.places(DB), [0; 0], "{order}: two servers on one folder");
        });
    }
}

#[test]
fn running_task_without_a_record_of_its_folder_gets_one_and_neither_restarts_nor_moves() {
    tell([3, 3], async |world, _| {
        let (home, _, _) = world.start_db(&db()).await;
        world.begin(home, Fault::Agent);
        world.drop_folder_records(home).await;
        world.end(home, Fault::Agent);
        wait(20).await;
        assert_eq!((world.places(DB), world.starts()), (vec![home], 1));
        world.begin(home, Fault::PowerCut);
        wait(45).await;
        assert_eq!(world.places(DB), [0; 0]);
    });
}

impl Shared {
    /// Lets a machine announce itself without folders. Its agent is stopped.
    async fn drop_folder_records(&self, machine: usize) {
        let operator = self.operator((machine + 1) % 3).unwrap();
        let mut told = operator.api.tables.snapshot().volumes.announcements[&super::node_id(machine)].clone();
        told.machine.folders.clear();
        told.machine.version += 1;
        let request = gossipd::api::EndpointsRequest { set: told.endpoints().unwrap(), ..Default::default() };
        self.api(machine, operator.api.tables.clone()).writes.daemon.write_endpoints(request, None).await.unwrap();
        wait(1).await;
    }
}

#[test]
fn volume_moves_only_to_a_node_that_has_the_files_of_the_folder() {
    tell([3, 3], async |world, _| {
        let mut service = db();
        let mounts = service["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array_mut().unwrap();
        // The target of a move would look for the path on the machine of the test.
        mounts[0]["BindOptions"] = json!({ "CreateMountpoint": true });
        mounts.push(json!({ "Type": "volume", "Source": VOLUME, "Target": "/volume" }));
        let (home, other, _) = world.start_db(&service).await;
        let command = format!("gossipctl service volume move --from node{home} --to node{other}");
        let refusal = world.run_command(other, &command).await.unwrap_err();
        assert!(refusal.contains("copies no folder") && refusal.contains("gossipd.volumes=cache:/srv/db"), "{refusal}");
        assert_eq!(world.starts(), 1);

        world.copy_folder(home, other);
        wait(3).await;
        world.run_command(other, &command).await.unwrap();
        world.assert_runs_on(other).await;
    });
}

/// A service of another image with the folder of the database.
fn other(name: &str) -> Value {
    let mut service = db();
    service["Name"] = name.into();
    service["TaskTemplate"]["ContainerSpec"]["Image"] = name.into();
    service
}

#[test]
#[ignore = "slow"]
fn first_start_waits_for_the_only_folder_with_files_and_takes_none_of_a_running_writer() {
    for remedy in ["activate", "forget", "none: two folders have files"] {
        tell([3, 3], async |world, first| {
            world.make_folders(Kind::Local);
            world.lock().folder(1).rows.insert("from before".to_owned());
            world.lock().folder(2).rows.extend(remedy.starts_with("none").then(|| "log".to_owned()));
            world.begin(1, DRAIN);
            first.deploy(&db()).await.unwrap();
            wait(10).await;
            if remedy.starts_with("none") {
                return assert_eq!(world.places(DB), [2]);
            }
            let advice = world.remedy(0, "task db.1 waits for node1, which is drained, and has its folder");
            if remedy == "forget" {
                world.run_command(0, command_in(&advice, "forget").unwrap()).await.unwrap();
                return assert_ne!(world.place(DB).await, 1);
            }
            world.end(1, DRAIN);
            first.deploy(&other("db2")).await.unwrap();
            assert_eq!(world.place(DB).await, 1);
            assert_ne!(world.place("db2").await, 1);
        });
    }
}

#[test]
#[ignore = "slow"]
fn job_with_one_slot_follows_the_folder_of_a_singleton() {
    tell([3, 3], async |world, _| {
        let (home, machine, operator) = world.start_db(&db()).await;
        let mut job = other("backup");
        (job["Mode"], job["UpdateConfig"]) = (json!({ "ReplicatedJob": {} }), Value::Null);
        job["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = true.into();
        world.begin(home, DRAIN);
        operator.deploy(&job).await.unwrap();
        wait(10).await;
        let remedy = world.remedy(machine, &format!("task backup.0 waits for node{home}, which is drained"));
        assert!(remedy.contains("node activate") && !remedy.contains("forget"), "{remedy}");
        world.end(home, DRAIN);
        assert_eq!(world.place("backup").await, home);
    });
}

#[test]
#[ignore = "slow"]
fn former_home_counts_after_a_copy_or_a_forget_or_if_no_task_has_served_since() {
    for way in ["copy", "touch", "forget", "no task has served"] {
        tell([3, 3], async |world, _| {
            let (home, other, operator) = world.start_db(&db()).await;
            world.lock().machines[other].dockerd.fails_programs = way.starts_with("no");
            world.copy_folder(home, other);
            constrain(&operator, other).await;
            wait(22).await;
            operator.roll_back(DB).await.unwrap();
            operator.scale(DB, 0).await.unwrap();
            constrain(&operator, home).await;
            wait(5).await;
            operator.scale(DB, 1).await.unwrap();
            wait(10).await;
            if !way.starts_with("no") {
                let advice = world.remedy(other, &format!("the files on node{home} are from before its move"));
                match way {
                    "copy" => world.copy_folder(other, home),
                    "touch" => world.lock().folder(home).written_ms = now_unix_ms(),
                    _ => _ = world.run_command(other, command_in(&advice, "forget").unwrap()).await.unwrap(),
                }
            }
            world.assert_runs_on(home).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn start_in_the_mount_point_of_a_drive_fails_and_each_remedy_works() {
    for remedy in ["mount", "forget", "cache", "files"] {
        tell([2, 1], async |world, first| {
            first.deploy(&db()).await.unwrap();
            let machine = world.place(DB).await;
            wait(3).await;
            world.make_folders(Kind::Local);
            world.crash(machine, DB);
            wait(15).await;
            assert_eq!(world.starts(), 1);
            let (what, _) = world.finding_with(1 - machine, "the network drive of /srv/db is not mounted").unwrap();
            match remedy {
                "mount" => world.lock().machines[1].dockerd.folders.clear(),
                "forget" => _ = world.run_command(0, command_in(&what, "forget").unwrap()).await.unwrap(),
                "cache" => first.update(DB, |spec| spec["Labels"]["gossipd.volumes"] = remedy.into()).await.unwrap(),
                _ => _ = world.lock().folder(1).rows.insert("on the server".to_owned()),
            }
            assert!(world.within(200, |world| !world.places(DB).is_empty()).await, "{remedy}");
            wait(5).await;
            assert_eq!(world.finding_with(0, "was on a network drive").is_some(), remedy == "files");
            if remedy == "files" {
                first.update(DB, |spec| spec["Labels"]["gossipd.volumes"] = "shared".into()).await.unwrap();
                wait(5).await;
                assert_eq!(world.finding_with(0, "was on a network drive"), None);
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn services_that_have_shared_a_folder_find_it_under_new_names() {
    tell([3, 3], async |world, first| {
        let (home, ..) = world.start_db(&db()).await;
        first.deploy(&super::copies::on(home, other("sidecar"))).await.unwrap();
        world.place("sidecar").await;
        for name in [DB, "sidecar"] {
            first.remove(name).await.unwrap();
        }
        for (name, shares) in [("app", true), ("agent", true), ("third", false)] {
            first.deploy(&other(name)).await.unwrap();
            assert_eq!(world.place(name).await == home, shares, "{name}");
        }
    });
}

#[test]
fn update_that_adds_a_folder_takes_the_singleton_to_its_files() {
    tell([3, 1], async |world, first| {
        let mut without = db();
        without["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([]);
        let (_, other, _) = world.start_db(&without).await;
        world.lock().folder(other).rows.insert("from before".to_owned());
        first.deploy(&db()).await.unwrap();
        world.assert_runs_on(other).await;
        world.assert_only_on(other);
    });
}

#[test]
fn first_start_waits_neither_for_a_folder_of_the_system_nor_for_a_removed_node() {
    for (path, is_removed) in [("/tmp", false), ("/var/log", false), (PATH, true)] {
        tell([3, 1], async |world, first| {
            for (n, machine) in world.lock().machines.iter_mut().enumerate() {
                let rows = (n == 1).then(|| "from before".to_owned()).into_iter().collect();
                let folder = Folder { kind: Kind::Local, rows, is_mounted: true, written_ms: 0 };
                machine.dockerd.folders.insert(path.to_owned(), folder);
            }
            let mut service = db();
            service["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] = path.into();
            world.begin(1, DRAIN);
            first.deploy(&service).await.unwrap();
            wait(5).await;
            assert_eq!(world.places(DB).is_empty(), is_removed);
            is_removed.then(|| world.destroy(1));
            assert_ne!(world.place(DB).await, 1);
        });
    }
}
