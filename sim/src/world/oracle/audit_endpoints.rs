//! Compares the endpoint tables of whole nodes: with their events, with what the owners wrote, and with each other.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::node::Node;
use gossipd::node::endpoints::store::Conflict;
use gossipd::record::{NodeId, Version};
use gossipd::session::DownNodes;
use gossipd::wire::endpoint_delta::Scope;

use super::observed_endpoints::TableId;
use crate::checks::Excuse;
use crate::scenario::write_workload::{self, ATTACHMENTS};
use crate::world::World;
use crate::world::endpoint_writes::down_since_ms;
use crate::world::host::HostId;

impl World {
    // ---- agreement -----------------------------------------------------------------------------------------------

    /// Whether each running node of `hosts` shows exactly the tables on the disks of the others.
    pub fn endpoints_agree(&mut self, hosts: &[HostId]) -> bool {
        if self.oracle.endpoints.is_empty() || !self.cluster.is_gossipd() {
            return true;
        }
        if let Some(agreed) = self.oracle.endpoints.known_agreement() {
            return agreed;
        }
        let agreed = !self.has_wrong_table(hosts);
        self.oracle.endpoints.set_agreement(agreed);
        agreed
    }

    fn has_wrong_table(&self, hosts: &[HostId]) -> bool {
        let running: Vec<_> = hosts.iter().copied().filter(|host| self.is_running(*host)).collect();
        let owners = running.iter().map(|host| self.owner(*host));
        let owners: Vec<_> = owners.filter(|owner| !self.oracle.endpoints.is_ambiguous(*owner)).collect();
        running.iter().any(|observer| owners.iter().any(|owner| self.wrong_table(*observer, *owner).is_some()))
    }

    /// A table of `owner` that `observer` shows wrongly.
    fn wrong_table(&self, observer: HostId, owner: u32) -> Option<TableId> {
        let (oracle, me) = (&self.oracle.endpoints, self.owner(observer));
        let networks = oracle.networks(owner).filter(|network| oracle.is_attached(me, *network));
        let mut tables = std::iter::once(ATTACHMENTS).chain(networks).map(|scope| (owner, scope));
        let shown = self.oracle.view(observer).endpoints();
        tables.find(|table| shown.content(*table) != oracle.content(*table))
    }

    /// Describes up to `count` tables that are shown wrongly.
    pub(crate) fn wrong_tables(&self, count: usize) -> Vec<String> {
        if !self.cluster.is_gossipd() {
            return Vec::new();
        }
        let oracle = &self.oracle.endpoints;
        let pairs = self.running().flat_map(|observer| self.running().map(move |owner| (observer, owner)));
        let wrong = pairs.filter_map(|(observer, host)| {
            let table = self.wrong_table(observer, self.owner(host))?;
            let shown = self.oracle.view(observer).endpoints();
            Some(format!(
                "{observer} shows {} records of {host} in network {} at {:?}, the owner has {} at {:?}",
                shown.content(table).1,
                table.1,
                shown.version(table),
                oracle.content(table).1,
                oracle.version(table)
            ))
        });
        wrong.take(count).collect()
    }

    /// The checks after recovery: `hosts` should agree.
    pub(crate) fn check_endpoints_agree(&mut self, hosts: &[HostId]) {
        if self.oracle.endpoints.is_empty() {
            return;
        }
        let agree = !self.has_wrong_table(hosts);
        let words = if agree { String::new() } else { self.wrong_tables(4).join("; ") };
        self.checks.tables_agree(agree, || words);
        let endpoints = &self.oracle.endpoints;
        // An isolated node gives up no member.
        let is_isolated = |host: &HostId| self.host(*host).driver().is_some_and(|driver| driver.view().is_isolated);
        let judging: Vec<_> = hosts.iter().copied().filter(|host| !is_isolated(host)).collect();
        let is_running = |owner: u32| self.oracle.members.running(owner as usize).is_some();
        // Only the owner can tell that its tables are gone.
        let shown = endpoints.lost_shown_by(&judging).filter(|lost| lost.stays_down || is_running(lost.owner));
        // A wiped disk is not lost while a copy of it runs.
        let has_copy =
            |owner: u32| endpoints.is_ambiguous(owner) && self.running().any(|host| self.owner(host) == owner);
        let shown = shown.filter(|lost| !self.excuse(Excuse::Cloned, lost.stays_down && has_copy(lost.owner))).count();
        self.checks.lost_tables(shown, endpoints.lost_us().len());
        for network in [write_workload::NETWORK, write_workload::CONTESTED] {
            self.check_address_conflicts(hosts, network);
        }
        self.check_digests(1, usize::MAX);
    }

