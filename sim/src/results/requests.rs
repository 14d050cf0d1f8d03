//! Summaries of requests over time.

use std::collections::BTreeMap;

use super::outcome::{Region, Requests};
use crate::scenario::plan::Plan;

/// Requests to tasks without a name are measured from this time, when the cluster has formed.
pub const REQUESTS_FROM_US: u64 = 4_000_000;

/// Time between two measurements, in a run of any length.
pub const MEASURE_US: u64 = 50_000;

/// Requests count as undisturbed from this share, in parts per million.
const UNDISTURBED_PPM: u64 = 990_000;

/// Disturbances with a shorter pause between them count as one.
const PAUSE_US: u64 = 3_000_000;

impl Requests {
    /// The mean of the clients in each region. `clients`: hosts and their shares.
    pub fn of_clients(plan: &Plan, at_us: u64, clients: impl Iterator<Item = (usize, u32)>) -> Self {
        let mut all = vec![(0_u64, 0_u64); plan.regions.len()];
        for (host, ppm) in clients {
            let region = plan.hosts.get(host).and_then(|host| all.get_mut(host.region));
            region.into_iter().for_each(|(sum, count)| (*sum, *count) = (*sum + u64::from(ppm), *count + 1));
        }
        let mean = |(sum, count): (u64, u64)| sum.checked_div(count).and_then(|ppm| u32::try_from(ppm).ok());
        Self { at_us, ppm: all.into_iter().map(mean).collect() }
    }
}

/// A time in which some requests failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Incident {
    /// When it began.
    pub from_us: u64,
    /// How long less than 99 % of the requests were successful.
    pub disturbed_us: u64,
    /// The lowest share of successful requests, in parts per million.
    pub lowest_ppm: u64,
}

/// The requests of a group of clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// In order.
    pub incidents: Vec<Incident>,
    /// How long no client ran.
    pub absent_us: u64,
}

impl Summary {
    /// The clients in all regions, or in one.
    pub fn of(regions: &[Region], requests: &[Requests], region: Option<usize>) -> Self {
        let mut summary = Self::default();
        let mut disturbed_until_us = 0;
        for (sample, length_us) in with_lengths(requests) {
            let ppm = match region {
                Some(region) => sample.ppm.get(region).copied().flatten().map(u64::from),
                None => mean(regions, sample),
            };
            match (ppm, summary.incidents.last_mut()) {
                (None, _) => summary.absent_us += length_us,
                (Some(UNDISTURBED_PPM..), _) => {}
                (Some(ppm), Some(incident)) if sample.at_us < disturbed_until_us + PAUSE_US => {
                    incident.disturbed_us += length_us;
                    incident.lowest_ppm = incident.lowest_ppm.min(ppm);
                    disturbed_until_us = sample.at_us + length_us;
                }
                (Some(lowest_ppm), _) => {
                    summary.incidents.push(Incident { from_us: sample.at_us, disturbed_us: length_us, lowest_ppm });
                    disturbed_until_us = sample.at_us + length_us;
                }
            }
        }
        summary
    }

    /// The figures of all clients, for bounds in scenario files. None: there are no measurements.
    pub fn figures(regions: &[Region], requests: &[Requests]) -> BTreeMap<String, u64> {
        if requests.is_empty() {
            return BTreeMap::new();
        }
        let Self { incidents, .. } = Self::of(regions, requests, None);
        let disturbed_us = incidents.iter().map(|incident| incident.disturbed_us).sum();
        let lowest_ppm = requests.iter().filter_map(|sample| mean(regions, sample)).min().unwrap_or_default();
        let figures = [("requests_disturbed_us", disturbed_us), ("requests_lowest_ppm", lowest_ppm)];
        figures.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// The mean over all clients, by the number of nodes in each region.
fn mean(regions: &[Region], sample: &Requests) -> Option<u64> {
    let shares = regions.iter().zip(&sample.ppm).filter_map(|(region, ppm)| Some((region.hosts.len() as u64, (*ppm)?)));
    let (nodes, sum) = shares.fold((0, 0), |(nodes, sum), (count, ppm)| (nodes + count, sum + count * u64::from(ppm)));
    sum.checked_div(nodes)
}

/// Each sample, and how long it holds: until the next sample, and the last one for a single measurement.
pub(crate) fn with_lengths(requests: &[Requests]) -> impl Iterator<Item = (&Requests, u64)> {
    let lengths =
        requests.iter().zip(requests.iter().skip(1)).map(|(sample, next)| next.at_us.saturating_sub(sample.at_us));
    requests.iter().zip(lengths.chain([MEASURE_US]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disturbed_samples_are_gathered_into_incidents() {
        let region = |name: &str, hosts| Region { name: name.to_owned(), hosts: vec![(0, String::new()); hosts] };
        let regions = [region("a", 3), region("b", 1)];
        let sample = |at_s: u64, a, b| Requests { at_us: at_s * 1_000_000, ppm: vec![a, b] };
        let million = Some(1_000_000);
        let requests = [
            sample(1, million, million),
            sample(2, million, Some(0)),
            sample(3, Some(500_000), None),
            sample(4, million, Some(990_000)),
            sample(5, million, million),
            sample(6, million, million),
            sample(7, Some(0), million),
            sample(8, million, million),
        ];
        let incident = |from_s, disturbed_s, lowest_ppm| {
            let [from_us, disturbed_us] = [from_s, disturbed_s].map(|s: u64| s * 1_000_000);
            Incident { from_us, disturbed_us, lowest_ppm }
        };
        let all = Summary::of(&regions, &requests, None);
        assert_eq!(all, Summary { incidents: vec![incident(2, 2, 500_000), incident(7, 1, 250_000)], absent_us: 0 });
        let b = Summary::of(&regions, &requests, Some(1));
        assert_eq!(b, Summary { incidents: vec![incident(2, 1, 0)], absent_us: 1_000_000 });
        let figures = Summary::figures(&regions, &requests);
        assert_eq!((figures["requests_disturbed_us"], figures["requests_lowest_ppm"]), (3_000_000, 250_000));
        assert_eq!(Summary::figures(&regions, &[]), BTreeMap::new());
    }
}
