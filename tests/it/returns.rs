//! Machines that come back to their cluster: with new addresses, or with an old state.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use gossipd::api::{FindingCode, StatusReport};
use gossipd::ca::{Authority, NodeKey};
use gossipd::record::Status;
use gossipd::record::spec::Hlc;
use serde_json::Value;

use crate::harness::{
    Node, form_cluster, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_contacts_stored, wait_for,
    wait_for_status, wait_not_listed, with_fixed_port,
};
use crate::standing::lines;

/// What a finding of a node says, and its remedy. `Err`: there is none with this code.
pub(crate) fn finding(node: &Node, code: FindingCode) -> Result<(String, String), String> {
    let report: StatusReport = serde_json::from_str(&node.get("/v1/status").body).unwrap();
    let found = report.findings.iter().find(|finding| finding.code == code);
    found.map(|finding| (finding.what.clone(), finding.remedy.clone())).ok_or_else(|| format!("{report:?}"))
}

pub(crate) fn remedy(node: &Node, code: FindingCode) -> Result<String, String> {
    finding(node, code).map(|(_, remedy)| remedy)
}

#[track_caller]
pub(crate) fn wait_ended(node: &Node, code: FindingCode) {
    wait_for(&format!("{} of {} to end", code.word(), node.name), || match remedy(node, code) {
        Ok(advice) => Err(advice),
        Err(_) => Ok(()),
    });
}

pub(crate) fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            fs::create_dir_all(&to).unwrap();
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn members_that_all_have_new_addresses_come_back_with_join() {
    // Each start has another port.
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let ids: Vec<_> = nodes.iter().map(Node::id).collect();
    nodes[0].ctl(&["node", "update", "--wait", "--label-add", "zone=fra1", "b"]).ok();
    let all: Vec<_> = nodes.iter().collect();
    for (at, node) in nodes.iter().enumerate() {
        wait_contacts_stored(node, &[&all[..at], &all[at + 1..]].concat());
    }
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    let remedy = wait_for("the finding", || remedy(&nodes[1], FindingCode::ManagersDown));
    assert!(remedy.find("gossipctl join ADDRESS") < remedy.find("--force-new-cluster"), "{remedy}");
    let remote = nodes[0].addr().to_string();
    assert_eq!(nodes[1].ctl(&["join", &remote]).ok(), "This node joined a cluster as a worker.\n");
    // The command that the manager prints works, too.
    assert_eq!(
        nodes[2].try_join(&nodes[0].token("worker"), &[&remote]).ok(),
        "This node joined a cluster as a worker.\n"
    );
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes.iter().map(Node::id).collect::<Vec<_>>(), ids);
    assert!(nodes[2].member(&ids[1]).unwrap().labels.contains_key("zone"));
}

#[test]
#[ignore = "slow"]
fn member_that_was_restored_from_before_a_ca_rotation_comes_back_with_a_token() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let (id, remote) = (nodes[2].id(), nodes[0].addr().to_string());
    wait_contacts_stored(&nodes[2], &[&nodes[0], &nodes[1]]);
    nodes[2].terminate();
    let backup = tempfile::tempdir().unwrap();
    copy(&nodes[2].state_dir(), backup.path());
    nodes[2].start();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    nodes[2].kill();
    copy(backup.path(), &nodes[2].state_dir());
    nodes[2].start();

    // Neither side suggests to remove anything.
    let advice = wait_for("the finding", || remedy(&nodes[2], FindingCode::CaUnknown));
    assert!(advice.contains("gossipctl join-token worker"), "{advice}");
    assert!(remedy(&nodes[2], FindingCode::ManagersDown).is_err());
    nodes[2].ctl(&["init", "--force-new-cluster"]).fails(1, &["manager a answers", "gossipctl join-token worker"]);
    wait_for_status(&nodes[0], &id, Status::Down);
    let advice = wait_for("the manager to know that c runs", || {
        remedy(&nodes[0], FindingCode::MembersDown)
            .and_then(|text| if text.contains("join-token") { Ok(text) } else { Err(text) })
    });
    assert!(!advice.contains("node rm"), "{advice}");

    nodes[2]
        .ctl(&["join", &remote])
        .fails(1, &["do not accept each other's certificates", "gossipctl join-token worker"]);
    nodes[2].try_join(&nodes[0].token("worker"), &[&remote]).ok();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[2].id(), id);
    wait_ended(&nodes[2], FindingCode::CaUnknown);
}

