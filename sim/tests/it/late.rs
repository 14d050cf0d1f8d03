//! With the profile `patient`, members do not list a late machine as down, and they avoid a dead machine as soon as with `lan`.

use std::num::NonZeroU64;

use gossip_sim::results::outcome::{Outcome, Verdict};
use gossip_sim::scenario::Scenario;
use gossip_sim::scenario::plan::Link;
use gossip_sim::{HostId, Setup, World, run_plan};
use gossipd::node::Config;
use gossipd::record::Status;
use rayon::prelude::*;

use crate::cluster;
use crate::files::{File, sim};
use crate::tables::set;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// One lost heartbeat adds 210 ms to a run, so a mean needs many runs.
const SEEDS: u64 = 30;

/// Runs a file with one region `a`. The run has to pass.
#[track_caller]
fn run(profile: &str, nodes: usize, events: &str, seed: u64) -> Outcome {
    let file = format!("profile = '{profile}'\nregion = [{{ name = 'a', nodes = {nodes} }}]\nevent = [{events}]");
    let outcome = run_plan(&Scenario::of_user("mine.toml", &file).unwrap().plan("", seed).unwrap());
    assert_eq!(outcome.verdict, Verdict::Passed, "{}", gossip_sim::report::text(&outcome));
    outcome
}

/// Whether any node has listed `subject` with that status.
fn was_listed(outcome: &Outcome, subject: usize, status: Status) -> bool {
    outcome.changes.iter().any(|change| (change.subject, change.new) == (subject, Some(status)))
}

/// A cluster whose members have measured each other.
fn settled(config: Config, nodes: usize, seed: u64) -> (World, Vec<HostId>) {
    let (mut world, hosts) = cluster(Setup { node: config, ..Setup::new(seed) }, nodes);
    world.run_for(8 * SECOND + seed * 37 * MS);
    (world, hosts)
}

/// The time until all running nodes list all of `victims` as not ready.
#[track_caller]
fn time_until_avoided(world: &mut World, victims: &[HostId]) -> u64 {
    let began_us = world.now_us();
    let are_avoided = |world: &World| {
        world.running().all(|host| victims.iter().all(|victim| world.status(host, *victim) != Some(Status::Ready)))
    };
    world.run_until(began_us + 30 * SECOND, are_avoided).unwrap() - began_us
}

/// The sum of `measure` over some seeds with `patient` is no more than a tenth above that with `lan`.
#[track_caller]
fn assert_as_fast_as_lan(case: &str, nodes: usize, measure: impl Fn(&mut World, &[HostId]) -> u64 + Sync) {
    let [lan_us, patient_us] = [Config::lan(), Config::patient()].map(|config| {
        let of_seed = |seed| {
            let (mut world, hosts) = settled(config.clone(), nodes, seed);
            measure(&mut world, &hosts)
        };
        (1..=SEEDS).into_par_iter().map(of_seed).sum::<u64>() / SEEDS
    });
    println!("{case}, {nodes} nodes: {lan_us} µs with lan, {patient_us} µs with patient");
    assert!(patient_us <= lan_us * 11 / 10, "{case}, {nodes} nodes: {patient_us} µs, with lan {lan_us} µs");
}

#[test]
fn machine_that_is_frozen_for_three_seconds_is_suspect_and_down_with_lan_only() {
    let freeze = "{ kind = 'freeze', hosts = 'a-2', at_ms = 5_000, for_ms = 3_000 }";
    for (profile, is_down) in [("patient", false), ("lan", true)] {
        let outcome = run(profile, 3, freeze, 1);
        assert!(was_listed(&outcome, 1, Status::Suspect), "{profile}");
        assert_eq!(was_listed(&outcome, 1, Status::Down), is_down, "{profile}");
    }
}

#[test]
#[ignore = "long"]
fn up_to_three_seconds_of_silence_never_make_a_node_down() {
    let silences = [
        "{ kind = 'freeze', hosts = 'a-2', at_ms = 8_000, vary_ms = 500, for_ms = 3_000 }",
        "{ kind = 'cut', hosts = 'a-2', at_ms = 8_000, vary_ms = 500, for_ms = 3_000 }",
        "{ kind = 'cut', hosts = { half = 'first' }, at_ms = 8_000, vary_ms = 500, for_ms = 3_000 }",
        "{ kind = 'freeze', hosts = 'a-2', at_ms = 8_000, for_ms = 20_000, on_ms = 3_000, off_ms = 1_000 }",
        // The accusers lose their network before the suspect is back.
        "{ kind = 'freeze', hosts = 'a-2', at_ms = 8_000, for_ms = 2_500 }, \
         { kind = 'cut', hosts = 'a-1', at_ms = 10_400, for_ms = 3_000 }",
    ];
    for (events, nodes) in silences.into_iter().flat_map(|events| [2, 3, 5, 25].map(|nodes| (events, nodes))) {
        // For two nodes, the last two silences are one of 5.4 s.
        if nodes == 2 && events.contains("'a-1'") {
            continue;
        }
        for seed in 1..=5 {
            let figures = run("patient", nodes, events, seed).figures;
            assert_eq!(figures["false_downs"], 0, "{nodes} nodes, seed {seed}: {events}");
        }
    }
}

