//! The local HTTP API over its Unix socket: routes, errors, metrics, permissions and connection limits.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use gossipd::agent::metrics;
use gossipd::client::Client;
use gossipd::record::{Role, Status};
use nix::unistd::{Gid, Group};
use serde_json::{Value, json};

use crate::harness::{
    GOSSIPCTL, Node, Output, Response, command, free_port, is_root, problem, start_cluster, wait_for, wait_for_status,
};
use crate::skip::skip;

#[test]
fn incomplete_requests_time_out_while_streams_stay_open() {
    let node = Node::started("slow");
    node.init();
    let connect = |text: &str| {
        let mut stream = UnixStream::connect(node.socket()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    };
    let mut watch = connect("GET /v1/watch?heartbeat=1s HTTP/1.1\r\nHost: x\r\n\r\n");
    for mut unfinished in [connect(""), connect("GET /v1/self HTTP/1.1\r\nHo")] {
        let mut response = Vec::new();
        unfinished.read_to_end(&mut response).expect("the daemon closes the connection");
        assert!(!String::from_utf8_lossy(&response).contains("200 OK"), "{response:?}");
    }
    // The stream was opened before those connections.
    let mut buffer = [0; 4_096];
    watch.set_nonblocking(true).unwrap();
    while watch.read(&mut buffer).is_ok_and(|read| read > 0) {}
    watch.set_nonblocking(false).unwrap();
    assert!(watch.read(&mut buffer).unwrap() > 0, "the stream ended");
}

#[test]
fn connections_over_the_limit_get_503_until_others_close() {
    let node = Node::started("busy");
    let idle: Vec<_> = (0..512).map(|_| UnixStream::connect(node.socket()).unwrap()).collect();
    let response = node.get("/v1/self");
    assert!(problem(&response, 503, "busy").contains("as many connections as it can"), "{response:?}");
    node.ctl(&["members"]).fails(1, &["as many connections as it can"]);
    drop(idle);
    wait_for("a response", || {
        let response = node.get("/v1/self");
        if response.status == 200 { Ok(()) } else { Err(format!("{response:?}")) }
    });
}

#[test]
fn error_messages_truncate_long_values() {
    let node = Node::started("short");
    let long = "x".repeat(1_000_000);
    node.init();
    let response = node.post("/v1/doctor", &json!({ "timeout": long }).to_string());
    let detail = problem(&response, 400, "bad-request");
    assert!(detail.len() < 1_000 && detail.ends_with("expected a duration from 1s to 60s"), "{} bytes", detail.len());
    // Linux allows 128 KiB for one argument, and the HTTP server 64 KiB for a path.
    let long = &long[..60_000];
    for args in [
        &["node", "inspect", long][..],
        &["node", "update", "--label-add", long, "self"],
        &["members", "--filter", long],
        &["join-token", long],
        &["join", "--token", long, "127.0.0.1:1"],
        &["watch", "--filter", long],
    ] {
        let output = node.ctl(args);
        assert!(
            output.code != 0 && output.stderr.len() < 2_000,
            "{} bytes for {:?}",
            output.stderr.len(),
            &args[..args.len().min(2)]
        );
    }
}

#[test]
fn api_answers_while_the_node_is_in_no_cluster() {
    let node = Node::started("idle");
    let own = node.get("/v1/self");
    assert_eq!((own.status, own.header("content-type")), (200, Some("application/json")));
    let id = own.json()["id"].as_str().unwrap().to_owned();
    assert!(id.len() == 25 && id.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase()), "{id}");
    let expected = json!({
        "id": id, "hostname": "idle", "version": env!("CARGO_PKG_VERSION"), "state": "inactive", "cluster": null,
        "dns_domain": "gossip.internal", "restart_grace_s": 10,
    });
    assert_eq!(own.json(), expected);
    let health = node.get("/v1/health");
    assert_eq!(health.status, 200);
    assert_eq!(
        health.json(),
        json!({ "state": "inactive", "alive": true, "joined": false, "score": 0, "degraded": [],
            "findings": ["not-in-cluster"] })
    );
    for path in ["/v1/members", "/v1/members/self", "/v1/join-tokens", "/v1/join-tokens/worker"] {
        let detail = problem(&node.get(path), 409, "not-in-cluster");
        assert!(detail.contains("gossipctl init") && detail.contains("gossipctl join"), "{detail}");
    }
    for path in ["/v1/cluster/leave", "/v1/join-tokens/worker/rotate"] {
        problem(&node.post(path, ""), 409, "not-in-cluster");
    }
    assert_eq!(node.get("/metrics").status, 200);
    let mode = fs::metadata(node.socket()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o660);
}

