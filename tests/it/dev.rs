//! `gossipd dev`: starts a local cluster and removes all of its processes and files at the end.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::browser::Browser;
use crate::harness::{GOSSIPCTL, GOSSIPD, Output, command, wait_for};
use crate::sandbox::has_programs;
use crate::web::http;

pub(crate) struct Dev {
    child: Child,
    output: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

impl Dev {
    /// Starts `gossipd dev` with `TMPDIR` set to `tmp`.
    pub(crate) fn start(tmp: &Path, args: &[&str]) -> Self {
        let mut command = command(GOSSIPD);
        command.arg("dev").args(args).env("TMPDIR", tmp).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let output = Arc::new(Mutex::new(String::new()));
        let sink = Arc::clone(&output);
        let reader = thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                sink.lock().unwrap().push_str(&(line + "\n"));
            }
        });
        Self { child, output, reader: Some(reader) }
    }

    fn output(&self) -> String {
        self.output.lock().unwrap().clone()
    }

    pub(crate) fn wait_for_output(&self, text: &str) -> String {
        wait_for(&format!("gossipd dev to print {text:?}"), || {
            let output = self.output();
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
    }

    fn wait_exit(&mut self) -> Option<i32> {
        let status = wait_for("gossipd dev to exit", || {
            self.child.try_wait().unwrap().ok_or_else(|| "it is running".to_owned())
        });
        if let Some(reader) = self.reader.take() {
            reader.join().unwrap();
        }
        status.code()
    }

    /// `/proc` directories of its daemons.
    fn children(&self) -> Vec<PathBuf> {
        let parent = self.child.id().to_string();
        let is_child = |process: &Path| {
            let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
            // Format: pid (name) state parent … The name may contain any character.
            stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(1)) == Some(parent.as_str())
        };
        let processes = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
        processes.filter(|process| is_child(process)).collect()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("---- output of gossipd dev\n{}", self.output());
        }
    }
}

fn is_alive(process: &Path) -> bool {
    // A zombie has exited, but its parent has not reaped it yet.
    fs::read_to_string(process.join("stat"))
        .is_ok_and(|stat| !stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z')))
}

fn entries(tmp: &Path) -> Vec<PathBuf> {
    fs::read_dir(tmp).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn dev_starts_three_nodes_and_ctrl_c_removes_all_files() {
    let tmp = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(tmp.path(), &["--nodes", "3", "--port", "0"]);
    let output = dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    assert!(output.contains("3 nodes, joined by token over TLS, with encrypted gossip:"), "{output}");
    assert!(output.contains("\nID ") && output.contains("HOSTNAME"), "{output}");
    for (name, manager) in [("node1", "Reachable"), ("node2", ""), ("node3", "")] {
        let row = output.lines().find(|line| line.contains(&format!(" {name} ")) && line.contains(" 127.0.0."));
        assert!(row.is_some_and(|row| row.contains("Ready") && row.contains(manager)), "{name}: {output}");
    }
    let start = output.split("Ctrl-C").next().unwrap();
    let is_quiet = !start.contains(" INFO ") && start.lines().filter(|line| !line.contains(" | ")).count() < 23;
    assert!(is_quiet && start.contains("\n  http://127.0.0.1:"), "one screen: {output}");

    // The printed example command works.
    let hint = output.lines().find(|line| line.trim_end().ends_with(" members")).expect("an example command");
    let socket = hint.split("--socket ").nth(1).unwrap().split(' ').next().unwrap();
    assert!(Path::new(socket).starts_with(tmp.path()), "{hint}");
    let listed = Output::of(command(GOSSIPCTL).args(["--socket", socket, "members", "-q", "--filter", "status=ready"]));
    assert_eq!(listed.ok().lines().count(), 3);
    assert!(output.contains(&format!("\n  export GOSSIPD_SOCKET={socket}\n")), "{output}");

    let children = dev.children();
    assert_eq!(children.len(), 3);
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.wait_exit(), Some(0));
    assert!(dev.output().contains("All nodes stopped, "), "{}", dev.output());
    assert_eq!(entries(tmp.path()), Vec::<PathBuf>::new());
    for child in &children {
        assert!(!is_alive(child), "{} still runs", child.display());
    }
}

#[test]
fn dev_node_that_left_rejoins_with_the_printed_command() {
    let tmp = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(tmp.path(), &["--nodes", "2", "--port", "0", "--log", "warn"]);
    dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    let scratch = entries(tmp.path()).pop().unwrap();
    let on = |node: &str, args: &[&str]| {
        Output::of(command(GOSSIPCTL).arg("--socket").arg(scratch.join(format!("{node}.sock"))).args(args)).ok()
    };
    on("node2", &["leave"]);
    let output = on("node1", &["join-token", "worker"]);
    let line = output.lines().find_map(|line| line.trim().strip_prefix("gossipctl ")).expect("a command");
    assert_eq!(on("node2", &line.split(' ').collect::<Vec<_>>()), "This node joined a cluster as a worker.\n");
    assert!(on("node2", &["node", "inspect", "self"]).contains("\"address\": \"127.0.0.2:"));
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.wait_exit(), Some(0));
}

