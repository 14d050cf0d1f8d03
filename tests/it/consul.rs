//! `gossipctl consul` beside a real Consul, and with Consul's clients.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use gossipd::record::Status;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::consul::{ROUTE_ALL, agent, put, request, traefik};

use crate::harness::{
    Node, Output, Response, Running, command, free_port, start_cluster, start_cluster_on_fixed_ports, wait_for,
    wait_for_status,
};
use crate::sandbox::has_programs;
use crate::skip::skip;
use crate::web::{self, Program, WebServer};

const WEB: &str = "health/service/web?passing";

pub(crate) fn serve(node: &Node) -> (SocketAddr, Running) {
    serve_with(node, &[])
}

fn serve_with(node: &Node, options: &[&str]) -> (SocketAddr, Running) {
    let (mut command, mut url) = (node.ctl_command(&["consul", "--listen", &format!("{}:0", node.ip)]), String::new());
    let mut server = command.args(options).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    BufReader::new(server.stdout.take().unwrap()).read_line(&mut url).unwrap();
    (url.trim().strip_prefix("http://").unwrap().parse().unwrap(), Running(server))
}

pub(crate) fn get(api: SocketAddr, path: &str) -> Response {
    request(api, "GET", path, "").unwrap()
}

fn index(answer: &Response) -> u64 {
    answer.header("x-consul-index").unwrap().parse().unwrap()
}

#[track_caller]
pub(crate) fn wait_for_instances(api: SocketAddr, path: &str, count: usize) -> Response {
    wait_for(path, || {
        let got = get(api, path);
        if got.status == 200 && got.json().as_array().unwrap().len() == count { Ok(got) } else { Err(got.body) }
    })
}

#[test]
#[ignore = "slow"]
fn waiting_request_sleeps_through_other_services_and_a_restart_and_wakes_for_its_last_instance() {
    let mut node = Node::started("a");
    let (api, _server) = serve(&node);
    assert_eq!(get(api, WEB).status, 503);
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let first = wait_for_instances(api, WEB, 1);
    let path = format!("{WEB}&index={}&wait=10m", index(&first));
    let waiting = thread::spawn(move || get(api, &path));
    for batch in 0..50 {
        let one = |n| json!({ "service": { "name": "other" }, "task": format!("t{n}"), "labels": { "n": batch.to_string() } });
        let body = json!({ "set": Vec::from_iter((0..20).map(one)) });
        assert_eq!(node.post("/v1/networks/host/endpoints", &body.to_string()).status, 200);
    }
    node.terminate();
    wait_for("the time since the last contact", || {
        let answer = get(api, WEB);
        assert_eq!(answer.body, first.body);
        if answer.header("x-consul-lastcontact") == Some("0") { Err(answer.body) } else { Ok(()) }
    });
    node.start();
    node.ctl(&["endpoint", "add", "db", "--port", "5432"]).ok();
    wait_for_instances(api, "catalog/service/db", 1);
    assert!(!waiting.is_finished());
    assert_eq!(get(api, &format!("{WEB}&index={}", u64::MAX)).body, first.body);
    node.ctl(&["endpoint", "rm", "web"]).ok();
    let last = waiting.join().unwrap();
    assert!(last.body == "[]" && index(&last) > index(&first), "{last:?}");
}

#[test]
#[ignore = "slow"]
fn instance_of_another_node_stays_listed_until_the_restarted_daemon_has_synced() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let (api, _server) = serve(&nodes[0]);
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80", "--label", "consul.tag.1=urlprefix-/shop"]).ok();
    let first = wait_for_instances(api, WEB, 1);
    assert_eq!(first.json()[0]["Service"]["Tags"], json!(["urlprefix-/shop"]));
    nodes[0].terminate();
    nodes[1].signal(Signal::SIGSTOP);
    nodes[0].start();
    // Without a sync, the event stream gives its lists after 5 s.
    let end = Instant::now() + Duration::from_secs(8);
    while Instant::now() < end {
        assert_eq!(get(api, WEB).body, first.body);
        thread::sleep(Duration::from_millis(100));
    }
    nodes[1].signal(Signal::SIGCONT);
    wait_for_status(&nodes[0], &nodes[1].id(), Status::Ready);
    nodes[1].ctl(&["endpoint", "rm", "web"]).ok();
    wait_for_instances(api, WEB, 0);
}

