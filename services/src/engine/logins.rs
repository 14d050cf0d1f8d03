//! The logins with which this node asks a registry.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::model::json::{field, text};

/// The registry of images without a host.
const DEFAULT_REGISTRY: &str = "https://index.docker.io/v1/";
/// Its other names.
const DEFAULT_HOSTS: [&str; 4] = ["docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com"];

/// The header lines to try, in their order. The last one is empty.
pub(super) fn login_headers(image: &str, of_service: Option<String>, own: Option<String>) -> Vec<String> {
    // Earlier versions have stored what clients without a login send.
    let of_service = of_service.filter(|login| is_login(login) && is_for_registry(login, image));
    let lines = of_service.into_iter().chain(own).map(|login| format!("X-Registry-Auth: {login}\r\n"));
    lines.chain([String::new()]).collect()
}

/// Whether an error of a pull says that the registry wants another login. Registries and engines each have their own words.
pub(crate) fn is_refusal(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    let words =
        ["unauthorized", "authorization", "authentication", "credentials", "forbidden", "access denied", "denied:"];
    words.iter().any(|word| error.contains(word))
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
pub(super) fn own_login(image: &str) -> Option<String> {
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
            let mut expected =
                vec![format!("X-Registry-Auth: {login}\r\n"), "X-Registry-Auth: own\r\n".to_owned(), String::new()];
            expected.drain(..usize::from(!is_sent));
            assert_eq!(login_headers(image, Some(login), Some("own".to_owned())), expected, "{server} {image}");
        }
    }

    #[test]
    fn only_a_refusal_leads_to_the_next_login() {
        for (error, expected) in [
            ("Head \"https://r.example/v2/web/manifests/1\": no basic auth credentials", true),
            ("unauthorized: incorrect username or password", true),
            ("denied: Your authorization token has expired", true),
            ("pull access denied for web, repository does not exist or may require 'docker login'", true),
            ("unexpected status from HEAD request: 403 Forbidden", true),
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
