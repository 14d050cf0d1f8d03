//! `--real`: carries out a plan on real daemons, in real time. Needs Linux and root.
//!
//! Each host of the plan is a set of namespaces on this machine (`hosts`) with a daemon (`daemons`). Faults of the network
//! are packets that nftables drops. `links` limits links. Other delays are not reproduced. `replay` makes the outcome from the recorded
//! event streams. `instances` runs the services, and `service_clients` asks for them. `program` adds a program of the user to each host.

mod daemons;
pub(crate) mod instances;
pub(crate) mod links;
pub(crate) mod program;
mod replay;
mod service_clients;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use gossip_sim::Plan;
use gossip_sim::results::outcome::{FaultLane, Outcome};
use gossip_sim::scenario::periods::Period;
use gossip_sim::scenario::plan::{
    Disk, Effect, Fault, HostPlan, Mode, OperatorAction, Path, REBOOT_OFF_US, REBOOT_STOP_US, SpecSetting, What,
};
use gossip_sim::scenario::write_workload::{FORMED_US, WriteKind, WriteLoad};
use gossipd::record::Role;
use serde_json::{Value, json};
use testkit::hosts::Namespace;

use self::daemons::{Daemon, Fleet, in_parallel, micros};
use self::instances::{INSTANCES_MAX, Listeners};
use self::links::Links;
use self::program::supervisor::Order;
use self::replay::Recording;
use super::note;

/// Their addresses are in one /24 network.
const HOSTS_MAX: usize = 250;
/// The processes of named services start and end within this time of their plan.
const SERVICES_TURN_US: u64 = 100_000;
const PROGRAMS: [&str; 6] = ["ip", "nft", "nsenter", "unshare", "hostname", "mount"];

/// A step of the plan. Numbers are indices into its lists.
#[derive(Debug, Clone, Copy)]
enum Step {
    FaultOn(usize),
    FaultOff(usize),
    /// The machines of a reboot stop their daemons, and later go off.
    StopDaemons(usize),
    PowerOff(usize),
    Operator(usize),
    Write(usize),
    /// The instances of named services start or end.
    Services,
}

/// Checks whether [`run`] is possible, before a long simulation.
pub(crate) fn prepare(plan: &Plan) -> anyhow::Result<()> {
    check(plan)?;
    gossipd()?;
    Namespace::new().map(drop).map_err(|error| anyhow!(error))
}

/// Runs `plan` on real daemons. Everything that it has created ends with it.
pub(crate) fn run(plan: &Plan) -> anyhow::Result<Outcome> {
    let program = gossipd()?;
    note(&format!("starting {} daemons", plan.hosts.len()));
    let fleet = Fleet::start(plan, &program, None)?;
    let listeners = Listeners::start(plan, &fleet)?;
    let mut steps = steps(plan);
    // Nothing happens before the first step.
    let from_us = steps.first().map_or(0, |(at_us, _)| at_us.saturating_sub(1_000_000)).max(FORMED_US);
    note(&format!("the cluster has formed; the run takes {} s", plan.span_us.saturating_sub(from_us) / 1_000_000));
    if !plan.instances.is_empty() {
        steps.extend(
            (from_us / SERVICES_TURN_US..plan.span_us / SERVICES_TURN_US)
                .map(|n| (n * SERVICES_TURN_US, Step::Services)),
        );
        steps.sort_by_key(|(at_us, _)| *at_us);
    }
    let mut run = Run { listeners, ..Run::new(plan, fleet, from_us) };
    for (at_us, step) in steps {
        run.sleep_until(at_us);
        run.step(step)?;
    }
    run.sleep_until(plan.span_us);
    Ok(run.outcome())
}

