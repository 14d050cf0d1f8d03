//! Local programs that subscribe to the event stream: their part of a plan, and the state that a subscriber builds.
//!
//! What they should receive is checked in `world::watchers`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;

use gossipd::node::endpoints::store::RecordChange;
use gossipd::node::{Event, Member};
use gossipd::record::NodeId;
use gossipd::record::network::{EndpointName, NetworkId};
use gossipd::record::spec::SpecKey;
use gossipd::session::{Sink, SnapshotItem, StreamMessage};
use serde::{Deserialize, Serialize};

use crate::run_hash::RunHash;
use crate::world::oracle::observed_members::Row;

/// Assumed size of an object in the stream, in bytes.
const ITEM_BYTES: usize = 300;

/// A watcher on each of some hosts. It takes a snapshot, then all changes. When its stream ends, it resumes, or takes another
/// snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatcherPlan {
    /// Its hosts.
    pub on: Vec<usize>,
    /// When it starts.
    pub at_us: u64,
    /// Time between two polls.
    pub every_us: u64,
    /// Bytes read per poll; none: unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u32>,
    /// It does not poll between these times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalls_us: Option<(u64, u64)>,
    /// It loses its connection after so many polls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drops_every: Option<u64>,
}

impl WatcherPlan {
    /// The times of all polls, in order.
    pub(crate) fn polls_us(&self, span_us: u64) -> impl Iterator<Item = u64> + use<> {
        let Self { at_us, every_us, stalls_us, .. } = *self;
        let is_active = move |at: &u64| stalls_us.is_none_or(|(from, until)| !(from..until).contains(at));
        (0..).map(move |k| at_us + k * every_us.max(1)).take_while(move |at| *at <= span_us).filter(is_active)
    }
}

/// Identifies an object of the stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Member(NodeId),
    Spec(SpecKey),
    Attachment(NodeId, NetworkId),
    Endpoint(EndpointName),
    Conflict(NetworkId, IpAddr),
}

/// A change in the stream. Values are hashes of the objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamChange {
    pub(crate) revision: u64,
    pub(crate) key: Key,
    pub(crate) old: Option<u128>,
    pub(crate) new: Option<u128>,
}

impl StreamChange {
    /// The change of an event; none: watchers do not receive this event.
    pub(crate) fn of(event: &Event) -> Option<Self> {
        let (revision, key, old, new) = match event {
            Event::Member { revision, old, new, .. } => {
                let id = new.as_ref().or(old.as_ref())?.swim.identity.id;
                let value = |member: &Option<Box<Member>>| member.as_deref().map(member_hash);
                (*revision, Key::Member(id), value(old), value(new))
            }
            Event::Spec { revision, old, new, .. } => {
                let key = new.as_ref().or(old.as_ref())?.key();
                (*revision, Key::Spec(key), old.as_deref().map(hash), new.as_deref().map(hash))
            }
            Event::Endpoints { revision, change, down_since_ms: (was_down, is_down), has_tables, .. } => match change {
                RecordChange::Attachment { owner, network, old, new } => {
                    let old = old.as_deref().map(|attachment| (attachment, *was_down, has_tables.0));
                    let new = new.as_deref().map(|attachment| (attachment, *is_down, has_tables.1));
                    (*revision, Key::Attachment(*owner, *network), old.map(hash), new.map(hash))
                }
                RecordChange::Endpoint { name, old, new } => {
                    let (old, new) = (
                        old.as_deref().map(|endpoint| (endpoint, *was_down)),
                        new.as_deref().map(|endpoint| (endpoint, *is_down)),
                    );
                    (*revision, Key::Endpoint(*name), old.map(hash), new.map(hash))
                }
            },
            Event::AddressConflict { revision, network, addr, old, new } => {
                (*revision, Key::Conflict(*network, *addr), old.as_ref().map(hash), new.as_ref().map(hash))
            }
            _ => return None,
        };
        Some(Self { revision, key, old, new })
    }

    /// Its assumed size.
    pub(crate) const fn bytes(&self) -> usize {
        ITEM_BYTES * (1 + self.old.is_some() as usize + self.new.is_some() as usize)
    }
}

/// Key and hash of an object in a snapshot.
pub(crate) fn listed(listed: &SnapshotItem) -> Option<(Key, u128)> {
    Some(match listed {
        SnapshotItem::Member(one) => (Key::Member(one.swim.identity.id), member_hash(one)),
        SnapshotItem::Spec(one) => (Key::Spec(one.key()), hash(&**one)),
        SnapshotItem::Attachment(owner, network, one, down) => {
            (Key::Attachment(*owner, *network), hash((one, *down, None::<bool>)))
        }
        SnapshotItem::MarkedAttachment(owner, network, one, down, has_tables) => {
            (Key::Attachment(*owner, *network), hash((one, *down, Some(*has_tables))))
        }
        SnapshotItem::Endpoint(name, body, down) => (Key::Endpoint(*name), hash((&body.endpoint().ok()?, *down))),
        SnapshotItem::Conflict(one) => (Key::Conflict(one.network, one.addr), hash(one)),
    })
}

/// The hash of a member, without fields whose changes cause no event.
fn member_hash(member: &Member) -> u128 {
    hash(Row::from(member).reported())
}

fn hash(value: impl Debug) -> u128 {
    let mut trace = RunHash::default();
    trace.bytes(format!("{value:?}").as_bytes());
    trace.value()
}

/// What a watcher receives in one poll.
#[derive(Debug, Default)]
pub(crate) struct Received {
    messages: Vec<StreamMessage<SnapshotItem, StreamChange>>,
    room: usize,
}

impl Received {
    /// Room for so many bytes.
    pub(crate) const fn new(room: usize) -> Self {
        Self { messages: Vec::new(), room }
    }

    pub(crate) const fn count(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn into_messages(self) -> Vec<StreamMessage<SnapshotItem, StreamChange>> {
        self.messages
    }
}

impl Sink<SnapshotItem, StreamChange> for Received {
    fn room(&self) -> usize {
        self.room
    }

    fn send(&mut self, message: StreamMessage<SnapshotItem, StreamChange>) {
        let bytes = match &message {
            StreamMessage::Change(change) => change.bytes(),
            _ => ITEM_BYTES,
        };
        self.room = self.room.saturating_sub(bytes);
        self.messages.push(message);
    }
}

/// The state that a watcher has built: all objects, with their hashes.
pub(crate) type State = BTreeMap<Key, u128>;
