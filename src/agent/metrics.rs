//! All Prometheus metrics: name, kind, labels, meaning. `tests/tidy` compares docs/monitoring.md with [`ALL`].
//!
//! The protocol core's counters (`node::Stats`) are copied before each scrape. The daemon's own events are counted by the
//! functions below.
//!
//! A new metric needs a constant with its name, a row in [`ALL`], a line in [`copy_from`] or a `counter!` where it
//! happens, and a row in docs/monitoring.md.

use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use gossipd_client::api::{FindingCode, Severity};
use gossipd_core::node::Node;
use gossipd_core::record::network::EndpointState;
use gossipd_core::record::{Availability, ClusterId, Status};
use gossipd_core::telemetry::recorder::row;
pub use gossipd_core::telemetry::recorder::{Kind, Metric, Recorder};
use metrics::{Counter, Histogram, counter, gauge, histogram};

const BUILD_INFO: &str = "gossipd_build_info";
const CLUSTER_INFO: &str = "gossipd_cluster_info";
const HEALTH_SCORE: &str = "gossipd_health_score";
const FINDINGS: &str = "gossipd_findings";
const MEMBERS: &str = "gossipd_members";
const DATAGRAMS: &str = "gossipd_datagrams_total";
const DATAGRAM_BYTES: &str = "gossipd_datagram_bytes_total";
const DATAGRAMS_DROPPED: &str = "gossipd_datagrams_dropped_total";
const DATAGRAMS_REFUSED: &str = "gossipd_datagrams_refused_total";
const UDP_ERRORS: &str = "gossipd_udp_errors_total";
const PROBES_ANSWERED: &str = "gossipd_probes_answered_total";
const PROBE_RTT: &str = "gossipd_probe_round_trip_microseconds_total";
const PROBE_TIMEOUTS: &str = "gossipd_probe_timeouts_total";
const ROUNDS_WITHOUT_QUORUM: &str = "gossipd_indirect_probe_rounds_without_quorum_total";
const SUSPICIONS: &str = "gossipd_suspicions_total";
const INDIRECT_PROBES: &str = "gossipd_indirect_probes_total";
const ISOLATIONS: &str = "gossipd_isolations_total";
const NEW_GENERATIONS: &str = "gossipd_new_generations_total";
const REFUTATIONS: &str = "gossipd_refutations_total";
const UNDEAD_SUPPRESSED: &str = "gossipd_turn_undead_suppressed_total";
const UPDATES_FILTERED: &str = "gossipd_updates_filtered_total";
const UPDATES_REFUSED: &str = "gossipd_updates_refused_total";
const NODE_META_REFUSED: &str = "gossipd_node_metadata_refused_total";
const SPECS: &str = "gossipd_specs";
const SPECS_REFUSED: &str = "gossipd_specs_refused_total";
const ENDPOINT_RECORDS: &str = "gossipd_endpoint_records";
const ENDPOINT_BYTES: &str = "gossipd_endpoint_bytes";
const DELTAS: &str = "gossipd_endpoint_deltas_total";
const DELTAS_REFUSED: &str = "gossipd_endpoint_deltas_refused_total";
const SWIM_ERRORS: &str = "gossipd_swim_errors_total";
const RPCS: &str = "gossipd_rpcs_total";
const QUEUE_DEPTH: &str = "gossipd_queue_depth";
const REVISION: &str = "gossipd_revision";
const WATCHERS: &str = "gossipd_watchers";
const WATCH_LINES: &str = "gossipd_watch_lines_total";
const WATCHERS_LAGGED: &str = "gossipd_watchers_lagged_total";
const CONNECTIONS: &str = "gossipd_connections_total";
const JOINS: &str = "gossipd_joins_total";
const CERTIFICATE_EXPIRY: &str = "gossipd_certificate_expiry_timestamp_seconds";
const AVAILABILITY: &str = "gossipd_members_by_availability";
const ENDPOINTS: &str = "gossipd_endpoints";
const ADDRESS_CONFLICTS: &str = "gossipd_address_conflicts";
const USABLE_ENDPOINTS: &str = "gossipd_usable_endpoints";
const FAILED_ENDPOINTS: &str = "gossipd_failed_endpoints";
const OMITTED_SERVICES: &str = "gossipd_omitted_services";
const SERVICE_GONE: &str = "gossipd_service_gone";
const TAG_DOWN: &str = "gossipd_tag_down";
const DNS_QUERIES: &str = "gossipd_dns_queries_total";
const PROBE_SECONDS: &str = "gossipd_probe_round_trip_seconds";
const STEP_SECONDS: &str = "gossipd_protocol_step_seconds";
const SYNC_SECONDS: &str = "gossipd_disk_sync_seconds";
const LOG_LINES_DROPPED: &str = "gossipd_log_lines_dropped_total";

