//! No record stalls another node. Generated specs, records of tasks and announcements, up to their size limits, go through all that an agent does
//! with them. The work is counted: allocations, their bytes, and what templates spend.

use gossipd::api::{Endpoint, EndpointSpec, SpecEntry};
use gossipd::client::{Standing, Update};
use gossipd::record::NodeId;
use gossipd::record::network::EndpointId;
use gossipd_core::reserved::{TASK_LABEL, WORKER};
use serde_json::{Map, Value, json};

use super::gossip::node_id;
use crate::cluster::SharedTables;
use crate::cluster::documents::BYTES_MAX;
use crate::cluster::view::ViewData;
use crate::model::ids::fnv1a;
use crate::model::protocol::{AGENT_NUMBER, Rules};
use crate::model::template::{Expanded, Names, SPENT};
use crate::model::volumes::announcement::Announcement;
use crate::planner::clock::Clock;
use crate::planner::plan::{View, obstacles, plan, remarks};
use crate::random::numbers;
use crate::status::conflicts;
use crate::status::docker_json::Shown;

/// The bytes of all labels of an endpoint, and those of an announcement.
const RECORD_BYTES: usize = 32_000;
const ANNOUNCEMENT_BYTES: usize = 750_000;
/// An optimised agent takes up to a second for each of these limits.
const ALLOCATIONS_MAX: u64 = 5_000_000;
const ALLOCATED_BYTES_MAX: u64 = 600_000_000;
const TEMPLATE_BYTES_MAX: usize = 200_000_000;

type Random<'a> = &'a mut dyn FnMut(u32) -> u32;

fn any<T: Clone>(random: Random<'_>, all: &[T]) -> T {
    all[random(u32::try_from(all.len()).unwrap()) as usize].clone()
}

/// As many elements as have room in so many bytes.
fn many(bytes: usize, element: impl Fn(usize) -> Value) -> Vec<Value> {
    let mut left = bytes;
    let fits = |element: &Value| left.checked_sub(element.to_string().len() + 12).map(|rest| left = rest).is_some();
    (0..).map(element).take_while(fits).collect()
}

/// The same as an object. Its keys have up to eight bytes.
fn named(bytes: usize, element: impl Fn(usize) -> Value) -> Map<String, Value> {
    many(bytes, element).into_iter().enumerate().map(|(n, volume)| (format!("v{n}"), volume)).collect()
}

