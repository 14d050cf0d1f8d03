//! `--wait`: when it returns, each member that it has waited for has the change, and a spec entry is on the member's disk.
//! In a settled cluster, it returns soon.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gossipd::node::{APPLIED_REPORT_TTL, Command, ServiceTag, micros};
use gossipd::record::spec::SpecEntry;
use gossipd::record::{NodeId, Status, Version};
use gossipd::wire::endpoint_delta::{Scope, VersionRef};

use super::calm::{Harm, Look};
use crate::checks::{Excuse, Rule, maybe_entry};
use crate::report::units::span;
use crate::scenario::write_workload::network_id;
use crate::scenario::write_workload::{ATTACHMENTS, scope_number};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::node_under_test::NodeUnderTest;
use crate::world::oracle::observed_endpoints::TableId;
use crate::world::rare_states::Rare;

/// With more open waits, only their ends are judged: each look at a wait takes time.
const JUDGED_EACH_MAX: usize = 16;

/// The change that a caller waits for.
#[derive(Debug, Clone)]
pub(crate) enum Awaited {
    Specs(Vec<Arc<SpecEntry>>),
    /// With the time at which the node took the write.
    Table(VersionRef, u64),
}

impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Specs(entries) => f.write_str(&maybe_entry(entries.first().map(|entry| &**entry))),
            Self::Table(VersionRef { scope, version, .. }, _) => {
                write!(f, "{version:?} in network {}", scope_number(*scope))
            }
        }
    }
}

/// A member, as it was when a wait began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Asked {
    host: HostId,
    id: NodeId,
    /// The process, if one ran, and the version of its attachments.
    process: Option<u64>,
    attachments: Version,
}

#[derive(Debug)]
struct Wait {
    /// The node that waits, and then the members.
    by: Asked,
    members: Vec<Asked>,
    nonce: u32,
    at_us: u64,
    /// When a member has last had a reason not to acknowledge.
    hindered_us: u64,
    awaited: Awaited,
}

/// The last report of a network agent.
#[derive(Debug, Clone, Copy)]
struct Report {
    process: u64,
    at_us: u64,
    revision: Option<u64>,
}

/// The open waits of all hosts.
#[derive(Debug, Default)]
pub(super) struct Waits {
    open: Vec<Wait>,
    reports: BTreeMap<HostId, Report>,
    /// The tables that have changed since the last report on each host, with the versions before and after the first of these changes.
    unapplied: BTreeMap<(HostId, TableId), (Version, Version)>,
}

impl World {
    fn asked(&self, host: HostId) -> Asked {
        let attachments = self.oracle.endpoints.version((self.owner(host), ATTACHMENTS));
        Asked {
            host,
            id: self.node_id(host),
            process: self.is_running(host).then(|| self.host(host).process()),
            attachments,
        }
    }

    /// The members that the node on `host` has to wait for.
    fn concerned(&self, host: HostId, awaited: &Awaited) -> Vec<Asked> {
        let view = self.oracle.view(host);
        let is_attached = |member: usize| match awaited {
            Awaited::Table(VersionRef { scope: Scope::Network(network), .. }, _) => u32::try_from(member)
                .is_ok_and(|owner| view.endpoints().get((owner, ATTACHMENTS), network.as_bytes()).is_some()),
            _ => true,
        };
        let up = view.iter().filter(|(member, row)| row.status.is_up() && is_attached(*member));
        up.filter_map(|(_, row)| self.host_of(row.identity))
            .filter(|member| !self.is_cloned(*member))
            .map(|member| self.asked(member))
            .collect()
    }

    /// The node on `host` begins to wait; none: it has too many open waits.
    pub(in crate::world) fn note_wait(&mut self, host: HostId, nonce: Option<u32>, awaited: Awaited) {
        self.reach_if(Rare::TooManyWaits, nonce.is_none());
        if let Some(nonce) = nonce.filter(|_| self.promises.are_judged) {
            let (by, members) = (self.asked(host), self.concerned(host, &awaited));
            self.promises.waits.open.push(Wait { by, members, nonce, at_us: self.now_us(), hindered_us: 0, awaited });
        }
    }

    /// The network agent of `host` has applied all changes up to a revision; none: it has ended.
    pub(in crate::world) fn report_applied(&mut self, host: HostId, revision: Option<u64>) {
        self.promises
            .waits
            .reports
            .insert(host, Report { process: self.host(host).process(), at_us: self.now_us(), revision });
        self.promises.waits.unapplied.retain(|(other, _), _| *other != host);
        // A proxy of a service that never changes hangs beside the agent. It must hold up no wait.
        let proxy = revision.map(|_| (ServiceTag::of("unchanged"), 0));
        self.command(host, Command::AppliedOfServices(proxy.into_iter().collect()));
        self.command(host, Command::Applied(revision));
    }

