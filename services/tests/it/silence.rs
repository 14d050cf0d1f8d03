//! Faults that fail requests or keep tasks from running are findings, and their remedies end them.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use crate::cluster::{Cluster, Host, Running, present_programs, unmet_requirement, wait_for};
use crate::docker::start_ufw;
use crate::engine::Engine;
use crate::real_hosts::{answer, remedy, start_mesh, wait_for_end_of_finding, with_tools};
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

#[test]
fn tasks_of_an_agent_that_hangs_run_elsewhere_and_its_restart_ends_the_finding() {
    on_three_hosts(|cluster, engines, swarm| {
        wait_for("three nodes with engines", || {
            let engines = swarm[0].docker("node ls --format {{.EngineVersion}}");
            if engines.split_whitespace().count() == 3 { Ok(()) } else { Err(engines) }
        });
        swarm[0].docker("service create --detach --name web --replicas 3 --stop-grace-period 1s small sleep 1000");
        let count =
            |engines: &[Engine<'_>]| engines.iter().map(|engine| engine.run("ps -q").lines().count()).sum::<usize>();
        let wait_for_tasks = |engines, wanted| {
            wait_for("the tasks", || if count(engines) == wanted { Ok(()) } else { Err(count(engines).to_string()) });
        };
        wait_for_replicas(&swarm[0], "web", "3/3");
        wait_for_tasks(&engines[2..], 1);
        let agent = swarm[2].agent.as_ref().unwrap().0.id().to_string();
        assert!(Command::new("kill").args(["-s", "STOP", &agent]).status().unwrap().success());
        let advice = wait_for("the finding", || remedy(&cluster.hosts[1], "tasks on swarm3"));
        assert!(advice.contains("on swarm3: systemctl restart gossipd-services"), "{advice}");
        wait_for_tasks(&engines[..2], 3);
        swarm[2].restart();
        wait_for_end_of_finding(&cluster.hosts[1], "tasks on swarm3");
        wait_for_tasks(engines, 3);
    });
}

#[test]
fn secret_or_config_that_another_write_takes_away_is_a_finding_until_the_service_has_it_again() {
    on_three_hosts(|cluster, engines, swarm| {
        let (host, [first, _, last]) = (&cluster.hosts[0], &*swarm) else { unreachable!() };
        let [old, new] = ["old", "new"].map(|text| {
            std::fs::write(host.dir.join(text), text).unwrap();
            host.dir.join(text).display().to_string()
        });
        first.docker(&format!("secret create pw {old}"));
        host.ctl("node promote --wait swarm3");
        wait_for("the manager", || cluster.hosts[2].namespace.sh(&format!("{} secret inspect pw", last.command())));
        cluster.switch.sh("ip link set p1n3 nomaster").unwrap();
        first.docker(&format!("config create motd {old}"));
        for (name, file) in [("db", "--secret pw"), ("web", "--config motd")] {
            let options = "--detach --stop-grace-period 1s --constraint node.hostname==swarm1";
            first.docker(&format!("service create {options} --name {name} {file} small sleep 1000"));
            wait_for_replicas(first, name, "1/1");
        }
        last.docker("secret rm pw");
        last.docker(&format!("config create motd {new}"));
        cluster.switch.sh("ip link set p1n3 master br1").unwrap();

        // The second problem may come a pass later. Then one finding has both problems, and both remedies.
        let advice = wait_for("the finding", || {
            remedy(&cluster.hosts[1], "service db uses the secret pw, which was removed")?;
            remedy(&cluster.hosts[1], "service web uses the config motd, which was replaced")
        });
        for command in advice.replace("FILE", &new).split("docker ").skip(1) {
            first.docker(&command.split(',').next().unwrap().replace("update", "update --detach"));
        }
        for (name, path) in [("db", "/run/secrets/pw"), ("web", "/motd")] {
            wait_for_end_of_finding(&cluster.hosts[1], &format!("service {name} uses"));
            wait_for("a task with the new file", || {
                let container = engines[0].run(&format!("ps -q --latest --filter name={name}[.]"));
                engines[0].try_run(&format!("exec {container} /bin/busybox grep new {path}"))
            });
        }
    });
}

#[test]
fn agent_notifies_the_watchdog_that_its_unit_asks_for() {
    if let Some(reason) = unmet_requirement(&[]) {
        return skip(&reason);
    }
    assert!(include_str!("../../deploy/gossipd-services.service").contains("\nWatchdogSec="));
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), 1);
    let (host, path) = (&cluster.hosts[0], dir.path().join("notify"));
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let script = format!("WATCHDOG_PID=$$ exec {} --socket {} agent", host.program("gossipctl-service"), host.socket());
    let variables = [("NOTIFY_SOCKET", path.display().to_string()), ("WATCHDOG_USEC", "400000".to_owned())];
    let _agent = Running::start(&host.namespace, &host.log("agent.log"), &["sh", "-c", &script], &variables);
    for _ in 0..3 {
        let mut message = [0; 64];
        wait_for("a notification", || systemd.recv(&mut message).map_err(|error| error.to_string()));
        assert!(message.starts_with(b"WATCHDOG=1"));
    }
}

