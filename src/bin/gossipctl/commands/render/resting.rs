//! Which endpoints return after maintenance. `endpoint enable` and `node activate` wait for them, and so does the next machine's turn.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_core::reserved::TASK_LABEL;
use tokio::time::Instant;

use crate::api::tags;
use crate::client::{MemberTable, NetworkTable};
use crate::record::network::EndpointState;
use crate::record::{Availability, NodeId};
use crate::template::{Context, Listed};

/// A service that has not returned after this time is new when it does.
const MEMORY: Duration = Duration::from_secs(3_600);

/// The services and each `TAG.SERVICE`, in lower case, that were disabled or drained on a node, and when that was last seen.
#[derive(Debug, Default)]
pub(super) struct Resting(BTreeMap<(NodeId, String), Instant>);

impl Resting {
    /// Notes what is out of use now. Each Docker task is disabled before it starts, and such tasks are new.
    pub(super) fn note(&mut self, members: &MemberTable, networks: &NetworkTable, now: Instant) {
        self.0.retain(|_, seen| now.duration_since(*seen) < MEMORY);
        for endpoint in networks.endpoints() {
            let Some(service) = &endpoint.service else { continue };
            let is_drained =
                members.get(endpoint.node).is_some_and(|node| node.availability == Some(Availability::Drain));
            let is_disabled = endpoint.state == EndpointState::Disabled && !endpoint.labels.contains_key(TASK_LABEL);
            if is_drained || is_disabled {
                let tagged = tags(&endpoint.labels).map(|tag| format!("{tag}.{}", service.name));
                for name in tagged.chain([service.name.clone()]) {
                    self.0.insert((endpoint.node, name.to_lowercase()), now);
                }
            }
        }
    }

    /// The endpoints of these services that `present` has and `shown` lacks.
    pub(super) fn take_returned(&mut self, shown: &Context, present: &Context) -> BTreeSet<Listed> {
        let nodes: BTreeSet<_> = self.0.keys().map(|(node, _)| *node).collect();
        let is_concerned = |node: &NodeId| nodes.contains(node);
        let known: BTreeSet<_> = shown.listed(is_concerned).collect();
        let key = |listed: &Listed| (listed.owner, listed.service.to_lowercase());
        let new = present.listed(is_concerned).filter(|listed| !known.contains(listed));
        let returned: BTreeSet<_> = new.filter(|listed| self.0.contains_key(&key(listed))).collect();
        for listed in returned.iter().filter(|listed| listed.is_complete()) {
            self.0.remove(&key(listed));
        }
        returned
    }
}
