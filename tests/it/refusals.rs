//! Errors of the host or the operator: taken ports, full and read-only disks, damaged state, invalid configuration and
//! addresses. gossipd must name the bad value and the fix, exit with the documented code, and lose no state.

use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use gossipd::api::{FindingCode, StatusReport};
use nix::sys::signal::Signal;

use crate::harness::{
    GOSSIPD, Node, Output, command, free_port, is_closed, is_root, unique_ip, wait_all_ready, wait_for, with_fixed_port,
};
use crate::skip::skip;

/// Exit codes of the daemon, as `gossipd --help` lists them.
const DAMAGED: i32 = 65;
const IN_USE: i32 = 69;
const CANNOT_CREATE: i32 = 73;
const CONFIGURATION: i32 = 78;

// ---- one daemon at a time -------------------------------------------------------------------------------------------

#[test]
fn second_daemon_with_the_same_socket_or_state_directory_is_refused() {
    let first = Node::started("first");
    first.init();
    let (id, socket) = (first.id(), first.socket());

    let mut second = Node::new("second").with_socket(&socket);
    let texts = ["another daemon serves", socket.to_str().unwrap(), "choose another --socket"];
    second.run_to_exit().fails(IN_USE, &texts);

    let state = first.state_dir();
    let mut third = Node::new("third").with_state_dir(&state);
    let texts = ["state directory", state.to_str().unwrap(), "in use by another gossipd", "--state-dir"];
    third.run_to_exit().fails(IN_USE, &texts);
    assert!(!third.socket().exists());

    // The first daemon is not affected.
    assert!(socket.exists());
    assert_eq!(first.id(), id);
    assert!(first.self_info().cluster.is_some());
}

#[test]
fn stale_socket_is_replaced_and_other_files_are_kept() {
    let mut node = Node::started("stale");
    node.kill();
    assert!(node.socket().exists(), "kill -9 leaves the socket");
    node.start();
    assert_eq!(node.terminate(), 0);
    assert!(!node.socket().exists());

    fs::write(node.socket(), "not a socket").unwrap();
    let socket = node.socket();
    node.run_to_exit().fails(CANNOT_CREATE, &[socket.to_str().unwrap(), "exists and is not a socket"]);
    assert_eq!(fs::read_to_string(&socket).unwrap(), "not a socket");
    fs::remove_file(&socket).unwrap();
    node.start();
}

// ---- ports ----------------------------------------------------------------------------------------------------------

#[test]
fn init_and_join_with_a_taken_port_are_refused_and_change_nothing() {
    let manager = Node::started("manager");
    manager.init();
    let (token, remote) = (manager.token("worker"), manager.addr().to_string());
    let node = Node::started("node");
    let addr = SocketAddr::from((node.ip, free_port(node.ip)));
    let text = addr.to_string();
    let attempts: [&[&str]; 2] =
        [&["init", "--listen-addr", &text], &["join", "--listen-addr", &text, "--token", &token, &remote]];
    let refused = |protocol: &str| {
        for args in attempts {
            let expected = format!("cannot listen on {addr} ({protocol}): the address is in use");
            node.ctl(args).fails(1, &[&expected, "another gossipd, dockerd or serf", "--listen-addr"]);
            assert!(node.self_info().cluster.is_none() && !node.is_member_on_disk());
        }
    };
    let udp = UdpSocket::bind(addr).unwrap();
    refused("UDP");
    drop(udp);
    let tcp = TcpListener::bind(addr).unwrap();
    refused("TCP");
    drop(tcp);
    assert_eq!(manager.members().unwrap().len(), 1);
    node.ctl(attempts[1]).ok();
    assert_eq!(node.addr(), addr);
    wait_all_ready(&[&manager, &node]);

    let other = Node::started("other");
    let elsewhere = other.ctl(&["init", "--listen-addr", "203.0.113.1"]);
    elsewhere.fails(1, &["cannot listen on 203.0.113.1", "no interface of this machine has that address"]);
    assert!(!other.is_member_on_disk());
}

#[test]
fn member_does_not_start_when_its_port_is_taken() {
    let mut node = with_fixed_port(Node::new("member"));
    node.start();
    node.init();
    let (id, generation, addr) = (node.id(), node.generation(), node.addr());
    assert_eq!(node.terminate(), 0);
    let udp = UdpSocket::bind(addr).unwrap();
    let expected = format!("cannot listen on {addr} (UDP): the address is in use");
    node.run_to_exit().fails(IN_USE, &[&expected]);
    assert!(!node.socket().exists() && node.is_member_on_disk());
    drop(udp);
    node.start();
    assert!(node.id() == id && node.addr() == addr && node.generation() > generation);
}

