//! One connection of a client. Each answer closes it, so the next request of a client comes on a new one, and goes to the right server.

use std::io;
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy, copy_bidirectional};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::api::Api;
use super::http::{BODY_BYTES_MAX, Request, answer, has_dot_segment};
use super::refusal::Reply;
use super::{events, logs, routes};
use crate::host::http::{Error, Head, Headers, read_answer};
use crate::writes::new_group;

/// Time limit for answers of the engine on the read-only socket.
const READONLY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the first request of a command waits for the engine.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// What clients are told if the engine does not answer. Docker 29 refuses earlier versions, and earlier clients take their own.
const DEFAULT_PING: [(&str, &str); 2] = [("Api-Version", "1.44"), ("Ostype", "linux")];

/// Whether the path may belong to gossipd. Only then is the body read here.
fn is_swarm(path: &str) -> bool {
    let first = path.trim_matches('/').split('/').next().unwrap_or_default();
    matches!(first, "info" | "swarm" | "nodes" | "services" | "tasks" | "secrets" | "configs" | "networks")
}

/// Whether a request only reads what other programs need of the cluster. `/swarm` has the join tokens.
fn is_listing(request: &Request) -> bool {
    let first = request.path.trim_matches('/').split('/').next().unwrap_or_default();
    let is_listed = matches!(first, "_ping" | "version" | "info" | "nodes" | "services" | "tasks" | "networks");
    is_listed && logs::subject(request).is_none() && matches!(request.method.as_str(), "GET" | "HEAD")
}

/// Tells a client why its request was not read.
async fn refuse_unread(stream: BufReader<UnixStream>, error: Error) -> io::Result<()> {
    let status = match error {
        Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
        Error::Io(error) => return Err(error),
        Error::HeadTooLong => 431,
        Error::BodyTooLong => 413,
        Error::Invalid(_) => 400,
    };
    answer(stream, status, &json!({ "message": error.to_string() })).await
}

/// Serves one connection.
pub(super) async fn serve(stream: UnixStream, api: Api) -> io::Result<()> {
    let caller = stream.peer_cred()?;
    let api = &api.acting_for(caller.uid(), caller.gid());
    let mut stream = BufReader::new(stream);
    let head = match Head::read(&mut stream).await {
        Ok(head) => head,
        Err(error) => return refuse_unread(stream, error).await,
    };
    let mut request = Request::of(&head);
    if has_dot_segment(&request.path) {
        return answer(stream, 400, &json!({ "message": "the path has a segment '.' or '..': leave it out" })).await;
    }
    if api.is_readonly && !is_listing(&request) {
        let message = "this socket only lists nodes, services, tasks and networks";
        return answer(stream, 403, &json!({ "message": message })).await;
    }
    if request.path == "/_ping" {
        return ping(stream, &request, api).await;
    }
    if request.path == "/events" && request.method == "GET" {
        return events::serve(stream, &request, api).await;
    }
    match api.find_remote(&request).await {
        Some(Ok(remote)) => return api.serve_remote(stream, (&head, &request), (remote, caller.uid())).await,
        Some(Err(refusal)) => return reply_to(stream, &request, Err(refusal)).await,
        None => {}
    }
    if request.path.starts_with("/containers/") {
        return serve_containers(stream, &head, request, api).await;
    }
    if let Some(volume) = request.path.strip_prefix("/volumes/").filter(|_| request.method == "DELETE") {
        api.release_volume(volume).await;
    }
    if !is_swarm(&request.path) {
        return forward(stream, &head, Vec::new(), api).await;
    }
    let body = match head.read_body(&mut stream, BODY_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return refuse_unread(stream, error).await,
    };
    if !body.is_empty() {
        match serde_json::from_slice(&body) {
            Ok(parsed) => request.body = parsed,
            Err(error) => {
                return answer(stream, 400, &json!({ "message": format!("the request is no JSON: {error}") })).await;
            }
        }
    }
    if let Some(subject) = logs::subject(&request) {
        return match api.find_logs(subject).await {
            Ok(found) => api.send_logs(stream, &request, found).await,
            Err(refusal) => reply_to(stream, &request, Err(refusal)).await,
        };
    }
    if routes::is_write(&request) && new_group::may_wait(&api.client).await {
        let waited = tokio::select! {
            waited = new_group::wait(&api.client) => waited,
            // The client has hung up.
            Ok([]) | Err(_) = stream.fill_buf() => return Ok(()),
        };
        if let Err(refused) = waited {
            return reply_to(stream, &request, Err(refused.into())).await;
        }
    }
    match api.answer(&request).await {
        Some(reply) => reply_to(stream, &request, reply).await,
        None => forward(stream, &head, body, api).await,
    }
}

