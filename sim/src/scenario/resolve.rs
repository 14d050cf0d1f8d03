//! Makes a plan from a scenario file and a seed: evaluates selectors, and converts milliseconds to microseconds.
//!
//! If the regions have names, their nodes get endpoints once the cluster has formed, and the plan measures requests.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use gossipd::record::Role;
use rand::RngExt as _;

use super::file::{Extra, File, Prefer, Range, RecoveryFile, RegionFile, ScenarioEvent, Selector, Start, WatcherFile};
use super::instances::Instance;
use super::kinds::{self, EventClass};
use super::mistake::{Mistake, unknown};
use super::nodes::NodeFile;
use super::plan::{
    Bound, DiskTrouble, Effect, Fault, Flap, HostPlan, IDS_PER_EVENT, Link, Mode, OperatorAction, PPM, Path, Plan,
    REBOOT_OFF_US, Recovery, SpecSetting, What,
};
use super::program::{ProgramPlan, Target};
use super::recovery_time::default_within_ms;
use super::regions::Regions;
use super::select::SelectorContext;
use super::task_hosts::{Steps, TaskHost};
use super::watch_workload::WatcherPlan;
use super::write_workload::{FIRST_ENDPOINTS_ID, FORMED_US, NETWORK, SCALE_MAX, WriteKind, WriteLoad};
use super::{hunt, named_services};
use crate::results::metrics::FIGURES;
use crate::results::outcome::Protocol;
use crate::world::rng::{Purpose, RngStreams};

const MS: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;
/// Longest run, in seconds: a week. What it records has to fit into memory.
const RUN_S_MAX: u64 = 604_800;

/// In a file with `[[region]]`, events begin a little after the nodes have got their endpoints.
const FIRST_EVENT_MS: u64 = 5_000;
/// From the announcement of a reboot until the boot, unless the event says otherwise.
const REBOOT_MS: u64 = 60_000;

/// The plan, and what each event of the file has become in it.
pub(super) fn resolve(file: &File, label: &str, seed: u64) -> Result<(Plan, Vec<Steps>), Mistake> {
    let rng = RngStreams::new(seed);
    let regions = Regions::new(&file.region, &file.node, file.nodes, &file.network)?;
    let context = SelectorContext { rng, regions: &regions, groups: &file.groups };
    let has_names = !regions.names().is_empty();
    let hosts = all_hosts(file, &context, has_names)?;
    let instances = named_services::instances(file, &context)?;
    let Events { faults, operator_actions, write_loads, steps } = events(file, &context, &instances)?;
    let recovery = recovery(file, &context, (&faults, &instances), last_us(&hosts, &operator_actions, &write_loads))?;
    let span_us = span_us(file, &recovery, has_names)?;
    let plan = Plan {
        scenario: format!("{label} {}", file.name).trim_end().to_owned(),
        about: file.about.clone(),
        seed,
        span_us,
        measure_from_us: file.measure_from_s * SECOND_US,
        protocol: Protocol::Gossipd,
        profile: file.profile.unwrap_or_default(),
        is_profile_assumed: file.profile.is_none() && file.number.is_empty(),
        down_after_ms: file.down_after_ms,
        restart_grace_s: file.restart_grace_s,
        forget_after_us: None,
        idle_faults: file.generate.is_some() || has_names,
        checks: file.checks.clone(),
        matrices_us: matrices(&file.matrices_s, &faults, &recovery, span_us),
        network: regions.network(&file.network),
        costs: file.costs,
        regions: regions.names().to_vec(),
        prefers_region: file.prefer == Some(Prefer::Region),
        prefers_zone: file.prefer == Some(Prefer::Zone),
        recovery,
        bounds: [bounds(file)?, named_services::bounds(file, &instances)?].concat(),
        faults,
        operator_actions,
        write_loads,
        history: if file.watcher.is_empty() { 0 } else { file.history },
        watchers: file.watcher.iter().map(|file| watcher(file, &context)).collect::<Result<_, _>>()?,
        instances,
        services: None,
        program: None,
        hunt: None,
        hosts,
    };
    match file.generate.as_deref() {
        Some("hunt") => Ok((hunt::draw(plan), steps)),
        None => Ok((plan, steps)),
        Some(other) => {
            Err(Mistake::from(unknown("generator", other, ["hunt", "exhaustive-partitions"])).within("generate"))
        }
    }
}

