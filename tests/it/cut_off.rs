//! Discovery on a node that hears no other node, with real daemons.

use std::fs;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::consul::{serve, wait_for_instances};
use crate::dns::{dig, with_dns};
use crate::harness::{Node, Running, form_cluster, wait_for};
use crate::sandbox::has_programs;

const PRIMARY: &str = "{% for service in services %}{% for one in service.endpoints if one.labels.role == 'primary' %}\
    {{ one.node }}{% endfor %}{% endfor %}";

#[test]
#[ignore = "needs dig"]
fn survivor_prefers_its_own_endpoints_in_discovery_until_another_node_answers() {
    if !has_programs(&["dig"]) {
        return;
    }
    let (survivor, dns) = with_dns("a");
    let nodes = [survivor, Node::started("b"), Node::started("c")];
    form_cluster(&nodes);
    for (node, role) in nodes.iter().zip(["role=standby", "role=primary", "role=standby"]) {
        node.ctl(&["endpoint", "add", "--wait", "web", "--port", "80", "--label", role]).ok();
    }
    nodes[1].ctl(&["endpoint", "add", "--wait", "db", "--port", "5432"]).ok();

    let survivor = &nodes[0];
    let (consul, _server) = serve(survivor);
    let folder = tempfile::tempdir().unwrap();
    let [upstreams, template] = ["upstreams", "primary.j2"].map(|name| folder.path().join(name).display().to_string());
    fs::write(&template, PRIMARY).unwrap();
    let _render = Running::start(&mut survivor.ctl_command(&["render", "--template", "nginx", "--output", &upstreams]));

    let count = |list: &Value| list.as_array().unwrap().len();
    let expect = |service: &str, endpoints: usize| {
        wait_for(&format!("{endpoints} endpoints of {service}"), || {
            let text = fs::read_to_string(&upstreams).unwrap_or_default();
            let upstream = text.split("upstream ").find(|part| part.starts_with(service)).unwrap_or_default();
            let found = [
                dig(dns, &["+short", &format!("{service}.service.gossip.internal")]).ok().lines().count(),
                count(&survivor.get(&format!("/v1/discovery/prometheus?service={service}&usable=true")).json()),
                upstream.lines().filter(|line| line.contains("server") && !line.contains("backup")).count(),
            ];
            if found == [endpoints; 3] { Ok(()) } else { Err(format!("{found:?}")) }
        });
        wait_for_instances(consul, &format!("health/service/{service}?passing"), endpoints);
    };
    expect("web", 3);

    nodes[1..].iter().for_each(|node| node.signal(Signal::SIGSTOP));
    expect("web", 1);
    expect("db", 1);
    assert_eq!(survivor.ctl(&["render", "--template", &template, "--output", "-", "--once"]).ok().trim(), "b");
    for query in ["usable=true", "usable=true&near=true"] {
        assert_eq!(count(&survivor.get(&format!("/v1/endpoints?{query}")).json()["endpoints"]), 4, "{query}");
    }
    let streamed = crate::standing::lines(survivor, "/v1/watch/usable").next().unwrap();
    assert_eq!(count(&streamed["endpoints"]), 4);

    nodes[1..].iter().for_each(|node| node.signal(Signal::SIGCONT));
    expect("web", 3);
}

#[test]
fn survivor_is_no_longer_isolated_when_it_has_removed_all_other_nodes() {
    let nodes = ["a", "b", "c"].map(Node::started);
    form_cluster(&nodes);
    let survivor = &nodes[0];
    let wait_for_isolation = |wanted: bool| {
        wait_for(&format!("isolated to be {wanted}"), || {
            let members = survivor.get("/v1/members").json();
            if members["isolated_ms"].is_number() == wanted { Ok(()) } else { Err(members.to_string()) }
        });
    };
    nodes[1..].iter().for_each(|node| node.signal(Signal::SIGSTOP));
    wait_for_isolation(true);

    for name in ["b", "c"] {
        survivor.ctl(&["node", "rm", "--force", name]).ok();
    }
    wait_for_isolation(false);
}
