//! Health checks of this node's endpoints, over TCP, HTTP and HTTPS.
//!
//! The labels of an endpoint define its check (`api::CHECK_LABEL` and the labels after it). So the check is stored with
//! the endpoint, goes with it, and is visible on all nodes. Only the endpoint's own node runs it: see [`checker`](super::checker).

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use gossipd_client::api::{
    CHECK_FALL_DEFAULT, CHECK_FALL_LABEL, CHECK_HOST_LABEL, CHECK_INTERVAL_LABEL, CHECK_LABEL, CHECK_RISE_DEFAULT,
    CHECK_RISE_LABEL, CHECK_TIMEOUT_DEFAULT, CHECK_TIMEOUT_LABEL, Problem, ProblemKind,
};
use gossipd_core::health::Rhythm;
use hyper::client::conn::http1;
use hyper::http::uri::Authority;
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::net::unverified_tls;

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// Largest value of the two thresholds.
const THRESHOLD_MAX: u32 = 100;

/// What a check connects to.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// The connection must succeed.
    Tcp,
    /// `GET` of this path must answer with a status from 200 to 399.
    Http(String),
    /// The same over TLS.
    Https(String),
    /// The port of this URL is no port. Such a check is refused, but may be stored, and then fails.
    BadPort(String),
}

/// The health check of an endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) struct Check {
    /// `HOST:PORT`.
    address: String,
    /// The `Host` header.
    host: String,
    target: Target,
    timeout: Duration,
    pub(super) rhythm: Rhythm,
}

impl Check {
    /// The check that the labels of an endpoint define; `None` without one.
    ///
    /// # Errors
    /// `bad-request`, with the label and its value.
    pub(in crate::agent) fn of_labels(labels: &BTreeMap<String, String>) -> Result<Option<Self>, Problem> {
        match Self::stored(labels)? {
            Some(Self { target: Target::BadPort(url), .. }) => Err(ProblemKind::BadRequest.problem(bad_port(&url))),
            check => Ok(check),
        }
    }

    /// The same for an endpoint that is stored already.
    pub(super) fn stored(labels: &BTreeMap<String, String>) -> Result<Option<Self>, Problem> {
        let Some(url) = labels.get(CHECK_LABEL) else { return Ok(None) };
        let bad = |label: &str, value: &str, expected: &str| {
            ProblemKind::BadRequest.problem(format!("health check {label} = {value:?}: expected {expected}"))
        };
        let expected = "http://HOST[:PORT]/PATH, https://HOST[:PORT]/PATH or tcp://HOST:PORT";
        let uri: Uri = url.parse().map_err(|_| bad(CHECK_LABEL, url, expected))?;
        let (host, port) = (uri.host().filter(|host| !host.is_empty()), uri.port_u16());
        // `Uri` reads an invalid port as no port.
        let after_host =
            uri.authority().and_then(|authority| authority.as_str().rsplit('@').next()?.strip_prefix(host?));
        let path = uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
        let (target, port) = match (uri.scheme_str(), port) {
            (Some("http" | "https" | "tcp"), None) if !matches!(after_host, None | Some("" | ":")) => {
                (Target::BadPort(url.clone()), 0)
            }
            (Some("http"), port) => (Target::Http(path), port.unwrap_or(80)),
            (Some("https"), port) => (Target::Https(path), port.unwrap_or(443)),
            (Some("tcp"), Some(port)) if matches!(uri.path(), "" | "/") => (Target::Tcp, port),
            _ => return Err(bad(CHECK_LABEL, url, expected)),
        };
        let host = host.ok_or_else(|| bad(CHECK_LABEL, url, expected))?;
        let duration = |label: &str| match labels.get(label) {
            None => Ok(None),
            Some(text) => humantime::parse_duration(text)
                .ok()
                .filter(|duration| (INTERVAL_MIN..=INTERVAL_MAX).contains(duration))
                .map(Some)
                .ok_or_else(|| bad(label, text, "a duration from 100ms to 1h, such as 5s")),
        };
        let threshold = |label: &str, default: u32| match labels.get(label) {
            None => Ok(default),
            Some(text) => text
                .parse()
                .ok()
                .filter(|count| (1..=THRESHOLD_MAX).contains(count))
                .ok_or_else(|| bad(label, text, "a number from 1 to 100")),
        };
        let address = format!("{host}:{port}");
        let header = match labels.get(CHECK_HOST_LABEL) {
            None => address.clone(),
            Some(_) if target == Target::Tcp => {
                return Err(bad(CHECK_LABEL, url, "http://HOST[:PORT]/PATH, because the check has a Host header"));
            }
            Some(text) => match text.parse::<Authority>() {
                Ok(host) if !text.contains('@') => host.to_string(),
                _ => return Err(bad(CHECK_HOST_LABEL, text, "HOST[:PORT], such as www.example.org")),
            },
        };
        Ok(Some(Self {
            address,
            host: header,
            target,
            timeout: duration(CHECK_TIMEOUT_LABEL)?.unwrap_or(CHECK_TIMEOUT_DEFAULT),
            rhythm: Rhythm {
                interval: duration(CHECK_INTERVAL_LABEL)?,
                fall: threshold(CHECK_FALL_LABEL, CHECK_FALL_DEFAULT)?,
                rise: threshold(CHECK_RISE_LABEL, CHECK_RISE_DEFAULT)?,
            },
        }))
    }

