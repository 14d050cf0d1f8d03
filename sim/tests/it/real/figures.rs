//! Requests and bounds on real daemons.

use gossip_sim::results::outcome::Outcome;
use testkit::turn::Turn;

use super::is_skipped;
use crate::files::{File, sim};

/// The outcome of the real daemons, and their report. None: this machine cannot run them.
fn run(name: &str, text: &str) -> Option<(Outcome, String)> {
    let file = File::new(name, text);
    let _turn = Turn::take();
    let (_, text, stderr) = sim(file.dir(), &["run", "mine.toml", "--real", "--json", "results.json"]);
    if is_skipped(&stderr) {
        return None;
    }
    let results = std::fs::read(file.dir().join("results.json")).expect(&stderr);
    let [_, real]: [Outcome; 2] = serde_json::from_slice(&results).unwrap();
    Some((real, text.split_once("on real daemons: ").unwrap().1.to_owned()))
}

#[test]
#[ignore = "needs root and tools"]
fn clients_of_real_daemons_notice_a_cut_between_regions_unless_they_prefer_their_region() {
    let file = "profile = 'patient'\nregion = [{ name = 'east', nodes = 2 }, { name = 'west', nodes = 2 }]\n\
                event = [{ kind = 'cut', hosts = 'west', at_ms = 8_000, for_ms = 1_500 }]";
    let Some((alike, text)) = run("clients", file) else { return };
    assert!(alike.figures["requests_lowest_ppm"] <= 500_000, "{text}");
    assert_eq!(alike.requests.last().unwrap().ppm, [Some(1_000_000); 2], "{text}");

    let (near, text) = run("clients", &format!("prefer = 'region'\n{file}")).unwrap();
    let mut since_cut = near.requests.iter().filter(|sample| sample.at_us >= 8_000_000);
    assert!(since_cut.all(|sample| sample.ppm == [Some(1_000_000); 2]), "{text}");
}

#[test]
#[ignore = "needs root and tools"]
fn real_run_judges_each_bound_or_names_it() {
    let file = "region = [{ name = 'a', nodes = 3 }]\nevent = [{ kind = 'crash', hosts = 'a-3', at_ms = 5_000 }]\n\
                recovery.within_ms = 10_000\n\
                expect = { detect_max_us = 1, heal_us = 1, false_downs = 100, healthy_downs = 100, queue_max = 1_000 }";
    let Some((real, text)) = run("bounds", file) else { return };
    let judged = Vec::from_iter(real.expectations.iter().map(|bound| (bound.name.as_str(), bound.holds)));
    let expected = [("detect_max_us", false), ("false_downs", true), ("heal_us", false), ("healthy_downs", true)];
    assert_eq!(judged[..4], expected, "{text}");
    assert!(text.lines().any(|row| row.contains("queue_max") && row.contains("not judged")), "{text}");
}
