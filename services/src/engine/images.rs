//! Images of tasks.
//!
//! An image with a digest is fetched if it is missing. A tag may name another image tomorrow: it is fetched again by the first task of
//! each version of a service on a node. If the registry does not answer, the present image does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Take};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout};

use super::logins::{ANSWER_TIME, Failed, Logins, is_refusal};
use super::{ANSWER_BYTES_MAX, Answer, Docker, escape, read_status};
use crate::model::json::{field, text};

/// Time limit of fetching an image.
const PULL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// When a tag is looked up again after a failure.
const REFRESH_RETRY: Duration = Duration::from_secs(60);

/// The last version of a service whose tag was looked up, when, and whether the registry has answered.
type LookUp = (u64, Instant, bool);

/// The last look-up for each service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fetched(Arc<Mutex<BTreeMap<String, LookUp>>>);

impl Fetched {
    /// Whether the tag has to be looked up for this version of a service.
    fn is_due(&self, (service, version): (&str, u64)) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(service).copied();
        known.is_none_or(|(last, at, is_done)| last != version || !is_done && at.elapsed() >= REFRESH_RETRY)
    }

    fn record(&self, (service, version): (&str, u64), is_done: bool) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.insert(service.to_owned(), (version, Instant::now(), is_done));
    }
}

impl Docker {
    /// Fetches an image for this version of a service, unless the right one is here. `login`: the header for the registry that came with the
    /// service.
    ///
    /// # Errors
    /// The registry's message, if there is no such image here.
    pub(super) async fn fetch_image(&self, image: &str, version: (&str, u64), login: Option<String>) -> Result<()> {
        let is_here = self.send("GET", &format!("/images/{image}/json"), None).await?.status == 200;
        if is_here && (image.contains('@') || !self.fetched.is_due(version)) {
            return Ok(());
        }
        let first = if is_here { ANSWER_TIME } else { PULL_TIMEOUT };
        let pulled = self.pull(image, Logins::of(image, login), first).await;
        self.fetched.record(version, pulled.is_ok());
        match pulled {
            Err(error) if is_here => {
                tracing::warn!("image {image}: the present one is used, as the registry names no other: {error:#}");
                Ok(())
            }
            pulled => pulled,
        }
    }

    /// The id of an image. None: this node has no image with the name.
    ///
    /// # Errors
    /// The engine does not tell.
    pub(crate) async fn image_id(&self, image: &str) -> Result<Option<String>> {
        let answer = self.send("GET", &format!("/images/{}/json", escape(image)), None).await?;
        Ok(if matches!(answer.status, 400 | 404) { None } else { Some(text(field(&answer.json()?, "Id")).to_owned()) })
    }

    /// Whether the registry of an image says that it has the image. `login`: see [`Docker::fetch_image`].
    pub(crate) async fn registry_has(&self, image: &str, login: Option<String>) -> bool {
        let path = &format!("/distribution/{image}/json");
        let ask = |login: String| async move {
            let answer = self.send_within(ANSWER_TIME, "GET", path, &login, &[]).await.map_err(Failed::Silent)?;
            answer.json().map_err(Failed::Answered)
        };
        self.with_logins(image, Logins::of(image, login), ask).await.is_ok()
    }

    /// `first`: time limit of the first word from the registry.
    async fn pull(&self, image: &str, logins: Logins, first: Duration) -> Result<()> {
        let mut download = self.with_logins(image, logins, |login| self.begin_pull(image, login, first)).await?;
        let mut steps = Vec::new();
        let read = timeout(PULL_TIMEOUT, download.read_to_end(&mut steps));
        read.await.context("the registry has not sent the image in time")??;
        check_steps(&steps)
    }

    /// Asks for an image until the first step of its download. Returns the other steps.
    async fn begin_pull(&self, image: &str, login: String, first: Duration) -> Result<Steps, Failed> {
        // Without a tag, the engine fetches all.
        let has_tag = image.contains('@') || image.rsplit('/').next().is_some_and(|name| name.contains(':'));
        let tag = if has_tag { "" } else { "&tag=latest" };
        let path = format!("/images/create?fromImage={}{tag}", escape(image));
        let head = async {
            let mut stream = self.open("POST", &path, &login, &[]).await?;
            let status = read_status(&mut stream).await?;
            let mut steps = stream.take(ANSWER_BYTES_MAX);
            let mut body = Vec::new();
            steps.read_until(b'\n', &mut body).await?;
            anyhow::Ok((Answer { status, body }, steps))
        };

        let started = Instant::now();
        let head = timeout(first, head).await.context("the registry does not answer").flatten();
        let (answer, steps) = head.map_err(Failed::Silent)?;
        let checked = if answer.status >= 400 { answer.json().map(drop) } else { check_steps(&answer.body) };
        match checked {
            Ok(()) => Ok(steps),
            // The engine reports its own timeout as any other error.
            Err(error) if started.elapsed() >= ANSWER_TIME && !is_refusal(&error.to_string()) => {
                Err(Failed::Silent(error))
            }
            Err(error) => Err(Failed::Answered(error)),
        }
    }
}

/// The answer to a pull: a line for each step.
type Steps = Take<BufReader<UnixStream>>;

/// # Errors
/// The last error in these steps.
fn check_steps(lines: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(lines);
    let steps = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let error = steps.filter_map(|step| Some(error_of(&step)?.to_owned())).next_back();
    error.map_or(Ok(()), |error| bail!("{error}"))
}

