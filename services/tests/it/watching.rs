//! What operators see of the agent: why a slot waits, metrics, and the log.

use std::fs;

use serde_json::Value;
use testkit::released::recorded::{latest, read};

use crate::cluster::{Cluster, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::skip::skip;
use crate::three_hosts::on_three_machines;

#[test]
fn slot_that_no_node_takes_names_the_limit_and_status_names_a_program_that_keeps_failing() {
    if let Some(reason) = unmet_requirement(&["dockerd --version", "busybox true"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), 1);
    let engine = Engine::start(&cluster.hosts[0]);
    let archive = pack("/bin/busybox".as_ref(), &dir.path().join("small"));
    engine.run(&format!("import {archive} small"));
    let swarm = Swarm::start(&engine);
    for (name, option, reason) in [
        ("limited", "--replicas-max-per-node 1", "max replicas per node reached on 1 node"),
        ("port", "--publish mode=host,published=9000,target=80", "host-mode port already in use on 1 node"),
    ] {
        let options = format!("--detach --no-resolve-image --name {name} --replicas 2 {option}");
        swarm.docker(&format!("service create {options} small /bin/busybox sleep 1000"));
        wait_for(reason, || {
            let tasks = swarm.docker(&format!("service ps --no-trunc {name}"));
            if tasks.matches(reason).count() == 1 { Ok(()) } else { Err(tasks) }
        });
    }
    swarm.docker(
        "service create --detach --no-resolve-image --name shop --restart-delay 1s small /bin/busybox cat /private",
    );
    let host = &cluster.hosts[0];
    let status = wait_for("the row", || {
        let status =
            host.namespace.sh(&format!("{} --socket {} status || true", host.program("gossipctl"), host.socket()))?;
        if status.contains("tasks have ended with exit code 1") { Ok(status) } else { Err(status) }
    });
    assert!(status.contains("'docker service logs --tail 20 shop'") && !status.contains("/private"), "{status}");
    assert!(swarm.docker("service logs --tail 20 shop 2>&1").contains("/private"));
}

#[test]
fn status_names_a_database_that_waits_for_a_dead_machine_and_the_api_a_slow_crash_loop() {
    on_three_machines(present_programs(), |machines| {
        let [first, second, _] = machines else { panic!("no three machines") };
        let create = "service create --detach --no-resolve-image --constraint";
        first
            .swarm
            .docker(&format!("{create} node.hostname==swarm1 --name shop small sh -c '/bin/busybox sleep 15; exit 1'"));
        first.swarm.docker(&format!(
            "{create} node.hostname==swarm2 --name ledger --mount source=ledger,target=/data small sleep 1000"
        ));
        let wait_for_service = |name: &str, holds: fn(&Value) -> bool| {
            wait_for(name, || {
                let text = first.sh("gossipctl status --format json");
                let status: Value = serde_json::from_str(&text).unwrap_or_default();
                let mut all = status["services"]["containers"].as_array().into_iter().flatten();
                all.find(|service| service["name"] == name && holds(service)).cloned().ok_or(text)
            })
        };
        wait_for_service("ledger", |ledger| ledger["serving"] == 1);

        second.power_off();
        let status = first.wait_for_text("gossipctl status", "1 task waits for swarm2, which is down");
        assert!(status.contains("\nwaiting   ledger   0 of 1 tasks"), "{status}");
        wait_for_service("ledger", |ledger| ledger["waiting"]["is_outage"] == true);
        second.boot();
        wait_for_service("ledger", |ledger| ledger["serving"] == 1 && ledger["waiting"].is_null());

        let shop = wait_for_service("shop", |shop| shop["state"] == "short" && shop["crash_loop"].is_object());
        assert!(shop["crash_loop"]["what"].as_str().unwrap().ends_with("exit code 1"), "{shop}");
        first.swarm.docker("service scale --detach shop=0");
        wait_for_service("shop", |shop| shop["crash_loop"].is_null() && shop["is_stable"] == true);
    });
}

/// Whether a page of metrics has what a line of a recorded page has. The page has the service `web` in place of the recorded services.
fn has_series(metrics: &str, recorded: &str) -> bool {
    let find = |beginning: &str| metrics.lines().find(|line| line.starts_with(beginning));
    if recorded.starts_with("# TYPE") {
        return find(recorded).is_some();
    }
    let series = recorded.split_inclusive(' ').next().unwrap();
    let Some((name, labels)) = series.split_once("{service=") else { return find(series).is_some() };
    let Some((_, state)) = labels.split_once(",state=") else {
        return find(&format!("{name}{{service=\"web\"}} ")).is_some();
    };
    // Only the present state has a series, and the help text lists all states.
    let state = format!("`{}`", state.split('"').nth(1).unwrap());
    find(&format!("{name}{{service=\"web\",state=")).is_some()
        && find(&format!("# HELP {name} ")).is_some_and(|help| help.contains(&state))
}

#[test]
fn agent_serves_metrics_and_logs_json_if_options_ask_for_it() {
    if let Some(reason) = unmet_requirement(&["curl --version", "dockerd --version"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), 1);
    let host = &cluster.hosts[0];
    let engine = Engine::start(host);
    Swarm::start(&engine).docker("service create --detach --no-resolve-image --name web --replicas 0 small");

    let (program, socket, log) = (host.program("gossipctl-service"), host.socket(), host.log("json-agent.log"));
    let options = ["agent", "--metrics-listen", "127.0.0.1:9947", "--log-format", "json"];
    let _agent = Running::start(&host.namespace, &log, &[&[&program, "--socket", &socket], &options[..]].concat(), &[]);
    wait_for("a pass of the mesh", || {
        let metrics = host.namespace.sh("curl --silent --fail http://127.0.0.1:9947/metrics")?;
        let passes =
            |line: &str| line.strip_prefix("gossipd_services_mesh_passes_total{result=\"done\"} ")?.parse().ok();
        metrics.lines().find_map(passes).filter(|passes: &u32| *passes > 0).ok_or(metrics.clone())
    });
    let metrics = wait_for("the verdict on the service", || {
        let metrics = host.namespace.sh("curl --silent --fail http://127.0.0.1:9947/metrics")?;
        if metrics.contains("\ngossipd_services_known 1\n") { Ok(metrics) } else { Err(metrics) }
    });
    let version = latest();
    for line in read(&version, "agent-metrics.txt").lines().filter(|line| !line.starts_with("# HELP")) {
        assert!(has_series(&metrics, line), "the released {line} is gone: {metrics}");
    }
    let first = wait_for("a line of the log", || {
        fs::read_to_string(&log).unwrap().split_once('\n').map(|(line, _)| line.to_owned()).ok_or_else(String::new)
    });
    assert!(serde_json::from_str::<Value>(&first).unwrap()["level"].is_string(), "{first}");
}