#[test]
fn dev_removes_directories_of_killed_runs() {
    let tmp = tempfile::tempdir().unwrap();
    let make = |name: &str| {
        let path = tmp.path().join(name);
        fs::create_dir_all(path.join("node1")).unwrap();
        path
    };
    let mut ended = std::process::Command::new("true").spawn().unwrap();
    ended.wait().unwrap();
    let dead = make(&format!("gossipd-dev-{}", ended.id()));
    let kept = [make(&format!("gossipd-dev-{}", std::process::id())), make("gossipd-dev-"), make("gossipd-dev-x")];
    let mut dev = Dev::start(tmp.path(), &["--nodes", "1", "--port", "0", "--log", "warn"]);
    let output = dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    assert!(output.contains(&format!("Removed {} of a killed run.", dead.display())), "{output}");
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.wait_exit(), Some(0));
    let mut left = entries(tmp.path());
    left.sort();
    let mut expected = kept.to_vec();
    expected.sort();
    assert_eq!(left, expected);
}

#[test]
fn dev_daemons_stop_when_dev_is_killed() {
    let tmp = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(tmp.path(), &["--nodes", "2", "--port", "0", "--log", "warn"]);
    dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    let children = dev.children();
    assert_eq!(children.len(), 2);
    dev.signal(Signal::SIGKILL);
    assert_eq!(dev.wait_exit(), None);
    wait_for("its daemons to stop", || {
        let alive: Vec<_> = children.iter().filter(|child| is_alive(child)).collect();
        if alive.is_empty() { Ok(()) } else { Err(format!("{alive:?}")) }
    });
}

#[test]
fn dev_with_a_taken_port_fails_and_leaves_no_files() {
    let tmp = tempfile::tempdir().unwrap();
    let taken = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let output = Output::of(command(GOSSIPD).args(["dev", "--nodes", "1", "--port", &port]).env("TMPDIR", tmp.path()));
    assert_eq!(output.code, 1, "{output:#?}");
    let texts =
        ["init on node1", "cannot listen on 127.0.0.1:", "(UDP): the address is in use", "dockerd", "dev --port 0'"];
    assert!(texts.iter().all(|text| output.stderr.contains(text)), "{output:#?}");
    assert!(!output.stderr.contains("--listen-addr"), "{output:#?}");
    assert_eq!(entries(tmp.path()), Vec::<PathBuf>::new());

    Output::of(command(GOSSIPD).args(["dev", "--nodes", "0"])).fails(2, &["0 is not in 1..=50"]);
    let missing = tmp.path().join("missing");
    let output = Output::of(command(GOSSIPD).args(["dev", "--port", "0"]).env("TMPDIR", &missing));
    assert!(
        output.code == 1 && output.stderr.contains("cannot create") && output.stderr.contains("missing"),
        "{output:#?}"
    );
}

