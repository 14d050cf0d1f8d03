//! The content of `outages.json`: services that are down or gone, of which no endpoint table tells after a restart.
//!
//! `symptoms::services` limits the lists. The file can be outdated, or of a former membership.

use gossipd_core::driver::turn::Recalled;
use gossipd_core::record::NodeId;
use gossipd_core::record::network::{EndpointId, NetworkId};
use serde::{Deserialize, Serialize};

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outages {
    pub down: Vec<StoredDown>,
    pub gone: Vec<StoredGone>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<StoredAwaited>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<StoredHolder>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Recalled>,
}

/// An endpoint that was the last to serve a tag, and does not serve it now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredHolder {
    pub service: String,
    pub tag: String,
    pub node: NodeId,
    pub network: NetworkId,
    pub id: EndpointId,
}

/// The endpoints of a service on a node that is down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredDown {
    pub service: String,
    pub node: NodeId,
    pub endpoints: u16,
    /// Since when the node is down, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

/// The end of the last endpoint of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredGone {
    pub service: String,
    pub node: NodeId,
    /// The node may be forgotten before the service is.
    pub host: String,
    /// In milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// If a reboot stopped the service: when its node returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebooted_ms: Option<u64>,
}

/// A service that a reboot has stopped, and that is neither back nor gone yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAwaited {
    #[serde(flatten)]
    pub end: StoredGone,
    /// When its node returned, in milliseconds since the Unix epoch.
    pub returned_ms: Option<u64>,
    /// When its node shut down again, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub again_ms: Option<u64>,
}
