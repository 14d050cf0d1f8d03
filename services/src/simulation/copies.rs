//! Chosen stories about the copies of volumes. Each story ends with all rules of a life.

use std::time::Duration;

use gossipd::record::Availability;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::advice::command_in;
use super::gossip::{Finding, node_id};
use super::life::Fault;
use super::meetings::holds;
use super::operator::{Operator, spec};
use super::story::tell;
use super::{MACHINES, Shared};
use crate::cluster::documents::Change;
use crate::model::protocol::Rules;
use crate::model::volumes::state::OnDisk;

/// A service with these volumes. It only reads those that end with `:ro`.
pub(super) fn service(name: &str, replicas: usize, volumes: &[&str]) -> Value {
    let mount = |text: &&str| {
        let source = text.trim_end_matches(":ro");
        json!({ "Type": "volume", "Source": source, "Target": format!("/{source}"), "ReadOnly": source != *text })
    };
    let mut service = spec("volume", 1, replicas);
    (service["Name"], service["TaskTemplate"]["ContainerSpec"]["Mounts"]) =
        (name.into(), volumes.iter().map(mount).collect());
    service
}

pub(super) fn with(mut service: Value, pointer: [&str; 2], value: Value) -> Value {
    service[pointer[0]][pointer[1]] = value;
    service
}

pub(super) fn on(machine: usize, service: Value) -> Value {
    with(service, ["TaskTemplate", "Placement"], json!({ "Constraints": [format!("node.hostname==node{machine}")] }))
}

