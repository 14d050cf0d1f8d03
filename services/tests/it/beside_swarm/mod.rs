//! The same commands as on a real Docker Swarm have the same effects, but for the differences that the manual names.
//!
//! | file | content |
//! |---|---|
//! | `updates`, `tasks`, `jobs`, `network`, `options` | the scenarios, each a test. A scenario returns what a user sees |
//! | `swarm.txt`, `recorded` | what a Swarm has done. `.ci/record-swarm` asks a real Swarm again |
//! | `lab` | the machines that the scenarios share |
//! | `steps` | what a scenario can do there |

/// Makes a test of each `NAME: SCENARIO;`. After the scenario may follow what gossipd does instead of a Swarm, and the sentence of the
/// manual that says so. `$lab`: where the scenarios run.
macro_rules! scenarios {
    ($lab:ident; $($name:ident: $run:expr $(, $result:literal, $manual:literal)?;)*) => {$(
        #[test]
        fn $name() {
            let differences = [$(($result, $manual))?];
            super::compare(stringify!($name), super::lab::Lab::$lab, $run, differences.first().copied());
        }
    )*};
}

mod jobs;
mod lab;
mod network;
mod options;
mod recorded;
mod steps;
mod tasks;
mod updates;

use std::sync::Arc;

use self::lab::{Lab, Scenario};
use crate::cluster::unmet_requirement;
use crate::skip::skip;

const MANUAL: &str = include_str!("../../../../docs/swarm-differences.md");

/// Runs a scenario on gossipd and compares its result, or runs it on a Swarm and records its result.
fn compare(name: &str, lab: fn() -> Arc<Lab>, scenario: Scenario, difference: Option<(&str, &str)>) {
    let tools = ["dockerd --version", "busybox true", "ldd --version", "docker-registry --version"];
    if let Some(reason) = unmet_requirement(&tools) {
        return skip(&reason);
    }
    let result = lab().run(scenario);
    if recorded::is_renewed() {
        return recorded::write(name, &result);
    }
    let of_swarm = recorded::read(name);
    if let Some((of_gossipd, sentence)) = difference {
        assert_ne!(of_gossipd, of_swarm, "gossipd does not differ from a Swarm");
        let manual = MANUAL.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(manual.contains(sentence), "docs/swarm-differences.md does not say {sentence:?}");
    }
    let expected = difference.map_or(of_swarm.as_str(), |(of_gossipd, _)| of_gossipd);
    let changed = result.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    assert_eq!(result.trim_end(), expected, "the first lines that differ: {changed:#?}");
}
