//! `gossipctl ask`, `answer` and `register` on real daemons.

use std::fs;
use std::process::Stdio;

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::harness::{
    GOSSIPCTL, Node, Running, form_cluster, squeezed, start_cluster, start_cluster_on_fixed_ports, wait_for,
    wait_for_output, wait_for_status,
};

/// Offers a script that runs in the node's folder, and waits until the manager knows that.
fn offer(manager: &Node, node: &Node, name: &str, script: &str) -> Running {
    let mut answer = node.ctl_command(&["answer", name, "--", "sh", "-c", script]);
    let running = Running(answer.current_dir(node.dir()).stderr(Stdio::null()).spawn().unwrap());
    wait_for("the offer", || {
        let listed = manager.get(&format!("/v1/endpoints?node={}", node.name)).body;
        if listed.contains(&format!("answer.{name}")) { Ok(()) } else { Err(listed) }
    });
    running
}

#[track_caller]
fn assert_answers(manager: &Node, words: &str, code: i32, lines: &str) {
    let output = manager.ctl(&Vec::from_iter(["ask"].into_iter().chain(words.split(' '))));
    assert_eq!((output.code, squeezed(&output.stdout)), (code, format!("NODE RESULT OUTPUT\n{lines}\n")), "{output:?}");
}

#[track_caller]
fn wait_for_file(node: &Node, name: &str, end: &str) -> String {
    wait_for(name, || {
        let text = fs::read_to_string(node.dir().join(name)).unwrap_or_default();
        if text.ends_with(end) { Ok(text) } else { Err(text) }
    })
}

#[test]
#[ignore = "slow"]
fn each_node_that_offers_a_name_has_a_line_and_only_success_everywhere_is_exit_code_0() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c", "d"]);
    let scripts = ["echo 41%", "echo ran >>runs; echo broken >&2; exit 3", "echo 7%"];
    let _offers: Vec<_> =
        nodes.iter().zip(scripts).map(|(node, script)| offer(&nodes[0], node, "disk", script)).collect();
    nodes[0].ctl(&["ask", "other"]).fails(1, &["none of 4 nodes offers other"]);
    nodes[1].ctl(&["ask", "disk"]).fails(1, &["only managers"]);
    nodes[0].ctl(&["node", "update", "--availability", "drain", "c"]).ok();
    assert_answers(&nodes[0], "disk --filter name=a,c", 0, "a ok 41%\nc ok 7%\n2 ok");
    assert_answers(
        &nodes[0],
        "disk --filter name=a,d",
        1,
        "a ok 41%\nd not asked does not offer this command\n1 ok, 1 not asked",
    );
    let unknown = nodes[0].ctl(&["ask", "disk", "--filter", "name=a,e"]);
    assert!(unknown.code == 0 && unknown.stderr.contains("no node for \"e\""), "{unknown:?}");
    let lines = |why| {
        format!("a ok 41%\nb exit 3 broken\nc not asked {why}\n1 ok, 1 failed, 1 not asked, 1 without this command")
    };
    assert_answers(&nodes[0], "disk --parallel 1 --stop-on-failure", 1, &lines("after a failure"));
    let id = nodes[2].id();
    nodes[2].kill();
    wait_for_status(&nodes[0], &id, Status::Down);
    assert_answers(&nodes[0], "disk", 1, &lines("down"));
    assert_eq!(wait_for_file(&nodes[1], "runs", "\n"), "ran\nran\n");
    nodes[2].start();
    wait_for_output(&nodes[0], &["ask", "disk"], "c ok 7%");
    assert!(nodes[0].log().contains("a user asks a node") && nodes[1].log().contains("a manager asks this node"));
}

