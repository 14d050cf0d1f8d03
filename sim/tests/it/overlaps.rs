//! Faults that hit one host at the same time.

use gossip_sim::scenario::Scenario;
use gossip_sim::stepped::SteppedRun;
use gossip_sim::{Plan, run_plan};

/// Three nodes. The last node has these faults, each from and to a time in milliseconds. It writes and restarts afterwards.
fn plan(faults: &[(&str, u64, u64)]) -> Plan {
    let event = |(fault, from_ms, to_ms): &(&str, u64, u64)| {
        format!("{{ hosts = [2], at_ms = {from_ms}, for_ms = {}, {fault} }},", to_ms - from_ms)
    };
    let events: String = faults.iter().map(event).collect();
    let file = format!(
        "nodes = 3\nseconds = 4\nstart.attached = 'all'\n\
         event = [{events} {{ kind = 'scale', hosts = [2], count = 1, at_ms = 2_200 }}]"
    );
    Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap()
}

fn trace(faults: &[(&str, u64, u64)]) -> String {
    run_plan(&plan(faults)).trace
}

#[test]
#[ignore = "slow"]
fn overlapping_faults_of_one_kind_give_the_run_of_one_long_fault() {
    let kinds = [
        "kind = 'crash'",
        "kind = 'kill'",
        "kind = 'pause'",
        "kind = 'freeze'",
        "kind = 'link', kilobits_per_s = 1_000",
        "kind = 'full-disk'",
        "kind = 'stalled-disk'",
        "kind = 'slow', service_us = 50_000",
        "kind = 'throttle', bytes = 500",
        "kind = 'clock', step_ms = 60_000",
        "kind = 'cut'",
    ];
    let differs = |kind: &&str| {
        let long = trace(&[(kind, 500, 3_000)]);
        long != trace(&[(kind, 500, 3_000), (kind, 1_000, 1_500)])
            || long != trace(&[(kind, 500, 1_500), (kind, 1_000, 3_000)])
    };
    assert_eq!(Vec::from_iter(kinds.into_iter().filter(differs)), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn short_fault_of_a_related_kind_does_not_end_a_long_fault() {
    for (long, short) in [("freeze", "pause"), ("crash", "kill"), ("full-disk", "stalled-disk")] {
        let [long, short] = [long, short].map(|kind| format!("kind = '{kind}'"));
        assert_eq!(trace(&[(&long, 500, 3_000), (&short, 1_000, 1_500)]), trace(&[(&long, 500, 3_000)]), "{long}");
    }
}

#[test]
fn disk_that_a_short_crash_wipes_within_a_long_kill_is_empty_at_the_start() {
    let mut run =
        SteppedRun::new(plan(&[("kind = 'kill'", 500, 3_000), ("kind = 'crash', disk = 'wiped'", 1_000, 1_500)]));
    let host = run.world().hosts().last().unwrap();
    let former = run.world().node_id(host);

    run.run_to(2_900_000);
    assert!(!run.world().is_running(host));
    run.run_to(3_100_000);
    assert!(run.world().is_running(host) && run.world().node_id(host) != former);
}

#[test]
fn process_that_restarts_during_a_pause_sends_nothing_until_the_pause_ends() {
    let mut run = SteppedRun::new(plan(&[("kind = 'pause'", 500, 3_000), ("kind = 'kill'", 1_000, 1_500)]));
    let host = run.world().hosts().last().unwrap();
    let mut sent_until = |at_us| {
        run.run_to(at_us);
        run.world().sent_by(host)
    };
    let sent = [1_600_000, 2_900_000, 3_500_000].map(&mut sent_until);
    assert!(sent[0] == sent[1] && sent[1] < sent[2], "{sent:?}");
}
