//! The versions of the API that the engine takes.

use std::time::Duration;

use tokio::time::timeout;

use super::Docker;
use crate::host::http::{Headers, read_answer};
use crate::model::json::{field, text};

/// How long the first request of a command waits for the engine.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The 41 of the version `1.41`.
pub(crate) fn minor(version: &str) -> Option<u32> {
    version.strip_prefix("1.")?.parse().ok()
}

impl Docker {
    /// The headers of `/_ping`. None: the engine does not answer.
    pub(crate) async fn ping(&self) -> Option<Headers> {
        let answer = async { read_answer(&mut self.open("HEAD", "/_ping", "", &[]).await.ok()?).await.ok() };
        Some(timeout(PING_TIMEOUT, answer).await.ok()??.headers)
    }

    /// The [`minor`] version that the engine takes, and that is nearest to a client's version. None: the engine does not tell.
    pub(crate) async fn nearest_version(&self, wanted: u32) -> Option<u32> {
        // `/version` is slow: the engine runs several programs for it.
        if self.ping().await.is_some_and(|headers| headers.get("api-version").and_then(minor) == Some(wanted)) {
            return Some(wanted);
        }
        let told = self.get("/version").await.ok()?;
        let [earliest, latest] = ["MinAPIVersion", "ApiVersion"].map(|name| minor(text(field(&told, name))));
        Some(wanted.max(earliest?).min(latest?))
    }
}

#[cfg(test)]
mod tests {
    use testkit::fake::FakeDaemon;

    use super::*;

    #[tokio::test]
    async fn version_of_a_client_is_kept_within_the_range_of_the_engine() {
        let engine = FakeDaemon::json("200 OK", r#"{"MinAPIVersion":"1.44","ApiVersion":"1.52"}"#);
        for (wanted, nearest) in [(9, 44), (47, 47), (100, 52)] {
            assert_eq!(Docker::new(engine.path()).nearest_version(wanted).await, Some(nearest));
        }
    }
}
