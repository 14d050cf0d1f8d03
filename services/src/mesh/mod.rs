//! The network agent: a port that a task publishes is reachable on every node, wherever the task runs.
//!
//! It is a reconciliation loop. Each pass computes what this machine needs from gossipd's event stream ([`wanted`]), reads what
//! the kernel has, and changes the difference. So it also repairs what it missed while it was not running, and changes by
//! hand. Nothing is removed when it ends: connections go on. `--cleanup` removes everything.
//!
//! | module | part |
//! |---|---|
//! | [`wanted`], [`config`] | the configuration that this machine should have (pure), and its data |
//! | [`links`], [`vxlan`], [`wireguard`], [`underlay`] | bridge, tunnel devices, routes |
//! | [`firewall`] | published ports and virtual addresses, in nftables |
//! | [`separation`], [`veths`] | which containers reach each other, and their interfaces |
//! | [`names`] | the way to the name server of containers |
//! | [`secure_link`] | encryption for overlay networks that want it |
//! | [`flow`], [`flows`], [`lost_tasks`] | connections to tasks that are gone |
//! | [`return_path`] | replies to clients that have asked another node |
//! | [`table`], [`ruleset`] | tables of nftables as data, and those that this agent has written |
//! | [`iptables`], [`forward_rules`] | rules among those of Docker, ufw and the operator |
//! | [`other_firewalls`] | finds firewalls of other programs that drop packets of the mesh |
//! | [`pool`] | the address pool beside other networks and other pools |
//! | [`probes`] | tests the tunnels |
//! | [`notices`] | the log, and findings of the configuration |
//! | [`generation`] | tells when another program changes the firewall |
//!
//! # A machine that goes silent
//! Its tasks leave the table at once, and open connections to them end later ([`lost_tasks`]).
//! A host that refuses connections has lost its gossipd only. Its tasks stay for [`RESTART_GRACE`].
//!
//! # A restart of gossipd
//! gossipd that has just started knows the tasks of its own node only. Until it has compared its lists with other nodes, this
//! machine keeps the configuration that it has, for [`SYNC_PATIENCE`] at most. A node that hears no other node uses its own tasks, if it has any.
//!
//! # What the event stream does not tell
//! * Another program may delete or replace the rules of the firewall. The agent looks every [`POLL_INTERVAL`] whether there was any change.
//! * A process of this machine may begin to listen on a published port. The port is its own from then on. The agent looks every
//!   [`LISTENING_INTERVAL`]: the list takes milliseconds.

mod config;
mod firewall;
pub(crate) mod flow;
mod flows;
mod forward_rules;
mod generation;
mod iptables;
mod links;
mod lost_tasks;
mod names;
mod notices;
mod other_firewalls;
mod pool;
mod probes;
mod return_path;
mod ruleset;
mod secure_link;
mod separation;
mod table;
mod underlay;
mod veths;
mod vxlan;
mod wanted;
mod wireguard;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Error, Result};
use gossipd::api::{AttachRequest, EndpointSpec, EndpointsRequest};
use gossipd::client::{Client, Standing};
use gossipd::record::network::EndpointState;
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::{ADDRESSES_LABEL, GATEWAY, KEY_LABEL};
use gossipd_core::traffic::Machine;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::config::{NetworkConfig, SECURE, TUNNEL};
use self::lost_tasks::LostTasks;
use self::other_firewalls::OtherFirewalls;
use self::pool::Overlaps;
use self::probes::Probes;
use self::return_path::ReturnPaths;
use self::ruleset::Ruleset;
use self::secure_link::SecureLink;
use self::underlay::{Daemon, Underlay};
use self::veths::Veths;
use self::wanted::Inputs;
use crate::args::AgentArgs;
use crate::cluster::SharedTables;
use crate::cluster::report::Reporter;
use crate::engine::Docker;
use crate::host::listeners::{self, Listening};
use crate::host::local::Local;
use crate::host::metrics::MESH_PASSES;
use crate::host::names_link;
use crate::host::tools::{LastError, batch, run_line};
use crate::model::net::Subnet;
use crate::model::problem::{Kind, Problem};
use crate::model::protocol::{AGENT_NUMBER, NETWORK};

