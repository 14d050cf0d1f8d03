//! The words of a message. Pure.
//!
//! Other nodes choose the names of services and the output of checks. So the subject and the text get them with harmless characters
//! only: nothing that ends a header of a mail, mentions a channel, or formats a chat. The field `name` of the JSON has a name as it is.

use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use super::classes::Kind;
use super::decide::{Item, News};

use crate::names::first_names;

/// A phone shows about so much of a subject.
const SUBJECT_CHARS_MAX: usize = 120;
const NAME_CHARS_MAX: usize = 64;
const DETAIL_CHARS_MAX: usize = 200;
/// A subject counts more alerts of one kind, and does not name them.
const NAMED_MAX: usize = 3;
/// With the subject and an empty line, a message fits the 2,000 characters of a chat.
const TEXT_CHARS_MAX: usize = 2_000 - SUBJECT_CHARS_MAX - 2;
/// The lines of a section, and the names in the one line of its further alerts. A text takes the first layout that fits.
const LAYOUTS: [(usize, usize); 4] = [(5, 20), (3, 10), (2, 3), (1, 1)];

/// What the command gets on stdin.
#[derive(Debug, Serialize)]
pub(super) struct Message {
    pub subject: String,
    pub text: String,
    /// The name of the notifiers.
    notifier: String,
    /// The host name of the sender.
    node: String,
    /// What to type on that node.
    command: &'static str,
    new: Vec<Entry>,
    ended: Vec<Entry>,
    open: Vec<Entry>,
}

#[derive(Debug, Serialize)]
struct Entry {
    kind: Kind,
    /// `outage` or `warning`.
    severity: &'static str,
    name: String,
    /// Its line in the text.
    text: String,
}

impl Message {
    pub(super) fn of(news: &News, notifier: &str, host: &str) -> Self {
        let changes = [summary(&news.new), summary(&news.ended)].concat();
        let is_warning =
            !news.new.is_empty() && news.new.iter().chain(&news.ended).all(|item| item.key.kind.is_warning());
        let recovery = format!("{} can send again", name(host));
        let subject = match (changes.is_empty(), news.follows_failure) {
            (false, _) if is_warning => format!("warning: {}", changes.join("; ")),
            (false, _) => changes.join("; "),
            (true, true) => recovery.clone(),
            (true, false) => format!("still wrong: {}", summary(&news.open).join("; ")),
        };
        let begin =
            if news.follows_failure { format!("{recovery}. Its command had failed.\n\n") } else { String::new() };
        Self::with(&subject, &begin, news, notifier, host)
    }

    pub(super) fn test(notifier: &str, host: &str) -> Self {
        let begin = "This is a test. It says nothing about the cluster.\n\n";
        Self::with(&format!("test from {}", name(host)), begin, &News::default(), notifier, host)
    }

    fn with(subject: &str, begin: &str, news: &News, notifier: &str, host: &str) -> Self {
        let new = entries(&news.new, detail);
        let ended = entries(&news.ended, |item| format!(", after {}", duration(item)));
        let open = entries(&news.open, |item| {
            let known = if item.is_known { "" } else { ", as far as known" };
            format!(", for {}{known}", duration(item))
        });

        let command = match news.new.iter().chain(&news.open).find(|item| item.key.kind == Kind::Daemon) {
            Some(_) => "gossipctl status || systemctl status gossipd",
            None if news.new.is_empty() && news.open.is_empty() && !news.ended.is_empty() => "gossipctl history",
            None => "gossipctl status",
        };
        let mut text = String::new();
        for layout in LAYOUTS {
            begin.clone_into(&mut text);
            for (title, entries) in [("New", &new), ("Ended", &ended), ("Still wrong", &open)] {
                section(&mut text, title, entries, layout);
            }
            let _ = write!(text, "On {}, type: {command}", name(host));
            if text.chars().count() <= TEXT_CHARS_MAX {
                break;
            }
        }

        let subject = cut(&format!("{notifier}: {subject}"), SUBJECT_CHARS_MAX);
        Self { subject, text, notifier: notifier.to_owned(), node: host.to_owned(), command, new, ended, open }
    }
}

/// For one, and for several.
const fn nouns(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Daemon => ("gossipd on", "daemons"),
        Kind::NodeDown | Kind::NodeStorage => ("node", "nodes"),
        Kind::ServicesUnwatched | Kind::ServicesUnknown => ("manager", "managers"),
        Kind::FindingWarning => ("finding", "findings"),
        Kind::Finding => ("problem", "problems"),
        Kind::ServiceDown | Kind::ServiceGone | Kind::UpdateFailed | Kind::ServiceShort => ("service", "services"),
    }
}

