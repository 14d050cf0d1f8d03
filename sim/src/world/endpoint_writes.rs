//! Writes of endpoints by their owners, and the comparison of each change at another node with what was written.
//!
//! What was written is kept by `oracle::endpoints`; whole nodes are compared in `oracle::audit_endpoints`.

use gossipd::driver::{Refusal, StoreError};
use gossipd::node::endpoints::store::{EndpointStore, RecordChange};
use gossipd::node::{Node, Write};
use gossipd::record::network::{Attachment, Endpoint, EndpointState};
use gossipd::record::{NodeId, Status, Version};
use gossipd::wire::endpoint_delta::{Body, Change, Delta, Scope, VersionRef};
use gossipd_core::reserved::{CHECK_LABEL, Failure};

use super::World;
use super::deploys::mark_ids;
use super::host::{HostId, Input, StoredChange};
use super::node_under_test::{NodeUnderTest, Writer};
use super::oracle::endpoints::LostTables;
use super::oracle::observed_endpoints::{ObservedEndpoints, Record, RecordKey, TableId, hash_of};
use super::oracle::observed_members::Row;
use super::promises::Awaited;
use super::rare_states::Rare;
use super::services::id_of;
use crate::scenario::service_workload::ServiceKind;
use crate::scenario::write_workload::{self, ATTACHMENTS, scope_number};

/// No datagram or RPC is under way longer than this after it has left its host, in microseconds.
const FLIGHT_US: u64 = 12_000_000;
/// The same while only processes stand still: a node that wakes drops what has waited for 3 s.
const SWIFT_FLIGHT_US: u64 = 4_000_000;
/// A process that was slow may have old input in its buffer for this long, in microseconds.
const BACKLOG_US: u64 = 10_000_000;

impl World {
    /// The index of the node on `host` as an owner of tables.
    pub(super) fn owner(&self, host: HostId) -> u32 {
        u32::try_from(self.host(host).member()).unwrap_or(u32::MAX)
    }

    fn owner_of(&self, id: NodeId) -> Option<u32> {
        u32::try_from(self.oracle.members.find(id)?).ok()
    }

    pub(super) fn id_of(&self, owner: u32) -> Option<NodeId> {
        self.oracle.members.node_id(owner as usize)
    }

    // ---- writes --------------------------------------------------------------------------------------------------

    /// A local program on `host` writes endpoints. `load`: the id of the write load. A process that is stopped or busy
    /// handles the write later.
    pub fn write(&mut self, host: HostId, load: u64, write: Write) {
        if self.is_running(host) {
            self.arrive(host, Input::Write { writer: Writer::Load(load), write: with_checks(write) });
        } else {
            self.log(host, || "has no daemon to take a write".to_owned());
            self.counters.count_refusal(load);
            self.oracle.endpoints.count_refused();
        }
    }

    /// The same for a program that relies on the answer. `waits`: until all members have the write.
    pub(crate) fn write_as_program(&mut self, host: HostId, load: u64, waits: bool, write: Write) {
        let writer = Writer::Program { load, number: self.counters.next_write(), at_us: self.now_us(), waits };
        if self.is_running(host) {
            self.arrive(host, Input::Write { writer, write: with_checks(write) });
        }
    }

    pub(super) fn wait_for_table(&mut self, host: HostId, version: VersionRef, written_us: u64) {
        let nonce = self.with_node(host, |node, now| node.gossipd_mut()?.handle_await_endpoint_acks(now, version));
        self.note_wait(host, nonce.flatten(), Awaited::Table(version, written_us));
    }

