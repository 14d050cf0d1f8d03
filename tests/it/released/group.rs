//! The second cluster of a released version: the tokens of `gossipctl prepare`, and its founder before and after autolock.

use std::fs;
use std::path::Path;

use serde_json::json;

use super::recorded::{answer, copy_folder, groups, is_before, lost, read};
use crate::harness::{Node, wait_for, wait_for_output, wait_for_token, with_fixed_port};

/// Starts a node with a copy of a recorded state directory.
fn start(group: &Path, state: &str) -> Node {
    let mut node = with_fixed_port(Node::new("swarm5"));
    copy_folder(&group.join(state), &node.state_dir());
    node.start();
    node
}

#[track_caller]
fn wait_for_answers(node: &Node, group: &Path, paths: &[&str]) {
    for path in paths {
        wait_for(&format!("the old answer to {path}"), || {
            let lost = lost(&answer(group, path), &node.get(path).json(), &["revision", "remote"]);
            if lost.is_empty() { Ok(()) } else { Err(lost.join("\n")) }
        });
    }
}

const OF_MANAGER: [&str; 3] = ["/v1/ca", "/v1/join-tokens", "/v1/cluster/founder-token"];

#[test]
fn released_founder_starts_as_the_manager_that_it_was() {
    for group in groups() {
        let node = start(&group, "founder");
        assert_eq!(node.id(), answer(&group, "/v1/self")["id"]);
        wait_for_answers(&node, &group, &OF_MANAGER);
        wait_for_answers(&node, &group, &["/v1/specs"]);
    }
}

#[test]
fn service_that_was_disabled_in_a_released_version_stays_disabled() {
    for group in groups().iter().filter(|group| !is_before(group.parent().unwrap(), "0.6.0")) {
        let mut node = with_fixed_port(Node::new("swarm5"));
        copy_folder(&group.join("founder"), &node.state_dir());
        copy_folder(&group.join("services.d"), &node.dir().join("services.d"));
        // Its endpoint shows that the daemon has read the files.
        fs::write(node.dir().join("services.d/later.toml"), "[[service]]\nname = 'later'\nport = 1").unwrap();
        node.start();
        wait_for_output(&node, &["endpoint", "ls"], "later");
        assert_eq!(node.get("/v1/endpoints/held").json()["state"], "disabled");
    }
}

#[test]
fn released_tokens_found_their_cluster_and_admit_a_worker() {
    for group in groups() {
        let mut founder = with_fixed_port(Node::new("founder"));
        let (seeds, token) = (founder.dir().join("no-seeds"), group.join("founder-token"));
        founder.set_config(&format!("[join]\nremotes = ['file:{}']\ntoken_file = {token:?}", seeds.display()));
        founder.start();
        wait_for_token(&founder);
        assert_eq!(founder.token("founder"), read(&group, "founder-token").trim());
        let worker = Node::started("worker");
        worker.try_join(read(&group, "worker-token").trim(), &[&founder.addr().to_string()]).ok();
        assert_eq!(worker.get("/v1/self").json()["cluster"]["id"], answer(&group, "/v1/self")["cluster"]["id"]);
    }
}

#[test]
fn released_manager_with_autolock_starts_locked_and_has_all_its_keys_after_the_unlock() {
    for group in groups() {
        let node = start(&group, "locked");
        wait_for_output(&node, &["status", "--format", "json"], "manager-locked");
        assert_ne!(node.get("/v1/cluster/founder-token").status, 200);
        let key = json!({ "key": answer(&group, "/v1/cluster/unlock-key")["key"] });
        let unlocked = node.post("/v1/cluster/unlock", &key.to_string());
        assert_eq!(unlocked.status, 200, "{unlocked:?}");
        wait_for_answers(&node, &group, &OF_MANAGER);
        wait_for_answers(&node, &group, &["/v1/cluster/settings", "/v1/cluster/unlock-key", "/v1/self/data-key"]);
    }
}
