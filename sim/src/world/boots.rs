//! Starts and boots of owners: what they withdraw, and whether other nodes show a dead endpoint as usable (`checks::revivals`).

use gossipd::node::Node;
use gossipd::node::endpoints::store::RecordChange;
use gossipd::record::network::{Endpoint, EndpointState};
use gossipd::record::{Status, Version};
use gossipd::wire::endpoint_delta::{Body, Change, Scope};
use gossipd_core::reserved::WATCH_LABEL;

use super::World;
use super::deploys::DEPLOYED;
use super::endpoint_writes::{own_scopes, without_health};
use super::host::HostId;
use super::node_under_test::NodeUnderTest;
use super::oracle::lives::{Owner, Revival, Sighting};
use super::oracle::observed_endpoints::{RecordKey, TableId, hash_of};
use crate::scenario::write_workload::{ATTACHMENTS, scope_number};

/// Except for that of the deploys, each endpoint of a service has a check or a lease, or a watched port. The first writes of the
/// daemon withdraw the last kind.
fn is_watched(endpoint: &Endpoint) -> bool {
    endpoint.service.as_ref().is_some_and(|service| service.name != DEPLOYED)
        && !endpoint.labels.contains_key(WATCH_LABEL)
}

/// The state that a stored endpoint must have after a start, if that is another state.
fn withdrawn(has_booted: bool, endpoint: &Endpoint) -> Option<EndpointState> {
    (has_booted && is_watched(endpoint) && endpoint.state == EndpointState::Enabled).then_some(EndpointState::Unhealthy)
}

impl World {
    /// The node on `host` starts: its own tables are those on its disk, without what a boot withdraws. The deltas of the start are in
    /// force before they are stored.
    pub(super) fn note_start_of_tables(&mut self, host: HostId, node: &NodeUnderTest) {
        self.oracle.endpoints.note_change();
        let Some(node) = node.gossipd() else { return };
        let (owner, has_booted) = (self.owner(host), self.host(host).has_booted());
        for table in self.host(host).tables().tables() {
            let expected = table.records.iter().map(|(key, body)| {
                let claimed = body.claimed().ok().filter(|_| table.scope != Scope::Attachments);
                let changed = claimed.and_then(|mut claimed| {
                    claimed.endpoint.state = withdrawn(has_booted, &claimed.endpoint)?;
                    claimed.body().ok()
                });
                (*key, changed.unwrap_or_else(|| body.clone()))
            });
            let (history, records) = node.endpoints().own(table.scope);
            let renewal = node.unstored_deltas().find(|delta| delta.scope == table.scope);
            let continues =
                renewal.map_or(history == table.history, |delta| Some(&delta.since) == table.history.last());
            let is_same = continues && records.map(|(key, body)| (key, body.clone())).eq(expected);
            self.checks.own_tables(host, is_same, table.scope);

            let on_disk = table.records.into_iter().map(|(key, body)| Change { key, body: Some(body) });
            self.host_mut(host).own_writes.stored.extend(on_disk.map(|change| without_health(table.scope, &change)));
        }

        let versions =
            own_scopes(node.endpoints()).map(|scope| (scope, node.endpoints().version(scope, node.identity().id)));
        self.host_mut(host).own_writes.followed = versions.collect();
        if own_scopes(node.endpoints()).any(|scope| self.has_overtaken_table(owner, node, scope)) {
            self.oracle.endpoints.set_ambiguous(owner);
        }
        let is_repeated = self.oracle.endpoints.last_start(owner) == Some(node.identity().generation);
        self.oracle.endpoints.note_start(owner, node.identity().generation, has_booted);
        if !self.oracle.endpoints.is_ambiguous(owner) {
            // The disk may have missed what the last process has put in force, or have more than that. So the whole table counts.
            let (tables, id) = (node.endpoints(), node.identity().id);
            let is_new = |scope: &Scope| {
                node.unstored_deltas().any(|delta| delta.scope == *scope)
                    || tables.version(*scope, id) > self.oracle.endpoints.version((owner, scope_number(*scope)))
                    // A backup may bring back a table that was lost.
                    || self.oracle.endpoints.content((owner, scope_number(*scope))).1 == 0
            };
            let new: Vec<_> = own_scopes(tables).filter(is_new).collect();
            for whole in new.into_iter().filter_map(|scope| tables.delta_since(scope, id, Version::NONE)) {
                let table = (owner, scope_number(whole.scope));
                let before = self.oracle.endpoints.content_at(table, whole.version());
                self.oracle.endpoints.start_with(owner, &whole);
                // A start that repeats a generation may repeat a version, too (`docs/limits.md`).
                if is_repeated && before.is_some_and(|before| before != self.oracle.endpoints.content(table)) {
                    self.oracle.endpoints.set_ambiguous(owner);
                }
            }
        }
    }

