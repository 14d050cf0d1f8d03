//! The DNS server: names of nodes and services, asked with `dig`, by systemd-resolved and by other name servers.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use crate::harness::{
    GOSSIPCTL, GOSSIPD, Node, Output, Running, command, disable, form_cluster, free_port, in_parallel, wait_for,
};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces, has_programs};

/// A daemon with a DNS server, and its address.
pub(crate) fn with_dns(name: &str) -> (Node, SocketAddr) {
    let node = Node::new(name);
    let addr = SocketAddr::from((node.ip, free_port(node.ip)));
    let mut node = node.with_flags(&["--dns-listen", &addr.to_string()]);
    node.start();
    (node, addr)
}

/// The output of `dig`, without comments.
pub(crate) fn dig(server: SocketAddr, arguments: &[&str]) -> Output {
    let mut dig = command("dig");
    dig.args([&format!("@{}", server.ip()), "-p", &server.port().to_string(), "+tries=1", "+time=5"]);
    Output::of(dig.args(arguments))
}

/// Waits until `dig +short` prints these lines, in any order.
#[track_caller]
fn expect(server: SocketAddr, arguments: &[&str], expected: &[&str]) {
    wait_for(&format!("{arguments:?} to be {expected:?}"), || {
        let output = dig(server, &[&["+short"], arguments].concat()).ok();
        let mut lines: Vec<_> = output.lines().collect();
        lines.sort_unstable();
        if lines == expected { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "needs dig"]
fn names_of_nodes_and_usable_endpoints_resolve() {
    if !has_programs(&["dig"]) {
        return;
    }
    let (mut nodes, servers): (Vec<_>, Vec<_>) = in_parallel(["one", "two", "three"], with_dns).into_iter().unzip();
    let server = servers[0];
    let refused = dig(server, &["one.node.gossip.internal"]).ok();
    assert!(refused.contains("SERVFAIL"), "a node without cluster knows no names: {refused}");
    form_cluster(&nodes);
    let ips: Vec<_> = nodes.iter().map(|node| node.ip.to_string()).collect();
    expect(server, &["two.node.gossip.internal"], &[&ips[1]]);
    for node in &nodes {
        node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    }
    let mut sorted: Vec<_> = ips.iter().map(String::as_str).collect();
    sorted.sort_unstable();
    expect(server, &["web.service.gossip.internal"], &sorted);
    expect(server, &["+tcp", "WEB.service.gossip.internal"], &sorted);
    let srv = |ip: &str| {
        let digits: String = ip.split('.').map(|part| format!("{:02x}", part.parse::<u8>().unwrap())).collect();
        format!("1 256 80 {digits}.addr.gossip.internal.")
    };
    let mut records: Vec<_> = ips.iter().map(|ip| srv(ip)).collect();
    records.sort();
    let records: Vec<_> = records.iter().map(String::as_str).collect();
    expect(server, &["SRV", "_web._tcp.service.gossip.internal"], &records);
    let unknown = dig(server, &["db.service.gossip.internal"]).ok();
    assert!(unknown.contains("NXDOMAIN") && unknown.contains("SOA"), "{unknown}");
    assert!(dig(server, &["example.org"]).ok().contains("REFUSED"));
    // A drained node, a disabled endpoint and a killed node take no traffic.
    nodes[0].ctl(&["node", "drain", "two"]).ok();
    nodes[2].kill();
    expect(server, &["web.service.gossip.internal"], &[&ips[0]]);
    disable(&nodes[0], &["web"]);
    expect(server, &["web.service.gossip.internal"], &[]);
}

#[test]
#[ignore = "needs dig"]
fn further_domains_give_the_same_answers() {
    if !has_programs(&["dig"]) {
        return;
    }
    let node = Node::new("one");
    let server = SocketAddr::from((node.ip, free_port(node.ip)));
    let mut node = node.with_config(&format!("[dns]\nlisten = '{server}'\nalt_domains = ['Consul.', 'dc1.consul']\n"));
    node.start();
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--tag", "a"]).ok();
    let ip = node.ip.to_string();
    for domain in ["gossip.internal", "consul", "dc1.consul"] {
        let target = format!("{:08x}.addr.{domain}.", node.ip.to_bits());
        expect(server, &["SRV", &format!("web.service.{domain}")], &[&format!("1 256 80 {target}")]);
        for name in [format!("a.web.service.{domain}"), format!("one.node.{domain}"), target] {
            expect(server, &[&name], &[&ip]);
        }
        let unknown = dig(server, &[&format!("db.service.{domain}")]).ok();
        assert!(unknown.contains("NXDOMAIN") && unknown.contains(&format!("\n{domain}.\t")), "{unknown}");
    }
    assert!(dig(server, &["web.service.noconsul"]).ok().contains("REFUSED"));
}

/// A droplet with its provider's DNS servers for systemd-resolved, DNS over TLS, and the package's configuration. The system bus does not run yet.
fn droplet_with_dns_servers() -> Sandbox {
    let root = env!("CARGO_MANIFEST_DIR");
    let sandbox = Sandbox::new(&["/etc"], DROPLET);
    // A pair of links stands in for the dummy link, which not every kernel has.
    sandbox
        .sh(&format!(
            "mkdir -p /run/systemd/resolved.conf.d /run/gossipd /run/dbus /etc/gossipd
             cp {root}/deploy/gossipd.toml /etc/gossipd/
             printf '[Resolve]\\nDNS=203.0.113.1 203.0.113.2\\nDNSOverTLS=yes\\n' >/run/systemd/resolved.conf.d/provider.conf
             rm -f /etc/resolv.conf; echo nameserver 127.0.0.53 >/etc/resolv.conf
             echo 'hosts: files dns' >/etc/nsswitch.conf
             grep -q systemd-resolve: /etc/passwd || echo systemd-resolve:x:995:65534::/:/bin/false >>/etc/passwd
             ip link add gossip0 type veth peer name other0
             ip link set other0 up"
        ))
        .ok();
    let bus = "<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen><auth>EXTERNAL</auth>\
         <policy context=\"default\"><allow send_destination=\"*\"/><allow own=\"*\"/><allow user=\"*\"/><allow receive_sender=\"*\"/></policy></busconfig>";
    std::fs::write(sandbox.path("/run/bus.conf"), bus).unwrap();
    sandbox
}

/// A second node on the same machine, `swarm2`.
const SECOND: [&str; 11] = [
    "run",
    "--state-dir",
    "/run/gossipd/second",
    "--socket",
    "/run/second.sock",
    "--hostname",
    "swarm2",
    "--config",
    "/dev/null",
    "--listen-addr",
    "127.0.0.2",
];

fn join_second(sandbox: &Sandbox) {
    sandbox
        .sh(&format!(
            "token=$({GOSSIPCTL} join-token -q worker)
             {GOSSIPCTL} --socket /run/second.sock version --wait 30s
             {GOSSIPCTL} --socket /run/second.sock join --token $token 10.130.27.207"
        ))
        .ok();
}

/// With the packaged files, every program of the machine resolves the names, also beside the servers of a hosting provider.
#[test]
#[ignore = "needs root and tools"]
fn programs_resolve_names_through_systemd_resolved() {
    // `.ci/run` unpacks the programs into PATH. To install their package would replace the machine's `/etc/resolv.conf`.
    const INSTALLED: &str = "/lib/systemd/systemd-resolved";
    let resolved = if std::fs::exists(INSTALLED).unwrap() { INSTALLED } else { "systemd-resolved" };
    if !can_use_namespaces(&["ip", "ping", "dbus-daemon", "resolvectl", resolved]) {
        return;
    }
    let path_of = |program: &str| Output::of(command("sh").args(["-c", "command -v \"$0\"", program])).ok();
    let (resolved, resolvectl) = (path_of(resolved), path_of("resolvectl"));
    let tools = Path::new(&resolvectl).parent().unwrap().display().to_string();
    let root = env!("CARGO_MANIFEST_DIR");
    let sandbox = droplet_with_dns_servers();
    let spawn = |program: &str, arguments: &[&str]| {
        let mut command = sandbox.command(program);
        Running(command.args(arguments).stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let _bus = spawn("dbus-daemon", &["--config-file=/run/bus.conf", "--nofork"]);
    wait_for("the bus", || match sandbox.path("/run/dbus/system_bus_socket").exists() {
        true => Ok(()),
        false => Err(String::new()),
    });
    let arguments = ["run", "--state-dir", "/run/gossipd/state", "--hostname", "swarm1"];
    let (_daemon, _resolved) = (spawn(GOSSIPD, &arguments), spawn(resolved.trim_end(), &[]));
    wait_for("the node to be in a cluster", || {
        let output = Output::of(sandbox.command(GOSSIPCTL).args(["init", "--advertise-addr", "eth1"]));
        if output.code == 0 || output.stderr.contains("already") { Ok(()) } else { Err(output.stderr) }
    });
    let _second = spawn(GOSSIPD, &SECOND);
    join_second(&sandbox);
    let servers = || sandbox.sh(&format!("PATH={tools}:$PATH resolvectl dns"));
    wait_for("systemd-resolved", || match servers() {
        found if found.stdout.contains("203.0.113.1") => Ok(()),
        found => Err(format!("{found:?}")),
    });
    // As `gossipd.service` runs it.
    let resolve_names = format!("PATH={tools}:$PATH {root}/deploy/systemd/resolve-names");
    let expect_name = |place: &str| {
        wait_for(&format!("ping to resolve the node's name {place}"), || {
            let name = "swarm2.node.gossip.internal";
            let output = Output::of(sandbox.command("ping").args(["-c", "1", "-W", "5", name]));
            if output.stdout.contains("(127.0.0.2)") { Ok(()) } else { Err(format!("{output:?}")) }
        });
    };
    sandbox.sh(&resolve_names).ok();
    assert!(servers().ok().contains("203.0.113.1 203.0.113.2"), "other names go to their servers");
    expect_name("beside the servers of a hosting provider");
    sandbox.sh(&format!("PATH={tools}:$PATH; resolvectl dns eth1 203.0.113.9; resolvectl domain eth1 '~.'")).ok();
    expect_name("beside the servers of a link");
    // A machine whose only server stands in a static file.
    sandbox
        .sh("for process in /proc/[0-9]*; do
               read -r name <$process/comm || continue
               test \"$name\" != systemd-resolve || kill ${process#/proc/}
             done
             rm /run/systemd/resolved.conf.d/provider.conf; rm -rf /run/systemd/resolve/netif
             echo nameserver 203.0.113.7 >/etc/resolv.conf")
        .ok();
    let _again = spawn(resolved.trim_end(), &[]);
    wait_for("systemd-resolved with a static file", || match servers() {
        found if found.stdout.contains("203.0.113.7") => Ok(()),
        found => Err(format!("{found:?}")),
    });
    sandbox.sh(&resolve_names).ok();
    let routes =
        sandbox.sh(&format!("PATH={tools}:$PATH; resolvectl default-route gossip0; resolvectl domain gossip0"));
    let routes = routes.ok();
    assert!(routes.contains("(gossip0): no\n") && routes.contains("(gossip0): ~gossip.internal\n"), "{routes}");
    assert_eq!(std::fs::read_to_string(sandbox.path("/etc/resolv.conf")).unwrap(), "nameserver 203.0.113.7\n");
    let asked = format!("PATH={tools}:$PATH resolvectl query swarm2.node.gossip.internal");
    assert!(sandbox.sh(&asked).ok().contains("127.0.0.2"));
    expect_further_domains(&sandbox, &tools, &resolve_names);
}

/// The script reads a list on one line, and on several.
fn expect_further_domains(sandbox: &Sandbox, tools: &str, resolve_names: &str) {
    for list in ["['consul', \".dc1.consul\"] # 'no'", "[ # ['no']\n  \"consul\",\n  # \"no\",\n  'dc1.consul',\n]"] {
        let config = format!("[dns]\nalt_domains = {list}\nlisten = '[::1]:8600'\n[log]\nfilter = 'info'\n");
        std::fs::write(sandbox.path("/etc/gossipd/gossipd.toml"), config).unwrap();
        let domains = sandbox
            .sh(&format!("PATH={tools}:$PATH; resolvectl revert gossip0; {resolve_names}; resolvectl domain gossip0"))
            .ok();
        assert!(domains.ends_with("(gossip0): ~gossip.internal ~consul ~dc1.consul\n"), "{domains}");
    }
}

/// Writes the configurations of name servers in front of gossipd, as `docs/dns.md` shows them. Each listens on an address
/// of its own.
const NAME_SERVERS: &str = r#"
ip addr add 127.0.0.3/8 dev lo
echo 'hosts: files dns' >/etc/nsswitch.conf
rm -f /etc/resolv.conf
cat >/run/gossipd.toml <<END
[dns]
listen = "127.0.0.1:8600"
address_limit = 1
END
cat >/run/unbound.conf <<END
server:
  interface: 127.0.0.2
  username: ""
  chroot: ""
  directory: "/run"
  pidfile: ""
  do-not-query-localhost: no
  domain-insecure: "gossip.internal"
  serve-expired: yes
  cache-min-ttl: 1
stub-zone:
  name: "gossip.internal"
  stub-addr: 127.0.0.1@8600
END
cat >/run/named.conf <<END
options {
  directory "/run"; pid-file none; session-keyfile none; listen-on { 127.0.0.3; }; listen-on-v6 { none; };
  validate-except { "gossip.internal"; };
};
controls { };
zone "gossip.internal" { type forward; forward only; forwarders { 127.0.0.1 port 8600; }; };
END
"#;

/// Resolvers check what they are told more strictly than `dig`, and programs sort the addresses that they get.
#[test]
#[ignore = "needs root and tools"]
fn programs_behind_other_name_servers_resolve_names_and_spread_their_load() {
    if !can_use_namespaces(&["ip", "getent", "unbound", "named", "dnsmasq", "delv", "dig"]) {
        return;
    }
    let sandbox = Sandbox::new(&["/etc"], &format!("{DROPLET}{NAME_SERVERS}"));
    let spawn = |line: &str| {
        let mut words = line.split(' ');
        let mut command = sandbox.command(words.next().unwrap());
        Running(command.args(words).stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let socket = "/run/gossipd.sock";
    let run = "run --config /run/gossipd.toml --state-dir /run/state --hostname swarm1 --socket";
    let _daemon = spawn(&format!("{GOSSIPD} {run} {socket}"));
    let ctl = format!("{GOSSIPCTL} --socket {socket}");
    sandbox
        .sh(&format!(
            "{ctl} version --wait 30s; {ctl} init --advertise-addr eth1
             for n in 1 2 3; do {ctl} endpoint add web --task web.$n --port 80 --address 10.130.$n.7/32; done"
        ))
        .ok();
    let _servers = [
        "unbound -d -c /run/unbound.conf",
        "named -f -c /run/named.conf",
        "dnsmasq -k --conf-file=/dev/null --user=root --pid-file --listen-address=127.0.0.4 --bind-interfaces --no-resolv --server=/gossip.internal/127.0.0.1#8600",
    ]
    .map(spawn);
    for (server, name) in [("127.0.0.2", "unbound"), ("127.0.0.3", "BIND"), ("127.0.0.4", "dnsmasq")] {
        std::fs::write(sandbox.path("/etc/resolv.conf"), format!("nameserver {server}\n")).unwrap();
        let mut found = std::collections::BTreeSet::new();
        wait_for(&format!("all addresses of the service through {name}"), || {
            // `getent` calls `getaddrinfo`.
            let output = Output::of(sandbox.command("getent").args(["ahostsv4", "web.service.gossip.internal"]));
            found.extend(output.stdout.split_whitespace().next().map(str::to_owned));
            if found.len() == 3 { Ok(()) } else { Err(format!("{found:?} {output:?}")) }
        });
    }
    // With `serve-expired`, unbound could keep the answer that a name does not exist.
    for (command, status) in [("add db --port 80", "NOERROR"), ("disable db", "NXDOMAIN"), ("enable db", "NOERROR")] {
        let output = sandbox.sh(&format!("{ctl} endpoint {command}"));
        let warns = output.stderr.contains("no usable endpoint now: db;");
        assert_eq!((output.code, warns), (0, status == "NXDOMAIN"), "{output:?}");
        wait_for(&format!("{status} from unbound"), || {
            let answer = sandbox.sh("dig @127.0.0.2 db.service.gossip.internal").stdout;
            if answer.contains(status) { Ok(()) } else { Err(answer) }
        });
    }
    // A type that gossipd does not have, asked with DNSSEC.
    let fetched = sandbox.sh("delv -i @127.0.0.1 -p 8600 TLSA web.service.gossip.internal 2>&1 || true").ok();
    assert!(fetched.contains("ncache nxrrset"), "{fetched}");
}
