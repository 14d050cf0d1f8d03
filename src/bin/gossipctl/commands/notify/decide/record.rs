//! One alert over time: when it began, how long it has fired, and whether it was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::commands::notify::absence::Absence;
use crate::commands::notify::alerts::{Alert, Key};
use crate::commands::notify::post::Post;

/// Two estimates of a begin that differ by less are the same. So the post does not change with each snapshot.
pub(super) const JITTER: Duration = Duration::from_secs(5);

pub(super) type Records = BTreeMap<Key, Record>;

#[derive(Debug)]
pub(super) struct Record {
    /// As it was seen last.
    pub alert: Alert,
    /// `None`: it is seen now.
    pub absence: Option<Absence>,
    pub begun: Duration,
    pub is_begin_known: bool,
    /// Since when it has been over, if it is.
    pub ended: Duration,
    /// The begin, moved forward by the times that do not count for `--for`. So a crash loop adds up.
    pub counted_from: Duration,
    pub is_silenced: bool,
    /// When the last message has named it.
    pub sent: Option<Duration>,
    /// A command that has failed was to tell it. So its end is news, too.
    pub is_attempted: bool,
    /// The instances whose posts have listed it.
    pub listed_by: BTreeSet<u64>,
}

impl Record {
    pub(super) fn new(alert: Alert, now: Duration) -> Self {
        Self {
            begun: alert.begun.unwrap_or(now),
            is_begin_known: true,
            alert,
            absence: None,
            ended: now,
            counted_from: now,
            is_silenced: false,
            sent: None,
            is_attempted: false,
            listed_by: BTreeSet::new(),
        }
    }

    /// Takes the alert as the present snapshot shows it.
    pub(super) fn update(&mut self, mut alert: Alert) {
        if let Some(begun) = alert.begun {
            self.backdate(begun);
        }
        // An agent that restarts forgets a crash loop, and a service that has waited for a node returns with it.
        if alert.tasks.is_some() {
            alert.tasks = alert.tasks.max(self.alert.tasks);
            if alert.nodes.is_empty() {
                alert.nodes = std::mem::take(&mut self.alert.nodes);
            }
        }
        self.alert = alert;
    }

    /// A daemon or an agent that restarts counts anew, so the earliest begin is the true one.
    fn backdate(&mut self, begun: Duration) {
        if begun + JITTER < self.begun {
            self.begun = begun;
        }
    }

    /// Takes the begin that a post has for it.
    pub(super) fn take_begin(&mut self, post: &Post, digest: u32) {
        if let Some(begun) = post.begun.get(&digest) {
            self.backdate(Duration::from_secs(*begun));
            self.is_begin_known = true;
        }
    }

    pub(super) const fn is_over(&self) -> bool {
        matches!(self.absence, Some(Absence::Over(_)))
    }

    /// Whether a reader may know of it.
    pub(super) const fn is_out(&self) -> bool {
        self.sent.is_some() || self.is_attempted
    }
}
