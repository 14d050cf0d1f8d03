//! `gossip-sim export` from saved JSON. `real::rehearsal` exports from a socket.

use gossip_sim::Plan;
use gossip_sim::scenario::Scenario;
use gossipd::record::NodeId;
use rand::rngs::ChaCha12Rng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::files::{File, sim};

fn with(mut object: Value, further: Value) -> Value {
    let Value::Object(further) = further else { panic!("{further}") };
    object.as_object_mut().unwrap().extend(further);
    object
}

fn id(number: u8) -> String {
    NodeId::from_bytes([number; 16]).to_string()
}

/// The first member is a manager, and has answered.
fn member(number: u8, name: &str, further: Value) -> Value {
    let role = if number == 1 { "manager" } else { "worker" };
    let member = json!({
        "id": id(number), "hostname": name, "address": format!("10.0.0.{number}:7946"), "status": "ready", "since": "2027-01-01T00:00:00Z",
        "availability": "active", "role": role, "generation": 1, "incarnation": 0, "self": number == 1,
    });
    with(member, further)
}

fn endpoint(node: u8, service: &str, further: Value) -> Value {
    let endpoint = json!({
        "id": id(node), "network": id(1), "node": id(node), "service": { "name": service }, "task": service, "state": "enabled",
        "addresses": [format!("10.0.0.{node}/32")], "ports": [], "aliases": [], "task_aliases": [], "labels": {},
    });
    with(endpoint, further)
}

/// Exports these documents to `mine.toml`. Returns the exit code, that file, and standard error.
fn export(file: &File, documents: &[Value]) -> (i32, String, String) {
    std::fs::write(file.dir().join("saved.json"), documents.iter().map(Value::to_string).collect::<String>()).unwrap();
    let _ = std::fs::remove_file(file.dir().join("mine.toml"));
    let (code, _, stderr) = file.sim("export", &["--from", "saved.json"]);
    (code, std::fs::read_to_string(file.dir().join("mine.toml")).unwrap_or_default(), stderr)
}

fn plan(text: &str) -> Plan {
    Scenario::of_user("mine.toml", text).unwrap().plan("", 1).unwrap()
}

#[test]
fn file_has_what_serves_and_comments_on_the_rest() {
    let at = |region: &str, distance_us: u64| json!({ "labels": { "region": region, "owner": "secret" }, "distance_us": distance_us });
    let members = json!([
        member(1, "f1", json!({ "daemon_labels": { "region": "fra", "zone": "a" } })),
        member(2, "a1", at("ams", 8_000)),
        member(3, "n1", with(at("nyc", 90_000), json!({ "availability": "drain" }))),
        member(4, "gone", json!({ "status": "down" })),
    ]);
    let labels = json!({
        "gossipd.tags": "primary", "gossipd.weight": "5", "gossipd.prefer": "zone", "gossipd.check": "http://secret/", "gossipd.check.interval": "5s", "token": "secret",
    });
    let endpoints = json!([
        endpoint(1, "db", json!({ "labels": labels })),
        endpoint(2, "db", json!({ "state": "unhealthy" })),
        endpoint(2, "web", json!({})),
        endpoint(2, "web", json!({ "task": "web-443" })),
        endpoint(3, "web", json!({})),
        endpoint(
            2,
            "mail",
            json!({ "labels": { "gossipd.watch": "port" }, "ports": [{ "protocol": "tcp", "published": 25, "target": 25, "mode": "host" }] })
        ),
        endpoint(4, "old", json!({})),
        endpoint(1, "shop", json!({ "task": "shop.1", "labels": { "gossipd.task": "secret" } })),
        endpoint(1, "shop", json!({ "task": "shop.2", "labels": { "gossipd.task": "secret" } })),
    ]);
    let networks = json!({ "revision": 1, "networks": [{ "id": id(2), "name": "ingress", "attached": false, "nodes": [], "conflicts": [] }] });
    let (code, text, stderr) = export(
        &File::new("export", ""),
        &[members, endpoints, networks, json!({ "name": "wan", "selected_by": null })],
    );
    assert_eq!(code, 0, "{stderr}");

    assert!(!text.contains("secret"), "{text}");
    insta::assert_snapshot!(text);
    for warning in ["gone is down", "old has no usable endpoint", "not attached to the network ingress"] {
        assert!(stderr.contains(warning), "{stderr}");
    }
    let plan = plan(&text);
    let instances: Vec<_> = plan
        .instances
        .iter()
        .map(|instance| format!("{} {}", instance.service, plan.hosts[instance.host].name))
        .collect();
    assert_eq!(instances, ["db f1", "mail a1", "shop f1", "shop f1", "web a1"]);
}

