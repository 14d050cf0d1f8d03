//! Names and the engine beside what a machine has: a name server, a firewall, settings of the engine, systemd.

use std::fs;
use std::path::Path;

use serde_json::json;
use testkit::services::names::OUTSIDE;

use crate::cluster::{Cluster, Host, Running, present_programs, unmet_requirement, wait_for};
use crate::hosts::Namespace;
use crate::machines::Machine;
use crate::real_hosts::{remedy, wait_for_end_of_finding};
use crate::released_programs::released_programs;
use crate::skip::skip;
use crate::three_hosts::{TOOLS, import_small, wait_for_replicas};

/// A web server that ends at once when it is told to.
pub(crate) const SERVER: &str =
    "small sh -c 'trap exit TERM; /bin/busybox httpd -p 80; /bin/busybox sleep 1000 & wait'";
/// What the answer for a service has.
pub(crate) const VIRTUAL: &str = "Address: 10.211.";
/// What the answer for [`OUTSIDE`] has.
const FAR: &str = "Address: 192.0.2.7";

/// Starts so many hosts with engines and agents, after `prepare`. Their `resolv.conf` names a loopback address, as with systemd-resolved.
pub(crate) fn on_machines<T>(
    (count, programs): (usize, &Path),
    prepare: impl FnOnce(&Cluster) -> T,
    test: impl FnOnce(&mut [Machine<'_>]),
) {
    if let Some(reason) =
        unmet_requirement(&[&TOOLS[..], &["systemd-socket-activate --version", "curl --version"]].concat())
    {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(dir.path(), programs, count);
    for host in &cluster.hosts {
        replace_file(host, "/etc/resolv.conf", "nameserver 127.0.0.1\n");
    }
    let _prepared = prepare(&cluster);
    let (_, mut machines) = Machine::start_all(&mut cluster);
    import_small(dir.path(), machines.iter().map(|machine| &machine.engine));
    test(&mut machines);
}

/// Gives one host another content of a file.
pub(crate) fn replace_file(host: &Host, path: &str, text: &str) {
    let own = host.dir.join(path.replace('/', "-"));
    fs::write(&own, text).unwrap();
    host.namespace.sh(&format!("chmod 755 {0}; mount --bind {0} {path}", own.display())).unwrap();
}

/// Starts a name server that knows [`OUTSIDE`].
fn name_server(namespace: &Namespace, log: &Path, address: &str) -> Running {
    let role = [("ROLE", "names".to_owned()), ("ADDRESS", address.to_owned())];
    let server = Running::this_program(namespace, log, &role);
    wait_for("the name server", || namespace.sh(&format!("ss -Hlun | grep -q {address}")));
    server
}

/// Creates a service in the network `office`. Returns its container on this machine.
pub(crate) fn create(manager: &Machine<'_>, machine: &Machine<'_>, name: &str, options: &str) -> String {
    manager.swarm.docker(&format!("service create --detach --name {name} --network office {options} {SERVER}"));
    wait_for("the container", || machine.containers(name).pop().ok_or_else(String::new))
}

/// Waits until the answer that a container gets for a name has a text.
#[track_caller]
pub(crate) fn finds(machine: &Machine<'_>, container: &str, name: &str, text: &str) {
    wait_for(&format!("{text:?} for {name} in {container}"), || {
        let answer = machine.engine.run(&format!("exec {container} /bin/busybox nslookup -type=a {name} 2>&1 || true"));
        if answer.contains(text) { Ok(()) } else { Err(answer) }
    });
}

/// Sends SIGTERM to the agent, and waits for its end.
fn terminate_agent(machine: &mut Machine<'_>) {
    let agent = machine.swarm.agent.as_mut().unwrap();
    machine.host.namespace.sh(&format!("kill {}", agent.0.id())).unwrap();
    assert!(wait_for("the end of the agent", || agent.0.try_wait().unwrap().ok_or_else(String::new)).success());
}

#[test]
fn containers_find_names_though_the_host_has_port_53_and_drops_incoming_packets() {
    let prepare = |cluster: &Cluster| {
        let host = &cluster.hosts[0];
        let chain = "chain incoming { type filter hook input priority 0; policy drop; iif lo accept; }";
        host.namespace.sh(&format!("nft 'table inet own {{ {chain}; }}'")).unwrap();
        name_server(&host.namespace, &host.log("names.log"), "0.0.0.0:53")
    };
    on_machines((1, present_programs()), prepare, |machines| {
        let machine = &mut machines[0];
        machine.swarm.docker("network create --driver overlay --attachable office");
        let web = create(machine, machine, "web", "");
        finds(machine, &web, "web", VIRTUAL);
        finds(machine, &web, OUTSIDE.0, FAR);
        check_repair(machine, &web);

        check_hardware_address(machine);
        check_container_that_is_connected_later(machine);
        machine.sh("gossipctl-service agent --cleanup");
        let left = machine.sh("ip netns list; ip link show");
        assert!(!left.contains("gossipd-names") && !left.contains("gossipddns0"), "{left}");
    });
}

#[test]
fn names_work_if_link_local_addresses_are_dropped_and_dropped_queries_are_a_finding() {
    const FINDING: &str = "its firewall drops their queries";
    let prepare = |cluster: &Cluster| {
        let chain = "chain out { type filter hook forward priority -1; ip daddr 169.254.0.0/16 drop; }";
        cluster.hosts[0].namespace.sh(&format!("nft 'table inet own {{ {chain}; }}'")).unwrap();
    };
    on_machines((1, present_programs()), prepare, |machines| {
        let machine = &machines[0];
        machine.swarm.docker("network create --driver overlay office");
        let web = create(machine, machine, "web", "");
        finds(machine, &web, "web", VIRTUAL);

        machine.host.namespace.sh("nft add rule inet own out udp dport 53 drop").unwrap();
        let remedy = wait_for("the finding", || {
            let ask = format!("exec {web} /bin/busybox timeout 1 /bin/busybox nslookup web");
            machine.engine.try_run(&ask).unwrap_err();
            remedy(machine.host, FINDING)
        });
        machine.host.namespace.sh(remedy.strip_prefix("run ").unwrap().split(", and add").next().unwrap()).unwrap();
        finds(machine, &web, "web", VIRTUAL);
        wait_for_end_of_finding(machine.host, FINDING);
    });
}

#[test]
fn names_work_behind_a_firewall_that_admits_only_the_address_of_the_released_version() {
    let prepare = |cluster: &Cluster| {
        let rules = "ct state established accept; ip daddr 169.254.210.53 accept;";
        let chain = format!("chain out {{ type filter hook forward priority -1; policy drop; {rules} }}");
        cluster.hosts[0].namespace.sh(&format!("nft 'table inet own {{ {chain}; }}'")).unwrap();
    };
    on_machines((1, present_programs()), prepare, |machines| {
        let machine = &machines[0];
        machine.swarm.docker("network create --driver overlay office");
        finds(machine, &create(machine, machine, "web", ""), "web", VIRTUAL);
    });
}

#[test]
fn host_and_default_bridge_get_names_at_the_bridge_until_the_host_has_a_name_server_there() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &machines[0];
            machine.swarm.docker(&format!("service create --detach --name web {SERVER}"));
            wait_for_replicas(&machine.swarm, "web", "1/1");
            let bridge = machine.sh("ip -o -4 address show gossipd0 | awk -F'[ /]+' '{print $4}'");
            let askers = ["--network host", "--network bridge"];
            let answers = |name: &str, text: &str| {
                for asker in askers {
                    wait_for(&format!("{text:?} with {asker}"), || {
                        let ask = format!("run --rm {asker} --dns {} small nslookup -type=a {name}", bridge.trim());
                        let answer = machine.engine.run(&format!("{ask} 2>&1 || true"));
                        if answer.contains(text) { Ok(()) } else { Err(answer) }
                    });
                }
            };
            answers("tasks.web", "Address: 10.210.");

            // The agent would send this name to 127.0.0.1, where nothing listens.
            let address = format!("{}:53", bridge.trim());
            let _own = name_server(&machine.host.namespace, &machine.host.log("names.log"), &address);
            answers(OUTSIDE.0, FAR);
        },
    );
}

