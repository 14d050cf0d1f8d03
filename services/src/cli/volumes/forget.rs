//! `gossipctl service volume forget`: an operator gives up volumes or local folders of a machine.

use anyhow::{Result, ensure};

use super::{find, what_follows, write};
use crate::cluster::daemon::Daemon;
use crate::cluster::{ListedTask, Tables};
use crate::model::volumes::folders::{HostFolder, SLOT};
use crate::model::volumes::known::{Presence, register_name};

/// The register that gives up a volume.
fn register(tables: &Tables, reference: &str, volume: &str) -> Result<(String, String)> {
    let machines = &tables.volumes.machines;
    let node = find(machines, reference, volume)?;
    let folder = machines.folder(node, volume);
    let writes = |task: &&ListedTask| match folder {
        Some(folder) => task.record.slot == SLOT && folder.used_by(&task.service_name).is_some() && !folder.is_missing,
        None => task.record.data.volumes.iter().any(|name| name == volume),
    };
    if let Some(task) = tables.tasks_on(node).filter(|task| task.record.state.is_live()).find(writes) {
        let service = &task.service_name;
        ensure!(
            Presence::of(&tables.members, node) != Presence::Up,
            "task {} writes to volume {volume} on {reference}: stop it first with 'gossipctl service scale {service}=0'",
            task.name
        );
    }
    let until = folder.map_or_else(|| machines.last_stamp(node, volume), HostFolder::stamp);
    Ok((register_name(node, volume), until.to_string()))
}

/// Gives up volumes of a node. Returns what the command prints.
///
/// # Errors
/// The node lacks one of them, or a task writes to it: nothing is changed then. This node is no manager.
pub(crate) async fn run(daemon: &dyn Daemon, tables: &Tables, node: &str, volumes: &[String]) -> Result<Vec<String>> {
    let registers: Vec<_> = volumes.iter().map(|volume| register(tables, node, volume)).collect::<Result<_>>()?;
    write(daemon, &registers).await?;
    let done = volumes.iter().map(|name| {
        let kind = if name.starts_with('/') { "the folder" } else { "volume" };
        format!("Tasks no longer wait for {kind} {name} on {node}. It is not deleted.")
    });
    Ok(done.chain(what_follows(tables, &registers)).collect())
}
