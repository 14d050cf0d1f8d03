//! The second cluster of a released version: volumes on two machines, of which swarm6 is down, and a manager with autolock.

use std::path::{Path, PathBuf};

use serde_json::Value;
use testkit::released::fake;
use testkit::released::recorded::{copy_folder, groups, is_before, lost, read};

use super::tables;
use crate::blobs::{Blobs, Reference};
use crate::model::past::Run;
use crate::model::volumes::announcement::Announcement;
use crate::model::volumes::disks::Absence;
use crate::model::volumes::known::{Machines, pages};
use crate::model::volumes::root::{Disk, Root};
use crate::model::volumes::root_stamp::Doubt;
use crate::tasks::volumes_file::{self, Memory};

/// The clusters that also have two moves, a chosen copy and a one-shot task.
pub(crate) fn groups_with_moves() -> Vec<PathBuf> {
    let later = Vec::from_iter(groups().into_iter().filter(|group| !is_before(group.parent().unwrap(), "0.5.0")));
    assert!(!later.is_empty());
    later
}

/// Each volume with its machine, what it counts as, and the slots that have used it.
fn made_in(group: &Path) -> Vec<&'static str> {
    let mut all =
        vec!["swarm5 rows: home near.1", "swarm5 static: blank", "swarm6 files: home far.1", "swarm6 spare: given up"];
    if groups_with_moves().iter().any(|later| later == group) {
        all.extend(["swarm5 chosen: home chosen.1", "swarm6 chosen: given up chosen.1"]);
        all.extend(["swarm5 moved: home moved.1", "swarm6 moved: given up moved.1"]);
        all.extend(["swarm5 sealed: home sealed.1", "swarm6 sealed: home"]);
    }
    if !is_before(group.parent().unwrap(), "0.7.0") {
        all.push("swarm5 disk: home own.1");
    }
    all.sort_unstable();
    all
}

fn volumes(machines: &Machines) -> Vec<String> {
    let mut all = Vec::new();
    for (node, machine) in machines.iter() {
        for (name, volume) in &machine.volumes {
            let state = match machines.home(node, name) {
                Some(_) => "home",
                None if machines.is_given_up(node, name) => "given up",
                None => "blank",
            };
            let slots: Vec<_> = volume.uses.iter().map(|used| format!(" {}.{}", used.service, used.slot)).collect();
            all.push(format!("{} {name}: {state}{}", machine.hostname, slots.concat()));
        }
    }
    all.sort();
    all
}

