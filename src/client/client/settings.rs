//! Requests about the cluster's settings, and about autolock.

use super::{Client, ClientError};
use crate::api::{ClusterSettings, DataKey, FounderToken, SettingsRequest, UnlockKey, UnlockRequest};

impl Client {
    /// Returns the settings of the cluster, and whether this node is locked.
    ///
    /// # Errors
    /// A problem `not-in-cluster`.
    pub async fn settings(&self) -> Result<ClusterSettings, ClientError> {
        self.get("/v1/cluster/settings").await
    }

    /// Changes settings of the cluster.
    ///
    /// # Errors
    /// A problem `bad-request`, `not-manager`, `not-in-cluster`, `forbidden`.
    pub async fn change_settings(&self, request: &SettingsRequest) -> Result<ClusterSettings, ClientError> {
        self.post("/v1/cluster/settings", request, self.limits.cluster).await
    }

    /// Returns the founder's token.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`, `conflict` (the manager join token is revoked or limited).
    pub async fn founder_token(&self) -> Result<FounderToken, ClientError> {
        self.get("/v1/cluster/founder-token").await
    }

    /// Returns the key that unlocks managers.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`, `conflict` (this manager does not have the key yet).
    pub async fn unlock_key(&self) -> Result<UnlockKey, ClientError> {
        self.get("/v1/cluster/unlock-key").await
    }

    /// Replaces that key.
    ///
    /// # Errors
    /// A problem `not-manager`, `not-in-cluster`, `forbidden`, `conflict` (autolock is off).
    pub async fn rotate_unlock_key(&self) -> Result<UnlockKey, ClientError> {
        self.post("/v1/cluster/unlock-key/rotate", &serde_json::json!({}), self.limits.cluster).await
    }

    /// Unlocks this manager.
    ///
    /// # Errors
    /// A problem `bad-request` (the key is wrong), `not-in-cluster`, `forbidden`, `conflict` (this node is not locked).
    pub async fn unlock(&self, key: &str) -> Result<ClusterSettings, ClientError> {
        self.post("/v1/cluster/unlock", &UnlockRequest { key: key.to_owned() }, self.limits.cluster).await
    }

    /// Returns the key with which programs of this manager seal their data.
    ///
    /// # Errors
    /// A problem `not-in-cluster`, `forbidden`.
    pub async fn data_key(&self) -> Result<DataKey, ClientError> {
        self.get("/v1/self/data-key").await
    }
}