#[test]
fn member_starts_while_its_dns_and_metrics_ports_are_taken() {
    let mut node = Node::started("member");
    node.init();
    node.terminate();
    let taken = [(), ()].map(|()| TcpListener::bind((unique_ip(), 0)).unwrap());
    let [metrics, dns] = [0, 1].map(|at| taken[at].local_addr().unwrap());
    node.set_config(&format!("[metrics]\nlisten = \"{metrics}\"\n[dns]\nlisten = \"{dns}\"\n"));
    node.start();
    let listen_errors = || {
        let report: StatusReport = serde_json::from_str(&node.get("/v1/status").body).unwrap();
        report.findings.into_iter().find(|finding| finding.code == FindingCode::ListenFailed).map(|found| found.what)
    };
    let errors = listen_errors().unwrap();
    for expected in
        [format!("metrics.listen: cannot listen on {metrics}"), format!("dns.listen: cannot listen on {dns}")]
    {
        assert!(errors.contains(&expected), "{errors}");
    }
    drop(taken);
    wait_for("the addresses to be used", || listen_errors().map_or(Ok(()), Err));
    assert!([metrics, dns].iter().all(|addr| TcpStream::connect(addr).is_ok()));
}

#[test]
fn daemon_does_not_start_when_the_metrics_port_is_taken() {
    let taken = TcpListener::bind((unique_ip(), 0)).unwrap();
    let addr = taken.local_addr().unwrap();
    let mut node = Node::new("metrics").with_config(&format!("[metrics]\nlisten = \"{addr}\"\n"));
    node.run_to_exit().fails(IN_USE, &["metrics.listen: cannot listen on", &addr.to_string()]);
    drop(taken);
    node.start();
}

// ---- the disk -------------------------------------------------------------------------------------------------------

#[test]
fn daemon_does_not_start_when_it_cannot_create_its_directories() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let below = file.path().join("state");
    let cases = [below, PathBuf::from("/proc/gossipd-state"), PathBuf::from("/dev/null")];
    for path in cases {
        let mut node = Node::new("nowhere").with_state_dir(&path);
        node.run_to_exit().fails(CANNOT_CREATE, &["cannot create state directory", path.to_str().unwrap()]);
        assert!(!node.socket().exists());
    }
    let mut node = Node::new("no-socket").with_socket(file.path().join("sock"));
    node.run_to_exit().fails(CANNOT_CREATE, &["cannot create the directory of", "sock"]);
    let dir = tempfile::tempdir().unwrap();
    let long = dir.path().join("s".repeat(120));
    let mut node = Node::new("long").with_socket(&long);
    node.run_to_exit().fails(CANNOT_CREATE, &["cannot bind", long.to_str().unwrap()]);
}

/// Whether this host can mount a small file system for one daemon. If not, the test is skipped with the reason.
pub(crate) fn can_mount() -> bool {
    let is_allowed =
        is_root() && Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success());
    if !is_allowed {
        skip("needs root and unshare for a small file system");
    }
    is_allowed
}

/// A daemon whose state directory is a tmpfs of `pages` pages in the daemon's own mount namespace.
pub(crate) fn on_small_disk(name: &str, pages: usize) -> Option<Node> {
    if !can_mount() {
        return None;
    }
    let node = Node::new(name);
    let state = node.dir().join("state");
    fs::create_dir(&state).unwrap();
    let script = format!("mount -t tmpfs -o size={}k,mode=700 none \"$0\" && exec \"$@\"", pages * 4);
    let words = ["unshare", "-m", "--propagation", "private", "sh", "-c", &script, state.to_str().unwrap()];
    let mut node = node.wrapped_in(&words);
    node.start();
    Some(node)
}

/// The path, from outside, of the state directory in the daemon's mount namespace.
pub(crate) fn state_dir_of(node: &Node) -> PathBuf {
    let state = node.state_dir();
    Path::new("/proc").join(node.pid().to_string()).join("root").join(state.strip_prefix("/").unwrap())
}

