//! The clients of a real run. Each one asks the daemon of its host which endpoints get its requests, as DNS would answer.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use gossip_sim::Plan;
use gossipd::api::Endpoint;
use gossipd::record::near::{PREFER_LABEL, REGION_LABEL, ZONE_LABEL};
use serde::Deserialize;
use serde_json::{Value, json};

const QUESTION: &str = "GET /v1/watch/usable?near=true&last_resort=true HTTP/1.0\r\nHost: gossipd\r\n\r\n";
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

/// Whether a plan has clients. Beside a program, only a bound on requests needs them.
pub(super) fn are_needed(plan: &Plan) -> bool {
    let has_bound = plan.bounds.iter().any(|bound| bound.name.starts_with("requests_") && bound.has_limit());
    plan.sample_us > 0 && (plan.program.is_none() || has_bound)
}

/// Records the answers of the daemon on a host until it ends.
pub(super) fn ask(socket: &Path, client: usize, answers: Answers) -> std::io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.write_all(QUESTION.as_bytes())?;
    thread::spawn(move || {
        let push = |endpoints| {
            let mut answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
            answers.push(Answer { at: Instant::now(), client, endpoints });
        };
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if let Ok(Usable { endpoints }) = serde_json::from_str(&line) {
                push(Some(endpoints));
            }
        }
        push(None);
    });
    Ok(())
}

/// The section of a daemon's configuration that says where its host is.
pub(super) fn location(plan: &Plan, host: usize) -> String {
    let named =
        plan.hosts.get(host).and_then(|host| Some((plan.regions.get(host.region)?, ('a'..='z').nth(host.zone)?)));
    named.map_or_else(String::new, |(region, zone)| {
        format!("[labels]\n{REGION_LABEL} = \"{region}\"\n{ZONE_LABEL} = \"{region}-{zone}\"\n")
    })
}

/// The endpoint of a task, as a `scale` writes it.
pub(super) fn endpoint(plan: &Plan, slot: u32) -> Value {
    let labels = plan.preference().map_or_else(|| json!({}), |preference| json!({ PREFER_LABEL: preference.word() }));
    json!({ "task": format!("{TASK}{slot}"), "labels": labels })
}

/// The slot of an [`endpoint`].
pub(super) fn slot(endpoint: &Endpoint) -> Option<u32> {
    endpoint.task.as_ref()?.strip_prefix(TASK)?.parse().ok()
}
