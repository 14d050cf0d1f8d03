//! The one rule for the state of a registered service: [`Tally::state`]. `status`, the page, the metrics and `gossipctl notify` follow it.
//! Endpoints with one service name count together, as in DNS.
//!
//! An endpoint is unhealthy before its first check has passed, too. So an endpoint *fails* only if it was enabled until its check
//! failed, or if it has been unhealthy for [`RebootTimes::start`]. Tasks of the services agent, and endpoints with `gossipd.monitor=false`, count
//! while they are usable, and never fail. An unhealthy endpoint with an enabled [alternative](Server) does not count.
//!
//! Three things are remembered, as no table has them:
//! - A service is *gone* if its last endpoint in use has ended. An endpoint is *in use* unless it is disabled, or its node is drained.
//! - A service that a reboot has stopped is awaited: see [`super::reboots`].
//! - A sync does not bring the tables of a node that has been down for a minute. So after a restart, its endpoints are *recalled* from the disk.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_client::api::RegisteredState;
use gossipd_core::node::{Instant, Member, Node, Now};
use gossipd_core::record::network::{CHECK_FAILURE_LABEL, Endpoint, EndpointName, EndpointState};
use gossipd_core::record::{NodeId, Status};
use gossipd_core::reserved::{MONITOR_LABEL, RebootTimes, Silence, TASK_LABEL};
use gossipd_core::traffic::Server;
use gossipd_core::wire::endpoint_delta::Scope;

use super::gone::Gone;
use super::owners::{Absence, Absent, host, is_drained};
use super::reboots::{Reboots, Whereabouts};
use super::tags::{Holder, Tags};
use crate::agent::storage::outages::{Outages, StoredDown, StoredGone};

/// The tables of a node have arrived so long after its return, or `tables-behind` says why not.
const TABLES_MS: u64 = 10_000;
/// The time for another endpoint to take over a tag whose check fails.
const SWITCHOVER: Duration = Duration::from_secs(10);
/// Pairs of a service and a node that is down on the disk, at most.
const DOWN_MAX: usize = 1_000;

/// A service that is gone, or not back.
pub(in crate::agent) type Ended = StoredGone;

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
    server: Option<Server>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Enabled {
    owner: NodeId,
    server: Option<Server>,
    is_monitored: bool,
}

#[derive(Debug, Default)]
struct Service {
    /// In any state.
    endpoints: usize,
    /// Those of them that are tasks of the services agent.
    tasks: usize,
    /// Those of them that a label exempts.
    exempt: usize,
    /// Sorted.
    enabled: Vec<Enabled>,
    unhealthy: BTreeMap<EndpointName, Unhealthy>,
}

impl Service {
    /// The nodes of its endpoints that are not disabled.
    fn owners(&self) -> impl Iterator<Item = NodeId> {
        self.enabled.iter().map(|enabled| enabled.owner).chain(self.unhealthy.keys().map(|name| name.owner))
    }

    /// The nodes of its endpoints that can fail.
    fn monitored_owners(&self) -> impl Iterator<Item = NodeId> {
        let enabled = self.enabled.iter().filter(|enabled| enabled.is_monitored).map(|enabled| enabled.owner);
        enabled.chain(self.unhealthy.keys().map(|name| name.owner))
    }

    fn has_enabled(&self, owner: NodeId, server: Server) -> bool {
        self.enabled.binary_search_by_key(&(owner, Some(server)), |enabled| (enabled.owner, enabled.server)).is_ok()
    }

    fn is_in_use(&self, node: &Node) -> bool {
        self.owners().any(|owner| node.member(owner).is_some_and(|member| !is_drained(&member)))
    }
}

/// Endpoints that only the disk knows.
#[derive(Debug)]
struct Recalled {
    stored: StoredDown,
    /// This process has seen their node down. Otherwise they may have ended in order, long ago.
    is_confirmed: bool,
}

