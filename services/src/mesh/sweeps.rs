//! Deletes the tracked connections that the rules have left behind: [`lost_tasks`] and [`flows`] say which.
//!
//! The kernel finds them only in a listing of all connections, so that is the work of a [`Worker`]. One listing serves all that has become due
//! meanwhile. Each part of it is judged by the latest rules, so the return of a node cancels the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use gossipd::record::network::Protocol;
use tokio::sync::watch;
use tokio::time::Instant;

use super::config::NetworkConfig;
use super::firewall::{BOTH_MARKS, MARK, is_to_virtual_address};
use super::flow::{self, Filter, Flow};
use super::flows::{self, Flows, Suspects};
use super::lost_tasks::{self, LostTasks};
use super::transaction::protocol_number;
use super::worker::{Progress, Worker};
use crate::host::tools::LastError;
use crate::model::net::only_v4;

/// What one listing looks for.
#[derive(Debug, Default)]
struct Sweep {
    /// Tasks that lose the connections that they have not accepted.
    silent: BTreeSet<IpAddr>,
    /// Tasks that lose all connections.
    lost: BTreeSet<IpAddr>,
    /// Published UDP ports.
    ports: BTreeSet<u16>,
    services: Option<Suspects>,
}

/// The virtual addresses with UDP flows. None: the listing was not about them.
type InUse = Option<BTreeSet<IpAddr>>;

impl Sweep {
    fn is_empty(&self) -> bool {
        self.silent.is_empty() && self.lost.is_empty() && self.ports.is_empty() && self.services.is_none()
    }

    /// Spares the tasks that are back.
    fn cancel(&mut self, config: &NetworkConfig) {
        self.silent.retain(|address| lost_tasks::is_silent(config, *address));
        self.lost.retain(|address| lost_tasks::is_lost(config, *address));
    }

    fn filter(&self) -> Filter {
        if !self.ports.is_empty() || self.services == Some(Suspects::All) {
            return Filter::default();
        }
        let has_tasks = !self.silent.is_empty() || !self.lost.is_empty();
        Filter {
            mask: if has_tasks { MARK.0 } else { BOTH_MARKS.0 },
            mark: MARK.0,
            is_unanswered: self.lost.is_empty() && self.services.is_none(),
        }
    }

    /// Whether the mesh has led a connection to a task that loses it.
    fn is_cut(&self, flow: &Flow) -> bool {
        let target = flow.target.ip();
        flow.mark & MARK.0 != 0 && (self.lost.contains(&target) || flow.is_unaccepted && self.silent.contains(&target))
    }

    /// `latest`: the configuration whose rules are in force.
    fn run(mut self, mut latest: impl FnMut() -> Arc<NetworkConfig>) -> Result<InUse> {
        let mut config = Arc::<NetworkConfig>::default();
        let mut in_use = BTreeSet::new();
        let mut own_addresses = BTreeMap::new();
        let listed = flow::delete_where(self.filter(), |part| {
            let before = std::mem::replace(&mut config, latest());
            if !Arc::ptr_eq(&before, &config) {
                self.cancel(&config);
            }

            // Flows to other machines pass this one: it asks name servers, for example.
            let mut is_here =
                |address| *own_addresses.entry(address).or_insert_with(|| UdpSocket::bind((address, 0)).is_ok());
            let is_of_container = |flow: &Flow| {
                only_v4(flow.client).zip(config.subnet()).is_some_and(|(client, own)| own.contains(client))
            };
            part.retain(|flow::Listed { flow, .. }| {
                let is_udp = flow.protocol == protocol_number(Protocol::Udp);
                let is_for_service = is_udp && self.services.is_some() && is_of_container(flow);
                if is_for_service && is_to_virtual_address(flow.mark) {
                    in_use.insert(flow.asked.ip());
                }
                let is_for_port = is_udp && self.ports.contains(&flow.asked.port());
                self.is_cut(flow)
                    || is_for_service && flows::is_stale_at_service(flow, &config)
                    || is_for_port && flows::is_stale_at_port(flow, &config) && is_here(flow.asked.ip())
            });
            !self.is_empty()
        });
        listed.context("cannot list the connections that the kernel tracks")?;
        Ok(self.services.map(|_| in_use))
    }
}

