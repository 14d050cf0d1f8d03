//! Makes the instances and the bounds of a plan from `[[service]]` and `[expect.service.NAME]`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use gossipd::record::near::{TrafficSettings, check_traffic_labels};
use gossipd::record::network::{Endpoint, Service};

use super::file::{File, OutageBounds, Prefer, Range, ServiceFile};
use super::instances::{Check, Instance, START_MS};
use super::kinds::{self, EventClass};
use super::mistake::{Mistake, unknown};
use super::plan::Bound;
use super::select::SelectorContext;
use crate::results::services::{Question, figure_name};

/// Endpoints of all services on one node, at most.
const ON_NODE_MAX: u32 = 1_000;
/// The intervals that the daemon takes for a check.
const INTERVAL_MS: RangeInclusive<u32> = 100..=3_600_000;
const IN_A_ROW: RangeInclusive<u32> = 1..=100;

/// The instances of all services, in the order of the file.
pub(super) fn instances(file: &File, context: &SelectorContext<'_>) -> Result<Vec<Instance>, Mistake> {
    if !file.service.is_empty() {
        refuse_other_endpoints(file)?;
    }
    let mut all = Vec::new();
    let mut on_node: BTreeMap<usize, u32> = BTreeMap::new();
    for (n, service) in file.service.iter().enumerate() {
        let wrong = |error: Mistake| error.within(n).within("service");
        let instance = instance(service, file.prefer).map_err(wrong)?;
        let hosts = context.select(&service.hosts, &format!("service {n}"));
        for host in hosts.map_err(|error| wrong(Mistake::from(error).within("hosts")))? {
            let count = on_node.entry(host).or_default();
            *count = count.saturating_add(service.endpoints);
            if service.endpoints == 0 || *count > ON_NODE_MAX {
                let message = format!("a node can have 1 to {ON_NODE_MAX} endpoints, of all services together");
                return Err(wrong(Mistake::from(message).within("endpoints")));
            }
            all.extend((0..service.endpoints).map(|_| Instance { host, ..instance.clone() }));
        }
    }
    Ok(all)
}

/// Clients of such a file ask only for names, so other endpoints would get no request.
fn refuse_other_endpoints(file: &File) -> Result<(), Mistake> {
    if file.region.is_empty() {
        return Err(Mistake::from("a service needs hosts with names: add [[node]] or [[region]]").within("service"));
    }
    if file.program.is_some() || file.generate.is_some() {
        let message = "a [program] or a generator registers its own endpoints: remove [[service]]";
        return Err(Mistake::from(message).within("service"));
    }
    if let Some(n) = file.region.iter().position(|region| region.endpoints > Some(0)) {
        let message = "with [[service]], each service has its own `endpoints`: remove this line";
        return Err(Mistake::from(message).within("endpoints").within(n).within("region"));
    }
    if let Some(n) = file.event.iter().position(|event| kinds::class(&event.kind) == Some(EventClass::Write)) {
        let message = "this event changes endpoints without a name; with [[service]], `crash-service` stops a service";
        return Err(Mistake::from(message).within("kind").within(n).within("event"));
    }
    Ok(())
}

/// The instance of an entry on the first host.
fn instance(file: &ServiceFile, default: Option<Prefer>) -> Result<Instance, Mistake> {
    let name = file.name.clone();
    let service = Service { id: name.clone(), name, vip_v4: None, vip_v6: None };
    if (Endpoint { service: Some(service), ..Endpoint::default() }).validate().is_err() {
        let message = format!("`{}` is no name for a service: use letters, digits, `-`, `_` and `.`", file.name);
        return Err(Mistake::from(message).within("name"));
    }

    let default = default.map(|prefer| if prefer == Prefer::Zone { "zone" } else { "region" }.to_owned());
    let prefer = file.prefer.clone().or(default);
    let none = TrafficSettings::default;
    let settings = [
        ("tags", TrafficSettings { tags: file.tags.clone(), ..none() }),
        ("weight", TrafficSettings { weight: file.weight, ..none() }),
        ("prefer", TrafficSettings { prefer, ..none() }),
        ("prefer_min", TrafficSettings { prefer_min: file.prefer_min, ..none() }),
        ("min_usable", TrafficSettings { min_usable: file.min_usable, ..none() }),
    ];
    // One key after the other, so that an error has the line of its key.
    let mut labels = BTreeMap::new();
    for (key, setting) in settings {
        labels.extend(setting.labels());
        check_traffic_labels(&labels).map_err(|error| Mistake::from(error).within(key))?;
    }

    Ok(Instance {
        service: file.name.clone(),
        host: 0,
        start_us: u64::from(file.start_ms.unwrap_or(START_MS)) * 1_000,
        is_container: file.container,
        check: check(file)?,
        labels,
    })
}

