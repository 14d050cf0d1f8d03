//! Tags such as `primary`: commands select them, and one loses its endpoint while its service keeps others.

use std::fs;

use gossipd::api::{RegisteredState, ServiceCause};

use crate::deploys::fails;
use crate::harness::{Node, Running, disable, squeezed, start_cluster_on_fixed_ports, wait_for, wait_for_output};
use crate::lost_services::report;
use crate::web::WebServer;

/// Three nodes. The last two have the entries `primary` and `replica` of `pg`, and only `b` passes the check of the first.
pub(crate) fn database() -> (Vec<Node>, Vec<WebServer>) {
    let nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let mut servers = Vec::new();
    for (node, status) in nodes[1..].iter().zip([200, 503]) {
        let server = WebServer::start((node.ip, 0), status, "");
        let url = format!("http://{}/", server.addr);
        let add = ["endpoint", "add", "pg", "--port", "80", "--task"];
        node.ctl(&[&add[..], &["primary", "--tag", "Primary", "--check", &url]].concat()).ok();
        node.ctl(&[&add[..], &["replica", "--tag", "replica"]].concat()).ok();
        servers.push(server);
    }
    wait_for_primary(&nodes[0], Some(RegisteredState::Ready));
    (nodes, servers)
}

/// Waits for the state of the tag. Only a tag that is down has a row, a metric, and the exit code of a problem.
#[track_caller]
fn wait_for_primary(node: &Node, expected: Option<RegisteredState>) {
    let is_down = expected == Some(RegisteredState::Down);
    wait_for(&format!("the primary to be {expected:?}"), || {
        let report = report(node);
        let tags = report.registered.iter().flatten().flat_map(|service| &service.tags);
        let state = tags.into_iter().find(|tag| tag.name == "primary").map(|tag| tag.state);
        let has_metric = node.metric("gossipd_tag_down{service=\"pg\",tag=\"primary\"}").is_some();
        let is_right = state == expected && report.rows.len() == usize::from(is_down) && has_metric == is_down;
        if is_right && report.registered.is_some() { Ok(()) } else { Err(format!("{report:?}")) }
    });
}

#[test]
#[ignore = "slow"]
fn tag_is_down_when_its_endpoint_fails_and_no_other_takes_over() {
    let (nodes, servers) = database();
    servers[0].set_status(503);
    wait_for_primary(&nodes[0], Some(RegisteredState::Suspect));
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    let row = report(&nodes[0]).rows.remove(0);
    assert_eq!((row.full_name().as_str(), row.cause, row.nodes.len()), ("primary.pg", ServiceCause::CheckFailing, 1));
    let status = nodes[0].ctl(&["status", "--services"]);
    assert!(status.code == 11 && status.stdout.contains("down      primary.pg   0 of 1 "), "{}", status.stdout);

    servers[1].set_status(200);
    wait_for_primary(&nodes[0], Some(RegisteredState::Ready));
}

#[test]
fn tag_on_a_node_that_is_down_stays_down_across_a_restart_of_the_observer() {
    let (mut nodes, _servers) = database();
    nodes[1].kill();
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    nodes[0].terminate_and_restart();
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    nodes[0].ctl(&["node", "rm", "--force", "b"]).ok();
    wait_for_primary(&nodes[0], None);
}

#[test]
fn failed_tag_is_not_judged_yet_after_a_restart_of_the_observer() {
    let (mut nodes, servers) = database();
    servers[0].set_status(503);
    wait_for_primary(&nodes[0], Some(RegisteredState::Suspect));
    nodes[0].terminate_and_restart();
    wait_for_primary(&nodes[0], Some(RegisteredState::Starting));
    let status = nodes[0].ctl(&["status", "--services"]);
    assert!(status.code == 10 && status.stdout.contains("1 not judged yet"), "{}", status.stdout);
}

#[test]
fn tag_that_is_drained_disabled_or_removed_is_not_down_beside_a_failing_standby() {
    let (nodes, _servers) = database();
    assert_eq!(nodes[0].ctl(&["node", "drain", "--force", "b"]).code, 0);
    wait_for_primary(&nodes[0], Some(RegisteredState::Drained));
    assert_eq!(nodes[0].ctl(&["node", "activate", "b"]).code, 0);
    disable(&nodes[1], &["primary"]);
    wait_for_primary(&nodes[0], Some(RegisteredState::Disabled));
    assert_eq!(nodes[1].ctl(&["endpoint", "rm", "primary"]).code, 0);
    wait_for_primary(&nodes[0], None);
}

