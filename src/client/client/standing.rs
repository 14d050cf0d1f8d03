//! Whether the lists of a [`Subscription`](super::Subscription) can be trusted.

use std::fmt;

use crate::api::watch::{Line, Synced, View};

/// Whether a list can be trusted. Unless it is [`Standing::Current`], a node or endpoint that is missing or down may be running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The program has no connection to the daemon, or has not caught up with it.
    #[default]
    Disconnected,
    /// The daemon has not synced with another node since its start.
    NotSynced,
    /// No other node answers the daemon.
    Isolated,
    /// The list is up to date.
    Current,
}

impl Standing {
    /// What a line of a [`Feed`](super::Feed) says about it, if anything.
    pub const fn of_line(line: &Line) -> Option<Self> {
        let (Line::Synced(Synced { view, .. }) | Line::View(view)) = line else { return None };
        Some(match view {
            View { joined: false, .. } => Self::NotSynced,
            View { isolated: true, .. } => Self::Isolated,
            View { .. } => Self::Current,
        })
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disconnected => "the daemon is not connected: the lists may be outdated",
            Self::NotSynced => "this node has not synced with another node yet: the lists may be incomplete",
            Self::Isolated => "this node is isolated: the lists may be outdated",
            Self::Current => "the lists are up to date",
        })
    }
}
