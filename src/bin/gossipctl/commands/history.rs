//! `gossipctl history`: what this node has seen. [`rows`] puts single changes together, and is pure.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use gossipd::cli::table::printable;

use crate::api::{HistoryEntry, HistoryQuery};
use crate::client::Client;
use crate::options::LineFormat;
use crate::output::{Failure, Outcome, ndjson};

/// The same trouble of an object within this time after its end counts in the same row.
const REPEAT: Duration = Duration::from_secs(60);
/// Other rows tell the same.
const TOLD_ELSEWHERE: [&str; 4] =
    ["finding/members-down", "finding/checks-failing", "finding/isolated", "finding/not-synced"];

/// Arguments of `history`.
#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Only changes from then on: a duration such as 12h, or a time such as '2026-11-23 03:00', in UTC unless it has an offset
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only changes up to then
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only changes of the node with this host name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only changes that concern this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Show each single change, suspicions too. The format ndjson does so without it
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = LineFormat::Table)]
    format: LineFormat,
}

/// Runs `history`.
pub(crate) async fn run(socket: &Path, args: HistoryArgs) -> Result<Outcome, Failure> {
    let (client, mut query) = (Client::connect(socket).await?, HistoryQuery::default());
    (query.since, query.until, query.node, query.service) = (args.since, args.until, args.node, args.service);
    let entries = client.history(&query).await?;
    if args.format == LineFormat::Ndjson {
        return Ok(Outcome::data(ndjson(&entries)?));
    }
    let rows = if args.all { entries.iter().map(Row::of).collect() } else { rows(&entries) };
    Ok(Outcome::data(if rows.is_empty() {
        "This node has recorded no such change.\n".to_owned()
    } else {
        table(&rows)
    }))
}

#[derive(Debug)]
struct Row<'a> {
    first: &'a HistoryEntry,
    times: u64,
    /// Of a trouble: the time of its last end.
    end: Option<&'a str>,
    lasts: bool,
}

fn between(from: &str, to: &str) -> Option<Duration> {
    humantime::parse_rfc3339(to).ok()?.duration_since(humantime::parse_rfc3339(from).ok()?).ok()
}

/// A row for each trouble with its end, and for each other change.
fn rows(entries: &[HistoryEntry]) -> Vec<Row<'_>> {
    let (mut rows, mut troubles) = (Vec::<Row<'_>>::new(), HashMap::<&str, usize>::new());
    let is_shown = |one: &&HistoryEntry| !TOLD_ELSEWHERE.contains(&one.id.as_str());
    let mut suspects = Vec::new();
    for entry in entries.iter().filter(is_shown) {
        let was_suspect = suspects.extract_if(.., |id| *id == &entry.id).count() > 0;
        if entry.kind == "node" && entry.state == "suspect" {
            suspects.push(&entry.id);
            continue;
        }
        let mut has_ended = was_suspect;
        if let Some(row) = troubles.get(entry.id.as_str()).and_then(|at| rows.get_mut(*at)) {
            let is_recent =
                row.lasts || row.end.and_then(|end| between(end, &entry.time)).is_some_and(|pause| pause < REPEAT);
            // Of the changes that one entry stands for, each second one is the trouble.
            let more = (entry.count.unwrap_or(1) + u64::from(!row.lasts)) / 2;
            if is_recent && entry.state == row.first.state && entry.kind != "gap" {
                (row.times, row.lasts) = (row.times + more, true);
                continue;
            }
            if row.lasts || is_recent && entry.count.is_some() {
                (row.times, row.lasts, row.end, has_ended) = (row.times + more, false, Some(entry.time.as_str()), true);
            }
        }
        let is_normal = matches!(entry.state.as_str(), "ready" | "enabled") && has_ended;
        if entry.trouble {
            troubles.insert(&entry.id, rows.len());
            rows.push(Row { times: entry.count.unwrap_or(1).div_ceil(2), lasts: true, ..Row::of(entry) });
        } else if !is_normal && !matches!(entry.kind.as_str(), "gap" | "finding" | "service") {
            rows.push(Row::of(entry));
        }
    }
    rows
}

fn clock(time: &str) -> String {
    time.get(..19).unwrap_or(time).replacen('T', " ", 1)
}