/// The endpoints of a service, without those that an operator has disabled.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::agent) struct Tally {
    pub usable: usize,
    /// Enabled, on a suspect node.
    pub last_resort: usize,
    /// Their nodes are going or returning.
    pub in_transit: usize,
    /// Their checks fail.
    pub failing: usize,
    /// The last of them to fail, and for how long it has been unhealthy.
    pub latest_failure: Option<(EndpointName, Duration)>,
    pub failing_on: BTreeSet<NodeId>,
    /// Their nodes are down.
    pub down: usize,
    pub down_on: BTreeSet<NodeId>,
    pub starting: usize,
    /// They either fail or start: this node has not seen them for long enough.
    pub not_judged: usize,
    pub drained_on: BTreeSet<NodeId>,
    pub has_exempt: bool,
    /// The services agent judges the service.
    pub has_only_tasks: bool,
}

impl Tally {
    pub(in crate::agent) const fn failed(&self) -> usize {
        self.failing + self.down
    }

    /// Whether it may be down, and this node cannot tell yet.
    pub(in crate::agent) fn is_not_judged(&self) -> bool {
        self.not_judged > 0 && self.state() == RegisteredState::Starting
    }

    pub(in crate::agent) fn state(&self) -> RegisteredState {
        use RegisteredState as State;
        let first_that_holds = [
            (self.usable > 0 && self.failed() == 0, State::Ready),
            (self.usable > 0, State::Degraded),
            (self.last_resort > 0, State::Suspect),
            (self.failed() > 0, State::Down),
            (self.in_transit > 0, State::Suspect),
            (self.starting + self.not_judged > 0, State::Starting),
            (!self.drained_on.is_empty(), State::Drained),
            (self.has_exempt, State::Exempt),
        ];
        first_that_holds.into_iter().find(|(holds, _)| *holds).map_or(State::Disabled, |(_, state)| state)
    }

    /// Counts endpoints that can fail, if their node is the reason why they do not serve. Returns whether it is.
    fn count_absent(&mut self, owner: NodeId, absent: &Absent, endpoints: usize) -> bool {
        match absent.0.get(&owner) {
            None | Some(Absence::Suspect) => return false,
            Some(Absence::InTransit) => self.in_transit += endpoints,
            Some(Absence::Drained) => _ = self.drained_on.insert(owner),
            Some(Absence::Down) => {
                self.down += endpoints;
                self.down_on.insert(owner);
            }
        }
        true
    }
}

#[derive(Debug)]
pub(in crate::agent) struct Services {
    by_name: BTreeMap<Box<str>, Service>,
    recalled: BTreeMap<Box<str>, Vec<Recalled>>,
    /// Since when nodes were down before the start. The member list counts from the start.
    down_since_ms: BTreeMap<NodeId, u64>,
    gone: Gone,
    reboots: Reboots,
    tags: Tags,
    /// The time for the first pass of a check. The services agent waits as long for a task.
    start: Duration,
}

fn service_of(endpoint: &Endpoint) -> Option<&str> {
    endpoint.service.as_ref().map(|service| service.name.as_str())
}

fn is_task(endpoint: &Endpoint) -> bool {
    endpoint.labels.contains_key(TASK_LABEL)
}

fn is_exempt(endpoint: &Endpoint) -> bool {
    endpoint.labels.get(MONITOR_LABEL).is_some_and(|value| value == "false")
}

fn is_monitored(endpoint: &Endpoint) -> bool {
    gossipd_core::reserved::is_monitored(&endpoint.labels)
}

/// The state, if the endpoint could take traffic at all.
fn state_with_address(endpoint: &Endpoint) -> Option<EndpointState> {
    (!endpoint.addresses.is_empty()).then_some(endpoint.state)
}

impl Services {
    pub(super) fn new(times: RebootTimes, stored: Outages) -> Self {
        let mut services = Self {
            by_name: BTreeMap::new(),
            recalled: BTreeMap::new(),
            down_since_ms: BTreeMap::new(),
            gone: Gone::default(),
            reboots: Reboots::new(times, stored.awaited),
            tags: Tags::recall(stored.tags),
            start: times.start,
        };
        for stored in stored.down.into_iter().take(DOWN_MAX) {
            services.down_since_ms.insert(stored.node, stored.since_ms);
            let of_service = services.recalled.entry(stored.service.as_str().into()).or_default();
            of_service.push(Recalled { stored, is_confirmed: false });
        }
        for gone in stored.gone {
            services.gone.insert(gone);
        }
        services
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
        self.tags.endpoint_changed(name, old, new);
        let before = old.and_then(|old| self.remove(name, old));
        let Some(new) = new else { return };

        let has_failed =
            new.labels.contains_key(CHECK_FAILURE_LABEL) && Silence::of(&new.labels) != Some(Silence::Starting);
        let onset = match old {
            Some(old) if has_failed && old.state == EndpointState::Enabled && !was_down => Onset::Failure,
            None if has_failed => Onset::Unseen,
            _ => Onset::Start,
        };
        self.insert(name, new, before.unwrap_or(Unhealthy { since: now, onset, server: None }));
    }

