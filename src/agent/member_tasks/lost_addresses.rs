//! The addresses that this node has had to leave, and returns to. Pure.
//!
//! While the lease of an interface lapses, a floating address may be the only one that is left. The node moves there, as it cannot tell
//! that from a renumbering. So it remembers the address that it has left: one for each interface and family.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::agent::net::addresses::InterfaceAddr;

/// After so long, a second address that the node has moved to counts as its own.
const SETTLED: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
struct Lost {
    address: InterfaceAddr,
    /// When the node moved to an address that the interface had beside this one, and that is therefore likely to float.
    borrowed_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct LostAddresses {
    lost: Vec<Lost>,
    /// The addresses of the machine when it last had all that are in use.
    whole: Vec<InterfaceAddr>,
}

fn is_same_place(a: &InterfaceAddr, b: &InterfaceAddr) -> bool {
    a.name == b.name && a.ip.is_ipv4() == b.ip.is_ipv4()
}

impl LostAddresses {
    /// Reads the stored addresses of the interfaces, where a lost address is the last one of its interface and family.
    pub(super) fn at_start(stored: &[InterfaceAddr], in_use: &[IpAddr]) -> Self {
        let is_last = |address| stored.iter().rfind(|other| is_same_place(address, other)) == Some(address);
        let lost = stored.iter().filter(|address| is_last(*address) && !in_use.contains(&address.ip));
        let lost = lost.map(|address| Lost { address: address.clone(), borrowed_at: None });
        let whole = stored.iter().filter(|address| in_use.contains(&address.ip));
        Self { lost: lost.collect(), whole: whole.cloned().collect() }
    }

    pub(super) fn addresses(&self) -> Vec<InterfaceAddr> {
        self.lost.iter().map(|lost| lost.address.clone()).collect()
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
            let earlier = self.lost.extract_if(.., |lost| is_same_place(&lost.address, left)).last();
            let is_recent = |at| now.duration_since(at) < SETTLED;
            match earlier {
                Some(lost) if in_use.contains(&lost.address.ip) => {}
                // The address that the node leaves was only borrowed.
                Some(lost) if lost.borrowed_at.is_some_and(is_recent) => self.lost.push(lost),
                _ => {
                    let was_beside = whole.iter().any(|had| is_same_place(had, left) && in_use.contains(&had.ip));
                    self.lost.push(Lost { address: left.clone(), borrowed_at: was_beside.then_some(now) });
                }
            }
        }
    }
}
