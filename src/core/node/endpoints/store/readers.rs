//! What readers of the store see: attachments, visible endpoints, and who has an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::addresses::Conflict;
use super::endpoint_store::EndpointStore;
use super::owner_table::OwnerTable;
use crate::record::NodeId;
use crate::record::network::{Attachment, Endpoint, EndpointId, EndpointName, EndpointState, Mac, NetworkId};
use crate::wire::claim::Claim;
use crate::wire::endpoint_delta::{Body, ClaimedEndpoint, Key, Scope};

impl EndpointStore {
    // ---- attachments -----------------------------------------------------------------------------------------

    /// The networks that this node is attached to. It holds their endpoints.
    pub fn networks(&self) -> impl Iterator<Item = NetworkId> {
        self.scopes().filter_map(|scope| match scope {
            Scope::Attachments => None,
            Scope::Network(network) => Some(network),
        })
    }

    /// The nodes attached to a network, by id.
    pub fn attached(&self, network: NetworkId) -> impl Iterator<Item = NodeId> {
        self.epochs.attached(network)
    }

    /// Whether a node is attached to a network.
    pub fn is_attached(&self, network: NetworkId, owner: NodeId) -> bool {
        self.epoch(network, owner).is_some()
    }

    /// The attachment of a node to a network.
    pub fn attachment(&self, network: NetworkId, owner: NodeId) -> Option<Attachment> {
        self.owner_table(Scope::Attachments, owner)?.get(network.into())?.attachment().ok()
    }

    /// All attachments, by owner and network.
    pub fn attachments(&self) -> impl Iterator<Item = (NodeId, NetworkId, Attachment)> {
        let all = self.scope_tables(Scope::Attachments).into_iter().flat_map(|tables| &tables.by_owner);
        all.flat_map(|(owner, table)| table.iter().map(|(key, body)| (*owner, key.network(), body)))
            .filter_map(|(owner, network, body)| Some((owner, network, body.attachment().ok()?)))
    }

    /// The networks that any node is attached to under this name.
    pub fn networks_named(&self, name: &str) -> BTreeSet<NetworkId> {
        let mut named = BTreeSet::new();
        for table in self.scope_tables(Scope::Attachments).into_iter().flat_map(|tables| tables.by_owner.values()) {
            for (key, body) in table.iter() {
                let is_candidate = !named.contains(&key.network()) && body.may_have(name);
                if is_candidate && body.attachment().is_ok_and(|attachment| attachment.name == name) {
                    named.insert(key.network());
                }
            }
        }
        named
    }

    /// The attachments of one node, by network.
    pub fn attachments_of(&self, owner: NodeId) -> impl Iterator<Item = (NetworkId, Attachment)> {
        let all = self.owner_table(Scope::Attachments, owner).into_iter().flat_map(OwnerTable::iter);
        all.filter_map(|(key, body)| Some((key.network(), body.attachment().ok()?)))
    }

    // ---- endpoints -------------------------------------------------------------------------------------------

    /// The visible endpoints of a network, by owner and id, encoded.
    pub fn endpoints(&self, network: NetworkId) -> impl Iterator<Item = (EndpointName, &Body)> {
        let all = self.scope_tables(Scope::Network(network)).into_iter().flat_map(|tables| &tables.by_owner);
        all.filter(move |(owner, _)| self.is_attached(network, **owner)).flat_map(move |(owner, table)| {
            table.iter().map(move |(key, body)| (EndpointName { network, owner: *owner, id: key.endpoint() }, body))
        })
    }

    /// The visible endpoints of one node in all networks that this node is attached to, encoded.
    pub fn endpoints_of(&self, owner: NodeId) -> impl Iterator<Item = (EndpointName, &Body)> {
        let visible = self.networks().filter(move |network| self.is_attached(*network, owner));
        visible.flat_map(move |network| {
            let all = self.owner_table(Scope::Network(network), owner).into_iter().flat_map(OwnerTable::iter);
            all.map(move |(key, body)| (EndpointName { network, owner, id: key.endpoint() }, body))
        })
    }