    /// An endpoint may have left its service. Follows [`Self::endpoint_changed`].
    pub(in crate::agent) fn note_end(
        &mut self,
        node: &Node,
        now: Now,
        name: EndpointName,
        old: &Endpoint,
        new: Option<&Endpoint>,
        was_down: bool,
    ) {
        let Some(service) = service_of(old) else { return };
        let could_fail =
            is_monitored(old) && state_with_address(old).is_some_and(|state| state != EndpointState::Disabled);
        if let Some(new) = new
            && service_of(new) == Some(service)
        {
            if new.state != EndpointState::Disabled || !is_monitored(new) {
                self.reboots.take_stop(name);
            } else if could_fail && node.member(name.owner).is_some_and(|owner| owner.is_shutting_down()) {
                self.reboots.note_stop(name, now.unix_ms);
            }
            return;
        }

        let stopped_ms = self.reboots.take_stop(name);
        if !could_fail && stopped_ms.is_none() {
            return;
        }

        // An operator who removes a node, or lets it leave, gives up its services.
        let Some(owner) = node.member(name.owner) else { return };
        let is_given_up =
            owner.status == Status::Left || (was_down && !owner.status.is_up()) || node.removal(name.owner).is_some();
        // A node that detaches from a network drops its endpoints, though they go on.
        let is_seen = node.endpoints().holds(Scope::Network(name.network));
        if !is_seen || is_given_up || self.is_in_use(node, service) {
            return;
        }

        let at_ms = stopped_ms.unwrap_or(now.unix_ms);
        let end =
            StoredGone { service: service.to_owned(), node: name.owner, host: host(&owner), at_ms, rebooted_ms: None };
        if stopped_ms.is_some() {
            self.reboots.insert(end);
        } else if !is_drained(&owner) {
            self.gone.insert(end);
        }
    }

    /// An endpoint has been registered, or taken into use. Even a disabled endpoint shows that the service is looked after.
    pub(in crate::agent) fn note_begin(&mut self, old: Option<&Endpoint>, new: &Endpoint) {
        let Some(service) = service_of(new) else { return };
        if old.is_none_or(|old| service_of(old) != Some(service) || old.state != new.state) {
            self.gone.remove(service);
            self.reboots.remove(service);
        }
    }

    fn is_in_use(&self, node: &Node, service: &str) -> bool {
        self.by_name.get(service).is_some_and(|service| service.is_in_use(node))
    }

    fn insert(&mut self, name: EndpointName, endpoint: &Endpoint, if_unhealthy: Unhealthy) {
        let Some(key) = service_of(endpoint) else { return };
        if let Some(recalled) = self.recalled.get_mut(key) {
            recalled.retain(|recalled| recalled.stored.node != name.owner);
        }

        let service = self.by_name.entry(key.into()).or_default();
        service.endpoints += 1;
        service.tasks += usize::from(is_task(endpoint));
        service.exempt += usize::from(is_exempt(endpoint));
        let is_monitored = is_monitored(endpoint);
        let server = Server::of((name.owner, name.network), endpoint);
        match state_with_address(endpoint) {
            Some(EndpointState::Enabled) => {
                let enabled = Enabled { owner: name.owner, server, is_monitored };
                let at = service.enabled.partition_point(|other| *other <= enabled);
                service.enabled.insert(at, enabled);
            }
            Some(EndpointState::Unhealthy) if is_monitored => {
                _ = service.unhealthy.insert(name, Unhealthy { server, ..if_unhealthy })
            }
            _ => {}
        }
    }

