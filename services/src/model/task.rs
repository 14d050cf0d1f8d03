//! What all parts say about a task: its name and its state.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of a task, and of its container: `SERVICE.SLOT.ID`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskName<'a> {
    /// The name of a service may have dots.
    pub(crate) service: &'a str,
    /// A number, or the id of the node for slot 0.
    pub(crate) slot: &'a str,
    pub(crate) id: &'a str,
}

impl<'a> TaskName<'a> {
    /// Missing parts are empty: other programs may give tasks any name.
    pub(crate) fn parse(name: &'a str) -> Self {
        let mut parts = name.rsplitn(3, '.');
        let mut next = || parts.next().unwrap_or_default();
        let (id, slot) = (next(), next());
        Self { service: next(), slot, id }
    }

    /// Whether this is another task of the same slot.
    pub(crate) fn shares_slot(self, other: Self) -> bool {
        (self.service, self.slot) == (other.service, other.slot) && self.id != other.id
    }
}

impl fmt::Display for TaskName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.service, self.slot, self.id)
    }
}

/// The service of a task. The task keeps both values when the service is gone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceRef {
    pub(crate) id: String,
    pub(crate) name: String,
}

/// The state of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// Its node wants to start it.
    #[default]
    Claimed,
    /// Its container is being created, or is not healthy yet.
    Starting,
    Running,
    /// The scheduler has stopped it.
    Shutdown,
    /// The task has ended by itself.
    Complete,
    /// The task has ended with an error, or could not start.
    Failed,
}

impl State {
    pub(crate) const ALL: [Self; 6] =
        [Self::Claimed, Self::Starting, Self::Running, Self::Shutdown, Self::Complete, Self::Failed];

    /// As in records.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Claimed => "claimed",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Shutdown => "shutdown",
            Self::Complete => "complete",
            Self::Failed => "failed",
        }
    }

    /// Whether the task occupies its slot.
    pub(crate) const fn is_live(self) -> bool {
        matches!(self, Self::Claimed | Self::Starting | Self::Running)
    }

    /// Whether the container of the task may run.
    pub(crate) const fn has_begun(self) -> bool {
        matches!(self, Self::Starting | Self::Running)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_its_parts_from_the_end() {
        for (name, parts) in
            [("web.1.k9", ["web", "1", "k9"]), ("my.web.2.k9", ["my.web", "2", "k9"]), ("gateway", ["", "", "gateway"])]
        {
            let TaskName { service, slot, id } = TaskName::parse(name);
            assert_eq!([service, slot, id], parts);
        }
    }
}
