//! Which alerts an announced shutdown silences during its [`Grace`] period. Pure.
//!
//! It silences its node while that is away, and the registered services of that node. If the node ran a service, it also silences the
//! services of containers on any node that were up before it, and failed while the node was away or while a service that it has stopped
//! was still down: a web server fails its health check some time after its database has gone.
//!
//! The silence of a service ends when the service has been up again. For a crash loop that takes a minute, as its tasks serve for a moment
//! after each start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_core::reserved::{Grace, RebootTimes};

use super::alerts::{Alert, Key, Tasks};
use super::classes::Kind;
use super::snapshot::{Snapshot, Standing};
use crate::api::{ContainerService, ContainerState, RegisteredState};
use crate::record::{NodeId, Status};

/// A manager sees a failed task so much later than the return of a node.
const LAG: Duration = Duration::from_secs(5);
/// A registered service is up again after this time. A node returns with its stored endpoints, until their checks fail or their leases end.
const PROVEN: Duration = Duration::from_secs(10);
/// A shutdown may stop the services of a node so long before it is announced.
const STOPPING: Duration = Duration::from_secs(30);
/// Shutdowns in a post, at most.
const SHARED_MAX: usize = 32;

/// How a shutdown has affected a service of containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    NoneYet,
    /// The agent has not answered, as on a manager that reboots.
    Unseen,
    Failed,
    /// It has served again, but no task has stayed up yet.
    Recovering,
}

#[derive(Debug)]
struct Shutdown {
    grace: Grace,
    /// The services of containers that it silences. `None`: all, as this notifier has not seen which were up.
    containers: Option<BTreeMap<String, Effect>>,
    /// The registered services that were usable before it.
    registered: BTreeSet<String>,
    /// The services that have failed while the node was away, and are still down.
    stopped: BTreeSet<String>,
    /// When there was last such a service.
    disturbed: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Silences {
    shutdowns: BTreeMap<NodeId, Shutdown>,
    /// The services of containers that were up when the agent last answered.
    up: Option<BTreeSet<String>>,
    /// The registered services that were usable in the last snapshot.
    usable: BTreeSet<String>,
    /// When nodes last ran a service, within [`STOPPING`].
    served: BTreeMap<NodeId, Duration>,
    /// The other nodes.
    idle: BTreeSet<NodeId>,
    /// During shutdowns: since when each registered service has been usable.
    usable_since: BTreeMap<String, Duration>,
    /// During shutdowns: when each registered service had last been usable for [`PROVEN`].
    proven: BTreeMap<String, Duration>,
}

/// Whether a task serves, or none has to. `is_stable` does not prove that: after an exit with status 0, it holds until a task fails.
fn is_up(service: &ContainerService) -> bool {
    let needs_no_task = service.wanted == 0 || service.state == ContainerState::Complete;
    needs_no_task || (service.serving > 0 && service.crash_loop.is_none())
}

/// The same, or it rests between two runs.
fn is_well(service: &ContainerService) -> bool {
    is_up(service) || (service.is_stable && service.state != ContainerState::Down)
}

impl Shutdown {
    const fn new(grace: Grace, containers: Option<BTreeMap<String, Effect>>, registered: BTreeSet<String>) -> Self {
        Self { grace, containers, registered, stopped: BTreeSet::new(), disturbed: None }
    }

    /// `usable`: the registered services that are usable now. Follows [`Self::follow_containers`].
    fn follow_stopped(&mut self, now: Duration, snapshot: &Snapshot, usable: &BTreeSet<String>) {
        // A node returns with its stored endpoints, so a registered service may look usable for a moment.
        if self.grace.was_away(now, PROVEN) {
            self.stopped.extend(self.registered.difference(usable).cloned());
        }
        if self.grace.was_away(now, LAG) {
            let failed = self.containers.iter().flatten().filter(|(_, effect)| **effect == Effect::Failed);
            self.stopped.extend(failed.map(|(name, _)| name.clone()));
        }
        if snapshot.services.containers.is_some() {
            self.stopped.retain(|name| match snapshot.container(name) {
                Some(service) => !is_up(service),
                None => self.registered.contains(name) && !usable.contains(name),
            });
        }
        if !self.stopped.is_empty() {
            self.disturbed = Some(now);
        }
    }

    fn follow_containers(&mut self, now: Duration, snapshot: &Snapshot) {
        let is_away = self.grace.was_away(now, LAG) || self.disturbed.is_some_and(|last| now < last + LAG);
        let Some(services) = &snapshot.services.containers else {
            if is_away {
                for effect in self.containers.iter_mut().flat_map(BTreeMap::values_mut) {
                    *effect = Effect::Unseen.max(*effect);
                }
            }
            return;
        };

        let all = || services.iter().map(|service| (service.name.clone(), Effect::Unseen)).collect();
        self.containers.get_or_insert_with(all).retain(|name, effect| {
            let Some(service) = snapshot.container(name) else { return false };
            let (next, stays) = match (*effect, is_up(service)) {
                (Effect::Failed | Effect::Recovering, true) => (Effect::Recovering, !service.is_stable),
                (Effect::Recovering, false) => (Effect::Recovering, true),
                (Effect::Failed | Effect::Unseen, false) => (Effect::Failed, true),
                (Effect::NoneYet, false) => (Effect::Failed, is_away),
                (Effect::NoneYet | Effect::Unseen, true) => (Effect::NoneYet, is_away),
            };
            *effect = next;
            stays
        });
    }
}

impl Silences {
    /// The shutdowns whose time is not over, each with its end as a Unix time. The notifier of a rebooted node learns them from posts.
    pub(super) fn to_share(&self, now: Duration) -> Vec<(NodeId, u64)> {
        let current = self.shutdowns.iter().filter(|(_, shutdown)| now < shutdown.grace.until);
        current.take(SHARED_MAX).map(|(id, shutdown)| (*id, shutdown.grace.until.as_secs())).collect()
    }

