//! The default watch of a registered port.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, TYPE};

use crate::dns::with_dns;
use crate::harness::{Node, disable, form_cluster, free_port, in_parallel, wait_for, wait_for_output};

/// A server on a free port of a node. It never accepts, so each connection would stay in its queue.
pub(crate) struct Server {
    pub addr: SocketAddr,
    listener: Option<TcpListener>,
}

impl Server {
    pub(crate) fn start(node: &Node) -> Self {
        let mut server = Self { addr: (node.ip, free_port(node.ip)).into(), listener: None };
        server.listen();
        server
    }

    pub(crate) fn listen(&mut self) {
        self.listener = Some(TcpListener::bind(self.addr).unwrap());
    }

    pub(crate) fn stop(&mut self) {
        self.listener = None;
    }

    pub(crate) fn port(&self) -> String {
        self.addr.port().to_string()
    }

    /// Waits until the daemon has seen this server.
    pub(crate) fn wait_until_watched(&self, node: &Node) {
        wait_for("the watch", || {
            let text = fs::read_to_string(node.state_dir().join("listened.json")).unwrap_or_default();
            let file: Value = serde_json::from_str(&text).unwrap_or_default();
            let has_port = |entry: &Value| entry["ports"] == json!([self.addr.port()]);
            if file["listened"].as_array().is_some_and(|all| all.iter().any(has_port)) { Ok(()) } else { Err(text) }
        });
    }

    /// Registers a new server without a check.
    pub(crate) fn registered(node: &Node, service: &str) -> Self {
        let server = Self::start(node);
        node.ctl(&["endpoint", "add", service, "--port", &server.port(), "--wait"]).ok();
        server.wait_until_watched(node);
        server
    }
}

/// The state of an endpoint of this node; `missing` without one.
pub(crate) fn state(node: &Node, task: &str) -> String {
    let own = node.get("/v1/endpoints?node=self").json();
    let found = own["endpoints"].as_array().unwrap().iter().find(|endpoint| endpoint["task"] == task);
    found.map_or("missing", |endpoint| endpoint["state"].as_str().unwrap()).to_owned()
}

#[track_caller]
pub(crate) fn wait_for_state(node: &Node, task: &str, wanted: &str) {
    wait_for(&format!("{task} to be {wanted}"), || {
        Some(state(node, task)).filter(|now| now != wanted).map_or(Ok(()), Err)
    });
}

fn write_file(node: &Node, text: &str) {
    fs::create_dir_all(node.dir().join("services.d")).unwrap();
    fs::write(node.dir().join("services.d/all.toml"), text).unwrap();
    node.signal(Signal::SIGHUP);
}

fn entry(name: &str, server: &Server, more: &str) -> String {
    format!("[[service]]\nname = \"{name}\"\nport = {}\n{more}\n", server.port())
}

fn manager() -> Node {
    let node = Node::started("one");
    node.init();
    node
}

fn addresses(dns: SocketAddr) -> usize {
    let mut query = Packet::new_query(1);
    let name = Name::new_unchecked("web.service.gossip.internal");
    query.questions.push(Question::new(name, TYPE::A.into(), CLASS::IN.into(), false));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    socket.send_to(&query.build_bytes_vec().unwrap(), dns).unwrap();

    let mut buffer = [0; 1500];
    let length = socket.recv(&mut buffer).unwrap();
    Packet::parse(&buffer[..length])
        .unwrap()
        .answers
        .iter()
        .filter(|record| matches!(record.rdata, RData::A(_)))
        .count()
}

