//! The services that a reboot has stopped, until they are back.
//!
//! `endpoint add -- COMMAND` disables its endpoint before it removes it, both at `systemctl stop` and at a shutdown. The two differ only
//! in whether the node has announced its shutdown by then. If it has, the service is *awaited*:
//!
//! | from | the service is |
//! |---|---|
//! | the shutdown | not listed: a reboot is planned work |
//! | [`Delays::start`] after its node has returned | listed as *not back*, for `status` only |
//! | then, and [`Delays::reboot`] after the shutdown | gone, which triggers alerts |

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd_core::record::NodeId;
use gossipd_core::record::network::EndpointName;

use crate::agent::storage::outages::{StoredAwaited, StoredGone};

/// Services that are awaited, at most.
const AWAITED_MAX: usize = 1_000;

/// How long a service may be missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delays {
    /// After its endpoint was created, or its node has returned.
    pub start: Duration,
    /// After the shutdown of its node.
    pub reboot: Duration,
}

/// Where the node of an awaited service is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Whereabouts {
    /// It shuts down, is off, or is drained.
    Away,
    Back,
    /// It was removed or forgotten.
    GivenUp,
}

#[derive(Debug)]
pub(super) struct Reboots {
    /// Existing endpoints that were disabled during the shutdown of their node, with the time.
    stopping: BTreeMap<EndpointName, u64>,
    /// By service.
    awaited: BTreeMap<String, StoredAwaited>,
    delays: Delays,
}

fn has_passed(delay: Duration, since_ms: u64, now_ms: u64) -> bool {
    Duration::from_millis(now_ms.saturating_sub(since_ms)) >= delay
}

impl Reboots {
    pub(super) fn new(delays: Delays, stored: Vec<StoredAwaited>) -> Self {
        let awaited = stored.into_iter().take(AWAITED_MAX).map(|awaited| (awaited.end.service.clone(), awaited));
        Self { stopping: BTreeMap::new(), awaited: awaited.collect(), delays }
    }

    /// An endpoint has been disabled during the shutdown of its node.
    pub(super) fn note_stop(&mut self, name: EndpointName, now_ms: u64) {
        self.stopping.insert(name, now_ms);
    }

    /// An endpoint has ended, or is no longer disabled. Returns when a shutdown disabled it, if one did.
    pub(super) fn take_stop(&mut self, name: EndpointName) -> Option<u64> {
        self.stopping.remove(&name)
    }

    /// The last endpoint of a service has ended with the shutdown of its node.
    pub(super) fn insert(&mut self, end: StoredGone) {
        if self.awaited.len() < AWAITED_MAX {
            self.awaited.insert(end.service.clone(), StoredAwaited { end, returned_ms: None });
        }
    }

    pub(super) fn remove(&mut self, service: &str) {
        self.awaited.remove(service);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn awaited(&self) -> impl Iterator<Item = &StoredAwaited> {
        self.awaited.values()
    }

    /// Forgets the services that are back, and follows the nodes of the others. Returns the services that are gone now.
    pub(super) fn review(
        &mut self,
        now_ms: u64,
        is_in_use: impl Fn(&str) -> bool,
        mut whereabouts: impl FnMut(NodeId) -> Whereabouts,
    ) -> Vec<StoredGone> {
        let Delays { start, reboot } = self.delays;
        let mut gone = Vec::new();
        self.awaited.retain(|service, StoredAwaited { end, returned_ms }| {
            if is_in_use(service) {
                return false;
            }
            let is_listed = returned_ms.is_some_and(|returned_ms| has_passed(start, returned_ms, now_ms));
            match whereabouts(end.node) {
                Whereabouts::GivenUp => return false,
                Whereabouts::Back => _ = returned_ms.get_or_insert(now_ms),
                // A machine may reboot twice in a row, for example to finish an upgrade.
                Whereabouts::Away if !is_listed => *returned_ms = None,
                Whereabouts::Away => {}
            }

            let is_gone = is_listed && has_passed(reboot, end.at_ms, now_ms);
            if is_gone {
                gone.push(StoredGone { rebooted_ms: *returned_ms, ..end.clone() });
            }
            !is_gone
        });
        gone
    }

    /// The services that have had their time to start, by name.
    pub(super) fn not_back(&self, now_ms: u64) -> impl Iterator<Item = &StoredGone> {
        let is_late = move |returned_ms| has_passed(self.delays.start, returned_ms, now_ms);
        self.awaited().filter(move |awaited| awaited.returned_ms.is_some_and(is_late)).map(|awaited| &awaited.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shutdown stops `web` at second 0. Each event is `SECOND WORD`. Returns the seconds from which it is not back, and gone.
    fn listed(events: &str) -> (Option<u64>, Option<u64>) {
        let delays = Delays { start: Duration::from_secs(60), reboot: Duration::from_secs(300) };
        let mut reboots = Reboots::new(delays, Vec::new());
        let node = NodeId::from_bytes([1; 16]);
        reboots.insert(StoredGone { service: "web".into(), node, host: "a".into(), at_ms: 0, rebooted_ms: None });

        let mut word = "away";
        let mut not_back = None;
        for second in 0..1_000 {
            word = events.split(", ").find_map(|event| event.strip_prefix(&format!("{second} "))).unwrap_or(word);
            let whereabouts = match word {
                "away" => Whereabouts::Away,
                "removed" => Whereabouts::GivenUp,
                _ => Whereabouts::Back,
            };
            if !reboots.review(second * 1_000, |_| word == "serves", |_| whereabouts).is_empty() {
                assert!(reboots.is_empty());
                return (not_back, Some(second));
            }
            if reboots.not_back(second * 1_000).next().is_some() {
                not_back.get_or_insert(second);
            }
            // The daemon restarts all the time.
            reboots = Reboots::new(delays, reboots.awaited().cloned().collect());
        }
        (not_back, None)
    }

    #[test]
    fn service_is_listed_a_minute_after_the_return_and_gone_five_minutes_after_the_shutdown() {
        for (events, expected) in [
            ("20 back", (Some(80), Some(300))),
            ("20 back, 79 serves", (None, None)),
            ("20 back, 299 serves", (Some(80), None)),
            ("280 back", (None, Some(340))),
            ("20 back, 50 away, 100 back", (Some(160), Some(300))),
            ("20 back, 100 away", (Some(80), Some(300))),
            ("20 away", (None, None)),
            ("20 removed, 30 back", (None, None)),
        ] {
            assert_eq!(listed(events), expected, "{events}");
        }
    }
}
