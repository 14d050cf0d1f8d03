//! API types for service discovery by other programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Query of `GET /v1/discovery/prometheus`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct PrometheusQuery {
    /// List the endpoints of this service, by id or name, or as `TAG.SERVICE`, instead of the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Port of the targets. Default for nodes: 9100, the port of `node_exporter`. Default for a service: the target port
    /// of each published TCP port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Option<u16>, minimum = 1))]
    pub port: Option<std::num::NonZeroU16>,
    /// Leave out what has failed: list only nodes that are not down, or the endpoints that take traffic, as DNS does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub usable: bool,
}

/// A group of targets in the format of Prometheus' `http_sd_config`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PrometheusTargets {
    /// Targets, as `IP:PORT` (`[IP]:PORT` for IPv6).
    pub targets: Vec<String>,
    /// Labels of the targets, `__meta_gossipd_…`.
    pub labels: BTreeMap<String, String>,
}