#[test]
fn removed_node_answers_503_until_it_has_joined_again() {
    let nodes = start_cluster(&["a", "b"]);
    let (api, _server) = serve(&nodes[1]);
    nodes[0].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let first = wait_for_instances(api, WEB, 1);
    let path = format!("{WEB}&index={}&wait=1m", index(&first));
    let waiting = thread::spawn(move || get(api, &path));
    nodes[0].ctl(&["node", "rm", "--force", "b"]).ok();
    assert_eq!((waiting.join().unwrap().status, get(api, WEB).status), (503, 503));
    nodes[1].join(&nodes[0], "worker");
    assert!(index(&wait_for_instances(api, WEB, 1)) > index(&first));
}

#[test]
fn index_has_14_digits_and_rises_over_a_restart_of_the_server() {
    let nodes = start_cluster(&["a"]);
    let [first, second] = [(); 2].map(|()| {
        let (api, _server) = serve(&nodes[0]);
        index(&wait_for_instances(api, "health/node/a", 1))
    });
    assert!(first < second && second.to_string().len() == 14, "{first} {second}");
}

#[test]
fn idle_connection_outlasts_a_connection_that_has_sent_nothing() {
    let nodes = start_cluster(&["a"]);
    let (api, _server) = serve(&nodes[0]);
    wait_for_instances(api, "catalog/nodes", 1);
    let mut idle = BufReader::new(TcpStream::connect(api).unwrap());
    let mut ask = || {
        write!(idle.get_mut(), "GET /v1/catalog/datacenters HTTP/1.1\r\nHost: {api}\r\n\r\n").unwrap();
        let mut answer = Vec::new();
        idle.read_until(b']', &mut answer).unwrap();
        assert!(answer.ends_with(b"[\"dc1\"]"), "{}", String::from_utf8_lossy(&answer));
    };
    ask();
    thread::sleep(Duration::from_secs(1));
    assert_eq!(TcpStream::connect(api).unwrap().read(&mut [0]).unwrap(), 0);
    ask();
}

#[test]
fn port_with_mode_host_is_listed_as_published_at_the_address_of_its_node() {
    let nodes = start_cluster(&["a"]);
    let (node, (api, _server)) = (&nodes[0], serve(&nodes[0]));
    let own = node.ip.to_string();
    for (name, address, mode, port) in
        [("own", &*own, "host", 8080), ("box", "10.0.9.5", "host", 80), ("mesh", &*own, "ingress", 80)]
    {
        let set = format!(
            "endpoint set --network host --service {name} --task {name} --address {address}/32 -p 8080:80,mode={mode}"
        );
        node.ctl(&Vec::from_iter(set.split(' '))).ok();
        assert_eq!(wait_for_instances(api, &format!("catalog/service/{name}"), 1).json()[0]["ServicePort"], port);
        let file = node.ctl(&["render", "--once", "--template", "nginx", "--service", name, "--output", "-"]).ok();
        let targets = node.get(&format!("/v1/discovery/prometheus?service={name}")).json();
        assert!(file.contains(&format!("server {address}:{port};")), "{file}");
        assert_eq!(targets[0]["targets"], json!([format!("{address}:{port}")]));
    }
}

