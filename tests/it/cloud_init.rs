//! `deploy/cloud-init`: the user data is valid, and its script makes a new droplet a cluster node or reports the
//! reason.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use gossipd::record::Status;

use crate::harness::{GOSSIPCTL, Node, Output, command, wait_for};
use crate::install::{NO_RESOLVER, RIVAL_OF_UFW, can_serve_site, serve_site};
use crate::package::{CHANGED_DIRS, PACKAGE, PROGRAMS};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces, has_programs};

const USER_DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/cloud-init/user-data.yaml");
/// Replaces `systemctl restart gossipd`: runs the daemon as its user, with the unit's directories. Of the unit for the metadata
/// address, it runs the command.
const SYSTEMCTL: &str = "#!/bin/sh
if [ \"$*\" = 'enable --now gossipd-metadata' ]; then
  exec $(sed -n 's/^ExecStart=//p' /etc/systemd/system/gossipd-metadata.service)
fi
[ \"$*\" = 'restart gossipd' ] || exit 1
install -d -o gossipd -g gossipd -m 700 /var/lib/gossipd
install -d -o gossipd -g gossipd -m 755 /run/gossipd
setsid runuser -u gossipd -- gossipd run </dev/null >/run/gossipd.log 2>&1 &
";

/// The entries of `write_files` in the user data: path and content.
fn written_files() -> Vec<(String, String)> {
    let text = fs::read_to_string(USER_DATA).unwrap();
    let mut files: Vec<(String, String)> = Vec::new();
    for line in text.lines().take_while(|line| !line.starts_with("runcmd:")) {
        if let Some(path) = line.strip_prefix("  - path: ") {
            files.push((path.to_owned(), String::new()));
        } else if let Some((_, content)) = files.last_mut() {
            if let Some(packed) = line.strip_prefix("    content: ").filter(|packed| *packed != "|") {
                *content = Output::of(command("sh").args(["-c", "echo \"$0\" | base64 -d | gzip -d", packed])).ok();
            }
            content.extend(line.strip_prefix("      ").map(|line| format!("{line}\n")));
        }
    }
    files
}

#[test]
#[ignore = "needs cloud-init and gzip"]
fn user_data_is_valid_and_has_the_present_scripts() {
    if !has_programs(&["cloud-init", "gzip"]) {
        return;
    }
    let output = Output::of(command("cloud-init").args(["schema", "--config-file", USER_DATA]));
    assert_eq!(output.code, 0, "{output:#?}");
    let files = written_files();
    let paths: Vec<_> = files.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, ["/root/gossipd.env", "/usr/local/sbin/gossipd-install", "/usr/local/sbin/gossipd-droplet"]);
    let scripts = [include_str!("../../deploy/install.sh"), include_str!("../../deploy/cloud-init/gossipd-droplet")];
    for (script, (path, embedded)) in scripts.iter().zip(&files[1..]) {
        let code = script.lines().take_while(|line| !line.contains("the user data ends before this line"));
        let code = code.filter(|line| !line.trim_start().starts_with("# "));
        assert!(code.eq(embedded.lines()), "{path} is out of date: run deploy/cloud-init/embed.sh");
    }
    let text = fs::read_to_string(USER_DATA).unwrap();
    assert!(text.len() < 15_000, "AWS takes 16,384 bytes, and the variables need room");
    assert!(text.ends_with("  - [/usr/local/sbin/gossipd-droplet, /root/gossipd.env]\n"));
}

/// A provider may pass each byte on as a character of its own. YAML forbids some of these, and cloud-init then drops the whole file.
#[test]
fn user_data_is_ascii() {
    let guide = include_str!("../../docs/autoscaling.md");
    let commands =
        guide.lines().skip_while(|line| !line.starts_with("| seeds from")).take_while(|line| !line.is_empty());
    let mut lines: Vec<_> = commands.map(str::to_owned).collect();
    assert!(lines.len() > 4, "the guide has no commands for seeds");
    for file in fs::read_dir(PathBuf::from(USER_DATA).parent().unwrap()).unwrap() {
        lines.extend(fs::read_to_string(file.unwrap().path()).unwrap().lines().map(str::to_owned));
    }
    lines.retain(|line| !line.is_ascii());
    assert_eq!(lines, [""; 0]);
}

/// A new droplet with the files of the user data.
struct Droplet {
    sandbox: Sandbox,
    /// `/root/gossipd.env`: the variables that the operator fills in.
    env: PathBuf,
}

impl Droplet {
    fn new() -> Self {
        let sandbox = Sandbox::new(&[CHANGED_DIRS, &["/root"]].concat(), DROPLET);
        for (path, content) in written_files() {
            fs::write(sandbox.path(&path), content).unwrap();
        }
        sandbox.sh("chmod 755 /usr/local/sbin/gossipd-droplet; rm -f /etc/ufw/gossipd.state; ufw --force reset").ok();
        sandbox.sh(NO_RESOLVER).ok();
        let systemctl = sandbox.path("/usr/local/bin/systemctl");
        fs::write(&systemctl, SYSTEMCTL).unwrap();
        fs::set_permissions(&systemctl, PermissionsExt::from_mode(0o755)).unwrap();
        let env = sandbox.path("/root/gossipd.env");
        Self { sandbox, env }
    }

    /// Sets a variable in `/root/gossipd.env`.
    fn set(&self, variable: &str, value: &str) {
        let text = fs::read_to_string(&self.env).unwrap();
        let is_it = |line: &&str| line.split('=').next() == Some(variable);
        assert_eq!(text.lines().filter(is_it).count(), 1, "{variable} is in the file");
        let line = |old: &str| if is_it(&old) { format!("{variable}=\"{value}\"\n") } else { format!("{old}\n") };
        fs::write(&self.env, text.lines().map(line).collect::<String>()).unwrap();
    }

    fn run(&self) -> Output {
        Output::of(self.sandbox.command("/usr/local/sbin/gossipd-droplet").arg("/root/gossipd.env"))
    }
}

/// A manager on the private network of a droplet.
pub(crate) fn manager_beside(sandbox: &Sandbox) -> Node {
    let entry = sandbox.entry();
    let words: Vec<_> = entry.iter().map(String::as_str).chain(["ip", "netns", "exec", "private"]).collect();
    let mut manager = Node::new("swarm1").with_ip("10.130.27.1".parse().unwrap()).on_port(7946).wrapped_in(&words);
    manager.start();
    manager.init();
    manager
}

#[test]
#[ignore = "needs root and tools"]
fn droplet_that_joins_as_a_manager_keeps_no_token() {
    if !can_use_namespaces(&[PROGRAMS, &["ufw", "apt-get"]].concat()) {
        return;
    }
    let droplet = Droplet::new();
    let manager = manager_beside(&droplet.sandbox);
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    droplet.set("GOSSIPD_SEEDS", "10.130.27.1");
    droplet.set("GOSSIPD_JOIN_TOKEN", &manager.token("manager"));
    let output = droplet.run();
    assert_eq!(output.code, 0, "{output:#?}");
    assert!(!droplet.sandbox.path("/etc/gossipd/join-token").exists());
}

#[test]
#[ignore = "needs root and tools"]
fn droplet_joins_the_cluster_at_first_boot() {
    let programs: Vec<_> = PROGRAMS.iter().copied().chain(["ufw", "apt-get"]).collect();
    if !can_use_namespaces(&programs) {
        return;
    }
    let droplet = Droplet::new();
    let sandbox = &droplet.sandbox;
    let manager = manager_beside(sandbox);
    let token = manager.token("worker");

    // The script checks all variables before it changes anything.
    let refused = |text: &str| {
        droplet.run().fails(1, &[text]);
        let untouched = !sandbox.path("/usr/bin/gossipd").exists() && !sandbox.path("/etc/ufw/gossipd.state").exists();
        assert!(untouched, "{text}");
    };
    refused("no member to join through: set GOSSIPD_SEEDS");
    droplet.set("GOSSIPD_SEEDS", "10.130.27.9 10.130.27.1:7946");
    refused("no join token: set GOSSIPD_JOIN_TOKEN or GOSSIPD_JOIN_TOKEN_FILE");
    droplet.set("GOSSIPD_JOIN_TOKEN_FILE", "/root/no-such-file");
    refused("cannot read the join token from /root/no-such-file");
    droplet.set("GOSSIPD_JOIN_TOKEN_FILE", "");
    droplet.set("GOSSIPD_JOIN_TOKEN", "SWMTKN-1-49x7");
    refused("the join token does not begin with GDTKN-");
    droplet.set("GOSSIPD_JOIN_TOKEN", &token);
    refused("gossipd is not installed, and GOSSIPD_PACKAGE does not say where the package is");
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    droplet.set("GOSSIPD_INTERFACE", "eth7");
    refused("there is no interface eth7 on this machine");
    droplet.set("GOSSIPD_INTERFACE", "eth1");

    droplet.set("GOSSIPD_UFW_OPTIONS", "--overlay --close-docker-tcp");
    let output = droplet.run();
    assert_eq!(output.code, 0, "{output:#?}\n{}", sandbox.sh("cat /run/gossipd.log").stdout);
    assert!(output.stdout.contains("gossipd-droplet: this node is in a cluster:"), "{output:#?}");
    wait_for("the manager to list the droplet", || {
        let members = manager.members()?;
        let is_it = members.iter().any(|m| m.address.to_string() == "10.130.27.207:7946" && m.status == Status::Ready);
        if is_it { Ok(()) } else { Err(crate::harness::format_members(&members)) }
    });
    let status = sandbox.sh("ufw status").ok();
    assert!(status.contains("gossipd on eth1") && status.contains("gossipd-overlay on eth1"), "{status}");
    assert!(!fs::read_to_string(&droplet.env).unwrap().contains(&token));
    assert_eq!(droplet.run().ok(), "gossipd-droplet: this node is in a cluster already\n");
    assert_eq!(sandbox.sh("cat /etc/gossipd/join-token").ok().trim(), token, "a worker may have to join again");
}

/// The namespace `public` of the sandbox plays the metadata service, and a further namespace a container.
const METADATA_MOCK: &str = "
ip -n public addr add 169.254.169.254/32 dev lo
ip -n public route add default via 198.51.100.2
ip netns add container
ip link add docker0 up type veth peer name eth0 netns container
ip addr add 172.17.0.1/16 dev docker0
ip -n container addr add 172.17.0.2/16 dev eth0
ip -n container link set eth0 up
ip -n container route add default via 172.17.0.1
iptables -I FORWARD -j ACCEPT";

#[test]
#[ignore = "needs root and tools"]
fn token_in_the_user_data_closes_the_metadata_address_for_containers_unless_a_variable_opens_it() {
    if !can_use_namespaces(&[PROGRAMS, &["ufw", "apt-get", "nft", "bash", "systemd-analyze"]].concat()) {
        return;
    }
    for (variable, opens, is_closed) in [("TOKEN", "", true), ("TOKEN", "yes", false), ("TOKEN_FILE", "", false)] {
        let droplet = Droplet::new();
        let sandbox = &droplet.sandbox;
        let manager = manager_beside(sandbox);
        let token = manager.token("worker");
        fs::write(sandbox.path("/root/token"), &token).unwrap();
        droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
        droplet.set("GOSSIPD_SEEDS", "10.130.27.1");
        droplet.set(&format!("GOSSIPD_JOIN_{variable}"), if variable == "TOKEN" { &token } else { "/root/token" });
        droplet.set("GOSSIPD_CONTAINERS_READ_METADATA", opens);
        let output = droplet.run();
        assert_eq!(output.code, 0, "{output:#?}");

        sandbox.sh(METADATA_MOCK).ok();
        let listen = |port| std::net::TcpListener::bind(("169.254.169.254", port)).unwrap();
        let _mock = sandbox.at(Some("public"), || [80, 53].map(listen));
        let connects = |from: &str, port: u16| {
            sandbox.sh(&format!("{from} timeout 5 bash -c ': </dev/tcp/169.254.169.254/{port}'")).code == 0
        };
        let container = "ip netns exec container";
        assert!(connects("", 80) && connects(container, 53));
        assert_eq!(connects(container, 80), !is_closed, "{variable} {opens}");
        if is_closed {
            sandbox.sh("systemd-analyze verify --man=no /etc/systemd/system/gossipd-metadata.service 2>&1").ok();
        }
    }
}

#[test]
#[ignore = "needs root and tools"]
fn first_droplet_creates_the_cluster() {
    let programs: Vec<_> = PROGRAMS.iter().copied().chain(["ufw", "apt-get"]).collect();
    if !can_use_namespaces(&programs) {
        return;
    }
    let droplet = Droplet::new();
    droplet.set("GOSSIPD_FOUND", "yes");
    droplet.set("GOSSIPD_SEEDS", "10.130.27.1");
    droplet.run().fails(1, &["GOSSIPD_FOUND=yes makes a new cluster"]);
    droplet.set("GOSSIPD_SEEDS", "");
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    let output = droplet.run();
    assert_eq!(output.code, 0, "{output:#?}");
    assert!(droplet.sandbox.sh("ss -Hlun src 127.0.0.1:8600").ok().contains("8600"), "no DNS");
    let token = droplet.sandbox.sh("gossipctl join-token -q worker").ok();
    assert!(token.starts_with("GDTKN-1-"), "{token}");
}

#[test]
#[ignore = "needs root and tools"]
fn droplet_names_what_the_firewall_closes_and_removes_and_goes_on_even_at_a_terminal() {
    if !can_serve_site() {
        return;
    }
    let droplet = Droplet::new();
    assert_eq!(droplet.sandbox.sh(RIVAL_OF_UFW).code, 0);
    let _web = droplet.sandbox.at(None, || std::net::TcpListener::bind("[::]:80").unwrap());
    droplet.set("GOSSIPD_FOUND", "yes");
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    let said = droplet.sandbox.sh("script -qec 'gossipd-droplet /root/gossipd.env' /dev/null").ok();
    for text in ["packages iptables-persistent", "ufw allow 80/tcp", "is in a cluster:", "do not resolve names"] {
        assert!(said.contains(text), "{text} in {said}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn user_data_of_a_site_installs_its_release() {
    if !can_serve_site() {
        return;
    }
    let droplet = Droplet::new();
    droplet.sandbox.sh("rm -rf /etc/apt/sources.list*").ok();
    serve_site(&droplet.sandbox, false);
    let variables = "sed -n 's/^      //p' /run/site/user-data.yaml >/root/gossipd.env";
    droplet.sandbox.sh(variables).ok();
    droplet.set("GOSSIPD_FOUND", "yes");
    droplet.set("GOSSIPD_SITE_KEY_SHA256", "00");
    droplet.run().fails(1, &["is not the key"]);
    droplet.sandbox.sh(variables).ok();
    droplet.set("GOSSIPD_FOUND", "yes");
    droplet.set("GOSSIPD_SERVICES", "yes");
    let output = droplet.run();
    assert!(output.code == 0 && output.stdout.contains("this node is in a cluster:"), "{output:#?}");
    let state =
        droplet.sandbox.sh("dpkg-query --show gossipd-services; cat /etc/default/gossipd-services; ufw status").ok();
    assert!(
        ["gossipd-services\t", "--docker-api", "gossipd-overlay"].iter().all(|text| state.contains(text)),
        "{state}"
    );
}

/// Holds a lock until the script says that it waits.
const HOLD_LOCK: &str = r#"
import fcntl, subprocess, sys
lock = open(sys.argv[1], "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
script = subprocess.Popen(["/usr/local/sbin/gossipd-droplet", "/root/gossipd.env"], stdout=subprocess.PIPE, text=True)
for line in script.stdout:
    print(line, end="")
    if "waiting for the lock" in line:
        lock.close()
sys.exit(script.wait())
"#;

#[test]
#[ignore = "needs root and tools"]
fn droplet_waits_for_the_lock_of_dpkg_and_a_second_run_finishes_what_is_missing() {
    if !can_use_namespaces(&[PROGRAMS, &["ufw", "apt-get", "python3"]].concat()) {
        return;
    }
    let (droplet, tokens) = (Droplet::new(), tempfile::tempdir().unwrap());
    let sandbox = &droplet.sandbox;
    let run_with_lock = |lock: &str, code: i32| {
        let output = Output::of(sandbox.command("python3").args(["-c", HOLD_LOCK, lock]));
        assert!(output.code == code && output.stdout.contains("waiting for the lock"), "{output:#?}");
        output
    };
    // A stand-in for the package of the agent. apt has no other source.
    let services = |depends: &str| {
        let fields = "Version: 1\nArchitecture: all\nMaintainer: ann <ann@example.org>\nDescription: stand-in";
        let control = format!("Package: gossipd-services\n{fields}\nDepends: {depends}\n");
        fs::create_dir_all(sandbox.path("/root/agent/DEBIAN")).unwrap();
        fs::write(sandbox.path("/root/agent/DEBIAN/control"), control).unwrap();
        sandbox.sh("rm -rf /etc/apt/sources.list*; dpkg-deb --build /root/agent /root/agent.deb 2>&1").ok();
    };
    Output::of(command(GOSSIPCTL).arg("prepare").arg(tokens.path())).ok();
    fs::copy(tokens.path().join("founder-token"), sandbox.path("/root/token")).unwrap();
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    droplet.set("GOSSIPD_SERVICES_PACKAGE", "/root/agent.deb");
    droplet.set("GOSSIPD_SEEDS", "10.130.27.207");
    droplet.set("GOSSIPD_JOIN_TOKEN_FILE", "/root/token");

    services("no-such-package");
    let failed = run_with_lock("/var/lib/dpkg/lock-frontend", 1);
    assert!(failed.stderr.contains("run 'gossipd-droplet /root/gossipd.env'"), "{failed:#?}");
    wait_for("the cluster", || {
        Some(sandbox.sh("gossipctl members")).filter(|listed| listed.code == 0).ok_or_else(String::new)
    });
    assert!(sandbox.path("/etc/gossipd/join-token").exists());

    services("gossipd");
    run_with_lock("/var/cache/apt/archives/lock", 0);
    assert!(sandbox.sh("dpkg-query --status gossipd-services").ok().contains("install ok installed"));
    assert!(!sandbox.path("/etc/gossipd/join-token").exists());

    // A later run keeps what the operator has changed.
    sandbox.sh("echo OPTIONS=--encrypted >/etc/default/gossipd-services; echo own >/etc/gossipd/join-token").ok();
    assert_eq!(droplet.run().ok(), "gossipd-droplet: this node is in a cluster already\n");
    assert_eq!(
        sandbox.sh("cat /etc/default/gossipd-services /etc/gossipd/join-token").ok(),
        "OPTIONS=--encrypted\nown\n"
    );
}

#[test]
#[ignore = "needs root and tools"]
fn founder_token_in_the_user_data_needs_its_own_variable_and_drains_the_manager() {
    if !can_use_namespaces(&[PROGRAMS, &["ufw", "apt-get"]].concat()) {
        return;
    }
    let (droplet, tokens) = (Droplet::new(), tempfile::tempdir().unwrap());
    Output::of(command(GOSSIPCTL).arg("prepare").arg(tokens.path())).ok();
    let token = fs::read_to_string(tokens.path().join("founder-token")).unwrap();
    let (token, open) = (token.trim(), "GOSSIPD_FOUNDER_TOKEN_READABLE_BY_ALL_PROGRAMS");
    droplet.set("GOSSIPD_PACKAGE", PACKAGE.1.to_str().unwrap());
    droplet.set("GOSSIPD_SEEDS", "10.130.27.207");
    droplet.set("GOSSIPD_JOIN_TOKEN", token);
    assert!(!droplet.run().fails(1, &[open]).contains(token));
    droplet.set("GOSSIPD_JOIN_TOKEN", "");
    droplet.set(open, token);
    droplet.set("GOSSIPD_CONFIG_LINES", "availability = 'active'");
    droplet.run().fails(1, &["leave availability out"]);
    droplet.set("GOSSIPD_CONFIG_LINES", "hostname = 'first'");
    droplet.set("GOSSIPD_SERVICES_LINES", "service = [{ name = 'web', port = 80 }]");
    let output = droplet.run();
    assert_eq!(output.code, 0, "{output:#?}");
    let status = droplet.sandbox.sh("gossipctl status").stdout;
    assert!(status.contains("first (") && status.contains("manager, drain"), "{status}");
    wait_for("the service", || {
        let listed = droplet.sandbox.sh("gossipctl endpoint ls").stdout;
        if listed.contains("web") { Ok(()) } else { Err(listed) }
    });
    assert!(!fs::read_to_string(&droplet.env).unwrap().contains(token));
}