#[derive(Default)]
struct Events {
    faults: Vec<Fault>,
    operator_actions: Vec<OperatorAction>,
    write_loads: Vec<WriteLoad>,
    steps: Vec<Steps>,
}

/// The first endpoints of the nodes, and the events of the file.
fn events(file: &File, context: &SelectorContext<'_>, instances: &[Instance]) -> Result<Events, Mistake> {
    let has_names = !context.regions.names().is_empty();
    let mut events = Events::default();
    let Events { faults, operator_actions, write_loads, steps } = &mut events;
    if has_names && file.program.is_none() {
        write_loads.extend(first_endpoints(file, context.regions));
    }

    for (n, event) in file.event.iter().enumerate() {
        let wrong = |error: Mistake| error.within(n).within("event");
        if has_names && event.at_ms < FIRST_EVENT_MS {
            let message = "events begin at 5_000 milliseconds, because the cluster forms first; 8 s is 8_000";
            return Err(wrong(Mistake::from(message).within("at_ms")));
        }
        let event = &delayed(event, context.rng, n);
        let (first_fault, first_action) = (faults.len(), operator_actions.len());
        match kinds::class(&event.kind) {
            Some(EventClass::Write) => write_loads.extend(event_writes(event, context, n as u64).map_err(wrong)?),
            Some(EventClass::Operator) => {
                operator_actions.extend(event_operator_actions(event, context, n as u64).map_err(wrong)?);
            }
            _ => faults.extend(event_faults(event, context, instances, n as u64).map_err(wrong)?),
        }
        steps.push(Steps { faults: first_fault..faults.len(), actions: first_action..operator_actions.len() });
    }
    Ok(events)
}

/// The hosts of the cluster, and then the extra hosts.
fn all_hosts(file: &File, context: &SelectorContext<'_>, has_names: bool) -> Result<Vec<HostPlan>, Mistake> {
    let mut hosts = if has_names { named_hosts(file, context.regions) } else { starts(&file.start, context)? };
    for (n, extra) in file.extra.iter().enumerate() {
        hosts.push(extra_host(extra, context, n)?);
    }
    Ok(hosts)
}

/// The time of the last start, operator action or write.
fn last_us(hosts: &[HostPlan], actions: &[OperatorAction], loads: &[WriteLoad]) -> u64 {
    let written_us = loads.iter().map(|load| load.until_us.unwrap_or(load.at_us));
    let set_us = actions.iter().map(|action| action.at_us).chain(written_us);
    set_us.chain(hosts.iter().map(|host| host.start_us)).max().unwrap_or_default()
}

/// An event at the time that the seed chooses within its `vary_ms`.
fn delayed(event: &ScenarioEvent, rng: RngStreams, n: usize) -> ScenarioEvent {
    let delay_ms = rng.named(Purpose::FaultTargets, &format!("time {n}")).random_range(0..=event.vary_ms);
    ScenarioEvent { at_ms: event.at_ms + u64::from(delay_ms), ..event.clone() }
}

