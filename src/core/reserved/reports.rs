//! The kinds of problems that gossipd's own programs report to their daemon.
//!
//! To report a new problem, add a [`ReportKind`], tell it through the agent's `cluster/report`, and make its finding in the daemon's
//! `agent/findings/programs`.

use serde::{Deserialize, Serialize};

/// What the report of a program is about. Later versions add kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum ReportKind {
    /// Published ports, address pools and firewalls.
    Mesh,
    /// A tunnel loses packets.
    Tunnel,
    /// Containers do not reach the name server.
    Names,
    /// A task may find a container outside of its networks by name.
    HostNames,
    /// The networks of a container that a user has started.
    Attached,
    /// Tasks do not start on this node.
    Tasks,
    /// A slot has no task, and gets none: its only run was lost, or no node claims it.
    Slots,
    /// Tasks wait for volumes, or a volume has further copies.
    Volumes,
    /// Writes have met, or the agent of another node does not answer.
    Conflicts,
    /// The agent cannot seal or open its secrets.
    Autolock,
    /// No manager has the data of a secret or config.
    DataLost,
    /// This manager lacks such data.
    DataLacking,
    /// Other managers lack such data.
    DataOfOthers,
    /// `gossipctl render` cannot keep its file up to date.
    Render,
    /// The command or the heartbeat of `gossipctl notify` fails.
    Notify,
    /// The command of `gossipctl register watch` has failed.
    RegisterWatch,
    /// A kind that this version does not know.
    #[serde(other)]
    Other,
}

impl ReportKind {
    /// The kinds of the services agent.
    pub const OF_AGENT: [Self; 13] = [
        Self::Mesh,
        Self::Tunnel,
        Self::Names,
        Self::HostNames,
        Self::Attached,
        Self::Tasks,
        Self::Slots,
        Self::Volumes,
        Self::Conflicts,
        Self::Autolock,
        Self::DataLost,
        Self::DataLacking,
        Self::DataOfOthers,
    ];

    /// The names of the services agent's reports. The daemon lists so many problems of the kind at once.
    pub const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Mesh => &["mesh"],
            Self::Tunnel => &["tunnel"],
            Self::Names => &["names"],
            Self::HostNames => &["host-names"],
            Self::Attached => &["attached"],
            Self::Tasks => &["services", "services-2"],
            Self::Slots => &["slots-1", "slots-2"],
            Self::Volumes => &["volumes-1", "volumes-2", "volumes-3", "volumes-4"],
            Self::Conflicts => &["conflicts-1", "conflicts-2", "conflicts-3", "conflicts-4"],
            Self::Autolock => &["autolock"],
            Self::DataLost => &["services-data-lost"],
            Self::DataLacking => &["services-data-lacking"],
            Self::DataOfOthers => &["services-data-of-others"],
            Self::Render | Self::Notify | Self::RegisterWatch | Self::Other => &[],
        }
    }

    /// The kind of a report that names none, as those of the previous version's agent. None: it is from another program.
    pub fn of(name: &str) -> Option<Self> {
        Self::OF_AGENT.into_iter().find(|kind| kind.names().contains(&name))
    }
}
