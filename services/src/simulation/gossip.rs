//! A stand-in for the gossipd of each machine. Tables and registers travel between daemons that reach each other, one hop in a [`TICK`].
//! [`protocol`] connects them by the real protocol instead, and [`http`] serves a real client.

pub(super) mod http;
pub(super) mod protocol;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use gossipd::api::watch::{Cause, Change, Values};
use gossipd::api::{
    BOOT_LABEL, Degraded, Endpoint, EndpointSpec, EndpointsRequest, LeaseRequest, Member, ProblemKind, ProgramReport,
    RegisterChange, RegisterRequest, RegistersRequest, SelfInfo, SpecEntry,
};
use gossipd::client::{ClientError, ResyncReason, Standing, Update};
use gossipd::record::network::{EndpointId, EndpointState, NetworkId, PORTS_MAX};
use gossipd::record::{Availability, NodeId, Role, Status};
use gossipd_core::reserved::{AgentRequest, GATEWAY, STORAGE_KEY, TASK_LABEL, WORKER};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Shape, Shared, TICK, World};
use crate::cluster::SharedTables;
use crate::cluster::daemon::{Answer, Daemon};
use crate::cluster::locks::{Held, Locks, Scope};
use crate::host::Pending;
use crate::host::clock::now_unix_ms;
use crate::model::data::RESTART_GRACE_S_DEFAULT;
use crate::model::ids::fnv1a;
use crate::model::protocol::AGENT_NUMBER;
use crate::model::volumes::known::Choice;
use crate::status::time;

/// How long a member is silent until it is suspect. With the profile `lan`, or if its machine refuses connections, it is down then.
const DETECTION: Duration = Duration::from_millis(300);
/// The same for the only other member that is up.
const ALONE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member is silent until it is down, with the default profile.
pub(super) const LATE_DETECTION: Duration = Duration::from_secs(4);
const LEASE_GRACE: Duration = Duration::from_secs(5);

/// What a report says, and its remedy.
pub(super) type Finding = (String, String);

pub(super) fn node_id(machine: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(machine + 1).unwrap(); 16])
}

fn set_down(member: &mut Member, clock_ahead_ms: u64) {
    (member.status, member.since) = (Status::Down, time(now_unix_ms() + clock_ahead_ms));
}

/// The endpoints of one node.
#[derive(Debug, Clone, Default)]
struct Table {
    version: u64,
    endpoints: BTreeMap<EndpointId, Endpoint>,
}

/// What daemons pass on.
#[derive(Debug, Clone, Default)]
struct Knowledge {
    tables: Vec<Table>,
    registers: BTreeMap<String, SpecEntry>,
    /// By machine, with the time of the change.
    availabilities: BTreeMap<usize, (u64, Availability)>,
}

#[derive(Debug)]
pub(super) struct Gossipd {
    me: usize,
    pub(super) is_running: bool,
    /// The daemon has ended, and its machine refuses connections.
    pub(super) refuses: bool,
    /// How long a member is silent until it is down.
    pub(super) down_after: Duration,
    /// The machines that have refused a connection since the last tick.
    pub(super) refused_by: BTreeSet<usize>,
    /// The daemon takes no news.
    pub(super) is_slow: bool,
    /// So many of the next writes of registers fail.
    pub(super) failing_writes: u32,
    /// Its disk refuses writes.
    pub(super) is_full: bool,
    /// Grows with each return of the node.
    pub(super) generation: u64,
    /// How far the wall clock of its machine is ahead, for the member list and the runner.
    pub(super) clock_ahead_ms: u64,
    pub(super) restart_grace_s: u64,
    starts: u64,
    revision: u64,
    known: Knowledge,
    members: Vec<Member>,
    /// When it has heard each machine last, and how far the machine was.
    heard: Vec<Option<(Instant, u64)>>,
    is_isolated: bool,
    /// It does not notice that it is cut off, as in the first moment of a cut.
    pub(super) is_unaware: bool,
    /// The number of the last lease of the endpoint `worker`, and when that endpoint goes.
    lease: (u64, Option<Instant>),
    /// The tables of the agent, while one runs.
    reader: Option<SharedTables>,
    /// The findings of `gossipctl status`, by name.
    pub(super) reports: BTreeMap<String, Finding>,
    /// That of the machine, for the writers of documents.
    locks: Locks,
    /// The endpoints that the agent has written, if a story asks for them.
    pub(super) written: Option<Vec<EndpointSpec>>,
    /// All changes, if [`http`] streams them.
    changes: Option<Vec<Change>>,
}

