//! What is stored in endpoints so that maintenance is safe: how an endpoint was registered, notes, and marks.
//!
//! A note and a mark are disabled endpoints without a service, in the network `host`. So they change no traffic, and nodes of all
//! versions forward them. They have no revision, and lists leave them out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::names::{
    CONTAINER_LABEL, FILE_LABEL, MARK_LABEL, MONITOR_LABEL, NOTE_LABEL, NOTE_TASK_PREFIX, REGISTERED_LABEL, TASK_LABEL,
    WATCH_LABEL,
};
use crate::record::NodeId;
use crate::record::near::tags;
use crate::record::network::{Endpoint, EndpointId, EndpointState, NetworkId};

type Labels = BTreeMap<String, String>;

/// The value of `--check` and of the key `check` that turns the watch of a port off. It is never stored.
pub const NO_CHECK: &str = "none";
/// The value of [`WATCH_LABEL`].
pub const WATCH_PORT: &str = "port";

/// How `gossipctl endpoint add` has registered an endpoint: the value of [`REGISTERED_LABEL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Registered {
    /// It stays until it is removed.
    Stored,
    /// It exists while the command after `--` runs.
    Command,
    /// It exists while `gossipctl` runs its `--check-command`.
    CheckCommand,
}

impl Registered {
    /// The value of the label.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Stored => "stored",
            Self::Command => "command",
            Self::CheckCommand => "check-command",
        }
    }

    /// `None`: a file or a program has written the endpoint.
    pub fn of(labels: &Labels) -> Option<Self> {
        let word = labels.get(REGISTERED_LABEL)?;
        [Self::Stored, Self::Command, Self::CheckCommand].into_iter().find(|known| known.word() == word)
    }
}

/// Whether an endpoint comes from `gossipctl endpoint add` or from the services directory. No scheduler moves it.
pub fn is_registered(labels: &Labels) -> bool {
    labels.contains_key(REGISTERED_LABEL) || labels.contains_key(FILE_LABEL)
}

/// The labels that other programs get, in templates and as Prometheus' targets. Those that `gossipctl endpoint add` sets for itself
/// are left out: a template may pass all labels on to a program that refuses such names.
pub fn exported_labels(labels: &Labels) -> Labels {
    let mut exported = labels.clone();
    exported.remove(REGISTERED_LABEL);
    exported.remove(WATCH_LABEL);
    exported
}

/// Whether a running `gossipctl endpoint add` holds an endpoint, which therefore vanishes during a restart.
pub fn is_held(labels: &Labels) -> bool {
    matches!(Registered::of(labels), Some(Registered::Command | Registered::CheckCommand))
}

/// Whether the loss of an endpoint counts as an outage of a registered service: it is neither a Docker task nor exempt.
pub fn is_monitored(labels: &Labels) -> bool {
    !labels.contains_key(TASK_LABEL) && labels.get(MONITOR_LABEL).is_none_or(|value| value != "false")
}

/// Whether `endpoint disable --all` takes an endpoint. The services agent looks after its containers itself.
pub fn is_covered_by_all(endpoint: &Endpoint) -> bool {
    endpoint.service.is_some()
        && ![TASK_LABEL, CONTAINER_LABEL].iter().any(|label| endpoint.labels.contains_key(*label))
}

/// Whether an endpoint only carries a note or a mark.
pub fn is_bookkeeping(endpoint: &Endpoint) -> bool {
    endpoint.service.is_none() && [NOTE_LABEL, MARK_LABEL].iter().any(|label| endpoint.labels.contains_key(*label))
}

/// Whether an unhealthy endpoint is not missed, as other endpoints of its node serve all its ports. A database's primary returns as a replica.
pub fn is_replaced<'a>(endpoint: &Endpoint, of_node: impl IntoIterator<Item = &'a Endpoint>) -> bool {
    let service = |endpoint: &'a Endpoint| endpoint.service.as_ref().map(|service| &service.name);
    let own = endpoint.service.as_ref().map(|service| &service.name);
    let serves = |other: &&'a Endpoint| other.state == EndpointState::Enabled && service(other) == own;
    let others: Vec<_> = of_node.into_iter().filter(serves).collect();
    endpoint.state == EndpointState::Unhealthy
        && !others.is_empty()
        && endpoint.ports.iter().all(|port| others.iter().any(|other| other.ports.contains(port)))
}

