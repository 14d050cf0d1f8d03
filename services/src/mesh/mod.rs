//! The network agent: a port that a task publishes is reachable on every node, wherever the task runs.
//!
//! The agent is a reconciliation loop. Each pass computes what this machine needs from gossipd's event stream ([`wanted`]), reads what
//! the kernel has, and changes the difference. So it also repairs what it missed while it was not running, and changes by
//! hand. Nothing is removed when it ends: connections go on. `--cleanup` removes everything. If only tasks of other nodes
//! have changed, it writes just their rules ([`computed`]).
//!
//! | module | part |
//! |---|---|
//! | [`wanted`], [`config`] | the configuration that this machine should have (pure), and its data |
//! | [`port_owners`] | which service gets a port that several services publish |
//! | [`computed`], [`targets`] | the parts of it that the next pass need not compute again |
//! | [`surroundings`], [`silent_nodes`] | what gossipd does not tell: this machine, and machines without a daemon |
//! | [`kernel`] | compares the configuration with the kernel, through the modules below |
//! | [`upkeep`] | all of that beside the tables, on other threads |
//! | [`links`], [`device`], [`vxlan`], [`wireguard`], [`underlay`] | bridge, tunnel devices, routes |
//! | [`firewall`] | published ports and virtual addresses, in nftables |
//! | [`containers`], [`addresses`] | the containers of all nodes, by network |
//! | [`separation`], [`veths`] | which containers reach each other, and their interfaces |
//! | [`admission`] | only members enter the tunnel |
//! | [`unpublished`] | closes the other ports of containers |
//! | [`boot`] | the rules until the agent runs |
//! | [`names`] | the way to the name server of containers |
//! | [`secure_link`], [`pair`], [`trials`], [`keys`] | encryption: its device, the decision for each pair of nodes (pure), its probes, its key |
//! | [`packet_sizes`] | running tasks follow the MTU of the tunnels |
//! | [`sweeps`], [`flow`], [`flows`], [`lost_tasks`] | connections to tasks that are gone |
//! | [`worker`], [`confirmations`] | work on other threads; when gossipd learns that a change is applied |
//! | [`return_path`] | replies to clients that have asked another node |
//! | [`table`], [`ruleset`] | tables of nftables as data, and those that this agent has written |
//! | [`task_changes`], [`transaction`], [`nf_tables`] | tasks that start and end, written without `nft` |
//! | [`iptables`], [`forward_rules`] | rules among those of Docker, ufw and the operator |
//! | [`other_firewalls`], [`narrow_rules`] | find firewalls of other programs that drop packets of the mesh, or would drop them after the switch to encryption |
//! | [`pool`] | the address pool beside other networks and other pools |
//! | [`probes`] | tests the tunnels |
//! | [`notices`] | the log, and findings of the configuration |
//! | [`netlink`] | talks to nftables without a program: whether the firewall has changed, what a set has, and transactions |
//!
//! # A machine that goes silent
//! Its tasks leave the table at once, and open connections to them end later ([`lost_tasks`]).
//! A host that refuses connections has lost its gossipd only. Its tasks stay for some seconds ([`silent_nodes`]).
//!
//! # A busy machine
//! Programs other than `nft -f` run on [workers](worker). A rule that needs one of them is left out until it has ended, and all other rules are
//! written: a new port needs the list of the sockets, and the tasks of a new node need its route. No change is confirmed meanwhile.
//! Only the first pass, and a pass that gives this node a device, wait for programs.
//!
//! # A restart of gossipd
//! gossipd that has just started knows the tasks of its own node only. Until it has compared its lists with other nodes, this
//! machine keeps the configuration that it has, for [`SYNC_PATIENCE`] at most. A node that hears no other node uses its own tasks, if it has any.
//!
//! # What the event stream does not tell
//! * Another program may delete or replace the rules of the firewall. The agent looks every [`POLL_INTERVAL`] whether there was any change.
//! * A process of this machine may begin to listen on a published port. The port is its own from then on. The agent looks for such processes
//!   ([`surroundings`]).
//!
//! # Making a change
//! To change the rules that lead to tasks, change `firewall` for `nft`, and `task_changes` for netlink; a test compares both in the kernel.
//! A further program runs on a `Worker` in `upkeep` or `surroundings`, never on the thread of the rules. A new input goes into `wanted` or
//! `containers`. If tasks of other nodes have it, also change `update` in `computed`, and the random changes of its test.

