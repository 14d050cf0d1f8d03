//! What was confirmed is kept: secrets through a backup and a change of managers, and the registers of users.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::cluster::{Host, Running, wait_for};
use crate::engine::{Engine, REGISTRY, Swarm};
use crate::http::http;
use crate::three_hosts::{exec, on_three_hosts, wait_for_replicas};

const SECRET: &str = "correct-horse-7141";
const OF_USERS: [(&str, &str); 2] = [("vips%2F10.130.0.100", "swarm2"), ("jobs%2Fbackup%2Fdb%2F1", "1766739600 1")];
const IS_LOST: &str = "is lost: no manager has it";

/// Runs a line. Returns whether it has succeeded, and all that it has printed.
fn run(host: &Host, line: &str) -> (bool, String) {
    let printed = host.namespace.sh(&format!("{line} 2>&1 && echo succeeded || true")).unwrap();
    println!("root@swarm{}:~# {line}\n{printed}", host.number);
    (printed.ends_with("succeeded\n"), printed)
}

fn gossipctl(host: &Host, words: &str) -> String {
    format!("{} --socket {} {words}", host.program("gossipctl"), host.socket())
}

#[track_caller]
fn assert_refused(host: &Host, line: &str, reason: &str) {
    let (has_succeeded, printed) = run(host, line);
    assert!(!has_succeeded && printed.contains(reason), "{line}: {printed}");
}

/// Backs a host up. Returns what the backup lacks. Only a worker's backup succeeds in spite of that.
fn back_up(host: &Host, name: &str) -> Option<String> {
    let (has_succeeded, printed) = run(host, &gossipctl(host, &format!("backup {}", host.log(name).display())));
    let words = Vec::from_iter(printed.split_whitespace()).join(" ");
    let lacks = words.split_once("the backup lacks ").map(|(_, lacks)| lacks.to_owned());
    assert_eq!(has_succeeded, lacks.as_ref().is_none_or(|lacks| lacks.contains("is a worker")), "{printed}");
    lacks
}

/// Waits until the findings of a host have all of some texts, and none of others.
#[track_caller]
fn wait_for_findings(host: &Host, present: &[&str], absent: &[&str]) {
    wait_for("the findings", || {
        let status = http(host.socket().as_ref(), "GET", "/v1/status", "").unwrap().body;
        let status: Value = serde_json::from_str(&status).unwrap();
        let found: String =
            status["findings"].as_array().unwrap().iter().map(|finding| finding["what"].to_string()).collect();
        let fits = present.iter().all(|text| found.contains(text)) && !absent.iter().any(|text| found.contains(text));
        if fits { Ok(()) } else { Err(found) }
    });
}

/// Waits until the agent of a host answers the others.
fn wait_for_agent(host: &Host) {
    wait_for("the agent", || {
        let call = json!({ "task": "worker", "request": "{\"kept\":[]}\n" }).to_string();
        let answer = http(host.socket().as_ref(), "POST", "/v1/members/self/call", &call).unwrap();
        if answer.body.contains("[]") && answer.status == 200 { Ok(()) } else { Err(answer.body) }
    });
}

fn signal(process: &Running, name: &str) {
    assert!(Command::new("kill").args(["-s", name, &process.0.id().to_string()]).status().unwrap().success());
}

/// Kills gossipd, and waits until it has ended.
fn kill(daemon: &Running) {
    signal(daemon, "KILL");
    wait_for("the end of gossipd", || {
        let threads = fs::read_dir(format!("/proc/{}/task", daemon.0.id())).map_or(0, Iterator::count);
        let state = fs::read_to_string(format!("/proc/{}/stat", daemon.0.id())).unwrap_or_default();
        if threads <= 1 && state.contains(") Z") { Ok(()) } else { Err(state) }
    });
}

/// The host loses its disk, and is restored from `all.tar`. `options`: those of tar.
fn restore(swarm: &mut Swarm<'_>, daemon: &Running, options: &str) -> Running {
    let (host, dir) = (swarm.host, swarm.host.dir.display());
    swarm.agent = None;
    kill(daemon);
    let wipe = format!("rm -r {dir}/services-state; find {dir}/state -mindepth 1 -delete");
    host.namespace.sh(&format!("{wipe}; tar -xf {dir}/all.tar -C {dir}/state {options}")).unwrap();
    let daemon = host.new_daemon();
    if options.is_empty() {
        wait_for_findings(host, &["still in services.tar"], &[]);
    }
    swarm.restart();
    wait_for_agent(host);
    wait_for_findings(host, &[], &["services.tar"]);
    daemon
}

