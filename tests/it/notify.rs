//! `gossipctl notify` with real daemons. Its decisions have a table of stories beside their code.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::fleet::{Family, Fleet, Host, can_run_fleet};
use crate::harness::{
    GOSSIPCTL, Node, Output, Running, command, is_root, present_programs, start_cluster, start_cluster_on_fixed_ports,
    wait_all_ready, wait_for, wait_for_output,
};
use crate::monitoring::manager_whose_agent_says;
use crate::released_programs::released_programs;
use crate::sandbox::has_programs;
use crate::skip::skip;

/// What a server has accepted.
#[derive(Debug, Clone)]
struct Delivery {
    at: Instant,
    /// The request line and the headers of HTTP, or the commands of SMTP.
    head: String,
    body: String,
}

/// A server on loopback for webhooks or mails.
#[derive(Clone)]
struct Inbox {
    addr: SocketAddr,
    accepted: Arc<Mutex<Vec<Delivery>>>,
    /// It refuses each delivery whose head has this text.
    refused: Arc<Mutex<Option<&'static str>>>,
}

impl Inbox {
    fn start(serve: fn(&Self, &TcpStream) -> std::io::Result<()>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let inbox = Self { addr: listener.local_addr().unwrap(), accepted: Arc::default(), refused: Arc::default() };
        let shared = inbox.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = serve(&shared, &stream);
            }
        });
        inbox
    }

    fn accept(&self, head: String, body: String) -> bool {
        let is_accepted = self.refused.lock().unwrap().is_none_or(|text| !head.contains(text));
        if is_accepted {
            self.accepted.lock().unwrap().push(Delivery { at: Instant::now(), head, body });
        }
        is_accepted
    }

    fn http(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while reader.read_line(&mut head)? > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok()).unwrap_or(0);
        let mut body = String::new();
        reader.take(length).read_to_string(&mut body)?;
        let status = match () {
            () if head.starts_with("POST /moved") => 301,
            () if self.accept(head, body) => 200,
            () => 500,
        };
        write!(stream, "HTTP/1.1 {status} X\r\nLocation: /\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
    }

    fn smtp(&self, mut stream: &TcpStream) -> std::io::Result<()> {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        let mut head = String::new();
        stream.write_all(b"220 ready\r\n")?;
        while let Some(line) = lines.next() {
            head += &format!("{line}\n");
            let mut code = if line == "QUIT" { 221 } else { 250 };
            if line == "DATA" {
                stream.write_all(b"354 go on\r\n")?;
                let body = lines.by_ref().take_while(|line| line != ".").map(|line| line + "\n").collect();
                code = if self.accept(head.clone(), body) { 250 } else { 554 };
            }
            stream.write_all(format!("{code} x\r\n").as_bytes())?;
        }
        Ok(())
    }

    fn refuse(&self, text: Option<&'static str>) {
        *self.refused.lock().unwrap() = text;
    }

    fn all(&self) -> Vec<Delivery> {
        self.accepted.lock().unwrap().clone()
    }

    #[track_caller]
    fn wait_for(&self, count: usize) -> Vec<Delivery> {
        wait_for(&format!("{count} messages"), || {
            let all = self.all();
            if all.len() >= count { Ok(all) } else { Err(format!("{all:#?}")) }
        })
    }
}

/// A notifier without patience, whose command is a shell script.
pub(crate) fn notifier(node: &Node, options: &[&str], script: &str) -> Command {
    let mut command =
        node.ctl_command(&[&["notify", "--for", "1s"], options, &["ops", "--", "sh", "-c", script]].concat());
    command.stdout(Stdio::null()).env("no_proxy", "*");
    command
}

/// The messages that `cat` has appended to a file.
#[track_caller]
pub(crate) fn wait_for_messages(file: &Path, count: usize) -> Vec<Value> {
    wait_for(&format!("{count} messages"), || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let messages = Vec::from_iter(text.lines().filter_map(|line| serde_json::from_str(line).ok()));
        if messages.len() >= count { Ok(messages) } else { Err(text) }
    })
}