pub(super) struct Sweeps {
    lost_tasks: LostTasks,
    flows: Flows,
    latest: watch::Sender<Arc<NetworkConfig>>,
    worker: Worker<Sweep, Result<InUse>>,
    /// The orders that were given before the table was last written anew.
    outdated: usize,
    last_error: LastError,
}

impl Sweeps {
    pub(super) fn new() -> Self {
        let (latest, configs) = watch::channel(Arc::default());
        Self {
            lost_tasks: LostTasks::default(),
            flows: Flows::default(),
            latest,
            worker: Worker::new(move |sweep: Sweep| sweep.run(|| Arc::clone(&configs.borrow()))),
            outdated: 0,
            last_error: LastError::default(),
        }
    }

    /// The table was written anew, and has forgotten which virtual addresses get UDP.
    pub(super) fn reset(&mut self) {
        self.flows.listed = None;
        self.outdated = self.progress().ordered;
    }

    /// Follows the rules of another configuration. `before`: none if the agent does not know what the kernel had.
    pub(super) fn update(&mut self, before: Option<&NetworkConfig>, after: &Arc<NetworkConfig>) {
        self.latest.send_replace(Arc::clone(after));
        let mut sweep = self.worker.waiting.take().unwrap_or_default();
        let was_ordered = !sweep.is_empty();
        sweep.cancel(after);
        sweep.silent.append(&mut self.lost_tasks.note(before, after, Instant::now()));
        sweep.ports.append(&mut flows::changed_ports(before, after));
        sweep.services = sweep.services.max(self.flows.suspects(before, after));
        // A confirmation may wait for an order that has become empty.
        if was_ordered || !sweep.is_empty() {
            self.worker.order(sweep);
        }
    }

    /// Whether [`Self::end_connections`] has work.
    pub(super) fn is_due(&self) -> bool {
        self.lost_tasks.is_due()
    }

    /// Ends the open connections that have waited long enough.
    pub(super) fn end_connections(&mut self) {
        if self.is_due() {
            let mut sweep = self.worker.waiting.take().unwrap_or_default();
            sweep.lost.extend(self.lost_tasks.take_due(Instant::now()));
            self.worker.order(sweep);
        }
    }

    /// Returns when a listing has ended. The future may be dropped.
    pub(super) async fn next(&mut self) {
        let done = self.worker.next().await;
        let is_current = self.progress().finished > self.outdated;
        let noted = done.map(|in_use| {
            if is_current && in_use.is_some() {
                self.flows.listed = in_use;
            }
        });
        self.last_error.record(&noted);
    }

