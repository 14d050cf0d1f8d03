//! Several requests on one connection.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::fake::{self, FakeDaemon};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, advance, pause, resume, sleep};

use super::api::Api;
use super::connection::{CROWDED_TIMEOUT, serve};
use super::fake::Agent;
use super::places::Places;
use crate::engine::Docker;

const CHUNKS: &str = "Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
const LAST: &str = "GET /services HTTP/1.1\r\nConnection: close\r\n\r\n";

/// `places`: the connections that may stay open.
fn connect(api: Api, places: usize) -> UnixStream {
    connect_to(api, &Arc::new(Places::new(places)))
}

fn connect_to(api: Api, places: &Arc<Places>) -> UnixStream {
    let ((client, served), places) = (UnixStream::pair().unwrap(), Arc::clone(places));
    tokio::spawn(async move { serve(served, api, &places, places.connection().await.unwrap()).await });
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
async fn connection_that_has_been_idle_for_a_day_gets_its_answer() {
    let agent = Agent::start_manager().await;
    let (mut client, mut text) = (connect(agent.api.clone(), 1), String::new());
    client.write_all(b"GET /./a HTTP/1.1\r\n\r\n").await.unwrap();
    client.read_u8().await.unwrap();
    pause();
    sleep(Duration::from_secs(1)).await;
    // One jump. In a day of single timers, the agent would open hundreds of connections to its daemon, and other tests would run out of files.
    advance(Duration::from_secs(86_400)).await;
    sleep(Duration::from_secs(1)).await;
    resume();
    client.write_all(b"GET /./b HTTP/1.0\r\n\r\n").await.unwrap();
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text.matches("the path has a segment").count(), 2, "{text}");
}

#[tokio::test]
async fn silent_connection_above_the_limit_is_closed() {
    let agent = Agent::start().await;
    pause();
    let (mut client, start) = (connect(agent.api.clone(), 0), Instant::now());
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    assert!(start.elapsed() >= CROWDED_TIMEOUT);
}

#[tokio::test]
async fn stream_above_the_limit_is_refused_until_another_stream_ends_and_other_requests_go_on() {
    let (agent, dir) = (Agent::start_manager().await, tempfile::tempdir().unwrap());
    let engine = UnixListener::bind(dir.path().join("engine")).unwrap();
    let api = Api { docker: Docker::new(dir.path().join("engine")), ..agent.api.clone() };
    let places = Arc::new(Places::new(1));
    let send = async |request: &str| {
        let mut client = connect_to(api.clone(), &places);
        client.write_all(format!("GET {request} HTTP/1.1\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
        client
    };
    let answer = async |mut client: UnixStream| {
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        text
    };
    let first = send("/session").await;
    let at_engine = engine.accept().await.unwrap();

    for stream in
        ["/events", "/v1.44/containers/a/logs?follow=1", "/services/a/logs?follow=true", "/containers/a/stats"]
    {
        let refusal = answer(send(stream).await).await;
        assert!(refusal.starts_with("HTTP/1.1 503") && refusal.contains("its limit of 1 open streams"), "{refusal}");
    }
    assert!(answer(send("/services").await).await.starts_with("HTTP/1.1 200"));

    drop(at_engine);
    answer(first).await;
    let _next = send("/session").await;
    engine.accept().await.unwrap();
}