impl Gossipd {
    pub(super) fn new(me: usize, Shape { machines, managers }: Shape) -> Self {
        let member = |n: usize| {
            let (role, manager_status) = if n < managers { ("manager", Some("reachable")) } else { ("worker", None) };
            let member = json!({ "id": node_id(n), "hostname": format!("node{n}"), "address": format!("10.130.0.{}:7946", n + 1),
                "status": "ready", "since": "", "availability": "active", "role": role, "manager_status": manager_status, "incarnation": 0, "self": n == me,
                "generation": 1, "labels": {}, "degraded": [], "services_agent": AGENT_NUMBER });
            serde_json::from_value(member).unwrap()
        };
        let (members, known) = (
            (0..machines).map(member).collect(),
            Knowledge { tables: vec![Table::default(); machines], ..Knowledge::default() },
        );
        let (heard, lease, reader) = (vec![None; machines], (0, None), None);
        let mut daemon = Self {
            me,
            is_running: true,
            refuses: false,
            down_after: DETECTION,
            refused_by: BTreeSet::new(),
            is_slow: false,
            failing_writes: 0,
            is_full: false,
            generation: 1,
            clock_ahead_ms: 0,
            restart_grace_s: RESTART_GRACE_S_DEFAULT,
            starts: 0,
            revision: 1,
            known,
            members,
            heard,
            is_isolated: false,
            is_unaware: false,
            lease,
            reader,
            reports: BTreeMap::new(),
            locks: Locks::default(),
            written: None,
            changes: None,
        };
        let (task, addresses) = (Some(GATEWAY.to_owned()), vec![format!("10.210.{me}.1/24")]);
        daemon.write(vec![EndpointSpec { task, addresses, ..EndpointSpec::default() }], &[]);
        daemon
    }

    /// The other machines that have not left.
    fn others(&self) -> Vec<usize> {
        (0..self.members.len())
            .filter(|other| *other != self.me && self.members[*other].status != Status::Left)
            .collect()
    }

    /// What `volume use` and `move` have stored.
    pub(super) fn choices(&self) -> Vec<Choice> {
        self.known.registers.values().filter_map(|entry| serde_json::from_str(entry.value.as_ref()?).ok()).collect()
    }

    pub(super) fn lists_as_ready(&self, machine: usize) -> bool {
        self.members[machine].status == Status::Ready
    }

    pub(super) fn is_drained(&self) -> bool {
        self.members[self.me].availability == Some(Availability::Drain)
    }

    /// Whether a task of its machine takes traffic.
    pub(super) fn routes_to(&self, task: &str) -> bool {
        let own = self.known.tables[self.me].endpoints.get(&endpoint_id(task));
        own.is_some_and(|endpoint| {
            endpoint.state == EndpointState::Enabled && endpoint.labels[TASK_LABEL].contains("running")
        })
    }

    /// `gossipctl node rm`
    pub(super) fn remove_member(&mut self, machine: usize) {
        self.set_table(machine, &Table::default());
        self.change_member(machine, |member| member.status = Status::Left);
    }

    fn check_disk(&self) -> Result<(), ClientError> {
        if self.is_full { Err(ProblemKind::Internal.problem("it was not stored").into()) } else { Ok(()) }
    }

    /// Lists whether the disk of a machine refuses writes.
    fn set_full(&mut self, machine: usize, is_full: bool) {
        if self.members[machine].cannot_store() != is_full {
            let failing = is_full.then(|| (STORAGE_KEY.to_owned(), "failing".to_owned()));
            self.change_member(machine, |member| member.metadata = failing.into_iter().collect());
        }
    }

