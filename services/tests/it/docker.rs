//! Containers behind published ports, on three hosts that each run a Docker Engine of their own. One of them has ufw, too.
//!
//! The image is this test program with its libraries. A registry outside the hosts serves it.

use crate::cluster::{Cluster, Host, present_programs, unmet_requirement, wait_for};
use crate::engine::{Engine, pack, start_registry};
use crate::load::{self, Load};
use crate::skip::skip;

const IMAGE: &str = "10.130.0.9:5000/task:1";
const UFW_SETUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/ufw/setup.sh");

/// The arguments of `docker run` for a server that answers with its name.
fn server(name: &str) -> String {
    let role = load::server(name, "0.0.0.0:80").map(|(name, value)| format!("-e {name}={value}")).join(" ");
    let program = std::env::current_exe().unwrap();
    format!("{role} {IMAGE} {} {}", program.display(), load::ROLE_ARGUMENTS.join(" "))
}

/// Starts a container in the node's overlay subnet, and registers it.
fn start_task(engine: &Engine<'_>) {
    let (subnet, name) = (engine.host.subnet(), engine.host.task_name());
    engine.run(&format!(
        "network create --subnet {subnet}.0/24 --gateway {subnet}.1 -o com.docker.network.bridge.name=gossipd0 gossipd"
    ));
    engine.run(&format!("run -d --name {name} --network gossipd {}", server(&name)));
    let address = "{{.NetworkSettings.Networks.gossipd.IPAddress}}";
    engine.host.register(&engine.run(&format!("inspect -f '{address}' {name}")));
}

/// Denies incoming and forwarded packets with ufw, except those of gossipd. The host's files stay as they are.
pub(crate) fn start_ufw(host: &Host) {
    let dir = host.dir.display();
    let script = format!(
        "mkdir {dir}/etc {dir}/etc-work
         mount -t overlay -o lowerdir=/etc,upperdir={dir}/etc,workdir={dir}/etc-work none /etc
         rm -f /etc/ufw/gossipd.state
         ufw --force reset
         ufw default deny routed
         sh {UFW_SETUP} --interface eth1 --overlay
         ufw --force enable"
    );
    host.namespace.sh(&script).unwrap();
}

#[test]
fn containers_are_reached_through_every_node_beside_docker_and_ufw() {
    let tools = ["dockerd --version", "docker-registry --version", "ufw version", "ldd --version", "bash --version"];
    if let Some(reason) = unmet_requirement(&tools) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut cluster = Cluster::new(dir, present_programs());
    start_ufw(&cluster.hosts[2]);
    cluster.hosts.iter_mut().for_each(Host::start_agent);
    let _registry = start_registry(&cluster.client, dir, "");
    let archive = pack(&std::env::current_exe().unwrap(), &dir.join("image"));
    // Its rules come after those of ufw and of the agent.
    let engines: Vec<_> = cluster.hosts.iter().map(Engine::start).collect();
    engines[0].run(&format!("import {archive} {IMAGE}"));
    engines[0].run(&format!("push {IMAGE}"));
    engines.iter().for_each(start_task);
    cluster.wait_for_targets(3);

    // The rule that Docker has from version 28.2 on, in a network that an earlier version has created.
    let first = engines[0].host;
    let drop = format!("iptables -t raw -A PREROUTING -d {}.0/24 ! -i gossipd0 -j DROP", first.subnet());
    first.namespace.sh(&drop).unwrap();

    let load = Load { client: &cluster.client, dir, rate: 50, seconds: 4 };
    let stop = || {
        let name = engines[1].host.task_name();
        engines[1].host.ctl(&format!("endpoint disable --force --timeout 2m {name}"));
        engines[1].run(&format!("kill {name}"));
    };
    for answers in load.run(&[1, 2, 3], stop) {
        assert!(answers.failed.is_empty() && answers.tasks.len() == 3, "{answers:?}");
    }

    // Docker's own published ports work as before.
    engines[2].run(&format!("run -d -p 9090:80 {}", server("docker")));
    wait_for("the port that Docker publishes", || {
        let answer = cluster.client.sh("bash -c 'exec 3<>/dev/tcp/10.130.0.3/9090 && cat <&3'")?;
        if answer.starts_with("docker ") { Ok(()) } else { Err(answer) }
    });
}
