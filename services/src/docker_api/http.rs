//! HTTP/1.1 for Docker's clients: requests with their parameters and filters, and answers.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::api::watch::matches_labels;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::io::{AsyncRead, copy, sink};
use tokio::time::timeout;

use super::refusal::{Refusal, refuse};
use crate::engine::logins::is_login;
use crate::engine::versions::minor;
use crate::host::http::Head;

/// Longest body of a request about the cluster, in bytes.
pub(super) const BODY_BYTES_MAX: u64 = 4 << 20;
/// How long the other side may take to read the rest of an answer, and to hang up.
const CLOSE_WAIT: Duration = Duration::from_secs(30);

/// A request with a JSON body.
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(super) method: String,
    /// Without the version of the API.
    pub(super) path: String,
    query: BTreeMap<String, String>,
    pub(super) raw_query: String,
    /// Path and query as the client has sent them.
    pub(super) target: String,
    pub(crate) body: Value,
    /// The client's login at a registry, as the engine expects it.
    pub(super) login: Option<String>,
}

impl Request {
    /// The request with this head, without its body.
    pub(super) fn of(Head { method, target, headers, .. }: &Head) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self {
            method: method.clone(),
            path: percent_decode_str(without_version(path)).decode_utf8_lossy().into_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            raw_query: query.to_owned(),
            target: target.clone(),
            body: Value::Null,
            login: headers.get("x-registry-auth").filter(|login| is_login(login)).map(str::to_owned),
        }
    }

    /// A request of this program itself.
    #[cfg(test)]
    pub(crate) fn with_parameters(parameters: &[(&str, &str)]) -> Self {
        let query = parameters.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Self { query, ..Self::default() }
    }

    /// `/v1.41`, or nothing.
    pub(super) fn version_prefix(&self) -> &str {
        self.target.strip_suffix(without_version(&self.target)).unwrap_or_default()
    }

    /// The 41 of `/v1.41`.
    pub(super) fn version(&self) -> Option<u32> {
        minor(self.version_prefix().strip_prefix("/v")?)
    }

    /// A parameter of the query.
    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        is_true(self.query.get(name))
    }

    /// The filters, which clients send as `{"name":{"web":true}}` or `{"name":["web"]}`.
    pub(super) fn filters(&self) -> Filters {
        let parsed: Option<Value> = self.parameter("filters").and_then(|text| serde_json::from_str(text).ok());
        let words = |value: &Value| match value {
            Value::Array(words) => words.iter().filter_map(|word| word.as_str().map(str::to_owned)).collect(),
            Value::Object(words) => {
                words.iter().filter(|(_, is_set)| **is_set == true).map(|(word, _)| word.clone()).collect()
            }
            _ => Vec::new(),
        };
        let parsed = parsed.as_ref().and_then(Value::as_object);
        Filters(parsed.into_iter().flatten().map(|(key, value)| (key.clone(), words(value))).collect())
    }
}

/// Whether a parameter is set.
pub(super) fn is_true(value: Option<&String>) -> bool {
    value.is_some_and(|value| ["1", "true", "True"].contains(&value.as_str()))
}

/// The filters of a list. A filter that the client does not send matches everything.
#[derive(Debug)]
pub(super) struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Refuses filters that are not in `known`.
    pub(super) fn check(&self, known: &[&str]) -> Result<(), Refusal> {
        let unknown = self.0.keys().find(|key| !known.contains(&key.as_str()));
        unknown.map_or(Ok(()), |unknown| Err(refuse(400, format!("invalid filter '{unknown}'"))))
    }

    pub(super) fn is_set(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// The other filters, as the engine takes them.
    pub(super) fn without(mut self, key: &str) -> String {
        self.0.remove(key);
        let set = |words: Vec<String>| Value::from_iter(words.into_iter().map(|word| (word, true)));
        Value::from_iter(self.0.into_iter().map(|(key, words)| (key, set(words)))).to_string()
    }

    pub(super) fn words(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether one of the filter's words matches.
    pub(super) fn matches(&self, key: &str, is_match: impl Fn(&str) -> bool) -> bool {
        self.0.get(key).is_none_or(|wanted| wanted.iter().any(|wanted| is_match(wanted)))
    }

    /// The filter's words as ids. None: the client does not send the filter.
    ///
    /// # Errors
    /// The first word without an id.
    pub(super) fn resolve(
        &self,
        key: &str,
        id: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Vec<String>>, String> {
        let words =
            self.0.get(key).map(|words| words.iter().map(|word| id(word).ok_or_else(|| word.clone())).collect());
        words.transpose()
    }

    /// Whether a value begins with one of the filter's words.
    pub(super) fn match_start(&self, key: &str, value: &str) -> bool {
        self.matches(key, |wanted| value.starts_with(wanted))
    }

    /// Whether all of the filter's labels are there.
    pub(super) fn match_labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.0.get(key).is_none_or(|wanted| matches_labels(wanted, labels))
    }
}

/// The path without `/v1.41`.
fn without_version(path: &str) -> &str {
    let rest = path.strip_prefix("/v").and_then(|rest| rest.split_once('/'));
    match rest {
        Some((version, _)) if version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => {
            path.get(version.len() + 2..).unwrap_or(path)
        }
        _ => path,
    }
}

/// Whether the path leads to another place than it seems. The engine would follow it.
pub(super) fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// The last answer of a connection.
pub(super) fn answer_text(status: u16, body: &Value) -> String {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    format!(
        "HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Reads and drops input until the other side hangs up. Input that meets a closed connection would reset it, and the other side would get
/// an error instead of the end of the answer.
pub(super) async fn discard_input(from: &mut (impl AsyncRead + Unpin)) {
    let _ = timeout(CLOSE_WAIT, copy(from, &mut sink())).await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;

    async fn read(line: &str) -> Request {
        Request::of(&Head::read(&mut format!("{line}\r\n\r\n").as_bytes()).await.unwrap())
    }

    #[tokio::test]
    async fn request_is_parsed_without_its_version() {
        let line = "GET /v1.41/services?status=true&filters=%7B%22name%22%3A%7B%22web%22%3Atrue%7D%7D HTTP/1.1";
        let request = read(line).await;
        assert_eq!((request.method.as_str(), request.path.as_str()), ("GET", "/services"));
        assert!(request.is_set("status"));
        assert_eq!(request.filters().0["name"], ["web"]);
        assert_eq!(without_version("/volumes"), "/volumes");
        for (target, expected) in [
            ("/v1.41/networks/../containers/json", true),
            ("/networks/%2e%2e/containers/json", true),
            ("/v1.41/../containers/json", true),
            ("/networks/a..b/", false),
        ] {
            let request = read(&format!("GET {target} HTTP/1.1")).await;
            assert_eq!(has_dot_segment(&request.path), expected, "{target}");
        }
    }
}
