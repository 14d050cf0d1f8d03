//! Which nodes count while the CA rotation after the removal of a manager waits.

use std::fs;

use gossipd::record::{Role, Status};
use serde_json::Value;
use testkit::released_programs::released_programs;

use crate::ca::{ca, wait_has_ca_key, wait_rotated};
use crate::harness::{
    Node, present_programs, wait_all_ready, wait_contacts_stored, wait_for, wait_for_output, wait_for_status,
    with_fixed_port,
};

/// The managers `first`, `second` and `former`, and the worker `away`, which is down. `former` is stopped, so it misses its removal.
struct Cluster {
    first: Node,
    second: Node,
    former: Node,
    away: Node,
    old_ca: String,
}

fn started(node: Node) -> Node {
    let mut node = with_fixed_port(node);
    node.start();
    node
}

impl Cluster {
    fn new() -> Self {
        Self::of(["first", "second", "former", "away"].map(Node::new))
    }

    fn of(nodes: [Node; 4]) -> Self {
        let [first, second, former, mut away] = nodes.map(started);
        first.init();
        second.join(&first, "manager");
        former.join(&first, "manager");
        away.join(&first, "worker");
        wait_all_ready(&[&first, &second, &former, &away]);
        wait_contacts_stored(&former, &[&first, &second]);
        let id = away.id();
        away.kill();
        wait_for_status(&first, &id, Status::Down);
        Self { old_ca: ca(&first).digest, first, second, former, away }
    }

    fn remove_former(&mut self) {
        self.former.kill();
        assert_eq!(self.first.ctl(&["node", "rm", "--force", "former"]).code, 0);
    }

    /// The removed manager admits a manager while the others are off. That one sets a register, and then meets the others.
    fn admit_stranger(&mut self) -> Node {
        self.remove_former();
        wait_for("the new key on the second manager", || {
            Some(()).filter(|()| keys(&self.second) == 2).ok_or_else(String::new)
        });
        self.first.terminate();
        self.second.terminate();
        self.former.start();
        let stranger = started(Node::new("stranger"));
        stranger.join(&self.former, "manager");
        assert_eq!(stranger.ctl(&["register", "set", "owner", "stranger"]).code, 0);
        self.former.kill();

        self.first.start();
        self.second.start();
        assert_eq!(stranger.ctl(&["join", &self.first.addr().to_string()]).code, 0);
        stranger
    }

    fn assert_has_no_rights(&self, stranger: &Node) {
        for node in [&self.first, &self.second, stranger] {
            wait_for_output(node, &["status"], "no remaining manager has admitted stranger");
            assert_eq!(node.member(&stranger.id()).unwrap().role, Some(Role::Worker));
        }
        stranger.ctl(&["register", "set", "other", "stranger"]).fails(1, &["no remaining manager has admitted it"]);
        assert_eq!(self.first.ctl(&["register", "set", "--wait", "later", "first"]).code, 0);
        assert_eq!([&self.first, &self.second].map(|node| node.get("/v1/registers/owner").status), [404, 404]);
        assert_eq!((keys(stranger), &stored(stranger)["reserve"]), (1, &Value::Null));
    }
}

fn stored(node: &Node) -> Value {
    serde_json::from_slice(&fs::read(node.state_dir().join("cluster.json")).unwrap()).unwrap()
}

/// The number of CAs whose keys a node has.
fn keys(node: &Node) -> usize {
    stored(node)["manager"]["cas"].as_array().map_or(0, Vec::len)
}

/// A new manager joins through `through`, and `others` obey it.
fn join_as_manager(name: &str, through: &Node, others: &[&Node]) -> Node {
    let token = through.token("manager");
    let node = started(Node::new(name));
    wait_for("the join", || {
        Some(node.try_join(&token, &[&through.addr().to_string()]))
            .filter(|joined| joined.code == 0)
            .ok_or_else(String::new)
    });
    wait_for("its rights", || {
        Some(node.ctl(&["register", "set", name, "set"])).filter(|set| set.code == 0).ok_or_else(String::new)
    });
    for other in others {
        wait_for_output(other, &["register", "get", name], "set");
    }
    node
}

