//! Tests of the client with a fake daemon: requests that it sends, and valid, invalid and truncated responses.

use std::sync::{Arc, Mutex};

use super::fake::{FakeDaemon, ReceivedRequest, http, refusal};
use super::*;
use crate::api::{ClusterState, NodeOptions, Problem, ProblemKind};
use crate::record::Availability;

const INACTIVE: &str = r#"{"id":"asqtfpeef1ur58dijnnykuwuk","hostname":"swarm1","version":"0.1.0","state":"inactive","cluster":null,"new":1}"#;

async fn client(fake: &FakeDaemon) -> Client {
    Client::connect(fake.path()).await.unwrap()
}

fn protocol(error: ClientError) -> String {
    const CLOSED: &str = "the daemon closed the connection without a complete response";
    match error {
        ClientError::Disconnected(text) if text == CLOSED => text,
        ClientError::InvalidResponse(text) if text != CLOSED => text,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn unknown_fields_in_a_response_are_ignored() {
    let fake = FakeDaemon::json("200 OK", INACTIVE);
    let info = client(&fake).await.self_info().await.unwrap();
    assert_eq!((info.hostname.as_str(), info.state), ("swarm1", ClusterState::Inactive));
}

#[tokio::test]
async fn each_method_sends_its_request() {
    let requests: Arc<Mutex<Vec<ReceivedRequest>>> = Arc::default();
    let log = Arc::clone(&requests);
    let fake = FakeDaemon::serve(move |request| {
        log.lock().unwrap().push(request.clone());
        http("200 OK", "application/json", "null")
    });
    let client = client(&fake).await;
    let filter = MemberFilter { status: Some("ready,down".into()), name: Some("a b".into()), ..Default::default() };
    let node = NodeOptions { availability: Some(Availability::Drain), ..Default::default() };
    let join = JoinRequest { token: "T".into(), remotes: vec!["h:1".into()], node };
    // `null` is not a valid response to any of them. Only the sent requests matter here.
    let _ = client.self_info().await;
    let _ = client.members(&MemberFilter::default()).await;
    let _ = client.members(&filter).await;
    let _ = client.member("a/b?ü").await;
    let _ = client.init(&InitRequest::default()).await;
    let _ = client.join(&join).await;
    let _ = client.leave(&LeaveRequest { force: true, stay_out: false }).await;
    let _ = client.join_token(Role::Manager).await;
    let _ = client.join_tokens().await;
    let _ = client.rotate_token(Role::Worker, &RotateRequest { max_uses: Some(3), ..Default::default() }).await;
    let _ = client.health().await;
    let _ = client.metrics().await;
    let _ = client.openapi().await;

    let requests: Vec<String> = requests
        .lock()
        .unwrap()
        .iter()
        .map(|request| format!("{} {}", request.line, request.body).trim_end().to_owned())
        .collect();
    insta::assert_snapshot!(requests.join("\n"), @r#"
    GET /v1/self
    GET /v1/members
    GET /v1/members?status=ready%2Cdown&name=a%20b
    GET /v1/members/a%2Fb%3F%C3%BC
    POST /v1/cluster/init {"node":{}}
    POST /v1/cluster/join {"token":"T","remotes":["h:1"],"node":{"availability":"drain"}}
    POST /v1/cluster/leave {"force":true}
    GET /v1/join-tokens/manager
    GET /v1/join-tokens
    POST /v1/join-tokens/worker/rotate {"max_uses":3,"revoke":false}
    GET /v1/health
    GET /metrics
    GET /openapi.json
    "#);
}

#[tokio::test]
async fn problem_is_returned_with_its_candidates() {
    let problem =
        ProblemKind::Ambiguous.problem("\"web\" fits 2 nodes").with_candidates(vec!["a web1".into(), "b web2".into()]);
    let refused = refusal(&problem);
    let fake = FakeDaemon::serve(move |_| refused.clone());
    match client(&fake).await.member("web").await.unwrap_err() {
        ClientError::Problem(got) => assert_eq!(got, problem),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn problem_of_unknown_type_is_returned_as_a_problem() {
    let body = r#"{"type":"urn:gossipd:problem:brand-new","status":418,"title":"teapot","detail":"no coffee"}"#;
    let fake = FakeDaemon::json("418 Teapot", body);
    match client(&fake).await.self_info().await.unwrap_err() {
        ClientError::Problem(problem @ Problem { .. }) => {
            assert_eq!(problem.to_string(), "no coffee");
            assert_eq!(problem.known_kind(), None);
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn health_of_an_unhealthy_daemon_is_no_error() {
    let fake = FakeDaemon::json("503 Service Unavailable", r#"{"state":"active","alive":false,"joined":true}"#);
    assert!(!client(&fake).await.health().await.unwrap().alive);
}

#[tokio::test]
async fn invalid_responses_have_distinct_errors() {
    let cases: &[(&str, Vec<u8>, &str)] = &[
        ("connection closed", Vec::new(), "the daemon closed the connection without a complete response"),
        (
            "connection closed in the header",
            b"HTTP/1.1 200 OK\r\nconte".to_vec(),
            "the daemon closed the connection without a complete response",
        ),
        (
            "connection closed in the body",
            b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{".to_vec(),
            "the daemon closed the connection without a complete response",
        ),
        (
            "not HTTP",
            b"\x16\x03\x01\x02\x00\x01\r\n\r\n".to_vec(),
            "the program behind the socket is not gossipd: invalid HTTP version parsed",
        ),
        (
            "another document",
            http("200 OK", "application/json", "{}"),
            "invalid response to /v1/self: missing field `id` at line 1 column 2",
        ),
        (
            "error without a problem document",
            http("502 Bad Gateway", "text/html", "<h1>\u{1b}[31mproxy</h1>"),
            "unexpected response to /v1/self: status 502, body \"<h1>\\u{1b}[31mproxy</h1>\"",
        ),
        (
            "error without a body",
            http("404 Not Found", "text/plain", ""),
            "unexpected response to /v1/self: status 404, empty body",
        ),
        ("a redirect", http("302 Found", "text/plain", ""), "unexpected response to /v1/self: status 302, empty body"),
    ];
    for (what, bytes, expected) in cases {
        let bytes = bytes.clone();
        let fake = FakeDaemon::serve(move |_| bytes.clone());
        let error = client(&fake).await.self_info().await.unwrap_err();
        assert_eq!(protocol(error), *expected, "{what}");
    }
}

#[tokio::test]
async fn response_above_the_size_limit_is_an_error() {
    let limits = Limits { body_bytes: 1000, ..Limits::default() };
    let announced = http("200 OK", "application/json", &" ".repeat(1001));
    let chunked =
        format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n7d0\r\n{}\r\n0\r\n\r\n", " ".repeat(2000));
    for bytes in [announced, chunked.into_bytes()] {
        let fake = FakeDaemon::serve(move |_| bytes.clone());
        let client = Client::with_limits(&fake.path(), limits).await.unwrap();
        let error = client.self_info().await.unwrap_err();
        assert_eq!(protocol(error), "the daemon's response is larger than 1000 bytes");
    }
}

#[tokio::test]
async fn request_to_a_hanging_daemon_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("d.sock");
    // Bound but never accepted: the kernel accepts the connection and the request, and no response follows.
    let _listener = tokio::net::UnixListener::bind(&path).unwrap();
    let limits = Limits { request: Duration::from_millis(20), ..Limits::default() };
    let error = Client::with_limits(&path, limits).await.unwrap().self_info().await.unwrap_err();
    assert!(matches!(error, ClientError::Timeout { .. }), "{error:?}");
    assert!(error.to_string().ends_with("has not answered within 0.02 s; the request may still be carried out"));
}

/// Answers requests without a body on the next connection, one for each status.
async fn answer_on_one_connection(listener: &tokio::net::UnixListener, statuses: &[&str]) -> tokio::net::UnixStream {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let (mut stream, _) = listener.accept().await.unwrap();
    for status in statuses {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{INACTIVE}", INACTIVE.len());
        stream.write_all(response.as_bytes()).await.unwrap();
    }
    stream
}

#[tokio::test]
async fn kept_connection_serves_further_requests_until_the_daemon_closes_it_or_refuses_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("d.sock");
    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    let client = Client::connect(&path).await.unwrap().keeping_connections();
    answer_on_one_connection(&listener, &[]).await;
    let ask = async |count: usize| {
        let mut answered = Vec::new();
        for _ in 0..count {
            answered.push(client.acting_for(1, 1).self_info().await.is_ok());
        }
        answered
    };

    let (mut stream, answered) = tokio::join!(answer_on_one_connection(&listener, &["200 OK"; 3]), ask(3));
    assert_eq!(answered, [true; 3]);

    // The daemon restarts. To drop the stream is not enough: the child process of another test may have a copy for a moment.
    tokio::io::AsyncWriteExt::shutdown(&mut stream).await.unwrap();
    drop(stream);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let statuses = ["200 OK", "503 Service Unavailable"];
    let (_still_open, answered) = tokio::join!(answer_on_one_connection(&listener, &statuses), ask(2));
    assert_eq!(answered, [true, false]);

    let (_, answered) = tokio::join!(answer_on_one_connection(&listener, &["200 OK"]), ask(1));
    assert_eq!(answered, [true]);
}

#[tokio::test]
async fn connect_without_a_daemon_is_an_error_with_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("d.sock");
    let missing = Client::connect(&path).await.unwrap_err().to_string();
    assert!(missing.contains("No such file or directory; is gossipd running?"), "{missing}");
    drop(tokio::net::UnixListener::bind(&path).unwrap());
    let stale = Client::connect(&path).await.unwrap_err().to_string();
    assert!(stale.contains("Connection refused; is gossipd running?"), "{stale}");
}

#[test]
fn filter_query_has_only_the_set_filters() {
    let cases = [
        (MemberFilter::default(), ""),
        (MemberFilter { role: Some("manager".into()), ..Default::default() }, "?role=manager"),
        (
            MemberFilter { id: Some("a&b".into()), name: Some("x=y".into()), ..Default::default() },
            "?name=x%3Dy&id=a%26b",
        ),
    ];
    for (filter, expected) in cases {
        assert_eq!(filter_query(&filter), expected);
    }
}
