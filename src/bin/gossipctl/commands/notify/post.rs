//! How notifiers of one name know of each other: each leases a disabled endpoint `notify.NAME`, with its [`Post`] in a label.
//!
//! All nodes can read a post, so it has nothing of the command. Later versions may add fields. `tests/testkit/src/contract.txt` pins the bytes.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use gossipd_core::reserved::{NOTIFY_LABEL, NOTIFY_TASK_PREFIX};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::alerts::Key;
use super::classes::Kind;
use super::snapshot::Snapshot;
use crate::api::{Endpoint, EndpointSpec, LeaseRequest};
use crate::client::{Client, ClientError};
use crate::output::warn;
use crate::record::NodeId;
use crate::record::network::{EndpointState, HOST_NETWORK};

/// Alerts in a post, at most: so many fit into a label. Further alerts may be sent twice.
pub(super) const SENT_MAX: usize = 2_000;
/// Begins in a post, at most.
pub(super) const BEGUN_MAX: usize = 100;
/// A disk that hangs delays a message by so much.
const WRITE_DEADLINE: Duration = Duration::from_secs(2);

/// What a notifier tells the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Post {
    /// Differs between the processes.
    pub instance: u64,
    pub is_manager: bool,
    /// The last run of its command has failed.
    pub is_failing: bool,
    /// Its command runs now.
    pub is_sending: bool,
    /// The number of messages that it has sent.
    pub messages: u64,
    /// The sorted [digests](digest) of the alerts whose begin has been sent, and whose end has not.
    #[serde(rename = "told")]
    pub sent: Vec<u32>,
    /// The same for the alerts of its own node. Only its next process reads them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own: Vec<u32>,
    /// The Unix times at which those alerts began, by their digests.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub begun: BTreeMap<u32, u64>,
    /// It can check the services of containers now.
    #[serde(skip_serializing_if = "Not::not")]
    pub sees_services: bool,
    /// It, or a process before it, has checked such a service.
    #[serde(skip_serializing_if = "Not::not")]
    pub saw_services: bool,
    /// Nodes that have announced a shutdown, each with the Unix time at which its silence ends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shutdowns: Vec<(NodeId, u64)>,
}

/// Another notifier.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub post: Post,
    /// Its node is up.
    pub is_live: bool,
    /// It has its turn before this notifier.
    pub is_ahead: bool,
}

/// FNV-1a, which is the same in each version.
pub(super) fn digest(key: &Key) -> u32 {
    let kind = match key.kind {
        Kind::Daemon => b'a',
        Kind::NodeDown => b'n',
        Kind::Finding => b'f',
        Kind::ServiceDown => b'd',
        Kind::ServiceGone => b'g',
        Kind::ServicesUnwatched => b'u',
        // Warnings have their own letters, so a warning that was sent hides no outage.
        Kind::NodeStorage => b'N',
        Kind::FindingWarning => b'F',
        Kind::ServicesUnknown => b'U',
        Kind::UpdateFailed => b'P',
        Kind::ServiceShort => b'S',
    };
    gossipd_core::reserved::fnv1a_32([kind].into_iter().chain(key.id.bytes()))
}

impl Post {
    pub(super) fn lists(&self, digest: u32) -> bool {
        self.sent.binary_search(&digest).is_ok()
    }

    /// The lowest rank has the first turn. A manager comes early, as only managers know the services of containers.
    const fn rank(&self, node: NodeId) -> (bool, bool, NodeId) {
        (self.is_failing, !self.is_manager, node)
    }
}

/// The own endpoint.
pub(super) struct Board {
    task: String,
    /// The post in force, and the task that holds its lease. That task ends with `true` if another program has taken the endpoint.
    held: Option<(Post, JoinHandle<bool>)>,
    is_forbidden: bool,
}

impl Board {
    pub(super) fn new(name: &str) -> Self {
        Self { task: format!("{NOTIFY_TASK_PREFIX}{name}"), held: None, is_forbidden: false }
    }

    fn post_of(&self, endpoint: &Endpoint) -> Option<Post> {
        if endpoint.task.as_ref() != Some(&self.task) {
            return None;
        }
        serde_json::from_str(endpoint.labels.get(NOTIFY_LABEL)?).ok()
    }

    /// The post of the process before this one. It stays for the grace time of its lease, or until this process publishes.
    pub(super) fn former(&self, endpoints: &[Endpoint], me: Option<NodeId>) -> Option<Post> {
        endpoints.iter().filter(|endpoint| Some(endpoint.node) == me).find_map(|endpoint| self.post_of(endpoint))
    }

