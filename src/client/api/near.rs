//! Where members are, and whether traffic should avoid them.

use super::Member;
use crate::record::near::{Nearness, Place, REGION_LABEL, ZONE_LABEL};

pub use gossipd_core::reserved::{CUT_OFF_KEY, REACH_KEY, SHUTDOWN_KEY, STORAGE_KEY};

impl Member {
    /// Whether the node is up, while the daemon that lists it does not reach it itself: the link between both is broken. Its
    /// endpoints are the farthest in [`nearness`].
    pub fn is_unreached(&self) -> bool {
        self.metadata.contains_key(REACH_KEY)
    }

    /// Whether this is the node that lists the members, and it has heard no other node for 10 s. The other nodes keep their status, but
    /// DNS, `render`, Consul's API and Prometheus' targets prefer the endpoints of this node.
    pub fn is_cut_off(&self) -> bool {
        self.is_self && self.metadata.contains_key(CUT_OFF_KEY)
    }

    /// Whether the machine of the node has announced that it shuts down. The node is suspect, and its services are about to end.
    pub fn is_shutting_down(&self) -> bool {
        self.metadata.contains_key(SHUTDOWN_KEY)
    }

    /// Whether the disk of the node refuses writes. The node cannot change its endpoints, so they may be outdated.
    pub fn cannot_store(&self) -> bool {
        self.metadata.contains_key(STORAGE_KEY)
    }

    /// The region of the node: as a manager has labelled it, else as it says itself.
    pub fn region(&self) -> Option<&str> {
        self.place_label(REGION_LABEL)
    }

    /// The zone of the node, in the same way.
    pub fn zone(&self) -> Option<&str> {
        self.place_label(ZONE_LABEL)
    }

    fn place_label(&self, label: &str) -> Option<&str> {
        let found = self.labels.get(label).or_else(|| self.daemon_labels.get(label));
        found.map(String::as_str).filter(|name| !name.is_empty())
    }

    fn place(&self) -> Place<'_> {
        Place { region: self.region(), zone: self.zone() }
    }
}

/// How far the members are from this node, which is one of them.
pub fn nearness<'a>(members: impl Iterator<Item = &'a Member>) -> Nearness {
    let members: Vec<_> = members.collect();
    let own = members.iter().find(|member| member.is_self);
    let nodes = members.iter().map(|member| (member.id, member.place()));
    let unreached = members.iter().filter(|member| member.is_unreached()).map(|member| member.id);
    own.map(|own| Nearness::new(own.id, own.place(), nodes).with_unreached(unreached)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_of_a_manager_comes_before_that_of_the_node_and_an_empty_one_is_none() {
        let labels = |region: &str| [(REGION_LABEL.to_owned(), region.to_owned())].into();
        let member = |labels, daemon_labels| Member { labels, daemon_labels, ..testkit::fake::member() };
        assert_eq!(member(labels("eu"), labels("us")).region(), Some("eu"));
        assert_eq!(member([].into(), labels("us")).region(), Some("us"));
        assert_eq!(member(labels(""), labels("us")).region(), None);
        assert_eq!(member([].into(), labels("us")).zone(), None);
    }
}
