//! Plays the named services of a plan: registers their endpoints, runs their health checks, and lets clients ask for them.
//!
//! `scenario::periods` says when an instance runs, and `results::services` how a client chooses.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use gossipd::node::{Node, Write};
use gossipd::record::network::{Cidr, Endpoint, EndpointId, EndpointName, Service};
use gossipd_core::health::{Event, Health, Rhythm};
use gossipd_core::reserved::{CHECK_LABEL, WATCH_LABEL, WATCH_PORT};

use super::World;
use super::host::{HostId, Input};
use super::node_under_test::Writer;
use super::probes::Probe;
use crate::results::outcome::Protocol;
use crate::results::requests::MEASURE_US;
use crate::results::services::{Answers, Clients, Listing};
use crate::scenario::instances::Instance;
use crate::scenario::periods::Period;
use crate::scenario::plan::Plan;
use crate::scenario::write_workload::{FORMED_US, NETWORK, network_id};

/// The endpoints of instances have addresses in this network.
const ADDRESSES: u128 = 0xfd00 << 112;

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
    truth: Truth,
    /// The answers of each node, with its process and its revision.
    answers: BTreeMap<usize, ((u64, u64), Answers)>,
    pub(crate) clients: Clients,
}

impl NamedServices {
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut on_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // Plain foca has no endpoints.
        for (n, instance) in plan.instances.iter().enumerate().filter(|_| plan.protocol == Protocol::Gossipd) {
            on_host.entry(HostId::new(instance.host)).or_default().push(n);
        }
        Self {
            turn_us: FORMED_US,
            on_host,
            registered: BTreeMap::new(),
            checkers: BTreeMap::new(),
            truth: Truth::default(),
            answers: BTreeMap::new(),
            clients: Clients::new(plan),
        }
    }

    /// Whether a turn is due before that time.
    pub(crate) fn is_due_before(&self, until_us: u64) -> bool {
        !self.on_host.is_empty() && self.turn_us < until_us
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
        let now_us = world.now_us();
        // The programs of a machine that boots or shuts down send no requests.
        let client = |host: HostId| {
            let driver = world.host(host).driver().filter(|driver| driver.view().is_joined)?;
            let is_away =
                world.host(host).is_paused() || periods.iter().any(|period| period.reboots(host.index(), now_us));
            (!is_away).then(|| (host.index(), (world.host(host).process(), driver.node().revision())))
        };
        let truth = Truth {
            answers: plan.instances.iter().map(|instance| instance.answers(periods, now_us)).collect(),
            cuts: world.net.cuts().collect(),
            clients: world.hosts().filter_map(client).collect(),
        };
        if truth == self.truth && self.clients.have_begun() {
            return self.clients.repeat(now_us);
        }

        // Before the first fault, the first endpoints may still be on their way.
        let has_all = |host: HostId| {
            world
                .node(host)
                .is_some_and(|node| node.endpoints().endpoints(network_id(NETWORK)).count() == plan.instances.len())
        };
        if !self.clients.have_begun() && periods.is_empty() && !world.running().all(has_all) {
            return;
        }
        for (client, state) in &truth.clients {
            let is_outdated = self.answers.get(client).is_none_or(|(known, _)| known != state);
            if let Some(node) = world.node(HostId::new(*client)).filter(|_| is_outdated) {
                let answers = self.clients.answers(plan, *client, &world.listing_of(node, plan));
                self.answers.insert(*client, (*state, answers));
            }
        }

        let clients = truth.clients.iter().filter_map(|(client, _)| Some((*client, &self.answers.get(client)?.1)));
        let works = |client: usize, n: usize| {
            let is_reached = |instance: &Instance| {
                instance.host == client || world.net.is_open(HostId::new(client), HostId::new(instance.host), false)
            };
            truth.answers.get(n) == Some(&true) && plan.instances.get(n).is_some_and(is_reached)
        };
        self.clients.measure(plan, now_us, &Vec::from_iter(clients), works);
        self.truth = truth;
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

    fn listing_of(&self, node: &Node, plan: &Plan) -> Listing {
        let offers = node.endpoints().endpoints(network_id(NETWORK)).filter_map(|(name, body)| {
            let n = usize::try_from(u128::from_be_bytes(*name.id.as_bytes())).ok()?;
            // A machine with a wiped disk is another node.
            let is_present = self.node_id(HostId::new(plan.instances.get(n)?.host)) == name.owner;
            Some((n, node.offer(name.owner, &body.endpoint().ok()?).filter(|_| is_present)?))
        });
        let host = |id| Some(self.oracle.members.host(self.oracle.members.find(id)?)?.index());
        let unreached = node.members().into_iter().filter(|member| member.is_unreached);
        Listing {
            offers: offers.collect(),
            unreached: unreached.filter_map(|member| host(member.swim.identity.id)).collect(),
            is_cut_off: node.member(node.identity().id).is_some_and(|own| own.is_cut_off),
        }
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
