//! Discovery for other programs: usable endpoints, targets for Prometheus, and the examples of docs/api.md.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;

use serde_json::Value;

use crate::harness::{
    Node, Output, Running, command, disable, form_cluster, free_port, start_cluster, unique_ip, wait_for,
};
use crate::sandbox::has_programs;
use crate::web::get;

/// The targets that a node lists, sorted.
fn targets(node: &Node, query: &str) -> Vec<String> {
    let response = node.get(&format!("/v1/discovery/prometheus?{query}"));
    assert_eq!(response.status, 200, "{response:?}");
    let groups = response.json();
    let groups = groups.as_array().unwrap().iter();
    let mut targets: Vec<_> = groups.flat_map(|group| group["targets"].as_array().unwrap().iter().map(text)).collect();
    targets.sort();
    targets
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn endpoint_is_usable_while_it_is_enabled_on_a_ready_node_that_is_not_drained() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    for (node, address) in nodes.iter().zip(["10.0.9.1/24", "10.0.9.2/24", "10.0.9.3/24"]) {
        node.ctl(&["network", "attach", "web"]).ok();
        let flags = ["--network", "web", "--service", "shop", "--task", &node.name, "--address", address];
        node.ctl(&[&["endpoint", "set"], &flags[..], &["--publish", "8080:80"]].concat()).ok();
    }
    let expect = |observer: &Node, expected: &[&str]| {
        wait_for(&format!("the targets {expected:?}"), || {
            let listed = targets(observer, "service=shop&usable=true");
            if listed == expected { Ok(()) } else { Err(format!("{listed:?}")) }
        });
        let usable = observer.ctl(&["endpoint", "ls", "--usable", "-q"]).ok();
        assert_eq!(usable.lines().count(), expected.len(), "{usable}");
    };
    expect(&nodes[0], &["10.0.9.1:80", "10.0.9.2:80", "10.0.9.3:80"]);
    assert_eq!(nodes[0].ctl(&["node", "drain", "--wait", "two"]).ok(), "two\n");
    expect(&nodes[0], &["10.0.9.1:80", "10.0.9.3:80"]);
    nodes[0].ctl(&["node", "pause", "--wait", "two"]).ok();
    expect(&nodes[0], &["10.0.9.1:80", "10.0.9.2:80", "10.0.9.3:80"]);
    nodes[0].ctl(&["node", "activate", "--wait", "two"]).ok();
    disable(&nodes[1], &["--wait", "two"]);
    expect(&nodes[0], &["10.0.9.1:80", "10.0.9.3:80"]);
    nodes[2].kill();
    expect(&nodes[0], &["10.0.9.1:80"]);
    assert_eq!(targets(&nodes[0], "service=shop&port=9000&usable=true"), ["10.0.9.1:9000"]);
    let notice = |service: &str| {
        let response = nodes[0].get(&format!("/v1/discovery/prometheus?service={service}"));
        response.header("gossipd-notice").map(str::to_owned)
    };
    assert_eq!((notice("shop"), notice("shpo").as_deref()), (None, Some("no endpoint has this service")));
    let all = nodes[0].ctl(&["endpoint", "ls", "-q"]).ok();
    assert_eq!(all.lines().count(), 3, "without --usable, all endpoints are listed: {all}");
}