    /// The node on `host` tells its programs of a change in a table.
    pub(in crate::world) fn note_unapplied(&mut self, host: HostId, table: TableId) {
        if self.report_of(host).is_some_and(|report| report.revision.is_some()) {
            let before = self.oracle.view(host).endpoints().version(table);
            let after = self.version_at(host, table).unwrap_or_default();
            self.promises.waits.unapplied.entry((host, table)).or_insert((before, after));
        }
    }

    /// The report of a network agent that runs on `host`.
    fn report_of(&self, host: HostId) -> Option<Report> {
        let is_valid = |report: &Report| {
            report.process == self.host(host).process() && self.now_us() < report.at_us + micros(APPLIED_REPORT_TTL)
        };
        self.promises.waits.reports.get(&host).copied().filter(is_valid)
    }

    pub(super) fn has_open_calls(&self) -> bool {
        !self.promises.waits.open.is_empty() || !self.promises.doctors.is_empty()
    }

    /// The node on `host` has handled an input. A wait that times out names the members that have acknowledged, so each of them counts.
    pub(in crate::world) fn judge_acknowledgements(&mut self, host: HostId) {
        let Some(node) =
            self.node(host).filter(|_| self.promises.waits.open.len() <= JUDGED_EACH_MAX && !self.is_cloned(host))
        else {
            return;
        };
        let own = self
            .promises
            .waits
            .open
            .iter()
            .filter(|wait| (wait.by.host, wait.by.process) == (host, Some(self.host(host).process())));
        let wrong = own.filter(|wait| matches!(wait.awaited, Awaited::Specs(_))).find_map(|wait| {
            let acked = node.acked_by(wait.nonce)?;
            let is_wrong = |member: &&Asked| {
                acked.contains(&member.id)
                    && self.node_id(member.host) == member.id
                    && !self.is_cloned(member.host)
                    && !self.has_awaited(wait, **member)
            };
            Some((wait.members.iter().find(is_wrong)?.host, wait.awaited.clone()))
        });
        if let Some((member, awaited)) = wrong {
            self.promise(Rule::Told, false, |_| {
                format!("{member} has acknowledged {awaited} to {host}, which its disk lacks")
            });
        }
    }

    /// A wait on `host` returns.
    pub(super) fn judge_wait(&mut self, host: HostId, nonce: u32) {
        let process = Some(self.host(host).process());
        let is_meant = |wait: &mut Wait| (wait.by.host, wait.by.process, wait.nonce) == (host, process, nonce);
        let Some(wait) = self.promises.waits.open.extract_if(.., is_meant).next() else { return };
        // The wait names them as unconfirmed.
        let node = self.node(host).filter(|_| matches!(wait.awaited, Awaited::Specs(_)));
        let skipped = node.map(|node| node.skipped_acks(nonce)).unwrap_or_default();
        self.stop_waiting(&wait);
        self.reach(if matches!(wait.awaited, Awaited::Specs(_)) { Rare::SpecWait } else { Rare::EndpointWait });

        let mut still = self.concerned(host, &wait.awaited);
        still.retain(|member| !skipped.contains(&member.id));
        let stayed = wait.members.iter().filter(|then| still.iter().any(|now| now.id == then.id));
        let without =
            stayed.chain([&wait.by]).find(|member| !self.has_awaited(&wait, **member)).map(|member| member.host);
        self.promise(Rule::Told, without.is_none() || self.excuse(Excuse::Cloned, self.is_cloned(host)), |_| {
            format!(
                "the wait of {host} since {} returns, although {} lacks {}",
                span(wait.at_us),
                without.unwrap_or(host),
                wait.awaited
            )
        });
    }