    /// The other notifiers among these endpoints.
    pub(super) fn peers(&self, endpoints: &[Endpoint], snapshot: &Snapshot, own: &Post) -> Vec<Peer> {
        if self.is_forbidden {
            return Vec::new();
        }
        let mut peers = Vec::new();
        for endpoint in endpoints {
            let Some(post) = self.post_of(endpoint) else { continue };
            let Some(me) = snapshot.me.filter(|me| *me != endpoint.node) else { continue };
            let is_live = snapshot.members.get(&endpoint.node).is_some_and(|member| member.status.is_up());
            peers.push(Peer { is_ahead: post.rank(endpoint.node) < own.rank(me), is_live, post });
        }
        peers
    }

    /// Whether another program has taken the endpoint.
    pub(super) async fn is_superseded(&mut self) -> bool {
        match self.held.take_if(|(_, holder)| holder.is_finished()) {
            Some((_, holder)) => holder.await.unwrap_or(false),
            None => false,
        }
    }

    /// Puts a post in force, unless it is. After an error, the other notifiers tell again what this one has sent.
    pub(super) async fn publish(&mut self, client: &Client, post: Post) {
        if self.held.as_ref().is_some_and(|(held, _)| *held == post) {
            return;
        }
        if let Some((_, holder)) = self.held.take() {
            holder.abort();
        }

        let endpoint = EndpointSpec {
            task: Some(self.task.clone()),
            state: EndpointState::Disabled,
            labels: [(NOTIFY_LABEL.to_owned(), serde_json::to_string(&post).unwrap_or_default())].into(),
            ..EndpointSpec::default()
        };
        let request = LeaseRequest { network: HOST_NETWORK.to_owned(), endpoints: vec![endpoint], grace: None };
        match timeout(WRITE_DEADLINE, client.lease(&request)).await {
            Ok(Ok(mut lease)) => {
                self.is_forbidden = false;
                self.held = Some((post, tokio::spawn(async move { lease.lost().await.is_ok() })));
            }
            Ok(Err(ClientError::Problem(problem))) if problem.status == 403 && !self.is_forbidden => {
                self.is_forbidden = true;
                warn(&format!(
                    "this notifier sends each message, also if another one does, as it may not write: {}",
                    problem.detail
                ));
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use testkit::contract;

    use super::*;

    #[test]
    fn endpoint_post_and_hashes_are_those_of_the_contract() {
        let mut sent = Vec::new();
        for (word, kind, id) in [
            ("node-down", Kind::NodeDown, "bj8muio9ov1wkkxg7ts1lqozc"),
            ("finding", Kind::Finding, "manager-locked"),
            ("service-down", Kind::ServiceDown, "shop"),
            ("service-gone", Kind::ServiceGone, "queue"),
        ] {
            let hash = digest(&Key { kind, id: id.to_owned() });
            assert_eq!(hash.to_string(), contract::line(&format!("hash of {word} {id}")));
            sent.push(hash);
        }
        sent.sort_unstable();

        let post = Post { instance: u64::MAX, is_manager: true, messages: 3, sent, ..Post::default() };
        let text = contract::line(&format!("notifier {NOTIFY_LABEL}"));
        assert_eq!(serde_json::to_string(&post).unwrap(), text);
        assert_eq!(serde_json::from_str::<Post>(&text.replace('}', r#","later":1}"#)).unwrap(), post);
        assert_eq!(Board::new("ops").task, contract::line("notifier task"));
    }

    #[test]
    fn later_fields_and_hashes_are_those_of_the_contract() {
        for (kind, id) in [
            (Kind::Daemon, ""),
            (Kind::ServicesUnwatched, ""),
            (Kind::NodeStorage, "bj8muio9ov1wkkxg7ts1lqozc"),
            (Kind::FindingWarning, "specs-full"),
            (Kind::ServicesUnknown, ""),
            (Kind::UpdateFailed, "shop"),
            (Kind::ServiceShort, "shop"),
        ] {
            let name = format!("hash of {} {id}", serde_json::to_value(kind).unwrap().as_str().unwrap());
            assert_eq!(digest(&Key { kind, id: id.to_owned() }).to_string(), contract::line(name.trim_end()));
        }

        let post = Post {
            sent: vec![7],
            own: vec![8],
            begun: [(7, 1_800_000_000)].into(),
            sees_services: true,
            saw_services: true,
            shutdowns: vec![("bj8muio9ov1wkkxg7ts1lqozc".parse().unwrap(), 1_800_000_300)],
            ..Post::default()
        };
        let text = contract::line(&format!("notifier {NOTIFY_LABEL}, all fields"));
        assert_eq!(serde_json::to_string(&post).unwrap(), text);
        assert_eq!(serde_json::from_str::<Post>(text).unwrap(), post);
    }
}
