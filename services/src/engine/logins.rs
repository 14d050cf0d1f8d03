//! The logins with which this node asks a registry: that of the service, then root's on this machine, then none.
//!
//! Registries and engines each have their own words for a refusal, so any error but a timeout leads to the next login. Some registries
//! lock an account after a few wrong passwords, so a login of root that one has rejected rests for ten minutes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::{Answer, Docker, JSON};
use crate::model::json::{field, text};

/// How long root's login is not sent to a registry that has rejected it.
const REST: Duration = Duration::from_secs(600);
/// For so long after a success, several requests may use root's login at once.
const TRUST: Duration = Duration::from_secs(60);
/// A registry that works answers within this time.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(10);
/// Separates the errors of several logins.
const THEN: &str = "; then, ";
/// The registry of images without a host.
const DEFAULT_REGISTRY: &str = "https://index.docker.io/v1/";
/// Its other names.
const DEFAULT_HOSTS: [&str; 4] = ["docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com"];

/// Why a request to a registry has failed.
pub(super) enum Failed {
    /// The engine has passed on an error, so another login may succeed.
    Answered(anyhow::Error),
    /// The registry or the engine does not answer.
    Silent(anyhow::Error),
}

/// What a registry has last said about root's login.
#[derive(Debug, Clone)]
struct Verdict {
    /// The hash of the login: a new `docker login` counts at once.
    login: u64,
    at: Instant,
    rejection: Option<String>,
}

#[derive(Debug, Default)]
struct Registry {
    verdict: Option<Verdict>,
    /// Held while a login without a recent verdict is tried, or the tasks of one failover would all send a wrong password.
    trial: Arc<tokio::sync::Mutex<()>>,
}

/// The registries for which root has a login, by their hosts.
#[derive(Debug, Clone, Default)]
pub(super) struct Registries(Arc<Mutex<BTreeMap<String, Registry>>>);

impl Registries {
    fn with<T>(&self, image: &str, change: impl FnOnce(&mut Registry) -> T) -> T {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        change(all.entry(plain_host(registry_of(image))).or_default())
    }
}

impl Docker {
    /// Asks with one login after the other. `ask` gets the header line of a login, or an empty text.
    ///
    /// # Errors
    /// Each distinct error, in the order of the logins.
    pub(super) async fn with_logins<T, Asked: Future<Output = Result<T, Failed>>>(
        &self,
        image: &str,
        logins: Logins,
        ask: impl Fn(String) -> Asked,
    ) -> Result<T> {
        let mut errors = Vec::<(Whose, String)>::new();
        for (whose, login) in logins.0 {
            let result = match whose {
                Whose::Root => self.ask_as_root(image, &login, &ask).await,
                Whose::Service => ask(header(&login)).await,
                Whose::Nobody => ask(String::new()).await,
            };
            let (error, is_last) = match result {
                Ok(answer) => return Ok(answer),
                Err(Failed::Silent(error)) if errors.is_empty() => return Err(error),
                Err(Failed::Silent(error)) => (format!("{error:#}"), true),
                Err(Failed::Answered(error)) => (format!("{error:#}"), false),
            };
            if errors.iter().all(|(_, known)| *known != error) {
                errors.push((whose, error));
            }
            if is_last {
                break;
            }
        }

        let mut report = String::new();
        for (whose, error) in errors {
            if !report.is_empty() {
                report += THEN;
                report += if whose == Whose::Root { "with root's login: " } else { "without a login: " };
            }
            report += &error;
        }
        Err(anyhow!(report))
    }

    async fn ask_as_root<T, Asked: Future<Output = Result<T, Failed>>>(
        &self,
        image: &str,
        login: &str,
        ask: &impl Fn(String) -> Asked,
    ) -> Result<T, Failed> {
        let mut hasher = DefaultHasher::new();
        login.hash(&mut hasher);
        let hash = hasher.finish();

        let trial = self.registries.with(image, |registry| Arc::clone(&registry.trial));
        let mut held = timeout(ANSWER_TIME, trial.lock()).await.ok();
        match self.registries.with(image, |registry| registry.verdict.clone()).filter(|last| last.login == hash) {
            Some(Verdict { at, rejection: Some(error), .. }) if at.elapsed() < REST => {
                let hint = "root's login is tried once in ten minutes, and at once after 'docker login'";
                return Err(Failed::Answered(anyhow!("{error} ({hint})")));
            }
            Some(Verdict { at, rejection: None, .. }) if at.elapsed() < TRUST => drop(held.take()),
            _ => {}
        }

        let result = ask(header(login)).await;
        let rejection = match &result {
            Ok(_) => None,
            Err(Failed::Answered(error)) if self.is_rejected(image, login).await => Some(format!("{error:#}")),
            Err(_) => return result,
        };
        let verdict = Verdict { login: hash, at: Instant::now(), rejection };
        self.registries.with(image, |registry| registry.verdict = Some(verdict));
        result
    }

