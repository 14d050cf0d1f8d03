//! No member stays down for a node that it can connect to, also beside faults that last.
//!
//! The rules of `members` apply only to nodes without any fault. This rule needs only connections in both directions: datagrams may be
//! blocked, and the path or the machines may have mild faults.

use std::collections::BTreeMap;

use gossipd::record::Status;

use super::Topic;
use super::calm::{Disturbance, Harm, Look};
use crate::checks::Rule;
use crate::report::units::span;
use crate::scenario::plan::{Effect, What};
use crate::world::World;
use crate::world::host::HostId;
use crate::world::rare_states::Rare;

/// After a new generation, a node does not believe the same member again for this time, as the member could lie.
const BACKOFF_US: u64 = 8_000_000;
/// With these faults, a handshake and a sync still fit into the 3 s that a search for a lost member allows.
const MILD_LOSS_PPM: u32 = 100_000;
const MILD_DELAY_US: u64 = 100_000;
const MILD_SERVICE_US: u64 = 5_000;
const MILD_KILOBITS_PER_S: u64 = 1_000;

/// When each host has last taken a new generation.
pub(super) type Renewals = BTreeMap<HostId, u64>;

/// Whether connections work in spite of a fault.
fn lets_connect(what: &What) -> bool {
    match what {
        What::Net { path, .. } if path.udp_only => true,
        What::Net { effect, .. } => match *effect {
            Effect::Cut | Effect::NoRoute => false,
            Effect::Loss { ppm } | Effect::Burst { bad_ppm: ppm, .. } => ppm <= MILD_LOSS_PPM,
            Effect::Delay { delay_us, .. } => delay_us <= MILD_DELAY_US,
            // These change only datagrams.
            Effect::Reorder { .. }
            | Effect::Duplicate { .. }
            | Effect::Corrupt { .. }
            | Effect::Truncate { .. }
            | Effect::Replay { .. }
            | Effect::Mtu { .. } => true,
        },
        What::Slow { service_us } => *service_us <= MILD_SERVICE_US,
        What::Link(link) => {
            link.kilobits_per_s.get() >= MILD_KILOBITS_PER_S && (!link.download || link.queue_us <= MILD_DELAY_US)
        }
        What::Starve { .. } | What::Throttle { .. } => true,
        _ => false,
    }
}

impl World {
    pub(super) fn judge_returns(&mut self, look: &Look) {
        let running: Vec<_> = self.running().collect();
        for observer in &running {
            for subject in running.iter().filter(|subject| *subject != observer) {
                self.judge_return(look, *observer, *subject);
            }
        }
    }

    fn judge_return(&mut self, look: &Look, observer: HostId, subject: HostId) {
        let is_down = self.status(observer, subject) == Some(Status::Down);
        let able_us = if is_down { self.can_return_since(observer, subject) } else { None };
        let wrong_us = self.wrong_since((observer, subject, Topic::Return), able_us.is_none());
        let Some((able_us, wrong_us)) = able_us.zip(wrong_us) else { return };

        // The member may have been back between two looks.
        let returned_us = self.promises.returned_us.get(&(observer, self.host(subject).member()));
        let since_us = able_us.max(wrong_us).max(returned_us.copied().unwrap_or_default());
        let has_renewed = self.promises.renewals.get(&subject).is_some_and(|at_us| at_us + BACKOFF_US > since_us);
        let backoff_us = if has_renewed { BACKOFF_US } else { 0 };

        self.reach_if(Rare::DownBesideMildFault, self.sound_since(observer, subject).is_none());
        self.promise(Rule::Late, self.now_us() < since_us + look.deadlines.settle_us + backoff_us, |_| {
            format!("{observer} still lists {subject} as down, although they can connect since {}", span(since_us))
        });
    }

    /// Since when both nodes can connect, and `subject` can store the generation that it needs to return.
    fn can_return_since(&self, observer: HostId, subject: HostId) -> Option<u64> {
        let is_in_the_way = |fault: &Disturbance| !lets_connect(&fault.fault.what);
        let connected_us = self.has_connections_since(observer, subject, is_in_the_way)?;
        let stores_us = Self::over_since(self.disturbances(Harm::Disk).filter(|fault| fault.hits(subject)))?;
        Some(connected_us.max(stores_us))
    }
}