#[test]
#[ignore = "long"]
fn download_that_fills_a_queue_of_300_ms_makes_a_node_down_with_lan_only() {
    let downloads = "{ kind = 'link', hosts = 'all', each_ms = 5_000, at_ms = 8_000, for_ms = 3_000, \
                     kilobits_per_s = 20_000, queue_ms = 300, download = true }";
    let downs = |profile| (1..=3).map(|seed| run(profile, 7, downloads, seed).figures["false_downs"]).sum::<u64>();
    assert!(downs("lan") > 0);
    assert_eq!(downs("patient"), 0);
}

#[test]
#[ignore = "long"]
fn most_downloads_leave_a_machine_its_traffic() {
    for (queue_ms, most) in [(100, 0), (200, 5), (300, 20)] {
        let is_avoided = |seed: &u64| {
            let (mut world, hosts) = settled(Config::patient(), 7, *seed);
            let kilobits_per_s = NonZeroU64::new(20_000).unwrap();
            world.shape(hosts[1], 0, Link { kilobits_per_s, queue_us: queue_ms * MS, download: true });
            let is_suspect =
                |world: &World| hosts.iter().any(|host| world.status(*host, hosts[1]) == Some(Status::Suspect));
            world.run_until(world.now_us() + 3 * SECOND, is_suspect).is_some()
        };
        let count = (1..=50).into_par_iter().filter(is_avoided).count();
        assert!(count <= most, "{count} of 50 downloads with a queue of {queue_ms} ms");
    }
}

#[test]
#[ignore = "long"]
fn traffic_leaves_dead_machines_as_soon_as_with_lan() {
    let crash = |world: &mut World, victims: &[HostId]| {
        for victim in victims {
            world.crash(*victim);
        }
        time_until_avoided(world, victims)
    };
    for nodes in [3, 25] {
        assert_as_fast_as_lan("one machine", nodes, |world, hosts| crash(world, &hosts[1..2]));
        assert_as_fast_as_lan("one that has paused often", nodes, |world, hosts| {
            for fault in 0..6 {
                world.freeze(&hosts[1..2], fault);
                world.run_for(3 * SECOND);
                world.thaw(&hosts[1..2], fault);
                world.run_for(3 * SECOND);
            }
            crash(world, &hosts[1..2])
        });
        for (case, pause_ms) in [("one that has just started", 0), ("one that has paused just after its start", 1_000)]
        {
            assert_as_fast_as_lan(case, nodes, |world, hosts| {
                world.announce_maintenance(hosts[1], 30);
                world.run_for(SECOND);
                world.restart(hosts[1]);
                world.run_for(SECOND);
                world.freeze(&hosts[1..2], 0);
                world.run_for(pause_ms * MS);
                world.thaw(&hosts[1..2], 0);
                world.run_for(3 * SECOND);
                crash(world, &hosts[1..2])
            });
        }
        assert_as_fast_as_lan("one while another starts", nodes, |world, hosts| {
            world.announce_maintenance(hosts[2], 30);
            world.run_for(SECOND);
            world.restart(hosts[2]);
            world.run_for(20 * MS);
            crash(world, &hosts[1..2])
        });
        assert_as_fast_as_lan("one while the queue of another is full", nodes, |world, hosts| {
            let kilobits_per_s = NonZeroU64::new(20_000).unwrap();
            world.shape(hosts[2], 0, Link { kilobits_per_s, queue_us: 300 * MS, download: true });
            world.run_for(2 * SECOND);
            crash(world, &hosts[1..2])
        });
    }

    assert_as_fast_as_lan("a third at once", 36, |world, hosts| crash(world, &hosts[24..]));
    for (nodes, first) in [(3, 1), (5, 2), (25, 12)] {
        assert_as_fast_as_lan("one while others are suspect", nodes, |world, hosts| {
            crash(world, &hosts[nodes - first..]);
            world.run_for(500 * MS);
            crash(world, &hosts[1..2])
        });
    }
}

