//! A service behind a published port, while it is updated and scaled, while a node is drained, and while a machine vanishes. The
//! stock Docker client drives it.

use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, REGISTRY, Swarm, pack, start_registry};
use crate::load::{Load, PORT, ROLE_ARGUMENTS, assert_no_outage};
use crate::skip::skip;

/// Waits until each node has one of the three tasks.
#[track_caller]
fn wait_for_balance(engines: &[Engine<'_>]) {
    wait_for("one task on each node", || {
        let running: Vec<_> = engines.iter().map(|engine| engine.run("ps -q").lines().count()).collect();
        if running == [1, 1, 1] { Ok(()) } else { Err(format!("{running:?}")) }
    });
}

#[test]
fn no_request_fails_while_a_service_is_updated_scaled_and_moved() {
    if let Some(reason) = unmet_requirement(&["dockerd --version", "ldd --version", "docker-registry --version"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = Cluster::new(dir, present_programs());
    let engines: Vec<_> = cluster.hosts.iter().map(Engine::start).collect();
    let program = std::env::current_exe().unwrap().display().to_string();
    let archive = pack(program.as_ref(), &dir.join("image"));
    // The other engines pull it.
    let (_registry, image) = (start_registry(&cluster.client, dir, ""), format!("{REGISTRY}/web:1"));
    engines[0].run(&format!("import {archive} {image}"));
    wait_for("the registry", || engines[0].try_run(&format!("push {image}")));
    let mut swarm: Vec<_> = engines.iter().map(Swarm::start).collect();
    let role = "--env ROLE=serve --env NAME=v1 --env ADDRESS=0.0.0.0:80";
    let ports = format!("--publish {PORT}:80 --publish {PORT}:80/udp --label gossipd.publish.address=10.130.0.0/16");
    // As process 1 it would ignore SIGTERM.
    let stop = "--stop-signal KILL --update-order start-first --update-monitor 1s --detach";
    let command = format!("{program} {}", ROLE_ARGUMENTS.join(" "));
    swarm[0].docker(&format!("service create --name web --replicas 3 {role} {ports} {stop} {image} {command}"));
    cluster.wait_for_targets(3);
    let elsewhere = cluster.hosts[0].namespace.sh(&format!("bash -c 'exec 3<>/dev/tcp/127.0.0.1/{PORT}'"));
    assert!(elsewhere.is_err(), "the label of the service allows other addresses only");
    let load = |seconds| Load { client: &cluster.client, dir, rate: 50, seconds };

    let updated = load(12).run(&[1, 2, 3], || {
        swarm[0].docker("service update --detach --env-add NAME=v2 web");
        wait_for("the update", || {
            let state = swarm[0].docker("service inspect -f '{{.UpdateStatus.State}}' web");
            if state.trim() == "completed" { Ok(()) } else { Err(state) }
        });
    });
    assert_no_outage("rolling update", &updated);
    assert!(updated[0].tasks.contains_key("v1") && updated[0].tasks.contains_key("v2"), "{updated:?}");

    let scaled = load(5).run(&[1, 2, 3], || {
        swarm[0].docker("service scale --detach web=6");
        cluster.wait_for_targets(6);
        swarm[0].docker("service scale --detach web=3");
        cluster.wait_for_targets(3);
    });
    assert_no_outage("scaling", &scaled);

    wait_for_balance(&engines);
    let before = engines[0].run("ps -q");
    let restarted = load(5).run(&[1, 2, 3], || {
        swarm[0].restart();
        // It has compared its tasks with the containers by then.
        thread::sleep(Duration::from_secs(3));
    });
    assert_no_outage("restart of an agent", &restarted);
    assert_eq!(engines[0].run("ps -q"), before, "the containers run on");

    let drained = load(5).run(&[1, 2, 3], || {
        cluster.hosts[0].ctl("node drain --wait-empty=60s swarm2");
    });
    assert_no_outage("drain", &drained);
    swarm[0].docker("node update --availability active swarm2");
    wait_for_balance(&engines);

    let mut seconds = 0.0;
    let vanished = load(6).run(&[1, 2], || {
        let begun = Instant::now();
        cluster.hosts[2].namespace.sh("ip link set eth1 down").unwrap();
        wait_for("replacements", || {
            let running = [0, 1].map(|n| engines[n].run("ps -q").lines().count());
            if running[0] + running[1] == 3 { Ok(()) } else { Err(format!("{running:?}")) }
        });
        seconds = begun.elapsed().as_secs_f32();
    });
    assert!(vanished.iter().all(|answers| answers.refused().next().is_none()), "a host vanished: {vanished:?}");
    println!("the tasks of the vanished machine ran elsewhere after {seconds:.1} s");
}