#[test]
fn input_arrives_on_stdin_only_and_long_output_is_cut() {
    let nodes = start_cluster(&["a", "b"]);
    let _offer = offer(&nodes[0], &nodes[1], "put", "cat >got; echo $# >&2; head -c 2000000 /dev/zero | tr '\\0' x");
    let (file, input) = (nodes[0].dir().join("input"), b"$(touch made); `touch made`\0\xff\n");
    let ask = || nodes[0].ctl(&["ask", "put", "-o", "ndjson", "--input", file.to_str().unwrap()]);
    fs::write(&file, input).unwrap();
    let line: Value = serde_json::from_str(&ask().ok()).unwrap();
    assert!(line["stdout"] == "x".repeat(1 << 20) && line["cut"] == true && line["stderr"] == "0\n");
    assert!(fs::read(nodes[1].dir().join("got")).unwrap() == input && !nodes[1].dir().join("made").exists());
    fs::write(&file, vec![255; 64 << 10]).unwrap();
    ask().ok();
    fs::write(&file, vec![255; (64 << 10) + 1]).unwrap();
    ask().fails(1, &["larger than 64 KiB"]);
}

#[test]
fn command_that_ignores_sigterm_ends_at_the_timeout_at_ctrl_c_and_with_its_daemon() {
    let mut nodes = start_cluster(&["a", "b"]);
    let _offers = ["timeout", "interrupted", "connection"].map(|end| {
        let running = offer(&nodes[0], &nodes[1], end, &format!("trap '' TERM; sleep 300 & echo $! >{end}; wait"));
        let mut ask = nodes[0].ctl_command(&["ask", end, "--timeout", if end == "timeout" { "1s" } else { "5m" }]);
        let ask = ask.stdout(Stdio::piped()).spawn().unwrap();
        let child = wait_for_file(&nodes[1], end, "\n");
        match end {
            "interrupted" => {
                wait_for_output(&nodes[0], &["ask", end], "b not asked busy");
                kill(Pid::from_raw(ask.id().cast_signed()), Signal::SIGINT).unwrap();
            }
            "connection" => nodes[1].kill(),
            _ => {}
        }
        let output = ask.wait_with_output().unwrap();
        assert!(
            output.status.code() == Some(1) && String::from_utf8_lossy(&output.stdout).contains("1 unknown"),
            "{output:?}"
        );
        wait_for("the end of the child", || match fs::read_to_string(format!("/proc/{}/stat", child.trim())) {
            Ok(state) if !state.contains(") Z") => Err(state),
            _ => Ok(()),
        });
        running
    });
}

#[test]
#[ignore = "slow"]
fn node_that_stays_down_is_unknown_before_the_timeout() {
    let nodes = start_cluster(&["a", "b", "c"]);
    // The daemon starts the command, and then accepts the call. It has done both when it answers another request.
    let socket = nodes[1].socket();
    let script = format!("'{GOSSIPCTL}' --socket '{}' members && kill -STOP {}", socket.display(), nodes[1].pid());
    let _offer = offer(&nodes[0], &nodes[1], "deploy", &script);
    assert_answers(
        &nodes[0],
        "deploy --timeout 2m",
        1,
        "b unknown the node has gone down\n1 unknown, 2 without this command",
    );
    nodes[1].signal(Signal::SIGCONT);
}

#[test]
fn watched_register_reaches_a_node_that_was_away_once() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    nodes[0].ctl(&["register", "set", "release", "v1", "--wait"]).ok();
    let mut watch = nodes[1].ctl_command(&["register", "watch", "release", "--exec", "cat >>deployed"]);
    let _watch = Running(watch.current_dir(nodes[1].dir()).stderr(Stdio::null()).spawn().unwrap());
    wait_for_file(&nodes[1], "deployed", "v1\n");
    nodes[1].terminate();
    nodes[0].ctl(&["register", "set", "release", "v2"]).ok();
    nodes[1].start();
    wait_for_file(&nodes[1], "deployed", "v2\n");
    assert_eq!(nodes[1].ctl(&["register", "get", "release"]).ok(), "v2\n");
    nodes[0].ctl(&["register", "rm", "release", "--wait"]).ok();
    nodes[0].ctl(&["register", "get", "release"]).fails(4, &["no register"]);
    nodes[0].ctl(&["register", "set", "release", "v3"]).ok();
    assert_eq!(wait_for_file(&nodes[1], "deployed", "v3\n"), "v1\nv2\nv3\n");
    nodes[0].ctl(&["register", "rm", "services/web"]).fails(2, &["below services/"]);
}

