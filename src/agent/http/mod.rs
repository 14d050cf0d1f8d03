//! The local API: HTTP handlers on the Unix socket, and metrics on TCP. `api` defines the types of requests and
//! answers.
//!
//! Each file has the handlers of one part of the API, and gives their [`Routes`]. No module outside this
//! folder uses it, except the one that starts the daemon.

mod applied;
mod backup;
mod ca;
mod calls;
mod cluster;
mod discovery;
mod doctor;
mod endpoint_writes;
mod endpoints;
mod extract;
mod history;
mod join_tokens;
mod leader;
mod lease;
mod maintenance;
mod members;
mod networks;
mod nodes;
#[cfg(test)]
mod openapi;
mod registers;
mod routes;
#[cfg(test)]
mod schema_rules;
mod seen;
mod server;
mod settings;
mod status;
mod stream_body;
pub(super) mod unix_socket;
mod unlisted;
mod usable;
mod watch;

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use gossipd_client::api::{Problem, ProblemKind};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch as channel};

use self::extract::Caller;
use self::routes::{Routes, routes};
use super::daemon::Daemon;

/// Connections to the Unix socket from callers that may write, and as many from callers that may only read. So readers
/// cannot lock an operator out. Twice the number of event streams.
pub(super) const API_CONNECTIONS_MAX: usize = 512;
/// Connections to `metrics.listen`. It has no authentication, and a few scrapers need one each.
pub(super) const METRICS_CONNECTIONS_MAX: usize = 64;

fn api() -> Routes {
    Routes::new()
        .merge(status::routes())
        .merge(cluster::routes())
        .merge(members::routes())
        .merge(nodes::routes())
        .merge(registers::routes())
        .merge(join_tokens::routes())
        .merge(ca::routes())
        .merge(settings::routes())
        .merge(networks::routes())
        .merge(endpoints::routes())
        .merge(endpoint_writes::routes())
        .merge(maintenance::routes())
        .merge(seen::routes())
        .merge(applied::routes())
        .merge(calls::routes())
        .merge(lease::routes())
        .merge(leader::routes())
        .merge(watch::routes())
        .merge(usable::routes())
        .merge(history::routes())
        .merge(doctor::routes())
        .merge(discovery::routes())
        .merge(backup::routes())
        .routes(routes!("/openapi.json", get(openapi_json)))
}

/// The OpenAPI document of this version. After a change of the API, a test says how to write it again.
const DOCUMENT: &str = include_str!("openapi.json");

/// This document.
#[cfg_attr(test, utoipa::path(get, path = "/openapi.json", responses((status = 200, description = "An OpenAPI 3.1 document.", body = Object))))]
async fn openapi_json() -> Response {
    ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], DOCUMENT).into_response()
}

fn router(daemon: Arc<Daemon>) -> Router {
    let (router, paths) = api().into_parts();
    router
        .fallback(|uri: axum::http::Uri| async move {
            ProblemKind::NotFound.problem(format!("there is no {uri}; see /openapi.json")).with_candidates(paths)
        })
        .method_not_allowed_fallback(|| async {
            Problem {
                status: 405,
                title: "method not allowed".to_owned(),
                ..ProblemKind::BadRequest.problem("this path has another method; see /openapi.json")
            }
        })
        .with_state(daemon)
}

/// Serves the API until `stop`.
pub(super) async fn serve(listener: UnixListener, daemon: Arc<Daemon>, stop: channel::Receiver<bool>) {
    let slots = || Arc::new(Semaphore::new(API_CONNECTIONS_MAX));
    let (writers, readers) = (slots(), slots());
    let choose = |stream: &UnixStream| {
        let caller = Caller::of(stream);
        (caller, Arc::clone(if caller.may_write(&daemon.settings) { &writers } else { &readers }))
    };
    server::serve(listener, router(Arc::clone(&daemon)), choose, stop).await;
}

/// Serves only what Prometheus needs, on a TCP address, until `stop`: metrics and targets.
pub(super) async fn serve_metrics(listener: TcpListener, daemon: Arc<Daemon>, stop: channel::Receiver<bool>) {
    let slots = Arc::new(Semaphore::new(METRICS_CONNECTIONS_MAX));
    let router = Router::new()
        .route("/metrics", get(status::metrics_text))
        .route("/v1/discovery/prometheus", get(discovery::prometheus))
        .with_state(daemon);
    server::serve(listener, router, |_| (Caller::UNKNOWN, Arc::clone(&slots)), stop).await;
}

