//! State directories of released versions: this version opens them, and says what the released daemon said.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use gossipd::api::BOOT_LABEL;
use serde_json::Value;

use super::recorded::{copy_folder, is_before, lines, lost, read, versions};
use crate::harness::{Node, free_port, wait_all_ready, wait_for};

/// Requests whose answers stay the same, with the fields that change at each start or on another machine.
const ANSWERS: &[(&str, &[&str])] = &[
    ("/v1/self", &["version", "generation", "revision", "health_score", "degraded"]),
    (
        "/v1/members",
        &[
            "revision",
            "since",
            "version",
            "protocol",
            "platform",
            "capacity",
            "generation",
            "incarnation",
            "last_heard_ms",
            "rtt_us",
            "distance_us",
            "degraded",
        ],
    ),
    ("/v1/specs", &["revision"]),
    ("/v1/registers/example", &[]),
    ("/v1/networks", &["revision", "endpoints"]),
    ("/v1/endpoints", &["revision"]),
    ("/v1/join-tokens", &[]),
    ("/v1/ca", &[]),
];
/// The fields of the command line's JSON that change.
const OUTPUT: &[&str] = &[
    "since",
    "version",
    "protocol",
    "client",
    "daemon",
    "platform",
    "capacity",
    "generation",
    "incarnation",
    "last_heard_ms",
    "rtt_us",
    "distance_us",
    "degraded",
    "endpoints",
    "clock_ahead_ms",
    "clock_within_ms",
    "findings",
    "listen_addr",
    // The agent tells them, and none runs here.
    "services",
];

/// The nodes of a released cluster, and their new addresses.
struct Moved {
    nodes: Vec<Node>,
    addresses: Vec<(String, String)>,
}

impl Moved {
    /// Copies the state directories of nodes 1 and 2, and starts both at addresses of this test.
    fn start(version: &Path) -> Self {
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for number in [1, 2] {
            // The records have the name of this profile.
            let node = Node::new(&format!("swarm{number}")).with_profile("local");
            let port = free_port(node.ip);
            let old = format!("127.0.77.{number}");
            addresses.extend([(format!("{old}:7946"), format!("{}:{port}", node.ip)), (old, node.ip.to_string())]);
            copy_folder(&version.join("state").join(number.to_string()), &node.state_dir());
            nodes.push(node.on_port(port));
        }
        let mut moved = Self { nodes, addresses };
        for node in &moved.nodes {
            let path = node.state_dir().join("contacts.json");
            fs::write(&path, moved.text(&fs::read_to_string(&path).unwrap())).unwrap();
        }
        moved.nodes.iter_mut().for_each(Node::start);
        wait_all_ready(&moved.nodes.iter().collect::<Vec<_>>());
        moved
    }

    /// A recorded text with the new addresses.
    fn text(&self, recorded: &str) -> String {
        self.addresses.iter().fold(recorded.to_owned(), |text, (old, new)| text.replace(old, new))
    }
}

/// Without the endpoint with which the agent of services says that it runs: the daemon removes it some seconds after a
/// start.
fn without_agent(mut answer: Value) -> Value {
    if let Some(endpoints) = answer.get_mut("endpoints").and_then(Value::as_array_mut) {
        endpoints.retain(|endpoint| endpoint["task"] != "worker");
    }
    answer
}

/// The state was recorded in another boot of a machine, so the daemon has disabled the endpoints that end with a boot.
fn enable_endpoints_of_the_recorded_boot(node: &Node, recorded: &str) {
    let recorded: Value = serde_json::from_str(recorded).unwrap();
    for endpoint in recorded["endpoints"].as_array().unwrap() {
        if endpoint["state"] == "enabled" && endpoint["labels"].get(BOOT_LABEL).is_some() {
            node.ctl(&["endpoint", "enable", "--detach", endpoint["id"].as_str().unwrap()]).ok();
        }
    }
}

/// The columns of a table; none: the text is no table.
fn columns(text: &str) -> Option<Vec<&str>> {
    let head = text.lines().next()?;
    let is_head = head.len() > 3 && !head.contains(char::is_lowercase) && head.contains("  ");
    is_head.then(|| head.split("  ").map(str::trim).filter(|column| !column.is_empty()).collect())
}