#[test]
fn server_that_stops_listening_leaves_dns_and_render_unless_no_other_is_usable_and_gets_no_connection() {
    let (nodes, dns): (Vec<_>, Vec<_>) = in_parallel(["one", "two"], with_dns).into_iter().unzip();
    form_cluster(&nodes);
    let mut servers = [0, 1].map(|at| Server::registered(&nodes[at], "web"));
    let expect = |usable: usize, listed: usize| {
        wait_for("the lists", || {
            let text = nodes[0].ctl(&["render", "--template", "nginx", "--output", "-", "--once"]).stdout;
            let rendered = nodes.iter().filter(|node| text.contains(&format!("{}:", node.ip))).count();
            let ls = nodes[0].ctl(&["endpoint", "ls", "--usable", "-q"]).ok().lines().count();
            let found = (ls, addresses(dns[0]), rendered);
            if found == (usable, listed, listed) { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    expect(2, 2);

    servers[1].stop();
    expect(1, 1);
    wait_for_output(
        &nodes[0],
        &["endpoint", "ls"],
        &format!("no server listens on port {} (--check none", servers[1].port()),
    );

    let first = servers[0].listener.take().unwrap();
    first.set_nonblocking(true).unwrap();
    assert_eq!(first.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "the watch has connected");
    drop(first);
    expect(0, 2);
    wait_for_output(&nodes[0], &["status"], "down web 0 of 2 endpoints are usable");

    servers[1].listen();
    expect(1, 1);
}

#[test]
fn watch_leaves_alone_what_has_never_listened_is_not_local_has_opted_out_or_comes_from_a_program() {
    let node = manager();
    let mut server = Server::start(&node);
    let port = server.port();
    let add = |name: &str, options: &[&str]| node.ctl(&[&["endpoint", "add", name], options].concat()).ok();
    add("never", &["--port", &free_port(node.ip).to_string()]);
    add("udp", &["--port", &format!("{port}/udp")]);
    add("none", &["--port", &port, "--check", "none"]);
    let wildcard = TcpListener::bind("0.0.0.0:0").unwrap();
    add("far", &["--port", &wildcard.local_addr().unwrap().port().to_string(), "--address", "192.0.2.77"]);
    let ports = json!([{"published": server.addr.port(), "target": server.addr.port(), "mode": "host"}]);
    let body = json!({"set": [{"service": {"name": "api"}, "task": "api", "ports": ports}]});
    assert_eq!(node.post("/v1/networks/host/endpoints", &body.to_string()).status, 200);
    write_file(&node, &(entry("file-none", &server, "check = \"none\"") + &entry("file", &server, "")));
    server.wait_until_watched(&node);

    drop(wildcard);
    server.stop();
    wait_for_state(&node, "file", "unhealthy");
    for task in ["never", "udp", "none", "far", "api", "file-none"] {
        assert_eq!(state(&node, task), "enabled", "{task}");
    }
    assert_eq!(node.get("/v1/endpoints/none").json()["labels"]["gossipd.check"], Value::Null);
    assert_eq!(node.get("/v1/endpoints/file-none").json()["labels"], json!({"gossipd.file": "all.toml"}));

    // The remedy that the failure names.
    write_file(&node, &entry("file", &server, "check = \"none\""));
    wait_for_state(&node, "file", "enabled");
    let mut added = Server::registered(&node, "added");
    added.stop();
    wait_for_state(&node, "added", "unhealthy");
    add("added", &["--port", &added.port()]);
    assert_eq!(state(&node, "added"), "unhealthy");
    add("added", &["--port", &added.port(), "--check", "none"]);
    assert_eq!(state(&node, "added"), "enabled");
}

#[test]
fn list_of_peers_keeps_a_member_that_does_not_listen_and_other_lists_drop_it() {
    let nodes = in_parallel(["one", "two", "client"], Node::started);
    form_cluster(&nodes);
    let mut servers = [0, 1].map(|at| Server::registered(&nodes[at], "store"));
    let template = nodes[0].dir().join("lists.j2");
    fs::write(&template, "{{ services[0].endpoints | length }} {{ services[0].servers | length }}").unwrap();
    let render = ["render", "--template", template.to_str().unwrap(), "--output", "-", "--once"];

    servers[1].stop();
    for (node, lengths) in nodes.iter().zip(["2 1", "2 1", "1 1"]) {
        wait_for_output(node, &render, lengths);
    }
    disable(&nodes[1], &["store"]);
    wait_for_output(&nodes[0], &render, "1 1");
}

#[test]
fn dead_server_stays_out_when_its_file_gets_a_check() {
    let node = manager();
    let mut server = Server::start(&node);
    write_file(&node, &entry("web", &server, ""));
    server.wait_until_watched(&node);
    server.stop();
    wait_for_state(&node, "web", "unhealthy");

    // This page never answers.
    let page = Server::start(&node);
    write_file(&node, &entry("web", &server, &format!("check = 'http://{}/'\ncheck_timeout = '5m'", page.addr)));
    wait_for_output(&node, &["endpoint", "inspect", "web"], "gossipd.check.timeout");
    assert_eq!(state(&node, "web"), "unhealthy");
}

#[test]
fn server_that_listens_for_ipv6_only_does_not_serve_an_ipv4_address() {
    let node = manager();
    let listen = |port: u16, is_v6_only: bool| {
        let socket = socket2::Socket::new(socket2::Domain::IPV6, socket2::Type::STREAM, None)?;
        socket.set_only_v6(is_v6_only)?;
        socket.bind(&SocketAddr::from(([0; 16], port)).into())?;
        socket.listen(1).map(|()| socket)
    };
    // The kernel picks a port that no other test uses on any address.
    let Ok(both) = listen(0, false) else { return testkit::skip::skip("needs IPv6") };
    let addr = SocketAddr::from((node.ip, both.local_addr().unwrap().as_socket().unwrap().port()));
    let server = Server { addr, listener: Some(both.into()) };
    node.ctl(&["endpoint", "add", "web", "--port", &server.port(), "--wait"]).ok();
    server.wait_until_watched(&node);
    assert_eq!(state(&node, "web"), "enabled");

    // The daemon does not see the gap between both servers.
    node.signal(Signal::SIGSTOP);
    drop(server);
    // A child of another test holds the former socket between its fork and its exec.
    let _only = wait_for("the port", || listen(addr.port(), true).map_err(|error| error.to_string()));
    node.signal(Signal::SIGCONT);
    wait_for_state(&node, "web", "unhealthy");
}

#[test]
fn endpoint_without_its_server_is_unhealthy_from_the_first_answer_after_a_restart() {
    let mut node = manager();
    let mut server = Server::registered(&node, "web");
    node.kill();
    server.stop();
    node.start();
    assert_eq!(state(&node, "web"), "unhealthy");
    node.terminate_and_restart();
    assert_eq!(state(&node, "web"), "unhealthy");
    server.listen();
    wait_for_state(&node, "web", "enabled");
}

#[test]
#[ignore = "needs the released programs"]
fn released_version_strands_no_watched_endpoint_and_keeps_a_disabled_one_disabled() {
    let Some(released) = crate::released_programs::released_programs() else { return };
    let mut node = manager();
    let mut servers = [Server::registered(&node, "added"), Server::start(&node), Server::start(&node)];
    write_file(&node, &(entry("file", &servers[1], "") + &entry("off", &servers[2], "")));
    servers[1..].iter().for_each(|server| server.wait_until_watched(&node));
    servers.iter_mut().for_each(Server::stop);
    ["added", "file", "off"].iter().for_each(|task| wait_for_state(&node, task, "unhealthy"));
    disable(&node, &["off"]);

    node.terminate();
    node.set_programs(&released);
    node.start();
    assert_eq!(["added", "file", "off"].map(|task| state(&node, task)), ["unhealthy", "unhealthy", "disabled"]);
    servers.iter_mut().for_each(Server::listen);
    ["added", "file"].iter().for_each(|task| wait_for_state(&node, task, "enabled"));
    assert_eq!(state(&node, "off"), "disabled");
}

#[test]
fn templates_and_targets_get_only_the_labels_that_the_user_has_set() {
    let node = manager();
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--label", "env=prod"]).ok();
    let template = node.dir().join("labels.j2");
    fs::write(&template, "{{ services[0].endpoints[0].labels | tojson }}").unwrap();
    let text = node.ctl(&["render", "--template", template.to_str().unwrap(), "--output", "-", "--once"]).ok();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), json!({"env": "prod"}));

    let targets = node.get("/v1/discovery/prometheus?service=web").body;
    assert!(targets.contains("endpoint_label_env") && !targets.contains("endpoint_label_gossipd"), "{targets}");
}
