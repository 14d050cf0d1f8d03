//! Joining: valid and invalid tokens, remotes, roles and token sources.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::thread;
use std::time::SystemTime;

use gossipd::api::JoinResponse;
use gossipd::record::{Role, Status};

use crate::harness::{Node, free_port, is_closed, wait_all_ready, wait_for, wait_for_status};

/// A daemon in no cluster, and the address on which it will listen as a member.
fn joiner(name: &str) -> (Node, SocketAddr) {
    let node = Node::new(name);
    let port = free_port(node.ip);
    let addr = SocketAddr::from((node.ip, port));
    let mut node = node.on_port(port);
    node.start();
    (node, addr)
}

/// Fails if a refused join has left files, a membership or an open port.
#[track_caller]
fn assert_not_joined(node: &Node, addr: SocketAddr) {
    let files: Vec<_> = fs::read_dir(node.state_dir())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    assert!(files.iter().all(|name| ["store.redb", "lock", "node.json"].contains(&name.as_str())), "{files:?}");
    assert_eq!(node.self_info().cluster, None);
    assert!(is_closed(addr), "{addr} is still open");
}

/// The token with a different last digit.
fn with_last_digit_changed(token: &str) -> String {
    let (rest, last) = token.split_at(token.len() - 1);
    format!("{rest}{}", if last == "0" { "1" } else { "0" })
}

/// Tokens that are altered, rotated, revoked, expired, used up, malformed, or of another cluster.
#[test]
fn join_with_an_invalid_token_is_refused_and_changes_nothing() {
    let manager = Node::started("manager");
    manager.init();
    let remote = manager.addr().to_string();
    let (node, addr) = joiner("joiner");
    let refused = |token: &str, code: i32, texts: &[&str]| {
        node.try_join(token, &[&remote]).fails(code, texts);
        assert_not_joined(&node, addr);
    };
    let never_issued: &[&str] =
        &["refused", &remote, "join token is not valid", "rotated or revoked", "join-token worker"];

    let first = manager.token("worker");
    refused(&with_last_digit_changed(&first), 1, never_issued);

    let output = manager.ctl(&["join-token", "worker", "--rotate"]).ok();
    assert!(output.starts_with("Successfully rotated worker join token."), "{output}");
    assert!(!output.contains(&first));
    refused(&first, 1, never_issued);

    let second = manager.token("worker");
    let output = manager.ctl(&["join-token", "worker", "--revoke"]).ok();
    assert!(output.starts_with("Revoked the worker join token."), "{output}");
    refused(&second, 1, never_issued);
    manager.ctl(&["join-token", "worker"]).fails(1, &["the worker join token was revoked", "--rotate"]);

    manager.ctl(&["join-token", "worker", "--rotate", "--expires", "1s"]).ok();
    let response = manager.get("/v1/join-tokens/worker").json();
    let end = humantime::parse_rfc3339(response["expires_at"].as_str().unwrap()).unwrap();
    wait_for("the token to expire", || if SystemTime::now() > end { Ok(()) } else { Err("it is valid".to_owned()) });
    let expired = response["token"].as_str().unwrap();
    for args in [&["join-token", "worker"][..], &["join-token", "-q", "worker"]] {
        manager.ctl(args).fails(1, &["the worker join token expired at 2", "gossipctl join-token worker --rotate"]);
    }
    refused(expired, 1, &["the worker join token expired at 2", "gossipctl join-token worker --rotate"]);

    // With a token of another cluster, the node does not send the secret to this manager.
    let other = Node::started("other");
    other.init();
    let refused_joins = || manager.metric("gossipd_joins_total{result=\"refused\"}");
    let before = refused_joins();
    refused(&other.token("worker"), 1, &["no manager", &remote, "it belongs to another cluster than the join token"]);
    assert_eq!(refused_joins(), before, "the manager got the secret of another cluster's token");

    let malformed: &[&str] = &["join token is malformed", "was it cut off when copied?"];
    refused(&first[..first.len() - 3], 1, malformed);
    refused(&format!("{first}x"), 1, malformed);
    let mistyped: &[&str] = &["join token is malformed: it has the right length, but is mistyped"];
    refused(&first.to_uppercase(), 1, mistyped);
    refused(&format!("{}{}", &first[..first.len() - 25], "z".repeat(25)), 1, mistyped);
    refused(&first.to_lowercase(), 1, &["join token is malformed: it does not start with GDTKN-1-"]);
    refused(&first.replace("GDTKN-1-", "GDTKN-3-"), 1, &["later version", "upgrade gossipd"]);
    refused("hello", 1, &["join token is malformed: it does not start with GDTKN-1-"]);
    let swarm = "SWMTKN-1-49x7ir3ihge066dretzivcu2gmdbwtys7v6h1yvybx784e5g5v-734ruykh451rsguxdjfhonuxn";
    refused(swarm, 1, &["this is a join token of Docker Swarm", "gossipctl join-token worker"]);
    refused("", 2, &["--token"]);
    node.ctl(&["join", &remote]).fails(2, &["the join token is missing", "--token-file", "GOSSIPD_JOIN_TOKEN"]);
    assert_not_joined(&node, addr);
    assert_eq!(manager.members().unwrap().len(), 1, "a node has joined");

    // The same node joins with a valid token. With `--max-uses 1`, the next node is refused.
    let output = manager.ctl(&["join-token", "worker", "--rotate", "--max-uses", "1"]).ok();
    assert!(output.contains("This token is valid for 1 more join."), "{output}");
    let once = manager.token("worker");
    assert_eq!(node.try_join(&once, &[&remote]).ok(), "This node joined a cluster as a worker.\n");
    wait_all_ready(&[&manager, &node]);
    assert_eq!(manager.get("/v1/join-tokens/worker").json()["uses_left"], 0);
    manager.ctl(&["join-token", "-q", "worker"]).fails(1, &["the worker join token has no joins left", "--rotate"]);
    let (late, late_addr) = joiner("late");
    late.try_join(&once, &[&remote])
        .fails(1, &["was good for 1 join, which is used up", "gossipctl join-token worker --rotate"]);
    assert_not_joined(&late, late_addr);
    // The manager token is still valid.
    late.join(&manager, "manager");
    wait_all_ready(&[&manager, &node, &late]);
}

