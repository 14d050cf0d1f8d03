//! Event stream of `GET /v1/watch`: newline-delimited JSON, one [`Line`] each. The design resembles *list and watch* in
//! Kubernetes.
//!
//! # Order of lines
//! ```text
//! hello (item* | change*) synced (change | view | heartbeat)* (lagged | closed)?
//! ```
//! Without `since`, the stream begins with a snapshot: an [`Item`] for each object at the revision of [`Hello`]. With
//! `since`, it begins with the missed changes. After [`Line::Synced`] the client is up to date. Each later change comes
//! exactly once and in order, changes of the daemon's own node included.
//!
//! # Whether the lists can be trusted
//! `synced` also has the fields of a [`View`], and a line `view` follows whenever they change.
//!
//! # Revisions
//! - Each change increments the revision by one, in all topics together. A client that filters sees gaps.
//! - A restarted daemon continues with much higher revisions, so that it never uses a revision twice.
//! - To resume, a client sends the highest revision of any line as `since`, to the same [`Hello::node`]. It then
//!   receives exactly the changes that it has missed.
//! - The answer is a problem `gone` (410) if the stored history does not reach back to `since`, if the daemon was
//!   restarted, or if `since` is above the current revision (it is from another daemon).
//!
//! # Values
//! `old` of a change equals the last value that the stream has sent for the object. Therefore, fields of a [`Member`]
//! that change without a new revision are blank: `last_heard_ms`, `rtt_us` and `distance_us` are null,
//! `incarnation` is 0 and `degraded` is empty. `GET /v1/members` has them.
//!
//! Clients must ignore lines, topics and causes that they do not know (`other`): a newer daemon may have more.
//!
//! # Making a change
//! To add a topic or a cause, also change `client/watch`, the daemon's `session/snapshot` and `agent/convert`, `gossipctl/commands/watch`,
//! and `docs/api.md`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use super::{Attachment, Conflict, Endpoint, Member, SpecEntry};
use crate::record::network::NetworkId;
use crate::record::{NodeId, Status};

/// utoipa treats the name `Object` as "any JSON object".
#[cfg(feature = "schema")]
type ItemObject = Object;

/// Media type of the stream.
pub const NDJSON: &str = "application/x-ndjson";
/// Default heartbeat interval, in seconds.
pub const HEARTBEAT_DEFAULT_S: u64 = 15;
/// Shortest heartbeat interval, in seconds.
pub const HEARTBEAT_MIN_S: u64 = 1;
/// Longest heartbeat interval, in seconds.
pub const HEARTBEAT_MAX_S: u64 = 300;

/// Kind of objects in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum Topic {
    /// The nodes of the cluster, with their status and metadata.
    Members,
    /// Spec entries: settings of operators.
    Specs,
    /// Attachments of nodes to networks.
    Networks,
    /// Endpoints in the networks that this node is attached to.
    Endpoints,
    /// Duplicate addresses in the networks that this node is attached to.
    Conflicts,
}

impl Topic {
    /// All topics.
    pub const ALL: [Self; 5] = [Self::Members, Self::Specs, Self::Networks, Self::Endpoints, Self::Conflicts];

    /// The word in queries and lines.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Members => "members",
            Self::Specs => "specs",
            Self::Networks => "networks",
            Self::Endpoints => "endpoints",
            Self::Conflicts => "conflicts",
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// A word is not a [`Topic`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{word:?} is not a topic: expected one of {}", Topic::ALL.map(Topic::word).join(", "))]
pub struct UnknownTopic {
    /// The invalid word.
    pub word: String,
}

impl FromStr for Topic {
    type Err = UnknownTopic;

    fn from_str(word: &str) -> Result<Self, UnknownTopic> {
        let known = Self::ALL.into_iter().find(|topic| topic.word().eq_ignore_ascii_case(word));
        known.ok_or_else(|| UnknownTopic { word: word.to_owned() })
    }
}

/// Query of `GET /v1/watch`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct WatchQuery {
    /// Comma-separated topics. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<Topic>, style = Form, explode = false, min_items = 1, required = false))]
    pub topics: Option<String>,
    /// Resume after this revision, without a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Comma-separated statuses. A change of a node is sent if the node matches before or after it, so that the client
    /// also learns which nodes no longer match.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<Status>, style = Form, explode = false, min_items = 1, required = false))]
    pub status: Option<String>,
    /// Comma-separated labels, `KEY` or `KEY=VALUE`. Only nodes that have all of them, before or after a change. Spec
    /// entries are not filtered by status and label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<schema::Word>, style = Form, explode = false, min_items = 1, required = false))]
    pub label: Option<String>,
    /// Comma-separated networks, by id or name. Only attachments, endpoints and conflicts of these networks. Members
    /// and spec entries are not filtered by network.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Option<String>))]
    pub network: Option<String>,
    /// Heartbeat interval: after this time without another line, a heartbeat follows. "1s" to "5m". Default: "15s".
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = schema::Period, required = false))]
    pub heartbeat: Option<String>,
}

