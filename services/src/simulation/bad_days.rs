//! Stories in which a database meets an ordinary option on a bad day. Unlike its [lives](super::databases), they check what the operator
//! reads, and that the first advice ends the trouble.

use gossipd::record::Availability;
use serde_json::json;

use super::Shared;
use super::advice::command_in;
use super::copies::{on, service, with};
use super::data::Files;
use super::databases::Setting;
use super::engine::Condition;
use super::life::Fault;
use super::moves::between;
use super::operator::{Operator, VOLUME, spec};
use super::story::{tell, wait};
use crate::status::Listing;

const DRAIN: Fault = Fault::Availability(Availability::Drain);

/// A story of a database on the machine 1.
#[track_caller]
fn with_database(settings: &[Setting], story: impl AsyncFnOnce(&Shared, Operator)) {
    tell([3, 1], async |world, first| {
        world.deploy_database(1, settings).await;
        wait(2).await;
        story(world, first).await;
    });
}

#[test]
#[ignore = "long"]
fn advice_for_a_drained_home_moves_a_database_with_on_failure_beside_a_global_reader() {
    with_database(&[Setting::OnFailure, Setting::GlobalReader, Setting::BackupJob], async |world, first| {
        world.begin(1, DRAIN);
        first.force(VOLUME).await.unwrap();
        wait(3).await;
        assert!(world.follow(&world.only_finding(0, "is drained"), "move", 2).await.ends_with("volume.1 runs there."));
        world.lock().write_by_hand(2, "plain", ["row".to_owned()]);
        let printed = world.move_volumes(0, &between(2, 0), usize::MAX).await.unwrap();
        assert!(printed.ends_with("stay behind: plain."), "{printed}");
        world.end(1, DRAIN);
        world.assert_no_finding().await;
        assert_eq!((world.places(VOLUME), world.places("agent").len()), (vec![0], 3));
    });
}

