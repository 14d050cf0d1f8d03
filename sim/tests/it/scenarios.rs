//! Membership in small clusters under faults of hosts and network. Larger and longer runs belong to `gossip-sim sweep`.

use std::time::Duration;

use gossip_sim::results::outcome::StatusChange;
use gossip_sim::scenario::plan::{Disk, Network};
use gossip_sim::{HostId, Setup, World};
use gossipd::node::Config;
use gossipd::record::Status;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// The interval of periodic full-state syncs with its jitter, and the time to spread the result.
const ONE_SYNC: u64 = 40 * SECOND;

/// `count` nodes that know each other. Each joins through the first one, a millisecond after the node before it.
fn cluster(setup: Setup, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(setup);
    let first = world.spawn(&[]);
    for _ in 1..count {
        world.run_for(MS);
        world.spawn(&[first]);
    }
    settle(&mut world, ONE_SYNC);
    let hosts = world.hosts().collect();
    (world, hosts)
}

/// Runs until all nodes agree, for `within_us` at most. Returns how long it took.
#[track_caller]
fn settle(world: &mut World, within_us: u64) -> u64 {
    let since_us = world.now_us();
    match world.run_until(since_us + within_us, World::has_converged) {
        Some(at_us) => at_us - since_us,
        None => panic!("no agreement within {within_us} µs: {}", listings(world)),
    }
}

/// All pairs in which the first node does not list the second as ready.
fn listings(world: &World) -> String {
    let pairs = world.running().flat_map(|observer| world.hosts().map(move |subject| (observer, subject)));
    let odd = pairs.filter(|(observer, subject)| observer != subject).filter_map(|(observer, subject)| {
        let row = world.row(observer, subject);
        let identity = world.node(subject).map(|node| node.identity());
        let right = row.is_some_and(|row| row.status == Status::Ready && Some(row.identity) == identity);
        (!right).then(|| format!("{observer} of {subject}: {:?}", row.map(|row| (row.status, row.identity))))
    });
    odd.take(20).collect::<Vec<_>>().join("; ")
}

/// All checks so far passed, and those of all listings do now.
#[track_caller]
fn assert_sound(world: &mut World) {
    world.check_all();
    assert_eq!(world.checks().failures(), [""; 0]);
}

/// Status changes since `since_us` that match.
fn seen(world: &World, since_us: u64, suits: impl Fn(&StatusChange) -> bool) -> Vec<StatusChange> {
    world.observations().changes().iter().filter(|change| change.at_us >= since_us && suits(change)).copied().collect()
}

/// Whether all running nodes but `subject` itself list it with `status`.
fn all_list(world: &World, subject: HostId, status: Status) -> bool {
    world.running().filter(|host| *host != subject).all(|observer| world.status(observer, subject) == Some(status))
}

