//! A node's own endpoints follow its services: not later than a check or a lease needs, and not before the grace of a lease has ended.

use gossipd::node::micros;
use gossipd::record::network::EndpointState;
use gossipd_core::health::PORT_PATIENCE;

use crate::checks::Rule;
use crate::report::units::span;
use crate::scenario::service_workload::{ServiceKind, TURN_US};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::service_state::Registration;
use crate::world::services::{FALL, GRACE_US};

impl World {
    pub(super) fn judge_own_services(&mut self) {
        for host in self.hosts() {
            if let Some(quiet_us) = self.quiet_since(host).filter(|_| self.host(host).services.are_played()) {
                ServiceKind::ALL.into_iter().for_each(|kind| self.judge_own_service(host, kind, quiet_us));
            }
        }
    }

    fn judge_own_service(&mut self, host: HostId, kind: ServiceKind, quiet_us: u64) {
        let (services, now_us) = (&self.host(host).services, self.now_us());
        let (life, confirmed_us) = (services.life(kind), services.confirmed_us(Registration::Service(kind)));
        let endpoint = self.node(host).and_then(|node| node.endpoints().endpoint(self.endpoint_of(host, kind)));
        let is_enabled = endpoint.is_some_and(|endpoint| endpoint.state == EndpointState::Enabled);
        // Services act once in a turn, and a node that takes a new generation pauses for up to another turn.
        let noticed_us = match kind {
            ServiceKind::Leased => GRACE_US,
            ServiceKind::Checked if services.has_watched => TURN_US + micros(PORT_PATIENCE),
            ServiceKind::Checked => u64::from(FALL) * TURN_US,
        };
        let needs_us = 2 * TURN_US + noticed_us;
        let since_us = life.since_us.max(quiet_us).max(confirmed_us.unwrap_or_default());

        let is_judged = (confirmed_us.is_some() || !life.is_running) && services.session.asked.is_none();
        let is_right = is_enabled == life.is_running || now_us < since_us + needs_us || !is_judged;
        let was_leased = kind == ServiceKind::Leased
            && services.leased_until_us.is_some_and(|until_us| quiet_us < until_us && now_us < until_us + GRACE_US);
        self.promise(Rule::Late, is_right, |_| {
            format!(
                "the service {kind:?} of {host} runs: {}, since {}, and its endpoint is enabled: {is_enabled}",
                life.is_running,
                span(life.since_us)
            )
        });
        self.promise(Rule::Early, is_enabled || !was_leased, |_| {
            format!("{host} has ended a lease before its grace time")
        });
    }
}
