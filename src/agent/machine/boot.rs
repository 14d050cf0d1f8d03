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
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};

use crate::agent::storage::database::StoredLease;

/// The state that a stored endpoint gets at a start, if it is of an earlier boot.
pub(in crate::agent) fn withdrawals(
    leases: &[StoredLease],
    has_rebooted: bool,
) -> impl Fn(EndpointName, &Endpoint) -> Option<EndpointState> + use<> {
    let leased: BTreeSet<_> = leases.iter().map(|lease| (lease.network, lease.key.endpoint())).collect();
    move |name, Endpoint { state, labels, .. }| {
        let present = boot_id()?;
        let is_watched = labels.contains_key(CHECK_LABEL) || leased.contains(&(name.network, name.id));
        let state = match state {
            EndpointState::Disabled => return None,
            _ if labels.get(BOOT_LABEL).is_some_and(|boot| boot != present) => EndpointState::Disabled,
            EndpointState::Enabled if is_watched && has_rebooted => EndpointState::Unhealthy,
            _ => return None,
        };
        tracing::info!(endpoint = %name.id, %state, "an endpoint of an earlier boot is out of use");
        Some(state)
    }
}
