//! What a machine concludes from the lists of its engine.
#![allow(clippy::indexing_slicing, reason = "tests")]

use super::*;
use crate::model::volumes::inventory::{Inventory, Listed};

const NONE: [&str; 0] = [];

fn slot(slot: u32, replaces_above: Option<u32>) -> Usage<'static> {
    Usage::Slot(Writing { service: "db", slot, replaces_above, ..Writing::default() })
}

fn list(machine: &mut Machine, inventory: &Inventory) {
    machine.set_listed(inventory, |_| false, 9);
}

/// A machine with the home `data` in a folder.
fn with_home(folder: Mark, listed: Listed) -> Machine {
    let mut machine = Machine { version: 5, folder, ..Machine::default() };
    machine.mount("data", slot(1, None), 1);
    list(&mut machine, &Inventory { folder, volumes: [("data".to_owned(), listed)].into(), ..Inventory::default() });
    machine
}

fn state(machine: &Machine) -> &'static str {
    match machine.volumes.get("data").map(|volume| (volume.uses.is_empty(), volume.missing)) {
        Some((false, None)) => "home",
        Some((false, Some(Missing { has_namesake: false, .. }))) => "missing",
        Some((false, Some(_))) => "missing, with a namesake",
        _ if machine.removed.contains_key("data") => "removed",
        _ => "unknown",
    }
}

#[test]
fn volume_that_a_reader_has_created_is_blank_until_a_task_writes() {
    let mut machine = Machine::default();
    list(&mut machine, &Inventory::of(1, ["old"]));
    ["old", "new"].into_iter().for_each(|name| machine.mount(name, Usage::Blank, 2));
    assert_eq!((machine.volumes["old"].is_blank, machine.volumes["new"].is_blank), (false, true));
    machine.mount("new", slot(1, None), 3);
    assert!(!machine.volumes["new"].is_blank);
}

#[test]
fn only_a_new_slot_takes_a_volume_over_from_slots_that_are_gone() {
    let mut machine = Machine::default();
    for (stamp, usage) in [(1, slot(2, None)), (2, slot(3, None)), (3, slot(2, None))] {
        machine.mount("data", usage, stamp);
    }
    assert_eq!([1, 2, 3].map(|slot| machine.volumes["data"].used_by("db", slot)), [None, Some(3), Some(2)]);
    machine.mount("data", slot(1, Some(2)), 4);
    assert_eq!([1, 2, 3].map(|slot| machine.volumes["data"].used_by("db", slot)), [Some(4), Some(3), None]);
    (0..1_000).for_each(|n| machine.mount("data", slot(n, None), 5));
    assert_eq!(machine.volumes["data"].uses.len(), USES_MAX);
}

#[test]
fn home_ends_only_with_a_list_from_the_folder_that_had_it() {
    let mounted_late = Inventory { unlisted: ["data".to_owned()].into(), ..Inventory::of(1, NONE) };
    let (plain, plugin) = (Listed::default(), Listed { is_of_plugin: true, setup: 7, ..Listed::default() });
    for (folder, listed, next, expected) in [
        (1, plain, Inventory::of(1, NONE), "removed"),
        (1, plain, Inventory::of(2, NONE), "missing"),
        (1, plain, Inventory::of(0, NONE), "missing"),
        (1, plain, Inventory::of(2, ["data"]), "missing, with a namesake"),
        (1, plain, mounted_late, "missing"),
        (1, plugin, Inventory::of(1, NONE), "missing"),
        (0, plain, Inventory::of(0, NONE), "missing"),
        // The first list after the upgrade.
        (0, plain, Inventory::of(1, NONE), "missing"),
        (0, plain, Inventory::of(1, ["data"]), "home"),
    ] {
        let mut machine = with_home(folder, listed);
        (0..2).for_each(|_| list(&mut machine, &next));
        assert_eq!(state(&machine), expected, "{folder} {next:?}");
        if expected.starts_with("missing") {
            let volumes = [("data".to_owned(), listed)].into();
            list(&mut machine, &Inventory { volumes, ..Inventory::of(folder, NONE) });
            assert_eq!(state(&machine), "home", "{folder} {next:?}");
        }
    }
}

#[test]
fn event_of_a_removal_ends_a_home_but_not_a_missing_home() {
    let mut machine = with_home(0, Listed::default());
    machine.remove("data");
    assert_eq!(state(&machine), "removed");
    let mut machine = with_home(1, Listed::default());
    list(&mut machine, &Inventory::of(2, ["data"]));
    machine.remove("data");
    list(&mut machine, &Inventory::of(2, NONE));
    assert_eq!(state(&machine), "missing");
}

#[test]
fn volume_that_no_task_has_created_ends_without_a_trace() {
    for folder in [0, 1] {
        let mut machine = Machine { folder, ..Machine::default() };
        machine.mount("data", Usage::Slot(Writing { service: "db", is_pending: true, ..Writing::default() }), 1);
        machine.set_listed(&Inventory::of(folder, NONE), |_| true, 2);
        assert_eq!(state(&machine), "home");
        list(&mut machine, &Inventory::of(folder, NONE));
        assert!(!machine.has_records());
    }
}

#[test]
fn machine_with_a_new_disk_at_each_boot_keeps_the_unused_volumes_of_the_last_disk_only() {
    let mut machine = Machine::default();
    (1..10).for_each(|boot| (0..2).for_each(|_| list(&mut machine, &Inventory::of(boot, [boot]))));
    assert_eq!(Vec::from_iter(machine.volumes.keys()), ["8", "9"]);
}

#[test]
fn machine_from_a_backup_recalls_the_homes_that_the_backup_lacks() {
    let remembered = with_home(1, Listed::default());
    for (version, folder, expected) in [(4, 1, "missing"), (6, 2, "missing"), (6, 1, "unknown"), (6, 0, "unknown")] {
        let mut machine = Machine { version, folder, ..Machine::default() };
        assert_eq!(machine.recall(&remembered), expected == "missing");
        assert_eq!(state(&machine), expected, "{version} {folder}");
        assert!(!machine.recall(&remembered));
    }
}

#[test]
fn export_that_is_not_mounted_stays_the_export_of_its_volume() {
    let mut machine = with_home(1, Listed { setup: 7, export: 8, ..Listed::default() });
    for (setup, export, expected) in [(7, 0, (8, true)), (7, 8, (8, false)), (9, 0, (0, false))] {
        let volumes = [("data".to_owned(), Listed { setup, export, ..Listed::default() })].into();
        list(&mut machine, &Inventory { volumes, ..Inventory::of(1, NONE) });
        assert_eq!((machine.volumes["data"].export, machine.volumes["data"].is_unmounted), expected);
    }
}
