//! What the clients of a user's file see.

use gossip_sim::results::outcome::{Outcome, Requests, Verdict};
use gossip_sim::results::requests::Summary;
use gossip_sim::scenario::Scenario;
use gossip_sim::{Plan, report, run_plan};
use gossipd::record::Status;

fn plan(file: &str) -> Plan {
    Scenario::of_user("mine.toml", &format!("profile = 'patient'\n{file}")).unwrap().plan("", 1).unwrap()
}

fn has_listed(outcome: &Outcome, status: Status) -> bool {
    outcome.changes.iter().any(|change| change.new == Some(status))
}

#[test]
fn only_endpoint_on_a_suspect_node_gets_all_requests() {
    let outcome = run_plan(&plan(
        "region = [{ name = 'app', nodes = 2, endpoints = 0, rtt_ms = { db = 1 } }, { name = 'db', nodes = 1 }]\n\
         [[event]]\nkind = 'link'\nhosts = 'db-1'\nat_ms = 5_000\nfor_ms = 3_000\n\
         kilobits_per_s = 2_000\nqueue_ms = 1_500\ndownload = true",
    ));
    assert!(has_listed(&outcome, Status::Suspect) && !has_listed(&outcome, Status::Down));
    assert_eq!(outcome.figures["requests_disturbed_us"], 0);
}

#[test]
fn bound_on_false_downs_passes_a_short_freeze_and_fails_a_long_freeze() {
    let verdict = |for_ms: u32| {
        let file = format!(
            "region = [{{ name = 'a', nodes = 3 }}]\nexpect.false_downs = 0\n\
             event = [{{ kind = 'freeze', hosts = 'a-2', at_ms = 5_000, for_ms = {for_ms} }}]"
        );
        run_plan(&plan(&file)).verdict
    };
    assert_eq!([2_000, 6_000].map(verdict), [Verdict::Passed, Verdict::OutOfBounds]);
}

#[test]
fn requests_to_a_task_that_ends_behind_a_full_disk_fail_and_the_report_names_the_refusal() {
    let outcome = run_plan(&plan(
        "region = [{ name = 'a', nodes = 3 }]\n\
         event = [{ kind = 'full-disk', hosts = 'a-3', at_ms = 5_000, for_ms = 2_000 },\n\
         { kind = 'scale', hosts = 'a-3', count = 0, at_ms = 6_000 },\n\
         { kind = 'scale', hosts = 'a-3', count = 0, at_ms = 8_000 }]",
    ));
    let text = report::text(&outcome);
    assert!((2_000_000..2_500_000).contains(&outcome.figures["requests_disturbed_us"]), "{text}");
    let rows = text.lines().filter(|row| row.starts_with("  scale a-3"));
    assert_eq!(Vec::from_iter(rows.map(|row| row.ends_with("refused"))), [true, false], "{text}");
}

#[test]
fn rolling_restart_with_announcements_fails_no_request() {
    let outcome = run_plan(&plan(
        "region = [{ name = 'a', nodes = 3 }]\n\
         event = [{ kind = 'kill', announce_s = 10, hosts = 'all', at_ms = 5_000, for_ms = 2_000, each_ms = 3_000 }]",
    ));
    assert_eq!(outcome.figures["requests_lowest_ppm"], 1_000_000, "{}", report::text(&outcome));
}

#[test]
fn task_of_a_restarting_daemon_fails_its_requests_if_it_exits_or_its_machine_loses_power() {
    for event in ["kind = 'crash', for_ms = 500", "kind = 'scale', count = 0"] {
        let outcome = run_plan(&plan(&format!(
            "region = [{{ name = 'a', nodes = 3 }}]\n\
             event = [{{ kind = 'kill', announce_s = 10, hosts = 'a-3', at_ms = 5_000, for_ms = 4_000 }},\n\
             {{ {event}, hosts = 'a-3', at_ms = 7_000 }}]"
        )));
        let incidents = Summary::of(&outcome.regions, &outcome.requests, None).incidents;
        assert!((7_000_000..=7_050_000).contains(&incidents[0].from_us), "{event}: {incidents:?}");
    }
}

#[test]
fn headline_has_the_share_and_the_duration_of_one_incident() {
    let outcome = run_plan(&plan("region = [{ name = 'a', nodes = 2 }]"));
    let shares = [(4_000, 0), (4_050, 1_000_000), (10_000, 750_000), (12_000, 1_000_000)];
    let sample = |(at_ms, ppm): (u64, u32)| Requests { at_us: at_ms * 1_000, ppm: vec![Some(ppm)] };
    let text = report::text(&Outcome { requests: shares.map(sample).to_vec(), ..outcome });
    assert!(
        text.contains("up to 25.0 % of a region's requests failed, for 2 s, in the worst of 2 disturbances"),
        "{text}"
    );
}
