//! Takes over the open alerts of the notifier's previous process, so that they are resolved, and not sent again. Its post has only their digests.

use std::time::Duration;

use super::record::{Record, Records};
use crate::commands::notify::alerts::View;
use crate::commands::notify::classes::Kind;
use crate::commands::notify::post::{Peer, Post, digest};
use crate::commands::notify::snapshot::Standing;

/// Gives each inherited digest its record. After an upgrade, the daemon may need minutes to see the alert again, or it may be over.
pub(super) fn adopt(inherited: &mut Post, records: &mut Records, now: Duration, view: &View<'_>, peers: &[Peer]) {
    if inherited.sent.is_empty() && inherited.own.is_empty() {
        return;
    }

    let mut candidates = view.alerts();
    if view.snapshot.standing == Standing::Well {
        for (key, alert) in view.possible_alerts() {
            // A post also survives a reboot. Meanwhile another notifier may have resolved the alert.
            let has_resolved = |Peer { post, is_live, .. }: &Peer| {
                let could_see = match key.kind {
                    Kind::ServicesUnwatched => post.saw_services,
                    _ => post.is_manager || alert.tasks.is_none(),
                };
                let is_seen = could_see && !alert.is_own && !key.kind.is_warning();
                *is_live && is_seen && post.messages > 0 && !post.lists(digest(&key))
            };
            if !peers.iter().any(has_resolved) {
                candidates.entry(key).or_insert(alert);
            }
        }
    }
    for (key, alert) in candidates {
        let digest = digest(&key);
        let listed = if alert.is_own { &mut inherited.own } else { &mut inherited.sent };
        let Ok(place) = listed.binary_search(&digest) else { continue };
        listed.remove(place);

        let record = records.entry(key).or_insert_with(|| Record::new(alert, now));
        record.sent = Some(now);
        record.is_begin_known = false;
        record.take_begin(inherited, digest);
        inherited.begun.remove(&digest);
    }
    if view.snapshot.is_settled() {
        *inherited = Post::default();
    }
}