    fn remove(&mut self, name: EndpointName, endpoint: &Endpoint) -> Option<Unhealthy> {
        let key = service_of(endpoint)?;
        let service = self.by_name.get_mut(key)?;
        let server = Server::of((name.owner, name.network), endpoint);
        let enabled = Enabled { owner: name.owner, server, is_monitored: is_monitored(endpoint) };
        if state_with_address(endpoint) == Some(EndpointState::Enabled)
            && let Ok(at) = service.enabled.binary_search(&enabled)
        {
            service.enabled.remove(at);
        }
        let unhealthy = service.unhealthy.remove(&name);

        service.endpoints = service.endpoints.saturating_sub(1);
        service.tasks = service.tasks.saturating_sub(is_task(endpoint).into());
        service.exempt = service.exempt.saturating_sub(is_exempt(endpoint).into());
        if service.endpoints == 0 {
            self.by_name.remove(key);
        }
        unhealthy
    }

    /// Forgets what no longer holds. Comes before each question.
    pub(in crate::agent) fn review(&mut self, node: &Node, now: Now) {
        self.down_since_ms.retain(|id, _| node.member(*id).is_none_or(|member| member.status == Status::Down));
        // Some seconds after its start, a node lists the members that only its disk knows.
        let known = LazyCell::new(|| node.known_members());
        let is_forgotten = |id: NodeId| known.iter().all(|known| known.meta.head.owner != id);
        for Recalled { stored, is_confirmed } in self.recalled.values_mut().flatten() {
            let is_over = match node.member(stored.node) {
                None => is_forgotten(stored.node),
                Some(owner) if owner.status == Status::Left => true,
                Some(owner) if owner.status == Status::Down => {
                    *is_confirmed = true;
                    false
                }
                Some(owner) if now.unix_ms.abs_diff(owner.since_ms) < TABLES_MS => false,
                Some(owner) => {
                    // The node is back without these endpoints.
                    if *is_confirmed && !is_drained(&owner) {
                        let service = stored.service.clone();
                        self.gone.insert(StoredGone {
                            service,
                            node: stored.node,
                            host: host(&owner),
                            at_ms: owner.since_ms,
                            rebooted_ms: None,
                        });
                    }
                    true
                }
            };
            if is_over {
                stored.endpoints = 0;
            }
        }
        self.recalled.retain(|_, recalled| {
            recalled.retain(|recalled| recalled.stored.endpoints > 0);
            !recalled.is_empty()
        });

        let is_in_use = |service: &str| self.by_name.get(service).is_some_and(|service| service.is_in_use(node));
        let is_back = |service: &str| is_in_use(service) || self.recalled.contains_key(service);
        let whereabouts = |id| match node.member(id) {
            _ if node.removal(id).is_some() => Whereabouts::GivenUp,
            None if is_forgotten(id) => Whereabouts::GivenUp,
            Some(owner) if owner.status.is_up() && !owner.is_shutting_down() && !is_drained(&owner) => {
                Whereabouts::Back
            }
            _ => Whereabouts::Away,
        };
        for gone in self.reboots.review(now.unix_ms, is_back, whereabouts) {
            self.gone.insert(gone);
        }
        self.gone.tidy(now.unix_ms, is_back);

        let absent = LazyCell::new(|| Absent::of(node));
        let has_ended = |name: EndpointName| match node.member(name.owner) {
            None => is_forgotten(name.owner),
            Some(owner) if owner.status == Status::Left => true,
            Some(owner) => owner.status.is_up() && now.unix_ms.abs_diff(owner.since_ms) >= TABLES_MS,
        };
        self.tags.review(|name| !absent.0.contains_key(&name.owner), has_ended);
    }

    /// Since when a member that is down has been so.
    pub(in crate::agent) fn down_since_ms(&self, member: &Member) -> u64 {
        self.down_since_ms.get(&member.swim.identity.id).copied().unwrap_or(member.since_ms)
    }

