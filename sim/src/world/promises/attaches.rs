//! A node that says that it has the tables of a network has them, and in a settled cluster it comes to say so.

use std::collections::BTreeMap;

use gossipd::node::endpoints::store::RecordChange;
use gossipd::node::{Degraded, Event};
use gossipd::record::Status;
use gossipd::record::network::NetworkId;
use gossipd::wire::endpoint_delta::Scope;

use super::LOOK_US;
use super::calm::{Harm, Look};
use super::deadlines::RPC_US;
use crate::checks::{Excuse, Rule};
use crate::scenario::plan::{Disk, What};
use crate::scenario::write_workload::{ATTACHMENTS, network_id, scope_number};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::oracle::observed_endpoints::TableId;

/// The attaches whose tables have not come.
#[derive(Debug, Default)]
pub(super) struct Attaches {
    /// When the node has attached.
    begun_us: BTreeMap<(HostId, NetworkId), u64>,
    /// Since when it has waited in a settled cluster.
    waiting_us: BTreeMap<(HostId, NetworkId), u64>,
}

impl World {
    /// The node on `host` reports a change of a record.
    pub(super) fn judge_attachment(&mut self, host: HostId, event: &Event) {
        let Event::Endpoints { change: RecordChange::Attachment { network, old, new, .. }, has_tables, .. } = event
        else {
            return;
        };
        let (key, now_us) = ((host, *network), self.now_us());
        if old.is_none() && has_tables.1.is_some() {
            self.promises.attaches.begun_us.insert(key, now_us);
            self.promises.attaches.waiting_us.remove(&key);
        }
        if new.is_none() || has_tables.1 != Some(true) {
            return;
        }

        // For an attachment from the disk, `views` judges the same as `joined`.
        let begun_us = self.promises.attaches.begun_us.remove(&key);
        let Some(begun_us) = begun_us.filter(|begun_us| *begun_us > self.host(host).started_us()) else { return };
        let number = scope_number(Scope::Network(*network));
        let lacking = self.running().find_map(|owner| self.missed_table(host, owner, number, begun_us));
        self.promise(Rule::Told, lacking.is_none(), |world| {
            format!(
                "{host} says that its tables are complete without {}",
                world.checks.name(lacking.unwrap_or_default())
            )
        });
    }

    /// Whether the present process of `host` has attached to a network, and has not called its tables complete yet.
    pub(super) fn awaits_network(&self, host: HostId, network: u8) -> bool {
        let begun_us = self.promises.attaches.begun_us.get(&(host, network_id(network)));
        begun_us.is_some_and(|begun_us| *begun_us >= self.host(host).started_us())
    }

    /// Whether all nodes had time to get all tables before `begun_us`. Processes may have ended, with their disks intact.
    fn is_calm_since(&self, begun_us: u64) -> bool {
        let calm_us = begun_us.saturating_sub(self.deadlines().settle_us);
        let is_harmless = |what: &What| {
            matches!(
                what,
                What::Kill { disk: Disk::Intact, new_address: false, .. }
                    | What::Crash { disk: Disk::Intact, new_address: false }
            )
        };
        let mut faults = self.promises.calm.disturbances.iter().filter(|fault| fault.lasts_after(calm_us));
        faults.all(|fault| matches!(fault.harm, Harm::Nothing | Harm::Disk) || is_harmless(&fault.fault.what))
    }

    /// The table of `owner` in a network, if that node has had it as it is since well before `begun_us`, and `observer` does not show it.
    fn missed_table(&self, observer: HostId, owner: HostId, network: u8, begun_us: u64) -> Option<TableId> {
        let (oracle, index) = (&self.oracle.endpoints, self.owner(owner));
        let (table, written_us) = ((index, network), begun_us.saturating_sub(self.deadlines().spread_us + LOOK_US));
        let spread_us = self.spread_since((index, ATTACHMENTS), written_us)?.max(self.spread_since(table, written_us)?);
        let is_missed = owner != observer
            && self.status(observer, owner).is_some_and(Status::is_up)
            && self.host(owner).started_us() <= written_us
            && oracle.is_attached(index, network)
            && self.oracle.view(observer).endpoints().content(table) != oracle.content(table);
        if !is_missed {
            return None;
        }

        // New nodes can be joined among themselves. The tables of a member that they find later need their time.
        let joined_us = self.promises.joined_us.get(&(observer, self.host(observer).process()));
        let listed_us = self.promises.listed_us.get(&(observer, self.host(owner).member()));
        let is_found_late =
            joined_us.zip(listed_us).is_some_and(|(joined_us, listed_us)| *listed_us > written_us.max(*joined_us));
        let is_excused = self.excuses([
            (Excuse::Cloned, oracle.has_ambiguous()),
            (Excuse::TablesBesideFault, !self.is_calm_since(begun_us)),
            (Excuse::Removed, self.quiet_since(observer).and(self.quiet_since(owner)).is_none()),
            (Excuse::TableNotSpread, spread_us > written_us),
            (Excuse::MemberFoundLate, is_found_late),
        ]);
        (!is_excused).then_some(table)
    }

    /// In a settled cluster, no node waits for tables longer than the longest pause between two of its questions.
    pub(super) fn judge_awaited_tables(&mut self, look: &Look) {
        let now_us = self.now_us();
        let mut waiting_us = BTreeMap::new();
        for (host, node) in self.running().filter(|_| look.is_settled).filter_map(|host| Some((host, self.node(host)?)))
        {
            // Without complete lists, a node has no tables either, and an isolated node keeps members that are gone. `claims` judges both.
            let is_trusted = node.is_complete() && !node.health().reasons.contains(&Degraded::Isolated);
            for key in node
                .endpoints()
                .networks()
                .filter(|network| is_trusted && node.are_tables_coming(*network))
                .map(|id| (host, id))
            {
                waiting_us.insert(key, self.promises.attaches.waiting_us.get(&key).copied().unwrap_or(now_us));
            }
        }

        for (key @ (host, network), since_us) in waiting_us.clone() {
            let is_new =
                self.promises.attaches.begun_us.get(&key).is_some_and(|begun_us| begun_us + LOOK_US >= since_us);
            let limit_us = 2 * look.deadlines.spread_us + if is_new { 0 } else { RPC_US };
            self.promise(Rule::Late, now_us <= since_us + limit_us, |_| {
                format!("{host} still waits for the tables of network {}", scope_number(Scope::Network(network)))
            });
        }
        self.promises.attaches.waiting_us = waiting_us;
    }
}