#[test]
fn request_that_would_be_answered_wrongly_is_refused() {
    let nodes = start_cluster(&["a"]);
    let (api, _server) = serve(&nodes[0]);
    wait_for_instances(api, "catalog/nodes?stale&consistent&dc=dc1&near=_agent", 1);
    for (path, status) in [
        ("health/service/web?filter=Service.Port==80", 400),
        ("catalog/services?dc=other", 400),
        ("catalog/services?tag=a", 400),
        ("health/service/web?near=b", 400),
        ("health/connect/web", 501),
        ("kv/mine", 501),
        ("kv/fabio/config?recurse&consistent", 404),
    ] {
        assert_eq!(get(api, path).status, status, "{path}");
    }
    assert!(get(api, "kv/fabio/config").header("x-consul-index").is_some());
    assert_eq!(request(api, "PUT", "agent/service/register", "").unwrap().status, 405);
    assert_eq!(web::get(api, "/v1/catalog/nodes").unwrap().status, 403);
}

/// Without the indexes of Raft and Consul's own service, and with sorted lists.
fn comparable(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields.into_iter().filter(|(key, _)| !key.starts_with("consul"));
            kept.map(|(key, value)| (key.clone(), if key.ends_with("Index") { json!(1) } else { comparable(value) }))
                .collect()
        }
        Value::Array(items) => {
            let mut items: Vec<_> = items.into_iter().map(comparable).collect();
            items.sort_by_key(Value::to_string);
            items.into()
        }
        other => other,
    }
}

