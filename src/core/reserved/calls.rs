//! The requests on the socket of a services agent, and their answers. Each is a line of JSON.
//!
//! A request has one key. So a new kind of request gets a new key, and a new field goes into the value. An agent closes the connection
//! without an answer if it does not know the key.

use serde::{Deserialize, Serialize};

use crate::record::NodeId;

/// A request of the daemon, or of another node's agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AgentRequest {
    /// Send the data for a backup. Answer: an [`Offer`], then the data.
    Backup(()),
    /// Store the data of a backup, which follows with this length. Answer: a [`Verdict`].
    Restore(u64),
    /// Do the other managers have all data that this manager has? Answer: an empty line at once, then a [`Verdict`].
    Handover(NodeId),
    /// Which of the blobs with these hashes does the node keep? Answer: [`Kept`].
    Kept(Vec<String>),
    /// Take this piece of a blob. Answer: [`Piece::TAKEN`], or the reason why not.
    Piece(Piece),
    /// Stop all tasks: the node is about to leave its cluster. The agent closes the connection when they have ended. The value is `true`.
    Leave(bool),
    /// The node leaves for good: delete the blobs that a manager [holds](Self::Held). Answer: a [`Verdict`], which names those that stay.
    Erase(()),
    /// The calling manager is not leaving, and keeps the blobs with these hashes. It goes to nodes with the endpoint [`LEAVING`](super::LEAVING).
    Held(Vec<String>),
    /// Close the connection, to show that the agent does not hang. The value is `true`.
    Ping(bool),
    /// Which overlay networks do the containers of users need, also stopped containers? Answer: a list of their ids.
    Networks(()),
    /// Which services do not run as wanted? Answer: the API's `ServicesStatus`, without registered services.
    Services(()),
}

/// What an agent has for a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Length of the data.
    pub bytes: u64,
    /// What the data lacks, in words.
    pub lacks: Option<String>,
}

/// Yes or no.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Why not; none: yes.
    pub refusal: Option<String>,
}

/// The answer to [`AgentRequest::Kept`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kept {
    /// The manager cannot read its blobs. An empty list would say that no secret goes with the manager.
    Locked,
    /// The hashes of the blobs that the node keeps.
    #[serde(untagged)]
    Hashes(Vec<String>),
}

/// A piece of a secret or of a large config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// SHA-256 of the whole blob.
    pub hash: String,
    /// Otherwise the blob is a config.
    pub is_secret: bool,
    /// Length of the whole blob.
    pub bytes: usize,
    /// Where the piece begins.
    pub from: usize,
    /// Base64.
    pub data: String,
    /// Who sends the blob. Another manager may do so at the same time.
    pub by: String,
}

impl Piece {
    /// The answer to a piece that the agent has taken.
    pub const TAKEN: &str = "taken\n";
}
