//! Work on a machine without containers, behind a proxy whose file `gossipctl render` keeps up to date.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use crate::harness::{
    GOSSIPCTL, Node, Output, Running, command, drain_last_endpoint, form_cluster, free_port, start_cluster, wait_for,
};
use crate::sandbox::has_programs;
use crate::web::{Program, WebServer, get, proxy_commands};

/// A proxy for the service `web`, and its `render`.
struct Proxy {
    addr: SocketAddr,
    _render: Running,
    _program: Program,
}

impl Proxy {
    /// `more` is added to the proxy's configuration.
    fn start(node: &Node, template: &str, more: &str) -> Self {
        let addr = SocketAddr::from((node.ip, free_port(node.ip)));
        let rendered = node.dir().join("rendered.cfg");
        let (start, reload) = proxy_commands(template, node.dir(), &rendered, addr);
        let config = node.dir().join(template);
        fs::write(&config, fs::read_to_string(&config).unwrap() + more).unwrap();

        let render = ["render", "--template", template, "--service", "web", "--output", rendered.to_str().unwrap()];
        assert_eq!(node.ctl(&[&render[..], &["--once"]].concat()).code, 0);
        let program = Program::start(&start);
        wait_for("the proxy", || get(addr, "/").map_err(|error| error.to_string()));

        let pid_file = format!("{}/{template}.pid", node.dir().display());
        let options = ["--exec", &reload, "--pid-file", &pid_file, "--exec-interval", "0s"];
        let render = Running(node.ctl_command(&[&render[..], &options].concat()).stdin(Stdio::null()).spawn().unwrap());
        wait_until_render_confirms(node);
        Self { addr, _render: render, _program: program }
    }

    /// The servers that answer twelve requests.
    fn servers(&self) -> Vec<String> {
        let mut names: Vec<_> = (0..12).map(|_| get(self.addr, "/").unwrap().body).collect();
        names.sort();
        names.dedup();
        names
    }
}

fn wait_until_render_confirms(node: &Node) {
    wait_for("the first report of render", || {
        let names = fs::read_to_string(node.state_dir().join("node.json")).unwrap_or_default();
        if names.contains("render-") { Ok(()) } else { Err(names) }
    });
}

#[test]
#[ignore = "needs HAProxy"]
fn haproxy_gets_a_change_that_comes_during_its_reload() {
    if !has_programs(&["haproxy"]) {
        return;
    }
    let nodes = start_cluster(&["one", "two", "three"]);
    let _servers = [(0, "one"), (1, "two"), (2, "three")].map(|(at, name)| {
        let server = WebServer::start((nodes[at].ip, 0), 200, name);
        nodes[at].ctl(&["endpoint", "add", "web", "--port", &server.addr.port().to_string(), "--wait"]).ok();
        server
    });
    // HAProxy needs a moment to read this list, after the backends.
    let list = nodes[0].dir().join("list");
    fs::write(&list, (0..200_000).map(|page| format!("/page{page}\n")).collect::<String>()).unwrap();
    let proxy =
        Proxy::start(&nodes[0], "haproxy", &format!("  http-request deny if {{ path -f {} }}\n", list.display()));
    assert_eq!(proxy.servers(), ["one", "three", "two"]);

    nodes[2].ctl(&["endpoint", "disable", "--detach", "web"]).ok();
    wait_for("the file without the third node", || {
        let text = fs::read_to_string(nodes[0].dir().join("rendered.cfg")).unwrap();
        if text.contains("three") { Err(text) } else { Ok(()) }
    });
    nodes[1].ctl(&["endpoint", "disable", "--force", "--wait=60s", "web"]).ok();
    assert_eq!(proxy.servers(), ["one"]);
}

#[test]
#[ignore = "needs nginx"]
fn command_fails_if_the_proxy_of_the_pid_file_does_not_reload() {
    if !has_programs(&["nginx"]) {
        return;
    }
    let node = Node::started("one");
    node.init();
    let _proxy = Proxy::start(&node, "nginx", "");
    let other = node.dir().join("other");
    let render = |pid_file: &str| {
        let pid_file = node.dir().join(pid_file);
        let render = ["render", "--template", "hosts", "--once", "--exec", "true", "--output", other.to_str().unwrap()];
        node.ctl(&[&render[..], &["--pid-file", pid_file.to_str().unwrap()]].concat())
    };
    render("nginx.pid").fails(1, &["has not replaced its workers"]);
    render("ngnix.pid").fails(1, &["--pid-file", "ngnix.pid: No such file"]);
}

