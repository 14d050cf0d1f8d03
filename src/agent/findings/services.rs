//! The services that endpoints register: a row for each service that its checks have taken out of use, and numbers for the metrics.
//!
//! Rows are no findings, because a broken service must not fail the readiness of a node. A node whose lists may be out of date
//! judges no service.

use std::sync::Arc;

use gossipd_client::api::{ServiceRow, ServiceState, ServicesStatus};
use gossipd_core::node::Node;
use gossipd_core::record::network::CHECK_FAILURE_LABEL;

use super::refusals::name;
use crate::agent::membership::Membership;
use crate::agent::metrics::{SERVICES_MAX, ServiceEndpoints, ServiceSeries};
use crate::agent::mutex::lock;
use crate::agent::net::refused::difference;
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::symptoms::services::{Absent, Tally};

/// Why this node cannot judge; `None`: it can.
fn doubt(membership: &Membership) -> Option<&'static str> {
    let view = membership.event_log.view();
    match (view.isolated, view.joined) {
        (true, _) => Some("this node is isolated; ask another node"),
        (false, false) => Some("this node has not synced with the other nodes; ask another node"),
        (false, true) => None,
    }
}

/// Adds the services of endpoints to what the services agent says.
///
/// # Errors
/// [`Stopped`].
pub(in crate::agent) async fn add_rows(membership: &Membership, status: &mut ServicesStatus) -> Result<(), Stopped> {
    let symptoms = Arc::clone(&membership.core.symptoms);
    if let Some(doubt) = doubt(membership) {
        if status.unknown.is_none() && lock(&symptoms).services.has_monitored() {
            *status = ServicesStatus::unknown(doubt);
        }
        return Ok(());
    }
    if !lock(&symptoms).services.has_unhealthy() {
        return Ok(());
    }

    let clock = membership.core.clock;
    let judge = move |node: &Node| {
        let symptoms = lock(&symptoms);
        let mut unserved = symptoms.services.tallies(&Absent::of(node), clock.now().mono);
        unserved.retain(|(_, tally)| tally.usable + tally.last_resort == 0);
        let rows: Vec<_> = unserved.iter().filter_map(|(service, tally)| row(node, service, tally)).collect();
        (rows, unserved.iter().filter(|(_, tally)| tally.failing == 0 && tally.not_judged > 0).count())
    };
    let (mut rows, not_judged) = membership.core.query(judge).await?;

    // The row of the agent comes first, if other endpoints have the name of its service.
    rows.append(&mut status.rows);
    rows.reverse();
    rows.sort_by(|a, b| (a.state, &a.name).cmp(&(b.state, &b.name)));
    rows.dedup_by(|a, b| (a.state, &a.name) == (b.state, &b.name));
    status.rows = rows;
    status.not_judged += not_judged;
    Ok(())
}

/// The row of a service without a usable endpoint; `None` if none of its checks fails.
fn row(node: &Node, service: &str, tally: &Tally) -> Option<ServiceRow> {
    let (failed, age) = tally.latest_failure?;
    let host = node.member(failed.owner).map_or_else(|| failed.owner.to_string(), |member| name(&member));
    let reason = node.endpoints().endpoint(failed).and_then(|mut endpoint| endpoint.labels.remove(CHECK_FAILURE_LABEL));
    let reason = reason.unwrap_or_else(|| "no check has passed".to_owned());
    let wanted = tally.failing + tally.down + tally.starting + tally.not_judged;
    let time = difference(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
    Some(ServiceRow {
        name: service.to_owned(),
        state: ServiceState::Down,
        serving: 0,
        wanted,
        for_s: age.as_secs(),
        what: format!("0 of {wanted} endpoints are usable; unhealthy on {host} for {time}: {reason}"),
        remedy: format!(
            "repair the service, or correct its check: 'gossipctl endpoint ls --service {service}' has each reason; \
             to take it out of use, run 'gossipctl endpoint disable --service {service}' on its nodes"
        ),
        finding: None,
    })
}

/// The numbers for the metrics. Services with failed endpoints are the last to be omitted.
///
/// # Errors
/// [`Stopped`].
pub(in crate::agent) async fn series(membership: &Membership) -> Result<ServiceSeries, Stopped> {
    let symptoms = Arc::clone(&membership.core.symptoms);
    if doubt(membership).is_some() || lock(&symptoms).services.is_empty() {
        return Ok(ServiceSeries::default());
    }

    let clock = membership.core.clock;
    let count = move |node: &Node| {
        let symptoms = lock(&symptoms);
        let mut tallies = symptoms.services.tallies(&Absent::of(node), clock.now().mono);
        tallies.sort_by_key(|(_, tally)| (tally.failing + tally.down == 0, tally.usable > 0));
        let omitted = tallies.len().saturating_sub(SERVICES_MAX);
        let services = tallies.into_iter().take(SERVICES_MAX).map(|(service, tally)| ServiceEndpoints {
            service: service.to_owned(),
            usable: tally.usable,
            failed: tally.failing + tally.down,
        });
        ServiceSeries { services: services.collect(), omitted }
    };
    membership.core.query(count).await
}
