//! Findings about the way to a whole region: it is slow, or loses packets. Pure functions of the results for its nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd_client::api::{Finding, FindingCode, Member, Severity};
use gossipd_core::node::reachability::{COUNTED, PathReport};

use crate::agent::findings::refusals::list;

/// No cable between two places on earth needs so long, there and back.
const SLOW: Duration = Duration::from_millis(400);
/// Lost packets that are a finding: so many percent, and enough to be no accident.
const LOST_PERCENT: usize = 5;
const LOST_MIN: usize = 3;

/// The results for the nodes of one region.
#[derive(Default)]
struct Region {
    /// The shortest round trip.
    rtt: Option<Duration>,
    /// Counted probes, and those of them that were not answered.
    counted: usize,
    lost: usize,
    /// The nodes that did not answer all.
    losers: Vec<String>,
}

/// The findings about the regions of the tested members.
pub(super) fn findings<'a>(results: impl Iterator<Item = (&'a Member, &'a PathReport)>) -> Vec<Finding> {
    let mut regions: BTreeMap<Option<&str>, Region> = BTreeMap::new();
    for (member, found) in results {
        let region = regions.entry(member.region()).or_default();
        region.rtt = region.rtt.into_iter().chain(found.rtt).min();
        let Some(answered) = found.answered else { continue };
        let lost = usize::from(COUNTED.saturating_sub(answered));
        region.counted += usize::from(COUNTED);
        region.lost += lost;
        if lost > 0 {
            region.losers.push(member.hostname.clone().unwrap_or_else(|| member.id.to_string()));
        }
    }
    regions.iter().flat_map(|(name, region)| region.findings(*name)).collect()
}

impl Region {
    fn findings(&self, name: Option<&str>) -> Vec<Finding> {
        let to = name.map_or_else(|| "nodes without a region".to_owned(), |name| format!("region {name}"));
        let finding = |code, what, remedy: &str| Finding::new(code, Severity::Warning, what, remedy.to_owned());
        let slow = self.rtt.filter(|rtt| *rtt >= SLOW).map(|rtt| {
            let what = format!("the round trip to {to} takes at least {} ms", rtt.as_millis());
            finding(
                FindingCode::RegionSlow,
                what,
                "look for a detour or an overloaded link between the regions, such as a VPN",
            )
        });
        let is_lossy = self.lost >= LOST_MIN && self.lost * 100 >= self.counted * LOST_PERCENT;
        let lossy = is_lossy.then(|| {
            let Self { lost, counted, losers, .. } = self;
            let what = format!("{lost} of {counted} packets to {to} and back were lost: {}", list(losers));
            finding(FindingCode::RegionLossy, what, "if all its nodes are named, look at the link between the regions, else at those machines. If all regions are named, look at the link of this machine")
        });
        slow.into_iter().chain(lossy).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings for nodes with these regions, round trips in milliseconds, and numbers of answers.
    fn found(nodes: &[(&str, u64, Option<u8>)]) -> Vec<String> {
        let node = |(number, (region, rtt_ms, answered)): (usize, &(&str, u64, Option<u8>))| {
            let labels = [("region".to_owned(), (*region).to_owned())].into();
            let member = Member { hostname: Some(format!("swarm{number}")), labels, ..testkit::fake::member() };
            let rtt = Some(Duration::from_millis(*rtt_ms));
            (member, PathReport { rtt, answered: *answered, ..PathReport::default() })
        };
        let nodes: Vec<_> = (1..).zip(nodes).map(node).collect();
        let found = findings(nodes.iter().map(|(member, found)| (member, found)));
        found.into_iter().map(|finding| format!("{}: {}", finding.code.word(), finding.what)).collect()
    }

    #[test]
    fn region_that_loses_packets_or_is_slow_is_named() {
        assert_eq!(found(&[("fra1", 1, Some(20)), ("syd1", 399, Some(18)), ("sgp1", 250, None)]), [""; 0]);
        assert_eq!(
            found(&[("fra1", 1, Some(20)), ("syd1", 250, Some(17)), ("syd1", 250, Some(20))]),
            ["region-lossy: 3 of 40 packets to region syd1 and back were lost: swarm2"]
        );
        // Few among many are normal between regions.
        assert_eq!(
            found(&[
                ("syd1", 250, Some(20)),
                ("syd1", 250, Some(19)),
                ("syd1", 250, Some(18)),
                ("syd1", 250, Some(20))
            ]),
            [""; 0]
        );
        assert_eq!(
            found(&[("", 600, Some(20)), ("", 400, Some(20)), ("syd1", 500, Some(20)), ("syd1", 250, Some(20))]),
            ["region-slow: the round trip to nodes without a region takes at least 400 ms"]
        );
    }
}
