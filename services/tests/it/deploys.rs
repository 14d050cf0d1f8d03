//! What old and new tasks have while a service is deployed: ports, networks, secrets, and logins at a registry.

use serde_json::{Value, json};

use crate::cluster::{Running, unmet_requirement, wait_for};
use crate::engine::{Engine, REGISTRY, Swarm, start_registry};
use crate::faults::PASSWORDS;
use crate::http::http;
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

const QUICK: &str = "--detach --no-resolve-image --restart-delay 1s --stop-signal KILL --update-monitor 1s";
/// With this option, a new task fails before its container exists, and pauses its update.
const BROKEN: &str = "--mount-add type=bind,readonly,source=/missing,target=/missing";

#[track_caller]
fn wait_for_text(swarm: &Swarm<'_>, line: &str, text: &str) {
    wait_for(&format!("{text:?} from {line}"), || {
        let output = swarm.host.namespace.sh(&format!("{} {line} 2>&1", swarm.command()))?;
        if output.contains(text) { Ok(()) } else { Err(output) }
    });
}

#[track_caller]
fn wait_for_update(swarm: &Swarm<'_>, service: &str, state: &str) {
    wait_for_text(swarm, &format!("service inspect -f '{{{{.UpdateStatus.State}}}}' {service}"), state);
}

/// Runs a command in a task of a service on this engine.
fn exec(engine: &Engine<'_>, service: &str, command: &str) -> Result<String, String> {
    let listed = engine.run(&format!("ps -q --filter name={service}"));
    engine.try_run(&format!("exec {} /bin/busybox {command} 2>&1", listed.lines().next().ok_or("no task")?))
}

fn kill_all(engine: &Engine<'_>, service: &str) {
    engine.run(&format!("kill {}", engine.run(&format!("ps -q --filter name={service}")).replace('\n', " ")));
}

#[test]
fn task_tells_its_own_ports_only() {
    on_three_hosts(|cluster, _, swarm| {
        let host = &cluster.hosts[0];
        let _other = Running::start(&host.namespace, &host.log("nc.log"), &["busybox", "nc", "-l", "-p", "7009"], &[]);
        let servers = "sh -c 'sleep 2; busybox httpd -p 127.0.0.1:7002; exec busybox httpd -f -p 7001'";
        for (name, network) in [("apart", ""), ("shared", "--network host")] {
            let place = "--constraint node.hostname==swarm1";
            swarm[0].docker(&format!("service create {QUICK} --name {name} {network} {place} small {servers}"));
            wait_for(name, || {
                let answer = http(host.socket().as_ref(), "GET", &format!("/v1/endpoints?service={name}"), "").unwrap();
                let endpoints: Value = serde_json::from_str(&answer.body).unwrap();
                let record = endpoints["endpoints"][0]["labels"]["gossipd.task"].as_str().unwrap_or("{}");
                let has_port = serde_json::from_str::<Value>(record).unwrap()["listens"] == json!([7001]);
                if has_port { Ok(()) } else { Err(answer.body) }
            });
        }
    });
}

#[test]
fn old_task_keeps_a_removed_network_until_its_update_completes() {
    on_three_hosts(|_, engines, swarm| {
        for network in ["front", "back"] {
            swarm[0].docker(&format!("network create --driver overlay {network}"));
        }
        let server = "small sh -c 'echo ok >/index.html; exec busybox httpd -f'";
        for (name, node, networks) in [("web", 1, "name=front,alias=site --network back"), ("proxy", 2, "front")] {
            let options =
                format!("--update-order start-first --constraint node.hostname==swarm{node} --network {networks}");
            swarm[0].docker(&format!("service create {QUICK} --name {name} {options} {server}"));
            wait_for_replicas(&swarm[0], name, "1/1");
        }
        let get = |node: usize, from: &str, name: &str| {
            exec(&engines[node], from, &format!("timeout 3 /bin/busybox wget -qO- http://{name}/"))
        };
        wait_for("the page", || get(1, "proxy", "site"));

        swarm[0].docker(&format!("service update --detach --network-rm front {BROKEN} web"));
        wait_for_update(&swarm[0], "web", "paused");
        for _ in 0..2 {
            for (node, from, name) in [(1, "proxy", "site"), (1, "proxy", "web"), (0, "web", "proxy")] {
                wait_for(&format!("{name} from {from}"), || get(node, from, name));
            }
            swarm[0].restart();
            swarm[1].restart();
        }
        wait_for_replicas(&swarm[0], "web", "1/1");

        swarm[0].docker("service update --detach --mount-rm /missing web");
        wait_for_update(&swarm[0], "web", "completed");
        let address = exec(&engines[0], "web", "hostname -i").unwrap();
        for (node, from, name) in [(1, "proxy", "site"), (1, "proxy", address.trim()), (0, "web", "proxy")] {
            assert!(get(node, from, name).is_err(), "{name} from {from}");
        }

        swarm[0].docker(&format!("service update --detach --network-rm back {BROKEN} web"));
        wait_for_update(&swarm[0], "web", "paused");
        let refusal = swarm[0].docker("network rm back 2>&1 || true");
        assert!(refusal.contains("in use by service web"), "{refusal}");
    });
}

