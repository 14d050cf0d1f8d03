//! API types of `/v1/ca`: the cluster's CA and its rotation.

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use crate::record::NodeId;

/// Response of `GET /v1/ca` and `POST /v1/ca/rotate`: the CA that has issued this node's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CaResponse {
    /// SHA-256 of the CA's certificate, as in join tokens.
    #[cfg_attr(feature = "schema", schema(value_type = schema::CaDigest))]
    pub digest: String,
    /// The CA's certificate, PEM.
    pub certificate: String,
    /// Progress of a CA rotation. `null` if none is in progress.
    pub change: Option<CaChange>,
}

/// A CA rotation in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct CaChange {
    /// SHA-256 of the new CA's certificate.
    #[cfg_attr(feature = "schema", schema(value_type = schema::CaDigest))]
    pub digest: String,
    /// Phase of the rotation.
    pub phase: CaPhase,
    /// Node that started the phase.
    pub by: NodeId,
    /// Start of the phase, by that node's clock.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Time))]
    pub since: String,
    /// Members that have not completed the phase. A member that is down blocks the rotation until it returns or is
    /// removed.
    pub waiting: Vec<NodeId>,
}

/// Phase of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum CaPhase {
    /// Members trust both CAs and get a certificate from the new one.
    Trust,
    /// Members use the new certificate. When all do, they trust only the new CA, and the rotation is complete.
    Use,
}

impl CaPhase {
    /// The word in JSON.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Trust => "trust",
            Self::Use => "use",
        }
    }
}

/// Body of `POST /v1/ca/rotate`: replaces the cluster's CA.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RotateCaRequest {
    /// Start over with another new CA if a rotation is in progress.
    pub restart: bool,
    /// Reason, shown with the spec entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
}
