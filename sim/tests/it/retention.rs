//! When nodes forget members that are down: never for the time that they spend off, alone or in a minority.

use std::time::Duration;

use gossip_sim::scenario::plan::Disk;
use gossip_sim::{HostId, Setup, World};
use gossipd::node::{Config, Node};
use gossipd::record::Status;

const SECOND: u64 = 1_000_000;
const RETENTION: Duration = Duration::from_secs(30);
const SHORT: Config = Config { down_retention: RETENTION, left_retention: RETENTION, ..Config::patient() };
const AUTOSCALING: Config = Config { forget_after: Some(RETENTION), ..Config::patient() };

fn cluster(node: Config, count: usize) -> (World, Vec<HostId>) {
    let (mut world, hosts) = crate::cluster(Setup { node, ..Setup::new(1) }, count);
    world.run_for(15 * SECOND);
    (world, hosts)
}

fn down(world: &World, observer: HostId) -> usize {
    world.node(observer).unwrap().members().iter().filter(|member| member.status == Status::Down).count()
}

/// Restarts the daemon, which has to be joined within a second.
fn restart(world: &mut World, host: HostId) {
    world.kill(host);
    world.restart_with(host, Disk::Intact, false);
    let is_complete = |world: &World| world.node(host).is_some_and(Node::is_complete);
    world.run_until(world.now_us() + SECOND, is_complete).expect("joined within a second");
}

#[test]
#[ignore = "slow"]
fn minority_keeps_the_other_side_beyond_the_retention_and_across_restarts() {
    for node in [SHORT, AUTOSCALING] {
        let (mut world, hosts) = cluster(node, 5);
        world.split(&hosts[..2], &hosts[2..]);
        world.run_for(80 * SECOND);
        assert_eq!(down(&world, hosts[0]), 3);
        assert_eq!(world.status(hosts[2], hosts[1]), None, "the majority forgets");

        for host in [0, 1, 0, 0, 1] {
            restart(&mut world, hosts[host]);
            assert_eq!(down(&world, hosts[host]), 3);
            world.run_for(50 * SECOND);
            assert_eq!([down(&world, hosts[0]), down(&world, hosts[1])], [3, 3]);
        }
    }
}

#[test]
fn time_alone_does_not_count_when_a_member_is_back() {
    let (mut world, hosts) = cluster(SHORT, 3);
    world.kill(hosts[1]);
    world.kill(hosts[2]);
    world.run_for(100 * SECOND);
    assert_eq!(down(&world, hosts[0]), 2);

    world.restart_with(hosts[1], Disk::Intact, false);
    world.run_for(29 * SECOND);
    assert_eq!(world.status(hosts[0], hosts[2]), Some(Status::Down));
    world.run_for(25 * SECOND);
    assert_eq!(world.status(hosts[0], hosts[2]), None);
}

#[test]
#[ignore = "slow"]
fn node_that_returns_after_the_retention_is_joined_without_the_members_that_have_departed() {
    for (node, peer_restarts) in [(SHORT, false), (SHORT, true), (AUTOSCALING, false), (AUTOSCALING, true)] {
        let (mut world, hosts) = cluster(node, 7);
        world.crash(hosts[0]);
        for host in &hosts[3..] {
            world.run_for(60 * SECOND);
            world.crash(*host);
        }
        world.run_for(60 * SECOND);
        if peer_restarts {
            restart(&mut world, hosts[1]);
            restart(&mut world, hosts[2]);
        }

        restart(&mut world, hosts[0]);
        assert_eq!(world.node(hosts[0]).unwrap().members().len(), 3);
    }
}

#[test]
#[ignore = "slow"]
fn node_that_was_cut_off_forgets_the_members_that_the_others_have_forgotten_meanwhile() {
    let (mut world, hosts) = cluster(SHORT, 7);
    let cut = world.split(&hosts[..2], &hosts[2..]);
    for host in &hosts[3..] {
        world.run_for(60 * SECOND);
        world.leave(*host);
    }
    world.run_for(60 * SECOND);
    assert_eq!(down(&world, hosts[0]), 5);

    world.heal(cut);
    let has_no_ghost = |world: &World| hosts[..3].iter().all(|host| down(world, *host) == 0);
    world.run_until(world.now_us() + 120 * SECOND, has_no_ghost).expect("the departed members are forgotten");
}

#[test]
#[ignore = "slow"]
fn minority_that_has_lost_its_members_one_by_one_keeps_them() {
    let (mut world, hosts) = cluster(Config { down_retention: Duration::from_secs(100), ..Config::patient() }, 5);
    world.kill(hosts[4]);
    world.run_for(50 * SECOND);
    world.split(&hosts[..2], &hosts[2..4]);
    world.run_for(200 * SECOND);
    assert_eq!([down(&world, hosts[0]), down(&world, hosts[2])], [3, 3]);
}

#[test]
fn node_that_returns_drops_the_members_whose_successors_have_left_meanwhile() {
    let (mut world, hosts) = cluster(Config::patient(), 5);
    world.crash(hosts[1]);
    for host in &hosts[2..] {
        world.kill(*host);
        world.run_for(10 * SECOND);
        world.restart_with(*host, Disk::Wiped, false);
        world.run_for(40 * SECOND);
        world.leave(*host);
        world.run_for(10 * SECOND);
    }

    world.restart_with(hosts[1], Disk::Intact, false);
    world.run_for(20 * SECOND);
    assert_eq!([down(&world, hosts[0]), down(&world, hosts[1])], [0, 0]);
}

#[test]
fn with_forget_after_members_that_fail_one_by_one_are_forgotten_also_after_a_restart_of_each_survivor() {
    let (mut world, hosts) = cluster(Config { forget_after: Some(Duration::from_secs(200)), ..Config::patient() }, 5);
    for host in &hosts[2..] {
        world.kill(*host);
        world.run_for(40 * SECOND);
    }
    for host in [0, 1, 0, 1] {
        restart(&mut world, hosts[host]);
    }
    assert_eq!([down(&world, hosts[0]), down(&world, hosts[1])], [3, 3]);

    world.run_for(220 * SECOND);
    assert_eq!([down(&world, hosts[0]), down(&world, hosts[1])], [0, 0]);
}

#[test]
fn step_of_the_clock_ends_no_retention() {
    let (mut world, hosts) = cluster(AUTOSCALING, 3);
    world.kill(hosts[2]);
    world.run_for(SECOND);
    world.set_clock(hosts[0], 3_600_000, 0);
    world.run_for(28 * SECOND);
    assert_eq!(down(&world, hosts[0]), 1);
    world.run_for(12 * SECOND);
    assert_eq!(down(&world, hosts[0]), 0);
}