/// A clause for each group of alerts of which the same is said.
fn summary(items: &[Item]) -> Vec<String> {
    let mut groups: Vec<(_, Vec<String>)> = Vec::new();
    for Item { key, alert, .. } in items {
        let said = (nouns(key.kind), ascii(&harmless(&alert.predicate)));
        match groups.iter_mut().find(|(other, _)| *other == said) {
            // A warning and the outage that has followed it are resolved in the same words.
            Some((_, names)) if key.kind.is_warning() && names.contains(&name(&alert.name)) => {}
            Some((_, names)) => names.push(name(&alert.name)),
            None => groups.push((said, vec![name(&alert.name)])),
        }
    }

    let clause = |(((one, several), predicate), names): (((&str, &str), String), Vec<String>)| {
        let plural = match predicate.split_once(' ') {
            Some(("is", rest)) => format!("are {rest}"),
            Some(("has", rest)) => format!("have {rest}"),
            Some(("needs", rest)) => format!("need {rest}"),
            _ => predicate.clone(),
        };
        match names.len() {
            1 => format!("{one} {} {predicate}", names.concat()),
            2..=NAMED_MAX => format!("{several} {} {plural}", names.join(", ")),
            count => format!("{count} {several} {plural}"),
        }
    };
    groups.into_iter().map(clause).collect()
}

fn entries(items: &[Item], rest: impl Fn(&Item) -> String) -> Vec<Entry> {
    let entry = |item: &Item| {
        let Item { key, alert, .. } = item;
        let text = format!("{} {} {}{}", nouns(key.kind).0, name(&alert.name), harmless(&alert.predicate), rest(item));
        let severity = if key.kind.is_warning() { "warning" } else { "outage" };
        Entry { kind: key.kind, severity, name: alert.name.clone(), text }
    };
    items.iter().map(entry).collect()
}

fn detail(item: &Item) -> String {
    match item.alert.detail.as_str() {
        "" => String::new(),
        detail => format!(": {}", cut(&harmless(detail), DETAIL_CHARS_MAX)),
    }
}

fn section(text: &mut String, title: &str, entries: &[Entry], (lines_max, further_max): (usize, usize)) {
    if entries.is_empty() {
        return;
    }
    let _ = writeln!(text, "{title}:");
    for entry in entries.iter().take(lines_max) {
        let _ = writeln!(text, "- {}", entry.text);
    }
    let further: Vec<_> = entries.iter().skip(lines_max).map(|entry| name(&entry.name)).collect();
    if !further.is_empty() {
        let _ = writeln!(text, "- also {}", first_names(&further, further_max));
    }
    text.push('\n');
}

fn duration(item: &Item) -> String {
    let bound = if item.is_begin_known { "" } else { "at least " };
    format!("{bound}{}", in_words(item.lasted))
}

