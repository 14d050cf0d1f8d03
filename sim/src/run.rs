//! Carries out a plan: all steps in the order of their times, then the outcome.

use std::ops::Range;
use std::rc::Rc;

use gossipd::node::Config;
use gossipd::record::Status;
use rand::rngs::ChaCha12Rng;

use crate::overlaps::{Overlaps, Part};
use crate::report::events;
use crate::results::metrics::{self, Measurements};
use crate::results::outcome::{Matrix, Outcome, Protocol, Second};
use crate::scenario::periods::Period;
use crate::scenario::plan::{Disk, Fault, Mode, OperatorAction, Plan, REBOOT_OFF_US, REBOOT_STOP_US, What};
use crate::scenario::service_workload::TURN_US;
use crate::scenario::watch_workload::WatcherPlan;
use crate::scenario::write_workload::WriteKind;
use crate::world::host::{BUFFER_BYTES, HostFault, HostId};
use crate::world::named_services::NamedServices;
use crate::world::promises::LOOK_US;
use crate::world::rng::RngStreams;
use crate::world::{Logs, Sent, Setup, World};

const SECOND_US: u64 = 1_000_000;
/// Time between two tests for agreement, in microseconds.
const AGREEMENT_POLL_US: u64 = 1_000;
/// The same where every pair of nodes has to be compared.
const CORE_POLL_US: u64 = 20_000;
/// Hosts shown in a status matrix.
const MATRIX_HOSTS_MAX: usize = 100;
/// The whole listing of each node is checked every so many seconds.
const AUDIT_SECONDS: u64 = 16;
/// Most listings checked in one second.
const AUDITS_MAX: usize = 32;

/// A step of a run. Numbers are indices into the lists of the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    StartNode(usize),
    /// Starts all nodes that know each other from the start.
    StartPreformed,
    BeginFault(usize),
    EndFault(usize),
    /// The on phase of a flapping fault.
    FaultOn(usize),
    FaultOff(usize),
    /// The machines of a reboot stop their daemons, and later go off.
    StopDaemons(usize),
    PowerOff(usize),
    /// One packet or spec that nodes must refuse.
    Attack(usize),
    OperatorAction(usize),
    Write(usize, u64),
    PollWatcher(usize),
    /// A turn of the services on all hosts.
    Services,
    Call(usize),
    /// A hunt looks at all nodes, and daemons follow a CA rotation.
    Look,
    /// Figures count from here.
    Measure,
    Matrix,
    Recovery,
    Second(u64),
}

/// A run and its measurements.
pub(crate) struct Run {
    pub(crate) plan: Rc<Plan>,
    pub(crate) world: World,
    /// Whether each fault is on.
    pub(crate) active: Vec<bool>,
    overlaps: Overlaps,
    /// The random stream of each fault.
    rngs: Vec<ChaCha12Rng>,
    /// Traffic and inputs at the end of the last second.
    last_second: (Sent, u64),
    named_services: NamedServices,
    /// The index of a fault, and a time in which it was on.
    periods: Vec<(usize, Range<u64>)>,
    measured: Measurements,
    /// The faults are over.
    is_recovering: bool,
}

/// Runs `plan`.
pub fn run_plan(plan: &Plan) -> Outcome {
    run_logged(plan, Logs::Off)
}

/// Runs `plan` with a log.
pub fn run_logged(plan: &Plan, logs: Logs) -> Outcome {
    Run::new(plan.clone(), plan.config(), logs).take(timeline(plan))
}

/// Runs `plan` without the audits, the checks of endpoint tables and the figures of each second. They change no node, and take much of the time.
pub(crate) fn run_without_audits(plan: &Plan) -> Outcome {
    let mut steps = timeline(plan);
    steps.retain(|(_, step)| !matches!(step, Step::Second(_)));
    let mut run = Run::new(plan.clone(), plan.config(), Logs::Off);
    run.world.ignore_tables();
    run.take(steps)
}