mod addresses;
mod admission;
mod boot;
mod computed;
mod config;
mod confirmations;
mod containers;
pub(crate) mod device;
mod firewall;
pub(crate) mod flow;
mod flows;
mod forward_rules;
mod iptables;
mod kernel;
mod keys;
mod links;
mod lost_tasks;
mod names;
mod narrow_rules;
mod netlink;
mod nf_tables;
mod notices;
mod other_firewalls;
mod packet_sizes;
mod pair;
mod pool;
pub(crate) mod port_owners;
mod probes;
mod return_path;
mod ruleset;
mod secure_link;
mod separation;
mod silent_nodes;
mod surroundings;
mod sweeps;
mod table;
mod targets;
mod task_changes;
mod transaction;
mod trials;
mod underlay;
mod unpublished;
mod upkeep;
mod veths;
mod vxlan;
mod wanted;
mod wireguard;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use gossipd::api::{AttachRequest, EndpointSpec, EndpointsRequest};
use gossipd::client::{Client, Standing};
use gossipd::record::NodeId;
use gossipd::record::network::EndpointState;
use gossipd_core::reserved::{ADDRESSES_LABEL, GATEWAY, KEY_LABEL};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::admission::Sources;
use self::computed::{Computed, Own};
use self::config::{NetworkConfig, SECURE, TUNNEL};
use self::confirmations::Confirmations;
use self::kernel::Kernel;
use self::keys::Keys;
use self::port_owners::PortOwners;
use self::probes::Probes;
use self::secure_link::SecureLink;
use self::silent_nodes::SilentNodes;
use self::surroundings::Surroundings;
use self::underlay::Daemon;
use self::veths::Veths;
use self::wanted::Settings;
use self::worker::Progress;
use crate::args::AgentArgs;
use crate::cluster::report::Reporter;
use crate::cluster::stamps::Stamp;
use crate::cluster::{SharedTables, Tables};
use crate::engine::Docker;
use crate::host::local::Local;
use crate::host::metrics::MESH_PASSES;
use crate::host::pace::Pace;
use crate::host::tools::LastError;
use crate::model::net::Subnet;
use crate::model::problem::{Kind, Problem};
use crate::model::protocol::{AGENT_NUMBER, NETWORK};

pub(crate) use self::boot::close_networks;
pub(crate) use self::kernel::cleanup;

/// In a flood of changes, those within this time are applied together.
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
/// Longest wait for the first sync of gossipd. None of the other nodes may run.
const SYNC_PATIENCE: Duration = Duration::from_secs(10);

/// What the mesh shares with the other parts of the agent.
pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) tables: SharedTables,
    pub(crate) local: Local,
    /// None: this node runs no containers.
    pub(crate) docker: Option<Docker>,
}

/// State between two passes.
struct Agent {
    args: AgentArgs,
    shared: Shared,
    surroundings: Surroundings,
    silent_nodes: SilentNodes,
    sources: Sources,
    secure_link: SecureLink,
    keys: Keys,
    /// What the last pass has applied changes the labels of this node.
    has_new_labels: bool,
    kernel: Kernel,
    computed: Computed,
    port_owners: PortOwners,
    /// None: the last pass has not put all into force.
    in_force: Option<InForce>,
    confirmations: Confirmations,
    probes: Probes,
    /// See [`NetworkConfig::keeps_former_names_address`]. The firewall is read at the start.
    keeps_former_names_address: bool,
    /// See [`NetworkConfig::guards_ports`]. It counts until the engine has answered.
    has_guarded_ports: bool,
    /// When this node may claim a subnet: the other nodes' claims have arrived by then.
    claim_due: Option<Instant>,
    /// When this node goes on although gossipd has not synced.
    sync_due: Option<Instant>,
    /// What the last pass has found.
    problem: Option<Problem>,
    reporter: Reporter,
}

/// What the configuration in the kernel follows from.
#[derive(Clone, Copy)]
struct InForce {
    read: Stamp,
    me: NodeId,
}

