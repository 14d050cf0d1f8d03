//! The second cluster of a released version: the tokens of `gossipctl prepare`, and its founder before and after autolock.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::recorded::{answer, copy_folder, groups, is_before, lost, read};
use crate::harness::{GOSSIPCTL, Node, Running, command, wait_for, wait_for_output, wait_for_token, with_fixed_port};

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
#[ignore = "slow"]
fn released_founder_starts_as_the_manager_that_it_was() {
    for group in groups() {
        let node = start(&group, "founder");
        assert_eq!(node.id(), answer(&group, "/v1/self")["id"]);
        wait_for_answers(&node, &group, &OF_MANAGER);
        wait_for_answers(&node, &group, &["/v1/specs"]);
    }
}

#[test]
#[ignore = "slow"]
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
fn watched_port_and_note_of_a_released_version_stay_in_effect() {
    let node = start(&super::latest().with_file_name("0.11.0").join("third"), "manager");
    // Only `listened.json` tells that this port has had a server.
    assert_eq!(node.get("/v1/endpoints/watched").json()["state"], "unhealthy");
    let has_note = || node.get("/v1/endpoints?node=self&bookkeeping=true").body.contains("gossipd.maintenance");
    assert!(has_note());
    node.ctl(&["endpoint", "add", "resting", "--port", "8009", "--check", "none"]).ok();
    wait_for("the end of the note", || if has_note() { Err(String::new()) } else { Ok(()) });
}

/// Starts the founder as if its outages had begun just now, as they expire. A worker joins, so that it is not isolated.
fn start_in_outage(group: &Path) -> [Node; 2] {
    let mut founder = with_fixed_port(Node::new("swarm5"));
    copy_folder(&group.join("founder"), &founder.state_dir());

    let stored: Value = serde_json::from_str(&read(group, "founder/outages.json")).unwrap();
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().to_string();
    for file in ["outages.json", "contacts.json"] {
        let mut text = read(&group.join("founder"), file);
        for time in [&stored["down"][0]["since_ms"], &stored["gone"][0]["at_ms"]] {
            text = text.replace(&time.to_string(), &now_ms);
        }
        fs::write(founder.state_dir().join(file), text).unwrap();
    }
    founder.start();

    let worker = Node::started("worker");
    worker.try_join(read(group, "worker-token").trim(), &[&founder.addr().to_string()]).ok();
    [founder, worker]
}

fn post_of(endpoint: &Value) -> Value {
    serde_json::from_str(endpoint["labels"]["notify.post"].as_str().unwrap_or("null")).unwrap()
}

/// A post without the fields that depend on the services agent.
fn without_agent(post: &Value) -> Value {
    let mut fields = post.as_object().unwrap().clone();
    fields.retain(|key, _| !["told", "sees_services"].contains(&key.as_str()));
    fields.into()
}

#[test]
#[ignore = "slow"]
fn outages_of_a_released_version_are_listed_and_a_notifier_gives_them_the_same_hashes() {
    for group in groups().iter().filter(|group| !is_before(group.parent().unwrap(), "0.9.0")) {
        let [founder, _worker] = start_in_outage(group);
        wait_for("the recorded outages", || {
            let [old, new] = [answer(group, "/v1/status/services"), founder.get("/v1/status/services").json()];
            let down = |report: &Value| {
                let rows = report["rows"].as_array().unwrap().iter();
                Vec::from_iter(rows.filter(|row| row["name"] == "ledger").map(|row| row["state"].clone()))
            };
            assert_eq!(down(&old), ["down"]);
            let lost = lost(&old["gone"], &new["gone"], &["for_s", "what", "remedy"]);
            if lost.is_empty() && down(&new) == ["down"] { Ok(()) } else { Err(format!("{lost:?} {new}")) }
        });

        let old = post_of(&answer(group, "/v1/endpoints/notify.ops"));
        let mut notify = command(GOSSIPCTL);
        notify.env("GOSSIPD_SOCKET", founder.socket()).args(["notify", "--for", "1s", "ops", "--", "true"]);
        let _notifier = Running(notify.spawn().unwrap());
        wait_for("the recorded hashes in a new post", || {
            let new = post_of(&founder.get("/v1/endpoints/notify.ops").json());
            // No services agent runs here. If the recorded notifier has had one, that is one more alert.
            let [old_told, told] = [&old, &new].map(|post| post["told"].as_array().cloned().unwrap_or_default());
            let count = old_told.len() + usize::from(old["saw_services"] == true);
            let is_same = told.len() == count && old_told.iter().all(|hash| told.contains(hash));
            let lost = lost(&without_agent(&old), &new, &["instance", "messages"]);
            let is_new = new["instance"] != old["instance"];
            if is_same && lost.is_empty() && is_new { Ok(()) } else { Err(format!("{lost:?} {new}")) }
        });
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
#[ignore = "slow"]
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
