//! Which endpoints return after a suspicion of their node. Pure.
//!
//! New endpoints wait so that they share a reload. An endpoint that has left the file only for a suspicion is not new: while it waits, the
//! other endpoints have its load. But a node that flaps must not reload the proxy twice for each suspicion without end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::record::{NodeId, Status};
use crate::template::{Context, Listed};

/// Returns of one node within [`WINDOW`] that do not wait.
const PROMPT_RETURNS_MAX: usize = 2;
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The endpoints that have left the file, by their nodes, which are suspect.
    away: BTreeMap<NodeId, BTreeSet<Listed>>,
    /// The times of the latest returns of each node.
    recent: BTreeMap<NodeId, Vec<Instant>>,
}

impl Returns {
    /// Takes the next state. `shown` is what the file has. Returns the endpoints that need not wait, if `present` has them.
    pub(super) fn follow(&mut self, shown: &Context, present: &Context, now: Instant) -> BTreeSet<Listed> {
        let statuses: BTreeMap<_, _> = present.nodes.iter().map(|node| (node.member.id, node.member.status)).collect();
        let is_suspect = |node: &NodeId| statuses.get(node) == Some(&Status::Suspect);
        if statuses.keys().any(is_suspect) {
            let staying: BTreeSet<_> = present.listed(is_suspect).collect();
            for endpoint in shown.listed(is_suspect).filter(|endpoint| !staying.contains(endpoint)) {
                self.away.entry(endpoint.owner).or_default().insert(endpoint);
            }
        }

        self.recent.retain(|_, times| {
            times.retain(|time| now.duration_since(*time) < WINDOW);
            !times.is_empty()
        });
        let mut prompt = BTreeSet::new();
        for (node, endpoints) in std::mem::take(&mut self.away) {
            if is_suspect(&node) {
                self.away.insert(node, endpoints);
                continue;
            }
            // After `down`, the endpoints of a node are new.
            if statuses.get(&node) != Some(&Status::Ready) {
                continue;
            }
            let times = self.recent.entry(node).or_default();
            if times.len() < PROMPT_RETURNS_MAX {
                prompt.extend(endpoints);
            } else {
                times.remove(0);
            }
            times.push(now);
        }
        prompt
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Endpoint, Member, Port, Service};
    use crate::record::network::Protocol;

    /// Each letter is a node with an endpoint: ready, suspect, down, or ready `w`ithout its endpoint.
    fn state(letters: &str) -> Context {
        let (mut members, mut endpoints) = (Vec::new(), Vec::new());
        for (n, letter) in (1_u8..).zip(letters.chars()) {
            let id = NodeId::from_bytes([n; 16]);
            let status = match letter {
                's' => Status::Suspect,
                'd' => Status::Down,
                _ => Status::Ready,
            };
            members.push(Member { id, status, ..crate::fake::member() });
            endpoints.extend((letter != 'w').then(|| Endpoint {
                node: id,
                service: Some(Service { id: None, name: "web".to_owned(), vip_v4: None, vip_v6: None }),
                addresses: vec![format!("10.0.0.{n}/32")],
                ports: vec![Port::of_machine(Protocol::Tcp, 80)],
                ..crate::fake::endpoint()
            }));
        }
        Context::new(members.iter(), endpoints.iter(), &[], "gossip.internal")
    }

    /// For each state after the first, 5 s apart, how many servers the file can have without waiting for additions.
    fn servers_at_once(states: &str) -> String {
        let mut states = states.split(' ').map(state);
        let mut shown = states.next().unwrap();
        let mut returns = Returns::default();
        let mut now = Instant::now();
        let mut counts = String::new();
        for present in states {
            now += Duration::from_secs(5);
            let returned = returns.follow(&shown, &present, now);
            counts += &present.without_new(&shown, &returned).services[0].servers.len().to_string();
            shown = present;
        }
        counts
    }

    #[test]
    fn endpoint_that_left_only_for_a_suspicion_returns_at_once() {
        assert_eq!(servers_at_once("rr rs rs rr"), "112");
        assert_eq!(servers_at_once("rrr rss rrs rrr"), "123");
        assert_eq!(servers_at_once("rrw rsw rrr"), "12", "a new endpoint is still an addition");
        assert_eq!(servers_at_once("rr rs rd rr"), "111");
        assert_eq!(servers_at_once("rr rs rw rr"), "111");
        assert_eq!(servers_at_once("rw rs rr"), "11");
    }

    #[test]
    fn third_return_of_a_node_within_a_minute_waits() {
        assert_eq!(servers_at_once("rr rs rr rs rr rs rr rs rr"), "12121111");
        assert_eq!(servers_at_once("rr rs rr rs rr sr rr"), "121212", "each node has its own count");
        let calm = " rr".repeat(10);
        assert!(servers_at_once(&format!("rr rs rr rs rr rs rr{calm} rs rr")).ends_with("12"));
    }
}