#[test]
#[ignore = "slow"]
fn node_that_a_removed_manager_admits_gets_nothing_until_it_joins_with_a_new_token() {
    for role in ["manager", "worker"] {
        let mut cluster = Cluster::new();
        let stranger = cluster.admit_stranger();
        let id = stranger.id();
        cluster.assert_has_no_rights(&stranger);

        // No restart makes a manager believe that it knew the node before.
        wait_contacts_stored(&cluster.first, &[&stranger]);
        cluster.first.terminate_and_restart();
        cluster.second.terminate_and_restart();
        cluster.away.start();
        wait_for("the rotation to wait for the stranger alone", || {
            let waiting = ca(&cluster.first).change.unwrap().waiting;
            if waiting == [id.parse().unwrap()] { Ok(()) } else { Err(format!("{waiting:?}")) }
        });
        cluster.assert_has_no_rights(&stranger);

        assert_eq!(stranger.try_join(&cluster.second.token(role), &[&cluster.second.addr().to_string()]).code, 0);
        let all = [&cluster.first, &cluster.second, &cluster.away, &stranger];
        wait_rotated(&all, &cluster.old_ca);
        wait_all_ready(&all);
        assert_eq!((stranger.id(), keys(&stranger)), (id.clone(), usize::from(role == "manager")));
        assert_eq!(cluster.first.member(&id).unwrap().role.unwrap().to_string(), role);
        assert!(!cluster.first.ctl(&["register", "ls"]).ok().contains("admitted"));
    }
}

#[test]
#[ignore = "slow"]
fn such_a_node_can_take_over_a_cluster_that_has_lost_its_managers() {
    let mut cluster = Cluster::new();
    let stranger = cluster.admit_stranger();
    cluster.assert_has_no_rights(&stranger);
    cluster.first.kill();
    cluster.second.kill();

    let forced = stranger.ctl(&["init", "--force-new-cluster", "--force"]);
    assert_eq!(forced.code, 0, "{forced:?}");
    stranger.ctl(&["register", "set", "after", "takeover"]).ok();
    cluster.away.start();
    assert_eq!(cluster.away.try_join(&stranger.token("worker"), &[&stranger.addr().to_string()]).code, 0);
    wait_rotated(&[&stranger, &cluster.away], &cluster.old_ca);
    assert_eq!(cluster.away.ctl(&["register", "get", "after"]).ok(), "takeover\n");
}

#[test]
#[ignore = "slow"]
fn further_rotations_do_not_admit_such_a_node_and_its_removal_ends_the_wait() {
    let mut cluster = Cluster::new();
    let stranger = cluster.admit_stranger();
    cluster.assert_has_no_rights(&stranger);
    assert_eq!(cluster.second.ctl(&["ca", "--rotate", "--restart"]).code, 0);
    cluster.assert_has_no_rights(&stranger);
    assert_eq!(cluster.first.ctl(&["node", "demote", "--wait", "second"]).code, 0);
    cluster.assert_has_no_rights(&stranger);

    assert_eq!(cluster.first.ctl(&["node", "rm", "--force", "stranger"]).code, 0);
    cluster.away.start();
    wait_rotated(&[&cluster.first, &cluster.second, &cluster.away], &cluster.old_ca);
    assert_eq!(cluster.first.get("/v1/registers/owner").status, 404);
}