/// All messages, once one of them has this name in this section.
#[track_caller]
pub(crate) fn wait_for_entry(file: &Path, section: &str, name: &str) -> Vec<Value> {
    wait_for(&format!("{name} in {section}"), || {
        let messages = wait_for_messages(file, 0);
        let mut entries = messages.iter().flat_map(|message| message[section].as_array().unwrap());
        if entries.any(|entry| entry["name"] == name) { Ok(messages) } else { Err(format!("{messages:#?}")) }
    })
}

pub(crate) fn end_service(node: &Node, name: &str) {
    node.ctl(&["endpoint", "add", "--port", "80", "--task", "doomed", "--wait", name]).ok();
    assert_eq!(node.post("/v1/endpoints/doomed/remove?wait=10s", "").status, 200);
}

fn one_node() -> Node {
    start_cluster(&["a"]).remove(0)
}

/// Waits until the endpoints of the notifiers have a text.
#[track_caller]
fn wait_for_post(node: &Node, text: &str) {
    wait_for(text, || Some(node.get("/v1/endpoints").body).filter(|all| !all.contains(text)).map_or(Ok(()), Err));
}

#[test]
fn command_gets_a_trouble_and_its_end_as_json_and_in_variables() {
    let node = one_node();
    let (file, variables) = (node.dir().join("messages"), node.dir().join("variables"));
    let script = format!(
        r#"printf '%s\n%s' "$GOSSIPD_SUBJECT" "$GOSSIPD_TEXT" >{}; cat >>{}"#,
        variables.display(),
        file.display()
    );
    let _notifier = Running::start(&mut notifier(&node, &[], &script));
    end_service(&node, "queue");
    let message = wait_for_messages(&file, 1).remove(0);
    assert_eq!(
        [&message["new"][0]["kind"], &message["new"][0]["name"], &message["node"]],
        ["service-gone", "queue", "a"]
    );
    let text = message["text"].as_str().unwrap();
    assert!(text.starts_with("New:\n- service queue is gone: its last endpoint has ended on a, "), "{text}");
    assert_eq!(fs::read_to_string(variables).unwrap(), format!("ops: service queue is gone\n{text}"));

    // The command that it names shows the trouble.
    let typed = message["command"].as_str().unwrap().strip_prefix("gossipctl ").unwrap();
    assert!(node.ctl(&[typed]).stdout.contains("queue"));
    node.ctl(&["endpoint", "add", "queue", "--port", "80"]).ok();
    assert_eq!(wait_for_messages(&file, 2)[1]["subject"], "ops: service queue is up again");
}

#[test]
fn service_of_containers_that_is_down_is_told_by_a_manager() {
    let node = manager_whose_agent_says(testkit::contract::line("answer services"));
    let file = node.dir().join("messages");
    let _notifier = Running::start(&mut notifier(&node, &[], &format!("cat >>{}", file.display())));
    let message = wait_for_messages(&file, 1).remove(0);
    assert_eq!(message["new"][0]["text"], "service shop is down: 0 of 2 tasks for 2 min: the node is down");
}

#[test]
#[ignore = "slow"]
fn failing_command_is_repeated_and_is_a_finding_without_its_secret_until_it_works() {
    let nodes = start_cluster(&["a", "b"]);
    let (file, repaired) = (nodes[0].dir().join("messages"), nodes[0].dir().join("repaired"));
    let script =
        format!("echo s3cret; echo s3cret >&2; [ -e {} ] || exit 22; cat >>{}", repaired.display(), file.display());
    let _notifier = Running::start(&mut notifier(&nodes[0], &[], &script));
    end_service(&nodes[1], "queue");
    wait_for_output(&nodes[0], &["status"], "the command of 'gossipctl notify ops' fails (exit status: 22)");
    wait_for_output(&nodes[0], &["history"], "program-report");
    for node in &nodes {
        for path in ["/v1/status", "/v1/history", "/v1/endpoints", "/v1/members"] {
            assert!(!node.get(path).body.contains("s3cret"), "{path}");
        }
    }

    fs::write(repaired, "").unwrap();
    assert_eq!(wait_for_messages(&file, 1)[0]["subject"], "ops: service queue is gone");
    wait_for("the end of the finding", || {
        let text = nodes[0].ctl(&["status"]).stdout;
        if text.contains("program-report") { Err(text) } else { Ok(()) }
    });
}

