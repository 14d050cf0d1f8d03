//! Leases: endpoints that exist only while a local program holds a connection, and for a grace time after it.
//!
//! - A lease is stored in one transaction with its endpoints. After a restart all connections count as just closed: a program that comes
//!   back within the grace time keeps its endpoints, others are removed.
//! - A later lease of the same endpoint takes it over. If that changes nothing on the disk, it does not wait for the disk.
//! - A write without a lease ends the lease.
//! - The end of a lease does not wait for the disk. The lease stays there until the disk has the removal of its endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::node::{Instant, Node, Now, Write};
use crate::record::network::{EndpointId, NetworkId};

/// An endpoint of this node.
pub type OwnEndpoint = (NetworkId, EndpointId);

/// Identifies the lease of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId(u64);

/// What a write does to the leases of the endpoints that it sets or removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Terms {
    /// It ends them.
    Plain,
    /// They stay: the daemon only corrects these endpoints.
    Unchanged,
    /// It gives the endpoints to this new lease, whose grace time is stored with it.
    Leased(LeaseId, Duration),
}

/// What a write that waits for the disk does to leases.
#[derive(Debug)]
pub(super) struct Claim {
    endpoints: BTreeSet<OwnEndpoint>,
    /// Their new lease with its grace time.
    lease: Option<(LeaseId, Duration)>,
}

impl Claim {
    /// What the disk has to store: the grace time of each endpoint, or that it has no lease.
    pub(super) fn rows(&self) -> impl Iterator<Item = (OwnEndpoint, Option<Duration>)> {
        self.endpoints.iter().map(|endpoint| (*endpoint, self.lease.map(|(_, grace)| grace)))
    }
}

#[derive(Debug)]
struct Lease {
    endpoints: BTreeSet<OwnEndpoint>,
    /// As the disk has it.
    grace: Duration,
    /// When it ends; `None`: its connection is open.
    end: Option<Instant>,
}

/// All leases of this node.
#[derive(Debug, Default)]
pub(super) struct Leases {
    last: u64,
    /// Each has at least one endpoint.
    leases: BTreeMap<LeaseId, Lease>,
    holders: BTreeMap<OwnEndpoint, LeaseId>,
    ends: BTreeSet<(Instant, LeaseId)>,
    /// Leases that have ended, but whose endpoints a pending write may bring back.
    overdue: BTreeSet<LeaseId>,
    /// How many waiting claims have each endpoint.
    claimed: BTreeMap<OwnEndpoint, usize>,
    /// Endpoints whose lease has ended, and is still on the disk.
    stale: BTreeSet<OwnEndpoint>,
    /// An open connection has lost its last endpoint.
    is_any_superseded: bool,
}

impl Leases {
    /// Takes the stored leases, and starts their grace times.
    pub(super) fn resume(now: Instant, stored: BTreeMap<OwnEndpoint, Duration>) -> Self {
        let mut by_grace: BTreeMap<Duration, BTreeSet<OwnEndpoint>> = BTreeMap::new();
        for (endpoint, grace) in stored {
            by_grace.entry(grace).or_default().insert(endpoint);
        }

        let mut leases = Self::default();
        for (grace, endpoints) in by_grace {
            let id = leases.new_id();
            leases.grant(Claim { endpoints, lease: Some((id, grace)) });
            leases.release(id, now + grace);
        }
        leases
    }

    pub(super) const fn new_id(&mut self) -> LeaseId {
        self.last += 1;
        LeaseId(self.last)
    }

