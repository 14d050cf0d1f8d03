//! When to send which message: [`decide`]. Pure; times are those of the notifier's clock: the Unix time of its start, plus its age.
//!
//! Notifiers elect no sender. Each follows all alerts itself, and lists in its post those that have been sent. A change is *due*
//! when it has lasted for `--for`, and [`TURN`] later for each notifier that is ahead. By then such a notifier has usually sent
//! it, and its post says so. If it is dead, hangs, fails, or does not see the alert, the next one sends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gossipd_core::reserved::REBOOT_TIME;

use super::absence::{self, Absence};
use super::alerts::{Alert, Key, View};
use super::classes::Kind;
use super::post::{BEGUN_MAX, Peer, Post, SENT_MAX, digest};
use super::silences::Silences;
use super::snapshot::{Snapshot, Standing};

/// The lead of a notifier over the next one. It covers [`GATHER`], and the pauses between their snapshots.
const TURN: Duration = Duration::from_secs(8);
/// A message waits for further changes that are due so soon after its first change.
const GATHER: Duration = Duration::from_secs(5);
/// The end of an alert waits so long for services of its nodes that are still starting.
const START: Duration = Duration::from_secs(60);
/// Two estimates of a begin that differ by less are the same. So the post does not change with each snapshot.
const JITTER: Duration = Duration::from_secs(5);
/// How long an alert has to be over, by the number of its recent ends. So flapping reads as one long alert.
const CALM: [Duration; 4] = [Duration::ZERO, Duration::ZERO, Duration::from_secs(5 * 60), Duration::from_secs(30 * 60)];
/// An end is recent for so long.
const RECENT: Duration = Duration::from_secs(2 * 3_600);
/// So long after a start of both programs, the daemon may not have judged all services yet.
const YOUTH: Duration = Duration::from_secs(90);
/// The pause after a failed command doubles up to this time.
const RETRY_MAX: Duration = Duration::from_secs(5 * 60);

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

#[derive(Debug)]
struct Record {
    /// As it was seen last.
    alert: Alert,
    /// `None`: it is seen now.
    absence: Option<Absence>,
    begun: Duration,
    is_begin_known: bool,
    /// Since when it has been over, if it is.
    ended: Duration,
    /// The begin, moved forward by the times that do not count for `--for`. So a crash loop adds up.
    counted_from: Duration,
    is_silenced: bool,
    /// When the last message has named it.
    sent: Option<Duration>,
    /// A command that has failed was to tell it. So its end is news, too.
    is_attempted: bool,
    /// The instances whose posts have listed it.
    listed_by: BTreeSet<u64>,
}

/// What a notifier keeps between two snapshots.
#[derive(Debug, Default)]
pub(super) struct Memory {
    records: BTreeMap<Key, Record>,
    /// The number of recent ends of an alert, and the time of the last end.
    ends: BTreeMap<Key, (usize, Duration)>,
    silences: Silences,
    /// The post of the process before this one, without the digests that have a record by now.
    inherited: Post,
    sees_services: bool,
    saw_services: bool,
    started: Duration,
    /// Digests in the posts of instances that are about an earlier outage. A notifier that hangs must not hide the next outage.
    spent: BTreeSet<(u64, u32)>,
    /// The number of messages in the last post of each instance.
    heard: BTreeMap<u64, u64>,
    polled: Duration,
    messages: u64,
    /// Runs of the command that have failed in a row.
    pub failures: u32,
    retry: Duration,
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
    memory.adopt(now, &view, peers);
    memory.observe(settings, now, &view);
    // Without its daemon, a notifier hears no post. Without a sync, it has old posts.
    let peers = if snapshot.standing == Standing::Well { peers } else { &[] };
    if snapshot.standing == Standing::Well {
        memory.hear(now, &view, peers);
    }
    memory.forget(settings, now, peers);
    if now < memory.retry {
        return None;
    }

    let changes = memory.changes(settings, peers);
    let first = changes.values().min().copied().filter(|first| *first <= now);
    if first.is_some_and(|first| changes.values().any(|due| now < *due && *due <= first + GATHER)) {
        return None;
    }
    // When other notifiers have sent all, only a further run can show that the command works again.
    let is_trial = memory.failures > 0 && changes.is_empty();
    let is_due = first.is_some() || is_trial || memory.is_reminder_due(settings, now, snapshot, peers);
    is_due.then(|| memory.news(now, |key| changes.get(key).is_some_and(|due| *due <= now)))
}