/// The program of the file at `path`, if it has one.
pub(super) fn program(
    file: &File,
    path: &str,
    faults: &[Fault],
    task_hosts: Vec<TaskHost>,
) -> Result<Option<ProgramPlan>, Mistake> {
    let hits_program = |event: &ScenarioEvent| event.target == Target::Program;
    let Some(run) = &file.program else {
        let missing = Mistake::from("this needs a section [program] with a `command`");
        let key_of_program = |(n, event): (usize, &ScenarioEvent)| {
            let keys =
                [("target", hits_program(event)), ("clear", event.clear), ("probe_ms", event.probe_ms.is_some())];
            keys.into_iter().find(|(_, is_set)| *is_set).map(|(key, _)| (n, key))
        };
        return match file.event.iter().enumerate().find_map(key_of_program) {
            Some((n, key)) => Err(missing.within(key).within(n).within("event")),
            None if file.services.is_empty() => Ok(None),
            None => Err(missing.within("service").within("expect")),
        };
    };
    let has_probe_ms = run.probe_ms.is_some() || file.event.iter().any(|event| event.probe_ms.is_some());
    let checks_nothing =
        run.check.is_empty() && run.probe.is_empty() && file.services.values().all(|bounds| bounds.replicas == 0);
    let mistakes = [
        (run.command.is_empty(), "`command` is empty; write for example [\"python3\", \"scheduler.py\"]"),
        (file.region.is_empty(), "a program needs hosts with names: add a [[region]] with `name` and `nodes`"),
        (checks_nothing, "any program would pass: add [expect.service.NAME] with `replicas`, or a `check`"),
        (has_probe_ms && run.probe.is_empty(), "`probe_ms` bounds nothing: add a `probe`"),
        (file.recovery.at_ms.is_some(), "the run has to outlast its last event: remove `at_ms` from [recovery]"),
    ];
    if let Some((_, message)) = mistakes.into_iter().find(|(is_made, _)| *is_made) {
        return Err(Mistake::from(message).within("program"));
    }
    if let Some(n) = file.event.iter().position(|event| kinds::class(&event.kind) == Some(EventClass::Write)) {
        let message = "this event would replace the endpoints of the program: remove it";
        return Err(Mistake::from(message).within("kind").within(n).within("event"));
    }
    if let Some(n) = file.event.iter().position(|event| event.kind == "reboot") {
        let message = "a program is not stopped in order: use `crash` with `for_ms`";
        return Err(Mistake::from(message).within("kind").within(n).within("event"));
    }
    // Such a fault would heal with the last event, which may be its own start.
    let is_endless = |fault: &&Fault| {
        fault.until_us.is_none() && matches!(fault.what, What::Net { .. } | What::Pause | What::Freeze | What::Link(_))
    };
    if let Some(fault) = faults.iter().find(is_endless).filter(|_| file.recovery.mode == Mode::Heal) {
        let n = usize::try_from(fault.id / IDS_PER_EVENT).unwrap_or_default();
        return Err(Mistake::from("with a program, this event needs an end: add `for_ms`").within(n).within("event"));
    }
    let event = |id: u64| file.event.get(usize::try_from(id / IDS_PER_EVENT).ok()?);
    let ids = || faults.iter().map(|fault| fault.id);
    Ok(Some(ProgramPlan {
        file: path.into(),
        faults: ids().filter(|id| event(*id).is_some_and(hits_program)).collect(),
        cleared: ids().filter(|id| event(*id).is_some_and(|event| event.clear)).collect(),
        probes_ms: ids().filter_map(|id| Some((id, event(id)?.probe_ms?))).collect(),
        task_hosts,
        run: run.clone(),
        services: file.services.clone(),
    }))
}

/// The bounds on figures.
fn bounds(file: &File) -> Result<Vec<Bound>, Mistake> {
    let of_runs = file.expect.keys().map(|name| ("expect", name));
    let mut expected = of_runs.chain(file.expect_sweep.keys().map(|name| ("expect_sweep", name)));
    if let Some((section, wrong)) = expected.find(|(_, name)| !FIGURES.contains(&name.as_str())) {
        return Err(Mistake::from(unknown("figure", wrong, FIGURES)).within(wrong).within(section));
    }
    let bounds = file.expect.iter().map(|(name, range)| {
        let Range { at_least, at_most } = *range;
        Bound { name: name.clone(), at_least, at_most }
    });
    let mut bounds: Vec<_> = bounds.collect();
    // Without a bound, it is still a result that sweeps summarise.
    let measured = "requests_disturbed_us";
    let has_endpoints =
        !file.service.is_empty() || file.region.iter().any(|region| unnamed_endpoints(file, region) > 0);
    if has_endpoints && !file.expect.contains_key(measured) {
        bounds.push(Bound { name: measured.to_owned(), at_least: None, at_most: None });
    }
    Ok(bounds)
}