/// Runs `plan` with this mutant on every host.
#[cfg(feature = "mutants")]
pub fn run_mutant(plan: &Plan, mutant: gossipd::node::Mutant) -> Outcome {
    Run::new(plan.clone(), Config { mutant: Some(mutant), ..plan.config() }, Logs::Off).take(timeline(plan))
}

/// All steps of a plan, by time.
pub(crate) fn timeline(plan: &Plan) -> Vec<(u64, Step)> {
    let mut steps: Vec<(u64, Step)> = Vec::new();
    if plan.hosts.iter().any(|host| host.warm) {
        steps.push((0, Step::StartPreformed));
    }
    let single = plan.hosts.iter().enumerate().filter(|(_, host)| !host.warm);
    steps.extend(single.map(|(n, host)| (host.start_us, Step::StartNode(n))));
    steps.push((plan.measure_from_us, Step::Measure));
    steps.extend(plan.matrices_us.iter().map(|at_us| (*at_us, Step::Matrix)));
    // Before faults of the same time, so that a signer can crash right after it has set a spec.
    steps.extend(plan.operator_actions.iter().enumerate().map(|(n, action)| (action.at_us, Step::OperatorAction(n))));
    for (n, load) in plan.write_loads.iter().enumerate() {
        steps.extend(load.turns().map(|(turn, at_us)| (at_us, Step::Write(n, turn))));
    }
    for (n, watcher) in plan.watchers.iter().enumerate() {
        steps.extend(watcher.polls_us(plan.span_us).map(|at_us| (at_us, Step::PollWatcher(n))));
    }
    if plan.services.is_some() {
        steps.extend((1..=plan.span_us / TURN_US).map(|n| (n * TURN_US, Step::Services)));
    }
    for (n, fault) in plan.faults.iter().enumerate() {
        steps.push((fault.at_us, Step::BeginFault(n)));
        let until_us = fault.until_us.unwrap_or(plan.span_us);
        if let Some(flap) = fault.flap {
            let mut at_us = fault.at_us + flap.on_us;
            while at_us < until_us {
                steps.push((at_us, Step::FaultOff(n)));
                steps.push((at_us + flap.off_us, Step::FaultOn(n)));
                at_us += flap.off_us + flap.on_us;
            }
        }
        if fault.what == What::Reboot {
            steps.push((fault.at_us + REBOOT_STOP_US, Step::StopDaemons(n)));
            steps.push((fault.at_us + REBOOT_OFF_US, Step::PowerOff(n)));
        }
        if let What::HostilePackets { every_us } | What::ForgedSpecs { every_us } | What::Lies { every_us } = fault.what
        {
            let count = (until_us - fault.at_us) / every_us.max(1);
            steps.extend((1..count).map(|k| (fault.at_us + k * every_us, Step::Attack(n))));
        }
        steps.extend(fault.until_us.map(|at_us| (at_us, Step::EndFault(n))));
    }
    if let Some(hunt) = &plan.hunt {
        steps.extend(hunt.calls.iter().enumerate().map(|(n, call)| (call.at_us, Step::Call(n))));
        steps.extend((1..=plan.span_us / LOOK_US).map(|n| (n * LOOK_US, Step::Look)));
    }
    steps.push((plan.recovery.at_us, Step::Recovery));
    steps.extend((1..=plan.span_us / SECOND_US).map(|n| (n * SECOND_US, Step::Second(n))));
    steps.retain(|(at_us, _)| *at_us <= plan.span_us);
    // Stable: steps of one time keep the order from above.
    steps.sort_by_key(|(at_us, _)| *at_us);
    steps
}

pub(crate) fn ids(hosts: &[usize]) -> Vec<HostId> {
    hosts.iter().copied().map(HostId::new).collect()
}

