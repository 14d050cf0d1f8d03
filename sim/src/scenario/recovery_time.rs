//! The default time that nodes have to agree after the last event.
//!
//! They agree on a machine that has vanished only when it is down, so the time follows the timeouts of the file.

use std::collections::BTreeSet;
use std::time::Duration;

use super::file::File;
use super::plan::{Disk, Fault, What};

/// The shortest default time, in milliseconds.
const WITHIN_MS_MIN: u64 = 5_000;
/// Time beyond a timeout, for probes and gossip. The profile `patient` has as much within [`WITHIN_MS_MIN`].
const MARGIN: Duration = Duration::from_millis(1_500);

/// The time in milliseconds from `recovery_us` on, for a cluster of so many hosts.
pub(super) fn default_within_ms(file: &File, faults: &[Fault], hosts: usize, recovery_us: u64) -> u64 {
    let config = file.profile.unwrap_or_default().config();
    let silence = file.down_after_ms.map_or(config.late_answer, |ms| Duration::from_millis(ms.into()));
    let down_us = |fault: &Fault| {
        let is_gone =
            |other: &&Fault| other.what.ends_process() && other.until_us.is_none() && other.at_us < fault.at_us;
        let gone: BTreeSet<_> = faults.iter().filter(is_gone).flat_map(|other| &other.hosts).collect();
        // One of two nodes has no prober.
        let timeout = if hosts <= gone.len() + 2 { silence.max(config.alone_timeout) } else { silence };
        fault.at_us.saturating_add(u64::try_from((timeout + MARGIN).as_micros()).unwrap_or(u64::MAX))
    };
    let needed_us = faults.iter().filter(|fault| stays_silent(fault)).map(down_us).max().unwrap_or_default();

    // The length that a file gives its run wins.
    let end_us = file.seconds.map_or(u64::MAX, |seconds| seconds.saturating_mul(1_000_000));
    (needed_us.min(end_us).saturating_sub(recovery_us) / 1_000).max(WITHIN_MS_MIN)
}

/// Whether only a timeout tells the others of the fault: the node does not return, and nothing answers at its address.
fn stays_silent(fault: &Fault) -> bool {
    let What::Crash { disk, new_address } = fault.what else { return false };
    fault.until_us.is_none() || (disk == Disk::Wiped && new_address)
}

#[cfg(test)]
mod tests {
    use crate::results::outcome::Verdict;
    use crate::scenario::Scenario;
    use crate::scenario::plan::Plan;
    use crate::{report, run_plan};

    const LONG: &str = "profile = 'patient'\ndown_after_ms = 10_500";
    const CRASH: &str = "{ kind = 'crash', hosts = 'a-2', at_ms = 5_000 }";

    fn plan(top: &str, nodes: usize, events: &str) -> Plan {
        let file = format!("{top}\nregion = [{{ name = 'a', nodes = {nodes} }}]\nevent = [{events}]");
        Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap()
    }

    #[test]
    fn default_grows_only_for_a_timeout_that_the_run_waits_for_and_the_file_wins() {
        let later = |event: &str| format!("{CRASH}, {{ {event}, hosts = 'a-3', at_ms = 30_000 }}");
        for (top, nodes, events, within_ms) in [
            ("profile = 'patient'", 3, CRASH, 5_000),
            ("profile = 'patient'", 2, CRASH, 5_000),
            ("down_after_ms = 500", 3, CRASH, 5_000),
            ("profile = 'wan'", 3, CRASH, 5_000),
            ("profile = 'wan'", 2, CRASH, 11_500),
            ("profile = 'wan'", 3, &later("kind = 'crash'"), 11_500),
            (LONG, 3, CRASH, 12_000),
            (LONG, 3, "{ kind = 'kill', hosts = 'a-2', at_ms = 5_000 }", 5_000),
            (LONG, 3, "{ kind = 'crash', hosts = 'a-2', at_ms = 5_000, for_ms = 1_000 }", 5_000),
            (LONG, 3, &later("kind = 'scale', count = 2"), 5_000),
            (&format!("{LONG}\nseconds = 12"), 3, CRASH, 7_000),
            (&format!("{LONG}\nseconds = 60"), 3, CRASH, 12_000),
            (&format!("{LONG}\nrecovery.within_ms = 2_000"), 3, CRASH, 2_000),
        ] {
            assert_eq!(plan(top, nodes, events).recovery.within_us, within_ms * 1_000, "{top}, {nodes}, {events}");
        }
    }

    #[test]
    fn healthy_cluster_with_long_timeouts_converges_within_the_default_time() {
        let replaced =
            "{ kind = 'crash', hosts = 'a-2', at_ms = 5_000, for_ms = 1_000, disk = 'wiped', new_address = true }";
        for (top, nodes, events) in [(LONG, 3, CRASH), (LONG, 3, replaced), ("profile = 'wan'", 2, CRASH)] {
            let outcome = run_plan(&plan(top, nodes, events));
            assert_eq!(outcome.verdict, Verdict::Passed, "{}", report::text(&outcome));
        }
    }

    #[test]
    fn report_of_a_missed_limit_names_the_key_that_sets_it() {
        for limit in ["seconds = 10", "seconds = 18\nrecovery.within_ms = 5_000"] {
            let outcome = run_plan(&plan(&format!("{LONG}\n{limit}"), 3, CRASH));
            assert_eq!(outcome.verdict, Verdict::NotConverged);
            assert!(report::text(&outcome).contains("[recovery] within_ms"), "{limit}");
        }
    }
}
