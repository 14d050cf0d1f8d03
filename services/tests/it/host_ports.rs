//! Services that want the same port of a node.

use crate::cluster::{present_programs, wait_for};
use crate::host::on_machines;
use crate::released_programs::released_programs;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

#[test]
fn task_of_the_released_version_keeps_its_container_and_its_port_and_another_service_waits_for_that_port() {
    let Some(released) = released_programs() else { return };
    on_three_machines(&released, |machines| {
        let create = |name: &str| {
            let options =
                "--stop-signal KILL --constraint node.hostname==swarm2 --publish mode=host,published=8443,target=80";
            format!("service create --detach --name {name} {options} small sleep 1000")
        };
        machines[0].swarm.docker(&create("old"));
        wait_for_replicas(&machines[0].swarm, "old", "1/1");
        let container = machines[1].containers("old");

        for (step, programs) in [present_programs(), &released, present_programs()].into_iter().enumerate() {
            machines.iter_mut().for_each(|machine| machine.install(programs));
            let members = format!("curl -s --unix-socket {} http://gossipd/v1/members", machines[1].host.socket());
            wait_for("all agents", || {
                let listed = machines[1].sh(&members);
                let count = listed.matches(r#""services_agent":8"#).count();
                if count == 3 { Ok(()) } else { Err(listed) }
            });
            wait_for_replicas(&machines[0].swarm, "old", "1/1");
            assert_eq!(machines[1].containers("old"), container, "step {step}");
        }

        machines[0].swarm.docker(&create("new"));
        let tasks = machines[0].wait_for_text("gossipctl service ps new", "service old has port 8443/tcp on swarm2");
        assert!(!tasks.contains("failed"), "{tasks}");
        machines[0].swarm.docker("service rm old");
        wait_for_replicas(&machines[0].swarm, "new", "1/1");
        let tasks = machines[0].sh("gossipctl service ps new");
        assert!(!tasks.contains("failed"), "{tasks}");
    });
}

#[test]
fn task_in_the_network_of_the_host_is_updated_beside_its_own_port_but_not_beside_that_of_another_program() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            let options =
                "--mode global --stop-signal KILL --network host --publish mode=host,published=9100,target=9100";
            machine.swarm.docker(&format!("service create --detach --name exporter {options} small httpd -f -p 9100"));
            for restarts_agent in [false, true] {
                wait_for_replicas(&machine.swarm, "exporter", "1/1");
                machine.wait_for_text("ss -Hltn", ":9100");
                let old = machine.containers("exporter");
                if restarts_agent {
                    machine.swarm.restart();
                }
                machine.swarm.docker("service update --detach --force --update-monitor 1s exporter");
                wait_for("the next task", || {
                    let (new, tasks) = (machine.containers("exporter"), machine.sh("gossipctl service ps exporter"));
                    assert!(!tasks.contains("failed"), "{tasks}");
                    if new.len() == 1 && new != old { Ok(()) } else { Err(tasks) }
                });
            }

            wait_for_replicas(&machine.swarm, "exporter", "1/1");
            let old = machine.containers("exporter");
            machine.engine.run("run --detach --stop-signal KILL --network host small httpd -f -p 9101");
            machine.wait_for_text("ss -Hltn", ":9101");
            machine.swarm.docker("service update --detach --publish-add mode=host,published=9101,target=9101 exporter");
            machine.wait_for_text(
                "gossipctl service ps exporter",
                "port 9101/tcp of this node is used by another process",
            );
            assert_eq!(machine.containers("exporter"), old);
        },
    );
}

#[test]
fn update_may_publish_a_port_on_which_the_old_task_listens_but_not_that_of_another_service() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &machines[0];
            for (name, port) in [("exporter", 9100), ("other", 9101)] {
                // The listener is a child of the container's first process.
                let program = format!("sh -c '/bin/busybox httpd -p {port}; /bin/busybox sleep 1000'");
                let options = "--mode global --stop-signal KILL --network host --update-monitor 1s";
                machine.swarm.docker(&format!("service create --detach --name {name} {options} small {program}"));
                wait_for_replicas(&machine.swarm, name, "1/1");
                machine.wait_for_text("ss -Hltn", &format!(":{port}"));
            }
            let publish = |port| format!("--publish-add mode=host,published={port},target={port} exporter");

            let first = machine.containers("exporter");
            machine.swarm.docker(&format!("service update --quiet {}", publish(9100)));
            let second = machine.containers("exporter");
            assert!(second.len() == 1 && second != first, "{first:?} {second:?}");

            machine.swarm.docker(&format!("service update --detach {}", publish(9101)));
            let error = "port 9101/tcp of this node is used by another process";
            machine.wait_for_text("gossipctl service ps exporter", error);
            assert_eq!(machine.containers("exporter"), second);
        },
    );
}