impl Run {
    pub(crate) fn new(plan: Plan, config: Config, logs: Logs) -> Self {
        let setup = Setup {
            network: plan.network.clone(),
            protocol: plan.protocol,
            node: config,
            logs,
            ..Setup::new(plan.seed)
        };
        let mut world = World::new(setup);
        world.charge(plan.costs);
        world.name_hosts(plan.hosts.iter().map(|host| host.name.clone()));
        world.checks_mut().enable(&plan.checks);
        if let Some(hunt) = &plan.hunt {
            world.judge_promises();
            world.set_disk_latency(hunt.disk_us);
        }
        for host in &plan.hosts {
            world.add(host.region);
        }
        for host in plan.watchers.iter().flat_map(|watcher| ids(&watcher.on)) {
            world.keep_history(host, plan.history);
        }
        let all: Vec<_> = world.hosts().collect();
        for (n, host) in plan.hosts.iter().enumerate() {
            // Plain foca cannot start as a preformed cluster, so its nodes get all addresses.
            let knows_all = host.warm && plan.protocol == Protocol::Foca;
            let contacts = if knows_all { all.clone() } else { ids(&host.contacts) };
            world.set_contacts(HostId::new(n), &contacts);
            if host.manager {
                world.set_manager(HostId::new(n));
            }
            if host.attached {
                world.attach_before_start(HostId::new(n));
            }
        }
        let mut run = Self {
            named_services: NamedServices::new(&plan),
            periods: Vec::new(),
            plan: Rc::new(plan),
            world,
            active: Vec::new(),
            overlaps: Overlaps::default(),
            rngs: Vec::new(),
            last_second: (Sent::default(), 0),
            measured: Measurements::default(),
            is_recovering: false,
        };
        run.take_new_events();
        run
    }

    /// Takes these steps, and runs to the end.
    fn take(mut self, steps: Vec<(u64, Step)>) -> Outcome {
        for (at_us, step) in steps {
            self.advance(at_us, at_us);
            self.step(&step);
        }
        self.advance(self.plan.span_us, self.plan.span_us);
        self.finish()
    }

    /// Makes room for the faults and actions at the end of the plan's lists that the run does not know yet.
    pub(crate) fn take_new_events(&mut self) {
        let Plan { seed, faults, operator_actions, .. } = &*self.plan;
        let streams = RngStreams::new(*seed);
        self.rngs.extend(faults.iter().skip(self.active.len()).map(|fault| streams.for_fault(fault.id)));
        self.active.resize(faults.len(), false);
        self.measured.ended_us.resize(faults.len(), None);
        self.measured.specs_set.resize(operator_actions.len(), 0);
    }

    // ---- time ----------------------------------------------------------------------------------------------------

    /// Runs towards the next step at `until_us`, and notes when all nodes agree. A pause at `stop_us` changes no result.
    pub(crate) fn advance(&mut self, until_us: u64, stop_us: u64) {
        while let Some(poll_us) = self.agreement_poll_us() {
            if self.agrees() {
                let now_us = self.world.now_us();
                if self.is_recovering {
                    self.measured.recovered_us = Some(now_us - self.plan.recovery.at_us);
                } else {
                    self.measured.formed_us = Some(now_us - self.last_start_us());
                }
                continue;
            }
            if self.world.now_us() >= until_us {
                return;
            }
            let next_us = (self.world.now_us() + poll_us).min(until_us);
            if next_us > stop_us {
                return;
            }
            self.run_world_to(next_us);
        }
        self.run_world_to(until_us.min(stop_us));
    }

    /// Measures requests on the way, and begins the aimed faults whose moments come. A measurement follows the steps of its time.
    fn run_world_to(&mut self, until_us: u64) {
        self.begin_due_faults();
        self.measure_before(until_us);
        self.world.run_to(until_us);
        while self.begin_due_faults() {
            self.world.run_to(until_us);
        }
    }

    fn measure_before(&mut self, until_us: u64) {
        let plan = &*self.plan;
        while self.named_services.is_due_before(until_us) {
            let period =
                |(n, time): &(usize, Range<u64>)| Some(Period { fault: plan.faults.get(*n)?, time: time.clone() });
            let periods: Vec<_> = self.periods.iter().filter_map(period).collect();
            self.named_services.take_turn(plan, &mut self.world, &periods);
        }
    }

    /// Returns whether any fault was due.
    fn begin_due_faults(&mut self) -> bool {
        let mut is_any = false;
        while let due @ [_, ..] = self.world.take_due_faults().as_slice() {
            due.iter().for_each(|n| self.begin_fault(*n));
            is_any = true;
        }
        is_any
    }

