//! Damps flapping: an alert that was resolved again and again has to stay away for longer. So it reads as one long outage.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::commands::notify::alerts::Key;

/// How long an alert has to stay away, by the number of its recent resolutions.
const QUIET: [Duration; 4] =
    [Duration::ZERO, Duration::ZERO, Duration::from_secs(5 * 60), Duration::from_secs(30 * 60)];
/// A resolution is recent for so long.
const RECENT: Duration = Duration::from_secs(2 * 3_600);

#[derive(Debug, Default)]
struct Resolutions {
    count: usize,
    last: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Flapping(BTreeMap<Key, Resolutions>);

impl Flapping {
    pub(super) fn note_resolved(&mut self, key: &Key, now: Duration) {
        let resolutions = self.0.entry(key.clone()).or_default();
        resolutions.count += 1;
        resolutions.last = now;
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, resolutions| now < resolutions.last + RECENT);
    }

    /// How long an alert has to stay away before it is resolved.
    pub(super) fn quiet_time(&self, key: &Key) -> Duration {
        let count = self.0.get(key).map_or(0, |resolutions| resolutions.count);
        QUIET.get(count).or(QUIET.last()).copied().unwrap_or_default()
    }
}