/// Refuses plans that only the simulator can carry out, and machines that lack something.
fn check(plan: &Plan) -> anyhow::Result<()> {
    let host = |host: &HostPlan| host.clone_of.is_none() && host.address_of.is_none();
    if plan.hosts.len() > HOSTS_MAX || !plan.hosts.iter().all(host) {
        bail!("--real runs up to {HOSTS_MAX} nodes, each with its own id and address");
    }
    if plan.instances.len() > INSTANCES_MAX {
        bail!("--real runs up to {INSTANCES_MAX} endpoints of services");
    }
    if plan.hunt.is_some() || plan.operator_actions.iter().any(|action| action.setting.is_of_cluster()) {
        bail!("--real cannot carry out a hunt, or set registers and tokens; run this plan without --real");
    }
    // A name goes into scripts and into the names of files.
    let is_plain = |name: &str| name.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter));
    let places = (0..plan.hosts.len()).map(|host| plan.location(host)).flat_map(|place| [place.region, place.zone]);
    if let Some(name) =
        plan.hosts.iter().map(|host| host.name.clone()).chain(places.flatten()).find(|name| !is_plain(name))
    {
        bail!("--real cannot call a host or its place {name:?}: use letters, digits and hyphens");
    }
    let is_possible = |fault: &&Fault| match fault.what {
        What::Kill { disk, new_address, announce_s } => disk == Disk::Intact && !new_address && announce_s.is_none(),
        What::Crash { disk, new_address } => disk == Disk::Intact && !new_address,
        What::Reboot | What::CrashService { .. } | What::Leave | What::Pause | What::Freeze | What::Link(_) => true,
        What::Net { effect, .. } => matches!(effect, Effect::Cut | Effect::Loss { .. }),
        _ => false,
    };
    let impossible = plan.faults.iter().find(|fault| !is_possible(fault)).map(|fault| fault.what.word());
    let write = |load: &&WriteLoad| !matches!(load.what, WriteKind::Scale { .. });
    if let Some(kind) = impossible.or_else(|| plan.write_loads.iter().find(write).map(|load| load.what.word())) {
        bail!(
            "--real cannot carry out `{kind}` as this plan has it; it can: crash, kill, leave and pause (without `disk`, \
             `new_address` and `announce_s`), reboot, crash-service, freeze, link, cut, loss, set-spec, scale"
        );
    }
    let shapes = plan.faults.iter().any(|fault| matches!(fault.what, What::Link(_)));
    let missing: Vec<_> =
        PROGRAMS.into_iter().chain(shapes.then_some("tc")).filter(|program| in_path(program).is_none()).collect();
    if !missing.is_empty() {
        bail!("--real needs these programs, which are not installed: {}", missing.join(", "));
    }
    Ok(())
}

fn in_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|program| program.is_file())
}

/// The daemon's program: beside this one, or in PATH.
fn gossipd() -> anyhow::Result<PathBuf> {
    let beside = std::env::current_exe().ok().and_then(|program| program.parent().map(|dir| dir.join("gossipd")));
    let found = beside.filter(|program| program.is_file()).or_else(|| in_path("gossipd"));
    found.ok_or_else(|| {
        anyhow!("--real needs the program gossipd beside gossip-sim or in PATH; `cargo build` builds it")
    })
}

/// All steps, by time. Faults without an end last until recovery, as in the simulator.
fn steps(plan: &Plan) -> Vec<(u64, Step)> {
    let mut steps = Vec::new();
    for (n, fault) in plan.faults.iter().enumerate() {
        let stays = fault.what.ends_process() || matches!(fault.what, What::CrashService { .. });
        let is_over = !stays && plan.recovery.mode == Mode::Heal;
        let until_us = fault.until_us.or_else(|| is_over.then_some(plan.recovery.at_us));
        let mut at_us = fault.at_us;
        let end_us = until_us.unwrap_or(plan.span_us);
        if let Some(flap) = fault.flap {
            while at_us + flap.on_us < end_us {
                steps.extend([(at_us, Step::FaultOn(n)), (at_us + flap.on_us, Step::FaultOff(n))]);
                at_us += flap.on_us + flap.off_us;
            }
        }
        if at_us < end_us {
            steps.push((at_us, Step::FaultOn(n)));
            steps.extend(until_us.map(|until_us| (until_us, Step::FaultOff(n))));
        }
        if fault.what == What::Reboot {
            steps.extend([(at_us + REBOOT_STOP_US, Step::StopDaemons(n)), (at_us + REBOOT_OFF_US, Step::PowerOff(n))]);
        }
    }
    steps.extend(plan.operator_actions.iter().enumerate().map(|(n, action)| (action.at_us, Step::Operator(n))));
    steps.extend(plan.write_loads.iter().enumerate().map(|(n, load)| (load.at_us, Step::Write(n))));
    steps.sort_by_key(|(at_us, _)| *at_us);
    steps
}

