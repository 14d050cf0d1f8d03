//! The attached containers of this node. Each running one has an endpoint, from the moment before it starts: its first connections need the
//! rules of all nodes.
//!
//! The agent chooses their addresses, as those of tasks. A container that a client starts gets a new one. One that the engine restarts by itself
//! keeps it, so the address stays reserved for [`RESTART_GRACE`].
//!
//! A new address needs a new connection to the engine's network, for which Docker 25 to 28 take no hardware address. So a container that wants one
//! gets its IP address when it is created, and keeps it while no other container has taken it.

mod local_names;
mod namespace;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow};
use gossipd::api::EndpointsRequest;
use gossipd::client::Client;
use gossipd::record::NodeId;
use gossipd_core::reserved::TASK_LABEL;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::report::Reporter;
use crate::cluster::{SharedTables, Tables};
use crate::engine::Docker;
use crate::engine::api::Engine as _;
use crate::engine::containers::{Connection, Container, Listed, NetworkSettings, Phase};
use crate::host::addresses::Held;
use crate::host::local::Local;
use crate::host::tools::LastError;
use crate::model::attached::{Attached, Overlays};
use crate::model::net::{Pool, Subnet};
use crate::model::network::DOCKER_NETWORK;
use crate::model::problem::{Kind, Problem};
use crate::model::protocol::NETWORK;

/// How long the address of a container that has ended stays its own, and how long the engine may be silent until all have ended.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// How long a start waits for the agents of all nodes.
const MESH_WAIT: Duration = Duration::from_secs(5);
/// Interval of asking the engine for its containers. Its events come at once.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request waits for this node's subnet. A node that has just joined has none.
const PLACE_WAIT: Duration = Duration::from_secs(15);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(100);

/// A container whose address nothing else may get.
#[derive(Debug)]
struct Kept {
    held: Held,
    /// A request is about to start it, or to connect it.
    is_starting: bool,
    /// When that has changed. Earlier lists of the engine say nothing about it.
    changed: Instant,
    ended: Option<Instant>,
}

/// The attached containers of this node, and the ways to change them.
#[derive(Debug, Clone)]
pub(crate) struct OwnAttached {
    client: Client,
    docker: Docker,
    tables: SharedTables,
    /// By id.
    kept: Arc<Mutex<BTreeMap<String, Kept>>>,
    local: Local,
}

/// A container has its endpoint, whether it runs or not, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Starting {
    own: OwnAttached,
    id: String,
}

impl Drop for Starting {
    fn drop(&mut self) {
        if let Some(kept) = self.own.lock().get_mut(&self.id) {
            (kept.is_starting, kept.changed) = (false, Instant::now());
        }
        self.own.docker.happened().attached.notify_one();
    }
}

/// The address of a container that should keep its connection to the engine's network, and with it its hardware address.
fn address_to_keep(container: &Container, overlays: &Overlays, subnet: Subnet) -> Option<IpAddr> {
    let is_kept = overlays.mac_address().is_some() && container.overlays().as_ref() == Some(overlays);
    container.network_settings.own()?.wanted_address().filter(|address| is_kept && subnet.has(*address))
}

impl Kept {
    /// Whether a list that was asked for at this time may not know the present state.
    fn is_newer(&self, asked: Instant) -> bool {
        self.is_starting || self.changed > asked
    }
}

