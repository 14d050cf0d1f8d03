//! What gossipd tells: the state of the cluster, for all parts of the agent. One subscription to the event stream keeps it up to date, and
//! nothing else writes into it. Readers get a snapshot, so no reader waits for another.
//!
//! | module | part |
//! |---|---|
//! | [`documents`] | the specs of services, networks, configs and secrets, in gossipd's registers |
//! | [`virtual_addresses`], [`completions`], [`pasts`] | in registers, too: one address for each service; what jobs have done; what else has happened |
//! | [`tasks`] | the tasks of all nodes, from their endpoints |
//! | [`index`], [`stamps`], [`spec_changes`] | groups of endpoints; what has changed when |
//! | [`folders`] | which local folders a singleton stays with |
//! | [`former`] | the previous spec of a service whose update has not ended |
//! | [`kept_networks`] | the networks that old tasks keep |
//! | [`names`] | the services by their names in DNS |
//! | [`view`] | the tables as the planner needs them |
//! | [`conflicts`] | what remains of writes that have met, and what protects a container |
//! | [`recovery`] | the moment after this node's isolation |
//! | [`singletons`] | which rules for services with one replica are in effect |
//! | [`ports`] | published ports that several services have |
//! | [`daemon`], [`locks`], [`writer`], [`report`] | writes to gossipd; findings of `gossipctl status` |

pub(crate) mod completions;
pub(crate) mod conflicts;
pub(crate) mod daemon;
pub(crate) mod documents;
mod folders;
mod former;
pub(crate) mod index;
mod kept_networks;
pub(crate) mod locks;
mod names;
pub(crate) mod pasts;
pub(crate) mod ports;
mod recovery;
pub(crate) mod report;
mod singletons;
mod spec_changes;
pub(crate) mod stamps;
mod tasks;
pub(crate) mod view;
pub(crate) mod virtual_addresses;
pub(crate) mod writer;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, Result};
use futures_util::FutureExt as _;
use gossipd::api::{Endpoint, Member};
use gossipd::client::{Client, MemberTable, NetworkTable, Notice, ResyncReason, Standing, Update, WatchOptions};
use gossipd::record::network::EndpointId;
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::{self, CAN_ENCRYPT_LABEL, GATEWAY, KEY_LABEL, RESOURCES_LABEL, WORKER};
use tokio::sync::{Notify, watch};

use self::completions::Completions;
use self::documents::Documents;
use self::index::{Group, Index};
use self::pasts::Pasts;
use self::recovery::Recovery;
use self::spec_changes::{Concerned, SpecChanges};
use self::stamps::{Stamp, Stamps};
use self::tasks::ListedTasks;
pub(crate) use self::tasks::{ListedTask, NetworksInUse, TaskAddress};
use self::virtual_addresses::VirtualAddresses;
use crate::host::local::Local;
use crate::model::attached::Attached;
use crate::model::document::{Document, FileSpec};
use crate::model::net::{CONTAINER_MTU, Subnet};
use crate::model::network::{Membership, NetworkSpec};
use crate::model::protocol::NETWORK;
use crate::model::resources::Amounts;
use crate::model::service::ServiceSpec;
use crate::model::settings::{self, Settings};
use crate::model::task::State;
use crate::model::volumes::known::KnownVolumes;
use crate::model::volumes::machine::Machine;
use crate::model::{equality, placement};
use crate::planner::plan::Service;
use crate::planner::service::{Version, add_folders, add_singleton_rules, planned_service};
use crate::planner::sharing;

