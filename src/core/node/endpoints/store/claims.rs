//! The claims that a write of this node gives to the addresses of its endpoints.
//!
//! An endpoint *takes* an address when it gets the address, and when it is enabled again while another endpoint has the address. Any
//! other write keeps the claim, or the lack of one.
//!
//! | the other endpoints with the address | the new claim |
//! |---|---|
//! | none | has the present time |
//! | each is disabled, or its node is down | comes before all of them, unless the endpoint itself is disabled |
//! | any other case | comes after all that are in use, whatever the clock says |

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::endpoint_store::EndpointStore;
use crate::record::NodeId;
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::wire::claim::Claim;
use crate::wire::endpoint_delta::ClaimedEndpoint;

/// What this node knows of other nodes when it writes.
#[derive(Clone, Copy)]
pub(in crate::node) struct Outlook<'a> {
    /// The tables in force.
    pub(in crate::node) tables: &'a EndpointStore,
    pub(in crate::node) is_down: &'a dyn Fn(NodeId) -> bool,
    pub(in crate::node) now_ms: u64,
}

/// The endpoints of one write; `None` deletes one.
pub(super) type Written = BTreeMap<EndpointId, Option<Endpoint>>;

/// Another endpoint with the same address.
#[derive(Debug, Clone, Copy)]
struct Rival {
    claim: Claim,
    is_in_use: bool,
}

impl EndpointStore {
    /// An own endpoint of a write, with its claims. Without an outlook, no new claim is made.
    pub(super) fn with_claims(
        &self,
        name: EndpointName,
        endpoint: &Endpoint,
        written: &Written,
        outlook: Option<Outlook<'_>>,
    ) -> ClaimedEndpoint {
        if name.network == NetworkId::HOST {
            return ClaimedEndpoint { endpoint: endpoint.clone(), claims: Vec::new() };
        }
        let old = self.claimed(name);
        let is_disabled = endpoint.state == EndpointState::Disabled;
        let is_back = !is_disabled && old.as_ref().is_some_and(|old| old.endpoint.state == EndpointState::Disabled);

        let claim = |addr| {
            let held = old.as_ref().and_then(|old| old.claim(addr));
            let Some(outlook) = outlook.filter(|_| held.is_none() || is_back) else { return held.unwrap_or_default() };
            let rivals = self.rivals(name, addr, written, outlook);
            match held {
                Some(held) if rivals.is_empty() => held,
                _ => new_claim(&rivals, is_disabled, outlook.now_ms),
            }
        };
        let claims = endpoint.addresses.iter().map(|cidr| claim(cidr.addr)).collect();
        ClaimedEndpoint { endpoint: endpoint.clone(), claims }
    }

    /// The endpoints that had the address before the write, and still have it afterwards.
    fn rivals(&self, name: EndpointName, addr: IpAddr, written: &Written, outlook: Outlook<'_>) -> Vec<Rival> {
        let EndpointName { network, owner: me, id: own_id } = name;
        let others = outlook.tables.addresses.claimants(network, addr).filter(|(owner, _)| *owner != me);
        let others = others.filter_map(|(owner, id)| {
            let (state, claim) = outlook.tables.standing(EndpointName { network, owner, id }, addr)?;
            Some(Rival { claim, is_in_use: state != EndpointState::Disabled && !(outlook.is_down)(owner) })
        });

        let own = self.addresses.claimants(network, addr).filter(|claimant| claimant.0 == me && claimant.1 != own_id);
        let own = own.filter_map(|(owner, id)| {
            let (mut state, claim) = self.standing(EndpointName { network, owner, id }, addr)?;
            if let Some(new) = written.get(&id) {
                state = new.as_ref().filter(|new| new.addresses.iter().any(|cidr| cidr.addr == addr))?.state;
            }
            Some(Rival { claim, is_in_use: state != EndpointState::Disabled })
        });
        others.chain(own).collect()
    }
}

fn new_claim(rivals: &[Rival], is_disabled: bool, now_ms: u64) -> Claim {
    let to_follow = rivals.iter().filter(|rival| rival.is_in_use || is_disabled);
    if let Some(last) = to_follow.map(|rival| rival.claim).max() {
        return last.follower(now_ms);
    }
    match rivals.iter().map(|rival| rival.claim).min() {
        Some(first) => first.successor(now_ms),
        None => Claim::default().follower(now_ms),
    }
}