/// One line of the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Line {
    /// First line: the daemon, and its range of revisions.
    Hello(Hello),
    /// An object of the snapshot, at the revision of the first line. Only without `since`.
    Item(Item),
    /// The snapshot or the missed changes are complete up to this revision. Live changes follow.
    Synced(Synced),
    /// The view has changed.
    View(View),
    /// An object has changed.
    Change(Box<Change>),
    /// There was no other line for the heartbeat interval. The stream is complete up to this revision.
    Heartbeat(Progress),
    /// Last line: the client was too slow, and the next changes are no longer stored. It must start from a snapshot.
    Lagged(Lagged),
    /// Last line: the daemon has ended the stream.
    Closed(Closed),
    /// A line that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// First line of the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Hello {
    /// Id of the daemon's node. Revisions are valid for this node only.
    pub node: NodeId,
    /// Version of the daemon.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub version: String,
    /// Whether the first full-state sync is done, as in [`ClusterInfo`](super::ClusterInfo). Before it, nodes may be
    /// missing.
    pub joined: bool,
    /// Lowest valid `since`.
    pub oldest: u64,
    /// Revision of the snapshot, or of the last missed change.
    pub revision: u64,
}

/// An object of the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Item {
    /// Topic and value of the object.
    #[serde(flatten)]
    #[cfg_attr(feature = "schema", schema(value_type = ItemObject))]
    pub object: Object,
}

/// Object of an [`Item`], by topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "topic", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = ItemObject))]
pub enum Object {
    /// A node.
    Members {
        /// The node.
        value: Box<Member>,
    },
    /// A spec entry in force.
    Specs {
        /// The spec entry.
        value: Box<SpecEntry>,
    },
    /// An attachment of a node to a network.
    Networks {
        /// The attachment.
        value: Box<Attachment>,
    },
    /// An endpoint.
    Endpoints {
        /// The endpoint.
        value: Box<Endpoint>,
    },
    /// A duplicate address.
    Conflicts {
        /// The address, its owner and the other endpoints and services that use it.
        value: Box<Conflict>,
    },
    /// A topic that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// Progress of the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Progress {
    /// The stream is complete up to this revision.
    pub revision: u64,
}

/// The end of the snapshot, or of the missed changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Synced {
    /// The stream is complete up to this revision.
    pub revision: u64,
    /// The view at that revision.
    #[serde(flatten)]
    pub view: View,
}

/// How well the daemon knows its cluster. Its lists can be trusted while it has joined and is not isolated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct View {
    /// The first full-state sync is done. Before it, nodes and endpoints may be missing, and running nodes may be listed as down.
    pub joined: bool,
    /// No other node answers. The lists stay as they were.
    pub isolated: bool,
}

/// The view of a daemon that knows its cluster.
impl Default for View {
    fn default() -> Self {
        Self { joined: true, isolated: false }
    }
}

/// A change of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Change {
    /// Revision of the change.
    pub revision: u64,
    /// Time at which the daemon noticed the change, by its own clock.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Time))]
    pub time: String,
    /// Cause of the change.
    pub cause: Cause,
    /// Node that caused the change. `null` if there is none.
    #[serde(default)]
    pub by: Option<NodeId>,
    /// Topic, and the values before and after the change.
    #[serde(flatten)]
    pub values: Values,
}