#[test]
fn node_with_a_copied_id_joins_with_a_new_id() {
    let manager = Node::started("manager");
    manager.init();
    let mut copy = Node::new("copy");
    fs::create_dir(copy.state_dir()).unwrap();
    fs::copy(manager.state_dir().join("node.json"), copy.state_dir().join("node.json")).unwrap();
    copy.start();
    copy.join(&manager, "worker");
    assert_ne!(copy.id(), manager.id());
    wait_all_ready(&[&manager, &copy]);
}

#[test]
fn used_up_token_stays_used_up_after_a_restart() {
    let mut manager = Node::started("manager");
    manager.init();
    manager.ctl(&["join-token", "worker", "--rotate", "--max-uses", "1"]).ok();
    let once = manager.token("worker");
    let node = Node::started("one");
    node.try_join(&once, &[&manager.addr().to_string()]).ok();
    manager.kill_and_restart();
    let other = Node::started("two");
    other.try_join(&once, &[&manager.addr().to_string()]).fails(1, &["was good for 1 join, which is used up"]);
}

#[test]
fn join_with_a_manager_token_makes_a_manager() {
    let first = Node::started("first");
    first.init();
    let second = Node::started("second");
    second.join(&first, "manager");
    wait_all_ready(&[&first, &second]);
    for observer in [&first, &second] {
        assert_eq!(wait_for_status(observer, &second.id(), Status::Ready).role, Some(Role::Manager));
        assert_eq!(observer.self_info().cluster.unwrap().managers, 2);
    }
    for role in ["worker", "manager"] {
        assert_eq!(first.token(role), second.token(role));
    }
    // A rotation on one manager applies to the other, in both directions.
    for (here, there) in [(&first, &second), (&second, &first)] {
        let old = here.token("worker");
        here.ctl(&["join-token", "worker", "--rotate"]).ok();
        assert_ne!(here.token("worker"), old);
        assert_eq!(here.token("worker"), there.token("worker"));
        let worker = Node::started("worker");
        worker.try_join(&old, &[&there.addr().to_string()]).fails(1, &["join token is not valid"]);
        worker.join(there, "worker");
        wait_all_ready(&[here, there, &worker]);
        worker.ctl(&["leave"]).ok();
    }
    // The second manager admits nodes without the first.
    let mut first = first;
    first.kill();
    let worker = Node::started("worker");
    worker.join(&second, "worker");
    wait_all_ready(&[&second, &worker]);
}

