//! Containers that users start in overlay networks: tasks and such containers of all nodes reach each other by name.

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm};
use crate::real_hosts::{remedy, wait_for_end_of_finding};
use crate::skip::skip;
use crate::three_hosts::{TOOLS, exec, import_small, on_three_hosts, wait_for_replicas};

/// A web server that answers with this text.
fn server(text: &str) -> String {
    format!(
        "small sh -c '/bin/busybox mkdir /www; echo {text} > /www/index.html; /bin/busybox httpd -p 80 -h /www; /bin/busybox sleep 1000'"
    )
}

/// A program that prints what a web server answers. The image has no libraries with which `wget` could look a name up.
fn fetch(name: &str) -> String {
    let address = format!("/bin/busybox nslookup {name} | /bin/busybox grep \"^Address: \"");
    let ask = "(echo GET / HTTP/1.0; echo) | /bin/busybox nc -w 5 $2 80 | /bin/busybox tail -n 1";
    format!("sh -c 'set -- $({address}); {ask}'")
}

/// Waits until a web server gives its text to a new container in the network `office`.
#[track_caller]
fn reach(swarm: &Swarm<'_>, name: &str, text: &str) {
    wait_for(&format!("the answer of {name}"), || {
        let answer = swarm.docker(&format!("run --rm --network office small {} || true", fetch(name)));
        if answer.trim() == text { Ok(()) } else { Err(answer) }
    });
}

/// Waits until no container in the network finds a name.
fn wait_until_unknown(swarm: &Swarm<'_>, name: &str) {
    wait_for("the end of a name", || {
        let asked = swarm.docker(&format!(
            "run --rm --network office small nslookup {name}.office.container.gossip.internal || true"
        ));
        if asked.contains("NXDOMAIN") { Ok(()) } else { Err(asked) }
    });
}

#[test]
fn containers_of_users_are_found_on_all_nodes_until_they_end() {
    on_three_hosts(|_, engines, swarm| {
        swarm[0].docker("network create --driver overlay --attachable office");
        swarm[0].docker("network create --driver overlay --attachable front");
        swarm[0].docker(&format!("service create --detach --name web --network office {}", server("web")));
        wait_for_replicas(&swarm[0], "web", "1/1");
        let run = format!(
            "run --detach --restart always --name shell --network office --network-alias tool {}",
            server("shell")
        );
        swarm[1].docker(&run);
        for node in swarm.iter() {
            reach(node, "shell", "shell");
            reach(node, "tool", "shell");
            reach(node, "web", "web");
        }
        let asked_by_task = |name: &str| exec(engines, "web", &format!("/bin/busybox {}", fetch(name)));
        assert_eq!(asked_by_task("tool"), "shell");
        // The client lists them in any order.
        let networks = |swarm: &Swarm<'_>| {
            let listed = swarm.docker("ps --filter name=shell --format '{{.Networks}}'");
            let mut names: Vec<_> = listed.trim().split(',').collect();
            names.sort_unstable();
            names.join(",")
        };
        assert_eq!(networks(&swarm[1]), "office");

        // Another network, and back.
        swarm[1].docker("network connect --alias front-tool front shell");
        assert_eq!(networks(&swarm[1]), "front,office");
        reach(&swarm[2], "shell", "shell");
        let other = swarm[2].docker(&format!("run --rm --network front small {}", fetch("front-tool")));
        assert_eq!(other.trim(), "shell");
        swarm[1].docker("network disconnect front shell");
        assert_eq!(networks(&swarm[1]), "office");

        // One that has asked the servers of the host so far.
        swarm[2].docker("run --detach --name late small sleep 1000");
        swarm[2].docker("network connect office late");
        wait_for("the names in a container that is connected later", || {
            let answer = swarm[2].docker(&format!("exec late /bin/busybox {}", fetch("web")));
            if answer.trim() == "web" { Ok(()) } else { Err(answer) }
        });
        swarm[2].docker("rm --force late");

        // It ends with its container only.
        swarm[1].docker("restart -t 0 shell");
        reach(&swarm[0], "shell", "shell");
        swarm[1].restart();
        reach(&swarm[0], "shell", "shell");
        swarm[1].docker("stop -t 0 shell");
        wait_until_unknown(&swarm[0], "shell");
        swarm[1].docker("start shell");
        reach(&swarm[2], "tool", "shell");
        swarm[0].docker("service rm web");
        let refused = swarm[0].docker("network rm office 2>&1 || true");
        assert!(refused.contains("in use by container shell on node swarm2"), "{refused}");
        swarm[1].docker("rm --force shell");
        wait_until_unknown(&swarm[2], "tool");
        wait_for("the free network", || {
            let removed = swarm[0].docker("network rm office 2>&1 || true");
            if removed.contains("in use") { Err(removed) } else { Ok(()) }
        });
    });
}

#[test]
fn prune_keeps_the_network_of_a_stopped_container_and_all_attachable_networks_while_an_agent_is_silent() {
    on_three_hosts(|_, _, swarm| {
        for options in ["--attachable needed", "--attachable idle", "plain"] {
            swarm[0].docker(&format!("network create --driver overlay {options}"));
        }
        swarm[1].docker("create --name later --network needed small true");
        let left = |manager: &Swarm<'_>| {
            manager.docker("network prune --force");
            manager.docker("network ls --filter driver=overlay --format {{.Name}} | sort | xargs").trim().to_owned()
        };
        swarm[2].agent = None;
        assert_eq!(left(&swarm[0]), "idle needed");

        swarm[2].restart();
        let wait_until_left = |wanted: &str| {
            wait_for(wanted, || Some(left(&swarm[0])).filter(|left| left != wanted).map_or(Ok(()), Err));
        };
        wait_until_left("needed");
        swarm[1].docker("start --attach later");
        assert_eq!(left(&swarm[0]), "needed");
        swarm[1].docker("rm later");
        wait_until_left("");
    });
}

#[test]
fn container_gets_its_network_right_after_the_first_start_of_the_agent() {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), present_programs());
    let engine = Engine::start(&cluster.hosts[0]);
    import_small(dir.path(), [&engine].into_iter());
    let swarm = Swarm::start(&engine);
    swarm.docker("network create --driver overlay --attachable office");
    let addresses = swarm.docker("run --rm --network office small ip address");
    assert!(addresses.contains("inet 10.210."), "{addresses}");
}

#[test]
fn container_that_cannot_get_its_routes_is_a_finding_until_the_cause_ends() {
    on_three_hosts(|cluster, engines, swarm| {
        swarm[0].docker("network create --driver overlay --attachable office");
        swarm[0].docker("run --detach --name late --cap-add NET_ADMIN --stop-signal KILL small sleep 1000");
        swarm[0].docker("network connect office late");
        engines[0].run("exec late /bin/busybox ip link set eth1 down");
        wait_for("the finding", || {
            remedy(&cluster.hosts[0], "does not work for a container of this node: container late")
        });
        engines[0].run("exec late /bin/busybox ip link set eth1 up");
        wait_for_end_of_finding(&cluster.hosts[0], "does not work for a container");
    });
}
