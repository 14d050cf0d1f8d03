//! On a machine with many connections, containers or rules, the programs of the agent take long. The rules do not wait for them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cluster::{Cluster, Host, Running, present_programs, wait_for};
use crate::host::{SERVER, VIRTUAL, create, finds, on_machines, replace_file};
use crate::real_hosts::{answer, with_tools};

const PROGRAMS: [&str; 6] = ["ip", "bridge", "iptables", "iptables-save", "conntrack", "nft"];

/// A script that hangs at the arguments `slow` while the folder has the file `hold`, and leaves a file with the program's name. `real` runs next.
fn slow_program(dir: &Path, program: &str, slow: &str, real: &str) -> String {
    format!(
        r#"#!/bin/sh
        case "$*" in {slow}) while [ -e {0}/hold ]; do touch {0}/held-{program}; sleep 0.2; done ;; esac
        {real} "$@""#,
        dir.display()
    )
}

/// Makes a program [slow](slow_program) for all processes of a host.
fn slow_down(host: &Host, program: &str, slow: &str) {
    let copy = host.dir.join(program).display().to_string();
    let path = host.namespace.sh(&format!("cp $(command -v {program}) {copy}; command -v {program}")).unwrap();
    replace_file(host, path.trim(), &slow_program(&host.dir, program, slow, &format!("exec {copy}")));
}

#[track_caller]
fn wait_until_held(dir: &Path, program: &str) {
    wait_for(program, || fs::metadata(dir.join(format!("held-{program}"))).map_err(|error| error.to_string()));
}

#[track_caller]
fn wait_for_targets(host: &Host, count: usize) {
    wait_for("the rules", || if host.targets() == count { Ok(()) } else { Err(host.targets().to_string()) });
}

/// Starts an agent with [slow programs](slow_program). `nft` hangs only at its lists.
fn start_with_slow_programs(host: &mut Host, dir: &Path, programs: &[&str]) {
    for program in programs {
        let slow = if *program == "nft" { "*list*" } else { "*" };
        let script = slow_program(dir, program, slow, &format!("PATH=${{PATH#*:}}; exec {program}"));
        fs::write(dir.join(program), script).unwrap();
        fs::set_permissions(dir.join(program), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let state = ("GOSSIPD_SERVICES_STATE_DIR", host.dir.join("services-state").display().to_string());
    let path = [("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap())), state];
    let (program, socket) = (host.program("gossipctl-service"), host.socket());
    let words = [&[&program, "--socket", &socket, "agent"], host.agent_flags].concat();
    host.agent = Some(Running::start(&host.namespace, &host.log("agent.log"), &words, &path));
}

#[test]
fn rules_follow_tasks_and_machines_while_all_other_programs_hang() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::new(dir, present_programs());
        start_with_slow_programs(&mut cluster.hosts[0], dir, &PROGRAMS);
        cluster.hosts[1..].iter_mut().for_each(Host::start_agent);
        cluster.hosts.iter_mut().for_each(Host::start_task);
        cluster.wait_for_targets(3);
        cluster.wait_for_agents();
        let [busy, second, third] = &cluster.hosts[..] else { unreachable!() };
        let wait_for_targets = |count| wait_for_targets(busy, count);

        // A further interface, a rule of another program, and the end of a task of this node.
        fs::write(dir.join("hold"), "").unwrap();
        busy.namespace.sh("ip link add other0 type veth; nft add table ip other").unwrap();
        busy.ctl("endpoint disable --detach --force task1");
        wait_for_targets(2);
        for program in ["ip", "iptables-save", "nft"] {
            wait_until_held(dir, program);
        }

        second.ctl("endpoint disable --detach --force task2");
        wait_for_targets(1);
        second.ctl("endpoint enable --detach task2");
        wait_for_targets(2);
        third.namespace.sh("ip link set eth1 down").unwrap();
        wait_for_targets(1);
        assert!(answer(&cluster, 1).starts_with("task2"));
        third.namespace.sh("ip link set eth1 up").unwrap();
        wait_for_targets(2);

        // The agent confirms changes again.
        fs::remove_file(dir.join("hold")).unwrap();
        busy.ctl("endpoint enable --wait task1");
        assert_eq!(busy.targets(), 3);
    });
}

#[test]
fn new_node_waits_for_its_programs_and_a_new_port_and_other_tasks_do_not() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::new(dir, present_programs());
        start_with_slow_programs(&mut cluster.hosts[0], dir, &PROGRAMS);
        cluster.hosts[1].start_agent();
        cluster.hosts[..2].iter_mut().for_each(Host::start_task);
        let [busy, second, third] = &mut cluster.hosts[..] else { unreachable!() };
        wait_for_targets(busy, 2);
        let follows_second_task = || {
            second.ctl("endpoint disable --detach --force task2");
            wait_for_targets(busy, 1);
            second.ctl("endpoint enable --detach task2");
            wait_for_targets(busy, 2);
        };
        let publish = |host: &Host, task: &str, ports: &str| {
            let address = format!("--address {}.3/24", host.subnet());
            host.ctl(&format!("endpoint set --network ingress --service {task} --task {task} {address} {ports}"));
        };
        let has_port = || busy.namespace.sh("nft list table inet gossipd_services | grep -w 9099");

        fs::write(dir.join("hold"), "").unwrap();
        publish(second, "other", "--publish 9099:81");
        wait_for("the new port", has_port);
        follows_second_task();

        third.start_agent();
        publish(third, "web", &format!("--publish {}:80", crate::load::PORT));
        wait_for_targets(second, 3);
        wait_until_held(dir, "ip");
        follows_second_task();
        assert!(busy.namespace.sh(&format!("ip route | grep -F {}.0/24", third.subnet())).is_err());

        // A confirmation covers what was left out.
        fs::remove_file(dir.join("hold")).unwrap();
        second.ctl("endpoint disable --force --timeout 2m task2");
        has_port().unwrap();
        let rules = busy.namespace.sh("nft list table inet gossipd_services").unwrap();
        assert!(rules.contains(&format!("{}.3 . 80", third.subnet())), "{rules}");
    });
}

#[test]
fn names_follow_containers_while_programs_hang_in_other_containers() {
    let prepare = |cluster: &Cluster| slow_down(&cluster.hosts[0], "conntrack", "-D*");
    on_machines((1, present_programs()), prepare, |machines| {
        let machine = &machines[0];
        machine.swarm.docker("network create --driver overlay --attachable office");
        machine.engine.run("network create local");
        let web = create(machine, machine, "web", "");
        let connect = |name: &str| {
            machine.engine.run(&format!("run --detach --name {name} --network local {SERVER}"));
            machine.swarm.docker(&format!("network connect office {name}"));
        };

        fs::write(machine.host.dir.join("hold"), "").unwrap();
        connect("first");
        wait_until_held(&machine.host.dir, "conntrack");
        connect("second");
        finds(machine, "second", "web", VIRTUAL);
        finds(machine, &web, "first", "Address: 10.210.");

        slow_down(machine.host, "ip", "'-batch -'");
        connect("third");
        wait_until_held(&machine.host.dir, "ip");
        machine.engine.run("rm --force first");
        let ask = format!("exec {web} /bin/busybox nslookup -type=a first 2>&1 || true");
        wait_for("the end of the name", || {
            let answer = machine.engine.run(&ask);
            if answer.contains("Address: 10.210.") { Err(answer) } else { Ok(()) }
        });
        fs::remove_file(machine.host.dir.join("hold")).unwrap();
        finds(machine, "third", "web", VIRTUAL);
    });
}
