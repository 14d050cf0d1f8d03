//! The ways back for a machine that an operator has taken out. `decisions` shows that the machine stays out otherwise.

use std::fs;

use super::{Group, wait_for_text};
use crate::harness::{Node, wait_all_ready};

const JOIN_BY_HAND: &str = "run here the command that 'gossipctl join-token worker' prints on a manager";

fn join_as_printed(worker: &Node, manager: &Node) {
    let printed = manager.ctl(&["join-token", "worker"]).ok();
    let line = printed.lines().find_map(|line| line.trim().strip_prefix("gossipctl ")).unwrap();
    worker.ctl(&Vec::from_iter(line.split(' '))).ok();
}

#[test]
#[ignore = "slow"]
fn removed_worker_returns_by_hand_or_with_an_empty_state_directory_or_a_new_token() {
    let group = Group::prepare();
    let (manager, mut worker) = (group.form(&["m1"], &[]).remove(0), group.member("w1"));
    for way in ["by hand", "empty state", "new token"] {
        wait_all_ready(&[&manager, &worker]);
        manager.ctl(&["node", "rm", "--force", &worker.id()]);
        wait_for_text(&worker, "was removed", true);
        worker.terminate_and_restart();
        assert!(wait_for_text(&worker, JOIN_BY_HAND, true).contains("problem removed"));
        match way {
            "by hand" => join_as_printed(&worker, &manager),
            "empty state" => {
                worker.terminate();
                fs::remove_dir_all(worker.state_dir()).unwrap();
                worker.start();
            }
            _ => {
                manager.ctl(&["join-token", "--rotate", "worker"]).ok();
                group.renew_tokens(&manager);
            }
        }
        wait_for_text(&worker, "Managers:", true);
    }
}

#[test]
fn worker_whose_token_file_was_missing_at_its_removal_stays_out_when_the_file_is_back() {
    let group = Group::prepare();
    let mut nodes = group.form(&["m1", "w1"], &[]);
    fs::remove_file(group.file("worker-token")).unwrap();
    nodes[0].ctl(&["node", "rm", "--force", "w1"]);
    wait_for_text(&nodes[1], "was removed", true);
    nodes[1].terminate();
    group.renew_tokens(&nodes[0]);
    nodes[1].start();
    wait_for_text(&nodes[1], JOIN_BY_HAND, true);
    assert!(!nodes[1].is_member_on_disk());
}

#[test]
#[ignore = "slow"]
fn machine_that_has_left_stays_out_unless_it_was_told_to_rejoin() {
    let group = Group::prepare();
    let (manager, mut worker) = (group.form(&["m1"], &[]).remove(0), group.member("w1"));
    for commands in [&[&["leave"][..]][..], &[&["leave", "--rejoin"], &["leave", "--stay-out"]]] {
        for command in commands {
            worker.ctl(command).ok();
        }
        worker.terminate_and_restart();
        wait_for_text(&worker, JOIN_BY_HAND, true);
        join_as_printed(&worker, &manager);
    }

    assert!(worker.ctl(&["leave", "--rejoin"]).ok().contains("joins again"));
    worker.terminate_and_restart();
    wait_for_text(&worker, "Managers:", true);

    assert_eq!(worker.post("/v1/cluster/leave", "{}").json()["joins_again"], true);
    worker.terminate_and_restart();
    wait_for_text(&worker, "Managers:", true);
}
