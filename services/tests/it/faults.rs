//! What goes wrong on a machine: its tasks name the reason, start again when it is gone, and harm no other service.

use std::fs;

use crate::cluster::{Cluster, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, REGISTRY, Swarm, pack, start_registry};
use crate::http::http;
use crate::skip::skip;

/// The bcrypt hash of "secret", for the user "ann".
pub(crate) const PASSWORDS: &str = "ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n";
/// Size of the engine's file system. The image `large` needs more.
const DISK: &str = "64M";
const LARGE_BYTES: u64 = 96 << 20;

/// Waits until the first task of a service shows all of these words in `gossipctl service ps`.
#[track_caller]
fn wait_for_task(cluster: &Cluster, service: &str, words: &[&str]) {
    wait_for(&format!("{service}: {words:?}"), || {
        let tasks = cluster.hosts[0].ctl_service(&format!("ps {service}"));
        if words.iter().all(|word| tasks.contains(word)) { Ok(()) } else { Err(tasks) }
    });
}

/// Waits until the task of a service runs.
#[track_caller]
fn wait_until_it_runs(cluster: &Cluster, service: &str) {
    wait_for(service, || {
        let tasks = cluster.hosts[0].ctl_service(&format!("ps {service}"));
        let runs = |line: &str| line.split_whitespace().skip(3).take(2).eq(["running", "running"]);
        if tasks.lines().any(runs) { Ok(()) } else { Err(tasks) }
    });
}

/// Empties the firewall of the first host, and loads another one that forwards nothing. The task behind port 80 is reached each time, and
/// reaches the client's machine.
fn change_the_firewall(cluster: &Cluster, engine: &Engine<'_>) {
    let host = &cluster.hosts[0];
    let container = engine.run("ps -q --filter name=fine");
    let pid = engine.run(&format!("inspect -f '{{{{.State.Pid}}}}' {container}"));
    let connect = |port| format!("timeout 1 bash -c 'exec 3<>/dev/tcp/10.130.0.{port}'");
    let is_connected = || {
        cluster.client.sh(&connect("1/80"))?;
        host.namespace.sh(&format!("nsenter --target {pid} --net {}", connect("9/5000"))).map(drop)
    };
    wait_for("the port that the task has itself", is_connected);
    for flush in ["iptables -F && iptables -t nat -F && iptables -S FORWARD | grep DROP", "nft flush ruleset"] {
        host.namespace.sh(flush).unwrap();
        wait_for(flush, is_connected);
    }
    let other = "table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }";
    host.namespace.sh(&format!("nft flush ruleset; nft '{other}'")).unwrap();
    let status = || http(host.socket().as_ref(), "GET", "/v1/status", "").map(|response| response.body);
    let command = wait_for("the finding", || {
        assert!(cluster.client.sh(&connect("1/80")).is_err(), "the firewall forwards packets");
        let status = status()?;
        let command =
            status.split("run ").find(|text| text.starts_with("nft '")).and_then(|text| text.split("',").next());
        command.map(|command| format!("{command}'")).ok_or(status.clone())
    });
    host.namespace.sh(&command).unwrap();
    wait_for(&command, is_connected);
    wait_for("the end of the finding", || {
        let status = status()?;
        if status.contains("nftables") { Err(status) } else { Ok(()) }
    });
}

#[test]
fn reason_of_a_failure_is_named_and_the_task_starts_when_it_is_gone() {
    if let Some(reason) =
        unmet_requirement(&["dockerd --version", "busybox true", "docker-registry --version", "bash --version"])
    {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = Cluster::apart(dir, present_programs());
    let host = &cluster.hosts[0];
    host.ctl("init --advertise-addr eth1");

    // Images: one in the engine, others in a registry that wants a login.
    let _registry = start_registry(&cluster.client, dir, PASSWORDS);
    fs::create_dir(dir.join("large")).unwrap();
    fs::File::create(dir.join("large/zeros")).unwrap().set_len(LARGE_BYTES).unwrap();
    let [small, large] = ["small", "large"].map(|name| pack("/bin/busybox".as_ref(), &dir.join(name)));
    let other = Engine::start(&cluster.hosts[1]);
    let login = format!("login --username ann --password secret {REGISTRY}");
    wait_for("the registry", || other.try_run(&login));
    for (archive, name) in [(&small, "small"), (&large, "large")] {
        other.run(&format!("import {archive} {REGISTRY}/{name}"));
        other.run(&format!("push {REGISTRY}/{name}"));
    }
    let engine = Engine::start_with_disk(host, DISK);
    engine.run(&format!("import {small} busybox"));
    let swarm = Swarm::start(&engine);
    let create = |name: &str, options: &str, image: &str| {
        let command = "/bin/busybox httpd -f -p 80";
        swarm.docker(&format!("service create --detach --restart-delay 1s --name {name} {options} {image} {command}"));
    };
    create("fine", "--publish mode=host,published=80,target=80", "busybox");
    wait_until_it_runs(&cluster, "fine");

    create("private", "", &format!("{REGISTRY}/small"));
    wait_for_task(&cluster, "private", &["failed", "no basic auth credentials"]);
    engine.run(&login);
    wait_until_it_runs(&cluster, "private");

    create("large", "", &format!("{REGISTRY}/large"));
    wait_for_task(&cluster, "large", &["failed", "no space left on device"]);
    // While it tries, the disk is full at times.
    swarm.docker("service rm large");

    let listen = ["busybox", "nc", "-l", "-p", "9000"];
    let listener = Running::start(&host.namespace, &host.log("nc.log"), &listen, &[]);
    wait_for("the listener", || host.namespace.sh("ss -Hltn | grep -q :9000").map(drop));
    create("port", "--publish mode=host,published=9000,target=80", "busybox");
    wait_for_task(&cluster, "port", &["failed", "port 9000/tcp of this node is used by another process"]);
    drop(listener);
    wait_until_it_runs(&cluster, "port");
    create("second", "--publish mode=host,published=9000,target=80", "busybox");
    wait_for_task(&cluster, "second", &["pending", "service port has port 9000/tcp on swarm1"]);

    // An engine that does not answer. Its containers run on.
    let before = engine.run("ps -q --filter name=fine");
    engine.signal("STOP");
    wait_for_task(&cluster, "fine", &["the Docker Engine does not answer"]);
    assert!(swarm.docker("service ls").contains("private"), "the cluster's part works without the engine");
    engine.signal("CONT");
    wait_for("one new container", || {
        let running = engine.run("ps -q --filter name=fine");
        if running.lines().count() == 1 && running != before { Ok(()) } else { Err(running) }
    });
    wait_until_it_runs(&cluster, "fine");
    change_the_firewall(&cluster, &engine);
}