    fn tell(&mut self, values: Values) {
        self.revision += 1;
        let change = Change { revision: self.revision, time: String::new(), cause: Cause::Gossip, by: None, values };
        self.reader.iter().for_each(|reader| reader.apply(&Update::Change(change.clone())));
        self.changes.iter_mut().for_each(|changes| changes.push(change.clone()));
    }

    /// An agent opens the event stream; none: it has ended.
    pub(super) fn subscribe(&mut self, reader: Option<SharedTables>) {
        self.reader = reader;
        let Some(reader) = self.reader.as_ref().filter(|_| self.is_running) else { return };
        reader.apply(&Update::Resync { reason: ResyncReason::Gone(String::new()) });
        reader.apply(&Update::Snapshot {
            revision: self.revision,
            members: self.members.clone(),
            specs: self.known.registers.values().cloned().collect(),
            networks: Vec::new(),
            endpoints: self.known.tables.iter().flat_map(|table| table.endpoints.values().cloned()).collect(),
            conflicts: Vec::new(),
        });
        reader.set_standing(self.standing());
    }

    fn standing(&self) -> Standing {
        match (self.has_joined(), self.is_isolated) {
            (false, _) => Standing::NotSynced,
            (true, true) => Standing::Isolated,
            (true, false) => Standing::Current,
        }
    }

    pub(super) fn stop(&mut self) {
        self.is_running = false;
        self.reports.clear();
        self.reader.iter().for_each(SharedTables::interrupt);
    }

    /// The daemon has stored its own table only. `has_booted`: with its machine.
    pub(super) fn start(&mut self, has_booted: bool) {
        let (reader, me) = (self.reader.take(), self.me);
        (self.is_running, self.starts, self.heard) = (true, self.starts + 1, vec![None; self.members.len()]);
        self.lease = (self.lease.0 + 1, Some(Instant::now() + LEASE_GRACE));
        self.generation += 1;
        self.refuses = false;
        for other in self.others() {
            self.known.tables[other] = Table::default();
            set_down(&mut self.members[other], self.clock_ahead_ms);
        }
        let mut own = self.known.tables[me].clone();
        let earlier =
            own.endpoints.values_mut().filter(|endpoint| has_booted && endpoint.labels.contains_key(BOOT_LABEL));
        earlier.for_each(|endpoint| endpoint.state = EndpointState::Disabled);
        self.set_table(me, &Table { version: own.version + 1, ..own });
        self.revision += 1;
        self.subscribe(reader);
    }

    fn set_table(&mut self, owner: usize, new: &Table) {
        let old = std::mem::replace(&mut self.known.tables[owner], new.clone());
        for id in old.endpoints.keys().chain(new.endpoints.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (old.endpoints.get(id), new.endpoints.get(id));
            if old != new {
                self.tell(Values::Endpoints { old: old.cloned().map(Box::new), new: new.cloned().map(Box::new) });
            }
        }
    }

    /// Changes the own table. Returns its version.
    fn write(&mut self, set: Vec<EndpointSpec>, remove: &[EndpointId]) -> u64 {
        self.written.iter_mut().for_each(|written| written.extend_from_slice(&set));
        let mut own = self.known.tables[self.me].clone();
        own.endpoints.retain(|id, _| !remove.contains(id));
        for EndpointSpec { service, task, state, addresses, ports, labels, .. } in set {
            let id = endpoint_id(task.as_deref().unwrap());
            let (network, node, mac, owner_down_since) = (NetworkId::from_bytes([8; 16]), node_id(self.me), None, None);
            let (aliases, task_aliases) = (Vec::new(), Vec::new());
            let endpoint = Endpoint {
                id,
                network,
                node,
                service,
                task,
                state,
                addresses,
                mac,
                ports,
                aliases,
                task_aliases,
                labels,
                owner_down_since,
            };
            own.endpoints.insert(id, endpoint);
        }
        own.version += 1;
        self.set_table(self.me, &own);
        own.version
    }

    fn set_register(&mut self, name: &str, entry: &SpecEntry) {
        let old = self.known.registers.insert(name.to_owned(), entry.clone());
        self.tell(Values::Specs { old: old.map(Box::new), new: Some(Box::new(entry.clone())) });
    }