#[test]
fn web_page_needs_its_token_and_restarts_a_killed_node() {
    let tmp = tempfile::tempdir().unwrap();
    let dev = Dev::start(tmp.path(), &["--nodes", "3", "--port", "0"]);
    let output = dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    let url = output.lines().find_map(|line| line.trim().strip_prefix("http://")).unwrap();
    let (addr, token) = url.split_once("/?token=").unwrap();
    let ask = |head: &str| http(addr.parse().unwrap(), head).unwrap();
    let page = |token: &str, host: &str| ask(&format!("GET /?token={token} HTTP/1.1\r\nHost: {host}")).status;
    assert_eq!([page(token, addr), page("x", addr), page("", addr), page(token, "evil.example")], [200, 403, 403, 403]);
    let policy = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; frame-ancestors 'none'";
    let page = ask(&format!("GET /?token={token} HTTP/1.1\r\nHost: {addr}"));
    assert_eq!(page.header("content-security-policy"), Some(policy));
    assert!(!page.body.contains("{{") && !page.body.contains("://"), "the page is complete, and names no other host");
    let file = |token: &str, host: &str| ask(&format!("GET /{token}/page.js HTTP/1.1\r\nHost: {host}")).status;
    assert_eq!([file(token, addr), file("x", addr), file(token, "evil.example")], [200, 403, 403]);
    let api = |request: &str| ask(&format!("{request} HTTP/1.1\r\nHost: {addr}\r\nAuthorization: Bearer {token}"));
    assert_eq!(ask(&format!("GET /v1/members HTTP/1.1\r\nHost: {addr}")).status, 403);
    assert_eq!(api("GET /v1/join-tokens/worker").status, 404);
    assert_eq!(api("POST /dev/node9/kill").status, 409);
    assert_eq!(api("POST /dev/node3/start").status, 409, "it runs");
    assert_eq!(api("POST /dev/node3/kill").status, 200);
    assert_eq!(api("POST /dev/node2/pause").status, 200);
    assert_eq!(api("GET /dev/nodes").body, r#"{"node1":"running","node2":"paused","node3":"ended"}"#);
    assert_eq!(api("POST /dev/node2/resume").status, 200);
    let members = || api("GET /v1/members").body;
    wait_for("node3 to be down", || {
        let members = members();
        if members.contains("\"down\"") { Ok(()) } else { Err(members) }
    });
    assert_eq!(api("POST /dev/node3/start").status, 200);
    wait_for("node3 to be ready", || {
        let members = members();
        if members.contains("\"down\"") { Err(members) } else { Ok(()) }
    });
}

#[test]
#[ignore = "needs chromium"]
fn web_page_starts_nodes_while_no_daemon_answers() {
    if !has_programs(&["chromium"]) {
        return;
    }
    let tmp = tempfile::tempdir().unwrap();
    let dev = Dev::start(tmp.path(), &["--nodes", "2", "--port", "0"]);
    let output = dev.wait_for_output("Ctrl-C stops all nodes and removes everything.");
    let url = output.lines().map(str::trim).find(|line| line.starts_with("http://")).unwrap();
    let mut browser = Browser::open(url);
    let buttons =
        "[...$('nodes').querySelectorAll('button')].filter(one => one.offsetHeight).map(one => one.ariaLabel).join()";
    let click = |name: &str| format!("$('nodes').querySelector('[aria-label=\"{name}\"]').click()");
    browser.wait_until(&format!(
        "{buttons} === 'Drain node1,Pause node1,Kill node1,Freeze node1,Drain node2,Pause node2,Kill node2,Freeze node2'"
    ));
    browser.eval(&click("Kill node1"));
    // Then the other daemon tells what happens.
    browser.wait_until("isLive() && /node1 is down/.test($('events').innerText)");
    browser.eval(&click("Kill node2"));
    browser.wait_until(&format!("!isLive() && {buttons}.includes('Start node1') && {buttons}.includes('Start node2')"));
    // Also if the page has never seen a daemon.
    browser.load(url);
    browser.wait_until(&format!("{buttons} === 'Start node1,Start node2'"));
    browser.eval(&click("Start node1"));
    browser.eval(&click("Start node2"));
    browser.wait_until(&format!("isLive() && {buttons}.includes('Kill node1') && {buttons}.includes('Kill node2')"));
}

#[test]
#[ignore = "needs dig"]
fn printed_commands_register_a_service_and_resolve_its_name() {
    if !has_programs(&["dig"]) {
        return;
    }
    let tmp = tempfile::tempdir().unwrap();
    let dev = Dev::start(tmp.path(), &["--nodes", "2", "--port", "0"]);
    let output = dev.wait_for_output("Ctrl-C stops");
    let run =
        |part: &str| Output::of(command("sh").args(["-c", output.lines().find(|line| line.contains(part)).unwrap()]));
    run(" endpoint add ").ok();
    wait_for("the name", || {
        let answer = run(" dig ").stdout;
        if answer == "127.0.0.1\n" { Ok(()) } else { Err(answer) }
    });
}
