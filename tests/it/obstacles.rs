//! `gossipd validate` on the machine itself: it warns of what would stop a start, and of nothing that the running daemon holds.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;

use crate::harness::{GOSSIPD, Node, Output, command, free_port, is_root, wait_for, wait_for_output, with_fixed_port};

/// Runs `gossipd validate` with the paths of the node.
fn validate(node: &Node, more: &[&str]) -> Output {
    let mut validate = command(GOSSIPD);
    validate.args(["validate", "--config"]).arg(node.config_path());
    validate.arg("--state-dir").arg(node.state_dir()).arg("--socket").arg(node.socket());
    Output::of(validate.args(more))
}

#[track_caller]
fn assert_warns(node: &Node, more: &[&str], words: &str) {
    let output = validate(node, more);
    assert!(output.code == 0 && output.stderr.starts_with("Warning: ") && output.stderr.contains(words), "{output:?}");
    validate(node, &[more, &["--strict"]].concat()).fails(78, &[words]);
}

#[test]
fn setting_that_does_not_fit_this_machine_is_a_warning_and_fails_with_strict() {
    let mut node = Node::new("one");
    let (ip, dir) = (node.ip, node.dir().display().to_string());
    let taken = TcpListener::bind((ip, 0)).unwrap();
    let taken = taken.local_addr().unwrap();
    let free = format!("{ip}:{}", free_port(ip));
    fs::write(node.dir().join("token"), "PASTE-THE-TOKEN-HERE").unwrap();
    fs::write(node.dir().join("large"), vec![0; 2 << 20]).unwrap();
    let join = |file: &str| format!("join.remotes = ['{ip}']\njoin.token_file = '{file}'");

    for (config, words) in [
        ("api.group = 'no-such-group'".to_owned(), "api.group"),
        (format!("services_dir = '{dir}/servcies.d'"), "servcies.d"),
        (join(&format!("{dir}/token")), "join.token_file"),
        (join(&format!("{dir}/tokne")), "tokne"),
        (join(&format!("{dir}/large")), "larger than 1 MiB"),
        (format!("metrics.listen = '{taken}'"), "metrics.listen"),
        (format!("dns.listen = '{taken}'"), "dns.listen"),
        (format!("metrics.listen = '{free}'\ndns.listen = '{free}'"), "dns.listen"),
        (format!("listen_addr = '{taken}'"), "is in use"),
        ("advertise_addr = 'no-such-if0'".to_owned(), "advertise_addr"),
    ] {
        node.set_config(&config);
        assert_warns(&node, &[], words);
    }
    node.set_config(&format!("dns.listen = '{free}'"));
    validate(&node, &["--strict"]).ok();
    assert!(!node.state_dir().exists() && !node.socket().exists());
}

#[test]
fn token_file_that_is_a_pipe_is_left_to_the_daemon() {
    let manager = Node::started("manager");
    manager.init();
    let mut node = Node::new("one");
    let pipe = node.dir().join("token");
    Output::of(command("mkfifo").arg(&pipe)).ok();
    node.set_config(&format!("join.remotes = ['{}']\njoin.token_file = '{}'", manager.addr(), pipe.display()));

    // The writer waits for the first reader. If that were `validate`, the daemon would get no token.
    let token = manager.token("worker");
    let writer = std::thread::spawn(move || fs::write(pipe, token).unwrap());
    validate(&node, &["--listen-addr", &format!("{}:{}", node.ip, free_port(node.ip)), "--strict"]).ok();
    assert!(!writer.is_finished());
    node.start();
    wait_for_output(&manager, &["members"], " one ");
}

#[test]
fn path_that_stops_a_start_is_a_warning() {
    let assert_stops = |node: &mut Node, words: &str| {
        assert_ne!(node.run_to_exit().code, 0);
        assert_warns(node, &[], words);
    };
    let mut node = Node::new("one");
    fs::write(node.state_dir(), "").unwrap();
    assert_stops(&mut node, "is no directory");
    fs::remove_file(node.state_dir()).unwrap();

    fs::write(node.socket(), "").unwrap();
    assert_stops(&mut node, "is not a socket");
    fs::remove_file(node.socket()).unwrap();

    let other = UnixListener::bind(node.socket()).unwrap();
    assert_stops(&mut node, "another daemon serves");
    drop(other);

    fs::write(node.state_dir().join("cluster.json"), "{").unwrap();
    assert_stops(&mut node, "cluster.json is damaged");

    let first = Node::started("first");
    assert_stops(&mut Node::new("second").with_state_dir(first.state_dir()), "in use by another gossipd");
    assert_stops(&mut Node::new("long").with_socket(first.dir().join("s".repeat(120))), "cannot bind");
}

#[test]
fn ports_and_lock_of_the_running_daemon_are_no_warning() {
    let mut node = with_fixed_port(Node::new("one"));
    let ip = node.ip;
    node.set_config(&format!("metrics.listen = '{ip}:{}'\ndns.listen = '{ip}:{}'", free_port(ip), free_port(ip)));
    node.start();
    node.init();
    let addr = node.addr();
    let listen = ["--listen-addr", &addr.to_string()];
    validate(&node, &listen).ok();
    // Without the flags of the daemon, too.
    Output::of(command(GOSSIPD).args(["validate", "--config"]).arg(node.config_path())).ok();

    // Only root sees which ports the daemon has.
    let taken = TcpListener::bind((ip, 0)).unwrap();
    if is_root() && fs::read_link(format!("/proc/{}/fd/0", node.pid())).is_ok() {
        node.set_config(&format!("metrics.listen = '{}'", taken.local_addr().unwrap()));
        assert_warns(&node, &listen, "metrics.listen");
    }

    node.terminate();
    // A member needs no token.
    node.set_config(&format!("join.remotes = ['{ip}']\njoin.token_file = '{}/gone'", node.dir().display()));
    validate(&node, &listen).ok();
    let _other = TcpListener::bind(addr).unwrap();
    assert_warns(&node, &listen, "is in use");
}

#[test]
fn missing_services_directory_is_a_finding_only_if_services_went_with_it() {
    let mut node = Node::new("one");
    let (right, wrong) = (node.dir().join("services.d"), node.dir().join("servcies.d"));
    let mistyped = format!("services_dir = '{}'", wrong.display());
    let has_finding = |node: &Node| node.ctl(&["status"]).stdout.contains("services-invalid");
    let wait_for_no_finding =
        |node: &Node| wait_for("no finding", || if has_finding(node) { Err(String::new()) } else { Ok(()) });
    node.set_config(&mistyped);
    node.start();
    node.init();
    node.wait_for_log(&["WARN", "servcies.d"]);
    assert!(!has_finding(&node));

    fs::create_dir(&right).unwrap();
    fs::write(right.join("web.toml"), "[[service]]\nname = 'web'\nport = 80\n").unwrap();
    for is_corrected in [true, false] {
        node.set_config("");
        node.terminate_and_restart();
        wait_for_output(&node, &["endpoint", "ls"], "web");
        assert!(!has_finding(&node));
        node.set_config(&mistyped);
        node.terminate_and_restart();
        wait_for_output(&node, &["status"], "servcies.d is missing");
        // The next round corrects the configuration. The other remedy is a directory, and a reload.
        if !is_corrected {
            fs::create_dir(&wrong).unwrap();
            node.signal(nix::sys::signal::Signal::SIGHUP);
            wait_for_no_finding(&node);
        }
    }
}