    /// Returns the version of the register.
    pub(super) fn write_register(&mut self, name: &str, request: RegisterRequest) -> Result<u64, ClientError> {
        let RegisterRequest { value, if_version, reason, .. } = request;
        self.write_registers(vec![RegisterChange { name: name.to_owned(), value, if_version, reason }])
    }

    /// Returns the version of all the registers.
    fn write_registers(&mut self, changes: Vec<RegisterChange>) -> Result<u64, ClientError> {
        self.check_disk()?;
        assert_eq!(self.members[self.me].role, Some(Role::Manager), "{changes:?}");
        if let Some(left) = self.failing_writes.checked_sub(1) {
            self.failing_writes = left;
            return Err(ProblemKind::Busy.problem("the disk is slow").into());
        }
        if changes
            .iter()
            .any(|change| change.if_version.is_some_and(|wanted| wanted != self.register_version(&change.name)))
        {
            return Err(ProblemKind::Conflict.problem("another version").into());
        }
        // Later than all that this daemon knows.
        let latest = self.known.registers.values().map(|entry| entry.version / 8).max().unwrap_or(0);
        let (version, by) = ((now_unix_ms() << 8).max(latest + 1) * 8 + self.me as u64, node_id(self.me));
        for RegisterChange { name, value, reason, .. } in changes {
            let (field, key, at) = ("register".to_owned(), Some(name.clone()), String::new());
            self.set_register(
                &name,
                &SpecEntry {
                    node: None,
                    field,
                    key,
                    value,
                    by,
                    at,
                    version,
                    reason,
                    deadline: None,
                    version_string: version.to_string(),
                },
            );
        }
        Ok(version)
    }

    /// Gives a task the record that another version has written; none: the task has no endpoint.
    pub(super) fn replace_record(&mut self, task: &str, record: Option<&str>) {
        let (own, id) = (&mut self.known.tables[self.me].endpoints, endpoint_id(task));
        match record {
            Some(record) => _ = own.get_mut(&id).unwrap().labels.insert(TASK_LABEL.to_owned(), record.to_owned()),
            None => _ = own.remove(&id),
        }
    }

    fn self_info(&self) -> SelfInfo {
        let cluster = json!({ "id": node_id(99), "ca_digest": "", "role": self.members[self.me].role, "generation": 1, "listen_addr": "10.130.0.1:7946",
            "advertise_addr": "10.130.0.1:7946", "data_path_addr": "10.130.0.1", "certificate_expires_at": "",
            "joined": self.has_joined(), "managers": 1, "nodes": self.members.len(), "revision": self.revision,
            "degraded": Vec::from_iter(self.is_isolated.then_some(Degraded::Isolated)) });
        let info = json!({ "id": node_id(self.me), "hostname": "", "version": "", "state": "active", "cluster": cluster,
            "restart_grace_s": self.restart_grace_s });
        serde_json::from_value(info).unwrap()
    }

    fn register_version(&self, name: &str) -> u64 {
        self.known.registers.get(name).filter(|entry| entry.value.is_some()).map_or(0, |entry| entry.version)
    }

    pub(super) fn change_member(&mut self, machine: usize, change: impl FnOnce(&mut Member)) {
        let old = self.members[machine].clone();
        change(&mut self.members[machine]);
        if old != self.members[machine] {
            self.tell(Values::Members { old: Some(Box::new(old)), new: Some(Box::new(self.members[machine].clone())) });
        }
    }

    pub(super) fn set_availability(&mut self, machine: usize, (at_ms, availability): (u64, Availability)) {
        if self.known.availabilities.get(&machine).is_none_or(|(known_ms, _)| *known_ms < at_ms) {
            self.known.availabilities.insert(machine, (at_ms, availability));
            self.change_member(machine, |member| member.availability = Some(availability));
        }
    }

