//! Autolock, and the other settings of a cluster that managers change.

use std::fs;
use std::path::Path;

use gossipd::api::StatusReport;
use gossipd::record::Role;
use serde_json::Value;

use crate::backup::{has_no_tar, restore};
use crate::harness::{
    Node, present_programs, problem, start_cluster_on_fixed_ports, wait_all_ready, wait_contacts_stored, wait_for,
    wait_for_token, with_fixed_port,
};
use crate::released_programs::released_programs;

/// Two managers and a worker.
fn start_managers() -> Vec<Node> {
    let nodes = start_cluster_on_fixed_ports(&["m1", "m2", "w"]);
    nodes[0].ctl(&["node", "promote", "--wait", "m2"]).ok();
    wait_for_token(&nodes[1]);
    wait_contacts_stored(&nodes[1], &[&nodes[0]]);
    nodes
}

fn stored(node: &Node) -> Value {
    serde_json::from_str(&fs::read_to_string(node.state_dir().join("cluster.json")).unwrap()).unwrap()
}

/// Turns autolock on, and waits until these managers have sealed their secrets. Returns the key.
fn lock(managers: &[Node]) -> String {
    let printed = managers[0].ctl(&["update", "--autolock"]).ok();
    let key = printed.split_whitespace().find(|word| word.starts_with("GDKEY-1-")).unwrap();
    managers.iter().for_each(|manager| wait_for_key(manager, key));
    key.to_owned()
}

#[track_caller]
fn wait_for_key(manager: &Node, key: &str) {
    wait_for("the unlock key", || {
        let output = manager.ctl(&["unlock-key", "--quiet"]);
        if output.stdout.trim() == key { Ok(()) } else { Err(output.stderr) }
    });
}

fn unlock(node: &Node, key: &str) -> crate::harness::Output {
    let file = node.dir().join("key");
    fs::write(&file, format!("{key}\r\n")).unwrap();
    node.ctl(&["unlock", "--key-file", file.to_str().unwrap()])
}

/// The remedy of a finding.
fn remedy(node: &Node, code: &str) -> Result<String, String> {
    let text = node.get("/v1/status").body;
    let report: StatusReport = serde_json::from_str(&text).unwrap();
    report.findings.into_iter().find(|finding| finding.code.word() == code).map(|finding| finding.remedy).ok_or(text)
}

#[track_caller]
fn wait_for_end(node: &Node, code: &str) {
    wait_for("the end of the finding", || remedy(node, code).map_or(Ok(()), Err));
}

/// The files below a path that have this text.
fn files_with(path: &Path, text: &str) -> Vec<String> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| files_with(&entry.unwrap().path(), text)).collect();
    }
    let has_text = path.is_file() && String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text);
    has_text.then(|| path.display().to_string()).into_iter().collect()
}

#[test]
fn disk_backup_and_log_of_a_manager_have_none_of_its_secrets() {
    let nodes = start_managers();
    let secrets_of = |node: &Node| {
        let open = stored(node);
        [&open["private_key"], &open["manager"]["cas"][0]["key"]].map(|secret| secret.as_str().unwrap().to_owned())
    };
    let secrets = [secrets_of(&nodes[0]), secrets_of(&nodes[1])];
    assert!(!files_with(nodes[1].dir(), &secrets[1][1]).is_empty(), "the search finds an open secret");
    let key = lock(&nodes[..2]);
    for (node, secrets) in nodes.iter().zip(&secrets) {
        node.ctl(&["backup", node.dir().join("backup.tar").to_str().unwrap()]).ok();
        assert_eq!((&stored(node)["role"], &stored(node)["manager"]), (&"worker".into(), &Value::Null));
        for secret in secrets.iter().map(String::as_str).chain([&key[8..]]) {
            assert_eq!(files_with(node.dir(), secret), [""; 0]);
        }
    }
    assert!(!nodes[2].get("/v1/specs").body.contains(&key[8..]));
    nodes[2].ctl(&["unlock-key"]).fails(1, &["worker"]);
}

