//! Tests of the messages of a session and of the history.

use super::*;

const LIMITS: Limits = Limits { changes: 100, bytes: 1 << 20 };

/// A history with the changes 11 to `last`. Each change is its own revision.
fn history(limits: Limits, last: u64) -> History<u64> {
    let mut history = History::new(10, limits);
    (11..=last).for_each(|revision| append(&mut history, revision));
    history
}

fn append(history: &mut History<u64>, revision: u64) {
    history.append(Entry { revision, bytes: 1, change: revision });
}

fn read(history: &History<u64>, cursor: u64, bytes_max: usize) -> ReadResult<u64> {
    history.read(cursor, bytes_max, |change| Some((*change, 1)))
}

#[test]
fn read_returns_exactly_the_changes_after_the_cursor() {
    let mut history = history(LIMITS, 15);
    assert_eq!(history.oldest(), 10);
    for cursor in 10..15 {
        assert_eq!(read(&history, cursor, 100), ReadResult::Changes((cursor + 1..=15).collect(), 15));
    }
    assert_eq!(read(&history, 15, 100), ReadResult::UpToDate);
    // A snapshot may be ahead of the published changes.
    assert_eq!(read(&history, 17, 100), ReadResult::UpToDate);
    (16..=18).for_each(|revision| append(&mut history, revision));
    assert_eq!(read(&history, 17, 100), ReadResult::Changes(vec![18], 18));
}

#[test]
fn read_stops_at_the_byte_limit_and_skips_filtered_changes() {
    let history = history(LIMITS, 15);
    assert_eq!(read(&history, 10, 1), ReadResult::Changes(vec![11], 11));
    let even = |change: &u64| change.is_multiple_of(2).then_some((*change, 1));
    assert_eq!(history.read(11, 1, even), ReadResult::Changes(vec![12], 12));
    // Filtered changes move the cursor.
    assert_eq!(history.read(12, 1, |_| None::<((), usize)>), ReadResult::Changes(vec![], 15));
}

#[test]
fn cursor_before_the_history_has_lagged() {
    let history = history(Limits { changes: 3, ..LIMITS }, 15);
    assert_eq!(history.oldest(), 12);
    assert_eq!(read(&history, 11, 100), ReadResult::Lagged(12));
    assert_eq!(read(&history, 12, 100), ReadResult::Changes(vec![13, 14, 15], 15));
}

#[test]
fn history_drops_old_changes_above_the_byte_limit() {
    let mut history = History::new(0, Limits { changes: 1_000, bytes: 4_000 });
    for revision in 1..=1_000 {
        history.append(Entry { revision, bytes: 300, change: () });
    }
    assert_eq!((history.size(), history.oldest()), ((13, 3_900), 987));
}

#[test]
fn closed_history_returns_its_changes_then_the_first_reason() {
    let mut history = history(LIMITS, 12);
    history.close(CloseReason::Left);
    history.close(CloseReason::Shutdown);
    append(&mut history, 13);
    assert_eq!(read(&history, 11, 1), ReadResult::Changes(vec![12], 12));
    assert_eq!(read(&history, 12, 1), ReadResult::Closed(CloseReason::Left));
}

#[test]
fn resuming_from_an_unavailable_revision_is_refused_with_the_reason() {
    // (since, first revision of the process, oldest, latest)
    let rows = [
        ((100, 100, 100, 100), None),
        ((150, 100, 150, 200), None),
        ((200, 100, 150, 200), None),
        ((149, 100, 150, 200), Some(ResumeError::Compacted { oldest: 150 })),
        ((99, 100, 150, 200), Some(ResumeError::EarlierGeneration { first: 100 })),
        ((201, 100, 150, 200), Some(ResumeError::FutureRevision { revision: 200 })),
    ];
    for ((since, first, oldest, revision), expected) in rows {
        let snapshot = Snapshot::<()> { revision, first_revision: first, items: Arc::default() };
        let opened = Session::open(snapshot, Some(since), &History::<()>::new(oldest, LIMITS));
        assert_eq!(opened.err(), expected, "{since}");
    }
}

/// Collects messages as text, up to a number of messages.
#[derive(Default)]
struct Words(Vec<String>, usize);

impl Sink<&str, u64> for Words {
    fn room(&self) -> usize {
        self.1.saturating_sub(self.0.len())
    }

    fn send(&mut self, message: StreamMessage<&str, u64>) {
        self.0.push(match message {
            StreamMessage::Hello => "hello".to_owned(),
            StreamMessage::Item(item) => item.to_owned(),
            StreamMessage::Change(change) => format!("change {change}"),
            StreamMessage::Synced(revision) => format!("synced {revision}"),
            StreamMessage::Lagged { last_sent, missed_up_to } => format!("lagged {last_sent} {missed_up_to}"),
            StreamMessage::Closed(reason) => format!("closed {reason:?}"),
        });
    }
}

fn messages(session: &mut Session<&str>, history: &History<u64>, room: usize) -> String {
    let mut words = Words(Vec::new(), room);
    session.fill(&mut words, |cursor, room| read(history, cursor, room));
    words.0.join(", ")
}

#[test]
fn new_session_sends_snapshot_then_changes_then_the_close_reason() {
    let mut history = history(LIMITS, 11);
    // Change 12 is in the snapshot, but not published yet.
    let snapshot = Snapshot { revision: 12, first_revision: 10, items: vec!["one", "two", "three"].into() };
    let mut session = Session::open(snapshot, None, &history).unwrap();
    assert_eq!(messages(&mut session, &history, 2), "hello, one");
    assert_eq!((session.pending(), session.cursor()), (2, 12));
    assert_eq!(messages(&mut session, &history, 9), "two, three, synced 12");
    (12..=15).for_each(|revision| append(&mut history, revision));
    assert_eq!(messages(&mut session, &history, 2), "change 13, change 14");
    assert_eq!(messages(&mut session, &history, 9), "change 15");
    assert_eq!(messages(&mut session, &history, 9), "");
    history.close(CloseReason::Removed);
    assert_eq!(messages(&mut session, &history, 9), "closed Removed");
    assert!(session.is_finished());
}

#[test]
fn resumed_session_is_synced_after_the_missed_changes() {
    let mut history = history(Limits { changes: 4, ..LIMITS }, 13);
    let snapshot = Snapshot { revision: 14, first_revision: 10, items: Arc::default() };
    let mut session = Session::open(snapshot, Some(11), &history).unwrap();
    assert_eq!(messages(&mut session, &history, 9), "hello, change 12, change 13");
    append(&mut history, 14);
    assert_eq!(messages(&mut session, &history, 9), "change 14, synced 14");
    (15..=20).for_each(|revision| append(&mut history, revision));
    assert_eq!(messages(&mut session, &history, 9), "lagged 14 16");
    assert!(session.is_finished());
}