/// Changes within this time are applied together.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Time from a pass to the next one if only registers have changed. No node waits for such a pass, and a stack writes many registers.
const REGISTERS_DELAY: Duration = Duration::from_millis(500);
/// Delay of the next attempt after a failed command.
const RETRY: Duration = Duration::from_secs(2);
/// Interval of checks without changes in the stream.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How long this node waits for the claims of other nodes before it claims a subnet.
const CLAIM_DELAY: Duration = Duration::from_secs(1);
/// Interval of looking for what the event stream does not tell.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of looking for processes that listen on a published port.
const LISTENING_INTERVAL: Duration = Duration::from_secs(10);
/// Longest wait for the first sync of gossipd. None of the other nodes may run.
const SYNC_PATIENCE: Duration = Duration::from_secs(10);
/// How long the tasks of a host stay that has lost only its gossipd.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// The setting with which this machine forwards packets.
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
/// Time in which a running host refuses a connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// State between two passes.
struct Agent {
    args: AgentArgs,
    client: Client,
    tables: SharedTables,
    local: Local,
    secure_link: SecureLink,
    /// Nodes whose gossipd has ended, but not their host, and until when their tasks get new connections.
    restarting: BTreeMap<NodeId, Instant>,
    /// See [`links::host_addresses`].
    addresses: String,
    overlaps: Overlaps,
    daemon: Option<Daemon>,
    /// Where processes of this machine listen.
    listening: Listening,
    /// When they are read again.
    listening_due: Instant,
    /// When this node may claim a subnet: the other nodes' claims have arrived by then.
    claim_due: Option<Instant>,
    /// When this node goes on although gossipd has not synced.
    sync_due: Option<Instant>,
    /// Nodes that were suspect or down at the last pass.
    silent: BTreeSet<NodeId>,
    lost_tasks: LostTasks,
    /// The last applied configuration.
    applied: Option<NetworkConfig>,
    ruleset: Ruleset,
    veths: watch::Receiver<Veths>,
    /// The interfaces of this machine when all ports of the bridge last had the mode hairpin.
    with_hairpin: Option<(BTreeSet<String>, Veths)>,
    /// The hardware address of the bridge.
    hardware: String,
    /// The number of all rules of nftables at the last comparison.
    generation: Option<u32>,
    /// Whether `iptables` has tables of its own.
    is_iptables_legacy: bool,
    other_firewalls: OtherFirewalls,
    probes: Probes,
    /// What the last pass has found.
    problem: Option<Problem>,
    reporter: Reporter,
    /// When the configuration has to be compared with the kernel's configuration again.
    comparison_due: Instant,
}

/// What follows from gossipd's tables at one time.
struct Wanted {
    /// This node is in the network for overlay subnets.
    is_attached: bool,
    /// gossipd has what this node has to say of itself.
    is_told: bool,
    subnets: BTreeMap<NodeId, Subnet>,
    config: NetworkConfig,
    revision: u64,
}

/// Runs the agent until `end`, which interrupts no pass.
///
/// # Errors
/// That of `end`.
pub(crate) async fn run_agent(
    client: Client,
    (tables, local): (SharedTables, Local),
    args: AgentArgs,
    docker: Option<Docker>,
    end: impl Future<Output = Result<()>>,
) -> Result<()> {
    if !args.encrypted {
        tracing::warn!("traffic between tasks on different nodes is not encrypted: see --encrypted");
    }
    let mut changes = tables.changes();
    let (found, veths) = watch::channel(Veths::new());
    if let Some(docker) = docker {
        tokio::spawn(veths::follow(docker, tables.clone(), found));
    }
    let mut agent = Agent::new(client, (tables, local), args, veths);
    let mut due = Instant::now() + CHECK_INTERVAL;
    let mut last_error = LastError::default();
    let (mut end, mut checked) = (std::pin::pin!(end), (Instant::now(), 0));
    loop {
        let is_due = due <= Instant::now();
        if is_due {
            due = Instant::now() + CHECK_INTERVAL;
        }
        // Without a snapshot, this node is in no cluster yet.
        if is_due && agent.tables.snapshot().is_synced() {
            let other_changes = agent.tables.snapshot().other_changes;
            let done = agent.check().await;
            checked = (Instant::now(), other_changes);
            MESH_PASSES.count(if done.is_ok() { "done" } else { "failed" });
            if last_error.record(&done) {
                due = Instant::now() + RETRY;
            }
            agent.problem = agent.problem_after(done.err());
            let soon = agent.restarting.values().chain(&agent.claim_due).chain(&agent.sync_due);
            due = soon.copied().filter(|at| *at > Instant::now()).fold(due, Instant::min);
        }
        agent.report().await;
        let changed = tokio::select! {
            changed = timeout_at(due, changes.changed()) => changed,
            () = sleep(POLL_INTERVAL) => {
                let is_read = agent.listening_due <= Instant::now();
                let needs_look = agent.needs_firewall_look() || agent.lost_tasks.is_due();
                let waits = agent.applied.as_ref().is_some_and(NetworkConfig::waits_for_answers);
                let has_other_listeners = is_read && agent.has_ports() && listeners::read().is_some_and(|found| found != agent.listening);
                if waits || needs_look || has_other_listeners {
                    due = Instant::now();
                }
                if is_read {
                    agent.listening_due = Instant::now() + LISTENING_INTERVAL;
                }
                continue;
            }
            Ok(()) = agent.veths.changed() => {
                due = Instant::now();
                continue;
            }
            ended = &mut end => return ended,
        };
        if changed.is_ok() {
            let (soon, (at, other_changes)) = (Instant::now() + BATCH_DELAY, checked);
            let is_urgent = agent.tables.snapshot().other_changes != other_changes;
            due = due.min(if is_urgent { soon } else { soon.max(at + REGISTERS_DELAY) });
        }
    }
}

