//! A slot has one writer. Its tasks log into a folder that all hosts share, and go on for some seconds after their stop signal.

use std::fs;
use std::path::PathBuf;

use crate::cluster::{present_programs, wait_for};
use crate::http::http;
use crate::machines::Machine;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

/// Each line has the node and the task. The last one of a task that got its signal has `flushed`, too.
const PROGRAM: &str = "n=-1; trap n=8 TERM; while [ $n != 0 ]; do echo $WHO >>/data/log; /bin/busybox sleep 0.5; n=$((n - 1)); done; \
    echo $WHO flushed >>/data/log";
const TASKS: &str = "gossipctl service ps db";

/// The folder of the service `db`.
struct Folder {
    path: PathBuf,
    /// The tasks that have written so far.
    count: usize,
}

impl Folder {
    fn new(machines: &[Machine<'_>]) -> Self {
        let path = machines[0].host.dir.join("shared");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("log"), "").unwrap();
        fs::write(path.join("writer"), PROGRAM).unwrap();
        Self { path, count: 0 }
    }

    fn create_service(&self, machine: &Machine<'_>, options: &str) {
        // The hosts of the lab share a folder of a local disk.
        let mount =
            format!("--mount type=bind,source={},target=/data --label gossipd.volumes=shared", self.path.display());
        let who = "--env 'WHO={{.Node.Hostname}}.{{.Task.ID}}' --restart-delay 100ms";
        machine
            .swarm
            .docker(&format!("service create --detach --name db {who} {mount} {options} small sh /data/writer"));
    }

    /// The tasks in the order of their lines, and whether each one has ended cleanly.
    fn writers(&self) -> Vec<(String, bool)> {
        let mut writers: Vec<(String, bool)> = Vec::new();
        let log = fs::read_to_string(self.path.join("log")).unwrap();
        for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let who = line.strip_suffix(" flushed").unwrap_or(line);
            writers.pop_if(|(last, _)| last == who);
            writers.push((who.to_owned(), who != line));
        }
        writers
    }

    /// Waits until the next task writes. All earlier ones have to have ended cleanly before. Returns the number of its machine.
    #[track_caller]
    fn wait_for_next_writer(&mut self, event: &str) -> usize {
        self.count += 1;
        let writers = wait_for(event, || {
            Some(self.writers()).filter(|all| all.len() >= self.count).ok_or(format!("{:?}", self.writers()))
        });
        let ((last, _), earlier) = writers.split_last().unwrap();
        assert!(writers.len() == self.count && earlier.iter().all(|(_, has_ended)| *has_ended), "{event}: {writers:?}");
        last[5..6].parse::<usize>().unwrap() - 1
    }
}

#[test]
fn next_task_writes_when_the_last_one_has_ended_although_its_engine_or_agent_fails() {
    on_three_machines(present_programs(), |machines| {
        let mut folder = Folder::new(machines);
        let check = "--health-cmd '/bin/busybox test -e /data/recovered -a ! -e /sick' --health-interval 500ms --health-start-period 10m --stop-grace-period 1m";
        folder.create_service(&machines[0], check);
        let first = folder.wait_for_next_writer("the start");
        machines[first].swarm.restart();
        fs::write(folder.path.join("recovered"), "").unwrap();
        wait_for_replicas(&machines[0].swarm, "db", "1/1");
        assert_eq!(folder.writers().len(), 1, "a task that is not healthy yet outlives its agent");

        machines[first].engine.run(&format!("exec {} /bin/busybox touch /sick", machines[first].containers("db")[0]));
        let mut last = folder.wait_for_next_writer("a failed health check");

        for (signal, cure) in [("STOP", "CONT"), ("KILL", "")] {
            wait_for_replicas(&machines[0].swarm, "db", "1/1");
            let (name, other) = (machines[last].name(), (last + 1) % 3);
            machines[last].engine.signal(signal);
            machines[other].wait_for_text(TASKS, "state unknown: the Docker Engine does not answer");
            machines[other].host.ctl(&format!("node drain --detach {name}"));
            let next = folder.wait_for_next_writer(signal);
            if cure.is_empty() {
                machines[last].engine.restart()
            } else {
                machines[last].engine.signal(cure)
            }
            machines[other].host.ctl(&format!("node activate {name}"));
            last = next;
        }
    });
}

