//! Tests the tunnels to other nodes. Gossip has another port, so it does not notice a firewall that closes the tunnel.
//!
//! A probe is a datagram for the bridge of another node. The table of that node [refuses](crate::mesh::firewall) it, before any other firewall
//! reads it. So the refusal proves that the tunnel works in both directions, and no program has to answer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use gossipd::api::Member;
use gossipd::record::network::EndpointState;
use gossipd::record::{NodeId, Status};
use tokio::time::Instant;

use super::config::NetworkConfig;
use crate::cluster::Tables;
use crate::cluster::index::Group;
use crate::model::problem::{Kind, Problem};

/// Time from the probes of a round to the next round. The kernel sends one refusal a second to each address.
const ROUND: Duration = Duration::from_secs(5);
/// Nodes that a round tests in turn, and nodes that it tests again after a loss, at most.
const NODES_OF_ROUND: usize = 4;
/// Rounds in a row with the same loss that are a finding.
const LOSSES_MIN: u32 = 3;
/// Bytes of the headers of IPv4 and UDP.
pub(super) const HEADERS: usize = 28;

/// What a tunnel has lost in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    All,
    /// The largest packets, with this size.
    Large(usize),
}

/// The probes for one node.
#[derive(Debug)]
struct Probe {
    small: UdpSocket,
    large: UdpSocket,
    mtu: usize,
}

impl Probe {
    fn send(from: Ipv4Addr, to: SocketAddrV4) -> io::Result<Self> {
        let open = || {
            let socket = UdpSocket::bind((from, 0))?;
            socket.set_nonblocking(true)?;
            socket.connect(to).map(|()| socket)
        };
        let (small, large) = (open()?, open()?);
        let mtu = rustix::net::sockopt::ip_mtu(&large)? as usize;
        small.send(&[0])?;
        large.send(&vec![0; mtu.saturating_sub(HEADERS)])?;
        Ok(Self { small, large, mtu })
    }