struct Run<'a> {
    plan: &'a Plan,
    listeners: Listeners,
    fleet: Fleet,
    links: Links,
    /// Time 0 of the plan, and the time of the plan at which the run has begun.
    began: Instant,
    from_us: u64,
    /// The reboots whose machines are off.
    off: BTreeSet<usize>,
    lanes: Vec<FaultLane>,
    /// A lane for each time that a fault was on.
    periods: Vec<FaultLane>,
    /// The index of the fault of each period.
    period_faults: Vec<usize>,
    /// The faults that are on, each with the index of its period.
    active: BTreeMap<usize, usize>,
}

impl<'a> Run<'a> {
    /// A run that is at the time `now_us` of its plan.
    fn new(plan: &'a Plan, fleet: Fleet, now_us: u64) -> Self {
        let began = Instant::now() - Duration::from_micros(now_us);
        Self {
            plan,
            fleet,
            listeners: Listeners::default(),
            links: Links::default(),
            began,
            from_us: now_us,
            off: BTreeSet::new(),
            lanes: plan.lanes(),
            periods: Vec::new(),
            period_faults: Vec::new(),
            active: BTreeMap::new(),
        }
    }

    /// What the daemons have listed. Faults of a program do not concern them.
    fn outcome(&self) -> Outcome {
        let mut lanes = self.lanes.clone();
        let of_program = lanes.iter_mut().zip(&self.plan.faults).filter(|(_, fault)| self.plan.hits_program(fault));
        of_program.for_each(|(lane, _)| lane.hosts.clear());
        let ids: Vec<_> = self.fleet.daemons.iter().map(|daemon| daemon.id).collect();
        let recording = Recording {
            began: self.began,
            from_us: self.from_us,
            ids: &ids,
            lanes: &lanes,
            periods: &self.periods_of_daemons(),
            records: &self.fleet.records(),
        };
        replay::outcome(self.plan, &recording)
    }