#[tokio::test]
async fn announcements_of_released_agents_keep_their_fields_homes_and_given_up_volumes() {
    for group in groups() {
        let daemon = fake::daemon(&group);
        let tables = tables(&daemon).await.1.snapshot();
        assert_eq!(volumes(&tables.volumes.machines), made_in(&group));
        let mut texts = String::new();
        for (node, _) in tables.volumes.machines.iter() {
            let Some(page) = pages(&tables.network, node).remove(&0) else { continue };
            let text = &page.labels["gossipd.volumes"];
            let new = serde_json::to_value(Announcement::read([&page.labels].into_iter()).unwrap()).unwrap();
            assert_eq!(lost(&serde_json::from_str(text).unwrap(), &new, &[]), [""; 0], "{text}");
            texts += text;
        }
        assert!(texts.contains(r#""absent":"#) && texts.contains(r#""former":"#), "{texts}");
    }
}

#[test]
fn file_of_volumes_of_released_agents_keeps_its_fields_and_homes() {
    for group in groups() {
        let memory = Memory::read(&volumes_file::path(&group.join("agent"))).unwrap().unwrap();
        let old: Value = serde_json::from_str(&read(&group, "agent/volumes.json")).unwrap();
        assert_eq!(lost(&old, &serde_json::to_value(&memory).unwrap(), &[]), [""; 0]);
        let mut machines = Machines::default();
        memory.machines.iter().for_each(|(node, machine)| machines.learn(*node, machine));
        // Before 0.6.0, only its register said that a volume was given up.
        let stored = if is_before(group.parent().unwrap(), "0.6.0") { "home" } else { "given up" };
        let expected = Vec::from_iter(made_in(&group).iter().map(|line| line.replace("given up", stored)));
        assert_eq!(volumes(&machines), expected);
    }
}

#[test]
fn folders_of_a_released_agent_keep_their_fields() {
    let third = testkit::released::recorded::latest().with_file_name("0.11.0").join("third");
    let memory = Memory::read(&volumes_file::path(&third.join("agent"))).unwrap().unwrap();
    let old: Value = serde_json::from_str(&read(&third, "agent/volumes.json")).unwrap();
    assert_eq!(lost(&old, &serde_json::to_value(&memory).unwrap(), &[]), [""; 0]);
    assert!(memory.machines[&memory.node].folders["/run/group/9/local"].is_kept());
}

#[tokio::test]
async fn sealed_secrets_of_released_agents_open_with_the_key_of_gossipd() {
    for group in groups() {
        let (daemon, copy) = (fake::daemon(&group), tempfile::tempdir().unwrap());
        // The agent may write its key again.
        copy_folder(&group.join("agent"), copy.path());
        let ((client, tables), blobs) = (tables(&daemon).await, Blobs::new(copy.path()));
        let tables = tables.snapshot();
        let data = tables.secrets.find("password").unwrap().content["Data"].as_str().unwrap();
        let hash = Reference::parse(data).unwrap().hash;
        assert!(blobs.is_locked() && blobs.read(&hash).unwrap().is_none());
        blobs.follow_lock(&client).await.unwrap();
        assert!(blobs.read(&hash).unwrap().unwrap().ends_with(b"secret"));
    }
}

#[tokio::test]
async fn choices_and_the_unfinished_move_of_released_agents_stay_in_force() {
    for group in groups_with_moves() {
        let daemon = fake::daemon(&group);
        let tables = tables(&daemon).await.1.snapshot();
        let machines = &tables.volumes.machines;
        let mut chosen = Vec::from_iter(
            machines.choices().map(|choice| format!("{} {}", machines.name(choice.node), choice.volume)),
        );
        chosen.sort();
        assert_eq!(chosen, ["swarm5 chosen", "swarm5 moved"]);
        for (node, machine) in machines.iter() {
            let held = Vec::from_iter(machine.volumes.keys().filter(|name| machines.awaits_decision(node, name)));
            assert_eq!(held, ["sealed"], "{}", machine.hostname);
        }
    }
}

#[tokio::test]
async fn one_shot_task_that_released_agents_have_noted_stays_complete() {
    for group in groups_with_moves() {
        let daemon = fake::daemon(&group);
        let tables = tables(&daemon).await.1.snapshot();
        assert_eq!(tables.noted_past(tables.services.find("once").unwrap()).run(1), Some(Run::Complete));
    }
}

#[test]
fn stamps_of_released_agents_fit_their_records_and_a_missing_disk_is_found() {
    let stamped = Vec::from_iter(groups().into_iter().filter(|group| group.join("stamps.txt").exists()));
    assert!(!stamped.is_empty());
    for group in &stamped {
        let memory = Memory::read(&volumes_file::path(&group.join("agent"))).unwrap().unwrap();
        let machine = memory.machines.values().find(|machine| machine.hostname == "swarm5").unwrap();
        let stamps = read(group, "stamps.txt");
        assert_eq!(stamps.lines().count(), 3);
        for (volume, attribute) in stamps.lines().map(|line| line.split_once(' ').unwrap()) {
            let [id, count] = [&attribute[..16], &attribute[16..]].map(|half| u64::from_str_radix(half, 16).unwrap());
            let record = machine.volumes[volume].root_stamp.unwrap();
            let root = |stamp, mount| Root { stamp, disk: Disk { mount, ..Disk::default() }, ..Root::default() };
            let stamped = root(Some((id, count)), record.mount);
            assert!(record.is_of(&stamped) && machine.volumes[volume].absence(&stamped).is_none(), "{volume}");

            let absence = machine.volumes[volume].absence(&root(None, !record.mount));
            assert_eq!(absence, Some(Absence::Doubtful(Doubt::Empty)), "{volume}");
        }
    }
}

#[test]
fn disk_that_released_agents_have_recorded_is_recognised_and_missed() {
    for group in groups().iter().filter(|group| !is_before(group.parent().unwrap(), "0.7.0")) {
        let memory = Memory::read(&volumes_file::path(&group.join("agent"))).unwrap().unwrap();
        let volume = &memory.machines[&memory.node].volumes["disk"];
        let point = "/run/group/5/disk";
        let root = |point: &str, id: &str, has_files| {
            let disk = Disk { point: point.to_owned(), id: Some(id.to_owned()), ..Disk::default() };
            Root { path: "/run/group/5/disk/data".to_owned(), disk, has_files, ..Root::default() }
        };

        // Only the id tells the emptied disk from another one.
        assert_eq!(volume.absence(&root(point, read(group, "disk.txt").trim(), false)), None);
        assert_eq!(volume.absence(&root(point, "other", false)), Some(Absence::Doubtful(Doubt::Empty)));
        assert_eq!(volume.absence(&root("/", "other", true)), Some(Absence::NotMounted));
    }
}

#[test]
fn disk_that_released_agents_have_recorded_is_named_by_its_uuid() {
    for group in groups().iter().filter(|group| !is_before(group.parent().unwrap(), "0.8.0")) {
        let memory = Memory::read(&volumes_file::path(&group.join("agent"))).unwrap().unwrap();
        let disk = &memory.machines[&memory.node].volumes["disk"].disks.folder.as_ref().unwrap().disk;
        assert_eq!(disk.to_string(), format!("the disk with UUID={}", read(group, "disk-uuid.txt").trim()));
    }
}
