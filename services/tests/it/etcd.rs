//! A real cluster with a quorum as one service: its members know each other by their host names.

use std::path::Path;

use crate::cluster::{unmet_requirement, wait_for};
use crate::engine::{Engine, pack};
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

const MEMBERS: [&str; 3] = ["etcd-1", "etcd-2", "etcd-3"];

/// Runs `etcdctl` in a task on this engine.
fn etcdctl(engine: &Engine<'_>, members: &[&str], words: &str) -> Result<String, String> {
    let endpoints: Vec<_> = members.iter().map(|name| format!("http://{name}:2379")).collect();
    let client = engine.run("ps -q --filter name=client");
    engine.try_run(&format!("exec {client} /usr/bin/etcdctl --endpoints {} {words}", endpoints.join(",")))
}

#[test]
fn etcd_takes_writes_through_an_update_and_a_drain() {
    if let Some(reason) = unmet_requirement(&["/usr/bin/etcd --version", "/usr/bin/etcdctl version"]) {
        return skip(&reason);
    }
    on_three_hosts(|cluster, engines, swarm| {
        let root = cluster.hosts[0].dir.join("etcd");
        let archives = ["/bin/busybox", "/usr/bin/etcd", "/usr/bin/etcdctl"].map(|file| pack(Path::new(file), &root));
        engines.iter().for_each(|engine| drop(engine.run(&format!("import {} etcd", archives[2]))));
        let docker = |line: &str| swarm[0].docker(line);
        docker("network create --driver overlay store");
        let create = "service create --detach --no-resolve-image --network store";
        docker(&format!("{create} --name client --constraint node.hostname==swarm1 etcd /bin/busybox sleep 1000"));
        let settings = [
            "NAME=etcd-{{.Task.Slot}}".to_owned(),
            "DATA_DIR=/data".to_owned(),
            format!("INITIAL_CLUSTER={}", MEMBERS.map(|name| format!("{name}=http://{name}:2380")).join(",")),
            "INITIAL_ADVERTISE_PEER_URLS=http://etcd-{{.Task.Slot}}:2380".to_owned(),
            "ADVERTISE_CLIENT_URLS=http://etcd-{{.Task.Slot}}:2379".to_owned(),
            "LISTEN_PEER_URLS=http://0.0.0.0:2380".to_owned(),
            "LISTEN_CLIENT_URLS=http://0.0.0.0:2379".to_owned(),
        ];
        let settings = settings.map(|setting| format!("--env 'ETCD_{setting}'")).join(" ");
        let own = "--hostname 'etcd-{{.Task.Slot}}' --mount 'source=etcd-{{.Task.Slot}},target=/data'";
        docker(&format!(
            "{create} --name etcd --replicas 3 --replicas-max-per-node 1 {own} {settings} etcd /usr/bin/etcd"
        ));
        wait_for_replicas(&swarm[0], "etcd", "3/3");
        wait_for_replicas(&swarm[0], "client", "1/1");

        let mut written = 0;
        let mut write = || {
            wait_for("a write", || etcdctl(&engines[0], &MEMBERS, &format!("put key{written} value")));
            written += 1;
        };
        write();
        docker("service update --detach --force etcd");
        wait_for("the end of the update", || {
            write();
            let state = docker("service inspect --format '{{.UpdateStatus.State}}' etcd");
            if state.trim() == "completed" { Ok(()) } else { Err(state) }
        });
        docker("node update --availability drain swarm2");
        write();
        // The member stays with its volume. Its machine goes for maintenance.
        cluster.hosts[1].namespace.sh("ip link set eth1 down").unwrap();
        write();
        cluster.hosts[1].namespace.sh("ip link set eth1 up").unwrap();
        for member in MEMBERS {
            let keys = wait_for(member, || etcdctl(&engines[0], &[member], "get --prefix --keys-only key"));
            assert_eq!(keys.split_whitespace().count(), written, "{member}");
        }
    });
}