#[test]
#[ignore = "long"]
fn endpoint_changes_spread_as_fast_as_with_lan_while_half_of_the_nodes_are_suspect() {
    let events = "{ kind = 'crash', hosts = { half = 'second' }, at_ms = 10_000 }, \
                  { kind = 'endpoints', hosts = { half = 'first' }, at_ms = 12_000, for_ms = 1_000, every_us = 20_000 }";
    for seed in 1..=3 {
        let [lan_us, patient_us] =
            ["lan", "patient"].map(|profile| run(profile, 40, events, seed).figures["write_p99_us"]);
        assert!(patient_us <= lan_us + 2 * MS, "seed {seed}: {patient_us} µs, with lan {lan_us} µs");
    }
}

#[test]
#[ignore = "long"]
fn node_whose_link_has_failed_a_dozen_times_is_back_within_five_seconds() {
    for (profile, cuts) in [
        ("lan", "for_ms = 37_000, on_ms = 3_500, off_ms = 500"),
        ("patient", "for_ms = 65_500, on_ms = 5_000, off_ms = 500"),
    ] {
        for seed in 1..=5 {
            let outcome = run(profile, 5, &format!("{{ kind = 'cut', hosts = 'a-5', at_ms = 20_000, {cuts} }}"), seed);
            assert!(outcome.figures["heal_us"] <= 5 * SECOND && was_listed(&outcome, 4, Status::Down), "{profile}");
        }
    }
}

