//! Services of a machine: `gossipctl endpoint add`, health checks, leased commands, and the services directory.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use gossipd::api::{CHECK_FAILURE_LABEL, Endpoint, Endpoints};
use gossipd::record::network::EndpointState;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{Node, Running, disable, free_port, start_cluster, unique_ip, wait_for, wait_for_output};
use crate::sandbox::has_programs;
use crate::web::{Program, WebServer};

fn listed(node: &Node, query: &str) -> Result<Vec<Endpoint>, String> {
    let response = node.get(&format!("/v1/endpoints?network=host{query}"));
    let endpoints: Endpoints =
        serde_json::from_str(&response.body).map_err(|error| format!("{error}: {response:?}"))?;
    Ok(endpoints.endpoints)
}

/// Waits until `node` lists one endpoint with this state. Returns it.
#[track_caller]
fn wait_for_state(node: &Node, state: EndpointState) -> Endpoint {
    wait_for(&format!("{} to list an endpoint as {state}", node.name), || match listed(node, "")?.as_slice() {
        [one] if one.state == state => Ok(one.clone()),
        other => Err(format!("{other:?}")),
    })
}

#[track_caller]
fn wait_for_none(node: &Node) {
    wait_for(&format!("{} to list no endpoint", node.name), || match listed(node, "")?.as_slice() {
        [] => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn service_is_found_on_all_nodes_while_its_health_check_passes() {
    let nodes = start_cluster(&["one", "two"]);
    let [one, two] = nodes.as_slice() else { panic!("two nodes") };
    let page = WebServer::start(([127, 0, 0, 1], 0), 503, "");
    let url = format!("http://{}/health", page.addr);
    let add = ["endpoint", "add", "web", "--port", "80", "--check", &url, "--check-interval", "100ms"];
    let id = one.ctl(&add).ok();
    // A new endpoint takes no traffic before its check has passed.
    assert_eq!(wait_for_state(two, EndpointState::Unhealthy).id.to_string(), id.trim());
    wait_for("the reason in the log", || {
        let log = one.log();
        if log.contains("endpoint is unhealthy") && log.contains("HTTP status 503") { Ok(()) } else { Err(log) }
    });
    // All nodes know it, too, and `status` tells it where the service is.
    wait_for("the reason on the other node", || {
        let inspected = two.ctl(&["endpoint", "inspect", "web"]).ok();
        if inspected.contains("HTTP status 503") { Ok(()) } else { Err(inspected) }
    });
    let status = one.ctl(&["status"]).stdout;
    assert!(status.contains("checks-failing") && status.contains("web (HTTP status 503"), "{status}");
    page.set_status(200);
    let endpoint = wait_for_state(two, EndpointState::Enabled);
    assert!(
        !endpoint.labels.contains_key(CHECK_FAILURE_LABEL) && !one.ctl(&["status"]).stdout.contains("checks-failing")
    );
    assert_eq!(endpoint.addresses, [format!("{}/32", one.ip)]);
    assert_eq!((endpoint.ports[0].target, endpoint.task.as_deref()), (80, Some("web")));
    assert_eq!(one.ctl(&add).ok(), id, "the same service is the same endpoint");
    let moved = one.ctl(&["endpoint", "add", "other", "--port", "1"]).ok();
    let again = one.ctl(&["endpoint", "add", "other", "--port", "2"]);
    assert!(again.stdout == moved && again.stderr.contains("other had port 1/tcp here"), "{again:?}");
    one.ctl(&["endpoint", "rm", "other"]).ok();
    assert_eq!(listed(one, "").unwrap()[0].state, EndpointState::Enabled, "it stays enabled when it is added again");
    page.set_status(500);
    wait_for_state(two, EndpointState::Unhealthy);
    assert!(listed(two, "&usable=true").unwrap().is_empty());
    // No check enables a disabled endpoint, and `enable` waits for the check.
    disable(one, &["web"]);
    page.set_status(200);
    one.ctl(&["endpoint", "enable", "web"]).ok();
    wait_for_state(two, EndpointState::Enabled);
    one.ctl(&["endpoint", "rm", "web"]).ok();
    wait_for_none(two);
}

#[test]
#[ignore = "needs nginx"]
fn check_with_a_host_header_finds_its_site_among_several() {
    if !has_programs(&["nginx"]) {
        return;
    }
    let node = Node::started("one");
    node.init();
    let (dir, addr) = (tempfile::tempdir().unwrap(), SocketAddr::from((node.ip, free_port(node.ip))));
    let config = dir.path().join("nginx.conf");
    let text = format!(
        "daemon off; pid {0}/pid; error_log stderr crit; events {{}}
         http {{ access_log off; client_body_temp_path {0}; proxy_temp_path {0}; fastcgi_temp_path {0}; uwsgi_temp_path {0};
         scgi_temp_path {0}; server {{ listen {addr}; return 404; }}
         server {{ listen {addr}; server_name www.example.org; return 204; }} }}",
        dir.path().display()
    );
    std::fs::write(&config, text).unwrap();
    let _nginx = Program::start(&format!("nginx -p {} -c {}", dir.path().display(), config.display()));
    let url = format!("http://{addr}/");
    let add = ["endpoint", "add", "web", "--port", "80", "--check-interval", "100ms", "--check", &url];
    node.ctl(&add).ok();
    wait_for("the answer of another site", || {
        let inspected = node.ctl(&["endpoint", "inspect", "web"]).ok();
        if inspected.contains("HTTP status 404") { Ok(()) } else { Err(inspected) }
    });
    node.ctl(&[&add[..], &["--check-host", "www.example.org"]].concat()).ok();
    wait_for_state(&node, EndpointState::Enabled);
}

#[test]
fn invalid_check_or_network_change_is_refused() {
    let node = Node::started("one");
    node.init();
    let add = |flags: &[&str]| node.ctl(&[&["endpoint", "add", "web"], flags].concat());
    add(&["--port", "80", "--check", "ftp://h/"]).fails(1, &["\"ftp://h/\"", "tcp://HOST:PORT"]);
    add(&["--port", "80", "--check-interval", "1s"]).fails(2, &["add --check or --check-command"]);
    add(&["--port", "http"]).fails(2, &["\"http\" is not a port; expected 80 or 53/udp"]);
    add(&[]).fails(2, &["--port"]);
    let disabled = r#"{"set":[{"task":"web","state":"disabled","labels":{"gossipd.check":"ftp://h/"}}]}"#;
    let response = node.post("/v1/networks/host/endpoints", disabled);
    assert!(response.status == 400 && response.body.contains("tcp://HOST:PORT"), "{response:?}");
    node.ctl(&["network", "detach", "host"]).fails(1, &["network host is built in"]);
    node.ctl(&["network", "attach", "host", "--data-path-addr", "10.0.0.1"]).fails(1, &["network host is built in"]);
    assert!(listed(&node, "").unwrap().is_empty());
}

fn terminate(running: &Running) {
    kill(Pid::from_raw(i32::try_from(running.0.id()).unwrap()), Signal::SIGTERM).unwrap();
}

#[test]
fn endpoint_exists_as_long_as_its_command_runs() {
    let nodes = start_cluster(&["one", "two"]);
    let [one, two] = nodes.as_slice() else { panic!("two nodes") };
    // The command ends by itself: the endpoint goes, and gossipctl returns its exit code.
    let mut ended =
        Running::start(&mut one.ctl_command(&["endpoint", "add", "web", "--port", "80", "--", "sh", "-c", "exit 7"]));
    assert_eq!(ended.0.wait().unwrap().code(), Some(7));
    wait_for_none(one);
    one.ctl(&["endpoint", "add", "web", "--port", "80", "--", "/no/such"]).fails(1, &["cannot run /no/such"]);
    wait_for_none(one);
    // SIGTERM: the other nodes know that the endpoint is disabled before the command stops.
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    let script = format!(
        "trap '{} --socket {} endpoint ls --network host >{}; exit 3' TERM; while :; do sleep 0.05; done",
        crate::harness::GOSSIPCTL,
        two.socket().display(),
        state.display()
    );
    let mut running =
        Running::start(&mut one.ctl_command(&["endpoint", "add", "web", "--port", "80", "--", "sh", "-c", &script]));
    wait_for_state(two, EndpointState::Enabled);
    terminate(&running);
    assert_eq!(running.0.wait().unwrap().code(), Some(3));
    let seen = std::fs::read_to_string(&state).unwrap();
    assert!(seen.contains("Disabled"), "{seen}");
    wait_for_none(two);
}

#[test]
fn command_check_decides_the_health_and_survives_a_restart_of_the_daemon() {
    let mut node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let flag = dir.path().join("healthy");
    let check = format!("test -e {}", flag.display());
    let add = ["endpoint", "add", "db", "--port", "5432", "--check-command", &check, "--check-interval", "100ms"];
    let mut running = Running::start(&mut node.ctl_command(&add));
    wait_for("the reason of the command", || {
        let inspected = node.ctl(&["endpoint", "inspect", "db"]).stdout;
        if inspected.contains("exit status: 1") { Ok(()) } else { Err(inspected) }
    });
    std::fs::write(&flag, "").unwrap();
    wait_for_state(&node, EndpointState::Enabled);
    node.kill_and_restart();
    std::fs::remove_file(&flag).unwrap();
    wait_for_state(&node, EndpointState::Unhealthy);
    std::fs::write(&flag, "").unwrap();
    wait_for_state(&node, EndpointState::Enabled);
    terminate(&running);
    running.0.wait().unwrap();
    wait_for_none(&node);
}

#[test]
fn endpoint_that_is_removed_while_its_lease_is_taken_again_ends_with_that_lease() {
    let node = Node::started("one");
    node.init();
    let ask_for_lease = |task: &str| {
        let body = format!(r#"{{"network":"host","endpoints":[{{"task":"{task}"}}],"grace":"0s"}}"#);
        let mut stream = UnixStream::connect(node.socket()).unwrap();
        write!(stream, "POST /v1/lease HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        BufReader::new(stream).lines().map(Result::unwrap)
    };
    for task in (0..20).map(|round| format!("db{round}")) {
        let mut first = ask_for_lease(&task);
        assert!(first.any(|line| line.contains("leased")));
        let mut second = ask_for_lease(&task);
        let removed = node.post(&format!("/v1/endpoints/{task}/remove"), "");
        assert_eq!(removed.status, 200, "{removed:?}");
        assert!(second.any(|line| line.contains("leased")));
    }
    wait_for_none(&node);
}

#[test]
fn tcp_check_follows_the_listener() {
    let node = Node::started("one");
    node.init();
    let port = free_port(node.ip);
    let (listener, url) = (TcpListener::bind((node.ip, port)).unwrap(), format!("tcp://{}:{port}", node.ip));
    node.ctl(&["endpoint", "add", "db", "--port", "5432", "--check", &url, "--check-interval", "100ms"]).ok();
    wait_for_state(&node, EndpointState::Enabled);
    drop(listener);
    wait_for_state(&node, EndpointState::Unhealthy);
}

#[test]
fn services_directory_registers_changes_and_removes_endpoints() {
    let mut node = Node::new("one");
    let dir = node.dir().join("services.d");
    std::fs::create_dir(&dir).unwrap();
    let write = |file: &str, text: &str| std::fs::write(dir.join(file), text).unwrap();
    let service = |name: &str, port: u16| format!("[[service]]\nname = \"{name}\"\nport = {port}\n");
    write("web.toml", &(service("web", 80) + &service("admin", 81)));
    write("db.toml", &service("db", 5432));
    write("ignored.txt", "x");
    node.start();
    node.init();
    let expect = |node: &Node, expected: &[&str]| {
        wait_for(&format!("the services {expected:?}"), || {
            let port = |endpoint: &Endpoint| {
                format!("{}:{}", endpoint.task.clone().unwrap_or_default(), endpoint.ports[0].target)
            };
            let found: Vec<_> = listed(node, "")?.iter().map(port).collect();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    expect(&node, &["admin:81", "db:5432", "web:80"]);
    // The same name again, in another file: both ports are published.
    write("tls.toml", &service("web", 443));
    node.signal(Signal::SIGHUP);
    expect(&node, &["admin:81", "db:5432", "web:443", "web-80:80"]);
    std::fs::remove_file(dir.join("tls.toml")).unwrap();
    // A service that a person has registered stays.
    node.ctl(&["endpoint", "add", "own", "--port", "1"]).ok();
    // One file loses a service, one has a mistake: its services stay.
    write("web.toml", &service("web", 8080));
    write("db.toml", "[[service]]\nname = \"db\"\nprot = 5433\n");
    node.signal(Signal::SIGHUP);
    expect(&node, &["db:5432", "own:1", "web:8080"]);
    let status = node.ctl(&["status"]);
    let expected = format!("{}:3: unknown field `prot`", dir.join("db.toml").display());
    assert!(status.stdout.contains("services-invalid") && status.stdout.contains(&expected), "{status:#?}");
    std::fs::remove_file(dir.join("db.toml")).unwrap();
    node.signal(Signal::SIGHUP);
    expect(&node, &["own:1", "web:8080"]);
    wait_for("the finding to go", || {
        let status = node.ctl(&["status"]);
        if status.stdout.contains("services-invalid") { Err(format!("{status:?}")) } else { Ok(()) }
    });
    // The files are read after a restart, too.
    std::fs::remove_file(dir.join("web.toml")).unwrap();
    node.terminate_and_restart();
    expect(&node, &["own:1"]);
}

#[test]
fn services_that_cannot_be_registered_for_one_reason_are_reported_once() {
    let mut node = Node::new("one");
    let dir = node.dir().join("services.d");
    std::fs::create_dir(&dir).unwrap();
    let service =
        |network: &str, name: &str| format!("[[service]]\nname = \"{name}\"\nport = 80\nnetwork = \"{network}\"\n");
    let text =
        [("back", "a"), ("back", "b"), ("host", "web"), ("back", "c")].map(|(network, name)| service(network, name));
    std::fs::write(dir.join("shop.toml"), text.concat()).unwrap();
    node.start();
    node.init();
    let status = wait_for("the finding", || {
        let status = node.ctl(&["status"]).stdout;
        if status.contains("services-invalid") { Ok(status) } else { Err(status) }
    });
    assert!(status.contains("shop.toml:1: ") && status.contains("back"), "{status}");
    assert!(status.contains("; 2 further services are not registered either"), "{status}");
    assert_eq!(listed(&node, "").unwrap().len(), 1);
}

#[test]
fn disabled_entry_of_a_file_is_enabled_by_its_own_change_and_by_no_other_change() {
    let mut node = Node::started("one");
    node.init();
    let dir = node.dir().join("services.d");
    std::fs::create_dir(&dir).unwrap();
    let write =
        |file: &str, keys: &str| std::fs::write(dir.join(file), format!("[[service]]\nname = 'web'\n{keys}")).unwrap();
    let state_after_reload = |node: &Node, text: &str| {
        node.signal(Signal::SIGHUP);
        wait_for_output(node, &["endpoint", "ls", "--format", "json"], text);
        listed(node, "").unwrap().iter().find(|endpoint| endpoint.ports[0].target == 80).unwrap().state
    };
    write("b.toml", "port = 80");
    assert_eq!(state_after_reload(&node, "b.toml"), EndpointState::Enabled);
    disable(&node, &["web"]);

    std::fs::rename(dir.join("b.toml"), dir.join("c.toml")).unwrap();
    assert_eq!(state_after_reload(&node, "c.toml"), EndpointState::Disabled);
    // This entry takes the task `web`.
    write("a.toml", "port = 443");
    assert_eq!(state_after_reload(&node, "web-80"), EndpointState::Disabled);
    assert_eq!(node.get("/v1/endpoints/web").json()["state"], "enabled");

    node.terminate();
    node.set_listen_addr(&unique_ip().to_string());
    write("d.toml", "port = 444");
    node.start();
    assert_eq!(state_after_reload(&node, "d.toml"), EndpointState::Disabled);

    write("c.toml", "port = 80\nweight = 2");
    assert_eq!(state_after_reload(&node, "gossipd.weight"), EndpointState::Enabled);
}

#[test]
fn service_with_a_check_command_is_healthy_again_after_its_node_has_joined_anew() {
    let node = Node::started("one");
    node.init();
    let add = ["endpoint", "add", "db", "--port", "5432", "--check-command", "true", "--check-interval", "100ms"];
    let _holder = Running(node.ctl_command(&add).stderr(Stdio::null()).spawn().unwrap());
    let before = wait_for_state(&node, EndpointState::Enabled);
    node.ctl(&["leave", "--force"]);
    node.init();
    assert_ne!(wait_for_state(&node, EndpointState::Enabled).id, before.id);
}

#[test]
fn duration_without_an_equals_sign_is_refused_before_any_change() {
    let node = Node::started("one");
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    node.ctl(&["network", "attach", "blue"]).ok();
    for line in [
        "endpoint disable web --wait",
        "endpoint rm web --wait",
        "network detach blue --wait",
        "node pause one --wait",
        "node drain one --wait-empty",
    ] {
        let words = Vec::from_iter(line.split(' '));
        node.ctl(&[&words[..], &["5s"]].concat()).fails(2, &[&format!("write {}=5s", words[3])]);
    }
    assert_eq!(listed(&node, "&usable=true").unwrap().len(), 1);
    assert_eq!(
        (node.get("/v1/networks/blue").status, &node.get("/v1/members/one").json()["availability"]),
        (200, &"active".into())
    );
}

#[test]
fn status_names_a_disabled_service_without_a_finding_until_it_is_enabled() {
    let node = Node::started("one");
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    disable(&node, &["web"]);
    wait_for_output(&node, &["status"], "Disabled: web (until 'gossipctl endpoint enable NAME')\nFindings: none");
    node.ctl(&["endpoint", "enable", "web"]).ok();
    assert!(!node.ctl(&["status"]).stdout.contains("Disabled"));
}
