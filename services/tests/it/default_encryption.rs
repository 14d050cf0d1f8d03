//! Tunnels are encrypted with default settings, pair by pair, and a pair that cannot be stays plain and works.

use std::fs;
use std::path::Path;

use crate::admission::hardware;
use crate::cluster::{Cluster, Host, Running, present_programs, wait_for};
use crate::host::{create, on_machines, replace_file};
use crate::load::{Load, PORT, assert_connections_last, assert_no_failure, assert_no_outage};
use crate::mesh::no_wireguard;
use crate::pairs::{received, send_frame_as};
use crate::real_hosts::{answer, follow_finding, start_mesh, with_tools};
use crate::released_programs::released_programs;
use crate::skip::skip;

const ANSWER: &str = "task2 10.130.0.9";

/// Runs a test with two hosts, whose agents have not started.
fn with_two_hosts(programs: &Path, test: impl FnOnce(&mut Cluster, &Path)) {
    if let Some(reason) = no_wireguard() {
        return skip(&reason);
    }
    with_tools(&["tcpdump --version"], |dir| test(&mut Cluster::of(dir, programs, 2), dir));
}

/// Waits until `status` has a text, and no finding. Returns the rest of that line.
#[track_caller]
pub(crate) fn wait_for_status(host: &Host, text: &str) -> String {
    wait_for(text, || {
        let status = host.namespace.sh(&format!("{} --socket {} status", host.program("gossipctl"), host.socket()))?;
        status.lines().find_map(|line| Some(line.split_once(text)?.1.to_owned())).ok_or(status)
    })
}

#[track_caller]
fn wait_for_encryption(cluster: &Cluster) {
    for host in &cluster.hosts {
        wait_for_status(host, "1 of 1 encrypted");
        wait_for("the refusal", || host.namespace.sh("nft list set inet gossipd_services sealed | grep /24"));
    }
}

/// Whether the name of the task can be read between the hosts, while the client and the first host ask it.
fn is_readable(cluster: &Cluster) -> bool {
    let [first, second] = &cluster.hosts[..] else { unreachable!() };
    let log = second.log("capture.log");
    let _ = fs::remove_file(&log);
    let words = ["tcpdump", "-lAni", "eth1", "--immediate-mode", "udp port 4789"];
    let _capture = Running::start(&second.namespace, &log, &words, &[]);
    let captured = |text: &str| {
        wait_for(text, || {
            Some(fs::read_to_string(&log).unwrap()).filter(|all| all.contains(text)).ok_or_else(String::new)
        })
    };
    captured("listening on");
    assert_eq!(answer(cluster, 1), ANSWER);
    let own = first.namespace.sh(&format!("timeout 5 bash -c 'cat </dev/tcp/127.0.0.1/{PORT}'")).unwrap();
    assert!(own.starts_with("task2"), "{own}");
    first.namespace.sh("bash -c 'echo ........the-end >/dev/udp/10.130.0.2/4789'").unwrap();
    captured("the-end").contains("task2")
}

/// Whether plain packets in the name of the first host reach the task: one as that of a container, and one as that of a client.
fn takes_plain(cluster: &Cluster) -> [bool; 2] {
    let [first, second] = &cluster.hosts[..] else { unreachable!() };
    let task = second.task.as_ref().unwrap().0.pid().to_string();
    let target = format!("{}.2:80", second.subnet()).parse().unwrap();
    [format!("{}.2", first.subnet()), "10.130.0.99".to_owned()].map(|source| {
        let before = received(&task);
        let (from, entry) = (first.namespace.pid().to_string(), "10.130.0.2:4789".parse().unwrap());
        for sender in [hardware(first), [2, 0, 0, 0, 0, 1]] {
            send_frame_as(&from, entry, [hardware(second), sender], source.parse().unwrap(), target);
        }
        std::thread::sleep(std::time::Duration::from_millis(500));
        received(&task) > before
    })
}

/// The client's first datagram of this size, with its headers, reaches the task. Linux sets don't-fragment if it fits the interface.
#[track_caller]
fn assert_arrives(cluster: &Cluster, bytes: usize) {
    let task = cluster.hosts[1].task.as_ref().unwrap().0.pid().to_string();
    let before = received(&task);
    let send = format!("dd if=/dev/zero bs={} count=1 >/dev/udp/10.130.0.1/{PORT}", bytes - 28);
    cluster.client.sh(&format!("bash -c '{send}'")).unwrap();
    wait_for("the datagram", || if received(&task) > before { Ok(()) } else { Err(bytes.to_string()) });
}

/// Removes a program from a host, as if its package were not installed.
fn hide(host: &Host, program: &str) {
    let dir = host.dir.join(format!("without-{program}")).display().to_string();
    let script = format!(
        "path=$(command -v {program}) || exit 0; folder=$(dirname $(readlink -f $path)); mkdir -p {dir}/upper {dir}/work
        mount -t overlay -o lowerdir=$folder,upperdir={dir}/upper,workdir={dir}/work none $folder
        rm $folder/{program}; hash -r; ! command -v {program}"
    );
    host.namespace.sh(&script).unwrap();
}

