//! Health checks of endpoints: the labels that define them, and their defaults.
//!
//! The daemon runs checks over HTTP and TCP, `gossipctl endpoint add --check-command` runs commands.

use std::collections::BTreeMap;
use std::time::Duration;

pub use crate::record::network::CHECK_FAILURE_LABEL;

pub use gossipd_core::health::{CHECK_FALL_DEFAULT, CHECK_INTERVAL_DEFAULT, CHECK_RISE_DEFAULT};
pub use gossipd_core::reserved::{
    CHECK_FALL_LABEL, CHECK_HOST_LABEL, CHECK_INTERVAL_LABEL, CHECK_LABEL, CHECK_RISE_LABEL, CHECK_TIMEOUT_LABEL,
};

/// Default time limit of a check.
pub const CHECK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// Why `gossipctl endpoint add` and `gossipd validate` refuse a check for which [`check_without_login`] returns a URL.
pub const CHECK_LOGIN_REFUSAL: &str = "the URL of the check contains a login, which gossipd does not send, and which all nodes could read; \
    check a page without a login, or run curl with 'gossipctl endpoint add --check-command'";

/// The URL of the check in these labels, without its `user:password@`. `None`: it contains no login.
pub fn check_without_login(labels: &BTreeMap<String, String>) -> Option<String> {
    let (scheme, rest) = labels.get(CHECK_LABEL)?.split_once("://")?;
    let (login, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
    Some(format!("{scheme}://{}", rest.get(login.len() + 1..)?))
}

/// Settings of a health check, as options and files have them. `None`: the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckSettings {
    /// Time between two checks.
    pub interval: Option<String>,
    /// Time limit of a check.
    pub timeout: Option<String>,
    /// Failures in a row.
    pub fall: Option<u32>,
    /// Passes in a row.
    pub rise: Option<u32>,
}

impl CheckSettings {
    /// The labels that define a check of `url` with these settings.
    pub fn labels(self, url: String) -> impl Iterator<Item = (String, String)> {
        let Self { interval, timeout, fall, rise } = self;
        let labels = [
            (CHECK_LABEL, Some(url)),
            (CHECK_INTERVAL_LABEL, interval),
            (CHECK_TIMEOUT_LABEL, timeout),
            (CHECK_FALL_LABEL, fall.map(|count| count.to_string())),
            (CHECK_RISE_LABEL, rise.map(|count| count.to_string())),
        ];
        labels.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?)))
    }
}
