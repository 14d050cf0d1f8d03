//! Specs in small clusters: how they spread, who may set them, and what daemons do about them.

use std::time::Duration;

use gossip_sim::scenario::catalogue;
use gossip_sim::scenario::plan::{Disk, SpecSetting};
use gossip_sim::shrink::shrink;
use gossip_sim::{HostId, Plan, Setup, World, run_plan};
use gossipd::record::{Availability, Role, Status};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const DRAIN: SpecSetting = SpecSetting::Availability { to: Availability::Drain };

/// `count` nodes that know each other; the first two are managers.
fn cluster(count: usize) -> (World, Vec<HostId>) {
    cluster_with(Setup::new(1), count)
}

fn cluster_with(setup: Setup, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(setup);
    let first = world.spawn(&[]);
    let second = world.add(0);
    world.set_manager(second);
    world.set_contacts(second, &[first]);
    world.start(second);
    for _ in 2..count {
        world.run_for(MS);
        world.spawn(&[first]);
    }
    world.run_until(60 * SECOND, World::has_converged).expect("all know all");
    world.run_for(5 * SECOND);
    let hosts = world.hosts().collect();
    (world, hosts)
}

fn all_list(world: &World, subject: HostId, availability: Option<Availability>) -> bool {
    let id = world.node_id(subject);
    world.running().all(|observer| world.node(observer).unwrap().node_spec(id).availability() == availability)
}

#[track_caller]
fn assert_sound(world: &mut World) {
    world.check_all();
    assert_eq!(world.checks().failures(), [""; 0]);
    let all: Vec<_> = world.hosts().collect();
    assert!(world.specs_agree(&all, true));
}

#[test]
#[ignore = "slow"]
fn spec_reaches_all_nodes_at_once_and_is_acknowledged() {
    let (mut world, hosts) = cluster(25);
    let began_us = world.now_us();
    let made = world.set_spec(hosts[1], &hosts[5..7], &DRAIN, Some("new disks")).unwrap();
    world.wait_for_acks(hosts[1], &made);
    world
        .run_until(began_us + 100 * MS, |world| all_list(world, hosts[6], Some(Availability::Drain)))
        .expect("at once");
    world.run_for(SECOND);
    assert!(world.spec_oracle().ack_requests()[0].acked_us().expect("acknowledged") < 300 * MS);
    assert!(world.spec_oracle().all().iter().all(|write| write.all_us().is_some_and(|us| us < 100 * MS)));
    assert_sound(&mut world);
}

fn label(value: Option<&str>) -> SpecSetting {
    SpecSetting::Label { key: "old".to_owned(), value: value.map(str::to_owned) }
}

fn with_label(world: &World, subject: HostId) -> Vec<HostId> {
    let has_label = |host: &HostId| !world.node(*host).unwrap().node_spec(world.node_id(subject)).labels.is_empty();
    world.running().filter(has_label).collect()
}

/// A cluster whose last machine is off and forgotten. Its label was deleted, and the deletion is collected.
fn cluster_with_old_disk(count: usize) -> (World, Vec<HostId>, HostId) {
    let mut setup = Setup::new(1);
    setup.node.forget_after = Some(Duration::from_secs(10));
    let (mut world, mut hosts) = cluster_with(setup, count);
    let away = hosts.pop().unwrap();
    world.set_spec(hosts[0], &[away], &label(Some("yes")), None).unwrap();
    world.run_for(SECOND);
    world.crash(away);
    let deletion = world.set_spec(hosts[0], &[away], &label(None), None).unwrap().remove(0);
    world.set_spec(hosts[0], &hosts[2..3], &DRAIN, None).unwrap();
    let is_collected =
        |world: &World| world.running().all(|host| world.node(host).unwrap().spec(&deletion.key()).is_none());
    world.run_for(SECOND);
    world.run_until(world.now_us() + 600 * SECOND, is_collected).expect("the deletion is collected");
    (world, hosts, away)
}

#[test]
#[ignore = "long"]
fn deleted_label_of_an_old_disk_reaches_no_node_after_all_machines_were_replaced() {
    let (mut world, hosts, away) = cluster_with_old_disk(12);
    world.set_contacts(hosts[0], &hosts[1..2]);
    for host in hosts {
        world.restart_with(host, Disk::Wiped, false);
        world.run_for(3 * SECOND);
    }
    world.restart_with(away, Disk::Intact, false);
    world.run_until(world.now_us() + 5 * SECOND, |world| with_label(world, away) != [away]).expect("a change");
    assert_eq!(with_label(&world, away), []);
    world.run_for(5 * SECOND);
    assert_sound(&mut world);
}

#[test]
fn deleted_label_of_an_old_disk_stays_deleted_after_all_managers_were_lost_at_once() {
    let (mut world, hosts, away) = cluster_with_old_disk(6);
    hosts[..2].iter().for_each(|host| world.kill(*host));
    world.set_contacts(hosts[0], &hosts[1..3]);
    hosts[..2].iter().for_each(|host| world.restart_with(*host, Disk::Wiped, false));
    world.restart_with(away, Disk::Intact, false);
    world.run_for(30 * SECOND);
    assert_eq!(with_label(&world, away), []);
    assert_sound(&mut world);
}

#[test]
fn workers_can_drain_only_themselves() {
    let (mut world, hosts) = cluster(8);
    world.set_spec(hosts[3], &hosts[4..5], &DRAIN, None).unwrap_err();
    world.set_spec(hosts[3], &hosts[3..4], &SpecSetting::Availability { to: Availability::Active }, None).unwrap_err();
    world.set_spec(hosts[3], &hosts[3..4], &DRAIN, None).unwrap();
    world.run_for(SECOND);
    assert!(all_list(&world, hosts[3], Some(Availability::Drain)) && all_list(&world, hosts[4], None));
    assert_sound(&mut world);
}

