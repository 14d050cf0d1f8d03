//! The mesh beside tools that crash, or whose output is invalid or cut off.

use std::fs;
use std::path::Path;

use crate::cluster::{Cluster, Host, present_programs, unmet_requirement, wait_for};
use crate::host::{create, on_machines, replace_file};
use crate::machines::Machine;
use crate::mesh::no_wireguard;
use crate::released_programs::released_programs;
use crate::skip::skip;
use crate::three_hosts::wait_for_replicas;

/// The tools whose output the mesh reads, each with the arguments of its questions. A pass tells only its first error, so they fail in groups.
const QUESTIONS: [&[(&str, &str)]; 3] =
    [&[("ip", "*-j*")], &[("bridge", "*-j*"), ("nft", "*list*")], &[("iptables", "-V"), ("iptables-save", "*")]];

/// Puts a script in the place of a tool. It runs `lines` for the agent only, with the real tool in `$real`.
fn stand_in(host: &Host, tool: &str, lines: &str) {
    let path = host.namespace.sh(&format!("readlink -f $(command -v {tool})")).unwrap();
    let (path, folder) = (path.trim(), host.dir.join("real"));
    fs::create_dir_all(&folder).unwrap();
    let real = folder.join(Path::new(path).file_name().unwrap());
    if !real.exists() {
        fs::copy(path, &real).unwrap();
        // All tools of iptables are one program, which goes by its name.
        let script = format!(
            "#!/bin/bash\nreal={0}/${{0##*/}}\n[ -z \"$GOSSIPD_SERVICES_STATE_DIR\" ] || ! [ -e $real.sh ] || . $real.sh\n\
             exec -a ${{0##*/}} {1} \"$@\"\n",
            folder.display(),
            real.display()
        );
        replace_file(host, path, &script);
    }
    let _ = std::os::unix::fs::symlink(&real, folder.join(tool));
    fs::write(folder.join(format!("{tool}.sh")), lines).unwrap();
}

/// Starts two machines with a web server on the second and a client on the first, in a network with encryption.
fn with_encrypted_network(
    programs: &Path,
    prepare: impl FnOnce(&Cluster),
    test: impl FnOnce(&mut [Machine<'_>], &dyn Fn(&[Machine<'_>])),
) {
    if let Some(reason) = unmet_requirement(&["wg --version", "bash --version"]).or_else(no_wireguard) {
        return skip(&reason);
    }
    on_machines((2, programs), prepare, |machines| {
        let [first, second] = &*machines else { unreachable!() };
        first.swarm.docker("network create --driver overlay --opt encrypted office");
        let web = create(first, second, "web", "--constraint node.hostname==swarm2 --publish 8080:80");
        let client = create(first, first, "client", "--constraint node.hostname==swarm1");
        wait_for_replicas(&first.swarm, "web", "1/1");
        let check = |machines: &[Machine<'_>]| {
            let ask = format!("exec {client} /bin/busybox timeout 2 /bin/busybox nc web 80 -e /bin/busybox true");
            wait_for("an answer in the encrypted network", || machines[0].engine.try_run(&ask));
            machines[0].wait_for_text("curl -sm 2 http://10.130.0.1:8080/", "404 Not Found");
            let containers = [machines[0].containers("client"), machines[1].containers("web")];
            assert_eq!(containers, [[client.clone()], [web.clone()]]);
        };
        check(machines);
        test(machines, &check);
    });
}

/// What a tunnel depends on: the numbers of the devices, the keys, the routes, and the rules among those of Docker.
fn tunnels(machine: &Machine<'_>) -> String {
    machine.sh("ip -o link | grep -o '^[0-9]*: gossipd[a-z]*0'; wg show all public-key; wg show all peers
        ip route show proto 210; ip rule; iptables-save | grep gossipd_services; nft list chain inet gossipd_services names_query")
}

/// Returns when the agent of the first machine has applied a change, or has said that it cannot.
pub(crate) fn wait_for_pass(machine: &Machine<'_>, port: u16) {
    machine.sh(&format!("gossipctl endpoint add probe{port} --publish {port}:80"));
    machine.wait_for_text("nft list map inet gossipd_services published", &format!("tcp . {port}"));
}

#[test]
fn encrypted_network_works_with_an_ip_that_shows_no_details() {
    let prepare = |cluster: &Cluster| {
        for host in &cluster.hosts {
            stand_in(host, "ip", "case \" $* \" in *' -d '* | *' -details '*) exit 139 ;; esac");
        }
    };
    with_encrypted_network(present_programs(), prepare, |machines, _| {
        for machine in &*machines {
            machine.wait_for_no_text("gossipctl status", "not up to date");
        }
    });
}

#[test]
fn tunnels_of_the_released_version_outlast_the_upgrade_and_the_way_back() {
    let Some(released) = released_programs() else { return };
    with_encrypted_network(
        &released,
        |_| (),
        |machines, check| {
            // The released version has no device for the packets of clients.
            let tunnels = |machine: &Machine<'_>| {
                let is_common = |line: &&str| !line.contains("gossipdvx0") && !line.contains("--dport 4788");
                Vec::from_iter(tunnels(machine).lines().filter(is_common).map(str::to_owned))
            };
            let before = tunnels(&machines[0]);
            for (port, programs) in [(9_000, present_programs()), (9_001, &released)] {
                machines[0].install(programs);
                wait_for_pass(&machines[0], port);
                check(machines);
                assert_eq!(tunnels(&machines[0]), before);
            }
        },
    );
}

