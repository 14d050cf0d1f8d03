//! Tasks that one node cannot start, that end by themselves, or that find each other, on three hosts with a Docker Engine each.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::cluster::{Running, unmet_requirement, wait_for};
use crate::engine::{REGISTRY, pack, start_registry};
use crate::hosts::{self, Namespace};
use crate::load::{self, ROLE_ARGUMENTS};
use crate::skip::skip;
use crate::three_hosts::{exec, on_three_hosts, wait_for_replicas};

#[test]
fn task_that_one_node_cannot_start_runs_on_another() {
    on_three_hosts(|cluster, _, swarm| {
        // Each host has a /run of its own.
        cluster.hosts[..2].iter().for_each(|host| _ = host.namespace.sh("mkdir /run/data").unwrap());
        let mount = "--mount type=bind,source=/run/data,target=/data";
        swarm[0].docker(&format!("service create --detach --name data --replicas 6 {mount} small sleep 1000"));
        wait_for_replicas(&swarm[0], "data", "6/6");
        let host = &cluster.hosts[0];
        let list = format!("{} --socket {} ls 2>&1", host.program("gossipctl-service"), host.socket());
        // If the last agent is slow, the other nodes start all tasks before it tries.
        let listed = wait_for("the failed start", || {
            let listed = host.namespace.sh(&list)?;
            if listed.contains("service data could not start a task on swarm3 at ") { Ok(listed) } else { Err(listed) }
        });
        assert!(listed.contains("/run/data"), "{listed}");
        let host = &cluster.hosts[2];
        let status = format!("{} --socket {} status 2>&1 || true", host.program("gossipctl"), host.socket());
        wait_for("the finding", || {
            let status = host.namespace.sh(&status)?;
            if status.contains("tasks of service data do not start on this node: ") { Ok(()) } else { Err(status) }
        });
    });
}

#[test]
fn one_shot_task_ends_the_command_that_creates_it_and_runs_once() {
    on_three_hosts(|_, engines, swarm| {
        for condition in ["on-failure", "none"] {
            let create = format!("service create --restart-condition {condition} --restart-delay 100ms");
            swarm[0].docker(&format!("{create} --name migrate-{condition} small true"));
        }
        // Another service does its work meanwhile, so the scheduler has looked at the first ones again.
        swarm[0].docker("service create --name fine --update-monitor 1s small sleep 1000");
        for condition in ["on-failure", "none"] {
            let tasks = swarm[0].docker(&format!("service ps migrate-{condition}"));
            assert_eq!((tasks.lines().count(), tasks.matches("Complete ").count()), (2, 1), "{tasks}");
        }
        let containers: usize =
            engines.iter().map(|engine| engine.run("ps -aq --filter name=migrate").lines().count()).sum();
        assert_eq!(containers, 2);
    });
}

#[test]
fn stacks_with_equal_names_on_one_network_find_their_own_services() {
    on_three_hosts(|cluster, engines, swarm| {
        swarm[0].docker("network create --driver overlay shared");
        for stack in ["shop", "blog"] {
            let file = cluster.hosts[0].dir.join(format!("{stack}.yaml"));
            let text = "
version: '3.8'
services:
  db: { image: small, command: sleep 1000, networks: [shared] }
  app: { image: small, command: sleep 1000, networks: [shared], dns: 10.130.0.9 }
networks:
  shared: { external: true }
";
            fs::write(&file, text).unwrap();
            swarm[0].docker(&format!("stack deploy -c {} {stack}", file.display()));
            wait_for_replicas(&swarm[0], &format!("{stack}_db"), "1/1");
            wait_for_replicas(&swarm[0], &format!("{stack}_app"), "1/1");
        }
        // Two agents that have just started can both begin a task, and one of them then stops it.
        wait_for("one container for each service", || {
            let running =
                engines.iter().map(|engine| engine.run("ps --format '{{.Names}}'")).collect::<Vec<_>>().join("\n");
            if running.split_whitespace().count() == 4 { Ok(()) } else { Err(running) }
        });
        for stack in ["shop", "blog"] {
            let address = exec(engines, &format!("{stack}_db"), "/bin/busybox ip -4 addr show dev eth0");
            let address = address.split("inet ").nth(1).unwrap().split('/').next().unwrap().to_owned();
            let found = exec(engines, &format!("{stack}_app"), "/bin/busybox nslookup tasks.db");
            assert!(found.ends_with(&format!("Address: {address}")), "{stack} has {address}: {found}");
        }
        let created = swarm[0].docker("service create --detach --name db --network shared small sleep 1000");
        assert!(created.contains("the name db belongs to service shop_db"), "{created}");
    });
}