#[test]
#[ignore = "slow"]
fn nodes_count_that_join_just_before_a_removal_or_through_a_remaining_manager() {
    let mut cluster = Cluster::new();
    // The first manager does not know this one when it makes the removal.
    cluster.first.terminate();
    let unknown = join_as_manager("unknown", &cluster.former, &[&cluster.second]);
    let former = cluster.former.id();
    cluster.former.kill();
    let paused = [&cluster.second, &unknown];
    paused.iter().for_each(|node| node.signal(nix::sys::signal::Signal::SIGSTOP));
    cluster.first.start();
    assert_eq!(cluster.first.ctl(&["node", "rm", "--force", &former]).code, 0);
    assert!(cluster.first.member(&stored_id(&unknown)).is_err());
    paused.iter().for_each(|node| node.signal(nix::sys::signal::Signal::SIGCONT));
    wait_for("the new key on the unknown manager", || {
        Some(()).filter(|()| keys(&unknown) == 2).ok_or_else(String::new)
    });

    let late = join_as_manager("late", &cluster.first, &[&cluster.second, &unknown]);
    let later = join_as_manager("later", &late, &[&cluster.first, &cluster.second]);
    let worker = Node::started("worker");
    worker.join(&later, "worker");
    // The new managers do not list the node that is down. They would lock it out if they went on.
    let away = stored_id(&cluster.away).parse().unwrap();
    for manager in [&cluster.first, &late, &later] {
        assert!(ca(manager).change.unwrap().waiting.contains(&away));
    }

    cluster.away.start();
    wait_rotated(&[&cluster.first, &cluster.second, &cluster.away, &unknown, &late, &later, &worker], &cluster.old_ca);
}

/// The id of a node that does not answer.
fn stored_id(node: &Node) -> String {
    let file: Value = serde_json::from_slice(&fs::read(node.state_dir().join("node.json")).unwrap()).unwrap();
    file["id"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "needs the released programs"]
fn released_worker_and_released_former_manager_leave_the_protection_in_effect() {
    let Some(released) = released_programs() else { return };
    let earlier = |name| Node::new(name).with_programs(&released);
    let mut cluster = Cluster::of([Node::new("first"), Node::new("second"), earlier("former"), earlier("away")]);
    let mut stranger = cluster.admit_stranger();
    cluster.assert_has_no_rights(&stranger);

    // A stranger of the released version knows of no roll, and asks for the keys.
    stranger.set_programs(&released);
    stranger.terminate_and_restart();
    stranger.wait_for_log(&["no remaining manager has admitted node"]);
    assert_eq!((keys(&stranger), &stored(&stranger)["reserve"]), (1, &Value::Null));

    // A released worker obeys it, and drops that entry when it is upgraded.
    let mut worker = started(earlier("worker"));
    worker.join(&cluster.second, "worker");
    assert_eq!(worker.ctl(&["join", &stranger.addr().to_string()]).code, 0);
    wait_for_output(&worker, &["register", "get", "owner"], "stranger");
    assert_eq!(cluster.first.ctl(&["node", "rm", "--force", "--wait", "stranger"]).code, 0);
    worker.set_programs(present_programs());
    worker.terminate_and_restart();
    cluster.away.start();
    wait_rotated(&[&cluster.first, &cluster.second, &cluster.away, &worker], &cluster.old_ca);
    assert_eq!([&cluster.first, &worker].map(|node| node.get("/v1/registers/owner").status), [404, 404]);
}

#[test]
#[ignore = "needs the released programs"]
fn released_manager_admits_nodes_while_the_rotation_waits_also_after_a_downgrade() {
    let Some(released) = released_programs() else { return };
    // Which managers go back before the removal, and which after it.
    for (before, after) in
        [([false, true], [false; 2]), ([true, false], [false; 2]), ([false; 2], [false, true]), ([false; 2], [true; 2])]
    {
        let mut cluster = Cluster::new();
        let downgrade = |cluster: &mut Cluster, which: [bool; 2]| {
            for (node, _) in [&mut cluster.first, &mut cluster.second].into_iter().zip(which).filter(|(_, goes)| *goes)
            {
                node.set_programs(&released);
                node.terminate_and_restart();
            }
            wait_for_status(&cluster.first, &cluster.second.id(), Status::Ready);
        };
        downgrade(&mut cluster, before);
        cluster.remove_former();
        wait_for("the new key on the second manager", || {
            Some(()).filter(|()| keys(&cluster.second) == 2).ok_or_else(String::new)
        });
        downgrade(&mut cluster, after);

        let managers = [&cluster.first, &cluster.second];
        let one = join_as_manager("one", managers[0], &managers);
        let two = join_as_manager("two", managers[1], &managers);
        [&one, &two].into_iter().for_each(wait_has_ca_key);
        cluster.away.start();
        wait_rotated(&[&cluster.first, &cluster.second, &cluster.away, &one, &two], &cluster.old_ca);
    }
}
