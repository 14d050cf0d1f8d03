//! Files with `[[node]]` and `[[service]]`: what the clients of each service see.

use gossip_sim::results::outcome::{Outcome, Verdict};
use gossip_sim::scenario::Scenario;
use gossip_sim::stepped::SteppedRun;
use gossip_sim::{Plan, report, run_plan};

use crate::files::File;

/// `web` runs on three nodes, and `db` on a fourth.
pub(crate) const SHOP: &str = "profile = 'patient'
node = [{ name = 'db1', zone = 'b' }, { name = 'web1', zone = 'a', role = 'manager' }, { name = 'web2', zone = 'a' }, { name = 'web3', zone = 'b' }]
[[service]]
name = 'web'
hosts = ['web1', 'web2', 'web3']
[[service]]
name = 'db'
hosts = 'db1'
";

fn plan(file: &str) -> Plan {
    Scenario::of_user("mine.toml", file).unwrap().plan("", 1).unwrap()
}

/// Runs a file with one event at 5 s.
fn run(file: &str, event: &str) -> Outcome {
    let outcome = run_plan(&plan(&format!("{file}\n[[event]]\nat_ms = 5_000\n{event}")));
    assert_eq!(outcome.verdict, Verdict::Passed, "{}", report::text(&outcome));
    outcome
}

/// How long a service was down, how long requests failed, and the lowest share of successful ones in percent.
fn seen(outcome: &Outcome, name: &str) -> (u64, u64, u64) {
    let figure = |key: &str| outcome.figures[&format!("service.{name}.{key}")];
    (figure("down_ms"), figure("disturbed_ms"), figure("lowest_ppm") / 10_000)
}

const UNTOUCHED: (u64, u64, u64) = (0, 0, 100);

#[test]
fn only_database_is_down_until_it_has_started_and_the_first_line_says_so() {
    let outcome = run(SHOP, "kind = 'crash'\nhosts = 'db1'\nfor_ms = 6_000");
    // It answers 3 s after the boot, and its check passes within a quarter of a second.
    assert!(matches!(seen(&outcome, "db"), (9_000..9_400, _, 0)), "{:?}", seen(&outcome, "db"));
    assert_eq!(seen(&outcome, "web"), UNTOUCHED);

    let text = report::text(&outcome);
    assert!(text.starts_with("! mine.toml: db: down for 9") && text.contains("web:  all requests succeeded"), "{text}");
    let page = report::html("shop", &[outcome], &[]);
    assert!(page.contains("db: down for 9") && page.contains("web: all requests succeeded"));
}

#[test]
fn power_loss_fails_the_share_of_its_weight_and_a_reboot_fails_no_request() {
    let heavy = format!("{SHOP}[[service]]\nname = 'web'\nhosts = 'web2'\nweight = 2\ntags = ['blue']");
    let crash = run(&heavy, "kind = 'crash'\nhosts = 'web2'");
    assert!(matches!(seen(&crash, "web"), (0, 50..1_000, 40)), "{:?}", seen(&crash, "web"));
    assert!(report::text(&crash).contains("blue.web:  down for"), "{}", report::text(&crash));

    let reboot = run(SHOP, "kind = 'reboot'\nhosts = 'web2'\nfor_ms = 6_000");
    assert_eq!([seen(&reboot, "web"), seen(&reboot, "db")], [UNTOUCHED; 2]);
}

#[test]
fn service_without_a_check_gets_requests_before_it_has_started() {
    let file = SHOP.replace("name = 'web'\n", "name = 'web'\ncheck_interval_ms = 0\nstart_ms = 4_000\n");
    let outcome = run(&file, "kind = 'reboot'\nhosts = 'web2'\nfor_ms = 5_000");
    assert!(matches!(seen(&outcome, "web"), (0, 3_000..=4_000, 66)), "{:?}", seen(&outcome, "web"));
}

#[test]
fn watched_port_gets_no_request_before_its_server_listens_and_few_after_a_crash() {
    let file = SHOP.replace("name = 'web'\n", "name = 'web'\nwatch = true\nstart_ms = 4_000\n");
    let reboot = run(&file, "kind = 'reboot'\nhosts = 'web2'\nfor_ms = 5_000");
    assert_eq!(seen(&reboot, "web"), UNTOUCHED);
    let crash = run(&file, "kind = 'crash-service'\nservice = 'web'\nhosts = 'web2'\nfor_ms = 8_000");
    assert!(matches!(seen(&crash, "web"), (0, 2_000..=4_100, 66)), "{:?}", seen(&crash, "web"));
}

#[test]
fn crashed_service_fails_requests_until_its_check_notices_and_spares_its_neighbour() {
    let file = format!("{SHOP}[[service]]\nname = 'cache'\nhosts = 'web2'");
    let outcome = run(&file, "kind = 'crash-service'\nservice = 'web'\nhosts = 'web2'");
    assert!(matches!(seen(&outcome, "web"), (0, 2_000..4_200, 66)), "{:?}", seen(&outcome, "web"));
    assert_eq!(seen(&outcome, "cache"), UNTOUCHED);
}