/// How long a notifier leaves a message to the others. `knows` says which of them could send it.
fn wait_for_turn(alert: &Alert, peers: &[Peer], knows: impl Fn(&Post) -> bool) -> Duration {
    if alert.is_own {
        return Duration::ZERO;
    }
    let able = || peers.iter().filter(|peer| peer.is_live && knows(&peer.post));
    let turns = able().filter(|peer| peer.is_ahead).count() + usize::from(able().any(|peer| peer.post.is_sending));
    TURN.saturating_mul(u32::try_from(turns).unwrap_or(u32::MAX))
}

impl Record {
    fn new(alert: Alert, now: Duration) -> Self {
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
    fn update(&mut self, mut alert: Alert) {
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
    fn take_begin(&mut self, post: &Post, digest: u32) {
        if let Some(begun) = post.begun.get(&digest) {
            self.backdate(Duration::from_secs(*begun));
            self.is_begin_known = true;
        }
    }

    const fn is_over(&self) -> bool {
        matches!(self.absence, Some(Absence::Over(_)))
    }

    /// Whether a reader may know of it.
    const fn is_out(&self) -> bool {
        self.sent.is_some() || self.is_attempted
    }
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
            is_failing: self.failures > 0,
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

    /// Gives each inherited digest its record. After an upgrade, the daemon may need minutes to see the alert again, or it may be over.
    fn adopt(&mut self, now: Duration, view: &View<'_>, peers: &[Peer]) {
        if self.inherited.sent.is_empty() && self.inherited.own.is_empty() {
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
            let listed = if alert.is_own { &mut self.inherited.own } else { &mut self.inherited.sent };
            let Ok(place) = listed.binary_search(&digest) else { continue };
            listed.remove(place);

            let record = self.records.entry(key).or_insert_with(|| Record::new(alert, now));
            record.sent = Some(now);
            record.is_begin_known = false;
            record.take_begin(&self.inherited, digest);
            self.inherited.begun.remove(&digest);
        }
        if view.snapshot.is_settled() {
            self.inherited = Post::default();
        }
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
                self.end(key, now, peers);
            }
            self.messages += 1;
            self.failures = 0;
        } else {
            self.failures = self.failures.saturating_add(1);
            self.retry = now + Duration::from_secs(2_u64.saturating_pow(self.failures)).min(RETRY_MAX);
        }
    }