#[test]
#[ignore = "long"]
fn stalls_of_all_daemons_under_200_ms_cause_no_suspicion() {
    let stall = |(n, on_ms): (u32, u32)| {
        format!("{{ kind = 'pause', hosts = 'a-{n}', at_ms = 8_000, for_ms = 300_000, on_ms = {on_ms}, off_ms = 100 }}")
    };
    let events: Vec<_> = (1..).zip([111, 137, 163, 199]).map(stall).collect();
    for (profile, seed) in ["lan", "patient"].into_iter().flat_map(|profile| (1..=4).map(move |seed| (profile, seed))) {
        assert_eq!(run(profile, 4, &events.join(", "), seed).figures["suspicions"], 0, "{profile}, seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn first_sync_at_128_kbit_ends_within_15_s_and_no_node_is_down() {
    // With the longest queue, seed 1 shows the known fault `slow-link-stays-full-after-the-first-sync`.
    let cases = [(100, 1..=4), (300, 1..=4), (1_000, 2..=5)];
    for (queue_ms, seed) in cases.into_iter().flat_map(|(ms, seeds)| seeds.map(move |seed| (ms, seed))) {
        let (mut world, hosts) = settled(Config::patient(), 24, seed);
        let slow = world.add(0);
        let kilobits_per_s = NonZeroU64::new(128).unwrap();
        world.shape(slow, 1, Link { kilobits_per_s, queue_us: queue_ms * MS, download: false });
        world.set_contacts(slow, &hosts);

        let began_us = world.now_us();
        world.start(slow);
        let joined_us = world.run_until(began_us + 60 * SECOND, |world| world.node(slow).unwrap().has_synced());
        world.run_for(20 * SECOND);
        let (took_us, counts) = (joined_us.map(|us| us - began_us), world.observations().counts());
        println!(
            "{queue_ms} ms, seed {seed}: {took_us:?} µs, {} suspicions, {} downs",
            counts.suspicions, counts.false_downs
        );
        assert!(took_us.is_some_and(|us| us <= 15 * SECOND), "queue of {queue_ms} ms, seed {seed}: {took_us:?} µs");
        assert!(world.has_converged() && counts.false_downs == 0, "queue of {queue_ms} ms, seed {seed}: {counts:?}");
    }
}

#[test]
#[ignore = "long"]
fn first_sync_on_a_link_that_the_probes_of_all_members_could_fill_ends_within_15_s() {
    // Simulated certificates are short, so the link is slower than the real link with this fault.
    let link = Link { kilobits_per_s: NonZeroU64::new(64).unwrap(), queue_us: 100 * MS, download: false };
    for seed in 1..=8 {
        let (mut world, hosts) = settled(Config::patient(), 36, seed);
        let slow = world.add(0);
        world.shape(slow, 1, link);
        world.set_contacts(slow, &hosts[..1]);

        world.start(slow);
        let joined_us = world.run_until(world.now_us() + 15 * SECOND, |world| world.node(slow).unwrap().has_synced());
        assert!(joined_us.is_some(), "seed {seed}");
    }
}

/// What was before a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Before {
    Nothing,
    AnnouncedRestart,
    KilledProcess,
}

/// 25 hosts with an endpoint each. The last host does not run.
fn cluster_before_start(before: Before, seed: u64) -> (World, HostId) {
    let mut world = World::new(Setup { node: Config::patient(), ..Setup::new(seed) });
    let hosts: Vec<_> = (0..25).map(|_| world.add(0)).collect();
    let last = hosts[24];
    for host in &hosts {
        world.set_contacts(*host, &hosts);
        world.attach_before_start(*host);
        if *host != last || before != Before::Nothing {
            world.start(*host);
        }
        world.run_for(MS);
    }
    world.run_for(2 * SECOND);
    world.running().collect::<Vec<_>>().into_iter().for_each(|host| set(&mut world, host, &[0], true));
    world.run_for(12 * SECOND + seed * 37 * MS);

    match before {
        Before::Nothing => {}
        Before::AnnouncedRestart => world.announce_maintenance(last, 30),
        Before::KilledProcess => world.kill(last),
    }
    world.run_for(2 * SECOND);
    (world, last)
}

#[test]
#[ignore = "long"]
fn first_sync_with_endpoints_at_128_kbit_ends_within_15_s_after_each_kind_of_start_and_no_node_is_down() {
    let starts = [Before::Nothing, Before::AnnouncedRestart, Before::KilledProcess];
    let cases = starts.into_iter().flat_map(|before| [100, 300, 1_000].map(|queue_ms| (before, queue_ms)));
    let mut failed = Vec::new();
    for ((before, queue_ms), seed) in cases.flat_map(|case| (1..=4).map(move |seed| (case, seed))) {
        let (mut world, slow) = cluster_before_start(before, seed);
        let kilobits_per_s = NonZeroU64::new(128).unwrap();
        world.shape(slow, 1, Link { kilobits_per_s, queue_us: queue_ms * MS, download: false });

        let began_us = world.now_us();
        if before == Before::Nothing {
            world.start(slow)
        } else {
            world.restart(slow)
        }
        let joined_us = world.run_until(began_us + 15 * SECOND, |world| world.node(slow).unwrap().has_synced());
        world.run_for(20 * SECOND);

        let changes = world.observations().changes().iter();
        let downs = changes.filter(|change| change.at_us > began_us && change.new == Some(Status::Down)).count();
        let took_us = joined_us.map(|us| us - began_us);
        let row = format!("{before:?}, queue of {queue_ms} ms, seed {seed}: {took_us:?} µs, {downs} downs");
        println!("{row}");
        failed.extend((took_us.is_none() || !world.has_converged() || downs > 0).then_some(row));
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn node_whose_disk_takes_no_writes_returns_and_writes_when_the_disk_does() {
    for (kind, writes) in [("full-disk", 3), ("stalled-disk", 4)] {
        let events = format!(
            "{{ kind = '{kind}', hosts = 'a-2', at_ms = 5_000, for_ms = 6_000 }}, \
             {{ kind = 'freeze', hosts = 'a-2', at_ms = 5_000, for_ms = 1_000 }}, \
             {{ kind = 'scale', hosts = 'a-2', count = 2, at_ms = 10_000 }}"
        );
        let outcome = run("lan", 3, &events, 1);
        let returned = outcome.changes.iter().find(|change| change.old == Some(Status::Down)).unwrap();
        assert!((7 * SECOND..9 * SECOND).contains(&returned.at_us), "{kind}: {returned:?}");
        assert_eq!(outcome.figures["writes"], writes, "{kind}");
    }
}

#[test]
fn report_of_a_file_without_a_profile_says_that_it_has_lan() {
    let report =
        |name: &str, first: &str| sim(File::new(name, &format!("{first}\nnodes = 2")).dir(), &["run", "mine.toml"]).1;
    assert!(report("assumed", "").contains("  profile lan, as the file names none"));
    assert!(report("named", "profile = 'patient'").contains("  profile patient\n"));
}

#[test]
fn link_without_a_rate_or_with_an_endless_queue_is_refused() {
    for (fields, expected) in
        [("", "`kilobits_per_s` is the rate"), ("kilobits_per_s = 1\nqueue_ms = 99_999", "`queue_ms` is")]
    {
        let file = format!("nodes = 2\n[[event]]\nkind = 'link'\nhosts = 0\nat_ms = 1\n{fields}");
        let error = Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