/// What follows from gossipd's tables at one time.
enum Step {
    /// Enter the network for overlay subnets. A node that has left and rejoined is not attached any more.
    Attach,
    /// Claim a subnet beside these, or publish other labels for it.
    Claim(BTreeMap<NodeId, Subnet>),
    /// `is_partial`: it leaves out ports or tasks that wait for a worker.
    Apply { config: Box<NetworkConfig>, is_partial: bool },
}

/// Runs the agent until `end`, which interrupts no pass.
///
/// # Errors
/// That of `end`.
pub(crate) async fn run_agent(shared: Shared, args: AgentArgs, end: impl Future<Output = Result<()>>) -> Result<()> {
    let mut changes = shared.tables.changes();
    let mut urgent_changes = shared.tables.changes_beside_registers();
    let guard = shared.docker.as_ref().map(|docker| Arc::clone(&docker.guard)).unwrap_or_default();
    let mut guard_changes = guard.is_needed.subscribe();
    let mut agent = Agent::new(shared, args);
    let mut end = std::pin::pin!(end);
    let mut last_error = LastError::default();
    let mut confirmation_error = LastError::default();
    let mut due = Instant::now() + CHECK_INTERVAL;
    let mut poll_due = Instant::now() + POLL_INTERVAL;
    // When the changes of the tables are looked at, and the time of the last look.
    let mut news_due: Option<Instant> = None;
    let mut looked = Instant::now();
    let mut pace = Pace::new(BATCH_DELAY);
    loop {
        let has_news = news_due.take_if(|at| *at <= Instant::now()).is_some();
        if has_news {
            looked = Instant::now();
            urgent_changes.mark_unchanged();
            changes.mark_unchanged();
            if !agent.follow_news() {
                due = Instant::now();
            }
        }
        let has_new_sources = agent.sources.refresh(&agent.shared.client, &agent.shared.tables).await;
        let is_due = has_new_sources || due <= Instant::now();
        if is_due {
            due = Instant::now() + CHECK_INTERVAL;
        }
        // Without a snapshot, this node is in no cluster yet.
        if is_due && agent.shared.tables.snapshot().is_synced() {
            let done = agent.check().await;
            MESH_PASSES.count(if done.is_ok() { "done" } else { "failed" });
            if last_error.record(&done) {
                due = Instant::now() + RETRY;
            }
            agent.problem = agent.problem_after(done.err());
            let soon = agent.silent_nodes.changes().chain(&agent.claim_due).chain(&agent.sync_due);
            due = soon.copied().filter(|at| *at > Instant::now()).fold(due, Instant::min);
        }
        if has_news {
            pace.spend(looked);
        }
        if confirmation_error.record(&agent.confirm().await) {
            due = due.min(Instant::now() + RETRY);
        }
        agent.report().await;

        tokio::select! {
            Ok(()) = urgent_changes.changed() => {
                let soon = pace.pause().unwrap_or_else(Instant::now);
                news_due = Some(news_due.map_or(soon, |earlier| earlier.min(soon)));
            }
            Ok(()) = changes.changed(), if news_due.is_none() => {
                news_due = Some((Instant::now() + BATCH_DELAY).max(looked + REGISTERS_DELAY));
            }
            () = sleep_until(news_due.map_or(due, |at| at.min(due))) => {}
            () = sleep_until(poll_due) => {
                poll_due = Instant::now() + POLL_INTERVAL;
                if agent.needs_pass() {
                    due = Instant::now();
                }
            }
            needs_pass = agent.kernel.next() => if needs_pass { due = Instant::now() },
            needs_pass = agent.surroundings.next() => if needs_pass { due = Instant::now() },
            Ok(()) = guard_changes.changed() => due = Instant::now(),
            ended = &mut end => return ended,
        }
    }
}

fn own<'a>(
    me: NodeId,
    args: &AgentArgs,
    secure_link: &SecureLink,
    surroundings: &'a Surroundings,
    silent_nodes: &SilentNodes,
) -> Own<'a> {
    Own {
        me,
        pool: args.default_addr_pool,
        is_encrypted: args.encrypted,
        has_secure_link: secure_link.exists(),
        listening: &surroundings.listening,
        machines: silent_nodes.machines(),
    }
}

/// A label of the endpoint that claims this node's subnet. It has the last state of what the agent cannot read at its start.
fn told(tables: &SharedTables, label: &str) -> Option<String> {
    let tables = tables.snapshot();
    tables.index.gateways_of(&tables.network, tables.own()?.id).find_map(|gateway| gateway.labels.get(label).cloned())
}