#[test]
fn agent_that_cannot_read_its_tools_warns_and_keeps_its_tunnels_and_tasks() {
    with_encrypted_network(
        present_programs(),
        |_| (),
        |machines, check| {
            let (host, before) = (machines[0].host, tunnels(&machines[0]));
            let faults =
                ["exit 139", "echo fan-map; exit", "text=$($real \"$@\"); printf %s \"${text:0:${#text}*2/3}\"; exit"];
            let mut ports = 9_000..;
            for (fault, questions) in faults.into_iter().flat_map(|fault| QUESTIONS.map(|questions| (fault, questions)))
            {
                for (tool, question) in questions {
                    stand_in(host, tool, &format!("case \"$*\" in {question}) {fault} ;; esac"));
                }
                let earlier = fs::read_to_string(host.log("agent.log")).unwrap().len();
                machines[0].swarm.restart();
                if questions[0].0 == "ip" {
                    // A new process that cannot check its bridge leaves the tables as they are.
                    machines[0].wait_for_text("gossipctl status", "not up to date: ip -j");
                } else {
                    wait_for_pass(&machines[0], ports.next().unwrap());
                }
                for (tool, _) in questions.iter().filter(|(tool, _)| *tool != "iptables") {
                    wait_for(&format!("a warning of {tool} with '{fault}'"), || {
                        let log = fs::read_to_string(host.log("agent.log")).unwrap().split_off(earlier);
                        let is_told = |line: &str| line.contains("WARN") && line.contains(&format!(" {tool}"));
                        if log.lines().any(is_told) { Ok(()) } else { Err(log) }
                    });
                }
                check(machines);
                assert_eq!(tunnels(&machines[0]), before, "{fault}: {questions:?}");
                questions.iter().for_each(|(tool, _)| stand_in(host, tool, ""));
            }
            machines[0].wait_for_no_text("gossipctl status", "not up to date");
        },
    );
}

#[test]
fn tunnel_that_cannot_be_set_up_does_not_hold_back_the_device_inside() {
    with_encrypted_network(
        present_programs(),
        |_| (),
        |machines, check| {
            stand_in(machines[0].host, "ip", "case \"$*\" in 'link set gossipdtun0 '*) exit 2 ;; esac");
            machines[0].swarm.agent = None;
            machines[0].sh("ip link set gossipdwg0 down");
            machines[0].swarm.restart();
            machines[0].wait_for_text("gossipctl status", "ip link set gossipdtun0");
            check(machines);
        },
    );
}

#[test]
fn queries_keep_the_address_that_a_firewall_names_while_that_firewall_cannot_be_read() {
    if let Some(reason) = unmet_requirement(&["bash --version"]) {
        return skip(&reason);
    }
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            machine.sh(
                "nft 'add table ip own; add chain ip own open; add rule ip own open ip daddr 169.254.210.53 accept'",
            );
            for (port, lines) in [(9_000, ""), (9_001, "case \"$*\" in *list*) exit 139 ;; esac")] {
                stand_in(machine.host, "nft", lines);
                machine.swarm.restart();
                wait_for_pass(machine, port);
                let rules = machine.sh("nft list chain inet gossipd_services names_query");
                assert!(rules.contains("169.254.210.53"), "{lines}: {rules}");
            }
        },
    );
}

/// The script of a [stand-in](stand_in) for `iptables-save` that cannot print one table, and says this about it.
fn without_table(table: &str, error: &str) -> String {
    format!("case \"$*\" in '' | '-t {table}') echo '{error}' >&2; exit 1 ;; esac")
}

#[test]
fn only_a_table_of_iptables_that_needs_rules_is_a_finding_if_it_cannot_be_read() {
    const UNREADABLE: &str = "Parsing nftables rule failed";
    if let Some(reason) = unmet_requirement(&["bash --version"]) {
        return skip(&reason);
    }
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            wait_for_pass(machine, 9_000);
            let count_rules = |machine: &Machine<'_>| machine.sh("iptables -t raw -S | grep -c gossipd_services");
            let before = count_rules(machine);
            for (table, error) in [("mangle", UNREADABLE), ("raw", UNREADABLE), ("raw", "Table does not exist")] {
                stand_in(machine.host, "iptables-save", &without_table("filter", UNREADABLE));
                machine.sh("iptables -F FORWARD");
                machine.wait_for_text("gossipctl status", "not up to date: iptables-save -t filter");

                stand_in(machine.host, "iptables-save", &without_table(table, error));
                machine.wait_for_no_text("gossipctl status", "not up to date");
                machine.wait_for_text("iptables -S FORWARD", "gossipd_services");
                assert_eq!(count_rules(machine), before, "{table}: {error}");
            }

            // Docker's rule would drop the packets of other nodes.
            stand_in(machine.host, "iptables-save", &without_table("raw", UNREADABLE));
            machine.sh("iptables -t raw -I PREROUTING -d 10.210.0.0/16 ! -i gossipd0 -j DROP");
            machine.wait_for_text("gossipctl status", "not up to date: iptables-save -t raw");
        },
    );
}

#[test]
fn address_that_a_readable_table_of_iptables_names_is_found_beside_an_unreadable_table() {
    if let Some(reason) = unmet_requirement(&["bash --version"]) {
        return skip(&reason);
    }
    on_machines(
        (1, present_programs()),
        |_| (),
        |machines| {
            let machine = &mut machines[0];
            // As with iptables-legacy, `nft` does not list the rule.
            let nat = "printf '*nat\\n-A PREROUTING -d 169.254.210.53/32 -j ACCEPT\\nCOMMIT\\n'; exit";
            let lines = format!("{}\n[ \"$*\" != '-t nat' ] || {{ {nat}; }}", without_table("mangle", "cannot print"));
            stand_in(machine.host, "iptables-save", &lines);
            machine.swarm.restart();
            machine.wait_for_text("nft list chain inet gossipd_services names_query", "169.254.210.53");
        },
    );
}
