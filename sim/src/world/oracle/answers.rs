//! Judges what nodes say about services by what runs in the world, and not by the tables of any node: a trusted view, and each answer,
//! lacks nothing that has been running and reachable for a while, and has nothing that ended a while ago.
//!
//! | when | what must hold |
//! |---|---|
//! | both daemons have run for [`CALM_US`], and nothing but their disks has troubled them or their path | the answer is right. Third nodes may mislead a node for [`MISLED_US`] |
//! | the whole cluster has had nothing but bad disks and short restarts for that time | a joined node has each service in its lists, from the first moment, unless running nodes have seen its daemon die |
//! | a node has reached no other for that time | its view is not trusted, or has no service that has ended |
//!
//! Each rule begins [`CHANGE_US`] after a service has started or ended.

use std::collections::BTreeMap;

use gossipd::record::Availability;
use gossipd::record::network::EndpointState;
use gossipd_core::traffic::Answer;

use crate::checks::Excuse;
use crate::scenario::plan::{Disk, Fault, What};
use crate::scenario::service_workload::{ServiceKind, network_of};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::service_state::Registration;

/// The time in which nodes have to agree after a fault.
const CALM_US: u64 = 30_000_000;
/// The time for two failed checks or for the grace of a lease, and for the repair of a lost datagram.
const CHANGE_US: u64 = 10_000_000;
/// A member that other nodes wrongly declare down returns within this time.
const MISLED_US: u64 = 10_000_000;
/// A daemon that is back within this time is awaited by all that start with it.
const SHORT_RESTART_US: u64 = 6_000_000;
/// The rest of the 10 s for which a start waits. A daemon that stops again within this time may not have given its tables.
const RETURN_US: u64 = 4_000_000;

/// What has kept a host from doing its work, beside its disk and the network.
#[derive(Debug, Clone, Copy, Default)]
struct Troubles {
    /// Faults that slow or stop its process.
    count: u32,
    /// Faults that keep its daemon away for long.
    absences: u32,
    /// When the last of these has ended, or its daemon has begun or ended a long absence.
    last_us: u64,
    /// When its daemon has last ended without a goodbye.
    killed_us: Option<u64>,
    /// When its last restarts in a row have begun, and when the last of them ends.
    restarts_us: Option<(u64, u64)>,
    /// It has lost its peers or its address, and the network has not been sound since. It may have reached no contact yet.
    is_stranger: bool,
    /// Since when it reaches no other host.
    mute_since_us: Option<u64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(in crate::world) struct AnswerOracle {
    troubles: BTreeMap<HostId, Troubles>,
    /// Since when an observer has been wrong about the service of a host.
    wrong_since_us: BTreeMap<(HostId, HostId, ServiceKind), u64>,
}

impl World {
    /// A fault of `host` begins or ends.
    pub(crate) fn note_trouble(&mut self, host: HostId, fault: &Fault, begins: bool) {
        let now_us = self.now_us();
        let troubles = self.oracle.answers.troubles.entry(host).or_default();
        let is_short = fault.until_us.is_some_and(|until_us| until_us - fault.at_us < SHORT_RESTART_US);
        if let What::Kill { disk, new_address, .. } | What::Crash { disk, new_address } = fault.what {
            troubles.is_stranger |= disk != Disk::Intact || new_address;
        }
        if begins && matches!(fault.what, What::Kill { announce_s: None, .. }) {
            troubles.killed_us = Some(now_us);
        }
        match fault.what {
            // The network knows its own faults.
            What::Disk { .. } | What::Net { .. } => {}
            What::Kill { disk: Disk::Intact, new_address: false, .. } if is_short => {
                let earlier = troubles.restarts_us.filter(|(_, until_us)| fault.at_us < until_us + RETURN_US);
                let from_us = earlier.map_or(fault.at_us, |(from_us, _)| from_us);
                let until_us = fault.until_us.unwrap_or(now_us);
                troubles.restarts_us = Some((from_us, until_us));
                if until_us >= from_us + SHORT_RESTART_US {
                    troubles.last_us = now_us;
                }
            }
            What::Kill { .. } | What::Crash { .. } | What::Leave => {
                troubles.absences = if begins { troubles.absences + 1 } else { troubles.absences.saturating_sub(1) };
                troubles.last_us = now_us;
            }
            _ => {
                troubles.count = if begins { troubles.count + 1 } else { troubles.count.saturating_sub(1) };
                troubles.last_us = now_us;
            }
        }
    }

    fn troubles_of(&self, host: HostId) -> Troubles {
        self.oracle.answers.troubles.get(&host).copied().unwrap_or_default()
    }

    /// Whether nodes may lack the services of a host for its own fault: its daemon is away for long, or running nodes have just seen it die.
    fn is_absent(&self, host: HostId) -> bool {
        let Troubles { absences, killed_us, .. } = self.troubles_of(host);
        let has_witness = |at_us| self.running().any(|other| self.host(other).started_us() < at_us);
        absences > 0 && !self.is_running(host)
            || self.was_given_up_since(host, self.now_us().saturating_sub(SHORT_RESTART_US + MISLED_US))
            || killed_us.is_some_and(|at_us| self.now_us() < at_us + SHORT_RESTART_US + MISLED_US && has_witness(at_us))
    }

    fn is_untroubled_since(&self, host: HostId, since_us: u64) -> bool {
        let troubles = self.troubles_of(host);
        troubles.count == 0 && troubles.last_us <= since_us
    }

    fn has_worked_since(&self, host: HostId, since_us: u64) -> bool {
        self.is_running(host) && self.host(host).started_us() <= since_us && self.is_untroubled_since(host, since_us)
    }

