//! The output of the programs, and `timeline.txt`: events, streams and output on the clock of the run, with the names of the hosts.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use gossipd::api::watch::{Line, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::{Availability, NodeId};

use super::user::make_file;
use crate::commands::real::daemons::{Fleet, Record, micros};

pub(super) const FILE: &str = "timeline.txt";
/// The last lines that are kept of all programs. The log of each host has all of them.
const LINES_MAX: usize = 20_000;
/// The last lines of a failed program that the result shows.
const SHOWN_MAX: usize = 12;

/// A time on the clock of the run, and what has happened then.
pub(super) type Row = (u64, String);

struct OutputLine {
    at: Instant,
    host: usize,
    text: String,
}

/// What the programs of a run have printed.
#[derive(Clone, Default)]
pub(super) struct Output(Arc<Mutex<VecDeque<OutputLine>>>);

impl Output {
    fn lines(&self) -> MutexGuard<'_, VecDeque<OutputLine>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, host: usize, line: &[u8]) {
        let text = String::from_utf8_lossy(line).trim_end().to_owned();
        let mut lines = self.lines();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(OutputLine { at: Instant::now(), host, text });
    }

    pub(super) fn last_lines(&self, host: usize) -> Vec<String> {
        let lines = self.lines();
        let of_host = lines.iter().rev().filter(|line| line.host == host);
        let mut last: Vec<_> = of_host.take(SHOWN_MAX).map(|line| line.text.clone()).collect();
        last.reverse();
        last
    }
}

/// The rows that only the file has.
pub(super) struct Timeline<'a> {
    hosts: &'a [String],
    began: Instant,
    /// The names of the hosts, by the ids of their nodes.
    names: BTreeMap<NodeId, &'a str>,
    rows: Vec<Row>,
}

impl<'a> Timeline<'a> {
    /// Begins with the changes that the daemons have streamed.
    pub(super) fn new(fleet: &Fleet, hosts: &'a [String], began: Instant) -> Self {
        let names = fleet.daemons.iter().zip(hosts).filter_map(|(daemon, name)| Some((daemon.id?, name.as_str())));
        let mut timeline = Self { hosts, began, names: names.collect(), rows: Vec::new() };
        for Record { at, observer, line } in fleet.records().iter() {
            if let Some(what) = timeline.describe(line.as_ref()) {
                timeline.push(*at, *observer, &what);
            }
        }
        timeline
    }

    fn push(&mut self, at: Instant, host: usize, what: &str) {
        let host = self.hosts.get(host).map_or("", String::as_str);
        self.rows.push((micros(self.began, at), format!("    {host} {what}")));
    }

    fn name(&self, node: NodeId) -> String {
        self.names.get(&node).map_or_else(|| node.to_string(), |name| (*name).to_owned())
    }

    /// What a line of a stream means to a scheduler, if anything.
    fn describe(&self, line: Option<&Line>) -> Option<String> {
        let change = match line {
            None => return Some("has lost its daemon".to_owned()),
            Some(Line::Hello(_)) => return Some("begins a new stream".to_owned()),
            Some(Line::Change(change)) => change,
            Some(_) => return None,
        };
        let (what, old, new) = match &change.values {
            Values::Members { old, new } => {
                let name = self.name(new.as_ref().or(old.as_ref())?.id);
                (name, old.as_deref().map(state_of_member), new.as_deref().map(state_of_member))
            }
            Values::Endpoints { old, new } => {
                let endpoint = new.as_ref().or(old.as_ref())?;
                let task = endpoint.task.clone().unwrap_or_else(|| endpoint.id.to_string());
                let name = format!("{task} on {}", self.name(endpoint.node));
                (name, old.as_deref().map(state_of_endpoint), new.as_deref().map(state_of_endpoint))
            }
            _ => return None,
        };
        (old != new).then(|| format!("lists {what} as {}", new.as_deref().unwrap_or("gone")))
    }

    /// Writes the file into the output folder, with the output of the programs and the rows of the result.
    pub(super) fn write(mut self, folder: &Path, output: &Output, of_result: Vec<Row>) -> anyhow::Result<()> {
        let ids: Vec<_> = self.names.iter().map(|(id, name)| (id.to_string(), *name)).collect();
        for OutputLine { at, host, text } in output.lines().iter() {
            let text = ids.iter().fold(text.clone(), |text, (id, name)| text.replace(id, name));
            self.push(*at, *host, &format!("prints: {text}"));
        }

        let mut rows = [of_result, self.rows].concat();
        rows.sort_by_key(|(at_us, _)| *at_us);
        let text: String =
            rows.iter().map(|(at_us, what)| format!("{:7.3} s  {what}\n", *at_us as f64 / 1e6)).collect();
        Ok(make_file(&folder.join(FILE))?.write_all(text.as_bytes())?)
    }
}

fn state_of_member(member: &Member) -> String {
    match member.availability {
        None | Some(Availability::Active) => member.status.to_string(),
        Some(availability) => format!("{}, {availability}", member.status),
    }
}

fn state_of_endpoint(endpoint: &Endpoint) -> String {
    let down = if endpoint.owner_down_since.is_some() { ", with owner_down_since" } else { "" };
    format!("{}{down}", endpoint.state)
}
