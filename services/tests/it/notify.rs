//! The alerts of `gossipctl notify` for Docker services, with real engines and agents. The agent's minutes are not shortened.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::cluster::{Cluster, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::pack;
use crate::machines::Machine;
use crate::skip::skip;

const SLEEP: &str = "/bin/busybox sleep 10000";

fn wait_for_post(machine: &Machine<'_>, text: &str) {
    machine
        .wait_for_text(&format!("curl -s --unix-socket {} http://gossipd/v1/endpoints", machine.host.socket()), text);
}

/// A notifier with warnings, which appends each subject to a file.
fn start_notifier(machine: &Machine<'_>) -> Running {
    let host = machine.host;
    let (program, socket, file) = (host.program("gossipctl"), host.socket(), host.log("subjects"));
    let script = format!(r#"echo "${{GOSSIPD_SUBJECT#ops: }}" >>{}"#, file.display());
    let words = [&program, "--socket", &socket, "notify", "--warnings", "ops", "--", "sh", "-c", &script];
    let notifier = Running::start(&host.namespace, &host.log("notify.log"), &words, &[]);
    wait_for_post(machine, "notify.ops");
    notifier
}

fn subjects(machine: &Machine<'_>) -> Vec<String> {
    fs::read_to_string(machine.host.log("subjects")).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Waits for the next message, which has to be the only new one.
#[track_caller]
fn expect(machine: &Machine<'_>, heard: &mut Vec<String>, subject: &str) {
    heard.push(subject.to_owned());
    wait_for(subject, || {
        if subjects(machine).len() >= heard.len() { Ok(()) } else { Err(machine.sh("gossipctl status")) }
    });
    assert_eq!(subjects(machine), *heard, "{}", machine.sh("gossipctl status"));
}

fn import_image(dir: &Path, machines: &[Machine<'_>]) {
    let archive = pack("/bin/busybox".as_ref(), &dir.join("small"));
    for machine in machines {
        machine.engine.run(&format!("import {archive} small"));
    }
}

fn create(manager: &Machine<'_>, name: &str, options: &str, command: &str) {
    manager.swarm.docker(&format!(
        "service create --no-resolve-image --stop-grace-period 1s --name {name} {options} small {command}"
    ));
}

#[test]
fn planned_work_gives_no_message_and_each_later_outage_gives_one() {
    if let Some(reason) = unmet_requirement(&["dockerd --version", "busybox true"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(dir.path(), present_programs(), 3);
    let (_cluster, mut machines) = Machine::start_all(&mut cluster);
    import_image(dir.path(), &machines);
    let mut notifier = start_notifier(&machines[0]);

    // Deploys, a removal and a scale to 0.
    create(&machines[0], "ledger", "--constraint node.hostname==swarm2 --mount source=ledger,target=/data", SLEEP);
    let stack = dir.path().join("stack.yaml");
    let service = "{ image: small, command: [/bin/busybox, sleep, '10000'], stop_grace_period: 1s }";
    fs::write(&stack, format!("services: {{ web: {service} }}\n")).unwrap();
    machines[0].swarm.docker(&format!("stack deploy --resolve-image never -c {} site", stack.display()));
    create(&machines[0], "idle", "", SLEEP);
    machines[0].swarm.docker("service update --no-resolve-image --env-add RELEASE=2 site_web");
    machines[0].swarm.docker("service scale idle=0");
    machines[0].swarm.docker("stack rm site");

    // An upgrade, as the packages do it.
    for machine in &mut machines {
        machine.restart_programs();
    }
    drop(notifier);
    notifier = start_notifier(&machines[0]);
    machines[0].wait_for_text("gossipctl status", "2 as wanted");

    // A reboot, which takes so long that the service is down.
    machines[1].announce_shutdown();
    wait_for_post(&machines[0], "shutdowns");
    machines[1].power_off();
    machines[0].wait_for_text("gossipctl status --format json | tr -d ' '", r#""state":"down""#);
    thread::sleep(Duration::from_secs(15));
    machines[1].boot();
    machines[0].wait_for_text("gossipctl status", "2 as wanted");
    assert_eq!(subjects(&machines[0]), [""; 0]);

    // Within the five minutes of that reboot, a new service crashes, and then the machine loses power.
    let heard = &mut Vec::new();
    create(&machines[0], "shop", "--detach --constraint node.hostname==swarm3", "/bin/busybox false");
    wait_for("an alert", || subjects(&machines[0]).pop().ok_or_else(String::new));
    let alert = subjects(&machines[0]).remove(0);
    assert!(alert.starts_with("service shop is "), "{alert}");
    expect(&machines[0], heard, &alert);
    machines[0].swarm.docker("service rm shop");
    expect(&machines[0], heard, "service shop is removed");

    machines[1].power_off();
    expect(&machines[0], heard, "node swarm2 is down; service ledger is down");
    machines[0].wait_for_text("gossipctl status --format json | tr -d ' '", r#""state":"down""#);
    thread::sleep(Duration::from_secs(15));
    machines[1].boot();
    expect(&machines[0], heard, "node swarm2 is back; service ledger is no longer down");
    drop(notifier);
}

#[test]
fn slow_crash_loop_and_stopped_engine_of_the_manager_each_give_one_alert() {
    if let Some(reason) = unmet_requirement(&["dockerd --version", "busybox true"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(dir.path(), present_programs(), 1);
    let (_cluster, mut machines) = Machine::start_all(&mut cluster);
    import_image(dir.path(), &machines);
    let manager = &mut machines[0];
    let _notifier = start_notifier(manager);
    let heard = &mut Vec::new();

    create(manager, "shop", "--detach --restart-delay 1s", "/bin/busybox sh -c '/bin/busybox sleep 15; exit 1'");
    expect(manager, heard, "service shop is crashing again and again");
    manager.swarm.docker("service scale shop=0");
    expect(manager, heard, "service shop needs no task now");

    manager.engine.stop();
    expect(manager, heard, "manager swarm1 cannot check the Docker services");
    manager.engine.restart();
    expect(manager, heard, "manager swarm1 can check the Docker services again");
}
