//! API types of the cluster's settings, and of autolock: managers keep their secrets sealed on their disks, and need a key after each start.

use std::fmt;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use crate::record::NodeId;

/// Response of `GET` and `POST /v1/cluster/settings`, and of `POST /v1/cluster/unlock`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ClusterSettings {
    /// Validity of the certificates that this manager issues, in seconds. `null` on a worker and on a locked manager.
    pub cert_expiry_s: Option<u64>,
    /// Managers are locked after each start.
    pub autolock: bool,
    /// This node is a locked manager. It acts as a worker.
    pub locked: bool,
}

/// Body of `POST /v1/cluster/settings`. What it leaves out stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SettingsRequest {
    /// Validity of the certificates that managers issue from now on.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub cert_expiry: Option<String>,
    /// Lock managers after each start. `GET /v1/cluster/unlock-key` has the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autolock: Option<bool>,
}

impl SettingsRequest {
    /// A request that changes these settings.
    pub const fn new(cert_expiry: Option<String>, autolock: Option<bool>) -> Self {
        Self { cert_expiry, autolock }
    }
}

/// Response of `GET /v1/cluster/unlock-key` and of `POST /v1/cluster/unlock-key/rotate`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct UnlockKey {
    /// The key that unlocks managers. `null` without autolock.
    pub key: Option<String>,
    /// Managers that are down or locked. Such a manager needs the key that it had before.
    pub away: Vec<NodeId>,
}

/// Body of `POST /v1/cluster/unlock`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct UnlockRequest {
    /// The unlock key.
    pub key: String,
}

/// Response of `GET /v1/self/data-key`: a key with which programs of this manager seal their own data.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DataKey {
    /// This node is a locked manager. It has the key again when it is unlocked.
    pub locked: bool,
    /// The key is sealed on the disk of this node, so programs should seal their data. Otherwise they should open their data.
    pub sealed: bool,
    /// 32 bytes in hexadecimal. `null` unless this node is an unlocked manager that has had autolock. It changes with the unlock key.
    pub key: Option<String>,
    /// Up to 100 keys before it, the latest first. Programs should seal data again that only such a key opens.
    pub former: Vec<String>,
}

/// Response of `GET /v1/cluster/founder-token`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct FounderToken {
    /// With this token, a machine becomes a manager without another node. It contains the key of the CA.
    pub token: String,
}

macro_rules! secret_debug {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}

secret_debug!(UnlockKey, UnlockRequest, DataKey, FounderToken);