impl Agent {
    fn new(
        client: Client,
        (tables, local): (SharedTables, Local),
        args: AgentArgs,
        veths: watch::Receiver<Veths>,
    ) -> Self {
        Self {
            secure_link: SecureLink::new(args.encrypted),
            args,
            client,
            tables,
            local,
            restarting: BTreeMap::new(),
            addresses: String::new(),
            overlaps: Overlaps::default(),
            daemon: None,
            listening: Listening::default(),
            listening_due: Instant::now(),
            claim_due: None,
            sync_due: None,
            silent: BTreeSet::new(),
            lost_tasks: LostTasks::default(),
            applied: None,
            ruleset: Ruleset::default(),
            veths,
            with_hairpin: None,
            hardware: String::new(),
            generation: None,
            is_iptables_legacy: iptables::is_legacy(),
            other_firewalls: OtherFirewalls::default(),
            probes: Probes::default(),
            problem: None,
            reporter: Reporter::new(&[Kind::Mesh, Kind::Tunnel]),
            comparison_due: Instant::now(),
        }
    }

    /// Whether any endpoint publishes a port. Otherwise it does not matter where processes of this machine listen.
    fn has_ports(&self) -> bool {
        self.tables.snapshot().network.endpoints().any(|endpoint| !endpoint.ports.is_empty())
    }

    /// One pass.
    async fn check(&mut self) -> Result<()> {
        let standing = self.tables.snapshot().standing();
        self.sync_due =
            (standing == Standing::NotSynced).then(|| self.sync_due.unwrap_or_else(|| Instant::now() + SYNC_PATIENCE));
        if standing == Standing::Disconnected || self.sync_due.is_some_and(|due| Instant::now() < due) {
            return Ok(());
        }
        // Read each time: the node has a new id after it has left and rejoined.
        let daemon = self.client.self_info().await?;
        let me = daemon.id;
        self.daemon = daemon
            .cluster
            .as_ref()
            .map(|cluster| Daemon { advertised: cluster.advertise_addr.ip(), listening: cluster.listen_addr.ip() });
        self.find_restarting_daemons().await;
        // Without a list, the ports of other processes stay theirs.
        let has_ports = self.has_ports();
        if let Some(listening) = has_ports.then(listeners::read).flatten() {
            self.listening = listening;
        }
        let now = Instant::now();
        // The comparison of the links reports that `ip` fails.
        if self.comparison_due <= now
            && let (Ok(addresses), Ok(routes)) = (links::host_addresses(), links::foreign_routes())
        {
            (self.addresses, self.overlaps) = (addresses, Overlaps::find(self.args.default_addr_pool, routes));
        }
        self.secure_link.update(&self.tables);
        let labels = self.labels(me)?;
        // The lists may be incomplete again, or have their first port. The next check follows at once.
        let wanted =
            self.wanted(me, &labels, standing).filter(|wanted| has_ports || wanted.config.published.is_empty());
        let Some(Wanted { is_attached, is_told, subnets, mut config, revision }) = wanted else {
            return Ok(());
        };
        // A node that has left and rejoined is not attached any more.
        if !is_attached {
            self.client.attach(NETWORK, &AttachRequest::default(), None).await?;
            self.claim_due = Some(now + CLAIM_DELAY);
            return Ok(());
        }
        if !subnets.contains_key(&me) || !is_told {
            if self.claim_due.is_some_and(|due| due > now) {
                return Ok(());
            }
            // A new key belongs to a new device, which has no peers and no routes yet.
            self.comparison_due = now;
            return self.claim_subnet(me, &subnets, labels).await;
        }
        self.secure_link.find_answers(&config.remotes);
        config.secured.clone_from(&self.secure_link.answered);
        config.data_path_port = self.args.data_path_port;
        config.has_containers = self.args.docker.is_some() || self.args.docker_api.is_some();
        let services = config.services.keys().copied().collect();
        let failed = self.apply(config)?;
        self.local.set_in_force(services);
        // Other nodes that wait for a change now learn that new connections follow it.
        self.client.report_applied_by_agent(revision, AGENT_NUMBER).await?;
        failed.map_or(Ok(()), Err)
    }

