//! The simulated world: hosts with real nodes, the network between them, virtual time, and an oracle that knows the
//! true state.
//!
//! [`World`] is a facade. Each of its fields owns its state and has methods.
//! All events happen in one total order (`event_queue`), so the same seed gives the same run.
//!
//! | module | content |
//! |---|---|
//! | `event_queue`, `sim_event` | virtual time; the events that are pending |
//! | `rng`, `counters` | random streams; traffic and fault counters |
//! | `cluster`, `test_ca` | what all nodes share: constants, keys, certificates |
//! | `host`, `hosts`, `host_lifecycle` | one host; all hosts; starting, stopping, moving and disturbing them |
//! | `node_driver`, `node_under_test` | feeds a node its inputs and carries out the actions of its driver; gossipd or plain foca |
//! | `network`, `links` | delay, loss and faults of paths; links with a rate and a queue |
//! | `connections`, `tcp` | open connections; RPCs over them, segment by segment |
//! | `disks`, `disk_messages` | disks that are full or stalled |
//! | `costs` | the time that work and bytes take |
//! | `operators`, `endpoint_writes`, `boots` | spec changes; writes of endpoints; what a boot does to them |
//! | `calls`, `certificates`, `trust` | other calls of daemons; renewals of certificates, and CA rotations |
//! | `services` | programs with checks and leases beside the daemons |
//! | `event_streams`, `watchers` | event streams of nodes; local subscribers that read them |
//! | `hostile_packets`, `forged_specs` | input that nodes must refuse |
//! | `lying_member` | false claims of a member about others |
//! | `named_services` | the services of a user's file, their health checks and their clients |
//! | `messages` | a record of messages, for drawing them |
//! | `names` | the names of hosts in the log and in violations |
//! | `oracle` | the true state, what each node reported, and the comparison of both |
//! | `promises`, `aims`, `rare_states` | for a hunt: its further rules, its aimed faults, and what it has reached |
//!
//! Which faults happen when is decided by `scenario::plan` and `run`.

mod admissions;
mod aims;
mod backups;
mod boots;
mod calls;
mod certificates;
mod cluster;
mod connections;
mod costs;
mod counters;
mod deploy_state;
mod deploys;
mod disk_messages;
mod disks;
mod endpoint_writes;
mod event_queue;
mod event_streams;
pub mod foca_baseline;
mod forged_specs;
pub mod host;
mod host_lifecycle;
mod hostile_packets;
mod hosts;
mod links;
pub mod lying_member;
pub mod messages;
pub(crate) mod named_services;
mod names;
pub mod network;
mod node_driver;
mod node_under_test;
mod operators;
pub mod oracle;
mod probes;
pub(crate) mod promises;
pub mod rare_states;
pub mod rng;
mod service_state;
mod services;
mod sim_event;
mod tcp;
pub mod test_ca;
mod trust;
mod watchers;

use std::net::SocketAddr;

use gossipd::node::{Config, Node, Now};
use gossipd::record::{NodeId, Status};
use gossipd::wire::KeyAgreement;

use self::aims::Aims;
use self::cluster::Cluster;
use self::connections::Connections;
pub use self::counters::{Counters, HEADER_BYTES, Sent};
use self::disks::Disks;
use self::event_queue::EventQueue;
pub use self::event_streams::WatcherCounts;
use self::event_streams::Watchers;
use self::host::{Host, HostFault, HostId, Totals};
use self::hosts::Hosts;
use self::links::Links;
use self::network::Net;
use self::oracle::Oracle;
use self::oracle::endpoints::EndpointOracle;
use self::oracle::observations::Observations;
use self::oracle::observed_members::Row;
use self::oracle::specs::SpecOracle;
use self::promises::Promises;
use self::rare_states::Reached;
use self::sim_event::SimEvent;
use crate::checks::Checks;
use crate::results::outcome::Protocol;
use crate::run_hash::RunHash;
use crate::scenario::plan::{Costs, Network};

/// Precision of [`World::run_until`], in microseconds.
pub const STEP_US: u64 = 1_000;

/// Where the log goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Logs {
    /// No log is written.
    Off,
    /// Standard error.
    Stderr,
    /// The log is formatted and discarded: a test compares such a run with one without a log.
    Discarded,
}