    fn has_awaited(&self, wait: &Wait, member: Asked) -> bool {
        let host = member.host;
        match &wait.awaited {
            Awaited::Specs(entries) => {
                let has = |entry: &Arc<SpecEntry>| {
                    self.has_on_disk(host, entry)
                        || self.excuse(Excuse::HiddenByVoidEntry, self.oracle.specs.had_invalid_later(host, entry))
                };
                entries.iter().all(has) || self.excuse(Excuse::Removed, self.oracle.specs.is_removed(member.id))
            }
            // Tables of other nodes are in memory only, and a node that detaches or forgets the owner drops them.
            Awaited::Table(version, written_us) => {
                let (Some(node), true) =
                    (self.node(host), self.asked(host) == member && self.asked(wait.by.host) == wait.by)
                else {
                    return member.process.is_some()
                        || self.asked(host) != member
                        || self.turnover_us(host) >= wait.at_us;
                };
                let holds = self.oracle.endpoints.is_attached(self.owner(host), scope_number(version.scope))
                    && (host == wait.by.host
                        || self.row(host, wait.by.host).is_some_and(|row| row.status != Status::Left));
                // A node may fetch several versions at once. If their changes cancel out, there is nothing to apply.
                let table = (self.owner(wait.by.host), scope_number(version.scope));
                let first = self.promises.waits.unapplied.get(&(host, table));
                let is_unapplied = first
                    .is_some_and(|(before, after)| *before < version.version && *after <= version.version)
                    && self.report_of(host).is_some_and(|report| report.at_us < *written_us);
                // Programs see a table only while its owner shows as attached.
                let is_shown = table.1 == ATTACHMENTS
                    || self
                        .oracle
                        .view(host)
                        .endpoints()
                        .get((table.0, ATTACHMENTS), network_id(table.1).as_bytes())
                        .is_some();
                let is_held = is_shown && node.endpoints().version(version.scope, version.owner) >= version.version;
                !holds || !self.owner_has(wait.by.host, *version) || is_held && !is_unapplied
            }
        }
    }

    /// Whether the owner still has this version. It drops its table when it detaches.
    fn owner_has(&self, owner: HostId, version: VersionRef) -> bool {
        self.node(owner).is_some_and(|node| node.endpoints().version(version.scope, version.owner) >= version.version)
    }

    fn stop_waiting(&mut self, wait: &Wait) {
        let is_same_process = self.asked(wait.by.host).process == wait.by.process;
        let node = self.host_mut(wait.by.host).node_mut().and_then(NodeUnderTest::gossipd_mut);
        node.filter(|_| is_same_process).into_iter().for_each(|node| node.stop_awaiting_acks(wait.nonce));
    }

    /// Callers give up when their wait is overdue.
    pub(super) fn judge_open_waits(&mut self, look: &Look) {
        let now_us = self.now_us();
        for mut wait in std::mem::take(&mut self.promises.waits.open) {
            let due_us = self.wait_due_us(look, &wait);
            wait.hindered_us = if due_us.is_none() { now_us } else { wait.hindered_us };
            let is_overdue = due_us.is_some_and(|due_us| now_us >= due_us);
            self.promise(Rule::Late, !is_overdue, |world| {
                let missing =
                    world.node(wait.by.host).and_then(|node| node.awaited_acks(wait.nonce)).unwrap_or_default();
                let hosts: Vec<_> = world
                    .hosts()
                    .filter(|host| missing.contains(&world.node_id(*host)))
                    .map(|host| host.to_string())
                    .collect();
                format!(
                    "{} has waited since {} for {} to get {}",
                    wait.by.host,
                    span(wait.at_us),
                    hosts.join(", "),
                    wait.awaited
                )
            });
            if is_overdue
                || self.asked(wait.by.host).process != wait.by.process
                || self.excuse(Excuse::WaitGivenUp, now_us >= wait.at_us + 2 * look.deadlines.settle_us)
            {
                self.stop_waiting(&wait);
            } else {
                self.promises.waits.open.push(wait);
            }
        }
    }

    /// When a wait has to return; none: a member may have a reason not to acknowledge.
    fn wait_due_us(&self, look: &Look, wait: &Wait) -> Option<u64> {
        let is_possible = match &wait.awaited {
            Awaited::Specs(entries) => entries.iter().all(|entry| !self.oracle.specs.may_be_dropped(entry)),
            Awaited::Table(version, _) => self.asked(wait.by.host) == wait.by && self.owner_has(wait.by.host, *version),
        };
        // A node that is isolated keeps its list.
        let are_there = self
            .oracle
            .view(wait.by.host)
            .iter()
            .all(|(member, row)| !row.status.is_up() || self.oracle.members.running(member).is_some());
        let mut reports = self.running().filter_map(|host| self.report_of(host));
        let applied_us = reports
            .try_fold(0, |last_us: u64, report| report.revision.is_none().then_some(last_us.max(report.at_us)))?;
        let stored_us = Self::over_since(self.disturbances(Harm::Disk))?;
        // The change spreads, and then the question and its answer. A failed write is tried again after a second.
        let due_us = wait.at_us.max(wait.hindered_us).max(applied_us).max(stored_us + 1_000_000)
            + look.queue_us
            + 2 * look.deadlines.spread_us
            + 2 * self.disks.latency_us();
        (look.is_settled && is_possible && are_there && self.asked(wait.by.host).process == wait.by.process)
            .then_some(due_us)
    }
}
