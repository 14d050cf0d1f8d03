//! The options of `docker swarm init` and `docker swarm update`, each by its effect.

use std::fs;
use std::time::{Duration, Instant};

use crate::cluster::{present_programs, wait_for};
use crate::machines::Machine;
use crate::released_programs::released_programs;
use crate::three_hosts::{exec, on_three_hosts, on_three_machines, wait_for_replicas};

const SECRET: &str = "correct-horse-7141";
const SLEEP: &str = "--stop-signal KILL small sleep 1000";

fn docker(machine: &Machine<'_>, line: &str) -> String {
    machine.sh(&format!("{} {line}", machine.swarm.command()))
}

#[test]
fn info_shows_what_was_set_and_the_history_keeps_so_many_tasks() {
    on_three_hosts(|_, engines, swarm| {
        let options = "--task-history-limit 2 --cert-expiry 720h --max-snapshots 3 --snapshot-interval 5000";
        swarm[0].docker(&format!("swarm update {options} --dispatcher-heartbeat 20s"));
        swarm[0].docker("node promote swarm2");
        let fields = "{{with .Swarm.Cluster.Spec}}{{.Orchestration.TaskHistoryRetentionLimit}} {{.CAConfig.NodeCertExpiry}} \
            {{.Raft.KeepOldSnapshots}} {{.Raft.SnapshotInterval}} {{.Dispatcher.HeartbeatPeriod}}{{end}}";
        wait_for("the settings on another manager", || {
            let shown = swarm[1].host.namespace.sh(&format!("{} info --format '{fields}'", swarm[1].command()))?;
            if shown.trim() == "2 720h0m0s 3 5000 20s" { Ok(()) } else { Err(shown) }
        });

        swarm[0].docker(&format!("service create --detach --name web --constraint node.hostname==swarm3 {SLEEP}"));
        for number in 1..=3 {
            wait_for_replicas(&swarm[0], "web", "1/1");
            swarm[0].docker(&format!("service update --detach --env-add N={number} web"));
            wait_for("the new task", || {
                let newest = engines[2].run("ps --latest --quiet");
                engines[2].try_run(&format!("exec {newest} /bin/busybox env | grep -x N={number}"))
            });
        }
        let wait_for_containers = |count| {
            wait_for("the history", || {
                let all = engines[2].run("ps -aq");
                if all.lines().count() == count { Ok(()) } else { Err(all) }
            });
        };
        wait_for_containers(2);
        swarm[0].docker("swarm update --task-history-limit 0");
        wait_for_containers(1);
        wait_for_replicas(&swarm[0], "web", "1/1");
    });
}

#[test]
fn tasks_stay_with_a_silent_node_for_three_heartbeats() {
    on_three_machines(present_programs(), |machines| {
        let [first, _, third] = machines else { unreachable!() };
        first.swarm.docker("swarm update --dispatcher-heartbeat 4s");
        first.swarm.docker("node update --availability pause swarm1");
        // A singleton would wait that long without the setting.
        let options = "--update-order start-first --constraint node.hostname!=swarm2";
        first.swarm.docker(&format!("service create --detach --name web {options} {SLEEP}"));
        wait_for_replicas(&first.swarm, "web", "1/1");
        first.swarm.docker("node update --availability active swarm1");
        let begun = Instant::now();
        third.power_off();
        wait_for("the substitute", || first.containers("web").pop().ok_or_else(String::new));
        // A slow machine only adds to it.
        assert!(begun.elapsed() >= Duration::from_secs(12), "{:?}", begun.elapsed());
    });
}

#[test]
fn forced_new_cluster_has_one_manager_and_its_services() {
    on_three_machines(present_programs(), |machines| {
        let [first, second, third] = machines else { unreachable!() };
        first.swarm.docker(&format!("service create --detach --name web --constraint node.hostname==swarm1 {SLEEP}"));
        wait_for_replicas(&first.swarm, "web", "1/1");
        let before = first.containers("web");
        second.power_off();
        third.power_off();
        assert!(
            first.swarm.docker("swarm init --force-new-cluster --task-history-limit 2").contains("is now a manager")
        );
        let limit = "info --format {{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}";
        assert_eq!(first.swarm.docker(limit), "2\n");
        assert_eq!(first.swarm.docker("node ls --filter role=manager --format {{.Hostname}}"), "swarm1\n");
        first.swarm.docker("service update --detach --label-add new=1 web");
        assert_eq!(first.containers("web"), before);
    });
}

#[test]
fn generic_resources_are_counted_and_each_unit_belongs_to_one_task() {
    on_three_machines(present_programs(), |machines| {
        let [first, second, _] = machines else { unreachable!() };
        let settings = r#"{"node-generic-resources": ["gpu=a", "gpu=b", "ssd=3"]}"#;
        fs::write(second.host.dir.join("docker/daemon.json"), settings).unwrap();
        second.engine.restart();
        let resources = "--generic-resource gpu=1 --generic-resource ssd=1";
        first.swarm.docker(&format!("service create --detach --name learn --replicas 3 {resources} {SLEEP}"));
        wait_for_replicas(&first.swarm, "learn", "2/3");
        let variables =
            |id: &String| second.engine.run(&format!("exec {id} /bin/busybox env | grep DOCKER_RES | sort | xargs"));
        let mut found: Vec<_> = second.containers("learn").iter().map(variables).collect();
        found.sort();
        assert_eq!(found, ["a", "b"].map(|gpu| format!("DOCKER_RESOURCE_GPU={gpu} DOCKER_RESOURCE_SSD=1")));
        assert!(first.swarm.docker("service ps --no-trunc learn").contains("insufficient resources"));
    });
}