    /// Nodes with equal tables report equal address conflicts.
    fn check_address_conflicts(&mut self, hosts: &[HostId], network: u8) {
        let conflicts = |node: &Node| {
            let down_nodes = DownNodes::at(node);
            let is_down = |id| down_nodes.since(id).is_some();
            node.endpoints().conflicts(write_workload::network_id(network), is_down)
        };
        let attached = hosts.iter().filter(|host| self.oracle.endpoints.is_attached(self.owner(**host), network));
        let all: Vec<_> = attached.filter_map(|host| Some((*host, conflicts(self.node(*host)?)))).collect();
        let Some((first, expected)) = all.first() else { return };
        for (host, found) in all.iter().skip(1) {
            let mut odd =
                expected.iter().chain(found).filter(|conflict| expected.contains(conflict) != found.contains(conflict));
            // Nothing makes two nodes agree about an owner that no longer answers.
            let is_disputed = |owner: NodeId| {
                let is_running = hosts.iter().any(|host| self.is_running(*host) && self.node_id(*host) == owner);
                !is_running && self.last_records(*first, owner, network) != self.last_records(*host, owner, network)
            };
            let has_disputed_owner = |odd: &Conflict| {
                let at_address = expected.iter().chain(found).filter(|conflict| conflict.addr == odd.addr);
                at_address.flat_map(|conflict| &conflict.endpoints).any(|(owner, _)| is_disputed(*owner))
            };
            let holds = expected == found
                || self.excuses([
                    (Excuse::Cloned, self.oracle.endpoints.has_ambiguous()),
                    (Excuse::ConflictsAfterDown, odd.clone().next().is_some() && odd.all(has_disputed_owner)),
                ]);
            self.checks.conflicts_agree([*first, *host], holds);
        }
    }

    /// The versions that `observer` has of an owner's attachments and of its table in a network, and whether it shows the owner as down.
    fn last_records(&self, observer: HostId, owner: NodeId, network: u8) -> Option<([Version; 2], bool)> {
        let node = self.node(observer)?;
        let versions =
            [ATTACHMENTS, network].map(|scope| node.endpoints().version(write_workload::scope(scope), owner));
        Some((versions, node.owner_down_since_ms(owner).is_some()))
    }

    // ---- one node ------------------------------------------------------------------------------------------------

    /// Checks all tables of one node.
    pub(in crate::world) fn check_tables_of(&mut self, host: HostId) {
        let Some(node) = self.node(host).filter(|_| !self.oracle.endpoints.is_empty()) else { return };
        let (held, view, me) = (self.held(node), self.oracle.view(host), self.owner(host));
        let (shown, oracle) = (view.endpoints(), &self.oracle.endpoints);
        let odd =
            held.iter().find(|(table, key, hash)| shown.get(*table, key).map(|record| record.hash) != Some(*hash));
        let odd = odd.map(|(table, ..)| *table);
        let equals_events = odd.is_none() && shown.iter().count() == held.len();
        let unmarked = shown.iter().find(|(table, _, record)| {
            let row = view.get(table.0 as usize);
            let may_keep_mark = || down_since_ms(row).is_none() && self.awaits_table(host, table.0, true);
            row.is_some() && record.down_since_ms != down_since_ms(row) && !may_keep_mark()
        });
        let unmarked = unmarked.map(|(table, ..)| table);
        let networks: BTreeSet<_> =
            oracle.tables().map(|(_, scope)| scope).filter(|scope| *scope != ATTACHMENTS).collect();
        let is_foreign =
            |network: &u8| !oracle.is_attached(me, *network) && node.endpoints().holds(write_workload::scope(*network));
        let foreign = networks.into_iter().find(is_foreign);
        let is_certain = !oracle.is_ambiguous(me);
        self.checks.tables_equal_events(host, equals_events, odd);
        self.checks.marked(host, unmarked.is_none(), &unmarked.unwrap_or_default());
        if is_certain {
            self.checks.attached(host, foreign.is_none(), foreign.unwrap_or_default());
        }
    }

