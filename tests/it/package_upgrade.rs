//! Upgrades, downgrades and removals of both Debian packages and of the tarball under a real systemd, while their units
//! are in use.

use std::path::Path;
use std::sync::LazyLock;

use serde_json::Value;
use testkit::packages::{BOTH, Packages};
use testkit::released_programs::released_programs;

use crate::boot::Machine;
use crate::harness::{present_programs, wait_for};
use crate::package::PROGRAMS;
use crate::sandbox::can_use_namespaces;
use crate::skip::skip;

static PRESENT: LazyLock<Packages> = LazyLock::new(|| Packages::present(present_programs(), BOTH));
static RELEASED: LazyLock<Option<Packages>> = LazyLock::new(|| Some(Packages::released(&released_programs()?)));

/// One instance of each unit that runs `gossipctl`.
const UNITS: [&str; 4] = ["gossipd-notify@ops", "gossipd-render@hosts", "gossipd-answer@disk", "gossipd-consul"];

/// Forms a cluster, and starts [`UNITS`]. The notifier `paused` is enabled but stopped. `render@lost` runs, but cannot start again.
const SET_UP: &str = r#"set -e
gossipctl init --advertise-addr eth1
cd /etc/gossipd
printf '#!/bin/sh\ncat >>/var/messages\n' | tee notify/ops notify/paused answer/disk
chmod 700 notify/* answer/*
echo 'OPTIONS=--for 1s' >notify/ops.env
touch /var/messages
for name in hosts lost; do printf 'TEMPLATE=hosts\nOUTPUT=/run/%s\nCOMMAND=true\n' $name >render/$name.env; done
systemctl enable --quiet gossipd-notify@paused
systemctl enable --quiet --now gossipd-notify@ops gossipd-render@hosts gossipd-render@lost gossipd-answer@disk gossipd-consul
mkdir /etc/systemd/system/gossipd-render@lost.service.d
printf '[Service]\nExecStartPre=/bin/false\n' >/etc/systemd/system/gossipd-render@lost.service.d/fail.conf
systemctl daemon-reload"#;

/// Starts a notifier with a drop-in. Its heartbeat writes its user id and its home folder.
const WITH_DYNAMIC_USER: &str = r#"set -e
cd /etc/gossipd/notify
printf '#!/bin/sh\necho "$(id -u) $HOME" >/run/notifier/seen\n' >dynamic
chmod 755 dynamic
echo 'OPTIONS=--heartbeat-command /etc/gossipd/notify/dynamic' >dynamic.env
folder=/etc/systemd/system/gossipd-notify@dynamic.service.d
mkdir $folder
printf '[Service]\nDynamicUser=yes\nSupplementaryGroups=gossipd\nRuntimeDirectory=notifier\n' >$folder/user.conf
systemctl daemon-reload
systemctl start gossipd-notify@dynamic"#;

/// What the engine does for a task that mounts the socket.
const MOUNT_SOCKET: &str = "touch /var/task.sock && mount --bind /run/gossipd-services/docker.sock /var/task.sock";

/// Packs the files of the package `gossipd` into a tarball, and installs that with the script in the same folder.
const INSTALL_TARBALL: &str = r#"set -e
cd /var/packages
version=$(dpkg-deb --field gossipd_*.deb Version | cut -d - -f 1)
name=gossipd-$version-$(uname -m)-linux
mkdir -p $name/packages
dpkg-deb --extract gossipd_*.deb $name/packages/gossipd
tar -c $name | gzip -1 >$name.tar.gz
sha256sum $name.tar.gz >>SHA256SUMS
sh install.sh --packages . --version $version"#;

fn can_run() -> bool {
    if !present_programs().join("gossipctl-service").exists() {
        skip("needs the services agent: cargo test --workspace --test it");
        return false;
    }
    can_use_namespaces(&[PROGRAMS, &["systemctl", "curl", "git"]].concat())
}

/// Boots a machine without a Docker Engine. The agent answers for the cluster all the same.
fn boot() -> Machine {
    let machine = Machine::boot();
    machine.sh("echo OPTIONS=--docker=/run/engine >/etc/default/gossipd-services").ok();
    machine.sh("for unit in docker.service docker.socket; do ln -sf /dev/null /etc/systemd/system/$unit; done").ok();
    machine
}

/// Boots a machine, installs the present packages, and runs [`SET_UP`].
fn boot_with_running_units() -> Machine {
    let machine = boot();
    install(&machine, &PRESENT);
    machine.sh(SET_UP).ok();
    machine
}

/// Runs a script that must succeed, but may warn. Returns what it has printed to stderr.
#[track_caller]
fn warnings_of(machine: &Machine, script: &str) -> String {
    let done = machine.sh(script);
    assert_eq!(done.code, 0, "{done:#?}");
    done.stderr
}

#[track_caller]
fn install(machine: &Machine, packages: &Packages) -> String {
    for name in BOTH {
        std::fs::copy(packages.file(name), machine.0.path(&format!("/var/{name}.deb"))).unwrap();
    }
    warnings_of(machine, "dpkg --install /var/gossipd.deb /var/gossipd-services.deb")
}

/// Returns what the script has printed to stderr.
#[track_caller]
fn install_tarball(machine: &Machine, packages: &Packages) -> String {
    machine.sh("rm -rf /var/packages && mkdir /var/packages").ok();
    for file in std::fs::read_dir(packages.folder()).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), machine.0.path("/var/packages").join(file.file_name())).unwrap();
    }
    warnings_of(machine, INSTALL_TARBALL)
}

fn ask_socket(machine: &Machine, socket: &str) -> Result<(), String> {
    let answer = machine.sh(&format!("curl -sS --max-time 5 --unix-socket {socket} http://docker/v1.41/nodes"));
    if answer.stdout.contains("ManagerStatus") { Ok(()) } else { Err(format!("{answer:?}")) }
}

fn mount_socket(machine: &Machine) {
    wait_for("the agent", || ask_socket(machine, "/run/gossipd-services/docker.sock"));
    machine.sh(MOUNT_SOCKET).ok();
}

fn state(machine: &Machine, unit: &str) -> String {
    machine.sh(&format!("systemctl is-active {unit}")).stdout.trim_end().to_owned()
}

/// The file of a unit's process. It ends with "(deleted)" if a package has replaced it since the start.
fn program_of(machine: &Machine, unit: &str) -> String {
    let link = format!("readlink /proc/$(systemctl show --property=MainPID --value {unit})/exe");
    machine.sh(&link).stdout.trim_end().to_owned()
}

#[track_caller]
fn wait_for_units_with_the_installed_program(machine: &Machine) {
    for unit in UNITS {
        wait_for(unit, || match program_of(machine, unit).as_str() {
            "/usr/bin/gossipctl" => Ok(()),
            other => Err(format!("it runs '{other}'")),
        });
    }
}

/// The names in the new alerts of all messages.
fn alerts(machine: &Machine) -> Vec<String> {
    let text = machine.sh("cat /var/messages").ok();
    let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let new = messages.flat_map(|message| message["new"].as_array().unwrap().clone());
    new.map(|alert| alert["name"].as_str().unwrap().to_owned()).collect()
}

/// Lets a service disappear, and waits for its alert. By then, the notifier has also sent any alert that was due before.
fn lose_service(machine: &Machine, name: &str) {
    let api = "curl -fsS --unix-socket /run/gossipd/gossipd.sock http://gossipd/v1";
    machine.sh(&format!("gossipctl endpoint add {name} --port 80")).ok();
    wait_for("the service", || {
        let services = machine.sh(&format!("{api}/status/services")).stdout;
        if services.contains(&format!(r#""name":"{name}","state":"ready""#)) { Ok(()) } else { Err(services) }
    });

    machine.sh(&format!("{api}/endpoints/{name}/remove -X POST")).ok();
    wait_for("the alert", || {
        let log = || machine.sh("journalctl --no-pager --unit gossipd-notify@ops").stdout;
        if alerts(machine).iter().any(|alert| alert == name) { Ok(()) } else { Err(log()) }
    });
}

#[test]
#[ignore = "needs root and tools"]
fn upgrade_from_the_released_packages_keeps_a_mounted_socket_and_restarts_running_units() {
    if !can_run() {
        return;
    }
    let Some(released) = &*RELEASED else { return };
    let machine = boot();
    install(&machine, released);
    machine.sh(SET_UP).ok();
    mount_socket(&machine);
    lose_service(&machine, "queue");

    let warnings = install(&machine, &PRESENT);
    assert!(warnings.contains("a unit of gossipd has not restarted"), "{warnings}");
    wait_for("the mounted socket", || ask_socket(&machine, "/var/task.sock"));
    wait_for_units_with_the_installed_program(&machine);
    lose_service(&machine, "mail");

    // The same holds for each later upgrade.
    install(&machine, &PRESENT);
    wait_for("the mounted socket", || ask_socket(&machine, "/var/task.sock"));
    wait_for_units_with_the_installed_program(&machine);
    lose_service(&machine, "cache");

    assert_eq!(alerts(&machine), ["queue", "mail", "cache"]);
    assert_eq!(state(&machine, "gossipd-notify@paused"), "inactive");
}

#[test]
#[ignore = "needs root and tools"]
fn upgrade_from_the_released_tarball_restarts_running_units_and_uninstall_stops_them() {
    if !can_run() {
        return;
    }
    let Some(released) = &*RELEASED else { return };
    let machine = boot();
    machine.sh("rm /usr/bin/apt-get").ok();
    install_tarball(&machine, released);
    machine.sh(SET_UP).ok();
    lose_service(&machine, "queue");

    let warnings = install_tarball(&machine, &PRESENT);
    assert!(warnings.contains("a unit of gossipd has not restarted"), "{warnings}");
    wait_for_units_with_the_installed_program(&machine);
    lose_service(&machine, "mail");
    assert_eq!(state(&machine, "gossipd-notify@paused"), "inactive");

    warnings_of(&machine, "sh /var/packages/install.sh --uninstall");
    assert_eq!(machine.sh("pgrep -a gossip").stdout, "");
    assert_eq!(alerts(&machine), ["queue", "mail"]);
}

#[test]
#[ignore = "needs root and tools"]
fn proxy_that_render_has_started_survives_upgrades() {
    if !can_run() {
        return;
    }
    let Some(released) = &*RELEASED else { return };
    let machine = boot();
    install(&machine, released);
    machine.sh(SET_UP).ok();
    machine
        .sh("printf 'TEMPLATE=hosts\\nOUTPUT=/run/web\\nCOMMAND=setsid -f sleep 7654\\n' >/etc/gossipd/render/web.env")
        .ok();
    machine.sh("systemctl start gossipd-render@web").ok();
    let proxy = || machine.sh("pgrep --full --exact 'sleep 7654'").stdout;
    let first = wait_for("the proxy", || Some(proxy()).filter(|id| !id.is_empty()).ok_or_else(String::new));

    for _ in 0..2 {
        install(&machine, &PRESENT);
        wait_for_units_with_the_installed_program(&machine);
        assert_eq!(program_of(&machine, "gossipd-render@web"), "/usr/bin/gossipctl");
        assert_eq!(proxy(), first);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn command_of_the_notifier_unit_gets_a_home_folder_as_root_and_as_a_dynamic_user() {
    if !can_run() {
        return;
    }
    let machine = boot_with_running_units();
    machine.sh("sed -i '1a echo $HOME >/var/home-of-command' /etc/gossipd/notify/ops").ok();
    lose_service(&machine, "queue");
    assert_eq!(machine.sh("cat /var/home-of-command").ok(), "/root\n");

    machine.sh(WITH_DYNAMIC_USER).ok();
    let seen = wait_for("the command", || {
        let seen = machine.sh("cat /run/notifier/seen");
        if seen.stdout.ends_with('\n') { Ok(seen.stdout) } else { Err(format!("{seen:?}")) }
    });
    let (user, home) = seen.trim_end().split_once(' ').unwrap();
    assert!(user != "0" && home == "/", "{seen}");
}

#[test]
#[ignore = "needs root and tools"]
fn downgrade_keeps_a_mounted_socket_and_restarts_running_units() {
    if !can_run() {
        return;
    }
    let Some(released) = &*RELEASED else { return };
    let machine = boot_with_running_units();
    machine.sh("systemctl stop gossipd-render@lost").ok();
    mount_socket(&machine);

    install(&machine, released);
    wait_for("the mounted socket", || ask_socket(&machine, "/var/task.sock"));
    wait_for_units_with_the_installed_program(&machine);
}

#[test]
#[ignore = "needs root and tools"]
fn removal_stops_the_units_of_gossipctl_and_a_new_installation_starts_them() {
    if !can_run() {
        return;
    }
    let machine = boot_with_running_units();
    wait_for_units_with_the_installed_program(&machine);

    warnings_of(&machine, "dpkg --remove gossipd-services gossipd");
    for unit in UNITS {
        assert_ne!(state(&machine, unit), "active", "{unit}");
    }
    assert_eq!(machine.sh("pgrep -a gossipctl").stdout, "");
    assert_eq!(alerts(&machine), [""; 0]);

    install(&machine, &PRESENT);
    wait_for_units_with_the_installed_program(&machine);

    warnings_of(&machine, "dpkg --purge gossipd-services gossipd");
    assert_eq!(machine.sh("find /etc/systemd/system -type l -name 'gossipd*'").ok(), "");
    machine.sh("test -x /etc/gossipd/notify/ops").ok();
}

#[test]
#[ignore = "needs root and tools"]
fn upgrade_and_removal_finish_within_a_unit_of_gossipctl() {
    if !can_run() {
        return;
    }
    let machine = boot_with_running_units();
    // A restart of the daemon ends the process group of an answer, so the program detaches dpkg.
    let program = r#"#!/bin/sh
setsid -f sh -c "dpkg $(cat); echo dpkg has exited with \$?" >/var/dpkg.out 2>&1 </dev/null
"#;
    std::fs::write(machine.0.path("/var/program"), program).unwrap();
    machine.sh("install -m 700 /var/program /etc/gossipd/answer/dpkg && systemctl start gossipd-answer@dpkg").ok();

    let run_and_follow_advice = |arguments: &str| {
        machine.sh(": >/var/dpkg.out").ok();
        wait_for("the offer", || {
            let asked = machine.sh(&format!("echo {arguments} | gossipctl ask dpkg --input -"));
            if asked.code == 0 { Ok(()) } else { Err(format!("{asked:?}")) }
        });
        let printed = wait_for("the end of dpkg", || {
            let printed = machine.sh("cat /var/dpkg.out").ok();
            if printed.contains("dpkg has exited") { Ok(printed) } else { Err(printed) }
        });
        assert!(printed.contains("dpkg has exited with 0"), "{printed}");
        machine.sh(printed.lines().find_map(|line| line.split_once("afterwards, run: ")).unwrap().1).ok();
    };

    run_and_follow_advice("--install /var/gossipd.deb");
    wait_for_units_with_the_installed_program(&machine);
    assert_eq!(program_of(&machine, "gossipd-answer@dpkg"), "/usr/bin/gossipctl");

    run_and_follow_advice("--remove gossipd-services gossipd");
    assert_eq!(machine.sh("pgrep -a gossipctl").stdout, "");
}

#[test]
#[ignore = "needs root and tools"]
fn new_installation_has_the_present_defaults_and_a_folder_for_services() {
    if !can_run() {
        return;
    }
    let Some(released) = &*RELEASED else { return };
    let check = |machine: &Machine| {
        machine.sh("test -d /etc/gossipd/services.d").ok();
        assert_eq!(machine.sh("cat /etc/gossipd/gossipd.toml").ok(), include_str!("../../deploy/gossipd.toml"));
    };
    // dpkg would fail at a question, as it has no input.
    let machine = boot();
    for packages in [&*PRESENT, released, &*PRESENT] {
        install(&machine, packages);
        check(&machine);
    }

    let machine = boot();
    machine.sh("rm /usr/bin/apt-get").ok();
    install_tarball(&machine, &PRESENT);
    check(&machine);
}

#[test]
#[ignore = "needs root and tools"]
fn installation_keeps_a_script_that_has_the_name_of_a_folder_for_the_units() {
    if !can_run() {
        return;
    }
    let machine = boot();
    machine.sh("mkdir -p /etc/gossipd && echo script >/etc/gossipd/notify").ok();
    install(&machine, &PRESENT);
    machine.sh("cd /etc/gossipd && grep -q script notify && test -d render && test -d answer").ok();
}

#[test]
fn each_unit_that_runs_gossipctl_is_restarted_and_stopped_by_the_package_and_the_install_script() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy");
    let read = |path: &Path| std::fs::read_to_string(deploy.join(path)).unwrap();
    let files = std::fs::read_dir(deploy.join("systemd")).unwrap().map(|entry| entry.unwrap().path());
    let units = files.filter(|file| file.is_file() && read(file).contains("\nExecStart=/usr/bin/gossipctl"));
    let patterns: Vec<_> =
        units.map(|unit| unit.file_name().unwrap().to_str().unwrap().replace("@.service", "@*")).collect();

    assert_eq!(patterns.len(), UNITS.len(), "{patterns:?}");
    for script in ["debian/postinst", "debian/prerm", "install.sh"] {
        for pattern in &patterns {
            assert!(read(Path::new(script)).contains(pattern), "{script} lacks {pattern}");
        }
    }
}