#[test]
fn next_task_writes_when_the_last_one_has_ended_although_its_service_or_node_is_removed() {
    on_three_machines(present_programs(), |machines| {
        let mut folder = Folder::new(machines);
        machines[0].swarm.docker("network create --driver overlay back");
        folder.create_service(&machines[0], "--network back --stop-grace-period 1m");
        let first = folder.wait_for_next_writer("the start");
        wait_for_replicas(&machines[0].swarm, "db", "1/1");
        // It cannot end while its agent is away.
        let manager = (first + 1) % 3;
        machines[first].swarm.agent = None;
        machines[manager].swarm.docker("service rm db");
        let tasks = http(&machines[manager].host.dir.join("api"), "GET", "/tasks", "").unwrap().body;
        assert_eq!(tasks.matches(r#""State":"running""#).count(), 1, "it is listed until it has ended: {tasks}");
        folder.create_service(&machines[manager], "");
        machines[manager].wait_for_text(TASKS, &format!("waits for an earlier task on {}", machines[first].name()));
        machines[first].swarm.restart();
        machines[manager].swarm.docker("network rm back");
        assert!(folder.writers()[0].1, "the network stays until its task has ended");
        let second = folder.wait_for_next_writer("a new service");

        machines[second].host.ctl("leave");
        assert!(folder.writers()[1].1, "the task ends before its node leaves");
        let third = folder.wait_for_next_writer("leave");

        wait_for_replicas(&machines[third].swarm, "db", "1/1");
        let rest = &machines[3 - second - third];
        rest.host.ctl(&format!("node demote --wait {}", machines[third].name()));
        rest.host.ctl(&format!("node rm --force {}", machines[third].name()));
        rest.wait_for_text(TASKS, "waits for an earlier task on ");
        folder.wait_for_next_writer("node rm --force");

        rest.swarm.docker("service scale --detach db=2");
        wait_for_replicas(&rest.swarm, "db", "2/2");
    });
}

#[test]
fn single_replica_waits_for_the_disk_of_its_local_folder_and_follows_a_copy() {
    on_three_machines(present_programs(), |machines| {
        let folder = Folder::new(machines);
        let path = folder.path.display().to_string();
        // Each host gets a folder of its own at that path.
        let mount = |machine: &Machine<'_>| {
            let own = format!("{path}.{}", machine.name());
            machine.host.namespace.sh(&format!("mkdir -p {own}; mount --bind {own} {path}")).unwrap();
        };
        machines.iter().for_each(mount);
        let program = "sh -c 'echo row >>/data/rows; exec /bin/busybox sleep 1000'";
        let options =
            format!("--stop-grace-period 1s --restart-delay 100ms --mount type=bind,source={path},target=/data");
        machines[0].swarm.docker(&format!("service create --detach --name db {options} small {program}"));
        wait_for_replicas(&machines[0].swarm, "db", "1/1");
        let number = machines.iter().position(|machine| !machine.containers("db").is_empty()).unwrap();
        let (home, other) = (&machines[number], &machines[(number + 1) % 3]);
        let rows =
            |machine: &Machine<'_>| fs::read_to_string(format!("{path}.{}/rows", machine.name())).unwrap_or_default();
        other.wait_for_text("gossipctl service volume ls", &path);

        home.host.namespace.sh(&format!("umount --lazy {path}")).unwrap();
        home.engine.run(&format!("kill {}", home.containers("db")[0]));
        other.wait_for_text(TASKS, &format!("the disk of its folder {path} is not mounted"));
        assert!(!folder.path.join("rows").exists());
        mount(home);
        wait_for("the restart", || (rows(home) == "row\nrow\n").then_some(()).ok_or(rows(home)));

        other.swarm.docker(&format!("service update --detach --constraint-add node.hostname=={} db", other.name()));
        other.wait_for_text(TASKS, "it moves when a node that meets them has files");
        fs::write(format!("{path}.{}/rows", other.name()), rows(home)).unwrap();
        wait_for("the move", || (rows(other) == "row\nrow\nrow\n").then_some(()).ok_or(rows(other)));
    });
}