    fn last_start_us(&self) -> u64 {
        self.plan.hosts.iter().map(|host| host.start_us).max().unwrap_or_default()
    }

    /// Time between two tests for agreement; none: agreement is not awaited now.
    fn agreement_poll_us(&self) -> Option<u64> {
        if self.is_recovering {
            let is_core = self.plan.recovery.mode == Mode::Core;
            return self.measured.recovered_us.is_none().then_some(if is_core {
                CORE_POLL_US
            } else {
                AGREEMENT_POLL_US
            });
        }
        let had_no_fault = self.active.iter().all(|on| !on) && self.measured.ended_us.iter().all(Option::is_none);
        let is_forming = self.world.now_us() >= self.last_start_us() && self.measured.formed_us.is_none();
        (is_forming && had_no_fault).then_some(AGREEMENT_POLL_US)
    }

    fn agrees(&mut self) -> bool {
        match self.plan.recovery.mode {
            Mode::Core if self.is_recovering && self.plan.recovery.core.is_empty() => true,
            Mode::Core if self.is_recovering => {
                let core = ids(&self.plan.recovery.core);
                self.world.agree(&core) && self.world.specs_agree(&core, false) && self.world.endpoints_agree(&core)
            }
            _ => {
                let all: Vec<_> = self.world.hosts().collect();
                self.world.has_converged() && self.world.specs_agree(&all, true) && self.world.endpoints_agree(&all)
            }
        }
    }

    pub(crate) fn step(&mut self, step: &Step) {
        match *step {
            Step::StartNode(n) => self.start_node(n),
            Step::StartPreformed => self.start_preformed(),
            Step::BeginFault(n) => self.begin_or_aim(n),
            Step::EndFault(n) => self.end_fault(n),
            Step::FaultOn(n) => self.switch_fault(n, true),
            Step::FaultOff(n) => self.switch_fault(n, false),
            Step::StopDaemons(n) => self.stop_daemons(n),
            Step::PowerOff(n) => self.power_off(n),
            Step::Attack(n) => self.attack(n),
            Step::OperatorAction(n) => self.operator_action(n),
            Step::Write(n, turn) => self.write(n, turn),
            Step::PollWatcher(n) => self.poll_watcher(n),
            Step::Services => {
                if let Some(services) = &self.plan.services {
                    self.world.run_services(services);
                }
            }
            Step::Call(n) => {
                if let Some(call) = self.plan.hunt.as_ref().and_then(|hunt| hunt.calls.get(n)) {
                    self.world.call(HostId::new(call.host), call.what);
                }
            }
            Step::Look => {
                self.world.follow_ca_rotation();
                self.world.keep_deployed();
                self.world.look_at_promises();
            }
            Step::Measure => {
                self.measured.measured_from = self.world.sent();
                self.measured.totals_from = self.world.all_totals();
                self.world.observations_mut().reset();
                self.world.reset_spent();
            }
            Step::Matrix => self.record_matrix(),
            Step::Recovery => self.begin_recovery(),
            Step::Second(n) => self.end_second(n),
        }
    }

    fn start_node(&mut self, n: usize) {
        let host = HostId::new(n);
        // A fault that has ended before this time has started the node.
        if self.world.is_running(host) {
            return;
        }
        if let Some(other) = self.plan.hosts.get(n).and_then(|plan| plan.clone_of) {
            self.world.copy_disk(HostId::new(other), host);
        }
        if let Some(other) = self.plan.hosts.get(n).and_then(|plan| plan.address_of) {
            self.world.take_address(HostId::new(other), host);
        }
        self.world.start(host);
    }

    fn start_preformed(&mut self) {
        let warm = self.plan.hosts.iter().enumerate().filter(|(_, host)| host.warm);
        let hosts: Vec<_> = warm.map(|(n, _)| HostId::new(n)).collect();
        self.world.start_preformed(&hosts);
    }

