//! Members that this node has removed from its list: after their retention, or because a new node had their address.
//!
//! A member that was cut off meanwhile still lists them as alive, and tells the others when it is back. That is no news: only the node
//! itself, or a later generation of it, is. The node may have been cut off with that member, so this node asks it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::node::time::{Instant, Now};
use crate::record::NodeId;
use crate::wire::signed_meta::SignedMeta;

/// Such members remembered, at most. Beyond that, all of them are forgotten.
const REMEMBERED_MAX: usize = 4_096;
/// Time between two questions to one of them.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Former {
    generation: u64,
    addr: SocketAddr,
    /// It is not asked before this time.
    next_question: Instant,
}

/// The last identity of each of them.
#[derive(Debug, Default)]
pub(super) struct Forgotten(BTreeMap<NodeId, Former>);

impl Forgotten {
    /// The member with this metadata leaves the list.
    pub(super) fn add(&mut self, meta: &SignedMeta) {
        if self.0.len() >= REMEMBERED_MAX {
            self.0.clear();
        }
        let (generation, addr) = (meta.head.version.generation, meta.head.addr);
        self.0.insert(meta.head.owner, Former { generation, addr, next_question: Instant::ZERO });
    }

    /// Whether other members tell of a node that is gone.
    pub(super) fn contains(&self, id: NodeId, generation: u64) -> bool {
        self.0.get(&id).is_some_and(|former| generation <= former.generation)
    }

    /// The address at which to ask whether the node runs; none: it was asked a moment ago.
    pub(super) fn take_question(&mut self, now: Now, id: NodeId) -> Option<SocketAddr> {
        let former = self.0.get_mut(&id).filter(|former| former.next_question <= now.mono)?;
        former.next_question = now.mono + ASK_INTERVAL;
        Some(former.addr)
    }

    /// The node itself is there.
    pub(super) fn heard(&mut self, id: NodeId) {
        self.0.remove(&id);
    }
}
