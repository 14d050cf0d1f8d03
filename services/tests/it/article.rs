//! The commands of a tutorial on Docker Swarm mode, typed into the stock Docker client, on three hosts with a Docker Engine each.
//! So are the statements of its prose, but for those about UDP (`rolling`) and encryption (`encryption`).

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cluster::{Cluster, Running, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::hosts;
use crate::skip::skip;

/// The images of the tutorial, by name, with the entry point: busybox as `alpine` and `nginx`, and Debian's redis. The `ping` of
/// `alpine` needs no name server.
const IMAGES: [(&str, &str, &str); 4] = [
    ("alpine", "busybox", "ENV PATH=/bin"),
    ("nginx", "busybox", r#"ENTRYPOINT ["/bin/busybox", "httpd", "-f", "-p", "80"]"#),
    ("redis:3.0.6", "redis-server", r#"ENTRYPOINT ["/usr/bin/redis-server", "--save", ""]"#),
    ("redis:3.0.7", "redis-server", r#"ENTRYPOINT ["/usr/bin/redis-server", "--save", "", "--maxclients", "100"]"#),
];

/// Packs the files of the images. Returns the archives by program.
fn archives(dir: &Path) -> [(&'static str, String); 2] {
    let ping = dir.join("busybox/bin/ping");
    fs::create_dir_all(ping.parent().unwrap()).unwrap();
    fs::write(&ping, "#!/bin/busybox sh\nexec /bin/busybox ping 127.0.0.1\n").unwrap();
    fs::set_permissions(ping, fs::Permissions::from_mode(0o755)).unwrap();
    [("busybox", "/bin/busybox"), ("redis-server", "/usr/bin/redis-server")]
        .map(|(name, program)| (name, pack(Path::new(program), &dir.join(name))))
}

/// The Docker clients of this machine: Debian's, and perhaps a newer one.
fn clients() -> Vec<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).filter_map(|dir| fs::canonicalize(dir.join("docker")).ok());
    let found: BTreeSet<_> = found.map(|client| client.display().to_string()).collect();
    found.into_iter().collect()
}

#[track_caller]
fn assert_shows(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is missing in:\n{output}");
    }
}

#[test]
fn tutorial_runs_as_it_is_written() {
    if let Some(reason) =
        unmet_requirement(&["dockerd --version", "busybox true", "redis-server --version", "prometheus --version"])
    {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = Cluster::apart(dir, present_programs());
    let engines: Vec<_> = cluster.hosts.iter().map(Engine::start).collect();
    let archives = archives(dir);
    for engine in &engines {
        for (image, program, change) in IMAGES {
            let (_, archive) = archives.iter().find(|(name, _)| *name == program).unwrap();
            engine.run(&format!("import -c '{change}' {archive} {image}"));
        }
    }
    let swarm: Vec<_> = engines.iter().map(Swarm::start).collect();
    create_swarm(&swarm);
    for client in clients() {
        run_services(&cluster, &swarm, &client);
    }
    update_in_batches(&swarm);
    resume_update(&engines, &swarm);
    publish_ports(&cluster, &engines, &swarm);
    find_targets(&cluster, &swarm);
    follow_logs(&cluster, &swarm);
    deploy_compose_file(&engines, &swarm, dir);
    fail_clearly(&cluster, &swarm);
}

fn create_swarm(swarm: &[Swarm<'_>]) {
    let docker = |line: &str| swarm[0].docker(line);
    let address = |n: usize| format!("--advertise-addr {0} --listen-addr {0}", hosts::v4(n));
    let init = docker(&format!("swarm init {}", address(1)));
    assert_shows(&init, &["Swarm initialized: current node (", ") is now a manager.", "10.130.0.1:7946"]);
    let join = init.lines().find_map(|line| line.trim().strip_prefix("docker swarm join ")).unwrap();
    for n in [1, 2] {
        let joined = swarm[n].docker(&format!("swarm join {} {join}", address(n + 1)));
        assert_eq!(joined, "This node joined a swarm as a worker.\n");
    }
    assert_shows(&docker("info"), &["Swarm: active", "Is Manager: true", "Managers: 1", "Nodes: 3"]);
    docker("node promote swarm2 swarm3");
    let nodes = docker("node ls");
    assert_eq!((nodes.matches("Leader").count(), nodes.matches("Reachable").count()), (1, 2), "{nodes}");
    assert_shows(&docker("info"), &["Managers: 3", "Expiry Duration: 3 months"]);
    let [worker, manager] = ["worker", "manager"].map(|role| swarm[1].docker(&format!("swarm join-token {role}")));
    assert_shows(&worker, &[join.rsplit_once(' ').unwrap().0, "--token GDTKN-1-"]);
    assert_shows(&manager, &["To add a manager", "docker swarm join --token GDTKN-1-"]);
}

fn run_services(cluster: &Cluster, swarm: &[Swarm<'_>], client: &str) {
    let docker = |line: &str| swarm[0].docker_of(client, line);
    // Of the last client.
    if !docker("service ls -q").is_empty() {
        docker("service rm redis my-web");
    }
    docker("service create --replicas 1 --name helloworld alpine ping docker.com");
    assert_shows(&docker("service ls"), &["helloworld", "replicated", "1/1", "alpine:latest"]);
    assert_shows(&docker("service inspect --pretty helloworld"), &["Args:\t\tping docker.com", "Replicas:\t1"]);
    assert_shows(&docker("service scale helloworld=5"), &["helloworld scaled to 5", "5 out of 5 tasks"]);
    assert_eq!(docker("service ps helloworld").matches("Running  ").count(), 5);
    assert_shows(&docker("ps"), &["\"ping docker.com\"", "helloworld."]);
    let own = docker("service ps --quiet --filter node=swarm1 helloworld").lines().count();
    assert_eq!(docker("ps --quiet --filter name=helloworld").lines().count(), own, "only the containers of this node");
    let logs = docker("service logs --tail 2 helloworld");
    assert_shows(&logs, &["@swarm1    | 64 bytes from", "@swarm2    | 64 bytes from", "@swarm3    | 64 bytes from"]);
    assert_shows(&cluster.hosts[2].ctl_service("ls"), &["helloworld", "5/5"]);
    docker("service rm helloworld");
    assert_eq!(docker("service ls --quiet"), "", "the service is gone before its containers");

    docker("service create --replicas 3 --name redis --update-delay 2s redis:3.0.6");
    assert_shows(
        &docker("service inspect --pretty redis"),
        &["Parallelism:\t1", "Delay:\t\t2s", "On failure:\tpause", "redis:3.0.6"],
    );
    docker("service update --image redis:3.0.7 redis");
    let tasks = docker("service ps redis");
    assert_eq!((tasks.matches("redis:3.0.7").count(), tasks.matches("\\_ redis.").count()), (3, 3), "{tasks}");
    assert_shows(&docker("service inspect --pretty redis"), &["State:\t\tcompleted", "redis:3.0.7"]);
    docker("node update --availability drain swarm2");
    assert_shows(&docker("node inspect --pretty swarm2"), &["Availability:         \tDrain"]);
    wait_for("the tasks to move", || {
        let tasks = docker("service ps --filter desired-state=running redis");
        if tasks.contains("swarm2") || tasks.matches("Running  ").count() != 3 { Err(tasks) } else { Ok(()) }
    });
    docker("node update --availability active swarm2");

    docker("service create --name my-web --publish published=8080,target=80 --replicas 2 nginx");
    assert_shows(&docker("service ls"), &["2/2", "*:8080->80/tcp"]);
    for n in 1..=3 {
        let request = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | busybox nc {} 8080", hosts::v4(n));
        assert_shows(&cluster.client.sh(&request).unwrap(), &["HTTP/1.1 404"]);
    }
}

/// Waits until so many tasks of `redis` run an image.
#[track_caller]
fn wait_for_redis(swarm: &Swarm<'_>, image: &str, count: usize) {
    wait_for(&format!("{count} tasks of {image}"), || {
        let tasks =
            swarm.docker("service ps --filter desired-state=running --format '{{.Image}} {{.CurrentState}}' redis");
        let is_right = tasks.lines().count() == 3 && tasks.matches(&format!("{image} Running")).count() == count;
        if is_right { Ok(()) } else { Err(tasks) }
    });
}

/// An update takes one task at a time, or `--update-parallelism` tasks, and waits for `--update-delay` between them.
fn update_in_batches(swarm: &[Swarm<'_>]) {
    let docker = |line: &str| swarm[0].docker(line);
    // Unlike on a Swarm, a task moves back to the node that was drained. It would get the new version out of turn.
    wait_for("the task that moves back", || {
        let nodes = docker("service ps --filter desired-state=running --format {{.Node}} redis");
        if nodes.contains("swarm2") && nodes.lines().count() == 3 { Ok(()) } else { Err(nodes) }
    });
    docker("service update --detach --update-delay 1h --image redis:3.0.6 redis");
    wait_for_redis(&swarm[0], "redis:3.0.6", 1);
    docker("service update --detach --update-parallelism 2 redis");
    wait_for_redis(&swarm[0], "redis:3.0.6", 2);
    assert_shows(&docker("service inspect --pretty redis"), &["State:\t\tupdating"]);
    docker("service update --update-delay 0s --update-parallelism 1 --update-monitor 1s redis");
    wait_for_redis(&swarm[0], "redis:3.0.6", 3);
}

/// An update that fails pauses, and `docker service update redis` resumes it.
fn resume_update(engines: &[Engine<'_>], swarm: &[Swarm<'_>]) {
    let docker = |line: &str| swarm[0].docker(line);
    for engine in engines {
        engine.run("tag redis:3.0.7 redis:late");
        engine.run("rmi --force redis:3.0.7");
    }
    docker("service update --detach --image redis:3.0.7 redis");
    wait_for("the pause", || {
        let shown = docker("service inspect --pretty redis");
        if shown.contains("State:\t\tpaused") { Ok(()) } else { Err(shown) }
    });
    for engine in engines {
        engine.run("tag redis:late redis:3.0.7");
    }
    docker("service update redis");
    wait_for_redis(&swarm[0], "redis:3.0.7", 3);
}

/// Each node leads each published port to all tasks. With `mode=host`, it leads the port to its own task.
fn publish_ports(cluster: &Cluster, engines: &[Engine<'_>], swarm: &[Swarm<'_>]) {
    let server = "--stop-signal KILL --env NODE={{.Node.Hostname}} alpine \
        busybox sh -c 'echo $NODE >/index.html; exec busybox httpd -f -p 80 -h /'";
    let create = |options: &str| swarm[0].docker(&format!("service create --detach {options} {server}"));
    create(
        "--name meshed --replicas 2 --replicas-max-per-node 1 --constraint node.hostname!=swarm1 -p 8081:80 -p 8082:80",
    );
    create("--name direct --mode global --publish published=8083,target=80,mode=host");
    let ask = |n: usize, port: u16| -> Result<String, String> {
        let page = format!("busybox wget -qO - http://{}:{port}/", hosts::v4(n));
        let pages = cluster.client.sh(&format!("for n in 1 2 3 4 5 6 7 8; do {page}; done"))?;
        Ok(Vec::from_iter(BTreeSet::from_iter(pages.lines())).join(" "))
    };
    // `swarm2` was drained, and takes tasks again.
    for n in 1..=3 {
        let own = format!("swarm{n}");
        for (port, expected) in [(8081, "swarm2 swarm3"), (8082, "swarm2 swarm3"), (8083, &*own)] {
            wait_for(&format!("port {port} of {own}"), || {
                ask(n, port).and_then(|nodes| if nodes == expected { Ok(()) } else { Err(nodes) })
            });
        }
    }
    swarm[0].docker("service rm meshed direct");
    wait_for("the end of the containers", || {
        let left: String =
            engines.iter().map(|engine| engine.run("ps -q --filter name=meshed --filter name=direct")).collect();
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}

/// Two services of a Compose file find each other by name.
fn deploy_compose_file(engines: &[Engine<'_>], swarm: &[Swarm<'_>], dir: &Path) {
    let file = dir.join("compose.yaml");
    let text = "
version: '3.8'
services:
  web:
    image: nginx
    deploy: { replicas: 2 }
  app:
    image: alpine
    command: ping web
    configs: [{ source: greeting, target: /etc/greeting }]
configs:
  greeting: { file: ./greeting }
";
    fs::write(&file, text).unwrap();
    fs::write(dir.join("greeting"), "hello").unwrap();
    let deployed = swarm[0].docker(&format!("stack deploy -c {} shop", file.display()));
    assert_shows(
        &deployed,
        &["Creating network shop_default", "Creating service shop_web", "Creating service shop_app"],
    );
    wait_for("the services of the stack", || {
        let listed = swarm[1].docker("stack services shop");
        if listed.contains("2/2") && listed.contains("1/1") { Ok(()) } else { Err(listed) }
    });
    let app = |engine: &&Engine<'_>| !engine.run("ps -q --filter name=shop_app").is_empty();
    let engine = engines.iter().find(app).unwrap();
    let container = engine.run("ps -q --filter name=shop_app");
    for (name, address, count) in [("web", "10.211.", 1), ("tasks.web", "10.210.", 2)] {
        let found = engine.run(&format!("exec {container} busybox nslookup {name}"));
        assert_eq!(found.matches(&format!("Address: {address}")).count(), count, "{found}");
    }
    assert_eq!(engine.run(&format!("exec {container} busybox cat /etc/greeting")), "hello");
    let refused = engine.host.namespace.sh(&format!("{} network rm shop_default", swarm[0].command()));
    assert!(refused.as_ref().is_err_and(|error| error.contains("is in use by service shop_")), "{refused:?}");
    assert_shows(&swarm[0].docker("stack rm shop"), &["Removing service shop_web", "Removing network shop_default"]);
}

/// A client that follows logs also gets those of tasks that start later, on all nodes.
fn follow_logs(cluster: &Cluster, swarm: &[Swarm<'_>]) {
    let command = "alpine busybox sh -c 'busybox echo started; exec busybox sleep 1000'";
    let id = swarm[0].docker(&format!("service create --detach --quiet --name greeter {command}"));
    let host = &cluster.hosts[0];
    let socket = format!("unix://{}/api", host.dir.display());
    let words = [
        "docker",
        "-H",
        &socket,
        "service",
        "logs",
        "--follow",
        "--raw",
        id.lines().last().unwrap().get(..12).unwrap(),
    ];
    let log = host.log("followed.log");
    let _client = Running::start(&host.namespace, &log, &words, &[]);
    let wait_for_lines = |lines: &str| {
        wait_for("the log", || {
            let read = fs::read_to_string(&log).unwrap_or_default();
            if read == lines { Ok(()) } else { Err(read) }
        });
    };
    wait_for_lines("started\n");
    swarm[0].docker("service scale --detach greeter=4");
    wait_for_lines("started\nstarted\nstarted\nstarted\n");
    let logs = swarm[0].docker("service logs --timestamps greeter");
    assert_eq!(logs.matches("    | started").count(), 4, "{logs}");
    swarm[0].docker("service rm greeter");
}

/// Prometheus finds nodes and tasks through the read-only socket.
fn find_targets(cluster: &Cluster, swarm: &[Swarm<'_>]) {
    let host = &cluster.hosts[0];
    let socket = format!("unix://{}/api-readonly", host.dir.display());
    let role = |role: &str| {
        format!("  - job_name: {role}\n    dockerswarm_sd_configs: [{{ host: {socket:?}, role: {role} }}]\n")
    };
    let config = host.dir.join("prometheus.yml");
    fs::write(&config, format!("scrape_configs:\n{}{}", role("nodes"), role("tasks"))).unwrap();
    let [config, data] = [config, host.dir.join("prometheus")].map(|path| path.display().to_string());
    let words =
        ["prometheus", "--config.file", &config, "--storage.tsdb.path", &data, "--web.listen-address=127.0.0.1:9090"];
    let _prometheus = Running::start(&host.namespace, &host.log("prometheus.log"), &words, &[]);
    wait_for("the targets of Prometheus", || {
        // A task may be moving back to the node that was drained.
        let redis = swarm[0].docker("service ps -q --no-trunc --filter desired-state=running redis");
        let tasks = redis.lines().map(|id| format!("\"__meta_dockerswarm_task_id\":\"{id}\""));
        let nodes = (1..=3).map(|n| format!("\"__meta_dockerswarm_node_hostname\":\"swarm{n}\""));
        let expected: Vec<_> = nodes.chain(tasks).collect();
        if expected.len() != 6 {
            return Err(redis);
        }
        let targets = host.namespace.sh("busybox wget -qO - http://127.0.0.1:9090/api/v1/targets")?;
        if expected.iter().all(|label| targets.contains(label)) { Ok(()) } else { Err(targets) }
    });
}

/// What cannot work is named, and harms nothing else.
fn fail_clearly(cluster: &Cluster, swarm: &[Swarm<'_>]) {
    let refused = |host: usize, socket: &str, line: &str| {
        let command = format!("docker -H unix://{}/{socket} {line} 2>&1", swarm[host].host.dir.display());
        let output = cluster.hosts[host].namespace.sh(&format!("{command} || true")).unwrap();
        println!("{command}\n{output}");
        output
    };
    swarm[0].docker("service create --detach --name broken --replicas 2 no-such-image:1");
    wait_for("the reason in 'service ps'", || {
        let tasks = cluster.hosts[1].ctl_service("ps broken");
        if tasks.contains("failed") && tasks.contains("registry") { Ok(()) } else { Err(tasks) }
    });
    assert_shows(&swarm[0].docker("service ls"), &["0/2", "3/3", "2/2"]);
    assert_shows(&refused(0, "api", "service create --name x --secret y alpine"), &["secret not found: y"]);
    assert_shows(&refused(0, "api-readonly", "service rm redis"), &["this socket only lists"]);
    assert_shows(&refused(0, "api-readonly", "service ls"), &["redis"]);
    assert_shows(
        &refused(0, "api", "service create --name x -p 8080:80 nginx"),
        &["'8080' is already in use by service 'my-web'"],
    );

    // This user belongs to the socket's group. gossipd allows it to read only.
    let dir = swarm[0].host.dir.display();
    let as_user = format!(
        "chmod 755 {dir} {dir}/.. && setpriv --reuid 65534 --regid 0 --clear-groups docker -H unix://{dir}/api"
    );
    let user = |line: &str| cluster.hosts[0].namespace.sh(&format!("{as_user} {line} 2>&1 || true")).unwrap();
    assert_shows(&user("service ls"), &["redis"]);
    for line in ["service rm redis", "swarm join-token worker", "node update --availability drain swarm2"] {
        assert_shows(&user(line), &["uid 65534 (gid 0) may read, but not change anything"]);
    }

    swarm[0].docker("service update --detach --update-failure-action rollback --image no-such-image:2 redis");
    wait_for("the earlier spec", || {
        let shown = swarm[0].docker("service inspect --pretty redis");
        if shown.contains("redis:3.0.7") && shown.contains("rollback completed") { Ok(()) } else { Err(shown) }
    });
    assert_shows(&swarm[0].docker("service ls"), &["3/3"]);

    // A node that is away does not hide the logs of the others.
    cluster.hosts[2].namespace.sh("ip link set eth1 down").unwrap();
    assert_shows(&swarm[0].docker("service logs redis"), &["@swarm1 ", "@swarm2 ", "@swarm3    | no log: "]);
    cluster.hosts[2].namespace.sh("ip link set eth1 up").unwrap();

    swarm[0].docker("node demote swarm3");
    wait_for("the worker to be refused", || {
        let output = refused(2, "api", "service scale redis=9");
        if output.contains("This node is not a swarm manager") { Ok(()) } else { Err(output) }
    });
}
