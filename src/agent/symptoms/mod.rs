//! Troubles of the cluster that only show over time. The protocol task feeds them with its events, so they need no message, and a
//! question decodes no table. Only services that are down or gone outlast a restart, in `outages.json`.
//!
//! | module | trouble |
//! |---|---|
//! | [`flapping`] | members that fail again and again |
//! | [`services`] | the one rule for the state of a registered service |
//! | [`owners`] | why the endpoints of a member are not usable |
//! | [`tags`] | which endpoints decide the state of a tag |
//! | [`gone`] | services whose last endpoint has ended |
//! | [`reboots`] | services that have not come back after a reboot |

pub(super) mod flapping;
mod gone;
pub(super) mod owners;
mod reboots;
pub(super) mod services;
mod tags;

use std::sync::{Arc, Mutex};

use gossipd_core::driver::turn::Served;
use gossipd_core::node::{Instant, Node};
use gossipd_core::reserved::RebootTimes;

use self::flapping::{CALM, Flapping};
use self::services::Services;
use super::storage::outages::Outages;
use super::time::shortened;

pub(super) type SharedSymptoms = Arc<Mutex<Symptoms>>;

#[derive(Debug)]
pub(super) struct Symptoms {
    pub flapping: Flapping,
    pub services: Services,
    /// For the turns of maintenance.
    pub served: Served,
    /// What the disk has of the services.
    pub stored: Outages,
}

impl Symptoms {
    /// Begins with the endpoints that a node has at its start, and with what its last process has stored.
    pub(super) fn of(node: &Node, now: Instant, stored: Outages) -> Self {
        let RebootTimes { reboot, start } = RebootTimes::DEFAULT;
        let times = RebootTimes { reboot: shortened(reboot), start: shortened(start) };
        let mut services = Services::new(times, stored.clone());
        let tables = node.endpoints();
        for (name, body) in tables.networks().flat_map(|network| tables.endpoints(network)) {
            services.endpoint_changed(now, name, None, body.endpoint().ok().as_ref(), false);
        }
        Self { flapping: Flapping::new(shortened(CALM)), services, served: Served::new(stored.servers.clone()), stored }
    }
}
