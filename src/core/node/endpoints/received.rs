//! Deltas that have come over TLS, and wait to be applied some at a time. The first sync of a large cluster takes seconds of CPU time, and
//! probes have to be answered meanwhile.

use std::collections::VecDeque;
use std::time::Duration;

use super::store::TableId;
use crate::node::context::{Context, INTERRUPTION};
use crate::node::timer_table::Alarm;
use crate::node::{Instant, Now, Peer};
use crate::record::NodeId;
use crate::wire::endpoint_delta::Delta;

/// The work of one step, in records. A single delta is never split.
pub(super) const RECORDS_AT_ONCE: usize = 256;
/// The signature of a delta costs as much as so many records.
pub(super) const RECORDS_PER_SIGNATURE: usize = 4;
/// While so many messages wait, the rest of a further one is dropped. The next comparison finds it again.
const MESSAGES_MAX: usize = 4;
/// The same for messages that this node has not asked for. They leave room for the others.
const PUSHES_MAX: usize = 2;

/// The reply to the fetch of a comparison, without its deltas.
#[derive(Debug)]
pub(super) struct Fetched {
    /// How many scopes both nodes were known to hold.
    pub(super) scopes: usize,
    pub(super) more: bool,
    pub(super) was_new: bool,
    pub(super) excluded_owners: Vec<NodeId>,
}

/// The deltas of one message, and what those that are applied have done.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) peer: Peer,
    pub(super) deltas: VecDeque<Delta>,
    pub(super) fetched: Option<Fetched>,
    pub(super) is_any_new: bool,
    /// This node has the version of a delta now, from this message or from another node.
    pub(super) is_any_held: bool,
    /// Tables whose deltas had no valid signature.
    pub(super) unproven: Vec<TableId>,
}

impl Message {
    pub(super) fn new(peer: Peer, deltas: Vec<Delta>, fetched: Option<Fetched>) -> Self {
        Self { peer, deltas: deltas.into(), fetched, is_any_new: false, is_any_held: false, unproven: Vec::new() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Received {
    messages: VecDeque<Message>,
    /// When the first message is due.
    due: Instant,
}

impl Received {
    /// Whether a comparison goes on when its deltas are applied.
    pub(super) fn has_fetched(&self) -> bool {
        self.messages.iter().any(|message| message.fetched.is_some())
    }

    /// Lets a new message wait behind the others.
    pub(super) fn push(&mut self, core: &mut Context, now: Now, message: Message) {
        if self.messages.is_empty() {
            self.resume(core, now, Some(message));
        } else if self.messages.len() < if message.fetched.is_some() { MESSAGES_MAX } else { PUSHES_MAX } {
            self.messages.push_back(message);
        }
    }

    /// The first message. After the process has stood still there is none: its records may be deleted by now.
    pub(super) fn pop(&mut self, now: Now) -> Option<Message> {
        if now.mono > self.due + INTERRUPTION {
            self.messages.clear();
        }
        self.messages.pop_front()
    }

    /// A step has ended. The next one begins with `unfinished`, after what has arrived meanwhile.
    pub(super) fn resume(&mut self, core: &mut Context, now: Now, unfinished: Option<Message>) {
        unfinished.into_iter().for_each(|message| self.messages.push_front(message));
        if !self.messages.is_empty() {
            self.due = now.mono + Duration::from_micros(1);
            core.timers.set(self.due, Alarm::ReceivedDeltas);
        }
    }
}
