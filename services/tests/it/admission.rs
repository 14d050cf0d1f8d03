//! Only members enter the tunnel. The lab's client plays a machine of the same private network that is no member.

use std::net::{Ipv4Addr, SocketAddr};

use crate::cluster::{Cluster, Host, present_programs, wait_for};
use crate::hosts::{self, Namespace};
use crate::pairs::{received, send_frame};
use crate::real_hosts::{answer, start_mesh, with_tools};

/// The hardware address of the tunnel device of a host.
pub(crate) fn hardware(host: &Host) -> [u8; 6] {
    let shown = host.namespace.sh("ip -br link show gossipdtun0 | awk '{print $3}'").unwrap();
    let bytes = shown.trim().split(':').map(|byte| u8::from_str_radix(byte, 16).unwrap());
    Vec::from_iter(bytes).try_into().unwrap()
}

/// Whether datagrams that a machine wraps for the tunnel at `entry` reach the task of a host.
fn enters(from: &Namespace, entry: &str, host: &Host) -> bool {
    let task = host.task.as_ref().unwrap().0.pid().to_string();
    let target: SocketAddr = format!("{}.2:80", host.subnet()).parse().unwrap();
    let before = received(&task);
    let source = Ipv4Addr::new(10, 130, 0, 99);
    send_frame(&from.pid().to_string(), entry.parse().unwrap(), hardware(host), source, target);
    // The task counts a datagram when it reads it.
    (0..10).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(100));
        received(&task) > before
    })
}

fn only_members_enter(mut cluster: Cluster, entry: &str) {
    // Encryption would refuse the plain packets of members, too.
    cluster.hosts.iter_mut().for_each(|host| host.agent_flags = &["--plain-tunnels"]);
    start_mesh(&mut cluster);
    assert_eq!(answer(&cluster, 1), "task3 10.130.0.9");
    let [_, second, third] = &mut cluster.hosts[..] else { unreachable!() };
    assert!(enters(&second.namespace, entry, third), "a member");
    assert!(!enters(&cluster.client, entry, third), "a stranger");

    second.agent = None;
    second.daemon = None;
    let [first, second, third] = &cluster.hosts[..] else { unreachable!() };
    wait_for("the failure", || Some(third.ctl("node ls")).filter(|list| list.contains("Down")).ok_or_else(String::new));
    assert!(enters(&second.namespace, entry, third), "a member that is down");
    first.ctl("node rm --force swarm2");
    wait_for("the end of its access", || {
        if enters(&second.namespace, entry, third) { Err(String::new()) } else { Ok(()) }
    });
}

#[test]
fn tunnel_admits_members_until_their_removal_and_no_other_machine() {
    with_tools(&[], |dir| only_members_enter(Cluster::new(dir, present_programs()), "10.130.0.3:4789"));
}

#[test]
fn tunnel_over_ipv6_admits_only_members() {
    with_tools(&[], |dir| {
        let cluster = Cluster::apart(dir, present_programs());
        let machines = cluster.hosts.iter().map(|host| (&host.namespace, host.number));
        for (machine, number) in machines.chain([(&cluster.client, 9)]) {
            machine.sh(&format!("ip addr add fd00:130::{number}/64 dev eth1 nodad")).unwrap();
        }
        cluster.hosts[0].ctl("init --advertise-addr fd00:130::1");
        let token = cluster.hosts[0].ctl("join-token -q worker");
        for host in &cluster.hosts[1..] {
            let own = format!("--advertise-addr fd00:130::{}", host.number);
            host.ctl(&format!("join --token {} {own} [fd00:130::1]:7946", token.trim()));
        }
        only_members_enter(cluster, "[fd00:130::3]:4789");
    });
}

#[test]
fn tunnel_admits_the_source_of_a_members_gossip_and_leaves_other_vxlans_alone() {
    with_tools(&["ping -V"], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        // As behind a router, the datagrams of the first host come from an address that it does not know as its own.
        let translate = "ip route add local 10.130.0.77 dev lo
            nft 'table ip router { chain out { type filter hook postrouting priority 500;
                ip daddr 10.130.0.2 udp dport { 4789, 7946 } ip saddr set 10.130.0.77; }; }'";
        cluster.hosts[0].namespace.sh(translate).unwrap();
        start_mesh(&mut cluster);
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9");
        cluster.hosts[1].namespace.sh("nft list set inet gossipd_services members | grep 10.130.0.77").unwrap();

        for (machine, own, other) in [(&cluster.client, 9, 2), (&cluster.hosts[1].namespace, 2, 9)] {
            let vxlan = format!("type vxlan id 4096 dstport 4789 remote {}", hosts::v4(other));
            machine.sh(&format!("ip link add other up {vxlan}; ip addr add 192.168.9.{own}/24 dev other")).unwrap();
        }
        wait_for("an answer in the other VXLAN", || cluster.client.sh("ping -c 1 -W 1 192.168.9.2"));
    });
}
