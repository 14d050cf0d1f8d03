//! What a run meant for each named service, in words.

use std::cmp::Reverse;

use super::units;
use crate::results::outcome::{Outcome, Region, ServiceRequests};
use crate::results::services::{Outage, split_figure};

/// What a run does not show of a container service.
pub(super) const NO_RESCHEDULING: &str = "rescheduling is not simulated";

/// The services and tags of a run with their outages, the worst first.
pub fn worst_first(outcome: &Outcome) -> Vec<(&ServiceRequests, Outage)> {
    let mut all: Vec<_> =
        outcome.services.iter().map(|service| (service, Outage::of(&outcome.regions, &service.requests))).collect();
    all.sort_by_key(|(_, outage)| Reverse(outage.severity()));
    all
}

/// " for clients in dublin", if other regions were served.
pub(super) fn scope(regions: &[&str]) -> String {
    if regions.is_empty() { String::new() } else { format!(" for clients in {}", regions.join(", ")) }
}

/// "50 % failed for 200 ms".
pub(super) fn disturbance(failed_ppm: u64, disturbed_us: u64) -> String {
    format!("{} failed for {}", units::round_percent(failed_ppm), units::round_span(disturbed_us))
}

/// "down for 63 s". The agent would start a container elsewhere, so a run cannot tell how long such a service is down.
pub(super) fn words(regions: &[Region], service: &ServiceRequests, outage: &Outage) -> String {
    let only_for = outage.down_only_for.iter().filter_map(|region| Some(regions.get(*region)?.name.as_str()));
    let scope = scope(&Vec::from_iter(only_for));
    let span = units::round_span(outage.down_us);
    match outage {
        Outage { disturbed_us: 0, .. } => "all requests succeeded".to_owned(),
        Outage { down_us: 0, .. } => disturbance(outage.failed_ppm, outage.disturbed_us),
        _ if service.is_container => format!("endpoints lost{scope} ({NO_RESCHEDULING})"),
        Outage { lasts: true, .. } => format!("down for {span}{scope}, and still down at the end"),
        _ => format!("down for {span}{scope}"),
    }
}

/// The rows under "services": a name, and what its clients saw.
pub fn service_rows(outcome: &Outcome) -> Vec<Vec<String>> {
    let row = |(service, outage): (&ServiceRequests, Outage)| {
        vec![format!("{}:", service.name), words(&outcome.regions, service, &outage)]
    };
    worst_first(outcome).into_iter().map(row).collect()
}

/// "db: down for 63 s", for the first line of a report; none: no request for a named service failed.
pub(super) fn worst(outcome: &Outcome) -> Option<String> {
    let (service, outage) = worst_first(outcome).into_iter().next().filter(|(_, outage)| outage.disturbed_us > 0)?;
    Some(format!("{}: {}", service.name, words(&outcome.regions, service, &outage)))
}

/// Whether the file has a bound for the service of [`worst`].
pub(super) fn is_worst_bounded(outcome: &Outcome) -> bool {
    let worst = worst_first(outcome).into_iter().next().map(|(service, _)| service.name.as_str());
    outcome.expectations.iter().filter_map(|bound| split_figure(&bound.name)).any(|(service, _)| Some(service) == worst)
}