    /// Whether a lease has any endpoint left.
    pub(super) fn holds(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    pub(super) fn take_superseded(&mut self) -> bool {
        std::mem::take(&mut self.is_any_superseded)
    }

    // ---- writes --------------------------------------------------------------------------------------------------

    /// What a write would do to leases; `None`: nothing.
    pub(super) fn claim_of(&self, write: &Write, terms: Terms) -> Option<Claim> {
        let may_be_leased = |endpoint: &OwnEndpoint| {
            self.holders.contains_key(endpoint) || self.claimed.contains_key(endpoint) || self.stale.contains(endpoint)
        };
        let lease = match terms {
            Terms::Unchanged => return None,
            Terms::Plain => None,
            Terms::Leased(id, grace) => Some((id, grace)),
        };
        let endpoints: BTreeSet<_> = match write {
            Write::Set { network, endpoints } => {
                let named = endpoints.iter().map(|(id, _)| (*network, *id));
                named.filter(|endpoint| lease.is_some() || may_be_leased(endpoint)).collect()
            }
            Write::Replace { network, .. } | Write::Detach(network) => {
                let all = self.holders.keys().chain(self.claimed.keys()).chain(&self.stale);
                all.filter(|(of, _)| of == network).copied().collect()
            }
            Write::Attach { .. } | Write::SetState { .. } | Write::SetHealth { .. } => return None,
        };
        (!endpoints.is_empty()).then_some(Claim { endpoints, lease })
    }

    /// Whether the disk has the leases of a claim already, and no pending write changes their endpoints.
    pub(super) fn is_stored(&self, claim: &Claim, node: &Node) -> bool {
        let Some((_, grace)) = claim.lease else { return false };
        claim.endpoints.iter().all(|endpoint @ (network, id)| {
            let present = self.holders.get(endpoint).and_then(|id| self.leases.get(id));
            present.is_some_and(|lease| lease.grace == grace)
                && !self.claimed.contains_key(endpoint)
                && !node.has_pending_write(*network, *id)
        })
    }

    /// A claim begins to wait for the disk.
    pub(super) fn begin(&mut self, claim: &Claim) {
        for endpoint in &claim.endpoints {
            *self.claimed.entry(*endpoint).or_default() += 1;
        }
    }

    /// A claim no longer waits, whatever the disk has said.
    pub(super) fn finish(&mut self, claim: &Claim) {
        for endpoint in &claim.endpoints {
            if let Some(count) = self.claimed.remove(endpoint).filter(|count| *count > 1) {
                self.claimed.insert(*endpoint, count - 1);
            }
        }
    }

    /// The disk has a claim.
    pub(super) fn grant(&mut self, Claim { endpoints, lease }: Claim) {
        for endpoint in &endpoints {
            self.drop_holder(*endpoint);
            self.holders.extend(lease.map(|(id, _)| (*endpoint, id)));
        }
        if let Some((id, grace)) = lease {
            self.leases.insert(id, Lease { endpoints, grace, end: None });
        }
    }

    fn drop_holder(&mut self, endpoint: OwnEndpoint) {
        let Some(id) = self.holders.remove(&endpoint) else { return };
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.endpoints.remove(&endpoint);
        if !lease.endpoints.is_empty() {
            return;
        }
        match lease.end {
            Some(end) => _ = self.ends.remove(&(end, id)),
            None => self.is_any_superseded = true,
        }
        self.leases.remove(&id);
        self.overdue.remove(&id);
    }

    // ---- ends ----------------------------------------------------------------------------------------------------

    /// The connection of a lease is closed. The lease ends at `end`, unless another one takes its endpoints over.
    pub(super) fn release(&mut self, id: LeaseId, end: Instant) {
        if let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.end.is_none()) {
            lease.end = Some(end);
            self.ends.insert((end, id));
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.ends.first().map(|(end, _)| *end)
    }

    /// Pending writes have been stored or refused, so the overdue leases are due again.
    pub(super) fn retry_overdue(&mut self) {
        for id in std::mem::take(&mut self.overdue) {
            self.ends.extend(self.leases.get(&id).and_then(|lease| Some((lease.end?, id))));
        }
    }

    /// Ends the next lease that is due. Returns how many endpoints it had that are gone now; `None`: none is due.
    pub(super) fn end_next(&mut self, now: Now, node: &mut Node) -> Option<usize> {
        self.due().filter(|end| *end <= now.mono)?;
        let (_, id) = self.ends.pop_first()?;
        let endpoints = self.leases.get(&id).map(|lease| lease.endpoints.clone()).unwrap_or_default();

        let mut by_network: BTreeMap<NetworkId, BTreeSet<EndpointId>> = BTreeMap::new();
        for endpoint @ (network, endpoint_id) in endpoints {
            let is_pending = node.has_pending_write(network, endpoint_id);
            let is_claimed = self.claimed.contains_key(&endpoint);
            // Otherwise a program has asked for the endpoint as it is, and no delta would bring it back.
            if is_pending || !is_claimed {
                by_network.entry(network).or_default().insert(endpoint_id);
            }
            if is_pending || is_claimed {
                self.overdue.insert(id);
            } else {
                self.drop_holder(endpoint);
                self.stale.insert(endpoint);
            }
        }

        let mut removed = 0;
        for (network, ids) in by_network {
            if node.handle_withdrawal(now, network, &ids) {
                removed += ids.len();
            }
        }
        Some(removed)
    }

    /// The rows that the disk can delete once it has the removal of their endpoints.
    pub(super) fn stale_rows(&self) -> impl Iterator<Item = (OwnEndpoint, Option<Duration>)> {
        self.stale.iter().map(|endpoint| (*endpoint, None))
    }

    /// The disk has new rows for these endpoints.
    pub(super) fn rows_stored<'a>(&mut self, endpoints: impl Iterator<Item = &'a OwnEndpoint>) {
        for endpoint in endpoints {
            self.stale.remove(endpoint);
        }
    }
}
