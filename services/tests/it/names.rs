//! Host names, packet sizes and the end of a task, as other tasks see them from other nodes.

use std::thread;

use crate::cluster::wait_for;
use crate::engine::Engine;
use crate::three_hosts::{exec, on_three_hosts, wait_for_replicas};

/// A web server that answers with its host name, and ends when it is told to.
const SERVER: &str = "small sh -c 'b=/bin/busybox; $b mkdir /www; $b hostname >/www/index.html; $b httpd -h /www; \
    trap exit TERM; $b sleep 1000 & wait'";

/// The first running container of a service on an engine.
#[track_caller]
fn container(engine: &Engine<'_>, service: &str) -> String {
    wait_for(service, || {
        let listed = engine.run(&format!("ps -q --filter label=com.docker.swarm.service.name={service}"));
        listed.lines().next().map(str::to_owned).ok_or(listed)
    })
}

/// What a web server answers to a container.
fn ask(engine: &Engine<'_>, container: &str, name: &str) -> Result<String, String> {
    let answer =
        engine.try_run(&format!("exec {container} /bin/busybox timeout 5 /bin/busybox wget -qO- http://{name}/"));
    answer.map(|text| text.trim().to_owned())
}

#[test]
fn host_names_and_short_ids_lead_to_their_tasks_from_all_nodes_also_while_an_agent_restarts() {
    on_three_hosts(|_, engines, swarm| {
        swarm[0].docker("network create --driver overlay shop");
        let options = "--network shop --replicas 3 --replicas-max-per-node 1 --hostname 'db-{{.Task.Slot}}'";
        swarm[0].docker(&format!("service create --detach --name db {options} {SERVER}"));
        wait_for_replicas(&swarm[0], "db", "3/3");
        let ids: Vec<_> = engines.iter().map(|engine| container(engine, "db")).collect();
        for (engine, own) in engines.iter().zip(&ids) {
            for name in ["db-1", "db-2", "db-3"] {
                assert_eq!(wait_for(name, || ask(engine, own, name)), name);
                assert_eq!(ask(engine, own, &format!("{name}.shop")).as_deref(), Ok(name));
            }
            for (other, id) in engines.iter().zip(&ids) {
                assert_eq!(ask(engine, own, id), Ok(other.run(&format!("exec {id} /bin/busybox hostname"))));
            }
        }

        // The questions begin while no agent runs.
        swarm[0].agent = None;
        thread::scope(|scope| {
            let asked = ["db", ids[1].as_str()].map(|name| scope.spawn(|| ask(&engines[0], &ids[0], name)));
            thread::sleep(std::time::Duration::from_secs(1));
            swarm[0].restart();
            for answer in asked.map(|thread| thread.join().unwrap()) {
                assert!(answer.as_ref().is_ok_and(|name| name.starts_with("db-")), "{answer:?}");
            }
        });
    });
}

#[test]
fn host_name_in_another_network_takes_no_name_from_earlier_or_later_containers() {
    on_three_hosts(|_, engines, swarm| {
        let create = |name: &str, options: &str| {
            let here = "--detach --constraint node.hostname==swarm1";
            swarm[0].docker(&format!("service create {here} --name {name} {options} {SERVER}"));
            wait_for_replicas(&swarm[0], name, "1/1");
            container(&engines[0], name)
        };
        for network in ["shop", "blog"] {
            swarm[0].docker(&format!("network create --driver overlay {network}"));
        }
        let own = create("shop_db", "--network name=shop,alias=db");
        let earlier = create("earlier", "--network shop");
        // The queries of this container take another way when the host name comes. No lookup may fail meanwhile.
        let shell = |option: &str, script: &str| {
            engines[0].try_run(&format!("exec {option} {earlier} /bin/busybox sh -c '{script}'"))
        };
        let look_up = "/bin/busybox nslookup -type=a shop_db >/last 2>&1 || /bin/busybox cat /last >>/failures";
        shell("--detach", &format!(": >/failures; until [ -e /end ]; do {look_up}; done; : >/ended")).unwrap();
        wait_for("the first lookup", || shell("", "[ -e /last ]"));

        create("blog_db", "--network blog --hostname db");
        let later = create("later", "--network shop");
        assert_eq!(ask(&engines[0], &later, "db"), Ok(own.clone()));
        assert_eq!(wait_for("the name", || ask(&engines[0], &earlier, "db")), own);
        let failures =
            wait_for("the last lookup", || shell("", ": >/end; [ -e /ended ] && /bin/busybox cat /failures"));
        assert_eq!(failures, "");
    });
}

