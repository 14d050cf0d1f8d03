//! What a spec entry costs, and how soon all nodes have it, beside an endpoint.

use gossip_sim::scenario::plan::SpecSetting;
use gossip_sim::{HostId, Setup, World};
use gossipd::node::{Config, DATAGRAM_BYTES_FLOOR, Node, PacketKind};
use gossipd::record::spec::{LABEL_KEY_BYTES_MAX, REASON_BYTES_MAX, REGISTER_BYTES_MAX};

use crate::tables::set;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;

/// Attached nodes at rest. The first node is the manager.
fn cluster(setup: Setup, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(setup);
    let hosts: Vec<_> = (0..count).map(|_| world.add(0)).collect();
    for host in &hosts {
        world.set_contacts(*host, &hosts[..1]);
        world.attach_before_start(*host);
        world.start(*host);
        world.run_for(MS);
    }
    world.run_until(60 * SECOND, World::has_converged).expect("all know all");
    world.run_for(10 * SECOND);
    (world, hosts)
}

fn nodes(world: &World) -> impl Iterator<Item = &Node> {
    world.running().filter_map(|host| world.node(host))
}

/// The bytes in datagrams of all nodes, with IP headers and without those of probes, while `work` is done and spreads.
fn bytes_of(world: &mut World, work: impl FnOnce(&mut World)) -> u64 {
    let sent = |world: &World| -> u64 {
        let all = nodes(world).flat_map(|node| node.stats().sent()).filter(|(kind, _)| *kind != PacketKind::Probe);
        all.map(|(_, sent)| sent.bytes + 28 * sent.datagrams).sum()
    };
    let before = sent(world);
    work(world);
    world.run_for(300 * MS);
    sent(world) - before
}

fn register(name: String) -> SpecSetting {
    SpecSetting::Register { name, value: Some("v".repeat(REGISTER_BYTES_MAX)) }
}

#[test]
#[ignore = "slow"]
fn label_costs_less_than_two_endpoints_and_a_burst_less_than_four_times_its_values() {
    let (mut world, hosts) = cluster(Setup::new(1), 12);
    let label = SpecSetting::Label { key: "zone".to_owned(), value: Some("a".to_owned()) };
    let of_label = bytes_of(&mut world, |world| drop(world.set_spec(hosts[0], &hosts[1..2], &label, None).unwrap()));
    let of_endpoint = bytes_of(&mut world, |world| set(world, hosts[0], &[1], true));
    assert!(of_label <= 2 * of_endpoint, "{of_label} and {of_endpoint} bytes");

    let of_burst = bytes_of(&mut world, |world| {
        for n in 0..50 {
            world.set_spec(hosts[0], &hosts[..1], &register(format!("r{n}")), None).unwrap();
            world.run_for(2 * MS);
        }
    });
    assert!(world.specs_agree(&hosts, true));
    assert!(of_burst <= 4 * 12 * 50 * REGISTER_BYTES_MAX as u64, "{of_burst} bytes");
}

#[test]
#[ignore = "long"]
fn largest_register_needs_no_request_and_one_for_each_node_with_the_smallest_datagrams() {
    for (datagram_bytes_max, expected) in [(Config::patient().datagram_bytes_max, 0), (DATAGRAM_BYTES_FLOOR, 7)] {
        let (mut world, hosts) =
            cluster(Setup { node: Config { datagram_bytes_max, ..Config::patient() }, ..Setup::new(1) }, 8);
        // After the first entry of a cluster, the manager asks a worker for its deletions, once.
        world.set_spec(hosts[0], &hosts[..1], &register("first".to_owned()), None).unwrap();
        world.run_for(60 * SECOND);
        let requests = |world: &World| nodes(world).map(|node| node.stats().rpcs_started).sum::<u64>();
        let (before, reason) = (requests(&world), "r".repeat(REASON_BYTES_MAX));
        world.set_spec(hosts[0], &hosts[..1], &register("n".repeat(LABEL_KEY_BYTES_MAX)), Some(&reason)).unwrap();
        world.run_for(20 * MS);
        assert!(world.specs_agree(&hosts, true));
        world.run_for(SECOND);
        assert_eq!(requests(&world) - before, expected);
    }
}

#[cfg(feature = "mutants")]
mod with_loss {
    use gossip_sim::scenario::plan::Network;
    use gossip_sim::scenario::write_workload::{NETWORK, network_id};
    use gossipd::node::Mutant;
    use gossipd::record::Availability;
    use gossipd::wire::endpoint_delta::Scope;
    use rayon::prelude::*;

    use super::*;

    /// What one member does with each change.
    #[derive(Debug, Clone, Copy)]
    enum Member {
        Works,
        HasJustDied,
        PassesNothingOn,
    }

    /// The sum over 20 writes of the time until the last node has a drain, or else an endpoint.
    fn total_us(seed: u64, loss_ppm: u32, member: Member, is_drain: bool) -> u64 {
        let (mut world, hosts) =
            cluster(Setup { network: Network { loss_ppm, ..Network::lan() }, ..Setup::new(seed) }, 25);
        let (writer, mut total_us) = (world.node_id(hosts[0]), 0);
        for (slot, other) in (0..20).zip(hosts[1..].iter().copied()) {
            match member {
                Member::Works => {}
                Member::HasJustDied => world.crash(other),
                Member::PassesNothingOn if slot > 4 => {}
                Member::PassesNothingOn => {
                    world.set_mutant(other, if is_drain { Mutant::NoSpecBroadcast } else { Mutant::NoDeltaForwarding });
                }
            }
            let (begun_us, subject) = (world.now_us(), world.node_id(other));
            let state = |node: &Node| {
                (
                    node.node_spec(subject).availability(),
                    node.endpoints().version(Scope::Network(network_id(NETWORK)), writer),
                )
            };
            let before = state(world.node(hosts[0]).unwrap());
            if is_drain {
                world
                    .set_spec(hosts[0], &[other], &SpecSetting::Availability { to: Availability::Drain }, None)
                    .unwrap();
            } else {
                set(&mut world, hosts[0], &[slot], true);
            }
            let all_have = |world: &World| {
                let written = state(world.node(hosts[0]).unwrap());
                written != before && nodes(world).all(|node| state(node) == written)
            };
            world.run_until(begun_us + 30 * SECOND, all_have).expect("all have it");
            total_us += world.now_us() - begun_us;
            if matches!(member, Member::HasJustDied) {
                world.restart(other);
            }
            world.run_for(3 * SECOND);
        }
        total_us
    }

    #[test]
    #[ignore = "long"]
    fn drain_reaches_the_last_node_no_later_than_an_endpoint() {
        let members = [Member::Works, Member::HasJustDied, Member::PassesNothingOn];
        let cases: Vec<_> =
            [50_000, 200_000].into_iter().flat_map(|loss_ppm| members.map(|member| (loss_ppm, member))).collect();
        cases.into_par_iter().for_each(|(loss_ppm, member)| {
            let [drain_ms, endpoint_ms] =
                [true, false].map(|is_drain| total_us(1, loss_ppm, member, is_drain) / 20 / MS);
            println!("{loss_ppm} ppm, {member:?}: drain {drain_ms} ms, endpoint {endpoint_ms} ms");
            assert!(drain_ms <= endpoint_ms, "{loss_ppm} ppm, {member:?}: {drain_ms} and {endpoint_ms} ms");
        });
    }
}