/// The command of a client that has a login at the registry.
fn with_login(swarm: &Swarm<'_>, line: &str) {
    let dir = swarm.host.log("client");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("config.json"), json!({ "auths": { REGISTRY: { "auth": "YW5uOnNlY3JldA==" } } }).to_string())
        .unwrap();
    let options = "--detach --no-resolve-image --with-registry-auth";
    swarm.docker_of(&format!("docker --config {}", dir.display()), &line.replace("OPTIONS", options));
}

fn create_data(swarm: &Swarm<'_>) {
    let host = swarm.host;
    for (name, value) in OF_USERS {
        let body = json!({ "value": value }).to_string();
        assert_eq!(http(host.socket().as_ref(), "PUT", &format!("/v1/registers/{name}"), &body).unwrap().status, 200);
    }
    for name in ["pw", "spare", "old"] {
        wait_for("the secret", || {
            host.namespace.sh(&format!("printf {SECRET} | {} secret create {name} -", swarm.command()))
        });
    }
    fs::write(host.log("large"), "0123456789".repeat(10_000)).unwrap();
    for name in ["large", "former"] {
        swarm.docker(&format!("config create {name} {}", host.log("large").display()));
        fs::write(host.log("large"), "x".repeat(100_000)).unwrap();
    }
    with_login(swarm, &format!("service create OPTIONS --name private --replicas 0 {REGISTRY}/private:1"));
    let options = "--secret pw --config large --constraint node.hostname==swarm3 --stop-signal KILL";
    swarm.docker(&format!("service create --detach --name db --replicas 0 {options} small sleep 1000"));
}