#[test]
#[ignore = "slow"]
fn heartbeat_runs_only_when_the_daemon_answers() {
    let mut node = one_node();
    node.terminate();
    let (file, beats) = (node.dir().join("messages"), node.dir().join("beats"));
    let heartbeat = format!("echo '{{}}' >>{}; exit 3", beats.display());
    let _notifier = Running::start(&mut notifier(
        &node,
        &["--heartbeat-command", &heartbeat],
        &format!("cat >>{}", file.display()),
    ));
    assert_eq!(wait_for_messages(&file, 1)[0]["new"][0]["kind"], "daemon");
    assert!(!beats.exists());

    node.start();
    wait_for_messages(&beats, 1);
    wait_for_output(&node, &["status"], "the heartbeat command of 'gossipctl notify ops' fails (exit status: 3)");
    assert!(wait_for_messages(&file, 2)[1]["subject"].as_str().unwrap().ends_with(" works again"));
}

#[test]
#[ignore = "needs sed"]
fn command_that_cannot_be_executed_is_a_finding_from_the_start_and_the_advice_repairs_it() {
    if !has_programs(&["sed"]) {
        return;
    }
    let node = one_node();
    let file = node.dir().join("ops");
    let recipe = file.to_str().unwrap();
    let _notifier = Running::start(&mut node.ctl_command(&["notify", "ops", "--", recipe]));
    let is_reported = |reason: &str| {
        wait_for_output(&node, &["status", "--format", "json"], reason);
        node.ctl(&["notify", "--test", "ops", "--", recipe]).fails(1, &[reason])
    };
    let follow_advice = |error: String| {
        let advice = error.split('\'').find(|part| part.ends_with(" FILE")).unwrap().replace("FILE", recipe);
        Output::of(command("sh").args(["-c", &advice])).ok();
    };

    is_reported("its file does not exist");
    fs::write(&file, "true\n").unwrap();
    follow_advice(is_reported("its file is not executable"));
    is_reported("does not begin with a line such as #!/bin/sh");
    fs::write(&file, "#!/no/such/shell\n").unwrap();
    is_reported("the interpreter in its first line does not exist");
    fs::write(&file, "#!/usr/bin/env sh\r\ntrue\r\n").unwrap();
    follow_advice(is_reported("CRLF"));

    node.ctl(&["notify", "--test", "ops", "--", recipe]).ok();
    wait_for("the finding to clear", || {
        let text = node.ctl(&["status"]).stdout;
        if text.contains("program-report") { Err(text) } else { Ok(()) }
    });
}

#[test]
fn test_sends_one_message_now_and_ends_with_the_result() {
    let node = one_node();
    let sent = node.ctl(&["notify", "--test", "ops", "--", "cat"]).ok();
    assert_eq!(serde_json::from_str::<Value>(&sent).unwrap()["subject"], "ops: test from a");
    node.ctl(&["notify", "--test", "ops", "--", "false"]).fails(1, &["the command has failed: exit status: 1"]);
    node.ctl(&["notify", "--test", "ops", "--", "/no/such/program"]).fails(1, &["it cannot be started"]);
}

#[test]
fn second_notifier_of_a_node_with_the_same_name_ends_the_first_one() {
    let node = one_node();
    let mut first = Running::start(&mut notifier(&node, &[], "true"));
    wait_for_post(&node, "notify.ops");
    assert!(!node.ctl(&["endpoint", "ls"]).ok().contains("notify.ops"));
    let _second = Running::start(&mut notifier(&node, &[], "true"));
    assert_eq!(wait_for("the first to end", || first.0.try_wait().unwrap().ok_or_else(String::new)).code(), Some(1));
}