/// Replaces the certificate of a stopped member by one that has expired, as after a long time without power.
pub(crate) fn expire(node: &Node, manager: &Node) {
    let read = |node: &Node| -> Value {
        serde_json::from_str(&fs::read_to_string(node.state_dir().join("cluster.json")).unwrap()).unwrap()
    };
    let (mut stored, managers) = (read(node), read(manager));
    let ca_key = hex::decode(managers["manager"]["cas"][0]["key"].as_str().unwrap()).unwrap();
    let cluster = serde_json::from_value(stored["cluster_id"].clone()).unwrap();
    let node_file = fs::read_to_string(node.state_dir().join("node.json")).unwrap();
    let id = serde_json::from_value(serde_json::from_str::<Value>(&node_file).unwrap()["id"].clone()).unwrap();
    let role = serde_json::from_value(stored["role"].clone()).unwrap();
    let (day, now) = (Duration::from_secs(24 * 3_600), SystemTime::now());
    let key = NodeKey::generate().unwrap();
    let authority = Authority::load(cluster, &ca_key, now).unwrap();
    let issued = authority.issue(id, role, key.public(), 90 * day, now - 100 * day, Hlc::default()).unwrap();
    stored["certificate"] = hex::encode(&issued.certificate).into();
    stored["private_key"] = hex::encode(&**key.der()).into();
    stored["certificate_expires_at_ms"] = issued.expires_at_ms.into();
    stored["certificate_issued_at_ms"] = (issued.expires_at_ms - 90 * 24 * 3_600_000).into();
    fs::write(node.state_dir().join("cluster.json"), stored.to_string()).unwrap();
}

#[test]
fn member_whose_certificate_expired_while_it_was_off_comes_back_with_a_token() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let (id, remote) = (nodes[2].id(), nodes[0].addr().to_string());
    wait_contacts_stored(&nodes[2], &[&nodes[0], &nodes[1]]);
    nodes[2].terminate();
    expire(&nodes[2], &nodes[0]);
    nodes[2].start();
    let advice = remedy(&nodes[2], FindingCode::CertExpired).unwrap();
    assert!(advice.contains("gossipctl join-token worker") && !advice.contains("leave"), "{advice}");
    assert!(remedy(&nodes[2], FindingCode::ManagersDown).is_err());
    nodes[2].ctl(&["join", &remote]).fails(1, &["certificate of this node has expired", "gossipctl join-token worker"]);
    nodes[2].try_join(&nodes[0].token("worker"), &[&remote]).ok();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[2].id(), id);
    assert!(remedy(&nodes[2], FindingCode::CertExpired).is_err());
}

#[test]
fn only_manager_whose_certificate_expired_while_it_was_off_renews_it() {
    let mut manager = Node::started("a");
    manager.init();
    manager.terminate();
    expire(&manager, &manager);
    manager.start();
    if let Ok(advice) = remedy(&manager, FindingCode::CertExpired) {
        assert!(advice.starts_with("wait") && !advice.contains("leave"), "{advice}");
    }
    wait_ended(&manager, FindingCode::CertExpired);
}

#[test]
fn copy_of_a_disk_is_reported_on_both_machines_and_joins_with_an_identity_of_its_own() {
    let nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let id = nodes[1].id();
    wait_contacts_stored(&nodes[1], &[&nodes[0]]);
    let mut clone = Node::started("clone");
    clone.terminate();
    copy(&nodes[1].state_dir(), &clone.state_dir());
    clone.start();
    let conflict = |node: &Node| wait_for("the finding", || remedy(node, FindingCode::IdentityConflict));
    assert!(conflict(&nodes[1]).starts_with("run 'gossipctl leave --force' there"));
    assert!(conflict(&clone).starts_with("run 'gossipctl leave --force' here"));
    assert_eq!(nodes[0].member(&id).unwrap().address, nodes[1].addr());
    // A scheduler on the copy must not do the work of the original.
    let is_isolated = |node| lines(node, "/v1/watch?topics=specs").find_map(|line| line["isolated"].as_bool()).unwrap();
    assert_eq!([&nodes[1], &clone].map(is_isolated), [false, true]);

    clone.ctl(&["leave", "--force"]);
    clone.try_join(&nodes[0].token("worker"), &[&nodes[0].addr().to_string()]).ok();
    wait_all_ready(&[&nodes[0], &nodes[1], &clone]);
    assert_ne!(clone.id(), id);
}

