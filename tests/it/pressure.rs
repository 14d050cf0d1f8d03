//! A daemon stays a member, or returns by itself, after its process is paused, its disk is full or hangs, or the reader of its log stops.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::thread;
use std::time::SystemTime;

use gossipd::api::{FindingCode, ManagerStatus};
use gossipd::record::Status;
use nix::fcntl::OFlag;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use crate::harness::{
    Node, Output, drain_last_endpoint, form_cluster, wait_all_ready, wait_contacts_stored, wait_for, wait_for_probes,
    wait_for_status, wait_for_token, with_fixed_port,
};
use crate::returns::{finding, wait_ended};
use crate::watch::Stream;

/// Three daemons. A stopped one is suspect for so long, and then down.
fn cluster(suspect_ms: u32) -> [Node; 3] {
    let config = format!("[protocol]\nunresponsive_timeout_ms = 300\nsuspect_timeout_ms = {suspect_ms}");
    let mut nodes = ["a", "b", "c"].map(|name| with_fixed_port(Node::new(name)).with_config(&config));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    wait_contacts_stored(&nodes[2], &[&nodes[0], &nodes[1]]);
    nodes
}

/// Stops the last daemon until the others list it as down, and waits until it is back.
fn pause_until_down(nodes: &[Node; 3]) {
    let id = nodes[2].id();
    nodes[2].signal(Signal::SIGSTOP);
    for observer in &nodes[..2] {
        wait_for_status(observer, &id, Status::Down);
    }
    nodes[2].signal(Signal::SIGCONT);
    for observer in &nodes[..2] {
        wait_for_status(observer, &id, Status::Ready);
    }
}

fn stored_generation(node: &Node) -> u64 {
    let text = fs::read_to_string(node.state_dir().join("node.json")).unwrap();
    serde_json::from_str::<serde_json::Value>(&text).unwrap()["generation"].as_u64().unwrap()
}

