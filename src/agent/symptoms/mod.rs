//! Troubles of the cluster that only show over time. The protocol task feeds them with its events, so they need no message, and a
//! question decodes no table. They are in memory only.
//!
//! | module | trouble |
//! |---|---|
//! | [`flapping`] | members that fail again and again |
//! | [`services`] | services without a usable endpoint |

pub(super) mod flapping;
pub(super) mod services;

use std::sync::{Arc, Mutex};

use gossipd_core::node::{Instant, Node};

use self::flapping::{CALM, Flapping};
use self::services::{START, Services};
use super::time::shortened;

pub(super) type SharedSymptoms = Arc<Mutex<Symptoms>>;

#[derive(Debug)]
pub(super) struct Symptoms {
    pub flapping: Flapping,
    pub services: Services,
}

impl Symptoms {
    /// Begins with the endpoints that a node has at its start.
    pub(super) fn of(node: &Node, now: Instant) -> Self {
        let mut services = Services::new(shortened(START));
        let tables = node.endpoints();
        for (name, body) in tables.networks().flat_map(|network| tables.endpoints(network)) {
            services.endpoint_changed(now, name, None, body.endpoint().ok().as_ref(), false);
        }
        Self { flapping: Flapping::new(shortened(CALM)), services }
    }
}
