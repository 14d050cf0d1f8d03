//! `gossip-sim what-if`.

use gossip_sim::scenario::Scenario;
use gossip_sim::what_if::{Failure, Finding, WhatIf};
use serde_json::Value;

use crate::files::File;
use crate::named_services::SHOP;

/// A short failure keeps the runs of a debug build short.
const BRIEF: [&str; 2] = ["--seconds", "5"];

/// The services that a failure takes down, in the JSON of `what-if`.
pub(crate) fn down(result: &Value, kind: &str, target: &str) -> Vec<String> {
    let services = failure(result, kind, target)["services"].as_array().unwrap().iter();
    services
        .filter(|service| service["state"] != "disturbed")
        .map(|service| service["name"].as_str().unwrap().to_owned())
        .collect()
}

fn failure<'a>(result: &'a Value, kind: &str, target: &str) -> &'a Value {
    let mut all = result["failures"].as_array().unwrap().iter();
    all.find(|failure| failure["kind"] == kind && failure["target"] == target)
        .unwrap_or_else(|| panic!("{kind} {target}: {result}"))
}

const TWO_REGIONS: &str = "profile = 'patient'
node = [
  { name = 'f1', region = 'fra', zone = 'a', role = 'manager' }, { name = 'f2', region = 'fra', zone = 'b' }, { name = 'f3', region = 'fra', zone = 'b' },
  { name = 'a1', region = 'ams', zone = 'a' }, { name = 'a2', region = 'ams', zone = 'a' },
]
service = [
  { name = 'db', hosts = 'f2', tags = ['primary'] }, { name = 'db', hosts = 'ams/a' }, { name = 'queue', hosts = 'a1', container = true },
]
";

#[test]
fn each_machine_zone_region_and_link_fails_once() {
    let count = |file: &str| {
        let plan = Scenario::of_user("mine.toml", file).unwrap().plan("", 1).unwrap();
        WhatIf::new(plan, 1).unwrap().series().iter().flatten().map(Failure::count).sum::<usize>()
    };
    // The only zone of ams is that region.
    assert_eq!(count(TWO_REGIONS), 2 * 5 + 2 + 2 + 1);
    assert_eq!(count(SHOP), 2 * 4 + 2);
    assert_eq!(count("region = [{ name = 'paris', nodes = 3, zones = 3 }]"), 2 * 3 + 3);
}

#[test]
fn machines_share_a_run_only_if_their_place_role_and_services_are_equal() {
    let runs = |more: &str| {
        let file =
            format!("region = [{{ name = 'a', nodes = 6 }}]\nservice = [{{ name = 'web', hosts = 'all' }}{more}]");
        let plan = Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap();
        WhatIf::new(plan, 1).unwrap().series().concat().len()
    };
    let db = |settings: &str| format!(", {{ name = 'db', hosts = 'a-2' }}, {{ name = 'db', hosts = 'a-3'{settings} }}");
    let files = [String::new(), db(""), db(", tags = ['primary']"), db(", start_ms = 1"), db(", endpoints = 2")];
    assert_eq!(files.map(|more| runs(&more)), [4, 6, 8, 8, 8]);
}

#[test]
#[ignore = "long"]
fn service_is_down_below_its_min_usable_and_gets_a_remark_without_one() {
    let etcd = |more: &str| {
        TWO_REGIONS.replace(
            "service = [",
            &format!("service = [{{ name = 'etcd', hosts = ['f2', 'f3', 'a2'], tags = ['v3']{more} }},"),
        )
    };
    let run = |name: &str, more: &str| {
        let file = File::new(name, &etcd(more));
        let flags = ["--fail-if-down", "--except", "db,queue", "--json", "result.json"];
        let (code, text, _) = file.sim("what-if", &[&BRIEF[..], &flags].concat());
        let result: Value = serde_json::from_slice(&std::fs::read(file.dir().join("result.json")).unwrap()).unwrap();
        (code, text, result)
    };

    let (code, text, result) = run("what-if-remark", "");
    assert_eq!(code, 0, "{text}");
    for part in ["etcd: 1 of 3 left: down if it needs a quorum", "etcd: 1 of 3 left for clients in ams", "Dependencies"]
    {
        assert!(text.contains(part), "{part} in:\n{text}");
    }
    assert_eq!(failure(&result, "power-loss", "f3")["minorities"], Value::Null);

    let (code, text, result) = run("what-if-min-usable", ", min_usable = 2");
    assert!(code == 1 && !text.contains("etcd: 1 of 3"), "{text}");
    assert_eq!(down(&result, "zone-lost", "b"), ["etcd", "primary.db", "v3.etcd"]);
    assert_eq!(down(&result, "power-loss", "f3"), [""; 0]);
    assert_eq!(failure(&result, "link-broken", "fra – ams")["services"][0]["only_for"][0], "ams");
}

