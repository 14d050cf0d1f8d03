//! Ordinary slips in commands and files: each works, or gets a message that leads to the remedy.

use std::fs;

use crate::harness::Node;

#[test]
fn filter_by_a_label_of_the_configuration_names_the_filter_that_finds_it() {
    let mut node = Node::new("one").with_flags(&["--label", "zone=fra1"]);
    node.start();
    node.init();
    let output = node.ctl(&["members", "-q", "--filter", "label=zone=fra1"]);
    assert_eq!((output.code, output.stdout.as_str()), (0, ""));
    let advice = output.stderr.split('\'').nth(1).unwrap().split(' ');
    assert_eq!(node.ctl(&["members", "-q"].into_iter().chain(advice).collect::<Vec<_>>()).ok().trim(), node.id());

    for filter in ["label=zone=ams3", "daemon-label=zone=ams3", "daemon-label=zone,rack"] {
        assert_eq!(node.ctl(&["members", "-q", "--filter", filter]).ok(), "", "{filter}");
    }
    let targets = node.get("/v1/discovery/prometheus").json();
    assert_eq!(targets[0]["labels"]["__meta_gossipd_node_daemon_label_zone"], "fra1");
    assert!(targets[0]["labels"]["__meta_gossipd_node_label_zone"].is_null());
}

#[test]
fn missing_label_is_false_in_a_condition_and_named_elsewhere() {
    let node = Node::started("one");
    node.init();
    let render = |body: &str| {
        let template = node.dir().join("nodes.j2");
        fs::write(&template, format!("{{% for n in nodes %}}{body}{{% endfor %}}")).unwrap();
        node.ctl(&["render", "--template", template.to_str().unwrap(), "--output", "-", "--once"])
    };
    assert_eq!(render("{% if n.labels.canary %}canary{% else %}usual{% endif %}").ok(), "usual");
    render("{{ n.labels.canary }}").fails(2, &["`n.labels.canary` is undefined", "nodes.j2:1"]);
    render("{{ n.lables.canary }}").fails(2, &["`n.lables` is undefined"]);
}
