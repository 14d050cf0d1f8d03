//! The verdicts as metrics. Each scrape has a recorder of its own, so a series ends with its service, and with the knowledge of this node.

use gossipd_core::telemetry::recorder::{Kind, Metric, Recorder, row};
use metrics::{counter, gauge, with_local_recorder};

use super::service::Verdict;
use super::{Judge, Memory};
use crate::host::clock::now_unix_ms;

/// Services with series, at most. Each service has five, and a sixth during a crash loop.
const SERVICES_MAX: usize = 2_000;

const KNOWN: &str = "gossipd_services_known";
const OMITTED: &str = "gossipd_services_omitted";
const WANTED: &str = "gossipd_services_replicas_wanted";
const SERVING: &str = "gossipd_services_replicas_serving";
const FAILURES: &str = "gossipd_services_task_failures_total";
const STATE: &str = "gossipd_services_state";
const UPDATE: &str = "gossipd_services_update_state";
const CRASH_LOOP: &str = "gossipd_services_crash_loop";

pub(crate) const ALL: [Metric; 8] = [
    row(KNOWN, Kind::Gauge, &[], "1 if this manager can judge the services; 0 if it is isolated or not synced"),
    row(OMITTED, Kind::Gauge, &[], "services beyond the limit, which have no series"),
    row(WANTED, Kind::Gauge, &["service"], "slots that should be served"),
    row(SERVING, Kind::Gauge, &["service"], "slots whose task has run for 10 s, and can take traffic"),
    row(FAILURES, Kind::Counter, &["service"], "tasks that this manager has seen fail, on any node"),
    row(
        STATE,
        Kind::Gauge,
        &["service", "state"],
        "1 for the present state: `as-wanted`, `short`, `down`, `complete`, `exempt` or `unknown`",
    ),
    row(
        UPDATE,
        Kind::Gauge,
        &["service", "state"],
        "1 for the present state of the update: `none`, `updating`, `paused`, `stuck` or `rolled-back`",
    ),
    row(CRASH_LOOP, Kind::Gauge, &["service"], "1 while all replicas keep failing within a minute of their start"),
];

impl Judge {
    /// The metrics in Prometheus' text format. A worker has none.
    pub(crate) fn metrics(&self) -> String {
        let (memory, recorder) = (self.memory(), Recorder::default());
        if memory.is_worker {
            return String::new();
        }
        with_local_recorder(&recorder, || record(&memory));
        recorder.render(&ALL)
    }
}

fn record(memory: &Memory) {
    gauge!(KNOWN).set(u8::from(memory.doubt().is_none()));
    if memory.doubt().is_some() {
        return;
    }
    let (now_ms, unix_ms) = (memory.now_ms, now_unix_ms());
    let judged = memory
        .services
        .values()
        .map(|service| (service.verdict(now_ms), service.update_verdict(now_ms, unix_ms), service));
    let mut judged: Vec<_> = judged.collect();
    // The limit must not hide an outage.
    judged.sort_by_key(|(verdict, update, _)| (*verdict, update.is_none()));
    gauge!(OMITTED).set(judged.len().saturating_sub(SERVICES_MAX) as f64);
    for (verdict, update, service) in judged.into_iter().take(SERVICES_MAX) {
        let (name, (serving, wanted)) = (|| service.name.clone(), service.replicas(now_ms));
        let state = match verdict {
            Verdict::Listed(state) => state.word(),
            Verdict::Unknown => "unknown",
            Verdict::AsWanted => "as-wanted",
            Verdict::Exempt => "exempt",
        };
        let update = update.map_or(if service.is_updating() { "updating" } else { "none" }, |(state, ..)| state.word());
        gauge!(WANTED, "service" => name()).set(wanted as f64);
        gauge!(SERVING, "service" => name()).set(serving as f64);
        counter!(FAILURES, "service" => name()).absolute(service.failed_tasks);
        gauge!(STATE, "service" => name(), "state" => state).set(1);
        gauge!(UPDATE, "service" => name(), "state" => update).set(1);
        if service.is_in_crash_loop(now_ms) {
            gauge!(CRASH_LOOP, "service" => name()).set(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use gossipd::client::Standing;

    use super::super::service::Watched;
    use super::*;

    #[test]
    fn services_beyond_the_limit_are_counted_and_have_no_series() {
        let judge = Judge::default();
        judge.memory().standing = Standing::Current;
        for n in 0..SERVICES_MAX + 3 {
            let mut service = Watched::default();
            service.name = format!("web{n}");
            judge.memory().services.insert(n.to_string(), service);
        }
        let text = judge.metrics();
        assert_eq!(text.matches("{service=").count(), 5 * SERVICES_MAX);
        assert!(text.contains("\ngossipd_services_omitted 3\n"));
    }
}