#[test]
#[ignore = "slow"]
fn restarted_manager_is_a_member_without_rights_until_it_gets_the_key() {
    let mut nodes = start_managers();
    let key = lock(&nodes[..2]);
    nodes[1].kill_and_restart();
    let [first, locked, worker] = &nodes[..] else { unreachable!() };
    wait_all_ready(&[first, locked, worker]);
    for node in &nodes {
        assert!(wait_for("the finding", || remedy(node, "manager-locked")).contains("gossipctl unlock"));
    }
    locked.ctl(&["network", "attach", "web"]).ok();
    locked.ctl(&["endpoint", "set", "--wait", "--network", "web", "--task", "t", "--address", "10.0.9.1/24"]).ok();
    locked.ctl(&["node", "drain", "self"]).ok();
    for words in [
        &["join-token", "worker"][..],
        &["node", "drain", "w"],
        &["node", "update", "--availability", "active", "self"],
        &["node", "update", "--label-add", "a=b", "self"],
        &["node", "rm", "--force", "w"],
        &["register", "set", "r", "1"],
        &["ask", "disk"],
        &["unlock-key"],
        &["leave"],
        &["ca", "--rotate"],
    ] {
        let output = locked.ctl(words);
        assert!(output.code != 0 && output.stderr.contains("locked"), "{words:?}: {output:?}");
    }
    assert!(locked.post("/v1/leader", r#"{"term":1}"#).body.contains("gossipctl unlock"));
    assert!(locked.ctl(&["status"]).stdout.contains("manager (locked)"));
    // Another promotion would give a worker the keys of a manager.
    first.ctl(&["node", "update", "--role", "manager", "--wait", "m2"]);
    crate::harness::wait_for_probes(locked);
    assert_eq!((locked.self_info().cluster.unwrap().role, &stored(locked)["manager"]), (Role::Worker, &Value::Null));

    let other = format!("GDKEY-1-{}", "0".repeat(64));
    assert!(unlock(locked, &other).stderr.contains("this key does not unlock this manager"));
    assert!(problem(&locked.post("/v1/cluster/unlock", r#"{"key":"x"}"#), 400, "bad-request").contains("GDKEY-1-"));
    unlock(locked, &key).ok();
    locked.ctl(&["node", "drain", "--wait", "w"]).ok();
    assert_eq!(locked.token("worker"), first.token("worker"));
    nodes.iter().for_each(|node| wait_for_end(node, "manager-locked"));
}

#[test]
#[ignore = "slow"]
fn key_outlasts_a_new_ca_and_only_its_rotation_or_the_end_of_autolock_changes_the_start() {
    let mut nodes = start_managers();
    let first = lock(&nodes[..2]);
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    nodes[0].ctl(&["node", "promote", "--wait", "w"]).ok();
    wait_for_key(&nodes[2], &first);
    let second = nodes[0].ctl(&["unlock-key", "--rotate", "--quiet"]).ok().trim().to_owned();
    nodes.iter().for_each(|node| wait_for_key(node, &second));
    nodes[2].kill_and_restart();
    assert_ne!(unlock(&nodes[2], &first).code, 0);
    unlock(&nodes[2], &second).ok();

    nodes[2].ctl(&["update", "--autolock=false"]).ok();
    wait_for("the open secrets", || if stored(&nodes[1])["manager"].is_null() { Err(String::new()) } else { Ok(()) });
    nodes[1].kill_and_restart();
    wait_for_token(&nodes[1]);
}

#[test]
fn each_unlock_key_comes_with_a_data_key_that_no_earlier_disk_or_backup_has() {
    let nodes = start_cluster_on_fixed_ports(&["m"]);
    let told = || nodes[0].get("/v1/self/data-key").json();
    lock(&nodes);
    nodes[0].ctl(&["update", "--autolock=false"]).ok();
    let first = stored(&nodes[0])["manager"]["data_key"].clone();
    assert_eq!(told()["key"], first);
    lock(&nodes);
    let second = told()["key"].clone();
    nodes[0].ctl(&["unlock-key", "--rotate"]).ok();
    assert!(![&first, &second].contains(&&told()["key"]) && first != second);
    assert_eq!(told()["former"], serde_json::json!([second, first]));
}

#[test]
fn change_of_autolock_names_the_managers_that_do_not_follow_it() {
    let mut nodes = start_managers();
    let key = lock(&nodes[..2]);
    nodes[1].kill_and_restart();
    wait_for("the finding", || remedy(&nodes[0], "manager-locked"));
    let warning = nodes[0].ctl(&["update", "--autolock=false"]).stderr;
    assert!(warning.contains("keep the key") && warning.contains("m2"), "{warning}");
    unlock(&nodes[1], &key).ok();
    assert!(stored(&nodes[1])["manager"].is_object());

    let id = nodes[1].id();
    nodes[1].kill();
    crate::harness::wait_for_status(&nodes[0], &id, gossipd::record::Status::Down);
    let warning = nodes[0].ctl(&["update", "--autolock"]).stderr;
    assert!(warning.contains("not sealed") && warning.contains("m2"), "{warning}");
}

#[test]
#[ignore = "needs tar"]
fn restored_manager_needs_the_key_and_without_it_a_forced_cluster_ends_autolock() {
    if has_no_tar() {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["m"]);
    let (key, file) = (lock(&nodes), nodes[0].dir().join("backup.tar"));
    let node = &mut nodes[0];
    node.ctl(&["backup", file.to_str().unwrap()]).ok();
    node.kill();
    restore(&file, node);
    node.start();
    assert!(node.ctl(&["join-token", "worker"]).stderr.contains("locked"));
    unlock(node, &key).ok();
    wait_for_token(node);

    node.kill_and_restart();
    assert!(node.ctl(&["init", "--force-new-cluster"]).stderr.contains("lost for ever"));
    node.ctl(&["init", "--force-new-cluster", "--force"]).ok();
    node.kill_and_restart();
    wait_for_token(node);
    wait_for_end(node, "manager-locked");
}

#[test]
#[ignore = "slow"]
fn locked_manager_that_is_demoted_deletes_its_sealed_secrets_and_can_be_promoted_without_the_key() {
    let mut nodes = start_managers();
    let key = lock(&nodes[..2]);
    nodes[1].kill_and_restart();
    wait_all_ready(&[&nodes[0], &nodes[1], &nodes[2]]);
    assert!(stored(&nodes[1])["sealed"].is_string());
    assert_eq!(nodes[0].ctl(&["node", "demote", "--wait", "m2"]).code, 0);
    nodes.iter().for_each(|node| wait_for_end(node, "manager-locked"));
    assert!(stored(&nodes[1])["sealed"].is_null());
    nodes[0].ctl(&["node", "promote", "--wait", "m2"]).ok();
    wait_for_key(&nodes[1], &key);
}

#[test]
fn manager_that_changes_its_address_stays_unlocked() {
    let nodes = start_cluster_on_fixed_ports(&["m"]);
    let (key, before) = (lock(&nodes), nodes[0].addr().to_string());
    let after = format!("{}:{}", crate::harness::unique_ip(), nodes[0].addr().port());
    nodes[0].ctl(&["join", "--advertise-addr", &after, "--listen-addr", &after, &before]).ok();
    assert_eq!(nodes[0].addr().to_string(), after);
    assert_eq!(nodes[0].ctl(&["unlock-key", "--quiet"]).ok().trim(), key);
}

#[test]
#[ignore = "needs the released programs"]
fn managers_of_both_versions_share_the_unlock_key_and_each_version_unlocks_the_disk_of_the_other() {
    let Some(released) = released_programs() else { return };
    let present = present_programs();
    let mut nodes = start_cluster_on_fixed_ports(&["m1"]);
    nodes.push(with_fixed_port(Node::new("m2").with_programs(&released)));
    nodes[1].start();
    nodes[1].join(&nodes[0], "manager");
    wait_for_token(&nodes[1]);
    wait_contacts_stored(&nodes[0], &[&nodes[1]]);
    wait_contacts_stored(&nodes[1], &[&nodes[0]]);
    let (key, token) = (lock(&nodes), nodes[0].token("founder"));
    for (at, programs) in [(0, released.as_path()), (1, present)] {
        assert_eq!(nodes[at].terminate(), 0);
        nodes[at].set_programs(programs);
        nodes[at].start();
        wait_for("the finding", || remedy(&nodes[1 - at], "manager-locked"));
        unlock(&nodes[at], &key).ok();
        nodes.iter().for_each(|node| wait_for_end(node, "manager-locked"));
        assert_eq!(nodes[at].token("founder"), token);
    }
}

#[test]
fn all_managers_issue_certificates_with_the_changed_validity() {
    let nodes = start_managers();
    nodes[0].ctl(&["update", "--cert-expiry", "48h"]).ok();
    wait_for("the setting", || {
        let settings = nodes[1].get("/v1/cluster/settings").json();
        if settings["cert_expiry_s"] == 48 * 3_600 { Ok(()) } else { Err(settings.to_string()) }
    });
    let new = Node::started("new");
    new.join(&nodes[1], "worker");
    let time = |name: &str| stored(&new)[name].as_u64().unwrap();
    assert_eq!((time("certificate_expires_at_ms") - time("certificate_issued_at_ms") + 1_800_000) / 3_600_000, 48);
    assert!(nodes[0].ctl(&["update", "--cert-expiry", "1s"]).stderr.contains("from 1h to 20 years"));
}