    pub(super) fn handle_write(&mut self, host: HostId, writer: Writer, write: Write) {
        if let Writer::Program { number, .. } = writer {
            self.note_open_write(host, number, &write);
        }
        let health = (matches!(write, Write::SetHealth { .. }) && self.promises.are_judged()).then(|| write.clone());
        self.host_mut(host).own_writes.open += 1;
        let terms = self.terms_of(host, writer);
        let accepted = self.with_node(host, |node, now| Some(node.driver_mut()?.write(now, write, terms, writer)));
        if let Some((health, Some(Some(Ok(()))))) = health.zip(Some(&accepted)) {
            self.judge_health(host, &health);
        }
        match (accepted.flatten(), writer) {
            (Some(Ok(())), Writer::Load(load) | Writer::Program { load, .. }) => self.count_hit(load),
            (Some(Ok(())), Writer::Service(_) | Writer::Check | Writer::Deploy { .. }) => {}
            (Some(Err(refusal)), _) => {
                self.oracle.endpoints.count_refused();
                self.write_ended(host, writer, Err(refusal));
            }
            (None, _) => self.oracle.endpoints.count_refused(),
        }
    }

    /// The node on `host` tells a program the end of its write.
    pub(super) fn write_ended(&mut self, host: HostId, writer: Writer, outcome: Result<Option<VersionRef>, Refusal>) {
        self.follow_own_tables(host);
        self.host_mut(host).own_writes.open -= 1;
        if let Writer::Service(registration) = writer {
            self.registration_ended(host, registration, outcome.is_ok());
        }
        if let Writer::Deploy { .. } = writer {
            self.deploy_written(host, outcome.is_ok());
        }
        if let Err(refusal) = &outcome {
            self.log(host, || format!("refuses a write: {refusal}"));
            if let Writer::Load(load) | Writer::Program { load, .. } = writer {
                self.counters.count_refusal(load);
            }
        }
        self.reach_if(Rare::WriteFailed, matches!(outcome, Err(Refusal::Store(StoreError::Disk(_)))));
        if let Writer::Program { number, at_us, waits, .. } = writer {
            self.judge_written(host, number, outcome.is_ok());
            if let (Ok(Some(version)), true) = (&outcome, waits) {
                self.schedule_input(host, 0, Input::Wait(Awaited::Table(*version, at_us)));
            }
        }
        if let Ok(Some(version)) = outcome
            && !self.oracle.endpoints.is_off
        {
            self.follow_tables(host);
            self.note_new_content((self.owner(host), scope_number(version.scope)));
            // The only moment at which two nodes surely differ.
            let other = self.running().find(|other| *other != host);
            other.into_iter().for_each(|other| self.check_pair(host, other));
            self.log(host, || format!("writes {:?} {:?}", version.scope, version.version));
        }
    }

    /// `host` is attached to the first network before the start of time.
    pub fn attach_before_start(&mut self, host: HostId) {
        let (id, vtep, owner) = (self.node_id(host), self.addr(host).ip(), self.owner(host));
        if let Some(delta) = write_workload::attachment_before_start(id, vtep) {
            self.host_mut(host).preload_table(write_workload::BEFORE, &delta);
            self.oracle.endpoints.apply(owner, &delta);
        }
    }

    /// From now on, no check looks at endpoint tables. Their oracle keeps a copy of each record for each node.
    pub(crate) const fn ignore_tables(&mut self) {
        self.oracle.endpoints.is_off = true;
    }

    /// The node on `host`, if the oracle follows its tables.
    fn followed_node(&self, host: HostId) -> Option<&Node> {
        if self.oracle.endpoints.is_off { None } else { self.node(host) }
    }

    /// Tells the oracle what the node on `host` has put in force in its own tables.
    pub(super) fn follow_own_tables(&mut self, host: HostId) {
        let target = self.host(host);
        let Some(tables) = self.followed_node(host).map(Node::endpoints) else { return };
        let since = |scope| target.own_writes.followed.get(&scope).copied().unwrap_or_default();
        let deltas: Vec<_> =
            own_scopes(tables).filter_map(|scope| tables.delta_since(scope, target.node_id(), since(scope))).collect();
        for delta in deltas {
            self.host_mut(host).own_writes.followed.insert(delta.scope, delta.version());
            self.note_own_delta(host, &delta);
        }
    }

