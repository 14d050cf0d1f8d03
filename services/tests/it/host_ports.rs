//! Services that want the same port of a node.

use serde_json::{Value, json};

use crate::cluster::{present_programs, wait_for};
use crate::host::on_machines;
use crate::http::http;
use crate::machines::Machine;
use crate::real_hosts::remedy;
use crate::released_programs::released_programs;
use crate::three_hosts::{on_three_machines, wait_for_replicas};
use crate::tools::wait_for_pass;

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
                let count = listed.matches(&format!(r#""services_agent":{}"#, if step == 1 { 11 } else { 12 })).count();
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

/// A command of Docker's client that may be refused.
fn try_docker(machine: &Machine<'_>, line: &str) -> Result<String, String> {
    machine.host.namespace.sh(&format!("{} {line}", machine.swarm.command()))
}

/// Creates a service on the first machine whose web server answers with the name of the service.
fn create_named(machine: &Machine<'_>, name: &str, options: &str) -> Result<String, String> {
    let program = format!("small sh -c 'echo {name} >/index.html; exec /bin/busybox httpd -f -p 80 -h /'");
    let options = format!("--stop-signal KILL --constraint node.hostname==swarm1 {options}");
    try_docker(machine, &format!("service create --detach --name {name} {options} {program}"))
}

/// Waits until 20 requests in a row for port 8080 of the first machine get this answer, or `closed`.
#[track_caller]
fn wait_for_answers(machine: &Machine<'_>, expected: &str) {
    wait_for(expected, || {
        let answers = machine.sh("for n in $(seq 20); do curl -sm 2 http://10.130.0.1:8080/ || echo closed; done");
        if answers.lines().eq([expected; 20]) { Ok(()) } else { Err(answers) }
    });
}

/// Leaves a task of `app` on port 8080, which the spec no longer has.
fn start_old_task_that_keeps_its_port(machine: &Machine<'_>) {
    create_named(machine, "app", "--publish 8080:80").unwrap();
    wait_for_answers(machine, "app");
    // The image is missing, so the old task runs on.
    machine.swarm.docker("service update --detach --no-resolve-image --publish-rm 80 --image absent app");
    machine.wait_for_text("gossipctl status", "8080/tcp is still open");
}

#[test]
fn port_moves_to_another_service_when_that_has_a_task_and_stays_there_after_a_restart_of_the_agent() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            start_old_task_that_keeps_its_port(machine);
            create_named(machine, "proxy", "--replicas 0 --publish 8080:80").unwrap();
            machine.swarm.restart();
            wait_for_pass(machine, 9_000);
            wait_for_answers(machine, "app");

            machine.swarm.docker("service scale --detach proxy=1");
            wait_for_answers(machine, "proxy");
            machine.swarm.docker("service scale --detach proxy=0");
            wait_for_answers(machine, "closed");
            machine.swarm.restart();
            wait_for_pass(machine, 9_001);
            wait_for_answers(machine, "closed");
            assert_eq!(machine.containers("app").len(), 1);
        },
    );
}

#[test]
fn port_that_has_moved_stays_with_its_new_owner_after_a_downgrade_and_an_upgrade() {
    let Some(released) = released_programs() else { return };
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            start_old_task_that_keeps_its_port(machine);
            create_named(machine, "proxy", "--publish 8080:80").unwrap();
            wait_for_answers(machine, "proxy");

            machine.install(&released);
            wait_for_pass(machine, 9_000);
            wait_for_answers(machine, "proxy");
            machine.swarm.docker("service scale --detach proxy=0");
            wait_for_answers(machine, "closed");

            // Only `ports.json` now tells that the port has moved.
            machine.install(present_programs());
            wait_for_pass(machine, 9_001);
            wait_for_answers(machine, "closed");
            assert_eq!(machine.containers("app").len(), 1);
        },
    );
}

/// Replaces text in the stored spec of a service, past all checks. Both texts have the same length.
fn rewrite_stored_spec(machine: &Machine<'_>, service: &str, from: &str, to: &str) {
    let ask = |method, path: &str, body: &str| http(machine.host.socket().as_ref(), method, path, body).unwrap();
    let specs: Value = serde_json::from_str(&ask("GET", "/v1/specs", "").body).unwrap();
    let value_of = |name: &str| {
        let entry = specs["specs"].as_array().unwrap().iter().find(|entry| entry["key"] == name).unwrap();
        entry["value"].as_str().unwrap().to_owned()
    };
    let head_name = format!("services/{service}");
    let mut head: Value = serde_json::from_str(&value_of(&head_name)).unwrap();
    let pieces = 0..head["text"]["pieces"].as_u64().unwrap();
    let names =
        Vec::from_iter(pieces.map(|piece| format!("services/{}/{piece}", head["text"]["at"].as_str().unwrap())));
    let text = names.iter().map(|name| value_of(name)).collect::<String>().replace(from, to);

    let fnv1a = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    head["text"]["sum"] = text.bytes().fold(0xcbf2_9ce4_8422_2325, fnv1a).into();
    let mut registers = vec![json!({ "name": head_name, "value": head.to_string() })];
    let mut rest = text.as_str();
    for name in names {
        let piece;
        (piece, rest) = rest.split_at(value_of(&name).len());
        registers.push(json!({ "name": name, "value": piece }));
    }
    let written = ask("POST", "/v1/registers", &json!({ "registers": registers }).to_string());
    assert_eq!(written.status, 200, "{}", written.body);
}

#[test]
fn host_port_wins_against_a_stored_port_of_the_mesh_and_the_advised_commands_remove_each_port() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            create_named(machine, "admin", "--publish 8080:80").unwrap();
            wait_for_answers(machine, "admin");
            // A write refuses such a pair, but stored specs may have one.
            create_named(machine, "proxy", "--replicas 0 --publish mode=host,published=8081,target=80").unwrap();
            rewrite_stored_spec(machine, "proxy", ":8081", ":8080");
            machine.wait_for_text("gossipctl service inspect proxy", "8080");
            machine.swarm.docker("service scale --detach proxy=1");
            wait_for_replicas(&machine.swarm, "proxy", "1/1");

            wait_for_answers(machine, "proxy");
            let advice = wait_for("the finding", || remedy(machine.host, "service admin on nodes where service proxy"));
            let (command, _) = advice.split_once("docker ").unwrap().1.split_once(',').unwrap();
            machine.swarm.docker(&format!("{command} --detach"));
            machine.wait_for_no_text("gossipctl status", "port 8080/tcp");

            let add = "service update --detach --publish-add 8080:80 admin";
            let refusal = try_docker(machine, add).unwrap_err();
            let (command, _) = refusal.split_once("first: 'docker ").unwrap().1.split_once('\'').unwrap();
            machine.swarm.docker(&format!("{command} --detach"));
            machine.swarm.docker(add);
            wait_for_answers(machine, "admin");
        },
    );
}
