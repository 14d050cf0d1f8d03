//! Incidents and planned work with real daemons, and the alerts that `gossipctl notify` sends for them. Those with Docker services are
//! in `services/tests/it/notify.rs`.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::fleet::{Fleet, can_run_fleet};
use crate::harness::{
    Node, Running, form_cluster, in_parallel, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_for,
    wait_for_output, wait_for_status,
};
use crate::notify::{end_service, notifier, wait_for_entry, wait_for_messages};
use crate::refusals::{fill, on_small_disk, state_dir_of};
use crate::released_programs::released_programs;

/// The file to which all notifiers of a test append their messages.
struct Pager(PathBuf);

impl Pager {
    fn beside(node: &Node) -> Self {
        Self(node.dir().join("messages"))
    }

    /// Starts a notifier with warnings, and waits until it looks. `speedup` divides its delays, and the time for a reboot.
    fn start(&self, node: &Node, speedup: u32, options: &[&str]) -> Running {
        let mut command = notifier(node, options, &format!("cat >>{}", self.0.display()));
        command.env("GOSSIPD_NOTIFY_WARNINGS", "true").env("GOSSIPD_TEST_SPEEDUP", speedup.to_string());
        let running = Running::start(&mut command);
        wait_for_post(node, "notify.post");
        running
    }

    /// The subjects so far, once a message has this name in this section.
    #[track_caller]
    fn subjects_until(&self, section: &str, name: &str) -> Vec<String> {
        let subject = |message: &Value| message["subject"].as_str().unwrap().trim_start_matches("ops: ").to_owned();
        wait_for_entry(&self.0, section, name).iter().map(subject).collect()
    }
}

/// Waits until the endpoint of a node's notifier has a text, or lacks it if the text begins with `!`.
#[track_caller]
fn wait_for_post(node: &Node, text: &str) {
    let id = node.id();
    wait_for(&format!("{text} in the post"), || {
        let all: Vec<Value> = serde_json::from_value(node.get("/v1/endpoints").json()["endpoints"].take()).unwrap();
        let own = all.iter().find(|endpoint| endpoint["node"] == *id && endpoint["task"] == "notify.ops");
        let post = own.map(Value::to_string).unwrap_or_default();
        let fits = text.strip_prefix('!').map_or_else(|| post.contains(text), |text| !post.contains(text));
        if fits { Ok(()) } else { Err(post) }
    });
}

/// Announces the shutdown, as `gossipd-shutdown.service` does, and waits until a notifier has seen that.
fn announce_shutdown(node: &Node, watcher: &Node) {
    node.signal(Signal::SIGPWR);
    wait_for_post(watcher, &format!(r#"[\"{}\","#, node.id()));
}

#[test]
#[ignore = "slow"]
fn only_manager_that_dies_while_it_is_drained_gives_one_alert() {
    let mut nodes = start_cluster_on_fixed_ports(&["m", "w1", "w2"]);
    nodes[0].ctl(&["node", "drain", "--wait", "m"]).ok();
    let pager = Pager::beside(&nodes[1]);
    let _notifiers = [1, 2].map(|place| pager.start(&nodes[place], 1, &[]));

    nodes[0].kill();
    pager.subjects_until("new", "managers-down");
    nodes[0].start();
    let subjects = pager.subjects_until("ended", "managers-down");
    assert!(subjects.len() == 2 && subjects[0].starts_with("problem managers-down is found on w"), "{subjects:?}");
}

#[test]
#[ignore = "needs root and nftables"]
fn dead_node_that_stays_suspect_behind_a_firewall_gives_one_alert() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::formed(3);
    let pager = Pager::beside(&fleet.hosts[0].node);
    let _notifier = pager.start(&fleet.hosts[0].node, 1, &[]);
    let dead = fleet.hosts[2].node.id();
    fleet.hosts[1].drops("in", "meta l4proto udp");
    wait_for_output(&fleet.hosts[1].node, &["status"], "udp-blocked");

    fleet.set_link(2, "down");
    fleet.hosts[2].node.kill();
    let alert = wait_for_entry(&pager.0, "new", "swarm3").remove(0);
    assert!(alert["new"][0]["kind"] == "node-down" && alert["text"].to_string().contains("stays suspect"), "{alert}");

    fleet.hosts[1].heals();
    wait_for_status(&fleet.hosts[0].node, &dead, Status::Down);
    end_service(&fleet.hosts[0].node, "queue");
    assert_eq!(pager.subjects_until("new", "queue"), ["node swarm3 is down", "service queue is gone"]);
}

#[test]
#[ignore = "long"]
fn service_that_fails_after_it_was_up_again_is_not_excused_by_the_reboot() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    nodes[2].ctl(&["endpoint", "add", "db", "--port", "80", "--wait"]).ok();
    let pager = Pager::beside(&nodes[0]);
    let _notifier = pager.start(&nodes[0], 1, &[]);
    announce_shutdown(&nodes[2], &nodes[0]);
    nodes[2].kill();
    wait_for_output(&nodes[0], &["status"], "node c has been down");
    nodes[2].start();
    wait_all_ready(&Vec::from_iter(&nodes));
    // The service has to be up for 10 s.
    thread::sleep(Duration::from_secs(16));

    let failed = json!({ "service": { "name": "db" }, "task": "db", "state": "unhealthy", "labels": { "gossipd.check.failure": "refused" } });
    assert_eq!(nodes[2].post("/v1/networks/host/endpoints", &json!({ "set": [failed] }).to_string()).status, 200);
    assert_eq!(pager.subjects_until("new", "db"), ["service db is down"]);
    // The time of the reboot is not over yet.
    wait_for_post(&nodes[0], "shutdowns");
}