    fn note_own_delta(&mut self, host: HostId, delta: &Delta) {
        let owner = self.owner(host);
        let table = (owner, scope_number(delta.scope));
        if self.oracle.endpoints.is_ambiguous(owner) {
            return;
        }
        let stored = &self.host(host).own_writes.stored;
        let is_stored = delta.changes.iter().all(|change| stored.contains(&without_health(delta.scope, change)));
        self.checks.in_force_when_stored(host, is_stored || is_end_of_lease(delta), delta);
        let follows = self.oracle.endpoints.apply(owner, delta);
        let has_gone_back =
            self.host(host).is_restored() || self.oracle.members.has_gone_back(self.host(host).member());
        self.checks.delta_stored(host, follows || has_gone_back, delta);
        // An owner with an intact disk writes only on request, unless others seem to have a later version.
        let is_requested = self.host(host).own_writes.open > 0 || is_end_of_lease(delta);
        let is_expected = is_requested || self.host(host).may_repeat_tables();
        self.checks.not_repeated(host, is_expected, delta);
        self.oracle.endpoints.count_write();
        for change in delta.changes.iter().filter(|change| table.1 == ATTACHMENTS && change.body.is_none()) {
            let network = scope_number(Scope::Network(change.key.network()));
            self.oracle.endpoints.excuse(host, Some(network));
        }
        let waiting = self.running().filter(|other| self.should_receive(host, *other, table.1)).collect();
        let now_us = self.now_us();
        self.oracle.endpoints.expect(table, delta.version(), now_us, waiting);
    }

    /// Whether `other` should receive a write of `host` at once.
    fn should_receive(&self, host: HostId, other: HostId, scope: u8) -> bool {
        let target = self.host(other);
        other != host
            && target.member() != self.host(host).member()
            && !target.is_paused()
            && self.oracle.endpoints.is_attached(self.owner(other), scope)
            && self.net.is_open(host, other, true)
            && self.status(other, host).is_some_and(Status::is_up)
    }

    // ---- processes -----------------------------------------------------------------------------------------------

    /// The node on `host` stops.
    pub(super) fn stop_tables(&mut self, host: HostId) {
        let versions: Vec<_> = self.oracle.view(host).endpoints().versions().collect();
        let now_us = self.now_us();
        self.oracle.endpoints.stop(host, &versions, now_us);
    }

    /// The tables that a node starts with. Subscribers get them as a snapshot, not as events.
    pub(super) fn first_endpoints(&self, host: HostId, node: &NodeUnderTest) -> ObservedEndpoints {
        let mut endpoints = ObservedEndpoints::default();
        if let Some(node) = node.gossipd() {
            for (table, key, hash) in self.held(node) {
                endpoints.put(table, key, Some(Record { hash, down_since_ms: None }));
            }
            endpoints
                .end_snapshot(|table| node.endpoints().version(write_workload::scope(table.1), self.node_id(host)));
        }
        endpoints
    }

    /// All records that a node has, with their hashes.
    pub(super) fn held(&self, node: &Node) -> Vec<(TableId, RecordKey, u64)> {
        let tables = node.endpoints();
        let mut all = Vec::new();
        for (owner, network, attachment) in tables.attachments() {
            let body = Body::of_attachment(&attachment).ok();
            if let Some((owner, body)) = self.owner_of(owner).zip(body) {
                all.push(((owner, ATTACHMENTS), *network.as_bytes(), hash_of(Scope::Attachments, &body)));
            }
        }
        for network in tables.networks() {
            let scope = Scope::Network(network);
            for (name, body) in tables.endpoints(network) {
                if let Some(owner) = self.owner_of(name.owner) {
                    all.push(((owner, scope_number(scope)), *name.id.as_bytes(), hash_of(scope, body)));
                }
            }
        }
        all
    }