#[test]
#[ignore = "needs consul"]
fn answers_equal_those_of_a_real_consul_in_each_state() {
    if !has_programs(&["consul"]) {
        return;
    }
    let mut node = Node::new("a").with_flags(&["--label", "rack=7"]);
    node.start();
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--tag", "blue", "--label", "v=2", "--weight", "3"]).ok();
    let (ours, _server) = serve(&node);
    let listed = wait_for_instances(ours, WEB, 1).json();
    let [node_id, id] = ["Node", "Service"].map(|part| listed[0][part]["ID"].as_str().unwrap());
    let (real, _agent) = agent(node.ip, "a", node.dir(), &format!("-dev -node-id {node_id} -node-meta rack:7"));
    let service = json!({
        "ID": id, "Name": "web", "Address": node.ip, "Port": 80, "Tags": ["blue", "v=2"], "Meta": { "v": "2" },
        "Weights": { "Passing": 3, "Warning": 1 }, "Check": { "TTL": "1h", "Status": "passing" },
    });
    put(real, "agent/service/register", &service);
    let paths = "health/service/WEB health/service/web?passing health/service/web?tag=BLUE&tag=v%3D2 health/service/web?tag=blue&tag=red
        health/service/none health/state/any health/state/critical catalog/services catalog/services?node-meta=rack:8 catalog/service/web
        catalog/nodes?node-meta=rack:7 catalog/node/a catalog/node/b catalog/datacenters
        health/checks/web health/checks/none health/checks/web?node-meta=rack:8 health/node/a health/node/b";
    for (change, of_consul) in [
        ("/v1/endpoints/web/fail?reason=503", format!("agent/check/fail/service:{id}?note=503")),
        ("/v1/endpoints/web/pass", format!("agent/check/pass/service:{id}")),
        ("/v1/members/a/update", "agent/maintenance?enable=true&reason=kernel".to_owned()),
        ("/v1/endpoints/web/disable", format!("agent/service/maintenance/{id}?enable=true&reason=disabled")),
        ("/v1/endpoints/web/remove", format!("agent/service/deregister/{id}")),
    ] {
        let body = if change.ends_with("update") { r#"{"availability":"drain","reason":"kernel"}"# } else { "" };
        assert_eq!(node.post(change, body).status, 200, "{change}");
        put(real, &of_consul, &Value::Null);
        for path in paths.split_whitespace() {
            wait_for(&format!("equal answers to {path} after {change}"), || {
                let [ours, real] =
                    [ours, real].map(|api| serde_json::from_str(&get(api, path).body).ok().map(comparable));
                if ours.is_some() && ours == real { Ok(()) } else { Err(format!("\n{}\n{}", json!(ours), json!(real))) }
            });
        }
    }
}

#[test]
#[ignore = "needs consul, traefik, prometheus-upstream and python3"]
fn clients_of_consul_follow_an_endpoint_and_keep_it_while_the_daemon_is_away() {
    // Debian builds Prometheus without its client for Consul.
    if !has_programs(&["consul", "traefik", "prometheus-upstream", "python3"]) {
        return;
    }
    if Output::of(command("python3").args(["-c", "import consul"])).code != 0 {
        return skip("not installed: py-consul");
    }
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let ((api, _server), dir) = (serve(&nodes[0]), nodes[0].dir().display().to_string());
    let site = WebServer::start((nodes[1].ip, 0), 200, "shop");
    let (proxy, _traefik) = traefik(api);
    let _watch = Program::start(&format!(
        "consul watch -http-addr {api} -type service -service web -passingonly true 'cat >{dir}/watched'"
    ));
    let keep = "relabel_configs: [{ source_labels: [__meta_consul_health], regex: passing, action: keep }]";
    let job = format!("{{ job_name: web, consul_sd_configs: [{{ server: '{api}', refresh_interval: 1s }}], {keep} }}");
    fs::write(format!("{dir}/prometheus.yml"), format!("scrape_configs: [{job}]")).unwrap();
    let scraper = SocketAddr::from((nodes[0].ip, free_port(nodes[0].ip)));
    let _prometheus = Program::start(&format!(
        "prometheus-upstream --config.file={dir}/prometheus.yml --storage.tsdb.path={dir}/data --web.listen-address={scraper}"
    ));
    let python = format!(
        "import consul; print(consul.Consul('{}', {}).health.service('web', passing=True))",
        api.ip(),
        api.port()
    );
    let catalog = ["catalog", "nodes", "-http-addr", &api.to_string(), "-service", "web"].map(str::to_owned);
    let wait_for_clients = |is_used: bool| {
        let body = |addr, path| web::get(addr, path).map(|got| got.body).map_err(|error| error.to_string());
        wait_for("all clients", || {
            let uses = [
                body(proxy, "/")? == "shop",
                body(scraper, "/api/v1/targets?state=active")?.contains(&site.addr.to_string()),
                fs::read_to_string(format!("{dir}/watched")).unwrap_or_default().contains("serfHealth"),
            ];
            if uses == [is_used; 3] { Ok(()) } else { Err(format!("{uses:?}")) }
        });
        assert_eq!(Output::of(command("python3").args(["-c", &python])).ok().contains("serfHealth"), is_used);
    };
    nodes[1].ctl(&["endpoint", "add", "web", "--port", &site.addr.port().to_string(), "--label", ROUTE_ALL]).ok();
    wait_for_clients(true);
    assert!(Output::of(command("consul").args(catalog)).ok().contains(&nodes[1].ip.to_string()));
    nodes[0].terminate();
    wait_for_clients(true);
    nodes[0].start();
    for (at, path, body, is_used) in [
        (1, "endpoints/web/fail", "", false),
        (1, "endpoints/web/pass", "", true),
        (0, "members/b/update", r#"{"availability":"drain"}"#, false),
        (0, "members/b/update", r#"{"availability":"active"}"#, true),
        (1, "endpoints/web/remove", "", false),
    ] {
        assert_eq!(nodes[at].post(&format!("/v1/{path}"), body).status, 200);
        wait_for_clients(is_used);
    }
}

#[test]
fn udp_port_is_listed_beside_a_tcp_port_only_with_the_option() {
    let node = Node::started("a");
    node.init();
    node.ctl(&["endpoint", "add", "statsd", "--port", "8126", "--port", "8125/udp"]).ok();
    for (options, expected) in [(&[][..], &[8126][..]), (&["--udp-ports"], &[8125, 8126])] {
        let (api, _server) = serve_with(&node, options);
        let listed = wait_for_instances(api, "catalog/service/statsd", expected.len()).json();
        assert_eq!(
            Vec::from_iter(listed.as_array().unwrap().iter().map(|instance| instance["ServicePort"].clone())),
            expected
        );
    }
}
