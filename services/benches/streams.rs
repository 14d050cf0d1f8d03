//! What the way through a manager costs: `docker exec` beside the same command on the node of the task, and the move of a volume beside
//! `tar | ssh tar`. Three hosts in network namespaces, each with a Docker Engine. Prints the figures of `docs/benchmarks.md`:
//!
//! ```console
//! # cargo build --release --bins && cargo bench -p gossipd-services --bench streams
//! ```
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "benchmark")]

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use testkit::services::cluster::{Cluster, Running, unmet_requirement};
use testkit::services::engine::pack;
use testkit::services::machines::Machine;

const EXECS: usize = 31;
const MOVES: usize = 3;

fn time(machine: &Machine<'_>, line: &str) -> Duration {
    let begun = Instant::now();
    let output = machine.sh(&format!("({line}) 2>&1 && echo succeeded"));
    assert!(output.contains("succeeded"), "{line}: {output}");
    begun.elapsed()
}

/// The medians of two measurements that alternate.
fn medians(rounds: usize, mut measure: impl FnMut() -> [Duration; 2]) -> [Duration; 2] {
    let mut times = Vec::from_iter((0..rounds).map(|_| measure()));
    [0, 1].map(|column| {
        times.sort_by_key(|pair| pair[column]);
        times[rounds / 2][column]
    })
}

/// The peak memory of a process, in megabytes.
fn peak(process: &Running) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", process.0.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1_000
}

fn peaks(machines: &[Machine<'_>]) -> Vec<u64> {
    machines
        .iter()
        .flat_map(|machine| [machine.daemon.as_ref(), machine.swarm.agent.as_ref()])
        .flatten()
        .map(peak)
        .collect()
}

/// Starts an SSH server on the third host. Returns it with the command of its client.
fn start_ssh(machine: &Machine<'_>, dir: &Path) -> (Running, String) {
    let key = dir.join("key").display().to_string();
    time(machine, &format!("mkdir -p /run/sshd && ssh-keygen -q -t ed25519 -N '' -f {key}"));
    let (allowed, pid) = (format!("-oAuthorizedKeysFile={key}.pub"), format!("-oPidFile={key}.pid"));
    let words = ["/usr/sbin/sshd", "-De", "-f/dev/null", "-h", &key, &allowed, &pid, "-oStrictModes=no"];
    let server = Running::start(&machine.host.namespace, &dir.join("sshd.log"), &words, &[]);
    (
        server,
        format!("ssh -F none -i {key} -oUserKnownHostsFile={key}.hosts -oStrictHostKeyChecking=accept-new 10.130.0.3"),
    )
}

fn main() {
    let programs = Path::new(env!("CARGO_BIN_EXE_gossipctl-service")).parent().unwrap();
    if let Some(reason) = unmet_requirement(programs, &["dockerd --version", "busybox true", "test -x /usr/sbin/sshd"])
    {
        return println!("skipped: {reason}");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), programs);
    let archive = pack("/bin/busybox".as_ref(), &dir.path().join("image"));
    let (_, machines) = Machine::start_all(&mut cluster);
    machines.iter().for_each(|machine| _ = machine.engine.run(&format!("import {archive} base")));
    let folder = |n: usize| machines[n].host.dir.join("docker/root/volumes/data/_data").display().to_string();
    machines[1].engine.run("volume create data");
    time(&machines[1], &format!("cd {} && head -c 1000000000 /dev/urandom | split -b 1000000 -a 3", folder(1)));
    machines[0]
        .swarm
        .docker("service create --name db --stop-signal KILL --mount src=data,dst=/data base /bin/busybox sleep 9999");

    let container = machines[1].containers("db").remove(0);
    let exec = |n: usize, name: &str| {
        time(&machines[n], &format!("{} exec {name} /bin/busybox true", machines[n].swarm.command()))
    };
    let [own, other] = medians(EXECS, || [exec(1, &container), exec(0, "db.1")]);
    println!("docker exec: {own:.0?} on the node of the task, {other:.0?} on another node");

    // Without a task, both times are those of the data alone. Both copies end on the disk.
    machines[0].swarm.docker("service scale db=0");
    machines[0].host.ctl("node promote swarm2");
    let ((_server, ssh), before) = (start_ssh(&machines[2], dir.path()), peaks(&machines));
    machines[1].wait_for_text(&format!("{ssh} echo ready"), "ready");
    let copy = dir.path().join("copy").display().to_string();
    let by_tar = format!("tar -cS -C {} . | {ssh} 'mkdir {copy} && tar -x -C {copy} && sync -f {copy}'", folder(1));
    for (place, here) in [("the source", 1), ("a third node", 0)] {
        let [peer, moved] = medians(MOVES, || {
            time(&machines[1], "sync");
            let times = [
                time(&machines[1], &by_tar),
                time(&machines[here], "gossipctl service volume move --from swarm2 --to swarm3"),
            ];
            time(&machines[0], &format!("rm -r {copy}; gossipctl service volume use --node swarm2 data"));
            machines[2].swarm.docker("volume rm data");
            times
        });
        println!("1 GB in 1,000 files: {peer:.2?} with tar and ssh, {moved:.2?} with the command on {place}");
    }
    let grown = peaks(&machines).into_iter().zip(before).map(|(after, before)| after - before).max().unwrap();
    println!("the peak memory of a daemon or an agent grows by {grown} MB at most");
}
