//! The place of an endpoint among all endpoints with the same address.
//!
//! The owner of the endpoint writes the place when the endpoint gets the address, from its clock and from the claims that it sees.

use std::cmp::{Ordering, Reverse};

use bincode::{Decode, Encode};

/// When an endpoint has got an address. The lesser claim comes first. The default is that of an endpoint without a written claim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    /// How often the address was taken from an endpoint that was disabled, or whose node was down. More takeovers come first.
    pub takeovers: u32,
    /// Milliseconds since the Unix epoch. Among equal takeovers, the earlier time comes first.
    pub since_ms: u64,
}

impl Ord for Claim {
    fn cmp(&self, other: &Self) -> Ordering {
        (Reverse(self.takeovers), self.since_ms).cmp(&(Reverse(other.takeovers), other.since_ms))
    }
}

impl PartialOrd for Claim {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Claim {
    /// A claim that comes after this one, whatever the clock says.
    #[must_use]
    pub fn follower(self, now_ms: u64) -> Self {
        Self { since_ms: now_ms.max(self.since_ms.saturating_add(1)), ..self }
    }

    /// A claim that comes before this one.
    #[must_use]
    pub const fn successor(self, now_ms: u64) -> Self {
        Self { takeovers: self.takeovers.saturating_add(1), since_ms: now_ms }
    }
}