/// Serves a request about containers of the local engine. The agent has to do with those in overlay networks.
async fn serve_containers(
    mut stream: BufReader<UnixStream>,
    head: &Head,
    mut request: Request,
    api: &Api,
) -> io::Result<()> {
    let path: Vec<_> = request.path.trim_matches('/').split('/').skip(1).collect();
    let (mut body, mut starting) = (Vec::new(), None);
    let prepared = match (request.method.as_str(), path.as_slice()) {
        // Their sizes can take minutes.
        ("GET", ["json"] | [_, "json"]) if api.has_attachable_network() && !request.is_set("size") => {
            match api.containers(&request).await {
                Some(reply) => return reply_to(stream, &request, reply).await,
                None => Ok(()),
            }
        }
        ("POST", [container, "start" | "restart"]) => {
            api.prepare_start(container).await.map(|prepared| starting = prepared)
        }
        ("POST", [container, "rename"]) => {
            api.check_new_name(container, request.parameter("name").unwrap_or_default()).await
        }
        ("POST", ["create"]) => {
            let sent = match head.read_body(&mut stream, BODY_BYTES_MAX).await {
                Ok(body) => body,
                Err(error) => return refuse_unread(stream, error).await,
            };
            // The engine says what is wrong with a text that is no JSON.
            request.body = serde_json::from_slice(&sent).unwrap_or_default();
            body = sent;
            let is_changed = api.complete_container(&mut request).await;
            is_changed.map(|is_changed| {
                if is_changed {
                    body = request.body.to_string().into_bytes()
                }
            })
        }
        _ => Ok(()),
    };
    let done = match prepared {
        Ok(()) => forward(stream, head, body, api).await,
        Err(refusal) => reply_to(stream, &request, Err(refusal)).await,
    };
    drop(starting);
    done
}

async fn reply_to(stream: BufReader<UnixStream>, request: &Request, reply: Reply) -> io::Result<()> {
    match reply {
        Ok(value) if request.path.ends_with("/create") => answer(stream, 201, &value).await,
        Ok(value) => answer(stream, 200, &value).await,
        Err(refusal) => answer(stream, refusal.status, &json!({ "message": refusal.message })).await,
    }
}

/// Passes a request on to the local engine, and then all bytes in both directions: the client may take the connection over.
async fn forward(mut client: BufReader<UnixStream>, head: &Head, body: Vec<u8>, api: &Api) -> io::Result<()> {
    let Ok(engine) = api.docker.connect().await else {
        let message = format!("the Docker Engine does not answer on {}", api.docker.socket.display());
        return answer(client, 503, &json!({ "message": message })).await;
    };
    let mut head = head.clone();
    if head.headers.get("upgrade").is_none() || api.is_readonly {
        head.headers.set("Connection", "close");
    }
    // A body that was read here goes on in one piece.
    if !body.is_empty() {
        head.set_body_length(body.len());
    }
    let mut engine = BufReader::new(engine);
    engine.write_all(head.text().as_bytes()).await?;
    engine.write_all(&body).await?;
    if api.is_readonly {
        // Nothing that follows the checked request reaches the engine.
        return timeout(READONLY_TIMEOUT, copy(&mut engine, &mut client)).await?.map(drop);
    }
    copy_bidirectional(&mut client, &mut engine).await.map(drop)
}

/// Answers the first request of each command. The client takes the version of the API from it, and hides commands by the header
/// `Swarm`. It waits neither for gossipd nor for an engine that does not answer.
async fn ping(mut client: BufReader<UnixStream>, request: &Request, api: &Api) -> io::Result<()> {
    let of_engine = async {
        let mut engine = BufReader::new(api.docker.connect().await?);
        engine.write_all(b"HEAD /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n").await?;
        read_answer(&mut engine).await
    };
    let mut headers = Headers::default();
    match timeout(PING_TIMEOUT, of_engine).await {
        Ok(Ok((_, answered))) => headers = answered,
        _ => DEFAULT_PING.into_iter().for_each(|(name, value)| headers.set(name, value)),
    }
    headers.remove("transfer-encoding");
    headers.set("Swarm", &api.swarm_state().await);
    headers.set("Content-Length", "2");
    headers.set("Connection", "close");
    let answer = headers.after("HTTP/1.1 200 OK") + if request.method == "HEAD" { "" } else { "OK" };
    client.write_all(answer.as_bytes()).await?;
    client.shutdown().await
}