#[test]
#[ignore = "long"]
fn wrapped_service_that_does_not_come_back_after_a_reboot_gives_an_alert() {
    let mut nodes = ["a", "b", "c"].map(|name| Node::new(name).wrapped_in(&["env", "GOSSIPD_TEST_SPEEDUP=10"]));
    for node in &mut nodes {
        node.start();
    }
    form_cluster(&nodes);
    let pager = Pager::beside(&nodes[0]);
    let _notifier = pager.start(&nodes[0], 10, &[]);
    let mut api =
        Running::start(&mut nodes[2].ctl_command(&["endpoint", "add", "api", "--port", "80", "--", "sleep", "300"]));
    wait_for_output(&nodes[0], &["endpoint", "ls", "--usable"], "api");

    announce_shutdown(&nodes[2], &nodes[0]);
    kill(Pid::from_raw(api.0.id().try_into().unwrap()), Signal::SIGTERM).unwrap();
    api.0.wait().unwrap();
    nodes[2].terminate_and_restart();
    assert_eq!(pager.subjects_until("new", "api"), ["service api is gone"]);
}

#[test]
#[ignore = "long"]
fn rolling_reboot_of_nodes_with_notifiers_gives_no_message() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    for node in &nodes {
        node.ctl(&["endpoint", "add", &format!("db-{}", node.name), "--port", "80", "--wait"]).ok();
    }
    let pager = Pager::beside(&nodes[0]);
    let mut notifiers = Vec::from_iter(nodes.iter().map(|node| pager.start(node, 1, &[])));
    for place in 0..nodes.len() {
        let (id, next) = (nodes[place].id(), (place + 1) % nodes.len());
        announce_shutdown(&nodes[place], &nodes[next]);
        drop(notifiers.remove(0));
        nodes[place].kill();
        wait_for_status(&nodes[next], &id, Status::Down);
        // Longer than `--for` and a turn.
        thread::sleep(Duration::from_secs(12));
        nodes[place].start();
        notifiers.push(pager.start(&nodes[place], 1, &[]));
        wait_all_ready(&Vec::from_iter(&nodes));
    }

    // This outage is the first message, once the last reboot no longer excuses its node.
    nodes[0].kill();
    assert_eq!(pager.subjects_until("new", "a"), ["node a is down; service db-a is down"]);
}

#[test]
#[ignore = "slow"]
fn heartbeat_stops_while_the_command_fails() {
    let node = start_cluster(&["a"]).remove(0);
    let [tries, beats, repaired] = ["tries", "beats", "repaired"].map(|name| node.dir().join(name));
    let script = format!("cat >>{}; [ -e {} ]", tries.display(), repaired.display());
    let heartbeat = format!("echo '{{}}' >>{}", beats.display());
    let mut command = notifier(&node, &["--heartbeat-command", &heartbeat], &script);
    // A heartbeat each 0.3 s, which stops after 60 ms of failures.
    let _notifier = Running::start(command.env("GOSSIPD_TEST_SPEEDUP", "1000"));
    wait_for_messages(&beats, 2);

    end_service(&node, "queue");
    wait_for_messages(&tries, 2);
    let count = wait_for_messages(&beats, 0).len();
    wait_for_messages(&tries, 3);
    assert_eq!(wait_for_messages(&beats, 0).len(), count);

    fs::write(repaired, "").unwrap();
    wait_for_messages(&beats, count + 1);
}

