//! The tasks of this node, and their endpoints, which tell the other nodes each step.
//!
//! Tasks whose records this version cannot read are not among them: the agent neither stops nor replaces them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use gossipd::api::{EndpointsRequest, Port, check_traffic_labels};
use gossipd::client::Standing;
use gossipd::record::NodeId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::blobs::Reference;
use crate::cluster::{ListedTask, Tables};
use crate::host::addresses::Held;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::data::{Data, FENCE_DELAY_S, RESTART_GRACE_S_DEFAULT};
use crate::model::document::{Document, Spec as _, login_name};
use crate::model::mutants::Mutant;
use crate::model::net::PublishedPort;
use crate::model::network::{Membership, TaskNetworks};
use crate::model::record::{STABLE_RUN_MS, TaskRecord, outdated};
use crate::model::resources::Resources;
use crate::model::service::{Mode, ServiceSpec};
use crate::model::task::{ServiceRef, State, TaskName};
use crate::model::template::Names;
use crate::model::volumes::folders::SLOT;
use crate::model::volumes::move_seal::Slot;
use crate::planner::advice;
use crate::planner::plan::{Delay, History};
use crate::planner::service::{Version, is_pinned, runs_once};
use crate::tasks::access::Access;
use crate::tasks::container::{Stopped, TaskContainer};
use crate::tasks::exit::{ErrorKind, Exit};
use crate::tasks::fence::FENCED;
use crate::tasks::listening;

const HOSTNAME_BYTES_MAX: usize = 64;
/// The error of a task that has ended because its engine is away.
pub(super) const WITHOUT_ENGINE: &str = "the Docker Engine does not answer";
/// How long an action has to wait until the record of its task says why. Most delays end with the next pass.
const DELAY_GRACE: Duration = Duration::from_secs(5);
/// How long a task stays out of the mesh after the announcement that its engine stops. A task that still runs by then returns.
const WITHDRAWAL: Duration = Duration::from_secs(15);
/// The pause between two looks at the sockets of a task is its age, divided by this. Programs open their ports soon after their start.
const LOOK_DIVISOR: u64 = 4;

/// A task of this node.
#[derive(Debug, Clone)]
pub(super) struct OwnTask {
    pub(super) record: TaskRecord,
    pub(super) service: ServiceRef,
    /// Where it takes traffic.
    pub(super) address: Option<IpAddr>,
    /// That of its container, until the container has ended.
    held: Option<Arc<Held>>,
    /// A step works on it.
    pub(super) is_busy: bool,
    /// It [is held](TaskRecord::is_held), and this process has seen the end of its container.
    pub(super) is_suspended: bool,
    /// The spec with which it has started, if this process knows that spec.
    pub(super) document: Option<Arc<Document>>,
    /// The published ports of that spec. Its container knows nothing of those of a later spec.
    pub(super) ports: Vec<Port>,
    /// See [`TaskContainer::cancelled`].
    pub(super) cancelled: Arc<Notify>,
    /// gossipd has not got its last state.
    is_unpublished: bool,
    /// What this process has published last as the reason why it [stays](TaskContainer::stays).
    stays: Option<&'static str>,
    /// Until then it takes no traffic, although it has an address. See [`OwnTasks::withdraw_serving`].
    withdrawn_until: Option<Instant>,
    /// Since when the planner delays its start or its update.
    delayed_since: Option<Instant>,
    /// When its sockets are read again.
    next_look: Instant,
    /// When this process has changed it last.
    pub(super) changed: Instant,
}

impl OwnTask {
    /// Whether it writes data that a second task could harm, or is the only run of its slot. It keeps its slot until its container is known to have ended.
    pub(super) fn has_data(&self, tables: &Tables) -> bool {
        let (data, spec) = (&self.record.data, tables.services.find(&self.service.id).map(|document| &document.spec));
        !data.folders.is_empty()
            || !data.volumes.is_empty() && !spec.is_some_and(ServiceSpec::has_caches)
            || spec.is_some_and(runs_once)
    }

    pub(super) fn is_of(&self, (service, slot): &Slot) -> bool {
        self.service.name == *service && self.record.slot == *slot
    }

    /// That of its container. None: its service is gone.
    fn membership(&self, tables: &Tables) -> Option<Arc<Membership>> {
        let present = &tables.services.find(&self.service.id)?.spec.membership;
        Some(match (&self.document, &self.record.networks) {
            (Some(document), _) => Arc::clone(&document.spec.membership),
            (None, Some(networks)) => Arc::new(present.within(networks)),
            (None, None) => Arc::clone(present),
        })
    }

