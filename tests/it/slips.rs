//! Ordinary slips in commands and files: each works, or gets a message that leads to the remedy.

use std::fs;
use std::path::Path;

use crate::harness::{GOSSIPCTL, GOSSIPD, Node, Output, command, wait_for_output};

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

const WEB: &str = "[[service]]\nname = 'web'\nport = 80\n";

fn write(dir: &Path, file: &str, text: &str) {
    fs::create_dir_all(dir.join("services.d")).unwrap();
    fs::write(dir.join(file), text).unwrap();
}

/// Runs `gossipd validate` with an empty configuration and one further file.
fn validate(file: &str, text: &str) -> Output {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "gossipd.toml", "");
    write(dir.path(), file, text);
    Output::of(command(GOSSIPD).args(["validate", "--config"]).arg(dir.path().join("gossipd.toml")))
}

#[test]
fn validate_names_each_slip_and_accepts_its_remedy() {
    let (config, service) = ("gossipd.toml", "services.d/web.toml");
    let web = |more: &str| format!("{WEB}{more}");
    let check = "check = 'tcp://127.0.0.1:80'\n";
    let cases: [(&str, String, i32, &str, String); 11] = [
        (
            config,
            "[labels]\nforget_after = '10m'".into(),
            0,
            "forget_after stands below",
            "forget_after = '10m'\n[labels]".into(),
        ),
        (config, "[labels]\na.b = 'c'".into(), 78, "needs quotes: \"a.b\"", "[labels]\n\"a.b\" = 'c'".into()),
        (config, "prot = 1".into(), 78, "unknown field `prot`", "port = 1".into()),
        (
            service,
            web(&format!("[service.labels]\n{check}")),
            0,
            "web.toml:1: check stands below",
            web(&format!("{check}[service.labels]")),
        ),
        (service, WEB.replace("[[service]]", "[service]"), 78, "write [[service]]", web("")),
        (
            service,
            web("labels = { x = 'y', a.b = 'c' }"),
            78,
            "needs quotes: \"a.b\"",
            web("labels = { \"a.b\" = 'c' }"),
        ),
        (service, web("labels.a.b = 'c'"), 78, "needs quotes: \"a.b\"", web("labels.\"a.b\" = 'c'")),
        (
            service,
            web("labels = { 'gossipd.monitor' = 'no' }"),
            0,
            "web.toml:1: label gossipd.monitor=no has no effect",
            web("labels = { 'gossipd.monitor' = 'false' }"),
        ),
        (service, web("check = 'ftp://x'"), 78, "web.toml:1: ", web(check)),
        (service, web("prefer = 'rack'"), 78, "web.toml:1: ", web("prefer = 'zone'\nlabels = { weight = 'heavy' }")),
        (service, WEB.replace("web", "w b"), 78, "\"w b\"", web("")),
    ];
    for (file, slip, code, words, remedy) in cases {
        let output = validate(file, &slip);
        assert!(output.code == code && output.stderr.contains(words), "{slip}: {output:?}");
        assert_eq!(validate(file, &remedy).ok(), "The configuration is valid.\n");
    }
}

#[test]
fn file_that_is_not_read_is_a_warning_unless_it_is_a_copy_or_a_note() {
    for name in ["web.json", "web.conf", "web"] {
        let output = validate(&format!("services.d/{name}"), WEB);
        assert!(output.code == 0 && output.stderr.contains(&format!("{name}: not read")), "{output:?}");
    }
    for name in ["web.toml.disabled", "web.toml~", ".web.swp", "README.md"] {
        validate(&format!("services.d/{name}"), WEB).ok();
    }
}

#[test]
fn daemon_logs_slips_and_registers_the_services() {
    let mut node = Node::new("one").with_config("labels = { forget_after = '10m' }");
    write(node.dir(), "services.d/db.conf", WEB);
    write(node.dir(), "services.d/web.toml", &format!("{WEB}[service.labels]\ncheck = 'tcp://127.0.0.1:80'"));
    node.start();
    node.init();
    for words in ["forget_after stands below [labels]", "db.conf: not read", "check stands below [service.labels]"] {
        node.wait_for_log(&["WARN", words]);
    }
    node.ctl(&["endpoint", "inspect", "web"]).ok();
}

#[test]
fn endpoint_add_warns_of_a_monitor_label_without_effect() {
    let node = Node::started("one");
    node.init();
    for (value, warns) in [("no", true), ("False", true), ("false", false), ("true", false)] {
        let output =
            node.ctl(&["endpoint", "add", "web", "--port", "80", "--label", &format!("gossipd.monitor={value}")]);
        assert!(output.code == 0 && output.stderr.contains("write gossipd.monitor=false") == warns, "{output:?}");
    }
}