/// The length of the run. It includes the time that nodes have to agree after the faults.
fn span_us(file: &File, recovery: &Recovery, has_names: bool) -> Result<u64, Mistake> {
    let needed_s = (recovery.at_us + recovery.within_us).div_ceil(SECOND_US);
    match file.seconds {
        Some(seconds) if has_names && seconds < needed_s => {
            let message =
                format!("the run must last {needed_s} seconds, so that the nodes can agree after the last event");
            Err(Mistake::from(message).within("seconds"))
        }
        given => match given.unwrap_or(needed_s) {
            seconds @ 0..=RUN_S_MAX => Ok(seconds * SECOND_US),
            seconds => {
                let message = format!("a run lasts {RUN_S_MAX} seconds at most, and this one would last {seconds}");
                Err(Mistake::from(message).within("seconds"))
            }
        },
    }
}

/// The hosts of regions with names. All know the first host of each region.
fn named_hosts(file: &File, regions: &Regions) -> Vec<HostPlan> {
    let contacts: Vec<_> = (0..regions.names().len()).flat_map(|region| regions.first(region, 1)).collect();
    let managers = file.region.iter().enumerate().flat_map(|(n, region)| {
        let count = region.managers.unwrap_or_else(|| usize::from(n == 0 && region.nodes > 0));
        regions.first(n, count)
    });
    let managers: BTreeSet<_> = managers.collect();
    let host = |n| HostPlan {
        name: regions.host_name(n).unwrap_or_default(),
        start_us: n as u64 * file.start.stagger_us,
        contacts: contacts.iter().copied().filter(|contact| *contact != n).collect(),
        region: regions.of(n),
        zone: regions.zone(n),
        manager: regions.listed(n).map_or(n > 0 && managers.contains(&n), |node| node.role == Some(Role::Manager)),
        location: regions.listed(n).map(NodeFile::location),
        attached: true,
        ..HostPlan::default()
    };
    (0..regions.hosts()).map(host).collect()
}

/// The number of endpoints without a name on each counted node of a region.
fn unnamed_endpoints(file: &File, region: &RegionFile) -> u32 {
    if region.nodes > 0 && file.service.is_empty() { region.endpoints.unwrap_or(1) } else { 0 }
}

/// The endpoints that the nodes of each region have from the start.
fn first_endpoints(file: &File, regions: &Regions) -> Vec<WriteLoad> {
    let of_region = |(id, (n, region)): (u64, (usize, &RegionFile))| WriteLoad {
        id,
        at_us: FORMED_US,
        until_us: None,
        every_us: 0,
        by: regions.first(n, region.nodes).collect(),
        network: NETWORK,
        what: WriteKind::Scale { count: unnamed_endpoints(file, region) },
    };
    let with_endpoints = file.region.iter().enumerate().filter(|(_, region)| unnamed_endpoints(file, region) > 0);
    (FIRST_ENDPOINTS_ID..).zip(with_endpoints).map(of_region).collect()
}

/// The default times for status matrices: before the faults, in their middle, at their end, and after recovery.
fn matrices(wanted_s: &[u64], faults: &[Fault], recovery: &Recovery, span_us: u64) -> Vec<u64> {
    let begins_us = faults.iter().map(|fault| fault.at_us).min();
    match begins_us {
        _ if !wanted_s.is_empty() => wanted_s.iter().map(|s| s * SECOND_US).collect(),
        None => vec![span_us],
        Some(begins_us) => {
            let ends_us = recovery.at_us.saturating_sub(1_000).max(begins_us);
            let middle_us = u64::midpoint(begins_us, ends_us);
            let mut all =
                vec![begins_us.saturating_sub(1_000), middle_us, ends_us, recovery.at_us + recovery.within_us];
            all.dedup();
            all.retain(|at_us| *at_us <= span_us);
            all
        }
    }
}