/// The agent sets up what another program has deleted, or says why it cannot.
fn check_repair(machine: &Machine<'_>, container: &str) {
    let damage = "ip netns del gossipd-names; mount -t tmpfs -o ro none /run/netns; ip link del gossipddns0";
    machine.host.namespace.sh(damage).unwrap();
    machine.wait_for_text("gossipctl status", "find no service by its name: ip netns add");
    machine.host.namespace.sh("umount /run/netns").unwrap();
    finds(machine, container, "web", VIRTUAL);
    machine.wait_for_no_text("gossipctl status", "find no service");
}

/// A container has the address from its first moment on, and keeps it in other networks.
fn check_hardware_address(machine: &Machine<'_>) {
    const WANTED: &str = "02:00:00:00:00:07";
    const SHOW: &str = "/bin/busybox cat /sys/class/net/*/address";
    // A new client refuses the option for an old engine, so this request has the fields of both versions.
    let request = json!({ "Image": "small", "Cmd": ["sh", "-c", format!("{SHOW}; /bin/busybox sleep 1000")],
        "StopTimeout": 0, "MacAddress": WANTED, "HostConfig": { "NetworkMode": "office" },
        "NetworkingConfig": { "EndpointsConfig": { "office": { "MacAddress": WANTED } } } });
    let send = format!("curl -sf --unix-socket {}/api -H content-type:application/json", machine.host.dir.display());
    machine.host.namespace.sh(&format!("{send} -d '{request}' http://docker/containers/create?name=fixed")).unwrap();
    let wait_for_address = |line: &str| {
        wait_for("the hardware address", || {
            let shown = machine.swarm.docker(line);
            if shown.contains(WANTED) { Ok(()) } else { Err(shown) }
        });
    };
    machine.swarm.docker("start fixed");
    wait_for_address("logs fixed");
    machine.swarm.docker("network create --driver overlay --attachable front");
    machine.swarm.docker("network connect front fixed");
    wait_for_address(&format!("exec fixed sh -c '{SHOW}'"));
}