    /// Whether the node on `host` has its id for itself, and is a member that stays.
    fn is_plain_member(&self, host: HostId) -> bool {
        !self.is_cloned(host) && !self.oracle.specs.is_removed(self.node_id(host)) && !self.shuts_down(host)
    }

    /// Notes whether `host` reaches any other host. Returns whether it has reached none since that time.
    fn follow_muteness(&mut self, host: HostId, since_us: u64) -> bool {
        let is_mute = self.hosts().all(|other| other == host || self.net.drops_all(host, other));
        let now_us = self.now_us();
        let mute_since_us = &mut self.oracle.answers.troubles.entry(host).or_default().mute_since_us;
        *mute_since_us = is_mute.then(|| mute_since_us.unwrap_or(now_us));
        mute_since_us.is_some_and(|at_us| at_us <= since_us)
    }

    /// Judges what the node on `observer` says about all services.
    pub(in crate::world) fn judge_answers(&mut self, observer: HostId) {
        let Some(calm_us) = self.now_us().checked_sub(CALM_US) else { return };
        let is_mute = self.follow_muteness(observer, calm_us);
        let Some(view) = self.host(observer).driver().map(|driver| driver.view()) else { return };
        let is_all_calm =
            self.net.is_all_sound_since(calm_us) && self.hosts().all(|host| self.is_untroubled_since(host, calm_us));
        if is_all_calm {
            let running: Vec<_> = self.running().collect();
            let troubles = self.oracle.answers.troubles.iter_mut().filter(|(host, _)| running.contains(host));
            troubles.for_each(|(_, troubles)| troubles.is_stranger = false);
        }

        for owner in self.hosts() {
            let attached_us =
                self.host(observer).services.confirmed_us(Registration::Network(network_of(owner.index())));
            let is_concerned = attached_us.is_some_and(|at_us| at_us <= calm_us)
                && [observer, owner].iter().all(|host| self.is_plain_member(*host))
                && self.can_meet_since(observer, owner, calm_us);
            let is_calm = [observer, owner]
                .iter()
                .all(|host| self.has_worked_since(*host, calm_us) && !self.troubles_of(*host).is_stranger)
                && self.net.is_sound_since(observer, owner, calm_us);
            for kind in ServiceKind::ALL {
                let truth = self.settled(owner, kind).filter(|_| is_concerned);
                self.judge_in_calm(observer, (owner, kind), truth.filter(|_| is_calm));
                if truth == Some(true) && is_all_calm && view.is_joined {
                    let name = self.endpoint_of(owner, kind);
                    let is_listed = self.node(observer).is_some_and(|node| node.endpoints().endpoint(name).is_some());
                    let holds = is_listed || self.excuse(Excuse::OwnerWasDown, self.is_absent(owner));
                    self.checks.joined_has(observer, (owner, kind), holds);
                }
                if truth == Some(false) && is_mute && owner != observer && self.has_worked_since(observer, calm_us) {
                    let is_given = matches!(self.who_serves(observer, owner, kind), Answer::Found(()));
                    let is_trusted = view.is_joined && !view.is_isolated;
                    self.checks.mute_trusts(observer, (owner, kind), is_trusted && is_given);
                }
            }
        }
    }

    /// Whether a service runs, if all nodes have had time to learn that.
    fn settled(&self, owner: HostId, kind: ServiceKind) -> Option<bool> {
        let services = &self.host(owner).services;
        let life = services.life(kind);
        let registered_us = if life.is_running { services.confirmed_us(Registration::Service(kind))? } else { 0 };
        (life.since_us.max(registered_us) + CHANGE_US <= self.now_us()).then_some(life.is_running)
    }

    /// The answer of the DNS on `observer`. Each service has one endpoint.
    fn who_serves(&self, observer: HostId, owner: HostId, kind: ServiceKind) -> Answer<()> {
        let Some(driver) = self.host(observer).driver() else { return Answer::NotKnownYet };
        let (node, name) = (driver.node(), self.endpoint_of(owner, kind));
        // A port without its server is only a last resort.
        let enabled = node.endpoints().endpoint(name).filter(|endpoint| endpoint.state == EndpointState::Enabled);
        let offer = enabled.and_then(|endpoint| node.offer(name.owner, &endpoint));
        Answer::of(offer.map(drop), driver.view().is_joined)
    }

    /// `truth`: whether the service runs; none: `observer` need not know.
    fn judge_in_calm(&mut self, observer: HostId, (owner, kind): (HostId, ServiceKind), truth: Option<bool>) {
        let key = (observer, owner, kind);
        let Some(is_running) = truth else {
            self.oracle.answers.wrong_since_us.remove(&key);
            return;
        };
        let (answer, now_us) = (self.who_serves(observer, owner, kind), self.now_us());
        // Other rules judge whether a drain is in force.
        let is_drained = || {
            let member = self.node(observer).and_then(|node| node.member(self.node_id(owner)));
            member.is_some_and(|member| member.availability() == Some(Availability::Drain))
        };
        let is_right = (answer == Answer::Found(())) == is_running || is_running && is_drained();

        let wrong_since_us = &mut self.oracle.answers.wrong_since_us;
        let since_us =
            if is_right { wrong_since_us.remove(&key) } else { Some(*wrong_since_us.entry(key).or_insert(now_us)) };
        let has_lasted = !is_right && since_us.is_some_and(|since_us| now_us >= since_us + MISLED_US);
        self.checks.answered(observer, (owner, kind), has_lasted.then_some(answer));
    }
}
