//! How late: the answers of a node avoid the endpoints that it cannot reach, although it lists their nodes as ready.
//!
//! | the node | its answer |
//! |---|---|
//! | is isolated, and no packet of another node can reach it | has no other endpoint beside its own |
//! | is behind a cut from a member with a service, and a third node reaches both | has no endpoint of that member beside one that it reaches |
//!
//! Each service of a hunt has one endpoint, which would always be the answer. So these rules ask as if all endpoints were of one service.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::driver::{Driver, View};
use gossipd::node::Node;
use gossipd::record::near::Nearness;
use gossipd::record::{NodeId, Status};
use gossipd_core::traffic::{Offer, own_first};

use super::Topic;
use super::calm::{Disturbance, Harm, Look};
use crate::checks::Rule;
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::scenario::service_workload::ServiceKind;
use crate::world::World;
use crate::world::host::HostId;

/// A node prefers its own endpoints after 10 s of silence. Packets may still be on their way when that silence begins.
const CUT_OFF_US: u64 = 12_000_000;
/// The time in which a node finds a broken link within its region.
pub(crate) const BROKEN_LINK_US: u64 = 15_000_000;

/// The nodes with a usable endpoint, as a node lists them.
fn serving(node: &Node) -> Vec<NodeId> {
    let tables = node.endpoints();
    let serves = |owner: &NodeId| {
        let mut endpoints = tables.endpoints_of(*owner).filter_map(|(_, body)| body.endpoint().ok());
        endpoints.any(|endpoint| node.offer(*owner, &endpoint) == Some(Offer::Usable))
    };
    node.members().iter().map(|member| member.swim.identity.id).filter(serves).collect()
}

/// Those of them that get the traffic of this node, by the rules of its DNS.
fn answer(node: &Node, serving: &[NodeId]) -> BTreeSet<NodeId> {
    let members = node.members();
    let unreached = members.iter().filter(|member| member.is_unreached).map(|member| member.swim.identity.id);
    let labels = BTreeMap::new();
    let priorities = Nearness::default().with_unreached(unreached).priorities(serving.iter().map(|id| (*id, &labels)));
    let first = serving.iter().zip(priorities).filter(|(_, priority)| *priority == 0).map(|(id, _)| *id);
    own_first(first.collect(), |id| node.member(*id).is_some_and(|member| member.is_cut_off)).into_iter().collect()
}

impl World {
    pub(super) fn judge_reach(&mut self, look: &Look) {
        for observer in self.hosts() {
            self.judge_own_first(look, observer);
            for owner in self.hosts().filter(|owner| *owner != observer) {
                self.judge_broken_link(look, observer, owner);
            }
        }
    }

    fn judge_own_first(&mut self, look: &Look, observer: HostId) {
        let is_cut_off = self.view_of_working(observer).is_some_and(|view| view.is_isolated)
            && self.audible_hosts(observer).len() == 1;
        let limit_us = CUT_OFF_US + look.deadlines.far_us;
        if !self.has_lasted((observer, observer, Topic::Reach), is_cut_off, limit_us) {
            return;
        }

        let Some(node) = self.node(observer) else { return };
        let serving = serving(node);
        if serving.len() > 1 && serving.contains(&node.identity().id) {
            let is_right = answer(node, &serving) == BTreeSet::from([node.identity().id]);
            self.promise(Rule::Answers, is_right, |_| {
                format!("{observer} has heard no node for {}, and gives other endpoints beside its own", span(limit_us))
            });
        }
    }

    fn judge_broken_link(&mut self, look: &Look, observer: HostId, owner: HostId) {
        let is_broken = self.is_cut_between(observer, owner) && self.must_notice_cut(observer, owner);
        let limit_us = BROKEN_LINK_US + look.deadlines.far_us;
        if !self.has_lasted((observer, owner, Topic::Reach), is_broken, limit_us) {
            return;
        }

        let Some(node) = self.node(observer) else { return };
        let serving = serving(node);
        let is_reached = |host: HostId| host == observer || self.is_sound_now(observer, host);
        if self.running().any(|host| is_reached(host) && serving.contains(&self.node_id(host))) {
            let is_right = !answer(node, &serving).contains(&self.node_id(owner));
            self.promise(Rule::Answers, is_right, |_| {
                format!("{observer} still gives the endpoints of {owner} after {} of a broken link", span(limit_us))
            });
        }
    }

    /// Notes whether a state holds. Returns whether it has held for that time, with the present processes of both hosts.
    fn has_lasted(&mut self, key: (HostId, HostId, Topic), holds: bool, limit_us: u64) -> bool {
        let (one, other, _) = key;
        let started_us = self.turnover_us(one).max(self.turnover_us(other));
        self.wrong_since(key, !holds).is_some_and(|since_us| self.now_us() >= since_us.max(started_us) + limit_us)
    }

    /// Whether nothing but cuts troubles `observer`, it offers a service of `owner`, and a third node reaches both.
    fn must_notice_cut(&self, observer: HostId, owner: HostId) -> bool {
        let Some(node) = self.node(observer) else { return false };
        let is_trusted = |host| self.view_of_working(host).is_some_and(|view| view.is_joined && !view.is_isolated);
        let touches_observer = |fault: &Disturbance| self.hosts().any(|other| fault.is_between(observer, other));
        let is_offered = |kind| {
            let name = self.endpoint_of(owner, kind);
            node.endpoints().endpoint(name).and_then(|endpoint| node.offer(name.owner, &endpoint))
                == Some(Offer::Usable)
        };
        let is_bridge = |bridge: HostId| {
            let reaches = |end| self.is_sound_now(end, bridge) && self.status(end, bridge) == Some(Status::Ready);
            is_trusted(bridge) && reaches(observer) && reaches(owner)
        };

        is_trusted(observer)
            && is_trusted(owner)
            && self.present_faults().all(|fault| fault.lasting_cut().is_some() || !touches_observer(fault))
            && ServiceKind::ALL.into_iter().any(is_offered)
            && self.running().any(is_bridge)
    }

    /// The view of a plain member whose process no fault slows.
    fn view_of_working(&self, host: HostId) -> Option<View> {
        let is_slowed =
            self.present_faults().any(|fault| fault.hits(host) && !matches!(fault.fault.what, What::Net { .. }));
        let is_member = self.goodbye_of(host).is_none()
            && !self.is_cloned(host)
            && !self.oracle.specs.is_removed(self.node_id(host));
        if is_slowed || !is_member { None } else { self.host(host).driver().map(Driver::view) }
    }

    fn present_faults(&self) -> impl Iterator<Item = &Disturbance> {
        self.disturbances(Harm::Silence).filter(|fault| fault.to_us.is_none())
    }

    fn is_cut_between(&self, one: HostId, other: HostId) -> bool {
        self.present_faults().any(|fault| fault.lasting_cut().is_some() && fault.is_between(one, other))
    }

    fn is_sound_now(&self, one: HostId, other: HostId) -> bool {
        self.present_faults().all(|fault| !fault.is_between(one, other))
    }
}
