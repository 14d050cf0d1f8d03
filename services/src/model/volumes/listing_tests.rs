//! The table `listing.txt`. The volume is in a folder with the mark 1, on the disk `root`, and has files, unless words say otherwise.
//!
//! | column | words | meaning |
//! |---|---|---|
//! | the volume | `home`, `unused`, `stamped` | a slot has used it, or no slot has; a home with a record of 0.6.0 |
//! | | `planned` | no list has had it |
//! | steps | `list`, `start` | the engine lists its volumes; a task starts after that, unless it waits |
//! | | `files`, `use`, `back` | the agent finds files; an operator accepts the folder; 0.6.0 stores the record again |
//! | both | `A`, `B`, `C` | a disk at `/mnt`, above the folder. Its device is `sdb`, or else `sdc`. `nameless`: it has no UUID |
//! | | `+A`, `++A`, `hang` | the file system `A` is attached, mounted or not; two disks have it; a disk does not answer |
//! | | `elsewhere`, `memory` | the folder is not below `/mnt`; it is on a tmpfs |
//! | | `stamp`, `earlier` | the folder has the stamp of the record, or an earlier stamp |
//! | | `absent`, `late`, `coming` | the list lacks the volume; the engine's folder has it; a task is about to create it |
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use super::*;
use crate::model::mutants::{MUTANT, Mutant};
use crate::model::volumes::disks::Disks;
use crate::model::volumes::machine::{Usage, Writing};
use crate::model::volumes::root::{Attached, Disk, FileSystem};
use crate::model::volumes::root_stamp::{Doubt, RootStamp};

const NAME: &str = "data";
const COUNT: u64 = 5;

fn root(words: &[&str]) -> Root {
    let has = |word| words.contains(&word);
    let own = ["A", "B", "C"].into_iter().find(|disk| has(disk));
    let (point, mount) = match own {
        Some(_) if has("sdc") => ("/mnt", 3),
        Some(_) => ("/mnt", 2),
        None => ("/", 1),
    };
    let id = (!has("nameless")).then(|| own.unwrap_or("root").to_owned());
    let count = [("stamp", COUNT), ("earlier", COUNT - 1)].into_iter().find(|(word, _)| has(word));
    let system = FileSystem { uuid: "uuid-A".to_owned(), has_twin: has("++A") };
    let file_systems = (has("+A") || has("++A")).then(|| ("A".to_owned(), system)).into_iter().collect();
    Root {
        attached: Attached { file_systems, is_unknown: has("hang") }.into(),
        path: if has("elsewhere") { "/mnt2/data" } else { "/mnt/data" }.to_owned(),
        disk: Disk { point: point.to_owned(), id, mount, ..Disk::default() },
        is_in_memory: has("memory"),
        has_files: !has("empty"),
        stamp: count.map(|(_, count)| (stamp_id(1, NAME), count)),
    }
}

fn inventory(words: &[&str]) -> Inventory {
    let has = |word| words.contains(&word);
    let listed = Listed {
        export: has("export").into(),
        is_of_plugin: has("plugin"),
        is_empty: has("empty"),
        ..Listed::default()
    };
    let root = root(words);
    Inventory {
        folder: words.iter().find_map(|word| word.strip_prefix("mark")).map_or(1, |mark| mark.parse().unwrap()),
        volumes: (!has("absent")).then(|| (NAME.to_owned(), listed)).into_iter().collect(),
        unlisted: has("late").then(|| NAME.to_owned()).into_iter().collect(),
        mounts: [1, root.disk.mount].into(),
        roots: (!has("export") && !has("plugin")).then(|| (NAME.to_owned(), root)).into_iter().collect(),
        ..Inventory::default()
    }
}

fn mount(machine: &mut Machine) {
    machine.mount(NAME, Usage::Slot(Writing { service: "db", ..Writing::default() }), COUNT);
}