    /// Takes what another daemon knows. A member is ready before its news arrives.
    pub(super) fn hear(&mut self, other: &Self) {
        let was_ready = self.members[other.me].status == Status::Ready;
        // A write that changes no endpoint has no revision, and is confirmed all the same.
        let progress = other.revision + other.known.tables[other.me].version;
        let seen = if was_ready && !self.is_slow { progress } else { 0 };
        let before = self.heard[other.me].replace((Instant::now(), seen));
        if !was_ready {
            return self.change_member(other.me, |member| {
                (member.status, member.generation) = (Status::Ready, other.generation)
            });
        }
        self.set_full(other.me, other.is_full);
        if self.is_slow || before.is_some_and(|(_, revision)| revision == seen) {
            return;
        }
        for (name, entry) in &other.known.registers {
            if self.known.registers.get(name).is_none_or(|known| known.version < entry.version) {
                self.set_register(name, entry);
            }
        }
        other.known.availabilities.iter().for_each(|(machine, value)| self.set_availability(*machine, *value));
        for (owner, table) in other.known.tables.iter().enumerate() {
            if self.known.tables[owner].version < table.version {
                self.set_table(owner, table);
            }
        }
    }

    /// The simulated gossipd ends the agent's lease when it is due, and lists silent members as suspect, then as down. While it hears none of several members, it keeps its list.
    pub(super) fn tick(&mut self) {
        self.set_full(self.me, self.is_full);
        if self.lease.1.take_if(|end| *end <= Instant::now() && !self.is_full).is_some() {
            self.write(Vec::new(), &[endpoint_id(WORKER)]);
        }
        let mut up = self.others();
        up.retain(|other| self.members[*other].status.is_up());
        let limit = if up.len() > 1 { DETECTION } else { ALONE_TIMEOUT };
        let is_silent = |other: &&usize| self.heard[**other].is_none_or(|(at, _)| at.elapsed() > limit);
        let silent: Vec<_> = up.iter().filter(is_silent).copied().collect();
        let hears_none = up.len() > 1 && silent.len() == up.len();
        self.is_isolated = hears_none && !self.is_unaware;
        self.reader.iter().for_each(|reader| reader.set_standing(self.standing()));
        let refused_by = std::mem::take(&mut self.refused_by);
        if hears_none {
            return;
        }
        for other in silent {
            let Some((heard, _)) = self.heard[other] else { continue };
            let ahead_ms = self.clock_ahead_ms;
            if refused_by.contains(&other) || heard.elapsed() > self.down_after {
                self.change_member(other, |member| set_down(member, ahead_ms));
            } else {
                self.change_member(other, |member| member.status = Status::Suspect);
            }
        }
    }

    /// Whether it has made a full-state sync since its start.
    fn has_joined(&self) -> bool {
        let others = self.others();
        others.is_empty() || others.into_iter().any(|other| self.known.tables[other].version > 0)
    }
}

fn endpoint_id(task: &str) -> EndpointId {
    EndpointId::from_bytes(u128::from(fnv1a(task.bytes())).to_be_bytes())
}

/// The socket of one machine's gossipd.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) world: Shared,
    pub(super) machine: usize,
}

impl Socket {
    /// A request. The agent may end before it is carried out, and before it is answered.
    async fn ask<T>(&self, request: impl FnOnce(&mut Gossipd) -> Result<T, ClientError>) -> Result<T, ClientError> {
        sleep(Duration::from_millis(1)).await;
        let answer = match &mut self.world.lock().machines[self.machine].gossipd {
            daemon if daemon.is_running => request(daemon),
            _ => Err(ClientError::Disconnected("gossipd does not run".to_owned())),
        };
        sleep(Duration::from_millis(1)).await;
        answer
    }

    /// Waits until all members that are up have a change. Returns the members that lack it.
    async fn confirm(&self, limit: Duration, has_it: impl Fn(&Gossipd) -> bool) -> Vec<NodeId> {
        let end = Instant::now() + limit;
        let unconfirmed = |world: &World| {
            let members = world.machines[self.machine].gossipd.members.iter().zip(&world.machines);
            let without = members.filter(|(member, machine)| member.status.is_up() && !has_it(&machine.gossipd));
            without.map(|(member, _)| member.id).collect::<Vec<_>>()
        };
        while !unconfirmed(&self.world.lock()).is_empty() && Instant::now() < end {
            sleep(TICK).await;
        }
        unconfirmed(&self.world.lock())
    }
}

