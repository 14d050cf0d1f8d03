//! Published ports that several services have. Each answer is a function of the tables, so all nodes have the same answer.
//! `mesh/port_owners` decides from them where a port leads on one node.
//!
//! An *old task* of a port still publishes it, although the present spec of its service does not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::network::PublishMode;

use super::index::Group;
use super::{ListedTask, Tables};
use crate::model::document::Document;
use crate::model::net::PublishedPort;

/// For each port, the services whose present specs have it in one mode. The oldest is the first. With the mode `ingress`, it is the *owner*.
pub(crate) type PortClaims = BTreeMap<PublishedPort, Vec<Arc<Document>>>;

/// A published port that two services have.
#[derive(Debug)]
pub(crate) struct LostPort {
    pub(crate) port: PublishedPort,
    pub(crate) winner: Arc<Document>,
    pub(crate) loser: Arc<Document>,
}

impl LostPort {
    fn new(port: PublishedPort, winner: &Arc<Document>, loser: &Arc<Document>) -> Self {
        Self { port, winner: Arc::clone(winner), loser: Arc::clone(loser) }
    }
}

impl Tables {
    pub(crate) fn port_claims(&self, mode: PublishMode) -> PortClaims {
        let mut services: Vec<_> = self.services.all().filter(|service| !service.spec.ports.is_empty()).collect();
        services.sort_by_key(|service| (service.created_ms, &service.id));

        let mut claims = PortClaims::new();
        for service in services {
            // A spec may name a port twice.
            for port in BTreeSet::from_iter(service.spec.published(mode)) {
                claims.entry(port).or_default().push(Arc::clone(service));
            }
        }
        claims
    }

    /// The enabled tasks that publish a port in this mode. Endpoints without containers are no tasks.
    pub(crate) fn publishers(&self, port: PublishedPort, mode: PublishMode) -> impl Iterator<Item = &ListedTask> {
        let tasks = self.index.keys(&Group::Port(port)).filter_map(|key| self.tasks.get(key));
        tasks.filter(move |task| task.ports.iter().any(|own| own.mode == mode && (own.protocol, own.published) == port))
    }

    /// Whether the tables show that the owner of a port has served it: a task is enabled, or a task of its present spec has ended after it ran.
    pub(crate) fn has_served(&self, owner: &Document, port: PublishedPort) -> bool {
        let has_run = |task: &ListedTask| {
            task.record.version == owner.version && task.record.served_ms.is_some_and(|served_ms| served_ms > 0)
        };
        self.publishers(port, PublishMode::Ingress).any(|task| task.service_id == owner.id)
            || self.tasks.of_service(&owner.id).any(has_run)
    }

    /// The ports with the mode `ingress` that the present specs of two services have.
    pub(crate) fn lost_ports(&self) -> Vec<LostPort> {
        let mut lost = Vec::new();
        for (port, claims) in self.port_claims(PublishMode::Ingress) {
            if let Some((owner, younger)) = claims.split_first() {
                lost.extend(younger.iter().map(|loser| LostPort::new(port, owner, loser)));
            }
        }
        lost
    }

    /// The ports with the mode `ingress` that old tasks have yielded to their new owner.
    pub(crate) fn yielded_ports(&self) -> Vec<LostPort> {
        let mut yielded = Vec::new();
        for (port, claims) in self.port_claims(PublishMode::Ingress) {
            let Some(owner) = claims.first() else { continue };
            let mut losers = self.serving_services(port, PublishMode::Ingress);
            losers.retain(|id, _| claims.iter().all(|claim| claim.id != *id));
            if !losers.is_empty() && self.has_served(owner, port) {
                yielded.extend(losers.into_values().map(|loser| LostPort::new(port, owner, loser)));
            }
        }
        yielded
    }

    /// The ports that one service has with the mode `host`, and another service with the mode `ingress`: in their specs, or in old tasks.
    pub(crate) fn shadowed_ports(&self) -> Vec<LostPort> {
        let of_host = self.port_claims(PublishMode::Host);
        let of_mesh = self.port_claims(PublishMode::Ingress);
        let ports: BTreeSet<_> = self.index.ports().chain(of_host.keys().copied()).collect();

        let mut shadowed = Vec::new();
        for port in ports {
            let [winners, losers] =
                [(&of_host, PublishMode::Host), (&of_mesh, PublishMode::Ingress)].map(|(claims, mode)| {
                    let mut services = self.serving_services(port, mode);
                    services.extend(claims.get(&port).into_iter().flatten().map(|claim| (claim.id.as_str(), claim)));
                    services
                });
            for winner in winners.values() {
                let others = losers.values().filter(|loser| loser.id != winner.id);
                shadowed.extend(others.map(|loser| LostPort::new(port, winner, loser)));
            }
        }
        shadowed
    }

    /// The ports that the present spec of a service has removed, and that still lead to its old tasks.
    pub(crate) fn ports_left_open(&self, service: &Document) -> BTreeSet<PublishedPort> {
        let old =
            self.tasks.of_service(&service.id).filter(|task| task.is_enabled && task.record.version != service.version);
        let mut open = BTreeSet::new();
        let mut of_mesh = BTreeSet::new();
        for own in old.flat_map(|task| &task.ports) {
            let port = (own.protocol, own.published);
            // With the mode `ingress`, the spec opens the port on all nodes itself.
            if service.spec.publishes(port, PublishMode::Ingress) || service.spec.publishes(port, own.mode) {
                continue;
            }
            if own.mode == PublishMode::Host {
                open.insert(port);
            } else {
                of_mesh.insert(port);
            }
        }

        if !of_mesh.is_empty() {
            let claims = self.port_claims(PublishMode::Ingress);
            let owner = |port: &PublishedPort| claims.get(port)?.first();
            open.extend(
                of_mesh.into_iter().filter(|port| !owner(port).is_some_and(|owner| self.has_served(owner, *port))),
            );
        }
        open
    }

    /// The services of the [publishers](Self::publishers), by their ids.
    fn serving_services(&self, port: PublishedPort, mode: PublishMode) -> BTreeMap<&str, &Arc<Document>> {
        let services = self.publishers(port, mode).filter_map(|task| self.services.with_id(&task.service_id));
        services.map(|service| (service.id.as_str(), service)).collect()
    }
}
