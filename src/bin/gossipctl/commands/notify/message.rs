//! The words of a message. Pure.
//!
//! Other nodes choose the names of services and the output of checks. So the subject and the text get them with harmless characters
//! only: nothing that ends a header of a mail, mentions a channel, or formats a chat. The field `name` of the JSON has a name as it is.

use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use super::decide::{Item, News};
use super::look::Kind;
use crate::names::first_names;

/// A phone shows about so much of a subject.
const SUBJECT_CHARS_MAX: usize = 120;
const NAME_CHARS_MAX: usize = 64;
const DETAIL_CHARS_MAX: usize = 200;
/// A subject counts more troubles of one kind, and does not name them.
const NAMED_MAX: usize = 3;
/// Lines of a section. Further troubles share a line.
const LINES_MAX: usize = 5;
const FURTHER_NAMED_MAX: usize = 20;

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
    name: String,
    /// Its line in the text.
    text: String,
}

impl Message {
    pub(super) fn of(news: &News, notifier: &str, host: &str) -> Self {
        let changes = [summary(&news.new), summary(&news.ended)].concat();
        let recovery = format!("{} can send again", name(host));
        let subject = match (changes.is_empty(), news.follows_failure) {
            (false, _) => changes.join("; "),
            (true, true) => recovery.clone(),
            (true, false) => format!("still wrong: {}", summary(&news.open).join("; ")),
        };
        let begin =
            if news.follows_failure { format!("{recovery}. Its command had failed.\n\n") } else { String::new() };
        Self::with(&subject, begin, news, notifier, host)
    }

    pub(super) fn test(notifier: &str, host: &str) -> Self {
        let begin = "This is a test. It says nothing about the cluster.\n\n".to_owned();
        Self::with(&format!("test from {}", name(host)), begin, &News::default(), notifier, host)
    }

    fn with(subject: &str, mut text: String, news: &News, notifier: &str, host: &str) -> Self {
        let new = entries(&news.new, detail);
        let ended = entries(&news.ended, |item| format!(", after {}", in_words(item.lasted)));
        let open = entries(&news.open, |item| {
            let known = if item.is_known { "" } else { ", as far as known" };
            format!(", for {}{known}", in_words(item.lasted))
        });
        for (title, entries) in [("New", &new), ("Ended", &ended), ("Still wrong", &open)] {
            section(&mut text, title, entries);
        }

        let command = match news.new.iter().chain(&news.open).find(|item| item.key.kind == Kind::Daemon) {
            Some(_) => "gossipctl status || systemctl status gossipd",
            None if news.new.is_empty() && news.open.is_empty() && !news.ended.is_empty() => "gossipctl history",
            None => "gossipctl status",
        };
        let _ = write!(text, "On {}, type: {command}", name(host));
        let subject = cut(&format!("{notifier}: {subject}"), SUBJECT_CHARS_MAX);
        Self { subject, text, notifier: notifier.to_owned(), node: host.to_owned(), command, new, ended, open }
    }
}

/// For one, and for several.
const fn nouns(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Daemon => ("gossipd on", "daemons"),
        Kind::NodeDown => ("node", "nodes"),
        Kind::Finding => ("problem", "problems"),
        Kind::ServiceDown | Kind::ServiceGone => ("service", "services"),
    }
}

/// A clause for each group of troubles of which the same is said.
fn summary(items: &[Item]) -> Vec<String> {
    let mut groups: Vec<(_, Vec<String>)> = Vec::new();
    for Item { key, trouble, .. } in items {
        let said = (nouns(key.kind), ascii(&harmless(&trouble.predicate)));
        match groups.iter_mut().find(|(other, _)| *other == said) {
            Some((_, names)) => names.push(name(&trouble.name)),
            None => groups.push((said, vec![name(&trouble.name)])),
        }
    }

    let clause = |(((one, several), predicate), names): (((&str, &str), String), Vec<String>)| {
        let plural = match predicate.split_once(' ') {
            Some(("is", rest)) => format!("are {rest}"),
            Some(("has", rest)) => format!("have {rest}"),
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
        let Item { key, trouble, .. } = item;
        let text =
            format!("{} {} {}{}", nouns(key.kind).0, name(&trouble.name), harmless(&trouble.predicate), rest(item));
        Entry { kind: key.kind, name: trouble.name.clone(), text }
    };
    items.iter().map(entry).collect()
}

fn detail(item: &Item) -> String {
    match item.trouble.detail.as_str() {
        "" => String::new(),
        detail => format!(": {}", cut(&harmless(detail), DETAIL_CHARS_MAX)),
    }
}

fn section(text: &mut String, title: &str, entries: &[Entry]) {
    if entries.is_empty() {
        return;
    }
    let _ = writeln!(text, "{title}:");
    for entry in entries.iter().take(LINES_MAX) {
        let _ = writeln!(text, "- {}", entry.text);
    }
    let further: Vec<_> = entries.iter().skip(LINES_MAX).map(|entry| name(&entry.name)).collect();
    if !further.is_empty() {
        let _ = writeln!(text, "- also {}", first_names(&further, FURTHER_NAMED_MAX));
    }
    text.push('\n');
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

fn cut(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max.saturating_sub(3)).chain("...".chars()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::look::{Key, Trouble};
    use super::*;

    fn item(kind: Kind, name: &str, predicate: &str, detail: &str) -> Item {
        let (name, predicate, detail) = (name.to_owned(), predicate.to_owned(), detail.to_owned());
        let key = Key { kind, id: name.clone() };
        let trouble = Trouble { name, predicate, detail, nodes: Vec::new(), is_own: false, is_of_tasks: false };
        Item { key, trouble, lasted: Duration::from_secs(300), is_known: true }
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