#[test]
fn member_reports_itself_and_lists_all_members() {
    let nodes = start_cluster(&["a", "b"]);
    let (own, health) = (nodes[1].get("/v1/self").json(), nodes[1].get("/v1/health").json());
    // The node's local health may change at any time.
    let expected = json!({
        "state": "active", "alive": true, "joined": true, "score": health["score"], "degraded": health["degraded"],
        "findings": health["findings"],
    });
    assert_eq!(health, expected);
    assert!(health["score"].is_u64() && health["degraded"].is_array(), "{health}");
    let of = &own["cluster"];
    assert_eq!(
        (&own["state"], &of["role"], &of["nodes"], &of["managers"]),
        (&"active".into(), &"worker".into(), &2.into(), &1.into())
    );
    assert_eq!(of["id"], nodes[0].get("/v1/self").json()["cluster"]["id"]);
    assert_eq!(of["ca_digest"], nodes[0].token("worker").split('-').nth(2).unwrap());
    humantime::parse_rfc3339(of["certificate_expires_at"].as_str().unwrap()).unwrap();
    let listed = nodes[0].get("/v1/members").json();
    let members = listed["members"].as_array().unwrap();
    let ids: Vec<_> = members.iter().map(|member| member["id"].as_str().unwrap()).collect();
    assert_eq!(ids, [nodes[0].id(), nodes[1].id()], "by host name");
    let keys: BTreeSet<_> = members[1].as_object().unwrap().keys().map(String::as_str).collect();
    let documented = [
        "id",
        "hostname",
        "address",
        "status",
        "since",
        "availability",
        "role",
        "data_path_addr",
        "version",
        "protocol",
        "services_agent",
        "platform",
        "joined_at",
        "generation",
        "incarnation",
        "last_heard_ms",
        "rtt_us",
        "distance_us",
        "degraded",
        "maintenance_s",
        "manager_status",
        "leader_term",
        "labels",
        "spec",
        "certificate_expires_at",
        "capacity",
        "daemon_labels",
        "metadata",
        "self",
    ];
    assert_eq!(keys, BTreeSet::from(documented));
    let filtered = nodes[0].get("/v1/members?status=ready,down&role=worker&name=b").json();
    assert_eq!(filtered["members"].as_array().unwrap().len(), 1);
    let one = nodes[0].get("/v1/members/b").json();
    assert_eq!((&one["id"], &one["hostname"]), (&members[1]["id"], &"b".into()));
    assert_eq!(nodes[0].get("/v1/members/self").json()["self"], true);
    let tokens = nodes[0].get("/v1/join-tokens").json();
    let roles: Vec<_> = tokens.as_array().unwrap().iter().map(|token| token["role"].clone()).collect();
    assert_eq!(roles, ["worker", "manager"]);
}

#[test]
fn health_is_200_for_a_live_daemon_and_unknown_parameters_are_refused() {
    let node = Node::started("asked");
    for path in ["/v1/health", "/v1/health?strict=false", "/v1/health?strict=true"] {
        let response = node.get(path);
        assert_eq!((response.status, &response.json()["alive"]), (200, &true.into()), "{path}: {response:?}");
    }
    for (path, text) in [("/v1/health?strict=very", "strict"), ("/v1/health?verbose=true", "verbose")] {
        let detail = problem(&node.get(path), 400, "bad-request");
        assert!(detail.contains(text), "{path}: {detail}");
    }
}

