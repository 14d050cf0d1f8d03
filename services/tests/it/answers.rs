//! Answers of the Docker API that need real engines and daemons, and the recipes of the manual that rely on them.

use std::process::Command;

use crate::cluster::{Cluster, present_programs, unmet_requirement, wait_for};
use crate::engine::{REGISTRY, Swarm, pack, start_registry};
use crate::host::on_machines;
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

#[test]
fn filters_logs_and_errors_are_those_of_docker() {
    on_three_hosts(|_, engines, swarm| {
        wait_for("the network, before any task", || engines[0].try_run("network inspect gossipd"));
        let options =
            "--detach --constraint node.hostname==swarm1 --stop-signal KILL --env 'A=b c' --container-label d=e";
        let logged = "--log-driver json-file --log-opt env=A --log-opt labels=d";
        for (name, more) in [("plain", ""), ("rich", logged), ("terminal", &format!("{logged} --tty"))] {
            swarm[0].docker(&format!("service create {options} {more} --name {name} small sh -c 'echo one; echo two; /bin/busybox sleep 1000'"));
        }
        ["plain", "rich", "terminal"].into_iter().for_each(|name| wait_for_replicas(&swarm[0], name, "1/1"));
        check_details(&swarm[0]);
        check_task_filter(&swarm[0]);
        check_second_connect(&swarm[0]);
        check_phrases(&swarm[0], &swarm[2]);
    });
}

#[test]
fn list_of_services_ends_quietly_in_a_closed_pipe() {
    if let Some(reason) = unmet_requirement(&[]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), 1);
    let host = &cluster.hosts[0];
    let (_, closed) = std::io::pipe().unwrap();

    let mut command = Command::new(host.program("gossipctl-service"));
    let output = command.args(["--socket", &host.socket(), "ls"]).stdout(closed).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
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

fn check_second_connect(swarm: &Swarm<'_>) {
    swarm.docker("network create --driver overlay --attachable office");
    swarm.docker("create --name tool --network office --network-alias old small");
    swarm.docker("network create --driver overlay --attachable store");
    swarm.docker("network connect store tool");
    swarm.docker("network connect --alias new office tool");
    assert_eq!(swarm.docker("inspect --format {{.HostConfig.NetworkMode}} tool").trim(), "office");
    let aliases = swarm.docker("inspect --format {{.NetworkSettings.Networks.office.Aliases}} tool");
    assert!(aliases.starts_with("[new ") && !aliases.contains("old"), "{aliases}");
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

#[test]
fn recipe_for_old_images_spares_those_of_specs_and_those_that_no_registry_has() {
    if let Some(reason) = unmet_requirement(&["docker-registry --version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, engines, swarm| {
        let (dir, worker) = (cluster.hosts[0].dir.parent().unwrap(), &engines[1]);
        let _registry = start_registry(&cluster.client, dir, "");
        // The second `web:old` takes the tag from the first.
        let pushed = ["web:old", "web:old", "web:previous", "web:present", "web:used", "web:renamed", "lost:lost"];
        for (number, name) in pushed.into_iter().enumerate() {
            worker.run(&format!("import -c 'ENV N={number}' {}/small.tar {REGISTRY}/{name}", dir.display()));
            wait_for("the registry", || worker.try_run(&format!("push {REGISTRY}/{name}")));
        }
        std::fs::remove_dir_all(dir.join("registry/docker/registry/v2/repositories/lost")).unwrap();
        worker.run(&format!("create {REGISTRY}/web:used true"));
        worker.run(&format!("tag {REGISTRY}/web:renamed own:own"));
        swarm[0].docker(&format!("service create --detach --replicas 0 --name web {REGISTRY}/web:previous"));
        swarm[0].docker(&format!("service update --detach --image {REGISTRY}/web:present web"));

        let client = cluster.client.sh("command -v docker").unwrap();
        std::os::unix::fs::symlink("busybox", dir.join("small/bin/sleep")).unwrap();
        worker.run(&format!("import {} {REGISTRY}/docker:cli", pack(client.trim().as_ref(), &dir.join("small"))));
        let mut blocks = include_str!("../../../docs/services.md").split("```");
        let recipe =
            blocks.find(|block| block.contains("--name prune-images")).unwrap().split_once("# docker ").unwrap().1;
        let path = std::env::var("PATH").unwrap();
        let image = format!("--constraint node.hostname==swarm2 --env 'PATH=/bin:{path}' {REGISTRY}/docker:cli");
        swarm[0].docker(&recipe.trim().replace("docker:cli", &image));
        wait_for("the prune", || {
            let log = swarm[0].docker("service logs prune-images");
            if log.contains("Total reclaimed space") { Ok(()) } else { Err(log) }
        });
        let left = worker.run("images --format {{.Tag}} | sort | xargs");
        assert_eq!(left, "cli latest lost own present previous renamed used");
    });
}

/// The code block of the page about services that contains a text, without its language and its prompt.
fn recipe_with(text: &str) -> &'static str {
    let mut blocks = include_str!("../../../docs/services.md").split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text)).unwrap();
    block.split_once('\n').unwrap().1.trim_start_matches("# ").trim()
}

