//! What the agents of all nodes agree on: the rules by which they plan, and where they answer each other. Names are in [`gossipd_core::reserved`].

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use gossipd::api::CallRequest;
use gossipd_core::reserved::WORKER;
use serde::{Deserialize, Serialize};

use super::ids::fnv1a;
use super::placement::NO_AGENT;

/// The rules of the agent that has written a spec. A service keeps them until its update, so an upgrade changes no running task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    /// The rules of gossipd 0.1.0. Its services keep them until they are updated.
    V1 = 1,
    V2,
    V3,
    V4,
    V5,
}

impl Rules {
    /// The rules by which this agent writes specs.
    pub(crate) const LATEST: Self = Self::V5;

    /// The rules with this number. Those of a later version are not known here.
    pub(crate) const fn of(number: u16) -> Self {
        match number {
            ..2 => Self::V1,
            2 => Self::V2,
            3 => Self::V3,
            4 => Self::V4,
            _ => Self::V5,
        }
    }

    /// Whether a node can give itself any label of a constraint.
    pub(crate) fn trust_node_labels(self) -> bool {
        self == Self::V1
    }

    /// Whether the data of each volume is on its node, also if a file server has it.
    pub(crate) fn pin_remote_volumes(self) -> bool {
        self == Self::V1
    }

    /// Whether a task that reads a volume may stay on its node, apart from the writer.
    pub(crate) fn let_readers_stay(self) -> bool {
        self < Self::V5
    }

    /// Whether tasks that mount the engine's socket get that of the agent.
    pub(crate) fn replace_engine_socket(self) -> bool {
        self > Self::V1
    }
}

/// The number of this agent: the minor version that has last changed what agents agree on. All nodes list it.
pub(crate) const AGENT_NUMBER: u16 = 12;

/// Whether all these agents have the rules of this one. Nodes that disagree over a rule leave slots empty, or fill them twice.
pub(crate) fn are_current(mut agents: impl Iterator<Item = u16>) -> bool {
    agents.all(|agent| agent == NO_AGENT || agent >= AGENT_NUMBER)
}

/// The network in which agents have their endpoints.
pub(crate) const NETWORK: &str = "ingress";

/// The first line of a two-way call to an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TwoWayCall {
    /// A request of Docker's API follows, about the container with this id. `user`: who asks on which node, for the log.
    Container { id: String, user: String },
    /// The [orders](super::volumes::orders) of a move follow.
    Move(()),
}

impl TwoWayCall {
    pub(crate) fn request(&self) -> CallRequest {
        CallRequest { task: WORKER.to_owned(), request: line(self) + "\n" }
    }
}

/// A request or an answer as it is on the socket of an agent, without the end of its line.
pub(crate) fn line(message: &impl Serialize) -> String {
    serde_json::to_string(message).unwrap_or_default()
}

/// The directory of the sockets on which agents answer each other.
pub(crate) const SOCKETS_DIR: &str = "/run/gossipd-services";

/// The socket of the agent of this gossipd.
pub(crate) fn socket_path(gossipd: &Path) -> PathBuf {
    let name = fnv1a(gossipd.as_os_str().as_bytes().iter().copied());
    Path::new(SOCKETS_DIR).join(format!("{name:016x}.sock"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd_core::reserved::{AgentRequest, Kept, Offer, Piece, Verdict};
    use serde::de::DeserializeOwned;

    use super::*;

    fn released<T: Serialize + DeserializeOwned>(name: &str) -> T {
        let text = testkit::contract::line(name);
        let message = serde_json::from_str(text).unwrap();
        assert_eq!(line(&message), text);
        message
    }

    #[test]
    fn requests_and_answers_have_the_released_bytes() {
        use AgentRequest::{Backup, Handover, Leave, Ping, Restore};
        let names = ["backup", "restore", "handover", "kept", "piece", "leave", "ping"];
        let requests = names.map(|name| released::<AgentRequest>(&format!("request {name}")));
        assert!(matches!(
            requests,
            [
                Backup(()),
                Restore(10_240),
                Handover(_),
                AgentRequest::Kept(_),
                AgentRequest::Piece(_),
                Leave(true),
                Ping(true)
            ]
        ));
        assert!(serde_json::from_str::<AgentRequest>(testkit::contract::line("request logs")).is_err());
        assert_eq!(
            ["answer backup", "answer backup, incomplete"].map(|name| released::<Offer>(name).bytes),
            [10_240, 0]
        );
        assert_eq!(["answer yes", "answer no"].map(|name| released::<Verdict>(name).refusal.is_some()), [false, true]);
        assert_eq!(
            ["answer kept", "answer kept, locked"].map(released::<Kept>),
            [Kept::Hashes(vec!["ab".to_owned()]), Kept::Locked]
        );
        assert_eq!(released::<AgentRequest>("request networks"), AgentRequest::Networks(()));
        assert_eq!(released::<Vec<String>>("answer networks").len(), 1);
        assert_eq!(Piece::TAKEN, format!("{}\n", testkit::contract::line("answer piece")));
    }
}