fn check(file: &ServiceFile) -> Result<Option<Check>, Mistake> {
    if file.watch && file.check_interval_ms.or(file.check_fall).or(file.check_rise).is_some() {
        let message = "a watched port has no check: remove `watch`, or the keys that begin with `check_`";
        return Err(Mistake::from(message).within("watch"));
    }
    if file.check_interval_ms == Some(0) {
        return Ok(None);
    }
    let keys = [
        ("check_interval_ms", file.check_interval_ms, INTERVAL_MS),
        ("check_fall", file.check_fall, IN_A_ROW),
        ("check_rise", file.check_rise, IN_A_ROW),
    ];
    for (key, value, range) in keys {
        if value.is_some_and(|value| !range.contains(&value)) {
            let (least, most) = range.into_inner();
            let message = format!("`{key}` is a number from {least} to {most}; `check_interval_ms = 0` means no check");
            return Err(Mistake::from(message).within(key));
        }
    }

    let default = Check::default();
    Ok(Some(Check {
        interval_us: file.check_interval_ms.map_or(default.interval_us, |ms| u64::from(ms) * 1_000),
        fall: file.check_fall.unwrap_or(default.fall),
        rise: file.check_rise.unwrap_or(default.rise),
        is_port: file.watch,
    }))
}

/// The hosts on which a `crash-service` ends its service: those of `selected`, or else all that run the service.
pub(super) fn crashed_hosts(
    instances: &[Instance],
    service: Option<&str>,
    selected: Option<Vec<usize>>,
) -> Result<Vec<usize>, Mistake> {
    let service = service.ok_or("`service` is missing: which service crashes?")?;
    let of_service = instances.iter().filter(|instance| instance.service == service);
    let mut hosts: Vec<_> = of_service.map(|instance| instance.host).collect();
    if hosts.is_empty() {
        let questions = Question::all(instances);
        let names = questions.iter().filter(|question| !question.is_tag()).map(|question| question.name.as_str());
        let message = if instances.is_empty() {
            "the file has no [[service]]".to_owned()
        } else {
            unknown("service", service, names)
        };
        return Err(Mistake::from(message).within("service"));
    }

    hosts.sort_unstable();
    hosts.dedup();
    hosts.retain(|host| selected.as_ref().is_none_or(|selected| selected.contains(host)));
    if hosts.is_empty() {
        return Err(Mistake::from(format!("`{service}` runs on none of these hosts")).within("hosts"));
    }
    Ok(hosts)
}

/// The bounds of `[expect.service.NAME]`.
pub(super) fn bounds(file: &File, instances: &[Instance]) -> Result<Vec<Bound>, Mistake> {
    let questions = Question::all(instances);
    let names = questions.iter().map(|question| question.name.as_str());
    let mut bounds = Vec::new();
    for (service, OutageBounds { down_ms, disturbed_ms, lowest_ppm }) in &file.outages {
        if !names.clone().any(|name| name == service) {
            let message = unknown("service or tag", service, names);
            return Err(Mistake::from(message).within(service).within("service").within("expect"));
        }
        for (figure, range) in [("down_ms", down_ms), ("disturbed_ms", disturbed_ms), ("lowest_ppm", lowest_ppm)] {
            if let Some(Range { at_least, at_most }) = *range {
                bounds.push(Bound { name: figure_name(service, figure), at_least, at_most });
            }
        }
    }
    Ok(bounds)
}
