//! The announcement that a Docker Engine is about to stop. The drill has the unit that sends it.

use std::fs;

use crate::cluster::{present_programs, wait_for};
use crate::host::on_machines;
use crate::machines::Machine;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

/// Sends the signal, and waits until the agent has logged these words.
fn announce(machine: &Machine<'_>, words: &str) {
    let agent = machine.swarm.agent.as_ref().unwrap().0.id();
    machine.host.namespace.sh(&format!("kill -s USR1 {agent}")).unwrap();
    machine.wait_for_text(&format!("cat {}", machine.host.log("agent.log").display()), words);
}

fn wait_for_targets(machine: &Machine<'_>, count: usize) {
    wait_for("the tasks of the published port", || {
        let found = machine.host.targets();
        if found == count { Ok(()) } else { Err(found.to_string()) }
    });
}

#[test]
fn tasks_leave_the_mesh_before_their_engine_stops_and_return_if_it_runs_on() {
    on_three_machines(present_programs(), |machines| {
        let [other, machine, _] = machines else { unreachable!() };
        other.swarm.docker("service create --quiet --name web --mode global --publish 8080:80 small httpd -f");
        wait_for_replicas(&other.swarm, "web", "3/3");
        wait_for_targets(other, 3);
        let container = machine.containers("web");

        machine.host.namespace.sh("touch /run/docker.sock").unwrap();
        announce(machine, "stay in the mesh: they run on the engine at");

        let folder = machine.host.dir.join("docker");
        machine.host.namespace.sh(&format!("ln -sf {}/sock /run/docker.sock", folder.display())).unwrap();
        announce(machine, "its tasks leave the mesh");
        wait_for_targets(other, 2);
        wait_for_targets(other, 3);
        assert_eq!(machine.containers("web"), container);

        let set_live_restore = |value: bool| {
            fs::write(folder.join("daemon.json"), format!(r#"{{"live-restore": {value}}}"#)).unwrap();
            machine.engine.signal("HUP");
            let info = format!("docker -H unix://{}/sock info", folder.display());
            machine.wait_for_text(&info, &format!("Live Restore Enabled: {value}"));
        };
        set_live_restore(true);
        announce(machine, "stay in the mesh: the engine has live-restore");
        assert_eq!(other.host.targets(), 3);
        set_live_restore(false);
    });
}

#[test]
fn containers_reach_the_withdrawn_tasks_of_their_own_machine() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &machines[0];
            machine.swarm.docker("network create --driver overlay back");
            let server = "small sh -c 'echo saved >/index.html; exec /bin/busybox httpd -f -p 80 -h /'";
            for (name, options) in [("store", "--publish 8080:80"), ("plain", "--endpoint-mode dnsrr"), ("app", "")] {
                machine
                    .swarm
                    .docker(&format!("service create --quiet --name {name} --network back {options} {server}"));
            }
            wait_for_targets(machine, 1);

            let socket = machine.host.dir.join("docker/sock");
            machine.host.namespace.sh(&format!("ln -sf {} /run/docker.sock", socket.display())).unwrap();
            announce(machine, "its tasks leave the mesh");
            wait_for("the withdrawal of all tasks", || {
                let listed = machine.sh("gossipctl endpoint ls");
                let mut tasks = listed.lines().filter(|line| line.contains(".1."));
                if tasks.all(|line| line.contains("Disabled")) { Ok(()) } else { Err(listed.clone()) }
            });
            wait_for_targets(machine, 0);

            let app = machine.containers("app").remove(0);
            for name in ["store", "plain", "tasks.store"] {
                let answer = machine.engine.run(&format!("exec {app} /bin/busybox wget -qO- http://{name}/"));
                assert_eq!(answer.trim_end(), "saved", "{name}");
            }
        },
    );
}
