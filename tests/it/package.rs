//! The Debian package: its contents, installation, removal and purge.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use testkit::packages::Packages;

use crate::harness::{GOSSIPCTL, GOSSIPD, Output, command, present_programs, wait_for};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces, has_programs, missing_programs};

/// Programs that are needed to build the package and to install it in a sandbox.
pub(crate) const PROGRAMS: &[&str] =
    &["cargo-deb", "strip", "dpkg", "dpkg-shlibdeps", "systemd-sysusers", "runuser", "ip", "unshare", "nsenter"];
/// Directories that dpkg changes.
pub(crate) const CHANGED_DIRS: &[&str] = &["/etc", "/usr", "/var"];

/// The package with the programs under test. It is built once for all tests.
pub(crate) static PACKAGE: LazyLock<(Packages, PathBuf)> = LazyLock::new(|| {
    let packages = Packages::present(present_programs(), &["gossipd"]);
    let file = packages.file("gossipd");
    (packages, file)
});

/// Writes the manual pages and completions of both programs, as `deploy/build-packages.sh` does.
fn generate(dir: &Path) {
    for program in [GOSSIPD, GOSSIPCTL] {
        Output::of(command(program).arg("generate").arg(dir)).ok();
    }
}

fn package() -> &'static str {
    PACKAGE.1.to_str().unwrap()
}

#[test]
#[ignore = "needs bash"]
fn completions_and_manual_pages_are_generated() {
    let dir = tempfile::tempdir().unwrap();
    generate(dir.path());
    let pages = fs::read_dir(dir.path().join("man")).unwrap().map(|entry| entry.unwrap().path());
    let mut pages: Vec<_> = pages.collect();
    pages.sort();
    let names: Vec<_> = pages.iter().map(|page| page.file_name().unwrap().to_str().unwrap()).collect();
    for name in ["gossipd.1", "gossipd-run.1", "gossipctl.1", "gossipctl-node-update.1"] {
        assert!(names.contains(&name), "{name} is missing: {names:?}");
    }
    for page in &pages {
        let text = fs::read_to_string(page).unwrap();
        assert!(text.contains(".SH SYNOPSIS") && !text.contains(".SH EXTRA"), "{}", page.display());
        assert_eq!(text.matches(".nf\n").count(), text.matches(".fi\n").count(), "{}", page.display());
        if missing_programs(&["man"]).is_empty() {
            let shown = Output::of(command("man").args(["--warnings", "-l"]).arg(page).env("LC_ALL", "C.UTF-8")).ok();
            assert!(shown.contains("SYNOPSIS"), "{shown}");
        }
    }
    for (shell, check, files) in [
        ("bash", "bash", ["bash/gossipctl", "bash/gossipd"]),
        ("zsh", "zsh", ["zsh/_gossipctl", "zsh/_gossipd"]),
        ("fish", "fish", ["fish/gossipctl.fish", "fish/gossipd.fish"]),
    ] {
        for file in files {
            let path = dir.path().join(file);
            assert!(fs::metadata(&path).unwrap().len() > 100, "{file}");
            if has_programs(&[check]) {
                Output::of(command(check).arg("-n").arg(&path)).ok();
            }
        }
        // `gossipctl completions` prints the same as the packaged file.
        let printed = Output::of(command(GOSSIPCTL).args(["completions", shell])).ok();
        assert_eq!(printed, fs::read_to_string(dir.path().join(files[0])).unwrap());
    }
    if has_programs(&["bash"]) {
        tab_completes_commands_and_names();
    }
    Output::of(command(GOSSIPCTL).args(["completions", "tcsh"])).fails(2, &["tcsh", "bash, elvish, fish"]);
}

