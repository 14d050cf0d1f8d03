//! What follows from the spec of a service must not change by accident: agents of two versions have to agree on it, and another fingerprint
//! restarts tasks. `tests/golden/specs.txt` has it for each line of `specs.ndjson`. `GOSSIPD_UPDATE_GOLDEN=1` writes that file again.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::path::Path;

use gossipd::api::Member;
use gossipd::record::NodeId;
use serde_json::{Value, json};

use crate::engine::request;
use crate::model::document::Spec as _;
use crate::model::equality;
use crate::model::fields::check_service;
use crate::model::protocol::Rules;
use crate::model::service::{Restart, ServiceSpec};
use crate::model::stored;
use crate::model::template::{Expanded, Names};
use crate::planner::plan::Service;
use crate::planner::service::Version;
use crate::planner::service::planned_service;

fn member(n: u8, zone: &str, arch: &str) -> Member {
    let member = json!({ "id": NodeId::from_bytes([n; 16]), "address": format!("10.130.{}.1:7946", n / 3), "status": "ready", "since": "",
        "incarnation": 0, "self": false, "generation": 0, "degraded": [], "hostname": format!("swarm{n}"), "labels": {},
        "platform": { "os": "linux", "arch": arch }, "daemon_labels": { "zone": zone } });
    serde_json::from_value(member).unwrap()
}

fn describe_plan(service: &Service) -> String {
    let Service {
        mode, reserved, per_node_max, parallelism, update_pause_ms, on_failure, failures_percent_max, ..
    } = service;
    let Restart { after_failure, after_success, delay_ms, attempts_max } = service.restart;
    let nodes: Vec<_> =
        service.eligible.iter().map(|node| (node.as_bytes().first(), service.groups.get(node))).collect();
    let volumes = service
        .volumes
        .as_ref()
        .map(|volumes| if volumes.written.is_empty() { (&volumes.read, false) } else { (&volumes.written, true) });
    let flags = [service.is_pinned, service.shares_data, service.is_exclusive, service.may_move].map(u8::from);
    format!(
        "{mode:?} job {:?}, on {nodes:?}, {per_node_max:?} each, reserves {} {}, update {parallelism} {update_pause_ms} {on_failure:?} \
         {failures_percent_max}, restart {after_failure} {after_success} {delay_ms} {attempts_max:?}, {volumes:?} {flags:?}, agent {}",
        service.job.as_ref().map(|job| job.concurrent_max),
        reserved.nano_cpus,
        reserved.memory_bytes,
        service.agent_min,
    )
}

/// `sent`: a request. Earlier versions have stored it as it came.
fn describe(sent: &Value) -> Vec<String> {
    let members = [member(1, "a", "x86_64"), member(2, "b", "x86_64"), member(3, "a", "aarch64")];
    let network_id = |name: &str| (name == "back").then(|| "n2".to_owned());
    let (stored, findings) = stored::service(sent);
    let mut shown = stored::shown(sent, network_id);
    stored::insert_defaults(&mut shown);
    let spec = ServiceSpec::parse(sent);
    let names = Names::new(&spec, "s1", members.first().unwrap(), "web.2.t1");
    let container = Expanded::of(sent, &names).map(|spec| request::body(&spec, "gossipd", &[], &[].into()).to_string());
    let files = spec.configs.iter().chain(&spec.secrets);
    let files =
        files.map(|reference| (&reference.id, reference.file("/run").map(|file| (file.path, file.mode, file.owner))));
    let ports =
        spec.ports.iter().map(|port| format!("{}:{}/{} {:?}", port.published, port.target, port.protocol, port.mode));
    let mut lines = vec![
        format!("stored {stored}"),
        format!(
            "checks {:?} {:?} {:?} {:?}",
            findings.check(),
            findings.unknown,
            spec.problem.as_ref().map_or(Ok(()), Err),
            check_service(sent, &Value::Null)
        ),
        format!("fingerprints {:?}", [sent, &stored].map(|spec| equality::fingerprint(spec, &network_id))),
        format!("shown {shown}"),
        format!("container {}", container.unwrap_or_else(|error| error)),
        format!(
            "networks {:?} {:?} {:?} {:?} {:?}",
            Vec::from_iter(spec.membership.networks()),
            Vec::from_iter(spec.membership.aliases()),
            spec.membership.name_servers,
            spec.membership.stack,
            [spec.membership.uses_host_network(), spec.wants_virtual_address()],
        ),
        format!("traffic {:?} {:?}", Vec::from_iter(ports), spec.traffic_labels()),
        format!("files {:?} {:?}", Vec::from_iter(files), [spec.mounts_engine_socket(), spec.wants_engine_socket()]),
        format!("stable after {:?}", spec.stable_run_ms),
    ];
    for (rules, is_rollback) in [(Rules::of(1), true), (Rules::of(4), false)] {
        let version = Version { number: 1, is_rollback, rules };
        let order = [spec.starts_first(is_rollback), spec.allows_two_on_node(is_rollback)];
        lines.push(format!("plan {} {order:?}", describe_plan(&planned_service("s1", version, &spec, members.iter()))));
        lines.push(format!("data {}", serde_json::to_string(&spec.data(rules, &names)).unwrap()));
    }
    lines
}

#[test]
fn specs_have_the_recorded_effects() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let specs = fs::read_to_string(folder.join("specs.ndjson")).unwrap();
    let numbered = (1..).zip(specs.lines()).flat_map(|(number, line)| {
        describe(&serde_json::from_str(line).unwrap()).into_iter().map(move |line| format!("{number} {line}\n"))
    });
    let found: String = numbered.collect();
    if std::env::var_os("GOSSIPD_UPDATE_GOLDEN").is_some() {
        fs::write(folder.join("specs.txt"), &found).unwrap();
    }
    let recorded = fs::read_to_string(folder.join("specs.txt")).unwrap();
    found.lines().zip(recorded.lines()).for_each(|(found, recorded)| assert_eq!(found, recorded));
    assert_eq!(found.lines().count(), recorded.lines().count());
}
