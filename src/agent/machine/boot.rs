//! What a boot of the machine does to its stored endpoints.
//!
//! The daemon starts before the programs behind these endpoints, and before their owner can withdraw them.
//!
//! | endpoint | after a boot |
//! |---|---|
//! | with another boot in [`BOOT_LABEL`] | disabled |
//! | with a check | unhealthy until the check passes |
//! | with a lease | unhealthy until a program takes the lease: its holder has ended |

use std::collections::BTreeSet;

use gossipd_client::api::{BOOT_LABEL, CHECK_LABEL, boot_id};
use gossipd_core::node::{Node, Now, Write};
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};

use crate::agent::storage::database::StoredLease;

/// Takes this node's endpoints of earlier boots out of use. The daemon calls it before the node sends its first message.
pub(in crate::agent) fn withdraw_earlier_endpoints(
    node: &mut Node,
    now: Now,
    leases: &[StoredLease],
    has_rebooted: bool,
) {
    let Some(present) = boot_id() else { return };
    let leased: BTreeSet<_> = leases.iter().map(|lease| (lease.network, lease.key.endpoint())).collect();
    let new_state = |name: EndpointName, Endpoint { state, labels, .. }| {
        let is_watched = labels.contains_key(CHECK_LABEL) || leased.contains(&(name.network, name.id));
        match state {
            EndpointState::Disabled => None,
            _ if labels.get(BOOT_LABEL).is_some_and(|boot| boot != present) => Some(EndpointState::Disabled),
            EndpointState::Enabled if is_watched && has_rebooted => Some(EndpointState::Unhealthy),
            _ => None,
        }
    };
    let own = node.endpoints().endpoints_of(node.identity().id);
    let changes: Vec<_> =
        own.filter_map(|(name, body)| Some((name, new_state(name, body.endpoint().ok()?)?))).collect();
    for (EndpointName { network, id, .. }, state) in changes {
        match node.handle_write(now, Write::SetState { network, id, state }) {
            Ok(_) => tracing::info!(endpoint = %id, %state, "an endpoint of an earlier boot is out of use"),
            Err(error) => tracing::error!(endpoint = %id, %error, "an endpoint of an earlier boot stays in use"),
        }
    }
}