/// Values before and after a change, by topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "topic", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum Values {
    /// A node.
    Members {
        /// Previous value. `null` if the node is new.
        old: Option<Box<Member>>,
        /// Current value. `null` if the node is no longer listed.
        new: Option<Box<Member>>,
    },
    /// A spec entry.
    Specs {
        /// Previous value. `null` if the setting was not set.
        old: Option<Box<SpecEntry>>,
        /// Current value. `null` if the entry is no longer in force.
        new: Option<Box<SpecEntry>>,
    },
    /// An attachment of a node to a network.
    Networks {
        /// Previous value. `null` if the node was not attached.
        old: Option<Box<Attachment>>,
        /// Current value. `null` if the node is no longer attached.
        new: Option<Box<Attachment>>,
    },
    /// An endpoint.
    Endpoints {
        /// Previous value. `null` if the endpoint is new.
        old: Option<Box<Endpoint>>,
        /// Current value. `null` if the endpoint was removed, or this node was detached from the network.
        new: Option<Box<Endpoint>>,
    },
    /// A duplicate address.
    Conflicts {
        /// Previous value. `null` if the address was not a duplicate.
        old: Option<Box<Conflict>>,
        /// Current value. `null` if the address is no longer a duplicate.
        new: Option<Box<Conflict>>,
    },
    /// A topic that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

impl Values {
    /// The topic. `None` for one that this version does not know.
    pub const fn topic(&self) -> Option<Topic> {
        match self {
            Self::Members { .. } => Some(Topic::Members),
            Self::Specs { .. } => Some(Topic::Specs),
            Self::Networks { .. } => Some(Topic::Networks),
            Self::Endpoints { .. } => Some(Topic::Endpoints),
            Self::Conflicts { .. } => Some(Topic::Conflicts),
            Self::Other => None,
        }
    }
}

impl Values {
    /// Network of the changed object, if it has one.
    pub fn network(&self) -> Option<NetworkId> {
        match self {
            Self::Networks { old, new } => new.as_ref().or(old.as_ref()).map(|conflict| conflict.network),
            Self::Endpoints { old, new } => new.as_ref().or(old.as_ref()).map(|conflict| conflict.network),
            Self::Conflicts { old, new } => new.as_ref().or(old.as_ref()).map(|conflict| conflict.network),
            Self::Members { .. } | Self::Specs { .. } | Self::Other => None,
        }
    }
}

/// Cause of a change. If it is not known: how this node learned of the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum Cause {
    /// Received by gossip.
    Gossip,
    /// Received from the node itself.
    Contact,
    /// Received in a full-state sync.
    Sync,
    /// Neither direct nor indirect probes of the node were answered.
    ProbeTimeout,
    /// The node left the cluster.
    Left,
    /// The node changed its metadata.
    Metadata,
    /// The node was suspected and refuted the suspicion.
    Refuted,
    /// The node was suspect or down, or had left, and is back with a new generation.
    Returned,
    /// The node was down or left for so long that it is no longer listed.
    Reaped,
    /// The node in `by` has taken over the address.
    Replaced,
    /// A change of the daemon's own node.
    Local,
    /// An operator changed the spec, on the node in `by`.
    Spec,
    /// A cause that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

impl Cause {
    /// The word in lines.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Gossip => "gossip",
            Self::Contact => "contact",
            Self::Sync => "sync",
            Self::ProbeTimeout => "probe-timeout",
            Self::Left => "left",
            Self::Metadata => "metadata",
            Self::Refuted => "refuted",
            Self::Returned => "returned",
            Self::Reaped => "reaped",
            Self::Replaced => "replaced",
            Self::Local => "local",
            Self::Spec => "spec",
            Self::Other => "other",
        }
    }
}

/// The client was too slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Lagged {
    /// Last revision that was sent.
    pub told: u64,
    /// Last revision that the client has missed. Later changes are still stored.
    pub missed_up_to: u64,
}

/// Why the daemon has ended the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum CloseReason {
    /// The node has left its cluster.
    Left,
    /// The node was removed from its cluster.
    Removed,
    /// The daemon is shutting down.
    Shutdown,
    /// A reason that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// Last line of a stream that the daemon has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Closed {
    /// Reason for the end.
    pub reason: CloseReason,
}

/// Whether a change of a node passes a status filter: the status before or after it matches. An empty filter passes
/// all.
pub fn matches_status(statuses: &[Status], old: Option<Status>, new: Option<Status>) -> bool {
    statuses.is_empty() || [old, new].into_iter().flatten().any(|status| statuses.contains(&status))
}

