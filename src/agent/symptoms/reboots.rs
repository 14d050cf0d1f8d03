//! The services that a reboot has stopped, until they are back.
//!
//! `endpoint add -- COMMAND` disables its endpoint before it removes it, both at `systemctl stop` and at a shutdown. The two differ only
//! in whether the node has announced its shutdown by then. If it has, the service is *awaited*:
//!
//! | from | the service is |
//! |---|---|
//! | the shutdown | not listed: a reboot is planned work |
//! | [`RebootTimes::start`] after its node has returned | listed as *not back*, for `status` only |
//! | the end of the [`Grace`] period | gone, which triggers alerts |

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd_core::record::NodeId;
use gossipd_core::record::network::EndpointName;
use gossipd_core::reserved::{Grace, RebootTimes};

use crate::agent::storage::outages::{StoredAwaited, StoredGone};

/// Services that are awaited, at most.
const AWAITED_MAX: usize = 1_000;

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
    times: RebootTimes,
}

fn grace_of(awaited: &StoredAwaited, times: RebootTimes) -> Grace {
    let begun = Duration::from_millis(awaited.again_ms.unwrap_or(awaited.end.at_ms));
    Grace { returned: awaited.returned_ms.map(Duration::from_millis), ..Grace::begin(begun, times) }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Reboots {
    pub(super) fn new(times: RebootTimes, stored: Vec<StoredAwaited>) -> Self {
        let awaited = stored.into_iter().take(AWAITED_MAX).map(|awaited| (awaited.end.service.clone(), awaited));
        Self { stopping: BTreeMap::new(), awaited: awaited.collect(), times }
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
            self.awaited.insert(end.service.clone(), StoredAwaited { end, returned_ms: None, again_ms: None });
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
        let now = Duration::from_millis(now_ms);
        let times = self.times;
        let mut gone = Vec::new();
        self.awaited.retain(|service, awaited| {
            let place = whereabouts(awaited.end.node);
            if is_in_use(service) || place == Whereabouts::GivenUp {
                return false;
            }

            // A service that has had its time to start was not stopped by a further shutdown.
            let mut grace = grace_of(awaited, times);
            if !grace.has_started(now, times) {
                let until = grace.until;
                grace.follow(now, place == Whereabouts::Away, times);
                awaited.returned_ms = grace.returned.map(millis);
                if grace.until != until {
                    awaited.again_ms = Some(now_ms);
                }
            }

            // While its node is away, the node is the outage.
            let is_gone = grace.returned.is_some() && grace.is_over(now, times);
            if is_gone {
                gone.push(StoredGone { rebooted_ms: awaited.returned_ms, ..awaited.end.clone() });
            }
            !is_gone
        });
        gone
    }

    /// The services that have had their time to start, by name.
    pub(super) fn not_back(&self, now_ms: u64) -> impl Iterator<Item = &StoredGone> {
        let now = Duration::from_millis(now_ms);
        let is_late = move |awaited: &&StoredAwaited| grace_of(awaited, self.times).has_started(now, self.times);
        self.awaited().filter(is_late).map(|awaited| &awaited.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shutdown stops `web` at second 0. Each event is `SECOND WORD`. Returns the seconds from which it is not back, and gone.
    fn listed(events: &str) -> (Option<u64>, Option<u64>) {
        let times = RebootTimes::DEFAULT;
        let mut reboots = Reboots::new(times, Vec::new());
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
            reboots = Reboots::new(times, reboots.awaited().cloned().collect());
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
            ("20 back, 50 away, 100 back", (Some(160), Some(350))),
            ("20 back, 100 away", (Some(80), Some(300))),
            ("20 away", (None, None)),
            ("20 removed, 30 back", (None, None)),
        ] {
            assert_eq!(listed(events), expected, "{events}");
        }
    }
}
