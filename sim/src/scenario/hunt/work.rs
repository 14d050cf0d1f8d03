//! Draws what operators and programs do in a hunt. They use few names, so that their changes meet.

use std::ops::Range;

use gossipd::record::spec::REGISTER_BYTES_MAX;
use gossipd::record::{Availability, Role};

use super::parts::{Call, CallKind};
use super::{Draft, MS, SECOND_US};
use crate::scenario::plan::{Disk, OperatorAction, SpecSetting, What};
use crate::scenario::service_workload::{NewCheck, Outage, ServiceKind};
use crate::scenario::write_workload::{NETWORK, WriteKind, WriteLoad};

/// A family of work that a seed has or lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WorkKind {
    #[default]
    Endpoints,
    EndpointBurst,
    Availability,
    Labels,
    Registers,
    RegisterBurst,
    Contention,
    Roles,
    Removal,
    Tokens,
    Metadata,
    NetworkAgent,
    Doctor,
    Certificates,
    CaRotation,
    ServiceOutage,
}

impl WorkKind {
    pub(super) const ALL: [Self; 16] = [
        Self::Endpoints,
        Self::EndpointBurst,
        Self::Availability,
        Self::Labels,
        Self::Registers,
        Self::RegisterBurst,
        Self::Contention,
        Self::Roles,
        Self::Removal,
        Self::Tokens,
        Self::Metadata,
        Self::NetworkAgent,
        Self::Doctor,
        Self::Certificates,
        Self::CaRotation,
        Self::ServiceOutage,
    ];
}

impl Draft {
    /// Most runs begin with some endpoints and spec entries, which the first faults can lose.
    pub(super) fn first_work(&mut self) {
        if self.chance(80) {
            let what = WriteKind::Mixed { slots: 4, bytes: 0, waits: false };
            self.add_load(what, (0..self.nodes).collect(), 200 * MS..SECOND_US, 400 * MS / self.nodes as u64);
        }
        // The second rotation of a cluster differs from its first.
        if self.work_kinds.contains(&WorkKind::CaRotation) && self.chance(50) {
            self.call(0, SECOND_US, CallKind::RotateCa);
        }
        for _ in 0..self.below(6) {
            self.work(&(200 * MS..SECOND_US));
        }
    }

    /// Adds one piece of work within `time`.
    pub(super) fn work(&mut self, time: &Range<u64>) {
        let kinds = self.work_kinds.clone();
        let at_us = self.moment_in(time);
        let (host, manager) = (self.any_host(), self.below(self.managers));
        match self.one_of(&kinds) {
            WorkKind::Endpoints => self.endpoints(at_us..time.end, 100 * MS..2 * SECOND_US),
            WorkKind::EndpointBurst => self.endpoints(at_us..time.end.min(at_us + 200 * MS), 2 * MS..50 * MS),
            WorkKind::RegisterBurst => self.register_burst(manager, at_us),
            WorkKind::Contention => self.contention(host, at_us),
            WorkKind::Removal if self.chance(30) => self.removal(manager, host, at_us..time.end),
            WorkKind::Metadata => {
                let bytes = self.one_of(&[10, 500, 3_500]);
                let kinds = [CallKind::LeaderTerm, CallKind::ServicesAgent, CallKind::DataPath];
                let what = kinds.get(self.below(6)).copied().unwrap_or(CallKind::Metadata { bytes });
                self.call(host, at_us, what);
            }
            WorkKind::NetworkAgent => self.network_agent(host, at_us..time.end),
            WorkKind::Doctor => self.call(host, at_us, CallKind::Doctor),
            WorkKind::Certificates if self.chance(70) => self.call(host, at_us, CallKind::RenewCertificate),
            WorkKind::Certificates => self.call(host, at_us, CallKind::JoinAgain),
            WorkKind::CaRotation if self.chance(30) => self.rotation(manager, host, at_us),
            WorkKind::ServiceOutage => self.outage(host, at_us),
            kind => self.spec_change(kind, host, at_us),
        }
    }

    /// The node on `host` has to store something.
    pub(super) fn write_on(&mut self, host: usize, at_us: u64) {
        if self.chance(50) {
            let what = WriteKind::Mixed { slots: 4, bytes: 0, waits: self.chance(50) };
            return self.add_load(what, vec![host], at_us..at_us + 100 * MS, 50 * MS);
        }
        let (by, setting) = (self.below(self.managers), self.setting(WorkKind::Labels));
        self.set(by, host, at_us, setting);
    }