#[test]
#[ignore = "long"]
fn database_that_a_constraint_pins_moves_after_the_change_of_that_constraint_and_stays_if_the_move_fails() {
    with_database(&[], async |world, first| {
        first.deploy(&on(2, spec(VOLUME, 1, 1))).await.unwrap();
        wait(2).await;
        world.move_volumes(0, &between(1, 2), 10).await.unwrap_err();
        assert_eq!((world.place(VOLUME).await, world.starts()), (1, 2));
        world.move_volumes(0, &between(1, 2), usize::MAX).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn move_is_refused_without_a_trace_if_the_target_lacks_the_image_or_a_path_or_the_source_cannot_store() {
    with_database(&[Setting::LocalImage], async |world, first| {
        let is_refused = async |words| {
            let (starts, tasks) = (world.starts(), first.ps(VOLUME).await.len());
            let refusal = world.move_volumes(0, &between(1, 2), usize::MAX).await.unwrap_err();
            wait(3).await;
            assert!(refusal.contains(words), "{refusal}");
            assert_eq!((world.starts(), first.ps(VOLUME).await.len(), world.places(VOLUME)), (starts, tasks, vec![1]));
            assert_eq!(world.finding_with(2, "do not start"), None);
        };
        is_refused("volume.1 would not start there: no such image").await;
        world.lock().machines[2].dockerd.has_local_images = true;
        let path = world.state_dir(2).join("db.conf");
        let bind = json!({ "Type": "bind", "Source": path, "Target": "/db.conf", "ReadOnly": true });
        first
            .update(VOLUME, |spec| spec["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array_mut().unwrap().push(bind))
            .await
            .unwrap();
        wait(5).await;
        is_refused("bind source path does not exist").await;
        std::fs::write(path, "").unwrap();
        world.begin(1, Fault::FullDisk);
        wait(1).await;
        is_refused("is full: free 2 MB").await;
        world.end(1, Fault::FullDisk);
        wait(2).await;
        world.move_volumes(0, &between(1, 2), usize::MAX).await.unwrap();
    });
}

#[test]
#[ignore = "long"]
fn move_whose_task_does_not_run_fails_and_its_way_back_works() {
    for verb in ["use", "move"] {
        with_database(&[], async |world, _| {
            world.lock().machines[2].dockerd.is_full = verb == "use";
            world.lock().machines[2].dockerd.fails_programs = true;
            let error = world.move_volumes(0, &between(1, 2), usize::MAX).await.unwrap_err();
            if error.contains("'docker volume rm volume' on node1") {
                world.lock().remove_volume(1, VOLUME);
            }
            world.run_command(0, command_in(&error, verb).expect(&error)).await.unwrap();
            world.assert_no_finding().await;
            assert_eq!(world.places(VOLUME), [1]);
        });
    }
}

#[test]
#[ignore = "long"]
fn replica_that_is_added_during_a_move_gets_a_copy_of_its_own() {
    for seconds in [1, 4, 6] {
        with_database(&[], async |world, first| {
            let (args, scaled) = (between(1, 2), async {
                wait(seconds).await;
                first.scale(VOLUME, 2).await.unwrap();
            });
            tokio::join!(biased; world.move_volumes(0, &args, usize::MAX), scaled).0.unwrap();
            world.calm().await;
            assert_eq!(world.places(VOLUME), [0, 2], "{seconds}");
        });
    }
}

#[test]
#[ignore = "long"]
fn task_waits_for_the_disk_of_its_volume_until_that_is_mounted_or_an_operator_accepts_the_folder() {
    let stray = Files { rows: ["stray".to_owned()].into(), ..Files::default() };
    for (wrong, words) in [
        (Some(Files::default()), "the disk of volume volume is not mounted"),
        (Some(stray), "the disk of volume volume is not mounted"),
        (Some(Files { mount: 9, ..Files::default() }), "a new, empty folder: its disk is not mounted"),
        (None, "the task has run on another disk since 20"),
    ] {
        for is_accepted in [false, true] {
            with_database(&[Setting::OwnDisk], async |world, _| {
                let old = world.enlarge_disk(1).await;
                world.calm().await;
                let right = world.boot_with(1, wrong.clone().unwrap_or(old)).await;
                wait(8).await;
                let finding = world.only_finding(0, words);
                assert_eq!(world.places(VOLUME), [0; 0]);
                if is_accepted {
                    world.follow(&finding, "use", 1).await;
                } else {
                    world.lock().disk_of(1).volumes.insert(VOLUME.to_owned(), right);
                }
                assert_eq!(world.place(VOLUME).await, 1);
                world.assert_no_finding().await;
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn task_starts_on_another_disk_with_a_finding_that_use_ends_with_either_disk() {
    for is_intended in [true, false] {
        with_database(&[Setting::OwnDisk], async |world, first| {
            let old = world.enlarge_disk(1).await;
            wait(10).await;
            let finding =
                world.only_finding(0, "has started on node1, where volume volume is on the disk with UUID=1-2");
            assert!(finding.0.contains("and was on the disk with UUID=1-1"), "{finding:?}");
            if !is_intended {
                first.scale(VOLUME, 0).await.unwrap();
                world.calm().await;
                world.boot_with(1, old).await;
                wait(5).await;
            }
            world.follow(&finding, "use", 1).await;
            first.scale(VOLUME, 1).await.unwrap();
            world.assert_no_finding().await;
            assert_eq!(world.places(VOLUME), [1]);
        });
    }
}

#[test]
fn task_starts_without_a_finding_on_a_folder_that_an_operator_has_emptied() {
    with_database(&[Setting::OwnDisk], async |world, _| {
        world.lock().rows.clear();
        world.boot_with(1, Files { mount: 1, ..Files::default() }).await;
        world.assert_no_finding().await;
        assert_eq!(world.starts(), 2);
    });
}

#[test]
fn task_runs_on_when_its_disk_is_unmounted() {
    with_database(&[Setting::OwnDisk], async |world, _| {
        world.lock().disk_of(1).volumes.clear();
        world.lock().write_by_hand(1, VOLUME, []);
        wait(10).await;
        assert_eq!((world.places(VOLUME), world.starts()), (vec![1], 1));
    });
}

#[test]
fn home_that_gets_its_first_files_while_the_engine_hangs_waits_beside_an_empty_disk() {
    with_database(&[Setting::OwnDisk], async |world, _| {
        let rows = std::mem::take(&mut world.lock().disk_of(1).volumes.get_mut(VOLUME).unwrap().rows);
        world.lock().write_by_hand(1, VOLUME, []);
        wait(3).await;
        world.begin(1, Fault::Engine(Condition::Hangs));
        world.lock().disk_of(1).write(VOLUME, rows);
        wait(4).await;
        world.boot_with(1, Files { mount: 2, ..Files::default() }).await;
        world.end(1, Fault::Engine(Condition::Hangs));
        wait(25).await;
        world.only_finding(0, "a new, empty folder");
    });
}

#[test]
#[ignore = "long"]
fn moved_slot_whose_new_home_is_unknown_waits_until_use_or_forget() {
    for verb in ["use", "forget"] {
        with_database(&[], async |world, _| {
            let file = world.state_dir(2).join("volumes.json");
            let mut snapshot: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
            world.move_volumes(0, &between(1, 2), usize::MAX).await.unwrap();
            world.begin(2, Fault::PowerCut);
            // The agent has run for a while without the others, so its description is the latest.
            snapshot["machines"][super::node_id(2).to_string()]["version"] = (u64::MAX / 2).into();
            std::fs::write(file, snapshot.to_string()).unwrap();
            world.lock().disk_of(2).volumes.clear();
            world.lock().rows.clear();
            world.end(2, Fault::PowerCut);
            wait(15).await;
            assert_eq!(world.places(VOLUME), [0; 0]);
            world.follow(&world.only_finding(0, "node1 has only the old copy"), verb, 1).await;
            assert_eq!(world.place(VOLUME).await == 1, verb == "use");
        });
    }
}

#[test]
#[ignore = "long"]
fn update_passes_the_slot_of_a_drained_node_and_stops_one_task_at_a_time_when_that_node_returns() {
    for seconds in [1, 4, 12] {
        with_database(&[], async |world, first| {
            first.scale(VOLUME, 3).await.unwrap();
            world.calm().await;
            world.begin(1, DRAIN);
            first.deploy(&spec(VOLUME, 2, 3)).await.unwrap();
            let updated =
                |world: &Shared| world.lock().programs(VOLUME).filter(|(_, task)| task.spec.image == "life:2").count();
            assert_eq!(world.within(seconds, |world| updated(world) == 2).await, seconds == 12);
            world.end(1, DRAIN);
            let serving = |world: &Shared| world.lock().tables(0).tasks().iter().filter(|task| task.is_enabled).count();
            assert!(!world.within(15, |world| serving(world) < 2).await && updated(world) == 3, "{seconds}");
        });
    }
}

#[test]
#[ignore = "long"]
fn use_after_the_loss_of_a_machine_decides_for_all_slots_and_takes_the_volumes_of_several_services() {
    for rest in ["volume --slot volume.1", "volume uploads"] {
        with_database(&[Setting::BackupJob], async |world, first| {
            world.lock().write_by_hand(1, "uploads", []);
            wait(1).await;
            assert_eq!(world.start(&first, &service("app", 1, &["uploads"])).await, 1);
            world.begin(1, Fault::PowerCut);
            [VOLUME, "uploads"].iter().for_each(|volume| world.lock().copy(volume, 1, 2));
            wait(3).await;
            let printed =
                world.run_command(0, &format!("gossipctl service volume use --node node2 {rest}")).await.unwrap();
            assert!(printed.contains("Slot backup.0 has its data in volume volume on node2"), "{printed}");
            assert_eq!(world.place(VOLUME).await, 2);
            world.end(1, Fault::PowerCut);
            first.force("backup").await.unwrap();
            assert_eq!((world.place("backup").await, world.place("app").await == 2), (2, rest.contains("uploads")));
        });
    }
}

#[test]
#[ignore = "long"]
fn advice_for_a_database_that_reads_the_volume_of_another_node_takes_no_home_away() {
    for is_moved in [false, true] {
        with_database(&[], async |world, first| {
            world.lock().write_by_hand(2, "certs", []);
            wait(1).await;
            assert_eq!(world.start(&first, &service("certbot", 1, &["certs"])).await, 2);
            let reading = service(VOLUME, 1, &[VOLUME, "certs:ro"]);
            world.start(&first, &reading).await;
            let finding = world.only_finding(0, "its writer certbot");
            let labelled = |value: &str| with(reading.clone(), ["Labels", "gossipd.volumes"], value.into());
            assert!(finding.1.ends_with("gossipd.volumes=cache:certs volume'"), "{finding:?}");
            assert!(first.deploy(&labelled("cache:cert")).await.unwrap_err().contains("\"certs\""));
            if is_moved {
                world.follow(&finding, "move", 1).await;
            } else {
                first.deploy(&labelled("cache:certs")).await.unwrap();
            }
            world.assert_no_finding().await;
            world.have(1, Fault::PowerCut, 25).await;
            assert_eq!(world.place(VOLUME).await, 1);
        });
    }
}

#[test]
#[ignore = "long"]
fn service_whose_new_volume_is_on_another_node_gets_a_warning_and_restarts_with_its_former_spec() {
    with_database(&[Setting::OnFailure], async |world, first| {
        world.start(&first, &on(2, service("other", 1, &["dumps"]))).await;
        let next = service(VOLUME, 1, &[VOLUME, "dumps"]);
        first.deploy(&next).await.unwrap();
        let warning =
            Listing::new(first.api.tables.snapshot()).wait_warning(&first.api.writes.service(VOLUME).unwrap());
        assert!(warning.unwrap().starts_with("the next task of volume.1 waits for volume dumps"));
        for fault in [Fault::PowerCut, Fault::Crash] {
            world.have(1, fault, 1).await;
            assert_eq!(world.place(VOLUME).await, 1, "{fault:?}");
            first.deploy(&next).await.unwrap();
            wait(2).await;
        }
        assert!(!world.lock().disk_of(1).volumes.contains_key("dumps"));
        world.only_finding(0, "waits for volume dumps");
    });
}

#[test]
#[ignore = "long"]
fn former_spec_without_volumes_restarts_but_no_former_spec_reads_a_copy_that_its_writer_has_left() {
    with_database(&[], async |world, first| {
        world.start(&first, &on(0, service("web", 1, &[]))).await;
        world.start(&first, &service("app", 1, &["log", "volume:ro"])).await;
        first.deploy(&on(0, service("web", 1, &["volume:ro"]))).await.unwrap();
        world.lock().copy(VOLUME, 1, 2);
        world.run_command(0, "gossipctl service volume use --node node2 volume --stop").await.unwrap();
        first.force("app").await.unwrap();
        world.crash(0, "web");
        world.crash(1, "app");
        wait(10).await;
        assert_eq!((world.places("web"), world.places("app")), (vec![0], Vec::new()));
    });
}

#[test]
#[ignore = "long"]
fn readers_keep_the_copies_with_data_that_they_have_read_until_these_are_given_up() {
    tell([3, 1], async |world, first| {
        (0..2).for_each(|machine| world.lock().write_by_hand(machine, VOLUME, ["rsync".to_owned()]));
        wait(2).await;
        world.start(&first, &spec("reader", 1, 2)).await;
        world.start(&first, &on(0, spec(VOLUME, 1, 1))).await;
        world.start(&first, &spec("reader", 2, 2)).await;
        assert_eq!((world.places("reader"), world.starts()), (vec![0, 1], 5));
        world.follow(&world.finding_with(0, "reads volume volume on node1").unwrap(), "forget", 1).await;
        world.assert_no_finding().await;
        assert_eq!(world.places("reader"), [0, 0]);
    });
}

#[test]
fn machine_that_was_rebuilt_under_its_name_is_named_and_one_forget_serves_all_its_volumes() {
    with_database(&[Setting::SecondWriter], async |world, _| {
        world.destroy(1);
        world.change_members(|machine, member| member.hostname = Some(format!("node{}", machine.min(1))));
        wait(3).await;
        world.follow(&world.finding_with(0, "task volume.1 waits for the former node1").unwrap(), "forget", 1).await;
        assert_eq!(world.place("sharer").await, world.place(VOLUME).await);
    });
}

#[test]
fn finished_task_runs_again_only_for_a_constraint_that_its_node_fails() {
    for name in ["once", "retry"] {
        tell([2, 1], async |world, first| {
            first.deploy(&spec(name, 1, 1)).await.unwrap();
            let node = world.place(name).await;
            world.calm().await;
            world.lock().may_repeat = true;
            for (spec, starts) in
                [(on(node, spec(name, 1, 1)), 1), (spec(name, 1, 1), 1), (on(1 - node, spec(name, 1, 1)), 2)]
            {
                first.deploy(&spec).await.unwrap();
                wait(5).await;
                assert_eq!(world.starts(), starts, "{spec}");
            }
        });
    }
}