#[test]
fn joining_node_knows_all_members_after_one_sync() {
    let (mut world, hosts) = cluster(Setup::new(1), 16);
    let joiner = world.spawn(&hosts[..1]);
    let began_us = world.now_us();
    let deadline_us = began_us + SECOND;
    let joined_us = world.run_until(deadline_us, |world| world.node(joiner).unwrap().has_synced()).unwrap();
    assert!(joined_us - began_us <= 2 * MS, "one round trip, not {} µs", joined_us - began_us);
    for host in &hosts {
        assert_eq!(world.status(joiner, *host), Some(Status::Ready), "{host}");
        assert!(world.row(joiner, *host).unwrap().meta.is_some(), "{host}'s record came along");
    }
    settle(&mut world, 2 * SECOND);
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn nodes_that_join_know_each_other() {
    for seed in 1..=3 {
        let (mut world, _) = cluster(Setup::new(seed), 32);
        world.run_for(10 * SECOND);
        assert!(world.has_converged(), "and it stays so");
        assert_eq!(seen(&world, 0, |change| change.new != Some(Status::Ready)), []);
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn mass_join_converges_within_two_seconds() {
    for seed in 1..=10 {
        let mut world = World::new(Setup::new(seed));
        let first = world.spawn(&[]);
        for _ in 1..32 {
            world.run_for(MS);
            world.spawn(&[first]);
        }
        settle(&mut world, 2 * SECOND);
    }
}

#[test]
fn crash_is_detected_by_all_nodes() {
    let (mut world, hosts) = cluster(Setup::new(2), 16);
    let at_us = world.now_us();
    world.crash(hosts[5]);
    world.run_until(at_us + 15 * SECOND, |world| all_list(world, hosts[5], Status::Down)).expect("all list it as down");
    assert_eq!(seen(&world, at_us, |change| change.subject_runs), [], "no other node is suspected");
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn leave_is_seen_by_all_nodes_without_suspicion() {
    for seed in 1..=3 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        let at_us = world.now_us();
        world.leave(hosts[5]);
        world.run_until(at_us + SECOND, |world| all_list(world, hosts[5], Status::Left)).expect("all list it as left");
        // The news takes one trip, and the acknowledgement for which the node waits takes more.
        world.run_until(world.now_us() + SECOND / 100, |world| !world.is_running(hosts[5])).expect("it ends");
        world.run_for(30 * SECOND);
        assert!(all_list(&world, hosts[5], Status::Left), "and it stays so");
        let failures = |change: &StatusChange| matches!(change.new, Some(Status::Suspect | Status::Down));
        assert_eq!(seen(&world, at_us, failures), []);
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "slow"]
fn restarted_node_replaces_its_old_generation_at_once() {
    let (mut world, hosts) = cluster(Setup::new(3), 16);
    let at_us = world.now_us();
    let before = world.node(hosts[5]).unwrap().identity();
    world.restart(hosts[5]);
    let after = world.node(hosts[5]).unwrap().identity();
    assert!(after.generation > before.generation);
    settle(&mut world, SECOND);
    world.run_for(30 * SECOND);
    assert_eq!(seen(&world, at_us, |change| change.new != Some(Status::Ready)), [], "never anything but ready");
    assert!(world.has_converged());
    assert_sound(&mut world);
}

#[test]
fn node_listed_as_down_is_ready_after_restart() {
    let (mut world, hosts) = cluster(Setup::new(4), 16);
    world.crash(hosts[5]);
    let at_us = world.now_us();
    world.run_until(at_us + 15 * SECOND, |world| all_list(world, hosts[5], Status::Down)).expect("all list it as down");
    world.restart(hosts[5]);
    let at_us = world.now_us();
    settle(&mut world, SECOND);
    world.run_for(10 * SECOND);
    assert_eq!(seen(&world, at_us, |change| change.new != Some(Status::Ready)), []);
    assert_sound(&mut world);
}

#[test]
fn node_that_restarts_at_a_new_address_stays_ready() {
    let (mut world, hosts) = cluster(Setup::new(5), 16);
    let (at_us, before) = (world.now_us(), world.addr(hosts[5]));
    world.restart_at_new_address(hosts[5]);
    assert_ne!(world.addr(hosts[5]), before);
    settle(&mut world, 2 * SECOND);
    world.run_for(30 * SECOND);
    assert_eq!(seen(&world, at_us, |change| change.new != Some(Status::Ready)), []);
    assert!(world.has_converged());
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn node_with_an_old_generation_rejoins() {
    for seed in 6..=9 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        let remembered = world.node(hosts[5]).unwrap().identity().generation;
        // An old disk, and a clock that is one hour behind.
        world.set_old_state(hosts[5], 0, -3_600_000);
        world.restart(hosts[5]);
        assert!(world.node(hosts[5]).unwrap().identity().generation < remembered);
        settle(&mut world, 2 * SECOND);
        assert!(world.node(hosts[5]).unwrap().identity().generation > remembered);
        world.run_for(30 * SECOND);
        assert!(world.has_converged());
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn cluster_recovers_after_all_nodes_restart_without_peers() {
    for seed in 1..=3 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        hosts.iter().for_each(|host| world.restart(*host));
        settle(&mut world, ONE_SYNC);
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn partition_heals_to_one_view() {
    for seed in 1..=3 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        let (one, other) = hosts.split_at(8);
        let cut = world.split(one, other);
        world.run_for(60 * SECOND);
        for (observers, subjects) in [(one, other), (other, one)] {
            for observer in observers {
                assert!(subjects.iter().all(|subject| world.status(*observer, *subject) == Some(Status::Down)));
                let own_side = observers.iter().filter(|host| *host != observer);
                assert!(own_side.into_iter().all(|host| world.status(*observer, *host) == Some(Status::Ready)));
            }
        }
        world.heal(cut);
        settle(&mut world, 60 * SECOND);
        world.run_for(60 * SECOND);
        assert!(world.has_converged(), "and it stays one: {}", listings(&world));
        assert_sound(&mut world);
    }
}

#[test]
fn partition_between_two_nodes_heals_again_and_again() {
    for seed in 1..=3 {
        let (mut world, hosts) = cluster(Setup::new(seed), 2);
        for _ in 0..3 {
            let cut = world.split(&hosts[..1], &hosts[1..]);
            world.run_for(20 * SECOND);
            world.heal(cut);
            settle(&mut world, 5 * SECOND);
        }
        assert_sound(&mut world);
    }
}

/// No third node can prove a failure. Each of the two lists the other one as down, and accepts only a new generation of it.
#[test]
fn last_two_of_three_nodes_find_each_other_after_each_partition_within_a_minute() {
    for seed in 1..=4 {
        let (mut world, hosts) = cluster(Setup::new(seed), 3);
        world.crash(hosts[2]);
        world.run_for(5 * SECOND);
        for _ in 0..3 {
            let cut = world.split(&hosts[..1], &hosts[1..2]);
            world.run_for(8 * SECOND);
            world.heal(cut);
            settle(&mut world, 5 * SECOND);
        }
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn short_partition_heals_soon_and_long_one_causes_few_rpcs() {
    let mut heal_us = Vec::new();
    for seed in 1..=9 {
        let (mut world, hosts) = cluster(Setup::new(seed), 6);
        let (one, other) = hosts.split_at(3);
        let cut = world.split(one, other);
        world.run_for(4 * SECOND);
        world.heal(cut);
        heal_us.push(settle(&mut world, 20 * SECOND));
        assert_sound(&mut world);
    }
    heal_us.sort_unstable();
    assert!(heal_us[4] <= 2 * SECOND, "{heal_us:?}");

    let (mut world, hosts) = cluster(Setup::new(1), 6);
    world.split(&hosts[..3], &hosts[3..]);
    world.run_for(60 * SECOND);
    let before = world.sent().rpcs;
    world.run_for(60 * SECOND);
    let tries = world.sent().rpcs - before;
    assert!((60..=180).contains(&tries), "{tries} tries of six nodes in a minute");
}

#[test]
#[ignore = "long"]
fn muted_node_clears_its_suspicions_after_the_fault() {
    for seed in 1..=8 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        let cut = world.cut(&hosts[8..9], &hosts);
        world.run_for(30 * SECOND);
        world.heal(cut);
        settle(&mut world, 60 * SECOND);
        assert_sound(&mut world);
    }
}

/// The status that `observer` lists for each of `subjects`.
fn lists(world: &World, observer: HostId, subjects: &[HostId]) -> Vec<Option<Status>> {
    subjects.iter().map(|subject| world.status(observer, *subject)).collect()
}

#[test]
fn node_that_restarts_alone_lists_known_members_as_down() {
    let (mut world, hosts) = cluster(Setup::new(1), 4);
    world.run_for(SECOND);
    hosts.iter().for_each(|host| world.crash(*host));
    world.restart_with(hosts[0], Disk::Intact, false);
    world.run_for(5 * SECOND);
    let down = Some(Status::Down);
    assert_eq!(lists(&world, hosts[0], &hosts[1..]), [down; 3]);
    assert!(world.row(hosts[0], hosts[1]).unwrap().meta.is_some(), "with its name and role");

    // Members from its disk are not sent to a new node.
    let new = world.spawn(&hosts[..1]);
    world.run_for(5 * SECOND);
    assert_eq!(lists(&world, new, &hosts), [Some(Status::Ready), None, None, None]);

    // Another node remembers the same members. That changes nothing, also after a restart.
    world.restart_with(hosts[1], Disk::Intact, false);
    world.run_for(5 * SECOND);
    world.restart_with(hosts[0], Disk::Intact, false);
    world.run_for(5 * SECOND);
    assert_eq!(lists(&world, hosts[0], &hosts[1..]), [Some(Status::Ready), down, down]);

    world.restart_with(hosts[2], Disk::Intact, false);
    world.restart_with(hosts[3], Disk::Intact, false);
    settle(&mut world, 2 * SECOND);
    assert_sound(&mut world);
}

#[test]
fn reaped_member_does_not_return_with_a_node_that_remembers_it() {
    let node = Config { left_retention: Duration::from_secs(10), ..Config::patient() };
    let (mut world, hosts) = cluster(Setup { node, ..Setup::new(1) }, 5);
    world.run_for(SECOND);
    world.crash(hosts[0]);
    world.leave(hosts[4]);
    world.run_for(40 * SECOND);
    assert_eq!(world.status(hosts[1], hosts[4]), None);
    let at_us = world.now_us();
    world.restart_with(hosts[0], Disk::Intact, false);
    world.run_for(40 * SECOND);
    assert_eq!(seen(&world, at_us, |change| change.subject == hosts[4].index()), []);
    assert!(world.has_converged());
    assert_sound(&mut world);
}

#[test]
fn node_that_left_and_returns_is_never_listed_as_down() {
    let (mut world, hosts) = cluster(Setup::new(1), 16);
    let at_us = world.now_us();
    world.leave(hosts[5]);
    world.run_for(5 * SECOND);
    assert!(all_list(&world, hosts[5], Status::Left));
    world.restart(hosts[5]);
    settle(&mut world, SECOND);
    assert_eq!(seen(&world, at_us, |change| change.new == Some(Status::Down)), []);
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn mass_leave_causes_no_suspicion() {
    for seed in 1..=40 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        let at_us = world.now_us();
        hosts[8..].iter().for_each(|host| world.leave(*host));
        world.run_for(30 * SECOND);
        for host in &hosts[8..] {
            let listed =
                || world.running().map(|observer| (observer, world.status(observer, *host))).collect::<Vec<_>>();
            assert!(all_list(&world, *host, Status::Left), "seed {seed}, {host}: {:?}", listed());
        }
        let failures = |change: &StatusChange| matches!(change.new, Some(Status::Suspect | Status::Down));
        assert_eq!(seen(&world, at_us, failures), []);
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn cluster_forms_within_two_seconds_after_its_only_contact_returns() {
    for seed in 1..=8 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        world.crash(hosts[0]);
        hosts[1..].iter().for_each(|host| world.restart(*host));
        world.run_for(60 * SECOND);
        world.restart(hosts[0]);
        settle(&mut world, 2 * SECOND);
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn single_broken_path_causes_no_suspicion() {
    let (mut world, hosts) = cluster(Setup::new(1), 16);
    let at_us = world.now_us();
    world.split(&hosts[1..2], &hosts[2..3]);
    world.run_for(60 * SECOND);
    assert_eq!(seen(&world, at_us, |_| true), []);
    assert!(world.has_converged());
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn ten_percent_loss_causes_no_false_down() {
    let setup = Setup { network: Network { loss_ppm: 100_000, ..Network::lan() }, ..Setup::new(1) };
    let (mut world, _) = cluster(setup, 16);
    world.run_for(180 * SECOND);
    assert_eq!(seen(&world, 0, |change| change.new == Some(Status::Down)), []);
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn earlier_of_two_nodes_with_one_id_keeps_it_and_both_report_it() {
    for seed in 1..=8 {
        let (mut world, hosts) = cluster(Setup::new(seed), 16);
        world.run_for(10 * SECOND);
        let clone = world.spawn_clone(hosts[5]);
        world.run_for(60 * SECOND);
        let reports = |host| world.observations().id_conflicts().iter().any(|(reporter, _)| *reporter == host);
        assert!(reports(hosts[5]) && reports(clone), "seed {seed}: {:?}", world.observations().id_conflicts());
        let yielded: Vec<_> =
            world.observations().id_conflicts().iter().filter(|(_, yielded)| *yielded).map(|(who, _)| *who).collect();
        assert_eq!(yielded, [clone], "seed {seed}");
        let stays = world.node(hosts[5]).map(|node| node.identity());
        for observer in world.running().filter(|host| *host != hosts[5] && *host != clone) {
            let row = world.row(observer, hosts[5]);
            assert_eq!(
                row.map(|row| (row.status, row.identity)),
                stays.map(|identity| (Status::Ready, identity)),
                "seed {seed}"
            );
            assert_eq!(world.totals(observer).new_generations, 0, "seed {seed}: {observer} is affected");
        }
        assert_sound(&mut world);
    }
}

#[test]
#[ignore = "long"]
fn node_that_restarts_without_contacts_is_found_by_known_members() {
    let (mut world, hosts) = cluster(Setup::new(1), 16);
    // Long enough for full-state syncs to become rare.
    world.run_for(120 * SECOND);
    let at_us = world.now_us();
    world.restart(hosts[0]);
    settle(&mut world, 2 * SECOND);
    assert_eq!(seen(&world, at_us, |change| change.new == Some(Status::Down)), []);
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn node_that_was_away_for_20_session_keys_is_back_within_two_seconds() {
    // A key change takes 60 s, and begins 90 s after the last one on average.
    let node = Config { session_key_ttl: Duration::from_secs(90), ..Config::patient() };
    let (mut world, hosts) = cluster(Setup { node, ..Setup::new(1) }, 4);
    let keys =
        |world: &World| hosts.iter().map(|host| world.node(*host).unwrap().own_entry().meta.head).collect::<Vec<_>>();
    let before = keys(&world);
    let cut = world.split(&hosts[..1], &hosts[1..]);
    world.run_for(20 * 175 * SECOND);
    for (before, now) in before.iter().zip(keys(&world)) {
        assert!(now.version.seq >= before.version.seq + 20, "{before:?} {now:?}");
    }
    world.heal(cut);
    settle(&mut world, 2 * SECOND);
    assert_sound(&mut world);
}
