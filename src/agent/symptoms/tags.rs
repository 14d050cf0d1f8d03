//! Which endpoints serve each tag of a service, or served it last: its *holders*.
//!
//! A database registers `primary` on each of its nodes, and the checks decide which one passes. So failing endpoints of a tag are
//! normal, and only its holders tell its state. A tag that never had a usable endpoint has no holder. Nor has one whose holder was removed.

use std::collections::{BTreeMap, BTreeSet};

use gossipd_core::record::near::tags;
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState};

use crate::agent::storage::outages::StoredHolder;

/// Holders on the disk, at most.
const STORED_MAX: usize = 1_000;

/// A service and one of its tags.
pub(super) type Tag = (Box<str>, Box<str>);

/// What this node knows of a holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Enabled {
        is_monitored: bool,
    },
    /// It is unhealthy or disabled.
    Out,
    /// Only the disk knows it. The tables of a node that is down may never arrive.
    Recalled,
}

#[derive(Debug, Default)]
pub(super) struct Tags(BTreeMap<Tag, BTreeMap<EndpointName, Holder>>);

fn tags_of(endpoint: Option<&Endpoint>) -> BTreeSet<Tag> {
    let Some((endpoint, service)) = endpoint.and_then(|endpoint| Some((endpoint, endpoint.service.as_ref()?))) else {
        return BTreeSet::new();
    };
    tags(&endpoint.labels).map(|tag| (service.name.as_str().into(), tag.to_ascii_lowercase().into())).collect()
}

impl Tags {
    pub(super) fn recall(stored: Vec<StoredHolder>) -> Self {
        let mut all = Self::default();
        for StoredHolder { service, tag, node, network, id } in stored.into_iter().take(STORED_MAX) {
            let name = EndpointName { network, owner: node, id };
            all.0.entry((service.into(), tag.into())).or_default().insert(name, Holder::Recalled);
        }
        all
    }

    pub(super) fn endpoint_changed(&mut self, name: EndpointName, old: Option<&Endpoint>, new: Option<&Endpoint>) {
        let present = tags_of(new);
        for tag in tags_of(old).difference(&present) {
            if let Some(holders) = self.0.get_mut(tag) {
                holders.remove(&name);
                if holders.is_empty() {
                    self.0.remove(tag);
                }
            }
        }

        let Some(new) = new else { return };
        for tag in present {
            if new.state == EndpointState::Enabled && !new.addresses.is_empty() {
                let is_monitored = gossipd_core::reserved::is_monitored(&new.labels);
                self.0.entry(tag).or_default().insert(name, Holder::Enabled { is_monitored });
            } else if let Some(holder) = self.0.get_mut(&tag).and_then(|holders| holders.get_mut(&name)) {
                *holder = Holder::Out;
            }
        }
    }

    /// Forgets the former holders of tags that another endpoint has taken over, and the recalled ones that have ended.
    pub(super) fn review(
        &mut self,
        is_usable: impl Fn(EndpointName) -> bool,
        has_ended: impl Fn(EndpointName) -> bool,
    ) {
        self.0.retain(|_, holders| {
            let is_enabled = |holder: &Holder| matches!(holder, Holder::Enabled { .. });
            if !holders.values().all(is_enabled) {
                let is_served = holders.iter().any(|(name, holder)| is_enabled(holder) && is_usable(*name));
                holders.retain(|name, holder| match holder {
                    Holder::Enabled { .. } => true,
                    Holder::Out => !is_served,
                    Holder::Recalled => !is_served && !has_ended(*name),
                });
            }
            !holders.is_empty()
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Tag, &BTreeMap<EndpointName, Holder>)> {
        self.0.iter()
    }

    /// The holders that the next process could not find in the tables. `is_down`: the node of this endpoint is.
    pub(super) fn to_store(&self, is_down: impl Fn(EndpointName) -> bool) -> Vec<StoredHolder> {
        let all =
            self.0.iter().flat_map(|(tag, holders)| holders.iter().map(move |(name, holder)| (tag, *name, *holder)));
        let out = all.filter(|(_, name, holder)| !matches!(holder, Holder::Enabled { .. }) || is_down(*name));
        let stored = out.map(|((service, tag), EndpointName { network, owner, id }, _)| StoredHolder {
            service: service.to_string(),
            tag: tag.to_string(),
            node: owner,
            network,
            id,
        });
        stored.take(STORED_MAX).collect()
    }
}