    /// Whether the login itself is why a request has failed. A mistyped tag, or a registry that is down, must not block the next pull.
    async fn is_rejected(&self, image: &str, login: &str) -> bool {
        let error_of = async |login: Value| {
            let answer = self.send_within(ANSWER_TIME, "POST", "/auth", JSON, login.to_string().as_bytes()).await;
            answer.and_then(Answer::json).err().map(|error| format!("{error:#}"))
        };
        let Some(error) = error_of(decode_login(login).unwrap_or_default()).await else { return false };
        if is_refusal(&error) {
            return true;
        }
        // A registry that is down fails in the same way without a login. Such errors contain the port of each attempt.
        let words = |error: String| error.replace(|letter: char| letter.is_ascii_digit(), "");
        error_of(json!({ "serveraddress": registry_of(image) })).await.map(words) != Some(words(error))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whose {
    Service,
    Root,
    Nobody,
}

/// The logins to try for an image, in their order.
pub(super) struct Logins(Vec<(Whose, String)>);

impl Logins {
    /// `of_service`: the value of `X-Registry-Auth` that came with the service.
    pub(super) fn of(image: &str, of_service: Option<String>) -> Self {
        Self::among(image, of_service, own_login(image))
    }

    pub(super) fn among(image: &str, of_service: Option<String>, own: Option<String>) -> Self {
        // Earlier versions have stored what clients without a login send.
        let of_service = of_service.filter(|login| is_login(login) && is_for_registry(login, image));
        let all = [(Whose::Service, of_service), (Whose::Root, own), (Whose::Nobody, Some(String::new()))];
        Self(all.into_iter().filter_map(|(whose, login)| Some((whose, login?))).collect())
    }
}

fn header(login: &str) -> String {
    format!("X-Registry-Auth: {login}\r\n")
}

/// Whether the first error of a pull looks as if the registry wants another login, so that the advice to renew it fits.
pub(crate) fn is_refusal(error: &str) -> bool {
    let first = error.split(THEN).next().unwrap_or(error).to_ascii_lowercase().replace("permission denied", "");
    let words = ["unauthorized", "authorization", "authentication", "credentials", "forbidden", "denied"];
    words.iter().any(|word| first.contains(word))
}

/// A service keeps its login when an update names an image of another registry, and the engine would send it there.
fn is_for_registry(login: &str, image: &str) -> bool {
    let login = decode_login(login).unwrap_or_default();
    let server = text(field(&login, "serveraddress"));
    server.is_empty() || plain_host(server) == plain_host(registry_of(image))
}

/// The same text for all names of a registry.
fn plain_host(registry: &str) -> String {
    let host = host_of(registry).trim_end_matches(":443").to_ascii_lowercase();
    if DEFAULT_HOSTS.contains(&host.as_str()) { host_of(DEFAULT_REGISTRY).to_owned() } else { host }
}

fn registry_of(image: &str) -> &str {
    let host = image.split_once('/').map(|(host, _)| host);
    let host = host.filter(|host| host.contains(['.', ':']) || *host == "localhost");
    host.filter(|host| !["docker.io", "index.docker.io"].contains(host)).unwrap_or(DEFAULT_REGISTRY)
}

fn decode_login(header: &str) -> Option<Value> {
    let decoded = URL_SAFE.decode(header).or_else(|_| STANDARD.decode(header));
    serde_json::from_slice(&decoded.or_else(|_| URL_SAFE_NO_PAD.decode(header)).ok()?).ok()
}

/// Whether a value of `X-Registry-Auth` has a login. Clients without one send an object without names, such as `{}`.
pub(crate) fn is_login(header: &str) -> bool {
    let fields = ["username", "auth", "identitytoken", "registrytoken"];
    match decode_login(header) {
        Some(login) => fields.iter().any(|name| !text(field(&login, name)).is_empty()),
        // The engine says what is wrong with it.
        None => !header.is_empty(),
    }
}

/// The host of a registry, whose key in the file can be a URL.
fn host_of(key: &str) -> &str {
    let key = key.split_once("://").map_or(key, |(_, rest)| rest);
    key.split('/').next().unwrap_or(key)
}

/// This machine's login at the registry of an image, as `docker login` has stored it; none: there is no login.
fn own_login(image: &str) -> Option<String> {
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    let config = std::env::var_os("DOCKER_CONFIG").map_or_else(|| home.join(".docker"), PathBuf::from);
    let config: Value = serde_json::from_slice(&std::fs::read(config.join("config.json")).ok()?).ok()?;
    registry_auth(&config, image)
}

fn registry_auth(config: &Value, image: &str) -> Option<String> {
    let registry = registry_of(image);
    let stored = config.get("auths")?.as_object()?;
    let same_host = || stored.iter().find(|(key, _)| host_of(key) == host_of(registry)).map(|(_, login)| login);
    let stored = stored.get(registry).or_else(same_host)?;
    let text = String::from_utf8(STANDARD.decode(stored.get("auth")?.as_str()?).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    let mut login = json!({ "username": name, "password": password, "serveraddress": registry });
    // Some registries give the client a token instead of keeping the password.
    if let (Some(token), Some(fields)) = (stored.get("identitytoken"), login.as_object_mut()) {
        fields.insert("identitytoken".to_owned(), token.clone());
    }
    Some(URL_SAFE.encode(login.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn login_belongs_to_the_registry_of_the_image() {
        let (auth, of_token) = (STANDARD.encode("ann:se:cret"), STANDARD.encode("bob:"));
        let config = json!({ "auths": { "r.example:5000": { "auth": auth },
            "https://index.docker.io/v1/": { "auth": of_token, "identitytoken": "t1" } } });
        let login = |image| {
            let header = registry_auth(&config, image)?;
            Some(serde_json::from_slice::<Value>(&URL_SAFE.decode(header).unwrap()).unwrap())
        };
        let of_example = json!({ "username": "ann", "password": "se:cret", "serveraddress": "r.example:5000" });
        assert_eq!(login("r.example:5000/shop/web:1"), Some(of_example));
        assert_eq!(login("other.example/web"), None);
        let of_url = json!({ "auths": { "https://r.example/v2/": { "auth": STANDARD.encode("ann:x") } } });
        assert!(registry_auth(&of_url, "r.example/web").is_some() && registry_auth(&of_url, "example/web").is_none());
        let of_default =
            json!({ "username": "bob", "password": "", "identitytoken": "t1", "serveraddress": DEFAULT_REGISTRY });
        for image in ["redis:3.0.6", "shop/web", "docker.io/shop/web:1", "docker.io/library/redis"] {
            assert_eq!(login(image), Some(of_default.clone()), "{image}");
        }
    }

    #[test]
    fn login_of_a_service_comes_first_and_goes_only_to_its_own_registry() {
        for (server, image, is_sent) in [
            ("r.example", "r.example/web", true),
            ("https://R.example:443/v2/", "r.example/web", true),
            ("", "r.example/web", true),
            (DEFAULT_REGISTRY, "shop/web", true),
            ("docker.io", "redis", true),
            ("r.example", "r.example:5000/web", false),
            ("r.example", "shop/web", false),
            (DEFAULT_REGISTRY, "r.example/web", false),
        ] {
            let login = URL_SAFE.encode(json!({ "username": "ann", "serveraddress": server }).to_string());
            let Logins(all) = Logins::among(image, Some(login), Some("own".to_owned()));
            let order = Vec::from_iter(all.into_iter().map(|(whose, _)| whose));
            assert_eq!(
                order,
                [Whose::Service, Whose::Root, Whose::Nobody][usize::from(!is_sent)..],
                "{server} {image}"
            );
        }
    }

    #[test]
    fn only_a_refusal_of_the_first_login_gets_the_advice_to_renew_it() {
        for (error, expected) in [
            ("Head \"https://r.example/v2/web/manifests/1\": no basic auth credentials", true),
            ("unauthorized: incorrect username or password", true),
            ("denied: Your authorization token has expired", true),
            ("pull access denied for web, repository does not exist or may require 'docker login'", true),
            ("unexpected status from HEAD request: 403 Forbidden", true),
            ("error from registry: denied", true),
            ("manifest unknown; then, without a login: unauthorized", false),
            ("manifest for web:2 not found: manifest unknown", false),
            ("the registry does not answer", false),
            ("open /var/lib/docker/tmp/x: permission denied", false),
        ] {
            assert_eq!(is_refusal(error), expected, "{error}");
        }
    }

    #[test]
    fn login_of_a_client_without_one_is_none() {
        for (login, expected) in [
            (json!({}), false),
            (json!({ "serveraddress": "docker.io" }), false),
            (json!({ "username": "", "password": "", "serveraddress": "", "email": "" }), false),
            (json!({ "username": "ann", "password": "x" }), true),
            (json!({ "identitytoken": "t1" }), true),
        ] {
            for coding in [&URL_SAFE, &STANDARD, &URL_SAFE_NO_PAD] {
                assert_eq!(is_login(&coding.encode(login.to_string())), expected, "{login}");
            }
        }
        assert!(!is_login("") && is_login("no base64!"));
    }
}
