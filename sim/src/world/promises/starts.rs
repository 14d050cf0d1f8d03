//! What a node that has started again lists when it says that it is `joined` (`docs/api.md`, "Whether the lists can be trusted").
//!
//! A scheduler counts a majority in these lists, and DNS denies what they lack.

use std::collections::BTreeMap;

use gossipd::node::{KnownMember, micros};
use gossipd::record::NodeId;

use super::calm::Disturbance;
use super::deadlines::RPC_US;
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::scenario::plan::What;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::rare_states::Rare;

/// What the present processes have found.
#[derive(Debug, Default)]
pub(super) struct Starts {
    /// When each process has first listed a member that it did not get from its disk.
    met_us: BTreeMap<(HostId, u64), u64>,
    /// When the first process of each member has started.
    born_us: BTreeMap<usize, u64>,
    /// When a process that was joined has last stopped on each host.
    joined_until_us: BTreeMap<HostId, u64>,
    /// Until when any process of each host has listed a member as up, once it no longer does.
    pub(super) up_until_us: BTreeMap<(HostId, usize), u64>,
    /// When each process has stopped, by its host and the generation of its start.
    pub(super) stopped_us: BTreeMap<(HostId, u64), u64>,
}

impl World {
    /// The node on `host` lists a member of which another node has told it.
    pub(super) fn note_meeting(&mut self, host: HostId) {
        let (key, now_us) = ((host, self.host(host).process()), self.now_us());
        self.promises.starts.met_us.entry(key).or_insert(now_us);
    }

    /// A node has started on `host`. The founder of a cluster is joined from its start, so no change of its view tells that.
    pub(super) fn note_first_view(&mut self, host: HostId) {
        let (member, now_us) = (self.host(host).member(), self.now_us());
        self.promises.starts.born_us.entry(member).or_insert(now_us);
        if self.host(host).driver().is_some_and(|driver| driver.view().is_joined) {
            self.promises.joined_us.insert((host, self.host(host).process()), self.now_us());
        }
    }

    /// The node on `host` is about to stop.
    pub(super) fn note_last_view(&mut self, host: HostId) {
        let now_us = self.now_us();
        let up = self.oracle.view(host).iter().filter(|(_, row)| row.status.is_up());
        self.promises.starts.up_until_us.extend(up.map(|(member, _)| ((host, member), now_us)));
        if self.is_joined(host) {
            self.promises.starts.joined_until_us.insert(host, self.now_us());
        }
        if let Some(started) = self.started_generation(host) {
            self.promises.starts.stopped_us.insert((host, started), now_us);
        }
    }

    /// The generation with which the present process on `host` has started.
    pub(super) fn started_generation(&self, host: HostId) -> Option<u64> {
        Some(self.node(host)?.member(self.node_id(host))?.meta?.started_generation)
    }

    /// Whether the node on `host` tells its programs that it is joined.
    pub(super) fn is_joined(&self, host: HostId) -> bool {
        self.promises.joined_us.contains_key(&(host, self.host(host).process())) && self.is_running(host)
    }

    /// The node on `host` says for the first time that it is joined.
    pub(super) fn judge_joining(&mut self, host: HostId) {
        let stored = self.host(host).stored_members().to_vec();
        for KnownMember { meta, down_since_ms, .. } in stored {
            let Some(member) = self.oracle.members.find(meta.head.owner) else { continue };
            self.judge_stored_member(host, meta.head.owner, member);
            if down_since_ms.is_none() {
                self.judge_patience(host, member, meta.head.version.generation);
            }
        }
    }

    /// A member from the disk is listed, if only as down.
    fn judge_stored_member(&mut self, host: HostId, id: NodeId, member: usize) {
        let (view, subject) = (self.oracle.view(host), self.oracle.members.host(member).unwrap_or(host));
        // `early` has judged why the member is no longer listed.
        let listed_us = self.promises.listed_us.get(&(host, member));
        let was_listed = listed_us.is_some_and(|listed_us| *listed_us >= self.host(host).started_us());
        let last = self.oracle.members.last_identity(member);
        let has_left = last.is_some_and(|last| self.oracle.members.has_left(member, last.generation));

        let holds = view.get(member).is_some()
            || was_listed
            || has_left
            || self.oracle.specs.is_removed(id)
            || self.host(subject).member() != member
            || self.excuse(Excuse::ForgottenByOthers, self.may_be_forgotten(member));
        let listed = view.iter().count() + 1;
        self.promise(Rule::Told, holds, |world| {
            let stored = world.host(host).stored_members().len() + 1;
            format!("{host} is joined and lists {listed} of {stored} stored members, without {subject}")
        });
    }

    /// Whether some node has given up this member so long ago that it need not list the member any more.
    fn may_be_forgotten(&self, member: usize) -> bool {
        let first_us = self.first_given_up_us(member);
        first_us.is_some_and(|first_us| first_us + micros(self.retention()) <= self.now_us() + self.age_error_us())
    }

    /// Whether the node on `other` has come into being while `host` restarted. It may have met no member that `host` remembers, so it cannot vouch.
    fn is_newer_than_stop(&self, other: HostId, host: HostId) -> bool {
        let Starts { born_us, stopped_us, .. } = &self.promises.starts;
        let stops = stopped_us.range((host, 0)..=(host, u64::MAX)).map(|(_, stopped_us)| *stopped_us);
        let since_us = stops.fold(self.host(host).started_us().saturating_sub(RPC_US / 2), u64::max);
        // Nodes tell that by their clocks.
        let is_clock = |fault: &Disturbance| matches!(fault.fault.what, What::Clock { .. });
        !self.promises.calm.disturbances.iter().any(is_clock)
            && born_us.get(&self.host(other).member()).is_some_and(|born_us| *born_us > since_us)
    }

    /// A member that was up before the start gets 10 s, or a longer `restart_grace`, from the time at which this node has found any member, unless a joined member vouches.
    fn judge_patience(&mut self, host: HostId, member: usize, generation: u64) {
        // A peer may have seen it fail.
        let has_failed = self.promises.given_up_us.range((member, generation)..=(member, u64::MAX)).next().is_some();
        let is_unheard =
            !has_failed && self.oracle.view(host).get(member).is_some_and(|row| row.identity.generation == 0);
        let met_us = self.promises.starts.met_us.get(&(host, self.host(host).process())).copied();
        let Some(met_us) = met_us.filter(|_| is_unheard) else { return };
        let started_us = self.host(host).started_us();
        let may_vouch = |other: HostId| {
            let until_us = self.promises.starts.joined_until_us.get(&other);
            let has_vouched_before = until_us.is_some_and(|until_us| *until_us > met_us);
            other != host && (self.is_joined(other) && !self.is_newer_than_stop(other, host) || has_vouched_before)
        };
        if self.hosts().any(may_vouch) {
            return;
        }

        self.reach_if(Rare::LateNetwork, met_us > started_us + RPC_US);
        let subject = self.oracle.members.host(member).unwrap_or(host);
        let patience_us = RPC_US + self.deadlines().longer_start_us;
        self.promise(Rule::Early, self.now_us() + super::LOOK_US >= met_us + patience_us, |_| {
            format!(
                "{host} is joined without news of {subject}, although it has had members only since {}",
                span(met_us)
            )
        });
    }
}
