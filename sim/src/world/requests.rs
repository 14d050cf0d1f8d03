//! What share of requests would reach a healthy endpoint.
//!
//! The model: on each running node there is a client. It sends each request to a random endpoint of those that the DNS of its node
//! would give: the usable endpoints or else the last resort, and of these the nearest. The request succeeds if that endpoint exists, its
//! process runs, and no cut separates client and endpoint. Latency, load and packet loss play no role.
//!
//! A task has ended when its program deletes its endpoint, whether or not the daemon takes that write. Tasks run on while their daemon is
//! away after an announcement.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::node::{Node, Write};
use gossipd::record::network::{Endpoint, EndpointId, EndpointName, NetworkId};
use gossipd_core::traffic::{Offer, own_first};

use super::World;
use super::host::HostId;
use crate::results::outcome::Requests;
use crate::results::requests::{MEASURE_US, REQUESTS_FROM_US, are_used, successful_ppm};
use crate::scenario::plan::{Plan, What};
use crate::scenario::write_workload::{NETWORK, network_id};

/// Clients whose requests are measured. Of more nodes, it is a part.
const CLIENTS_MAX: usize = 100;

/// The true state: which endpoints answer, and which cuts exist.
#[derive(Debug, Default, PartialEq, Eq)]
struct Truth {
    endpoints: BTreeMap<EndpointName, HostId>,
    cuts: Vec<u64>,
}

/// Measures the clients of a world. It keeps each result until the client's node, or the true state, has changed.
#[derive(Debug, Default)]
pub(crate) struct RequestMeter {
    /// The number of measurements so far.
    count: u64,
    truth: Truth,
    /// The tasks that have ended. A table may still have their endpoints.
    ended: BTreeSet<(HostId, NetworkId, EndpointId)>,
    /// The process of each host that has announced its restart.
    restarting: BTreeMap<HostId, u64>,
    /// An endpoint exists, or existed. Before that, there is nothing to request.
    has_begun: bool,
    /// The revision of each client's node, and the share of successful requests.
    known: BTreeMap<HostId, (u64, u32)>,
}

impl RequestMeter {
    /// The program on `host` has started or ended tasks, and tells its daemon.
    pub(crate) fn note_write(&mut self, host: HostId, write: &Write) {
        let Write::Set { network, endpoints } = write else { return };
        for (id, endpoint) in endpoints {
            if endpoint.is_some() {
                self.ended.remove(&(host, *network, *id));
            } else {
                self.ended.insert((host, *network, *id));
            }
        }
    }

    /// A fault ends the process on `host`, or keeps it away. Its tasks run on only if the fault is an announced restart.
    pub(crate) fn note_stop(&mut self, world: &World, host: HostId, what: &What) {
        if matches!(what, What::Kill { announce_s: Some(_), .. }) {
            self.restarting.insert(host, world.host(host).process());
        } else {
            self.restarting.remove(&host);
        }
    }

    /// Whether the daemon on `host` has exited after an announcement, and is not back yet.
    fn is_restarting(&self, world: &World, host: HostId) -> bool {
        !world.is_running(host) && self.restarting.get(&host) == Some(&world.host(host).process())
    }

    /// Runs the world to each measurement that is due before `until_us`, and records the results.
    pub(crate) fn measure_before(
        &mut self,
        until_us: u64,
        plan: &Plan,
        world: &mut World,
        samples: &mut Vec<Requests>,
    ) {
        if plan.sample_us == 0 {
            return;
        }
        let every = plan.hosts.len().div_ceil(CLIENTS_MAX).max(1);
        let next_us = REQUESTS_FROM_US + self.count * MEASURE_US;
        for at_us in (0..).map(|n| next_us + n * MEASURE_US).take_while(|at_us| *at_us < until_us) {
            self.count += 1;
            world.run_to(at_us);
            if self.update(world) {
                let clients = (0..plan.hosts.len()).step_by(every);
                let shares = clients.filter_map(|n| Some((n, self.successful_ppm(plan, world, HostId::new(n))?)));
                Requests::of_clients(plan, at_us, shares).record(plan, samples);
            }
        }
    }

    /// Reads the true state. Returns whether there are requests.
    fn update(&mut self, world: &World) -> bool {
        let endpoints = world.running().filter_map(|host| Some((host, answering(world, host)?)));
        let own = |(host, node): (HostId, _)| {
            let own = Node::endpoints(node).endpoints_of(world.node_id(host));
            own.map(move |(name, _)| (name, host)).collect::<Vec<_>>()
        };
        let runs = |(name, host): &(EndpointName, HostId)| !self.ended.contains(&(*host, name.network, name.id));
        let known = self.truth.endpoints.iter().map(|(name, host)| (*name, *host));
        let surviving = known.filter(|(_, host)| self.is_restarting(world, *host));
        let endpoints = endpoints.flat_map(own).chain(surviving).filter(runs).collect();
        let truth = Truth { endpoints, cuts: world.net.cuts().collect() };
        if truth != self.truth {
            (self.truth, self.known) = (truth, BTreeMap::new());
        }
        self.has_begun |= !self.truth.endpoints.is_empty();
        self.has_begun
    }

    /// The share of successful requests by the client on `host`, in parts per million; none: no node runs there.
    fn successful_ppm(&mut self, plan: &Plan, world: &World, client: HostId) -> Option<u32> {
        let node = answering(world, client)?;
        match self.known.get(&client) {
            Some((revision, ppm)) if *revision == node.revision() => Some(*ppm),
            _ => {
                let ppm = self.share(plan, world, client, node);
                self.known.insert(client, (node.revision(), ppm));
                Some(ppm)
            }
        }
    }

    fn share(&self, plan: &Plan, world: &World, client: HostId, node: &Node) -> u32 {
        let host = |id| Some(world.oracle.members.host(world.oracle.members.find(id)?)?.index());
        let unreached = node.members().into_iter().filter(|member| member.is_unreached);
        let unreached: Vec<_> = unreached.filter_map(|member| host(member.swim.identity.id)).collect();
        let offered = offered(node, network_id(NETWORK), |_| true).into_iter();
        let (usable, owners): (Vec<_>, Vec<usize>) = offered.filter_map(|name| Some((name, host(name.owner)?))).unzip();
        let used = usable.iter().zip(are_used(plan, client.index(), &owners, &unreached));
        successful_ppm(used.filter(|(_, is_used)| *is_used).map(|(name, _)| {
            let owner = self.truth.endpoints.get(name);
            owner.is_some_and(|owner| *owner == client || world.net.is_open(client, *owner, false))
        }))
    }
}

/// Those of the matching endpoints of a network that a node gives to its clients.
pub(super) fn offered(node: &Node, network: NetworkId, matches: impl Fn(&Endpoint) -> bool) -> Vec<EndpointName> {
    let matching = node.endpoints().endpoints(network).filter_map(|(name, body)| {
        let endpoint = body.endpoint().ok().filter(&matches)?;
        Some((name, node.offer(name.owner, &endpoint)?))
    });
    let best: Vec<_> = Offer::best(matching.collect(), |(_, offer)| *offer).into_iter().map(|(name, _)| name).collect();
    let me = node.identity().id;
    if node.member(me).is_some_and(|own| own.is_cut_off) { own_first(best, |name| name.owner == me) } else { best }
}

/// The node on `host`, if its process runs and is not stopped.
fn answering(world: &World, host: HostId) -> Option<&Node> {
    world.node(host).filter(|_| !world.host(host).is_paused())
}