#[test]
#[ignore = "slow"]
fn manager_whose_cluster_was_off_until_all_certificates_expired_tells_what_the_others_need() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let remote = nodes[0].addr().to_string();
    let all: Vec<_> = nodes.iter().collect();
    for (at, node) in nodes.iter().enumerate() {
        wait_contacts_stored(node, &[&all[..at], &all[at + 1..]].concat());
    }
    nodes.iter_mut().for_each(|node| assert_eq!(node.terminate(), 0));
    nodes.iter().rev().for_each(|node| expire(node, &nodes[0]));
    nodes.iter_mut().for_each(Node::start);
    let advice = wait_for("the manager to know that both run", || {
        let advice = remedy(&nodes[0], FindingCode::MembersDown)?;
        let names_both =
            ["b", "c"].iter().all(|name| advice.contains(&format!("runs on {name}, but its certificate has expired")));
        if names_both { Ok(advice) } else { Err(advice) }
    });
    assert!(advice.contains("gossipctl join-token worker") && !advice.contains("node rm"), "{advice}");
    assert!(remedy(&nodes[0], FindingCode::CaUnknown).is_err());
    for node in &nodes[1..] {
        node.try_join(&nodes[0].token("worker"), &[&remote]).ok();
    }
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn machine_that_boots_first_after_a_power_cut_is_healthy_with_the_first_other_one() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let ids: Vec<_> = nodes.iter().map(Node::id).collect();
    wait_contacts_stored(&nodes[0], &[&nodes[1], &nodes[2]]);
    nodes.iter_mut().for_each(Node::kill);
    // Without members it does not wait for this interval.
    nodes[0].set_config("[protocol]\nsync_interval_ms = 3600000");
    nodes[0].start();
    wait_for_status(&nodes[0], &ids[1], Status::Down);
    assert_eq!(nodes[0].get("/v1/health?strict=true").status, 503);
    remedy(&nodes[0], FindingCode::NotSynced).unwrap();
    nodes[1].start();
    wait_all_ready(&[&nodes[0], &nodes[1]]);
    wait_for("the sync", || {
        let health = nodes[0].get("/v1/health?strict=true");
        if health.status == 200 { Ok(()) } else { Err(health.body) }
    });
    assert!(remedy(&nodes[0], FindingCode::NotSynced).is_err());
}

#[test]
#[ignore = "slow"]
fn machine_that_comes_back_forgets_a_node_that_all_others_have_forgotten() {
    let mut nodes = ["a", "b", "scrapped"].map(|name| with_fixed_port(Node::new(name)));
    // Only `b` would still list the node for days.
    nodes[0].set_config("[protocol]\ndown_retention_s = 1");
    // Its long restart window keeps `a` from being alone, which would pause the retention.
    nodes[1].set_config("restart_grace = '60s'\n[protocol]\nleft_retention_s = 1\nalone_timeout_ms = 500");
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let [first, second, scrapped] = nodes.each_ref().map(Node::id);
    wait_contacts_stored(&nodes[1], &[&nodes[0], &nodes[2]]);
    assert_eq!(nodes[1].terminate(), 0);
    nodes[2].kill();
    wait_not_listed(&nodes[0], &scrapped);
    assert_eq!(nodes[0].terminate(), 0);
    nodes[1].start();
    wait_for_status(&nodes[1], &scrapped, Status::Down);
    nodes[0].start();
    wait_not_listed(&nodes[1], &scrapped);
    wait_for_status(&nodes[0], &second, Status::Ready);

    // It stays forgotten: a node that is alone lists all that it knows from its disk.
    nodes[0].kill();
    nodes[1].terminate_and_restart();
    wait_for_status(&nodes[1], &first, Status::Down);
    assert!(nodes[1].member(&scrapped).is_err());
}

#[test]
fn idle_node_keeps_storing_when_its_members_were_last_alive() {
    let mut nodes = ["a", "b"].map(|name| Node::new(name).with_config("forget_after = '5s'"));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    wait_contacts_stored(&nodes[0], &[&nodes[1]]);
    let alive_ms = || {
        let file = fs::read(nodes[0].state_dir().join("contacts.json")).unwrap();
        serde_json::from_slice::<Value>(&file).unwrap()["members"][0]["alive_ms"].as_u64()
    };
    let first_ms = wait_for("the first date", || alive_ms().ok_or_else(String::new));
    wait_for("a later date", || alive_ms().filter(|ms| *ms > first_ms + 3_000).ok_or_else(String::new));
}

#[test]
fn managers_stay_down_when_a_node_of_another_cluster_has_their_address() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let addr = nodes[0].addr();
    nodes[0].kill();
    wait_for("the finding", || remedy(&nodes[1], FindingCode::ManagersDown));
    let mut stranger = Node::new("stranger").with_ip(nodes[0].ip).on_port(addr.port());
    stranger.start();
    stranger.init();
    wait_for("b to meet the stranger", || {
        let log = nodes[1].log();
        if log.contains("a CA that this node does not know") { Ok(()) } else { Err(log) }
    });
    remedy(&nodes[1], FindingCode::ManagersDown).unwrap();
    let advice = remedy(&nodes[1], FindingCode::MembersDown).unwrap();
    assert!(!advice.contains("gossipd runs on"), "{advice}");
}