#[test]
fn report_of_a_program_is_one_warning_only_with_the_variable_and_is_resolved_once() {
    let node = start_cluster(&["a"]).remove(0);
    let pager = Pager::beside(&node);
    let _notifier = pager.start(&node, 900, &["--repeat", "1s"]);
    let other = node.dir().join("other");
    let mut plain = node.ctl_command(&["notify", "--for", "1s", "plain", "--", "tee", "-a", other.to_str().unwrap()]);
    let _plain = Running::start(plain.env("GOSSIPD_TEST_SPEEDUP", "900").stdout(std::process::Stdio::null()));
    let report = |name: &str, what: Option<&str>| {
        let body = json!({ "what": what, "for_s": 600 }).to_string();
        assert_eq!(node.put(&format!("/v1/self/reports/{name}"), &body).status, 200);
    };

    // The daemon lists a report of the services agent under its own code, and under `program-report`.
    report("mesh", Some("a tunnel is blocked"));
    pager.subjects_until("new", "network-trouble");
    report("render", Some("the proxy refuses the file"));
    let warning = wait_for_entry(&pager.0, "new", "program-report").remove(1);
    let text = "finding program-report is reported on a: the proxy refuses the file";
    assert_eq!(
        warning["new"],
        json!([{ "kind": "finding-warning", "severity": "warning", "name": "program-report", "text": text }])
    );

    report("render", None);
    let expected = [
        "warning: finding network-trouble is reported on a",
        "warning: finding program-report is reported on a",
        "finding program-report has ended on a",
    ];
    assert_eq!(pager.subjects_until("ended", "program-report"), expected);
    end_service(&node, "queue");
    assert_eq!(wait_for_entry(&other, "new", "queue").len(), 1);
}

#[test]
#[ignore = "needs root"]
fn full_disk_of_a_node_without_a_notifier_is_one_warning() {
    let Some(full) = on_small_disk("full", 64) else { return };
    let nodes = start_cluster(&["a", "b"]);
    full.join(&nodes[0], "worker");
    wait_all_ready(&[&nodes[0], &nodes[1], &full]);
    let pager = Pager::beside(&nodes[0]);
    let _notifiers = [0, 1].map(|place| pager.start(&nodes[place], 1, &[]));

    fill(&state_dir_of(&full), 0);
    nodes[0].ctl(&["node", "update", "--label-add", "rack=r7", "full"]).ok();
    pager.subjects_until("new", "full");
    // The second notifier has had its turn when it lists the warning.
    for node in &nodes {
        wait_for_post(node, r#"!\"told\":[]"#);
    }
    assert_eq!(pager.subjects_until("new", "full"), ["warning: node full cannot write to its disk"]);
}

#[test]
#[ignore = "long"]
fn notifier_of_a_node_that_has_left_says_so_once_and_the_others_say_nothing() {
    let mut nodes = start_cluster_on_fixed_ports(&["m", "w1", "w2"]);
    nodes[2].ctl(&["endpoint", "add", "db", "--port", "80", "--wait"]).ok();
    let pager = Pager::beside(&nodes[0]);
    let _notifiers = [0, 2].map(|place| pager.start(&nodes[place], 1, &["--repeat", "1s"]));

    nodes[2].ctl(&["leave"]).ok();
    pager.subjects_until("new", "w2");
    nodes[2].terminate();
    // Silence is no event. In this time, a daemon that does not answer would have its alert.
    thread::sleep(Duration::from_secs(20));
    assert_eq!(pager.subjects_until("new", "w2"), ["gossipd on w2 has left the cluster"]);
}

#[test]
#[ignore = "needs the released programs"]
fn released_and_present_notifiers_send_each_alert_once_whichever_is_first() {
    let Some(released) = released_programs() else { return };
    let run = |place: &usize| {
        // The notifier of the manager sends first.
        let mut nodes = start_cluster_on_fixed_ports(&["m", "w1", "w2"]);
        nodes[*place].set_programs(&released);
        nodes[*place].terminate_and_restart();
        wait_all_ready(&Vec::from_iter(&nodes));
        let pager = Pager::beside(&nodes[0]);
        let _notifiers = [0, 1].map(|place| pager.start(&nodes[place], 1, &[]));

        nodes[2].kill();
        for node in &nodes[..2] {
            wait_for_post(node, r#"!\"told\":[]"#);
        }
        nodes[2].start();
        for node in &nodes[..2] {
            wait_for_post(node, r#"\"told\":[]"#);
        }
        assert_eq!(pager.subjects_until("ended", "w2"), ["node w2 is down", "node w2 is back"]);
    };
    in_parallel(&[0, 1], run);
}