impl OwnAttached {
    pub(crate) fn new(client: Client, docker: Docker, tables: SharedTables, local: Local) -> Self {
        Self { client, docker, tables, kept: Arc::default(), local }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node and its subnet, as soon as the mesh has claimed a subnet.
    async fn place(&self) -> (NodeId, Subnet) {
        let mut changes = self.tables.changes();
        let find = |tables: &Tables| tables.own().and_then(|own| Some((own.id, tables.subnet(own.id)?)));
        loop {
            if let Some(place) = find(&self.tables.snapshot()) {
                return place;
            }
            // The sender lives as long as the tables.
            let _ = changes.changed().await;
        }
    }

    /// Creates the engine's network, unless it is there. Returns this node, its subnet, and the addresses that containers have.
    ///
    /// # Errors
    /// The engine refuses, or this node has no subnet.
    pub(crate) async fn ensure_network(&self) -> Result<(NodeId, Subnet, BTreeSet<IpAddr>)> {
        let place = timeout(PLACE_WAIT, self.place()).await.ok();
        let (me, subnet) = place.context("this node has no subnet for containers yet: try again")?;
        let of_engine = self.docker.ensure_network(subnet).await?;
        Ok((me, subnet, self.tables.snapshot().used_addresses(of_engine)))
    }

    /// Creates the engine's network before a container waits for it: the engine runs `iptables` dozens of times, and the mesh then checks
    /// its own rules. After a failure, the first container tries again, and reports the error.
    pub(crate) async fn prepare_network(self) {
        self.local.wait_for_links().await;
        if self.docker.network(DOCKER_NETWORK).await.is_err() {
            let _ = self.ensure_network().await;
        }
    }

    // ---- changes of one container ------------------------------------------------------------------------------------

    /// Puts a container into these overlay networks. If it runs, or `starts` next, it has its address and its endpoint on all nodes before.
    ///
    /// # Errors
    /// The engine refuses.
    pub(crate) async fn attach(
        &self,
        container: &Container,
        overlays: &Overlays,
        starts: bool,
    ) -> Result<Option<Starting>> {
        let (node, subnet, used) = self.ensure_network().await?;
        let runs = container.state.status.lives();
        if !runs && !starts {
            return self.docker.attach(container, overlays, None).await.map(|()| None);
        }
        let present = container.network_settings.own().and_then(Connection::address);
        let (id, name) = (container.id.clone(), container.name().to_owned());
        // The container has another text from now on.
        self.lock().remove(&id);
        let (addresses, membership) = (&self.local.addresses, &overlays.membership);
        let same = address_to_keep(container, overlays, subnet).filter(|_| !runs);
        let same = same.and_then(|address| addresses.take(address, &used, membership));
        let is_connected = same.is_some();
        let held = match (same, present.filter(|address| runs && subnet.has(*address))) {
            (Some(held), _) => held,
            (None, Some(address)) => addresses.hold(address, membership),
            (None, None) => addresses.choose(subnet, &used, membership)?,
        };
        let address = held.address;
        self.lock().insert(id.clone(), Kept { held, is_starting: true, changed: Instant::now(), ended: None });
        let starting = Starting { own: self.clone(), id: id.clone() };
        let hostname = container.config.hostname.clone();
        let set = vec![Attached { node, id, name, hostname, address, overlays: overlays.clone() }.endpoint()];
        let request = EndpointsRequest { set, ..EndpointsRequest::default() };
        if let Err(error) = self.client.set_endpoints(NETWORK, &request, Some(MESH_WAIT)).await {
            // The endpoint is published again later.
            tracing::warn!("container {}: {error:#}", container.name());
        }
        if !is_connected {
            self.docker.attach(container, overlays, Some(address)).await?;
        }
        Ok(Some(starting))
    }

    // ---- all containers ----------------------------------------------------------------------------------------------

    /// The overlay networks of the containers of this node, also of the stopped containers. These have no endpoints.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(crate) async fn needed_networks(&self) -> Result<BTreeSet<String>> {
        let (listed, mut needed) = (self.docker.containers("network", DOCKER_NETWORK, true).await?, BTreeSet::new());
        for one in listed.iter().filter(|container| !container.labels.contains_key(TASK_LABEL)) {
            let overlays = match self.docker.container(&one.id).await {
                Ok(container) => container.overlays(),
                Err(_) if self.docker.is_gone(&one.id).await => None,
                Err(error) => return Err(error),
            };
            needed.extend(overlays.iter().flat_map(|overlays| overlays.membership.networks()).map(str::to_owned));
        }
        Ok(needed)
    }

    /// Keeps the endpoints of all containers until the program ends. `pools`: the addresses of tasks and of services.
    pub(crate) async fn keep_endpoints(&self, pools: [Pool; 2]) -> ! {
        let last = Pass::default();
        let (found, error) = (last.found.subscribe(), last.namespace_error.clone());
        tokio::select! {
            never = self.follow_containers(last) => never,
            never = self.keep_namespaces(pools, found, error) => never,
        }
    }

    async fn follow_containers(&self, mut last: Pass) -> ! {
        let mut last_error = LastError::default();
        let (mut report, mut failed_since) = (Reporter::new(&[Kind::Attached]), None);
        loop {
            let done = self.look(self.place().await, &mut last).await;
            failed_since = last_error.record(&done).then(|| failed_since.unwrap_or_else(Instant::now));
            // A container that ends in the middle of a look is no problem.
            let lasting = done.err().filter(|_| failed_since.is_some_and(|since| since.elapsed() >= POLL_INTERVAL));
            report.tell(&self.client, lasting.iter().map(problem).collect()).await;
            let _ = timeout(POLL_INTERVAL, self.docker.happened().attached.notified()).await;
            sleep(PAUSE).await;
        }
    }

