//! The Prometheus metrics of the agent. A new one needs a constant, its place in [`ALL`], and a row in `docs/monitoring.md`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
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

/// A metric with one label. The names of counters end with `_total`; all others are gauges.
#[derive(Debug)]
pub(crate) struct Metric {
    name: &'static str,
    label: &'static str,
    /// All values of the label. Their series exist from the start, so that the first increase is visible.
    values: &'static [&'static str],
    meaning: &'static str,
}

pub(crate) const TASKS: Metric = Metric {
    name: "gossipd_services_tasks",
    label: "state",
    values: &["claimed", "starting", "running", "shutdown", "complete", "failed"],
    meaning: "tasks of this node, with the ended ones that it keeps",
};
pub(crate) const STARTS: Metric = Metric {
    name: "gossipd_services_task_starts_total",
    label: "result",
    values: &["started", "failed"],
    meaning: "tasks that this node has started, or that have failed before they could serve",
};
pub(crate) const MESH_PASSES: Metric = Metric {
    name: "gossipd_services_mesh_passes_total",
    label: "result",
    values: &["done", "failed"],
    meaning: "passes that compare the network of this machine with the cluster",
};
pub(crate) const DNS_QUERIES: Metric = Metric {
    name: "gossipd_services_dns_queries_total",
    label: "result",
    values: &["answered", "forwarded", "failed", "dropped"],
    meaning: "queries of containers: answered by the agent, by another server, by none, or dropped as too many",
};

const ALL: [&Metric; 4] = [&TASKS, &STARTS, &MESH_PASSES, &DNS_QUERIES];

impl Metric {
    fn is_counter(&self) -> bool {
        self.name.ends_with("_total")
    }

    /// Adds one to a counter.
    pub(crate) fn count(&self, value: &'static str) {
        metrics::counter!(self.name, self.label => value).increment(1);
    }

    /// Sets a gauge.
    pub(crate) fn set(&self, value: &'static str, count: usize) {
        metrics::gauge!(self.name, self.label => value).set(u32::try_from(count).unwrap_or(u32::MAX));
    }
}

/// The series by name and value of the label.
#[derive(Debug, Clone)]
struct Recorder(Arc<BTreeMap<(&'static str, &'static str), Arc<AtomicU64>>>);

impl Recorder {
    fn new() -> Self {
        let series = ALL.iter().flat_map(|metric| metric.values.iter().map(|value| (metric.name, *value)));
        Self(Arc::new(series.map(|key| (key, Arc::default())).collect()))
    }

    fn series(&self, key: &Key) -> Option<Arc<AtomicU64>> {
        let wanted = (key.name(), key.labels().next()?.value());
        self.0.iter().find(|(known, _)| **known == wanted).map(|(_, series)| Arc::clone(series))
    }

    /// All metrics in the text format of Prometheus.
    fn render(&self) -> String {
        let mut text = String::new();
        for metric @ Metric { name, label, meaning, .. } in ALL {
            let kind = if metric.is_counter() { "counter" } else { "gauge" };
            let _ = writeln!(text, "# HELP {name} {meaning}\n# TYPE {name} {kind}");
            for ((_, value), series) in self.0.iter().filter(|((of, _), _)| of == name) {
                let bits = series.load(Ordering::Acquire);
                let number = if metric.is_counter() { bits.to_string() } else { f64::from_bits(bits).to_string() };
                let _ = writeln!(text, "{name}{{{label}=\"{value}\"}} {number}");
            }
        }
        text
    }
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.series(key).map_or_else(Counter::noop, Counter::from_arc)
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.series(key).map_or_else(Gauge::noop, Gauge::from_arc)
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Records metrics from now on, and answers `GET /metrics` on this address until the program ends.
///
/// # Errors
/// The address is in use, or not one of this machine.
pub(crate) async fn start(address: SocketAddr) -> Result<()> {
    let refused = || format!("cannot serve metrics on {address}: choose another address with --metrics-listen");
    let (listener, recorder) = (TcpListener::bind(address).await.with_context(refused)?, Recorder::new());
    metrics::set_global_recorder(recorder.clone())?;
    tokio::spawn(async move {
        let mut scrapes = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => _ = scrapes.spawn(timeout(TIMEOUT, answer(stream, recorder.clone()))),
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

async fn answer(stream: TcpStream, recorder: Recorder) -> Result<()> {
    let mut stream = BufReader::new(stream);
    let head = Head::read(&mut stream).await?;
    let (status, body) = match (head.method.as_str(), head.target.split('?').next()) {
        ("GET", Some("/metrics")) => ("200 OK", recorder.render()),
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
        let recorder = Recorder::new();
        metrics::with_local_recorder(&recorder, || {
            STARTS.count("failed");
            STARTS.count("failed");
            TASKS.set("running", 3);
        });
        let text = recorder.render();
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