/// Members, endpoints and documents.
#[derive(Debug, Clone)]
pub(crate) struct Tables {
    pub(crate) members: MemberTable,
    pub(crate) network: NetworkTable,
    pub(crate) index: Index,
    /// Services.
    pub(crate) services: Documents,
    /// Overlay networks.
    pub(crate) overlays: Documents<NetworkSpec>,
    /// Files for containers.
    pub(crate) configs: Documents<FileSpec>,
    /// The same, and logins at registries. Their data is not in registers.
    pub(crate) secrets: Documents<FileSpec>,
    /// What clients store in the spec of the cluster.
    pub(crate) cluster: Documents<Settings>,
    /// What jobs have done.
    pub(crate) completions: Completions,
    pub(crate) pasts: Pasts,
    pub(crate) virtual_addresses: VirtualAddresses,
    pub(crate) volumes: KnownVolumes,
    /// Services that are gone, while tasks of them are listed.
    pub(crate) removed_services: Vec<Arc<Document>>,

    tasks: ListedTasks,
    /// See [`Tables::attached`]. Empty after a change of their endpoints.
    attached: OnceLock<Arc<[Attached]>>,
    pub(crate) stamps: Stamps,
    spec_changes: SpecChanges,
    /// The event stream is interrupted, since this node is in no cluster, or gossipd does not answer.
    is_interrupted: bool,
}

/// The subnet of the endpoint [`GATEWAY`].
fn claimed_subnet(gateway: &Endpoint) -> Option<Subnet> {
    Subnet::of_gateway(gateway.cidrs().next()?)
}

impl Tables {
    fn new() -> Self {
        Self {
            members: MemberTable::of(&WatchOptions::default()),
            network: NetworkTable::default(),
            index: Index::default(),
            services: Documents::new(reserved::SERVICES),
            overlays: Documents::new(reserved::NETWORKS),
            configs: Documents::new(reserved::CONFIGS),
            secrets: Documents::new(reserved::SECRETS),
            cluster: Documents::new(reserved::SWARM),
            completions: Completions::default(),
            pasts: Pasts::default(),
            virtual_addresses: VirtualAddresses::default(),
            volumes: KnownVolumes::default(),
            removed_services: Vec::new(),

            tasks: ListedTasks::default(),
            attached: OnceLock::new(),
            stamps: Stamps::default(),
            spec_changes: SpecChanges::default(),
            is_interrupted: false,
        }
    }

    fn apply(&mut self, update: &Update) {
        self.stamps.apply(update);
        let concerned_before = self.concerned_by(update);
        let attached = self.index.changed(&Group::Attached);
        self.index.apply(update, &self.network, self.stamps.latest);
        self.members.apply(update);
        self.network.apply(update);
        let emptied = self.tasks.apply(update, &mut self.stamps).map(|id| Concerned::Only(vec![id]));
        let mut removed = self.services.apply(update);
        self.overlays.apply(update);
        self.configs.apply(update);
        self.secrets.apply(update);
        self.cluster.apply(update);
        self.completions.apply(update);
        self.pasts.apply(update);
        self.virtual_addresses.apply(update);
        self.volumes.apply(update, &self.members, &self.network);
        if self.index.changed(&Group::Attached) != attached {
            self.attached = OnceLock::new();
        }
        removed.append(&mut self.removed_services);
        let has_tasks = |service: &Arc<Document>| self.tasks.services().contains_key(&service.id);
        removed.retain(|service| has_tasks(service) && !self.services.exists(&service.id, &service.name));
        self.removed_services = removed;
        for concerned in concerned_before.into_iter().chain(self.concerned_by(update)).chain(emptied) {
            self.note_concerned(concerned);
        }

        self.is_interrupted = false;
    }

    /// Whether there may be news that the tables do not get by themselves soon.
    pub(crate) const fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Whether the tables can be trusted. gossipd that has just started knows the tasks of its own node only.
    pub(crate) const fn standing(&self) -> Standing {
        self.members.standing()
    }