/// The parameters of a world.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Seeds all random streams.
    pub seed: u64,
    /// Paths without faults.
    pub network: Network,
    /// What runs on every host.
    pub protocol: Protocol,
    /// Constants of every node.
    pub node: Config,
    /// How nodes agree on the keys of datagrams. No other result depends on it.
    pub key_agreement: KeyAgreement,
    /// Where the log goes.
    pub logs: Logs,
}

impl Setup {
    /// Profile `lan` on a network without faults.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            network: Network::lan(),
            protocol: Protocol::Gossipd,
            node: Config::patient(),
            key_agreement: KeyAgreement::Simulated(|left, right| left ^ right),
            logs: Logs::Off,
        }
    }
}

/// Hosts, the network between them, and virtual time.
pub struct World {
    cluster: Cluster,
    events: EventQueue<SimEvent>,
    hosts: Hosts,
    net: Net,
    links: Links,
    disks: Disks,
    costs: Option<Costs>,
    connections: Connections,
    watchers: Watchers,
    aims: Aims,
    admissions: admissions::Admissions,
    oracle: Oracle,
    promises: Promises,
    reached: Reached,
    checks: Checks,
    counters: Counters,
    trace: RunHash,
    recorder: Option<messages::Recorder>,
    names: Vec<String>,
    logs: Logs,
}

impl World {
    /// An empty world at time 0.
    pub fn new(setup: Setup) -> Self {
        let Setup { seed, network, protocol, node, key_agreement, logs } = setup;
        Self {
            checks: Checks::new(&node, protocol),
            cluster: Cluster::new(seed, protocol, node, key_agreement),
            events: EventQueue::new(),
            hosts: Hosts::default(),
            net: Net::new(network),
            links: Links::default(),
            disks: Disks::default(),
            costs: None,
            connections: Connections::default(),
            watchers: Watchers::default(),
            aims: Aims::default(),
            admissions: admissions::Admissions::default(),
            oracle: Oracle::default(),
            promises: Promises::default(),
            reached: Reached::default(),
            counters: Counters::default(),
            trace: RunHash::default(),
            recorder: None,
            names: Vec::new(),
            logs,
        }
    }

    // ---- time ----------------------------------------------------------------------------------------------------

    /// Virtual time, in microseconds.
    pub const fn now_us(&self) -> u64 {
        self.events.now_us()
    }

    /// The clocks of a host.
    pub fn now_of(&self, host: HostId) -> Now {
        self.host(host).now(self.now_us())
    }

    /// Runs until virtual time `until_us`, or until the moment of an aimed fault.
    pub fn run_to(&mut self, until_us: u64) {
        while let Some((at_us, event)) = self.events.pop(until_us) {
            self.advance_to(at_us);
            self.handle(event);
            if self.aims.is_any_due() {
                return;
            }
        }
        self.advance_to(until_us);
    }

    /// Runs for `span_us` of virtual time.
    pub fn run_for(&mut self, span_us: u64) {
        self.run_to(self.now_us() + span_us);
    }

    /// Runs until `holds` is true, tested every [`STEP_US`], or until `deadline_us`. Returns when it became true.
    pub fn run_until(&mut self, deadline_us: u64, mut holds: impl FnMut(&Self) -> bool) -> Option<u64> {
        loop {
            if holds(self) {
                return Some(self.now_us());
            }
            if self.now_us() >= deadline_us {
                return None;
            }
            self.run_to((self.now_us() + STEP_US).min(deadline_us));
        }
    }

    const fn advance_to(&mut self, to_us: u64) {
        let passed_us = self.events.advance_to(to_us);
        self.checks.set_time(self.events.now_us());
        self.counters.count_node_time(passed_us * self.hosts.running_count());
    }

    // ---- hosts and nodes -----------------------------------------------------------------------------------------

