//! On a machine with many connections, containers or rules, the programs of the agent take long. The rules do not wait for them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cluster::{Cluster, Host, Running, present_programs, wait_for};
use crate::real_hosts::{answer, with_tools};

/// Starts an agent whose programs hang while the folder has the file `hold`. Each leaves a file with its name. `nft` hangs only at its lists.
fn start_with_slow_programs(host: &mut Host, dir: &Path) {
    for program in ["ip", "bridge", "ss", "iptables", "iptables-save", "conntrack", "nft"] {
        let slow = if program == "nft" { "*list*" } else { "*" };
        let script = format!(
            r#"#!/bin/sh
            PATH=${{PATH#*:}}
            case "$*" in {slow}) while [ -e {0}/hold ]; do touch {0}/held-{program}; sleep 0.2; done ;; esac
            exec {program} "$@""#,
            dir.display()
        );
        fs::write(dir.join(program), script).unwrap();
        fs::set_permissions(dir.join(program), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let path = [("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()))];
    let words = [&host.program("gossipctl-service"), "--socket", &host.socket(), "agent"];
    host.agent = Some(Running::start(&host.namespace, &host.log("agent.log"), &words, &path));
}

#[test]
fn rules_follow_tasks_and_machines_while_all_other_programs_hang() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::new(dir, present_programs());
        start_with_slow_programs(&mut cluster.hosts[0], dir);
        cluster.hosts[1..].iter_mut().for_each(Host::start_agent);
        cluster.hosts.iter_mut().for_each(Host::start_task);
        cluster.wait_for_targets(3);
        cluster.wait_for_agents();
        let [busy, second, third] = &cluster.hosts[..] else { unreachable!() };
        let wait_for_targets = |count| {
            wait_for("the rules", || if busy.targets() == count { Ok(()) } else { Err(busy.targets().to_string()) });
        };

        // A further interface, a rule of another program, and the end of a task of this node.
        fs::write(dir.join("hold"), "").unwrap();
        busy.namespace.sh("ip link add other0 type veth; nft add table ip other").unwrap();
        busy.ctl("endpoint disable task1");
        wait_for_targets(2);
        for program in ["bridge", "ss", "iptables-save", "nft"] {
            wait_for(program, || fs::metadata(dir.join(format!("held-{program}"))).map_err(|error| error.to_string()));
        }

        second.ctl("endpoint disable task2");
        wait_for_targets(1);
        second.ctl("endpoint enable task2");
        wait_for_targets(2);
        third.namespace.sh("ip link set eth1 down").unwrap();
        wait_for_targets(1);
        assert!(answer(&cluster, 1).starts_with("task2"));
        third.namespace.sh("ip link set eth1 up").unwrap();
        wait_for_targets(2);

        // The agent confirms changes again.
        fs::remove_file(dir.join("hold")).unwrap();
        busy.ctl("endpoint enable --wait task1");
        assert_eq!(busy.targets(), 3);
    });
}
