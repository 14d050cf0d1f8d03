//! `deploy/install.sh` on a host in namespaces, with a signed site beside it. `.ci/machines --tutorial` runs it with systemd.

use std::fs;
use std::net::TcpListener;

use crate::cloud_init::manager_beside;
use crate::harness::{Output, command, wait_for};
use crate::package::{CHANGED_DIRS, PACKAGE, PROGRAMS};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces};
use crate::ufw::{EVERYWHERE, NOWHERE, reach};

pub(crate) const SOURCE: &str = env!("CARGO_MANIFEST_DIR");
pub(crate) const SITE: &str = "http://127.0.0.1:8000";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const TOOLS: &[&str] = &["apt-get", "apt-ftparchive", "gpg", "gpgv", "curl", "python3", "ufw", "script", "docker"];

/// Stand-ins for systemd, which run the daemon, and for the answer of a Docker Engine in `/run/swarm`.
const STAND_INS: &str = r#"
mkdir -p /run/systemd/system; rm -rf /etc/apt/sources.list* /etc/ufw/gossipd.state /root/.docker; ufw --force reset >/dev/null
# Without triggers, dpkg builds no index of the manual pages.
rm -f /var/lib/dpkg/triggers/File
rm -f /usr/bin/systemctl /usr/bin/deb-systemd-invoke; cat >/usr/bin/systemctl <<'end'
#!/bin/sh
case "$* " in
  is-active*) exec test -S /run/gossipd/gossipd.sock ;;
  *start\ gossipd\ * | *start\ gossipd.service* | *stop\ gossipd.service* | *--now\ gossipd\ *) ;;
  *) exit 0 ;;
esac
[ ! -e /run/gossipd.pid ] || kill $(cat /run/gossipd.pid)
rm -f /run/gossipd.pid; while [ -S /run/gossipd/gossipd.sock ]; do sleep 0.1; done
case "$*" in *start*) ;; *) exit 0 ;; esac
install -d -o gossipd -g gossipd -m 700 /var/lib/gossipd
install -d -o gossipd -g gossipd -m 755 /run/gossipd
setsid setpriv --reuid gossipd --regid gossipd --clear-groups gossipd run </dev/null >/run/gossipd.log 2>&1 &
echo $! >/run/gossipd.pid
until [ -S /run/gossipd/gossipd.sock ]; do kill -0 $! || exit 1; sleep 0.1; done
end
ln -s "$(command -v docker)" /run/client
cat >/usr/local/sbin/docker <<'end'
#!/bin/sh
case "$*" in *LocalNodeState*) exec cat /run/swarm ;; *) exec /run/client "$@" ;; esac
end
chmod 755 /usr/bin/systemctl /usr/local/sbin/docker; ln -s systemctl /usr/bin/deb-systemd-invoke
"#;

/// Makes `/run/site` of the package in `$1`, as `release.sh` does. The agent's package is empty.
const MAKE_SITE: &str = r#"
export GNUPGHOME=/run/keys; mkdir -m 700 /run/keys
gpg --batch --quiet --passphrase '' --quick-generate-key test@example.org ed25519 sign never 2>/dev/null
mkdir -p /run/site/${VERSION%.*} /run/agent/DEBIAN; cd /run/site/${VERSION%.*}
machine=$(dpkg --print-architecture) name=gossipd-$VERSION-$(uname -m)-linux
cp $PACKAGE gossipd_$VERSION-1_$machine.deb
printf 'Package: gossipd-services\nVersion: %s-1\nArchitecture: %s\nMaintainer: root\nDescription: empty\n' $VERSION $machine >/run/agent/DEBIAN/control
dpkg-deb --build /run/agent . >/dev/null
mkdir -p $name/packages; [ -z "$TARBALL" ] || dpkg-deb --extract $PACKAGE $name/packages/gossipd
tar -c $name | gzip -1 >$name.tar.gz; rm -r $name
$SOURCE/deploy/release/sign.sh test@example.org .
$SOURCE/deploy/release/installers.sh $SITE $VERSION test@example.org /run/site
"#;

/// Serves `/run/site` as an object store does, for which a path is a name. `/run/absent` may have the status of a missing file.
const OBJECT_STORE: &str = r#"
import http.server, os
class Store(http.server.SimpleHTTPRequestHandler):
    def send_head(self):
        if self.path == os.path.normpath(self.path) and os.path.exists("." + self.path):
            return super().send_head()
        self.send_error(int(open("/run/absent").read()) if os.path.exists("/run/absent") else 404)
