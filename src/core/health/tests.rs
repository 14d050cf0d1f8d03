//! The rules of an endpoint's health, as a table.

use super::*;
use crate::reserved::{CHECK_INTERVAL_LABEL, REGISTERED_LABEL, TAGS_LABEL};

/// The rules as stories. A heading has the source, the first health, and the interval in seconds, the fall and the rise if they are
/// not the defaults. A row has a time in seconds, an event, the health after it, and the seconds until the next look.
const RULES: &str = "
url disabled                 # A new endpoint waits for its first pass, and is checked often meanwhile.
   0 registered  unchecked  0
   0 fail:a      unchecked  0.25
   1 fail:a      failed:a   0.25
   2 pass        enabled    2
   4 fail:b      enabled    2
   6 fail:b      failed:b   2

url enabled                  # A server that does not start gets the usual interval. Its reason changes once a minute.
   0 booted      unchecked  0
   0 fail:a      unchecked  0.25
   1 fail:a      failed:a   0.25
  60 fail:b      failed:a   2
  61 fail:b      failed:b   2

url enabled 5 2 3            # Results count in a row, but the first pass is enough. Until then, failures come soon.
   0 restarted   enabled    0
   0 fail:a      enabled    2
   5 pass        enabled    5
  60 fail:a      enabled    5
  65 fail:a      failed:a   5
  70 pass        failed:a   5
  75 pass        failed:a   5
  80 pass        enabled    5

url enabled                  # A server that serves stays in use until its new check has a result. That result decides.
   0 changed     enabled    0
   1 pass        enabled    2
   2 changed     enabled    0
   3 fail:a      failed:a   0.25
   4 changed     unchecked  0

url disabled 300 2 2         # For a minute after a registration, a boot or `enable`, a long interval does not apply.
   0 registered  unchecked  0
   0 fail:a      unchecked  2
   2 pass        unchecked  2
   4 pass        enabled    300
 304 fail:a      enabled    300
 604 fail:a      failed:a   300
 700 enabled     failed:a   0
 700 fail:a      failed:a   2
 760 fail:a      failed:a   300
 800 repeated    failed:a   2
 900 booted      failed:a   0
 959 fail:a      failed:a   2

command failed:a 300 2 1
   0 enabled     unchecked  0
   0 fail:a      unchecked  2
   2 pass        enabled    300
   3 changed     enabled    0
   3 fail:b      failed:b   2

url failed:a                 # The same check keeps its result.
   0 repeated    failed:a   2
   1 pass        enabled    2
   2 repeated    enabled    2
   2 enabled     enabled    0

url enabled                  # After a drain, one failure is enough.
   0 undrained   enabled    0
   0 fail:a      failed:a   2

url disabled                 # Only an operator undoes what an operator has done.
   0 pass        disabled   2
   0 booted      disabled   0
   0 up          disabled   2
   1 enabled     unchecked  0

command disabled 2 2 1
   0 registered  unchecked  0
   0 silent      unchecked  2
   1 pass        enabled    2

port disabled                # A short gap changes nothing.
   0 registered  enabled    0
   0 listens     enabled    2
   2 silent      enabled    0.25
   3 listens     enabled    2
   5 silent      enabled    0.25
   7 silent      lost       0.25
  65 silent      lost       2
  67 listens     enabled    2

port enabled                 # A server that is expected to start gets no traffic before it listens.
   0 booted      enabled    0
   0 silent      starting   0.25
   1 enabled     enabled    0
   1 silent      starting   0.25
   2 listens     enabled    2
   3 undrained   enabled    0
   3 silent      starting   0.25

port enabled                 # A server that has ended while the daemon was away is lost.
   0 restarted   enabled    0
   0 silent      lost       0.25

port lost                    # The report of a program outranks the watch, and its first reason stays.
   0 down:a      failed:a   2
   1 listens     failed:a   2
   2 down:b      failed:a   2
   3 up          enabled    2

none lost                    # An endpoint that is no longer watched returns.
   0 listens     enabled    2
   1 booted      enabled    0
";

const SILENT: SilentPort = SilentPort { port: 80, is_elsewhere: false };

fn health(word: &str) -> Health {
    match word {
        "enabled" => Health::ENABLED,
        "unchecked" => Health::UNCHECKED,
        "disabled" => Health { state: EndpointState::Disabled, failure: None },
        "lost" => Health::failed(SILENT.failure(Silence::Lost)),
        "starting" => Health::failed(SILENT.failure(Silence::Starting)),
        _ => Health::failed(Failure::reported(word.strip_prefix("failed:").unwrap().to_owned())),
    }
}