    /// Whether a node starts with a write that was stored and never in force, as the result of a check has overtaken it. A table without
    /// endpoints keeps that version until a member shows the later one, so either version may remain.
    fn has_overtaken_table(&self, owner: u32, node: &Node, scope: Scope) -> bool {
        let (table, version) = ((owner, scope_number(scope)), node.endpoints().version(scope, node.identity().id));
        let oracle = &self.oracle.endpoints;
        version != Version::NONE && version < oracle.version(table) && oracle.content_at(table, version).is_none()
    }

    /// Whether `observer` had a table of `owner` from before its last start, before the present input. Then it may keep the owner's
    /// records marked. Between inputs, only tables with endpoints count.
    pub(super) fn awaits_table(&self, observer: HostId, owner: u32, is_between_inputs: bool) -> bool {
        let Some(started) = self.oracle.endpoints.last_start(owner) else { return false };
        let shown = self.oracle.view(observer).endpoints();
        let counts = |table: TableId| table.1 != ATTACHMENTS && (!is_between_inputs || shown.content(table).1 > 0);
        shown.versions_of(owner).any(|(table, version)| counts(table) && version.generation < started)
    }

    fn owner_at(&self, observer: HostId, owner: u32) -> Option<Owner> {
        let row = self.oracle.view(observer).get(owner as usize).filter(|row| row.status != Status::Left)?;
        let booted = row.meta.as_ref().and_then(|meta| self.oracle.endpoints.last_boot(owner, meta.started_generation));
        Some(Owner { status: row.status, booted })
    }

    /// `observer` has reported a change of the member with this index.
    pub(super) fn follow_lives_of(&mut self, observer: HostId, member: usize) {
        let Ok(index) = u32::try_from(member) else { return };
        let owner = self.owner_at(observer, index);
        for revival in self.oracle.view_mut(observer).endpoints_mut().lives_mut().member(index, owner) {
            self.check_revival(observer, &revival);
        }
    }

    /// `observer` has reported a change of a record of the member with this index.
    pub(super) fn follow_life(&mut self, observer: HostId, index: u32, change: &RecordChange, is_marked: bool) {
        let RecordChange::Endpoint { name, old, new } = change else { return };
        let scope = Scope::Network(name.network);
        let (table, key): (TableId, RecordKey) = ((index, scope_number(scope)), *name.id.as_bytes());
        let after = self.oracle.view(observer).endpoints().version(table);
        let held = self.node(observer).map_or(Version::NONE, |node| node.endpoints().version(scope, name.owner));
        if new.is_none() && held <= after {
            return self.oracle.view_mut(observer).endpoints_mut().lives_mut().forget(table, key);
        }

        let enabled = new.as_deref().filter(|new| new.state == EndpointState::Enabled);
        let seen = Sighting {
            enabled: enabled.and_then(|new| Body::of_endpoint(new).ok()).map(|body| hash_of(scope, &body)),
            is_marked,
            is_watched: new.as_deref().or(old.as_deref()).is_some_and(is_watched),
            after,
        };
        let owner = self.owner_at(observer, index);
        if let Some(revival) =
            self.oracle.view_mut(observer).endpoints_mut().lives_mut().endpoint(table, key, seen, owner)
        {
            self.check_revival(observer, &revival);
        }
    }

    fn check_revival(&mut self, observer: HostId, revival: &Revival) {
        // A start that repeats a generation looks like no start (`docs/limits.md`).
        let owner = revival.table.0;
        if !self.oracle.endpoints.is_ambiguous(owner) && !self.oracle.members.has_repeated(owner as usize) {
            let written = self.oracle.endpoints.last_written(revival.table, &revival.key, revival.hash);
            self.checks.revived(observer, revival, written);
        }
    }
}