os.chdir("/run/site")
http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Store).serve_forever()
"#;

/// The machine's resolver is on loopback, where a query fails at once.
pub(crate) const NO_RESOLVER: &str = "rm -f /etc/resolv.conf; echo nameserver 127.0.0.1 >/etc/resolv.conf";

/// The machine has `iptables-persistent`, and apt has a ufw that breaks it. Both packages are stand-ins.
pub(crate) const RIVAL_OF_UFW: &str = r#"
mkdir -p /run/mirror /run/ufw/DEBIAN /run/ufw/usr/sbin /run/rival/DEBIAN; cd /run/mirror
control() { printf 'Package: %s\nVersion: 99\nArchitecture: all\nMaintainer: root\nDescription: stand-in\n' $1; }
control iptables-persistent >/run/rival/DEBIAN/control
{ control ufw; echo 'Breaks: iptables-persistent'; } >/run/ufw/DEBIAN/control
mv /usr/sbin/ufw /run/ufw/usr/sbin; rm /var/lib/dpkg/info/ufw.*; sed -i '/^Package: ufw$/,/^$/d' /var/lib/dpkg/status
dpkg-deb --build /run/ufw .; dpkg-deb --build /run/rival .; dpkg --install iptables-persistent*; apt-ftparchive packages . >Packages
rm -rf /etc/apt/sources.list*; echo 'deb [trusted=yes] file:/run/mirror ./' >/etc/apt/sources.list
"#;

pub(crate) fn can_serve_site() -> bool {
    can_use_namespaces(&[PROGRAMS, TOOLS].concat())
}

pub(crate) fn serve_site(sandbox: &Sandbox, has_tarball: bool) {
    let (package, tarball) = (PACKAGE.1.display(), if has_tarball { "yes" } else { "" });
    sandbox
        .sh(&format!("SOURCE={SOURCE} SITE={SITE} VERSION={VERSION} PACKAGE={package} TARBALL={tarball}{MAKE_SITE}"))
        .ok();
    start_object_store(sandbox);
}

pub(crate) fn start_object_store(sandbox: &Sandbox) {
    sandbox.sh(&format!("setsid python3 -c '{OBJECT_STORE}' </dev/null >/dev/null 2>&1 &")).ok();
    wait_for("the site", || {
        Some(sandbox.sh(&format!("curl -fsI {SITE}/"))).filter(|got| got.code == 0).ok_or_else(String::new)
    });
}

struct Machine(Sandbox);

impl Machine {
    fn new(has_apt: bool) -> Self {
        let sandbox = Sandbox::new(&[CHANGED_DIRS, &["/root"]].concat(), DROPLET);
        sandbox.sh(STAND_INS).ok();
        sandbox.sh(NO_RESOLVER).ok();
        serve_site(&sandbox, !has_apt);
        if !has_apt {
            sandbox.sh("rm /usr/bin/apt-get").ok();
        }
        Self(sandbox)
    }

    fn install(&self, options: &str) -> Output {
        self.0.sh(&format!("curl -fsSL {SITE}/install.sh | sh -s -- {options}"))
    }

    /// Stdout has all that the terminal shows.
    fn install_at_terminal(&self, options: &str) -> Output {
        self.0.sh(&format!("script -qec 'curl -fsSL {SITE}/install.sh | sh -s -- {options}' /dev/null"))
    }

    #[track_caller]
    fn refuses_at_terminal(&self, options: &str, texts: &[&str]) {
        let before = self.written();
        let said = self.install_at_terminal(options);
        assert!(said.code == 1 && texts.iter().all(|text| said.stdout.contains(text)), "{said:#?}");
        assert_eq!(self.written(), before, "{options}");
    }

    /// The files that were written since the start of the sandbox, with their times.
    fn written(&self) -> String {
        self.0.sh("find /etc /usr/bin /usr/lib/systemd /usr/share/gossipd /var/lib/apt /var/lib/dpkg/status /var/lib/gossipd-install /root/.docker \
                   -newer /run/netns -not -type d -printf '%p %T@\\n' 2>/dev/null | sort").ok()
    }

