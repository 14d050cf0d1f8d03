//! Connections to the tasks of a machine that has gone silent.
//!
//! The machine is suspect after half a second, and may be back a moment later. A connection that the task has not accepted yet is deleted at once:
//! the client sends its packet again, and reaches another task. An open connection stays until the machine has been down for
//! [`PATIENCE`], as its deletion cannot be undone, and a client that only receives would never learn of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::Instant;

use super::config::NetworkConfig;
use crate::model::net::only_v4;

/// How long open connections wait for a silent machine. After that, the next packet of a client gets a reset.
const PATIENCE: Duration = Duration::from_secs(10);

/// The addresses of lost tasks, and when their open connections end.
#[derive(Debug, Default)]
pub(super) struct LostTasks(BTreeMap<IpAddr, Instant>);

impl LostTasks {
    /// Whether [`LostTasks::take_due`] has an address.
    pub(super) fn is_due(&self) -> bool {
        self.0.values().any(|due| *due <= Instant::now())
    }

    /// Follows another configuration. Returns the silent or lost tasks that got new connections until now. `before`: none if the agent does not
    /// know what the kernel had.
    pub(super) fn note(
        &mut self,
        before: Option<&NetworkConfig>,
        after: &NetworkConfig,
        now: Instant,
    ) -> BTreeSet<IpAddr> {
        self.0.retain(|address, _| is_lost(after, *address));
        if after.lost.is_empty() && after.silent.is_empty() {
            return BTreeSet::new();
        }

        let in_use = before.map_or_else(|| &after.lost | &after.silent, backends);
        let was_silent = |task: &SocketAddr| before.is_some_and(|before| before.silent.contains(task));
        for task in after.lost.iter().filter(|task| in_use.contains(*task) || was_silent(task)) {
            self.0.entry(task.ip()).or_insert(now + PATIENCE);
        }
        after.lost.union(&after.silent).filter(|task| in_use.contains(*task)).map(SocketAddr::ip).collect()
    }

    /// The tasks whose open connections have waited long enough.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<IpAddr> {
        let due = self.0.iter().filter(|(_, due)| **due <= now).map(|(address, _)| *address).collect();
        self.0.retain(|_, due| *due > now);
        due
    }
}

/// The tasks that get new connections.
fn backends(config: &NetworkConfig) -> BTreeSet<SocketAddr> {
    config.published.values().chain(config.services.values()).flat_map(|backends| &backends.all).copied().collect()
}

fn has_address(tasks: &BTreeSet<SocketAddr>, address: IpAddr) -> bool {
    tasks.range(SocketAddr::new(address, 0)..).next().is_some_and(|task| task.ip() == address)
}

/// Whether a task that was lost still is. Otherwise it is back, unless its node was removed.
pub(super) fn is_lost(config: &NetworkConfig, address: IpAddr) -> bool {
    let has_node = || {
        config.nodes.contains(&address)
            || only_v4(address).is_some_and(|v4| config.subnets().any(|subnet| subnet.contains(v4)))
    };
    has_address(&config.lost, address) || !has_node()
}

/// The same for a task that was silent or lost.
pub(super) fn is_silent(config: &NetworkConfig, address: IpAddr) -> bool {
    has_address(&config.silent, address) || is_lost(config, address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::record::network::Protocol;

    use super::*;
    use crate::mesh::config::Backends;

    #[test]
    fn open_connections_end_only_if_their_machine_stays_silent() {
        let task: SocketAddr = "10.130.0.2:80".parse().unwrap();
        let backends = Backends { all: [task].into(), ..Backends::default() };
        let without_task = NetworkConfig { nodes: [task.ip()].into(), ..NetworkConfig::default() };
        let up = NetworkConfig { published: [((Protocol::Tcp, 8080), backends.into())].into(), ..without_task.clone() };
        let down = NetworkConfig { lost: [task].into(), ..without_task.clone() };
        let removed = NetworkConfig::default();
        let (begin, later) = (Instant::now(), PATIENCE / 2);
        for (then, ends) in [(&down, true), (&removed, true), (&up, false), (&without_task, false)] {
            for before in [Some(&up), None] {
                let mut lost = LostTasks::default();
                assert_eq!(lost.note(before, &down, begin), [task.ip()].into(), "new connections move at once");
                assert!(lost.note(Some(&down), then, begin + later).is_empty());
                assert!(lost.take_due(begin + later).is_empty());
                assert_eq!(lost.take_due(begin + PATIENCE).len(), usize::from(ends), "{then:?}");
                assert!(lost.0.is_empty());
            }
        }
    }

    #[test]
    fn new_connections_leave_a_suspect_at_once_and_open_ones_wait_until_it_is_down() {
        let task: SocketAddr = "10.130.0.2:80".parse().unwrap();
        let backends = Backends { all: [task].into(), ..Backends::default() };
        let without_task = NetworkConfig { nodes: [task.ip()].into(), ..NetworkConfig::default() };
        let up = NetworkConfig { published: [((Protocol::Tcp, 8080), backends.into())].into(), ..without_task.clone() };
        let suspect = NetworkConfig { silent: [task].into(), ..without_task.clone() };
        let down = NetworkConfig { lost: [task].into(), ..without_task };
        let (mut lost, begin) = (LostTasks::default(), Instant::now());

        assert_eq!(lost.note(Some(&up), &suspect, begin), [task.ip()].into());
        assert!(lost.take_due(begin + PATIENCE).is_empty());
        lost.note(Some(&suspect), &down, begin + PATIENCE);
        assert_eq!(lost.take_due(begin + 2 * PATIENCE), [task.ip()]);
    }
}