/// Ends a lease when it is dropped.
struct Lease<'a>(&'a Socket, u64);

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let lease = &mut self.0.world.lock().machines[self.0.machine].gossipd.lease;
        if lease.0 == self.1 {
            lease.1 = Some(Instant::now() + LEASE_GRACE);
        }
    }
}

impl Daemon for Socket {
    fn socket(&self) -> &Path {
        Path::new("gossipd.sock")
    }

    fn self_info(&self) -> Answer<'_, SelfInfo> {
        Box::pin(self.ask(|daemon| Ok(daemon.self_info())))
    }

    fn is_locked(&self) -> Pending<'_, bool> {
        Box::pin(async { false })
    }

    fn call(&self, _: NodeId, _: AgentRequest) -> Pending<'_, anyhow::Result<String>> {
        Box::pin(async { anyhow::bail!("simulated agents have no sockets") })
    }

    fn write_endpoints(&self, request: EndpointsRequest, wait: Option<Duration>) -> Answer<'_, Vec<NodeId>> {
        Box::pin(async move {
            if request.set.iter().any(|endpoint| endpoint.ports.len() > PORTS_MAX) {
                return Err(ProblemKind::Conflict.problem("too many published ports").into());
            }
            let version =
                self.ask(|daemon| daemon.check_disk().map(|()| daemon.write(request.set, &request.remove))).await?;
            let has_it = |other: &Gossipd| other.known.tables[self.machine].version >= version;
            Ok(self.confirm(wait.unwrap_or_default(), has_it).await)
        })
    }

    fn hold(&self, request: LeaseRequest) -> Answer<'_, ()> {
        Box::pin(async move {
            let mut lease = None;
            let begin = |daemon: &mut Gossipd| {
                daemon.check_disk()?;
                daemon.write(request.endpoints, &[]);
                daemon.lease = (daemon.lease.0 + 1, None);
                lease = Some(Lease(self, daemon.lease.0));
                Ok(daemon.starts)
            };
            let starts = self.ask(begin).await?;
            while self.ask(|daemon| Ok(daemon.starts)).await? == starts {
                sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        })
    }

    fn report<'a>(&'a self, name: &'a str, report: ProgramReport) -> Answer<'a, ()> {
        Box::pin(self.ask(|daemon| {
            daemon.reports.remove(name);
            daemon.reports.extend(report.what.map(|what| (name.to_owned(), (what, report.remedy))));
            Ok(())
        }))
    }

    fn register_version<'a>(&'a self, name: &'a str) -> Answer<'a, u64> {
        Box::pin(self.ask(|daemon| Ok(daemon.register_version(name))))
    }

    fn write_register<'a>(&'a self, name: &'a str, request: RegisterRequest) -> Answer<'a, u64> {
        Box::pin(async move {
            let limit = Duration::from_secs(if request.wait.is_some() { 5 } else { 0 });
            let version = self.ask(|daemon| daemon.write_register(name, request)).await?;
            self.confirm(limit, |other| {
                other.known.registers.get(name).is_some_and(|register| register.version >= version)
            })
            .await;
            Ok(version)
        })
    }

    fn write_registers(&self, request: RegistersRequest) -> Answer<'_, ()> {
        Box::pin(async move {
            let limit = Duration::from_secs(if request.wait.is_some() { 5 } else { 0 });
            let version = self.ask(|daemon| daemon.write_registers(request.registers.clone())).await?;
            let has = |other: &Gossipd, name| {
                other.known.registers.get(name).is_some_and(|register| register.version >= version)
            };
            self.confirm(limit, |other| request.registers.iter().all(|change| has(other, &change.name))).await;
            let is_running = self.world.lock().machines[self.machine].gossipd.is_running;
            if is_running { Ok(()) } else { Err(ClientError::Disconnected("gossipd has ended".to_owned())) }
        })
    }

    fn lock_documents<'a>(&'a self, scope: Scope<'a>) -> Pending<'a, anyhow::Result<Held>> {
        let locks = self.world.lock().machines[self.machine].gossipd.locks.clone();
        Box::pin(async move { Ok(locks.take(scope).await) })
    }
}