    #[track_caller]
    fn refuses(&self, options: &str, code: i32, words: &str) -> String {
        let before = self.written();
        let said = self.install(options).fails(code, &[words]);
        assert_eq!(self.written(), before, "{options}");
        said
    }

    /// Each file is changed in turn.
    fn refuses_changed(&self, files: &[(&str, &str)]) {
        for (file, words) in files {
            self.0.sh(&format!("cd /run/site; cp {file} /run/intact; printf '####' | dd of=$(ls {file}) bs=1 seek=90 conv=notrunc status=none")).ok();
            self.refuses("--init eth1", 1, words);
            self.0.sh(&format!("cd /run/site; cp /run/intact {file}")).ok();
        }
    }
}

#[test]
#[ignore = "needs root and tools"]
fn one_line_creates_a_cluster_and_uninstall_removes_what_it_has_added() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(true);
    let (sandbox, line) = (&machine.0, "--services --use-context --firewall eth1 --init eth1");
    machine.refuses(line, 1, "--services needs a Docker Engine");
    sandbox.sh("echo active >/run/swarm").ok();
    machine.refuses(line, 1, "the Docker Engine is in a Swarm");
    sandbox.sh("echo inactive >/run/swarm").ok();
    machine.refuses("--firewall eth0", 1, "add --public");
    machine.refuses("--firewall eth7", 1, "no interface eth7");
    machine.refuses("--version 9.9.0", 1, "has no repository");
    machine.refuses_changed(&[
        ("gossipd.gpg", "is not the key"),
        ("*/InRelease", "good signature"),
        ("*/gossipd_*.deb", "no intact packages"),
    ]);

    let before = machine.written();
    assert!(machine.install(&format!("{line} --dry-run")).ok().contains("would create a cluster"));
    assert_eq!(machine.written(), before);
    let first = machine.install(line);
    assert!(
        first.code == 0 && first.stdout.contains("signature good") && first.stdout.contains("gossipctl join-token"),
        "{first:#?}"
    );
    assert!(!format!("{first:?}").contains("GDTKN"), "{first:#?}");
    let state = sandbox
        .sh("gossipctl members; ufw status; docker context ls; apt-get -qq update; apt-cache policy gossipd")
        .ok();
    for text in ["10.130.27.207:7946", "gossipd-overlay on eth1", "gossipd *", SITE] {
        assert!(state.contains(text), "{text} in {state}");
    }

    let installed = machine.written();
    let second = sandbox.sh(&format!("script -qec 'sh /run/site/install.sh {line}' /dev/null")).ok();
    let token = sandbox.sh("gossipctl join-token -q worker").ok();
    let join = format!("--version {VERSION} --services --use-context --firewall eth1 --join 10.130.27.207:7946\r\n");
    assert!(second.contains("nothing to change") && second.contains(&join), "{second}");
    assert!(second.contains(&format!("\n    {}\r\n", token.trim())), "{second}");
    assert!(machine.install("--uninstall --dry-run").ok().contains("would remove gossipd"));
    assert_eq!(machine.written(), installed);

    let id = sandbox.sh("gossipctl members -q").ok();
    let uninstalled = machine.install("--uninstall");
    assert_eq!(uninstalled.code, 0);
    assert!(uninstalled.stdout.contains("the containers of tasks keep running"), "{uninstalled:#?}");
    let left =
        "ls /usr/bin/gossip* /etc/apt/*/gossipd* /etc/default/gossipd* 2>/dev/null; ufw status; docker context ls -q";
    assert_eq!(sandbox.sh(&format!("set +e; {left}")).ok(), "Status: inactive\ndefault\n");
    assert!(machine.install("--init eth1").ok().contains("in a cluster already"));
    assert_eq!(sandbox.sh("gossipctl members -q; ufw status").ok(), format!("{id}Status: inactive\n"));
}

