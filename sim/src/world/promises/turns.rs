//! Deploys keep half of the servers, and each gets its turn while nothing is wrong.

use gossipd::record::Availability;
use gossipd::record::network::EndpointState;

use super::calm::Harm;
use crate::checks::{Excuse, Rule};
use crate::report::units::span;
use crate::world::World;
use crate::world::host::HostId;
use crate::world::rare_states::Rare;

impl World {
    /// The deploy on `host` is about to disable its endpoint.
    pub(in crate::world) fn judge_turn(&mut self, host: HostId) {
        let states: Vec<_> = self.running().filter_map(|other| Some((other, self.deployed_state(other)?))).collect();
        let staying = states.iter().filter(|(other, state)| *other != host && *state == EndpointState::Enabled).count();
        let is_beside_fault = self.promises.calm.disturbances.iter().any(|fault| fault.to_us.is_none());
        self.reach_if(Rare::TurnBesideFault, is_beside_fault);

        // A node that is drained or shuts down takes no server away.
        let holds = states.len() < 2 || staying >= states.len().div_ceil(2) || !self.could_serve(host);
        let is_excused = !holds && self.excuse(Excuse::TurnAfterLoss, !self.are_all_known_to(host));
        self.promise(Rule::Told, holds || is_excused, |_| {
            format!("{host} gets its turn, and leaves {staying} of {} servers", states.len())
        });
    }

    /// The deploy on `host` has not ended in time, or was refused.
    pub(in crate::world) fn judge_given_up_deploy(&mut self, host: HostId, since_us: u64) {
        let from_us = since_us.saturating_sub(self.deadlines().settle_us);
        let mut faults = self.promises.calm.disturbances.iter();
        let is_calm = self.net.is_lossless()
            && faults.all(|fault| fault.harm == Harm::Nothing || !fault.lasts_after(from_us))
            && self.hosts().all(|other| self.quiet_since(other).is_some() && self.could_serve(other));
        self.promise(Rule::Late, !is_calm, |_| format!("the deploy of {host} since {} starves", span(since_us)));
    }

    fn could_serve(&self, host: HostId) -> bool {
        let own = self.node(host).and_then(|node| node.member(self.node_id(host)));
        own.is_some_and(|own| own.availability() != Some(Availability::Drain) && !own.is_shutting_down())
    }

    /// Whether `host` has each server in its tables, and no node has been taken for gone, or has stopped, since they have registered.
    fn are_all_known_to(&self, host: HostId) -> bool {
        let Some(node) = self.node(host) else { return false };
        let since_us = self.now_us().saturating_sub(self.deadlines().settle_us);
        let has_ended = self.disturbances(Harm::Process).any(|fault| fault.lasts_after(since_us));
        !has_ended
            && self.hosts().all(|other| {
                node.endpoints().endpoint(self.deployed_name(other)).is_some()
                    && !self.was_given_up_since(other, since_us)
                    && !self.is_cloned(other)
                    && !self.oracle.specs.is_removed(self.node_id(other))
                    && !self.shuts_down(other)
            })
    }
}
