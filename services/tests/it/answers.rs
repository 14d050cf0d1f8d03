//! Answers of the Docker API that need real engines and daemons.

use crate::cluster::wait_for;
use crate::engine::Swarm;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

#[test]
fn filters_logs_and_errors_are_those_of_docker() {
    on_three_hosts(|_, _, swarm| {
        let options =
            "--detach --constraint node.hostname==swarm1 --stop-signal KILL --env 'A=b c' --container-label d=e";
        let logged = "--log-driver json-file --log-opt env=A --log-opt labels=d";
        for (name, more) in [("plain", ""), ("rich", logged), ("terminal", &format!("{logged} --tty"))] {
            swarm[0].docker(&format!("service create {options} {more} --name {name} small sh -c 'echo one; echo two; /bin/busybox sleep 1000'"));
        }
        ["plain", "rich", "terminal"].into_iter().for_each(|name| wait_for_replicas(&swarm[0], name, "1/1"));
        check_details(&swarm[0]);
        check_task_filter(&swarm[0]);
        check_phrases(&swarm[0], &swarm[2]);
    });
}

fn check_details(swarm: &Swarm<'_>) {
    for (options, end) in [
        ("plain", "| two"),
        ("rich", "| two"),
        ("--details --timestamps rich", "| A=b c,d=e two"),
        ("--raw rich", "one\ntwo"),
        ("--raw --details terminal", ",A=b+c,d=e two"),
    ] {
        wait_for(options, || {
            let log = swarm.docker(&format!("service logs {options}"));
            if log.trim_end().ends_with(end) { Ok(()) } else { Err(log) }
        });
    }
}

fn check_task_filter(swarm: &Swarm<'_>) {
    swarm.docker("create --name own small");
    let names = |options: &str| swarm.docker(&format!("ps --format {{{{.Names}}}} --filter is-task={options}"));
    assert_eq!([names("false"), names("false --all")], ["", "own\n"]);
    let counts =
        ["true --all", "true --last 2", "true --filter name=rich"].map(|options| names(options).matches(".1.").count());
    assert_eq!(counts, [3, 2, 1]);
}

fn check_phrases(manager: &Swarm<'_>, other: &Swarm<'_>) {
    let join = |token: &str| format!("join --token '{}' 10.130.0.1:7946", token.trim());
    let token = manager.docker("swarm join-token --quiet worker");
    manager.docker("swarm join-token --rotate --quiet worker");
    other.docker("swarm leave");
    for (command, phrase) in [
        (join("").as_str(), "A valid join token is necessary"),
        (&join(&token), "A valid join token is necessary"),
        (&join("word"), "invalid join token"),
        (&join(&format!("GDTKN-1-{}-{}", "1".repeat(50), "1".repeat(25))), "remote CA does not match fingerprint"),
        ("init --advertise-addr 0.0.0.0:7000", "advertise address must be a non-zero IP address"),
        ("init --data-path-addr 0.0.0.0", "data path address must be a non-zero IP address"),
    ] {
        let said = other.host.namespace.sh(&format!("! {} swarm {command} 2>&1", other.command())).unwrap();
        assert!(said.contains(&format!("from daemon: {phrase}")), "{command}: {said}");
    }
}