#[test]
#[ignore = "needs root and tools"]
fn machine_without_apt_joins_with_the_tarball_and_prints_no_token() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(false);
    let manager = manager_beside(&machine.0);
    let token = manager.token("worker");
    fs::write(machine.0.path("/run/token"), format!("{token}\r\n")).unwrap();
    machine.refuses("--join 10.130.27.1", 1, "--join needs --token");
    for wrong in
        [format!("--join 10.130.27.1 {token}"), format!("--init eth1 --token={token}"), format!("--version {token}")]
    {
        assert!(!machine.refuses(&wrong, 2, "see --help").contains(&token));
    }
    machine.refuses_changed(&[("*/SHA256SUMS", "no good signature"), ("*/*.tar.gz", "does not have the checksum")]);

    let joined = machine.install("--join 10.130.27.1 --token-file /run/token");
    assert!(joined.code == 0 && !format!("{joined:?}").contains(&token), "{joined:#?}");
    assert!(manager.ctl(&["members"]).ok().contains("10.130.27.207:7946"));
    assert!(machine.0.path("/usr/lib/systemd/system/gossipd.service").exists());
    assert!(machine.install("--join 10.130.27.1").ok().contains("nothing to change"));
    machine.install("--uninstall").ok();
    let left = machine
        .0
        .sh("find /usr/bin /usr/lib/systemd /usr/share/gossipd /usr/lib/gossipd -name '*gossip*' 2>/dev/null || true")
        .ok();
    assert_eq!(left, "");
    assert!(
        machine.0.path("/var/lib/gossipd/cluster.json").exists()
            && machine.0.path("/etc/gossipd/gossipd.toml").exists()
    );
}

#[test]
#[ignore = "needs root and tools"]
fn token_is_typed_at_a_terminal_and_reaches_no_argument_and_no_console() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(false);
    let manager = manager_beside(&machine.0);
    let token = manager.token("worker");
    // Types a line when the question is on the screen. Stdout has all that the terminal shows.
    let answer = |typed: &str| {
        machine.0.sh(&format!(
            ": >/run/screen; {{ timeout 60 sh -c 'until grep -q paste /run/screen; do sleep 0.1; done'; echo {typed}; }} |
             script -qefc 'curl -fsSL {SITE}/install.sh | sh -s -- --join 10.130.27.1 && stty' /run/screen"
        ))
    };
    let cut = answer(&token[..40]);
    assert!(cut.code == 1 && cut.stdout.contains("cut off or mistyped"), "{cut:#?}");
    let joined = answer(&token).ok();
    assert!(!joined.contains(&token) && !joined.contains("-echo "), "{joined}");
    assert!(manager.ctl(&["members"]).ok().contains("10.130.27.207:7946"));
    assert_eq!(machine.0.sh("gossipctl leave").code, 0);

    // A service of the first boot writes to a terminal that is not its controlling terminal.
    let of_service = |options: &str| {
        machine.0.sh(&format!("script -qec 'setsid -w sh /run/site/install.sh {options}' /dev/null </dev/null"))
    };
    let unasked = of_service("--join 10.130.27.1");
    assert!(unasked.code == 1 && unasked.stdout.contains("--join needs --token"), "{unasked:#?}");
    let on_console = "mkdir /run/dev; mount --rbind /dev /run/dev; mount -t tmpfs none /dev; touch /dev/console
        for name in null urandom tty ptmx pts fd; do ln -s /run/dev/$name /dev/$name; done
        script -qec 'mount --bind $(tty) /dev/console && sh /run/site/install.sh --init eth1 >/dev/console 2>&1' /dev/null";
    fs::write(machine.0.path("/run/on-console"), on_console).unwrap();
    for log in [of_service("--init eth1"), machine.0.sh("unshare --mount sh -e /run/on-console </dev/null")] {
        let log = log.ok();
        assert!(log.contains("'gossipctl join-token worker' prints") && !log.contains("GDTKN"), "{log}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn upgrade_needs_the_option_goes_one_version_and_keeps_the_configuration() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(true);
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
    let (package, earlier) = (PACKAGE.1.display(), |steps: u32| format!("0.{}.0", minor - steps));
    let put = |version: &str| {
        let script = format!(
            "[ -d /run/old ] || dpkg-deb --raw-extract {package} /run/old; sed -i 's/^Version: .*/Version: {version}-1/' /run/old/DEBIAN/control
             dpkg-deb --root-owner-group -Znone --build /run/old /run/old.deb; dpkg --install /run/old.deb 2>&1"
        );
        machine.0.sh(&script).ok()
    };
    put(&earlier(2));
    machine.refuses(&format!("--version {VERSION}"), 1, &format!("--version {} first", earlier(1)));
    assert!(put(VERSION).contains("skips a version"));
    machine.refuses(&format!("--version {}", earlier(1)), 1, "the way back");

    assert!(!put(&earlier(1)).contains("skips a version"));
    machine.0.sh("echo '# mine' >>/etc/gossipd/gossipd.toml").ok();
    assert!(machine.install("").ok().contains("nothing to change"));
    // The packages of a folder, as the README installs them.
    let upgraded = machine
        .0
        .sh(&format!("cd /run/site/*/; cp {SOURCE}/deploy/install.sh .; sh install.sh --version {VERSION}"))
        .ok();
    assert!(upgraded.contains(&format!("gossipd {VERSION} is running")), "{upgraded}");
    let state = machine.0.sh("dpkg-query --show gossipd; tail -n 1 /etc/gossipd/gossipd.toml; ls /etc/apt/*/gossipd* 2>/dev/null || true").ok();
    assert_eq!(state, format!("gossipd\t{VERSION}-1\n# mine\n"));
}

#[test]
#[ignore = "needs root and tools"]
fn firewall_that_would_close_a_port_is_refused_at_a_terminal_and_named_elsewhere() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(true);
    let (sandbox, line) = (&machine.0, "--firewall eth1 --init eth1");
    let _web = sandbox.at(None, || TcpListener::bind("[::]:80").unwrap());
    sandbox.sh("ufw allow 2375/tcp").ok();
    for more in ["", "--dry-run"] {
        machine.refuses_at_terminal(&format!("{line} {more}"), &["ufw allow 80/tcp", "--keep-ports", "--close-ports"]);
    }
    assert_eq!(machine.install_at_terminal(&format!("{line} --close-ports --dry-run")).code, 0);

    let kept = machine.install_at_terminal(&format!("{line} --keep-ports")).ok();
    assert!(kept.contains("--keep-ports --join") && kept.contains("2375/tcp open to all"), "{kept}");
    assert_eq!(reach(sandbox, 80), EVERYWHERE);

    // The installed script is one that cannot list ports, as that of an earlier version.
    sandbox.sh("cd /usr/share/gossipd/ufw; sh setup.sh --undo; echo 'exit 2' >setup.sh").ok();
    let closed = machine.install(&format!("{line} --close-docker-tcp"));
    assert!(closed.code == 0 && closed.stderr.matches("ufw allow 80/tcp").count() == 1, "{closed:#?}");
    assert_eq!(reach(sandbox, 80), NOWHERE);
    assert!(!sandbox.sh("ufw status").ok().contains("2375"));
    assert!(machine.install_at_terminal(line).ok().contains("nothing to change"));
}