#[test]
fn failed_command_of_a_watch_is_a_finding_until_it_succeeds() {
    let nodes = start_cluster(&["a"]);
    let mut watch = nodes[0].ctl_command(&["register", "watch", "apps/release", "--exec", "[ $(cat) = v2 ]"]);
    let _watch = Running(watch.stderr(Stdio::null()).spawn().unwrap());
    nodes[0].ctl(&["register", "set", "apps/release", "v1"]).ok();
    let status = wait_for_output(&nodes[0], &["status"], "watch apps/release' has failed (exit status: 1)");
    assert!(status.contains("gossipctl register set apps/release") && !status.contains("$(cat)"), "{status}");
    nodes[0].ctl(&["register", "set", "apps/release", "v2"]).ok();
    wait_for_output(&nodes[0], &["status"], "Findings: none");
}

#[test]
fn list_has_the_registers_of_users_and_with_all_the_reserved_names() {
    let nodes = start_cluster(&["a"]);
    for name in ["release", "deleted", "color"] {
        nodes[0].ctl(&["register", "set", name, "v 1"]).ok();
    }
    nodes[0].ctl(&["register", "rm", "deleted"]).ok();
    assert_eq!(nodes[0].put("/v1/registers/vips%2Fx", r#"{"value":"1"}"#).status, 200);
    assert_eq!(nodes[0].ctl(&["register", "ls", "-q"]).ok(), "color\nrelease\n");
    assert!(nodes[0].ctl(&["register", "ls", "-q", "--all"]).ok().ends_with("release\nvips/x\n"));
    assert!(squeezed(&nodes[0].ctl(&["register", "ls"]).ok()).ends_with("Z a v 1\n"));
    let listed: Value = serde_json::from_str(&nodes[0].ctl(&["register", "ls", "-o", "json"]).ok()).unwrap();
    assert!(listed[1]["key"] == "release" && listed[1]["value"] == "v 1", "{listed}");
}

#[test]
#[ignore = "slow"]
fn each_filter_key_selects_the_same_node_in_each_command_or_is_refused() {
    let mut nodes = [Node::new("a").with_flags(&["--label", "stage=canary"]), Node::new("b")];
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let [a, b] = &nodes;
    let _offers = [a, b].map(|node| offer(a, node, "deploy", "echo ran >>runs"));
    a.ctl(&["node", "update", "--availability", "pause", "--label-add", "rack=1", "a"]).ok();

    let id = a.id();
    let values = [
        ("status", "ready"),
        ("role", "manager"),
        ("availability", "pause"),
        ("name", "a"),
        ("id", &id),
        ("label", "rack=1"),
        ("daemon-label", "stage=canary"),
    ];
    let keys = values.map(|(key, _)| key).join(", ");
    a.ctl(&["members", "--filter", "other=1"]).fails(2, &[&format!("one of {keys}\n")]);

    for (key, value) in values.into_iter().skip(1) {
        let filter = format!("{key}={value}");
        assert_eq!(a.ctl(&["members", "-q", "--filter", &filter]).ok().trim(), id, "{filter}");
        assert_eq!(a.ctl(&["node", "ls", "-q", "--filter", &filter]).ok().trim(), id, "{filter}");
        assert_answers(a, &format!("deploy --filter status=ready --filter {filter}"), 0, "a ok\n1 ok");
        a.ctl(&["watch", "--filter", &filter]).fails(2, &["only filter by status"]);
    }
    for filter in ["status=down", "daemon-label=stage=other"] {
        assert_eq!(a.ctl(&["members", "-q", "--filter", filter]).ok(), "");
        a.ctl(&["ask", "deploy", "--filter", filter]).fails(1, &["none of 0 nodes"]);
    }
    assert!(!b.dir().join("runs").exists());
}
