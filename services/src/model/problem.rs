//! What people read of a problem.

use gossipd::record::NodeId;
pub(crate) use gossipd_core::reserved::ReportKind as Kind;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) kind: Kind,
    /// What is wrong.
    pub(crate) what: String,
    /// What to do.
    pub(crate) remedy: String,
    /// The other nodes that it concerns.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) services: Vec<String>,
}

impl Problem {
    pub(crate) fn new(kind: Kind, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { kind, what: what.into(), remedy: remedy.into(), nodes: Vec::new(), services: Vec::new() }
    }

    pub(crate) fn of_nodes(mut self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        self.nodes.extend(nodes);
        self
    }

    pub(crate) fn of_service(mut self, name: &str) -> Self {
        self.services.push(name.to_owned());
        self
    }
}

/// A text as the daemon takes it.
pub(crate) fn printable(text: &str, chars_max: usize) -> String {
    let shown = |letter: char| if letter.is_ascii_graphic() || letter == ' ' { letter } else { '?' };
    text.chars().take(chars_max).map(shown).collect()
}