#[test]
#[ignore = "slow"]
fn any_names_give_a_file_with_each_node_and_each_endpoint() {
    const NAMES: [&str; 12] =
        ["a", "A", "a-1", "a-2", "a 1", "all", "cluster", "no-region", "$x", "ü\u{202e}", "x\"\n[program]", "a.b"];
    let file = File::new("export-names", "");
    for seed in 0..40 {
        let mut rng = ChaCha12Rng::seed_from_u64(seed);
        let count = rng.random_range(1..8);
        let mut name = || *NAMES.choose(&mut rng).unwrap();
        let members = (1..=count).map(|number| {
            let labels =
                if seed % 3 == 0 && number % 2 == 1 { json!({}) } else { json!({ "region": name(), "zone": name() }) };
            // The daemon refuses other host names.
            let hostname = Some(name()).filter(|name| name.starts_with(char::is_alphanumeric) && name.is_ascii());
            member(number, "", json!({ "hostname": hostname, "labels": labels }))
        });
        let endpoints = (1..=count).map(|node| endpoint(node, "web", json!({})));
        let (code, text, stderr) = export(&file, &[members.collect(), endpoints.collect()]);
        assert_eq!(code, 0, "seed {seed}: {stderr}");

        let plan = plan(&text);
        let hosts: std::collections::BTreeSet<_> = plan.instances.iter().map(|instance| instance.host).collect();
        assert_eq!([plan.hosts.len(), plan.instances.len(), hosts.len()], [usize::from(count); 3], "{text}");
    }
}

#[test]
fn lists_that_are_missing_or_outdated_are_refused() {
    let file = File::new("export-refused", "");
    let members = json!([member(1, "a", json!({}))]);
    for (documents, expected) in [
        (vec![json!([])], "has no members"),
        (vec![members.clone()], "has no list of endpoints"),
        (vec![json!({ "revision": 1, "isolated_ms": 5, "members": members }), json!([])], "this node is isolated"),
        (vec![json!({ "title": "forbidden" })], "saved.json: this JSON is none of the responses"),
        (vec![json!({ "members": vec![json!({}); 1_000] })], "missing field"),
        (vec![json!(vec![json!({ "a": 1 }); 1_000])], "none of the responses"),
    ] {
        let (code, text, stderr) = export(&file, &documents);
        assert!(code == 2 && text.is_empty() && stderr.contains(expected), "{stderr}");
    }
    let (code, _, stderr) = file.sim("export", &["--socket", "none.sock"]);
    assert!(code == 2 && stderr.contains("cannot ask the daemon at none.sock"), "{stderr}");
}

/// Both pages show a cluster with `web` on three nodes and `db` on a fourth.
#[test]
#[ignore = "long"]
fn readme_and_manual_show_what_the_commands_print() {
    let names = ["web1", "web2", "web3", "db1"];
    let members = (1..).zip(names).map(|(number, name)| member(number, name, json!({})));
    let checked = || json!({ "labels": { "gossipd.check": "tcp://127.0.0.1:80" } });
    let endpoints = (1..=4).map(|node| endpoint(node, if node == 4 { "db" } else { "web" }, checked()));
    let file = File::new("export-readme", "");
    let (_, text, _) = export(&file, &[members.collect(), endpoints.collect()]);
    std::fs::write(file.dir().join("cluster.toml"), text).unwrap();
    let (_, printed, _) = sim(file.dir(), &["what-if", "cluster.toml"]);

    for page in [include_str!("../../../README.md"), include_str!("../../../docs/simulator.md")] {
        let shown = page.split_once("$ gossip-sim what-if cluster.toml\n").unwrap().1.split_once("```").unwrap().0;
        assert_eq!(printed, shown, "the page has to show:\n{printed}");
    }
}