    /// What the next process has to know.
    pub(in crate::agent) fn to_store(&self, node: &Node) -> Outages {
        let mut down: Vec<_> = self.recalled.values().flatten().map(|recalled| recalled.stored.clone()).collect();
        if node.count_by_status().get(&Status::Down).is_some_and(|count| *count > 0) {
            let members = node.members().into_iter().filter(|member| member.status == Status::Down);
            let since: BTreeMap<_, _> =
                members.map(|member| (member.swim.identity.id, self.down_since_ms(&member))).collect();
            for (name, service) in &self.by_name {
                let mut owners: Vec<_> =
                    service.monitored_owners().filter_map(|owner| since.get_key_value(&owner)).collect();
                owners.sort_unstable();
                down.extend(owners.chunk_by(|a, b| a == b).filter_map(|same| {
                    let &(&node, &since_ms) = same.first()?;
                    let endpoints = u16::try_from(same.len()).unwrap_or(u16::MAX);
                    Some(StoredDown { service: name.to_string(), node, endpoints, since_ms })
                }));
            }
        }
        if down.len() > DOWN_MAX {
            // Services that other endpoints still serve are the first to be left out.
            let absent = Absent::of(node);
            let is_served =
                |service: &Service| service.enabled.iter().any(|enabled| !absent.0.contains_key(&enabled.owner));
            down.sort_by_cached_key(|stored| self.by_name.get(stored.service.as_str()).is_some_and(is_served));
            down.truncate(DOWN_MAX);
        }
        let gone = self.gone().into_iter().cloned().collect();
        let is_down = |name: EndpointName| node.owner_down_since_ms(name.owner).is_some();
        Outages {
            down,
            gone,
            awaited: self.reboots.awaited().cloned().collect(),
            tags: self.tags.to_store(is_down),
            servers: Vec::new(),
        }
    }

    pub(in crate::agent) fn is_empty(&self) -> bool {
        self.by_name.is_empty() && self.recalled.is_empty() && self.gone.is_empty() && self.reboots.is_empty()
    }

    /// The nodes of all endpoints that are not disabled.
    pub(in crate::agent) fn serving_nodes(&self) -> BTreeSet<NodeId> {
        self.by_name.values().flat_map(Service::owners).collect()
    }

    /// Whether a service can be down or gone.
    pub(in crate::agent) fn has_monitored(&self) -> bool {
        let has_some = |service: &Service| service.monitored_owners().next().is_some();
        let remembers_some = !self.recalled.is_empty() || !self.gone.is_empty() || !self.reboots.is_empty();
        remembers_some || self.by_name.values().any(has_some)
    }

    /// The latest comes first.
    pub(in crate::agent) fn gone(&self) -> Vec<&Ended> {
        self.gone.list()
    }

    /// The services that are still missing a minute after the reboot of their node, and are not gone yet.
    pub(in crate::agent) fn not_back(&self, now: Now) -> impl Iterator<Item = &Ended> {
        self.reboots.not_back(now.unix_ms)
    }

    /// A service that is gone has a tally, too, if it still has endpoints that are not in use.
    pub(in crate::agent) fn is_gone(&self, service: &str) -> bool {
        self.gone.contains(service)
    }

    /// All services with endpoints, by name.
    pub(in crate::agent) fn tallies(&self, absent: &Absent, now: Instant) -> BTreeMap<&str, Tally> {
        let mut tallies: BTreeMap<_, _> =
            self.by_name.iter().map(|(name, service)| (&**name, self.tally(service, absent, now))).collect();
        for Recalled { stored, .. } in self.recalled.values().flatten() {
            let tally = tallies.entry(stored.service.as_str()).or_default();
            tally.has_only_tasks = false;
            if !tally.count_absent(stored.node, absent, stored.endpoints.into()) {
                tally.not_judged += usize::from(stored.endpoints);
            }
        }
        tallies
    }

    /// All tags that have had a usable endpoint, by service and tag. Only their [holders](super::tags) count.
    pub(in crate::agent) fn tag_tallies(&self, absent: &Absent, now: Instant) -> BTreeMap<&str, Vec<(&str, Tally)>> {
        let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((service, tag), holders) in self.tags.iter() {
            let mut held = Service { endpoints: holders.len(), ..Service::default() };
            for (name, holder) in holders {
                match *holder {
                    Holder::Enabled { is_monitored } => {
                        held.enabled.push(Enabled { owner: name.owner, server: None, is_monitored })
                    }
                    Holder::Out => {
                        let unhealthy = self.by_name.get(service).and_then(|all| all.unhealthy.get(name));
                        held.unhealthy.extend(unhealthy.map(|unhealthy| (*name, *unhealthy)));
                    }
                    Holder::Recalled => {
                        _ = held.unhealthy.insert(*name, Unhealthy { since: now, onset: Onset::Unseen, server: None })
                    }
                }
            }

            let mut tally = self.tally(&held, absent, now);
            if tally.latest_failure.is_some_and(|(_, age)| age < SWITCHOVER) {
                tally = Tally { usable: tally.usable, in_transit: 1, ..Tally::default() };
            }
            by_service.entry(&**service).or_default().push((&**tag, tally));
        }
        by_service
    }

