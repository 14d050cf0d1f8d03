//! What callers were told about metadata, about a goodbye, and by `gossipctl doctor`.

use std::time::Duration;

use gossipd::node::{Command, micros};
use gossipd::record::Status;

use super::calm::Harm;
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;

/// The time-out of `doctor` for each member.
const WINDOW: Duration = Duration::from_secs(2);
/// So many members are told of a goodbye at most.
const TOLD_MAX: usize = 12;
/// So many members are tested at once.
const TESTED_MAX: usize = 16;

/// A test of the paths from one host that has not ended.
#[derive(Debug)]
pub(super) struct DoctorRun {
    process: u64,
    nonce: u32,
    at_us: u64,
    /// The members, and whether all packets to them were dropped when the test began.
    members: Vec<(HostId, bool)>,
}

impl World {
    /// The node on `host` has taken a change of its metadata.
    pub(in crate::world) fn judge_own_meta(&mut self, host: HostId, command: &Command) {
        let own = self.node(host).and_then(|node| node.member(node.identity().id)?.meta);
        let Some(meta) = own.filter(|_| self.quiet_since(host).is_some()) else { return };
        let is_shown = match command {
            Command::Metadata(metadata) => meta.details.metadata == *metadata,
            Command::LeaderTerm(term) => meta.details.leader_term == *term,
            Command::ServicesAgent(number) => *meta.services_agent == *number,
            Command::DataPath(addr) => meta.data_path_addr == *addr,
            _ => return,
        };
        self.promise(Rule::Told, is_shown, |_| format!("{host} does not show the metadata that it has taken"));
    }

    /// Whether the cluster has had no fault since well before the goodbye of `host`. Other scenarios than a hunt see to that themselves.
    pub(in crate::world) fn is_goodbye_undisturbed(&self, host: HostId) -> bool {
        let Some(goodbye) = self.goodbye_of(host).filter(|_| self.promises.are_judged) else {
            return !self.promises.are_judged;
        };
        let calm_us = goodbye.at_us.saturating_sub(self.deadlines().settle_us);
        let mut faults = self
            .promises
            .calm
            .disturbances
            .iter()
            .filter(|fault| fault.harm != Harm::Nothing && fault.lasts_after(calm_us));
        let is_plain = |other: HostId| !self.is_cloned(other) && !self.oracle.specs.is_removed(self.node_id(other));
        self.net.is_lossless()
            && faults.next().is_none_or(|fault| fault.from_us == goodbye.at_us && fault.fault.hosts == [host.index()])
            // A second fault at the same moment may end the process before it has sent anything.
            && faults.next().is_none()
            && self.hosts().all(|other| is_plain(other) && self.host(other).started_us() <= calm_us)
    }

    /// Whether a member lists `host` with metadata that no datagram holds. A far member needs longer to fetch it than to miss the
    /// node.
    pub(in crate::world) fn has_long_metadata(&self, host: HostId) -> bool {
        let mut metas = self.hosts().filter_map(|other| self.row(other, host)?.meta.as_ref());
        metas.any(|meta| {
            meta.details.metadata.values().map(String::len).sum::<usize>() > self.cluster.config().datagram_bytes_max
        })
    }

    /// The node on `host` tells whether a member knows of its leave or its restart.
    pub(super) fn judge_goodbye(&mut self, host: HostId, is_acknowledged: bool) {
        let Some(identity) = self.host(host).identity() else { return };
        let knows = |other: HostId| {
            // A member does not show a return before it has the new tables, so it cannot show the goodbye either.
            let is_held = self.status(other, host).is_some_and(|status| status != Status::Ready)
                && self.awaits_table(other, self.owner(host), true);
            let row = self.row(other, host).filter(|row| row.identity == identity);
            is_held || row.and_then(|row| row.meta.as_ref()).is_some_and(|meta| meta.left || meta.maintenance_s > 0)
        };
        let has_peer = self.running().any(|other| other != host && self.status(host, other) == Some(Status::Ready));
        let is_known = self.hosts().any(|other| other != host && knows(other));
        let must_know = self.is_goodbye_undisturbed(host) && has_peer || self.has_listener(host);
        let is_right = is_acknowledged && is_known || self.excuse(Excuse::GoodbyeBesideFault, !must_know);
        self.promise(Rule::Told, is_right, |_| {
            format!(
                "{host} says goodbye in a calm cluster: acknowledged: {is_acknowledged}, known to a member: {is_known}"
            )
        });
    }