/// Their labels come and go, and a series stays as long as its recorder. So each scrape has a recorder for them.
const OF_SCRAPE: [&str; 6] =
    [CLUSTER_INFO, USABLE_ENDPOINTS, FAILED_ENDPOINTS, OMITTED_SERVICES, SERVICE_GONE, TAG_DOWN];
/// Services with series, at most. Each node exports them, so Prometheus stores them once for each node.
pub(super) const SERVICES_MAX: usize = 1_000;

/// The results of DNS queries, by their response codes. The last result is that of a query without an answer.
const DNS_RESULTS: [&str; 7] = ["noerror", "formerr", "servfail", "nxdomain", "notimp", "refused", "dropped"];

// Hot paths keep their handles: looking a series up takes a lock, and allocates.
static DNS_COUNTERS: LazyLock<[Counter; DNS_RESULTS.len()]> =
    LazyLock::new(|| DNS_RESULTS.map(|result| counter!(DNS_QUERIES, "result" => result)));
static STEPS: LazyLock<Histogram> = LazyLock::new(|| histogram!(STEP_SECONDS));

/// All metrics.
pub const ALL: &[Metric] = &[
    row(HEALTH_SCORE, Kind::Gauge, &[], "local health score: 0 is healthy, 8 is the worst"),
    row(FINDINGS, Kind::Gauge, &["code", "severity"], "1 while `gossipctl status` reports the finding, else 0"),
    row(MEMBERS, Kind::Gauge, &["status"], "known members, including this node, by status"),
    row(DATAGRAMS, Kind::Counter, &["direction", "kind"], "datagrams sent and accepted"),
    row(DATAGRAM_BYTES, Kind::Counter, &["direction", "kind"], "UDP payload bytes sent and accepted"),
    row(DATAGRAMS_DROPPED, Kind::Counter, &["cause"], "datagrams received and dropped"),
    row(
        DATAGRAMS_REFUSED,
        Kind::Counter,
        &[],
        "datagrams sent by this node that reached a closed port (ICMP port unreachable)",
    ),
    row(UDP_ERRORS, Kind::Counter, &["direction", "error"], "errors of the UDP socket"),
    row(PROBES_ANSWERED, Kind::Counter, &[], "direct probes that were answered in time"),
    row(PROBE_RTT, Kind::Counter, &[], "sum of the round-trip times of answered probes"),
    row(PROBE_TIMEOUTS, Kind::Counter, &[], "direct probes that timed out; indirect probes follow"),
    row(ROUNDS_WITHOUT_QUORUM, Kind::Counter, &[], "rounds of indirect probes that too few members answered"),
    row(SUSPICIONS, Kind::Counter, &["result"], "suspicions by this node: refuted by the member, or confirmed"),
    row(INDIRECT_PROBES, Kind::Counter, &[], "indirect probes that this node made for other members"),
    row(ISOLATIONS, Kind::Counter, &[], "times this node lost contact to all other nodes"),
    row(
        NEW_GENERATIONS,
        Kind::Counter,
        &[],
        "times this node took a new generation because other members listed it as down",
    ),
    row(REFUTATIONS, Kind::Counter, &[], "suspicions about this node that it refuted"),
    row(
        UNDEAD_SUPPRESSED,
        Kind::Counter,
        &[],
        "messages not sent that would have told a member that it is down, because it had refuted the suspicion",
    ),
    row(UPDATES_FILTERED, Kind::Counter, &[], "membership updates that were known already"),
    row(UPDATES_REFUSED, Kind::Counter, &[], "membership updates refused: invalid, implausible, unproven or too many"),
    row(NODE_META_REFUSED, Kind::Counter, &[], "node metadata refused because it exceeds a limit"),
    row(SPECS, Kind::Gauge, &[], "stored spec entries"),
    row(
        SPECS_REFUSED,
        Kind::Counter,
        &["cause"],
        "spec entries refused: malformed, invalid signature, signer without the right, outdated, too many",
    ),
    row(ENDPOINT_RECORDS, Kind::Gauge, &[], "stored attachments and endpoints of all nodes"),
    row(ENDPOINT_BYTES, Kind::Gauge, &[], "size of the stored attachments and endpoints"),
    row(
        DELTAS,
        Kind::Counter,
        &["result"],
        "endpoint deltas received: `applied`, or `known` already; and `unsent`: not forwarded",
    ),
    row(
        DELTAS_REFUSED,
        Kind::Counter,
        &["cause"],
        "endpoint deltas refused: malformed, not signed by their owner, over a quota",
    ),
    row(SWIM_ERRORS, Kind::Counter, &[], "errors inside the SWIM library"),
    row(RPCS, Kind::Counter, &["result"], "RPCs between members: started, failed, answered"),
    row(QUEUE_DEPTH, Kind::Gauge, &["queue"], "entries in the protocol's queues"),
    row(REVISION, Kind::Gauge, &[], "revision of the last visible change; revisions never repeat"),
    row(WATCHERS, Kind::Gauge, &[], "readers of the event stream"),
    row(WATCH_LINES, Kind::Counter, &[], "lines sent on the event stream"),
    row(WATCHERS_LAGGED, Kind::Counter, &[], "readers that were cut off because they were too slow"),
    row(CONNECTIONS, Kind::Counter, &["result"], "TCP connections accepted, refused by a limit, failed"),
    row(JOINS, Kind::Counter, &["result"], "join requests admitted and refused by this manager"),
    row(CERTIFICATE_EXPIRY, Kind::Gauge, &[], "expiry of this node's certificate, in seconds since the Unix epoch"),
    row(BUILD_INFO, Kind::Gauge, &["version"], "1, with the version of this daemon"),
    row(AVAILABILITY, Kind::Gauge, &["availability"], "members that have not left, by availability"),
    row(ENDPOINTS, Kind::Gauge, &["state"], "stored endpoints of all nodes, by the state that their owners have set"),
    row(
        DNS_QUERIES,
        Kind::Counter,
        &["result"],
        "DNS queries by response code, such as `noerror` and `nxdomain`, or `dropped`",
    ),
    row(PROBE_SECONDS, Kind::Histogram, &[], "histogram of the round-trip times of answered probes"),
    row(
        STEP_SECONDS,
        Kind::Histogram,
        &[],
        "histogram of the steps of the protocol task; no probe is answered during a step",
    ),
    row(SYNC_SECONDS, Kind::Histogram, &[], "histogram of the times until the disk has a transaction or a state file"),
    row(LOG_LINES_DROPPED, Kind::Counter, &[], "log lines that could not be written"),
    row(CLUSTER_INFO, Kind::Gauge, &["cluster_id"], "1, with the id of this node's cluster"),
    row(ADDRESS_CONFLICTS, Kind::Gauge, &[], "addresses of the finding `address-conflict`"),
    row(USABLE_ENDPOINTS, Kind::Gauge, &["service"], "usable endpoints, for 1,000 services at most"),
    row(FAILED_ENDPOINTS, Kind::Gauge, &["service"], "endpoints whose check fails or whose node is down, if any"),
    row(OMITTED_SERVICES, Kind::Gauge, &[], "services beyond that limit; those with failed endpoints come first"),
    row(SERVICE_GONE, Kind::Gauge, &["service"], "1 while a registered service is listed as `gone`"),
    row(TAG_DOWN, Kind::Gauge, &["service", "tag"], "1 while a tag is down, and its service is not"),
];

