//! Who owns an address: the endpoint that had it first, or the one that took it while the holder was disabled or down.
//!
//! The model follows what the programs write in the network `CONTESTED`, and what their nodes showed them at that time. It reads no
//! claim and no clock.

use gossipd::node::{Node, Write};
use gossipd::record::network::{EndpointId, EndpointName, EndpointState};
use gossipd::wire::endpoint_delta::Scope;

use crate::checks::{Excuse, Rule};
use crate::scenario::plan::{Disk, What};
use crate::scenario::write_workload::{CONTESTED, network_id};
use crate::world::World;
use crate::world::host::HostId;

const SCOPE: Scope = Scope::Network(network_id(CONTESTED));

/// While both endpoints with this id are enabled, and their nodes are not down, that of `first` comes before that of `later`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Precedence {
    id: EndpointId,
    first: HostId,
    later: HostId,
}

impl World {
    fn contested_name(&self, host: HostId, id: EndpointId) -> EndpointName {
        EndpointName { network: network_id(CONTESTED), owner: self.node_id(host), id }
    }

    /// Whether `observer` has all that the node on `owner` has written.
    fn is_up_to_date(&self, observer: &Node, owner: HostId) -> bool {
        let id = self.node_id(owner);
        let mut versions = [Scope::Attachments, SCOPE].into_iter();
        self.node(owner).is_some_and(|own| {
            versions.all(|scope| own.drafted().version(scope, id) == observer.endpoints().version(scope, id))
        })
    }

    /// The node on `host` is about to get a write. If an endpoint takes its address with it, that endpoint gets its place.
    pub(super) fn note_claim(&mut self, host: HostId, write: &Write) {
        let (id, state) = match write {
            Write::Set { network, endpoints } if Scope::Network(*network) == SCOPE => {
                let [(id, Some(endpoint))] = endpoints.as_slice() else { return };
                (*id, endpoint.state)
            }
            Write::SetState { network, id, state } if Scope::Network(*network) == SCOPE => (*id, *state),
            _ => return,
        };
        let Some(node) = self.node(host) else { return };
        let name = self.contested_name(host, id);
        let old = node.drafted().endpoint(name);
        if state == EndpointState::Disabled || old.as_ref().is_some_and(|old| old.state != EndpointState::Disabled) {
            return;
        }

        // If the disk loses a pending write, the endpoint returns to an earlier place.
        let is_certain = node.endpoints().endpoint(name) == old && !node.has_pending_write(name.network, id);
        let places = if is_certain { self.places(node, host, id) } else { Vec::new() };
        self.promises.precedences.retain(|known| known.id != id || ![known.first, known.later].contains(&host));
        self.promises.precedences.extend(places);
    }

    /// The place of a new endpoint on `host` among those that its node shows.
    fn places(&self, node: &Node, host: HostId, id: EndpointId) -> Vec<Precedence> {
        let is_in_use = |name: &EndpointName| {
            node.endpoints().endpoint(*name).is_some_and(|endpoint| endpoint.state != EndpointState::Disabled)
                && node.owner_down_since_ms(name.owner).is_none()
        };
        let shown = node.endpoints().find(network_id(CONTESTED), id);
        let rivals: Vec<_> = shown.filter(|name| name.owner != self.node_id(host)).collect();
        let is_free = !rivals.iter().any(is_in_use);

        let place = |name: &EndpointName| {
            let other = self.hosts().find(|other| self.node_id(*other) == name.owner)?;
            let on_disk = self.host(other).tables().tables().into_iter().find(|table| table.scope == SCOPE);
            let stored = on_disk.and_then(|table| table.history.last().copied());
            let is_stopped_as_shown =
                !self.is_running(other) && stored == Some(node.endpoints().version(SCOPE, name.owner));
            if !is_stopped_as_shown && !self.is_up_to_date(node, other) {
                return None;
            }
            let (first, later) = if is_free { (host, other) } else { (other, host) };
            (is_free || is_in_use(name)).then_some(Precedence { id, first, later })
        };
        rivals.iter().filter_map(place).collect()
    }

    /// Whether a host has started with another disk than it had.
    pub(super) fn has_lost_disk(&self, host: HostId) -> bool {
        self.promises.calm.disturbances.iter().filter(|fault| fault.hits(host)).any(|fault| match fault.fault.what {
            What::Kill { disk, .. } | What::Crash { disk, .. } => disk != Disk::Intact,
            _ => false,
        })
    }

    pub(super) fn judge_addresses(&mut self) {
        for precedence @ Precedence { first, later, .. } in self.promises.precedences.clone() {
            for observer in self.hosts() {
                if let Some(is_right) = self.shows_precedence(observer, precedence) {
                    let holds = is_right || self.excuse(Excuse::Cloned, self.is_cloned(first) || self.is_cloned(later));
                    self.promise(Rule::Told, holds, |_| {
                        format!("{observer} gives an address to the endpoint of {later}, and not to that of {first}")
                    });
                }
            }
        }
    }

    /// None: `observer` does not have both endpoints as they are, or another rule decides between them.
    fn shows_precedence(&self, observer: HostId, Precedence { id, first, later }: Precedence) -> Option<bool> {
        let node = self.node(observer)?;
        let position = |host: HostId| {
            let name = self.contested_name(host, id);
            let endpoint =
                node.endpoints().endpoint(name).filter(|endpoint| endpoint.state == EndpointState::Enabled)?;
            if !self.is_up_to_date(node, host) || node.owner_down_since_ms(name.owner).is_some() {
                return None;
            }
            let is_down = |owner| node.owner_down_since_ms(owner).is_some();
            let order = node.endpoints().endpoints_at(name.network, endpoint.addresses.first()?.addr, is_down);
            order.iter().position(|(owner, _)| *owner == name.owner)
        };
        Some(position(first)? < position(later)?)
    }
}