    /// This node; none: it is in no cluster.
    pub(crate) fn own(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.is_self)
    }

    /// Whether the first snapshot has arrived.
    pub(crate) fn is_synced(&self) -> bool {
        self.network.revision() > 0
    }

    /// The tasks of all nodes.
    pub(crate) const fn tasks(&self) -> &ListedTasks {
        &self.tasks
    }

    /// The tasks of one node.
    pub(crate) fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &ListedTask> {
        self.index.keys(&Group::Node(node)).filter_map(|key| self.tasks.get(key))
    }

    pub(crate) fn endpoints<'a>(&'a self, group: &Group) -> impl Iterator<Item = &'a Endpoint> + use<'a> {
        self.index.endpoints(&self.network, group)
    }

    /// When an endpoint of this node has changed last.
    pub(crate) fn own_stamp(&self) -> Option<Stamp> {
        self.index.changed(&Group::Node(self.own()?.id))
    }

    /// Changes with the members, the registers and the endpoints of this node, but not with each task of another node.
    pub(crate) fn stamps_here(&self) -> (Stamp, Option<Stamp>) {
        (self.stamps.all_services.max(self.stamps.registers), self.own_stamp())
    }

    /// Whether the status of a service may be another than at an earlier look, apart from the time that has passed.
    pub(crate) fn has_changed(&self, service: &str, since: Stamp) -> bool {
        self.stamps.all_services > since
            || self.spec_changes.last.get(service).is_some_and(|changed| *changed > since)
            || self.tasks.services().get(service).is_some_and(|tasks| tasks.changed > since)
    }

    /// The services for which [`Self::has_changed`] holds.
    pub(crate) fn changed_services(&self, since: Stamp) -> Vec<&Arc<Document>> {
        match self.tasks.changed_since(since).zip(self.changed_specs(since)) {
            Some((of_tasks, of_specs)) => {
                of_tasks.union(&of_specs).filter_map(|id| self.services.with_id(id)).collect()
            }
            None => self.services.all().filter(|service| self.has_changed(&service.id, since)).collect(),
        }
    }

    /// The ids of the services that were created, changed or removed, or have lost their last task, after a look. None: any service may be concerned.
    pub(crate) fn changed_specs(&self, since: Stamp) -> Option<BTreeSet<&String>> {
        self.spec_changes.recent.since(since).filter(|_| self.stamps.all_services <= since)
    }

    /// The running containers of all nodes that users have started in overlay networks.
    pub(crate) fn attached(&self) -> &[Attached] {
        self.attached.get_or_init(|| self.endpoints(&Group::Attached).filter_map(Attached::read).collect())
    }

    /// The nodes whose agents and engines answer.
    pub(crate) fn agents(&self) -> BTreeSet<NodeId> {
        self.index.keys(&Group::Named(WORKER)).map(|(_, node, _)| *node).collect()
    }

    /// The nodes that can run tasks, and tell what becomes of them.
    pub(crate) fn workers(&self) -> BTreeSet<NodeId> {
        let mut workers = self.agents();
        workers.retain(|node| !self.is_mute(*node));
        workers
    }

    /// Whether the other nodes act in the place of a node, as it cannot store, and so cannot change its records.
    pub(crate) fn is_mute(&self, node: NodeId) -> bool {
        self.members.get(node).is_some_and(Member::cannot_store)
    }

    /// The generic resources of the nodes that have any.
    pub(crate) fn generic_resources(&self) -> BTreeMap<NodeId, Amounts> {
        self.endpoints(&Group::Named(WORKER))
            .filter_map(|endpoint| {
                Some((endpoint.node, serde_json::from_str(endpoint.labels.get(RESOURCES_LABEL)?).ok()?))
            })
            .collect()
    }

    /// The settings that are in force.
    pub(crate) fn settings(&self) -> Settings {
        self.cluster.find(settings::DOCUMENT).map(|document| document.spec).unwrap_or_default()
    }

    /// The address of a task that is about to end, if its node can have that address.
    pub(crate) fn leaving_address(&self, task: &ListedTask) -> Option<IpAddr> {
        task.record.leaving.filter(|address| self.subnet(task.node).is_some_and(|subnet| subnet.has(*address)))
    }

    /// The tasks of this node that have left the mesh only because their engine or their machine is about to stop, each with the id of its
    /// service. They still serve the containers beside them, which may have state to save.
    pub(crate) fn withdrawn_own_tasks(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        let own = self.own().into_iter().flat_map(|own| self.tasks_on(own.id));
        own.filter(|task| task.record.state == State::Running && !task.record.is_stopping)
            .filter_map(|task| Some((task.service_id.as_str(), self.leaving_address(task)?)))
    }

    /// The largest packet that a container of this node should send to other nodes. None: that of its interface.
    pub(crate) fn mtu(&self, membership: &Membership, local: &Local) -> Option<u64> {
        let of_networks = membership.networks().filter_map(|network| self.overlays.find(network)?.spec.mtu);
        of_networks
            .chain(local.tunnel_mtu())
            .min()
            .filter(|mtu| *mtu < CONTAINER_MTU && !membership.uses_host_network())
    }

    /// The place of this node in the order in which managers make the writes for which one manager is enough. Those with the latest agents, which
    /// know all specs, come first. None: it makes no such writes.
    pub(crate) fn turn(&self, me: NodeId) -> Option<usize> {
        let workers = self.workers();
        let is_manager = |member: &&Member| placement::acts_as_manager(member) && member.status == Status::Ready;
        let can_write = |member: &&Member| member.id == me && !self.is_mute(me) || workers.contains(&member.id);
        let mut managers: Vec<_> = self.members.iter().filter(is_manager).filter(can_write).collect();
        managers.sort_by_key(|member| (Reverse(placement::agent(member)), member.id));
        managers.iter().position(|manager| manager.id == me)
    }

    /// Whether this node has the first [turn](Self::turn).
    pub(crate) fn decides(&self, me: NodeId) -> bool {
        self.turn(me) == Some(0)
    }

    /// Whether this machine [shuts down](crate::agent::shutdown).
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.own().is_some_and(Member::is_shutting_down)
    }

    /// The names of this node's tasks that take traffic.
    pub(crate) fn serving_here(&self) -> Vec<String> {
        let own = self.own().into_iter().flat_map(|own| self.tasks_on(own.id));
        let tasks = own.filter(|task| task.is_enabled && !task.record.is_unreadable);
        tasks.map(|task| task.name.clone()).collect()
    }

    /// The address that a service keeps while its tasks change.
    pub(crate) fn virtual_address(&self, service: &Document) -> Option<Ipv4Addr> {
        self.virtual_addresses.of(&service.id).filter(|_| service.spec.wants_virtual_address())
    }

    /// The services that have such an address.
    pub(crate) fn virtual_services(&self) -> impl Iterator<Item = (Ipv4Addr, &Arc<Document>)> {
        self.services.all().filter_map(|service| Some((self.virtual_address(service)?, service)))
    }

    /// Whether the subnet of a node has an address.
    pub(crate) fn is_of_tasks(&self, address: Ipv4Addr) -> bool {
        self.gateways().filter_map(claimed_subnet).any(|subnet| subnet.contains(address))
    }

    /// The id of an overlay network. Clients name it by name or id.
    pub(crate) fn overlay_id<'a>(&'a self, reference: &'a str) -> &'a str {
        self.overlays.find(reference).map_or(reference, |found| &found.id)
    }

    /// The ids of the overlay networks of a container.
    pub(crate) fn networks<'a>(&'a self, membership: &'a Membership) -> BTreeSet<&'a str> {
        membership.networks().map(|network| self.overlay_id(network)).collect()
    }

    /// What the planner needs of a service, whose tasks can run on these members at most. Only nodes with WireGuard run tasks in encrypted
    /// networks.
    pub(crate) fn planned<'a>(&self, document: &Document, members: impl Iterator<Item = &'a Member>) -> Service {
        let encrypting = self.are_encrypted(document.spec.membership.networks()).then(|| self.encrypting_workers());
        let members = members.filter(|member| encrypting.as_ref().is_none_or(|nodes| nodes.contains(&member.id)));
        let (spec, reaching) = self.resolve(document);
        let mut service = planned_service(&document.id, Version::of(document), &spec, members);
        add_singleton_rules(&mut service, &spec, Version::of(document));
        if spec.has_host_port() {
            let others = self.services.all().filter(|other| other.id != document.id);
            service.rival_ports = others.flat_map(|other| other.spec.host_ports()).collect();
        }
        add_folders(&mut service, &spec, Version::of(document), self.folders(document));
        service.starts_first = self.starts_first(document);
        Service { reaching, cuts: document.cuts.clone(), past: self.past(document), ..service }
    }

    /// The spec of a service, with what the engines say about its volumes ([`sharing`]).
    pub(crate) fn resolved<'a>(&self, document: &'a Document) -> Cow<'a, ServiceSpec> {
        self.resolve(document).0
    }

    fn resolve<'a>(&self, document: &'a Document) -> (Cow<'a, ServiceSpec>, Option<BTreeSet<NodeId>>) {
        sharing::resolve(&self.volumes.machines, &document.id, &document.spec, Version::of(document))
    }

    /// The endpoints with which nodes claim their subnets.
    pub(crate) fn gateways(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints(&Group::Named(GATEWAY))
    }

    /// The nodes whose gateways have one of these labels.
    pub(crate) fn nodes_with(&self, labels: &[&str]) -> BTreeSet<NodeId> {
        let has_one = |endpoint: &&Endpoint| labels.iter().any(|label| endpoint.labels.contains_key(*label));
        self.gateways().filter(has_one).map(|gateway| gateway.node).collect()
    }

    /// The nodes that can run tasks whose traffic is encrypted.
    pub(crate) fn encrypting_workers(&self) -> BTreeSet<NodeId> {
        self.nodes_with(&[KEY_LABEL, CAN_ENCRYPT_LABEL])
    }

    /// The id of an overlay network, by its name or id.
    pub(crate) fn network_id(&self, name: &str) -> Option<String> {
        self.overlays.find(name).map(|network| network.id.clone())
    }

    /// See [`equality::fingerprint`].
    pub(crate) fn fingerprint(&self, document: &Document) -> u64 {
        equality::fingerprint(&document.content, &|name| self.network_id(name))
    }

    /// The overlay subnet of a node, once its agent has claimed it.
    pub(crate) fn subnet(&self, node: NodeId) -> Option<Subnet> {
        self.index.gateways_of(&self.network, node).find_map(claimed_subnet)
    }

    /// The addresses of all tasks, beside these.
    pub(crate) fn used_addresses(&self, mut used: BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        used.extend(self.tasks().iter().flat_map(ListedTask::addresses));
        used
    }

    /// The host name of a node, or else its id.
    pub(crate) fn host_name(&self, node: NodeId) -> String {
        self.members.get(node).and_then(|member| member.hostname.clone()).unwrap_or_else(|| node.to_string())
    }

    /// The address of a node for the traffic of its tasks.
    pub(crate) fn host_address(&self, node: NodeId) -> Option<IpAddr> {
        let mut own =
            self.network.attachments().filter(|attachment| attachment.node == node && attachment.name == NETWORK);
        own.next().map(|attachment| attachment.data_path_addr)
    }

    pub(crate) fn endpoint_id(&self, node: Option<NodeId>, task: &str) -> Option<EndpointId> {
        let mut own = self.endpoints(&Group::Node(node?));
        own.find(|endpoint| endpoint.task.as_deref() == Some(task)).map(|endpoint| endpoint.id)
    }
}