/// The endpoints of a service.
#[derive(Debug)]
pub(super) struct ServiceEndpoints {
    pub service: String,
    pub usable: usize,
    pub failed: usize,
}

/// The services of one scrape.
#[derive(Debug, Default)]
pub(super) struct ServiceSeries {
    pub services: Vec<ServiceEndpoints>,
    /// The number of services beyond [`SERVICES_MAX`].
    pub omitted: usize,
    /// The names of the services that are gone.
    pub gone: Vec<String>,
    /// The service and the name of each tag that is down.
    pub tags_down: Vec<(String, String)>,
}

/// All metrics in Prometheus' text format. `cluster` is that of this node, if it has one.
#[expect(clippy::cast_precision_loss, reason = "gauges are floats; these numbers are far below 2^52")]
pub(super) fn render(recorder: &Recorder, cluster: Option<ClusterId>, series: ServiceSeries) -> String {
    let of_scrape = Recorder::default();
    metrics::with_local_recorder(&of_scrape, || {
        if let Some(id) = cluster {
            gauge!(CLUSTER_INFO, "cluster_id" => id.to_string()).set(1.0);
        }
        gauge!(OMITTED_SERVICES).set(series.omitted as f64);
        for service in series.gone {
            gauge!(SERVICE_GONE, "service" => service).set(1.0);
        }
        for (service, tag) in series.tags_down {
            gauge!(TAG_DOWN, "service" => service, "tag" => tag).set(1.0);
        }
        for ServiceEndpoints { service, usable, failed } in series.services {
            if failed > 0 {
                gauge!(FAILED_ENDPOINTS, "service" => service.clone()).set(failed as f64);
            }
            gauge!(USABLE_ENDPOINTS, "service" => service).set(usable as f64);
        }
    });
    let text =
        |metric: &Metric| if OF_SCRAPE.contains(&metric.name) { &of_scrape } else { recorder }.render(&[*metric]);
    ALL.iter().map(text).collect()
}

