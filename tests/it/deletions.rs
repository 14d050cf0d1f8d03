//! Deleted registers and labels, when an old disk returns after the other machines were replaced, or a manager is restored from a backup.

use std::fs;
use std::path::Path;

use gossipd::record::Status;

use crate::backup::{has_no_tar, restore};
use crate::ca::wait_has_ca_key;
use crate::harness::{
    Node, present_programs, wait_all_ready, wait_for, wait_for_status, wait_not_listed, with_fixed_port,
};
use crate::released_programs::released_programs;

fn started(name: &str, programs: &Path, config: &str) -> Node {
    let mut node = with_fixed_port(Node::new(name)).with_programs(programs).with_config(config);
    node.start();
    node
}

fn joined(name: &str, programs: &Path, manager: &Node, role: &str) -> Node {
    let node = started(name, programs, "");
    node.join(manager, role);
    if role == "manager" {
        wait_has_ca_key(&node);
    }
    node
}

/// Waits until the node lists so many entries with that key, deletions included.
#[track_caller]
fn wait_for_entries(node: &Node, key: &str, count: usize) {
    wait_for(&format!("{count} entries on {}", node.name), || {
        let listing = node.get("/v1/specs");
        let found = listing.json()["specs"].as_array().unwrap().iter().filter(|spec| spec["key"] == key).count();
        if found == count { Ok(()) } else { Err(listing.body) }
    });
}

/// Sets a register and a label, and deletes both while `away` is off.
fn delete_while_away(manager: &Node, away: &mut Node) {
    let id = away.id();
    wait_all_ready(&[manager, away]);
    manager.ctl(&["register", "set", "old", "on", "--wait"]).ok();
    manager.ctl(&["node", "update", "--wait", "--label-add", "old=on", &id]).ok();
    away.kill();
    manager.ctl(&["node", "update", "--label-rm", "old", &id]).ok();
    manager.ctl(&["register", "rm", "old"]).ok();
    // The latest entry is never collected.
    manager.ctl(&["register", "set", "later", "1"]).ok();
}

/// A node without peers keeps its broadcasts for the next member, which would get the deletions that way.
fn drop_broadcasts(node: &mut Node) {
    node.terminate_and_restart();
}

/// Starts `away` with `manager` as its seed, and waits until it has an entry that only the manager had.
fn bring_back(away: &mut Node, manager: &Node) {
    manager.ctl(&["register", "set", "newest", "1"]).ok();
    let token = away.dir().join("token");
    fs::write(&token, manager.token("worker")).unwrap();
    away.set_config(&format!("[join]\nremotes = ['{}']\ntoken_file = {token:?}", manager.addr()));
    away.start();
    wait_for_status(manager, &away.id(), Status::Ready);
    wait_for("a sync", || Some(()).filter(|()| away.get("/v1/registers/newest").status == 200).ok_or(String::new()));
}

#[track_caller]
fn wait_deleted(nodes: &[&Node], away: &Node) {
    for node in nodes {
        wait_for(&format!("the deletions on {}", node.name), || {
            let (register, labels) = (node.get("/v1/registers/old"), node.member(&away.id())?.labels);
            if register.status == 404 && labels.is_empty() { Ok(()) } else { Err(format!("{register:?} {labels:?}")) }
        });
    }
}

/// The machine that is away runs `programs`.
fn check_replacement(programs: &Path) {
    let mut first = started("first", present_programs(), "");
    first.init();
    let mut away = joined("away", programs, &first, "worker");
    delete_while_away(&first, &mut away);
    drop_broadcasts(&mut first);
    let second = joined("second", present_programs(), &first, "manager");
    wait_for_entries(&second, "old", 2);
    first.kill();
    let worker = joined("worker", present_programs(), &second, "worker");
    wait_for_entries(&worker, "old", 2);
    bring_back(&mut away, &second);
    wait_deleted(&[&away, &second, &worker], &away);
}

#[test]
fn deletions_hold_when_an_old_disk_returns_to_new_machines() {
    check_replacement(present_programs());
}

#[test]
#[ignore = "needs the released programs"]
fn deletions_hold_when_an_old_disk_of_the_released_version_returns_to_new_machines() {
    let Some(released) = released_programs() else { return };
    check_replacement(&released);
}

#[test]
#[ignore = "needs the released programs"]
fn deletions_of_a_released_manager_reach_a_new_manager_after_the_upgrade() {
    let Some(released) = released_programs() else { return };
    let mut first = started("first", &released, "");
    first.init();
    let mut away = joined("away", &released, &first, "worker");
    delete_while_away(&first, &mut away);
    drop_broadcasts(&mut first);
    let second = joined("second", present_programs(), &first, "manager");
    assert!(!second.ctl(&["status"]).stdout.contains("version-skew"));
    first.set_programs(present_programs());
    first.terminate_and_restart();
    wait_for_entries(&second, "old", 2);
    first.kill();
    bring_back(&mut away, &second);
    wait_deleted(&[&away, &second], &away);
}

#[test]
#[ignore = "slow"]
fn collected_deletions_hold_on_a_new_manager_after_its_restart() {
    let mut first = started("first", present_programs(), "[protocol]\ndown_retention_s = 1\nalone_timeout_ms = 500");
    first.init();
    let mut away = joined("away", present_programs(), &first, "worker");
    let id = away.id();
    delete_while_away(&first, &mut away);
    // A node that is alone forgets no member.
    let companion = joined("companion", present_programs(), &first, "worker");
    wait_not_listed(&first, &id);
    wait_for_entries(&first, "old", 0);
    companion.ctl(&["leave"]).ok();
    // This deletion is not collected. It is in the same reply as the collected ones.
    first.ctl(&["register", "set", "marker", "1"]).ok();
    first.ctl(&["register", "rm", "marker"]).ok();
    drop_broadcasts(&mut first);
    let mut second = joined("second", present_programs(), &first, "manager");
    wait_for_entries(&second, "marker", 1);
    // The deletions are on the disk before an entry that came later.
    first.ctl(&["register", "set", "later", "2", "--wait"]).ok();
    first.kill();
    second.kill_and_restart();
    bring_back(&mut away, &second);
    wait_deleted(&[&away, &second], &away);
}

#[test]
#[ignore = "needs tar"]
fn only_manager_that_is_restored_has_the_later_deletions_when_it_has_joined() {
    if has_no_tar() {
        return;
    }
    let mut manager = started("manager", present_programs(), "");
    manager.init();
    let mut worker = joined("worker", present_programs(), &manager, "worker");
    let file = manager.dir().join("backup.tar");
    manager.ctl(&["register", "set", "old", "on", "--wait"]).ok();
    manager.ctl(&["node", "update", "--wait", "--label-add", "old=on", &worker.id()]).ok();
    manager.ctl(&["backup", file.to_str().unwrap()]).ok();
    manager.ctl(&["node", "update", "--label-rm", "old", &worker.id()]).ok();
    manager.ctl(&["register", "rm", "old"]).ok();
    manager.ctl(&["register", "set", "later", "1"]).ok();
    wait_for_entries(&worker, "later", 1);
    wait_for_entries(&worker, "old", 0);
    manager.kill();
    worker.terminate_and_restart();

    restore(&file, &manager);
    manager.start();
    wait_for("complete lists", || {
        let own = manager.get("/v1/self");
        if own.json()["cluster"]["joined"] == true { Ok(()) } else { Err(own.body) }
    });
    // The services agent starts tasks from now on, so a later deletion would be too late.
    assert_eq!(manager.get("/v1/registers/old").status, 404);
    assert!(manager.member(&worker.id()).unwrap().labels.is_empty());
}
