//! Which services a command would take the last usable endpoint of, and which other commands want the same. Pure.

use std::collections::{BTreeMap, BTreeSet};

use gossipd_core::reserved::{Mark, Note, is_monitored};

use crate::api::{Endpoint, Member, Offer, tags};
use crate::record::network::{EndpointId, EndpointState, NetworkId};
use crate::record::{NodeId, Status};

/// A mark for more endpoints covers their whole node, as a label has no room for them.
const MARKED_MAX: usize = 500;

/// What a command takes out of use.
#[derive(Debug)]
pub(crate) enum Leaving {
    /// These endpoints of this node.
    Endpoints(BTreeSet<(NetworkId, EndpointId)>),
    /// All endpoints of these nodes.
    Nodes(BTreeSet<NodeId>),
}

impl Leaving {
    pub(super) fn includes(&self, me: NodeId, endpoint: &Endpoint) -> bool {
        match self {
            Self::Endpoints(own) => endpoint.node == me && own.contains(&(endpoint.network, endpoint.id)),
            Self::Nodes(nodes) => nodes.contains(&endpoint.node),
        }
    }

    pub(super) fn mark(&self, me: NodeId) -> Mark {
        match self {
            Self::Endpoints(own) if own.len() <= MARKED_MAX => {
                Mark { nodes: Vec::new(), endpoints: own.iter().map(|(_, id)| *id).collect() }
            }
            Self::Endpoints(_) => Mark { nodes: vec![me], endpoints: Vec::new() },
            Self::Nodes(nodes) => Mark { nodes: nodes.iter().copied().collect(), endpoints: Vec::new() },
        }
    }
}

/// The node and the task of a mark. Of two marks, the lower one wins.
pub(super) type Rank = (NodeId, String);

/// The cluster at one moment.
#[derive(Debug)]
pub(super) struct View {
    pub members: BTreeMap<NodeId, Member>,
    /// Those of the services in question.
    pub endpoints: Vec<Endpoint>,
    /// The endpoints with notes and marks.
    pub carriers: Vec<Endpoint>,
}

/// The service of an endpoint that counts.
pub(super) fn service_of(endpoint: &Endpoint) -> Option<&str> {
    endpoint.service.as_ref().filter(|_| is_monitored(&endpoint.labels)).map(|service| service.name.as_str())
}

impl View {
    fn is_usable(&self, endpoint: &Endpoint) -> bool {
        let owner = self.members.get(&endpoint.node);
        owner.is_some_and(|owner| !owner.is_shutting_down() && endpoint.offer(owner) == Some(Offer::Usable))
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.status != Status::Left)
    }

    /// The members that have a service, in any state, or have taken it out for maintenance.
    pub(super) fn holders(&self, service: &str) -> impl Iterator<Item = NodeId> {
        let present = self.endpoints.iter().filter(move |endpoint| service_of(endpoint) == Some(service));
        let noted = self.carriers.iter().filter(move |carrier| {
            Note::of(&carrier.labels).is_some_and(|note| note.is_held && note.service == service)
        });
        present.chain(noted).map(|endpoint| endpoint.node).filter(|node| self.is_member(*node))
    }
}

/// One command's view of the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rivals<'a> {
    pub view: &'a View,
    pub leaving: &'a Leaving,
    /// The rank of this command's mark.
    pub rank: &'a Rank,
}

impl<'a> Rivals<'a> {
    fn usable(self, is_leaving: bool) -> impl Iterator<Item = &'a Endpoint> {
        let usable = self.view.endpoints.iter().filter(move |endpoint| self.view.is_usable(endpoint));
        usable.filter(move |endpoint| self.leaving.includes(self.rank.0, endpoint) == is_leaving)
    }

    /// The services that lose a usable endpoint.
    pub(super) fn affected(self) -> BTreeSet<&'a str> {
        self.usable(true).filter_map(service_of).collect()
    }

    /// The usable endpoints of a service that this command leaves alone.
    pub(super) fn remaining(self, service: &str) -> impl Iterator<Item = &'a Endpoint> {
        self.usable(false).filter(move |endpoint| endpoint.service.as_ref().is_some_and(|of| of.name == service))
    }

    /// A taken endpoint whose port fails on another node, and is usable nowhere else. A release may break only one port of a service.
    ///
    /// A node that keeps another endpoint of the service only switches between its servers.
    fn last_of_failing_port(self, service: &str) -> Option<&'a Endpoint> {
        let is_of = |endpoint: &&Endpoint| service_of(endpoint) == Some(service);
        let is_kept = |endpoint: &&Endpoint| !self.leaving.includes(self.rank.0, endpoint);
        self.usable(true).filter(is_of).find(|taken| {
            let mut others = self.view.endpoints.iter().filter(is_of).filter(is_kept);
            self.remaining(service).all(|other| other.node != taken.node && other.ports != taken.ports)
                && others.any(|other| other.state == EndpointState::Unhealthy && other.ports == taken.ports)
        })
    }

    /// A remaining endpoint that no other command has marked. `yields_to` selects the marks that count.
    pub(super) fn substitute(self, service: &str, yields_to: impl Fn(&Rank) -> bool) -> Option<&'a Endpoint> {
        let live = self.view.carriers.iter().filter(|carrier| carrier.owner_down_since.is_none());
        let marks =
            live.filter_map(|carrier| Some(((carrier.node, carrier.task.clone()?), Mark::of(&carrier.labels)?)));
        let marks: Vec<_> = marks.filter(|(rank, _)| rank != self.rank && yields_to(rank)).collect();
        let port = self.last_of_failing_port(service).map(|taken| &taken.ports);
        let mut fitting = self.remaining(service).filter(|endpoint| port.is_none_or(|port| endpoint.ports == *port));
        fitting.find(|endpoint| {
            let covers = |((owner, _), mark): &(Rank, Mark)| {
                mark.nodes.contains(&endpoint.node) || *owner == endpoint.node && mark.endpoints.contains(&endpoint.id)
            };
            !marks.iter().any(covers)
        })
    }

    /// The names `TAG.SERVICE` that lose their last usable endpoint, while their service keeps one.
    pub(super) fn lost_tags(self) -> BTreeSet<String> {
        let mut lost = BTreeSet::new();
        for endpoint in self.usable(true) {
            let Some(service) = service_of(endpoint) else { continue };
            let remaining: Vec<_> = self.remaining(service).collect();
            let is_kept =
                |tag: &str| remaining.iter().any(|other| tags(&other.labels).any(|has| has.eq_ignore_ascii_case(tag)));
            let gone = tags(&endpoint.labels).filter(|tag| !remaining.is_empty() && !is_kept(tag));
            lost.extend(gone.map(|tag| format!("{tag}.{service}")));
        }
        lost
    }
}