    /// Takes shutdowns that were announced before this process started. None ends later than `latest`, whatever the clocks say.
    pub(super) fn learn(&mut self, shared: &[(NodeId, u64)], latest: Duration) {
        for (id, until) in shared.iter().take(SHARED_MAX) {
            let until = Duration::from_secs(*until).min(latest);
            self.shutdowns.entry(*id).or_insert(Shutdown::new(Grace { until, returned: None }, None, BTreeSet::new()));
        }
    }

    /// Takes a snapshot.
    pub(super) fn follow(&mut self, now: Duration, snapshot: &Snapshot, times: RebootTimes) {
        for (id, member) in &snapshot.members {
            match (self.shutdowns.get_mut(id), member.is_shutting_down()) {
                (Some(Shutdown { grace: Grace { returned: None, .. }, .. }), true) | (None, false) => {}
                (_, true) => {
                    let containers =
                        self.up.as_ref().map(|up| up.iter().map(|name| (name.clone(), Effect::NoneYet)).collect());
                    let grace = Grace::begin(now, times);
                    // A node that reboots twice has no task the second time, and its services are still down.
                    let shutdown = match self.shutdowns.remove(id) {
                        Some(first) if !first.stopped.is_empty() => Shutdown { grace, ..first },
                        _ if self.idle.contains(id) => Shutdown::new(grace, Some(BTreeMap::new()), BTreeSet::new()),
                        _ => Shutdown::new(grace, containers, self.usable.clone()),
                    };
                    self.shutdowns.insert(*id, shutdown);
                }
                // It has returned, and has failed since. A node that has not synced lists all others as down.
                (Some(_), false) if member.status == Status::Down => {
                    if snapshot.standing != Standing::NotSynced {
                        self.shutdowns.remove(id);
                    }
                }
                (Some(shutdown), false) => shutdown.grace.follow(now, false, times),
            }
        }
        // A node that stays away must not get its time again.
        let may_be_listed = |id: &NodeId| !snapshot.is_settled() || snapshot.members.contains_key(id);
        self.shutdowns.retain(|id, Shutdown { grace, .. }| {
            !grace.is_over(now, times) || (grace.returned.is_none() && may_be_listed(id))
        });

        self.note_usable(now, snapshot);
        for shutdown in self.shutdowns.values_mut().filter(|shutdown| !shutdown.grace.is_over(now, times)) {
            shutdown.follow_containers(now, snapshot);
            shutdown.follow_stopped(now, snapshot, &self.usable);
        }
        if let Some(services) = &snapshot.services.containers {
            self.up =
                Some(services.iter().filter(|service| is_well(service)).map(|service| service.name.clone()).collect());
        }
        self.follow_registered(now, times);
    }

    fn note_usable(&mut self, now: Duration, snapshot: &Snapshot) {
        let is_usable = |state| matches!(state, RegisteredState::Ready | RegisteredState::Degraded);
        self.usable =
            snapshot.registered_names().filter(|(_, state)| is_usable(*state)).map(|(name, _)| name).collect();

        let Some(serving) = &snapshot.services.serving_nodes else { return };
        self.served.retain(|_, last| now < *last + STOPPING);
        self.served.extend(serving.iter().map(|node| (*node, now)));
        self.idle = snapshot.members.keys().filter(|node| !self.served.contains_key(node)).copied().collect();
    }

    fn follow_registered(&mut self, now: Duration, times: RebootTimes) {
        let earlier = std::mem::take(&mut self.usable_since);
        if self.shutdowns.values().all(|shutdown| shutdown.grace.is_over(now, times)) {
            self.proven.clear();
            return;
        }

        for name in &self.usable {
            let since = earlier.get(name).copied().unwrap_or(now);
            self.usable_since.insert(name.clone(), since);
            if since + PROVEN <= now {
                self.proven.insert(name.clone(), now);
            }
        }
    }

    pub(super) fn covers(&self, now: Duration, key: &Key, alert: &Alert, times: RebootTimes) -> bool {
        let mut current = self.shutdowns.iter().filter(|(_, shutdown)| !shutdown.grace.is_over(now, times));
        current.any(|(id, shutdown)| {
            let is_its_node = alert.nodes.contains(id);
            match key.kind {
                Kind::ServiceDown if alert.tasks.is_some() => {
                    let has_failed = |silenced: &BTreeMap<String, Effect>| match silenced.get(&key.id) {
                        Some(Effect::Failed) => true,
                        Some(Effect::Recovering) => alert.tasks == Some(Tasks::StayUp),
                        Some(Effect::NoneYet | Effect::Unseen) | None => false,
                    };
                    (is_its_node && shutdown.grace.returned.is_none())
                        || shutdown.containers.as_ref().is_none_or(has_failed)
                }
                Kind::ServiceDown | Kind::ServiceGone => {
                    let proven = self.proven.get(&key.id).copied().unwrap_or_default();
                    is_its_node && shutdown.grace.was_away(proven, PROVEN)
                }
                Kind::Daemon | Kind::ServicesUnwatched => {
                    is_its_node && !shutdown.grace.has_started(now, RebootTimes::DEFAULT)
                }
                _ => is_its_node && shutdown.grace.returned.is_none(),
            }
        })
    }
}