#[test]
#[ignore = "needs root and tools"]
fn package_that_ufw_removes_is_refused_at_a_terminal_and_named_elsewhere() {
    if !can_serve_site() {
        return;
    }
    let (machine, words) = (Machine::new(true), "removes the packages iptables-persistent,");
    // Without apt's lists, and with them.
    for prepare in [RIVAL_OF_UFW, "apt-get update"] {
        let prepared = machine.0.sh(prepare);
        assert_eq!(prepared.code, 0, "{prepared:#?}");
        machine.refuses_at_terminal("--firewall eth1", &[words, "apt-get install ufw"]);
    }
    let output = machine.install("--firewall eth1");
    assert!(output.code == 0 && output.stderr.contains(words), "{output:#?}");
    assert!(machine.install_at_terminal("--firewall eth1").ok().contains("nothing to change"));
}

#[test]
#[ignore = "needs root and tools"]
fn join_on_a_member_fails_only_if_the_host_is_of_another_cluster() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(false);
    let manager = manager_beside(&machine.0);
    let token = manager.token("worker");
    let line = format!("--join 10.130.27.1 --token '{}\r\n {}\n'", &token[..40], &token[40..]);
    assert_eq!(machine.install("--init eth1").code, 0);
    for more in ["--firewall eth1", "--dry-run"] {
        machine.refuses(
            &format!("{line} {more}"),
            1,
            "another cluster than 10.130.27.1. To move it, run 'gossipctl leave'",
        );
    }
    machine.0.sh("systemctl stop gossipd.service").ok();
    assert_eq!(machine.install(&line).code, 1);

    assert_eq!(machine.0.sh("gossipctl leave --force").code, 0);
    let joined = machine.install(&format!("--join 10.130.27.9 {line}"));
    assert!(joined.code == 0 && joined.stderr.contains("10.130.27.1 replaces 10.130.27.9"), "{joined:#?}");
    assert_eq!(manager.ctl(&["ca", "--rotate", "--wait", "2m"]).code, 0);
    let again = machine.install(&line).ok();
    assert!(again.contains("note: 10.130.27.1 is in the same cluster"), "{again}");
    machine.0.sh("ip -n private link set eth1 down").ok();
    let again = machine.install(&line).ok();
    assert!(again.contains("note: 10.130.27.1 does not answer"), "{again}");
}