fn event(word: &str) -> Event {
    match word.split_once(':').unwrap_or((word, "")) {
        ("registered", _) => Event::Registered,
        ("changed", _) => Event::Changed,
        ("repeated", _) => Event::Repeated,
        ("enabled", _) => Event::Enabled,
        ("undrained", _) => Event::Undrained,
        ("booted", _) => Event::Booted,
        ("restarted", _) => Event::Restarted,
        ("pass", _) => Event::Checked(Ok(())),
        ("fail", reason) => Event::Checked(Err(reason.to_owned())),
        ("listens", _) => Event::Looked(None),
        ("silent", _) => Event::Looked(Some(SILENT)),
        ("up", _) => Event::Reported(Ok(())),
        ("down", reason) => Event::Reported(Err(reason.to_owned())),
        _ => panic!("{word}"),
    }
}

fn seconds(word: &str) -> Duration {
    Duration::from_secs_f64(word.parse().unwrap())
}

#[test]
fn health_follows_the_table() {
    for story in RULES.trim().split("\n\n") {
        let mut rows = story.lines().map(|line| Vec::from_iter(line.split('#').next().unwrap().split_whitespace()));
        let heading = rows.next().unwrap();
        let sources = [Source::None, Source::Port, Source::Url, Source::Command];
        let source = sources.into_iter().find(|source| format!("{source:?}").to_lowercase() == heading[0]).unwrap();
        let rhythm = match heading[2..] {
            [interval, fall, rise] => {
                Rhythm { interval: Some(seconds(interval)), fall: fall.parse().unwrap(), rise: rise.parse().unwrap() }
            }
            _ => Rhythm::default(),
        };

        let mut state = State::new(health(heading[1]), rhythm);
        for row in rows {
            let event = event(row[1]);
            let is_result = matches!(event, Event::Checked(_) | Event::Looked(_) | Event::Reported(_));
            let step = next(source, &state, event, seconds(row[0]));
            assert_eq!((&step.state.health, step.look_in), (&health(row[2]), seconds(row[3])), "{row:?} in\n{story}");
            assert!(!is_result || step.has_verdict || step.state.health == state.health, "{row:?} is not stored");
            state = step.state;
        }
    }
}

#[test]
fn endpoint_returns_although_a_full_table_has_dropped_its_reason() {
    let look = |state: &State, silent, at| next(Source::Port, state, Event::Looked(silent), Duration::from_secs(at));
    let mut state = State::new(Health::ENABLED, Rhythm::default());
    for at in [0, 2] {
        state = look(&state, Some(SILENT), at).state;
    }
    state.health = Health::UNCHECKED;
    assert_eq!(look(&state, None, 3).state.health, Health::ENABLED);

    let by_a_program = State::new(Health::UNCHECKED, Rhythm::default());
    assert_eq!(look(&by_a_program, None, 3).state.health, Health::UNCHECKED);
}

fn endpoint(labels: &[(&str, &str)]) -> Endpoint {
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Endpoint { labels, ..Endpoint::default() }
}

#[test]
fn labels_tell_the_source() {
    for (labels, expected) in [
        (&[][..], Source::None),
        (&[(REGISTERED_LABEL, "stored")], Source::None),
        (&[(WATCH_LABEL, "port")], Source::Port),
        (&[(FILE_LABEL, "web.toml")], Source::Port),
        (&[(FILE_LABEL, "web.toml"), (CHECK_LABEL, "tcp://h:1")], Source::Url),
        (&[(REGISTERED_LABEL, "check-command")], Source::Command),
    ] {
        assert_eq!(Source::of(&endpoint(labels).labels), expected, "{labels:?}");
    }
}

#[test]
fn write_is_told_by_what_it_changes() {
    let checked = endpoint(&[(CHECK_LABEL, "tcp://h:1")]);
    let mut failed = checked.clone();
    health("failed:a").store_in(&mut failed);
    let tuned = endpoint(&[(CHECK_LABEL, "tcp://h:1"), (CHECK_INTERVAL_LABEL, "5s")]);
    let watched = endpoint(&[(WATCH_LABEL, "port")]);
    let by_command = endpoint(&[(REGISTERED_LABEL, "check-command")]);
    let tagged = endpoint(&[(CHECK_LABEL, "tcp://h:1"), (TAGS_LABEL, "primary")]);
    let moved = Endpoint { addresses: vec!["10.0.0.1/32".parse().unwrap()], ..watched.clone() };
    for (old, new, expected) in [
        (None, &checked, Event::Registered),
        (Some(&failed), &checked, Event::Repeated),
        (Some(&checked), &tuned, Event::Changed),
        (Some(&watched), &checked, Event::Changed),
        (Some(&watched), &by_command, Event::Changed),
        (Some(&checked), &watched, Event::Registered),
        (Some(&watched), &tagged, Event::Registered),
        (Some(&moved), &checked, Event::Registered),
    ] {
        assert_eq!(Event::of_write(old, new), expected, "{old:?} {new:?}");
    }
}
