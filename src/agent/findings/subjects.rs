//! The nodes and services that a finding concerns. Pure.

use gossipd_client::api::FindingCode;
use gossipd_core::record::NodeId;

use super::facts::MemberFacts;
use super::named::Named;

fn ids<'a>(nodes: impl IntoIterator<Item = &'a Named>) -> Vec<NodeId> {
    nodes.into_iter().map(|node| node.id).collect()
}

impl MemberFacts {
    /// The nodes of a finding that exists.
    pub(super) fn nodes_of(&self, code: FindingCode) -> Vec<NodeId> {
        use FindingCode as Code;
        match code {
            Code::MembersDown => self.down.iter().map(|(id, _)| *id).collect(),
            Code::MembersSuspect => ids(&self.unconfirmed.suspects),
            Code::MembersStorage => ids(&self.troubled.without_storage),
            Code::MembersFlapping => ids(self.troubled.flapping.iter().map(|(node, _)| node)),
            Code::ManagersDown => ids(&self.managers_down),
            Code::ManagerLocked => {
                self.autolock.is_locked_here.then_some(self.me).into_iter().chain(ids(&self.autolock.locked)).collect()
            }
            Code::ManagerForgotten => self.autoscaling.forgotten.iter().map(|(id, _)| *id).collect(),
            Code::CaChanging => ids(self.ca_change.iter().flat_map(|change| &change.waiting)),
            Code::NotAdmitted => ids(&self.not_admitted),
            Code::FalseReports => ids(&self.false_reporters),
            Code::LinkBroken => self.broken_links.nodes.clone(),
            Code::TablesBehind => self.missing_tables.nodes.clone(),
            Code::AddressConflict => self.address_conflicts.nodes.iter().copied().collect(),
            Code::VersionSkew => {
                ids(self.versions.too_old.iter().chain(&self.versions.too_new).chain(&self.versions.behind))
            }
            Code::NoManager | Code::SpecsFull | Code::GroupsMerged => Vec::new(),
            _ => vec![self.me],
        }
    }

    /// The services of a finding that exists.
    pub(super) fn services_of(&self, code: FindingCode) -> Vec<String> {
        match code {
            FindingCode::ChecksFailing => self.failing_checks.services.iter().cloned().collect(),
            FindingCode::AddressConflict => self.address_conflicts.services.iter().cloned().collect(),
            _ => Vec::new(),
        }
    }
}