impl Shared {
    /// Whether it matters where processes of this machine listen: one may be a name server, or have a published port.
    fn listeners_matter(&self) -> bool {
        self.docker.is_some() || self.tables.snapshot().index.ports().next().is_some()
    }
}

impl Agent {
    fn new(shared: Shared, args: AgentArgs) -> Self {
        let (found, veths) = watch::channel(Veths::new());
        if let Some(docker) = &shared.docker {
            tokio::spawn(docker.clone().find_guard());
            tokio::spawn(packet_sizes::follow(docker.clone(), shared.local.clone()));
            tokio::spawn(veths::follow(docker.clone(), shared.tables.clone(), found));
        }
        Self {
            surroundings: Surroundings::new(),
            silent_nodes: SilentNodes::default(),
            sources: Sources::default(),
            secure_link: SecureLink::new(&args),
            keys: Keys::new(&args.state_dir),
            has_new_labels: false,
            kernel: Kernel::new(shared.local.clone(), veths),
            computed: Computed::default(),
            port_owners: PortOwners::load(&args.state_dir),
            in_force: None,
            confirmations: Confirmations::default(),
            probes: Probes::default(),
            keeps_former_names_address: shared.docker.is_some()
                && names::is_former_address_named(iptables::all_tables()),
            has_guarded_ports: shared.docker.is_some() && unpublished::is_in_kernel(),
            claim_due: None,
            sync_due: None,
            problem: None,
            reporter: Reporter::new(&[Kind::Mesh, Kind::Tunnel]),
            args,
            shared,
        }
    }

    /// Whether something has changed that the event stream does not tell.
    fn needs_pass(&mut self) -> bool {
        self.surroundings.watch_listeners(|| self.shared.listeners_matter());
        // A device has to know its peers first.
        let has_passed = !self.kernel.changes_links() && self.secure_link.probe();
        self.kernel.needs_look() | self.has_lost_device() | has_passed | std::mem::take(&mut self.has_new_labels)
    }

    /// Whether the WireGuard device is gone, as after a crash of `wireguard-go`, or has another key. The next pass sets it up again.
    fn has_lost_device(&mut self) -> bool {
        let is_lost = self.keys.refresh(if self.args.encrypted { TUNNEL } else { SECURE }, self.kernel.key());
        if is_lost {
            self.kernel.request_comparison();
        }
        is_lost
    }

    /// Applies news without a whole pass, if it concerns only tasks of other nodes. Returns whether it has done so.
    fn follow_news(&mut self) -> bool {
        let Some(in_force) = self.in_force.take() else { return false };
        let tables = self.shared.tables.snapshot();
        let (revision, read) = (tables.network.revision(), tables.stamps.latest);
        // The addresses and the interfaces of this node's containers change with their records.
        if tables.own_stamp() > Some(in_force.read) {
            return false;
        }

        // Much news does not concern the mesh at all, such as the claim of another node.
        let config = (tables.stamps.mesh > in_force.read).then(|| self.with_other_tasks(&tables, in_force));
        drop(tables);
        if let Some(config) = config {
            if !config.is_some_and(|config| self.kernel.apply_tasks(config)) {
                return false;
            }
            MESH_PASSES.count("done");
            self.problem = self.problem_after(None);
        }
        self.in_force = Some(InForce { read, ..in_force });
        self.confirmations.add(revision, self.progress());
        true
    }

    /// That of the workers for which a confirmation waits.
    fn progress(&self) -> Vec<Progress> {
        [self.kernel.progress(), vec![self.surroundings.progress()]].concat()
    }

    /// Other nodes that wait for a change learn that new connections follow it.
    async fn confirm(&mut self) -> Result<()> {
        if let Some(revision) = self.confirmations.take_due(&self.progress()) {
            self.shared.client.report_applied_by_agent(revision, AGENT_NUMBER).await?;
        }
        Ok(())
    }

    /// The configuration that is in force, with the present tasks of other nodes. None: that needs a whole pass.
    fn with_other_tasks(&mut self, tables: &Tables, InForce { read, me }: InForce) -> Option<NetworkConfig> {
        if self.surroundings.note_ports(tables) {
            return None;
        }
        let own = own(me, &self.args, &self.secure_link, &self.surroundings, &self.silent_nodes);
        self.computed.update(tables, own, &mut self.port_owners, (self.kernel.applied()?, read))
    }

