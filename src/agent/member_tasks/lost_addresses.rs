//! The addresses that this node has had to leave, and returns to. Pure.
//!
//! While the lease of an interface lapses, a floating address may be the only one that is left. The node moves there, as it cannot tell
//! that from a renumbering. So it remembers the address that it has left: one for each interface and family.
//!
//! After a renumbering, the former address may become the floating address. So the way back is open only for [`RETURN_TIME`], and not after
//! a restart. Then the finding `former-address` leaves the choice to the operator.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::agent::net::addresses::InterfaceAddr;

/// How long after a move the node goes back.
const RETURN_TIME: Duration = Duration::from_secs(300);
/// After so long, a second address that the node has moved to counts as its own.
const SETTLED: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
struct Lost {
    address: InterfaceAddr,
    left_at: Instant,
    /// When the node moved to an address that the interface had beside this one, and that is therefore likely to float.
    borrowed_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct LostAddresses {
    lost: Vec<Lost>,
    /// The addresses of the machine when it last had all that are in use.
    whole: Vec<InterfaceAddr>,
}

impl LostAddresses {
    /// `stored` has the addresses that the node used before this start, and `system` those of the machine.
    ///
    /// A start at another address is a move, too: at a boot, a floating address may be there before the lease.
    pub(super) fn at_start(
        stored: &[InterfaceAddr],
        in_use: &[IpAddr],
        system: &[InterfaceAddr],
        now: Instant,
    ) -> Self {
        let was_in_use =
            |address| stored.iter().find(|other| InterfaceAddr::is_same_place(address, other)) == Some(address);
        let is_missing = |address: &InterfaceAddr| !in_use.contains(&address.ip) && !system.contains(address);
        let left = stored.iter().filter(|address| was_in_use(*address) && is_missing(address));
        let lost = left.map(|address| Lost { address: address.clone(), left_at: now, borrowed_at: None });
        Self { lost: lost.collect(), whole: system.to_vec() }
    }

    /// The addresses that the node goes back to.
    pub(super) fn addresses(&self, now: Instant) -> Vec<InterfaceAddr> {
        let recent = self.lost.iter().filter(|lost| now.duration_since(lost.left_at) < RETURN_TIME);
        recent.map(|lost| lost.address.clone()).collect()
    }

    /// The node keeps its addresses.
    pub(super) fn stayed(&mut self, in_use: &[IpAddr], system: &[InterfaceAddr]) {
        let is_missing = |had: &InterfaceAddr| in_use.contains(&had.ip) && !system.contains(had);
        if !self.whole.iter().any(is_missing) {
            self.whole = system.to_vec();
        }
    }

    /// The node has moved from the addresses `before` to `in_use`.
    pub(super) fn moved(&mut self, before: &[IpAddr], in_use: &[IpAddr], system: &[InterfaceAddr], now: Instant) {
        let whole = std::mem::replace(&mut self.whole, system.to_vec());
        for left in whole.iter().filter(|had| before.contains(&had.ip) && !in_use.contains(&had.ip)) {
            let earlier = self.lost.extract_if(.., |lost| lost.address.is_same_place(left)).last();
            let is_recent = |at| now.duration_since(at) < SETTLED;
            match earlier {
                Some(lost) if in_use.contains(&lost.address.ip) => {}
                // The address that the node leaves was only borrowed.
                Some(lost) if lost.borrowed_at.is_some_and(is_recent) => self.lost.push(lost),
                _ => {
                    let was_beside = whole.iter().any(|had| had.is_same_place(left) && in_use.contains(&had.ip));
                    self.lost.push(Lost {
                        address: left.clone(),
                        left_at: now,
                        borrowed_at: was_beside.then_some(now),
                    });
                }
            }
        }
    }
}
