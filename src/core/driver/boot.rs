//! What a boot of the machine does to its stored endpoints.
//!
//! The daemon starts before the programs behind these endpoints, and before their owner can withdraw them.
//!
//! | endpoint | after a boot |
//! |---|---|
//! | with another boot in [`BOOT_LABEL`] | disabled |
//! | with a check | unhealthy until the check passes: see [`health`](crate::health) |
//! | with a lease | unhealthy until a program takes the lease: its holder has ended |

use crate::health::{Event, Health, Source};
use crate::record::network::{Endpoint, EndpointState};
use crate::reserved::BOOT_LABEL;

/// The present boot of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Boot {
    /// The kernel's id of it.
    pub id: String,
    /// The endpoints on the disk are of an earlier boot.
    pub is_new: bool,
}

impl Boot {
    /// The state that a stored endpoint gets at a start; `None`: it keeps its state.
    pub(super) fn new_state(&self, endpoint: &Endpoint, is_leased: bool) -> Option<EndpointState> {
        let state = match endpoint.state {
            EndpointState::Disabled => return None,
            _ if endpoint.labels.get(BOOT_LABEL).is_some_and(|boot| *boot != self.id) => EndpointState::Disabled,
            _ if !self.is_new => return None,
            _ if is_leased => EndpointState::Unhealthy,
            _ => Health::of(endpoint).after(Source::of(&endpoint.labels), [Event::Booted]).state,
        };
        (state != endpoint.state).then_some(state)
    }
}