fn in_words(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// A name as one word of ASCII.
fn name(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:/".contains(letter);
    cut(&harmless(text).replace(|letter| !is_plain(letter), "?"), NAME_CHARS_MAX)
}

/// A header of a mail takes nothing else, and `=?` would begin an encoded word there.
fn ascii(text: &str) -> String {
    text.replace(|letter: char| !letter.is_ascii() || letter == '=', "?")
}

/// One line without markup. `_` stays within a word, where it formats nothing.
fn harmless(text: &str) -> String {
    let letters: Vec<_> = text.chars().collect();
    let is_in_word = |at: usize| {
        let neighbours = [at.checked_sub(1), at.checked_add(1)].map(|at| letters.get(at?));
        neighbours.iter().all(|letter| letter.is_some_and(|letter| letter.is_alphanumeric()))
    };
    let replaced = letters.iter().enumerate().map(|(at, &letter)| match letter {
        '_' if is_in_word(at) => letter,
        '<' | '[' | '{' => '(',
        '>' | ']' | '}' => ')',
        '"' | '`' => '\'',
        _ if letter.is_whitespace() => ' ',
        _ if letter.is_alphanumeric() || ".,:;-/()'=%+?".contains(letter) => letter,
        _ => '?',
    });
    replaced.collect()
}

/// Cuts after a word, and outside of quotes: half of a command may do something else than the whole.
fn cut(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }

    let head: String = text.chars().take(chars_max.saturating_sub(3)).collect();
    let mut end = None;
    let mut is_quoted = false;
    let mut before = ' ';
    for (at, letter) in head.char_indices() {
        match letter {
            // An apostrophe within a word opens no quote.
            '\'' => is_quoted = matches!(before, ' ' | '('),
            ' ' if !is_quoted => end = Some(at),
            _ => {}
        }
        before = letter;
    }
    // One long word is a name.
    let end = end.unwrap_or(if is_quoted { 0 } else { head.len() });
    format!("{}...", head.get(..end).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::alerts::{Alert, Key};
    use super::*;

    fn item(kind: Kind, name: &str, predicate: &str, detail: &str) -> Item {
        let (name, predicate, detail) = (name.to_owned(), predicate.to_owned(), detail.to_owned());
        let key = Key { kind, id: name.clone() };
        let alert = Alert { name, predicate, detail, ..Alert::default() };
        Item { key, alert, lasted: Duration::from_secs(300), is_begin_known: true, is_known: true }
    }

    #[test]
    fn dead_node_with_twenty_services_fits_a_phone() {
        let services =
            (1..=20).map(|n| item(Kind::ServiceDown, &format!("s_{n}"), "is down", "0 of 1 endpoints are usable"));
        let news = News {
            new: [item(Kind::NodeDown, "swarm3", "is down", "")].into_iter().chain(services).collect(),
            ended: vec![item(Kind::ServiceGone, "queue", "is up again", "")],
            open: vec![Item { is_known: false, ..item(Kind::ServiceDown, "shop", "is down", "") }],
            follows_failure: false,
        };
        let message = Message::of(&news, "ops", "swarm1");
        insta::assert_snapshot!(format!("{}\n\n{}", message.subject, message.text), @"
        ops: node swarm3 is down; 20 services are down; service queue is up again

        New:
        - node swarm3 is down
        - service s_1 is down: 0 of 1 endpoints are usable
        - service s_2 is down: 0 of 1 endpoints are usable
        - service s_3 is down: 0 of 1 endpoints are usable
        - service s_4 is down: 0 of 1 endpoints are usable
        - also s_5, s_6, s_7, s_8, s_9, s_10, s_11, s_12, s_13, s_14, s_15, s_16, s_17, s_18, s_19, s_20

        Ended:
        - service queue is up again, after 5 min

        Still wrong:
        - service shop is down, for 5 min, as far as known

        On swarm1, type: gossipctl status
        ");
    }

    #[test]
    fn long_detail_keeps_a_command_whole_or_leaves_it_out() {
        let command = "'docker service update --label-rm tier --detach shop'";
        let mut kept = 0;
        for words in 0..60 {
            let long = format!("the node's {}fails; run {command} {}", "task ".repeat(words), "here ".repeat(50));
            let text = detail(&item(Kind::ServiceDown, "shop", "is down", &long));
            assert!(text.contains(command) || !text.contains("'d"), "{text}");
            assert!(text.ends_with("...") && text.len() > 100, "{text}");
            kept += usize::from(text.contains(command));
        }
        assert!((1..60).contains(&kept));
    }

    #[test]
    fn longest_message_fits_a_chat_and_ends_with_its_command() {
        let long = |n: usize| format!("{n}{}", "x".repeat(300));
        let predicate = format!("is found on {}", "h".repeat(64));
        let items = || Vec::from_iter((0..40).map(|n| item(Kind::Daemon, &long(n), &predicate, &long(n))));
        let news = News { new: items(), ended: items(), open: items(), follows_failure: true };
        let Message { subject, text, command, new, .. } = Message::of(&news, "ops", &long(0));
        assert!(format!("{subject}\n\n{text}").chars().count() <= 2_000, "{text}");
        assert!(text.ends_with(command) && new.len() == 40, "{text}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn foreign_text_adds_no_line_and_no_markup(foreign in "(\\PC|[\\x00-\\x7f]|=\\?|\u{2028}|\u{202e}){0,300}") {
            let news = News { new: vec![item(Kind::ServiceDown, &foreign, &foreign, &foreign)], ..News::default() };
            let Message { subject, text, new, .. } = Message::of(&news, "ops", &foreign);
            prop_assert!(subject.len() <= SUBJECT_CHARS_MAX && !subject.contains("=?"), "{subject}");
            prop_assert!(subject.chars().all(|letter| letter == ' ' || letter.is_ascii_graphic()), "{subject}");
            prop_assert_eq!(text.split('\n').count(), 4);
            let is_active = |letter: char| "<>[]@*~`$\\\"&|!#\r\u{2028}\u{202e}".contains(letter) || letter.is_control();
            prop_assert!(!(subject + &text.replace('\n', " ")).contains(is_active), "{text}");
            prop_assert_eq!(&new.first().unwrap().name, &foreign);
        }
    }
}
