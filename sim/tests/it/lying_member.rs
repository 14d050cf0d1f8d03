//! One member of eight lies about others. Each test case measures what honest nodes then list.

use gossip_sim::scenario::write_workload::{NETWORK, network_id};
use gossip_sim::world::lying_member::Lie;
use gossip_sim::{HostId, Setup, World};
#[cfg(feature = "mutants")]
use gossipd::node::Mutant;
use gossipd::node::Write;
use gossipd::record::Status;

use crate::cluster;

const SECOND: u64 = 1_000_000;
/// Time between two lies.
const STEP: u64 = 100_000;
/// How long the liar goes on.
const LASTS: u64 = 30 * SECOND;
/// A healthy node may be listed as down for this long.
const FALSE_DOWN_MAX: u64 = SECOND;
/// A crash is known everywhere after 4.5 s without a liar, and may take 0.2 s longer with a liar.
const CRASH_MAX: u64 = 4_700_000;

/// Tells the lie again and again. Returns the longest time for which an honest node `is_deceived`.
fn deceived_us(
    (world, hosts): &mut (World, Vec<HostId>),
    mut lie: impl FnMut(u16) -> Lie,
    is_deceived: impl Fn(&World, HostId, [HostId; 2]) -> bool,
) -> u64 {
    let [liar, victim] = [hosts[0], hosts[5]];
    let mut since = vec![0; hosts.len()];
    for step in 0..u16::try_from(LASTS / STEP).unwrap() {
        world.lie(liar, victim, lie(step));
        world.run_for(STEP);
        for (host, deceived_us) in hosts.iter().zip(&mut since) {
            if ![liar, victim].contains(host) && is_deceived(world, *host, [liar, victim]) {
                *deceived_us += STEP;
            }
        }
    }
    since.into_iter().max().unwrap()
}

fn lists(status: Status) -> impl Fn(&World, HostId, [HostId; 2]) -> bool {
    move |world, host, [_, victim]| world.status(host, victim) == Some(status)
}

fn eight() -> (World, Vec<HostId>) {
    cluster(Setup::new(1), 8)
}

fn crashed() -> (World, Vec<HostId>) {
    let (mut world, hosts) = eight();
    world.crash(hosts[5]);
    (world, hosts)
}

#[test]
#[ignore = "long"]
fn no_lie_of_one_member_deceives_the_others_for_long() {
    let is_overlay_redirected = |world: &World, host, [liar, victim]: [HostId; 2]| {
        let attachment = world.node(host).unwrap().endpoints().attachment(network_id(NETWORK), world.node_id(victim));
        attachment.is_some_and(|attachment| attachment.vtep == world.addr(liar).ip())
    };
    let knows_others = |world: &World, host, _: [HostId; 2]| world.node(host).unwrap().members().len() > 8;
    let is_moved = |world: &World, host, [liar, victim]: [HostId; 2]| {
        world.row(host, victim).is_some_and(|row| row.identity.addr == world.addr(liar))
    };
    let not_down = |world: &World, host, pair: [HostId; 2]| !lists(Status::Down)(world, host, pair);
    let cases = [
        ("a healthy node has left", deceived_us(&mut eight(), |_| Lie::Left, lists(Status::Left)) > FALSE_DOWN_MAX),
        ("a healthy node is down", deceived_us(&mut eight(), |_| Lie::Down, lists(Status::Down)) > FALSE_DOWN_MAX),
        ("a healthy node has moved to the liar", deceived_us(&mut eight(), |_| Lie::Moved, is_moved) > FALSE_DOWN_MAX),
        ("a crashed node is alive", deceived_us(&mut crashed(), Lie::Alive, not_down) > CRASH_MAX),
        ("a crashed node is in maintenance", {
            let (mut world, hosts) = eight();
            world.lie(hosts[0], hosts[5], Lie::Maintenance);
            world.run_for(SECOND);
            world.crash(hosts[5]);
            deceived_us(&mut (world, hosts), |_| Lie::Maintenance, not_down) > CRASH_MAX
        }),
        ("there are members that do not exist", {
            deceived_us(&mut eight(), |step| Lie::Invented(step.into()), knows_others) > FALSE_DOWN_MAX
        }),
        ("overlay traffic of another node goes to the liar", {
            let (mut world, hosts) = eight();
            let (network, vtep) = (network_id(NETWORK), world.addr(hosts[5]).ip());
            world.write(hosts[5], 0, Write::Attach { network, name: "net1".to_owned(), vtep, mac: None });
            world.run_for(SECOND);
            deceived_us(&mut (world, hosts), |_| Lie::OverlayAddress, is_overlay_redirected) > FALSE_DOWN_MAX
        }),
    ];
    let work: Vec<_> = cases.into_iter().filter(|(_, works)| *works).map(|(lie, _)| lie).collect();
    // The owner of a table corrects a false one at once.
    assert_eq!(work, [""; 0]);
}

/// Only the liar suspects the victim, and it does so all the time.
#[test]
#[ignore = "long"]
fn one_member_keeps_no_healthy_node_suspect() {
    let mut cluster = eight();
    // The victim refutes a suspicion with the next incarnation, so the liar names each one.
    let deceived = deceived_us(&mut cluster, Lie::Suspect, lists(Status::Suspect));
    assert!(deceived <= LASTS / 10, "{deceived} µs of {LASTS}");
    let (world, hosts) = cluster;
    let reporters = world.node(hosts[1]).unwrap().wrong_reporters();
    assert_eq!(reporters.iter().map(|(reporter, _)| *reporter).collect::<Vec<_>>(), [world.node_id(hosts[0])]);
}

/// The time from a failure until no honest node lists the failed one as ready: the mean of 16 seeds. The liar is
/// the mutant.
#[cfg(feature = "mutants")]
fn failure_known_after_us(count: usize, liar: Option<Mutant>, fail: fn(&mut World, HostId)) -> u64 {
    let after_us = |seed| {
        let (mut world, hosts) = cluster(Setup::new(seed), count);
        liar.into_iter().for_each(|mutant| world.set_mutant(hosts[0], mutant));
        let start = world.now_us();
        fail(&mut world, hosts[1]);
        let is_known =
            |world: &World| hosts[2..].iter().all(|host| world.status(*host, hosts[1]) != Some(Status::Ready));
        world.run_until(start + LASTS, is_known).map_or(LASTS, |end| end - start)
    };
    (1..=16).map(after_us).sum::<u64>() / 16
}

/// The liar suspects no member. It answers no request for indirect probes, or reports all targets as paused.
#[cfg(feature = "mutants")]
#[test]
fn one_member_cannot_hide_a_failure() {
    for count in [4, 5, 8] {
        for fail in [World::kill as fn(&mut World, HostId), World::crash] {
            let usual = failure_known_after_us(count, None, fail);
            for liar in [Mutant::NoSuspicion, Mutant::FalsePause] {
                let delayed = failure_known_after_us(count, Some(liar), fail);
                assert!(delayed <= usual + 200_000, "{count} nodes, {liar:?}: {delayed} µs instead of {usual}");
            }
        }
    }
}