/// The error in a step of a pull. Later engines leave `error` out.
fn error_of(step: &Value) -> Option<&str> {
    let detail = step.get("errorDetail").and_then(|detail| detail.get("message"));
    detail.or_else(|| step.get("error"))?.as_str()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE;
    use serde_json::json;
    use testkit::fake::{self, FakeDaemon};

    use super::*;

    /// An engine before a registry that takes the password `right` and has the tag 1. It words a refusal in a way of its own.
    struct Lab {
        docker: Docker,
        /// The passwords of all pulls.
        pulls: Arc<Mutex<Vec<String>>>,
        is_down: Arc<Mutex<bool>>,
        _engine: FakeDaemon,
    }

    fn login(password: &str) -> String {
        URL_SAFE.encode(json!({ "username": "ann", "password": password }).to_string())
    }

    impl Lab {
        fn new() -> Self {
            let (pulls, is_down) = (Arc::<Mutex<Vec<String>>>::default(), Arc::<Mutex<bool>>::default());
            let (noted, down) = (Arc::clone(&pulls), Arc::clone(&is_down));
            let engine = FakeDaemon::serve(move |request| {
                let is_sent =
                    |password: &&str| request.head.contains(&login(password)) || request.body.contains(*password);
                let password = ["right", "expired", "wrong"].into_iter().find(is_sent).unwrap_or("none");
                let is_pull = request.target().starts_with("/images/create");
                if is_pull {
                    noted.lock().unwrap().push(password.to_owned());
                }
                let error = match password {
                    _ if *down.lock().unwrap() => "connection refused".to_owned(),
                    "right" if is_pull && !request.target().ends_with('1') => "no such tag".to_owned(),
                    "right" => return fake::json(200, &json!({ "status": "Pulling" })),
                    other => format!("nope to {other}"),
                };
                fake::json(500, &json!({ "message": error }))
            });
            Self { docker: Docker::new(engine.path()), pulls, is_down, _engine: engine }
        }

        async fn pull(&self, tag: u8, of_service: Option<&str>, own: &str) -> Result<(), String> {
            let image = format!("r.example/web:{tag}");
            let logins = Logins::among(&image, of_service.map(login), Some(login(own)));
            self.docker.pull(&image, logins, PULL_TIMEOUT).await.map_err(|error| error.to_string())
        }

        fn count(&self, password: &str) -> usize {
            self.pulls.lock().unwrap().iter().filter(|sent| *sent == password).count()
        }
    }

    #[tokio::test]
    async fn any_error_leads_to_the_next_login_and_each_is_reported() {
        let lab = Lab::new();
        assert_eq!(lab.pull(1, Some("expired"), "right").await, Ok(()));
        assert_eq!(*lab.pulls.lock().unwrap(), ["expired", "right"]);

        let expected = "nope to expired; then, with root's login: nope to wrong; then, without a login: nope to none";
        assert_eq!(lab.pull(1, Some("expired"), "wrong").await.unwrap_err(), expected);
    }

    #[tokio::test]
    async fn rejected_login_of_root_is_tried_once_in_ten_minutes_and_a_new_one_at_once() {
        let lab = Lab::new();
        let (first, second) = tokio::join!(lab.pull(1, None, "wrong"), lab.pull(2, None, "wrong"));
        assert!(first.is_err() && second.unwrap_err().starts_with("nope to wrong (root's login is tried once"));
        assert_eq!([lab.count("wrong"), lab.count("none")], [1, 2]);

        for (seconds, tries) in [(500, 1), (100, 2)] {
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(seconds)).await;
            tokio::time::resume();
            assert!(lab.pull(1, None, "wrong").await.is_err());
            assert_eq!(lab.count("wrong"), tries);
        }
        assert_eq!(lab.pull(1, None, "right").await, Ok(()));
    }

    #[tokio::test]
    async fn valid_login_of_root_does_not_rest_after_a_wrong_tag_or_an_outage() {
        let lab = Lab::new();
        assert!(lab.pull(2, None, "right").await.unwrap_err().starts_with("no such tag"));
        *lab.is_down.lock().unwrap() = true;
        assert_eq!(lab.pull(1, None, "right").await.unwrap_err(), "connection refused");
        *lab.is_down.lock().unwrap() = false;
        assert_eq!(lab.pull(1, None, "right").await, Ok(()));
    }

    #[test]
    fn failed_pull_is_found_in_the_words_of_each_engine() {
        for (step, expected) in [
            (json!({ "error": "denied", "errorDetail": { "message": "denied" } }), Some("denied")),
            (json!({ "errorDetail": { "message": "denied" } }), Some("denied")),
            (json!({ "error": "denied" }), Some("denied")),
            (json!({ "status": "Pulling" }), None),
        ] {
            assert_eq!(error_of(&step), expected, "{step}");
        }
    }

    #[test]
    fn tag_is_looked_up_once_for_each_version_of_a_service() {
        let fetched = Fetched::default();
        assert!(fetched.is_due(("web", 1)));
        fetched.record(("web", 1), true);
        assert!(!fetched.is_due(("web", 1)) && fetched.is_due(("web", 2)) && fetched.is_due(("db", 1)));
        fetched.record(("web", 2), false);
        assert!(!fetched.is_due(("web", 2)), "not again at once");
    }
}