    /// Ends all faults, or those that affect the healthy core.
    fn begin_recovery(&mut self) {
        self.is_recovering = true;
        self.world.log_event(|| "the time for the nodes to agree begins".to_owned());
        let core = ids(&self.plan.recovery.core);
        for (n, fault) in Rc::clone(&self.plan).faults.iter().enumerate() {
            let is_outside =
                self.plan.recovery.mode == Mode::Core && ids(&fault.hosts).iter().all(|host| !core.contains(host));
            let is_done = matches!(fault.what, What::Leave | What::ChangeAddress);
            let is_permanent = matches!(fault.what, What::Kill { .. } | What::Crash { .. } | What::CrashService { .. })
                && fault.until_us.is_none();
            if !is_outside && !is_done && !is_permanent {
                self.end_fault(n);
            }
        }
    }

    fn end_second(&mut self, n: u64) {
        let now_us = self.world.now_us();
        let (sent, inputs) = (self.world.sent(), self.world.counters().inputs());
        let (before, inputs_before) = self.last_second;
        let second = Second {
            datagrams: sent.datagrams - before.datagrams,
            datagram_bytes: sent.datagram_bytes - before.datagram_bytes,
            rpcs: sent.rpcs - before.rpcs,
            rpc_bytes: sent.rpc_bytes - before.rpc_bytes,
            events: inputs - inputs_before,
            running: self.world.running_count(),
        };
        self.last_second = (sent, inputs);
        if now_us + 10 * SECOND_US <= self.plan.span_us {
            self.measured.tail_from = sent;
        }
        let peak = self.world.take_running_peak();
        let questions = self.world.open_questions();
        self.world.checks_mut().second(second.datagrams, peak, questions);
        self.world.check_shared_addresses();
        self.world.follow_deletions();
        self.measured.seconds.push(second);
        self.measured.convergence.push((now_us, self.world.convergence_ppm()));
        let hosts: Vec<_> = self.world.hosts().collect();
        for host in &hosts {
            self.world.check_resources(*host);
        }
        self.world.check_digests(usize::try_from(n).unwrap_or_default(), AUDITS_MAX);
        let is_due = |host: &&HostId| (host.index() as u64 + n).is_multiple_of(AUDIT_SECONDS);
        for host in hosts.iter().filter(is_due).take(AUDITS_MAX) {
            self.world.check_listing(*host);
        }
    }

    // ---- faults --------------------------------------------------------------------------------------------------

    fn begin_or_aim(&mut self, n: usize) {
        let Some(fault) = self.plan.faults.get(n) else { return };
        match self.plan.hunt.iter().flat_map(|hunt| &hunt.aims).find(|aim| aim.fault == fault.id) {
            Some(aim) => self.world.aim(n, ids(&fault.hosts), *aim),
            None => self.begin_fault(n),
        }
    }

    fn begin_fault(&mut self, n: usize) {
        let Some(fault) = self.plan.faults.get(n) else { return };
        self.world.note_disturbance(fault, true);
        for host in ids(&fault.hosts) {
            self.world.begin_fault(host);
            self.world.note_trouble(host, fault, true);
        }
        self.switch_fault(n, true);
    }

    fn end_fault(&mut self, n: usize) {
        let plan = Rc::clone(&self.plan);
        let Some(fault) = plan.faults.get(n) else { return };
        let has_begun = self.world.now_us() >= fault.at_us;
        if !has_begun || self.measured.ended_us.get(n).copied().flatten().is_some() {
            return;
        }
        if !self.world.drop_aim(n) {
            self.switch_fault(n, false);
            self.world.note_disturbance(fault, false);
            for host in ids(&fault.hosts) {
                self.world.end_fault(host);
                self.world.note_trouble(host, fault, false);
            }
        }
        if let Some(ended) = self.measured.ended_us.get_mut(n) {
            *ended = Some(self.world.now_us());
        }
    }

