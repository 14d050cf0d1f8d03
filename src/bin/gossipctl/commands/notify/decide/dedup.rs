//! Deduplicates the alerts of several notifiers, without electing a sender.
//!
//! Each notifier follows all alerts itself, and lists in its post those that have been sent. It waits a [`TURN`] for each notifier that
//! is ahead. By then that one has usually sent the alert, and its post says so. If it is dead, hangs, fails, or does not see the alert,
//! the next one sends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::record::Records;
use crate::commands::notify::alerts::{Alert, Key, View};
use crate::commands::notify::classes::Kind;
use crate::commands::notify::post::{Peer, Post, digest};

/// The lead of a notifier over the next one. It covers the grouping of changes, and the pauses between snapshots.
const TURN: Duration = Duration::from_secs(8);

/// How long a notifier leaves a message to the others. `knows` says which of them could send it.
pub(super) fn wait_for_turn(alert: &Alert, peers: &[Peer], knows: impl Fn(&Post) -> bool) -> Duration {
    if alert.is_own {
        return Duration::ZERO;
    }
    let able = || peers.iter().filter(|peer| peer.is_live && knows(&peer.post));
    let turns = able().filter(|peer| peer.is_ahead).count() + usize::from(able().any(|peer| peer.post.is_sending));
    TURN.saturating_mul(u32::try_from(turns).unwrap_or(u32::MAX))
}

#[derive(Debug, Default)]
pub(super) struct Dedup {
    /// Digests in the posts of instances that are about an earlier outage. A notifier that hangs must not hide the next outage.
    spent: BTreeSet<(u64, u32)>,
    /// The number of messages in the last post of each instance.
    heard: BTreeMap<u64, u64>,
}

impl Dedup {
    /// Marks the alerts that other notifiers have sent. Returns those that they have resolved.
    pub(super) fn read_posts(&mut self, records: &mut Records, now: Duration, peers: &[Peer]) -> Vec<Key> {
        let post_of = |instance: u64| peers.iter().map(|peer| &peer.post).find(|post| post.instance == instance);
        self.spent.retain(|(instance, digest)| post_of(*instance).is_some_and(|post| post.lists(*digest)));

        let mut resolved = Vec::new();
        for (key, record) in records.iter_mut().filter(|(_, record)| !record.alert.is_own) {
            let digest = digest(key);
            let is_resolved = record.listed_by.iter().any(|by| post_of(*by).is_some_and(|post| !post.lists(digest)));
            // A service stops being gone when its day is over, which is not quite the same moment on all nodes.
            if is_resolved && (record.absence.is_some() || key.kind != Kind::ServiceGone) {
                resolved.push(key.clone());
                continue;
            }
            record.listed_by.retain(|by| post_of(*by).is_some());
            for Peer { post, .. } in peers.iter().filter(|peer| peer.is_live && peer.post.lists(digest)) {
                if self.spent.contains(&(post.instance, digest)) {
                    continue;
                }
                record.listed_by.insert(post.instance);
                record.take_begin(post, digest);
                // Each message names all open alerts.
                if record.sent.is_none() || self.heard.get(&post.instance).is_some_and(|heard| *heard != post.messages)
                {
                    record.sent = Some(now);
                }
            }
        }

        self.heard = peers.iter().map(|peer| (peer.post.instance, peer.post.messages)).collect();
        resolved
    }

    /// A post that lists an alert which this node does not see is about an earlier outage.
    pub(super) fn discount_unseen(&mut self, records: &Records, view: &View<'_>, peers: &[Peer]) {
        if peers.iter().all(|peer| peer.post.sent.is_empty()) {
            return;
        }
        let known: BTreeSet<_> = records.keys().map(digest).chain(view.doubtful().map(|key| digest(&key))).collect();
        for Peer { post, .. } in peers {
            let unseen = post.sent.iter().filter(|digest| !known.contains(digest));
            self.spent.extend(unseen.map(|digest| (post.instance, *digest)));
        }
    }

    pub(super) fn note_resolved(&mut self, key: &Key, peers: &[Peer]) {
        let digest = digest(key);
        self.spent.extend(peers.iter().filter(|peer| peer.post.lists(digest)).map(|peer| (peer.post.instance, digest)));
    }
}
