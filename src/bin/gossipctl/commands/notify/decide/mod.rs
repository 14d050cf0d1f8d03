//! When to send which message: [`decide`]. Pure; times are those of the notifier's clock: the Unix time of its start, plus its age.
//!
//! | module | job |
//! |---|---|
//! | `record` | one alert over time |
//! | `schedule` | delays, grouping and reminders |
//! | `flapping` | longer delays for an alert that comes and goes |
//! | `dedup` | one message from several notifiers |
//! | `restart` | the open alerts of the previous process |
//! | `retry` | the backoff after a failed command |

mod dedup;
mod flapping;
mod record;
mod restart;
mod retry;
mod schedule;

use std::time::Duration;

use gossipd_core::reserved::RebootTimes;

use self::dedup::Dedup;
use self::flapping::Flapping;
use self::record::{JITTER, Record, Records};
use self::retry::Retry;
use self::schedule::{Schedule, is_gathering};
use super::absence::{self, Absence};
use super::alerts::{Alert, Key, View};
use super::classes::Kind;
use super::post::{BEGUN_MAX, Peer, Post, SENT_MAX, digest};
use super::silences::Silences;
use super::snapshot::{Snapshot, Standing};

/// So long after a start of both programs, the daemon may not have judged all services yet.
const YOUTH: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy)]
pub(super) struct Settings {
    /// `--for`.
    pub patience: Duration,
    pub repeat: Duration,
    pub wants_warnings: bool,
    /// Divides the waits of a minute or more. It is 1 except in tests.
    pub speedup: u32,
}

impl Settings {
    fn reboot_times(self) -> RebootTimes {
        let RebootTimes { reboot, start } = RebootTimes::DEFAULT;
        RebootTimes { reboot: reboot / self.speedup, start: start / self.speedup }
    }

    /// How long an alert has to last.
    fn delay(self, kind: Kind) -> Duration {
        let speedup = if kind == Kind::Daemon { 1 } else { self.speedup };
        self.patience.max(kind.delay() / speedup)
    }
}

/// An alert in a message.
#[derive(Debug, Clone)]
pub(super) struct Item {
    pub key: Key,
    /// For an alert that has ended, with the predicate of its end.
    pub alert: Alert,
    pub lasted: Duration,
    /// Otherwise it may have lasted longer.
    pub is_begin_known: bool,
    /// The present snapshot shows it.
    pub is_known: bool,
}

/// What a message says. Without changes, it is a reminder.
#[derive(Debug, Default)]
pub(super) struct News {
    pub new: Vec<Item>,
    pub ended: Vec<Item>,
    /// What was sent before, and has not ended.
    pub open: Vec<Item>,
    /// The last run of the command has failed.
    pub follows_failure: bool,
}

/// What a notifier keeps between two snapshots.
#[derive(Debug, Default)]
pub(super) struct Memory {
    records: Records,
    flapping: Flapping,
    silences: Silences,
    dedup: Dedup,
    retry: Retry,
    /// The post of the process before this one, without the digests that have a record by now.
    inherited: Post,
    sees_services: bool,
    saw_services: bool,
    started: Duration,
    polled: Duration,
    messages: u64,
}

/// Takes a snapshot and the posts of the other notifiers. Returns the message to send now; [`Memory::sent`] has to follow it.
pub(super) fn decide(
    memory: &mut Memory,
    settings: Settings,
    now: Duration,
    snapshot: &Snapshot,
    peers: &[Peer],
) -> Option<News> {
    memory.sees_services = snapshot.sees_services();
    memory.saw_services |= memory.sees_services && snapshot.has_containers();
    let watches = |peer: &Peer| peer.is_live && peer.post.sees_services && !peer.post.is_failing;
    let view = View {
        snapshot,
        wants_warnings: settings.wants_warnings,
        saw_services: memory.saw_services,
        is_watched_elsewhere: peers.iter().any(watches),
    };

    memory.follow_reboots(settings, now, snapshot, peers);
    restart::adopt(&mut memory.inherited, &mut memory.records, now, &view, peers);
    memory.observe(settings, now, &view);
    // Without its daemon, a notifier hears no post. Without a sync, it has old posts.
    let peers = if snapshot.standing == Standing::Well { peers } else { &[] };
    if snapshot.standing == Standing::Well {
        memory.hear(now, &view, peers);
    }
    memory.forget(settings, now, peers);
    if memory.retry.must_wait(now) {
        return None;
    }

    let schedule = memory.schedule(settings);
    let changes = schedule.changes(peers);
    if is_gathering(&changes, now) {
        return None;
    }
    // When other notifiers have sent all, only a further run can show that the command works again.
    let is_trial = memory.retry.is_failing() && changes.is_empty();
    let is_due = changes.values().any(|due| *due <= now) || is_trial || schedule.is_reminder_due(now, snapshot, peers);
    is_due.then(|| memory.news(now, |key| changes.get(key).is_some_and(|due| *due <= now)))
}

impl Memory {
    pub(super) fn new(started: Duration) -> Self {
        Self { started, polled: started, ..Self::default() }
    }

    /// The post of this notifier, without the fields that only its caller knows.
    pub(super) fn post(&self) -> Post {
        let sent = || self.records.iter().filter(|(_, record)| record.sent.is_some());
        let digests = |is_own: bool, inherited: &[u32]| {
            let listed = sent().filter(|(_, record)| record.alert.is_own == is_own).map(|(key, _)| digest(key));
            let mut digests: Vec<_> = listed.chain(inherited.iter().copied()).take(SENT_MAX).collect();
            digests.sort_unstable();
            digests
        };
        let known = sent().filter(|(_, record)| record.is_begin_known);
        let begun = known.map(|(key, record)| (digest(key), record.begun.as_secs()));
        Post {
            is_failing: self.retry.is_failing(),
            messages: self.messages,
            sent: digests(false, &self.inherited.sent),
            own: digests(true, &self.inherited.own),
            begun: begun.chain(self.inherited.begun.clone()).take(BEGUN_MAX).collect(),
            sees_services: self.sees_services,
            saw_services: self.saw_services,
            shutdowns: self.silences.to_share(self.polled),
            ..Post::default()
        }
    }