    fn switch_fault(&mut self, n: usize, on: bool) {
        let plan = Rc::clone(&self.plan);
        let Some((fault, active)) = plan.faults.get(n).zip(self.active.get_mut(n)) else { return };
        let has_ended = self.measured.ended_us.get(n).copied().flatten().is_some();
        if *active == on || has_ended {
            return;
        }
        *active = on;
        self.world.log_event(|| events::fault(&plan, fault, on));
        self.overlaps.switch(fault, on, self.world.now_us());
        if on {
            self.periods.push((n, self.world.now_us()..u64::MAX));
        } else if let Some((_, time)) = self.periods.iter_mut().rfind(|(fault, _)| *fault == n) {
            time.end = self.world.now_us();
        }
        match &fault.what {
            what if what.ends_process() && on => self.stop_nodes(fault),
            what if what.ends_process() => self.restart_nodes(fault),
            What::CrashService { .. } => self.world.count_hit(fault.id),
            What::Net { path, effect } if on => self.world.begin_net_fault(fault.id, path, *effect),
            What::Net { .. } => self.world.end_net_fault(fault.id),
            What::Freeze if on => self.world.freeze(&ids(&fault.hosts), fault.id),
            What::Freeze => self.thaw(fault),
            What::ForgedSpecs { .. } | What::Lies { .. } => {}
            What::HostilePackets { .. } => ids(&fault.hosts).into_iter().for_each(|host| self.world.tap(host)),
            _ => {
                for host in ids(&fault.hosts) {
                    match self.overlaps.successor(fault, host, self.world.now_us()) {
                        Some(successor) if !on => self.switch_host_fault(&successor, host, true),
                        _ => self.switch_host_fault(fault, host, on),
                    }
                }
            }
        }
    }

    fn switch_host_fault(&mut self, fault: &Fault, host: HostId, on: bool) {
        let (world, id) = (&mut self.world, on.then_some(fault.id));
        match fault.what {
            What::Pause => {
                world.set_fault(host, HostFault::Paused, id);
                if on { world.pause(host) } else { world.resume(host) }
            }
            // It takes the place of a pause.
            What::Freeze => world.set_fault(host, HostFault::Paused, None),
            What::Link(link) if on => world.shape(host, fault.id, link),
            What::Link(_) => world.unshape(host, fault.id),
            What::Disk { trouble } if on => world.trouble_disk(host, fault.id, trouble),
            What::Disk { .. } => world.mend_disk(host, fault.id),
            What::Slow { service_us } => {
                world.set_fault(host, HostFault::Slow, id);
                world.slow(host, if on { service_us } else { 0 });
            }
            What::Starve { buffer_bytes } => {
                world.set_fault(host, HostFault::SmallBuffer, id);
                world.set_buffer(host, if on { buffer_bytes } else { BUFFER_BYTES });
            }
            What::Throttle { bytes_per_s } => {
                world.set_fault(host, HostFault::Throttled, id);
                world.throttle(host, on.then_some(bytes_per_s));
            }
            What::NoDescriptors => world.set_fault(host, HostFault::NoDescriptors, id),
            What::Clock { step_ms, drift_ppm } => {
                world.set_fault(host, HostFault::Clock, id);
                let (step_ms, drift_ppm) = if on { (step_ms, drift_ppm) } else { (0, 0) };
                world.set_clock(host, step_ms, drift_ppm);
            }
            What::ChangeAddress if on => {
                world.change_address(host);
                world.count_hit(fault.id);
            }
            _ => {}
        }
    }

    fn thaw(&mut self, fault: &Fault) {
        let mut hosts = ids(&fault.hosts);
        hosts.retain(|host| self.overlaps.of(*host, Part::Progress).next().is_none());
        self.world.thaw(&hosts, fault.id);
    }

    fn restart_nodes(&mut self, fault: &Fault) {
        for host in ids(&fault.hosts) {
            let Some(ended) = self.overlaps.end_absence(fault, host) else {
                self.keep_away(host);
                continue;
            };
            self.world.set_fault(host, HostFault::Dead, None);

            let mut disks = Vec::new();
            let mut moves = false;
            for fault in ended {
                let (disk, new_address) = match fault.what {
                    What::Kill { disk, new_address, .. } | What::Crash { disk, new_address } => (disk, new_address),
                    What::Reboot => (Disk::Intact, false),
                    _ => continue,
                };
                if disk == Disk::Restored && self.world.has_backup(host) {
                    self.world.count_hit(fault.id);
                }
                if !disks.contains(&disk) {
                    disks.push(disk);
                }
                moves |= new_address;
            }
            if disks.is_empty() {
                continue;
            }

            self.world.restart_after(host, &disks, moves);
            if self.overlaps.of(host, Part::Progress).next().is_some() {
                self.world.pause(host);
            }
        }
    }

