//! The event streams, DNS and `gossipctl render` say whether their lists can be trusted.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use gossipd::client::{Client, MemberTable, NetworkTable, Standing, WatchOptions};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::dns::dig;
use crate::harness::{
    Node, Running, disable, form_cluster, free_port, start_cluster, wait_contacts_stored, wait_for, with_fixed_port,
};
use crate::sandbox::has_programs;

/// The lines of a stream, for a minute at most; a problem is its only line.
pub(crate) fn lines(node: &Node, target: &str) -> impl Iterator<Item = Value> + use<> {
    let (mut stream, began) = (UnixStream::connect(node.socket()).unwrap(), Instant::now());
    // With HTTP/1.0 the body is not chunked.
    write!(stream, "GET {target} HTTP/1.0\r\nHost: gossipd\r\n\r\n").unwrap();
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let lines = lines.take_while(move |_| began.elapsed() < Duration::from_secs(60));
    lines.filter_map(|line| serde_json::from_str(&line).ok())
}

#[test]
fn stream_that_is_opened_during_a_join_has_the_cluster_in_its_snapshot() {
    let (manager, new) = (Node::started("a"), Node::started("b"));
    manager.init();
    std::thread::scope(|scope| {
        let began = Instant::now();
        let join = scope.spawn(|| new.join(&manager, "worker"));
        let snapshot = loop {
            let is_last = join.is_finished();
            let snapshot: Vec<_> =
                lines(&new, "/v1/watch?topics=members").take_while(|line| line["type"] != "synced").collect();
            if snapshot[0]["type"] == "hello" || is_last {
                break snapshot;
            }
        };
        match snapshot[0]["joined"].as_bool().unwrap() {
            true => assert_eq!(snapshot.len(), 3, "{snapshot:?}"),
            false => assert!(began.elapsed() >= Duration::from_secs(5), "it has not waited for the sync"),
        }
    });
}

#[test]
fn stream_tells_when_isolation_begins_and_ends() {
    let nodes = start_cluster(&["a", "b", "c"]);
    let mut stream = lines(&nodes[0], "/v1/watch?topics=specs");
    stream.find(|line| line["isolated"] == false).unwrap();
    for (signal, isolated) in [(Signal::SIGSTOP, true), (Signal::SIGCONT, false)] {
        nodes[1..].iter().for_each(|node| node.signal(signal));
        stream.find(|line| line["type"] == "view" && line["isolated"] == isolated).unwrap();
    }
}

#[test]
fn stream_of_usable_endpoints_follows_nodes_and_endpoints() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    for node in &nodes {
        node.ctl(&["endpoint", "add", "web", "--port", "80", "--task", &node.name, "--wait"]).ok();
    }
    nodes[0].ctl(&["endpoint", "add", "db", "--port", "5432"]).ok();
    let mut stream = lines(&nodes[0], "/v1/watch/usable?service=web");
    let mut expect = |tasks: &[&str]| {
        let mut lists = stream.by_ref().filter_map(|line| line["endpoints"].as_array().cloned());
        assert!(lists.any(|list| list.iter().map(|endpoint| &endpoint["task"]).eq(tasks)), "{tasks:?}");
    };
    expect(&["a", "b", "c"]);
    nodes[0].ctl(&["node", "drain", "b"]).ok();
    expect(&["a", "c"]);
    nodes[2].kill();
    expect(&["a"]);
    // The tables of the Rust client have the same list.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut updates = Client::connect(nodes[0].socket()).await.unwrap().watch(WatchOptions::default());
        let (mut members, mut networks) = (MemberTable::default(), NetworkTable::default());
        while networks.standing() == Standing::Disconnected {
            let notice = updates.next_notice().await.unwrap().unwrap();
            members.follow(&notice);
            networks.follow(&notice);
        }
        assert!(networks.usable(&members, "web").map(|endpoint| endpoint.task.as_deref()).eq([Some("a")]));
    });
    disable(&nodes[0], &["a"]);
    expect(&[]);
    nodes[0].terminate();
    assert!(stream.all(|line| line["type"].is_string()));
}

#[test]
#[ignore = "needs dig"]
fn node_that_has_not_synced_says_so_and_takes_no_service_away() {
    if !has_programs(&["dig"]) {
        return;
    }
    let mut nodes = ["a", "b"].map(|name| with_fixed_port(Node::new(name)));
    let server = SocketAddr::from((nodes[0].ip, free_port(nodes[0].ip)));
    nodes[0].set_config(&format!("[dns]\nlisten = \"{server}\"\n"));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let [here, there] = &mut nodes;
    here.ctl(&["endpoint", "add", "own", "--port", "80"]).ok();
    there.ctl(&["endpoint", "add", "far", "--port", "80", "--wait"]).ok();
    wait_contacts_stored(here, &[there]);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let template = "{% for service in services if service.endpoints %}{{ service.name }} {% endfor %}";
    std::fs::write(path("template"), template).unwrap();
    let render = |node: &Node, name: &str, more: &[&str]| {
        let mut command = node.ctl_command(&["render", "--template", &path("template"), "--output", &path(name)]);
        Running(command.args(more).stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    };
    let expect = |name: &str, expected: &str| {
        wait_for(&format!("{name} to be {expected:?}"), || {
            let text = std::fs::read_to_string(path(name)).unwrap_or_default();
            if text == expected { Ok(()) } else { Err(text) }
        });
    };
    let _running = render(here, "running", &[]);
    expect("running", "far own ");
    here.kill();
    there.kill();
    here.start();

    let mut stream = lines(here, "/v1/watch");
    assert_eq!(stream.find(|line| line["type"] == "synced").unwrap()["joined"], false);
    let code = |service: &str, expected: &str| {
        let answer = dig(server, &[&format!("{service}.service.gossip.internal")]).stdout;
        if answer.contains(expected) { Ok(()) } else { Err(answer) }
    };
    wait_for("the known name", || code("own", "NOERROR"));
    code("far", "SERVFAIL").unwrap();
    for (name, more, expected) in [("any", &[][..], "former"), ("named", &["--service", "own"], "own ")] {
        std::fs::write(path(name), "former").unwrap();
        assert!(render(here, name, &[more, &["--once"]].concat()).0.wait().unwrap().success());
        expect(name, expected);
    }
    let _waiting = [render(here, "any", &[]), render(here, "missing", &[])];
    expect("missing", "own ");
    // The node goes on working.
    here.ctl(&["endpoint", "add", "new", "--port", "80"]).ok();
    disable(here, &["--detach", "own"]);
    expect("running", "far new ");

    there.start();
    stream.find(|line| line["type"] == "view" && line["joined"] == true).unwrap();
    wait_for("the unknown name", || code("none", "NXDOMAIN"));
    expect("any", "far new ");
    disable(there, &["far"]);
    expect("running", "new ");
}