#[test]
fn clients_that_prefer_their_zone_do_not_notice_the_other_zone() {
    let near = SHOP.replace("name = 'web'\n", "name = 'web'\nprefer = 'zone'\n");
    let [near, alike] = [near.as_str(), SHOP].map(|file| seen(&run(file, "kind = 'crash'\nhosts = 'b'"), "web"));
    assert_eq!(near, UNTOUCHED);
    assert_eq!(alike.2, 66);
}

#[test]
fn container_service_is_not_called_down() {
    let outcome = run(&format!("{SHOP}container = true"), "kind = 'crash'\nhosts = 'db1'");
    let text = report::text(&outcome);
    assert!(text.starts_with("! mine.toml: db: endpoints lost (rescheduling is not simulated)"), "{text}");
}

#[test]
fn bound_of_a_service_decides_the_exit_code() {
    let event = "[[event]]\nkind = 'crash'\nhosts = 'web3'\nat_ms = 5_000";
    let run = |name: &str, bound: &str| {
        File::new(name, &format!("{SHOP}{event}\n[expect.service.web]\n{bound}")).sim("run", &[])
    };
    let (code, text, _) = run("kept-bound", "down_ms = 0");
    assert!(code == 0 && text.starts_with("✓ mine.toml: passed; web: 33.3 % failed for "), "{text}");
    let (code, text, _) = run("broken-bound", "disturbed_ms = 0");
    assert!(code == 1 && text.contains("✗  web: time with failing requests (disturbed_ms)"), "{text}");
}

#[test]
fn plan_with_services_survives_its_file_and_a_run_in_steps() {
    let plan = plan(&format!("{SHOP}[[event]]\nkind = 'reboot'\nhosts = 'db1'\nat_ms = 5_000\nfor_ms = 4_000"));
    let mut stepped = SteppedRun::new(Plan::from_toml(&plan.to_toml().unwrap()).unwrap());
    for at_us in [3_020_000, 7_777_000, u64::MAX] {
        stepped.run_to(at_us);
    }
    assert_eq!(stepped.outcome(), run_plan(&plan));
}

#[test]
#[ignore = "slow"]
fn reboot_overlaps_with_other_faults_of_its_machine() {
    for other in ["kind = 'kill'\nfor_ms = 1_000", "kind = 'crash'\nfor_ms = 8_000", "kind = 'reboot'\nfor_ms = 5_000"]
    {
        let events =
            format!("kind = 'reboot'\nhosts = 'db1'\nfor_ms = 6_000\n[[event]]\nhosts = 'db1'\nat_ms = 5_500\n{other}");
        assert!(matches!(seen(&run(SHOP, &events), "db"), (9_000..13_000, _, 0)), "{other}");
    }
}

#[test]
fn mistake_in_a_node_or_a_service_names_its_line() {
    let event = |fields: &str| format!("[[event]]\nat_ms = 5_000\n{fields}");
    let cases = [
        ("weight = 0".to_owned(), ":9: label \"gossipd.weight\" with the value \"0\" is refused"),
        ("prefer = 'near'".to_owned(), "expected node, zone or region"),
        ("check_interval_ms = 5".to_owned(), ":9: `check_interval_ms` is a number from 100"),
        ("endpoints = 0".to_owned(), ":9: a node can have 1 to 1000 endpoints"),
        ("[[service]]\nname = 'a b'\nhosts = 'db1'".to_owned(), ":10: `a b` is no name for a service"),
        (
            "[[service]]\nname = 'x'\nhosts = 'db2'".to_owned(),
            ":11: there is no region, group or host `db2`; did you mean `db1`?",
        ),
        ("[expect.service.wbe]\ndown_ms = 0".to_owned(), ":9: there is no service or tag `wbe`; did you mean `web`?"),
        (event("kind = 'crash-service'\nhosts = 'db1'"), "`service` is missing"),
        (event("kind = 'crash-service'\nservice = 'web'\nhosts = 'db1'"), ":13: `web` runs on none of these hosts"),
        (event("kind = 'reboot'\nhosts = 'db1'\nfor_ms = 2_000"), ":13: a reboot lasts longer than its shutdown"),
        (event("kind = 'scale'\nhosts = 'db1'\ncount = 2"), ":11: this event changes endpoints without a name"),
    ];
    let nodes = [
        ("'web3', zone", "'web2', zone", ":2: there are two nodes `web2`"),
        ("'web3', zone", "'cluster', zone", ":2: `cluster` is the name of a region"),
        (
            "zone = 'b' }]",
            "region = 'pairs' }]\nregion = [{ name = 'paris' }]",
            "there is no region `pairs`; did you mean `paris`?",
        ),
    ];
    let added = cases.map(|(lines, expected)| (format!("{SHOP}{lines}"), expected));
    for (file, expected) in
        added.into_iter().chain(nodes.map(|(from, to, expected)| (SHOP.replace(from, to), expected)))
    {
        let error = Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap_err();
        assert!(error.contains(expected), "expected {expected:?}: {error}");
    }
}