fn starts(start: &Start, context: &SelectorContext<'_>) -> Result<Vec<HostPlan>, String> {
    let Start { stagger_us, contacts, warm, managers, attached, late, late_ms } = start;
    let attached = attached.as_ref().map_or(Ok(Vec::new()), |attached| context.select(attached, "attached"))?;
    let late = late.as_ref().map_or(Ok(Vec::new()), |late| context.select(late, "late"))?;
    let mut late_us = late_ms * MS;
    let mut start_us = 0;
    let host = |n| {
        let is_late = late.binary_search(&n).is_ok();
        let clock = if is_late { &mut late_us } else { &mut start_us };
        let at_us = *clock;
        let is_warm = *warm && !is_late;
        *clock += if is_warm { 0 } else { *stagger_us };
        HostPlan {
            start_us: at_us,
            contacts: (0..*contacts).filter(|contact| *contact != n).collect(),
            region: context.regions.of(n),
            warm: is_warm,
            manager: n > 0 && n < *managers,
            attached: attached.binary_search(&n).is_ok(),
            ..HostPlan::default()
        }
    };
    Ok((0..context.regions.hosts()).map(host).collect())
}

fn extra_host(extra: &Extra, context: &SelectorContext<'_>, n: usize) -> Result<HostPlan, String> {
    let Extra { at_ms, clone_of, address_of } = extra;
    let one = |selector: &Option<Selector>| match selector {
        Some(selector) => Ok::<_, String>(context.select(selector, &format!("extra {n}"))?.first().copied()),
        None => Ok(None),
    };
    Ok(HostPlan {
        start_us: at_ms * MS,
        contacts: vec![0, 1],
        clone_of: one(clone_of)?,
        address_of: one(address_of)?,
        ..HostPlan::default()
    })
}

fn watcher(file: &WatcherFile, context: &SelectorContext<'_>) -> Result<WatcherPlan, String> {
    let WatcherFile { on, at_ms, every_ms, bytes, stalls_ms, drops_every } = file;
    Ok(WatcherPlan {
        // The word seeds the random choice of hosts: another one would change the runs.
        on: context.select(on, "reader")?,
        at_us: at_ms * MS,
        every_us: every_ms * MS,
        bytes: *bytes,
        stalls_us: stalls_ms.map(|(from, until)| (from * MS, until * MS)),
        drops_every: *drops_every,
    })
}

const BEYOND_BOUND_MS: u64 = 3_000;

fn recovery(
    file: &File,
    context: &SelectorContext<'_>,
    (faults, instances): (&[Fault], &[Instance]),
    last_us: u64,
) -> Result<Recovery, String> {
    let RecoveryFile { at_ms, within_ms: limit_ms, mode, core } = &file.recovery;
    let over_us = faults.iter().map(|fault| fault.until_us.unwrap_or(fault.at_us)).max();
    let at_us = at_ms.map_or_else(|| over_us.unwrap_or_default().max(last_us), |ms| ms * MS);
    // With regions, a run that is too short is refused.
    let last_us =
        file.seconds.filter(|_| file.region.is_empty()).map_or(u64::MAX, |seconds| seconds.saturating_mul(SECOND_US));
    let at_us = at_us.min(last_us);
    let core = match (mode, core) {
        (Mode::Heal, _) => Vec::new(),
        (Mode::Core, Some(core)) => context.select(core, "core")?,
        (Mode::Core, None) => {
            let touched: BTreeSet<_> = faults.iter().flat_map(|fault| fault.hosts.iter().copied()).collect();
            (0..context.regions.hosts()).filter(|host| !touched.contains(host)).collect()
        }
    };
    let services_ms = instances.iter().map(|instance| instance.settle_us(faults) / MS).max().unwrap_or_default();
    let limit_ms =
        limit_ms.unwrap_or_else(|| services_ms + default_within_ms(file, faults, context.regions.hosts(), at_us));
    // A run has to outlast the bounds of services, or it could not break them.
    let profile = file.profile.unwrap_or_default();
    let bounds_ms = file.services.values().map(|bounds| bounds.missing_ms(profile).max(bounds.surplus_after_heal_ms));
    let within_ms = bounds_ms.map(|ms| u64::from(ms) + BEYOND_BOUND_MS).fold(limit_ms, u64::max);
    Ok(Recovery { at_us, within_us: within_ms * MS, mode: *mode, core })
}

/// Seeds the random selections of an event. Another text would change all runs with such selections.
fn event_seed(n: u64) -> String {
    format!("act {n}")
}