/// The tables that all parts of the program share.
#[derive(Debug, Clone)]
pub(crate) struct SharedTables {
    tables: watch::Sender<Arc<Tables>>,
    /// See [`SharedTables::changes_beside_registers`].
    beside_registers: watch::Sender<Stamp>,
    /// See [`SharedTables::reconnect`].
    reconnect: Arc<Notify>,
}

impl SharedTables {
    pub(crate) fn new() -> Self {
        let tables = watch::Sender::new(Arc::new(Tables::new()));
        Self { tables, beside_registers: watch::Sender::default(), reconnect: Arc::default() }
    }

    /// The tables as they are now.
    pub(crate) fn snapshot(&self) -> Arc<Tables> {
        Arc::clone(&self.tables.borrow())
    }

    /// Tells of later changes.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<Tables>> {
        self.tables.subscribe()
    }

    /// Tells of later changes, except those of registers. A stack writes many, and each would wake the thread of the reader.
    ///
    /// Lines that arrive together count as one change: a write that replaces an endpoint must not leave its port without a task for a moment.
    pub(crate) fn changes_beside_registers(&self) -> watch::Receiver<Stamp> {
        self.beside_registers.subscribe()
    }

    /// The tables are copied only if a reader holds a snapshot at this moment.
    fn change(&self, change: impl FnOnce(&mut Tables)) {
        self.tables.send_modify(|tables| change(Arc::make_mut(tables)));
    }

    fn end_batch(&self) {
        let stamp = self.tables.borrow().stamps.beside_registers;
        self.beside_registers.send_if_modified(|told| std::mem::replace(told, stamp) != stamp);
    }

    /// Waits for the next line. If that has not arrived, the changes so far are complete.
    async fn after_batch<T>(&self, next: impl Future<Output = T>) -> T {
        let mut next = pin!(next);
        if let Some(arrived) = next.as_mut().now_or_never() {
            return arrived;
        }
        self.end_batch();
        next.await
    }

    /// Takes what gossipd has told.
    pub(crate) fn apply(&self, update: &Update) {
        self.change(|tables| tables.apply(update));
    }

    /// Takes what gossipd has told about its own knowledge.
    pub(crate) fn set_standing(&self, standing: Standing) {
        if self.snapshot().standing() != standing {
            self.change(|tables| {
                tables.members.follow(&Notice::Standing(standing));
                tables.stamps.touch_all();
            });
            self.end_batch();
        }
    }

    /// gossipd tells nothing at present.
    pub(crate) fn interrupt(&self) {
        self.set_standing(Standing::Disconnected);
        self.change(|tables| tables.is_interrupted = true);
    }

    /// Takes the machines that gossipd has told an earlier process of: see [`KnownVolumes::remember`].
    pub(crate) fn remember(&self, machines: &BTreeMap<NodeId, Machine>) {
        self.change(|tables| {
            tables.volumes.remember(machines, &tables.members);
            tables.stamps.touch_all();
        });
        self.end_batch();
    }

    /// Opens the event stream now: its own next try may be seconds away.
    pub(crate) fn reconnect(&self) {
        self.reconnect.notify_one();
    }

    /// Keeps the tables up to date until the program ends.
    ///
    /// # Errors
    /// The event stream has ended.
    pub(crate) async fn follow(&self, client: &Client) -> Result<()> {
        let mut updates = client.watch(WatchOptions::default());
        let mut recovery = Recovery::default();
        loop {
            let notice = tokio::select! {
                notice = recovery.finish_during(self, self.after_batch(updates.next_notice())) => notice.context("the event stream has ended")?,
                () = self.reconnect.notified() => {
                    updates = client.watch(WatchOptions::default());
                    let reason = ResyncReason::Gone("the event stream was interrupted".to_owned());
                    Ok(Notice::Update(Update::Resync { reason }))
                }
            };
            match notice {
                Ok(Notice::Update(update)) => {
                    if let Update::Resync { reason } = &update {
                        // The tables keep their content until the snapshot arrives.
                        tracing::warn!("missed changes: {reason}");
                        self.set_standing(Standing::Disconnected);
                    }
                    self.apply(&update);
                }
                Ok(Notice::Standing(standing)) => recovery.follow(self, standing),
                Ok(_) => {}
                // The subscription reconnects by itself. The tables keep their content until then.
                Err(error) => {
                    tracing::warn!("{error}");
                    self.interrupt();
                }
            }
        }
    }
}