    /// Whether a member has been ready and reachable for long, or since the start of `host`, and the machines of the few other members answer at once.
    fn has_listener(&self, host: HostId) -> bool {
        let calm_us =
            self.goodbye_of(host).map_or(0, |goodbye| goodbye.at_us).saturating_sub(self.deadlines().settle_us);
        let is_listener = |other: HostId| {
            other != host
                && self.status(host, other) == Some(Status::Ready)
                && self.quiet_since(other).is_some_and(|since_us| since_us < self.host(host).started_us().max(calm_us))
        };
        let is_near = |other: HostId| {
            self.host(other).is_up() && self.net.base_us(host, other) < 1_000 && self.trust_each_other(host, other)
        };
        self.net.is_lossless()
            && self.hosts.count() <= TOLD_MAX
            && self.disturbances(Harm::Silence).all(|fault| !fault.lasts_after(calm_us))
            && self
                .disturbances(Harm::Process)
                .all(|fault| !fault.lasts_after(calm_us) || matches!(fault.fault.what, What::Kill { .. }))
            && self.host(host).driver().is_some_and(|driver| driver.view().is_joined)
            && !self.is_cloned(host)
            && !self.oracle.specs.is_removed(self.node_id(host))
            && self.hosts().all(is_near)
            && self.hosts().any(is_listener)
    }

    // ---- doctor --------------------------------------------------------------------------------------------------

    /// An operator tests the paths to the members that are up, unless a test runs.
    pub(in crate::world) fn run_doctor(&mut self, host: HostId) {
        if self.promises.doctors.contains_key(&host) {
            return;
        }
        let up = self.oracle.view(host).iter().filter(|(_, row)| row.status.is_up());
        let members: Vec<_> = up.filter_map(|(_, row)| self.host_of(row.identity)).take(TESTED_MAX).collect();
        let (nodes, at_us) = (members.iter().map(|member| self.node_id(*member)).collect(), self.now_us());
        let members = members.into_iter().map(|member| (member, self.net.drops_all(host, member))).collect();
        let nonce = u32::try_from(at_us / 1_000).unwrap_or_default();
        self.promises.doctors.insert(host, DoctorRun { process: self.host(host).process(), nonce, at_us, members });
        self.command(host, Command::TestReachability { nonce, nodes, window: WINDOW });
    }

    /// The test on `host` has ended: it finds no fault of a sound path, and does not pass a path that is cut.
    pub(super) fn judge_doctor(&mut self, host: HostId) {
        let Some(run) = self.promises.doctors.remove(&host).filter(|_| !self.is_cloned(host)) else { return };
        let (reports, _) = self.node(host).and_then(|node| node.reachability_results(run.nonce)).unwrap_or_default();
        let (bytes_max, settle_us) = (self.cluster.config().datagram_bytes_max, self.deadlines().settle_us);
        for (member, was_cut) in run.members {
            let report = reports.get(&self.node_id(member)).cloned().unwrap_or_default();
            let is_sound = self.quiet_since(member).and(self.quiet_since(host)).and(self.sound_since(host, member));
            let is_sound = is_sound.is_some_and(|since_us| since_us + settle_us <= run.at_us);
            // Nodes that have all moved at once do not know each other's addresses.
            let have_met = self.can_meet_since(host, member, run.at_us.saturating_sub(settle_us));
            let has_changed = self.disturbances(Harm::Silence).any(|fault| {
                fault.is_between(host, member)
                    && fault.lasts_after(run.at_us.saturating_sub(1))
                    && (fault.to_us.is_some() || fault.fault.flap.is_some())
            });
            let is_cut = was_cut && !has_changed && !self.is_cloned(member);

            let has_tcp = report.tcp_out == Some(Ok(()));
            let has_udp = [report.bytes_out_max, report.bytes_in_max].map(usize::from) == [bytes_max; 2];
            let passes = !is_sound || has_tcp && has_udp || self.excuse(Excuse::NoAddress, !have_met);
            let is_right = passes && (!is_cut || !has_tcp && report.bytes_out_max == 0);
            self.promise(Rule::Told, is_right, |_| {
                format!("doctor on {host} finds for {member}, whose path is cut: {is_cut}: {report:?}")
            });
        }
    }

    /// A test ends with its time-out.
    pub(super) fn judge_open_doctors(&mut self) {
        for (host, run) in std::mem::take(&mut self.promises.doctors) {
            if !self.is_running(host) || self.host(host).process() != run.process {
                continue;
            }
            // After its window, a test waits three round trips for the counted datagrams. A round trip ends within the window.
            let window_us = |since_us: u64| since_us.saturating_sub(run.at_us) + micros(WINDOW);
            let due_us = self.quiet_since(host).map(|since_us| run.at_us + 4 * window_us(since_us));
            let is_overdue = due_us.is_some_and(|due_us| self.now_us() >= due_us);
            self.promise(Rule::Late, !is_overdue, |_| {
                format!("doctor on {host} has not ended since {}", span(run.at_us))
            });
            if !is_overdue {
                self.promises.doctors.insert(host, run);
            }
        }
    }
}