/// Fills the file system of `dir` until only `pages` pages are free.
pub(crate) fn fill(dir: &Path, pages: u64) {
    const PAGE: [u8; 4096] = [0; 4096];
    let mut file = fs::File::create(dir.join("fill")).unwrap();
    let mut written: u64 = 0;
    while file.write_all(&PAGE).is_ok() {
        written += 1;
    }
    assert!(written >= pages, "{written} pages were free");
    file.set_len((written - pages) * 4096).unwrap();
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
#[ignore = "needs root"]
fn init_on_a_full_disk_fails_and_leaves_no_partial_state() {
    let Some(mut node) = on_small_disk("full", 16) else { return };
    let dir = state_dir_of(&node);
    let mut refusals = 0;
    // The disk becomes full at different points: at the first byte, or after some files were written.
    for pages in 0..12 {
        fill(&dir, pages);
        let output = node.ctl(&["init"]);
        if output.code == 0 {
            break;
        }
        refusals += 1;
        output.fails(1, &["cannot write", "No space left on device"]);
        let left = names(&dir);
        assert_eq!(left, ["fill", "lock", "node.json", "store.redb"], "with {pages} pages free");
        assert_eq!(node.self_info().cluster, None, "with {pages} pages free");
    }
    assert!(refusals >= 1);
    fs::remove_file(dir.join("fill")).unwrap();
    if node.self_info().cluster.is_none() {
        node.init();
    }
    assert_eq!(node.ctl(&["members", "-q"]).ok().lines().count(), 1);
    assert_eq!(node.terminate(), 0);
}

#[test]
#[ignore = "needs root"]
fn join_on_a_full_disk_fails_and_leaves_no_partial_state() {
    let Some(node) = on_small_disk("full", 16) else { return };
    let manager = Node::started("manager");
    manager.init();
    let (token, remote) = (manager.token("worker"), manager.addr().to_string());
    let addr = SocketAddr::from((node.ip, free_port(node.ip)));
    let listen = addr.to_string();
    let dir = state_dir_of(&node);
    let join = ["join", "--listen-addr", &listen, "--token", &token, &remote];
    for pages in 0..12 {
        fill(&dir, pages);
        let output = node.ctl(&join);
        if output.code == 0 {
            break;
        }
        output.fails(1, &["cannot write", "No space left on device"]);
        assert_eq!(names(&dir), ["fill", "lock", "node.json", "store.redb"], "with {pages} pages free");
        assert_eq!(node.self_info().cluster, None, "with {pages} pages free");
        assert!(is_closed(addr));
    }
    fs::remove_file(dir.join("fill")).unwrap();
    if node.self_info().cluster.is_none() {
        node.ctl(&join).ok();
    }
    wait_all_ready(&[&manager, &node]);
}

#[test]
#[ignore = "needs root"]
fn token_rotation_on_a_full_disk_fails_and_keeps_the_old_token() {
    let Some(node) = on_small_disk("full", 64) else { return };
    node.init();
    let worker = Node::started("worker");
    worker.join(&node, "worker");
    let token = node.token("worker");
    let dir = state_dir_of(&node);
    fill(&dir, 0);
    let output = node.ctl(&["join-token", "worker", "--rotate"]);
    output.fails(1, &["cannot write", "store.redb", "No space left on device"]);
    assert_eq!(node.token("worker"), token);
    // The node stays a member, and can admit nodes, because a token without `--max-uses` needs no write.
    let other = Node::started("other");
    other.join(&node, "worker");
    wait_all_ready(&[&node, &worker, &other]);
    fs::remove_file(dir.join("fill")).unwrap();
    node.ctl(&["join-token", "worker", "--rotate"]).ok();
    assert_ne!(node.token("worker"), token);
}

/// Codes of the findings that make `node` degraded.
fn degraded(node: &Node) -> Vec<String> {
    let codes = node.get("/v1/health").json()["degraded"].clone();
    serde_json::from_value(codes).unwrap()
}

/// Waits until `gossipctl status` and `/v1/health` of `node` report the finding `storage` (or do not report it).
#[track_caller]
fn wait_storage_finding(node: &Node, is_reported: bool) {
    wait_for(&format!("{} to report storage: {is_reported}", node.name), || {
        let status = node.ctl(&["status"]);
        let (in_status, in_health) =
            (status.stdout.contains("storage"), degraded(node).contains(&"storage".to_owned()));
        if [in_status, in_health] == [is_reported; 2] { Ok(()) } else { Err(format!("{status:#?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn node_with_a_full_disk_reports_it_and_confirms_no_writes() {
    let Some(worker) = on_small_disk("full", 64) else { return };
    let manager = Node::started("manager");
    manager.init();
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    wait_storage_finding(&worker, false);
    let dir = state_dir_of(&worker);
    fill(&dir, 0);
    wait_storage_finding(&worker, true);
    let doctor = worker.ctl(&["doctor"]);
    assert!(doctor.code == 11 && doctor.stdout.contains("storage"), "{doctor:#?}");
    assert_eq!(worker.get("/v1/health?strict=true").status, 503);
    let wait_until_told = |is_failing| {
        wait_for("the manager to learn of the disk", || {
            let member = manager.member(&worker.id()).unwrap();
            let status = manager.ctl(&["status"]).stdout;
            let is_named = status.contains("warning   members-storage   gossipd cannot write to its disk on full: ");
            if [member.cannot_store(), is_named] == [is_failing; 2] {
                Ok(())
            } else {
                Err(format!("{member:?}\n{status}"))
            }
        });
    };

    // The worker applies the spec entry, but does not confirm it, because it cannot store it.
    let id = worker.id();
    let drain = |availability| manager.ctl(&["node", "update", "--availability", availability, "--wait=2s", &id]);
    let output = drain("drain");
    assert!(output.stderr.contains("have not confirmed it yet") && output.stderr.contains(&id), "{output:#?}");
    assert_eq!(worker.member(&id).unwrap().availability, Some(gossipd::record::Availability::Drain));
    wait_until_told(true);

    // From now on, nothing waits for it. The command returns before its timeout.
    let began = std::time::Instant::now();
    let output = manager.ctl(&["register", "set", "--wait=10m", "color", "blue"]);
    assert!(output.code == 1 && output.stderr.contains(&id), "{output:#?}");
    assert!(began.elapsed() < std::time::Duration::from_secs(600));
    let output = manager.ctl(&["node", "drain", &id]);
    assert!(output.code == 0 && output.stderr.contains("cannot write to their disks"), "{output:#?}");

    fs::remove_file(dir.join("fill")).unwrap();
    wait_storage_finding(&worker, false);
    wait_until_told(false);
    // The worker then stores the earlier spec entries without a new request.
    wait_for("a confirmation", || {
        let output = drain("pause");
        if output.code == 0 && output.stderr.is_empty() { Ok(()) } else { Err(format!("{output:#?}")) }
    });
    assert!(worker.log().contains("the store can be written again"), "{}", worker.log());
}

#[test]
#[ignore = "needs root"]
fn member_starts_on_a_full_disk_and_reports_it() {
    if !can_mount() {
        return;
    }
    let mut node = Node::started("full");
    node.init();
    let before = node.generation();
    assert_eq!(node.terminate(), 0);
    let state = node.state_dir();
    let script = "mkdir \"$0.copy\" && cp -a \"$0\"/. \"$0.copy\" && mount -t tmpfs -o size=8m,mode=700 none \"$0\" \
        && cp -a \"$0.copy\"/. \"$0\" && { cat /dev/zero > \"$0/fill\" 2>/dev/null; exec \"$@\"; }";
    let words = ["unshare", "-m", "--propagation", "private", "sh", "-c", script, state.to_str().unwrap()];
    let mut node = node.wrapped_in(&words);
    node.start();
    assert!(node.generation() > before);
    wait_storage_finding(&node, true);
}

#[test]
#[ignore = "needs root"]
fn init_and_leave_on_a_read_only_disk_fail_with_the_reason() {
    let Some(node) = on_small_disk("fixed", 16) else { return };
    let dir = state_dir_of(&node);
    let state = node.state_dir();
    let inside = |words: &[&str]| {
        let pid = node.pid().to_string();
        Output::of(Command::new("nsenter").args(["-t", &pid, "-m"]).args(words).arg(&state)).ok();
    };
    // A bind mount on top. The file system below cannot become read-only, because a file in it is open for writing.
    let make_read_only = || {
        inside(&["mount", "--bind", state.to_str().unwrap()]);
        inside(&["mount", "-o", "remount,bind,ro"]);
    };
    let make_writable = || inside(&["umount"]);
    make_read_only();
    node.ctl(&["init"]).fails(1, &["cannot write", "node.json", "Read-only file system"]);
    assert_eq!(names(&dir), ["lock", "node.json", "store.redb"]);
    assert_eq!(node.self_info().cluster, None);
    make_writable();
    node.init();
    let worker = Node::started("worker");
    worker.join(&node, "worker");
    wait_all_ready(&[&node, &worker]);
    make_read_only();
    wait_storage_finding(&node, true);
    // The node cannot store that it stays out, so it does not begin to leave.
    node.ctl(&["leave", "--force"]).fails(1, &["cannot write", "node.json", "Read-only file system"]);
    assert!(node.self_info().cluster.is_some());
    let left = node.ctl(&["leave", "--force", "--rejoin"]);
    left.fails(1, &["this node has left, but a restart would bring it back", "Read-only file system"]);
    make_writable();
}

#[test]
#[ignore = "needs root"]
fn daemon_does_not_start_with_a_read_only_state_directory() {
    if !is_root() || !Command::new("unshare").args(["-m", "true"]).status().is_ok_and(|status| status.success()) {
        return skip("needs root and unshare for a read-only file system");
    }
    let node = Node::new("fixed");
    let state = node.dir().join("state");
    fs::create_dir(&state).unwrap();
    let script = "mount -t tmpfs -o mode=700 none \"$0\" && mount -o remount,ro \"$0\" && exec \"$@\"";
    let words = ["unshare", "-m", "--propagation", "private", "sh", "-c", script, state.to_str().unwrap()];
    let mut node = node.wrapped_in(&words);
    let output = node.run_to_exit();
    output.fails(CANNOT_CREATE, &["cannot ", state.to_str().unwrap(), "Read-only file system"]);
}

#[test]
#[ignore = "needs root"]
fn state_directory_of_another_user_is_refused() {
    if !is_root() {
        return skip("needs root to give a directory to another user");
    }
    let mut node = Node::new("foreign");
    let state = node.state_dir();
    fs::create_dir(&state).unwrap();
    std::os::unix::fs::chown(&state, Some(65_534), None).unwrap();
    let texts = [state.to_str().unwrap(), "belongs to user nobody (uid 65534)", "user root (uid 0)", "--state-dir"];
    node.run_to_exit().fails(CANNOT_CREATE, &texts);
    assert_eq!(names(&state), [""; 0]);
    std::os::unix::fs::chown(&state, Some(0), None).unwrap();
    node.start();
}

#[test]
fn missing_database_is_reported_and_a_damaged_one_prevents_the_start() {
    let manager = Node::started("manager");
    manager.init();
    let mut worker = Node::started("worker");
    worker.join(&manager, "worker");
    worker.ctl(&["network", "attach", "web"]).ok();
    manager.ctl(&["node", "update", "--availability", "drain", "--wait=20s", &worker.id()]).ok();
    assert_eq!(worker.terminate(), 0);

    let store = worker.state_dir().join("store.redb");
    let path = store.to_str().unwrap().to_owned();
    let good = fs::read(&store).unwrap();
    fs::write(&store, &good[..good.len() / 2]).unwrap();
    worker.run_to_exit().fails(DAMAGED, &[&path, "is damaged", "move it away", "attachments and endpoints are lost"]);
    assert_eq!(fs::metadata(&store).unwrap().len(), good.len() as u64 / 2, "as it was");

    for is_empty in [false, true] {
        fs::remove_file(&store).unwrap();
        if is_empty {
            fs::write(&store, b"").unwrap();
        }
        worker.start();
        let status = worker.ctl(&["status"]);
        assert!(status.stdout.contains("store-lost") && status.stdout.contains(&path), "{status:#?}");
        worker.wait_for_log(&[" ERROR ", &path, "missing or empty"]);
        // The worker gets the spec entry from the manager.
        let id = worker.id();
        wait_for("the spec entry", || {
            let availability = worker.member(&id)?.availability;
            if availability == Some(gossipd::record::Availability::Drain) {
                Ok(())
            } else {
                Err(format!("{availability:?}"))
            }
        });
        assert_eq!(worker.terminate(), 0);
    }
    worker.start();
    assert!(!worker.ctl(&["status"]).stdout.contains("store-lost"));
}

#[test]
fn damaged_state_file_prevents_the_start_and_is_not_changed() {
    let mut node = Node::started("damaged");
    node.init();
    let id = node.id();
    assert_eq!(node.terminate(), 0);
    type Damage = fn(&str) -> String;
    let damages: [(&str, Damage); 6] = [
        ("cut short", |text| text[..text.len() / 2].to_owned()),
        ("empty", |_| String::new()),
        ("garbage", |_| "\u{0}\u{1}\u{2} not json".to_owned()),
        ("of a later format", |text| text.replacen("\"format\": 1", "\"format\": 9", 1)),
        ("of another shape", |_| "{\"format\": 1}".to_owned()),
        ("a list", |_| "[]".to_owned()),
    ];
    for file in ["cluster.json", "node.json"] {
        let path = node.state_dir().join(file);
        let good = fs::read_to_string(&path).unwrap();
        for (name, damage) in damages {
            let bad = damage(&good);
            assert_ne!(bad, good, "{name}");
            fs::write(&path, &bad).unwrap();
            let [what, remedy] = if name == "of a later format" {
                ["was written by a later version of gossipd", "install that version"]
            } else {
                ["is damaged or of another version", "restore it from a backup"]
            };
            let text = node.run_to_exit().fails(DAMAGED, &[&format!("{} {what}", path.display()), remedy]);
            assert_eq!(fs::read_to_string(&path).unwrap(), bad, "{file} {name}: the file was changed");
            // The error must not contain keys from the file.
            let secret = good.split('"').find(|word| word.len() >= 64).unwrap_or("no secret");
            assert!(!text.contains(secret), "{text}");
        }
        fs::write(&path, &good).unwrap();
    }
    node.start();
    assert_eq!(node.id(), id);
    assert!(node.self_info().cluster.is_some());
}

#[test]
fn mismatched_keys_and_certificates_prevent_the_start() {
    let mut node = Node::started("damaged");
    node.init();
    assert_eq!(node.terminate(), 0);
    let path = node.state_dir().join("cluster.json");
    let good = fs::read_to_string(&path).unwrap();
    let mut stored: serde_json::Value = serde_json::from_str(&good).unwrap();
    for key in ["certificate", "ca_certificate", "private_key"] {
        let before = stored[key].take();
        stored[key] = format!("00{}", &before.as_str().unwrap()[2..]).into();
        fs::write(&path, stored.to_string()).unwrap();
        node.run_to_exit().fails(DAMAGED, &[path.to_str().unwrap()]);
        stored[key] = before;
    }
    fs::write(&path, &good).unwrap();
    node.start();
}

#[test]
fn cluster_state_of_another_node_id_prevents_the_start() {
    let mut node = Node::started("lost");
    node.init();
    assert_eq!(node.terminate(), 0);
    // Without node.json, the node gets a new id, which does not match the certificate in cluster.json.
    let path = node.state_dir().join("node.json");
    let good = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    node.run_to_exit().fails(DAMAGED, &["cluster.json"]);
    fs::write(&path, good).unwrap();
    node.start();
    assert!(node.self_info().cluster.is_some());
}

// ---- configuration --------------------------------------------------------------------------------------------------

#[test]
fn invalid_configuration_prevents_the_start() {
    let file = |node: &Node| node.config_path().to_str().unwrap().to_owned();
    // Configuration, and texts in the error.
    let syntax = [
        ("colour = \"red\"", ["unknown field `colour`", "state_dir"]),
        ("[api]\ncolour = 1", ["unknown field `colour`", "write_uids"]),
        ("[protocol]\nprobe_period = 1", ["unknown field `probe_period`", "probe_period_ms"]),
        ("port = \"many\"", ["port", "invalid type"]),
        ("port = 70000", ["port", "70000"]),
        ("port = ", ["port", "line 1"]),
        ("[api]\nwrite_uids = [\"root\"]", ["write_uids", "invalid type"]),
    ];
    for (config, texts) in syntax {
        let mut node = Node::new("bad").with_config(config);
        let path = file(&node);
        let output = node.run_to_exit().fails(CONFIGURATION, &[&path]);
        for text in texts {
            assert!(output.contains(text), "{text:?} in {output}");
        }
        assert!(!node.socket().exists() && !node.state_dir().exists(), "{config}");
    }
    let values = [
        ("on_terminate = \"explode\"", "on_terminate = \"explode\": expected stop or leave"),
        ("availability = \"away\"", "availability = \"away\": "),
        ("data_path_addr = \"a/b\"", "data_path_addr = \"a/b\": "),
        ("[api]\nmode = \"0666\"", "api.mode = \"0666\": every user of this machine could write"),
        ("[api]\nmode = \"rw\"", "api.mode = \"rw\": expected an octal mode"),
        ("[api]\ngroup = \"no-such-group\"", "api.group = \"no-such-group\": there is no such group"),
        ("[metrics]\nlisten = \"here\"", "metrics.listen = \"here\": "),
        ("[protocol]\nprobe_period_ms = 1", "protocol.probe_period_ms = \"1\": expected 20 to 60000"),
        ("[protocol]\nprobe_rtt_ms = 5000", "protocol.probe_rtt_ms = \"5000\": must be below probe_period_ms"),
        ("[protocol]\ndatagram_bytes_max = 100", "protocol.datagram_bytes_max = \"100\": expected 1000 to 8952"),
        ("[join]\nremotes = [\"a:1\"]", "join.token_file is missing: join.remotes and join.token_file go together"),
    ];
    for (config, text) in values {
        let mut node = Node::new("bad").with_config(config);
        node.run_to_exit().fails(CONFIGURATION, &[text]);
    }
    let mut node = Node::new("bad");
    for filter in ["gossipd=loud", "inf", ""] {
        node.set_log_filter(filter);
        node.run_to_exit().fails(CONFIGURATION, &[&format!("log.filter = {filter:?}: "), "MODULE=LEVEL"]);
    }
    for (flags, code, text) in [
        (
            ["--on-terminate", "explode"],
            CONFIGURATION,
            "on_terminate (--on-terminate) = \"explode\": expected stop or leave",
        ),
        (["--log-format", "xml"], CONFIGURATION, "log.format (--log-format) = \"xml\": expected text or json"),
        (["--advertise-addr", "10.0.0"], CONFIGURATION, "advertise_addr (--advertise-addr) = \"10.0.0\": "),
        (["--log", "!!"], CONFIGURATION, "log.filter (--log) = \"!!\": \"!!\" is no directive; expected LEVEL"),
        (
            ["--data-path-addr", "lo:80"],
            CONFIGURATION,
            "data_path_addr (--data-path-addr) = \"lo:80\": \"lo:80\" has a port",
        ),
        (["--colour", "red"], 2, "--colour"),
    ] {
        Node::new("bad").with_flags(&flags).run_to_exit().fails(code, &[text]);
    }
}

#[test]
fn unreadable_configuration_prevents_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let run = |path: &Path| Output::of(command(GOSSIPD).arg("run").arg("--config").arg(path));
    let missing = dir.path().join("missing.toml");
    let path = missing.to_str().unwrap();
    run(&missing).fails(CONFIGURATION, &["cannot read configuration", path, "No such file or directory"]);
    run(dir.path()).fails(CONFIGURATION, &["cannot read configuration", dir.path().to_str().unwrap()]);
    let binary = dir.path().join("binary.toml");
    fs::write(&binary, [0xff, 0xfe, 0x00]).unwrap();
    run(&binary).fails(CONFIGURATION, &[binary.to_str().unwrap()]);
    // The path can also come from the environment.
    let mut by_environment = command(GOSSIPD);
    Output::of(by_environment.arg("run").env("GOSSIPD_CONFIG", &missing)).fails(CONFIGURATION, &[path]);
}

#[test]
fn unknown_interface_is_refused_with_a_list_of_the_existing_ones() {
    let node = Node::started("named");
    for flag in ["--listen-addr", "--advertise-addr", "--data-path-addr"] {
        let output = node.ctl(&["init", flag, "nosuch0"]);
        output.fails(1, &["there is no interface \"nosuch0\"; interfaces here: ", "127.0.0.1 on lo"]);
    }
    let bad = node.ctl(&["init", "--listen-addr", "10.0.0"]);
    bad.fails(1, &["\"10.0.0\" is neither an IP address nor an interface name"]);
    for unroutable in ["0.0.0.0", "255.255.255.255"] {
        let output = node.ctl(&["init", "--advertise-addr", unroutable]);
        let output = output.fails(1, &[&format!("{unroutable} cannot be advertised: others cannot reach it")]);
        assert_eq!(output.lines().count(), 1, "{output}");
    }
    let unknown = node.ctl(&["init", "--listen-addr", "nosuch0"]).fails(1, &["nosuch0"]);
    assert_eq!(unknown.matches("127.0.0.1 on lo").count(), 1, "the list is printed once: {unknown}");
    node.ctl(&["init", "--data-path-addr", "127.0.0.1:80"]).fails(1, &["\"127.0.0.1:80\" has a port"]);
    node.ctl(&["init", "--listen-addr", ""]).fails(2, &["--listen-addr"]);
    assert!(node.self_info().cluster.is_none() && !node.is_member_on_disk());
    node.init();
}

#[test]
fn certificate_expiry_out_of_range_is_refused() {
    let node = Node::started("short");
    node.ctl(&["init", "--cert-expiry", "soon"]).fails(2, &["--cert-expiry", "soon"]);
    node.ctl(&["init", "--cert-expiry", "0s"]).fails(2, &["--cert-expiry", "must not be zero"]);
    node.ctl(&["init", "--cert-expiry", "59m"])
        .fails(1, &["cert expiry \"59m\": expected a duration from 1h to 20 years"]);
    node.ctl(&["init", "--cert-expiry", "21years"])
        .fails(1, &["cert expiry \"21years\": expected a duration from 1h to 20 years"]);
    assert!(node.self_info().cluster.is_none() && !node.is_member_on_disk());
    node.ctl(&["init", "--cert-expiry", "720h"]).ok();
    let end = node.self_info().cluster.unwrap().certificate_expires_at;
    let end = humantime::parse_rfc3339(&end).unwrap();
    let left = end.duration_since(std::time::SystemTime::now()).unwrap().as_secs() / 3_600;
    assert!((700..=720).contains(&left), "{left} hours");
}

#[test]
fn suspicious_addresses_are_logged_as_warnings() {
    let mut waiting = Node::new("waiting").with_config("advertise_addr = \"nosuch0\"\n");
    waiting.start();
    waiting.wait_for_log(&[" WARN ", "there is no interface \"nosuch0\"", "key=\"advertise_addr\""]);

    let (translated, other) = (Node::started("translated"), Node::started("other"));
    let wait_warning = |node: &Node, advertise: &str, warning: &str| {
        node.ctl(&["init", "--advertise-addr", advertise]).ok();
        node.wait_for_log(&[warning]);
    };
    wait_warning(&translated, "198.51.100.1", "the advertised address is on no interface of this machine");
    wait_warning(&other, "127.0.0.1", "the advertised address is not the one listened on");
    let plain = Node::started("plain");
    plain.init();
    assert!(!plain.log().contains(" WARN "), "{}", plain.log());
}

#[test]
fn empty_environment_variables_are_ignored() {
    let mut node = Node::new("named");
    let words = [
        "env",
        "GOSSIPD_CONFIG=",
        "GOSSIPD_LISTEN_ADDR=",
        "GOSSIPD_ADVERTISE_ADDR=",
        "GOSSIPD_PORT=",
        "GOSSIPD_LOG=",
        "GOSSIPD_LOG_FORMAT=",
        "GOSSIPD_ON_TERMINATE=",
        "GOSSIPD_STATE_DIR=",
        "GOSSIPD_SOCKET=",
    ];
    node = node.wrapped_in(&words);
    node.start();
    node.init();
    let mut version = node.ctl_command(&["version"]);
    assert!(Output::of(version.env("GOSSIPD_SOCKET", "")).ok().contains("gossipd "));
    // An empty value of a flag is an error.
    Node::new("bad")
        .with_flags(&["--log-format", ""])
        .run_to_exit()
        .fails(CONFIGURATION, &["log.format (--log-format)"]);
    // Errors about environment variables name the corresponding flag.
    let mut command = command(GOSSIPD);
    Output::of(command.arg("run").args(["--config", "/dev/null"]).env("GOSSIPD_LOG_FORMAT", "xml"))
        .fails(CONFIGURATION, &["log.format (--log-format) = \"xml\": expected text or json"]);
}

// ---- SIGHUP ---------------------------------------------------------------------------------------------------------

#[test]
fn sighup_reloads_the_log_filter_and_keeps_it_if_the_file_is_invalid() {
    let mut node = Node::new("logged");
    node.set_log_filter("info");
    node.start();
    node.init();
    let addr = node.addr();
    let failed = "gossipd_connections_total{result=\"failed\"}";
    // Causes a log line at DEBUG: a TCP connection without TLS.
    let fail_connection = || {
        let before = node.metric(failed).unwrap_or_default();
        let _ = TcpStream::connect(addr).unwrap().write_all(b"hello\r\n\r\n");
        wait_for("the connection to fail", || {
            let now = node.metric(failed).unwrap_or_default();
            if now > before { Ok(()) } else { Err(format!("{now}")) }
        });
    };
    let debug_lines = || node.log().lines().filter(|line| line.contains(" DEBUG ")).count();
    let until_logged = |text: &str| {
        wait_for(&format!("{text:?} in the log"), || {
            let log = node.log();
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    };
    let write_config = |text: &str| fs::write(node.config_path(), text).unwrap();
    fail_connection();
    assert_eq!(debug_lines(), 0, "{}", node.log());

    write_config("[log]\nfilter = \"gossipd=debug\"\n");
    node.signal(Signal::SIGHUP);
    until_logged("log filter reloaded");
    let before = debug_lines();
    fail_connection();
    wait_for("DEBUG lines", || if debug_lines() > before { Ok(()) } else { Err(node.log()) });

    for (broken, text) in [
        ("[log\nfilter", "gossipd.toml"),
        ("[log]\nfilter = \"gossipd=loud\"\n", "gossipd=loud"),
        ("colour = 1\n", "colour"),
    ] {
        let warned = node.log().matches("log filter not reloaded; the old one stays").count();
        write_config(broken);
        node.signal(Signal::SIGHUP);
        wait_for("a warning", || {
            let log = node.log();
            let again = log.matches("log filter not reloaded; the old one stays").count() > warned;
            if again && log.contains(text) { Ok(()) } else { Err(log) }
        });
        let before = debug_lines();
        fail_connection();
        wait_for("DEBUG lines as before", || if debug_lines() > before { Ok(()) } else { Err(node.log()) });
    }
    write_config("[log]\nfilter = \"error\"\n");
    node.signal(Signal::SIGHUP);
    wait_for("no more log lines", || {
        let before = node.log().len();
        fail_connection();
        if node.log().len() == before { Ok(()) } else { Err(node.log()) }
    });
    assert!(node.self_info().cluster.is_some());
}