/// What is wrong with the output of a command.
fn compare_output(old: &str, new: &str) -> Result<(), String> {
    if let (Ok(old), Ok(new)) = (serde_json::from_str::<Value>(old), serde_json::from_str::<Value>(new)) {
        let lost = lost(&old, &new, OUTPUT);
        return if lost.is_empty() { Ok(()) } else { Err(lost.join("\n")) };
    }
    let is_same = match (columns(old), columns(new)) {
        (Some(old), Some(new)) => new.starts_with(&old),
        _ => old.trim_end() == new.trim_end(),
    };
    if is_same { Ok(()) } else { Err(format!("was:\n{old}\nis:\n{new}")) }
}

#[test]
#[ignore = "slow"]
fn released_state_opens_and_says_what_it_said() {
    for version in versions() {
        let cluster = Moved::start(&version);
        let node = &cluster.nodes[0];
        let recorded: BTreeMap<_, _> = lines(&version, "api.ndjson")
            .into_iter()
            .map(|line| (line["request"].as_str().unwrap().to_owned(), line["answer"].to_string()))
            .collect();
        enable_endpoints_of_the_recorded_boot(node, &recorded["GET /v1/endpoints"]);
        for (path, changing) in ANSWERS {
            let old = serde_json::from_str(&cluster.text(&recorded[&format!("GET {path}")])).unwrap();
            let old = without_agent(old);
            wait_for(&format!("the old answer to {path}"), || {
                let lost = lost(&old, &without_agent(node.get(path).json()), changing);
                if lost.is_empty() { Ok(()) } else { Err(lost.join("\n")) }
            });
        }
        let text = read(&version, "output.txt");
        let mut count = 0;
        for part in text.split("$ gossipctl ").skip(1) {
            let (command, old) = part.split_once('\n').unwrap();
            // What follows is of another program.
            let old = cluster.text(old.split("\n$ ").next().unwrap());
            let template = version.join("every-variable.j2").display().to_string();
            let words: Vec<_> =
                command.split(' ').map(|word| if word.ends_with(".j2") { template.as_str() } else { word }).collect();
            wait_for(command, || compare_output(&old, &node.ctl(&words).stdout));
            count += 1;
        }
        assert!(count > 15);
    }
}

#[test]
#[ignore = "slow"]
fn released_claims_keep_each_address_with_the_endpoint_that_had_it_first() {
    for version in versions().iter().filter(|version| !is_before(version, "0.8.0")) {
        let cluster = Moved::start(version);
        for node in &cluster.nodes {
            wait_for("both conflicts", || {
                let network = node.get("/v1/networks/claimed").json();
                let owner = |conflict: &Value| {
                    let id = conflict["endpoints"][0]["id"].as_str().unwrap();
                    node.get(&format!("/v1/endpoints/{id}")).json()["task"].clone()
                };
                let owners = Vec::from_iter(network["conflicts"].as_array().unwrap().iter().map(owner));
                if owners == ["first.1", "first.2"] { Ok(()) } else { Err(format!("{owners:?}")) }
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn released_history_keeps_each_entry_and_goes_on() {
    for version in versions().iter().filter(|version| !is_before(version, "0.4.0")) {
        let (cluster, old) = (Moved::start(version), lines(version, "history.ndjson"));
        let node = &cluster.nodes[0];
        node.ctl(&["register", "set", "later", "yes"]).ok();
        let since = old[0]["time"].as_str().unwrap();
        let text = wait_for("the new entry", || {
            let text = node.ctl(&["history", "--since", since, "--format", "ndjson"]).ok();
            if text.contains("later") { Ok(text) } else { Err(text) }
        });
        let new: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(old.len() > 50 && new.len() > old.len());
        for (old, new) in old.iter().zip(&new) {
            assert_eq!(lost(old, new, &[]), [""; 0], "{old}");
        }
        let table = node.ctl(&["history", "--since", since, "--node", "swarm2"]).ok();
        assert!(table.contains("kernel update"), "{table}");
    }
}

#[test]
fn moved_column_and_other_text_are_found() {
    let table = "ID   HOST NAME   STATUS\na    b           Ready";
    assert_eq!(compare_output(table, "ID   HOST NAME   STATUS   MORE\n"), Ok(()));
    assert!(compare_output(table, "ID   STATUS   HOST NAME\n").is_err());
    assert!(compare_output("upstream web {}", "upstream  web {}").is_err());
    assert!(compare_output(r#"[{"id":"a"}]"#, r#"[{"name":"a"}]"#).is_err());
}
