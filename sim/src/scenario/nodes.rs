//! `[[node]]`: nodes with their own name, zone and role, as a real cluster has them.

use gossipd::record::near::Place;
use gossipd::record::{Role, validate_hostname};
use serde::{Deserialize, Serialize};

use super::mistake::{Mistake, unknown};

/// The region of nodes without one, if no node has a region.
pub const ONLY_REGION: &str = "cluster";
/// The same beside other regions.
pub const NO_REGION: &str = "no-region";

/// A `[[node]]`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeFile {
    /// Its host name.
    pub name: String,
    /// Its label `region`.
    pub region: Option<String>,
    /// Its label `zone`.
    pub zone: Option<String>,
    /// Default: worker. In a file without a manager, the default of the first node is manager.
    pub role: Option<Role>,
}

/// The labels that say where a node is.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Location {
    /// The label `region`.
    pub region: Option<String>,
    /// The label `zone`.
    pub zone: Option<String>,
}

impl Location {
    /// The same, for the rule that chooses the nearest endpoints.
    pub fn place(&self) -> Place<'_> {
        Place { region: self.region.as_deref(), zone: self.zone.as_deref() }
    }
}

impl NodeFile {
    /// The region in which the simulated network has this node. Nodes without the label share one.
    pub(super) fn region_among(&self, regions: &[String]) -> Option<usize> {
        let unlabelled = if regions.len() == 1 { ONLY_REGION } else { NO_REGION };
        regions.iter().position(|name| name == self.region.as_deref().unwrap_or(unlabelled))
    }

    pub(super) fn location(&self) -> Location {
        Location { region: self.region.clone(), zone: self.zone.clone() }
    }
}

/// Whether a region can have this name.
pub(super) fn is_region_name(name: &str) -> bool {
    !name.is_empty() && name != "all" && name.chars().all(|letter| letter.is_alphanumeric() || letter == '-')
}

/// Checks the nodes. Returns the regions that they are in, and that have no `[[region]]`.
pub(super) fn further_regions(nodes: &[NodeFile], declared: &[&str]) -> Result<Vec<String>, Mistake> {
    let mut further = Vec::new();
    for (n, NodeFile { name, region, zone, role: _ }) in nodes.iter().enumerate() {
        let wrong = |key: &str, message: String| Err(Mistake::from(message).within(key).within(n).within("node"));
        if validate_hostname(name).is_err() || name == "all" {
            return wrong("name", format!("`{name}` is no name for a node: use letters, digits, `-`, `_` and `.`"));
        }
        if nodes.iter().take(n).any(|other| other.name == *name) {
            return wrong("name", format!("there are two nodes `{name}`"));
        }
        for (key, label) in [("region", region), ("zone", zone)] {
            if let Some(label) = label.as_ref().filter(|label| !is_region_name(label)) {
                return wrong(key, format!("`{label}` is no name for a {key}: use letters, digits and `-`"));
            }
        }

        let Some(region) = region.as_ref().filter(|region| !declared.contains(&region.as_str())) else { continue };
        // In a file that lists its regions, another name is a typo.
        if !declared.is_empty() {
            return wrong("region", unknown("region", region, declared.iter().copied()));
        }
        if !further.contains(region) {
            further.push(region.clone());
        }
    }

    if nodes.iter().any(|node| node.region.is_none()) {
        let is_alone = declared.is_empty() && further.is_empty();
        further.push(if is_alone { ONLY_REGION } else { NO_REGION }.to_owned());
    }
    Ok(further)
}

/// The nodes in the order of their hosts. The first host founds the cluster, so a manager comes first.
/// `has_founder`: a region has counted nodes, which come before these.
pub(super) fn in_order(nodes: &[NodeFile], has_founder: bool) -> Vec<NodeFile> {
    let mut nodes = nodes.to_vec();
    if has_founder {
        return nodes;
    }
    if let Some(manager) = nodes.iter().position(|node| node.role == Some(Role::Manager)) {
        let founder = nodes.remove(manager);
        nodes.insert(0, founder);
    } else if let Some(first) = nodes.first_mut() {
        first.role.get_or_insert(Role::Manager);
    }
    nodes
}
