//! The default watch of registered TCP ports: once a server has listened on a port, its endpoint is unhealthy while none does.
//!
//! - It covers the endpoints of `gossipctl endpoint add` and of the services directory that have no check, at addresses of this machine.
//! - It reads the kernel's table of sockets, once for all endpoints, and opens no connection.
//! - A port on which no server has listened is left alone, as a firewall rule may lead it elsewhere.
//! - It enables only an endpoint that it has taken out itself. A label shows that ([`is_only_silent`]).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Mutex;

use gossipd_client::api::{CHECK_FALL_DEFAULT, CHECK_INTERVAL_DEFAULT};
use gossipd_core::driver::OwnEndpoint;
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointState, Protocol};
use gossipd_core::reserved::{
    CHECK_FAILURE_LABEL, CHECK_LABEL, FILE_LABEL, Failure, Silence, WATCH_LABEL, WATCH_PORT, is_held,
};
use gossipd_core::tcp_listeners::TcpListeners;
use gossipd_core::traffic::is_only_silent;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::agent::blocking::off_thread;
use crate::agent::mutex::lock;
use crate::agent::net::addresses::{InterfaceAddr, interface_addrs, is_local};
use crate::agent::own_endpoints::{self, Own, STARTING_INTERVAL, STARTING_MAX, Updates};
use crate::agent::protocol_task::errors::{Stopped, WriteRefused};
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::storage::listened::Listened;
use crate::agent::storage::shared::SharedState;

/// Entries for endpoints whose command does not run, at most. Each new task name of `endpoint add --` leaves one.
const ABSENT_MAX: usize = 1_024;

/// An entry of the services directory: its file and its task.
pub(super) type FileEntry = (String, Option<String>);

/// One look at this machine.
#[derive(Debug)]
pub(super) struct Sockets {
    listeners: TcpListeners,
    interfaces: Vec<InterfaceAddr>,
}

impl Sockets {
    fn read() -> Option<Self> {
        Some(Self { listeners: TcpListeners::read()?, interfaces: interface_addrs() })
    }

    /// The TCP ports of an endpoint, and whether a server listens there. Empty for the address of another machine.
    fn ports(&self, endpoint: &Endpoint) -> BTreeMap<u16, bool> {
        let addresses = endpoint.addresses.iter().map(|cidr| cidr.addr);
        let own: Vec<IpAddr> = addresses.filter(|ip| is_local(*ip, &self.interfaces)).collect();
        if own.is_empty() {
            return BTreeMap::new();
        }
        let ports = endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.at(true));
        ports.map(|port| (port, own.iter().any(|ip| self.listeners.accepts(*ip, port)))).collect()
    }
}

#[derive(Debug, Default)]
struct Memory {
    listened: BTreeMap<OwnEndpoint, Listened>,
    /// Whether each entry wants the watch. An entry is missing until its file has been read without a mistake.
    files: BTreeMap<FileEntry, bool>,
}

impl Memory {
    /// `None`: it is not known, so the endpoint stays as watched as it was.
    fn wants_watch(&self, endpoint: &Endpoint) -> Option<bool> {
        match endpoint.labels.get(FILE_LABEL) {
            _ if endpoint.labels.contains_key(CHECK_LABEL) => Some(false),
            Some(file) => self.files.get(&(file.clone(), endpoint.task.clone())).copied(),
            None => Some(endpoint.labels.get(WATCH_LABEL).is_some_and(|value| value == WATCH_PORT)),
        }
    }

    /// A port of the endpoint whose server has gone.
    fn silent_port(&self, key: OwnEndpoint, endpoint: &Endpoint, sockets: &Sockets) -> Option<u16> {
        let listened = self.listened.get(&key).filter(|_| self.wants_watch(endpoint) != Some(false))?;
        let mut ports = sockets.ports(endpoint).into_iter();
        ports.find(|(port, listens)| !listens && listened.ports.contains(port)).map(|(port, _)| port)
    }

