//! A service has one address, which stays while its tasks change: programs that look a name up only once go on working.

use std::fs;

use crate::cluster::{Cluster, Running, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::hosts;
use crate::load::{ROLE_ARGUMENTS, assert_no_failure, read_answers};
use crate::three_hosts::{exec, on_three_hosts, wait_for_replicas};

/// Looks `app` up when it starts, and never again.
const NGINX: &str = "\
user root;
events {}
http {
  access_log off;
  server { listen 80; location / { proxy_pass http://app; } }
}
";

#[test]
fn programs_that_know_only_the_address_of_a_service_reach_it_while_all_tasks_are_replaced() {
    on_three_hosts(|cluster, engines, swarm| {
        swarm[0].docker("network create --driver overlay office");
        send_over_tcp_and_udp(cluster, engines, &swarm[0]);
        ask_through_nginx(cluster, engines, &swarm[0]);
        restart_with_a_stale_flow(&mut swarm[0]);
    });
}

/// A UDP flow to a task that has ended while the agent did not run is deleted.
fn restart_with_a_stale_flow(swarm: &mut Swarm<'_>) {
    let shown = swarm.docker("service inspect --format '{{(index .Endpoint.VirtualIPs 0).Addr}}' app");
    let (address, subnet) = (shown.trim().trim_end_matches("/16"), swarm.host.subnet());
    swarm.agent = None;
    let request = format!("-p udp -s {subnet}.200 -d {address} --sport 1 --dport 2");
    let reply = format!("-r {subnet}.201 -q {subnet}.200 --reply-port-src 2 --reply-port-dst 1");
    swarm.host.namespace.sh(&format!("conntrack -I {request} {reply} --timeout 1000")).unwrap();
    swarm.restart();
    wait_for("the end of the flow", || swarm.host.namespace.sh(&format!("conntrack -G {request}")).map_or(Ok(()), Err));
}

fn send_over_tcp_and_udp(cluster: &Cluster, engines: &[Engine<'_>], swarm: &Swarm<'_>) {
    let dir = cluster.hosts[0].dir.join("tools");
    let program = std::env::current_exe().unwrap();
    pack(&program, &dir);
    pack("/usr/bin/getent".as_ref(), &dir);
    let archive = pack("/bin/busybox".as_ref(), &dir);
    engines.iter().for_each(|engine| _ = engine.run(&format!("import {archive} tools")));
    let role = format!("{} {}", program.display(), ROLE_ARGUMENTS.join(" "));
    let create = |name: &str, options: &str| {
        swarm.docker(&format!("service create --detach --name {name} --network office {options}"));
    };
    let serve = "--env ROLE=serve --env NAME=v1 --env ADDRESS=0.0.0.0:80 --stop-signal KILL";
    create("web", &format!("--replicas 3 {serve} tools {role}"));
    create("asking", "--constraint node.hostname==swarm1 tools /bin/busybox sleep 1000");
    wait_for_replicas(swarm, "web", "3/3");
    wait_for_replicas(swarm, "asking", "1/1");
    let addresses = |name: &str| {
        let found = exec(engines, "asking", &format!("/usr/bin/getent ahostsv4 {name}"));
        let mut found: Vec<_> = found.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect();
        found.dedup();
        found
    };
    let shown = swarm.docker("service inspect --format '{{(index .Endpoint.VirtualIPs 0).Addr}}' web");
    let address = shown.trim().trim_end_matches("/16");
    assert_eq!(addresses("web"), [address]);
    assert_eq!(addresses("tasks.web").len(), 3);

    // Clients beside the tasks, on each node.
    let load = format!("--env ROLE=load --env ADDRESSES={address}:80 --env COUNT=0 --env RATE=20 --env END=/end");
    create("load", &format!("--mode global --restart-condition none {load} tools {role}"));
    wait_for_replicas(swarm, "load", "3/3");
    swarm.docker("service update --env-add NAME=v2 web");
    swarm.docker("service scale web=1");
    swarm.docker("service update --force --update-order start-first web");
    for engine in engines {
        let id = engine.run("ps -q --filter name=load");
        engine.run(&format!("exec {id} /bin/busybox touch /end"));
        engine.run(&format!("wait {id}"));
        let answers = read_answers(&engine.run(&format!("logs {id}")));
        assert_no_failure("updates", &answers);
        assert!(answers.iter().all(|answer| answer.tasks.len() == 2), "both versions have answered: {answers:?}");
    }

    // Otherwise the host itself has no way to the address.
    cluster.hosts[0].namespace.sh("ip route add default via 10.130.0.9").unwrap();
    swarm.docker("service scale web=0");
    wait_for("the refusal", || {
        let connect = format!("/bin/busybox sh -c '/bin/busybox nc {address} 80 2>&1 || true'");
        let answer = exec(engines, "asking", &connect);
        if answer.contains("refused") { Ok(()) } else { Err(answer) }
    });
}

/// `UPDATES=10 cargo test ...` replaces all tasks so often.
fn ask_through_nginx(cluster: &Cluster, engines: &[Engine<'_>], swarm: &Swarm<'_>) {
    let dir = cluster.hosts[0].dir.join("nginx");
    for folder in ["etc", "run", "var/log/nginx", "var/lib/nginx"] {
        fs::create_dir_all(dir.join(folder)).unwrap();
    }
    fs::write(dir.join("etc/passwd"), "root:x:0:0:root:/:/bin/sh\n").unwrap();
    fs::write(dir.join("etc/group"), "root:x:0:\n").unwrap();
    let archive = pack("/usr/sbin/nginx".as_ref(), &dir);
    engines[0].run(&format!("import {archive} nginx"));
    let config = dir.with_extension("conf");
    fs::write(&config, NGINX).unwrap();
    swarm.docker(&format!("config create conf {}", config.display()));
    // It answers what it has accepted before it ends.
    let serve = "sh -c '/bin/busybox mkdir /www; echo hello > /www/index.html; /bin/busybox httpd -p 80 -h /www; \
        trap \"/bin/busybox sleep 1; exit\" TERM; /bin/busybox sleep 10000 & wait'";
    let create = |options: &str| swarm.docker(&format!("service create --network office {options}"));
    create(&format!("--name app --replicas 2 small {serve}"));
    create(
        "--name proxy --publish 8088:80 --constraint node.hostname==swarm1 --config source=conf,target=/nginx.conf \
         nginx /usr/sbin/nginx -c /nginx.conf -g 'daemon off;'",
    );
    let [codes, end, log] = ["codes", "end", "log"].map(|name| dir.with_extension(name));
    let ask = format!(
        "while [ ! -e {} ]; do curl -s -m 10 -w '%{{http_code}}%{{errormsg}}\\n' -o /dev/null http://{}:8088; done > {}",
        end.display(),
        hosts::v4(2),
        codes.display()
    );
    let mut client = Running::start(&cluster.client, &log, &["sh", "-c", &ask], &[]);
    let updates = std::env::var("UPDATES").map_or(1, |count| count.parse().unwrap());
    for _ in 0..updates {
        swarm.docker("service update --force app");
    }
    fs::write(&end, "").unwrap();
    client.0.wait().unwrap();
    let codes = fs::read_to_string(&codes).unwrap();
    let failed: Vec<_> = codes.lines().filter(|code| *code != "200").collect();
    println!("{} requests, {updates} updates", codes.lines().count());
    assert!(codes.lines().count() > 20 && failed.is_empty(), "{failed:?}");
}