/// Expects that `render` runs its command in spite of this pid file, and gives the reason why it follows no reload.
#[track_caller]
fn assert_runs_without_following(node: &Node, pid_file: &Path, reason: &str) {
    let out = node.dir().join("out");
    fs::write(&out, "former").unwrap();
    let render = ["render", "--template", "hosts", "--once", "--exec", "echo ran", "--exec-timeout", "20s", "--output"];
    let output = node.ctl(&[&render[..], &[out.to_str().unwrap(), "--pid-file", pid_file.to_str().unwrap()]].concat());
    assert_eq!((output.code, output.stdout.as_str()), (0, "ran\n"), "{output:?}");
    assert!(output.stderr.contains("has no effect") && output.stderr.contains(reason), "{output:?}");
    assert_ne!(fs::read_to_string(&out).unwrap(), "former");
}

#[test]
fn command_runs_with_a_warning_if_the_pid_file_leads_to_no_master_process() {
    let node = Node::started("one");
    node.init();
    let pid_file = node.dir().join("pid");
    // The shell catches the signal of a reload, but its child is no worker.
    let mut shell = command("sh");
    let shell = Running(shell.args(["-c", "trap : USR2; cat; true"]).stdin(Stdio::piped()).spawn().unwrap());
    for (text, reason) in [
        (node.pid().to_string(), "no master process"),
        (shell.0.id().to_string(), "no master process"),
        (i32::MAX.to_string(), "does not run"),
        ("7\n8\n".to_owned(), "one master process"),
        (" ".repeat(5_000), "larger than 4096 bytes"),
    ] {
        fs::write(&pid_file, text).unwrap();
        assert_runs_without_following(&node, &pid_file, reason);
    }

    let pipe = node.dir().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert_runs_without_following(&node, &pipe, "no regular file");
    assert_runs_without_following(&node, Path::new("/dev/zero"), "no regular file");
}

#[test]
#[ignore = "needs HAProxy"]
fn command_runs_with_a_warning_for_haproxy_without_a_master() {
    if !has_programs(&["haproxy"]) {
        return;
    }
    let node = Node::started("one");
    node.init();
    let addr = SocketAddr::from((node.ip, free_port(node.ip)));
    let rendered = node.dir().join("rendered.cfg");
    fs::write(&rendered, "backend web\n").unwrap();
    let start = proxy_commands("haproxy", node.dir(), &rendered, addr).0.replace(" -W", "");
    let mut words = start.split(' ');
    let haproxy = Running::start(command(words.next().unwrap()).args(words));
    wait_for("the proxy", || get(addr, "/").map_err(|error| error.to_string()));

    let pid_file = node.dir().join("plain.pid");
    fs::write(&pid_file, haproxy.0.id().to_string()).unwrap();
    assert_runs_without_following(&node, &pid_file, "no master process");
}

#[test]
fn unit_passes_its_options_to_render() {
    let node = Node::started("one");
    node.init();
    for service in ["web", "db"] {
        node.ctl(&["endpoint", "add", service, "--port", "80"]).ok();
    }
    let unit = include_str!("../../deploy/systemd/gossipd-render@.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/gossipctl")).unwrap();
    // For systemd, a variable in braces is one word.
    let line = format!("{GOSSIPCTL} {}", line.replace("${", "\"$").replace('}', "\""));

    let mut shell = command("sh");
    shell.args(["-c", &line]).env("GOSSIPD_SOCKET", node.socket());
    shell.envs([("TEMPLATE", "nginx"), ("OUTPUT", "-"), ("OPTIONS", "--service web --once")]);
    let text = Output::of(&mut shell).ok();
    assert!(text.contains("upstream web") && !text.contains("upstream db"), "{text}");
}

#[test]
#[ignore = "slow"]
fn change_of_one_port_names_the_other_port_and_the_command_for_both() {
    let nodes = start_cluster(&["one", "two"]);
    for (node, task, port) in [(0, "web", "80"), (1, "web", "80"), (1, "web-443", "443")] {
        nodes[node].ctl(&["endpoint", "add", "web", "--task", task, "--port", port, "--wait"]).ok();
    }
    let count = |option: &[&str]| nodes[0].ctl(&[&["endpoint", "ls", "-q"], option].concat()).ok().lines().count();

    for (verb, usable) in [("disable", 1), ("enable", 3), ("rm", 1)] {
        let output = nodes[1].ctl(&["endpoint", verb, "--wait", "web"]);
        assert!(output.code == 0 && output.stdout == "web\n" && output.stderr.contains("as web-443;"), "{output:?}");
        assert_eq!(count(&["--usable"]), 2);

        let advice = output.stderr.split('\'').nth(1).unwrap();
        let words: Vec<_> = advice.split(' ').skip(1).chain(["--wait"]).collect();
        assert!(nodes[1].ctl(&words).ok().ends_with("web-443\n"));
        assert_eq!(count(&["--usable"]), usable, "{advice}");
    }
    assert_eq!(count(&[]), 1);
    nodes[1].ctl(&["endpoint", "disable", "--service", "web"]).fails(4, &["no endpoint of the service \"web\""]);
}