    /// One visible endpoint.
    pub fn endpoint(&self, name: EndpointName) -> Option<Endpoint> {
        let EndpointName { network, owner, id } = name;
        self.endpoint_body(network, owner, id)?.endpoint().ok()
    }

    /// One visible endpoint with its claims.
    pub(in crate::node) fn claimed(&self, name: EndpointName) -> Option<ClaimedEndpoint> {
        let EndpointName { network, owner, id } = name;
        self.endpoint_body(network, owner, id)?.claimed().ok()
    }

    /// The endpoints with this id in a network: usually one, but owners choose ids independently.
    pub fn find(&self, network: NetworkId, id: EndpointId) -> impl Iterator<Item = EndpointName> {
        let owners = self.attached(network).filter(move |owner| self.endpoint_body(network, *owner, id).is_some());
        owners.map(move |owner| EndpointName { network, owner, id })
    }

    fn endpoint_body(&self, network: NetworkId, owner: NodeId, id: EndpointId) -> Option<&Body> {
        self.epoch(network, owner)?;
        self.owner_table(Scope::Network(network), owner)?.get(Key::from(id))
    }

    // ---- addresses -------------------------------------------------------------------------------------------

    /// The endpoints with an address in a network, in the order of precedence that `addresses` defines.
    pub fn endpoints_at(
        &self,
        network: NetworkId,
        addr: IpAddr,
        is_down: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, EndpointId)> {
        let standing = |owner, id| self.standing(EndpointName { network, owner, id }, addr);
        self.addresses.endpoints(network, addr, is_down, standing)
    }

    /// The conflict about an address in a network; none: the address has one owner at most.
    pub fn conflict(&self, network: NetworkId, addr: IpAddr, is_down: impl Fn(NodeId) -> bool) -> Option<Conflict> {
        let standing = |owner, id| self.standing(EndpointName { network, owner, id }, addr);
        self.addresses.conflict(network, addr, is_down, standing)
    }

    /// All conflicts in a network, by address.
    pub fn conflicts(&self, network: NetworkId, is_down: impl Fn(NodeId) -> bool) -> Vec<Conflict> {
        let contested = self.addresses.contested(network);
        contested.into_iter().filter_map(|addr| self.conflict(network, addr, &is_down)).collect()
    }

    /// The endpoints of a conflict that `counts` accepts, one for each interface. The endpoints of one node are taken for one interface
    /// unless their MACs differ: a container with two services has two endpoints.
    pub fn one_per_interface(
        &self,
        conflict: &Conflict,
        counts: impl Fn(NodeId, &Endpoint) -> bool,
    ) -> Vec<(NodeId, EndpointId)> {
        let mut macs_by_owner = BTreeMap::<NodeId, BTreeSet<Mac>>::new();
        let mut found = Vec::new();
        for &(owner, id) in &conflict.endpoints {
            let endpoint = self.endpoint(EndpointName { network: conflict.network, owner, id });
            let Some(endpoint) = endpoint.filter(|endpoint| counts(owner, endpoint)) else { continue };

            let is_first = !macs_by_owner.contains_key(&owner);
            let macs = macs_by_owner.entry(owner).or_default();
            let has_further_mac = endpoint.mac.is_some_and(|mac| macs.insert(mac)) && macs.len() > 1;
            if is_first || has_further_mac {
                found.push((owner, id));
            }
        }
        found
    }

    /// The state of an endpoint, and its claim to an address as far as claims count.
    pub(super) fn standing(&self, name: EndpointName, addr: IpAddr) -> Option<(EndpointState, Claim)> {
        let claimed = self.claimed(name)?;
        let claim = if self.do_claims_count() { claimed.claim(addr)? } else { Claim::default() };
        Some((claimed.endpoint.state, claim))
    }
}
