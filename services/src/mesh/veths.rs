//! Which interface on the bridge belongs to which container. The engine gives them names by chance, so the agent looks inside the container.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::config::BRIDGE;
use super::device::Device;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::host::netns;
use crate::host::tools::LastError;
use crate::model::net::only_v4;
use crate::model::network::DOCKER_NETWORK;

/// Interfaces on the bridge, each with the address of its container.
pub(super) type Veths = BTreeMap<String, Ipv4Addr>;

/// How often the agent looks for new interfaces. It also looks when an endpoint of this node changes, as at the start of a task.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the agent looks for the containers of new interfaces. They may be those of another program.
const PATIENCE: Duration = Duration::from_secs(10);

/// The names of all interfaces.
pub(super) fn interfaces() -> BTreeSet<String> {
    let listed = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    listed.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned())).collect()
}

/// The devices of a container. None: it has ended.
async fn devices_of(pid: impl Display) -> Result<Option<Vec<Device>>> {
    let namespace = PathBuf::from(format!("/proc/{pid}/ns/net"));
    let read = move || match netns::inside(&namespace, Device::all) {
        Err(_) if fs::read_link(&namespace).is_err() => Ok(None),
        read => read.map(Some),
    };
    spawn_blocking(read).await?
}

/// Finds the containers of new interfaces. Returns whether each one has a container now.
///
/// # Errors
/// The kernel does not list devices.
async fn find(docker: &Docker, known: &mut Veths) -> Result<bool> {
    let Some(ports) = spawn_blocking(|| Device::ports_of(BRIDGE)).await?? else {
        known.clear();
        return Ok(false);
    };
    let ends: Vec<_> = ports.into_iter().filter(|port| port.peer.is_some()).collect();
    known.retain(|name, _| ends.iter().any(|end| end.name == *name));
    if known.len() == ends.len() {
        return Ok(true);
    }
    // The engine may not answer.
    let Ok(network) = docker.network(DOCKER_NETWORK).await else { return Ok(false) };
    let mut read = Ok(());
    for (id, address) in network.addresses() {
        let Some(address) = only_v4(address).filter(|address| !known.values().any(|other| other == address)) else {
            continue;
        };
        let Ok(container) = docker.container(id).await else { break };
        let pid @ 1.. = container.state.pid else { continue };
        let inside = match devices_of(pid).await {
            Ok(inside) => inside.unwrap_or_default(),
            Err(error) => {
                read = Err(error);
                continue;
            }
        };
        let leads_inside = |end: &&Device| {
            inside.iter().any(|device| Some(device.index) == end.peer && device.peer == Some(end.index))
        };
        known.extend(ends.iter().find(leads_inside).map(|end| (end.name.clone(), address)));
    }
    read.map(|()| known.len() == ends.len())
}

/// Whether the agent looks for containers. Time counts, not the number of looks: each change of an endpoint here leads to one.
#[derive(Default)]
struct Search {
    /// The interfaces at the last look.
    seen: BTreeSet<String>,
    /// None: all of them have their container.
    until: Option<Instant>,
}

impl Search {
    fn is_due(&mut self, present: BTreeSet<String>, now: Instant) -> bool {
        if present != self.seen {
            *self = Self { seen: present, until: Some(now + PATIENCE) };
        }
        self.until.is_some_and(|until| now < until)
    }
}

/// Tells the interfaces of containers until the program ends.
pub(super) async fn follow(docker: Docker, tables: SharedTables, found: watch::Sender<Veths>) {
    let mut changes = tables.changes_beside_registers();
    let (mut search, mut known) = (Search::default(), Veths::new());
    let mut unread = LastError::default();
    loop {
        let seen = tables.snapshot().own_stamp();
        if search.is_due(interfaces(), Instant::now()) {
            match unread.take(find(&docker, &mut known).await) {
                Some(true) => search.until = None,
                Some(false) => {}
                // Only a whole list shows that an interface has no container.
                None => search.until = Some(Instant::now() + PATIENCE),
            }
            found.send_if_modified(|told| {
                let is_new = *told != known;
                told.clone_from(&known);
                is_new
            });
        }
        tokio::select! {
            () = async { drop(changes.wait_for(|_| tables.snapshot().own_stamp() != seen).await) } => {}
            () = sleep(INTERVAL) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_changes_in_the_cluster_do_not_end_the_search() {
        let (mut search, begin) = (Search::default(), Instant::now());
        let mut is_due = |ms| search.is_due(["veth1".to_owned()].into(), begin + Duration::from_millis(ms));
        assert!((0..10_000).all(&mut is_due), "a look in each millisecond");
        assert!(!is_due(10_000), "the interface of another program");
    }

    #[test]
    fn new_interface_begins_another_search() {
        let (mut search, now) = (Search::default(), Instant::now());
        assert!(search.is_due(["veth1".to_owned()].into(), now));
        search.until = None;
        assert!(!search.is_due(["veth1".to_owned()].into(), now));
        assert!(search.is_due(["veth2".to_owned()].into(), now));
    }
}