#[test]
fn task_sends_no_packet_that_is_too_large_for_the_tunnel_or_for_its_network() {
    on_three_hosts(|cluster, engines, swarm| {
        for (network, option, mtu) in
            [("wide", "", 1_450), ("narrow", "--opt com.docker.network.driver.mtu=1350", 1_350)]
        {
            swarm[0].docker(&format!("network create --driver overlay {option} {network}"));
            swarm[0].docker(&format!(
                "service create --detach --name {network} --mode global --network {network} {SERVER}"
            ));
            wait_for_replicas(&swarm[0], network, "3/3");
            // The switch drops larger packets, and the sender gets no ICMP error.
            let rule = format!("chain c {{ type filter hook forward priority 0; ip length > {} drop; }}", mtu + 50);
            cluster.switch.sh(&format!("nft 'table bridge {network} {{ {rule}; }}'")).unwrap();
            let address = exec(&engines[1..], network, "/bin/busybox hostname -i");
            let answer = exec(&engines[..1], network, &format!("/bin/busybox ping -c 1 -W 5 -s 1470 {address}"));
            assert!(answer.contains("1 packets received"), "{answer}");
        }
    });
}

#[test]
fn task_that_stops_keeps_its_networks_and_its_host_name_until_it_has_ended() {
    on_three_hosts(|_, engines, swarm| {
        swarm[0].docker("network create --driver overlay ring");
        let slow = SERVER
            .replace("trap exit TERM; $b sleep 1000 & wait", "trap \"echo told\" TERM; while :; do $b sleep 0.2; done");
        for (name, node, command) in [("peer", 1, SERVER), ("member", 2, &slow)] {
            let options = format!("--network ring --hostname {name}-1 --constraint node.hostname==swarm{node}");
            swarm[0]
                .docker(&format!("service create --detach --name {name} --stop-grace-period 5m {options} {command}"));
            wait_for_replicas(&swarm[0], name, "1/1");
        }
        let (peer, member) = (container(&engines[0], "peer"), container(&engines[1], "member"));
        swarm[0].docker("service scale --detach member=0");
        wait_for("the stop signal", || engines[1].try_run(&format!("logs {member} | grep told")));
        assert_eq!(ask(&engines[0], &peer, "member-1").as_deref(), Ok("member-1"));
        assert_eq!(ask(&engines[1], &member, "peer-1").as_deref(), Ok("peer-1"));
        let look_up = format!(
            "exec {peer} /bin/busybox timeout 3 /bin/busybox nslookup -type=a member-1 | grep 'Address: 10.210'"
        );
        assert!(engines[0].try_run(&look_up).is_ok());
        engines[1].run(&format!("kill {member}"));
        wait_for("the end of the name", || engines[0].try_run(&look_up).map_or(Ok(()), Err));
    });
}

#[test]
fn task_that_is_rebalanced_leaves_the_list_and_serves_on() {
    on_three_hosts(|_, engines, swarm| {
        swarm[0].docker("network create --driver overlay front");
        swarm[0].docker("node update --availability pause swarm2");
        let options = "--network front --replicas 2 --constraint node.hostname!=swarm3";
        swarm[0].docker(&format!("service create --detach --name web {options} {SERVER}"));
        wait_for_replicas(&swarm[0], "web", "2/2");
        let before = engines[0].run("ps -q");
        swarm[0].docker("node update --availability active swarm2");
        wait_for("one running task on each node", || {
            let nodes =
                swarm[0].docker("service ps --filter desired-state=running --format {{.Node}}:{{.CurrentState}} web");
            let is_even = nodes.lines().count() == 2 && nodes.contains("swarm2:Running");
            if is_even { Ok(()) } else { Err(nodes) }
        });
        let proxy = container(&engines[1], "web");
        for id in before.lines() {
            let address = engines[0].run(&format!("exec {id} /bin/busybox hostname -i"));
            assert_eq!(ask(&engines[1], &proxy, &address).as_deref(), Ok(id));
        }
        swarm[0].docker("service rm web");
        wait_for("the end of all tasks", || {
            Some(engines[0].run("ps -q")).filter(|ids| !ids.is_empty()).map_or(Ok(()), Err)
        });
    });
}

#[test]
fn port_with_the_mode_host_answers_ipv6_clients() {
    on_three_hosts(|cluster, _, swarm| {
        cluster.hosts[0].namespace.sh("ip addr add fd00:130::1/64 dev eth1 nodad").unwrap();
        cluster.client.sh("ip addr add fd00:130::9/64 dev eth1 nodad").unwrap();
        let options = "--hostname six --constraint node.hostname==swarm1 --publish mode=host,published=8080,target=80";
        swarm[0].docker(&format!("service create --detach --name web {options} {SERVER}"));
        // The next task needs the port again.
        for _ in 0..2 {
            for address in ["[fd00:130::1]", "10.130.0.1"] {
                let answer =
                    wait_for(address, || cluster.client.sh(&format!("busybox wget -qO- http://{address}:8080/")));
                assert_eq!(answer, "six\n");
            }
            swarm[0].docker("service update --force --update-monitor 1s web");
        }
    });
}
