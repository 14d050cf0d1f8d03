//! Nodes that announce a restart or a shutdown, and what becomes of their machines.

use gossip_sim::scenario::plan::Network;
use gossip_sim::{HostId, Setup, World};
use gossipd::record::Status;

use crate::cluster;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const WINDOW_S: u16 = 10;

fn all_list(world: &World, subject: HostId, is_meant: impl Fn(Status) -> bool) -> bool {
    let mut others = world.running().filter(|host| *host != subject);
    others.all(|host| world.status(host, subject).is_some_and(&is_meant))
}

/// The time from a power cut until no other node lists the last host as ready.
fn usable_for_us(world: &mut World, host: HostId) -> u64 {
    let cut_us = world.now_us();
    world.crash(host);
    let is_unused = |world: &World| all_list(world, host, |status| status != Status::Ready);
    world.run_until(cut_us + 20 * SECOND, is_unused).expect("no node uses the machine") - cut_us
}

#[test]
#[ignore = "long"]
fn daemon_that_restarts_on_a_running_machine_is_never_suspect_also_with_loss() {
    for (count, loss_ppm) in [(2, 0), (3, 0), (4, 50_000), (12, 50_000)] {
        for seed in 1..=4 {
            let network = Network { loss_ppm, ..Network::lan() };
            let (mut world, hosts) = cluster(Setup { network, ..Setup::new(seed) }, count);
            world.announce_maintenance(hosts[1], WINDOW_S);
            world.run_for(8 * SECOND);
            assert!(!world.is_running(hosts[1]));
            world.restart(hosts[1]);
            world.run_for(3 * SECOND);
            let counts = world.observations().counts();
            assert_eq!((counts.suspicions, counts.isolated_reports), (0, 0), "{count} nodes, seed {seed}");
            assert!(world.has_converged(), "{count} nodes, seed {seed}");
        }
    }
}

#[test]
#[ignore = "long"]
fn machine_that_is_silent_after_a_goodbye_is_suspect_as_soon_as_after_a_power_cut_and_down_after_its_window() {
    const SEEDS: u64 = 12;
    for count in [2, 3, 4, 12] {
        let (mut without_us, mut with_us) = (0, 0);
        for seed in 1..=SEEDS {
            let formed = || {
                let (mut world, hosts) = cluster(Setup::new(seed), count);
                // Nodes are patient with members whose distance they have not measured yet.
                world.run_for(4 * SECOND + seed * 97 * MS);
                (world, hosts[1])
            };
            let (mut world, host) = formed();
            without_us += usable_for_us(&mut world, host);

            let (mut world, host) = formed();
            let window_ends_us = world.now_us() + u64::from(WINDOW_S) * SECOND;
            world.announce_maintenance(host, WINDOW_S);
            world.run_for(2 * SECOND + seed * 211 * MS);
            with_us += usable_for_us(&mut world, host);
            world.run_to(window_ends_us);
            assert!(all_list(&world, host, |status| status == Status::Suspect), "{count} nodes, seed {seed}");
            let is_down = |world: &World| all_list(world, host, |status| status == Status::Down);
            world.run_until(window_ends_us + 8 * SECOND, is_down).expect("down after the window");
        }
        let (without_ms, with_ms) = (without_us / SEEDS / MS, with_us / SEEDS / MS);
        println!("{count} nodes: usable for {without_ms} ms after a power cut, for {with_ms} ms after a goodbye");
        assert!(with_ms <= without_ms + 60, "{count} nodes: {with_ms} ms instead of {without_ms} ms");
    }
}

#[test]
fn node_whose_machine_shuts_down_is_suspect_at_once_stays_a_member_and_is_ready_after_its_next_start() {
    let (mut world, hosts) = cluster(Setup::new(1), 8);
    let is = |world: &World, expected| all_list(world, hosts[3], |status| status == expected);
    world.announce_shutdown(hosts[3]);
    world.run_for(100 * MS);
    assert!(is(&world, Status::Suspect));
    // Its services take their time to stop.
    world.run_for(30 * SECOND);
    assert!(is(&world, Status::Suspect));
    world.announce_maintenance(hosts[3], WINDOW_S);
    world.run_for(3 * SECOND);
    world.crash(hosts[3]);
    world.run_for(5 * SECOND);
    assert!(is(&world, Status::Suspect));
    world.restart(hosts[3]);
    world.run_for(SECOND);
    assert!(world.has_converged());
    assert_eq!(world.observations().counts().false_downs, 0);
}