    /// Runs the check once.
    ///
    /// # Errors
    /// Why it fails.
    pub(super) async fn run(&self) -> Result<(), String> {
        let attempt = async {
            let connect = async { TcpStream::connect(&self.address).await.map_err(|error| error.to_string()) };
            match &self.target {
                Target::Tcp => connect.await.map(drop),
                Target::Http(path) => self.get(connect.await?, path).await,
                // On the heap: each check would otherwise have the size of a TLS connection.
                Target::Https(path) => Box::pin(self.get_over_tls(connect.await?, path)).await,
                Target::BadPort(url) => Err(bad_port(url)),
            }
        };
        timeout(self.timeout, attempt).await.unwrap_or_else(|_| Err(format!("no answer within {:?}", self.timeout)))
    }

    async fn get_over_tls(&self, stream: TcpStream, path: &str) -> Result<(), String> {
        let stream = unverified_tls::connect(stream, &self.host).await.map_err(|error| format!("TLS: {error}"))?;
        self.get(stream, path).await
    }

    async fn get(&self, stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> Result<(), String> {
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        let request = Request::get(path)
            .header(header::HOST, &self.host)
            .header(header::USER_AGENT, "gossipd")
            .header(header::CONNECTION, "close")
            .body(Body::empty())
            .map_err(|error| error.to_string())?;
        let (mut response, mut connection) = (pin!(sender.send_request(request)), pin!(connection));
        // The connection makes progress only while it is polled. It may end together with the response.
        let response = tokio::select! {
            biased;
            response = response.as_mut() => response,
            _ = connection.as_mut() => response.await,
        };
        let status = response.map(|response| response.status());
        match status.map_err(|error| error.to_string())? {
            status if status.is_success() || status.is_redirection() => Ok(()),
            status => Err(format!("HTTP status {status}")),
        }
    }
}

fn bad_port(url: &str) -> String {
    format!("health check {CHECK_LABEL} = {url:?}: expected a port from 1 to 65535")
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target {
            Target::Tcp => write!(f, "tcp://{}", self.address),
            Target::Http(path) => write!(f, "http://{}{path}", self.address),
            Target::Https(path) => write!(f, "https://{}{path}", self.address),
            Target::BadPort(url) => f.write_str(url),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(labels: &[(&str, &str)]) -> Result<Option<Check>, String> {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Check::of_labels(&labels).map_err(|problem| problem.detail)
    }

    #[test]
    fn check_is_parsed_from_labels() {
        assert_eq!(check(&[("tier", "front")]), Ok(None));
        for (url, shown) in [
            ("http://127.0.0.1/health", "http://127.0.0.1:80/health"),
            ("http://web:8080?x=1", "http://web:8080/?x=1"),
            ("http://[::1]:81/", "http://[::1]:81/"),
            ("https://127.0.0.1/health", "https://127.0.0.1:443/health"),
            ("tcp://10.0.0.5:5432", "tcp://10.0.0.5:5432"),
        ] {
            assert_eq!(check(&[(CHECK_LABEL, url)]).unwrap().unwrap().to_string(), shown);
        }
        let full = [(CHECK_LABEL, "tcp://h:1"), (CHECK_INTERVAL_LABEL, "5s"), (CHECK_FALL_LABEL, "3")];
        let full = check(&full).unwrap().unwrap();
        assert_eq!(
            (full.rhythm, full.timeout),
            (Rhythm { interval: Some(Duration::from_secs(5)), fall: 3, rise: 1 }, CHECK_TIMEOUT_DEFAULT)
        );
    }

    #[tokio::test]
    async fn check_with_a_bad_port_is_refused_and_fails_with_that_reason_if_it_is_stored() {
        for url in ["http://127.0.0.1:80800/", "http://[::1]:8o/", "http://a:b@127.0.0.1:-1", "tcp://127.0.0.1:65536"] {
            let refusal = check(&[(CHECK_LABEL, url)]).unwrap_err();
            assert!(refusal.contains(url) && refusal.contains("1 to 65535"), "{refusal}");
            let stored = Check::stored(&[(CHECK_LABEL.to_owned(), url.to_owned())].into()).unwrap().unwrap();
            assert_eq!(stored.run().await, Err(refusal));
        }
        for url in ["http://[::1]/", "http://h:/", "http://a:b@h/"] {
            assert!(check(&[(CHECK_LABEL, url)]).unwrap().unwrap().address.ends_with(":80"), "{url}");
        }
    }

    #[test]
    fn host_header_is_that_of_the_url_or_of_its_label() {
        let host = |labels: &[(&str, &str)]| check(labels).map(|check| check.unwrap().host);
        assert_eq!(host(&[(CHECK_LABEL, "http://h/")]).as_deref(), Ok("h:80"));
        let with = |url, value| host(&[(CHECK_LABEL, url), (CHECK_HOST_LABEL, value)]);
        assert_eq!(with("http://127.0.0.1/", "www.example.org").as_deref(), Ok("www.example.org"));
        for bad in ["", "a b", "user@h", "http://h/"] {
            assert!(with("http://h/", bad).unwrap_err().contains(&format!("{bad:?}")), "{bad}");
        }
        assert!(with("tcp://h:1", "www.example.org").unwrap_err().contains("Host header"));
    }

    #[test]
    fn invalid_check_is_refused_with_its_label_and_value() {
        for url in ["ftp://h/", "tcp://h", "tcp://h:1/path", "h:80", "http://", "", "http://a b/"] {
            let error = check(&[(CHECK_LABEL, url)]).unwrap_err();
            assert!(error.contains(&format!("{url:?}")) && error.contains("tcp://HOST:PORT"), "{error}");
        }
        for (label, value) in [(CHECK_INTERVAL_LABEL, "1ms"), (CHECK_TIMEOUT_LABEL, "soon"), (CHECK_RISE_LABEL, "0")] {
            let error = check(&[(CHECK_LABEL, "tcp://h:1"), (label, value)]).unwrap_err();
            assert!(error.contains(&format!("{label} = {value:?}")), "{error}");
        }
    }
}