fn tab_completes_commands_and_names() {
    let node = crate::harness::Node::started("swarm1");
    node.init();
    let script = "source <(\"$0\" completions bash); COMP_TYPE=9; PATH=${0%/*}:$PATH
        tab() { COMP_WORDS=(\"$@\"); COMP_CWORD=$(($# - 1)); _clap_complete_gossipctl gossipctl \"${@: -1}\"; echo ${COMPREPLY[@]}; }
        tab gossipctl node dr; tab gossipctl node drain sw; tab gossipctl network inspect ho";
    let completed =
        command("bash").args(["-c", script, GOSSIPCTL]).env("GOSSIPD_SOCKET", node.socket()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&completed.stdout), "drain\nswarm1\nhost\n", "{completed:?}");
}

/// The latest glibc that Debian 12 and Ubuntu 22.04 have in common with this project.
const GLIBC_MAX: (u32, u32) = (2, 34);

#[test]
#[ignore = "needs readelf"]
fn programs_need_no_later_glibc_than_the_supported_distributions_have() {
    if !has_programs(&["readelf"]) {
        return;
    }
    for program in [GOSSIPD, GOSSIPCTL] {
        let versions = Output::of(command("readelf").args(["--wide", "--version-info", program])).ok();
        let needed = versions.split("GLIBC_").skip(1).filter_map(|rest| {
            let version: String = rest.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect();
            let mut parts = version.split('.').map_while(|part| part.parse::<u32>().ok());
            Some((parts.next()?, parts.next()?))
        });
        let latest = needed.max().expect("the program is linked with glibc");
        assert!(latest <= GLIBC_MAX, "{program} needs glibc {}.{}", latest.0, latest.1);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn package_installs_removes_and_purges_cleanly() {
    if !can_use_namespaces(PROGRAMS) {
        return;
    }
    let sandbox = Sandbox::new(CHANGED_DIRS, DROPLET);
    let exists = |path: &str| sandbox.path(path).exists();
    let dpkg = |option: &str, what: &str| {
        let done = Output::of(sandbox.command("dpkg").args(["--force-confold", option, what]));
        assert_eq!(done.code, 0, "{done:#?}");
        done.stdout + &done.stderr
    };
    dpkg("--install", package());
    for path in [
        "/usr/bin/gossipctl",
        "/usr/share/bash-completion/completions/gossipctl",
        "/usr/share/gossipd/gossipd.toml",
        "/usr/share/gossipd/ufw/setup.sh",
        "/usr/share/gossipd/cloud-init/user-data.yaml",
        "/usr/lib/sysusers.d/gossipd.conf",
        "/usr/lib/systemd/system/system.slice",
        "/etc/needrestart/conf.d/gossipd-package.conf",
        "/etc/ufw/applications.d/gossipd-overlay",
    ] {
        assert!(exists(path), "{path}");
    }
    // dpkg may be configured not to install manual pages, so only the contents of the package are checked.
    let contents = Output::of(command("dpkg-deb").args(["--contents", package()])).ok();
    assert!(contents.contains(" ./usr/share/man/man1/gossipctl-node-update.1.gz\n"), "{contents}");
    sandbox.sh("systemd-analyze verify --man=no /lib/systemd/system/gossipd.service").ok();
    sandbox.sh("systemd-analyze verify --man=no /lib/systemd/system/gossipd-shutdown.service").ok();
    sandbox.sh("cd /usr/lib/systemd/system; systemd-analyze verify --man=no gossipd-seeds*").ok();
    let conffiles = sandbox.sh("dpkg-query --show --showformat='${Conffiles}\n' gossipd").ok();
    for path in ["/etc/gossipd/gossipd.toml", "/etc/ufw/applications.d/gossipd "] {
        assert!(conffiles.contains(path), "{conffiles}");
    }
    // The unit is enabled, though systemd is not running.
    assert!(sandbox.path("/etc/systemd/system/multi-user.target.wants/gossipd.service").is_symlink());

    check_unprivileged_daemon(&sandbox);

    // A second installation keeps the changed configuration.
    let config = sandbox.path("/etc/gossipd/gossipd.toml");
    let changed = fs::read_to_string(&config).unwrap() + "port = 7947\n";
    fs::write(&config, &changed).unwrap();
    dpkg("--install", package());
    assert_eq!(fs::read_to_string(&config).unwrap(), changed);

    dpkg("--remove", "gossipd");
    assert!(!exists("/usr/bin/gossipd") && !exists("/usr/share/gossipd"));
    assert!(exists("/var/lib/gossipd/cluster.json"), "the state is kept until purge");
    assert_eq!(fs::read_to_string(&config).unwrap(), changed);

    dpkg("--purge", "gossipd");
    for path in ["/var/lib/gossipd", "/etc/gossipd", "/run/gossipd", "/etc/ufw/applications.d/gossipd"] {
        assert!(!exists(path), "{path}");
    }
    let left = sandbox.sh("find /etc /usr /var/lib -name '*gossip*' -not -path '*/dpkg/*' -xdev || true").ok();
    let ours = |line: &&str| sandbox.path(line).exists() && !Path::new(line).exists();
    assert_eq!(left.lines().filter(ours).collect::<Vec<_>>(), Vec::<&str>::new());
}

/// needrestart evaluates the file as Perl, after its own table of exceptions.
#[test]
#[ignore = "needs perl"]
fn needrestart_defers_the_daemon_and_no_other_unit() {
    if !has_programs(&["perl"]) {
        return;
    }
    let script = r#"use strict; my %nrconf = (override_rc => { qr(^docker) => 0 }); my $rules = shift;
        eval do { local (@ARGV, $/) = $rules; <> }; die $@ if $@;
        my $table = $nrconf{override_rc};
        for my $unit (@ARGV) { print "$unit\n" if grep { $unit =~ /$_/ && !$table->{$_} } keys %$table }"#;
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/needrestart/gossipd-package.conf");
    let units = ["docker.service", "gossipd.service", "gossipd-consul.service", "gossipd-services.service"];
    let deferred = Output::of(command("perl").args(["-e", script, file]).args(units)).ok();
    assert_eq!(deferred, "docker.service\ngossipd.service\n");
}

/// A restart announces itself to the other nodes. A stop would show as a failure there, or as a leave.
#[test]
#[ignore = "needs root and tools"]
fn package_upgrade_restarts_the_daemon_once_and_stops_nothing() {
    if !can_use_namespaces(PROGRAMS) {
        return;
    }
    let sandbox = Sandbox::new(CHANGED_DIRS, DROPLET);
    // The same scripts and files as an earlier version. These stand-ins for systemd's programs write down their calls.
    let upgraded = sandbox.sh(&format!(
        "dpkg-deb --raw-extract {package} /run/old
             sed -i 's/^Version: .*/Version: 0.1.0-1/' /run/old/DEBIAN/control
             dpkg-deb --root-owner-group -Znone --build /run/old /run/old.deb
             for name in systemctl deb-systemd-invoke; do
               printf '#!/bin/sh\\necho \"$@\" >>/run/calls\\n' >/usr/local/sbin/$name
               chmod 755 /usr/local/sbin/$name
             done
             dpkg --install /run/old.deb
             rm -f /run/calls
             mkdir -p /run/systemd/system
             dpkg --install {package}",
        package = package()
    ));
    assert_eq!(upgraded.code, 0, "{upgraded:#?}");
    let calls = sandbox.sh("cat /run/calls").ok();
    let of_daemon: Vec<_> = calls.lines().filter(|call| call.contains("gossipd.service")).collect();
    assert_eq!(of_daemon, ["restart gossipd.service"], "{calls}");
    assert!(!calls.contains("stop"), "{calls}");
}

/// Runs the daemon as user `gossipd` without capabilities: port 7946, and the API socket for its group.
fn check_unprivileged_daemon(sandbox: &Sandbox) {
    // The directories that systemd creates for StateDirectory= and RuntimeDirectory=.
    sandbox.sh("install -d -o gossipd -g gossipd -m 700 /var/lib/gossipd").ok();
    sandbox.sh("install -d -o gossipd -g gossipd -m 755 /run/gossipd").ok();
    sandbox
        .sh("setsid runuser -u gossipd -- gossipd run </dev/null >/run/gossipd.log 2>&1 & echo $! >/run/gossipd.pid")
        .ok();
    let ctl = |args: &str| sandbox.sh(&format!("gossipctl {args}"));
    wait_for("the daemon to answer", || {
        let version = ctl("version");
        if version.code == 0 && version.stderr.is_empty() {
            return Ok(());
        }
        Err(format!("{version:?}\n{}", sandbox.sh("cat /run/gossipd.log").stdout))
    });
    let socket = fs::metadata(sandbox.path("/run/gossipd/gossipd.sock")).unwrap();
    assert!(socket.file_type().is_socket());
    let id = |what: &str| -> u32 { sandbox.sh(&format!("id {what} gossipd")).ok().trim().parse().unwrap() };
    assert_eq!((socket.uid(), socket.gid()), (id("-u"), id("-g")));
    assert_eq!(socket.permissions().mode() & 0o777, 0o660);
    ctl("init --listen-addr eth1 --advertise-addr eth1").ok();
    assert!(ctl("members").ok().contains("10.130.27.207:7946"));
    sandbox.sh("kill $(pidof gossipd)").ok();
    wait_for("the daemon to exit", || match sandbox.sh("pidof gossipd").code {
        0 => Err("it is running".to_owned()),
        _ => Ok(()),
    });
}

/// The `ufw status` output in `deploy/README.md` equals the tested one.
#[test]
fn firewall_rules_in_the_deployment_guide_are_as_tested() {
    let read = |path: &str| fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let text = read("deploy/README.md");
    let status = read("tests/it/snapshots/it__ufw__gossip_is_open_on_the_private_interface_only-3.snap");
    let status = status.splitn(3, "---\n").nth(2).unwrap();
    assert!(text.contains(&format!("ufw status verbose\n{status}```")), "{status}");
}

/// Runs its arguments with stand-ins for `cargo` and `dpkg-deb`, in the folder `$0`. Prints the builds, the packages, and the programs of the tarball.
const WITH_STAND_INS: &str = r#"
mkdir "$0/bin"
cat >"$0/bin/cargo" <<'end'
#!/bin/sh -e
[ "$1" = build ] || exec touch "$CARGO_TARGET_DIR/packages/$3.deb"
echo "$*" >>"$CARGO_TARGET_DIR/builds"
programs='gossipd gossipctl gossipctl-service'
case $* in *gossip-sim*) programs=gossip-sim ;; esac
mkdir -p "$CARGO_TARGET_DIR/dist"; cd "$CARGO_TARGET_DIR/dist"
for name in $programs; do printf '#!/bin/sh\nmkdir -p $2/man; touch $2/man/a.1\n' >$name; chmod +x $name; done
end
printf '#!/bin/sh\nmkdir -p $3/usr/bin; touch $3/usr/bin/gossipd\n' >"$0/bin/dpkg-deb"
chmod +x "$0"/bin/*
PATH=$0/bin:$PATH CARGO_TARGET_DIR=$0 "$@" "$0/packages" >/dev/null
cat "$0/builds"; ls "$0"/packages; tar -tf "$0"/packages/*.tar.gz | grep '/bin/.'
"#;

#[test]
#[ignore = "needs sed, tar and gzip"]
fn simulator_is_a_package_and_in_the_tarball_unless_an_option_leaves_it_out() {
    let build = |options: &[&str]| {
        let dir = tempfile::tempdir().unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/build-packages.sh");
        Output::of(command("sh").args(["-ec", WITH_STAND_INS]).arg(dir.path()).arg(script).args(options))
    };

    let all = build(&[]).ok();
    assert!(all.contains("--package gossip-sim") && all.contains("/bin/gossip-sim"), "{all}");
    assert!(all.contains("gossip-sim.deb"), "{all}");

    let without = build(&["--no-simulator"]).ok();
    assert!(without.contains("/bin/gossipctl-service") && !without.contains("gossip-sim"), "{without}");

    build(&["--no-sim"]).fails(2, &["usage"]);
}