/// The nodes in what each reading command prints for a name.
fn readers(nodes: &[Node], name: &str) -> Vec<String> {
    let render = |template| ["render", "--template", template, "--service", name, "--output", "-", "--once"];
    let mut texts = vec![
        nodes[0].ctl(&["endpoint", "ls", "--usable", "--near", "--service", name]).stdout,
        nodes[0].ctl(&render("haproxy")).stdout,
        nodes[0].get(&format!("/v1/discovery/prometheus?usable=true&service={name}")).json().to_string(),
    ];
    let has = |text: &str, node: &Node| ["/", ":"].iter().any(|end| text.contains(&format!("{}{end}", node.ip)));
    // These also have endpoints that fail.
    texts.extend([nodes[0].ctl(&["endpoint", "inspect", name]).stdout, nodes[0].ctl(&render("prometheus")).stdout]);
    let names =
        |text: &String| nodes.iter().zip("abc".chars()).filter(|(node, _)| has(text, node)).map(|it| it.1).collect();
    texts.iter().map(names).collect()
}

#[test]
fn commands_that_read_select_a_tag_unless_a_service_has_that_name() {
    let (nodes, _servers) = database();
    nodes[0].ctl(&["endpoint", "add", "pg", "--port", "80", "--tag", "replica"]).ok();
    let expect = |name: &str, expected: [&str; 5]| {
        wait_for(name, || {
            Some(readers(&nodes, name))
                .filter(|found| *found != expected)
                .map_or(Ok(()), |found| Err(format!("{found:?}")))
        });
    };
    expect("replica.pg", ["abc"; 5]);
    expect("primary.pg", ["b", "b", "b", "bc", "bc"]);
    expect("other.pg", [""; 5]);
    let listed = nodes[0].ctl(&["endpoint", "ls", "-q", "--service", "primary.pg,pg,replica.pg"]).ok();
    assert_eq!(listed, nodes[0].ctl(&["endpoint", "ls", "-q", "--service", "pg"]).ok());
    let history = wait_for_output(
        &nodes[0],
        &["history", "--service", "primary.pg", "--format", "ndjson"],
        "endpoint primary, b",
    );
    assert!(!history.contains("endpoint replica"), "{history}");

    for change in ["rm", "disable"] {
        assert_ne!(nodes[1].ctl(&["endpoint", change, "--service", "primary.pg"]).code, 0, "{change}");
    }
    expect("primary.pg", ["b", "b", "b", "bc", "bc"]);
    nodes[0].ctl(&["endpoint", "add", "primary.pg", "--port", "81"]).ok();
    expect("primary.pg", ["a"; 5]);
}

#[test]
fn disable_waits_for_a_render_of_a_tag_and_enable_is_not_held_back_by_its_interval() {
    let (nodes, _servers) = database();
    let dir = nodes[0].dir();
    let mut render =
        nodes[0].ctl_command(&["render", "--template", "nginx", "--service", "replica.pg", "--output", "out"]);
    render.args(["--exec", "test ! -e broken && cp out loaded", "--exec-interval", "1h"]);
    let _render = Running::start(render.current_dir(dir));
    let is_loaded = || fs::read_to_string(dir.join("loaded")).is_ok_and(|text| text.contains("# c\n"));
    wait_for("the first reload", || if is_loaded() { Ok(()) } else { Err(String::new()) });

    for _ in 0..2 {
        nodes[2].ctl(&["endpoint", "disable", "--service", "pg"]).ok();
        assert!(!is_loaded());
        nodes[2].ctl(&["endpoint", "enable", "--service", "pg"]).ok();
        assert!(is_loaded());
    }
    fs::write(dir.join("broken"), "").unwrap();
    fails(
        &nodes[2],
        &["endpoint", "disable", "--service", "pg", "--timeout", "3s"],
        &["have not confirmed it yet: a "],
    );
}

#[test]
fn failing_check_is_no_finding_while_an_alternative_is_usable() {
    let (nodes, servers) = database();
    let row = || squeezed(&nodes[0].ctl(&["endpoint", "services"]).ok());
    let has_finding = || nodes[2].ctl(&["status"]).stdout.contains("checks-failing");
    servers[1].set_status(200);
    wait_for_output(&nodes[0], &["endpoint", "services"], "primary: 2");
    assert!(row().contains("pg registered 2/2 "), "{}", row());

    // A check that has passed before counts at once.
    servers[1].set_status(503);
    wait_for_output(&nodes[0], &["endpoint", "ls"], "503");
    assert!(row().contains("pg registered 2/2 80/tcp b, c primary: 1, replica: 2"), "{}", row());
    assert_eq!(report(&nodes[0]).registered.unwrap()[0].state, RegisteredState::Ready);
    assert!(!has_finding());

    // Another port is another server.
    nodes[2].ctl(&["endpoint", "add", "pg", "--port", "81", "--task", "replica", "--wait"]);
    assert!(row().contains("pg registered 2/3 "), "{}", row());
    assert_eq!(report(&nodes[0]).registered.unwrap()[0].state, RegisteredState::Degraded);
    assert!(has_finding());
}

#[test]
fn tag_of_consul_is_refused_with_the_option_that_takes_it() {
    let node = start_cluster_on_fixed_ports(&["a"]).remove(0);
    let add = |option| node.ctl(&["endpoint", "add", "web", "--port", "80", option, "traefik.enable=true"]);
    add("--tag").fails(1, &["'--label KEY=VALUE'"]);
    add("--label").ok();
}
