//! What a new check, `enable` and TLS do to the health of an endpoint.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::{fs, thread};

use crate::harness::{Node, Running, disable, wait_for, wait_for_output};
use crate::port_watch::{Server, state, wait_for_state};

fn manager() -> Node {
    let node = Node::started("one");
    node.init();
    node
}

fn answer(mut stream: impl Read + Write, status: u16) {
    BufReader::new(&mut stream).lines().map_while(Result::ok).find(String::is_empty);
    let _ = write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").and_then(|()| stream.flush());
}

/// A page that answers each request when it gets a status. Returns its URL.
fn held_page(node: &Node) -> (String, Sender<u16>) {
    let listener = TcpListener::bind((node.ip, 0)).unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let (sender, statuses) = channel();
    thread::spawn(move || {
        listener.incoming().zip(statuses).for_each(|(stream, status)| answer(stream.unwrap(), status))
    });
    (url, sender)
}

#[test]
fn serving_endpoint_stays_usable_until_its_new_check_has_a_result_and_wait_returns_with_it() {
    let node = manager();
    let server = Server::registered(&node, "web");
    let port = server.port();
    let add = |name: &str, url: &str, more: &[&str]| {
        let slow = ["--check-timeout", "5m", "--check-interval", "1h"];
        node.ctl(&[&["endpoint", "add", name, "--port", &port, "--check", url], &slow[..], more].concat())
    };

    let (url, statuses) = held_page(&node);
    assert!(add("web", &url, &["--wait=100ms"]).stderr.contains("no result yet"));
    add("new", &url, &[]).ok();
    assert_eq!([state(&node, "web"), state(&node, "new")], ["enabled", "unhealthy"]);
    [200, 200].into_iter().for_each(|status| statuses.send(status).unwrap());
    wait_for_state(&node, "new", "enabled");
    add("new", &held_page(&node).0, &["--tag", "primary"]).ok();
    assert_eq!(state(&node, "new"), "unhealthy", "the old result says nothing about a new role");

    let (url, statuses) = held_page(&node);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| add("web", &url, &["--wait=5m"]));
        wait_for_output(&node, &["endpoint", "inspect", "web"], &url);
        assert!(state(&node, "web") == "enabled" && !waiting.is_finished());
        statuses.send(503).unwrap();
        assert!(waiting.join().unwrap().stderr.contains("HTTP status 503"));
    });
    assert_eq!(state(&node, "web"), "unhealthy");
}

#[test]
fn long_interval_does_not_keep_a_server_out_after_enable() {
    let node = manager();
    let mut server = Server::start(&node);
    let (port, url) = (server.port(), format!("tcp://{}", server.addr));
    let flag = node.dir().join("serves");
    let add = |name| ["endpoint", "add", name, "--port", &port, "--check-interval", "1h", "--check-fall", "1"];
    fs::write(&flag, "").unwrap();
    node.ctl(&[&add("url")[..], &["--check", &url]].concat()).ok();
    let command = format!("test -e {}", flag.display());
    let _held = Running::start(&mut node.ctl_command(&[&add("command")[..], &["--check-command", &command]].concat()));
    let names = ["url", "command"];
    names.iter().for_each(|name| wait_for_state(&node, name, "enabled"));

    for name in names {
        disable(&node, &[name]);
    }
    server.stop();
    fs::remove_file(&flag).unwrap();
    for name in names {
        node.ctl(&["endpoint", "enable", "--detach", name]).ok();
        wait_for("a failed check", || {
            let endpoint = node.get(&format!("/v1/endpoints/{name}")).body;
            if endpoint.contains("gossipd.check.failure") { Ok(()) } else { Err(endpoint) }
        });
    }
    server.listen();
    fs::write(&flag, "").unwrap();
    names.iter().for_each(|name| wait_for_state(&node, name, "enabled"));
}

#[test]
fn check_over_tls_takes_any_certificate_and_names_its_site() {
    let node = manager();
    let certified = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let key = rustls::pki_types::PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
        #[allow(deprecated, reason = "it lacks only post-quantum algorithms")]
        let builder = rustls::ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let builder = builder.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
        let config = Arc::new(builder.with_single_cert(vec![certified.cert.der().clone()], key).unwrap());
        let listener = TcpListener::bind((node.ip, 0)).unwrap();
        let url = format!("https://{}/health", listener.local_addr().unwrap());
        thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let mut tls = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
                let _ = tls.complete_io(&mut stream);
                let status = if tls.server_name() == Some("shop.example") { 200 } else { 421 };
                answer(rustls::StreamOwned::new(tls, stream), status);
            }
        });

        node.ctl(&["endpoint", "add", "web", "--port", "443", "--check", &url]).ok();
        wait_for_output(&node, &["endpoint", "ls"], "HTTP status 421");
        node.ctl(&["endpoint", "add", "web", "--port", "443", "--check", &url, "--check-host", "shop.example"]).ok();
        wait_for_state(&node, "web", "enabled");
    }
}

#[test]
fn second_check_command_takes_the_endpoint_over_from_the_first() {
    let node = manager();
    let add = |command| node.ctl_command(&["endpoint", "add", "db", "--port", "81", "--check-command", command]);
    let mut first = Running::start(&mut add("true"));
    wait_for_state(&node, "db", "enabled");
    let _second = Running::start(&mut add("exit 0"));
    assert!(first.0.wait().unwrap().success());
    assert_eq!(state(&node, "db"), "enabled");
}
