//! Node metadata: what a node says about itself.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::format::Since;
use super::limits::{LABEL_BYTES_MAX, MAINTENANCE_S_MAX, METADATA_BYTES_MAX, METADATA_ENTRIES_MAX, RecordError};
use super::spec::validate_label;
use super::text::validate_hostname;
use super::words::{Availability, Role};

/// The format of encoded [`NodeMeta`]. A later format appends fields and never changes existing ones, so every reader
/// can decode the prefix that it knows. Format 2 has appended `protocols` and `services_agent`, format 3 `shuts_down`,
/// and format 4 `cannot_store`. The fields of later formats are in `wire::signed_meta`, as this struct is released.
#[cfg(feature = "node")]
pub const META_FORMAT: u8 = 4;

/// Metadata of a node. Only the node itself writes it, and replaces it as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(
    feature = "node",
    derive(bincode::Encode, bincode::Decode),
    bincode(decode_context = "super::format::Format")
)]
pub struct NodeMeta {
    /// Host name for display; not unique.
    pub hostname: String,
    /// The role in its certificate.
    pub role: Role,
    /// The availability in its configuration.
    pub availability: Availability,
    /// The address for overlay traffic to this node.
    pub data_path_addr: IpAddr,
    /// Version of the daemon.
    pub agent_version: String,
    /// Operating system (`std::env::consts::OS`).
    pub os: String,
    /// Architecture (`std::env::consts::ARCH`).
    pub arch: String,
    /// The time when it joined the cluster, in milliseconds since the Unix epoch.
    pub joined_at_ms: u64,
    /// The first generation of its process. It distinguishes two processes with the same id. The node sets it.
    pub started_generation: u64,
    /// It has left the cluster, so it has not failed.
    pub left: bool,
    /// The duration of its maintenance window, in seconds; 0 if there is none. The node has stopped and will restart
    /// within it.
    pub maintenance_s: u16,
    /// Data that gossip does not need.
    pub details: Details,
    /// The protocols that the node speaks. The node sets it.
    pub protocols: Since<2, Protocols>,
    /// The number of the rules by which the node's services agent plans; `None`: no agent has reported one.
    pub services_agent: Since<2, Option<u16>>,
    /// Its machine shuts down, so its services are about to end. The process still runs.
    pub shuts_down: Since<3, bool>,
    /// Its disk refuses writes. A node publishes only what it has stored, so its endpoints stay as they are.
    pub cannot_store: Since<4, bool>,
}

/// The protocols that a node speaks. `wire::protocol` describes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Protocols {
    /// The oldest one.
    pub oldest: u8,
    /// The latest one.
    pub latest: u8,
}

/// What metadata means that does not name them.
impl Default for Protocols {
    fn default() -> Self {
        Self { oldest: 1, latest: 1 }
    }
}

impl fmt::Display for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, latest } = self;
        f.pad(&if oldest == latest { latest.to_string() } else { format!("{oldest}-{latest}") })
    }
}

/// Metadata of a node that gossip itself does not need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "node", derive(bincode::Encode, bincode::Decode))]
pub struct Details {
    /// End of its certificate's validity, in milliseconds since the Unix epoch; 0 if unknown.
    pub certificate_expires_at_ms: u64,
    /// The term in which the scheduler on this node is the leader; `None` if it is not.
    pub leader_term: Option<u64>,
    /// Number of CPUs; 0 if unknown.
    pub cpus: u32,
    /// Memory, in bytes; 0 if unknown.
    pub memory_bytes: u64,
    /// Labels from its own configuration.
    pub labels: BTreeMap<String, String>,
    /// Metadata that local programs have set by the API.
    pub metadata: BTreeMap<String, String>,
    /// The CA of the certificate in use: the first four bytes of the CA's digest; 0 if unknown.
    pub certificate_ca: u32,
    /// The CA of the certificate that it will use next, during a CA rotation; 0 if there is none.
    pub reserve_ca: u32,
}

impl Details {
    /// Checks labels and metadata.
    ///
    /// # Errors
    /// The limit that they break.
    pub fn validate(&self) -> Result<(), RecordError> {
        let all = || self.labels.iter().chain(&self.metadata);
        let bytes = all().map(|(key, value)| key.len() + value.len()).sum();
        let too_many = self.labels.len().max(self.metadata.len()) > METADATA_ENTRIES_MAX;
        if too_many || bytes > METADATA_BYTES_MAX {
            return Err(RecordError::Metadata { bytes, entries: self.labels.len() + self.metadata.len() });
        }
        for (key, value) in all() {
            validate_label(key, "")?;
            if value.chars().any(char::is_control) {
                return Err(RecordError::LabelValue { key: key.clone(), value: value.clone() });
            }
        }
        Ok(())
    }
}

impl NodeMeta {
    /// Checks every field against the limits of `record`.
    ///
    /// # Errors
    /// The first field that breaks its limit.
    pub fn validate(&self) -> Result<(), RecordError> {
        // All fields are listed, so that a new field cannot be forgotten here.
        let Self {
            hostname,
            role: _,
            availability: _,
            data_path_addr: _,
            agent_version,
            os,
            arch,
            joined_at_ms: _,
            started_generation: _,
            left: _,
            maintenance_s,
            details,
            // No number is refused: a node that later versions have written about itself has to stay listed.
            protocols: _,
            services_agent: _,
            shuts_down: _,
            cannot_store: _,
        } = self;
        details.validate()?;
        validate_hostname(hostname)?;
        for (field, value) in [("version", agent_version), ("os", os), ("architecture", arch)] {
            if value.len() > LABEL_BYTES_MAX || !value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
                return Err(RecordError::Label { field, value: value.clone() });
            }
        }
        if *maintenance_s > MAINTENANCE_S_MAX {
            return Err(RecordError::MaintenanceTooLong(*maintenance_s));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn maintenance_window_longer_than_an_hour_is_refused() {
        let meta = |maintenance_s| NodeMeta {
            hostname: "swarm1".to_owned(),
            role: Role::Worker,
            availability: Availability::Active,
            data_path_addr: [10, 130, 27, 207].into(),
            agent_version: "0.1.0".to_owned(),
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            joined_at_ms: 0,
            started_generation: 1,
            left: false,
            maintenance_s,
            details: Details::default(),
            protocols: Since::default(),
            services_agent: Since::default(),
            shuts_down: Since::default(),
            cannot_store: Since::default(),
        };
        for good in [0, 1, MAINTENANCE_S_MAX] {
            assert_eq!(meta(good).validate(), Ok(()));
        }
        let too_long = MAINTENANCE_S_MAX + 1;
        assert_eq!(meta(too_long).validate(), Err(RecordError::MaintenanceTooLong(too_long)));
    }
}
