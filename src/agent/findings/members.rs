//! The findings `members-storage` and `members-flapping`: other members that are in trouble, though they are not down for good. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gossipd_core::node::Member;
use gossipd_core::record::NodeId;

use super::named::Named;
use super::refusals::list;
use crate::agent::symptoms::flapping::CALM;

/// The members in trouble.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Troubled {
    /// Running members that cannot store.
    pub without_storage: Vec<Named>,
    /// Members that flap, each with the number of its outages. The worst comes first.
    pub flapping: Vec<(Named, u32)>,
}

impl Troubled {
    /// `outages` has the members that flap.
    pub(super) fn among(others: &[&Member], outages: &BTreeMap<NodeId, u32>) -> Self {
        let cannot_store = |member: &Member| member.meta.as_ref().is_some_and(|meta| *meta.cannot_store);
        let without_storage = others.iter().filter(|member| member.status.is_up() && cannot_store(member));
        let with_outages =
            |member: &&Member| outages.get(&member.swim.identity.id).map(|count| (Named::of(member), *count));
        let mut flapping: Vec<_> = others.iter().filter_map(with_outages).collect();
        flapping.sort_by_key(|(_, count)| Reverse(*count));
        Self { without_storage: without_storage.map(|member| Named::of(member)).collect(), flapping }
    }

    /// What is wrong, and the remedy; `None` if all members can store.
    pub(super) fn report_storage(&self) -> Option<(String, String)> {
        let what = format!(
            "gossipd cannot write to its disk on {}: drains and other settings are not confirmed there, and no endpoint can be added",
            list(&self.without_storage)
        );
        let remedy = "make room on that disk, or make it writable again: 'gossipctl status' there names the error";
        (!self.without_storage.is_empty()).then(|| (what, remedy.to_owned()))
    }

    /// What is wrong, and the remedy; `None` if no member flaps.
    pub(super) fn report_flapping(&self) -> Option<(String, String)> {
        let (worst, _) = self.flapping.first()?;
        let named: Vec<_> = self.flapping.iter().map(|(name, count)| format!("{name} ({count} times)")).collect();
        let what = format!("suspect or down again and again within minutes: {}", list(&named));
        let remedy = format!(
            "repair the link of that machine, or what stops its gossipd: 'gossipctl history --node {worst}' has the times; \
             this finding ends {} minutes after the last outage; \
             to give up a node, run 'gossipctl node rm --force NODE' on a manager",
            CALM.as_secs() / 60
        );
        Some((what, remedy))
    }
}
