//! The unit, sysusers and tmpfiles files of `deploy/systemd`, checked with systemd's tools, and the daemon's
//! `sd_notify` messages.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::harness::{GOSSIPD, Node, Output, command, form_cluster, is_root, wait_all_ready};
use crate::sandbox::has_programs;
use crate::skip::skip;

/// Highest allowed exposure level of `systemd-analyze security`, in tenths. Lower is better.
const EXPOSURE_MAX: &str = "20";
const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/systemd");

/// Writes a copy of the unit that runs the daemon under test.
fn write_unit(dir: &Path) -> PathBuf {
    let text = fs::read_to_string(format!("{DEPLOY}/gossipd.service")).unwrap();
    let path = dir.join("gossipd.service");
    fs::write(&path, text.replace("/usr/bin/gossipd", GOSSIPD)).unwrap();
    path
}

#[test]
#[ignore = "needs systemd-analyze"]
fn unit_file_is_valid_and_sandboxed() {
    if !has_programs(&["systemd-analyze"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let unit = write_unit(dir.path());
    Output::of(command("systemd-analyze").args(["verify", "--man=no"]).arg(&unit)).ok();
    let threshold = format!("--threshold={EXPOSURE_MAX}");
    let security = ["security", "--offline=true", "--no-pager", &threshold];
    let found = Output::of(command("systemd-analyze").args(security).arg(&unit)).ok();
    println!("{}", found.lines().last().unwrap_or_default());
}

#[test]
fn units_are_protected_from_busy_neighbours_and_their_slice_covers_their_memory() {
    let value = |file: &str, key: &str| -> i32 {
        let text = fs::read_to_string(format!("{DEPLOY}/{file}")).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.unwrap().trim_end_matches('M').parse().unwrap()
    };
    let units = ["gossipd.service", "../../services/deploy/gossipd-services.service"];
    for unit in units {
        // With -1000, not even a leak would end the process.
        assert!((-999..0).contains(&value(unit, "OOMScoreAdjust")), "{unit}");
        assert!(value(unit, "CPUWeight") > 100 && value(unit, "IOWeight") > 100, "{unit}");
    }
    let needed: i32 = units.iter().map(|unit| value(unit, "MemoryLow")).sum();
    assert!(value("system.slice", "MemoryLow") >= needed);
}

#[test]
#[ignore = "needs systemd-analyze"]
fn slice_of_the_package_protects_memory_and_lowers_no_value_of_an_operator() {
    if !has_programs(&["systemd-analyze"]) {
        return;
    }
    for (own_file, expected_mib) in
        [(None, 128_u64), (Some("system.slice"), 8_192), (Some("system.slice.d/00-database.conf"), 8_192)]
    {
        let etc = tempfile::tempdir().unwrap();
        fs::create_dir(etc.path().join("system.slice.d")).unwrap();
        if let Some(file) = own_file {
            fs::write(etc.path().join(file), "[Slice]\nMemoryLow=8G\n").unwrap();
        }
        let mut verify = command("systemd-analyze");
        verify.env("SYSTEMD_LOG_LEVEL", "debug").env("SYSTEMD_UNIT_PATH", format!("{}:{DEPLOY}", etc.path().display()));
        let dump = Output::of(verify.args(["verify", "--man=no", "system.slice"]).current_dir("/")).stdout;
        let found = dump.lines().find_map(|line| line.trim().strip_prefix("MemoryLow: "));
        assert_eq!(found, Some((expected_mib << 20).to_string().as_str()), "{own_file:?}");
    }
}

#[test]
#[ignore = "needs systemd-sysusers and systemd-tmpfiles"]
fn sysusers_and_tmpfiles_create_user_and_directories() {
    if !has_programs(&["systemd-sysusers", "systemd-tmpfiles"]) {
        return;
    }
    if !is_root() {
        return skip("needs root to change the owner of files");
    }
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    for folder in ["etc/gossipd", "usr/lib/sysusers.d", "usr/lib/tmpfiles.d"] {
        fs::create_dir_all(root.join(folder)).unwrap();
    }
    fs::copy(format!("{DEPLOY}/sysusers.d/gossipd.conf"), root.join("usr/lib/sysusers.d/gossipd.conf")).unwrap();
    fs::copy(format!("{DEPLOY}/tmpfiles.d/gossipd.conf"), root.join("usr/lib/tmpfiles.d/gossipd.conf")).unwrap();
    fs::write(root.join("etc/gossipd/join-token"), "GDTKN-1-x").unwrap();
    let at_root = format!("--root={}", root.display());
    // The second run must succeed too, and change nothing.
    for _ in 0..2 {
        assert_eq!(Output::of(command("systemd-sysusers").args([&at_root, "gossipd.conf"])).code, 0);
        assert_eq!(Output::of(command("systemd-tmpfiles").args([&at_root, "--create", "gossipd.conf"])).code, 0);
    }
    let users = fs::read_to_string(root.join("etc/passwd")).unwrap();
    let user: Vec<_> = users.lines().find(|line| line.starts_with("gossipd:")).unwrap().split(':').collect();
    assert_eq!(&user[4..], ["gossipd, membership daemon", "/var/lib/gossipd", "/usr/sbin/nologin"]);
    let (uid, gid): (u32, u32) = (user[2].parse().unwrap(), user[3].parse().unwrap());
    for (path, owner, mode) in
        [("var/lib/gossipd", uid, 0o700), ("run/gossipd", uid, 0o755), ("etc/gossipd/join-token", 0, 0o640)]
    {
        let found = fs::metadata(root.join(path)).unwrap();
        assert_eq!((found.uid(), found.gid(), found.permissions().mode() & 0o777), (owner, gid, mode), "{path}");
    }
}

/// The service manager's socket for `sd_notify` messages.
struct NotifySocket {
    socket: UnixDatagram,
}

impl NotifySocket {
    fn next(&self) -> Result<String, String> {
        let mut buffer = [0; 256];
        let length = loop {
            match self.socket.recv(&mut buffer) {
                // A socket with a time-out is interrupted when its process is stopped and continued.
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                received => break received.map_err(|error| error.to_string())?,
            }
        };
        Ok(String::from_utf8_lossy(&buffer[..length]).trim_end().to_owned())
    }

    /// The next message that is not `WATCHDOG=1`.
    fn next_except_watchdog(&self) -> String {
        loop {
            let message = self.next().unwrap();
            if message != "WATCHDOG=1" {
                return message;
            }
        }
    }

    /// Receives `count` messages, which must all be `WATCHDOG=1`.
    fn expect_watchdog(&self, count: usize) {
        for _ in 0..count {
            assert_eq!(self.next().unwrap(), "WATCHDOG=1");
        }
    }
}

/// A daemon with `WATCHDOG_USEC` set to `limit`. The socket buffers about ten unread messages.
fn supervised(name: &str, limit: Duration) -> (Node, NotifySocket) {
    let node = Node::new(name);
    let path = node.dir().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let notify = format!("NOTIFY_SOCKET={}", path.display());
    let limit = format!("WATCHDOG_USEC={}", limit.as_micros());
    (node.wrapped_in(&["env", &notify, &limit]), NotifySocket { socket })
}

#[test]
fn service_manager_gets_ready_watchdog_and_stopping_notifications() {
    let (mut node, manager) = supervised("notified", Duration::from_secs(3));
    node.start();
    assert_eq!(manager.next().unwrap(), "READY=1");
    manager.expect_watchdog(3);
    // On a member, the protocol task sends the watchdog messages.
    let other = Node::started("other");
    node.init();
    other.join(&node, "worker");
    manager.expect_watchdog(3);
    assert_eq!(node.terminate(), 0);
    assert_eq!(manager.next_except_watchdog(), "STOPPING=1");

    // READY=1 comes when the daemon is back in the cluster and the API answers.
    node.start();
    assert_eq!(manager.next_except_watchdog(), "READY=1");
    assert!(node.self_info().cluster.is_some());
    wait_all_ready(&[&node, &other]);
}

#[test]
fn hung_daemon_sends_no_watchdog_notifications() {
    let (mut node, manager) = supervised("hanging", Duration::from_millis(100));
    node.start();
    form_cluster(std::slice::from_ref(&node));
    assert_eq!(manager.next().unwrap(), "READY=1");
    manager.expect_watchdog(1);
    node.signal(Signal::SIGSTOP);
    // Read the messages from before the stop. Then none may come for 8 watchdog periods.
    manager.socket.set_read_timeout(Some(Duration::from_millis(800))).unwrap();
    while manager.next().is_ok() {}
    manager.socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    node.signal(Signal::SIGCONT);
    manager.expect_watchdog(3);
}
