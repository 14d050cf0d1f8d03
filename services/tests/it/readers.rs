//! Users with read access see no password of a service, and still list services, tasks and volumes.

use std::fs;

use serde_json::Value;

use crate::cluster::{Host, Running, unmet_requirement, wait_for};
use crate::engine::Swarm;
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

/// All passwords begin with it.
const PASSWORD: &str = "horse7141";
/// The base64 of a config that begins with it.
const ENCODED: &str = "aG9yc2U3MTQx";
const READER: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";

/// The output of a command, as root or as [`READER`].
fn run(host: &Host, user: &str, line: &str) -> String {
    let variables = format!("PATH={}/programs:$PATH GOSSIPD_SOCKET={}", host.dir.display(), host.socket());
    host.namespace.sh(&format!("export {variables}; {user} {line} 2>&1 || true")).unwrap()
}

/// Gives the reader the programs, gossipd's socket, and the read-only socket.
fn admit_reader(host: &Host) {
    let [dir, ctl, service] =
        [host.dir.display().to_string(), host.program("gossipctl"), host.program("gossipctl-service")];
    let script = format!(
        "cd {dir}; mkdir programs; cp -L {ctl} {service} programs; chmod 755 . ..; chmod 666 sock api-readonly"
    );
    host.namespace.sh(&script).unwrap();
}

/// Services with a password in each field, each updated twice. The engine cannot mount the volume of `share`, and quotes its options.
/// It cannot find the program of `migrate`, and quotes that.
fn deploy(swarm: &Swarm<'_>) {
    let config = format!("printf {PASSWORD}-config | {} config create settings -", swarm.command());
    swarm.host.namespace.sh(&config).unwrap();
    let options = "--detach --no-resolve-image --stop-signal KILL --update-monitor 1s --label team=visible-label";
    swarm.docker(&format!(
        "service create {options} --name db --constraint node.hostname==swarm2 --config settings --env A={PASSWORD}-first \
         --mount source=data,target=/data --health-cmd 'echo {PASSWORD}-check' --health-interval 1s \
         --log-driver json-file --log-opt tag={PASSWORD}-log --entrypoint '/bin/busybox env B={PASSWORD}-command' \
         small C={PASSWORD}-argument /bin/busybox sleep 1000"
    ));
    swarm.docker(&format!(
        "service create {options} --name share --restart-condition none --mount 'source=share,target=/share,volume-driver=local,\
         volume-opt=type=cifs,volume-opt=device=//127.0.0.1/{PASSWORD}-device,\"volume-opt=o=username=ann,secret={PASSWORD}-mount{{{{.Task.Slot}}}}\"' small sleep 1000"
    ));
    swarm.docker(&format!(
        "service create {options} --name migrate --restart-condition none --entrypoint PGPASSWORD={PASSWORD}-program small psql"
    ));
    wait_for_replicas(swarm, "db", "1/1");
    for release in ["second", "third"] {
        swarm.docker(&format!("service update --quiet --env-add A={PASSWORD}-{release} db"));
    }
}

/// The numbers after `sum` in the heads of services and configs, and after `runs` in the records of tasks.
fn hashes(host: &Host) -> Vec<String> {
    let get = |path: &str| serde_json::from_str::<Value>(&run(host, "", &curl(host, "sock", path))).unwrap();
    let mut hashes = Vec::new();
    for entry in get("v1/specs")["specs"].as_array().unwrap() {
        if ["services/db", "services/share", "configs/settings"].contains(&entry["key"].as_str().unwrap_or_default()) {
            let head: Value = serde_json::from_str(entry["value"].as_str().unwrap()).unwrap();
            hashes.extend([&head["text"]["sum"], &head["previous"]["sum"]].into_iter().filter_map(Value::as_u64));
        }
    }
    for endpoint in get("v1/endpoints")["endpoints"].as_array().unwrap() {
        let record = endpoint["labels"]["gossipd.task"].as_str().unwrap_or("{}");
        hashes.extend(serde_json::from_str::<Value>(record).unwrap()["runs"].as_u64());
    }
    hashes.iter().map(u64::to_string).collect()
}

fn curl(host: &Host, socket: &str, path: &str) -> String {
    format!("curl -sN --noproxy '*' --max-time 2 --unix-socket {}/{socket} 'http://gossipd/{path}'", host.dir.display())
}