/// It finds services, but a neighbour in its local network keeps its name. That holds without the agent, too.
fn check_container_that_is_connected_later(machine: &mut Machine<'_>) {
    const NEIGHBOUR: &str = "Address: 172.30.0.9";
    create(machine, machine, "db", "");
    machine.engine.run("network create --subnet 172.30.0.0/24 local");
    machine.engine.run(&format!("run --detach --network local --ip 172.30.0.9 --network-alias db {SERVER}"));
    machine.engine.run(&format!("run --detach --name late --network local {SERVER}"));
    machine.host.namespace.sh("mount --bind /bin/false $(command -v nft)").unwrap();
    machine.swarm.docker("network connect office late");
    machine.wait_for_text("gossipctl status", "container late: nft");
    machine.host.namespace.sh("umount --lazy $(command -v nft)").unwrap();
    for (name, text) in [("web", VIRTUAL), ("db.office", VIRTUAL), ("db", NEIGHBOUR), (OUTSIDE.0, FAR)] {
        finds(machine, "late", name, text);
    }
    machine.wait_for_no_text("gossipctl status", "container late");
    terminate_agent(machine);
    let answer = machine.engine.run("exec late /bin/busybox nslookup -type=a db");
    assert!(answer.contains(NEIGHBOUR), "{answer}");
}

#[test]
fn containers_of_either_version_find_names_after_an_upgrade_and_after_the_way_back() {
    let Some(released) = released_programs() else { return };
    on_machines(
        (1, &released),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            machine.swarm.docker("network create --driver overlay office");
            let old = create(machine, machine, "old", "");
            finds(machine, &old, "old", VIRTUAL);
            wait_for_replicas(&machine.swarm, "old", "1/1");
            machine.install(present_programs());
            let new = create(machine, machine, "new", "");
            finds(machine, &old, "new", VIRTUAL);
            wait_for_replicas(&machine.swarm, "new", "1/1");
            machine.install(&released);
            finds(machine, &new, "old", VIRTUAL);
            finds(machine, &old, "new", VIRTUAL);
        },
    );
}

/// A stand-in for systemd with `docker.socket`, and for its `systemctl`. A connection that would start the engine stays in the socket's queue.
struct Systemd<'a> {
    host: &'a Host,
    _process: Running,
}

impl<'a> Systemd<'a> {
    /// Takes the place of a machine's engine. `settings`: its `daemon.json`.
    fn start(machine: &mut Machine<'a>, settings: &str) -> Self {
        machine.engine.stop();
        let (host, dir) = (machine.host, machine.host.dir.join("docker").display().to_string());
        let systemctl = format!(
            "#!/bin/sh
             cd {dir}
             case $1 in
               start) touch wanted;;
               stop) kill $(cat pid) && while [ -e wanted ]; do sleep 0.1; done;;
             esac"
        );
        replace_file(host, "/usr/bin/systemctl", &systemctl);
        let files = format!("cd {dir}; ln -s /bin/sh systemd; echo '{settings}' >daemon.json");
        host.namespace.sh(&format!("{files}; systemctl start docker")).unwrap();
        let options =
            format!("--data-root {dir}/root --exec-root {dir}/exec --pidfile {dir}/pid --config-file daemon.json");
        let script = format!(
            "cd {dir}; while sleep 0.1; do
               if [ -e wanted ]; then sh -c 'LISTEN_PID=$$ exec dockerd -H fd:// {options}'; rm wanted; fi
             done"
        );
        let words = ["systemd-socket-activate", "-l", &format!("{dir}/sock"), &format!("{dir}/systemd"), "-c", &script];
        let this = Self { host, _process: Running::start(&host.namespace, &host.log("dockerd.log"), &words, &[]) };
        wait_for("dockerd", || machine.engine.try_run("version"));
        this
    }

    fn sh(&self, line: &str) -> String {
        self.host.namespace.sh(&format!("cd {}/docker; {line}", self.host.dir.display())).unwrap()
    }

    fn waiting_connections(&self) -> String {
        self.sh("ss -Hxl src $PWD/sock | awk '{print $3}'").trim().to_owned()
    }
}