#[test]
fn locked_managers_keep_their_tasks_and_give_no_secret_until_one_is_unlocked() {
    on_three_machines(present_programs(), |machines| {
        let manager = &machines[0];
        let created = manager.sh(&format!("printf {SECRET} | {} secret create pw -", manager.swarm.command()));
        assert!(!created.contains("rror"), "{created}");
        let on = |node: u8| format!("--secret pw --constraint node.hostname==swarm{node} {SLEEP}");
        manager.swarm.docker(&format!("service create --detach --name db {}", on(1)));
        wait_for_replicas(&manager.swarm, "db", "1/1");
        let index = || manager.swarm.docker("info --format {{.Swarm.Cluster.Version.Index}}");
        let (stale, printed) = (index(), manager.swarm.docker("swarm update --autolock=true"));
        assert_ne!(index(), stale, "an update with the earlier spec would switch autolock off");
        let key = printed.split_whitespace().find(|word| word.starts_with("GDKEY-1-")).unwrap().to_owned();
        let before = manager.containers("db");
        for machine in machines.iter() {
            let state = machine.host.dir.join("services-state").display().to_string();
            machine.wait_for_text(&format!("find {state} -name sealed-key"), "sealed-key");
            machine.wait_for_no_text(&format!("find {state} -name key"), "key");
            let listed = machine.sh(&format!(
                "gossipctl backup {0} && tar -xOf {0} services.tar | tar -t",
                machine.host.log("all.tar").display()
            ));
            assert!(listed.contains("sealed-key") && !listed.lines().any(|name| name == "key"), "{listed}");
        }

        machines.iter_mut().for_each(Machine::restart_programs);
        let [first, second, _] = &*machines else { unreachable!() };
        let locked = docker(first, "service ls");
        assert!(locked.contains("needs to be unlocked"), "{locked}");
        assert_eq!(docker(first, "info --format {{.Swarm.LocalNodeState}}").lines().last(), Some("locked"));
        assert!(docker(first, "swarm leave").contains("Swarm is encrypted and locked."));
        second.wait_for_text("gossipctl status", "locked managers");
        assert!(
            first
                .sh(&format!("echo GDKEY-1-0 | {} swarm unlock", first.swarm.command()))
                .contains("invalid key provided: this is no unlock key")
        );

        let unlock =
            |machine: &Machine<'_>| machine.sh(&format!("echo {key} | {} swarm unlock", machine.swarm.command()));
        assert!(!unlock(first).contains("rror"));
        assert_eq!(first.containers("db"), before);
        first.swarm.docker(&format!("service create --detach --name late {}", on(2)));
        first.wait_for_text("gossipctl-service ps late", "waits for a manager that has the data of secret pw");
        assert_eq!(second.containers("late"), [""; 0]);
        machines[1..].iter().for_each(|machine| assert!(!unlock(machine).contains("rror")));
        wait_for_replicas(&first.swarm, "late", "1/1");
        assert_eq!(exec(std::slice::from_ref(&second.engine), "late", "/bin/busybox cat /run/secrets/pw"), SECRET);
        first.wait_for_no_text("gossipctl status", "locked");

        assert_ne!(first.swarm.docker("swarm unlock-key --rotate --quiet").trim(), key);
        first.swarm.docker("swarm update --autolock=false");
        first.wait_for_text(&format!("find {} -name key", first.host.dir.join("services-state").display()), "/key");
    });
}

#[test]
fn released_version_has_the_sealed_secrets_after_the_way_back_and_an_unlock() {
    let Some(released) = released_programs() else { return };
    on_three_machines(present_programs(), |machines| {
        let create = |name| {
            let line = format!("printf {SECRET} | {} secret create {name} -", machines[0].swarm.command());
            wait_for("the secret", || machines[0].host.namespace.sh(&line));
        };
        let files = |machine: &Machine<'_>| format!("ls {}/services-state", machine.host.dir.display());
        create("before");
        let printed = machines[0].swarm.docker("swarm update --autolock=true");
        let key = printed.split_whitespace().find(|word| word.starts_with("GDKEY-1-")).unwrap();
        machines.iter().for_each(|machine| _ = machine.wait_for_text(&files(machine), "sealed-key"));
        create("during");

        // No agent of the present version is left to hand the secrets over.
        machines.iter_mut().for_each(|machine| machine.swarm.agent = None);
        machines.iter_mut().for_each(|machine| machine.install(&released));
        for machine in machines.iter() {
            let unlock = format!("echo {key} | {} swarm unlock", machine.swarm.command());
            wait_for("the unlock", || machine.host.namespace.sh(&unlock));
        }
        machines[0].wait_for_no_text("gossipctl status", "locked");
        let swarm = &machines[0].swarm;
        swarm.docker(&format!(
            "service create --detach --name db --mode global --secret before --secret during {SLEEP}"
        ));
        wait_for_replicas(swarm, "db", "3/3");
        for machine in machines.iter() {
            let read = "/bin/busybox cat /run/secrets/before /run/secrets/during";
            assert_eq!(exec(std::slice::from_ref(&machine.engine), "db", read), SECRET.repeat(2));
        }
    });
}
