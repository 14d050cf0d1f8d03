//! What stays on the disk of a node that is no longer a member.

use std::fs;
use std::path::Path;

use crate::harness::{Node, start_cluster, wait_for};

const PASSWORD: &str = "horse7141";

fn contains_password(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().any(|file| contains_password(&file.path())),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(PASSWORD),
    }
}

#[track_caller]
fn wait_for_password(node: &Node, is_there: bool) {
    wait_for(&format!("the password on the disk of {}: {is_there}", node.name), || {
        if contains_password(&node.state_dir()) == is_there { Ok(()) } else { Err(String::new()) }
    });
}

#[test]
#[ignore = "slow"]
fn node_that_leaves_or_is_removed_keeps_no_setting_and_can_join_again() {
    let mut nodes = start_cluster(&["manager", "leaves", "removed"]);
    // Enough for pages that a later write does not use again.
    for number in 0..20 {
        nodes[0].ctl(&["register", "set", &format!("r{number}"), &PASSWORD.repeat(50)]).ok();
    }
    nodes[1..].iter().for_each(|node| wait_for_password(node, true));

    nodes[1].ctl(&["leave"]).ok();
    assert!(!contains_password(&nodes[1].state_dir()));
    assert_eq!(nodes[0].ctl(&["node", "rm", "--force", "removed"]).code, 0);
    wait_for_password(&nodes[2], false);

    nodes[2].kill_and_restart();
    for node in &nodes[1..] {
        node.join(&nodes[0], "worker");
        wait_for_password(node, true);
    }
}