fn first(words: &[&str]) -> Machine {
    let inventory = inventory(words);
    let mut machine = Machine { folder: inventory.folder, ..Machine::default() };
    if !words.contains(&"unused") {
        mount(&mut machine);
    }
    if !words.contains(&"planned") {
        machine.set_listed(&inventory, |_| false, COUNT);
    }
    if words.contains(&"stamped") {
        let volume = machine.volumes.get_mut(NAME).unwrap();
        volume.disks = Disks::default();
        volume.root_stamp = Some(RootStamp { id: stamp_id(1, NAME), count: COUNT, mount: root(words).disk.mount });
    }
    machine
}

fn take_step(machine: &mut Machine, step: &str, words: &[&str]) {
    match step {
        "list" => machine.set_listed(&inventory(words), |_| words.contains(&"coming"), COUNT),
        "start" => {
            take_step(machine, "list", words);
            if machine.volumes.get(NAME).is_some_and(|volume| volume.missing.is_none()) {
                mount(machine);
                machine.start_on(NAME, &root(words), COUNT);
            }
        }
        "files" => machine.note_files(NAME),
        "use" => mount(machine),
        "back" => machine.volumes.get_mut(NAME).unwrap().disks = Disks::default(),
        _ => panic!("unknown step {step}"),
    }
}

fn describe(machine: &Machine) -> String {
    let Some(volume) = machine.volumes.get(NAME) else {
        return if machine.removed.contains_key(NAME) { "removed" } else { "unknown" }.to_owned();
    };
    let state = match volume.missing.map(|missing| (missing.has_namesake, missing.absence())) {
        Some((_, Some(Absence::NotMounted))) => "not mounted",
        Some((_, Some(Absence::Left { .. }))) => "left",
        Some((_, Some(Absence::Doubtful(Doubt::Empty)))) => "empty",
        Some((_, Some(Absence::Doubtful(Doubt::Older)))) => "older",
        Some((true, None)) => "namesake",
        Some((false, None)) => "missing",
        None if volume.uses.is_empty() => "unused",
        None if volume.has_twin() => "home, twin",
        None => match (&volume.disks.replaced, volume.doubt) {
            (Some(disk), _) => return format!("home, was {}", disk.id.as_ref().unwrap()),
            (None, Some(doubt)) => return format!("home, {doubt:?}").to_lowercase(),
            (None, None) => "home",
        },
    };
    state.to_owned()
}

fn wrong_rows() -> Vec<String> {
    let check = |(number, row): (u32, &str)| {
        let [case, volume, steps, expected] = Vec::from_iter(row.split('|').map(str::trim))[..] else {
            panic!("listing.txt:{number} needs four columns")
        };
        let mut machine = first(&Vec::from_iter(volume.split(' ')));
        for words in steps.split("; ").map(|step| Vec::from_iter(step.split(' '))) {
            take_step(&mut machine, words.first().unwrap(), &words);
            // Each step may be the first after a restart of the agent.
            machine = serde_json::from_str(&serde_json::to_string(&machine).unwrap()).unwrap();
        }
        let found = describe(&machine);
        (found != expected).then(|| format!("listing.txt:{number}: {case}: '{found}' instead of '{expected}'"))
    };
    let lines = (1..).zip(include_str!("listing.txt").lines());
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).filter_map(check).collect()
}

#[test]
fn steps_of_each_row_give_the_state_of_its_volume() {
    let wrong = wrong_rows();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn record_without_a_uuid_gets_it_while_the_task_waits_for_its_disk() {
    let mut machine = first(&["home", "A"]);
    take_step(&mut machine, "list", &["B", "empty", "+A"]);
    let disk = &machine.volumes[NAME].disks.folder.as_ref().unwrap().disk;
    assert_eq!((disk.id.as_deref(), disk.uuid.as_deref()), (Some("A"), Some("uuid-A")));
}

#[test]
fn agent_that_ignores_mounts_breaks_a_row() {
    MUTANT.set(Some(Mutant::IgnoresMounts));
    assert!(!wrong_rows().is_empty());
}