#[test]
fn token_rotation_names_managers_that_could_not_be_reached() {
    let (mut first, _) = joiner("first");
    first.init();
    let second = Node::started("second");
    second.join(&first, "manager");
    wait_all_ready(&[&first, &second]);
    let id = first.id();
    first.kill();
    let output = second.ctl(&["join-token", "worker", "--rotate"]);
    // If the other manager is already listed as down, no manager is asked and none is named.
    let is_known_down = second.member(&id).unwrap().status == Status::Down;
    assert_eq!(output.code, 0, "{output:#?}");
    assert!(output.stderr.contains(&id) || is_known_down, "{output:#?}");
    // After its restart, the first manager gets the new token from the second.
    let new = second.token("worker");
    first.start();
    wait_all_ready(&[&first, &second]);
    wait_for("the new token on the restarted manager", || {
        let token = first.ctl(&["join-token", "-q", "worker"]);
        if token.stdout.trim_end() == new { Ok(()) } else { Err(token.stderr) }
    });
}

#[test]
fn join_through_a_worker_is_redirected_to_a_manager() {
    let manager = Node::started("manager");
    manager.init();
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    let (via, token) = (worker.addr().to_string(), manager.token("worker"));

    let node = Node::started("one");
    let body = serde_json::json!({ "token": token, "remotes": [via] }).to_string();
    let response = node.post("/v1/cluster/join", &body);
    assert_eq!(response.status, 200, "{response:?}");
    let joined: JoinResponse = serde_json::from_str(&response.body).unwrap();
    assert_eq!((joined.admitted_by, joined.role), (manager.addr(), Role::Worker));
    let other = Node::started("two");
    assert_eq!(other.try_join(&token, &[&via]).ok(), "This node joined a cluster as a worker.\n");
    wait_all_ready(&[&manager, &worker, &node, &other]);

    for args in [&["join-token", "worker"][..], &["join-token", "worker", "--rotate"], &["join-token", "-q", "manager"]]
    {
        worker.ctl(args).fails(1, &["this node is a worker", "managers", "gossipctl members"]);
    }
}

#[test]
fn join_skips_dead_duplicate_and_own_remotes() {
    // `localhost` resolves to 127.0.0.1, so the manager listens there.
    let mut manager = Node::new("manager").with_ip(Ipv4Addr::LOCALHOST);
    manager.start();
    manager.init();
    let port = manager.addr().port();
    let (node, addr) = joiner("joiner");
    let dead = SocketAddr::from((crate::harness::unique_ip(), 9)).to_string();
    let remotes = [&dead, &dead, &addr.to_string(), &format!("localhost:{port}"), &format!("127.0.0.1:{port}")];
    let remotes: Vec<&str> = remotes.iter().map(|remote| remote.as_str()).collect();
    assert_eq!(node.try_join(&manager.token("worker"), &remotes).ok(), "This node joined a cluster as a worker.\n");
    wait_all_ready(&[&manager, &node]);
}

#[test]
fn failed_join_lists_each_remote_with_its_reason() {
    let manager = Node::started("manager");
    manager.init();
    let token = manager.token("worker");
    let (node, addr) = joiner("joiner");
    let dead = SocketAddr::from((crate::harness::unique_ip(), 9)).to_string();
    // A server that is not gossipd.
    let listener = TcpListener::bind((crate::harness::unique_ip(), 0)).unwrap();
    let smtp_server = listener.local_addr().unwrap().to_string();
    let server = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.write_all(b"220 mail.example ESMTP\r\n");
    });
    let own = addr.to_string();
    let output = node.try_join(&token, &[&dead, &smtp_server, &own, "no-such-host.invalid"]);
    let text = output.fails(1, &["no manager of the cluster was reached; tried"]);
    for (remote, reason) in [
        (dead.as_str(), "cannot connect: Connection refused"),
        (&smtp_server, "TLS: "),
        (&own, "this node itself"),
        ("no-such-host.invalid", "failed to lookup address information"),
    ] {
        assert!(text.contains(&format!("{remote} ({reason}")), "{remote} ({reason}) in {text}");
    }
    server.join().unwrap();
    assert_not_joined(&node, addr);
    node.join(&manager, "worker");
}

#[test]
fn join_with_a_malformed_remote_is_refused_without_an_attempt() {
    let manager = Node::started("manager");
    manager.init();
    let (token, good) = (manager.token("worker"), manager.addr().to_string());
    let (node, addr) = joiner("joiner");
    for bad in
        ["127.0.0.1:99999", "http://127.0.0.1", "a b", "[::1", "127.0.0.1:", ":7946", "127.0.0.1:0", "somewhere:99999"]
    {
        let expected = format!("{bad:?} is not where a member could be asked; expected HOST[:PORT]");
        // Also if another remote is valid.
        node.try_join(&token, &[&good, bad]).fails(1, &[&expected]);
        let body = serde_json::json!({ "token": token, "remotes": [bad] }).to_string();
        let response = node.post("/v1/cluster/join", &body);
        assert_eq!(
            (response.status, &response.json()["type"]),
            (400, &"urn:gossipd:problem:bad-request".into()),
            "{bad}"
        );
    }
    assert_not_joined(&node, addr);
    assert_eq!(manager.members().unwrap().len(), 1);
    node.join(&manager, "worker");
}