    /// All hosts, in the order in which they were added.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        self.hosts.ids()
    }

    /// Hosts that run a node.
    pub fn running(&self) -> impl Iterator<Item = HostId> {
        self.hosts.iter().filter(|(_, host)| host.is_running()).map(|(id, _)| id)
    }

    /// The number of running nodes.
    pub const fn running_count(&self) -> u64 {
        self.hosts.running_count()
    }

    /// The highest number of running nodes since the last call.
    pub(crate) const fn take_running_peak(&mut self) -> u64 {
        self.hosts.take_running_peak()
    }

    /// Whether a node runs on `host`.
    pub fn is_running(&self, host: HostId) -> bool {
        self.host(host).is_running()
    }

    /// The gossipd node on `host`, if one runs there.
    pub fn node(&self, host: HostId) -> Option<&Node> {
        self.host(host).node()?.gossipd()
    }

    /// The id of the node on `host`.
    pub fn node_id(&self, host: HostId) -> NodeId {
        self.host(host).node_id()
    }

    /// The address of `host`.
    pub fn addr(&self, host: HostId) -> SocketAddr {
        self.host(host).addr()
    }

    /// Whether `host` has no fault, and had none in the last ten seconds.
    pub fn is_healthy(&self, host: HostId) -> bool {
        self.host(host).is_healthy(self.now_us())
    }

    fn host(&self, id: HostId) -> &Host {
        self.hosts.get(id)
    }

    fn host_mut(&mut self, id: HostId) -> &mut Host {
        self.hosts.get_mut(id)
    }

    // ---- what nodes report ---------------------------------------------------------------------------------------

    /// What the events of `observer` tell about `subject`; none: it is not listed.
    pub fn row(&self, observer: HostId, subject: HostId) -> Option<&Row> {
        self.oracle.view(observer).get(self.host(subject).member())
    }

    /// The status that `observer` lists for `subject`; none: it is not listed.
    pub fn status(&self, observer: HostId, subject: HostId) -> Option<Status> {
        self.row(observer, subject).map(|row| row.status)
    }

    /// What nodes reported about each other so far.
    pub const fn observations(&self) -> &Observations {
        &self.oracle.observations
    }

    pub(crate) const fn observations_mut(&mut self) -> &mut Observations {
        &mut self.oracle.observations
    }

    /// All spec changes so far.
    pub const fn spec_oracle(&self) -> &SpecOracle {
        &self.oracle.specs
    }

    /// All endpoint writes so far.
    pub const fn endpoint_oracle(&self) -> &EndpointOracle {
        &self.oracle.endpoints
    }

    // ---- results -------------------------------------------------------------------------------------------------

    /// Counters of the run.
    pub const fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Traffic so far.
    pub const fn sent(&self) -> Sent {
        self.counters.sent()
    }

    /// Wire bytes that `host` sent so far.
    pub fn sent_by(&self, host: HostId) -> u64 {
        self.host(host).sent_bytes()
    }

    /// Counters of all processes of `host`.
    pub fn totals(&self, host: HostId) -> Totals {
        self.host(host).totals()
    }

    /// Counters of all processes of all hosts.
    pub(crate) fn all_totals(&self) -> Totals {
        let mut all = Totals::default();
        self.hosts.iter().for_each(|(_, host)| all.merge(&host.totals()));
        all
    }

    /// Results of the checks so far.
    pub const fn checks(&self) -> &Checks {
        &self.checks
    }

    pub(crate) const fn checks_mut(&mut self) -> &mut Checks {
        &mut self.checks
    }

    /// How often a fault had an effect: on a packet, a timer or a call.
    pub fn hits(&self, fault: u64) -> u64 {
        self.net.hits(fault) + self.counters.fault_hits(fault)
    }

    /// The hash over everything that happened so far.
    pub const fn trace(&self) -> RunHash {
        self.trace
    }

    pub(crate) fn count_hit(&mut self, fault: u64) {
        self.counters.count_fault_hit(fault);
    }

    /// Counts an effect of the first of these faults that `host` has.
    fn hit(&mut self, host: HostId, kinds: &[HostFault]) {
        let host = self.host(host);
        if let Some(fault) = kinds.iter().find_map(|kind| host.fault(*kind)) {
            self.count_hit(fault);
        }
    }

    fn log(&self, host: HostId, what: impl FnOnce() -> String) {
        self.log_line(|| format!("{:<6} {}", self.name(host), self.with_names(&what())));
    }

    /// Logs an event of the plan.
    pub(crate) fn log_event(&self, what: impl FnOnce() -> String) {
        self.log_line(|| format!("event  {}", what()));
    }

    fn log_line(&self, what: impl FnOnce() -> String) {
        if self.logs == Logs::Off {
            return;
        }
        let (s, us) = (self.now_us() / 1_000_000, self.now_us() % 1_000_000);
        let line = format!("{s:>6}.{us:06} {}", what());
        if self.logs == Logs::Stderr {
            use std::io::Write;
            // There is no other place to report a broken standard error.
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }
}
