//! Counts the endpoints of each service by what they can do. Endpoints with one service name count together, as in DNS.
//!
//! An endpoint is unhealthy before its first check has passed, too. So an endpoint *fails* only if it was enabled until its check
//! failed, or if it has been unhealthy for [`START`]. Tasks of the services agent, and endpoints with `gossipd.monitor=false`, count
//! while they are usable, and never fail.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use gossipd_core::node::{Instant, Node};
use gossipd_core::record::network::{CHECK_FAILURE_LABEL, Cidr, Endpoint, EndpointName, EndpointState};
use gossipd_core::record::{Availability, NodeId, Status};
use gossipd_core::reserved::{MONITOR_LABEL, TASK_LABEL};
use gossipd_core::traffic::Offer;

/// The time for the first pass of a check. The services agent waits as long for a task.
pub(super) const START: Duration = Duration::from_secs(60);

/// Why the endpoints of a node are not usable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// They are still the last resort.
    Suspect,
    /// The node is drained, or has announced that it goes.
    Planned,
    Down,
}

/// The members whose enabled endpoints are not usable.
#[derive(Debug, Default)]
pub(in crate::agent) struct Absent(BTreeMap<NodeId, Absence>);

impl Absent {
    pub(in crate::agent) fn of(node: &Node) -> Self {
        let addresses = vec![Cidr::host(Ipv4Addr::LOCALHOST.into())];
        let enabled = Endpoint { state: EndpointState::Enabled, addresses, ..Endpoint::default() };
        let absent = node.members().into_iter().filter_map(|member| {
            let id = member.swim.identity.id;
            let absence = match node.offer(id, &enabled) {
                Some(Offer::Usable) => return None,
                Some(Offer::LastResort) => Absence::Suspect,
                None if member.availability() == Some(Availability::Drain) => Absence::Planned,
                None if member.status == Status::Down => Absence::Down,
                None => Absence::Planned,
            };
            Some((id, absence))
        });
        Self(absent.collect())
    }
}

/// How an endpoint has become unhealthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Onset {
    /// It was enabled, and its check has failed.
    Failure,
    /// It is new, an operator has enabled it, or its machine has booted.
    Start,
    /// Its check was failing already when this node got the endpoint.
    Unseen,
}

#[derive(Debug, Clone, Copy)]
struct Unhealthy {
    since: Instant,
    onset: Onset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Enabled {
    owner: NodeId,
    is_monitored: bool,
}

#[derive(Debug, Default)]
struct Service {
    /// In any state.
    endpoints: usize,
    /// Sorted.
    enabled: Vec<Enabled>,
    unhealthy: BTreeMap<EndpointName, Unhealthy>,
}

/// The endpoints of a service, without those that an operator has disabled or drained.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::agent) struct Tally {
    pub usable: usize,
    /// Enabled, on a suspect node.
    pub last_resort: usize,
    /// Their checks fail.
    pub failing: usize,
    /// The last of them to fail, and for how long it has been unhealthy.
    pub latest_failure: Option<(EndpointName, Duration)>,
    /// Their nodes are down.
    pub down: usize,
    pub starting: usize,
    /// They either fail or start: this node has not seen them for long enough.
    pub not_judged: usize,
}

#[derive(Debug)]
pub(in crate::agent) struct Services {
    by_name: BTreeMap<Box<str>, Service>,
    start: Duration,
}

fn is_monitored(endpoint: &Endpoint) -> bool {
    !endpoint.labels.contains_key(TASK_LABEL) && endpoint.labels.get(MONITOR_LABEL).is_none_or(|value| value != "false")
}

/// The state, if the endpoint could take traffic at all.
fn state_with_address(endpoint: &Endpoint) -> Option<EndpointState> {
    (!endpoint.addresses.is_empty()).then_some(endpoint.state)
}

impl Services {
    pub(super) const fn new(start: Duration) -> Self {
        Self { by_name: BTreeMap::new(), start }
    }