#[test]
#[ignore = "slow"]
fn failed_endpoints_and_nodes_stay_targets_and_those_that_are_out_of_use_do_not() {
    let mut nodes = start_cluster(&["well", "sick", "dead", "disabled", "drained"]);
    for node in &nodes {
        node.ctl(&["endpoint", "add", "shop", "--port", "80", "--wait"]).ok();
    }
    disable(&nodes[3], &["shop"]);
    nodes[0].ctl(&["node", "drain", "drained"]).ok();
    assert_eq!(nodes[1].post("/v1/endpoints/shop/fail?reason=refused&wait=1m", "").status, 200);
    nodes[2].kill();

    let states = |query: &str| {
        let groups = nodes[0].get(&format!("/v1/discovery/prometheus?{query}")).json();
        let describe = |group: &Value| {
            let label =
                |name: &str| group["labels"][format!("__meta_gossipd_{name}")].as_str().unwrap_or("-").to_owned();
            ["node", "node_status", "endpoint_state"].map(label).join(" ")
        };
        let mut all: Vec<_> = groups.as_array().unwrap().iter().map(describe).collect();
        all.sort();
        all
    };
    wait_for("the failed targets", || {
        let found = states("service=shop");
        if found == ["dead down enabled", "sick ready unhealthy", "well ready enabled"] {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
    assert_eq!(states("service=shop&usable=true"), ["well ready enabled"]);
    assert_eq!((states("").len(), states("usable=true").len()), (5, 4));

    let file = nodes[0].ctl(&["render", "--template", "prometheus", "--output", "-", "--once"]).ok();
    let groups: Vec<Value> = serde_json::from_str(&file).unwrap();
    let mut hosts: Vec<_> = groups.iter().filter_map(|group| group["labels"]["node"].as_str()).collect();
    hosts.sort_unstable();
    assert_eq!(hosts, ["dead", "sick", "well"]);
}

#[test]
#[ignore = "needs curl and python3"]
fn examples_of_the_documentation_in_shell_and_python_work() {
    if !has_programs(&["curl", "python3"]) {
        return;
    }
    let node = Node::started("one");
    node.init();
    let document = std::fs::read_to_string("docs/api.md").unwrap();
    for (language, program) in [("sh", "sh"), ("python", "python3")] {
        let code = document.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;
        let code = code.replace("/run/gossipd/gossipd.sock", node.socket().to_str().unwrap());
        let mut example = command(program).args(["-c", &code]).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(example.stdout.take().unwrap());
        // The example follows the stream until it is killed.
        let _example = Running(example);
        assert!(output.lines().map_while(Result::ok).any(|line| line.contains("synced")), "{language}");
    }
    let tasks = node.ctl(&["endpoint", "ls"]).ok();
    assert!(tasks.contains("shop.1") && tasks.contains("shop.2"), "{tasks}");
}

#[test]
#[ignore = "needs promtool"]
fn alert_rules_are_valid() {
    if has_programs(&["promtool"]) {
        let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring/alerts.yml");
        assert!(Output::of(command("promtool").args(["check", "rules", rules])).stdout.contains("SUCCESS"));
    }
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_scrapes_the_nodes_and_keeps_a_killed_one_as_a_failed_target() {
    if !has_programs(&["prometheus"]) {
        return;
    }
    let with_metrics = |name: &str, port: u16| {
        let node = Node::new(name);
        let config = format!("[metrics]\nlisten = \"{}:{port}\"\n", node.ip);
        node.with_config(&config)
    };
    // All nodes serve metrics at the same port, each at its own address.
    let port = free_port(unique_ip());
    let mut nodes: Vec<_> = ["one", "two", "three"].map(|name| with_metrics(name, port)).into();
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);

    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("prometheus.yml");
    let url = format!("http://{}:{port}/v1/discovery/prometheus?port={port}", nodes[0].ip);
    let relabel = "{ source_labels: [__meta_gossipd_node], target_label: node }";
    std::fs::write(
        &config,
        format!(
            "scrape_configs:\n- job_name: gossipd\n  scrape_interval: 1s\n  http_sd_configs: [{{ url: '{url}', refresh_interval: 1s }}]\n  relabel_configs: [{relabel}]\n"
        ),
    )
    .unwrap();
    let listen = SocketAddr::from((nodes[0].ip, free_port(nodes[0].ip)));
    let _prometheus = Running(
        command("prometheus")
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", dir.path().join("data").display()))
            .arg(format!("--web.listen-address={listen}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    // The nodes that Prometheus scrapes with success.
    let expect = |expected: &[&str]| {
        wait_for(&format!("Prometheus to scrape {expected:?}"), || {
            let targets = get(listen, "/api/v1/targets?state=active").map_err(|error| error.to_string())?;
            let targets: Value = serde_json::from_str(&targets.body).map_err(|error| error.to_string())?;
            let active = targets["data"]["activeTargets"].as_array().cloned().unwrap_or_default();
            let mut up: Vec<_> = active.iter().filter(|target| target["health"] == "up").collect();
            up.sort_by_key(|target| target["labels"]["node"].to_string());
            let names: Vec<_> = up.iter().map(|target| text(&target["labels"]["node"])).collect();
            if names == expected && active.len() == 3 { Ok(()) } else { Err(format!("{active:?}")) }
        });
    };
    expect(&["one", "three", "two"]);
    nodes[2].kill();
    crate::harness::wait_for_output(&nodes[0], &["members"], "Down");
    expect(&["one", "two"]);
    assert_eq!(targets(&nodes[0], "").len(), 3);
}

#[test]
fn name_of_a_task_comes_before_the_beginning_of_ids_also_of_its_own_id() {
    let node = Node::started("one");
    node.init();
    for (task, last) in [("a", 1), ("b", 2)] {
        let id = format!("a{last:024}");
        node.ctl(&[
            "endpoint",
            "set",
            "--network",
            "host",
            "--task",
            task,
            "--id",
            &id,
            "--address",
            &format!("10.0.9.{last}/24"),
        ])
        .ok();
    }
    disable(&node, &["a"]);
    let disabled = node.ctl(&["endpoint", "ls", "--state", "disabled", "--quiet"]).ok();
    assert_eq!(disabled.trim(), format!("a{:024}", 1));
}
