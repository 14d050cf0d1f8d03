//! One connection of a client. It stays open, as each new connection of a remote client is a login with SSH. Each request is checked and
//! routed on its own.

use std::io;
use std::time::Duration;

use gossipd::client::Standing;
use gossipd_core::reserved::hidden::hide_values;
use serde_json::json;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::api::Api;
use super::containers::IS_TASK;
use super::exchange::{Exchange, Units};
use super::http::{Request, answer_text, discard_input, has_dot_segment};
use super::places::{Place, Places};
use super::refusal::{Refusal, Reply, refuse};
use super::{events, images, logs, routes};
use crate::host::http::{Error, Headers};
use crate::writes::new_group;

/// How long a connection may wait for its only request, if too many connections stay open. The others have no limit, as at the engine:
/// docker-java sends a request on a connection that has been idle for minutes, and does not repeat it.
pub(super) const CROWDED_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for answers of the engine on the read-only socket.
const READONLY_TIMEOUT: Duration = Duration::from_secs(20);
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

/// Serves one connection.
pub(super) async fn serve(stream: UnixStream, api: Api, places: &Places, mut place: Place) -> io::Result<()> {
    let caller = stream.peer_cred()?;
    let api = &api.acting_for(caller.uid(), caller.gid());
    let kept = places.keep(&mut place);
    let (input, mut output) = stream.into_split();
    let mut input = BufReader::new(input);
    loop {
        let begun = Exchange::begin(&mut input, &mut output, kept.is_some());
        let begun = if kept.is_some() { begun.await } else { timeout(CROWDED_TIMEOUT, begun).await? };
        let mut client = match begun {
            Ok(client) => client,
            Err(Error::Io(error)) => return Err(error),
            Err(error) => {
                let Refusal { status, message } = error.into();
                output.write_all(answer_text(status, &json!({ "message": message })).as_bytes()).await?;
                break;
            }
        };
        if serve_request(&mut client, api, places, &mut place, caller.uid()).await.is_err() || !client.is_reusable() {
            break;
        }
    }
    output.shutdown().await?;
    discard_input(&mut input).await;
    Ok(())
}

/// `uid`: the client's user.
async fn serve_request(
    client: &mut Exchange<'_>,
    api: &Api,
    places: &Places,
    place: &mut Place,
    uid: u32,
) -> io::Result<()> {
    let mut request = Request::of(client.head());
    if has_dot_segment(&request.path) {
        return client.refuse(refuse(400, "the path has a segment '.' or '..': leave it out")).await;
    }
    if api.is_readonly && !is_listing(&request) {
        return client.refuse(refuse(403, "this socket only lists nodes, services, tasks and networks")).await;
    }
    let _stream = match places.stream(&request, place) {
        Ok(right) => right,
        Err(refusal) => return client.refuse(refusal).await,
    };
    if request.path == "/_ping" {
        return ping(client, api).await;
    }
    if request.path == "/events" && request.method == "GET" {
        return events::serve(client, &request, api).await;
    }
    match api.find_remote(&request).await {
        Some(Ok(remote)) => return api.serve_remote(client, &request, remote, uid).await,
        Some(Err(refusal)) => return client.refuse(refusal).await,
        None => {}
    }
    if request.path.starts_with("/containers/") {
        return serve_containers(client, request, api).await;
    }
    if let Some(volume) = request.path.strip_prefix("/volumes/").filter(|_| request.method == "DELETE") {
        api.release_volume(volume).await;
    }
    if images::is_prune(&request) {
        return reply_to(client, &request, api.prune_images(&request).await).await;
    }
    if !is_swarm(&request.path) {
        return forward(client, api).await;
    }
    match client.read_body().await.map(|body| (!body.is_empty()).then(|| serde_json::from_slice(body))) {
        Ok(None) => {}
        Ok(Some(Ok(parsed))) => request.body = parsed,
        Ok(Some(Err(error))) => return client.refuse(refuse(400, format!("the request is no JSON: {error}"))).await,
        Err(error) => return client.refuse(error.into()).await,
    }
    if let Some(subject) = logs::subject(&request) {
        return match api.find_logs(subject).await {
            Ok(found) => api.send_logs(client.take_over(), &request, found).await,
            Err(refusal) => client.refuse(refusal).await,
        };
    }
    // Tables that are current show that this node has joined.
    let is_current = api.tables.snapshot().standing() == Standing::Current;
    if routes::is_write(&request) && !is_current && new_group::may_wait(&api.client).await {
        let waited = tokio::select! {
            waited = new_group::wait(&api.client) => waited,
            () = client.input_ended() => return Ok(()),
        };
        if let Err(refused) = waited {
            return client.refuse(refused.into()).await;
        }
    }
    match api.answer(&request).await {
        Some(Ok(mut answer)) if api.is_readonly && has_specs(&request) => {
            hide_values(&mut answer);
            reply_to(client, &request, Ok(answer)).await
        }
        Some(reply) => reply_to(client, &request, reply).await,
        None => forward(client, api).await,
    }
}