    /// What this node should have. `labels`: see [`Agent::labels`]. None: the tables no longer have this standing.
    fn wanted(&self, me: NodeId, labels: &BTreeMap<String, String>, standing: Standing) -> Option<Wanted> {
        let now = Instant::now();
        let machine = |until: &Instant| if *until > now { Machine::LostDaemon } else { Machine::WithoutDaemon };
        let machines = &self.restarting.iter().map(|(node, until)| (*node, machine(until))).collect();
        let tables = self.tables.snapshot();
        if tables.standing() != standing {
            return None;
        }
        let services = &tables.virtual_services().map(|(address, one)| (address, one.id.clone())).collect();
        let inputs = Inputs {
            me,
            pool: self.args.default_addr_pool,
            is_encrypted: self.args.encrypted,
            has_secure_link: self.secure_link.exists(),
            is_isolated: standing == Standing::Isolated,
            listening: &self.listening,
            table: &tables.network,
            members: &tables.members,
            machines,
            services,
            workers: &tables.workers(),
            lost_ports: &tables.lost_ports().into_iter().map(|lost| (lost.loser.id.as_str(), lost.port)).collect(),
        };
        let (subnets, mut config) = (inputs.subnets(), inputs.config());
        let is_container = |address| subnets.values().any(|subnet| subnet.contains(address));
        config.mtu_max = tables.overlays.all().filter_map(|network| network.spec.mtu).min();
        config.separation = separation::separate(&tables, &self.local.addresses, me, is_container);
        Some(Wanted {
            is_attached: inputs.ingress().is_some(),
            is_told: inputs.gateway(me).is_some_and(|gateway| gateway.labels == *labels),
            subnets,
            config,
            revision: tables.network.revision(),
        })
    }

    /// What the endpoint that claims this node's subnet says of the node.
    fn labels(&self, me: NodeId) -> Result<BTreeMap<String, String>> {
        let has_all = self.applied.as_ref().is_some_and(|before| before.has_secure_link && !before.waits_for_answers());
        let mut labels = self.secure_link.labels(&self.tables, me, has_all);
        labels.insert(ADDRESSES_LABEL.to_owned(), self.addresses.clone());
        if self.args.encrypted {
            labels.insert(KEY_LABEL.to_owned(), wireguard::ensure(TUNNEL)?);
        }
        Ok(labels)
    }

    /// Claims a free subnet, or publishes other labels for this node's own one. The stream then reports it, or a conflict with
    /// another node.
    async fn claim_subnet(
        &self,
        me: NodeId,
        subnets: &BTreeMap<NodeId, Subnet>,
        labels: BTreeMap<String, String>,
    ) -> Result<()> {
        let taken: BTreeSet<_> = subnets.iter().filter(|(node, _)| **node != me).map(|(_, subnet)| *subnet).collect();
        let pool = self.args.default_addr_pool;
        let present = || links::present_subnet(pool).filter(|subnet| !taken.contains(subnet));
        let free = subnets
            .get(&me)
            .copied()
            .or_else(present)
            .or_else(|| pool.free(me, &taken, |subnet| self.overlaps.have(subnet)));
        let subnet = free.context("all subnets are taken: start the agents with a larger --default-addr-pool")?;
        let addresses = vec![format!("{}/24", subnet.gateway())];
        let (task, state) = (Some(GATEWAY.to_owned()), EndpointState::Disabled);
        let gateway = EndpointSpec { task, state, addresses, labels, ..EndpointSpec::default() };
        let request = EndpointsRequest { set: vec![gateway], ..EndpointsRequest::default() };
        self.client.set_endpoints(NETWORK, &request, None).await?;
        tracing::info!("subnet {subnet}");
        Ok(())
    }