    /// A whole pass.
    async fn check(&mut self) -> Result<()> {
        self.in_force = None;
        let standing = self.shared.tables.snapshot().standing();
        self.sync_due =
            (standing == Standing::NotSynced).then(|| self.sync_due.unwrap_or_else(|| Instant::now() + SYNC_PATIENCE));
        if standing == Standing::Disconnected || self.sync_due.is_some_and(|due| Instant::now() < due) {
            return Ok(());
        }
        // Read each time: the node has a new id after it has left and rejoined.
        let own = self.shared.client.self_info().await?;
        let (me, cluster) = (own.id, own.cluster.as_ref());
        let daemon = cluster
            .map(|cluster| Daemon { advertised: cluster.advertise_addr.ip(), listening: cluster.listen_addr.ip() });
        self.silent_nodes.ask(&self.shared.tables.snapshot().members).await;
        self.look_at_machine(me).await;
        let labels = self.labels(me)?;
        let tables = self.shared.tables.snapshot();
        // The lists may be incomplete again. The next pass follows at once.
        if tables.standing() != standing {
            return Ok(());
        }
        // For a name server of the machine, the first pass and `needs_pass` read the sockets often enough.
        let is_first = self.kernel.applied().is_none() && self.shared.listeners_matter();
        if is_first {
            self.surroundings.order_listeners();
        }
        self.surroundings.note_ports(&tables);
        if is_first {
            // All ports are unchecked, and to leave them out would close those that the last process has published.
            self.surroundings.finish_listeners().await;
        }
        let step = self.step(&tables, me, &labels);
        let revision = tables.network.revision();
        let read = tables.stamps.latest;
        // While a snapshot is held, the next change has to copy the tables.
        drop(tables);
        match step {
            Step::Attach => {
                self.shared.client.attach(NETWORK, &AttachRequest::default(), None).await?;
                self.claim_due = Some(Instant::now() + CLAIM_DELAY);
                Ok(())
            }
            Step::Claim(_) if self.claim_due.is_some_and(|due| due > Instant::now()) => Ok(()),
            Step::Claim(subnets) => self.claim_subnet(me, &subnets, labels).await,
            Step::Apply { mut config, is_partial } => {
                let guard = self.shared.docker.as_ref().map(|docker| &docker.guard);
                config.guards_ports =
                    guard.and_then(|guard| *guard.is_needed.borrow()).unwrap_or(self.has_guarded_ports);
                let services = config.services.keys().copied().collect();
                let applied = self.kernel.apply(*config, daemon).await;
                self.port_owners.store();
                let failed = applied?;
                self.shared.local.set_in_force(services);
                if let Some(guard) = guard {
                    guard.is_in_force.send_replace(self.kernel.applied().is_some_and(|applied| applied.guards_ports));
                }
                if !is_partial && !self.kernel.changes_links() {
                    self.confirmations.add(revision, self.progress());
                    self.in_force = failed.is_none().then_some(InForce { read, me });
                }
                self.has_new_labels = self.labels(me)? != labels;
                failed.map_or(Ok(()), Err)
            }
        }
    }

    /// Brings the routes of other programs and the WireGuard device up to date. Only the first pass waits for lists.
    async fn look_at_machine(&mut self, me: NodeId) {
        let is_first = self.kernel.applied().is_none();
        if self.kernel.is_comparison_due() {
            self.surroundings.read_routes(self.args.default_addr_pool, is_first).await;
        }
        self.has_lost_device();
        self.secure_link.update(&self.shared.tables, me, &mut self.keys, &self.kernel);
    }

