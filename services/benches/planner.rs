//! What one pass of the planner costs in a large cluster, and what the judge of outages costs.
//!
//! ```console
//! $ cargo bench -p gossipd-services --features bench --bench planner
//! ```
#![allow(clippy::unwrap_used, reason = "benchmark")]

use std::os::unix::net::UnixListener;
use std::thread::sleep;
use std::time::{Duration, Instant};

use gossipd::api::EndpointSpec;
use gossipd::client::{Client, Update};
use gossipd::record::NodeId;
use gossipd_core::reserved::{TASK_LABEL, WORKER};
use gossipd_services::{Judging, Planning};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const PASSES: usize = 21;

fn id(n: usize) -> NodeId {
    NodeId::from_bytes((n as u128 + 1).to_be_bytes())
}

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn member(n: usize, status: &str) -> Value {
    json!({ "id": id(n), "address": "10.130.0.1:7946", "status": status, "since": "", "incarnation": 0, "self": n == 0,
        "generation": 1, "labels": {}, "degraded": [], "role": "manager", "services_agent": Planning::AGENT })
}

fn endpoint(node: usize, service: &Value, EndpointSpec { task, labels, .. }: EndpointSpec) -> Value {
    let own = id(usize::try_from(Planning::sum(&format!("{task:?}")) >> 33).unwrap());
    json!({ "id": own, "network": id(0), "node": id(node), "service": service, "task": task, "state": "enabled",
        "addresses": [], "ports": [], "aliases": [], "task_aliases": [], "labels": labels })
}

fn task(node: usize, service: usize, slot: usize) -> Value {
    let record = json!({ "slot": slot, "version": 5, "state": "running", "container": format!("{slot:064}") });
    let (task, labels) =
        (Some(format!("web{service}.{slot}.{slot:025}")), [(TASK_LABEL.to_owned(), record.to_string())]);
    let service = json!({ "id": format!("{service:025}"), "name": format!("web{service}") });
    endpoint(node, &service, EndpointSpec { task, labels: labels.into(), ..EndpointSpec::default() })
}

fn registers(service: usize, replicas: usize) -> [Value; 2] {
    let spec = json!({ "Name": format!("web{service}"), "Mode": { "Replicated": { "Replicas": replicas } },
        "TaskTemplate": { "ContainerSpec": { "Image": "nginx" } } });
    let (at, text) = (format!("web{service}/writer00/a"), spec.to_string());
    let head = json!({ "id": format!("{service:025}"), "revision": 5, "created_ms": 5, "previous": null,
        "text": { "at": at, "pieces": 1, "sum": Planning::sum(&text), "rules": Planning::AGENT } });
    [(format!("services/web{service}"), head.to_string()), (format!("services/{at}/0"), text)].map(
        |(key, value)| json!({ "field": "register", "key": key, "value": value, "by": id(0), "at": "", "version": 1 }),
    )
}

fn snapshot(nodes: usize, services: usize, replicas: usize) -> Update {
    let worker = EndpointSpec { task: Some(WORKER.to_owned()), ..EndpointSpec::default() };
    let of_agent: Vec<_> = Planning::announcement().into_iter().chain([worker]).collect();
    let agents =
        (0..nodes).flat_map(|node| of_agent.iter().map(move |spec| endpoint(node, &Value::Null, spec.clone())));
    // The measured node is new, so it has the fewest tasks.
    let tasks = (0..services * replicas).map(|n| task(1 + n % (nodes - 1), n / replicas, 1 + n % replicas));
    Update::Snapshot {
        revision: 1,
        members: (0..nodes).map(|n| typed(member(n, "ready"))).collect(),
        specs: (0..services).flat_map(|service| registers(service, replicas)).map(typed).collect(),
        networks: Vec::new(),
        endpoints: agents.chain(tasks).map(typed).collect(),
        conflicts: Vec::new(),
    }
}

fn change(topic: &str, value: impl Fn(bool) -> Value) -> Update {
    let change = json!({ "revision": 2, "time": "", "cause": "gossip", "topic": topic, "old": value(false), "new": value(true) });
    Update::Change(typed(change))
}

/// The median time of a pass with the change of an endpoint, and the slots that it claims. `first` has come so long before.
fn measure(planning: &mut Planning, first: &Update, ago: Duration) -> (Duration, usize) {
    planning.pass(first);
    sleep(ago);
    let news = change("endpoints", |_| task(1, 0, 1));
    let timed = |_| {
        let (begun, claims) = (Instant::now(), planning.pass(&news));
        (begun.elapsed(), claims)
    };
    let mut passes: Vec<_> = (0..PASSES).map(timed).collect();
    passes.sort();
    passes.swap_remove(PASSES / 2)
}

/// The mean CPU time of some work, so that a busy machine does not count.
fn cpu_time<T>(mut work: impl FnMut() -> T) -> Duration {
    let used = || {
        // The kernel adds the time up when the thread sleeps.
        sleep(Duration::from_millis(1));
        let counters = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        Duration::from_nanos(counters.split(' ').next().unwrap().parse().unwrap())
    };
    let before = used();
    (0..PASSES).for_each(|_| _ = std::hint::black_box(work()));
    (used() - before).div_f64(PASSES as f64)
}

fn measure_judge() {
    let judging = Judging::new(&snapshot(25, 1_000, 3));
    let [changed, idle] = [true, false].map(|is_changed| cpu_time(|| judging.look(is_changed)));
    assert_eq!(judging.scrape().matches("state=\"as-wanted\"").count(), 1_000);
    let scrape = cpu_time(|| judging.scrape());
    println!(
        "1,000 services, CPU time: a scrape {scrape:.1?}, a look after a change {changed:.1?}, without a change {idle:.1?}\n"
    );
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    measure_judge();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("unused");
    let _listener = UnixListener::bind(&socket).unwrap();
    let client = Client::connect(&socket).await.unwrap();
    println!(
        "| nodes | tasks | services | a pass after the change of a task | after the failure of a node | claims |\n|---|---|---|---|---|---|"
    );
    for [nodes, services, replicas] in [[25, 20, 20], [256, 100, 250]] {
        let mut planning = Planning::new(client.clone(), folder.path(), id(0), &snapshot(nodes, services, replicas));
        let status = |new| change("members", |is_new| member(nodes / 2, if is_new { new } else { "ready" }));
        let (at_rest, _) = measure(&mut planning, &status("ready"), Duration::from_secs(6));
        let (failed, claims) = measure(&mut planning, &status("down"), Duration::from_secs(1));
        assert!(claims > 0, "the measured node has taken no slot of the failed node");
        println!("| {nodes} | {} | {services} | {at_rest:.1?} | {failed:.1?} | {claims} |", services * replicas);
    }
}
