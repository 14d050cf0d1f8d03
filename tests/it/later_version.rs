//! State directories that a later version has used: this one starts with them, and leaves what it does not know.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Node, start_cluster_on_fixed_ports, wait_all_ready, wait_contacts_stored, wait_for};

/// Changes a file of a node that does not run.
fn edit(node: &Node, file: &str, change: impl FnOnce(&mut Value)) {
    let path = node.state_dir().join(file);
    let mut value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    change(&mut value);
    fs::write(path, value.to_string()).unwrap();
}

#[test]
fn member_starts_with_options_of_a_later_version_and_keeps_them() {
    let mut node = Node::started("a");
    node.init();
    assert_eq!(node.terminate(), 0);
    edit(&node, "cluster.json", |value| {
        value["options"]["zone"] = "a".into();
        value["options"]["availability"] = "busy".into();
    });
    node.start();
    // The file is written again.
    let token = node.token("worker");
    node.ctl(&["join-token", "--rotate", "worker"]).ok();
    assert_ne!(node.token("worker"), token);
    let stored: Value = serde_json::from_slice(&fs::read(node.state_dir().join("cluster.json")).unwrap()).unwrap();
    assert_eq!((&stored["options"]["zone"], &stored["options"]["availability"]), (&"a".into(), &"busy".into()));
    // Requests are still refused.
    let refused = node.post("/v1/cluster/init", r#"{"node":{"zone":"a"}}"#);
    assert!(refused.status == 400 && refused.body.contains("zone"), "{refused:?}");
}

#[test]
fn fields_that_this_version_does_not_know_survive_its_writes() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    wait_contacts_stored(&nodes[0], &[&nodes[1]]);
    let node = &mut nodes[0];
    node.ctl(&["metadata", "a=b"]).ok();
    assert_eq!(node.terminate(), 0);
    let new = json!({ "of": "a later version" });
    for file in ["node.json", "cluster.json", "contacts.json", "metadata.json"] {
        edit(node, file, |value| value["new"] = new.clone());
    }
    edit(node, "cluster.json", |value| value["manager"]["new"] = new.clone());
    node.start();
    // Each file is written again.
    let token = node.token("worker");
    node.ctl(&["join-token", "--rotate", "worker"]).ok();
    assert_ne!(node.token("worker"), token);
    node.ctl(&["metadata", "a=c"]).ok();
    assert_eq!(node.terminate(), 0);
    let read =
        |file: &str| -> Value { serde_json::from_slice(&fs::read(node.state_dir().join(file)).unwrap()).unwrap() };
    for file in ["node.json", "cluster.json", "contacts.json", "metadata.json"] {
        assert_eq!(read(file)["new"], new, "{file}");
    }
    assert_eq!(read("metadata.json")["metadata"]["a"], "c");
    assert_eq!(read("cluster.json")["manager"]["new"], new);
}

#[test]
fn members_find_each_other_through_contacts_of_a_later_format() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let all: Vec<_> = nodes.iter().collect();
    for (at, node) in nodes.iter().enumerate() {
        wait_contacts_stored(node, &[&all[..at], &all[at + 1..]].concat());
    }
    // None may find another one before all have the changed file.
    for node in &mut nodes {
        assert_eq!(node.terminate(), 0);
    }
    for node in &nodes {
        edit(node, "contacts.json", |value| {
            let found = value["contacts"]
                .as_array()
                .unwrap()
                .iter()
                .map(|address| json!({ "address": address, "rtt_us": 300 }));
            *value = json!({ "format": 2, "nodes": found.collect::<Vec<_>>() });
        });
    }
    nodes.iter_mut().for_each(Node::start);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn member_without_readable_contacts_reports_it_and_takes_an_address() {
    let mut nodes = start_cluster_on_fixed_ports(&["manager", "worker"]);
    wait_contacts_stored(&nodes[0], &[&nodes[1]]);
    for node in &mut nodes {
        assert_eq!(node.terminate(), 0);
        fs::write(node.state_dir().join("contacts.json"), [0; 100]).unwrap();
    }
    nodes.iter_mut().for_each(Node::start);
    for node in &nodes {
        let status = node.get("/v1/status").json();
        let found = status["findings"].as_array().unwrap().iter().find(|finding| finding["code"] == "not-synced");
        let remedy = found.unwrap_or_else(|| panic!("{status}"))["remedy"].as_str().unwrap();
        assert!(remedy.contains("write one into contacts.json"), "{remedy}");
        assert_eq!(node.get("/v1/self").json()["cluster"]["joined"], false);
    }
    let address = nodes[0].addr();
    assert_eq!(nodes[1].terminate(), 0);
    fs::write(nodes[1].state_dir().join("contacts.json"), format!("\"{address}\"")).unwrap();
    nodes[1].start();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    wait_for("both to be in one cluster", || {
        let joined = nodes.iter().map(|node| node.get("/v1/self").json()["cluster"]["joined"] == true);
        if joined.clone().all(|has_joined| has_joined) {
            Ok(())
        } else {
            Err(format!("{:?}", joined.collect::<Vec<_>>()))
        }
    });
}
