//! Plays the named services of a plan: registers their endpoints, runs their health checks, and lets clients ask for them.
//!
//! `scenario::periods` says when an instance runs, and `results::services` how a client chooses. A plan without instances has *tasks*:
//! the endpoints of its writes. A task runs while its daemon does, or is away after an announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use gossipd::node::{Node, Write};
use gossipd::record::NodeId;
use gossipd::record::network::{Cidr, Endpoint, EndpointId, EndpointName, Service};
use gossipd::wire::endpoint_delta::Body;
use gossipd_core::health::{Event, Health, Rhythm};
use gossipd_core::reserved::{CHECK_LABEL, WATCH_LABEL, WATCH_PORT};

use super::World;
use super::host::{HostId, Input};
use super::node_under_test::Writer;
use super::probes::Probe;
use crate::results::outcome::Protocol;
use crate::results::requests::{MEASURE_US, REQUESTS_FROM_US};
use crate::results::services::{Answers, Clients, Listing};
use crate::scenario::instances::Instance;
use crate::scenario::periods::{Period, is_restarting, is_scaled_away};
use crate::scenario::plan::Plan;
use crate::scenario::write_workload::{FORMED_US, NETWORK, network_id, slot_of};

/// The endpoints of instances have addresses in this network.
const ADDRESSES: u128 = 0xfd00 << 112;
/// Clients that ask for tasks. Of more nodes, it is a part.
const CLIENTS_MAX: usize = 100;

/// What decides whether a request succeeds.
#[derive(Debug, Default, PartialEq, Eq)]
struct Truth {
    /// For each instance.
    answers: Vec<bool>,
    cuts: Vec<u64>,
    /// The hosts with a client, each with the process and the revision of its node.
    clients: Vec<(usize, (u64, u64))>,
}

/// The instances and the clients of a run.
#[derive(Debug)]
pub(crate) struct NamedServices {
    /// The time of the next turn.
    turn_us: u64,
    /// The instances of each host, by their indices.
    on_host: BTreeMap<HostId, Vec<usize>>,
    /// The process of each host that has all its endpoints.
    registered: BTreeMap<HostId, u64>,
    /// The probe of each instance, with the process of its daemon.
    checkers: BTreeMap<usize, (u64, Probe)>,
    /// The index and the host of each task that any node has had.
    tasks: BTreeMap<EndpointName, (usize, HostId)>,
    /// The endpoint of each instance as the last client had it. Most clients have the same.
    decoded: BTreeMap<usize, (Body, Endpoint)>,
    truth: Truth,
    /// The answers of each node, with its process and its revision.
    answers: BTreeMap<usize, ((u64, u64), Answers)>,
    pub(crate) clients: Clients,
}