    /// The disk of `host` loses its tables: other nodes have to delete them. `stays_down`: the node id does not return.
    pub(super) fn lose_tables(&mut self, host: HostId, stays_down: bool) {
        let (owner, now_us) = (self.owner(host), self.now_us());
        let shows = |other: &HostId| {
            let mut records = self.oracle.view(*other).endpoints().of_owner(owner);
            *other != host && records.any(|(.., record)| !stays_down || record.down_since_ms.is_none())
        };
        let shown_by = self.running().filter(shows).collect();
        let generation = self.host(host).next_generation(now_us);
        self.oracle.endpoints.lose(LostTables { owner, generation, stays_down, at_us: now_us, shown_by });
        self.host_mut(host).lose_tables();
        self.forget_told_writes(host);
    }

    /// Notes which lost tables of `owner` the observer no longer shows.
    fn update_lost_tables(&mut self, observer: HostId, owner: u32) {
        let now_us = self.now_us();
        let shown = self.oracle.view(observer).endpoints();
        let records: Vec<_> = shown
            .of_owner(owner)
            .map(|(scope, _, record)| (shown.version((owner, scope)).generation, record.down_since_ms.is_none()))
            .collect();
        let shows = |lost: &LostTables| {
            records
                .iter()
                .any(|(generation, is_unmarked)| *generation < lost.generation && (!lost.stays_down || *is_unmarked))
        };
        self.oracle.endpoints.update_lost(observer, owner, shows, now_us);
    }

    // ---- events --------------------------------------------------------------------------------------------------

    /// A member went down or came back: the marks of all its records must change at once.
    pub(super) fn expect_marks(&mut self, observer: HostId, old: Option<&Row>, new: Option<&Row>) {
        let Some(new) = new.filter(|new| new.status != Status::Left) else { return };
        if down_since_ms(Some(new)) == down_since_ms(old) {
            return;
        }
        let Some(owner) = self.owner_of(new.identity.id) else { return };
        if new.status == Status::Down || !self.awaits_table(observer, owner, false) {
            self.oracle.view_mut(observer).endpoints_mut().expect_marks(owner);
        }
    }

    /// Another event follows: all marks must have changed.
    pub(super) fn end_pending_marks(&mut self, observer: HostId) {
        if let Some(table) = self.oracle.view_mut(observer).endpoints_mut().end_pending_marks() {
            self.checks.marked(observer, false, &table);
        }
    }

