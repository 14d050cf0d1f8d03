//! The Debian package under a real systemd: with the unit's full sandboxing, the daemon starts, serves its group, is
//! restarted by the watchdog, and stops.

use std::fs;
use std::path::Path;

use crate::harness::{Output, wait_for};
use crate::package::{CHANGED_DIRS, PACKAGE, PROGRAMS};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces};

/// Boots systemd as PID 1 of its own process namespace, with `basic.target` and no other services.
const BOOT: &str = "
rm -f /etc/systemd/system/*.wants/* /usr/sbin/policy-rc.d /lib/systemd/system/sysinit.target.wants/*
rm -f /lib/systemd/system/sockets.target.wants/*udev*
ln -sf /dev/null /etc/systemd/system/network-online.target
cat >/run/boot.sh <<'END'
mount -t proc none /proc
mount -t sysfs none /sys
mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs -o mode=755 none /run
exec env container=sandbox /lib/systemd/systemd --system --unit=basic.target --log-target=console --show-status=0
END
unshare --mount --pid --ipc --cgroup --fork --kill-child sh /run/boot.sh </dev/null >/var/systemd.log 2>&1 &
echo $! >/run/systemd.pid
";

pub(crate) struct Machine(pub Sandbox);

impl Machine {
    pub(crate) fn boot() -> Self {
        let sandbox = Sandbox::new(CHANGED_DIRS, DROPLET);
        sandbox.sh(BOOT).ok();
        let machine = Self(sandbox);
        wait_for("systemd to boot", || {
            let state = machine.sh("systemctl is-system-running");
            match state.stdout.trim_end() {
                "running" | "degraded" => Ok(()),
                _ => Err(format!("{state:?}\n{}", machine.0.sh("cat /var/systemd.log").stdout)),
            }
        });
        machine
    }

    pub(crate) fn sh(&self, script: &str) -> Output {
        let first = "unshare=$(cat /run/systemd.pid); first=$(cat /proc/$unshare/task/$unshare/children)";
        let enter = "exec nsenter --target $first --mount --pid --ipc --cgroup sh -c \"$0\"";
        Output::of(self.0.command("sh").args(["-c", &format!("{first}; {enter}"), script]))
    }

    fn property(&self, name: &str) -> String {
        self.sh(&format!("systemctl show --property={name} --value gossipd")).ok().trim_end().to_owned()
    }
}

/// Containers keep the socket of the services agent, so systemd holds it while the agent restarts.
fn check_services_agent(machine: &Machine) {
    // `cargo test --workspace --test it` builds it beside the daemon.
    let program = Path::new(env!("CARGO_BIN_EXE_gossipd")).with_file_name("gossipctl-service");
    if !program.exists() {
        return crate::skip::skip("needs the services agent: cargo test --workspace --test it");
    }
    fs::copy(program, machine.0.path("/usr/bin/gossipctl-service")).unwrap();
    for unit in ["gossipd-services.service", "gossipd-services-api.socket", "gossipd-services-boot.service"] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/deploy").join(unit);
        fs::copy(file, machine.0.path(&format!("/lib/systemd/system/{unit}"))).unwrap();
    }
    machine.sh("echo OPTIONS=--docker=/run/engine >/etc/default/gossipd-services && systemctl daemon-reload").ok();
    let ask = || {
        wait_for("the agent", || {
            let socket = "/run/gossipd-services/docker.sock";
            let answer = machine.sh(&format!("curl -s --max-time 5 --unix-socket {socket} http://docker/v1.41/nodes"));
            if answer.stdout.contains("\"ManagerStatus\"") {
                Ok(machine.sh(&format!("stat -c %i {socket}")).ok())
            } else {
                Err(format!("{answer:?}\n{}", machine.sh("journalctl --no-pager --unit gossipd-services").stdout))
            }
        })
    };
    machine.sh("systemctl start gossipd-services").ok();
    let inode = ask();
    let boot = machine.sh("systemctl show --property=Result,ActiveState,Before gossipd-services-boot").ok();
    assert!(["=success", "=active", "docker.service"].iter().all(|text| boot.contains(text)), "{boot}");
    // The daemon passes the calls of other nodes to another socket in that folder.
    machine.sh("setpriv --reuid=gossipd --clear-groups test -x /run/gossipd-services").ok();
    machine.sh("systemctl restart gossipd-services").ok();
    assert_eq!(ask(), inode);
    machine.sh("systemctl stop gossipd-services-api.socket").ok();
    let state = machine.sh("systemctl is-active gossipd-services").stdout;
    assert_ne!(state, "active\n", "the agent ends with its socket");
}

#[test]
#[ignore = "needs root and tools"]
fn systemd_runs_the_sandboxed_unit_and_restarts_a_hung_daemon() {
    if !can_use_namespaces(&[PROGRAMS, &["systemctl", "setpriv", "curl"]].concat()) {
        return;
    }
    let machine = Machine::boot();
    fs::copy(&PACKAGE.1, machine.0.path("/var/gossipd.deb")).unwrap();
    let installed = machine.sh("dpkg --install /var/gossipd.deb");
    assert_eq!(installed.code, 0, "{installed:#?}");
    let log = || machine.sh("journalctl --no-pager --unit gossipd").stdout;
    // With Type=notify, `active` means that the daemon has reported READY=1.
    assert_eq!(machine.property("ActiveState"), "active", "{}", log());
    machine.sh("gossipctl init --listen-addr eth1 --advertise-addr eth1").ok();
    let id = machine.sh("gossipctl members -q").ok();
    let memory = machine.sh("gossipctl node inspect --pretty self | grep Memory:").ok();
    assert!(!memory.contains(" 0 "), "{memory}");

    // Only root and the group may connect to the socket.
    let as_nobody = |groups: &str| machine.sh(&format!("setpriv --reuid=nobody {groups} gossipctl members -q"));
    as_nobody("--clear-groups").fails(3, &["Permission denied", "group gossipd"]);
    assert_eq!(as_nobody("--groups=$(getent group gossipd | cut -d: -f3)").ok(), id);

    // An upgrade restarts the daemon with the same node id.
    let pid = machine.property("MainPID");
    assert_eq!(machine.sh("dpkg --install /var/gossipd.deb").code, 0);
    assert_ne!(machine.property("MainPID"), pid, "{}", log());
    assert_eq!(machine.sh("gossipctl members -q").ok(), id);

    check_services_agent(&machine);

    // A hung daemon is restarted by the watchdog.
    machine.sh("mkdir -p /run/systemd/system/gossipd.service.d").ok();
    machine.sh("printf '[Service]\\nWatchdogSec=2s\\n' >/run/systemd/system/gossipd.service.d/watchdog.conf").ok();
    machine.sh("systemctl daemon-reload && systemctl restart gossipd").ok();
    let pid = machine.property("MainPID");
    machine.sh(&format!("kill -STOP {pid}")).ok();
    wait_for("systemd to restart the daemon", || match machine.property("NRestarts").as_str() {
        "0" => Err(log()),
        _ => Ok(()),
    });
    wait_for("the member to be back", || {
        let members = machine.sh("gossipctl members -q");
        if members.stdout == id { Ok(()) } else { Err(format!("{members:?}\n{}", log())) }
    });
    assert_ne!(machine.property("MainPID"), pid);

    machine.sh("systemctl reload gossipd && systemctl stop gossipd").ok();
    assert_eq!((machine.property("ActiveState"), machine.property("Result")), ("inactive".into(), "success".into()));
    assert!(log().contains("gossipd stops reason=\"SIGTERM\""), "{}", log());
    assert_eq!(machine.sh("dpkg --purge gossipd").code, 0);
    assert_eq!(machine.sh("test ! -e /var/lib/gossipd && test ! -e /usr/bin/gossipd").code, 0);
}

/// An engine that accepts no connection. A client connects while the engine stops.
const ENGINE_UNITS: &str = "
cd /etc/systemd/system
printf '[Socket]\\nListenStream=/run/engine.sock\\n' >docker.socket
cat >docker.service <<END
[Unit]
Requires=docker.socket
[Service]
ExecStart=sleep infinity
ExecStopPost=-curl -s --max-time 1 --unix-socket /run/engine.sock http://docker/_ping
END
systemctl daemon-reload && systemctl start docker
";

#[test]
#[ignore = "needs root and tools"]
fn request_that_a_stopping_engine_has_missed_does_not_start_it_again() {
    if !can_use_namespaces(&[PROGRAMS, &["systemctl", "curl", "ss"]].concat()) {
        return;
    }
    let machine = Machine::boot();
    let wait_for_engine = |state: &str, connections: u32| {
        wait_for("the state of the engine, and its waiting connections", || {
            let found =
                machine.sh("systemctl is-active docker; set -- $(ss -Hxl src /run/engine.sock); echo $3").stdout;
            if found == format!("{state}\n{connections}\n") { Ok(()) } else { Err(found) }
        });
    };
    machine.sh(ENGINE_UNITS).ok();
    machine.sh("systemctl stop docker 2>&1").ok();
    wait_for_engine("active", 1);

    let name = "docker.socket.d/gossipd-services.conf";
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/deploy").join(name);
    machine.sh("mkdir -p /lib/systemd/system/docker.socket.d").ok();
    fs::copy(file, machine.0.path(&format!("/lib/systemd/system/{name}"))).unwrap();
    // Clients still wait for an engine that restarts.
    machine.sh("systemctl daemon-reload && systemctl restart docker").ok();
    wait_for_engine("active", 2);
    machine.sh("systemctl stop docker 2>&1").ok();
    wait_for_engine("inactive", 0);
}