    /// Brings a host without a process into the state that its remaining faults give it.
    fn keep_away(&mut self, host: HostId) {
        let latest = self.overlaps.of(host, Part::Process).next();
        self.world.set_fault(host, HostFault::Dead, latest.map(|fault| fault.id));
        self.world.set_power(host, !self.overlaps.is_off(host, self.world.now_us()));
    }

    /// The hosts of a fault, while it is on.
    fn active_hosts(&self, n: usize) -> Vec<HostId> {
        let fault = self.plan.faults.get(n).filter(|_| self.active.get(n) == Some(&true));
        fault.map(|fault| ids(&fault.hosts)).unwrap_or_default()
    }

    /// The daemons of a reboot get SIGTERM, and announce their restart.
    fn stop_daemons(&mut self, n: usize) {
        let grace_s = u16::try_from(self.plan.config().restart_grace.as_secs()).unwrap_or(u16::MAX);
        for host in self.active_hosts(n) {
            if grace_s > 0 && self.world.is_running(host) {
                self.world.announce_maintenance(host, grace_s);
            } else {
                self.world.kill(host);
            }
        }
    }

    fn power_off(&mut self, n: usize) {
        for host in self.active_hosts(n) {
            self.keep_away(host);
        }
    }

    fn stop_nodes(&mut self, fault: &Fault) {
        for host in ids(&fault.hosts) {
            if !self.world.is_running(host) && self.overlaps.of(host, Part::Process).count() > 1 {
                self.keep_away(host);
            }
        }
        let hosts: Vec<_> = ids(&fault.hosts).into_iter().filter(|host| self.world.is_running(*host)).collect();
        let is_observer = |host: &HostId| self.world.is_healthy(*host) && !hosts.contains(host);
        let observers: Vec<_> = self.world.running().filter(is_observer).collect();
        for host in hosts {
            self.world.set_fault(host, HostFault::Dead, Some(fault.id));
            self.world.count_hit(fault.id);
            match fault.what {
                What::Kill { announce_s: None, .. } => {
                    self.world.watch(host, Status::Down, &observers, true);
                    self.world.kill(host);
                }
                What::Crash { .. } => {
                    self.world.watch(host, Status::Down, &observers, true);
                    self.world.crash(host);
                }
                What::Kill { announce_s: Some(seconds), .. } => self.world.announce_maintenance(host, seconds),
                What::Reboot => self.world.announce_shutdown(host),
                _ => {
                    self.world.watch(host, Status::Left, &observers, false);
                    self.world.leave(host);
                }
            }
        }
    }

    fn attack(&mut self, n: usize) {
        let on = self.active.get(n).copied().unwrap_or_default();
        let Some((fault, rng)) = self.plan.faults.get(n).zip(self.rngs.get_mut(n)).filter(|_| on) else { return };
        for host in ids(&fault.hosts) {
            match fault.what {
                What::ForgedSpecs { .. } => self.world.send_forged_spec(fault.id, host, rng),
                What::Lies { .. } => self.world.tell_random_lie(fault.id, host, rng),
                _ => self.world.send_hostile_packet(fault.id, host, rng),
            }
        }
    }

    // ---- work load -----------------------------------------------------------------------------------------------

    fn operator_action(&mut self, n: usize) {
        let Some(action) = self.plan.operator_actions.get(n) else { return };
        let OperatorAction { subjects, reason, wait_for_acks, setting, .. } = action;
        let by = self.plan.operators(action, |host| self.world.is_running(HostId::new(host)));
        self.world.log_event(|| events::action(&self.plan, action, &by));
        for host in ids(&by) {
            let set = self.world.set_spec_and_wait(host, &ids(subjects), setting, reason.as_deref(), *wait_for_acks);
            if let Some((count, specs)) = self.measured.specs_set.get_mut(n).zip(set.ok()) {
                *count += specs.len() as u64;
            }
        }
    }