async fn pause(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Shared {
    /// The machines on which containers of a service run.
    fn running(&self, service: &str) -> Vec<usize> {
        let world = self.lock();
        let of = |n: usize| {
            world.machines[n].dockerd.running().filter(|program| program.spec.name == service).map(move |_| n)
        };
        (0..MACHINES).flat_map(of).collect()
    }

    /// Deploys a service, and returns the machine of its first task.
    pub(super) async fn start(&self, operator: &Operator, service: &Value) -> usize {
        operator.deploy(service).await.unwrap();
        pause(15).await;
        self.running(service["Name"].as_str().unwrap())[0]
    }

    fn stray(&self, machine: usize) {
        self.lock().write_by_hand(machine, "volume", ["stray".to_owned()]);
    }

    /// The only finding about volumes on a machine, which has to have these words.
    #[track_caller]
    pub(super) fn only_finding(&self, machine: usize, words: &str) -> Finding {
        let findings = self.volume_findings(machine);
        assert!(findings.len() == 1 && findings[0].0.contains(words), "{findings:#?}");
        let remedy = &findings[0].1;
        let gives_up = ["volume forget", "volume rm"].iter().filter_map(|words| remedy.find(words)).min();
        assert!(gives_up.is_none_or(|at| remedy[..at].contains("volume use")), "{remedy}");
        findings[0].clone()
    }

    pub(super) async fn assert_no_finding(&self) {
        self.calm().await;
        pause(3).await;
        assert_eq!(self.volume_findings(0), []);
    }

    pub(super) async fn follow(&self, (_, remedy): &Finding, verb: &str, node: usize) -> String {
        let line = command_in(remedy, verb).unwrap().replace("NODE", &format!("node{node}"));
        self.run_command(0, &line).await.unwrap()
    }
}

#[test]
#[ignore = "long"]
fn slot_waits_for_its_drained_or_paused_copy_although_another_node_has_a_volume_of_that_name() {
    for (availability, words) in [(Availability::Drain, "which is drained"), (Availability::Pause, "which is paused")] {
        holds(async |world, first, _| {
            let home = world.start(&first, &spec("volume", 1, 1)).await;
            world.stray((home + 1) % MACHINES);
            let excluded = tokio::spawn(world.clone().suffer(home, Fault::Availability(availability), 40));
            world.clone().suffer(home, Fault::Crash, 30).await;
            assert!(world.volume_findings(0)[0].0.contains(words) && world.running("volume").is_empty());
            excluded.await.unwrap();
        });
    }
}

#[test]
#[ignore = "long"]
fn finding_names_the_copy_of_a_former_slot_until_it_is_given_up() {
    holds(async |world, first, _| {
        world.start(&first, &spec("volume", 1, 2)).await;
        first.scale("volume", 1).await.unwrap();
        pause(10).await;
        let finding = world.only_finding(0, "(changed 2004-01-10T");
        assert!(finding.0.ends_with("last used by volume.2)"), "{finding:?}");
        world.follow(&finding, "forget", 0).await;
        world.assert_no_finding().await;
        assert_eq!(
            world.lock().machines.iter().filter(|machine| machine.dockerd.disk.volumes.contains_key("volume")).count(),
            2
        );
    });
}

#[test]
#[ignore = "long"]
fn slot_starts_nowhere_while_the_disk_of_its_copy_is_not_mounted() {
    holds(async |world, first, _| {
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        let late = tokio::spawn(world.clone().suffer(home, Fault::DiskIsLate, 40));
        pause(20).await;
        world.stray(home);
        pause(15).await;
        world.only_finding(home, "whose Docker Engine no longer has the copy");
        assert!(world.running("volume").is_empty());
        late.await.unwrap();
        world.assert_no_finding().await;
    });
}

#[test]
#[ignore = "long"]
fn further_replica_does_not_start_on_a_node_whose_copy_is_missing() {
    holds(async |world, first, _| {
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        let disk = world.change_disk(home, None);
        pause(5).await;
        first.scale("volume", 4).await.unwrap();
        pause(15).await;
        assert!(world.running("volume").len() == 3 && !world.running("volume").contains(&home));
        world.change_disk(home, Some(disk));
    });
}

#[test]
#[ignore = "long"]
fn use_starts_a_slot_on_data_that_was_put_on_a_new_disk() {
    holds(async |world, first, _| {
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        drop(world.change_disk(home, None));
        pause(15).await;
        let finding = world.only_finding(0, "no longer has the copy");
        let line = format!("gossipctl service volume use --node node{home} volume");
        assert!(world.run_command(0, &line).await.unwrap_err().contains("mount its disk, or create the volume"));
        world.stray(home);
        world.follow(&finding, "use", home).await;
        world.assert_no_finding().await;
    });
}

#[test]
#[ignore = "long"]
fn first_start_waits_if_more_copies_than_slots_have_data() {
    for (replicas, waits) in [(1, true), (2, false), (3, false)] {
        holds(async |world, first, _| {
            (0..2).for_each(|machine| world.stray(machine));
            world.lock().write_by_hand(2, "volume", []);
            pause(3).await;
            first.deploy(&spec("volume", 1, replicas)).await.unwrap();
            pause(15).await;
            assert_eq!(world.running("volume"), if waits { Vec::new() } else { Vec::from_iter(0..replicas) });
            if waits {
                let finding = world.only_finding(0, "waits until you say which volume");
                assert!(!finding.0.contains("node2"), "{finding:?}");
                world.follow(&finding, "use", 1).await;
            }
        });
    }
}

#[test]
#[ignore = "long"]
fn after_forget_a_slot_takes_only_the_one_copy_that_has_changed_since_its_last_task() {
    holds(async |world, first, _| {
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        let (other, third) = ((home + 1) % MACHINES, (home + 2) % MACHINES);
        let moves = async |from: usize, to: Option<usize>| {
            first.scale("volume", 0).await.unwrap();
            pause(10).await;
            to.into_iter().for_each(|to| world.lock().copy("volume", from, to));
            pause(3).await;
            let printed =
                world.run_command(0, &format!("gossipctl service volume forget --node node{from} volume")).await;
            first.scale("volume", 1).await.unwrap();
            pause(10).await;
            (printed.unwrap().lines().nth(1).unwrap().to_owned(), world.running("volume"))
        };
        for (from, to) in [(home, other), (other, home)] {
            let said = format!("The next task of volume.1 starts on the copy on node{to}.");
            assert_eq!(moves(from, Some(to)).await, (said, vec![to]));
        }
        let (said, running) = moves(home, None).await;
        assert!(said.contains("waits until you say") && running.is_empty(), "{said}");
        // `use` undoes `forget`.
        world.only_finding(0, "given up");
        world.run_command(0, &format!("gossipctl service volume use --node node{home} volume")).await.unwrap();
        world.assert_no_finding().await;
        world.lock().remove_volume(other, "volume");
        let (said, running) = moves(home, None).await;
        assert!(said.ends_with("starts with an empty volume.") && [[other], [third]].contains(&[running[0]]), "{said}");
    });
}

#[test]
#[ignore = "long"]
fn member_whose_copy_was_given_up_waits_for_a_node_without_the_files_of_its_neighbours() {
    holds(async |world, first, _| {
        world.start(&first, &spec("volume", 1, 3)).await;
        let dead = tokio::spawn(world.clone().suffer(2, Fault::PowerCut, 40));
        pause(10).await;
        world.follow(&world.only_finding(0, "which is down"), "forget", 2).await;
        pause(25).await;
        world.only_finding(0, "waits for a node on which volume volume would be empty");
        assert_eq!(world.running("volume"), [0, 1]);
        drop(world.change_disk(2, None));
        dead.await.unwrap();
        pause(20).await;
        assert_eq!(world.running("volume"), [0, 1, 2]);
    });
}

#[test]
#[ignore = "long"]
fn use_is_refused_for_a_running_task_and_an_unclear_slot() {
    holds(async |world, first, _| {
        world.start(&first, &spec("volume", 1, 2)).await;
        let free = (0..MACHINES).find(|machine| !world.running("volume").contains(machine)).unwrap();
        world.stray(free);
        let run = async |rest: &str| {
            world.run_command(0, &format!("gossipctl service volume use --node node{free} {rest}")).await
        };
        for (rest, words) in [
            ("volume", "choose with --slot among volume.1, volume.2"),
            ("volume --slot volume.3", "these do: volume.1, volume.2"),
            ("volume --slot vloume.1", "these do: volume.1, volume.2"),
            ("other --slot volume.1", "has a volume \"other\""),
            ("volume --slot volume.2", "end it with --stop"),
        ] {
            let refusal = run(rest).await.unwrap_err();
            assert!(refusal.contains(words), "{rest}: {refusal}");
        }
        let printed = run("volume --slot volume.2 --stop").await.unwrap();
        assert!(printed.contains("is given up") && printed.contains("has ended"), "{printed}");
        world.assert_no_finding().await;
    });
}

#[test]
#[ignore = "long"]
fn readers_start_on_the_copy_of_their_writer_or_wait() {
    holds(async |world, first, _| {
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        let other = (home + 1) % MACHINES;
        world.start(&first, &service("web", 2, &["volume:ro"])).await;
        let job = with(service("job", 1, &["volume:ro", "archive"]), ["Mode", "Replicated"], Value::Null);
        let mut job = with(job, ["Mode", "ReplicatedJob"], json!({ "TotalCompletions": 1 }));
        job["UpdateConfig"] = Value::Null;
        first.deploy(&job).await.unwrap();
        pause(10).await;
        assert!(world.lock().disk_of(home).volumes.contains_key("archive") && world.running("web") == [home; 2]);
        let off = tokio::spawn(world.clone().suffer(home, Fault::PowerCut, 40));
        pause(30).await;
        assert!(world.running("web").is_empty() && world.volume_findings(other).len() == 3);
        off.await.unwrap();
        world.assert_no_finding().await;

        let apart = on(other, service("apart", 1, &["volume:ro"]));
        // The first machine may have a new agent.
        let first = world.operator(0).unwrap();
        first.deploy(&apart).await.unwrap();
        pause(10).await;
        assert!(world.only_finding(0, "which does not meet the constraints").1.contains("gossipd.volumes=cache apart"));
        assert_eq!(world.start(&first, &with(apart, ["Labels", "gossipd.volumes"], "cache".into())).await, other);
    });
}

#[test]
#[ignore = "long"]
fn reader_from_before_the_upgrade_stays_on_its_node_with_a_finding_until_its_update() {
    holds(async |world, first, _| {
        let mut web = service("web", 2, &["volume:ro"]);
        first.deploy(&service("web", 0, &["volume:ro"])).await.unwrap();
        let writes = &first.api.writes;
        let stored = writes.service("web").unwrap();
        let content = with(Value::clone(&stored.content), ["Mode", "Replicated"], json!({ "Replicas": 2 }));
        let change = Change { rules: Rules::V4 as u16, ..Change::new(1) };
        let services = writes.tables.snapshot().services.only("web");
        services
            .write(&writes.writer().await.unwrap(), ("web", &stored.id), (&content, stored.index), change)
            .await
            .unwrap();
        pause(10).await;
        let (before, home) = (world.running("web"), world.start(&first, &spec("volume", 1, 1)).await);
        let apart = before.iter().copied().find(|machine| *machine != home).unwrap();
        pause(20).await;
        assert_eq!(world.starts(), 3);
        world.clone().suffer(apart, Fault::Crash, 20).await;
        assert_eq!(world.running("web"), before);
        assert!(
            world.only_finding(0, "but service volume writes it on").1.contains("'docker service update --force web'")
        );
        web["TaskTemplate"]["ForceUpdate"] = 1.into();
        world.start(&first, &web).await;
        world.assert_no_finding().await;
        assert_eq!(world.running("web"), [home; 2]);
    });
}

#[test]
#[ignore = "long"]
fn new_stack_whose_services_share_volumes_starts_on_one_node() {
    let three = [("db", &["db"][..]), ("app", &["files"]), ("worker", &["db", "files"])];
    let circle = [("nginx", &["site", "certs:ro"][..]), ("certbot", &["certs", "site:ro"]), ("backup", &["certs:ro"])];
    for (mut stack, turn) in [three, circle].into_iter().flat_map(|stack| (0..3).map(move |turn| (stack, turn))) {
        stack.rotate_left(turn);
        holds(async |world, first, _| {
            first.list_stack(false).await;
            for (name, volumes) in stack {
                let labels = ["Labels", "com.docker.stack.namespace"];
                first.deploy(&with(service(name, 1, volumes), labels, "shop".into())).await.unwrap();
                pause(1).await;
            }
            pause(15).await;
            let machines = stack.map(|(name, _)| world.running(name));
            assert!(
                machines.iter().all(|places| places.len() == 1 && *places == machines[0]),
                "{stack:?}: {machines:?}"
            );
        });
    }
}

#[test]
#[ignore = "long"]
fn writer_whose_constraints_exclude_the_copies_of_other_services_gets_a_volume_of_its_own() {
    holds(async |world, first, _| {
        world.start(&first, &on(0, spec("volume", 1, 1))).await;
        assert_eq!(world.start(&first, &on(1, service("second", 1, &["volume"]))).await, 1);
        world.assert_no_finding().await;
        first.remove("second").await.unwrap();
        first.deploy(&on(2, service("third", 1, &["volume"]))).await.unwrap();
        pause(15).await;
        assert!(world.running("third").is_empty(), "no service has the copy on node1");
    });
}

#[test]
#[ignore = "long"]
fn volume_of_a_global_plugin_fails_over_to_the_nodes_that_list_it() {
    holds(async |world, first, _| {
        for machine in [1, 2] {
            let mut world = world.lock();
            world.write_by_hand(machine, "volume", []);
            world.disk_of(machine).volumes.values_mut().for_each(|files| files.is_global = true);
        }
        pause(3).await;
        let home = world.start(&first, &spec("volume", 1, 1)).await;
        assert_eq!(world.volume_findings(0), []);
        let off = tokio::spawn(world.clone().suffer(home, Fault::PowerCut, 40));
        pause(22).await;
        assert!(world.running("volume").is_empty());
        pause(12).await;
        assert_eq!(world.running("volume"), [3 - home]);
        off.await.unwrap();
        world.assert_no_finding().await;
        assert!(world.lock().disk_of(0).volumes.is_empty());
    });
}

/// A task is about to create its volume on a disk that the engine then exchanges.
#[test]
#[ignore = "long"]
fn operator_can_choose_the_namesake_of_a_volume_that_was_only_planned() {
    tell([3, 1], async |world, first| {
        let known = || first.api.tables.snapshot().volumes.machines.volume(node_id(1), "volume").cloned();
        first.deploy(&on(1, service("volume", 1, &["volume"]))).await.unwrap();
        let planned = async {
            while known().is_none() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), planned).await.unwrap();
        assert!(world.lock().disk_of(1).volumes.is_empty(), "the engine has created the volume");
        world.begin(1, Fault::PowerCut);
        world.begin(1, Fault::Availability(Availability::Pause));
        world.change_disk(1, None);
        world.lock().write_by_hand(1, "volume", []);
        world.end(1, Fault::PowerCut);
        pause(10).await;
        let on_disk = known().unwrap().on_disk();
        assert!(matches!(on_disk, OnDisk::Missing { has_namesake: true, .. }), "{on_disk:?}");

        world.run_command(0, "gossipctl service volume use --node node1 volume --slot volume.1").await.unwrap();
        world.end(1, Fault::Availability(Availability::Pause));
        assert_eq!(world.place("volume").await, 1);
        world.assert_no_finding().await;
    });
}
