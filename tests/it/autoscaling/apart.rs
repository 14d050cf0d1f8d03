//! One cluster stays one, and two clusters do not merge unnoticed.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use super::{Group, joined, rotate_ca, wait_for_text};
use crate::harness::{Node, Output, command, free_port, wait_all_ready, wait_for, wait_not_listed, with_fixed_port};
use crate::returns::expire;

const FORGETS: [&str; 2] = ["--forget-after", "5s"];

/// The last `away` nodes are killed and forgotten, and then the CA is changed.
fn change_ca_without(nodes: &mut [Node], away: usize) {
    let (staying, gone) = nodes.split_at_mut(nodes.len() - away);
    // Members store their contacts within a second.
    sleep(Duration::from_secs(1));
    for node in gone {
        let id = node.id();
        node.kill();
        staying.iter().for_each(|node| wait_not_listed(node, &id));
    }
    rotate_ca(&staying[0]);
}

#[test]
#[ignore = "slow"]
fn manager_with_a_former_ca_admits_no_unattended_node_and_all_return_with_new_tokens() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1", "w2", "m2", "w3"], &FORGETS);
    let ids = [nodes[3].id(), nodes[4].id()];
    change_ca_without(&mut nodes, 2);
    nodes[3..].iter_mut().for_each(Node::start);
    for node in &nodes[3..] {
        wait_for_text(node, "cannot join again: its token is outdated", true);
        let status = wait_for_text(node, "this node does not know the CA of", true);
        assert!(!status.contains("of a former CA"), "{status}");
    }
    // The second worker learns of the newer CA only from the manager.
    let few_seeds = group.with_other_seeds();
    few_seeds.set_seeds([&nodes[3]]);
    let workers = [group.start("w4"), few_seeds.start("w5")];
    for worker in &workers {
        wait_for_text(worker, "token-outdated", true);
        assert!(!worker.is_member_on_disk());
    }

    group.renew_tokens(&nodes[0]);
    few_seeds.renew_tokens(&nodes[0]);
    let workers = workers.map(joined);
    let all: Vec<_> = nodes.iter().chain(&workers).collect();
    wait_all_ready(&all);
    all.iter().for_each(|node| drop(wait_for_text(node, "Findings: none", true)));
    assert_eq!([nodes[3].id(), nodes[4].id()], ids);
    wait_for_text(&nodes[0], "2 of 2 reachable", true);
}

#[test]
#[ignore = "slow"]
fn worker_with_an_expired_certificate_returns_by_itself_and_never_as_a_manager() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1"], &[]);
    let id = nodes[1].id();
    nodes[1].terminate();
    expire(&nodes[1], &nodes[0]);
    fs::write(group.file("worker-token"), nodes[0].token("manager")).unwrap();
    nodes[1].start();
    nodes[1].wait_for_log(&["its token is for managers"]);
    wait_for_text(&nodes[1], "cert-expired", true);

    fs::write(group.file("worker-token"), nodes[0].token("founder")).unwrap();
    wait_for_text(&nodes[1], "Findings: none", true);
    wait_all_ready(&Vec::from_iter(&nodes));
    assert_eq!((nodes[1].id(), &nodes[1].get("/v1/self").json()["cluster"]["role"]), (id, &"worker".into()));
}

#[test]
#[ignore = "slow"]
fn worker_that_was_removed_while_it_was_off_stays_out_with_a_new_token() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1"], &[]);
    nodes[1].kill();
    nodes[0].ctl(&["node", "rm", "--force", "w1"]);
    rotate_ca(&nodes[0]);
    group.renew_tokens(&nodes[0]);
    nodes[1].start();
    nodes[1].wait_for_log(&["cannot join its cluster again", "was removed from the cluster"]);
    assert_eq!(nodes[0].members().unwrap().len(), 1);
}

#[test]
#[ignore = "slow"]
fn groups_with_other_seeds_that_meet_at_a_reused_address_report_the_merge() {
    let production = Group::prepare();
    let staging = production.with_other_seeds();
    let [first, second] = [&production, &staging].map(|group| group.form(&["m1"], &[]).remove(0));
    for manager in [&first, &second] {
        wait_for_text(manager, "Findings: none", true);
    }
    let gone = production.member("w1");
    wait_all_ready(&[&first, &gone]);
    let addr = gone.addr();
    let mut heir = Node::new("w2").with_ip(gone.ip).on_port(addr.port()).with_config(&staging.config("w2"));
    drop(gone);
    heir.start();
    let all = [first, second, joined(heir)];
    all.iter().for_each(|node| drop(wait_for_text(node, "groups-merged", true)));
    wait_for("the end of the warning", || {
        // Both managers may write the register.
        all[0].put("/v1/registers/gossipd%2Fgroups-met", r#"{"value":null,"wait":"10s"}"#);
        Some(all[2].ctl(&["status"]).stdout).filter(|status| !status.contains("groups-merged")).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "slow"]
fn copies_of_a_founder_report_their_identity_until_one_has_left() {
    let group = Group::prepare();
    let mut first = group.member("m1");
    first.terminate();
    let mut copy = with_fixed_port(Node::new("m2")).with_config(&group.config("m2"));
    Output::of(command("cp").arg("-a").arg(first.state_dir()).arg(copy.state_dir())).ok();
    first.start();
    copy.start();
    group.set_seeds([&first, &copy]);
    for node in [&first, &copy] {
        assert!(wait_for_text(node, "identity-conflict", true).contains("'gossipctl leave --force --rejoin'"));
    }
    assert_eq!(copy.ctl(&["leave", "--force", "--rejoin"]).code, 0);
    copy.terminate_and_restart();
    let all = [first, copy].map(joined);
    wait_all_ready(&all.each_ref());
    all.iter().for_each(|node| drop(wait_for_text(node, "Findings: none", true)));
}

#[test]
fn founder_that_reaches_itself_under_another_address_has_no_conflict_and_has_heard_its_seed() {
    let group = Group::prepare();
    let node = Node::new("m1");
    let (own, port) = (node.ip, free_port(node.ip));
    // The same socket, with an address of IPv6.
    group.write_seeds(&format!("[::ffff:{own}]:{port}\n"));
    let mut node = node.on_port(port).with_config(&group.config("m1"));
    node.start();
    node.wait_for_log(&["most seeds are in the group of this node"]);
    wait_for_text(&node, "Findings: none", true);
}
