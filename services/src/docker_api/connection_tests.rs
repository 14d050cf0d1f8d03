//! Several requests on one connection.

use std::sync::{Arc, Mutex};

use testkit::fake::{self, FakeDaemon};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, pause};

use super::api::Api;
use super::connection::{IDLE_TIMEOUT, serve};
use super::fake::Agent;
use crate::engine::Docker;

const CHUNKS: &str = "Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
const LAST: &str = "GET /services HTTP/1.1\r\nConnection: close\r\n\r\n";

/// `places`: the connections that may stay open.
fn connect(api: Api, places: usize) -> UnixStream {
    let (client, served) = UnixStream::pair().unwrap();
    tokio::spawn(async move { serve(served, api, &Semaphore::new(places)).await });
    client
}

/// Sends all requests at once. Returns the answers until the agent closes the connection, and the requests that have reached the engine.
async fn send(requests: &[&str], is_readonly: bool, places: usize) -> (Vec<String>, Vec<String>) {
    let (agent, seen) = (Agent::start_manager().await, Arc::new(Mutex::new(Vec::new())));
    let log = Arc::clone(&seen);
    let engine = FakeDaemon::handle(move |request, mut stream| {
        log.lock().unwrap().push(format!("{}{}", request.line, request.body));
        let answer = match request.target() {
            "/version" => format!("200 OK\r\nConnection: close\r\n{CHUNKS}"),
            "/build" => "100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n".to_owned(),
            "/session" => "101 UPGRADED\r\n\r\n".to_owned(),
            _ => "200 OK\r\nContent-Length: 9\r\n\r\n".to_owned(),
        };
        fake::send(stream, format!("HTTP/1.1 {answer}").as_bytes());
        if request.target() == "/session" {
            std::io::copy(&mut std::io::Read::take(stream, LAST.len() as u64), &mut stream).unwrap();
        }
    });
    let mut client = connect(Api { docker: Docker::new(engine.path()), is_readonly, ..agent.api.clone() }, places);
    client.write_all(requests.concat().as_bytes()).await.unwrap();
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    let seen = seen.lock().unwrap().clone();
    (text.split("HTTP/1.1 ").skip(1).map(str::to_owned).collect(), seen)
}

fn statuses(answers: &[String]) -> Vec<&str> {
    answers.iter().map(|answer| &answer[..3]).collect()
}

#[tokio::test]
async fn each_request_of_a_connection_reaches_its_own_server() {
    let requests = [
        "GET /version HTTP/1.1\r\n\r\n",
        "GET /services/none HTTP/1.1\r\n\r\n",
        "POST /build HTTP/1.1\r\nContent-Length: 4\r\n\r\n tar",
        "HEAD /containers/a/archive HTTP/1.1\r\n\r\n",
        "HEAD /swarm HTTP/1.1\r\n\r\n",
        &format!("POST /services/create HTTP/1.1\r\n{CHUNKS}"),
        LAST,
    ];
    let (answers, seen) = send(&requests, false, 1).await;
    assert_eq!(statuses(&answers), ["200", "404", "100", "204", "200", "404", "400", "200"]);
    assert_eq!(answers[0], format!("200 OK\r\n{CHUNKS}"));
    assert!(answers[5].ends_with("\r\n\r\n") && answers[7].ends_with("close\r\n\r\n[]"), "{answers:?}");
    assert_eq!(seen, ["GET /version", "POST /build tar", "HEAD /containers/a/archive"]);
}

#[tokio::test]
async fn read_only_socket_checks_each_request_of_a_connection() {
    let upgrade = "GET /version HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
    let (answers, seen) =
        send(&[upgrade, "POST /build HTTP/1.1\r\n\r\n", "GET /swarm HTTP/1.1\r\n\r\n", LAST], true, 1).await;
    assert_eq!(statuses(&answers), ["200", "403", "403", "200"]);
    assert_eq!(seen, ["GET /version"]);
}

#[tokio::test]
async fn connection_ends_after_an_unread_body_a_cut_answer_an_old_client_or_above_the_limit() {
    let unread = format!("POST /./a HTTP/1.1\r\nContent-Length: {}\r\n\r\n", LAST.len());
    for (first, places, end) in [
        (unread.as_str(), 1, "Connection: close"),
        ("GET /cut HTTP/1.1\r\n\r\n", 1, "Content-Length: 9"),
        ("GET /services HTTP/1.0\r\n\r\n", 1, "Connection: close"),
        ("GET /version HTTP/1.1\r\n\r\n", 0, "Connection: close"),
    ] {
        let (answers, _) = send(&[first, LAST], false, places).await;
        assert!(answers.len() == 1 && answers[0].contains(end), "{first}: {answers:?}");
    }
}

#[tokio::test]
async fn bytes_after_an_upgrade_belong_to_the_engine() {
    let (answers, _) = send(&["POST /session HTTP/1.1\r\nUpgrade: h2c\r\n\r\n", LAST], false, 1).await;
    assert_eq!(answers, [format!("101 UPGRADED\r\n\r\n{LAST}")]);
}

#[tokio::test]
async fn idle_connection_is_closed() {
    let agent = Agent::start().await;
    let (mut client, mut text, start) = (connect(agent.api.clone(), 1), String::new(), Instant::now());
    client.write_all(b"GET /./a HTTP/1.1\r\n\r\n").await.unwrap();
    client.read_u8().await.unwrap();
    pause();
    client.read_to_string(&mut text).await.unwrap();
    assert!(!text.contains("close") && start.elapsed() >= IDLE_TIMEOUT, "{text}");
}
