//! Which nodes can run the tasks of a service: constraints, platforms, reservations, and placement preferences.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gossipd::api::{Capacity, Member};
use gossipd::record::network::Cidr;
use gossipd::record::{NodeId, Role};
use gossipd_core::traffic::{Announced, Observed};
use serde_json::Value;

use super::json::{count, field, list, path, text};
use super::protocol::Rules;
use super::resources::Resources;

/// So many preferences are levels of [groups](Placement::groups), whatever labels the nodes have.
const LEVELS_KEPT: usize = 4;

/// Labels that managers have signed.
const NODE_LABELS: &str = "node.labels.";
/// Labels that a node gives itself.
const ENGINE_LABELS: &str = "engine.labels.";
/// What a constraint compares, besides labels.
const KEYS: [&str; 6] = ["node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch"];
/// With the name of a service, a constraint that no node meets. So no agent of any version starts the twin of that service.
pub(crate) const TWIN_CONSTRAINT: &str = "node.id==twin-of-";
const NANO: u64 = 1_000_000_000;

/// A placement constraint: `node.labels.disk==ssd`.
struct Constraint<'a> {
    key: &'a str,
    is_equal: bool,
    value: &'a str,
}

impl<'a> Constraint<'a> {
    fn parse(text: &'a str) -> Result<Self, String> {
        let parts = |sign: &str| text.split_once(sign).map(|(key, value)| (key.trim(), value.trim()));
        let (key, is_equal, value) = match (parts("!="), parts("==")) {
            (Some((key, value)), _) => (key, false, value),
            (None, Some((key, value))) => (key, true, value),
            (None, None) => return Err(format!("constraint {text:?}: expected KEY==VALUE or KEY!=VALUE")),
        };
        let is_name = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name && !is_label(key) {
            return Err(format!("constraint {text:?}: {key:?} is not one of {}, node.labels.NAME", KEYS.join(", ")));
        }
        Ok(Self { key, is_equal, value })
    }

    /// Whether a node fits. As in Docker, none fits a key or an address that does not exist.
    fn is_met(&self, member: &Member, rules: Rules) -> bool {
        let platform = member.platform.as_ref();
        let known = KEYS.into_iter().find(|known| known.eq_ignore_ascii_case(self.key));
        let found = match known {
            Some("node.id") => Some(member.id.to_string()),
            Some("node.hostname") => member.hostname.clone(),
            Some("node.ip") => {
                let address = member.address.ip();
                return is_within(address, self.value).is_some_and(|is_within| is_within == self.is_equal);
            }
            Some("node.role") => member.role.map(|role| role.word().to_owned()),
            Some("node.platform.os") => platform.map(|platform| platform.os.clone()),
            Some("node.platform.arch") => platform.map(|platform| platform.arch.clone()),
            _ if is_label(self.key) => label(self.key, member, rules).cloned(),
            _ => return false,
        };
        found.is_some_and(|found| found.eq_ignore_ascii_case(self.value)) == self.is_equal
    }
}

/// Whether an address is another one, or in a network (`10.130.0.0/24`). None: `text` is neither.
fn is_within(address: IpAddr, text: &str) -> Option<bool> {
    if let Ok(other) = text.parse::<IpAddr>() {
        return Some(address == other);
    }
    Some(text.parse::<Cidr>().ok()?.contains(address))
}

/// The part of a key after its start, whose case does not count. That of the label's name does.
fn after<'a>(key: &'a str, start: &str) -> Option<&'a str> {
    let has_start = key.get(..start.len()).is_some_and(|found| found.eq_ignore_ascii_case(start));
    key.get(start.len()..).filter(|_| has_start)
}

fn is_label(key: &str) -> bool {
    [NODE_LABELS, ENGINE_LABELS].iter().any(|start| after(key, start).is_some())
}

/// The label of a node that a key names. By the first rules, a node can give itself any.
fn label<'a>(key: &str, member: &'a Member, rules: Rules) -> Option<&'a String> {
    let (of_manager, of_node) = (|name| member.labels.get(name), |name| member.daemon_labels.get(name));
    match after(key, NODE_LABELS) {
        Some(name) => of_manager(name).or_else(|| of_node(name).filter(|_| rules.trust_node_labels())),
        None => after(key, ENGINE_LABELS).and_then(|name| {
            if rules.trust_node_labels() {
                of_manager(name).or_else(|| of_node(name))
            } else {
                of_node(name).or_else(|| of_manager(name))
            }
        }),
    }
}

/// The number of a member that tells none, as it runs no agent.
pub(crate) const NO_AGENT: u16 = 1;

/// The number of a node's agent.
pub(crate) fn agent(member: &Member) -> u16 {
    member.services_agent.unwrap_or(NO_AGENT)
}

