//! The clients of a real run. Each one asks the daemon of its host which endpoints get its requests, as DNS would answer.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use gossip_sim::Plan;
use gossip_sim::scenario::nodes::Location;
use gossipd::api::{Endpoint, Member};
use gossipd::record::NodeId;
use gossipd::record::near::{REGION_LABEL, ZONE_LABEL};
use gossipd_core::traffic::own_first;
use serde::Deserialize;
use serde_json::{Value, json};

const QUESTION: &str = "GET /v1/watch/usable?near=true&last_resort=true HTTP/1.0\r\nHost: gossipd\r\n\r\n";
/// Unlike DNS, the usable endpoints do not follow when the node is cut off. Its own member tells that.
const MEMBERS: &str = "GET /v1/watch?topics=members HTTP/1.0\r\nHost: gossipd\r\n\r\n";
/// The name of a task, before the number of its slot.
const TASK: &str = "web.";

/// What a daemon gives its client from a time on.
pub(super) struct Answer {
    pub(super) at: Instant,
    pub(super) client: usize,
    /// None: the daemon has ended.
    pub(super) endpoints: Option<Vec<Endpoint>>,
}

/// The answers of all daemons, in the order of their arrival.
pub(super) type Answers = Arc<Mutex<Vec<Answer>>>;

/// A line of the stream that is no heartbeat.
#[derive(Deserialize)]
struct Usable {
    endpoints: Vec<Endpoint>,
}

/// A line of the stream of members.
#[derive(Deserialize)]
struct MemberChange {
    new: Member,
}

/// What a client has read.
struct Known {
    client: usize,
    answers: Answers,
    usable: Option<Vec<Endpoint>>,
    /// Its own node, while that is cut off.
    cut_off: Option<NodeId>,
}

impl Known {
    /// Takes news, and records the answer that follows from it.
    fn change(known: &Mutex<Self>, news: impl FnOnce(&mut Self)) {
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        news(&mut known);

        let is_own = |endpoint: &Endpoint| known.cut_off == Some(endpoint.node);
        let endpoints = known.usable.clone().map(|usable| own_first(usable, is_own));
        let mut answers = known.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.push(Answer { at: Instant::now(), client: known.client, endpoints });
    }
}

/// Whether a plan has clients. Beside a program, only a bound on requests needs them. Named services have clients of their own.
pub(super) fn are_needed(plan: &Plan) -> bool {
    let has_bound = plan.bounds.iter().any(|bound| bound.name.starts_with("requests_") && bound.has_limit());
    plan.sample_us > 0 && plan.instances.is_empty() && (plan.program.is_none() || has_bound)
}

/// Records the answers of the daemon on a host until it ends.
pub(super) fn ask(socket: &Path, client: usize, answers: Answers) -> std::io::Result<()> {
    let lines = |question: &str| -> std::io::Result<_> {
        let mut stream = UnixStream::connect(socket)?;
        stream.write_all(question.as_bytes())?;
        Ok(BufReader::new(stream).lines().map_while(Result::ok))
    };
    let usable_lines = lines(QUESTION)?;
    let member_lines = lines(MEMBERS)?;
    let of_usable = Arc::new(Mutex::new(Known { client, answers, usable: None, cut_off: None }));
    let of_members = Arc::clone(&of_usable);

    thread::spawn(move || {
        for line in usable_lines {
            if let Ok(Usable { endpoints }) = serde_json::from_str(&line) {
                Known::change(&of_usable, |known| known.usable = Some(endpoints));
            }
        }
        Known::change(&of_usable, |known| known.usable = None);
    });
    thread::spawn(move || {
        for line in member_lines {
            if let Ok(MemberChange { new }) = serde_json::from_str(&line)
                && new.is_self
            {
                Known::change(&of_members, |known| known.cut_off = new.is_cut_off().then_some(new.id));
            }
        }
    });
    Ok(())
}

/// The section of a daemon's configuration that says where its host is.
pub(super) fn location(plan: &Plan, host: usize) -> String {
    let Location { region, zone } = plan.location(host);
    let labels = [(REGION_LABEL, region), (ZONE_LABEL, zone)];
    let lines: String =
        labels.into_iter().filter_map(|(label, name)| Some(format!("{label} = \"{}\"\n", name?))).collect();
    if lines.is_empty() { lines } else { format!("[labels]\n{lines}") }
}

/// The endpoint of a task, as a `scale` writes it.
pub(super) fn endpoint(plan: &Plan, slot: u32) -> Value {
    json!({ "task": format!("{TASK}{slot}"), "labels": plan.preference_labels() })
}

/// The slot of an [`endpoint`].
pub(super) fn slot(endpoint: &Endpoint) -> Option<u32> {
    endpoint.task.as_ref()?.strip_prefix(TASK)?.parse().ok()
}