#[test]
fn init_and_join_on_a_member_are_refused() {
    let nodes = crate::harness::start_cluster(&["a", "b"]);
    let other = Node::started("other");
    other.init();
    for node in &nodes {
        let id = node.self_info().cluster.unwrap().id.to_string();
        let texts = ["this node is already in cluster", id.as_str(), "gossipctl leave"];
        node.ctl(&["init"]).fails(1, &texts);
        node.try_join(&other.token("worker"), &[&other.addr().to_string()]).fails(1, &texts);
        assert_eq!(node.self_info().cluster.unwrap().id.to_string(), id);
    }
    wait_all_ready(&[&nodes[0], &nodes[1]]);
}

#[test]
fn join_token_is_read_from_file_environment_and_stdin() {
    let manager = Node::started("manager");
    manager.init();
    let quiet = manager.ctl(&["join-token", "-q", "worker"]).ok();
    let token = quiet.trim_end();
    assert!(quiet.ends_with('\n') && quiet.lines().count() == 1 && token.starts_with("GDTKN-1-"), "{quiet}");
    let full = manager.ctl(&["join-token", "worker"]).ok();
    let remote = manager.addr().to_string();
    assert!(full.contains(&format!("gossipctl join --token {token} {remote}")), "{full}");

    let by_file = Node::started("file");
    let file = by_file.dir().join("token");
    fs::write(&file, &quiet).unwrap();
    by_file.ctl(&["join", "--token-file", file.to_str().unwrap(), &remote]).ok();

    let by_environment = Node::started("environment");
    let mut command = by_environment.ctl_command(&["join", &remote]);
    crate::harness::Output::of(command.env("GOSSIPD_JOIN_TOKEN", token)).ok();

    let by_pipe = Node::started("pipe");
    let mut command = by_pipe.ctl_command(&["join", "--token-file", "-", &remote]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(quiet.as_bytes()).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));

    // Unattended join by configuration. The token file may be created after the daemon starts.
    let mut unattended = Node::new("unattended");
    let key = unattended.dir().join("key");
    unattended.set_config(&format!("[join]\nremotes = [{remote:?}]\ntoken_file = {:?}\n", key.to_str().unwrap()));
    unattended.start();
    wait_for("a first attempt without a token", || {
        let log = unattended.log();
        if log.contains("unattended join failed") { Ok(()) } else { Err(log) }
    });
    fs::write(&key, &quiet).unwrap();
    wait_for("the unattended join", || {
        unattended.self_info().cluster.map(drop).ok_or_else(|| "it is in no cluster".to_owned())
    });
    wait_all_ready(&[&manager, &by_file, &by_environment, &by_pipe, &unattended]);

    let gone = Node::started("gone");
    let missing = gone.dir().join("missing");
    let output = gone.ctl(&["join", "--token-file", missing.to_str().unwrap(), &remote]);
    output.fails(1, &["cannot read the join token from", "missing"]);
    // No log contains the token.
    for node in [&manager, &by_file, &by_environment, &by_pipe, &unattended] {
        assert!(!node.log().contains(token), "the log of {} contains the token", node.name);
    }
}

#[test]
fn refused_request_has_its_cause_as_a_word() {
    let (manager, other, joiner) = (Node::started("a"), Node::started("b"), Node::started("c"));
    manager.init();
    other.init();
    let rotated = manager.token("worker");
    manager.ctl(&["join-token", "--rotate", "worker"]).ok();

    let cause = |node: &Node, path, body: serde_json::Value| node.post(path, &body.to_string()).json()["cause"].take();
    for (token, expected) in [
        ("", "token-missing"),
        ("word", "token-malformed"),
        (&rotated, "token-unknown"),
        (&other.token("worker"), "other-cluster"),
    ] {
        let body = serde_json::json!({ "token": token, "remotes": [manager.addr().to_string()] });
        assert_eq!(cause(&joiner, "/v1/cluster/join", body), expected);
    }
    assert_eq!(cause(&manager, "/v1/cluster/unlock", serde_json::json!({ "key": "word" })), "not-locked");
}