#[cfg(test)]
mod tests {
    use gossipd_client::api;
    use gossipd_client::api::schema::Word;
    use gossipd_client::api::watch::{Topic, View};
    use utoipa::{Modify as _, OpenApi};

    use super::schema_rules::Precise;
    use super::*;

    /// What the handlers do not describe.
    #[derive(OpenApi)]
    #[openapi(
        info(
            title = "gossipd",
            description = "Local API of the gossipd daemon, served over a Unix socket. All problems are RFC 9457. An unknown path answers 404, another method of a path 405. Clients must ignore fields and words that are not listed here: a newer daemon may use them."
        ),
        // Only parameters, problems and `schema_rules` refer to these.
        components(schemas(Problem, Topic, View, Word))
    )]
    struct Document;

    /// The document, from the descriptions of the handlers.
    fn document() -> String {
        let mut document = api().describe(Document::openapi());
        Precise.modify(&mut document);
        openapi::share_problems(&mut document);
        document.to_pretty_json().unwrap()
    }

    #[test]
    fn stored_document_describes_the_api() {
        let document = document();
        if std::env::var_os("UPDATE_OPENAPI").is_some() {
            std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/src/agent/http/openapi.json"), &document).unwrap();
        }
        let how =
            "write src/agent/http/openapi.json again: UPDATE_OPENAPI=1 cargo test -p gossipd --lib stored_document";
        assert!(document == DOCUMENT || std::env::var_os("UPDATE_OPENAPI").is_some(), "{how}");
    }

    #[test]
    fn every_schema_reference_has_a_schema() {
        let text = document();
        let document: serde_json::Value = serde_json::from_str(&text).unwrap();
        let names: Vec<&str> =
            text.split("\"#/components/schemas/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert!(!names.is_empty());
        for name in names {
            assert!(document["components"]["schemas"][name].is_object(), "{name}");
        }
    }

    #[test]
    fn every_answer_is_described_and_problems_have_their_media_type() {
        let document: serde_json::Value = serde_json::from_str(&document()).unwrap();
        assert!(document["openapi"].as_str().unwrap().starts_with("3.1."), "{}", document["openapi"]);
        let paths = document["paths"].as_object().unwrap();
        assert!(!paths.is_empty());
        let operations = paths
            .iter()
            .flat_map(|(path, methods)| methods.as_object().unwrap().iter().map(move |method| (path, method)));
        for (path, (method, operation)) in operations {
            let responses = operation["responses"].as_object().unwrap();
            assert!(
                responses.contains_key(if path.ends_with("/two-way-call") { "101" } else { "200" }),
                "{method} {path}"
            );
            // Each problem is listed by its status. The paths outside /v1 have none.
            let may_fail = responses.keys().any(|status| status.starts_with('4') || status == "500");
            assert_eq!(may_fail, path.starts_with("/v1/"), "{method} {path}");
            assert!(!responses.contains_key("default"), "{method} {path}");
            for (status, response) in responses.iter().filter(|(status, _)| *status != "101") {
                let shared = response["$ref"].as_str().and_then(|path| document.pointer(path.trim_start_matches('#')));
                let response = shared.unwrap_or(response);
                let description = response["description"].as_str().unwrap_or_default();
                assert!(!description.is_empty(), "{method} {path} {status} has no description");
                let content: Vec<_> = response["content"].as_object().unwrap().keys().map(String::as_str).collect();
                let expected = match (status.as_str(), path.as_str()) {
                    (
                        "200",
                        "/v1/watch" | "/v1/watch/usable" | "/v1/leader" | "/v1/lease" | "/v1/lease/renew"
                        | "/v1/history" | "/v1/maintenance",
                    ) => api::watch::NDJSON,
                    ("200", path) if path.ends_with("/call") => "application/octet-stream",
                    ("200", "/v1/backup") => "application/x-tar",
                    ("200", "/metrics") => status::METRICS_TEXT,
                    (status, _) if status.starts_with('4') => api::PROBLEM_JSON,
                    ("503", "/v1/health") => "application/json",
                    (status, _) if status.starts_with('5') => api::PROBLEM_JSON,
                    _ => "application/json",
                };
                assert_eq!(content, [expected], "{method} {path} {status}");
            }
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = parameter["name"].as_str().unwrap();
                let place = if path.contains(&format!("{{{name}}}")) { "path" } else { "query" };
                assert_eq!(parameter["in"], place, "{method} {path} {name}");
            }
        }
    }
}