    /// `was_down`: the old record is from before an outage of its node.
    pub(in crate::agent) fn endpoint_changed(
        &mut self,
        now: Instant,
        name: EndpointName,
        old: Option<&Endpoint>,
        new: Option<&Endpoint>,
        was_down: bool,
    ) {
        let before = old.and_then(|old| self.remove(name, old));
        let Some(new) = new else { return };

        let has_failed = new.labels.contains_key(CHECK_FAILURE_LABEL);
        let onset = match old {
            Some(old) if has_failed && old.state == EndpointState::Enabled && !was_down => Onset::Failure,
            None if has_failed => Onset::Unseen,
            _ => Onset::Start,
        };
        self.insert(name, new, before.unwrap_or(Unhealthy { since: now, onset }));
    }

    fn insert(&mut self, name: EndpointName, endpoint: &Endpoint, if_unhealthy: Unhealthy) {
        let Some(service) = &endpoint.service else { return };
        let service = self.by_name.entry(service.name.as_str().into()).or_default();
        service.endpoints += 1;
        let is_monitored = is_monitored(endpoint);
        match state_with_address(endpoint) {
            Some(EndpointState::Enabled) => {
                let enabled = Enabled { owner: name.owner, is_monitored };
                let at = service.enabled.partition_point(|other| *other <= enabled);
                service.enabled.insert(at, enabled);
            }
            Some(EndpointState::Unhealthy) if is_monitored => _ = service.unhealthy.insert(name, if_unhealthy),
            _ => {}
        }
    }

    fn remove(&mut self, name: EndpointName, endpoint: &Endpoint) -> Option<Unhealthy> {
        let key = endpoint.service.as_ref()?.name.as_str();
        let service = self.by_name.get_mut(key)?;
        let enabled = Enabled { owner: name.owner, is_monitored: is_monitored(endpoint) };
        if state_with_address(endpoint) == Some(EndpointState::Enabled)
            && let Ok(at) = service.enabled.binary_search(&enabled)
        {
            service.enabled.remove(at);
        }
        let unhealthy = service.unhealthy.remove(&name);

        service.endpoints = service.endpoints.saturating_sub(1);
        if service.endpoints == 0 {
            self.by_name.remove(key);
        }
        unhealthy
    }

    pub(in crate::agent) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Whether a service has an endpoint that can fail.
    pub(in crate::agent) fn has_monitored(&self) -> bool {
        let has_some = |service: &Service| service.enabled.iter().any(|enabled| enabled.is_monitored);
        self.has_unhealthy() || self.by_name.values().any(has_some)
    }

    pub(in crate::agent) fn has_unhealthy(&self) -> bool {
        self.by_name.values().any(|service| !service.unhealthy.is_empty())
    }

    /// All services, by name.
    pub(in crate::agent) fn tallies(&self, absent: &Absent, now: Instant) -> Vec<(&str, Tally)> {
        self.by_name.iter().map(|(name, service)| (&**name, self.tally(service, absent, now))).collect()
    }