    /// Notes the ports that have a server now, and forgets the endpoints that are not watched any more.
    fn learn(&mut self, own: &Own, sockets: &Sockets) {
        let mut absent = 0;
        self.listened.retain(|key, entry| {
            let is_present = own.endpoints.contains_key(key);
            absent += usize::from(!is_present && entry.is_held);
            is_present || entry.is_held && absent <= ABSENT_MAX
        });

        for (key @ (network, id), endpoint) in &own.endpoints {
            let Some(is_wanted) = self.wants_watch(endpoint) else { continue };
            let mut ports = self.listened.remove(key).map(|entry| entry.ports).unwrap_or_default();
            ports.retain(|port| endpoint.ports.iter().any(|has| has.at(true) == *port));
            ports.extend(sockets.ports(endpoint).into_iter().filter(|(_, listens)| *listens).map(|(port, _)| port));
            if is_wanted && !ports.is_empty() {
                let is_held = is_held(&endpoint.labels);
                self.listened.insert(*key, Listened { network: *network, id: *id, ports, is_held });
            }
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct PortWatch {
    state: SharedState,
    memory: Mutex<Memory>,
    files_changed: Notify,
}

impl PortWatch {
    pub(super) fn new(state: SharedState, stored: Vec<Listened>) -> Self {
        let listened = stored.into_iter().map(|entry| ((entry.network, entry.id), entry)).collect();
        Self { state, memory: Mutex::new(Memory { listened, files: BTreeMap::new() }), files_changed: Notify::new() }
    }

    /// Takes the entries of the services directory, with whether each wants the watch.
    pub(super) fn set_files(&self, files: BTreeMap<FileEntry, bool>) {
        lock(&self.memory).files = files;
        self.files_changed.notify_one();
    }

    /// Takes out the stored endpoints whose server does not listen at the daemon's start.
    pub(super) fn first_writes(&self, node: &Node) -> Vec<Write> {
        let memory = lock(&self.memory);
        if memory.listened.is_empty() {
            return Vec::new();
        }
        let Some(sockets) = Sockets::read() else { return Vec::new() };

        let silence = if self.state.read().has_rebooted() { Silence::Starting } else { Silence::Lost };
        let enabled = Own::of(node).endpoints.into_iter().filter(|(_, own)| own.state == EndpointState::Enabled);
        let silent = enabled.filter_map(|(key @ (network, id), endpoint)| {
            let port = memory.silent_port(key, &endpoint, &sockets)?;
            Some(Write::SetHealth { network, id, failure: Some(silent_port_failure(port, silence)) })
        });
        silent.collect()
    }

    /// A fresh look for a write of these endpoints; `None` if no server has listened for any of them.
    pub(super) async fn look(&self, keys: &[OwnEndpoint]) -> Option<Sockets> {
        let is_needed = keys.iter().any(|key| lock(&self.memory).listened.contains_key(key));
        if is_needed { off_thread(Sockets::read).await } else { None }
    }

    /// Why an endpoint that is about to take traffic has to wait for its server.
    pub(super) fn start_failure(&self, key: OwnEndpoint, endpoint: &Endpoint, sockets: &Sockets) -> Option<Failure> {
        lock(&self.memory).silent_port(key, endpoint, sockets).map(|port| silent_port_failure(port, Silence::Starting))
    }

    /// Watches the ports, for ever.
    pub(super) async fn follow(&self, core: &CoreHandle, mut updates: Updates) -> Result<(), Stopped> {
        let mut own = own_endpoints::next(&mut updates).await?;
        let mut silences = Silences::default();
        let mut stored = self.listened();
        loop {
            let is_needed = {
                let memory = lock(&self.memory);
                let matters = |endpoint: &Endpoint| memory.wants_watch(endpoint) == Some(true) || is_out(endpoint);
                !memory.listened.is_empty() || own.endpoints.values().any(matters)
            };
            if is_needed && let Some(sockets) = off_thread(Sockets::read).await {
                let writes = {
                    let mut memory = lock(&self.memory);
                    memory.learn(&own, &sockets);
                    let silent = |key, endpoint: &Endpoint| memory.silent_port(key, endpoint, &sockets);
                    silences.judge(&own, silent, Instant::now())
                };
                for write in writes {
                    record(core, write).await?;
                }
                self.store(&mut stored);
            }

            let pause = if silences.has_recent(Instant::now()) { STARTING_INTERVAL } else { CHECK_INTERVAL_DEFAULT };
            tokio::select! {
                changed = own_endpoints::next(&mut updates) => own = changed?,
                () = self.files_changed.notified() => {}
                () = sleep(pause), if is_needed => {}
            }
        }
    }

    fn listened(&self) -> Vec<Listened> {
        lock(&self.memory).listened.values().cloned().collect()
    }

    /// Stores the ports if they have changed. The watch does not wait for that: a disk that hangs may be why a server has died.
    fn store(&self, stored: &mut Vec<Listened>) {
        let listened = self.listened();
        if listened == *stored {
            return;
        }
        stored.clone_from(&listened);
        let state = self.state.clone();
        tokio::spawn(async move {
            if let Err(error) = state.write(move |dir| dir.save_listened(listened)).await {
                tracing::warn!(%error, "after a restart of gossipd, a registered port is watched only once a server listens again");
            }
        });
    }
}

fn silent_port_failure(port: u16, silence: Silence) -> Failure {
    let yet = if silence == Silence::Starting { " yet" } else { "" };
    let reason = format!("no server listens{yet} on port {port} (--check none turns this watch off)");
    Failure { reason, silence: Some(silence) }
}

fn is_out(endpoint: &Endpoint) -> bool {
    is_only_silent(endpoint.state, &endpoint.labels)
}

async fn record(core: &CoreHandle, write: Write) -> Result<(), Stopped> {
    let Write::SetHealth { id, failure, .. } = write.clone() else { return Ok(()) };
    match (core.write(write).await, failure) {
        (Err(WriteRefused::Stopped(stopped)), _) => return Err(stopped),
        (Ok(Some(_)), Some(Failure { reason, .. })) => tracing::warn!(endpoint = %id, reason, "endpoint is unhealthy"),
        (Ok(Some(_)), None) => tracing::info!(endpoint = %id, "endpoint is healthy"),
        // Nothing has changed, or the endpoint is gone.
        _ => {}
    }
    Ok(())
}

/// Since when the servers of endpoints have been missing.
#[derive(Debug, Default)]
struct Silences {
    since: BTreeMap<OwnEndpoint, Instant>,
    /// The endpoints that this process has taken out. A full table has no room for the label that tells so.
    taken_out: BTreeSet<OwnEndpoint>,
}

impl Silences {
    /// The changes of health after one look. `silent_port` tells which port of an endpoint has lost its server.
    fn judge(
        &mut self,
        own: &Own,
        silent_port: impl Fn(OwnEndpoint, &Endpoint) -> Option<u16>,
        now: Instant,
    ) -> Vec<Write> {
        // As long as the failures in a row of a default check take.
        let patience = CHECK_INTERVAL_DEFAULT * (CHECK_FALL_DEFAULT - 1);
        let before = std::mem::take(self);
        let mut writes = Vec::new();
        for (&key, endpoint) in own.endpoints.iter().filter(|(_, own)| own.state != EndpointState::Disabled) {
            let (network, id) = key;
            let lacks_reason =
                endpoint.state == EndpointState::Unhealthy && !endpoint.labels.contains_key(CHECK_FAILURE_LABEL);
            let is_unexplained =
                lacks_reason && before.taken_out.contains(&key) && !endpoint.labels.contains_key(CHECK_LABEL);
            let Some(port) = silent_port(key, endpoint) else {
                if is_out(endpoint) || is_unexplained {
                    writes.push(Write::SetHealth { network, id, failure: None });
                }
                continue;
            };

            let since = before.since.get(&key).copied().unwrap_or(now);
            self.since.insert(key, since);
            let is_due = endpoint.state == EndpointState::Enabled && now - since >= patience;
            if is_due {
                writes.push(Write::SetHealth { network, id, failure: Some(silent_port_failure(port, Silence::Lost)) });
            }
            if is_due || is_unexplained {
                self.taken_out.insert(key);
            }
        }
        writes
    }

    /// Whether a server may be starting.
    fn has_recent(&self, now: Instant) -> bool {
        self.since.values().any(|since| now - *since < STARTING_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gossipd_core::record::network::{EndpointId, NetworkId};

    use super::*;

    #[test]
    fn short_gap_changes_nothing_and_the_failure_that_a_program_has_reported_stays() {
        let (mut silences, start) = (Silences::default(), Instant::now());
        let mut look = |ms: u64, failure: Option<&Failure>, silent: Option<u16>| {
            let state = if failure.is_some() { EndpointState::Unhealthy } else { EndpointState::Enabled };
            let mut labels = BTreeMap::new();
            Failure::set(&mut labels, failure);
            let key = (NetworkId::HOST, EndpointId::from_bytes([1; 16]));
            let own =
                Own { endpoints: [(key, Endpoint { state, labels, ..Endpoint::default() })].into(), is_drained: false };
            match silences.judge(&own, |_, _| silent, start + Duration::from_millis(ms)).pop() {
                Some(Write::SetHealth { failure, .. }) => Some(failure),
                _ => None,
            }
        };
        let lost = silent_port_failure(80, Silence::Lost);
        assert_eq!([look(0, None, Some(80)), look(1_900, None, None)], [None, None]);
        assert_eq!([look(2_100, None, Some(80)), look(4_100, None, Some(80))], [None, Some(Some(lost.clone()))]);

        let reworded = Failure { reason: "any words".to_owned(), ..lost.clone() };
        assert_eq!(look(5_000, Some(&reworded), None), Some(None));
        assert_eq!(look(6_000, Some(&Failure::reported(lost.reason)), None), None);
    }
}