    /// Takes over the open alerts of the process before this one, so that they are resolved, and not sent again.
    pub(super) fn inherit(&mut self, former: Post) {
        self.saw_services |= former.saw_services;
        self.inherited = former;
    }

    /// Whether the next snapshot should have [`Snapshot::stored_services`].
    pub(super) const fn lacks_names(&self) -> bool {
        !self.inherited.sent.is_empty()
    }

    /// Notes the result of the command.
    pub(super) fn sent(&mut self, now: Duration, news: &News, is_delivered: bool, peers: &[Peer]) {
        for Item { key, .. } in news.new.iter().chain(&news.open) {
            let Some(record) = self.records.get_mut(key) else { continue };
            if is_delivered {
                record.sent = Some(now);
            } else {
                record.is_attempted = true;
            }
        }
        if is_delivered {
            for Item { key, .. } in &news.ended {
                self.resolve(key, now, peers);
            }
            self.messages += 1;
            self.retry.note_success();
        } else {
            self.retry.note_failure(now);
        }
    }

    fn follow_reboots(&mut self, settings: Settings, now: Duration, snapshot: &Snapshot, peers: &[Peer]) {
        let times = settings.reboot_times();
        // This process may have started with its machine.
        self.silences.learn(&std::mem::take(&mut self.inherited.shutdowns), now + times.reboot);
        if now < self.started + YOUTH {
            for peer in peers.iter().filter(|peer| peer.is_live) {
                self.silences.learn(&peer.post.shutdowns, now + times.reboot);
            }
        }
        self.silences.follow(now, snapshot, times);
    }

    fn observe(&mut self, settings: Settings, now: Duration, view: &View<'_>) {
        let passed = now.saturating_sub(std::mem::replace(&mut self.polled, now));
        let mut present = view.alerts();
        // The alerts of a cluster that this node has left are no longer its business.
        if matches!(view.snapshot.standing, Standing::Left | Standing::NoCluster) {
            self.records.retain(|key, _| present.contains_key(key));
            self.saw_services = false;
        }

        for (key, record) in &mut self.records {
            let was_over = record.is_over();
            if record.absence.is_some() || record.is_silenced {
                record.counted_from += passed;
            }
            record.absence = match present.remove(key) {
                Some(alert) => {
                    record.update(alert);
                    None
                }
                None => Some(absence::of(view, key, &record.alert, absence::REPORTED_AGAIN / settings.speedup)),
            };
            if !was_over {
                record.ended = now;
            }
        }
        for (key, alert) in present {
            let is_begin_known = alert.begun.is_some() || now >= self.started + JITTER;
            self.records.insert(key, Record { is_begin_known, ..Record::new(alert, now) });
        }

        for (key, record) in &mut self.records {
            record.is_silenced =
                record.alert.is_consequence || self.silences.covers(now, key, &record.alert, settings.reboot_times());
        }
    }

    /// Takes over what the other notifiers have sent.
    fn hear(&mut self, now: Duration, view: &View<'_>, peers: &[Peer]) {
        // If this node still sees such an alert, its next snapshot takes it for a new one.
        for key in self.dedup.read_posts(&mut self.records, now, peers) {
            self.resolve(&key, now, peers);
        }
        if now >= self.started + YOUTH {
            self.dedup.discount_unseen(&self.records, view, peers);
        }
    }

    /// Drops the alerts whose end needs no message.
    fn forget(&mut self, settings: Settings, now: Duration, peers: &[Peer]) {
        self.flapping.expire(now);
        self.records.retain(|_, record| record.is_out() || !record.is_over() || now < record.ended + settings.patience);
        let silent = self.records.iter().filter(|(key, record)| {
            record.is_out()
                && record.absence == Some(Absence::Over(None))
                && self.schedule(settings).over_at(key, record) <= now
        });
        for key in silent.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.resolve(&key, now, peers);
        }
    }

    fn resolve(&mut self, key: &Key, now: Duration, peers: &[Peer]) {
        self.records.remove(key);
        self.flapping.note_resolved(key, now);
        self.dedup.note_resolved(key, peers);
    }

    const fn schedule(&self, settings: Settings) -> Schedule<'_> {
        Schedule { records: &self.records, flapping: &self.flapping, settings }
    }

    fn news(&self, now: Duration, is_due: impl Fn(&Key) -> bool) -> News {
        let mut news = News { follows_failure: self.retry.is_failing(), ..News::default() };
        for (key, record) in &self.records {
            let lasted = if record.is_over() { record.ended } else { now }.saturating_sub(record.begun);
            let mut item = Item {
                key: key.clone(),
                alert: record.alert.clone(),
                lasted,
                is_begin_known: record.is_begin_known,
                is_known: record.absence.is_none(),
            };
            match &record.absence {
                None if is_due(key) => news.new.push(item),
                Some(Absence::Over(Some(predicate))) if is_due(key) => {
                    item.alert.predicate.clone_from(predicate);
                    news.ended.push(item);
                }
                Some(Absence::Over(_)) => {}
                _ if record.sent.is_some() && key.is_repeated() => news.open.push(item),
                _ => {}
            }
        }
        for items in [&mut news.new, &mut news.ended, &mut news.open] {
            items.sort_by(|a, b| (a.key.kind, &a.alert.name).cmp(&(b.key.kind, &b.alert.name)));
        }
        news
    }
}
