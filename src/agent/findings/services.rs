//! The services that endpoints register, as [`Tally::state`] judges them: in words for `status`, and in numbers for the metrics.
//!
//! Rows are no findings, because a broken service must not fail the readiness of a node. A node whose lists may be out of date
//! judges no service.

use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{
    FindingCode, GoneService, RegisteredService, RegisteredState, RegisteredTag, ServiceCause, ServiceRow,
    ServiceState, ServicesStatus,
};
use gossipd_core::node::{Node, Now};
use gossipd_core::record::NodeId;
use gossipd_core::record::network::CHECK_FAILURE_LABEL;

use super::refusals::{list, name};
use crate::agent::membership::Membership;
use crate::agent::metrics::{SERVICES_MAX, ServiceEndpoints, ServiceSeries};
use crate::agent::mutex::lock;
use crate::agent::net::refused::difference;
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::symptoms::owners::Absent;
use crate::agent::symptoms::services::{Ended, Services, Tally};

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
pub(in crate::agent) async fn report(
    membership: &Membership,
    mut agent: ServicesStatus,
) -> Result<ServicesStatus, Stopped> {
    let symptoms = Arc::clone(&membership.core.symptoms);
    if let Some(doubt) = doubt(membership) {
        agent.containers = None;
        let is_blind = agent.unknown.is_none() && lock(&symptoms).services.has_monitored();
        return Ok(if is_blind { ServicesStatus::unknown(doubt) } else { agent });
    }

    let clock = membership.core.clock;
    let add = move |node: &Node| {
        let mut report = agent;
        add_registered(&mut report, &mut lock(&symptoms).services, node, clock.now());
        report
    };
    let mut report = membership.core.query(add).await?;

    // The row of the agent stays, if other endpoints have the name of its service.
    report.rows.sort_by(|a, b| (a.state, &a.name, &a.tag).cmp(&(b.state, &b.name, &b.tag)));
    report.rows.dedup_by(|a, b| (a.state, &a.name, &a.tag) == (b.state, &b.name, &b.tag));
    Ok(report)
}

fn add_registered(report: &mut ServicesStatus, services: &mut Services, node: &Node, now: Now) {
    services.review(node, now);
    report.serving_nodes = Some(Vec::from_iter(services.serving_nodes()));
    let registered = report.registered.insert(Vec::new());
    if services.is_empty() {
        return;
    }

    let absent = Absent::of(node);
    let mut tags = services.tag_tallies(&absent, now.mono);
    for (service, tally) in services.tallies(&absent, now.mono) {
        if tally.has_only_tasks || services.is_gone(service) {
            continue;
        }
        let state = tally.state();
        let of_tags = tags.remove(service).unwrap_or_default();
        if state == RegisteredState::Down {
            report.rows.push(row(services, node, now, service, &tally));
        } else if tally.is_not_judged() || of_tags.iter().any(|(_, of_tag)| of_tag.is_not_judged()) {
            report.not_judged += 1;
        }
        let failed = tally.down_on.into_iter().chain(tally.failing_on).collect();
        let drained = Vec::from_iter(tally.drained_on);
        let mut entry = RegisteredService::new(service.to_owned(), state, tally.failing, failed, drained);
        for (tag, of_tag) in of_tags {
            entry.tags.push(RegisteredTag::new(tag.to_owned(), of_tag.state()));
            // The row of a service covers its tags.
            if of_tag.state() == RegisteredState::Down && state != RegisteredState::Down {
                report.rows.push(tag_row(row(services, node, now, service, &of_tag), tag));
            }
        }
        registered.push(entry);
    }

    report.gone = services.gone().into_iter().map(|gone| ended(gone, gone.rebooted_ms.is_some(), now)).collect();
    report.not_back = services.not_back(now).map(|end| ended(end, true, now)).collect();
}

/// The entry of a service without endpoints. `is_reboot`: a reboot has stopped it.
fn ended(Ended { service, node, host, at_ms, .. }: &Ended, is_reboot: bool, now: Now) -> GoneService {
    let age = Duration::from_millis(now.unix_ms.saturating_sub(*at_ms));
    let (what, remedy) = if is_reboot {
        (
            format!("it has not come back after the reboot of {host}"),
            format!("start it on {host}, and make it start at boot"),
        )
    } else {
        (format!("its last endpoint has ended on {host}"), format!("start it again on {host}"))
    };
    let what = format!("{what}, {} ago", in_words(age));
    let remedy = format!("{remedy}; if it has ended on purpose, this entry ends after a day");
    GoneService::new(service.clone(), *node, age.as_secs(), what, remedy)
}