    fn periods_of_daemons(&self) -> Vec<Period<'a>> {
        let plan = self.plan;
        let period = |(n, lane): (&usize, &FaultLane)| {
            let fault = plan.faults.get(*n).filter(|fault| !plan.hits_program(fault))?;
            Some(Period { fault, time: lane.from_us..lane.to_us.unwrap_or(u64::MAX) })
        };
        self.period_faults.iter().zip(&self.periods).filter_map(period).collect()
    }

    fn hosts_of(&self, fault: usize) -> &'a [usize] {
        self.plan.faults.get(fault).map_or(&[], |fault| &fault.hosts)
    }

    fn sleep_until(&self, at_us: u64) {
        thread::sleep((self.began + Duration::from_micros(at_us)).saturating_duration_since(Instant::now()));
    }

    fn now_us(&self) -> u64 {
        micros(self.began, Instant::now())
    }

    fn step(&mut self, step: Step) -> anyhow::Result<()> {
        let (faults, actions) = (self.plan.faults.len(), self.plan.operator_actions.len());
        match step {
            Step::FaultOn(n) => {
                let now_us = self.now_us();
                self.active.insert(n, self.periods.len());
                self.period_faults.push(n);
                self.periods.extend(self.lanes.get(n).map(|lane| FaultLane {
                    from_us: now_us,
                    to_us: None,
                    ..lane.clone()
                }));
                let hits = self.begin(n)?;
                // A flapping fault begins when it is on for the first time.
                self.note(n, |lane| {
                    lane.from_us = if lane.from_us == 0 { now_us } else { lane.from_us };
                    (lane.to_us, lane.hits) = (None, lane.hits + hits);
                });
            }
            Step::FaultOff(n) => {
                let period = self.active.remove(&n);
                let hits = self.end(n)?;
                let now_us = self.now_us();
                if let Some(period) = period.and_then(|period| self.periods.get_mut(period)) {
                    period.to_us = Some(now_us);
                }
                self.note(n, |lane| (lane.to_us, lane.hits) = (Some(now_us), lane.hits + hits));
            }
            Step::StopDaemons(n) => _ = self.on(self.hosts_of(n), |daemon| daemon.signal("TERM"))?,
            Step::PowerOff(n) => {
                self.off.insert(n);
                self.on(self.hosts_of(n), |daemon| silence(daemon, n).and_then(|()| daemon.power_off()).map(|()| 1))?;
            }
            Step::Services => {
                let (periods, now_us) = (self.periods_of_daemons(), self.now_us());
                self.listeners.follow(self.plan, &self.fleet, &periods, now_us)?;
            }
            Step::Operator(n) => {
                let now_us = self.now_us();
                let Some(action) = self.plan.operator_actions.get(n) else { return Ok(()) };
                let hits = self.operate(action);
                self.note(faults + n, |lane| (lane.from_us, lane.to_us, lane.hits) = (now_us, Some(now_us), hits));
            }
            Step::Write(n) => {
                let now_us = self.now_us();
                let Some(load) = self.plan.write_loads.get(n) else { return Ok(()) };
                let hits = self.scale(load);
                let refused = (load.by.len() as u64).saturating_sub(hits);
                self.note(faults + actions + n, |lane| {
                    (lane.from_us, lane.to_us, lane.hits) = (now_us, Some(now_us), hits);
                    lane.refused = refused;
                });
            }
        }
        Ok(())
    }

    fn note(&mut self, lane: usize, change: impl FnOnce(&mut FaultLane)) {
        if let Some(lane) = self.lanes.get_mut(lane) {
            change(lane);
        }
    }

    /// Runs `work` on the daemons of these hosts, in parallel.
    fn on(&mut self, hosts: &[usize], work: impl Fn(&mut Daemon) -> anyhow::Result<u64> + Sync) -> anyhow::Result<u64> {
        let hit = self.fleet.daemons.iter_mut().enumerate().filter(|(host, _)| hosts.contains(host));
        in_parallel(hit.map(|(_, daemon)| daemon), work).map(|hits| hits.into_iter().sum())
    }

    /// Brings the processes of these hosts into the state that all their present faults give them. Returns the number of hosts.
    fn settle(&mut self, hosts: &[usize]) -> anyhow::Result<u64> {
        let plan = self.plan;
        let faults: Vec<_> =
            self.active.keys().filter_map(|n| Some((plan.faults.get(*n)?, self.off.contains(n)))).collect();
        self.on(hosts, |daemon| {
            let (mut of_daemon, mut of_program) = (Order::Run, Order::Run);
            let mut is_frozen = false;
            let mut shuts_down = false;
            for (fault, is_off) in &faults {
                let state = if plan.hits_program(fault) { &mut of_program } else { &mut of_daemon };
                match fault.what {
                    _ if !fault.hosts.contains(&daemon.host) => {}
                    What::Crash { .. } => return daemon.power_off().map(|()| 1),
                    What::Reboot if *is_off => return daemon.power_off().map(|()| 1),
                    What::Reboot => shuts_down = true,
                    What::Kill { .. } => *state = Order::Kill,
                    What::Pause if *state == Order::Run => *state = Order::Pause,
                    What::Freeze => is_frozen = true,
                    _ => {}
                }
            }
            // No daemon starts on a machine that shuts down.
            if shuts_down && !daemon.answers() {
                return Ok(1);
            }
            let unless_frozen = |state| if is_frozen && state == Order::Run { Order::Pause } else { state };
            daemon.set_state(unless_frozen(of_daemon))?;
            daemon.order(unless_frozen(of_program))?;
            daemon.order(if is_frozen { Order::Freeze } else { Order::Thaw }).map(|()| 1)
        })
    }

    /// The hosts that lose packets on a path.
    fn receivers(&self, path: &Path) -> Vec<usize> {
        let hosts = 0..self.plan.hosts.len();
        hosts.clone().filter(|to| hosts.clone().any(|from| is_affected(path, from, *to))).collect()
    }

    /// Begins a fault. Returns the number of hosts that it affected at once.
    fn begin(&mut self, n: usize) -> anyhow::Result<u64> {
        let plan = self.plan;
        let Some(fault) = plan.faults.get(n) else { return Ok(0) };
        match &fault.what {
            What::Kill { .. } | What::Pause => self.settle(&fault.hosts),
            // Packets are dropped first: a host without power sends neither TCP resets nor ICMP errors.
            What::Crash { .. } => self.on(&fault.hosts, |daemon| {
                silence(daemon, n)?;
                daemon.power_off()?;
                if plan.program.as_ref().is_some_and(|program| program.cleared.contains(&fault.id)) {
                    program::host::clear(&daemon.namespace, &daemon.ip())?;
                }
                Ok(1)
            }),
            What::Reboot => self.on(&fault.hosts, |daemon| daemon.signal("PWR")),
            What::CrashService { .. } => Ok(fault.hosts.len() as u64),
            What::Freeze => {
                self.on(&fault.hosts, |daemon| silence(daemon, n).map(|()| 1))?;
                self.settle(&fault.hosts)
            }
            What::Link(link) => {
                for host in &fault.hosts {
                    self.links.shape(&self.fleet, *host, n, link)?;
                }
                Ok(fault.hosts.len() as u64)
            }
            What::Leave => self.on(&fault.hosts, |daemon| {
                daemon.request("POST", "/v1/cluster/leave", &json!({ "force": true })).map(|_: Value| 1)
            }),
            What::Net { path, effect } => {
                let chance = match effect {
                    Effect::Loss { ppm } => format!("numgen random mod 1000000 < {ppm} "),
                    _ => String::new(),
                };
                let udp = if path.udp_only { "meta l4proto udp " } else { "" };
                // A program can send from any IP address.
                let macs: Vec<_> = self.fleet.daemons.iter().map(|daemon| daemon.mac.clone()).collect();
                self.on(&self.receivers(path), |daemon| {
                    let senders = macs.iter().enumerate().filter(|(from, _)| is_affected(path, *from, daemon.host));
                    let from = senders.map(|(_, mac)| mac.as_str()).collect::<Vec<_>>().join(", ");
                    filter(daemon, n, &format!("{udp}ether saddr {{ {from} }} {chance}counter drop"), "")?;
                    Ok(0)
                })
            }
            _ => Ok(0),
        }
    }

    /// Ends a fault. Returns the number of packets that it has dropped.
    fn end(&mut self, n: usize) -> anyhow::Result<u64> {
        let Some(fault) = self.plan.faults.get(n) else { return Ok(0) };
        match &fault.what {
            What::Kill { .. } | What::Pause => self.settle(&fault.hosts).map(|_| 0),
            What::Leave => {
                for host in &fault.hosts {
                    if let Err(error) = self.fleet.join_again(self.plan, *host) {
                        note(&format!("refused: {error:#}"));
                    }
                }
                Ok(0)
            }
            What::Link(_) => self.links.unshape(&self.fleet, n).map(|()| 0),
            What::Crash { .. } | What::Reboot | What::Freeze => {
                self.on(&fault.hosts, |daemon| remove_filter(daemon, n))?;
                self.settle(&fault.hosts).map(|_| 0)
            }
            What::Net { path, .. } => self.on(&self.receivers(path), |daemon| remove_filter(daemon, n)),
            _ => Ok(0),
        }
    }

    /// Sets specs, as the operators of the plan do. Returns how many were accepted.
    fn operate(&self, action: &OperatorAction) -> u64 {
        let name = |host: &usize| self.fleet.daemons.get(*host).and_then(|daemon| daemon.id).map(|id| id.to_string());
        let (what, body) = match &action.setting {
            SpecSetting::Availability { to } => ("update", json!({ "availability": to })),
            SpecSetting::Role { to } => ("update", json!({ "role": to, "force": *to == Role::Worker })),
            SpecSetting::Label { key, value: Some(value) } => ("update", json!({ "labels_add": { (key): value } })),
            SpecSetting::Label { key, value: None } => ("update", json!({ "labels_rm": [key] })),
            SpecSetting::Remove => ("remove", json!({ "force": true })),
            // `check` has refused them.
            SpecSetting::Register { .. } | SpecSetting::Token { .. } => return 0,
        };
        let mut accepted = 0;
        let by = self.plan.operators(action, |host| self.fleet.daemons.get(host).is_some_and(Daemon::answers));
        for daemon in by.iter().filter_map(|host| self.fleet.daemons.get(*host)) {
            for subject in action.subjects.iter().filter_map(name) {
                let answer: anyhow::Result<Value> =
                    daemon.request("POST", &format!("/v1/members/{subject}/{what}"), &body);
                accepted += count(answer);
            }
        }
        accepted
    }

    /// Sets the number of endpoints. Returns on how many nodes it succeeded.
    fn scale(&mut self, load: &WriteLoad) -> u64 {
        let WriteKind::Scale { count: endpoints } = load.what else { return 0 };
        let endpoints: Vec<_> = (0..endpoints).map(|slot| instances::task(self.plan, slot)).collect();
        let body = json!({ "endpoints": endpoints });
        let result =
            self.on(&load.by, |daemon| Ok(count(daemon.request::<Value>("PUT", "/v1/networks/host/endpoints", &body))));
        result.unwrap_or_default()
    }
}