#[test]
fn old_task_restarts_with_its_old_secret_and_waits_if_that_is_removed() {
    on_three_hosts(|cluster, engines, swarm| {
        for name in ["old", "new"] {
            cluster.hosts[0]
                .namespace
                .sh(&format!("printf {name} | {} secret create {name} -", swarm[0].command()))
                .unwrap();
        }
        let options = "--update-order start-first --constraint node.role==worker --secret source=old,target=key";
        cluster.hosts[0].ctl("node update --wait --availability pause swarm3");
        swarm[0].docker(&format!("service create {QUICK} --name web {options} small sleep 1000"));
        wait_for_replicas(&swarm[0], "web", "1/1");
        swarm[0].docker(&format!(
            "service update --detach --secret-rm old --secret-add source=new,target=key {BROKEN} web"
        ));
        wait_for_update(&swarm[0], "web", "paused");

        // That worker has not had the old secret.
        swarm[0].docker("node update --availability active swarm3");
        swarm[0].docker("node update --availability drain swarm2");
        assert_eq!(wait_for("the old task", || exec(&engines[2], "web", "cat /run/secrets/key")), "old");

        swarm[0].docker("secret rm old");
        kill_all(&engines[2], "web");
        wait_for_text(&swarm[0], "service ps --no-trunc web", "secret old of its previous spec was removed");
        swarm[0].docker("service update --detach --mount-rm /missing web");
        assert_eq!(wait_for("the new task", || exec(&engines[2], "web", "cat /run/secrets/key")), "new");
    });
}

/// The command of a client on the first host that has a login as this user.
fn client(swarm: &Swarm<'_>, user: &str) -> String {
    let client = format!("docker --config {}", swarm.host.log(user).display());
    let login =
        format!("{client} -H unix://{}/api login -u {user} -p secret {REGISTRY} 2>&1", swarm.host.dir.display());
    wait_for("the registry", || swarm.host.namespace.sh(&login));
    client
}

/// Runs a test beside a registry with the users `ann` and `job`. It has an image, which only the first engine has, too.
fn with_private_image(test: impl FnOnce(&[Engine<'_>], &mut [Swarm<'_>], &str, &dyn Fn())) {
    if let Some(reason) = unmet_requirement(&["docker-registry --version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, engines, swarm| {
        let dir = cluster.hosts[0].dir.parent().unwrap();
        let _registry = start_registry(&cluster.client, dir, &[PASSWORDS, &PASSWORDS.replace("ann", "job")].concat());
        let image = format!("{REGISTRY}/private:1");
        engines[0].run(&format!("tag small {image}"));
        swarm[0].docker_of(&client(&swarm[0], "job"), &format!("push {image}"));
        test(engines, swarm, &image, &|| std::fs::write(dir.join("passwords"), PASSWORDS).unwrap());
    });
}

#[test]
fn expired_login_gives_way_to_that_of_the_node_and_the_advised_command_renews_it() {
    with_private_image(|engines, swarm, image, expire_job| {
        let create = format!("service create {QUICK} --with-registry-auth --replicas 0 --replicas-max-per-node 1");
        swarm[0].docker_of(&client(&swarm[0], "job"), &format!("{create} --name web {image} sleep 1000"));
        expire_job();
        engines[1].run(&format!("login -u ann -p secret {REGISTRY} 2>&1"));

        swarm[0].docker("service scale --detach web=3");
        wait_for_replicas(&swarm[0], "web", "2/3");
        let remedy = "service update --with-registry-auth web";
        wait_for_text(&swarm[0], "service ps --no-trunc web", remedy);
        let worker = swarm[2].host;
        wait_for("the finding", || {
            let status = http(worker.socket().as_ref(), "GET", "/v1/status", "").unwrap().body;
            if status.contains("to renew its login") && status.contains(remedy) { Ok(()) } else { Err(status) }
        });

        swarm[0].docker_of(&client(&swarm[0], "ann"), remedy);
        wait_for_replicas(&swarm[0], "web", "3/3");
    });
}

#[test]
fn task_starts_without_its_login_while_no_manager_is_reachable_unless_it_updates_a_tag() {
    with_private_image(|engines, swarm, image, _| {
        // The second node has the image, and the third has a login.
        engines[1].run(&format!("tag small {image}"));
        engines[2].run(&format!("login -u ann -p secret {REGISTRY} 2>&1"));
        let manager = swarm[0].host;
        manager.ctl("node update --wait --availability pause swarm2 swarm3");
        let create = format!("service create {QUICK} --with-registry-auth --constraint node.role==worker");
        for (name, node) in [("here", 2), ("pulled", 3), ("updated", 2)] {
            let place = format!("--constraint node.hostname==swarm{node}");
            swarm[0]
                .docker_of(&client(&swarm[0], "job"), &format!("{create} {place} --name {name} {image} sleep 1000"));
        }
        swarm[0].docker("service update --detach --force updated");

        // Only the agent of a manager sends logins.
        swarm[0].agent = None;
        manager.ctl("node update --wait --availability active swarm2 swarm3");
        wait_for("the image that is there", || exec(&engines[1], "here", "true"));
        wait_for("the pulled image", || exec(&engines[2], "pulled", "true"));
        wait_for("the wait", || {
            let tasks = manager.ctl_service("ps updated");
            if tasks.contains("waits for a manager") { Ok(()) } else { Err(tasks) }
        });
        assert_eq!(engines[1].run("ps -aq --filter name=updated"), "");

        swarm[0].restart();
        wait_for_replicas(&swarm[0], "updated", "1/1");
    });
}
