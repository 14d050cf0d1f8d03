//! The tasks behind each published port and virtual address, from one pass to the next. A task that starts or ends changes only the targets
//! of its own service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use gossipd::record::NodeId;
use gossipd_core::traffic::Machine;

use super::config::Backends;
use super::port_owners::Excluded;
use crate::cluster::index::{Group, Index};
use crate::cluster::stamps::Stamp;
use crate::model::net::Subnet;

/// What follows from the endpoints of one port or service.
#[derive(Debug, Default)]
pub(super) struct Target {
    /// None: this node reaches none of the endpoints.
    pub(super) backends: Option<Arc<Backends>>,
    /// See [`NetworkConfig::lost`](super::config::NetworkConfig::lost), and the field after it.
    pub(super) lost: BTreeSet<SocketAddr>,
    pub(super) silent: BTreeSet<SocketAddr>,
}

/// What a target depends on, beside its endpoints.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Basis {
    pub(super) me: NodeId,
    pub(super) all_traffic: Stamp,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    pub(super) excluded: Excluded,
    pub(super) unrouted: BTreeSet<Subnet>,
}

#[derive(Debug, Default)]
pub(super) struct Targets {
    basis: Option<Basis>,
    known: BTreeMap<Group, (Stamp, Target)>,
}

impl Targets {
    /// Forgets the targets that may have changed.
    pub(super) fn refresh(&mut self, basis: Basis, index: &Index) {
        if self.basis.replace(basis) != self.basis {
            self.known.clear();
        }
        self.known.retain(|group, (stamp, _)| index.changed(group) == Some(*stamp));
    }

    /// Forgets one target, and returns it.
    pub(super) fn take(&mut self, group: &Group) -> Option<Target> {
        self.known.remove(group).map(|(_, target)| target)
    }

    pub(super) fn get(&mut self, group: Group, index: &Index, find: impl FnOnce(&Group) -> Target) -> &Target {
        &self.known.entry(group).or_insert_with_key(|group| (index.changed(group).unwrap_or_default(), find(group))).1
    }
}
