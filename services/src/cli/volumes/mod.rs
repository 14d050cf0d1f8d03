//! `gossipctl service volume`: `ls` here, [`choose`] for `use`, [`forget`], and [`moving`].

pub(crate) mod choose;
pub(crate) mod forget;
pub(crate) mod moving;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use gossipd::api::RegisterRequest;
use gossipd::record::NodeId;
use tokio::time::{Instant, sleep};

use crate::cluster::daemon::Daemon;
use crate::cluster::view::ViewData;
use crate::cluster::{ListedTask, SharedTables, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::problem::{Problem, printable};
use crate::model::volumes::folders::{HostFolder, SLOT};
use crate::model::volumes::known::{Choice, Machines, Presence};
use crate::model::volumes::machine::{Machine, Use, Volume};
use crate::model::volumes::move_seal::Slot;
use crate::model::volumes::state::{CopyState, OnDisk};
use crate::planner::advice::{Advice, last_change};
use crate::planner::homes::Home;
use crate::planner::plan::homes;
use crate::planner::service::slots;

/// How long a write waits until all nodes know.
const WAIT: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(20);
/// Longest cell of the table, and longest line of a command, in characters.
const CELL_CHARS_MAX: usize = 255;
const LINE_CHARS_MAX: usize = 1_000;
/// Slots of a service for which a command says what follows, at most.
const SLOTS_MAX: usize = 256;

fn counts_as(machines: &Machines, node: NodeId, name: &str, volume: &Volume) -> &'static str {
    let last = |used: &Use| machines.last((&used.service, used.slot), |_, _| name.to_owned());
    let is_last = |node| machines.uses(node, name).filter_map(last).any(|last| last.node == node);
    match machines.classify(node, name, volume) {
        CopyState::GivenUp { was_blank: false, .. } => "given up",
        _ if volume.on_disk().is_missing() => "missing",
        _ if machines.awaits_decision(node, name) => "sealed",
        _ if volume.backing().export().is_some() => "shared",
        _ if is_last(node) => "home",
        state if state.is_blank() => "read or cache",
        _ if machines.iter().any(|(other, _)| is_last(other)) => "other copy",
        _ => "home",
    }
}

fn folder_counts_as(machines: &Machines, node: NodeId, path: &str, folder: &HostFolder) -> &'static str {
    if machines.is_folder_given_up(node, path) {
        "given up"
    } else if folder.is_missing {
        "missing"
    } else if machines.is_last_folder(node, path) {
        "home"
    } else {
        "other copy"
    }
}

/// The table of all volumes, and of the local folders of singletons.
pub(crate) fn table(tables: &Tables) -> Vec<Vec<String>> {
    let machines = &tables.volumes.machines;
    let mut rows = BTreeSet::new();
    for (node, machine) in machines.iter() {
        let presence = match Presence::of(&tables.members, node) {
            Presence::Up => "ready",
            Presence::Down => "down",
            Presence::Gone => "no member",
        };
        for (name, volume) in &machine.volumes {
            let slots: BTreeSet<_> = machines.uses(node, name).map(|used| (&used.service, used.slot)).collect();
            let slots: Vec<_> = slots.into_iter().map(|(service, slot)| format!("{service}.{slot}")).collect();
            let changed = if volume.on_disk() == OnDisk::Empty {
                "empty".to_owned()
            } else {
                last_change(volume).unwrap_or_default()
            };
            let state = counts_as(machines, node, name, volume);
            let row = [name.as_str(), &machines.name(node), presence, state, &slots.join(", "), &changed];
            rows.insert(row.map(|cell| printable(cell, CELL_CHARS_MAX)).to_vec());
        }
        for (path, folder) in machine.folders.iter().filter(|(_, folder)| folder.is_kept()) {
            let slots = Vec::from_iter(folder.uses.iter().map(|used| format!("{}.{SLOT}", used.service)));
            let state = folder_counts_as(machines, node, path, folder);
            let row = [path.as_str(), &machines.name(node), presence, state, &slots.join(", "), ""];
            rows.insert(row.map(|cell| printable(cell, CELL_CHARS_MAX)).to_vec());
        }
    }
    let head = ["VOLUME", "NODE", "STATUS", "COUNTS AS", "LAST USED BY", "CHANGED"].map(str::to_owned).to_vec();
    std::iter::once(head).chain(rows).collect()
}