    fn tally(&self, service: &Service, absent: &Absent, now: Instant) -> Tally {
        let has_only_tasks = service.tasks == service.endpoints;
        let mut tally = Tally { has_exempt: service.exempt > 0, has_only_tasks, ..Tally::default() };
        for Enabled { owner, is_monitored, .. } in &service.enabled {
            match absent.0.get(owner) {
                None => tally.usable += 1,
                Some(Absence::Suspect) => tally.last_resort += 1,
                Some(_) if *is_monitored => _ = tally.count_absent(*owner, absent, 1),
                Some(_) => {}
            }
        }
        for (name, Unhealthy { since, onset, server }) in &service.unhealthy {
            let has_alternative = server.is_some_and(|server| service.has_enabled(name.owner, server));
            if has_alternative || tally.count_absent(name.owner, absent, 1) {
                continue;
            }
            let age = now - *since;
            match onset {
                Onset::Start if age < self.start => tally.starting += 1,
                Onset::Unseen if age < self.start => tally.not_judged += 1,
                _ => {
                    tally.failing += 1;
                    tally.failing_on.insert(name.owner);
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
    use std::net::Ipv4Addr;

    use gossipd_core::record::network::{self, Cidr, EndpointId, NetworkId};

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
        let mut services = Services::new(RebootTimes::DEFAULT, Outages::default());
        let mut old = None;
        for change in changes.split(", ") {
            let (second, word) = change.split_once(' ').unwrap();
            let new = endpoint(word.trim_end_matches('*'));
            let now = at(second.parse().unwrap());
            services.endpoint_changed(now, name, old.as_ref(), new.as_ref(), word.ends_with('*'));
            old = new;
        }
        let absent = Absent(absence.map(|absence| (OWNER, absence)).into_iter().collect());
        let Some((_, tally)) = services.tallies(&absent, at(asked)).pop_last() else { return "no service" };
        let Tally { usable, last_resort, failing, down, starting, not_judged, .. } = tally;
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
            ("0 enabled", Absence::Drained, "nothing"),
            ("0 enabled", Absence::InTransit, "nothing"),
            ("0 enabled", Absence::Down, "down"),
            ("0 enabled+task", Absence::Down, "nothing"),
            ("0 enabled, 1 failed", Absence::Suspect, "failing"),
            ("0 enabled, 1 failed", Absence::Drained, "nothing"),
            ("0 enabled, 1 failed", Absence::Down, "down"),
        ] {
            assert_eq!(counted(changes, Some(absence), 100), expected, "{changes}, {absence:?}");
        }
    }

    #[test]
    fn best_endpoint_decides_the_state_of_a_service() {
        use RegisteredState as State;
        let none = Tally::default;
        for (tally, expected) in [
            (Tally { usable: 1, starting: 1, ..none() }, State::Ready),
            (Tally { usable: 1, failing: 1, ..none() }, State::Degraded),
            (Tally { usable: 1, down: 1, ..none() }, State::Degraded),
            (Tally { last_resort: 1, down: 1, ..none() }, State::Suspect),
            (Tally { in_transit: 1, ..none() }, State::Suspect),
            (Tally { down: 1, starting: 1, drained_on: [OWNER].into(), ..none() }, State::Down),
            (Tally { failing: 1, has_exempt: true, ..none() }, State::Down),
            (Tally { not_judged: 1, drained_on: [OWNER].into(), ..none() }, State::Starting),
            (Tally { drained_on: [OWNER].into(), ..none() }, State::Drained),
            (Tally { has_exempt: true, ..none() }, State::Exempt),
            (none(), State::Disabled),
        ] {
            assert_eq!(tally.state(), expected, "{tally:?}");
        }
    }
}