fn in_words(age: Duration) -> String {
    difference(i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
}

/// The row of a service that is down. It has lasted since its last endpoint failed.
fn row(services: &Services, node: &Node, now: Now, service: &str, tally: &Tally) -> ServiceRow {
    let host = |id: NodeId| node.member(id).map_or_else(|| id.to_string(), |member| name(&member));
    let wanted = tally.failed() + tally.starting + tally.not_judged;
    let mut what = format!("0 of {wanted} endpoints are usable");
    let mut age = Duration::MAX;
    let mut remedy = "bring one of its nodes back, or register the service on another node".to_owned();

    if let Some((failed, unhealthy_for)) = tally.latest_failure {
        let reason =
            node.endpoints().endpoint(failed).and_then(|mut endpoint| endpoint.labels.remove(CHECK_FAILURE_LABEL));
        let reason = reason.unwrap_or_else(|| "no check has passed".to_owned());
        what += &format!("; unhealthy on {} for {}: {reason}", host(failed.owner), in_words(unhealthy_for));
        age = unhealthy_for;
        remedy = format!(
            "repair the service, or correct its check: 'gossipctl endpoint ls --service {service}' has each reason; \
             to take it out of use, run 'gossipctl endpoint disable --service {service}' on its nodes"
        );
    }

    let down_since =
        tally.down_on.iter().filter_map(|id| node.member(*id)).map(|member| services.down_since_ms(&member));
    if let Some(since_ms) = down_since.max() {
        let down_for = Duration::from_millis(now.unix_ms.saturating_sub(since_ms));
        let hosts: Vec<_> = tally.down_on.iter().copied().map(host).collect();
        let (noun, verb) = if hosts.len() == 1 { ("node", "has") } else { ("nodes", "have") };
        what += &format!("; {noun} {} {verb} been down for {}", list(&hosts), in_words(down_for));
        age = age.min(down_for);
    }

    let finding = (tally.failing == 0).then_some(FindingCode::MembersDown);
    ServiceRow {
        name: service.to_owned(),
        state: ServiceState::Down,
        serving: 0,
        wanted,
        for_s: age.as_secs(),
        what,
        remedy,
        finding,
        cause: if tally.failing == 0 { ServiceCause::NodeDown } else { ServiceCause::CheckFailing },
        nodes: tally.down_on.union(&tally.failing_on).copied().collect(),
        tag: None,
    }
}

fn tag_row(row: ServiceRow, tag: &str) -> ServiceRow {
    let remedy = format!(
        "repair that server, or let another one take over the tag {tag}: 'gossipctl endpoint ls --service {}' has each reason",
        row.name
    );
    ServiceRow { tag: Some(tag.to_owned()), remedy, finding: None, ..row }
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
        let services = &mut lock(&symptoms).services;
        services.review(node, clock.now());
        let absent = Absent::of(node);
        let by_name = services.tallies(&absent, clock.now().mono);
        let mut tags_down = Vec::new();
        for (service, tags) in services.tag_tallies(&absent, clock.now().mono) {
            if by_name.get(service).is_some_and(|tally| tally.state() != RegisteredState::Down) {
                let down = tags.into_iter().filter(|(_, tally)| tally.state() == RegisteredState::Down);
                tags_down.extend(down.map(|(tag, _)| (service.to_owned(), tag.to_owned())));
            }
        }
        tags_down.truncate(SERVICES_MAX);

        let mut tallies = Vec::from_iter(by_name);
        tallies.sort_by_key(|(_, tally)| (tally.failed() == 0, tally.usable > 0));
        let omitted = tallies.len().saturating_sub(SERVICES_MAX);
        let counted = tallies.into_iter().take(SERVICES_MAX).map(|(service, tally)| ServiceEndpoints {
            service: service.to_owned(),
            usable: tally.usable,
            failed: tally.failed(),
        });
        let gone = services.gone().into_iter().map(|gone| gone.service.clone()).collect();
        ServiceSeries { services: counted.collect(), omitted, gone, tags_down }
    };
    membership.core.query(count).await
}