impl Drop for Systemd<'_> {
    fn drop(&mut self) {
        let _ = self.host.namespace.sh("systemctl stop docker");
    }
}

#[test]
fn engine_under_systemd_keeps_its_settings_stays_stopped_and_ends_after_its_tasks_have_left_the_mesh() {
    let prepare = |cluster: &Cluster| name_server(&cluster.client, &cluster.hosts[0].log("names.log"), "10.130.0.9:53");
    on_machines((2, present_programs()), prepare, |machines| {
        let [other, machine] = machines else { panic!("two machines") };
        other.host.ctl("node promote --wait swarm2");
        // An engine that is stopped while it creates a network refuses that bridge's name for good.
        wait_for("the agent's network", || machine.engine.try_run("network inspect gossipd"));
        machine.swarm.agent = None;
        let systemd = Systemd::start(machine, r#"{"dns": ["10.130.0.9"], "dns-opts": ["ndots:1"]}"#);
        machine.swarm.restart();
        other.swarm.docker("network create --driver overlay office");
        let web = create(other, machine, "web", "--mode global --publish 8080:80");
        // Unlike a C library, this program tries the search list only if it is told to.
        finds(machine, &web, "web.container.gossip.internal", VIRTUAL);
        let file = machine.engine.run(&format!("exec {web} /bin/busybox cat /etc/resolv.conf"));
        assert!(file.contains("search container.gossip.internal") && file.contains("ndots:1"), "{file}");
        // The agent itself is asked: after its failure, Docker would ask the same server.
        finds(machine, &web, &format!("{} {}.1", OUTSIDE.0, machine.host.subnet()), FAR);
        wait_for_replicas(&other.swarm, "web", "2/2");

        check_shutdown(other, machine, &systemd);
        wait_for_targets(other, 2);

        systemd.sh("systemctl stop docker");
        machine.wait_for_text("gossipctl status", "run 'systemctl start docker'");
        machine.swarm.restart();
        // A request in the socket's queue would wait for ever.
        let refused = machine.sh(&format!("timeout 60 {} ps", machine.swarm.command()));
        assert!(refused.contains("the Docker Engine does not answer"), "{refused}");
        assert_eq!(systemd.waiting_connections(), "0");
        systemd.sh("systemctl start docker");
        wait_for("the next task", || machine.containers("web").pop().ok_or_else(String::new));
        machine.wait_for_no_text("gossipctl status", "Docker Engine");
    });
}

#[track_caller]
fn wait_for_targets(machine: &Machine<'_>, count: usize) {
    wait_for("the tasks of the port", || {
        let found = machine.host.targets();
        if found == count { Ok(()) } else { Err(found.to_string()) }
    });
}

/// The task of a machine leaves the mesh of the other one when the machine shuts down, and stays when only the agent ends.
fn check_shutdown(other: &Machine<'_>, machine: &mut Machine<'_>, systemd: &Systemd<'_>) {
    let before = machine.containers("web");
    wait_for_targets(other, 2);
    terminate_agent(machine);
    let endpoints = machine.sh("gossipctl endpoint ls --service web");
    assert_eq!(endpoints.to_lowercase().matches("enabled").count(), 2, "{endpoints}");
    machine.swarm.restart();
    wait_for_replicas(&machine.swarm, "web", "2/2");

    machine.announce_shutdown();
    wait_for_targets(other, 1);
    assert_eq!(machine.containers("web"), before, "it is the engine that stops the container");

    terminate_agent(machine);
    systemd.sh("systemctl stop docker");

    // At the next boot, gossipd starts first.
    machine.restart_daemon();
    other.wait_for_text("gossipctl status", "2 ready");
    let endpoints = other.sh("gossipctl endpoint ls --service web");
    assert_eq!(endpoints.to_lowercase().matches("enabled").count(), 1, "{endpoints}");
    systemd.sh("systemctl start docker");
    machine.swarm.restart();
}

#[test]
fn unit_of_the_agent_stops_before_the_engine_and_the_daemon() {
    let unit = include_str!("../../deploy/gossipd-services.service");
    let after: Vec<_> =
        unit.lines().filter_map(|line| line.strip_prefix("After=")).flat_map(str::split_whitespace).collect();
    assert!(after.contains(&"docker.service") && after.contains(&"gossipd.service"), "{after:?}");
}