/// What answers at this address, over TCP and UDP.
fn ask(from: &Namespace, dir: &Path, address: &str) -> String {
    let log = dir.join("asked.log");
    let _ = fs::remove_file(&log);
    let variables = [("ROLE", "load"), ("ADDRESSES", address), ("COUNT", "1"), ("RATE", "1")];
    let variables = variables.map(|(name, value)| (name, value.to_owned()));
    assert!(Running::this_program(from, &log, &variables).0.wait().unwrap().success());
    let answers = fs::read_to_string(&log).unwrap();
    let names = answers.lines().filter_map(|line| line.split_once("answer ")?.1.split(' ').nth(3).map(str::to_owned));
    names.collect::<Vec<_>>().join(" ")
}

/// A server behind port 53 of all nodes. The name server of the machine itself listens on a loopback address, as systemd-resolved does.
#[test]
fn published_port_53_leads_to_its_service_and_leaves_the_name_server_of_the_machine_alone() {
    on_three_hosts(|cluster, engines, swarm| {
        let program = std::env::current_exe().unwrap();
        let archive = pack(&program, &cluster.hosts[0].dir.join("image"));
        engines[0].run(&format!("import {archive} server"));
        let host = &cluster.hosts[0];
        let role = load::server("local", "127.0.0.53:53");
        let _local = Running::this_program(&host.namespace, &host.log("resolved.log"), &role);
        wait_for("the local name server", || host.namespace.sh("ss -Hlun | grep -q 127.0.0.53:53").map(drop));

        let role = "--env ROLE=serve --env NAME=task --env ADDRESS=0.0.0.0:80 --constraint node.hostname==swarm1";
        let publish = "--publish 53:80/udp --publish 53:80/tcp";
        let command = format!("{} {}", program.display(), ROLE_ARGUMENTS.join(" "));
        swarm[0].docker(&format!("service create --detach --name dns {role} {publish} server {command}"));
        wait_for_replicas(&swarm[0], "dns", "1/1");
        for n in 1..=3 {
            assert_eq!(ask(&cluster.client, &host.dir, &format!("{}:53", hosts::v4(n))), "task task");
        }
        assert_eq!(ask(&host.namespace, &host.dir, "127.0.0.53:53"), "local local");
        // Tasks still find names.
        swarm[0].docker("service create --detach --name other --constraint node.hostname==swarm1 small sleep 1000");
        wait_for_replicas(&swarm[0], "other", "1/1");
        let found = exec(engines, "other", "/bin/busybox nslookup dns");
        assert!(found.contains("Address: 10.211."), "{found}");
    });
}

#[test]
fn forced_update_runs_the_present_image_of_a_tag() {
    if let Some(reason) = unmet_requirement(&["docker-registry --version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, engines, swarm| {
        let dir = cluster.hosts[0].dir.parent().unwrap();
        let (_registry, image) = (start_registry(&cluster.client, dir, ""), format!("{REGISTRY}/web:1"));
        let push = |version: &str| {
            let changes = format!("-c 'ENTRYPOINT [\"/bin/busybox\"]' -c 'ENV VERSION={version}'");
            engines[0].run(&format!("import {changes} {}/small.tar {image}", dir.display()));
            wait_for("the registry", || engines[0].try_run(&format!("push {image}")));
        };
        let wait_for_version = |version: &str| {
            wait_for(version, || {
                let shown = engines.iter().map(|engine| {
                    let running = engine.run("ps -q");
                    engine.try_run(&format!("inspect -f '{{{{.Config.Env}}}}' {running}")).unwrap_or_default()
                });
                let shown: Vec<_> = shown.collect();
                if shown.iter().all(|env| env == &format!("[VERSION={version}]\n")) {
                    Ok(())
                } else {
                    Err(format!("{shown:?}"))
                }
            });
        };
        push("one");
        let options = "--detach --no-resolve-image --replicas 3 --update-parallelism 0 --stop-signal KILL";
        swarm[0].docker(&format!("service create {options} --name web {image} sleep 1000"));
        wait_for_version("one");
        push("two");
        swarm[0].docker("service update --detach --force web");
        wait_for_version("two");
    });
}