/// The node that has a volume, or a local folder. `reference`: a host name, or the beginning of an id.
fn find(machines: &Machines, reference: &str, volume: &str) -> Result<NodeId> {
    let named = machines.iter().filter(|(node, machine)| {
        machine.hostname == reference || !reference.is_empty() && node.to_string().starts_with(reference)
    });
    let has_it = |machine: &Machine| machine.volumes.contains_key(volume) || machine.folders.contains_key(volume);
    let found: Vec<_> = named.filter(|(_, machine)| has_it(machine)).map(|(node, _)| node).collect();
    match found[..] {
        [node] => Ok(node),
        [] => bail!("no node {reference:?} has a volume {volume:?}: 'gossipctl service volume ls' lists them"),
        _ => {
            bail!("several nodes {reference:?} have a volume {volume:?}: use an id from 'gossipctl service volume ls'")
        }
    }
}

/// Refuses a command that only named volumes take.
fn check_no_folder(names: &[String]) -> Result<()> {
    let Some(path) = names.iter().find(|name| name.starts_with('/')) else { return Ok(()) };
    bail!(
        "{path} is a folder of the host, and no named volume; copy the folder yourself, and name the new node in a constraint of the service"
    )
}

/// Writes registers, each when all nodes have the register before it.
async fn write(daemon: &dyn Daemon, registers: &[(String, String)]) -> Result<()> {
    for (name, value) in registers {
        let (value, wait) = (Some(value.clone()), Some(format!("{}ms", WAIT.as_millis())));
        daemon.write_register(name, RegisterRequest { value, wait, ..RegisterRequest::default() }).await?;
    }
    Ok(())
}

/// Returns when a condition holds, or false after this time.
async fn becomes(tables: &SharedTables, limit: Duration, holds: impl Fn(&Tables) -> bool) -> bool {
    let begun = Instant::now();
    while !holds(&tables.snapshot()) && begun.elapsed() < limit {
        sleep(INTERVAL).await;
    }
    holds(&tables.snapshot())
}

fn is_of(task: &ListedTask, (service, slot): &Slot) -> bool {
    task.service_name == *service && task.record.slot == *slot
}

/// The register that makes a copy the home of a slot.
fn choice(machines: &Machines, (node, volume): (NodeId, &str), (service, slot): &Slot) -> (String, String) {
    let line = machines.line_of_choice((service, *slot), now_unix_ms());
    let stamp = machines.next_stamp(volume, now_unix_ms());
    let used = Use { service: service.clone(), slot: *slot, stamp, line, ..Use::default() };
    Choice { node, volume: volume.to_owned(), used }.register()
}

/// Where the next tasks of slots start, if these registers change that.
fn what_follows(tables: &Tables, registers: &[(String, String)]) -> Vec<String> {
    let (before, mut after) = (ViewData::of(tables), ViewData::of(tables));
    registers.iter().for_each(|(name, value)| _ = after.storage.machines.read_register(name, Some(value)));
    let (machines, mut lines) = (&after.storage.machines, Vec::new());
    for document in tables.services.all().filter(|document| !document.spec.mounts.is_empty()) {
        let (service, slots) =
            (before.planned(tables, document), Vec::from_iter(slots(&document.spec).all().take(SLOTS_MAX)));
        let earlier = homes(before.view(), &service, &slots);
        let changed =
            homes(after.view(), &service, &slots).into_iter().filter(|(slot, home)| earlier.get(slot) != Some(home));
        for (slot, home) in changed.filter(|_| service.has_homes()) {
            let next = match home {
                Home::Own(node) | Home::Found(node) => format!("starts on the copy on {}.", machines.name(node)),
                Home::Anywhere(_) | Home::Reading(_) => "starts with an empty volume.".to_owned(),
                Home::Waits(wait) => {
                    let Problem { what, remedy, .. } =
                        Advice { machines, service: &document.name, slot }.of_wait(&wait);
                    format!("{what}: {remedy}")
                }
            };
            lines.push(printable(&format!("The next task of {}.{slot} {next}", document.name), LINE_CHARS_MAX));
        }
    }
    lines
}
