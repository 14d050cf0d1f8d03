//! What follows from writes of two managers that have met. Each answer is a function of the tables, so all nodes have the same answer.
//!
//! A protection fails closed: a missing record never opens a container.
//!
//! Only the node of a task decides that the task's spec has lost, as other nodes cannot tell such a spec from a spec that is on its way.
//! That node gives the task a version below the winner's, and the planners of all versions replace it. No manager writes the winner again,
//! which could overwrite a newer spec.

use std::sync::Arc;

use super::Tables;
use crate::model::document::Document;
use crate::model::network::Membership;
use crate::model::protections::Protections;

impl Tables {
    /// Whether the tasks of a service reach only containers of their networks. Services from before gossipd 0.3.0 are open until they get a
    /// virtual address.
    pub(crate) fn is_separated(&self, service: &Document) -> bool {
        service.is_separated && !service.spec.membership.uses_host_network()
            || self.virtual_addresses.of(&service.id).is_some()
    }

    /// Whether only the containers of its networks reach a container.
    pub(crate) fn is_separated_container(&self, membership: &Membership) -> bool {
        let service = membership.service.as_ref().and_then(|name| self.services.find(name));
        service.is_none_or(|service| self.is_separated(service))
    }

    /// Whether a container in these networks reaches nothing else. A network that is gone protects separated containers on.
    pub(crate) fn are_internal<'a>(&self, networks: impl IntoIterator<Item = &'a str>, is_separated: bool) -> bool {
        let is_internal =
            |network| (is_separated || self.overlays.find(network).is_some()) && self.protections(network).is_internal;
        let mut networks = networks.into_iter().peekable();
        networks.peek().is_some() && networks.all(is_internal)
    }

    /// Whether one of these overlay networks, named by id or name, wants encryption.
    pub(crate) fn are_encrypted<'a>(&self, networks: impl IntoIterator<Item = &'a str>) -> bool {
        networks.into_iter().any(|network| self.protections(network).is_encrypted)
    }

    /// The protections of an overlay network, also of a network that is gone or has not arrived.
    pub(crate) fn protections(&self, network: &str) -> Protections {
        let of_id = Protections::of(network);
        match self.overlays.find(network) {
            Some(found) => found.spec.protections.or(of_id.unwrap_or_default()),
            None => of_id.unwrap_or(Protections::UNKNOWN),
        }
    }

    /// The separated services that have no virtual address. Another manager has deleted the address, or has given it to another service.
    pub(crate) fn services_without_address(&self) -> impl Iterator<Item = &Arc<Document>> {
        self.services
            .all()
            .filter(|service| self.is_separated(service) && self.virtual_addresses.of(&service.id).is_none())
    }
}