/// The hosts in a field of an event.
fn select(
    context: &SelectorContext<'_>,
    (key, selector): (&str, &Option<Selector>),
    seed: &str,
) -> Result<Option<Vec<usize>>, Mistake> {
    let selected = selector.as_ref().map(|selector| context.select(selector, seed)).transpose();
    selected.map_err(|error| Mistake::from(error).within(key))
}

/// The operator actions of one event: one for all nodes, or one for each node if they follow each other.
fn event_operator_actions(
    event: &ScenarioEvent,
    context: &SelectorContext<'_>,
    n: u64,
) -> Result<Vec<OperatorAction>, Mistake> {
    let seed = event_seed(n);
    let subjects = select(context, ("hosts", &event.hosts), &seed)?;
    let subjects = subjects.ok_or("`hosts` is missing: which nodes does it change?")?;
    // With named regions, the first manager that runs does it.
    let anyone = if context.regions.names().is_empty() { vec![0] } else { Vec::new() };
    let by = select(context, ("by", &event.by), &format!("{seed} by"))?.unwrap_or(anyone);
    let label = event.label.as_ref().map(|label| match label.split_once('=') {
        Some((key, value)) => SpecSetting::Label { key: key.to_owned(), value: Some(value.to_owned()) },
        None => SpecSetting::Label { key: label.clone(), value: None },
    });
    let all = [
        event.availability.map(|to| SpecSetting::Availability { to }),
        event.role.map(|to| SpecSetting::Role { to }),
        label,
        event.remove.then_some(SpecSetting::Remove),
    ];
    let mut settings = all.into_iter().flatten();
    let (Some(setting), None) = (settings.next(), settings.next()) else {
        return Err("set exactly one of `availability`, `role`, `label` and `remove`".into());
    };
    let operator_action = |number: u64, subjects: Vec<usize>| OperatorAction {
        at_us: (event.at_ms + number * event.each_ms.unwrap_or_default()) * MS,
        by: by.clone(),
        subjects,
        reason: event.reason.clone(),
        wait_for_acks: event.wait_for_acks,
        setting: setting.clone(),
    };
    Ok(match event.each_ms {
        None => vec![operator_action(0, subjects)],
        Some(_) => (0..).zip(subjects).map(|(number, host)| operator_action(number, vec![host])).collect(),
    })
}

/// The writes of one event: one for all owners, or one for each owner if they follow each other.
fn event_writes(event: &ScenarioEvent, context: &SelectorContext<'_>, n: u64) -> Result<Vec<WriteLoad>, Mistake> {
    let by = select(context, ("hosts", &event.hosts), &event_seed(n))?;
    let by = by.ok_or("`hosts` is missing: whose endpoints does it change?")?;
    let count = event.count.unwrap_or(1);
    if event.kind == "scale" && event.count.is_none() {
        return Err("`count` is missing: how many endpoints does each node have from then on?".into());
    }
    if event.kind == "scale" && count > SCALE_MAX {
        return Err(Mistake::from(format!("a node has at most {SCALE_MAX} endpoints")).within("count"));
    }
    let what = match event.kind.as_str() {
        "attach" => WriteKind::Attach,
        "detach" => WriteKind::Detach,
        "scale" => WriteKind::Scale { count },
        _ => WriteKind::Endpoints {
            count,
            slots: event.slots.unwrap_or(count),
            gone_percent: event.gone_percent,
            bytes: u32::try_from(event.bytes).unwrap_or(u32::MAX),
        },
    };
    let write_load = |number: u64, by: Vec<usize>| {
        let at_us = (event.at_ms + number * event.each_ms.unwrap_or_default()) * MS;
        let until_us = event.for_ms.map(|ms| at_us + ms * MS);
        let id = n * IDS_PER_EVENT + number;
        WriteLoad { id, at_us, until_us, every_us: event.every_us, by, network: event.network.unwrap_or(NETWORK), what }
    };
    Ok(match event.each_ms {
        None => vec![write_load(0, by)],
        Some(_) => (0..).zip(by).map(|(number, host)| write_load(number, vec![host])).collect(),
    })
}