/// The commands that fetch each path of the daemon, each register and task, and the lists of the read-only socket.
fn questions(host: &Host) -> Vec<String> {
    let get = |path: &str| serde_json::from_str::<Value>(&run(host, "", &curl(host, "sock", path))).unwrap();
    let api = get("openapi.json");
    let readable = api["paths"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(path, methods)| methods["get"].is_object() && !path.contains('{'));
    let mut paths: Vec<_> = readable.map(|(path, _)| path[1..].to_owned()).collect();
    paths.push("v1/discovery/prometheus?service=db&port=80".to_owned());
    for entry in get("v1/specs")["specs"].as_array().unwrap().iter().filter(|entry| entry["field"] == "register") {
        paths.push(format!("v1/registers/{}", entry["key"].as_str().unwrap().replace('/', "%2F")));
    }
    for endpoint in get("v1/endpoints")["endpoints"].as_array().unwrap() {
        paths.push(format!("v1/endpoints/{}", endpoint["id"].as_str().unwrap()));
    }

    let of_daemon = paths.iter().map(|path| curl(host, "sock", path));
    let docker =
        ["services", "services/db?insertDefaults=true", "v1.41/tasks", "tasks/db.1", "configs", "configs/settings"];
    let commands = ["register ls --all", "service inspect db", "service ps share", "status", "history"];
    let of_agent = docker.iter().map(|path| curl(host, "api-readonly", path));
    of_daemon.chain(of_agent).chain(commands.map(|command| format!("gossipctl {command}"))).collect()
}

#[track_caller]
fn assert_public(what: &str, answer: &str, hashes: &[String]) {
    for secret in hashes.iter().map(String::as_str).chain([PASSWORD, ENCODED]) {
        assert!(!answer.contains(secret), "{what} has {secret}: {answer}");
    }
}

#[test]
fn reader_finds_no_password_and_its_commands_print_what_root_sees() {
    if let Some(reason) = unmet_requirement(&["curl --version", "setpriv --version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, _, swarm| {
        let [manager, worker] = [&cluster.hosts[0], &cluster.hosts[2]];
        let streams = [manager, worker].map(|host| {
            admit_reader(host);
            let line =
                format!("exec {READER} curl -sN --noproxy '*' --unix-socket {} http://gossipd/v1/watch", host.socket());
            Running::start(&host.namespace, &host.log("stream.log"), &["sh", "-c", &line], &[])
        });
        manager.ctl("register set owner visible-register");
        deploy(&swarm[0]);
        wait_for("the failed mount", || {
            let tasks = run(manager, "", "gossipctl service ps share");
            if tasks.contains("failed") && tasks.contains("(hidden)") { Ok(()) } else { Err(tasks) }
        });

        wait_for("the missing program", || {
            let tasks = run(manager, READER, "gossipctl service ps migrate");
            if tasks.contains("PGPASSWORD=(hidden)") && tasks.contains("not found") { Ok(()) } else { Err(tasks) }
        });

        for host in [manager, worker] {
            let hashes = hashes(host);
            assert!(hashes.len() >= 6, "{hashes:?}");
            for question in questions(host) {
                assert_public(&question, &run(host, READER, &question), &hashes);
            }
            let stream = fs::read_to_string(host.log("stream.log")).unwrap();
            assert!(stream.contains("services/db/") && stream.contains("runs"), "{stream}");
            assert_public("the event stream", &stream, &hashes);

            let registers = run(host, READER, "gossipctl register ls --all");
            assert!(registers.contains("visible-register") && registers.contains("visible-label"), "{registers}");
            assert!(run(host, "", "gossipctl register ls --all").contains(PASSWORD));
            for (command, text) in
                [("ls", "share"), ("ps db", "running"), ("ps share", "failed"), ("volume ls", "home")]
            {
                // A task may change between both commands.
                wait_for(command, || {
                    let [of_reader, of_root] =
                        [READER, ""].map(|user| run(host, user, &format!("gossipctl service {command}")));
                    let is_refused = host.number != 1 && of_root.contains("manager");
                    let is_right = of_reader == of_root && (of_root.contains(text) || is_refused);
                    if is_right { Ok(()) } else { Err(of_reader + &of_root) }
                });
            }
        }
        drop(streams);

        let services = run(manager, READER, &curl(manager, "api-readonly", "services"));
        assert!(services.contains("visible-label") && services.contains("A=(hidden)"), "{services}");
        for socket in ["api", "tasks"] {
            assert!(run(manager, "", &curl(manager, socket, "services/db")).contains(&format!("{PASSWORD}-second")));
        }
    });
}