/// Where the tasks of a service may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Placement {
    constraints: Vec<String>,
    /// What preferences (`spread=node.labels.zone`) compare, the outermost first.
    preferences: Vec<String>,
    /// The system and the architecture of each platform that the image has. An empty word fits all.
    platforms: Vec<(String, String)>,
    /// Tasks on one node, at most.
    pub(crate) per_node_max: Option<u32>,
}

impl Placement {
    pub(super) fn parse(placement: &Value) -> Self {
        let all = |name| list(field(placement, name)).iter();
        // Docker and Rust have different words for architectures.
        let platform = |platform| {
            let architecture = match text(field(platform, "Architecture")) {
                "amd64" => "x86_64",
                "arm64" => "aarch64",
                other => other,
            };
            (text(field(platform, "OS")).to_owned(), architecture.to_owned())
        };
        Self {
            constraints: all("Constraints").map(|constraint| text(constraint).to_owned()).collect(),
            preferences: all("Preferences")
                .map(|preference| text(path(preference, "Spread.SpreadDescriptor")).to_owned())
                .collect(),
            platforms: all("Platforms").map(platform).collect(),
            per_node_max: count(field(placement, "MaxReplicas")).filter(|max| *max > 0),
        }
    }

    pub(crate) const fn has_constraints(&self) -> bool {
        !self.constraints.is_empty()
    }

    /// The name in a constraint that begins with [`TWIN_CONSTRAINT`].
    pub(super) fn awaited_twin(&self) -> Option<&str> {
        self.constraints.iter().find_map(|text| text.strip_prefix(TWIN_CONSTRAINT))
    }

    /// The valid constraints, each with its text.
    fn constraints(&self) -> impl Iterator<Item = (&str, Constraint<'_>)> {
        self.constraints.iter().filter_map(|text| Some((text.as_str(), Constraint::parse(text).ok()?)))
    }

    /// # Errors
    /// The first invalid constraint, and what is expected.
    pub(super) fn check(&self) -> Result<(), String> {
        self.constraints.iter().try_for_each(|text| Constraint::parse(text).map(drop))
    }

    /// The preferences that put all nodes into one group. Docker accepts them, too.
    pub(crate) fn idle_preferences(&self) -> impl Iterator<Item = &str> {
        self.preferences.iter().map(String::as_str).filter(|key| !is_label(key))
    }

    /// The constraints that no member meets; or all of them, if no member meets all.
    pub(crate) fn unmet_constraints(&self, rules: Rules, members: &[&Member]) -> Vec<&str> {
        let parsed: Vec<_> = self.constraints().collect();
        if members.iter().any(|member| parsed.iter().all(|(_, constraint)| constraint.is_met(member, rules))) {
            return Vec::new();
        }
        let is_unmet = |constraint: &Constraint<'_>| !members.iter().any(|member| constraint.is_met(member, rules));
        let unmet: Vec<_> =
            parsed.iter().filter(|(_, constraint)| is_unmet(constraint)).map(|(text, _)| *text).collect();
        if unmet.is_empty() { parsed.into_iter().map(|(text, _)| text).collect() } else { unmet }
    }

    /// Whether a member meets the constraints, and has a platform of the image.
    pub(crate) fn allows(&self, member: &Member, rules: Rules) -> bool {
        let fits = |wanted: &str, own: &str| wanted.is_empty() || wanted == own;
        let has_platform = member.platform.as_ref().filter(|_| !self.platforms.is_empty()).is_none_or(|own| {
            self.platforms.iter().any(|(system, architecture)| fits(system, &own.os) && fits(architecture, &own.arch))
        });
        has_platform && self.constraints().all(|(_, constraint)| constraint.is_met(member, rules))
    }

    /// Where the preferences put each node. Nodes without a label are one group. Empty: there are no preferences.
    pub(crate) fn groups(&self, members: &[&Member]) -> BTreeMap<NodeId, Vec<String>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (n, key) in self.preferences.iter().enumerate() {
            let value = |member: &Member| label(key, member, Rules::V2).map_or("", String::as_str).to_owned();
            let split: BTreeSet<_> = members.iter().map(|member| (groups.get(&member.id), value(member))).collect();
            // A further preference that splits no group changes no choice.
            if n < LEVELS_KEPT || split.len() > groups.values().collect::<BTreeSet<_>>().len() {
                members.iter().for_each(|member| groups.entry(member.id).or_default().push(value(member)));
            }
        }
        groups
    }
}

/// Whether a member is a manager that has the rights of its role.
pub(crate) fn acts_as_manager(member: &Member) -> bool {
    member.role == Some(Role::Manager) && !awaits_rights(member)
}

/// Whether a manager acts as a worker: it is locked, or has just been promoted.
pub(crate) fn awaits_rights(member: &Member) -> bool {
    member.role == Some(Role::Manager) && member.manager_status.is_none()
}