    /// `observer` reports a change of a record. `marks`: since when its owner is down, before and after.
    pub(super) fn note_endpoint(&mut self, observer: HostId, change: &RecordChange, marks: (Option<u64>, Option<u64>)) {
        if self.oracle.endpoints.is_off {
            return;
        }
        let id = change.owner();
        let Some(owner) = self.owner_of(id) else {
            return self.checks.record_written(observer, false, || format!("a record of the unknown node {id}"));
        };
        let (scope, key, old, new) = match change {
            RecordChange::Attachment { network, old, new, .. } => {
                let body = |attachment: &Attachment| Body::of_attachment(attachment).ok();
                let [old, new] = [old, new].map(|endpoint| endpoint.as_deref().and_then(body));
                (Scope::Attachments, *network.as_bytes(), old, new)
            }
            RecordChange::Endpoint { name, old, new } => {
                let body = |endpoint: &Endpoint| Body::of_endpoint(endpoint).ok();
                let [old, new] = [old, new].map(|endpoint| endpoint.as_deref().and_then(body));
                (Scope::Network(name.network), *name.id.as_bytes(), old, new)
            }
        };
        let table = (owner, scope_number(scope));
        let [old, new] = [old, new].map(|body| body.map(|body| hash_of(scope, &body)));
        let record = new.map(|hash| Record { hash, down_since_ms: marks.1 });
        self.note_unapplied(observer, table);
        self.follow_life(observer, owner, change, marks.1.is_some());
        let may_keep_mark = marks.1.is_some() && self.awaits_table(observer, owner, false);
        let view = self.oracle.view_mut(observer);
        let listed = view.get(owner as usize).map(|row| down_since_ms(Some(row)));
        let before = view.endpoints_mut().put(table, key, record);
        let was_pending = view.endpoints_mut().note_mark(table, key);
        let is_same = before.map(|before| (before.hash, before.down_since_ms)) == old.map(|hash| (hash, marks.0));
        self.oracle.endpoints.note_change();
        self.checks.record_before(observer, is_same, &table);
        if record.is_some() && self.owner(observer) != owner {
            let is_right = listed == Some(marks.1) || listed == Some(None) && may_keep_mark;
            self.checks.marked(observer, is_right && was_pending != Some(false), &table);
        } else if was_pending == Some(false) {
            self.checks.marked(observer, false, &table);
        }
        if self.oracle.endpoints.is_ambiguous(owner) {
            return;
        }
        if let Some(hash) = new {
            let was_written = self.oracle.endpoints.was_written(table, &key, hash);
            let name = self.checks.name(table);
            self.checks.record_written(observer, was_written, || format!("the record {key:?} of {name}"));
            if table.1 != ATTACHMENTS && !self.is_cloned(observer) {
                let is_attached = self.oracle.endpoints.is_attached(self.owner(observer), table.1);
                self.checks.attached(observer, is_attached, table.1);
            }
        }
    }

    // ---- after an input ------------------------------------------------------------------------------------------

    /// After an input: each table of the node on `host` must equal what its owner wrote at that version.
    pub(super) fn follow_tables(&mut self, host: HostId) {
        let Some(node) = self.followed_node(host) else { return };
        let (applied, has_pending) = (node.stats().deltas_applied, node.endpoints().pending() > 0);
        let shown = self.oracle.view_mut(host).endpoints_mut();
        let (changes, had_pending) = (shown.take_changes(applied), shown.replace_pending(has_pending));
        let Some((mut tables, appeared)) = changes else { return };
        self.end_pending_marks(host);
        tables.extend(self.oracle.endpoints.pending_for(host));
        // A lost table may be replaced by a table with the same records, which causes no event.
        for owner in self.oracle.endpoints.lost_owners_at(host) {
            tables.extend(self.oracle.view(host).endpoints().of_owner(owner).map(|(scope, ..)| (owner, scope)));
        }
        for table in &tables {
            self.check_table(host, *table);
        }
        for (table, key) in appeared {
            self.check_not_resurrected(host, table, &key, had_pending);
        }
    }

    pub(super) fn version_at(&self, host: HostId, table: TableId) -> Option<Version> {
        let (id, scope) = (self.id_of(table.0)?, write_workload::scope(table.1));
        self.node(host).map(|node| node.endpoints().version(scope, id))
    }

    fn check_table(&mut self, observer: HostId, table: TableId) {
        let (now_us, held) = (self.now_us(), self.version_at(observer, table).unwrap_or_default());
        let endpoints = self.oracle.view_mut(observer).endpoints_mut();
        let before = endpoints.set_version(table, held);
        let content = endpoints.content(table);
        let is_attached =
            endpoints.get((table.0, ATTACHMENTS), write_workload::network_id(table.1).as_bytes()).is_some();
        if self.oracle.endpoints.lost_shown() > 0 {
            self.update_lost_tables(observer, table.0);
        }
        if self.oracle.endpoints.is_ambiguous(table.0) {
            return;
        }
        self.checks.version(observer, held >= before || held == Version::NONE, table, (before, held));
        let written = self.oracle.endpoints.observe(table, observer, (before, held), now_us);
        // Endpoints of an owner that is not attached are hidden.
        let is_hidden = table.1 != ATTACHMENTS && !is_attached && content == (0, 0);
        self.checks.content(observer, written == Some(content) || is_hidden, table, held);
    }