/// Installs the recorder. Must be called once in a process. All label values are constants, so the number of series is limited.
///
/// # Errors
/// A recorder is installed already.
pub fn install() -> Result<Recorder, metrics::SetRecorderError<Recorder>> {
    let recorder = Recorder::install()?;
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    // Present from the start, so that the first increase is visible.
    for direction in ["send", "receive"] {
        counter!(UDP_ERRORS, "direction" => direction, "error" => "none").increment(0);
    }
    counter!(DATAGRAMS_REFUSED).increment(0);
    gauge!(WATCHERS).set(0.0);
    counter!(WATCH_LINES).increment(0);
    counter!(WATCHERS_LAGGED).increment(0);
    LazyLock::force(&DNS_COUNTERS);
    let _ = [PROBE_SECONDS, STEP_SECONDS, SYNC_SECONDS].map(|name| histogram!(name));
    Ok(recorder)
}

/// Copies the protocol core's counters.
#[expect(clippy::cast_precision_loss, reason = "gauges are floats; these numbers are far below 2^52")]
pub fn copy_from(node: &Node) {
    gauge!(HEALTH_SCORE).set(f64::from(node.health().score));
    for (status, count) in node.count_by_status() {
        gauge!(MEMBERS, "status" => status.word()).set(count as f64);
    }
    let present = node.members().into_iter().filter(|member| member.status != Status::Left);
    let availabilities: Vec<_> = present.filter_map(|member| member.availability()).collect();
    for availability in Availability::ALL {
        let count = availabilities.iter().filter(|other| *other == availability).count();
        gauge!(AVAILABILITY, "availability" => availability.word()).set(count as f64);
    }
    for (queue, depth) in node.queue_depths() {
        gauge!(QUEUE_DEPTH, "queue" => queue).set(depth as f64);
    }
    gauge!(REVISION).set(node.revision() as f64);
    let stats = node.stats();
    for (direction, kinds) in [("sent", stats.sent().collect::<Vec<_>>()), ("received", stats.received().collect())] {
        for (kind, traffic) in kinds {
            counter!(DATAGRAMS, "direction" => direction, "kind" => kind.label()).absolute(traffic.datagrams);
            counter!(DATAGRAM_BYTES, "direction" => direction, "kind" => kind.label()).absolute(traffic.bytes);
        }
    }
    for (cause, count) in stats.drops() {
        counter!(DATAGRAMS_DROPPED, "cause" => cause.to_string()).absolute(count);
    }
    counter!(PROBES_ANSWERED).absolute(stats.probes_answered);
    counter!(PROBE_TIMEOUTS).absolute(stats.probe_timeouts);
    counter!(ROUNDS_WITHOUT_QUORUM).absolute(stats.rounds_without_quorum);
    counter!(SUSPICIONS, "result" => "refuted").absolute(stats.suspicions_refuted);
    counter!(SUSPICIONS, "result" => "confirmed").absolute(stats.suspicions_confirmed);
    counter!(INDIRECT_PROBES).absolute(stats.indirect_probes);
    counter!(ISOLATIONS).absolute(stats.isolations);
    counter!(PROBE_RTT).absolute(stats.probe_rtt_us_sum);
    counter!(NEW_GENERATIONS).absolute(stats.new_generations);
    counter!(REFUTATIONS).absolute(stats.refutations);
    counter!(UNDEAD_SUPPRESSED).absolute(stats.undead_suppressed);
    counter!(UPDATES_FILTERED).absolute(stats.updates_filtered);
    counter!(UPDATES_REFUSED).absolute(stats.updates_refused);
    counter!(NODE_META_REFUSED).absolute(stats.meta_refused);
    for (cause, count) in stats.specs_refused() {
        counter!(SPECS_REFUSED, "cause" => cause.label()).absolute(count);
    }
    gauge!(SPECS).set(node.spec_count() as f64);
    let usage = node.endpoints().usage();
    gauge!(ENDPOINT_RECORDS).set(usage.records as f64);
    gauge!(ENDPOINT_BYTES).set(usage.bytes as f64);
    counter!(DELTAS, "result" => "applied").absolute(stats.deltas_applied);
    counter!(DELTAS, "result" => "known").absolute(stats.deltas_duplicate);
    counter!(DELTAS, "result" => "unsent").absolute(stats.deltas_unsent);
    for (cause, count) in stats.deltas_refused() {
        counter!(DELTAS_REFUSED, "cause" => cause.label()).absolute(count);
    }
    counter!(SWIM_ERRORS).absolute(stats.swim_errors);
    counter!(RPCS, "result" => "started").absolute(stats.rpcs_started);
    counter!(RPCS, "result" => "failed").absolute(stats.rpcs_failed);
    counter!(RPCS, "result" => "answered").absolute(stats.rpcs_answered);
}