    /// What this node has to do. `labels`: see [`Agent::labels`].
    fn step(&mut self, tables: &Tables, me: NodeId, labels: &BTreeMap<String, String>) -> Step {
        let excluded = self.port_owners.decide(tables, me);
        let inputs =
            own(me, &self.args, &self.secure_link, &self.surroundings, &self.silent_nodes).inputs(tables, excluded);
        if inputs.ingress().is_none() {
            return Step::Attach;
        }
        let subnets = inputs.subnets();
        if !subnets.contains_key(&me) || inputs.gateway(me).is_none_or(|gateway| gateway.labels != *labels) {
            return Step::Claim(subnets);
        }
        let remotes = inputs.remotes(&subnets);
        let (secured, encryption) = self.secure_link.decide(&inputs, &subnets, self.kernel.mtus());
        let settings = Settings {
            data_path_port: self.args.data_path_port,
            vxlan_id: self.args.vxlan_id,
            sources: self.sources.known.clone(),
            has_containers: self.shared.docker.is_some(),
            keeps_former_names_address: self.keeps_former_names_address,
            mtu_max: tables.overlays.all().filter_map(|network| network.spec.mtu).min(),
            secured,
            encryption,
            unrouted: self.kernel.unrouted(&remotes),
            unchecked: self.surroundings.unchecked_ports(),
        };
        let is_partial = !settings.unrouted.is_empty() || !settings.unchecked.is_empty();
        let config = Box::new(self.computed.whole(tables, &inputs, settings, &self.shared.local.addresses));
        Step::Apply { config, is_partial }
    }

    /// What the endpoint that claims this node's subnet says of the node.
    fn labels(&mut self, me: NodeId) -> Result<BTreeMap<String, String>> {
        let mut labels = self.secure_link.labels(&self.shared.tables, &self.kernel);
        let told = |label| told(&self.shared.tables, label);
        let addresses = self.surroundings.addresses.clone().or_else(|| told(ADDRESSES_LABEL));
        labels.insert(ADDRESSES_LABEL.to_owned(), addresses.unwrap_or_default());
        if self.args.encrypted {
            labels.insert(KEY_LABEL.to_owned(), self.keys.ensure(TUNNEL, me, || told(KEY_LABEL))?);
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
        let mut own = subnets.get(&me).copied();
        if own.is_none() {
            // Another subnet would end the tasks of this node, and could overlap its routes.
            own = links::present_subnet(pool)?.filter(|subnet| !taken.contains(subnet));
            ensure!(
                own.is_some() || self.surroundings.addresses.is_some(),
                "'ip' does not list the routes of this machine"
            );
        }
        let new = || {
            let tables = self.shared.tables.snapshot();
            let running = tables.members.iter().filter(|member| member.status.is_up()).map(|member| member.id);
            let rivals = running.filter(|node| !subnets.contains_key(node)).collect();
            pool.free(me, &rivals, &taken, |subnet| self.surroundings.overlaps.have(subnet))
        };
        let subnet =
            own.or_else(new).context("all subnets are taken: start the agents with a larger --default-addr-pool")?;
        let addresses = vec![format!("{}/24", subnet.gateway())];
        let (task, state) = (Some(GATEWAY.to_owned()), EndpointState::Disabled);
        let gateway = EndpointSpec { task, state, addresses, labels, ..EndpointSpec::default() };
        let request = EndpointsRequest { set: vec![gateway], ..EndpointsRequest::default() };
        self.shared.client.set_endpoints(NETWORK, &request, None).await?;
        tracing::info!("subnet {subnet}");
        Ok(())
    }

    /// What keeps tasks of this node from being reached. `error`: that of the last pass.
    fn problem_after(&self, error: Option<Error>) -> Option<Problem> {
        let failed = |error| {
            let what = format!("the published ports of this node are not up to date: {error:#}");
            Problem::new(
                Kind::Mesh,
                what,
                "correct the cause of this error; the services agent tries again every two seconds",
            )
        };
        let pool = self.args.default_addr_pool;
        let found = error.map(failed).or_else(|| self.kernel.finding());
        found
            .or_else(|| pool::of_other_pool(pool, &self.shared.tables.snapshot()))
            .or_else(|| self.surroundings.overlaps.finding(pool))
    }

    /// Begins a round of probes if it is due, and tells gossipd what passes and probes have found.
    async fn report(&mut self) {
        let of_tunnels = {
            let tables = self.shared.tables.snapshot();
            if self.probes.is_due() {
                let can_test = tables.standing() == Standing::Current && !self.kernel.changes_links();
                self.probes.next_round(self.kernel.applied().filter(|_| can_test), &tables);
            }
            self.probes.finding(self.args.data_path_port, &tables)
        };
        self.reporter.tell(&self.shared.client, self.problem.iter().cloned().chain(of_tunnels).collect()).await;
    }
}