#[test]
#[ignore = "needs root and tools"]
fn script_and_doctor_say_whether_programs_resolve_the_names() {
    if !can_use_namespaces(&[PROGRAMS, TOOLS, &["dnsmasq", "getent"]].concat()) {
        return;
    }
    let machine = Machine::new(false);
    let both = || [machine.install("--init eth1").stdout, machine.0.sh("gossipctl doctor").stdout];
    for said in both() {
        assert!(said.contains("do not resolve names") && said.contains("127.0.0.1:8600"), "{said}");
    }
    let forward = include_str!("../../docs/dns.md").lines().find(|line| line.starts_with("server=/")).unwrap();
    machine.0.sh(&format!("dnsmasq --conf-file=/dev/null --no-resolv --{forward}")).ok();
    for said in both() {
        assert!(said.contains("of this machine resolve names such as web.service.gossip.internal"), "{said}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn wrong_input_or_system_is_named_before_the_first_change() {
    if !can_serve_site() {
        return;
    }
    let machine = Machine::new(false);
    let secret = "s".repeat(25);
    let token = format!("GDTKN-1-{}-{secret}", "0".repeat(50));
    for (options, code, words) in [
        ("--init eth7", 1, "no interface eth7 on this machine: it has eth0 eth1"),
        ("--firewall eth7", 1, "it has eth0 eth1"),
        ("--init 10.130.27.307", 1, "--init takes an IP address or an interface"),
        ("--join http://swarm1 --token TOKEN", 1, "expected HOST or HOST:PORT"),
        ("--join swarm1 --token TOKENs", 1, "cut off or mistyped"),
        ("--join swarm1 --token-file TOKEN", 1, "--token-file takes the path of a file"),
        ("--join TOKEN", 2, "--join takes the address"),
        ("--keep-ports", 2, "needs --firewall"),
        ("--firewall eth1 --keep-ports --close-ports", 2, "exclude each other"),
    ] {
        for more in ["", " --dry-run"] {
            assert!(!machine.refuses(&(options.replace("TOKEN", &token) + more), code, words).contains(&secret));
        }
    }
    for address in ["eth1:7000", "10.130.27.207:7000", "fd00:130::2", "[fd00:130::2]:7000"] {
        machine.install(&format!("--dry-run --init '{address}'")).ok();
    }

    let snap =
        machine.0.sh("echo inactive >/run/swarm; mkdir -p /run/snap/bin; cd /run/snap/bin; cp /usr/local/sbin/docker .
        for tool in nft conntrack; do ln -s /bin/true $tool; done
        PATH=$PWD:$PATH sh /run/site/install.sh --dry-run --services --use-context");
    assert!(
        snap.code == 0 && snap.stderr.contains("is a snap") && !snap.stdout.contains("default context"),
        "{snap:#?}"
    );

    machine.0.sh("echo 'echo 32' >/usr/local/sbin/getconf; chmod +x /usr/local/sbin/getconf").ok();
    machine.refuses("", 1, "32-bit system");
    machine.refuses_at_terminal("--packages /run/site/*/", &["32-bit system"]);
}

#[test]
#[ignore = "slow"]
fn script_that_was_cut_off_runs_nothing() {
    let script = fs::read_to_string(format!("{SOURCE}/deploy/install.sh")).unwrap();
    let run = |end: usize| Output::of(command("sh").args(["-c", &script[..end], "sh", "--help"])).stdout;
    let whole = script.trim_end().len();
    assert!(run(whole).starts_with("Usage: "));
    for end in (0..whole).step_by(211).chain(whole - 70..whole) {
        assert_eq!(run(end), "", "{end}");
    }
}
