//! Versions of gossipd among the members: an upgrade in progress, and members that do not understand this node.

use std::collections::BTreeMap;

use gossipd_client::api::Upgrade;
use gossipd_core::node::{Member, Node};
use gossipd_core::record::Status;
use gossipd_core::reserved::{Feature, Programs};
use gossipd_core::wire::protocol::Protocol;

use super::named::Named;

/// What this node knows of the other members' versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Versions {
    /// The upgrade in progress.
    pub upgrade: Option<Upgrade>,
    /// The latest protocol that all members know.
    pub protocol: Protocol,
    /// Members that speak only older protocols than this node, with their versions.
    pub too_old: Vec<Named>,
    /// Members that speak only later protocols than this node, with their versions.
    pub too_new: Vec<Named>,
    /// Other running members with a program from before the version before this one, with their versions.
    pub behind: Vec<Named>,
    /// What a member says that refuses this node's requests because of their protocol.
    pub refusal: Option<String>,
}

impl Versions {
    /// All members run this version.
    #[cfg(test)]
    pub(super) const EQUAL: Self = Self {
        upgrade: None,
        protocol: Protocol::LATEST,
        too_old: Vec::new(),
        too_new: Vec::new(),
        behind: Vec::new(),
        refusal: None,
    };

    /// Reads the versions of a node's `members`.
    pub(super) fn of(node: &Node, members: &[Member]) -> Self {
        let present = || members.iter().filter(|member| member.status != Status::Left);
        let foreign = |fits: fn(u8, u8) -> bool| {
            let metas = present().filter_map(|member| Some((member.swim.identity.id, member.meta.as_ref()?)));
            let foreign = metas.filter(|(_, meta)| fits(meta.protocols.oldest, meta.protocols.latest));
            foreign
                .map(|(id, meta)| Named { id, text: format!("{} (gossipd {})", meta.hostname, meta.agent_version) })
                .collect()
        };
        let others = present().filter(|member| member.status.is_up() && member.swim.identity.id != node.identity().id);
        let others = others.filter_map(|member| Some((member.swim.identity.id, member.meta.as_ref()?)));
        Self {
            upgrade: upgrade(present().filter_map(|member| Some(member.meta.as_ref()?.agent_version.as_str()))),
            protocol: node.lowest_protocol(),
            too_old: foreign(|_, latest| latest < Protocol::OLDEST.0),
            too_new: foreign(|oldest, _| oldest > Protocol::LATEST.0),
            behind: others
                .filter_map(|(id, meta)| Some(Named { id, text: behind(&meta.hostname, Programs::of(meta))? }))
                .collect(),
            refusal: node.refusal().map(str::to_owned),
        }
    }
}

/// A node and its program, if that is two or more versions behind.
fn behind(name: &str, programs: Programs<'_>) -> Option<String> {
    if (Programs { agent: None, ..programs }).lack(Feature::Neighbour) {
        return Some(format!("{name} (gossipd {})", programs.version?));
    }
    Some(format!("{name} (gossipd-services 0.{})", programs.agent.filter(|_| programs.lack(Feature::Neighbour))?))
}

/// How many nodes run the latest version; `None` if all run the same one.
fn upgrade<'a>(versions: impl Iterator<Item = &'a str>) -> Option<Upgrade> {
    let mut counts = BTreeMap::<_, usize>::new();
    versions.for_each(|version| *counts.entry(version).or_default() += 1);
    let total = counts.values().sum();
    let (latest, nodes) = counts.into_iter().max_by_key(|(version, _)| release_order(version))?;
    (nodes < total).then(|| Upgrade { version: latest.to_owned(), nodes, total })
}

/// The order of versions: `0.10.0` is later than `0.9.1`, and `0.9.0` later than `0.9.0-rc.1`.
fn release_order(version: &str) -> (Vec<u64>, bool, &str) {
    let (release, is_final) = version.split_once('-').map_or((version, true), |(release, _)| (release, false));
    (release.split(['.', '+']).map_while(|number| number.parse().ok()).collect(), is_final, version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_is_in_progress_while_versions_differ() {
        let expected = Upgrade { version: "0.10.0".to_owned(), nodes: 2, total: 3 };
        assert_eq!(upgrade(["0.10.0", "0.9.1", "0.10.0"].into_iter()), Some(expected));
        assert_eq!(upgrade(["0.10.0"; 3].into_iter()), None);
        assert_eq!(upgrade(std::iter::empty()), None);
    }

    #[test]
    fn node_is_behind_if_its_daemon_or_its_agent_is_from_before_the_version_before() {
        let named = [("0.11.0", Some(11)), ("0.12.0", None), ("0.10.0", Some(8)), ("0.11.0", Some(8))].map(
            |(version, agent)| {
                behind("w2", Programs { protocol: Some(6), version: Some(version), agent }).unwrap_or_default()
            },
        );
        assert_eq!(named, ["", "", "w2 (gossipd 0.10.0)", "w2 (gossipd-services 0.8)"]);
    }

    #[test]
    fn versions_are_ordered_by_number_and_releases_follow_their_candidates() {
        let sorted = ["0.1.0", "0.9.0-rc.1", "0.9.0", "0.9.1", "0.10.0", "1.0.0"];
        assert!(sorted.is_sorted_by_key(|version| release_order(version)));
    }
}