/// Why an endpoint is out of use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NoteReason {
    /// `endpoint disable` has named it.
    Disable,
    /// `endpoint disable --all` has disabled it, so `endpoint enable --all` enables it.
    All,
    /// Its node is drained, so `node activate` waits for it.
    Drain,
}

/// An endpoint that is out for maintenance, and expected back: the value of [`NOTE_LABEL`](super::NOTE_LABEL), as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// Why it is out.
    pub reason: NoteReason,
    /// Its service.
    pub service: String,
    /// Its task.
    pub task: Option<String>,
    /// Its network.
    pub network: NetworkId,
    /// Its id.
    pub id: EndpointId,
    /// See [`is_held`]. The note stays while such an endpoint is missing.
    pub is_held: bool,
    /// It was unhealthy already, so nothing waits for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_unhealthy: bool,
    /// Its tags, which count while it is missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

impl Note {
    /// The note for an endpoint as it is before the change. `None`: it has no service.
    pub fn about((network, id): (NetworkId, EndpointId), endpoint: &Endpoint, reason: NoteReason) -> Option<Self> {
        Some(Self {
            reason,
            service: endpoint.service.as_ref()?.name.clone(),
            task: endpoint.task.clone(),
            network,
            id,
            is_held: is_held(&endpoint.labels),
            was_unhealthy: endpoint.state == EndpointState::Unhealthy,
            tags: tags(&endpoint.labels).map(str::to_owned).collect(),
        })
    }

    /// The task of the endpoint that carries this note. A later note about the same endpoint replaces it.
    pub fn own_task(&self) -> String {
        format!("{NOTE_TASK_PREFIX}{}.{}", self.network, self.id)
    }
}

/// What a command is about to take out of use: the value of [`MARK_LABEL`](super::MARK_LABEL), as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mark {
    /// All endpoints of these nodes.
    pub nodes: Vec<NodeId>,
    /// These endpoints of the node that has the mark.
    pub endpoints: Vec<EndpointId>,
    /// Only in the mark [`IDLE_TASK`](super::IDLE_TASK), which takes nothing out: the endpoints on whose watched ports no server has listened yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub idle: Vec<EndpointId>,
}

impl Mark {
    /// A label has room for so many ids.
    pub const ENDPOINTS_MAX: usize = 500;
}

#[cfg(feature = "json")]
mod carriers {
    use serde::Serialize;

    use super::{Labels, Mark, Note};
    use crate::record::network::{Endpoint, EndpointState};
    use crate::reserved::{MARK_LABEL, NOTE_LABEL};

    impl Note {
        /// The note that an endpoint with these labels carries.
        pub fn of(labels: &Labels) -> Option<Self> {
            serde_json::from_str(labels.get(NOTE_LABEL)?).ok()
        }

        /// The endpoint that carries this note.
        pub fn carrier(&self) -> Endpoint {
            carrier(self.own_task(), NOTE_LABEL, self)
        }
    }

    impl Mark {
        /// The mark that an endpoint with these labels carries.
        pub fn of(labels: &Labels) -> Option<Self> {
            serde_json::from_str(labels.get(MARK_LABEL)?).ok()
        }

        /// The endpoint with this task that carries this mark.
        pub fn carrier(&self, task: String) -> Endpoint {
            carrier(task, MARK_LABEL, self)
        }
    }

    fn carrier(task: String, label: &str, value: &impl Serialize) -> Endpoint {
        let labels = serde_json::to_string(value).ok().map(|text| (label.to_owned(), text)).into_iter().collect();
        Endpoint { task: Some(task), state: EndpointState::Disabled, labels, ..Endpoint::default() }
    }
}
