//! The services whose last endpoint has ended while it was in use: those of the last day, and a limited number.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::agent::storage::outages::StoredGone;

/// How long a service is listed.
const KEPT_MS: u64 = 86_400_000;
/// Services that are listed, at most. The latest stay.
const GONE_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Gone(BTreeMap<String, StoredGone>);

impl Gone {
    pub(super) fn insert(&mut self, gone: StoredGone) {
        self.0.insert(gone.service.clone(), gone);
        // Not with each insertion: a large table ends in one step of the protocol task.
        if self.0.len() >= 2 * GONE_MAX {
            self.keep_latest();
        }
    }

    pub(super) fn remove(&mut self, service: &str) {
        self.0.remove(service);
    }

    pub(super) fn contains(&self, service: &str) -> bool {
        self.0.contains_key(service)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets the services that are back, and those beyond the limits.
    pub(super) fn tidy(&mut self, now_ms: u64, is_back: impl Fn(&str) -> bool) {
        // A machine may have been off for longer than a service is listed.
        let age_ms = |gone: &StoredGone| now_ms.saturating_sub(gone.rebooted_ms.unwrap_or(gone.at_ms));
        self.0.retain(|service, gone| age_ms(gone) < KEPT_MS && !is_back(service));
        if self.0.len() > GONE_MAX {
            self.keep_latest();
        }
    }

    /// The latest comes first.
    pub(super) fn list(&self) -> Vec<&StoredGone> {
        let mut all: Vec<_> = self.0.values().collect();
        all.sort_by_key(|gone| Reverse(gone.at_ms));
        all
    }

    fn keep_latest(&mut self) {
        self.0 = self.list().into_iter().take(GONE_MAX).map(|gone| (gone.service.clone(), gone.clone())).collect();
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::NodeId;

    use super::*;

    #[test]
    fn latest_thousand_services_are_listed_for_a_day() {
        let mut gone = Gone::default();
        for at_ms in 0..5_500 {
            let node = NodeId::from_bytes([1; 16]);
            gone.insert(StoredGone {
                service: format!("job{at_ms}"),
                node,
                host: "a".to_owned(),
                at_ms,
                rebooted_ms: None,
            });
            assert!(gone.0.len() < 2 * GONE_MAX);
        }
        gone.tidy(KEPT_MS, |_| false);
        assert!(gone.list().iter().map(|gone| gone.at_ms).eq((4_500..5_500).rev()));
        gone.tidy(KEPT_MS + 5_497, |service| service == "job5498");
        assert!(gone.list().iter().map(|gone| gone.at_ms).eq([5_499]));
    }
}
