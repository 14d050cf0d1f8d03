//! When this node was last sure that no other node can take over its writers. Pure.

use std::collections::BTreeSet;

use gossipd::record::NodeId;
use gossipd_core::reserved::RebootTimes;

use crate::planner::plan::Side;

/// How long contact has to last after a cut until the other nodes have noticed it too, in milliseconds. A single answer ends an
/// isolation for a moment.
pub(super) const STEADY_MS: u64 = 3_000;

/// A member that has not left, as gossipd lists it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) is_manager: bool,
    pub(super) is_reached: bool,
    pub(super) is_shutting_down: bool,
}

/// What gossipd tells at one moment.
#[derive(Debug)]
pub(super) enum Sight {
    /// It does not answer, so this node reaches no other node.
    None,
    /// All members, this node included. `is_joined`: gossipd has synced since its start.
    Members { all: Vec<Peer>, is_joined: bool },
}

impl Sight {
    pub(super) fn reaches(&self, node: NodeId) -> bool {
        matches!(self, Self::Members { all, .. } if all.iter().any(|peer| peer.id == node && peer.is_reached))
    }
}

#[derive(Debug, Default)]
pub(super) struct Contact {
    /// When the unreached nodes were last too few to take over.
    pub(super) last_ms: u64,
    /// The nodes that were unreached then.
    unreached: BTreeSet<NodeId>,
    /// When a cut was last seen.
    cut_ms: Option<u64>,
    /// Since when only an announced reboot makes the unreached nodes a majority.
    reboot_since_ms: Option<u64>,
}

impl Contact {
    pub(super) fn at(last_ms: u64) -> Self {
        Self { last_ms, ..Self::default() }
    }

    /// Takes a look at the members. Returns for how long the unreached nodes may have been taking over; none: they cannot.
    pub(super) fn update(&mut self, now_ms: u64, sight: &Sight) -> Option<u64> {
        let Sight::Members { all, is_joined } = sight else { return Some(now_ms.saturating_sub(self.last_ms)) };
        let unreached: Vec<_> = all.iter().filter(|peer| !peer.is_reached).collect();
        let others = Side::of(all.iter().map(|peer| (!peer.is_reached, peer.is_manager)));
        // Before its first sync, gossipd may not know the roles.
        let is_alone = !is_joined && unreached.len() + 1 == all.len();

        let can_take_over = is_alone || others.has_half() && others.has_majority();
        if !can_take_over {
            self.unreached = unreached.iter().map(|peer| peer.id).collect();
            self.reboot_since_ms = None;
        } else if !self.is_reboot(now_ms, &unreached) {
            if *is_joined {
                self.cut_ms = Some(now_ms);
            }
            return Some(now_ms.saturating_sub(self.last_ms));
        }
        if self.cut_ms.is_none_or(|cut_ms| now_ms >= cut_ms + STEADY_MS) {
            self.last_ms = now_ms;
        }
        None
    }

    /// Whether each node that has gone since the last contact has announced its shutdown.
    ///
    /// A node that boots alone starts no writer, however long it is away. Several nodes might boot on the other side of a cut.
    fn is_reboot(&mut self, now_ms: u64, unreached: &[&Peer]) -> bool {
        let mut gone = unreached.iter().filter(|peer| !self.unreached.contains(&peer.id)).peekable();
        if gone.peek().is_none() || !gone.all(|peer| peer.is_shutting_down) {
            return false;
        }
        let since_ms = *self.reboot_since_ms.get_or_insert(now_ms);
        unreached.len() == 1 || u128::from(now_ms.saturating_sub(since_ms)) < RebootTimes::DEFAULT.reboot.as_millis()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word for each member, this node first: `m`anager or `w`orker, then `-` if it is unreached, or `r` if it also reboots.
    fn sight(members: &str) -> Sight {
        let peer = |(n, word): (u8, &str)| Peer {
            id: NodeId::from_bytes([n; 16]),
            is_manager: word.starts_with('m'),
            is_reached: word.len() == 1,
            is_shutting_down: word.ends_with('r'),
        };
        if members.is_empty() {
            return Sight::None;
        }
        Sight::Members { all: (0..).zip(members.split(' ')).map(peer).collect(), is_joined: true }
    }

    /// The result of the last of some looks, in seconds.
    fn lost_s(looks: &[(u64, &str)]) -> Option<u64> {
        let mut contact = Contact::at(0);
        let results = looks.iter().map(|(at_s, members)| contact.update(at_s * 1_000, &sight(members)));
        results.collect::<Vec<_>>().pop()?.map(|lost_ms| lost_ms / 1_000)
    }

    #[test]
    fn contact_is_lost_only_if_the_unreached_nodes_could_take_over() {
        for (members, is_lost) in [
            ("m m- m-", true),
            ("m w- w-", true),
            ("m m m-", false),
            ("w w m-", false),
            ("m m-", false),
            ("m w-", false),
            ("w m-", true),
            ("m m m- m-", false),
            ("m w m- m-", true),
            ("", true),
        ] {
            assert_eq!(lost_s(&[(20, members)]), is_lost.then_some(20), "{members:?}");
        }
    }

    #[test]
    fn announced_reboot_is_no_loss_unless_another_node_or_gossipd_fails_after_it() {
        assert_eq!(lost_s(&[(1, "w mr"), (3_600, "w mr")]), None);
        assert_eq!(lost_s(&[(1, "m m- m"), (2, "m m- mr"), (200, "m m- mr")]), None);
        assert_eq!(lost_s(&[(1, "m mr mr"), (300, "m mr mr"), (320, "m mr mr")]), Some(20));
        assert_eq!(lost_s(&[(1, "m mr m"), (21, "m mr m-")]), Some(20));
        assert_eq!(lost_s(&[(1, "m mr m"), (21, "")]), Some(20));
    }

    #[test]
    fn moment_of_contact_in_a_cut_does_not_restart_the_wait() {
        assert_eq!(lost_s(&[(9, "w m-"), (10, "w m"), (12, "w m-")]), Some(12));
        assert_eq!(lost_s(&[(9, "w m-"), (10, "w m"), (13, "w m"), (14, "w m-")]), Some(1));
        assert_eq!(lost_s(&[(9, ""), (10, "w m"), (12, "")]), Some(2));
    }
}