/// The faults of one event: one for all hosts, or one for each host if they follow each other.
fn event_faults(
    event: &ScenarioEvent,
    context: &SelectorContext<'_>,
    instances: &[Instance],
    n: u64,
) -> Result<Vec<Fault>, Mistake> {
    let seed = event_seed(n);
    let selected = select(context, ("hosts", &event.hosts), &seed)?;
    if PPM_KINDS.contains(&event.kind.as_str()) && !(1..=PPM).contains(&event.ppm) {
        let message = "`ppm` is a share in parts per million, from 1 to 1_000_000: 5 % is 50_000";
        return Err(Mistake::from(message).within("ppm"));
    }
    let pairs = match event.ring_reach {
        Some(reach) => ring(context.regions.hosts(), reach),
        None => event.pairs.clone(),
    };
    let (from, to) = (select(context, ("from", &event.from), &seed)?, select(context, ("to", &event.to), &seed)?);
    let path = match (from, to, &selected) {
        (None, None, Some(hosts)) if pairs.is_empty() => around(hosts, context.regions.hosts()),
        (from, to, _) => {
            let (from, to) = (from.unwrap_or_default(), to.unwrap_or_default());
            Path { from, to, both: event.both, pairs, udp_only: false }
        }
    };
    let path = Path { udp_only: event.udp_only, ..path };
    let what = what(event, &path)?;
    let is_empty = path.pairs.is_empty() && (path.from.is_empty() || path.to.is_empty());
    let hosts = match (selected, &what) {
        (_, What::Net { .. }) if is_empty => {
            return Err("whose packets does it affect? Set `hosts`, or both `from` and `to`".into());
        }
        (selected, What::CrashService { .. }) => {
            named_services::crashed_hosts(instances, event.service.as_deref(), selected)?
        }
        (Some(hosts), _) => hosts,
        (None, What::Net { effect: Effect::Cut, .. }) if context.regions.is_link(&path) => Vec::new(),
        (None, What::Net { .. }) => touched(&path),
        (None, _) => return Err("`hosts` is missing: which hosts does it affect?".into()),
    };
    let for_ms = if what == What::Reboot { Some(reboot_ms(event)?) } else { event.for_ms };
    let fault = |number: u64, at_us: u64, hosts: Vec<usize>| Fault {
        id: n * IDS_PER_EVENT + number,
        at_us,
        until_us: for_ms.map(|ms| at_us + ms * MS),
        hosts,
        flap: event.on_ms.zip(event.off_ms).map(|(on_ms, off_ms)| Flap { on_us: on_ms * MS, off_us: off_ms * MS }),
        what: what.clone(),
    };
    Ok(match event.each_ms {
        None => vec![fault(0, event.at_ms * MS, hosts)],
        Some(each_ms) => (0..)
            .zip(hosts)
            .map(|(number, host)| fault(number, (event.at_ms + number * each_ms) * MS, vec![host]))
            .collect(),
    })
}

fn reboot_ms(event: &ScenarioEvent) -> Result<u64, Mistake> {
    let shutdown_ms = REBOOT_OFF_US / MS;
    match event.for_ms.unwrap_or(REBOOT_MS) {
        for_ms if for_ms > shutdown_ms => Ok(for_ms),
        _ => Err(Mistake::from(format!("a reboot lasts longer than its shutdown, which takes {shutdown_ms} ms"))
            .within("for_ms")),
    }
}

/// All packets between `hosts` and the others. If there are no others, it is all packets.
fn around(hosts: &[usize], count: usize) -> Path {
    let others: Vec<_> = (0..count).filter(|host| !hosts.contains(host)).collect();
    let to = if others.is_empty() { hosts.to_vec() } else { others };
    Path { from: hosts.to_vec(), to, both: true, ..Path::default() }
}

/// Kinds with a share of packets.
const PPM_KINDS: [&str; 7] = ["loss", "burst", "reorder", "duplicate", "corrupt", "truncate", "replay"];

/// The smaller side of a path; both sides if they are equal.
fn touched(path: &Path) -> Vec<usize> {
    let Path { from, to, pairs, .. } = path;
    if !pairs.is_empty() {
        let both: BTreeSet<_> = pairs.iter().flat_map(|(from, to)| [*from, *to]).collect();
        return both.into_iter().collect();
    }
    match from.len().cmp(&to.len()) {
        std::cmp::Ordering::Less => from.clone(),
        std::cmp::Ordering::Greater => to.clone(),
        std::cmp::Ordering::Equal => from.iter().chain(to).copied().collect::<BTreeSet<_>>().into_iter().collect(),
    }
}