impl<'a> Row<'a> {
    fn of(first: &'a HistoryEntry) -> Self {
        Self { first, times: first.count.unwrap_or(1), end: None, lasts: false }
    }

    fn cells(&self) -> [String; 6] {
        let HistoryEntry { time, what, state, by, uid, why, after, .. } = self.first;
        let change = if self.times > 1 { format!("{state}, {} times", self.times) } else { state.clone() };
        let length = match self.end.and_then(|end| between(time, end)) {
            _ if self.lasts => "still".to_owned(),
            Some(length) if length.as_secs() == 0 => format!("{}ms", length.as_millis()),
            Some(length) => humantime::format_duration(Duration::from_secs(length.as_secs())).to_string(),
            None => String::new(),
        };
        let by = by.clone().unwrap_or_default() + &uid.map(|uid| format!(", uid {uid}")).unwrap_or_default();
        let gap = after.as_ref().map(|after| format!("between {} and {}", clock(after), clock(time)));
        let why = Vec::from_iter(why.iter().chain(&gap).map(String::as_str)).join("; ");
        let is_plain = |cell: &str| cell.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        [clock(time), what.clone(), change, length, by, why]
            .map(|cell| if is_plain(&cell) { cell } else { printable(&cell) })
    }
}

/// Without the library for tables, which is slow with 100,000 rows.
fn table(rows: &[Row<'_>]) -> String {
    let header = ["TIME (UTC)", "WHAT", "CHANGE", "FOR", "BY", "WHY"].map(str::to_owned);
    let lines: Vec<_> = [header].into_iter().chain(rows.iter().map(Row::cells)).collect();
    let (mut widths, mut out) = ([0; 5], String::new());
    for line in &lines {
        widths.iter_mut().zip(line).for_each(|(width, cell)| *width = (cell.chars().count() + 3).max(*width));
    }
    let blanks = " ".repeat(widths.into_iter().max().unwrap_or(0));
    for line in &lines {
        for (cell, width) in line.iter().zip(widths.into_iter().chain([0])) {
            out.push_str(cell);
            out.push_str(blanks.get(cell.chars().count()..width).unwrap_or_default());
        }
        out.truncate(out.trim_end_matches(' ').len());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is `SECOND STATE [COUNT]`. Returns the columns CHANGE and FOR.
    fn folded(kind: &str, changes: &str) -> String {
        let entry = |change: &str| {
            let (words, mut entry) = (Vec::from_iter(change.split(' ')), HistoryEntry::default());
            let at = std::time::UNIX_EPOCH + Duration::from_secs(words[0].parse().unwrap());
            (entry.kind, entry.state, entry.time) =
                (kind.into(), words[1].into(), humantime::format_rfc3339(at).to_string());
            entry.trouble = ["suspect", "down", "unhealthy", "isolated"].contains(&words[1]);
            entry.count = words.get(2).map(|count| count.parse().unwrap());
            entry
        };
        let entries: Vec<_> = changes.split(", ").map(entry).collect();
        Vec::from_iter(rows(&entries).iter().map(|row| row.cells()[2..4].join(" ").trim().to_owned())).join("; ")
    }

    #[test]
    fn trouble_is_one_row_with_its_length_and_its_repeats() {
        for (kind, changes, expected) in [
            ("node", "0 ready, 1 suspect, 2 ready", "ready"),
            ("node", "0 suspect, 1 down, 42 ready, 200 down", "down 41s; down still"),
            ("node", "0 down, 5 gone", "down 5s; gone"),
            ("endpoint", "0 unhealthy, 1 enabled, 2 unhealthy, 9 enabled", "unhealthy, 2 times 9s"),
            ("endpoint", "0 unhealthy, 1 enabled, 50 enabled 20", "unhealthy, 11 times 50s"),
            ("gap", "0 isolated, 3 gone, 4 isolated, 6 gone", "isolated 3s; isolated 2s"),
        ] {
            assert_eq!(folded(kind, changes), expected, "{changes}");
        }
    }

    #[test]
    fn reason_with_control_characters_stays_in_its_line() {
        let mut entry = HistoryEntry::default();
        entry.why = Some("a\n2026-01-01   node b   down\r\u{1b}[2J".to_owned());
        assert_eq!(table(&[Row::of(&entry)]).matches(char::is_control).count(), 2);
    }
}
