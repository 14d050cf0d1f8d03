//! Which protocols members speak, from their metadata. A new protocol restricts what this node sends and writes, never what it accepts:
//! see `wire::protocol`.

use crate::record::NodeMeta;
use crate::wire::protocol::Protocol;

/// The latest protocol that this node and a node with this metadata both know. Without metadata, it is the oldest one.
pub(in crate::node) fn known_to(meta: Option<&NodeMeta>) -> Protocol {
    meta.map_or(Protocol::OLDEST, |meta| Protocol(meta.protocols.latest).min(Protocol::LATEST))
}
