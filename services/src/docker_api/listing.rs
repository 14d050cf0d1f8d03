//! Services and tasks as clients see them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use gossipd::api::Member;
use gossipd::record::network::{Cidr, PublishMode};
use gossipd::record::{Availability, NodeId, Status};
use serde_json::{Value, json};

use super::api::{Api, time, version_index};
use super::canonical;
use super::jobs::{open_slots, task_of_job};
use super::update_status::Progress;
use crate::ids::now_unix_ms;
use crate::json_fields::{entry, field, list, path, text};
use crate::protocol::Rules;
use crate::scheduler::completions::Completions;
use crate::scheduler::docker_network::DOCKER_NETWORK as NETWORK;
use crate::scheduler::documents::{Document, Documents};
use crate::scheduler::placement::able;
use crate::scheduler::plan::{Mode, Obstacle, Resources, Service, State, obstacles};
use crate::scheduler::record::TaskRecord;
use crate::scheduler::service::{Version, is_pinned, planned_service};
use crate::scheduler::view::Snapshot;
use crate::scheduler::{placement, spec};
use crate::tables::ListedTask;
use crate::volumes::advice;

/// The exit code that containerd gives if a program has never started, or if containerd does not know how it ended.
const UNKNOWN_EXIT_CODE: i64 = 255;

/// Why a task waits whose spec earlier agents refuse.
fn needs_upgrade(service: &Service) -> String {
    format!("no suitable node: the spec needs one with gossipd and gossipd-services 0.{}.0", service.agent_min)
}

/// The last part of `SERVICE.SLOT.ID`.
pub(super) fn task_id(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

const fn state_word(state: State) -> &'static str {
    match state {
        State::Claimed => "assigned",
        State::Starting => "starting",
        State::Running => "running",
        State::Shutdown => "shutdown",
        State::Complete => "complete",
        State::Failed => "failed",
    }
}

/// The tables at one time, for one answer.
pub(super) struct Listing {
    pub(super) tasks: Vec<ListedTask>,
    pub(super) members: BTreeMap<NodeId, Member>,
    workers: BTreeSet<NodeId>,
    secret_workers: BTreeSet<NodeId>,
    overlays: Documents,
    completions: Completions,
    rules: Rules,
    /// By the ids of their services.
    virtual_addresses: BTreeMap<String, Ipv4Addr>,
    /// The id of the network `host`, where a service uses it.
    host_network: Option<String>,
    /// See [`Tables::removed_services`](crate::tables::Tables::removed_services).
    pub(super) removed: Vec<Document>,
    snapshot: Snapshot,
    /// See [`Listing::data_obstacle`]: by service and slot.
    obstacles: RefCell<BTreeMap<String, BTreeMap<u32, Obstacle>>>,
}

