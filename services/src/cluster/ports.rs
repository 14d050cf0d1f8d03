//! Published ports that several services have. Each answer is a function of the tables, so all nodes have the same answer.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::api::Port;
use gossipd::record::network::PublishMode;

use super::Tables;
use super::index::Group;
use crate::model::document::Document;
use crate::model::net::PublishedPort;

/// A published port that two services have. See [`Tables::port_owners`].
#[derive(Debug)]
pub(crate) struct LostPort<'a> {
    pub(crate) port: PublishedPort,
    pub(crate) winner: &'a Document,
    pub(crate) loser: &'a Document,
}

impl Tables {
    /// The service to which each port with the mode `ingress` leads: the oldest service whose present spec has it.
    pub(crate) fn port_owners(&self) -> BTreeMap<PublishedPort, &Document> {
        let mut services: Vec<_> = self.services.all().filter(|service| !service.spec.ports.is_empty()).collect();
        services.sort_by_key(|service| (service.created_ms, &service.id));
        let mut owners = BTreeMap::new();
        for service in services {
            service.spec.published(PublishMode::Ingress).for_each(|port| _ = owners.entry(port).or_insert(&**service));
        }
        owners
    }

    /// The published ports that do not lead to a service that has them.
    pub(crate) fn lost_ports(&self) -> Vec<LostPort<'_>> {
        let (owners, mut lost) = (self.port_owners(), Vec::new());
        for loser in self.services.all() {
            for port in loser.spec.published(PublishMode::Ingress) {
                let winner = owners.get(&port).filter(|winner| winner.id != loser.id);
                lost.extend(winner.map(|winner| LostPort { port, winner, loser }));
            }
        }
        lost
    }

    /// The ports that only the old tasks of a service still publish, and that another service has taken.
    pub(crate) fn yielded_ports(&self) -> Vec<LostPort<'_>> {
        let mut yielded = Vec::new();
        for (port, winner) in self.port_owners() {
            let is_port = |own: &Port| own.mode == PublishMode::Ingress && (own.protocol, own.published) == port;
            let endpoints = self.endpoints(&Group::Port(port)).filter(|endpoint| endpoint.ports.iter().any(is_port));
            let ids = BTreeSet::from_iter(endpoints.filter_map(|endpoint| endpoint.service.as_ref()?.id.as_ref()));
            let services = ids.into_iter().filter(|id| **id != winner.id).filter_map(|id| self.services.with_id(id));
            let losers = services.filter(|service| !service.spec.ports.iter().any(is_port));
            yielded.extend(losers.map(|loser| LostPort { port, winner, loser }));
        }
        yielded
    }
}