#[test]
fn client_is_told_that_gossipd_hangs_and_not_to_create_a_swarm() {
    on_three_hosts(|cluster, _, swarm| {
        let host = &cluster.hosts[0];
        let stack = host.dir.join("stack.yaml");
        std::fs::write(&stack, "version: '3.8'\nservices: {web: {image: small, deploy: {replicas: 0}}}").unwrap();
        let deploy = format!("{} stack deploy -c {} shop", swarm[0].command(), stack.display());
        let signal = |name| {
            let daemon = host.daemon.as_ref().unwrap().0.id().to_string();
            assert!(Command::new("kill").args(["-s", name, &daemon]).status().unwrap().success());
        };
        signal("STOP");
        let refusal = host.namespace.sh(&deploy).unwrap_err();
        signal("CONT");
        assert!(refusal.contains("gossipd does not answer") && !refusal.contains("swarm init"), "{refusal}");
        wait_for("the deployment", || host.namespace.sh(&deploy));
    });
}

#[test]
fn tunnel_that_ufw_closes_is_a_finding_until_its_port_is_open() {
    with_tools(&["ufw version"], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        start_mesh(&mut cluster);
        let [first, second] = &cluster.hosts[..] else { unreachable!() };
        cluster.hosts.iter().for_each(start_ufw);
        second.namespace.sh("ufw delete allow in on eth1 to any app gossipd-overlay; conntrack -F").unwrap();
        let advice =
            wait_for("the finding", || remedy(first, "4789/udp passes no packet between this node and swarm2"));
        let diagnosis = first.namespace.sh(&format!(
            "{} --socket {} doctor 2>&1 || true",
            first.program("gossipctl"),
            first.socket()
        ));
        assert!(diagnosis.as_ref().unwrap().contains("4789/udp"), "{diagnosis:?}");
        second.namespace.sh(&advice.split("with ufw: ").last().unwrap().replace("INTERFACE", "eth1")).unwrap();
        wait_for_end_of_finding(first, "tunnel");
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9");
    });
}

#[test]
fn network_that_loses_large_packets_is_a_finding_until_the_interfaces_have_its_mtu() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        cluster.hosts.iter_mut().for_each(|host| host.agent_flags = &["--plain-tunnels"]);
        start_mesh(&mut cluster);
        let drop_large = "chain c { type filter hook forward priority 0; ip length > 1460 drop; }";
        cluster.switch.sh(&format!("nft 'table bridge small {{ {drop_large}; }}'")).unwrap();
        let first = &cluster.hosts[0];
        let advice = wait_for("the finding", || remedy(first, "loses packets of 1450 bytes on their way to swarm2"));
        let command = advice.split([':', ',']).nth(1).unwrap().replace("INTERFACE", "eth1").replace("BYTES", "1460");
        cluster.hosts.iter().for_each(|host| _ = host.namespace.sh(&command).unwrap());
        wait_for_end_of_finding(first, "tunnel");
        wait_for("the MTU of the tunnel", || first.namespace.sh("ip link show gossipdtun0 | grep 'mtu 1410'"));
    });
}

#[test]
fn pool_that_overlaps_a_route_or_differs_is_a_finding_until_all_agents_have_a_free_pool() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        cluster.hosts[0].namespace.sh("ip route add 10.210.0.0/17 via 10.130.0.9").unwrap();
        cluster.hosts.iter_mut().for_each(Host::start_agent);
        let advice = wait_for("the finding", || remedy(&cluster.hosts[0], "route to 10.210.0.0/17"));
        assert!(advice.contains("--default-addr-pool"), "{advice}");
        let subnet = cluster.hosts[0].subnet();
        assert!(subnet.rsplit('.').next().unwrap().parse::<u8>().unwrap() >= 128, "{subnet}");

        let change_pool = |host: &mut Host| {
            (host.agent, host.agent_flags) = (None, &["--default-addr-pool", "10.44.0.0/16"]);
            host.start_agent();
        };
        cluster.hosts[1].subnet();
        change_pool(&mut cluster.hosts[0]);
        for host in &cluster.hosts {
            assert!(
                wait_for("the finding", || remedy(host, "is not in this node's pool"))
                    .contains("the same --default-addr-pool")
            );
        }
        change_pool(&mut cluster.hosts[1]);
        cluster.hosts.iter().for_each(|host| wait_for_end_of_finding(host, "pool"));
        wait_for("the new subnet", || cluster.hosts[1].namespace.sh("ip addr show gossipd0 | grep -F 10.44."));
        cluster.hosts[1].start_task();
        cluster.wait_for_targets(1);
    });
}