fn has_specs(request: &Request) -> bool {
    matches!(request.path.trim_matches('/').split('/').next(), Some("services" | "tasks"))
}

/// Serves a request about containers of the local engine. The agent has to do with those in overlay networks.
async fn serve_containers(client: &mut Exchange<'_>, mut request: Request, api: &Api) -> io::Result<()> {
    let path: Vec<_> = request.path.trim_matches('/').split('/').skip(1).collect();
    let mut starting = None;
    let prepared = match (request.method.as_str(), path.as_slice()) {
        ("GET", ["json"]) if request.filters().is_set(IS_TASK) => {
            return reply_to(client, &request, api.containers_by_kind(&request).await).await;
        }
        // Their sizes can take minutes.
        ("GET", ["json"] | [_, "json"]) if api.has_attachable_network() && !request.is_set("size") => {
            match api.containers(&request).await {
                Some(reply) => return reply_to(client, &request, reply).await,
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
            request.body = match client.read_body().await {
                // The engine says what is wrong with a text that is no JSON.
                Ok(body) => serde_json::from_slice(body).unwrap_or_default(),
                Err(error) => return client.refuse(error.into()).await,
            };
            let is_changed = api.complete_container(&mut request).await;
            is_changed.map(|is_changed| {
                if is_changed {
                    client.replace_body(request.body.to_string().into_bytes());
                }
            })
        }
        _ => Ok(()),
    };
    let done = match prepared {
        Ok(()) => forward(client, api).await,
        Err(refusal) => client.refuse(refusal).await,
    };
    drop(starting);
    done
}

async fn reply_to(client: &mut Exchange<'_>, request: &Request, reply: Reply) -> io::Result<()> {
    match reply {
        Ok(value) if request.path.ends_with("/create") => client.answer(201, &value).await,
        Ok(value) => client.answer(200, &value).await,
        Err(refusal) => client.refuse(refusal).await,
    }
}

/// Lets the local engine answer.
async fn forward(client: &mut Exchange<'_>, api: &Api) -> io::Result<()> {
    // The engine gets such a body with its true length, so that no second request can hide in it.
    if api.is_readonly
        && let Err(error) = client.read_body().await
    {
        return client.refuse(error.into()).await;
    }
    let Ok(mut engine) = api.docker.connect().await else {
        let message = format!("the Docker Engine does not answer on {}", api.docker.socket.display());
        return client.refuse(refuse(503, message)).await;
    };
    engine.write_all(&client.request_bytes()).await?;
    let (from_engine, mut to_engine) = engine.split();
    let mut from_engine = BufReader::new(from_engine);
    let relayed = client.relay(&mut from_engine, &mut to_engine, Units::Bytes);
    if api.is_readonly { timeout(READONLY_TIMEOUT, relayed).await? } else { relayed.await }.map_err(io::Error::other)
}

/// Answers the first request of each command. The client takes the version of the API from it, and hides commands by the header
/// `Swarm`. It waits neither for gossipd nor for an engine that does not answer.
async fn ping(client: &mut Exchange<'_>, api: &Api) -> io::Result<()> {
    let mut headers = Headers::default();
    match api.docker.ping().await {
        Some(answered) => headers = answered,
        None => DEFAULT_PING.into_iter().for_each(|(name, value)| headers.set(name, value)),
    }
    headers.set("Swarm", &api.swarm_state().await);
    client.answer_with("200 OK", headers, "OK").await
}