fn template(random: Random<'_>) -> String {
    let rounds = any(random, &[3, 400, 300_000, 999_999_999]);
    let texts = [
        "v0".to_owned(),
        "v{{.Task.Slot}}".to_owned(),
        "v{{.Node.Hostname}}".to_owned(),
        format!("v{{{{range {rounds}}}}}{{{{end}}}}"),
        format!(r#"v{{{{if ne .Task.Slot "1"}}}}{{{{range {rounds}}}}}{{{{end}}}}{{{{end}}}}"#),
        format!("{{{{$x := 1}}}}{{{{range {rounds}}}}}{{{{$x = $.Service.Labels}}}}{{{{end}}}}v"),
        format!(r#"{{{{$x := "v"}}}}{{{{range {rounds}}}}}{{{{$x = print $x $x}}}}{{{{end}}}}v"#),
    ];
    any(random, &texts)
}

fn spec(random: Random<'_>) -> Value {
    let (text, replicas) = (template(random), any(random, &[1, 300, 10_000]));
    let mount = |n: usize| json!({ "Type": "volume", "Source": text, "Target": format!("/{n}") });
    let mut spec = json!({ "Name": "web", "Mode": { "Replicated": { "Replicas": replicas } },
        "TaskTemplate": { "ContainerSpec": { "Image": "nginx", "Mounts": Vec::from_iter((0..random(2) as usize).map(mount)) },
            "RestartPolicy": { "Condition": any(random, &["any", "none"]) } } });
    for _ in 0..2 {
        let (bytes, task) = (BYTES_MAX / 2 - 500, &mut spec["TaskTemplate"]);
        match random(7) {
            0 => task["ContainerSpec"]["Env"] = many(bytes, |n| format!("V{n}={text}").into()).into(),
            1 => task["ContainerSpec"]["Mounts"] = many(bytes, mount).into(),
            2 => task["Placement"]["Constraints"] = many(bytes, |n| format!("node.labels.k{n}!=v").into()).into(),
            3 => task["Networks"] = many(bytes, |n| json!({ "Target": format!("n{n}") })).into(),
            4 => {
                task["Placement"]["Preferences"] =
                    many(bytes, |n| json!({ "Spread": { "SpreadDescriptor": format!("node.labels.k{n}") } })).into()
            }
            5 => {
                spec["EndpointSpec"]["Ports"] =
                    many(bytes, |n| json!({ "PublishedPort": n + 1, "TargetPort": 80 })).into()
            }
            _ => spec["Labels"] = named(bytes, |_| "".into()).into(),
        }
    }
    spec
}

fn record(random: Random<'_>) -> Value {
    let state = any(random, &["claimed", "running", "complete", "of a later version"]);
    let mut record =
        json!({ "slot": any(random, &[1, 10_000, u32::MAX]), "version": 5, "state": state, "container": "c" });
    for _ in 0..2 {
        let bytes = RECORD_BYTES / 2 - 100;
        match random(5) {
            0 => record.as_object_mut().unwrap().extend(named(bytes, |n| n.into())),
            1 => record["data"]["folders"] = many(bytes, |n| format!("/{n}").into()).into(),
            2 => record["data"]["volumes"] = many(bytes, |n| format!("v{n}").into()).into(),
            3 => record["reserved"]["generic"] = named(bytes, |n| n.into()).into(),
            _ => record["image"] = "x".repeat(bytes).into(),
        }
    }
    record
}

fn announcement(random: Random<'_>) -> Announcement {
    let bytes = any(random, &[1_000, ANNOUNCEMENT_BYTES]);
    let used = |slot: usize| json!({ "service": "web", "slot": slot, "stamp": slot + 1 });
    let volume = |n: usize| json!({ "stamp": 5, "uses": [used(n)] });
    let machine = |volumes: Value| json!({ "version": 7, "hostname": "h", "os": "", "arch": "", "volumes": volumes });
    let id = |n: usize| NodeId::from_bytes((n as u128 + 9).to_be_bytes());
    let mut told = json!({ "machine": machine(json!({})) });
    match random(6) {
        0 => told["machine"] = machine(named(bytes, volume).into()),
        1 => told["machine"] = machine(json!({ "v0": { "stamp": 5, "uses": many(bytes, used) } })),
        2 => {
            told["absent"] = many(bytes * 3 / 4, |n| machine(json!({ "v0": volume(n) })))
                .into_iter()
                .enumerate()
                .map(|(n, machine)| (id(n).to_string(), machine))
                .collect()
        }
        3 => {
            told["ending"] =
                many(bytes, |n| json!({ "node": id(n), "service": "s1", "slot": n, "folders": [format!("/{n}")] }))
                    .into()
        }
        4 => told["machine"]["former"] = many(bytes, |n| json!(id(n))).into(),
        _ => told["hearsay"]["pasts"] = json!({ "s1": { "version": 5, "runs": "b".repeat(bytes) } }),
    }
    serde_json::from_value(told).unwrap()
}

/// What gossipd tells of three nodes. The second one has the record and the announcement.
fn snapshot(spec: &Value, record: &Value, told: &Announcement) -> Update {
    let text = spec.to_string();
    let head = json!({ "id": "s1", "revision": 5, "created_ms": 5, "previous": null,
        "text": { "at": "web/writer00/a", "pieces": 1, "sum": fnv1a(text.bytes()), "rules": Rules::LATEST as u16 } });
    let register = |(key, value): (&str, String)| -> SpecEntry {
        let entry =
            json!({ "field": "register", "key": key, "value": value, "by": node_id(0), "at": "", "version": 1 });
        serde_json::from_value(entry).unwrap()
    };
    let member = |n: usize| {
        let member = json!({ "id": node_id(n), "address": "10.130.0.1:7946", "status": "ready", "since": "", "incarnation": 0, "self": n == 0,
            "generation": 1, "labels": {}, "degraded": [], "role": "manager", "services_agent": AGENT_NUMBER });
        serde_json::from_value(member).unwrap()
    };
    let endpoint = |n: usize, service: Value, EndpointSpec { task, labels, .. }| -> Endpoint {
        let id = EndpointId::from_bytes(u128::from(fnv1a(format!("{n}{task:?}").bytes())).to_be_bytes());
        let endpoint = json!({ "id": id, "network": id, "node": node_id(n), "service": service, "task": task, "state": "enabled",
            "addresses": [], "ports": [], "aliases": [], "task_aliases": [], "labels": labels });
        serde_json::from_value(endpoint).unwrap()
    };
    let of_task = |task: &str, labels| EndpointSpec { task: Some(task.to_owned()), labels, ..EndpointSpec::default() };
    let mut endpoints = Vec::new();
    for (n, told) in [&Announcement::default(), told, &Announcement::default()].into_iter().enumerate() {
        let own = told.endpoints().unwrap().into_iter().chain([of_task(WORKER, [].into())]);
        endpoints.extend(own.map(|spec| endpoint(n, Value::Null, spec)));
    }
    let task = of_task("web.1.t1", [(TASK_LABEL.to_owned(), record.to_string())].into());
    endpoints.push(endpoint(1, json!({ "id": "s1", "name": "web" }), task));
    let specs = [("services/web", head.to_string()), ("services/web/writer00/a/0", text)].map(register).into();
    Update::Snapshot {
        revision: 1,
        members: (0..3).map(member).collect(),
        specs,
        networks: Vec::new(),
        endpoints,
        conflicts: Vec::new(),
    }
}

/// What an agent does after a change: it reads, plans, looks for problems, starts a task, and answers `docker service ps`. Returns whether it has planned.
fn work_on(update: &Update) -> bool {
    let shared = SharedTables::new();
    shared.apply(update);
    shared.set_standing(Standing::Current);
    let tables = shared.snapshot();
    let (document, data) = (tables.services.find("web").unwrap(), ViewData::of(&tables));
    if document.spec.problem.is_none() {
        let (view, service) = (View { clock: &Clock::at(60_000), ..data.view() }, data.planned(&tables, document));
        let _ = (plan(view, &service), obstacles(view, &service), remarks(view, &service));
        let _ = Expanded::of(&document.content, &Names::new(&document.spec, "s1", tables.own().unwrap(), "web.2.t2"));
    }
    let shown = Shown::new(shared.snapshot(), None);
    let _ = (conflicts::findings(&tables), shown.service(document), shown.listing.tasks(document));
    document.spec.problem.is_none()
}

#[test]
#[ignore = "long"]
fn any_spec_record_or_announcement_costs_an_agent_bounded_work() {
    let (mut planned, mut excessive) = (0, Vec::new());
    for seed in 0..150 {
        let random: Random<'_> = &mut numbers(seed);
        let (spec, record, told) = (spec(random), record(random), announcement(random));
        assert!(spec.to_string().len() <= BYTES_MAX && record.to_string().len() <= RECORD_BYTES);
        let update = snapshot(&spec, &record, &told);
        SPENT.set(0);
        let counted = allocation_counter::measure(|| planned += u32::from(work_on(&update)));
        let work = (counted.count_total, counted.bytes_total, SPENT.get());
        if work.0 > ALLOCATIONS_MAX || work.1 > ALLOCATED_BYTES_MAX || work.2 > TEMPLATE_BYTES_MAX {
            excessive.push((seed, work));
        }
    }
    assert!(excessive.is_empty() && planned > 50, "{excessive:?}; {planned} were planned");
}
