//! What users would lose without a mechanism of the failure detector. `contributing/design.md` has the list of mechanisms.

use gossip_sim::results::outcome::Outcome;
use gossip_sim::run_plan;
use gossip_sim::scenario::Scenario;
use gossipd::node::{Config, micros};
use gossipd::record::Status;
use rayon::prelude::*;

const MS: u64 = 1_000;
const PROFILES: [&str; 3] = ["patient", "lan", "wan"];
const REGIONS: &str = "network = { loss_ppm = 10_000 }\nregion = [\
    { name = 'west', nodes = 8, rtt_ms = { east = 85, south = 160 } }, \
    { name = 'east', nodes = 8, rtt_ms = { south = 230 } }, { name = 'south', nodes = 3 }]";

fn one_region(nodes: usize) -> String {
    format!("region = [{{ name = 'a', nodes = {nodes} }}]")
}

/// Runs a file with the seeds from 1 to `seeds`.
fn unchecked_runs(profile: &str, cluster: &str, events: &str, seeds: u64) -> Vec<Outcome> {
    let file = format!("profile = '{profile}'\ncosts = {{}}\n{cluster}\nevent = [{events}]");
    let scenario = Scenario::of_user("mine.toml", &file).unwrap();
    (1..=seeds).into_par_iter().map(|seed| run_plan(&scenario.plan("", seed).unwrap())).collect()
}

/// The same, and no check may be violated.
#[track_caller]
fn runs(profile: &str, cluster: &str, events: &str, seeds: u64) -> Vec<Outcome> {
    let outcomes = unchecked_runs(profile, cluster, events, seeds);
    for outcome in &outcomes {
        let is_sound = outcome.checks.iter().all(|check| check.failed == 0 || check.name == "Recovery");
        assert!(is_sound, "{}", gossip_sim::report::text(outcome));
    }
    outcomes
}

fn mean(outcomes: &[Outcome], figure: impl Fn(&Outcome) -> u64) -> u64 {
    outcomes.iter().map(figure).sum::<u64>() / outcomes.len() as u64
}

/// The milliseconds from `at_ms` until the last of so many pairs of an observer and a subject is no longer ready.
#[track_caller]
fn avoided_ms(outcome: &Outcome, at_ms: u64, pairs: usize) -> u64 {
    let later = outcome.changes.iter().filter(|change| change.at_us >= at_ms * MS && !change.subject_runs);
    let times: Vec<_> = later.filter(|change| change.old == Some(Status::Ready)).map(|change| change.at_us).collect();
    assert_eq!(times.len(), pairs, "{}", gossip_sim::report::text(outcome));
    times.iter().max().unwrap() / MS - at_ms
}