    fn spec_change(&mut self, kind: WorkKind, subject: usize, at_us: u64) {
        // Workers try it, too, and some have been promoted.
        let by = match self.below(10) {
            0 => subject,
            1 | 2 => self.any_host(),
            _ => self.below(self.managers),
        };
        let subject = if kind == WorkKind::Roles && self.chance(50) { self.below(self.managers) } else { subject };
        let setting = self.setting(kind);
        // One call may make several entries, which share a write to the disk and a wait.
        let has_several = matches!(kind, WorkKind::Availability | WorkKind::Labels) && self.chance(15);
        let subjects = if has_several { (0..self.nodes).collect() } else { vec![subject] };
        self.set_all(by, subjects, at_us, setting);
        if kind == WorkKind::Roles {
            self.act_unaware(by, subject, at_us);
        }

        // A second change of the same key: in the same millisecond, so that clocks tie, or just before or after the first has spread.
        if self.chance(40) {
            let (by, setting) = (self.below(self.managers), self.setting(kind));
            let later_us = if self.chance(40) { 0 } else { self.around(MS..2 * SECOND_US) };
            self.set(by, subject, at_us + later_us, setting);
        }
    }

    /// Managers change one key again and again, within the time of a few writes to a disk.
    pub(super) fn contention(&mut self, subject: usize, at_us: u64) {
        let within_us = 3 * self.hunt.disk_us + self.around(MS..100 * MS);
        for _ in 0..self.within(3..10) {
            let (by, setting) = (self.below(self.managers), self.setting(WorkKind::Availability));
            let at_us = self.within(at_us..at_us + within_us);
            self.set(by, subject, at_us, setting);
        }
    }

    /// A CA rotation. Its steps are a second apart, and `host` may be replaced between them.
    fn rotation(&mut self, manager: usize, host: usize, at_us: u64) {
        self.call(manager, at_us, CallKind::RotateCa);
        if host != manager && self.chance(50) {
            let at_us = self.within(at_us..at_us + 3 * SECOND_US);
            let time = at_us..at_us + self.around(10 * MS..SECOND_US);
            self.add(What::Crash { disk: Disk::Wiped, new_address: false }, vec![host], time);
        }
    }

    /// A node is removed. It may start again from a backup.
    fn removal(&mut self, by: usize, subject: usize, time: Range<u64>) {
        self.set(by, subject, time.start, SpecSetting::Remove);
        self.act_unaware(by, subject, time.start);
        if self.chance(40) {
            let at_us = self.within(time);
            self.add(
                What::Kill { disk: Disk::Restored, new_address: false, announce_s: None },
                vec![subject],
                at_us..at_us + 1,
            );
        }
    }

    /// The operator of a node whose rights change at `at_us` overwrites a value, perhaps before the node has heard of that.
    pub(super) fn act_unaware(&mut self, manager: usize, subject: usize, at_us: u64) {
        if self.chance(50) {
            let (kind, target) =
                (self.one_of(&[WorkKind::Availability, WorkKind::Labels, WorkKind::Registers]), self.any_host());
            let (earlier_us, later_us) = (self.around(10 * MS..SECOND_US), self.around(100..SECOND_US));
            for (by, at_us) in [(manager, at_us.saturating_sub(earlier_us)), (subject, at_us + later_us)] {
                let setting = self.setting(kind);
                self.set(by, target, at_us, setting);
            }
        }
    }

    pub(super) fn setting(&mut self, kind: WorkKind) -> SpecSetting {
        let (name, number) = (format!("key{}", self.below(2)), self.next_id());
        let role = if self.chance(50) { Role::Manager } else { Role::Worker };
        let is_set = self.chance(60);
        match kind {
            WorkKind::Labels => SpecSetting::Label { key: name, value: is_set.then(|| number.to_string()) },
            WorkKind::Registers => {
                let width = self.one_of(&[1, REGISTER_BYTES_MAX]);
                SpecSetting::Register { name, value: is_set.then(|| format!("{number:0width$}")) }
            }
            WorkKind::Roles => SpecSetting::Role { to: role },
            WorkKind::Tokens => SpecSetting::Token { role, uses: u32::try_from(number).unwrap_or_default() },
            _ => {
                let all = [Availability::Active, Availability::Pause, Availability::Drain];
                SpecSetting::Availability { to: all.get(self.below(4)).copied().unwrap_or(Availability::Drain) }
            }
        }
    }