fn backup_has_all_or_says_what_it_lacks(swarm: &mut [Swarm<'_>]) {
    let (manager, worker) = (swarm[0].host, swarm[1].host);
    let lacks = back_up(worker, "worker.tar").unwrap();
    assert!(lacks.contains("secrets old, pw, ") && lacks.contains("up a manager"), "{lacks}");
    assert!(worker.log("worker.tar").exists());

    assert_eq!(back_up(manager, "all.tar"), None);
    let complete = fs::read(manager.log("all.tar")).unwrap();
    swarm[0].agent = None;
    let lacks = back_up(manager, "all.tar").unwrap();
    assert!(lacks.contains("secrets old, pw, ") && lacks.contains("both, and back up again"), "{lacks}");
    assert!(fs::read(manager.log("all.tar")).unwrap() == complete && manager.log("all.tar.partial").exists());
    swarm[0].restart();
    wait_for_agent(manager);
    assert_eq!(back_up(manager, "all.tar"), None);
}

fn restored_manager_has_the_data(engines: &[Engine<'_>], swarm: &mut [Swarm<'_>], daemon: &Running) -> Running {
    let (host, daemon) = (swarm[0].host, restore(&mut swarm[0], daemon, ""));
    assert_eq!(back_up(host, "again.tar"), None);
    swarm[0].docker("service scale --detach db=1");
    wait_for_replicas(&swarm[0], "db", "1/1");
    assert_eq!(exec(engines, "db", "/bin/busybox cat /run/secrets/pw"), SECRET);
    daemon
}

/// An archive of gossipd 0.3.0 has the same files, but for `services.tar`.
fn lost_data_is_named_until_a_remedy_ends_that(swarm: &mut [Swarm<'_>], daemon: &Running) -> Running {
    let (host, daemon) = (swarm[0].host, restore(&mut swarm[0], daemon, "--exclude services.tar"));
    let all = "config former, config large, secret old, secret pw, secret spare, the login of service private";
    wait_for_findings(host, &[&format!("the data of {all} {IS_LOST}")], &[]);
    assert!(run(host, &format!("{{ {}; echo exit $?; }}", gossipctl(host, "status"))).1.contains("exit 11\n"));
    // The packaged alert for problems has this series.
    let metrics = http(host.socket().as_ref(), "GET", "/metrics", "").unwrap().body;
    assert!(metrics.contains("gossipd_findings{code=\"data-lost\",severity=\"problem\"} 1"), "{metrics}");
    assert!(back_up(host, "lacking.tar").unwrap().contains(all));
    swarm[0].docker("secret rm old");
    swarm[0].docker("config rm former");
    with_login(&swarm[0], "service update OPTIONS private");
    swarm[0].docker("node promote swarm3");
    wait_for_findings(host, &[&format!("the data of secret spare {IS_LOST}")], &["lacks"]);
    // What is lost anyway keeps no node a manager.
    swarm[0].docker("node demote swarm3");
    wait_for_findings(host, &[], &["CA is being changed"]);
    kill(&daemon);
    host.namespace.sh(&format!("tar -xf {0}/all.tar -C {0}/state services.tar", host.dir.display())).unwrap();
    let daemon = host.new_daemon();
    wait_for("the data of the backup", || back_up(host, "again.tar").map_or(Ok(()), Err));
    daemon
}

fn last_manager_with_the_data_stays_until_another_has_it(swarm: &[Swarm<'_>]) {
    let (first, second) = (swarm[0].host, swarm[1].host);
    let disk = second.dir.join("services-state/secrets").display().to_string();
    second.namespace.sh(&format!("mkdir -p {disk}; mount -t tmpfs -o size=4k full {disk}")).unwrap();
    run(second, &format!("cat /dev/zero >{disk}/full"));
    swarm[0].docker("node promote swarm2");
    let reason =
        "no manager other than swarm1 has confirmed that it has the data of secret pw, secret spare, the login";
    let (leave, demote) = (swarm[0].command() + " swarm leave", swarm[1].command() + " node demote swarm1");
    thread::scope(|scope| {
        scope.spawn(|| assert_refused(first, &leave, reason));
        assert_refused(second, &demote, reason);
    });
    wait_for_findings(second, &["this manager lacks the data of secret pw, secret spare"], &[IS_LOST]);
    wait_for_findings(first, &["other managers lack the data of secrets or configs: swarm2"], &[IS_LOST]);
    // A node that leaves and joins again loses its request for the data in the same way.
    second.ctl("endpoint rm needs");
    wait_for("the next request", || second.namespace.sh(&gossipctl(second, "endpoint ls --node self | grep needs")));
    second.namespace.sh(&format!("umount {disk}")).unwrap();
    swarm[0].docker("node demote swarm1");
    assert_eq!(back_up(second, "all.tar"), None);
    [first, second].into_iter().for_each(|host| wait_for_findings(host, &[], &["lack"]));
}

fn demotion_right_after_a_promotion_waits_for_the_data(swarm: &[Swarm<'_>]) {
    let (second, third, agent) = (swarm[1].host, swarm[2].host, swarm[2].agent.as_ref().unwrap());
    signal(agent, "STOP");
    second.ctl("node promote swarm3");
    thread::scope(|scope| {
        let demotion = scope.spawn(|| second.ctl("node demote swarm2"));
        thread::sleep(Duration::from_secs(1));
        let has_waited = !demotion.is_finished();
        signal(agent, "CONT");
        assert!(has_waited);
    });
    assert_eq!(back_up(third, "all.tar"), None);
}

fn without_agents_a_manager_goes_only_by_force(swarm: &mut [Swarm<'_>]) {
    let (second, third) = (swarm[1].host, swarm[2].host);
    swarm.iter_mut().for_each(|machine| machine.agent = None);
    third.ctl("node promote swarm2");
    assert_refused(third, &gossipctl(third, "node demote swarm2"), "no services agent of a manager answers");
    swarm[2].restart();
    wait_for_agent(third);
    third.ctl("node demote swarm2");
    swarm[2].agent = None;
    wait_for_findings(third, &[], &["CA is being changed"]);
    third.ctl("node promote swarm1 swarm2");
    kill(second.daemon.as_ref().unwrap());
    wait_for_findings(third, &["member is down: swarm2"], &[]);
    assert_refused(third, &gossipctl(third, "node demote swarm2"), "'gossipctl node rm NODE'");
    third.ctl("node rm swarm2");
    assert_refused(third, &gossipctl(third, "leave"), "Use --force");
    third.ctl("leave --force");
}

#[test]
fn secrets_and_registers_outlive_a_lost_disk_and_changes_of_managers() {
    on_three_hosts(|cluster, engines, swarm| {
        let first = &cluster.hosts[0];
        cluster.hosts.iter().for_each(wait_for_agent);
        create_data(&swarm[0]);
        backup_has_all_or_says_what_it_lacks(swarm);
        let daemon = restored_manager_has_the_data(engines, swarm, first.daemon.as_ref().unwrap());
        let _daemon = lost_data_is_named_until_a_remedy_ends_that(swarm, &daemon);
        let register = |name: &str| http(first.socket().as_ref(), "GET", &format!("/v1/registers/{name}"), "").unwrap();
        let id = swarm[0].docker("service inspect --format '{{.ID}}' db");
        swarm[0].docker("service rm db");
        last_manager_with_the_data_stays_until_another_has_it(swarm);
        wait_for("the deletion of the service's address", || {
            let specs = http(first.socket().as_ref(), "GET", "/v1/specs", "").unwrap().body;
            if specs.contains(&format!(r#""value":"{}""#, id.trim())) { Err(specs) } else { Ok(()) }
        });
        for (name, value) in OF_USERS {
            assert!(register(name).body.contains(value), "{name}");
        }
        demotion_right_after_a_promotion_waits_for_the_data(swarm);
        without_agents_a_manager_goes_only_by_force(swarm);
    });
}

/// The files of blobs and keys on the disk of a host.
fn stored_data(host: &Host) -> usize {
    let state = host.dir.join("services-state");
    let blobs = ["secrets", "configs"].map(|name| fs::read_dir(state.join(name)).map_or(0, Iterator::count));
    blobs.iter().sum::<usize>() + usize::from(state.join("key").exists())
}

#[test]
fn node_that_leaves_deletes_the_data_that_a_manager_holds_and_names_the_rest() {
    on_three_hosts(|cluster, _, swarm| {
        let [first, second, worker] = [0, 1, 2].map(|number| &cluster.hosts[number]);
        cluster.hosts.iter().for_each(wait_for_agent);
        create_data(&swarm[0]);
        let all = stored_data(first);
        let wait_for_data = |host: &Host, count: usize| {
            wait_for(
                "the data",
                || if stored_data(host) == count { Ok(()) } else { Err(stored_data(host).to_string()) },
            );
        };
        let join = |host: &Host, role: &str, count: usize| {
            host.ctl(&format!("join --token {} 10.130.0.1", first.ctl(&format!("join-token -q {role}")).trim()));
            wait_for_agent(host);
            wait_for_data(host, count);
        };
        let leave = |host: &Host, options: &str| {
            let (has_succeeded, printed) = run(host, &gossipctl(host, &format!("leave {options}")));
            assert!(has_succeeded, "{printed}");
            Vec::from_iter(printed.split_whitespace()).join(" ")
        };
        first.ctl("node promote swarm2");
        wait_for_data(second, all);
        wait_for_data(worker, 2);

        for options in ["--force", "--rejoin"] {
            assert!(leave(second, options).contains("secrets and large configs stay"));
            assert_eq!(stored_data(second), all);
            join(second, "manager", all);
        }
        for host in [worker, second] {
            assert!(!leave(host, "").contains("configs stay"));
            assert_eq!(stored_data(host), 0);
        }
        join(second, "manager", all);
        join(worker, "worker", 2);
        assert_eq!([back_up(first, "first.tar"), back_up(second, "second.tar")], [None, None]);

        swarm[..2].iter_mut().for_each(|manager| manager.agent = None);
        assert!(leave(worker, "").contains("has confirmed that it has config former, config large"));
        assert_eq!(stored_data(worker), 2);
    });
}

#[test]
fn restored_manager_starts_no_task_of_a_service_that_was_removed_after_its_backup() {
    on_three_hosts(|cluster, engines, swarm| {
        let first = &cluster.hosts[0];
        cluster.hosts.iter().for_each(wait_for_agent);
        let create = |swarm: &Swarm<'_>, name: &str, mode: &str| {
            let options = format!("--mode {mode} --constraint node.hostname==swarm1 --stop-signal KILL");
            swarm.docker(&format!("service create --detach --name {name} {options} small sleep 1000"));
            wait_for_replicas(swarm, name, "1/1");
        };
        create(&swarm[0], "removed-one", "replicated");
        create(&swarm[0], "removed-each", "global");
        swarm[0].docker("secret create pw /etc/hostname");
        wait_for("a complete backup", || back_up(first, "all.tar").map_or(Ok(()), Err));
        swarm[0].docker("service rm removed-one removed-each");
        create(&swarm[0], "kept", "replicated");
        for worker in &cluster.hosts[1..] {
            wait_for("the collection of the deletions", || {
                let specs = http(worker.socket().as_ref(), "GET", "/v1/specs", "").unwrap().body;
                let listed: Value = serde_json::from_str(&specs).unwrap();
                // The deletion of a service's address comes last, and the latest entry is never collected.
                let is_of_service = |spec: &Value| spec["key"].as_str().is_some_and(|key| key.starts_with("services/"));
                let is_deletion = |spec: &Value| is_of_service(spec) && spec["value"].is_null();
                if listed["specs"].as_array().unwrap().iter().any(is_deletion) { Err(specs) } else { Ok(()) }
            });
        }

        let now = || humantime::format_rfc3339_nanos(SystemTime::now());
        let since = now();
        let _daemon = restore(&mut swarm[0], first.daemon.as_ref().unwrap(), "");
        create(&swarm[0], "later", "replicated");
        let events = format!(
            "events --since {since} --until {} --filter type=container --filter event=create --filter event=start",
            now()
        );
        let started = engines[0].run(&events);
        assert!(started.contains("later") && !started.contains("removed-"), "{started}");
        assert!(!swarm[0].docker("service ls").contains("removed-"));
    });
}

#[test]
fn agent_that_starts_before_gossipd_waits_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = Command::new(crate::cluster::AGENT);
    agent.arg("--socket").arg(dir.path().join("gossipd")).args(["agent", "--docker"]).arg(dir.path().join("engine"));
    let mut agent = Running(agent.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut first = String::new();
    BufReader::new(agent.0.stderr.as_mut().unwrap()).read_line(&mut first).unwrap();
    thread::sleep(Duration::from_millis(200));
    assert!(first.contains("cannot connect") && agent.0.try_wait().unwrap().is_none(), "{first}");
}