    fn follow_reboots(&mut self, settings: Settings, now: Duration, snapshot: &Snapshot, peers: &[Peer]) {
        let time = REBOOT_TIME / settings.speedup;
        // This process may have started with its machine.
        self.silences.learn(&std::mem::take(&mut self.inherited.shutdowns), now + time);
        if now < self.started + YOUTH {
            for peer in peers.iter().filter(|peer| peer.is_live) {
                self.silences.learn(&peer.post.shutdowns, now + time);
            }
        }
        self.silences.follow(now, snapshot, time);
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
            record.is_silenced = record.alert.is_consequence || self.silences.covers(now, key, &record.alert);
        }
    }

    /// Takes over what the other notifiers have sent.
    fn hear(&mut self, now: Duration, view: &View<'_>, peers: &[Peer]) {
        let post_of = |instance: u64| peers.iter().map(|peer| &peer.post).find(|post| post.instance == instance);
        self.spent.retain(|(instance, digest)| post_of(*instance).is_some_and(|post| post.lists(*digest)));

        let mut ended = Vec::new();
        for (key, record) in self.records.iter_mut().filter(|(_, record)| !record.alert.is_own) {
            let digest = digest(key);
            let is_end_sent = record.listed_by.iter().any(|by| post_of(*by).is_some_and(|post| !post.lists(digest)));
            // A service stops being gone when its day is over, which is not quite the same moment on all nodes.
            if is_end_sent && (record.absence.is_some() || key.kind != Kind::ServiceGone) {
                ended.push(key.clone());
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
        // If this node still sees such an alert, its next snapshot takes it for a new one.
        for key in ended {
            self.end(&key, now, peers);
        }

        if now >= self.started + YOUTH && peers.iter().any(|peer| !peer.post.sent.is_empty()) {
            let known: BTreeSet<_> =
                self.records.keys().map(digest).chain(view.doubtful().map(|key| digest(&key))).collect();
            for Peer { post, .. } in peers {
                self.spent.extend(
                    post.sent.iter().filter(|digest| !known.contains(digest)).map(|digest| (post.instance, *digest)),
                );
            }
        }
        self.heard = peers.iter().map(|peer| (peer.post.instance, peer.post.messages)).collect();
    }

    /// Drops the alerts whose end needs no message.
    fn forget(&mut self, settings: Settings, now: Duration, peers: &[Peer]) {
        self.ends.retain(|_, (_, last)| now < *last + RECENT);
        self.records.retain(|_, record| record.is_out() || !record.is_over() || now < record.ended + settings.patience);
        let silent = self.records.iter().filter(|(key, record)| {
            record.is_out() && record.absence == Some(Absence::Over(None)) && self.over_at(key, record, settings) <= now
        });
        for key in silent.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.end(&key, now, peers);
        }
    }

    fn end(&mut self, key: &Key, now: Duration, peers: &[Peer]) {
        self.records.remove(key);
        let (count, last) = self.ends.entry(key.clone()).or_default();
        *count += 1;
        *last = now;
        let digest = digest(key);
        self.spent.extend(peers.iter().filter(|peer| peer.post.lists(digest)).map(|peer| (peer.post.instance, digest)));
    }

    /// When an alert that is over has been so for long enough.
    fn over_at(&self, key: &Key, record: &Record, settings: Settings) -> Duration {
        let count = self.ends.get(key).map_or(0, |(count, _)| *count);
        record.ended + CALM.get(count).or(CALM.last()).copied().unwrap_or_default().max(settings.patience)
    }

    /// The begins and ends that have not been sent, each with the time at which it is due.
    fn changes(&self, settings: Settings, peers: &[Peer]) -> BTreeMap<Key, Duration> {
        // A node and its services return in one message.
        let mut back_at = BTreeMap::new();
        for (_, record) in self.records.iter().filter(|(key, record)| record.is_out() && !key.kind.is_warning()) {
            let at = match record.absence {
                Some(Absence::Starting) => Duration::MAX,
                // A service of containers stays down until its task has started.
                None if record.alert.tasks.is_some() => Duration::MAX,
                Some(Absence::Over(_)) => record.ended + settings.patience,
                Some(Absence::Unknown) | None => continue,
            };
            for node in &record.alert.nodes {
                let latest = back_at.entry(node).or_insert(at);
                *latest = at.max(*latest);
            }
        }

        let mut changes = BTreeMap::new();
        for (key, record) in &self.records {
            let due = match record.absence {
                None if record.sent.is_none() && !record.is_silenced => {
                    record.counted_from + settings.delay(key.kind) + wait_for_turn(&record.alert, peers, |_| true)
                }
                Some(Absence::Over(Some(_))) if record.is_out() => {
                    let own = self.over_at(key, record, settings);
                    let others = record.alert.nodes.iter().filter_map(|node| back_at.get(node)).max();
                    let together = others.map_or(own, |at| (*at).clamp(own, own + START));
                    together + wait_for_turn(&record.alert, peers, |post| post.lists(digest(key)))
                }
                _ => continue,
            };
            changes.insert(key.clone(), due);
        }
        changes
    }

    fn is_reminder_due(&self, settings: Settings, now: Duration, snapshot: &Snapshot, peers: &[Peer]) -> bool {
        self.records.iter().any(|(key, record)| {
            let Some(sent) = record.sent else { return false };
            let is_mine = record.alert.is_own || snapshot.standing == Standing::Well;
            let wait = wait_for_turn(&record.alert, peers, |post| post.lists(digest(key)));
            is_mine && key.is_repeated() && !record.is_over() && sent + settings.repeat + wait <= now
        })
    }

    fn news(&self, now: Duration, is_due: impl Fn(&Key) -> bool) -> News {
        let mut news = News { follows_failure: self.failures > 0, ..News::default() };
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