/// Drains the first node beside a proxy on each of the others, whose reloads wait for a file.
fn drain_waits_for_each_proxy(nodes: &[Node]) {
    nodes[0].ctl(&["endpoint", "add", "web", "--port", "80", "--wait"]).ok();
    let allow = |node: &Node| fs::write(node.dir().join("allowed"), "").unwrap();
    let start = |node: &Node| {
        allow(node);
        let reload = "until test -e allowed; do sleep 0.05; done; cp rendered loaded";
        let mut render = node.ctl_command(&["render", "--template", "nginx", "--output", "rendered", "--confirm"]);
        let render = Running(render.args(["--exec", reload]).current_dir(node.dir()).spawn().unwrap());
        wait_until_render_confirms(node);
        render
    };
    let _renders: Vec<_> = nodes.iter().map(start).collect();
    let is_used = |node: &Node| fs::read_to_string(node.dir().join("loaded")).unwrap().contains(":80;");
    let drained = nodes[0].name.as_str();
    let fails = |option: &str, texts: [&str; 2]| {
        let output = nodes[0].ctl(&["node", "drain", option, drained]);
        assert!(output.code == 1 && texts.iter().all(|text| output.stderr.contains(text)), "{output:?}");
    };

    for slow in nodes {
        nodes[0].ctl(&["node", "activate", "--wait-applied", drained]).ok();
        assert!(nodes.iter().all(is_used));

        fs::remove_file(slow.dir().join("allowed")).unwrap();
        drain_last_endpoint(&nodes[0], &["node", "update", "--availability", "drain", "--wait", drained], "web");
        fails("--wait-applied=1s", ["have not confirmed it", &slow.id()]);
        allow(slow);
        drain_last_endpoint(&nodes[0], &["node", "drain", "--wait-applied", drained], "web");
        assert!(!nodes.iter().any(is_used));
    }
}

#[test]
#[ignore = "slow"]
fn drain_with_wait_applied_returns_when_each_proxy_has_dropped_the_node() {
    drain_waits_for_each_proxy(&start_cluster(&["one", "two"]));
}

#[test]
#[ignore = "needs the released programs"]
fn drain_waits_for_the_proxy_on_a_node_of_the_last_release() {
    let Some(folder) = crate::released_programs::released_programs() else { return };
    let mut nodes = [Node::new("new"), Node::new("old").with_programs(&folder)];
    for node in &mut nodes {
        node.start();
    }
    form_cluster(&nodes);
    drain_waits_for_each_proxy(&nodes);
}

/// Sets a flag when it is dropped, also by a failed assertion.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs nginx"]
fn no_request_through_nginx_fails_during_the_maintenance_of_the_manual() {
    if !has_programs(&["nginx"]) {
        return;
    }
    let nodes = start_cluster(&["swarm1", "swarm2"]);
    let servers = [(0, "web", "swarm1"), (1, "web", "swarm2"), (1, "web-443", "swarm2")].map(|(at, task, name)| {
        let server = WebServer::start((nodes[at].ip, 0), 200, name);
        let port = server.addr.port().to_string();
        nodes[at].ctl(&["endpoint", "add", "web", "--task", task, "--port", &port, "--wait"]).ok();
        server
    });
    let proxy = Proxy::start(&nodes[0], "nginx", "");
    let story =
        include_str!("../../docs/maintenance.md").split("```").find(|part| part.contains("node activate")).unwrap();
    let (answered, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let wait_for_requests = |more: usize| {
        let wanted = answered.load(Ordering::Relaxed) + more;
        wait_for("requests", || if answered.load(Ordering::Relaxed) >= wanted { Ok(()) } else { Err(String::new()) });
    };
    // nginx would hide a refused connection by trying the next server. It passes this status on.
    let set_status = |status| servers[1..].iter().for_each(|server| server.set_status(status));

    let mut interruptions = 0;
    let failed = thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut failed = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let answer = get(proxy.addr, "/").map(|response| response.status);
                if !matches!(answer, Ok(200)) {
                    failed.push(answer);
                }
                answered.fetch_add(1, Ordering::Relaxed);
            }
            failed
        });
        let end = SetOnDrop(&is_over);
        for (host, line) in story.lines().filter_map(|line| line.strip_prefix("root@")?.split_once(":~# ")) {
            let node = nodes.iter().find(|node| node.name == host).unwrap();
            if let Some(words) = line.strip_prefix("gossipctl ") {
                node.ctl(&words.split(' ').collect::<Vec<_>>()).ok();
                continue;
            }
            // The servers finish the request in progress, and are away for a while.
            wait_for_requests(1);
            set_status(503);
            wait_for_requests(12);
            set_status(200);
            interruptions += 1;
        }
        drop(end);
        client.join().unwrap()
    });
    assert!(failed.is_empty() && interruptions == 2, "{failed:?}");
    wait_for(
        "both nodes to answer",
        || if proxy.servers() == ["swarm1", "swarm2"] { Ok(()) } else { Err(String::new()) },
    );
}
