//! The content of `listened.json`: the registered ports on which a server has listened.
//!
//! No endpoint can carry this: a daemon that does not know the label would take an entry of the services directory for changed, and
//! enable it. `port_watch` limits the list.

use std::collections::BTreeSet;

use gossipd_core::record::network::{EndpointId, NetworkId};
use serde::{Deserialize, Serialize};

/// The ports of one endpoint of this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listened {
    pub network: NetworkId,
    pub id: EndpointId,
    pub ports: BTreeSet<u16>,
    /// The endpoint vanishes while its command restarts, so the entry outlasts it.
    #[serde(default)]
    pub is_held: bool,
}