    /// More registers than fit into a datagram, and rarely more than fit into the queues of waits and of writes.
    fn register_burst(&mut self, by: usize, at_us: u64) {
        let count = if self.chance(2) && self.nodes < 6 && self.plan.operator_actions.len() < 100 {
            300
        } else {
            self.around(2..30)
        };
        let (is_set, wait_for_acks) = (self.chance(70), self.chance(50));
        for number in 0..count {
            let value = is_set.then(|| self.next_id().to_string());
            let setting = SpecSetting::Register { name: format!("burst{number}"), value };
            let action =
                OperatorAction { at_us, by: vec![by], subjects: vec![by], reason: None, wait_for_acks, setting };
            self.plan.operator_actions.push(action);
        }
    }

    pub(super) fn set(&mut self, by: usize, subject: usize, at_us: u64, setting: SpecSetting) {
        self.set_all(by, vec![subject], at_us, setting);
    }

    fn set_all(&mut self, by: usize, subjects: Vec<usize>, at_us: u64, setting: SpecSetting) {
        let (by, wait_for_acks) = (vec![by], self.chance(50));
        // Without a rotation, managers only step down themselves, and operators remove only nodes that have never been managers.
        let may_be_manager =
            self.work_kinds.contains(&WorkKind::Roles) || subjects.iter().any(|host| *host < self.managers);
        let by = match setting {
            _ if self.may_rotate => by,
            SpecSetting::Role { to: Role::Worker } => subjects.clone(),
            SpecSetting::Remove if may_be_manager => return,
            _ => by,
        };
        self.plan.operator_actions.push(OperatorAction { at_us, by, subjects, reason: None, wait_for_acks, setting });
    }

    fn endpoints(&mut self, time: Range<u64>, every_us: Range<u64>) {
        let slots = if self.chance(5) { 100 } else { self.one_of(&[1, 4, 8]) };
        let bytes = if slots <= 4 { self.one_of(&[0, 0, 0, 700, 4_000]) } else { 0 };
        let what = WriteKind::Mixed { slots, bytes, waits: self.chance(50) };
        let (by, every_us) = (self.some_hosts(), self.around(every_us));
        self.add_load(what, by, time, every_us.max(if slots > 8 { 50 * MS } else { 0 }));
    }

    pub(super) fn add_load(&mut self, what: WriteKind, by: Vec<usize>, time: Range<u64>, every_us: u64) {
        let network = if self.chance(75) { NETWORK } else { NETWORK + 1 };
        self.add_load_in(network, what, by, time, every_us);
    }

    pub(super) fn add_load_in(
        &mut self,
        network: u8,
        what: WriteKind,
        by: Vec<usize>,
        time: Range<u64>,
        every_us: u64,
    ) {
        let id = self.next_id();
        self.plan.write_loads.push(WriteLoad {
            id,
            at_us: time.start,
            until_us: Some(time.end),
            every_us,
            by,
            network,
            what,
        });
    }

    /// A network agent reports, falls behind writes that wait for it, and reports again or ends.
    fn network_agent(&mut self, host: usize, time: Range<u64>) {
        self.call(host, time.start, CallKind::Applied);
        let (writer, what) = (self.any_host(), WriteKind::Mixed { slots: 4, bytes: 0, waits: true });
        self.add_load(what, vec![writer], time.start + MS..time.start + 300 * MS, 100 * MS);
        let again_us = self.within(time.clone());
        self.call(host, again_us, CallKind::Applied);
        self.call(host, time.end, CallKind::AppliedNoLonger);
    }

    pub(super) fn outage(&mut self, host: usize, at_us: u64) {
        let kind = if self.chance(50) { ServiceKind::Checked } else { ServiceKind::Leased };
        let until_us = at_us + self.around(500 * MS..30 * SECOND_US);
        self.plan.services.get_or_insert_default().outages.push(Outage { host, kind, at_us, until_us });
    }

    /// Lets some hosts watch the port of their checked service, and gives some a new check. That is a write, so the last calm has none.
    pub(super) fn draw_health(&mut self) {
        let Some(mut services) = self.plan.services.take() else { return };
        let ends_us = self.plan.faults.iter().map(|fault| fault.until_us.unwrap_or(fault.at_us));
        let calm_us = ends_us.fold(SECOND_US, u64::max);
        for host in 0..self.nodes {
            if self.chance(30) {
                services.watched.push(host);
            }
            for _ in 0..self.one_of(&[0, 0, 1, 3]) {
                services.new_checks.push(NewCheck { host, at_us: self.within(0..calm_us) });
            }
        }
        self.plan.services = Some(services);
    }

    pub(super) fn call(&mut self, host: usize, at_us: u64, what: CallKind) {
        self.hunt.calls.push(Call { at_us, host, what });
    }
}