    pub(super) fn progress(&self) -> Progress {
        self.worker.progress()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use nix::sched::{CloneFlags, unshare};
    use testkit::skip::skip;

    use super::*;
    use crate::host::tools::{run, run_line};
    use crate::mesh::config::Backends;

    const TASKS: [&str; 3] = ["10.130.0.2", "10.130.0.3", "10.130.0.4"];

    /// Gives this thread a network namespace of its own.
    fn is_alone() -> bool {
        unshare(CloneFlags::CLONE_NEWNET).is_ok() && run_line("ip link set lo up").and(run_line("conntrack -C")).is_ok()
    }

    /// Adds a flow from each port to a task, through a port of an address. `more`: its protocol, state and mark.
    fn track(ports: std::ops::Range<u16>, asked: &str, task: &str, more: &str) {
        let line = |port| {
            let reply = format!("-r {task} -q 198.51.100.1 --reply-port-src 80 --reply-port-dst {port}");
            format!("-I {more} -s 198.51.100.1 -d {asked} --sport {port} --dport 8080 {reply} -t 600\n")
        };
        run("conntrack", &["-R", "-"], &ports.map(line).collect::<String>()).unwrap();
    }

    fn count(words: &[&str]) -> usize {
        let listed = run_line("conntrack -L").unwrap();
        listed.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
    }

    fn config(silent: &[&str], lost: &[&str]) -> Arc<NetworkConfig> {
        let tasks = |all: &[&str]| all.iter().map(|task| SocketAddr::new(task.parse().unwrap(), 80)).collect();
        Arc::new(NetworkConfig {
            nodes: addresses(&TASKS),
            silent: tasks(silent),
            lost: tasks(lost),
            ..Default::default()
        })
    }

    fn addresses(all: &[&str]) -> BTreeSet<IpAddr> {
        all.iter().map(|task| task.parse().unwrap()).collect()
    }

    #[test]
    #[ignore = "needs root and conntrack"]
    fn suspect_keeps_its_open_connections_and_a_lost_task_only_those_of_other_programs() {
        if !is_alone() {
            return skip("needs root and conntrack");
        }
        let open = "-p tcp --state ESTABLISHED -u SEEN_REPLY,ASSURED";
        for (first, task) in [1_000, 2_000, 3_000].into_iter().zip(TASKS) {
            track(first..first + 200, "127.0.0.1", task, "-p tcp --state SYN_SENT -m 0x0c000000");
            track(first + 200..first + 210, "127.0.0.1", task, &format!("{open} -m 0x0c000000"));
            // The kernel has picked it up in its middle.
            track(first + 300..first + 302, "127.0.0.1", task, "-p tcp --state ESTABLISHED -m 0x0c000000");
            track(first + 400..first + 401, "127.0.0.1", task, open);
        }
        let left = || TASKS.map(|task| count(&[&format!("src={task} ")]));

        let sweep = Sweep { silent: addresses(&TASKS[..2]), ..Sweep::default() };
        sweep.run(|| config(&TASKS[..2], &[])).unwrap();
        assert_eq!(left(), [13, 13, 213]);

        let sweep = Sweep { lost: addresses(&TASKS[..2]), ..Sweep::default() };
        sweep.run(|| config(&[], &TASKS[..1])).unwrap();
        assert_eq!(left(), [1, 13, 213], "the second task is back");
    }

    #[test]
    #[ignore = "needs root and conntrack"]
    fn return_of_a_node_cancels_the_rest_of_a_listing() {
        if !is_alone() {
            return skip("needs root and conntrack");
        }
        track(1_000..3_000, "127.0.0.1", TASKS[0], "-p tcp --state SYN_SENT -m 0x0c000000");
        let mut configs = [config(&TASKS, &[]), config(&[], &[])].into_iter();
        Sweep { silent: addresses(&TASKS), ..Sweep::default() }.run(|| configs.next().unwrap()).unwrap();
        assert!((1_000..2_000).contains(&count(&[])), "{}", count(&[]));
    }

    #[test]
    #[ignore = "needs root and conntrack"]
    fn udp_port_loses_only_its_flows_that_ask_this_machine_and_lead_to_no_task() {
        if !is_alone() {
            return skip("needs root and conntrack");
        }
        track(1..3, "127.0.0.1", TASKS[0], "-p udp");
        track(10..13, "127.0.0.1", TASKS[1], "-p udp");
        track(20..24, "192.0.2.9", TASKS[1], "-p udp");
        track(30..35, "127.0.0.1", TASKS[1], "-p tcp --state ESTABLISHED");
        let backends = Backends { all: [SocketAddr::new(TASKS[0].parse().unwrap(), 80)].into(), ..Backends::default() };
        let config =
            NetworkConfig { published: [((Protocol::Udp, 8080), backends.into())].into(), ..Default::default() };
        let config = Arc::new(config);

        Sweep { ports: [8080].into(), ..Sweep::default() }.run(|| Arc::clone(&config)).unwrap();
        assert_eq!([count(&["udp", "dst=127.0.0.1"]), count(&["udp", "dst=192.0.2.9"]), count(&["tcp"])], [2, 4, 5]);
    }
}