impl NamedServices {
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut on_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (n, instance) in plan.instances.iter().enumerate() {
            on_host.entry(HostId::new(instance.host)).or_default().push(n);
        }
        Self {
            turn_us: match plan.instances.is_empty() {
                // The catalogue has no clients, and plain foca no endpoints.
                _ if plan.regions.is_empty() || plan.protocol != Protocol::Gossipd => u64::MAX,
                true => REQUESTS_FROM_US,
                false => FORMED_US,
            },
            tasks: BTreeMap::new(),
            decoded: BTreeMap::new(),
            on_host,
            registered: BTreeMap::new(),
            checkers: BTreeMap::new(),
            truth: Truth::default(),
            answers: BTreeMap::new(),
            clients: Clients::new(plan),
        }
    }

    /// Whether a turn is due before that time.
    pub(crate) const fn is_due_before(&self, until_us: u64) -> bool {
        self.turn_us < until_us
    }

    /// Runs the world to the next turn, and takes it.
    pub(crate) fn take_turn(&mut self, plan: &Plan, world: &mut World, periods: &[Period<'_>]) {
        world.run_to(self.turn_us);
        self.turn_us += MEASURE_US;
        for (host, instances) in &self.on_host {
            let process = world.host(*host).process();
            if !world.is_running(*host) || world.host(*host).is_paused() {
                continue;
            }
            if self.registered.get(host) != Some(&process) {
                self.registered.extend(world.register_instances(*host, plan, instances).then_some((*host, process)));
                continue;
            }
            for n in instances {
                run_check(&mut self.checkers, world, (*n, plan), periods);
            }
        }
        self.measure(plan, world, periods);
    }

    fn measure(&mut self, plan: &Plan, world: &World, periods: &[Period<'_>]) {
        let (now_us, is_named) = (world.now_us(), !plan.instances.is_empty());
        let client = |host: HostId| {
            let driver = world.host(host).driver().filter(|_| !world.host(host).is_paused())?;
            // The programs of a machine that boots or shuts down send no requests for named services.
            let is_away = !driver.view().is_joined || periods.iter().any(|period| period.reboots(host.index(), now_us));
            (!is_named || !is_away).then(|| (host.index(), (world.host(host).process(), driver.node().revision())))
        };
        let every = if is_named { 1 } else { plan.hosts.len().div_ceil(CLIENTS_MAX).max(1) };
        let answers = if is_named {
            plan.instances.iter().map(|instance| instance.answers(periods, now_us)).collect()
        } else {
            self.running_tasks(plan, world, periods)
        };
        let clients = world.hosts().step_by(every).filter_map(client).collect();
        let truth = Truth { answers, cuts: world.net.cuts().collect(), clients };
        if truth == self.truth && self.clients.have_begun() {
            return self.clients.repeat(now_us);
        }

        // Before the first fault, the first endpoints may still be on their way.
        let has_all = |host: HostId| {
            world
                .node(host)
                .is_some_and(|node| node.endpoints().endpoints(network_id(NETWORK)).count() == plan.instances.len())
        };
        let can_begin = || {
            if is_named { !periods.is_empty() || world.running().all(has_all) } else { truth.answers.contains(&true) }
        };
        if !self.clients.have_begun() && !can_begin() {
            return;
        }
        for (client, state) in &truth.clients {
            let is_outdated = self.answers.get(client).is_none_or(|(known, _)| known != state);
            if let Some(node) = world.node(HostId::new(*client)).filter(|_| is_outdated) {
                let listing = self.listing_of(node, plan, world);
                self.answers.insert(*client, (*state, self.clients.answers(*client, &listing)));
            }
        }

        let clients = truth.clients.iter().filter_map(|(client, _)| Some((*client, &self.answers.get(client)?.1)));
        let is_open = |client, host| world.net.is_open(HostId::new(client), HostId::new(host), false);
        self.clients.measure(plan, now_us, &Vec::from_iter(clients), &truth.answers, is_open);
        self.truth = truth;
    }

    /// The index of the instance behind an endpoint. A task gets it when it is first seen.
    fn index_of(&mut self, name: EndpointName, plan: &Plan, world: &World) -> Option<usize> {
        if plan.instances.is_empty() {
            let host = world.host_with(name.owner)?;
            let new = || (self.clients.add_task(host.index(), plan.preference_labels()), host);
            return Some(self.tasks.entry(name).or_insert_with(new).0);
        }
        let n = usize::try_from(u128::from_be_bytes(*name.id.as_bytes())).ok()?;
        // A machine with a wiped disk is another node.
        (world.node_id(HostId::new(plan.instances.get(n)?.host)) == name.owner).then_some(n)
    }

    /// Whether each task answers.
    fn running_tasks(&mut self, plan: &Plan, world: &World, periods: &[Period<'_>]) -> Vec<bool> {
        let own = |host: HostId| {
            let node = world.node(host).filter(|_| !world.host(host).is_paused());
            node.into_iter().flat_map(move |node| node.endpoints().endpoints_of(world.node_id(host)))
        };
        let listed: BTreeSet<_> =
            world.running().flat_map(own).filter_map(|(name, _)| self.index_of(name, plan, world)).collect();

        let begun =
            || plan.write_loads.iter().map(|load| (load.at_us, load)).filter(|(at_us, _)| *at_us <= world.now_us());
        let mut answers = vec![false; self.tasks.len()];
        for (name, (n, host)) in &self.tasks {
            let is_away = !world.is_running(*host) && is_restarting(periods, host.index());
            let exists = listed.contains(n) || is_away && self.truth.answers.get(*n) == Some(&true);
            if let Some(answers) = answers.get_mut(*n) {
                *answers = exists && !is_scaled_away(begun(), host.index(), slot_of(name.id));
            }
        }
        answers
    }

    fn listing_of(&mut self, node: &Node, plan: &Plan, world: &World) -> Listing {
        let offers = node.endpoints().endpoints(network_id(NETWORK)).filter_map(|(name, body)| {
            let n = self.index_of(name, plan, world)?;
            if self.decoded.get(&n).is_none_or(|(known, _)| known != body) {
                self.decoded.insert(n, (body.clone(), body.endpoint().ok()?));
            }
            Some((n, node.offer(name.owner, &self.decoded.get(&n)?.1)?))
        });
        let unreached = node.members().into_iter().filter(|member| member.is_unreached);
        Listing {
            offers: offers.collect(),
            unreached: unreached.filter_map(|member| Some(world.host_with(member.swim.identity.id)?.index())).collect(),
            is_cut_off: node.member(node.identity().id).is_some_and(|own| own.is_cut_off),
        }
    }
}

/// Runs the check of an instance if it is due.
fn run_check(
    checkers: &mut BTreeMap<usize, (u64, Probe)>,
    world: &mut World,
    (n, plan): (usize, &Plan),
    periods: &[Period<'_>],
) {
    let Some((instance, check)) = plan.instances.get(n).and_then(|instance| Some((instance, instance.check?))) else {
        return;
    };
    let (host, now_us) = (HostId::new(instance.host), world.now_us());
    let process = world.host(host).process();
    if checkers.get(&n).is_some_and(|(of, probe)| *of == process && now_us < probe.due_us) {
        return;
    }
    let name = EndpointName { network: network_id(NETWORK), owner: world.node_id(host), id: endpoint_id(n) };
    let Some(endpoint) = world.node(host).and_then(|node| node.endpoints().endpoint(name)) else { return };

    let rhythm = Rhythm { interval: check.own_interval(), fall: check.fall, rise: check.rise };
    let earlier = checkers.remove(&n).filter(|(of, _)| *of == process);
    let mut probe = earlier.map_or_else(|| Probe::new(&endpoint, rhythm, Event::Restarted, now_us), |(_, probe)| probe);
    let verdict = probe.look(Health::of(&endpoint), instance.runs(periods, now_us), now_us);
    if let Some(health) = verdict.filter(|health| health.state != endpoint.state) {
        world.write_health(host, name, health.clone());
    }
    checkers.insert(n, (process, probe));
}

impl World {
    /// Takes the next step towards the endpoints of these instances. Returns whether the node on `host` has them all.
    fn register_instances(&mut self, host: HostId, plan: &Plan, instances: &[usize]) -> bool {
        let (network, owner) = (network_id(NETWORK), self.node_id(host));
        let Some(tables) = self.node(host).map(Node::endpoints) else { return false };
        let lacking = instances
            .iter()
            .filter(|n| tables.endpoint(EndpointName { network, owner, id: endpoint_id(**n) }).is_none());
        let endpoints: Vec<_> =
            lacking.map(|n| (endpoint_id(*n), plan.instances.get(*n).map(|instance| endpoint(*n, instance)))).collect();
        if endpoints.is_empty() {
            return true;
        }

        let write = if tables.networks().any(|attached| attached == network) {
            Write::Set { network, endpoints }
        } else {
            Write::Attach { network, name: format!("net{NETWORK}"), vtep: self.addr(host).ip(), mac: None }
        };
        if self.host(host).own_writes.open == 0 && !self.host(host).is_busy() {
            self.arrive(host, Input::Write { writer: Writer::Check, write });
        }
        false
    }

    /// The host on which a node runs, or has run last.
    fn host_with(&self, id: NodeId) -> Option<HostId> {
        self.oracle.members.host(self.oracle.members.find(id)?)
    }
}

/// The id of an endpoint is the index of its instance.
const fn endpoint_id(instance: usize) -> EndpointId {
    EndpointId::from_bytes((instance as u128).to_be_bytes())
}

/// Only an endpoint with a check names its service: `boots` expects a boot to withdraw all such endpoints.
fn endpoint(n: usize, instance: &Instance) -> Endpoint {
    let address = Cidr { addr: Ipv6Addr::from_bits(ADDRESSES + 1 + n as u128).into(), prefix: 64 };
    let mut endpoint = Endpoint { addresses: vec![address], labels: instance.labels.clone(), ..Endpoint::default() };
    if instance.check.is_some_and(|check| check.is_port) {
        endpoint.labels.insert(WATCH_LABEL.to_owned(), WATCH_PORT.to_owned());
    } else if instance.check.is_some() {
        let name = instance.service.clone();
        endpoint.service = Some(Service { id: name.clone(), name, vip_v4: None, vip_v6: None });
        endpoint.labels.insert(CHECK_LABEL.to_owned(), String::new());
    }
    endpoint
}