#[test]
fn endpoint_add_takes_a_share_of_a_docker_services_port_only_by_force_and_status_names_it() {
    let node = Node::started("one");
    node.init();
    let run = |line: &str| node.ctl(&line.split(' ').collect::<Vec<_>>());
    run("endpoint set --network host --service shop --task shop.1 --address 10.0.0.5/24 --publish 8080:80 --label gossipd.task={}").ok();
    assert!(!run("status").stdout.contains("Shared:"));
    let code = run("status").code;

    run("endpoint add old --publish 8080:81").fails(1, &["Docker service shop", "8080/tcp", "--force"]);
    run("endpoint add old --publish 8080:81 -- true").fails(1, &["--force"]);
    run("endpoint add other --publish 8080:81/udp").ok();
    run("endpoint add old --publish 8080:81 --force").ok();
    run("endpoint add old --publish 8080:81").ok();
    run("endpoint add third --publish 8080:83").fails(1, &["--force"]);
    let status = run("status");
    assert!(status.stdout.contains("8080/tcp of the Docker service shop also leads to old\n"), "{status:?}");
    assert_eq!(status.code, code);
}

#[test]
fn entries_of_the_history_have_the_fields_that_openapi_requires() {
    let node = Node::started("one");
    node.init();
    node.ctl(&["node", "drain", "one"]).ok();
    wait_for_output(&node, &["history"], "drain");

    let document = node.get("/openapi.json").json();
    let required = document["components"]["schemas"]["HistoryEntry"]["required"].as_array().unwrap();
    assert!(required.contains(&"state".into()), "{required:?}");
    for line in node.ctl(&["history", "--format", "ndjson"]).ok().lines() {
        let entry: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(required.iter().all(|field| entry.get(field.as_str().unwrap()).is_some()), "{line}");
    }
}

#[test]
fn slip_in_a_condition_of_a_template_leaves_the_file_alone() {
    let node = Node::started("one");
    node.init();
    let (template, out) = (node.dir().join("t.j2"), node.dir().join("out"));
    fs::write(&template, "{% for n in nodes %}{% if n.in_host %}{{ n.ip }}{% endif %}{% endfor %}").unwrap();
    fs::write(&out, "former").unwrap();
    node.ctl(&["render", "--once", "--template", template.to_str().unwrap(), "--output", out.to_str().unwrap()])
        .fails(2, &["`in_host` is unknown", "in_hosts", "t.j2:1"]);
    assert_eq!(fs::read_to_string(&out).unwrap(), "former");
}

#[test]
#[ignore = "slow"]
fn template_with_a_long_chain_works_or_is_refused() {
    let node = Node::started("one");
    node.init();
    let template = node.dir().join("t.j2");
    let render = |text: String| {
        fs::write(&template, text).unwrap();
        node.ctl(&["render", "--once", "--template", template.to_str().unwrap(), "--output", "-"])
    };
    // The text before the chain, one link, and the text after it.
    for (before, link, after) in [
        ("{{ 1", " + 1", " }}"),
        ("{{ nodes", " and nodes", " }}"),
        ("{{ ", "not ", "1 }}"),
        ("{{ ", "- ", "1 }}"),
        ("{{ 1", " | int", " }}"),
        ("{{ 'a'", "[0]", " }}"),
        ("{{ ", "1 if 0 else ", "1 }}"),
        ("{% if 0 %}", "{% elif 0 %}", "{% endif %}"),
    ] {
        render(format!("{before}{}{after}", link.repeat(999))).ok();
        render(format!("{before}{}{after}", link.repeat(50_000))).fails(2, &["more than 1000 operators", "t.j2:1"]);
    }
    render(format!("{{% for {}", "(".repeat(50_000))).fails(2, &["more than 1000 operators"]);
    render(format!("{{{{ [{}] | length }}}}", "['a', 1], ".repeat(5_000))).ok();
    render("{% if 0 %}{% elif 1 + 1 %}{% endif %}".repeat(5_000)).ok();
}

#[test]
fn endless_configuration_or_template_is_refused_and_a_pipe_is_read() {
    let node = Node::started("one");
    node.init();
    // With a limit on memory, so that a failure does no harm.
    let sh = |line: &str| {
        let mut shell = command("sh");
        shell.args(["-c", &format!("ulimit -v 2000000; {line}"), GOSSIPD, GOSSIPCTL]);
        Output::of(shell.env("GOSSIPD_SOCKET", node.socket()))
    };
    for action in ["run", "validate"] {
        sh(&format!("$0 {action} --config /dev/zero")).fails(78, &["/dev/zero", "larger than 1 MiB"]);
    }
    sh("$1 render --once --output - --template /dev/zero").fails(1, &["/dev/zero", "larger than"]);

    sh("echo 'prot = 1' | $0 validate --config /dev/stdin").fails(78, &["unknown field `prot`"]);
    assert_eq!(sh("echo '{{ 1 + 1 }}' | $1 render --once --output - --template /dev/stdin").ok(), "2\n");
}