/// Sets the metric for each local finding.
pub fn findings(all: impl Iterator<Item = (FindingCode, Severity, bool)>) {
    for (code, severity, is_there) in all {
        let value = f64::from(u8::from(is_there));
        gauge!(FINDINGS, "code" => code.word(), "severity" => severity.word()).set(value);
    }
}

/// Sets the number of lasting address conflicts.
pub(super) fn address_conflicts(count: usize) {
    gauge!(ADDRESS_CONFLICTS).set(u32::try_from(count).unwrap_or(u32::MAX));
}

/// Copies the number of log lines that were dropped.
pub(super) fn log_lines_dropped(count: u64) {
    counter!(LOG_LINES_DROPPED).absolute(count);
}

/// Counts an error of the UDP socket.
pub fn udp_error(direction: &'static str, error: &io::Error) {
    counter!(UDP_ERRORS, "direction" => direction, "error" => error.kind().to_string()).increment(1);
    tracing::trace!(direction, %error, "UDP");
}

/// Counts a datagram that reached a closed port.
pub fn datagram_refused() {
    counter!(DATAGRAMS_REFUSED).increment(1);
}

/// Counts an incoming TCP connection by its result.
pub fn connection(result: &'static str) {
    counter!(CONNECTIONS, "result" => result).increment(1);
}

/// Counts a join request by its result.
pub fn join_request(result: &'static str) {
    counter!(JOINS, "result" => result).increment(1);
}

/// Counts a reader of the event stream that begins or ends.
pub fn watcher(begins: bool) {
    gauge!(WATCHERS).increment(if begins { 1.0 } else { -1.0 });
}

/// Counts lines sent on the event stream.
pub fn watch_lines(count: u64) {
    counter!(WATCH_LINES).increment(count);
}

/// Counts a reader that was cut off because it was too slow.
pub fn watcher_lagged() {
    counter!(WATCHERS_LAGGED).increment(1);
}

/// Sets the expiry of this node's certificate.
#[expect(clippy::cast_precision_loss, reason = "seconds since 1970 are far below 2^52")]
pub fn certificate_expiry(unix_ms: u64) {
    gauge!(CERTIFICATE_EXPIRY).set((unix_ms / 1_000) as f64);
}

/// Sets the number of endpoints in each state.
pub fn endpoints(count: impl Fn(EndpointState) -> u32) {
    EndpointState::ALL.iter().for_each(|state| gauge!(ENDPOINTS, "state" => state.word()).set(count(*state)));
}

/// Counts a DNS query by the response code in the header of its answer.
pub fn dns_query(answer: Option<&[u8]>) {
    let code = answer.and_then(|answer| answer.get(3)).map(|flags| usize::from(flags & 0x0f));
    if let Some(counter) = code.map_or(DNS_COUNTERS.last(), |code| DNS_COUNTERS.get(code)) {
        counter.increment(1);
    }
}

/// Gives the protocol core a datagram, and records the round trip of a probe that it answers. The core keeps only a count and a sum.
pub fn with_round_trips(node: &mut Node, handle: impl FnOnce(&mut Node)) {
    let (count, sum_us) = (node.stats().probes_answered, node.stats().probe_rtt_us_sum);
    handle(node);
    let (count, sum_us) = (node.stats().probes_answered - count, node.stats().probe_rtt_us_sum - sum_us);
    (0..count).for_each(|_| histogram!(PROBE_SECONDS).record(Duration::from_micros(sum_us / count)));
}

/// Records a step of the protocol task.
pub fn protocol_step(took: Duration) {
    STEPS.record(took);
}

/// Runs a call that waits for the disk, and records its time.
pub fn disk_sync<T>(sync: impl FnOnce() -> T) -> T {
    let (begun, result) = (Instant::now(), sync());
    histogram!(SYNC_SECONDS).record(begun.elapsed());
    result
}
