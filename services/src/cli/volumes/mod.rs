//! `gossipctl service volume ls, forget`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use gossipd::api::RegisterRequest;
use gossipd::client::Client;
use gossipd::record::NodeId;

use crate::cluster::{SharedTables, Tables};
use crate::model::problem::printable;
use crate::model::volumes::known::{Presence, register_name};

/// How long `forget` waits until all nodes know.
const WAIT: Duration = Duration::from_secs(5);
/// Longest cell of the table, in characters.
const CELL_CHARS_MAX: usize = 255;

/// The table of all volumes.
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
            let state = match machines.home(node, name) {
                Some(_) => "home",
                None if volume.is_blank => "read or cache",
                None => "given up",
            };
            let slots: BTreeSet<_> = volume.uses.iter().map(|one| (&one.service, one.slot)).collect();
            let slots: Vec<_> = slots.into_iter().map(|(service, slot)| format!("{service}.{slot}")).collect();
            let row = [name.as_str(), &machines.name(node), presence, state, &slots.join(", ")];
            rows.insert(row.map(|cell| printable(cell, CELL_CHARS_MAX)).to_vec());
        }
    }
    let head = ["VOLUME", "NODE", "STATUS", "COUNTS AS", "LAST USED BY"].map(str::to_owned).to_vec();
    std::iter::once(head).chain(rows).collect()
}

/// The node and the stamp of a volume that may be given up. `reference`: a host name, or the beginning of an id.
fn find(tables: &Tables, reference: &str, volume: &str) -> Result<(NodeId, u64)> {
    let named = tables.volumes.machines.iter().filter(|(node, machine)| {
        machine.hostname == reference || !reference.is_empty() && node.to_string().starts_with(reference)
    });
    let found: Vec<_> = named.filter_map(|(node, machine)| Some((node, machine.volumes.get(volume)?.stamp))).collect();
    let (node, stamp) = match found[..] {
        [one] => one,
        [] => bail!("no node {reference:?} has a volume {volume:?}: 'gossipctl service volume ls' lists them"),
        _ => {
            bail!("several nodes {reference:?} have a volume {volume:?}: use an id from 'gossipctl service volume ls'")
        }
    };
    let mut live = tables.tasks().iter().filter(|task| task.node == node && task.record.state.is_live());
    if let Some(task) = live.find(|task| task.record.data.volumes.iter().any(|name| name == volume)) {
        let service = &task.service_name;
        ensure!(
            Presence::of(&tables.members, node) != Presence::Up,
            "task {} writes to volume {volume} on {reference}: stop it first with 'gossipctl service scale {service}=0'",
            task.name
        );
    }
    Ok((node, stamp))
}

/// Gives up volumes of a node.
///
/// # Errors
/// The node lacks one of them, or a task writes to it: nothing is changed then. This node is no manager.
pub(crate) async fn forget(client: &Client, tables: &SharedTables, reference: &str, volumes: &[String]) -> Result<()> {
    let found: Vec<_> =
        volumes.iter().map(|volume| find(&tables.snapshot(), reference, volume)).collect::<Result<_>>()?;
    for (volume, (node, stamp)) in volumes.iter().zip(found) {
        let (value, wait) = (Some(stamp.to_string()), Some(format!("{}ms", WAIT.as_millis())));
        client
            .set_register(&register_name(node, volume), &RegisterRequest { value, wait, ..RegisterRequest::default() })
            .await?;
        println!("Tasks no longer wait for volume {volume} on {reference}. It is not deleted.");
    }
    Ok(())
}
