//! Rare days: several machines return at once, after the cluster's CA has changed. Each command that a finding or an error names
//! is followed, and has to end the problem.

use std::fs;
use std::io::copy as copy_bytes;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use gossipd::api::FindingCode;
use gossipd::record::{Availability, Role, Status};

use crate::backup::{has_no_tar, restore};
use crate::harness::{
    Node, free_port, start_cluster_on_fixed_ports, unique_ip, wait_all_ready, wait_contacts_stored, wait_for,
    wait_for_status, wait_not_listed,
};
use crate::returns::{copy, finding, remedy, wait_ended};

fn wait_all_contacts_stored(nodes: &[Node]) {
    let all: Vec<_> = nodes.iter().collect();
    for (at, node) in nodes.iter().enumerate() {
        wait_contacts_stored(node, &[&all[..at], &all[at + 1..]].concat());
    }
}

#[test]
#[ignore = "needs tar"]
fn all_members_join_the_only_manager_again_that_was_restored_from_before_a_ca_change() {
    if has_no_tar() {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let (ids, remote) = (nodes.iter().map(Node::id).collect::<Vec<_>>(), nodes[0].addr().to_string());
    nodes[0].ctl(&["node", "update", "--wait", "--label-add", "before=1", "b"]).ok();
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    wait_all_contacts_stored(&nodes);
    let file = nodes[0].dir().join("old.tar");
    nodes[0].ctl(&["backup", file.to_str().unwrap()]).ok();
    assert!(remedy(&nodes[0], FindingCode::BackupOutdated).is_err());
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    let advice = remedy(&nodes[0], FindingCode::BackupOutdated).unwrap();
    assert!(advice.contains("gossipctl backup FILE"), "{advice}");
    nodes[0].ctl(&["backup", nodes[0].dir().join("new.tar").to_str().unwrap()]).ok();
    assert!(remedy(&nodes[0], FindingCode::BackupOutdated).is_err());

    nodes[0].ctl(&["node", "update", "--wait", "--label-add", "after=1", "b"]).ok();
    nodes[0].ctl(&["node", "drain", "--wait", "c"]).ok();
    nodes[0].kill();
    restore(&file, &nodes[0]);
    nodes[0].start();

    let advice = wait_for("the manager to see the newer CA", || remedy(&nodes[0], FindingCode::CaUnknown));
    assert!(advice.contains("'gossipctl join-token worker' here"), "{advice}");
    nodes[0].ctl(&["join", &nodes[1].addr().to_string()]).fails(1, &["'gossipctl join-token worker' here"]);
    for node in &nodes[1..] {
        let advice = wait_for("a worker to see the restored manager", || remedy(node, FindingCode::CaUnknown));
        assert!(advice.contains("'gossipctl join-token worker' on manager a"), "{advice}");
        node.ctl(&["join", &remote]).fails(1, &["was restored from a backup", "gossipctl join-token worker"]);
    }
    // One command each, while the members that have joined still talk to the others.
    for node in &nodes[1..] {
        node.try_join(&nodes[0].token("worker"), &[&remote]).ok();
    }
    let all: Vec<_> = nodes.iter().collect();
    wait_all_ready(&all);
    assert_eq!(nodes.iter().map(Node::id).collect::<Vec<_>>(), ids);
    for node in &nodes {
        wait_ended(node, FindingCode::CaUnknown);
        wait_for("the settings of the backup", || {
            let [b, c] = [node.member(&ids[1])?, node.member(&ids[2])?];
            let labels: Vec<_> = b.labels.keys().map(String::as_str).collect();
            let is_active = c.availability == Some(Availability::Active);
            if labels == ["before"] && is_active { Ok(()) } else { Err(format!("{labels:?} {c:?}")) }
        });
        assert!(node.ctl(&["endpoint", "ls", "--usable"]).ok().contains("web"));
    }
    let (what, advice) = finding(&nodes[0], FindingCode::SettingsLost).unwrap();
    assert!(what.contains("label after=1 of b") && what.contains("availability drain of c"), "{what}");
    assert!(!what.contains("before"), "{what}");
    assert!(advice.contains("gossipctl ca --rotate"), "{advice}");

    // The list gets shorter with each setting that is made again, and stays when the CA is changed.
    nodes[0].ctl(&["node", "drain", "--wait", "c"]).ok();
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    let (what, advice) = finding(&nodes[0], FindingCode::SettingsLost).unwrap();
    assert!(what.contains("label after=1 of b") && !what.contains("drain"), "{what}");
    assert!(!advice.contains("--rotate"), "{advice}");
    assert!(advice.contains("systemctl restart gossipd"), "{advice}");
    nodes[0].terminate_and_restart();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert!(finding(&nodes[0], FindingCode::SettingsLost).is_err());
    // The backup that was restored is older than the newest CA, too.
    remedy(&nodes[0], FindingCode::BackupOutdated).unwrap();
}

#[test]
#[ignore = "needs tar"]
fn worker_takes_over_from_the_only_manager_that_was_restored_from_before_a_ca_change_and_loses_nothing() {
    if has_no_tar() {
        return;
    }
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let ids: Vec<_> = nodes.iter().map(Node::id).collect();
    wait_all_contacts_stored(&nodes);
    let file = nodes[0].dir().join("old.tar");
    nodes[0].ctl(&["backup", file.to_str().unwrap()]).ok();
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    nodes[0].ctl(&["node", "update", "--wait", "--label-add", "after=1", "c"]).ok();
    nodes[0].kill();
    restore(&file, &nodes[0]);
    nodes[0].start();

    let advice = wait_for("the manager to see the newer CA", || remedy(&nodes[0], FindingCode::CaUnknown));
    assert!(advice.contains("'gossipctl init --force-new-cluster' on another node"), "{advice}");
    let advice = wait_for("a worker to see the restored manager", || remedy(&nodes[1], FindingCode::CaUnknown));
    assert!(advice.contains("stop gossipd on a, and run 'gossipctl init --force-new-cluster' here"), "{advice}");
    wait_for_status(&nodes[1], &ids[0], Status::Down);
    nodes[1].ctl(&["init", "--force-new-cluster"]).fails(1, &["manager a answers", "stop gossipd there"]);
    nodes[0].terminate();
    assert_eq!(nodes[1].ctl(&["init", "--force-new-cluster"]).code, 0);
    let remote = nodes[1].addr().to_string();
    nodes[2].try_join(&nodes[1].token("worker"), &[&remote]).ok();
    wait_all_ready(&[&nodes[1], &nodes[2]]);
    assert!(nodes[1].member(&ids[2]).unwrap().labels.contains_key("after"));

    // The machine of the former manager is a new node.
    nodes[0].start();
    let token = nodes[1].token("manager");
    nodes[0].try_join(&token, &[&remote]).fails(1, &["was removed", "gossipctl leave --force"]);
    nodes[0].ctl(&["leave", "--force"]).ok();
    nodes[0].try_join(&token, &[&remote]).ok();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn machines_that_were_all_away_while_the_ca_changed_come_back_and_make_no_second_cluster() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let mut second = crate::harness::with_fixed_port(Node::new("m"));
    second.start();
    second.join(&nodes[0], "manager");
    nodes.push(second);
    let (ids, remote) = (nodes.iter().map(Node::id).collect::<Vec<_>>(), nodes[0].addr().to_string());
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    wait_all_contacts_stored(&nodes);
    let disks: Vec<_> = nodes[1..]
        .iter_mut()
        .map(|node| {
            node.terminate();
            let disk = tempfile::tempdir().unwrap();
            copy(&node.state_dir(), disk.path());
            node.start();
            disk
        })
        .collect();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
    nodes[1..].iter_mut().for_each(Node::kill);
    for (node, disk) in nodes[1..].iter_mut().zip(&disks) {
        copy(disk.path(), &node.state_dir());
        node.start();
    }

    // They see each other.
    wait_all_ready(&nodes[1..].iter().collect::<Vec<_>>());
    for (node, role) in nodes[1..].iter().zip(["worker", "worker", "manager"]) {
        let advice = wait_for("the node to see the newer CA", || remedy(node, FindingCode::CaUnknown));
        assert!(advice.contains(&format!("'gossipctl join-token {role}' on manager a")), "{advice}");
    }
    nodes[3].kill();
    wait_for_status(&nodes[1], &ids[3], Status::Down);
    nodes[1].ctl(&["init", "--force-new-cluster"]).fails(1, &["manager a answers", "gossipctl join-token worker"]);
    nodes[3].start();
    for node in &nodes[1..3] {
        node.try_join(&nodes[0].token("worker"), &[&remote]).ok();
    }
    // A worker's token never gives the CA's key.
    let output = nodes[3].try_join(&nodes[0].token("worker"), &[&remote]);
    assert!(output.stderr.contains(&format!("gossipctl node promote {}", ids[3])), "{output:?}");
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes.iter().map(Node::id).collect::<Vec<_>>(), ids);
    let disk = fs::read_to_string(nodes[3].state_dir().join("cluster.json")).unwrap();
    let disk: serde_json::Value = serde_json::from_str(&disk).unwrap();
    assert!(disk["manager"].is_null(), "the key of the CA is still there");
    nodes[0].ctl(&["node", "promote", &ids[3]]).ok();
    wait_for("the node to be a manager again", || match nodes[3].self_info().cluster {
        Some(cluster) if cluster.role == Role::Manager => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "slow"]
fn machine_that_was_installed_again_during_its_announced_restart_has_no_endpoints_any_more() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    // Only the new node ends the wait.
    nodes[2].set_config("restart_grace = \"1h\"");
    nodes[2].terminate_and_restart();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    let former = nodes[2].id();
    nodes[2].ctl(&["endpoint", "add", "web", "--port", "80", "--wait"]).ok();
    nodes[2].terminate();
    fs::remove_dir_all(nodes[2].state_dir()).unwrap();
    nodes[2].start();
    nodes[2].join(&nodes[0], "worker");
    for node in &nodes {
        wait_not_listed(node, &former);
        assert!(!node.ctl(&["endpoint", "ls"]).ok().contains("web"));
    }
}

#[test]
fn join_through_a_busy_manager_tries_again() {
    let manager = Node::started("manager");
    manager.init();
    let ip = unique_ip();
    let busy = TcpListener::bind((ip, free_port(ip))).unwrap();
    let (remote, target) = (busy.local_addr().unwrap().to_string(), manager.addr());
    thread::spawn(move || {
        // The first connection gets no answer.
        let unanswered = busy.accept().unwrap();
        while let Ok((client, _)) = busy.accept() {
            let server = TcpStream::connect(target).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                thread::spawn(move || {
                    let _ = copy_bytes(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
        drop(unanswered);
    });
    let node = Node::started("joiner");
    node.try_join(&manager.token("worker"), &[&remote]).ok();
    wait_all_ready(&[&manager, &node]);
}