#[test]
fn promoted_worker_can_set_specs_and_demoted_manager_cannot() {
    let (mut world, hosts) = cluster(8);
    world.set_spec(hosts[0], &hosts[5..6], &SpecSetting::Role { to: Role::Manager }, None).unwrap();
    world.set_spec(hosts[0], &hosts[1..2], &SpecSetting::Role { to: Role::Worker }, None).unwrap();
    world.run_for(2 * SECOND);
    world.set_spec(hosts[5], &hosts[6..7], &DRAIN, None).unwrap();
    world.set_spec(hosts[1], &hosts[7..8], &DRAIN, None).unwrap_err();
    world.run_for(SECOND);
    assert!(all_list(&world, hosts[6], Some(Availability::Drain)));
    assert_sound(&mut world);
}

#[test]
fn spec_of_a_signer_that_crashed_at_once_spreads_after_its_return() {
    let (mut world, hosts) = cluster(8);
    world.set_spec(hosts[1], &hosts[4..5], &DRAIN, None).unwrap();
    world.crash(hosts[1]);
    world.run_for(5 * SECOND);
    assert!(all_list(&world, hosts[4], None), "no other node has it");
    world.restart_with(hosts[1], Disk::NoPeers, false);
    world.run_for(5 * SECOND);
    assert!(all_list(&world, hosts[4], Some(Availability::Drain)));
    assert_sound(&mut world);
}

#[test]
fn removed_node_stops_and_cannot_rejoin_with_its_old_disk() {
    let (mut world, hosts) = cluster(8);
    world.set_spec(hosts[0], &hosts[4..5], &SpecSetting::Remove, None).unwrap();
    world.run_for(SECOND);
    assert!(!world.is_running(hosts[4]));
    for disk in [Disk::Intact, Disk::Restored] {
        world.restart_with(hosts[4], disk, false);
        world.run_for(5 * SECOND);
        assert!(!world.is_running(hosts[4]), "{disk:?}");
        assert!(world.running().all(|observer| world.status(observer, hosts[4]).is_none()));
    }
    // As a new node it can join.
    world.restart_with(hosts[4], Disk::Wiped, false);
    world.run_for(5 * SECOND);
    assert!(world.running().all(|o| o == hosts[4] || world.status(o, hosts[4]) == Some(Status::Ready)));
    assert_sound(&mut world);
}

#[test]
#[ignore = "slow"]
fn isolated_removed_node_causes_no_new_generations() {
    let (mut world, hosts) = cluster(12);
    let cut = world.split(&hosts[..2], &hosts[2..]);
    let other = &hosts[2..];
    world.run_for(10 * SECOND);
    world.set_spec(hosts[0], &hosts[1..2], &SpecSetting::Remove, None).unwrap();
    world.run_for(SECOND);
    assert!(!world.is_running(hosts[1]) && other.iter().all(|host| world.is_running(*host)));
    world.heal(cut);
    world.run_for(10 * SECOND);
    assert!(world.has_converged());
    assert_sound(&mut world);
}

#[test]
#[ignore = "long"]
fn run_with_a_refused_spec_fails_and_shrinks_to_it() {
    let (scenario, _) = catalogue::find("S45b").unwrap();
    let mut plan = scenario.plan("25", 1).unwrap();
    plan.operator_actions[3].by = vec![9];
    plan.bounds =
        vec![gossip_sim::scenario::plan::Bound { name: "specs_refused".to_owned(), at_least: None, at_most: Some(0) }];
    assert!(run_plan(&plan).faults[3].hits == 0);
    let (small, _) = shrink(&Plan { ..plan }, &mut |_, _| {}).expect("it fails");
    assert_eq!(small.operator_actions.len(), 1);
}

#[test]
fn spec_is_accepted_despite_a_wrong_clock_of_a_worker() {
    let (mut world, hosts) = cluster(3);
    world.set_clock(hosts[2], 15 * 60_000, 0);
    world.run_for(60 * SECOND);
    world.set_spec(hosts[0], &hosts[2..], &DRAIN, None).unwrap();
    world.run_for(SECOND);
    assert!(all_list(&world, hosts[2], Some(Availability::Drain)));
    assert_sound(&mut world);
}

#[test]
fn spec_survives_clock_jumps_and_is_replaced_by_the_next_one() {
    let (mut world, hosts) = cluster(3);
    world.set_spec(hosts[0], &hosts[2..], &DRAIN, None).unwrap();
    world.run_for(SECOND);
    // Twenty minutes ahead for three seconds, then years behind.
    world.set_clock(hosts[1], 20 * 60_000, 0);
    world.set_spec(hosts[1], &hosts[2..], &SpecSetting::Availability { to: Availability::Pause }, None).unwrap();
    world.run_for(3 * SECOND);
    world.set_clock(hosts[1], -1_000_000_000_000, 0);
    world.run_for(30 * SECOND);
    assert!(all_list(&world, hosts[2], Some(Availability::Pause)));
    for (by, to) in [(0, Availability::Active), (1, Availability::Drain)] {
        world.set_spec(hosts[by], &hosts[2..], &SpecSetting::Availability { to }, None).unwrap();
        world.run_for(SECOND);
        assert!(all_list(&world, hosts[2], Some(to)), "{by}");
    }
    assert_sound(&mut world);
}