    /// Any error is an answer: a router may also have asked for smaller packets.
    fn loss(&self) -> Option<Loss> {
        match [&self.small, &self.large].map(|socket| matches!(socket.take_error(), Ok(None))) {
            [true, true] => Some(Loss::All),
            [false, true] => Some(Loss::Large(self.mtu)),
            [_, false] => None,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    due: Option<Instant>,
    sent: BTreeMap<NodeId, Probe>,
    /// The last loss of each node, and in how many rounds in a row.
    losses: BTreeMap<NodeId, (Loss, u32)>,
    /// Rounds so far.
    rounds: usize,
}

/// The bridges of the nodes whose tunnels have to work: gossip reaches these nodes, and they have an agent or tasks.
fn targets(config: &NetworkConfig, tables: &Tables) -> BTreeMap<NodeId, Ipv4Addr> {
    let agents = tables.agents();
    let has_tasks =
        |node| tables.endpoints(&Group::Node(node)).any(|endpoint| endpoint.state == EndpointState::Enabled);
    let answers = |member: &&Member| {
        member.services_agent.is_some()
            && member.status == Status::Ready
            && !member.is_unreached()
            && (agents.contains(&member.id) || has_tasks(member.id))
    };
    let subnets =
        tables.members.iter().filter(answers).filter_map(|member| Some((member.id, tables.subnet(member.id)?)));
    let with_tunnel = subnets.filter(|(_, subnet)| config.remotes.contains_key(subnet));
    with_tunnel.map(|(node, subnet)| (node, subnet.gateway())).collect()
}

impl Probes {
    pub(super) fn is_due(&self) -> bool {
        self.due.is_none_or(|due| due <= Instant::now())
    }

    /// Reads the results of the last round, and begins the next round. `config`: none while this node can test nothing.
    pub(super) fn next_round(&mut self, config: Option<&NetworkConfig>, tables: &Tables) {
        self.due = Some(Instant::now() + ROUND);
        let targets = config.map(|config| targets(config, tables)).unwrap_or_default();
        let results = std::mem::take(&mut self.sent).into_iter().map(|(node, probe)| (node, probe.loss()));
        let nodes = self.choose(results, &targets.keys().copied().collect());
        let Some((port, own)) = config.and_then(|config| Some((config.probe_port(), config.subnet()?))) else { return };
        for (node, bridge) in targets.into_iter().filter(|(node, _)| nodes.contains(node)) {
            match Probe::send(own.gateway(), SocketAddrV4::new(bridge, port)) {
                Ok(probe) => _ = self.sent.insert(node, probe),
                // A link or a route is missing, which is another finding.
                Err(_) => _ = self.losses.remove(&node),
            }
        }
    }

    /// Counts the results of a round. Returns the nodes of the next round.
    fn choose(
        &mut self,
        results: impl Iterator<Item = (NodeId, Option<Loss>)>,
        targets: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        for (node, loss) in results {
            let before = self.losses.remove(&node).filter(|(before, _)| Some(*before) == loss);
            let rounds = before.map_or(1, |(_, rounds)| rounds.saturating_add(1));
            self.losses.extend(loss.map(|loss| (node, (loss, rounds))));
        }
        self.losses.retain(|node, _| targets.contains(node));
        self.rounds = self.rounds.wrapping_add(1);
        let first = self.rounds.wrapping_mul(NODES_OF_ROUND).checked_rem(targets.len()).unwrap_or(0);
        let in_turn = targets.iter().cycle().skip(first).take(NODES_OF_ROUND);
        self.losses.keys().take(NODES_OF_ROUND).chain(in_turn).copied().collect()
    }

    /// The worst loss that has lasted, with its nodes.
    fn lasting(&self) -> Option<(Loss, Vec<NodeId>)> {
        let lasting = || self.losses.iter().filter(|(_, (_, rounds))| *rounds >= LOSSES_MIN);
        let worst = lasting().map(|(_, (loss, _))| *loss).min()?;
        Some((worst, lasting().filter(|(_, (loss, _))| *loss == worst).map(|(node, _)| *node).collect()))
    }

    pub(super) fn finding(&self, port: u16, tables: &Tables) -> Option<Problem> {
        let (loss, ids) = self.lasting()?;
        let nodes = ids.iter().map(|node| tables.host_name(*node)).collect::<Vec<_>>().join(", ");
        let problem = match loss {
            Loss::All => Problem::new(
                Kind::Tunnel,
                format!(
                    "the tunnel on port {port}/udp passes no packet between this node and {nodes}: requests for tasks there fail"
                ),
                format!(
                    "open the port in the firewalls of these nodes and of the provider; with ufw: ufw allow in on INTERFACE to any port {port} proto udp"
                ),
            ),
            Loss::Large(bytes) => Problem::new(
                Kind::Tunnel,
                format!(
                    "the tunnel on port {port}/udp loses packets of {bytes} bytes on their way to {nodes}: large requests and answers hang"
                ),
                "give the private interface of each node the MTU that the network carries: ip link set INTERFACE mtu BYTES, and the same in its configuration",
            ),
        };
        Some(problem.of_nodes(ids))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
        numbers.into_iter().map(|n| NodeId::from_bytes([n; 16])).collect()
    }

    #[test]
    fn only_a_loss_in_three_rounds_in_a_row_is_a_finding() {
        let (mut probes, targets) = (Probes::default(), nodes([1]));
        let (all, large) = (Some(Loss::All), Some(Loss::Large(1_450)));
        let found = [all, all, None, all, large, large, large, all, all, all, all, None].map(|loss| {
            probes.choose(targets.iter().map(|node| (*node, loss)), &targets);
            probes.lasting().map(|(loss, _)| loss)
        });
        assert_eq!(found, [None, None, None, None, None, None, large, None, None, all, all, None]);
    }

    #[test]
    fn each_node_of_a_large_cluster_is_tested_and_its_finding_ends_when_it_is_repaired_or_gone() {
        let (mut probes, mut round) = (Probes::default(), BTreeSet::new());
        let mut run = |blocked: &BTreeSet<NodeId>, targets: &BTreeSet<NodeId>| {
            for _ in 0..30 {
                let results = round.iter().map(|node| (*node, blocked.contains(node).then_some(Loss::All)));
                round = probes.choose(results, targets);
                assert!(round.len() <= 2 * NODES_OF_ROUND);
            }
            probes.lasting().map(|(_, nodes)| BTreeSet::from_iter(nodes)).unwrap_or_default()
        };
        let all = nodes(0..30);
        for blocked in [nodes([0, 29]), all.clone(), nodes([]), nodes([17])] {
            assert_eq!(run(&blocked, &all), blocked);
        }
        assert_eq!(run(&nodes([17]), &nodes(0..17)), nodes([]));
    }
}