    fn new(record: TaskRecord, service: ServiceRef, address: Option<IpAddr>) -> Self {
        let (cancelled, changed) = (Arc::default(), Instant::now());
        Self {
            record,
            service,
            address,
            held: None,
            is_busy: false,
            is_suspended: false,
            document: None,
            ports: Vec::new(),
            cancelled,
            is_unpublished: false,
            stays: None,
            withdrawn_until: None,
            delayed_since: None,
            next_look: changed,
            changed,
        }
    }
}

/// The present or the previous spec of a service, whichever a task runs.
fn spec_of(tables: &Tables, present: &Arc<Document>, record: &TaskRecord) -> Option<Arc<Document>> {
    if record.version == present.version {
        return Some(Arc::clone(present));
    }
    let content = present.previous.clone()?;
    let previous = Document { spec: ServiceSpec::parse(&content), content, ..Document::clone(present) };
    (record.runs == Some(tables.fingerprint(&previous))).then(|| Arc::new(previous))
}

/// The published ports of a task of the last process. After two updates that it has not followed, only its endpoint has them.
fn ports_of(tables: &Tables, task: &ListedTask, document: Option<&Arc<Document>>) -> Vec<Port> {
    let present = || tables.services.with_id(&task.service_id).filter(|_| !task.is_enabled);
    document.or_else(present).map_or(&task.ports, |document| &document.spec.ports).clone()
}

#[derive(Debug)]
pub(super) struct OwnTasks {
    pub(super) access: Arc<Access>,
    /// This node; none: it is in no cluster, or its tasks have not been read yet.
    me: Option<NodeId>,
    tasks: BTreeMap<String, OwnTask>,
    /// The `restart_grace` of gossipd.
    pub(super) restart_grace_s: u64,
}

impl OwnTasks {
    pub(super) const fn new(access: Arc<Access>) -> Self {
        Self { access, me: None, tasks: BTreeMap::new(), restart_grace_s: RESTART_GRACE_S_DEFAULT }
    }

    pub(super) const fn me(&self) -> Option<NodeId> {
        self.me
    }

    /// Reads the tasks of the last process. Later, this node knows them better than the event stream.
    pub(super) fn adopt(&mut self, me: NodeId) {
        self.forget_all();
        self.me = Some(me);
        let tables = self.access.tables.snapshot();
        for task in tables.tasks_on(me) {
            if let (true, Some(reason)) = (task.record.is_unreadable, &task.record.error) {
                tracing::warn!("task {}: {reason}", task.name);
                continue;
            }
            let service = ServiceRef { id: task.service_id.clone(), name: task.service_name.clone() };
            let mut record = task.record.clone();
            // gossipd 0.2.0 does not write it.
            let present = tables.services.find(&service.id).filter(|document| document.version == record.version);
            record.runs = record.runs.or_else(|| Some(tables.fingerprint(present?)));
            // Nor does 0.3.0 write that.
            let document = tables.services.find(&service.id).filter(|_| record.data.is_none());
            record.data = document.and_then(|document| self.data(&tables, &task.name, document)).unwrap_or(record.data);
            if let Some(present) = present.filter(|_| record.hostname.is_empty()) {
                record.hostname = self.hostname(&tables, &task.name, present);
            }
            let document = tables.services.with_id(&service.id).and_then(|present| spec_of(&tables, present, &record));
            if let Some(document) = document.as_ref().filter(|_| record.state.is_live()) {
                record.host_ports = document.spec.host_ports();
                // A record that gossipd 0.10.0 has stored has neither.
                record.may_return |= record.state == State::Running && task.is_enabled;
                record.networks = record.networks.or_else(|| TaskNetworks::of(&document.spec.membership));
            }
            let ports = ports_of(&tables, task, document.as_ref());
            let is_completed = record.data != task.record.data && !record.data.is_none()
                || record.hostname != task.record.hostname
                || record.host_ports != task.record.host_ports
                || record.networks != task.record.networks
                || record.may_return != task.record.may_return
                // A stored endpoint may have the ports of the present spec instead of the task's.
                || task.is_enabled && ports != task.ports;
            // The container of a task that was leaving may have ended.
            let is_unpublished = record.state == State::Running && is_completed || record.leaving.take().is_some();
            let address = task.addresses().next();
            let mut own = OwnTask { is_unpublished, document, ports, ..OwnTask::new(record, service, address) };
            if let Some((address, membership)) = address.zip(own.membership(&tables)) {
                own.held = Some(Arc::new(self.access.local.addresses.hold(address, &membership)));
            }
            self.tasks.insert(task.name.clone(), own);
        }
    }