impl Listing {
    /// Members that can run tasks.
    fn workers(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| self.workers.contains(&member.id))
    }

    /// What the planner needs of a service.
    pub(super) fn planned(&self, document: &Document) -> Service {
        let able = able(&self.overlays, &self.secret_workers, &document.content, self.workers());
        let service = planned_service(&document.id, self.version(document), &document.content, able);
        self.completions.complete(service)
    }

    fn version(&self, document: &Document) -> Version {
        Version::of(document, self.rules)
    }

    /// Why the next task of a slot waits because of its data.
    fn data_obstacle(&self, document: &Document, slot: u32) -> Option<String> {
        let mut known = self.obstacles.borrow_mut();
        let of_service = known
            .entry(document.id.clone())
            .or_insert_with(|| obstacles(self.snapshot.view(), &self.planned(document)));
        Some(advice::of_obstacle(&self.snapshot.storage.machines, of_service.get(&slot)?))
    }

    /// What people have to know of a live task.
    fn remark(&self, task: &ListedTask, document: &Document) -> Option<String> {
        let (record, is_pinned) = (&task.record, is_pinned(&document.content, self.version(document)));
        if !self.is_up(task.node) {
            let stays = if self.rules.keep_homes() { self.planned(document).has_homes() } else { is_pinned };
            let is_bound = stays
                && !record.data.volumes.iter().any(|name| self.snapshot.storage.machines.is_given_up(task.node, name));
            return Some(
                if is_bound {
                    "the node is down; the task stays there, as its volume does"
                } else {
                    "the node is down"
                }
                .to_owned(),
            );
        }
        if record.state != State::Claimed && !record.data.is_none() && !self.workers.contains(&task.node) {
            return Some("state unknown: the Docker Engine does not answer, or the agent; the task keeps its slot, as it may still write".to_owned());
        }
        if let Some(obstacle) = self.data_obstacle(document, record.slot) {
            return Some(if record.state == State::Claimed { obstacle } else { format!("its update {obstacle}") });
        }
        let is_drained =
            self.members.get(&task.node).is_some_and(|member| member.availability == Some(Availability::Drain));
        if is_pinned && is_drained {
            return Some("not moved off the drained node, as its volume is there".to_owned());
        }
        let is_excluded = || self.workers.contains(&task.node) && !self.planned(document).eligible.contains(&task.node);
        (is_pinned && is_excluded())
            .then(|| "stays although its node does not meet the constraints, as its volume is there".to_owned())
    }

    /// Whether the container of a task whose service is gone may still run.
    pub(super) fn is_ending(&self, task: &ListedTask) -> bool {
        task.record.state.has_begun() && self.is_up(task.node)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.status.is_up())
    }

    pub(super) fn running<'a>(&'a self, document: &'a Document) -> impl Iterator<Item = &'a ListedTask> {
        let own = self.tasks.iter().filter(|task| task.service_id == document.id);
        own.filter(|task| task.record.state == State::Running && self.is_up(task.node))
    }

    /// The last tasks of slots that get no other one: they have done their work, or may not be tried again.
    pub(super) fn finished<'a>(&'a self, document: &'a Document) -> Vec<&'a ListedTask> {
        let restart = self.planned(document).restart;
        let is_global = spec::mode(&document.content) == Mode::Global;
        let mut last = BTreeMap::<_, &ListedTask>::new();
        let own = self.tasks.iter().filter(|task| task.service_id == document.id && !task.record.is_move);
        for task in own.filter(|task| !task.record.state.is_live() || self.is_up(task.node)) {
            let known = last.entry((task.record.slot, is_global.then_some(task.node))).or_insert(task);
            let order = |task: &ListedTask| (task.record.state.is_live(), task.record.at_ms);
            if order(task) > order(known) {
                *known = task;
            }
        }
        let is_finished = |task: &&ListedTask| {
            let TaskRecord { state, version, failures, .. } = task.record;
            let has_ended = matches!(state, State::Complete | State::Failed);
            has_ended && version == document.revision && !restart.follows(state, failures)
        };
        last.into_values().filter(is_finished).collect()
    }

    /// The slots that a service wants. A global one has a slot for each node.
    fn wanted(&self, document: &Document) -> usize {
        match spec::mode(&document.content) {
            Mode::Replicated(replicas) => replicas as usize,
            Mode::Global => self.global_places(&self.planned(document)).count(),
        }
    }

    /// The nodes that should have a task of a global service.
    pub(super) fn global_places(&self, service: &Service) -> impl Iterator<Item = NodeId> {
        let runs = |id: &NodeId| {
            let member = self.members.get(id);
            self.is_up(*id) && member.is_some_and(|member| member.availability != Some(Availability::Drain))
        };
        service.eligible.iter().copied().filter(runs)
    }

    /// A stored spec as clients see it.
    fn spec(&self, stored: &Value) -> Value {
        canonical::shown(stored, |network| match &self.host_network {
            Some(host) if network == spec::HOST_NETWORK => Some(host.clone()),
            _ => self.overlays.find(network).map(|network| network.id.clone()),
        })
    }

    pub(super) fn service(&self, document: &Document) -> Value {
        let address = self.virtual_addresses.get(&document.id);
        let shown = |stored: &Value| {
            let mut spec = self.spec(stored);
            // One from before there were virtual addresses. It gets one when a client asks for that.
            if address.is_none()
                && spec::wants_virtual_address(stored)
                && let Some(mode) = entry(&mut spec, "EndpointSpec").and_then(|endpoint| entry(endpoint, "Mode"))
            {
                *mode = "dnsrr".into();
            }
            spec
        };
        let spec = shown(&document.content);
        let endpoint = field(&spec, "EndpointSpec");
        let asked = list(field(endpoint, "Ports"));
        let ports = list(path(&document.content, "EndpointSpec.Ports"));
        let mode = text(field(endpoint, "Mode"));
        let addresses = address.map(|address| self.virtual_addresses_of(document, *address)).unwrap_or_default();
        let wanted = self.wanted(document);
        let running: Vec<_> = self.running(document).collect();
        let mut service = json!({
            "ID": document.id, "Version": { "Index": version_index(document.version) }, "CreatedAt": time(document.created_ms),
            "UpdatedAt": document.updated_at, "Spec": spec, "PreviousSpec": document.previous.as_ref().map(shown),
            "Endpoint": { "Spec": { "Mode": if mode.is_empty() { "vip" } else { mode }, "Ports": asked }, "Ports": ports, "VirtualIPs": addresses },
            "ServiceStatus": { "RunningTasks": running.len(), "DesiredTasks": wanted, "CompletedTasks": 0 },
        });
        if let (Some(fields), Some(job)) = (service.as_object_mut(), self.job_fields(document)) {
            fields.extend(job);
            return service;
        }
        let monitor = field(spec::update_config(&document.content, document.is_rollback), "Monitor").as_u64();
        let progress = Progress {
            service: &self.planned(document),
            wanted,
            all: self.tasks.iter().filter(|task| task.service_id == document.id).collect(),
            running,
            finished: self.finished(document),
            // Earlier, the client would not watch the tasks for a while.
            monitor_ms: monitor.unwrap_or(5_000_000_000) / 1_000_000,
            now_ms: now_unix_ms(),
        };
        if let (Some(fields), Some(status)) = (service.as_object_mut(), progress.status(document)) {
            fields.insert("UpdateStatus".to_owned(), status);
        }
        service
    }

    /// The networks of a service, each with its one address.
    fn virtual_addresses_of(&self, document: &Document, address: Ipv4Addr) -> Vec<Value> {
        let is_published = spec::ports(&document.content).iter().any(|port| port.mode == PublishMode::Ingress);
        let overlays = spec::networks(&document.content).filter_map(|one| self.overlays.find(one));
        let networks = is_published.then_some(NETWORK).into_iter().chain(overlays.map(|network| network.id.as_str()));
        networks.map(|id| json!({ "NetworkID": id, "Addr": format!("{address}/16") })).collect()
    }

    /// The networks of a task, each with its one address: first that of the agents, which all tasks share, as `ingress` in a Swarm. Proxies
    /// look for an overlay network that they share with it. A task that has only ports of its node has none, as in a Swarm: Prometheus would find
    /// it at two addresses.
    fn attachments(&self, task: &ListedTask, spec: &Value) -> Vec<Value> {
        let addresses: Vec<_> = task.addresses.iter().map(Cidr::to_string).collect();
        let attachment = |(id, name): (&str, &str)| json!({ "Network": { "ID": id, "Spec": { "Name": name } }, "Addresses": addresses });
        let overlays = spec::networks(spec).filter_map(|one| self.overlays.find(one));
        let overlays: Vec<_> = overlays.map(|network| (network.id.as_str(), network.name.as_str())).collect();
        let ports = spec::ports(spec);
        let is_of_node = !ports.is_empty() && ports.iter().all(|port| port.mode == PublishMode::Host);
        let own = (!overlays.is_empty() || !is_of_node).then_some((NETWORK, NETWORK));
        own.into_iter().chain(overlays).map(attachment).collect()
    }

    pub(super) fn task(&self, task: &ListedTask, document: &Document) -> Value {
        let record = &task.record;
        let is_orphaned = record.state.is_live() && !self.is_up(task.node);
        let state = if is_orphaned { "orphaned" } else { state_word(record.state) };
        let remark = record.state.is_live().then(|| self.remark(task, document)).flatten();
        let error = remark.or_else(|| record.error.clone());
        // It has left the mesh, and its container has not ended yet.
        let is_stopping = record.state == State::Running && task.addresses.is_empty();
        // A task of an earlier version has another image.
        let mut template = field(&self.spec(&document.content), "TaskTemplate").clone();
        if let Some(image) = entry(&mut template, "ContainerSpec").and_then(|container| entry(container, "Image")) {
            *image = record.image.clone().into();
        }
        let is_host = |port: &Value| text(field(port, "PublishMode")) == "host" && record.state == State::Running;
        let ports = list(field(field(&document.content, "EndpointSpec"), "Ports"));
        let ports: Vec<_> = ports.iter().filter(|port| is_host(port)).collect();
        let port_status = if ports.is_empty() { json!({}) } else { json!({ "Ports": ports }) };
        let is_wanted = record.state.is_live() && !is_orphaned && !is_stopping;
        let status = json!({ "Timestamp": time(record.at_ms), "State": state, "Message": state,
            "Err": error.unwrap_or_default(), "PortStatus": port_status,
            // Clients read a missing code as 0, and some need the object.
            "ContainerStatus": { "ContainerID": record.container.clone().unwrap_or_default(), "PID": 0,
                "ExitCode": record.exit_code().unwrap_or(UNKNOWN_EXIT_CODE) } });
        let shown = json!({
            "ID": task_id(&task.name), "Version": { "Index": record.at_ms }, "CreatedAt": time(record.created_ms), "UpdatedAt": time(record.at_ms),
            "Labels": {}, "Spec": template, "ServiceID": task.service_id, "Slot": record.slot, "NodeID": task.node,
            "Status": status,
            "DesiredState": if is_wanted { "running" } else { "shutdown" },
            "NetworksAttachments": self.attachments(task, &document.content),
        });
        let is_job = spec::is_job(&document.content);
        if is_job { task_of_job(shown, record.version, is_wanted || record.state == State::Complete) } else { shown }
    }

    /// What a node has beside the reservations of its tasks.
    fn left(&self, node: NodeId) -> Resources {
        let own = self.tasks.iter().filter(|task| task.node == node && task.record.state.is_live());
        let capacity = self.members.get(&node).map(placement::capacity).unwrap_or_default();
        capacity.without(own.map(|task| task.record.reserved))
    }

    /// Why no node starts a task of a service; empty: one will.
    fn obstacle(&self, document: &Document, service: &Service) -> String {
        let up = self.members.keys().filter(|id| self.is_up(**id)).count();
        let nodes: Vec<_> = self.workers().filter(|member| member.status.is_up()).collect();
        let unmet = placement::unmet_constraints(&document.content, self.version(document).rules, &nodes);
        let usable: Vec<_> = service.eligible.iter().filter(|id| self.is_active(**id)).collect();
        if !unmet.is_empty() && !nodes.is_empty() {
            format!("no suitable node: none of {} meets {}", nodes.len(), unmet.join(" and "))
        } else if usable.is_empty() {
            format!("no suitable node (constraints, availability, or no agent exclude all {up})")
        } else if !usable.iter().any(|node| self.knows(**node, service)) {
            needs_upgrade(service)
        } else if !usable.iter().any(|node| self.left(**node).have(&service.reserved)) {
            format!("no suitable node (what the task reserves is free on none of {})", usable.len())
        } else if 2 * up < self.members.len() {
            format!("waits: {up} of {} nodes are reachable", self.members.len())
        } else {
            String::new()
        }
    }

    fn is_active(&self, node: NodeId) -> bool {
        let availability = self.members.get(&node).and_then(|member| member.availability);
        self.is_up(node) && availability.is_none_or(|one| one == Availability::Active)
    }

    /// Whether the agent of a node knows all that a service asks for.
    fn knows(&self, node: NodeId, service: &Service) -> bool {
        self.members.get(&node).is_some_and(|member| placement::agent(member) >= service.agent_min)
    }

    /// Slots without a task, or nodes without one of a global service, and why they wait. Slots of a job that are done, and whose node is
    /// gone.
    pub(super) fn unrecorded(&self, document: &Document) -> Vec<Value> {
        let service = self.planned(document);
        let own = || self.tasks.iter().filter(|task| task.service_id == document.id);
        let live = || own().filter(|task| task.record.state.is_live() && self.is_up(task.node));
        let template = field(&self.spec(&document.content), "TaskTemplate").clone();
        let without_record = |(slot, node): (u32, Option<NodeId>), state: &str, reason: &str| {
            let place = node.map_or_else(|| format!("{slot:05}"), |node| node.to_string().chars().take(5).collect());
            let id: String = place.chars().chain(document.id.chars().rev().take(20)).collect();
            let shown = json!({
                "ID": id, "Version": { "Index": 1 }, "CreatedAt": document.updated_at, "UpdatedAt": document.updated_at, "Labels": {},
                "Spec": template, "ServiceID": document.id, "Slot": slot, "DesiredState": "running",
                "NodeID": node.map(|node| node.to_string()).unwrap_or_default(),
                "Status": { "Timestamp": document.updated_at, "State": state, "Message": state, "Err": reason, "PortStatus": {} },
            });
            if service.job.is_some() { task_of_job(shown, document.revision, true) } else { shown }
        };
        let pending = |place, reason: &str| without_record(place, "pending", reason);
        let finished = self.finished(document);
        let Mode::Replicated(replicas) = service.mode else {
            let free = service.eligible.iter().filter(|node| self.is_active(**node));
            let has_task = |node| live().chain(finished.iter().copied()).any(|task| task.node == node);
            let reason = |node| match node {
                node if !self.knows(node, &service) => Some(needs_upgrade(&service)),
                node if !self.left(node).have(&service.reserved) => {
                    Some("what the task reserves is not free there".to_owned())
                }
                // Clients count the nodes of a job once.
                _ => service.job.is_some().then(String::new),
            };
            let free = free.filter(|node| !has_task(**node));
            return free.filter_map(|node| Some(pending((0, Some(*node)), &reason(*node)?))).collect();
        };
        let obstacle = self.obstacle(document, &service);
        let finished: BTreeSet<_> = finished.into_iter().map(|task| task.record.slot).collect();
        let is_waiting = |slot: &u32| !live().any(|task| task.record.slot == *slot);
        let waiting = open_slots(&service, replicas, &finished).into_iter().filter(is_waiting).map(|slot| {
            if let Some(obstacle) = self.data_obstacle(document, slot) {
                return pending((slot, None), &obstacle);
            }
            let is_away = |task: &ListedTask| task.record.slot == slot && task.record.state.is_live();
            if service.is_exclusive && !service.has_homes() && obstacle.is_empty() && own().any(is_away) {
                let what = if service.job.is_some() { "run" } else { "write to the same folder" };
                return pending((slot, None), &format!("waits 15 s for its node, which may still {what}"));
            }
            let is_last = |task: &&ListedTask| task.record.slot == slot && !task.record.is_move;
            let last = own().filter(is_last).max_by_key(|task| task.record.at_ms).filter(|_| obstacle.is_empty());
            let cause = match last.map(|task| (task.record.state, &task.record.error)) {
                Some((State::Failed, Some(error))) => error,
                Some((State::Complete, _)) if service.job.is_none() => "the program has ended",
                _ => return pending((slot, None), &obstacle),
            };
            // Clients show the first 75 characters.
            pending((slot, None), &format!("{cause}; waits for its restart"))
        });
        let done = service.job.iter().flat_map(|job| job.done.range(..replicas));
        let done = done.filter(|slot| !finished.contains(slot));
        let done = done.map(|slot| without_record((*slot, None), "complete", ""));
        waiting.chain(done).collect()
    }
}

impl Api {
    /// The present state, for an answer.
    pub(super) async fn listing(&self) -> Listing {
        let mut listing = self.present();
        let uses_host = self.tables.lock().services.all().any(|one| spec::uses_host_network(&one.content));
        if uses_host {
            listing.host_network = self.host_network().await;
        }
        listing
    }

    /// The present state, as far as it is known without the engine.
    pub(super) fn present(&self) -> Listing {
        let tables = self.tables.lock();
        let members = tables.members.iter().filter(|member| member.status != Status::Left);
        let members: BTreeMap<_, _> = members.map(|member| (member.id, member.clone())).collect();
        Listing {
            tasks: tables.tasks().to_vec(),
            members,
            workers: tables.workers(),
            secret_workers: tables.secret_workers(),
            overlays: tables.overlays.clone(),
            completions: tables.completions.clone(),
            rules: tables.common_rules(),
            virtual_addresses: tables.virtual_services().map(|(address, one)| (one.id.clone(), address)).collect(),
            host_network: None,
            removed: tables.removed_services.clone(),
            snapshot: Snapshot::of(&tables),
            obstacles: RefCell::default(),
        }
    }
}