/// A lone notifier has sent alerts about a node and two services. Then it is restarted right after its daemon, as a package upgrade does.
fn upgrade_repeats_no_alert_and_resolves_each(earlier: &Path) {
    let present = present_programs();
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    nodes[0].set_programs(earlier);
    nodes[0].terminate_and_restart();
    wait_all_ready(&Vec::from_iter(&nodes));
    nodes[2].ctl(&["endpoint", "add", "ledger", "--port", "80", "--wait"]).ok();
    end_service(&nodes[1], "queue");
    nodes[2].kill();
    wait_for_output(&nodes[0], &["status"], "node c has been down");

    let file = nodes[0].dir().join("messages");
    let script = format!("cat >>{}", file.display());
    let first = Running::start(&mut notifier(&nodes[0], &[], &script));
    let alert = wait_for_messages(&file, 1).remove(0);
    assert_eq!(alert["subject"], "ops: node c is down; service ledger is down; service queue is gone");
    wait_for_post(&nodes[1], r#"\"messages\":1"#);

    nodes[0].set_programs(present);
    nodes[0].terminate_and_restart();
    drop(first);
    // This trouble is over before the new process has seen it.
    nodes[1].ctl(&["endpoint", "add", "queue", "--port", "80"]).ok();
    let _second = Running::start(&mut notifier(&nodes[0], &[], &script));
    wait_for_entry(&file, "ended", "queue");
    nodes[2].start();
    wait_for_entry(&file, "ended", "c");
    let messages = wait_for_entry(&file, "ended", "ledger");
    let repeated = messages[1..].iter().flat_map(|message| message["new"].as_array().unwrap());
    assert_eq!(repeated.filter(|entry| entry["kind"] != "daemon").count(), 0, "{messages:#?}");
}

#[test]
#[ignore = "long"]
fn restart_of_daemon_and_notifier_repeats_no_alert_and_resolves_each() {
    upgrade_repeats_no_alert_and_resolves_each(present_programs());
}

#[test]
#[ignore = "needs the released programs"]
fn upgrade_from_the_released_notifier_repeats_no_alert_and_resolves_each() {
    let Some(released) = released_programs() else { return };
    upgrade_repeats_no_alert_and_resolves_each(&released);
}

#[test]
#[ignore = "needs root and setpriv"]
fn notifier_that_may_not_write_warns_and_sends_beside_another_one() {
    if !is_root() {
        return skip("needs root");
    }
    if !has_programs(&["setpriv"]) {
        return;
    }
    let nodes = start_cluster(&["a", "b"]);
    // The folder of the build may be closed to other users.
    let home = tempfile::tempdir().unwrap();
    let [program, first, second, log] = ["gossipctl", "first", "second", "log"].map(|name| home.path().join(name));
    Output::of(command("install").arg(GOSSIPCTL).arg(&program)).ok();
    for path in [home.path(), nodes[1].dir(), nodes[1].socket().parent().unwrap(), &nodes[1].socket()] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o777)).unwrap();
    }

    let _first = Running::start(&mut notifier(&nodes[0], &[], &format!("cat >>{}", first.display())));
    let mut reader = command("setpriv");
    reader
        .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
        .arg(program)
        .arg("--socket")
        .arg(nodes[1].socket());
    reader.args(["notify", "--for", "3s", "ops", "--", "sh", "-c", &format!("cat >>{}", second.display())]);
    let _second = Running(reader.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    end_service(&nodes[1], "queue");
    for file in [first, second] {
        assert_eq!(wait_for_messages(&file, 1)[0]["subject"], "ops: service queue is gone");
    }
    assert_eq!(fs::read_to_string(log).unwrap().matches("as it may not write").count(), 1);
}