    /// A record has appeared at `observer`. If it was deleted, another node must still have had it recently.
    /// With `had_pending`, the record may have waited at `observer` for an earlier version, so a node with such a version is enough.
    fn check_not_resurrected(&mut self, observer: HostId, table: TableId, key: &RecordKey, had_pending: bool) {
        // A slow process reads old input, and cannot know of the deletion.
        let slow_us = self.host(observer).slow_us();
        let has_backlog = slow_us > 0 && self.now_us() < slow_us + BACKLOG_US;
        if self.oracle.endpoints.is_ambiguous(table.0) || has_backlog {
            return;
        }
        let held = self.version_at(observer, table).unwrap_or_default();
        let Some(lifetime) = self.oracle.endpoints.deleted(table, key, held) else {
            return self.checks.resurrected(observer, None, table, held);
        };
        let lifetime = if had_pending { Version::NONE..lifetime.end } else { lifetime };
        let has_it = |host| self.version_at(host, table).is_some_and(|version| lifetime.contains(&version));
        let is_held = self.running().any(|other| other != observer && has_it(other));
        let since_us =
            self.now_us().saturating_sub(if self.is_all_swift(FLIGHT_US) { SWIFT_FLIGHT_US } else { FLIGHT_US });
        let queued_us = self.hosts().map(|host| self.host(host).queued_us(since_us)).max().unwrap_or_default();
        let was_held =
            self.oracle.endpoints.was_held_since(table, lifetime.clone(), since_us.saturating_sub(queued_us));
        let knew_deletion = self.oracle.view(observer).endpoints().version(table) >= lifetime.end;
        let is_resurrected = knew_deletion || !is_held && !was_held;
        self.checks.resurrected(observer, is_resurrected.then_some(lifetime.end), table, held);
    }
}

fn is_end_of_lease(delta: &Delta) -> bool {
    let mut leased = mark_ids().chain([id_of(ServiceKind::Leased)]);
    leased.any(|id| delta.changes == [Change { key: id.into(), body: None }])
}

/// A change of a record, without what the result of a check does to it.
pub(super) fn without_health(scope: Scope, Change { key, body }: &Change) -> StoredChange {
    let endpoint = body.as_ref().filter(|_| scope != Scope::Attachments).and_then(|body| body.endpoint().ok());
    let plain = endpoint.filter(|endpoint| endpoint.state != EndpointState::Disabled).and_then(|mut endpoint| {
        Failure::set(&mut endpoint.labels, None);
        Body::of_endpoint(&Endpoint { state: EndpointState::Enabled, ..endpoint }).ok()
    });
    (scope, *key, plain.as_ref().or(body.as_ref()).map(|body| hash_of(scope, body)))
}

/// The scopes of the own tables.
pub(super) fn own_scopes(tables: &EndpointStore) -> impl Iterator<Item = Scope> {
    std::iter::once(Scope::Attachments).chain(tables.networks().map(Scope::Network))
}

/// Gives the endpoints of services the label of a health check, so that a boot withdraws them. Write loads stand for its results.
fn with_checks(mut write: Write) -> Write {
    let present: Vec<_> = match &mut write {
        Write::Set { endpoints, .. } => endpoints.iter_mut().filter_map(|(_, endpoint)| endpoint.as_mut()).collect(),
        Write::Replace { endpoints, .. } => endpoints.values_mut().collect(),
        _ => Vec::new(),
    };
    for endpoint in present.into_iter().filter(|endpoint| endpoint.service.is_some()) {
        endpoint.labels.insert(CHECK_LABEL.to_owned(), String::new());
    }
    write
}

/// Since when a member is down.
pub(super) fn down_since_ms(row: Option<&Row>) -> Option<u64> {
    row.filter(|row| row.status == Status::Down).map(|row| row.since_ms)
}