/// All pairs of hosts whose distance on a ring is above `reach`.
fn ring(nodes: usize, reach: usize) -> Vec<(usize, usize)> {
    let apart = |from: usize, to: usize| {
        let step = to - from;
        step.min(nodes - step) > reach
    };
    (0..nodes).flat_map(|from| (from + 1..nodes).filter(move |to| apart(from, *to)).map(move |to| (from, to))).collect()
}

/// The queue of a link, unless its event says otherwise, and the longest one.
const QUEUE_MS: u64 = 300;
const QUEUE_MS_MAX: u64 = 10_000;
const KILOBITS_PER_S_MAX: u64 = 10_000_000;

fn link(event: &ScenarioEvent) -> Result<Link, Mistake> {
    let Some(kilobits_per_s) = NonZeroU64::new(event.kilobits_per_s).filter(|rate| rate.get() <= KILOBITS_PER_S_MAX)
    else {
        let message =
            format!("`kilobits_per_s` is the rate of the link, from 1 to {KILOBITS_PER_S_MAX}: 20 Mbit/s is 20_000");
        return Err(Mistake::from(message).within("kilobits_per_s"));
    };

    let queue_ms = event.queue_ms.unwrap_or(QUEUE_MS);
    if !(1..=QUEUE_MS_MAX).contains(&queue_ms) {
        let message = format!("`queue_ms` is the longest wait in the queue of the link, from 1 to {QUEUE_MS_MAX}");
        return Err(Mistake::from(message).within("queue_ms"));
    }
    Ok(Link { kilobits_per_s, queue_us: queue_ms * MS, download: event.download })
}

fn what(event: &ScenarioEvent, path: &Path) -> Result<What, Mistake> {
    let ScenarioEvent { ppm, enter_ppm, leave_ppm, delay_us, jitter_us, bytes, disk, new_address, .. } = *event;
    let as_size = usize::try_from(bytes).unwrap_or(usize::MAX);
    let net = |effect| What::Net { path: path.clone(), effect };
    Ok(match event.kind.as_str() {
        "kill" => What::Kill { disk, new_address, announce_s: event.announce_s },
        "crash" => What::Crash { disk, new_address },
        "reboot" => What::Reboot,
        "crash-service" => What::CrashService { service: event.service.clone().unwrap_or_default() },
        "pause" => What::Pause,
        "freeze" => What::Freeze,
        "link" => What::Link(link(event)?),
        "full-disk" => What::Disk { trouble: DiskTrouble::Full },
        "stalled-disk" => What::Disk { trouble: DiskTrouble::Stalled },
        "slow" => What::Slow { service_us: event.service_us },
        "starve" => What::Starve { buffer_bytes: as_size },
        "throttle" => What::Throttle { bytes_per_s: bytes },
        "clock" => What::Clock { step_ms: event.step_ms, drift_ppm: event.drift_ppm },
        "leave" => What::Leave,
        "change-address" => What::ChangeAddress,
        "hostile-packets" => What::HostilePackets { every_us: event.every_us },
        "forged-specs" => What::ForgedSpecs { every_us: event.every_us },
        "lies" => What::Lies { every_us: event.every_us },
        "cut" => net(Effect::Cut),
        "loss" => net(Effect::Loss { ppm }),
        "burst" => net(Effect::Burst { enter_ppm, leave_ppm, bad_ppm: ppm }),
        "delay" => net(Effect::Delay { delay_us, jitter_us }),
        "reorder" => net(Effect::Reorder { ppm, delay_us }),
        "duplicate" => net(Effect::Duplicate { ppm }),
        "corrupt" => net(Effect::Corrupt { ppm }),
        "truncate" => net(Effect::Truncate { ppm }),
        "replay" => net(Effect::Replay { ppm }),
        "mtu" => net(Effect::Mtu { bytes: as_size }),
        other => return Err(format!("unknown kind {other}; see `What` in plan.rs").into()),
    })
}