#[test]
#[ignore = "long"]
fn traffic_leaves_a_crashed_machine_as_soon_after_twelve_pauses_as_without_them() {
    let crash = "{ kind = 'crash', hosts = 'a-2', at_ms = 48_000 }";
    for (profile, nodes) in [("patient", 3), ("patient", 7), ("patient", 60), ("lan", 7), ("wan", 7)] {
        for pause_ms in [400, 1_000, 2_500] {
            let off_ms = 3_000 - pause_ms;
            let pauses = format!(
                "{{ kind = 'freeze', hosts = 'a-2', at_ms = 12_000, for_ms = 34_000, on_ms = {pause_ms}, off_ms = {off_ms} }}"
            );
            for outcome in runs(profile, &one_region(nodes), &format!("{pauses}, {crash}"), 2) {
                // With `lan`, each pause makes it down, and it may not return at once for the ninth time.
                if profile == "patient" || outcome.figures["false_downs"] == 0 {
                    // A period of heartbeats, the longest wait for the heartbeat, and one round.
                    let took_ms = avoided_ms(&outcome, 48_000, nodes - 1);
                    assert!(
                        took_ms <= 210 + 150 + 100,
                        "{profile}, {nodes} nodes, pauses of {pause_ms} ms: {took_ms} ms"
                    );
                }
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn link_that_is_dead_most_of_the_time_is_suspect_within_a_second_of_each_outage() {
    let outages = "{ kind = 'cut', hosts = 'a-3', at_ms = 12_000, for_ms = 60_000, on_ms = 2_500, off_ms = 500 }";
    for nodes in [3, 4, 25] {
        for outcome in runs("patient", &one_region(nodes), outages, 2) {
            for at_ms in (13_000..72_000).step_by(3_000) {
                let changes = outcome.changes.iter().filter(|change| (change.observer, change.subject) == (0, 2));
                let status =
                    changes.take_while(|change| change.at_us <= at_ms * MS).last().and_then(|change| change.new);
                assert_eq!(status, Some(Status::Suspect), "{nodes} nodes, seed {}, at {at_ms} ms", outcome.seed);
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn dead_machine_is_suspect_after_some_five_seconds_while_all_other_machines_download() {
    for (nodes, others) in [(3, "['a-1', 'a-2']"), (4, "['a-1', 'a-2', 'a-4']")] {
        let events = format!(
            "{{ kind = 'link', hosts = {others}, at_ms = 10_000, for_ms = 30_000, kilobits_per_s = 5_000, queue_ms = 400, download = true }}, \
             {{ kind = 'crash', hosts = 'a-3', at_ms = 25_000 }}"
        );
        let [patient, lan] = ["patient", "lan"].map(|profile| runs(profile, &one_region(nodes), &events, 6));
        let took_ms = mean(&patient, |outcome| avoided_ms(outcome, 25_000, nodes - 1));
        assert!(took_ms <= 5_500, "{nodes} nodes: {took_ms} ms on average");

        // The full queues lose probes at random, so one or two runs in a hundred need over six seconds.
        for outcome in patient.into_iter().chain(lan) {
            let mut changes =
                outcome.changes.iter().filter(|change| change.at_us > 10_000 * MS && change.at_us < 25_000 * MS);
            // With `lan`, the beginning of a download makes nodes down, and they may not have found each other again.
            if outcome.profile == "patient" || changes.all(|change| change.new != Some(Status::Down)) {
                let took_ms = avoided_ms(&outcome, 25_000, nodes - 1);
                assert!(took_ms <= 6_500, "{}, {nodes} nodes, seed {}: {took_ms} ms", outcome.profile, outcome.seed);
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn with_a_longer_down_after_no_kind_of_silence_of_ten_seconds_makes_a_node_down() {
    for (kind, nodes) in ["freeze", "pause", "cut"].into_iter().flat_map(|kind| [(kind, 2), (kind, 4)]) {
        let silence = format!("{{ kind = '{kind}', hosts = 'a-2', at_ms = 5_000, for_ms = 10_000 }}");
        let downs = |key: &str| runs("patient", &format!("{key}\n{}", one_region(nodes)), &silence, 1)[0].figures["false_downs"];
        assert!(downs("") > 0 && downs("down_after_ms = 10_500") == 0, "{kind}, {nodes} nodes");
    }
}

#[test]
#[ignore = "long"]
fn traffic_leaves_a_lost_region_within_a_second() {
    let outcomes = runs("patient", REGIONS, "{ kind = 'crash', hosts = 'east', at_ms = 15_000 }", 24);
    let took_ms = mean(&outcomes, |outcome| avoided_ms(outcome, 15_000, 8 * 11));
    assert!(took_ms <= 900, "{took_ms} ms");
}

#[test]
#[ignore = "long"]
fn three_survivors_of_thirty_avoid_all_other_machines_within_three_seconds() {
    let outcomes =
        runs("patient", &one_region(30), "{ kind = 'crash', hosts = { range = [3, 30] }, at_ms = 15_000 }", 4);
    let took_ms = mean(&outcomes, |outcome| avoided_ms(outcome, 15_000, 3 * 27));
    assert!(took_ms <= 3_000, "{took_ms} ms");
}

#[test]
#[ignore = "long"]
fn with_lan_a_machine_that_pauses_again_and_again_is_down_only_once() {
    let pauses = "{ kind = 'freeze', hosts = 'a-2', at_ms = 8_000, for_ms = 40_000, on_ms = 500, off_ms = 2_500 }";
    for outcome in runs("lan", &one_region(7), pauses, 3) {
        assert_eq!(outcome.figures["downs_per_pair_max"], 1, "seed {}", outcome.seed);
    }
}

#[test]
fn node_that_was_paused_during_a_probe_suspects_no_healthy_member() {
    let events = "{ kind = 'cut', hosts = 'a-1', at_ms = 8_000, for_ms = 2_200 }, \
        { kind = 'freeze', hosts = 'a-1', at_ms = 10_000, for_ms = 1_600 }";
    for outcome in PROFILES.iter().flat_map(|profile| runs(profile, &one_region(2), events, 3)) {
        assert_eq!(outcome.figures["healthy_suspected"], 0, "{}", gossip_sim::report::text(&outcome));
    }
}

#[test]
#[ignore = "long"]
fn queues_that_fill_on_all_machines_at_once_cause_no_storm_of_probes() {
    let events = "{ kind = 'link', hosts = 'all', at_ms = 8_000, for_ms = 430, kilobits_per_s = 21_687, queue_ms = 84, download = true }, \
        { kind = 'link', hosts = 'all', at_ms = 9_150, for_ms = 2_000, kilobits_per_s = 1_882, queue_ms = 900, download = true }";
    for outcome in PROFILES.iter().flat_map(|profile| runs(profile, &one_region(18), events, 2)) {
        let rate = outcome.figures["datagrams_per_node_s"];
        assert!(rate <= 250, "{rate} datagrams a second");
    }
}

#[test]
#[ignore = "long"]
fn crash_beside_a_lost_region_of_many_nodes_is_suspected_as_soon_as_usual() {
    let regions = "region = [{ name = 'a', nodes = 12, rtt_ms = { b = 40 } }, { name = 'b', nodes = 75 }]";
    let events = "{ kind = 'crash', hosts = 'b', at_ms = 8_000 }, { kind = 'crash', hosts = 'a-5', at_ms = 10_000 }";
    // For a second, the few survivors send more datagrams than the rule Q6 allows.
    let took_ms = mean(&unchecked_runs("patient", regions, events, 2), |outcome| avoided_ms(outcome, 10_000, 11));
    assert!(took_ms <= 500, "{took_ms} ms");
}

#[test]
#[ignore = "long"]
fn node_that_starts_suspects_no_far_member_that_it_has_not_measured_yet() {
    let regions = "network = { loss_ppm = 10_000 }\n\
        region = [{ name = 'a', nodes = 5, rtt_ms = { b = 230 } }, { name = 'b', nodes = 2 }]";
    let events = "{ kind = 'kill', hosts = 'b-1', at_ms = 5_000, for_ms = 1_000 }, \
        { kind = 'kill', hosts = 'a-2', at_ms = 7_000, for_ms = 1_000 }";
    for outcome in PROFILES.iter().flat_map(|profile| runs(profile, regions, events, 4)) {
        assert_eq!(outcome.figures["healthy_suspected"], 0, "{}", gossip_sim::report::text(&outcome));
    }
}

/// The hunt looks four times a second, so it misses a shortcut that saves less than that.
#[test]
#[ignore = "long"]
fn each_step_of_a_single_failure_has_the_time_of_the_profile() {
    let lan = Config::lan();
    for (kind, round, verdict) in [
        ("kill", lan.refused_timeout / 4, lan.refused_timeout),
        ("crash", lan.indirect_probe_timeout, lan.suspect_timeout),
    ] {
        let event = format!("{{ kind = '{kind}', hosts = [5], at_ms = 20_000, vary_ms = 1_000 }}");
        for outcome in runs("lan", "nodes = 12\nnetwork.loss_ppm = 0\nrecovery.within_ms = 1_000", &event, 60) {
            let times = |status| {
                let changes = outcome.changes.iter().filter(|change| change.subject == 5 && change.new == Some(status));
                Vec::from_iter(changes.map(|change| change.at_us))
            };
            let (suspect, down) = (times(Status::Suspect), times(Status::Down));
            let steps = [suspect[0] - outcome.faults[0].from_us, down[0] - suspect[0], down[10] - down[0]];
            let limits = [micros(lan.probe_period + lan.probe_rtt_min + round), micros(verdict) + 2 * MS, 2 * MS];
            assert!(steps.iter().zip(limits).all(|(us, most)| *us <= most), "{kind} {}: {steps:?}", outcome.seed);
        }
    }
}

#[test]
#[ignore = "long"]
fn member_without_udp_is_reached_by_connections_and_few_probers_are_asked() {
    let events = "{ kind = 'cut', udp_only = true, hosts = 'a-5', at_ms = 6_000 }, { kind = 'crash', hosts = 'a-5', at_ms = 25_000 }";
    let requests = mean(&runs("patient", &one_region(12), events, 6), |outcome| outcome.figures["rpcs"]);
    assert!(requests <= 900, "{requests} requests");
}

#[test]
#[ignore = "long"]
fn two_hundred_new_nodes_know_each_other_within_half_a_second_of_the_last_start() {
    let cluster = "nodes = 200\nseconds = 8\nstart.stagger_us = 5_000\nrecovery.within_ms = 5_000";
    let took_ms = mean(&runs("patient", cluster, "", 8), |outcome| outcome.figures["formed_us"]) / MS;
    assert!(took_ms <= 450, "{took_ms} ms");
}

/// A node searches far members as soon as a second one is silent. If it waits for its first suspicion, the mean is 408 ms.
#[test]
#[ignore = "long"]
fn requests_of_the_example_leave_the_lost_region_within_390_ms_on_average() {
    let scenario = Scenario::of_user("mine.toml", include_str!("../../scenarios/example.toml")).unwrap();
    let outcomes: Vec<_> = (1..=12).into_par_iter().map(|seed| run_plan(&scenario.plan("", seed).unwrap())).collect();
    let took_ms = mean(&outcomes, |outcome| outcome.figures["requests_disturbed_us"]) / MS;
    assert!((1..=390).contains(&took_ms), "{took_ms} ms");
}