    /// This node is no member any more.
    pub(super) fn forget_all(&mut self) {
        self.me = None;
        self.tasks.clear();
    }

    // ---- questions ---------------------------------------------------------------------------------------------------

    pub(super) fn get(&self, id: &str) -> Option<&OwnTask> {
        self.tasks.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &OwnTask)> {
        self.tasks.iter()
    }

    /// The ids of the tasks on which no step works, and for which a condition holds.
    pub(super) fn idle(&self, holds: impl Fn(&OwnTask) -> bool) -> Vec<String> {
        self.tasks.iter().filter(|(_, own)| !own.is_busy && holds(own)).map(|(id, _)| id.clone()).collect()
    }

    /// Whether a listed task is one of this node that the agent leaves as it is.
    pub(super) fn is_unreadable(&self, task: &ListedTask) -> bool {
        Some(task.node) == self.me && task.record.is_unreadable && !self.tasks.contains_key(&task.name)
    }

    /// Whether the service of a task exists, and a condition holds for its spec.
    fn is_of(&self, id: &str, holds: impl FnOnce(&ServiceSpec) -> bool) -> bool {
        let tables = self.access.tables.snapshot();
        let document = self.get(id).and_then(|own| tables.services.find(&own.service.id));
        document.is_some_and(|document| holds(&document.spec))
    }

    /// Whether the work of a task is done when its program has ended without an error.
    pub(super) fn can_complete(&self, id: &str) -> bool {
        self.is_of(id, |spec| !spec.restart.after_success)
    }

    /// See [`Service::runs_once`](crate::planner::plan::Service::runs_once).
    fn runs_once(&self, id: &str) -> bool {
        self.is_of(id, runs_once)
    }

    /// See [`OwnTask::has_data`].
    pub(super) fn has_data(&self, id: &str) -> bool {
        self.get(id).is_some_and(|task| task.has_data(&self.access.tables.snapshot()))
    }

    /// Whether a task keeps its slot until its container is known to have ended: it has data, or is a singleton.
    pub(super) fn holds_slot(&self, id: &str) -> bool {
        let tables = self.access.tables.snapshot();
        let document = self.get(id).and_then(|own| tables.services.find(&own.service.id));
        self.has_data(id) || document.is_some_and(|document| document.spec.runs_alone())
    }

    /// Whether the slot of a task has a live task of a later version.
    pub(super) fn has_newer_rival(&self, id: &str) -> bool {
        let Some(OwnTask { service, record, .. }) = self.get(id) else { return false };
        let tables = self.access.tables.snapshot();
        // Slot 0 is that of a global service, which has one on each node.
        let others =
            tables.tasks().of_service(&service.id).filter(|task| record.slot > 0 && Some(task.node) != self.me);
        let own = self.tasks.values().filter(|own| own.service.id == service.id).map(|own| &own.record);
        let mut all = others.map(|task| &task.record).chain(own);
        all.any(|other| other.slot == record.slot && other.version > record.version && other.state.is_live())
    }