fn is_affected(path: &Path, from: usize, to: usize) -> bool {
    from != to && path.affects(from, to)
}

/// 1 for a request that was accepted. The reason of a refusal goes to standard error.
fn count(answer: anyhow::Result<Value>) -> u64 {
    match answer {
        Ok(_) => 1,
        Err(error) => {
            note(&format!("refused: {error:#}"));
            0
        }
    }
}

/// Drops all packets of a host.
fn silence(daemon: &Daemon, fault: usize) -> anyhow::Result<()> {
    filter(daemon, fault, "iifname eth1 counter drop", "oifname eth1 counter drop")
}

/// Adds nftables rules for incoming and outgoing packets. Each fault has its own table.
fn filter(daemon: &Daemon, fault: usize, incoming: &str, outgoing: &str) -> anyhow::Result<()> {
    let script = format!(
        "nft 'table inet fault{fault} {{
           chain in {{ type filter hook prerouting priority 0; {incoming}; }}
           chain out {{ type filter hook output priority 0; {outgoing}; }}
         }}'"
    );
    daemon.namespace.sh(&script).map(drop).map_err(|error| anyhow!(error))
}

/// Removes the rules of a fault. Returns the number of packets that they have dropped.
fn remove_filter(daemon: &Daemon, fault: usize) -> anyhow::Result<u64> {
    let script = format!("nft list table inet fault{fault}; nft delete table inet fault{fault}");
    let rules = daemon.namespace.sh(&script).map_err(|error| anyhow!(error))?;
    let words: Vec<_> = rules.split_whitespace().collect();
    let counters = words.windows(2).filter(|two| two.first() == Some(&"packets"));
    Ok(counters.filter_map(|two| two.last()?.parse::<u64>().ok()).sum())
}
