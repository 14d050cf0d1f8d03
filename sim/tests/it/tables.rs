//! No deleted endpoint returns, in any order of deletion, restart of the owner, restart of a replica, and healing of a
//! partition. All orders are run.

use gossip_sim::scenario::plan::Disk;
use gossip_sim::scenario::write_workload::{NETWORK, endpoint, endpoint_id, network_id};
use gossip_sim::world::rng::{Purpose, RngStreams};
use gossip_sim::{HostId, Setup, World};
use gossipd::node::Write;
use rayon::prelude::*;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const NODES: usize = 5;
/// The owner of the deleted endpoints.
const OWNER: usize = 1;

/// One step of a case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The owner deletes two of its three records.
    Delete,
    /// The owner restarts with this disk.
    Owner(Disk),
    /// A node on the other side restarts, without any tables of other owners.
    Replica,
    /// The partition is healed.
    Heal,
}

fn orders(steps: &[Step]) -> Vec<Vec<Step>> {
    if steps.is_empty() {
        return vec![Vec::new()];
    }
    let mut all = Vec::new();
    for (n, first) in steps.iter().enumerate() {
        let rest: Vec<_> = steps.iter().enumerate().filter(|(other, _)| *other != n).map(|(_, step)| *step).collect();
        all.extend(orders(&rest).into_iter().map(|rest| std::iter::once(*first).chain(rest).collect::<Vec<_>>()));
    }
    all
}

pub(crate) fn set(world: &mut World, host: HostId, slots: &[u32], is_there: bool) {
    let mut rng = RngStreams::new(world.now_us()).stream(Purpose::Writes);
    let endpoints = slots.iter().map(|slot| (endpoint_id(*slot), is_there.then(|| endpoint(&mut rng, host, *slot, 0))));
    let endpoints = endpoints.collect();
    world.write(host, 0, Write::Set { network: network_id(NETWORK), endpoints });
}

/// Five attached nodes with three endpoints each.
fn cluster(seed: u64) -> (World, Vec<HostId>) {
    let mut world = World::new(Setup::new(seed));
    let hosts: Vec<_> = (0..NODES).map(|_| world.add(0)).collect();
    for host in &hosts {
        world.set_contacts(*host, &hosts);
        world.attach_before_start(*host);
        world.start(*host);
        world.run_for(MS);
    }
    world.run_until(60 * SECOND, World::has_converged).expect("all know all");
    hosts.iter().for_each(|host| set(&mut world, *host, &[0, 1, 2], true));
    world.run_for(SECOND);
    assert!(world.endpoints_agree(&hosts));
    (world, hosts)
}

/// Runs one case: the owner and `side` are on one side of a partition, and the steps follow each other after `gap_us`.
fn run(seed: u64, side: &[usize], order: &[Step], gap_us: u64) -> Result<(), String> {
    let (mut world, hosts) = cluster(seed);
    let (one, other): (Vec<_>, Vec<_>) = hosts.iter().partition(|host| side.contains(&host.index()));
    let cut = world.split(&one, &other);
    world.run_for(gap_us);
    for step in order {
        match step {
            Step::Delete => set(&mut world, hosts[OWNER], &[0, 1], false),
            Step::Owner(disk) => {
                world.kill(hosts[OWNER]);
                world.run_for(20 * MS);
                world.restart_with(hosts[OWNER], *disk, false);
            }
            Step::Replica => {
                let replica = *other.last().unwrap();
                world.kill(replica);
                world.run_for(20 * MS);
                world.restart_with(replica, Disk::Intact, false);
            }
            Step::Heal => world.heal(cut),
        }
        world.run_for(gap_us);
    }
    let all = hosts.clone();
    let since_us = world.now_us();
    while !(world.has_converged() && world.endpoints_agree(&all)) && world.now_us() < since_us + 10 * SECOND {
        world.run_for(20 * MS);
    }
    world.run_for(3 * SECOND);
    world.check_all();
    let mut wrong = world.checks().failures();
    if !(world.has_converged() && world.endpoints_agree(&all)) {
        wrong.push("the nodes do not agree".to_owned());
    }
    if wrong.is_empty() { Ok(()) } else { Err(format!("{side:?} {order:?} every {gap_us} µs: {wrong:?}")) }
}

#[test]
#[ignore = "long"]
fn deleted_endpoints_never_return_in_any_order_of_faults() {
    let mut cases = Vec::new();
    for disk in [Disk::Intact, Disk::NoTables] {
        for order in orders(&[Step::Delete, Step::Owner(disk), Step::Replica, Step::Heal]) {
            // The owner alone, or with one, two or three others. The replica is always on the other side.
            for side in [vec![1], vec![0, 1], vec![0, 1, 2], vec![0, 1, 2, 3]] {
                // Before a node is listed as down, and long after.
                for gap_us in [5 * MS, 300 * MS, 4 * SECOND] {
                    cases.push((side.clone(), order.clone(), gap_us));
                }
            }
        }
    }
    let wrong: Vec<_> =
        cases.par_iter().filter_map(|(side, order, gap_us)| run(1, side, order, *gap_us).err()).collect();
    assert!(wrong.is_empty(), "{} of {}: {:#?}", wrong.len(), cases.len(), &wrong[..wrong.len().min(4)]);
}
