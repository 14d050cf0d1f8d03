//! Stack files with what those of Docker Swarm's users have, on three hosts with a Docker Engine each.

use std::fs;

use serde_json::Value;

use crate::cluster::{Running, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::skip::skip;
use crate::three_hosts::{exec, on_three_hosts, on_three_machines, wait_for_replicas};

const STACK: &str = r#"
version: '3.8'
x-logging: &logging { driver: json-file, options: { max-size: 1m, tag: '{{.Name}}' } }
services:
  db:
    image: small
    hostname: 'db-{{.Task.Slot}}'
    command: sleep 1000
    environment:
      - NODE={{.Node.Hostname}}
      - STACK={{ index .Service.Labels "com.docker.stack.namespace" }}
    volumes: ['data:/data']
    networks: { back: { aliases: [db.internal] } }
    logging: *logging
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      placement: { max_replicas_per_node: 1, preferences: [{ spread: node.labels.zone }] }
      resources: { limits: { memory: 64M }, reservations: { cpus: '0.01', memory: 16M } }
  booting:
    image: small
    command: sleep 1000
    networks: [back]
    healthcheck: { test: [CMD, /bin/busybox, 'false'], interval: 1s, retries: 1000 }
  watcher:
    image: curl
    command: sleep 1000
    networks: [back]
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']
    deploy: { mode: global, placement: { constraints: [node.role == manager] } }
  web:
    image: small
    command: httpd -f -p 80
    networks: [back]
    ports: [{ target: 80 }]
volumes:
  data: { name: '{{.Service.Name}}-{{.Task.Slot}}-data' }
networks:
  back: { driver: overlay, attachable: true }
"#;

/// Asks the API from within the container of the watcher.
fn ask(engines: &[Engine<'_>], path: &str) -> Value {
    let quoted = format!("'http://docker{path}'");
    let curl = format!("/usr/bin/curl -s --globoff --unix-socket /var/run/docker.sock {quoted}");
    let answer = exec(engines, "shop_watcher", &curl);
    serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{path}: {error}: {answer}"))
}

/// The addresses of a service's tasks in a network, found with the requests that Traefik's provider for Swarm sends.
fn addresses(engines: &[Engine<'_>], service: &str, network: &str) -> Vec<String> {
    let listed = ask(engines, "/v1.41/services");
    let of_name = |listed: &&Value| listed["Spec"]["Name"] == service;
    let id = listed.as_array().unwrap().iter().find(of_name).unwrap()["ID"].as_str().unwrap().to_owned();
    let networks = ask(engines, r#"/v1.41/networks?filters={"scope":{"swarm":true}}"#);
    let shared = networks.as_array().unwrap().iter().find(|listed| listed["Name"] == network).unwrap()["Id"].clone();
    let filters = format!(r#"{{"service":{{"{id}":true}},"desired-state":{{"running":true}}}}"#);
    let tasks = ask(engines, &format!("/v1.41/tasks?filters={filters}"));
    let running = tasks.as_array().unwrap().iter().filter(|task| task["Status"]["State"] == "running");
    let attachments = running.flat_map(|task| task["NetworksAttachments"].as_array().unwrap());
    let shared = attachments.filter(|attachment| attachment["Network"]["ID"] == shared);
    shared
        .map(|attachment| attachment["Addresses"][0].as_str().unwrap().split('/').next().unwrap().to_owned())
        .collect()
}

#[test]
fn stack_with_templates_reservations_and_the_engines_socket_runs_as_in_a_swarm() {
    if let Some(reason) = unmet_requirement(&["curl --version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, engines, swarm| {
        let host = &cluster.hosts[0];
        let archive = pack("/usr/bin/curl".as_ref(), &host.dir.parent().unwrap().join("small"));
        engines[0].run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' {archive} curl"));
        let file = host.dir.join("stack.yaml");
        fs::write(&file, STACK).unwrap();
        let deploy = format!("stack deploy -c {} shop", file.display());
        swarm[0].docker(&deploy);
        for (service, replicas) in [("db", "3/3"), ("watcher", "1/1"), ("web", "1/1"), ("booting", "0/1")] {
            wait_for_replicas(&swarm[0], &format!("shop_{service}"), replicas);
        }
        assert_templates_are_expanded(engines);
        assert_names_resolve(engines);

        // Containers keep the socket while the agent restarts.
        swarm[0].restart();
        follow_events(&swarm[0]);
        // The service had two tasks for a moment.
        wait_for("one task of shop_web", || match addresses(engines, "shop_web", "shop_back").len() {
            1 => Ok(()),
            count => Err(count.to_string()),
        });
        let found = addresses(engines, "shop_web", "shop_back");
        let request = format!("/usr/bin/curl -s -o /dev/null -w %{{http_code}} http://{}/", found[0]);
        assert_eq!((found.len(), exec(engines, "shop_watcher", &request)), (1, "404".to_owned()));
        // Agents of other programs look among the networks of their own container for one that reaches the other nodes.
        let container = engines[0].run("ps -q --filter name=shop_watcher");
        let network = "{{.NetworkSettings.Networks.gossipd.NetworkID}}";
        let own = engines[0].run(&format!("inspect -f {network} {container}"));
        assert_eq!(ask(engines, &format!("/networks/{own}"))["Scope"], "swarm");

        // The published port that the service did not choose.
        let ports = "service ls --filter name=shop_web --format {{.Ports}}";
        let listed = swarm[0].docker(ports);
        let port = listed.trim().strip_prefix("*:").and_then(|ports| ports.strip_suffix("->80/tcp")).unwrap();
        assert!((30_000..32_768).contains(&port.parse().unwrap()), "{listed}");
        let request = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | busybox nc 10.130.0.2 {port}");
        assert!(cluster.client.sh(&request).unwrap().starts_with("HTTP/1.1 404"));
        swarm[0].docker(&deploy);
        assert_eq!(swarm[0].docker(ports), listed, "it stays");
        assert_refusals_name_the_way_out(&swarm[0]);
    });
}

fn assert_templates_are_expanded(engines: &[Engine<'_>]) {
    let shown = "'{{.Config.Hostname}} {{(index .Mounts 0).Name}} {{.Config.Env}}'";
    let container = |engine: &Engine<'_>| {
        let id = engine.run("ps -q --filter name=shop_db");
        (engine.host.number, engine.run(&format!("inspect -f {shown} {id}")))
    };
    let found: Vec<_> = engines.iter().map(container).collect();
    for slot in 1..=3 {
        let is_slot = |(n, text): &(usize, String)| {
            text.starts_with(&format!("db-{slot} shop_db-{slot}-data "))
                && text.contains(&format!("NODE=swarm{n} STACK=shop"))
        };
        assert!(found.iter().any(is_slot), "{slot}: {found:?}");
    }
}

fn assert_names_resolve(engines: &[Engine<'_>]) {
    let expected = [("db", 3), ("db.internal", 3), ("tasks.db", 3), ("shop_db.shop_back", 3), ("tasks.booting", 1)];
    for (name, count) in expected {
        let answer = exec(engines, "shop_watcher", &format!("/bin/busybox nslookup {name}"));
        assert_eq!(answer.matches("Address: 10.210.").count(), count, "{name}: {answer}");
    }
}

/// Programs learn from events that there is another service.
fn follow_events(swarm: &Swarm<'_>) {
    let (socket, log) = (format!("unix://{}/api", swarm.host.dir.display()), swarm.host.log("events.log"));
    let words = ["docker", "-H", &socket, "events", "--filter", "type=service", "--filter", "type=node"];
    let _events = Running::start(&swarm.host.namespace, &log, &words, &[]);
    let wait_for_line = |change: &str, expected: &str| {
        wait_for(expected, || {
            // The first one may come before the client listens.
            swarm.docker(change);
            let read = fs::read_to_string(&log).unwrap();
            if read.lines().any(|line| line.contains(expected)) { Ok(()) } else { Err(read) }
        });
    };
    wait_for_line("service scale --detach shop_web=2", " service update ");
    wait_for_line("node update --label-add a=b swarm3", " node update ");
    swarm.docker("service scale --detach shop_web=1");
    wait_for_line("service ls", "(name=shop_web, replicas.new=1, replicas.old=2)");
}

fn assert_refusals_name_the_way_out(swarm: &Swarm<'_>) {
    let refused = |line: &str| {
        let command = format!("{} {line} 2>&1 || true", swarm.command());
        swarm.host.namespace.sh(&command).unwrap()
    };
    let service = refused("service create --hostname '{{.Task.Slott}}' --label com.docker.stack.namespace=shop small");
    assert!(service.contains(r#"has no "Slott"; there are: ID, Name, Slot"#), "{service}");
    assert!(service.contains("shop_db, shop_watcher, shop_web; to remove them: docker stack rm shop"), "{service}");
    swarm.docker("service create --detach --name huge --reserve-memory 900G small sleep 1000");
    let tasks = swarm.docker("service ps --no-trunc huge");
    assert!(tasks.contains("insufficient resources on 3 nodes"), "{tasks}");
}

#[test]
fn config_within_a_mount_is_a_copy_of_the_task_and_the_file_of_the_host_stays() {
    on_three_hosts(|cluster, engines, swarm| {
        let folder = cluster.hosts[0].dir.join("site");
        let config = cluster.hosts[0].dir.join("config");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("app.conf"), "own").unwrap();
        fs::write(&config, "config").unwrap();
        swarm[0].docker(&format!("config create inside {}", config.display()));
        let bind = format!("type=bind,source={}", folder.display());
        let read_only = format!("{bind},readonly");
        let mounts =
            [("folder", &*bind), ("readonly", &*read_only), ("tmpfs", "type=tmpfs"), ("volume", "source=site")];
        for (name, mount) in mounts {
            let files = format!("--config source=inside,target=/site/app.conf --mount {mount},target=/site");
            swarm[0]
                .docker(&format!("service create --detach --name {name} --stop-signal KILL {files} small sleep 1000"));
            wait_for_replicas(&swarm[0], name, "1/1");
            assert_eq!(exec(engines, name, "/bin/busybox cat /site/app.conf"), "config", "{name}");
            // As the entry points of many images do.
            exec(engines, name, "/bin/busybox chown 7 /site/app.conf");
            exec(engines, name, "/bin/sh -c 'echo changed >/site/app.conf'");
        }
        assert_eq!(fs::read_to_string(folder.join("app.conf")).unwrap(), "own");

        let dirs = Vec::from_iter(cluster.hosts.iter().map(|host| host.dir.display().to_string())).join(" ");
        let count = format!("find {dirs} -maxdepth 4 -path '*/task-files/*' -type f | wc -l");
        let copies = || cluster.hosts[0].namespace.sh(&count).unwrap().trim().to_owned();
        assert_eq!(copies(), "4");
        swarm[0].docker("service rm folder readonly tmpfs volume");
        wait_for("the removal of the copies", || if copies() == "0" { Ok(()) } else { Err(copies()) });
    });
}

#[test]
fn config_at_a_mount_of_the_engine_or_behind_a_link_is_read_and_the_file_of_the_host_stays() {
    on_three_hosts(|cluster, engines, swarm| {
        let dir = &cluster.hosts[0].dir;
        for folder in ["linked/run", "linked/var/lib", "linked/opt", "site"] {
            fs::create_dir_all(dir.join(folder)).unwrap();
        }
        std::os::unix::fs::symlink("../run", dir.join("linked/var/run")).unwrap();
        std::os::unix::fs::symlink("/dev/shm", dir.join("linked/shm")).unwrap();
        std::os::unix::fs::symlink("/run", dir.join("linked/var/lib/deep")).unwrap();
        // The bind mount at /run hides this link.
        std::os::unix::fs::symlink("/etc", dir.join("linked/run/sub")).unwrap();
        fs::create_dir(dir.join("site/sub")).unwrap();
        fs::write(dir.join("site/sub/app.conf"), "own").unwrap();
        let image = pack("/bin/busybox".as_ref(), &dir.join("linked"));
        engines[0].run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' -c 'VOLUME /opt' {image} linked"));
        fs::write(dir.join("site/app.conf"), "own").unwrap();
        fs::write(dir.join("config"), "# config").unwrap();
        for name in ["first", "second", "third"] {
            swarm[0].docker(&format!("config create {name} {}", dir.join("config").display()));
        }

        let bind = |target| format!("--mount type=bind,source={},target={target}", dir.join("site").display());
        for (name, mount, target) in [
            ("hosts", String::new(), "/etc/hosts"),
            ("resolver", String::new(), "/etc/resolv.conf"),
            ("memory", String::new(), "/dev/shm/app.conf"),
            ("link-to-engine", String::new(), "/shm/app.conf"),
            ("link-in-config", bind("/run"), "/var/run/app.conf"),
            ("hidden-link", bind("/run"), "/var/run/sub/app.conf"),
            ("link-in-mount", bind("/var/lib/deep"), "/run/app.conf"),
        ] {
            let copies = "--config source=second,target=/etc/app/copy --config source=third,target=/opt/copy";
            let files = format!("--config source=first,target={target} {copies} {mount}");
            let place =
                "--detach --stop-signal KILL --constraint node.hostname==swarm1 --label gossipd.allow-twin=true";
            swarm[0].docker(&format!("service create --name {name} {place} {files} linked sleep 1000"));
            wait_for_replicas(&swarm[0], name, "1/1");
            assert_eq!(exec(engines, name, &format!("/bin/busybox cat {target}")), "# config", "{name}");
            assert_eq!(fs::read_to_string(dir.join("site/app.conf")).unwrap(), "own", "{name}");
            assert_eq!(fs::read_to_string(dir.join("site/sub/app.conf")).unwrap(), "own", "{name}");
            // The other configs are no mounts.
            exec(engines, name, "/bin/busybox sed -i s/config/changed/ /etc/app/copy /opt/copy");
        }
    });
}

#[test]
fn start_with_a_config_mounts_a_volume_twice_and_leaves_no_other_container_or_volume() {
    on_three_machines(present_programs(), |machines| {
        let machine = &mut machines[0];
        let dir = machine.host.dir.clone();
        fs::create_dir_all(dir.join("database/opt")).unwrap();
        let image = pack("/bin/busybox".as_ref(), &dir.join("database"));
        machine.engine.run(&format!("import -c 'ENTRYPOINT [\"/bin/busybox\"]' -c 'VOLUME /opt' {image} database"));
        fs::write(dir.join("config"), "# config").unwrap();
        machine.swarm.docker(&format!("config create settings {}", dir.join("config").display()));
        let options = "--detach --stop-signal KILL --constraint node.hostname==swarm1 \
            --mount source=rows,target=/var/lib/db/data --config source=settings,target=/etc/db/db.conf";
        machine.swarm.docker(&format!("service create --name db {options} database sleep 1000"));
        wait_for_replicas(&machine.swarm, "db", "1/1");

        // A plugin attaches its disk for each mount: one for the copy, and one for the start.
        let events = |filters: &str| {
            let until = machine.sh("date +%s.%N");
            let filters = format!("--since 1 --until {} --filter type=volume {filters}", until.trim());
            machine.engine.run(&format!("events {filters}"))
        };
        let mounts = events("--filter event=mount --filter volume=rows");
        assert!((1..=2).contains(&mounts.lines().count()), "{mounts}");
        let created = events("--filter event=create");
        assert_eq!(created.lines().filter(|line| !line.contains(" rows ")).count(), 1, "the task's /opt: {created}");

        // As after a crash in the middle of a start.
        machine.engine.run("create --name gossipd-links-left database true");
        machine.install(present_programs());
        wait_for("the task alone", || {
            let names = machine.engine.run("ps --all --format '{{.Names}}'");
            if names.lines().count() == 1 && names.starts_with("db.1.") { Ok(()) } else { Err(names) }
        });
    });
}

#[test]
fn task_that_cannot_replace_a_config_in_its_volume_names_the_label_and_starts_with_it() {
    on_three_machines(present_programs(), |machines| {
        let machine = &machines[0];
        let dir = &machine.host.dir;
        fs::create_dir(dir.join("site")).unwrap();
        fs::write(dir.join("site/app.conf"), "own").unwrap();
        fs::write(dir.join("config"), "name = HOST").unwrap();
        for name in ["first", "second"] {
            machine.swarm.docker(&format!("config create {name} {}", dir.join("config").display()));
        }
        let options = format!(
            "--detach --stop-signal KILL --constraint node.hostname==swarm1 --restart-max-attempts 1 --restart-delay 1s \
            --mount source=data,target=/data --config source=first,target=/data/app.conf \
            --mount type=bind,source={},target=/data/site --config source=second,target=/data/site/app.conf",
            dir.join("site").display()
        );
        let program = "sh -ec '/bin/busybox sed -i s/HOST/app/ /data/app.conf; exec /bin/busybox sleep 1000'";
        machine.swarm.docker(&format!("service create --name app {options} small {program}"));

        let docker = machine.swarm.command();
        let tasks = machine.wait_for_text("gossipctl service ps app", "non-zero exit (1); if it replaces");
        let refusal = machine.sh(&format!("{docker} service update --detach --label-add gossipd.configs=true app"));
        assert!(refusal.contains("gossipd.configs=true: expected copy"), "{refusal}");
        let advice = tasks.split('\'').find_map(|part| part.strip_prefix("docker ")).unwrap();
        machine.swarm.docker(advice);
        wait_for_replicas(&machine.swarm, "app", "1/1");
        let read = format!("exec {} /bin/busybox cat /data/app.conf /data/site/app.conf", machine.containers("app")[0]);
        assert_eq!(machine.engine.run(&read), "name = appname = HOST");
        assert_eq!(fs::read_to_string(dir.join("site/app.conf")).unwrap(), "own");
    });
}
