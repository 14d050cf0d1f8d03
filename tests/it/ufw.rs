//! `deploy/ufw/setup.sh` with the real ufw, on a host with a public and a private interface. Packets from both sides
//! show which ports are open.

use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

use crate::harness::{Output, command};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces, has_programs};

const SETUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/ufw/setup.sh");
/// Longest wait for a packet that must arrive.
const ARRIVAL: Duration = Duration::from_secs(20);
/// Timeout of a connection attempt that must fail. Much longer than a successful one takes.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);
/// The two networks of the droplet, and its addresses in each: IPv4, IPv6.
const SIDES: [(&str, [&str; 2]); 2] =
    [("public", ["198.51.100.2", "2001:db8::2"]), ("private", ["10.130.27.207", "fd00:130::2"])];

/// A droplet with a typical Docker Swarm firewall: SSH limited, Docker's API ports open on all interfaces.
fn droplet() -> Sandbox {
    let sandbox = Sandbox::new(&["/etc"], DROPLET);
    let prepare = "
        rm -f /etc/ufw/gossipd.state /etc/ufw/applications.d/gossipd*
        ufw --force reset
        rm -f /etc/ufw/*.rules.[0-9]*
        ufw default allow routed
        ufw limit 22
        ufw allow 2375/tcp comment 'the API of dockerd'
        ufw allow 2376/tcp
        ufw --force enable";
    assert_eq!(sandbox.sh(prepare).code, 0);
    sandbox
}

fn setup(sandbox: &Sandbox, args: &[&str]) -> Output {
    Output::of(sandbox.command("sh").arg(SETUP).args(args))
}

/// The complete state of the firewall: the output of `ufw status` and all files of ufw.
fn full_state(sandbox: &Sandbox) -> String {
    let files = "cd /etc/ufw; ls applications.d; grep . *.rules ufw.conf /etc/default/ufw; ls";
    sandbox.sh(&format!("ufw status verbose; {files}")).ok()
}

fn status(sandbox: &Sandbox) -> String {
    sandbox.sh("ufw status verbose").ok().lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// From which side packets reach the droplet. The arrays are IPv4, IPv6.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Open {
    public: [bool; 2],
    private: [bool; 2],
}

pub(crate) const NOWHERE: Open = Open { public: [false; 2], private: [false; 2] };
pub(crate) const EVERYWHERE: Open = Open { public: [true; 2], private: [true; 2] };
const PRIVATE: Open = Open { public: [false; 2], private: [true; 2] };

fn each(mut is_open: impl FnMut(&str, &str) -> bool) -> Open {
    let mut look = |(side, addresses): (&str, [&str; 2])| addresses.map(|address| is_open(side, address));
    Open { public: look(SIDES[0]), private: look(SIDES[1]) }
}

fn tcp(sandbox: &Sandbox, port: u16) -> Open {
    let _listener = sandbox.at(None, || TcpListener::bind(("::", port)).unwrap());
    reach(sandbox, port)
}

/// For a TCP port that has a listener.
pub(crate) fn reach(sandbox: &Sandbox, port: u16) -> Open {
    each(|side, address| {
        let to = SocketAddr::new(address.parse().unwrap(), port);
        match sandbox.at(Some(side), || TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)) {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::TimedOut, "dropped, not refused: {error}");
                false
            }
        }
    })
}

fn udp(sandbox: &Sandbox, port: u16) -> Open {
    let listener = sandbox.at(None, || UdpSocket::bind(("::", port)).unwrap());
    listener.set_read_timeout(Some(ARRIVAL)).unwrap();
    each(|side, address| {
        let to = SocketAddr::new(address.parse().unwrap(), port);
        let from = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        sandbox.at(Some(side), || UdpSocket::bind(from).unwrap().send_to(address.as_bytes(), to).unwrap());
        // The marker `last` is sent over loopback, which ufw always allows. veth keeps the order of packets, so a
        // packet that is not there before the marker was dropped.
        let own = SocketAddr::new(if to.is_ipv4() { "127.0.0.1" } else { "::1" }.parse().unwrap(), port);
        sandbox.at(None, || UdpSocket::bind(from).unwrap().send_to(b"last", own).unwrap());
        let mut buffer = [0; 64];
        let mut has_arrived = false;
        loop {
            let (length, _) = listener.recv_from(&mut buffer).unwrap();
            match &buffer[..length] {
                b"last" => return has_arrived,
                text => has_arrived |= text == address.as_bytes(),
            }
        }
    })
}

/// Whether ESP packets (IP protocol 50) arrive over IPv4, from the public and from the private side.
fn esp(sandbox: &Sandbox) -> [bool; 2] {
    let open = || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(50))).unwrap();
    let mut listener = sandbox.at(None, open);
    listener.set_read_timeout(Some(ARRIVAL)).unwrap();
    SIDES.map(|(side, [address, _])| {
        let to = |address: &str| SocketAddr::new(address.parse().unwrap(), 0).into();
        sandbox.at(Some(side), || open().send_to(b"\x00\x00\x00\x01sent", &to(address)).unwrap());
        sandbox.at(None, || open().send_to(b"\x00\x00\x00\x01last", &to("127.0.0.1")).unwrap());
        let mut buffer = [0; 128];
        let mut has_arrived = false;
        loop {
            let length = listener.read(&mut buffer).unwrap();
            match &buffer[..length] {
                packet if packet.ends_with(b"last") => return has_arrived,
                packet => has_arrived |= packet.ends_with(b"sent"),
            }
        }
    })
}

#[test]
#[ignore = "needs root and tools"]
fn gossip_is_open_on_the_private_interface_only() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = droplet();
    // Check of the test helpers: open ports are reported as open.
    assert_eq!((tcp(&sandbox, 2375), tcp(&sandbox, 7946)), (EVERYWHERE, NOWHERE));
    sandbox.sh("ufw disable").ok();
    assert_eq!((udp(&sandbox, 7946), esp(&sandbox)), (EVERYWHERE, [true; 2]));
    sandbox.sh("ufw --force enable").ok();

    let output = setup(&sandbox, &["--interface", "eth1", "--close-docker-tcp"]).ok();
    insta::assert_snapshot!(output.replace(env!("CARGO_MANIFEST_DIR"), "."));
    insta::assert_snapshot!(status(&sandbox));
    assert_eq!((tcp(&sandbox, 7946), udp(&sandbox, 7946)), (PRIVATE, PRIVATE));
    assert_eq!((tcp(&sandbox, 2375), tcp(&sandbox, 2376), udp(&sandbox, 4789)), (NOWHERE, NOWHERE, NOWHERE));
    assert_eq!((tcp(&sandbox, 22), esp(&sandbox)), (EVERYWHERE, [false; 2]));

    setup(&sandbox, &["--interface", "eth1", "--overlay", "--encrypted"]).ok();
    insta::assert_snapshot!(status(&sandbox));
    assert_eq!((udp(&sandbox, 4789), esp(&sandbox)), (PRIVATE, [false, true]));
}

#[test]
#[ignore = "needs root and tools"]
fn firewall_setup_is_idempotent_and_undo_restores_the_old_rules() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = droplet();
    // The operator already has one of the script's rules. Firewall and default policy are as on a new host.
    sandbox.sh("ufw allow in on eth1 to any proto esp; ufw default allow incoming; ufw disable").ok();
    let before = full_state(&sandbox);
    let args = ["--interface", "eth1", "--overlay", "--encrypted", "--close-docker-tcp"];

    let dry_run = setup(&sandbox, &[&args[..], &["--dry-run"]].concat()).ok();
    assert_eq!(full_state(&sandbox), before);
    let commands = setup(&sandbox, &args).ok();
    assert_eq!(dry_run.replace("would run: ", ""), commands);
    let after = full_state(&sandbox);
    assert_eq!(setup(&sandbox, &args).ok(), "nothing to change\n");
    assert_eq!(full_state(&sandbox), after);

    // `--undo` keeps rules that the operator has added since.
    sandbox.sh("ufw allow 80/tcp").ok();
    let dry_run = setup(&sandbox, &["--undo", "--dry-run"]).ok();
    assert_eq!(dry_run.replace("would run: ", ""), setup(&sandbox, &["--undo"]).ok());
    sandbox.sh("ufw --force delete allow 80/tcp").ok();
    assert_eq!(full_state(&sandbox), before);
    assert_eq!(setup(&sandbox, &["--undo"]).ok(), "nothing to undo\n");
}

#[test]
#[ignore = "needs root and tools"]
fn firewall_setup_limits_open_ssh_rules_and_keeps_stricter_ones() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = droplet();
    let rules = |prepare: &str| {
        sandbox.sh(&format!("ufw --force reset; {prepare}")).ok();
        setup(&sandbox, &["--interface", "eth1"]).ok();
        let rules = sandbox.sh("ufw show added | grep -v gossipd | sed 1d").ok();
        setup(&sandbox, &["--undo"]).ok();
        (rules, sandbox.sh("ufw show added | sed 1d").ok())
    };
    let cases = [
        ("true", "ufw limit 22\n", "(None)\n"),
        ("ufw allow 22/tcp", "ufw limit 22/tcp\n", "ufw allow 22/tcp\n"),
        (
            "ufw allow 80; ufw allow 22; ufw allow 443",
            "ufw allow 80\nufw limit 22\nufw allow 443\n",
            "ufw allow 80\nufw allow 22\nufw allow 443\n",
        ),
        (
            "ufw allow from 10.8.0.0/16 to any port 22",
            "ufw allow from 10.8.0.0/16 to any port 22\n",
            "ufw allow from 10.8.0.0/16 to any port 22\n",
        ),
    ];
    for (prepare, with, without) in cases {
        assert_eq!(rules(prepare), (with.to_owned(), without.to_owned()), "{prepare}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn firewall_setup_refuses_missing_and_public_interfaces() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = droplet();
    let before = full_state(&sandbox);
    let cases: &[(&[&str], i32, &str)] = &[
        (&["--interface", "eth7"], 1, "there is no interface eth7 on this machine: it has eth0 eth1"),
        (&["--interface", "eth0"], 1, "eth0 holds the default route, so it is the public interface; --public"),
        (&["--interface", "lo"], 1, "'lo' cannot be the private interface"),
        (&["--interface", "eth1; reboot"], 1, "cannot be the private interface"),
        (&["--interface"], 2, "--interface needs a name"),
        (&[], 2, "--interface is missing"),
        (&["--undo", "--overlay"], 2, "--undo goes with --dry-run only"),
        (&["--intrface", "eth1"], 2, "unknown argument '--intrface'"),
    ];
    for (args, code, text) in cases {
        setup(&sandbox, args).fails(*code, &[text]);
    }
    assert_eq!(full_state(&sandbox), before);
    for wide in ["7946/udp", "7946", "80,7946/tcp", "7000:8000/udp"] {
        sandbox.sh(&format!("ufw allow {wide}")).ok();
        let texts =
            [&*format!("'ufw allow {wide}' opens 7946 on every interface"), &format!("ufw delete allow {wide}")];
        setup(&sandbox, &["--interface", "eth1"]).fails(1, &texts);
        sandbox.sh(&format!("ufw --force delete allow {wide}")).ok();
    }
    assert_eq!(full_state(&sandbox), before);

    // An interface with only an IPv6 default route is public too.
    sandbox.sh("ip route del default").ok();
    setup(&sandbox, &["--interface", "eth0"]).fails(1, &["eth0 holds the default route"]);
    setup(&sandbox, &["--interface", "eth0", "--public"]).ok();
    assert_eq!(udp(&sandbox, 7946), Open { public: [true; 2], private: [false; 2] });
}

#[test]
#[ignore = "needs shellcheck"]
fn deploy_scripts_pass_shellcheck() {
    if !has_programs(&["shellcheck"]) {
        return;
    }
    let build = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/build-packages.sh");
    Output::of(command("shellcheck").args([SETUP, build])).ok();
}

#[test]
#[ignore = "needs root and tools"]
fn operator_keeps_ssh_on_another_port_and_against_rules_that_were_not_in_force() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = droplet();
    // As under sudo, only an ancestor of the script has the variable.
    let over_ssh = |port: u16| {
        let mut shell = sandbox.command("sh");
        shell.args(["-c", "env -u SSH_CONNECTION sh \"$0\" --interface eth1; exit $?", SETUP]);
        Output::of(shell.env("SSH_CONNECTION", format!("198.51.100.1 50000 198.51.100.2 {port}"))).ok()
    };
    // A firewall that is in force shuts nobody out by this script, and gets no further hole.
    assert!(!over_ssh(2222).contains("2222"));
    setup(&sandbox, &["--undo"]).ok();

    sandbox.sh("ufw --force reset").ok();
    over_ssh(2222);
    assert_eq!(tcp(&sandbox, 2222), EVERYWHERE);
    assert_eq!(over_ssh(2222), "nothing to change\n");

    setup(&sandbox, &["--undo"]).ok();
    sandbox.sh("ufw allow from 192.0.2.7 to any port 22").ok();
    over_ssh(22);
    assert_eq!(tcp(&sandbox, 22), Open { public: [true, false], private: [false; 2] });
    setup(&sandbox, &["--undo"]).ok();
    assert!(!sandbox.sh("ufw show added").ok().contains("198.51.100.1"));
}

#[test]
#[ignore = "needs root and tools"]
fn ssh_stays_open_on_ports_that_only_its_configuration_or_its_socket_unit_has() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let sandbox = Sandbox::new(&["/etc"], DROPLET);
    // Before the first login, `sshd -T` fails for lack of its directory.
    let stand_ins = r#"ufw --force reset; mkdir /run/bin; cd /run/bin
        echo '[ $1 = -G ] && printf "port 22\nlistenaddress [::]:2200\nlistenaddress 127.0.0.1:2201\n"' >sshd
        echo '[ "$*" = "show --property=Listen ssh.socket" ] && echo "Listen=[::]:2222 (Stream)"' >systemctl
        chmod +x *; PATH=/run/bin:$PATH"#;
    let _systemd = sandbox.at(None, || TcpListener::bind("[::]:2222").unwrap());
    let commands = sandbox.sh(&format!("{stand_ins}; sh {SETUP} --interface eth1")).ok();
    assert_eq!((tcp(&sandbox, 2200), reach(&sandbox, 2222)), (EVERYWHERE, EVERYWHERE));
    assert!(!commands.contains("2201"), "{commands}");
}

/// For each argument `PROGRAM PROTOCOL ADDRESS PORT`, leaves a process of that name with a listening socket.
const LISTEN: &str = r#"
import os, signal, socket, sys
for program, protocol, address, port in map(str.split, sys.argv[1:]):
    with open("/proc/self/comm", "w") as name:
        name.write(program)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as server:
        server.bind((address, int(port)))
        if protocol == "tcp":
            server.listen()
        if os.fork() == 0:
            os.closerange(0, 3)
            signal.pause()
"#;

#[test]
#[ignore = "needs root and tools"]
fn only_ports_that_lose_their_clients_are_listed_and_keep_ports_keeps_them() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter", "python3"]) {
        return;
    }
    let sandbox = Sandbox::new(&["/etc"], DROPLET);
    // A listener, a rule that is not in force yet, and the rule that the script names.
    let rows = [
        ("dnsmasq udp 0.0.0.0 53", "", "allow 53/udp"),
        ("nginx tcp :: 80", "allow out 80", "allow 80/tcp"),
        ("nginx tcp :: 81", "deny 81/tcp", "allow 81/tcp"),
        ("nginx tcp :: 82", "deny 82", "prepend allow 82/tcp"),
        ("nginx tcp :: 83", "allow from 10.0.0.0/8 to any port 83", "allow 83/tcp"),
        ("dockerd tcp :: 2376", "", "allow 2376/tcp"),
        ("postgres tcp 10.130.27.207 5432", "", "allow to 10.130.27.207 port 5432 proto tcp"),
        ("postgres tcp fd00:130::2 5432", "", "allow to fd00:130::2 port 5432 proto tcp"),
        ("wireguard-go udp :: 51820", "", "allow 51820/udp"),
        ("nginx tcp :: 443", "allow 'WWW Secure' comment web", ""),
        ("redis tcp 10.130.27.207 6379", "allow in on eth1 to any port 6000:7000 proto tcp", ""),
        ("redis tcp 127.0.0.1 6380", "", ""),
        ("redis tcp ::1 6380", "", ""),
        ("java tcp ::ffff:127.0.0.1 9200", "", ""),
        ("sshd tcp :: 2222", "", ""),
        ("gossipd udp :: 7946", "", ""),
        ("systemd-resolved tcp :: 5355", "", ""),
        ("avahi-daemon udp :: 5353", "", ""),
        ("dhclient udp 0.0.0.0 68", "", ""),
        ("ntpd udp :: 123", "", ""),
        ("systemd-timesyncd udp :: 40123", "", ""),
        ("dnsmasq udp :: 40053", "", ""),
        ("docker-proxy tcp :: 8080", "", ""),
    ];
    Output::of(sandbox.command("python3").args(["-c", LISTEN]).args(rows.map(|row| row.0))).ok();
    let rules: Vec<_> = rows.iter().map(|row| row.1).filter(|rule| !rule.is_empty()).collect();
    let profile = r"cd /etc/ufw; rm -f applications.d/*; printf '[WWW Secure]\ntitle=web\ndescription=web\nports=443/tcp\n' >applications.d/web";
    sandbox.sh(&format!("ufw --force reset; {profile}; ufw {}", rules.join("; ufw "))).ok();
    let run = |option: &str| setup(&sandbox, &["--interface", "eth1", option]);
    let before = sandbox.sh("ufw show added").ok();

    let listed = run("--list-ports").ok();
    let named: Vec<_> = listed.lines().map(|line| line["ufw ".len()..].split("   # ").next().unwrap()).collect();
    assert_eq!(named, rows.iter().map(|row| row.2).filter(|rule| !rule.is_empty()).collect::<Vec<_>>());
    let warned = run("--dry-run");
    assert!(warned.code == 0 && listed.lines().all(|line| warned.stderr.contains(line)), "{warned:#?}");

    run("--keep-ports").ok();
    for port in [80, 81, 82, 83, 443, 2222] {
        assert_eq!(reach(&sandbox, port), EVERYWHERE, "{port}");
    }
    setup(&sandbox, &["--undo"]).ok();
    assert_eq!(sandbox.sh("ufw show added").ok(), before);

    // A port that ufw blocks already is not opened.
    sandbox.sh("ufw --force enable").ok();
    assert_eq!(run("--list-ports").ok(), "");
    sandbox.sh("ufw default allow incoming").ok();
    let listed = run("--list-ports").ok();
    assert_eq!([" 80/", " 81/", " 82/"].map(|port| listed.contains(port)), [true, false, false], "{listed}");
}