    /// Finds nodes whose gossipd has ended, but not their host. Asks while a node is suspect, so that no time is lost when it
    /// is declared down.
    async fn find_restarting_daemons(&mut self) {
        let now = Instant::now();
        let silent: BTreeMap<_, _> = {
            let tables = self.tables.snapshot();
            let silent = tables.members.iter().filter(|one| matches!(one.status, Status::Suspect | Status::Down));
            silent.map(|one| (one.id, one.address)).collect()
        };
        self.restarting.retain(|node, _| silent.contains_key(node));
        let mut probes = JoinSet::new();
        for (node, address) in silent.iter().filter(|(node, _)| !self.silent.contains(*node)) {
            let (node, address) = (*node, *address);
            probes.spawn(async move { refuses_connections(address).await.then_some(node) });
        }
        for node in probes.join_all().await.into_iter().flatten() {
            tracing::info!("node {node} has lost its gossipd: its tasks stay for {} s", RESTART_GRACE.as_secs());
            self.restarting.insert(node, now + RESTART_GRACE);
        }
        self.silent = silent.into_keys().collect();
    }

    /// What keeps tasks of this node from being reached. `error`: that of the last pass.
    fn problem_after(&self, error: Option<Error>) -> Option<Problem> {
        let failed = |error| {
            let what = format!("the published ports of this node are not up to date: {error:#}");
            Problem::new(
                Kind::Mesh,
                what,
                "the services agent tries again every two seconds; correct what the message names",
            )
        };
        let of_config = |config| self.other_firewalls.finding(config).or_else(|| notices::finding(config));
        let pool = self.args.default_addr_pool;
        let found = error.map(failed).or_else(|| self.applied.as_ref().and_then(of_config));
        found.or_else(|| pool::of_other_pool(pool, &self.tables.snapshot())).or_else(|| self.overlaps.finding(pool))
    }

    /// Begins a round of probes if it is due, and tells gossipd what passes and probes have found.
    async fn report(&mut self) {
        let of_tunnels = {
            let tables = self.tables.snapshot();
            if self.probes.is_due() {
                self.probes
                    .next_round(self.applied.as_ref().filter(|_| tables.standing() == Standing::Current), &tables);
            }
            self.probes.finding(self.args.data_path_port, &tables)
        };
        self.reporter.tell(&self.client, self.problem.iter().cloned().chain(of_tunnels).collect()).await;
    }

    /// Sets up links and routes. A step that fails holds back no other step.
    fn apply_links(&mut self, config: &NetworkConfig, own: (Subnet, IpAddr)) -> Result<()> {
        let mut done = links::ensure_bridge(own.0).map(|hardware| self.hardware = hardware);
        let underlay = Underlay::find(own.1, self.daemon);
        let tunnels = underlay.and_then(|found| links::ensure_tunnels(config, self.args.vxlan_id, own.0, found));
        done = done.and(tunnels.map(|mtu| self.local.set_tunnel_mtu(mtu)));
        if config.is_encrypted {
            done = done.and(wireguard::set_peers(config, TUNNEL));
        } else if config.has_secure_link {
            done = done.and(wireguard::set_peers(config, SECURE));
        }
        for link in config.tunnels() {
            done = done.and(links::ensure_entries(config, link));
        }
        done.and(ReturnPaths::read(config).and_then(|present| batch("ip", &present.change(config))))
    }

    /// Whether the firewall needs a look, as another program may have changed it since the last pass. The kernel does not count changes of other tables than
    /// those of nftables, so these are compared at once.
    fn needs_firewall_look(&self) -> bool {
        let Some((config, (subnet, _))) = self.applied.as_ref().and_then(|config| Some((config, config.own?))) else {
            return false;
        };
        if self.is_iptables_legacy {
            // The next pass reports an error.
            let _ = iptables::accept_packets(subnet, config);
        }
        self.other_firewalls.is_due() || !forwards_packets() || generation::generation() != self.generation
    }

