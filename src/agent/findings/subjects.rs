//! The nodes and services that a finding concerns. Pure.

use std::fmt;

use gossipd_client::api::FindingCode;
use gossipd_core::node::Member;
use gossipd_core::record::NodeId;

use super::facts::MemberFacts;
use super::refusals::name;

/// A node in a finding: programs read its id, and people its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) struct Named {
    pub id: NodeId,
    /// Its host name, possibly with a remark.
    pub text: String,
}

impl Named {
    pub(super) fn of(member: &Member) -> Self {
        Self { id: member.swim.identity.id, text: name(member) }
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A node whose id follows from the last letter of its text.
#[cfg(test)]
impl From<&str> for Named {
    fn from(text: &str) -> Self {
        Self { id: NodeId::from_bytes([text.bytes().last().unwrap_or_default(); 16]), text: text.to_owned() }
    }
}

/// Sentences about several nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Described {
    pub texts: Vec<String>,
    pub nodes: Vec<NodeId>,
}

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