#[test]
#[ignore = "long"]
fn tag_link_container_and_last_manager_are_told() {
    let file = File::new("what-if-regions", TWO_REGIONS);
    let (code, text, stderr) = file.sim("what-if", &[&BRIEF[..], &["--json", "result.json"]].concat());
    assert_eq!(code, 0, "{text}{stderr}");
    let result: Value = serde_json::from_slice(&std::fs::read(file.dir().join("result.json")).unwrap()).unwrap();

    assert_eq!(down(&result, "power-loss", "f2"), ["primary.db"]);
    assert_eq!(down(&result, "zone-lost", "fra/a"), [""; 0]);
    assert_eq!(failure(&result, "zone-lost", "fra/a")["no_manager_left"], true);
    assert_eq!(failure(&result, "region-lost", "ams")["no_manager_left"], false);
    let link = &failure(&result, "link-broken", "fra – ams")["services"][0];
    assert_eq!((&link["name"], &link["only_for"][0]), (&"primary.db".into(), &"ams".into()));
    let lost = &failure(&result, "reboot", "a1")["services"][0];
    assert_eq!((&lost["state"], &lost["down_ms"]), (&"endpoints-lost".into(), &Value::Null));

    for part in
        ["queue*: endpoints lost", "rescheduling is not simulated", "no manager is left", " s for clients in ams"]
    {
        assert!(text.contains(part), "{part} in:\n{text}");
    }
}

#[test]
#[ignore = "long"]
fn exit_code_tells_of_a_service_that_goes_down_only_on_request() {
    let file = File::new("what-if-exit", SHOP);
    let run = |flags: &[&str]| file.sim("what-if", &[&BRIEF[..], flags].concat());
    let (code, _, stderr) = run(&["--fail-if-down"]);
    assert!(code == 1 && stderr.contains("a single failure takes down: db\n"), "{stderr}");
    let (code, text, _) = run(&["--fail-if-down", "--except", "db", "--json", "-"]);
    assert_eq!(code, 0);
    assert_eq!(down(&serde_json::from_str(&text).unwrap(), "reboot", "db1"), ["db"]);
}

#[test]
#[ignore = "long"]
fn failures_in_one_run_take_down_what_each_takes_down_alone() {
    let file = "profile = 'patient'\nregion = [{ name = 'a', nodes = 15 }]
        service = [{ name = 'web', hosts = 'all' }, { name = 'db', hosts = 'a-2', start_ms = 9_000 }, { name = 'queue', hosts = 'a-3' }]";
    let cluster = WhatIf::new(Scenario::of_user("mine.toml", file).unwrap().plan("", 1).unwrap(), 5_000_000).unwrap();
    let series = &cluster.series()[0];
    assert_eq!(series.len(), 3);

    let down = |finding: Finding| {
        Vec::from_iter(finding.down().map(|impact| (impact.name.clone(), impact.down_ms.unwrap() / 1_000)))
    };
    let together: Vec<_> = cluster.try_series(series).into_iter().map(down).collect();
    let alone: Vec<_> = series.chunks(1).flat_map(|failure| cluster.try_series(failure)).map(down).collect();
    assert_eq!(together, [vec![], vec![("db".to_owned(), 14)], vec![("queue".to_owned(), 8)]]);
    assert_eq!(together, alone);
}

#[test]
fn file_that_would_check_nothing_is_refused() {
    for (n, (text, flags, expected)) in [
        ("nodes = 3", &[][..], "has no [[node]] or [[region]]"),
        ("node = [{ name = 'a' }]", &["--fail-if-down"], "would check nothing"),
        (SHOP, &["--fail-if-down", "--except", "bd"], "has no service or tag `bd`"),
    ]
    .into_iter()
    .enumerate()
    {
        let (code, _, stderr) = File::new(&format!("what-if-refused{n}"), text).sim("what-if", flags);
        assert!(code == 2 && stderr.contains(expected), "{stderr}");
    }
}

#[test]
fn only_machine_takes_its_service_with_it() {
    let file = File::new("what-if-alone", "node = [{ name = 'one' }]\nservice = [{ name = 'web', hosts = 'one' }]");
    let (code, text, _) = file.sim("what-if", &[&BRIEF[..], &["--json", "-"]].concat());
    assert_eq!((code, down(&serde_json::from_str(&text).unwrap(), "power-loss", "one")), (0, vec!["web".to_owned()]));
}

#[test]
fn service_that_has_too_few_nodes_from_the_start_gets_a_warning() {
    let file = File::new(
        "what-if-few",
        "node = [{ name = 'one' }]\nservice = [{ name = 'etcd', hosts = 'one', min_usable = 2 }]",
    );
    let (code, _, stderr) = file.sim("what-if", &BRIEF);
    assert!(code == 0 && stderr.contains("etcd is down before any failure: its `min_usable` is 2"), "{stderr}");
}