/// Whether labels pass a label filter: they have each `KEY`, and each `KEY=VALUE` with that value.
pub fn matches_labels(wanted: &[String], labels: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|wanted| match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(wanted),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Box<Member> {
        Box::new(crate::client::fake::member())
    }

    #[test]
    fn every_line_round_trips() {
        let node = member().id;
        let change = Change {
            revision: 8,
            time: "2026-03-12T14:11:28.000Z".into(),
            cause: Cause::ProbeTimeout,
            by: None,
            values: Values::Members { old: None, new: Some(member()) },
        };
        let lines = [
            Line::Hello(Hello { node, version: "0.1.0".into(), joined: true, oldest: 1, revision: 7 }),
            Line::Item(Item { object: Object::Members { value: member() } }),
            Line::Synced(Synced { revision: 7, ..Synced::default() }),
            Line::View(View { joined: true, isolated: true }),
            Line::Change(Box::new(change)),
            Line::Heartbeat(Progress { revision: 8 }),
            Line::Lagged(Lagged { told: 8, missed_up_to: 20 }),
            Line::Closed(Closed { reason: CloseReason::Left }),
        ];
        let texts = lines.each_ref().map(|line| serde_json::to_string(line).unwrap());
        for (line, text) in lines.iter().zip(&texts) {
            assert_eq!(&serde_json::from_str::<Line>(text).unwrap(), line);
        }
        let node = serde_json::to_string(&member()).unwrap();
        insta::assert_snapshot!(texts.join("\n").replace(&node, "NODE"), @r#"
        {"type":"hello","node":"bj8muio9ov1wkkxg7ts1lqozc","version":"0.1.0","joined":true,"oldest":1,"revision":7}
        {"type":"item","topic":"members","value":NODE}
        {"type":"synced","revision":7,"joined":true,"isolated":false}
        {"type":"view","joined":true,"isolated":true}
        {"type":"change","revision":8,"time":"2026-03-12T14:11:28.000Z","cause":"probe-timeout","by":null,"topic":"members","old":null,"new":NODE}
        {"type":"heartbeat","revision":8}
        {"type":"lagged","told":8,"missed_up_to":20}
        {"type":"closed","reason":"left"}
        "#);
    }

    #[test]
    fn label_filter_matches_by_key_or_by_key_and_value() {
        let labels = [("zone", "fra1"), ("disk", "")].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let has = |wanted: &[&str]| {
            matches_labels(&wanted.iter().map(|label| (*label).to_owned()).collect::<Vec<_>>(), &labels)
        };
        assert!(has(&[]) && has(&["zone"]) && has(&["zone=fra1", "disk"]) && has(&["disk="]));
        assert!(!has(&["zone=ams3"]) && !has(&["zone", "rack"]));
    }

    #[test]
    fn unknown_lines_topics_and_causes_are_read_as_other() {
        let line = |text| serde_json::from_str::<Line>(text).unwrap();
        assert_eq!(line(r#"{"type":"weather","sunny":true}"#), Line::Other);
        assert_eq!(line(r#"{"type":"heartbeat","revision":1,"more":2}"#), Line::Heartbeat(Progress { revision: 1 }));
        let change = r#"{"type":"change","revision":9,"time":"t","cause":"moon","topic":"tides","old":1,"new":2}"#;
        let Line::Change(change) = line(change) else { panic!("{change}") };
        assert_eq!((change.cause, change.values), (Cause::Other, Values::Other));
        let item = Line::Item(Item { object: Object::Other });
        assert_eq!(line(r#"{"type":"item","topic":"tides","value":{}}"#), item);
    }

    #[test]
    fn word_matches_json() {
        for topic in Topic::ALL {
            assert_eq!(serde_json::to_string(&topic).unwrap(), format!("\"{topic}\""));
            assert_eq!(topic.word().parse(), Ok(topic));
        }
        let error = "weather".parse::<Topic>().unwrap_err().to_string();
        assert_eq!(error, "\"weather\" is not a topic: expected one of members, specs, networks, endpoints, conflicts");
        for cause in [Cause::ProbeTimeout, Cause::Refuted, Cause::Returned, Cause::Other] {
            assert_eq!(serde_json::to_string(&cause).unwrap(), format!("\"{}\"", cause.word()));
        }
    }

    #[test]
    fn status_filter_matches_before_or_after_the_change() {
        use Status::{Down, Ready, Suspect};
        let down = [Down];
        assert!(matches_status(&[], None, None));
        assert!(
            matches_status(&down, Some(Suspect), Some(Down))
                && matches_status(&down, Some(Down), None)
                && matches_status(&down, None, Some(Down))
        );
        assert!(!matches_status(&down, Some(Ready), Some(Suspect)) && !matches_status(&down, None, Some(Ready)));
    }
}
