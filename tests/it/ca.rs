//! Rotation of the cluster's certificate authority: all nodes get new certificates, down nodes delay the end, and the
//! old CA is no longer accepted afterwards.

use std::fs;

use gossipd::api::CaResponse;
use gossipd::record::{Availability, Role, Status};
use serde_json::Value;

use crate::harness::{Node, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_for, wait_for_status};

pub(crate) fn ca(node: &Node) -> CaResponse {
    serde_json::from_str(&node.ctl(&["ca", "--format", "json"]).ok()).unwrap()
}

/// The contents of a node's `cluster.json`.
fn stored(node: &Node) -> Value {
    serde_json::from_str(&fs::read_to_string(node.state_dir().join("cluster.json")).unwrap()).unwrap()
}

/// Waits until the rotation is complete on all of `nodes`. Returns the digest of the new CA.
#[track_caller]
pub(crate) fn wait_rotated(nodes: &[&Node], before: &str) -> String {
    let digests: Vec<_> = nodes
        .iter()
        .map(|node| {
            wait_for(&format!("{} to trust the new CA only", node.name), || {
                let CaResponse { digest, change, .. } = ca(node);
                let trusted = stored(node)["trusted"].as_array().map(Vec::len);
                if digest != before && change.is_none() && trusted == Some(1) {
                    Ok(digest)
                } else {
                    Err(format!("{change:?}"))
                }
            })
        })
        .collect();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    digests[0].clone()
}

/// Waits until a promoted node has the key of the CA.
#[track_caller]
pub(crate) fn wait_has_ca_key(node: &Node) {
    wait_for("the key of the CA", || match stored(node)["manager"]["cas"].as_array() {
        Some(_) => Ok(()),
        None => Err("no key".to_owned()),
    });
}

fn availability(node: &Node, id: &str) -> Option<Availability> {
    node.member(id).ok().and_then(|member| member.availability)
}

