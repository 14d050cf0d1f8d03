//! Frozen machines and full links on real daemons.

use gossip_sim::results::outcome::Outcome;
use gossipd::record::Status;
use testkit::turn::Turn;

use super::is_skipped;
use crate::files::{File, sim};

#[test]
#[ignore = "needs root and tools"]
fn real_machines_that_freeze_or_download_are_suspect_and_not_down() {
    let file = File::new(
        "pressure",
        "profile = 'patient'\nregion = [{ name = 'a', nodes = 4 }]\n\
         [[event]]\nkind = 'freeze'\nhosts = 'a-2'\nat_ms = 5_000\nfor_ms = 2_000\n\
         [[event]]\nkind = 'link'\nhosts = 'a-3'\nat_ms = 10_000\nfor_ms = 2_000\n\
         kilobits_per_s = 5_000\nqueue_ms = 1_500\ndownload = true\n",
    );
    let _turn = Turn::take();
    let (code, text, stderr) = sim(file.dir(), &["run", "mine.toml", "--real", "--json", "results.json"]);
    if is_skipped(&stderr) {
        return;
    }
    assert_eq!(code, 0, "{text}\n{stderr}");

    let outcomes: [Outcome; 2] =
        serde_json::from_slice(&std::fs::read(file.dir().join("results.json")).unwrap()).unwrap();
    for Outcome { changes, is_real, .. } in outcomes {
        let was_listed =
            |host, status| changes.iter().any(|change| (change.subject, change.new) == (host, Some(status)));
        assert!(was_listed(1, Status::Suspect) && was_listed(2, Status::Suspect), "real: {is_real}\n{changes:?}");
        assert!((0..4).all(|host| !was_listed(host, Status::Down)), "real: {is_real}\n{changes:?}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn slow_real_link_outlasts_a_fast_link_within_it() {
    let file = File::new(
        "links",
        "region = [{ name = 'a', nodes = 3 }]\nrecovery.within_ms = 10_000\n\
         event = [{ kind = 'link', hosts = 'a-3', at_ms = 5_000, for_ms = 10_000, kilobits_per_s = 1 },\n\
         { kind = 'link', hosts = 'a-3', at_ms = 5_000, for_ms = 500, kilobits_per_s = 100_000 }]",
    );
    let Some(real) = super::real(file.dir(), &["mine.toml"]) else { return };
    assert!(real.contains("a-3, by "), "{real}");
}
