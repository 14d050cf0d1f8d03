//! Nodes that the member list has forgotten: a manager is a finding, and `node rm` still removes each of them.

use std::thread;
use std::time::Duration;

use gossipd::record::Status;
use serde_json::{Value, json};

use crate::ca::{ca, wait_has_ca_key, wait_rotated};
use crate::harness::{Node, form_cluster, wait_for, wait_for_output, wait_for_status, with_fixed_port};

/// Five nodes. The first two are managers, and have joined as such.
fn cluster(config: &str) -> Vec<Node> {
    let mut nodes = Vec::from(["m1", "m2", "w1", "w2", "w3"].map(|name| with_fixed_port(Node::new(name))));
    for node in &mut nodes {
        node.set_config(config);
        node.start();
    }
    let lost = nodes.remove(1);
    form_cluster(&nodes);
    lost.try_join(&nodes[0].token("manager"), &[&nodes[0].addr().to_string()]).ok();
    wait_has_ca_key(&lost);
    wait_for_status(&nodes[0], &lost.id(), Status::Ready);
    nodes.insert(1, lost);
    nodes
}

fn wait_until_forgotten(observer: &Node, id: &str) {
    wait_for("the end of the entry", || observer.member(id).map_or(Ok(()), |member| Err(format!("{member:?}"))));
}

/// Runs the command that the finding advises, and waits for the new CA.
fn follow_advice(manager: &Node, id: &str) {
    let before = ca(manager).digest;
    let status = wait_for_output(manager, &["status", "--format", "json"], "manager-forgotten");
    let command = status.split("'gossipctl ").find(|rest| rest.starts_with("node rm")).unwrap();
    let command = Vec::from_iter(command.split_once('\'').unwrap().0.split(' '));
    assert_eq!(command, ["node", "rm", id]);
    let removed = manager.ctl(&command);
    assert!(removed.code == 0 && removed.stderr.contains("a CA rotation has started"), "{removed:?}");
    wait_rotated(&[manager], &before);
    wait_for_output(manager, &["status"], "Findings: none");
}

#[test]
#[ignore = "slow"]
fn forgotten_nodes_are_removed_by_their_ids_and_only_a_manager_changes_the_ca() {
    let mut nodes = cluster("[protocol]\ndown_retention_s = 2");
    let [manager, worker] = [nodes[1].id(), nodes[4].id()];
    nodes[1].kill();
    nodes[4].kill();
    wait_until_forgotten(&nodes[0], &manager);
    wait_until_forgotten(&nodes[0], &worker);

    let mistyped = format!("{}{}", &manager[..24], if manager.ends_with('0') { '1' } else { '0' });
    assert!(nodes[0].ctl(&["node", "rm", &mistyped]).stderr.contains("there is no node"));
    assert!(nodes[0].ctl(&["node", "rm", &worker]).ok().contains("(w3) removed"));
    assert!(ca(&nodes[0]).change.is_none());
    follow_advice(&nodes[0], &manager);

    nodes[1].start();
    nodes[1].ctl(&["node", "update", "--availability", "drain", "--wait=2s", "w1"]);
    assert!(!nodes[0].ctl(&["members"]).ok().contains("Drain"));
}

#[test]
#[ignore = "slow"]
fn manager_whose_machine_is_rebuilt_is_a_finding_also_if_the_other_manager_restarts() {
    for restarts in [false, true] {
        let mut nodes = cluster("");
        let lost = nodes[1].id();
        wait_for("the stored member", || {
            let contacts = std::fs::read_to_string(nodes[0].state_dir().join("contacts.json")).unwrap_or_default();
            if contacts.contains(&nodes[1].addr().to_string()) { Ok(()) } else { Err(contacts) }
        });
        let (token, remote) = (nodes[0].token("worker"), nodes[0].addr().to_string());
        nodes[1].kill();
        std::fs::remove_dir_all(nodes[1].state_dir()).unwrap();
        nodes[1].start();
        nodes[1].try_join(&token, &[&remote]).ok();
        if restarts {
            nodes[0].kill();
            nodes[0].start();
        }
        wait_until_forgotten(&nodes[0], &lost);
        follow_advice(&nodes[0], &lost);
    }
}

#[test]
#[ignore = "slow"]
fn manager_that_has_left_in_order_is_no_finding() {
    let nodes = cluster("[protocol]\nleft_retention_s = 2");
    let id = nodes[1].id();
    assert_eq!(nodes[1].ctl(&["leave"]).code, 0);
    wait_until_forgotten(&nodes[0], &id);
    // The jobs of the manager have run again once it has followed a rotation.
    let before = ca(&nodes[0]).digest;
    nodes[0].ctl(&["ca", "--rotate"]);
    wait_rotated(&[&nodes[0]], &before);
    assert!(!nodes[0].get("/v1/specs").body.contains("lost-managers"));
}

#[test]
#[ignore = "slow"]
fn manager_that_leaves_at_its_stop_keeps_the_key_and_is_a_finding_once_it_is_forgotten() {
    let mut nodes = cluster("on_terminate = 'leave'\n[protocol]\nleft_retention_s = 2");
    let id = nodes[1].id();
    wait_for_output(&nodes[1], &["status"], "Findings: none");
    nodes[1].terminate();
    wait_until_forgotten(&nodes[0], &id);
    follow_advice(&nodes[0], &id);
}

#[test]
fn manager_that_first_sees_a_leaving_one_with_its_note_keeps_the_note() {
    const REGISTER: &str = "/v1/registers/gossipd.cluster%2Flost-managers";
    let mut nodes = cluster("on_terminate = 'leave'");
    let id = nodes[1].id();
    let wait_for_note = |node: &Node, is_expected: bool| {
        wait_for("the register of lost managers", || {
            let register: Value = serde_json::from_str(&node.get(REGISTER).body).unwrap();
            let value = register["value"].as_str().unwrap_or_default().to_owned();
            if value.contains(&id) == is_expected { Ok(value) } else { Err(register.to_string()) }
        })
    };
    wait_for_output(&nodes[1], &["status"], "Findings: none");
    nodes[1].terminate();
    let note = wait_for_note(&nodes[2], true);

    // A manager that returns deletes its note, without the help of another manager.
    nodes[0].kill();
    nodes[1].start();
    wait_for_note(&nodes[2], false);

    // The moment between its next note and its leave.
    assert_eq!(nodes[1].put(REGISTER, &json!({ "value": note }).to_string()).status, 200);
    nodes[0].start();
    wait_for_status(&nodes[0], &id, Status::Ready);
    wait_for_note(&nodes[0], true);
    // The jobs of a manager run 0.2 s after a change, and show nothing if they change nothing.
    thread::sleep(Duration::from_secs(2));
    assert!(nodes[0].get(REGISTER).body.contains(&note));
}