    // ---- digests -------------------------------------------------------------------------------------------------

    /// Checks the digests of up to `pairs_max` pairs of nodes that are `apart` in order.
    pub(crate) fn check_digests(&mut self, apart: usize, pairs_max: usize) {
        if self.oracle.endpoints.is_empty() {
            return;
        }
        let running: Vec<_> = self.running().collect();
        let others = running.iter().cycle().skip(apart % running.len().max(1));
        let pairs: Vec<_> = running.iter().copied().zip(others.copied()).take(pairs_max).collect();
        for (one, other) in pairs.into_iter().filter(|(left, right)| left != right) {
            self.check_pair(one, other);
        }
    }

    /// Two nodes have equal digests of a scope exactly if they have equal tables.
    pub(in crate::world) fn check_pair(&mut self, one: HostId, other: HostId) {
        let (Some(here), Some(there)) = (self.node(one), self.node(other)) else { return };
        let networks = here.endpoints().networks().map(Scope::Network).filter(|scope| there.endpoints().holds(*scope));
        let mut found = Vec::new();
        for scope in std::iter::once(Scope::Attachments).chain(networks) {
            let same_digest = here.endpoints().digest(scope) == there.endpoints().digest(scope);
            let [mine, theirs] = [one, other].map(|host| self.tables_in(host, scope));
            let both: Vec<_> = mine
                .iter()
                .filter_map(|(owner, (table, is_up))| {
                    let (other, is_up_there) = theirs.get(owner)?;
                    (*is_up && *is_up_there).then_some((*table, *other))
                })
                .collect();
            // The tables of a cloned node count in digests, and not here.
            let is_complete =
                both.len() == mine.len() && both.len() == theirs.len() && !self.oracle.endpoints.has_ambiguous();
            let same_tables = both.iter().all(|(left, right)| left == right);
            found.push((scope, !same_digest || same_tables, same_digest || !same_tables || !is_complete));
        }
        for (scope, equal_digest_is_right, different_digest_is_right) in found {
            self.checks.digests([one, other], equal_digest_is_right, different_digest_is_right, scope);
        }
    }

    /// The tables of a scope that `host` shows, by owner: content and version, and whether the owner is listed as active.
    #[expect(clippy::type_complexity, reason = "content and version of a table, and the status of its owner")]
    fn tables_in(&self, host: HostId, scope: Scope) -> BTreeMap<u32, (((u64, u32), Version), bool)> {
        let number = write_workload::scope_number(scope);
        let (view, oracle) = (self.oracle.view(host), &self.oracle.endpoints);
        let Some(node) = self.node(host) else { return BTreeMap::new() };
        let known = oracle.tables().filter(|(owner, in_scope)| *in_scope == number && !oracle.is_ambiguous(*owner));
        known
            .filter_map(|(owner, _)| {
                let held = node.endpoints().version(scope, self.id_of(owner)?);
                let row = view.get(owner as usize);
                let is_active = owner == self.owner(host) || row.is_some_and(|row| row.status.is_up());
                let is_attached = || {
                    view.endpoints().get((owner, ATTACHMENTS), write_workload::network_id(number).as_bytes()).is_some()
                };
                let is_shown = number == ATTACHMENTS || is_attached();
                let content = view.endpoints().content((owner, number));
                (held != Version::NONE && is_shown).then_some((owner, ((content, held), is_active)))
            })
            .collect()
    }
}