fn restart(host: &mut Host, flags: &'static [&'static str]) {
    host.agent = None;
    host.agent_flags = flags;
    host.start_agent();
}

#[test]
fn tunnels_are_encrypted_by_default_and_an_option_switches_that_without_a_failed_request() {
    with_two_hosts(present_programs(), |cluster, dir| {
        cluster.hosts.iter().for_each(|host| hide(host, "wg"));
        start_mesh(cluster);
        wait_for_encryption(cluster);
        assert_eq!((is_readable(cluster), takes_plain(cluster)), (false, [false; 2]));
        assert_arrives(cluster, 1_280);
        assert_arrives(cluster, 9_000);

        for (flags, text) in [(&["--plain-tunnels"][..], "has --plain-tunnels"), (&[], "1 of 1 encrypted")] {
            let Cluster { hosts, client, .. } = &mut *cluster;
            let answers = Load { client, dir, rate: 50, seconds: 0 }.run_during(&[1], &[PORT], || {
                restart(&mut hosts[0], flags);
                for host in &*hosts {
                    wait_for_status(host, text);
                    let link = if flags.is_empty() { "gossipdvx0" } else { "gossipdtun0" };
                    wait_for(link, || host.namespace.sh(&format!("ip route show default table all | grep {link}")));
                }
            });
            assert_no_outage(text, &answers);
            assert_eq!(is_readable(cluster), !flags.is_empty());
            assert!(flags.is_empty() || takes_plain(cluster) == [true; 2]);
        }
    });
}

#[test]
fn rebooted_node_encrypts_from_its_first_packet_without_the_agent_of_its_peer() {
    with_two_hosts(present_programs(), |cluster, _| {
        start_mesh(cluster);
        wait_for_encryption(cluster);
        cluster.hosts[1].agent = None;
        let first = &mut cluster.hosts[0];
        (first.agent, first.daemon) = (None, None);
        first.namespace.sh("nft flush ruleset; for link in wg0 tun0 0; do ip link del gossipd$link; done").unwrap();
        // No probe gets an answer.
        first
            .namespace
            .sh("nft 'table ip own { chain out { type filter hook output priority 0; udp dport 4790 drop; }; }'")
            .unwrap();
        first.start_daemon();
        first.start_agent();
        assert_eq!(answer(cluster, 1), ANSWER);
        assert!(!is_readable(cluster));
    });
}

#[test]
fn pair_is_encrypted_after_an_upgrade_and_plain_after_a_downgrade_with_or_without_wg() {
    let Some(released) = released_programs() else { return };
    with_two_hosts(&released, |cluster, dir| {
        start_mesh(cluster);
        let install = |cluster: &mut Cluster, number: usize, programs: &Path, is_encrypted: bool| {
            let Cluster { hosts, client, .. } = &mut *cluster;
            let answers = Load { client, dir, rate: 50, seconds: 3 }.run(&[1], || {
                hosts[number].install(programs);
                hosts[number].daemon = None;
                hosts[number].start_daemon();
                restart(&mut hosts[number], &[]);
                for host in hosts.iter().filter(|host| fs::read_link(host.dir.join("bin")).unwrap() != released) {
                    wait_for_status(host, if is_encrypted { "1 of 1 encrypted" } else { "older than 0.12.0" });
                }
            });
            println!("{number} {}: {answers:?}", programs.display());
            if programs == released {
                assert_no_failure("a downgrade", &answers)
            } else {
                assert_no_outage("an upgrade", &answers)
            }
            assert_eq!(is_readable(cluster), !is_encrypted);
        };

        install(cluster, 0, present_programs(), false);
        install(cluster, 1, present_programs(), true);
        // The released agent takes the device over with `wg`, and leaves it alone without.
        install(cluster, 0, &released, false);
        assert_eq!(takes_plain(cluster), [true; 2]);
        install(cluster, 0, present_programs(), true);
        hide(&cluster.hosts[1], "wg");
        install(cluster, 1, &released, false);
        assert_eq!(takes_plain(cluster), [true; 2]);
        install(cluster, 0, &released, false);
    });
}

#[test]
fn pair_stays_plain_and_status_says_why_without_wireguard_with_a_small_mtu_or_with_a_taken_port() {
    for why in ["has no WireGuard", "is too small", "has a UDP port"] {
        with_two_hosts(present_programs(), |cluster, _| {
            let host = &cluster.hosts[1];
            if why == "has no WireGuard" {
                let ip =
                    host.namespace.sh(&format!("cp $(command -v ip) {}; command -v ip", host.dir.display())).unwrap();
                let script =
                    format!("#!/bin/sh\ncase $* in *wireguard) exit 2 ;; esac\nexec {}/ip \"$@\"", host.dir.display());
                hide(host, "wireguard-go");
                replace_file(host, ip.trim(), &script);
            } else if why == "is too small" {
                cluster.hosts.iter().for_each(|host| _ = host.namespace.sh("ip link set eth1 mtu 1439").unwrap());
            } else {
                host.namespace.sh("ip link add other up type vxlan id 7 dstport 4791").unwrap();
            }
            start_mesh(cluster);
            cluster.hosts.iter().for_each(|host| _ = wait_for_status(host, why));
            assert!(is_readable(cluster), "{why}");
            assert_arrives(cluster, 1_280);
        });
    }
}

