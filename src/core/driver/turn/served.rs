//! Which nodes have served a service lately. They count for its half, so a spare or a long-dead machine blocks no deploy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::census::monitored_service;
use crate::node::endpoints::store::RecordChange;
use crate::node::{Cause, Event, Node};
use crate::record::network::{Endpoint, EndpointState};
use crate::record::{NodeId, Status};
use crate::reserved::{Note, NoteReason, is_held};

/// So long a node counts after it has served.
const LATELY_MS: u64 = 15 * 60_000;
/// Pairs of a service and a node in memory, at most.
const ENDS_MAX: usize = 65_536;
/// Those on the disk.
const RECALLED_MAX: usize = 1_000;

/// A service of a node that is down. A sync does not bring the tables of such a node, so the caller stores this for its next start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recalled {
    /// The service.
    pub service: String,
    /// The node.
    pub node: NodeId,
    /// Until when it counts for the half, in milliseconds since the Unix epoch. `None`: it is out for maintenance.
    pub until_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default)]
struct End {
    /// Until when the node counts.
    until_ms: u64,
    /// Its endpoint has gone with its command, and was not disabled before.
    has_crashed: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Served {
    ends: BTreeMap<(NodeId, String), End>,
    recalled: BTreeMap<(NodeId, String), Option<u64>>,
}

/// Whether a node is a member whose endpoints are not those of a running daemon.
fn is_absent(node: &Node, id: NodeId) -> bool {
    match node.member(id) {
        Some(member) => member.status != Status::Left && node.owner_down_since_ms(id).is_some(),
        None => node.possible_members().contains(&id),
    }
}

impl Served {
    /// Begins with what [`Served::to_store`] has returned in the last process.
    pub fn new(stored: Vec<Recalled>) -> Self {
        let recalled = stored.into_iter().take(RECALLED_MAX).map(|it| ((it.node, it.service), it.until_ms)).collect();
        Self { ends: BTreeMap::new(), recalled }
    }

    /// Takes each event of the node.
    pub fn follow(&mut self, node: &Node, event: &Event, now_ms: u64) {
        let Event::Endpoints { change: RecordChange::Endpoint { name, old, new }, cause, down_since_ms, .. } = event
        else {
            return;
        };
        let serves =
            |endpoint: &Endpoint, down: Option<u64>| endpoint.state == EndpointState::Enabled && down.is_none();
        let was_serving = old.as_deref().is_some_and(|old| serves(old, down_since_ms.0));
        let is_serving = new.as_deref().is_some_and(|new| serves(new, down_since_ms.1));
        // The past of an endpoint that a sync brings is unknown.
        let may_have_served = was_serving || old.is_none() && (*cause == Cause::Sync || !node.is_complete());
        let Some(service) = old.as_deref().or(new.as_deref()).and_then(monitored_service) else { return };

        let key = (name.owner, service.to_owned());
        if may_have_served && !is_serving && self.ends.len() < ENDS_MAX {
            let is_new =
                self.ends.insert(key.clone(), End { until_ms: now_ms + LATELY_MS, has_crashed: false }).is_none();
            // Whenever the map has doubled, so an entry costs constant time on average.
            if is_new && self.ends.len().is_power_of_two() {
                self.ends.retain(|_, end| now_ms < end.until_ms);
            }
        }
        if let Some(end) = self.ends.get_mut(&key) {
            let is_in_use = |old: &Endpoint| is_held(&old.labels) && old.state != EndpointState::Disabled;
            end.has_crashed = new.is_none() && old.as_deref().is_some_and(is_in_use);
        }
    }

    /// Whether a node that has a service counts for its half.
    pub(super) fn counts(&self, node: &Node, service: &str, id: NodeId, now_ms: u64) -> bool {
        let key = (id, service.to_owned());
        self.ends.get(&key).is_some_and(|end| now_ms < end.until_ms)
            || self.recalled.get(&key).is_some_and(|until| until.is_none_or(|it| now_ms < it) && is_absent(node, id))
    }

    /// The nodes that have a service, although the tables may not show it.
    pub(super) fn without_endpoints<'a>(
        &'a self,
        node: &'a Node,
        now_ms: u64,
    ) -> impl Iterator<Item = (&'a str, NodeId)> {
        let crashed = self.ends.iter().filter(move |(_, end)| end.has_crashed && now_ms < end.until_ms);
        let recalled = self.recalled.keys().filter(|(id, _)| is_absent(node, *id));
        crashed.map(|(key, _)| key).chain(recalled).map(|(id, service)| (service.as_str(), *id))
    }

    /// What the next process has to know. Forgets what no longer holds.
    pub fn to_store(&mut self, node: &Node) -> Vec<Recalled> {
        self.recalled.retain(|(id, _), _| is_absent(node, *id));
        let mut all = self.recalled.clone();
        let has_down = node.count_by_status().get(&Status::Down).is_some_and(|count| *count > 0);
        let members = if has_down { node.members() } else { Vec::new() };
        for id in members.iter().filter(|member| member.status == Status::Down).map(|member| member.swim.identity.id) {
            for endpoint in node.endpoints().endpoints_of(id).filter_map(|(_, body)| body.endpoint().ok()) {
                if let Some(service) = monitored_service(&endpoint) {
                    let key = (id, service.to_owned());
                    let until_ms = self.ends.get(&key).map_or(0, |end| end.until_ms);
                    all.entry(key).or_insert(Some(until_ms));
                }
                let note = Note::of(&endpoint.labels);
                if let Some(note) = note.filter(|note| note.reason != NoteReason::Disable && !note.was_unhealthy) {
                    all.insert((id, note.service), None);
                }
            }
        }
        all.into_iter()
            .take(RECALLED_MAX)
            .map(|((node, service), until_ms)| Recalled { service, node, until_ms })
            .collect()
    }
}