#[test]
fn wide_member_list_shows_local_health() {
    let nodes = start_cluster(&["a", "b"]);
    let ready = wait_for_status(&nodes[0], &nodes[1].id(), Status::Ready);
    assert_eq!((ready.degraded.len(), ready.maintenance_s), (0, None), "{ready:?}");
    let of = nodes[0].get("/v1/self").json()["cluster"].clone();
    assert!(of["health_score"].is_u64() && of["degraded"].is_array(), "{of}");
    let table = nodes[0].ctl(&["members", "--wide"]).ok();
    let mut lines = table.lines();
    let header = Vec::from_iter(lines.next().unwrap().split_whitespace()).join(" ");
    assert!(header.ends_with("DEGRADED PROTOCOL REGION ZONE DISTANCE REACH"), "{table}");
    assert_eq!(lines.count(), 2, "{table}");
    assert!(nodes[0].metric("gossipd_health_score").is_some());
}

const ROUTES: &[&str] = &[
    "/v1/self",
    "/v1/status",
    "/v1/status/profile",
    "/v1/status/services",
    "/v1/status/sources",
    "/v1/status/volumes",
    "/v1/members",
    "/v1/members/{reference}",
    "/v1/watch",
    "/v1/watch/usable",
    "/v1/history",
    "/v1/maintenance",
    "/v1/self/read",
    "/v1/cluster/init",
    "/v1/cluster/force",
    "/v1/cluster/founder-token",
    "/v1/cluster/join",
    "/v1/cluster/leave",
    "/v1/cluster/settings",
    "/v1/cluster/unlock",
    "/v1/cluster/unlock-key",
    "/v1/cluster/unlock-key/rotate",
    "/v1/self/data-key",
    "/v1/join-tokens",
    "/v1/join-tokens/{role}",
    "/v1/join-tokens/{role}/rotate",
    "/v1/ca",
    "/v1/ca/rotate",
    "/v1/members/{reference}/call",
    "/v1/members/{reference}/two-way-call",
    "/v1/members/{reference}/update",
    "/v1/members/{reference}/remove",
    "/v1/leader",
    "/v1/self/metadata",
    "/v1/self/applied",
    "/v1/self/reports/{reference}",
    "/v1/registers",
    "/v1/registers/{reference}",
    "/v1/specs",
    "/v1/backup",
    "/v1/discovery/prometheus",
    "/v1/doctor",
    "/v1/endpoints",
    "/v1/endpoints/{reference}",
    "/v1/endpoints/{reference}/disable",
    "/v1/endpoints/{reference}/enable",
    "/v1/endpoints/{reference}/fail",
    "/v1/endpoints/{reference}/pass",
    "/v1/endpoints/{reference}/remove",
    "/v1/lease",
    "/v1/lease/renew",
    "/v1/networks",
    "/v1/networks/{reference}",
    "/v1/networks/{reference}/attach",
    "/v1/networks/{reference}/detach",
    "/v1/networks/{reference}/endpoints",
    "/v1/networks/{reference}/seen",
    "/v1/applied",
    "/v1/health",
    "/openapi.json",
    "/metrics",
];

#[test]
fn openapi_document_lists_all_routes() {
    let node = Node::started("described");
    let response = node.get("/openapi.json");
    assert_eq!((response.status, response.header("content-type")), (200, Some("application/json")));
    let document = response.json();
    assert!(document["openapi"].as_str().unwrap().starts_with("3."), "{document}");
    let paths: BTreeSet<_> = document["paths"].as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(paths, ROUTES.iter().copied().collect());
    assert!(document["components"]["schemas"]["Problem"].is_object());
}