    fn write(&mut self, n: usize, turn: u64) {
        let Some(load) = self.plan.write_loads.get(n) else { return };
        self.world.log_event(|| events::write(&self.plan, load, turn));
        for host in ids(&load.writers(turn)) {
            let write = load.write(RngStreams::new(self.plan.seed), turn, host, self.world.addr(host).ip());
            match load.what {
                WriteKind::Mixed { waits, .. } => self.world.write_as_program(host, load.id, waits, write),
                _ => self.world.write(host, load.id, write),
            }
        }
    }

    fn poll_watcher(&mut self, n: usize) {
        let Some(WatcherPlan { on, bytes, drops_every, .. }) = self.plan.watchers.get(n) else { return };
        let bytes = bytes.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        ids(on).into_iter().for_each(|host| self.world.poll_watcher(n, host, bytes, *drops_every));
    }

    // ---- results -------------------------------------------------------------------------------------------------

    fn record_matrix(&mut self) {
        let hosts: Vec<_> = self.world.hosts().collect();
        let step = hosts.len().div_ceil(MATRIX_HOSTS_MAX).max(1);
        let hosts: Vec<_> = hosts.into_iter().step_by(step).collect();
        let letter = |observer: HostId, subject: HostId| match self.world.status(observer, subject) {
            _ if !self.world.is_running(observer) => 'x',
            _ if observer == subject => 'o',
            None => '.',
            Some(Status::Ready) => 'r',
            Some(Status::Suspect) => 's',
            Some(Status::Down) => 'd',
            Some(Status::Left) => 'l',
        };
        let rows = hosts.iter().map(|observer| hosts.iter().map(|subject| letter(*observer, *subject)).collect());
        self.measured.matrices.push(Matrix {
            at_us: self.world.now_us(),
            label: self.phase().to_owned(),
            rows: rows.collect(),
            hosts: hosts.iter().map(|host| host.index()).collect(),
        });
    }

    fn phase(&self) -> &'static str {
        let now_us = self.world.now_us();
        match self.plan.faults.iter().map(|fault| fault.at_us).min() {
            None => "without faults",
            Some(begin_us) if now_us < begin_us => "before the faults",
            Some(_) if now_us < self.plan.recovery.at_us => "during the faults",
            Some(_) => "after the faults",
        }
    }

    /// The outcome up to now. Bounds and the agreement after the faults have a meaning at the end only.
    pub(crate) fn outcome(&self) -> Outcome {
        let mut measured = self.measured.clone();
        (measured.services, measured.requests) = self.named_services.clients.results();
        metrics::conclude(&self.plan, &self.world, measured)
    }

    /// Makes the last checks.
    pub(crate) fn finish(&mut self) -> Outcome {
        self.measure_before(self.plan.span_us + 1);
        self.measured.agrees_at_end = self.agrees();
        self.world.audit_at_end();
        self.world.check_all();
        self.world.hosts().for_each(|host| self.world.reach_by_counters(host));
        let (hosts, are_all) = match self.plan.recovery.mode {
            Mode::Core => (ids(&self.plan.recovery.core), false),
            Mode::Heal => (self.world.hosts().collect(), true),
        };
        self.world.check_specs_agree(&hosts, are_all);
        self.world.check_endpoints_agree(&hosts);
        let observations = self.world.observations();
        let (isolated, suspicions) =
            (observations.counts().isolated_reports, observations.counts().suspicions_by_faulty);
        let crashes = observations.watches().iter().filter(|watch| watch.is_crash());
        let missed: Vec<_> = crashes.map(|watch| (watch.subject(), self.world.missed(watch))).collect();
        for (subject, missed) in missed {
            self.world.checks_mut().crash_seen(subject, missed);
        }
        self.world.checks_mut().isolated(isolated, suspicions);
        self.outcome()
    }
}