#[test]
#[ignore = "needs curl and jq"]
fn recipes_of_the_guide_deliver_a_message_as_text_and_fail_if_the_server_refuses_it() {
    if !has_programs(&["curl", "jq"]) {
        return;
    }
    let node = one_node();
    let hostile = "a/_b_";
    // A label has no control characters, but it can have the line breaks of Unicode.
    let labels = json!({ "gossipd.check.failure": "a\u{2028}\u{2029}Bcc: x@example.org\u{2028}.\u{2028}<http://127.0.0.1|`b`> $(id) <!channel> @all *x*" });
    let set = |state: &str, labels: &Value| {
        let endpoint = json!({ "service": { "name": hostile }, "task": "t", "state": state, "labels": labels });
        let response = node.post("/v1/networks/host/endpoints", &json!({ "set": [endpoint] }).to_string());
        assert_eq!(response.status, 200, "{response:?}");
    };
    set("enabled", &json!({}));
    set("unhealthy", &labels);

    let [ntfy, chat, mail, _] = recipes();
    let arguments = node.dir().join("arguments");
    let deliver = |recipe: &str, scheme: &str, inbox: Inbox| {
        let url = recipe.split_whitespace().find(|word| word.starts_with("url=")).unwrap();
        // What a user pastes may have characters of the shell.
        let address = url.trim_start_matches("url=").trim_matches('\'');
        let with_path = |path: &str| {
            let script = recipe.replace(address, &format!("{scheme}://{}{path}", inbox.addr));
            noting_arguments_of_curl(&arguments, &script.replace("YOUR-PASSWORD", r#"a b$c"\d"#))
        };
        let script = with_path(if scheme == "http" { "/key?a=1&b=$c" } else { "" });
        assert_eq!(script.matches("://").count(), 1, "{script}");
        if scheme == "http" {
            Output::of(&mut notifier(&node, &["--test"], &with_path("/moved"))).fails(1, &["the command has failed"]);
        }

        inbox.refuse(Some(""));
        Output::of(&mut notifier(&node, &["--test"], &script)).fails(1, &["the command has failed"]);
        inbox.refuse(None);
        // A notifier with the name of the last recipe would know that the trouble has been told.
        let name = format!("n{}", inbox.addr.port());
        let mut command = node.ctl_command(&["notify", "--for", "1s", &name, "--", "sh", "-c", &script]);
        let _notifier = Running::start(command.env("no_proxy", "*").stdout(Stdio::null()));
        let delivery = inbox.wait_for(1).remove(0);
        assert!(scheme != "http" || delivery.head.starts_with("POST /key?a=1&b=$c "), "{delivery:?}");
        let noted = fs::read_to_string(&arguments).unwrap();
        assert!(!noted.contains(&inbox.addr.to_string()) && !noted.contains("a b$c"), "{noted}");
        (format!("{name}: service a/?b? is down"), delivery)
    };
    let reason = ": a  Bcc: x?example.org . (http://127.0.0.1?'b') ?(id) (?channel) ?all ?x?\n";

    let (subject, Delivery { head, body, .. }) = deliver(ntfy, "http", Inbox::start(Inbox::http));
    assert!(head.contains(&format!("\r\nTitle: {subject}\r\n")) && body.contains(reason), "{head}{body}");

    let (subject, Delivery { body, .. }) = deliver(chat, "http", Inbox::start(Inbox::http));
    let text = serde_json::from_str::<Value>(&body).unwrap()["text"].as_str().unwrap().to_owned();
    assert!(text.starts_with(&format!("{subject}\n\nNew:\n")) && text.contains(reason), "{text}");

    let (subject, Delivery { head, body, .. }) = deliver(mail, "smtp", Inbox::start(Inbox::smtp));
    let (headers, text) = body.split_once("\n\n").unwrap();
    assert!(head.contains("RCPT TO:<ops@example.org>") && text.contains(reason), "{head}{body}");
    assert!(headers.lines().count() == 6 && headers.contains(&format!("\nSubject: {subject}\n")), "{body}");
    assert!(headers.lines().any(|line| line.starts_with("Message-ID: <") && line.ends_with("@example.org>")), "{body}");
}

/// The scripts of the guide: ntfy, chat, mail and the heartbeat.
fn recipes() -> [&'static str; 4] {
    let blocks = include_str!("../../docs/notify.md").split("```sh\n").skip(1);
    Vec::from_iter(blocks.map(|rest| rest.split_once("```").unwrap().0)).try_into().unwrap()
}

/// A script that also appends the arguments of each `curl` to a file, as the process list shows them.
fn noting_arguments_of_curl(file: &Path, script: &str) -> String {
    format!("curl() {{ echo \"$@\" >>{}; command curl \"$@\"; }}\n{script}", file.display())
}

#[test]
#[ignore = "needs curl"]
fn recipe_of_the_heartbeat_keeps_its_url_out_of_the_arguments() {
    if !has_programs(&["curl"]) {
        return;
    }
    let (node, inbox) = (one_node(), Inbox::start(Inbox::http));
    let [script, arguments] = ["heartbeat", "arguments"].map(|name| node.dir().join(name));
    let recipe = recipes()[3].replace("https://watchdog.example.org", &format!("http://{}", inbox.addr));
    fs::write(&script, noting_arguments_of_curl(&arguments, &recipe)).unwrap();

    let heartbeat = format!("sh {}", script.display());
    let _notifier = Running::start(notifier(&node, &["--heartbeat-command", &heartbeat], "true").env("no_proxy", "*"));
    assert!(inbox.wait_for(1)[0].head.starts_with("GET /YOUR-KEY "));
    assert!(!fs::read_to_string(&arguments).unwrap().contains("YOUR-KEY"));
}

#[test]
fn unit_runs_a_notifier_with_the_options_of_its_example() {
    let unit = include_str!("../../deploy/systemd/gossipd-notify@.service");
    let value = |key: &str| unit.lines().find_map(|line| line.split_once(key)).unwrap().1;
    let line = value("ExecStart=/usr/bin/gossipctl ").replace("$OPTIONS", &format!("--test {}", value(" OPTIONS=")));
    let line = line.replace("-- /etc/gossipd/notify/%i", "-- cat").replace("%i", "ops");
    assert!(one_node().ctl(&Vec::from_iter(line.split(' '))).ok().contains("ops: test from a"));
}

/// The night's messages, which have to be exactly the expected ones.
struct Night {
    inbox: Inbox,
    begun: Instant,
    read: usize,
}

impl Night {
    /// Waits for the messages of an incident that has just begun. Each is given as its possible senders and its subject.
    /// Prints them with their delays.
    #[track_caller]
    fn hears(&mut self, incident: &str, expected: &[(&str, &str)]) {
        let since = Instant::now();
        println!("{:4} s  {incident}", (since - self.begun).as_secs());
        let deliveries = self.inbox.wait_for(self.read + expected.len()).split_off(self.read);
        self.read += deliveries.len();

        let mut open = BTreeSet::from_iter(expected);
        for Delivery { at, body, .. } in deliveries {
            let message: Value = serde_json::from_str(&body).unwrap();
            let [sender, subject] = ["node", "subject"].map(|field| message[field].as_str().unwrap());
            println!("        +{:4.1} s  {sender}  {subject}", at.saturating_duration_since(since).as_secs_f64());
            let found = open
                .iter()
                .copied()
                .find(|(senders, text)| senders.contains(sender) && subject == format!("ops: {text}"));
            open.remove(found.unwrap_or_else(|| panic!("{incident}: expected {open:?}, and got {message:#}")));
        }
    }
}

/// Five nodes. The manager has twenty services, and the last worker has `db`.
fn fleet_of_the_night() -> Fleet {
    let fleet = Fleet::with(5, Family::V4, |node| node.with_profile("patient"));
    fleet.hosts[0].node.init();
    for host in &fleet.hosts[1..] {
        host.node.join(&fleet.hosts[0].node, "worker");
    }
    wait_all_ready(&fleet.nodes());
    for (place, service) in (0..20).map(|n| (0, format!("app{n}"))).chain([(4, "db".to_owned())]) {
        fleet.hosts[place].node.ctl(&["endpoint", "add", &service, "--port", "80", "--wait"]).ok();
    }
    fleet
}

/// A notifier with the default options. The path of its webhook is the name of its node.
fn start_webhook_notifier(node: &Node, inbox: &Inbox) -> Running {
    let url = format!("http://{}/{}", inbox.addr, node.name);
    let mut command =
        node.ctl_command(&["notify", "ops", "--", "curl", "-fsS", "--noproxy", "*", "--data-binary", "@-", &url]);
    Running::start(command.stdout(Stdio::null()))
}

#[test]
#[ignore = "needs root, nftables and curl; long"]
fn night_of_five_daemons_and_three_notifiers_gives_one_true_message_for_each_incident() {
    if !can_run_fleet() || !has_programs(&["curl"]) {
        return;
    }
    let mut fleet = fleet_of_the_night();
    let inbox = Inbox::start(Inbox::http);
    let start_notifier = |fleet: &Fleet, place: usize| start_webhook_notifier(&fleet.hosts[place].node, &inbox);
    let flag = fleet.hosts[2].node.dir().join("crash");
    let start_queue = |fleet: &Fleet| {
        let _ = fs::remove_file(&flag);
        let server = format!("until [ -e {} ] || ! kill -0 $PPID; do sleep 0.2; done; kill -9 $$", flag.display());
        Running::start(
            &mut fleet.hosts[2]
                .node
                .ctl_command(&["endpoint", "add", "queue", "--port", "80", "--", "sh", "-c", &server]),
        )
    };
    let mut notifiers = [0, 1, 3].map(|place| (place, Some(start_notifier(&fleet, place))));
    let _queue = start_queue(&fleet);
    for node in fleet.nodes() {
        wait_for_output(node, &["endpoint", "ls"], "queue");
    }
    let mut night = Night { inbox: inbox.clone(), begun: Instant::now(), read: 0 };
    let workers = "swarm2 swarm4";

    fs::write(&flag, "").unwrap();
    night.hears("queue crashes", &[("swarm1", "service queue is gone")]);
    let _queue = start_queue(&fleet);
    night.hears("queue is started", &[("swarm1", "service queue is up again")]);
    // A sender that dies before the others have its post leaves them in doubt, and they send the message again.
    for place in [1, 3] {
        wait_for_post(&fleet.hosts[place].node, r#"\"messages\":2"#);
    }

    fleet.set_link(0, "down");
    fleet.hosts[0].node.kill();
    notifiers[0].1 = None;
    night.hears("the sender loses power", &[(workers, "node swarm1 is down; 20 services are down")]);
    fleet.set_link(0, "up");
    fleet.hosts[0].node.start();
    notifiers[0].1 = Some(start_notifier(&fleet, 0));
    night.hears("it boots", &[(workers, "node swarm1 is back; 20 services are up again")]);

    fleet.cut(&[0, 1, 2], &[3, 4]);
    fleet.cut(&[3, 4], &[0, 1, 2]);
    let sides = [
        ("swarm1", "nodes swarm4, swarm5 are down; service db is down"),
        ("swarm4", "nodes swarm1, swarm2, swarm3 are down; 21 services are down"),
    ];
    night.hears("a partition", &sides);
    fleet.hosts.iter().for_each(Host::heals);
    let sides = [
        ("swarm1", "nodes swarm4, swarm5 are back; service db is up again"),
        ("swarm4", "nodes swarm1, swarm2, swarm3 are back; 21 services are up again"),
    ];
    night.hears("it heals", &sides);

    inbox.refuse(Some("/swarm1"));
    end_service(&fleet.hosts[4].node, "mail");
    night.hears("mail ends, and the webhook refuses the sender", &[(workers, "service mail is gone")]);
    inbox.refuse(None);
    night.hears("the webhook is repaired", &[("swarm1", "swarm1 can send again")]);

    for place in 0..fleet.hosts.len() {
        fleet.hosts[place].node.terminate_and_restart();
        for (_, notifier) in notifiers.iter_mut().filter(|(at, _)| *at == place) {
            *notifier = None;
            *notifier = Some(start_notifier(&fleet, place));
        }
        wait_all_ready(&fleet.nodes());
    }
    // Silence is no event. In this time, each notifier has had its turn.
    thread::sleep(Duration::from_secs(35));
    night.hears("a rolling restart of all daemons and notifiers has ended 35 s ago", &[]);
    fleet.hosts[4].node.ctl(&["endpoint", "add", "mail", "--port", "80"]).ok();
    night.hears("mail is registered again", &[("swarm1", "service mail is up again")]);
    thread::sleep(Duration::from_secs(20));
    night.hears("morning", &[]);
}