    /// See [`TaskContainer::stays`].
    fn stays(&self, tables: &Tables, id: &str) -> Option<&'static str> {
        let own = self.get(id)?;
        let document = tables.services.find(&own.service.id)?;
        if is_pinned(&tables.resolved(document), Version::of(document)) {
            Some("its volume is on this node")
        } else {
            tables.stays_with_folder(document, own.record.slot, self.me?).then_some("its folder is on this node")
        }
    }

    /// The values of a task for templates.
    pub(super) fn names(&self, tables: &Tables, id: &str, document: &Document) -> Option<Names> {
        Some(Names::new(&document.spec, &document.id, tables.members.get(self.me?)?, id))
    }

    fn hostname(&self, tables: &Tables, id: &str, document: &Document) -> String {
        let named =
            Some(&document.spec).filter(|spec| !spec.hostname.is_empty() && !spec.membership.uses_host_network());
        let hostname = named.and_then(|spec| self.names(tables, id, document)?.expand(&spec.hostname).ok());
        // The engine refuses to start a container with a longer one.
        hostname.filter(|hostname| hostname.len() <= HOSTNAME_BYTES_MAX).unwrap_or_default()
    }

    /// Where a task with this spec writes.
    fn data(&self, tables: &Tables, id: &str, document: &Document) -> Option<Data> {
        let rules = Version::of(document).rules;
        let names = self.names(tables, id, document)?;
        // A shared volume counts as both: it gets a home again if it turns out to be no shared volume.
        let resolved = tables.resolved(document);
        let mut data = Data { folders: resolved.data(rules, &names).folders, ..document.spec.data(rules, &names) };
        // Even with `start-first`, a new service on these folders has to wait for the end of this task.
        data.add_folders(resolved.sole_folders(rules, &names));
        if tables.is_fenced(document) {
            data.fence_s = Some(self.restart_grace_s + FENCE_DELAY_S);
        }
        Some(data)
    }

    /// The services of this node's tasks that are gone. A service whose spec has not arrived yet, or is of a later version, exists.
    pub(super) fn removed_services(&self, tables: &Tables) -> BTreeSet<String> {
        let services = self.tasks.values().map(|own| &own.service);
        services
            .filter(|service| !tables.services.exists(&service.id, &service.name))
            .map(|service| service.id.clone())
            .collect()
    }

    /// Whether this node has what another task of a service reserves. `capacity`: what its machine has.
    pub(super) fn has_room(&self, document: &Document, capacity: Resources) -> bool {
        let reserved = &document.spec.reserved;
        let own = self.tasks.values().filter(|own| own.record.state.is_live()).map(|own| &own.record.reserved);
        reserved.is_none() || capacity.without(own).have(reserved)
    }

    /// The host ports of a service that live tasks of other services have here, each with that task.
    pub(super) fn taken_ports<'a>(&'a self, document: &Document) -> Vec<(PublishedPort, &'a OwnTask)> {
        let wanted = document.spec.host_ports();
        let others = self.tasks.values().filter(|own| own.service.id != document.id);
        let taken = |own: &'a OwnTask| Some((*own.record.host_ports.intersection(&wanted).next()?, own));
        others.filter_map(taken).collect()
    }

    /// The tasks of a service that may listen on ports of this machine themselves, as they are in the network `host`.
    pub(super) fn in_host_network(&self, service: &str) -> Vec<&OwnTask> {
        let host = self.me.and_then(|me| self.access.tables.snapshot().host_address(me));
        let is_on_host = |own: &&OwnTask| match &own.document {
            Some(document) => document.spec.membership.uses_host_network(),
            None => own.address.is_none_or(|address| Some(address) == host),
        };
        let may_run = |own: &&OwnTask| own.record.state.has_begun() && own.record.container.is_some();
        self.tasks.values().filter(|own| own.service.id == service).filter(may_run).filter(is_on_host).collect()
    }

    /// The ended tasks that are no longer kept: those of services that are gone, and all but the last ones. `is_complete`: the tables
    /// have all services.
    pub(super) fn outdated(&self, is_complete: bool, histories: &BTreeMap<String, History>) -> Vec<String> {
        let tables = self.access.tables.snapshot();
        let removed = self.removed_services(&tables);
        let idle = self.tasks.iter().filter(|(_, own)| !own.is_busy || own.record.state.is_live());
        let tasks = idle.map(|(id, own)| (own.service.id.as_str(), &own.record, id.as_str()));
        let mut outdated =
            outdated(tasks, |service| !removed.contains(service) || !is_complete, tables.settings().history);

        outdated.retain(|id| !histories.values().any(|history| history.needed.contains(id)));
        let surplus = histories.values().flat_map(|history| &history.surplus);
        outdated.extend(surplus.filter(|id| self.get(id).is_some_and(|task| !task.is_busy)).cloned());
        outdated
    }

    // ---- changes -----------------------------------------------------------------------------------------------------

    /// The result of a step can arrive after its task was removed.
    fn change(&mut self, id: &str, change: impl FnOnce(&mut OwnTask)) {
        self.tasks.get_mut(id).map(change);
    }

    /// Creates a task. Returns its name.
    pub(super) async fn create(&mut self, document: &Document, mut record: TaskRecord) -> Result<String> {
        let own = || self.me.map(|me| me.to_string()).unwrap_or_default();
        let slot = if record.slot == 0 { own() } else { record.slot.to_string() };
        let name = TaskName { service: &document.name, slot: &slot, id: &new_id()? }.to_string();
        self.count_failures(document, &mut record);
        (record.at_ms, record.created_ms) = (now_unix_ms(), now_unix_ms());
        record.cut = document.cuts.last();
        record.image.clone_from(&document.spec.image);
        record.reserved = document.spec.reserved.clone();
        record.host_ports = document.spec.host_ports();
        record.hostname = self.hostname(&self.access.tables.snapshot(), &name, document);
        record.data = self.data(&self.access.tables.snapshot(), &name, document).unwrap_or_default();
        let service = document.service();
        self.tasks.insert(name.clone(), OwnTask::new(record, service, None));
        // If gossipd has the record after all, the next poll removes it.
        self.publish(&name).await.inspect_err(|_| _ = self.tasks.remove(&name))?;
        Ok(name)
    }

    /// Counts the failures in a row before a new task.
    fn count_failures(&self, document: &Document, record: &mut TaskRecord) {
        let (service, tables) = (&document.id, self.access.tables.snapshot());
        // The slots of a replicated job begin with 0, and belong to no node.
        let is_shared = document.spec.is_job() && document.spec.mode != Mode::Global;
        let others = tables.tasks().of_service(service).filter(|task| Some(task.node) != self.me);
        let own = self.tasks.values().filter(|own| own.service.id == *service).map(|own| (true, &own.record));
        let all = others.map(|task| (is_shared, &task.record)).chain(own);
        record.count_failures(all.filter(|(_, earlier)| document.cuts.spare(earlier.slot, earlier.cut)));
    }

    /// A task with an unreadable record has ended: its slot is free.
    pub(super) async fn end_unreadable(&mut self, task: ListedTask) -> Result<()> {
        let ListedTask { name, service_id, service_name, record, .. } = task;
        let record = TaskRecord { state: State::Shutdown, error: None, is_unreadable: false, ..record };
        self.tasks.insert(name.clone(), OwnTask::new(record, ServiceRef { id: service_id, name: service_name }, None));
        self.publish(&name).await
    }

    pub(super) fn set_state(&mut self, id: &str, state: State, error: Option<String>) {
        if let Some(own) = self.tasks.get_mut(id) {
            let tables = self.access.tables.snapshot();
            let window = tables.services.find(&own.service.id).and_then(|document| document.spec.stable_run_ms);
            let stable_run_ms = window.unwrap_or(STABLE_RUN_MS);
            own.record = own.record.clone().with_state(state, error, now_unix_ms(), stable_run_ms);
            own.address = own.address.filter(|_| state.is_live());
            own.changed = Instant::now();
        }
    }

    /// The container of a task runs, and takes traffic at this address. See [`TaskRecord::is_closed`].
    pub(super) fn set_running(&mut self, id: &str, address: IpAddr, is_closed: bool) {
        self.set_state(id, State::Running, None);
        self.change(id, |own| {
            own.address = Some(address);
            own.record.is_closed = is_closed;
        });
    }

    /// A published port of a task has accepted a connection. The next poll publishes that.
    pub(super) fn set_open(&mut self, id: &str) {
        self.change(id, |own| own.is_unpublished |= std::mem::take(&mut own.record.is_closed));
    }

    /// The containers whose sockets are read now, by the ids of their tasks.
    pub(super) fn take_due_looks(&mut self) -> BTreeMap<String, String> {
        let mut containers = BTreeMap::new();
        for id in self.idle(|own| own.record.state == State::Running && own.next_look <= Instant::now()) {
            if self.is_of(&id, ServiceSpec::is_job) {
                continue;
            }
            let Some(own) = self.tasks.get_mut(&id) else { continue };
            let age_ms = now_unix_ms().saturating_sub(own.record.at_ms);
            own.next_look = Instant::now() + Duration::from_millis(age_ms / LOOK_DIVISOR);
            containers.extend(own.record.container.clone().map(|container| (id, container)));
        }
        containers
    }

    /// See [`TaskRecord::listens`]. The next poll publishes a change.
    pub(super) fn set_listens(&mut self, id: &str, ports: BTreeSet<u16>) {
        let listens = Some(listening::recorded(ports));
        if let Some(own) = self.tasks.get_mut(id).filter(|own| own.record.state == State::Running) {
            own.is_unpublished |= own.record.listens != listens;
            own.record.listens = listens;
        }
    }

    /// The container of a task has no process, so nothing answers at its address.
    pub(super) fn set_vanished(&mut self, id: &str) {
        self.change(id, |own| {
            own.address = None;
            own.held = None;
            // The list that is under way may still have it as running.
            own.changed = Instant::now();
        });
    }

    pub(super) fn set_ended(&mut self, id: &str, Exit { state, error, kind, code, at_ms }: Exit) {
        let (state, error) =
            if self.access.local.is_fenced(id) { (State::Shutdown, Some(FENCED.to_owned())) } else { (state, error) };
        // systemd may stop containers before their engine.
        let is_stopped = state == State::Complete && self.access.tables.snapshot().is_shutting_down();
        let state = if is_stopped { State::Shutdown } else { state };
        let serving = self.get(id).filter(|own| own.record.state == State::Running).map(|own| own.record.at_ms);
        self.set_state(id, state, error);
        self.change(id, |OwnTask { record, .. }| {
            record.exit_code = code;
            record.has_crashed = state == State::Failed && kind == ErrorKind::Crashed;
            if let (Some(since_ms), Some(_)) = (serving, record.served_ms) {
                record.served_ms = at_ms.map(|at_ms| at_ms.saturating_sub(since_ms));
            }
        });
    }

    /// See [`Task::is_deferred`](crate::planner::plan::Task::is_deferred).
    pub(super) fn set_deferred(&mut self, id: &str, reason: String) {
        self.set_state(id, State::Shutdown, Some(reason));
        self.change(id, |own| own.record.is_deferred = true);
    }

    /// The scheduler has stopped the container of a task, which may have ended before.
    pub(super) fn set_stopped(&mut self, id: &str, Stopped { code, had_ended, is_without_engine }: Stopped) {
        // A held task keeps its slot until its move is decided. It ends with its second stop.
        if let Some(own) = self.tasks.get_mut(id).filter(|own| own.record.is_held && !own.is_suspended) {
            own.is_suspended = true;
        } else if self.get(id).is_some_and(|own| own.record.state.is_live()) {
            let state = if had_ended && code == Some(0) { State::Complete } else { State::Shutdown };
            self.set_state(id, state, is_without_engine.then(|| WITHOUT_ENGINE.to_owned()));
        }
        self.change(id, |own| own.record.exit_code = own.record.exit_code.or(code));
    }

    pub(super) fn set_container(
        &mut self,
        id: &str,
        (container, signal): (String, Option<String>),
        address: Option<Held>,
    ) {
        if let Some(own) = self.tasks.get_mut(id) {
            own.held = address.map(Arc::new);
            (own.record.container, own.record.data.signal) = (Some(container), signal);
        }
    }

    /// The last process has started this container for a task. Returns its address, which is taken from now on, and its ports.
    pub(super) fn resume(&mut self, id: &str, container: &str, address: IpAddr) -> (Option<Held>, Vec<Port>) {
        let tables = self.access.tables.snapshot();
        let Some(own) = self.tasks.get_mut(id) else { return (None, Vec::new()) };
        (own.held, own.record.container) = (None, Some(container.to_owned()));
        let Some(membership) = own.membership(&tables) else { return (None, Vec::new()) };
        let hold = || self.access.local.addresses.hold(address, &membership);
        let is_on_host = self.me.and_then(|me| tables.host_address(me)) == Some(address);
        ((!is_on_host).then(hold), own.ports.clone())
    }

    /// This node has all that a claimed task needs.
    pub(super) fn set_ready(&mut self, id: &str) {
        self.change(id, |own| own.record.is_ready = true);
    }

    /// The task starts with this spec.
    pub(super) fn set_runs(&mut self, id: &str, document: &Arc<Document>) {
        let tables = self.access.tables.snapshot();
        let (data, hostname) =
            (self.data(&tables, id, document).unwrap_or_default(), self.hostname(&tables, id, document));
        if let Some(own) = self.tasks.get_mut(id) {
            (own.record.hostname, own.document) = (hostname, Some(Arc::clone(document)));
            (own.record.host_ports, own.ports) = (document.spec.host_ports(), document.spec.ports.clone());
            own.record.networks = TaskNetworks::of(&document.spec.membership);
            own.record.may_return = true;
            own.record.engine = (!document.spec.restart.after_success).then(|| self.access.engine.process()).flatten();
            (own.record.runs, own.record.data) = (Some(tables.fingerprint(document)), data);
        }
    }

    /// Gives a task the generic resources that it reserves. `but`: a task that ends before this one starts.
    ///
    /// # Errors
    /// Too few are free, or gossipd does not answer.
    pub(super) async fn assign_units(&mut self, id: &str, document: &Document, but: Option<&str>) -> Result<()> {
        let wanted = &document.spec.reserved.generic;
        if wanted.is_empty() {
            return Ok(());
        }
        let others = self
            .tasks
            .iter()
            .filter(|(other, own)| ![Some(id), but].contains(&Some(other.as_str())) && own.record.state.is_live());
        let taken: Vec<_> = others.map(|(_, own)| &own.record.units).collect();
        let units = self.access.offer.borrow().assign(wanted, &taken);
        let units = units.map_err(|kind| anyhow!("this node has too few free generic resources of the kind {kind}"))?;
        self.change(id, |own| own.record.units = units);
        self.publish(id).await
    }

    /// See [`Task::may_return`](crate::planner::plan::Task::may_return).
    pub(super) fn set_may_return(&mut self, id: &str, may_return: bool) {
        self.change(id, |own| own.record.may_return = may_return);
    }

    /// The task runs what this version of the service wants.
    pub(super) fn set_version(&mut self, id: &str, version: u64) {
        self.change(id, |own| own.record.version = version);
    }

    /// Makes the tasks of a spec that has lost against another write older than the spec that has won. The planners of all versions then
    /// replace them as any outdated task, and keep them if they run the same. Only the node of a task knows that its spec has lost: to
    /// other nodes, the spec may be on its way.
    pub(super) async fn outdate_lost_specs(&mut self) -> Result<()> {
        let tables = self.access.tables.snapshot();
        let earlier = |own: &OwnTask| {
            let winner =
                tables.services.find(&own.service.id).filter(|document| document.version < own.record.version)?;
            (own.record.state.is_live() && !Mutant::KeepsLostSpec.is_active()).then(|| winner.version.saturating_sub(1))
        };
        for id in self.idle(|own| earlier(own).is_some()) {
            if let Some(version) = self.get(&id).and_then(earlier) {
                self.set_version(&id, version);
                self.publish(&id).await?;
            }
        }
        Ok(())
    }

    /// Adds the volumes that have turned out to be shared to the folders of the running tasks, and notes whether these are fenced. A
    /// scale changes that without a new task.
    pub(super) async fn note_shared_data(&mut self) -> Result<()> {
        let tables = self.access.tables.snapshot();
        for id in self.idle(|own| own.record.state == State::Running) {
            let Some(OwnTask { service, record, .. }) = self.get(&id) else { continue };
            let document = tables.services.find(&service.id).filter(|document| !document.spec.mounts.is_empty());
            let Some(document) = document else { continue };
            let Some(present) = self.data(&tables, &id, document) else { continue };

            let mut data = record.data.clone();
            if document.version == record.version {
                data.add_folders(present.folders);
            }
            // The other nodes rely on the time that they have heard last.
            if tables.standing() == Standing::Current && !data.folders.is_empty() {
                data.fence_s = present.fence_s;
            }
            if data != record.data {
                self.change(&id, |own| own.record.data = data);
                self.publish(&id).await?;
            }
        }
        Ok(())
    }

    /// Puts the reasons of lasting delays into the records, where `service ps` finds them on each node. The next poll publishes them.
    pub(super) fn explain(&mut self, delays: &BTreeMap<String, Delay>) {
        // In the other states, the text says why the task is held, or has ended.
        let can_wait = |task: &OwnTask| matches!(task.record.state, State::Claimed | State::Running);
        for (id, task) in self.tasks.iter_mut().filter(|(_, task)| can_wait(task)) {
            let reason = delays.get(id).and_then(|delay| advice::of_delay(*delay));
            task.delayed_since = reason.map(|_| task.delayed_since.unwrap_or_else(Instant::now));
            let lasts = task.delayed_since.is_some_and(|since| since.elapsed() >= DELAY_GRACE);
            let subject = if task.record.state == State::Running { "its update " } else { "" };
            let text = reason.filter(|_| lasts).map(|reason| format!("{subject}{reason}"));
            task.is_unpublished |= task.record.error != text;
            task.record.error = text;
        }
    }

    /// Marks a task on which a step works from now on.
    pub(super) fn set_busy(&mut self, id: &str) {
        self.change(id, |own| own.is_busy = true);
    }

    /// See [`TaskRecord::is_held`].
    pub(super) fn set_held(&mut self, id: &str) {
        self.set_state(id, State::Starting, Some("stopped while its volume moves".to_owned()));
        self.change(id, |own| own.record.is_held = true);
    }

    /// See [`TaskRecord::is_stopping`].
    pub(super) fn set_stopping(&mut self, id: &str) {
        self.change(id, |own| own.record.is_stopping = true);
    }

    /// The step of a task is done. Returns whether the task has ended.
    pub(super) fn set_idle(&mut self, id: &str) -> bool {
        self.tasks.get_mut(id).is_some_and(|own| {
            (own.is_busy, own.changed) = (false, Instant::now());
            own.held = own.held.take().filter(|_| own.record.state.is_live());
            !own.record.state.is_live()
        })
    }

    // ---- endpoints ---------------------------------------------------------------------------------------------------

    /// Writes a task as an endpoint.
    pub(super) async fn publish(&mut self, id: &str) -> Result<()> {
        let Some(own) = self.tasks.get(id) else { return Ok(()) };
        let address = own.address.filter(|_| own.withdrawn_until.is_none());
        let is_enabled = address.is_some() && own.record.state == State::Running;
        let container = self.container(id);
        let done = container.publish(address, is_enabled, own.ports.clone(), None).await;
        self.change(id, |own| {
            own.is_unpublished = done.is_err();
            own.stays = container.stays;
        });
        done.map(drop)
    }

    /// Takes the running tasks out of the mesh and of the names, as their engine is about to stop them. They keep their slots.
    pub(super) async fn withdraw_serving(&mut self) {
        for id in self.idle(|own| own.record.state == State::Running && own.address.is_some()) {
            self.change(&id, |own| own.withdrawn_until = Some(Instant::now() + WITHDRAWAL));
            // The next poll tries again.
            let _ = self.publish(&id).await;
        }
    }

    /// Writes the endpoints that gossipd has not taken before, and removes those that it has kept: they would hold their slots for ever.
    pub(super) async fn publish_rest(&mut self) -> Result<()> {
        for id in self.idle(|own| own.withdrawn_until.is_some_and(|until| until <= Instant::now())) {
            self.change(&id, |own| {
                own.withdrawn_until = None;
                own.is_unpublished = true;
            });
        }
        // A folder can become a home while its task runs, as after an upgrade.
        let tables = self.access.tables.snapshot();
        for id in self.idle(|own| own.record.state == State::Running && own.record.slot == SLOT) {
            let stays = self.stays(&tables, &id);
            self.change(&id, |own| own.is_unpublished |= own.stays != stays);
        }
        drop(tables);
        for id in self.idle(|own| own.is_unpublished) {
            self.publish(&id).await?;
        }
        let Some(me) = self.me else { return Ok(()) };
        let is_left = |task: &&ListedTask| !task.record.is_unreadable && self.get(&task.name).is_none();
        let left: Vec<_> =
            self.access.tables.snapshot().tasks_on(me).filter(is_left).map(|task| task.name.clone()).collect();
        for id in left {
            self.remove(&id).await?;
        }
        Ok(())
    }

    /// Removes a task, or another endpoint of this node.
    pub(super) async fn remove(&mut self, id: &str) -> Result<()> {
        self.tasks.remove(id);
        let endpoint = self.access.tables.snapshot().endpoint_id(self.me, id);
        let request = EndpointsRequest { remove: endpoint.into_iter().collect(), ..EndpointsRequest::default() };
        self.access.daemon.write_endpoints(request, None).await?;
        Ok(())
    }

    /// What a step needs to know of a task.
    pub(super) fn container(&self, id: &str) -> TaskContainer {
        let own = self.tasks.get(id).cloned();
        let record = own.as_ref().map_or_else(|| TaskRecord::new(0, (0, 0), State::Shutdown), |own| own.record.clone());
        let may_run = own.as_ref().filter(|own| own.is_busy || own.record.state.is_live());
        let address = may_run.and_then(|own| own.held.as_ref()).map(|held| held.address);
        let (service, cancelled) = own.map(|own| (own.service, own.cancelled)).unwrap_or_default();
        let tables = self.access.tables.snapshot();
        let document = tables.services.find(&service.id);
        let is_alone = document.is_some_and(|document| !tables.allows_two_on_node(document));
        let login = tables.secrets.find(&login_name(&service.id));
        let login = login.and_then(|secret| Reference::parse(&secret.spec.data));
        TaskContainer {
            access: Arc::clone(&self.access),
            name: id.to_owned(),
            service,
            record,
            address,
            stays: self.stays(&tables, id),
            holds_slot: self.holds_slot(id),
            is_only_run: self.runs_once(id) && document.is_some_and(|document| document.spec.mode != Mode::Global),
            can_complete: self.can_complete(id),
            is_alone,
            login,
            // Services that gossipd 0.2.0 has stored may have other values.
            traffic_labels: document
                .map(|document| document.spec.traffic_labels())
                .filter(|labels| check_traffic_labels(labels).is_ok())
                .unwrap_or_default(),
            cancelled,
            volumes: Vec::new(),
        }
    }
}