#[test]
#[ignore = "slow"]
fn ca_rotation_reaches_all_nodes_and_keeps_specs() {
    let mut nodes = start_cluster_on_fixed_ports(&["swarm1", "swarm2", "swarm3"]);
    nodes[0].ctl(&["node", "promote", "--wait", "swarm2"]).ok();
    wait_has_ca_key(&nodes[1]);
    nodes[1].ctl(&["node", "update", "--wait", "--availability", "drain", "--label-add", "zone=fra1", "swarm3"]).ok();
    let (before, token) = (ca(&nodes[2]), nodes[0].token("worker"));
    assert!(before.certificate.starts_with("-----BEGIN CERTIFICATE-----\n"), "{}", before.certificate);
    nodes[2].ctl(&["ca", "--rotate"]).fails(1, &["this node is a worker"]);

    let output = nodes[0].ctl(&["ca", "--rotate", "--reason", "a machine was lost", "--wait", "60s"]);
    assert!(output.code == 0 && output.stderr.contains("run 'gossipctl join-token worker' on a manager"), "{output:?}");
    let all: Vec<&Node> = nodes.iter().collect();
    let digest = wait_rotated(&all, &before.digest);
    wait_all_ready(&all);

    // Managers have the key of the new CA only, workers have none.
    let keys = |node: &Node| stored(node)["manager"]["cas"].as_array().map_or(0, Vec::len);
    assert_eq!(all.iter().map(|node| keys(node)).collect::<Vec<_>>(), [1, 1, 0]);

    // Join through the manager that did not start the rotation, with the old token and with the new one.
    let late = Node::started("late");
    let remote = nodes[1].addr().to_string();
    late.try_join(&token, &[&remote]).fails(1, &["its CA was changed since", "gossipctl join-token"]);
    // Both parts of a token change with the CA: the digest and the secret.
    let new = nodes[1].token("worker");
    let secret = |token: &str| token.rsplit('-').next().map(str::to_owned);
    assert!(new.contains(&digest) && secret(&new) != secret(&token), "{new}");
    assert_eq!(nodes[0].token("worker"), new);
    late.join(&nodes[1], "worker");
    let drained = nodes[2].id();
    wait_for("the new node to have the earlier spec entries", || {
        let member = late.member(&drained)?;
        let is_known = member.availability == Some(Availability::Drain) && member.labels.contains_key("zone");
        if is_known { Ok(()) } else { Err(format!("{member:?}")) }
    });

    // CA and spec entries survive restarts.
    for node in &mut nodes {
        node.kill_and_restart();
    }
    let all: Vec<&Node> = nodes.iter().chain([&late]).collect();
    wait_all_ready(&all);
    for node in &all {
        assert_eq!(ca(node).digest, digest);
        wait_for("the spec entry", || match availability(node, &drained) {
            Some(Availability::Drain) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    // A second rotation, by the other manager.
    assert_eq!(nodes[1].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    wait_rotated(&all, &digest);
}

#[test]
#[ignore = "slow"]
fn ca_rotation_waits_for_down_nodes_until_they_return_or_are_removed() {
    let mut nodes = start_cluster_on_fixed_ports(&["swarm1", "swarm2", "swarm3", "swarm4"]);
    let before = ca(&nodes[0]).digest;
    let before_ids: Vec<_> = nodes.iter().map(Node::id).collect();
    nodes[2].kill();
    nodes[3].kill();
    let ids = [2, 3].map(|n: usize| before_ids[n].clone());
    let text = [format!("swarm3 ({}, down)", ids[0]), format!("swarm4 ({}, down)", ids[1])];
    wait_for("the rotation to wait for swarm3 and swarm4", || {
        let output = nodes[0].ctl(&["ca", "--rotate", "--restart", "--wait", "3s"]);
        let output = output.fails(1, &["waiting for"]);
        if text.iter().all(|part| output.contains(part.as_str())) { Ok(()) } else { Err(output) }
    });
    nodes[0].ctl(&["ca", "--rotate"]).fails(1, &["is being changed already", "--restart"]);
    // Meanwhile both CAs are trusted, new nodes can join, and spec entries can be written.
    let late = Node::started("late");
    late.join(&nodes[0], "worker");
    nodes[0].ctl(&["node", "update", "--wait", "--availability", "pause", "swarm2"]).ok();
    assert_eq!(ca(&nodes[1]).digest, before);
    let waiting =
        |id: &str| ca(&nodes[0]).change.is_some_and(|change| change.waiting.iter().any(|node| node.to_string() == id));

    let absent = [2, 3].map(|n: usize| stored(&nodes[n]));
    assert!(absent.iter().all(|stored| stored["trusted"].as_array().unwrap().len() == 1));
    nodes[0].ctl(&["node", "rm", "--force", "swarm4"]).ok();
    assert!(waiting(&ids[0]));
    nodes[2].start();
    let all: Vec<&Node> = nodes[..3].iter().chain([&late]).collect();
    wait_rotated(&all, &before);
    wait_all_ready(&all);
}

/// An attacker has a copy of a manager's disk from before its demotion, which rotated the CA.
#[test]
#[ignore = "slow"]
fn manager_certificate_of_the_old_ca_is_refused_after_rotation() {
    let mut nodes = start_cluster(&["swarm1", "swarm2", "swarm3"]);
    nodes[0].ctl(&["node", "promote", "--wait", "swarm2"]).ok();
    let id = nodes[1].id();
    wait_has_ca_key(&nodes[1]);
    let disk = nodes[1].state_dir().join("cluster.json");
    let kept = fs::read(&disk).unwrap();
    let before = ca(&nodes[0]).digest;
    let demoted = nodes[0].ctl(&["node", "demote", "--wait", "swarm2"]);
    assert_eq!(demoted.code, 0, "{demoted:?}");
    assert!(
        demoted.stderr.contains("node swarm2 has held the key of the cluster's CA, so a CA rotation has started"),
        "{demoted:?}"
    );
    wait_for("swarm2 to be a worker", || match nodes[0].member(&id)?.role {
        Some(Role::Worker) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    wait_rotated(&nodes.iter().collect::<Vec<_>>(), &before);

    nodes[1].kill();
    fs::write(&disk, kept).unwrap();
    fs::remove_file(nodes[1].state_dir().join("store.redb")).unwrap();
    nodes[1].start();
    // By its own state it is a manager, but all other nodes refuse its certificate.
    assert_eq!(stored(&nodes[1])["role"], "manager");
    wait_for("the old certificate to be refused", || {
        let log = nodes[1].log();
        if log.contains("a certificate of a CA that this node does not know") {
            Ok(())
        } else {
            Err(log.lines().last().unwrap_or_default().to_owned())
        }
    });
    let others = nodes[1].members().unwrap().into_iter().filter(|member| !member.is_self);
    assert!(
        others.clone().all(|member| member.status == Status::Down),
        "it got a member list: {:?}",
        others.collect::<Vec<_>>()
    );
    // It cannot admit nodes either: the cluster no longer has its CA key.
    let secrets = stored(&nodes[0]).to_string();
    let old_key = stored(&nodes[1])["manager"]["cas"][0]["key"].as_str().unwrap().to_owned();
    assert!(!secrets.contains(&old_key));
}

#[test]
#[ignore = "slow"]
fn removing_a_manager_during_ca_rotation_restarts_it_with_another_ca() {
    let mut nodes = start_cluster(&["swarm1", "swarm2", "swarm3"]);
    nodes[0].ctl(&["node", "promote", "--wait", "swarm2"]).ok();
    wait_has_ca_key(&nodes[1]);
    let away = nodes[2].id();
    nodes[2].kill();
    wait_for_status(&nodes[0], &away, Status::Down);
    assert_eq!(nodes[0].ctl(&["ca", "--rotate"]).code, 0);
    let first = ca(&nodes[0]).change.unwrap().digest;
    let disk = || fs::read_to_string(nodes[1].state_dir().join("cluster.json")).unwrap_or_default();
    wait_for("swarm2 to have the new key", || match stored(&nodes[1])["manager"]["cas"].as_array().map(Vec::len) {
        Some(2) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let kept = disk();
    let removed = nodes[0].ctl(&["node", "rm", "--force", "swarm2"]);
    assert!(removed.code == 0 && removed.stderr.contains("its machine can still issue certificates"), "{removed:?}");
    let second = ca(&nodes[0]).change.unwrap().digest;
    assert_ne!(second, first);
    // Until the rotation is complete, `status` and `doctor` report it.
    let texts = ["ca-changing", "(manager swarm2 was removed)", "swarm3", "can still issue certificates"];
    for command in ["status", "doctor"] {
        let output = nodes[0].ctl(&[command]);
        assert!(texts.iter().all(|text| output.stdout.contains(text)), "{output:?}");
    }
    nodes[0].ctl(&["node", "rm", "swarm3"]).ok();
    assert_eq!(wait_rotated(&[&nodes[0]], &first), second);
    let key = stored(&nodes[0])["manager"]["cas"][0]["key"].as_str().unwrap().to_owned();
    assert!(!kept.contains(&key), "the removed manager had the key of the new CA");
}

#[test]
#[ignore = "slow"]
fn tokens_of_a_removed_or_demoted_manager_admit_no_node_while_the_rotation_waits() {
    for command in [&["node", "rm", "--force", "former"][..], &["node", "demote", "former"]] {
        let mut nodes = start_cluster_on_fixed_ports(&["first", "second", "former", "away"]);
        nodes[0].ctl(&["node", "promote", "--wait", "second", "former"]).ok();
        nodes[0].ctl(&["join-token", "worker", "--rotate", "--max-uses", "3"]).ok();
        nodes[1..3].iter().for_each(wait_has_ca_key);
        let early = Node::started("early");
        early.try_join(&nodes[0].token("worker"), &[&nodes[0].addr().to_string()]).ok();
        let held = ["worker", "manager", "founder"].map(|role| nodes[0].token(role));
        let (before, away) = (ca(&nodes[0]).digest, nodes[3].id());
        nodes[3].kill();
        wait_for_status(&nodes[0], &away, Status::Down);

        let done = nodes[0].ctl(command);
        assert!(done.code == 0 && done.stderr.contains("can still issue certificates"), "{done:?}");
        let stranger = Node::started("stranger");
        for manager in &nodes[..2] {
            for token in &held {
                let joined = stranger.try_join(token, &[&manager.addr().to_string()]);
                assert!(joined.code != 0 && joined.stderr.contains("join token is not valid"), "{joined:?}");
            }
        }
        assert_eq!(nodes[1].get("/v1/join-tokens/worker").json()["uses_left"], 2);
        stranger.try_join(&nodes[1].token("worker"), &[&nodes[0].addr().to_string()]).ok();
        assert!(ca(&nodes[0]).change.is_some());

        nodes[3].start();
        wait_rotated(&[&nodes[0], &nodes[1], &nodes[3], &early, &stranger], &before);
    }
}

#[test]
fn manager_that_demotes_itself_changes_no_token_and_a_removal_keeps_a_revocation() {
    let nodes = start_cluster(&["first", "second", "third"]);
    nodes[0].ctl(&["node", "promote", "--wait", "second", "third"]).ok();
    nodes[1..].iter().for_each(wait_has_ca_key);
    let token = nodes[0].token("worker");
    assert_eq!(nodes[1].ctl(&["node", "demote", "--wait", "second"]).code, 0);
    assert_eq!(nodes[0].token("worker"), token);

    assert_eq!(nodes[0].ctl(&["join-token", "manager", "--revoke"]).code, 0);
    assert_eq!(nodes[0].ctl(&["node", "rm", "--force", "third"]).code, 0);
    assert_eq!(nodes[0].get("/v1/join-tokens/manager").json()["token"], Value::Null);
}