    /// Changes what differs from the configuration. Compares it with the kernel's links and routes every [`CHECK_INTERVAL`], and otherwise
    /// with the last configuration only: when a host is gone, connections wait for the new rules. If another program has changed the
    /// firewall, the table is written again then.
    ///
    /// Fails if the tables are not in force. Returns the error of any other step: jobs and `--wait` do not wait for these steps.
    fn apply(&mut self, config: NetworkConfig) -> Result<Option<Error>> {
        let Some(own) = config.own else { return Ok(None) };
        let is_due = self.comparison_due <= Instant::now();
        // Read before the rules: a change that comes meanwhile leads to another pass.
        let mut generation = generation::generation();
        let is_changed = generation != self.generation;
        let are_links_due = is_due || !self.applied.as_ref().is_some_and(|before| before.has_links_of(&config));
        let mut done = forward_packets();
        if are_links_due || is_changed {
            // Before packets come through a new link.
            done = done.and(iptables::accept_packets(own.0, &config));
        }
        if are_links_due {
            done = done.and(self.apply_links(&config, own));
        }
        if done.is_err() {
            self.comparison_due = Instant::now() + RETRY;
        } else if are_links_due {
            self.comparison_due = Instant::now() + CHECK_INTERVAL;
        }
        let is_lost = is_changed && self.ruleset.request_check();
        let is_whole = is_lost || is_due && self.ruleset.needs_check();
        let bridge = separation::bridge(&config.separation, &self.veths.borrow_and_update(), &self.hardware);
        let tables = vec![firewall::table(&config), return_path::table(&config), bridge];
        // Without the bridge, `nft` refuses the tables. The first error names the cause.
        let is_written = match self.ruleset.write(tables, is_whole) {
            Ok(is_written) => is_written,
            Err(error) => return done.and(Err(error)),
        };
        if is_written {
            // Then no other program has changed anything, and there is no reason to look.
            let with_own = generation.map(|before| before.wrapping_add(1));
            if generation::generation() == with_own {
                generation = with_own;
            }
        }
        if is_lost || self.applied.as_ref() != Some(&config) {
            // Without the table, packets went elsewhere.
            let before = self.applied.as_ref().filter(|_| !is_lost);
            self.lost_tasks.update(before, &config);
            flows::forget_stale(before, &config);
            notices::log(self.applied.as_ref(), &config);
            self.applied = Some(config);
        }
        self.lost_tasks.end_connections();
        self.generation = generation;
        if is_due || is_changed || self.other_firewalls.is_due() {
            self.other_firewalls.look(is_changed);
        }
        let interfaces = (veths::interfaces(), self.veths.borrow().clone());
        if are_links_due || self.with_hairpin.as_ref() != Some(&interfaces) {
            let allowed = links::allow_hairpin();
            self.with_hairpin = allowed.is_ok().then_some(interfaces);
            done = done.and(allowed);
        }
        Ok(done.err())
    }
}

/// Whether a host runs, but no process listens at this address.
async fn refuses_connections(address: SocketAddr) -> bool {
    let connected = timeout(REFUSAL_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Whether this machine forwards packets. The reload of a firewall may end that.
fn forwards_packets() -> bool {
    std::fs::read_to_string(FORWARDING).is_ok_and(|value| value.trim() == "1")
}

/// Lets this machine forward packets, as Docker does.
fn forward_packets() -> Result<()> {
    if forwards_packets() {
        return Ok(());
    }
    // Else this machine would forward packets between all its networks.
    if run_line("iptables -w -P FORWARD DROP").is_err() {
        tracing::warn!("this machine now forwards packets between its networks, as there is no iptables to stop it");
    }
    tracing::info!("sysctl net.ipv4.ip_forward=1");
    std::fs::write(FORWARDING, "1").with_context(|| format!("cannot write {FORWARDING}"))
}

/// Removes everything that the agent has set up on this machine. Returns what was there.
pub(crate) fn cleanup() -> Vec<String> {
    let _ = return_path::remove();
    let mut removed = [links::remove(), names_link::remove()].concat();
    for table in
        [format!("inet {}", config::TABLE), format!("inet {}", return_path::TABLE), format!("bridge {}", config::TABLE)]
    {
        if run_line(&format!("nft delete table {table}")).is_ok() {
            removed.push(format!("nftables table {table}"));
        }
    }
    removed.extend(iptables::remove().iter().map(|chain| format!("rule in {chain}")));
    removed
}
