//! Images of tasks.
//!
//! An image with a digest is fetched if it is missing. A tag may name another image tomorrow: it is fetched again by the first task of
//! each version of a service on a node. If the registry does not answer, the present image does.
//!
//! The registry gets the login of the service. If it refuses that, as after the end of a CI job, it gets that of this machine, and then none.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout};

use super::logins::{is_refusal, login_headers, own_login};
use super::{ANSWER_BYTES_MAX, Answer, Docker, escape, read_status};
use crate::model::json::{field, text};

/// Time limit of fetching an image.
const PULL_TIMEOUT: Duration = Duration::from_secs(1_800);
/// How long the registry may take to say something, if the node has an image with the tag.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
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
        let first = if is_here { REFRESH_TIMEOUT } else { PULL_TIMEOUT };
        let pulled = self.pull_with_any(image, &login_headers(image, login, own_login(image)), first).await;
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
        let path = format!("/distribution/{image}/json");
        for login in login_headers(image, login, own_login(image)) {
            match self.send_within(REFRESH_TIMEOUT, "GET", &path, &login, &[]).await.and_then(Answer::json) {
                Err(error) if is_refusal(&format!("{error:#}")) => {}
                answer => return answer.is_ok(),
            }
        }
        false
    }

    /// Tries one login after the other, while the registry refuses them.
    async fn pull_with_any(&self, image: &str, logins: &[String], first: Duration) -> Result<()> {
        let mut refusal = None;
        for login in logins {
            match self.pull(image, login, first).await {
                Err(error) if is_refusal(&format!("{error:#}")) => refusal = refusal.or(Some(error)),
                pulled => return pulled,
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// `first`: time limit of the first word from the registry.
    async fn pull(&self, image: &str, login: &str, first: Duration) -> Result<()> {
        // Without a tag, the engine fetches all.
        let has_tag = image.contains('@') || image.rsplit('/').next().is_some_and(|name| name.contains(':'));
        let tag = if has_tag { "" } else { "&tag=latest" };
        let path = format!("/images/create?fromImage={}{tag}", escape(image));
        let head = async {
            let mut stream = self.open("POST", &path, login, &[]).await?;
            Ok::<_, anyhow::Error>((read_status(&mut stream).await?, stream))
        };
        let (status, mut stream) = timeout(first, head).await.context("the registry does not answer")??;
        let mut body = Vec::new();
        let mut stream = (&mut stream).take(ANSWER_BYTES_MAX);
        let read = timeout(PULL_TIMEOUT, stream.read_to_end(&mut body));
        read.await.context("the registry has not sent the image in time")??;
        if status >= 400 {
            return Answer { status, body }.json().map(drop);
        }
        // The answer is a line for each step. A failure is the last one.
        let text = String::from_utf8_lossy(&body);
        let steps = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let error = steps.filter_map(|step| Some(error_of(&step)?.to_owned())).next_back();
        error.map_or(Ok(()), |error| bail!("{error}"))
    }
}

/// The error in a step of a pull. Later engines leave `error` out.
fn error_of(step: &Value) -> Option<&str> {
    let detail = step.get("errorDetail").and_then(|detail| detail.get("message"));
    detail.or_else(|| step.get("error"))?.as_str()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
