//! What share of requests would reach a healthy endpoint.
//!
//! The model: on each running node there is a client. It sends each request to a random endpoint of those that its node
//! lists as usable: enabled, on a node that is ready and not drained. Of these, it takes the nearest ones, by
//! the rule of gossipd's DNS and proxies. The request succeeds if that endpoint exists, its
//! process runs, and no cut separates client and endpoint. Latency, load and packet loss play no role.

use std::collections::BTreeMap;

use gossipd::node::{Member, Node};
use gossipd::record::network::{EndpointName, EndpointState};

use super::World;
use super::host::HostId;
use crate::results::requests::{are_used, successful_ppm};
use crate::scenario::plan::Plan;
use crate::scenario::write_workload::{NETWORK, network_id};

/// The true state: which endpoints answer, and which cuts exist.
#[derive(Debug, Default, PartialEq, Eq)]
struct Truth {
    endpoints: BTreeMap<EndpointName, HostId>,
    cuts: Vec<u64>,
}

/// Measures the clients of a world. It keeps each result until the client's node, or the true state, has changed.
#[derive(Debug, Default)]
pub(crate) struct RequestMeter {
    truth: Truth,
    /// An endpoint exists, or existed. Before that, there is nothing to request.
    has_begun: bool,
    /// The revision of each client's node, and the share of successful requests.
    known: BTreeMap<HostId, (u64, u32)>,
}

impl RequestMeter {
    /// Reads the true state. Returns whether there are requests.
    pub(crate) fn update(&mut self, world: &World) -> bool {
        let endpoints = world.running().filter_map(|host| Some((host, answering(world, host)?)));
        let own = |(host, node): (HostId, _)| {
            let own = Node::endpoints(node).endpoints_of(world.node_id(host));
            own.map(move |(name, _)| (name, host)).collect::<Vec<_>>()
        };
        let truth = Truth { endpoints: endpoints.flat_map(own).collect(), cuts: world.net.cuts().collect() };
        if truth != self.truth {
            (self.truth, self.known) = (truth, BTreeMap::new());
        }
        self.has_begun |= !self.truth.endpoints.is_empty();
        self.has_begun
    }

    /// The share of successful requests by the client on `host`, in parts per million; none: no node runs there.
    pub(crate) fn successful_ppm(&mut self, plan: &Plan, world: &World, client: HostId) -> Option<u32> {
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
        let members = node.members();
        let host = |id| world.oracle.members.find(id).and_then(|member| world.oracle.members.host(member));
        let hosts = |is_meant: fn(&Member) -> bool| {
            let ids = members.iter().filter(|member| is_meant(member)).map(|member| member.swim.identity.id);
            ids.filter_map(|id| Some((id, host(id)?.index()))).collect::<BTreeMap<_, _>>()
        };
        let serving = hosts(|member| member.status.takes_traffic(member.availability()));
        let unreached: Vec<_> = hosts(|member| member.is_unreached).into_values().collect();
        let listed = node.endpoints().endpoints(network_id(NETWORK));
        let enabled =
            listed.filter(|(_, body)| body.endpoint().is_ok_and(|endpoint| endpoint.state == EndpointState::Enabled));
        let (usable, owners): (Vec<_>, Vec<usize>) =
            enabled.filter_map(|(name, _)| Some((name, *serving.get(&name.owner)?))).unzip();
        let used = usable.iter().zip(are_used(plan, client.index(), &owners, &unreached));
        successful_ppm(used.filter(|(_, is_used)| *is_used).map(|(name, _)| {
            let owner = self.truth.endpoints.get(name);
            owner.is_some_and(|owner| *owner == client || world.net.is_open(client, *owner, false))
        }))
    }
}

/// The node on `host`, if its process runs and is not stopped.
fn answering(world: &World, host: HostId) -> Option<&Node> {
    world.node(host).filter(|_| !world.host(host).is_paused())
}