    /// Compares the containers with their endpoints.
    async fn look(&self, (me, subnet): (NodeId, Subnet), last: &mut Pass) -> Result<()> {
        let asked = Instant::now();
        match self.running(me, &last.running).await {
            Ok(running) => (last.running, last.failed_since) = (running, None),
            // The scheduler tells of it.
            Err(_) if last.failed_since.get_or_insert(asked).elapsed() < RESTART_GRACE => return Ok(()),
            Err(_) => last.running.clear(),
        }
        let request = self.compare(me, asked, &last.running);
        let mut published = Ok(());
        if request != EndpointsRequest::default() {
            published = self.client.set_endpoints(NETWORK, &request, None).await.map(drop).map_err(Into::into);
        }
        // No step holds up the next one.
        let moved = self.move_to(subnet, last).await;
        last.found.send_replace(last.running.clone());
        let set_up = last.namespace_error.borrow().as_ref().map_or(Ok(()), |error| Err(anyhow!("{error:#}")));
        published.and(moved).and(set_up)
    }

    /// After a conflict over its subnet, or in another cluster, this node has another one. The engine replaces its network when that is empty.
    async fn move_to(&self, subnet: Subnet, last: &mut Pass) -> Result<()> {
        let is_old = |container: &mut Running| !subnet.has(container.attached.address);
        let mut done = Ok(());
        for one in last.running.extract_if(.., is_old) {
            match self.docker.detach(&one.container).await {
                Ok(()) => last.moving.push(one),
                Err(error) => done = Err(one.failed(error)),
            }
        }
        // The network is not empty.
        done?;
        let mut done = Ok(());
        for one in std::mem::take(&mut last.moving) {
            let Err(error) = self.attach(&one.container, &one.attached.overlays, false).await else { continue };

            // Otherwise a user has removed it meanwhile.
            if !self.docker.is_gone(&one.attached.id).await {
                done = Err(one.failed(error));
                last.moving.push(one);
            }
        }
        done
    }

    /// Sets up the containers of each look. That takes programs for each container, so the endpoints do not wait for it.
    async fn keep_namespaces(
        &self,
        pools: [Pool; 2],
        mut found: watch::Receiver<Vec<Running>>,
        error: watch::Sender<Option<Error>>,
    ) -> ! {
        let mut name_servers = namespace::NameServers::default();
        loop {
            // The sender lives as long as this loop.
            let _ = found.changed().await;
            let (_, subnet) = self.place().await;
            let running = found.borrow_and_update().clone();
            let done = self.set_up_namespaces(subnet, &self.destinations(pools), &running, &mut name_servers).await;
            error.send_replace(done.err());
        }
    }

    /// Gives the containers their routes and name servers. What fails is tried again with the next look, and holds up nothing else.
    async fn set_up_namespaces(
        &self,
        subnet: Subnet,
        destinations: &[String],
        running: &[Running],
        name_servers: &mut namespace::NameServers,
    ) -> Result<()> {
        name_servers.retain(&Vec::from_iter(running.iter().map(|one| &one.container))).await;
        let mut done = Ok(());
        for one in running {
            let is_due = one.set_up.borrow().is_none_or(|at| at.elapsed() >= namespace::INTERVAL);
            let routed = if is_due {
                let mtu = self.tables.snapshot().mtu(&one.attached.overlays.membership, &self.local);
                namespace::set_up(&one.container, &one.attached, (subnet, mtu), destinations).await
            } else {
                Ok(())
            };
            let container = (&one.container, one.attached.address);
            match routed
                .and(name_servers.keep((&self.docker, &self.tables, &self.local), container, subnet, is_due).await)
            {
                Ok(()) if is_due => _ = one.set_up.send_replace(Some(Instant::now())),
                Ok(()) => {}
                Err(error) => done = Err(one.failed(error)),
            }
        }
        done
    }

    /// Where tasks and services have their addresses. Managers may have other pools than this node.
    fn destinations(&self, pools: [Pool; 2]) -> Vec<String> {
        let tables = self.tables.snapshot();
        let others = tables.virtual_addresses.all().map(|(address, _)| address);
        let others = others.filter(|address| pools.iter().all(|pool| pool.subnet_of(*address).is_none()));
        pools.iter().map(Pool::to_string).chain(others.map(|address| address.to_string())).collect()
    }

