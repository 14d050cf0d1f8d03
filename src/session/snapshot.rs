//! The snapshot at the start of an event stream: all objects of the protocol core that match the reader's filter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd_client::api::watch::{Topic, matches_labels, matches_status};
use gossipd_core::node::endpoints::store::Conflict;
use gossipd_core::node::{Member, Mutant, Node};
use gossipd_core::record::network::{Attachment, EndpointName, NetworkId};
use gossipd_core::record::spec::SpecEntry;
use gossipd_core::record::{NodeId, Status};
use gossipd_core::wire::endpoint_delta::Body;

/// The objects that a reader has asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// The requested topics.
    pub topics: Vec<Topic>,
    /// Only members with one of these statuses; all if empty.
    pub statuses: Vec<Status>,
    /// Only members with all of these labels, `KEY` or `KEY=VALUE`; all if empty.
    pub labels: Vec<String>,
    /// Only attachments, endpoints and conflicts of these networks; all if empty.
    pub networks: BTreeSet<NetworkId>,
}

impl Filter {
    /// A filter that matches all objects.
    pub fn all() -> Self {
        Self { topics: Topic::ALL.to_vec(), ..Self::default() }
    }

    /// Whether the topic is requested.
    pub fn wants_topic(&self, topic: Topic) -> bool {
        self.topics.contains(&topic)
    }

    /// Whether objects of the network match.
    pub fn wants_network(&self, network: NetworkId) -> bool {
        self.networks.is_empty() || self.networks.contains(&network)
    }

    fn wants_member(&self, member: &Member) -> bool {
        let labels = || member.spec.labels.iter().map(|(key, (value, _))| (key.clone(), value.clone())).collect();
        self.wants_topic(Topic::Members)
            && matches_status(&self.statuses, None, Some(member.status))
            && (self.labels.is_empty() || matches_labels(&self.labels, &labels()))
    }
}

/// An object of the snapshot. Large parts are shared with the protocol core, not copied.
#[derive(Debug, Clone)]
pub enum SnapshotItem {
    /// A member.
    Member(Member),
    /// A spec entry.
    Spec(Arc<SpecEntry>),
    /// An attachment: owner, network, and since when the owner is down (milliseconds since the Unix epoch).
    Attachment(NodeId, NetworkId, Attachment, Option<u64>),
    /// An endpoint, and since when its owner is down (milliseconds since the Unix epoch).
    Endpoint(EndpointName, Body, Option<u64>),
    /// An address that several endpoints have.
    Conflict(Conflict),
    /// An attachment of this node, with the fields of [`Self::Attachment`] and [`Node::has_tables`]. Only [`marked_snapshot`] has it.
    MarkedAttachment(NodeId, NetworkId, Attachment, Option<u64>, bool),
}

/// The nodes that are down, and since when (milliseconds since the Unix epoch).
#[derive(Debug, Clone, Default)]
pub struct DownNodes(BTreeMap<NodeId, u64>);

impl DownNodes {
    /// Those of `members` that are down.
    pub fn of(members: &[Member]) -> Self {
        let down = members.iter().filter(|member| member.status == Status::Down);
        Self(down.map(|member| (member.swim.identity.id, member.since_ms)).collect())
    }

    /// The members whose records `node` marks as those of a node that is down. After a new start, that includes a member whose new
    /// tables are missing.
    pub fn at(node: &Node) -> Self {
        Self::among(node, &node.members())
    }

    fn among(node: &Node, members: &[Member]) -> Self {
        let ids = members.iter().map(|member| member.swim.identity.id);
        Self(ids.filter_map(|id| Some((id, node.owner_down_since_ms(id)?))).collect())
    }

    /// Since when a node is down; `None` if it is not.
    pub fn since(&self, node: NodeId) -> Option<u64> {
        self.0.get(&node).copied()
    }
}

/// Lists all objects that match `filter`: members, spec entries and attachments, then endpoints and conflicts by
/// network.
pub fn snapshot(node: &Node, filter: &Filter) -> Arc<Vec<SnapshotItem>> {
    list(node, filter, |_, _| None)
}

/// Like [`snapshot`], but this node's own attachments also say whether their tables are complete.
pub fn marked_snapshot(node: &Node, filter: &Filter) -> Arc<Vec<SnapshotItem>> {
    list(node, filter, |owner, network| node.has_tables(owner, network))
}

fn list(node: &Node, filter: &Filter, mark: impl Fn(NodeId, NetworkId) -> Option<bool>) -> Arc<Vec<SnapshotItem>> {
    let members = node.members();
    let (tables, down_nodes) = (node.endpoints(), DownNodes::among(node, &members));
    let mut items: Vec<_> =
        members.into_iter().filter(|member| filter.wants_member(member)).map(SnapshotItem::Member).collect();
    if filter.wants_topic(Topic::Specs) {
        items.extend(node.specs().into_iter().map(SnapshotItem::Spec));
    }
    if filter.wants_topic(Topic::Networks) {
        let all = tables.attachments().filter(|(_, network, _)| filter.wants_network(*network));
        items.extend(all.map(|(owner, network, attachment)| {
            let down_since_ms = down_nodes.since(owner);
            match mark(owner, network) {
                Some(mark) => SnapshotItem::MarkedAttachment(owner, network, attachment, down_since_ms, mark),
                None => SnapshotItem::Attachment(owner, network, attachment, down_since_ms),
            }
        }));
    }
    for network in tables.networks().filter(|network| filter.wants_network(*network)) {
        if filter.wants_topic(Topic::Endpoints) {
            let all = tables.endpoints(network).filter(|(_, body)| !body.is_bookkeeping());
            items.extend(
                all.map(|(name, body)| SnapshotItem::Endpoint(name, body.clone(), down_nodes.since(name.owner))),
            );
        }
        if filter.wants_topic(Topic::Conflicts) {
            let all = tables.conflicts(network, |owner| down_nodes.since(owner).is_some());
            items.extend(all.into_iter().map(SnapshotItem::Conflict));
        }
    }
    if node.is_mutant(Mutant::ShortSnapshot) {
        items.pop();
    }
    items.into()
}