fn wait_until_generation_is_stored(node: &Node) {
    wait_for("the generation on the disk", || match (stored_generation(node), node.generation()) {
        (stored, used) if stored == used => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// The services of the endpoints that `/v1/endpoints` lists with this query.
fn services(node: &Node, query: &str) -> Vec<String> {
    let listed = node.get(&format!("/v1/endpoints?{query}")).json();
    let name = |endpoint: &serde_json::Value| endpoint["service"]["name"].as_str().unwrap().to_owned();
    listed["endpoints"].as_array().unwrap().iter().map(name).collect()
}

#[test]
fn suspicion_takes_away_an_endpoint_with_a_usable_sibling_and_leaves_the_last_one() {
    let nodes = cluster(600_000);
    for (node, service) in [(1, "web"), (2, "web"), (2, "db")] {
        nodes[node].ctl(&["endpoint", "add", "--wait", service, "--port", "80"]).ok();
    }
    let (id, observer) = (nodes[2].id(), &nodes[0]);
    nodes[2].signal(Signal::SIGSTOP);
    wait_for_status(observer, &id, Status::Suspect);
    // On a busy host, the other node may be suspect for a moment, too.
    let expect = |expected: [&[&str]; 3], is_rendered: bool| {
        wait_for(&format!("{expected:?}"), || {
            let found = ["usable=true", "last_resort=true", "near=true&last_resort=true"]
                .map(|query| services(observer, query));
            let file = observer.ctl(&["render", "--once", "--template", "nginx", "--output", "-"]).ok();
            let servers = file.matches(&format!("server {}:80;", nodes[2].ip)).count();
            let targets = observer.get("/v1/discovery/prometheus?service=db,web&usable=true").body;
            let scraped = targets.matches(&format!("\"{}:80\"", nodes[2].ip)).count();
            if found == expected && [servers, scraped] == [usize::from(is_rendered); 2] {
                Ok(())
            } else {
                Err(format!("{found:?}\n{file}\n{targets}"))
            }
        });
    };
    expect([&["web"], &["db", "web"], &["db", "web"]], true);

    drain_last_endpoint(observer, &["node", "drain", "--detach", "c"], "db");
    expect([&["web"], &["web"], &["web"]], false);
}

/// Makes the last daemon the second manager, and stops it until the first manager has noticed.
fn silence_second_manager(nodes: &[Node; 3]) {
    nodes[0].ctl(&["node", "promote", "c"]).ok();
    wait_for_token(&nodes[2]);
    let id = nodes[2].id();
    wait_for("a second manager", || match nodes[0].member(&id)?.manager_status {
        Some(ManagerStatus::Reachable) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    nodes[2].signal(Signal::SIGSTOP);
    wait_for(
        "a suspicion",
        || if nodes[0].member(&id)?.status == Status::Ready { Err("ready".into()) } else { Ok(()) },
    );
}

#[test]
fn manager_waits_for_the_only_other_manager_while_it_is_suspect_and_stays_if_it_goes_down() {
    let nodes = cluster(2_000);
    silence_second_manager(&nodes);
    nodes[0].ctl(&["leave"]).fails(1, &["this is the last manager"]);
    nodes[2].signal(Signal::SIGCONT);
    wait_for("the leave", || match nodes[0].ctl(&["leave"]) {
        output if output.code == 0 => Ok(()),
        output => Err(output.stderr),
    });
}

#[test]
#[ignore = "slow"]
fn manager_that_stays_suspect_is_not_removed_and_lets_the_other_manager_leave() {
    let nodes = cluster(600_000);
    silence_second_manager(&nodes);
    nodes[0].ctl(&["node", "rm", "c"]).fails(1, &["is suspect", "try again"]);
    let left = nodes[0].ctl(&["leave"]);
    assert_eq!(left.code, 0, "{left:#?}");
}

#[test]
fn node_that_cannot_store_its_generation_says_that_it_is_cut_off_and_returns_when_the_clock_has_passed_it() {
    let nodes = cluster(200);
    let before = stored_generation(&nodes[2]);
    // No file can be made under this name.
    let obstacle = nodes[2].state_dir().join("node.json.new");
    fs::create_dir(&obstacle).unwrap();
    let mut stream = Stream::open(&nodes[2], "topics=members");
    // A daemon on a busy host may sleep through the time in which it would tell.
    wait_for("a line that says isolated", || {
        pause_until_down(&nodes);
        let seen = nodes[0].member(&nodes[2].id()).unwrap().generation;
        assert!(seen > before && SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() > seen, "{seen}");
        nodes[2].put("/v1/self/metadata", &format!(r#"{{"metadata":{{"round":"{seen}"}}}}"#));
        let views = stream.views_until_metadata("round", &seen.to_string());
        if views.iter().any(|view| view.isolated) { Ok(()) } else { Err(format!("{views:?}")) }
    });
    wait_ended(&nodes[2], FindingCode::Isolated);
    assert_eq!(stored_generation(&nodes[2]), before);

    fs::remove_dir(obstacle).unwrap();
    wait_until_generation_is_stored(&nodes[2]);
}

#[test]
#[ignore = "slow"]
fn node_whose_disk_hangs_answers_and_returns_and_confirms_a_write_only_when_it_is_stored() {
    let nodes = cluster(200);
    // A write to this file waits for a reader, and all later writes to the files of the state directory wait for it.
    let pipe = nodes[2].state_dir().join("applier");
    mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    let mut report = std::os::unix::net::UnixStream::connect(nodes[2].socket()).unwrap();
    let body = r#"{"name":"proxy","revision":1}"#;
    write!(report, "PUT /v1/self/applied HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let (what, _) = wait_for("the finding", || finding(&nodes[2], FindingCode::Storage));
    assert!(what.contains("has waited for"), "{what}");

    // The node has new contacts to store, a new certificate, and a new generation.
    let joiner = Node::started("d");
    joiner.join(&nodes[0], "worker");
    assert_eq!(nodes[0].post("/v1/members/c/update", r#"{"role":"manager"}"#).status, 200);
    pause_until_down(&nodes);
    wait_all_ready(&[&nodes[0], &nodes[1], &nodes[2], &joiner]);
    assert_eq!(nodes[2].get("/metrics").status, 200);
    report.set_nonblocking(true).unwrap();
    let mut answer = BufReader::new(report);
    assert!(answer.fill_buf().is_err(), "the write is confirmed, and not stored");

    fs::read(&pipe).unwrap();
    fs::remove_file(&pipe).unwrap();
    answer.get_ref().set_nonblocking(false).unwrap();
    assert!(answer.lines().next().unwrap().unwrap().contains("200 OK"));
    wait_until_generation_is_stored(&nodes[2]);
    wait_ended(&nodes[2], FindingCode::Storage);
}

/// A daemon that logs to this path.
fn logging_to(node: Node, path: &str) -> Node {
    let mut node = node.wrapped_in(&["sh", "-c", "exec \"$@\" 2>\"$0\"", path]);
    node.start();
    node
}

#[test]
fn node_whose_log_is_not_read_goes_on_and_writes_its_last_lines_before_it_ends() {
    let node = Node::new("quiet");
    let path = node.dir().join("log");
    mkfifo(&path, Mode::S_IRWXU).unwrap();
    let mut pipe = File::options().read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path).unwrap();
    while pipe.write_all(b"\n").is_ok() {}
    let mut nodes = [logging_to(node, path.to_str().unwrap()), Node::started("other")];
    form_cluster(&nodes);
    nodes[0].ctl(&["endpoint", "add", "--wait", "web", "--port", "80"]).ok();

    let reader = File::open(&path).unwrap();
    drop(pipe);
    let reader = thread::spawn(move || std::io::read_to_string(reader).unwrap());
    assert_eq!(nodes[0].terminate(), 0);
    let log = reader.join().unwrap();
    assert!(log.contains("gossipd starts") && log.contains("restart announced"), "{}", log.trim());
}

#[test]
fn log_lines_that_cannot_be_written_are_counted() {
    let node = logging_to(Node::new("full"), "/dev/full");
    node.init();
    wait_for("dropped lines", || match node.metric("gossipd_log_lines_dropped_total") {
        Some(count) if count >= 2.0 => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn removal_of_a_suspect_waits_until_it_is_down() {
    let nodes = cluster(6_000);
    let id = nodes[2].id();
    nodes[2].signal(Signal::SIGSTOP);
    wait_for("a suspicion", || match nodes[0].member(&id)?.status {
        Status::Ready => Err(String::new()),
        _ => Ok(()),
    });
    assert_eq!(nodes[0].ctl(&["node", "rm", "c"]).ok(), format!("Node {id} (c) removed from the cluster.\n"));
}

#[test]
fn removal_of_a_suspect_that_answers_again_is_refused() {
    let nodes = cluster(600_000);
    let id = nodes[2].id();
    nodes[2].signal(Signal::SIGSTOP);
    wait_for_status(&nodes[0], &id, Status::Suspect);

    let removal = thread::scope(|scope| {
        let mut command = nodes[0].ctl_command(&["node", "rm", "c"]);
        let removal = scope.spawn(move || Output::of(&mut command));
        wait_for_probes(&nodes[0]);
        nodes[2].signal(Signal::SIGCONT);
        removal.join().unwrap()
    });
    removal.fails(1, &["run 'gossipctl leave' on it first"]);
}
