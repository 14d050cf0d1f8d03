//! `endpoint disable`, `endpoint enable`, `node drain` and `node activate` without options: what they wait for.

use std::io::{BufRead as _, BufReader};
use std::process::{ChildStderr, Stdio};
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::harness::{
    Node, Running, disable, drain_last_endpoint, in_parallel, squeezed, start_cluster, wait_for, wait_for_output,
    wait_for_status,
};
use crate::port_watch::{Server, state, wait_for_state};
use crate::web::WebServer;

pub(crate) const DISABLE: [&str; 4] = ["endpoint", "disable", "--service", "web"];
pub(crate) const ENABLE: [&str; 4] = ["endpoint", "enable", "--service", "web"];

pub(crate) fn with<'a>(command: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [command, more].concat()
}

/// A command that has said what it waits for.
pub(crate) struct Waiting {
    pub process: Running,
    _stderr: BufReader<ChildStderr>,
}

impl Waiting {
    #[track_caller]
    pub(crate) fn start(node: &Node, args: &[&str], what: &str) -> Self {
        let mut process = Running(node.ctl_command(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        let mut stderr = BufReader::new(process.0.stderr.take().unwrap());
        let mut said = String::new();
        while !said.lines().any(|line| line.starts_with("Waiting for ") && line.contains(what)) {
            assert!(stderr.read_line(&mut said).unwrap() > 0, "{args:?} has not waited for {what}: {said}");
        }
        Self { process, _stderr: stderr }
    }

    #[track_caller]
    pub(crate) fn succeeds(mut self) {
        assert!(self.process.0.wait().unwrap().success());
    }
}

#[track_caller]
pub(crate) fn fails(node: &Node, args: &[&str], texts: &[&str]) {
    let output = node.ctl(args);
    assert!(output.code == 1 && texts.iter().all(|text| output.stderr.contains(text)), "{output:?}");
}

/// A `render` whose command fails while the file `broken` exists, and copies the text to `loaded` otherwise.
pub(crate) fn proxy(node: &Node, more: &[&str]) -> Running {
    let exec = "test ! -e broken && cp out loaded";
    let mut render = node.ctl_command(&["render", "--template", "nginx", "--service", "web", "--output", "out"]);
    let running = Running::start(render.args(["--exec", exec]).args(more).current_dir(node.dir()));
    wait_for("the first reload", || fs::metadata(node.dir().join("loaded")).map_err(|error| error.to_string()));
    running
}

fn is_loaded(proxy: &Node, server: &Server) -> bool {
    fs::read_to_string(proxy.dir().join("loaded")).unwrap().contains(&server.addr.to_string())
}

pub(crate) fn web_cluster(names: &[&str]) -> (Vec<Node>, Vec<Server>) {
    let nodes = start_cluster(names);
    let servers = nodes.iter().map(|node| Server::registered(node, "web")).collect();
    (nodes, servers)
}

#[test]
#[ignore = "slow"]
fn disable_returns_when_the_proxy_has_dropped_the_server_and_enable_when_it_has_it_again() {
    let (nodes, mut servers) = web_cluster(&["one", "two"]);
    // A return does not wait for this interval.
    let _proxy = proxy(&nodes[0], &["--exec-interval", "1h"]);
    for _ in 0..2 {
        nodes[1].ctl(&DISABLE).ok();
        assert!(!is_loaded(&nodes[0], &servers[1]));
        servers[1].stop();
        fails(&nodes[1], &with(&ENABLE, &["--timeout", "100ms"]), &["web is not usable", "no server listens yet"]);
        let enable = Waiting::start(&nodes[1], &ENABLE, "no server listens yet");
        servers[1].listen();
        enable.succeeds();
        assert!(is_loaded(&nodes[0], &servers[1]));
    }
}

#[test]
fn enable_fails_with_the_error_of_the_check_and_waits_for_a_check_command_too() {
    let node = start_cluster(&["one"]).remove(0);
    let server = WebServer::start((node.ip, 0), 503, "");
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--check", &format!("http://{}/", server.addr)]).ok();
    wait_for_output(&node, &["endpoint", "ls"], "503");
    disable(&node, &["web"]);
    fails(&node, &with(&ENABLE, &["--wait=1s"]), &["after 1s", "503"]);
    server.set_status(200);
    wait_for_state(&node, "web", "enabled");

    let healthy = node.dir().join("healthy");
    fs::write(&healthy, "").unwrap();
    let mut add = node.ctl_command(&["endpoint", "add", "db", "--port", "81", "--check-command", "test -e healthy"]);
    let _holder = Running::start(add.current_dir(node.dir()));
    wait_for_state(&node, "db", "enabled");
    disable(&node, &["db"]);
    fs::remove_file(&healthy).unwrap();
    let enable = Waiting::start(&node, &["endpoint", "enable", "db"], "db to become usable");
    fs::write(&healthy, "").unwrap();
    enable.succeeds();
}

#[test]
fn enable_does_not_wait_for_the_interval_of_a_check_command() {
    let nodes = start_cluster(&["one"]);
    let add = ["endpoint", "add", "db", "--port", "81", "--check-command", "true", "--check-interval", "1h"];
    let _holder = Running::start(&mut nodes[0].ctl_command(&add));
    wait_for_state(&nodes[0], "db", "enabled");
    disable(&nodes[0], &["db"]);
    nodes[0].ctl(&["endpoint", "enable", "db"]).ok();
    assert_eq!(state(&nodes[0], "db"), "enabled");
}

#[test]
#[ignore = "slow"]
fn release_that_breaks_one_port_of_a_service_does_not_reach_the_last_node() {
    let nodes = start_cluster(&["one", "two"]);
    for node in &nodes {
        for port in ["80", "443"] {
            node.ctl(&["endpoint", "add", "web", "--port", port, "--task", &format!("web-{port}"), "--wait"]).ok();
        }
    }
    fails(&nodes[0], &["node", "drain", "--timeout", "1s", "one", "two"], &["drain fewer of them"]);

    assert_eq!(nodes[0].post("/v1/endpoints/web-80/fail?reason=refused&wait=2m", "").status, 200);
    fails(&nodes[1], &with(&DISABLE, &["--timeout", "1s"]), &["nothing was changed", "on one"]);
    // A switch between two servers of one node, as from blue to green.
    nodes[1].ctl(&["endpoint", "disable", "web-80"]).ok();
    nodes[1].ctl(&["endpoint", "enable", "web-80"]).ok();

    let waiting = Waiting::start(&nodes[1], &DISABLE, "a turn");
    assert_eq!(nodes[0].post("/v1/endpoints/web-80/pass", "").status, 200);
    waiting.succeeds();
}

#[test]
#[ignore = "slow"]
fn failing_render_holds_up_only_its_own_services_and_none_with_no_confirm() {
    let (nodes, _servers) = web_cluster(&["one", "two", "three"]);
    let _db = [1, 2].map(|at| Server::registered(&nodes[at], "db"));
    let _proxy = proxy(&nodes[0], &[]);
    let _unconfirmed = proxy(&nodes[1], &["--no-confirm"]);
    for node in &nodes[..2] {
        fs::write(node.dir().join("broken"), "").unwrap();
    }

    let output = nodes[2].ctl(&with(&DISABLE, &["--timeout", "3s"]));
    let names = |node: &Node| output.stderr.contains(&node.id());
    assert!(output.code == 1 && names(&nodes[0]) && !names(&nodes[1]), "{output:?}");
    assert_eq!(state(&nodes[2], "web"), "disabled");

    nodes[2].ctl(&["endpoint", "disable", "db"]).ok();
    fails(&nodes[2], &with(&DISABLE, &["--timeout", "1s"]), &[&nodes[0].id()]);
    let answer = nodes[2].post("/v1/endpoints/db/enable?wait=30s", "{}").json();
    assert_eq!(answer["seen"]["unconfirmed"], json!([]));
    nodes[1].ctl(&["endpoint", "rm", "web"]).ok();
    nodes[0].ctl(&["node", "drain", "two"]).ok();
    let answer = nodes[2].post("/v1/endpoints/web/remove?wait=1s", "{}").json();
    assert!(answer["seen"]["unconfirmed"].as_array().unwrap().contains(&json!(nodes[0].id())), "{answer}");

    // For enable, a late proxy is a warning.
    let output = nodes[0].ctl(&with(&ENABLE, &["--timeout", "1s"]));
    assert!(output.code == 0 && output.stderr.contains("Warning: the change is in force"), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn last_server_waits_for_its_turn_and_a_timeout_changes_nothing() {
    let (mut nodes, _servers) = web_cluster(&["one", "two", "three"]);
    nodes[0].ctl(&["endpoint", "rm", "web", "--wait"]).ok();
    nodes[1].ctl(&DISABLE).ok();
    let advice = [
        "nothing was changed",
        "web",
        "on two (disabled)",
        "--force",
        "'gossipctl endpoint enable --service web' on two",
    ];
    fails(&nodes[2], &with(&DISABLE, &["--timeout", "1s", "--detach"]), &advice);
    fails(&nodes[0], &["node", "drain", "--timeout", "1s", "three"], &advice);
    assert_eq!(nodes[0].ctl(&["endpoint", "ls", "--usable", "-q"]).ok().lines().count(), 1);

    let waiting = Waiting::start(&nodes[2], &DISABLE, "a turn: web first needs a usable endpoint on two");
    nodes[1].ctl(&ENABLE).ok();
    waiting.succeeds();

    let forced = nodes[1].ctl(&with(&DISABLE, &["--force"]));
    assert!(forced.code == 0 && forced.stderr.contains("no usable endpoint now: web"), "{forced:?}");
    let status = wait_for_output(&nodes[0], &["status"], "disabled web all its endpoints are disabled");
    assert!(status.contains("Services: 1 disabled") && status.contains("Registered: 1 service "), "{status}");
    // A node without a usable endpoint takes none away.
    nodes[2].ctl(&DISABLE).ok();

    // A node that is down counts until it is removed.
    nodes[1].ctl(&ENABLE).ok();
    nodes[2].kill();
    fails(&nodes[1], &with(&DISABLE, &["--timeout", "1s"]), &["on three"]);
    wait_for_output(&nodes[1], &["members"], "Down");
    let said = nodes[1].ctl(&with(&DISABLE, &["--timeout", "1s"])).stderr;
    assert!(
        said.contains("three (down)") && said.contains("'gossipctl node rm three'") && !said.contains("there"),
        "{said}"
    );
    wait_for_output(&nodes[0], &["members"], "Down");
    nodes[0].ctl(&["node", "rm", "three"]).ok();
    assert_eq!(nodes[1].ctl(&DISABLE).code, 0);
}

#[test]
#[ignore = "slow"]
fn single_server_and_last_tag_get_a_warning_and_exempt_services_do_not_count() {
    let nodes = start_cluster(&["one", "two"]);
    let add =
        |at: usize, args: &[&str]| nodes[at].ctl(&with(&["endpoint", "add", "--port", "80", "--wait"], args)).ok();
    add(0, &["solo"]);
    add(0, &["db", "--tag", "primary"]);
    add(1, &["db"]);
    for (service, warning) in [("solo", "no usable endpoint now: solo;"), ("db", "no usable endpoint now: primary.db;")]
    {
        let output = nodes[0].ctl(&["endpoint", "disable", service]);
        assert!(output.code == 0 && output.stderr.contains(warning), "{output:?}");
    }
    for at in [0, 1] {
        add(at, &["job", "--label", "gossipd.monitor=false"]);
    }
    for node in &nodes {
        node.ctl(&["endpoint", "disable", "job"]).ok();
    }

    let listed = squeezed(&nodes[1].ctl(&["endpoint", "services"]).ok());
    let rows = "db registered 1/2 80/tcp one, two primary: 0\njob registered 0/2 80/tcp one, two\nsolo registered 0/1 80/tcp one\n";
    assert_eq!(listed, format!("SERVICE KIND USABLE PORTS NODES TAGS\n{rows}"));
}

#[test]
#[ignore = "slow"]
fn commands_that_start_together_leave_half_of_the_servers() {
    let (nodes, _servers) = web_cluster(&["one", "two", "three", "four", "five"]);
    let in_use = AtomicUsize::new(nodes.len());
    let start = Barrier::new(nodes.len());
    for round in 0..4 {
        in_parallel(nodes.iter().enumerate(), |(at, node)| {
            let is_drain = (round + at) % 3 == 0;
            start.wait();
            if is_drain {
                nodes[0].ctl(&["node", "drain", &node.name]).ok()
            } else {
                node.ctl(&DISABLE).ok()
            };
            assert!(in_use.fetch_sub(1, Ordering::SeqCst) > 3, "{} has left too few servers", node.name);
            // The work on the machine.
            thread::sleep(Duration::from_millis(300));
            in_use.fetch_add(1, Ordering::SeqCst);
            if is_drain {
                nodes[0].ctl(&["node", "activate", &node.name]).ok()
            } else {
                node.ctl(&ENABLE).ok()
            };
        });
    }
    wait_for("the end of all marks and notes", || {
        let all = nodes[0].get("/v1/endpoints?bookkeeping=true").json();
        if all["endpoints"].as_array().unwrap().len() == nodes.len() { Ok(()) } else { Err(all.to_string()) }
    });
}

#[test]
#[ignore = "slow"]
fn mark_of_a_killed_command_expires() {
    let (nodes, _servers) = web_cluster(&["one", "two"]);
    // The lower node id keeps its mark while it waits for that of the higher one to go.
    let mut by_id: Vec<_> = nodes.iter().collect();
    by_id.sort_by_key(|node| node.self_info().id);
    let [low, high] = by_id[..] else { unreachable!() };
    // A stuck proxy makes the rival keep its mark.
    let render = proxy(low, &[]);
    kill(Pid::from_raw(render.0.id().cast_signed()), Signal::SIGSTOP).unwrap();
    let rival = Waiting::start(high, &["endpoint", "disable", "--all"], "their proxies");
    high.ctl(&with(&ENABLE, &["--detach"])).ok();
    let waiting = Waiting::start(low, &DISABLE, "(about to go)");
    assert_eq!(state(low, "web"), "enabled");
    assert!(low.get("/v1/endpoints?node=self&bookkeeping=true").body.contains("gossipd.turn"));

    drop((waiting, rival));
    high.ctl(&with(&DISABLE, &["--detach"])).ok();
}

/// `endpoint add --` for a server that the test runs.
fn hold(node: &Node, server: &Server) -> Running {
    Running::start(&mut node.ctl_command(&["endpoint", "add", "web", "--port", &server.port(), "--", "sleep", "600"]))
}

fn stop(mut holder: Running) {
    kill(Pid::from_raw(holder.0.id().cast_signed()), Signal::SIGTERM).unwrap();
    holder.0.wait().unwrap();
}

#[test]
#[ignore = "slow"]
fn command_keeps_waiting_while_its_server_restarts_or_its_node_is_down() {
    let nodes = start_cluster(&["one", "two"]);
    let _other = Server::registered(&nodes[0], "web");
    let server = Server::start(&nodes[1]);
    let mut holder = hold(&nodes[1], &server);
    server.wait_until_watched(&nodes[1]);
    nodes[0].ctl(&DISABLE).ok();

    let commands: [(_, &[_]); 3] =
        [(1, &DISABLE), (1, &["endpoint", "disable", "--all"]), (0, &["node", "drain", "two"])];
    let mut waiting = commands.map(|(at, command)| Waiting::start(&nodes[at], command, "on one (disabled)"));
    let expect_waiting = |waiting: &mut [Waiting]| {
        // Each command looks at least once in this time.
        thread::sleep(Duration::from_secs(3));
        assert!(waiting.iter_mut().all(|command| command.process.0.try_wait().unwrap().is_none()));
    };
    stop(holder);
    expect_waiting(&mut waiting);
    holder = hold(&nodes[1], &server);
    server.wait_until_watched(&nodes[1]);

    let two = nodes[1].id();
    nodes[1].signal(Signal::SIGSTOP);
    wait_for_status(&nodes[0], &two, Status::Down);
    expect_waiting(&mut waiting[2..]);
    nodes[1].signal(Signal::SIGCONT);
    drop(holder);
}

#[test]
#[ignore = "slow"]
fn endpoint_that_vanishes_during_its_restart_still_counts_and_is_awaited() {
    let nodes = start_cluster(&["one", "two"]);
    let _other = Server::registered(&nodes[0], "web");
    let mut server = Server::start(&nodes[1]);
    let mut holder = hold(&nodes[1], &server);
    server.wait_until_watched(&nodes[1]);

    let drain: (&Node, [&[&str]; 2]) = (&nodes[0], [&["node", "drain", "two"], &["node", "activate", "two"]]);
    let all: [&[&str]; 2] = [&["endpoint", "disable", "--all"], &["endpoint", "enable", "--all"]];
    for (operator, [out, back]) in [(&nodes[1], [&DISABLE[..], &ENABLE[..]]), drain, (&nodes[1], all)] {
        operator.ctl(out).ok();
        wait_for("the note", || {
            Some(nodes[0].get("/v1/endpoints?bookkeeping=true").body)
                .filter(|all| !all.contains("maintenance"))
                .map_or(Ok(()), Err)
        });
        stop(holder);
        server.stop();
        fails(&nodes[0], &with(&DISABLE, &["--timeout", "1s"]), &["on two"]);
        assert_eq!(nodes[1].ctl(&DISABLE).ok(), "web\n", "the next deploy may repair it");

        let waiting = Waiting::start(operator, back, "it has not been registered again");
        holder = hold(&nodes[1], &server);
        wait_for_state(&nodes[1], "web", "unhealthy");
        server.listen();
        waiting.succeeds();
        assert_eq!(state(&nodes[1], "web"), "enabled");
    }

    // The advice for a service that will not return.
    nodes[1].ctl(&DISABLE).ok();
    stop(holder);
    fails(&nodes[0], &with(&DISABLE, &["--timeout", "1s"]), &["'gossipctl endpoint rm --service web'"]);
    nodes[1].ctl(&["endpoint", "rm", "--service", "web"]).ok();
    wait_for("the turn", || {
        Some(nodes[0].ctl(&with(&DISABLE, &["--timeout", "1s"])))
            .filter(|output| output.code != 0)
            .map_or(Ok(()), |output| Err(output.stderr))
    });
}

#[test]
#[ignore = "slow"]
fn activate_waits_for_the_node_and_for_the_services_that_were_usable_at_the_drain() {
    let mut nodes = crate::harness::start_cluster_on_fixed_ports(&["one", "two"]);
    let _other = Server::registered(&nodes[0], "web");
    let mut servers = ["web", "removed", "disabled", "broken"].map(|service| Server::registered(&nodes[1], service));
    servers[3].stop();
    wait_for_state(&nodes[1], "broken", "unhealthy");
    assert_eq!(nodes[0].ctl(&["node", "drain", "--wait-empty", "two"]).code, 0);
    wait_for("the notes", || {
        Some(nodes[0].get("/v1/endpoints?bookkeeping=true").body)
            .filter(|all| !all.contains("maintenance"))
            .map_or(Ok(()), Err)
    });
    assert_eq!(nodes[0].ctl(&["endpoint", "ls", "-q"]).ok().lines().count(), 5, "notes are not listed");
    nodes[1].ctl(&["endpoint", "rm", "removed"]).ok();
    disable(&nodes[1], &["disabled"]);

    nodes[1].kill();
    servers.iter_mut().for_each(Server::stop);
    wait_for_output(&nodes[0], &["members"], "Down");
    let activate = Waiting::start(&nodes[0], &["node", "activate", "two"], "node two to be back: it is down");
    nodes[1].start();
    wait_for_output(&nodes[0], &["endpoint", "ls", "--service", "web"], "no server listens");
    fails(&nodes[0], &["node", "activate", "--timeout", "2s", "two"], &["web on two is not back", "no server listens"]);
    servers[0].listen();
    activate.succeeds();

    // A server that was stopped a moment ago still counts as healthy.
    drain_last_endpoint(&nodes[0], &["node", "drain", "two"], "broken");
    servers[0].stop();
    fails(&nodes[0], &["node", "activate", "--timeout", "2s", "two"], &["web on two is not back"]);
}

#[test]
#[ignore = "slow"]
fn worker_disables_all_before_a_reboot_and_enables_only_those_after_it() {
    let mut nodes = crate::harness::start_cluster_on_fixed_ports(&["one", "two"]);
    let _others = ["web", "old", "later"].map(|service| Server::registered(&nodes[0], service));
    let mut servers = ["web", "old", "later"].map(|service| Server::registered(&nodes[1], service));
    nodes[1].ctl(&["endpoint", "disable", "old"]).ok();
    assert_eq!(nodes[1].ctl(&["endpoint", "disable", "--all"]).ok(), "later\nweb\n");
    nodes[1].ctl(&["endpoint", "disable", "later"]).ok();

    servers[0].stop();
    nodes[1].terminate_and_restart();
    let enable = Waiting::start(&nodes[1], &["endpoint", "enable", "--all"], "web to become usable");
    servers[0].listen();
    enable.succeeds();
    assert_eq!(["web", "old", "later"].map(|task| state(&nodes[1], task)), ["enabled", "disabled", "disabled"]);
}

#[test]
fn drain_waits_for_tasks_that_move_and_names_those_that_stay_which_fail_wait_empty() {
    let node = start_cluster(&["one"]).remove(0);
    let set = |task: &str, labels: serde_json::Value| {
        let body = json!({"set": [{"service": {"name": task}, "task": task, "labels": labels}]});
        assert_eq!(node.post("/v1/networks/host/endpoints", &body.to_string()).status, 200);
    };
    set("shop", json!({"gossipd.task": "{}"}));
    set("db", json!({"gossipd.task": "{}", "gossipd.stays": "its volume is on this node"}));
    set("own", json!({"gossipd.monitor": "false"}));
    let drain = Waiting::start(&node, &["node", "drain", "one"], "tasks to move: shop");
    node.ctl(&["endpoint", "rm", "shop"]).ok();
    drain.succeeds();

    let output = node.ctl(&["node", "drain", "one"]);
    assert!(output.code == 0 && output.stderr.contains("stay with their data: db (its volume"), "{output:?}");
    fails(&node, &["node", "drain", "--wait-empty=1s", "one"], &["own", "leave out --wait-empty"]);
    node.ctl(&["endpoint", "rm", "own"]).ok();
    fails(&node, &["node", "drain", "--wait-empty", "one"], &["db (its volume is on this node)"]);
}

#[test]
fn guessed_command_gets_a_hint_and_help_begins_with_the_everyday_commands() {
    let node = Node::new("one");
    for (line, hint) in [
        ("services", "gossipctl endpoint services"),
        ("drain one", "gossipctl node drain NODE"),
        ("register web --port 80", "gossipctl endpoint add SERVICE --port PORT"),
    ] {
        node.ctl(&Vec::from_iter(line.split(' '))).fails(2, &[hint]);
    }
    let help = node.ctl(&["--help"]).ok();
    assert!(help.contains("<COMMAND>\n\nEveryday commands:\n  status ") && help.contains("--socket"), "{help}");
}

#[test]
#[ignore = "slow"]
fn machine_that_reboots_holds_up_no_command() {
    let mut nodes = ["one", "two", "three"].map(|name| Node::new(name).with_config("restart_grace = \"10m\""));
    nodes.iter_mut().for_each(Node::start);
    crate::harness::form_cluster(&nodes);
    let servers = nodes.each_ref().map(|node| Server::registered(node, "web"));
    nodes[1].ctl(&["endpoint", "add", "web", "--port", &servers[1].port(), "--min-usable", "1", "--wait"]).ok();
    nodes[2].signal(Signal::SIGPWR);
    for node in &nodes[..2] {
        wait_for_output(node, &["node", "inspect", "three"], "gossipd.shutdown");
    }
    // It takes no turn itself, and is no substitute.
    nodes[1].ctl(&DISABLE).ok();
    fails(&nodes[0], &with(&DISABLE, &["--timeout", "1s"]), &["nothing was changed"]);
    nodes[2].ctl(&DISABLE).ok();

    nodes[2].terminate();
    nodes[1].ctl(&ENABLE).ok();
    nodes[0].ctl(&["node", "drain", "two"]).ok();
}

#[test]
fn add_and_update_say_on_stderr_that_nothing_has_changed() {
    let node = start_cluster(&["one"]).remove(0);
    let server = WebServer::start((node.ip, 0), 200, "");
    let said = |line: &str| {
        let output = node.ctl(&Vec::from_iter(line.split(' ')));
        assert!(output.code == 0 && output.stdout.lines().count() == 1, "{output:?}");
        output.stderr
    };
    let checked = format!("endpoint add web --port 80 --check http://{}/", server.addr);
    for line in ["endpoint add web --port 80", "endpoint add web --port 80 --tag a --wait", &checked] {
        assert_eq!(said(line), "", "{line}");
        wait_for_state(&node, "web", "enabled");
        assert_eq!(said(line), "web: unchanged\n", "{line}");
    }
    disable(&node, &["web"]);
    assert_eq!(said(&checked), "web: enabled, as it was disabled\n");

    for options in [
        "--label-add a=1",
        "--label-add a=2",
        "--label-rm a",
        "--availability pause",
        "--availability pause --reason x",
    ] {
        let line = format!("node update {options} one");
        assert_eq!([said(&line), said(&line)], ["", "one: unchanged\n"], "{line}");
    }
    assert_eq!(said("node update --label-rm other --role manager one"), "one: unchanged\n");
}

#[test]
fn timeout_behind_a_disabled_server_mentions_batches() {
    let (nodes, _servers) = web_cluster(&["one", "two"]);
    wait_for_output(&nodes[0], &["endpoint", "services"], "2/2");
    nodes[0].ctl(&DISABLE).ok();
    fails(&nodes[1], &with(&DISABLE, &["--timeout", "1s"]), &["one (disabled)", "in batches, as with 'serial: 1'"]);
}
