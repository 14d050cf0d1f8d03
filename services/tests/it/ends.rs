//! How tasks end on real engines: the engine's events, its list and its exit codes each mislead in some case.

use std::fs;

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm};
use crate::skip::skip;
use crate::three_hosts::{TOOLS, import_small, wait_for_replicas};

/// One host with an engine and an agent. `prepare` runs before the engine starts.
fn on_one_host(prepare: impl FnOnce(&Cluster), test: impl FnOnce(&mut Engine<'_>, &mut Swarm<'_>)) {
    if let Some(reason) = unmet_requirement(&TOOLS) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), 1);
    prepare(&cluster);
    let mut engine = Engine::start(&cluster.hosts[0]);
    import_small(dir.path(), [&engine].into_iter());
    let mut swarm = Swarm::start(&engine);
    test(&mut engine, &mut swarm);
}

/// Waits until a command on the host of an agent prints a text.
#[track_caller]
fn wait_for_text(swarm: &Swarm<'_>, line: &str, text: &str) {
    wait_for(text, || {
        let printed = swarm.host.namespace.sh(&format!("{line} 2>&1 || true"))?;
        if printed.contains(text) { Ok(()) } else { Err(printed) }
    });
}

fn status(swarm: &Swarm<'_>) -> String {
    format!("{} --socket {} status", swarm.host.program("gossipctl"), swarm.host.socket())
}

/// A program that ends with 0 after its stop signal.
const SERVER: &str = "small sh -c 'trap \"exit 0\" TERM; /bin/busybox sleep 1000 & wait'";

#[test]
fn job_that_ends_without_its_agent_runs_once_although_the_engine_has_forgotten_the_event() {
    on_one_host(
        |_| (),
        |engine, swarm| {
            let job = "small sh -c 'until [ -e /go ]; do /bin/busybox sleep 0.1; done'";
            swarm.docker(&format!("service create --detach --name job --mode replicated-job {job}"));
            wait_for_replicas(swarm, "job", "1/1 (0/1 completed)");
            swarm.agent = None;
            let container = engine.run("ps -q");
            let _ = engine.try_run(&format!("exec {container} /bin/busybox touch /go"));
            engine.run(&format!("wait {container}"));
            // The engine keeps 256 events, and each volume makes one.
            engine.run(&format!(
                "create --name other {} small",
                String::from_iter((0..260).map(|n| format!("-v /v{n} ")))
            ));
            engine.run("rm -v other");
            swarm.restart();
            wait_for_replicas(swarm, "job", "0/1 (1/1 completed)");
            assert_eq!(engine.run("ps -aq"), container);
        },
    );
}

#[test]
fn tasks_that_a_restart_of_the_engine_has_stopped_have_not_completed() {
    on_one_host(
        |_| (),
        |engine, swarm| {
            for condition in ["none", "on-failure"] {
                swarm.docker(&format!(
                    "service create --detach --name {condition} --restart-condition {condition} {SERVER}"
                ));
                wait_for_replicas(swarm, condition, "1/1");
            }
            engine.restart();
            wait_for_text(swarm, &status(swarm), "task none.1 runs only once, and its run has no result");
            wait_for_replicas(swarm, "on-failure", "1/1");
            assert_eq!(engine.run("ps -q --filter name=none"), "");
            swarm.docker("service update --detach --force none");
            wait_for_replicas(swarm, "none", "1/1");
        },
    );
}

#[test]
fn task_that_ends_on_a_full_disk_runs_again_when_there_is_room() {
    on_one_host(
        |_| (),
        |engine, swarm| {
            let (host, containers) =
                (&swarm.host.namespace, swarm.host.dir.join("docker/root/containers").display().to_string());
            host.sh(&format!("mount -t tmpfs -o size=4m disk {containers}")).unwrap();
            swarm.docker(&format!("service create --detach --name db --restart-delay 1s {SERVER}"));
            wait_for_replicas(swarm, "db", "1/1");
            let process = engine.run(&format!("inspect -f '{{{{.State.Pid}}}}' {}", engine.run("ps -q")));
            host.sh(&format!("cat /dev/zero >{containers}/logs || kill -9 {process}")).unwrap();
            wait_for_replicas(swarm, "db", "0/1");
            wait_for_text(swarm, &status(swarm), "no space left on device");
            host.sh(&format!("rm {containers}/logs")).unwrap();
            wait_for_replicas(swarm, "db", "1/1");
        },
    );
}

#[test]
fn task_reads_its_secret_of_mode_0400_with_userns_remap() {
    let remap = |cluster: &Cluster| {
        let (host, dir) = (&cluster.hosts[0], cluster.hosts[0].dir.display());
        fs::create_dir_all(host.dir.join("docker")).unwrap();
        fs::write(host.dir.join("docker/daemon.json"), r#"{ "userns-remap": "nobody:nogroup" }"#).unwrap();
        fs::write(host.dir.join("ids"), "nobody:200000:65536\n").unwrap();
        let line = format!(
            "chmod 711 {dir} {dir}/.. && mount --bind {dir}/ids /etc/subuid && mount --bind {dir}/ids /etc/subgid"
        );
        host.namespace.sh(&line).unwrap();
    };
    on_one_host(remap, |engine, swarm| {
        fs::write(swarm.host.dir.join("word"), "precious").unwrap();
        swarm.docker(&format!("secret create pw {}/word", swarm.host.dir.display()));
        swarm.docker(&format!(
            "service create --detach --name app --user 1000 --secret source=pw,uid=1000,mode=0400 {SERVER}"
        ));
        wait_for_replicas(swarm, "app", "1/1");
        assert_eq!(engine.run(&format!("exec {} /bin/busybox cat /run/secrets/pw", engine.run("ps -q"))), "precious");
    });
}
