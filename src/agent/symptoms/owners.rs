//! What the state of a member means for its endpoints.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use gossipd_core::node::{Member, Node};
use gossipd_core::record::network::{Cidr, Endpoint, EndpointState};
use gossipd_core::record::{Availability, NodeId, Status};
use gossipd_core::traffic::Offer;

/// Why the endpoints of a node are not usable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    /// They are still the last resort.
    Suspect,
    /// The node has announced that it goes, or it is back and its tables are not.
    InTransit,
    /// Whatever its status is.
    Drained,
    Down,
}

/// The members whose enabled endpoints are not usable.
#[derive(Debug, Default)]
pub(in crate::agent) struct Absent(pub(super) BTreeMap<NodeId, Absence>);

impl Absent {
    pub(in crate::agent) fn of(node: &Node) -> Self {
        let addresses = vec![Cidr::host(Ipv4Addr::LOCALHOST.into())];
        let enabled = Endpoint { state: EndpointState::Enabled, addresses, ..Endpoint::default() };
        let absent = node.members().into_iter().filter_map(|member| {
            let id = member.swim.identity.id;
            let absence = match node.offer(id, &enabled) {
                Some(Offer::Usable) => return None,
                Some(Offer::LastResort) => Absence::Suspect,
                None if is_drained(&member) => Absence::Drained,
                None if member.status == Status::Down => Absence::Down,
                None => Absence::InTransit,
            };
            Some((id, absence))
        });
        Self(absent.collect())
    }
}

pub(super) fn is_drained(member: &Member) -> bool {
    member.availability() == Some(Availability::Drain)
}

/// The host name, or else the id.
pub(super) fn host(member: &Member) -> String {
    member.meta.as_ref().map_or_else(|| member.swim.identity.id.to_string(), |meta| meta.hostname.clone())
}
