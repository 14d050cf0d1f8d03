//! How a change reaches all members: once over a tree, and by announcements where the tree has lost it. As in Plumtree (Leitão, Pereira,
//! Rodrigues 2007) and GossipSub.
//!
//! | module | part |
//! |---|---|
//! | `tree` | the members to which a node forwards a change, and the bytes that the node may send |
//! | `announcements` | when a node tells random members what it has (IHAVE) |
//! | `wants` | when a node asks for a change that it lacks (IWANT) |
//!
//! `endpoints` and `spec` have the messages for their changes. Their anti-entropy finds what all announcements have missed.

pub(super) mod announcements;
pub(super) mod tree;
pub(super) mod wants;
