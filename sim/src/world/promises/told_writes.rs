//! What a program was told about its writes of endpoints, against a model of its tables.
//!
//! The model has the confirmed writes. The tables of the node and those on its disk each equal the model, after some of the writes
//! that have no answer yet. So no confirmed write is lost, no failed write takes effect, and no write takes effect in part.

use std::collections::BTreeMap;

use gossipd::node::Write;
use gossipd::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use gossipd::wire::endpoint_delta::{Body, Key, Scope};
use gossipd_core::reserved::CHECK_FAILURE_LABEL;

use crate::checks::{Excuse, Rule};
use crate::scenario::service_workload::NETWORKS;
use crate::scenario::write_workload::scope_number;
use crate::world::World;
use crate::world::host::HostId;

/// The endpoints in each network that a node is attached to. Health is left out, as it needs no disk.
type Tables = BTreeMap<NetworkId, BTreeMap<Key, Endpoint>>;

/// The writes of one host.
#[derive(Debug, Default)]
pub(super) struct ToldWrites {
    confirmed: Tables,
    /// With their numbers, in the order in which the node took them.
    open: Vec<(u64, Write)>,
}

fn without_health(mut endpoint: Endpoint) -> Endpoint {
    endpoint.labels.remove(CHECK_FAILURE_LABEL);
    let state =
        if endpoint.state == EndpointState::Disabled { EndpointState::Disabled } else { EndpointState::Enabled };
    Endpoint { state, ..endpoint }
}

fn apply(tables: &mut Tables, write: &Write) {
    let entry = |id: &EndpointId, endpoint: &Endpoint| (Key::from(*id), without_health(endpoint.clone()));
    match write {
        Write::Attach { network, .. } => _ = tables.entry(*network).or_default(),
        Write::Detach(network) => _ = tables.remove(network),
        Write::Set { network, endpoints } => {
            let table = tables.entry(*network).or_default();
            for (id, endpoint) in endpoints {
                table.remove(&Key::from(*id));
                table.extend(endpoint.as_ref().map(|endpoint| entry(id, endpoint)));
            }
        }
        Write::SetState { network, id, state } => {
            let table = tables.entry(*network).or_default();
            let changed = table.get(&Key::from(*id)).map(|old| entry(id, &Endpoint { state: *state, ..old.clone() }));
            table.extend(changed);
        }
        Write::Replace { network, endpoints } => {
            tables.insert(*network, endpoints.iter().map(|(id, endpoint)| entry(id, endpoint)).collect());
        }
        Write::SetHealth { .. } => {}
    }
}

/// The tables with these records. The networks of the services and of the deploys are left out.
fn tables_of<'a>(records: impl Iterator<Item = (Scope, Key, &'a Body)>) -> Tables {
    let mut tables = Tables::new();
    for (scope, key, body) in records {
        match scope {
            Scope::Attachments => _ = tables.entry(key.network()).or_default(),
            Scope::Network(network) => {
                tables
                    .entry(network)
                    .or_default()
                    .extend(body.endpoint().ok().map(|endpoint| (key, without_health(endpoint))));
            }
        }
    }
    tables.retain(|network, _| {
        *network != NetworkId::HOST && !NETWORKS.contains(&scope_number(Scope::Network(*network)))
    });
    tables
}

impl ToldWrites {
    fn allows(&self, tables: &Tables) -> bool {
        let mut model = self.confirmed.clone();
        model == *tables
            || self.open.iter().any(|(_, write)| {
                apply(&mut model, write);
                model == *tables
            })
    }
}

impl World {
    fn tables_on_disk(&self, host: HostId) -> Tables {
        let stored = self.host(host).tables().tables();
        tables_of(stored.iter().flat_map(|table| table.records.iter().map(|(key, body)| (table.scope, *key, body))))
    }

    fn tables_in_force(&self, host: HostId) -> Tables {
        let Some(tables) = self.node(host).map(gossipd::node::Node::endpoints) else { return Tables::new() };
        let scopes = crate::world::endpoint_writes::own_scopes(tables);
        tables_of(scopes.flat_map(|scope| tables.own(scope).1.map(move |(key, body)| (scope, key, body))))
    }

    /// The node on `host` gets the write with this number.
    pub(in crate::world) fn note_open_write(&mut self, host: HostId, number: u64, write: &Write) {
        self.note_input("Write", write);
        self.note_claim(host, write);
        if !matches!(write, Write::SetHealth { .. }) {
            self.promises.writes.entry(host).or_default().open.push((number, write.clone()));
        }
    }

    /// The node has taken the result of a check, which is in force at once.
    pub(in crate::world) fn judge_health(&mut self, host: HostId, write: &Write) {
        let Write::SetHealth { network, id, failure } = write else { return };
        let name = EndpointName { network: *network, owner: self.node_id(host), id: *id };
        let state = self.node(host).and_then(|node| node.endpoints().endpoint(name)).map(|endpoint| endpoint.state);
        let wrong = if failure.is_some() { EndpointState::Enabled } else { EndpointState::Unhealthy };
        self.promise(Rule::Told, state != Some(wrong), |_| {
            format!("{host} has taken the result {failure:?} of a check, and shows {state:?}")
        });
    }

    /// The node on `host` answers the write with this number.
    pub(in crate::world) fn judge_written(&mut self, host: HostId, number: u64, is_confirmed: bool) {
        let Some(told) = self.promises.writes.get_mut(&host) else { return };
        for (_, write) in told.open.extract_if(.., |(open, _)| *open == number).filter(|_| is_confirmed) {
            apply(&mut told.confirmed, &write);
        }
        self.judge_stored_tables(host);
    }

    pub(super) fn judge_stored_tables(&mut self, host: HostId) {
        for (place, tables) in [("on its disk", self.tables_on_disk(host)), ("in force", self.tables_in_force(host))] {
            let is_right = self.promises.writes.get(&host).is_none_or(|told| told.allows(&tables));
            self.promise(Rule::Told, is_right || self.excuse(Excuse::Cloned, self.is_cloned(host)), |world| {
                let sizes = |tables: &Tables| tables.values().map(BTreeMap::len).collect::<Vec<_>>();
                let confirmed = world.promises.writes.get(&host).map(|told| sizes(&told.confirmed)).unwrap_or_default();
                format!("{host} has other endpoints {place} than it has confirmed: {:?} in its networks, and not {confirmed:?}", sizes(&tables))
            });
        }
    }

    /// A node starts: the writes of its last process get no answer.
    pub(super) fn judge_loaded_tables(&mut self, host: HostId) {
        self.judge_stored_tables(host);
        let confirmed = self.tables_on_disk(host);
        self.promises.writes.insert(host, ToldWrites { confirmed, open: Vec::new() });
    }

    /// The disk of `host` has lost or replaced its tables.
    pub(in crate::world) fn forget_told_writes(&mut self, host: HostId) {
        self.promises.writes.remove(&host);
    }
}