    fn tally(&self, service: &Service, absent: &Absent, now: Instant) -> Tally {
        let mut tally = Tally::default();
        for Enabled { owner, is_monitored } in &service.enabled {
            match absent.0.get(owner) {
                None => tally.usable += 1,
                Some(Absence::Suspect) => tally.last_resort += 1,
                Some(Absence::Down) => tally.down += usize::from(*is_monitored),
                Some(Absence::Planned) => {}
            }
        }
        for (name, Unhealthy { since, onset }) in &service.unhealthy {
            let age = now - *since;
            match (absent.0.get(&name.owner), onset) {
                (Some(Absence::Planned), _) => {}
                (Some(Absence::Down), _) => tally.down += 1,
                (_, Onset::Start) if age < self.start => tally.starting += 1,
                (_, Onset::Unseen) if age < self.start => tally.not_judged += 1,
                _ => {
                    tally.failing += 1;
                    if tally.latest_failure.is_none_or(|(_, shortest)| age < shortest) {
                        tally.latest_failure = Some((*name, age));
                    }
                }
            }
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::network::{self, EndpointId, NetworkId};

    use super::*;

    const OWNER: NodeId = NodeId::from_bytes([1; 16]);

    fn endpoint(word: &str) -> Option<Endpoint> {
        let (word, label) = word.split_once('+').unwrap_or((word, ""));
        let mut labels = BTreeMap::new();
        labels.extend((word == "failed").then(|| (CHECK_FAILURE_LABEL.to_owned(), "refused".to_owned())));
        labels.extend((label == "task").then(|| (TASK_LABEL.to_owned(), String::new())));
        labels.extend((label == "exempt").then(|| (MONITOR_LABEL.to_owned(), "false".to_owned())));
        Some(Endpoint {
            service: Some(network::Service { id: "web".into(), name: "web".into(), vip_v4: None, vip_v6: None }),
            state: if word == "failed" { EndpointState::Unhealthy } else { word.parse().ok()? },
            addresses: vec![Cidr::host(Ipv4Addr::LOCALHOST.into())],
            labels,
            ..Endpoint::default()
        })
    }

    /// Each change of the only endpoint is `SECOND STATE`. `*` marks the first change after an outage of its node. Returns what the
    /// endpoint counts as at the second `asked`.
    fn counted(changes: &str, absence: Option<Absence>, asked: u64) -> &'static str {
        let at = |second: u64| Instant::ZERO + Duration::from_secs(second);
        let name = EndpointName { network: NetworkId::HOST, owner: OWNER, id: EndpointId::from_bytes([2; 16]) };
        let mut services = Services::new(START);
        let mut old = None;
        for change in changes.split(", ") {
            let (second, word) = change.split_once(' ').unwrap();
            let new = endpoint(word.trim_end_matches('*'));
            let now = at(second.parse().unwrap());
            services.endpoint_changed(now, name, old.as_ref(), new.as_ref(), word.ends_with('*'));
            old = new;
        }
        let absent = Absent(absence.map(|absence| (OWNER, absence)).into_iter().collect());
        let Some((_, tally)) = services.tallies(&absent, at(asked)).pop() else { return "no service" };
        let Tally { usable, last_resort, failing, latest_failure: _, down, starting, not_judged } = tally;
        let words = ["usable", "last resort", "failing", "down", "starting", "not judged"];
        let counts = [usable, last_resort, failing, down, starting, not_judged];
        assert!(counts.iter().sum::<usize>() <= 1, "{counts:?}");
        counts.iter().position(|count| *count == 1).map_or("nothing", |at| words[at])
    }

    #[test]
    fn endpoint_fails_at_once_after_a_pass_and_otherwise_when_its_start_is_over() {
        for (changes, asked, expected) in [
            ("0 unhealthy, 1 enabled", 2, "usable"),
            ("0 unhealthy, 1 enabled, 5 failed", 5, "failing"),
            ("0 enabled, 5 failed, 6 failed", 7, "failing"),
            ("0 enabled, 5 failed, 6 enabled", 7, "usable"),
            ("0 unhealthy, 4 failed", 59, "starting"),
            ("0 unhealthy, 4 failed", 60, "failing"),
            ("0 unhealthy", 60, "failing"),
            ("0 failed", 59, "not judged"),
            ("0 failed", 60, "failing"),
            ("0 enabled, 100 unhealthy, 104 failed", 159, "starting"),
            ("0 enabled, 100 failed*", 159, "starting"),
            ("0 enabled, 5 failed, 6 disabled", 100, "nothing"),
            ("0 enabled, 5 failed, 6 disabled, 100 unhealthy, 104 failed", 159, "starting"),
            ("0 enabled, 5 failed, 6 removed", 100, "no service"),
            ("0 enabled+task", 100, "usable"),
            ("0 enabled+task, 5 failed+task", 100, "nothing"),
            ("0 enabled+exempt, 5 failed+exempt", 100, "nothing"),
        ] {
            assert_eq!(counted(changes, None, asked), expected, "{changes}, asked at {asked}");
        }
    }

    #[test]
    fn endpoint_of_a_drained_node_does_not_count_and_that_of_a_down_node_has_no_failing_check() {
        for (changes, absence, expected) in [
            ("0 enabled", Absence::Suspect, "last resort"),
            ("0 enabled", Absence::Planned, "nothing"),
            ("0 enabled", Absence::Down, "down"),
            ("0 enabled+task", Absence::Down, "nothing"),
            ("0 enabled, 1 failed", Absence::Suspect, "failing"),
            ("0 enabled, 1 failed", Absence::Planned, "nothing"),
            ("0 enabled, 1 failed", Absence::Down, "down"),
        ] {
            assert_eq!(counted(changes, Some(absence), 100), expected, "{changes}, {absence:?}");
        }
    }
}