    /// The attached containers that run, or that the engine starts again by itself. `known`: from the last time.
    async fn running(&self, me: NodeId, known: &[Running]) -> Result<Vec<Running>> {
        let listed = self.docker.containers("network", DOCKER_NETWORK, false).await?;
        let mut running = Vec::new();
        for one in listed.iter().filter(|container| !container.labels.contains_key(TASK_LABEL)) {
            if let Some(known) = known.iter().find(|known| known.is_still(one)) {
                running.push(known.clone());
                continue;
            }
            // The container may have ended meanwhile.
            let found = self.docker.container(&one.id).await;
            running.extend(found.ok().and_then(|container| Running::read(me, container)));
        }
        Ok(running)
    }

    /// The endpoints that have to change. Reserves the addresses of the containers.
    fn compare(&self, me: NodeId, asked: Instant, running: &[Running]) -> EndpointsRequest {
        let mut kept = self.lock();
        for Running { attached, .. } in running {
            let is_other = |entry: &Kept| !entry.is_newer(asked) && entry.held.address != attached.address;
            if kept.get(&attached.id).is_none_or(is_other) {
                kept.remove(&attached.id);
                let held = self.local.addresses.hold(attached.address, &attached.overlays.membership);
                kept.insert(attached.id.clone(), Kept { held, is_starting: false, changed: asked, ended: None });
            }
        }
        for (id, one) in kept.iter_mut().filter(|(_, entry)| !entry.is_newer(asked)) {
            let is_running = running.iter().any(|running| running.attached.id == *id);
            one.ended = if is_running { None } else { one.ended.or(Some(asked)) };
        }
        kept.retain(|_, entry| entry.ended.is_none_or(|ended| ended.elapsed() < RESTART_GRACE));
        let is_known = |container: &Attached| kept.get(&container.id).is_none_or(|kept| !kept.is_newer(asked));
        let present: Vec<_> =
            running.iter().filter(|container| !container.is_restarting).map(|container| &container.attached).collect();
        let tables = self.tables.snapshot();
        let published: Vec<_> = tables.attached().iter().filter(|container| container.node == me).collect();
        let new = present.iter().filter(|container| is_known(container) && !published.contains(container));
        let is_gone = |container: &&&Attached| {
            is_known(container) && !present.iter().any(|present| present.task() == container.task())
        };
        let gone =
            published.iter().filter(is_gone).filter_map(|container| tables.endpoint_id(Some(me), &container.task()));
        EndpointsRequest {
            set: new.map(|container| container.endpoint()).collect(),
            remove: gone.collect(),
            wait: None,
        }
    }
}

/// The finding about an error that lasts.
fn problem(error: &Error) -> Problem {
    let remedy = "correct the cause of this error; the services agent tries again every five seconds";
    Problem::new(
        Kind::Attached,
        format!("an overlay network does not work for a container of this node: {error:#}"),
        remedy,
    )
}

/// The last look at the containers.
#[derive(Debug, Default)]
struct Pass {
    running: Vec<Running>,
    /// They have lost their address, and get another one.
    moving: Vec<Running>,
    /// Hands [`Self::running`] to [`OwnAttached::keep_namespaces`].
    found: watch::Sender<Vec<Running>>,
    /// That of its last round.
    namespace_error: watch::Sender<Option<Error>>,
    /// Since when the engine does not answer.
    failed_since: Option<Instant>,
}

/// An attached container that runs, or that the engine starts again by itself.
#[derive(Debug, Clone)]
struct Running {
    attached: Attached,
    is_restarting: bool,
    /// When its network namespace was set up. Clones share it.
    set_up: watch::Sender<Option<Instant>>,
    /// As the engine describes it.
    container: Container,
}

impl Running {
    fn read(node: NodeId, container: Container) -> Option<Self> {
        let own = container.network_settings.own()?;
        let (id, name, address) =
            (container.id.clone(), container.name().to_owned(), own.address().or_else(|| own.wanted_address())?);
        let attached = Attached {
            node,
            id,
            name,
            hostname: container.config.hostname.clone(),
            address,
            overlays: container.overlays()?,
        };
        Some(Self {
            attached,
            is_restarting: container.state.status == Phase::Restarting,
            set_up: watch::Sender::default(),
            container,
        })
    }

    fn failed(&self, error: Error) -> Error {
        error.context(format!("container {}", self.attached.name))
    }

    /// Whether nothing has changed.
    fn is_still(&self, listed: &Listed) -> bool {
        let connections =
            |of: &NetworkSettings| -> BTreeSet<_> { of.networks.values().map(|own| own.id.clone()).collect() };
        !self.is_restarting
            && listed.state != Phase::Restarting
            && connections(&listed.network_settings) == connections(&self.container.network_settings)
            && listed.names().any(|name| name == self.attached.name)
    }
}
