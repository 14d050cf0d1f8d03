//! `docker exec`, `cp`, `top`, `stats` and `inspect` for a task on another node.

use crate::cluster::{present_programs, wait_for};
use crate::machines::Machine;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

/// Starts the service `web` on the second machine. Returns the name of its task, and the id of its container.
fn start_web(machines: &[Machine<'_>]) -> (String, String) {
    let options = "--detach --name web --constraint node.hostname==swarm2 --stop-signal KILL";
    machines[0].swarm.docker(&format!("service create {options} small sleep 1000"));
    wait_for_replicas(&machines[0].swarm, "web", "1/1");
    let listed = machines[1].engine.run("ps --no-trunc --format '{{.Names}} {{.ID}}'");
    let (name, id) = listed.trim().split_once(' ').unwrap();
    (name.to_owned(), id.to_owned())
}

/// The output and the exit code of a command, in which `docker` is the client on the agent's socket.
fn run(machine: &Machine<'_>, line: &str) -> String {
    machine.sh(&format!("({}; echo exit $?)", line.replace("docker ", &format!("{} ", machine.swarm.command()))))
}

#[test]
fn commands_for_a_task_on_another_node_give_what_they_give_on_its_own_node() {
    on_three_machines(present_programs(), |machines| {
        let (name, id) = start_web(machines);
        let [copied, shown] = ["copied", "shown"].map(|name| machines[0].host.dir.join(name).display().to_string());
        let cases = [
            ("docker exec TASK /bin/sh -c 'echo out; exit 7'", "out\nexit 7"),
            ("docker exec TASK /bin/sh -c 'echo error >&2' 2>&1 >/dev/null", "error\nexit 0"),
            ("docker exec -e A=b -u 5:6 -w /bin TASK /bin/sh -c 'echo $A $PWD; /bin/busybox id -g'", "b /bin\n6\n"),
            ("docker exec TASK /missing", "exit 12"),
            ("head -c 100000000 /dev/zero | docker exec -i TASK /bin/busybox wc -c", "100000000\nexit 0"),
            ("docker exec TASK /bin/busybox head -c 20000000 /dev/zero | (sleep 1; wc -c)", "20000000\nexit 0"),
            (
                r#"script -qec "stty rows 41 cols 97; docker exec -t TASK /bin/sh -c 'until /bin/busybox stty size 2>&1 | /bin/busybox grep 41; do :; done'" /dev/null"#,
                "41 97",
            ),
            (
                // After the first output, the program has its handler, and the client's terminal passes Ctrl-C on.
                &format!(
                    r#": >{shown}; (until grep -q ready {shown}; do sleep 0.1; done; printf '\003') | script -qec "docker exec -it TASK /bin/sh -c 'trap \"exit 9\" INT; echo ready; while :; do /bin/busybox sleep 1; done'" /dev/null >{shown}"#
                ),
                "exit 9",
            ),
            (
                &format!(
                    "docker cp /etc/passwd TASK:/sent && docker cp TASK:/sent {copied} && cmp /etc/passwd {copied}"
                ),
                "exit 0",
            ),
            ("docker cp TASK:/missing - 2>&1 | grep -ci 'no such\\|not find'", "1\nexit 0"),
            ("docker top TASK | grep -c 'sleep 1000'", "1\nexit 0"),
            ("docker stats --no-stream --format '{{.Name}}' TASK", &name),
            ("docker inspect --format '{{.Id}} {{.State.Status}}' TASK", &format!("{id} running")),
        ];
        let references = ["web.1", &name, &id, &id[..12]].into_iter().cycle();
        for ((line, expected), reference) in cases.into_iter().zip(references) {
            let local = run(&machines[1], &line.replace("TASK", &name));
            assert!(local.contains(expected), "{line}: {local}");
            assert_eq!(run(&machines[0], &line.replace("TASK", reference)), local, "{line} with {reference}");
        }
        // As a manager with a later engine would ask.
        assert_eq!(run(&machines[0], "DOCKER_API_VERSION=1.99 docker exec web.1 /bin/busybox true"), "exit 0\n");
        // A program may end while its client still sends input.
        let unread = "for n in $(seq 20); do yes | docker exec -i web.1 /bin/sh -c 'exit 9' 2>&1 || echo $?; done";
        for machine in &machines[..2] {
            assert_eq!(run(machine, unread), format!("{}exit 0\n", "9\n".repeat(20)));
        }
        assert_eq!(run(&machines[1], "docker exec web.1 /bin/busybox true"), "exit 0\n");
        for machine in &machines[..2] {
            let log = std::fs::read_to_string(machine.host.log("agent.log")).unwrap();
            assert!(log.contains(&format!("runs \"/bin/sh\" in task {name}")) && !log.contains("echo out"), "{log}");
        }
        check_other_names(machines, &name);
        follow_advice(machines, &name);
    });
}

/// The name of a service, the id of a task, and the host name for a global service.
fn check_other_names(machines: &[Machine<'_>], name: &str) {
    let (manager, task) = (&machines[0], &name["web.1.".len()..][..12]);
    for reference in ["web", task] {
        assert!(manager.swarm.docker(&format!("top {reference}")).contains("sleep 1000"));
        assert!(manager.swarm.docker(&format!("inspect {reference}")).contains("ContainerSpec"));
        let refusal = run(manager, &format!("docker exec {reference} /bin/busybox true"));
        assert!(refusal.contains("such as web.1") || refusal.starts_with("Error: No such container"), "{refusal}");
    }
    let options = "--detach --mode global --stop-signal KILL --env ON={{.Node.Hostname}}";
    manager.swarm.docker(&format!("service create {options} --name all small sleep 1000"));
    wait_for_replicas(&manager.swarm, "all", "3/3");
    assert_eq!(manager.swarm.docker("exec all.swarm3 /bin/sh -c 'echo $ON'"), "swarm3\n");
    assert!(run(manager, "docker top all").contains("all has several tasks"));
}

/// Commands that reach no other node name those that work.
fn follow_advice(machines: &[Machine<'_>], name: &str) {
    let advice = |verb: &str, after: &str| {
        let refusal = run(&machines[0], &format!("docker {verb} web.1"));
        let (_, rest) = refusal.split_once(&format!("{after}: docker ")).unwrap_or_else(|| panic!("{refusal}"));
        rest.split([';', '\n']).next().unwrap().to_owned()
    };
    machines[0].swarm.docker("exec web.1 /bin/sh -c 'echo logged >/proc/1/fd/1'");
    machines[0].wait_for_text(&format!("{} {}", machines[0].swarm.command(), advice("logs", "output")), "logged");
    let refusal = run(&machines[0], "gossipctl service logs --tail 1 web 2>&1");
    let start = "run 'docker -H unix:///run/gossipd-docker.sock ";
    let (_, logs) = refusal.split_once(start).unwrap_or_else(|| panic!("{refusal}"));
    let (logs, end) = logs.split_once('\'').unwrap();
    assert!(machines[0].swarm.docker(logs).ends_with("| logged\n") && end == "\nexit 1\n", "{refusal}");
    let (kill, replace) = (advice("kill", "on swarm2; there"), advice("restart", "all tasks"));
    assert_eq!(machines[1].swarm.docker(&kill).trim(), name);
    machines[0].swarm.docker(&format!("{replace} --detach"));
    machines[0].wait_for_text(&format!("{} top web.1", machines[0].swarm.command()), "sleep 1000");
}

#[test]
fn local_container_comes_first_and_a_lost_connection_or_a_missing_right_is_no_success() {
    on_three_machines(present_programs(), |machines| {
        let (name, id) = start_web(machines);
        let refused = |machine: &Machine<'_>, line: &str, words: &str| {
            let output = run(machine, line);
            assert!(output.contains(words) && !output.contains("exit 0"), "{line}: {output}");
        };
        refused(&machines[0], &format!("docker exec {} /bin/sh", &id[..11]), "No such container");
        refused(&machines[0], "docker exec --privileged web.1 /bin/sh", "--privileged works only");
        refused(&machines[0], &format!("docker kill {name}"), "No such container");
        let (dir, client) = (machines[0].host.dir.display(), machines[0].swarm.command());
        machines[0].sh(&format!("chmod o+x {dir}/.. {dir} && chmod o+rw {dir}/api"));
        let nobody = format!("setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=/ {client}");
        assert!(machines[0].sh(&format!("{nobody} service ls")).contains("web"));
        for (client, words) in [(format!("{client}-readonly"), "this socket only lists"), (nobody, "65534")] {
            for line in ["exec web.1 /bin/busybox echo admitted", "top web.1"] {
                let output = machines[0].sh(&format!("{client} {line}"));
                assert!(output.contains(words) && !output.contains("admitted"), "{client} {line}: {output}");
            }
        }
        machines[2].engine.run("run --detach --network none --name web.1 --env WHERE=local small sleep 1000");
        assert_eq!(run(&machines[2], "docker exec web.1 /bin/sh -c 'echo $WHERE'"), "local\nexit 0\n");
        machines[2].engine.run("rm --force web.1");

        // Clients that are killed give their slots back, although their programs run on.
        let pids = machines[0].host.dir.join("pids").display().to_string();
        run(
            &machines[0],
            &format!(
                "for n in $(seq 16); do docker exec web.1 /bin/busybox sleep 666 >/dev/null 2>&1 & echo $! >>{pids}; done"
            ),
        );
        let attempt = format!("{} exec web.1 /bin/busybox echo admitted", machines[0].swarm.command());
        wait_for("16 programs", || {
            let count = machines[1].sh(&format!("{} top {name} | grep -c 'sleep 666'", machines[1].swarm.command()));
            if count.trim() == "16" { Ok(()) } else { Err(count) }
        });
        assert!(machines[0].sh(&attempt).contains("16 terminals and transfers"));
        machines[0].sh(&format!("kill -s KILL $(cat {pids})"));
        machines[0].wait_for_text(&attempt, "admitted");

        // The daemon is back when the client asks for the exit code, and the program still runs.
        let result = machines[0].host.dir.join("result").display().to_string();
        run(&machines[0], &format!("(docker exec web.1 /bin/busybox sleep 77 || echo exit $?) >{result} 2>&1 & true"));
        machines[0].wait_for_text(&format!("{} top web.1", machines[0].swarm.command()), "sleep 77");
        machines[1].restart_daemon();
        machines[0].wait_for_text(&format!("cat {result}"), "exit 255");

        machines[1].engine.run("volume create data");
        machines[0].host.ctl("node demote swarm3");
        wait_for("a worker's refusal", || {
            let output = run(&machines[2], &format!("docker exec {name} /bin/busybox true"));
            if output.contains("No such container") { Ok(()) } else { Err(output) }
        });
        machines[2]
            .wait_for_text("gossipctl service volume move --from swarm2 --to swarm3 data", "not a swarm manager");

        machines[0].wait_for_text(&format!("{} top web.1", machines[0].swarm.command()), "sleep 77");
        cut_off_during_exec(machines, &result);
        refused(&machines[0], "docker exec web.1 /bin/sh", "on swarm2, which is down");
    });
}

/// The task's node is silent until it counts as down, and later for good.
fn cut_off_during_exec(machines: &[Machine<'_>], result: &str) {
    let client = machines[0].swarm.command();
    let start_and_cut = |file: &str| {
        let program = format!("echo {file}; until [ -e /{file} ]; do /bin/busybox sleep 0.1; done; echo end");
        run(
            &machines[0],
            &format!(
                "(docker exec web.1 /bin/sh -c '{program}' && echo exit 0 || echo exit $?) >{result} 2>{result}.err & true"
            ),
        );
        machines[0].wait_for_text(&format!("cat {result}"), file);
        machines[1]
            .sh("nft 'add table ip gone; add chain ip gone out { type filter hook output priority 0; policy drop; }'");
    };
    let outputs = || {
        machines[0].wait_for_text(&format!("cat {result}"), "exit");
        ["", ".err"].map(|end| std::fs::read_to_string(format!("{result}{end}")).unwrap())
    };
    start_and_cut("first");
    // A loaded machine may notice it late.
    machines[0].sh(&format!("timeout 4 sh -c 'until {client} node ls | grep Down; do sleep 0.2; done'"));
    machines[1].sh("nft delete table ip gone");
    machines[1].engine.run(&format!("exec {} /bin/busybox touch /first", machines[1].engine.run("ps --quiet")));
    assert_eq!(outputs(), ["first\nend\nexit 0\n", ""]);

    start_and_cut("second");
    let [output, error] = outputs();
    assert_eq!(output, "second\nexit 255\n");
    assert!(error.contains("the connection to swarm2 is lost after 15 s of silence"), "{error}");
}