#[test]
fn service_with_a_read_only_file_system_the_host_network_or_a_volume_does_as_its_options_say() {
    on_three_hosts(|cluster, engines, swarm| {
        let file = cluster.hosts[0].dir.join("greeting");
        fs::write(&file, "hello").unwrap();
        swarm[0].docker(&format!("config create greeting {}", file.display()));
        let config = "--config source=greeting,target=/etc/greeting,mode=0400";
        swarm[0].docker(&format!("service create --detach --name ro --read-only {config} small sleep 1000"));
        wait_for_replicas(&swarm[0], "ro", "1/1");
        assert_eq!(exec(engines, "ro", "/bin/busybox cat /etc/greeting"), "hello");

        let serve = "small httpd -f -p 9000";
        swarm[0].docker(&format!("service create --detach --name host --mode global --network host {serve}"));
        wait_for_replicas(&swarm[0], "host", "3/3");
        for n in 1..=3 {
            let request = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | busybox nc {} 9000", hosts::v4(n));
            assert!(cluster.client.sh(&request).unwrap().starts_with("HTTP/1.1 404"));
        }

        let mount = "--mount type=volume,source=data,target=/data --constraint node.hostname==swarm3";
        swarm[0].docker(&format!("service create --detach --name db {mount} small sleep 1000"));
        wait_for_replicas(&swarm[0], "db", "1/1");
        swarm[0].docker("service rm host");
        let host = &cluster.hosts[0];
        let drain =
            format!("{} --socket {} node drain --wait-empty=60s swarm3 2>&1", host.program("gossipctl"), host.socket());
        let held = host.namespace.sh(&format!("{drain} || true")).unwrap();
        assert!(held.contains("db.1.") && held.contains("(its volume is on this node)"), "{held}");

        // The engine's version, and a constraint that no node meets any more.
        let nodes = swarm[0].docker("node ls --format {{.EngineVersion}}");
        assert!(nodes.lines().count() == 3 && nodes.lines().all(|version| version.contains('.')), "{nodes}");
        swarm[0].docker("node update --label-add disk=ssd swarm2");
        let placed = "--constraint node.labels.disk==ssd";
        swarm[0].docker(&format!("service create --detach --name placed {placed} small sleep 1000"));
        wait_for_replicas(&swarm[0], "placed", "1/1");
        swarm[0].docker("node update --label-rm disk swarm2");
        wait_for_replicas(&swarm[0], "placed", "0/1");
        let tasks = swarm[0].docker("service ps --no-trunc placed");
        assert!(tasks.contains("node.labels.disk==ssd is not met on 3 nodes"), "{tasks}");
        let refused = format!("{} node update --availability gone swarm2 2>&1 || true", swarm[0].command());
        let refused = cluster.hosts[0].namespace.sh(&refused).unwrap();
        assert!(refused.contains("expected active, pause or drain"), "{refused}");
    });
}

#[test]
fn logs_end_and_name_the_node_whose_agent_hangs() {
    on_three_hosts(|_, _, swarm| {
        let command = "small sh -c '/bin/busybox echo started; exec /bin/busybox sleep 1000'";
        swarm[0].docker(&format!("service create --detach --name web --mode global {command}"));
        wait_for_replicas(&swarm[0], "web", "3/3");
        let signal = |name: &str| {
            let agent = swarm[2].agent.as_ref().unwrap().0.id().to_string();
            assert!(Command::new("kill").args(["-s", name, &agent]).status().unwrap().success());
        };
        signal("STOP");
        let logs = swarm[0].docker("service logs web");
        signal("CONT");
        assert_eq!(logs.matches("    | started").count(), 2, "{logs}");
        assert!(logs.contains("@swarm3    | no log: the agent of the node does not answer"), "{logs}");
    });
}
