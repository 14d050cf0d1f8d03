//! Endpoints that end with a boot of their machine ([`BOOT_LABEL`]).
//!
//! After a power cut, the daemon starts before the programs behind its stored endpoints, and before their owner can withdraw them.

use gossipd_client::api::{BOOT_LABEL, boot_id};
use gossipd_core::node::{Node, Now, Write};
use gossipd_core::record::network::{Endpoint, EndpointState};

/// Disables this node's endpoints of earlier boots. The daemon calls it before the node sends its first message.
pub(in crate::agent) fn disable_earlier_endpoints(node: &mut Node, now: Now) {
    let Some(present) = boot_id() else { return };
    let is_earlier = |endpoint: Endpoint| {
        endpoint.state != EndpointState::Disabled && endpoint.labels.get(BOOT_LABEL).is_some_and(|boot| boot != present)
    };
    let own = node.endpoints().endpoints_of(node.identity().id);
    let earlier = own.filter(|(_, body)| body.endpoint().is_ok_and(is_earlier));
    for (network, id) in earlier.map(|(name, _)| (name.network, name.id)).collect::<Vec<_>>() {
        match node.handle_write(now, Write::SetState { network, id, state: EndpointState::Disabled }) {
            Ok(_) => tracing::info!(endpoint = %id, "disabled an endpoint of an earlier boot"),
            Err(error) => tracing::error!(endpoint = %id, %error, "an endpoint of an earlier boot stays in use"),
        }
    }
}
