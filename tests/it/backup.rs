//! Backups of a daemon that writes, and what is restored from them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use crate::harness::{
    Node, Output, command, http, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_contacts_stored,
    wait_for, with_fixed_port,
};
use crate::skip::skip;

/// Backups that are made while the daemon writes. Of plain copies, one in four does not open.
const ROUNDS: usize = 12;

pub(crate) fn has_no_tar() -> bool {
    let is_missing = command("tar").arg("--version").output().is_err();
    if is_missing {
        skip("needs tar");
    }
    is_missing
}

/// Replaces the state directory of a node that does not run.
pub(crate) fn restore(archive: &Path, node: &Node) {
    let _ = fs::remove_dir_all(node.state_dir());
    fs::create_dir(node.state_dir()).unwrap();
    Output::of(command("tar").arg("-xf").arg(archive).arg("-C").arg(node.state_dir())).ok();
}

#[test]
#[ignore = "needs tar"]
fn backup_during_writes_opens_and_has_what_was_acknowledged_before() {
    if has_no_tar() {
        return;
    }
    let mut node = with_fixed_port(Node::new("original"));
    node.start();
    node.init();
    // Its address is in use as long as the original runs.
    let mut copy = Node::new("copy").with_ip(node.ip).on_port(node.addr().port());
    let (socket, file) = (node.socket(), node.dir().join("backup.tar"));
    let (acknowledged, text) = (AtomicU32::new(0), "x".repeat(400));
    let mut backed_up = 0;
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 1.. {
                let body = format!(r#"{{"value":"{number} {text}"}}"#);
                let Ok(written) = http(&socket, "PUT", &format!("/v1/registers/r{}", number % 200), &body) else {
                    break;
                };
                assert_eq!(written.status, 200, "{written:?}");
                acknowledged.store(number, Ordering::SeqCst);
            }
        });
        for round in 0..ROUNDS {
            wait_for("writes", || {
                let written = acknowledged.load(Ordering::SeqCst);
                if written > backed_up { Ok(()) } else { Err(written.to_string()) }
            });
            backed_up = acknowledged.load(Ordering::SeqCst);
            node.ctl(&["backup", file.to_str().unwrap()]).ok();
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
            restore(&file, &copy);
            let text = copy.run_to_exit().fails(69, &["the address is in use"]);
            assert!(!text.contains("damaged"), "round {round}: {text}");
        }
        node.kill();
        writer.join().unwrap();
    });
    restore(&file, &copy);
    copy.start();
    assert_eq!(copy.get("/v1/status").json()["state"], "active");
    let register = copy.get(&format!("/v1/registers/r{}", backed_up % 200)).json();
    let found = register["value"].as_str().unwrap().split(' ').next().unwrap().parse::<u32>().unwrap();
    assert!(found >= backed_up, "{found}, although {backed_up} was acknowledged before the backup");
}

#[test]
#[ignore = "needs tar"]
fn restored_member_takes_part_again_with_the_endpoints_of_the_backup() {
    if has_no_tar() {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    wait_contacts_stored(&nodes[1], &[&nodes[0]]);
    let tasks = |node: &Node| {
        let listed = node.get("/v1/endpoints").json();
        let mut tasks: Vec<_> = listed["endpoints"]
            .as_array()
            .unwrap()
            .iter()
            .map(|endpoint| endpoint["task"].as_str().unwrap().to_owned())
            .collect();
        tasks.sort();
        tasks
    };
    let add = |node: &Node, task: &str| {
        let address = format!("10.0.9.{}/24", task.len());
        node.ctl(&["endpoint", "set", "--network", "web", "--task", task, "--address", &address, "--wait"]).ok();
    };
    nodes.iter().for_each(|node| drop(node.ctl(&["network", "attach", "web"]).ok()));
    add(&nodes[1], "before");
    let (id, file) = (nodes[1].id(), nodes[0].dir().join("b.tar"));
    nodes[1].ctl(&["backup", file.to_str().unwrap()]).ok();
    add(&nodes[1], "after");
    assert_eq!(tasks(&nodes[0]), ["after", "before"]);
    nodes[1].kill();
    restore(&file, &nodes[1]);
    nodes[1].start();
    assert_eq!(nodes[1].id(), id);
    wait_all_ready(&[&nodes[0], &nodes[1]]);
    wait_for("both to list the restored endpoints", || {
        let listed = [tasks(&nodes[0]), tasks(&nodes[1])];
        if listed.iter().all(|tasks| tasks == &["before"]) { Ok(()) } else { Err(format!("{listed:?}")) }
    });
    add(&nodes[1], "later");
    assert_eq!(tasks(&nodes[0]), ["before", "later"]);
}

#[test]
fn backup_of_a_node_that_is_no_manager_does_not_replace_that_of_a_manager() {
    for has_autolock in [false, true] {
        let nodes = start_cluster(&["former", "next"]);
        let back_up = |name: &str| nodes[0].ctl(&["backup", nodes[0].dir().join(name).to_str().unwrap()]);
        let read = |name: &str| fs::read(nodes[0].dir().join(name)).unwrap();
        if has_autolock {
            assert_eq!(nodes[0].ctl(&["update", "--autolock"]).code, 0);
        }
        back_up("nightly.tar").ok();
        back_up("nightly.tar").ok();
        let of_manager = read("nightly.tar");

        nodes[0].ctl(&["node", "promote", "--wait", "next"]).ok();
        wait_for("the new manager", || {
            Some(nodes[1].ctl(&["join-token", "worker"])).filter(|asked| asked.code == 0).ok_or_else(String::new)
        });
        assert_eq!(nodes[0].ctl(&["node", "demote", "--wait", "former"]).code, 0);
        wait_for("the certificate of a worker", || {
            let role = nodes[0].get("/v1/status").json()["cluster"]["role"].clone();
            if role == "worker" { Ok(()) } else { Err(role.to_string()) }
        });
        back_up("nightly.tar").fails(1, &["this node is no manager", "nightly.tar.partial"]);
        assert!(read("nightly.tar") == of_manager && !read("nightly.tar.partial").is_empty());

        // Into a new file, and over its own backup.
        back_up("worker.tar").ok();
        back_up("worker.tar").ok();

        assert_eq!(nodes[0].ctl(&["leave"]).code, 0);
        back_up("nightly.tar").fails(1, &["this node is no manager"]);
        assert!(read("nightly.tar") == of_manager);
    }
}
