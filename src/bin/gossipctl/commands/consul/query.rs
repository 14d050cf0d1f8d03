//! The requests of Consul's API that `gossipctl consul` answers. Pure.

use std::time::Duration;

use hyper::StatusCode;
use percent_encoding::percent_decode_str;

const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);
const TARGET_BYTES_MAX: usize = 2_048;
/// They choose between Consul's servers and caches, or the form of the text.
const WITHOUT_EFFECT: [&str; 7] = ["stale", "max_stale", "cached", "consistent", "token", "pretty", "recurse"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    HealthOfService(String),
    Checks(String),
    ChecksOfService(String),
    ChecksOfNode(String),
    Services,
    Service(String),
    Nodes,
    Node(String),
    Datacenters,
    Leader,
    Agent,
    /// fabio reads its manual routes there.
    MissingKey,
}

/// All that an answer depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Query {
    pub route: Route,
    pub passing: bool,
    pub near: bool,
    pub tags: Vec<String>,
    pub node_meta: Vec<(String, String)>,
}

/// The answer waits while it has this index, for so long at most.
pub(super) type Blocking = (u64, Duration);
pub(super) type Refusal = (StatusCode, String);

fn route(path: &str) -> Option<Route> {
    let parts: Vec<_> = path.strip_prefix("/v1/")?.splitn(3, '/').filter(|part| !part.is_empty()).collect();
    Some(match *parts.as_slice() {
        ["health", "service", name] => Route::HealthOfService(name.to_lowercase()),
        ["health", "checks", name] => Route::ChecksOfService(name.to_lowercase()),
        ["health", "node", name] => Route::ChecksOfNode(name.to_lowercase()),
        ["health", "state", state] => Route::Checks(state.to_lowercase()),
        ["catalog", "services"] => Route::Services,
        ["catalog", "service", name] => Route::Service(name.to_lowercase()),
        ["catalog", "nodes"] => Route::Nodes,
        ["catalog", "node", name] => Route::Node(name.to_lowercase()),
        ["catalog", "datacenters"] => Route::Datacenters,
        ["status", "leader"] => Route::Leader,
        ["agent", "self"] => Route::Agent,
        ["kv", "fabio", ..] => Route::MissingKey,
        _ => return None,
    })
}

/// Refuses each parameter that would have no effect here, though it has one in Consul.
pub(super) fn parse(path: &str, parameters: &str, datacenter: &str) -> Result<(Query, Blocking), Refusal> {
    if path.len() + parameters.len() > TARGET_BYTES_MAX {
        return Err((StatusCode::URI_TOO_LONG, format!("a request has up to {TARGET_BYTES_MAX} bytes")));
    }
    // Not 404, which clients take for an empty answer.
    let route = route(&percent_decode_str(path).decode_utf8_lossy()).ok_or_else(|| {
        (StatusCode::NOT_IMPLEMENTED, format!("{path}: gossipd answers only the catalog and the health of services"))
    })?;
    let (is_health, is_of_service) =
        (matches!(route, Route::HealthOfService(_)), matches!(route, Route::HealthOfService(_) | Route::Service(_)));
    let mut query = Query { route, passing: false, near: false, tags: Vec::new(), node_meta: Vec::new() };
    let (mut index, mut wait) = (0, WAIT_DEFAULT);
    for (key, value) in form_urlencoded::parse(parameters.as_bytes()) {
        let bad = |reason: &str| (StatusCode::BAD_REQUEST, format!("{key}={value}: {reason}"));
        match (&*key, &*value) {
            ("passing", "" | "1" | "t" | "true" | "True") if is_health => query.passing = true,
            ("passing", "0" | "f" | "false" | "False") | ("index" | "wait" | "dc" | "near" | "filter", "") => {}
            ("index", _) => index = value.parse().map_err(|_| bad("expected a number"))?,
            ("wait", _) => {
                wait = humantime::parse_duration(&value).map_err(|_| bad("expected a duration such as 30s"))?
            }
            ("tag", _) if is_of_service => query.tags.push(value.to_string()),
            ("node-meta", _) => {
                let (name, wanted) = value.split_once(':').unwrap_or((&value, ""));
                query.node_meta.push((name.to_owned(), wanted.to_owned()));
            }
            ("near", "_agent") => query.near = true,
            ("dc", _) if value == datacenter => {}
            ("dc", _) => return Err(bad(&format!("the only data centre is {datacenter}; see --datacenter"))),
            ("filter", _) => return Err(bad("gossipd has no filter expressions; use tag, node-meta or passing")),
            (key, _) if WITHOUT_EFFECT.contains(&key) => {}
            _ => return Err(bad("gossipd does not support this parameter here")),
        }
    }
    Ok((query, (index, if wait.is_zero() { WAIT_DEFAULT } else { wait.min(WAIT_MAX) })))
}
