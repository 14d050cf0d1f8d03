//! A node that says that it is isolated, not joined or muted is excused by other rules. So the world has to justify each such claim.
//!
//! | claim | is wrong if |
//! |---|---|
//! | `isolated` | a member has accepted its connections for the time to settle |
//! | not `joined` | a member has accepted them for twice that time, as the first attempts may go to members that do not. A long `restart_grace` adds to it |
//! | muted | no other machine has used its id lately, or that machine is muted, too |

use std::collections::BTreeMap;

use gossipd::driver::{Driver, View};
use gossipd::node::Node;

use super::Topic;
use super::calm::{Disturbance, Harm, Look};
use crate::checks::Rule;
use crate::scenario::plan::{Path, What};
use crate::world::World;
use crate::world::host::HostId;

/// A muted node looks after five minutes whether its id is still in use.
const MUTED_US: u64 = 300_000_000;

/// When nodes have last made their claims.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) isolated_us: BTreeMap<HostId, u64>,
    /// Of any node.
    pub(super) muted_us: Option<u64>,
}

impl World {
    pub(super) fn judge_claims(&mut self, look: &Look) {
        for host in self.hosts() {
            let view = self.host(host).driver().map(Driver::view);
            let is_isolated = view.is_some_and(|view| view.is_isolated);
            let is_joining = view.is_some_and(|view| !view.is_joined);
            view.into_iter().for_each(|view| self.note_claims(host, view));
            self.judge_loneliness(host, Topic::Isolated, is_isolated, look.deadlines.settle_us);
            let joining_us = 2 * look.deadlines.settle_us + look.deadlines.longer_start_us;
            self.judge_loneliness(host, Topic::Joining, is_joining, joining_us);
            self.judge_muted(look, host);
        }
    }

    /// The node on `host` shows this view.
    pub(super) fn note_claims(&mut self, host: HostId, view: View) {
        if view.is_isolated {
            self.promises.claims.isolated_us.insert(host, self.now_us());
        }
    }

    /// Since when two members have found each other, and no fault between them `is_in_the_way` of their connections.
    pub(super) fn has_connections_since(
        &self,
        host: HostId,
        other: HostId,
        is_in_the_way: impl Fn(&Disturbance) -> bool,
    ) -> Option<u64> {
        let is_working = |host: HostId| {
            self.is_running(host)
                && self.goodbye_of(host).is_none()
                && !self.is_cloned(host)
                && !self.oracle.specs.is_removed(self.node_id(host))
        };
        if host == other || !is_working(host) || !is_working(other) || !self.trust_each_other(host, other) {
            return None;
        }
        let between = self.disturbances(Harm::Silence).filter(|fault| fault.is_between(host, other));
        let over_us = Self::over_since(between.filter(|fault| is_in_the_way(fault)))?;
        Some(over_us.max(self.acquainted_since(host, other)?).max(self.turnover_us(host)).max(self.turnover_us(other)))
    }

    /// The node on `host` may say that it lacks an answer of other members. With a member in reach, it may do so for `limit_us`.
    fn judge_loneliness(&mut self, host: HostId, topic: Topic, is_claimed: bool, limit_us: u64) {
        let peers = self.running().filter(|_| is_claimed);
        // A cluster can run without datagrams.
        let touches_tcp =
            |fault: &Disturbance| !matches!(fault.fault.what, What::Net { path: Path { udp_only: true, .. }, .. });
        let peer = peers.filter_map(|other| Some((self.has_connections_since(host, other, touches_tcp)?, other))).min();
        let since_us = self.wrong_since((host, host, topic), peer.is_none());
        if !is_claimed {
            return;
        }

        let since_us = since_us.max(peer.map(|(since_us, _)| since_us));
        let is_in_time = since_us.is_none_or(|since_us| self.now_us() < since_us + limit_us);
        self.promise(Rule::Claims, is_in_time, |_| {
            let claim = if topic == Topic::Joining { "not joined" } else { "isolated" };
            format!("{host} still says that it is {claim}, although it reaches {}", peer.map_or(host, |(_, peer)| peer))
        });
    }

    fn judge_muted(&mut self, look: &Look, host: HostId) {
        let is_muted = |host: HostId| self.node(host).is_some_and(Node::is_muted);
        let now_us = self.now_us();
        let is_claimed = is_muted(host);
        let speaks_for_it = |other: HostId| {
            let is_twin = other != host && self.node_id(other) == self.node_id(host);
            // The other machine may have stopped, or lost its disk.
            let has_changed = other != host && self.is_cloned(host) && now_us < self.turnover_us(other) + MUTED_US;
            if is_twin && self.is_running(other) {
                !is_muted(other)
            } else {
                has_changed && !self.has_running_twin(host)
            }
        };
        // A process that stands still cannot change its state, and shows it to no program.
        let is_justified = !is_claimed || self.host(host).is_paused() || self.hosts().any(speaks_for_it);
        let since_us = self.wrong_since((host, host, Topic::Muted), is_justified);
        if is_claimed {
            self.promises.claims.muted_us = Some(now_us);
            let is_in_time = since_us.is_none_or(|since_us| now_us < since_us + look.deadlines.settle_us);
            self.promise(Rule::Claims, is_in_time, |_| {
                format!("{host} is still muted, although no other node speaks with its id")
            });
        }
    }

    fn has_running_twin(&self, host: HostId) -> bool {
        self.running().any(|other| other != host && self.node_id(other) == self.node_id(host))
    }
}
