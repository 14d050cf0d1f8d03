//! The Prometheus metrics of the agent. A new one needs a static, its place in [`ALL`], and a row in `docs/monitoring.md`.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::http::Head;

/// Time limit of one scrape.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Scrapes at once, at most.
const SCRAPES_MAX: usize = 16;
/// Pause after a connection could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Values of a label, at most.
const VALUES_MAX: usize = 6;

/// A metric with one label. The names of counters end with `_total`; all others are gauges.
#[derive(Debug)]
pub(crate) struct Metric {
    name: &'static str,
    label: &'static str,
    /// All values of the label. Their series exist from the start, so that the first increase is visible.
    values: &'static [&'static str],
    meaning: &'static str,
    /// By the place of the value.
    numbers: [AtomicU64; VALUES_MAX],
}

const fn zeros() -> [AtomicU64; VALUES_MAX] {
    [const { AtomicU64::new(0) }; VALUES_MAX]
}

pub(crate) static TASKS: Metric = Metric {
    name: "gossipd_services_tasks",
    label: "state",
    values: &["claimed", "starting", "running", "shutdown", "complete", "failed"],
    meaning: "tasks of this node, with the ended ones that it keeps",
    numbers: zeros(),
};
pub(crate) static STARTS: Metric = Metric {
    name: "gossipd_services_task_starts_total",
    label: "result",
    values: &["started", "failed"],
    meaning: "tasks that this node has started, or that have failed before they could serve",
    numbers: zeros(),
};
pub(crate) static MESH_PASSES: Metric = Metric {
    name: "gossipd_services_mesh_passes_total",
    label: "result",
    values: &["done", "failed"],
    meaning: "passes that compare the network of this machine with the cluster",
    numbers: zeros(),
};
pub(crate) static DNS_QUERIES: Metric = Metric {
    name: "gossipd_services_dns_queries_total",
    label: "result",
    values: &["answered", "forwarded", "failed", "dropped"],
    meaning: "queries of containers: answered by the agent, by another server, by none, or dropped as too many",
    numbers: zeros(),
};

static ALL: [&Metric; 4] = [&TASKS, &STARTS, &MESH_PASSES, &DNS_QUERIES];

impl Metric {
    fn series(&self) -> impl Iterator<Item = (&'static str, &AtomicU64)> {
        self.values.iter().copied().zip(&self.numbers)
    }

    /// Adds one to a counter.
    pub(crate) fn count(&self, value: &str) {
        self.series()
            .filter(|(known, _)| *known == value)
            .for_each(|(_, number)| _ = number.fetch_add(1, Ordering::Relaxed));
    }

    /// Sets a gauge.
    pub(crate) fn set(&self, value: &str, count: usize) {
        self.series()
            .filter(|(known, _)| *known == value)
            .for_each(|(_, number)| number.store(count as u64, Ordering::Relaxed));
    }

    /// The metric in the text format of Prometheus.
    fn render(&self) -> String {
        let Self { name, label, meaning, .. } = self;
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let mut text = format!("# HELP {name} {meaning}\n# TYPE {name} {kind}\n");
        for (value, number) in self.series() {
            let _ = writeln!(text, "{name}{{{label}=\"{value}\"}} {}", number.load(Ordering::Relaxed));
        }
        text
    }
}

/// Answers `GET /metrics` on this address until the program ends.
///
/// # Errors
/// The address is in use, or not one of this machine.
pub(crate) async fn start(address: SocketAddr) -> Result<()> {
    let refused = || format!("cannot serve metrics on {address}: choose another address with --metrics-listen");
    let listener = TcpListener::bind(address).await.with_context(refused)?;
    tokio::spawn(async move {
        let mut scrapes = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => _ = scrapes.spawn(timeout(TIMEOUT, answer(stream))),
                Err(_) => sleep(ACCEPT_RETRY).await,
            }
            while scrapes.try_join_next().is_some() {}
            if scrapes.len() >= SCRAPES_MAX {
                scrapes.join_next().await;
            }
        }
    });
    Ok(())
}

async fn answer(stream: TcpStream) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let head = Head::read(&mut stream).await?;
    let (status, body) = match (head.method.as_str(), head.target.split('?').next()) {
        ("GET", Some("/metrics")) => ("200 OK", ALL.map(Metric::render).concat()),
        _ => ("404 Not Found", "only GET /metrics is answered here\n".to_owned()),
    };
    let kind = "Content-Type: text/plain; version=0.0.4\r\nConnection: close";
    let text = format!("HTTP/1.1 {status}\r\n{kind}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    Ok(stream.write_all(text.as_bytes()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_series_exists_from_the_start_and_follows_its_calls() {
        // Other tests change the statics.
        let [starts, tasks] = [&STARTS, &TASKS].map(|metric| Metric { numbers: zeros(), ..*metric });
        starts.count("failed");
        starts.count("failed");
        tasks.set("running", 3);
        assert!(ALL.iter().all(|metric| metric.values.len() <= VALUES_MAX));
        let text = starts.render() + &tasks.render();
        for line in [
            "gossipd_services_task_starts_total{result=\"failed\"} 2",
            "gossipd_services_task_starts_total{result=\"started\"} 0",
            "gossipd_services_tasks{state=\"running\"} 3",
            "# TYPE gossipd_services_tasks gauge",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn manual_dashboard_and_alerts_have_the_metrics_that_exist() {
        let manual = include_str!("../../../docs/monitoring.md");
        for Metric { name, label, meaning, .. } in ALL {
            let row = format!("| `{name}` | {label} | {meaning} |");
            assert!(manual.contains(&row), "docs/monitoring.md lacks: {row}");
        }
        let files = [
            include_str!("../../../deploy/monitoring/alerts.yml"),
            include_str!("../../../deploy/monitoring/grafana-dashboard.json"),
        ];
        for text in files {
            let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
            let used: Vec<_> = words.filter(|word| word.starts_with("gossipd_services_")).collect();
            assert!(
                used.len() > 2 && used.iter().all(|name| ALL.iter().any(|metric| metric.name == *name)),
                "{used:?}"
            );
        }
    }
}