#[test]
fn smallest_interface_that_is_encrypted_carries_a_clients_packet_of_1280_bytes() {
    with_two_hosts(present_programs(), |cluster, _| {
        cluster.hosts.iter().for_each(|host| _ = host.namespace.sh("ip link set eth1 mtu 1440").unwrap());
        start_mesh(cluster);
        wait_for_encryption(cluster);
        assert_arrives(cluster, 1_280);
    });
}

#[test]
fn chain_that_drops_keeps_a_path_plain_without_a_finding_until_the_command_of_status_has_run() {
    // The second rule is the one that version 0.11.0 has advised.
    for rule in ["", "iifname gossipdtun0 udp dport 4791 accept;"] {
        with_two_hosts(present_programs(), |cluster, _| {
            let admitted = format!("iifname {{ lo, eth1 }} accept; ct state established,related accept; {rule}");
            let chain = format!("chain input {{ type filter hook input priority 0; policy drop; {admitted} }}");
            cluster.hosts[1].namespace.sh(&format!("nft 'table inet own {{ {chain}; }}'")).unwrap();
            start_mesh(cluster);
            assert_eq!(answer(cluster, 1), ANSWER);
            let advice = wait_for_status(&cluster.hosts[1], "'inet own input' is 'drop'; run ");
            wait_for_status(&cluster.hosts[0], "'inet own input'");
            assert_eq!(answer(cluster, 1), ANSWER);
            cluster.hosts[1].namespace.sh(advice.split(", and add").next().unwrap()).unwrap();
            wait_for_encryption(cluster);
            assert!(!is_readable(cluster));
        });
    }
}

#[test]
fn forward_rules_that_name_only_the_plain_tunnel_keep_a_pair_plain_until_they_name_all_devices() {
    with_two_hosts(present_programs(), |cluster, _| {
        let admit = |host: &Host, link: &str| {
            let rules = format!("iifname \"{link}\" accept; oifname \"{link}\" accept;");
            let chain = format!("chain out {{ type filter hook forward priority 0; policy drop; {rules} }}");
            host.namespace
                .sh(&format!("nft 'table inet own; delete table inet own; table inet own {{ {chain}; }}'"))
                .unwrap();
        };
        admit(&cluster.hosts[1], "gossipdtun0");
        start_mesh(cluster);
        for host in &cluster.hosts {
            wait_for_status(host, "'inet own' name gossipdtun0");
        }
        assert!(is_readable(cluster));

        admit(&cluster.hosts[1], "gossipd*");
        wait_for_encryption(cluster);
        assert!(!is_readable(cluster));

        // Such rules do not bring plain traffic back.
        admit(&cluster.hosts[1], "gossipdtun0");
        restart(&mut cluster.hosts[1], &[]);
        follow_finding(cluster, "'inet own out'");
    });
}

#[test]
fn upgrade_gives_running_tasks_the_smaller_packets_and_keeps_open_connections() {
    let Some(released) = released_programs() else { return };
    if let Some(reason) = no_wireguard() {
        return skip(&reason);
    }
    on_machines(
        (2, &released),
        |_| (),
        |machines| {
            let [first, second] = &*machines else { unreachable!() };
            first.swarm.docker("network create --driver overlay office");
            let on_second = "--constraint node.hostname==swarm2";
            let web = create(first, second, "web", &format!("{on_second} --publish 8080:80"));
            let client = create(first, first, "client", "--constraint node.hostname==swarm1");
            let echo = "small nc -ll -p 7 -e /bin/busybox cat";
            first.swarm.docker(&format!("service create --detach --name echo {on_second} --publish 8090:7 {echo}"));
            second.engine.run(&format!("exec {web} /bin/busybox dd if=/dev/zero of=/large bs=1000 count=3000 2>&1"));
            first.wait_for_text("echo back | timeout 2 busybox nc -w 1 127.0.0.1 8090 || true", "back");

            let host = first.host;
            let cells = std::cell::RefCell::new(&mut *machines);
            assert_connections_last(&host.namespace, &host.dir, "127.0.0.1:8090", || {
                let mut machines = cells.borrow_mut();
                machines.iter_mut().for_each(|machine| machine.install(present_programs()));
                for machine in &**machines {
                    machine.wait_for_text("nft list set inet gossipd_services sealed || true", "/24");
                }
            });
            for (machine, task) in machines.iter().zip([&client, &web]) {
                let pid = machine.engine.run(&format!("inspect --format {{{{.State.Pid}}}} {task}"));
                machine.wait_for_text(&format!("nsenter --net --target {pid} ip route show default"), "mtu 1340");
            }
            let fetch = format!(
                "exec {client} /bin/busybox sh -c '/bin/busybox wget -qO- http://web/large | /bin/busybox wc -c'"
            );
            assert_eq!(machines[0].engine.run(&fetch), "3000000");
        },
    );
}
