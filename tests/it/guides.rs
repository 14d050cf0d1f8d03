//! The commands of the manual's guides, run as they stand there. `.ci/machines --tutorial` runs the tutorial.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use gossipd::api::LeaseRequest;
use gossipd::client::Client;

use crate::harness::{GOSSIPCTL, GOSSIPD, Node, Output, command, is_root, unique_ip};
use crate::sandbox::{Sandbox, can_use_namespaces, has_programs};

/// The blocks of code of a page in a language, as one text.
fn blocks(page: &str, language: &str) -> String {
    let text = fs::read_to_string(format!("{}/docs/{page}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    text.split(&format!("```{language}\n")).skip(1).map(|rest| rest.split_once("```").unwrap().0).collect()
}

#[test]
#[ignore = "needs curl and jq"]
fn requests_of_the_guides_for_schedulers_and_network_agents_work() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    let node = Node::started("one");
    node.init();
    let script = blocks("scheduler.md", "sh") + &blocks("network-agent.md", "sh");
    let output = Output::of(command("sh").args(["-ec", &script]).env("GOSSIPD_SOCKET", node.socket()));
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.stdout.contains(r#""seen":{"#) && output.stdout.contains(r#""unconfirmed":[]"#), "{output:?}");
    assert!(output.stdout.contains(&format!("tcp://{}:8000", node.ip)), "{output:?}");
    assert_eq!(node.get("/v1/registers/wanted.shop").json()["value"], "replicas=3");
    let tasks = node.ctl(&["endpoint", "ls"]).ok();
    assert!(!tasks.contains("shop.1") && tasks.contains("shop.2"), "{tasks}");
}

#[test]
fn own_template_of_the_guide_prints_what_the_guide_shows() {
    let node = Node::started("swarm2");
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let template = tempfile::NamedTempFile::new().unwrap();
    fs::write(&template, blocks("render.md", "jinja")).unwrap();

    let printed =
        node.ctl(&["render", "--template", template.path().to_str().unwrap(), "--output", "-", "--once"]).ok();
    let example = format!("--output - --once\n{}```", printed.replace(&node.ip.to_string(), "10.130.0.2"));
    assert!(include_str!("../../docs/render.md").contains(&example), "{printed}");
}

/// Runs the guide for users without root as such a user, and another command before its last line. Returns the last line of the output,
/// and the address of the node.
fn run_without_root(mut setpriv: Command, more: &str) -> (String, String) {
    let (home, ip) = (tempfile::tempdir().unwrap(), unique_ip().to_string());
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o777)).unwrap();
    // The folder of the build may be closed to other users.
    Output::of(command("install").arg("-Dt").arg(home.path().join("bin")).args([GOSSIPD, GOSSIPCTL])).ok();
    let (_, section) = include_str!("../../docs/install.md").split_once("\n## Running without root\n").unwrap();
    let session = section.split("```").nth(1).unwrap().replace("127.0.0.1", &ip);
    let mut lines: Vec<_> = session.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    lines.insert(lines.len() - 1, more);
    let script = format!("PATH=$HOME/bin:$PATH; trap 'kill $! 2>/dev/null || true' EXIT\n{}", lines.join("\n"));
    let user: &[_] = if is_root() { &["--reuid=65534", "--regid=65534", "--clear-groups"] } else { &[] };
    let output = Output::of(setpriv.args(user).args(["sh", "-ec", &script]).env("HOME", home.path()));
    assert_eq!(output.code, 0, "{output:?}");
    (output.stdout.lines().last().unwrap().to_owned(), ip)
}

#[test]
#[ignore = "needs dig and setpriv"]
fn commands_of_the_guide_for_users_without_root_work() {
    if has_programs(&["dig", "setpriv"]) {
        let (answer, ip) = run_without_root(command("setpriv"), "");
        assert_eq!(answer, ip);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn user_outside_the_group_of_the_package_gets_a_private_socket() {
    if can_use_namespaces(&["dig", "setpriv", "ip"]) {
        let host = Sandbox::new(&["/etc"], "ip link set lo up; echo gossipd:x:4946: >>/etc/group");
        assert_eq!(run_without_root(host.command("setpriv"), "stat -c %a $GOSSIPD_SOCKET").0, "600");
    }
}

#[test]
#[ignore = "needs dig and setpriv"]
fn user_of_the_daemon_cannot_read_its_memory() {
    if has_programs(&["dig", "setpriv"]) {
        let readable =
            "for pid in $$ $!; do cat /proc/$pid/environ >/dev/null 2>&1 && printf 'open ' || printf closed; done";
        assert_eq!(run_without_root(command("setpriv"), readable).0, "open closed");
    }
}

#[tokio::test]
async fn endpoint_of_a_scheduler_as_in_the_guide_does_not_hold_up_a_drain() {
    let node = Node::started("one");
    node.init();
    let mut quoted = include_str!("../../docs/scheduler.md").split('`');
    let own = serde_json::from_str(quoted.find(|text| text.starts_with(r#"{"task": "scheduler""#)).unwrap()).unwrap();
    let request = LeaseRequest { network: "host".to_owned(), endpoints: vec![own], grace: None };
    let _lease = Client::connect(node.socket()).await.unwrap().lease(&request).await.unwrap();
    node.ctl(&["node", "drain", "--wait-empty=1s", "one"]).ok();
    assert!(node.ctl(&["endpoint", "ls"]).ok().contains("scheduler"));
}
