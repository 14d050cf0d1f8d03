//! What a snapshot proves about an alert that it no longer shows. An alert stays open while the daemon cannot check its cause. Pure.

use std::time::Duration;

use super::alerts::{Alert, Key, Tasks, View};
use super::classes::Kind;
use super::snapshot::{Snapshot, Standing, is_drained};
use crate::api::{ContainerState, RegisteredState, ServiceState};
use crate::record::Status;

/// After a restart of the daemon, it and its programs need up to this time to report their warnings again.
pub(super) const REPORTED_AGAIN: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Absence {
    Unknown,
    /// Unknown, but not for long: the service is starting, or its node is suspect.
    Starting,
    /// With the predicate for a message. `None`: the end is no news, as the alert has expired or has become another alert.
    Over(Option<String>),
}

fn over(predicate: &str) -> Absence {
    Absence::Over(Some(predicate.to_owned()))
}

/// What has become of an alert that [`View::alerts`] no longer has. `reported_again` is [`REPORTED_AGAIN`].
pub(super) fn of(view: &View<'_>, key: &Key, last: &Alert, reported_again: Duration) -> Absence {
    let snapshot = view.snapshot;
    if snapshot.standing != Standing::Well && !(snapshot.standing.is_in_cluster() && last.is_own) {
        return Absence::Unknown;
    }

    match key.kind {
        Kind::Daemon if key.is_outside() => over("is in a cluster again"),
        Kind::Daemon => over("works again"),
        Kind::FindingWarning if snapshot.well_for < reported_again => Absence::Unknown,
        // The alert of a manager has taken its place.
        Kind::Finding if snapshot.findings.iter().any(|finding| finding.code.word() == key.id) => Absence::Unknown,
        Kind::Finding | Kind::FindingWarning => over(&format!("has ended on {}", snapshot.host)),
        Kind::NodeDown | Kind::NodeStorage => of_node(snapshot, key, last),
        Kind::ServicesUnwatched | Kind::ServicesUnknown if snapshot.sees_services() => {
            over("can check the Docker services again")
        }
        Kind::ServicesUnwatched if view.is_watched_elsewhere => over("is covered by another notifier now"),
        Kind::ServicesUnwatched | Kind::ServicesUnknown if !snapshot.is_manager() => over("is a worker now"),
        Kind::ServicesUnwatched | Kind::ServicesUnknown => Absence::Unknown,
        Kind::ServiceDown | Kind::ServiceShort | Kind::UpdateFailed | Kind::ServiceGone => match last.tasks {
            Some(tasks) => of_tasks(snapshot, key, tasks),
            None => of_endpoints(snapshot, key, reported_again),
        },
    }
}

fn of_node(snapshot: &Snapshot, key: &Key, last: &Alert) -> Absence {
    match last.nodes.first().and_then(|id| snapshot.members.get(id)) {
        Some(member) if member.status == Status::Left => over("has left"),
        Some(member) if member.status == Status::Ready => {
            over(if key.kind == Kind::NodeDown { "is back" } else { "can write to its disk again" })
        }
        Some(member) if is_drained(member) && key.kind == Kind::NodeDown => over("is drained now"),
        None if snapshot.is_settled() => over("is no longer listed"),
        Some(_) | None => Absence::Unknown,
    }
}

fn of_tasks(snapshot: &Snapshot, key: &Key, tasks: Tasks) -> Absence {
    let services = &snapshot.services;
    let has_row = |state| services.rows.iter().any(|row| row.name == key.id && row.state == state);
    let recovered = || match key.kind {
        Kind::UpdateFailed => over("has no failed update any more"),
        Kind::ServiceShort if has_row(ServiceState::Down) => Absence::Unknown,
        Kind::ServiceShort => over("has all replicas again"),
        _ if has_row(ServiceState::Short) => over("is no longer down, but short of tasks"),
        _ => over("is no longer down"),
    };
    if services.unknown.is_some() || services.containers.is_none() {
        return Absence::Unknown;
    }

    let Some(service) = snapshot.container(&key.id) else { return over("is removed") };
    // A task that serves for some seconds between two crashes has not recovered.
    let serves_well = tasks == Tasks::Serve && service.state == ContainerState::AsWanted && service.serving > 0;
    match service.state {
        ContainerState::Exempt => over("is exempt now"),
        ContainerState::Unknown | ContainerState::Other => Absence::Unknown,
        _ if key.kind == Kind::UpdateFailed => recovered(),
        ContainerState::Complete => over("has completed"),
        _ if service.wanted == 0 => over("needs no task now"),
        ContainerState::AsWanted if key.kind == Kind::ServiceShort && service.serving >= service.wanted => recovered(),
        _ if key.kind == Kind::ServiceShort => Absence::Unknown,
        _ if service.is_stable || serves_well => recovered(),
        _ => Absence::Starting,
    }
}

fn of_endpoints(snapshot: &Snapshot, key: &Key, reported_again: Duration) -> Absence {
    if snapshot.services.registered.is_none() {
        return Absence::Unknown;
    }
    let is_short = key.kind == Kind::ServiceShort;
    match snapshot.registered_state(&key.id) {
        // After its start, a daemon counts no endpoint as failed before it has watched the check for a minute.
        Some(RegisteredState::Ready) if is_short && snapshot.well_for < reported_again => Absence::Unknown,
        Some(RegisteredState::Ready) if is_short => over("has all replicas again"),
        Some(RegisteredState::Degraded | RegisteredState::Down) if is_short => Absence::Unknown,
        Some(RegisteredState::Ready) => over("is up again"),
        Some(RegisteredState::Degraded) => over("is up again in part"),
        Some(RegisteredState::Starting | RegisteredState::Suspect) => Absence::Starting,
        Some(RegisteredState::Drained) => over("is drained now"),
        Some(RegisteredState::Disabled) => over("is disabled now"),
        Some(RegisteredState::Exempt) => over("is exempt now"),
        Some(RegisteredState::Down) => Absence::Over(None),
        Some(_) => Absence::Unknown,
        None if key.kind == Kind::ServiceGone || snapshot.services.gone.iter().any(|gone| gone.name == key.id) => {
            Absence::Over(None)
        }
        None if snapshot.is_settled() => over("is no longer registered"),
        None => Absence::Unknown,
    }
}
