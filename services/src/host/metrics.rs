//! The Prometheus metrics of the agent about its own node, and their port. A new metric needs a static, its place in [`ALL`], and a row in `docs/monitoring.md`.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use gossipd_core::telemetry::recorder::{Kind, Metric, Recorder, row};
use metrics::{Label, counter, gauge};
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

/// A metric with one label.
#[derive(Debug)]
pub(crate) struct Family {
    metric: Metric,
    /// All values of the label. Their series exist from the start, so that the first increase is visible.
    values: &'static [&'static str],
}

pub(crate) static TASKS: Family = Family {
    metric: row(
        "gossipd_services_tasks",
        Kind::Gauge,
        &["state"],
        "tasks of this node, with the ended ones that it keeps",
    ),
    values: &["claimed", "starting", "running", "shutdown", "complete", "failed"],
};
pub(crate) static STARTS: Family = Family {
    metric: row(
        "gossipd_services_task_starts_total",
        Kind::Counter,
        &["result"],
        "tasks that this node has started, or that have failed before they could serve",
    ),
    values: &["started", "failed"],
};
pub(crate) static MESH_PASSES: Family = Family {
    metric: row(
        "gossipd_services_mesh_passes_total",
        Kind::Counter,
        &["result"],
        "passes that compare the network of this machine with the cluster",
    ),
    values: &["done", "failed"],
};
pub(crate) static DNS_QUERIES: Family = Family {
    metric: row(
        "gossipd_services_dns_queries_total",
        Kind::Counter,
        &["result"],
        "queries of containers: answered by the agent, by another server, by none, or dropped as too many",
    ),
    values: &["answered", "forwarded", "failed", "dropped"],
};

static ALL: [&Family; 4] = [&TASKS, &STARTS, &MESH_PASSES, &DNS_QUERIES];

impl Family {
    fn labels(&self, value: &'static str) -> Vec<Label> {
        self.metric.labels.iter().map(|key| Label::from_static_parts(key, value)).collect()
    }

    /// Adds one to a counter.
    pub(crate) fn count(&self, value: &'static str) {
        counter!(self.metric.name, self.labels(value)).increment(1);
    }

    /// Sets a gauge.
    pub(crate) fn set(&self, value: &'static str, count: usize) {
        gauge!(self.metric.name, self.labels(value)).set(count as f64);
    }

    fn register(&self) {
        for value in self.values {
            match self.metric.kind {
                Kind::Counter => counter!(self.metric.name, self.labels(value)).increment(0),
                Kind::Gauge | Kind::Histogram => self.set(value, 0),
            }
        }
    }
}

/// Answers `GET /metrics` on this address until the program ends. `further` gives the text of further metrics.
///
/// # Errors
/// The address is in use, or not one of this machine.
pub(crate) async fn start(address: SocketAddr, further: impl Fn() -> String + Clone + Send + 'static) -> Result<()> {
    let refused = || format!("cannot serve metrics on {address}: choose another address with --metrics-listen");
    let listener = TcpListener::bind(address).await.with_context(refused)?;
    let recorder = Recorder::install()?;
    ALL.into_iter().for_each(Family::register);
    let render = move || recorder.render(&ALL.map(|family| family.metric)) + &further();
    tokio::spawn(async move {
        let mut scrapes = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => _ = scrapes.spawn(timeout(TIMEOUT, answer(stream, render.clone()))),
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

async fn answer(stream: TcpStream, render: impl FnOnce() -> String) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let head = Head::read(&mut stream).await?;
    let (status, body) = match (head.method.as_str(), head.target.split('?').next()) {
        ("GET", Some("/metrics")) => ("200 OK", render()),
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
        let recorder = Recorder::default();
        metrics::with_local_recorder(&recorder, || {
            ALL.into_iter().for_each(Family::register);
            STARTS.count("failed");
            STARTS.count("failed");
            TASKS.set("running", 3);
        });
        let text = recorder.render(&[STARTS.metric, TASKS.metric]);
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
        let all = [&ALL.map(|family| family.metric)[..], &crate::status::outages::series::ALL].concat();
        for Metric { name, labels, meaning, .. } in &all {
            let label = if labels.is_empty() { "–".to_owned() } else { labels.join(", ") };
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
                used.len() > 2 && used.iter().all(|name| all.iter().any(|metric| metric.name == *name)),
                "{used:?}"
            );
        }
    }
}
