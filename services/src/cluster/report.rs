//! Turns problems into findings of `gossipctl status` on this node.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::api::{ProgramReport, VolumeTrouble};
use tokio::time::Instant;

use super::daemon::Daemon;
use crate::model::problem::{Kind, Problem, printable};

/// How long a report holds, if this program ends, in seconds.
const HOLDS_S: u32 = 3_600;
/// Interval of repeating a problem: the daemon forgets it when it is restarted.
const INTERVAL: Duration = Duration::from_secs(10);
/// Longest text that the daemon takes.
pub(crate) const TEXT_CHARS_MAX: usize = 500;

/// All problems with volumes. The daemon has room for a few reports only.
pub(crate) fn volume_troubles(problems: &[Problem]) -> Vec<VolumeTrouble> {
    let trouble = |Problem { what, remedy, .. }: &Problem| VolumeTrouble {
        what: printable(what, TEXT_CHARS_MAX),
        remedy: printable(remedy, TEXT_CHARS_MAX),
    };
    problems.iter().filter(|problem| problem.kind == Kind::Volumes).map(trouble).collect()
}

fn report_of(Problem { kind, what, remedy, nodes, services }: &Problem) -> ProgramReport {
    ProgramReport {
        what: Some(printable(what, TEXT_CHARS_MAX)),
        remedy: printable(remedy, TEXT_CHARS_MAX),
        for_s: HOLDS_S,
        kind: Some(*kind),
        nodes: nodes.clone(),
        services: services.iter().map(|name| printable(name, TEXT_CHARS_MAX)).collect(),
    }
}

/// Keeps the daemon's reports of some kinds up to date.
#[derive(Debug)]
pub(crate) struct Reporter {
    kinds: &'static [Kind],
    /// What the daemon knows under each name, and since when. Without an entry, it may have any earlier report.
    told: BTreeMap<&'static str, (Option<Problem>, Instant)>,
}

impl Reporter {
    pub(crate) const fn new(kinds: &'static [Kind]) -> Self {
        Self { kinds, told: BTreeMap::new() }
    }

    /// Tells the daemon of all present problems of its kinds. If a kind has too many, its last report says how many more there are.
    pub(crate) async fn tell(&mut self, daemon: &dyn Daemon, problems: Vec<Problem>) {
        for kind in self.kinds {
            let (names, mut own) =
                (kind.names(), Vec::from_iter(problems.iter().filter(|problem| problem.kind == *kind).cloned()));
            let further = own.split_off(own.len().min(names.len()));
            if let Some(last) = own.last_mut().filter(|_| !further.is_empty()) {
                last.what.push_str(&format!(" (and {} more)", further.len()));
                for problem in further {
                    last.nodes.extend(problem.nodes);
                    last.services.extend(problem.services);
                }
            }
            let mut own = own.into_iter();
            for name in names {
                self.send(daemon, name, own.next()).await;
            }
        }
    }

    async fn send(&mut self, daemon: &dyn Daemon, name: &'static str, problem: Option<Problem>) {
        let is_known = |(known, at): &(_, Instant)| *known == problem && (problem.is_none() || at.elapsed() < INTERVAL);
        if self.told.get(name).is_some_and(is_known) {
            return;
        }
        let report = problem.as_ref().map_or_else(|| ProgramReport::new(None, String::new(), HOLDS_S), report_of);
        // The daemon may take a report whose answer does not come.
        self.told.remove(name);
        if daemon.report(name, report).await.is_ok() {
            self.told.insert(name, (problem, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::client::Client;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn report_whose_answer_was_lost_is_withdrawn_with_its_problem() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("daemon");
        let listener = UnixListener::bind(&socket).unwrap();
        let (received, mut reports) = mpsc::channel(64);
        tokio::spawn(async move {
            loop {
                let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"}") && stream.read_buf(&mut request).await.unwrap() > 0 {}
                let request = String::from_utf8(request).unwrap();
                let Some((_, body)) = request.split_once("\r\n\r\n") else { continue };
                let has_problem = body.contains("a passing problem");
                received.send(has_problem).await.unwrap();
                if !has_problem {
                    let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            }
        });

        let (client, mut reporter) = (Client::connect(&socket).await.unwrap(), Reporter::new(&[Kind::Mesh]));
        for problems in [vec![], vec![], vec![Problem::new(Kind::Mesh, "a passing problem", "wait")], vec![]] {
            reporter.tell(&client, problems).await;
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| reports.try_recv().ok())), [false, true, false]);
    }
}
