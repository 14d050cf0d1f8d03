//! Nodes in findings: programs read their ids, and people their names.

use std::fmt;

use gossipd_core::node::Member;
use gossipd_core::record::NodeId;

use super::refusals::name;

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