#[test]
fn invalid_requests_get_a_problem_document() {
    let node = Node::started("asked");
    let nowhere = node.get("/v2/anything?x=1");
    let detail = problem(&nowhere, 404, "not-found");
    assert!(detail.contains("/v2/anything") && detail.contains("/openapi.json"), "{detail}");
    let candidates = nowhere.json()["candidates"].clone();
    assert!(candidates.as_array().unwrap().contains(&"/v1/self".into()), "{candidates}");
    for (method, path) in [("POST", "/v1/self"), ("DELETE", "/v1/members"), ("GET", "/v1/cluster/init")] {
        let response = crate::harness::http(&node.socket(), method, path, "").unwrap();
        problem(&response, 405, "bad-request");
        assert!(response.header("allow").is_some(), "no allowed methods: {response:?}");
    }
    // None of these requests makes the node a member.
    let bodies: [(&str, &str); 9] = [
        ("{", "request body: EOF"),
        ("[]", "request body: "),
        ("not json", "request body: expected"),
        (r#"{"node":{"listen_address":"127.0.0.1"}}"#, "unknown field `listen_address`"),
        (r#"{"nodes":{}}"#, "unknown field `nodes`"),
        (r#"{"node":{"availability":"away"}}"#, "away"),
        (r#"{"cert_expiry":"soon"}"#, "cert expiry \"soon\""),
        (r#"{"node":{"data_path_addr":"127.0.0.1:80"}}"#, "\"127.0.0.1:80\" has a port"),
        (r#"{"node":{"listen_addr":"no/where"}}"#, "\"no/where\" is neither an IP address nor an interface name"),
    ];
    for (body, text) in bodies {
        let detail = problem(&node.post("/v1/cluster/init", body), 400, "bad-request");
        assert!(detail.contains(text), "{body}: {detail}");
    }
    let detail = problem(&node.post("/v1/cluster/join", "{}"), 400, "bad-request");
    assert!(detail.contains("missing field `remotes`"), "{detail}");
    let detail = problem(&node.post("/v1/cluster/join", r#"{"remotes":["127.0.0.1"]}"#), 400, "bad-request");
    assert!(detail.contains("'gossipctl join-token worker'"), "{detail}");
    let without_remotes = json!({ "token": format!("GDTKN-1-{}-{}", "0".repeat(50), "0".repeat(25)), "remotes": [] });
    let detail = problem(&node.post("/v1/cluster/join", &without_remotes.to_string()), 400, "bad-request");
    assert!(detail.contains("HOST:PORT"), "{detail}");
    assert!(node.self_info().cluster.is_none() && !node.is_member_on_disk());

    node.init();
    problem(&node.post("/v1/cluster/init", ""), 409, "already-in-cluster");
    let bad = [
        ("/v1/members?status=dead", "\"dead\""),
        (
            "/v1/members?colour=red",
            "query: colour: unknown field `colour`, expected one of `status`, `role`, `availability`, `name`, `id`",
        ),
    ];
    for (path, text) in bad {
        let detail = problem(&node.get(path), 400, "bad-request");
        assert!(detail.contains(text), "{path}: {detail}");
    }
    problem(&node.get("/v1/members/nobody"), 404, "not-found");
    problem(&node.get("/v1/join-tokens/boss"), 404, "not-found");
    for (body, text) in [
        (r#"{"expires":"soon"}"#, "\"soon\""),
        (r#"{"expires":"0s"}"#, "\"0s\""),
        (r#"{"expires":"900000y"}"#, "expires \"900000y\": expected a duration up to 20 years"),
        (r#"{"max_uses":0}"#, "max_uses 0"),
        (r#"{"uses":1}"#, "unknown field `uses`"),
    ] {
        let detail = problem(&node.post("/v1/join-tokens/worker/rotate", body), 400, "bad-request");
        assert!(detail.contains(text), "{body}: {detail}");
    }
}

#[test]
fn requests_rejected_by_the_http_framework_get_a_problem_document() {
    let node = Node::started("asked");
    node.init();
    let is_problem = |response: &Response| {
        assert!((400..500).contains(&response.status), "{response:?}");
        assert_eq!(response.header("content-type"), Some("application/problem+json"), "{response:?}");
        assert_eq!(response.json()["status"], response.status);
    };
    is_problem(&node.get("/v1/members/%ff"));
    is_problem(&node.post("/v1/join-tokens/%ff/rotate", ""));
    is_problem(&node.post("/v1/cluster/leave", &" ".repeat(3_000_000)));
}

#[test]
#[ignore = "slow"]
fn every_declared_metric_is_served() {
    let port_of_metrics = |node: &Node| SocketAddr::from((node.ip, free_port(node.ip)));
    let manager = Node::new("a");
    let addr = port_of_metrics(&manager);
    let mut manager = manager.with_config(&format!("[metrics]\nlisten = \"{addr}\"\n"));
    manager.start();
    let nodes = [manager, Node::started("b")];
    crate::harness::form_cluster(&nodes);
    // Some metrics have a series for each service.
    nodes[0].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    assert_eq!(nodes[0].post("/v1/endpoints/web/fail?reason=refused", "").status, 200);
    nodes[0].ctl(&["endpoint", "add", "queue", "--port", "81"]).ok();
    assert_eq!(nodes[0].post("/v1/endpoints/queue/remove", "").status, 200);
    nodes[0].ctl(&["endpoint", "add", "db", "--port", "82", "--task", "primary", "--tag", "primary"]).ok();
    nodes[0].ctl(&["endpoint", "add", "db", "--port", "83", "--task", "replica"]).ok();
    assert_eq!(nodes[0].post("/v1/endpoints/primary/fail?reason=refused", "").status, 200);
    let tag = "gossipd_tag_down{service=\"db\",tag=\"primary\"}";
    wait_for("the tag to be down", || nodes[0].metric(tag).ok_or_else(String::new));
    let response = nodes[0].get("/metrics");
    assert_eq!((response.status, response.header("content-type")), (200, Some("text/plain; version=0.0.4")));
    for metric in metrics::ALL {
        let kind = match metric.kind {
            metrics::Kind::Counter => "counter",
            metrics::Kind::Gauge => "gauge",
            metrics::Kind::Histogram => "histogram",
        };
        let name = metric.name;
        assert!(response.body.contains(&format!("# TYPE {name} {kind}\n")), "{name} is missing in {}", response.body);
        assert!(response.body.contains(&format!("# HELP {name} {}\n", metric.meaning)), "{name} has no description");
        let name = if kind == "histogram" { format!("{name}_count") } else { name.to_owned() };
        let sample = response
            .body
            .lines()
            .find(|line| line.strip_prefix(&name).is_some_and(|rest| rest.starts_with(['{', ' '])));
        let sample = sample.unwrap_or_else(|| panic!("{name} has no value in {}", response.body));
        for label in metric.labels {
            assert!(sample.contains(&format!("{label}=\"")), "{label} in {sample}");
        }
    }
    // No undeclared metric is served.
    for line in response.body.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap();
        let name = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        assert!(metrics::ALL.iter().any(|metric| metric.name == name), "{name} is not declared");
    }
    assert_eq!(nodes[0].metric("gossipd_members{status=\"ready\"}"), Some(2.0));
    assert_eq!(nodes[0].metric("gossipd_joins_total{result=\"admitted\"}"), Some(1.0));

    // The TCP listener serves /metrics, the targets for Prometheus, and no other path.
    let over_tcp = |path: &str| {
        let mut stream = TcpStream::connect(addr).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    };
    let text = over_tcp("/metrics");
    assert!(text.starts_with("HTTP/1.1 200 OK") && text.contains("\ngossipd_members{status=\"ready\"} 2"), "{text}");
    for path in ["/v1/self", "/v1/join-tokens", "/"] {
        assert!(over_tcp(path).starts_with("HTTP/1.1 404"), "{path}");
    }
}

/// An unprivileged user, and the group of the socket.
const UNPRIVILEGED: u32 = 65_534;
/// A group without access to the socket.
const OTHER_GROUP: u32 = 65_533;

#[test]
#[ignore = "needs root"]
fn only_root_and_configured_users_may_write() {
    if !is_root() {
        return skip("needs root to run commands as another user");
    }
    let Some(group) = Group::from_gid(Gid::from_raw(UNPRIVILEGED)).unwrap() else {
        return skip("needs a group with the id 65534");
    };
    let configuration = |writers: &str| format!("[api]\ngroup = {:?}\n{writers}\n", group.name);
    let start = |name: &str, writers: &str| {
        let mut node = Node::new(name).with_config(&configuration(writers));
        fs::set_permissions(node.dir(), fs::Permissions::from_mode(0o755)).unwrap();
        node.start();
        node
    };
    let node = start("guarded", "");
    // The other user may have no access to the build directory.
    let program = node.dir().join("gossipctl");
    // Not with `fs::copy`: if another test forks meanwhile, its child has the file open for writing, and the kernel
    // refuses to execute it (ETXTBSY).
    Output::of(command("cp").arg(GOSSIPCTL).arg(&program)).ok();
    let as_user = |node: &Node, gid: u32, args: &[&str]| {
        let mut command = command(&program);
        Output::of(command.arg("--socket").arg(node.socket()).args(args).current_dir("/").uid(UNPRIVILEGED).gid(gid))
    };
    let refused: &[&str] = &["uid 65534 (gid 65534) may read, but not change anything", "api.write_uids"];

    as_user(&node, UNPRIVILEGED, &["init"]).fails(1, refused);
    assert!(node.self_info().cluster.is_none() && !node.is_member_on_disk());
    node.init();
    assert_eq!(as_user(&node, UNPRIVILEGED, &["members", "-q"]).ok(), format!("{}\n", node.id()));
    let token = node.token("worker");
    for args in [
        &["leave", "--force"][..],
        &["join-token", "worker"],
        &["join-token", "worker", "--rotate"],
        &["join-token", "manager", "--revoke"],
        &["join", "--token", &token, "127.0.0.1:9"],
        &["node", "update", "--availability", "drain", "self"],
        &["node", "rm", "--force", "self"],
        &["metadata", "a=b"],
        &["backup", "/dev/null"],
    ] {
        as_user(&node, UNPRIVILEGED, args).fails(1, refused);
    }
    assert!(node.self_info().cluster.is_some());
    assert_eq!(node.token("worker"), token);
    let name = format!("you must be root or a member of group {}", group.name);
    as_user(&node, OTHER_GROUP, &["members"]).fails(3, &["cannot connect to the daemon", &name]);

    for (writers, name) in [("write_gids = [65534]", "by-group"), ("write_uids = [65534]", "by-user")] {
        let node = start(name, writers);
        as_user(&node, UNPRIVILEGED, &["init"]).ok();
        assert!(as_user(&node, UNPRIVILEGED, &["join-token", "-q", "worker"]).ok().starts_with("GDTKN-1-"));
    }

    // A program that acts for a user has only that user's rights.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::connect(node.socket()).await.unwrap();
        let refused = client.acting_for(UNPRIVILEGED, UNPRIVILEGED).join_token(Role::Worker).await.unwrap_err();
        assert!(refused.to_string().contains("uid 65534 (gid 65534) may read"), "{refused}");
        assert_eq!(client.acting_for(0, 0).join_token(Role::Worker).await.unwrap().token, Some(token));
    });

    // Over plain HTTP, the status is 403.
    let curl = |path: &str| {
        let mut curl = command("curl");
        let url = format!("http://gossipd{path}");
        curl.args(["-sS", "-i", "-X", "POST", "--unix-socket"]).arg(node.socket()).arg(url);
        Output::of(curl.current_dir("/").uid(UNPRIVILEGED).gid(UNPRIVILEGED))
    };
    if std::process::Command::new("curl").arg("--version").output().is_ok() {
        let text = curl("/v1/cluster/leave").ok();
        assert!(text.starts_with("HTTP/1.1 403") && text.contains("application/problem+json"), "{text}");
        let body: Value = serde_json::from_str(text.rsplit("\r\n").next().unwrap()).unwrap();
        assert_eq!(body["type"], "urn:gossipd:problem:forbidden");
    }
}