#[test]
fn recipe_and_client_wait_for_a_task_that_stops_slowly() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &machines[0];
            let dir = machine.host.dir.join("data");
            std::fs::create_dir(&dir).unwrap();
            // The task stops only when the test lets it.
            let close = "until [ -e /data/may-close ]; do /bin/busybox sleep 0.1; done; /bin/busybox sleep 2; echo closed >/data/state";
            let program =
                format!("trap \"{close}; exit\" TERM; echo open >/data/state; /bin/busybox sleep 1000 & wait");
            let mount = format!("--mount type=bind,source={},target=/data", dir.display());
            let options = "--quiet --name db --update-monitor 1s --stop-grace-period 5m";
            machine.swarm.docker(&format!("service create {options} {mount} small sh -c '{program}'"));

            let (scale, wait) = recipe_with("scale db=0").split_once('\n').unwrap();
            let script = format!(
                "export DOCKER_HOST=unix://{}/api; cd {}\n{scale} --detach >/dev/null\ncat state; touch may-close\n{wait}\ncat state",
                machine.host.dir.display(),
                dir.display()
            );
            assert_eq!(machine.sh(&script).trim(), "open\nclosed");

            let state = || std::fs::read_to_string(dir.join("state")).unwrap();
            machine.swarm.docker("service scale db=1");
            assert_eq!(state(), "open\n");
            machine.swarm.docker("service scale db=0");
            assert_eq!(state(), "closed\n");
        },
    );
}

#[test]
fn plain_container_sees_services_only_through_the_socket_for_containers() {
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &machines[0];
            let dir = &machine.host.dir;
            let client = machine.sh("command -v docker");
            machine.engine.run(&format!("import {} docker:cli", pack(client.trim().as_ref(), &dir.join("client"))));
            machine.swarm.docker("service create --detach --replicas 0 --name shop small");

            // The test holds that socket in place of systemd.
            let unit = include_str!("../../deploy/gossipd-services-api.socket");
            let packaged = unit.lines().find_map(|line| line.strip_prefix("ListenStream=")).unwrap();
            let recipe = recipe_with("docker run --rm --mount").strip_prefix("docker ").unwrap();
            let recipe =
                recipe.replace("docker:cli", &format!("--env PATH=\"$(dirname {})\" docker:cli", client.trim()));
            let with_socket = |name: &str| {
                let line = recipe.replace(packaged, &dir.join(name).display().to_string());
                machine.engine.try_run(&line)
            };
            assert!(with_socket("tasks").unwrap().contains("shop"));
            assert!(with_socket("docker/sock").unwrap_err().contains("not a swarm manager"));
        },
    );
}