/// What the machine of a member has. A node that has not told it yet gets no reservations.
pub(crate) fn capacity(member: &Member) -> Resources {
    let of = |capacity: &Capacity| Resources {
        nano_cpus: u64::from(capacity.cpus) * NANO,
        memory_bytes: capacity.memory_bytes,
        ..Resources::default()
    };
    member.capacity.as_ref().map(of).unwrap_or_default()
}

/// What the rule about traffic needs of a member.
pub(crate) fn observed(member: &Member) -> Observed {
    let announced = if member.is_shutting_down() {
        Announced::Shutdown
    } else if member.maintenance_s.is_some() {
        Announced::Restart
    } else if member.cannot_store() {
        Announced::CannotStore
    } else {
        Announced::Nothing
    };
    Observed { announced, ..Observed::new(member.status, member.availability) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    fn member(n: u8, labels: &Value, daemon_labels: &Value, agent: Option<u16>) -> Member {
        serde_json::from_value(
            json!({ "id": NodeId::from_bytes([n; 16]), "address": "10.130.0.1:7946", "status": "ready", "since": "",
            "incarnation": 0, "self": false, "generation": 0, "degraded": [], "hostname": format!("swarm{n}"),
            "labels": labels, "daemon_labels": daemon_labels, "services_agent": agent }),
        )
        .unwrap()
    }

    fn names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
        members.filter_map(|member| member.hostname.as_deref()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn label_that_a_node_gives_itself_counts_as_one_of_its_engine_only() {
        let (none, ssd) = (json!({}), json!({ "disk": "ssd" }));
        let members = [member(1, &ssd, &none, Some(2)), member(2, &none, &ssd, Some(2))];
        let found = |constraint: &str, rules| {
            let placement = Placement::parse(&json!({ "Constraints": [constraint] }));
            names(members.iter().filter(|member| placement.allows(member, rules)))
        };
        assert_eq!(found("node.labels.disk == ssd", Rules::V2), "swarm1");
        assert_eq!(found("node.labels.disk==ssd", Rules::V1), "swarm1 swarm2", "a service of gossipd 0.1.0");
        assert_eq!(found("engine.labels.disk==SSD", Rules::V2), "swarm1 swarm2");
        assert_eq!(found("node.labels.disk!=ssd", Rules::V2), "swarm2");
    }

    #[test]
    fn preference_for_something_else_than_a_label_has_no_effect() {
        let spec = |key: &str| Placement::parse(&json!({ "Preferences": [{ "Spread": { "SpreadDescriptor": key } }] }));
        let members = [member(1, &json!({ "zone": "a" }), &json!({}), None), member(2, &json!({}), &json!({}), None)];
        let count = |key: &str| {
            let groups = spec(key).groups(&members.iter().collect::<Vec<_>>());
            groups.values().collect::<BTreeSet<_>>().len()
        };
        assert_eq!((count("node.labels.zone"), spec("node.labels.zone").idle_preferences().count()), (2, 0));
        assert_eq!((count("node.id"), spec("node.id").idle_preferences().collect::<Vec<_>>()), (1, vec!["node.id"]));
    }

    #[test]
    fn constraints_compare_as_those_of_docker() {
        let labels = json!({ "Disk": "ssd" });
        let mut members = [member(1, &labels, &json!({}), Some(3)), member(2, &json!({}), &json!({}), Some(3))];
        members[0].role = Some(Role::Manager);
        members[1].role = Some(Role::Worker);
        members[1].address = "10.131.0.2:7946".parse().unwrap();
        // constraint, nodes that meet it
        for (constraint, expected) in [
            ("node.role==manager", "swarm1"),
            ("Node.Role == Manager", "swarm1"),
            ("NODE.LABELS.Disk==ssd", "swarm1"),
            ("node.labels.disk==ssd", ""),
            ("node.ip==10.130.0.1", "swarm1"),
            ("node.ip!=10.130.0.1", "swarm2"),
            ("node.ip==10.130.0.0/16", "swarm1"),
            ("node.ip != 10.130.0.0/16", "swarm2"),
            ("node.ip==10.128.0.0/9", "swarm1 swarm2"),
            ("node.ip!=fd00::/8", "swarm1 swarm2"),
            ("node.ip!=here", ""),
            // A mistyped key.
            ("node.label!=x", ""),
        ] {
            let placement = Placement::parse(&json!({ "Constraints": [constraint] }));
            assert_eq!(placement.check(), Ok(()), "{constraint}");
            assert_eq!(
                names(members.iter().filter(|member| placement.allows(member, Rules::V3))),
                expected,
                "{constraint}"
            );
        }
        for constraint in ["node.role", "node.role=manager", "==x", "node role==x"] {
            let placement = Placement::parse(&json!({ "Constraints": [constraint] }));
            assert!(
                placement.check().is_err_and(|error| error.contains("node.r") || error.contains("KEY==VALUE")),
                "{constraint}"
            );
        }
    }
}
